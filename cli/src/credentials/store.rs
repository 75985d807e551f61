//! The files of a login: `NAME.token`, which every client reads, and `NAME.toml`, with which `dfs`
//! repeats the login. Both are private, and are replaced atomically.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use anyhow::{Context, anyhow};
use cairn_client::discovery::Cluster;
use cairn_protocol::messages::login::LoginGrant;
use cairn_protocol::user_token::UserToken;
use cairn_roles::authority::write_key;
use serde::{Deserialize, Serialize};

use super::method::LoginMethod;
use super::{RETRY_MS, now_ms};

/// When a token is renewed, by this machine's clock.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(super) struct Schedule {
    pub(super) token: u64,
    pub(super) renew_at_ms: u64,
    pub(super) expires_at_ms: u64,
}

impl Schedule {
    pub(super) fn of(grant: &LoginGrant) -> Self {
        let now = now_ms();
        Self {
            token: grant.info.id,
            renew_at_ms: now + grant.valid_for_ms / 2,
            expires_at_ms: now + grant.valid_for_ms,
        }
    }

    /// After a failure. Attempts are most frequent around the expiry.
    pub(super) fn postpone(&mut self) {
        let now = now_ms();
        self.renew_at_ms = now + (self.expires_at_ms.abs_diff(now) / 2).clamp(1000, RETRY_MS);
    }
}

#[derive(Deserialize, Serialize)]
pub(super) struct StoredLogin {
    pub(super) method: LoginMethod,
    pub(super) schedule: Schedule,
}

/// The login for one cluster.
pub(crate) struct LoginStore {
    pub(crate) token_file: PathBuf,
}

impl LoginStore {
    pub(crate) fn of(cluster: &Cluster) -> anyhow::Result<Self> {
        Ok(Self {
            token_file: cluster
                .login_file()
                .context("there is no place for the login: set HOME or XDG_STATE_HOME")?,
        })
    }

    /// Excludes other processes until the file is dropped, because a refresh token may work only once.
    pub(super) async fn lock(&self) -> anyhow::Result<File> {
        let path = self.token_file.with_extension("lock");
        cairn_daemon::blocking(move || {
            let lock = || -> io::Result<File> {
                DirBuilder::new()
                    .recursive(true)
                    .mode(0o700)
                    .create(path.with_file_name(""))?;
                let file = File::create(&path)?;
                file.lock().map(|()| file)
            };
            lock().with_context(|| format!("lock {}", path.display()))
        })
        .await
    }

    pub(super) fn read(&self) -> anyhow::Result<StoredLogin> {
        let path = self.token_file.with_extension("toml");
        let text = fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
        // The parser's message would quote secrets.
        toml::from_str(&text).map_err(|_| anyhow!("{} is damaged: run `dfs login`", path.display()))
    }

    pub(super) fn write(&self, login: &StoredLogin) -> anyhow::Result<()> {
        write_key(
            &self.token_file.with_extension("toml"),
            &toml::to_string(login)?,
        )
    }

    pub(crate) async fn save(&self, method: LoginMethod, grant: &LoginGrant) -> anyhow::Result<()> {
        let _lock = self.lock().await?;
        self.write(&StoredLogin {
            method,
            schedule: Schedule::of(grant),
        })?;
        write_key(
            &self.token_file,
            &format!("{}\n", UserToken::try_from(grant.token.clone())?),
        )
    }

    pub(crate) async fn remove(&self) -> anyhow::Result<()> {
        let _lock = self.lock().await?;
        for path in [&self.token_file.with_extension("toml"), &self.token_file]
            .into_iter()
            .filter(|it| it.exists())
        {
            fs::remove_file(path).with_context(|| format!("remove {}", path.display()))?;
        }
        Ok(())
    }
}
