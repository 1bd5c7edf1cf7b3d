//! An invitation as people copy it: `SECRET.KEY@HOST:PORT`.

use std::fmt;
use std::str::FromStr;

use trellis_link::PeerId;
use trellis_s3api::object::{hex, unhex};

use crate::membership::is_address;

/// See the module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invitation {
    /// What proves that it was given out.
    pub secret: [u8; 16],
    /// The key of the node that gave it out.
    pub host: PeerId,
    /// Where that is.
    pub address: String,
}

/// A text that is none.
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
    use super::*;
    use proptest::prelude::{any, prop_assert_eq, proptest};

    proptest! {
        #[test]
        fn an_invitation_is_read_as_it_was_printed(secret in any::<[u8; 16]>(), key in any::<[u8; 32]>(), cut in 0..98_usize) {
            let address = "garden.example.org:3901".to_owned();
            let invitation = Invitation { secret, host: PeerId(key), address };
            let line = invitation.to_string();
            prop_assert_eq!(format!("  {line}\r\n").parse(), Ok(invitation));
            prop_assert_eq!(line[..cut].parse::<Invitation>(), Err(NotAnInvitation));
        }
    }
}
