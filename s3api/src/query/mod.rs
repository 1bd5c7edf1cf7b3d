//! The query language of searches, such as `size > 65536 AND tags.project = "moon"`.
//!
//! A comparison with a missing attribute is false, and there is no negation. An attribute that the caller may not read
//! can therefore be treated as missing, which makes the result independent of its value.

mod lexer;
mod parser;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::cmp::Ordering;

use crate::encryption::CUSTOMER_ALGORITHM;
use crate::http::uri;
use crate::object::Timestamp;
use crate::tags;

/// The maximum length of a query.
pub const QUERY_MAX_BYTES: usize = 2 << 10;
/// The maximum number of comparisons in a query, and the maximum nesting depth of its parentheses.
pub const QUERY_MAX_TERMS: usize = 32;

const CONTENT_TYPE: &str = "content-type";
/// The content type that HeadObject returns for an object that was written without one.
const DEFAULT_CONTENT_TYPE: &str = "binary/octet-stream";
const USER_PREFIX: &str = "x-amz-meta-";

/// A parsed query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Filter {
    text: String,
    root: Expression,
}

/// An error in a query.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid query at character {position}: {problem}")]
pub struct InvalidQuery {
    /// The position of the error in characters, from 1. It is one past the last character if the query ends too early.
    pub position: usize,
    /// A description of the error.
    pub problem: String,
}

/// The attributes of an object that a query can refer to.
pub trait Attributes {
    /// The object key.
    fn key(&self) -> &str;
    /// The size in bytes.
    fn size(&self) -> u64;
    /// The modification time.
    fn modified(&self) -> Timestamp;
    /// A stored header, by its lower-case name: the content type, user metadata or an entry of the internal metadata,
    /// [`Metadata::internal`](crate::object::Metadata::internal).
    fn header(&self, name: &str) -> Option<&str>;
}

/// The groups of attributes that a listing does not show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protected {
    /// The content type and user metadata.
    Metadata,
    Tags,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Expression {
    Any(Vec<Expression>),
    All(Vec<Expression>),
    Compare(Field, Operator, Literal),
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Field {
    Key,
    Size,
    Modified,
    /// The content type or user metadata, by the lower-case name of its header.
    Header(String),
    Tag(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Literal {
    Text(String),
    Number(Decimal),
    Time(Timestamp),
}

/// A number in units of 10^-18. Unlike a float, it compares 64-bit IDs exactly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Decimal(i128);

impl Filter {
    /// Parses a query.
    pub fn parse(text: &str) -> Result<Filter, InvalidQuery> {
        let root = parser::parse(text)?;
        let text = text.to_owned();
        Ok(Filter { text, root })
    }

    /// The query as it was written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether an object matches, for a caller that may read all its attributes.
    ///
    /// The metadata of an SSE-C object counts as missing, because HeadObject returns it only with the customer's key.
    pub fn matches(&self, object: &impl Attributes) -> bool {
        self.matches_visible(object, &|_| true)
    }

    /// Whether an object matches if the attributes that are not visible count as missing.
    pub(crate) fn matches_visible(&self, object: &impl Attributes, is_visible: &impl Fn(Protected) -> bool) -> bool {
        self.root.holds(object, is_visible)
    }

    /// Whether the query refers to an attribute of this group.
    pub(crate) fn uses(&self, group: Protected) -> bool {
        self.root.uses(group)
    }
}

impl Expression {
    fn holds(&self, object: &impl Attributes, is_visible: &impl Fn(Protected) -> bool) -> bool {
        match self {
            Expression::Any(terms) => terms.iter().any(|term| term.holds(object, is_visible)),
            Expression::All(terms) => terms.iter().all(|term| term.holds(object, is_visible)),
            Expression::Compare(field, operator, literal) => {
                field.group().is_none_or(is_visible)
                    && field.compare(object, literal).is_some_and(|order| operator.accepts(order))
            }
        }
    }

    fn uses(&self, group: Protected) -> bool {
        match self {
            Expression::Any(terms) | Expression::All(terms) => terms.iter().any(|term| term.uses(group)),
            Expression::Compare(field, ..) => field.group() == Some(group),
        }
    }
}

impl Field {
    fn group(&self) -> Option<Protected> {
        match self {
            Field::Key | Field::Size | Field::Modified => None,
            Field::Header(_) => Some(Protected::Metadata),
            Field::Tag(_) => Some(Protected::Tags),
        }
    }

    /// The order of the object's attribute relative to `literal`; `None` if the attribute is missing or of another
    /// type.
    fn compare(&self, object: &impl Attributes, literal: &Literal) -> Option<Ordering> {
        let compare_text = |text: &str| match literal {
            Literal::Text(operand) => Some(text.cmp(operand)),
            Literal::Number(operand) => Some(Decimal::parse(text)?.cmp(operand)),
            Literal::Time(_) => None,
        };
        match (self, literal) {
            (Field::Size, Literal::Number(operand)) => Some(Decimal::from(object.size()).cmp(operand)),
            // Listings show whole seconds, and a time that was copied from one must compare as equal.
            (Field::Modified, Literal::Time(operand)) => Some((object.modified().seconds() * 1000).cmp(&operand.ms())),
            (Field::Size | Field::Modified, _) => None,
            (Field::Key, _) => compare_text(object.key()),
            (Field::Header(_), _) if object.header(CUSTOMER_ALGORITHM).is_some() => None,
            (Field::Header(name), _) if name == CONTENT_TYPE => {
                let stored = object.header(name).unwrap_or(DEFAULT_CONTENT_TYPE);
                // Clients append parameters such as `charset` unasked, so these count only if the query has some.
                let has_parameters = matches!(literal, Literal::Text(operand) if operand.contains(';'));
                match stored.split_once(';') {
                    Some((media_type, _)) if !has_parameters => compare_text(media_type.trim_end()),
                    Some(_) | None => compare_text(stored),
                }
            }
            (Field::Header(name), _) => compare_text(object.header(name)?),
            (Field::Tag(name), _) => compare_text(&tag_value(object.header(tags::HEADER)?, name)?),
        }
    }
}

/// The value of one tag in [encoded](tags::Tags::encode) tags. It runs for every scanned object, so it avoids
/// allocations.
fn tag_value<'t>(encoded: &'t str, name: &str) -> Option<Cow<'t, str>> {
    let decode = |text: &'t str| {
        if text.bytes().any(|byte| matches!(byte, b'%' | b'+')) {
            uri::decode(&text.replace('+', " ")).ok().map(Cow::Owned)
        } else {
            Some(Cow::Borrowed(text))
        }
    };
    let mut pairs = encoded.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    let (_, value) = pairs.find(|(key, _)| decode(key).is_some_and(|key| key == name))?;
    decode(value)
}

