//! The entries of listing pages: either the heads of rows, or summaries with the fields that an S3 listing returns.
//!
//! A listing needs little of an object's row. For a summary, the row is therefore decoded only up to the last field
//! needed, without copying the rest, and only the summary is sent between nodes.

use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, Visitor};
use trellis_s3api::checksum::{Algorithm, ChecksumKind};
use trellis_spec::listing::Scanned;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::register::{Accepted, Cell, Content};
use trellis_spec::row::{Object, Placement, Row, RowKey, Summary, VersionId};
use trellis_spec::stamp::Stamp;
use trellis_spec::trace::Shape;
use trellis_spec::version::{self, Body, State};

use crate::wire::{DecodeError, decode, decode_in_place};

const CHECKSUM_PREFIX: &str = "x-amz-checksum-";
const CHECKSUM_TYPE: &str = "x-amz-checksum-type";
const STORAGE_CLASS: &str = "x-amz-storage-class";

/// The kinds of checksum, indexed by their number in a summary.
const KINDS: [ChecksumKind; 2] = [ChecksumKind::FullObject, ChecksumKind::Composite];

/// The type of the entries in a page.
pub trait Listable: Shape {
    /// The maximum number of rows in a page that do not count against its limit.
    const UNCOUNTED_MAX_ROWS: usize;
    /// Whether a listing shows [placeholders](trellis_spec::listing::unreadable) for corrupt rows, instead of failing.
    const HAS_PLACEHOLDERS: bool;
    /// Whether the row counts against the limit of a page.
    fn counts_toward_limit(cell: &Cell<Self>) -> bool;
    /// The approximate size of the row in a message.
    fn bytes(cell: &Cell<Self>, stored: &[u8]) -> usize;
    /// Decodes a stored row.
    fn decode_stored(stored: &[u8]) -> Result<Cell<Self>, DecodeError>;
    /// Converts a row. Returns `None` if it is of another kind.
    fn of(row: Row) -> Option<Self>;
    /// The request for a page.
    fn call(span: &Span) -> Call;
    /// Wraps a page in a reply.
    fn into_reply(page: Scanned<RowKey, Self>) -> CallReply;
    /// Extracts the page from a reply, if it has one.
    fn page(reply: CallReply) -> Option<Scanned<RowKey, Self>>;
}

impl Listable for Row {
    const UNCOUNTED_MAX_ROWS: usize = 0;
    const HAS_PLACEHOLDERS: bool = false;

    fn counts_toward_limit(_: &Cell<Self>) -> bool {
        true
    }

    fn bytes(_: &Cell<Self>, stored: &[u8]) -> usize {
        stored.len()
    }

    fn decode_stored(stored: &[u8]) -> Result<Cell<Self>, DecodeError> {
        decode(stored)
    }

    fn of(row: Row) -> Option<Self> {
        Some(row)
    }

    fn call(span: &Span) -> Call {
        let from = span.from.clone();
        let to = span.to.clone();
        let gate = span.gate.clone();
        let limit = span.replica_limit();
        Call::Scan { from, to, limit, gate }
    }

    fn into_reply(page: Scanned<RowKey, Self>) -> CallReply {
        CallReply::Scanned(page)
    }

    fn page(reply: CallReply) -> Option<Scanned<RowKey, Self>> {
        let CallReply::Scanned(page) = reply else { return None };
        Some(page)
    }
}

impl Listable for Summary {
    /// Lets each page skip many tombstones after a mass deletion.
    const UNCOUNTED_MAX_ROWS: usize = 16 << 10;
    const HAS_PLACEHOLDERS: bool = true;

    fn counts_toward_limit(cell: &Cell<Self>) -> bool {
        live(cell).is_some()
    }

    fn bytes(cell: &Cell<Self>, _: &[u8]) -> usize {
        /// The size of the stamps and the operation ID.
        const METADATA_BYTES: usize = 40;
        live(cell).map_or(METADATA_BYTES, |summary| 2 * METADATA_BYTES + summary.etag.len())
    }

    fn decode_stored(stored: &[u8]) -> Result<Cell<Self>, DecodeError> {
        let Cell { promised, accepted } = read_object::<Headers<'_>>(stored)?;
        let summary = |object: StoredObject<'_, Headers<'_>>| {
            Some(object.headers.summary(object.modified_ms, object.size, object.etag))
        };
        let accepted = accepted.and_then(|value| map_accepted(value, summary));
        Ok(Cell { promised, accepted })
    }

    fn of(row: Row) -> Option<Self> {
        row.object().map(summarize)
    }

    fn call(span: &Span) -> Call {
        let from = span.from.clone();
        let to = span.to.clone();
        let gate = span.gate.clone();
        let limit = span.replica_limit();
        Call::Summarize { from, to, limit, gate }
    }

    fn into_reply(page: Scanned<RowKey, Self>) -> CallReply {
        CallReply::Summaries(page)
    }

    fn page(reply: CallReply) -> Option<Scanned<RowKey, Self>> {
        let CallReply::Summaries(page) = reply else { return None };
        Some(page)
    }
}

