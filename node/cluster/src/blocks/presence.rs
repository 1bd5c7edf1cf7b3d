//! Whether the data of blocks are here, and how often the disk is asked.
//!
//! References are in the trees that replicas compare ([`super::references`]); of their data these say where some are missing. To
//! ask for that costs an access to the disk for each block of which the system remembers nothing: minutes for one partition of a
//! large store on a hard disk. So a look at all blocks of a partition pays for a while, the longer it took: until then they
//! are taken to be here, but for those of which this node is not sure, and these are asked for. A small store is looked at
//! whenever it is compared.
//!
//! What this node itself does to its blocks is known without a look ([`super::keeper`]). What others do to them, or a disk,
//! shows when a block is read, when the status is asked for ([`Replica::glance`](crate::replica::Replica)), or at the next
//! look.

use std::collections::BTreeMap;
use std::time::Duration;

use trellis_spec::block::{Data, Pulled};
use trellis_spec::layout::Partition;
use trellis_spec::row::BlockReference;

use crate::sync::{Mutex, MutexGuard, PoisonError};

/// After a look nobody looks again for so many times as long as it took.
const REST: u32 = 20;

/// A reference, and what this node has of its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LocalReference {
    pub reference: BlockReference,
    pub copy: LocalCopy,
}

/// The data of a block at this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LocalCopy {
    /// They take so many bytes.
    Here(u64),
    /// They are not here.
    Absent,
    /// They may lie on a disk that is away, or cannot be read.
    Unknown,
}

impl LocalReference {
    /// How much the data take here; nothing if they cannot be had here, for whatever reason: then this node needs another
    /// copy.
    pub fn bytes(&self) -> Option<u64> {
        match self.copy {
            LocalCopy::Here(bytes) => Some(bytes),
            LocalCopy::Absent | LocalCopy::Unknown => None,
        }
    }

    /// What another node is told that pulls it. Data of which this one does not know count as held: what no source holds
    /// was never acknowledged, and this node cannot say that. The puller then looks for them, here and elsewhere, and is
    /// not synced before it found them.
    pub fn told(self) -> Pulled {
        let data = match self.copy {
            LocalCopy::Here(_) | LocalCopy::Unknown => Data::Verified,
            LocalCopy::Absent => Data::Absent,
        };
        Pulled {
            reference: self.reference,
            data,
        }
    }
}

/// What a look found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Scanned {
    /// References that there were.
    pub references: u64,
    /// Blocks that were here.
    pub blocks: u64,
    /// Bytes that they take.
    pub bytes: u64,
}

impl Scanned {
    /// How many blocks are here by now, and how many bytes they take, if there are so many references.
    pub fn now(&self, references: u64) -> (u64, u64) {
        let part = |of: u64| u128::from(of) * u128::from(references) / u128::from(self.references.max(1));
        let [blocks, bytes] = [self.blocks, self.bytes].map(|of| u64::try_from(part(of)).unwrap_or(u64::MAX));
        (blocks, bytes)
    }
}

/// The last look at each partition's blocks.
#[derive(Debug, Default)]
pub struct DiskScans(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    last: BTreeMap<Partition, Look>,
    /// When the last completed look began.
    seen: BTreeMap<Partition, Duration>,
    /// Looks that were begun.
    begun: u64,
}

/// A look at all blocks of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Look {
    /// It is going on, and has this number.
    GoingOn(u64),
    /// It is over.
    Done {
        /// Until this moment, what it found is taken to be so.
        pays_until: Duration,
        found: Scanned,
    },
}

/// The holder of this looks; nobody else does meanwhile.
#[derive(Debug)]
pub struct ScanGuard<'a> {
    looks: &'a DiskScans,
    partition: Partition,
    number: u64,
    began: Duration,
}

/// What to do about a partition of blocks.
#[derive(Debug)]
pub enum Turn<'a> {
    /// There is no need to look: all but those of which the node is not sure were here a while ago.
    Seen(Scanned),
    /// Look.
    Scan(ScanGuard<'a>),
    /// Somebody else is looking.
    Taken,
}

impl DiskScans {
    /// Whose turn it is to look at a partition's blocks, if anybody's.
    pub fn turn(&self, partition: Partition, now: Duration) -> Turn<'_> {
        let mut table = self.table();
        match table.last.get(&partition).copied() {
            Some(Look::GoingOn(_)) => return Turn::Taken,
            Some(Look::Done { pays_until, found }) if now < pays_until => return Turn::Seen(found),
            Some(Look::Done { .. }) | None => {}
        }
        table.begun += 1;
        let number = table.begun;
        table.last.insert(partition, Look::GoingOn(number));
        Turn::Scan(ScanGuard {
            looks: self,
            partition,
            number,
            began: now,
        })
    }

    /// How old at this moment what the disk said of a partition's blocks was. Partitions of rows are never looked at: what
    /// they hold is known.
    pub fn age(&self, partition: Partition, now: Duration) -> Duration {
        let seen = self.table().seen.get(&partition).copied();
        now.saturating_sub(seen.unwrap_or(now))
    }

    /// Something is gone, or may be: the next one to ask looks at the disk. A look that is going on may have passed by.
    pub fn doubt(&self, partitions: &[Partition]) {
        self.table().last.retain(|partition, _| !partitions.contains(partition));
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        // Entries are replaced one by one.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ScanGuard<'_> {
    /// The look is over, and found what the node does not know by itself to be missing.
    pub fn done(self, now: Duration, found: Scanned) {
        let took = now.saturating_sub(self.began);
        let done = Look::Done {
            pays_until: now.saturating_add(took.saturating_mul(REST)),
            found,
        };
        let mut table = self.looks.table();
        // Unless somebody doubted meanwhile.
        if table.last.get(&self.partition) == Some(&Look::GoingOn(self.number)) {
            table.last.insert(self.partition, done);
            table.seen.insert(self.partition, self.began);
        }
    }

    /// The look is over, and found so much to be missing that the next one to ask looks again.
    pub(crate) fn found_much_missing(self) {
        let mut table = self.looks.table();
        if table.last.get(&self.partition) == Some(&Look::GoingOn(self.number)) {
            table.seen.insert(self.partition, self.began);
        }
    }
}

impl Drop for ScanGuard<'_> {
    /// A scan that gives up, or found too much, leaves the turn to the next one.
    fn drop(&mut self) {
        let mut table = self.looks.table();
        if table.last.get(&self.partition) == Some(&Look::GoingOn(self.number)) {
            table.last.remove(&self.partition);
        }
    }
}
