//! Tests of `common::ids`.

use proptest::prelude::{any, prop_assert_eq, proptest};
use trellis_s3api::store::scan::UploadId;
use trellis_spec::row::UploadId as RowUploadId;
use trellis_store::common::ids::{format_upload_id, parse_upload_id};

proptest! {
    #[test]
    fn upload_id_round_trips_and_a_truncated_one_is_rejected(id in any::<[u8; 16]>(), cut in 0..32_usize) {
        let text = format_upload_id(RowUploadId(id));
        prop_assert_eq!(parse_upload_id(&text), Some(RowUploadId(id)));
        prop_assert_eq!(parse_upload_id(&UploadId(text.0[..cut].to_owned())), None);
    }
}
