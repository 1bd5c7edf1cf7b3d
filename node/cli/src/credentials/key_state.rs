//! `trellis key show`, `disable` and `enable`.

use clap::Args;
use trellis_admin::{KeyDetails, KeyPermission, routes};
use trellis_store::{KeyReport, KeySummary};

use super::key::format_limits;
use super::policy::print_warnings;
use crate::CliResult;
use crate::bucket::access;
use crate::terminal::admin::AdminArgs;
use crate::terminal::output::{fields, note, utc_time};

/// Show the state of an access key, the buckets and roles that it can use and why, and the keys that it created.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis key show backups")]
pub(crate) struct Show {
    /// The ID or name of the key, as shown by `trellis key list`.
    id: String,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Reject all requests of an access key until it is enabled again. The key keeps its secret, buckets and permissions.
///
/// This includes its presigned URLs and upload forms, a user's access keys, and the keys that it created as a bucket owner. The command returns once no
/// node accepts the key, which takes `limits.metadata_cache_ttl_ms` (2 seconds by default). Public access, websites and
/// lifecycle rules of the key's buckets are not affected.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis key disable backups")]
pub(crate) struct Disable {
    /// The ID or name of the key, as shown by `trellis key list`.
    id: String,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Accept the requests of a disabled access key again, and those of the keys that were disabled with it.
///
/// If the secret has leaked, run `trellis key rotate` first.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis key enable backups")]
pub(crate) struct Enable {
    /// The ID or name of the key, as shown by `trellis key list`.
    id: String,
    #[command(flatten)]
    admin: AdminArgs,
}

impl Show {
    pub(super) fn run(self) -> CliResult {
        let Show { id, admin } = self;
        admin.with_node(async |mut node| {
            let key = node.send(routes::GetKey { key: &id }).await?;
            print_warnings(&key.warnings);
            admin.print(&key, details)
        })
    }
}

impl Disable {
    pub(super) fn run(self) -> CliResult {
        let Disable { id, admin } = self;
        admin.with_node(async |mut node| {
            let report = node.send(routes::DisableKey { key: &id }).await?;
            admin.print(&report, |report| format!("{} is disabled", label(&report.key)))?;
            let keys = node.send(routes::ListKeys).await?;
            let enabled_keys = || keys.iter().filter(|other| !other.disabled && !other.key.suspended);
            let principal = report.key.user.as_ref().unwrap_or(&report.key.id);
            let created_keys = enabled_keys().filter(|other| other.key.created_by.as_ref() == Some(principal));
            note_keys("These keys were created by this key, and keep working", created_keys);
            let is_operator = |id: &String| keys.iter().any(|other| other.key.id == *id && other.key.operator);
            if is_operator(principal) {
                note("Tokens keep working. If this key's secret leaked, review `trellis token list`.");
                let mut signers = enabled_keys().map(|other| &other.key).filter(|key| key.has_secret);
                if !signers.any(|key| is_operator(key.user.as_ref().unwrap_or(&key.id))) {
                    note(format!(
                        "No operator key is enabled now. Commands on a node still work; to manage the cluster in the console, run: \
                         trellis key create NAME --operator{}",
                        admin.options()
                    ));
                }
            }
            Ok(())
        })
    }
}

impl Enable {
    pub(super) fn run(self) -> CliResult {
        let Enable { id, admin } = self;
        admin.with_node(async |mut node| {
            let report = node.send(routes::EnableKey { key: &id }).await?;
            admin.print(&report, |KeyReport { key, disabled, .. }| match (&key.parent, disabled) {
                (Some(parent), true) => {
                    format!("{} stays disabled until its parent {parent} is enabled", label(key))
                }
                _ => format!("{} is enabled", label(key)),
            })?;
            let keys = node.send(routes::ListKeys).await?;
            let is_child = |other: &&KeyReport| other.key.parent.as_ref() == Some(&report.key.id);
            let children = keys.iter().filter(is_child).filter(|child| !child.disabled && !child.key.suspended);
            note_keys("The keys that this key created for its buckets work again", children);
            Ok(())
        })
    }
}

/// Prints a list of keys to the standard error, unless it is empty.
fn note_keys<'k>(introduction: &str, keys: impl Iterator<Item = &'k KeyReport>) {
    let labels: Vec<String> = keys.map(|report| label(&report.key)).collect();
    if !labels.is_empty() {
        note(format!("{introduction}: {}", labels.join(", ")));
    }
}

/// The name and the ID of a key.
fn label(key: &KeySummary) -> String {
    match key.qualified_name.as_ref().unwrap_or(&key.name) {
        name if name.is_empty() => key.id.clone(),
        name => format!("{name} ({})", key.id),
    }
}

fn state(report: &KeyReport) -> String {
    match report.disabled_ms {
        Some(since_ms) => format!("disabled since {}", utc_time(since_ms)),
        None if report.key.suspended && report.key.user.is_some() => {
            "suspended: its user is disabled, expired or deleted".to_owned()
        }
        None if report.key.suspended && report.inherits_from.is_some() => {
            "suspended: the key that it inherits from is disabled or deleted".to_owned()
        }
        None if report.key.suspended => "suspended: its parent is disabled or does not own the bucket".to_owned(),
        None => "enabled".to_owned(),
    }
}

fn details(details: &KeyDetails) -> String {
    let key = &details.report.key;
    let roles = [(key.operator, "operator"), (key.creates_buckets, "creates buckets")];
    let roles: Vec<&str> = roles.iter().filter(|(applies, _)| *applies).map(|(_, role)| *role).collect();
    let creator = key.created_by.as_ref().map(|creator| format!(" by {creator}"));
    let buckets: Vec<String> = details.permissions.iter().map(describe_permission).collect();
    let describe_created = |report: &KeyReport| {
        let created = utc_time(report.key.created_ms);
        format!("{}, created {created}, {}", label(&report.key), state(report))
    };
    let created_keys: Vec<String> = details.created_keys.iter().map(describe_created).collect();
    let access_keys: Vec<String> = details.access_keys.iter().map(describe_created).collect();
    let inline = details.inline_policies.iter().map(|name| format!("{name} (inline)"));
    let policies: Vec<String> = details.report.policies.iter().cloned().chain(inline).collect();
    let describe_role = |role: &KeyReport| label(&role.key) + if role.key.operator { ", operator" } else { "" };
    let assumable: Vec<String> = details.assumable_roles.iter().map(describe_role).collect();
    fields([
        ("key", key.id.clone()),
        ("name", key.qualified_name.as_ref().unwrap_or(&key.name).clone()),
        ("state", state(&details.report)),
        ("created", utc_time(key.created_ms) + &creator.unwrap_or_default()),
        ("expires", key.ends_ms.map_or_else(|| "never".to_owned(), utc_time)),
        ("roles", roles.join(", ")),
        ("limits", if key.user.is_some() { String::new() } else { format_limits(&key.rate) }),
        ("user", key.user.clone().unwrap_or_default()),
        ("secret", if key.has_secret { "" } else { "none" }.to_owned()),
        ("signers", access_keys.join("\n")),
        ("parent", key.parent.clone().unwrap_or_default()),
        ("policies", policies.join(", ")),
        ("groups", details.report.groups.join(", ")),
        ("inherits", details.report.inherits_from.clone().unwrap_or_default()),
        ("policy limit", details.limit.as_deref().unwrap_or_default().trim().to_owned()),
        ("assumes", assumable.join("\n")),
        ("buckets", buckets.join("\n")),
        ("keys", created_keys.join("\n")),
    ])
}

fn describe_permission(permission: &KeyPermission) -> String {
    let parts = [
        (permission.owns, "owner"),
        (permission.reads && !permission.owns, "read"),
        (permission.writes && !permission.owns, "write"),
        (permission.in_policy, "named in the policy"),
    ];
    let parts: Vec<&str> = parts.iter().filter(|(applies, _)| *applies).map(|(_, part)| *part).collect();
    let grant = if parts.is_empty() { "no grant".to_owned() } else { parts.join(", ") };
    let mut lines = vec![format!("{}: {grant}", permission.bucket)];
    lines.extend(permission.access.iter().map(access::describe));
    lines.join("\n  can ")
}
