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
#[error("cannot create the admin socket in {folder}: {source}")]
pub struct SocketError {
    /// The data directory.
    pub folder: PathBuf,
    /// The error from the operating system.
    pub source: io::Error,
}

/// A path to a directory that is short enough for a socket address. It is valid until this value is dropped.
struct ShortPath {
    path: PathBuf,
    _open: Option<File>,
}

impl ShortPath {
    fn of(folder: &Path) -> io::Result<Self> {
        if folder.as_os_str().as_bytes().len() + 1 + NEW_SOCKET_FILE.len() <= ADDRESS_MAX_BYTES {
            let path = folder.to_owned();
            return Ok(ShortPath { path, _open: None });
        }
        let open = File::open(folder)?;
        let path = PathBuf::from(format!("/proc/self/fd/{}", open.as_raw_fd()));
        Ok(ShortPath {
            path,
            _open: Some(open),
        })
    }
}

/// Listens in a data directory, and replaces any socket that a killed process left behind. The caller must hold the
/// directory's lock.
pub(crate) fn listen(folder: &Path) -> Result<UnixListener, SocketError> {
    let bind = || {
        let short = ShortPath::of(folder)?;
        let temporary = short.path.join(NEW_SOCKET_FILE);
        remove(&temporary)?;
        let listener = UnixListener::bind(&temporary)?;
        // The socket gets its final name only after other users have lost access to it.
        fs::set_permissions(&temporary, Permissions::from_mode(SOCKET_MODE))?;
        fs::rename(&temporary, short.path.join(SOCKET_FILE))?;
        Ok(listener)
    };
    bind().map_err(|source| SocketError {
        folder: folder.to_owned(),
        source,
    })
}

/// Removes a socket file if it exists.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Connects to the node that runs in a data directory.
pub(crate) async fn connect(folder: &Path) -> io::Result<UnixStream> {
    let short = ShortPath::of(folder)?;
    UnixStream::connect(short.path.join(SOCKET_FILE)).await
}

/// Whether the peer process runs as root or as the same user as this process.
pub(crate) fn is_operator(stream: &UnixStream) -> bool {
    let own = rustix::process::geteuid().as_raw();
    stream
        .peer_cred()
        .is_ok_and(|peer| peer.uid() == own || peer.uid() == ROOT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn socket_is_private_and_replaces_a_stale_one_at_any_path_length() {
        let home = tempfile::tempdir().unwrap();
        for name in ["short".to_owned(), "long".repeat(40)] {
            let folder = home.path().join(name);
            fs::create_dir(&folder).unwrap();
            drop(listen(&folder).unwrap());
            assert!(connect(&folder).await.is_err(), "a stale socket rejects connections");
            let listener = listen(&folder).unwrap();
            let mode = fs::metadata(folder.join(SOCKET_FILE)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, SOCKET_MODE);
            let (connected, accepted) = tokio::join!(connect(&folder), listener.accept());
            connected.unwrap();
            assert!(is_operator(&accepted.unwrap().0));
            assert!(!folder.join(NEW_SOCKET_FILE).exists());
        }
    }
}
