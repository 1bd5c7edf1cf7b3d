//! Annotations: named texts attached to an object.

use serde::{Deserialize, Serialize};

use super::object::{NeededBy, Object};

/// A text attached to one version of an object. It can be replaced, and is deleted with that version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Annotation {
    /// The version of the object.
    pub needed_by: NeededBy,
    /// The text, stored like an object with its own version, headers and body.
    pub text: Object,
}

impl Annotation {
    /// Whether the annotations are equal, ignoring whether their inline bodies are present.
    pub(super) fn has_same_head(&self, other: &Annotation) -> bool {
        let Annotation { needed_by, text } = other;
        self.needed_by == *needed_by && self.text.has_same_head(text)
    }
}
