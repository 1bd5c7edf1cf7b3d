//! Annotations: reads, writes, listings, copies and encryption, and their removal with the object.

use super::{CaseResult, Fixture, Suite, fails, key, ok, pattern, read, same, same_bytes};
use crate::body::Body;
use crate::encryption::{DEFAULT_KEY, Method, Seal};
use crate::error::StoreError;
use crate::object::condition::WriteCondition;
use crate::object::{Etag, Metadata, ObjectInfo};
use crate::store::annotations::{
    AnnotationDirective, AnnotationName, AnnotationScan, PutAnnotation, TEXT_MAX_BYTES, unlock,
};
use crate::store::{CopyObject, ObjectReader, ObjectStore, PutObject};

pub(crate) async fn run<S: ObjectStore>(suite: &mut Suite<'_, S>) {
    suite
        .case("annotations change without their object", writes_and_deletes)
        .await;
    suite.case("annotations are listed by name", listing).await;
    suite
        .case("annotations are removed with their object", removed_with_object)
        .await;
    suite.case("copies inherit annotations", copies).await;
    suite.case("annotations are encrypted like objects", encrypted).await;
}

fn name(name: &str) -> AnnotationName {
    AnnotationName::parse(name).expect("the suite uses valid names")
}

impl<S: ObjectStore> Fixture<'_, S> {
    async fn annotate(
        &self,
        object_key: &str,
        text: &str,
        bytes: impl Into<Vec<u8>>,
    ) -> Result<ObjectInfo, StoreError> {
        self.annotate_if(object_key, text, bytes, WriteCondition::none()).await
    }

    async fn annotate_if(
        &self,
        object_key: &str,
        text: &str,
        bytes: impl Into<Vec<u8>>,
        object: WriteCondition,
    ) -> Result<ObjectInfo, StoreError> {
        let put = PutAnnotation {
            name: name(text),
            object,
        };
        let body = Body::from_bytes(bytes.into());
        let (store, origin) = (self.store, &self.origin);
        store
            .put_annotation(origin, &self.bucket, &key(object_key), put, body)
            .await
    }

    async fn annotation(&self, object_key: &str, text: &str) -> Result<Vec<u8>, StoreError> {
        let (store, name) = (self.store, name(text));
        let mut text = store.get_annotation(&self.bucket, &key(object_key), &name).await?;
        unlock(store, &mut text).await?;
        let size = text.info().size;
        read(text, 0..size).await
    }

    async fn delete_annotation(&self, object_key: &str, text: &str, object: WriteCondition) -> Result<(), StoreError> {
        let (store, origin) = (self.store, &self.origin);
        store
            .delete_annotation(origin, &self.bucket, &key(object_key), &name(text), object)
            .await
    }

    /// The names of all annotations that start with `prefix`, listed in pages of `limit`.
    async fn annotations(&self, object_key: &str, prefix: &str, limit: usize) -> Result<Vec<String>, StoreError> {
        let (mut names, mut after) = (Vec::new(), None);
        loop {
            let prefix = prefix.to_owned();
            let scan = AnnotationScan { prefix, after, limit };
            let page = self
                .store
                .list_annotations(&self.bucket, &key(object_key), scan)
                .await?;
            names.extend(page.entries.iter().map(|annotation| annotation.name.to_string()));
            after = page.resume;
            if after.is_none() {
                return Ok(names);
            }
        }
    }

    async fn copy_annotated(&self, metadata: Metadata, annotations: AnnotationDirective) -> CaseResult {
        let source = ok("open", self.store.get_object(&self.bucket, &key("a")).await)?;
        let copy = CopyObject {
            metadata,
            condition: WriteCondition::none(),
            checksum: None,
            key: None,
            annotations,
        };
        let (store, origin, to) = (self.store, &self.origin, key("copy"));
        let copied = store.copy_object(origin, source, &self.bucket, &to, copy);
        ok("copy", copied.await).map(drop)
    }
}

async fn writes_and_deletes<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    let object = ok("write", fixture.put("a", "hello").await)?;
    let size = usize::try_from(TEXT_MAX_BYTES).unwrap_or(usize::MAX);
    for bytes in [pattern(3, 1), pattern(size, 2), pattern(70_000, 3)] {
        let written = ok("annotate", fixture.annotate("a", "text", bytes.clone()).await)?;
        same("size", written.size, bytes.len() as u64)?;
        same_bytes("the text", &ok("read", fixture.annotation("a", "text").await)?, &bytes)?;
    }
    let head = ok("head", fixture.store.head_object(&fixture.bucket, &key("a")).await)?;
    same("the object", &head, &object)?;
    let other = WriteCondition::replace(Etag::parse("other"));
    let failed = &StoreError::PreconditionFailed;
    fails(
        "mismatching ETag",
        fixture.annotate_if("a", "text", "x", other.clone()).await,
        failed,
    )?;
    fails("delete", fixture.delete_annotation("a", "text", other).await, failed)?;
    let this = WriteCondition::replace(object.etag);
    ok(
        "matching ETag",
        fixture.annotate_if("a", "text", "x", this.clone()).await,
    )?;
    same_bytes("the text", &ok("read", fixture.annotation("a", "text").await)?, b"x")?;
    ok("delete", fixture.delete_annotation("a", "text", this).await)?;
    ok(
        "delete again",
        fixture.delete_annotation("a", "text", WriteCondition::none()).await,
    )?;
    fails(
        "read",
        fixture.annotation("a", "text").await,
        &StoreError::NoSuchAnnotation,
    )?;
    fails(
        "missing object",
        fixture.annotate("b", "text", "x").await,
        &StoreError::NoSuchKey,
    )?;
    fails(
        "missing object",
        fixture.annotation("b", "text").await,
        &StoreError::NoSuchKey,
    )
}

