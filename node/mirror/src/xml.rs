//! XML documents as trees, and the times in them.
//!
//! The parser accepts any element, because stores add their own. It drops attributes and namespaces.

use std::fmt::Write;

use quick_xml::escape::{escape, resolve_xml_entity};
use quick_xml::events::Event;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use time::macros::format_description;

const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";
/// The deepest nesting. Trees are traversed recursively.
const DEPTH_MAX: usize = 32;

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Element {
    pub(crate) name: String,
    /// The text, with its white space; empty if the element has children.
    pub(crate) text: String,
    pub(crate) children: Vec<Element>,
}

impl Element {
    pub(crate) fn group(name: &str, children: Vec<Element>) -> Element {
        Element { children, ..Element::value(name, "") }
    }

    pub(crate) fn value(name: &str, text: impl Into<String>) -> Element {
        Element { name: name.to_owned(), text: text.into(), children: Vec::new() }
    }

    /// Parses a document; `None` if it is malformed or incomplete.
    pub(crate) fn parse(document: &[u8]) -> Option<Element> {
        let mut reader = quick_xml::Reader::from_str(std::str::from_utf8(document).ok()?);
        reader.config_mut().expand_empty_elements = true;
        let mut open = vec![Element::default()];
        loop {
            match reader.read_event().ok()? {
                Event::Start(_) if open.len() > DEPTH_MAX => return None,
                Event::Start(start) => {
                    let name = start.local_name();
                    open.push(Element::value(name.as_ref(), ""));
                }
                Event::End(_) => {
                    let mut element = open.pop()?;
                    if !element.children.is_empty() {
                        element.text.clear();
                    }
                    if open.len() == 1 {
                        return Some(element);
                    }
                    open.last_mut()?.children.push(element);
                }
                Event::Text(text) => open.last_mut()?.text.push_str(&text),
                Event::CData(text) => open.last_mut()?.text.push_str(&text),
                Event::GeneralRef(reference) => push_reference(&mut open.last_mut()?.text, &reference)?,
                Event::Empty(_) | Event::Comment(_) | Event::Decl(_) | Event::PI(_) | Event::DocType(_) => {}
                Event::Eof => return None,
            }
        }
    }

    pub(crate) fn child(&self, name: &str) -> Option<&Element> {
        self.children.iter().find(|child| child.name == name)
    }

    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Element> {
        self.children.iter().filter(move |child| child.name == name)
    }

    /// The text of a child, unless the child is missing or empty.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        Some(self.child(name)?.text.as_str()).filter(|text| !text.is_empty())
    }

    /// The elements with this name in a child.
    pub(crate) fn list<'a>(&'a self, child: &'a str, name: &'a str) -> impl Iterator<Item = &'a Element> {
        self.all(child).flat_map(move |list| list.all(name))
    }

    /// Replaces the text of a child, or adds the child.
    pub(crate) fn set(&mut self, name: &str, text: &str) {
        match self.children.iter_mut().find(|child| child.name == name) {
            Some(child) => child.text = text.to_owned(),
            None => self.children.push(Element::value(name, text)),
        }
    }

    /// All descendants that have text.
    pub(crate) fn leaves(&self) -> Vec<&Element> {
        if self.text.trim().is_empty() { self.children.iter().flat_map(Element::leaves).collect() } else { vec![self] }
    }

    pub(crate) fn to_document(&self) -> String {
        let mut document = String::new();
        self.write(&mut document, &format!(" xmlns=\"{NAMESPACE}\""));
        document
    }

    fn write(&self, document: &mut String, attributes: &str) {
        let text = escape(self.text.as_str()).replace('\r', "&#13;");
        let _ = write!(document, "<{}{attributes}>{text}", self.name);
        self.children.iter().for_each(|child| child.write(document, ""));
        let _ = write!(document, "</{}>", self.name);
    }
}

/// Appends the character that an entity or a number stands for. S3 also uses numbers for characters that XML forbids.
fn push_reference(text: &mut String, name: &str) -> Option<()> {
    match name.strip_prefix('#') {
        Some(number) => {
            let code = match number.strip_prefix('x') {
                Some(digits) => u32::from_str_radix(digits, 16),
                None => number.parse(),
            };
            text.push(char::from_u32(code.ok()?)?);
        }
        None => text.push_str(resolve_xml_entity(name)?),
    }
    Some(())
}

/// Parses an RFC 3339 time as milliseconds since the Unix epoch. Earlier times become 0.
pub(crate) fn parse_time(text: &str) -> Option<u64> {
    let time = OffsetDateTime::parse(text.trim(), &Rfc3339).ok()?;
    Some(u64::try_from(time.unix_timestamp_nanos() / 1_000_000).unwrap_or(0))
}

/// Formats milliseconds since the Unix epoch as in `2026-01-31T07:12:40.518Z`.
pub(crate) fn format_time(time_ms: u64) -> String {
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(time_ms) * 1_000_000);
    let time = time.unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let format = format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]Z");
    time.format(format).expect("the time has every component of the format")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_keeps_white_space_and_control_characters() {
        let root = Element::parse(b" <?xml version='1.0'?>\n<s3:A>\n<K> a&#x1;&#13;&amp;\r\n</K><E/></s3:A>").unwrap();
        assert_eq!((root.name.as_str(), root.get("K")), ("A", Some(" a\u{1}\r&\r\n")));
        assert_eq!(Element::parse(root.to_document().as_bytes()), Some(root));
    }

    #[test]
    fn truncated_or_deeply_nested_document_is_rejected() {
        assert_eq!(Element::parse(b"<A><K>a</K>"), None);
        assert_eq!(Element::parse(b"{}"), None);
        let nested = format!("{}{}", "<A>".repeat(100), "</A>".repeat(100));
        assert_eq!(Element::parse(nested.as_bytes()), None);
    }

    #[test]
    fn times_round_trip() {
        assert_eq!(format_time(1_735_689_600_007), "2025-01-01T00:00:00.007Z");
        assert_eq!(parse_time("2025-01-01T01:00:00.007123+01:00"), Some(1_735_689_600_007));
    }
}
