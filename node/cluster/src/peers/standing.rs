//! What nodes tell each other about themselves, and whether they are trusted for it.
//!
//! A node greets every known peer periodically, and reports its commit position, which the peer remembers. A node that restarts
//! without a commit that a peer remembers runs on an older copy of its disk, and never serves again
//! ([`trellis_spec::incarnation`]). Until a peer has welcomed this life of a node, the node does not serve that peer. It serves its
//! own requests only once those that have welcomed it form a majority with it in every active layout. Nodes without a role greet
//! and are welcomed too, but no node waits for them. Commits after the last greeting are not covered.
//!
//! The reply to a greeting also contains the sender's clock, for the [`CheckedClock`], and whether the sender is serving clients,
//! so that other nodes can throttle their copying.

pub mod rotation;
mod trust;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use trellis_env::Env;
use trellis_env::seeded::{NodeFlaw, lacks};
use trellis_env::tags::message::GREETING;
use trellis_link::{Lane, Message, Network, PeerId};
use trellis_spec::date::Trust;

use super::clock::CheckedClock;
use super::logs::{Greeting, PeerLogs, locked};
use super::refusal::Refusal;
use crate::changes::Signal;
use crate::common::limits::Limits;
use crate::wire::{decode, encode};
use rotation::Greeter;

/// How long an answer to a greeting is waited for, and a request for the welcome of its sender.
const PATIENCE: Duration = Duration::from_secs(2);
/// Clients that were served this long ago are about to come again.
const CLIENTS_STAY: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Greeted {
    /// What is remembered of an earlier life, if this one does not have it.
    missing: Option<u64>,
    /// The clock of the one who answers.
    wall_us: u64,
    /// It served clients a moment ago.
    is_serving: bool,
}

/// Who this node is in this life.
#[derive(Debug, Clone)]
pub struct Life {
    /// Where its log ended when it was opened.
    pub opened_at: u64,
    /// Those who are to welcome it.
    pub peers: Vec<PeerId>,
    /// What it remembers of them.
    pub peer_logs: Arc<Mutex<PeerLogs>>,
}

/// Whether the peers trust this node, and it its clock.
pub struct Standing {
    env: Env,
    life: u64,
    /// Whether this life is the last one in the history of starts.
    is_tracked: bool,
    opened_at: u64,
    peer_logs: Arc<Mutex<PeerLogs>>,
    clock: Arc<CheckedClock>,
    now: Mutex<Now>,
    /// A peer welcomed this life, or refused it, or others are to welcome it.
    news: Signal,
    /// How greetings go out, once they do.
    greeter: OnceLock<Greeter>,
    /// The peers that are greeted, each with a signal that triggers its next greeting.
    greeted: Mutex<BTreeMap<PeerId, Arc<Notify>>>,
    /// When this node last served a client, and when it last heard that another one did.
    served: Moment,
    others_served: Moment,
}

/// A moment in monotonic time; at first long ago.
#[derive(Default)]
pub(crate) struct Moment(AtomicU64);

impl Moment {
    pub(crate) fn is(&self, now: Duration) {
        self.0.store(as_us(now).saturating_add(1), Ordering::Relaxed);
    }

    pub(crate) fn was_within(&self, span: Duration, now: Duration) -> bool {
        let at_us = self.0.load(Ordering::Relaxed);
        at_us > 0 && as_us(now).saturating_sub(at_us) < as_us(span)
    }
}

#[derive(Debug, Default)]
pub struct Now {
    /// The others of each active layout.
    sets: Vec<Vec<PeerId>>,
    /// Whether `sets` is from the active layouts, rather than from the initial one.
    knows_layouts: bool,
    /// The union of `sets`.
    others: BTreeSet<PeerId>,
    /// Those who welcomed this life.
    welcomes: BTreeSet<PeerId>,
    /// Whether they and this node are a majority of each active layout. It is cached because every request checks it.
    pub has_majority: bool,
    /// Why this node must not serve, if so.
    refused: Refusal,
}

