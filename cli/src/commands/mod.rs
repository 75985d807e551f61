//! The commands, one file each, and what several of them need.

pub(crate) mod admin;
pub(crate) mod append;
pub(crate) mod cat;
pub(crate) mod checksum;
pub(crate) mod chmod;
pub(crate) mod chown;
pub(crate) mod completions;
pub(crate) mod concat;
pub(crate) mod count;
pub(crate) mod cp;
pub(crate) mod csi;
pub(crate) mod datanode;
pub(crate) mod df;
pub(crate) mod du;
pub(crate) mod find;
pub(crate) mod fsck;
pub(crate) mod get;
pub(crate) mod getfacl;
pub(crate) mod getfattr;
pub(crate) mod getmerge;
pub(crate) mod hadoop_config;
pub(crate) mod head;
mod identity;
pub(crate) mod ln;
pub(crate) mod locks;
pub(crate) mod login;
pub(crate) mod ls;
pub(crate) mod man;
pub(crate) mod mirror;
pub(crate) mod mkdir;
pub(crate) mod mount;
pub(crate) mod mv;
pub(crate) mod namenode;
mod new_names;
pub(crate) mod put;
pub(crate) mod quota;
pub(crate) mod readlink;
pub(crate) mod rm;
pub(crate) mod rmdir;
pub(crate) mod setfacl;
pub(crate) mod setfattr;
pub(crate) mod setrep;
pub(crate) mod snapshot;
pub(crate) mod stat;
pub(crate) mod status;
pub(crate) mod storage;
pub(crate) mod sync;
pub(crate) mod tail;
pub(crate) mod test;
pub(crate) mod text;
pub(crate) mod token;
pub(crate) mod touch;
mod traced;
pub(crate) mod trash;
pub(crate) mod tree;
pub(crate) mod truncate;
pub(crate) mod umount;
pub(crate) mod up;
pub(crate) mod watch;

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::future::Future;
use std::io::{self, BufRead, Write};
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use cairn_client::glob;
use cairn_client::walk::{Found, Step, Walk};
use cairn_client::{Error, FileSystem};
use cairn_daemon::blocking;
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::trace;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

use crate::arguments::{Arguments, Command, Global};
use crate::cluster;
use crate::crew::{Crew, MANY};
use crate::output::{escape, is_directory, kind};
use crate::paths::{ends_in_dots, is_below, is_relative, join, parent};
use crate::session::{self, Ending, Session, Usage};
use crate::waiting;
use traced::Traced;

/// For giving open chunks back and ending the session. What is not given back the cluster takes when the session expires.
const CLOSING: Duration = Duration::from_secs(3);

/// Does what was typed.
pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<Ending> {
    let Arguments {
        global, command, ..
    } = arguments;
    let mut global = global.or_variables()?;
    if matches!(&command, Command::Token(token) if token.revokes_by_user()) {
        global.user = None;
    }
    match command {
        Command::Admin(admin) => admin.run(&global).await,
        Command::Completions(completions) => completions.run(),
        Command::Login(login) => login.run(&global).await,
        Command::Logout(logout) => logout.run(&global).await,
        Command::Man(man) => man.run(),
        Command::Mirror(mirror) => mirror.run(&global).await,
        Command::Sync(sync) => sync.run(&global).await,
        Command::Mount(mount) => mount.run(&global).await,
        Command::Umount(umount) => umount.run().await,
        Command::Csi(csi) => csi.run(&global).await,
        Command::Up(up) => up.run(&global).await,
        Command::Namenode(namenode) => namenode.run(&global).await,
        Command::Datanode(datanode) => datanode.run(&global).await,
        command => {
            let purpose = format!("dfs {}", name(&command));
            let is_test = matches!(command, Command::Test(_));
            let work = async |session: &mut Session| run_in(command, session).await;
            match with_session(&global, &purpose, work).await {
                // 1 would say that it is not so.
                Err(error) if is_test => {
                    session::complain(session::told(&error));
                    Ok(Ending::Usage)
                }
                result => result,
            }
        }
    }
}

/// Connects, works, and closes; Ctrl-C and what else asks a process to end ends the work, which leaves nothing half-done under a final name.
pub(crate) async fn with_session(
    global: &Global,
    purpose: &str,
    work: impl AsyncFnOnce(&mut Session) -> anyhow::Result<Ending>,
) -> anyhow::Result<Ending> {
    let traced = Traced::begin(global, purpose)?;
    let result = trace::within(traced.context(), in_session(global, purpose, work)).await;
    traced.end(&result).await;
    result
}

