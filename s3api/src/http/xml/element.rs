//! The elements of a validated document, and their typed values.

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::schema::{Schema, Type};
use super::writer::Writer;
use crate::http::clock;
use crate::object::Timestamp;

/// The start of the year 10000, which has no RFC 3339 representation.
const TIME_MAX_S: u64 = 253_402_300_800;

/// An element that conforms to its schema.
#[derive(Debug)]
pub(crate) struct Element {
    pub(super) schema: &'static Schema,
    pub(super) value: Value,
}

#[derive(Debug)]
pub(super) enum Value {
    Text(String),
    Integer(i64),
    Boolean(bool),
    Time(Timestamp),
    Children(Vec<Element>),
}

impl Element {
    /// The children with this name, in document order.
    pub(crate) fn children(&self, name: &'static str) -> impl Iterator<Item = &Element> {
        debug_assert!(self.child_schema(name).is_some(), "{name} is not in {}", self.schema.name);
        let all_children = match &self.value {
            Value::Children(children) => children.as_slice(),
            Value::Text(_) | Value::Integer(_) | Value::Boolean(_) | Value::Time(_) => &[],
        };
        all_children.iter().filter(move |child| child.schema.name == name)
    }

    /// The children with this name, for modification.
    pub(crate) fn children_mut(&mut self, name: &'static str) -> impl Iterator<Item = &mut Element> {
        let all_children = match &mut self.value {
            Value::Children(children) => children.as_mut_slice(),
            Value::Text(_) | Value::Integer(_) | Value::Boolean(_) | Value::Time(_) => &mut [],
        };
        all_children.iter_mut().filter(move |child| child.schema.name == name)
    }

    /// The first child with this name.
    pub(crate) fn child(&self, name: &'static str) -> Option<&Element> {
        self.children(name).next()
    }

    /// Whether there is a child with this name.
    pub(crate) fn has(&self, name: &'static str) -> bool {
        self.child(name).is_some()
    }

    /// The values of the text, token or choice children with this name.
    pub(crate) fn texts(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.children(name).filter_map(|child| {
            let Value::Text(text) = &child.value else { return None };
            Some(text.as_str())
        })
    }

    /// The value of a text, token or choice child.
    pub(crate) fn text(&self, name: &'static str) -> Option<&str> {
        self.texts(name).next()
    }

    /// The value of an integer child.
    pub(crate) fn integer(&self, name: &'static str) -> Option<i64> {
        let Value::Integer(number) = self.child(name)?.value else {
            return None;
        };
        Some(number)
    }

    /// The value of a boolean child.
    pub(crate) fn boolean(&self, name: &'static str) -> Option<bool> {
        let Value::Boolean(flag) = self.child(name)?.value else {
            return None;
        };
        Some(flag)
    }

    /// The value of a timestamp child.
    pub(crate) fn time(&self, name: &'static str) -> Option<Timestamp> {
        let Value::Time(time) = self.child(name)?.value else {
            return None;
        };
        Some(time)
    }

    /// Removes the children with this name.
    pub(crate) fn remove(&mut self, name: &'static str) {
        if let Value::Children(children) = &mut self.value {
            children.retain(|child| child.schema.name != name);
        }
    }

    /// Gives the children named `from` the name `to`, which must have the same type.
    pub(crate) fn rename(&mut self, from: &'static str, to: &'static str) {
        if let Some(schema) = self.child_schema(to) {
            self.children_mut(from).for_each(|child| child.schema = schema);
        }
    }

    /// Whether this is a group without children.
    pub(crate) fn is_empty(&self) -> bool {
        matches!(&self.value, Value::Children(children) if children.is_empty())
    }

    /// Adds or replaces a group without children.
    pub(crate) fn set_empty(&mut self, name: &'static str) {
        self.set(name, Value::Children(Vec::new()));
    }

    /// Adds or replaces a text child.
    pub(crate) fn set_text(&mut self, name: &'static str, text: String) {
        self.set(name, Value::Text(text));
    }

