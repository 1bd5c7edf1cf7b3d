//! An established connection. The dialing and the listening side use the same code.
//!
//! One task reads, writes and monitors the connection. Outgoing frames wait in a queue. The writer drains the queue in
//! batches and flushes once per batch, so that under load many small frames share a TLS record and a system call. Both
//! sides send pings to detect a broken path or a stuck peer ([`heartbeat`]).

mod heartbeat;

use std::future::Future;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio_util::sync::CancellationToken;
use trellis_env::Env;

use crate::Lane;
use crate::frame::{Batch, Frame, HEADER_BYTES, Header, Violation};
use crate::handshake::Stream;
use crate::limits::{ServingPermit, Timing, Window};
use crate::queue::Queue;
pub(crate) use heartbeat::{IDLE_INTERVAL, Idling, Side};

/// A new sample contributes 1/N to the moving average of the round-trip time.
const ROUND_TRIP_WEIGHT: u64 = 8;

/// The reason why a connection closed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CloseReason {
    #[error("closed by the peer")]
    Closed,
    #[error("closed by this node")]
    Stopped,
    #[error("no data from the peer for {0:?}")]
    Silent(Duration),
    #[error("the peer sent {0}")]
    Violated(#[from] Violation),
    #[error("{0}")]
    Io(io::Error),
}

/// Handles incoming requests or replies.
pub(crate) trait Receive: Send + Sync {
    /// Handles a frame other than a ping or a pong.
    fn receive(&self, frame: Frame) -> Result<(), Violation>;
}

/// The state of a connection apart from its socket: the send queue, the window and the peer's liveness.
pub(crate) struct Connection {
    pub env: Env,
    pub lane: Lane,
    pub window: Window,
    timing: Timing,
    queue: Queue,
    last_received_us: AtomicU64,
    /// Zero until the first pong.
    round_trip_us: AtomicU64,
    /// `None` if the peer needs a ping in every heartbeat interval.
    idling: Option<Idling>,
    /// Whether a frame has been partly received.
    is_receiving: AtomicBool,
}

impl Connection {
    pub(crate) fn new(env: Env, lane: Lane, timing: Timing, idling: Option<Idling>) -> Self {
        let connection = Self {
            env,
            lane,
            window: Window::new(lane),
            timing,
            queue: Queue::default(),
            last_received_us: AtomicU64::new(0),
            round_trip_us: AtomicU64::new(0),
            idling,
            is_receiving: AtomicBool::new(false),
        };
        connection.record_activity();
        connection
    }

    /// Drives the connection until it closes. Once `finish` completes, it stops reading, replies to the requests in
    /// flight, and closes.
    pub(crate) async fn run(
        &self,
        stream: Stream,
        receiver: &impl Receive,
        stop: &CancellationToken,
        finish: impl Future<Output = ()>,
    ) -> CloseReason {
        let (reader, writer) = tokio::io::split(stream);
        let close_reason = tokio::select! {
            biased;
            () = stop.cancelled() => CloseReason::Stopped,
            close_reason = self.read_until(reader, receiver, finish) => close_reason,
            close_reason = self.write(writer) => close_reason,
            close_reason = self.watch() => close_reason,
        };
        self.window.close();
        self.queue.close();
        close_reason
    }

    /// Queues a frame, or discards it if the connection has closed. `permit` is released when the frame leaves the
    /// queue.
    pub(crate) fn send(&self, frame: Frame, permit: Option<ServingPermit>) {
        self.queue.push(|waiting| waiting.frames.push_back((frame, permit)));
        self.signal_request(Side::Dialer);
    }

    /// The time since data was last received from the peer.
    pub(crate) fn silence(&self) -> Duration {
        Duration::from_micros(
            self.now_us()
                .saturating_sub(self.last_received_us.load(Ordering::Relaxed)),
        )
    }

