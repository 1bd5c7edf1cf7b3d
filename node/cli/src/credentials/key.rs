//! `trellis key`.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use serde_json::json;
use trellis_admin::{KeySecret, NewImportedKey, NewKeyEnd, NewKeyName, NewKeyRights, routes};
use trellis_env::size::{format_bytes, parse_bytes};
use trellis_env::units::parse_rate;
use trellis_s3api::bucket::Rate;
use trellis_store::{KeyReport, KeySummary};

use super::key_policies::{Check, Inherit, Restrict};
use super::key_state::{Disable, Enable, Show};
use crate::CliResult;
use crate::terminal::admin::{AdminArgs, seconds};
use crate::terminal::input::read_line;
use crate::terminal::output::{note, table, utc_time};

/// Manage access keys.
#[derive(Debug, Subcommand)]
pub(crate) enum Key {
    Create(Create),
    Import(Import),
    List(List),
    Show(Show),
    Disable(Disable),
    Enable(Enable),
    Allow(Allow),
    Deny(Deny),
    Check(Check),
    Inherit(Inherit),
    Restrict(Restrict),
    Rotate(Rotate),
    Expire(Expire),
    Limit(Limit),
    Detach(Detach),
    Delete(Delete),
}

/// Create an access key. Its secret is shown only once.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis key create backups
  trellis key create backups --data /var/lib/trellis --json
  trellis key create anna --no-buckets               grant access with `trellis bucket allow`
  trellis key create me --operator                   full access to the console")]
