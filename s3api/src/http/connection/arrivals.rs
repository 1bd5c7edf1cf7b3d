//! Keeps a port from accepting connections faster than the server reads their requests.
//!
//! The kernel buffers up to 128 KiB for a connection, but the [limit on memory](super::memory) can count that data only
//! once the request has been read. Further connections therefore stay in the listen backlog, whose memory is not
//! charged to the process.
//!
//! Connections are also accepted in small batches, between which all other tasks run. A transfer advances by one socket
//! buffer each time its task runs, so it would hardly advance if hundreds of new requests ran in between.
//!
//! Smaller receive buffers are no alternative. `SO_RCVBUF` permanently disables autotuning, and a window clamp on the
//! listener disables window scaling, so both would slow down uploads over long links.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::{JoinSet, yield_now};

use super::activity::Activity;

/// The connections of one port whose first request has not been read.
const UNREAD_MAX: usize = 128;
/// The connections that are accepted before the other tasks run.
const BATCH_CONNECTIONS: usize = 16;
/// A connection that has sent no request for this long no longer delays others.
pub(super) const FIRST_REQUEST_WAIT: Duration = Duration::from_millis(250);

/// The slots for the new connections of one port.
pub(crate) struct Arrivals {
    slots: Arc<Semaphore>,
    batch_connections: usize,
    /// A task that ends after those that were ready at the end of a batch. Yielding in the accepting task is not enough,
    /// because every connection that closes wakes it.
    marker: JoinSet<()>,
}

impl Default for Arrivals {
    fn default() -> Arrivals {
        Arrivals { slots: Arc::new(Semaphore::new(UNREAD_MAX)), batch_connections: 0, marker: JoinSet::new() }
    }
}

impl Arrivals {
    /// Accepts a connection once a slot is free. It is cancel safe.
    pub(crate) async fn accept(&mut self, listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
        if self.batch_connections == BATCH_CONNECTIONS {
            self.batch_connections = 0;
            self.marker.spawn(yield_now());
        }
        self.marker.join_next().await;
        drop(self.slots.acquire().await);
        let connection = listener.accept().await?;
        self.batch_connections += 1;
        Ok(connection)
    }

    /// Assigns a free slot to an accepted connection.
    pub(crate) fn add(&self, connection: &Activity) {
        if let Ok(slot) = Arc::clone(&self.slots).try_acquire_owned() {
            connection.hold_until_first_request(slot);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use hyper::Version;
    use tokio::task::coop::unconstrained;
    use tokio::time::{sleep, timeout};

    use super::*;

    #[tokio::test]
    async fn next_batch_is_accepted_only_after_other_tasks_have_run() {
        let mut arrivals = Arrivals::default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connect = |_| std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let _clients: Vec<_> = (0..=BATCH_CONNECTIONS).map(connect).collect();
        for _ in 0..BATCH_CONNECTIONS {
            arrivals.accept(&listener).await.unwrap();
        }
        let mut others = JoinSet::new();
        others.spawn(async {});
        for _ in 0..3 {
            assert!(unconstrained(arrivals.accept(&listener)).now_or_never().is_none());
        }
        arrivals.accept(&listener).await.unwrap();
        assert!(others.try_join_next().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn connections_stay_in_the_backlog_until_earlier_ones_are_read_silent_or_closed() {
        let mut arrivals = Arrivals::default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let add = |arrivals: &Arrivals| {
            let connection = Activity::new(60_000, 60_000);
            arrivals.add(&connection);
            connection
        };
        let connect = || std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let _clients = [(); 5].map(|()| connect());
        arrivals.accept(&listener).await.unwrap();
        let mut connections: Vec<_> = (0..UNREAD_MAX).map(|_| add(&arrivals)).collect();
        for step in ["read", "silent", "closed"] {
            // Time alone frees no slot, because a busy server may not have polled the connection.
            sleep(2 * FIRST_REQUEST_WAIT).await;
            assert!(unconstrained(arrivals.accept(&listener)).now_or_never().is_none());
            match step {
                "read" => drop(connections[0].open_request(Version::HTTP_11, Default::default())),
                "silent" => assert!(timeout(FIRST_REQUEST_WAIT, connections[1].timed_out()).await.is_err()),
                _ => drop(connections.pop()),
            }
            assert_eq!(arrivals.slots.available_permits(), 1, "{step}");
            arrivals.accept(&listener).await.unwrap();
            connections.push(add(&arrivals));
        }
    }
}
