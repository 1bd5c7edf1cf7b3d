//! The replicas' driver: epoch fencing between the stages of the transition, storage, syncs and faults.
//!
//! [`causal`](crate::worlds::causal) defines *item*, *dot*, *marker*, *vector*, *stage* and *sync*.

use std::collections::BTreeMap;

use trellis_spec::causal::range::{RangeReport, Scanned};
use trellis_spec::causal::sync::{Pull, SourcePage, Summary, SyncStep};
use trellis_spec::causal::{
    Batch, ChangeLog, ContentDigests, ItemRows, Marker, Rejection, Replica, Request, Response, ValueRow, VersionVector,
};
use trellis_spec::flaw::{Flaw, Rules};
use trellis_spec::gate::Gate;
use trellis_spec::layout::{Certificate, Health, LayoutVersion, Refusal, Sources};
use trellis_spec::quorum::{NodeId, ReplicaSets};

use super::history::Writes;
use super::{Bytes, CausalWorld, Key, Stage, State, node_id};
use crate::worlds::rules::{MutantRules, PARTITION};

/// The stored rows of both items.
type Rows = [ItemRows<Bytes>; 2];

/// One replica of the partition, with the sync that it is running.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Node {
    pub(super) replica: Replica<Key>,
    pub(super) rows: Rows,
    pub(super) stage: Stage,
    pub(super) is_synced: bool,
    /// Whether the sync in progress is that of a new owner.
    is_entering: bool,
    /// The message in flight between this node and each source of its sync, with the ID of the request.
    pub(super) pulls: BTreeMap<usize, (u64, PullMessage)>,
    /// The state to which a crash reverts, in the mutants that do not make a batch of changes durable.
    durable: Option<(VersionVector, Rows)>,
    /// The writes that are rejected if they would add a second value to their item.
    limited_writes: Writes,
    /// The log of recent changes, which range polls use. Each of its generations holds only one value here.
    change_log: Option<ChangeLog<Key>>,
}

/// A message of a sync. The optional rows stand in for digests, and are present only if the sync omits identical items.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum PullMessage {
    /// A request, and the receiver's item at the start of the requested page.
    Request(Pull<Key>, Option<ItemRows<Bytes>>),
    /// A summary, and the source's items at that time.
    Summary(Summary, Option<Rows>),
    /// A page, the key at which it starts, and the item of the request if the source has omitted it.
    Page(Key, SourcePage<Key, Bytes>, Option<ItemRows<Bytes>>),
}

impl Node {
    pub(super) fn new(limited_writes: Writes) -> Self {
        Node { limited_writes, ..Node::default() }
    }

    pub(super) fn start_change_log(&mut self) {
        (self.change_log).get_or_insert_with(|| ChangeLog::new(self.replica.vector()));
    }

    /// The items that a range operation examines, in ascending order.
    fn candidates(&self, since: Option<&Marker>) -> impl Iterator<Item = Key> {
        let log = self.change_log.as_ref().zip(since);
        let logged = log.and_then(|(log, since)| log.keys_since::<MutantRules>(since));
        let is_logged = move |key: &Key| logged.as_ref().is_none_or(|logged| logged.contains(key));
        (0..self.rows.len()).filter(move |key| is_logged(key) && !self.rows[*key].item.entries.is_empty())
    }

    pub(super) fn serve(&mut self, node_index: usize, key: Key, request: &Request<Bytes>) -> Response<Bytes> {
        let (mut response, batch) = self.evaluate(key, request);
        self.commit(batch);
        if let Response::Values(values) = &mut response {
            for value in values.iter_mut().filter(|value| !request.needs_bytes(node_id(node_index), value.dot)) {
                value.bytes = None;
            }
        }
        response
    }

    /// Serves a request without committing it.
    pub(super) fn evaluate(&self, key: Key, request: &Request<Bytes>) -> (Response<Bytes>, Batch<Key, Bytes>) {
        let (response, batch) =
            (self.replica).serve::<_, MutantRules>(&key, &self.rows[key], Gate::Open, request, &ContentDigests::new());
        let is_limited =
            matches!(request, Request::Write(value) if self.limited_writes >> value.entry.time_ms & 1 == 1);
        let values_max = self.rows[key].item.entries.len().max(1);
        if is_limited && (batch.items.iter()).any(|(_, change)| change.item.entries.len() > values_max) {
            (Response::Rejected(Rejection::ItemFull), Batch::default())
        } else {
            (response, batch)
        }
    }

