//! `trellis bucket`.

pub(super) mod access;
mod configuration;
pub(super) mod consistency;
pub(super) mod create;
mod delete;
mod items;
mod lifecycle;
pub(super) mod quota;
mod redundancy;
mod restore;
mod split;
mod usage;
pub(super) mod versioning;

use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::json;
use trellis_admin::{
    BucketAccess, BucketConfiguration, BucketReport, BucketSummary, ListedBucket, NewAlias, NewRight, RightSummary,
    routes,
};
use trellis_s3api::bucket::EVERYONE;
use trellis_s3api::settings::exposure::PublicThrough;
use trellis_store::{RightChange, ShardReport};

use super::names::Names;
use super::terminal::admin::AdminArgs;
use super::terminal::output::{fields, note, table, utc_time};
use super::{CliResult, shards};

/// Manage buckets, their permissions, versions and shards.
#[derive(Debug, Subcommand)]
pub(super) enum Bucket {
    List(List),
    Show(Show),
    Create(create::Create),
    Allow(Allow),
    Deny(Deny),
    Alias(Alias),
    Quota(quota::Quota),
    Consistency(consistency::ReadModes),
    Redundancy(redundancy::Redundancy),
    Versioning(versioning::Versioning),
    Lock(versioning::Lock),
    Restore(restore::Restore),
    ConfirmLifecycle(lifecycle::Confirm),
    Split(split::Split),
    Merge(split::Merge),
    DeleteItems(items::DeleteAll),
    Delete(delete::Delete),
}

/// List all buckets with their usage. `~` marks an approximate value, and `?` an unknown one.
///
/// OBJECTS counts current objects, NONCURRENT their older versions, and ITEMS the K2V items. SIZE includes all three.
/// QUOTA is the higher of the percentages that the bucket uses of its size limit and its object limit.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis bucket list --data /var/lib/trellis --json")]
pub(super) struct List {
    #[command(flatten)]
    admin: AdminArgs,
}

