//! Full and ranged reads return the bytes that were written, and a write with an invalid body changes nothing.
//!
//! `Metadata::internal` is an object's internal metadata, such as its tags, ACL, lock and encryption parameters.

use bytes::Bytes;
use trellis_s3api::body::{Body, DeclaredChecksum, Expected, stream_of};
use trellis_s3api::checksum::{Algorithm, Checksum, ChecksumKind, ObjectChecksum};
use trellis_s3api::error::{BodyError, StoreError};
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_s3api::object::{Etag, Metadata};
use trellis_s3api::store::scan::Scan;
use trellis_s3api::store::{CopyObject, ObjectAddress, PutObject};

use super::{CaseResult, Fixture, Suite, check_bytes, check_eq, check_err, check_ok, key, pattern, read};

/// An object size that is larger than any block size in use, and not a multiple of one.
const LARGE_BYTES: usize = (9 << 20) + 4321;

pub(crate) async fn run(suite: &mut Suite<'_>) {
    suite.case("attached metadata can change", attached_metadata).await;
    suite.case("reads return written objects", round_trip).await;
    suite.case("any size is kept", sizes).await;
    suite.case("metadata is kept", metadata).await;
    suite.case("range reads are exact", ranges).await;
    suite.case("readers keep their version", snapshot).await;
    suite.case("deletes are final", deletes).await;
    suite.case("invalid bodies change nothing", invalid_bodies).await;
    suite.case("copies equal their source", copies).await;
    suite.case("every checksum is kept", checksums).await;
}

async fn round_trip(fixture: Fixture<'_>) -> CaseResult {
    check_err("read a missing key", fixture.get("a").await, &StoreError::NoSuchKey)?;
    let written = check_ok("write", fixture.put("a", "hello").await)?;
    check_eq("ETag", written.etag.as_str(), "5d41402abc4b2a76b9719d911017c592")?;
    let value = Checksum::of(Algorithm::Crc64Nvme, b"hello");
    check_eq("checksum", written.checksum, Some(ObjectChecksum { value, kind: ChecksumKind::FullObject }))?;
    let head = check_ok("head", fixture.head("a").await)?;
    check_eq("head and write agree", &head, &written)?;
    check_eq("bytes", check_ok("read", fixture.get("a").await)?, b"hello".to_vec())?;
    check_ok("overwrite", fixture.put("a", "world!").await)?;
    check_eq("bytes after overwriting", check_ok("read", fixture.get("a").await)?, b"world!".to_vec())
}

async fn sizes(fixture: Fixture<'_>) -> CaseResult {
    for size in [0, 1, 4095, 4096, 4097, 65_536, 1 << 20, (1 << 20) + 1, LARGE_BYTES] {
        let bytes = pattern(size, 7);
        let written = check_ok("write", fixture.put("sized", bytes.clone()).await)?;
        check_eq("size", written.size, size as u64)?;
        check_bytes("bytes", &check_ok("read", fixture.get("sized").await)?, &bytes)?;
    }
    Ok(())
}

async fn metadata(fixture: Fixture<'_>) -> CaseResult {
    let text = |text: &str| Some(text.to_owned());
    let metadata = Metadata {
        content_type: text("text/plain; charset=utf-8"),
        cache_control: text("no-cache"),
        content_disposition: text("attachment; filename=\"ü.txt\""),
        content_encoding: text("gzip"),
        content_language: text("de, en"),
        expires: text("Thu, 01 Dec 1994 16:00:00 GMT"),
        website_redirect_location: text("/elsewhere"),
        storage_class: text("STANDARD_IA"),
        user: [("colour", "gr\u{fc}n"), ("empty", "")].map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        internal: [("x-amz-tagging".to_owned(), "a=1&b=%20".to_owned())].into(),
    };
    let put = PutObject { metadata: metadata.clone(), ..PutObject::default() };
    let body = Body::from_bytes("x");
    check_ok(
        "write",
        fixture
            .store
            .put_object(&fixture.origin, &fixture.bucket, &key("a"), put, body)
            .await
            .map(|written| written.info),
    )?;
    let head = check_ok("head", fixture.head("a").await)?;
    check_eq("metadata", head.metadata, metadata)
}

