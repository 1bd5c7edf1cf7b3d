//! Objects stay available and intact during layout transitions.
//!
//! In a *transition*, the *owners* to which a new [layout](trellis_spec::layout) assigns a partition *sync* (copy) it,
//! and then the previous layout is retired. Helpers take the index of the node that acts, from 0, and the numbers of
//! the owners, from 1.

mod bandwidth;
mod forces;
mod full_disk;
mod grace;
mod handover;
mod left_out;
mod losses;
mod lost_gates;
mod remaining_owners;
mod retention;
mod shared_blocks;
mod stale_values;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::common::keyspace::PartitionEpoch;
use trellis_cluster::health::absence::long_absent_nodes;
use trellis_cluster::health::census::census;
use trellis_cluster::trace::Recorder;
use trellis_cluster::{Amount, ElectionResult, Job, Layouts, Limits, assess_redundancy, elect, worker_reports};
use trellis_s3api::error::StoreError;
use trellis_spec::layout::{
    Announcement, Knowledge, Layout, LayoutRequirements, LayoutUpdate, LayoutVersion, Partition, barred, successor,
};
use trellis_spec::peer::Peer;
use trellis_spec::trace::Record;
use trellis_storage::{BlockName, Flush, MemoryDisk, MemoryRows};

use super::{Cluster, INLINE_MAX_BYTES, Simulation};

/// The number of keys per client.
const KEYS: usize = 6;
/// The timeout for a transition of these few objects, even with a node down.
const TRANSITION_TIMEOUT: Duration = Duration::from_secs(300);

impl Cluster {
    /// The successor of a node's newest layout, in which these nodes (numbered from 1) own every partition.
    pub(crate) fn next_layout(&self, node: usize, owners: &[u16]) -> Layout {
        let layouts = self.nodes[node].coordinator.layouts().now();
        let newest = layouts.peer.knowledge.newest().unwrap();
        let mut members = self.world.members.clone();
        members.sort_by_key(|member| member.id);
        let position_of = |number: &u16| {
            let id = self.nodes[usize::from(*number) - 1].member.id;
            u16::try_from(members.iter().position(|member| member.id == id).unwrap()).unwrap()
        };
        let mut positions: Vec<u16> = owners.iter().map(position_of).collect();
        positions.sort();
        Layout {
            version: newest.version.next(),
            previous: newest.hash(),
            replication_factor: owners.len() as u8,
            members,
            assignment: vec![positions; newest.assignment.len()],
            ..newest.clone()
        }
    }

    /// Elects a layout with these owners.
    pub(crate) async fn elect_owners(&self, node: usize, owners: &[u16]) {
        let elected = elect(&self.nodes[node].coordinator, self.next_layout(node, owners)).await;
        assert_eq!(elected.unwrap(), ElectionResult::Won);
    }

    /// Elects the optimal layout for these nodes (numbered from 1), leaving out those that have been absent for long.
    pub(crate) async fn elect_members(&self, node_index: usize, nodes: &[u16]) {
        let layouts = self.nodes[node_index].coordinator.layouts().now();
        let knowledge = &layouts.peer.knowledge;
        let newest = knowledge.newest().unwrap();
        let members = nodes.iter().map(|number| self.nodes[usize::from(*number) - 1].member.clone());
        let requirements = LayoutRequirements { members: members.collect(), ..newest.requirements() };
        let absent = long_absent_nodes(&self.nodes[node_index].coordinator);
        let requirements = requirements.without_offline(|node| absent.contains(&node));
        let barred = barred(knowledge, |partition| knowledge.view(partition).lo);
        let request = elect(&self.nodes[node_index].coordinator, successor(newest, requirements, barred).unwrap());
        assert_eq!(request.await.unwrap(), ElectionResult::Won);
    }

