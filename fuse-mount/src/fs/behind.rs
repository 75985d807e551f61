//! What is done in delegated directories is told to the cluster here, and the directories are given back when somebody else needs them
//! (`crate::behind`).

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use cairn_client::{
    Custodian, Error, FileSystem, InCustody, OpenFile, Subject, Tenure, given_up, is_given_up,
};
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind, Location};
use cairn_protocol::messages::operation::{Commit, Mkdir, OperationKind, OutcomeKind, Step};
use cairn_protocol::{ErrorCode, Failure};
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use tokio::time::{Instant, sleep, timeout};

use super::{MountedFs, Outcome, Requester, number};
use crate::behind::{Actor, Batch, Behind, Condition, Made, Named, New, Untold, size_after, words};
use crate::inodes::add_dirty;

/// How long what is done waits for more to be told with it, while nobody waits for it.
const COMPANY: Duration = Duration::from_millis(20);
/// Of bytes that will not be stored: more losses than there can be.
const LOST: Option<u64> = Some(u64::MAX);
/// Pause before what could not be told is told again.
const PAUSE: Duration = Duration::from_millis(100);
/// Files that are committed at the same time.
const FILES_MAX: usize = 64;
/// Directories that are given back in one message.
const DIRECTORIES_MAX: usize = 1024;
/// Inode numbers that are reserved at once.
const NUMBERS: u32 = 65_536;
/// Most names of a directory that is asked for.
const NAMES_MAX: u64 = 20_000;
/// Names that are listed at once.
const PAGE: u32 = 10_000;
/// So long directories are kept in which nothing is done.
const IDLE: Duration = Duration::from_secs(600);

/// Sees to the commits of one file.
#[derive(Debug)]
struct InOrder {
    behind: Arc<Behind>,
    inode: u64,
}

impl Custodian for InOrder {
    fn commit(&self, commit: Commit) -> BoxFuture<'_, Option<InCustody>> {
        Box::pin(async move {
            let size = size_after(&commit);
            if let Some((told, attributes)) = self.behind.commit(commit) {
                return Some(match told.await {
                    Ok(Ok(())) => InCustody::Committed(attributes),
                    Ok(Err(Untold::Refused(error))) => InCustody::Failed(error),
                    Ok(Err(Untold::NotSent)) => InCustody::Failed(session_over(self.inode)),
                    Ok(Err(Untold::Unknown { after })) => InCustody::Unknown {
                        version_before: after,
                    },
                    Err(_) => InCustody::Unknown { version_before: 0 },
                });
            }
            if let Some(attributes) = self.behind.commit_to_gone(self.inode, size) {
                return Some(InCustody::Committed(attributes));
            }
            // It is made before it is committed.
            self.behind.wait_all_told().await;
            None
        })
    }

    fn release(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.behind.disown(self.inode).await;
            Ok(())
        })
    }
}

fn session_over(inode: u64) -> Error {
    let message = "the session that directories were delegated to has ended";
    Error::Refused {
        subject: Subject::Inode(InodeId(inode)),
        failure: Failure::new(ErrorCode::SessionExpired, message),
    }
}

/// While this lives there is somebody who tells.
struct Working<'a>(&'a Behind);

impl Drop for Working<'_> {
    fn drop(&mut self) {
        self.0.set_working(None);
    }
}

impl MountedFs {
    /// Tells the cluster what is done in delegated directories, for as long as it runs. Directories are delegated only meanwhile.
    pub async fn tell_changes(&self) {
        let actor = loop {
            match self.actor().await {
                Ok(Some(actor)) => break actor,
                Ok(None) => return,
                Err(error) => {
                    tracing::debug!(%error, "not told yet as whom the cluster sees this mount");
                }
            }
            sleep(PAUSE).await;
        };
        self.behind.set_working(Some(actor));
        let _working = Working(&self.behind);
        tokio::join!(self.tell_steps(), self.give_back_if_wanted());
    }

    /// In whose name this mount tells things; `None` where the cluster does not believe it who made them.
    async fn actor(&self) -> Result<Option<Actor>, Error> {
        let (uid, gid) = self.fs.identity();
        let (caller, token) = self.fs.who_am_i().await?;
        let believed = token.is_none() && (caller.uid, caller.gid) == (uid, gid);
        Ok(believed.then_some(Actor { uid, gid }))
    }

