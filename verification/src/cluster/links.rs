//! Proxies between node processes, which can stall, delay and reset their connections.
//!
//! Each node advertises the address of its proxy, and all peers connect to that. Faults depend on the source node of a
//! connection, which is identified through the kernel: the inode of the connecting socket (`/proc/net/tcp`) is among
//! the open files of that node's process (`/proc/PID/fd`). The nodes can therefore run the unmodified binary.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use trellis_locks::Mutex;

/// The size of one read.
const CHUNK_BYTES: usize = 16 << 10;
/// The maximum number of buffered chunks in one direction of a connection.
const CHUNKS_MAX: usize = 256;

/// How bytes are delivered from one node to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Flow {
    /// Immediately.
    #[default]
    Open,
    /// Not at all. The bytes are buffered, and neither end gets an error.
    Stalled,
    /// After this delay.
    Delayed(Duration),
}

/// The counters of the proxies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProxyStats {
    /// The number of chunks that were forwarded.
    pub chunks: u64,
    /// The number of those chunks that were stalled or delayed.
    pub delayed: u64,
    /// The number of connections that were reset.
    pub reset: u64,
}

/// A proxy in front of each node.
#[derive(Debug)]
pub(crate) struct Links {
    shared: Arc<Shared>,
    listeners: Vec<TcpListener>,
    addresses: Vec<SocketAddr>,
    tasks: JoinSet<()>,
}

#[derive(Debug)]
struct Shared {
    /// The process ID of each node, followed by that of a replaced node that was started again, which has no proxy.
    processes: Mutex<Vec<Option<u32>>>,
    /// Indexed by source, then by destination.
    flows: Vec<Vec<watch::Sender<Flow>>>,
    /// Counts the resets of each node's connections.
    resets: Vec<watch::Sender<u64>>,
    chunks: AtomicU64,
    delayed: AtomicU64,
    reset: AtomicU64,
}

impl Links {
    /// Binds the proxies, which do not forward anything yet.
    pub(crate) fn bind(nodes: usize) -> io::Result<Self> {
        let bind = |_| {
            let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
            listener.set_nonblocking(true)?;
            TcpListener::from_std(listener)
        };
        let listeners: Vec<TcpListener> = (0..nodes).map(bind).collect::<io::Result<_>>()?;
        let addresses = listeners.iter().map(TcpListener::local_addr).collect::<io::Result<_>>()?;
        let process_count = nodes + 1;
        let row = || (0..process_count).map(|_| watch::Sender::default()).collect();
        let shared = Shared {
            processes: Mutex::new(vec![None; process_count]),
            flows: (0..process_count).map(|_| row()).collect(),
            resets: (0..process_count).map(|_| watch::Sender::default()).collect(),
            chunks: AtomicU64::default(),
            delayed: AtomicU64::default(),
            reset: AtomicU64::default(),
        };
        Ok(Links { shared: Arc::new(shared), listeners, addresses, tasks: JoinSet::new() })
    }

    /// The proxy address of each node.
    pub(crate) fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Starts forwarding connections to the nodes' real addresses.
    pub(crate) fn forward_to(&mut self, nodes: &[SocketAddr]) {
        for (to, (listener, target)) in self.listeners.drain(..).zip(nodes).enumerate() {
            self.tasks.spawn(accept(self.shared.clone(), listener, to, *target));
        }
    }

    /// Records the process ID of a node, or `None` if it is not running.
    pub(crate) fn set_process(&self, node: usize, process: Option<u32>) {
        self.shared.processes.lock()[node] = process;
    }

    /// Records the process ID of a replaced node. No faults are injected into its connections.
    pub(super) fn set_departed_process(&self, process: Option<u32>) {
        self.set_process(self.addresses.len(), process);
    }

    /// Sets the delivery of bytes from one node to another.
    pub(crate) fn set(&self, from: usize, to: usize, flow: Flow) {
        self.shared.flows[from][to].send_replace(flow);
    }

    /// Resets every connection of a node.
    pub(super) fn reset(&self, node: usize) {
        self.shared.resets[node].send_modify(|resets| *resets += 1);
    }

