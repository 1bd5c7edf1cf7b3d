//! Every job finishes beside client requests, and its lookups are proportional to its blocks.
//!
//! Run the tests with `--no-capture` to see the figures.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use trellis_cluster::{Collector, report_losses};
use trellis_env::Boxed;
use trellis_env::seeded::{self, Bug, Defects, NodeFlaw};
use trellis_locks::Mutex;
use trellis_spec::share::Code;
use trellis_storage::{Block, BlockName, BlockNames, Blocks, BlocksError, MemoryBlocks, Urgency};

use super::super::start_node_with_blocks;
use super::{FAILED, NEW, SECOND, SEEK, Simulation, SlowCluster, block_body};

const PARTITIONS: u32 = 4;
/// The lookups for one page of each partition take longer than a request may.
const MANY_BLOCKS: usize = 2000;

/// The cost of one job.
#[derive(Debug)]
struct Cost {
    job: &'static str,
    elapsed: Duration,
    /// The accesses to the block files of each node.
    lookups: Vec<f64>,
    failed_requests: usize,
}

/// A block store with a second disk, to which the scrub must move every block.
struct Draining {
    blocks: MemoryBlocks,
    moved: Arc<Mutex<BTreeSet<BlockName>>>,
}

impl Blocks for Draining {
    fn name(&self, data: Bytes, urgency: Urgency) -> Boxed<'_, Result<Block, BlocksError>> {
        self.blocks.name(data, urgency)
    }

    fn put(&self, block: Block) -> Boxed<'_, Result<(), BlocksError>> {
        self.blocks.put(block)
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
        self.blocks.remove(name)
    }

    fn list(&self, after: Option<BlockName>, limit: usize) -> Boxed<'_, Result<BlockNames, BlocksError>> {
        self.blocks.list(after, limit)
    }

    fn is_spread(&self) -> bool {
        true
    }

    fn rebalance(&self, name: BlockName) -> Boxed<'_, Result<(), BlocksError>> {
        Box::pin(async move {
            let is_new = self.moved.lock().insert(name);
            if is_new && let Some(data) = self.blocks.get(name).await? {
                self.blocks.remove(name).await?;
                self.blocks.put(Block::verified(name, data)).await?;
            }
            Ok(())
        })
    }
}

impl SlowCluster {
    /// A cluster with this many blocks and as many inline objects, whose disks have just become slow.
    async fn filled(simulation: &Simulation, blocks: usize, seek: Duration) -> Self {
        let slow = SlowCluster::start(simulation, PARTITIONS).await;
        slow.put_blocks(0..blocks).await;
        slow.put_inline(0..blocks).await;
        simulation.sleep(5 * SECOND).await;
        slow.set_seek(seek);
        slow
    }

    /// Runs `work` beside a client that writes and reads an inline object, and reads a block unless all are lost.
    async fn measure(&self, job: &'static str, work: impl Future<Output = ()>) -> Cost {
        let busy_times = || Vec::from_iter(self.cluster.nodes.iter().map(|node| node.durable.blocks.busy_time()));
        let started = self.simulation.now();
        let busy_before = busy_times();
        let is_finished = Cell::new(false);
        let client = async {
            let mut failures = 0;
            while !is_finished.get() {
                let body = Bytes::from(self.simulation.now().as_millis().to_string());
                let is_written = self.cluster.put(0, "client", &body).await.is_ok();
                failures += usize::from(!is_written || self.cluster.get(1, "client").await != Ok(body));
                if self.files(0) > 0 {
                    failures += usize::from(self.cluster.get(1, "0").await != Ok(block_body(0)));
                }
                self.simulation.sleep(SECOND * 3 / 4).await;
            }
            failures
        };
        let work = async {
            work.await;
            is_finished.set(true);
        };
        let (failed_requests, ()) = join(client, work).await;
        let busy = busy_times().into_iter().zip(busy_before).map(|(now, before)| now - before);
        Cost {
            job,
            elapsed: self.simulation.now() - started,
            lookups: busy.map(|busy| busy.div_duration_f64(self.seek.get())).collect(),
            failed_requests,
        }
    }

    async fn measure_until(&self, job: &'static str, is_done: impl AsyncFn() -> bool) -> Cost {
        self.measure(job, self.wait_until(job, is_done)).await
    }

    async fn rebuild(&self, blocks: usize) -> Cost {
        self.replace_failed_node().await;
        let is_rebuilt = async || self.files(NEW) == blocks && self.cluster.is_synced(NEW);
        self.measure_until("rebuild", is_rebuilt).await
    }

