//! The guarantees K1 to K5, evaluated on what clients sent and received rather than on the protocol's own metadata.
//!
//! [`causal`](crate::worlds::causal) defines *item*.

/// A set of writes, with one bit for each line of the script.
pub(super) type Writes = u16;

/// A property of K2V items.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Guarantee {
    /// K1: a read includes every acknowledged write, or its replacement.
    AcknowledgedIsRead,
    /// K2: a read includes nothing that an acknowledged write replaced.
    ReplacedIsNotRead,
    /// K3: a read is not older than an earlier read.
    MonotonicReads,
    /// K4: a poll misses no acknowledged write.
    PollMissesNothing,
    /// K5: a value is discarded only after a client that saw it replaced it.
    OnlySeenIsReplaced,
}

impl Guarantee {
    /// The name of the property in reports.
    pub fn name(self) -> &'static str {
        match self {
            Guarantee::AcknowledgedIsRead => "a read includes every acknowledged write or its replacement",
            Guarantee::ReplacedIsNotRead => "a read includes nothing that an acknowledged write replaced",
            Guarantee::MonotonicReads => "a read is not older than an earlier read",
            Guarantee::PollMissesNothing => "a poll misses no acknowledged write",
            Guarantee::OnlySeenIsReplaced => "a value is discarded only after a client that saw it replaced it",
        }
    }
}

/// The results that clients had received at some moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Results {
    pub(super) acknowledged: Writes,
    returned: Writes,
    /// The writes that a read omitted although they were acknowledged or returned before it started.
    omitted: Writes,
}

/// The writes and results so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    pub(super) results: Results,
    /// For each write that has started, the values that its client had seen, and every value that they had replaced.
    ancestors: [Writes; Writes::BITS as usize],
    /// The tombstones for which a purge was sent.
    pub(super) purged: Writes,
    /// The writes that were cancelled although no replica had ever stored them. They are not values.
    pub(super) cancelled: Writes,
}

/// The lines of these writes.
pub(super) fn lines(writes: Writes) -> impl Iterator<Item = usize> {
    (0..Writes::BITS as usize).filter(move |op| writes >> op & 1 == 1)
}

impl History {
    pub(super) fn start_write(&mut self, op: usize, seen: Writes) {
        self.ancestors[op] = self.with_ancestors(seen);
    }

    pub(super) fn replaced_by(&self, writes: Writes) -> Writes {
        lines(writes).fold(0, |all, op| all | self.ancestors[op])
    }

    fn with_ancestors(&self, writes: Writes) -> Writes {
        writes | self.replaced_by(writes)
    }

    /// Whether every one of `writes` is among `seen`, was replaced by a write in `seen`, or belongs to a purged
    /// deletion.
    pub(super) fn accounts_for(&self, seen: Writes, writes: Writes) -> bool {
        writes & !self.with_ancestors(seen | self.purged) == 0
    }

    /// The writes that a replica may have discarded.
    pub(super) fn discardable(&self) -> Writes {
        self.replaced_by(!self.cancelled) | self.purged | self.cancelled
    }

    /// Records a read of the item that has the writes `item`, and evaluates K1 to K3. If `may_return` is set, a
    /// tombstone that is being purged may be returned once more, because it means the same as an absent item.
    pub(super) fn read(
        &mut self,
        before: Results,
        item: Writes,
        found: Writes,
        may_return: bool,
    ) -> [(Guarantee, bool); 3] {
        self.results.returned |= found;
        self.results.omitted |= (before.acknowledged | before.returned) & item & !found;
        let tolerated = if may_return { self.purged } else { 0 };
        let outdated = self.replaced_by(before.returned | found) | (before.omitted & !tolerated);
        [
            (Guarantee::AcknowledgedIsRead, self.accounts_for(found, before.acknowledged & item)),
            (Guarantee::ReplacedIsNotRead, found & self.replaced_by(before.acknowledged) == 0),
            (Guarantee::MonotonicReads, self.accounts_for(found, before.returned & item) && found & outdated == 0),
        ]
    }

    /// Whether a client that has seen `seen`, including the live values `live`, knows of all acknowledged writes of
    /// `item`. It need not know of a purged deletion, unless the deletion removed one of its live values.
    pub(super) fn is_current(&self, seen: Writes, live: Writes, item: Writes) -> bool {
        let acknowledged = self.results.acknowledged & item;
        self.accounts_for(seen, acknowledged) && self.replaced_by(acknowledged) & live == 0
    }
}
