//! The causes for which a node cannot use its storage, and which errors of the operating system are temporary.

use std::io;

use bytes::Bytes;
use rustix::io::Errno;

/// Why storage is unusable, other than for lack of space. The text names no path, so that clients may see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum StorageFault {
    /// The file system is mounted read-only.
    #[error("the file system is mounted read-only")]
    ReadOnly = 1,
    /// The process or the machine has reached its limit of open files.
    #[error("the node has run out of file descriptors")]
    NoDescriptors = 2,
    /// A disk is not mounted, or was taken out of service.
    #[error("a disk is missing")]
    DiskMissing = 3,
    /// A disk returned an I/O error.
    #[error("a disk has failed")]
    DiskFailed = 4,
    /// Too many requests are waiting for the disk.
    #[error("a disk is overloaded")]
    Overloaded = 5,
}

impl StorageFault {
    /// Returns the fault if the error shows that the kernel rejected an operation without attempting it. The operation
    /// can then be repeated. This never applies to the error of a sync: see `sync_failed`.
    pub fn temporary(error: &io::Error) -> Option<Self> {
        match Errno::from_io_error(error) {
            Some(Errno::MFILE | Errno::NFILE) => Some(Self::NoDescriptors),
            _ if error.kind() == io::ErrorKind::ReadOnlyFilesystem => Some(Self::ReadOnly),
            Some(_) | None => None,
        }
    }

    /// Encodes a fault as the body of a failure reply to another node.
    pub fn encode(fault: Option<Self>) -> Bytes {
        fault.map_or_else(Bytes::new, |fault| vec![fault as u8].into())
    }

    /// Decodes the body of a failure reply. Returns `None` if it has no fault that this version knows.
    pub fn decode(body: &[u8]) -> Option<Self> {
        let all = [Self::ReadOnly, Self::NoDescriptors, Self::DiskMissing, Self::DiskFailed, Self::Overloaded];
        all.into_iter().find(|fault| body == [*fault as u8])
    }
}

/// Converts the error of a sync so that it is never classified as temporary. For example, ext4 returns `EROFS` once it
/// has aborted its journal, and the data may then be lost even if a later sync succeeds.
pub(crate) fn sync_failed(error: io::Error) -> io::Error {
    match StorageFault::temporary(&error) {
        Some(_) => io::Error::other(format!("a sync failed: {error}")),
        None => error,
    }
}