    /// The current counters.
    pub(super) fn proxy_stats(&self) -> ProxyStats {
        let Shared { chunks, delayed, reset, .. } = &*self.shared;
        let [chunks, delayed, reset] = [chunks, delayed, reset].map(|counter| counter.load(Ordering::Relaxed));
        ProxyStats { chunks, delayed, reset }
    }
}

async fn accept(shared: Arc<Shared>, listener: TcpListener, to: usize, target: SocketAddr) {
    let mut connections = JoinSet::new();
    while let Ok((incoming, source_address)) = listener.accept().await {
        let processes = shared.processes.lock().clone();
        let proxy_address = incoming.local_addr();
        let Some(from) = proxy_address
            .ok()
            .and_then(|proxy_address| connecting_process(source_address.port(), proxy_address.port(), &processes))
        else {
            continue; // That process has exited.
        };
        connections.spawn(connect(shared.clone(), incoming, (from, to), target));
        while connections.try_join_next().is_some() {}
    }
}

async fn connect(shared: Arc<Shared>, incoming: TcpStream, (from, to): (usize, usize), target: SocketAddr) {
    let Ok(outgoing) = TcpStream::connect(target).await else {
        return;
    };
    for stream in [&incoming, &outgoing] {
        // Forward without delay, and close with a reset.
        let _ = stream.set_nodelay(true);
        let _ = stream.set_zero_linger();
    }
    let mut reset_receivers = [from, to].map(|node| shared.resets[node].subscribe());
    reset_receivers.iter_mut().for_each(watch::Receiver::mark_unchanged);
    let [from_reset, to_reset] = &mut reset_receivers;
    let (incoming_read, incoming_write) = incoming.into_split();
    let (outgoing_read, outgoing_write) = outgoing.into_split();
    let mut directions = JoinSet::new();
    directions.spawn(forward(shared.clone(), incoming_read, outgoing_write, shared.flows[from][to].subscribe()));
    directions.spawn(forward(shared.clone(), outgoing_read, incoming_write, shared.flows[to][from].subscribe()));
    let is_reset = tokio::select! {
        _ = directions.join_next() => false,
        _ = from_reset.changed() => true,
        _ = to_reset.changed() => true,
    };
    shared.reset.fetch_add(u64::from(is_reset), Ordering::Relaxed);
}

/// Forwards one direction of a connection. Reading continues while earlier chunks are delayed.
async fn forward(shared: Arc<Shared>, from: OwnedReadHalf, to: OwnedWriteHalf, flow: watch::Receiver<Flow>) {
    let (sender, receiver) = mpsc::channel(CHUNKS_MAX);
    tokio::join!(read(from, sender), write(&shared, to, receiver, flow));
}

async fn read(mut from: OwnedReadHalf, sender: mpsc::Sender<(Instant, Bytes)>) {
    let mut buffer = vec![0; CHUNK_BYTES];
    while let Ok(read @ 1..) = from.read(&mut buffer).await {
        let chunk = (now(), Bytes::copy_from_slice(&buffer[..read]));
        if sender.send(chunk).await.is_err() {
            return;
        }
    }
}

async fn write(
    shared: &Shared,
    mut to: OwnedWriteHalf,
    mut receiver: mpsc::Receiver<(Instant, Bytes)>,
    mut flow: watch::Receiver<Flow>,
) {
    while let Some((read_at, chunk)) = receiver.recv().await {
        shared.chunks.fetch_add(1, Ordering::Relaxed);
        if *flow.borrow_and_update() != Flow::Open {
            shared.delayed.fetch_add(1, Ordering::Relaxed);
            wait_until_due(read_at, &mut flow).await;
        }
        if to.write_all(&chunk).await.is_err() {
            return;
        }
    }
}

