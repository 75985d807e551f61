//! Gauges whose labels come and go.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use cairn_daemon::telemetry::Label;
use cairn_daemon::telemetry::prometheus_client::metrics::family::Family;
use cairn_daemon::telemetry::prometheus_client::metrics::gauge::Gauge;

#[derive(Debug)]
pub(super) struct GaugeSet {
    family: Family<Label, Gauge>,
    /// The series of the last update. Clearing the family instead could hide one from a concurrent
    /// scrape, which would reset its alert.
    exported: Mutex<Vec<Label>>,
}

impl GaugeSet {
    pub(super) fn new(family: Family<Label, Gauge>) -> Self {
        Self {
            family,
            exported: Mutex::default(),
        }
    }

    /// Replaces all series. A repeated label gets its largest value.
    pub(super) fn set(&self, series: impl Iterator<Item = (Label, u64)>) {
        let mut values = BTreeMap::<Label, u64>::new();
        for (label, value) in series {
            let largest = values.entry(label).or_default();
            *largest = value.max(*largest);
        }
        let mut exported = self.exported.lock().unwrap_or_else(PoisonError::into_inner);
        for label in exported.iter().filter(|it| !values.contains_key(*it)) {
            self.family.remove(label);
        }
        for (label, value) in &values {
            self.family.get_or_create(label).set(value.cast_signed());
        }
        *exported = values.into_keys().collect();
    }
}
