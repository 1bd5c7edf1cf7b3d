//! The replication section of `trellis status`: which replicas are incomplete, why, and the next step.
//!
//! Each entry of `copies.lacks` is the data that one node is missing for one reason. Where a function takes `options`,
//! they are the command-line options that select the queried node, and are appended to the commands that it suggests.

use trellis_admin::status::redundancy::copies::{CopiesState, CopiesStatus, NodeMissingData};
use trellis_admin::{ClusterSetting, LinkState, NodeRole, NodeStatus, Status};
use trellis_cluster::{LostObjects, Missing, Reason};

use super::short::absence;
use crate::names::Names;
use crate::terminal::output::{amount, counted, format_duration, short_id};

/// The maximum number of characters that are shown of an object key.
const KEY_CHARS: usize = 60;

/// The state of replication. Partitions are counted as the layout counts them.
pub(super) fn copies(status: &Status, names: &Names<'_>, options: &str) -> String {
    let copies = &status.copies;
    let repairs = repairs_line(copies);
    if let (CopiesState::Full, Some(ago)) = (copies.state, copies.full_until_seconds_ago) {
        let ago = format_duration(ago);
        let scrub = scrub_line(copies.blocks_read_since_seconds_ago);
        return format!("in sync: every replica has all writes acknowledged up to {ago} ago{scrub}{repairs}");
    }
    if let Some(isolated) = isolation_message(status) {
        return format!("UNKNOWN: {isolated}{repairs}");
    }
    let left = time_left("; ", copies.seconds_left);
    let total = copies.layout_partitions();
    let below = copies.count_partitions(|_| true);
    if copies.is_nothing_known_to_be_missing() {
        let is_starting = copies.lacks.iter().any(|entry| entry.exact_reason() == Reason::Starting);
        let verified = total.saturating_sub(below);
        return if is_starting {
            format!("starting: {verified} of {total} partitions verified{left}{repairs}")
        } else {
            format!(
                "verifying: {verified} of {total} partitions verified since a node was unreachable or the layout changed; no \
                 data is known to be missing{left}{repairs}"
            )
        };
    }
    // Omit an entry whose only cause is that its node cannot reach nodes which are already reported as offline.
    let is_offline = |id: &String| copies.lacks.iter().any(|entry| entry.id == *id && entry.why == Reason::Offline);
    let is_due_to_offline_nodes =
        |entry: &&NodeMissingData| !entry.cannot_reach.is_empty() && entry.cannot_reach.iter().all(is_offline);
    let entries = copies.lacks.iter().filter(|entry| !is_due_to_offline_nodes(entry));
    let entries: String = entries.map(|entry| format_missing_data(entry, status, names, options)).collect();
    let lost = status.lost.as_ref().map_or_else(String::new, |lost| format_lost_objects(lost, options));
    let missing = copies.count_partitions(|partition| {
        let mut reasons = partition.replicas.iter().map(|replica| replica.reason.unwrap_or(replica.why));
        !reasons.all(Reason::is_only_unverified)
    });
    let unverified = match below.saturating_sub(missing) {
        0 => String::new(),
        count => format!(", and {count} more have not been verified recently"),
    };
    let summary = match copies.worst_missing {
        0 => format!("UNVERIFIED: {below} of {total} partitions have not been verified recently"),
        1 => format!("UNDER-REPLICATED: {missing} of {total} partitions are missing a replica{unverified}"),
        more => {
            format!("UNDER-REPLICATED: {missing} of {total} partitions are missing up to {more} replicas{unverified}")
        }
    };
    format!("{summary}{left}{entries}{lost}{repairs}")
}

fn time_left(separator: &str, seconds: Option<u64>) -> String {
    seconds.map_or_else(String::new, |seconds| format!("{separator}about {} left", format_duration(seconds)))
}

/// The repairs since the nodes started.
fn repairs_line(copies: &CopiesStatus) -> String {
    let reports = || copies.nodes.iter().map(|node| &node.evidence);
    let repaired: u64 = reports().map(|report| report.repaired.blocks + report.repaired.rows).sum();
    let corrupt: u64 = reports().map(|report| report.damaged_blocks).sum();
    match (repaired, corrupt) {
        (0, 0) => String::new(),
        (repaired, corrupt) => format!(
            "\n         since the nodes started: {repaired} rows and blocks repaired, {corrupt} corrupt blocks found"
        ),
    }
}

