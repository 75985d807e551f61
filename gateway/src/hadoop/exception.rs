//! Failures as Hadoop words them: the class of the exception, and its message.

use cairn_client::Error;
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::quota::{NAME_QUOTA, SPACE_QUOTA};

use crate::request::Rejection;

/// The exceptions that clients of HDFS know and we use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exception {
    AccessControl,
    Acl,
    AlreadyBeingCreated,
    Authorization,
    BlockMissing,
    FileAlreadyExists,
    FileNotFound,
    HadoopIllegalArgument,
    IllegalArgument,
    InvalidToken,
    InvalidPath,
    Io,
    LeaseExpired,
    NameQuotaExceeded,
    NameTooLong,
    NoErasureCodingPolicy,
    NoSuchMethod,
    NotEmpty,
    NotDirectory,
    /// An `IOException`: only a client that repeats its call id may retry.
    OutcomeUnknown,
    ParentNotDirectory,
    /// An `IOException`: a condition of an HTTP request does not hold.
    PreconditionFailed,
    QuotaExceeded,
    Retriable,
    Runtime,
    Security,
    Snapshot,
    SnapshotAccessControl,
    SpaceQuotaExceeded,
    /// Of a namenode that does not lead, where the settings say so.
    Standby,
    /// An `IOException`: a body longer than the settings allow.
    TooLarge,
    /// Retriable: the user asks too often.
    TooOften,
    Unsupported,
    XattrNotFound,
}

impl Exception {
    /// The class that a Java client makes of it.
    pub(crate) fn class(self) -> &'static str {
        match self {
            Self::AccessControl => "org.apache.hadoop.security.AccessControlException",
            Self::Acl => "org.apache.hadoop.hdfs.protocol.AclException",
            Self::Authorization => "org.apache.hadoop.security.authorize.AuthorizationException",
            Self::AlreadyBeingCreated => {
                "org.apache.hadoop.hdfs.protocol.AlreadyBeingCreatedException"
            }
            Self::InvalidPath => "org.apache.hadoop.fs.InvalidPathException",
            Self::LeaseExpired => "org.apache.hadoop.hdfs.server.namenode.LeaseExpiredException",
            Self::NoSuchMethod => "org.apache.hadoop.ipc.RpcNoSuchMethodException",
            Self::BlockMissing => "org.apache.hadoop.hdfs.BlockMissingException",
            Self::FileAlreadyExists => "org.apache.hadoop.fs.FileAlreadyExistsException",
            Self::FileNotFound => "java.io.FileNotFoundException",
            Self::HadoopIllegalArgument => "org.apache.hadoop.HadoopIllegalArgumentException",
            Self::IllegalArgument => "java.lang.IllegalArgumentException",
            Self::InvalidToken => "org.apache.hadoop.security.token.SecretManager$InvalidToken",
            Self::Io | Self::OutcomeUnknown | Self::PreconditionFailed | Self::TooLarge => {
                "java.io.IOException"
            }
            Self::XattrNotFound => "org.apache.hadoop.hdfs.protocol.XAttrNotFoundException",
            Self::NameTooLong => {
                "org.apache.hadoop.hdfs.protocol.FSLimitException$PathComponentTooLongException"
            }
            Self::NoErasureCodingPolicy => "org.apache.hadoop.hdfs.protocol.NoECPolicySetException",
            Self::NotEmpty => "org.apache.hadoop.fs.PathIsNotEmptyDirectoryException",
            Self::ParentNotDirectory => "org.apache.hadoop.fs.ParentNotDirectoryException",
            Self::NameQuotaExceeded => "org.apache.hadoop.hdfs.protocol.NSQuotaExceededException",
            Self::SpaceQuotaExceeded => "org.apache.hadoop.hdfs.protocol.DSQuotaExceededException",
            Self::QuotaExceeded => "org.apache.hadoop.hdfs.protocol.QuotaExceededException",
            Self::Retriable | Self::TooOften => "org.apache.hadoop.ipc.RetriableException",
            Self::Runtime => "java.lang.RuntimeException",
            Self::Security => "java.lang.SecurityException",
            Self::Snapshot => "org.apache.hadoop.hdfs.protocol.SnapshotException",
            Self::SnapshotAccessControl => {
                "org.apache.hadoop.hdfs.protocol.SnapshotAccessControlException"
            }
            Self::NotDirectory => "org.apache.hadoop.fs.PathIsNotDirectoryException",
            Self::Standby => "org.apache.hadoop.ipc.StandbyException",
            Self::Unsupported => "java.lang.UnsupportedOperationException",
        }
    }

    /// Its class without packages and outer classes.
    pub(crate) fn name(self) -> &'static str {
        let class = self.class();
        class.rsplit(['.', '$']).next().unwrap_or(class)
    }
}

