//! Checks that no node removes the last intact copy of a version that the cluster's rows name, or a block that it
//! [needs](needed).
//!
//! Every node's stores are [wrapped](stores), so the check covers any code that removes or replaces data. It mirrors
//! the rows of all machines, including stopped and removed ones, and uses none of the nodes' rules for deletion. It
//! never reads through a row store, draws a random number or waits, so it does not change a run.
//!
//! Injected faults are not checked, and random damage to a log is noticed only when its node restarts. A newer value of
//! a row may replace the last copy of the earlier one.

mod blocks;
mod contents;
mod items;
mod needed;
mod owners;
mod retained;
mod rows;
mod stores;
mod unused;
mod versions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use trellis_env::simulation::Simulation;
use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::layout::LayoutVersion;
use trellis_spec::quorum::NodeId;
use trellis_storage::{BlockName, MemoryBlockDisk, MemoryDisk};

use super::backup::LAYOUTS;
use super::records::counters::Counters;
use super::records::journal::Journal;
use super::slot::Machine;
use crate::allowances::Allowance;
use crate::stored;
use blocks::BlockDisks;
use items::Items;
use owners::{Owners, Place};
use rows::{RowCopies, Tick};
use versions::{Version, Versions};

pub(super) use stores::{WatchedBlocks, WatchedRows};

/// The most losses of each kind that a run reports.
const REPORTS_MAX: usize = 3;
/// For how long a node may act on replies from before a disaster. No protocol can rule out that other copies are
/// destroyed while the replies that confirm them are in flight.
const EVIDENCE_AGE_MAX: Duration = Duration::from_secs(1);

/// The new value of a key of a row store, or `None` if the key is removed.
type Write = (Bytes, Option<Bytes>);

/// The check of one run. Clones share their state.
#[derive(Clone)]
pub(crate) struct Removals {
    state: Arc<Mutex<State>>,
    simulation: Simulation,
    journal: Journal,
    counters: Counters,
}

#[derive(Default)]
struct State {
    machines: BTreeMap<NodeId, MirroredStore>,
    owners: Owners,
    rows: RowCopies,
    items: Items,
    blocks: BlockDisks,
    /// The versions for which each former owner must [retain](retained) a block.
    retained: BTreeMap<(NodeId, BlockName), Vec<Version>>,
    /// The versions that need each block of a node that runs on [older rows](Removals::set_rows_aside).
    set_aside: BTreeMap<(NodeId, BlockName), Version>,
    /// The virtual time of the current event.
    now: Duration,
    /// Whether the current writes are an injected fault.
    is_injecting: bool,
    /// The number of losses of each kind.
    losses: BTreeMap<&'static str, usize>,
}

/// The row store of one machine.
#[derive(Default)]
struct MirroredStore {
    /// The index of the node.
    index: usize,
    /// The time of the last disaster since the node started.
    disaster_at: Option<Duration>,
    /// The value of every key of a row, an inline body or a K2V value that the store has ever had.
    values: BTreeMap<Bytes, Option<Bytes>>,
    /// When the node last started.
    started_at: Tick,
    /// When the node last dropped a reference to each block.
    dropped_at: BTreeMap<BlockName, Tick>,
    /// The layouts that the node has stored, by their keys.
    layouts: BTreeMap<Bytes, LayoutRecord>,
}

struct LayoutRecord {
    version: LayoutVersion,
    written_at: Duration,
}

/// Whether the check depends on a key of a row store.
fn is_mirrored(key: &[u8]) -> bool {
    matches!(
        key.first(),
        Some(&(stored::ROWS | stored::INLINE_BODIES | stored::ITEM_VALUES | stored::REFERENCES | LAYOUTS))
    )
}

