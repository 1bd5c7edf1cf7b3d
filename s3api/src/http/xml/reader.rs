//! The validating parser. It makes one pass over a document and stops at the first error.

use std::borrow::Cow;
use std::error::Error;
use std::fmt::Display;

use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::{BytesStart, Event};

use super::element::{Element, Value};
use super::malformed;
use super::schema::{Content, Schema, Type};
use crate::http::error::S3Error;

/// The maximum number of elements in a document. Completing an upload of 10,000 parts takes up to 60,001.
pub(super) const ELEMENTS_MAX: usize = 100_000;
/// The maximum number of attributes on an element. The check for duplicates takes quadratic time.
pub(super) const ATTRIBUTES_MAX: usize = 16;
/// The deepest nesting inside an opaque element. Elsewhere the schema limits the depth.
pub(super) const OPAQUE_DEPTH_MAX: usize = 16;
/// How much of the client's text an error message repeats.
const EXCERPT_MAX_CHARS: usize = 80;

/// Parses a document whose root element must conform to `schema`.
pub(crate) fn read(bytes: &[u8], schema: &'static Schema) -> Result<Element, S3Error> {
    let text = std::str::from_utf8(bytes).map_err(|error| {
        let cause = match bytes {
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => "the encoding is UTF-16, but must be UTF-8".to_owned(),
            _ => format!("line {} is not valid UTF-8", line_of(bytes, error.valid_up_to())),
        };
        malformed("the document", cause)
    })?;
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut events = quick_xml::Reader::from_str(text);
    events.config_mut().expand_empty_elements = true;
    let mut parser = Parser { text, events, path: Vec::new(), elements: 0 };
    parser.document(schema)
}

struct Parser<'x> {
    text: &'x str,
    events: quick_xml::Reader<&'x [u8]>,
    /// The open elements, each with its 1-based position among the siblings of the same name.
    path: Vec<(&'static Schema, usize)>,
    elements: usize,
}