/// A request that was not carried out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) exception: Exception,
    pub(crate) message: String,
}

impl Refusal {
    pub(crate) fn new(exception: Exception, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { exception, message }
    }

    /// A namenode that follows. The last word is what Java clients look for.
    pub(crate) fn standby(operation: &str) -> Self {
        let message = format!(
            "{operation}: this namenode is not the leader and is configured as a standby (gateway.follower): \
             org.apache.hadoop.ipc.StandbyException"
        );
        Self::new(Exception::Standby, message)
    }

    /// A parameter that makes no sense, in Hadoop's words.
    pub(crate) fn parameter(name: &str, why: impl std::fmt::Display) -> Self {
        let message = format!("Invalid value for webhdfs parameter \"{name}\": {why}");
        Self::new(Exception::IllegalArgument, message)
    }

    /// A body that is too long.
    pub(crate) fn too_large(limit: impl std::fmt::Display) -> Self {
        let message = format!("the body has more than {limit} (gateway.upload_size_max)");
        Self::new(Exception::TooLarge, message)
    }

    /// What Cairn has not.
    pub(crate) fn unsupported(what: impl std::fmt::Display) -> Self {
        Self::new(Exception::Unsupported, what.to_string())
    }

    /// Unless a call creates its path, HDFS reports a file among the ancestors as a denied search.
    pub(crate) fn for_lookup(mut self) -> Self {
        if self.exception == Exception::ParentNotDirectory {
            self.exception = Exception::AccessControl;
        }
        self
    }

    pub(crate) fn read_only_snapshot() -> Self {
        Self::new(
            Exception::SnapshotAccessControl,
            "Modification on a read-only snapshot is disallowed",
        )
    }

    /// A failure of the file system, as `user` is told of it.
    pub(crate) fn of(error: &Error, user: &str) -> Self {
        if let Some(refusal) = super::snapshots::as_read_only(error) {
            return refusal;
        }
        let exception = quota_exception(error).unwrap_or_else(|| exception(error.code()));
        let message = match exception {
            // Clients look for these words.
            Exception::FileNotFound if error.code() == ErrorCode::NotFound => {
                format!("File does not exist: {}", error.subject())
            }
            Exception::FileNotFound => format!("Path is not a file: {}", error.subject()),
            Exception::ParentNotDirectory => {
                format!("Parent path is not a directory: {}", error.subject())
            }
            Exception::AccessControl => format!("Permission denied: user={user}, {error}"),
            // The last attempt tells of one member alone.
            _ if matches!(error, Error::Unreachable { .. }) => format!(
                "{error}; a majority of the namenodes is needed, and /api/v1/overview shows what is missing"
            ),
            _ => error.to_string(),
        };
        Self { exception, message }
    }
}

impl From<Rejection> for Refusal {
    fn from(rejection: Rejection) -> Self {
        let exception = match &rejection {
            Rejection::Unauthenticated(_) => Exception::Security,
            Rejection::Impersonation { .. } => Exception::Authorization,
            Rejection::TooOften { .. } | Rejection::TooManyConnections => Exception::TooOften,
            Rejection::Parameter { name, cause } => return Self::parameter(name, cause),
            Rejection::Cluster(error) => return Self::of(error, ""),
        };
        Self::new(exception, rejection.to_string())
    }
}

