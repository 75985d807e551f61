//! Storage policies: erasure coding and storage classes.

use std::collections::BTreeMap;

use cairn_protocol::messages::admin::AdminReply;
use cairn_protocol::messages::storage::{
    EffectivePolicy, GetStoragePolicyRequest, Layout, LayoutAssessment, SetStoragePolicyRequest,
    StoragePolicy, StorageUsage, StorageUsagePage, StorageUsageRequest, UsageCursor,
};
use cairn_protocol::{ErrorCode, Method};
use futures::future::join_all;
use prost::Message;

use super::FileSystem;
use crate::error::Result;
use crate::path::{Place, join};

/// The pages that are requested at once.
const PAGES_MAX: usize = 8;

impl FileSystem {
    /// Sets the policy of a directory, or with `None` removes it. The data is converted in the
    /// background. Only the owner and the superuser may.
    pub async fn set_storage_policy(
        &self,
        path: impl AsRef<[u8]>,
        policy: Option<StoragePolicy>,
    ) -> Result<()> {
        let request = |path| SetStoragePolicyRequest {
            caller: self.asker(),
            path,
            policy,
        };
        let _: AdminReply = self
            .ask_about(path.as_ref(), Method::SetStoragePolicy, request)
            .await?;
        Ok(())
    }

    /// The policy that applies to a file or directory. Cancel-safe.
    pub async fn storage_policy(&self, path: impl AsRef<[u8]>) -> Result<EffectivePolicy> {
        let request = |path| GetStoragePolicyRequest {
            caller: self.asker(),
            path,
        };
        self.ask_about(path.as_ref(), Method::GetStoragePolicy, request)
            .await
    }

    /// Whether the cluster can place a layout, and which losses it survives there. Cancel-safe.
    pub async fn assess_layout(&self, layout: Layout) -> Result<LayoutAssessment> {
        self.ask(Method::AssessLayout, &layout).await
    }

    /// The bytes of a file or tree by layout, with the reason for any that differ from their
    /// policy. It reads the metadata of every file. Cancel-safe.
    pub async fn storage_usage(&self, path: impl AsRef<[u8]>) -> Result<Vec<StorageUsage>> {
        let top = path.as_ref();
        let (mut unread, mut sums) = (
            vec![(top.to_vec(), UsageCursor::default())],
            BTreeMap::new(),
        );
        while !unread.is_empty() {
            let wave = unread.split_off(unread.len().saturating_sub(PAGES_MAX));
            let pages = join_all(
                wave.iter()
                    .map(|(path, cursor)| self.usage_page(path, cursor)),
            )
            .await;
            for ((path, _), page) in wave.into_iter().zip(pages) {
                let page = match page {
                    Err(error) if error.code() == ErrorCode::NotFound && path != top => continue,
                    page => page?,
                };
                unread.extend(page.next.map(|cursor| (path.clone(), cursor)));
                unread.extend(
                    page.directories
                        .iter()
                        .map(|name| (join(&path, name), UsageCursor::default())),
                );
                for usage in page.usage {
                    let sum = sums.entry((
                        usage.layout,
                        usage.wanted,
                        usage.state,
                        usage.reason.clone(),
                    ));
                    sum.and_modify(|it: &mut StorageUsage| {
                        it.bytes += usage.bytes;
                        it.stored_bytes += usage.stored_bytes;
                        it.extents += usage.extents;
                    })
                    .or_insert(usage);
                }
            }
        }
        Ok(sums.into_values().collect())
    }

    async fn usage_page(&self, path: &[u8], cursor: &UsageCursor) -> Result<StorageUsagePage> {
        let request = |path| StorageUsageRequest {
            caller: self.asker(),
            path,
            cursor: cursor.clone(),
        };
        self.ask_about(path, Method::StorageUsage, request).await
    }

    async fn ask_about<Q: Message, R: Message + Default>(
        &self,
        path: &[u8],
        method: Method,
        request: impl FnOnce(Vec<u8>) -> Q,
    ) -> Result<R> {
        let (location, subject) = Place::from(path).resolve()?;
        let timeout = self.core().config.timeouts.patience;
        let reply = self
            .core()
            .namenode
            .call(method, &request(location.path), timeout)
            .await;
        reply.map_err(|error| error.into_error(&subject, timeout))
    }
}
