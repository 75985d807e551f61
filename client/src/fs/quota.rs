//! The totals that the cluster keeps for every directory, and quotas.

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::operation::OperationKind;
use cairn_protocol::messages::query::{QueryKind, QueryResult};
use cairn_protocol::messages::quota::{
    DirectoryUsage, GetUsage, LimitChange, ListQuotas, SetQuota, Usage,
};

use super::FileSystem;
use crate::error::{Error, Result, Subject};
use crate::path::Place;

impl FileSystem {
    /// Changes a directory's limits on names and on bytes across all replicas; `None` keeps a limit.
    /// Only the superuser may.
    pub async fn set_quota(
        &self,
        place: impl Into<Place>,
        names: Option<LimitChange>,
        space: Option<LimitChange>,
    ) -> Result<()> {
        let (location, subject) = place.into().resolve()?;
        let set = OperationKind::SetQuota(SetQuota {
            location,
            names,
            space,
            ..SetQuota::default()
        });
        self.context.change(&subject, set).await.map(drop)
    }

    /// Like [`Self::set_quota`], for each present or future directory directly in this one. A
    /// directory's own limit takes precedence.
    pub async fn set_quota_of_each_child(
        &self,
        place: impl Into<Place>,
        names: Option<LimitChange>,
        space: Option<LimitChange>,
    ) -> Result<()> {
        // A namenode of 0.5.0 would ignore the limits.
        if self.feature_level() < cairn_protocol::level::V0_6 {
            return Err(super::tokens::needs_level_17("a quota for each child"));
        }
        let (location, subject) = place.into().resolve()?;
        let set = OperationKind::SetQuota(SetQuota {
            location,
            each_child_names: names,
            each_child_space: space,
            ..SetQuota::default()
        });
        self.context.change(&subject, set).await.map(drop)
    }

    /// The 100 directories that have used most of a limit, fullest first. Only the superuser may
    /// ask. Cancel-safe.
    pub async fn fullest_quotas(&self) -> Result<Vec<DirectoryUsage>> {
        let query = QueryKind::ListQuotas(ListQuotas {
            after: 0,
            fullest: true,
        });
        match self.context.query(&Subject::Cluster, query).await? {
            QueryResult::QuotaListing(page) => Ok(page.directories),
            _ => Err(Error::unexpected(&Subject::Cluster)),
        }
    }

    /// The totals and limits of a directory, in constant time. With `largest`, also its largest
    /// subdirectories. `None` if the cluster keeps no totals yet. Cancel-safe.
    ///
    /// # Errors
    /// `PermissionDenied` unless the caller may read and search the directory.
    pub async fn usage(&self, place: impl Into<Place>, largest: bool) -> Result<Option<Usage>> {
        let place = place.into();
        // A mount that has the directory flushes now, before the totals are settled.
        self.stat(&place).await?;
        self.get_usage(place, false, largest).await
    }

    /// Only the tightest limits that apply to a file or directory. Cancel-safe.
    pub async fn limits(&self, place: impl Into<Place>) -> Result<Usage> {
        Ok(self
            .get_usage(place.into(), true, false)
            .await?
            .unwrap_or_default())
    }

    async fn get_usage(
        &self,
        place: Place,
        limits_only: bool,
        largest: bool,
    ) -> Result<Option<Usage>> {
        let (location, subject) = place.resolve()?;
        let query = QueryKind::GetUsage(GetUsage {
            location,
            limits_only,
            largest,
        });
        match self.context.query(&subject, query).await {
            Ok(QueryResult::Usage(usage)) => Ok(Some(usage)),
            Ok(_) => Err(Error::unexpected(&subject)),
            Err(error) if error.code() == ErrorCode::NotSupported => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// All directories that have a quota. Only the superuser may ask. Cancel-safe.
    pub async fn list_quotas(&self) -> Result<Vec<DirectoryUsage>> {
        let mut all: Vec<DirectoryUsage> = Vec::new();
        loop {
            let after = all.last().map_or(0, |last| last.inode);
            let query = QueryKind::ListQuotas(ListQuotas {
                after,
                fullest: false,
            });
            match self.context.query(&Subject::Cluster, query).await? {
                QueryResult::QuotaListing(page) if page.directories.is_empty() => return Ok(all),
                QueryResult::QuotaListing(page) => all.extend(page.directories),
                _ => return Err(Error::unexpected(&Subject::Cluster)),
            }
        }
    }
}
