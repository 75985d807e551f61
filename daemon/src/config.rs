//! The values in the settings of daemons: sizes and durations with their units, modes, and the
//! table `[gateway]`. `cairn_protocol::config` reads the files.
//!
//! Checking what values mean is not done here: each daemon's config has its own `validate()`.

pub mod count;
pub mod duration;
mod gateway;
mod hdfs;
pub mod mode;
mod number;
pub mod preflight;
mod s3;
mod size;

pub use gateway::{BadGatewaySetting, GatewayAuth, GatewayFollower, GatewaySettings};
pub use hdfs::{HdfsAddresses, HdfsProtection};
pub use number::BadQuantity;
pub use size::ByteSize;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use serde::{Deserialize, Serialize};

    use super::*;

    /// Short sequences of `parts`, the same in every run, for the property tests of the parsers.
    pub(super) fn random_texts(parts: &[&str]) -> Vec<String> {
        let mut rng = StdRng::seed_from_u64(31);
        let mut texts = vec![String::new(); 5000];
        for text in &mut texts {
            for _ in 0..rng.random_range(0..8_u32) {
                text.push_str(parts[rng.random_range(0..parts.len())]);
            }
        }
        texts
    }

    #[derive(Debug, Deserialize, Serialize, PartialEq)]
    #[serde(deny_unknown_fields, default)]
    struct Example {
        chunk_size: ByteSize,
        #[serde(with = "duration")]
        session_ttl: Duration,
    }

    impl Default for Example {
        fn default() -> Example {
            Example {
                chunk_size: ByteSize::mib(128),
                session_ttl: Duration::from_secs(30),
            }
        }
    }

    fn refused(text: &str) -> String {
        toml::from_str::<Example>(text).unwrap_err().to_string()
    }

    #[test]
    fn a_file_is_read_and_written_the_same() {
        let text = "chunk_size = \"64 MiB\"\nsession_ttl = \"500ms\"\n";
        let config: Example = toml::from_str(text).unwrap();
        let expected = Example {
            chunk_size: ByteSize::mib(64),
            session_ttl: Duration::from_millis(500),
        };
        assert_eq!(config, expected);
        let text = toml::to_string(&config).unwrap();
        assert_eq!(text, "chunk_size = \"64 MiB\"\nsession_ttl = \"500ms\"\n");
        assert_eq!(toml::from_str::<Example>(&text).unwrap(), expected);
        assert_eq!(toml::from_str::<Example>("").unwrap(), Example::default());
        assert_eq!(
            toml::from_str::<Example>("chunk_size = 4096")
                .unwrap()
                .chunk_size
                .bytes(),
            4096
        );
    }

    #[test]
    fn errors_name_line_key_and_what_is_allowed() {
        let text = refused("chunk_size = \"1 GiB\"\nchunk_sise = 3\n");
        assert!(text.contains("line 2"), "{text}");
        assert!(text.contains("unknown field `chunk_sise`"), "{text}");
        assert!(
            text.contains("`chunk_size`") && text.contains("`session_ttl`"),
            "{text}"
        );

        let text = refused("chunk_size = \"64 X\"");
        assert!(
            text.contains("line 1") && text.contains("chunk_size"),
            "{text}"
        );
        assert!(
            text.contains("`64 X` is not a size") && text.contains("MiB"),
            "{text}"
        );

        let text = refused("session_ttl = 30");
        assert!(
            text.contains("line 1") && text.contains("session_ttl"),
            "{text}"
        );
        assert!(text.contains("such as \"10s\""), "{text}");

        let text = refused("session_ttl = \"3 moons\"");
        assert!(text.contains("`3 moons` is not a duration"), "{text}");

        let text = refused("chunk_size = -1");
        assert!(text.contains("line 1"), "{text}");
        assert!(refused("chunk_size").contains("line 1"));
    }
}
