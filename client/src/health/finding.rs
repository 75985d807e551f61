//! What can be wrong with a cluster. Each code has an entry in the troubleshooting guide and,
//! unless it is a notice, an alert rule.

use std::fmt;

use serde::{Serialize, Serializer};

/// How serious a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The cluster is healthy.
    Notice,
    /// Everything can be read and changed, as far as is known, but something is missing.
    Warning,
    /// Something cannot be read or changed, or is lost.
    Error,
}

macro_rules! codes {
    ($($code:ident $name:literal $severity:ident,)*) => {
        /// The kind of a finding. The most serious ones come first.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum FindingCode {
            $(#[doc = $name] $code,)*
        }

        impl FindingCode {
            /// All codes.
            pub const ALL: &[Self] = &[$(Self::$code,)*];

            /// The name that programs match. It never changes.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$code => $name,)*
                }
            }

            /// How serious its findings are.
            pub fn severity(self) -> Severity {
                match self {
                    $(Self::$code => Severity::$severity,)*
                }
            }
        }
    };
}

codes! {
    NoAnswer "no-answer" Error,
    NoQuorum "no-quorum" Error,
    NoLeader "no-leader" Error,
    MetadataOutOfDate "metadata-out-of-date" Error,
    InRecovery "in-recovery" Error,
    DataUnavailable "data-unavailable" Error,
    DataLost "data-lost" Error,
    NoDatanode "no-datanode" Error,
    MetadataFull "metadata-full" Error,
    ClusterFull "cluster-full" Error,
    TooFewDatanodes "too-few-datanodes" Error,
    MostProbesFail "most-probes-fail" Error,
    CertificateExpired "certificate-expired" Error,
    NewLeader "new-leader" Warning,
    MarginUnknown "margin-unknown" Warning,
    ReportsPending "reports-pending" Warning,
    DataAtRisk "data-at-risk" Warning,
    UnderReplicated "under-replicated" Warning,
    Unplaceable "unplaceable" Warning,
    RepairDelayed "repair-delayed" Warning,
    Misplaced "misplaced" Warning,
    DatanodeLate "datanode-late" Warning,
    DatanodeStopped "datanode-stopped" Warning,
    DatanodeDead "datanode-dead" Warning,
    DatanodeUnneeded "datanode-unneeded" Warning,
    DatanodeInMaintenance "datanode-in-maintenance" Warning,
    DatanodeUnreachable "datanode-unreachable" Warning,
    ProbesFail "probes-fail" Warning,
    NamenodeDown "namenode-down" Warning,
    NamenodeUnsound "namenode-unsound" Warning,
    NamenodeJoining "namenode-joining" Warning,
    NamenodeDiskLow "namenode-disk-low" Warning,
    VolumeFailed "volume-failed" Warning,
    VolumeHanging "volume-hanging" Warning,
    VolumeUnencrypted "volume-unencrypted" Warning,
    DatanodeFull "datanode-full" Warning,
    DatanodeRefused "datanode-refused" Warning,
    DecommissionBlocked "decommission-blocked" Warning,
    ClientStalled "client-stalled" Warning,
    Paused "paused" Warning,
    BackupDataUnavailable "backup-data-unavailable" Warning,
    DeletedDataLost "deleted-data-lost" Warning,
    SnapshotRefused "snapshot-refused" Warning,
    CertificateExpiring "certificate-expiring" Warning,
    TimeAhead "time-ahead" Warning,
    FilesShortened "files-shortened" Notice,
    ClusterOpen "cluster-open" Notice,
}

impl FindingCode {
    /// Whether it keeps the data and the datanodes from being judged, so that their findings may
    /// still hold although they are not listed.
    pub fn hides_others(self) -> bool {
        self <= Self::NoLeader || self == Self::NewLeader
    }

    /// Whether the cluster normally gets past it without an operator.
    pub fn resolves_itself(self) -> bool {
        matches!(
            self,
            Self::NoLeader
                | Self::NewLeader
                | Self::MarginUnknown
                | Self::ReportsPending
                | Self::DataAtRisk
                | Self::UnderReplicated
                | Self::RepairDelayed
                | Self::Misplaced
                | Self::DatanodeLate
                | Self::DatanodeStopped
                | Self::DatanodeDead
                | Self::DatanodeInMaintenance
                | Self::FilesShortened
        )
    }
}

impl Serialize for FindingCode {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

/// One thing that is wrong with the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Finding {
    /// A name that never changes, such as `datanode-dead`. The troubleshooting guide lists them.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub code: FindingCode,
    /// How serious it is.
    pub severity: Severity,
    /// How many chunks, nodes or other things it concerns; at least 1.
    pub count: u64,
    /// What is wrong, for people.
    pub text: String,
    /// What to do, for people.
    pub advice: String,
}

impl Finding {
    /// `None` if `count` is 0. Parts of the texts come from other processes, and must not break a line.
    pub(super) fn new(code: FindingCode, count: u64, text: &str, advice: &str) -> Option<Self> {
        (count > 0).then(|| Self {
            code,
            severity: code.severity(),
            count,
            text: text.replace(char::is_control, " "),
            advice: advice.replace(char::is_control, " "),
        })
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.text, self.advice)
    }
}
