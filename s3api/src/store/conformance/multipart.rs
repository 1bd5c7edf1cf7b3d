//! Multipart uploads: a completion assembles exactly the listed parts, and an abort discards the upload.

use std::ops::Bound;

use super::{CaseResult, Fixture, Suite, fails, key, ok, pattern, same, same_bytes};
use crate::body::Body;
use crate::checksum::{Algorithm, Checksum, ChecksumKind, ObjectChecksum};
use crate::error::StoreError;
use crate::object::condition::WriteCondition;
use crate::object::{Etag, Metadata, ObjectInfo, PART_MIN_BYTES};
use crate::store::multipart::{Completion, NamedPart, PartInfo};
use crate::store::scan::{UploadBound, UploadId, UploadScan};
use crate::store::{NewUpload, ObjectStore, PartPage, PartTarget, Rest};

pub(crate) async fn run<S: ObjectStore>(suite: &mut Suite<'_, S>) {
    suite.case("completion assembles the parts", complete).await;
    suite
        .case("invalid completions are rejected", invalid_completions)
        .await;
    suite.case("a replaced part is discarded", replaced_parts).await;
    suite.case("completions can be retried", retried_completion).await;
    suite.case("completions obey conditions", conditions).await;
    suite.case("aborted uploads are discarded", abort).await;
    suite.case("parts and uploads are listed", listing).await;
    suite.case("parts are copied", copy).await;
    suite.case("parts keep their checksums", checksums).await;
}

fn part_bytes(seed: u8) -> Vec<u8> {
    pattern(
        usize::try_from(PART_MIN_BYTES).unwrap_or(usize::MAX) + usize::from(seed),
        seed,
    )
}

pub(crate) fn completion_of(parts: &[&PartInfo]) -> Completion {
    let named = |part: &&PartInfo| NamedPart {
        number: part.number,
        etag: part.etag.clone(),
        checksum: None,
    };
    Completion {
        parts: parts.iter().map(named).collect(),
        ..Completion::default()
    }
}

impl<S: ObjectStore> Fixture<'_, S> {
    pub(crate) async fn initiate(&self, name: &str, new: NewUpload) -> Result<UploadId, StoreError> {
        self.store
            .create_upload(&self.origin, &self.bucket, &key(name), new)
            .await
    }

    pub(crate) async fn part(
        &self,
        name: &str,
        upload: &UploadId,
        number: u16,
        bytes: Vec<u8>,
    ) -> Result<PartInfo, StoreError> {
        let target = PartTarget {
            key: key(name),
            upload: upload.clone(),
            number,
        };
        self.store
            .put_part(&self.origin, &self.bucket, &target, Body::from_bytes(bytes))
            .await
    }

    pub(crate) async fn complete(
        &self,
        name: &str,
        upload: &UploadId,
        completion: Completion,
        condition: WriteCondition,
    ) -> Result<ObjectInfo, StoreError> {
        self.store
            .complete_upload(&self.origin, &self.bucket, &key(name), upload, completion, condition)
            .await
    }

    async fn abort(&self, name: &str, upload: &UploadId) -> Result<(), StoreError> {
        self.store
            .abort_upload(&self.origin, &self.bucket, &key(name), upload)
            .await
    }

    async fn parts(&self, name: &str, upload: &UploadId, after: u16, limit: usize) -> Result<PartPage, StoreError> {
        self.store
            .list_parts(&self.bucket, &key(name), upload, after, limit)
            .await
    }

    pub(crate) async fn uploads(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        let scan = UploadScan {
            prefix: prefix.to_owned(),
            from: UploadBound::Key(Bound::Unbounded),
            limit: 100,
        };
        let page = self.store.scan_uploads(&self.bucket, scan).await?;
        Ok(page
            .entries
            .into_iter()
            .map(|upload| upload.key.as_str().to_owned())
            .collect())
    }
}

async fn complete<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    let metadata = Metadata {
        content_type: Some("text/x-parts".to_owned()),
        ..Metadata::default()
    };
    let new = NewUpload {
        metadata: metadata.clone(),
        checksum: Some((Algorithm::Crc32, ChecksumKind::FullObject)),
    };
    let upload = ok("initiate", fixture.initiate("a", new).await)?;
    let last = ok(
        "store the last part",
        fixture.part("a", &upload, 30, b"tail".to_vec()).await,
    )?;
    ok("store a part", fixture.part("a", &upload, 2, part_bytes(1)).await)?;
    let first = ok("replace that part", fixture.part("a", &upload, 2, part_bytes(2)).await)?;
    ok(
        "store a part that is not listed",
        fixture.part("a", &upload, 9, part_bytes(3)).await,
    )?;
    fails("read before completion", fixture.get("a").await, &StoreError::NoSuchKey)?;
    let written = fixture
        .complete("a", &upload, completion_of(&[&first, &last]), WriteCondition::none())
        .await;
    let written = ok("complete", written)?;
    let bytes = [part_bytes(2), b"tail".to_vec()].concat();
    same_bytes("bytes", &ok("read", fixture.get("a").await)?, &bytes)?;
    same(
        "checksum",
        written.checksum.map(|sum| sum.value),
        Some(Checksum::of(Algorithm::Crc32, &bytes)),
    )?;
    same(
        "the ETag ends with the part count",
        written.etag.as_str().ends_with("-2"),
        true,
    )?;
    same("metadata", &written.metadata, &metadata)?;
    let sizes: Vec<(u16, u64)> = written.parts.iter().map(|part| (part.number, part.size)).collect();
    same("parts", sizes, vec![(2, PART_MIN_BYTES + 2), (30, 4)])?;
    same("uploads", ok("list", fixture.uploads("").await)?, Vec::new())?;
    let head = ok("head", fixture.store.head_object(&fixture.bucket, &key("a")).await)?;
    same("head and completion agree", head, written)
}

