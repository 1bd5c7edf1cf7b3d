//! Generates the tables of `docs/reference/metrics.md` from the help texts, types and labels of the exported metrics.

use std::collections::BTreeMap;

use trellis_testkit::manual::{Page, Row};

use super::tests::{assert_names_only_exported_metrics, scrapes};

#[rustfmt::skip]
const PAGE: Page<'static> = Page {
    path: "docs/reference/metrics.md",
    test: "--lib manual",
    header: &["Metric", "Type", "Description"],
    tables: &[
        ("requests", &["s3_", "serving", "certificate"]),
        ("health", &["health_", "problems"]),
        ("redundancy", &[
            "copies_", "partitions", "missing_", "lost_", "conversion_", "corrupt_", "damaged_", "repaired_", "blocks_read_",
        ]),
        ("disks", &["disk_", "takes_", "log_bytes", "index_", "blocks_", "returning_", "retained_", "unfinished_"]),
        ("cluster", &["node_", "background_", "layout", "healing_"]),
        ("background-workers", &["worker_", "lifecycle_"]),
        ("buckets", &["bucket_"]),
        ("backups", &["backup"]),
        ("event-notifications", &["webhook_"]),
        ("process", &["uptime_", "starts_", "log_lines_", "build_", "process_"]),
    ],
    links: &[
        ("s3_requests_total", "K2V", "k2v-api.md#requests"),
        ("s3_requests_total", "STS", "identity.md#sts-actions"),
        ("s3_slowed_requests_total", "rate limit", "../use/access-keys.md#rate-limits"),
        ("certificates_ending", "overdue for renewal", "networking.md#certificates"),
        ("problems", "problems", "status-and-health.md#problems"),
        ("copies_lacking", "reason", "status-and-health.md#causes"),
        ("conversion_waiting_blocks", "conversion", "storage.md#fragments-and-conversion"),
        ("disk_free_inodes", "inodes", "storage.md#inodes"),
        ("retained_bytes", "retains", "failures.md#retained-blocks"),
        ("background_limit_bytes_per_second", "limit", "../deploy/home-networks.md#limit-background-traffic"),
        ("healing_period_seconds", "re-replicated", "../operate/automatic-re-replication.md"),
        ("healing_blocked", "guard", "layout-changes.md#guards"),
        ("worker_working", "background worker", "storage.md#background-workers"),
        ("bucket_quota_bytes", "quota", "../use/quotas.md#warnings"),
        ("webhook_events_waiting", "Events", "../use/event-notifications.md"),
        ("log_lines_dropped_total", "output was blocked", "access-log.md#blocked-output"),
    ],
};

/// The names of a sample's labels, as in `{node, zone}`, without the label of a histogram's buckets.
fn labels(sample: &str) -> String {
    let unescaped = sample.replace("\\\\", "").replace("\\\"", "");
    let outside_values = unescaped.split('"').step_by(2);
    let names = outside_values.filter_map(|text| text.strip_suffix('=')?.rsplit(['{', ',']).next());
    let names: Vec<&str> = names.filter(|name| *name != "le").collect();
    if names.is_empty() { String::new() } else { format!("{{{}}}", names.join(", ")) }
}

/// The row for the lines of one metric, which follow `# HELP `. Returns `None` if it has no sample to show its labels.
fn row(lines: &str) -> Option<Row> {
    let mut lines = lines.lines();
    let (name, help) = lines.next()?.split_once(' ')?;
    let (_, kind) = lines.next()?.strip_prefix("# TYPE ")?.split_once(' ')?;
    let sample = lines.find(|line| line.starts_with(name))?;
    let cells = vec![format!("`{name}{}`", labels(sample)), kind.to_owned(), help.to_owned()];
    Some(Row { name: name.trim_start_matches("trellis_").to_owned(), cells })
}

#[test]
fn metrics_reference_matches_the_help_texts() {
    let scrapes = scrapes();
    let mut rows = BTreeMap::new();
    for lines in scrapes.iter().flat_map(|text| text.split("# HELP ").skip(1)) {
        let known = rows.entry(lines.split(' ').next().unwrap()).or_insert(None);
        *known = known.take().or_else(|| row(lines));
    }
    let rows = rows.into_iter().map(|(name, row)| row.unwrap_or_else(|| panic!("no scrape has a sample of {name}")));
    let page = PAGE.check(&Vec::from_iter(rows));
    assert_names_only_exported_metrics(&page, PAGE.path, &scrapes);
}
