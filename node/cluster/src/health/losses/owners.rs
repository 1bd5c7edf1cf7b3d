//! Finds the objects, versions and uploads that references belong to, by reading their rows.

use std::collections::BTreeSet;
use std::time::Duration;

use trellis_env::{Boxed, boxed};
use trellis_s3api::object::hex;
use trellis_spec::block::RefersToBlocks;
use trellis_spec::row::{Address, NeededBy, Part, Placement, Row, UploadId, UploadState, VersionId};
use trellis_spec::version::{self, RowId};

use super::objects::{CONCURRENT_READS, Loss, LostObject, LostVersion, check_until};
use crate::coordinator::Coordinator;
use crate::coordinator::rows::operations::ClusterError;

/// Describes the affected object of the row `owner`. Returns `None` if it no longer exists.
#[boxed]
pub(super) async fn lost_object(
    coordinator: &Coordinator,
    owner: Address,
    rows: Vec<(Address, VersionId)>,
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
pub(super) async fn lost_upload(
    coordinator: &Coordinator,
    upload: UploadId,
    rows: Vec<(Address, VersionId)>,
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
    let current = coordinator.read_live(key.row(RowId::Current)).await;
    let current = current.map(|row| row.as_ref().and_then(Row::version).map(|version| version.id));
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
    let stores = |row: &Row| row.attempt_log().is_none() && row.names(object);
    let mut ids = BTreeSet::new();
    if let Some(row) = coordinator.read_live(owner.clone()).await?.filter(stores) {
        ids.insert(row.version().map_or(version::VersionId::Null, |version| version.id));
    }
    if let Some(key) = owner.versioned_key() {
        let log = coordinator.read_live(key.attempt_log(object)).await?;
        let attempts = log.as_ref().and_then(Row::attempt_log).map(|log| log.attempts.clone());
        for attempt in attempts.unwrap_or_default() {
            let row = coordinator.read_live(key.version(attempt.id)).await?;
            if row.as_ref().is_some_and(stores) {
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
    Some(LostObject { bucket: coordinator.read_bucket_name(bucket).await, key, upload_id: None, parts: Vec::new() })
}

async fn read_row(coordinator: &Coordinator, address: Address) -> Option<Row> {
    coordinator.read_live(address).await.ok()?
}
