//! An anti-entropy comparison: digests, a repair of the leaves that differ, and the fences of a quorum.
//!
//! A digest is divided into *leaves*. A finished comparison *renews* the replica's ledger, which records that the
//! replica was up to date when the comparison started.
//!
//! [`shards`](crate::worlds::shards) defines *ledger*.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use trellis_spec::digest::comparison::{Comparison, DigestScope, Roots, Summary};
use trellis_spec::digest::leaves::{Leaf, LeafSet, Tree};
use trellis_spec::local::{Fences, Ledger};
use trellis_spec::quorum::NodeId;
use trellis_spec::shard::Fence;
use trellis_spec::stamp::Stamp;

use crate::worlds::rules::MutantRules;
use crate::worlds::shards::actor::{Event, StepContext, is_quorum, shard_id};
use crate::worlds::shards::repair::Repair;
use crate::worlds::shards::replica::{Call, Replica, Reply};
use crate::worlds::shards::slot::Slot;

const GATE_KEY: &[u8] = b"g";
/// The digests of a comparison during a purge, if every tombstone is old.
const WITHOUT_TOMBSTONES: DigestScope = DigestScope::Values { tombstones_since_us: u64::MAX };

/// The smallest scope of digests with which a comparison renews a ledger. Other comparisons need no model, because they
/// are ordinary repairs.
fn weakest_digests() -> DigestScope {
    if Ledger::is_renewed_by::<MutantRules>(WITHOUT_TOMBSTONES) { WITHOUT_TOMBSTONES } else { DigestScope::ALL_ROWS }
}

/// A comparison that one replica is running.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Comparer {
    replica: usize,
    shard: usize,
    started_ms: u64,
    differing: LeafSet,
    phase: Phase,
}

/// The progress of a comparison.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Phase {
    Digests(BTreeMap<NodeId, Summary>),
    Repairing(Box<Repair>),
    /// Reading the fences, with the replicas that have replied and their newest fence.
    Fences(BTreeSet<NodeId>, Fences),
}

impl Replica {
    /// The digest of the rows, the fence and the gate. It does not cover promises.
    pub(in crate::worlds::shards) fn tree(&self, scope: DigestScope) -> Tree {
        let rows = self.rows().filter_map(|(row, cell)| {
            let accepted = cell.accepted.as_ref()?;
            let is_covered = accepted.content.live().is_some() || scope != WITHOUT_TOMBSTONES;
            is_covered.then(|| (row.stored_key(self.shard), accepted.ballot))
        });
        let fence = self.fence.as_ref().map(|fence| (Fence::key(fence.shard), fence.ballot()));
        let gate = (self.gate.ballot != Stamp::ZERO).then(|| (GATE_KEY.to_vec(), self.gate.ballot));
        let mut tree = Tree::default();
        for (key, ballot) in rows.chain(fence).chain(gate) {
            tree.add(&key, &[&ballot.time.to_be_bytes(), &ballot.by.0.to_be_bytes()]);
        }
        tree
    }
}

impl Comparer {
    pub(in crate::worlds::shards) fn new(context: &mut StepContext<'_>, replica: usize) -> Self {
        let local = &context.state.replicas[replica];
        context.endpoint.views[local.shard] = local.view;
        let shard = local.shard;
        let fences = local.fences();
        let comparer = Comparer {
            replica,
            shard,
            started_ms: context.state.now_ms(),
            differing: LeafSet::default(),
            phase: Phase::Digests(BTreeMap::new()),
        };
        comparer.ledger(context).start_comparison(comparer.started_ms, fences);
        comparer
    }

    pub(in crate::worlds::shards) fn repair(&self) -> Option<&Repair> {
        match &self.phase {
            Phase::Repairing(repair) => Some(repair),
            Phase::Digests(_) | Phase::Fences(..) => None,
        }
    }

