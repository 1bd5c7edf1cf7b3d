//! The notation for the operations of K2V clients.
//!
//! `|` separates concurrent clients, and `;` the consecutive operations of one client. An upper-case letter refers to
//! the first item, and a lower-case letter to the second.
//!
//! | Letter | Operation |
//! |---|---|
//! | `B` | Insert without a token. |
//! | `W`, `D` | Insert or delete with the token of the client's last read of the item. |
//! | `E` | Insert the content that all `E` share, and replace the equal values of the client's last read. |
//! | `X` | Like `W`, but a replica rejects it if it would add a second value, and the coordinator then cancels it. |
//! | `R` | Read. |
//! | `P` | Poll with the token of the client's last read of the item. |
//! | `F` | Purge. |
//! | `L` | Read the range of both items, one per page. |
//! | `Q` | Poll that range with the marker of the client's last `L` or `Q`. |
//! | `C` | Like `Q`. In a script with it, range operations start a log of changes on each replica, and polls use that log. |
//!
//! An operation with a suffix such as `@AB` runs before the search starts, and reaches only those replicas. Its
//! requests to the others stay in flight.
//!
//! [`causal`](crate::worlds::causal) defines *item*, *token* and *marker*.

use super::Key;

/// The kind of an operation, as in the table above.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Insert,
    Replace,
    Delete,
    Read,
    Poll,
    Purge,
    ReadRange,
    PollRange,
}

/// One operation of a script.
#[derive(Clone, Debug)]
pub(super) struct Line {
    pub(super) text: &'static str,
    pub(super) client: usize,
    pub(super) kind: Kind,
    /// The upper-case letter, which distinguishes the variants of a kind.
    letter: char,
    pub(super) key: Key,
    /// The replicas that the operation reaches before the search starts.
    pub(super) prelude: Vec<usize>,
}

impl Line {
    pub(super) fn has_shared_content(&self) -> bool {
        self.letter == 'E'
    }

    pub(super) fn can_be_rejected(&self) -> bool {
        self.letter == 'X'
    }

    pub(super) fn uses_change_log(&self) -> bool {
        self.letter == 'C'
    }
}

impl Kind {
    pub(super) fn is_write(self) -> bool {
        matches!(self, Kind::Insert | Kind::Replace | Kind::Delete)
    }
}

/// Parses node names such as `ABC`.
pub(super) fn nodes(names: &str) -> Vec<usize> {
    names.bytes().map(|name| usize::from(name - b'A')).collect()
}

/// # Panics
///
/// If the script has an unknown operation.
pub(super) fn parse(script: &'static str) -> Vec<Line> {
    let mut lines = Vec::new();
    for (client, operations) in script.split('|').enumerate() {
        for text in operations.split(';') {
            let (letter, prelude) = text.split_once('@').unwrap_or((text, ""));
            let upper = letter.to_ascii_uppercase();
            let kind = match upper.as_str() {
                "B" | "E" => Kind::Insert,
                "W" | "X" => Kind::Replace,
                "D" => Kind::Delete,
                "R" => Kind::Read,
                "P" => Kind::Poll,
                "F" => Kind::Purge,
                "L" => Kind::ReadRange,
                "Q" | "C" => Kind::PollRange,
                _ => panic!("unknown operation {text:?} in {script}"),
            };
            lines.push(Line {
                text,
                client,
                kind,
                letter: char::from(upper.as_bytes()[0]),
                key: Key::from(letter != upper),
                prelude: nodes(prelude),
            });
        }
    }
    lines
}
