//! The lines of `trellis status` about long-running background work.

use trellis_admin::NodeWork;
use trellis_cluster::WorkProgress;

use crate::names::Names;
use crate::terminal::output::{bytes, format_duration, percent};

/// One line for each busy worker, with its progress and the time left.
pub(super) fn work(nodes: &[NodeWork], names: &Names<'_>) -> String {
    let lines = nodes.iter().flat_map(|node| node.work.iter().map(|work| line(names.name(&node.id), work)));
    let mut heading = "work     ";
    let mut text = String::new();
    for line in lines {
        text += &format!("\n{heading}{line}");
        heading = "         ";
    }
    text
}

fn line(node: &str, work: &WorkProgress) -> String {
    // A count of partitions is omitted. Workers count the rows and the blocks of a partition separately, so their total
    // would contradict the layout's number of partitions.
    let steps = match work.unit.as_str() {
        "partitions" => String::new(),
        unit => format!(" ({} of {} {unit})", work.steps_done, work.steps),
    };
    let rate = match work.bytes_per_s {
        0 => String::new(),
        per_s => format!(", {}/s", bytes(per_s)),
    };
    format!(
        "{node}: {} {}{steps}{rate}, about {} left",
        worker_description(&work.worker),
        percent(work.steps_done, work.steps.max(1)),
        format_duration(work.seconds_left)
    )
}

/// Describes a worker. An unknown name, which a later version may report, is returned unchanged.
fn worker_description(worker: &str) -> &str {
    match worker {
        "comparison" => "anti-entropy repair",
        "collector" => "garbage collection",
        "forgetter" => "tombstone purge",
        "sharding" => "shard move",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_busy_worker_has_a_line_with_the_time_left() {
        let scrub = WorkProgress {
            worker: "scrub".to_owned(),
            unit: "blocks".to_owned(),
            steps: 40,
            steps_done: 10,
            bytes_per_s: 2048,
            seconds_left: 90,
        };
        let later = WorkProgress { worker: "mowing".to_owned(), bytes_per_s: 0, ..scrub.clone() };
        let nodes = [NodeWork { id: "a".to_owned(), work: vec![scrub, later] }];
        let expected = "\nwork     a: scrub 25% (10 of 40 blocks), 2.0 KiB/s, about 1 min 30 s left\
                        \n         a: mowing 25% (10 of 40 blocks), about 1 min 30 s left";
        assert_eq!(work(&nodes, &Names::of(&[])), expected);
        assert_eq!(work(&[], &Names::of(&[])), "");
    }
}
