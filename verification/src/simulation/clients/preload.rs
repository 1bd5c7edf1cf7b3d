//! Writes thousands of keys before the faults start, and lists them page by page.

use futures_util::future::join_all;
use trellis_s3api::bucket::BucketInfo;

use super::session::{ObjectPath, Session, Size, WaitMode};
use crate::history::{Condition, Outcome};
use crate::simulation::World;
use crate::simulation::records::journal::scope;

/// The number of concurrent writes.
const WRITERS: usize = 32;

/// Writes every key of the run once.
pub(crate) async fn fill(world: &World) {
    let Some(bucket) = world.journal.main_bucket() else {
        return;
    };
    let session = &Session::new(world.params.clients + 1, world, WaitMode::Forever);
    let write = |writer: usize| {
        let bucket = bucket.clone();
        async move {
            for number in (writer..world.params.keys).step_by(WRITERS) {
                let bucket = bucket.clone();
                let key = world.key(number);
                let node = number % world.cluster.len();
                session.put(node, &ObjectPath { bucket, key }, Size::Small, Condition::Always).await;
            }
        }
    };
    join_all((0..WRITERS).map(write)).await;
}

impl Session {
    /// Requests all pages of a listing, each through the next node. Returns the last page, or the first error.
    pub(crate) async fn list_all_pages(&self, node: usize, bucket: &BucketInfo, limit: usize) -> Outcome {
        let mut node = node;
        let nodes = self.world.cluster.len();
        let bucket = bucket.clone();
        let scope = scope(&bucket);
        let key = String::new();
        let mut from = ObjectPath { bucket, key };
        loop {
            let page = self.list(node, &from, "", limit).await;
            let Outcome::Page { until: Some(until), .. } = &page else {
                return page;
            };
            self.world.counters.count("a listing had another page");
            from.key = until.strip_prefix(&scope).unwrap_or(until).to_owned();
            node = (node + 1) % nodes;
        }
    }
}
