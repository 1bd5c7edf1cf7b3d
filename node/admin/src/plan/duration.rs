//! Estimates the duration of a migration from the rate limits.
//!
//! The speed of the links between zones is unknown, and is often a hundredth of the rate limit of syncs. A migration
//! that crosses zones therefore has an estimate only if an operator has limited the traffic of the sending zones.

use std::collections::BTreeSet;

use trellis_cluster::bandwidth::limit::BandwidthLimits;
use trellis_env::CollectTree;
use trellis_spec::layout::{Member, Partition};

use super::draft::Draft;
use super::footprint::Footprint;
use super::sizes::PartitionSizes;

/// The limits that apply to a migration.
pub(crate) struct RateLimits<'a> {
    /// The limit of each receiving node under client load.
    pub sync_bytes_per_s: u64,
    /// The limits of the sending zones.
    pub zones: &'a BandwidthLimits,
}

impl RateLimits<'_> {
    /// The limit of a zone, if it is the same at all times of the day.
    fn of_zone(&self, zone: &str) -> Option<u64> {
        let limit = self.zones.of_zone(Some(zone))?;
        limit.bytes_per_s.filter(|_| limit.schedule.is_empty())
    }
}

impl Draft {
    /// The duration of the migration in seconds, if links and disks reach the limits. `None` if it is unknown.
    pub(crate) fn migration_seconds(
        &self,
        sizes: &PartitionSizes,
        limits: &RateLimits<'_>,
        is_reachable: impl Fn(&Member) -> bool,
    ) -> Option<u64> {
        let footprint = Footprint::new(&self.newest, &self.next, sizes);
        // Rebuilding a fragment downloads its entire block.
        let amplification = self.newest.code().and(self.next.code()).map_or(1, |code| code.data());
        let mut busiest_node_bytes = 0;
        let mut remote_bytes = 0_u64;
        let mut sending_zones = BTreeSet::new();
        for receiver in self.receivers() {
            if !is_reachable(receiver) {
                return None;
            }
            let mut node_bytes = 0_u64;
            for partition in self.missing(receiver.id, sizes) {
                let stored_bytes = footprint.added(receiver.id, partition, sizes.bytes(partition)?);
                let bytes = stored_bytes.saturating_mul(amplification.into());
                node_bytes = node_bytes.saturating_add(bytes);
                let mut zones = self.source_zones(partition, &is_reachable);
                // A receiver prefers its own zone, but a coded block needs fragments from other zones too.
                let has_local_source = zones.remove(receiver.zone.as_str());
                let is_local = has_local_source && (zones.is_empty() || self.newest.code().is_none());
                if !is_local {
                    remote_bytes = remote_bytes.saturating_add(bytes);
                    sending_zones.extend(zones);
                }
            }
            busiest_node_bytes = busiest_node_bytes.max(node_bytes);
        }
        let zone_limits = sending_zones.into_iter().map(|zone| limits.of_zone(zone));
        let remote_bytes_per_s: u64 = zone_limits.sum::<Option<u64>>()?;
        let remote_seconds = match remote_bytes {
            0 => 0,
            bytes => bytes.checked_div(remote_bytes_per_s)?,
        };
        // Nodes copy in parallel, and each has its own limit.
        Some(remote_seconds.max(busiest_node_bytes / limits.sync_bytes_per_s.max(1)))
    }

    /// The zones from which the data of a partition can be copied.
    fn source_zones(&self, partition: Partition, is_reachable: impl Fn(&Member) -> bool) -> BTreeSet<&str> {
        let replicas = self.newest.replicas(partition).into_iter();
        let members = replicas.filter_map(|node| self.newest.member(node));
        let sources = members.filter(|member| !member.is_witness() && is_reachable(member));
        sources.map(|member| member.zone.as_str()).collect_tree()
    }
}
