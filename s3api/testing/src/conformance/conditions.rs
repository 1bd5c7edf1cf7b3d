//! Conditional writes, whose condition is evaluated atomically with the write.

use futures_util::future::join_all;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_s3api::object::{Etag, ObjectInfo};

use super::{CaseResult, Fixture, Suite, check_eq, check_err, check_ok};

const RACERS: usize = 8;

pub(crate) async fn run(suite: &mut Suite<'_>) {
    suite.case("creation happens once", create).await;
    suite.case("conditional replacement", replace).await;
    suite.case("conditional deletion", delete).await;
    suite.case("one racing creator wins", concurrent_creation).await;
    suite.case("no increment is lost", concurrent_increments).await;
}

async fn create(fixture: Fixture<'_>) -> CaseResult {
    check_ok("create", fixture.put_if("a", "1", WriteCondition::create()).await)?;
    let repeated = fixture.put_if("a", "2", WriteCondition::create()).await;
    check_err("create again", repeated, &StoreError::PreconditionFailed)?;
    check_eq("bytes", check_ok("read", fixture.get("a").await)?, b"1".to_vec())?;
    check_ok("delete", fixture.delete("a").await)?;
    check_ok("create after deleting", fixture.put_if("a", "3", WriteCondition::create()).await)?;
    let etag = check_ok("head", fixture.head("a").await)?.etag;
    let unless = |etag| WriteCondition { if_match: None, if_none_match: Some(EtagSet::Of(vec![etag])) };
    let same_tag = fixture.put_if("a", "4", unless(etag)).await;
    check_err("If-None-Match with the same ETag", same_tag, &StoreError::PreconditionFailed)?;
    check_ok("If-None-Match with another ETag", fixture.put_if("a", "5", unless(Etag::parse("other"))).await)
        .map(|_| ())
}

async fn replace(fixture: Fixture<'_>) -> CaseResult {
    let any = WriteCondition { if_match: Some(EtagSet::Any), if_none_match: None };
    check_err("replace a missing key", fixture.put_if("a", "0", any.clone()).await, &StoreError::NoSuchKey)?;
    let first = check_ok("write", fixture.put("a", "1").await)?.etag;
    let second = check_ok("replace", fixture.put_if("a", "2", WriteCondition::replace(first.clone())).await)?.etag;
    let stale = fixture.put_if("a", "3", WriteCondition::replace(first)).await;
    check_err("replace with a stale ETag", stale, &StoreError::PreconditionFailed)?;
    check_ok("replace with *", fixture.put_if("a", "4", any).await)?;
    check_ok("delete", fixture.delete("a").await)?;
    let deleted = fixture.put_if("a", "5", WriteCondition::replace(second)).await;
    check_err("replace a deleted object", deleted, &StoreError::NoSuchKey)?;
    check_err("read", fixture.get("a").await, &StoreError::NoSuchKey)
}

async fn delete(fixture: Fixture<'_>) -> CaseResult {
    let delete = |condition| fixture.delete_if("a", condition);
    let any = WriteCondition { if_match: Some(EtagSet::Any), if_none_match: None };
    let mismatching = || WriteCondition::replace(Etag::parse("other"));
    check_err("delete a missing key by ETag", delete(mismatching()).await, &StoreError::NoSuchKey)?;
    check_err("delete a missing key with *", delete(any.clone()).await, &StoreError::NoSuchKey)?;
    check_ok("delete a missing key", delete(WriteCondition::none()).await)?;
    let etag = check_ok("write", fixture.put("a", "1").await)?.etag;
    check_err("delete another version", delete(mismatching()).await, &StoreError::PreconditionFailed)?;
    check_eq("bytes", check_ok("read", fixture.get("a").await)?, b"1".to_vec())?;
    let matching = || WriteCondition::replace(etag.clone());
    check_ok("delete this version", delete(matching()).await)?;
    check_err("read", fixture.get("a").await, &StoreError::NoSuchKey)?;
    check_err("delete it once more", delete(matching()).await, &StoreError::NoSuchKey)?;
    check_ok("write", fixture.put("a", "2").await)?;
    check_ok("delete with *", delete(any).await)
}

async fn concurrent_creation(fixture: Fixture<'_>) -> CaseResult {
    let create = |racer: usize| fixture.put_if("a", format!("racer {racer}"), WriteCondition::create());
    let results = join_all((0..RACERS).map(create)).await;
    let winners = results.iter().filter(|result| result.is_ok()).count();
    // A writer whose outcome is unknown may still have won.
    let unknown = results.iter().filter(|result| is_unknown(result)).count();
    let losers = results.iter().filter(|result| **result == Err(StoreError::PreconditionFailed)).count();
    check_eq("every racer has a valid result", winners + unknown + losers, RACERS)?;
    check_eq("at most one wins", winners <= 1 && winners + unknown >= 1, true)?;
    let stored = check_ok("read", fixture.get("a").await)?;
    let winner = results.iter().position(Result::is_ok).map(|racer| format!("racer {racer}").into_bytes());
    check_eq("the bytes are the winner's", winner.is_none_or(|winner| winner == stored), true)
}

fn is_unknown(result: &Result<ObjectInfo, StoreError>) -> bool {
    matches!(result, Err(StoreError::ConditionalConflict | StoreError::OutcomeUnknown))
}

async fn concurrent_increments(fixture: Fixture<'_>) -> CaseResult {
    const ROUNDS: usize = 5;
    check_ok("write", fixture.put("a", "0").await)?;
    let increments = join_all((0..RACERS).map(|_| async {
        let mut acknowledged = 0;
        while acknowledged < ROUNDS {
            acknowledged += usize::from(increment(&fixture).await?);
        }
        Ok::<usize, String>(acknowledged)
    }));
    let acknowledged: usize = increments.await.into_iter().sum::<Result<usize, String>>()?;
    let stored = check_ok("read", fixture.get("a").await)?;
    // An increment with an unknown outcome is retried and may apply twice, so `acknowledged` is only a lower bound.
    let stored: usize = check_ok("parse", String::from_utf8_lossy(&stored).parse())?;
    check_eq("no increment is lost", stored >= acknowledged, true)
}

/// Attempts one compare-and-swap increment. Returns `false` if it lost a race or its outcome is unknown.
async fn increment(fixture: &Fixture<'_>) -> Result<bool, String> {
    let reader = check_ok("open", fixture.reader("a").await)?;
    let etag = reader.info().etag.clone();
    let size = reader.info().size;
    let bytes = check_ok("read", super::read(reader, 0..size).await)?;
    let number: usize = check_ok("parse", String::from_utf8_lossy(&bytes).parse())?;
    match fixture.put_if("a", (number + 1).to_string(), WriteCondition::replace(etag)).await {
        Ok(_) => Ok(true),
        Err(StoreError::PreconditionFailed | StoreError::ConditionalConflict | StoreError::OutcomeUnknown) => Ok(false),
        Err(error) => Err(format!("increment: {error:?}")),
    }
}
