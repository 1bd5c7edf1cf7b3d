//! Lists the objects that have a block of which no replica remains, including copies that share the block and
//! incomplete uploads.
//!
//! A *reference* is stored with a block, and names its *owner*: the row of the object or upload part that uses the
//! block. Each node records the references whose data its last repair found on no node. A report collects these
//! references from all nodes, and reads their owner rows.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use trellis_env::{Boxed, boxed};
use trellis_link::Message;
use trellis_locks::Mutex;
use trellis_s3api::object::hex;
use trellis_spec::block::RefersToBlocks;
use trellis_spec::layout::Member;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::Fetch;
use trellis_spec::row::{Address, BlockReference, NeededBy, Part, Placement, Row, UploadId, UploadState, VersionId};
use trellis_spec::version::{self, RowId};

use super::condition::{Inquiry, StatusServer, decode_status, encode_status};
use crate::coordinator::Coordinator;
use crate::coordinator::quorum::calls::Calls;
use crate::coordinator::routing::place::Target;
use crate::coordinator::rows::operations::ClusterError;
use crate::inventory::lost::{LostBlocks, PossibleHolders};
use crate::wire::{decode, encode, encoded_bytes};

/// The size limit of the references in one message. The last reference may exceed it.
const PAGE_BYTES: usize = 256 << 10;
/// The time for reading the references of one node. The remaining ones are only counted.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// The time after which a report examines no further object, because its client waits for only a minute.
pub(super) const REPORT_TIME: Duration = Duration::from_secs(35);
/// The number of owner rows that a report collects, in about 25 MiB.
const ROWS_MAX: usize = 100_000;
/// The number of rows that are read concurrently.
const CONCURRENT_READS: usize = 16;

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
#[non_exhaustive]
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
type Loss = (LostObject, Vec<LostVersion>);

/// The object or upload that a reference belongs to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    /// An object that was written in one request: its row or its attempt log.
    Object(Address),
    /// A multipart upload.
    Upload(UploadId),
}

/// The owner rows and versions of references.
type AffectedRows = Vec<(Address, VersionId)>;

/// The references that the nodes have reported.
#[derive(Default)]
struct Reported {
    rows: BTreeSet<(Address, VersionId)>,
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
            self.rows.insert((reference.owner, reference.version));
        }
    }

    /// The rows of each owner, and an estimate of the owners of the unlisted references.
    fn into_owners(self) -> (Vec<(Owner, AffectedRows)>, u64) {
        let mut owners: Vec<(Owner, AffectedRows)> = Vec::new();
        // Addresses are sorted by their placement, so the rows of an upload are adjacent.
        for (address, version) in self.rows {
            let owner = if let Placement::Upload(upload) = address.placement {
                Owner::Upload(upload)
            } else {
                Owner::Object(address.clone())
            };
            match owners.last_mut() {
                Some((last, rows)) if *last == owner => rows.push((address, version)),
                Some(_) | None => owners.push((owner, vec![(address, version)])),
            }
        }
        let others = (owners.len() as u64).saturating_mul(self.unlisted);
        (owners, others.div_ceil(self.listed.max(1)))
    }
}

/// The JSON header of a page. The references follow in the body of the message.
#[derive(Debug, Serialize, Deserialize)]
struct PageHead {
    /// The number of references in the page.
    lost_references: u64,
    /// The index at which the next page starts, if there is one.
    next: Option<u64>,
    /// The number of references after this page, including those that the node has only counted.
    #[serde(default)]
    remaining: u64,
}

impl StatusServer<'_> {
    /// A page of the references to the blocks that only `holders` may have, starting at the index `from`.
    pub(super) fn lost_page(&self, holders: &PossibleHolders, from: u64) -> Message {
        let copies = &self.replica.repairs().copies;
        copies.read_missing(holders, |records| page_of(&records, from))
    }
}

fn page_of(records: &[&LostBlocks], from: u64) -> Message {
    let references = records.iter().flat_map(|record| record.references());
    let mut references = references.skip(usize::try_from(from).unwrap_or(usize::MAX));
    let (mut page, mut bytes) = (Vec::new(), 0);
    while bytes <= PAGE_BYTES
        && let Some(reference) = references.next()
    {
        bytes += encoded_bytes(reference);
        page.push(reference);
    }
    let later = references.count() as u64;
    let omitted: u64 = records.iter().map(|record| record.omitted_references()).sum();
    let head = PageHead {
        lost_references: page.len() as u64,
        next: (later > 0).then(|| from + page.len() as u64),
        remaining: later + omitted,
    };
    Message {
        body: encode(&page),
        ..encode_status(&head)
    }
}

