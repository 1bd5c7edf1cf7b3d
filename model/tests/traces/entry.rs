//! The entries of a test trace, with accessors for modifying them.

use trellis_model::trace::Part;
use trellis_spec::trace::{
    AttemptRun, ClearedStep, DeleteStep, DeletionRun, ElectionRun, ElectorStep, LayoutsKnown, LayoutsStep, ListingRun,
    MAGIC, PageStep, PlaceRun, PullRun, PurgeDecisionStep, PurgedRow, RaisedFloor, Record, RefusedStep, ReleaseStep,
    ReportStep, RowCommit, RowStep, StoreRun, SyncRun, UploadVerdictStep,
};

/// One frame.
#[derive(Clone)]
pub(super) enum Entry {
    Record(Record),
    Step(RowStep, RowCommit),
}

/// Defines an accessor for each kind of record, which panics if the entry has another kind.
macro_rules! accessors {
    ($($name:ident: $kind:ident($held:ty),)*) => {
        impl Entry {
            $(pub(super) fn $name(&mut self) -> &mut $held {
                let Entry::Record(Record::$kind(held)) = self else {
                    panic!("the entry is not of kind {}", stringify!($kind))
                };
                held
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
    refused: Refused(RefusedStep),
    known: Known(LayoutsKnown),
    layouts: Layouts(LayoutsStep),
    cleared: Cleared(ClearedStep),
    page: Page(PageStep),
    reported: Reported(ReportStep),
    judged: Judged(PurgeDecisionStep),
    forgotten: Forgotten(PurgedRow),
    raised: Raised(RaisedFloor),
    kept: Kept(StoreRun),
    released: Released(ReleaseStep),
    deleted: Deleted(DeleteStep),
    placed: Placed(PlaceRun),
    pulled: Pulled(PullRun),
    fate: Fate(UploadVerdictStep),
}

impl Entry {
    pub(super) fn step(&mut self) -> (&mut RowStep, &mut RowCommit) {
        match self {
            Entry::Step(step, aftermath) => (step, aftermath),
            Entry::Record(_) => panic!("the entry is not a replica step"),
        }
    }

    fn framed(&self) -> Vec<u8> {
        let frame = match self {
            Entry::Record(record) => postcard::to_allocvec(record).unwrap(),
            Entry::Step(step, aftermath) => {
                let record: Record = Record::Row(step.clone());
                let both = [postcard::to_allocvec(&record), postcard::to_allocvec(aftermath)];
                both.map(Result::unwrap).concat()
            }
        };
        let length = u32::try_from(frame.len()).unwrap().to_le_bytes();
        [&length[..], &frame].concat()
    }
}

/// A part of the first node's trace.
pub(super) fn part(number: u64, entries: &[Entry]) -> Part {
    let frames = entries.iter().flat_map(Entry::framed);
    let bytes = MAGIC.into_iter().chain(frames).collect();
    Part::named(format!("0000000000000001-{number:010}.trace"), bytes)
}
