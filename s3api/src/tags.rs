//! Tags: key-value pairs on objects and buckets, which policies and lifecycle rules can match.

use std::collections::BTreeSet;

use crate::http::uri::{Query, encode};
use crate::http::xml::schema::{group, text};
use crate::http::xml::{Element, Schema};
use crate::object::Metadata;

/// The header that sets the tags of an object, and the entry of the internal metadata ([`Metadata::internal`]) that
/// stores them.
pub const HEADER: &str = "x-amz-tagging";
/// The maximum number of tags on an object.
pub const OBJECT_TAGS_MAX: usize = 10;
/// The maximum number of tags on a bucket.
pub const BUCKET_TAGS_MAX: usize = 50;

/// A tag in an XML document.
pub(crate) const TAG: Schema = group("Tag", &[text("Key").required(), text("Value").required()]);

/// The maximum length of a key. S3 measures lengths in UTF-16 code units, so some characters count twice.
const KEY_MAX_UNITS: usize = 128;
const VALUE_MAX_UNITS: usize = 256;
const RESERVED: &str = "aws:";

/// A key and its value, which can be empty.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tag {
    /// The tag's key.
    pub key: String,
    /// The tag's value.
    pub value: String,
}

/// Tags in the order in which they were given.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tags(Vec<Tag>);

/// The reason why a set of tags is invalid in S3.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTags {
    /// The number of tags exceeds this limit.
    #[error("there are more than {0} tags")]
    TooMany(usize),
    /// The key is empty or too long, or contains an invalid character.
    #[error("the key {0:?} of a tag is not valid")]
    Key(String),
    /// The key starts with `aws:`.
    #[error("the key {0:?} of a tag is reserved")]
    Reserved(String),
    /// Two tags have the same key.
    #[error("two tags have the key {0:?}")]
    Twice(String),
    /// The value is too long, or contains an invalid character.
    #[error("the value {0:?} of a tag is not valid")]
    Value(String),
}

impl Tags {
    /// The tags of an object.
    pub fn from_metadata(metadata: &Metadata) -> Tags {
        let text = metadata.internal.get(HEADER);
        text.and_then(|text| Tags::decode(text)).unwrap_or_default()
    }

    /// Parses the format of `x-amz-tagging`, which is that of a URL query. Returns `None` if the tags are not UTF-8.
    pub fn decode(text: &str) -> Option<Tags> {
        let query = Query::parse(text).ok()?;
        let tag = |(key, value): (&str, &str)| Tag { key: key.to_owned(), value: value.to_owned() };
        Some(Tags(query.iter().map(tag).collect()))
    }

    /// The [`TAG`] children of an element, not yet [`checked`](Tags::checked).
    pub(crate) fn from_xml(parent: &Element) -> Tags {
        let tag = |tag: &Element| Tag {
            key: tag.text("Key").unwrap_or_default().to_owned(),
            value: tag.text("Value").unwrap_or_default().to_owned(),
        };
        parent.children("Tag").map(tag).collect()
    }

    /// Formats the tags for `x-amz-tagging`; the inverse of [`Tags::decode`].
    pub fn encode(&self) -> String {
        let encoded = |text: &str| encode(text.as_bytes(), b"");
        let pairs = self.iter().map(|tag| format!("{}={}", encoded(&tag.key), encoded(&tag.value)));
        pairs.collect::<Vec<_>>().join("&")
    }

    /// Validates the tags by the rules of S3, for a resource that can have up to `limit` tags.
    pub fn checked(self, limit: usize) -> Result<Tags, InvalidTags> {
        if self.0.len() > limit {
            return Err(InvalidTags::TooMany(limit));
        }
        let mut keys = BTreeSet::new();
        for Tag { key, value } in self.iter() {
            if key.starts_with(RESERVED) {
                return Err(InvalidTags::Reserved(key.clone()));
            }
            if key.is_empty() || !is_valid_text(key, KEY_MAX_UNITS) {
                return Err(InvalidTags::Key(key.clone()));
            }
            if !is_valid_text(value, VALUE_MAX_UNITS) {
                return Err(InvalidTags::Value(value.clone()));
            }
            if !keys.insert(key) {
                return Err(InvalidTags::Twice(key.clone()));
            }
        }
        Ok(self)
    }

