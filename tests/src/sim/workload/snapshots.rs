//! Takes and deletes snapshots of a client's directory. The verifier compares those that remain with the model of their time.

use cairn_client::FileSystem;
use cairn_protocol::ErrorCode;
use rand::RngExt;

use super::{Outcome, Worker};

/// Snapshots that a client keeps at most.
const SNAPSHOTS_MAX: usize = 3;

impl Worker {
    pub(super) async fn snapshot(&mut self, fs: &FileSystem) {
        let model = self.models.clients.borrow()[self.index].clone();
        let chosen = self.rng.random_range(0..SNAPSHOTS_MAX);
        if chosen < model.snapshots.len() {
            let (name, _) = self.models.clients.borrow_mut()[self.index]
                .snapshots
                .remove(chosen);
            let deleted = fs.delete_snapshot(&model.root, name.as_str()).await;
            if let Outcome::Done(()) = self.judge(&format!("delete snapshot {name}"), deleted) {
                self.trace.tally("snapshots deleted");
            }
            return;
        }
        self.next_name += 1;
        let name = format!("s{}", self.next_name);
        let taking = async {
            fs.allow_snapshots(&model.root).await?;
            fs.create_snapshot(&model.root, name.as_str()).await
        };
        let (what, result) = (format!("take snapshot {name}"), taking.await);
        if result
            .as_ref()
            .is_err_and(|error| error.code() == ErrorCode::PreconditionFailed)
        {
            self.say(&what, "hard links are not indexed yet");
        } else if let Outcome::Done(()) = self.judge(&what, result) {
            self.models.clients.borrow_mut()[self.index].take_snapshot(name);
            self.trace.tally("snapshots taken");
        }
    }
}
