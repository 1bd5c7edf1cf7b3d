//! The conditions of compare-and-swap operations on rows.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::Row;
use crate::register::{Accepted, Change, Content, Decision, OpId};

/// The preconditions of a request on the current object (RFC 9110, section 13.1). All of them must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Condition {
    /// `If-Match`.
    pub if_match: Option<Match>,
    /// `If-None-Match`.
    pub if_none_match: Option<Match>,
}

/// The operand of a condition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Match {
    /// `*`: any object.
    Any,
    /// One of these ETags, without quotes.
    Etags(Vec<String>),
}

/// The requirement that a row's current value must meet for a [`Swap`] to succeed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Guard {
    /// The row has no live value.
    Absent,
    /// The row holds the value that this operation wrote.
    WrittenBy(OpId),
    /// The row's object, or its absence, satisfies this condition.
    Object(Condition),
}

/// A guarded change of a row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Swap {
    /// The requirement on the current value.
    pub guard: Guard,
    /// The new content.
    pub content: Content<Row>,
}

impl Match {
    fn matches(&self, etag: Option<&str>) -> bool {
        match (self, etag) {
            (Match::Any, etag) => etag.is_some(),
            (Match::Etags(etags), Some(etag)) => etags.iter().any(|listed| listed == etag),
            (Match::Etags(_), None) => false,
        }
    }
}

impl Condition {
    /// Whether there are no preconditions.
    pub fn is_empty(&self) -> bool {
        self.if_match.is_none() && self.if_none_match.is_none()
    }

    /// Whether the preconditions hold for an object with this ETag or, if `etag` is `None`, for a missing object.
    pub fn holds(&self, etag: Option<&str>) -> bool {
        self.if_match.as_ref().is_none_or(|required| required.matches(etag))
            && self.if_none_match.as_ref().is_none_or(|excluded| !excluded.matches(etag))
    }
}

impl Guard {
    fn holds(&self, current: Option<&Accepted<Row>>) -> bool {
        let live = current.and_then(|accepted| accepted.content.live());
        match self {
            Guard::Absent => live.is_none(),
            Guard::WrittenBy(op) => current.is_some_and(|accepted| accepted.op == *op),
            Guard::Object(condition) => condition.holds(etag(live)),
        }
    }
}

fn etag(row: Option<&Row>) -> Option<&str> {
    Some(&row?.object()?.etag)
}

impl Change<Row> for Swap {
    fn decide(&self, current: Option<&Accepted<Row>>) -> Decision<Row> {
        if self.guard.holds(current) { Decision::Write(self.content.clone()) } else { Decision::Refuse }
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;
    use alloc::vec;

    use super::*;

    #[test]
    fn conditions_follow_http_semantics() {
        let etags = |etag: &str| Some(Match::Etags(vec![etag.to_string()]));
        let if_absent = Condition { if_none_match: Some(Match::Any), ..Condition::default() };
        assert!(if_absent.holds(None) && !if_absent.holds(Some("a")));
        let matching = Condition { if_match: etags("a"), ..Condition::default() };
        assert!(matching.holds(Some("a")) && !matching.holds(Some("b")) && !matching.holds(None));
        let not_matching = Condition { if_none_match: etags("a"), ..Condition::default() };
        assert!(not_matching.holds(Some("b")) && not_matching.holds(None) && !not_matching.holds(Some("a")));
    }

    #[test]
    fn any_of_several_etags_matches() {
        let etags = Match::Etags(vec!["a".to_string(), "b".to_string()]);
        assert!(etags.matches(Some("b")) && !etags.matches(Some("c")));
    }

    #[test]
    fn swap_writes_only_if_its_guard_holds() {
        let current = Accepted {
            ballot: Default::default(),
            op: OpId([1; 16]),
            base: None,
            content: Content::Value(Row::Gate(Default::default())),
        };
        let writes = |guard, current| {
            let content = Content::Tombstone;
            Swap { guard, content }.decide(current) == Decision::Write(Content::Tombstone)
        };
        assert!(writes(Guard::Absent, None) && !writes(Guard::Absent, Some(&current)));
        assert!(writes(Guard::WrittenBy(current.op), Some(&current)));
        assert!(!writes(Guard::WrittenBy(OpId([2; 16])), Some(&current)));
    }
}
