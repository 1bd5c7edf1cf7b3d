//! The cost of each worker and request follows the change, not the amount of data or its history.
//!
//! The same work is measured in a small cluster, and in clusters that are ten times as large in one respect. Run the
//! test with `--no-capture` to see all figures.

mod meter;
mod small_reads;
mod workload;

use meter::Cost;
use workload::{Size, measure};

/// The factors by which costs may grow.
#[derive(Clone, Copy)]
struct Growth {
    traffic: usize,
    rows: usize,
    blocks: usize,
}

const FLAT: Growth = Growth { traffic: 1, rows: 1, blocks: 1 };
const ROWS: Growth = Growth { rows: FACTOR, ..FLAT };
const BLOCKS: Growth = Growth { blocks: FACTOR, ..FLAT };
const READS: Growth = Growth { blocks: FACTOR, ..ROWS };
/// Rows are read and sent.
const SENT: Growth = Growth { traffic: FACTOR, ..ROWS };
/// A listing requests at least 128 rows, which is more than the small cluster has.
const PAGE: Growth = Growth { traffic: 4, rows: 4, ..FLAT };

/// The permitted growth with live data, with deleted data and with buckets. Each exception states its reason.
const TABLE: &[(&str, [Growth; 3])] = &[
    // The workers, during 20 minutes in which a few objects are written, deleted and expired.
    ("standing", [FLAT; 3]),
    ("gossip", [FLAT; 3]),
    ("bandwidth", [FLAT; 3]),
    ("caches", [FLAT; 3]),
    // Only a lookup or a listing of each file detects lost blocks. If that takes a minute, it runs at most daily.
    ("comparison", [BLOCKS, FLAT, FLAT]),
    ("scrub", [FLAT; 3]),
    ("collector", [FLAT; 3]),
    ("forgetter", [FLAT; 3]),
    // It counts the open uploads. The interval at which it lists the parts of an idle one grows to a day.
    ("upload-expiry", [ROWS, FLAT, FLAT]),
    // Each open upload may be due. Each round lists the buckets once, to find those with rules.
    ("lifecycle", [ROWS, ROWS, SENT]),
    (meter::OTHER, [FLAT; 3]),
    // These only check for work, because there is no webhook, imbalance, lost node, new layout or erasure code.
    ("webhooks", [FLAT; 3]),
    ("events", [FLAT; 3]),
    ("sharding", [FLAT; 3]),
    ("healing", [FLAT; 3]),
    ("reconciliation", [FLAT; 3]),
    ("conversion", [FLAT; 3]),
    // It reads one key per table of each partition in use. The buckets of the small cluster use only some partitions.
    ("migration", [FLAT, Growth { rows: 2, ..FLAT }, Growth { rows: 2, ..FLAT }]),
    // Rows are stored by key but compared by hash, so a partition that differs is read once, sequentially and without
    // bodies. The digests grow by a byte per row. The blocks are those of the comparison.
    ("catching up", [Growth { traffic: 2, ..READS }, Growth { traffic: 2, ..ROWS }, FLAT]),
    // Its purpose is to read everything.
    ("requested scrub", [READS, ROWS, ROWS]),
    // It finds the garbage that was never reported, so it looks up the row of every block once a month.
    ("sweep", [Growth { traffic: FACTOR, ..READS }, ROWS, FLAT]),
    // Each tombstone is purged once.
    ("purging tombstones", [FLAT, SENT, FLAT]),
    ("PUT", [FLAT; 3]),
    ("GET", [FLAT; 3]),
    ("DELETE", [FLAT; 3]),
    // Replicas send only a digest of dead rows. They read one page of them, and skip the rest of a run with cached
    // digests. A page has up to 16,384 tombstones in ListObjects, and otherwise up to `limits.scan_max_rows` rows.
    ("ListObjects", [PAGE, ROWS, FLAT]),
    ("ListObjects, versioned", [PAGE, ROWS, FLAT]),
    ("ListObjects, drained", [FLAT, ROWS, FLAT]),
    ("ListMultipartUploads", [PAGE, ROWS, FLAT]),
    ("ListObjectVersions", [PAGE, PAGE, FLAT]),
    ("DeleteBucket", [FLAT, ROWS, FLAT]),
    // These report the name, the shard move or the usage of every bucket. Deleted buckets are dead rows.
    ("ListBuckets", [FLAT, ROWS, SENT]),
    ("status", [FLAT, ROWS, SENT]),
    ("metrics", [FLAT, ROWS, SENT]),
];

const FACTOR: usize = 10;
const SMALL: Size = Size { live: 40, deleted: 40, buckets: 5 };

impl Growth {
    /// The margins cover differences in timing and placement.
    fn permits(self, small: Cost, large: Cost) -> bool {
        let is_within =
            |small: usize, large: usize, factor: usize, margin: usize| large <= (small + small / 4 + margin) * factor;
        is_within(small.messages, large.messages, self.traffic, 10)
            && is_within(small.bytes, large.bytes, self.traffic, 1000)
            && is_within(small.rows, large.rows, self.rows, 30)
            && is_within(small.blocks, large.blocks, self.blocks, 30)
    }
}

#[test]
fn costs_grow_only_where_the_table_permits() {
    let small = measure(SMALL);
    let large = [
        ("live", Size { live: FACTOR * SMALL.live, ..SMALL }),
        ("deleted", Size { deleted: FACTOR * SMALL.deleted, ..SMALL }),
        ("buckets", Size { buckets: FACTOR * SMALL.buckets, ..SMALL }),
    ]
    .map(|(dimension, size)| (format!("{FACTOR} N {dimension}"), measure(size)));
    let missing = small.keys().filter(|name| TABLE.iter().all(|(listed, _)| listed != name));
    let mut findings: Vec<String> = missing.map(|name| format!("{name} is missing from the table")).collect();

    let cell = |cost: Cost| format!("{:>6}{:>8}{:>7}{:>7}", cost.messages, cost.bytes, cost.rows, cost.blocks);
    let headings = large.each_ref().map(|(heading, _)| format!("{heading:>28}  "));
    println!("{:<51}N  {}", "messages, bytes, rows, blocks", headings.concat());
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
