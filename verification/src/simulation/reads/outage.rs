//! Cuts off one node while clients keep sending it [local reads](super).

use std::time::Duration;

use futures_util::future::join_all;

use super::Workload;
use super::buckets::{Bucket, Kind};
use super::client::{Client, Role};
use super::requests::{Read, Requester};
use crate::history::Condition;
use crate::simulation::World;
use crate::simulation::clients::session::{ObjectPath, Size};
use crate::simulation::config::params::LocalReads;
use crate::simulation::faults::inject;

/// The numbers of the additional clients, above those of all others.
const READER: u32 = 100;
const WRITER: u32 = 101;
/// The time allowed for the replicas' first anti-entropy comparison. The outage also lasts this much longer than a node
/// may serve reads without a quorum.
const MARGIN: Duration = Duration::from_secs(2);
/// The time in which a write reaches the node's replica.
const WRITE_DELAY: Duration = Duration::from_millis(100);

/// The approximate duration of [`run`].
pub(in crate::simulation) fn duration(reads: LocalReads) -> Duration {
    Duration::from_secs((reads.max_stale_s + reads.offline_s).into()) + 2 * MARGIN
}

pub(in crate::simulation) async fn run(workload: &Workload, reads: LocalReads) {
    let world = &workload.world;
    let sim = &workload.world.sim;
    let node = sim.below(world.cluster.len());
    let until = sim.now() + duration(reads);
    let reader = Client::new(READER, workload, Role::OfflineReader(node));
    let writer = Requester::new(WRITER, workload);
    let buckets = workload.buckets.iter().filter(|bucket| matches!(bucket.kind, Kind::Unversioned | Kind::Versioned));
    let outage = async {
        sim.sleep(MARGIN).await;
        join_all(buckets.clone().map(|bucket| put(&writer, node, bucket))).await;
        let coordinator = (node + 1) % world.cluster.len();
        let writes = join_all(buckets.clone().map(|bucket| put(&writer, coordinator, bucket)));
        let reads = buckets.clone().map(|bucket| read_minority_write(&writer, [node, coordinator], bucket));
        let heal = async {
            sim.sleep(until.saturating_sub(sim.now())).await;
            world.cluster.heal_links();
            world.journal.log_fault("the outage ends".to_owned());
        };
        let isolate = async {
            confine_writes(world, coordinator, node).await;
            inject::cut_off(world, node);
            tokio::join!(join_all(reads), heal);
        };
        tokio::join!(isolate, writes);
    };
    tokio::join!(Box::pin(outage), Box::pin(reader.run(until)));
}

/// For [`WRITE_DELAY`], lets the writes of `coordinator` reach only `node`. Its replies are lost too, because the
/// coordinator stores a value once another replica has accepted it.
async fn confine_writes(world: &World, coordinator: usize, node: usize) {
    let cluster = &world.cluster;
    let link = |other: usize| {
        if other == node {
            (cluster.peer(node), cluster.peer(coordinator))
        } else {
            (cluster.peer(coordinator), cluster.peer(other))
        }
    };
    let others = (0..cluster.len()).filter(|other| *other != coordinator);
    let links: Vec<_> = others.map(link).collect();
    for (from, to) in &links {
        cluster.network().cut(*from, *to);
    }
    world.sim.sleep(WRITE_DELAY).await;
    for (from, to) in &links {
        cluster.network().remove_cut(*from, *to);
    }
}

/// Reads a write that only the cut-off node holds, and then reads the key from a quorum. On keys that other clients
/// keep writing, a violation of claim L1 (a local read returns a chosen value) is rarely visible, because such a write
/// could have taken effect just before the next one.
async fn read_minority_write(requester: &Requester, [node, other]: [usize; 2], bucket: &Bucket) {
    let path = path(bucket);
    requester.read(node, bucket, &path, Read::Bounded).await;
    requester.read(other, bucket, &path, Read::Linearizable).await;
}

async fn put(requester: &Requester, node: usize, bucket: &Bucket) {
    let body = requester.session.body(Size::Small);
    requester.put(node, &path(bucket), body, Condition::Always).await;
}

fn path(bucket: &Bucket) -> ObjectPath {
    ObjectPath { bucket: bucket.info.clone(), key: "outage".to_owned() }
}