    /// Returns a page with at most one item, which is omitted if it has no change beyond the marker.
    pub(super) fn scan(&self, start: Key, since: Option<&Marker>) -> Scanned<Key, Bytes> {
        let mut keys = self.candidates(since).filter(|key| *key >= start);
        let is_included =
            |key: &Key| since.is_none_or(|since| since.is_outdated_by(self.rows[*key].item.entries.keys().copied()));
        Scanned {
            vector: self.replica.vector().clone(),
            items: BTreeMap::from_iter(keys.next().filter(is_included).map(|key| (key, self.rows[key].to_values()))),
            bound: keys.next(),
        }
    }

    pub(super) fn watch_range(&self, marker: &Marker) -> RangeReport<Key, Bytes> {
        let is_changed = |key: &Key| marker.is_outdated_by(self.rows[*key].item.entries.keys().copied());
        match self.candidates(Some(marker)).find(is_changed) {
            Some(key) => RangeReport::Changed(key, self.rows[key].to_values()),
            None => RangeReport::Watching,
        }
    }

    pub(super) fn prune(&self, key: Key) -> Batch<Key, Bytes> {
        self.replica.prune(&key, &self.rows[key].item)
    }

    pub(super) fn commit(&mut self, batch: Batch<Key, Bytes>) {
        if batch.is_empty() {
            return;
        }
        if MutantRules::has_flaw(Flaw::BatchNotDurable) {
            self.durable = Some((self.replica.vector().clone(), self.rows.clone()));
        }
        self.replica.commit::<_, MutantRules>(&batch);
        if MutantRules::has_flaw(Flaw::VectorCommittedAlone) {
            self.durable = Some((self.replica.vector().clone(), self.rows.clone()));
        }
        if let Some(log) = &mut self.change_log {
            if log.lengths().1 > 0 {
                log.rotate::<MutantRules>();
            }
            log.record(&batch);
        }
        for (key, change) in batch.items {
            self.rows[key].commit(change);
        }
    }

    pub(super) fn restart(&mut self) {
        let mut vector = self.replica.vector().clone();
        if let Some(durable) = self.durable.take() {
            (vector, self.rows) = durable;
        }
        self.replica = Replica::new(vector, self.replica.generation());
        self.change_log = None;
        self.abandon_sync();
    }

    fn abandon_sync(&mut self) {
        self.replica.abandon_sync();
        self.pulls.clear();
        self.is_entering = false;
    }

    fn advance_to(&mut self, stage: Stage) {
        if stage > self.stage {
            self.stage = stage;
            self.abandon_sync();
        }
    }

    /// Handles a summary. If the source's items were identical to this node's, the import needs no page.
    fn import_summary(&mut self, request: u64, source: usize, summary: Summary, rows: Option<Rows>) -> SyncStep<Key> {
        let page = summary.page_without_differences();
        match self.replica.on_summary(request, node_id(source), summary) {
            SyncStep::Send(request, _) if rows.as_ref() == Some(&self.rows) => {
                self.join(request, source, &page, &BTreeMap::new())
            }
            step @ (SyncStep::Send(..) | SyncStep::Wait | SyncStep::Done) => step,
        }
    }

    fn join(
        &mut self,
        request: u64,
        source: usize,
        page: &SourcePage<Key, Bytes>,
        own_rows: &BTreeMap<Key, ItemRows<Bytes>>,
    ) -> SyncStep<Key> {
        let (step, batch) = self.replica.on_page::<_, MutantRules>(request, node_id(source), page, own_rows);
        self.commit(batch);
        step
    }

    fn start_sync(&mut self, sets: ReplicaSets) {
        let sources = sets.members();
        let request = (self.replica.start_sync(sets), PullMessage::Request(Pull::Summary, None));
        self.pulls = (sources.iter().map(|source| (source.0 as usize, request.clone()))).collect();
    }
}

impl CausalWorld {
    /// Applies epoch fencing to a request. Returns the stage that the node adopts, or that it reports in its rejection.
    pub(super) fn fence(&self, node: &Node, node_index: usize, requested: Stage) -> Result<Stage, Stage> {
        // A node that does not know the request's layout fetches it first.
        let stage_knowledge = &self.knowledge[node.stage.max(requested.min(Stage::Transition)) as usize];
        let stage_of = |view| {
            let mut stages = Stage::ALL.into_iter().zip(&self.knowledge);
            let found = stages.find(|(_, knowledge)| knowledge.view(PARTITION) == view);
            found.expect("every view belongs to a stage").0
        };
        match stage_knowledge.admit::<MutantRules>(
            node_id(node_index),
            PARTITION,
            self.knowledge[requested as usize].view(PARTITION),
        ) {
            Ok(admitted) => Ok(stage_of(admitted.view())),
            Err(Refusal::Stale(view) | Refusal::NotOwner(view)) => Err(stage_of(view)),
            Err(refusal @ (Refusal::NeedLayout(_) | Refusal::Entering)) => unreachable!("{refusal:?}"),
        }
    }