async fn in_session(
    global: &Global,
    purpose: &str,
    work: impl AsyncFnOnce(&mut Session) -> anyhow::Result<Ending>,
) -> anyhow::Result<Ending> {
    let mut session = match unless_interrupted(cluster::session(global, purpose)).await {
        Ok(session) => session?,
        Err(interrupted) => return Ok(interrupted),
    };
    let fs = session.fs.clone();
    let worked = waiting::said(&fs, global.timeout, work(&mut session));
    let result = match unless_interrupted(worked).await {
        Ok(result) => result,
        Err(interrupted) => {
            if let Some(text) = session.if_interrupted.take() {
                session::complain(text);
            }
            Ok(interrupted)
        }
    };
    let flushed = session.out.flush();
    let result = with_hint(&mut session, result).await;
    if let Ok(Err(error)) = timeout(CLOSING, session.fs.close()).await {
        tracing::debug!(%error, "session not closed");
    }
    let ending = result?;
    flushed?;
    Ok(ending)
}

/// Says beside a failure what it may come from: a home that nobody has made.
async fn with_hint(
    session: &mut Session,
    result: anyhow::Result<Ending>,
) -> anyhow::Result<Ending> {
    let failed = match &result {
        Ok(Ending::Failed) => session.has_failed(),
        Ok(_) => false,
        Err(error) => !error.is::<Usage>() && !session::is_broken_pipe(error),
    };
    if !failed {
        return result;
    }
    let Ok(Some(hint)) = timeout(CLOSING, session.homeless()).await else {
        return result;
    };
    // First what failed.
    let ending = result.unwrap_or_else(|error| {
        session::complain(session::told(&error));
        Ending::Failed
    });
    session::complain(hint);
    Ok(ending)
}

/// Whether this process was started to outlive its terminal, as with nohup(1).
fn ignores_hangups() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    // The first bit is that of the first signal, which is SIGHUP.
    ignored.is_some_and(|mask| mask & 1 != 0)
}

/// Work, or the signal that ended it.
async fn unless_interrupted<T>(work: impl Future<Output = T>) -> Result<T, Ending> {
    // Without a handler for a signal it ends the process anyway.
    let told = async |kind| match signal(kind) {
        Ok(mut signals) => signals.recv().await,
        Err(_) => std::future::pending().await,
    };
    let stays = ignores_hangups();
    tokio::select! {
        biased;
        Some(()) = told(SignalKind::interrupt()) => Err(Ending::Interrupted),
        Some(()) = told(SignalKind::terminate()) => Err(Ending::Terminated),
        Some(()) = told(SignalKind::hangup()), if !stays => Err(Ending::HungUp),
        result = work => Ok(result),
    }
}

