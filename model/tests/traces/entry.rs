//! The entries of a test trace, with accessors for modifying them.

use trellis_model::trace::TraceFile;
use trellis_spec::stamp::Stamp;
use trellis_spec::trace::{
    AttemptRun, ClearedStep, DeleteStep, DeletionRun, ElectionRun, ElectorStep, LayoutsKnown, LayoutsStep, ListingRun,
    Load, MAGIC, Openness, PageStep, PlaceRun, PullRun, PurgeDecisionStep, PurgedRow, RaisedWatermark, Record,
    RefusedStep, ReleaseStep, ReplicaRecord, ReportStep, StoreRun, SyncRun, UploadVerdictStep,
};

/// One frame of a trace file.
#[derive(Clone)]
pub(super) enum Entry {
    Record(Record),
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
    pub(super) fn replica(&mut self) -> &mut ReplicaRecord {
        match self {
            Entry::Replica(record) => record,
            Entry::Record(_) => panic!("the entry is not a replica step"),
        }
    }

    /// The sync state that a replica's step has loaded.
    pub(super) fn openness(&mut self) -> &mut Openness {
        let Some(Load::Openness(Ok(openness))) = self.replica().loads.first_mut() else {
            panic!("the step does not start by loading the sync state")
        };
        openness
    }

    /// The purge watermark that a replica's step has loaded.
    pub(super) fn watermark(&mut self) -> &mut Stamp {
        let watermark = self.replica().loads.iter_mut().find_map(|load| {
            let Load::Watermark(Ok(watermark)) = load else { return None };
            Some(watermark)
        });
        watermark.unwrap()
    }

    fn to_frame(&self) -> Vec<u8> {
        let frame = match self {
            Entry::Record(record) => postcard::to_vec(record).unwrap(),
            Entry::Replica(record) => postcard::to_vec(&(ReplicaRecord::TAG, record)).unwrap(),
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