/// Show who can use a bucket and why, its usage, all its settings, and its shards if it has been split.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis bucket show photos")]
pub(super) struct Show {
    /// The name of the bucket.
    name: String,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Grant an access key, or everyone, access to a bucket.
///
/// Other nodes apply the change within `limits.metadata_cache_ttl_ms` (2 seconds by default).
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis bucket allow photos --key anna --write   anna can read, list, write and delete
  trellis bucket allow photos --everyone --read    objects can be read without a signature
  trellis bucket allow photos --key anna --owner   anna becomes the owner; the previous owner keeps write access")]
pub(super) struct Allow {
    /// The bucket.
    name: String,
    #[command(flatten)]
    grantee: Grantee,
    #[command(flatten)]
    permissions: Permissions,
    /// Remove the bucket's public access block first. Public policies and ACLs then take effect again.
    #[arg(long, conflicts_with_all = ["key", "write", "owner"])]
    unblock_public_access: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Revoke access to a bucket from an access key, or from everyone.
///
/// With `--key`, the command removes the grant, and warns about access that remains, such as through a policy, a role or the
/// ACL of an object.
/// With `--everyone`, the command fails if a policy or an ACL keeps the bucket public, and names the cause. Other
/// nodes apply the change within `limits.metadata_cache_ttl_ms` (2 seconds by default).
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis bucket deny photos --key anna           revoke anna's permission
  trellis bucket deny photos --key anna --write   anna can still read and list
  trellis bucket deny photos --everyone           make the bucket private")]
pub(super) struct Deny {
    /// The bucket.
    name: String,
    #[command(flatten)]
    grantee: Grantee,
    /// Revoke only the permission to write and delete.
    #[arg(long)]
    write: bool,
    /// Also turn on the bucket's public access block, which overrides public policies and ACLs, and rejects new ones.
    #[arg(long, conflicts_with_all = ["key", "write"])]
    block_public_access: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Grantee {
    /// The ID or name of the access key.
    #[arg(long)]
    key: Option<String>,
    /// Everyone, including anonymous users. They can read objects by key, but cannot list the bucket.
    #[arg(long)]
    everyone: bool,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
struct Permissions {
    /// Allow reading and listing objects.
    #[arg(long)]
    read: bool,
    /// Allow reading, listing, writing and deleting objects, but not deleting versions or removing legal holds.
    #[arg(long)]
    write: bool,
    /// Transfer ownership. Keys that the previous owner created are suspended; see `trellis key detach`.
    #[arg(long)]
    owner: bool,
}

/// Add or remove an alias: another name of the bucket for S3 clients and for its website.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis bucket alias photos www.example.org
  trellis bucket alias photos www.example.org --remove")]
pub(super) struct Alias {
    /// The bucket.
    name: String,
    /// The alias.
    alias: String,
    /// Remove the alias.
    #[arg(long)]
    remove: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

impl Bucket {
    pub(super) fn run(self) -> CliResult {
        match self {
            Bucket::List(command) => command.run(),
            Bucket::Show(command) => command.run(),
            Bucket::Create(command) => command.run(),
            Bucket::Allow(command) => command.run(),
            Bucket::Deny(command) => command.run(),
            Bucket::Alias(command) => command.run(),
            Bucket::Quota(command) => command.run(),
            Bucket::Consistency(command) => command.run(),
            Bucket::Redundancy(command) => command.run(),
            Bucket::Versioning(command) => command.run(),
            Bucket::Lock(command) => command.run(),
            Bucket::Restore(command) => command.run(),
            Bucket::ConfirmLifecycle(command) => command.run(),
            Bucket::Split(command) => command.run(),
            Bucket::Merge(command) => command.run(),
            Bucket::DeleteItems(command) => command.run(),
            Bucket::Delete(command) => command.run(),
        }
    }
}

impl List {
    fn run(self) -> CliResult {
        let admin = self.admin;
        admin.with_node(async |mut node| {
            let buckets = node.send(routes::ListBuckets).await?;
            admin.print(&buckets, |buckets| match buckets.as_slice() {
                [] => "There are no buckets.".to_owned(),
                buckets => {
                    let row = |ListedBucket { summary: bucket, counts, .. }: &ListedBucket| {
                        let created = utc_time(bucket.created_ms);
                        let names = [std::slice::from_ref(&bucket.name), &bucket.aliases].concat().join(", ");
                        let [objects, versions, items] = usage::columns(bucket, *counts);
                        [
                            names,
                            owner(bucket).to_owned(),
                            created,
                            objects,
                            versions,
                            items,
                            usage::size(bucket),
                            usage::quota(bucket),
                            other_permissions(bucket),
                        ]
                    };
                    let header =
                        ["BUCKET", "OWNER", "CREATED", "OBJECTS", "NONCURRENT", "ITEMS", "SIZE", "QUOTA", "OTHERS"];
                    table(header, buckets.iter().map(row))
                }
            })
        })
    }
}

impl Show {
    fn run(self) -> CliResult {
        let Show { name, admin } = self;
        admin.with_node(async |mut node| {
            let bucket = node.send(routes::GetBucket { bucket: path_segment(&name)? }).await?;
            warn_about_policy(&name, &bucket.policy_warnings);
            let configuration = node.send(routes::GetConfiguration { bucket: &name }).await?;
            let (sharding, nodes) = if bucket.is_sharded {
                (Some(node.send(routes::GetShards { bucket: &name }).await?), node.send(routes::ListNodes).await?)
            } else {
                (None, Vec::new())
            };
            let output = ShowOutput {
                bucket,
                access: access::read(&mut node, &name).await?,
                configuration,
                shards: sharding.map(|sharding| ShardOutput { sharding }),
            };
            admin.print(&output, |output| {
                let mut text = details(&output.bucket);
                text += &configuration::sections(&output.configuration);
                text += &access::section(&output.access);
                if let Some(ShardOutput { sharding }) = &output.shards {
                    text += &format!("\n\n{}", shards::report(sharding, &Names::of(&nodes)));
                }
                text
            })
        })
    }
}

/// The output of `trellis bucket show`.
#[derive(Serialize)]
struct ShowOutput {
    #[serde(flatten)]
    bucket: BucketReport,
    access: BucketAccess,
    configuration: BucketConfiguration,
    #[serde(flatten)]
    shards: Option<ShardOutput>,
}

/// The part of that output that only a bucket with several shards has.
#[derive(Serialize)]
struct ShardOutput {
    sharding: ShardReport,
}

fn details(bucket: &BucketReport) -> String {
    let BucketReport { summary, settings, policy_keys, .. } = bucket;
    let status = bucket.versioning.versioning.map(|status| format!("versioning is {status}"));
    let lock =
        bucket.versioning.object_lock.map(|lock| format!("Object Lock is enabled, {}", versioning::retention(lock)));
    let in_policy: Vec<&str> = policy_keys.iter().map(|key| key_label(&key.key, &key.name)).collect();
    let named_in_policy = match in_policy.as_slice() {
        [] => String::new(),
        keys => format!("names {}", keys.join(", ")),
    };
    let addressing = summary.content_addressing.map(create::content_addressing);
    let other_keys = summary.rights.iter().map(|right| (&right.key, &right.name));
    let keys = [(&summary.owner, &summary.owner_name)].into_iter().chain(other_keys);
    let disabled_keys = keys.filter(|(id, _)| bucket.disabled_keys.contains(id));
    let disabled_keys: Vec<&str> = disabled_keys.map(|(id, name)| key_label(id, name)).collect();
    fields([
        ("bucket", summary.name.clone()),
        ("owner", owner(summary).to_owned()),
        ("created", utc_time(summary.created_ms)),
        ("aliases", summary.aliases.join(", ")),
        ("others", other_permissions(summary)),
        ("disabled", disabled_keys.join(", ")),
        ("public", public_causes(summary)),
        ("objects", usage::objects(summary, bucket.counts)),
        ("size", usage::size(summary)),
        ("storage", redundancy::summary(bucket)),
        ("uploads", usage::uploads(summary)),
        ("quota", quota::format_quota(&summary.quota)),
        ("keys", addressing.unwrap_or_default().to_owned()),
        ("reads", consistency::summary(&summary.consistency)),
        ("versions", status.unwrap_or_default()),
        ("lock", lock.unwrap_or_default()),
        ("settings", settings.join(", ")),
        ("policy", named_in_policy),
    ])
}

/// Prints the warnings about the policy of a bucket to the standard error.
pub(super) fn warn_about_policy(bucket: &str, warnings: &[String]) {
    for warning in warnings {
        note(format!("warning: policy of bucket {bucket}: {warning}"));
    }
}

/// The settings that make a bucket public.
fn public_causes(bucket: &BucketSummary) -> String {
    let causes = bucket.public_through.iter().map(|cause| match cause {
        PublicThrough::Permission => "the read permission for everyone",
        PublicThrough::Policy => "the policy",
        PublicThrough::Acl => "the bucket ACL",
    });
    match causes.collect::<Vec<_>>().as_slice() {
        [] if bucket.blocks_public_access => "blocked".to_owned(),
        [] => String::new(),
        causes => format!("through {}", causes.join(", ")),
    }
}

impl Allow {
    fn run(self) -> CliResult {
        let change = match self.permissions {
            Permissions { owner: true, .. } => RightChange::Own,
            Permissions { write: true, .. } => RightChange::AllowWrite,
            Permissions { .. } => RightChange::AllowRead,
        };
        let block = self.unblock_public_access.then_some(PublicAccessBlock::Off);
        change_permission(&self.admin, &self.name, self.grantee, change, block)
    }
}

impl Deny {
    fn run(self) -> CliResult {
        let change = if self.write { RightChange::DenyWrite } else { RightChange::DenyAll };
        let block = self.block_public_access.then_some(PublicAccessBlock::On);
        change_permission(&self.admin, &self.name, self.grantee, change, block)
    }
}

/// The new state of a bucket's public access block.
#[derive(Debug, Clone, Copy)]
enum PublicAccessBlock {
    On,
    Off,
}

fn change_permission(
    admin: &AdminArgs,
    name: &str,
    grantee: Grantee,
    change: RightChange,
    block: Option<PublicAccessBlock>,
) -> CliResult {
    let key = grantee.key.unwrap_or_else(|| EVERYONE.to_owned());
    admin.with_node(async |mut node| {
        let bucket = path_segment(name)?;
        match block {
            Some(PublicAccessBlock::On) => _ = node.send(routes::BlockPublicAccess { bucket }).await?,
            Some(PublicAccessBlock::Off) => _ = node.send(routes::UnblockPublicAccess { bucket }).await?,
            None => {}
        }
        let request = NewRight { key, change };
        let bucket = node.call(routes::SetBucketRights { bucket }, &request).await?;
        let mut others = vec![other_permissions(&bucket)];
        let report = access::review(&mut node, name, &request).await?;
        others.extend(access::without_grant(&report));
        if report.search_timed_out {
            others.push("possibly keys in the ACLs of objects".to_owned());
        }
        others.retain(|text| !text.is_empty());
        admin.print(&bucket, |bucket| match others.join(", ") {
            others if others.is_empty() => {
                format!("{} belongs to {}; no other key has a permission", bucket.name, owner(bucket))
            }
            others => format!("{} belongs to {}; others: {others}", bucket.name, owner(bucket)),
        })
    })
}

/// The name of an access key, or its ID if it has no name.
fn key_label<'a>(key: &'a str, name: &'a str) -> &'a str {
    match name {
        "" => key,
        name => name,
    }
}

fn owner(bucket: &BucketSummary) -> &str {
    key_label(&bucket.owner, &bucket.owner_name)
}

/// Describes the permissions of everyone except the owner.
fn other_permissions(bucket: &BucketSummary) -> String {
    let describe = |permission: &RightSummary| {
        if permission.writes {
            format!("{} writes", key_label(&permission.key, &permission.name))
        } else {
            format!("{} reads", key_label(&permission.key, &permission.name))
        }
    };
    let everyone = bucket.is_public.then(|| "everyone (public)".to_owned());
    let grantees: Vec<String> = everyone.into_iter().chain(bucket.rights.iter().map(describe)).collect();
    grantees.join(", ")
}

impl Alias {
    fn run(self) -> CliResult {
        let Alias { name, alias, remove, admin } = self;
        admin.with_node(async |mut node| {
            let bucket = path_segment(&name)?;
            if remove {
                node.send(routes::RemoveAlias { bucket, alias: path_segment(&alias)? }).await?;
                return admin.print(&json!({ "removed": alias }), |_| format!("removed alias {alias}"));
            }
            let alias = node.call(routes::AddAlias { bucket }, &NewAlias { alias }).await?;
            admin.print(&alias, |new| format!("added alias {} to bucket {name}", new.alias))
        })
    }
}

/// Checks that a bucket name can be used in a URL path without encoding, as every valid name can.
pub(super) fn path_segment(name: &str) -> Result<&str, BadName> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    if !name.is_empty() && name.bytes().all(is_plain) { Ok(name) } else { Err(BadName(name.to_owned())) }
}

/// A string that cannot be a bucket name.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not a valid bucket name; use only letters, digits, dots and hyphens")]
pub(super) struct BadName(String);
