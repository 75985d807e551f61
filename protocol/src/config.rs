//! The settings that clients read as nodes do: TOML files, addresses, local paths, and the tables
//! `[security]` and `[tracing]`. Errors name the file, the line, the key and what is allowed.

pub mod address;
mod machine;
pub mod path;
mod security;
pub mod text;
mod tracing;

use std::io;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;

pub use machine::{MachineDirectory, MachineState, NamenodeStep};
pub use security::{
    Auth, BadSecurity, SecurityFiles, SecuritySettings, may_hold_secret, read_identity,
};
pub use tracing::{BadTracing, Collector, TracingSettings};

/// Why a config was refused.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file could not be read.
    #[error("config file {}: {source}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// The text is not TOML, has an unknown key or a bad value.
    #[error("config file {}: {reason}", path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// Line, column, key and what is allowed, over several lines.
        reason: String,
    },
}

/// Reads a config file. It does not go through the disk door: configs are read before anything is simulated.
pub fn load<T: DeserializeOwned>(path: &Path) -> Result<T, ConfigError> {
    let unreadable = |source| ConfigError::Unreadable {
        path: path.to_path_buf(),
        source,
    };
    let text = text::read_to_string(path).map_err(unreadable)?;
    parse(&text, path)
}

/// Reads a config from text; `path` is for messages.
pub fn parse<T: DeserializeOwned>(text: &str, path: &Path) -> Result<T, ConfigError> {
    toml::from_str(text).map_err(|error: toml::de::Error| {
        let mut reason = error.to_string().trim_end().to_owned();
        let start = error.span().map(|span| span.start);
        if let Some(digits) = start.and_then(|start| after_leading_zero(text, start)) {
            reason +=
                &format!("\nwrite 0o{digits} for an octal number, {digits} for a decimal one");
        }
        let path = path.to_path_buf();
        ConfigError::Invalid { path, reason }
    })
}

/// `755` if the line around `offset` assigns `0755`, which TOML does not allow.
fn after_leading_zero(text: &str, offset: usize) -> Option<&str> {
    let line_start = text.get(..offset)?.rfind('\n').map_or(0, |end| end + 1);
    let (_, value) = text[line_start..].lines().next()?.split_once('=')?;
    let digits = value.split('#').next()?.trim().strip_prefix('0')?;
    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then_some(digits)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::{TracingSettings, load, parse};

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

    #[test]
    fn errors_name_file_line_key_and_what_is_allowed() {
        for (text, causes) in [
            (
                "one_in = 1\notpl = ''",
                ["line 2", "unknown field `otpl`", "`otlp`"],
            ),
            ("one_in = 0755", ["line 1", "one_in", "write 0o755"]),
        ] {
            let error = parse::<TracingSettings>(text, Path::new("/etc/cairn/x.toml"));
            let error = error.unwrap_err().to_string();
            assert!(
                error.starts_with("config file /etc/cairn/x.toml: "),
                "{error}"
            );
            assert!(causes.iter().all(|cause| error.contains(cause)), "{error}");
        }
    }

    #[test]
    fn a_file_saved_on_windows_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x.toml");
        std::fs::write(&path, "\u{feff}# Traces\r\none_in = 7\r\n").unwrap();
        assert_eq!(load::<TracingSettings>(&path).unwrap().one_in, 7);
    }

    #[test]
    fn an_absent_file_is_named() {
        let error = load::<TracingSettings>(Path::new("/nowhere/x.toml"))
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("/nowhere/x.toml") && error.contains("No such file"),
            "{error}"
        );
    }
}
