//! Declarations of the elements that a request document may contain.

/// One element: its name, its content and how often it may occur in its parent.
///
/// An element is optional and occurs at most once unless it is marked [`required`](Self::required) or
/// [`repeated`](Self::repeated).
#[derive(Debug, Clone, Copy)]
pub(crate) struct Schema {
    pub(super) name: &'static str,
    pub(super) content: Content,
    pub(super) is_required: bool,
    pub(super) occurrences_max: usize,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Content {
    Value(Type),
    Group(&'static [Schema]),
    Opaque,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Type {
    Text,
    Token,
    Choice(&'static [&'static str]),
    Integer { min: i64, max: i64 },
    Boolean,
    IsoTime,
    HttpTime,
}

impl Schema {
    /// The element must occur at least once.
    pub(crate) const fn required(mut self) -> Schema {
        self.is_required = true;
        self
    }

    /// The element may occur any number of times, within the limit on elements per document.
    pub(crate) const fn repeated(self) -> Schema {
        self.at_most(usize::MAX)
    }

    /// The element may occur up to `occurrences` times.
    pub(crate) const fn at_most(mut self, occurrences: usize) -> Schema {
        self.occurrences_max = occurrences;
        self
    }

    pub(super) const fn children(&self) -> &'static [Schema] {
        match self.content {
            Content::Group(children) => children,
            Content::Value(_) | Content::Opaque => &[],
        }
    }
}

const fn element(name: &'static str, content: Content) -> Schema {
    Schema { name, content, is_required: false, occurrences_max: 1 }
}

/// An element that contains other elements. They are accepted in any order and written in the order given here.
pub(crate) const fn group(name: &'static str, children: &'static [Schema]) -> Schema {
    element(name, Content::Group(children))
}

/// An element whose content is discarded, because only its presence matters.
pub(crate) const fn opaque(name: &'static str) -> Schema {
    element(name, Content::Opaque)
}

/// Text in which white space is significant, such as an object key.
pub(crate) const fn text(name: &'static str) -> Schema {
    element(name, Content::Value(Type::Text))
}

/// Text from which surrounding white space is removed, as it is from all the types below.
pub(crate) const fn token(name: &'static str) -> Schema {
    element(name, Content::Value(Type::Token))
}

/// One of a fixed set of case-sensitive values.
pub(crate) const fn choice(name: &'static str, values: &'static [&'static str]) -> Schema {
    element(name, Content::Value(Type::Choice(values)))
}

/// A decimal integer from `min` to `max`, inclusive.
pub(crate) const fn integer(name: &'static str, min: i64, max: i64) -> Schema {
    element(name, Content::Value(Type::Integer { min, max }))
}

/// A signed 32-bit integer.
pub(crate) const fn int(name: &'static str) -> Schema {
    integer(name, i32::MIN as i64, i32::MAX as i64)
}

/// A signed 64-bit integer.
pub(crate) const fn long(name: &'static str) -> Schema {
    integer(name, i64::MIN, i64::MAX)
}

/// `true` or `false`.
pub(crate) const fn boolean(name: &'static str) -> Schema {
    element(name, Content::Value(Type::Boolean))
}

/// An RFC 3339 timestamp, which is in UTC if it has no zone.
pub(crate) const fn iso_time(name: &'static str) -> Schema {
    element(name, Content::Value(Type::IsoTime))
}

/// A timestamp in the format of HTTP headers.
pub(crate) const fn http_time(name: &'static str) -> Schema {
    element(name, Content::Value(Type::HttpTime))
}
