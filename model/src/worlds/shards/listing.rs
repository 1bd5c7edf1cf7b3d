//! Listings, which continue from shard to shard, and the deletion of the bucket.
//!
//! [`shards`](crate::worlds::shards) defines *map*.
//!
//! A *suspect* is a row on which no quorum agrees, so it is read again.

use std::collections::BTreeSet;

use trellis_spec::gate::{
    Deletion, DeletionDecision, DeletionOutcome, DeletionStep, Emptiness, GateOutcome, SwapOutcome, may_decide,
};
use trellis_spec::listing::{Listing, ListingStep, Page, ReplyFilter};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Fetch, OpId, Read, ReadOutcome};
use trellis_spec::row::{BucketState, RowKey};
use trellis_spec::stamp::Stamp;

use super::actor::{Event, StepContext, is_quorum, shard_index};
use super::client::writer;
use super::replica::{Call, Reply, Row, Value};
use crate::operations::coordinator::Outcome;
use crate::operations::value::{Key, OpIndex};
use crate::worlds::rules::MutantRules;

/// A listing in progress.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Lister {
    reply_filter: ReplyFilter,
    /// The first key of the current page.
    from: RowKey,
    /// The end of the key range that the current page's shard serves.
    end: Option<RowKey>,
    objects: Vec<(Key, OpIndex)>,
    phase: Phase,
}

/// The progress of the current page.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Phase {
    Starting,
    Scanning(Listing<u8, Value, MutantRules>),
    /// Reading the first suspect.
    Reading(Page<u8, Value>, Read<Value, MutantRules>),
}

/// A deletion of the bucket in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Deleter {
    deletion: Deletion,
    /// The shards that have gates, according to the map at the start of the deletion.
    gates: Vec<usize>,
    /// The number of gates that are set, and the replicas that hold the next one.
    gates_set: usize,
    holders: BTreeSet<NodeId>,
    lister: Option<Lister>,
}

impl Lister {
    pub(super) fn new(reply_filter: ReplyFilter) -> Self {
        Lister { reply_filter, from: RowKey::new(), end: None, objects: Vec::new(), phase: Phase::Starting }
    }

    pub(super) fn on(&mut self, context: &mut StepContext<'_>, event: Event) -> Option<Outcome> {
        match (&mut self.phase, event) {
            (Phase::Reading(page, read), event) => {
                let key = page.suspects[0];
                let ReadOutcome::Found(found) = context.drive(read, Row::object(key), event)? else {
                    return Some(Outcome::Unknown);
                };
                page.resolve_suspect(&key, found);
                let page = page.clone();
                self.on_page(context, page)
            }
            (Phase::Scanning(listing), Event::Reply(from, Reply::Scanned(scanned))) => {
                match listing.on_scanned(from, scanned) {
                    ListingStep::Wait => None,
                    ListingStep::Overtaken => Some(Outcome::Unknown),
                    ListingStep::Done(page) => self.on_page(context, page),
                }
            }
            (_, Event::Start | Event::NewMap | Event::NewView) => self.scan(context),
            _ => None,
        }
    }

    fn scan(&mut self, context: &mut StepContext<'_>) -> Option<Outcome> {
        self.end = context.route(&self.from).scan_end::<MutantRules>().cloned();
        self.phase = Phase::Scanning(Listing::new(context.quorum(&self.from), self.reply_filter));
        context.send_by_key(&self.from, Call::Scan(self.from.clone()));
        None
    }

    fn on_page(&mut self, context: &mut StepContext<'_>, mut page: Page<u8, Value>) -> Option<Outcome> {
        let is_served = |key: &u8| self.end.as_deref().is_none_or(|end| Row::object(*key).key_name() < end);
        page.rows.retain(|key, _| is_served(key));
        page.suspects.retain(is_served);
        if let (ReplyFilter::All, Some(key)) = (self.reply_filter, page.suspects.first()) {
            let row = Row::object(*key);
            let mut read = Read::new(context.quorum(row.key_name()), Fetch::Full);
            context.start_attempt(&mut read, row, None);
            self.phase = Phase::Reading(page, read);
            return None;
        }
        if page.emptiness::<MutantRules>() == Emptiness::Live {
            let objects = page.rows.iter().filter_map(|(key, row)| Some((Key(*key), writer(Some(row))?)));
            self.objects.extend(objects);
        }
        let Some(next) = self.end.take() else {
            return Some(Outcome::Listed(self.objects.clone()));
        };
        self.from = next;
        self.scan(context)
    }
}

