//! Keeps client connections from using the last file descriptors of the process, which storage and peers need.
//!
//! The kernel always assigns the lowest free descriptor. The highest numbers therefore stay available as long as no
//! connection keeps one, however many ports there are.

use std::os::fd::{AsFd as _, AsRawFd};

use rustix::process::{Resource, getrlimit};
use tokio::net::TcpStream;

/// An eighth of the descriptors is reserved, but at most this many.
const RESERVE_MAX: u64 = 1024;

/// Moves the connection to a descriptor outside the reserve. If none is free, returns the unchanged connection as the
/// error.
pub(crate) fn move_outside_reserve(stream: TcpStream) -> Result<TcpStream, TcpStream> {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    move_below(stream, limit - (limit / 8).min(RESERVE_MAX))
}

fn move_below(stream: TcpStream, ceiling: u64) -> Result<TcpStream, TcpStream> {
    let is_below = |file: &dyn AsRawFd| u64::from(file.as_raw_fd().unsigned_abs()) < ceiling;
    if is_below(&stream) {
        return Ok(stream);
    }
    let lowest = stream.as_fd().try_clone_to_owned().ok().filter(|copy| is_below(copy));
    let moved = lowest.and_then(|copy| TcpStream::from_std(copy.into()).ok());
    moved.ok_or(stream)
}
