//! `trellis bucket quota`.

use clap::Args;
use trellis_admin::routes;
use trellis_env::size::{format_bytes, parse_bytes};
use trellis_s3api::settings::quota::Quota as Limits;

use super::{access, path_segment};
use crate::CliResult;
use crate::terminal::admin::AdminArgs;

/// Show or set the quota of a bucket. Parts of open multipart uploads count against it.
///
/// A limit that is not specified stays unchanged. Other nodes apply the change within `limits.metadata_cache_ttl_ms` (2 seconds
/// by default).
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis bucket quota photos --bytes 10GB --objects 1000000
  trellis bucket quota photos --objects none                   remove only the limit on objects
  trellis bucket quota photos none                             no limits
  trellis bucket quota photos                                  show the quota")]
pub(crate) struct Quota {
    /// The bucket.
    name: String,
    /// Remove both limits.
    #[arg(value_parser = ["none"], conflicts_with_all = ["bytes", "objects"])]
    none: Option<String>,
    /// Maximum total size, such as 500GB or 2TiB, or `none`.
    #[arg(long, value_name = "SIZE", value_parser = bytes)]
    bytes: Option<Limit>,
    /// Maximum number of objects, or `none`.
    #[arg(long, value_name = "COUNT", value_parser = objects)]
    objects: Option<Limit>,
    #[command(flatten)]
    admin: AdminArgs,
}

/// A limit on the command line. `None` means unlimited.
#[derive(Debug, Clone, Copy)]
struct Limit(Option<u64>);

fn bytes(text: &str) -> Result<Limit, String> {
    match text {
        "none" => Ok(Limit(None)),
        size => parse_bytes(size).map(|bytes| Limit(Some(bytes))).map_err(|error| error.to_string()),
    }
}

fn objects(text: &str) -> Result<Limit, String> {
    match text {
        "none" => Ok(Limit(None)),
        count => count
            .replace('_', "")
            .parse()
            .map(|count| Limit(Some(count)))
            .map_err(|_| "expected a number of objects, such as 1000000, or none".to_owned()),
    }
}

impl Quota {
    pub(super) fn run(self) -> CliResult {
        let Quota { name, none, bytes, objects, admin } = self;
        admin.with_node(async |mut node| {
            let mut bucket = node.send(routes::GetBucket { bucket: path_segment(&name)? }).await?.summary;
            let mut quota = bucket.quota;
            if none.is_some() {
                quota = Limits::default();
            }
            if let Some(Limit(max)) = bytes {
                quota.bytes = max;
            }
            if let Some(Limit(max)) = objects {
                quota.objects = max;
            }
            if none.is_some() || bytes.is_some() || objects.is_some() {
                bucket = node.call(routes::SetQuota { bucket: &name }, &quota).await?.summary;
            }
            if bucket.quota != Limits::default() {
                access::warn_about_quota(&admin, &mut node, &name).await?;
            }
            admin.print(&bucket, |bucket| format!("quota of {}: {}", bucket.name, format_quota(&bucket.quota)))
        })
    }
}

/// Formats a quota.
pub(crate) fn format_quota(quota: &Limits) -> String {
    let objects = quota.objects.map(|max| format!("{max} objects"));
    let bytes = quota.bytes.map(format_bytes);
    match (objects, bytes) {
        (None, None) => "unlimited".to_owned(),
        (Some(limit), None) | (None, Some(limit)) => limit,
        (Some(objects), Some(bytes)) => format!("{objects} and {bytes}"),
    }
}
