//! Multipart uploads: the validation and the ETag and checksum computations that all stores share.
//!
//! A store keeps an [`UploadInfo`] for each upload and a [`PartInfo`] for each part. [`prepare_part`] prepares the body
//! of a part, [`PartInfo::new`] describes the received part, and [`assemble`] validates a completion and describes its
//! object.

use md5::Digest as _;
use serde::{Deserialize, Serialize};

use super::scan::UploadInfo;
use crate::access::acl::{ACL, Acl};
use crate::body::Body;
use crate::checksum::{Algorithm, Checksum, ChecksumKind, Digests, ObjectChecksum};
use crate::encryption::{BodyKey, CustomerKey, Encryption, KeyRing, Method, Scheme, Seal, Stream, UnsealError};
use crate::error::StoreError;
use crate::object::{Etag, Metadata, OBJECT_MAX_BYTES, ObjectPart, Timestamp};

pub use crate::object::PART_MIN_BYTES;

/// The largest part number; the smallest is 1.
pub const PART_NUMBER_MAX: u16 = 10_000;

/// A part that has been stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartInfo {
    /// The part number, which the client chose.
    pub number: u16,
    /// The size in bytes.
    pub size: u64,
    /// The ETag, from [`Digests::etag`].
    pub etag: Etag,
    /// When the part was stored.
    pub modified: Timestamp,
    /// The checksums that were computed, starting with the one that the client requested for the part or its upload.
    pub checksums: Vec<Checksum>,
    /// The response headers that describe the encryption. They are not persisted, so only a newly stored part has them.
    #[serde(skip)]
    pub encryption: Vec<(&'static str, String)>,
}

/// A part as listed in a `CompleteMultipartUpload` request.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NamedPart {
    /// The part number.
    pub number: u16,
    /// The expected ETag.
    pub etag: Etag,
    /// The expected checksum, if the client sent one.
    pub checksum: Option<Checksum>,
}

/// The parts and expected attributes of the object in a `CompleteMultipartUpload` request.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Completion {
    /// The parts, in order.
    pub parts: Vec<NamedPart>,
    /// The expected checksum of the object, if the client sent one.
    pub checksum: Option<Checksum>,
    /// `x-amz-checksum-type`, if the client sent it.
    pub kind: Option<ChecksumKind>,
    /// `x-amz-mp-object-size`, if the client sent it.
    pub size: Option<u64>,
    /// The MD5 of the customer key (SSE-C), if the client sent one. It is not serialised, because it does not affect
    /// the object's content.
    #[serde(skip)]
    pub customer_md5: Option<String>,
    /// Whether the bucket has `BlockPublicAcls` now. It is not serialised either.
    #[serde(skip)]
    pub rejects_public_acl: bool,
}

/// The attributes of the object that a completion creates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assembly {
    /// The size in bytes.
    pub size: u64,
    /// The multipart ETag.
    pub etag: Etag,
    /// The full-object or composite checksum.
    pub checksum: Option<ObjectChecksum>,
    /// The parts, in order.
    pub parts: Vec<ObjectPart>,
}

/// Makes a part's body compute the upload's checksum algorithm. Fails if the part specifies a different one.
///
/// Call this before reading the first chunk.
pub fn prepare_part(upload: &UploadInfo, body: &mut Body) -> Result<(), StoreError> {
    let Some((expected, _)) = upload.checksum else {
        // An upload without a checksum algorithm uses the default of S3.
        body.also_compute(Algorithm::Crc64Nvme);
        return Ok(());
    };
    match body.declared_algorithm() {
        Some(declared) if declared != expected => Err(StoreError::InvalidRequest(format!(
            "Checksum Type mismatch occurred, expected checksum Type: {}, actual checksum Type: {}",
            expected.name().to_lowercase(),
            declared.name().to_lowercase()
        ))),
        Some(_) => Ok(()),
        None => {
            body.replace_default_checksum(expected);
            Ok(())
        }
    }
}