    /// Waits until the newest layout of a node is the only active one at all nodes that are up.
    pub(crate) async fn await_transition(&self, simulation: &Simulation, node_index: usize) {
        let newest = self.nodes[node_index].coordinator.layouts().now().newest();
        let has_finished = |node: &super::Node| {
            let layouts = node.coordinator.layouts().now();
            let layout = layouts.peer.knowledge.layout(newest);
            layout.is_some_and(|layout| {
                let mut partitions = layout.partitions();
                partitions.all(|partition| layouts.peer.knowledge.view(partition).lo == newest)
            })
        };
        let started = simulation.now();
        while !self.nodes.iter().filter(|node| node.process.is_up()).all(has_finished) {
            assert!(simulation.now() - started < TRANSITION_TIMEOUT, "the transition timed out");
            simulation.sleep(Duration::from_millis(100)).await;
        }
    }

    /// Whether the node is synced for all partitions of its newest layout.
    pub(crate) fn is_synced(&self, node: usize) -> bool {
        let layouts = self.nodes[node].coordinator.layouts().now();
        let newest = layouts.peer.knowledge.newest().unwrap();
        let me = self.nodes[node].member.id;
        let mut partitions = newest.partitions();
        partitions.all(|partition| layouts.synced(partition, me) == newest.version)
    }

    /// The number of partition *epochs* of which this node still has rows. A new epoch begins whenever a layout assigns
    /// the partition to the node anew.
    pub(super) fn stored_epoch_count(&self, node: usize) -> usize {
        let cells = self.nodes[node].coordinator.replica.cells();
        let mut count = 0;
        let mut from = (0, 0);
        while let Some(epoch) =
            cells.next_epoch(PartitionEpoch { partition: Partition(from.0), entered: LayoutVersion(from.1) }).unwrap()
        {
            count += 1;
            from = (epoch.partition.0, epoch.entered.0 + 1);
        }
        count
    }
}

/// Runs a client that writes its own keys and reads each write back. Returns their final contents.
pub(crate) async fn client(
    cluster: &Cluster,
    simulation: &Simulation,
    client_id: usize,
    rounds: usize,
) -> BTreeMap<String, Option<Bytes>> {
    let mut contents: BTreeMap<String, Option<Bytes>> = BTreeMap::new();
    for round in 0..rounds {
        let name = format!("{client_id}-{}", round % KEYS);
        let up: Vec<usize> = (0..cluster.nodes.len()).filter(|node| cluster.nodes[*node].process.is_up()).collect();
        let any_node = || up[usize::try_from(simulation.draw(up.len() as u64 - 1)).unwrap()];
        let size = if round % 3 == 0 { INLINE_MAX_BYTES + round } else { 10 + round };
        let body = Bytes::from(vec![u8::try_from(round % 251).unwrap(); size]);
        let result = if round % 5 == 4 {
            cluster.delete(any_node(), &name).await.map(|()| None)
        } else {
            cluster.put(any_node(), &name, &body).await.map(|()| Some(body))
        };
        // No write may fail, because its outcome could be unknown.
        match result {
            Ok(content) => drop(contents.insert(name.clone(), content)),
            Err(error) => panic!("{client_id} {round}: {error}"),
        }
        assert_eq!(read(cluster, any_node(), &name).await, contents[&name], "{client_id} {round}");
    }
    contents
}

pub(crate) async fn read(cluster: &Cluster, node: usize, name: &str) -> Option<Bytes> {
    match cluster.get(node, name).await {
        Ok(body) => Some(body),
        Err(StoreError::NoSuchKey) => None,
        Err(error) => panic!("{name}: {error}"),
    }
}

#[test]
fn successive_layout_changes_do_not_affect_clients() {
    Simulation::run(11, |simulation| async move {
        let cluster = Cluster::start(&simulation, 5, 3).await;
        let operator = async {
            for owners in [&[2, 3, 4][..], &[3, 4, 5], &[1, 4, 5], &[1, 2, 3, 4, 5], &[1, 2]] {
                simulation.sleep(Duration::from_millis(300)).await;
                cluster.elect_owners(0, owners).await;
                cluster.await_transition(&simulation, 0).await;
            }
        };
        let clients =
            futures_util::future::join_all((0..4).map(|client_id| client(&cluster, &simulation, client_id, 120)));
        let ((), expected) = futures_util::future::join(operator, clients).await;
        simulation.sleep(Duration::from_secs(5)).await;
        for (name, body) in expected.into_iter().flatten() {
            for node in 0..5 {
                assert_eq!(read(&cluster, node, &name).await, body, "{name} at {node}");
            }
        }
        assert_eq!([2, 3, 4].map(|node| cluster.stored_epoch_count(node)), [0; 3], "former owners have no rows");
    });
}

