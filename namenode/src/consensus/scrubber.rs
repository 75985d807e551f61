//! Reads the whole state after each start and once a day, so that damage is found before a request or a snapshot depends on it.

use std::sync::Arc;
use std::time::Duration;

use cairn_daemon::blocking;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::state::State;
use crate::store::StoreError;

const PERIOD: Duration = Duration::from_secs(24 * 3600);
/// Together at most 200,000 keys per second, which takes a few percent of one core.
const STEP_KEYS: usize = 10_000;
const STEP_PAUSE: Duration = Duration::from_millis(50);

/// Scrubs until `stop`. The store records the damage, and the watchdog acts on it.
pub(super) async fn run(state: Arc<State>, stop: CancellationToken) -> anyhow::Result<()> {
    let scrub = async {
        loop {
            if let Err(error) = pass(&state).await {
                tracing::warn!(%error, "the scrub of the metadata failed");
            }
            sleep(PERIOD).await;
        }
    };
    stop.run_until_cancelled(scrub).await;
    Ok(())
}

async fn pass(state: &State) -> Result<(), StoreError> {
    let mut next = Some(Vec::new());
    while let Some(start) = next {
        let store = state.store();
        next = blocking(move || store.verify_step(&start, STEP_KEYS)).await?;
        sleep(STEP_PAUSE).await;
    }
    Ok(())
}