/// Validates a completion and computes the attributes of its object. `stored` looks up a part by its number.
///
/// Every part except the last must have at least `part_min_bytes`, which is [`PART_MIN_BYTES`] in any store that serves
/// S3 clients. The checks run in the order in which S3 reports errors. This function has no side effects.
pub fn assemble<'a>(
    upload: &UploadInfo,
    completion: &Completion,
    part_min_bytes: u64,
    stored: impl Fn(u16) -> Option<&'a PartInfo>,
) -> Result<Assembly, StoreError> {
    let ascending = completion.parts.is_sorted_by(|a, b| a.number < b.number);
    if !ascending {
        return Err(StoreError::InvalidPartOrder);
    }
    let (algorithm, kind) = upload.checksum.unwrap_or((Algorithm::Crc64Nvme, ChecksumKind::FullObject));
    if completion.kind.is_some_and(|declared| declared != kind) {
        let text = format!("The upload was created with the checksum type {}", kind.name());
        return Err(StoreError::InvalidRequest(text));
    }
    let mut parts = Vec::with_capacity(completion.parts.len());
    for declared in &completion.parts {
        parts.push(find_matching_part(declared, &stored)?);
    }
    check_sizes(&parts, part_min_bytes)?;
    let size = total_size(&parts)?;
    if completion.size.is_some_and(|declared| declared != size) {
        return Err(StoreError::InvalidRequest(format!(
            "The total size of the parts, {size} bytes, does not match x-amz-mp-object-size"
        )));
    }
    let checksum = object_checksum(algorithm, kind, &parts);
    if completion.checksum.is_some_and(|declared| Some(declared) != checksum.map(|checksum| checksum.value)) {
        return Err(StoreError::BadDigest);
    }
    Ok(Assembly { size, etag: etag(&parts), checksum, parts: describe(algorithm, &parts) })
}

impl PartInfo {
    /// Describes a part that was just stored.
    pub fn new(number: u16, modified: Timestamp, digests: &Digests) -> PartInfo {
        let Digests { size, checksums, encryption, .. } = digests;
        PartInfo {
            number,
            size: *size,
            etag: digests.etag(),
            modified,
            checksums: checksums.clone(),
            encryption: encryption.clone(),
        }
    }

    /// The part's checksum for `algorithm`, if it was computed.
    pub fn checksum(&self, algorithm: Algorithm) -> Option<Checksum> {
        self.checksums.iter().copied().find(|checksum| checksum.algorithm() == algorithm)
    }
}

fn find_matching_part<'a>(
    declared: &NamedPart,
    stored: impl Fn(u16) -> Option<&'a PartInfo>,
) -> Result<&'a PartInfo, StoreError> {
    let invalid_part = StoreError::InvalidPart { number: declared.number };
    let part = stored(declared.number).ok_or(invalid_part.clone())?;
    let same_checksum = declared.checksum.is_none_or(|checksum| part.checksums.contains(&checksum));
    if part.etag == declared.etag && same_checksum { Ok(part) } else { Err(invalid_part) }
}

fn check_sizes(parts: &[&PartInfo], part_min_bytes: u64) -> Result<(), StoreError> {
    let Some((_, all_but_last)) = parts.split_last() else {
        return Err(StoreError::InvalidRequest("You must specify at least one part".to_owned()));
    };
    match all_but_last.iter().find(|part| part.size < part_min_bytes) {
        Some(part) => Err(StoreError::EntityTooSmall { number: part.number, size: part.size }),
        None => Ok(()),
    }
}

fn total_size(parts: &[&PartInfo]) -> Result<u64, StoreError> {
    let sum = parts.iter().try_fold(0_u64, |sum, part| sum.checked_add(part.size));
    sum.filter(|&sum| sum <= OBJECT_MAX_BYTES).ok_or(StoreError::EntityTooLarge)
}

fn etag(parts: &[&PartInfo]) -> Etag {
    let mut md5 = md5::Md5::new();
    // If a part's ETag is not an MD5, its text is hashed instead, because that still identifies the content.
    for part in parts {
        match part.etag.md5() {
            Some(digest) => md5.update(digest),
            None => md5.update(part.etag.as_str()),
        }
    }
    Etag::of_parts(md5.finalize().into(), parts.len())
}

fn object_checksum(algorithm: Algorithm, kind: ChecksumKind, parts: &[&PartInfo]) -> Option<ObjectChecksum> {
    let checksums: Vec<(Checksum, u64)> =
        parts.iter().map(|part| Some((part.checksum(algorithm)?, part.size))).collect::<Option<_>>()?;
    let value = match kind {
        ChecksumKind::FullObject => {
            let ((first, _), rest) = checksums.split_first()?;
            rest.iter().try_fold(*first, |combined, (next, len)| combined.combine(*next, *len))?
        }
        ChecksumKind::Composite => {
            let mut hasher = algorithm.hasher();
            checksums.iter().for_each(|(checksum, _)| hasher.update(&checksum.to_bytes()));
            hasher.finish()
        }
    };
    Some(ObjectChecksum { value, kind })
}

fn describe(algorithm: Algorithm, parts: &[&PartInfo]) -> Vec<ObjectPart> {
    let describe =
        |part: &&PartInfo| ObjectPart { number: part.number, size: part.size, checksum: part.checksum(algorithm) };
    parts.iter().map(describe).collect()
}

