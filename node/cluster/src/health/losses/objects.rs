//! Lists the objects that have a block of which no replica remains, including copies that share the block and
//! incomplete uploads.
//!
//! A *reference* is stored with a block, and names its *owner*: the row of the object or upload part that uses the
//! block. Each node records the references whose data its last repair found on no node. A report collects these
//! references from all nodes, and reads their owner rows.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use trellis_env::{Boxed, boxed};
use trellis_locks::Mutex;
use trellis_spec::layout::Member;
use trellis_spec::quorum::NodeId;
use trellis_spec::row::{Address, BlockName, BlockReference, Placement, UploadId, VersionId};

use super::blocks::is_on_owners;
use super::owners::{lost_object, lost_upload};
use crate::coordinator::Coordinator;
use crate::coordinator::quorum::calls::Calls;
use crate::coordinator::rows::operations::ClusterError;
use crate::inventory::lost::{LostBlocks, PossibleHolders};
use crate::replica::Replica;
use crate::replica::serve::Serve;
use crate::wire::encoded_bytes;

/// The size limit of the references in one message. The last reference may exceed it.
const PAGE_BYTES: usize = 256 << 10;
/// The time for reading the references of one node. The remaining ones are only counted.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// The time after which a report examines no further object, because its client waits for only a minute.
pub(super) const REPORT_TIME: Duration = Duration::from_secs(35);
/// The number of owner rows that a report collects, in about 40 MiB.
const ROWS_MAX: usize = 100_000;
/// The number of rows that are read concurrently.
pub(super) const CONCURRENT_READS: usize = 16;

/// An object or multipart upload that has a block of which no replica remains.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LostObject {
    /// The name of the bucket. Null if it cannot currently be determined.
    pub bucket: Option<String>,
    /// The object key.
    pub key: String,
    /// The upload ID, if the block belongs to an incomplete multipart upload.
    pub upload_id: Option<String>,
    /// The numbers of the affected parts, for a multipart upload.
    pub parts: Vec<u16>,
}

/// The objects that have a block of which no replica remains. The list may be truncated.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LostObjects {
    /// The objects, sorted by bucket and key.
    pub objects: Vec<LostObject>,
    /// The approximate number of additional objects, which were not examined.
    pub more: u64,
}

/// A version of an object that has a block of which no replica remains.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LostVersion {
    /// The name of the bucket. Null if it cannot currently be determined.
    pub bucket: Option<String>,
    /// The object key.
    pub key: String,
    /// The version ID, as in S3 requests. That of the null version is `null`.
    pub version_id: String,
    /// Whether it is the current version of the key. Null if that cannot currently be determined.
    pub is_current: Option<bool>,
}

/// An affected object or upload, and its versions if the key has any.
pub(super) type Loss = (LostObject, Vec<LostVersion>);

/// The object or upload that a reference belongs to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    /// An object that was written in one request: its row or its attempt log.
    Object(Address),
    /// A multipart upload.
    Upload(UploadId),
}

/// The owner rows and versions of references, each with its blocks.
type AffectedRows = Vec<((Address, VersionId), Vec<BlockName>)>;

/// The references that the nodes have reported.
#[derive(Default)]
struct Reported {
    rows: BTreeMap<(Address, VersionId), Vec<BlockName>>,
    /// The number of references that `rows` covers, and the number of the others.
    listed: u64,
    unlisted: u64,
}

impl Reported {
    fn add(&mut self, references: Vec<BlockReference>) {
        if self.rows.len() >= ROWS_MAX {
            self.unlisted += references.len() as u64;
            return;
        }
        self.listed += references.len() as u64;
        for reference in references {
            let blocks = self.rows.entry((reference.owner, reference.version)).or_default();
            blocks.push(reference.block);
        }
    }

