//! A mirror of a type of `trellis-s3api`, which supplies its JSON schema in the admin API.

use schemars::JsonSchema;
use serde::Serialize;
use trellis_s3api::bucket;

/// The rate limits of an access key on each node. 0 means no limit. If a field is null or omitted, the limit in the
/// node's configuration applies.
#[derive(Serialize, JsonSchema)]
#[serde(remote = "bucket::Rate", deny_unknown_fields)]
pub struct Rate {
    /// The maximum number of requests per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    requests: Option<u64>,
    /// The maximum throughput of request and response bodies, in bytes per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    bytes: Option<u64>,
}
