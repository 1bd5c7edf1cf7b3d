//! One scenario for each guard of automatic re-replication, which the seed selects unless the setup forces one.
//!
//! A scenario sets up a cluster in which only its guard prevents a layout. It requires that no layout is elected and that
//! the nodes report the guard. It then removes the obstacle, and requires the layout.
//!
//! Four guards are checked only in the model: those for a paused process, uncounted partitions, reconciliation and
//! revoked nodes.

use std::time::Duration;

use trellis_cluster::DiskState;
use trellis_cluster::health::census::census;
use trellis_spec::healing::Blocker;
use trellis_spec::layout::assign::Role;
use trellis_spec::layout::{Member, Partition};
use trellis_spec::row::Placement;
use trellis_store::ClusterStore;

use super::{await_role, disk, fail, has_role, pending, rearrange, set_period, start, stop};
use crate::history::Condition;
use crate::simulation::World;
use crate::simulation::clients::session::{ObjectPath, Session, Size, WaitMode};
use crate::simulation::cluster::Response;
use crate::simulation::config::params::{ClockSkew, Params};
use crate::simulation::faults::relayout::newest_version;
use crate::simulation::records::outages::Impairment;

const PERIOD: Duration = Duration::from_secs(30);
/// Less than a period, but enough for a node to elect a layout that it considers due.
const MOST_OF_PERIOD: Duration = Duration::from_secs(26);
/// The time in which nodes notice a change, and finish a migration.
const SETTLE_TIME: Duration = Duration::from_secs(6);
const YEAR_US: i64 = 365 * 86_400 * 1_000_000;
/// The node that fails, unless the scenario needs others.
const SUBJECT: usize = 3;
/// The fifth node, which some scenarios give a special role.
const EXTRA: usize = 4;
/// The number of the client that writes the data.
const WRITER: u32 = 1;

#[derive(Clone, Copy, Debug)]
enum Scenario {
    Agreement,
    Witness,
    Restarts,
    Minority,
    Return,
    Migration,
    Spacing,
    Flapping,
    Zones,
    SiteOutage,
    MassFailure,
    Quorum,
    FaultyDisk,
    DiskSpace,
    Capacity,
    Hold,
}

/// Each scenario, with the zone of each of its nodes and the seeded bugs that it must detect.
const SCENARIOS: [(Scenario, &str, &[&str]); 16] = [
    (Scenario::Agreement, "abcd", &["healing-without-agreement"]),
    (Scenario::Witness, "abcde", &["healing-ignores-witness"]),
    (Scenario::Restarts, "abcd", &["healing-timers-lost-on-restart"]),
    (Scenario::Minority, "abcd", &["healing-counts-in-minority"]),
    (Scenario::Return, "abcd", &["healing-timer-not-reset", "healing-reset-not-persisted"]),
    (Scenario::Migration, "abcde", &["healing-during-migration"]),
    (Scenario::Spacing, "abcde", &["healing-twice-per-period"]),
    (Scenario::Flapping, "abcd", &["readmission-without-period", "flapping-node-readmitted"]),
    (Scenario::Zones, "aabc", &["healing-narrows-zones"]),
    (Scenario::SiteOutage, "aabbccdd", &["healing-during-site-outage"]),
    (Scenario::MassFailure, "aaaabbcc", &["healing-during-mass-failure"]),
    (Scenario::Quorum, "abcdefgh", &["healing-without-quorum"]),
    (Scenario::FaultyDisk, "abcd", &["healing-onto-unhealthy-node"]),
    (Scenario::DiskSpace, "abcd", &["healing-ignores-disk-space"]),
    (Scenario::Capacity, "abcd", &["healing-ignores-capacity"]),
    (Scenario::Hold, "abcde", &["healing-ignores-hold"]),
];

/// The number of each scenario of the profile `healing-guards`, with the seeded bugs that its run must detect.
pub fn healing_scenarios() -> impl Iterator<Item = (u64, &'static [&'static str])> {
    (0..).zip(SCENARIOS).map(|(number, (_, _, bugs))| (number, bugs))
}

