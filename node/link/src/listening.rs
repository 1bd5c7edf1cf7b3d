//! Answers those who dial: strangers are turned away; who proves the cluster's secret is served, known or not.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use crate::connection::{Ending, Side};
use crate::handshake::{self, Caller, HandshakeError, Stream};
use crate::mesh::Shared;
use crate::serving::Serving;
use crate::{Lane, PeerId, discovery, joining};

/// Handshakes under way. A peer that connects when there are more is turned away at once.
const HANDSHAKES_MAX: usize = 256;

/// Connections that are served. Anybody who knows the secret could make a key for each.
const GUESTS_MAX: usize = 4_096;

/// Pause after the operating system refused a connection, most likely for want of file descriptors.
const ACCEPT_RETRY_MS: u64 = 100;

/// At most one line about strangers in so much time.
const REFUSAL_LOG_INTERVAL_MS: u64 = 1_000;

/// That a machine was refused for a reason is told again after so much time.
const REFUSAL_REPEATED_AFTER: Duration = Duration::from_secs(24 * 3600);

/// Refusals of which it is remembered that they were told.
const REFUSALS_TOLD_MAX: usize = 64;

/// The connections that peers dialed: one per peer and lane, the newest.
#[derive(Default)]
pub(crate) struct Guests {
    present: Mutex<BTreeMap<(PeerId, Lane), Arc<Guest>>>,
    refusals: Mutex<Refusals>,
}

/// One connection that a peer dialed.
struct Guest {
    stop: CancellationToken,
    from: IpAddr,
}

/// Keeps a flood of strangers out of the log.
#[derive(Default)]
struct Refusals {
    quiet_until: Duration,
    suppressed: u64,
    /// Who was refused, why, and when that was told, oldest first.
    told: VecDeque<(IpAddr, String, Duration)>,
}

