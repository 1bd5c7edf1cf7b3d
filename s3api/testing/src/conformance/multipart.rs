//! Multipart uploads: a completion assembles exactly the listed parts, and an abort discards the upload.

use trellis_s3api::body::Body;
use trellis_s3api::checksum::{Algorithm, Checksum, ChecksumKind, ObjectChecksum};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::{Etag, Metadata, ObjectInfo, PART_MIN_BYTES};
use trellis_s3api::store::multipart::{Completion, NamedPart, PartInfo};
use trellis_s3api::store::scan::{UploadId, UploadScan};
use trellis_s3api::store::{CompleteUpload, NewUpload, PartPage, PartTarget, Rest};

use super::{CaseResult, Fixture, Suite, check_bytes, check_eq, check_err, check_ok, key, pattern};

pub(crate) async fn run(suite: &mut Suite<'_>) {
    suite.case("completion assembles the parts", complete).await;
    suite.case("invalid completions are rejected", invalid_completions).await;
    suite.case("a replaced part is discarded", replaced_parts).await;
    suite.case("completions can be retried", retried_completion).await;
    suite.case("completions obey conditions", conditions).await;
    suite.case("aborted uploads are discarded", abort).await;
    suite.case("parts and uploads are listed", listing).await;
    suite.case("parts are copied", copy).await;
    suite.case("parts keep their checksums", checksums).await;
}

fn part_bytes(seed: u8) -> Vec<u8> {
    pattern(usize::try_from(PART_MIN_BYTES).unwrap_or(usize::MAX) + usize::from(seed), seed)
}

pub(crate) fn completion_of(parts: &[&PartInfo]) -> Completion {
    let to_named_part = |part: &&PartInfo| NamedPart { number: part.number, etag: part.etag.clone(), checksum: None };
    Completion { parts: parts.iter().map(to_named_part).collect(), ..Completion::default() }
}

impl Fixture<'_> {
    pub(crate) async fn initiate(&self, name: &str, new_upload: NewUpload) -> Result<UploadId, StoreError> {
        self.store.create_upload(&self.origin, &self.bucket, &key(name), new_upload).await
    }

    pub(crate) async fn part(
        &self,
        name: &str,
        upload: &UploadId,
        number: u16,
        bytes: Vec<u8>,
    ) -> Result<PartInfo, StoreError> {
        let target = PartTarget { key: key(name), upload: upload.clone(), number };
        self.store.put_part(&self.origin, &self.bucket, &target, Body::from_bytes(bytes)).await
    }

    pub(crate) async fn complete(
        &self,
        name: &str,
        upload: &UploadId,
        completion: Completion,
        condition: WriteCondition,
    ) -> Result<ObjectInfo, StoreError> {
        self.store
            .complete_upload(&self.origin, &self.bucket, &key(name), CompleteUpload::new(upload, completion, condition))
            .await
            .map(|written| written.info)
    }

    async fn abort(&self, name: &str, upload: &UploadId) -> Result<(), StoreError> {
        self.store.abort_upload(&self.origin, &self.bucket, &key(name), upload).await
    }

    async fn parts(&self, name: &str, upload: &UploadId, after: u16, limit: usize) -> Result<PartPage, StoreError> {
        self.store.list_parts(&self.bucket, &key(name), upload, after, limit, None).await
    }

    pub(crate) async fn uploads(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        let scan = UploadScan::first_page(prefix, 100);
        let page = self.store.scan_uploads(&self.bucket, scan).await?;
        Ok(page.entries.into_iter().map(|upload| upload.key.as_str().to_owned()).collect())
    }
}

async fn complete(fixture: Fixture<'_>) -> CaseResult {
    let metadata = Metadata { content_type: Some("text/x-parts".to_owned()), ..Metadata::default() };
    let new_upload =
        NewUpload { metadata: metadata.clone(), checksum: Some((Algorithm::Crc32, ChecksumKind::FullObject)) };
    let upload = check_ok("initiate", fixture.initiate("a", new_upload).await)?;
    let last = check_ok("store the last part", fixture.part("a", &upload, 30, b"tail".to_vec()).await)?;
    check_ok("store a part", fixture.part("a", &upload, 2, part_bytes(1)).await)?;
    let first = check_ok("replace that part", fixture.part("a", &upload, 2, part_bytes(2)).await)?;
    check_ok("store a part that is not listed", fixture.part("a", &upload, 9, part_bytes(3)).await)?;
    check_err("read before completion", fixture.get("a").await, &StoreError::NoSuchKey)?;
    let written = fixture.complete("a", &upload, completion_of(&[&first, &last]), WriteCondition::none()).await;
    let written = check_ok("complete", written)?;
    let bytes = [part_bytes(2), b"tail".to_vec()].concat();
    check_bytes("bytes", &check_ok("read", fixture.get("a").await)?, &bytes)?;
    check_eq(
        "checksum",
        written.checksum.map(|checksum| checksum.value),
        Some(Checksum::of(Algorithm::Crc32, &bytes)),
    )?;
    check_eq("the ETag ends with the part count", written.etag.as_str().ends_with("-2"), true)?;
    check_eq("metadata", &written.metadata, &metadata)?;
    let sizes: Vec<(u16, u64)> = written.parts.iter().map(|part| (part.number, part.size)).collect();
    check_eq("parts", sizes, vec![(2, PART_MIN_BYTES + 2), (30, 4)])?;
    check_eq("uploads", check_ok("list", fixture.uploads("").await)?, Vec::new())?;
    let head = check_ok("head", fixture.head("a").await)?;
    check_eq("head and completion agree", head, written)
}

