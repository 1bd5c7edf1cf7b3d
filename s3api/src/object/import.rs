//! The headers and documents with which `trellis mirror` copies objects between stores.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The modification time that a new object should have, in milliseconds since the Unix epoch.
///
/// An operator sends it with PutObject or CreateMultipartUpload, and it reaches the store as an entry of the internal
/// metadata. The response to PutObject repeats the header with the time that was stored. The name starts with `x-amz-`
/// so that a signature must cover it: otherwise, the holder of an operator's presigned URL could add it.
pub const LAST_MODIFIED: &str = "x-amz-trellis-last-modified";

/// Requests a list of the properties that S3 responses do not show, which saves a request for each. The response header
/// of the same name lists those that are or may be present, separated by commas, or is [`NONE`].
pub const INSPECT: &str = "x-trellis-inspect";

/// The element with a version's [change token](crate::store::versions::ListedVersion::token) in a response to
/// ListObjectVersions with [`INSPECT`].
pub const CHANGE_TOKEN: &str = "ChangeToken";

/// In a response to PutObject with [`INSPECT`]: the token that listings show until the new version changes.
pub const NEW_CHANGE_TOKEN: &str = "x-trellis-change-token";

/// In a response to HeadBucket with [`INSPECT`]: the length of a day in lifecycle rules, if it is shortened.
pub const LIFECYCLE_DAY_MS: &str = "x-trellis-lifecycle-day-ms";

/// In a response to HeadBucket with [`INSPECT`]: the bucket's own name. The request may have used an alias.
pub const BUCKET_NAME: &str = "x-trellis-bucket-name";

/// No property is present.
pub const NONE: &str = "none";
/// In a response to GetObject or HeadObject: the object has an ACL other than the default.
pub const HAS_ACL: &str = "acl";
/// In a response to GetObject or HeadObject: the object has annotations.
pub const HAS_ANNOTATIONS: &str = "annotations";
/// In a response to GetObject or HeadObject: the caller may not read the object's tags, retention or legal hold, so a missing
/// header does not show that there is none.
pub const WITHHELD: &str = "withheld";
/// In a response to HeadBucket: K2V items have been written to the bucket.
pub const HAS_ITEMS: &str = "items";
/// In a response to ListBuckets: the caller may send [`LAST_MODIFIED`].
pub const KEEPS_TIMES: &str = "keeps-times";

// The mirror parses these parts of error messages, also from released nodes, so they must not change.
/// The error for an ACL that names an unknown key. Amazon S3 has the same message.
pub const UNKNOWN_GRANTEE: &str = "Invalid id";
/// In the error for a principal of a bucket policy: the text before the reason, and that before the quoted principal.
pub const REJECTED_PRINCIPAL: [&str; 2] = ["Principal: ", " name "];
/// In the error for a corrupt K2V item: the text before and after its quoted sort key, and that before its token.
pub const CORRUPT_ITEM: [&str; 3] = ["the item with sort key ", " is corrupt on every replica", "causality token "];

/// A bucket policy with the IDs that its principals resolve to. It is the body of GetBucketPolicy and PutBucketPolicy if the
/// request has [`INSPECT`].
///
/// PutBucketPolicy fails unless each listed principal resolves to its ID. The IDs are in the body so that a release that
/// cannot check them rejects the request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ResolvedPolicy {
    /// The text of the policy.
    pub policy: String,
    /// The IDs of the access keys and roles, by their names or IDs in the policy.
    pub key_ids: BTreeMap<String, String>,
}

impl ResolvedPolicy {
    /// Combines a policy with the IDs of its principals.
    pub fn new(policy: String, key_ids: BTreeMap<String, String>) -> ResolvedPolicy {
        ResolvedPolicy { policy, key_ids }
    }

    /// The JSON document.
    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("strings can be serialised")
    }
}
