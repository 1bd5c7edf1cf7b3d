//! Encoding of messages and rows: a version byte, then postcard.
//!
//! Nodes send and store the same types that the model checker explores. Decoding rejects unknown versions.
//!
//! A *data format* is the number of the set of row kinds that a release can read, and a *link version* is that of its
//! messages (`docs/development/format-changes.md`).
//!
//! Postcard ignores names, but depends on the order of fields and variants, so a variant that is not sent any more
//! needs a placeholder. JSON and TOML depend on names, so a renamed field needs `serde(rename)`.
//!
//! # Add a format
//!
//! 1. Raise `DATA_FORMAT` in `node/storage/src/data_dir/mod.rs`, and add a link version, which shows that a peer reads
//!    the format.
//! 2. Return the format from `format_for`, or call `Rows::enter_format` before the first write that needs it.
//! 3. Write the guard that keeps the previous release from acting on the new rows, and update the assertion in this
//!    file. The guard belongs in `spec`, with a claim and a mutant. `format-changes.md` states what it must cover.
//! 4. Add a small data directory in the new format to `verification/tests/formats`, and a row with its commit to the
//!    table of formats in `format-changes.md`.

use std::collections::BTreeMap;
use std::convert::Infallible;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use trellis_s3api::encryption::{is_authenticated, is_encrypted};
use trellis_s3api::settings::Settings;
use trellis_s3api::settings::versioning::Versioning;
use trellis_spec::row::{Base, Blob, Extended, Object, Row};
use trellis_spec::shard::ShardMap;
use trellis_storage::{CORRUPT_VALUE, DATA_FORMAT};

/// The encoding version of all messages and rows.
const VERSION: u8 = 1;
// Calls to replicas start with the version, so it must be reserved among the message tags.
const _: () = assert!(VERSION == trellis_env::tags::message::ENVELOPE);

/// The data format that introduced [`trellis_spec::row::Extended`] rows.
pub const SINCE_EXTENDED_ROWS: u32 = 4;
/// The data format that introduced [`trellis_spec::row::Entry`] rows and encrypted objects.
pub const SINCE_ENTRIES: u32 = 5;
/// The data format that introduced [`trellis_spec::row::Annotation`] rows.
pub const SINCE_ANNOTATIONS: u32 = 6;
/// The format in which objects, uploads and annotations may be encrypted with AES-GCM.
pub const SINCE_AUTHENTICATED_ENCRYPTION: u32 = 7;
/// The format in which buckets may have versioning.
pub const SINCE_VERSIONING: u32 = 8;
/// The format in which buckets may have K2V items.
pub const SINCE_ITEMS: u32 = 9;

/// The format in which buckets may have shards.
pub const SINCE_SHARDS: u32 = 10;
/// The format in which buckets may be content-addressed.
pub const SINCE_CONTENT_ADDRESSING: u32 = 11;
/// The format in which the cluster secret may have been rotated.
pub const SINCE_SECRET_ROTATION: u32 = 12;
/// The format in which access keys may have policies, and roles and sessions may exist.
pub const SINCE_IDENTITY: u32 = 13;
/// The format in which layouts may have an erasure code or a witness.
pub const SINCE_SHARES: u32 = 14;

const _: () = assert!(
    DATA_FORMAT == SINCE_SHARES,
    "a new format needs a new link version, and a guard against the peers that cannot read it"
);

/// The extended field that marks a content-addressed bucket. It repeats the document of that setting, so that the head
/// of the row determines the format, and so that a salvage can restore the setting.
pub const CONTENT_ADDRESSING_FIELD: u16 = 7;

/// The settings in the document of a bucket's row.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum StoredSettings<S> {
    /// Earlier versions preserve and ignore an unknown setting, but cannot parse this wrapper. A node that has no
    /// replica of the row can be rolled back, and must then fail requests instead of accepting unverified objects.
    ContentAddressed {
        content_addressed: S,
    },
    Ordinary(S),
}

/// The document in which a bucket's row holds its settings.
pub fn encode_settings(settings: &Settings) -> Vec<u8> {
    let stored = match settings.content_addressing() {
        Some(_) => StoredSettings::ContentAddressed { content_addressed: settings },
        None => StoredSettings::Ordinary(settings),
    };
    serde_json::to_vec(&stored).expect("settings have only string keys")
}

