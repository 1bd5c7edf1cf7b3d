//! Tests of `health::lost`.

use trellis_cluster::health::losses::objects::LostObject;
use trellis_cluster::inventory::lost::LostBlocks;
use trellis_spec::row::{Address, BlockName, BlockReference, BucketId, VersionId};

#[test]
fn long_keys_are_truncated_between_characters_and_escaped() {
    let describe = |key: &str| {
        let object =
            LostObject { bucket: Some("bucket".to_owned()), key: key.to_owned(), upload_id: None, parts: Vec::new() };
        object.describe(60)
    };
    assert_eq!(describe("a/\u{1b}b"), r#"object "a/\u{1b}b" in bucket "bucket""#);
    let longest_allowed = "ö".repeat(60);
    let longer = "ö".repeat(61);
    assert_eq!(describe(&longest_allowed), format!("object {longest_allowed:?} in bucket \"bucket\""));
    assert_eq!(describe(&longer), format!("object {longest_allowed:?}… in bucket \"bucket\""));
}

#[test]
fn blocks_are_counted_once_however_many_objects_share_them() {
    let reference = |block: u8, version: u8| BlockReference {
        block: BlockName([block; 32]),
        owner: Address::bucket(BucketId([version; 16])),
        version: VersionId([version; 16]),
        until: 0,
    };
    let mut lost = LostBlocks::default();
    for (block, version) in [(1, 5), (2, 1), (1, 3), (1, 9), (2, 1)] {
        lost.add(&reference(block, version));
    }
    assert_eq!((lost.blocks(), lost.references().count()), (2, 4));
}

#[test]
fn node_records_a_limited_number_of_lost_references_and_counts_the_others() {
    let mut lost = LostBlocks::for_one_of(256);
    for number in 0..2000_u16 {
        let reference = BlockReference {
            block: BlockName::of(&(number / 2).to_be_bytes()),
            owner: Address::bucket(BucketId([0; 16])),
            version: VersionId(u128::from(number).to_be_bytes()),
            until: 0,
        };
        lost.add(&reference);
    }
    let recorded = lost.references().count() as u64;
    assert_eq!((recorded, lost.blocks()), (391, 1000));
    assert_eq!(recorded + lost.omitted_references(), 2000);
}
