//! The state that the API's requests share.

use std::ops::Deref;
use std::sync::Arc;

use tokio::sync::Semaphore;

use super::changes::Feeds;
use super::locks::Leases;
use crate::monitor::Monitor;

/// In bodies that are read as a whole before anything is done with them, over all requests.
const WHOLE_BODIES_BYTES_MAX: usize = 64 << 20;

pub(crate) struct ApiState {
    monitor: Arc<Monitor>,
    leases: Leases,
    feeds: Feeds,
    /// One permit for each byte.
    whole_bodies: Arc<Semaphore>,
}

impl ApiState {
    /// Also starts the task that expires locks.
    pub(crate) fn start(monitor: Arc<Monitor>) -> Arc<Self> {
        let state = Arc::new(Self {
            monitor,
            leases: Leases::default(),
            feeds: Feeds::new(),
            whole_bodies: Arc::new(Semaphore::new(WHOLE_BODIES_BYTES_MAX)),
        });
        let own = Arc::clone(&state);
        state
            .tasks()
            .component("http leases", |stop| Leases::keep(own, stop));
        state
    }

    pub(crate) fn leases(&self) -> &Leases {
        &self.leases
    }

    pub(crate) fn feeds(&self) -> &Feeds {
        &self.feeds
    }

    pub(crate) fn whole_bodies(&self) -> &Arc<Semaphore> {
        &self.whole_bodies
    }
}

impl Deref for ApiState {
    type Target = Arc<Monitor>;

    fn deref(&self) -> &Self::Target {
        &self.monitor
    }
}