/// Decodes an object's row without its body, and its headers as `H`. A delete marker is returned as a tombstone.
pub(in crate::replica) fn read_object<'a, H: Deserialize<'a>>(
    stored: &'a [u8],
) -> Result<Cell<StoredObject<'a, H>>, DecodeError> {
    let Cell { promised, accepted } = decode_in_place::<Cell<StoredRow<'a, H>>>(stored)?;
    let object = |mut row: Accepted<StoredRow<'a, H>>| {
        if let Content::Value(StoredRow::Version(version)) = &row.content
            && matches!(version.body, Body::DeleteMarker)
        {
            row.content = Content::Tombstone;
        }
        map_accepted(row, StoredRow::object).ok_or(DecodeError::NoObject)
    };
    let accepted = accepted.map(object).transpose()?;
    Ok(Cell { promised, accepted })
}

/// The fields of an object that listings return.
pub fn summarize(object: &Object) -> Summary {
    let mut headers = Headers::default();
    for (name, value) in &object.headers {
        headers.add_header(name, value);
    }
    headers.summary(object.modified_ms, object.size, &object.etag)
}

fn live(cell: &Cell<Summary>) -> Option<&Summary> {
    cell.accepted.as_ref()?.content.live()
}

/// Converts the value and keeps the ballot. Returns `None` if `replace` does.
pub fn map_accepted<V, W>(accepted: Accepted<V>, replace: impl FnOnce(V) -> Option<W>) -> Option<Accepted<W>> {
    accepted.try_map(replace)
}

/// Decodes the algorithm and the kind of a summary's checksum.
pub fn checksum_of(summary: &Summary) -> Option<(Algorithm, ChecksumKind)> {
    let (algorithm, kind) = summary.checksum?;
    Some((*Algorithm::ALL.get(usize::from(algorithm))?, *KINDS.get(usize::from(kind))?))
}

/// The prefix of a stored [`Row`] that a listing needs. Decoding stops there, so later fields need not be declared.
#[derive(Deserialize)]
enum StoredRow<'a, H> {
    #[serde(borrow)]
    Object(StoredObject<'a, H>),
    Upload,
    Part,
    Manifest,
    Gate,
    Bucket,
    Name,
    AccessKey,
    Page,
    #[serde(borrow)]
    Extended(StoredBase<'a, H>),
    Entry,
    Annotation,
    #[serde(borrow)]
    Version(StoredVersion<'a, H>),
}

/// The prefix of a stored [`trellis_spec::version::Version`].
#[derive(Deserialize)]
struct StoredVersion<'a, H> {
    _id: version::VersionId,
    _stamp: Stamp,
    _state: State,
    #[serde(borrow)]
    body: Body<StoredObject<'a, H>>,
}

/// The prefix of a stored [`trellis_spec::row::Base`].
#[derive(Deserialize)]
enum StoredBase<'a, H> {
    #[serde(borrow)]
    Object(StoredObject<'a, H>),
}

/// The prefix of a stored [`trellis_spec::row::Object`].
#[derive(Deserialize)]
pub(in crate::replica) struct StoredObject<'a, H> {
    _version: VersionId,
    pub(in crate::replica) modified_ms: u64,
    pub(in crate::replica) size: u64,
    pub(in crate::replica) etag: &'a str,
    pub(in crate::replica) headers: H,
}

/// The headers that a listing shows.
#[derive(Default)]
struct Headers<'a> {
    algorithm: Option<u8>,
    kind: u8,
    storage_class: Option<&'a str>,
}

impl<'a, H> StoredRow<'a, H> {
    fn object(self) -> Option<StoredObject<'a, H>> {
        let (StoredRow::Object(object)
        | StoredRow::Extended(StoredBase::Object(object))
        | StoredRow::Version(StoredVersion { body: Body::Object(object), .. })) = self
        else {
            return None;
        };
        Some(object)
    }
}

impl<'a> Headers<'a> {
    fn add_header(&mut self, name: &str, value: &'a str) {
        if name == STORAGE_CLASS {
            self.storage_class = Some(value);
        } else if name == CHECKSUM_TYPE {
            let kind = KINDS.iter().zip(0..).find(|(kind, _)| kind.name() == value);
            self.kind = kind.map_or(0, |(_, number)| number);
        } else if name.starts_with(CHECKSUM_PREFIX) {
            let algorithm = Algorithm::ALL.iter().zip(0..).find(|(candidate, _)| candidate.header() == name);
            let algorithm = algorithm.map(|(_, number)| number);
            self.algorithm = self.algorithm.into_iter().chain(algorithm).min();
        }
    }

    fn summary(&self, modified_ms: u64, size: u64, etag: &str) -> Summary {
        Summary {
            modified_ms,
            size,
            etag: etag.to_owned(),
            checksum: self.algorithm.map(|algorithm| (algorithm, self.kind)),
            storage_class: self.storage_class.map(str::to_owned),
        }
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Headers<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(HeadersVisitor)
    }
}

struct HeadersVisitor;

impl<'de> Visitor<'de> for HeadersVisitor {
    type Value = Headers<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("headers")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Headers<'de>, A::Error> {
        let mut headers = Headers::default();
        while let Some((name, value)) = map.next_entry::<&str, &str>()? {
            headers.add_header(name, value);
        }
        Ok(headers)
    }
}

/// A range of rows to read.
#[derive(Clone)]
pub struct Span {
    /// The placement of the rows.
    pub placement: Placement,
    /// The first key, inclusive.
    pub from: RowKey,
    /// The end, exclusive.
    pub to: RowKey,
    /// The maximum number of rows.
    pub limit: usize,
    /// The gate of the rows.
    pub gate: Option<RowKey>,
}

impl Span {
    /// The maximum number of rows to request from one replica.
    pub(crate) fn replica_limit(&self) -> u32 {
        u32::try_from(self.limit).unwrap_or(u32::MAX)
    }
}
