//! Tests of `replica::cells::summary`.

use proptest::prelude::{any, prop_assert_eq, proptest};
use trellis_cluster::replica::cells::summary::{Listable, map_accepted};
use trellis_cluster::wire::{DecodeError, encode};
use trellis_spec::register::{Accepted, Cell, Content};
use trellis_spec::row::{AccessKey, Base, Extended, Object, Row, Summary};
use trellis_strategies::any_value;

proptest! {
    /// A summary that is decoded in place must equal that of the decoded row.
    #[test]
    fn stored_row_and_its_metadata_have_the_same_summary(
        (cell, key) in any_value::<(Cell<Object>, AccessKey)>(),
        headers in proptest::collection::btree_map("x-amz-(checksum-(type|crc32c|crc64nvme|sha1)|storage-class)", "[A-Z_]*", 0..4),
        is_extended in any::<bool>(),
    ) {
        let row = |mut object: Object| {
            object.headers.extend(headers.clone());
            let document = None;
            let fields = Default::default();
            Some(if is_extended {
                Row::Extended(Extended { base: Base::Object(object), document, fields })
            } else {
                Row::Object(object)
            })
        };
        let Cell { promised, accepted } = cell;
        let cell = Cell { promised, accepted: accepted.and_then(|value| map_accepted(value, row)) };
        let summary = Summary::decode_stored(&encode(&cell));
        let accepted = cell.accepted.and_then(|value| map_accepted(value, Summary::of));
        prop_assert_eq!(summary, Ok(Cell { promised, accepted }));
        let accepted = Some(Accepted { ballot: promised, op: Default::default(), base: None, content: Content::Value(Row::AccessKey(key)) });
        prop_assert_eq!(Summary::decode_stored(&encode(&Cell { promised, accepted })), Err(DecodeError::NoObject));
    }
}
