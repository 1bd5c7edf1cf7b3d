//! Tests of `common::item_keys`.

use proptest::option::of;
use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};
use trellis_cluster::common::item_keys::{
    ItemRange, bucket_in, item_key, name_after, names_in, partition_prefix, partition_prefix_of,
};
use trellis_s3api::store::items::KeyRange;
use trellis_spec::row::BucketId;

const BUCKET: BucketId = BucketId([7; 16]);
const NAME: &str = "[\0\u{1}aé]{0,3}";

proptest! {
    #[test]
    fn keys_sort_like_their_names_and_can_be_parsed(a in (NAME, NAME), b in (NAME, NAME)) {
        let key = |(partition, sort): &(String, String)| item_key(BUCKET, partition, sort);
        prop_assert_eq!(key(&a).cmp(&key(&b)), a.cmp(&b));
        prop_assert_eq!(partition_prefix_of(&key(&a)).to_vec(), partition_prefix(BUCKET, &a.0));
        prop_assert_eq!(key(&b).starts_with(&partition_prefix(BUCKET, &a.0)), a.0 == b.0);
        prop_assert_eq!(&name_after(partition_prefix(BUCKET, &a.0).len(), &key(&a)), &a.1);
        prop_assert_eq!((bucket_in(&key(&a)), names_in(&key(&a))), (BUCKET, a));
    }

    #[test]
    fn range_contains_exactly_the_keys_of_its_names(
        (prefix, start, end, reverse) in ("[\0a]{0,1}", of(NAME), of(NAME), any::<bool>()),
        (partition, sort) in (NAME, NAME),
    ) {
        let names = KeyRange { prefix, start, end, reverse };
        let range = ItemRange::new(partition_prefix(BUCKET, "a"), &names);
        prop_assert!(range.from <= range.to);
        prop_assert_eq!(range.contains(&item_key(BUCKET, "a", &sort)), names.contains(&sort));
        prop_assert!(partition == "a" || !range.contains(&item_key(BUCKET, &partition, &sort)));
        let index = ItemRange::new(BUCKET.0.to_vec(), &names);
        prop_assert_eq!(index.contains(&partition_prefix(BUCKET, &partition)), names.contains(&partition));
    }
}
