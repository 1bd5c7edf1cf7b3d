//! Pings, and the detection of a silent peer.
//!
//! Both sides send a ping in every heartbeat interval (a *beat*), regardless of other traffic. Silence then means that
//! the path is broken or the peer is stuck, even while a block saturates one direction.
//!
//! A connection without calls is pinged only every [`IDLE_INTERVAL`]. A call that is still open at the next beat
//! restores the normal rate, so a silent peer delays a call by at most one more beat. The two sides need not agree on
//! the rate: a side counts silence only after its own pings, to which the other side always replies. A ping can be
//! stuck behind a large frame, but then the other side has an open call or a partial frame, and sends pings as well.

use std::sync::atomic::Ordering;
use std::time::Duration;

use trellis_env::Boxed;

use super::{CloseReason, Connection};
use crate::fanout::until_tick;

/// The mean interval between two pings on an idle connection.
pub(crate) const IDLE_INTERVAL: Duration = Duration::from_secs(30);

/// A new connection is pinged for this many beats even if it is idle, because one sample of the round-trip time may
/// have been delayed.
const WARM_UP_BEATS: u32 = 3;

/// A connection may be silent for this many peer timeouts if the peer is still sending on its other connections. On a
/// full or lossy link, TCP can wait for seconds before it retransmits.
const STALL_FACTOR: u64 = 5;

/// One end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    /// Sends the requests, and the pings of an idle connection.
    Dialer,
    /// Pings an idle connection only if the dialer's pings are missing.
    Listener,
}

impl Connection {
    /// Pings until the peer is silent. It counts beats, not time, so that a stall of this node is not blamed on the
    /// peer.
    pub(super) async fn run_heartbeat(&self) -> CloseReason {
        let mut silent_beats = 0;
        let mut peer_silent_beats = 0;
        let mut warm_up_beats = WARM_UP_BEATS;
        loop {
            let last_received_us = self.last_received_us.load(Ordering::Relaxed);
            let peer_bytes = self.meters.received.total_bytes();
            self.ping();
            self.env.clock.sleep(self.beat()).await;
            if self.last_received_us.load(Ordering::Relaxed) == last_received_us {
                silent_beats += 1;
                let is_peer_silent = self.meters.received.total_bytes() == peer_bytes;
                peer_silent_beats = if is_peer_silent { peer_silent_beats + 1 } else { 0 };
            } else {
                (silent_beats, peer_silent_beats) = (0, 0);
                warm_up_beats = warm_up_beats.saturating_sub(1);
                if warm_up_beats == 0 {
                    self.wait_while_idle().await;
                }
            }
            let beats_max = self.timing.silent_beats_max();
            if peer_silent_beats >= beats_max || silent_beats >= beats_max.saturating_mul(STALL_FACTOR) {
                return CloseReason::Silent(self.silence());
            }
        }
    }

    /// Queues a ping, to which the peer always replies.
    pub(crate) fn ping(&self) {
        let number = self.now_us();
        self.queue.push(|waiting| waiting.ping = Some(number));
    }

    /// Signals that a request is being sent or received. Does nothing unless `side` is this end of the connection.
    pub(super) fn signal_request(&self, side: Side) {
        if self.side == side {
            self.requested.notify_one();
        }
    }

    /// Whether pings can be skipped now.
    pub(super) fn is_idle(&self) -> bool {
        self.window.is_empty() && !self.is_receiving.load(Ordering::Relaxed)
    }

    /// Returns when the next ping is due.
    async fn wait_while_idle(&self) {
        if !self.is_idle() {
            return;
        }
        let mut due = self.idle_timer();
        while self.is_idle() {
            tokio::select! {
                biased;
                () = &mut due => {
                    if self.side == Side::Dialer || self.silence() > 2 * IDLE_INTERVAL {
                        return;
                    }
                    due = self.idle_timer();
                }
                // Most calls finish before the next beat, and need no ping.
                () = self.requested.notified() => self.first_beat_after(Duration::ZERO).await,
            }
        }
    }

    /// Expires after 0.75 to 1.25 idle intervals, so that connections that were opened together drift apart.
    fn idle_timer(&self) -> Boxed<'static, ()> {
        let percent = 75 + (self.env.random_u64() % 51) as u32;
        self.first_beat_after(IDLE_INTERVAL * percent / 100)
    }

    fn first_beat_after(&self, delay: Duration) -> Boxed<'static, ()> {
        let clock = &self.env.clock;
        clock.sleep(delay + until_tick(clock.monotonic() + delay, self.beat()))
    }

    fn beat(&self) -> Duration {
        Duration::from_millis(self.timing.heartbeat_interval_ms)
    }
}

#[cfg(test)]
mod tests {
    use trellis_env::simulation::Simulation;

    use super::*;
    use crate::frame::Frame;
    use crate::{Lane, Message, Timing};

    const MINUTE: Duration = Duration::from_secs(60);

    fn connection(simulation: &Simulation, side: Side) -> Connection {
        Connection::new(simulation.node("node").env(), Lane::Control, Timing::default(), side, Default::default())
    }

    /// Responds to every batch for `duration`, and returns the number of batches.
    async fn respond(connection: &Connection, duration: Duration) -> u32 {
        let mut batches = 0;
        let responding = async {
            while connection.queue.next(connection.share()).await.is_some() {
                batches += 1;
                connection.env.clock.sleep(Duration::from_millis(5)).await;
                connection.record_activity();
            }
        };
        connection.env.timeout(duration, responding).await.unwrap_err();
        batches
    }

    /// Runs `peer` while the heartbeat keeps the connection open.
    async fn while_open<T>(connection: &Connection, peer: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            close_reason = connection.run_heartbeat() => panic!("{close_reason}"),
            result = peer => result,
        }
    }

    #[test]
    fn idle_pings_are_rare() {
        Simulation::run(1, |simulation| async move {
            let connection = connection(&simulation, Side::Dialer);
            let pings = while_open(&connection, respond(&connection, MINUTE)).await;
            assert!((WARM_UP_BEATS + 1..=WARM_UP_BEATS + 2).contains(&pings), "{pings} pings");
        });
    }

    #[test]
    fn listener_pings_at_every_beat_during_a_partial_frame() {
        Simulation::run(2, |simulation| async move {
            let listener = connection(&simulation, Side::Listener);
            let peer = async {
                assert_eq!(respond(&listener, MINUTE).await, WARM_UP_BEATS);
                listener.is_receiving.store(true, Ordering::Relaxed);
                listener.signal_request(Side::Listener);
                assert!(respond(&listener, MINUTE).await >= 145);
            };
            while_open(&listener, peer).await;
        });
    }

    #[test]
    fn silent_peer_is_detected_soon_after_a_call_and_eventually_without_one() {
        Simulation::run(3, |simulation| async move {
            for (side, has_call, within_s) in
                [(Side::Dialer, true, 3), (Side::Dialer, false, 41), (Side::Listener, false, 101)]
            {
                let connection = connection(&simulation, side);
                let silent_peer = async {
                    respond(&connection, Duration::from_secs(5)).await;
                    let number = 0;
                    let message = Message::default();
                    let _credit = has_call.then(|| connection.window.claim(&message).unwrap());
                    if has_call {
                        connection.send(Frame::Request { number, message }, None);
                    }
                    simulation.sleep(Duration::from_secs(within_s)).await;
                };
                tokio::select! {
                    biased;
                    close_reason = connection.run_heartbeat() => assert!(matches!(close_reason, CloseReason::Silent(_))),
                    () = silent_peer => panic!("the {side:?} is still connected after {within_s} s"),
                }
            }
        });
    }
}