/// Makes a part's body encrypt itself if the upload is encrypted. `id` must be unique among all part writes. The store
/// persists it, and passes it to [`Stream::Part`] to read the part.
///
/// As with [`prepare_part`], call this before reading the first chunk.
pub async fn encrypt_part(
    ring: &dyn KeyRing,
    upload: &Metadata,
    id: [u8; 16],
    body: &mut Body,
) -> Result<(), StoreError> {
    let customer = body.customer_key.take();
    let unsealed = async {
        match (Seal::from_metadata(upload)?, customer) {
            (Some(seal), customer) => Ok(Some((seal.open(ring, customer.as_ref()).await?, seal))),
            (None, Some(_)) => Err(UnsealError::NotApplicable),
            (None, None) => Ok(None),
        }
    };
    let unsealed = unsealed.await.map_err(encryption_error)?;
    if let Some((key, seal)) = unsealed {
        body.encryption = Some(Box::new(Encryption::new(&key, Stream::Part(id), seal.response_headers())));
    }
    Ok(())
}

/// The key of an encrypted upload. Returns `None` if the upload is not encrypted, or if it has a customer key and the
/// request does not include one.
pub async fn open_upload(
    ring: &dyn KeyRing,
    upload: &Metadata,
    customer: Option<&CustomerKey>,
) -> Result<Option<BodyKey>, StoreError> {
    let Some(seal) = Seal::from_metadata(upload).map_err(encryption_error)? else {
        return Ok(None);
    };
    match seal.open(ring, customer).await {
        Ok(key) => Ok(Some(key)),
        Err(UnsealError::NeedsKey) => Ok(None),
        Err(error) => Err(encryption_error(error)),
    }
}

/// Rejects a completion whose ACL the bucket has blocked since the upload began, or whose customer key differs from that
/// of the upload. If an SSE-C upload was created with a checksum algorithm, the completion must include the key.
///
/// [`Scheme::Gcm`] does not store the MD5 of a customer key, so the store must also verify the key itself with
/// [`open_upload`].
pub fn check_completion(upload: &Metadata, has_checksum: bool, completion: &Completion) -> Result<(), StoreError> {
    let acl = upload.internal.get(ACL).and_then(|text| Acl::parse(text));
    if completion.rejects_public_acl && acl.is_some_and(|acl| acl.is_public()) {
        return Err(StoreError::PublicAclBlocked);
    }
    let seal = Seal::from_metadata(upload).map_err(encryption_error)?;
    let has_md5 = seal.as_ref().is_some_and(|seal| seal.scheme() == Scheme::Ctr);
    let error = match (seal.map(|seal| seal.method), &completion.customer_md5) {
        (Some(Method::Customer { md5 }), Some(sent)) => (has_md5 && md5 != *sent).then_some(UnsealError::OtherKey),
        (Some(Method::Customer { .. }), None) => has_checksum.then_some(UnsealError::NeedsKey),
        (Some(Method::Cluster | Method::Named { .. }) | None, Some(_)) => Some(UnsealError::NotApplicable),
        (Some(Method::Cluster | Method::Named { .. }) | None, None) => None,
    };
    error.map_or(Ok(()), |error| Err(encryption_error(error)))
}