async fn invalid_completions(fixture: Fixture<'_>) -> CaseResult {
    let upload = check_ok("initiate", fixture.initiate("a", NewUpload::default()).await)?;
    let small = check_ok("store a small part", fixture.part("a", &upload, 1, b"small".to_vec()).await)?;
    let last = check_ok("store the last part", fixture.part("a", &upload, 2, b"last".to_vec()).await)?;
    let attempt = |completion| fixture.complete("a", &upload, completion, WriteCondition::none());
    let too_small = StoreError::EntityTooSmall { number: 1, size: 5 };
    check_err("a small part", attempt(completion_of(&[&small, &last])).await, &too_small)?;
    check_err("wrong order", attempt(completion_of(&[&last, &small])).await, &StoreError::InvalidPartOrder)?;
    let wrong_etag = PartInfo { number: 2, ..small.clone() };
    check_err("a wrong ETag", attempt(completion_of(&[&wrong_etag])).await, &StoreError::InvalidPart { number: 2 })?;
    let missing = PartInfo { number: 3, ..small };
    check_err("a missing part", attempt(completion_of(&[&missing])).await, &StoreError::InvalidPart { number: 3 })?;
    check_err("read", fixture.get("a").await, &StoreError::NoSuchKey)?;
    check_ok("complete after all", attempt(completion_of(&[&last])).await)?;
    check_eq("bytes", check_ok("read", fixture.get("a").await)?, b"last".to_vec())
}

async fn replaced_parts(fixture: Fixture<'_>) -> CaseResult {
    let upload = check_ok("initiate", fixture.initiate("a", NewUpload::default()).await)?;
    let mut versions = Vec::new();
    for bytes in ["first", "second", "third"] {
        versions.push(check_ok("store", fixture.part("a", &upload, 1, bytes.as_bytes().to_vec()).await)?);
    }
    let newest = versions.pop().ok_or("no part")?;
    let attempt = |part| fixture.complete("a", &upload, completion_of(&[part]), WriteCondition::none());
    for old in &versions {
        check_err("a replaced part", attempt(old).await, &StoreError::InvalidPart { number: 1 })?;
    }
    let page = check_ok("list parts", fixture.parts("a", &upload, 0, 10).await)?;
    let listed: Vec<&Etag> = page.parts.iter().map(|part| &part.etag).collect();
    check_eq("the listed parts", listed, vec![&newest.etag])?;
    check_ok("complete with the newest", attempt(&newest).await)?;
    check_eq("bytes", check_ok("read", fixture.get("a").await)?, b"third".to_vec())
}

async fn retried_completion(fixture: Fixture<'_>) -> CaseResult {
    let upload = check_ok("initiate", fixture.initiate("a", NewUpload::default()).await)?;
    let part = check_ok("store a part", fixture.part("a", &upload, 1, b"part".to_vec()).await)?;
    let attempt = || fixture.complete("a", &upload, completion_of(&[&part]), WriteCondition::none());
    let first = check_ok("complete", attempt().await)?;
    check_eq("ETag of the retry", check_ok("complete again", attempt().await)?.etag, first.etag)?;
    check_ok("overwrite", fixture.put("a", "newer").await)?;
    check_err("complete once more", attempt().await, &StoreError::NoSuchUpload)?;
    check_eq("bytes", check_ok("read", fixture.get("a").await)?, b"newer".to_vec())
}

async fn conditions(fixture: Fixture<'_>) -> CaseResult {
    let upload = check_ok("initiate", fixture.initiate("a", NewUpload::default()).await)?;
    let part = check_ok("store a part", fixture.part("a", &upload, 1, b"part".to_vec()).await)?;
    let old = check_ok("write", fixture.put("a", "old").await)?;
    let attempt = |condition| fixture.complete("a", &upload, completion_of(&[&part]), condition);
    check_err("create", attempt(WriteCondition::create()).await, &StoreError::PreconditionFailed)?;
    check_eq("bytes", check_ok("read", fixture.get("a").await)?, b"old".to_vec())?;
    check_ok("replace", attempt(WriteCondition::replace(old.etag)).await)?;
    check_eq("bytes", check_ok("read", fixture.get("a").await)?, b"part".to_vec())
}