/// File commands and questions to the cluster.
async fn run_in(command: Command, session: &mut Session) -> anyhow::Result<Ending> {
    identity::assume(session, &command).await?;
    match command {
        Command::Append(append) => append.run(session).await?,
        Command::Cat(cat) => cat.run(session).await?,
        Command::Checksum(checksum) => checksum.run(session).await?,
        Command::Chgrp(chgrp) => chgrp.run(session).await?,
        Command::Chmod(chmod) => chmod.run(session).await?,
        Command::Chown(chown) => chown.run(session).await?,
        Command::Concat(concat) => concat.run(session).await?,
        Command::Count(count) => count.run(session).await?,
        Command::Cp(cp) => cp.run(session).await?,
        Command::Df(df) => df.run(session).await?,
        Command::HadoopConfig(config) => config.run(session).await?,
        Command::Du(du) => du.run(session).await?,
        Command::Find(find) => find.run(session).await?,
        Command::Get(get) => get.run(session).await?,
        Command::Getfacl(getfacl) => getfacl.run(session).await?,
        Command::Getfattr(getfattr) => getfattr.run(session).await?,
        Command::Getmerge(getmerge) => getmerge.run(session).await?,
        Command::Head(head) => head.run(session).await?,
        Command::Ln(ln) => ln.run(session).await?,
        Command::Locks(locks) => locks.run(session).await?,
        Command::Ls(ls) => ls.run(session).await?,
        Command::Mkdir(mkdir) => mkdir.run(session).await?,
        Command::Mv(mv) => mv.run(session).await?,
        Command::Put(put) => put.run(session).await?,
        Command::Storage(storage) => storage.run(session).await?,
        Command::Quota(quota) => quota.run(session).await?,
        Command::Readlink(readlink) => readlink.run(session).await?,
        Command::Rm(rm) => rm.run(session).await?,
        Command::Rmdir(rmdir) => rmdir.run(session).await?,
        Command::Setfacl(setfacl) => setfacl.run(session).await?,
        Command::Setfattr(setfattr) => setfattr.run(session).await?,
        Command::Setrep(setrep) => setrep.run(session).await?,
        Command::Snapshot(snapshot) => snapshot.run(session).await?,
        Command::Stat(stat) => stat.run(session).await?,
        Command::Tail(tail) => tail.run(session).await?,
        Command::Test(test) => return test.run(session).await,
        Command::Text(text) => text.run(session).await?,
        Command::Token(token) => token.run(session).await?,
        Command::Touch(touch) => touch.run(session).await?,
        Command::Trash(trash) => trash.run(session).await?,
        Command::Tree(tree) => tree.run(session).await?,
        Command::Truncate(truncate) => truncate.run(session).await?,
        Command::Watch(watch) => watch.run(session).await?,
        Command::Status(status) => status.run(session).await?,
        Command::Fsck(fsck) => return fsck.run(session).await,
        Command::Admin(_)
        | Command::Completions(_)
        | Command::Login(_)
        | Command::Logout(_)
        | Command::Man(_)
        | Command::Mirror(_)
        | Command::Sync(_)
        | Command::Mount(_)
        | Command::Umount(_)
        | Command::Csi(_)
        | Command::Up(_)
        | Command::Namenode(_)
        | Command::Datanode(_) => {
            unreachable!("run() has its own ways for commands that need no session")
        }
    }
    Ok(session.ending())
}

/// For the cluster's list of sessions: the variant's name is the command's.
fn name(command: &Command) -> String {
    let text = format!("{command:?}");
    text.split(['(', ' '])
        .next()
        .unwrap_or_default()
        .to_lowercase()
}

/// What typed paths stand for, patterns expanded. What stands for nothing is reported.
pub(crate) async fn expand(session: &mut Session, typed: &[OsString]) -> Vec<Vec<u8>> {
    let mut paths = Vec::new();
    for typed in typed {
        let path = session.path(typed);
        let Some(path) = session.check(path) else {
            continue;
        };
        let mut hidden = Vec::new();
        let expanded = glob::expand(&session.fs, &path, &mut hidden).await;
        hidden.into_iter().for_each(|error| session.report(error));
        let expanded = session.check(expanded);
        for path in expanded.unwrap_or_default() {
            let possible = slash_fits(session, &path, true).await;
            if session.check(possible).is_some() {
                paths.push(path);
            }
        }
    }
    paths
}

/// Fails if a slash at its end says that something is a directory which is none. What does not exist is told elsewhere.
async fn slash_fits(session: &Session, path: &[u8], follow: bool) -> Result<(), String> {
    if !path.ends_with(b"/") || path.iter().all(|&byte| byte == b'/') {
        return Ok(());
    }
    let found = if follow {
        session.fs.stat(path).await
    } else {
        session.fs.stat_link(path).await
    };
    match found {
        Ok(found) if !is_directory(&found) => Err(not_a_directory(path)),
        _ => Ok(()),
    }
}

fn not_a_directory(path: &[u8]) -> String {
    format!("{}: {}", escape(path), ErrorCode::NotADirectory.text())
}

