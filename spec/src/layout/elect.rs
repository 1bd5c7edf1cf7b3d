//! Electing the next layout, so that each version has exactly one content.
//!
//! Layout v+1 is the value of a write-once register whose acceptors are the nodes of layout v, with majority quorums.
//! This is Paxos, using the prepare and accept rules of [`crate::register`] with the condition that the register is
//! empty. A losing candidate learns the winner, which is then on a majority. Two operators who propose the same content
//! both succeed, because a candidacy's operation ID is derived from its content.
//!
//! A [forced](super::Forced) layout, which an operator imposes after nodes are lost, passes the same checks as a
//! candidate.

use alloc::vec::Vec;
use core::marker::PhantomData;

use super::assign::Role;
use super::force::Epoch;
use super::retire::may_enter;
use super::table::{Layout, LayoutVersion, Partition};
use super::view::Knowledge;
use crate::flaw::{Flaw, Rules};
use crate::quorum::{NodeId, ReplicaSets};
use crate::register::{Accepted, Cell, Change, Conditional, Content, Decision, OpId, Reply, Request, Served, Value};
use crate::stamp::Stamp;

/// The maximum number of active layouts of a partition. Each one adds a majority to every operation's quorum.
pub const ACTIVE_LAYOUTS_MAX: u64 = 3;

/// The conditional write of a candidate, which succeeds only if the register holds no value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Nomination<V, R> {
    candidate: V,
    rules: PhantomData<R>,
}

/// An election, as run by the coordinator of one candidate. It finishes with
/// [`Written`](crate::register::ConditionalOutcome::Written) if that candidate is elected, and with
/// [`Refused`](crate::register::ConditionalOutcome::Refused) and the winner if another one is.
pub type Election<V, R> = Conditional<V, Nomination<V, R>, R>;

/// The reason why a candidate cannot become the next layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CandidateError {
    /// The candidate does not have this version, which follows that of the newest layout.
    Number(LayoutVersion),
    /// The candidate's predecessor hash is not that of the newest layout.
    Previous,
    /// The candidate changes the number of partitions, which the first layout fixes.
    Partitions,
    /// The partition does not have as many distinct members for replicas as the replication factor requires.
    Replicas(Partition),
    /// The partition has too many active layouts. The candidate must wait until one is retired.
    TooManyActive(Partition),
    /// The node would re-enter the partition while a layout that relies on its old rows is still active.
    ComesBack(NodeId, Partition),
    /// The node was declared lost, which is permanent. Its machine can rejoin only as a new node.
    Lost(NodeId),
    /// The candidate is forced, and its epoch does not exceed this one.
    Epoch(Epoch),
}

impl<V: Value, R: Rules> Nomination<V, R> {
    /// Nominates a candidate.
    pub fn new(candidate: V) -> Self {
        Nomination { candidate, rules: PhantomData }
    }
}

impl<V: Value, R: Rules> Change<V> for Nomination<V, R> {
    fn decide(&self, current: Option<&Accepted<V>>) -> Decision<V> {
        // A read that finds no winner can leave a tombstone, which also counts as empty.
        match current.and_then(|accepted| accepted.content.live()) {
            Some(_) if !R::has_flaw(Flaw::ElectionOverwrites) => Decision::Refuse,
            Some(_) | None => Decision::Write(Content::Value(self.candidate.clone())),
        }
    }
}

impl Value for Layout {
    fn head(&self) -> Self {
        self.clone()
    }

    fn is_whole(&self) -> bool {
        true
    }
}

/// Creates the election of the candidate `next` by the storage nodes of `newest`.
pub fn election<R: Rules>(newest: &Layout, next: Layout) -> Election<Layout, R> {
    let mut op = OpId::default();
    op.0.iter_mut().zip(next.hash()).for_each(|(id, hash)| *id = hash);
    Conditional::new(electors::<R>(newest), op, Nomination::new(next), u64::MAX)
}

/// The acceptors in the election of this layout's successor, which are its storage nodes.
pub fn electors<R: Rules>(layout: &Layout) -> ReplicaSets {
    let votes = |role: Role| role.stores() || R::has_flaw(Flaw::GatewaysElect);
    let voters = layout.members.iter().filter(|member| votes(member.role));
    ReplicaSets::new(alloc::vec![voters.map(|member| member.id).collect()])
}

