//! Finds the [relays](super) to the peers that have no direct connection.
//!
//! A node queries the peers that it has dialed, quickly after every change and then less and less often. Slow queries
//! do not delay a peer that returns: it has a change of its own, and its incoming connection is a change for this
//! node. Nothing is sent while all peers are connected directly.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::watch;
use trellis_locks::Mutex;

use super::report::Reporter;
use super::{REPLY_TIMEOUT, Request};
use crate::mesh::Shared;
use crate::roster::{Peer, Roster, Route};
use crate::{Lane, PeerId};

/// The interval between two rounds of queries doubles from the first of these to the second.
const INTERVAL_MIN: Duration = Duration::from_millis(250);
const INTERVAL_MAX: Duration = Duration::from_secs(30);
/// The maximum number of queries in one round. Further candidates are queried in the next rounds.
const QUERIES_MAX: usize = 16;

/// The lanes that need a relay, and the relays that have been found.
#[derive(Default)]
pub(crate) struct Relays {
    needs: Mutex<BTreeSet<(PeerId, Lane)>>,
    /// For each relay, the peers that it has offered to connect to.
    offers: watch::Sender<BTreeMap<PeerId, BTreeSet<PeerId>>>,
}

/// Keeps the search for relays to a peer running until it is dropped.
pub(super) struct Need<'a> {
    relays: &'a Relays,
    lane: (PeerId, Lane),
}

impl Drop for Need<'_> {
    fn drop(&mut self) {
        self.relays.needs.lock().remove(&self.lane);
    }
}

impl Relays {
    pub(super) fn need(&self, roster: &Roster, peer: PeerId, lane: Lane) -> Need<'_> {
        let lane = (peer, lane);
        self.needs.lock().insert(lane);
        roster.changed();
        Need { relays: self, lane }
    }

    /// The peers that have a lane without a direct connection.
    pub(super) fn indirect_peers(&self) -> BTreeSet<PeerId> {
        self.needs.lock().iter().map(|(peer, _)| *peer).collect()
    }

    /// The known relays to a peer.
    pub(super) fn to(&self, peer: PeerId) -> BTreeSet<PeerId> {
        let offers = self.offers.borrow();
        let matching = offers.iter().filter(|(_, peers)| peers.contains(&peer));
        matching.map(|(relay, _)| *relay).collect()
    }

    /// Waits until there are relays to a peer, and returns them.
    pub(super) async fn wait_for(&self, peer: PeerId) -> BTreeSet<PeerId> {
        let mut changes = self.offers.subscribe();
        loop {
            let relays = self.to(peer);
            if !relays.is_empty() {
                return relays;
            }
            // The channel cannot close while `self` exists.
            let _ = changes.changed().await;
        }
    }
}

/// The state of the connections, as far as a change in it calls for new queries.
#[derive(Default, PartialEq, Eq)]
struct Situation {
    /// For each peer without a direct connection: its relay, and whether it has an incoming connection.
    indirect: BTreeMap<PeerId, (Option<PeerId>, bool)>,
    /// The peers that this node has dialed.
    candidates: Vec<PeerId>,
}

impl Situation {
    fn of(shared: &Shared) -> Self {
        let describe = |id: PeerId| {
            let relay = shared.roster.get(id).and_then(|peer| peer.relay(Lane::Control));
            (id, (relay, shared.incoming.control(id).is_some()))
        };
        let indirect: BTreeMap<_, _> = shared.relays.indirect_peers().into_iter().map(describe).collect();
        if indirect.is_empty() {
            return Situation::default();
        }
        let is_candidate = |peer: &Arc<Peer>| matches!(peer.route(Lane::Control), Some(Route::Dialed(_)));
        let candidates = shared.roster.all().into_iter().filter(is_candidate);
        Situation { indirect, candidates: candidates.map(|peer| peer.id).collect() }
    }
}

/// Keeps the relays up to date, and reports the relayed connections, until the node shuts down.
pub(crate) async fn run(shared: Arc<Shared>) {
    shared.finish.run_until_cancelled(search(&shared)).await;
}

async fn search(shared: &Shared) {
    let clock = &shared.env.clock;
    let mut changes = shared.roster.subscribe();
    let mut situation = Situation::default();
    let mut reporter = Reporter::default();
    let mut interval = INTERVAL_MIN;
    let mut due = Duration::ZERO;
    let mut rounds = 0;
    loop {
        changes.mark_unchanged();
        let current = Situation::of(shared);
        if current != situation {
            (situation, interval, due) = (current, INTERVAL_MIN, Duration::ZERO);
            let offers = &shared.relays.offers;
            offers.send_modify(|offers| offers.retain(|relay, _| situation.candidates.contains(relay)));
        }
        let candidates = &situation.candidates;
        let count = situation.candidates.len();
        if count > 0 && clock.monotonic() >= due {
            let selected = (0..count.min(QUERIES_MAX)).map(|index| candidates[(rounds * QUERIES_MAX + index) % count]);
            let request = Request::Query(situation.indirect.keys().copied().collect());
            let queries: Vec<_> = selected.map(|relay| query(shared, relay, &request)).collect();
            join_all(queries).await;
            (due, interval, rounds) = (clock.monotonic() + interval, INTERVAL_MAX.min(2 * interval), rounds + 1);
        }
        let is_reported = reporter.send(shared).await;
        // This pause also limits the work while many connections change.
        clock.sleep(INTERVAL_MIN).await;
        if is_reported {
            tokio::select! {
                biased;
                _ = changes.changed() => {}
                () = clock.sleep(due.saturating_sub(clock.monotonic())), if count > 0 => {}
            }
        }
    }
}

/// Updates the offer of one relay. Without a reply, the previous offer remains until the connection fails.
async fn query(shared: &Shared, relay: PeerId, request: &Request) -> Option<()> {
    let call = super::call(shared.roster.get(relay)?.calling(Lane::Control)?, request);
    let reply = shared.env.timeout(REPLY_TIMEOUT, call).await.ok()??;
    let peers: BTreeSet<PeerId> = postcard::from_bytes(&reply).ok()?;
    let offers = &shared.relays.offers;
    offers.send_if_modified(|offers| offers.insert(relay, peers.clone()).unwrap_or_default() != peers);
    Some(())
}