impl Now {
    pub fn depend_on(&mut self, sets: Vec<Vec<PeerId>>) {
        self.others = sets.iter().flatten().copied().collect();
        self.sets = sets;
        self.count_welcomes();
    }

    /// Returns whether the welcome is new.
    pub fn add_welcome(&mut self, peer: PeerId) -> bool {
        let is_new = self.welcomes.insert(peer);
        if is_new {
            self.count_welcomes();
        }
        is_new
    }

    fn count_welcomes(&mut self) {
        let is_majority = |set: &Vec<PeerId>| {
            let welcomed = set.iter().filter(|peer| self.welcomes.contains(peer));
            welcomed.count() >= set.len().div_ceil(2)
        };
        self.has_majority = self.sets.iter().all(is_majority);
    }
}

impl Standing {
    /// The standing of a node that does not record its start, like an earlier release. Prefer [`Standing::tracked`].
    pub fn new(env: Env, life: Life, limits: &Limits) -> Arc<Self> {
        let incarnation = env.random_u64();
        Self::begin(env, life, incarnation, false, limits)
    }

    fn begin(env: Env, life: Life, incarnation: u64, is_tracked: bool, limits: &Limits) -> Arc<Self> {
        let Life {
            opened_at,
            peers,
            peer_logs,
        } = life;
        let refused = trust::recorded_refusal(&locked(&peer_logs));
        if let Some(why) = refused.why() {
            tracing::error!("{why}");
        }
        let mut now = Now {
            refused,
            ..Now::default()
        };
        let clock = CheckedClock::new(
            env.clone(),
            limits.clock_skew_max_ms.saturating_mul(1000),
            peers.clone(),
        );
        now.depend_on(vec![peers]);
        Arc::new(Standing {
            life: incarnation,
            is_tracked,
            env,
            opened_at,
            peer_logs,
            clock,
            now: Mutex::new(now),
            news: Signal::default(),
            greeter: OnceLock::new(),
            greeted: Mutex::default(),
            served: Moment::default(),
            others_served: Moment::default(),
        })
    }

    /// From now on these are to welcome the node: the others of each active layout.
    pub fn depend_on(self: &Arc<Self>, sets: Vec<Vec<PeerId>>) {
        let all: BTreeSet<PeerId> = sets.iter().flatten().copied().collect();
        self.clock.set_voters(sets.clone());
        self.now().depend_on(sets);
        self.now().knows_layouts = true;
        self.prune_history();
        self.news.changed();
        self.peer_logs().need(all.clone());
        self.meet(all);
    }

    /// Why this node must not serve, if so.
    pub fn refused(&self) -> Option<Arc<str>> {
        self.now().refused.why()
    }

    /// Whether it must not serve because another process runs with a copy of its data folder.
    pub fn is_copied(&self) -> bool {
        self.now().refused.is_copied()
    }

    /// Whether it must not serve.
    pub(crate) fn is_refused(&self) -> bool {
        self.now().refused.is_some()
    }

    /// A client is being served.
    pub(crate) fn note_client(&self) {
        self.served.is(self.env.clock.monotonic());
    }

    /// Do other nodes serve clients now, as far as they said?
    pub(crate) fn others_serve(&self) -> bool {
        // In a large cluster, the one peer that serves clients is greeted only once per rotation.
        let span = 2 * CLIENTS_STAY + self.rotation_delay();
        self.others_served.was_within(span, self.env.clock.monotonic())
    }

    /// By how many microseconds the clocks of most peers are ahead of this node's (negative: behind), if by so much that
    /// it must coordinate no writes.
    pub fn clock_differs_us(&self) -> Option<i64> {
        let Trust::Outvoted(by_us) = self.clock.dates().trust else {
            return None;
        };
        Some(by_us)
    }

