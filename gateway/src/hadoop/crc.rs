//! The CRCs that a Hadoop client wrote a file with. HDFS derives a file's checksum from them, and
//! DistCp compares that with the source's. They have no effect on how Cairn stores or verifies data.

use cairn_protocol::ErrorCode;
use cairn_protocol::checksum::crc32c;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::operation::XattrMode;
use crc_fast::{CrcAlgorithm, Digest};

use super::checksum::BYTES_PER_CRC;
use super::{Result, User};

/// The extended attribute of a file whose format is not the default. A value is like `CRC32:512`.
const CRC_XATTR: &[u8] = b"security.cairn.hdfs_crc";

/// Takes its place with `auth = "tokens"`, where a gateway has only the rights of the user.
pub(super) const USER_CRC_XATTR: &[u8] = b"user.cairn.hdfs_crc";

/// Computing a checksum buffers this many bytes at most.
const BYTES_PER_CRC_MAX: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CrcType {
    Crc32,
    Crc32c,
}

impl CrcType {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Crc32 => "CRC32",
            Self::Crc32c => "CRC32C",
        }
    }

    pub(crate) fn of(self, bytes: &[u8]) -> u32 {
        match self {
            Self::Crc32 => crc_fast::checksum(CrcAlgorithm::Crc32IsoHdlc, bytes) as u32,
            Self::Crc32c => crc32c(bytes),
        }
    }

    /// For one CRC over many pieces.
    pub(crate) fn digest(self) -> Digest {
        Digest::new(match self {
            Self::Crc32 => CrcAlgorithm::Crc32IsoHdlc,
            Self::Crc32c => CrcAlgorithm::Crc32Iscsi,
        })
    }
}

/// Hadoop's `dfs.checksum.type` and `dfs.bytes-per-checksum`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CrcFormat {
    pub(crate) kind: CrcType,
    pub(crate) bytes_per_crc: usize,
}

impl CrcFormat {
    pub(crate) const DEFAULT: Self = Self {
        kind: CrcType::Crc32c,
        bytes_per_crc: BYTES_PER_CRC,
    };

    pub(crate) fn new(kind: CrcType, bytes_per_crc: usize) -> Option<Self> {
        (1..=BYTES_PER_CRC_MAX)
            .contains(&bytes_per_crc)
            .then_some(Self {
                kind,
                bytes_per_crc,
            })
    }

    fn encode(self) -> String {
        format!("{}:{}", self.kind.name(), self.bytes_per_crc)
    }

    fn decode(value: &[u8]) -> Option<Self> {
        let (name, bytes) = str::from_utf8(value).ok()?.split_once(':')?;
        let kind = [CrcType::Crc32, CrcType::Crc32c]
            .into_iter()
            .find(|kind| kind.name() == name)?;
        Self::new(kind, bytes.parse().ok()?)
    }
}

impl User {
    /// The caller checks that the user may read the file.
    pub(crate) async fn crc_format(&self, file: InodeId) -> Result<CrcFormat> {
        let mut stored = self.fs.get_xattr(file, CRC_XATTR, true).await;
        if self.shared.wants_tokens()
            && stored
                .as_ref()
                .is_err_and(|error| error.code() == ErrorCode::NoAttribute)
        {
            stored = self.fs.get_xattr(file, USER_CRC_XATTR, true).await;
        }
        match stored {
            Ok(value) => Ok(CrcFormat::decode(&value).unwrap_or(CrcFormat::DEFAULT)),
            Err(error) if error.code() == ErrorCode::NoAttribute => Ok(CrcFormat::DEFAULT),
            Err(error) => Err(self.fail(error)),
        }
    }

    /// The default costs no request. The caller checks that the user holds the file's lease.
    pub(crate) async fn record_crc_format(&self, file: InodeId, format: CrcFormat) -> Result<()> {
        if format == CrcFormat::DEFAULT {
            return Ok(());
        }
        let name = if self.shared.wants_tokens() {
            USER_CRC_XATTR
        } else {
            CRC_XATTR
        };
        match self
            .lease_fs()
            .set_xattr(file, name, format.encode(), XattrMode::Set, true)
            .await
        {
            // The file was created read-only. It is still written, and keeps the default format.
            Err(error) if error.code() == ErrorCode::PermissionDenied => Ok(()),
            result => result.map_err(|error| self.fail(error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::{BYTES_PER_CRC_MAX, CrcFormat, CrcType};

    #[test]
    fn both_types_have_their_standard_check_values() {
        for (kind, check) in [
            (CrcType::Crc32, 0xcbf4_3926),
            (CrcType::Crc32c, 0xe306_9283),
        ] {
            let mut digest = kind.digest();
            digest.update(b"123456789");
            assert_eq!(
                [kind.of(b"123456789"), digest.finalize() as u32],
                [check; 2]
            );
        }
    }

    proptest! {
        #[test]
        fn a_stored_format_is_read_as_written_or_refused(name in "CRC32C?|MD5", bytes in 0..2 * BYTES_PER_CRC_MAX) {
            let text = format!("{name}:{bytes}");
            let is_valid = name != "MD5" && (1..=BYTES_PER_CRC_MAX).contains(&bytes);
            let read = CrcFormat::decode(text.as_bytes()).map(CrcFormat::encode);
            assert_eq!(read, is_valid.then_some(text));
        }
    }
}
