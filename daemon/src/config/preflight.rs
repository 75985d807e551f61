//! The checks of `--check` that look at this machine. They predict a start and create nothing.
//!
//! A port or a directory that is in use passes, so that settings can be checked before a restart.

use std::io;
use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::path::Path;

use rustix::fs::{Access, access};

use crate::disk::RealDisk;
use crate::identity::{DataDirError, Identity, expect_empty};

/// The packages' data directory. systemd creates it when the service first starts.
const STATE_DIRECTORY: &str = "/var/lib/cairn";

/// Checks that the host of `address` is one of this machine's. Blocks.
pub fn listen(address: &str) -> io::Result<()> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    // Without IPv6, a node falls back to this.
    let host = if host == "[::]" { "0.0.0.0" } else { host };
    TcpListener::bind(format!("{host}:0")).map(drop)
}

/// Checks that a node that listens on IPv4 alone does not advertise IPv6 alone. Blocks.
pub fn advertised(listen: &str, advertise: &str) -> io::Result<()> {
    // A name may resolve only once the node runs.
    let resolved = Vec::from_iter(advertise.to_socket_addrs().into_iter().flatten());
    let is_ipv4 = listen.parse().is_ok_and(|it: SocketAddr| it.is_ipv4());
    if is_ipv4 && !resolved.is_empty() && resolved.iter().all(SocketAddr::is_ipv6) {
        return Err(io::Error::other(format!(
            "that takes only IPv4, but {advertise} has only IPv6 addresses; listen on [::]"
        )));
    }
    Ok(())
}

/// Checks that this user could open or create a data directory of this kind. Blocks.
pub fn directory(path: &Path, kind: &'static str) -> Result<(), DataDirError> {
    if path.starts_with(STATE_DIRECTORY) && !Path::new(STATE_DIRECTORY).exists() {
        return Ok(());
    }
    expect_writable(path)?;
    match Identity::read(&RealDisk, path)? {
        Some(identity) if identity.kind != kind => Err(DataDirError::WrongKind {
            path: path.to_path_buf(),
            found: identity.kind,
            expected: kind,
        }),
        None if path.exists() => expect_empty(&RealDisk, path),
        _ => Ok(()),
    }
}

/// Checks the directory, or the nearest existing one above it.
fn expect_writable(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let mut ancestors = path.ancestors();
    let nearest = ancestors.find(|it| it.symlink_metadata().is_ok());
    let nearest = nearest.unwrap_or(path.as_path());
    // With the dot, anything but a directory fails.
    access(nearest.join("."), Access::WRITE_OK | Access::EXEC_OK).map_err(|errno| {
        let error = io::Error::from(errno);
        io::Error::new(error.kind(), format!("{}: {error}", nearest.display()))
    })
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::{directory, listen};

    #[test]
    fn a_port_in_use_passes() {
        let running = TcpListener::bind("127.0.0.1:0").unwrap();
        listen(&running.local_addr().unwrap().to_string()).unwrap();
    }

    #[test]
    fn a_directory_is_checked_without_being_created() {
        let work = tempfile::tempdir().unwrap();
        directory(&work.path().join("new/volume"), "volume").unwrap();
        assert!(!work.path().join("new").exists());
        std::fs::write(work.path().join("file"), "").unwrap();
        let error = directory(&work.path().join("file/volume"), "volume").unwrap_err();
        assert!(error.to_string().contains("Not a directory"), "{error}");
    }
}
