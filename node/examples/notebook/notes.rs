//! The data model: a notebook whose copies can be merged in any order, any number of times.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::crypto::Id;

/// A version of a note's text, or one of its attachments. A part never changes: an edit removes it and adds another.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) title: String,
    pub(crate) content: Content,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Content {
    Text(String),
    /// The bytes are in the S3 object that has the part's ID.
    Attachment {
        name: String,
        bytes: usize,
    },
}

/// A whole notebook, or one operation on it. Both have this type, so `merge` applies log entries and checkpoints alike.
///
/// An edit removes only the parts that its author saw. Two concurrent edits therefore leave two versions, and an edit
/// survives a concurrent deletion.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Notes {
    pub(crate) parts: BTreeMap<Id, Part>,
    /// Kept forever, because a device that was offline can send a removed part again at any time.
    pub(crate) removed: BTreeSet<Id>,
}

impl Notes {
    /// The operation that replaces some parts with a new one, or only removes them.
    pub(crate) fn operation(removed: impl IntoIterator<Item = Id>, added: Option<(Id, Part)>) -> Notes {
        Notes { parts: added.into_iter().collect(), removed: removed.into_iter().collect() }
    }

    /// Forms the union. It is commutative, associative and idempotent, so the log needs neither order nor
    /// deduplication.
    pub(crate) fn merge(&mut self, other: Notes) {
        self.parts.extend(other.parts);
        self.removed.extend(other.removed);
        self.parts.retain(|id, _| !self.removed.contains(id));
    }

    pub(crate) fn titles(&self) -> BTreeSet<&str> {
        self.parts.values().map(|part| part.title.as_str()).collect()
    }

    /// The parts of one note, in the same order on every device.
    pub(crate) fn note(&self, title: &str) -> impl Iterator<Item = (Id, &Content)> {
        let parts = self.parts.iter().filter(move |(_, part)| part.title == title);
        parts.map(|(id, part)| (*id, &part.content))
    }

    /// The versions of a note's text. There are several after concurrent edits.
    pub(crate) fn texts(&self, title: &str) -> Vec<(Id, &str)> {
        let texts = self.note(title).filter_map(|(id, content)| match content {
            Content::Text(text) => Some((id, text.as_str())),
            Content::Attachment { .. } => None,
        });
        texts.collect()
    }

    /// The versions of an attachment. There are several if devices attached files with this name concurrently.
    pub(crate) fn attachments(&self, title: &str, file: &str) -> Vec<Id> {
        let is_match = |content: &Content| matches!(content, Content::Attachment { name, .. } if name == file);
        let found = self.note(title).filter(|(_, content)| is_match(content));
        found.map(|(id, _)| id).collect()
    }

    /// The attachments in this notebook that `other` removes.
    pub(crate) fn attachments_removed_by(&self, other: &Notes) -> impl Iterator<Item = Id> {
        let is_attachment = |id: &Id| matches!(self.parts[id].content, Content::Attachment { .. });
        let removed = self.parts.keys().filter(|id| other.removed.contains(id));
        removed.copied().filter(is_attachment)
    }

    /// The titles of the notes that differ between two notebooks.
    pub(crate) fn differences(&self, other: &Notes) -> BTreeSet<String> {
        let only_in_self = self.parts.iter().filter(|(id, _)| !other.parts.contains_key(id));
        let only_in_other = other.parts.iter().filter(|(id, _)| !self.parts.contains_key(id));
        let parts = only_in_self.chain(only_in_other);
        parts.map(|(_, part)| part.title.clone()).collect()
    }
}