    async fn tell_steps(&self) {
        loop {
            self.behind.work.notified().await;
            self.wait_for_company().await;
            let closed = self.behind.take_closed();
            for &inode in &closed {
                if let Some(file) = self.fs.opened_file(InodeId(inode)) {
                    file.commit_soon();
                }
            }
            // Their commits then leave together with their creates.
            if !closed.is_empty() {
                self.wait_for_company().await;
            }
            if let Some(batch) = self.behind.take_batch() {
                self.tell(batch).await;
                self.behind.set_telling(false);
                // There may be more by now.
                self.behind.work.notify_one();
            }
        }
    }

    /// One entry of the log for many things, and one packet for many files: an entry costs the namenodes as much as dozens of steps.
    async fn wait_for_company(&self) {
        if !self.behind.is_hurried() {
            let _ = timeout(COMPANY, self.behind.hurry.notified()).await;
        }
    }

    async fn tell(&self, mut batch: Batch) {
        // Anew for each part: a cluster that answers part by part is not given up on.
        self.behind.set_telling(true);
        loop {
            let steps = batch.steps.clone();
            let sent_after = self.fs.applied_index();
            let told = self.fs.write_behind(batch.session, steps).await;
            let error = match told {
                Ok(()) => return self.behind.told(batch),
                Err(error) => error,
            };
            let code = error.code();
            let unknown = code == ErrorCode::OutcomeUnknown;
            if unknown || !self.fs.session_may_live(batch.session) {
                let names = words::of_all(batch.steps.iter());
                tracing::error!(%error, names, "the session ended: these changes were on their way");
                self.lose(batch.session, &error);
                return self.behind.lost(batch, unknown.then_some(sent_after));
            }
            if code.is_retryable() || code == ErrorCode::SessionExpired {
                tracing::debug!(%error, "changes not told yet");
                sleep(PAUSE).await;
                continue;
            }
            if batch.steps.len() == 1 {
                let change = words::of_all(batch.steps.iter());
                if batch.is_seen_to() {
                    tracing::debug!(%error, change, "refused");
                } else {
                    tracing::error!(%error, change, "a change that was made here was refused, and is lost");
                }
                self.told.mistake();
                // Whatever was to leave a directory is still there, and nothing that was done after it may take it for gone.
                // What is known here of it is wrong.
                self.behind.want_back();
                let sources = batch.sources(code).into_iter().map(InodeId).collect();
                self.give_back_names(batch.session, sources).await;
                self.behind.failed(batch, &error);
                return;
            }
            // All or nothing: one step is at fault, or they are too much together. In halves, for each refusal may cost the
            // namenodes as much as the largest command.
            let rest = batch.split_off_rest();
            Box::pin(self.tell(batch)).await;
            return Box::pin(self.tell(rest)).await;
        }
    }

    /// The session is over, and with it all delegations.
    fn lose(&self, session: u64, error: &Error) {
        if let Some((lost, names)) = self.behind.end(session) {
            if lost > 0 {
                tracing::error!(%error, lost, names, "the session ended: changes that were made here are lost");
            }
            // The kernel forgets what it was told.
            self.told.mistake();
        }
    }

    /// There is a new session: the one before is over.
    fn lose_former(&self, session: u64) {
        let former = self.behind.session();
        if former != 0 && former < session {
            self.lose(former, &session_over(InodeId::ROOT.0));
        }
    }

    async fn give_back_if_wanted(&self) {
        loop {
            let was_silent = self.was_silent();
            if was_silent {
                self.behind.want_back();
            }
            if let Some(session) = self.behind.begin_giving_back() {
                self.give_back(session).await;
            }
            if was_silent {
                // The kernel was told what may be old by now.
                self.told.mistake();
            }
            self.give_strays_back().await;
            let _ = timeout(Duration::from_secs(1), self.behind.wanted_back.notified()).await;
        }
    }