impl Deleter {
    pub(super) fn is_deciding(&self) -> bool {
        matches!(self.deletion, Deletion::Deciding(_))
    }

    pub(super) fn on(&mut self, context: &mut StepContext<'_>, event: Event) -> Option<Outcome> {
        let op_id = OpId([context.actor as u8 + 1; 16]);
        self.deletion = match (self.deletion.step(), event) {
            (DeletionStep::Claim, _) => {
                self.gates = context.map().gates().into_iter().map(shard_index).collect();
                let is_possible = context.state.bucket != BucketState::Deleted;
                let claimed = BucketState::Deleting { by: op_id, since_ms: 0 };
                self.deletion.on_swapped(swap(context, is_possible, claimed))
            }
            (DeletionStep::SetGate(_), Event::Reply(_, Reply::Done(false))) => {
                self.deletion.on_gate(GateOutcome::Newer)
            }
            (DeletionStep::SetGate(_), Event::Reply(from, _)) => {
                self.holders.insert(from);
                if !is_quorum(context.sets(self.gates[self.gates_set]), |node| self.holders.contains(&node)) {
                    return None;
                }
                self.gates_set += 1;
                if self.gates_set == self.gates.len() { self.deletion.on_gate(GateOutcome::Set) } else { self.deletion }
            }
            (DeletionStep::SetGate(_) | DeletionStep::List(_), Event::NewView) => self.deletion.on_view(),
            (DeletionStep::SetGate(_), Event::NewMap) => self.deletion,
            (DeletionStep::List(_), event) => {
                let Outcome::Listed(found) = self.lister.as_mut()?.on(context, event)? else {
                    return Some(Outcome::Nothing);
                };
                (self.deletion).on_listed(if found.is_empty() { Emptiness::Empty } else { Emptiness::Live })
            }
            (DeletionStep::Decide(decision), Event::Advance) => {
                let has_claim = matches!(context.state.bucket, BucketState::Deleting { by, .. } if may_decide::<MutantRules>(by, op_id));
                let decided = match decision {
                    DeletionDecision::Active => BucketState::Active,
                    DeletionDecision::Deleted => BucketState::Deleted,
                };
                self.deletion.on_swapped(swap(context, has_claim, decided))
            }
            _ => return None,
        };
        self.perform(context)
    }

    fn perform(&mut self, context: &mut StepContext<'_>) -> Option<Outcome> {
        self.holders.clear();
        self.lister = None;
        match self.deletion.step() {
            DeletionStep::SetGate(gate) => context.send_to_shard(self.gates[self.gates_set], Call::SetGate(gate)),
            DeletionStep::List(ballot) => {
                self.gates_set = 0;
                return self.lister.insert(Lister::new(ReplyFilter::GateClosedUnder(ballot))).scan(context);
            }
            DeletionStep::Claim | DeletionStep::Decide(_) => context.end_round(),
            DeletionStep::Done(DeletionOutcome::Deleted) => return Some(Outcome::Dropped),
            DeletionStep::Done(DeletionOutcome::NotEmpty | DeletionOutcome::Overtaken) => {
                return Some(Outcome::Nothing);
            }
        }
        None
    }
}

/// A compare-and-swap on the bucket's row.
fn swap(context: &mut StepContext<'_>, is_expected: bool, next: BucketState) -> SwapOutcome {
    if !is_expected {
        return SwapOutcome::Lost;
    }
    context.state.bucket = next;
    context.state.bucket_ballot += 1;
    SwapOutcome::Under(Stamp::new(context.state.bucket_ballot, 0))
}
