//! The end of a handshake in which either side has a rotated secret ([`trellis_spec::secret`]).
//!
//! After the hellos, each side sends one length-prefixed message: its history if the peer is entitled to it and lacks
//! it, and otherwise an empty one. A connection is used only once both sides have the same history, and is closed when
//! either side switches again. A node therefore never receives data that is encrypted under a secret that it lacks.

use std::sync::Arc;

use trellis_env::Env;
use trellis_env::seeded::NodeRules;
use trellis_spec::secret::{Admission, History, Secret};

use super::{Direction, HandshakeError, Handshaker, Stream};
use crate::tls::Credentials;
use crate::{Identity, Keychain, Lane, PeerId, joining, tcp};

/// The maximum size of an encoded history, which allows for thousands of members.
const HISTORY_MAX_BYTES: usize = 256 << 10;

/// What a peer's hello has shown.
pub(super) struct Evidence {
    pub peer: PeerId,
    /// The secret of this node's history that the peer has proved.
    pub proven: Option<Secret>,
    pub is_rotated: bool,
    pub is_same_cluster: bool,
}

impl Handshaker {
    /// Brings both sides to the same history, and returns its generation. `history` is the one of this node's hello.
    pub(super) async fn agree_on_history(
        &self,
        stream: &mut Stream,
        history: &History,
        evidence: Evidence,
    ) -> Result<u32, HandshakeError> {
        let reject = |reason: &str| Err(HandshakeError::Io(reason.to_owned()));
        let admission = history.admit::<NodeRules>(&evidence.peer.0, evidence.proven, evidence.is_rotated);
        let offer = match admission {
            Admission::Update => postcard::to_vec(history).expect("writing to a vector cannot fail"),
            Admission::Serve | Admission::UnknownSecret | Admission::NotMember | Admission::Revoked => Vec::new(),
        };
        let received = match joining::write(stream, &offer).await {
            Ok(()) => joining::read_up_to(stream, HISTORY_MAX_BYTES).await,
            Err(error) => Err(error),
        };
        match admission {
            Admission::Revoked => reject("the node was revoked"),
            Admission::NotMember => reject(
                "the peer has an earlier cluster secret, and was left out of the rotation; if you trust that node, \
                 configure it with the current secret",
            ),
            Admission::Update => Ok(received.map(|_| history.generation())?),
            Admission::Serve | Admission::UnknownSecret => {
                let received = received?;
                if received.is_empty() {
                    let is_equal = admission == Admission::Serve && history.is_rotated() == evidence.is_rotated;
                    return is_equal.then(|| history.generation()).ok_or(HandshakeError::SecretDiffers);
                }
                let next: History = postcard::from_bytes(&received).map_err(|_| HandshakeError::Malformed)?;
                // The peer is authenticated by the secrets in the history, so it must be later than the hello's.
                let generation = next.generation();
                let knows_secret = next.generation_of(history.current()).is_some();
                if !evidence.is_same_cluster || !knows_secret || generation <= history.generation() {
                    return Err(HandshakeError::SecretDiffers);
                }
                match self.keychain.switch(next).await {
                    Ok(true) => Ok(generation),
                    Ok(false) => Err(HandshakeError::SecretDiffers),
                    Err(error) => reject(&error.to_string()),
                }
            }
        }
    }
}

/// Performs one handshake with a node of `cluster`, so that `keychain` receives its history if it is entitled to it.
pub async fn catch_up(
    env: &Env,
    (identity, keychain): (&Identity, &Arc<Keychain>),
    cluster: [u8; 32],
    (peer, address): (PeerId, &str),
) -> Result<(), HandshakeError> {
    let handshaker = Handshaker { credentials: Credentials::new(identity), keychain: Arc::clone(keychain), cluster };
    let socket = tcp::connect(env, address).await?;
    let dialing = handshaker.dial(Direction::Forward, socket, peer, Lane::Bulk);
    dialing.await.map(drop)
}