/// The settings in the document of a bucket's row; `None` if it cannot be parsed.
pub fn decode_settings(document: &[u8]) -> Option<Settings> {
    match serde_json::from_slice(document).ok()? {
        StoredSettings::ContentAddressed { content_addressed } => Some(content_addressed),
        StoredSettings::Ordinary(settings) => Some(settings),
    }
}

/// The extended field that holds the shard map of a bucket.
pub const SHARDS_FIELD: u16 = 6;

/// The shard map in the row of a bucket; `None` if the bucket has never been split.
pub fn shard_map_in(row: &Row) -> Option<ShardMap> {
    row.bucket()?;
    decode(row.extended()?.fields.get(&SHARDS_FIELD)?).ok()
}

/// The extended field that marks a bucket which has, or has had, K2V items. It has the ID of the last deletion that set
/// the bucket's state to `Deleting`, or is empty. Replicas of version 0.2.0 reject that change of state if it has
/// another ID.
pub const ITEMS_FIELD: u16 = 5;

/// The extended field that holds the [confirmation](trellis_spec::recovery::LifecycleConfirmation) of a bucket's
/// lifecycle rules.
pub const LIFECYCLE_FIELD: u16 = 8;

/// The extended field that marks a bucket which is, or has been, coded. It is empty while the bucket is coded.
pub const CODED_FIELD: u16 = 9;

/// Whether this is the row of a coded bucket.
pub fn is_coded(row: &Row) -> bool {
    coded_field(row).is_some_and(|value| value.is_empty())
}

/// Whether this is the row of a bucket that may have coded blocks. Its return to copies has no recorded end.
pub fn has_been_coded(row: &Row) -> bool {
    coded_field(row).is_some()
}

fn coded_field(row: &Row) -> Option<&Blob> {
    row.bucket()?;
    row.extended()?.fields.get(&CODED_FIELD)
}

/// The versioning state in the row of a bucket; `None` for other rows, and if the settings are missing or cannot be
/// parsed.
pub(crate) fn versioning_in(row: &Row) -> Option<Versioning> {
    row.bucket()?;
    match row.extended().and_then(|extended| extended.document.as_ref()) {
        Some(document) => Some(decode_settings(document.text.bytes.as_ref()?)?.versioning()),
        None => Some(Versioning::Unversioned),
    }
}

/// Whether this is the row of a bucket that has, or has had, K2V items.
pub fn has_items(row: &Row) -> bool {
    row.bucket().is_some() && row.extended().is_some_and(|extended| extended.fields.contains_key(&ITEMS_FIELD))
}

/// The row of an object in a bucket without versioning. Versions that do not support encryption cannot read the row of
/// an encrypted object, and so cannot serve its ciphertext.
pub fn object_row(object: Object) -> Row {
    if is_encrypted(&object.headers) { extended_row(Base::Object(object)) } else { Row::Object(object) }
}

/// An extended row without further data.
pub fn extended_row(base: Base) -> Row {
    Row::Extended(Extended { base, document: None, fields: BTreeMap::new() })
}

/// The start of the text of an entry that needs [`SINCE_IDENTITY`]. Other entries hold text, which never starts so.
const IDENTITY_MARKER: &[u8] = b"\xff\x00identity\x00";

/// The text of an entry that holds `payload` and needs [`SINCE_IDENTITY`].
pub fn identity_text(payload: &[u8]) -> Blob {
    Blob::from(&[IDENTITY_MARKER, payload].concat()[..])
}

/// The payload of a row that holds an [`identity_text`].
pub fn identity_payload(row: &Row) -> Option<&[u8]> {
    let Row::Entry(entry) = row else { return None };
    entry.text.strip_prefix(IDENTITY_MARKER)
}

