//! Identifiers of operations, versions and uploads.

use blake2::{Blake2b, Digest, digest::consts::U16};
use trellis_cluster::Coordinator;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_s3api::object::{ObjectKey, hex, unhex};
use trellis_s3api::store::Origin;
use trellis_s3api::store::scan::UploadId;
use trellis_spec::register::OpId;
use trellis_spec::row::{BucketId, UploadId as RowUploadId};

use super::support::CoordinatorExt;

/// The operation ID of a conditional write. All attempts of one SDK call get the same ID on every node, so that a retry
/// does not fail its condition after the first attempt has succeeded.
pub(crate) fn conditional_op(
    coordinator: &Coordinator,
    origin: &Origin,
    bucket: &BucketInfo,
    key: &ObjectKey,
    condition: &WriteCondition,
    payload: &str,
) -> OpId {
    invocation_op(origin, bucket_id(bucket), key, condition, payload).unwrap_or_else(|| coordinator.fresh_op())
}

/// The operation ID that all attempts of one SDK call share; `None` if the client does not identify its call.
pub fn invocation_op(
    origin: &Origin,
    bucket: BucketId,
    key: &ObjectKey,
    condition: &WriteCondition,
    payload: &str,
) -> Option<OpId> {
    let invocation = origin.invocation.as_ref()?;
    let condition = identity_text(condition);
    let parts: [&[u8]; 6] = [
        origin.caller.as_str().as_bytes(),
        invocation.as_bytes(),
        &bucket.0,
        key.as_str().as_bytes(),
        condition.as_bytes(),
        payload.as_bytes(),
    ];
    Some(OpId(digest(&parts)))
}

/// The form in which a condition is hashed. Nodes of different releases must compute the same ID, so this text never
/// changes, even if the types are renamed.
fn identity_text(condition: &WriteCondition) -> String {
    let WriteCondition { if_match, if_none_match } = condition;
    let if_match = etags_text(if_match.as_ref());
    let if_none_match = etags_text(if_none_match.as_ref());
    format!("WriteCondition {{ if_match: {if_match}, if_none_match: {if_none_match} }}")
}

fn etags_text(etags: Option<&EtagSet>) -> String {
    match etags {
        None => "None".to_owned(),
        Some(EtagSet::Any) => "Some(Any)".to_owned(),
        Some(EtagSet::Of(etags)) => {
            // Each ETag is quoted and escaped like a string literal.
            let etags: Vec<String> = etags.iter().map(|etag| format!("Etag({:?})", etag.as_str())).collect();
            format!("Some(Of([{}]))", etags.join(", "))
        }
    }
}

/// A digest of the length-prefixed parts.
pub(crate) fn digest(parts: &[&[u8]]) -> [u8; 16] {
    let mut hash = Blake2b::<U16>::new();
    for part in parts {
        hash.update((part.len() as u64).to_le_bytes());
        hash.update(part);
    }
    hash.finalize().into()
}

/// Formats an upload ID for clients.
pub fn format_upload_id(upload: RowUploadId) -> UploadId {
    UploadId(hex(&upload.0))
}

/// Parses a client's upload ID; `None` if it is malformed.
pub fn parse_upload_id(text: &UploadId) -> Option<RowUploadId> {
    unhex(&text.0).map(RowUploadId)
}

/// The ID of a bucket as rows store it.
pub fn bucket_id(bucket: &BucketInfo) -> BucketId {
    BucketId(bucket.id.0)
}
