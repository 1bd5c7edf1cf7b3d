//! Races between the insertion of a [K2V item](crate::k2v) and the deletion of its bucket. At most one of them may be
//! acknowledged (claim C12 in docs/design/claims.md).

use std::time::Duration;

use bytes::Bytes;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::items::{ItemKey, ItemStore, ItemWrite};

use crate::simulation::World;
use crate::simulation::clients::session::{Session, WaitMode};
use crate::simulation::clients::transient::bucket_name;
use crate::simulation::cluster::Response;
use crate::simulation::config::forced::Choice;
use crate::simulation::faults::cuts::Change;

const PAUSE_MAX: Duration = Duration::from_secs(1);
/// About the number of sequential flushes in the deletion of a bucket.
const DELETION_FLUSHES: u32 = 6;

pub(super) async fn race_repeatedly(world: &World, until: Duration) {
    let session = Session::new(0, world, WaitMode::MayAbandon);
    for number in (0..).take_while(|_| world.sim.now() < until) {
        world.sim.sleep_up_to(PAUSE_MAX).await;
        let name = bucket_name(&format!("race-{number}"));
        let origin = session.origin(None);
        let created =
            session.send(random_node(world), |store| async move { store.create_bucket(&origin, &name, None).await });
        if let Response::Received(Ok(bucket)) = created.await {
            race(&session, &bucket).await;
        }
    }
}

async fn race(session: &Session, bucket: &BucketInfo) {
    let world = &session.world;
    // The first write prepares a bucket for items. Usually that happens here, and otherwise during the race.
    if world.sim.percent(70) {
        write(session, bucket, None).await;
    }
    let insert = async {
        world.sim.sleep_up_to(DELETION_FLUSHES * world.params.flush).await;
        write(session, bucket, Some(Bytes::from_static(b"live"))).await
    };
    let delete = async {
        let sim = &world.sim;
        let delay = world.sim.up_to(world.params.flush);
        sim.sleep(sim.choose_duration(Choice::DeletionDelayMs, delay)).await;
        let origin = session.origin(None);
        let bucket = bucket.clone();
        let node = random_node(world);
        let _exposure = session.expose(Change::DeleteBucket, node);
        let deleted = session.send(node, |store| async move { store.delete_bucket(&origin, &bucket).await });
        deleted.await
    };
    match tokio::join!(insert, delete) {
        (true, Response::Received(Ok(()))) => {
            let name = &bucket.name;
            world.journal.fail(format!("{name} was deleted, although an item in it was acknowledged"));
        }
        (false, Response::Received(Ok(()))) => world.counters.count("k2v: a bucket's deletion prevented an insert"),
        (true, Response::Received(Err(StoreError::BucketNotEmpty))) => {
            world.counters.count("k2v: an insert prevented a bucket's deletion");
        }
        _ => {}
    }
}

/// Writes a random item, and returns whether the write was acknowledged.
async fn write(session: &Session, bucket: &BucketInfo, value: Option<Bytes>) -> bool {
    let world = &session.world;
    let bucket = bucket.clone();
    let key = ItemKey { partition: world.sim.below(100).to_string(), sort: "item".to_owned() };
    let writes = vec![ItemWrite { key, token: None, value }];
    let node = random_node(world);
    let _exposure = session.expose(Change::Items, node);
    let response = session.send(node, |store| async move { store.write_items(&bucket, writes).await });
    matches!(response.await, Response::Received(Ok(())))
}

fn random_node(world: &World) -> usize {
    world.sim.below(world.cluster.len())
}
