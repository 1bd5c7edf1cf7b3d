//! Annotations: texts beside an object, which go with it.

use super::{Bench, Finding, Suite, key, ok, pattern, read, refused, same, same_bytes};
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
    suite.case("annotations change without their object", texts).await;
    suite.case("annotations are listed by name", lists).await;
    suite.case("annotations go with their object", ends).await;
    suite.case("copies have the annotations", copies).await;
    suite.case("annotations are encrypted like objects", encrypted).await;
}

fn name(name: &str) -> AnnotationName {
    AnnotationName::parse(name).expect("the suite uses valid names")
}

impl<S: ObjectStore> Bench<'_, S> {
    async fn annotate(&self, of: &str, text: &str, bytes: impl Into<Vec<u8>>) -> Result<ObjectInfo, StoreError> {
        self.annotate_if(of, text, bytes, WriteCondition::none()).await
    }

    async fn annotate_if(
        &self,
        of: &str,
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
        store.put_annotation(origin, &self.bucket, &key(of), put, body).await
    }

    async fn annotation(&self, of: &str, text: &str) -> Result<Vec<u8>, StoreError> {
        let (store, name) = (self.store, name(text));
        let mut text = store.get_annotation(&self.bucket, &key(of), &name).await?;
        unlock(store, &mut text).await?;
        let size = text.info().size;
        read(text, 0..size).await
    }

    async fn unannotate(&self, of: &str, text: &str, object: WriteCondition) -> Result<(), StoreError> {
        let (store, origin) = (self.store, &self.origin);
        store
            .delete_annotation(origin, &self.bucket, &key(of), &name(text), object)
            .await
    }

    /// The names of all annotations, by pages of `limit`.
    async fn annotations(&self, of: &str, prefix: &str, limit: usize) -> Result<Vec<String>, StoreError> {
        let (mut names, mut after) = (Vec::new(), None);
        loop {
            let prefix = prefix.to_owned();
            let scan = AnnotationScan { prefix, after, limit };
            let page = self.store.list_annotations(&self.bucket, &key(of), scan).await?;
            names.extend(page.entries.iter().map(|annotation| annotation.name.to_string()));
            after = page.resume;
            if after.is_none() {
                return Ok(names);
            }
        }
    }

    async fn copy_annotated(&self, metadata: Metadata, annotations: AnnotationDirective) -> Finding {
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

async fn texts<S: ObjectStore>(bench: Bench<'_, S>) -> Finding {
    let object = ok("write", bench.put("a", "hello").await)?;
    let size = usize::try_from(TEXT_MAX_BYTES).unwrap_or(usize::MAX);
    for bytes in [pattern(3, 1), pattern(size, 2), pattern(70_000, 3)] {
        let made = ok("annotate", bench.annotate("a", "text", bytes.clone()).await)?;
        same("size", made.size, bytes.len() as u64)?;
        same_bytes("the text", &ok("read", bench.annotation("a", "text").await)?, &bytes)?;
    }
    let head = ok("look", bench.store.head_object(&bench.bucket, &key("a")).await)?;
    same("the object", &head, &object)?;
    let other = WriteCondition::replace(Etag::parse("other"));
    let failed = &StoreError::PreconditionFailed;
    refused(
        "of another object",
        bench.annotate_if("a", "text", "x", other.clone()).await,
        failed,
    )?;
    refused("delete", bench.unannotate("a", "text", other).await, failed)?;
    let this = WriteCondition::replace(object.etag);
    ok(
        "of this object",
        bench.annotate_if("a", "text", "x", this.clone()).await,
    )?;
    same_bytes("the text", &ok("read", bench.annotation("a", "text").await)?, b"x")?;
    ok("delete", bench.unannotate("a", "text", this).await)?;
    ok(
        "delete again",
        bench.unannotate("a", "text", WriteCondition::none()).await,
    )?;
    refused(
        "read",
        bench.annotation("a", "text").await,
        &StoreError::NoSuchAnnotation,
    )?;
    refused(
        "of no object",
        bench.annotate("b", "text", "x").await,
        &StoreError::NoSuchKey,
    )?;
    refused(
        "of no object",
        bench.annotation("b", "text").await,
        &StoreError::NoSuchKey,
    )
}

async fn lists<S: ObjectStore>(bench: Bench<'_, S>) -> Finding {
    let names = ["a", "a-", "a.b", "b", "ä"];
    for key in ["key", "key2", "ke"] {
        ok("write", bench.put(key, "x").await)?;
        ok("annotate", bench.annotate(key, "only", "x").await)?;
    }
    ok("delete", bench.unannotate("key", "only", WriteCondition::none()).await)?;
    for name in names {
        ok("annotate", bench.annotate("key", name, name).await)?;
    }
    for limit in 1..=names.len() + 1 {
        let listed = ok("list", bench.annotations("key", "", limit).await)?;
        same("all", listed, names.map(str::to_owned).to_vec())?;
        let listed = ok("list", bench.annotations("key", "a", limit).await)?;
        same(
            "those with a prefix",
            listed,
            names[..3].iter().map(ToString::to_string).collect(),
        )?;
    }
    same("none", ok("list", bench.annotations("key", "c", 1).await)?, Vec::new())?;
    refused(
        "of no object",
        bench.annotations("k", "", 1).await,
        &StoreError::NoSuchKey,
    )
}

async fn ends<S: ObjectStore>(bench: Bench<'_, S>) -> Finding {
    ok("write", bench.put("a", "x").await)?;
    ok("annotate", bench.annotate("a", "text", "old").await)?;
    ok("write again", bench.put("a", "x").await)?;
    same(
        "after another write",
        ok("list", bench.annotations("a", "", 9).await)?,
        Vec::new(),
    )?;
    ok("annotate", bench.annotate("a", "text", "new").await)?;
    ok("delete", bench.delete("a").await)?;
    refused(
        "after the end",
        bench.annotations("a", "", 9).await,
        &StoreError::NoSuchKey,
    )?;
    ok("write again", bench.put("a", "x").await)?;
    refused(
        "read",
        bench.annotation("a", "text").await,
        &StoreError::NoSuchAnnotation,
    )
}

async fn copies<S: ObjectStore>(bench: Bench<'_, S>) -> Finding {
    ok("write", bench.put("a", pattern(100_000, 1)).await)?;
    let long = pattern(80_000, 4);
    ok("annotate", bench.annotate("a", "long", long.clone()).await)?;
    ok("annotate", bench.annotate("a", "short", "x").await)?;
    bench
        .copy_annotated(Metadata::default(), AnnotationDirective::Copy)
        .await?;
    ok(
        "delete the source's",
        bench.unannotate("a", "long", WriteCondition::none()).await,
    )?;
    same_bytes(
        "the copied text",
        &ok("read", bench.annotation("copy", "long").await)?,
        &long,
    )?;
    same("names", ok("list", bench.annotations("copy", "", 9).await)?.len(), 2)?;
    bench
        .copy_annotated(Metadata::default(), AnnotationDirective::Exclude)
        .await?;
    same(
        "left out",
        ok("list", bench.annotations("copy", "", 9).await)?,
        Vec::new(),
    )
}

async fn encrypted<S: ObjectStore>(bench: Bench<'_, S>) -> Finding {
    let store = bench.store;
    let found = ok("the default key", store.cluster_key(DEFAULT_KEY, None).await)?;
    let wrapping = found.ok_or("every cluster has a default key")?;
    let mut put = PutObject::default();
    let (seal, body_key) = Seal::new(store, Method::Cluster, &wrapping);
    put.metadata.beside = seal.to_beside();
    let body = Body::from_bytes("hello").encrypted(Some(&body_key));
    ok(
        "write",
        store
            .put_object(&bench.origin, &bench.bucket, &key("a"), put, body)
            .await,
    )?;
    let text = pattern(1000, 5);
    ok("annotate", bench.annotate("a", "text", text.clone()).await)?;
    let stored = ok(
        "open",
        store.get_annotation(&bench.bucket, &key("a"), &name("text")).await,
    )?;
    let stored = ok("read without the key", read(stored, 0..1000).await)?;
    same("the stored bytes are the plain ones", stored == text, false)?;
    same_bytes("with the key", &ok("read", bench.annotation("a", "text").await)?, &text)
}