/// Converts a failure to unlock an upload into the error for the client.
fn encryption_error(error: UnsealError) -> StoreError {
    match error {
        UnsealError::NeedsKey => StoreError::InvalidRequest(
            "The multipart upload initiate requested encryption. Subsequent part requests must include the appropriate \
             encryption parameters."
                .to_owned(),
        ),
        UnsealError::OtherKey | UnsealError::NotApplicable | UnsealError::NoSuchKey(_) => {
            StoreError::InvalidRequest(error.to_string())
        }
        UnsealError::Broken => StoreError::Internal(error.to_string()),
        UnsealError::Store(error) => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::ObjectKey;
    use crate::store::scan::UploadId;

    fn upload(checksum: Option<(Algorithm, ChecksumKind)>) -> UploadInfo {
        let key = ObjectKey::parse("key").unwrap();
        UploadInfo {
            key,
            id: UploadId("id".to_owned()),
            initiated: Timestamp::from_ms(0),
            checksum,
            storage_class: None,
            initiator: None,
            owner: None,
        }
    }

    async fn part(upload: &UploadInfo, number: u16, bytes: &[u8]) -> PartInfo {
        let mut body = Body::from_bytes(bytes.to_vec());
        prepare_part(upload, &mut body).unwrap();
        let (_, digests) = body.collect(u64::MAX).await.unwrap();
        PartInfo::new(number, Timestamp::from_ms(0), &digests)
    }

    fn completion_of(parts: &[PartInfo]) -> Completion {
        let to_named = |part: &PartInfo| NamedPart { number: part.number, etag: part.etag.clone(), checksum: None };
        Completion { parts: parts.iter().map(to_named).collect(), ..Completion::default() }
    }

    fn try_assemble(upload: &UploadInfo, stored: &[PartInfo], completion: &Completion) -> Result<Assembly, StoreError> {
        assemble(upload, completion, PART_MIN_BYTES, |number| stored.iter().find(|part| part.number == number))
    }

    #[tokio::test]
    async fn full_object_checksum_equals_the_checksum_of_the_content() {
        let first = vec![7_u8; 5 << 20];
        let last = b"tail".to_vec();
        let content = [first.clone(), last.clone()].concat();
        for algorithm in [Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Crc64Nvme] {
            let upload = upload(Some((algorithm, ChecksumKind::FullObject)));
            let parts = [part(&upload, 2, &first).await, part(&upload, 9, &last).await];
            let assembly = try_assemble(&upload, &parts, &completion_of(&parts)).unwrap();
            assert_eq!(assembly.checksum.unwrap().value, Checksum::of(algorithm, &content));
            assert_eq!(assembly.size, content.len() as u64);
            assert_eq!(assembly.parts.len(), 2);
            assert!(assembly.etag.as_str().ends_with("-2"), "{}", assembly.etag);
        }
    }

    #[tokio::test]
    async fn composite_checksum_hashes_the_part_checksums() {
        let upload = upload(Some((Algorithm::Sha256, ChecksumKind::Composite)));
        let parts = [part(&upload, 1, b"only").await];
        let checksum = try_assemble(&upload, &parts, &completion_of(&parts)).unwrap().checksum.unwrap();
        let inner = Checksum::of(Algorithm::Sha256, b"only").to_bytes();
        assert_eq!(checksum.value, Checksum::of(Algorithm::Sha256, &inner));
        assert!(checksum.to_text(1).ends_with("=-1"));
    }

    // A multipart ETag is the MD5 of the parts' binary MD5s, followed by the number of parts.
    #[tokio::test]
    async fn multipart_etag_is_the_md5_of_the_part_md5s() {
        let upload = upload(None);
        let parts = [part(&upload, 1, b"hello").await];
        let assembly = try_assemble(&upload, &parts, &completion_of(&parts)).unwrap();
        let inner = parts[0].etag.md5().unwrap();
        let expected: [u8; 16] = md5::Md5::digest(inner).into();
        assert_eq!(assembly.etag, Etag::of_parts(expected, 1));
    }

    #[tokio::test]
    async fn each_invalid_completion_has_its_specific_error() {
        let upload = upload(None);
        let stored = [part(&upload, 1, b"small").await, part(&upload, 2, b"last").await];
        let valid = completion_of(&stored[1..]);
        assert!(try_assemble(&upload, &stored, &valid).is_ok());
        let both = completion_of(&stored);
        let small = StoreError::EntityTooSmall { number: 1, size: 5 };
        assert_eq!(try_assemble(&upload, &stored, &both), Err(small.clone()));
        let lookup = |number: u16| stored.iter().find(|part| part.number == number);
        assert_eq!(assemble(&upload, &both, 6, lookup), Err(small));
        assert!(assemble(&upload, &both, 5, lookup).is_ok(), "the last part may be smaller");
        let mut reversed = both.clone();
        reversed.parts.reverse();
        assert_eq!(try_assemble(&upload, &stored, &reversed), Err(StoreError::InvalidPartOrder));
        let mut renamed = valid.clone();
        renamed.parts[0].etag = Etag::parse("other");
        assert_eq!(try_assemble(&upload, &stored, &renamed), Err(StoreError::InvalidPart { number: 2 }));
        let mut missing = valid.clone();
        missing.parts[0].number = 3;
        assert_eq!(try_assemble(&upload, &stored, &missing), Err(StoreError::InvalidPart { number: 3 }));
        let wrong_checksum = Some(Checksum::of(Algorithm::Crc64Nvme, b"other"));
        let other_checksum = Completion { checksum: wrong_checksum, ..valid.clone() };
        assert_eq!(try_assemble(&upload, &stored, &other_checksum), Err(StoreError::BadDigest));
        let other_size = Completion { size: Some(5), ..valid };
        assert!(matches!(try_assemble(&upload, &stored, &other_size), Err(StoreError::InvalidRequest(_))));
        let no_parts = try_assemble(&upload, &stored, &Completion::default());
        assert!(matches!(no_parts, Err(StoreError::InvalidRequest(_))));
    }

    #[test]
    fn part_must_use_the_checksum_algorithm_of_its_upload() {
        let upload = upload(Some((Algorithm::Sha1, ChecksumKind::Composite)));
        let mut other = Body::from_bytes("").with_checksum_algorithm(Some(Algorithm::Crc32));
        assert!(matches!(prepare_part(&upload, &mut other), Err(StoreError::InvalidRequest(_))));
        let mut same = Body::from_bytes("").with_checksum_algorithm(Some(Algorithm::Sha1));
        assert_eq!(prepare_part(&upload, &mut same), Ok(()));
    }
}