/// Java's client unwraps only these two classes, and one error code stands for both.
fn quota_exception(error: &Error) -> Option<Exception> {
    let Error::Refused { failure, .. } = error else {
        return None;
    };
    match failure.code {
        ErrorCode::QuotaExceeded if failure.message.starts_with(NAME_QUOTA) => {
            Some(Exception::NameQuotaExceeded)
        }
        ErrorCode::QuotaExceeded if failure.message.starts_with(SPACE_QUOTA) => {
            Some(Exception::SpaceQuotaExceeded)
        }
        _ => None,
    }
}

fn exception(code: ErrorCode) -> Exception {
    match code {
        ErrorCode::NotFound | ErrorCode::IsADirectory => Exception::FileNotFound,
        ErrorCode::AlreadyExists => Exception::FileAlreadyExists,
        ErrorCode::NotADirectory => Exception::ParentNotDirectory,
        ErrorCode::NotEmpty => Exception::NotEmpty,
        ErrorCode::PermissionDenied | ErrorCode::NotPermitted => Exception::AccessControl,
        ErrorCode::Unauthenticated => Exception::Security,
        ErrorCode::InvalidArgument | ErrorCode::Malformed => Exception::IllegalArgument,
        ErrorCode::NameTooLong => Exception::NameTooLong,
        ErrorCode::NotSupported => Exception::Unsupported,
        ErrorCode::QuotaExceeded => Exception::QuotaExceeded,
        ErrorCode::DataLost | ErrorCode::ChecksumMismatch | ErrorCode::NoReplica => {
            Exception::BlockMissing
        }
        ErrorCode::NotLeader
        | ErrorCode::Unavailable
        | ErrorCode::Delegated
        | ErrorCode::TimedOut
        | ErrorCode::ConnectionLost
        | ErrorCode::Overloaded
        | ErrorCode::WouldBlock => Exception::Retriable,
        ErrorCode::TooManyLinks
        | ErrorCode::LinkLimit
        | ErrorCode::NoSpace
        | ErrorCode::FileTooLarge
        | ErrorCode::NoAttribute
        | ErrorCode::TooLarge
        | ErrorCode::PreconditionFailed
        | ErrorCode::SessionExpired
        | ErrorCode::StaleEpoch
        | ErrorCode::Sealed
        | ErrorCode::WrongLength
        | ErrorCode::NotEnoughDatanodes
        | ErrorCode::DiskFailed
        | ErrorCode::BadToken
        | ErrorCode::VersionMismatch
        | ErrorCode::WrongCluster
        | ErrorCode::StaleTerm
        | ErrorCode::NoLocks
        | ErrorCode::Deadlock => Exception::Io,
        ErrorCode::OutcomeUnknown => Exception::OutcomeUnknown,
        ErrorCode::LockLost => Exception::LeaseExpired,
        ErrorCode::Internal => Exception::Runtime,
    }
}

#[cfg(test)]
mod tests {
    use cairn_client::{Error, Subject};
    use cairn_protocol::{ErrorCode, Failure};

    use super::{Exception, Refusal, exception};

    #[test]
    fn failures_have_the_words_that_clients_look_for() {
        let about = |code: ErrorCode| {
            let error = Error::Refused {
                subject: Subject::Path(b"/a".to_vec()),
                failure: Failure::from(code),
            };
            Refusal::of(&error, "ada")
        };
        let absent = about(ErrorCode::NotFound);
        assert_eq!(absent.exception.name(), "FileNotFoundException");
        assert_eq!(absent.message, "File does not exist: /a");
        let denied = about(ErrorCode::PermissionDenied);
        assert!(denied.message.starts_with("Permission denied: user=ada"));
        assert_eq!(
            Exception::NameTooLong.name(),
            "PathComponentTooLongException"
        );
    }

    #[test]
    fn what_may_be_repeated_is_an_exception_that_clients_repeat() {
        for &code in ErrorCode::ALL {
            if code.is_retryable() {
                assert_eq!(exception(code), Exception::Retriable, "{code:?}");
            }
        }
        assert_ne!(exception(ErrorCode::OutcomeUnknown), Exception::Retriable);
    }
}
