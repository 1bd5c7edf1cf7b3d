//! What a node knows about its own copies: since when a partition was not seen to be whole, how much was found there, and
//! what keeps it from being whole. It is lost with the process, for a disk may have changed while nobody looked.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use trellis_env::Env;
use trellis_link::fanout;
use trellis_spec::layout::{Layout, LayoutVersion, Partition};
use trellis_spec::quorum::NodeId;

use super::contact::{Contact, LOOK_AFTER};
use super::copies::Copies;
use super::corrupt::Unrepaired;
use super::due::{Due, Occasion};
use super::misses::Misses;
use super::moves::Moves;
use super::recovery::RecoveryProgress;
use super::returning::Returning;
use super::trees::ToldTrees;
use super::workers::{Worker, WorkerReport, WorkerState, Workers};
use crate::blocks::presence::DiskScans;
use crate::common::amount::{Amount, Count};
use crate::layouts::Known;

/// The state of a node's replicas, as verified by that node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "ReplicaReport"))]
pub struct Evidence {
    /// The latest layout version that the node knows.
    #[cfg_attr(feature = "schema", schemars(with = "u64"))]
    pub layout: LayoutVersion,
    /// The number of partitions that are assigned to the node.
    pub partitions: u64,
    /// The partitions that the node has not synced for that layout yet.
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u16>"))]
    pub unsynced: Vec<Partition>,
    /// The partitions that have not been verified since the process started, or were incomplete at the last check.
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u16>"))]
    pub doubtful: Vec<Partition>,
    /// The partitions that were verified, but not since the layout changed or since a peer was unreachable. Either node
    /// may have missed writes.
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u16>"))]
    pub outdated: Vec<Partition>,
    /// All writes acknowledged before this time are on the node, except in the `unsynced`, `doubtful` and `outdated`
    /// partitions. In microseconds since the Unix epoch, by the node's clock.
    pub whole_until_us: u64,
    /// The number of referenced blocks of which no replica remains, by partition.
    #[cfg_attr(feature = "schema", schemars(with = "BTreeMap<u16, u64>"))]
    pub lost: BTreeMap<Partition, u64>,
    /// Whether the node has stopped serving because its data directory is an older copy than its peers have seen.
    pub is_old_copy: bool,
    /// Whether a disk that may hold blocks is unavailable.
    pub disk_away: bool,
    /// The internal numeric IDs of the nodes in the layout that did not respond to the last request.
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u64>"))]
    pub away: Vec<NodeId>,
    /// The size of each partition at its last count, plus the data that was copied to it since.
    #[cfg_attr(feature = "schema", schemars(with = "BTreeMap<u16, Count>"))]
    pub held: BTreeMap<Partition, Count>,
    /// The worker that syncs partitions for new layouts, if it has ever run.
    pub sync: Option<WorkerReport>,
    /// The estimated number of seconds until the current or next anti-entropy repair finishes.
    pub comparison_left_s: Option<u64>,
    /// The missing data that was repaired since the process started.
    pub repaired: Amount,
    /// The number of corrupt blocks that were found and quarantined since the process started.
    pub damaged_blocks: u64,
    /// The start of the last complete scrub, in microseconds since the Unix epoch. Null until the first scrub finishes.
    pub scrubbed_us: Option<u64>,
}

/// What the repairer and the scrubber of a node found out.
#[derive(Debug, Default)]
pub struct Repairs {
    /// What was seen of the copies.
    pub copies: Copies,
    pub contact: Contact,
    /// What others missed.
    pub(crate) misses: Misses,
    /// What they and others are doing.
    pub workers: Workers,
    /// When the disks were asked for blocks.
    pub looks: DiskScans,
    /// What others were told of this node's copies.
    pub told: ToldTrees,
    pub repaired: Arc<Moves>,
    pub damaged: AtomicU64,
    pub corrupt: Unrepaired,
    /// Zero: not yet.
    pub scrubbed_us: AtomicU64,
    pub due: Due,
    /// What the collector will delete, and when.
    pub returning: Returning,
    pub recovery: RecoveryProgress,
    /// Somebody wants every block read now.
    pub scrub: Notify,
}

impl Repairs {
    /// Looks at these partitions soon, for something may be missing.
    pub(crate) fn repair_now(&self, partitions: impl IntoIterator<Item = Partition>) {
        self.due.add(partitions, Occasion::Trouble);
    }

    /// Compares everything that this node holds.
    pub(crate) fn compare_all(&self, known: &Known) {
        self.due.add(mine(known), Occasion::Turn);
    }

