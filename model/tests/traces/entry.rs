//! The entries of a test trace, with accessors for modifying them.

use trellis_model::trace::TraceFile;
use trellis_spec::trace::{
    AttemptRun, ClearedStep, DeleteStep, DeletionRun, ElectionRun, ElectorStep, LayoutsKnown, LayoutsStep, ListingRun,
    MAGIC, PageStep, PlaceRun, PullRun, PurgeDecisionStep, PurgedRow, RaisedWatermark, Record, RefusedStep,
    ReleaseStep, ReplicaRecord, ReportStep, RowCommit, RowStep, StoreRun, SyncRun, UploadVerdictStep,
};

/// One frame of a trace file.
#[derive(Clone)]
pub(super) enum Entry {
    Record(Record),
    Step(RowStep, RowCommit),
    Replica(Box<ReplicaRecord>),
}

/// Defines an accessor for each kind of record, which panics if the entry has another kind.
macro_rules! accessors {
    ($($name:ident: $kind:ident($contents:ty),)*) => {
        impl Entry {
            $(pub(super) fn $name(&mut self) -> &mut $contents {
                let Entry::Record(Record::$kind(record)) = self else {
                    panic!("the entry is not of kind {}", stringify!($kind))
                };
                record
            })*
        }
    };
}

accessors! {
    attempt: Attempt(AttemptRun),
    listing: Listing(ListingRun),
    sync: Sync(SyncRun),
    election: Election(ElectionRun),
    elector: Elector(ElectorStep),
    deletion: Deletion(DeletionRun),
    rejection: Refused(RefusedStep),
    layout_snapshot: Known(LayoutsKnown),
    layouts: Layouts(LayoutsStep),
    cleared: Cleared(ClearedStep),
    page: Page(PageStep),
    reported: Reported(ReportStep),
    purge_decision: Judged(PurgeDecisionStep),
    purge: Forgotten(PurgedRow),
    raised: Raised(RaisedWatermark),
    block_store: Kept(StoreRun),
    released: Released(ReleaseStep),
    deleted: Deleted(DeleteStep),
    placed: Placed(PlaceRun),
    pulled: Pulled(PullRun),
    upload_verdict: Fate(UploadVerdictStep),
}

impl Entry {
    pub(super) fn step(&mut self) -> (&mut RowStep, &mut RowCommit) {
        match self {
            Entry::Step(step, commit) => (step, commit),
            Entry::Record(_) | Entry::Replica(_) => panic!("the entry is not the step of a single row"),
        }
    }

    pub(super) fn replica(&mut self) -> &mut ReplicaRecord {
        match self {
            Entry::Replica(record) => record,
            Entry::Record(_) | Entry::Step(..) => panic!("the entry is not a replica step"),
        }
    }

    fn to_frame(&self) -> Vec<u8> {
        let frame = match self {
            Entry::Record(record) => postcard::to_vec(record).unwrap(),
            Entry::Replica(record) => postcard::to_vec(&(ReplicaRecord::TAG, record)).unwrap(),
            Entry::Step(step, commit) => {
                let record: Record = Record::Row(step.clone());
                let both = [postcard::to_vec(&record), postcard::to_vec(commit)];
                both.map(Result::unwrap).concat()
            }
        };
        let length = u32::try_from(frame.len()).unwrap().to_le_bytes();
        [&length[..], &frame].concat()
    }
}

/// A part (one file) of the first node's trace.
pub(super) fn part(number: u64, entries: &[Entry]) -> TraceFile {
    let frames = entries.iter().flat_map(Entry::to_frame);
    let bytes = MAGIC.into_iter().chain(frames).collect();
    TraceFile::new(format!("0000000000000001-{number:010}.trace"), bytes)
}
