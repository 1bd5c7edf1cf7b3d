//! One connection after its handshake, the same for the side that dialed and the side that listened.
//!
//! A connection is one task that reads, writes and watches. Frames to send wait in a queue; the writer takes what is there
//! as one batch, writes it and flushes once, so that under load many small frames share a TLS record and a system call.
//! Both sides send pings, by which they detect that the path is cut or the peer is stuck ([`heartbeat`]).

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
use crate::limits::{Timing, Turn, Window};
use crate::queue::Queue;
pub(crate) use heartbeat::{IDLE_INTERVAL, Idling, Side};

/// A new round trip time counts for one part in so many of the estimate.
const ROUND_TRIP_WEIGHT: u64 = 8;

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Ending {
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

/// What to do with requests or answers that arrive.
pub(crate) trait Receive: Send + Sync {
    /// Takes a frame that is neither ping nor pong.
    fn receive(&self, frame: Frame) -> Result<(), Violation>;
}

/// The part of a connection that outlives no one: queue, window and what is known of the peer.
pub(crate) struct Connection {
    pub env: Env,
    pub lane: Lane,
    pub window: Window,
    timing: Timing,
    queue: Queue,
    heard_us: AtomicU64,
    /// Zero until the first pong.
    round_trip_us: AtomicU64,
    /// `None` if the peer needs a ping at every beat.
    idling: Option<Idling>,
    /// Whether a part of a frame has arrived.
    is_receiving: AtomicBool,
}

impl Connection {
    pub fn new(env: Env, lane: Lane, timing: Timing, idling: Option<Idling>) -> Self {
        let connection = Self {
            env,
            lane,
            window: Window::new(lane),
            timing,
            queue: Queue::default(),
            heard_us: AtomicU64::new(0),
            round_trip_us: AtomicU64::new(0),
            idling,
            is_receiving: AtomicBool::new(false),
        };
        connection.heard();
        connection
    }

    /// Works until the connection ends. Once `finish` is over, nothing more is read, what is in flight is answered,
    /// and it ends.
    pub async fn run(
        &self,
        stream: Stream,
        receiver: &impl Receive,
        stop: &CancellationToken,
        finish: impl Future<Output = ()>,
    ) -> Ending {
        let (reader, writer) = tokio::io::split(stream);
        let ending = tokio::select! {
            biased;
            () = stop.cancelled() => Ending::Stopped,
            ending = self.read_until(reader, receiver, finish) => ending,
            ending = self.write(writer) => ending,
            ending = self.watch() => ending,
        };
        self.window.close();
        self.queue.close();
        ending
    }

    /// Queues a frame. What it `holds` is given back when the frame is on its way. On a connection that is over, the frame is gone.
    pub fn send(&self, frame: Frame, holds: Option<Turn>) {
        self.queue.push(|waiting| waiting.frames.push_back((frame, holds)));
        self.note_request(Side::Dialer);
    }

    /// Time since the peer was heard.
    pub(crate) fn silence(&self) -> Duration {
        Duration::from_micros(self.now_us().saturating_sub(self.heard_us.load(Ordering::Relaxed)))
    }

    /// An estimate of the round trip time, once there is one.
    pub fn round_trip(&self) -> Option<Duration> {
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
    ) -> Ending {
        tokio::select! {
            biased;
            () = finish => {
                self.window.empty().await;
                self.queue.finish();
                // The writer ends the connection once it has written what is queued.
                std::future::pending().await
            }
            Err(ending) = self.read(reader, receiver) => ending,
        }
    }

    async fn read(&self, mut reader: ReadHalf<Stream>, receiver: &impl Receive) -> Result<(), Ending> {
        loop {
            match self.read_frame(&mut reader).await? {
                Frame::Ping { number } => self.queue.push(|waiting| waiting.pong = Some(number)),
                Frame::Pong { number } => self.measured(number),
                frame @ (Frame::Request { .. }
                | Frame::Reply { .. }
                | Frame::TooLarge { .. }
                | Frame::Failed { .. }) => {
                    receiver.receive(frame)?;
                }
            }
        }
    }

    async fn read_frame(&self, reader: &mut ReadHalf<Stream>) -> Result<Frame, Ending> {
        let mut header = [0; HEADER_BYTES];
        self.fill(reader, &mut header.as_mut_slice()).await?;
        let header = Header::decode(&header, self.lane)?;
        let mut payload = BytesMut::with_capacity(header.payload_bytes()).limit(header.payload_bytes());
        if header.payload_bytes() > 0 {
            self.is_receiving.store(true, Ordering::Relaxed);
            self.note_request(Side::Listener);
            self.fill(reader, &mut payload).await?;
            self.is_receiving.store(false, Ordering::Relaxed);
        }
        Ok(header.complete(payload.into_inner().freeze())?)
    }

    /// Reads until the buffer is full, straight into it.
    async fn fill(&self, reader: &mut ReadHalf<Stream>, buffer: &mut impl BufMut) -> Result<(), Ending> {
        while buffer.has_remaining_mut() {
            match reader.read_buf(buffer).await {
                Ok(0) => return Err(Ending::Closed),
                Ok(_) => self.heard(),
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Err(Ending::Closed),
                Err(error) => return Err(Ending::Io(error)),
            }
        }
        Ok(())
    }

    async fn write(&self, mut writer: WriteHalf<Stream>) -> Ending {
        loop {
            let written = match self.queue.next().await {
                Some(batch) => write_batch(&mut writer, batch).await,
                None => return writer.shutdown().await.map_or_else(Ending::Io, |()| Ending::Stopped),
            };
            if let Err(error) = written {
                return Ending::Io(error);
            }
        }
    }

    fn heard(&self) {
        self.heard_us.store(self.now_us(), Ordering::Relaxed);
    }

    /// A pong came back: its number is the time at which the ping was queued.
    fn measured(&self, number: u64) {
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