    /// Schedules the comparison that follows when replicas are reachable again.
    pub(crate) fn compare_after_return(&self, known: &Known) {
        let (returned, mut partitions) = (self.contact.take_returned(), mine(known));
        if let Some(layout) = large_layout(known) {
            partitions.retain(|partition| layout.replicas(*partition).iter().any(|node| returned.contains(node)));
        }
        self.due.add(partitions, Occasion::Turn);
    }

    /// Something is gone that was there: nothing is known of these any more, and others may be gone as well.
    pub fn doubt(&self, partitions: &[Partition]) {
        self.copies.doubt(partitions);
        self.looks.doubt(partitions);
        self.repair_now(partitions.iter().copied());
    }

    /// A node says that writes to these partitions did not come here: they are not known to be whole any more.
    pub(crate) fn missed(&self, partitions: &[Partition]) {
        self.copies.doubt(partitions);
        self.repair_now(partitions.iter().copied());
    }

    /// Nothing is known any more of partitions that are not among these.
    pub fn retain(&self, mine: &[Partition]) {
        self.copies.retain(mine);
        self.due.retain(mine);
    }

    /// Begins to read every block now.
    pub fn scrub_now(&self) {
        self.scrub.notify_one();
    }

    /// What is known, but for the disks.
    pub fn evidence(&self, env: &Env, known: &Known) -> Evidence {
        let mine = mine(known);
        let newest = known.newest();
        let whole = self.copies.whole();
        let failed_at = |partition| match large_layout(known) {
            Some(layout) => self.contact.failed_among(&layout.replicas(partition)),
            None => self.contact.failed_at(),
        };
        let (mut unsynced, mut doubtful, mut outdated) = (Vec::new(), Vec::new(), Vec::new());
        let mut whole_until_us = u64::MAX;
        for partition in &mine {
            if known.synced(*partition, known.peer.me) < newest && newest > LayoutVersion(1) {
                unsynced.push(*partition);
            }
            match whole.get(partition).filter(|_| !self.corrupt.affects(*partition)) {
                Some(seen) => {
                    whole_until_us = whole_until_us.min(seen.until_us);
                    if seen.layout != newest || failed_at(*partition).is_some_and(|failed_at| seen.at <= failed_at) {
                        outdated.push(*partition);
                    }
                }
                None => doubtful.push(*partition),
            }
        }
        let (lost, scrubbed_us) = (self.copies.lost_blocks(), self.scrubbed_us.load(Ordering::Relaxed));
        Evidence {
            layout: newest,
            partitions: mine.len() as u64,
            unsynced,
            doubtful,
            outdated,
            lost,
            is_old_copy: false,
            disk_away: false,
            away: self.contact.away(|node| is_replica(known, node)),
            held: self.copies.all_held(),
            sync: self.workers.of(env, Worker::Migration),
            comparison_left_s: self.left(env, Worker::Comparison).or_else(|| self.next_look(env)),
            whole_until_us: if whole_until_us == u64::MAX { 0 } else { whole_until_us },
            repaired: self.repaired.now(),
            damaged_blocks: self.damaged.load(Ordering::Relaxed),
            scrubbed_us: (scrubbed_us > 0).then_some(scrubbed_us),
        }
    }

    fn left(&self, env: &Env, worker: Worker) -> Option<u64> {
        self.workers.of(env, worker)?.seconds_left
    }

    /// Between two looks: the pause until the next one, and as long as the last one took.
    fn next_look(&self, env: &Env) -> Option<u64> {
        let idle = self.workers.of(env, Worker::Comparison)?;
        (idle.state == WorkerState::Idle).then(|| LOOK_AFTER.as_secs() + idle.seconds)
    }
}

/// The partitions that this node is to hold.
pub fn mine(known: &Known) -> Vec<Partition> {
    let (me, newest) = (known.peer.me, known.peer.knowledge.newest());
    let all = newest.into_iter().flat_map(|newest| newest.partitions());
    all.filter(|partition| newest.is_some_and(|newest| newest.holds(me, *partition)))
        .collect()
}

/// The newest layout, if it is that of a large cluster.
fn large_layout(known: &Known) -> Option<&Layout> {
    let newest = known.peer.knowledge.newest();
    newest.filter(|_| fanout::is_large(known.peer_count()))
}

/// Does the newest layout name it, and not as a gateway?
fn is_replica(known: &Known, node: NodeId) -> bool {
    let member = known.peer.knowledge.newest().and_then(|newest| newest.member(node));
    member.is_some_and(|member| member.role.stores())
}