    async fn give_back(&self, session: u64) {
        tracing::debug!("directories are given back");
        // What is closed is to be seen by whoever waits. If it cannot be stored now, they do not wait until it can.
        let _ = timeout(self.fs.patience(), self.store_closed()).await;
        // What was written to open ones keeps the times that it has here.
        let open = self.inodes.files().into_iter().filter(OpenFile::is_dirty);
        let own = open.filter(|file| self.behind.attributes(file.inode().0).is_some());
        let hurry = self.behind.in_a_hurry();
        let stored = stream::iter(own).for_each_concurrent(FILES_MAX, |file| async move {
            file.try_commit().await;
        });
        let _ = timeout(self.fs.patience(), stored).await;
        drop(hurry);
        self.behind.wait_all_told().await;
        let directories = self.behind.directories(session);
        for some in directories.chunks(DIRECTORIES_MAX) {
            let some: Vec<InodeId> = some.iter().copied().map(InodeId).collect();
            while let Err(error) = self.fs.delegate(session, Vec::new(), some.clone()).await {
                if !self.fs.session_may_live(session) {
                    return self.lose(session, &error);
                }
                tracing::debug!(%error, "directories not given back yet");
                sleep(PAUSE).await;
            }
        }
        while !self.behind.finish_giving_back(session) {
            self.behind.wait_all_told().await;
        }
        self.recent.clear();
    }

    /// Gives directories back before all is told that was done in them: what is told later takes no name away there.
    async fn give_back_names(&self, session: u64, directories: Vec<InodeId>) {
        if directories.is_empty() {
            return;
        }
        let give_back = || self.fs.delegate(session, Vec::new(), directories.clone());
        while let Err(error) = give_back().await
            && self.fs.session_may_live(session)
        {
            tracing::debug!(%error, "directories not given back yet");
            sleep(PAUSE).await;
        }
    }

    async fn give_strays_back(&self) {
        let (strays, session) = (self.behind.strays(), self.fs.session());
        if strays.is_empty() || session == 0 {
            return;
        }
        let some = strays.iter().copied().map(InodeId).collect();
        match self.fs.delegate(session, Vec::new(), some).await {
            Ok(()) => self.behind.given_back(&strays),
            Err(error) => tracing::debug!(%error, "directories not given back yet"),
        }
    }

    /// Stores the bytes of files that were closed before, or tries to. The first failure of one that still exists.
    async fn store_closed(&self) -> Outcome<()> {
        let mut closing = BTreeSet::from_iter(self.behind.closing());
        closing.extend(self.inodes.left());
        self.store_all(closing).await
    }

    /// Before a rename: the bytes of files that were published by a link are there. Git links its objects into place and then renames
    /// a reference to them, which must not outlive them when this process dies. Fails if they cannot be stored, or, once, if they were lost.
    pub(super) async fn store_linked(&self) -> Outcome<()> {
        let linked = self.behind.linked();
        let stored = match linked.is_empty() {
            true => Ok(()),
            false => self.in_time(Box::pin(self.store_all(linked))).await?,
        };
        match self.behind.take_linked_lost() {
            true => stored.and(Err(libc::EIO)),
            false => stored,
        }
    }

    async fn store_all(&self, closed: BTreeSet<u64>) -> Outcome<()> {
        let stored = stream::iter(closed).map(|inode| self.store(inode));
        // A file may be removed while its bytes are on their way, and that is no failure of whoever syncs another one. If a close
        // has promised bytes that are still wanted, `store` has counted their loss, and `wait_told` tells of it.
        let stored = stored.buffer_unordered(FILES_MAX).map(|one| match one {
            Err(libc::ENOENT) => Ok(()),
            one => one,
        });
        stored
            .fold(Ok(()), |all, one| async move { all.and(one) })
            .await
    }

    /// Stores the bytes of one, or tries to; what is written to it meanwhile is not waited for. After a failure the client goes on
    /// trying, or has given them up: then they count as lost.
    pub(super) async fn store(&self, inode: u64) -> Outcome<()> {
        let Some(file) = self.fs.opened_file(InodeId(inode)) else {
            // Nothing is left to try, and what was lost is known.
            self.behind.closed(inode, None);
            return Ok(());
        };
        let _hurry = self.behind.in_a_hurry();
        let stored = file.flush().await;
        match (&stored, file.is_dirty()) {
            // It may have been closed anew.
            (_, true) => {}
            // Whoever waited for it was ended.
            (Err(_), false) if is_given_up() => {}
            (Ok(_), false) => self.behind.closed(inode, Some(file.losses())),
            (Err(_), false) => self.behind.closed(inode, LOST),
        }
        stored.map(drop).map_err(number)
    }

