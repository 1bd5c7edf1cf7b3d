//! Names of rows for operators.

use trellis_s3api::object::hex;
use trellis_spec::row::{VersionedKey, bucket_of};
use trellis_spec::version::{RowId, VersionId};

use super::item_keys::{bucket_in, names_in};

/// Describes the register with this key; `None` is a row of another table. `bucket_name` is the name of its bucket, if
/// known.
pub fn describe(key: Option<&[u8]>, bucket_name: Option<&str>) -> String {
    let Some((key, (table, rest))) = key.and_then(|key| Some((key, key.split_first()?))) else {
        return "an internal record (layout, block reference or event)".to_owned();
    };
    let id = bucket_of(key);
    let bucket = bucket_name.map_or_else(|| hex(&id.unwrap_or_default().0), str::to_owned);
    let path = |object: &[u8]| format!("s3://{bucket}/{}", printable(object));
    // The shard number does not affect the keys of rows, so 0 is passed.
    if let Some((versioned, row)) = VersionedKey::of_row(key, 0) {
        let path = path(&versioned.key);
        return match row {
            RowId::Current => format!("the record of the current version of {path}"),
            RowId::Version(VersionId::Null) => path,
            RowId::Version(VersionId::Stamped(id)) => format!("version {:016x}{:016x} of {path}", id.time, id.by.0),
        };
    }
    if let Some(versioned) = VersionedKey::of_attempt_log(key, 0) {
        return format!("the attempt log of a version of {}", path(&versioned.key));
    }
    let upload = id.and_then(|id| id.upload_key(key));
    match (upload, table) {
        (Some((object, _)), _) => format!("a multipart upload of {}", path(&object)),
        (None, b'a') => format!("an annotation in bucket {bucket}"),
        (None, b'b') => format!("the settings of bucket {}", bucket_name.map_or_else(|| hex(rest), str::to_owned)),
        (None, b'f') => format!("the fence of shard {}", hex(rest)),
        (None, b'g') => format!("the gate of bucket {}", hex(rest)),
        (None, b'n') => format!("the bucket name {}", printable(rest)),
        (None, b'k') => format!("the access key {}", printable(rest)),
        (None, b'p') => format!("a part of the upload {}", hex(rest.get(..16).unwrap_or(rest))),
        (None, b'm') => format!("the block list of the version {}", hex(rest.get(..16).unwrap_or(rest))),
        (None, _) => format!("the cluster setting {}", printable(rest)),
    }
}

/// Describes the K2V item with this key.
pub(crate) fn describe_item(key: &[u8], bucket_name: Option<&str>) -> String {
    let bucket = bucket_name.map_or_else(|| hex(&bucket_in(key).0), str::to_owned);
    let (partition, sort) = names_in(key);
    format!("the K2V item with partition key {partition:?} and sort key {sort:?} in bucket {bucket}")
}

/// The text with control characters escaped, so that it is safe to print on a terminal.
fn printable(bytes: &[u8]) -> String {
    let mut text = String::new();
    for character in String::from_utf8_lossy(bytes).chars() {
        if character.is_control() { text.extend(character.escape_default()) } else { text.push(character) }
    }
    text
}