/// What a typed path stands for where something is removed or moved away. What was typed and what its braces make of it may not
/// end in `.` or `..`, nor be the home directory because an alternative is empty: `rm -r {,x}` means neither.
pub(crate) async fn expand_guarded(
    session: &mut Session,
    typed: &OsStr,
    verb: &str,
) -> Result<Vec<Vec<u8>>, Error> {
    if refuse_dots(session, typed, verb) {
        return Ok(Vec::new());
    }
    let Some(path) = session.check(session.path(typed)) else {
        return Ok(Vec::new());
    };
    let mut hidden = Vec::new();
    let mut paths = glob::expand(&session.fs, &path, &mut hidden).await?;
    hidden.into_iter().for_each(|error| session.report(error));
    let is_home = |path: &[u8]| {
        let normal = cairn_client::normalise(path);
        normal.is_ok_and(|normal| Ok(normal) == cairn_client::normalise(&session.home))
    };
    let relative = is_relative(typed);
    // A home that was typed as such, by its own name, has nothing to do with braces.
    let refused = |path: &[u8]| ends_in_dots(path) || (relative && is_home(path));
    if let Some(bad) = paths.iter().find(|path| refused(path)) {
        let text = format!(
            "{}: refusing to {verb} {}, which the braces expand to",
            escape(typed.as_bytes()),
            escape(bad)
        );
        session.report(text);
        paths.clear();
    }
    let mut fitting = Vec::with_capacity(paths.len());
    for path in paths {
        // The link itself is meant, and that is no directory.
        let possible = slash_fits(session, &path, false).await;
        if session.check(possible).is_some() {
            fitting.push(path);
        }
    }
    Ok(fitting)
}

/// Asks on standard error whether to do this to a path; anything but yes is no.
pub(crate) async fn confirmed(session: &mut Session, verb: &str, path: &[u8]) -> io::Result<bool> {
    session.out.flush()?;
    let question = format!("dfs: {verb} {}? ", escape(path));
    let _ = io::stderr().write_all(question.as_bytes());
    let answer = blocking(|| {
        let mut line = String::new();
        io::stdin().lock().read_line(&mut line).map(|_| line)
    });
    Ok(answer.await?.trim_start().starts_with(['y', 'Y']))
}

/// Whether a name that is about to be given may be: it is free, or whoever is asked agrees that what has it is replaced.
pub(crate) async fn may_replace(session: &mut Session, path: &[u8]) -> io::Result<bool> {
    match session.fs.stat_link(path).await {
        Ok(_) => confirmed(session, "replace", path).await,
        // What else is wrong shows when it is done.
        Err(_) => Ok(true),
    }
}

/// Reports what ends in `.` or `..`: people who remove or move that rarely mean the directory that it is.
fn refuse_dots(session: &mut Session, typed: &OsStr, verb: &str) -> bool {
    let dots = ends_in_dots(typed.as_bytes());
    if dots {
        let typed = escape(typed.as_bytes());
        session.report(format!("{typed}: refusing to {verb} '.' or '..'"));
    }
    dots
}

/// What a typed target stands for. Patterns lead to directories, as in `hdfs dfs`; a last name that is to be given means itself, whatever it looks
/// like: else `a[1]` would take the place of `a1`.
pub(crate) async fn target(session: &Session, typed: &OsStr) -> anyhow::Result<Vec<u8>> {
    let mut path = session.path(typed)?;
    if ends_in_dots(typed.as_bytes()) && !path.ends_with(b"/") {
        // A directory and nothing else: where there is no home, `.` is not the name of a new file.
        path.push(b'/');
    }
    Ok(glob::target(&session.fs, &path).await?)
}

/// Something that was named: a symbolic link itself, and with a slash or a dot behind it the directory that it leads to.
pub(crate) async fn stat_named(fs: &FileSystem, path: &[u8]) -> cairn_client::Result<Attributes> {
    if path.ends_with(b"/") || ends_in_dots(path) {
        return fs.stat(path).await;
    }
    fs.stat_link(path).await
}

/// Symbolic links on the way to a file, at most.
const LINKS_MAX: u32 = 40;

/// The file that is written where somebody names this one: through symbolic links, as cp(1) does.
pub(crate) async fn through_links(fs: &FileSystem, path: &[u8]) -> Result<Vec<u8>, String> {
    let found = fs.stat_link(path).await;
    if !found.is_ok_and(|found| kind(&found) == InodeKind::Symlink) {
        // What else is wrong shows when it is written.
        return Ok(path.to_vec());
    }
    match fs.stat(path).await {
        Ok(_) => without_links(fs, path)
            .await
            .map_err(|error| error.to_string()),
        Err(error) if error.code() == ErrorCode::NotFound => Err(format!(
            "{}: refusing to follow or replace a dangling symbolic link",
            escape(path)
        )),
        Err(error) => Err(error.to_string()),
    }
}

