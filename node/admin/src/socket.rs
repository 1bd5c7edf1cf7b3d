//! The admin socket, which only root and the node's user can access.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use tokio::net::{UnixListener, UnixStream};

/// The name of the socket in the data directory.
pub const SOCKET_FILE: &str = "admin.sock";
const NEW_SOCKET_FILE: &str = "admin.sock.new";
const SOCKET_MODE: u32 = 0o600;
/// The kernel's limit on the path in a Unix socket address.
const ADDRESS_MAX_BYTES: usize = 107;
const ROOT: u32 = 0;

/// The admin socket could not be created.
#[derive(Debug, thiserror::Error)]
#[error("cannot create the admin socket in {directory}: {source}")]
pub struct SocketError {
    /// The data directory.
    pub directory: PathBuf,
    /// The error from the operating system.
    pub source: io::Error,
}

/// A path to a directory that is short enough for a socket address. It is valid until this value is dropped.
struct ShortPath {
    path: PathBuf,
    _handle: Option<File>,
}

impl ShortPath {
    fn of(directory: &Path) -> io::Result<Self> {
        if directory.as_os_str().as_bytes().len() + 1 + NEW_SOCKET_FILE.len() <= ADDRESS_MAX_BYTES {
            let path = directory.to_owned();
            return Ok(ShortPath { path, _handle: None });
        }
        let handle = File::open(directory)?;
        let path = PathBuf::from(format!("/proc/self/fd/{}", handle.as_raw_fd()));
        Ok(ShortPath { path, _handle: Some(handle) })
    }
}

/// Listens in a data directory, and replaces any socket that a killed process left behind. The caller must hold the
/// directory's lock.
pub(crate) fn listen(directory: &Path) -> Result<UnixListener, SocketError> {
    let bind = || {
        let short_path = ShortPath::of(directory)?;
        let temporary = short_path.path.join(NEW_SOCKET_FILE);
        remove(&temporary)?;
        let listener = UnixListener::bind(&temporary)?;
        // The socket gets its final name only after other users have lost access to it.
        fs::set_permissions(&temporary, Permissions::from_mode(SOCKET_MODE))?;
        fs::rename(&temporary, short_path.path.join(SOCKET_FILE))?;
        Ok(listener)
    };
    bind().map_err(|source| SocketError { directory: directory.to_owned(), source })
}

/// Removes a socket file if it exists.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Connects to the node that runs in a data directory.
pub(crate) async fn connect(directory: &Path) -> io::Result<UnixStream> {
    let short_path = ShortPath::of(directory)?;
    UnixStream::connect(short_path.path.join(SOCKET_FILE)).await
}

/// Whether the peer process runs as root or as the same user as this process.
pub(crate) fn is_operator(stream: &UnixStream) -> bool {
    let own_uid = rustix::process::geteuid().as_raw();
    stream.peer_cred().is_ok_and(|peer| peer.uid() == own_uid || peer.uid() == ROOT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn socket_is_private_and_replaces_a_stale_one_at_any_path_length() {
        let root = tempfile::tempdir().unwrap();
        for name in ["short".to_owned(), "long".repeat(40)] {
            let directory = root.path().join(name);
            fs::create_dir(&directory).unwrap();
            drop(listen(&directory).unwrap());
            assert!(connect(&directory).await.is_err(), "a stale socket rejects connections");
            let listener = listen(&directory).unwrap();
            let mode = fs::metadata(directory.join(SOCKET_FILE)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, SOCKET_MODE);
            let (connected, accepted) = tokio::join!(connect(&directory), listener.accept());
            connected.unwrap();
            assert!(is_operator(&accepted.unwrap().0));
            assert!(!directory.join(NEW_SOCKET_FILE).exists());
        }
    }
}
