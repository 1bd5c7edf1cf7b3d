//! *Canaries*: objects, versions and uploads that a node would delete if it trusted a clock that is years ahead.
//!
//! Lifecycle rules, upload expiry or the end of a retention period would remove each of them by that date. None is due
//! by the correct time, so all must still exist at the end of a run.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use bytes::Bytes;
use trellis_s3api::body::Body;
use trellis_s3api::bucket::{BucketInfo, BucketName};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::lock::{Lock, Mode, Retention};
use trellis_s3api::object::version::VersionId;
use trellis_s3api::object::{ObjectInfo, ObjectKey, Timestamp};
use trellis_s3api::settings::versioning::{ObjectLock, Versioning};
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::multipart::{Completion, NamedPart};
use trellis_s3api::store::scan::UploadId;
use trellis_s3api::store::versions::DeleteObject;
use trellis_s3api::store::{
    CompleteUpload, GetObject, NewUpload, ObjectAddress, ObjectStore, Origin, PartTarget, PutObject,
};
use trellis_store::ClusterStore;

use super::{CANARY_WRITER, WRITE_ATTEMPTS, fail_early_deletion};
use crate::allowances::Allowance;
use crate::simulation::World;
use crate::simulation::clients::session::{Session, Size, WaitMode, caller, download};
use crate::simulation::cluster::Response;

/// With the short days of the simulation, these rules take between three days and two months.
const PLAIN_RULE: &str = "<Expiration><Days>100000</Days></Expiration>\
    <AbortIncompleteMultipartUpload><DaysAfterInitiation>100000</DaysAfterInitiation></AbortIncompleteMultipartUpload>";
const VERSIONED_RULE: &str =
    "<NoncurrentVersionExpiration><NoncurrentDays>100000</NoncurrentDays></NoncurrentVersionExpiration>";
const RETENTION_MS: u64 = 180 * 24 * 3600 * 1000;
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest pause between two requests during the faults.
const PAUSE_MAX: Duration = Duration::from_millis(600);

/// What a canary tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// An object under a lifecycle rule.
    Object,
    /// A noncurrent version under a lifecycle rule.
    NoncurrentVersion,
    /// A version with a retention period, which a client tries to delete.
    LockedVersion,
    /// An incomplete upload under a lifecycle rule.
    Upload,
    /// An incomplete upload to which only `upload_idle_s` applies.
    IdleUpload,
}

const KINDS: [Kind; 5] = [Kind::Object, Kind::NoncurrentVersion, Kind::LockedVersion, Kind::Upload, Kind::IdleUpload];

/// An acknowledged write.
#[derive(Clone)]
struct Canary {
    kind: Kind,
    bucket: BucketInfo,
    key: ObjectKey,
    body: Bytes,
    version: Option<VersionId>,
    upload: Option<(UploadId, NamedPart)>,
}

/// The canaries of a run. They have their own buckets, which are not part of the history.
pub(super) struct Canaries {
    session: Session,
    pub(super) plain: BucketInfo,
    versioned: BucketInfo,
    next_key: Cell<u32>,
    stored: RefCell<Vec<Canary>>,
}

impl Canaries {
    /// Creates the buckets, and a canary of each kind.
    pub(super) async fn create(world: &World) -> Self {
        let session = Session::new(CANARY_WRITER, world, WaitMode::Forever);
        let versioned = [
            (Setting::Versioning, Versioning::Enabled.document()),
            (Setting::ObjectLock, Some(ObjectLock::default().document())),
            lifecycle(VERSIONED_RULE),
        ];
        let canaries = Canaries {
            plain: create_bucket(&session, "canaries", &[lifecycle(PLAIN_RULE)]).await,
            versioned: create_bucket(&session, "locked-canaries", &versioned).await,
            session,
            next_key: Cell::new(0),
            stored: RefCell::default(),
        };
        for kind in KINDS {
            canaries.add(kind).await;
        }
        canaries
    }

    fn world(&self) -> &World {
        &self.session.world
    }

    fn any_node(&self) -> usize {
        self.world().sim.below(self.world().cluster.len())
    }

