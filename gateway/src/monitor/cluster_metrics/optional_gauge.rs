//! A gauge that is left out of a scrape while it has no value.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use cairn_daemon::telemetry::prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use cairn_daemon::telemetry::prometheus_client::metrics::MetricType;

/// Starts without a value, because alerts would take an initial zero for a measurement.
#[derive(Clone, Debug, Default)]
pub(super) struct OptionalGauge {
    /// Held only to copy the value.
    value: Arc<Mutex<Option<i64>>>,
}

impl OptionalGauge {
    pub(super) fn set(&self, value: u64) {
        self.set_optional(Some(value));
    }

    pub(super) fn set_optional(&self, value: Option<u64>) {
        let value = value.map(|value| i64::try_from(value).unwrap_or(i64::MAX));
        *self.value.lock().unwrap_or_else(PoisonError::into_inner) = value;
    }

    fn value(&self) -> Option<i64> {
        *self.value.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl EncodeMetric for OptionalGauge {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        match self.value() {
            Some(value) => encoder.encode_gauge(&value),
            None => Ok(()),
        }
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Gauge
    }

    fn is_empty(&self) -> bool {
        self.value().is_none()
    }
}