async fn abort(fixture: Fixture<'_>) -> CaseResult {
    let upload = check_ok("initiate", fixture.initiate("a", NewUpload::default()).await)?;
    let part = check_ok("store a part", fixture.part("a", &upload, 1, part_bytes(1)).await)?;
    let abort = || fixture.abort("a", &upload);
    check_ok("abort", abort().await)?;
    check_err("abort again", abort().await, &StoreError::NoSuchUpload)?;
    let part_again = fixture.part("a", &upload, 1, b"part".to_vec()).await;
    check_err("store a part", part_again, &StoreError::NoSuchUpload)?;
    let completed = fixture.complete("a", &upload, completion_of(&[&part]), WriteCondition::none()).await;
    check_err("complete", completed, &StoreError::NoSuchUpload)?;
    check_eq("uploads", check_ok("list", fixture.uploads("").await)?, Vec::new())?;
    check_err("read", fixture.get("a").await, &StoreError::NoSuchKey)
}

async fn listing(fixture: Fixture<'_>) -> CaseResult {
    let mut ids = Vec::new();
    for name in ["b", "a", "b", "c/d"] {
        ids.push(check_ok("initiate", fixture.initiate(name, NewUpload::default()).await)?);
    }
    let keys = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<String>>();
    check_eq("uploads", check_ok("list", fixture.uploads("").await)?, keys(&["a", "b", "b", "c/d"]))?;
    check_eq("uploads of a prefix", check_ok("list", fixture.uploads("b").await)?, keys(&["b", "b"]))?;
    let upload = ids.first().ok_or("no upload")?;
    for number in [5, 1, 10_000, 7] {
        check_ok("store a part", fixture.part("b", upload, number, number.to_string().into_bytes()).await)?;
    }
    let list = |after, limit| fixture.parts("b", upload, after, limit);
    let page = check_ok("list parts", list(0, 3).await)?;
    let numbers: Vec<u16> = page.parts.iter().map(|part| part.number).collect();
    check_eq("the first page", (numbers, page.rest), (vec![1, 5, 7], Rest::More))?;
    let page = check_ok("list parts", list(7, 3).await)?;
    let numbers: Vec<u16> = page.parts.iter().map(|part| part.number).collect();
    check_eq("the last page", (numbers, page.rest), (vec![10_000], Rest::End))?;
    let other = fixture.parts("a", upload, 0, 10).await;
    check_err("list the parts under another key", other, &StoreError::NoSuchUpload)
}

async fn copy(fixture: Fixture<'_>) -> CaseResult {
    let bytes = part_bytes(11);
    check_ok("write the source", fixture.put("source", bytes.clone()).await)?;
    let upload = check_ok("initiate", fixture.initiate("a", NewUpload::default()).await)?;
    let mut parts = Vec::new();
    for (number, range) in [(1, 0..bytes.len()), (2, 100..4_000_000)] {
        let reader = check_ok("open", fixture.reader("source").await)?;
        let target = PartTarget { key: key("a"), upload: upload.clone(), number };
        let range = range.start as u64..range.end as u64;
        let part = fixture.store.copy_part(&fixture.origin, reader, range, &fixture.bucket, &target).await;
        parts.push(check_ok("copy a part", part)?);
    }
    let listed: Vec<&PartInfo> = parts.iter().collect();
    check_ok("complete", fixture.complete("a", &upload, completion_of(&listed), WriteCondition::none()).await)?;
    let expected = [bytes.as_slice(), bytes.get(100..4_000_000).unwrap_or_default()].concat();
    check_bytes("bytes", &check_ok("read", fixture.get("a").await)?, &expected)
}

async fn checksums(fixture: Fixture<'_>) -> CaseResult {
    for algorithm in Algorithm::ALL {
        let name = algorithm.name();
        let value = Checksum::of(algorithm, b"part");
        for kind in [ChecksumKind::Composite, ChecksumKind::FullObject] {
            if !algorithm.supports(kind) {
                continue;
            }
            let new_upload = NewUpload { checksum: Some((algorithm, kind)), ..NewUpload::default() };
            let upload = check_ok(name, fixture.initiate(name, new_upload).await)?;
            let part = check_ok(name, fixture.part(name, &upload, 1, b"part".to_vec()).await)?;
            let page = check_ok(name, fixture.parts(name, &upload, 0, 1).await)?;
            check_eq(name, page.upload.checksum, Some((algorithm, kind)))?;
            let listed = page.parts.first().and_then(|part| part.checksum(algorithm));
            check_eq(name, listed, Some(value))?;
            let named_part = NamedPart { number: 1, etag: part.etag, checksum: Some(value) };
            let completion = Completion { parts: vec![named_part], kind: Some(kind), ..Completion::default() };
            let written = fixture.complete(name, &upload, completion, WriteCondition::none()).await;
            let written = check_ok(name, written)?;
            let expected = match kind {
                ChecksumKind::FullObject => value,
                ChecksumKind::Composite => Checksum::of(algorithm, &value.to_bytes()),
            };
            check_eq(name, written.checksum, Some(ObjectChecksum { value: expected, kind }))?;
            let head = check_ok(name, fixture.head(name).await)?;
            check_eq(name, head.parts.first().and_then(|part| part.checksum), Some(value))?;
        }
    }
    Ok(())
}
