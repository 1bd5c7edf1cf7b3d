//! Tests of `common::row_names`.

use trellis_cluster::common::row_names::describe;
use trellis_spec::row::{self, BucketId, VersionedKey};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{RowId, VersionId};

#[test]
fn rows_of_a_versioned_key_are_named_after_the_object() {
    let bucket = BucketId([7; 16]);
    let key = b"a\n".to_vec();
    let key = VersionedKey { bucket, shard: 0, key };
    let rows = [
        key.version(VersionId::Null),
        key.version(VersionId::Stamped(Stamp::new(0xab, 1))),
        key.row(RowId::Current),
        key.attempt_log(row::VersionId([1; 16])),
    ];
    let expected = [
        r"s3://photos/a\n",
        r"version 00000000000000ab0000000000000001 of s3://photos/a\n",
        r"the record of the current version of s3://photos/a\n",
        r"the attempt log of a version of s3://photos/a\n",
    ];
    assert_eq!(rows.map(|row| describe(Some(&row.key), Some("photos"))), expected);
}
