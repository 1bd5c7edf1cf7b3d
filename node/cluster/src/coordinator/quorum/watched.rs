//! Machines that are written down while they run: of what their records are made.

use trellis_env::seeded::NodeRules;
use trellis_spec::block::{Placing, Pulling};
use trellis_spec::digest::leaves::Extent;
use trellis_spec::gate::Deletion;
use trellis_spec::layout::{Election, Layout, Sync, election, electors};
use trellis_spec::listing::{Counted, Listing};
use trellis_spec::quorum::ReplicaSets;
use trellis_spec::row::{Block, BucketId, Row, RowKey};
use trellis_spec::trace::{
    AttemptRun, Candidate, DeletionRun, ElectionRun, JudgedRow, JudgedStep, ListingRun, PlaceRun, PullRun, Record,
    SyncRun, Traced, Values,
};

use crate::common::watched::{Watched, wanting};
use crate::coordinator::routing::place::{Place, Subject};
use crate::replica::summary::{Listable, Span};
use crate::trace::Recorder;

pub(crate) type WatchedElection<'a> = Watched<'a, Election<Layout, NodeRules>, ElectionRun>;
pub(crate) type WatchedListing<'a, V> = Watched<'a, Listing<RowKey, V, NodeRules>, ListingRun>;
pub(crate) type WatchedSync<'a> = Watched<'a, Sync<RowKey, Row, NodeRules>, SyncRun>;
pub(crate) type WatchedPlacing<'a> = Watched<'a, Placing<NodeRules>, PlaceRun>;
pub(crate) type WatchedPulling<'a> = Watched<'a, Pulling<NodeRules>, PullRun>;

/// Events of an attempt as a rule: three sent, three told, start and end.
const EVENTS: usize = 8;

/// An attempt on a row.
pub(crate) fn attempt<'a, A: Traced>(
    recorder: Option<&'a Recorder>,
    row: Subject<'_>,
    place: &Place,
    attempt: A,
) -> Watched<'a, A, AttemptRun> {
    // A replay does not know shards.
    let recorder = recorder.filter(|_| place.route.is_none());
    Watched::new(attempt, wanting(recorder, row.key), |attempt| {
        let mut values = Values::default();
        AttemptRun {
            key: row.key.clone(),
            gate_key: row.gate.cloned(),
            partition: place.partition,
            view: place.view,
            sets: place.sets.clone(),
            made: attempt.made(&mut values),
            events: Vec::with_capacity(EVENTS),
            values,
        }
    })
}

/// The candidacy of `next` among the nodes of `newest`. There are so few that all are recorded.
pub(crate) fn candidacy<'a>(recorder: Option<&'a Recorder>, newest: &Layout, next: &Layout) -> WatchedElection<'a> {
    Watched::new(election(newest, next.clone()), recorder, |election| ElectionRun {
        version: next.version,
        sets: electors::<NodeRules>(newest),
        op: election.op(),
        candidate: Candidate::of(next),
        events: Vec::new(),
    })
}

/// The deletion of a bucket. There are so few that all are recorded.
pub fn deletion(recorder: Option<&Recorder>, bucket: BucketId) -> Watched<'_, Deletion, DeletionRun> {
    let events = Vec::new();
    Watched::new(Deletion::default(), recorder, |_| DeletionRun { bucket, events })
}

/// A listing. Of a hundred first keys of pages, as many are recorded as of a hundred rows.
pub(crate) fn listing<'a, V: Listable>(
    recorder: Option<&'a Recorder>,
    place: &Place,
    span: &Span,
    counted: Counted,
) -> WatchedListing<'a, V> {
    let listing = Listing::new(place.sets.clone(), counted);
    let recorder = recorder.filter(|_| place.route.is_none());
    Watched::new(listing, wanting(recorder, &span.from), |_| ListingRun {
        partition: place.partition,
        view: place.view,
        sets: place.sets.clone(),
        counted,
        from: span.from.clone(),
        to: span.to.clone(),
        limit: span.limit_of_one().saturating_add(V::UNCOUNTED_MAX_ROWS as u32),
        events: Vec::new(),
    })
}

/// A sync. Of a hundred partitions, as many are recorded as of a hundred rows.
pub(crate) fn sync(recorder: Option<&Recorder>, sync: Sync<RowKey, Row, NodeRules>, extent: Extent) -> WatchedSync<'_> {
    let recorder = wanting(recorder, &sync.sources().partition().0.to_be_bytes());
    Watched::new(sync, recorder, |sync| SyncRun {
        sources: sync.sources().clone(),
        extent,
        events: Vec::new(),
    })
}

/// The placing of a block.
pub(crate) fn placing<'a>(recorder: Option<&'a Recorder>, block: Block, place: &Place) -> WatchedPlacing<'a> {
    let placing = Placing::new(block, place.sets.clone());
    Watched::new(placing, wanting(recorder, &block.name.0), |_| PlaceRun {
        partition: place.partition,
        view: place.view,
        block,
        sets: place.sets.clone(),
        events: Vec::new(),
    })
}

/// A pull of references. Of a hundred partitions, as many are recorded as of a hundred rows.
pub(crate) fn pulling<'a>(recorder: Option<&'a Recorder>, place: &Place, sources: &ReplicaSets) -> WatchedPulling<'a> {
    let recorder = wanting(recorder, &place.partition.0.to_be_bytes());
    Watched::new(Pulling::new(sources.clone()), recorder, |_| PullRun {
        partition: place.partition,
        view: place.view,
        sources: sources.clone(),
        events: Vec::new(),
    })
}

/// What was made of reports on rows.
pub(crate) fn judged(recorder: Option<&Recorder>, place: &Place, rows: &[JudgedRow]) {
    let Some(recorder) = recorder else { return };
    let rows: Vec<JudgedRow> = rows.iter().filter(|row| recorder.wants(&row.key)).cloned().collect();
    if !rows.is_empty() {
        recorder.record(&Record::Judged(JudgedStep {
            partition: place.partition,
            view: place.view,
            sets: place.sets.clone(),
            rows,
        }));
    }
}
