//! The tag bytes that identify messages between nodes and tables in the row store.
//!
//! Tags are part of the wire protocol and of the stored format: never change or reuse one. The tags of each group are
//! checked for uniqueness at compile time.
//!
//! Declare a new tag here. Add that of a table to the test in this file, and that of a message to the recorded
//! messages, which `node/cluster/src/messages.rs` describes. A new message also needs a link version (`LINK_PROTOCOLS`
//! in `node/link/src/tls.rs`).
//!
//! A new query about a node's status needs no new tag: it is a further `JsonVariant` of `CONDITION`. The previous
//! release replies to an unknown variant with its condition, so the new reply needs a required field that a condition
//! does not have.

/// Declares a group of tags and asserts that their values are distinct.
macro_rules! tags {
    ($($(#[$doc:meta])* $name:ident = $value:literal;)+) => {
        $($(#[$doc])* pub const $name: u8 = $value;)+

        const _: () = assert!(super::are_distinct(&[$($name),+]), "two tags have the same value");
    };
}

/// The first byte of a request to a peer.
pub mod message {
    tags! {
        /// A call to a replica. It has no separate tag: this byte is the version of its encoding.
        ENVELOPE = 1;
        /// A reservation of bandwidth for background traffic, or a query for a node's throughput. The reply starts with
        /// the same tag.
        BANDWIDTH = b'b';
        /// An exchange of node addresses.
        CONTACTS = b'c';
        /// A check whether any rows have changed or differ. The reply starts with the same tag.
        CHANGES = b'd';
        /// A query for older undelivered events of a key.
        EVENTS = b'e';
        /// A request between garbage collectors. The reply starts with the same tag.
        GARBAGE = b'G';
        /// A greeting, by which peers check each other's commit position and clock.
        GREETING = b'g';
        /// A query about a node's health. The reply starts with the same tag.
        CONDITION = b'h';
        /// A request of a node that [hands over](trellis_spec::handover) data, or for data that it has kept.
        HANDOVER = b'H';
        /// A query for which of the sender's unreachable peers are running.
        CONNECTIVITY = b'm';
        /// Layout gossip, a layout election, or a query for the state of a node's replicas.
        GOSSIP = b'l';
        /// A call to a replica that also [holds](trellis_spec::hold) its key.
        HOLD = b'o';
        /// The release of an operation's holds.
        RELEASE = b'O';
        /// A query for the commit position that a peer has stored for the sender. The reply starts with the same tag.
        RECALL = b'r';
        /// A step of a [rotation of the cluster secret](trellis_spec::secret). The reply starts with the same tag.
        SECRET = b'k';
        /// A request to store a block that the receiver fetches from another replica.
        STORE_FROM = b's';
        /// An exchange of the settings that must agree between nodes. The reply starts with the same tag.
        SETTINGS = b'S';
        /// A request about the [shares](trellis_spec::share) of a block.
        SHARES = b'f';
        /// The end of a write's [reservations](trellis_spec::reservation). It needs link version 22.
        UNRESERVE = b'U';
        /// A query for bucket usage.
        USAGE = b'u';
        /// A request for the K2V polls whose items have changed on the receiver.
        WATCHES = b'w';
    }
}

/// The first byte of a key in the row store.
///
/// The keys of replicated rows, which [`trellis_spec::row`] defines, are nested inside `HEADS` and `INLINE_BODIES`.
pub mod table {
    tags! {
        /// The keys of corrupt rows. The store adds an entry, and the replica removes it after repairing the row.
        CORRUPT_KEYS = b'!';
        /// The counts and the digest of the K2V items of each bucket.
        BUCKET_ITEM_SUMS = b'B';
        /// The blocks whose [shares](trellis_spec::share) must be checked, by partition. A row whose key ends at the
        /// partition records the settings for which all its blocks were queued.
        CONVERSIONS = b'C';
        /// The marks of blocks that a former owner cannot delete, because a disk has failed. Earlier releases ignore them.
        STRANDED_BLOCKS = b'D';
        /// K2V items, without the content of their values.
        ITEMS = b'K';
        /// The [cleared version](trellis_spec::block::retains_blocks) of each partition of blocks. Earlier releases
        /// ignore it.
        CLEARED_PARTITIONS = b'L';
        /// The counts and the digest of the K2V items of each partition key.
        PARTITION_KEY_SUMS = b'P';
        /// The blocks without references that are retained after a forced layout. Earlier releases ignore them.
        RETAINED_BLOCKS = b'R';
        /// The last slow check of the block files of each partition.
        BLOCK_SCANS = b'S';
        /// The values of K2V items.
        ITEM_VALUES = b'V';
        /// The version vector of the K2V items of each partition.
        ITEM_VECTORS = b'W';
        /// A single row: the last start of a release that maintains `TALLIES`.
        COUNTED_AT = b'U';
        /// The [ceiling](trellis_spec::register::corrupt) of each partition, an upper bound on its ballots.
        CEILINGS = b'c';
        /// Marks on versioned keys whose current row disagrees with their version rows.
        DISAGREEMENTS = b'd';
        /// Undelivered events, subdivided by [`event_record`](super::event_record).
        EVENTS = b'e';
        /// The purge watermark of each partition.
        WATERMARKS = b'f';
        /// The hints of the garbage collector, subdivided by [`garbage_record`](super::garbage_record). Earlier
        /// releases ignore them.
        GARBAGE = b'g';
        /// Replicated rows, without their inline bodies.
        HEADS = b'h';
        /// Inline bodies. Listings do not need them, so they are stored only in the log, however small they are.
        INLINE_BODIES = b'i';
        /// Layout state, subdivided by [`layout_record`](super::layout_record).
        LAYOUTS = b'l';
        /// Marks on blocks that have no references left.
        BLOCK_MARKS = b'm';
        /// References to blocks.
        BLOCK_REFERENCES = b'r';
        /// A single row: the progress of the scrub.
        SCRUB = b's';
        /// A single row: the last date that a single node has accepted.
        CLOCK = b't';
        /// Usage counters. A row whose key ends at the partition marks that partition as counted, and a row whose key
        /// also has a bucket holds that bucket's counters.
        TALLIES = b'u';
    }
}

/// The second byte of a key in [`table::LAYOUTS`].
pub mod layout_record {
    tags! {
        /// The layouts themselves.
        CONTENTS = b'c';
        /// The dates of each layout.
        DATES = b'd';
        /// This node's state as an elector.
        ELECTIONS = b'e';
        /// The key ranges whose partitions lost their majority in a forced layout.
        DAMAGED_RANGES = b'g';
        /// A single row: the [timers](trellis_spec::healing::Timers) of automatic re-replication.
        HEALING = b'h';
        /// The object keys whose rows a forced layout has lost.
        MISSING_KEYS = b'k';
        /// The oldest active layout of each partition.
        OLDEST = b'o';
        /// A single row: the progress of the reconciliation after a forced layout.
        RECOVERY = b'r';
        /// Announcements of completed syncs.
        SYNCED = b's';
        /// A single row: the progress of the [usage scan](trellis_spec::block::usage) after a forced layout.
        USAGE_SCAN = b'u';
    }
}

/// The second byte of a key in [`table::EVENTS`].
pub mod event_record {
    tags! {
        /// The time at which the queue of a webhook last discarded an event.
        LOST = b'l';
        /// An event that is waiting for delivery to a webhook.
        WAITING = b'w';
        /// A pending change, which is recorded before the write and whose outcome is not known yet.
        EXPECTED = b'x';
    }
}

/// The second byte of a key in [`table::GARBAGE`].
pub mod garbage_record {
    tags! {
        /// A single row, which exists if the node has ever stored an annotation.
        ANNOTATED = b'A';
        /// The versions that have new dependents.
        ADDED = b'a';
        /// The queue of versions that may be dead.
        CANDIDATES = b'c';
        /// The versions that local rows have stopped referring to.
        DROPPED = b'd';
        /// The index of the block references and rows that depend on each version.
        DEPENDENTS = b'i';
        /// Lists of dropped versions, by recipient.
        NOTICES = b'n';
        /// A single row: the progress of the sweep.
        SWEEP = b's';
    }
}

const fn are_distinct(mut tags: &[u8]) -> bool {
    let mut seen = [false; 256];
    while let [tag, rest @ ..] = tags {
        if seen[*tag as usize] {
            return false;
        }
        seen[*tag as usize] = true;
        tags = rest;
    }
    true
}

#[cfg(test)]
mod tests {
    use super::{are_distinct, event_record, layout_record, table};

    #[test]
    fn duplicate_tags_are_detected() {
        assert!(are_distinct(b"abc\0\xff"));
        assert!(!are_distinct(b"abca"));
    }

    /// A failure means that existing data directories have become unreadable.
    #[test]
    fn table_tags_keep_their_released_values() {
        assert_eq!(table::CORRUPT_KEYS, b'!');
        assert_eq!(table::BUCKET_ITEM_SUMS, b'B');
        assert_eq!(table::STRANDED_BLOCKS, b'D');
        assert_eq!(table::ITEMS, b'K');
        assert_eq!(table::CLEARED_PARTITIONS, b'L');
        assert_eq!(table::PARTITION_KEY_SUMS, b'P');
        assert_eq!(table::RETAINED_BLOCKS, b'R');
        assert_eq!(table::BLOCK_SCANS, b'S');
        assert_eq!(table::ITEM_VALUES, b'V');
        assert_eq!(table::ITEM_VECTORS, b'W');
        assert_eq!(table::COUNTED_AT, b'U');
        assert_eq!(table::CEILINGS, b'c');
        assert_eq!(table::DISAGREEMENTS, b'd');
        assert_eq!(table::EVENTS, b'e');
        assert_eq!(table::WATERMARKS, b'f');
        assert_eq!(table::HEADS, b'h');
        assert_eq!(table::INLINE_BODIES, b'i');
        assert_eq!(table::LAYOUTS, b'l');
        assert_eq!(table::BLOCK_MARKS, b'm');
        assert_eq!(table::BLOCK_REFERENCES, b'r');
        assert_eq!(table::SCRUB, b's');
        assert_eq!(table::CLOCK, b't');
        assert_eq!(table::TALLIES, b'u');

        assert_eq!(layout_record::CONTENTS, b'c');
        assert_eq!(layout_record::DATES, b'd');
        assert_eq!(layout_record::ELECTIONS, b'e');
        assert_eq!(layout_record::DAMAGED_RANGES, b'g');
        assert_eq!(layout_record::HEALING, b'h');
        assert_eq!(layout_record::MISSING_KEYS, b'k');
        assert_eq!(layout_record::OLDEST, b'o');
        assert_eq!(layout_record::RECOVERY, b'r');
        assert_eq!(layout_record::SYNCED, b's');

        assert_eq!(event_record::WAITING, b'w');
        assert_eq!(event_record::EXPECTED, b'x');
    }
}