    /// The estimated round-trip time, or `None` before the first pong.
    pub(crate) fn round_trip(&self) -> Option<Duration> {
        match self.round_trip_us.load(Ordering::Relaxed) {
            0 => None,
            estimate => Some(Duration::from_micros(estimate)),
        }
    }

    async fn read_until(
        &self,
        reader: ReadHalf<Stream>,
        receiver: &impl Receive,
        finish: impl Future<Output = ()>,
    ) -> CloseReason {
        tokio::select! {
            biased;
            () = finish => {
                self.window.empty().await;
                self.queue.finish();
                // The writer closes the connection once it has drained the queue.
                std::future::pending().await
            }
            Err(close_reason) = self.read(reader, receiver) => close_reason,
        }
    }

    async fn read(&self, mut reader: ReadHalf<Stream>, receiver: &impl Receive) -> Result<(), CloseReason> {
        loop {
            match self.read_frame(&mut reader).await? {
                Frame::Ping { number } => self.queue.push(|waiting| waiting.pong = Some(number)),
                Frame::Pong { number } => self.record_pong(number),
                frame @ (Frame::Request { .. }
                | Frame::Reply { .. }
                | Frame::TooLarge { .. }
                | Frame::Failed { .. }) => {
                    receiver.receive(frame)?;
                }
            }
        }
    }

    async fn read_frame(&self, reader: &mut ReadHalf<Stream>) -> Result<Frame, CloseReason> {
        let mut header = [0; HEADER_BYTES];
        self.fill(reader, &mut header.as_mut_slice()).await?;
        let header = Header::decode(&header, self.lane)?;
        let mut payload = BytesMut::with_capacity(header.payload_bytes()).limit(header.payload_bytes());
        if header.payload_bytes() > 0 {
            self.is_receiving.store(true, Ordering::Relaxed);
            self.signal_request(Side::Listener);
            self.fill(reader, &mut payload).await?;
            self.is_receiving.store(false, Ordering::Relaxed);
        }
        Ok(header.complete(payload.into_inner().freeze())?)
    }

    /// Reads directly into `buffer` until it is full.
    async fn fill(&self, reader: &mut ReadHalf<Stream>, buffer: &mut impl BufMut) -> Result<(), CloseReason> {
        while buffer.has_remaining_mut() {
            match reader.read_buf(buffer).await {
                Ok(0) => return Err(CloseReason::Closed),
                Ok(_) => self.record_activity(),
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Err(CloseReason::Closed),
                Err(error) => return Err(CloseReason::Io(error)),
            }
        }
        Ok(())
    }

    async fn write(&self, mut writer: WriteHalf<Stream>) -> CloseReason {
        loop {
            let written = match self.queue.next().await {
                Some(batch) => write_batch(&mut writer, batch).await,
                None => {
                    return writer
                        .shutdown()
                        .await
                        .map_or_else(CloseReason::Io, |()| CloseReason::Stopped);
                }
            };
            if let Err(error) = written {
                return CloseReason::Io(error);
            }
        }
    }

    fn record_activity(&self) {
        self.last_received_us.store(self.now_us(), Ordering::Relaxed);
    }

    /// Updates the round-trip estimate from a pong, whose number is the time at which the ping was queued.
    fn record_pong(&self, number: u64) {
        let sample = self.now_us().saturating_sub(number).max(1);
        let estimate = match self.round_trip_us.load(Ordering::Relaxed) {
            0 => sample,
            // An idle connection has too few samples to average out one that was delayed.
            before if sample < before && self.is_idle() => sample,
            before => (before * (ROUND_TRIP_WEIGHT - 1) + sample) / ROUND_TRIP_WEIGHT,
        };
        self.round_trip_us.store(estimate.max(1), Ordering::Relaxed);
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.env.clock.monotonic().as_micros()).unwrap_or(u64::MAX)
    }
}

async fn write_batch(writer: &mut WriteHalf<Stream>, mut batch: Batch) -> io::Result<()> {
    writer.write_all_buf(&mut batch).await?;
    writer.flush().await
}
