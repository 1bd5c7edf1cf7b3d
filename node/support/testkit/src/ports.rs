//! Loopback ports for tests that start processes, which several test processes can allocate concurrently.

use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use trellis_locks::Mutex;

/// The ports to reserve. They are below the ephemeral ports, and below those that the scripts in `verification/clients`
/// choose.
const PORTS: Range<u16> = 12_000..20_000;
/// Each reservation uses a file descriptor, so a process keeps only its most recent ones.
const RESERVATIONS_MAX: usize = 256;

static RESERVATIONS: Mutex<VecDeque<UnixDatagram>> = Mutex::new(VecDeque::new());

/// Reserves `count` consecutive free ports, and returns the first.
///
/// A port stays reserved while the node that uses it is stopped. The reservation is a socket in Linux's abstract
/// namespace, which the kernel releases when this process exits.
pub fn reserve(count: u16) -> io::Result<u16> {
    let candidates = PORTS.start..PORTS.end.saturating_sub(count);
    // Processes start at different ports, so that few of them compete for the same ones.
    let offset = std::process::id() as usize * 64 % candidates.len().max(1);
    for first in candidates.clone().skip(offset).chain(candidates.take(offset)) {
        if let Ok(sockets) = (first..first + count).map(reserve_one).collect::<io::Result<Vec<_>>>() {
            let mut reservations = RESERVATIONS.lock();
            let excess = (reservations.len() + sockets.len()).saturating_sub(RESERVATIONS_MAX);
            let excess = excess.min(reservations.len());
            reservations.drain(..excess);
            reservations.extend(sockets);
            return Ok(first);
        }
    }
    Err(io::ErrorKind::AddrInUse.into())
}

fn reserve_one(port: u16) -> io::Result<UnixDatagram> {
    let name = SocketAddr::from_abstract_name(format!("trellis-test-port-{port}"))?;
    let reservation = UnixDatagram::bind_addr(&name)?;
    TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
    Ok(reservation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_ports_are_not_allocated_again() {
        let first = reserve(4).unwrap();
        let second = reserve(4).unwrap();
        assert!(first.abs_diff(second) >= 4, "{first} and {second}");
        assert_eq!(reserve_one(first + 3).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
