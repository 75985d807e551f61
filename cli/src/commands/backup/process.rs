//! Runs another program so that it ends with this command, even if this command is killed.

use std::io::{IsTerminal, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{ExitStatus, Stdio};

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::process::{Child, Command};

/// When its input ends, as it does when this process dies, it kills what the last line has named. At
/// first that is its own process group.
const WATCHDOG: &str =
    r#"id=0; while read -r line; do id=$line; done; [ -z "$id" ] || kill -s KILL -- "$id""#;

struct Watchdog(std::process::Child);

impl Watchdog {
    fn start() -> Result<Self> {
        let started = std::process::Command::new("/bin/sh")
            .args(["-c", WATCHDOG])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn();
        Ok(Self(started.context("start /bin/sh")?))
    }

    fn aim_at(&mut self, id: &str) {
        if let Some(input) = &mut self.0.stdin {
            let _ = input.write_all(format!("{id}\n").as_bytes());
        }
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.aim_at("");
        let _ = self.0.wait();
    }
}

pub(super) struct Running {
    pub(super) child: Child,
    /// The watchdog's, which the program and its children join unless they may have to ask on the terminal.
    group: Option<Pid>,
    _watchdog: Watchdog,
}

impl Running {
    pub(super) fn start(command: &mut Command) -> Result<Self> {
        let mut watchdog = Watchdog::start()?;
        let group = (!std::io::stdin().is_terminal()).then(|| Pid::from_child(&watchdog.0));
        if let Some(group) = group {
            command.process_group(group.as_raw_nonzero().get());
        }
        let name = command.as_std().get_program().display().to_string();
        // The start may wait for this process's own mount.
        let child = tokio::task::block_in_place(|| command.spawn());
        let child = child.with_context(|| format!("start {name}"))?;
        if let Some(id) = child.id().filter(|_| group.is_none()) {
            watchdog.aim_at(&id.to_string());
        }
        Ok(Self {
            child,
            group,
            _watchdog: watchdog,
        })
    }
}

impl Drop for Running {
    /// Asks the program to end if this command is interrupted, so that it can release its own locks.
    fn drop(&mut self) {
        if let Some(pid) = self
            .child
            .id()
            .and_then(|it| Pid::from_raw(it.cast_signed()))
        {
            let _ = match self.group {
                Some(group) => kill_process_group(group, Signal::TERM),
                None => kill_process(pid, Signal::TERM),
            };
        }
    }
}

/// How a program has ended.
#[derive(Debug)]
pub(super) struct Exit {
    pub(super) name: String,
    pub(super) status: ExitStatus,
}

impl Exit {
    /// Fails unless it has exited with 0.
    pub(super) fn check(&self) -> Result<()> {
        let name = &self.name;
        match (self.status.code(), self.status.signal()) {
            (Some(0), _) => Ok(()),
            (Some(code), _) => bail!("{name} exited with status {code}"),
            (None, signal) => bail!("{name} was killed by signal {}", signal.unwrap_or_default()),
        }
    }

    /// A shell, and a program that catches a signal, exit with 128 and the signal's number.
    pub(super) fn was_killed(&self) -> bool {
        self.status.code().is_none_or(|it| it > 128)
    }
}

pub(super) async fn run(command: &mut Command) -> Result<Exit> {
    let status = Running::start(command)?.child.wait().await?;
    let name = command.as_std().get_program().display().to_string();
    Ok(Exit { name, status })
}

/// What a program prints about its version.
pub(super) async fn version(program: &str, argument: &str) -> Result<String> {
    let mut command = Command::new(program);
    let output = command
        .arg(argument)
        .env_remove("TAR_OPTIONS")
        .output()
        .await;
    let output = output.with_context(|| format!("start {program}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.lines().next().unwrap_or_default().to_owned())
}

/// The first two numbers of the first word that begins with a digit.
pub(super) fn version_number(text: &str) -> Option<(u32, u32)> {
    let word = text
        .split(' ')
        .find(|it| it.starts_with(|it: char| it.is_ascii_digit()))?;
    let mut numbers = word.split(|it: char| !it.is_ascii_digit()).map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}
