//! The ordinary client of the fault phase, which sends a random mix of requests.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use super::session::{ObjectPath, Session, Size, WaitMode};
use crate::history::{Condition, Outcome};
use crate::simulation::World;
use crate::simulation::config::setup::FaultProfile;

/// The longest backoff after a request that failed or has an unknown outcome.
const BACK_OFF: Duration = Duration::from_millis(200);

/// A client that sends one request at a time.
pub(crate) struct Client {
    pub(crate) session: Session,
    /// The ETag that the client last read under each key.
    seen: Mutex<BTreeMap<String, String>>,
}

impl Client {
    pub(crate) fn new(number: u32, world: &World) -> Self {
        Client {
            session: Session::new(number, world, WaitMode::MayAbandon),
            seen: Mutex::default(),
        }
    }

    pub(crate) async fn run(self, until: Duration) {
        let (sim, think_time) = (self.session.world.sim.clone(), self.session.world.params.think_time);
        while sim.now() < until {
            sim.sleep_up_to(think_time).await;
            match self.session.world.params.profile {
                FaultProfile::Varied | FaultProfile::Plenty | FaultProfile::Decay if sim.percent(25) => {
                    self.session.use_transient_bucket(self.node()).await
                }
                FaultProfile::Varied
                | FaultProfile::Plenty
                | FaultProfile::Decay
                | FaultProfile::Versions
                | FaultProfile::K2v
                | FaultProfile::Shards
                | FaultProfile::Reads
                | FaultProfile::Dates
                | FaultProfile::Snapshots
                | FaultProfile::Uplinks => self.act(self.node()).await,
                FaultProfile::Storm => self.act_in_storm().await,
            }
        }
    }

    /// The node for the next request, usually the client's preferred one.
    fn node(&self) -> usize {
        let (sim, nodes) = (&self.session.world.sim, self.session.world.cluster.len());
        if sim.percent(70) {
            self.session.number as usize % nodes
        } else {
            sim.below(nodes)
        }
    }

    async fn act(&self, at: usize) {
        let Some(bucket) = self.session.world.journal.main_bucket() else {
            return;
        };
        let path = |key: String| ObjectPath {
            bucket: bucket.clone(),
            key,
        };
        let epoch = self.session.world.epoch();
        let number = self.session.world.sim.below(self.session.world.params.keys);
        let object = path(self.session.world.key(number));
        let copied = path(format!("{epoch:04}/copy-{number:02}"));
        let from = path(if self.session.world.sim.percent(50) {
            String::new()
        } else {
            object.key.clone()
        });
        let outcome = match self.session.world.sim.below(100) {
            0..30 => self.get(at, &object).await,
            30..48 => self.put(at, &object, Condition::Always).await,
            48..58 => self.put(at, &object, Condition::Absent).await,
            58..70 => self.put(at, &object, self.if_unchanged(&object)).await,
            70..72 => self.session.put_truncated(at, &object).await,
            72..78 => self.session.delete(at, &object, Condition::Always).await,
            78..81 => self.session.delete(at, &object, Condition::Present).await,
            81..85 => return self.session.copy(at, &object, &copied, Condition::Always).await,
            85..87 => self.get(at, &copied).await,
            87..92 => return self.session.upload(at, &object, self.sometimes_absent()).await,
            92..96 if self.session.world.params.profile == FaultProfile::Plenty => {
                let limit = self.session.world.sim.below(950) + 50;
                self.session.list_all_pages(at, &bucket, limit).await
            }
            _ => {
                let limit = self.session.world.sim.below(12) + 1;
                self.session.list(at, &from, &format!("{epoch:04}/"), limit).await
            }
        };
        if let Outcome::Unknown { .. } | Outcome::Failed { .. } = outcome {
            self.session.world.sim.sleep_up_to(BACK_OFF).await;
        }
    }

    pub(crate) async fn get(&self, at: usize, path: &ObjectPath) -> Outcome {
        let outcome = self.session.get(at, path).await;
        if let Outcome::Found { value } = &outcome {
            let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
            seen.insert(path.name(), value.clone());
        }
        outcome
    }

    pub(crate) async fn put(&self, at: usize, path: &ObjectPath, condition: Condition) -> Outcome {
        let size = if self.session.world.sim.percent(30) {
            Size::Large
        } else {
            Size::Small
        };
        self.session.put(at, path, size, condition).await
    }

    /// `If-Match` with the last ETag that was read, or `If-None-Match: *` if none was.
    pub(super) fn if_unchanged(&self, path: &ObjectPath) -> Condition {
        let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.get(&path.name())
            .map_or(Condition::Absent, |value| Condition::Is(value.clone()))
    }

    fn sometimes_absent(&self) -> Condition {
        if self.session.world.sim.percent(30) {
            Condition::Absent
        } else {
            Condition::Always
        }
    }
}
