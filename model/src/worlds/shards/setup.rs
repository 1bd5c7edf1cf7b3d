//! The moves, faults and bounds of a world.
//!
//! [`shards`](crate::worlds::shards) defines *map*, *mover*, *header* and *watermark*.

use std::fmt;

use super::LocalReads;

/// The configuration of a world.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// The number of replicas of the first shard, and of every other shard.
    pub replicas: [usize; 2],
    /// The moves.
    pub moves: Moves,
    /// The kind of bucket, which determines the notation of the script.
    pub bucket: Bucket,
    /// Whether a new node replaces a replica of the first shard, and of the second.
    pub layouts: [bool; 2],
    /// The number of stamps that an operation can use, unless it is versioned. A mover or a repair can use half as
    /// many.
    pub stamps: u8,
    /// A versioned operation reaches its deadline instead of starting a round beyond this number.
    pub rounds: u32,
    /// The number of repairs, in addition to the syncs of a layout change.
    pub repairs: u8,
    /// The clocks can be in any order, rather than in the order of the script.
    pub skews_clocks: bool,
    /// Responses can be lost, and requests can arrive twice or after the end of their round.
    pub delays: bool,
    /// Actors can time out or crash, and a replica can crash while it stores a header.
    pub crashes: bool,
    /// Most clients reserve the stamps of their writes at one replica, rather than at a majority.
    pub has_near_replicas: bool,
    /// There are two movers, and two repairs can run concurrently.
    pub duplicates: bool,
    /// Replicas purge tombstones. With `crashes`, other buckets also raise the watermarks.
    pub purges: bool,
    /// Whether and how local reads are checked.
    pub local: Option<LocalReads>,
    /// Steps that lead to a rare situation, from which the search starts. `move` starts a move, `2` is the next step of
    /// actor 2, `2>X1` delivers its request to node 1 of the first shard, `2*` runs it until it stops, `2!` crashes it,
    /// and `2@Y1` makes it start a repair or a comparison of that replica. `2?` runs that repair until it settles a row.
    /// `X` or `Y` elects the second layout of that shard. With `full`, any replica in a transition can lack the space for a
    /// vote that a sync requests in the joint stage, and `2-X1` delivers a request with that result. A write
    /// reserves its stamp before its first step, and `2r` does only that.
    pub opening: &'static str,
}

/// The kind of bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bucket {
    /// Without versioning.
    Unversioned,
    /// With versioning.
    Versioned,
    /// With versioning, and an object from before it was enabled.
    Legacy,
}

/// The changes of the map. Key 0 is `a`, and key 1 is `b`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moves {
    /// The bucket keeps its only shard.
    Fixed,
    /// Both keys move to a new shard.
    Split,
    /// Only key 1 moves to a new shard.
    UpperSplit,
    /// The first shard is merged into the second, which already has key 1.
    Merge,
    /// Both keys move to a new shard, and then to another one. Either move can be abandoned.
    Chain,
    /// Key 0 moves to the shard of key 1, and the rest of the first shard follows. Abandoning either move is attempted.
    Shift,
}

impl Moves {
    /// The first key and the destination of each move.
    pub(super) fn plan(self) -> &'static [(&'static str, usize)] {
        match self {
            Moves::Fixed => &[],
            Moves::Split => &[("a", 1)],
            Moves::UpperSplit => &[("b", 1)],
            Moves::Merge => &[("b", 1), ("", 1)],
            Moves::Chain => &[("a", 1), ("a", 2)],
            Moves::Shift => &[("b", 1), ("a", 1), ("", 1)],
        }
    }

    /// Whether the first move finishes before the search starts.
    pub(super) fn starts_split(self) -> bool {
        matches!(self, Moves::Merge | Moves::Shift)
    }

    pub(super) fn abandons(self) -> bool {
        matches!(self, Moves::Chain | Moves::Shift)
    }

    pub(super) fn shards(self) -> usize {
        1 + usize::from(self != Moves::Fixed) + usize::from(self == Moves::Chain)
    }
}

impl Setup {
    pub(super) fn has_full_disks(&self) -> bool {
        self.opening.contains("full")
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let moves = match self.moves {
            Moves::Fixed => "one shard",
            Moves::Split => "split",
            Moves::UpperSplit => "upper split",
            Moves::Merge => "merge",
            Moves::Chain => "chain",
            Moves::Shift => "shift",
        };
        write!(f, "{moves}, {}", self.replicas[0])?;
        if self.moves != Moves::Fixed {
            write!(f, "+{}", self.replicas[1])?;
        }
        let is_local = |option: fn(LocalReads) -> bool| self.local.is_some_and(option);
        let options = [
            (self.bucket == Bucket::Versioned && self.local.is_some(), "versioned"),
            (self.bucket == Bucket::Legacy, "legacy object"),
            (self.layouts[0], "source layout"),
            (self.layouts[1], "destination layout"),
            (self.repairs > 0, "repairs"),
            (self.skews_clocks, "skew"),
            (self.delays, "delays"),
            (self.crashes, "crashes"),
            (self.has_near_replicas, "near"),
            (self.duplicates, "two movers"),
            (self.purges, "purges"),
            (is_local(|local| local.comparisons > 0), "comparisons"),
            (self.has_full_disks(), "full disks"),
            (!self.opening.is_empty(), "after an opening"),
        ];
        let mut enabled = options.iter().filter(|(is_enabled, _)| *is_enabled);
        enabled.try_for_each(|(_, option)| write!(f, ", {option}"))
    }
}