fn select(number: u64) -> (Scenario, &'static str) {
    let (scenario, zones, _) = SCENARIOS[(number % SCENARIOS.len() as u64) as usize];
    (scenario, zones)
}

/// Gives the cluster the size that the scenario needs, and little background work.
pub(in crate::simulation) fn adjust(params: &mut Params, number: u64) {
    super::adjust(params);
    (params.nodes, params.clocks) = (select(number).1.len(), ClockSkew::None);
    let limits = &mut params.limits;
    (limits.repair_interval_ms, limits.gc_interval_ms) = (600_000, 600_000);
    (limits.scrub_interval_s, limits.tombstone_age_s) = (3_600, 3_600);
}

pub(in crate::simulation) async fn run(world: &World, number: u64) -> Option<()> {
    let (scenario, zones) = select(number);
    let script = Script { world };
    world.journal.log_fault(format!("scenario {scenario:?}"));
    script
        .arrange(|node, member| {
            member.zone = zones[node..=node].to_owned();
            member.role = match (scenario, node) {
                (Scenario::Witness | Scenario::Migration, EXTRA) => Role::Gateway,
                (Scenario::Spacing, EXTRA) => member.role.absent_if(true),
                _ => member.role,
            };
        })
        .await?;
    set_period(world, Some(PERIOD)).await?;
    // The last step of each scenario requires that this node is left out.
    let dead_node = match scenario {
        Scenario::Agreement => script.agreement().await,
        Scenario::Witness => script.witness().await,
        Scenario::Restarts => script.restarts().await,
        Scenario::Minority => script.minority().await,
        Scenario::Return => script.brief_return().await,
        Scenario::Migration => script.migration().await,
        Scenario::Spacing => script.spacing().await,
        Scenario::Flapping => script.flapping().await,
        Scenario::Zones => script.zones().await,
        Scenario::SiteOutage => {
            let is_expected = |blocker| matches!(blocker, Blocker::SiteOutage(_));
            script.outage(&[0, 1], is_expected).await
        }
        Scenario::MassFailure => script.outage(&[0, 1, 2], |blocker| blocker == Blocker::MassFailure).await,
        Scenario::Quorum => script.quorum().await,
        Scenario::FaultyDisk => {
            let expected = Blocker::UnhealthyReceiver(world.cluster.id(0));
            script.bad_disk(DiskState::ReadOnly, 100, expected).await
        }
        Scenario::DiskSpace => {
            let expected = Blocker::DiskSpace(world.cluster.id(0));
            script.bad_disk(DiskState::InUse, 14, expected).await
        }
        Scenario::Capacity => script.capacity().await,
        Scenario::Hold => script.hold().await,
    };
    await_role(world, dead_node?, false).await?;
    world.counters.count("healing: a scenario finished");
    Some(())
}

/// The steps of the scenarios. Each scenario returns the node that must then be left out.
struct Script<'a> {
    world: &'a World,
}