    /// The rows of each owner, and an estimate of the owners of the unlisted references.
    fn into_owners(self) -> (Vec<(Owner, AffectedRows)>, u64) {
        let mut owners: Vec<(Owner, AffectedRows)> = Vec::new();
        // Addresses are sorted by their placement, so the rows of an upload are adjacent.
        for ((address, version), mut blocks) in self.rows {
            // Every owner of a block reports it.
            blocks.sort();
            blocks.dedup();
            let owner = if let Placement::Upload(upload) = address.placement {
                Owner::Upload(upload)
            } else {
                Owner::Object(address.clone())
            };
            match owners.last_mut() {
                Some((last, rows)) if *last == owner => rows.push(((address, version), blocks)),
                Some(_) | None => owners.push((owner, vec![((address, version), blocks)])),
            }
        }
        let others = (owners.len() as u64).saturating_mul(self.unlisted);
        (owners, others.div_ceil(self.listed.max(1)))
    }
}

/// The query for the references to lost blocks, from this index on.
#[derive(Serialize, Deserialize)]
pub(crate) struct LostQuery(u64);

/// Like [`LostQuery`], for the blocks that only these nodes may have.
#[derive(Serialize, Deserialize)]
pub(crate) struct UnavailableQuery(PossibleHolders, u64);

pub(crate) type ReferencePage = (PageHead, Vec<BlockReference>);

/// The JSON header of a page. The references follow in the body of the message.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PageHead {
    /// The number of references in the page.
    lost_references: u64,
    /// The index at which the next page starts, if there is one.
    next: Option<u64>,
    /// The number of references after this page, including those that the node has only counted.
    #[serde(default)]
    remaining: u64,
}

impl Serve for LostQuery {
    async fn serve(self, replica: &Replica) -> Option<ReferencePage> {
        UnavailableQuery(PossibleHolders::default(), self.0).serve(replica).await
    }
}

impl Serve for UnavailableQuery {
    async fn serve(self, replica: &Replica) -> Option<ReferencePage> {
        let UnavailableQuery(holders, from) = self;
        Some(replica.repairs().copies.read_missing(&holders, |records| page_of(&records, from)))
    }
}

fn page_of(records: &[&LostBlocks], from: u64) -> ReferencePage {
    let references = records.iter().flat_map(|record| record.references());
    let mut references = references.skip(usize::try_from(from).unwrap_or(usize::MAX));
    let mut page = Vec::new();
    let mut bytes = 0;
    while bytes <= PAGE_BYTES
        && let Some(reference) = references.next()
    {
        bytes += encoded_bytes(reference);
        page.push(reference.clone());
    }
    let later = references.count() as u64;
    let omitted: u64 = records.iter().map(|record| record.omitted_references()).sum();
    let head = PageHead {
        lost_references: page.len() as u64,
        next: (later > 0).then(|| from + page.len() as u64),
        remaining: later + omitted,
    };
    (head, page)
}

impl Calls {
    /// Adds a node's references to the blocks that only `holders` may have, as far as it supplies them in time.
    async fn collect_lost(&self, node: NodeId, holders: &PossibleHolders, reported: &Mutex<Reported>) {
        let mut remaining = 0;
        let read_pages = async {
            let mut from = Some(0);
            while let Some(start) = from.take() {
                let page = if holders.is_empty() {
                    self.ask(node, LostQuery(start)).await
                } else {
                    self.ask(node, UnavailableQuery(holders.clone(), start)).await
                };
                let Some((head, references)) = page else { break };
                reported.lock().add(references);
                remaining = head.remaining;
                from = head.next.filter(|next| *next > start);
            }
        };
        _ = self.env.timeout(QUERY_TIMEOUT, read_pages).await;
        reported.lock().unlisted += remaining;
    }
}

/// Runs checks concurrently, and starts no further one after the monotonic time `deadline`. Returns their results.
pub(super) async fn check_until<'a, T>(
    coordinator: &Coordinator,
    deadline: Duration,
    concurrency: usize,
    checks: &mut (dyn Iterator<Item = Boxed<'a, T>> + Send + 'a),
) -> Vec<T> {
    let mut running = FuturesUnordered::new();
    let mut results = Vec::new();
    loop {
        // The first checks start regardless, so that no report is empty.
        let may_start = results.is_empty() || coordinator.env.clock.monotonic() < deadline;
        while may_start
            && running.len() < concurrency
            && let Some(check) = checks.next()
        {
            running.push(check);
        }
        match running.next().await {
            Some(result) => results.push(result),
            None => return results,
        }
    }
}

