//! The buckets of the [versioned workload](super), their keys and their settings.

use std::time::Duration;

use futures_util::future::join_all;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::settings::versioning::{ObjectLock, Versioning};
use trellis_s3api::settings::{Setting, Settings, SettingsChange};

use super::Requester;
use crate::history::Condition;
use crate::history::versions::Attributes;
use crate::simulation::clients::session::{ObjectPath, Size};
use crate::simulation::clients::transient::BucketLookup;
use crate::simulation::config::forced::Choice;
use crate::simulation::lifecycle::{self, EXPIRING};
use crate::simulation::reads::consistency;
use crate::simulation::{Feature, World};

/// The actions of the lifecycle rule.
pub(super) const LIFECYCLE_ACTIONS: &str = "\
    <Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>\
    <NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>";
/// The client that manages buckets and verifies the result.
pub(super) const OPERATOR: u32 = 0;
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);
const CREATE_ATTEMPTS: usize = 5;

/// The buckets of a run, at least one. They start without versioning, and with objects.
#[derive(Clone)]
pub(super) struct Buckets {
    /// A bucket whose versioning is enabled and suspended while clients run.
    pub(super) plain: Option<BucketInfo>,
    /// A bucket that gets versioning and Object Lock before clients run, or as soon as they do.
    pub(super) locked: Option<BucketInfo>,
}

impl Buckets {
    pub(super) fn all(&self) -> Vec<&BucketInfo> {
        self.plain.iter().chain(&self.locked).collect()
    }
}

/// The number of the set of keys that is currently in use.
pub(super) fn current_key_set(world: &World, started: Duration) -> u128 {
    (world.sim.now() - started).as_millis() / world.params.key_period.as_millis()
}

/// The set of keys with this number. The last key is subject to the lifecycle rule.
pub(super) fn keys(world: &World, bucket: &BucketInfo, key_set: u128) -> Vec<ObjectPath> {
    let permanent = (0..world.params.hot_keys).map(|number| format!("{key_set:02}/{number}"));
    let path = |key| ObjectPath { bucket: bucket.clone(), key };
    permanent.chain([format!("{EXPIRING}{key_set:02}")]).map(path).collect()
}

pub(super) async fn create(operator: &Requester) -> Buckets {
    let world = &operator.session.world;
    let mut plain = None;
    let mut locked = None;
    if world.params.has(Feature::Versions) {
        plain = Some(create_with_objects(operator, "plain").await);
    }
    if world.params.has(Feature::Locks) {
        let bucket = locked.insert(create_with_objects(operator, "locked").await);
        // Under faults, enabling Object Lock can take most of a run, so it is usually done before they start.
        if world.sim.decide(Choice::EarlySetup, 80) {
            enable_object_lock(operator, bucket, world.sim.now() + SETUP_TIMEOUT).await;
        }
    }
    Buckets { plain, locked }
}

async fn create_with_objects(operator: &Requester, name: &str) -> BucketInfo {
    let session = &operator.session;
    let world = &operator.session.world;
    let mut created = None;
    for _ in 0..CREATE_ATTEMPTS {
        session.create_bucket(0, name).await;
        if let Some(BucketLookup::Bucket(bucket)) = session.find_bucket(0, name).await {
            created = Some(bucket);
            break;
        }
    }
    let bucket = created.expect("no fault has been injected yet");
    operator.log.set_versioning(&bucket, Some(Versioning::Unversioned));
    if world.params.has(Feature::Lifecycle) {
        lifecycle::set_rule(session, &bucket, LIFECYCLE_ACTIONS).await;
    }
    if let Some(reads) = world.params.local_reads {
        let change = consistency(reads.max_stale_s, 0).change(&Settings::default());
        session.change_settings(&bucket, change, world.sim.now() + SETUP_TIMEOUT).await;
    }

    let key_sets = 0..=world.params.fault_time.as_millis() / world.params.key_period.as_millis();
    let paths = key_sets.flat_map(|key_set| keys(world, &bucket, key_set));
    let paths: Vec<ObjectPath> = paths.filter(|_| world.sim.percent(60)).collect();
    let put = async |path| {
        let size = *world.sim.pick(&[Size::Small, Size::Large, Size::Large]);
        if world.sim.percent(20) {
            operator.upload(0, path, Condition::Always).await
        } else {
            operator.put(0, path, size, Attributes::default(), Condition::Always).await
        }
    };
    join_all(paths.iter().map(put)).await;
    bucket
}

/// Changes the versioning state of the buckets until `until`.
pub(super) async fn change_versioning(operator: &Requester, buckets: &Buckets, until: Duration) {
    let world = &operator.session.world;
    let lock = async {
        if let Some(locked) = (buckets.locked.as_ref()).filter(|locked| !operator.log.has_object_lock(locked)) {
            enable_object_lock(operator, locked, until).await;
        }
    };
    let alternate = async {
        let Some(plain) = &buckets.plain else { return };
        world.sim.sleep_up_to(world.params.fault_time / 4).await;
        let states = [Versioning::Enabled, Versioning::Suspended].into_iter().cycle();
        for versioning in states.take_while(|_| world.sim.now() < until) {
            set_versioning(operator, plain, versioning, until).await;
            world.sim.sleep_up_to(world.params.fault_time / 2).await;
        }
    };
    tokio::join!(lock, alternate);
}

async fn set_versioning(operator: &Requester, bucket: &BucketInfo, versioning: Versioning, until: Duration) {
    operator.log.set_versioning(bucket, None);
    if change_setting(operator, bucket, Setting::Versioning, versioning.document(), until).await {
        operator.log.set_versioning(bucket, Some(versioning));
    }
}

async fn enable_object_lock(operator: &Requester, bucket: &BucketInfo, until: Duration) {
    set_versioning(operator, bucket, Versioning::Enabled, until).await;
    let document = ObjectLock::default().document();
    if change_setting(operator, bucket, Setting::ObjectLock, Some(document), until).await {
        operator.log.set_object_lock(bucket);
    }
}

/// Changes one setting of a bucket, and returns whether that was acknowledged in time.
async fn change_setting(
    operator: &Requester,
    bucket: &BucketInfo,
    setting: Setting,
    document: Option<String>,
    until: Duration,
) -> bool {
    let change = SettingsChange::from([(setting, document)]);
    operator.session.change_settings(bucket, change, until).await
}