    /// Adds canaries and tries to delete locked versions, through all nodes.
    pub(super) async fn exercise(&self, until: Duration) {
        let sim = &self.world().sim;
        let add = async {
            while sim.now() < until {
                sim.sleep_up_to(PAUSE_MAX).await;
                self.add(*sim.pick(&KINDS)).await;
            }
        };
        let delete = async {
            while sim.now() < until {
                sim.sleep_up_to(PAUSE_MAX).await;
                self.delete_locked_version().await;
            }
        };
        tokio::join!(add, delete);
    }

    async fn add(&self, kind: Kind) {
        let world = self.world();
        let node = self.any_node();
        let key = format!("{kind:?}-{}-through-{node}", self.next_key.replace(self.next_key.get() + 1));
        let canary = Canary {
            kind,
            bucket: match kind {
                Kind::Object | Kind::Upload => self.plain.clone(),
                Kind::NoncurrentVersion | Kind::LockedVersion | Kind::IdleUpload => self.versioned.clone(),
            },
            key: ObjectKey::parse(key).expect("the key is short"),
            body: self.session.body(*world.sim.pick(&[Size::Small, Size::Large])).0,
            version: None,
            upload: None,
        };
        let now_ms = world.cluster.correct_time_us() / 1000;
        let start = world.sim.now();
        let response = self.session.send(node, |store| canary.write(store, now_ms)).await;
        if let Response::Received(Ok(canary)) = response {
            world.journal.log_fault(format!("{} was written from {start:?}", canary.key));
            self.stored.borrow_mut().push(canary);
        }
    }

    async fn delete_locked_version(&self) {
        let mut locked = self.stored.borrow().clone();
        locked.retain(|canary| canary.kind == Kind::LockedVersion);
        if locked.is_empty() {
            return;
        }
        let canary = self.world().sim.pick(&locked).clone();
        let delete = DeleteObject { version: canary.version, ..DeleteObject::default() };
        let response = self.session.send(self.any_node(), |store| async move {
            store.delete_object(&origin(), &canary.bucket, &canary.key, delete).await
        });
        // If the deletion succeeds, the final check reports the missing version.
        if let Response::Received(Err(StoreError::ObjectLocked)) = response.await {
            self.world().counters.count("dates: a lock prevented a deletion");
        }
    }

    /// Checks that every canary exists, and that its key is writable.
    pub(super) async fn verify(&self) {
        let world = self.world();
        let stored = self.stored.take();
        for canary in stored {
            let read = self.session.send(self.any_node(), |store| canary.clone().read(store));
            match read.await {
                Response::Received(Ok(bytes)) if bytes == canary.body => {
                    world.counters.count(canary.kind.survival_event())
                }
                Response::Received(Err(
                    error @ (StoreError::NoSuchKey | StoreError::NoSuchVersion | StoreError::NoSuchUpload),
                )) => fail_early_deletion(world, &format!("{}: {error}", canary.key)),
                Response::Received(Err(error)) => world.journal.fail(format!("cannot read {}: {error}", canary.key)),
                Response::Received(Ok(_)) | Response::NotSent | Response::Crashed | Response::Abandoned => {
                    world.journal.fail(format!("{} has the wrong content", canary.key));
                }
            }
            self.overwrite(&canary).await;
        }
    }

    async fn overwrite(&self, canary: &Canary) {
        let node = self.any_node();
        for attempt in 1..=WRITE_ATTEMPTS {
            let mut next = canary.clone();
            next.body = self.session.body(Size::Large).0;
            let response = self.session.send(node, |store| async move { next.put(&store, PutObject::default()).await });
            let Response::Received(Err(error)) = response.await else {
                return;
            };
            self.world().counters.allow(Allowance::WriteAfterWrongDate);
            if attempt == WRITE_ATTEMPTS {
                let problem = format!("{} is not writable with correct clocks: {error}", canary.key);
                self.world().journal.fail(problem);
            }
        }
    }
}

impl Kind {
    /// The event that is counted when a canary of this kind still exists at the end.
    fn survival_event(self) -> &'static str {
        match self {
            Kind::Object => "dates: an object did not expire",
            Kind::NoncurrentVersion => "dates: a noncurrent version did not expire",
            Kind::LockedVersion => "dates: a locked version was kept",
            Kind::Upload | Kind::IdleUpload => "dates: an upload could be completed",
        }
    }
}

