//! Creating, finding and deleting buckets, and changing their settings.

use super::{CaseResult, Fixture, Suite, fails, ok, same};
use crate::error::StoreError;
use crate::settings::{Setting, SettingsChange};
use crate::store::ObjectStore;

pub(crate) async fn run<S: ObjectStore>(suite: &mut Suite<'_, S>) {
    suite.case("buckets are found", lookup_and_deletion).await;
    suite.case("bucket names are unique", duplicate_creation).await;
    suite.case("nonempty buckets are not deleted", nonempty_deletion).await;
    suite.case("new buckets are empty", recreation).await;
    suite.case("settings of buckets", settings).await;
}

async fn lookup_and_deletion<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    let found = ok("look the bucket up", fixture.store.bucket(&fixture.bucket.name).await)?;
    same("the bucket", &found, &fixture.bucket)?;
    same("its owner", &found.owner, &fixture.origin.caller)?;
    let listed = ok(
        "list the buckets",
        fixture.store.list_buckets(&fixture.origin.caller).await,
    )?;
    same(
        "it is listed",
        listed.iter().filter(|bucket| bucket.id == found.id).count(),
        1,
    )?;
    same(
        "buckets are listed by name",
        listed.is_sorted_by_key(|bucket| &bucket.name),
        true,
    )?;
    ok(
        "delete the bucket",
        fixture.store.delete_bucket(&fixture.origin, &fixture.bucket).await,
    )?;
    fails(
        "look it up again",
        fixture.store.bucket(&fixture.bucket.name).await,
        &StoreError::NoSuchBucket,
    )?;
    let put = fixture.put("a", "a").await;
    fails("write to it", put, &StoreError::NoSuchBucket)?;
    let deleted = fixture.store.delete_bucket(&fixture.origin, &fixture.bucket).await;
    fails("delete it again", deleted, &StoreError::NoSuchBucket)
}

async fn duplicate_creation<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    let again = fixture.store.create_bucket(&fixture.origin, &fixture.bucket.name).await;
    fails("create it again", again, &StoreError::BucketAlreadyOwnedByYou)
}

async fn nonempty_deletion<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    ok("write an object", fixture.put("a", "a").await)?;
    let deleted = fixture.store.delete_bucket(&fixture.origin, &fixture.bucket).await;
    fails("delete the bucket", deleted, &StoreError::BucketNotEmpty)?;
    same(
        "the object is still there",
        ok("read it", fixture.get("a").await)?,
        b"a".to_vec(),
    )
}

async fn settings<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    let change = async |change: &[(Setting, Option<&str>)]| {
        let change = change.iter().map(|(setting, text)| (*setting, text.map(str::to_owned)));
        let change: SettingsChange = change.collect();
        let changed = fixture
            .store
            .change_settings(&fixture.origin, &fixture.bucket, change)
            .await;
        ok("change settings", changed)?;
        ok("read the settings", fixture.store.settings(&fixture.bucket).await)
    };
    let new = ok("read the settings", fixture.store.settings(&fixture.bucket).await)?;
    same("nothing is set", new.is_empty(), true)?;
    let long = "x".repeat(100_000);
    let set = change(&[(Setting::Policy, Some(&long)), (Setting::Cors, Some("\u{fc}"))]).await?;
    same("a long setting", set.get(Setting::Policy), Some(long.as_str()))?;
    let set = change(&[(Setting::Policy, None)]).await?;
    same("removed setting", set.get(Setting::Policy), None)?;
    same("remaining setting", set.get(Setting::Cors), Some("\u{fc}"))?;
    ok("write an object", fixture.put("a", "a").await)?;
    let deleted = fixture.store.delete_bucket(&fixture.origin, &fixture.bucket).await;
    fails("delete the bucket", deleted, &StoreError::BucketNotEmpty)?;
    let left = ok("read the settings", fixture.store.settings(&fixture.bucket).await)?;
    same(
        "settings after a deletion that failed",
        left.get(Setting::Cors),
        Some("\u{fc}"),
    )?;
    same("no settings", change(&[(Setting::Cors, None)]).await?.is_empty(), true)
}

async fn recreation<S: ObjectStore>(fixture: Fixture<'_, S>) -> CaseResult {
    ok("write an object", fixture.put("a", "a").await)?;
    ok("delete the object", fixture.delete("a").await)?;
    ok(
        "delete the bucket",
        fixture.store.delete_bucket(&fixture.origin, &fixture.bucket).await,
    )?;
    let again = ok(
        "create it again",
        fixture.store.create_bucket(&fixture.origin, &fixture.bucket.name).await,
    )?;
    let fixture = Fixture {
        bucket: again,
        ..fixture
    };
    fails("read the old object", fixture.get("a").await, &StoreError::NoSuchKey)?;
    same(
        "keys",
        ok("list the new bucket", fixture.keys("", 10).await)?,
        Vec::new(),
    )?;
    fixture.clear().await
}
