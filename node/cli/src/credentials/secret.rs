//! `trellis encryption-key`. The admin API and the store call these keys *secrets*.

use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::json;
use trellis_admin::{NewSecret, Request, routes};
use trellis_store::SecretSummary;

use crate::CliResult;
use crate::terminal::admin::AdminArgs;
use crate::terminal::output::{note, table, utc_time};

/// Manage the keys for server-side encryption: the default key (SSE-S3) and named keys (SSE-KMS).
#[derive(Debug, Subcommand)]
pub(crate) enum Secret {
    Create(Create),
    List(List),
    Rotate(Rotate),
    Delete(Delete),
}

/// Create an encryption key that requests and bucket defaults can refer to.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  trellis encryption-key create office
  aws s3 cp letter.pdf s3://documents/ --sse aws:kms --sse-kms-key-id office")]
pub(crate) struct Create {
    /// Name of the key: up to 64 letters, digits, dots, hyphens and underscores.
    name: String,
    #[command(flatten)]
    admin: AdminArgs,
}

/// List the encryption keys.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis encryption-key list --data /var/lib/trellis")]
pub(crate) struct List {
    #[command(flatten)]
    admin: AdminArgs,
}

/// Create a new version of an encryption key for new objects. Existing objects stay readable and are not re-encrypted.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis encryption-key rotate default
  trellis encryption-key rotate office")]
pub(crate) struct Rotate {
    /// Name of the key, as shown by `trellis encryption-key list`.
    name: String,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Delete an encryption key. The cluster can no longer read the objects that are encrypted with it.
///
/// The objects themselves are not deleted, and this is not a secure erase: the key, encrypted with the cluster secret, stays in
/// each node's commit log until compaction removes it, and in backups and snapshots of the data directories. Anyone who has
/// such a copy and the cluster secret can still decrypt the objects.
///
/// The command fails, and the key stays usable, if a version with a legal hold or an unexpired retention period is encrypted with it.
///
/// The command takes about 10 seconds, because it first stops all writes that use the key, and longer if buckets with Object Lock
/// have many versions. If it is interrupted, run it again.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis encryption-key delete office --yes-lose-data")]
pub(crate) struct Delete {
    /// Name of the key, as shown by `trellis encryption-key list`.
    name: String,
    /// Confirm that all objects encrypted with this key become unreadable.
    #[arg(long, required = true)]
    yes_lose_data: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

impl Secret {
    pub(crate) fn run(self) -> CliResult {
        match self {
            Secret::Create(command) => command.run(),
            Secret::List(command) => command.run(),
            Secret::Rotate(command) => command.run(),
            Secret::Delete(command) => command.run(),
        }
    }
}

impl Create {
    fn run(self) -> CliResult {
        let Create { name, admin } = self;
        let request = NewSecret { name };
        admin.with_node(async |mut node| {
            let created = node.call(routes::CreateEncryptionKey, &request).await?;
            admin.print(&created, |created| format!("created encryption key {}", created.name))
        })
    }
}

impl List {
    fn run(self) -> CliResult {
        let admin = self.admin;
        admin.with_node(async |mut node| {
            let secrets = node.send(routes::ListEncryptionKeys).await?;
            admin.print(&secrets, |secrets| {
                let row = |secret: &SecretSummary| {
                    let created = secret.created_ms.map_or_else(|| "with the cluster".to_owned(), utc_time);
                    let rotated = if secret.is_being_deleted {
                        "being deleted".to_owned()
                    } else {
                        secret.rotated_ms.map_or_else(|| "never".to_owned(), utc_time)
                    };
                    [secret.name.clone(), secret.version.to_string(), created, rotated]
                };
                table(["KEY", "VERSION", "CREATED", "ROTATED"], secrets.iter().map(row))
            })
        })
    }
}

impl Rotate {
    fn run(self) -> CliResult {
        let Rotate { name, admin } = self;
        admin.with_node(async |mut node| {
            let rotated = node.send(routes::RotateEncryptionKey { secret: &name }).await?;
            admin.print(&rotated, |rotated| {
                format!(
                    "added version {} of encryption key {}; other nodes use it for new objects once their caches expire",
                    rotated.version, rotated.name
                )
            })
        })
    }
}

/// The timeout for deleting a key. It is long because a deletion scans all buckets with Object Lock twice.
const DELETE_TIMEOUT: Duration = Duration::from_secs(6 * 3600);

impl Delete {
    fn run(self) -> CliResult {
        let Delete { name, admin, .. } = self;
        admin.with_node(async |mut node| {
            note("checking for locked versions and stopping writes that use the key; this takes at least 10 seconds");
            let request = Request::new(routes::DeleteEncryptionKey { secret: &name }, &()).within(DELETE_TIMEOUT);
            node.execute(&request).await?;
            admin.print(&json!({ "deleted": name }), |_| format!("deleted encryption key {name}"))
        })
    }
}
