//! Prints the report of effective access.

use trellis_admin::{BucketAccess, Client, ClientError, EffectiveAccess, KeyPermission, NewRight, routes};
use trellis_s3api::bucket::EVERYONE;
use trellis_store::RightChange;

use super::configuration::escape_controls;
use crate::terminal::admin::AdminArgs;
use crate::terminal::output::note;

/// Everyone who can use a bucket.
pub(super) async fn read(node: &mut Client, bucket: &str) -> Result<BucketAccess, ClientError> {
    node.send(routes::GetAccess { bucket }).await
}

/// Everyone who can use a bucket after a change of permissions. After a revocation, this includes the ACLs of objects, and
/// warns about the access that remains.
pub(super) async fn review(node: &mut Client, bucket: &str, change: &NewRight) -> Result<BucketAccess, ClientError> {
    let without_objects = read(node, bucket).await?;
    if !matches!(change.change, RightChange::DenyWrite | RightChange::DenyAll) {
        return Ok(without_objects);
    }
    // A revocation from everyone has searched the objects already.
    let report = if change.key == EVERYONE {
        without_objects.clone()
    } else {
        node.send(routes::GetAccessWithObjects { bucket }).await?
    };
    warn_about_remaining(&report, &without_objects, bucket, &change.key, change.change == RightChange::DenyWrite);
    Ok(report)
}

/// One line of the report. The owner of a bucket chooses parts of it, so control characters are escaped.
pub(crate) fn describe(access: &EffectiveAccess) -> String {
    let mut text = access.operations.join(", ");
    if !access.prefix.is_empty() {
        text += &format!(" under {}", access.prefix);
    }
    if access.partial {
        text += " (some requests)";
    }
    if let Some(role) = &access.through_role {
        text += &format!(" as the role {role}");
    }
    escape_controls(&format!("{text}: {}", access.source)).replace('\n', "\\n")
}

/// The section of `trellis bucket show`.
pub(super) fn section(report: &BucketAccess) -> String {
    let mut lines = Vec::new();
    for permission in &report.permissions {
        let kind = if permission.role { "the role " } else { "" };
        let verb = if permission.inactive { "(inactive) could" } else { "can" };
        let line = |access| format!("{kind}{} {verb} {}", permission.name, describe(access));
        lines.extend(permission.access.iter().map(line));
    }
    lines.sort();
    lines.extend(report.public.iter().map(|access| format!("everyone can {}", describe(access))));
    if !report.operators.is_empty() {
        lines.push(format!("operators can grant any access: {}", report.operators.join(", ")));
    }
    lines.extend(report.history_destroyers.as_deref().map(|names| match names {
        [] => "no key can destroy history".to_owned(),
        names => format!("keys that can destroy history, unless it is locked: {}", names.join(", ")),
    }));
    let verb = if report.public_acls { "can" } else { "cannot" };
    lines.push(format!("objects {verb} be public through their own ACLs"));
    format!("\n\nAccess:\n  {}", lines.join("\n  "))
}

/// Describes the keys and roles that have access without a grant.
pub(super) fn without_grant(report: &BucketAccess) -> impl Iterator<Item = String> {
    let has_no_grant = |permission: &&KeyPermission| !permission.reads && !permission.writes;
    (report.permissions.iter().filter(has_no_grant))
        .filter(|permission| !permission.access.is_empty())
        .map(|permission| format!("{} (without a grant)", permission.name))
}

/// Warns about the access that a key, given by its ID or name, still has after a revocation. The access that
/// `without_objects` lacks comes from the ACLs or the ownership of individual objects.
fn warn_about_remaining(
    report: &BucketAccess,
    without_objects: &BucketAccess,
    bucket: &str,
    key: &str,
    only_writes: bool,
) {
    let named = |is_match: &dyn Fn(&KeyPermission) -> bool| report.permissions.iter().find(|other| is_match(other));
    let permission = named(&|other| other.key == key || other.name == key)
        .or_else(|| named(&|other| other.name == format!("{}/{key}", other.bucket)));
    let own = permission.into_iter().flat_map(|permission| &permission.access);
    let public = report.public.iter().map(|access| ("everyone", access));
    let name = permission.map_or(key, |permission| permission.name.as_str());
    let of_keys = without_objects.permissions.iter().flat_map(|permission| &permission.access);
    let through_bucket: Vec<&EffectiveAccess> = of_keys.chain(&without_objects.public).collect();
    let mut concerns_objects = report.search_timed_out;
    for (caller, access) in own.map(|access| (name, access)).chain(public) {
        if !only_writes || ["write", "delete", "manage"].iter().any(|operation| access.allows(operation)) {
            note(format!("warning: {caller} can still {}", describe(access)));
            concerns_objects |= !through_bucket.contains(&access);
        }
    }
    if report.search_timed_out {
        note(format!(
            "warning: {bucket} has too many objects to search all their ACLs, which may still give {name} access"
        ));
    }
    if concerns_objects {
        note(format!(
            "The owner of the bucket removes the grants of one object with `aws s3api put-object-acl --acl private`, with \
             `--version-id` for a noncurrent version. To remove all grants instead, including public ones and those of other keys, \
             disable ACLs:\n  aws s3api put-bucket-acl --bucket {bucket} --acl private\n  aws s3api \
             put-bucket-ownership-controls --bucket {bucket} --ownership-controls 'Rules=[{{ObjectOwnership=BucketOwnerEnforced}}]'"
        ));
    }
    if report.operators.iter().any(|operator| operator == name) {
        note(format!("warning: {name} has operator access, with which it can restore the grant"));
    }
}

/// Warns if the writers of a bucket can avoid its quota.
pub(crate) async fn warn_about_quota(admin: &AdminArgs, node: &mut Client, bucket: &str) -> Result<(), ClientError> {
    let report = read(node, bucket).await?;
    if !report.bucket_creators.is_empty() {
        note(format!(
            "warning: {} can create other buckets, which the quota of {bucket} does not limit; run `trellis key deny KEY \
             --create-buckets{}`, and remove s3:CreateBucket from the key's policies",
            report.bucket_creators.join(", "),
            admin.options()
        ));
    }
    Ok(())
}