impl Canary {
    async fn put(&self, store: &ClusterStore, put: PutObject) -> Result<ObjectInfo, StoreError> {
        let body = Body::from_bytes(self.body.clone());
        store.put_object(&origin(), &self.bucket, &self.key, put, body).await.map(|written| written.info)
    }

    async fn write(mut self, store: ClusterStore, now_ms: u64) -> Result<Self, StoreError> {
        // The S3 server looks up the bucket first.
        self.bucket = store.bucket(&self.bucket.name).await?;
        let mut put = PutObject::default();
        if self.kind == Kind::LockedVersion {
            let retention = Retention { mode: Mode::Compliance, until: Timestamp::from_ms(now_ms + RETENTION_MS) };
            let lock = Lock { retention: Some(retention), legal_hold: false };
            lock.write_to(&mut put.metadata);
        }
        match self.kind {
            Kind::Object => drop(self.put(&store, put).await?),
            Kind::NoncurrentVersion | Kind::LockedVersion => {
                self.version = VersionId::from_metadata(&self.put(&store, put).await?.metadata);
                self.put(&store, PutObject::default()).await?;
            }
            Kind::Upload | Kind::IdleUpload => self.upload = Some(self.start_upload(&store).await?),
        }
        Ok(self)
    }

    async fn start_upload(&self, store: &ClusterStore) -> Result<(UploadId, NamedPart), StoreError> {
        let origin = origin();
        let bucket = &self.bucket;
        let upload = store.create_upload(&origin, bucket, &self.key, NewUpload::default());
        let target = PartTarget { key: self.key.clone(), upload: upload.await?, number: 1 };
        let body = Body::from_bytes(self.body.clone());
        let part =
            NamedPart { number: 1, etag: store.put_part(&origin, bucket, &target, body).await?.etag, checksum: None };
        Ok((target.upload, part))
    }

    /// Completes the upload, if this is one, and returns the stored bytes.
    async fn read(self, store: ClusterStore) -> Result<Vec<u8>, StoreError> {
        let origin = origin();
        let bucket = &self.bucket;
        let key = &self.key;
        if let Some((upload, part)) = &self.upload {
            let completion = Completion { parts: vec![part.clone()], ..Completion::default() };
            let complete = || {
                let completion = completion.clone();
                store.complete_upload(
                    &origin,
                    bucket,
                    key,
                    CompleteUpload::new(upload, completion, WriteCondition::none()),
                )
            };
            if complete().await.is_err() {
                complete().await?;
            }
        }
        let object = match &self.version {
            Some(version) => {
                store.get_object(GetObject::new(ObjectAddress::by_id(bucket, key, version))).await.result?
            }
            None => store.get_object(GetObject::current(bucket, key)).await.result?,
        };
        Ok(download(&store, object).await?.1)
    }
}

pub(super) fn origin() -> Origin {
    Origin::new(caller())
}

fn lifecycle(actions: &str) -> (Setting, Option<String>) {
    let rule = format!("<Rule><ID>year</ID><Status>Enabled</Status><Filter/>{actions}</Rule>");
    let document = format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>");
    (Setting::Lifecycle, Some(document))
}

async fn create_bucket(session: &Session, name: &str, settings: &[(Setting, Option<String>)]) -> BucketInfo {
    let name = BucketName::parse(name).expect("the name is valid");
    let response = session.send(0, |store| async move {
        // The outcome is unknown if anti-entropy repair runs a Paxos round on the row before the write finishes.
        for _ in 0..WRITE_ATTEMPTS {
            if store.create_bucket(&origin(), &name, None).await.is_ok() {
                break;
            }
        }
        store.bucket(&name).await
    });
    let Response::Received(Ok(bucket)) = response.await else {
        panic!("cannot create a bucket before the faults");
    };
    for setting in settings {
        let change = SettingsChange::from([setting.clone()]);
        let is_set = session.change_settings(&bucket, change, session.world.sim.now() + SETUP_TIMEOUT).await;
        assert!(is_set, "cannot change {:?} before the faults", setting.0);
    }
    bucket
}