/// The message for a node that reaches no peer. It cannot report on them, and is probably the one that is cut off.
fn isolation_message(status: &Status) -> Option<&'static str> {
    let others = || {
        let has_role = |node: &&NodeStatus| matches!(node.role, NodeRole::Storage | NodeRole::Gateway);
        let nodes = status.nodes.iter().filter(has_role);
        nodes.filter(|node| node.state != LinkState::ThisNode)
    };
    if others().any(|node| node.state == LinkState::Connected) {
        return None;
    }
    if status.odd.is_some() {
        return Some("this node is incompatible with all other nodes; see `health` above");
    }
    (others().count() > 1).then_some("this node cannot reach any other node: check its network, then start the others")
}

/// The line about the scrub, which verifies the checksums of stored blocks. It is shown because a block that is present
/// can still be corrupt.
fn scrub_line(since_seconds_ago: Option<u64>) -> String {
    match since_seconds_ago {
        Some(ago) => format!(
            "\n         scrub: all blocks written more than {} ago have since been verified or repaired",
            format_duration(ago)
        ),
        None => {
            "\n         scrub: the first pass has not finished; `trellis worker list` shows its progress".to_owned()
        }
    }
}

/// The amount of data that is known to be missing. No upper bound is known, because a count omits all later writes.
fn missing_amount(missing: &Missing) -> String {
    if missing.at_least.is_zero() {
        String::new()
    } else {
        format!(", at least {} at the last count", amount(&missing.at_least))
    }
}

fn format_missing_data(entry: &NodeMissingData, status: &Status, names: &Names<'_>, options: &str) -> String {
    let node = short_id(&entry.id);
    let reason = entry.exact_reason();
    let cause = reason.description();
    let explanation = match reason {
        Reason::Offline => offline_advice(entry, status, options),
        Reason::OldCopy if status.overall.needs_adoption() => format!("{cause}; see `trellis layout adopt{options}`"),
        Reason::OldCopy => format!("{cause}; {}", replacement_advice(node, options)),
        Reason::Syncing => format!("{cause}; see `trellis layout history{options}`"),
        Reason::DiskOffline => format!("{cause}; run `trellis status` on that node for details"),
        Reason::DiskFull => format!(
            "{cause}; free some space, or reduce its capacity (trellis layout assign {node} --capacity SIZE{options}). It \
             catches up once there is space"
        ),
        Reason::Failing => format!("{cause} and its disk, then restart it"),
        Reason::Clock => format!("{cause}, so it rejected writes; set the clock of that machine"),
        Reason::Outdated if entry.cannot_reach.is_empty() => {
            "it has not verified its replicas since the layout changed or a node was unreachable".to_owned()
        }
        Reason::Outdated => {
            let unreachable: Vec<&str> = entry.cannot_reach.iter().map(|id| names.name(id)).collect();
            format!("{cause} ({})", unreachable.join(", "))
        }
        Reason::Lost | Reason::Behind | Reason::DiskStalled | Reason::Missed | Reason::Comparing | Reason::Starting => {
            cause.to_owned()
        }
    };
    // A replica that is only unverified is not known to be missing anything.
    let missing = if reason.is_only_unverified() { String::new() } else { missing_amount(&entry.missing) };
    format!(
        "\n         {}, {}{missing}: {explanation}{}",
        names.with_id(&entry.id),
        counted(status.copies.partitions_of(entry), "partition", "partitions"),
        time_left(", ", entry.seconds_left)
    )
}

/// The objects with lost blocks, and the next step.
fn format_lost_objects(lost: &LostObjects, options: &str) -> String {
    let objects: String =
        lost.objects.iter().map(|object| format!("\n           {}", object.describe(KEY_CHARS))).collect();
    let (objects, hint) = match (objects.is_empty(), lost.more) {
        // A node that does not reply in time names no object.
        (true, 0) => {
            return format!(
                "\n         no affected object was found; keep the disks of failed and removed nodes while this is shown \
                 (trellis repair lost{options} searches again)"
            );
        }
        (_, 0) => (objects, format!("trellis repair lost{options} lists the affected versions and parts")),
        (_, more) => (
            format!("{objects}\n           and {more} more"),
            format!("trellis repair lost{options} lists all, with the affected versions"),
        ),
    };
    format!(
        "\n         objects with lost blocks:{objects}\n         if no offline node or missing disk can be brought \
         back, restore or delete the affected data, which can be only an older version ({hint})\n         until then, keep the disks of failed and \
         removed nodes, which may have the blocks: trellis repair import-blocks DIR...{options}"
    )
}

