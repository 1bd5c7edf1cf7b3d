//! The buckets of the [versioned workload](super), their keys and their settings.

use std::time::Duration;

use futures_util::future::join_all;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::settings::versioning::{ObjectLock, Versioning};
use trellis_s3api::settings::{Setting, Settings, SettingsChange};

use super::{Requester, Workload};
use crate::history::Condition;
use crate::history::versions::Attributes;
use crate::simulation::World;
use crate::simulation::clients::session::{ObjectPath, Size, WaitMode};
use crate::simulation::clients::transient::BucketLookup;
use crate::simulation::reads::consistency;

/// The length of a day in lifecycle rules.
pub(super) const DAY: Duration = Duration::from_millis(DAY_MS);
const DAY_MS: u64 = 2_400;
/// The prefix of the keys to which the lifecycle rule applies.
pub(super) const EXPIRING: &str = "expiring/";
/// The client that manages buckets and verifies the result.
pub(super) const OPERATOR: u32 = 0;
const RETRY_DELAY: Duration = Duration::from_millis(200);
const SETUP_DEADLINE: Duration = Duration::from_secs(60);
const CREATE_ATTEMPTS: usize = 5;

/// The two buckets of a run. Both start without versioning, and with objects.
#[derive(Clone)]
pub(super) struct Buckets {
    /// A bucket whose versioning is enabled and suspended while clients run.
    pub(super) plain: BucketInfo,
    /// A bucket that gets versioning and Object Lock before clients run, or as soon as they do.
    pub(super) locked: BucketInfo,
}

impl Buckets {
    pub(super) fn all(&self) -> [&BucketInfo; 2] {
        [&self.plain, &self.locked]
    }
}

/// The set of keys with this number. The last key is subject to the lifecycle rule.
pub(super) fn keys(world: &World, bucket: &BucketInfo, key_set: u128) -> Vec<ObjectPath> {
    let permanent = (0..world.params.keys).map(|number| format!("{key_set:02}/{number}"));
    let path = |key| ObjectPath {
        bucket: bucket.clone(),
        key,
    };
    permanent.chain([format!("{EXPIRING}{key_set:02}")]).map(path).collect()
}

pub(super) async fn create(workload: &Workload) -> Buckets {
    let operator = Requester::new(OPERATOR, workload, WaitMode::Forever);
    let plain = create_with_objects(&operator, "plain").await;
    let locked = create_with_objects(&operator, "locked").await;
    // Under faults, this can take most of a run.
    if workload.world.sim.percent(80) {
        enable_object_lock(&operator, &locked, SETUP_DEADLINE).await;
    }
    Buckets { plain, locked }
}

async fn create_with_objects(operator: &Requester, name: &str) -> BucketInfo {
    let (session, world) = (&operator.session, &operator.session.world);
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
    let rule = format!(
        "<LifecycleConfiguration><Rule><ID>expire</ID><Status>Enabled</Status><Filter><Prefix>{EXPIRING}</Prefix></Filter>\
         <Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>\
         <NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>\
         </Rule></LifecycleConfiguration>"
    );
    change_setting(operator, &bucket, Setting::Lifecycle, Some(rule), SETUP_DEADLINE).await;
    if let Some(reads) = world.params.local_reads {
        let change = consistency(reads.max_stale_s, 0).change(&Settings::default());
        session.change_settings(&bucket, change, SETUP_DEADLINE).await;
    }

    let key_sets = 0..=world.params.fault_time.as_millis() / world.params.key_period.as_millis();
    let paths = key_sets.flat_map(|key_set| keys(world, &bucket, key_set));
    let paths: Vec<ObjectPath> = paths.filter(|_| world.sim.percent(60)).collect();
    let put = async |path| {
        let size = *world.sim.pick(&[Size::Small, Size::Large, Size::Large]);
        match world.sim.percent(20) {
            true => operator.upload(0, path, Condition::Always).await,
            false => {
                operator
                    .put(0, path, size, Attributes::default(), Condition::Always)
                    .await
            }
        }
    };
    join_all(paths.iter().map(put)).await;
    bucket
}

/// Changes the versioning state of both buckets until the faults end.
pub(super) async fn change_versioning(workload: &Workload, buckets: &Buckets, until: Duration) {
    let (operator, world) = (Requester::new(OPERATOR, workload, WaitMode::Forever), &workload.world);
    let lock = async {
        if !workload.log.has_object_lock(&buckets.locked) {
            enable_object_lock(&operator, &buckets.locked, until).await;
        }
    };
    let alternate = async {
        world.sim.sleep_up_to(world.params.fault_time / 4).await;
        let states = [Versioning::Enabled, Versioning::Suspended].into_iter().cycle();
        for versioning in states.take_while(|_| world.sim.now() < until) {
            set_versioning(&operator, &buckets.plain, versioning, until).await;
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

/// Runs the lifecycle worker on every node, and restarts it after each crash.
pub(super) async fn apply_lifecycle(world: &World, until: Duration) {
    let work = async |node| {
        while let Some(remaining) = until.checked_sub(world.sim.now()) {
            let worker = world.cluster.send(node, Some(remaining), |store| async move {
                store.with_lifecycle_day(DAY_MS).run_lifecycle_worker().await;
                Ok(())
            });
            worker.await;
            world.sim.sleep(RETRY_DELAY).await;
        }
    };
    join_all((0..world.cluster.len()).map(work)).await;
}
