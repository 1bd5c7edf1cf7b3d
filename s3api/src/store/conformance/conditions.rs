//! Conditional writes, whose condition is evaluated atomically with the write.

use futures_util::future::join_all;

use super::{CaseResult, Fixture, Suite, fails, key, ok, same};
use crate::error::StoreError;
use crate::object::condition::{EtagSet, WriteCondition};
use crate::object::{Etag, ObjectInfo};
use crate::store::{ObjectReader, ObjectStore};

const RACERS: usize = 8;

pub(crate) async fn run<S: ObjectStore>(suite: &mut Suite<'_, S>) {
    suite.case("creation happens once", create).await;
    suite.case("conditional replacement", replace).await;
    suite.case("conditional deletion", delete).await;
    suite.case("one racing creator wins", concurrent_creation).await;
    suite.case("no increment is lost", concurrent_increments).await;
}

async fn create<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    ok("create", fixture.put_if("a", "1", WriteCondition::create()).await)?;
    let again = fixture.put_if("a", "2", WriteCondition::create()).await;
    fails("create again", again, &StoreError::PreconditionFailed)?;
    same("bytes", ok("read", fixture.get("a").await)?, b"1".to_vec())?;
    ok("delete", fixture.delete("a").await)?;
    ok(
        "create after deleting",
        fixture.put_if("a", "3", WriteCondition::create()).await,
    )?;
    let etag = ok("head", fixture.store.head_object(&fixture.bucket, &key("a")).await)?.etag;
    let unless = |etag| WriteCondition {
        if_match: None,
        if_none_match: Some(EtagSet::Of(vec![etag])),
    };
    let same_tag = fixture.put_if("a", "4", unless(etag)).await;
    fails(
        "If-None-Match with the same ETag",
        same_tag,
        &StoreError::PreconditionFailed,
    )?;
    ok(
        "If-None-Match with another ETag",
        fixture.put_if("a", "5", unless(Etag::parse("other"))).await,
    )
    .map(|_| ())
}

async fn replace<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    let any = WriteCondition {
        if_match: Some(EtagSet::Any),
        if_none_match: None,
    };
    fails(
        "replace a missing key",
        fixture.put_if("a", "0", any.clone()).await,
        &StoreError::NoSuchKey,
    )?;
    let first = ok("write", fixture.put("a", "1").await)?.etag;
    let second = ok(
        "replace",
        fixture.put_if("a", "2", WriteCondition::replace(first.clone())).await,
    )?
    .etag;
    let stale = fixture.put_if("a", "3", WriteCondition::replace(first)).await;
    fails("replace with a stale ETag", stale, &StoreError::PreconditionFailed)?;
    ok("replace with *", fixture.put_if("a", "4", any).await)?;
    ok("delete", fixture.delete("a").await)?;
    let gone = fixture.put_if("a", "5", WriteCondition::replace(second)).await;
    fails("replace a deleted object", gone, &StoreError::NoSuchKey)?;
    fails("read", fixture.get("a").await, &StoreError::NoSuchKey)
}

async fn delete<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    let delete = |condition| fixture.delete_if("a", condition);
    let any = WriteCondition {
        if_match: Some(EtagSet::Any),
        if_none_match: None,
    };
    let other = || WriteCondition::replace(Etag::parse("other"));
    fails(
        "delete a missing key by ETag",
        delete(other()).await,
        &StoreError::NoSuchKey,
    )?;
    fails(
        "delete a missing key with *",
        delete(any.clone()).await,
        &StoreError::NoSuchKey,
    )?;
    ok("delete a missing key", delete(WriteCondition::none()).await)?;
    let etag = ok("write", fixture.put("a", "1").await)?.etag;
    fails(
        "delete another version",
        delete(other()).await,
        &StoreError::PreconditionFailed,
    )?;
    same("bytes", ok("read", fixture.get("a").await)?, b"1".to_vec())?;
    let this = || WriteCondition::replace(etag.clone());
    ok("delete this version", delete(this()).await)?;
    fails("read", fixture.get("a").await, &StoreError::NoSuchKey)?;
    fails("delete it once more", delete(this()).await, &StoreError::NoSuchKey)?;
    ok("write", fixture.put("a", "2").await)?;
    ok("delete with *", delete(any).await)
}

async fn concurrent_creation<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    let create = |racer: usize| fixture.put_if("a", format!("racer {racer}"), WriteCondition::create());
    let results = join_all((0..RACERS).map(create)).await;
    let winners = results.iter().filter(|result| result.is_ok()).count();
    // A writer whose outcome is unknown may still have won.
    let unknown = results.iter().filter(|result| is_unknown(result)).count();
    let losers = results
        .iter()
        .filter(|result| **result == Err(StoreError::PreconditionFailed))
        .count();
    same("every racer has a valid result", winners + unknown + losers, RACERS)?;
    same("at most one wins", winners <= 1 && winners + unknown >= 1, true)?;
    let left = ok("read", fixture.get("a").await)?;
    let winner = results
        .iter()
        .position(Result::is_ok)
        .map(|racer| format!("racer {racer}").into_bytes());
    same(
        "the bytes are the winner's",
        winner.is_none_or(|winner| winner == left),
        true,
    )
}

fn is_unknown(result: &Result<ObjectInfo, StoreError>) -> bool {
    matches!(
        result,
        Err(StoreError::ConditionalConflict | StoreError::OutcomeUnknown)
    )
}

async fn concurrent_increments<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    const ROUNDS: usize = 5;
    ok("write", fixture.put("a", "0").await)?;
    let increments = join_all((0..RACERS).map(|_| async {
        let mut done = 0;
        while done < ROUNDS {
            done += usize::from(increment(&fixture).await?);
        }
        Ok::<usize, String>(done)
    }));
    let done: usize = increments.await.into_iter().sum::<Result<usize, String>>()?;
    let left = ok("read", fixture.get("a").await)?;
    // An increment with an unknown outcome is retried and may apply twice, so `done` is only a lower bound.
    let left: usize = ok("parse", String::from_utf8_lossy(&left).parse())?;
    same("no increment is lost", left >= done, true)
}

/// Attempts one compare-and-swap increment. Returns `false` if it lost a race or its outcome is unknown.
async fn increment<S: ObjectStore>(fixture: &Fixture<'_, S>) -> Result<bool, String> {
    let reader = ok("open", fixture.store.get_object(&fixture.bucket, &key("a")).await)?;
    let (etag, size) = (reader.info().etag.clone(), reader.info().size);
    let bytes = ok("read", super::read(reader, 0..size).await)?;
    let number: usize = ok("parse", String::from_utf8_lossy(&bytes).parse())?;
    match fixture
        .put_if("a", (number + 1).to_string(), WriteCondition::replace(etag))
        .await
    {
        Ok(_) => Ok(true),
        Err(StoreError::PreconditionFailed | StoreError::ConditionalConflict | StoreError::OutcomeUnknown) => Ok(false),
        Err(error) => Err(format!("increment: {error:?}")),
    }
}
