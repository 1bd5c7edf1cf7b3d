//! The memory of background work does not grow with the number of blocks.

use trellis_storage::BlockName;

use super::{NEW, SECOND, SEEK, Simulation, SlowCluster, block_body};

#[test]
fn rebuild_lists_only_a_few_pages_ahead_of_its_copies() {
    const BLOCKS: usize = 3000;
    const SOURCES: usize = 2;
    /// The listing restarts once, when the remaining owners are synced and the view changes.
    const AHEAD_MAX: usize = 2 * 1260;
    Simulation::run(1, |simulation| async move {
        let slow = SlowCluster::start(&simulation, 1).await;
        slow.put_blocks(0..BLOCKS).await;
        simulation.sleep(5 * SECOND).await;
        slow.cluster.nodes[NEW].durable.blocks.set_seek_time(SEEK);
        slow.replace_failed_node().await;
        let is_copied = async || {
            let listed = slow.cluster.pulled_totals().1 as usize / SOURCES;
            assert!(listed <= slow.files(NEW) + AHEAD_MAX, "{listed} references");
            slow.files(NEW) == BLOCKS
        };
        slow.wait_until("copying", is_copied).await;
    });
}

#[test]
fn excess_suspects_are_cleared_without_hiding_a_loss() {
    Simulation::run(1, |simulation| async move {
        let slow = SlowCluster::start(&simulation, 1).await;
        slow.put_blocks(0..100).await;
        slow.set_seek(SECOND);
        slow.wait_until("comparison", async || slow.is_in_sync(0)).await;
        let node = &slow.cluster.nodes[0];
        let store = node.coordinator.replica.block_store();
        let absent = |number: u32| BlockName(std::array::from_fn(|index| number.to_be_bytes()[index % 4]));
        let [noticed, read] = [0, 1].map(|number| BlockName::of(&block_body(number)));
        assert!(node.durable.blocks.lose(noticed) && node.durable.blocks.lose(read));
        assert!(store.suspect(noticed) && (0..1 << 18).all(|number| store.suspect(absent(number))));

        assert_eq!(slow.cluster.get(0, "1").await, Ok(block_body(1)));
        assert!(store.suspect(absent(0)));
        slow.wait_until("repair", async || slow.files(0) == 100).await;
    });
}
