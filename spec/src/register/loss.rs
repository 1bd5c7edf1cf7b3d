//! When a replica declares a [corrupt](super::corrupt) row lost (model-checked as claim `lost-rows`).
//!
//! If the intact replicas of a row are no quorum, the corrupt one's abstention blocks the row, its page of a listing and
//! any layout change. The replica waits as long as a *remaining* replica, one that the operator has not removed, may
//! have the data. After that, it gives up the lost part and votes again. The row's head then replicates without a body,
//! so the row is listed, keeps its lock and can be deleted, but is never read as absent.

use alloc::collections::BTreeMap;

use super::OpId;
use super::cell::{Accepted, Cell, Value};
use super::corrupt::{restores, substitute};
use super::message::{Purpose, Request};
use crate::flaw::{Flaw, Rules};
use crate::layout::FencingState;
use crate::quorum::{NodeId, ReplicaSet, ReplicaSets, Verdict, Vote, majority};
use crate::stamp::Stamp;
use crate::version::RowId;

/// The operation ID of all placeholders.
pub const PLACEHOLDER: OpId = OpId(*b"metadata is lost");

/// A replica's reply about the part of a row that is corrupt on the requesting replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Holding<V> {
    /// The replica's value, if it has one.
    Intact(Option<Accepted<V>>),
    /// The replica has this head, but its body is corrupt or lost too.
    Bodiless(Accepted<V>),
    /// That part is corrupt on this replica too, and its value is unknown.
    Corrupt,
}

/// How a replica replaces a row that cannot be repaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Loss {
    /// It keeps the head, and [promises without the body](super::corrupt::promises_without_body).
    Body,
    /// No replica has any value. It stores a placeholder without a body, and promises its ceiling.
    Row,
    /// It stores only the promise of its ceiling, so that the newest value of the other replicas is chosen.
    Revert,
}

/// The replies of a row's replicas to a corrupt one.
#[derive(Clone, Copy, Debug)]
pub struct Survey<'a, V> {
    /// The replicas in every active layout.
    pub sets: &'a ReplicaSets,
    /// The replicas that are connected, or are members of the newest layout.
    pub remaining: &'a [NodeId],
    /// The replies, including that of the corrupt replica.
    pub replies: &'a BTreeMap<NodeId, Holding<V>>,
}

/// The stamp to which a replica with a corrupt head must durably raise its ceiling before it abstains from `request`.
///
/// A survey takes that abstention for a promise. Otherwise, a majority of corrupt replicas could acknowledge a write that
/// the placeholder then replaces. The row must still accept the promised ballot, which repairs it, so the promise excludes
/// only earlier microseconds. The stamp of the placeholder must be from one of those.
pub fn promised_ceiling<V, R: Rules>(request: &Request<V>) -> Option<Stamp> {
    let Request::Prepare { ballot, purpose: Purpose::Settle } = request else {
        return None;
    };
    (!R::has_flaw(Flaw::CorruptPromiseForgotten)).then(|| Stamp::new(ballot.time.saturating_sub(1), 0))
}

/// The replies to a survey's prepare that count as promises, given the replies to the `reads` of the head before it.
///
/// A replica also abstains from a prepare if the row's body, or another row of its key, is corrupt. Its head is then
/// intact and has promised nothing, so the survey waits for that repair.
pub fn promises<V, R: Rules>(
    reads: &BTreeMap<NodeId, Holding<V>>,
    mut prepares: BTreeMap<NodeId, Holding<V>>,
) -> BTreeMap<NodeId, Holding<V>> {
    prepares.retain(|node, reply| {
        let has_intact_head = matches!(reads.get(node), Some(Holding::Intact(_)));
        !(has_intact_head && matches!(reply, Holding::Corrupt)) || R::has_flaw(Flaw::AbstentionTakenForLoss)
    });
    prepares
}

/// Whether a replica in this `state` abstains from a change, because a placeholder would replace the last copy of a row.
///
/// A removed replica can return with the row while its layout is still active. It [keeps the row](crate::handover) until a
/// client replaces the placeholder. The remaining replicas have all replied to the survey, so any value of theirs is from a
/// later write that has failed.
pub fn destroys_last_copy<V: Value, R: Rules>(state: FencingState, before: &Cell<V>, after: &Cell<V>) -> bool {
    let is_placeholder = |value: &Accepted<V>| value.op == PLACEHOLDER;
    let is_intact = |value: &Accepted<V>| !is_placeholder(value) && value.content.live().is_some();
    after.accepted.as_ref().is_some_and(is_placeholder)
        && before.accepted.as_ref().is_some_and(is_intact)
        && state.tenure().is_some_and(|tenure| tenure.last < state.view().hi)
        && !R::has_flaw(Flaw::PlaceholderReplacesValue)
}