/// Serves an election request like any register request, but rejects writes that have no prepare phase.
///
/// `cell` is the register for the successor of the elector's newest layout. An elector that already knows the successor
/// sends that layout instead.
pub fn serve_elector<V: Value, R: Rules>(cell: &Cell<V>, request: &Request<V>) -> Served<V> {
    match request {
        Request::Read(_) | Request::Prepare { .. } | Request::Accept(_) => cell.serve::<R>(Stamp::ZERO, request),
        Request::Write(_) | Request::WriteBack(_) => {
            Served { reply: Reply::Nack { seen: cell.promised }, changed: None }
        }
    }
}

/// Checks whether `next` can follow the newest layout. `lo` returns the oldest layout of a partition that no
/// certificate has retired.
pub fn check_candidate<R: Rules>(
    knowledge: &Knowledge,
    next: &Layout,
    lo: impl Fn(Partition) -> LayoutVersion,
) -> Result<(), CandidateError> {
    let Some(newest) = knowledge.newest() else {
        return Ok(());
    };
    if next.version != newest.version.next() {
        return Err(CandidateError::Number(newest.version.next()));
    }
    if next.previous != newest.hash() {
        return Err(CandidateError::Previous);
    }
    if next.assignment.len() != newest.assignment.len() {
        return Err(CandidateError::Partitions);
    }
    check_forced(knowledge, next)?;
    next.partitions().try_for_each(|partition| check_partition::<R>(knowledge, next, partition, lo(partition)))
}

/// Checks that no lost node is a member, and that a forced layout raises the epoch.
fn check_forced(knowledge: &Knowledge, next: &Layout) -> Result<(), CandidateError> {
    let lost_now = next.forced.iter().flat_map(|forced| &forced.lost);
    let mut lost = knowledge.lost().iter().chain(lost_now);
    if let Some(node) = lost.find(|node| next.member(**node).is_some()) {
        return Err(CandidateError::Lost(*node));
    }
    match &next.forced {
        Some(forced) if forced.epoch <= knowledge.epoch() => Err(CandidateError::Epoch(knowledge.epoch())),
        Some(_) | None => Ok(()),
    }
}