async fn listing<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    let names = ["a", "a-", "a.b", "b", "ä"];
    for key in ["key", "key2", "ke"] {
        ok("write", fixture.put(key, "x").await)?;
        ok("annotate", fixture.annotate(key, "only", "x").await)?;
    }
    ok(
        "delete",
        fixture.delete_annotation("key", "only", WriteCondition::none()).await,
    )?;
    for name in names {
        ok("annotate", fixture.annotate("key", name, name).await)?;
    }
    for limit in 1..=names.len() + 1 {
        let listed = ok("list", fixture.annotations("key", "", limit).await)?;
        same("all", listed, names.map(str::to_owned).to_vec())?;
        let listed = ok("list", fixture.annotations("key", "a", limit).await)?;
        same(
            "those with a prefix",
            listed,
            names[..3].iter().map(ToString::to_string).collect(),
        )?;
    }
    same(
        "none",
        ok("list", fixture.annotations("key", "c", 1).await)?,
        Vec::new(),
    )?;
    fails(
        "missing object",
        fixture.annotations("k", "", 1).await,
        &StoreError::NoSuchKey,
    )
}

async fn removed_with_object<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    ok("write", fixture.put("a", "x").await)?;
    ok("annotate", fixture.annotate("a", "text", "old").await)?;
    ok("write again", fixture.put("a", "x").await)?;
    same(
        "after another write",
        ok("list", fixture.annotations("a", "", 9).await)?,
        Vec::new(),
    )?;
    ok("annotate", fixture.annotate("a", "text", "new").await)?;
    ok("delete", fixture.delete("a").await)?;
    fails(
        "after the deletion",
        fixture.annotations("a", "", 9).await,
        &StoreError::NoSuchKey,
    )?;
    ok("write again", fixture.put("a", "x").await)?;
    fails(
        "read",
        fixture.annotation("a", "text").await,
        &StoreError::NoSuchAnnotation,
    )
}

async fn copies<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    ok("write", fixture.put("a", pattern(100_000, 1)).await)?;
    let long = pattern(80_000, 4);
    ok("annotate", fixture.annotate("a", "long", long.clone()).await)?;
    ok("annotate", fixture.annotate("a", "short", "x").await)?;
    fixture
        .copy_annotated(Metadata::default(), AnnotationDirective::Copy)
        .await?;
    ok(
        "delete from the source",
        fixture.delete_annotation("a", "long", WriteCondition::none()).await,
    )?;
    same_bytes(
        "the copied text",
        &ok("read", fixture.annotation("copy", "long").await)?,
        &long,
    )?;
    same("names", ok("list", fixture.annotations("copy", "", 9).await)?.len(), 2)?;
    fixture
        .copy_annotated(Metadata::default(), AnnotationDirective::Exclude)
        .await?;
    same(
        "excluded",
        ok("list", fixture.annotations("copy", "", 9).await)?,
        Vec::new(),
    )
}

async fn encrypted<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    let store = fixture.store;
    let found = ok("the default key", store.cluster_key(DEFAULT_KEY, None).await)?;
    let wrapping = found.ok_or("every cluster has a default key")?;
    let mut put = PutObject::default();
    let (seal, body_key) = Seal::new(store, Method::Cluster, &wrapping);
    put.metadata.beside = seal.to_beside();
    let body = Body::from_bytes("hello").encrypted(Some(&body_key));
    ok(
        "write",
        store
            .put_object(&fixture.origin, &fixture.bucket, &key("a"), put, body)
            .await,
    )?;
    let text = pattern(1000, 5);
    ok("annotate", fixture.annotate("a", "text", text.clone()).await)?;
    let stored = ok(
        "open",
        store.get_annotation(&fixture.bucket, &key("a"), &name("text")).await,
    )?;
    let stored = ok("read without the key", read(stored, 0..1000).await)?;
    same("stored as plaintext", stored == text, false)?;
    same_bytes(
        "with the key",
        &ok("read", fixture.annotation("a", "text").await)?,
        &text,
    )
}
