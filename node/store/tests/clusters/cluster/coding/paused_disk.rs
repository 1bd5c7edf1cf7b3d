//! Conversions during which one owner's disk pauses, to test the guards that `spec` leaves to the node.
//!
//! A *cut* writes an owner's fragment beside its copy of a block, and a *trim* then deletes the copy.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Notify, Semaphore};
use trellis_env::Boxed;
use trellis_spec::peer::CallReply;
use trellis_spec::row::{Address, BlockReference, BucketId, Placement, VersionId};
use trellis_spec::share::Code;
use trellis_storage::{Block, BlockName, BlockNames, Blocks, BlocksError, MemoryBlocks, Urgency};

use super::super::slow_fetches::SECOND;
use super::super::start_node_with_blocks;
use super::{BLOCK_BYTES, Cluster, Simulation, content, limits};

/// The node whose disk pauses.
const PAUSED: usize = 2;
/// Far longer than a request takes that does not wait for the disk, and shorter than the timeout of a conversion.
const OBSERVATION_TIME: Duration = Duration::from_secs(5);

/// The step of a conversion in which the disk pauses.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Before the fragment is written.
    Cut,
    /// Before the copy is deleted.
    Trim,
}

/// A pause in the conversion of one block.
struct Pause {
    step: Step,
    block: BlockName,
    started: Notify,
    /// Has no permits, and is closed when the pause ends.
    ended: Semaphore,
}

impl Pause {
    async fn wait(&self) {
        self.started.notify_one();
        self.ended.acquire().await.unwrap_err();
    }

    fn end(&self) {
        self.ended.close();
    }
}

/// A block store that serves all other operations during a [`Pause`].
struct PausingBlocks {
    blocks: MemoryBlocks,
    pause: Arc<Pause>,
}

impl Blocks for PausingBlocks {
    fn name(&self, data: Bytes, urgency: Urgency) -> Boxed<'_, Result<Block, BlocksError>> {
        self.blocks.name(data, urgency)
    }

    fn put(&self, block: Block) -> Boxed<'_, Result<(), BlocksError>> {
        Box::pin(async move {
            if self.pause.step == Step::Cut && block.name() != self.pause.block {
                self.pause.wait().await;
            }
            self.blocks.put(block).await
        })
    }

    fn get(&self, name: BlockName) -> Boxed<'_, Result<Option<Bytes>, BlocksError>> {
        self.blocks.get(name)
    }

    fn has(&self, name: BlockName) -> Boxed<'_, Result<bool, BlocksError>> {
        self.blocks.has(name)
    }

    fn size(&self, name: BlockName) -> Boxed<'_, Result<Option<u64>, BlocksError>> {
        self.blocks.size(name)
    }

    fn remove(&self, name: BlockName) -> Boxed<'_, Result<(), BlocksError>> {
        Box::pin(async move {
            if self.pause.step == Step::Trim && name == self.pause.block {
                self.pause.wait().await;
            }
            self.blocks.remove(name).await
        })
    }

    fn list(&self, after: Option<BlockName>, limit: usize) -> Boxed<'_, Result<BlockNames, BlocksError>> {
        self.blocks.list(after, limit)
    }
}

/// An object of one block.
fn body() -> Bytes {
    content(1).slice(..BLOCK_BYTES)
}

/// Starts the conversion of [`body`] on three owners, and returns when the disk of [`PAUSED`] has paused in `step`.
async fn convert_until(simulation: &Simulation, step: Step) -> (Cluster, Arc<Pause>) {
    let mut cluster = Cluster::with_code(simulation, Code::TwoOne, 0, limits()).await;
    cluster.put(0, "object", &body()).await.unwrap();
    cluster.await_files(simulation, &body(), false).await;
    // No conversion starts while an owner is offline.
    cluster.nodes[PAUSED].process.crash();
    cluster.set_coded(true).await;
    let pause =
        Arc::new(Pause { step, block: BlockName::of(&body()), started: Notify::new(), ended: Semaphore::new(0) });
    let wrap = |blocks: MemoryBlocks| -> Arc<dyn Blocks> {
        let pause = pause.clone();
        Arc::new(PausingBlocks { blocks, pause })
    };
    let old = &cluster.nodes[PAUSED];
    let process = old.process.restart();
    let env = process.env();
    cluster.nodes[PAUSED] = start_node_with_blocks(&cluster.world, process, &old.member, old.durable.clone(), wrap);
    let started = env.timeout(200 * SECOND, pause.started.notified()).await;
    assert!(started.is_ok(), "the conversion did not reach the step");
    (cluster, pause)
}

/// Detects `Flaw::CutUnsynced` in the node.
#[test]
fn no_copy_is_trimmed_while_one_owner_is_still_writing_its_fragment() {
    Simulation::run(1, |simulation| async move {
        let (cluster, pause) = convert_until(&simulation, Step::Cut).await;
        simulation.sleep(OBSERVATION_TIME).await;
        for (index, node) in cluster.nodes.iter().enumerate() {
            assert!(node.durable.blocks.has(pause.block), "node {index} has no copy");
        }
        pause.end();
        cluster.await_files(&simulation, &body(), true).await;
    });
}

/// Detects `Flaw::TrimUnlocked` in the node.
#[test]
fn reference_that_arrives_during_a_trim_is_not_acknowledged_with_the_trimmed_copy() {
    Simulation::run(2, |simulation| async move {
        let (cluster, pause) = convert_until(&simulation, Step::Trim).await;
        let node = &cluster.nodes[PAUSED];
        let env = node.process.env();
        let partition = node.coordinator.partition_of(&Placement::Block(pause.block));
        let reference = BlockReference {
            block: pause.block,
            owner: Address::bucket(BucketId([1; 16])),
            version: VersionId([1; 16]),
            until: 0,
        };
        let block_store = node.coordinator.replica.block_store();
        let mut reply = pin!(block_store.store(partition, reference, None));
        let early_reply = env.timeout(OBSERVATION_TIME, reply.as_mut()).await.ok();
        assert!(early_reply.is_none(), "{early_reply:?}");
        pause.end();
        assert_eq!(reply.await.unwrap(), CallReply::NeedData);
    });
}

/// Detects `Flaw::SyncUnlocked` in the node.
#[test]
fn owner_is_not_synced_for_a_layout_without_a_code_while_it_trims_its_copy() {
    Simulation::run(3, |simulation| async move {
        let (cluster, pause) = convert_until(&simulation, Step::Trim).await;
        let layout = cluster.layout_on(&[0, 1, 2], |requirements| requirements.set_code(None));
        let version = layout.version;
        let partition = layout.block_partition_of(&pause.block.0);
        cluster.decide_layout(layout).await;
        // Long enough for a sync that does not wait for the trim.
        simulation.sleep(60 * SECOND).await;
        let node = &cluster.nodes[PAUSED];
        let layouts = node.coordinator.layouts().now();
        assert_eq!(layouts.newest(), version);
        assert!(layouts.synced(partition, node.member.id) < version);
        pause.end();
        cluster.await_transition(&simulation, 0).await;
        cluster.await_files(&simulation, &body(), false).await;
    });
}
