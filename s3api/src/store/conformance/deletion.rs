//! Deleting a bucket with uploads that nobody completed: they go with it, and none of them becomes an object any more.

use futures_util::future::join;

use super::multipart::name;
use super::{Bench, Finding, Suite, ok, refused, same};
use crate::error::StoreError;
use crate::object::condition::WriteCondition;
use crate::store::multipart::PartInfo;
use crate::store::scan::UploadId;
use crate::store::{NewUpload, ObjectStore};

pub(crate) async fn run<S: ObjectStore>(suite: &mut Suite<'_, S>) {
    suite.case("uploads go with their bucket", gone).await;
    suite.case("a full bucket keeps its uploads", kept).await;
    suite.case("completion or deletion wins", raced).await;
}

async fn begun<S: ObjectStore>(bench: &Bench<'_, S>) -> Result<(UploadId, PartInfo), String> {
    let upload = ok("begin an upload", bench.begin("a", NewUpload::default()).await)?;
    let part = bench.part("a", &upload, 1, b"part".to_vec()).await;
    Ok((upload, ok("store a part", part)?))
}

async fn gone<S: ObjectStore>(bench: Bench<'_, S>) -> Finding {
    let (upload, part) = begun(&bench).await?;
    let deleted = bench.store.delete_bucket(&bench.origin, &bench.bucket).await;
    ok("delete the bucket", deleted)?;
    let made = bench.complete("a", &upload, name(&[&part]), WriteCondition::none());
    refused("complete the upload", made.await, &StoreError::NoSuchBucket)?;
    let more = bench.part("a", &upload, 2, b"more".to_vec()).await;
    refused("store another part", more, &StoreError::NoSuchBucket)?;
    let again = bench.store.create_bucket(&bench.origin, &bench.bucket.name).await;
    let bench = Bench {
        bucket: ok("create the bucket again", again)?,
        ..bench
    };
    same("uploads", ok("list them", bench.uploads("").await)?, Vec::new())?;
    let made = bench.complete("a", &upload, name(&[&part]), WriteCondition::none());
    refused("complete it in the new one", made.await, &StoreError::NoSuchUpload)?;
    refused("read the object", bench.get("a").await, &StoreError::NoSuchKey)?;
    bench.clear().await
}

async fn kept<S: ObjectStore>(bench: Bench<'_, S>) -> Finding {
    let (upload, part) = begun(&bench).await?;
    ok("write an object", bench.put("b", "b").await)?;
    let deleted = bench.store.delete_bucket(&bench.origin, &bench.bucket).await;
    refused("delete the bucket", deleted, &StoreError::BucketNotEmpty)?;
    let made = bench.complete("a", &upload, name(&[&part]), WriteCondition::none());
    ok("complete the upload", made.await)?;
    same("the object", ok("read it", bench.get("a").await)?, b"part".to_vec())
}

/// Both are asked for at the same time, and again where the answer is to try again.
async fn raced<S: ObjectStore>(bench: Bench<'_, S>) -> Finding {
    let (upload, part) = begun(&bench).await?;
    let complete = until_told(async || {
        let made = bench.complete("a", &upload, name(&[&part]), WriteCondition::none());
        made.await.map(drop)
    });
    let delete = until_told(async || bench.store.delete_bucket(&bench.origin, &bench.bucket).await);
    match join(complete, delete).await {
        (Ok(()), Err(StoreError::BucketNotEmpty)) => {
            same("the object", ok("read it", bench.get("a").await)?, b"part".to_vec())
        }
        (Err(StoreError::NoSuchBucket | StoreError::NoSuchUpload), Ok(())) => {
            let found = bench.store.bucket(&bench.bucket.name).await;
            refused("look the bucket up", found, &StoreError::NoSuchBucket)
        }
        (completed, deleted) => Err(format!("the completion: {completed:?}, the deletion: {deleted:?}")),
    }
}

/// As a client that tries again when it is told to.
async fn until_told(ask: impl AsyncFn() -> Result<(), StoreError>) -> Result<(), StoreError> {
    const TRIES: usize = 20;
    let mut told = ask().await;
    for _ in 1..TRIES {
        match told {
            Err(StoreError::SlowDown | StoreError::OutcomeUnknown | StoreError::Unavailable(_)) => told = ask().await,
            Ok(()) | Err(_) => break,
        }
    }
    told
}
