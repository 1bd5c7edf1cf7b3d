//! Object Lock, and the rules for changing the versioning state.

use trellis_s3api::body::Body;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::lock::{Bypass, Lock, LockChange, Mode, Retention};
use trellis_s3api::object::version::VersionId;
use trellis_s3api::object::{Metadata, Timestamp};
use trellis_s3api::settings::Setting;
use trellis_s3api::settings::versioning::{DefaultRetention, ObjectLock, Period, Versioning};
use trellis_s3api::store::annotations::{AnnotationName, PutAnnotation};
use trellis_s3api::store::{ObjectAddress, PutObject};

use super::version_helpers::id_of;
use super::{CaseResult, Fixture, Suite, check_eq, check_err, check_ok, key, read};

/// A time in the year 2223.
const FUTURE_MS: u64 = 8_000_000_000_000;
/// A time before that of any real or simulated clock.
const PAST_MS: u64 = 1;
const LOCKED: &StoreError = &StoreError::ObjectLocked;

pub(super) async fn run(suite: &mut Suite<'_>) {
    suite.case("locks settings", settings).await;
    suite.case("locks governance", governance).await;
    suite.case("locks legal hold", legal_hold).await;
    suite.case("locks default", default_retention).await;
    suite.case("locks annotations", annotations).await;
    // This case skips the cleanup, because its bucket cannot be emptied.
    let case = "locks compliance";
    let result = async { compliance(suite.fixture(case).await?).await }.await;
    suite.record(case, result);
}

fn retention(mode: Mode, until_ms: u64) -> Option<Retention> {
    Some(Retention { mode, until: Timestamp::from_ms(until_ms) })
}

fn retained(mode: Mode, until_ms: u64) -> Lock {
    Lock { retention: retention(mode, until_ms), legal_hold: false }
}

fn metadata_with(lock: Lock) -> Metadata {
    let mut metadata = Metadata::default();
    lock.write_to(&mut metadata);
    metadata
}

impl Fixture<'_> {
    async fn enable_lock(&self, default_retention: Option<DefaultRetention>) -> CaseResult {
        self.set_versioning(Versioning::Enabled).await?;
        let document = ObjectLock { default_retention }.document();
        check_ok("enable Object Lock", self.set(Setting::ObjectLock, Some(document)).await)
    }

    async fn put_locked(&self, lock: Lock) -> Result<VersionId, String> {
        let put = PutObject { metadata: metadata_with(lock), ..PutObject::default() };
        let key = key("key");
        let body = Body::from_bytes("text");
        id_of(&check_ok(
            "put",
            self.store.put_object(&self.origin, &self.bucket, &key, put, body).await.map(|written| written.info),
        )?)
    }

    async fn change_lock(&self, version: Option<&VersionId>, change: LockChange) -> Result<Lock, StoreError> {
        let changed = self
            .store
            .change_lock(&self.origin, ObjectAddress { bucket: &self.bucket, key: &key("key"), version }, change)
            .await;
        Ok(Lock::from_metadata(&changed?.metadata))
    }

    async fn lock_of(&self, version: &VersionId) -> Result<Lock, String> {
        Ok(Lock::from_metadata(&check_ok("head", self.head_by_id("key", version).await)?.metadata))
    }
}

async fn settings(fixture: Fixture<'_>) -> CaseResult {
    let invalid = |step: &str, result| match result {
        Err(StoreError::InvalidBucketState(_)) => Ok(()),
        other => Err(format!("{step}: expected InvalidBucketState, got {other:?}")),
    };
    let lock = || fixture.set(Setting::ObjectLock, Some(ObjectLock::default().document()));
    invalid("lock without versioning", lock().await)?;
    fixture.set_versioning(Versioning::Suspended).await?;
    invalid("lock while suspended", lock().await)?;
    invalid("remove versioning", fixture.set(Setting::Versioning, None).await)?;
    fixture.enable_lock(None).await?;
    invalid("suspend", fixture.set(Setting::Versioning, Versioning::Suspended.document()).await)?;
    invalid("remove the lock", fixture.set(Setting::ObjectLock, None).await)
}

