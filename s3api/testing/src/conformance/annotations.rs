//! Annotations: reads, writes, listings, copies and encryption, and their removal with the object.
//!
//! `Metadata::internal` is an object's internal metadata, such as its tags, ACL, lock and encryption parameters.

use trellis_s3api::body::Body;
use trellis_s3api::encryption::{DEFAULT_KEY, Method, Scheme, Seal};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::lock::Bypass;
use trellis_s3api::object::{Etag, Metadata, ObjectInfo};
use trellis_s3api::store::annotations::{
    AnnotationDirective, AnnotationName, AnnotationScan, PutAnnotation, TEXT_MAX_BYTES, unlock,
};
use trellis_s3api::store::{CopyObject, ObjectAddress, PutObject};

use super::{CaseResult, Fixture, Suite, check_bytes, check_eq, check_err, check_ok, key, pattern, read};

pub(crate) async fn run(suite: &mut Suite<'_>) {
    suite.case("annotations change without their object", writes_and_deletes).await;
    suite.case("annotations are listed by name", listing).await;
    suite.case("annotations are removed with their object", removed_with_object).await;
    suite.case("copies inherit annotations", copies).await;
    suite.case("annotations are encrypted like objects", encrypted).await;
}

fn name(name: &str) -> AnnotationName {
    AnnotationName::parse(name).expect("the suite uses valid names")
}

impl Fixture<'_> {
    async fn annotate(
        &self,
        object_key: &str,
        annotation_name: &str,
        bytes: impl Into<Vec<u8>>,
    ) -> Result<ObjectInfo, StoreError> {
        self.annotate_if(object_key, annotation_name, bytes, WriteCondition::none()).await
    }

    async fn annotate_if(
        &self,
        object_key: &str,
        annotation_name: &str,
        bytes: impl Into<Vec<u8>>,
        object: WriteCondition,
    ) -> Result<ObjectInfo, StoreError> {
        let put = PutAnnotation { name: name(annotation_name), object };
        let body = Body::from_bytes(bytes.into());
        let store = self.store;
        let origin = &self.origin;
        store
            .put_annotation(origin, ObjectAddress::current(&self.bucket, &key(object_key)), put, body, Bypass::None)
            .await
    }

    async fn annotation(&self, object_key: &str, annotation_name: &str) -> Result<Vec<u8>, StoreError> {
        let store = self.store;
        let name = name(annotation_name);
        let mut text = store.get_annotation(ObjectAddress::current(&self.bucket, &key(object_key)), &name).await?;
        unlock(store, &mut text).await?;
        let size = text.info().size;
        read(text, 0..size).await
    }

    async fn delete_annotation(
        &self,
        object_key: &str,
        annotation_name: &str,
        object: WriteCondition,
    ) -> Result<(), StoreError> {
        let store = self.store;
        let origin = &self.origin;
        store
            .delete_annotation(
                origin,
                ObjectAddress::current(&self.bucket, &key(object_key)),
                &name(annotation_name),
                object,
                Bypass::None,
            )
            .await
    }

    /// The names of all annotations that start with `prefix`, listed in pages of `limit`.
    async fn annotations(&self, object_key: &str, prefix: &str, limit: usize) -> Result<Vec<String>, StoreError> {
        let mut names = Vec::new();
        let mut after = None;
        loop {
            let prefix = prefix.to_owned();
            let scan = AnnotationScan { prefix, after, limit };
            let page =
                self.store.list_annotations(ObjectAddress::current(&self.bucket, &key(object_key)), scan).await?;
            names.extend(page.entries.iter().map(|annotation| annotation.name.to_string()));
            after = page.resume;
            if after.is_none() {
                return Ok(names);
            }
        }
    }

    async fn copy_annotated(&self, metadata: Metadata, annotations: AnnotationDirective) -> CaseResult {
        let source = check_ok("open", self.reader("a").await)?;
        let copy = CopyObject { metadata, annotations, ..CopyObject::default() };
        let store = self.store;
        let origin = &self.origin;
        let destination = key("copy");
        let copied = store.copy_object(origin, source, &self.bucket, &destination, copy);
        check_ok("copy", copied.await).map(drop)
    }
}

async fn writes_and_deletes(fixture: Fixture<'_>) -> CaseResult {
    let object = check_ok("write", fixture.put("a", "hello").await)?;
    let size = usize::try_from(TEXT_MAX_BYTES).unwrap_or(usize::MAX);
    for bytes in [pattern(3, 1), pattern(size, 2), pattern(70_000, 3)] {
        let written = check_ok("annotate", fixture.annotate("a", "text", bytes.clone()).await)?;
        check_eq("size", written.size, bytes.len() as u64)?;
        check_bytes("the text", &check_ok("read", fixture.annotation("a", "text").await)?, &bytes)?;
    }
    let head = check_ok("head", fixture.head("a").await)?;
    check_eq("the object", &head, &object)?;
    let mismatching = WriteCondition::replace(Etag::parse("other"));
    let failed = &StoreError::PreconditionFailed;
    check_err("mismatching ETag", fixture.annotate_if("a", "text", "x", mismatching.clone()).await, failed)?;
    check_err("delete", fixture.delete_annotation("a", "text", mismatching).await, failed)?;
    let matching = WriteCondition::replace(object.etag);
    check_ok("matching ETag", fixture.annotate_if("a", "text", "x", matching.clone()).await)?;
    check_bytes("the text", &check_ok("read", fixture.annotation("a", "text").await)?, b"x")?;
    check_ok("delete", fixture.delete_annotation("a", "text", matching).await)?;
    check_ok("delete again", fixture.delete_annotation("a", "text", WriteCondition::none()).await)?;
    check_err("read", fixture.annotation("a", "text").await, &StoreError::NoSuchAnnotation)?;
    check_err("missing object", fixture.annotate("b", "text", "x").await, &StoreError::NoSuchKey)?;
    check_err("missing object", fixture.annotation("b", "text").await, &StoreError::NoSuchKey)
}