    /// Before a file takes the place of another one: then its bytes are there. Fails if they cannot be, or, once, if they were lost
    /// when it was closed.
    pub(super) async fn store_before_rename(
        &self,
        from: (u64, &[u8]),
        to: (u64, &[u8]),
    ) -> Outcome<()> {
        let found = |(parent, name)| self.behind.find(parent, name).flatten();
        match (found(from), found(to)) {
            (Some(source), Some(_)) => self.store_wholly(source.inode).await,
            _ => Ok(()),
        }
    }

    /// The same where the cluster moves the name: this mount may have forgotten whose it is since the file was closed.
    pub(super) async fn store_before_common_rename(
        &self,
        from: (u64, &[u8]),
        to: (u64, &[u8]),
    ) -> Outcome<()> {
        if !self.behind.is_anything_left() && !self.inodes.is_anything_dirty() {
            return Ok(());
        }
        let found = async |(parent, name)| match self.fs.stat_link(super::entry(parent, name)).await
        {
            Ok(attributes) => Ok(Some(attributes.inode)),
            Err(error) if error.code() == ErrorCode::NotFound => Ok(None),
            Err(error) => Err(number(error)),
        };
        let Some(source) = found(from).await? else {
            // The rename says it.
            return Ok(());
        };
        let left = self.behind.is_closing(source) || self.behind.is_lost(source);
        let left = left || self.fs.is_dirty(InodeId(source));
        if left && found(to).await?.is_some() {
            self.store_wholly(source).await?;
        }
        Ok(())
    }

    async fn store_wholly(&self, inode: u64) -> Outcome<()> {
        if self.behind.take_lost(inode) {
            return Err(libc::EIO);
        }
        self.in_time(self.store(inode)).await?
    }

    /// Makes a file one like any other, with its bytes: before it gets a name where others see it.
    pub(super) async fn let_common_wholly(&self, inode: u64) -> Outcome<()> {
        if self.behind.is_closing(inode) || self.behind.is_lost(inode) {
            self.store_wholly(inode).await?;
        }
        self.let_common(inode).await
    }

    /// Looks which files are stored by now.
    pub(super) fn look_after_closed(&self, lost: &[u64]) {
        for &inode in lost {
            self.recent.forget(inode);
            self.behind.closed(inode, LOST);
        }
        for inode in self.behind.closing() {
            if self.fs.is_dirty(InodeId(inode)) {
                continue;
            }
            match self.fs.opened_file(InodeId(inode)) {
                Some(file) => self.behind.closed(inode, Some(file.losses())),
                None => self.behind.closed(inode, None),
            }
        }
    }

    /// Begins to store what was written to an own file that is closed; false if that is not to be done later.
    pub(super) fn store_soon(&self, inode: u64) -> bool {
        let Some(file) = self.inodes.file(inode) else {
            return false;
        };
        if file.losses() > 0 {
            // Whoever closes it is to hear of that.
            return false;
        }
        if !file.is_dirty() {
            return self.behind.attributes(inode).is_some();
        }
        self.behind.close_soon(inode, file.losses())
    }

    /// Gives everything back, and waits until that is done.
    pub(super) async fn give_all_back(&self) -> Outcome<()> {
        let given_back = async {
            while self.behind.want_back() {
                let settled = self.behind.settled.notified();
                let _ = timeout(PAUSE, settled).await;
            }
        };
        self.in_time(given_back).await
    }

    /// As long as operations wait for the cluster, and whoever asked waits for them.
    pub(super) async fn in_time<T>(&self, work: impl Future<Output = T>) -> Outcome<T> {
        tokio::select! {
            biased;
            done = timeout(self.fs.patience(), work) => done.map_err(|_| libc::EIO),
            () = given_up() => Err(libc::EINTR),
        }
    }