/// The same path with all symbolic links in it followed. It is known to lead somewhere.
pub(crate) async fn without_links(fs: &FileSystem, path: &[u8]) -> Result<Vec<u8>, Error> {
    let components = |path: &[u8]| {
        let all = path.split(|&byte| byte == b'/').rev();
        all.map(<[u8]>::to_vec).collect::<Vec<_>>()
    };
    let normal = cairn_client::normalise(path).unwrap_or_else(|_| path.to_vec());
    let (mut plain, mut left) = (b"/".to_vec(), components(&normal));
    let mut links = 0;
    while let Some(name) = left.pop() {
        match name.as_slice() {
            b"" | b"." => continue,
            b".." => {
                plain = parent(&plain);
                continue;
            }
            _ => {}
        }
        let next = join(&plain, &name);
        let found = fs.stat_link(&next).await?;
        if kind(&found) != InodeKind::Symlink {
            plain = next;
            continue;
        }
        links += 1;
        if links > LINKS_MAX {
            // Somebody has changed them since.
            return fs.stat(path).await.map(|_| plain);
        }
        if found.symlink_target.starts_with(b"/") {
            plain = b"/".to_vec();
        }
        left.extend(components(&found.symlink_target));
    }
    Ok(plain)
}

/// A path that is to become a file: with a slash at its end it would mean a directory, and the name without the slash
/// something that nobody asked for.
pub(crate) async fn file_path(session: &Session, typed: &OsStr) -> Result<Vec<u8>, String> {
    let path = target(session, typed).await;
    let path = path.map_err(|error| format!("{error:#}"))?;
    no_slash(session, &path).await.map(|()| path)
}

/// Refuses a path with a slash at its end unless a directory is there.
pub(crate) async fn no_slash(session: &Session, path: &[u8]) -> Result<(), String> {
    if !path.ends_with(b"/") {
        return Ok(());
    }
    match session.fs.stat(path).await {
        Ok(attributes) if is_directory(&attributes) => Ok(()),
        Ok(_) => Err(not_a_directory(path)),
        Err(error) => Err(error.to_string()),
    }
}

/// That `path` cannot be, because there is no such directory.
fn missing(session: &Session, path: &[u8], directory: &[u8]) -> String {
    let directory = &cairn_client::normalise(directory).unwrap_or_else(|_| directory.to_vec());
    let text = format!("{}: {}", escape(path), ErrorCode::NotFound.text());
    // Of a missing home directory all commands speak in the end.
    match is_below(&session.home, directory) {
        true => text,
        false => format!(
            "{text} (`dfs mkdir -p {}` creates the directory)",
            escape(directory)
        ),
    }
}

/// Fails if there is no directory for a new name.
async fn expect_parent(session: &Session, path: &[u8]) -> Result<(), String> {
    let above = parent(path);
    match session.fs.stat(&above).await {
        Err(error) if error.code() == ErrorCode::NotFound => Err(missing(session, path, &above)),
        // Whatever else is wrong shows when it is done.
        Ok(_) | Err(_) => Ok(()),
    }
}

/// What went wrong with a new name: if there is no directory for it, with the way out.
pub(crate) async fn about_new(session: &Session, path: &[u8], error: &Error) -> String {
    match expect_parent(session, path).await {
        Err(missing) if error.code() == ErrorCode::NotFound => missing,
        _ => session::about(path, error),
    }
}

/// Where `put`, `cp` and `mv` put things.
#[derive(Debug)]
pub(crate) struct Destination {
    path: Vec<u8>,
    directory: bool,
    names: Names,
}

/// The names that one command gives. A name is given once: the second source of a name would take the place of the first, and
/// nobody means that who types `mv a/x b/x d`.
#[derive(Debug, Default)]
pub(crate) struct Names(BTreeSet<Vec<u8>>);

impl Names {
    /// Refuses a name that was given before.
    pub(crate) fn give(&mut self, base: &[u8], source: &[u8], target: &[u8]) -> Result<(), String> {
        if self.0.insert(base.to_vec()) {
            return Ok(());
        }
        Err(format!(
            "{}: skipped, because it would overwrite the just-created {}",
            escape(source),
            escape(target)
        ))
    }
}