async fn listing(fixture: Fixture<'_>) -> CaseResult {
    let names = ["a", "a-", "a.b", "b", "ä"];
    for key in ["key", "key2", "ke"] {
        check_ok("write", fixture.put(key, "x").await)?;
        check_ok("annotate", fixture.annotate(key, "only", "x").await)?;
    }
    check_ok("delete", fixture.delete_annotation("key", "only", WriteCondition::none()).await)?;
    for name in names {
        check_ok("annotate", fixture.annotate("key", name, name).await)?;
    }
    for limit in 1..=names.len() + 1 {
        let listed = check_ok("list", fixture.annotations("key", "", limit).await)?;
        check_eq("all", listed, names.map(str::to_owned).to_vec())?;
        let listed = check_ok("list", fixture.annotations("key", "a", limit).await)?;
        check_eq("those with a prefix", listed, names[..3].iter().map(ToString::to_string).collect())?;
    }
    check_eq("none", check_ok("list", fixture.annotations("key", "c", 1).await)?, Vec::new())?;
    check_err("missing object", fixture.annotations("k", "", 1).await, &StoreError::NoSuchKey)
}

async fn removed_with_object(fixture: Fixture<'_>) -> CaseResult {
    check_ok("write", fixture.put("a", "x").await)?;
    check_ok("annotate", fixture.annotate("a", "text", "old").await)?;
    check_ok("write again", fixture.put("a", "x").await)?;
    check_eq("after another write", check_ok("list", fixture.annotations("a", "", 9).await)?, Vec::new())?;
    check_ok("annotate", fixture.annotate("a", "text", "new").await)?;
    check_ok("delete", fixture.delete("a").await)?;
    check_err("after the deletion", fixture.annotations("a", "", 9).await, &StoreError::NoSuchKey)?;
    check_ok("write again", fixture.put("a", "x").await)?;
    check_err("read", fixture.annotation("a", "text").await, &StoreError::NoSuchAnnotation)
}

async fn copies(fixture: Fixture<'_>) -> CaseResult {
    check_ok("write", fixture.put("a", pattern(100_000, 1)).await)?;
    let long = pattern(80_000, 4);
    check_ok("annotate", fixture.annotate("a", "long", long.clone()).await)?;
    check_ok("annotate", fixture.annotate("a", "short", "x").await)?;
    fixture.copy_annotated(Metadata::default(), AnnotationDirective::Copy).await?;
    check_ok("delete from the source", fixture.delete_annotation("a", "long", WriteCondition::none()).await)?;
    check_bytes("the copied text", &check_ok("read", fixture.annotation("copy", "long").await)?, &long)?;
    check_eq("names", check_ok("list", fixture.annotations("copy", "", 9).await)?.len(), 2)?;
    fixture.copy_annotated(Metadata::default(), AnnotationDirective::Exclude).await?;
    check_eq("excluded", check_ok("list", fixture.annotations("copy", "", 9).await)?, Vec::new())
}

async fn encrypted(fixture: Fixture<'_>) -> CaseResult {
    let store = fixture.store;
    let cluster_key = check_ok("the default key", store.cluster_key(DEFAULT_KEY, None).await)?;
    let wrapping_key = cluster_key.ok_or("every cluster has a default key")?;
    let mut put = PutObject::default();
    let (seal, body_key) = Seal::new(store, Scheme::Ctr, Method::Cluster, &wrapping_key);
    put.metadata.internal = seal.to_internal_metadata();
    let body = Body::from_bytes("hello").encrypted(Some(&body_key));
    check_ok(
        "write",
        store.put_object(&fixture.origin, &fixture.bucket, &key("a"), put, body).await.map(|written| written.info),
    )?;
    let text = pattern(1000, 5);
    check_ok("annotate", fixture.annotate("a", "text", text.clone()).await)?;
    let stored = check_ok(
        "open",
        store.get_annotation(ObjectAddress::current(&fixture.bucket, &key("a")), &name("text")).await,
    )?;
    let stored = check_ok("read without the key", read(stored, 0..1000).await)?;
    check_eq("stored as plaintext", stored == text, false)?;
    check_bytes("with the key", &check_ok("read", fixture.annotation("a", "text").await)?, &text)
}
