//! Passes the buffered content of a new or emptied file to a mount, which commits it with the
//! file's creation or truncation.

use bytes::Bytes;

use super::OpenFile;
use crate::mutex::lock;

impl OpenFile {
    /// `accept` runs without the state's lock, while writes and write-back are excluded.
    pub(crate) fn hand_over(&self, accept: impl FnOnce(Bytes, u64) -> bool) -> bool {
        let inner = self.inner();
        let Ok(_order) = inner.order.try_write() else {
            return false;
        };
        // A journal can be replayed in another session.
        if lock(&inner.bound).session() != 0 {
            return false;
        }
        let (content, size) = {
            let mut state = lock(&inner.state);
            let Some(content) = state.whole_content() else {
                return false;
            };
            state.paused = true;
            (content, state.size())
        };
        let is_accepted = accept(content, size);
        inner.forget();
        let mut state = lock(&inner.state);
        if is_accepted {
            state.handed_over();
        }
        state.paused = false;
        // An idle write-back task ends by itself, which saves a wake-up for each file.
        if !state.is_untouched() {
            inner.wake.notify_one();
        }
        is_accepted
    }
}
