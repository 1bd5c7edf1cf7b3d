//! Scans this node's rows of a bucket for keys and uploads on which a rule may be due.
//!
//! The rows of one replica may be stale, so the results are only *candidates*. The versions of a key are ordered by
//! their [stamps](trellis_spec::stamp).

use trellis_cluster::Coordinator;
use trellis_env::seeded::NodeRules;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;
use trellis_spec::gate::GateState;
use trellis_spec::lifecycle::{History, Policy};
use trellis_spec::register::Cell;
use trellis_spec::row::{Object, Row, RowKey, UploadId, successor};
use trellis_spec::shard::ShardId;
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{Snapshot, Version, Window};

use super::STEP_ROWS;
use super::rules::Rules;
use crate::common::index::BucketIndex;
use crate::data::listing::scan::just_after;
use crate::workers::upload_expiry::skip_finished;

/// An object, key or upload for which a rule is due according to this node's rows.
pub(super) enum Candidate {
    /// An object in a bucket without versioning.
    Object(ObjectKey),
    /// A key in a versioned bucket.
    Versions(ObjectKey),
    Upload(ObjectKey, UploadId),
}

impl Candidate {
    pub(super) fn key(&self) -> &ObjectKey {
        let (Candidate::Object(key) | Candidate::Versions(key) | Candidate::Upload(key, _)) = self;
        key
    }
}

/// The position of a scan.
#[derive(Clone)]
pub(super) enum Cursor {
    /// At this row of the objects of a bucket without versioning.
    Objects(RowKey),
    /// At this row of the uploads.
    Uploads(RowKey),
    /// At the newest version of this object key.
    Key(RowKey),
    /// At the versions of this object key that are older than the stamp. The history describes the newer ones.
    Below(RowKey, Option<Stamp>, Box<History>),
}

/// The candidates of one step, and the position of the next step.
pub(super) type Step = (Vec<Candidate>, Option<Cursor>);

/// Reads the next rows of one shard: those of uploads, or of objects with this prefix. The scan ends early if this node
/// no longer stores them.
pub(super) async fn scan(
    coordinator: &Coordinator,
    shard: ShardId,
    prefix: &str,
    rules: &Rules,
    cursor: Cursor,
) -> Result<Step, StoreError> {
    let replica = &coordinator.replica;
    let layouts = coordinator.layouts().now();
    let index = BucketIndex::from_id(shard);
    let newest = layouts.newest_layout();
    let Some(epoch) = newest.and_then(|layout| replica.epoch(index.placement().partition(layout))) else {
        return Ok((Vec::new(), None));
    };
    if matches!(cursor, Cursor::Uploads(_))
        && let Some(shards) = replica.cells().shards_with_uploads(epoch).await
        && !shards.contains(&shard)
    {
        return Ok((Vec::new(), None));
    }
    let scan_rows = |table: RowKey, from: &RowKey, next: fn(RowKey) -> Cursor| {
        let end = successor(&table);
        let max_bytes = coordinator.limits.scan_max_bytes;
        let range = replica.cells().scan(epoch, from, end.as_deref(), STEP_ROWS, max_bytes);
        let range = range.map_err(internal_error)?.value;
        let due_rows = range.cells.iter();
        let due_rows = due_rows.filter_map(|(row, cell)| due_row(index, rules, row, cell));
        Ok((due_rows.collect(), range.bound.map(next)))
    };
    let (from, mut below, mut history) = match cursor {
        Cursor::Objects(from) => return scan_rows(index.objects_from(prefix.as_bytes()), &from, Cursor::Objects),
        Cursor::Uploads(from) => {
            let table = index.uploads_from(b"", None);
            let from = skip_finished(coordinator, epoch, &table, from).await;
            return from.map_or(Ok((Vec::new(), None)), |from| scan_rows(table, &from, Cursor::Uploads));
        }
        Cursor::Key(from) => (from, None, History::default()),
        Cursor::Below(from, below, history) => (from, below, *history),
    };

    // A scan of local rows does not check the bucket's gate, so any value will do.
    let range = index.keys(GateState::default(), prefix, from, STEP_ROWS);
    let page = replica.versions().scan_versions(epoch, &range, below).await.map_err(internal_error)?.value;
    let mut candidates = Vec::new();
    for (name, snapshot) in page.keys {
        if name != range.from {
            (below, history) = (None, History::default());
        }
        let Some(key) = parse_key(&name) else { continue };
        let mut versions = live_versions(&snapshot, below).into_iter();
        let policy = rules.for_key(&key);
        let is_due = versions.any(|version| policy.action(version, history.visit::<NodeRules>(version)).is_some());
        match snapshot.bound {
            Some(_) if is_due => {
                candidates.push(Candidate::Versions(key));
                return Ok((candidates, Some(Cursor::Key(just_after(name)))));
            }
            Some(bound) => {
                let below = Window::at_or_below(bound, 1).below;
                return Ok((candidates, Some(Cursor::Below(name, below, Box::new(history)))));
            }
            None if is_due || history.expired_marker::<_, NodeRules>(&policy).is_some() => {
                candidates.push(Candidate::Versions(key));
            }
            None => {}
        }
    }
    Ok((candidates, page.bound.map(Cursor::Key)))
}

fn due_row(index: BucketIndex, rules: &Rules, row: &RowKey, cell: &Cell<Row>) -> Option<Candidate> {
    let content = cell.accepted.as_ref()?.content.live()?;
    if let Some(object) = content.object() {
        let key = parse_key(index.object_key(row)?)?;
        return rules.object_action(&key, object).map(|_| Candidate::Object(key));
    }
    let (key, upload) = index.upload_key(row)?;
    let key = parse_key(&key)?;
    let is_due = rules.is_upload_due(&key, content.upload()?);
    is_due.then_some(Candidate::Upload(key, upload))
}

/// The live versions in a snapshot, which is one page of a key's versions, newest first. Every page includes the null
/// version, so it is returned only for the page whose range of stamps covers it.
fn live_versions(snapshot: &Snapshot<Object>, below: Option<Stamp>) -> Vec<&Version<Object>> {
    let window = Window { below, limit: u32::MAX };
    let stored_versions = snapshot.versions.values().filter_map(|row| row.content.live());
    let mut versions: Vec<_> =
        stored_versions.filter(|version| version.is_live() && window.covers(snapshot.bound, version.stamp)).collect();
    versions.sort_by_key(|version| std::cmp::Reverse(version.stamp));
    versions
}

fn parse_key(key: &[u8]) -> Option<ObjectKey> {
    ObjectKey::parse(std::str::from_utf8(key).ok()?).ok()
}

fn internal_error(error: impl ToString) -> StoreError {
    StoreError::Internal(error.to_string())
}