    /// For as long as the cluster answers to what it is told. The client's own attempts end by themselves, but the bytes of a file that
    /// the cluster does not know yet wait until it does, and that is told until it is answered.
    pub(super) async fn while_answered<T>(
        &self,
        inode: u64,
        work: impl Future<Output = T>,
    ) -> Outcome<T> {
        tokio::select! {
            biased;
            done = work => Ok(done),
            () = self.unanswered(inode) => Err(libc::EIO),
            () = given_up() => Err(libc::EINTR),
        }
    }

    /// Until the cluster has not answered to what it is told for as long as operations wait for it. An inode that is not an own one
    /// may not need that answer: whoever works on it has that time in any case.
    async fn unanswered(&self, inode: u64) {
        let patience = self.fs.patience();
        let begun = Instant::now();
        loop {
            let own = self.behind.attributes(inode).is_some();
            let had = if own { patience } else { begun.elapsed() };
            let waited = self.waits_for_answer().min(had);
            if waited >= patience {
                return;
            }
            sleep((patience - waited).max(PAUSE)).await;
        }
    }

    /// How long the cluster has not answered to what it is told.
    fn waits_for_answer(&self) -> Duration {
        let since = self.behind.telling();
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// True if the cluster did not answer for as long as operations wait for it.
    pub(super) fn is_unanswered(&self) -> bool {
        self.waits_for_answer() >= self.fs.patience()
    }

    /// Waits until all is told that was done here: before anything but bytes is changed elsewhere, for the cluster never has the later of two changes
    /// without the earlier. Costs nothing if all is told.
    pub(super) async fn tell_all(&self) -> Outcome<()> {
        self.in_time(self.behind.wait_all_told()).await
    }

    /// Gives back what nobody works in any more.
    pub(super) fn give_idle_back(&self) {
        let idle = self.behind.idle_since();
        if idle.is_some_and(|since| since.elapsed() > IDLE) {
            self.behind.want_back();
        }
    }

    /// Whether an inode, or what is in a directory, is this mount's alone, now that something is asked or (`changes`) done about it.
    pub(super) async fn is_ours(&self, inode: u64, changes: bool) -> Outcome<bool> {
        match self.behind.condition(inode, changes) {
            Condition::Common => Ok(false),
            Condition::Own(tenure) if self.fs.tenure() == tenure => Ok(true),
            Condition::Own(_) | Condition::Busy => Box::pin(self.wait_whose(inode, changes)).await,
        }
    }

    /// The same when that is not certain just now.
    async fn wait_whose(&self, inode: u64, changes: bool) -> Outcome<bool> {
        let decide = async {
            loop {
                match self.behind.condition(inode, changes) {
                    Condition::Common => return false,
                    Condition::Own(tenure) if self.fs.tenure() == tenure => return true,
                    Condition::Own(_) if self.was_silent() => {
                        self.behind.want_back();
                        let _ = timeout(PAUSE, self.behind.settled.notified()).await;
                    }
                    Condition::Own(tenure) if self.fs.session_may_live(tenure.session) => {
                        // A machine that slept asks at once.
                        if self.fs.confirm_session(tenure.session).await.is_err() {
                            sleep(PAUSE).await;
                        }
                    }
                    Condition::Own(tenure) => {
                        self.lose(tenure.session, &session_over(inode));
                        return false;
                    }
                    Condition::Busy => {
                        let _ = timeout(PAUSE, self.behind.settled.notified()).await;
                    }
                }
            }
        };
        self.in_time(decide).await
    }

    /// Whether the cluster has ended the delegations that this mount works with, because it was silent: others may have been there since, so all
    /// is told, given back and begun anew.
    fn was_silent(&self) -> bool {
        let (known, now) = (self.behind.tenure(), self.fs.tenure());
        known.session != 0 && known.session == now.session && known != now
    }

    /// Whether names in a directory are changed here: it is asked for if this mount works in it.
    pub(super) async fn can_change(&self, directory: u64) -> Outcome<bool> {
        Ok(self.is_ours(directory, true).await? || Box::pin(self.take_if_busy(directory)).await)
    }

    /// True if the names in a directory are this mount's alone now.
    pub fn is_delegated(&self, directory: u64) -> bool {
        self.behind.is_delegated(directory)
    }

    /// Makes an inode one like any other: before something is done to it that is not done here.
    pub(super) async fn let_common(&self, inode: u64) -> Outcome<()> {
        let told = async {
            // What is committed later sets the times anew, whatever they were set to since it was written.
            if self.behind.attributes(inode).is_some()
                && let Some(file) = self.fs.opened_file(InodeId(inode))
            {
                let _hurry = self.behind.in_a_hurry();
                file.try_commit().await;
            }
            self.behind.disown(inode).await;
            self.recent.forget(inode);
            self.behind.wait_common(inode).await;
        };
        self.in_time(told).await
    }

    /// Waits until all is told that was done here, for one who wants it on disks.
    pub async fn sync_names(&self) -> Outcome<()> {
        let told = async {
            let stored = self.store_closed().await;
            (stored, self.behind.wait_told().await)
        };
        match self.in_time(told).await? {
            (stored, true) => stored,
            (_, false) => Err(libc::EIO),
        }
    }

    /// As this mount sees an own inode.
    pub(super) fn own_attributes(&self, inode: u64) -> Option<Attributes> {
        let mut attributes = self.behind.attributes(inode)?;
        if attributes.kind == InodeKind::File as i32
            && let Some(file) = self.inodes.file(inode)
        {
            attributes.size = file.size();
            add_dirty(&mut attributes, &file);
        }
        self.inodes.show_read(&mut attributes);
        Some(attributes)
    }

    /// Attributes of an own inode, or of a delegated directory, which then is one; `None` for any other.
    pub(super) async fn attributes_here(&self, inode: u64) -> Outcome<Option<Attributes>> {
        if let Some(own) = self.own_attributes(inode) {
            return Ok(Some(own));
        }
        let Some(changes) = self.in_time(self.behind.wait_names(inode)).await? else {
            return Ok(None);
        };
        let attributes = self.ask(InodeId(inode).into()).await?;
        self.behind.own_again(&attributes, changes);
        Ok(Some(attributes))
    }

    /// Makes something in a delegated directory; `None` if that is not done here: then all is told that was done before.
    pub(super) async fn make_here(
        &self,
        who: Requester,
        new: &New<'_>,
    ) -> Outcome<Option<Attributes>> {
        let new = New {
            mode: new.mode & !who.umask,
            ..new.clone()
        };
        loop {
            // In this order: a refresh may take long, and the delegation is checked after it.
            if !self.expects_names_to_fit().await || !self.can_change(new.parent).await? {
                self.tell_all().await?;
                return Ok(None);
            }
            let directory = self.attributes_here(new.parent).await?;
            // The kernel may have admitted the caller as a member of the directory's group.
            let group = directory.filter(|it| who.uid != 0 && it.mode & 0o030 == 0o030);
            let caller = self.maker(who, group.map(|it| it.gid).into_iter().collect());
            match self.behind.make(&caller, &new) {
                Made::Here(attributes) => {
                    self.changed_here(new.parent, Some(attributes.inode));
                    return Ok(Some(attributes));
                }
                Made::Exists => return Err(libc::EEXIST),
                Made::NoNumber => Box::pin(self.get_numbers()).await?,
                Made::Busy => {}
                Made::Elsewhere => {
                    self.tell_all().await?;
                    return Ok(None);
                }
            }
        }
    }

    /// Gives an own inode another name in a delegated directory; `None` if that is not done here.
    pub(super) async fn link_here(
        &self,
        inode: u64,
        parent: u64,
        name: &[u8],
    ) -> Outcome<Option<Attributes>> {
        while self.is_ours(parent, true).await? {
            self.attributes_here(parent).await?;
            match self.behind.link(&self.fs.asker(), inode, parent, name) {
                Made::Here(linked) => {
                    self.changed_here(parent, Some(inode));
                    return Ok(Some(self.own_attributes(inode).unwrap_or(linked)));
                }
                Made::Exists => return Err(libc::EEXIST),
                Made::Busy => {}
                Made::NoNumber | Made::Elsewhere => break,
            }
        }
        Ok(None)
    }

    /// What was answered before this is not kept by the kernel.
    pub(super) fn changed_here(&self, directory: u64, other: Option<u64>) {
        self.told.begin_change(directory);
        self.told.end_change(directory, other, None);
    }

    async fn get_numbers(&self) -> Outcome<()> {
        let _turn = self.in_time(self.numbers.lock()).await?;
        let Some(session) = self.behind.needs_numbers() else {
            return Ok(());
        };
        // Numbers that are left are given up with the next ones.
        self.tell_all().await?;
        let range = self.fs.reserve_inodes(session, NUMBERS).await;
        self.behind.reserve(session, range.map_err(number)?);
        Ok(())
    }

    /// Commits of this file happen in order with all else.
    pub(super) fn take_care_of(&self, inode: u64) {
        if let Some(file) = self.inodes.file(inode) {
            let behind = self.behind.clone();
            file.entrust(Arc::new(InOrder { behind, inode }));
        }
    }

    /// Makes a directory that is delegated to this mount, if that can be; `None` if it cannot.
    pub(super) async fn mkdir_delegated(
        &self,
        who: Requester,
        parent: u64,
        name: &[u8],
        mode: u32,
    ) -> Outcome<Option<Attributes>> {
        let set_ids = mode & (libc::S_ISGID | libc::S_ISUID) != 0;
        // Who waits for it is heard of as a change.
        if set_ids || !self.behind.works() || !self.told.hears() {
            return Ok(None);
        }
        let make = |fs: FileSystem| async move {
            let location = Location {
                inode: parent,
                path: name.to_vec(),
            };
            let mkdir = Mkdir {
                location,
                mode,
                parents: false,
            };
            let step = Step {
                operation: OperationKind::Mkdir(mkdir).into(),
                ..Step::default()
            };
            fs.write_through(step).await
        };
        let before = self.fs.tenure();
        let made = self.on_behalf(who, parent, mode, make).await;
        if matches!(made, Err(libc::EIO)) {
            self.behind.stray(None);
        }
        let (session, outcome) = made?;
        let OutcomeKind::Inode(made) = outcome else {
            return Err(libc::EIO);
        };
        let made = made.attributes;
        self.lose_former(session);
        let is_same = before.session == session;
        let round = if is_same { before.round } else { 0 };
        let tenure = Tenure { session, round };
        if !made.has_acl && !self.behind.begin(tenure, &made) {
            self.behind.stray(Some(made.inode));
        }
        Ok(Some(made))
    }

    /// A name is about to change in a directory that is not delegated: if this mount works there, it asks for it. True if it has
    /// got it.
    pub(super) async fn take_if_busy(&self, directory: u64) -> bool {
        if !self.told.hears() || !self.behind.works_in(directory) {
            return false;
        }
        let tenure = self.fs.tenure();
        if tenure.session == 0 {
            return false;
        }
        let id = InodeId(directory);
        let taken = self.fs.delegate(tenure.session, vec![id], Vec::new());
        let kept = match taken.await {
            Ok(()) => self.adopt(tenure, id).await.unwrap_or(false),
            Err(_) => false,
        };
        if !kept {
            // It may be delegated nevertheless: an answer can be lost.
            self.behind.stray(Some(directory));
            self.behind.contend(directory);
        }
        kept
    }

    /// Learns all names of a directory that is delegated by now.
    async fn adopt(&self, tenure: Tenure, id: InodeId) -> Result<bool, Error> {
        let attributes = self.fs.stat_link(id).await?;
        if attributes.size > NAMES_MAX || attributes.has_acl {
            return Ok(false);
        }
        let mut names = BTreeMap::new();
        let mut after = Vec::new();
        loop {
            let page = self.fs.list_page(id, after, PAGE, false).await?;
            let last = page.entries.last();
            after = last.map(|it| it.name.clone()).unwrap_or_default();
            let entries = page.entries.into_iter();
            names.extend(entries.map(|entry| {
                let named = Named {
                    inode: entry.inode,
                    kind: entry.kind,
                };
                (entry.name.into_boxed_slice(), named)
            }));
            if !page.more || after.is_empty() {
                break;
            }
        }
        self.lose_former(tenure.session);
        Ok(self.behind.adopt(tenure, &attributes, names))
    }
}
