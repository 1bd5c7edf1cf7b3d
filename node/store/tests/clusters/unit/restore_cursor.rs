//! Tests of `restore::cursor`.

use std::ops::Bound;

use trellis_s3api::object::Timestamp;
use trellis_s3api::object::version::VersionId;
use trellis_s3api::store::versions::VersionBound;
use trellis_store::data::restore::cursor::Cursor;

#[test]
fn cursors_round_trip_and_other_text_is_rejected() {
    let key = || " a > b\n\u{0}é".to_owned();
    for from in [
        VersionBound::Key(Bound::Included(key())),
        VersionBound::Key(Bound::Excluded(key())),
        VersionBound::After(key(), VersionId::null()),
    ] {
        let started = Timestamp::from_ms(7);
        let cursor = Cursor { started, from };
        assert_eq!(Cursor::parse(&cursor.to_string()), Ok(cursor));
    }
    for invalid in ["", "7 > a", "AAAA"] {
        assert!(Cursor::parse(invalid).is_err(), "{invalid}");
    }
}