impl Calls {
    /// Adds a node's references to the blocks that only `holders` may have, as far as it supplies them in time.
    async fn collect_lost(&self, node: NodeId, holders: &PossibleHolders, reported: &Mutex<Reported>) {
        let mut remaining = 0;
        let read_pages = async {
            let mut from = Some(0);
            while let Some(start) = from.take() {
                let inquiry = match holders.is_empty() {
                    true => Inquiry::Lost(start),
                    false => Inquiry::Unavailable(holders.clone(), start),
                };
                let reply = self.status_reply(node, &inquiry).await;
                let Some((head, body)) = reply.and_then(|reply| Some((decode_status::<PageHead>(&reply)?, reply.body)))
                else {
                    break;
                };
                reported.lock().add(decode_references(&body));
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
    let (mut running, mut results) = (FuturesUnordered::new(), Vec::new());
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

fn decode_references(body: &Bytes) -> Vec<BlockReference> {
    decode(body).unwrap_or_default()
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
    let members = snapshot.peer.knowledge.newest().map(|newest| newest.members.clone());
    let reported = Mutex::new(Reported::default());
    let query = |member: Member| coordinator.calls.collect_lost(member.id, holders, &reported);
    join_all(members.into_iter().flatten().map(query)).await;
    let (owners, unlisted) = std::mem::take(&mut *reported.lock()).into_owners();
    let listed = owners.len();
    let examine = |(owner, rows)| -> Boxed<'_, Result<Option<Loss>, ClusterError>> {
        match owner {
            Owner::Object(address) => lost_object(coordinator, address, rows),
            Owner::Upload(upload) => {
                Box::pin(async move { Ok(lost_upload(coordinator, upload, rows, deadline).await) })
            }
        }
    };
    let mut checks = owners.into_iter().take(max).map(examine);
    let results = check_until(coordinator, deadline, CONCURRENT_READS, &mut checks).await;
    // An object whose row cannot be read is only counted. An operator would delete it if it were named, although the lost
    // block may belong to a version that it has replaced.
    let losses = Vec::from_iter(results.into_iter().filter_map(Result::ok));
    let more = unlisted + (listed - losses.len()) as u64;
    // Several versions of a key can be affected.
    let (mut objects, mut versions) = (BTreeSet::new(), BTreeSet::new());
    for (object, its_versions) in losses.into_iter().flatten() {
        objects.insert(object);
        versions.extend(its_versions);
    }
    let objects = Vec::from_iter(objects);
    (LostObjects { objects, more }, Vec::from_iter(versions))
}

/// Describes the affected object of the row `owner`. Returns `None` if it no longer exists.
#[boxed]
async fn lost_object(
    coordinator: &Coordinator,
    owner: Address,
    rows: AffectedRows,
) -> Result<Option<Loss>, ClusterError> {
    let mut ids = Vec::new();
    for (_, object) in rows {
        ids.extend(storing_versions(coordinator, &owner, object).await?);
    }
    if ids.is_empty() {
        return Ok(None);
    }
    let Some(object) = identify_object(coordinator, &owner).await else {
        return Ok(None);
    };
    let versions = describe_versions(coordinator, &owner, &object, ids).await;
    Ok(Some((object, versions)))
}

/// Describes an affected upload, or its object. Returns `None` if neither exists.
#[boxed]
async fn lost_upload(
    coordinator: &Coordinator,
    upload: UploadId,
    rows: AffectedRows,
    deadline: Duration,
) -> Option<Loss> {
    let read = |(part, version)| -> Boxed<'_, Option<Part>> { Box::pin(read_part(coordinator, part, version)) };
    let reads = check_until(coordinator, deadline, CONCURRENT_READS, &mut rows.into_iter().map(read)).await;
    // A part that has been uploaded again no longer counts.
    let parts: Vec<Part> = reads.into_iter().flatten().collect();
    let upload_row = parts.first()?.upload.clone();
    let numbers: BTreeSet<u16> = parts.iter().map(|part| part.number).collect();
    let ids = completed_versions(coordinator, &upload_row).await?;
    let (address, _) = upload_row.uploaded_object()?;
    let object = LostObject {
        upload_id: ids.is_empty().then(|| hex(&upload.0)),
        parts: numbers.into_iter().collect(),
        ..identify_object(coordinator, &address).await?
    };
    let versions = describe_versions(coordinator, &address, &object, ids).await;
    Some((object, versions))
}

/// Describes these versions of the key of the row `owner`. The result is empty for a key that has never had versions.
async fn describe_versions(
    coordinator: &Coordinator,
    owner: &Address,
    object: &LostObject,
    ids: Vec<version::VersionId>,
) -> Vec<LostVersion> {
    let Some(key) = owner.versioned_key().filter(|_| !ids.is_empty()) else {
        return Vec::new();
    };
    let current = coordinator
        .read_row(&Target::of(key.row(RowId::Current)), Fetch::Head)
        .await;
    let current = current.map(|found| found.live().and_then(Row::version).map(|version| version.id));
    if ids == [version::VersionId::Null] && !matches!(current, Ok(Some(_))) {
        return Vec::new();
    }
    let describe = |id| LostVersion {
        bucket: object.bucket.clone(),
        key: object.key.clone(),
        version_id: version_text(id),
        is_current: current.as_ref().ok().copied().flatten().map(|current| current == id),
    };
    ids.into_iter().map(describe).collect()
}

/// The ID of a version in S3 requests.
pub(super) fn version_text(id: version::VersionId) -> String {
    match id {
        version::VersionId::Null => "null".to_owned(),
        version::VersionId::Stamped(id) => format!("{:016x}{:016x}", id.time, id.by.0),
    }
}

/// Identifies the object or upload that the row `owner` belongs to, whether or not its blocks are still needed.
pub(crate) async fn describe_owner(coordinator: &Coordinator, owner: &Address) -> Option<LostObject> {
    if let Placement::Index(..) = owner.placement {
        return identify_object(coordinator, owner).await;
    }
    let row = read_row(coordinator, owner.clone()).await?;
    let part = row.part()?;
    let (object, upload) = part.upload.uploaded_object()?;
    let is_finished = (completed_versions(coordinator, &part.upload).await).is_none_or(|ids| !ids.is_empty());
    Some(LostObject {
        upload_id: (!is_finished).then(|| hex(&upload.0)),
        parts: vec![part.number],
        ..identify_object(coordinator, &object).await?
    })
}

/// The versions that store the object of an upload, which are none while it is open. `None` if neither the upload nor its
/// object still exists.
async fn completed_versions(coordinator: &Coordinator, upload: &Address) -> Option<Vec<version::VersionId>> {
    match &read_row(coordinator, upload.clone()).await?.upload()?.state {
        UploadState::Open | UploadState::Completing(_) => Some(Vec::new()),
        UploadState::Aborted => None,
        UploadState::Completed(completion) => {
            let (object, _) = upload.uploaded_object()?;
            let ids = storing_versions(coordinator, &object, completion.object.version).await;
            ids.ok().filter(|ids| !ids.is_empty())
        }
    }
}

/// The versions that store the object which a reference attributes to the row `owner`. In a versioned bucket, it can be in
/// any version that its attempt log lists, including a restored version that shares its blocks. An unversioned object is
/// the null version.
async fn storing_versions(
    coordinator: &Coordinator,
    owner: &Address,
    object: VersionId,
) -> Result<Vec<version::VersionId>, ClusterError> {
    let read = |address| async move {
        let found = coordinator.read_row(&Target::of(address), Fetch::Head).await?;
        Ok::<_, ClusterError>(found.into_live())
    };
    let stores = |row: &Row| row.attempt_log().is_none() && row.names(object);
    let mut ids = BTreeSet::new();
    if let Some(row) = read(owner.clone()).await?.filter(stores) {
        ids.insert(row.version().map_or(version::VersionId::Null, |version| version.id));
    }
    if let Some(key) = owner.versioned_key() {
        let log = read(key.attempt_log(object)).await?;
        let attempts = log.as_ref().and_then(Row::attempt_log).map(|log| log.attempts.clone());
        for attempt in attempts.unwrap_or_default() {
            if read(key.version(attempt.id)).await?.as_ref().is_some_and(stores) {
                ids.insert(attempt.id);
            }
        }
    }
    Ok(Vec::from_iter(ids))
}

async fn read_part(coordinator: &Coordinator, address: Address, version: VersionId) -> Option<Part> {
    let row = read_row(coordinator, address).await?;
    row.part().filter(|part| part.version == version).cloned()
}

/// The bucket name and key of the object that a row belongs to. For an annotation, that is the annotated object.
async fn identify_object(coordinator: &Coordinator, row: &Address) -> Option<LostObject> {
    let Placement::Index(bucket, _) = row.placement else {
        return None;
    };
    let key = match row.versioned_key() {
        Some(versioned) => versioned.key,
        None => match read_row(coordinator, row.clone()).await?.needed_by()? {
            NeededBy::Version { row, .. } => row.versioned_key()?.key,
            NeededBy::Upload(_) => return None,
        },
    };
    let key = String::from_utf8_lossy(&key).into_owned();
    let bucket = read_row(coordinator, Address::bucket(bucket)).await;
    let bucket = bucket.as_ref().and_then(Row::bucket);
    Some(LostObject {
        bucket: bucket.map(|bucket| bucket.name.clone()),
        key,
        upload_id: None,
        parts: Vec::new(),
    })
}

async fn read_row(coordinator: &Coordinator, address: Address) -> Option<Row> {
    let found = coordinator.read_row(&Target::of(address), Fetch::Head).await.ok()?;
    found.accepted?.content.live().cloned()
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