/// Accepts connections until the node closes.
pub(crate) async fn listen(shared: Arc<Shared>, listener: TcpListener) {
    let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    loop {
        let accepted = tokio::select! {
            biased;
            () = shared.finish.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        match (accepted, Arc::clone(&handshakes).try_acquire_owned()) {
            (Ok((socket, from)), Ok(place)) => {
                shared
                    .env
                    .spawner
                    .spawn("answer", Box::pin(answer(Arc::clone(&shared), socket, from, place)));
            }
            (Ok((_, from)), Err(_)) => shared.guests.refused(&shared, from, "too many handshakes in progress"),
            (Err(error), _) => {
                tracing::warn!(%error, "cannot accept a connection");
                shared.env.clock.sleep(Duration::from_millis(ACCEPT_RETRY_MS)).await;
            }
        }
    }
}

async fn answer(shared: Arc<Shared>, socket: TcpStream, from: SocketAddr, place: OwnedSemaphorePermit) {
    let limit = Duration::from_millis(shared.timing.handshake_timeout_ms);
    let handshake = shared.handshaker.answer(socket);
    let answered = tokio::select! {
        biased;
        () = shared.stop.cancelled() => return,
        answered = shared.env.timeout(limit, handshake) => answered.unwrap_or(Err(HandshakeError::TimedOut)),
    };
    match answered {
        // It keeps its place among those that nobody knows yet.
        Ok(Caller::Stranger(id, stream)) => {
            let Some(host) = &shared.host else {
                return shared
                    .guests
                    .refused(&shared, from, "this node does not accept join requests");
            };
            let answered = shared.env.timeout(limit, joining::answer(&**host, id, stream)).await;
            if let Ok(Err(error)) = answered {
                shared
                    .guests
                    .refused(&shared, from, &format!("join request failed: {error}"));
            }
        }
        Ok(Caller::Discoverer(stream)) => {
            if let Some(announcement) = shared.host.as_ref().and_then(|host| host.announcement()) {
                // The caller retries if the reply is lost.
                let _ = shared.env.timeout(limit, discovery::reply(stream, &announcement)).await;
            }
        }
        Ok(Caller::Peer(id, lane, stream)) => {
            drop(place);
            match shared.guests.enter(&shared, id, lane, from.ip().to_canonical()) {
                Some(guest) => serve(&shared, id, &guest, lane, stream).await,
                None => shared.guests.refused(&shared, from, "too many open connections"),
            }
        }
        Ok(Caller::Misdirected) => shared.note_misdirected(from, true),
        Err(failure) => {
            if matches!(failure, HandshakeError::Refused(_)) {
                shared.note_misdirected(from, false);
            }
            shared.guests.refused(&shared, from, &failure.to_string());
        }
    }
}

async fn serve(shared: &Shared, peer: PeerId, guest: &Arc<Guest>, lane: Lane, stream: Stream) {
    let version = handshake::version(&stream);
    let connection = Arc::new(shared.connection(lane, version, Side::Listener));
    let serving = Serving::new(Arc::clone(&connection), peer, version, Arc::clone(&shared.service));
    let ending = connection
        .run(stream, &serving, &guest.stop, shared.finish.cancelled())
        .await;
    serving.close();
    shared.guests.leave(peer, lane, guest);
    shared.roster.changed();
    match ending {
        Ending::Violated(violation) => tracing::warn!(%peer, ?lane, %violation, "incoming peer connection closed"),
        Ending::Closed | Ending::Stopped | Ending::Silent(_) | Ending::Io(_) => {
            tracing::debug!(%peer, ?lane, %ending, "incoming peer connection closed");
        }
    }
}

impl Guests {
    /// Whether no peer is served.
    pub(crate) fn are_gone(&self) -> bool {
        self.present.lock().expect("no holder panics").is_empty()
    }

    /// A peer that dials again has given up the connection it had, even if the news of that is still on its way.
    fn enter(&self, shared: &Shared, id: PeerId, lane: Lane, from: IpAddr) -> Option<Arc<Guest>> {
        let stop = shared.stop.child_token();
        let guest = Arc::new(Guest { stop, from });
        let mut present = self.present.lock().expect("no holder panics");
        if present.len() >= GUESTS_MAX && !present.contains_key(&(id, lane)) {
            return None;
        }
        if let Some(before) = present.insert((id, lane), Arc::clone(&guest)) {
            before.stop.cancel();
        }
        drop(present);
        if let Some(peer) = shared.roster.get(id) {
            peer.arrivals.send_modify(|arrivals| *arrivals += 1);
        }
        Some(guest)
    }

    /// From where a peer dialed, if it has.
    pub fn seen_at(&self, peer: PeerId) -> Option<IpAddr> {
        let present = self.present.lock().expect("no holder panics");
        present.get(&(peer, Lane::Control)).map(|guest| guest.from)
    }

    fn leave(&self, peer: PeerId, lane: Lane, guest: &Arc<Guest>) {
        let mut present = self.present.lock().expect("no holder panics");
        if present
            .get(&(peer, lane))
            .is_some_and(|newest| Arc::ptr_eq(newest, guest))
        {
            present.remove(&(peer, lane));
        }
    }

    fn refused(&self, shared: &Shared, from: SocketAddr, reason: &str) {
        let now = shared.env.clock.monotonic();
        if let Some(suppressed) = self
            .refusals
            .lock()
            .expect("no holder panics")
            .speak(from.ip(), reason, now)
        {
            tracing::warn!(%from, reason, suppressed, "rejected a connection");
        }
    }
}

impl Refusals {
    /// How many refusals went suppressed, if it is time to say something.
    fn speak(&mut self, from: IpAddr, reason: &str, now: Duration) -> Option<u64> {
        self.told
            .retain(|(_, _, at)| now.saturating_sub(*at) < REFUSAL_REPEATED_AFTER);
        let mut told = self.told.iter();
        if now < self.quiet_until || told.any(|(who, why, _)| *who == from && why == reason) {
            self.suppressed += 1;
            return None;
        }
        if self.told.len() == REFUSALS_TOLD_MAX {
            self.told.pop_front();
        }
        self.told.push_back((from, reason.to_owned(), now));
        self.quiet_until = now + Duration::from_millis(REFUSAL_LOG_INTERVAL_MS);
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_refusals_is_one_line_per_interval() {
        let mut refusals = Refusals::default();
        let from = |tenth: u8| IpAddr::from([192, 0, 2, tenth]);
        let said: Vec<_> = (0..25)
            .filter_map(|tenth| refusals.speak(from(tenth), "no hello", Duration::from_millis(100 * u64::from(tenth))))
            .collect();
        assert_eq!(said, [0, 9, 9]);
    }

    #[test]
    fn who_comes_again_and_again_is_told_of_once_a_day() {
        let (mut refusals, from) = (Refusals::default(), IpAddr::from([192, 0, 2, 1]));
        let mut speak = |reason, minute: u64| refusals.speak(from, reason, Duration::from_secs(60 * minute));
        let said: Vec<_> = (0..1_442).filter_map(|minute| speak("another node", minute)).collect();
        assert_eq!(said, [0, 1_439]);
        assert_eq!(speak("another secret", 1_442), Some(1), "that is news");
    }
}
