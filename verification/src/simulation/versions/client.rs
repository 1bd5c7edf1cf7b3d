//! A client of the [versioned workload](super), which sends random requests while faults are injected.

use std::time::Duration;

use trellis_s3api::object::Timestamp;
use trellis_s3api::object::lock::{Bypass, Lock, LockChange, Mode, Retention};

use super::buckets::{self, Buckets};
use super::{Requester, Workload};
use crate::history::Condition;
use crate::history::versions::{Attributes, Content, Id, Outcome};
use crate::simulation::clients::session::{ObjectPath, Size, WaitMode};
use crate::simulation::config::forced::Choice;
use crate::simulation::lifecycle::EXPIRING;
use crate::simulation::{Feature, World};

const BACKOFF_MAX: Duration = Duration::from_millis(200);
/// Retention periods that expire during a run, and one that outlasts every clock error.
const RETENTIONS_MS: [u64; 4] = [500, 2_000, 10_000, 3 * 60 * 60 * 1000];
/// The number of recent responses from which a client picks a version.
const RECENT_RESPONSES: usize = 6;

pub(super) struct Client {
    requester: Requester,
    world: World,
    buckets: Buckets,
    started: Duration,
}

impl Client {
    pub(super) fn new(number: u32, workload: &Workload) -> Self {
        Client {
            requester: workload.requester(number, WaitMode::MayAbandon),
            world: workload.world.clone(),
            buckets: workload.buckets.clone(),
            started: workload.started,
        }
    }

    pub(super) async fn run(self, until: Duration) {
        let sim = &self.world.sim;
        while sim.now() < until {
            sim.sleep_up_to(self.world.params.think_time).await;
            if let Outcome::Unknown(_) | Outcome::Failed = self.send_random_request().await {
                sim.sleep_up_to(BACKOFF_MAX).await;
            }
        }
    }

    async fn send_random_request(&self) -> Outcome {
        let world = &self.world;
        let sim = &self.world.sim;
        let requester = &self.requester;
        let node = sim.below(world.cluster.len());
        let bucket = *sim.pick(&self.buckets.all());
        let latest = buckets::current_key_set(world, self.started);
        let key_set = if sim.percent(85) { latest } else { sim.between(0, u64::try_from(latest).unwrap_or(0)).into() };
        let paths = buckets::keys(world, bucket, key_set);
        let path = sim.pick(&paths);
        let has_lock = self.buckets.locked.as_ref().is_some_and(|locked| locked.id == bucket.id);
        let id = self.version(path);
        match sim.below(100) {
            0..26 => {
                let size = *sim.pick(&[Size::Small, Size::Small, Size::Large]);
                requester.put(node, path, size, self.attributes(path), self.condition(path)).await
            }
            26..30 => requester.upload(node, path, self.condition(path)).await,
            30..35 => {
                let condition = if sim.percent(30) { Condition::Present } else { Condition::Always };
                requester.create_marker(node, path, condition).await
            }
            35..41 => {
                let restored = requester.restore(node, path, id, self.condition(path)).await;
                if matches!(restored, Outcome::Written(new, _) if new != id) && sim.percent(50) {
                    return requester.delete(node, path, id, self.bypass()).await;
                }
                restored
            }
            41..55 => requester.delete(node, path, id, self.bypass()).await,
            55..59 => requester.set_tags(node, path, id, self.tags()).await,
            59..69 if has_lock => {
                let change = match sim.below(10) {
                    0..4 => LockChange::LegalHold(sim.percent(50)),
                    4 => LockChange::Retention(None, self.bypass()),
                    _ => LockChange::Retention(Some(self.retention()), self.bypass()),
                };
                requester.change_lock(node, path, id, change).await
            }
            59..80 => match world.params.local_reads.filter(|_| sim.percent(75)) {
                Some(reads) => {
                    let max_stale = Duration::from_secs(reads.max_stale_s.into());
                    requester.get_bounded(node, path, max_stale).await
                }
                None => requester.get(node, path, None).await,
            },
            80..90 => requester.get(node, path, Some(id)).await,
            roll => {
                let prefix = if path.key.starts_with(EXPIRING) { path.key.clone() } else { format!("{key_set:02}/") };
                let limit = *sim.pick(&[1, 3, 7, 1000]);
                let is_complete = match roll {
                    90..95 if world.params.has(Feature::Search) && sim.percent(70) => {
                        requester.search(node, &paths, &prefix, limit).await
                    }
                    90..94 => requester.list_objects(node, &paths, &prefix, limit).await,
                    _ => requester.list_versions(node, &paths, &prefix, limit.max(3)).await.is_some(),
                };
                if is_complete { Outcome::Done } else { Outcome::Failed }
            }
        }
    }

    /// A version that any client has seen recently, which may have been deleted since.
    fn version(&self, path: &ObjectPath) -> Id {
        let sim = &self.world.sim;
        let recent_versions = self.requester.log.recent_versions(path, RECENT_RESPONSES);
        match recent_versions.first() {
            _ if sim.choose(Choice::NullVersion, false) => Id::Null,
            Some((latest, _)) if sim.percent(40) => *latest,
            Some(_) if sim.percent(85) => sim.pick(&recent_versions).0,
            Some(_) | None => Id::Null,
        }
    }

    fn condition(&self, path: &ObjectPath) -> Condition {
        let latest_version = self.requester.log.recent_versions(path, 1).into_iter().next();
        match (self.world.sim.below(100), latest_version) {
            (0..60, _) => Condition::Always,
            (60..90, Some((_, Some(Content::Object(etag))))) => Condition::Is(etag),
            _ => Condition::Absent,
        }
    }

    fn attributes(&self, path: &ObjectPath) -> Attributes {
        let sim = &self.world.sim;
        let log = &self.requester.log;
        // The S3 server accepts a lock only in a bucket with Object Lock.
        let is_locked = log.has_object_lock(&path.bucket) && sim.decide(Choice::LockedWrite, 25);
        Attributes {
            tags: sim.percent(30).then(|| self.tags()),
            lock: Lock { retention: is_locked.then(|| self.retention()), legal_hold: is_locked && sim.percent(20) },
        }
    }

    fn tags(&self) -> String {
        format!("at={}", self.requester.log.now())
    }

    fn retention(&self) -> Retention {
        let sim = &self.world.sim;
        let now_ms = self.world.cluster.correct_time_us() / 1000;
        Retention {
            mode: *sim.pick(&[Mode::Governance, Mode::Compliance]),
            until: Timestamp::from_ms(now_ms + sim.choose(Choice::RetentionMs, *sim.pick(&RETENTIONS_MS))),
        }
    }

    fn bypass(&self) -> Bypass {
        *self.world.sim.pick(&[Bypass::None, Bypass::Governance])
    }
}
