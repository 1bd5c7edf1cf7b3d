//! The headers with which `trellis mirror` copies objects between stores.

/// The modification time that a new object should have, in milliseconds since the Unix epoch.
///
/// An operator sends it with PutObject or CreateMultipartUpload, and it reaches the store as an entry of the internal
/// metadata. The response to PutObject repeats the header with the time that was stored. The name starts with `x-amz-`
/// so that a signature must cover it: otherwise, the holder of an operator's presigned URL could add it.
pub const LAST_MODIFIED: &str = "x-amz-trellis-last-modified";

/// Requests a list of the properties that S3 responses do not show, which saves a request for each. The response header
/// of the same name lists those that are or may be present, separated by commas, or is [`NONE`].
pub const INSPECT: &str = "x-trellis-inspect";

/// The element with a version's [change token](crate::store::versions::TrackedVersion) in a response to
/// ListObjectVersions with [`INSPECT`].
pub const CHANGE_TOKEN: &str = "ChangeToken";

/// In a response to HeadBucket with [`INSPECT`]: the length of a day in lifecycle rules, if it is shortened.
pub const LIFECYCLE_DAY_MS: &str = "x-trellis-lifecycle-day-ms";

/// No property is present.
pub const NONE: &str = "none";
/// In a response to GetObject or HeadObject: the object has an ACL other than the default.
pub const HAS_ACL: &str = "acl";
/// In a response to GetObject or HeadObject: the object has annotations.
pub const HAS_ANNOTATIONS: &str = "annotations";
/// In a response to HeadBucket: K2V items have been written to the bucket.
pub const HAS_ITEMS: &str = "items";
/// In a response to ListBuckets: the caller may send [`LAST_MODIFIED`].
pub const KEEPS_TIMES: &str = "keeps-times";