    async fn hand_over(&mut self) -> Cost {
        self.restart(FAILED);
        let is_empty = async || self.files(FAILED) == 0 && self.cluster.stored_epoch_count(FAILED) == 0;
        self.measure_until("handover", is_empty).await
    }

    async fn repair_emptied_disk(&self, blocks: usize) -> Cost {
        self.lose_all_blocks(NEW);
        let is_repaired = async || self.files(NEW) == blocks && self.is_in_sync(NEW);
        self.measure_until("comparison", is_repaired).await
    }

    /// The new node misses half as many objects as it has.
    async fn catch_up(&mut self, blocks: usize) -> Cost {
        let seek = self.seek.get();
        let missed = blocks..blocks + blocks / 2;
        self.cluster.nodes[NEW].process.crash();
        self.set_seek(Duration::ZERO);
        self.put_blocks(missed.clone()).await;
        self.put_inline(missed.clone()).await;
        self.simulation.sleep(15 * SECOND).await;
        self.set_seek(seek);
        self.restart(NEW);
        let has_caught_up = async || self.files(NEW) == missed.end && self.is_in_sync(NEW);
        self.measure_until("catching up", has_caught_up).await
    }

    async fn drain_disk(&mut self) -> Cost {
        let moved = Arc::new(Mutex::new(BTreeSet::new()));
        let old = &self.cluster.nodes[NEW];
        let wrap = |blocks| -> Arc<dyn Blocks> {
            let moved = moved.clone();
            Arc::new(Draining { blocks, moved })
        };
        let process = old.process.restart();
        let files = self.files(NEW);
        let node = start_node_with_blocks(&self.cluster.world, process, &old.member, old.durable.clone(), wrap);
        node.coordinator.replica.repairs().scrub.notify_one();
        self.cluster.nodes[NEW] = node;
        let is_drained = async || moved.lock().len() == files;
        self.measure_until("draining", is_drained).await
    }

    async fn sweep(&self) -> Cost {
        let seek = self.seek.get();
        let coordinator = &self.cluster.nodes[0].coordinator;
        // The first round empties the queue of candidates. Only the sweep can then find garbage, because no worker
        // sends notices.
        self.set_seek(Duration::ZERO);
        Collector::new(coordinator.clone()).round().await;
        self.cluster.delete(0, "1").await.unwrap();
        self.set_seek(seek);
        let sweep = async {
            let collected = Collector::new(coordinator.clone()).round().await;
            assert_eq!(collected.references, 1);
        };
        self.measure("sweep", sweep).await
    }

    /// The former owner finds files of live blocks without references, and must read the rows of the owners.
    async fn scan_usage(&self, numbers: &[usize]) -> Cost {
        let node = &self.cluster.nodes[FAILED];
        let seek = self.seek.get();
        let env = node.process.env();
        let disk = MemoryBlocks::open(&node.durable.blocks, env.clone(), Duration::ZERO);
        self.set_seek(Duration::ZERO);
        for number in numbers {
            disk.put(Block::from_data(block_body(*number))).await.unwrap();
        }
        self.set_seek(seek);
        let collector = Collector::new(node.coordinator.clone());
        env.spawner.spawn("collector", Box::pin(collector.run(drop)));
        node.coordinator.replica.repairs().scrub_now();
        let references = node.coordinator.replica.block_store().references();
        // The handover removes the files that have regained their references.
        let is_restored = async || references.walk(None, usize::MAX).unwrap().found.len() >= self.files(FAILED);
        self.measure_until("usage scan", is_restored).await
    }

    /// Converts the blocks of the original owners.
    async fn convert(&self, blocks: usize) -> Cost {
        const OWNERS: [usize; 3] = [0, 1, FAILED];
        let copies: Vec<BlockName> = (0..blocks).map(|number| BlockName::of(&block_body(number))).collect();
        let layout = (self.cluster).layout_on(&OWNERS, |requirements| requirements.set_code(Some(Code::ALL[0])));
        self.cluster.decide_layout(layout).await;
        let store = &self.cluster.nodes[0].store;
        store.buckets.set_coded("bucket0", true).await.unwrap();
        let has_copy = |node: usize| copies.iter().any(|copy| self.cluster.nodes[node].durable.blocks.has(*copy));
        let is_converted = async || !OWNERS.into_iter().any(has_copy);
        self.measure_until("conversion", is_converted).await
    }

