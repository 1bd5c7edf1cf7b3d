//! A TCP proxy that can stall traffic without closing connections.

use std::sync::Arc;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The traffic that the proxy forwards.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Flow {
    Everything,
    Nothing,
    /// Only this many bytes in each direction of each connection.
    First(usize),
}

pub(super) struct Proxy {
    pub(super) address: String,
    pub(super) flow: watch::Sender<Flow>,
    _tasks: JoinSet<()>,
}

impl Proxy {
    pub(super) async fn in_front_of(target: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let flow = watch::Sender::new(Flow::Everything);
        let mut tasks = JoinSet::new();
        tasks.spawn(accept(listener, Arc::from(target), flow.clone()));
        Self { address, flow, _tasks: tasks }
    }
}

async fn accept(listener: TcpListener, target: Arc<str>, flow: watch::Sender<Flow>) {
    let mut pumps = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        let Ok(server) = TcpStream::connect(&*target).await else {
            continue;
        };
        let (client_in, client_out) = client.into_split();
        let (server_in, server_out) = server.into_split();
        pumps.spawn(pump(client_in, server_out, flow.subscribe()));
        pumps.spawn(pump(server_in, client_out, flow.subscribe()));
    }
}

async fn pump(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, mut flow: watch::Receiver<Flow>) {
    let mut buffer = vec![0; 16 * 1024];
    let mut forwarded_bytes = 0;
    loop {
        let Ok(read @ 1..) = from.read(&mut buffer).await else {
            return;
        };
        let is_open = |flow: &Flow| match flow {
            Flow::Everything => true,
            Flow::Nothing => false,
            Flow::First(bytes) => forwarded_bytes < *bytes,
        };
        if flow.wait_for(is_open).await.is_err() || to.write_all(&buffer[..read]).await.is_err() {
            return;
        }
        forwarded_bytes += read;
    }
}