/// Whether a corrupt head may be given up in favour of the other replicas' values, which may be older. `row` identifies
/// the row within a versioned key, and `is_forced` is whether an operator has [accepted a loss of
/// data](crate::layout::Knowledge::accepts_loss_in).
///
/// The current row of a key is derived from its versions, so nothing reverts with it.
pub fn may_revert<R: Rules>(row: Option<RowId>, is_forced: bool) -> bool {
    let is_derived = row.is_some_and(|row| row == RowId::Current || R::has_flaw(Flaw::VersionTakenForDerivedRow));
    is_derived || is_forced
}

/// The row that replaces a corrupt head after a survey under `ballot`. The `ceiling` may include a higher promise to the
/// survey of another replica.
pub fn replacement<V, R: Rules>(placeholder: Option<Accepted<V>>, ballot: Stamp, ceiling: Stamp) -> Cell<V> {
    Cell {
        promised: if R::has_flaw(Flaw::LossDiscardsPromise) {
            ballot
        } else {
            ballot.max(substitute::<V, R>(ceiling).promised)
        },
        accepted: placeholder,
    }
}

/// Whether the survey of `me` also counts the promises that full replicas could not store, given the other `replies`.
///
/// Promises keep an older write from succeeding unnoticed. That is ensured if every quorum includes a stored promise, or
/// `me`, whose corrupt row such a write would replace.
pub fn counts_unstored<V, R: Rules>(sets: &ReplicaSets, me: NodeId, replies: &BTreeMap<NodeId, Holding<V>>) -> bool {
    let is_excluded = |node| node == me || matches!(replies.get(&node), Some(Holding::Intact(_)));
    sets.lacks_quorum_without(is_excluded) || R::has_flaw(Flaw::UnstoredPromiseTrusted)
}

