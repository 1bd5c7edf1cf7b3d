//! The steps that a restore takes only if its target is the node on this machine.

use std::io::{IsTerminal, stdin};

use trellis_admin::{BucketSummary, ListedBucket, NewBucket, routes};
use trellis_mirror::backup::{Backup, Journal, Mark, RecordedBucket, Restore};

use super::{is_temporary_key, keys, local};
use crate::CliResult;
use crate::terminal::confirm::require_confirmation;
use crate::terminal::output::{note, short_id};

/// Names the node. Unless `is_confirmed`, asks before a restore into a cluster that is not known to be empty, or into existing
/// buckets among `without_settings`, which are those whose permissions the restore leaves as they are. On a
/// terminal, it also asks before a restore that `omits_keys` fills an empty cluster.
pub(super) async fn confirm(
    is_confirmed: bool,
    overwrites: bool,
    omits_keys: bool,
    without_settings: &[RecordedBucket],
) -> CliResult {
    let mut node = local::connect().await?;
    let status = node.send(routes::GetBriefStatus).await?;
    let this_node = status.nodes.iter().find(|node| node.id == status.id);
    let zone = this_node.filter(|node| !node.zone.is_empty());
    let zone = zone.map(|node| format!(" in zone {}", node.zone)).unwrap_or_default();
    note(format!("The target is this node, {}{zone}, with its data in {}.", short_id(&status.id), status.data_dir));
    if is_confirmed {
        return Ok(());
    }
    let buckets = node.send(routes::ListBuckets).await?;
    let is_empty = |bucket: &ListedBucket| {
        keys::is_empty(&bucket.summary) && bucket.counts.is_some_and(|counts| counts.items == 0)
    };
    let question = if overwrites {
        "Its cluster has objects. Restore into it, and replace those that have changed?"
    } else {
        "Its cluster has objects. Restore the missing ones into it?"
    };
    if !buckets.iter().all(is_empty) {
        return require_confirmation(question, "nothing was restored, because the cluster has objects");
    }
    if omits_keys && stdin().is_terminal() {
        note("The snapshot also has the access keys, policies and permissions, which only --settings restores.");
        require_confirmation(
            "Continue without them, so that applications need new credentials?",
            "nothing was restored; add --settings to restore the access keys too",
        )?;
    }
    // A first start can have made a bucket public, or given it to another key than the snapshot does.
    let names = without_settings.iter().map(|bucket| bucket.name.as_str());
    let exists = |name: &&str| buckets.iter().any(|bucket| has_name(&bucket.summary, name));
    let existing: Vec<&str> = names.filter(exists).collect();
    if existing.is_empty() {
        return Ok(());
    }
    note(format!(
        "These buckets already exist, and keep their current owners and any public access: {}. On a new node, restore with \
         --settings and without --only, so that the buckets get the permissions of the snapshot.",
        existing.join(", ")
    ));
    require_confirmation(
        "Restore into them with their current permissions?",
        "nothing was restored, because the existing buckets could expose private objects",
    )
}

fn has_name(bucket: &BucketSummary, name: &str) -> bool {
    bucket.name == name || bucket.aliases.iter().any(|alias| alias == name)
}

/// Creates the buckets that the cluster is missing, because they would otherwise belong to the temporary key.
pub(super) async fn create_buckets(backup: &Backup, restore: &Restore, journal: &Journal) -> CliResult {
    let mut node = local::connect().await?;
    let existing = keys::list_buckets(&mut node).await?;
    let owners = keys::list_keys(&mut node).await?;
    for bucket in restore.recorded_buckets() {
        let name = bucket.name;
        if existing.iter().any(|other| has_name(other, &name)) {
            continue;
        }
        // Only the ID counts, because any other key can have the owner's name.
        let can_own =
            |id: &String| !is_temporary_key(id) && owners.iter().any(|key| key.id == *id && key.parent.is_none());
        let owner = match bucket.owner.filter(can_own) {
            Some(owner) => owner,
            None => keys::create_owner(&mut node, &name, backup).await?,
        };
        journal.insert(Mark::Created(&name));
        let request = NewBucket {
            name,
            owner,
            content_addressed: bucket.content_addressing.is_some(),
            allow_delete: bucket.content_addressing.is_some_and(|addressing| addressing.allow_delete),
        };
        let created = node.call(routes::CreateBucket, &request).await;
        created.map_err(|error| format!("cannot create the bucket {}: {error}", request.name))?;
    }
    Ok(())
}
