//! `trellis repair lost`.

use clap::Args;
use trellis_admin::routes;
use trellis_cluster::{
    AffectedBucket, AffectedRange, LossReport, LostObject, LostVersion, NeededDisk, Reason, UnreadableObjects,
};

use crate::CliResult;
use crate::names::Names;
use crate::terminal::admin::AdminArgs;
use crate::terminal::output::note;

const INCOMPLETE: &str =
    "This report is incomplete, because the recovery from a forced layout is in progress; see `trellis status`.";

/// List the objects and incomplete multipart uploads that need a block which no node has, and the corrupt objects,
/// K2V items and other records of which no node has an intact copy. Reading them fails.
/// Objects that an unreachable node or a missing disk may have are listed separately, as unreadable.
/// After a forced layout, also list missing objects and the affected key ranges.
///
/// The command reads no data, and lists only what the nodes have detected. To detect all missing and corrupt data now, run
/// `trellis repair scrub --wait` on each node. `trellis repair compare --wait` is faster, but detects only missing data.
/// After a forced layout, the nodes check all objects, and `trellis status` shows the progress.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis repair lost --data /var/lib/trellis
  trellis repair lost --json | jq -r '.objects[] | [.bucket, .key] | @tsv'
  trellis repair lost --json | jq -r '.versions[] | [.bucket, .key, .version_id] | @tsv'")]
pub(crate) struct LostList {
    #[command(flatten)]
    admin: AdminArgs,
}

impl LostList {
    pub(super) fn run(self) -> CliResult {
        let admin = self.admin;
        admin.with_node(async |mut node| {
            let report = node.send(routes::GetLosses).await?;
            let status = node.send(routes::GetStatus).await?;
            admin.print(&report, |report| format_report(report, &Names::of(&status.nodes)))?;
            // A node finds its losses by a comparison, and reports them only if it responds.
            let unchecked = (status.copies)
                .count_partitions(|partition| partition.replicas.iter().any(|replica| replica.why != Reason::Lost));
            if unchecked > 0 {
                note(format!(
                    "warning: more data may be affected, because {unchecked} of {} partitions have replicas that are \
                     unreachable or not in sync; see `trellis status{}`",
                    status.copies.layout_partitions(),
                    admin.options()
                ));
            }
            Ok(())
        })
    }
}

fn format_report(report: &LossReport, names: &Names<'_>) -> String {
    let unreadable = format_unreadable(report, names);
    let corrupt = format_corrupt(report);
    let has_lost_blocks = !report.blocks.objects.is_empty() || report.blocks.more > 0;
    let shows_blocks = has_lost_blocks || unreadable.is_none() && corrupt.is_none();
    let sections = [
        shows_blocks.then(|| format_lost(report)),
        corrupt,
        unreadable,
        format_missing(report),
        format_affected(report),
        report.is_incomplete.then(|| INCOMPLETE.to_owned()),
    ];
    sections.into_iter().flatten().collect::<Vec<_>>().join("\n\n")
}

/// The objects and records that are not known to be lost.
fn format_unreadable(report: &LossReport, names: &Names<'_>) -> Option<String> {
    let mut lines = Vec::new();
    for group in &report.unreadable {
        lines.push(format!("Unreadable without {}:", holders(group, names)));
        let objects = &group.objects;
        lines.extend(objects.objects.iter().map(|object| format!("  {}", lost_object(object))));
        lines.extend((objects.more > 0).then(|| format!("  and about {} more", objects.more)));
    }
    let mut rows = report.corrupt.iter().filter(|row| !row.is_confirmed).peekable();
    if rows.peek().is_some() {
        lines.push("Unreadable, because they are corrupt on the reachable nodes:".to_owned());
        lines.extend(rows.map(|row| format!("  {} (an unreachable node may have a copy)", row.description)));
    }
    if lines.is_empty() {
        return None;
    }
    lines.push(
        "These are not known to be lost. Do not delete them, and keep the disks of those nodes. Start the node, even if it \
         was replaced, or mount the disk. Upgrade a replaced node before you start it, because 0.4.0 and earlier can \
         erase their data. If only its disk is readable, run `trellis repair import-blocks`. If that has failed too, see \
         docs/operate/disaster-recovery.md."
            .to_owned(),
    );
    Some(lines.join("\n"))
}

fn holders(group: &UnreadableObjects, names: &Names<'_>) -> String {
    let disk = |disk: &NeededDisk| match &disk.directory {
        Some(directory) => format!("disk {directory} of node {}", names.with_id(&disk.node)),
        None => format!("a disk of node {}", names.with_id(&disk.node)),
    };
    let nodes = group.nodes.iter().map(|id| format!("node {}", names.with_id(id)));
    Vec::from_iter(nodes.chain(group.disks.iter().map(disk))).join(" or ")
}

fn format_lost(report: &LossReport) -> String {
    let lost = &report.blocks;
    if lost.objects.is_empty() && lost.more == 0 {
        return "no objects with lost blocks are known. This command reads no data; to verify it, run `trellis repair \
                scrub --wait` on each node"
            .to_owned();
    }
    let mut lines = Vec::new();
    for objects in lost.objects.chunk_by(|first, second| key_of(first) == key_of(second)) {
        lines.extend(objects.iter().map(lost_object));
        lines.extend(versions_of(report, &objects[0]).iter().map(lost_version));
    }
    if lost.more > 0 {
        lines.push(format!(
            "and about {} more, which could not be examined now; repeat the command after you have handled the others",
            lost.more
        ));
    }
    lines.push(
        "\nFirst bring back any offline node or missing disk. That includes a node that was removed or replaced, but \
         upgrade it before you start it, because 0.4.0 and earlier can erase their data. If only its disk is readable, \
         or it was declared lost, run `trellis repair import-blocks`. That also finds intact files in a node's `damaged` \
         directory. Restore the objects from a backup, or delete them, \
         only if they are still listed then. For an incomplete multipart upload, upload the parts again, or abort it by \
         its upload ID."
            .to_owned(),
    );
    lines.push(
        "In a versioned bucket, the other versions of a key can be intact: do not overwrite or delete a key whose current \
         version is readable. Uploading an unencrypted version's content again, under any key, repairs it even if it is \
         locked. Otherwise, check that it is still unreadable, and delete it (`aws s3api delete-object --version-id`)."
            .to_owned(),
    );
    lines.join("\n")
}

