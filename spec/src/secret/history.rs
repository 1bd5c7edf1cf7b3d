//! The generations of the cluster secret, and the peers that a node admits.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::fmt;

use blake2::{Blake2b, Digest, digest::consts::U32};
use serde::{Deserialize, Serialize};

use crate::flaw::{Flaw, Rules};

/// A node's Ed25519 public key.
pub type NodeKey = [u8; 32];

/// One generation of the cluster secret.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Secret(pub [u8; 32]);

/// Identifies a secret without revealing it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SecretId(pub [u8; 32]);

/// The nodes that an operator has confirmed for a rotation, and those to revoke.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Membership {
    /// The nodes that receive the new secret.
    pub members: BTreeSet<NodeKey>,
    /// The nodes that must never be admitted again.
    pub revoked: BTreeSet<NodeKey>,
}

/// All generations of the cluster secret up to the current one, and the nodes that are entitled to it.
///
/// A node that has only its configured secret treats it as generation 0, until a peer sends it a longer history.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct History {
    earlier: Vec<Secret>,
    current: Secret,
    members: BTreeSet<NodeKey>,
    revoked: BTreeSet<NodeKey>,
    last_revocation: u32,
}

/// The result of a handshake, for one of its two sides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The peer has the same history.
    Serve,
    /// The peer receives this node's history, and must switch to it before it uses the connection.
    Update,
    /// The peer has proved none of this node's secrets. It is admitted only if it sends a later history.
    UnknownSecret,
    /// The peer has proved only an earlier secret, and is not entitled to the current one.
    NotMember,
    /// The peer's key is revoked.
    Revoked,
}

impl Secret {
    /// The ID of the secret. Decisions store it, so it must never change.
    pub fn id(&self) -> SecretId {
        let mut hash = Blake2b::<U32>::new();
        hash.update(b"trellis cluster secret id 1");
        hash.update(self.0);
        SecretId(hash.finalize().into())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

impl History {
    /// The history that consists of one secret.
    pub fn new(secret: Secret) -> Self {
        History {
            earlier: Vec::new(),
            current: secret,
            members: BTreeSet::new(),
            revoked: BTreeSet::new(),
            last_revocation: 0,
        }
    }

    /// The number of rotations so far.
    pub fn generation(&self) -> u32 {
        u32::try_from(self.earlier.len()).unwrap_or(u32::MAX)
    }

    /// Whether the history has more than one secret.
    pub fn is_rotated(&self) -> bool {
        !self.earlier.is_empty()
    }

    /// The secret that admits nodes and encrypts new keys.
    pub fn current(&self) -> Secret {
        self.current
    }

    /// All secrets, oldest first.
    pub fn secrets(&self) -> impl DoubleEndedIterator<Item = Secret> {
        self.earlier.iter().copied().chain([self.current])
    }

    /// The generation of a secret, if it is in the history.
    pub fn generation_of(&self, secret: Secret) -> Option<u32> {
        let mut generations = (0..).zip(self.secrets());
        generations.find_map(|(generation, known)| (known == secret).then_some(generation))
    }

    /// The nodes that were confirmed for the last rotation. Nodes that have joined since are not listed.
    pub fn members(&self) -> &BTreeSet<NodeKey> {
        &self.members
    }

    /// All nodes that were ever revoked.
    pub fn revoked(&self) -> &BTreeSet<NodeKey> {
        &self.revoked
    }

    /// The generation that the last revocation started, or 0. A revoked node may know every credential of an earlier
    /// generation.
    pub fn last_revocation(&self) -> u32 {
        self.last_revocation
    }

    /// The history after a rotation to `secret`.
    pub fn successor<R: Rules>(&self, secret: Secret, membership: &Membership) -> History {
        let revoked: BTreeSet<NodeKey> = self.revoked.union(&membership.revoked).copied().collect();
        let is_entitled = |key: &NodeKey| !revoked.contains(key) || R::has_flaw(Flaw::SecretSentToRevokedNode);
        History {
            earlier: self.secrets().collect(),
            current: secret,
            members: membership.members.iter().copied().filter(is_entitled).collect(),
            last_revocation: if membership.revoked.is_empty() {
                self.last_revocation
            } else {
                self.generation().saturating_add(1)
            },
            revoked,
        }
    }

    /// Whether this is the generation directly after `previous`.
    pub(super) fn follows(&self, previous: &History) -> bool {
        self.earlier.iter().copied().eq(previous.secrets())
    }

    /// Whether this history has all secrets of `other`, under the same generations if `other` knows them.
    pub(super) fn includes(&self, other: &History) -> bool {
        if other.is_rotated() {
            self.secrets().take(other.earlier.len() + 1).eq(other.secrets())
        } else {
            self.generation_of(other.current).is_some()
        }
    }

    /// Decides on a peer that has proved its key, and possibly a secret. `is_peer_rotated` is whether the peer's
    /// history has more than that secret.
    ///
    /// A list of revoked keys alone would not suffice, because a thief can generate another key. A member's key alone
    /// does not suffice either, because it is on the member's disk, which may be stolen without the secret.
    pub fn admit<R: Rules>(&self, peer: &NodeKey, proven: Option<Secret>, is_peer_rotated: bool) -> Admission {
        if self.revoked.contains(peer) {
            return Admission::Revoked;
        }
        let is_member = self.members.contains(peer);
        match proven.filter(|secret| self.generation_of(*secret).is_some()) {
            None if is_member && R::has_flaw(Flaw::NodeKeyAdmitsAlone) => Admission::Update,
            None => Admission::UnknownSecret,
            Some(secret) if secret == self.current => {
                let needs_history = self.is_rotated() && !is_peer_rotated;
                if needs_history && !R::has_flaw(Flaw::NewNodeServedWithoutHistory) {
                    Admission::Update
                } else {
                    Admission::Serve
                }
            }
            Some(_) if !is_member && !R::has_flaw(Flaw::EarlierSecretAdmitsAnyKey) => Admission::NotMember,
            Some(_) if R::has_flaw(Flaw::LaggingMemberServed) => Admission::Serve,
            Some(_) => Admission::Update,
        }
    }
}