    /// Handles an event, and returns whether the comparison has stopped.
    pub(in crate::worlds::shards) fn on(&mut self, context: &mut StepContext<'_>, event: Event) -> bool {
        let event = self.without_equal_leaves(event);
        match (&mut self.phase, event) {
            (_, Event::Crash | Event::NewView) => true,
            (_, Event::Start) => self.send(context, Call::Digest(weakest_digests())),
            (Phase::Digests(summaries), Event::Reply(from, Reply::Tree(tree))) => {
                let watermark = Stamp::ZERO;
                summaries.insert(from, Summary { tree, watermark });
                let summaries = summaries.clone();
                self.compare(context, &summaries, false)
            }
            (Phase::Digests(summaries), Event::Timeout) => {
                let summaries = summaries.clone();
                self.compare(context, &summaries, true)
            }
            (Phase::Repairing(repair), event) => {
                let is_last_step = repair.is_finishing() && matches!(event, Event::Advance);
                let synced = context.state.replicas[self.replica].synced;
                let has_stopped = repair.on(context, event);
                if !is_last_step {
                    return has_stopped;
                }
                // A repair of some leaves does not replace a layout sync.
                Arc::make_mut(&mut context.state.replicas[self.replica]).synced = synced;
                self.read_fences(context)
            }
            (Phase::Fences(replied, newest), Event::Reply(from, Reply::Fence(fence))) => {
                replied.insert(from);
                if let Some(fence) = fence {
                    let version = newest.entry(fence.shard).or_default();
                    *version = fence.version.max(*version);
                }
                let newest = newest.clone();
                is_quorum(context.sets(self.shard), |node| replied.contains(&node)) && self.finish(context, &newest)
            }
            _ => false,
        }
    }

    /// Restricts a reply to the repair to the leaves that differ.
    fn without_equal_leaves(&self, mut event: Event) -> Event {
        let differs = |key: &[u8]| self.differing.has(Leaf::of(key));
        if let Event::Reply(_, Reply::Page(page)) = &mut event {
            page.rows.retain(|(slot, _)| match slot {
                Slot::Fence => differs(&Fence::key(shard_id(self.shard))),
                Slot::Gate => differs(GATE_KEY),
                Slot::Object(row) => differs(&row.stored_key(self.shard)),
            });
        }
        event
    }

    fn compare(
        &mut self,
        context: &mut StepContext<'_>,
        summaries: &BTreeMap<NodeId, Summary>,
        has_timed_out: bool,
    ) -> bool {
        let comparison =
            Comparison { me: context.world.partitions[self.shard].node(self.replica), sets: context.sets(self.shard) };
        let roots = summaries.iter().map(|(node, summary)| (*node, summary.tree.root()));
        let differing = match comparison.evaluate_roots(&roots.collect(), |_| has_timed_out) {
            Roots::Open => return false,
            Roots::TooFew => return true,
            Roots::Alike => return self.finish(context, &Fences::new()),
            Roots::Differing => comparison.suspect_leaves(summaries),
        };
        self.differing = differing.expect("a quorum has replied");
        if self.differing.is_empty() {
            return self.read_fences(context);
        }
        let mut repair = Repair::new(context, self.replica);
        let has_stopped = repair.on(context, Event::Start);
        self.phase = Phase::Repairing(Box::new(repair));
        has_stopped
    }

    fn read_fences(&mut self, context: &mut StepContext<'_>) -> bool {
        self.phase = Phase::Fences(BTreeSet::new(), Fences::new());
        self.send(context, Call::ReadFence)
    }

    fn send(&self, context: &mut StepContext<'_>, call: Call) -> bool {
        let nodes = context.sets(self.shard).members();
        context.send(self.shard, &nodes, None, call);
        false
    }

    fn finish(&self, context: &mut StepContext<'_>, newest: &Fences) -> bool {
        let now_ms = context.state.now_ms();
        (self.ledger(context)).finish_comparison::<MutantRules>(self.started_ms, now_ms, self.differing, newest);
        true
    }

    fn ledger<'a>(&self, context: &'a mut StepContext<'_>) -> &'a mut Ledger {
        let replica = Arc::make_mut(&mut context.state.replicas[self.replica]);
        Arc::make_mut(replica.ledger.get_or_insert_default())
    }
}