    async fn list_lost(&self, objects: usize) -> Cost {
        (0..=NEW).for_each(|node| self.lose_all_blocks(node));
        let coordinator = &self.cluster.nodes[0].coordinator;
        let is_listed = async || {
            let lost_blocks: u64 = self.cluster.replica_report(0).lost.values().sum();
            if lost_blocks < objects as u64 {
                return false;
            }
            let started = self.simulation.now();
            let report = report_losses(coordinator, usize::MAX).await.blocks;
            assert!(self.simulation.now() - started < 60 * SECOND, "the command has timed out");
            !report.objects.is_empty() && report.objects.len() + report.more as usize >= objects
        };
        self.measure_until("repair lost", is_listed).await
    }
}

fn run_all_jobs(blocks: usize, seek: Duration) -> Vec<Cost> {
    let mut costs = Simulation::run(1, move |simulation| async move {
        let mut slow = SlowCluster::filled(&simulation, blocks, seek).await;
        let live: Vec<usize> = (0..blocks + blocks / 2).filter(|number| *number != 1).collect();
        vec![
            slow.rebuild(blocks).await,
            slow.hand_over().await,
            slow.repair_emptied_disk(blocks).await,
            slow.catch_up(blocks).await,
            slow.drain_disk().await,
            slow.sweep().await,
            slow.scan_usage(&live).await,
            slow.list_lost(live.len()).await,
        ]
    });
    costs.push(Simulation::run(1, move |simulation| async move {
        let slow = SlowCluster::filled(&simulation, blocks, seek).await;
        slow.convert(blocks).await
    }));
    costs
}

#[test]
fn every_job_finishes_with_lookups_in_proportion_to_its_blocks() {
    let sizes = [MANY_BLOCKS / 10, MANY_BLOCKS];
    let [small, large] = sizes.map(|blocks| run_all_jobs(blocks, SEEK));
    println!("job, blocks, seconds, failed requests, lookups per block on each node");
    for (costs, blocks) in [&small, &large].into_iter().zip(sizes) {
        for cost in costs {
            let lookups = Vec::from_iter(cost.lookups.iter().map(|lookups| lookups / blocks as f64));
            let job = cost.job;
            let seconds = cost.elapsed.as_secs();
            let failed = cost.failed_requests;
            println!("{job:<12}{blocks:>6}{seconds:>6}{failed:>4}  {lookups:.2?}");
        }
    }
    for (small, large) in small.iter().zip(&large) {
        assert_eq!((small.failed_requests, large.failed_requests), (0, 0), "{}", small.job);
        let per_block = |cost: &Cost, blocks: usize| cost.lookups.iter().sum::<f64>() / blocks as f64;
        // The margin covers the routine checks, which can coincide with any job. Repeated passes would multiply the cost.
        let limit = per_block(small, sizes[0]) * 1.5 + 2.0;
        assert!(per_block(large, sizes[1]) < limit, "{small:?} and {large:?}");
    }
}

#[test]
fn every_job_finishes_on_disks_that_are_ten_times_slower() {
    run_all_jobs(MANY_BLOCKS / 10, 10 * SEEK);
}

/// A seeded bug affects its entire process, so this test runs itself again in another one.
#[test]
fn rebuild_stalls_if_pages_do_not_end_by_time() {
    const VARIABLE: &str = "TRELLIS_TEST_IS_SEEDED";
    const NAME: &str = "cluster::slow_disks::jobs::rebuild_stalls_if_pages_do_not_end_by_time";
    if std::env::var_os(VARIABLE).is_none() {
        let mut command = Command::new(std::env::current_exe().unwrap());
        let output = command.args(["--exact", NAME]).env(VARIABLE, "1").output().unwrap();
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && report.contains("1 passed"), "{report}");
        return;
    }
    let bug = Some(Bug::Driver(NodeFlaw::FixedBlockDeadline));
    seeded::select(Defects { bug, ..Defects::default() }).unwrap();
    Simulation::run(1, |simulation| async move {
        let slow = SlowCluster::filled(&simulation, MANY_BLOCKS, SEEK).await;
        slow.replace_failed_node().await;
        slow.measure("rebuild", simulation.sleep(300 * SECOND)).await;
        assert!(slow.files(NEW) < MANY_BLOCKS / 2, "{} blocks", slow.files(NEW));
        slow.set_seek(Duration::ZERO);
        slow.wait_until("rebuild", async || slow.files(NEW) == MANY_BLOCKS).await;
    });
}