async fn attached_metadata(fixture: Fixture<'_>) -> CaseResult {
    let tags = |tags: Option<&str>| [("x-amz-tagging".to_owned(), tags.map(str::to_owned))].into();
    let change = async |name: &str, new_tags| {
        fixture
            .store
            .change_internal_metadata(&fixture.origin, ObjectAddress::current(&fixture.bucket, &key(name)), new_tags)
            .await
            .map(|written| written.info)
    };
    check_err("change a missing key", change("a", tags(Some("a=1"))).await, &StoreError::NoSuchKey)?;
    for size in [3, LARGE_BYTES] {
        let bytes = pattern(size, 5);
        let written = check_ok("write", fixture.put("a", bytes.clone()).await)?;
        let changed = check_ok("change", change("a", tags(Some("a=1"))).await)?;
        check_eq("the tags", changed.metadata.internal.get("x-amz-tagging").map(String::as_str), Some("a=1"))?;
        check_eq("ETag and time", (&changed.etag, changed.modified), (&written.etag, written.modified))?;
        let head = check_ok("head", fixture.head("a").await)?;
        check_eq("the object afterwards", &head, &changed)?;
        check_bytes("bytes", &check_ok("read", fixture.get("a").await)?, &bytes)?;
        let cleared = check_ok("clear", change("a", tags(None)).await)?;
        check_eq("the metadata without tags", cleared.metadata, written.metadata)?;
    }
    Ok(())
}

async fn ranges(fixture: Fixture<'_>) -> CaseResult {
    let bytes = pattern(LARGE_BYTES, 3);
    check_ok("write", fixture.put("a", bytes.clone()).await)?;
    let mib = 1 << 20;
    for (start, end) in
        [(0, 1), (mib - 1, mib + 1), (mib, 2 * mib), (5, LARGE_BYTES), (LARGE_BYTES - 1, LARGE_BYTES), (9, 9)]
    {
        let reader = check_ok("open", fixture.reader("a").await)?;
        let part = check_ok("read a range", read(reader, start as u64..end as u64).await)?;
        check_bytes("bytes of the range", &part, bytes.get(start..end).unwrap_or_default())?;
    }
    Ok(())
}

async fn snapshot(fixture: Fixture<'_>) -> CaseResult {
    let first = pattern(LARGE_BYTES, 1);
    check_ok("write", fixture.put("a", first.clone()).await)?;
    let reader = check_ok("open", fixture.reader("a").await)?;
    check_ok("overwrite", fixture.put("a", pattern(LARGE_BYTES, 2)).await)?;
    let size = reader.info().size;
    check_bytes(
        "bytes of the opened version",
        &check_ok("read after the overwrite", read(reader, 0..size).await)?,
        &first,
    )
}

async fn deletes(fixture: Fixture<'_>) -> CaseResult {
    check_ok("delete a missing key", fixture.delete("a").await)?;
    check_ok("write", fixture.put("a", "a").await)?;
    check_ok("delete", fixture.delete("a").await)?;
    check_err("read", fixture.get("a").await, &StoreError::NoSuchKey)?;
    check_eq("keys", check_ok("list", fixture.keys("", 10).await)?, Vec::new())?;
    check_ok("write again", fixture.put("a", "b").await)?;
    check_eq("bytes", check_ok("read", fixture.get("a").await)?, b"b".to_vec())
}

async fn invalid_bodies(fixture: Fixture<'_>) -> CaseResult {
    let bytes = Bytes::from(pattern(2 << 20, 5));
    check_ok("write the old version", fixture.put("old", "old").await)?;
    for name in ["old", "new"] {
        let short = Body::from_stream(stream_of([bytes.clone()]), bytes.len() as u64 + 1);
        let error = StoreError::Body(BodyError::Incomplete);
        check_err("write a body that ends early", put(&fixture, name, short).await, &error)?;
        let error = StoreError::Body(BodyError::ChecksumMismatch(Algorithm::Sha256));
        check_err(
            "write a body with a wrong checksum",
            put(&fixture, name, body_with_wrong_checksum(&bytes)).await,
            &error,
        )?;
        let interrupted =
            Body::new(Box::pin(futures_util::stream::iter(interrupted_chunks(&bytes))), Expected::default());
        let error = StoreError::Body(BodyError::Disconnected("gone".to_owned()));
        check_err("write an interrupted body", put(&fixture, name, interrupted).await, &error)?;
    }
    check_eq("the old version", check_ok("read it", fixture.get("old").await)?, b"old".to_vec())?;
    check_err("read a failed write", fixture.get("new").await, &StoreError::NoSuchKey)?;
    check_eq("keys", check_ok("list", fixture.keys("", 10).await)?, vec!["old".to_owned()])
}

