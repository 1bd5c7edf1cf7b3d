//! When a node may remove rows that it no longer serves (model-checked as claim `handover`).
//!
//! A node has such rows after it has left a partition, or after their keys have moved to another shard. It is then
//! their *former owner*. An announcement or a shard map shows only that the copying has finished, not that the owners
//! have every row: a sync finishes without a [lost](crate::register::loss) row, and a disk can fail afterwards. The
//! former owner therefore collects [evidence](Evidence) about each row and each K2V value from the current owners, and
//! removes it only if the [verdict] allows that.
//!
//! Only owners supply evidence, and only from the rows that they serve. Two former owners therefore never rely on each
//! other. The rule for blocks is [`may_release`](crate::share::may_release). The reference of a dead version is dropped
//! without evidence, and its block is then deleted like [any other](crate::block::ReferenceQuery).

use alloc::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::flaw::{Flaw, Rules};
use crate::quorum::{self, NodeId, ReplicaSets, Vote};
use crate::row::BlockName;
use crate::stamp::Stamp;

/// Identifies the value of a row without its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Fingerprint {
    hash: [u8; 16],
    ballot: Stamp,
}

/// A row as one owner has just read it from its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum OwnerRow {
    /// The owner has no value.
    Absent,
    /// The owner has this value or tombstone, with its inline body if it has one.
    Intact(Fingerprint),
    /// The owner has a value whose inline body, with this digest, is corrupt or lost.
    Bodiless(Fingerprint, BlockName),
    /// The metadata is lost, and a placeholder stands for it.
    Placeholder,
    /// The metadata is corrupt.
    Corrupt,
}

/// What the state of one owner shows about a former owner's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Evidence {
    /// The owner has the value, with intact content.
    Intact,
    /// A later write or deletion has replaced the value.
    Replaced,
    /// The owner has never received the value, or has purged its tombstone.
    Absent,
    /// The owner's metadata identifies the value's content, which the owner has lost.
    LacksContent,
    /// The owner has lost the metadata, which may have been that of this value, of a later one, or of a deletion.
    LacksMetadata,
}

/// What a former owner does with a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Verdict {
    /// It removes the value.
    Remove,
    /// It keeps the value, whose content the owners can restore from it.
    Supply,
    /// It keeps the value for the operator. Restoring it could undo a later write or a deletion.
    Keep,
    /// It needs the evidence of further owners.
    Wait,
}

impl Fingerprint {
    /// `hash` must cover the operation ID and the head of the value, which are the same under every ballot.
    pub fn new(hash: [u8; 16], ballot: Stamp) -> Self {
        Fingerprint { hash, ballot }
    }
}

impl Evidence {
    /// The evidence about the value `own` of a row. `body` is the digest of its inline body, if it has one.
    pub fn of_row<R: Rules>(own: Fingerprint, body: Option<BlockName>, row: OwnerRow) -> Self {
        match row {
            OwnerRow::Intact(value) if value.hash == own.hash => Evidence::Intact,
            // A change of the tags or the lock is another value, but needs the same body.
            OwnerRow::Bodiless(_, digest) if body == Some(digest) && !R::has_flaw(Flaw::LostBodyTakenForReplaced) => {
                Evidence::LacksContent
            }
            OwnerRow::Intact(value) | OwnerRow::Bodiless(value, _) if value.ballot > own.ballot => Evidence::Replaced,
            OwnerRow::Intact(_) | OwnerRow::Bodiless(..) | OwnerRow::Absent => Evidence::Absent,
            OwnerRow::Placeholder if R::has_flaw(Flaw::PlaceholderTakenForReplacement) => Evidence::Replaced,
            OwnerRow::Placeholder | OwnerRow::Corrupt => Evidence::LacksMetadata,
        }
    }

    /// The evidence about a K2V value, from an owner whose item row is intact. `content` is `None` if the item does
    /// not have the value, and otherwise whether its content is intact. `has_received` is whether the owner's vector
    /// has the value's dot.
    pub fn of_item_value(content: Option<bool>, has_received: bool) -> Self {
        match content {
            Some(true) => Evidence::Intact,
            Some(false) => Evidence::LacksContent,
            None if has_received => Evidence::Replaced,
            None => Evidence::Absent,
        }
    }
}

/// Decides about a value, given the `evidence` of those `owners` that have replied. `has_content` is false if the former
/// owner has lost the content too.
pub fn verdict<R: Rules>(owners: &ReplicaSets, evidence: &BTreeMap<NodeId, Evidence>, has_content: bool) -> Verdict {
    let is_reported = |kind: Evidence| evidence.values().any(|reported| *reported == kind);
    if is_reported(Evidence::Intact) || R::has_flaw(Flaw::RowsDroppedOnAnnouncement) {
        return Verdict::Remove;
    }
    if is_reported(Evidence::LacksContent) {
        return if has_content { Verdict::Supply } else { Verdict::Remove };
    }
    if is_reported(Evidence::LacksMetadata) {
        return Verdict::Keep;
    }
    // A quorum that is partly behind and partly ahead proves nothing: the later value may be from a failed write, so
    // that a silent owner still makes this one current.
    let is_quorum = |kind: Evidence| {
        let vote = |node| match evidence.get(&node) {
            Some(reported) if *reported == kind || R::has_flaw(Flaw::MixedEvidenceTrusted) => Vote::Yes,
            Some(_) | None => Vote::Open,
        };
        owners.verdict(vote) == quorum::Verdict::Reached
    };
    let have_all_replied = owners.members().iter().all(|owner| evidence.contains_key(owner));
    if have_all_replied || is_quorum(Evidence::Replaced) || is_quorum(Evidence::Absent) {
        Verdict::Remove
    } else {
        Verdict::Wait
    }
}

/// Whether an owner may store a former owner's inline body, whose hash is `offered`. `identified` is the digest in the
/// owner's own head. No body has the digest of a placeholder, and the head does not change, so no quorum is needed.
pub fn accepts_body(identified: Option<BlockName>, offered: BlockName) -> bool {
    identified == Some(offered)
}