#[test]
fn census_predicts_the_amount_that_a_new_node_copies() {
    Simulation::run(18, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        let small = Bytes::from(vec![1; 1_000]);
        let large = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        // The replicas were last counted before the objects were written, and one replica is then offline.
        simulation.sleep(Duration::from_secs(10)).await;
        for number in 0..10 {
            cluster.put(0, &format!("small {number}"), &small).await.unwrap();
        }
        cluster.put(1, "large", &large).await.unwrap();
        // The last writes reach all replicas before one of them fails.
        simulation.sleep(Duration::from_secs(1)).await;
        cluster.nodes[2].process.crash();
        let layouts = cluster.nodes[0].coordinator.layouts().now();
        let partitions: Vec<Partition> = layouts.peer.knowledge.newest().unwrap().partitions().collect();
        let counts = census(&cluster.nodes[0].coordinator, partitions.clone()).await;
        assert_eq!(counts.len(), partitions.len());
        let expected: Amount = counts.values().map(|count| count.amount).sum();
        assert!(expected.blocks == 1 && expected.bytes > 10_000 + large.len() as u64, "{expected:?}");
        cluster.elect_owners(0, &[1, 2, 4]).await;
        while !cluster.is_new_node_synced(&partitions) {
            simulation.sleep(Duration::from_millis(100)).await;
        }
        let workers = worker_reports(&cluster.nodes[3].coordinator);
        let copied = workers.iter().find(|report| report.worker == Job::Migration).unwrap();
        assert_eq!(copied.done, expected);
    });
}

#[test]
fn a_layout_is_followed_by_a_comparison_though_syncs_were_interrupted() {
    for seed in 0..4 {
        Simulation::run(seed, |simulation| async move {
            let cluster = Cluster::start(&simulation, 4, 3).await;
            client(&cluster, &simulation, 0, 10).await;
            cluster.elect_owners(0, &[2, 3, 4]).await;
            cluster.await_transition(&simulation, 0).await;
            // Much shorter than the interval of routine anti-entropy repair.
            simulation.sleep(Duration::from_secs(15)).await;
            let expected = assess_redundancy(&cluster.nodes[0].coordinator).await;
            assert!(expected.full_until_us.is_some(), "{seed}: {:?}", expected.lacks);
        });
    }
}

#[test]
fn replaced_node_deletes_its_rows_when_it_returns() {
    Simulation::run(12, |simulation| async move {
        let mut cluster = Cluster::start(&simulation, 4, 3).await;
        let expected = client(&cluster, &simulation, 0, 30).await;
        cluster.nodes[2].process.crash();
        cluster.elect_owners(0, &[1, 2, 4]).await;
        cluster.await_transition(&simulation, 0).await;
        let more_expected = client(&cluster, &simulation, 1, 30).await;
        let rows = cluster.nodes[2].durable.rows.clone();
        cluster.restart(2, rows);
        simulation.sleep(Duration::from_secs(10)).await;
        assert_eq!(cluster.stored_epoch_count(2), 0, "the replaced node deletes its rows");
        for (name, body) in expected.into_iter().chain(more_expected) {
            for node in 0..4 {
                assert_eq!(read(&cluster, node, &name).await, body, "{name} at {node}");
            }
        }
    });
}

#[test]
fn one_of_two_concurrent_elections_wins_and_the_loser_learns_the_winner() {
    hold_concurrent_elections(0..25);
}

