//! Tests of `common::ids`.

use proptest::prelude::{any, prop_assert_eq, proptest};
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_s3api::object::{Etag, hex};
use trellis_s3api::store::Origin;
use trellis_s3api::store::scan::UploadId;
use trellis_spec::row::{BucketId, UploadId as RowUploadId};
use trellis_store::common::ids::{format_upload_id, invocation_op, parse_upload_id};

use crate::fixtures::{key, origin};

proptest! {
    #[test]
    fn upload_id_round_trips_and_a_truncated_one_is_rejected(id in any::<[u8; 16]>(), cut in 0..32_usize) {
        let text = format_upload_id(RowUploadId(id));
        prop_assert_eq!(parse_upload_id(&text), Some(RowUploadId(id)));
        prop_assert_eq!(parse_upload_id(&UploadId(text.0[..cut].to_owned())), None);
    }
}

/// A failure means that a retry through a node of the previous release would fail its own condition. The expected IDs were
/// computed with Python's `hashlib.blake2b`, from the text that release 0.6.0 hashes.
#[test]
fn conditional_writes_keep_their_released_ids() {
    let etags = |texts: &[&str]| Some(EtagSet::Of(texts.iter().copied().map(Etag::parse).collect()));
    let cases = [
        (None, None, "838e9d1f0190099b721ef69cbe7a5ca2"),
        (None, Some(EtagSet::Any), "ed3ed3b62a161a0b3a16173ebc23f6de"),
        (Some(EtagSet::Any), None, "438c9d0e1bddf5318d9138344c69fd9b"),
        (etags(&["abc"]), None, "5419bfaebc48224a344220fa9849a89e"),
        (etags(&["a", "b-2"]), etags(&[]), "5d7d5def9b50a8b738afd6d7a1cce50e"),
        (None, etags(&["a\"b\\c'\t\u{7f}é"]), "ba887a96a8eafbca59bab7a5f40c8c23"),
    ];
    let origin = Origin { invocation: Some("invocation".to_owned()), ..origin() };
    for (if_match, if_none_match, expected) in cases {
        let condition = WriteCondition { if_match, if_none_match };
        let op = invocation_op(&origin, BucketId([1; 16]), &key("key"), &condition, "payload").unwrap();
        assert_eq!(hex(&op.0), expected, "{condition:?}");
    }
}
