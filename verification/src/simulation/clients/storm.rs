//! The client of the `storm` profile, which contends with all others for a few keys.

use futures_util::future::join_all;

use super::client::Client;
use super::session::{ObjectPath, Size};
use crate::history::{Condition, Outcome};

/// The number of roles. A client's number selects its role.
const ROLES: u32 = 6;

impl Client {
    /// Performs one action of the client's role, through a random node.
    pub(super) async fn act_in_storm(&self) {
        let world = &self.session.world;
        let Some(bucket) = world.journal.main_bucket() else {
            return;
        };
        let (at, epoch) = (self.any_node(), world.epoch());
        let number = world.sim.below(world.params.keys);
        let path = |key: String| ObjectPath {
            bucket: bucket.clone(),
            key,
        };
        let (object, copied) = (path(world.key(number)), path(format!("{epoch:04}/copy-{number:02}")));
        match self.session.number % ROLES {
            0..2 => self.change(at, &object, &copied).await,
            2..4 if world.sim.percent(80) => drop(self.get(at, &object).await),
            2..4 => drop(self.get(at, &copied).await),
            4 => {
                self.write_and_delete(at, &path(format!("{epoch:04}q/{number:02}")))
                    .await
            }
            _ => {
                self.list_everywhere(&path(String::new()), &format!("{epoch:04}q/"))
                    .await
            }
        }
    }

    fn any_node(&self) -> usize {
        let world = &self.session.world;
        world.sim.below(world.cluster.len())
    }

    /// Writes an object, and sometimes reads the result through all nodes concurrently.
    async fn change(&self, at: usize, object: &ObjectPath, copied: &ObjectPath) {
        let sim = &self.session.world.sim;
        let outcome = match sim.below(100) {
            0..12 => self.put(at, object, Condition::Always).await,
            12..38 => self.put(at, object, Condition::Absent).await,
            38..50 => self.put(at, object, self.if_unchanged(object)).await,
            50..68 => self.session.delete(at, object, Condition::Always).await,
            68..72 => self.session.delete(at, object, Condition::Present).await,
            72..97 => return self.copy_at_once(at, object, copied).await,
            _ => return self.session.upload(at, object, Condition::Always).await,
        };
        if outcome == Outcome::Refused || outcome == Outcome::Done && sim.percent(30) {
            self.read_everywhere(object).await;
        }
    }

    /// Writes an object with blocks and copies it immediately, before all replicas have received the blocks.
    async fn copy_at_once(&self, at: usize, object: &ObjectPath, copied: &ObjectPath) {
        let written = self.session.put(at, object, Size::Large, Condition::Always).await;
        if written == Outcome::Done {
            self.session
                .copy(self.any_node(), object, copied, Condition::Always)
                .await;
        }
    }

    async fn read_everywhere(&self, object: &ObjectPath) {
        let nodes = 0..self.session.world.cluster.len();
        join_all(nodes.map(|at| self.get(at, object))).await;
    }

    async fn list_everywhere(&self, start: &ObjectPath, prefix: &str) {
        let nodes = 0..self.session.world.cluster.len();
        join_all(nodes.map(|at| self.session.list(at, start, prefix, 100))).await;
    }

    /// Writes and deletes a key that is listed but never read, because a read would repair it.
    async fn write_and_delete(&self, at: usize, quiet: &ObjectPath) {
        self.session.put(at, quiet, Size::Small, Condition::Always).await;
        self.session.delete(self.any_node(), quiet, Condition::Always).await;
    }
}
