//! A single node is started by mistake on an older copy of its rows, with its current blocks.
//!
//! It has no peer that could reject it, and no row or reference for its newer blocks. Those must survive its collector
//! and a scrub, so that nothing is lost once the right rows return.

use super::{Objects, STATUS_EXCHANGE_TIME, let_collectors_run, verify_progress};
use crate::simulation::World;
use crate::simulation::slot::Machine;

const NODE: usize = 0;
const OBJECTS: usize = 4;
const SCRUBS: usize = 2;

pub(super) async fn run(world: &World) -> Result<(), String> {
    let cluster = &world.cluster;
    // The older rows must have no garbage. Its blocks may be gone, or in use again, which those rows cannot show.
    verify_progress(world).await?;
    let objects = Objects::create(world).await?;
    let mut keys = objects.write("old", OBJECTS).await?;
    let older = cluster.snapshot(NODE);
    keys.extend(objects.write("new", OBJECTS).await?);

    cluster.node(NODE).crash();
    let current = cluster.snapshot(NODE);
    let start_on = |machine: Machine| {
        let blocks = cluster.block_disk(NODE);
        cluster.restore(NODE, Machine { blocks, ..machine });
        cluster.start(NODE);
    };
    world.journal.log_fault("the node starts on older rows".to_owned());
    cluster.removals().set_rows_aside(cluster.id(NODE));
    start_on(older);
    for _ in 0..SCRUBS {
        world.sim.sleep(STATUS_EXCHANGE_TIME).await;
        cluster.request_repairs(NODE);
        let_collectors_run(world).await;
    }

    world.journal.log_fault("the node gets its rows back".to_owned());
    start_on(current);
    cluster.removals().return_rows();
    world.counters.count("collection: a single node ran on older rows");
    objects.verify(&keys).await
}
