//! Tests of `keys::row`.

use std::collections::BTreeMap;

use proptest::prelude::{prop_assert_eq, proptest};
use trellis_s3api::bucket::Rate;
use trellis_spec::row::{AccessKey, Blob};
use trellis_store::keys::Provenance;
use trellis_store::keys::row::{EXPIRY, KeyRow, OPERATOR, PROVENANCE, RATE};
use trellis_strategies::any_value;

proptest! {
    #[test]
    fn key_row_round_trips_with_all_its_fields(
        (key, expires_ms, is_operator, rate) in any_value::<(AccessKey, Option<u64>, bool, Rate)>(),
        provenance in any_value::<Option<Provenance>>(),
        mut fields in any_value::<BTreeMap<u16, Blob>>(),
    ) {
        fields.retain(|field, _| ![EXPIRY, OPERATOR, RATE, PROVENANCE].contains(field));
        let mut row = KeyRow { key, expires_ms, is_operator, rate, provenance: provenance.unwrap_or_default(), fields };
        if row.exceeds_child() {
            row.provenance.parent = None;
        }
        let encoded = row.clone().write();
        prop_assert_eq!(KeyRow::read(&encoded), Some(row.clone()));
        let is_plain = row.expires_ms.is_none() && !is_operator && rate == Rate::default() && row.fields.is_empty();
        prop_assert_eq!(encoded.extended().is_none(), is_plain && row.provenance == Provenance::default());
    }

    #[test]
    fn child_key_ignores_permissions_that_an_older_version_gave_it(
        (key, rate, provenance) in any_value::<(AccessKey, Rate, Provenance)>(),
    ) {
        let provenance = Provenance { parent: Some("parent".to_owned()), ..provenance };
        let row = KeyRow { rate, ..KeyRow::new(key, true, provenance) };
        prop_assert_eq!(KeyRow::read(&row.write()).map(|row| row.exceeds_child()), Some(false));
    }
}