impl Removals {
    pub(crate) fn new(simulation: &Simulation, journal: &Journal, counters: &Counters) -> Self {
        Removals {
            state: Arc::default(),
            simulation: simulation.clone(),
            journal: journal.clone(),
            counters: counters.clone(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        state.now = self.simulation.now();
        state
    }

    /// Reads the disks of a machine whose row store has just been opened. They can have lost writes, or be restored.
    pub(super) fn attach(&self, index: usize, machine: &Machine) {
        let state = &mut *self.lock();
        let node = machine.member.id;
        let store = state.machines.entry(node).or_default();
        (store.index, store.disaster_at) = (index, None);
        store.started_at = state.rows.tick();
        store.layouts.retain(|key, _| machine.rows.durable(key).is_some());
        state.blocks.attach(node, machine.blocks.clone());
        state.reload(node, &machine.rows);
    }

    /// Records that faults beyond the tolerance have just destroyed data.
    pub(crate) fn record_disaster(&self) {
        for store in self.state.lock().machines.values_mut() {
            store.disaster_at = Some(self.simulation.now());
        }
    }

    /// Records that the disks of a stopped machine no longer exist.
    pub(crate) fn destroy(&self, node: NodeId) {
        let state = &mut *self.state.lock();
        state.blocks.detach(node);
        state.reload(node, &MemoryDisk::new());
    }

    /// Erases the disks of a stopped machine, which counts as a removal of all its data.
    pub(crate) fn erase(&self, node: NodeId, disk: &MemoryBlockDisk) {
        for file in disk.names() {
            let was_intact = self.has_intact_file(node, file);
            disk.lose(file);
            if was_intact {
                self.check_file(node, file);
            }
        }
        let keys = Vec::from_iter(self.state.lock().machines[&node].values.keys().cloned());
        self.check_batch(node, &Vec::from_iter(keys.into_iter().map(|key| (key, None))));
    }

    /// Runs a fault that writes to row stores. Its removals are not checked.
    pub(crate) fn inject<T>(&self, fault: impl FnOnce() -> T) -> T {
        self.state.lock().is_injecting = true;
        let result = fault();
        self.state.lock().is_injecting = false;
        result
    }

    /// Records that a fault has damaged this value in the log of every machine.
    pub(crate) fn record_damaged_value(&self, damaged: &Bytes) {
        let state = &mut *self.state.lock();
        for node in Vec::from_iter(state.machines.keys().copied()) {
            let values = state.machines[&node].values.iter();
            let copies = values.filter(|(_, value)| value.as_ref() == Some(damaged));
            let writes = Vec::from_iter(copies.map(|(key, _)| (key.clone(), None)));
            state.apply(node, &writes);
        }
    }

    /// Records that a fault has altered a file with this name on some disk.
    pub(crate) fn record_damaged_file(&self, file: BlockName) {
        self.state.lock().blocks.suspect(file);
    }

    /// Checks a batch that a node has applied.
    fn check_batch(&self, node: NodeId, writes: &[Write]) {
        let state = &mut *self.lock();
        let effects = state.apply(node, writes);
        if state.is_injecting || effects.removals == 0 {
            return;
        }
        self.counters.add("removals: a row was checked", effects.removals);
        for version in effects.lost_versions {
            let subject = format!("the last intact copy of a row of {}", state.describe(&version));
            self.report(state, node, "a row", &subject);
        }
        for value in effects.lost_values {
            let subject = format!("the last intact copy of a K2V value {}", value.escape_ascii());
            self.report(state, node, "a K2V value", &subject);
        }
    }

    fn has_intact_file(&self, node: NodeId, file: BlockName) -> bool {
        self.state.lock().blocks.is_intact(node, file)
    }

    fn report(&self, state: &mut State, node: NodeId, kind: &'static str, subject: &str) {
        let MirroredStore { index, disaster_at, .. } = state.machines[&node];
        if disaster_at.is_some_and(|time| self.simulation.now() - time <= EVIDENCE_AGE_MAX) {
            return self.counters.allow(Allowance::RemovalDuringDisaster);
        }
        let losses = state.losses.entry(kind).or_default();
        *losses += 1;
        if *losses <= REPORTS_MAX {
            let problem = format!("node {index} has removed {subject}");
            self.journal.fail(problem);
        }
    }
}

/// What a batch has removed.
struct Effects {
    /// The number of intact rows and K2V values.
    removals: usize,
    /// The named versions that were readable, and no longer are.
    lost_versions: Vec<Version>,
    /// The keys of the named K2V values that have lost their last copy.
    lost_values: Vec<Vec<u8>>,
}

impl State {
    fn versions(&self) -> Versions<'_> {
        Versions {
            owners: &self.owners,
            rows: &self.rows,
            blocks: &self.blocks,
            needs_owners: false,
            includes_former_owners: false,
            includes_superseded: false,
        }
    }

    /// Names a version, and lists the remaining copies of its row.
    fn describe(&self, version: &Version) -> String {
        format!("{version}{}", self.describe_copies(&version.key))
    }

    fn describe_copies(&self, key: &[u8]) -> String {
        let copies = self.rows.of(key).map(|(place, copy)| {
            let role = if self.owners.includes(place) { "owner" } else { "former owner" };
            format!("\n  node {} ({role}): {copy}", self.machines[&place.node].index)
        });
        copies.collect()
    }

    fn store_mut(&mut self, node: NodeId) -> &mut MirroredStore {
        self.machines.get_mut(&node).expect("the machine is attached")
    }

    fn reload(&mut self, node: NodeId, disk: &MemoryDisk) {
        let changed = |(key, value): (&Bytes, &Option<Bytes>)| {
            let durable = disk.durable(key);
            (durable != *value).then(|| (key.clone(), durable))
        };
        let writes = Vec::from_iter(self.machines[&node].values.iter().filter_map(changed));
        self.apply(node, &writes);
    }

    /// Applies a batch to the mirror of a machine.
    fn apply(&mut self, node: NodeId, writes: &[Write]) -> Effects {
        let mut rows = rows::Changes::new();
        let mut values = items::Changes::new();
        for (physical, value) in writes {
            if physical[0] == LAYOUTS {
                if let Some(layout) = self.owners.new_forced_layout(physical, value.as_deref()) {
                    self.record_retained(&layout);
                }
                if let Some(version) = self.owners.observe(physical, value.as_deref()) {
                    let written_at = self.now;
                    let record = LayoutRecord { version, written_at };
                    self.store_mut(node).layouts.entry(physical.clone()).or_insert(record);
                }
                continue;
            }
            let (partition, entered, key) = stored::parse(physical).expect("the key has a partition");
            if physical[0] == stored::REFERENCES {
                if let (Some(block), None) = (key.first_chunk(), value) {
                    let tick = self.rows.tick();
                    self.store_mut(node).dropped_at.insert(BlockName(*block), tick);
                }
                continue;
            }
            let place = Place { node, partition, entered };
            match physical[0] {
                stored::ITEM_VALUES => self.items.stage(&mut values, (key, place), value.as_deref()),
                table => self.rows.stage(&mut rows, (key, place), table, value.as_ref()),
            }
            self.store_mut(node).values.insert(physical.clone(), value.clone());
        }

        let versions = self.versions();
        let (removed_rows, mut lost_versions) = versions.at_risk(&rows);
        let is_in_use = |bucket| versions.bucket_row(bucket).is_some();
        let (removed_values, lost_values) = self.items.losses(&values, &self.owners, is_in_use);
        self.rows.commit(rows, &self.owners);
        self.items.commit(values);
        lost_versions.retain(|version| !self.versions().is_readable(version, None));
        Effects { removals: removed_rows + removed_values, lost_versions, lost_values }
    }
}
