//! What a survey must know about the datanodes, copied so that it needs no lock.

use std::collections::BTreeSet;

use cairn_protocol::messages::storage::{Layout, StorageClass};

use crate::controllers::datanodes::registry::Registry;
use crate::store::records::ChunkRecord;
use crate::store::{Read, StoreError, stripe};

/// The datanodes at one moment.
pub(super) struct Fleet {
    ssds: BTreeSet<u64>,
    /// Those that are not being removed, dead or alive.
    staying_count: usize,
}

impl Fleet {
    pub fn of(registry: &Registry) -> Self {
        Self {
            ssds: registry
                .iter()
                .filter(|it| it.class() == StorageClass::Ssd)
                .map(|it| it.id().0)
                .collect(),
            staying_count: registry.iter().filter(|it| it.is_member()).count(),
        }
    }

    pub fn is_too_small_for(&self, layout: Layout) -> bool {
        layout
            .code
            .is_some_and(|it| it.width() > self.staying_count)
    }

    /// A chunk that was never converted to a class has the one that all its holders share, if any.
    pub fn layout_of(&self, read: &impl Read, record: &ChunkRecord) -> Result<Layout, StoreError> {
        let mut layout = record.layout();
        if layout.class() == StorageClass::Any {
            let stripe = if self.ssds.is_empty() {
                None
            } else {
                stripe::of(read, record)?
            };
            let records = stripe.iter().flat_map(|it| &it.fragments).chain([record]);
            let mut are_ssds = records
                .flat_map(|it| &it.replicas)
                .map(|it| self.ssds.contains(&it.datanode));
            if !are_ssds.clone().any(|it| it) {
                layout.set_class(StorageClass::Hdd);
            } else if are_ssds.all(|it| it) {
                layout.set_class(StorageClass::Ssd);
            }
        }
        Ok(layout)
    }
}