/// A locked version can get new annotations, but its existing ones cannot be changed.
async fn annotations(fixture: Fixture<'_>) -> CaseResult {
    fixture.enable_lock(None).await?;
    let version = &fixture.put_locked(retained(Mode::Governance, FUTURE_MS)).await?;
    let store = fixture.store;
    let origin = &fixture.origin;
    let bucket = &fixture.bucket;
    let key = &key("key");
    let object = ObjectAddress::by_id(bucket, key, version);
    let name = &check_ok("name", AnnotationName::parse("note"))?;
    let request = || PutAnnotation { name: name.clone(), object: WriteCondition::none() };
    let put =
        |text: &'static str, bypass| store.put_annotation(origin, object, request(), Body::from_bytes(text), bypass);
    let delete = |bypass| store.delete_annotation(origin, object, name, WriteCondition::none(), bypass);

    check_ok("delete a missing annotation", delete(Bypass::None).await)?;
    check_ok("add", put("one", Bypass::None).await)?;
    check_err("replace", put("two", Bypass::None).await, LOCKED)?;
    check_err("delete", delete(Bypass::None).await, LOCKED)?;
    let replaced = store.put_annotation(
        origin,
        ObjectAddress::current(bucket, key),
        request(),
        Body::from_bytes("two"),
        Bypass::None,
    );
    check_err("replace without a version ID", replaced.await, LOCKED)?;
    let deleted = store.delete_annotation(
        origin,
        ObjectAddress::current(bucket, key),
        name,
        WriteCondition::none(),
        Bypass::None,
    );
    check_err("delete without a version ID", deleted.await, LOCKED)?;

    check_ok("hold", fixture.change_lock(None, LockChange::LegalHold(true)).await)?;
    check_err("replace under a hold", put("two", Bypass::Governance).await, LOCKED)?;
    check_err("delete under a hold", delete(Bypass::Governance).await, LOCKED)?;
    let text = check_ok("get", store.get_annotation(ObjectAddress::current(bucket, key), name).await)?;
    check_eq("annotation after rejected changes", read(text, 0..3).await, Ok("one".into()))?;

    check_ok("release", fixture.change_lock(None, LockChange::LegalHold(false)).await)?;
    check_ok("replace with bypass", put("two", Bypass::Governance).await)?;
    check_ok("delete with bypass", delete(Bypass::Governance).await)?;
    check_ok("add again", put("three", Bypass::None).await)?;
    let expired = LockChange::Retention(retention(Mode::Governance, PAST_MS), Bypass::Governance);
    check_ok("end the retention", fixture.change_lock(None, expired).await)?;
    check_ok("delete after the retention", delete(Bypass::None).await)
}

async fn governance(fixture: Fixture<'_>) -> CaseResult {
    fixture.enable_lock(None).await?;
    let id = fixture.put_locked(retained(Mode::Governance, FUTURE_MS)).await?;
    let marker = fixture.create_marker("key").await?;
    check_err("delete", fixture.remove("key", Some(&id), Bypass::None).await, LOCKED)?;
    let change = |retention, bypass| fixture.change_lock(Some(&id), LockChange::Retention(retention, bypass));
    let shorter = retained(Mode::Governance, FUTURE_MS);
    let longer = retained(Mode::Governance, FUTURE_MS + 1);
    check_eq("extend", change(longer.retention, Bypass::None).await, Ok(longer))?;
    for requested in [shorter.retention, None, retention(Mode::Compliance, FUTURE_MS + 2)] {
        check_err("change without bypass", change(requested, Bypass::None).await, LOCKED)?;
    }
    check_eq("lock after rejected changes", fixture.lock_of(&id).await?, longer)?;
    check_eq("shorten with bypass", change(shorter.retention, Bypass::Governance).await, Ok(shorter))?;
    check_ok("delete the marker", fixture.remove("key", Some(&marker), Bypass::None).await)?;
    check_ok("delete with bypass", fixture.remove("key", Some(&id), Bypass::Governance).await)?;
    check_err("lock a deleted version", change(longer.retention, Bypass::None).await, &StoreError::NoSuchVersion)
}