impl Operator {
    fn accepts(self, order: Ordering) -> bool {
        match self {
            Operator::Equal => order.is_eq(),
            Operator::NotEqual => order.is_ne(),
            Operator::Less => order.is_lt(),
            Operator::LessOrEqual => order.is_le(),
            Operator::Greater => order.is_gt(),
            Operator::GreaterOrEqual => order.is_ge(),
        }
    }
}

impl Decimal {
    const SCALE: usize = 18;

    /// Parses an optional sign, up to 20 digits, and up to 18 decimal places.
    fn parse(text: &str) -> Option<Decimal> {
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (integer, fraction) = unsigned.split_once('.').unwrap_or((unsigned, "0"));
        if !(1..=20).contains(&integer.len()) || !(1..=Self::SCALE).contains(&fraction.len()) {
            return None;
        }
        let padding = std::iter::repeat_n('0', Self::SCALE - fraction.len());
        let mut digits = integer.chars().chain(fraction.chars()).chain(padding);
        let units = digits.try_fold(0, |units, digit| Some(units * 10 + i128::from(digit.to_digit(10)?)))?;
        Some(Decimal(if text.starts_with('-') { -units } else { units }))
    }
}

impl From<u64> for Decimal {
    fn from(integer: u64) -> Decimal {
        Decimal(i128::from(integer) * 10_i128.pow(Self::SCALE as u32))
    }
}

impl InvalidQuery {
    /// An error at a byte offset of `query`.
    fn at(query: &str, offset: usize, problem: impl Into<String>) -> InvalidQuery {
        let before = query.char_indices().take_while(|(start, _)| *start < offset);
        InvalidQuery { position: before.count() + 1, problem: problem.into() }
    }
}

/// The name of user metadata in the name of its header.
pub(crate) fn user_metadata_name(header: &str) -> Option<&str> {
    header.strip_prefix(USER_PREFIX)
}
