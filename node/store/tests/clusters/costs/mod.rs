//! The cost of each worker and request follows the change, not the amount of data or its history.
//!
//! The same work is measured in a small cluster, and in clusters that are ten times as large in one respect. Run the
//! test with `--no-capture` to see all figures.

mod meter;
mod workload;

use meter::Cost;
use workload::{Size, measure};

/// The factors by which costs may grow.
#[derive(Clone, Copy)]
struct Growth {
    traffic: usize,
    reads: usize,
}

const FLAT: Growth = Growth { traffic: 1, reads: 1 };
/// The cost has a fixed limit, which the small cluster does not reach.
const CAPPED: Growth = Growth { traffic: 4, reads: 4 };
const READS: Growth = Growth { reads: FACTOR, ..FLAT };
const ALL: Growth = Growth {
    traffic: FACTOR,
    ..READS
};

/// The permitted growth with live data, with deleted data and with buckets. Each exception states its reason.
const TABLE: &[(&str, [Growth; 3])] = &[
    // The workers, during half an hour with one PUT and one DELETE.
    ("standing", [FLAT; 3]),
    ("gossip", [FLAT; 3]),
    ("bandwidth", [FLAT; 3]),
    // It visits each partition that has rows.
    ("movers", [FLAT, FLAT, CAPPED]),
    // Only a lookup of each file detects lost blocks. The lookups are limited to a twentieth of the time.
    ("repairer", [READS, FLAT, FLAT]),
    ("scrubber", [FLAT; 3]),
    ("collector", [FLAT; 3]),
    ("forgetter", [FLAT; 3]),
    ("webhooks", [FLAT; 3]),
    ("events", [FLAT; 3]),
    // Each open upload is checked for new parts, which other nodes store.
    ("uploads", [ALL, FLAT, FLAT]),
    // Each open upload may be due, and each bucket may have rules.
    ("lifecycle", [READS, FLAT, ALL]),
    ("sharding", [FLAT; 3]),
    ("healing", [FLAT; 3]),
    ("reconciliation", [FLAT; 3]),
    (meter::OTHER, [FLAT; 3]),
    // Rows are stored by key but compared by hash, so finding those that differ takes a local scan.
    // The digests grow by a byte per row, and until all leaves of the trees are in use.
    ("catching up", [Growth { traffic: 2, ..READS }; 3]),
    // Its purpose is to read everything.
    ("scrub", [READS; 3]),
    // It finds the garbage that was never reported, so it looks up the row of every block.
    ("sweep", [ALL, READS, FLAT]),
    ("PUT", [FLAT; 3]),
    ("GET", [FLAT; 3]),
    ("DELETE", [FLAT; 3]),
    // A page has at least 128 rows. Replicas read a page of dead rows before they skip the rest, and send only a digest.
    ("ListObjects", [CAPPED, READS, FLAT]),
    ("ListObjects, versioned", [CAPPED, READS, FLAT]),
    ("ListObjects, drained", [FLAT, READS, FLAT]),
    ("ListObjectVersions", [CAPPED, CAPPED, FLAT]),
    ("ListMultipartUploads", [CAPPED, READS, FLAT]),
    ("DeleteBucket", [FLAT, READS, FLAT]),
    // These report on every bucket.
    ("ListBuckets", [FLAT, FLAT, ALL]),
    ("status", [FLAT, FLAT, ALL]),
    ("metrics", [FLAT, FLAT, ALL]),
];

const FACTOR: usize = 10;
const SMALL: Size = Size {
    live: 40,
    deleted: 40,
    buckets: 5,
};

impl Growth {
    /// The margins cover differences in timing and placement.
    fn permits(self, small: Cost, large: Cost) -> bool {
        let is_within =
            |small: usize, large: usize, factor: usize, margin: usize| large <= (small + small / 4 + margin) * factor;
        is_within(small.messages, large.messages, self.traffic, 10)
            && is_within(small.bytes, large.bytes, self.traffic, 1000)
            && is_within(small.reads, large.reads, self.reads, 30)
    }
}

#[test]
fn costs_grow_only_where_the_table_permits() {
    let small = measure(SMALL);
    let large = [
        (
            "live",
            Size {
                live: FACTOR * SMALL.live,
                ..SMALL
            },
        ),
        (
            "deleted",
            Size {
                deleted: FACTOR * SMALL.deleted,
                ..SMALL
            },
        ),
        (
            "buckets",
            Size {
                buckets: FACTOR * SMALL.buckets,
                ..SMALL
            },
        ),
    ]
    .map(|(dimension, size)| (format!("{FACTOR} N {dimension}"), measure(size)));
    let missing = small
        .keys()
        .filter(|name| TABLE.iter().all(|(listed, _)| listed != name));
    let mut findings: Vec<String> = missing
        .map(|name| format!("{name} is missing from the table"))
        .collect();

    let cell = |Cost { messages, bytes, reads }| format!("{messages:>7}{bytes:>9}{reads:>7}");
    let headings = large.each_ref().map(|(heading, _)| format!("{heading:>23}  "));
    println!("{:<24}{:>23}  {}", "messages, bytes, reads", "N", headings.concat());
    for (name, growths) in TABLE {
        print!("{name:<24}{}  ", cell(small[*name]));
        for (growth, (heading, costs)) in growths.iter().zip(&large) {
            let is_permitted = growth.permits(small[*name], costs[*name]);
            print!("{} {}", cell(costs[*name]), if is_permitted { ' ' } else { '!' });
            findings.extend((!is_permitted).then(|| format!("{name} costs too much at {heading}")));
        }
        println!();
    }
    assert!(findings.is_empty(), "{findings:#?}");
}