async fn compliance(fixture: Fixture<'_>) -> CaseResult {
    fixture.enable_lock(None).await?;
    let expired = fixture.put_locked(retained(Mode::Compliance, PAST_MS)).await?;
    check_ok("delete after the retention", fixture.remove("key", Some(&expired), Bypass::None).await)?;
    let id = fixture.put_locked(retained(Mode::Compliance, FUTURE_MS)).await?;
    check_err("delete with bypass", fixture.remove("key", Some(&id), Bypass::Governance).await, LOCKED)?;
    let change = |retention| fixture.change_lock(None, LockChange::Retention(retention, Bypass::Governance));
    for requested in [None, retention(Mode::Compliance, FUTURE_MS - 1), retention(Mode::Governance, FUTURE_MS + 1)] {
        check_err("weaken with bypass", change(requested).await, LOCKED)?;
    }
    let longer = retained(Mode::Compliance, FUTURE_MS + 1);
    check_eq("extend", change(longer.retention).await, Ok(longer))
}

async fn legal_hold(fixture: Fixture<'_>) -> CaseResult {
    fixture.enable_lock(None).await?;
    let legal_hold_lock = Lock { retention: None, legal_hold: true };
    let completed = id_of(&fixture.put_in_one_part("key", metadata_with(legal_hold_lock)).await?)?;
    let plain = fixture.put_locked(Lock::default()).await?;
    check_eq(
        "hold the current version",
        fixture.change_lock(None, LockChange::LegalHold(true)).await,
        Ok(legal_hold_lock),
    )?;
    let copy = check_ok("copy", fixture.copy_by_id("key", &plain, "copy").await)?;
    check_eq("lock of a copy", Lock::from_metadata(&copy.metadata), Lock::default())?;
    for id in [&completed, &plain] {
        check_err("delete with bypass", fixture.remove("key", Some(id), Bypass::Governance).await, LOCKED)?;
        check_eq("release", fixture.change_lock(Some(id), LockChange::LegalHold(false)).await, Ok(Lock::default()))?;
        check_ok("delete after the release", fixture.remove("key", Some(id), Bypass::None).await)?;
    }
    Ok(())
}

async fn default_retention(fixture: Fixture<'_>) -> CaseResult {
    fixture.enable_lock(None).await?;
    let earlier = fixture.put_locked(Lock::default()).await?;
    let default = DefaultRetention { mode: Mode::Governance, period: Period::Days(2) };
    fixture.enable_lock(Some(default)).await?;
    check_eq("lock of an earlier version", fixture.lock_of(&earlier).await?, Lock::default())?;
    let explicit = retained(Mode::Governance, FUTURE_MS);
    let version = &fixture.put_locked(explicit).await?;
    check_eq("explicit retention", fixture.lock_of(version).await?, explicit)?;
    let name = key("key");
    let object = ObjectAddress::by_id(&fixture.bucket, &name, version);
    let restore = fixture.store.restore_version(&fixture.origin, object, WriteCondition::none());
    let written = [
        check_ok("restore", restore.await)?,
        check_ok("put", fixture.put("key", "text").await)?,
        check_ok("copy", fixture.copy_by_id("key", version, "key").await)?,
        fixture.put_in_one_part("key", Metadata::default()).await?,
    ];
    for info in written {
        let id = id_of(&info)?;
        let actual = fixture.lock_of(&id).await?.retention.ok_or("the default retention was not applied")?;
        // A store may read its clock more than once during a write.
        let offset_ms = actual.until.ms().abs_diff(default.starting_at(info.modified).until.ms());
        check_eq("default retention", (actual.mode, offset_ms < 3_600_000), (default.mode, true))?;
        check_err("delete", fixture.remove("key", Some(&id), Bypass::None).await, LOCKED)?;
    }
    Ok(())
}
