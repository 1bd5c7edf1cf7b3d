//! The ordinary client of the fault phase (see [`crate::simulation`]), which sends a random mix of requests.

use std::collections::BTreeMap;
use std::time::Duration;

use trellis_locks::Mutex;

use super::session::{ObjectPath, Session, Size, WaitMode};
use crate::history::{Condition, Outcome};
use crate::simulation::World;
use crate::simulation::config::forced::Choice;
use crate::simulation::config::profile::Pace;

/// The longest backoff after a request that failed or has an unknown outcome.
const BACKOFF_MAX: Duration = Duration::from_millis(200);

/// A client that sends one request at a time.
pub(crate) struct Client {
    pub(crate) session: Session,
    /// The ETag that the client last read under each key.
    last_etags: Mutex<BTreeMap<String, String>>,
}

impl Client {
    pub(crate) fn new(number: u32, world: &World) -> Self {
        Client { session: Session::new(number, world, WaitMode::MayAbandon), last_etags: Mutex::default() }
    }

    pub(crate) async fn run(self, until: Duration) {
        let sim = self.session.world.sim.clone();
        let think_time = self.session.world.params.think_time;
        while sim.now() < until {
            sim.sleep_up_to(think_time).await;
            let params = &self.session.world.params;
            if params.pace == Pace::Storm {
                self.send_storm_request().await;
            } else if params.deletes_buckets() && sim.percent(25) {
                self.session.use_transient_bucket(self.pick_node()).await;
            } else {
                self.send_random_request(self.pick_node()).await;
            }
        }
    }

    /// The node for the next request, usually the client's preferred one.
    fn pick_node(&self) -> usize {
        let sim = &self.session.world.sim;
        let nodes = self.session.world.cluster.len();
        if sim.percent(70) { self.session.number as usize % nodes } else { sim.below(nodes) }
    }

    async fn send_random_request(&self, node: usize) {
        let Some(bucket) = self.session.world.journal.main_bucket() else {
            return;
        };
        let path = |key: String| ObjectPath { bucket: bucket.clone(), key };
        let key_set = self.session.world.key_set();
        let number = self.session.world.sim.below(self.session.world.params.keys);
        let object = path(self.session.world.key(number));
        let copy_target = path(format!("{key_set:04}/copy-{number:02}"));
        let list_start = path(if self.session.world.sim.percent(50) { String::new() } else { object.key.clone() });
        let outcome = match self.session.world.sim.below(100) {
            0..30 => self.get(node, &object).await,
            30..48 => self.put(node, &object, Condition::Always).await,
            48..58 => self.put(node, &object, Condition::Absent).await,
            58..70 => {
                if self.session.world.sim.choose(Choice::ReadBeforeMatch, false) {
                    self.get(self.any_node(), &object).await;
                }
                self.put(node, &object, self.if_unchanged(&object)).await
            }
            70..72 => self.session.put_truncated(node, &object).await,
            72..78 => self.session.delete(node, &object, Condition::Always).await,
            78..81 => self.session.delete(node, &object, Condition::Present).await,
            81..85 => return self.session.copy(node, &object, &copy_target, Condition::Always).await,
            85..87 => self.get(node, &copy_target).await,
            87..92 => return self.session.upload(node, &object, self.random_create_condition()).await,
            92..96 if self.session.world.params.pace == Pace::Plenty => {
                let limit = self.session.world.sim.below(950) + 50;
                self.session.list_all_pages(node, &bucket, limit).await
            }
            _ => {
                let limit = self.session.world.sim.below(12) + 1;
                self.session.list(node, &list_start, &format!("{key_set:04}/"), limit).await
            }
        };
        if let Outcome::Unknown { .. } | Outcome::Failed { .. } = outcome {
            self.session.world.sim.sleep_up_to(BACKOFF_MAX).await;
        }
    }

    pub(crate) async fn get(&self, node: usize, path: &ObjectPath) -> Outcome {
        let outcome = self.session.get(node, path).await;
        if let Outcome::Found { value } = &outcome {
            let mut last_etags = self.last_etags.lock();
            last_etags.insert(path.name(), value.clone());
        }
        outcome
    }

    pub(crate) async fn put(&self, node: usize, path: &ObjectPath, condition: Condition) -> Outcome {
        let size = if self.session.world.sim.percent(30) { Size::Large } else { Size::Small };
        self.session.put(node, path, size, condition).await
    }

    /// `If-Match` with the last ETag that was read, or `If-None-Match: *` if none was.
    pub(super) fn if_unchanged(&self, path: &ObjectPath) -> Condition {
        let last_etags = self.last_etags.lock();
        last_etags.get(&path.name()).map_or(Condition::Absent, |value| Condition::Is(value.clone()))
    }

    fn random_create_condition(&self) -> Condition {
        if self.session.world.sim.percent(30) { Condition::Absent } else { Condition::Always }
    }
}
