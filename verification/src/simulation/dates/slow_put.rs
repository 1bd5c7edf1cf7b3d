//! A PUT that stores its first blocks before the faults, and finishes after them. Until then no row (metadata record)
//! refers to its blocks (stored chunks), so only the upload's deadline protects them from garbage collection.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use tokio::sync::Notify;
use trellis_s3api::body::{Body, stream_of};
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::object::ObjectKey;
use trellis_s3api::store::{GetObject, ObjectStore, PutObject};

use super::canaries::{Canaries, origin};
use super::fail_early_deletion;
use crate::allowances::Allowance;
use crate::simulation::World;
use crate::simulation::clients::session::download;
use crate::simulation::cluster::Response;

/// The time in which the first blocks are stored, and no fault is injected.
pub(crate) const HEAD_START: Duration = Duration::from_secs(1);
/// The shortest upload deadline with which the PUT must succeed. A shorter one may pass during the faults.
const DEADLINE_MIN_S: u64 = 600;

pub(super) struct SlowPut {
    world: World,
    bucket: BucketInfo,
    node: usize,
    body: Bytes,
    started: Duration,
    resumed: Arc<Notify>,
}

impl SlowPut {
    pub(super) fn new(world: &World, canaries: &Canaries) -> Self {
        let size = 3 * world.params.limits.block_bytes;
        SlowPut {
            world: world.clone(),
            bucket: canaries.plain.clone(),
            node: world.sim.below(world.cluster.len()),
            body: (0..251).cycle().take(size).collect::<Vec<u8>>().into(),
            started: world.sim.now(),
            resumed: Arc::default(),
        }
    }

    /// Sends the body, except that its last byte waits for [`SlowPut::resume`].
    pub(super) async fn send(&self) -> Response<()> {
        let bucket = self.bucket.clone();
        let resumed = self.resumed.clone();
        let size = self.body.len();
        let head = self.body.slice(..size - 1);
        let tail = self.body.slice(size - 1..);
        let tail = stream::once(async move {
            resumed.notified().await;
            Ok(tail)
        });
        let body = Body::from_stream(Box::pin(stream_of([head]).chain(tail)), size as u64);
        let response = self.world.cluster.send(self.node, None, |store| async move {
            let origin = origin();
            let key = key();
            let put = store.put_object(&origin, &bucket, &key, PutObject::default(), body);
            put.await.map(drop)
        });
        response.await
    }

    pub(super) fn resume(&self) {
        self.resumed.notify_one();
    }

    /// Checks the outcome of the PUT. It may fail only if its node had a fault, or if its deadline is short.
    pub(super) async fn verify(&self, outcome: Response<()>) {
        let world = &self.world;
        let bucket = self.bucket.clone();
        let had_fault = world.cluster.outages().has_impaired_process(self.node, self.started);
        let may_fail = had_fault || world.params.limits.upload_timeout_min_s < DEADLINE_MIN_S;
        match outcome {
            Response::Received(Ok(())) => {}
            Response::Received(Err(error)) if !may_fail => {
                let problem = format!("the key of a slow PUT is not writable with correct clocks: {error}");
                return world.journal.fail(problem);
            }
            Response::Received(Err(_)) => return world.counters.allow(Allowance::WriteAfterWrongDate),
            Response::NotSent | Response::Crashed | Response::Abandoned => return,
        }
        let read = world.cluster.send(self.node, None, |store| async move {
            download(&store, store.get_object(GetObject::current(&bucket, &key())).await.result?).await
        });
        match read.await {
            Response::Received(Ok((_, bytes))) if bytes == self.body => {
                world.counters.count("dates: a slow PUT succeeded")
            }
            Response::Received(_) | Response::NotSent | Response::Crashed | Response::Abandoned => {
                fail_early_deletion(world, "the object of a slow PUT, or its blocks");
            }
        }
    }
}

fn key() -> ObjectKey {
    ObjectKey::parse("slow".to_owned()).expect("the key is short")
}