    fn set(&mut self, name: &'static str, value: Value) {
        if let (Some(schema), Value::Children(children)) = (self.child_schema(name), &mut self.value) {
            children.retain(|child| child.schema.name != name);
            children.push(Element { schema, value });
        }
    }

    /// The canonical form of the document that has this element as its root. Bucket settings are stored in this form.
    pub(crate) fn to_document(&self) -> String {
        let mut writer = Writer::new(self.schema.name);
        self.write_children(&mut writer);
        writer.finish()
    }

    fn write_children(&self, writer: &mut Writer) {
        let declared = self.schema.children().iter();
        for child in declared.flat_map(|schema| self.children(schema.name)) {
            let name = child.schema.name;
            match &child.value {
                Value::Text(text) => writer.text(name, text),
                Value::Integer(number) => writer.value(name, number),
                Value::Boolean(flag) => writer.value(name, flag),
                Value::Time(time) => writer.time(name, *time),
                Value::Children(_) => writer.group(name, |writer| child.write_children(writer)),
            };
        }
    }

    fn child_schema(&self, name: &str) -> Option<&'static Schema> {
        self.schema.children().iter().find(|child| child.name == name)
    }
}

impl Value {
    /// Parses all of `text`. The error describes what was expected.
    pub(super) fn parse(kind: Type, text: &str) -> Result<Value, String> {
        let token = text.trim();
        match kind {
            Type::Text => Ok(Value::Text(text.to_owned())),
            Type::Token => Ok(Value::Text(token.to_owned())),
            Type::Choice(values) if values.contains(&token) => Ok(Value::Text(token.to_owned())),
            Type::Choice(values) => Err(values.join(" or ")),
            Type::Integer { min, max } => match token.parse::<i128>().map(i64::try_from) {
                Ok(Ok(number)) if (min..=max).contains(&number) => Ok(Value::Integer(number)),
                Ok(_) => Err(format!("an integer from {min} to {max}")),
                Err(_) => Err("an integer without separators or units".to_owned()),
            },
            Type::Boolean if token.eq_ignore_ascii_case("true") => Ok(Value::Boolean(true)),
            Type::Boolean if token.eq_ignore_ascii_case("false") => Ok(Value::Boolean(false)),
            Type::Boolean => Err("true or false".to_owned()),
            Type::IsoTime => parse_iso_time(token)
                .map(Value::Time)
                .ok_or_else(|| "a date with a time, such as 2040-01-01T00:00:00Z".to_owned()),
            Type::HttpTime => clock::parse_any(token)
                .and_then(|time| timestamp(time.seconds(), 0))
                .map(Value::Time)
                .ok_or_else(|| "an HTTP date, such as Sun, 01 Jan 2040 00:00:00 GMT".to_owned()),
        }
    }
}

/// Like [`parse_rfc3339`], but a time without a zone means UTC, as it does on AWS.
pub(crate) fn parse_iso_time(text: &str) -> Option<Timestamp> {
    parse_rfc3339(text).or_else(|| parse_rfc3339(&format!("{text}Z")))
}

/// Parses `YYYY-MM-DDTHH:MM:SS`, an optional fraction, and `Z` or an offset.
pub(crate) fn parse_rfc3339(text: &str) -> Option<Timestamp> {
    // The library accepts any character between the date and the time.
    if !matches!(text.as_bytes().get("2040-01-01".len()), Some(b'T' | b't' | b' ')) {
        return None;
    }
    let time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    // The fraction is rounded up, so that a time just after midnight is never mistaken for midnight.
    timestamp(time.unix_timestamp(), time.nanosecond().div_ceil(1_000_000).into())
}

fn timestamp(seconds: i64, milliseconds: u64) -> Option<Timestamp> {
    let seconds = u64::try_from(seconds).ok().filter(|seconds| *seconds < TIME_MAX_S)?;
    Some(Timestamp::from_ms(seconds * 1000 + milliseconds))
}