/// The data format that a row needs. The row of a bucket must include its settings.
pub(crate) fn format_for(row: &Row) -> Option<u32> {
    let headers = row.object().map(|object| &object.headers);
    let headers = headers.or_else(|| row.upload().map(|upload| &upload.headers));
    let headers = headers.or_else(|| row.annotation().map(|annotation| &annotation.text.headers));
    match row {
        Row::Extended(extended) if extended.fields.contains_key(&CONTENT_ADDRESSING_FIELD) => {
            Some(SINCE_CONTENT_ADDRESSING)
        }
        Row::Fence(_) => Some(SINCE_SHARDS),
        Row::Extended(extended) if extended.fields.contains_key(&SHARDS_FIELD) => Some(SINCE_SHARDS),
        Row::Extended(_) if has_items(row) => Some(SINCE_ITEMS),
        Row::Extended(_) if versioning_in(row).is_some_and(|state| state != Versioning::Unversioned) => {
            Some(SINCE_VERSIONING)
        }
        Row::Version(_) | Row::AttemptLog(_) => Some(SINCE_VERSIONING),
        Row::Gate(gate) if gate.is_versioned() => Some(SINCE_VERSIONING),
        Row::Annotation(_) | Row::Extended(_) if headers.is_some_and(is_authenticated) => {
            Some(SINCE_AUTHENTICATED_ENCRYPTION)
        }
        Row::Annotation(_) => Some(SINCE_ANNOTATIONS),
        Row::Entry(_) if identity_payload(row).is_some() => Some(SINCE_IDENTITY),
        Row::Entry(_) => Some(SINCE_ENTRIES),
        Row::Extended(_) if headers.is_some_and(is_encrypted) => Some(SINCE_ENTRIES),
        Row::Extended(_) => Some(SINCE_EXTENDED_ROWS),
        Row::Object(_) | Row::Upload(_) | Row::Part(_) | Row::Manifest(_) | Row::Page(_) => None,
        Row::Gate(_) | Row::Bucket(_) | Row::Name(_) | Row::AccessKey(_) => None,
    }
}

/// Why a message or a stored row cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The input is empty.
    #[error("an empty record")]
    Empty,
    /// A newer release wrote the record.
    #[error("a record with unsupported encoding version {0}")]
    Version(u8),
    /// The record is malformed.
    #[error("a corrupt record: {0}")]
    Damaged(postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>),
    /// The row store has lost the value.
    #[error("a corrupt row")]
    Corrupt,
    /// A row in the key range of objects is not an object.
    #[error("a non-object row in the key range of objects")]
    NoObject,
}

/// Encodes a message or a row. Public for tools that inspect or alter traffic between nodes.
pub fn encode<T: Serialize>(value: &T) -> Bytes {
    /// The initial capacity, which suffices for most messages and rows.
    const USUAL_BYTES: usize = 256;
    let mut encoded = Vec::with_capacity(USUAL_BYTES);
    encoded.push(VERSION);
    postcard::to_extend(value, &mut encoded).expect("writing to a vector cannot fail");
    encoded.into()
}

/// The length that [`encode`] would return, apart from the version.
pub(crate) fn encoded_bytes<T: Serialize>(value: &T) -> usize {
    postcard::serialized_size(value).unwrap_or(0)
}

/// Decodes a message or a row. Public for tools that inspect traffic between nodes.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    decode_in_place(bytes)
}

/// Like [`decode`], for a value that borrows from `bytes`.
pub(crate) fn decode_in_place<'b, T: Deserialize<'b>>(bytes: &'b [u8]) -> Result<T, DecodeError> {
    match bytes.split_first() {
        None => Err(DecodeError::Empty),
        Some(_) if bytes == CORRUPT_VALUE => Err(DecodeError::Corrupt),
        Some((&VERSION, encoded)) => postcard::from_bytes(encoded).map_err(DecodeError::Damaged),
        Some((version, _)) => Err(DecodeError::Version(*version)),
    }
}

/// Asserts that `value` survives an encoding round trip, and that a truncated encoding is rejected. `cut` selects the
/// truncation point, modulo the length.
pub fn assert_encoding_round_trip<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(
    value: &T,
    cut: usize,
) {
    let bytes = encode(value);
    let decoded = decode::<T>(&bytes).expect("a freshly encoded value can be decoded");
    assert_eq!(decoded, *value);
    assert_eq!(encode(&decoded), bytes);
    let truncated = decode::<T>(&bytes[..cut % bytes.len()]);
    assert!(truncated.is_err(), "a truncated encoding was accepted: {truncated:?}");
}
