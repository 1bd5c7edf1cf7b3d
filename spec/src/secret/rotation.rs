//! One run of a rotation, on its coordinator. It has no durable state, and can be abandoned at any step.
//!
//! A run that finds the next generation already decided switches to it, and then proposes the one after. It never
//! treats another run's secret as its own result, because the node that it revokes may have proposed that secret.

use alloc::collections::{BTreeMap, BTreeSet};

use super::{Disclosure, History, Membership, NodeKey, Secret, SecretId};
use crate::flaw::{Flaw, Rules};
use crate::quorum::majority;

/// The state of one run.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Rotation {
    membership: Membership,
    secret: Secret,
    /// The coordinator's history when it read the decision.
    base: History,
    /// The decision to replace, because no member has its proposal.
    orphan: Option<SecretId>,
    step: RotationStep,
}

/// The next action of a rotation's driver.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RotationStep {
    /// Read the decision for [`Rotation::generation`], and call [`Rotation::on_decision`].
    ReadDecision,
    /// Request this proposal from [`Rotation::members`], and call [`Rotation::on_disclosures`].
    Fetch(SecretId),
    /// Store the proposal on its members, and call [`Rotation::on_stored`].
    Distribute(History),
    /// Write the decision if it still has the expected value, and call [`Rotation::on_decided`].
    Decide {
        /// The proposal, whose ID is the new value.
        proposal: History,
        /// The expected value.
        expected: Option<SecretId>,
    },
    /// Switch the coordinator to this history, and call [`Rotation::on_switched`].
    Switch(History),
    /// The coordinator has switched to this run's secret.
    Done,
    /// The run has ended. Another one can follow.
    Failed(RotationFailure),
}

/// Why a run has ended without switching to its secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RotationFailure {
    /// Fewer than a majority of the remaining storage nodes have stored the proposal.
    TooFewHolders,
    /// An earlier run is decided, and only a member that did not reply can have its proposal.
    ProposalUnreachable,
    /// An earlier run is decided, and the coordinator is not one of its members.
    CoordinatorExcluded,
    /// A concurrent run was decided.
    Conflict,
}

impl Rotation {
    /// Starts a run on a coordinator with this history. `secret` must be random, and used for no other run.
    pub fn new(history: History, membership: Membership, secret: Secret) -> Self {
        Rotation { membership, secret, base: history, orphan: None, step: RotationStep::ReadDecision }
    }

    /// The next action.
    pub fn step(&self) -> &RotationStep {
        &self.step
    }

    /// The generation that the current step concerns.
    pub fn generation(&self) -> u32 {
        self.base.generation().saturating_add(1)
    }

    /// The confirmed members that are not revoked.
    pub fn members<R: Rules>(&self) -> BTreeSet<NodeKey> {
        self.proposal::<R>().members().clone()
    }

    fn proposal<R: Rules>(&self) -> History {
        self.base.successor::<R>(self.secret, &self.membership)
    }

    /// Takes the value of the decision.
    pub fn on_decision<R: Rules>(&mut self, decision: Option<SecretId>) {
        self.step = match decision {
            Some(id) => RotationStep::Fetch(id),
            None => RotationStep::Distribute(self.proposal::<R>()),
        };
    }

    /// Takes the replies to a [fetch](RotationStep::Fetch), and the coordinator's history after the last of them.
    ///
    /// A decision is replaced only if no member has its proposal, so that none can ever switch to it. This happens if
    /// all its holders were lost, or if a stolen node has forged it.
    pub fn on_disclosures<R: Rules>(&mut self, replies: &BTreeMap<NodeKey, Disclosure>, history: &History) {
        let RotationStep::Fetch(id) = self.step else { return };
        if *history != self.base {
            // A member that has switched no longer has proposals, but has updated the coordinator in its handshake.
            return self.restart(history);
        }
        let found = replies.values().find_map(|reply| match reply {
            Disclosure::Proposal(proposal) if proposal.current().id() == id && proposal.follows(history) => {
                Some(proposal)
            }
            Disclosure::Proposal(_) | Disclosure::Withheld | Disclosure::Unknown => None,
        });
        let is_withheld = replies.values().any(|reply| *reply == Disclosure::Withheld);
        let have_all_replied = self.members::<R>().iter().all(|member| replies.contains_key(member));
        self.step = match found {
            Some(proposal) => RotationStep::Switch(proposal.clone()),
            None if is_withheld && !R::has_flaw(Flaw::WithheldProposalReplaced) => {
                RotationStep::Failed(RotationFailure::CoordinatorExcluded)
            }
            None if !have_all_replied && !R::has_flaw(Flaw::UnreachableProposalReplaced) => {
                RotationStep::Failed(RotationFailure::ProposalUnreachable)
            }
            None => {
                self.orphan = Some(id);
                RotationStep::Distribute(self.proposal::<R>())
            }
        };
    }

    /// Takes the nodes on which the proposal is durable, and the storage nodes of the newest layout.
    pub fn on_stored<R: Rules>(&mut self, holders: &BTreeSet<NodeKey>, storage_nodes: &BTreeSet<NodeKey>) {
        let proposal = self.proposal::<R>();
        let remaining = || storage_nodes.difference(proposal.revoked());
        let is_durable = remaining().filter(|node| holders.contains(*node)).count() >= majority(remaining().count());
        self.step = if !is_durable && !R::has_flaw(Flaw::DecidedBeforeStored) {
            RotationStep::Failed(RotationFailure::TooFewHolders)
        } else if R::has_flaw(Flaw::SwitchedWithoutDecision) {
            RotationStep::Switch(proposal)
        } else {
            let expected = self.orphan;
            RotationStep::Decide { proposal, expected }
        };
    }

    /// Takes whether the decision was written. A run whose write has an unknown outcome must be abandoned.
    pub fn on_decided<R: Rules>(&mut self, is_written: bool) {
        self.step = if is_written {
            RotationStep::Switch(self.proposal::<R>())
        } else {
            RotationStep::Failed(RotationFailure::Conflict)
        };
    }

    /// Takes the coordinator's history after a switch.
    pub fn on_switched<R: Rules>(&mut self, history: &History) {
        let is_own = matches!(&self.step, RotationStep::Switch(next) if next.current() == self.secret);
        if history.generation_of(self.secret).is_some() || R::has_flaw(Flaw::EarlierRunTakenAsResult) {
            self.step = RotationStep::Done;
        } else if is_own {
            self.step = RotationStep::Failed(RotationFailure::Conflict);
        } else {
            self.restart(history);
        }
    }

    /// Starts again with a later history. No other node has received this run's secret yet.
    fn restart(&mut self, history: &History) {
        (self.base, self.step) = (history.clone(), RotationStep::ReadDecision);
    }
}
