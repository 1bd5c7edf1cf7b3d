//! An established connection. The dialing and the listening side use the same code.
//!
//! One task reads, writes and monitors the connection. Outgoing frames wait in a queue. The writer drains the queue in
//! batches and flushes once per batch, so that under load many small frames share a TLS record and a system call. Both
//! sides send pings to detect a broken path or a stuck peer ([`heartbeat`]).
//!
//! A connection carries one [`Lane`]. A message is [long](Lane::is_long) if shorter ones may overtake it.

mod delivery;
mod heartbeat;
mod reassembly;

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use trellis_env::Env;
use trellis_locks::Mutex;

use crate::Lane;
use crate::frame::{Batch, Frame, HEADER_BYTES, Header, Violation};
use crate::handshake::Stream;
use crate::limits::{ServingPermit, Timing, Window};
use crate::queue::{Queue, Sent};
use crate::traffic::{MEASURED_MIN_BYTES, Meters};
use delivery::{Deliveries, WrittenBatch};
pub(crate) use heartbeat::{IDLE_INTERVAL, Side};
use reassembly::Reassembly;

/// A new sample contributes 1/N to the moving average of the round-trip time.
const ROUND_TRIP_WEIGHT: u64 = 8;

/// A batch holds as many bytes of long messages as can be sent in 1/N of a second at the measured rate.
const BATCHES_PER_SECOND: u64 = 50;
/// The bytes of long messages in one batch: the minimum, and the value until the rate has been measured.
const LONG_BUDGET_MIN_BYTES: usize = 16 << 10;
const LONG_BUDGET_INITIAL_BYTES: usize = 128 << 10;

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
    side: Side,
    /// The traffic counters of the peer, which all its connections share.
    meters: Arc<Meters>,
    deliveries: Mutex<Deliveries>,
    last_received_us: AtomicU64,
    /// Zero until the first pong.
    round_trip_us: AtomicU64,
    /// Wakes the heartbeat of an idle connection when a request begins.
    requested: Notify,
    /// Whether a frame has been partly received.
    is_receiving: AtomicBool,
}

impl Connection {
    pub(crate) fn new(env: Env, lane: Lane, timing: Timing, side: Side, meters: Arc<Meters>) -> Self {
        let connection = Self {
            env,
            lane,
            window: Window::new(lane),
            timing,
            queue: Queue::default(),
            side,
            meters,
            deliveries: Mutex::default(),
            last_received_us: AtomicU64::new(0),
            round_trip_us: AtomicU64::new(0),
            requested: Notify::new(),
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
            close_reason = self.run_heartbeat() => close_reason,
        };
        self.window.close();
        self.queue.close();
        close_reason
    }

    /// Queues a frame, or discards it if the connection has closed. `permit` is released when the frame leaves the
    /// queue.
    pub(crate) fn send(&self, frame: Frame, permit: Option<ServingPermit>) {
        let bytes = frame.message().map_or(0, |(_, message)| message.size_bytes());
        self.queue.push(|waiting| {
            if self.lane.is_long(bytes) {
                waiting.long.push_back((frame, permit))
            } else {
                waiting.short.push_back((frame, permit))
            }
        });
        self.signal_request(Side::Dialer);
    }

    /// Stops the transfers of a call that its caller has dropped. Returns whether the request was withdrawn, in which
    /// case no reply will arrive.
    pub(crate) fn abandon(&self, number: u64) -> bool {
        let sent = self.queue.withdraw(number);
        let sends_cancel = match sent {
            Sent::Nothing => false,
            Sent::Fragments => true,
            Sent::Everything => self.lane == Lane::Bulk,
        };
        if sends_cancel {
            self.send(Frame::Cancel { number }, None);
        }
        sent != Sent::Everything
    }

    /// Removes what remains of a queued reply. Returns whether there was any.
    pub(crate) fn withdraw(&self, number: u64) -> bool {
        self.queue.withdraw(number) != Sent::Everything
    }