impl Script<'_> {
    async fn arrange(&self, edit: impl Fn(usize, &mut Member)) -> Option<()> {
        if !rearrange(self.world, edit).await {
            return fail(self.world, "the operator's layout is not elected");
        }
        self.world.sim.sleep(SETTLE_TIME).await;
        Some(())
    }

    async fn require_no_layout(&self, duration: Duration) -> Option<()> {
        let before = newest_version(self.world);
        self.world.sim.sleep(duration).await;
        if newest_version(self.world) > before {
            return fail(self.world, "an automatic layout ignores a guard");
        }
        Some(())
    }

    async fn require_blocked(&self, is_expected: impl Fn(Blocker) -> bool) -> Option<()> {
        self.require_no_layout(PERIOD + MOST_OF_PERIOD).await?;
        let mut blockers = pending(self.world).into_iter().filter_map(|pending| pending.blocker);
        if !blockers.any(is_expected) {
            return fail(self.world, "no node reports the guard");
        }
        Some(())
    }

    fn disconnect(&self, node: usize, others: &[usize]) {
        let world = self.world;
        world.journal.log_fault(format!("node {node} is cut off from {others:?}"));
        for &other in others {
            world.cluster.cut(node, other);
            world.cluster.cut(other, node);
        }
    }

    async fn write_objects(&self) -> Option<()> {
        let session = Session::new(WRITER, self.world, WaitMode::Forever);
        for number in 0..40 {
            let bucket = self.world.journal.main_bucket()?;
            let key = number.to_string();
            let path = ObjectPath { bucket, key };
            session.put(0, &path, Size::Large, Condition::Always).await;
        }
        Some(())
    }

    /// One node has missed the subject for much longer than the others.
    async fn agreement(&self) -> Option<usize> {
        self.disconnect(SUBJECT, &[0]);
        self.require_blocked(|blocker| matches!(blocker, Blocker::SeenBy(_))).await?;
        stop(self.world, SUBJECT);
        self.require_no_layout(MOST_OF_PERIOD).await?;
        Some(SUBJECT)
    }

    /// Only a gateway is connected to the subject.
    async fn witness(&self) -> Option<usize> {
        self.disconnect(SUBJECT, &[0, 1, 2]);
        let expected = Blocker::SeenBy(self.world.cluster.id(EXTRA));
        self.require_blocked(|blocker| blocker == expected).await?;
        stop(self.world, SUBJECT);
        Some(SUBJECT)
    }

    /// No node ever runs for a full period.
    async fn restarts(&self) -> Option<usize> {
        stop(self.world, SUBJECT);
        for _ in 0..6 {
            self.world.sim.sleep(MOST_OF_PERIOD).await;
            if has_role(self.world, SUBJECT, false) {
                return Some(SUBJECT);
            }
            (0..SUBJECT).for_each(|node| start(self.world, node));
        }
        fail(self.world, "restarts keep a node from being left out").map(|()| SUBJECT)
    }

    /// The other nodes are isolated for more than a period, so they cannot know whether the subject is down.
    async fn minority(&self) -> Option<usize> {
        stop(self.world, SUBJECT);
        self.world.sim.sleep(SETTLE_TIME).await;
        self.disconnect(0, &[1, 2]);
        self.disconnect(1, &[2]);
        self.require_blocked(|blocker| blocker == Blocker::NoMajority).await?;
        self.world.cluster.heal_links();
        self.require_no_layout(PERIOD / 2).await?;
        Some(SUBJECT)
    }

    /// The subject returns shortly before the period ends, and fails again while the others restart.
    async fn brief_return(&self) -> Option<usize> {
        stop(self.world, SUBJECT);
        self.require_no_layout(MOST_OF_PERIOD).await?;
        start(self.world, SUBJECT);
        self.require_no_layout(SETTLE_TIME).await?;
        stop(self.world, SUBJECT);
        (0..SUBJECT).for_each(|node| start(self.world, node));
        self.require_no_layout(PERIOD).await?;
        Some(SUBJECT)
    }

    /// A new node cannot finish copying.
    async fn migration(&self) -> Option<usize> {
        self.write_objects().await?;
        let blocks = self.world.cluster.block_disk(EXTRA);
        blocks.set_full(true);
        self.world.counters.count("a disk was full");
        self.set_capacities(1 << 40).await?;
        stop(self.world, SUBJECT);
        self.require_blocked(|blocker| blocker == Blocker::Migration).await?;
        blocks.set_full(false);
        Some(SUBJECT)
    }

    /// One node is readmitted shortly before another would be left out.
    async fn spacing(&self) -> Option<usize> {
        self.world.sim.sleep(SETTLE_TIME).await;
        stop(self.world, SUBJECT);
        await_role(self.world, EXTRA, true).await?;
        self.require_no_layout(MOST_OF_PERIOD).await?;
        Some(SUBJECT)
    }

    /// The subject is left out, readmitted after a period, and left out again.
    async fn flapping(&self) -> Option<usize> {
        stop(self.world, SUBJECT);
        await_role(self.world, SUBJECT, false).await?;
        start(self.world, SUBJECT);
        self.require_no_layout(MOST_OF_PERIOD).await?;
        await_role(self.world, SUBJECT, true).await?;
        stop(self.world, SUBJECT);
        await_role(self.world, SUBJECT, false).await?;
        start(self.world, SUBJECT);
        self.require_blocked(|blocker| blocker == Blocker::Flapping).await?;
        Some(SUBJECT)
    }

    /// The only node of a zone fails, and then one of two.
    async fn zones(&self) -> Option<usize> {
        stop(self.world, SUBJECT);
        self.require_blocked(|blocker| blocker == Blocker::FewerZones).await?;
        start(self.world, SUBJECT);
        stop(self.world, 0);
        Some(0)
    }

    /// Several nodes fail, and the last of them returns.
    async fn outage(&self, nodes: &[usize], is_expected: impl Fn(Blocker) -> bool) -> Option<usize> {
        nodes.iter().for_each(|node| stop(self.world, *node));
        self.require_blocked(is_expected).await?;
        start(self.world, *nodes.last()?);
        nodes.first().copied()
    }

    /// Two replicas of a partition fail. The partition that stores the settings keeps its quorum.
    async fn quorum(&self) -> Option<usize> {
        let cluster = &self.world.cluster;
        let knowledge = cluster.layouts(0)?.knowledge();
        let newest = knowledge.newest()?;
        let system = Placement::System.partition(newest);
        let mut pairs = (newest.row_partitions()).map(|partition| newest.replicas(partition)[..2].to_vec());
        let pair = pairs.find(|pair| !pair.iter().all(|node| newest.holds(*node, system)))?;
        let nodes = Vec::from_iter(pair.into_iter().filter_map(|node| cluster.index_of(node)));
        self.outage(&nodes, |blocker| blocker == Blocker::NoQuorum).await
    }

    async fn bad_disk(&self, state: DiskState, free_percent: u64, expected: Blocker) -> Option<usize> {
        self.world.cluster.report_disk(0, disk(state, free_percent));
        stop(self.world, SUBJECT);
        self.require_blocked(|blocker| blocker == expected).await?;
        self.world.cluster.report_disk(0, disk(DiskState::InUse, 16));
        Some(SUBJECT)
    }

    /// The data would take 90% of the capacity of three nodes, and later 80%.
    async fn capacity(&self) -> Option<usize> {
        self.write_objects().await?;
        let (node, coordinator) = self.world.cluster.coordinator(0)?;
        let partitions: Vec<Partition> = self.world.cluster.first_layout().partitions().collect();
        let counts = node.run(async move { census(&coordinator, partitions).await }).await;
        let bytes: u64 = counts.ok()?.values().map(|count| count.amount.bytes).sum();
        self.set_capacities(bytes * 100 / 90).await?;
        stop(self.world, SUBJECT);
        self.require_blocked(|blocker| matches!(blocker, Blocker::Capacity(_))).await?;
        self.set_capacities(bytes * 100 / 80).await?;
        Some(SUBJECT)
    }

    async fn set_capacities(&self, capacity_bytes: u64) -> Option<()> {
        let role = Role::Storage { capacity_bytes };
        self.arrange(|_, member| member.role = role).await
    }

    /// A hold expires by itself, but not because one clock is a year ahead.
    async fn hold(&self) -> Option<usize> {
        let hold = |store: ClusterStore| async move { store.healer.hold(2 * PERIOD.as_secs()).await };
        let Response::Received(Ok(())) = self.world.cluster.send(1, None, hold).await else {
            return fail(self.world, "the hold cannot be placed").map(|()| SUBJECT);
        };
        self.world.cluster.outages().begin(Impairment::Clock(0));
        self.world.cluster.set_clock(0, YEAR_US, 0);
        stop(self.world, SUBJECT);
        self.require_blocked(|blocker| blocker == Blocker::Hold).await?;
        Some(SUBJECT)
    }
}
