//! Writes that a majority took and some replica did not: this node knows at once, for it coordinated them.
//!
//! A node that missed something is told of the partitions, compares its copies and gets what it lacks. What is noted here stays
//! until that node says, after it was told, that it has found the partition whole. A node of an older version cannot be told:
//! of it, only a comparison that began later counts. All of it is lost with the process, which the others notice
//! ([`crate::inventory::contact`]): they compare their copies then.

use std::collections::BTreeMap;

use trellis_spec::layout::Partition;
use trellis_spec::quorum::NodeId;

use super::evidence::Evidence;
use crate::sync::{Mutex, MutexGuard, Notify, PoisonError};

/// Why a replica did not take a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Miss {
    /// It has no room.
    Full,
    /// Its clock is so far behind this node's that it refuses the stamp.
    Clock,
    /// It could not do it; its log says why.
    Failed,
    /// It did not answer in time, or followed another layout just then.
    Unreached,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Misses {
    table: Mutex<Table>,
    /// Somebody missed something.
    pub news: Notify,
}

#[derive(Debug, Default)]
struct Table {
    missed: BTreeMap<(NodeId, Partition), Missed>,
    /// Counts what happens here: what is noted, told and asked.
    moment: u64,
}

#[derive(Debug, Clone, Copy)]
struct Missed {
    why: Miss,
    noted: u64,
    /// By this node's clock, in microseconds.
    at_us: u64,
    heard: Heard,
}

/// Does the node know that it missed something?
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Heard {
    No,
    /// Since this moment.
    Since(u64),
    /// Its version does not know how to be told.
    Never,
}

impl Misses {
    /// A node did not take a write.
    pub fn note(&self, node: NodeId, partition: Partition, why: Miss, at_us: u64) {
        {
            let mut table = self.table();
            let (noted, heard) = (table.next(), Heard::No);
            let missed = Missed {
                why,
                noted,
                at_us,
                heard,
            };
            table.missed.insert((node, partition), missed);
        }
        self.news.notify_one();
    }

    /// Who is to be told of which partitions, until which moment.
    pub(crate) fn to_tell(&self) -> (BTreeMap<NodeId, Vec<Partition>>, u64) {
        let table = self.table();
        let mut untold: BTreeMap<NodeId, Vec<Partition>> = BTreeMap::new();
        for ((node, partition), missed) in &table.missed {
            if missed.heard == Heard::No {
                untold.entry(*node).or_default().push(*partition);
            }
        }
        (untold, table.moment)
    }

    /// A node was told of all that was noted `until` then, or cannot be.
    pub fn told(&self, node: NodeId, until: u64, can_hear: bool) {
        let mut table = self.table();
        let now = table.next();
        let heard = if can_hear { Heard::Since(now) } else { Heard::Never };
        let of_node = table.missed.iter_mut().filter(|((of, _), _)| *of == node);
        of_node
            .filter(|(_, missed)| missed.noted <= until)
            .for_each(|(_, missed)| missed.heard = heard);
    }

    /// Now; a node that is asked after this tells of what it was told before.
    pub(crate) fn moment(&self) -> u64 {
        self.table().next()
    }

    /// A node that was `asked` at this moment has seen what of its copies. Clocks may differ by `skew_us`.
    pub fn hear(&self, node: NodeId, asked: u64, evidence: &Evidence, skew_us: u64) {
        let is_whole = |partition: &Partition| {
            ![&evidence.unsynced, &evidence.doubtful]
                .iter()
                .any(|lacking| lacking.contains(partition))
        };
        self.table().missed.retain(|(of, partition), missed| {
            let has_compared = match missed.heard {
                Heard::No => false,
                Heard::Since(told) => told < asked,
                Heard::Never => {
                    let is_new = evidence.whole_until_us > missed.at_us.saturating_add(skew_us);
                    is_new && !evidence.outdated.contains(partition)
                }
            };
            *of != node || !has_compared || !is_whole(partition)
        });
    }

    /// What is still missed, but for what was noted of nodes that do not hold the partition any more.
    pub fn now(&self, holds: impl Fn(NodeId, Partition) -> bool) -> BTreeMap<(NodeId, Partition), Miss> {
        let mut table = self.table();
        table.missed.retain(|(node, partition), _| holds(*node, *partition));
        table.missed.iter().map(|(of, missed)| (*of, missed.why)).collect()
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        // Entries are replaced one by one.
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    fn next(&mut self) -> u64 {
        self.moment += 1;
        self.moment
    }
}