    pub(super) fn admit(&self, node: &mut Node, node_index: usize, requested: Stage) -> Result<(), Stage> {
        self.fence(node, node_index, requested).map(|stage| node.advance_to(stage))
    }

    pub(super) fn start_sync(&self, node: &mut Node, node_index: usize) {
        node.advance_to(Stage::Transition);
        let sources = Sources::of::<MutantRules>(
            &self.knowledge[node.stage as usize],
            node_id(node_index),
            PARTITION,
            Health::Whole,
        );
        node.start_sync(sources.pulled_sets().clone());
        node.is_entering = true;
    }

    pub(super) fn start_repair(node: &mut Node, source: usize) {
        node.start_sync(ReplicaSets::new(vec![vec![node_id(source)]]));
    }

    /// Delivers the message that is in flight between a syncing node and one of its sources.
    pub(super) fn deliver_pull(&self, state: &mut State, node_index: usize, source: usize) {
        let node = &mut state.nodes[node_index];
        let (request, message) = node.pulls.remove(&source).expect("the action was enabled");
        let step = match message {
            PullMessage::Request(pull, own_rows) => {
                return self.serve_pull(state, node_index, source, request, pull, own_rows);
            }
            PullMessage::Summary(summary, rows) => node.import_summary(request, source, summary, rows),
            PullMessage::Page(key, mut page, omitted) => {
                let mut own_rows = BTreeMap::from([(key, node.rows[key].clone())]);
                match omitted {
                    None => {}
                    Some(earlier) if earlier == node.rows[key] => own_rows.clear(),
                    // The item has changed since the request. The source omitted it as identical to the earlier rows,
                    // so those are used instead. A real node keeps them without their content.
                    Some(mut earlier) => {
                        earlier.values.values_mut().for_each(|row| *row = ValueRow::Present);
                        page.rows.insert(key, earlier.export::<MutantRules>());
                    }
                }
                node.join(request, source, &page, &own_rows)
            }
        };
        match step {
            SyncStep::Wait => {}
            SyncStep::Send(request, pull) => {
                let own_rows = match pull {
                    Pull::Page(start) if self.setup.omits_identical => Some(node.rows[start.unwrap_or(0)].clone()),
                    Pull::Page(_) | Pull::Summary => None,
                };
                node.pulls.insert(source, (request, PullMessage::Request(pull, own_rows)));
            }
            SyncStep::Done => {
                node.is_synced |= node.is_entering;
                node.abandon_sync();
                if self.may_retire(state, node_index) {
                    state.stage = Stage::Retired;
                }
            }
        }
    }

    fn serve_pull(
        &self,
        state: &mut State,
        node_index: usize,
        from: usize,
        request: u64,
        pull: Pull<Key>,
        own_rows: Option<ItemRows<Bytes>>,
    ) {
        let requested = state.nodes[node_index].stage;
        match self.fence(&state.nodes[from], from, requested) {
            Ok(_) if MutantRules::has_flaw(Flaw::PullDoesNotWedge) => {}
            Ok(stage) => state.nodes[from].advance_to(stage),
            Err(stage) => return state.nodes[node_index].advance_to(stage),
        }
        let source = &state.nodes[from];
        let response = match pull {
            Pull::Summary => {
                PullMessage::Summary(source.replica.summary(), self.setup.omits_identical.then(|| source.rows.clone()))
            }
            Pull::Page(start) => {
                let key = start.unwrap_or(0);
                let omitted = own_rows.filter(|own_rows| *own_rows == source.rows[key]);
                let page = SourcePage {
                    rows: BTreeMap::from_iter(
                        omitted.is_none().then(|| (key, source.rows[key].export::<MutantRules>())),
                    ),
                    bound: Some(key + 1).filter(|next| *next < self.keys),
                    generation: source.replica.generation(),
                };
                PullMessage::Page(key, page, omitted)
            }
        };
        state.nodes[node_index].pulls.insert(from, (request, response));
    }

    fn may_retire(&self, state: &State, node_index: usize) -> bool {
        let synced = |node: NodeId| LayoutVersion(1 + u64::from(state.nodes[node.0 as usize].is_synced));
        let knowledge = self.knowledge.get(Stage::Transition as usize);
        knowledge.is_some_and(|stage_knowledge| {
            Certificate::of::<MutantRules>(stage_knowledge, node_id(node_index), PARTITION, LayoutVersion(2), synced)
                .is_some()
        })
    }
}
