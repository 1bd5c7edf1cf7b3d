//! Tests of `object::attributes`.

use proptest::prelude::{prop_assert_eq, proptest};
use trellis_s3api::checksum::{Algorithm, Checksum, ChecksumKind, ObjectChecksum};
use trellis_s3api::object::Metadata;
use trellis_store::data::object::attributes::{
    Headers, checksum, checksums, from_checksums, put_checksum, put_upload_checksum, to_headers, to_metadata,
    upload_checksum,
};
use trellis_strategies::any_value;

proptest! {
    #[test]
    fn metadata_and_checksum_round_trip(
        metadata in any_value::<Metadata>(),
        sum in any_value::<Option<ObjectChecksum>>(),
    ) {
        let mut headers = to_headers(&metadata);
        put_checksum(&mut headers, sum);
        prop_assert_eq!(to_metadata(&headers), metadata);
        prop_assert_eq!(checksum(&headers), sum);
    }

    #[test]
    fn checksums_round_trip(mut sums in any_value::<Vec<Checksum>>()) {
        sums.sort();
        sums.dedup_by_key(|sum| sum.algorithm());
        prop_assert_eq!(checksums(&from_checksums(&sums)), sums);
    }

    #[test]
    fn upload_checksum_round_trips(chosen in any_value::<Option<(Algorithm, ChecksumKind)>>()) {
        let mut headers = Headers::new();
        put_upload_checksum(&mut headers, chosen);
        prop_assert_eq!(upload_checksum(&headers), chosen);
    }
}
