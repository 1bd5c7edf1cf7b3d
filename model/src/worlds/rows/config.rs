//! The options of a row world.
//!
//! [`rows`](crate::worlds::rows) defines *pull*.

/// The order of the coordinators' clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clocks {
    /// The order of the script: a later operation has a later clock.
    InOrder,
    /// Every possible order.
    AnyOrder,
}

/// The stamp that an attempt gets when it retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restamp {
    /// Immediately, a stamp just above the highest that it has seen.
    Close,
    /// At any later time, either that stamp or one above every stamp in the world.
    CloseOrFar,
}

/// Whether serving a request and receiving the reply are one action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fusion {
    /// They are one action.
    Fused,
    /// They are separate actions.
    Apart,
}

/// Whether a request can be resent after its reply was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resend {
    /// Each request is served at most once.
    Never,
    /// A request can be served again.
    Allowed,
}

/// The faults that affect messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Faults {
    /// Messages can be lost, or delayed even beyond the end of their round.
    All,
    /// No coordinator times out, and no reply is lost. This small subset of schedules is for mutants that need long
    /// paths.
    Delays,
}

/// When a replica's changes become durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disks {
    /// Immediately.
    Immediate,
    /// At the next flush. Replies wait for the flush, and a crash loses all unflushed changes.
    Grouped {
        /// The maximum number of replica crashes.
        crashes: u8,
    },
    /// As `Grouped`, but the reply to a read does not wait for the flush.
    Dirty {
        /// The maximum number of replica crashes.
        crashes: u8,
    },
    /// As `Grouped`, but the reply to a pull does not wait for the flush.
    DirtyPull {
        /// The maximum number of replica crashes.
        crashes: u8,
    },
}

impl Disks {
    /// The maximum number of replica crashes; `None` if every change is durable immediately.
    pub fn crashes(self) -> Option<u8> {
        match self {
            Disks::Immediate => None,
            Disks::Grouped { crashes } | Disks::Dirty { crashes } | Disks::DirtyPull { crashes } => Some(crashes),
        }
    }
}

/// Whether and how replicas repair each other's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AntiEntropy {
    /// There is no repair.
    Off,
    /// A replica sends its value as a write-back, which respects promises.
    Guarded,
    /// The newer value replaces the older one, regardless of promises.
    Raw,
}

/// Whether a stamp can be reused after a coordinator crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stamps {
    /// Every stamp is used once.
    Unique,
    /// The next operation of the same client gets the same stamps.
    Reused,
}

/// The criterion by which histories are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Witness {
    /// The exact specification of [`crate::search::history`].
    History,
    /// Compares only stamps: a read that starts after a write was acknowledged returns no older version.
    AfterWrites,
    /// Compares only stamps: a read that starts after another read has returned returns no older version.
    AfterReads,
}

/// Whether operations can reach their deadlines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deadlines {
    /// Only if the client has another operation to run afterwards.
    BeforeNext,
    /// Never.
    Never,
}

/// How many syncing nodes can settle rows concurrently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Settlers {
    /// One, and its messages never outlive their round. This is a subset of all schedules.
    OneAtATime,
    /// Any number, with delayed messages.
    Any,
}

/// When the source of a pull reads the rows that it sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Snapshots {
    /// After it has adopted the puller's view.
    AfterFence,
    /// At any earlier time.
    BeforeFence,
    /// As `AfterFence`, but the digest can be from any earlier time, because changes are queued before they are added
    /// to it.
    TreesLag,
}

/// Whether a sync compares digests to avoid pulling rows that it already has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparing {
    /// The sync pulls all rows.
    Never,
    /// The sync compares digests first, and pulls only the rows that differ.
    First,
}

/// Whether tombstones are purged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Collection {
    /// Never.
    Off,
    /// At any time at which the protocol allows it.
    On,
    /// As `On`, and tombstones of other rows in the partition are purged too, which raises the purge watermarks.
    OthersToo,
}

/// What happens to a node's former rows when it enters a partition again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entrance {
    /// They are deleted.
    Wiped,
    /// They are kept.
    KeepsRows,
}

/// Whether a disk can lose data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskLoss {
    /// No disk loses data.
    Never,
    /// One disk loses all rows, and its node continues under the same identity without noticing.
    Unnoticed,
    /// One disk loses all rows, and its node serves no request until it has synced. This is not enough for safety.
    Noticed,
    /// The first row becomes corrupt on one disk, and its node notices.
    CorruptRow,
    /// No disk loses data, but some fill up.
    Full,
}
