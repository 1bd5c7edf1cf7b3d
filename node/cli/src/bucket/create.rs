//! `trellis bucket create`.

use clap::Args;
use trellis_admin::{NewBucket, ObjectLock, VersioningStatus, routes};
use trellis_s3api::settings::consistency::ContentAddressing;

use super::{owner, versioning};
use crate::CliResult;
use crate::terminal::admin::AdminArgs;

/// Create a bucket for an access key.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis bucket create photos --owner TK0123456789ABCDEF01
  trellis bucket create blobs --owner builds --content-addressed --allow-delete")]
pub(crate) struct Create {
    /// The name of the bucket: 3 to 63 characters of a-z, 0-9, dot and hyphen.
    name: String,
    /// The ID or name of the access key that will own the bucket.
    #[arg(long, value_name = "KEY")]
    owner: String,
    /// Enable versioning.
    #[arg(long)]
    versioning: bool,
    /// Permanently enable Object Lock and versioning. Set a default retention with `trellis bucket lock`.
    #[arg(long)]
    object_lock: bool,
    /// Require every key to end in the SHA-256 of its object, and serve reads from the nearest replica. Objects cannot be
    /// deleted without `--allow-delete`. This cannot be changed later.
    #[arg(long, conflicts_with_all = ["versioning", "object_lock"])]
    content_addressed: bool,
    /// Allow clients and lifecycle rules to delete objects from the content-addressed bucket. This cannot be changed later.
    #[arg(long, requires = "content_addressed", conflicts_with_all = ["versioning", "object_lock"])]
    allow_delete: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

impl Create {
    pub(super) fn run(self) -> CliResult {
        let request = NewBucket {
            name: self.name,
            owner: self.owner,
            content_addressed: self.content_addressed,
            allow_delete: self.allow_delete,
        };
        self.admin.with_node(async |mut node| {
            let bucket = node.call(routes::CreateBucket, &request).await?;
            let name = &bucket.name;
            let options = &self.admin.options();
            let partial_failure = |command| {
                move |error| {
                    format!("bucket {name} was created without versioning: {error}\nTo finish, run: trellis bucket {command} {name} enable{options}")
                }
            };
            let mut features = String::new();
            if self.object_lock {
                let enabled = versioning::set_lock(&mut node, name, ObjectLock::default()).await;
                enabled.map_err(partial_failure("lock"))?;
                features += ", with versioning and Object Lock";
            } else if self.versioning {
                let enabled = versioning::set_versioning(&mut node, name, VersioningStatus::Enabled).await;
                enabled.map_err(partial_failure("versioning"))?;
                features += ", with versioning";
            } else if let Some(addressing) = bucket.content_addressing {
                features = format!(", {}", content_addressing(addressing));
            }
            self.admin.print(&bucket, |bucket| format!("created bucket {name} for {}{features}", owner(bucket)))
        })
    }
}

/// Describes a content-addressed bucket.
pub(crate) fn content_addressing(addressing: ContentAddressing) -> &'static str {
    if addressing.allow_delete {
        "content-addressed (SHA-256); objects can be deleted"
    } else {
        "content-addressed (SHA-256); objects cannot be deleted"
    }
}