/// Waits until bytes that arrived at `read_at` may be forwarded, taking changes of the flow into account.
async fn wait_until_due(read_at: Instant, flow: &mut watch::Receiver<Flow>) {
    loop {
        let current_flow = *flow.borrow_and_update();
        let changed = flow.changed();
        match current_flow {
            Flow::Open => return,
            Flow::Delayed(delay) => {
                if tokio::time::timeout_at(read_at + delay, changed).await.is_err() {
                    return;
                }
            }
            // The sender lives as long as the proxy.
            Flow::Stalled => _ = changed.await,
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "real connections are delayed in real time")]
fn now() -> Instant {
    Instant::now()
}

/// The index of the process that connected from the local port `from` to the local port `to`.
fn connecting_process(from: u16, to: u16, processes: &[Option<u32>]) -> Option<usize> {
    let sockets = std::fs::read_to_string("/proc/net/tcp").ok()?;
    let inode = sockets.lines().find_map(|line| inode_of(line, from, to))?;
    let socket = format!("socket:[{inode}]");
    let has_socket = |process: u32| {
        let files = std::fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten();
        files
            .flatten()
            .any(|file| std::fs::read_link(file.path()).is_ok_and(|target| target.to_str() == Some(&*socket)))
    };
    processes.iter().position(|process| process.is_some_and(has_socket))
}

/// The inode in a line of `/proc/net/tcp`, if the line describes this connection.
fn inode_of(line: &str, from: u16, to: u16) -> Option<&str> {
    let mut fields = line.split_ascii_whitespace().skip(1);
    let port = |address: &str| u16::from_str_radix(address.split_once(':')?.1, 16).ok();
    let is_match = port(fields.next()?)? == from && port(fields.next()?)? == to;
    fields.nth(6).filter(|_| is_match)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Both ends of a proxied connection from node 0, which is this process, to node 1.
    async fn connected_pair() -> (Links, TcpStream, TcpStream) {
        let node = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let mut links = Links::bind(2).unwrap();
        links.set_process(0, Some(std::process::id()));
        let proxy_address = links.addresses()[1];
        links.forward_to(&[node.local_addr().unwrap(); 2]);
        let incoming = TcpStream::connect(proxy_address).await.unwrap();
        let (outgoing, _) = node.accept().await.unwrap();
        (links, incoming, outgoing)
    }

    async fn send_byte(from: &mut TcpStream, to: &mut TcpStream) {
        from.write_all(b"x").await.unwrap();
        to.read_exact(&mut [0; 1]).await.unwrap();
    }

    #[tokio::test]
    async fn one_direction_stalls_and_nothing_is_lost() {
        let (links, mut incoming, mut outgoing) = connected_pair().await;
        send_byte(&mut incoming, &mut outgoing).await;
        send_byte(&mut outgoing, &mut incoming).await;
        links.set(0, 1, Flow::Stalled);
        incoming.write_all(b"x").await.unwrap();
        send_byte(&mut outgoing, &mut incoming).await;
        let mut buffer = [0; 1];
        let stalled_read = tokio::time::timeout(Duration::from_millis(100), outgoing.read_exact(&mut buffer));
        assert!(stalled_read.await.is_err(), "only the other direction is open");
        links.set(0, 1, Flow::Open);
        outgoing.read_exact(&mut buffer).await.unwrap();
        assert_eq!(links.proxy_stats().delayed, 1);
    }

    #[tokio::test]
    async fn delay_is_applied_and_reset_closes_the_connection() {
        let (links, mut incoming, mut outgoing) = connected_pair().await;
        links.set(1, 0, Flow::Delayed(Duration::from_millis(200)));
        let started_at = now();
        outgoing.write_all(b"x").await.unwrap();
        let mut buffer = [0; 1];
        incoming.read_exact(&mut buffer).await.unwrap();
        assert!(started_at.elapsed() >= Duration::from_millis(200));
        links.reset(1);
        let result = incoming.read(&mut buffer).await;
        assert!(result.is_err() || result.is_ok_and(|read| read == 0));
        assert_eq!(links.proxy_stats().reset, 1);
    }

    #[test]
    fn unknown_connection_has_no_process() {
        let line = "   3: 0100007F:9C40 0100007F:1F90 01 00000000:00000000 00:00000000 00000000  1000        0 4711 1";
        assert_eq!(inode_of(line, 0x9c40, 0x1f90), Some("4711"));
        assert_eq!(inode_of(line, 0x1f90, 0x9c40), None);
        assert_eq!(connecting_process(1, 2, &[Some(std::process::id())]), None);
    }
}
