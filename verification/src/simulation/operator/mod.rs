//! The operator of every profile, who changes [layouts] as the commands would, and follows the [advice] of the status
//! and of the manual (docs/operate/recovery.md). A migration that stalls nevertheless fails the run.

mod advice;
mod layouts;
mod space;

use std::time::Duration;

use trellis_spec::layout::{Knowledge, Layout, Partition};

use super::World;
use super::config::forced::Choice;

pub(super) use layouts::{declare_lost, draft};

/// The time allowed for each step of a recovery. It covers several rounds of every background worker.
const TIMEOUT: Duration = Duration::from_secs(150);
/// A migration that takes longer counts as stalled.
const MIGRATION_TIME: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often the operator follows the advice for one migration. A step can uncover the next obstacle.
const ADVICE_ROUNDS: usize = 5;

#[derive(Clone, Copy)]
pub(super) struct Operator<'a> {
    world: &'a World,
}

impl World {
    pub(super) fn operator(&self) -> Operator<'_> {
        Operator { world: self }
    }
}

/// Repeats an attempt until it succeeds. After [`TIMEOUT`], returns `problem` with the last error.
pub(super) async fn eventually(
    world: &World,
    problem: &str,
    mut attempt: impl AsyncFnMut() -> Result<(), String>,
) -> Result<(), String> {
    let started = world.sim.now();
    let timeout = world.sim.choose_duration(Choice::LastingTimeoutMs, TIMEOUT);
    while let Err(error) = attempt().await {
        let waited = world.sim.now() - started;
        if waited > timeout {
            return Err(format!("{problem}: {error}"));
        }
        world.sim.sleep(POLL_INTERVAL + waited / 4).await;
    }
    Ok(())
}

impl Operator<'_> {
    /// The running members of the newest layout.
    pub(super) fn members(self) -> Vec<usize> {
        let cluster = &self.world.cluster;
        let (_, knowledge) = self.console();
        let members = newest(&knowledge).members.iter();
        let nodes = members.filter_map(|member| cluster.index_of(member.id));
        nodes.filter(|node| cluster.is_up(*node)).collect()
    }

    /// The running nodes, including removed ones, except those that are rejected or have been declared lost.
    pub(super) fn serving_nodes(self) -> Vec<usize> {
        let cluster = &self.world.cluster;
        let (_, knowledge) = self.console();
        let mut nodes = self.world.running_nodes();
        nodes.retain(|node| !knowledge.lost().contains(&cluster.id(*node)) && !cluster.is_rejected(*node));
        nodes
    }

    /// Starts anti-entropy repair and a scrub on every member.
    pub(super) fn request_repairs(self) {
        self.log("the operator requests repairs".to_owned());
        for node in self.members() {
            self.world.cluster.request_repairs(node);
        }
    }

    /// Waits until every member is synced for the newest layout. Returns whether that happened in time.
    pub(super) async fn await_migration(self) -> bool {
        let sim = &self.world.sim;
        let deadline = sim.now() + MIGRATION_TIME;
        while !self.is_migrated() && sim.now() < deadline {
            sim.sleep(POLL_INTERVAL).await;
        }
        self.is_migrated()
    }

    /// Waits for the migration, and follows the advice for as long as it stalls.
    pub(super) async fn finish_migration(self) -> Result<(), String> {
        if self.await_migration().await {
            return Ok(());
        }
        for _ in 0..ADVICE_ROUNDS {
            self.log("the migration stalls".to_owned());
            let added_before = self.added_disks();
            self.follow_node_advice().await?;
            Box::pin(self.follow_data_advice()).await;
            // A new disk needs time to take effect, and can make deletions unnecessary.
            let has_new_disk = self.added_disks() > added_before;
            if !has_new_disk || !self.await_migration().await {
                Box::pin(self.delete_corrupt_objects()).await;
            }
            if !self.await_migration().await {
                self.stop_rejected_nodes();
                self.stop_node_with_corrupt_rows();
                self.declare_stopped_nodes_lost().await?;
            }
            if self.await_migration().await {
                self.world.counters.count("advice: a stalled migration finished");
                return Ok(());
            }
        }
        let problems = self.diagnoses().await.into_iter().map(|diagnosis| diagnosis.problem);
        let problems = problems.map(|problem| format!("\n  {}: {}", problem.summary, problem.action));
        let problems = String::from_iter(problems);
        Err(format!("a migration stalls although the operator has followed the advice{problems}"))
    }

    fn added_disks(self) -> u64 {
        let counts = self.world.counters.counts();
        let events = [advice::ADDED_DISK, advice::ADDED_CAPACITY];
        events.iter().filter_map(|event| counts.get(event)).sum()
    }

    pub(super) fn is_migrated(self) -> bool {
        self.unsynced_partitions().is_empty()
    }

    fn unsynced_partitions(self) -> Vec<Partition> {
        let layouts = self.world.cluster.layouts(self.console().0);
        let state = layouts.expect("the node is up").now();
        let layout = newest(&state.peer.knowledge);
        let is_unsynced = |partition: &Partition| {
            let mut owners = layout.replicas(*partition).into_iter();
            owners.any(|owner| state.synced(*partition, owner) != layout.version)
        };
        layout.partitions().filter(is_unsynced).collect()
    }

    /// The node on which the operator runs commands, and its knowledge.
    fn console(self) -> (usize, Knowledge) {
        self.try_console().expect("a node is up")
    }

    /// The running node with the newest layout, preferably a member, and its knowledge.
    fn try_console(self) -> Option<(usize, Knowledge)> {
        let cluster = &self.world.cluster;
        let nodes = (0..cluster.len()).rev();
        let states = nodes.filter_map(|node| Some((node, cluster.layouts(node)?.now())));
        let (node, state) = states.max_by_key(|(node, state)| {
            let knowledge = &state.peer.knowledge;
            let is_member = newest(knowledge).member(state.peer.me).is_some();
            let is_accepted = !cluster.is_rejected(*node);
            (knowledge.epoch(), state.newest(), is_member, is_accepted)
        })?;
        Some((node, state.peer.knowledge.clone()))
    }

    fn log(self, event: String) {
        self.world.journal.log_fault(event);
    }
}

pub(super) fn newest(knowledge: &Knowledge) -> &Layout {
    knowledge.newest().expect("every node has a layout")
}
