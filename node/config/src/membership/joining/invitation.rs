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

/// The characters that chats and mail programs add around or within a long word.
const DECORATION: &str =
    "\"'`\u{2018}\u{2019}\u{201c}\u{201d}\u{201e}\u{ab}\u{bb}<>\\\u{ad}\u{200b}\u{200c}\u{200d}\u{2060}\u{feff}";

/// The words of a pasted text, which can be the whole command `trellis join`, from the invitation on.
fn words(text: &str) -> Vec<String> {
    let plain = text.replace(|character| DECORATION.contains(character), "");
    let mut words: Vec<String> = plain.split_whitespace().map(str::to_owned).collect();
    // An invitation starts with hexadecimal digits, so this is not a part of it.
    let start = words.iter().take_while(|word| !word.contains('@')).position(|word| word == "join");
    words.split_off(start.map_or(0, |start| start + 1))
}

/// Whether a word is an option. Chats replace two hyphens with a dash.
fn is_option(word: &str) -> bool {
    word.starts_with("--") || word.starts_with(['\u{2013}', '\u{2014}'])
}

impl Invitation {
    /// The value of `--zone` in a text that holds the whole command, if it has one.
    pub fn zone_in(text: &str) -> Option<String> {
        let words = words(text);
        let mut rest = words.iter().flat_map(|word| word.splitn(2, '='));
        rest.find(|word| is_option(word) && word.ends_with("zone"))?;
        rest.next().map(str::to_owned)
    }
}

impl FromStr for Invitation {
    type Err = NotAnInvitation;

    fn from_str(text: &str) -> Result<Self, NotAnInvitation> {
        let joined: String = words(text).into_iter().take_while(|word| !is_option(word)).collect();
        let parts = joined.trim_end_matches(['.', ',']).split_once('@').and_then(|(proof, address)| {
            let (secret, host) = proof.split_once('.')?;
            Some((unhex(secret)?, host.parse().ok()?, address))
        });
        let (secret, host, address) = parts.filter(|(.., address)| is_address(address)).ok_or(NotAnInvitation)?;
        Ok(Invitation { secret, host, address: address.to_owned() })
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
            prop_assert_eq!(format!("  {line}\r\n").parse(), Ok(invitation.clone()));
            let (start, end) = line.split_at(cut);
            for text in [
                format!("\u{201c}{start}\r\n> {end}\u{201d}."),
                format!("`{start}\u{200b} {end}`"),
                format!("  sudo trellis join {start}\\\n{end} --zone ZONE\n"),
                format!("trellis join '{line}' \u{2014}zone office"),
            ] {
                prop_assert_eq!(text.parse(), Ok(invitation.clone()));
            }
            let command = format!("trellis join {line} --zone=office");
            prop_assert_eq!(Invitation::zone_in(&command), Some("office".to_owned()));
            prop_assert_eq!(line[..cut].parse::<Invitation>(), Err(NotAnInvitation));
        }
    }
}
