//! Session tokens, with which a client ensures that a [local read](super) is no older than its last read or write.

use std::fmt;
use std::str::FromStr;

/// The newest state of one key that a client has seen. Clients treat it as opaque text.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SessionToken {
    /// The next read must be linearizable.
    #[default]
    Quorum,
    /// A position in the history of a key. A read of any other key treats it as [`SessionToken::Quorum`].
    Position {
        /// Identifies the bucket and the key.
        key: u64,
        /// Increases with every change of the key.
        order: u128,
    },
}

const QUORUM: &str = "quorum";

impl fmt::Display for SessionToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SessionToken::Quorum => f.write_str(QUORUM),
            SessionToken::Position { key, order } => write!(f, "{key:016x}{order:032x}"),
        }
    }
}

impl FromStr for SessionToken {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const MALFORMED: &str = "the session token is malformed; send the value from a response unchanged";
        if text == QUORUM {
            return Ok(SessionToken::Quorum);
        }
        if text.len() != 48 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(MALFORMED);
        }
        let (key, order) = text.split_at(16);
        Ok(SessionToken::Position {
            key: u64::from_str_radix(key, 16).map_err(|_| MALFORMED)?,
            order: u128::from_str_radix(order, 16).map_err(|_| MALFORMED)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_parsed_from_its_text_and_from_nothing_else() {
        let position = SessionToken::Position { key: 7, order: 9 << 64 };
        for token in [position, SessionToken::Quorum] {
            assert_eq!(token.to_string().parse(), Ok(token));
        }
        let text = position.to_string();
        for malformed in ["", &text[1..], &format!("+{}", &text[1..]), &"é".repeat(24)] {
            assert!(malformed.parse::<SessionToken>().is_err(), "{malformed}");
        }
    }
}