/// Lists the objects and uploads that need a block which repairs found on no node. Examines at most `max` of them.
pub async fn lost_objects(coordinator: &Coordinator, max: usize) -> LostObjects {
    let deadline = coordinator.env.clock.monotonic() + REPORT_TIME;
    let (objects, _) = objects_needing(coordinator, &PossibleHolders::default(), max, deadline).await;
    objects
}

/// Lists the objects and uploads that need a block which only `holders` may have, and their affected versions.
/// Examines at most `max` of them, until the monotonic time `deadline`.
#[boxed]
pub(super) async fn objects_needing(
    coordinator: &Coordinator,
    holders: &PossibleHolders,
    max: usize,
    deadline: Duration,
) -> (LostObjects, Vec<LostVersion>) {
    let snapshot = coordinator.layouts().now();
    let members = snapshot.newest_layout().map(|newest| newest.members.clone());
    let reported = Mutex::new(Reported::default());
    let query = |member: Member| coordinator.calls.collect_lost(member.id, holders, &reported);
    join_all(members.into_iter().flatten().map(query)).await;
    let (owners, unlisted) = std::mem::take(&mut *reported.lock()).into_owners();
    let listed = owners.len();
    let examine = |(owner, rows)| -> Boxed<'_, Result<Option<Loss>, ClusterError>> {
        Box::pin(async move {
            // A failing disk can have the file of a block that is unreadable.
            let rows = still_missing(coordinator, rows, holders.is_empty().then_some(deadline)).await;
            match owner {
                Owner::Object(address) => lost_object(coordinator, address, rows).await,
                Owner::Upload(upload) => Ok(lost_upload(coordinator, upload, rows, deadline).await),
            }
        })
    };
    let mut checks = owners.into_iter().take(max).map(examine);
    let results = check_until(coordinator, deadline, CONCURRENT_READS, &mut checks).await;
    // An object whose row cannot be read is only counted. An operator would delete it if it were named, although the lost
    // block may belong to a version that it has replaced.
    let losses = Vec::from_iter(results.into_iter().filter_map(Result::ok));
    let more = unlisted + (listed - losses.len()) as u64;
    // Several versions of a key can be affected.
    let mut objects = BTreeSet::new();
    let mut versions = BTreeSet::new();
    for (object, its_versions) in losses.into_iter().flatten() {
        objects.insert(object);
        versions.extend(its_versions);
    }
    let objects = Vec::from_iter(objects);
    (LostObjects { objects, more }, Vec::from_iter(versions))
}

/// The rows and versions with a block that the owners still lack. A node updates its record only at the end of its next
/// repair, which can be hours after the block was restored. No block is looked up after the monotonic time `deadline`, or
/// without one.
#[boxed]
async fn still_missing(
    coordinator: &Coordinator,
    rows: AffectedRows,
    deadline: Option<Duration>,
) -> Vec<(Address, VersionId)> {
    let mut missing = Vec::new();
    for (row, blocks) in rows {
        for block in blocks {
            let has_time = deadline.is_some_and(|deadline| coordinator.env.clock.monotonic() < deadline);
            if !has_time || !is_on_owners(coordinator, block).await {
                missing.push(row);
                break;
            }
        }
    }
    missing
}

impl LostObject {
    /// A description for operators, with the key truncated to `max_chars` characters. Control characters are escaped.
    pub fn describe(&self, max_chars: usize) -> String {
        let kind = match self.upload_id {
            Some(_) => "incomplete multipart upload of object",
            None => "object",
        };
        let key = match self.key.char_indices().nth(max_chars) {
            Some((end, _)) => format!("{:?}…", &self.key[..end]),
            None => format!("{:?}", self.key),
        };
        match &self.bucket {
            Some(bucket) => format!("{kind} {key} in bucket {bucket:?}"),
            None => format!("{kind} {key} in a bucket whose name cannot be read now"),
        }
    }
}
