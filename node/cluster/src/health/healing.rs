//! Measures and collects the evidence for [automatic re-replication](trellis_spec::healing).

use std::collections::BTreeSet;
use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use trellis_env::CollectTree;
use trellis_env::seeded::NodeRules;
use trellis_env::tags::layout_record;
use trellis_env::tags::table::LAYOUTS;
use trellis_link::PeerId;
use trellis_spec::healing::{DiskSpace, Evidence, Observation, Sample, Timers};
use trellis_spec::layout::Member;
use trellis_spec::quorum::NodeId;
use trellis_storage::{Change, RowsError, SpaceClass};

use crate::coordinator::Coordinator;
use crate::inventory::disks::{DiskContents, DiskReport, DiskState};
use crate::peers::trust::PeerTrust;
use crate::permit::is_reconciled;
use crate::replica::Replica;
use crate::replica::serve::Serve;
use crate::wire::{decode, encode};

const TIMERS_KEY: &[u8] = &[LAYOUTS, layout_record::HEALING];
/// The timers are persisted this many times per period, and not at all while no node is counting down, so that idle
/// disks can spin down. A restart loses at most one such step: an hour, if the period is a day.
const CHECKPOINTS_PER_PERIOD: u64 = 24;

/// Advances and persists a node's timers.
pub struct Timekeeper<'a> {
    coordinator: &'a Coordinator,
    stored: Timers,
    sampled_at: Duration,
    /// The most time that one sample counts for.
    elapsed_max: Duration,
}

impl<'a> Timekeeper<'a> {
    /// Loads the persisted timers. If they cannot be read, the countdowns start again.
    pub fn start(coordinator: &'a Coordinator, elapsed_max: Duration) -> Self {
        let replica = &coordinator.replica;
        let record = replica.cells().rows.get(TIMERS_KEY).ok().and_then(|row| row.value);
        let stored: Timers = record.and_then(|bytes| decode(&bytes).ok()).unwrap_or_default();
        *replica.repairs().healing.timers() = Timers::restore::<NodeRules>(&stored);
        Timekeeper { coordinator, stored, sampled_at: coordinator.env.clock.monotonic(), elapsed_max }
    }

    /// Samples the node's connections. `period_ms` is `None` while healing is off, which discards the timers, and zero
    /// while the setting is unknown, which stops them.
    pub async fn sample(&mut self, period_ms: Option<u64>) {
        let replica = &self.coordinator.replica;
        let now = self.coordinator.env.clock.monotonic();
        let state = &replica.repairs().healing;
        let snapshot = replica.layouts().now();
        let is_reconciling = !is_reconciled(self.coordinator);
        state.is_reconciling.store(is_reconciling, Ordering::Relaxed);
        let elapsed = now.saturating_sub(std::mem::replace(&mut self.sampled_at, now));
        let mut timers = Timers::default();
        if let Some(period_ms) = period_ms {
            let sample = Sample {
                connected: &connected_members(replica),
                elapsed_ms: as_ms(elapsed),
                elapsed_max_ms: as_ms(self.elapsed_max),
            };
            timers.clone_from(&state.timers());
            timers.advance::<NodeRules>(&snapshot.peer.knowledge, sample, period_ms);
        }
        state.timers().clone_from(&timers);
        let checkpoint_ms = period_ms.unwrap_or(0) / CHECKPOINTS_PER_PERIOD;
        if timers.must_persist::<NodeRules>(&self.stored, checkpoint_ms) {
            match self.persist(&timers).await {
                Ok(()) => self.stored = timers,
                Err(error) => tracing::debug!(%error, "cannot persist the healing timers; will retry"),
            }
        }
    }

    async fn persist(&self, timers: &Timers) -> Result<(), RowsError> {
        let rows = &self.coordinator.replica.cells().rows;
        let batch = vec![(Bytes::from_static(TIMERS_KEY), Change::Put(encode(timers)))];
        let position = rows.apply_within(batch, SpaceClass::Upkeep)?;
        rows.durable(position).await
    }
}

