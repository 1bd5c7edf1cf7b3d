//! Objects, their bodies and manifests.
//!
//! A *manifest* lists the blocks or parts of a large body, in pages that are separate rows. The *head* of a row omits
//! its inline body. A version is [dead](crate::block::Dead) once it can never be current again.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use blake2::digest::consts::U32;
use blake2::{Blake2b, Digest};
use serde::{Deserialize, Serialize};

use super::address::Address;
use super::blob::Blob;
use crate::register::OpId;

/// Identifies one write of an object. Each operation has a new ID, and so does a retry whose stamp is later than the
/// `until` of its block references.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct VersionId(pub [u8; 16]);

/// The BLAKE2b-256 hash of a block's content, by which the block is addressed.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BlockName(pub [u8; 32]);

impl BlockName {
    /// Computes the hash of `data`.
    pub fn of(data: &[u8]) -> Self {
        Self(Blake2b::<U32>::digest(data).into())
    }

    /// Parses a hash of 64 lowercase hexadecimal digits.
    pub fn parse(text: &str) -> Option<Self> {
        let mut name = [0; 32];
        if text.len() != 64 || !text.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f')) {
            return None;
        }
        for (byte, at) in name.iter_mut().zip((0..64).step_by(2)) {
            *byte = u8::from_str_radix(text.get(at..at + 2)?, 16).ok()?;
        }
        Some(Self(name))
    }
}

impl fmt::Display for BlockName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (halves, _) = self.0.as_chunks();
        halves.iter().try_for_each(|half| write!(f, "{:032x}", u128::from_be_bytes(*half)))
    }
}

impl fmt::Debug for BlockName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The current version of an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Object {
    /// The write that created the object.
    pub version: VersionId,
    /// `Last-Modified`, milliseconds since the Unix epoch. Never used for ordering.
    pub modified_ms: u64,
    /// The size in bytes.
    pub size: u64,
    /// The ETag, without quotes.
    pub etag: String,
    /// All other metadata, by header name, such as the content type, user metadata and checksums.
    pub headers: BTreeMap<String, String>,
    /// The content, or its location.
    pub body: Body,
}

/// The content of an object or part, or its location.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Body {
    /// The content is stored in the row.
    Inline(Inline),
    /// The content is the concatenation of these blocks.
    Blocks(Vec<Block>),
    /// The content is the concatenation of the blocks or parts that these manifest pages list.
    Paged(PageRef),
}

/// Content that is stored in a row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Inline {
    /// BLAKE2b-256 of the bytes.
    pub digest: BlockName,
    /// The content; `None` if only the head of the row was requested.
    pub bytes: Option<Blob>,
}

impl Object {
    /// The header that identifies the [owner of the body](Self::body_owner), in hexadecimal.
    pub const BODY_OWNER: &str = "x-trellis-body-owner";

    /// The write that stored the object's blocks, pages and parts. It differs from [`version`](Self::version) for a
    /// restored version, which shares the body of its source.
    pub fn body_owner(&self) -> VersionId {
        let owner = self.headers.get(Self::BODY_OWNER);
        let owner = owner.and_then(|text| u128::from_str_radix(text, 16).ok());
        owner.map_or(self.version, |owner| VersionId(owner.to_be_bytes()))
    }

    /// Whether the objects are equal, ignoring whether their inline bodies are present.
    pub(super) fn has_same_head(&self, other: &Object) -> bool {
        let Object { version, modified_ms, size, etag, headers, body } = other;
        (self.version, self.modified_ms, self.size) == (*version, *modified_ms, *size)
            && (&self.etag, &self.headers) == (etag, headers)
            && self.body.has_same_head(body)
    }
}

impl Body {
    /// Whether the bodies are equal, ignoring whether their inline bytes are present.
    pub(super) fn has_same_head(&self, other: &Body) -> bool {
        match (self, other) {
            (Body::Inline(this), Body::Inline(other)) => this.digest == other.digest,
            (this, other) => this == other,
        }
    }
}

/// One block of a body.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Block {
    /// The hash of the block's content.
    pub name: BlockName,
    /// The size in bytes.
    pub length: u32,
}

/// The pages of a manifest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PageRef {
    /// The version under which the pages are stored.
    pub manifest: VersionId,
    /// How many bytes of the body each page covers, in order.
    pub page_bytes: Vec<u64>,
}

/// One page of a manifest, with its owner.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Page {
    /// The owner, with which the page is collected.
    pub needed_by: NeededBy,
    /// The blocks or parts that the page lists.
    pub listed: Manifest,
}

/// The owner of a dependent row, such as a manifest page. The row is collected once its owner is dead.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum NeededBy {
    /// An object version.
    Version {
        /// The row that refers to the version, or will.
        row: Address,
        /// The version.
        version: VersionId,
        /// The time of the last stamp under which that row may be proposed, in microseconds.
        until: u64,
    },
    /// The upload at this address, and then the object that it creates.
    Upload(Address),
}

/// The entries of one manifest page.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Manifest {
    /// Blocks, in order.
    Blocks(Vec<Block>),
    /// Parts of an upload, in order.
    Parts(Vec<PartRef>),
}

/// A manifest's entry for one part.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PartRef {
    /// The address of the part's row.
    pub part: Address,
    /// The part number, from 1.
    pub number: u16,
    /// The size in bytes.
    pub size: u64,
    /// The operation that wrote the part.
    pub op: OpId,
    /// The part's checksums, by header name.
    pub checksums: BTreeMap<String, String>,
}

/// A reference from a version to a block, which each replica of the block stores with it.
///
/// No row that refers to the block for this version is ever proposed under a stamp later than `until`. This deadline
/// makes it possible to prove later that the reference is dead.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BlockReference {
    /// The block.
    pub block: BlockName,
    /// The row that refers to the block, or will.
    pub owner: Address,
    /// The version that uses the block.
    pub version: VersionId,
    /// The time of the last stamp under which that row may be proposed, in microseconds.
    pub until: u64,
}

#[cfg(test)]
impl Object {
    /// An object without content.
    pub(crate) fn test() -> Self {
        Object {
            version: VersionId([1; 16]),
            modified_ms: 0,
            size: 0,
            etag: String::new(),
            headers: BTreeMap::new(),
            body: Body::Blocks(Vec::new()),
        }
    }
}
