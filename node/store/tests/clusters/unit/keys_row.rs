//! Tests of `keys::row`.

use std::collections::BTreeMap;

use proptest::prelude::{prop_assert_eq, proptest};
use trellis_s3api::bucket::Rate;
use trellis_spec::row::{AccessKey, Blob, KeyRights};
use trellis_store::access::identity::Attachments;
use trellis_store::access::keys::Provenance;
use trellis_store::access::keys::row::{ATTACHMENTS, EXPIRY, HIDDEN, KeyRow, OPERATOR, PROVENANCE, RATE, ROLE};
use trellis_strategies::any_value;

proptest! {
    #[test]
    fn key_row_round_trips_with_all_its_fields(
        (key, expires_ms, is_operator, rate) in any_value::<(AccessKey, Option<u64>, bool, Rate)>(),
        provenance in any_value::<Option<Provenance>>(),
        mut fields in any_value::<BTreeMap<u16, Blob>>(),
    ) {
        fields.retain(|field, _| ![EXPIRY, OPERATOR, RATE, PROVENANCE, ATTACHMENTS, ROLE, HIDDEN].contains(field));
        let mut row = KeyRow { expires_ms, rate, fields, ..KeyRow::new(key, is_operator, provenance.unwrap_or_default()) };
        if row.exceeds_child() {
            row.provenance.parent = None;
        }
        let encoded = row.clone().write();
        prop_assert_eq!(KeyRow::read(&encoded), Some(row.clone()));
        let is_plain = row.expires_ms.is_none() && !is_operator && rate == Rate::default() && row.fields.is_empty();
        prop_assert_eq!(encoded.extended().is_none(), is_plain && row.provenance == Provenance::default());
    }

    #[test]
    fn row_with_policies_or_of_a_role_round_trips_and_is_no_key_for_older_versions(
        (key, attachments, is_role) in any_value::<(AccessKey, Attachments, bool)>(),
    ) {
        let attachments = Attachments { user: None, ..attachments };
        let is_plain = attachments.is_empty() && !is_role;
        let role = is_role.then(|| serde_json::json!({"a": 1}));
        let row = KeyRow { attachments, role, ..KeyRow::new(key, true, Provenance::default()) };
        let encoded = row.clone().write();
        prop_assert_eq!(KeyRow::read(&encoded), Some(row));
        prop_assert_eq!(encoded.access_key().is_some(), is_plain);
    }

    #[test]
    fn users_key_has_no_name_or_permissions_and_is_no_key_for_older_versions(
        (key, rate, user) in any_value::<(AccessKey, Rate, String)>(),
    ) {
        let attachments = Attachments { user: Some(user), ..Attachments::default() };
        let bare_key = AccessKey { name: String::new(), rights: KeyRights::None, ..key.clone() };
        let bare = KeyRow { attachments: attachments.clone(), ..KeyRow::new(bare_key, false, Provenance::default()) };
        let encoded = KeyRow { attachments, rate, ..KeyRow::new(key, true, Provenance::default()) }.write();
        prop_assert_eq!(KeyRow::read(&encoded), Some(bare));
        prop_assert_eq!(encoded.access_key(), None);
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