fn replacement_advice(node: &str, options: &str) -> String {
    format!(
        "to replace it, run `trellis invite{options}` here, and `trellis join LINE --replace {node}` on a new \
         machine (or `trellis node replace {node} NEW{options}` if one has already joined)"
    )
}

/// The next step for an offline node. Replacement is suggested only after a long absence.
fn offline_advice(entry: &NodeMissingData, status: &Status, options: &str) -> String {
    let node = status.nodes.iter().find(|node| node.id == entry.id);
    if node.is_some_and(NodeStatus::is_revoked) {
        return format!("it is revoked; {}", replacement_advice(short_id(&entry.id), options));
    }
    let remedy = match node.and_then(|node| node.differs) {
        Some(ClusterSetting::ClusterSecret) => {
            Some(("cluster secret", "copy the file named by cluster_secret_file to it"))
        }
        Some(ClusterSetting::InitialLayout) => Some(("initial layout", "copy [initial_layout] to its configuration")),
        Some(ClusterSetting::Version) => Some(("version", "install the same version of Trellis on it")),
        Some(ClusterSetting::Clock) | None => None,
    };
    if let Some((setting, remedy)) = remedy {
        return format!("it has a different {setting}; {remedy}, and restart it");
    }
    let since =
        entry.offline_seconds.map_or(String::new(), |seconds| format!(" {}", absence(seconds, status.uptime_seconds)));
    let start = format!("it has not responded{since}; start it or check its network");
    if entry.is_long_offline { format!("{start}; {}", replacement_advice(short_id(&entry.id), options)) } else { start }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trellis_admin::HealthState;

    use super::*;

    fn node(id: &str, state: &str, differs: Option<&str>) -> serde_json::Value {
        json!({
            "id": id, "role": "storage", "no_role": null, "zone": "here", "capacity_bytes": 0, "tags": [], "host": null,
            "address": null, "state": state, "round_trip_ms": null, "last_heard_ms": null, "connections_lost": 0,
            "problem": null, "differs": differs, "name": id,
        })
    }

    fn missing() -> serde_json::Value {
        let none = json!({"rows": 0, "blocks": 0, "bytes": 0});
        json!({"at_least": none, "at_most": none, "uncounted": 0})
    }

    fn missing_entry(reason: &str, offline_seconds: Option<u64>, is_long_offline: bool) -> serde_json::Value {
        json!({
            "id": "b", "partitions": 4, "why": reason, "missing": missing(), "seconds_left": null, "cannot_reach": [],
            "away_seconds": offline_seconds, "is_long_away": is_long_offline,
        })
    }

    #[test]
    fn unknown_exact_reason_falls_back_to_the_closest_one() {
        let read = |entry: serde_json::Value| serde_json::from_value::<NodeMissingData>(entry).unwrap();
        let mut entry = missing_entry("comparing", None, false);
        assert_eq!(read(entry.clone()).exact_reason(), Reason::Comparing);
        entry["reason"] = "disk-full".into();
        assert_eq!(read(entry.clone()).exact_reason(), Reason::DiskFull);
        entry["reason"] = "a word of later versions".into();
        assert_eq!(read(entry).exact_reason(), Reason::Comparing);
        let first_release_names =
            ["away", "old-copy", "lost", "behind", "syncing", "disk-away", "comparing", "outdated"];
        for reason in [Reason::DiskFull, Reason::Failing, Reason::Clock, Reason::Missed, Reason::Starting] {
            let name = serde_json::to_value(reason.for_first_release()).unwrap();
            assert!(first_release_names.contains(&name.as_str().unwrap()), "{name}");
        }
    }

    /// The output for node `a`, which is serving.
    fn output(nodes: &[serde_json::Value], entries: &[serde_json::Value]) -> String {
        output_with(nodes, entries, &serde_json::Value::Null)
    }

    fn output_with(nodes: &[serde_json::Value], entries: &[serde_json::Value], lost: &serde_json::Value) -> String {
        // The rows of partitions 0 to 2, and the blocks of partitions 0 and 1.
        let below = [(0, "rows"), (1, "rows"), (2, "rows"), (4, "blocks"), (5, "blocks")];
        let below =
            below.map(|(partition, holds)| json!({"partition": partition, "holds": holds, "replicas": entries}));
        let status = json!({
            "version": "", "id": "a", "data_folder": "", "uptime_seconds": 86_400,
            "health": {"state": "well", "reason": "ok"},
            "overall": {"state": "healthy", "problems": []}, "serving": true, "disks": [], "work": [],
            "warnings": [], "webhooks": [], "older_nodes": [], "links": [],
            "relayed_links": [], "former_owners": [], "retained": [], "joining": [], "staged_on": {}, "backups": [],
            "layout": {
                "version": 1, "oldest_active": 1, "hash": "", "replication_factor": 3, "partitions": 4,
                "transition": {"state": "done"},
            },
            "nodes": nodes,
            "copies": {
                "state": "lacking", "full_until_ms": null, "full_until_seconds_ago": null,
                "blocks_read_since_seconds_ago": null, "partitions": 8, "partitions_whole": 3, "partitions_below": 5,
                "partitions_outdated": 0, "worst_missing": 1, "missing": missing(), "seconds_left": null,
                "lacks": entries, "below": below, "nodes": [],
            },
            "storage": {
                "start_counter": 1, "commit_counter": 1, "log_bytes": 0, "index_bytes": 0, "blocks_bytes": 0,
                "block_folders": [], "free_bytes": 0, "min_free_bytes": 0, "taking": "everything",
            },
            "lost": lost,
        });
        let status: Status = serde_json::from_value(status).unwrap();
        assert_eq!(status.health.state, HealthState::Well);
        copies(&status, &Names::of(&status.nodes), " --data here")
    }

    #[test]
    fn replacement_is_suggested_only_after_a_long_absence() {
        let nodes = ["this-node", "lost", "connected"].map(|state| node(&state[..1], state, None));
        let recent = output(&nodes, &[missing_entry("away", Some(7), false)]);
        assert!(recent.contains("has not responded for 7 s; start it") && !recent.contains("replace"), "{recent}");
        assert!(recent.contains("3 of 4 partitions") && recent.contains("b, 3 partitions"), "{recent}");
        let long_absence = output(&nodes, &[missing_entry("away", Some(7_200), true)]);
        assert!(
            long_absence.contains("start it") && long_absence.contains("trellis join LINE --replace b"),
            "{long_absence}"
        );
    }

    #[test]
    fn wrong_secret_or_isolation_does_not_suggest_replacement() {
        let offline = [missing_entry("away", Some(7_200), true)];
        let mismatched_nodes =
            [node("a", "this-node", None), node("b", "failing", Some("cluster-secret")), node("c", "connected", None)];
        let mismatch_output = output(&mismatched_nodes, &offline);
        assert!(
            mismatch_output.contains("a different cluster secret") && !mismatch_output.contains("replace"),
            "{mismatch_output}"
        );
        let isolated_nodes = [node("a", "this-node", None), node("b", "lost", None), node("c", "failing", None)];
        let isolated_output = output(&isolated_nodes, &offline);
        assert!(
            isolated_output.contains("cannot reach any other node") && !isolated_output.contains("replace"),
            "{isolated_output}"
        );
    }

    #[test]
    fn counts_give_no_upper_bound_and_lost_blocks_no_size() {
        let nodes = [node("a", "this-node", None), node("b", "connected", None)];
        let mut offline = missing_entry("away", None, false);
        offline["missing"]["at_most"] = json!({"rows": 3, "blocks": 1, "bytes": 408_576});
        let text = output(&nodes, &[offline]);
        assert!(text.contains("b, 3 partitions: it has not responded"), "{text}");
        let mut lost = missing_entry("lost", None, false);
        lost["missing"]["at_least"]["blocks"] = 2.into();
        let text = output_with(&nodes, &[lost], &json!({"objects": [], "more": 0}));
        assert!(text.contains("at least 2 blocks at the last count"), "{text}");
        assert!(text.contains("keep the disks"), "{text}");
    }

    #[test]
    fn starting_node_is_not_reported_as_under_replicated() {
        let nodes = [node("a", "this-node", None), node("b", "connected", None)];
        let output = output(&nodes, &[missing_entry("starting", None, false)]);
        assert_eq!(output, "starting: 1 of 4 partitions verified");
    }

    #[test]
    fn objects_with_lost_blocks_are_listed_with_the_next_step() {
        let nodes = [node("a", "this-node", None), node("b", "connected", None)];
        let object = |key: &str| json!({"bucket": "photos", "key": key, "upload_id": null, "parts": []});
        let lost = json!({"objects": [object("cat.jpg"), object("dog.jpg")], "more": 3});
        let output = output_with(&nodes, &[missing_entry("lost", None, false)], &lost);
        for fragment in [
            "object \"cat.jpg\" in bucket \"photos\"",
            "object \"dog.jpg\"",
            "and 3 more",
            "restore or delete the affected data",
            "trellis repair lost --data here",
        ] {
            assert!(output.contains(fragment), "no {fragment:?} in: {output}");
        }
    }
}