async fn invalid_completions<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    let upload = ok("initiate", fixture.initiate("a", NewUpload::default()).await)?;
    let small = ok(
        "store a small part",
        fixture.part("a", &upload, 1, b"small".to_vec()).await,
    )?;
    let last = ok(
        "store the last part",
        fixture.part("a", &upload, 2, b"last".to_vec()).await,
    )?;
    let attempt = |completion| fixture.complete("a", &upload, completion, WriteCondition::none());
    let too_small = StoreError::EntityTooSmall { number: 1, size: 5 };
    fails(
        "a small part",
        attempt(completion_of(&[&small, &last])).await,
        &too_small,
    )?;
    fails(
        "wrong order",
        attempt(completion_of(&[&last, &small])).await,
        &StoreError::InvalidPartOrder,
    )?;
    let other = PartInfo {
        number: 2,
        ..small.clone()
    };
    fails(
        "a wrong ETag",
        attempt(completion_of(&[&other])).await,
        &StoreError::InvalidPart { number: 2 },
    )?;
    let missing = PartInfo { number: 3, ..small };
    fails(
        "a missing part",
        attempt(completion_of(&[&missing])).await,
        &StoreError::InvalidPart { number: 3 },
    )?;
    fails("read", fixture.get("a").await, &StoreError::NoSuchKey)?;
    ok("complete after all", attempt(completion_of(&[&last])).await)?;
    same("bytes", ok("read", fixture.get("a").await)?, b"last".to_vec())
}

async fn replaced_parts<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    let upload = ok("initiate", fixture.initiate("a", NewUpload::default()).await)?;
    let mut versions = Vec::new();
    for bytes in ["first", "second", "third"] {
        versions.push(ok(
            "store",
            fixture.part("a", &upload, 1, bytes.as_bytes().to_vec()).await,
        )?);
    }
    let newest = versions.pop().ok_or("no part")?;
    let attempt = |part| fixture.complete("a", &upload, completion_of(&[part]), WriteCondition::none());
    for old in &versions {
        fails(
            "a replaced part",
            attempt(old).await,
            &StoreError::InvalidPart { number: 1 },
        )?;
    }
    let page = ok("list parts", fixture.parts("a", &upload, 0, 10).await)?;
    let listed: Vec<&Etag> = page.parts.iter().map(|part| &part.etag).collect();
    same("the listed parts", listed, vec![&newest.etag])?;
    ok("complete with the newest", attempt(&newest).await)?;
    same("bytes", ok("read", fixture.get("a").await)?, b"third".to_vec())
}

async fn retried_completion<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    let upload = ok("initiate", fixture.initiate("a", NewUpload::default()).await)?;
    let part = ok("store a part", fixture.part("a", &upload, 1, b"part".to_vec()).await)?;
    let attempt = || fixture.complete("a", &upload, completion_of(&[&part]), WriteCondition::none());
    let first = ok("complete", attempt().await)?;
    same(
        "ETag of the retry",
        ok("complete again", attempt().await)?.etag,
        first.etag,
    )?;
    ok("overwrite", fixture.put("a", "newer").await)?;
    fails("complete once more", attempt().await, &StoreError::NoSuchUpload)?;
    same("bytes", ok("read", fixture.get("a").await)?, b"newer".to_vec())
}

async fn conditions<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    let upload = ok("initiate", fixture.initiate("a", NewUpload::default()).await)?;
    let part = ok("store a part", fixture.part("a", &upload, 1, b"part".to_vec()).await)?;
    let old = ok("write", fixture.put("a", "old").await)?;
    let attempt = |condition| fixture.complete("a", &upload, completion_of(&[&part]), condition);
    fails(
        "create",
        attempt(WriteCondition::create()).await,
        &StoreError::PreconditionFailed,
    )?;
    same("bytes", ok("read", fixture.get("a").await)?, b"old".to_vec())?;
    ok("replace", attempt(WriteCondition::replace(old.etag)).await)?;
    same("bytes", ok("read", fixture.get("a").await)?, b"part".to_vec())
}

