//! Whose turn it is: the changes of a key are told in the order in which they were made, whatever nodes they went through.
//!
//! Before a node tells of a change it asks the others whether an older one of the key waits there
//! ([`trellis_spec::events`]). One that does not answer is waited for a while, and then no more until it answers again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use futures_util::future::join_all;
use trellis_env::Boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::events::{Answer, Turn};
use trellis_spec::quorum::NodeId;

use super::notes::{Asked, made};
use super::queue::{Queue, Queued, number_of};

/// A node that has not answered for so long keeps nobody waiting, and is asked only now and then.
const SILENT_MAX_MS: u64 = 10_000;
const ASK_SILENT_EVERY_MS: u64 = 5_000;

/// The nodes of the cluster.
pub trait Nodes: Send + Sync {
    /// This one.
    fn me(&self) -> NodeId;
    /// All that may have events, this one too.
    fn all(&self) -> Vec<NodeId>;
    /// Asks another.
    fn ask<'a>(&'a self, node: NodeId, asked: &'a [Asked]) -> Boxed<'a, Heard>;
}

/// What came of asking a node.
pub enum Heard {
    /// An answer to each question.
    Answers(Vec<Answer>),
    /// Its program is older, and does not know the question.
    Unable,
    /// Nothing came.
    Nothing,
}

/// The nodes of the cluster, and which of them are not responding. Shared by all buckets, so that each does not have to wait
/// for the same timeout.
pub(super) struct Peers {
    nodes: Arc<dyn Nodes>,
    silent: Mutex<BTreeMap<NodeId, Silence>>,
}

/// The oldest queued events of one bucket, and the nodes that still have to be queried for each.
pub struct Turns<'a> {
    peers: &'a Peers,
    turns: BTreeMap<Bytes, Turn>,
}

/// Of a node that does not answer, in milliseconds since the Unix epoch.
struct Silence {
    since_ms: u64,
    asked_ms: u64,
}

impl<'a> Turns<'a> {
    pub(super) fn new(peers: &'a Peers) -> Self {
        Turns {
            peers,
            turns: BTreeMap::new(),
        }
    }

    /// The events of the batch that may be delivered now. Those of one key must be sent in the returned order.
    pub(super) async fn come(&mut self, queue: &Queue, webhook: &str, batch: Vec<Queued>) -> Vec<Queued> {
        self.ask(queue, webhook, &batch).await;
        let mut later = BTreeSet::new();
        let has_come = |queued: &Queued| {
            let object = &queued.waiting.event.key;
            let has_come = !later.contains(object) && self.turns.get(&queued.key).is_none_or(Turn::has_come);
            if !has_come {
                later.insert(object.clone());
            }
            has_come
        };
        batch.into_iter().filter(has_come).collect()
    }

    async fn ask(&mut self, queue: &Queue, webhook: &str, batch: &[Queued]) {
        let peers = self.peers;
        let (me, all) = (peers.nodes.me(), peers.nodes.all());
        let mut known = std::mem::take(&mut self.turns);
        let mut questions: BTreeMap<NodeId, (Vec<Bytes>, Vec<Asked>)> = BTreeMap::new();
        for Queued { key, waiting, .. } in batch {
            let event = &waiting.event;
            let turn = known.remove(key);
            let turn = turn.unwrap_or_else(|| Turn::new::<NodeRules>(made(event), me, all.iter().copied()));
            for (node, question) in turn.questions() {
                let (keys, asked) = questions.entry(node).or_default();
                keys.push(key.clone());
                asked.push(Asked::of(webhook, event, question));
            }
            self.turns.insert(key.clone(), turn);
        }
        let in_hand = batch.iter().map(|queued| number_of(&queued.key)).collect();
        let now_ms = queue.env.clock.wall_us() / 1000;
        let asking = questions.into_iter().map(|(node, (keys, asked))| {
            let (nodes, in_hand) = (&peers.nodes, &in_hand);
            let is_given_up = peers
                .silent()
                .get(&node)
                .is_some_and(|silence| silence.is_given_up(now_ms));
            async move {
                let heard = match (node == me, is_given_up) {
                    (true, _) => Heard::Answers(queue.answer(&asked, in_hand)),
                    (false, true) => Heard::Unable,
                    (false, false) => nodes.ask(node, &asked).await,
                };
                (node, keys, heard)
            }
        });
        let asking: Vec<_> = asking.collect();
        for (node, keys, heard) in join_all(asking).await {
            let answers = peers.judge(node, heard, keys.len(), now_ms);
            for (key, answer) in keys.iter().zip(answers) {
                if let Some(turn) = self.turns.get_mut(key) {
                    turn.hear(node, answer);
                }
            }
        }
    }
}

impl Peers {
    pub(super) fn new(nodes: Arc<dyn Nodes>) -> Self {
        Peers {
            nodes,
            silent: Mutex::default(),
        }
    }

    fn silent(&self) -> MutexGuard<'_, BTreeMap<NodeId, Silence>> {
        self.silent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What counts as the answers of a node; none while it is waited for.
    fn judge(&self, node: NodeId, heard: Heard, asked: usize, now_ms: u64) -> Vec<Answer> {
        match heard {
            Heard::Answers(answers) if answers.len() == asked => {
                self.silent().remove(&node);
                answers
            }
            Heard::Unable => vec![Answer::Clear; asked],
            Heard::Answers(_) | Heard::Nothing => {
                let mut silent = self.silent();
                let silence = silent.entry(node).or_insert(Silence {
                    since_ms: now_ms,
                    asked_ms: now_ms,
                });
                silence.asked_ms = now_ms;
                match silence.is_long(now_ms) {
                    true => vec![Answer::Clear; asked],
                    false => Vec::new(),
                }
            }
        }
    }
}

impl Silence {
    fn is_long(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.since_ms) >= SILENT_MAX_MS
    }

    /// It need not be asked now.
    fn is_given_up(&self, now_ms: u64) -> bool {
        self.is_long(now_ms) && now_ms.saturating_sub(self.asked_ms) < ASK_SILENT_EVERY_MS
    }
}