async fn put(fixture: &Fixture<'_>, name: &str, body: Body) -> Result<(), StoreError> {
    let put = PutObject::default();
    fixture.store.put_object(&fixture.origin, &fixture.bucket, &key(name), put, body).await.map(|_| ())
}

fn body_with_wrong_checksum(bytes: &Bytes) -> Body {
    let wrong_checksum = DeclaredChecksum::Value(Checksum::of(Algorithm::Sha256, b"something else"));
    let expected = Expected { checksum: Some((Algorithm::Sha256, wrong_checksum)), ..Expected::default() };
    Body::new(Box::pin(futures_util::stream::iter([Ok(bytes.clone())])), expected)
}

fn interrupted_chunks(bytes: &Bytes) -> [Result<Bytes, BodyError>; 2] {
    [Ok(bytes.clone()), Err(BodyError::Disconnected("gone".to_owned()))]
}

async fn copies(fixture: Fixture<'_>) -> CaseResult {
    let bytes = pattern(LARGE_BYTES, 9);
    let source = check_ok("write", fixture.put("a", bytes.clone()).await)?;
    let metadata = Metadata { content_type: Some("text/x-copy".to_owned()), ..Metadata::default() };
    let copy = |condition| CopyObject { metadata: metadata.clone(), condition, ..CopyObject::default() };
    let copy_to = |name: &'static str, condition| {
        let fixture = &fixture;
        let copy = copy(condition);
        async move {
            let reader = fixture.reader("a").await?;
            fixture
                .store
                .copy_object(&fixture.origin, reader, &fixture.bucket, &key(name), copy)
                .await
                .map(|written| written.info)
        }
    };
    let written = check_ok("copy", copy_to("b", WriteCondition::none()).await)?;
    check_eq("metadata", &written.metadata, &metadata)?;
    check_eq("size", written.size, source.size)?;
    check_eq("checksum", written.checksum, source.checksum)?;
    check_bytes("bytes", &check_ok("read the copy", fixture.get("b").await)?, &bytes)?;
    check_err("copy over it", copy_to("b", WriteCondition::create()).await, &StoreError::PreconditionFailed)?;
    let stale = WriteCondition { if_match: Some(EtagSet::Of(vec![Etag::parse("other")])), if_none_match: None };
    check_err("copy over another version", copy_to("b", stale).await, &StoreError::PreconditionFailed)?;
    check_ok("delete the source", fixture.delete("a").await)?;
    check_bytes("bytes after the source is gone", &check_ok("read the copy", fixture.get("b").await)?, &bytes)
}

async fn checksums(fixture: Fixture<'_>) -> CaseResult {
    for algorithm in Algorithm::ALL {
        let name = algorithm.name();
        let value = Checksum::of(algorithm, b"hello");
        let kind = ChecksumKind::FullObject;
        let expected = Expected { checksum: Some((algorithm, DeclaredChecksum::Value(value))), ..Expected::default() };
        let body = Body::new(Box::pin(futures_util::stream::iter([Ok(Bytes::from_static(b"hello"))])), expected);
        check_ok(name, put(&fixture, name, body).await)?;
        let head = check_ok(name, fixture.head(name).await)?;
        check_eq(name, head.checksum, Some(ObjectChecksum { value, kind }))?;

        // A copy can use a different checksum algorithm from its source.
        let source = check_ok(name, fixture.reader("CRC32").await)?;
        let copy = CopyObject { checksum: Some(algorithm), ..CopyObject::default() };
        let store = fixture.store;
        let origin = &fixture.origin;
        let written =
            store.copy_object(origin, source, &fixture.bucket, &key("copy"), copy).await.map(|written| written.info);
        check_eq(name, check_ok(name, written)?.checksum, Some(ObjectChecksum { value, kind }))?;
        let scan = Scan::first_page(name, 1);
        let page = check_ok(name, store.scan(&fixture.bucket, scan).await)?;
        let listed = page.entries.first().and_then(|object| object.checksum);
        check_eq(name, listed, Some((algorithm, kind)))?;
    }
    Ok(())
}