fn hold_concurrent_elections(seeds: Range<u64>) {
    for seed in seeds {
        Simulation::run(seed, |simulation| async move {
            let cluster = Cluster::start(&simulation, 5, 3).await;
            let first = elect(&cluster.nodes[0].coordinator, cluster.next_layout(0, &[1, 2, 4]));
            let second = elect(&cluster.nodes[4].coordinator, cluster.next_layout(4, &[2, 3, 5]));
            let (first, second) = futures_util::future::join(first, second).await;
            let (winning_node, winning_layout) = match (first.unwrap(), second.unwrap()) {
                (ElectionResult::Won, ElectionResult::Lost(winner)) => (0, winner),
                (ElectionResult::Lost(winner), ElectionResult::Won) => (4, winner),
                both => panic!("{both:?}"),
            };
            let layouts = cluster.nodes[winning_node].coordinator.layouts().now();
            assert_eq!(layouts.peer.knowledge.newest(), Some(&*winning_layout));
        });
    }
}

#[test]
fn sync_waits_for_blocks_on_an_unavailable_disk() {
    Simulation::run(9, |simulation| async move {
        let cluster = Cluster::start(&simulation, 2, 1).await;
        let names: Vec<String> = (0..20).map(|number| format!("object {number}")).collect();
        let body = |name: &str| Bytes::from(name.repeat(INLINE_MAX_BYTES));
        for name in &names {
            cluster.put(0, name, &body(name)).await.unwrap();
        }
        let disk = cluster.nodes[0].durable.blocks.clone();
        assert!(!disk.names().is_empty(), "the first node stores some blocks");
        disk.set_offline(true);
        cluster.elect_owners(0, &[2]).await;
        simulation.sleep(TRANSITION_TIMEOUT).await;
        let layouts = cluster.nodes[1].coordinator.layouts().now();
        let newest = layouts.peer.knowledge.newest().unwrap();
        let is_waited_for = |partition| layouts.peer.knowledge.view(partition).lo < newest.version;
        assert!(newest.block_partitions().any(is_waited_for), "the only copies are not abandoned");
        assert!(newest.row_partitions().all(|partition| !is_waited_for(partition)));
        disk.set_offline(false);
        cluster.await_transition(&simulation, 0).await;
        for name in &names {
            assert_eq!(cluster.get(1, name).await.unwrap(), body(name));
        }
    });
}

#[test]
fn sync_waits_for_an_offline_node_that_may_have_a_lost_block() {
    Simulation::run(11, |simulation| async move {
        let mut cluster = Cluster::start(&simulation, 4, 3).await;
        let body = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        cluster.put(0, "object", &body).await.unwrap();
        simulation.sleep(Duration::from_secs(1)).await;
        cluster.nodes[0].process.crash();
        for node in &cluster.nodes[1..3] {
            assert!(node.durable.blocks.lose(BlockName::of(&body)));
        }
        cluster.elect_owners(1, &[2, 3, 4]).await;
        simulation.sleep(Duration::from_secs(30)).await;
        let rows = cluster.nodes[0].durable.rows.clone();
        cluster.restart(0, rows);
        cluster.await_transition(&simulation, 1).await;
        cluster.nodes[0].process.crash();
        assert_eq!(cluster.get(3, "object").await.unwrap(), body, "only one node had the block");
    });
}

#[test]
fn partitions_without_a_majority_do_not_block_others() {
    Simulation::run(13, |simulation| async move {
        let one_at_a_time = Limits { sync_parallelism: 1, ..Limits::default() };
        let cluster = Cluster::start_with_limits(&simulation, 6, 3, one_at_a_time).await;
        cluster.elect_members(0, &[1, 2, 3, 4, 5, 6]).await;
        cluster.await_transition(&simulation, 0).await;
        let dead = [4, 5].map(|node_index: usize| &cluster.nodes[node_index]);
        dead.iter().for_each(|node| node.process.crash());
        let layouts = cluster.nodes[0].coordinator.layouts().now();
        let before = layouts.peer.knowledge.newest().unwrap().clone();
        cluster.elect_members(0, &[1, 2, 3, 4]).await;
        let newest = cluster.nodes[0].coordinator.layouts().now().newest();
        simulation.sleep(Duration::from_secs(30)).await;
        let is_stuck = |partition| dead.iter().all(|node| before.holds(node.member.id, partition));
        let (stuck, free): (Vec<Partition>, Vec<Partition>) =
            before.partitions().partition(|partition| is_stuck(*partition));
        assert!(stuck.len() > 1 && free.len() > 1);
        for node in &cluster.nodes[..4] {
            let layouts = node.coordinator.layouts().now();
            let layout = layouts.peer.knowledge.newest().unwrap();
            let mut own_partitions = free.iter().filter(|partition| layout.holds(node.member.id, **partition));
            assert!(own_partitions.all(|partition| layouts.synced(*partition, node.member.id) == newest));
        }
    });
}

