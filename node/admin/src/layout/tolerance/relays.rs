//! The effect of relayed links on the tolerance. A relay may store nothing, but its failure can disconnect a running
//! node from the replicas, and requests through that node then fail.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use trellis_env::CollectTree;
use trellis_link::{PeerId, RelayedLink};
use trellis_spec::quorum::NodeId;

use super::Failures;

/// The nodes that fail together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Domain<'a> {
    Node(PeerId),
    Zone(&'a str),
}

type Outage<'a> = BTreeSet<Domain<'a>>;

/// The members of a cluster, and the links between them that need a relay.
pub(super) struct Topology<'a> {
    pub links: &'a [RelayedLink],
    /// The zones of all members. A relay without a role has none, and fails alone.
    pub zones: BTreeMap<PeerId, &'a str>,
    /// The members that have not failed yet.
    pub available: BTreeMap<NodeId, PeerId>,
    /// Each distinct set of replicas, with the size of its quorum.
    pub replica_sets: BTreeSet<(Vec<NodeId>, usize)>,
}

impl<'a> Topology<'a> {
    /// Lowers `serving` to the failures after which every remaining member reaches a quorum of every partition, and
    /// adds the zones whose failure alone prevents that.
    pub(super) fn restrict(&self, serving: &mut Failures, critical_zones: &mut BTreeSet<&'a str>) {
        let zone_of = |node: PeerId| self.zones.get(&node).copied().map_or(Domain::Node(node), Domain::Zone);
        for outage in self.outages(serving.nodes, &Domain::Node) {
            serving.nodes = serving.nodes.min(self.tolerated(&outage, &Domain::Node));
        }
        for outage in self.outages(serving.zones.max(1), &zone_of) {
            let tolerated = self.tolerated(&outage, &zone_of);
            serving.zones = serving.zones.min(tolerated);
            if let (0, Some(Domain::Zone(zone))) = (tolerated, outage.first()) {
                critical_zones.insert(*zone);
            }
        }
    }

    /// The outages of at most `size_max` domains that consist of all relays of some links.
    fn outages(&self, size_max: usize, domain_of: &dyn Fn(PeerId) -> Domain<'a>) -> BTreeSet<Outage<'a>> {
        let of_links = self.links.iter().map(|link| link.relays().map(domain_of).collect_tree());
        let mut outages = BTreeSet::from([Outage::new()]);
        for relays in of_links.collect_tree::<BTreeSet<Outage<'a>>>() {
            let larger = Vec::from_iter(outages.iter().map(|outage| outage | &relays));
            outages.extend(larger.into_iter().filter(|outage| outage.len() <= size_max));
        }
        outages
    }

    /// The number of failed domains that is harmless, however the others are added to those of `outage`. Only members
    /// that the outage disconnects from a peer are considered.
    fn tolerated(&self, outage: &Outage<'a>, domain_of: &dyn Fn(PeerId) -> Domain<'a>) -> usize {
        let is_up = |node: PeerId| !outage.contains(&domain_of(node));
        let broken = Vec::from_iter(self.links.iter().filter(|link| !link.relays().any(is_up)));
        let mut tolerated = usize::MAX;
        for member in self.available.values().filter(|member| is_up(**member)) {
            let cut_off = BTreeSet::from_iter(broken.iter().filter_map(|link| link.other_end(*member)));
            if cut_off.is_empty() {
                continue;
            }
            for (replicas, quorum) in &self.replica_sets {
                let replicas = replicas.iter().filter_map(|node| self.available.get(node).copied());
                let reached = replicas.filter(|node| is_up(*node) && !cut_off.contains(node));
                tolerated = tolerated.min(match harmless(reached.map(domain_of), *quorum) {
                    Some(further) => outage.len() + further,
                    None => outage.len().saturating_sub(1),
                });
            }
        }
        tolerated
    }
}

/// The number of arbitrary domains without which a quorum remains, given the domain of each replica. `None` if there is
/// no quorum.
fn harmless<'a>(replicas: impl Iterator<Item = Domain<'a>>, quorum: usize) -> Option<usize> {
    let mut counts: BTreeMap<Domain<'a>, usize> = BTreeMap::new();
    replicas.for_each(|domain| *counts.entry(domain).or_default() += 1);
    let mut counts = Vec::from_iter(counts.into_values());
    counts.sort_by_key(|count| Reverse(*count));
    (0..counts.len()).rfind(|failed| counts[*failed..].iter().sum::<usize>() >= quorum)
}