impl<V: Value> Survey<'_, V> {
    /// Whether neither waiting nor [settling](super::Settle) can repair the row.
    pub fn is_blocked<R: Rules>(&self) -> bool {
        let have_all_replied = self.remaining.iter().all(|node| self.replies.contains_key(node));
        let vote = |node| match self.replies.get(&node) {
            Some(Holding::Intact(_)) => Vote::Yes,
            Some(Holding::Bodiless(_) | Holding::Corrupt) | None => Vote::No,
        };
        // A quorum knows the acknowledged value. The corrupt one may be from a failed write, and must not replace it.
        let has_quorum = self.sets.verdict(vote) == Verdict::Reached && !R::has_flaw(Flaw::LostDespiteQuorum);
        !has_quorum && (have_all_replied || R::has_flaw(Flaw::LostBeforeAllReplied))
    }

    /// The loss of a row whose head is intact, or `None` if its body may still be repaired.
    pub fn loss_of_body<R: Rules>(&self, head: &Accepted<V>) -> Option<Loss> {
        let has_copy = self.values().any(|value| restores(head, value)) && !R::has_flaw(Flaw::LostDespiteCopy);
        (self.is_blocked::<R>() && !has_copy && !self.would_displace_chosen::<R>(head)).then_some(Loss::Body)
    }

    /// Whether `head` is from a write that no quorum has accepted, and would replace an intact value.
    fn would_displace_chosen<R: Rules>(&self, head: &Accepted<V>) -> bool {
        let is_older = |value: &Accepted<V>| value.ballot < head.ballot && value.op != head.op;
        let may_have_accepted = |node: &&NodeId| match self.replies.get(node) {
            Some(Holding::Intact(None)) => false,
            Some(Holding::Intact(Some(value)) | Holding::Bodiless(value)) => !is_older(value),
            Some(Holding::Corrupt) | None => true,
        };
        let may_be_chosen =
            |set: &ReplicaSet| set.nodes().iter().filter(may_have_accepted).count() >= majority(set.nodes().len());
        self.values().any(|value| is_older(value) && value.content.live().is_some())
            && !self.sets.iter().any(may_be_chosen)
            && !R::has_flaw(Flaw::LostDespiteQuorum)
    }

    /// The loss of a row whose head is corrupt, or `None` if it must stay corrupt. `has_placeholder` is whether a
    /// placeholder can stand for this kind of row, and `may_revert` is the result of [`may_revert`].
    ///
    /// The replica acts only on replies that are promises above its ceiling, so that no delayed older write can replace
    /// the placeholder.
    pub fn loss_of_head<R: Rules>(&self, has_placeholder: bool, may_revert: bool) -> Option<Loss> {
        // A replica with a placeholder has lost the row too.
        let mut replies = self.replies.clone();
        for holding in replies.values_mut() {
            let is_placeholder = matches!(holding, Holding::Intact(Some(value)) if value.op == PLACEHOLDER);
            if is_placeholder && !R::has_flaw(Flaw::PlaceholderCountsAsIntact) {
                *holding = Holding::Corrupt;
            }
        }
        let survey = Survey { sets: self.sets, remaining: self.remaining, replies: &replies };
        if !survey.is_blocked::<R>() {
            return None;
        }
        if has_placeholder && survey.values().next().is_none() {
            return Some(Loss::Row);
        }
        // The other values may be older than the lost one, and nothing would show that to a client.
        (may_revert || R::has_flaw(Flaw::LostRowReverts)).then_some(Loss::Revert)
    }

    fn values(&self) -> impl Iterator<Item = &Accepted<V>> {
        self.replies.values().filter_map(|holding| match holding {
            Holding::Intact(value) => value.as_ref(),
            Holding::Bodiless(_) | Holding::Corrupt => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;
    use alloc::vec::Vec;

    use super::*;
    use crate::flaw::Sound;
    use crate::register::Content;
    use crate::register::tests::Text;

    fn value(time: u64, op: u8) -> Accepted<Text> {
        Accepted { ballot: Stamp::new(time, 1), op: OpId([op; 16]), base: None, content: Content::Value(Text("a")) }
    }

    /// Applies a rule to one reply per letter. The surveyed head is `value(5, 5)`. `?` is offline, and `-` is removed too.
    fn decide<T>(letters: &str, rule: impl Fn(Survey<'_, Text>) -> T) -> T {
        let holding = |letter| {
            Some(match letter {
                'c' => Holding::Corrupt,
                'b' => Holding::Bodiless(value(5, 5)),
                'B' => Holding::Bodiless(value(4, 5)),
                'e' => Holding::Intact(None),
                'o' => Holding::Intact(Some(value(3, 3))),
                's' => Holding::Intact(Some(value(5, 5))),
                'n' => Holding::Intact(Some(value(7, 7))),
                't' => Holding::Intact(Some(Accepted { content: Content::Tombstone, ..value(3, 3) })),
                _ => return None,
            })
        };
        let nodes = || (0..).map(NodeId).zip(letters.chars());
        let remaining: Vec<_> = nodes().filter(|(_, letter)| *letter != '-').map(|(node, _)| node).collect();
        rule(Survey {
            sets: &ReplicaSets::new(vec![nodes().map(|(node, _)| node).collect()]),
            remaining: &remaining,
            replies: &nodes().filter_map(|(node, letter)| Some((node, holding(letter)?))).collect(),
        })
    }

    #[test]
    fn body_is_lost_unless_it_may_be_repaired_or_its_failed_write_would_replace_a_value() {
        let loss = |letters| decide(letters, |survey| survey.loss_of_body::<Sound>(&value(5, 5)));
        for letters in ["bbb", "be-", "bo-", "bbo", "bBo", "bco", "be", "bt", "bn"] {
            assert_eq!(loss(letters), Some(Loss::Body), "{letters}");
        }
        for letters in ["bb?", "bee", "bs-", "bo", "bboe"] {
            assert_eq!(loss(letters), None, "{letters}");
        }
    }

    #[test]
    fn head_gets_a_placeholder_if_no_value_remains_and_reverts_only_under_a_force() {
        let row = Some(Loss::Row);
        let revert = Some(Loss::Revert);
        let options = [(true, false), (true, true), (false, false), (false, true)];
        let losses = |letters| {
            decide(letters, |survey| options.map(|(fits, is_forced)| survey.loss_of_head::<Sound>(fits, is_forced)))
        };
        assert_eq!(losses("ce-"), [row, row, None, revert]);
        assert_eq!(losses("co-"), [None, revert, None, revert]);
        assert_eq!([losses("ce?"), losses("cee")], [[None; 4]; 2]);
    }

    #[test]
    fn promise_of_a_corrupt_head_admits_its_ballot_and_outlasts_a_replacement() {
        let ballot = Stamp::new(9, 1);
        let purpose = Purpose::Settle;
        let ceiling = promised_ceiling::<Text, Sound>(&Request::Prepare { ballot, purpose }).unwrap();
        for row in [substitute::<_, Sound>(ceiling), replacement::<_, Sound>(None, Stamp::new(5, 1), ceiling)] {
            let accepts = |time| row.serve::<Sound>(Stamp::ZERO, &Request::Accept(value(time, 1))).changed.is_some();
            assert_eq!([8, 9].map(accepts), [false, true]);
        }
    }

    #[test]
    fn unstored_promises_count_only_if_no_quorum_avoids_the_stored_ones() {
        let counts =
            |letters| decide(letters, |survey| counts_unstored::<_, Sound>(survey.sets, NodeId(0), survey.replies));
        assert_eq!(["ce?", "c?", "c??", "cc?"].map(counts), [true, true, false, false]);
    }
}