/// An event that carries content. CDATA sections and references are text.
enum Token<'x> {
    Start(BytesStart<'x>),
    Text(Cow<'x, str>),
    End,
    Eof,
}

impl<'x> Parser<'x> {
    fn document(&mut self, schema: &'static Schema) -> Result<Element, S3Error> {
        let expected = schema.name;
        let Some(start) = self.next_child()? else {
            return Err(self.error(format!("the root element {expected} is missing")));
        };
        if start.local_name().as_ref() != expected {
            return Err(self.error(format!("the root element must be {expected}, not {}", name_of(&start))));
        }
        let root = self.element(&start, schema, 1)?;
        match self.next_child()? {
            Some(start) => Err(self.error(format!("unexpected element {} after {expected}", name_of(&start)))),
            None => Ok(root),
        }
    }

    /// Reads the rest of the element that `start` opened.
    fn element(
        &mut self,
        start: &BytesStart<'_>,
        schema: &'static Schema,
        position: usize,
    ) -> Result<Element, S3Error> {
        self.path.push((schema, position));
        self.check_attributes(start)?;
        let value = match schema.content {
            Content::Value(kind) => self.value(kind)?,
            Content::Group(children) => self.group(children)?,
            Content::Opaque => self.skip()?,
        };
        self.path.pop();
        Ok(Element { schema, value })
    }

    fn group(&mut self, declared: &'static [Schema]) -> Result<Value, S3Error> {
        let mut counts = vec![0; declared.len()];
        let mut children = Vec::new();
        while let Some(start) = self.next_child()? {
            let name = start.local_name();
            let mut candidates = declared.iter().zip(&mut counts);
            let Some((schema, count)) = candidates.find(|(schema, _)| schema.name == name.as_ref()) else {
                return Err(self.unexpected(&name_of(&start), "element"));
            };
            *count += 1;
            if *count > schema.occurrences_max {
                return Err(self.error(match schema.occurrences_max {
                    1 => format!("{} may occur only once", schema.name),
                    limit => format!("{} may occur at most {limit} times", schema.name),
                }));
            }
            children.push(self.element(&start, schema, *count)?);
        }
        let mut counted = declared.iter().zip(counts);
        match counted.find(|(schema, count)| schema.is_required && *count == 0) {
            Some((schema, _)) => Err(self.error(format!("the required element {} is missing", schema.name))),
            None => Ok(Value::Children(children)),
        }
    }

    fn value(&mut self, kind: Type) -> Result<Value, S3Error> {
        let mut text = Cow::Borrowed("");
        loop {
            match self.next()? {
                Token::Text(fragment) if text.is_empty() => text = fragment,
                Token::Text(fragment) => text.to_mut().push_str(&fragment),
                Token::Start(start) => {
                    return Err(self.error(format!("expected a value, found the element {}", name_of(&start))));
                }
                Token::End | Token::Eof => break,
            }
        }
        Value::parse(kind, &text)
            .map_err(|expected| self.error(format!("expected {expected}, found '{}'", excerpt(text.trim()))))
    }

    fn skip(&mut self) -> Result<Value, S3Error> {
        let mut depth = 0;
        loop {
            match self.next()? {
                Token::Start(_) if depth == OPAQUE_DEPTH_MAX => {
                    return Err(self.error(format!("elements are nested more than {OPAQUE_DEPTH_MAX} levels deep")));
                }
                Token::Start(start) => {
                    self.check_attributes(&start)?;
                    depth += 1;
                }
                Token::End | Token::Eof if depth == 0 => return Ok(Value::Children(Vec::new())),
                Token::End | Token::Eof => depth -= 1,
                Token::Text(_) => {}
            }
        }
    }

    /// Rejects unqualified attributes, of which S3 defines none. Namespace declarations and qualified attributes such
    /// as `xsi:type` are ignored.
    fn check_attributes(&self, start: &BytesStart<'_>) -> Result<(), S3Error> {
        for (index, attribute) in start.attributes().enumerate() {
            if index == ATTRIBUTES_MAX {
                return Err(self.error(format!("an element may have at most {ATTRIBUTES_MAX} attributes")));
            }
            let name = attribute.map_err(|_| self.error("an attribute is malformed or repeated"))?.key;
            if name.prefix().is_none() && name.as_ref() != "xmlns" {
                let name = excerpt(name.as_ref());
                return Err(self.error(format!("unexpected attribute {name}")));
            }
        }
        Ok(())
    }

    /// The next child of the open element, or `None` at its end. Only white space may separate children.
    fn next_child(&mut self) -> Result<Option<BytesStart<'x>>, S3Error> {
        loop {
            match self.next()? {
                Token::Start(start) => return Ok(Some(start)),
                Token::Text(text) if text.trim().is_empty() => {}
                Token::Text(text) => return Err(self.unexpected(&format!("'{}'", excerpt(text.trim())), "text")),
                Token::End | Token::Eof => return Ok(None),
            }
        }
    }

    /// Reads the next token. Returns `Eof` only outside the root element.
    fn next(&mut self) -> Result<Token<'x>, S3Error> {
        loop {
            let event = self.events.read_event().map_err(|error| self.syntax_error(error))?;
            return match event {
                Event::Start(start) | Event::Empty(start) => {
                    self.elements += 1;
                    if self.elements > ELEMENTS_MAX {
                        return Err(self.error(format!("a document may have at most {ELEMENTS_MAX} elements")));
                    }
                    Ok(Token::Start(start))
                }
                Event::End(_) => Ok(Token::End),
                // Line ends are not normalised: a key that contains a carriage return must not select another object.
                Event::Text(text) => Ok(Token::Text(text.into_inner())),
                Event::CData(text) => Ok(Token::Text(text.into_inner())),
                Event::GeneralRef(reference) => {
                    let name = reference.into_inner();
                    let unknown = || self.error(format!("unknown entity &{};", excerpt(&name)));
                    resolve(&name).map(Token::Text).ok_or_else(unknown)
                }
                Event::Comment(_) | Event::Decl(_) | Event::PI(_) => continue,
                Event::DocType(_) => Err(self.error("a DOCTYPE declaration is not allowed")),
                Event::Eof if self.path.is_empty() => Ok(Token::Eof),
                Event::Eof => Err(self.error("the end tag is missing")),
            };
        }
    }

    /// The error for content that the open element does not allow. It lists the elements that are allowed.
    fn unexpected(&self, found: &str, kind: &str) -> S3Error {
        let Some((parent, _)) = self.path.last() else {
            return self.error(format!("unexpected {kind} {found} outside the root element"));
        };
        let allowed: Vec<&str> = parent.children().iter().map(|child| child.name).collect();
        self.error(format!("unexpected {kind} {found}; allowed elements: {}", allowed.join(", ")))
    }

    fn syntax_error(&self, error: quick_xml::Error) -> S3Error {
        // The error itself names only the kind of its source.
        let source = error.source().unwrap_or(&error);
        let cause: String = source.to_string().chars().take(3 * EXCERPT_MAX_CHARS).collect();
        self.error(cause)
    }

    fn error(&self, cause: impl Display) -> S3Error {
        let step = |(schema, position): &(&Schema, usize)| match schema.occurrences_max {
            1 => schema.name.to_owned(),
            _ => format!("{}[{position}]", schema.name),
        };
        let path = match self.path.as_slice() {
            [] => "the document".to_owned(),
            path => path.iter().map(step).collect::<Vec<_>>().join("/"),
        };
        let offset = usize::try_from(self.events.buffer_position()).unwrap_or(usize::MAX);
        malformed(&format!("{path} (line {})", line_of(self.text.as_bytes(), offset)), cause)
    }
}

/// Resolves a predefined entity or a character reference. XML 1.0 forbids references to control characters, but S3
/// writes them in keys, and clients send those keys back.
fn resolve(name: &str) -> Option<Cow<'static, str>> {
    let Some(number) = name.strip_prefix('#') else {
        return resolve_xml_entity(name).map(Cow::Borrowed);
    };
    let (digits, radix) = number.strip_prefix('x').map_or((number, 10), |digits| (digits, 16));
    let code = u32::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))?;
    char::from_u32(code).map(|character| character.to_string().into())
}

fn name_of(start: &BytesStart<'_>) -> String {
    excerpt(start.name().as_ref())
}

fn excerpt(text: &str) -> String {
    match text.char_indices().nth(EXCERPT_MAX_CHARS) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

fn line_of(bytes: &[u8], offset: usize) -> usize {
    1 + memchr::memchr_iter(b'\n', bytes.get(..offset).unwrap_or(bytes)).count()
}