#[test]
fn unavailable_disk_does_not_block_a_sync_if_another_source_has_the_data() {
    Simulation::run(10, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        cluster.elect_owners(0, &[1, 2, 3]).await;
        cluster.await_transition(&simulation, 0).await;
        let body = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        for number in 0..10 {
            cluster.put(0, &format!("object {number}"), &body).await.unwrap();
        }
        simulation.sleep(Duration::from_secs(10)).await;
        cluster.nodes[0].durable.blocks.set_offline(true);
        cluster.nodes[2].process.crash();
        cluster.elect_owners(1, &[1, 2, 4]).await;
        let started = simulation.now();
        while !cluster.is_synced(3) {
            assert!(
                simulation.now() - started < TRANSITION_TIMEOUT,
                "the sync is blocked although the second node has the data"
            );
            simulation.sleep(Duration::from_millis(100)).await;
        }
    });
}

#[test]
fn known_layouts_and_announcements_are_not_traced_again() {
    Simulation::run(17, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        let next = cluster.next_layout(0, &[2, 3, 4]);
        let env = simulation.node("alone").env();
        let (rows, _) = MemoryRows::open(&MemoryDisk::default(), env.clone(), Flush::ByHand).unwrap();
        let peer = Peer { me: cluster.nodes[0].member.id, knowledge: Knowledge::of(cluster.world.layout.clone()) };
        let layouts = Arc::new(Layouts::open(env, Arc::new(rows), peer).unwrap());
        let recorder = Recorder::new(cluster.nodes[0].member.id, 1, 1 << 20, 100);
        layouts.record_to(&recorder);
        let next_record = || postcard::from_bytes::<Record>(recorder.take().get(4..).unwrap_or_default()).ok();
        assert!(matches!(next_record(), Some(Record::Known(_))));
        let announcement = |partition: u16, version| Announcement {
            node: cluster.nodes[1].member.id,
            partition: Partition(partition),
            version: LayoutVersion(version),
        };
        // Reports of a finished sync change nothing if they are for an unknown layout or for the first layout.
        layouts.record_announcements(&[announcement(3, 2), announcement(3, 1)]).unwrap();
        assert_eq!(next_record(), None);
        let both = [cluster.world.layout.clone(), next.clone()];
        layouts.learn(&both, |_| None).unwrap();
        let Some(Record::Layouts(step)) = next_record() else { panic!("a change must be traced") };
        assert_eq!(step.told, LayoutUpdate::Elected(vec![next]));
        layouts.learn(&both, |_| None).unwrap();
        assert_eq!(next_record(), None);
        layouts.record_announcements(&[announcement(3, 2)]).unwrap();
        assert!(next_record().is_some());
        layouts.record_announcements(&[announcement(3, 2)]).unwrap();
        assert_eq!(next_record(), None);
        layouts.record_announcements(&[announcement(3, 2), announcement(4, 2)]).unwrap();
        let Some(Record::Layouts(step)) = next_record() else { panic!("a change must be traced") };
        assert_eq!(step.told, LayoutUpdate::Synced(vec![announcement(4, 2)]));
        assert_eq!(step.news.heard, [announcement(4, 2)]);
    });
}

mod extended {
    #[test]
    #[ignore = "extended"]
    fn one_of_two_concurrent_elections_wins_and_the_loser_learns_the_winner() {
        super::hold_concurrent_elections(25..200);
    }
}