fn format_corrupt(report: &LossReport) -> Option<String> {
    let mut rows = report.corrupt.iter().filter(|row| row.is_confirmed).peekable();
    rows.peek()?;
    let mut lines = vec!["Corrupt, without an intact copy:".to_owned()];
    lines.extend(rows.map(|row| format!("  {}", row.description)));
    if report.corrupt_is_truncated {
        lines.push("  and more, which will be listed once these are restored or deleted".to_owned());
    }
    lines.push(
        "If a node is offline, start it first. Upgrade a removed or replaced node before that, because 0.4.0 and earlier \
         can erase their data. Otherwise overwrite objects and items from a backup, or delete them; see \
         docs/operate/corrupt-files.md."
            .to_owned(),
    );
    Some(lines.join("\n"))
}

fn format_missing(report: &LossReport) -> Option<String> {
    if report.missing.is_empty() && !report.missing_is_truncated {
        return None;
    }
    let mut lines = vec!["These objects have blocks, but a forced layout has lost their metadata:".to_owned()];
    for object in &report.missing {
        lines.push(format!("  {:?} in {}", object.key, bucket(object.bucket.as_deref())));
    }
    if report.missing_is_truncated {
        lines.push("  and more, which will be listed once these are restored or deleted".to_owned());
    }
    lines.push(
        "Restore them from a backup, or delete their keys to accept the loss. An upload that was interrupted can appear here \
         too."
            .to_owned(),
    );
    Some(lines.join("\n"))
}

fn format_affected(report: &LossReport) -> Option<String> {
    let mut lines: Vec<String> = report.affected_buckets.iter().flat_map(affected_parts).collect();
    if !lines.is_empty() {
        let heading =
            "Compare these with a backup. Their partitions lost a majority, and not every loss leaves a trace:";
        lines.insert(0, heading.to_owned());
    }
    if report.may_lack_buckets {
        lines.push(
            "The list of buckets lost its majority too, or was restored, so entire buckets can be missing.".to_owned(),
        );
    }
    (!lines.is_empty()).then(|| lines.join("\n"))
}

fn affected_parts(affected: &AffectedBucket) -> Vec<String> {
    let items = affected.affects_items.then(|| "K2V items".to_owned());
    let parts = affected.ranges.iter().map(affected_range).chain(items);
    let bucket = bucket(affected.bucket.as_deref());
    let layout = affected.layout;
    parts.map(|part| format!("  {bucket}, layout {layout}: {part}")).collect()
}

fn affected_range(range: &AffectedRange) -> String {
    let keys = match (range.from.as_str(), &range.to) {
        ("", None) => "all keys".to_owned(),
        ("", Some(to)) => format!("keys before {to:?}"),
        (from, None) => format!("keys from {from:?}"),
        (from, Some(to)) => format!("keys from {from:?} and before {to:?}"),
    };
    if range.has_surviving_replica {
        format!("{keys} (recent changes can be lost)")
    } else {
        format!("{keys} (no replica survived)")
    }
}

fn bucket(name: Option<&str>) -> String {
    match name {
        Some(name) => format!("bucket {name:?}"),
        None => "a bucket whose name cannot be read now".to_owned(),
    }
}

fn key_of(object: &LostObject) -> (&Option<String>, &String) {
    (&object.bucket, &object.key)
}

/// The affected versions of an object's key. The report sorts them by bucket and key.
fn versions_of<'a>(report: &'a LossReport, object: &LostObject) -> &'a [LostVersion] {
    let start = (report.versions).partition_point(|version| (&version.bucket, &version.key) < key_of(object));
    let end = (report.versions).partition_point(|version| (&version.bucket, &version.key) <= key_of(object));
    &report.versions[start..end]
}

fn lost_version(version: &LostVersion) -> String {
    let state = match version.is_current {
        Some(true) => " (current)",
        Some(false) => " (noncurrent)",
        None => "",
    };
    format!("  version {}{state}", version.version_id)
}

fn lost_object(object: &LostObject) -> String {
    let parts: Vec<String> = object.parts.iter().map(u16::to_string).collect();
    let parts = match parts.as_slice() {
        [] => String::new(),
        [part] => format!(", part {part}"),
        several => format!(", parts {}", several.join(", ")),
    };
    let id = object.upload_id.as_ref().map_or_else(String::new, |id| format!(", upload id {id}"));
    format!("{}{parts}{id}", object.describe(usize::MAX))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn lost_noncurrent_version_is_named_below_its_key() {
        let object = |key: &str| json!({"bucket": "photos", "key": key, "upload_id": null, "parts": []});
        let version = json!({"bucket": "photos", "key": "cat", "version_id": "0123", "is_current": false});
        let report = json!({"objects": [object("cat"), object("dog")], "more": 0, "versions": [version]});
        let text = format_lost(&serde_json::from_value(report).unwrap());
        let listed =
            "object \"cat\" in bucket \"photos\"\n  version 0123 (noncurrent)\nobject \"dog\" in bucket \"photos\"\n\n";
        assert!(text.starts_with(listed), "{text}");
        assert!(text.contains("do not overwrite or delete a key whose current version is readable"));
    }
}
