//! The routine comparison of all row partitions, with one request per peer.
//!
//! It compares [fingerprints](crate::replica::changes) by the same rule as the roots of digest trees, so its result
//! counts like that of a full comparison, also for local reads. Partitions in which any replica differs are left to a
//! full comparison.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use trellis_env::{CollectTree, boxed};
use trellis_spec::digest::comparison::{Comparison, DigestScope, Roots};
use trellis_spec::digest::leaves::{Digest, LeafSet};
use trellis_spec::layout::Partition;
use trellis_spec::quorum::NodeId;

use crate::coordinator::routing::place::{Place, Spread};
use crate::differences::Difference;
use crate::inventory::copies::SyncCheck;
use crate::inventory::due::CheckGuard;
use crate::replica::changes::{ChangesRequest, Fingerprints, digest_of};
use crate::replica::rows::local::StartedComparison;

/// The time after which a peer is left out.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// A partition that is being compared.
struct Candidate<'a> {
    guard: CheckGuard<'a>,
    place: Place,
    started: Option<StartedComparison>,
}

/// The fingerprints of one node, by partition.
type FingerprintsByPartition = BTreeMap<Partition, Option<Digest>>;

impl super::Comparison {
    /// Compares the fingerprints of this node's partitions of rows. Returns those that need a full comparison.
    #[boxed]
    pub(super) async fn compare_fingerprints(&self) -> Vec<Partition> {
        let coordinator = &self.coordinator;
        let replica = &self.coordinator.replica;
        let check = SyncCheck {
            until_us: coordinator.env.clock.wall_us(),
            at: coordinator.env.clock.monotonic(),
            layout: coordinator.layouts().now().newest(),
        };
        let mut remaining = replica.partitions_of_rows();
        let mut candidates = Vec::new();
        for partition in &remaining {
            candidates.extend(self.candidate(*partition, &check).await);
        }
        let Some((view, newest)) = candidates.first().map(|first| (first.place.view, first.place.newest)) else {
            return remaining;
        };
        let partitions: Vec<Partition> = candidates.iter().map(|candidate| candidate.place.partition).collect();
        let own_fingerprints = replica.fingerprints(view, newest, &partitions).await;
        let own_fingerprints: FingerprintsByPartition = partitions.into_iter().zip(own_fingerprints).collect_tree();
        let mut places_by_node: BTreeMap<NodeId, Vec<&Place>> = BTreeMap::new();
        for candidate in &candidates {
            for node in candidate.place.sets.members() {
                places_by_node.entry(node).or_default().push(&candidate.place);
            }
        }
        places_by_node.remove(&coordinator.me());
        let mut queries = Vec::new();
        for (node, places) in &places_by_node {
            queries.push(self.fingerprints_of(*node, places, &own_fingerprints));
        }
        let mut reports: BTreeMap<NodeId, FingerprintsByPartition> =
            join_all(queries).await.into_iter().flatten().collect_tree();
        reports.insert(coordinator.me(), own_fingerprints);
        let difference = Difference { doubtful: LeafSet::default(), has_same_root: true, scope: DigestScope::ALL_ROWS };
        for Candidate { guard, place, started } in candidates {
            if self.replicas_agree(&place, &reports) && !guard.has_urgent_request() {
                self.renew_ledger(&place, started, &difference).await;
                self.repairs().copies.in_sync().insert(place.partition, check);
                remaining.retain(|partition| *partition != place.partition);
            }
        }
        remaining
    }

    /// Starts the comparison of a partition, if it was in sync and has only the newest layout.
    async fn candidate(&self, partition: Partition, check: &SyncCheck) -> Option<Candidate<'_>> {
        let place = self.coordinator.place_of(partition, Spread::Majorities);
        let is_eligible = (place.view.lo, place.view.hi) == (check.layout, check.layout)
            && self.repairs().copies.is_in_sync(partition);
        let guard = is_eligible.then(|| self.repairs().due.claim(partition))??;
        let started = self.coordinator.replica.rows().start_comparison(partition).await;
        Some(Candidate { guard, place, started })
    }

    /// Queries a peer for its fingerprints of these places, which have the same view.
    async fn fingerprints_of(
        &self,
        node: NodeId,
        places: &[&Place],
        own_fingerprints: &FingerprintsByPartition,
    ) -> Option<(NodeId, FingerprintsByPartition)> {
        let partitions: Vec<Partition> = places.iter().map(|place| place.partition).collect();
        let expected: Fingerprints = partitions.iter().map(|partition| *own_fingerprints.get(partition)?).collect();
        let request = ChangesRequest::Fingerprints {
            view: places.first()?.view,
            newest: places.first()?.newest,
            partitions: partitions.clone(),
            expected: digest_of(&expected),
        };
        // The peer adopts the view, so a crash must not undo it here.
        self.coordinator.layouts().durable().await.ok()?;
        let reply = self.coordinator.calls.query(node, request, REPLY_TIMEOUT).await?;
        Some((node, partitions.into_iter().zip(reply.unwrap_or(expected)).collect_tree()))
    }

    /// Whether a quorum has this node's fingerprint, and no replica has reported another one. K2V items are imported
    /// even from a minority.
    fn replicas_agree(&self, place: &Place, reports: &BTreeMap<NodeId, FingerprintsByPartition>) -> bool {
        let reported = |node| Some((node, *reports.get(&node)?.get(&place.partition)?));
        let reported = place.sets.members().into_iter().filter_map(reported);
        let roots: Option<BTreeMap<NodeId, Digest>> = reported.map(|(node, root)| Some((node, root?))).collect();
        let comparison = Comparison { me: self.coordinator.me(), sets: &place.sets };
        roots.is_some_and(|roots| {
            roots.values().min() == roots.values().max() && comparison.evaluate_roots(&roots, |_| true) == Roots::Alike
        })
    }
}