async fn abort<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    let upload = ok("initiate", fixture.initiate("a", NewUpload::default()).await)?;
    let part = ok("store a part", fixture.part("a", &upload, 1, part_bytes(1)).await)?;
    let abort = || fixture.abort("a", &upload);
    ok("abort", abort().await)?;
    fails("abort again", abort().await, &StoreError::NoSuchUpload)?;
    let part_again = fixture.part("a", &upload, 1, b"part".to_vec()).await;
    fails("store a part", part_again, &StoreError::NoSuchUpload)?;
    let completed = fixture
        .complete("a", &upload, completion_of(&[&part]), WriteCondition::none())
        .await;
    fails("complete", completed, &StoreError::NoSuchUpload)?;
    same("uploads", ok("list", fixture.uploads("").await)?, Vec::new())?;
    fails("read", fixture.get("a").await, &StoreError::NoSuchKey)
}

async fn listing<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    let mut ids = Vec::new();
    for name in ["b", "a", "b", "c/d"] {
        ids.push(ok("initiate", fixture.initiate(name, NewUpload::default()).await)?);
    }
    let keys = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<String>>();
    same(
        "uploads",
        ok("list", fixture.uploads("").await)?,
        keys(&["a", "b", "b", "c/d"]),
    )?;
    same(
        "uploads of a prefix",
        ok("list", fixture.uploads("b").await)?,
        keys(&["b", "b"]),
    )?;
    let upload = ids.first().ok_or("no upload")?;
    for number in [5, 1, 10_000, 7] {
        ok(
            "store a part",
            fixture.part("b", upload, number, number.to_string().into_bytes()).await,
        )?;
    }
    let list = |after, limit| fixture.parts("b", upload, after, limit);
    let page = ok("list parts", list(0, 3).await)?;
    let numbers: Vec<u16> = page.parts.iter().map(|part| part.number).collect();
    same("the first page", (numbers, page.rest), (vec![1, 5, 7], Rest::More))?;
    let page = ok("list parts", list(7, 3).await)?;
    let numbers: Vec<u16> = page.parts.iter().map(|part| part.number).collect();
    same("the last page", (numbers, page.rest), (vec![10_000], Rest::End))?;
    let other = fixture.parts("a", upload, 0, 10).await;
    fails("list the parts under another key", other, &StoreError::NoSuchUpload)
}

async fn copy<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    let bytes = part_bytes(11);
    ok("write the source", fixture.put("source", bytes.clone()).await)?;
    let upload = ok("initiate", fixture.initiate("a", NewUpload::default()).await)?;
    let mut parts = Vec::new();
    for (number, range) in [(1, 0..bytes.len()), (2, 100..4_000_000)] {
        let reader = ok("open", fixture.store.get_object(&fixture.bucket, &key("source")).await)?;
        let target = PartTarget {
            key: key("a"),
            upload: upload.clone(),
            number,
        };
        let range = range.start as u64..range.end as u64;
        let part = fixture
            .store
            .copy_part(&fixture.origin, reader, range, &fixture.bucket, &target)
            .await;
        parts.push(ok("copy a part", part)?);
    }
    let named: Vec<&PartInfo> = parts.iter().collect();
    ok(
        "complete",
        fixture
            .complete("a", &upload, completion_of(&named), WriteCondition::none())
            .await,
    )?;
    let wanted = [bytes.as_slice(), bytes.get(100..4_000_000).unwrap_or_default()].concat();
    same_bytes("bytes", &ok("read", fixture.get("a").await)?, &wanted)
}

async fn checksums<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    for algorithm in Algorithm::ALL {
        let name = algorithm.name();
        let value = Checksum::of(algorithm, b"part");
        for kind in [ChecksumKind::Composite, ChecksumKind::FullObject] {
            if !algorithm.offers(kind) {
                continue;
            }
            let new = NewUpload {
                checksum: Some((algorithm, kind)),
                ..NewUpload::default()
            };
            let upload = ok(name, fixture.initiate(name, new).await)?;
            let part = ok(name, fixture.part(name, &upload, 1, b"part".to_vec()).await)?;
            let page = ok(name, fixture.parts(name, &upload, 0, 1).await)?;
            same(name, page.upload.checksum, Some((algorithm, kind)))?;
            let listed = page.parts.first().and_then(|part| part.checksum(algorithm));
            same(name, listed, Some(value))?;
            let named = NamedPart {
                number: 1,
                etag: part.etag,
                checksum: Some(value),
            };
            let completion = Completion {
                parts: vec![named],
                kind: Some(kind),
                ..Completion::default()
            };
            let written = fixture
                .complete(name, &upload, completion, WriteCondition::none())
                .await;
            let written = ok(name, written)?;
            let expected = match kind {
                ChecksumKind::FullObject => value,
                ChecksumKind::Composite => Checksum::of(algorithm, &value.to_bytes()),
            };
            same(name, written.checksum, Some(ObjectChecksum { value: expected, kind }))?;
            let head = ok(name, fixture.store.head_object(&fixture.bucket, &key(name)).await)?;
            same(name, head.parts.first().and_then(|part| part.checksum), Some(value))?;
        }
    }
    Ok(())
}
