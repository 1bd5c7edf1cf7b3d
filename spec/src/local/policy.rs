//! The [mode](Mode) in which one replica may serve a request, and the [tokens](Token) that pass between the requests of a
//! session (model-checked as claims `read-modes` and L4).

use super::mode::{Mode, Report, Token};
use crate::flaw::{Flaw, Rules};
use crate::quorum::{NodeId, ReplicaSets};

/// The guarantee that a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guarantee {
    /// The read sees every acknowledged write.
    Linearizable,
    /// The read is within the staleness bound, or within the offline limit if no quorum responds.
    Bounded,
    /// The read is within the staleness bound, and no older than this token of the row.
    Session(Token),
    /// The read is of a content-addressed object.
    ContentAddressed,
}

/// Whether a quorum is reachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Connectivity {
    /// A quorum may respond.
    Online,
    /// No quorum has responded, or none can.
    Offline,
}

impl Connectivity {
    /// The connectivity to these replicas, of which the coordinator knows some to be unreachable.
    pub fn of<R: Rules>(sets: &ReplicaSets, is_unreachable: impl Fn(NodeId) -> bool) -> Self {
        let has_unreachable = || sets.members().into_iter().any(&is_unreachable);
        if sets.lacks_quorum_without(&is_unreachable) || (R::has_flaw(Flaw::OfflineWithQuorum) && has_unreachable()) {
            Connectivity::Offline
        } else {
            Connectivity::Online
        }
    }
}

/// The settings of a bucket that allows local reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Policy {
    /// The staleness bound.
    pub max_stale_ms: u64,
    /// The larger staleness bound that applies while no quorum is reachable, if the bucket allows offline reads.
    pub offline_limit_ms: Option<u64>,
    /// Whether the bucket is content-addressed and allows no deletion, so that its objects never change.
    pub is_permanent: bool,
}

impl Policy {
    /// The mode in which a single replica may serve a read, if there is one.
    pub fn mode<R: Rules>(self, guarantee: Guarantee, connectivity: Connectivity) -> Option<Mode> {
        let is_offline = connectivity == Connectivity::Offline || R::has_flaw(Flaw::OfflineLimitOnline);
        let offline_limit_ms = self.offline_limit_ms.filter(|_| is_offline);
        let max_stale_ms = offline_limit_ms.unwrap_or(self.max_stale_ms);
        Some(match guarantee {
            Guarantee::Linearizable => return None,
            Guarantee::Bounded if offline_limit_ms.is_some() => Mode::Offline { max_stale_ms },
            Guarantee::Bounded => Mode::Bounded { max_stale_ms },
            Guarantee::Session(token) if R::has_flaw(Flaw::SessionUsesOfflineLimit) => {
                Mode::Session { max_stale_ms, token }
            }
            Guarantee::Session(token) => Mode::Session { max_stale_ms: self.max_stale_ms, token },
            Guarantee::ContentAddressed if self.is_permanent || R::has_flaw(Flaw::DeletableObjectUnbounded) => {
                Mode::Immutable { max_stale_ms: u64::MAX }
            }
            Guarantee::ContentAddressed => Mode::Immutable { max_stale_ms },
        })
    }
}

impl Token {
    /// The requirement for a read of `row`, given that this token was issued for `token_row`. The ballots of different
    /// rows cannot be compared, and a key changes its row when it is first written with versioning.
    #[must_use]
    pub fn for_row<I: PartialEq, R: Rules>(self, token_row: I, row: I) -> Token {
        if token_row == row || R::has_flaw(Flaw::ForeignTokenCompared) { self } else { Token::Quorum }
    }
}

impl<V> Report<V> {
    /// The token of a read that returned this report. An offline read can return a value that is never chosen, and
    /// whose ballot then implies nothing about later values.
    pub fn token<R: Rules>(&self) -> Token {
        Token::of::<V, R>(self.accepted.as_ref().filter(|_| self.is_confirmed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flaw::Sound;

    #[test]
    fn site_is_offline_only_if_no_quorum_can_respond() {
        let sets = ReplicaSets::new(alloc::vec![(1..=3).map(NodeId).collect()]);
        let without_first = |count| Connectivity::of::<Sound>(&sets, |node| node.0 <= count);
        assert_eq!([1, 2].map(without_first), [Connectivity::Online, Connectivity::Offline]);
    }
}
