//! Deletes a file or its directory, and restores it from the trash after a pause.

use std::time::Duration;

use cairn_client::{FileSystem, TrashFilter};
use cairn_protocol::ErrorCode;
use rand::Rng;
use tokio::time::sleep;

use super::{Outcome, Worker};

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
        let removed = fs.remove_tree(path).await;
        let is_known = match self.judge(&format!("remove {path} into the trash"), removed) {
            Outcome::Done(_) => self.restore(fs, path).await,
            Outcome::Refused => true,
            Outcome::Unknown => false,
        };
        if !is_known {
            let model = &mut self.models.clients.borrow_mut()[self.index];
            model.taint_tree(path);
            model.taint(path);
        }
    }

    /// Returns whether everything came back. Entries may expire first, because clocks jump.
    async fn restore(&mut self, fs: &FileSystem, path: &str) -> bool {
        sleep(Duration::from_millis(self.rng.random_range(0..1000))).await;
        let what = format!("restore {path}");
        let result = match fs.restore_trash(path, TrashFilter::default(), None).await {
            Ok(report) => match report.errors.into_iter().next() {
                Some(error) => Err(error),
                None => Ok(report.restored),
            },
            Err(error) => Err(error),
        };
        // A paused cluster does not sweep the tree.
        let is_excused = |code| matches!(code, ErrorCode::NotFound | ErrorCode::WouldBlock);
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
