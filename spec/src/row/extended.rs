//! Rows with fields that were added after the first release.
//!
//! The encoding of rows is not self-describing, so adding a field to a type would make existing rows unreadable. A row
//! with additional data is therefore stored as [`Extended`]: the original row, a document, and numbered fields. A
//! version that does not know a field preserves, copies and compares it like any other. Data that older versions must
//! not ignore requires a new kind of row instead.

use alloc::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Gate;
use super::blob::Blob;
use super::control::{AccessKey, Bucket};
use super::object::{Inline, Object};
use super::upload::{Part, Upload};

/// A row of one of the original kinds, with additional data.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Extended {
    /// The row without the additional data.
    pub base: Base,
    /// A document that is read only on request, like the inline body of an object.
    pub document: Option<Document>,
    /// The additional fields, by number. A number is never reused.
    pub fields: BTreeMap<u16, Blob>,
}

/// The kinds of row that can be extended.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Base {
    /// The current version of an object.
    Object(Object),
    /// A multipart upload.
    Upload(Upload),
    /// One uploaded part.
    Part(Part),
    /// The [gate](crate::gate) of a bucket's index shard.
    Gate(Gate),
    /// A bucket.
    Bucket(Bucket),
    /// An access key.
    AccessKey(AccessKey),
}

/// A document attached to a row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Document {
    /// The size in bytes.
    pub size: u64,
    /// The content.
    pub text: Inline,
}

impl Extended {
    /// Whether the rows are equal, ignoring whether their inline bodies and documents are present.
    pub(super) fn has_same_head(&self, other: &Extended) -> bool {
        let Extended { base, document, fields } = other;
        let digest =
            |document: &Option<Document>| document.as_ref().map(|document| (document.size, document.text.digest));
        let same_base = match (&self.base, base) {
            (Base::Object(this), Base::Object(other)) => this.has_same_head(other),
            (Base::Part(this), Base::Part(other)) => this.has_same_head(other),
            (this, other) => this == other,
        };
        same_base && digest(&self.document) == digest(document) && self.fields == *fields
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heads_differ_if_their_bases_or_fields_do() {
        let row = |gate, field: &[u8]| Extended {
            base: Base::Gate(gate),
            document: None,
            fields: BTreeMap::from([(1, Blob::from(field))]),
        };
        let open = row(Gate::Open, b"a");
        assert!(open.has_same_head(&open.clone()));
        assert!(!open.has_same_head(&row(Gate::Closed, b"a")) && !open.has_same_head(&row(Gate::Open, b"b")));
    }
}
