//! Formats the shards of a bucket, and the *moves* that transfer a key range between shards (`docs/operate/shards.md`).
//! Keys are chosen by clients, so they are quoted and their control characters are escaped.

use trellis_store::{BucketMove, MoveStage, ShardMove, ShardReport, ShardSummary};

use super::names::Names;
use super::terminal::output::{bytes, short_id, table, utc_time};

/// The table of a bucket's shards, followed by its move.
pub(super) fn report(report: &ShardReport, names: &Names<'_>) -> String {
    let unknown = || "?".to_owned();
    let row = |shard: &ShardSummary| {
        [
            short_id(&shard.id).to_owned(),
            shard.partition.to_string(),
            nodes(&shard.nodes, names),
            shard.objects.map_or_else(unknown, |objects| objects.to_string()),
            shard.row_bytes.map_or_else(unknown, bytes),
            format!("{:?}", shard.first_key),
        ]
    };
    let header = ["SHARD", "PARTITION", "NODES", "OBJECTS", "ROW SIZE", "FIRST KEY"];
    let shards = table(header, report.shards.iter().map(row));
    match &report.moving {
        None => shards,
        Some(shard_move) => format!(
            "{shards}\n\nmove      {}\nprogress  {}\nstarted   {}",
            describe_move(shard_move, names),
            progress(shard_move),
            utc_time(shard_move.started_ms)
        ),
    }
}

/// The lines of `trellis status`, each preceded by a line break.
pub(super) fn moves(moves: &[BucketMove], names: &Names<'_>) -> String {
    let lines = moves.iter().enumerate().map(|(index, BucketMove { bucket, moving: shard_move })| {
        let heading = if index == 0 { "moves" } else { "" };
        let description = describe_move(shard_move, names);
        let progress = progress(shard_move);
        let started = utc_time(shard_move.started_ms);
        format!("\n{heading:<8} {bucket}: {description}\n         started {started}; {progress}")
    });
    lines.collect()
}

/// Formats the key range of a move and its destination.
pub(super) fn describe_move(shard_move: &ShardMove, names: &Names<'_>) -> String {
    let keys = match (shard_move.first_key.as_str(), &shard_move.end_key) {
        ("", None) => "all keys".to_owned(),
        ("", Some(end)) => format!("keys below {end:?}"),
        (first, None) => format!("keys from {first:?}"),
        (first, Some(end)) => format!("keys from {first:?} and below {end:?}"),
    };
    format!(
        "{keys} to {} {} on {}",
        if shard_move.is_merge { "shard" } else { "the new shard" },
        short_id(&shard_move.destination),
        nodes(&shard_move.destination_nodes, names)
    )
}

/// Formats the stage of a move, with the amount that has been copied.
pub(super) fn progress(shard_move: &ShardMove) -> String {
    let estimate = bytes(shard_move.estimated_bytes);
    let detail = match (shard_move.stage, shard_move.copied_bytes) {
        (MoveStage::Copying, Some(copied)) => format!("{} of an estimated {estimate}", bytes(copied)),
        (MoveStage::Copying, None) => format!("an estimated {estimate}"),
        (MoveStage::Joint, _) => "copying the latest changes".to_owned(),
        (MoveStage::Moved, _) => "removing the rows from the source".to_owned(),
        (MoveStage::Abandoned, _) => "removing the copies from the destination".to_owned(),
    };
    let blocked = if shard_move.lacks_quorum { "; BLOCKED: too few replicas are reachable" } else { "" };
    format!("{}: {detail}{blocked}", shard_move.stage.name())
}

fn nodes(ids: &[String], names: &Names<'_>) -> String {
    let nodes: Vec<&str> = ids.iter().map(|id| names.name(id)).collect();
    nodes.join(", ")
}

#[cfg(test)]
pub(super) mod tests {
    use super::{BucketMove, Names, ShardMove, ShardReport, moves, report};

    /// A split of shard `a` into the new shard `b`, at a key with an escape sequence.
    pub(crate) fn splitting() -> ShardReport {
        let report = serde_json::json!({
            "shards": [{"first_key": "", "id": "a", "partition": 7, "nodes": ["n1", "n2"], "objects": 5}],
            "move": {
                "stage": "copying", "first_key": "m\u{1b}[2J", "source": "a", "destination": "b",
                "destination_nodes": ["n2", "n3"], "is_merge": false, "lacks_quorum": false, "started_ms": 0,
                "estimated_bytes": 4096, "copied_bytes": 1024,
            },
        });
        serde_json::from_value(report).unwrap()
    }

    #[test]
    fn report_escapes_keys_and_marks_unknown_sizes() {
        let expected = r#"SHARD  PARTITION  NODES   OBJECTS  ROW SIZE  FIRST KEY
a      7          n1, n2  5        ?         ""

move      keys from "m\u{1b}[2J" to the new shard b on n2, n3
progress  copying: 1.0 KiB of an estimated 4.0 KiB
started   1970-01-01 00:00:00Z"#;
        assert_eq!(report(&splitting(), &Names::of(&[])), expected);
    }

    #[test]
    fn status_shows_a_move_without_a_quorum_as_blocked() {
        let shard_move = ShardMove { lacks_quorum: true, ..splitting().moving.unwrap() };
        let bucket = "photos".to_owned();
        let text = moves(&[BucketMove { bucket, moving: shard_move }], &Names::of(&[]));
        assert!(text.starts_with("\nmoves    photos: keys from") && text.contains("BLOCKED"), "{text}");
    }
}
