//! Checks that the exported metrics match the alert rules and the dashboard.

use std::collections::BTreeSet;
use std::iter::repeat_with;

use trellis_env::choices::Choices;

use super::*;
use crate::encodings::status;
use crate::layout::encodings::layout;

const ALERTS: &str = include_str!("../../../../deploy/monitoring/alerts.yaml");
const DASHBOARD: &str = include_str!("../../../../deploy/monitoring/dashboard.json");

/// The metrics of many random node states. Some metrics are optional, so a single state would not show them all.
pub(super) fn scrapes() -> Vec<String> {
    let mut random = fastrand::Rng::with_seed(1);
    let mut choices = Choices::from_bytes(repeat_with(|| random.u8(..)).take(1 << 20).collect());
    let metrics = Metrics::new(Arc::default());
    metrics.record(RequestMetrics {
        operation: "GetObject",
        status: 200,
        took: Duration::from_millis(3),
        received_bytes: 1,
        sent_bytes: 1,
    });
    let mut scrapes = Vec::new();
    for _ in 0..50 {
        let status = status(&mut choices);
        let snapshot = Snapshot {
            links: status.links,
            background_limit_bytes_per_s: status.background_limit_bytes_per_s,
            uptime: Duration::from_secs(status.uptime_seconds),
            overall: status.overall,
            health: choices.any(),
            replica_report: choices.any(),
            data_dir: status.data_dir.into(),
            storage: status.storage,
            disks: choices.any(),
            inodes: vec![("/data".to_owned(), Inodes { total: 900, free: 200 })],
            uploads: status.uploads,
            layout_version: status.layout.version,
            layout: Some(layout(&mut choices)),
            healing: choices.any(),
            shares: choices.any(),
            nodes: status.nodes,
            workers: choices.any(),
            buckets: choices.any(),
            backups: choices.any(),
            webhooks: status.webhooks,
            rate_limited: choices.any(),
            lifecycle: choices.any(),
            certificates: certificates::CertificateFigures { expiring: choices.any(), expiries: choices.any() },
            corrupt_rows: choices.any(),
            retained_bytes: choices.any(),
        };
        scrapes.push(metrics.encode(&snapshot));
    }
    scrapes
}

/// The metric names in a text, without the `_bucket` suffix of histograms.
fn metrics_in(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let names = words.filter(|word| ["trellis_", "process_"].iter().any(|start| word.starts_with(start)));
    names.map(|name| name.strip_suffix("_bucket").unwrap_or(name)).collect()
}

pub(super) fn assert_names_only_exported_metrics(text: &str, file: &str, scrapes: &[String]) {
    let types = scrapes.iter().flat_map(|scrape| scrape.lines()).filter_map(|line| line.strip_prefix("# TYPE "));
    let exported: BTreeSet<&str> = types.filter_map(|line| line.split(' ').next()).collect();
    let unknown: Vec<_> = metrics_in(text).difference(&exported).copied().collect();
    assert!(unknown.is_empty(), "{file}: {unknown:?}");
}

#[test]
fn alerts_and_dashboard_use_only_exported_metrics() {
    let scrapes = scrapes();
    assert_names_only_exported_metrics(ALERTS, "alerts.yaml", &scrapes);
    assert_names_only_exported_metrics(DASHBOARD, "dashboard.json", &scrapes);
}

#[test]
fn every_alert_links_to_an_existing_runbook() {
    let docs = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let runbooks = ALERTS.lines().filter_map(|line| line.trim().strip_prefix("runbook: "));
    let pages = runbooks.map(|text| text.rsplit(' ').next().unwrap_or_default().trim_end_matches('"'));
    let missing: Vec<&str> = pages.clone().filter(|page| !docs.join(page).is_file()).collect();
    assert!(missing.is_empty(), "{missing:?}");
    assert_eq!(pages.count(), ALERTS.matches("- alert: ").count());
}
