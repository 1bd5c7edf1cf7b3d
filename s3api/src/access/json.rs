//! The JSON representation of a policy. Duplicate members are rejected, because one of them would be silently ignored.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};

/// A JSON value. Integers and booleans become text, because a policy may write them with or without quotes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Json {
    Text(String),
    Float(Float),
    List(Vec<Json>),
    Map(Vec<(String, Json)>),
}

/// A number that has a decimal point or an exponent, or that exceeds 64 bits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Float {
    /// The spelling in the document, such as `2024.10`. Only [`Json::read`] preserves it.
    spelling: String,
    /// The shortest spelling of the value, such as `2024.1`.
    value: String,
}

impl Json {
    /// Parses a document. It may start with a byte-order mark, which some editors add.
    pub(super) fn read(text: &str) -> Result<Json, String> {
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let json = serde_json::from_str::<Json>(text);
        let mut json = json.map_err(|error| format!("The policy is not valid JSON: {error}"))?;
        json.restore_spellings(&mut floats_in(text).into_iter());
        Ok(json)
    }

    fn restore_spellings(&mut self, spellings: &mut impl Iterator<Item = String>) {
        match self {
            Json::Text(_) => {}
            Json::Float(float) => float.spelling = spellings.next().unwrap_or_else(|| float.value.clone()),
            Json::List(items) => items.iter_mut().for_each(|item| item.restore_spellings(spellings)),
            Json::Map(members) => members.iter_mut().for_each(|(_, member)| member.restore_spellings(spellings)),
        }
    }

    /// Converts each number to its shortest spelling, for operators that compare values instead of text.
    pub(super) fn normalised(&self) -> Json {
        match self {
            Json::Float(float) => Json::Text(float.value.clone()),
            Json::List(items) => Json::List(items.iter().map(Json::normalised).collect()),
            Json::Text(_) | Json::Map(_) => self.clone(),
        }
    }

    /// A number in this value or list whose spelling other JSON parsers do not preserve.
    pub(super) fn ambiguous_number(&self) -> Option<&str> {
        match self {
            Json::Float(float) => (float.spelling != float.value).then_some(float.spelling.as_str()),
            Json::List(items) => items.iter().find_map(Json::ambiguous_number),
            Json::Text(_) | Json::Map(_) => None,
        }
    }

    /// The strings in this value, if it is a scalar or a list of scalars.
    pub(super) fn texts(&self) -> Option<Vec<&str>> {
        match self {
            Json::Text(text) | Json::Float(Float { spelling: text, .. }) => Some(vec![text]),
            Json::List(items) => items.iter().map(Json::text).collect(),
            Json::Map(_) => None,
        }
    }

    /// Whether this value, or every item of this list, is written as an integer.
    pub(super) fn has_only_integers(&self) -> bool {
        match self {
            Json::Text(text) => text.trim().parse::<i128>().is_ok(),
            Json::List(items) => items.iter().all(Json::has_only_integers),
            Json::Float(_) | Json::Map(_) => false,
        }
    }

    /// The text of this value, if it is a scalar.
    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Json::Text(text) | Json::Float(Float { spelling: text, .. }) => Some(text),
            Json::List(_) | Json::Map(_) => None,
        }
    }
}

/// The spellings of all [`Float`]s in a valid document, in order. Serde passes only their values to a visitor.
fn floats_in(text: &str) -> Vec<String> {
    let mut is_in_string = false;
    let mut is_escaped = false;
    let tokens = text.split(|character: char| {
        let was_in_string = is_in_string;
        is_in_string ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        was_in_string || !(character.is_ascii_alphanumeric() || "+-.".contains(character))
    });
    let is_float = |token: &&str| {
        !token.is_empty() && serde_json::from_str::<serde_json::Number>(token).is_ok_and(|number| number.is_f64())
    };
    tokens.filter(is_float).map(str::to_owned).collect()
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Json, D::Error> {
        deserializer.deserialize_any(JsonVisitor)
    }
}

struct JsonVisitor;

impl<'de> Visitor<'de> for JsonVisitor {
    type Value = Json;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string, a number, a boolean, an array or an object")
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Json, E> {
        Ok(Json::Text(value.to_string()))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Json, E> {
        Ok(Json::Text(value.to_string()))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Json, E> {
        Ok(Json::Text(value.to_string()))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Json, E> {
        let spelling = value.to_string();
        let value = value.to_string();
        Ok(Json::Float(Float { spelling, value }))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Json, E> {
        Ok(Json::Text(value.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Json, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element()? {
            items.push(item);
        }
        Ok(Json::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Json, A::Error> {
        let mut members: Vec<(String, Json)> = Vec::new();
        let mut names = BTreeSet::new();
        while let Some(name) = access.next_key::<String>()? {
            if !names.insert(name.clone()) {
                return Err(A::Error::custom(format_args!("\"{name}\" occurs twice")));
            }
            members.push((name, access.next_value()?));
        }
        Ok(Json::Map(members))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_keep_their_spelling() {
        let json = Json::read(r#"["1.50", "\" 2.50 \\", 2024.10,true,7,-0, 1E+3, 123456789012345678901234]"#).unwrap();
        let expected = ["1.50", r#"" 2.50 \"#, "2024.10", "true", "7", "-0", "1E+3", "123456789012345678901234"];
        assert_eq!(json.texts().unwrap(), expected);
        assert_eq!(json.ambiguous_number(), Some("2024.10"));
    }

    #[test]
    fn byte_order_mark_and_crlf_are_accepted_and_invalid_json_is_rejected() {
        let text = |text: &str| Json::Text(text.to_owned());
        let json = Json::read("\u{feff}{\r\n  \"a\": [true, 7, \"x\"]\r\n}\r\n");
        let list = Json::List(vec![text("true"), text("7"), text("x")]);
        assert_eq!(json, Ok(Json::Map(vec![("a".to_owned(), list)])));
        for invalid in ["", "{", "{\"a\": null}", "{} {}", "{\"a\": 1, \"a\": 2}", &"[".repeat(100_000)] {
            assert!(Json::read(invalid).is_err(), "{invalid:.40}");
        }
    }
}
