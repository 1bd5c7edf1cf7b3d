//! A client of the [workload for local reads](super), which sends random requests while faults are injected.

use std::time::Duration;

use super::Workload;
use super::buckets::{Bucket, Kind, addressed_body};
use super::requests::{Read, Requester};
use crate::history::{Condition, Outcome};
use crate::simulation::clients::session::{ObjectPath, Size};
use crate::simulation::{Feature, World};

const BACKOFF_MAX: Duration = Duration::from_millis(200);
/// The longest pause of a client that only reads.
const READER_PAUSE_MAX: Duration = Duration::from_millis(100);

pub(super) struct Client {
    requester: Requester,
    world: World,
    buckets: Vec<Bucket>,
    role: Role,
}

/// The requests that a client sends.
#[derive(Clone, Copy)]
pub(super) enum Role {
    /// All kinds, through random nodes.
    Writer,
    /// Reads that may be local, through one node.
    Reader(usize),
    /// Only reads that this node may serve offline. Any other request would wait for a quorum.
    OfflineReader(usize),
}

impl Client {
    pub(super) fn new(number: u32, workload: &Workload, role: Role) -> Self {
        let mut buckets = workload.buckets.clone();
        buckets.retain(|bucket| bucket.consistency.offline_s > 0 || !matches!(role, Role::OfflineReader(_)));
        Client { requester: Requester::new(number, workload), world: workload.world.clone(), buckets, role }
    }

    pub(super) async fn run(self, until: Duration) {
        let sim = &self.world.sim;
        while sim.now() < until {
            let bucket = sim.pick(&self.buckets);
            let outcome = match self.role {
                Role::Reader(node) | Role::OfflineReader(node) => {
                    sim.sleep_up_to(READER_PAUSE_MAX).await;
                    self.read_locally(node, bucket).await
                }
                Role::Writer => {
                    sim.sleep_up_to(self.world.params.think_time).await;
                    self.send_random_request(bucket).await
                }
            };
            if let Outcome::Unknown { .. } | Outcome::Failed { .. } = outcome {
                sim.sleep_up_to(BACKOFF_MAX).await;
            }
        }
    }

    async fn send_random_request(&self, bucket: &Bucket) -> Outcome {
        let sim = &self.world.sim;
        let requester = &self.requester;
        let node = self.random_node();
        let path = bucket.current_key(&self.world);
        if let Kind::ContentAddressed(addressing) = bucket.kind {
            return match sim.below(100) {
                0..25 => {
                    let body = addressed_body(&self.world, &path);
                    requester.put(node, &path, body, Condition::Always).await
                }
                25..35 if addressing.allow_delete => requester.delete(node, &path, Condition::Always).await,
                35..55 => requester.read(node, bucket, &path, Read::Linearizable).await,
                _ => self.read_locally(node, bucket).await,
            };
        }
        let has_read_modes = self.world.params.has(Feature::ReadModes);
        let outcome = match sim.below(100) {
            0..20 if has_read_modes => return self.read_locally(node, bucket).await,
            0..30 if self.world.params.has(Feature::Search) => return requester.search(node, &path).await,
            0..55 => requester.read(node, bucket, &path, Read::Linearizable).await,
            55..87 => {
                let outcome = self.put(node, &path).await;
                if outcome == Outcome::Done && bucket.kind == Kind::Versioned {
                    self.world.journal.record_use(Feature::Versions, &bucket.info);
                }
                outcome
            }
            87..97 => {
                let condition = sim.pick(&[Condition::Always, Condition::Present]).clone();
                requester.delete(node, &path, condition).await
            }
            _ => requester.change_tags(node, &path).await,
        };
        // Another replica is most likely to lag right after a write.
        if has_read_modes && sim.percent(50) {
            requester.read(self.random_node(), bucket, &path, Read::Session).await
        } else {
            outcome
        }
    }

    async fn put(&self, node: usize, path: &ObjectPath) -> Outcome {
        let sim = &self.world.sim;
        let condition = match (sim.below(100), self.requester.last_value(path)) {
            (0..50, _) => Condition::Always,
            (50..80, Some(value)) => Condition::Is(value),
            _ => Condition::Absent,
        };
        let size = *sim.pick(&[Size::Small, Size::Small, Size::Small, Size::Large]);
        let body = self.requester.session.body(size);
        self.requester.put(node, path, body, condition).await
    }

    async fn read_locally(&self, node: usize, bucket: &Bucket) -> Outcome {
        let sim = &self.world.sim;
        let path = if sim.percent(80) { bucket.current_key(&self.world) } else { bucket.earlier_key(&self.world) };
        let read = match self.role {
            _ if matches!(bucket.kind, Kind::ContentAddressed(_)) => Read::ContentAddressed,
            Role::Writer | Role::Reader(_) => *sim.pick(&[Read::Bounded, Read::Bounded, Read::Session]),
            Role::OfflineReader(_) => Read::Bounded,
        };
        self.requester.read(node, bucket, &path, read).await
    }

    fn random_node(&self) -> usize {
        self.world.sim.below(self.world.cluster.len())
    }
}
