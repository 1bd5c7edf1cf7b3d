//! The keys under which a replica stores the [marks](trellis_spec::replica#marks) and the versions of an object key.

use trellis_spec::row::VersionedKey;
use trellis_spec::stamp::Stamp;
use trellis_spec::version::VersionId;

/// The key of a mark within its epoch.
pub(crate) fn mark_of(key: &VersionedKey) -> Vec<u8> {
    [&key.bucket.0[..], &key.key].concat()
}

/// The lowest row key of the versions that are older than `stamp`.
pub(crate) fn after_version(key: &VersionedKey, stamp: Stamp) -> Vec<u8> {
    let mut row = key.version(VersionId::Stamped(stamp)).key;
    row.push(0);
    row
}