    /// This node's clock, checked against those of its peers.
    pub fn clock(&self) -> &Arc<CheckedClock> {
        &self.clock
    }

    /// Waits a while for the welcome of a peer. Says whether it may be answered.
    pub async fn is_welcome_at(&self, peer: PeerId) -> bool {
        let is_welcome = |now: &Now| now.welcomes.contains(&peer);
        self.greet_if_unwelcome(peer);
        self.wait(is_welcome).await
    }

    /// Waits a while for enough welcomes. Says whether this node may count its own answers.
    pub async fn is_welcome(&self) -> bool {
        self.wait(|now| now.has_majority).await
    }

    async fn wait(&self, is_welcome: impl Fn(&Now) -> bool) -> bool {
        let is_decided = |now: &Now| now.refused.is_some() || is_welcome(now);
        let decided = async {
            let mut news = self.news.subscribe();
            while !is_decided(&self.now()) {
                news.changed().await;
            }
        };
        let says_yes = |now: &Now| !now.refused.is_some() && is_welcome(now);
        if says_yes(&self.now()) {
            return true;
        }
        if !is_decided(&self.now()) {
            // When that takes too long, the answer below is no.
            let _ = Box::pin(self.env.timeout(PATIENCE, decided)).await;
        }
        says_yes(&self.now())
    }

    /// The reply to a message, if it is a greeting or the query that precedes one.
    pub fn answer(&self, from: PeerId, message: &Message) -> Option<Message> {
        if let Some(reply) = self.answer_recall(from, message) {
            return Some(reply);
        }
        let greeting: Greeting = decode(message.head.strip_prefix(&[GREETING])?).ok()?;
        self.greet_if_unwelcome(from);
        let missing = self.peer_logs().judge(from, &greeting);
        let missing = missing.filter(|_| !lacks(NodeFlaw::OldCopyUnnoticed));
        if let Some(missing) = missing {
            let ends_at = greeting.opened_at;
            tracing::error!(
                peer = %from, ends_at, remembered = missing,
                "a peer restarted with an older copy of its data directory"
            );
        }
        let greeted = Greeted {
            missing,
            wall_us: self.env.clock.wall_us(),
            is_serving: self.served.was_within(CLIENTS_STAY, self.env.clock.monotonic()),
        };
        Some(Message {
            head: encode(&greeted),
            body: Bytes::new(),
        })
    }

    async fn greet_once(&self, network: Arc<dyn Network>, peer: PeerId, commits: u64) -> Option<()> {
        let greeting = Greeting {
            life: self.life,
            opened_at: self.opened_at,
            commits,
        };
        let mut head = BytesMut::from(&[GREETING][..]);
        head.put(encode(&greeting));
        let message = Message {
            head: head.freeze(),
            body: Bytes::new(),
        };
        let sent = self.env.clock.monotonic();
        let calling = network.call(peer, Lane::Control, message);
        // Nobody waits for this call, so it must not keep the network up.
        drop(network);
        let called = self.env.timeout(PATIENCE, calling).await;
        let greeted: Option<Greeted> = called
            .ok()
            .and_then(Result::ok)
            .and_then(|answer| decode(&answer.head).ok());
        let wall_us = greeted.as_ref().map(|greeted| greeted.wall_us);
        self.clock.on_reply(peer, sent, wall_us);
        if greeted.as_ref().is_some_and(|greeted| greeted.is_serving) {
            self.others_served.is(self.env.clock.monotonic());
        }
        match greeted?.missing {
            Some(missing) => self.record_and_refuse(peer, missing).await,
            None => self.welcome(peer),
        }
        Some(())
    }

    fn now(&self) -> MutexGuard<'_, Now> {
        // What a panicking holder left is whole.
        self.now.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn peer_logs(&self) -> MutexGuard<'_, PeerLogs> {
        locked(&self.peer_logs)
    }
}

pub(crate) fn as_us(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