    /// The time since data was last received from the peer.
    pub(crate) fn silence(&self) -> Duration {
        Duration::from_micros(self.now_us().saturating_sub(self.last_received_us.load(Ordering::Relaxed)))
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
                self.window.wait_until_empty().await;
                self.queue.finish();
                // The writer closes the connection once it has drained the queue.
                std::future::pending().await
            }
            Err(close_reason) = self.read(reader, receiver) => close_reason,
        }
    }

    async fn read(&self, mut reader: ReadHalf<Stream>, receiver: &impl Receive) -> Result<(), CloseReason> {
        let mut reassembly = Reassembly::default();
        loop {
            let frame = self.read_frame(&mut reader, &reassembly).await?;
            let frame = reassembly.add(frame, self.lane)?;
            self.is_receiving.store(reassembly.is_partial(), Ordering::Relaxed);
            match frame {
                None => {}
                Some(Frame::Ping { number }) => self.queue.push(|waiting| waiting.pong = Some(number)),
                Some(Frame::Pong { number }) => self.record_pong(number),
                Some(frame) => receiver.receive(frame)?,
            }
        }
    }

    async fn read_frame(&self, reader: &mut ReadHalf<Stream>, reassembly: &Reassembly) -> Result<Frame, CloseReason> {
        let mut header = [0; HEADER_BYTES];
        self.fill(reader, &mut header.as_mut_slice(), None).await?;
        let header = Header::decode(&header, self.lane)?;
        let bytes = header.payload_bytes();
        let mut payload = BytesMut::with_capacity(bytes).limit(bytes);
        if bytes > 0 {
            self.is_receiving.store(true, Ordering::Relaxed);
            self.signal_request(Side::Listener);
            // If this frame continues a fragmented message, the time since the previous fragment counts as transfer
            // time.
            let started_us = if reassembly.continues(header.number()) {
                Some(0)
            } else {
                (header.is_fragment() || self.lane.is_long(bytes))
                    .then(|| self.last_received_us.load(Ordering::Relaxed))
            };
            self.fill(reader, &mut payload, self.own_call_lane(true)).await?;
            if let Some(started_us) = started_us.filter(|_| self.lane == Lane::Bulk) {
                let start = Duration::from_micros(started_us);
                let end = self.env.clock.monotonic();
                self.meters.received.rate().record(bytes, start, end);
            }
        }
        Ok(header.complete(payload.into_inner().freeze())?)
    }

    /// Reads directly into `buffer` until it is full.
    async fn fill(
        &self,
        reader: &mut ReadHalf<Stream>,
        buffer: &mut impl BufMut,
        own_call_lane: Option<Lane>,
    ) -> Result<(), CloseReason> {
        while buffer.has_remaining_mut() {
            match reader.read_buf(buffer).await {
                Ok(0) => return Err(CloseReason::Closed),
                Ok(bytes) => self.meters.received.count(bytes, own_call_lane),
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Err(CloseReason::Closed),
                Err(error) => return Err(CloseReason::Io(error)),
            }
            self.record_activity();
        }
        Ok(())
    }

    async fn write(&self, mut writer: WriteHalf<Stream>) -> CloseReason {
        loop {
            let written = match self.queue.next(self.share()).await {
                Some(batch) => self.write_batch(&mut writer, batch).await,
                None => {
                    return writer.shutdown().await.map_or_else(CloseReason::Io, |()| CloseReason::Stopped);
                }
            };
            if let Err(error) = written {
                return CloseReason::Io(error);
            }
        }
    }

    async fn write_batch(&self, writer: &mut WriteHalf<Stream>, mut batch: Batch) -> io::Result<()> {
        let bytes = batch.len();
        let is_measured = self.lane == Lane::Bulk && bytes >= MEASURED_MIN_BYTES;
        let started_at = is_measured.then(|| self.env.clock.monotonic());
        let own_call_lane = self.own_call_lane(batch.has_messages);
        while batch.has_remaining() {
            match writer.write_buf(&mut batch).await? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                bytes => self.meters.sent.count(bytes, own_call_lane),
            }
        }
        writer.flush().await?;
        if let Some(started_at) = started_at {
            let ping = self.now_us();
            self.deliveries.lock().push(WrittenBatch { bytes, started_at, ping });
            self.queue.push(|waiting| waiting.ping = Some(ping));
        }
        Ok(())
    }

    /// The limit on the bytes of long messages in the next batch, which follows from the measured send rate.
    fn share(&self) -> usize {
        let rate = self.meters.sent.rate().bytes_per_second();
        let bytes = rate.and_then(|rate| usize::try_from(rate / BATCHES_PER_SECOND).ok());
        bytes.unwrap_or(LONG_BUDGET_INITIAL_BYTES).clamp(LONG_BUDGET_MIN_BYTES, self.lane.message_max_bytes())
    }

    /// The lane on which the bytes count as progress of this node's calls. Returns `None` unless they belong to a
    /// request that this node sends, or to its reply.
    fn own_call_lane(&self, is_message: bool) -> Option<Lane> {
        (is_message && self.side == Side::Dialer).then_some(self.lane)
    }

    fn record_activity(&self) {
        self.last_received_us.store(self.now_us(), Ordering::Relaxed);
    }

    /// Updates the round-trip estimate from a pong, whose number is the time at which the ping was queued.
    fn record_pong(&self, number: u64) {
        let now = self.env.clock.monotonic();
        self.deliveries.lock().confirm(number, now, &mut self.meters.sent.rate());
        let sample = self.now_us().saturating_sub(number).max(1);
        let estimate = match self.round_trip_us.load(Ordering::Relaxed) {
            0 => sample,
            // An idle connection has too few samples to average out a delayed one, so a lower sample replaces the
            // estimate.
            before if sample < before && self.is_idle() => sample,
            before => (before * (ROUND_TRIP_WEIGHT - 1) + sample) / ROUND_TRIP_WEIGHT,
        };
        self.round_trip_us.store(estimate.max(1), Ordering::Relaxed);
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.env.clock.monotonic().as_micros()).unwrap_or(u64::MAX)
    }
}