fn as_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// This node, and the members of the newest layout to which it is connected. No request is sent.
pub fn connected_members(replica: &Replica) -> BTreeSet<NodeId> {
    let snapshot = replica.layouts().now();
    let network = replica.network.get().and_then(Weak::upgrade);
    let is_connected = |member: &&Member| {
        let round_trip = network.as_ref().and_then(|network| network.round_trip(PeerId(member.key)));
        round_trip.is_some()
    };
    let connected = snapshot.members().filter(is_connected);
    connected.map(|member| member.id).chain([snapshot.peer.me]).collect_tree()
}

/// Queries all connected members. The caller adds the settings and the revoked nodes.
pub async fn collect_evidence(coordinator: &Coordinator) -> Evidence {
    let snapshot = coordinator.layouts().now();
    let knowledge = &snapshot.peer.knowledge;
    let versions = knowledge.newest_first().map(|layout| layout.version);
    let mut evidence = Evidence {
        knowledge: knowledge.clone(),
        announcements: snapshot.announcements().clone(),
        elected_ms: versions.filter_map(|version| Some((version, snapshot.dates(version).decided_ms?))).collect_tree(),
        ..Evidence::default()
    };
    let nodes = connected_members(&coordinator.replica).into_iter();
    let queries = nodes.map(|node| async move { (node, query(coordinator, node).await) });
    for (node, observation) in join_all(queries).await {
        evidence.observations.extend(observation.map(|observation| (node, observation)));
    }
    evidence.due_us = coordinator.due_us();
    evidence
}

async fn query(coordinator: &Coordinator, node: NodeId) -> Option<Observation> {
    // Only the query of a peer sets `was_queried`.
    if node == coordinator.me() {
        return Some(observe(&coordinator.replica).await);
    }
    coordinator.calls.send_once(node, &HealingQuery).await
}

/// The query for a node's [`Observation`].
#[derive(Serialize, Deserialize)]
pub(crate) struct HealingQuery;

impl Serve for HealingQuery {
    async fn serve(self, replica: &Replica) -> Option<Observation> {
        replica.repairs().healing.was_queried.store(true, Ordering::Relaxed);
        Some(observe(replica).await)
    }
}

async fn observe(replica: &Replica) -> Observation {
    let disks = match &replica.disks {
        Some(probe) => probe().await,
        None => Vec::new(),
    };
    let space = |contents| total_space(disks.iter().filter(|disk| disk.holds == contents));
    let is_healthy =
        |disk: &DiskReport| disk.state == DiskState::InUse && disk.size_bytes.is_some() && disk.free_bytes.is_some();
    let state = &replica.repairs().healing;
    let sizes = replica.repairs().copies.all_sizes();
    let timers = state.timers().clone();
    Observation {
        timers,
        connected: connected_members(replica),
        is_serving: !replica.peer_trust().is_some_and(PeerTrust::is_refused)
            && replica.layouts().now().fenced().is_none()
            && replica.cells().check().is_ok(),
        is_reconciling: state.is_reconciling.load(Ordering::Relaxed),
        row_disk: space(DiskContents::Data).filter(|_| disks.iter().all(is_healthy)),
        block_disks: space(DiskContents::Blocks),
        partition_bytes: sizes.into_iter().map(|(partition, count)| (partition, count.amount.bytes)).collect_tree(),
    }
}

/// The combined space of these disks; `None` if there are none.
fn total_space<'a>(disks: impl Iterator<Item = &'a DiskReport>) -> Option<DiskSpace> {
    let space = |disk: &DiskReport| DiskSpace {
        size_bytes: disk.size_bytes.unwrap_or(0),
        free_bytes: disk.free_bytes.unwrap_or(0),
    };
    disks.map(space).reduce(|sum, disk| DiskSpace {
        size_bytes: sum.size_bytes.saturating_add(disk.size_bytes),
        free_bytes: sum.free_bytes.saturating_add(disk.free_bytes),
    })
}
