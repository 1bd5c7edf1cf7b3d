//! Tests of `versions::convert`.

use trellis_s3api::error::StoreError;
use trellis_s3api::object::version::VersionId as S3VersionId;
use trellis_spec::stamp::Stamp;
use trellis_spec::version::VersionId;
use trellis_store::data::versions::convert::{client_id, stored_id};

#[test]
fn version_ids_have_exactly_one_spelling() {
    for id in [VersionId::Null, VersionId::Stamped(Stamp::new(0xab, u64::MAX))] {
        assert_eq!(stored_id(&client_id(id)), Ok(id));
    }
    let upper_case = "00000000000000ABFFFFFFFFFFFFFFFF";
    for invalid in ["abffffffffffffffff", upper_case, &"0".repeat(32), &"1".repeat(33), "NULL"] {
        let id = S3VersionId::parse(invalid).unwrap();
        assert_eq!(stored_id(&id), Err(StoreError::InvalidVersionId), "{invalid}");
    }
}
