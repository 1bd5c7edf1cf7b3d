//! Rotation of the cluster secret, and revocation of nodes.
//!
//! Each rotation starts a *generation* of the secret. A node keeps the [`History`] of all generations, so stored data
//! never has to be encrypted again. A [`Rotation`] first stores its *proposal*, the next history, on a majority of the
//! nodes. It then records the proposal's ID in a replicated register, the *decision*, and *switches* to the new secret.
//! The switch spreads through handshakes: two nodes exchange requests only while they have the same history, and
//! [`History::admit`] decides whether the node that is behind receives it.
//!
//! See `docs/design/secret-rotation.md`.

mod history;
mod rotation;
#[cfg(test)]
mod tests;

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::flaw::{Flaw, Rules};
pub use history::{Admission, History, Membership, NodeKey, Secret, SecretId};
pub use rotation::{Rotation, RotationFailure, RotationStep};

/// The most proposals that a node keeps. A further one evicts the oldest.
const PROPOSALS_MAX: usize = 16;

/// The durable state of a node: its history, and the proposals for the next generation.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Secrets {
    history: History,
    proposals: Vec<History>,
}

/// The reply to a request for a decided proposal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Disclosure {
    /// The proposal.
    Proposal(History),
    /// The node has the proposal, but the requester is not one of its members.
    Withheld,
    /// The node does not have the proposal.
    Unknown,
}

impl Secrets {
    /// The state of a node that has only its configured secret.
    pub fn new(secret: Secret) -> Self {
        Secrets { history: History::new(secret), proposals: Vec::new() }
    }

    /// The secrets that the node has switched to.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// The proposals for the next generation. At most one of them is decided.
    pub fn proposals(&self) -> &[History] {
        &self.proposals
    }

    /// Stores a proposal, unless it is not for the next generation. Returns whether the node has it now.
    pub fn store(&mut self, proposal: History) -> bool {
        if !proposal.follows(&self.history) {
            return false;
        }
        if !self.proposals.contains(&proposal) {
            if self.proposals.len() >= PROPOSALS_MAX {
                self.proposals.remove(0);
            }
            self.proposals.push(proposal);
        }
        true
    }

    /// Replies to a request for a proposal. The node that a proposal revokes can still connect, and must not obtain it.
    pub fn disclose<R: Rules>(&self, id: SecretId, requester: &NodeKey) -> Disclosure {
        match self.proposals.iter().find(|proposal| proposal.current().id() == id) {
            Some(proposal)
                if proposal.members().contains(requester) || R::has_flaw(Flaw::ProposalDisclosedToAnyNode) =>
            {
                Disclosure::Proposal(proposal.clone())
            }
            Some(_) => Disclosure::Withheld,
            None => Disclosure::Unknown,
        }
    }

    /// Switches to a later history, which must contain every secret of this node. That also proves that its sender
    /// belongs to the cluster. Returns whether the node has the history's secret now.
    pub fn switch<R: Rules>(&mut self, next: History) -> bool {
        let secret = next.current();
        let is_later = next.generation() > self.history.generation();
        if is_later && (next.includes(&self.history) || R::has_flaw(Flaw::UnrelatedHistoryAdopted)) {
            self.history = next;
            self.proposals.clear();
        }
        self.history.generation_of(secret).is_some()
    }
}
