//! The text form of an invitation.

use std::fmt;
use std::str::FromStr;

use trellis_link::PeerId;
use trellis_s3api::object::{hex, unhex};

use crate::membership::is_address;

/// An invitation to join a cluster, written as `SECRET.KEY@HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invitation {
    /// A random secret that proves that the inviting node issued the invitation.
    pub secret: [u8; 16],
    /// The key of the inviting node.
    pub host: PeerId,
    /// The address of the inviting node.
    pub address: String,
}

/// The error for a malformed invitation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid invitation; copy the whole argument that follows `trellis join` in the output of `trellis up` or \
     `trellis invite`"
)]
pub struct NotAnInvitation;

impl fmt::Display for Invitation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}@{}", hex(&self.secret), self.host, self.address)
    }
}

impl FromStr for Invitation {
    type Err = NotAnInvitation;

    fn from_str(text: &str) -> Result<Self, NotAnInvitation> {
        let parts = text.trim().split_once('@').and_then(|(proof, address)| {
            let (secret, host) = proof.split_once('.')?;
            Some((unhex(secret)?, host.parse().ok()?, address))
        });
        let (secret, host, address) = parts
            .filter(|(.., address)| is_address(address))
            .ok_or(NotAnInvitation)?;
        Ok(Invitation {
            secret,
            host,
            address: address.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::*;

    proptest! {
        #[test]
        fn invitation_round_trips(secret in any::<[u8; 16]>(), key in any::<[u8; 32]>(), cut in 0..98_usize) {
            let address = "garden.example.org:3901".to_owned();
            let invitation = Invitation { secret, host: PeerId(key), address };
            let line = invitation.to_string();
            prop_assert_eq!(format!("  {line}\r\n").parse(), Ok(invitation));
            prop_assert_eq!(line[..cut].parse::<Invitation>(), Err(NotAnInvitation));
        }
    }
}
