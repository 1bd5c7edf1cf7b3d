//! Formats values as readable text, so that a protocol needs no display code.
//!
//! The text is derived from the `Debug` output: `Promise(3, Version { number: 1, by: Some(#0) })` becomes `promise 3,
//! (number 1, by #0)`. Type names are dropped, and variant names are kept. Inside another value, a struct variant
//! cannot be distinguished from a struct and loses its name, so nested enums should use tuple variants.

use std::any::type_name;
use std::fmt::Debug;

/// Formats a value as readable text.
pub fn words<T: Debug>(value: &T) -> String {
    let tree = DebugTree::of(value);
    let words = tree.words("", Nesting::Alone);
    if tree.has_fields() && !type_name::<T>().ends_with(&tree.name) {
        format!("{} {words}", lowercase_words(&tree.name))
    } else {
        words
    }
}

/// Formats each field of a value as a name and a text. The text is empty if the field has its default value. A value
/// without named fields is treated as a single field.
pub fn fields<T: Debug + Default>(value: &T) -> Vec<(String, String)> {
    let tree = DebugTree::of(value);
    let default = DebugTree::of(&T::default());
    if !tree.has_fields() || tree.name != default.name {
        let words = if tree == default { String::new() } else { words(value) };
        return vec![("state".to_owned(), words)];
    }
    let fields = tree.parts.iter().zip(&default.parts).map(|(field, default)| {
        let name = lowercase_words(&field.name);
        let values = field.parts.iter().filter(|_| field != default);
        let words = values.map(|value| value.words(&name, Nesting::Alone)).collect();
        (name, words)
    });
    fields.collect()
}

/// Parsed `Debug` output: a name or a number, and the parts that follow it in brackets or after a colon.
#[derive(PartialEq)]
struct DebugTree {
    name: String,
    opened_by: Option<char>,
    parts: Vec<DebugTree>,
}

/// The position of a value in the surrounding text.
#[derive(Clone, Copy, PartialEq)]
enum Nesting {
    /// The value has no siblings.
    Alone,
    /// The value has siblings, so it needs brackets if it has several parts.
    WithSiblings,
}

impl DebugTree {
    fn of(value: &impl Debug) -> Self {
        let text = format!("{value:?}");
        let mut rest = text.as_str();
        let mut parts = Vec::new();
        while !rest.is_empty() {
            parts.extend(DebugTree::list(&mut rest));
        }
        match parts.len() {
            1 => parts.remove(0),
            _ => DebugTree { name: String::new(), opened_by: Some('('), parts },
        }
    }

    /// Parses up to the bracket that closes a list, or to the end of the text.
    fn list(rest: &mut &str) -> Vec<DebugTree> {
        let mut parts = Vec::new();
        loop {
            *rest = rest.trim_start_matches([',', ' ']);
            if let Some(remainder) = rest.strip_prefix([')', ']', '}']) {
                *rest = remainder;
                return parts;
            }
            if rest.is_empty() {
                return parts;
            }
            parts.push(DebugTree::next(rest));
        }
    }

    fn next(rest: &mut &str) -> DebugTree {
        let end = rest.find([',', ':', '(', ')', '[', ']', '{', '}']).unwrap_or(rest.len());
        let (name, remainder) = rest.split_at(end);
        let opened_by = remainder.chars().next().filter(|letter| ":([{".contains(*letter));
        *rest = &remainder[opened_by.map_or(0, char::len_utf8)..];
        let tree = DebugTree {
            name: name.trim().to_owned(),
            opened_by,
            parts: match opened_by {
                Some(':') => vec![DebugTree::next(rest)],
                Some(_) => DebugTree::list(rest),
                None => Vec::new(),
            },
        };
        // A colon after a closing bracket follows a map key that has fields, such as `Key(0)`.
        let Some(value) = rest.strip_prefix(':') else {
            return tree;
        };
        *rest = value;
        DebugTree {
            name: tree.words("", Nesting::WithSiblings),
            opened_by: Some(':'),
            parts: vec![DebugTree::next(rest)],
        }
    }

    fn has_fields(&self) -> bool {
        !self.name.is_empty() && self.opened_by == Some('{')
    }

    /// Formats the value to follow the text `before`. A name that equals `before` is omitted, because many fields are
    /// named after their type.
    fn words(&self, before: &str, nesting: Nesting) -> String {
        let mut name = self.name_in_words();
        if name == before && !self.parts.is_empty() {
            name.clear();
        }
        let before = if name.is_empty() { before } else { &name };
        let inner_nesting = if self.parts.len() == 1 { nesting } else { Nesting::WithSiblings };
        let parts: Vec<String> = self.parts.iter().map(|part| part.words(before, inner_nesting)).collect();
        let parts = match (self.opened_by, nesting, parts.join(", ")) {
            (Some('[' | '{'), _, parts) if parts.is_empty() => "nothing".to_owned(),
            (_, _, parts) if self.parts.len() < 2 => parts,
            (_, Nesting::Alone, parts) => parts,
            (Some('('), Nesting::WithSiblings, parts) => format!("({parts})"),
            (_, Nesting::WithSiblings, parts) if self.has_fields() => format!("({parts})"),
            (_, Nesting::WithSiblings, parts) => format!("[{parts}]"),
        };
        let texts = [name, parts].into_iter().filter(|text| !text.is_empty());
        texts.collect::<Vec<_>>().join(" ")
    }

    fn name_in_words(&self) -> String {
        let is_key = self.opened_by == Some(':') && !self.name.starts_with(|first: char| first.is_lowercase());
        match self.name.as_str() {
            "Some" => String::new(),
            "None" => "nothing".to_owned(),
            "true" => "yes".to_owned(),
            "false" => "no".to_owned(),
            // These variants are public, so only their display can use the standard terms.
            "Ask" => "request".to_owned(),
            "Answer" => "response".to_owned(),
            "Held" => "has".to_owned(),
            "Refused" => "rejected".to_owned(),
            _ if self.has_fields() => String::new(),
            key if is_key => format!("{}:", lowercase_words(key)),
            name => lowercase_words(name),
        }
    }
}

/// Converts `TakeOver` or `take_over` to `take over`.
fn lowercase_words(name: &str) -> String {
    let mut text = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && text.ends_with(char::is_lowercase) {
            text.push(' ');
        }
        text.extend(letter.to_lowercase());
    }
    text.replace('_', " ")
}
