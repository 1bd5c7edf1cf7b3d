//! Creating, finding and deleting buckets, and changing their settings.

use trellis_s3api::error::StoreError;
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::scan::BucketScan;

use super::{CaseResult, Fixture, Suite, check_eq, check_err, check_ok};

pub(crate) async fn run(suite: &mut Suite<'_>) {
    suite.case("buckets are found", lookup_and_deletion).await;
    suite.case("bucket names are unique", duplicate_creation).await;
    suite.case("nonempty buckets are not deleted", nonempty_deletion).await;
    suite.case("new buckets are empty", recreation).await;
    suite.case("settings of buckets", settings).await;
}

async fn lookup_and_deletion(fixture: Fixture<'_>) -> CaseResult {
    let bucket_info = check_ok("look the bucket up", fixture.store.bucket(&fixture.bucket.name).await)?;
    check_eq("the bucket", &bucket_info, &fixture.bucket)?;
    check_eq("its owner", &bucket_info.owner, &fixture.origin.caller)?;
    let scan = BucketScan { prefix: String::new(), after: None, limit: 1000 };
    let page = fixture.store.list_buckets(&fixture.origin.caller, &scan).await;
    let listed = check_ok("list the buckets", page)?.buckets;
    check_eq("it is listed", listed.iter().filter(|bucket| bucket.id == bucket_info.id).count(), 1)?;
    check_eq("buckets are listed by name", listed.is_sorted_by_key(|bucket| &bucket.name), true)?;
    check_ok("delete the bucket", fixture.store.delete_bucket(&fixture.origin, &fixture.bucket).await)?;
    check_err("look it up again", fixture.store.bucket(&fixture.bucket.name).await, &StoreError::NoSuchBucket)?;
    let put = fixture.put("a", "a").await;
    check_err("write to it", put, &StoreError::NoSuchBucket)?;
    let deleted = fixture.store.delete_bucket(&fixture.origin, &fixture.bucket).await;
    check_err("delete it again", deleted, &StoreError::NoSuchBucket)
}

async fn duplicate_creation(fixture: Fixture<'_>) -> CaseResult {
    let recreated = fixture.store.create_bucket(&fixture.origin, &fixture.bucket.name, None).await;
    check_err("create it again", recreated, &StoreError::BucketAlreadyOwnedByYou)
}

async fn nonempty_deletion(fixture: Fixture<'_>) -> CaseResult {
    check_ok("write an object", fixture.put("a", "a").await)?;
    let deleted = fixture.store.delete_bucket(&fixture.origin, &fixture.bucket).await;
    check_err("delete the bucket", deleted, &StoreError::BucketNotEmpty)?;
    check_eq("the object is still there", check_ok("read it", fixture.get("a").await)?, b"a".to_vec())
}

async fn settings(fixture: Fixture<'_>) -> CaseResult {
    let change = async |change: &[(Setting, Option<&str>)]| {
        let change = change.iter().map(|(setting, text)| (*setting, text.map(str::to_owned)));
        let change: SettingsChange = change.collect();
        let changed = fixture.store.change_settings(&fixture.origin, &fixture.bucket, change).await;
        check_ok("change settings", changed)?;
        check_ok("read the settings", fixture.store.settings(&fixture.bucket).await)
    };
    let initial = check_ok("read the settings", fixture.store.settings(&fixture.bucket).await)?;
    check_eq(
        "the block of a new bucket",
        initial.get(Setting::PublicAccessBlock),
        Some("BlockPublicAcls,IgnorePublicAcls"),
    )?;
    let unblocked = change(&[(Setting::PublicAccessBlock, None)]).await?;
    check_eq("nothing else is set", unblocked.is_empty(), true)?;
    let long = "x".repeat(100_000);
    let current = change(&[(Setting::Policy, Some(&long)), (Setting::Cors, Some("\u{fc}"))]).await?;
    check_eq("a long setting", current.get(Setting::Policy), Some(long.as_str()))?;
    let current = change(&[(Setting::Policy, None)]).await?;
    check_eq("removed setting", current.get(Setting::Policy), None)?;
    check_eq("remaining setting", current.get(Setting::Cors), Some("\u{fc}"))?;
    check_ok("write an object", fixture.put("a", "a").await)?;
    let deleted = fixture.store.delete_bucket(&fixture.origin, &fixture.bucket).await;
    check_err("delete the bucket", deleted, &StoreError::BucketNotEmpty)?;
    let remaining = check_ok("read the settings", fixture.store.settings(&fixture.bucket).await)?;
    check_eq("settings after a deletion that failed", remaining.get(Setting::Cors), Some("\u{fc}"))?;
    check_eq("no settings", change(&[(Setting::Cors, None)]).await?.is_empty(), true)
}

async fn recreation(fixture: Fixture<'_>) -> CaseResult {
    check_ok("write an object", fixture.put("a", "a").await)?;
    check_ok("delete the object", fixture.delete("a").await)?;
    check_ok("delete the bucket", fixture.store.delete_bucket(&fixture.origin, &fixture.bucket).await)?;
    let recreated =
        check_ok("create it again", fixture.store.create_bucket(&fixture.origin, &fixture.bucket.name, None).await)?;
    let fixture = Fixture { bucket: recreated, ..fixture };
    check_err("read the old object", fixture.get("a").await, &StoreError::NoSuchKey)?;
    check_eq("keys", check_ok("list the new bucket", fixture.keys("", 10).await)?, Vec::new())?;
    fixture.clear().await
}