    /// The value of a tag.
    pub fn get(&self, key: &str) -> Option<&str> {
        let found = self.iter().find(|tag| tag.key == key);
        found.map(|tag| tag.value.as_str())
    }

    /// Iterates over the tags in their original order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Tag> {
        self.0.iter()
    }

    /// Whether there are no tags.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromIterator<Tag> for Tags {
    fn from_iter<I: IntoIterator<Item = Tag>>(tags: I) -> Tags {
        Tags(tags.into_iter().collect())
    }
}

/// Whether `text` fits the length limit and has only Unicode letters, digits, spaces and the symbols that S3 allows.
fn is_valid_text(text: &str, max_units: usize) -> bool {
    let is_blank = |character: char| character.is_whitespace() && !character.is_control();
    let allowed =
        |character: char| character.is_alphanumeric() || is_blank(character) || "_.:/=+-@".contains(character);
    text.encode_utf16().count() <= max_units && text.chars().all(allowed)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::*;

    fn tags(pairs: &[(&str, &str)]) -> Tags {
        let tag = |(key, value): &(&str, &str)| Tag { key: (*key).to_owned(), value: (*value).to_owned() };
        pairs.iter().map(tag).collect()
    }

    proptest! {
        #[test]
        fn tags_are_decoded_as_they_were_encoded(pairs in any::<Vec<(String, String)>>()) {
            let tags: Tags = pairs.into_iter().map(|(key, value)| Tag { key, value }).collect();
            prop_assert_eq!(Tags::decode(&tags.encode()), Some(tags));
        }
    }

    #[test]
    fn headers_are_read_like_queries() {
        let decoded = Tags::decode("colour=dark+blue&b&a=x%3Dy&").unwrap();
        assert_eq!(decoded, tags(&[("colour", "dark blue"), ("b", ""), ("a", "x=y")]));
        assert_eq!((decoded.get("a"), decoded.get("c")), (Some("x=y"), None));
        assert_eq!(Tags::decode("a=%ff"), None);
        assert_eq!(Tags::decode(""), Some(Tags::default()));
    }

    #[test]
    fn tags_have_the_limits_of_s3() {
        let check = |pairs: &[(&str, &str)]| tags(pairs).checked(OBJECT_TAGS_MAX).err();
        let longest = ("k".repeat(128), "v".repeat(256));
        assert_eq!(check(&[(&longest.0, &longest.1), ("Größe 4_.:/=+-@", "")]), None);
        let long = ("k".repeat(129), "v".repeat(257));
        assert_eq!(check(&[(&long.0, "")]), Some(InvalidTags::Key(long.0.clone())));
        assert_eq!(check(&[("a", &long.1)]), Some(InvalidTags::Value(long.1.clone())));
        // Outside of the basic plane a character counts twice.
        let wide = "\u{20000}".repeat(65);
        assert_eq!(check(&[(&wide, "")]), Some(InvalidTags::Key(wide.clone())));
        for invalid in ["", "a&b", "a\nb", "a?", "\u{0}"] {
            assert_eq!(check(&[(invalid, "")]), Some(InvalidTags::Key(invalid.to_owned())));
        }
        assert_eq!(check(&[("a", "<")]), Some(InvalidTags::Value("<".to_owned())));
        assert_eq!(check(&[("aws:a", "")]), Some(InvalidTags::Reserved("aws:a".to_owned())));
        assert_eq!(check(&[("a", "1"), ("a", "2")]), Some(InvalidTags::Twice("a".to_owned())));
        let names: Vec<String> = (0..11).map(|number| number.to_string()).collect();
        let many: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), "")).collect();
        assert_eq!(check(&many), Some(InvalidTags::TooMany(OBJECT_TAGS_MAX)));
        assert_eq!(check(&many[1..]), None);
    }
}
