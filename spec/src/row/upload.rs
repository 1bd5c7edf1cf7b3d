//! Multipart uploads.
//!
//! Part rows are immutable, with one row per upload, part number and operation. A completion first changes the upload's
//! row from *open* to *completing* by compare-and-swap, which *claims* the upload and fixes the parts, the operation ID
//! and the version. It then writes the object's row with that operation ID, and finally marks the upload as
//! *completed*. A retry resumes where the previous attempt stopped, and returns the same result.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::address::Address;
use super::object::{Body, Object, VersionId};
use crate::register::OpId;
use crate::stamp::Stamp;

/// An upload's row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Upload {
    /// The time of initiation, in milliseconds since the Unix epoch.
    pub initiated_ms: u64,
    /// The caller that initiated the upload.
    pub initiator: String,
    /// The headers of the object that the upload will create.
    pub headers: BTreeMap<String, String>,
    /// The progress of the upload.
    pub state: UploadState,
    /// An upper bound on the time of every stamp under which any node has proposed the object's row for this upload,
    /// regardless of the outcome. It is in microseconds, and never decreases.
    pub until: u64,
}

impl Upload {
    /// The header that marks an upload for which a completion was claimed while the bucket had versioning.
    pub const VERSIONED: &str = "x-trellis-versioned";

    /// Whether completions write versions, and record their attempts in the [attempt log](crate::version::attempts).
    pub fn is_versioned(&self) -> bool {
        self.headers.contains_key(Self::VERSIONED)
    }

    /// The rows that can keep the object of the upload at `address` alive. Its parts are needed unless the object is
    /// [dead](crate::block::Dead) in all of them, so that none can ever hold it again.
    pub fn owners(&self, address: &Address) -> Vec<Address> {
        let Some((object, upload)) = address.uploaded_object() else {
            return Vec::new();
        };
        let key = object.versioned_key().filter(|_| self.is_versioned());
        let log = key.map(|key| key.attempt_log(VersionId(upload.0)));
        // An earlier completion may have written the object's row before versioning was enabled.
        log.into_iter().chain([object]).collect()
    }
}

/// The progress of a multipart upload.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum UploadState {
    /// Parts are accepted.
    Open,
    /// The object's row is being written. Parts are rejected.
    Completing(Completion),
    /// The object's row has been written.
    Completed(Completion),
    /// The upload was aborted. Parts and completions are rejected.
    Aborted,
}

/// The parameters of a completion, which are fixed when it claims the upload.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Completion {
    /// The operation that writes the object's row, whichever node runs it.
    pub op: OpId,
    /// A digest of the requested list of parts. A retry must request the same parts.
    pub asked: [u8; 32],
    /// The object to write.
    pub object: Object,
    /// The stamp under which the holder of the claim writes the object's row unconditionally. A retry claims the upload
    /// again with a new stamp, so that a delayed write from a superseded claim has no effect.
    pub stamp: Stamp,
    /// The time of the last stamp under which the object's row may be proposed, in microseconds.
    pub until: u64,
}

/// An uploaded part.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Part {
    /// The address of the upload's row, which determines whether the part is still needed.
    pub upload: Address,
    /// The part number, from 1.
    pub number: u16,
    /// The write that created the part.
    pub version: VersionId,
    /// A sequence number among the parts with this part number, of which the highest takes precedence. It exceeds that
    /// of every such part that was acknowledged before this part's data arrived. Ballots cannot order the parts,
    /// because they are in different rows and clocks differ.
    pub turn: u32,
    /// The time of the upload, in milliseconds since the Unix epoch.
    pub modified_ms: u64,
    /// The size in bytes.
    pub size: u64,
    /// MD5 in hexadecimal.
    pub etag: String,
    /// Checksums, by header name.
    pub checksums: BTreeMap<String, String>,
    /// The content, or its location.
    pub body: Body,
}

impl Part {
    /// Whether the parts are equal, ignoring whether their inline bodies are present.
    pub(super) fn has_same_head(&self, other: &Part) -> bool {
        let Part { upload, number, version, turn, modified_ms, size, etag, checksums, body } = other;
        (self.number, self.version, self.turn) == (*number, *version, *turn)
            && (self.modified_ms, self.size) == (*modified_ms, *size)
            && (&self.upload, &self.etag, &self.checksums) == (upload, etag, checksums)
            && self.body.has_same_head(body)
    }
}
