//! The client of the [`storm` profile](crate::simulation::FaultProfile::Storm), which contends with all others for a
//! few keys.

use futures_util::future::join_all;

use super::client::Client;
use super::session::{ObjectPath, Size};
use crate::history::{Condition, Outcome};

/// The number of roles. A client's number selects its role: two roles write, two read, one writes and deletes keys that
/// are never read, and one lists those keys.
const ROLES: u32 = 6;

impl Client {
    /// Performs one action of the client's role, through a random node.
    pub(super) async fn send_storm_request(&self) {
        let world = &self.session.world;
        let Some(bucket) = world.journal.main_bucket() else {
            return;
        };
        let node = self.any_node();
        let key_set = world.key_set();
        let number = world.sim.below(world.params.keys);
        let path = |key: String| ObjectPath { bucket: bucket.clone(), key };
        let object = path(world.key(number));
        let copy_target = path(format!("{key_set:04}/copy-{number:02}"));
        match self.session.number % ROLES {
            0..2 => self.write_object(node, &object, &copy_target).await,
            2..4 if world.sim.percent(80) => drop(self.get(node, &object).await),
            2..4 => drop(self.get(node, &copy_target).await),
            4 => self.write_and_delete(node, &path(format!("{key_set:04}q/{number:02}"))).await,
            _ => self.list_everywhere(&path(String::new()), &format!("{key_set:04}q/")).await,
        }
    }

    pub(super) fn any_node(&self) -> usize {
        let world = &self.session.world;
        world.sim.below(world.cluster.len())
    }

    /// Writes an object, and sometimes reads the result through all nodes concurrently.
    async fn write_object(&self, node: usize, object: &ObjectPath, copy_target: &ObjectPath) {
        let sim = &self.session.world.sim;
        let outcome = match sim.below(100) {
            0..12 => self.put(node, object, Condition::Always).await,
            12..38 => self.put(node, object, Condition::Absent).await,
            38..50 => self.put(node, object, self.if_unchanged(object)).await,
            50..68 => self.session.delete(node, object, Condition::Always).await,
            68..72 => self.session.delete(node, object, Condition::Present).await,
            72..97 => return self.write_and_copy(node, object, copy_target).await,
            _ => return self.session.upload(node, object, Condition::Always).await,
        };
        if outcome == Outcome::Refused || outcome == Outcome::Done && sim.percent(30) {
            self.read_everywhere(object).await;
        }
    }

    /// Writes an object with blocks and copies it immediately, before all replicas have received the blocks.
    async fn write_and_copy(&self, node: usize, object: &ObjectPath, copy_target: &ObjectPath) {
        let outcome = self.session.put(node, object, Size::Large, Condition::Always).await;
        if outcome == Outcome::Done {
            self.session.copy(self.any_node(), object, copy_target, Condition::Always).await;
        }
    }

    async fn read_everywhere(&self, object: &ObjectPath) {
        let nodes = 0..self.session.world.cluster.len();
        join_all(nodes.map(|node| self.get(node, object))).await;
    }

    async fn list_everywhere(&self, start: &ObjectPath, prefix: &str) {
        let nodes = 0..self.session.world.cluster.len();
        join_all(nodes.map(|node| self.session.list(node, start, prefix, 100))).await;
    }

    /// Writes and deletes a key that is listed but never read, because a read would repair it.
    async fn write_and_delete(&self, node: usize, unread_key: &ObjectPath) {
        self.session.put(node, unread_key, Size::Small, Condition::Always).await;
        self.session.delete(self.any_node(), unread_key, Condition::Always).await;
    }
}
