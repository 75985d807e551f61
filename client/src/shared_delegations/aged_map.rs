//! A map of directories that knows which entry was inserted first.

use std::collections::BTreeMap;

use cairn_protocol::ids::InodeId;

#[derive(Debug)]
pub(super) struct AgedMap<V> {
    /// Each value with its key in `order`.
    entries: BTreeMap<InodeId, (u64, V)>,
    order: BTreeMap<u64, InodeId>,
}

impl<V> Default for AgedMap<V> {
    fn default() -> Self {
        Self {
            entries: BTreeMap::new(),
            order: BTreeMap::new(),
        }
    }
}

impl<V> AgedMap<V> {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn get(&self, directory: InodeId) -> Option<&V> {
        self.entries.get(&directory).map(|(_, value)| value)
    }

    /// Inserts the newest entry. If that makes more than `len_max`, evicts and returns the oldest.
    pub(super) fn insert(
        &mut self,
        directory: InodeId,
        value: V,
        len_max: usize,
    ) -> Option<InodeId> {
        self.remove(directory);
        let position = self.order.last_key_value().map_or(0, |(last, _)| last + 1);
        self.order.insert(position, directory);
        self.entries.insert(directory, (position, value));
        if self.entries.len() <= len_max {
            return None;
        }
        let (_, oldest) = self.order.pop_first()?;
        self.entries.remove(&oldest);
        Some(oldest)
    }

    pub(super) fn remove(&mut self, directory: InodeId) {
        if let Some((position, _)) = self.entries.remove(&directory) {
            self.order.remove(&position);
        }
    }
}
