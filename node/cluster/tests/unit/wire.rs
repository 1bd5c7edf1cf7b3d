//! Tests of `wire`.

use trellis_cluster::wire::{DecodeError, decode, encode};
use trellis_spec::register::{Accepted, Cell, Content, OpId};
use trellis_spec::row::{BucketId, BucketName, Row};
use trellis_spec::stamp::Stamp;

fn cell() -> Cell<Row> {
    let accepted = Accepted {
        ballot: Stamp::new(300, 2),
        op: OpId([9; 16]),
        base: None,
        content: Content::Value(Row::Name(BucketName { bucket: BucketId([1; 16]) })),
    };
    Cell { promised: Stamp::new(300, 2), accepted: Some(accepted) }
}

/// This encoding is stored on disks. If this test fails, existing rows have become unreadable.
#[test]
fn row_encoding_is_stable() {
    let expected = [&[1, 172, 2, 2, 1, 172, 2, 2][..], &[9; 16], &[0, 0, 6], &[1; 16]].concat();
    assert_eq!(encode(&cell())[..], expected[..]);
    assert_eq!(decode::<Cell<Row>>(&expected), Ok(cell()));
}

#[test]
fn invalid_records_give_distinct_errors() {
    assert_eq!(decode::<Cell<Row>>(&[]), Err(DecodeError::Empty));
    assert_eq!(decode::<Cell<Row>>(&[7, 0]), Err(DecodeError::Version(7)));
    assert!(matches!(decode::<Cell<Row>>(&[1, 172]), Err(DecodeError::Damaged(_))));
}
