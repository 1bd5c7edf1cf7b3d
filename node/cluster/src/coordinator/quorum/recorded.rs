//! Constructors that wrap the coordinator's state machines for tracing, each with the initial content of its record.
//!
//! A traced node records the inputs and outputs of a sample of its state machines, and `trellis-model replay` checks
//! them against the specification.

use trellis_env::seeded::NodeRules;
use trellis_spec::block::{Placing, Pulling};
use trellis_spec::digest::leaves::Extent;
use trellis_spec::gate::Deletion;
use trellis_spec::layout::{Election, Layout, Sync, election, electors};
use trellis_spec::listing::{Listing, ReplyFilter};
use trellis_spec::quorum::ReplicaSets;
use trellis_spec::row::{Block, BucketId, Row, RowKey};
use trellis_spec::trace::{
    AttemptRun, Candidate, DeletionRun, ElectionRun, ListingRun, PlaceRun, PullRun, PurgeDecision, PurgeDecisionStep,
    Record, SyncRun, Traced, Values,
};

use crate::common::recorded::{Recorded, recorder_for};
use crate::coordinator::routing::place::{Place, Subject};
use crate::replica::cells::summary::{Listable, Span};
use crate::trace::Recorder;

pub(crate) type RecordedElection<'a> = Recorded<'a, Election<Layout, NodeRules>, ElectionRun>;
pub(crate) type RecordedListing<'a, V> = Recorded<'a, Listing<RowKey, V, NodeRules>, ListingRun>;
pub(crate) type RecordedSync<'a> = Recorded<'a, Sync<RowKey, Row, NodeRules>, SyncRun>;
pub(crate) type RecordedPlacing<'a> = Recorded<'a, Placing<NodeRules>, PlaceRun>;
pub(crate) type RecordedPulling<'a> = Recorded<'a, Pulling<NodeRules>, PullRun>;

/// The usual number of events in an attempt: its start, three requests, three replies and its end.
const EVENTS: usize = 8;

/// Wraps an attempt on a row.
pub(crate) fn attempt<'a, A: Traced>(
    recorder: Option<&'a Recorder>,
    row: Subject<'_>,
    place: &Place,
    attempt: A,
) -> Recorded<'a, A, AttemptRun> {
    // Replay does not support shards.
    let recorder = recorder.filter(|_| place.route.is_none());
    Recorded::new(attempt, recorder_for(recorder, row.key), |attempt| {
        let mut values = Values::default();
        AttemptRun {
            key: row.key.clone(),
            gate_key: row.gate.cloned(),
            partition: place.partition,
            view: place.view,
            sets: place.sets.clone(),
            kind: attempt.kind(&mut values),
            events: Vec::with_capacity(EVENTS),
            values,
        }
    })
}

/// Creates the election of `next` among the nodes of `newest`. Elections are so rare that all are recorded.
pub(crate) fn candidacy<'a>(recorder: Option<&'a Recorder>, newest: &Layout, next: &Layout) -> RecordedElection<'a> {
    Recorded::new(election(newest, next.clone()), recorder, |election| ElectionRun {
        version: next.version,
        sets: electors::<NodeRules>(newest),
        op: election.op(),
        candidate: Candidate::of(next),
        events: Vec::new(),
    })
}

/// Creates the deletion of a bucket. Deletions are so rare that all are recorded.
pub fn deletion(recorder: Option<&Recorder>, bucket: BucketId) -> Recorded<'_, Deletion, DeletionRun> {
    let events = Vec::new();
    Recorded::new(Deletion::default(), recorder, |_| DeletionRun { bucket, events })
}

/// Creates a listing. It is sampled by the first key of the page, at the same rate as rows.
pub(crate) fn listing<'a, V: Listable>(
    recorder: Option<&'a Recorder>,
    place: &Place,
    span: &Span,
    filter: ReplyFilter,
) -> RecordedListing<'a, V> {
    let listing = Listing::new(place.sets.clone(), filter);
    let recorder = recorder.filter(|_| place.route.is_none());
    Recorded::new(listing, recorder_for(recorder, &span.from), |_| ListingRun {
        partition: place.partition,
        view: place.view,
        sets: place.sets.clone(),
        counted: filter,
        from: span.from.clone(),
        to: span.to.clone(),
        limit: span.replica_limit().saturating_add(V::UNCOUNTED_MAX_ROWS as u32),
        events: Vec::new(),
    })
}

/// Wraps a sync, which copies a partition's rows to this node. It is sampled by partition, at the same rate as rows.
pub(crate) fn sync(
    recorder: Option<&Recorder>,
    sync: Sync<RowKey, Row, NodeRules>,
    extent: Extent,
) -> RecordedSync<'_> {
    let recorder = recorder_for(recorder, &sync.sources().partition().0.to_be_bytes());
    Recorded::new(sync, recorder, |sync| SyncRun { sources: sync.sources().clone(), extent, events: Vec::new() })
}

/// Creates the state machine that stores a block on its replicas.
pub(crate) fn placing<'a>(recorder: Option<&'a Recorder>, block: Block, place: &Place) -> RecordedPlacing<'a> {
    let placing = Placing::new(block, place.sets.clone());
    Recorded::new(placing, recorder_for(recorder, &block.name.0), |_| PlaceRun {
        partition: place.partition,
        view: place.view,
        block,
        sets: place.sets.clone(),
        events: Vec::new(),
    })
}

/// Creates a pull of block references. It is sampled by partition, at the same rate as rows.
pub(crate) fn pulling<'a>(recorder: Option<&'a Recorder>, place: &Place, sources: &ReplicaSets) -> RecordedPulling<'a> {
    let recorder = recorder_for(recorder, &place.partition.0.to_be_bytes());
    Recorded::new(Pulling::new(sources.clone()), recorder, |_| PullRun {
        partition: place.partition,
        view: place.view,
        sources: sources.clone(),
        events: Vec::new(),
    })
}

/// Records the purge decisions that were derived from the replicas' reports.
pub(crate) fn record_purge_decisions(recorder: Option<&Recorder>, place: &Place, rows: &[PurgeDecision]) {
    let Some(recorder) = recorder else { return };
    let rows: Vec<PurgeDecision> = rows.iter().filter(|row| recorder.is_traced(&row.key)).cloned().collect();
    if !rows.is_empty() {
        recorder.record(&Record::Judged(PurgeDecisionStep {
            partition: place.partition,
            view: place.view,
            sets: place.sets.clone(),
            rows,
        }));
    }
}
