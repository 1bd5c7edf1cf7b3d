//! Tests of the estimated duration of a migration.

use trellis_cluster::bandwidth::limit::{BandwidthLimit, BandwidthLimits, BandwidthPeriod};

use super::*;
use crate::plan::RateLimits;

const SYNC_BYTES_PER_S: u64 = 1010;
/// The size of one replica of the rows and the blocks of a partition.
const PARTITION_BYTES: u64 = 10 + 1000;

/// Replaces node 3 with node 4, in this zone. Node 4 copies all 64 partitions.
fn replacement(zone: &str) -> Draft {
    let mut fixture = Fixture::new();
    fixture.assign(&prefix(4), Some(zone), Some(STORAGE)).unwrap();
    fixture.remove(3).unwrap();
    fixture.draft().unwrap()
}

fn sizes(draft: &Draft) -> PartitionSizes {
    let count = |bytes| Count { amount: Amount::block(bytes), ..Count::default() };
    let rows = draft.newest.row_partitions().map(|partition| (partition, count(10)));
    let blocks = draft.newest.block_partitions().map(|partition| (partition, count(1000)));
    PartitionSizes::of(rows.chain(blocks).collect(), 0)
}

fn limit(bytes_per_s: Option<u64>) -> BandwidthLimit {
    BandwidthLimit { bytes_per_s, schedule: Vec::new(), utc_offset: None }
}

fn every_zone(bytes_per_s: u64) -> BandwidthLimits {
    BandwidthLimits { default: Some(limit(Some(bytes_per_s))), ..BandwidthLimits::default() }
}

fn rate_limits(zones: &BandwidthLimits) -> RateLimits<'_> {
    RateLimits { sync_bytes_per_s: SYNC_BYTES_PER_S, zones }
}

fn seconds(draft: &Draft, zones: &BandwidthLimits, offline: &[u8]) -> Option<u64> {
    let is_reachable = |node: &Member| offline.iter().all(|number| name(*number).id() != node.id);
    draft.migration_seconds(&sizes(draft), &rate_limits(zones), is_reachable)
}

#[test]
fn migration_within_a_zone_depends_only_on_the_limit_of_syncs() {
    let draft = replacement("zone-3");
    assert_eq!(seconds(&draft, &BandwidthLimits::default(), &[]), Some(64));
    assert_eq!(seconds(&draft, &every_zone(1), &[]), Some(64));
}

#[test]
fn migration_between_zones_depends_on_the_limits_of_the_reachable_senders() {
    let bytes = 64 * PARTITION_BYTES;
    assert_eq!(seconds(&replacement("zone-4"), &every_zone(10), &[]), Some(bytes / 30));
    assert_eq!(seconds(&replacement("zone-3"), &every_zone(10), &[3]), Some(bytes / 20));
    assert_eq!(seconds(&replacement("zone-4"), &every_zone(1 << 30), &[]), Some(64));
}

#[test]
fn busiest_receiver_determines_the_duration() {
    let mut fixture = Fixture::new();
    for number in [4, 5] {
        let zone = format!("zone-{number}");
        fixture.assign(&prefix(number), Some(&zone), Some(STORAGE)).unwrap();
    }
    let draft = fixture.draft().unwrap();
    let gains = draft.preview(&sizes(&draft)).nodes.into_iter().map(|node| node.gains);
    assert_eq!(seconds(&draft, &every_zone(1 << 30), &[]), gains.max());
}

#[test]
fn duration_is_unknown_unless_every_sending_zone_has_a_constant_limit() {
    let draft = replacement("zone-4");
    assert_eq!(seconds(&draft, &BandwidthLimits::default(), &[]), None);
    let scheduled = BandwidthLimit {
        schedule: vec![BandwidthPeriod { from: "07:00".to_owned(), to: "23:00".to_owned(), bytes_per_s: Some(1) }],
        ..limit(Some(10))
    };
    for exception in [limit(None), scheduled] {
        let mut limits = every_zone(10);
        limits.zones.insert("zone-2".to_owned(), exception);
        assert_eq!(seconds(&draft, &limits, &[]), None);
    }
}

#[test]
fn duration_is_unknown_without_counts_sources_or_the_receiver() {
    let draft = replacement("zone-4");
    let zones = every_zone(10);
    assert_eq!(seconds(&draft, &zones, &[4]), None);
    assert_eq!(seconds(&draft, &zones, &[1, 2, 3]), None);
    let uncounted = PartitionSizes::default();
    assert_eq!(draft.migration_seconds(&uncounted, &rate_limits(&zones), |_| true), None);
}
