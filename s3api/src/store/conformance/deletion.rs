//! Deleting a bucket also deletes its incomplete multipart uploads, which can then no longer be completed.

use futures_util::future::join;

use super::multipart::completion_of;
use super::{CaseResult, Fixture, Suite, fails, ok, same};
use crate::error::StoreError;
use crate::object::condition::WriteCondition;
use crate::store::multipart::PartInfo;
use crate::store::scan::UploadId;
use crate::store::{NewUpload, ObjectStore};

pub(crate) async fn run<S: ObjectStore>(suite: &mut Suite<'_, S>) {
    suite
        .case("uploads are deleted with their bucket", deletion_discards_uploads)
        .await;
    suite
        .case("a nonempty bucket keeps its uploads", failed_deletion_keeps_uploads)
        .await;
    suite
        .case("completion or deletion wins", completion_races_with_deletion)
        .await;
}

async fn upload_one_part<S: ObjectStore>(fixture: &Fixture<'_, S>) -> Result<(UploadId, PartInfo), String> {
    let upload = ok("initiate an upload", fixture.initiate("a", NewUpload::default()).await)?;
    let part = fixture.part("a", &upload, 1, b"part".to_vec()).await;
    Ok((upload, ok("store a part", part)?))
}

async fn deletion_discards_uploads<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    let (upload, part) = upload_one_part(&fixture).await?;
    let deleted = fixture.store.delete_bucket(&fixture.origin, &fixture.bucket).await;
    ok("delete the bucket", deleted)?;
    let completed = fixture.complete("a", &upload, completion_of(&[&part]), WriteCondition::none());
    fails("complete the upload", completed.await, &StoreError::NoSuchBucket)?;
    let more = fixture.part("a", &upload, 2, b"more".to_vec()).await;
    fails("store another part", more, &StoreError::NoSuchBucket)?;
    let again = fixture.store.create_bucket(&fixture.origin, &fixture.bucket.name).await;
    let fixture = Fixture {
        bucket: ok("create the bucket again", again)?,
        ..fixture
    };
    same("uploads", ok("list them", fixture.uploads("").await)?, Vec::new())?;
    let completed = fixture.complete("a", &upload, completion_of(&[&part]), WriteCondition::none());
    fails("complete it in the new one", completed.await, &StoreError::NoSuchUpload)?;
    fails("read the object", fixture.get("a").await, &StoreError::NoSuchKey)?;
    fixture.clear().await
}

async fn failed_deletion_keeps_uploads<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    let (upload, part) = upload_one_part(&fixture).await?;
    ok("write an object", fixture.put("b", "b").await)?;
    let deleted = fixture.store.delete_bucket(&fixture.origin, &fixture.bucket).await;
    fails("delete the bucket", deleted, &StoreError::BucketNotEmpty)?;
    let completed = fixture.complete("a", &upload, completion_of(&[&part]), WriteCondition::none());
    ok("complete the upload", completed.await)?;
    same("the object", ok("read it", fixture.get("a").await)?, b"part".to_vec())
}

/// Runs the completion and the deletion concurrently, retrying transient errors. Exactly one must succeed.
async fn completion_races_with_deletion<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    let (upload, part) = upload_one_part(&fixture).await?;
    let complete = with_retries(async || {
        let completed = fixture.complete("a", &upload, completion_of(&[&part]), WriteCondition::none());
        completed.await.map(drop)
    });
    let delete = with_retries(async || fixture.store.delete_bucket(&fixture.origin, &fixture.bucket).await);
    match join(complete, delete).await {
        (Ok(()), Err(StoreError::BucketNotEmpty)) => {
            same("the object", ok("read it", fixture.get("a").await)?, b"part".to_vec())
        }
        (Err(StoreError::NoSuchBucket | StoreError::NoSuchUpload), Ok(())) => {
            let found = fixture.store.bucket(&fixture.bucket.name).await;
            fails("look the bucket up", found, &StoreError::NoSuchBucket)
        }
        (completed, deleted) => Err(format!("the completion: {completed:?}, the deletion: {deleted:?}")),
    }
}

/// Retries an operation after transient errors, as a client would.
async fn with_retries(operation: impl AsyncFn() -> Result<(), StoreError>) -> Result<(), StoreError> {
    const TRIES: usize = 20;
    let mut result = operation().await;
    for _ in 1..TRIES {
        match result {
            Err(StoreError::SlowDown | StoreError::OutcomeUnknown | StoreError::Unavailable(_)) => {
                result = operation().await
            }
            Ok(()) | Err(_) => break,
        }
    }
    result
}
