//! The header names that both the routing table and the handlers use.

use crate::access::acl::ACL;
use crate::encryption::{ALGORITHM, BUCKET_KEY, CONTEXT, CUSTOMER_ALGORITHM, CUSTOMER_KEY_MD5, KEY_ID};
use crate::object::lock::{LEGAL_HOLD, MODE, RETAIN_UNTIL};
use crate::tags::HEADER;

pub(crate) const FULL_CONTROL: &str = "x-amz-grant-full-control";
pub(crate) const READ: &str = "x-amz-grant-read";
pub(crate) const READ_ACP: &str = "x-amz-grant-read-acp";
pub(crate) const WRITE: &str = "x-amz-grant-write";
pub(crate) const WRITE_ACP: &str = "x-amz-grant-write-acp";
pub(crate) const GRANTS: &[&str] = &[ACL, FULL_CONTROL, READ, READ_ACP, WRITE_ACP];

/// The grant header that only PutBucketAcl, PutObjectAcl and CreateBucket accept.
pub(crate) const WRITE_GRANT: &[&str] = &[WRITE];

pub(crate) const OBJECT_IF_MATCH: &str = "x-amz-object-if-match";
/// The preconditions for changing an annotation.
pub(crate) const ANNOTATION_CONDITIONS: &[&str] = &[OBJECT_IF_MATCH];

pub(crate) const IF_SIZE: &str = "x-amz-if-match-size";
pub(crate) const IF_MODIFIED: &str = "x-amz-if-match-last-modified-time";
/// The preconditions of a delete, other than the ETag.
pub(crate) const DELETE_CONDITIONS: &[&str] = &[IF_SIZE, IF_MODIFIED];

/// The headers that set the Object Lock of a new version.
pub(crate) const LOCK: &[&str] = &[MODE, RETAIN_UNTIL, LEGAL_HOLD];
pub(crate) const BYPASS_GOVERNANCE: &str = "x-amz-bypass-governance-retention";
pub(crate) const LOCK_ENABLED: &str = "x-amz-bucket-object-lock-enabled";

pub(crate) const TAGS: &[&str] = &[HEADER];

pub(crate) const CUSTOMER_KEY: &str = "x-amz-server-side-encryption-customer-key";
/// The headers that select the encryption of a new object.
pub(crate) const ENCRYPTION: &[&str] = &[ALGORITHM, KEY_ID, BUCKET_KEY, CONTEXT];

/// The SSE-C headers.
pub(crate) const CUSTOMER_ENCRYPTION: &[&str] = &[CUSTOMER_ALGORITHM, CUSTOMER_KEY, CUSTOMER_KEY_MD5];

/// The SSE-C headers for the source of a copy.
pub(crate) const SOURCE_ENCRYPTION: &[&str] = &[
    "x-amz-copy-source-server-side-encryption-customer-algorithm",
    "x-amz-copy-source-server-side-encryption-customer-key",
    "x-amz-copy-source-server-side-encryption-customer-key-md5",
];

/// The header that sets the ownership of a new bucket.
pub(crate) const OWNERSHIP: &str = "x-amz-object-ownership";
pub(crate) const OBJECT_OWNERSHIP: &[&str] = &[OWNERSHIP];

pub(crate) const TRANSITION_SIZE: &str = "x-amz-transition-default-minimum-object-size";
/// The header with the size below which lifecycle rules do not change the storage class.
pub(crate) const TRANSITIONS: &[&str] = &[TRANSITION_SIZE];

/// The header that confirms a policy that locks its author out. It has no effect, because the owner of a bucket can
/// always change its policy.
pub(crate) const SELF_LOCKOUT: &[&str] = &["x-amz-confirm-remove-self-bucket-access"];
