//! Deletes a file or its directory, and restores it from the trash after a pause.

use std::time::Duration;

use cairn_client::FileSystem;
use cairn_protocol::{ErrorCode, level};
use rand::RngExt;
use tokio::time::{Instant, sleep};

use super::{Outcome, Worker};

/// The cluster overlooks a gap of 50 ms, and one of this length needs several.
const CLOCK_TOLERANCE: Duration = Duration::from_millis(150);

impl Worker {
    /// The model keeps the files, so the verifier checks the bytes of what came back.
    pub(super) async fn delete_and_restore(&mut self, fs: &FileSystem) {
        let Some((file, _)) = self.some_file() else {
            return;
        };
        if fs.settings().trash_retention_ms == 0 {
            return;
        }
        let model = self.models.clients.borrow()[self.index].clone();
        let parent = file.rsplit_once('/').map_or("", |(parent, _)| parent);
        let path = if parent == model.root { &file } else { parent };
        let expires = Instant::now() + Duration::from_millis(fs.settings().trash_retention_ms);
        let removed = fs.remove_tree(path).await;
        let is_known = match self.judge(&format!("remove {path} into the trash"), removed) {
            Outcome::Done(_) => self.restore(fs, path, expires).await,
            Outcome::Refused => true,
            Outcome::Unknown => false,
        };
        if !is_known {
            let model = &mut self.models.clients.borrow_mut()[self.index];
            model.taint_tree(path);
            model.taint(path);
        }
    }

    /// Returns whether everything came back. `expires` is in the true time.
    async fn restore(&mut self, fs: &FileSystem, path: &str, expires: Instant) -> bool {
        let trusts_the_date = fs.feature_level() < level::V0_6;
        sleep(Duration::from_millis(self.rng.random_range(0..1000))).await;
        let what = format!("restore {path}");
        let result = match fs.restore_trash(path, &Default::default()).await {
            Ok(report) => match report.errors.into_iter().next() {
                Some(error) => Err(error),
                None => Ok(report.restored),
            },
            Err(error) => Err(error),
        };
        let is_excused = |code| match code {
            ErrorCode::NotFound => trusts_the_date || Instant::now() + CLOCK_TOLERANCE >= expires,
            // A paused cluster does not sweep the tree.
            code => code == ErrorCode::WouldBlock,
        };
        if result.as_ref().is_err_and(|error| is_excused(error.code())) {
            self.say(&what, "expired or not swept");
            return false;
        }
        let Outcome::Done(restored) = self.judge(&what, result) else {
            return false;
        };
        self.trace.tally("restores from the trash");
        let mut expected = self.models.clients.borrow()[self.index].children(path);
        expected.insert(path.to_owned());
        expected
            .iter()
            .all(|path| restored.iter().any(|it| it == path.as_bytes()))
    }
}
