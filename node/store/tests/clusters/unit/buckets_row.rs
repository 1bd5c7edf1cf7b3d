//! Tests of `buckets::row`.

use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::prelude::{prop_assert_eq, proptest};
use trellis_s3api::settings::Settings;
use trellis_spec::register::Value as _;
use trellis_spec::row::{Blob, Bucket};
use trellis_store::buckets::row::BucketRow;
use trellis_strategies::any_value;

proptest! {
    #[test]
    fn bucket_row_round_trips_with_its_settings(
        (bucket, settings) in any_value::<(Bucket, Settings)>(),
        fields in any_value::<BTreeMap<u16, Blob>>(),
    ) {
        let row = BucketRow { bucket, settings: Arc::new(settings), fields };
        let encoded = row.clone().write();
        prop_assert_eq!(BucketRow::read(&encoded), Some(row.clone()));
        let is_plain = row.settings.is_empty() && row.fields.is_empty();
        prop_assert_eq!(encoded.extended().is_none(), is_plain);
        // A listing omits the settings. Such a row identifies its bucket, but must not decode as one without settings.
        let without_settings = encoded.head();
        prop_assert_eq!(without_settings.bucket(), Some(&row.bucket));
        prop_assert_eq!(BucketRow::read(&without_settings).is_some(), row.settings.is_empty());
    }
}
