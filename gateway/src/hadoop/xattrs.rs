//! Extended attributes. Names include their namespace: `user.origin`.

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::operation::XattrMode;

use super::crc::USER_CRC_XATTR;
use super::{Exception, Refusal, Result, User, shown};

/// The bit of access(2).
const READ: u32 = 4;

/// `raw.NAME` is stored as `security.raw.NAME`, which only the superuser can write.
const RAW_HOME: &[u8] = b"security.";

/// The only name in `security.` that HDFS shows. Cairn stores it for copies, and does not enforce it.
const UNREADABLE: &[u8] = b"security.hdfs.unreadable.by.superuser";

impl User {
    /// Whether HDFS lets the user see and use an attribute on this path.
    fn is_xattr_visible(&self, name: &[u8]) -> bool {
        (name.starts_with(b"user.") && name != USER_CRC_XATTR)
            || (name.starts_with(b"trusted.") && self.caller.uid == 0)
            || (name.starts_with(b"raw.") && self.is_raw)
            || name == UNREADABLE
    }

    /// The stored name of an attribute of a request.
    fn stored_xattr_name(&self, name: &[u8]) -> Result<Vec<u8>> {
        let name = canonical(name)?;
        if !self.is_xattr_visible(&name) {
            let message = format!("User doesn't have permission for xattr: {}", shown(&name));
            return Err(Refusal::new(Exception::AccessControl, message));
        }
        Ok(if name.starts_with(b"raw.") {
            [RAW_HOME, &name].concat()
        } else {
            name
        })
    }

    async fn check_may_read_xattrs(&self, path: &[u8]) -> Result<()> {
        self.fs
            .access(path, READ)
            .await
            .map(drop)
            .map_err(|error| match error.code() {
                ErrorCode::NotFound => Refusal::new(
                    Exception::FileNotFound,
                    format!("cannot find {}", shown(path)),
                ),
                _ => self.fail(error),
            })
    }

    pub(crate) async fn list_xattrs(&self, path: &[u8]) -> Result<Vec<Vec<u8>>> {
        self.check_may_read_xattrs(path).await?;
        let stored = self
            .fs
            .list_xattrs(self.place(path), true)
            .await
            .map_err(|error| self.fail(error))?;
        let names = stored.iter().map(|name| hadoop_name(name).to_vec());
        Ok(names.filter(|name| self.is_xattr_visible(name)).collect())
    }

    /// Names and values; all of them if no name is given.
    pub(crate) async fn get_xattrs(
        &self,
        path: &[u8],
        names: Vec<Vec<u8>>,
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let all = names.is_empty();
        let names = if all {
            self.list_xattrs(path).await?
        } else {
            names
        };
        let names = names.iter().map(|name| self.stored_xattr_name(name));
        let names = names.collect::<Result<Vec<_>>>()?;
        if !all {
            self.check_may_read_xattrs(path).await?;
        }
        let mut found: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
        for name in &names {
            if found.iter().any(|(known, _)| known == hadoop_name(name)) {
                continue;
            }
            match self
                .fs
                .get_xattr(self.place(path), name.clone(), true)
                .await
            {
                Ok(value) => found.push((hadoop_name(name).to_vec(), value)),
                // Removed since it was listed.
                Err(error) if error.code() == ErrorCode::NoAttribute && all => {}
                Err(error) if error.code() == ErrorCode::NoAttribute => {
                    return Err(Refusal::new(
                        Exception::XattrNotFound,
                        "At least one of the attributes provided was not found.",
                    ));
                }
                Err(error) => return Err(self.fail(error)),
            }
        }
        Ok(found)
    }

    /// `create` and `replace` are Hadoop's flags; neither means both.
    pub(crate) async fn set_xattr(
        &self,
        path: &[u8],
        name: &[u8],
        value: Vec<u8>,
        create: bool,
        replace: bool,
    ) -> Result<()> {
        let stored = self.stored_xattr_name(name)?;
        if hadoop_name(&stored).starts_with(b"raw.hdfs.crypto.") {
            return Err(Refusal::unsupported(
                "Cairn has no encryption zones and would serve ciphertext: copy without /.reserved/raw",
            ));
        }
        let mode = match (create, replace) {
            (true, false) => XattrMode::Create,
            (false, true) => XattrMode::Replace,
            (true, true) | (false, false) => XattrMode::Set,
        };
        let Err(error) = self
            .step(0)
            .set_xattr(self.place(path), stored, value, mode, true)
            .await
        else {
            return Ok(());
        };
        let why = match error.code() {
            ErrorCode::AlreadyExists => "already exists. The REPLACE",
            ErrorCode::NoAttribute => "does not exist. The CREATE",
            _ => return Err(self.fail(error)),
        };
        let message = format!(
            "XAttr: {} {why} flag must be specified.",
            String::from_utf8_lossy(name)
        );
        Err(Refusal::new(Exception::Io, message))
    }

    pub(crate) async fn remove_xattr(&self, path: &[u8], name: &[u8]) -> Result<()> {
        match self
            .step(0)
            .remove_xattr(self.place(path), self.stored_xattr_name(name)?, true)
            .await
        {
            Err(error) if error.code() == ErrorCode::NoAttribute => Err(Refusal::new(
                Exception::Io,
                "No matching attributes found for remove operation",
            )),
            removed => removed.map_err(|error| self.fail(error)),
        }
    }
}

fn hadoop_name(stored: &[u8]) -> &[u8] {
    stored
        .strip_prefix(RAW_HOME)
        .filter(|rest| rest.starts_with(b"raw."))
        .unwrap_or(stored)
}

/// The name with its namespace in lower case.
fn canonical(name: &[u8]) -> Result<Vec<u8>> {
    let (namespace, rest) = name.split_at(name.iter().position(|&byte| byte == b'.').unwrap_or(0));
    let namespace = namespace.to_ascii_lowercase();
    let message = match namespace.as_slice() {
        _ if rest == b"." => "XAttr name cannot be empty.",
        b"user" | b"trusted" | b"security" | b"system" | b"raw" => {
            return Ok([&namespace, rest].concat());
        }
        _ => {
            "An XAttr name must be prefixed with user/trusted/security/system/raw, followed by a '.'"
        }
    };
    Err(Refusal::new(Exception::HadoopIllegalArgument, message))
}