pub(crate) struct Create {
    /// A name for the key. Other commands accept it in place of the ID.
    #[arg(default_value = "")]
    name: String,
    /// Do not allow the key to create buckets.
    #[arg(long)]
    no_buckets: bool,
    /// Make the key an operator, with full access to the console and the admin API.
    #[arg(long)]
    operator: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Import an access key from another S3 service, so that clients can keep their credentials.
///
/// The secret is read from standard input because other users can see command-line arguments.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis key import GK31c2f218a2e44f485b94239e photos <secret.txt
  printenv AWS_SECRET_ACCESS_KEY | trellis key import minioadmin")]
pub(crate) struct Import {
    /// The access key ID.
    #[arg(value_name = "KEY")]
    id: String,
    /// A name for the key. Other commands accept it in place of the ID.
    #[arg(default_value = "")]
    name: String,
    /// Do not allow the key to create buckets.
    #[arg(long)]
    no_buckets: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// List all access keys, without their secrets.
///
/// A key with a parent was created by a bucket owner. It is suspended while its parent does not own the bucket. A key of
/// a user has that user's permissions and limits.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis key list --data /var/lib/trellis")]
pub(crate) struct List {
    #[command(flatten)]
    admin: AdminArgs,
}

/// Allow an access key to create buckets, or make it an operator.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis key allow anna --create-buckets
  trellis key allow anna --operator                  full access to the console and the admin API")]
pub(crate) struct Allow {
    #[command(flatten)]
    change: PermissionChange,
}

/// Revoke the permission to create buckets, or the operator role. The key keeps its buckets.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis key deny anna --create-buckets --operator")]
pub(crate) struct Deny {
    #[command(flatten)]
    change: PermissionChange,
}

#[derive(Debug, Args)]
struct PermissionChange {
    /// The ID or name of the key, as shown by `trellis key list`.
    id: String,
    #[command(flatten)]
    permissions: Permissions,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
struct Permissions {
    /// The permission to create buckets.
    #[arg(long)]
    create_buckets: bool,
    /// Full access to the console and the admin API.
    #[arg(long)]
    operator: bool,
}

/// Replace the secret of an access key. The new secret is shown only once.
///
/// The old secret and its presigned URLs stop working; the key keeps its buckets. Other nodes apply the change within
/// `limits.metadata_cache_ttl_ms` (2 seconds by default). If the outcome is unknown, run the command again.
/// No `apply`, import or restore in this cluster brings the old secret back. The other access keys of a user keep working.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis key rotate TK0123456789ABCDEF01")]
pub(crate) struct Rotate {
    /// The ID or name of the key, as shown by `trellis key list`.
    id: String,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Set when an access key expires. An expired key is rejected, but keeps its buckets and can be extended.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis key expire anna --in 30d
  trellis key expire anna --in 12h
  trellis key expire anna --never")]
pub(crate) struct Expire {
    /// The ID or name of the key, as shown by `trellis key list`.
    id: String,
    #[command(flatten)]
    expiry: Expiry,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Expiry {
    /// Expire after this time, such as `90m`, `12h` or `30d`.
    #[arg(long = "in", value_name = "TIME", value_parser = seconds)]
    after: Option<u64>,
    /// Never expire.
    #[arg(long)]
    never: bool,
}

/// Set the rate limits of an access key, per node. Excess requests are delayed, or rejected with `503 SlowDown`.
///
/// A limit that is not specified reverts to the default of the node (`s3.key_requests_per_s`, `s3.key_bytes_per_s`). Other
/// nodes apply the change within `limits.metadata_cache_ttl_ms` (2 seconds by default).
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis key limit anna --requests 100 --bytes 10MB
  trellis key limit anna --requests none             unlimited, regardless of the default
  trellis key limit anna --default                   use the node's defaults")]
pub(crate) struct Limit {
    /// The ID or name of the key, as shown by `trellis key list`.
    id: String,
    #[command(flatten)]
    rate: NewRate,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
struct NewRate {
    /// Maximum requests per second, or `none`.
    #[arg(long, value_name = "COUNT", value_parser = parse_count)]
    requests: Option<u64>,
    /// Maximum bytes per second of uploads and downloads combined, such as 500kB or 10MiB, or `none`.
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    bytes: Option<u64>,
    /// Use the node's default limits.
    #[arg(long, conflicts_with_all = ["requests", "bytes"])]
    default: bool,
}

fn parse_count(text: &str) -> Result<u64, String> {
    let error = || "expected a number of requests, such as 100, or none".to_owned();
    match text {
        "none" => Ok(0),
        count => count.parse().ok().filter(|count| *count > 0).ok_or_else(error),
    }
}

fn parse_size(text: &str) -> Result<u64, String> {
    match text {
        "none" => Ok(0),
        size => parse_rate(size).or_else(|_| parse_bytes(size).map_err(|error| error.to_string())),
    }
}

/// Make a key that a bucket owner created independent of that owner.
///
/// Such a key works only in its bucket and only while its creator owns the bucket, and it shares the creator's expiry and rate
/// limit. A detached key has none of these restrictions, and its name is global. Its creator knows the secret: rotate it if needed.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis key detach photos/gallery")]
pub(crate) struct Detach {
    /// The ID or name of the key, as shown by `trellis key list`.
    id: String,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Delete an access key that owns no buckets, or a user with its access keys. To stop a key that owns buckets, use `trellis key disable`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis key delete TK0123456789ABCDEF01")]
pub(crate) struct Delete {
    /// The ID or name of the key, as shown by `trellis key list`.
    id: String,
    #[command(flatten)]
    admin: AdminArgs,
}

impl Key {
    pub(crate) fn run(self) -> CliResult {
        match self {
            Key::Create(command) => command.run(),
            Key::Import(command) => command.run(),
            Key::List(command) => command.run(),
            Key::Show(command) => command.run(),
            Key::Disable(command) => command.run(),
            Key::Enable(command) => command.run(),
            Key::Allow(command) => command.change.set(true),
            Key::Deny(command) => command.change.set(false),
            Key::Check(command) => command.run(),
            Key::Inherit(command) => command.run(),
            Key::Restrict(command) => command.run(),
            Key::Rotate(command) => command.run(),
            Key::Expire(command) => command.run(),
            Key::Limit(command) => command.run(),
            Key::Detach(command) => command.run(),
            Key::Delete(command) => command.run(),
        }
    }
}

impl Create {
    fn run(self) -> CliResult {
        let Create { name, no_buckets, operator, admin } = self;
        let request = NewKeyName { name, creates_buckets: !no_buckets, operator, ..NewKeyName::default() };
        admin.with_node(async |mut node| {
            let key = node.call(routes::CreateKey, &request).await?;
            print_secret(&admin, &key)
        })
    }
}

impl Import {
    fn run(self) -> CliResult {
        let Import { id, name, no_buckets, admin } = self;
        let request = NewImportedKey {
            id,
            secret: read_line("Secret access key:", "secret")?,
            key: NewKeyName { name, creates_buckets: !no_buckets, ..NewKeyName::default() },
        };
        admin.with_node(async |mut node| {
            let id = node.call(routes::ImportKey, &request).await?;
            admin.print(&json!({ "imported": id }), |_| format!("imported access key {id}"))
        })
    }
}

impl List {
    fn run(self) -> CliResult {
        let admin = self.admin;
        admin.with_node(async |mut node| {
            let keys = node.send(routes::ListKeys).await?;
            admin.print(&keys, |keys| match keys.as_slice() {
                [] => "There are no access keys. Create one with `trellis key create NAME`.".to_owned(),
                keys => {
                    let yes_or_no = |flag: bool| if flag { "yes" } else { "no" }.to_owned();
                    let by_id: BTreeMap<&String, &KeySummary> =
                        keys.iter().map(|report| (&report.key.id, &report.key)).collect();
                    let row = |report @ KeyReport { key, .. }: &KeyReport| {
                        let expiry = match (report.disabled, key.suspended) {
                            (true, _) => "disabled".to_owned(),
                            (false, true) => "suspended".to_owned(),
                            (false, false) => key.ends_ms.map_or_else(|| "never".to_owned(), utc_time),
                        };
                        let user = key.user.as_ref().and_then(|id| by_id.get(id).copied());
                        let principal = user.unwrap_or(key);
                        let created = utc_time(key.created_ms);
                        [
                            key.id.clone(),
                            created,
                            expiry,
                            yes_or_no(principal.creates_buckets),
                            yes_or_no(principal.operator),
                            format_limits(&principal.rate),
                            key.parent.clone().unwrap_or_else(|| "-".to_owned()),
                            listed_name(report, user),
                        ]
                    };
                    let header =
                        ["ACCESS KEY", "CREATED", "EXPIRES", "CREATES BUCKETS", "OPERATOR", "LIMITS", "PARENT", "NAME"];
                    table(header, keys.iter().map(row))
                }
            })
        })
    }
}

/// The name of a key in the list, with its kind. `user` is the user of an access key, if that user exists.
fn listed_name(report: &KeyReport, user: Option<&KeySummary>) -> String {
    let key = &report.key;
    let name = key.qualified_name.as_ref().unwrap_or(&key.name);
    if let Some(id) = &key.user {
        let name = user.map(|user| &user.name).filter(|name| !name.is_empty());
        format!("(key of {})", name.unwrap_or(id))
    } else if report.role {
        format!("{name} (role)")
    } else if key.has_secret {
        name.clone()
    } else {
        format!("{name} (no secret)")
    }
}

impl PermissionChange {
    fn set(self, allowed: bool) -> CliResult {
        let PermissionChange { id, permissions, admin } = self;
        let request = NewKeyRights {
            creates_buckets: permissions.create_buckets.then_some(allowed),
            operator: permissions.operator.then_some(allowed),
        };
        admin.with_node(async |mut node| {
            let key = node.call(routes::SetKeyRights { key: &id }, &request).await?;
            admin.print(&key, |key| {
                let creates = if key.creates_buckets { "may create buckets" } else { "may not create buckets" };
                let operates = if key.operator { "is an operator" } else { "is not an operator" };
                let parts = [request.creates_buckets.map(|_| creates), request.operator.map(|_| operates)];
                let parts: Vec<&str> = parts.into_iter().flatten().collect();
                format!("{} {}", key.id, parts.join(", and "))
            })
        })
    }
}

impl Rotate {
    fn run(self) -> CliResult {
        let Rotate { id, admin } = self;
        admin.with_node(async |mut node| {
            let keys = node.send(routes::ListKeys).await?;
            let key = node.send(routes::RotateKey { key: &id }).await?;
            let rotated = keys.iter().find(|report| report.key.id == key.id);
            if rotated.is_some_and(|report| report.role) {
                return admin.print(&key, |role| format!("revoked the sessions of the role {}", role.name));
            }
            if key.secret.is_empty() {
                admin.print(&key, |_| format!("the user {id} has no secret of its own, so there is none to show"))?;
            } else {
                print_secret(&admin, &key)?;
            }
            let principal = rotated.and_then(|report| report.key.user.as_ref()).unwrap_or(&key.id);
            let others = || keys.iter().map(|report| &report.key).filter(|other| other.id != key.id);
            let signs_as_user =
                |other: &&KeySummary| other.has_secret && other.user.as_ref().unwrap_or(&other.id) == principal;
            let user_keys: Vec<&str> = others().filter(signs_as_user).map(|other| other.id.as_str()).collect();
            if !user_keys.is_empty() {
                note(format!(
                    "These access keys of the user keep working; rotate each by its ID: {}",
                    user_keys.join(", ")
                ));
            }
            let created = others().filter(|other| other.created_by.as_ref() == Some(principal));
            let created: Vec<&str> = created.map(|other| other.id.as_str()).collect();
            if !created.is_empty() {
                let created = created.join(", ");
                note(format!(
                    "The keys that this key created keep working. If its secret leaked, review them: {created}"
                ));
            }
            Ok(())
        })
    }
}

impl Detach {
    fn run(self) -> CliResult {
        let Detach { id, admin } = self;
        admin.with_node(async |mut node| {
            let key = node.send(routes::DetachKey { key: &id }).await?;
            admin.print(&key, |key| format!("{} is an independent key", key.id))
        })
    }
}

impl Expire {
    fn run(self) -> CliResult {
        let Expire { id, expiry, admin } = self;
        admin.with_node(async |mut node| {
            let key = node.call(routes::SetKeyEnd { key: &id }, &NewKeyEnd { after_s: expiry.after }).await?;
            admin.print(&key, |key| match key.ends_ms {
                Some(ends_ms) => format!("{} expires on {}", key.id, utc_time(ends_ms)),
                None if key.parent.is_some() => format!("{} expires when its parent does", key.id),
                None if key.user.is_some() => format!("{} expires when its user does", key.id),
                None => format!("{} does not expire", key.id),
            })
        })
    }
}

impl Limit {
    fn run(self) -> CliResult {
        let Limit { id, rate, admin } = self;
        let NewRate { requests, bytes, .. } = rate;
        admin.with_node(async |mut node| {
            let key = node.call(routes::SetKeyRate { key: &id }, &Rate { requests, bytes }).await?;
            admin.print(&key, |key| format!("rate limit of {} on each node: {}", key.id, format_limits(&key.rate)))
        })
    }
}

/// Formats the rate limits of a key.
pub(super) fn format_limits(rate: &Rate) -> String {
    let requests = rate.requests.map(|requests| match requests {
        0 => "unlimited requests".to_owned(),
        _ => format!("{requests} requests/s"),
    });
    let bytes = rate.bytes.map(|bytes| match bytes {
        0 => "unlimited bytes".to_owned(),
        _ => format!("{}/s", format_bytes(bytes)),
    });
    match (requests, bytes) {
        (None, None) => "default".to_owned(),
        (Some(limit), None) | (None, Some(limit)) => limit,
        (Some(requests), Some(bytes)) => format!("{requests}, {bytes}"),
    }
}

impl Delete {
    fn run(self) -> CliResult {
        let Delete { id, admin } = self;
        admin.with_node(async |mut node| {
            node.send(routes::DeleteKey { key: &id }).await?;
            admin.print(&json!({ "deleted": id }), |_| format!("deleted access key {id}"))
        })
    }
}

fn print_secret(admin: &AdminArgs, key: &KeySecret) -> CliResult {
    admin.print(key, |key| {
        format!("access key  {}\nsecret      {}\n\nSave the secret now: it is not shown again.", key.id, key.secret)
    })
}