impl Destination {
    /// A directory takes any number of sources, anything else is the new name of one. A name that does not exist may end
    /// with a slash if `is_tree` says that the source is a directory.
    pub(crate) async fn find(
        session: &Session,
        typed: &OsStr,
        sources: usize,
        is_tree: impl AsyncFnOnce() -> bool,
    ) -> anyhow::Result<Self> {
        let path = target(session, typed).await?;
        let needs_directory = sources > 1
            || ends_in_dots(typed.as_bytes())
            || (path.ends_with(b"/") && !is_tree().await);
        match session.fs.stat(&path).await {
            Ok(attributes) if is_directory(&attributes) => Ok(Self {
                path,
                directory: true,
                names: Names::default(),
            }),
            Ok(_) if needs_directory => anyhow::bail!(not_a_directory(&path)),
            Err(error) if error.code() != ErrorCode::NotFound => Err(error.into()),
            Err(_) if needs_directory => {
                anyhow::bail!(missing(session, &path, &path))
            }
            Ok(_) => Ok(Self::name(path)),
            Err(_) => {
                // Better known before than after many bytes.
                expect_parent(session, &path)
                    .await
                    .map_err(anyhow::Error::msg)?;
                Ok(Self::name(path))
            }
        }
    }

    fn name(path: Vec<u8>) -> Self {
        Self {
            path,
            directory: false,
            names: Names::default(),
        }
    }

    /// The path that a source of this name gets, once. A source without a name, such as `/`, becomes the destination itself.
    pub(crate) fn give(&mut self, base: &[u8], source: &[u8]) -> Result<Vec<u8>, String> {
        let target = if self.directory && !base.is_empty() {
            join(&self.path, base)
        } else {
            self.path.clone()
        };
        self.names.give(base, source, &target).map(|()| target)
    }
}

/// Whether this is a directory, and not a link to one.
pub(crate) async fn is_tree(session: &Session, path: &[u8]) -> bool {
    let found = session.fs.stat_link(path).await;
    found.is_ok_and(|attributes| is_directory(&attributes))
}

/// Does the same to everything at a path, and with `recursive` below it, many at once. Failures are reported with paths.
pub(crate) async fn for_each<F>(
    session: &mut Session,
    paths: Vec<Vec<u8>>,
    recursive: bool,
    change: impl Fn(Found) -> F,
) where
    F: Future<Output = Result<(), String>> + Send + 'static,
{
    let mut crew = Crew::new(MANY);
    for path in paths {
        let attributes = session.fs.stat(&path).await;
        let Some(attributes) = session.check(attributes) else {
            continue;
        };
        let depth_max = if recursive { usize::MAX } else { 0 };
        let mut walk = Walk::from(&session.fs, &path, attributes).depth_max(depth_max);
        loop {
            // Directories when their content is through, so that a change cannot lock us out of it.
            let found = match walk.next().await {
                Ok(Some(Step::Enter(found))) if recursive && is_directory(&found.attributes) => {
                    continue;
                }
                Ok(Some(Step::Leave(found) | Step::Enter(found))) => found,
                Ok(None) => break,
                Err(error) => {
                    session.report(error);
                    continue;
                }
            };
            if let Some(result) = crew.start(change(found)).await {
                session.check(result);
            }
        }
    }
    while let Some(result) = crew.next().await {
        session.check(result);
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::{Destination, Names, name};
    use crate::arguments::Arguments;

    #[test]
    fn the_session_is_named_after_the_command() {
        let arguments = Arguments::try_parse_from(["dfs", "ls", "/"]).unwrap();
        assert_eq!(name(&arguments.command), "ls");
    }

    #[test]
    fn a_directory_takes_sources_in_and_each_name_once() {
        let mut directory = Destination {
            path: b"/d".to_vec(),
            directory: true,
            names: Names::default(),
        };
        assert_eq!(directory.give(b"x", b"/a/x").unwrap(), b"/d/x");
        assert_eq!(directory.give(b"", b"/").unwrap(), b"/d");
        assert_eq!(
            directory.give(b"x", b"/b/x").unwrap_err(),
            "/b/x: skipped, because it would overwrite the just-created /d/x"
        );
        assert!(directory.give(b"", b"/..").is_err());
        let mut name = Destination {
            path: b"/n".to_vec(),
            directory: false,
            names: Names::default(),
        };
        assert_eq!(name.give(b"x", b"/x").unwrap(), b"/n");
    }
}
