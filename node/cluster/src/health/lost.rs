//! Lists the objects that have a block of which no replica remains, including copies that share the block and
//! incomplete uploads.
//!
//! A *reference* is stored with a block, and names its *owner*: the row of the object or upload part that uses the
//! block. Each node records the references whose data its last repair found on no node. A report collects these
//! references from all nodes, and reads their owner rows.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use trellis_env::{Boxed, boxed};
use trellis_link::Message;
use trellis_s3api::object::hex;
use trellis_spec::block::RefersToBlocks;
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
use crate::wire::{decode, encode};

/// The size limit of the references in one message. The last reference may exceed it.
const PAGE_BYTES: usize = 256 << 10;
/// The timeout for reading all references from one node.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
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
type AffectedRows = BTreeSet<(Address, VersionId)>;

/// The JSON header of a page. The references follow in the body of the message.
#[derive(Debug, Serialize, Deserialize)]
struct PageHead {
    /// The number of references in the page.
    lost_references: u64,
    /// The index at which the next page starts, if there is one.
    next: Option<u64>,
}

impl StatusServer<'_> {
    /// A page of the references to the blocks that only `holders` may have, starting at the index `from`.
    pub(super) fn lost_page(&self, holders: &PossibleHolders, from: u64) -> Message {
        let copies = &self.replica.repairs().copies;
        let references = match holders.is_empty() {
            true => copies.lost_references(),
            false => {
                let unavailable = copies.unavailable();
                let blocks = unavailable.values().filter_map(|blocks| blocks.get(holders));
                blocks.flat_map(LostBlocks::references).cloned().collect()
            }
        };
        let (mut page, mut bytes, mut next) = (Vec::new(), 0, None);
        for (number, reference) in (0..).zip(references).skip(usize::try_from(from).unwrap_or(usize::MAX)) {
            if bytes > PAGE_BYTES {
                next = Some(number);
                break;
            }
            bytes += encode(&reference).len();
            page.push(reference);
        }
        let head = PageHead {
            lost_references: page.len() as u64,
            next,
        };
        Message {
            body: encode(&page),
            ..encode_status(&head)
        }
    }
}

impl Calls {
    /// A node's references to the blocks that only `holders` may have. Empty if it does not reply, or does not support
    /// the query.
    async fn lost_at(&self, node: NodeId, holders: &PossibleHolders) -> Vec<BlockReference> {
        let (mut references, mut from) = (Vec::new(), Some(0));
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
            references.extend(decode_references(&body));
            from = head.next.filter(|next| *next > start);
        }
        references
    }
}

fn decode_references(body: &Bytes) -> Vec<BlockReference> {
    decode(body).unwrap_or_default()
}

/// Lists the objects and uploads that need a block which repairs found on no node. Examines at most `max` of them.
pub async fn lost_objects(coordinator: &Coordinator, max: usize) -> LostObjects {
    objects_needing(coordinator, &PossibleHolders::default(), max).await.0
}

/// Lists the objects and uploads that need a block which only `holders` may have, and their affected versions.
/// Examines at most `max` of them.
#[boxed]
pub(super) async fn objects_needing(
    coordinator: &Coordinator,
    holders: &PossibleHolders,
    max: usize,
) -> (LostObjects, Vec<LostVersion>) {
    let snapshot = coordinator.layouts().now();
    let members = snapshot.peer.knowledge.newest().map(|newest| newest.members.clone());
    let queries = members.into_iter().flatten().map(|member| async move {
        let reply = coordinator
            .env
            .timeout(QUERY_TIMEOUT, coordinator.calls.lost_at(member.id, holders))
            .await;
        reply.unwrap_or_default()
    });
    let mut affected: BTreeMap<Owner, AffectedRows> = BTreeMap::new();
    for reference in join_all(queries).await.into_iter().flatten() {
        let owner = if let Placement::Upload(upload) = reference.owner.placement {
            Owner::Upload(upload)
        } else {
            Owner::Object(reference.owner.clone())
        };
        let rows = affected.entry(owner).or_default();
        rows.insert((reference.owner, reference.version));
    }
    let more = affected.len().saturating_sub(max) as u64;
    let examine = |(owner, rows)| -> Boxed<'_, Option<Loss>> { Box::pin(lost_object(coordinator, owner, rows)) };
    let checks: Vec<_> = affected.into_iter().take(max).map(examine).collect();
    let checks = futures_util::stream::iter(checks).buffer_unordered(CONCURRENT_READS);
    let losses: Vec<Loss> = checks.filter_map(std::future::ready).collect().await;
    // Several versions of a key can be affected.
    let (mut objects, mut versions) = (BTreeSet::new(), BTreeSet::new());
    for (object, its_versions) in losses {
        objects.insert(object);
        versions.extend(its_versions);
    }
    let objects = Vec::from_iter(objects);
    (LostObjects { objects, more }, Vec::from_iter(versions))
}

/// Describes an affected object or upload. Returns `None` if it no longer exists.
#[boxed]
async fn lost_object(coordinator: &Coordinator, owner: Owner, rows: AffectedRows) -> Option<Loss> {
    match owner {
        Owner::Object(address) => {
            let (mut ids, mut is_unchecked) = (Vec::new(), false);
            for (_, object) in rows {
                match storing_versions(coordinator, &address, object).await {
                    Ok(more) => ids.extend(more),
                    Err(_) => is_unchecked = true,
                }
            }
            // An object that cannot be checked is reported.
            (is_unchecked || !ids.is_empty()).then_some(())?;
            let object = identify_object(coordinator, &address).await?;
            let versions = describe_versions(coordinator, &address, &object, ids).await;
            Some((object, versions))
        }
        Owner::Upload(upload) => {
            let read = |(part, version)| -> Boxed<'_, Option<Part>> { Box::pin(read_part(coordinator, part, version)) };
            let reads: Vec<_> = rows.into_iter().map(read).collect();
            let reads = futures_util::stream::iter(reads).buffer_unordered(CONCURRENT_READS);
            // A part that has been uploaded again no longer counts.
            let parts: Vec<Part> = reads.filter_map(std::future::ready).collect().await;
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
    }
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
