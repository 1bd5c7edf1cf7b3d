//! Thousands of keys that are there before any harm is done, and the way through all of them.

use futures_util::future::join_all;
use trellis_s3api::bucket::BucketInfo;

use super::session::{Manners, Session, Size, Spot};
use crate::history::{Condition, Outcome};
use crate::simulation::World;
use crate::simulation::records::journal::scope;

/// How many keys are written at a time.
const WRITERS: usize = 32;

/// Writes every key of the run once.
pub(crate) async fn fill(world: &World) {
    let Some(bucket) = world.journal.lasting() else { return };
    let session = &Session::new(world.shape.clients + 1, world, Manners::Patient);
    let write = |writer: usize| {
        let bucket = bucket.clone();
        async move {
            for number in (writer..world.shape.keys).step_by(WRITERS) {
                let (bucket, key) = (bucket.clone(), world.key(number));
                let at = number % world.cluster.len();
                session
                    .put(at, &Spot { bucket, key }, Size::Small, Condition::Always)
                    .await;
            }
        }
    };
    join_all((0..WRITERS).map(write)).await;
}

impl Session {
    /// All pages of a listing, each through the next node. Returns the last.
    pub(crate) async fn leaf_through(&self, at: usize, bucket: &BucketInfo, limit: usize) -> Outcome {
        let (mut at, nodes, bucket) = (at, self.world.cluster.len(), bucket.clone());
        let (scope, key) = (scope(&bucket), String::new());
        let mut from = Spot { bucket, key };
        loop {
            let page = self.list(at, &from, "", limit).await;
            let Outcome::Page { until: Some(until), .. } = &page else {
                return page;
            };
            self.world.tally.count("a listing had another page");
            from.key = until.strip_prefix(&scope).unwrap_or(until).to_owned();
            at = (at + 1) % nodes;
        }
    }
}
