//! Deleting a bucket also deletes its incomplete multipart uploads, which can then no longer be completed.

use futures_util::future::join;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::store::NewUpload;
use trellis_s3api::store::multipart::PartInfo;
use trellis_s3api::store::scan::UploadId;

use super::multipart::completion_of;
use super::{CaseResult, Fixture, Suite, check_eq, check_err, check_ok};

pub(crate) async fn run(suite: &mut Suite<'_>) {
    suite.case("uploads are deleted with their bucket", deletion_discards_uploads).await;
    suite.case("a nonempty bucket keeps its uploads", failed_deletion_keeps_uploads).await;
    suite.case("completion or deletion wins", completion_races_with_deletion).await;
}

async fn upload_one_part(fixture: &Fixture<'_>) -> Result<(UploadId, PartInfo), String> {
    let upload = check_ok("initiate an upload", fixture.initiate("a", NewUpload::default()).await)?;
    let part = fixture.part("a", &upload, 1, b"part".to_vec()).await;
    Ok((upload, check_ok("store a part", part)?))
}

async fn deletion_discards_uploads(fixture: Fixture<'_>) -> CaseResult {
    let (upload, part) = upload_one_part(&fixture).await?;
    let deleted = fixture.store.delete_bucket(&fixture.origin, &fixture.bucket).await;
    check_ok("delete the bucket", deleted)?;
    let completed = fixture.complete("a", &upload, completion_of(&[&part]), WriteCondition::none());
    check_err("complete the upload", completed.await, &StoreError::NoSuchBucket)?;
    let second_part = fixture.part("a", &upload, 2, b"more".to_vec()).await;
    check_err("store another part", second_part, &StoreError::NoSuchBucket)?;
    let recreated = fixture.store.create_bucket(&fixture.origin, &fixture.bucket.name, None).await;
    let fixture = Fixture { bucket: check_ok("create the bucket again", recreated)?, ..fixture };
    check_eq("uploads", check_ok("list them", fixture.uploads("").await)?, Vec::new())?;
    let completed = fixture.complete("a", &upload, completion_of(&[&part]), WriteCondition::none());
    check_err("complete it in the new one", completed.await, &StoreError::NoSuchUpload)?;
    check_err("read the object", fixture.get("a").await, &StoreError::NoSuchKey)?;
    fixture.clear().await
}

async fn failed_deletion_keeps_uploads(fixture: Fixture<'_>) -> CaseResult {
    let (upload, part) = upload_one_part(&fixture).await?;
    check_ok("write an object", fixture.put("b", "b").await)?;
    let deleted = fixture.store.delete_bucket(&fixture.origin, &fixture.bucket).await;
    check_err("delete the bucket", deleted, &StoreError::BucketNotEmpty)?;
    let completed = fixture.complete("a", &upload, completion_of(&[&part]), WriteCondition::none());
    check_ok("complete the upload", completed.await)?;
    check_eq("the object", check_ok("read it", fixture.get("a").await)?, b"part".to_vec())
}

/// Runs the completion and the deletion concurrently, retrying transient errors. Exactly one must succeed.
async fn completion_races_with_deletion(fixture: Fixture<'_>) -> CaseResult {
    let (upload, part) = upload_one_part(&fixture).await?;
    let complete = with_retries(async || {
        let completed = fixture.complete("a", &upload, completion_of(&[&part]), WriteCondition::none());
        completed.await.map(drop)
    });
    let delete = with_retries(async || fixture.store.delete_bucket(&fixture.origin, &fixture.bucket).await);
    match join(complete, delete).await {
        (Ok(()), Err(StoreError::BucketNotEmpty)) => {
            check_eq("the object", check_ok("read it", fixture.get("a").await)?, b"part".to_vec())
        }
        (Err(StoreError::NoSuchBucket | StoreError::NoSuchUpload), Ok(())) => {
            let lookup = fixture.store.bucket(&fixture.bucket.name).await;
            check_err("look the bucket up", lookup, &StoreError::NoSuchBucket)
        }
        (completed, deleted) => Err(format!("the completion: {completed:?}, the deletion: {deleted:?}")),
    }
}

/// Retries an operation after transient errors, as a client would.
async fn with_retries(operation: impl AsyncFn() -> Result<(), StoreError>) -> Result<(), StoreError> {
    const ATTEMPTS_MAX: usize = 20;
    let mut result = operation().await;
    for _ in 1..ATTEMPTS_MAX {
        match result {
            Err(StoreError::SlowDown | StoreError::OutcomeUnknown | StoreError::Unavailable(_)) => {
                result = operation().await
            }
            Ok(()) | Err(_) => break,
        }
    }
    result
}
