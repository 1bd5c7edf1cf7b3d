//! The limits of a [K2V item](super), and the rules for a write that they reject. A [dot](Dot) identifies a write.
//!
//! Equal values count once towards the limits. They still have separate dots and rows, because a token can cover only
//! some of them, so the duplicates have limits of their own. A coordinator whose write is rejected reads the item, and
//! writes again with a [token that also covers the equal values](Token::with_equal_values).
//!
//! The dot of a rejected write would remain a gap in every replica's version vector, and so in the
//! [marker](super::Marker) of every range poll. The coordinator fills the gap with a
//! [cancellation](Value::cancellation).

use alloc::collections::{BTreeMap, BTreeSet};

use super::item::{Entry, Item, Value};
use super::token::Token;
use super::vector::Dot;
use crate::flaw::{Flaw, Rules};
use crate::quorum::ReplicaSets;

/// The number of distinct values beyond which a write cannot grow an item. It also limits their duplicates. Read
/// repairs (*offers*) and syncs are exempt, because replicas that accepted different writes must be able to merge.
pub const ITEM_VALUES_MAX: usize = 1_000;
/// Like [`ITEM_VALUES_MAX`], but for the dots that an item's values replace, and for those that were replaced before
/// they arrived. It bounds the effect of forged tokens.
pub const ITEM_DOTS_MAX: usize = 20_000;
/// Like [`ITEM_VALUES_MAX`], but for the total length of an item's distinct values.
pub const ITEM_BYTES_MAX: usize = 2 << 20;
/// Like [`ITEM_VALUES_MAX`], but for the total length of the duplicates. The full items of three replicas must fit in
/// one message between nodes.
pub const DUPLICATE_BYTES_MAX: usize = 512 << 10;

/// A digest of the content of each value of an item. A value without one differs from all others.
pub type ContentDigests = BTreeMap<Dot, u64>;

/// The number and the total length of some values.
#[derive(Default)]
struct Amount {
    values: usize,
    bytes: usize,
}

/// Whether the caller must compute the [`ContentDigests`] for this write. Otherwise the item is so small that its
/// equal values cannot affect whether the write is accepted.
pub fn needs_digests<B>(item: &Item, value: &Value<B>) -> bool {
    let lengths = item.entries.values().chain([&value.entry]).map(length_of);
    item.entries.len() >= ITEM_VALUES_MAX || (!item.entries.is_empty() && lengths.sum::<usize>() > DUPLICATE_BYTES_MAX)
}

/// Whether a write grows an item beyond a limit. A write that shrinks an oversized item is allowed.
pub(super) fn exceeds_limits(before: &Item, after: &Item, digests: &ContentDigests) -> bool {
    let limits = [ITEM_VALUES_MAX, ITEM_BYTES_MAX, ITEM_VALUES_MAX, DUPLICATE_BYTES_MAX, ITEM_DOTS_MAX, ITEM_DOTS_MAX];
    let sizes = |item: &Item| {
        let mut distinct = Amount::default();
        let mut duplicates = Amount::default();
        let mut seen = BTreeSet::new();
        for (dot, entry) in &item.entries {
            let is_distinct = digests.get(dot).is_none_or(|digest| seen.insert((entry.length, *digest)));
            let amount = if is_distinct { &mut distinct } else { &mut duplicates };
            amount.values += 1;
            amount.bytes += length_of(entry);
        }
        [
            distinct.values,
            distinct.bytes,
            duplicates.values,
            duplicates.bytes,
            item.entries.values().map(|entry| entry.replaces.len()).sum(),
            item.early.len(),
        ]
    };
    let mut changes = sizes(before).into_iter().zip(sizes(after)).zip(limits);
    changes.any(|((before, after), limit)| after > limit.max(before))
}

fn length_of(entry: &Entry) -> usize {
    entry.length.unwrap_or(0) as usize
}

/// Whether a write is certainly stored nowhere, because all replicas of `sets` rejected its first round. Rejections in
/// a later round prove nothing, because an earlier round may have reached other replicas.
///
/// A replica that receives a write again must repeat its rejection.
pub fn is_rejected_by_all<R: Rules>(round: u32, sets: &ReplicaSets, rejections: usize) -> bool {
    let tolerated = usize::from(R::has_flaw(Flaw::CancelledWithoutAllRejections));
    round == 1 && rejections + tolerated >= sets.members().len()
}

impl<B> Value<B> {
    /// Creates a tombstone that replaces itself. Writing it adds its dot to the vector, and changes no item.
    ///
    /// The dot must belong to a write that was [rejected by all replicas](is_rejected_by_all), or that an acknowledged
    /// write has replaced. Otherwise a sync would remove the value from a replica that has it.
    pub fn cancellation(dot: Dot) -> Self {
        let entry = Entry { replaces: alloc::vec![dot], length: None, time_ms: 0 };
        let bytes = None;
        Value { dot, entry, bytes }
    }

    /// Whether this is a [cancellation](Self::cancellation).
    pub fn is_cancellation(&self) -> bool {
        self.entry.replaces == [self.dot]
    }
}

impl Token {
    /// Returns this token with the dots of those `values` that have this content, or that are tombstones if it is
    /// `None`. A write of that content can replace them without changing what a client reads.
    ///
    /// The values must come from a read of the item, or from earlier attempts of the same write.
    #[must_use]
    pub fn with_equal_values<B: AsRef<[u8]>, R: Rules>(&self, values: &[Value<B>], content: Option<&[u8]>) -> Token {
        let is_equal = |value: &&Value<B>| {
            (value.is_complete() && value.bytes.as_ref().map(B::as_ref) == content)
                || R::has_flaw(Flaw::UnequalValueReplaced)
        };
        let equal_dots = values.iter().filter(is_equal).map(|value| value.dot);
        let dots: BTreeSet<Dot> = self.dots().iter().copied().chain(equal_dots).collect();
        Token::new(dots.into_iter().collect(), self.has_live_value)
    }
}
