//! Searches: scans of objects with a [filter](crate::query).
//!
//! `Metadata::internal` is an object's internal metadata, such as its tags, ACL, lock and encryption parameters.

use super::scan::ListedObject;
use crate::object::{Metadata, Timestamp};
use crate::query::{Attributes, Filter, user_metadata_name};

/// Which objects of a bucket to find.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Search {
    /// Only keys that start with this prefix.
    pub prefix: String,
    /// Only keys at or after this position, which need not be a key itself.
    pub from: String,
    /// The maximum number of objects, which must be positive.
    pub limit: usize,
    /// The filter; `None` to find every object.
    pub filter: Option<Filter>,
}

/// A page of a search.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SearchPage {
    /// The matches in key order. A store limits its work, so there can be none although more follow.
    pub objects: Vec<FoundObject>,
    /// The [`from`](Search::from) of the next page; `None` if all keys have been examined.
    pub next: Option<String>,
}

/// An object that a search found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundObject {
    /// The fields that a listing shows.
    pub listed: ListedObject,
    /// The metadata of the same version, including its tags and ACL.
    pub metadata: Metadata,
}

impl SearchPage {
    /// Drops the objects beyond `limit`, and continues after the last one that is kept.
    pub fn truncate(&mut self, limit: usize) {
        if self.objects.len() > limit {
            self.objects.truncate(limit);
            self.next = self.objects.last().map(FoundObject::next_position);
        }
    }
}

impl FoundObject {
    /// The lowest position after this object.
    pub(crate) fn next_position(&self) -> String {
        format!("{}\0", self.listed.key)
    }
}

impl Attributes for FoundObject {
    fn key(&self) -> &str {
        self.listed.key.as_str()
    }

    fn size(&self) -> u64 {
        self.listed.size
    }

    fn modified(&self) -> Timestamp {
        self.listed.modified
    }

    fn header(&self, name: &str) -> Option<&str> {
        let value = match user_metadata_name(name) {
            Some(name) => self.metadata.user.get(name),
            None if name == "content-type" => self.metadata.content_type.as_ref(),
            None => self.metadata.internal.get(name),
        };
        value.map(String::as_str)
    }
}