fn check_partition<R: Rules>(
    knowledge: &Knowledge,
    next: &Layout,
    partition: Partition,
    lo: LayoutVersion,
) -> Result<(), CandidateError> {
    let replicas = next.replicas(partition);
    let mut distinct: Vec<NodeId> = replicas.clone();
    distinct.sort();
    distinct.dedup();
    if distinct.len() != usize::from(next.replication_factor) || replicas.len() != distinct.len() {
        return Err(CandidateError::Replicas(partition));
    }
    // A forced layout is exempt, because it is the remedy for transitions that cannot finish.
    if next.forced.is_none() && next.version.0.saturating_sub(lo.0) >= ACTIVE_LAYOUTS_MAX {
        return Err(CandidateError::TooManyActive(partition));
    }
    let reenters_early = |node: &&NodeId| !may_enter::<R>(knowledge, **node, partition, lo);
    match replicas.iter().find(reenters_early) {
        Some(node) => Err(CandidateError::ComesBack(*node, partition)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;
    use alloc::vec;

    use super::*;
    use crate::flaw::Sound;
    use crate::layout::{Forced, Member, initial};

    fn newest() -> Layout {
        let member = |id| Member::test(id, "z");
        let base = initial(vec![member(1), member(2), member(3), member(4)], 2, 2).unwrap();
        Layout { assignment: vec![vec![0, 1]; 2], ..base }
    }

    fn next(replicas: &[u16]) -> Layout {
        let newest = newest();
        Layout {
            version: newest.version.next(),
            previous: newest.hash(),
            assignment: vec![replicas.to_vec(); 2],
            ..newest
        }
    }

    fn check(layout: &Layout) -> Result<(), CandidateError> {
        check_candidate::<Sound>(&Knowledge::of(newest()), layout, |_| LayoutVersion(1))
    }

    #[test]
    fn only_a_well_formed_successor_is_a_valid_candidate() {
        assert_eq!(check(&next(&[1, 2])), Ok(()));
        assert_eq!(check(&newest()), Err(CandidateError::Number(LayoutVersion(2))));
        assert_eq!(check(&next(&[1])), Err(CandidateError::Replicas(Partition(0))));
        assert_eq!(check(&next(&[1, 1])), Err(CandidateError::Replicas(Partition(0))));
        assert_eq!(check(&next(&[1, 9])), Err(CandidateError::Replicas(Partition(0))));
        let orphan = Layout { previous: [7; 32], ..next(&[1, 2]) };
        assert_eq!(check(&orphan), Err(CandidateError::Previous));
        let halved = Layout { assignment: vec![vec![0, 1]], ..next(&[1, 2]) };
        assert_eq!(check(&halved), Err(CandidateError::Partitions));
    }

    #[test]
    fn candidate_is_rejected_for_too_many_active_layouts_or_early_reentry() {
        let mut knowledge = Knowledge::of(newest());
        let mut last = next(&[1, 2]);
        knowledge.learn(last.clone()).unwrap();
        let mut append = |replicas: &[u16]| {
            last = Layout {
                version: last.version.next(),
                previous: last.hash(),
                assignment: vec![replicas.to_vec(); 2],
                ..last.clone()
            };
            last.clone()
        };
        let third = append(&[2, 0]);
        let check = |knowledge: &Knowledge, layout: &Layout, lo| {
            check_candidate::<Sound>(knowledge, layout, |_| LayoutVersion(lo))
        };
        assert_eq!(check(&knowledge, &third, 1), Err(CandidateError::ComesBack(NodeId(1), Partition(0))));
        assert_eq!(check(&knowledge, &third, 2), Ok(()));
        knowledge.learn(third).unwrap();
        let fourth = append(&[2, 0]);
        assert_eq!(check(&knowledge, &fourth, 1), Err(CandidateError::TooManyActive(Partition(0))));
        assert_eq!(check(&knowledge, &fourth, 2), Ok(()));
    }

    #[test]
    fn forced_layout_needs_a_higher_epoch_and_no_lost_member_but_no_retirement() {
        let force = |epoch, lost: u64, before: &Layout, replicas: &[u16]| Layout {
            version: before.version.next(),
            previous: before.hash(),
            members: before.members.iter().filter(|member| member.id != NodeId(4)).cloned().collect(),
            forced: Some(Forced { epoch: Epoch(epoch), lost: BTreeSet::from([NodeId(lost)]), ..Forced::default() }),
            ..next(replicas)
        };
        let newest = newest();
        let mut knowledge = Knowledge::of(newest.clone());
        let check =
            |knowledge: &Knowledge, layout: &Layout| check_candidate::<Sound>(knowledge, layout, |_| LayoutVersion(1));
        assert_eq!(check(&knowledge, &force(1, 3, &newest, &[0, 1])), Err(CandidateError::Lost(NodeId(3))));
        assert_eq!(check(&knowledge, &force(0, 4, &newest, &[0, 1])), Err(CandidateError::Epoch(Epoch(0))));
        let mut last = newest;
        for epoch in 1..=4 {
            let next = force(epoch, 4, &last, &[0, 1]);
            assert_eq!(check(&knowledge, &next), Ok(()), "the limit on active layouts does not apply");
            knowledge.learn(next.clone()).unwrap();
            last = next;
        }
        assert_eq!(check(&knowledge, &force(4, 4, &last, &[0, 1])), Err(CandidateError::Epoch(Epoch(4))));
        let elected = Layout { members: self::newest().members, forced: None, ..force(5, 4, &last, &[0, 1]) };
        assert_eq!(check(&knowledge, &elected), Err(CandidateError::Lost(NodeId(4))), "a lost node stays lost");
    }

    #[test]
    fn elector_rejects_an_unconditional_write() {
        let new = Accepted::anonymous(Stamp::new(5, 1), Content::Value(newest()));
        let served = serve_elector::<_, Sound>(&Cell::default(), &Request::Write(new));
        assert_eq!(served.changed, None);
    }
}
