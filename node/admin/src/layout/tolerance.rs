//! The failures that a cluster survives, and the text in which every command and page states them.
//!
//! The figures are guarantees: they hold for any choice of nodes or zones, and for a write that only a quorum has.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use trellis_cluster::in_use;
use trellis_env::CollectTree;
use trellis_env::seeded::NodeRules;
use trellis_link::{PeerId, RelayedLink};
use trellis_spec::layout::{Knowledge, Layout, Partition};
use trellis_spec::quorum::{NodeId, majority};

/// The maximum number of zones that a summary names.
const NAMED_ZONES_MAX: usize = 5;

/// The failures that a cluster survives, in addition to those of the nodes that are already unavailable.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Tolerance {
    /// Whether every partition has a quorum without any further failure.
    pub has_quorums: bool,
    /// The failures after which every remaining node still reaches a quorum of every partition.
    pub without_stopping: Failures,
    /// The permanent failures after which every acknowledged write is still on some node.
    pub without_data_loss: Failures,
    /// The zones whose failure alone takes the quorum from a partition.
    pub critical_zones: Vec<String>,
    /// A human-readable description of the tolerance.
    pub summary: String,
}

/// A number of concurrent failures: either of nodes, or of entire zones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Failures {
    /// The number of arbitrary nodes.
    pub nodes: usize,
    /// The number of arbitrary zones.
    pub zones: usize,
}

/// The number of available replicas of a partition in each zone, largest first.
type Spread<'a> = Vec<(&'a str, usize)>;

impl Tolerance {
    /// Computes the tolerance of all active layouts. The `unavailable` nodes count as failed.
    pub fn of(knowledge: &Knowledge, unavailable: &BTreeSet<NodeId>) -> Self {
        Tolerance::with_relays(knowledge, unavailable, &[])
    }

    /// Like [`Self::of`], for a cluster in which these links depend on their relays.
    pub(crate) fn with_relays(knowledge: &Knowledge, unavailable: &BTreeSet<NodeId>, links: &[RelayedLink]) -> Self {
        Tolerance::compute(knowledge, unavailable, links, &|_, _| true)
    }

    /// Like [`Self::with_relays`], for a running cluster. A replica that is not known to be complete still votes, but
    /// cannot be relied on for any data.
    pub(crate) fn observed(
        knowledge: &Knowledge,
        unavailable: &BTreeSet<NodeId>,
        links: &[RelayedLink],
        is_complete: &dyn Fn(NodeId, Partition) -> bool,
    ) -> Self {
        let mut observed = Tolerance::compute(knowledge, unavailable, links, is_complete);
        let potential = Tolerance::with_relays(knowledge, unavailable, links);
        let figures = |tolerance: &Tolerance| (tolerance.without_stopping, tolerance.without_data_loss);
        if figures(&observed) != figures(&potential) {
            let caveat = "Some replicas are not yet verified to be complete, and do not count here. ";
            observed.summary.insert_str(0, caveat);
        }
        observed
    }

    fn compute(
        knowledge: &Knowledge,
        unavailable: &BTreeSet<NodeId>,
        links: &[RelayedLink],
        is_complete: &dyn Fn(NodeId, Partition) -> bool,
    ) -> Self {
        let Some(newest) = knowledge.newest() else {
            return Tolerance::default();
        };
        // A node is in the zone that its latest layout specifies.
        let members = in_use(knowledge).flat_map(|layout| &layout.members);
        let mut zones: BTreeMap<NodeId, &str> = members.map(|member| (member.id, member.zone.as_str())).collect_tree();
        zones.retain(|node, _| !unavailable.contains(node) && !knowledge.lost().contains(node));

        let mut serving = Failures::UNLIMITED;
        let mut durable = Failures::UNLIMITED;
        let mut has_quorums = true;
        let mut critical = BTreeSet::new();
        let mut voters = BTreeSet::new();
        let mut replica_sets = BTreeSet::new();
        for partition in newest.partitions() {
            let view = knowledge.view(partition);
            for set in knowledge.replica_sets::<NodeRules>(partition, view).iter() {
                voters.extend(set.nodes().iter().copied());
                replica_sets.extend(links.first().map(|_| (set.nodes().to_vec(), set.quorum_size())));
                let spread = spread_of(set.nodes(), &zones);
                let spare = total(&spread).checked_sub(set.quorum_size());
                has_quorums &= spare.is_some();
                serving.restrict(&spread, spare.unwrap_or(0));
                let too_large = spread.iter().filter(|(_, count)| spare.is_some_and(|spare| *count > spare));
                critical.extend(too_large.map(|(zone, _)| *zone));
            }
            // Until the oldest layout is retired, a write may be on no more than a majority of its replicas.
            let layout = knowledge.layout(view.lo).unwrap_or(newest);
            let oldest = layout.replicas(partition);
            // Coded data survives only the loss of its parity, which is less than that for 4+2.
            let parity = layout.code().map_or(usize::MAX, |code| code.parity().into());
            let complete = Vec::from_iter(oldest.iter().copied().filter(|node| is_complete(*node, partition)));
            let spread = spread_of(&complete, &zones);
            // A quorum that includes an incomplete replica may be unable to supply the data.
            if total(&spread) < total(&spread_of(&oldest, &zones)) {
                serving.restrict(&spread, total(&spread).saturating_sub(majority(oldest.len())));
            }
            let spare = if knowledge.accepts_loss_in(partition) {
                0
            } else {
                parity.min(majority(oldest.len()) - 1).saturating_sub(oldest.len() - total(&spread))
            };
            durable.restrict(&spread, spare);
        }
        let without_relays = serving;
        if has_quorums && !links.is_empty() {
            let members = || in_use(knowledge).flat_map(|layout| &layout.members);
            let available = members().filter(|member| zones.contains_key(&member.id));
            let topology = Topology {
                links,
                zones: members().map(|member| (PeerId(member.key), member.zone.as_str())).collect_tree(),
                available: available.map(|member| (member.id, PeerId(member.key))).collect_tree(),
                replica_sets,
            };
            topology.restrict(&mut serving, &mut critical);
        }
        let mut tolerance = Tolerance {
            has_quorums,
            without_stopping: serving,
            without_data_loss: durable,
            critical_zones: critical.into_iter().map(str::to_owned).collect(),
            summary: String::new(),
        };
        tolerance.summary = tolerance.describe(newest, &voters, unavailable);
        if serving != without_relays {
            tolerance.summary += " Relays limit this tolerance: add a node that all sites can reach, in another zone.";
        }
        tolerance
    }

    /// Computes the tolerance of a layout once the migration to it has finished.
    pub(super) fn after_migration(layout: &Layout, unavailable: &BTreeSet<NodeId>, links: &[RelayedLink]) -> Self {
        Tolerance::with_relays(&Knowledge::of(layout.clone()), unavailable, links)
    }

    /// `voters` are the nodes with replicas in any active layout.
    fn describe(&self, newest: &Layout, voters: &BTreeSet<NodeId>, unavailable: &BTreeSet<NodeId>) -> String {
        let further = if voters.is_disjoint(unavailable) { "" } else { "further " };
        let voters = voters.len();
        if !self.has_quorums {
            return "Survives no further failure: some partitions already have no quorum.".to_owned();
        }
        if voters == 1 {
            return "A single node stores the only replica: its failure stops the cluster, and its loss destroys the data."
                .to_owned();
        }
        let mut text = match self.without_stopping.nodes {
            0 if voters == 2 => "Two nodes stop when either fails.".to_owned(),
            0 => format!("One {further}node failure can stop requests."),
            _ => format!("Keeps serving after the failure of {}.", self.without_stopping.describe(further)),
        };
        text += &match self.without_data_loss.nodes {
            0 if newest.replication_factor == 1 => {
                format!(" With one replica, the data depends on all {voters} nodes.")
            }
            0 => format!(" The permanent loss of one {further}node can destroy data."),
            _ => format!(" Keeps all data after the permanent loss of {}.", self.without_data_loss.describe(further)),
        };
        // Only the storage nodes of the newest layout elect the next one.
        let electors = newest.members.iter().filter(|member| member.role.stores());
        let running = electors.clone().filter(|member| !unavailable.contains(&member.id));
        if running.count() < majority(electors.count()) {
            text += " At least half of the storage nodes are down: the layout cannot change, and a node that restarts \
                     cannot serve.";
        } else if !self.critical_zones.is_empty() {
            let (named, others) = self.critical_zones.split_at(self.critical_zones.len().min(NAMED_ZONES_MAX));
            let others = if others.is_empty() { "" } else { ", among others," };
            text += &format!(" The failure of zone {}{others} stops requests.", named.join(" or "));
        } else if let Some(zone) = dominant_zone(newest) {
            text += &format!(
                " Zone {zone} has at least half of the storage nodes: while it is down, the layout cannot change, and a \
                 node that restarts cannot serve."
            );
        }
        text
    }
}

impl Failures {
    const UNLIMITED: Failures = Failures { nodes: usize::MAX, zones: usize::MAX };

    /// Lowers the numbers so that no failures take more than `spare` of these replicas.
    fn restrict(&mut self, spread: &Spread<'_>, spare: usize) {
        let harmless = (1..=spread.len()).take_while(|zones| total(&spread[..*zones]) <= spare);
        self.zones = self.zones.min(harmless.count());
        self.nodes = self.nodes.min(spare);
    }

    fn describe(self, further: &str) -> String {
        let any =
            |count: usize, noun: &str| format!("any {count} {further}{noun}{}", if count == 1 { "" } else { "s" });
        match self.zones {
            0 => format!("{}, but not of a whole zone", any(self.nodes, "node")),
            zones => format!("{} or {}", any(self.nodes, "node"), any(zones, "zone")),
        }
    }
}

/// Groups the nodes by zone, and skips those that are not in `zones`.
fn spread_of<'a>(nodes: &[NodeId], zones: &BTreeMap<NodeId, &'a str>) -> Spread<'a> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for zone in nodes.iter().filter_map(|node| zones.get(node).copied()) {
        *counts.entry(zone).or_default() += 1;
    }
    let mut spread: Spread<'a> = counts.into_iter().collect();
    spread.sort_by_key(|(_, count)| Reverse(*count));
    spread
}

fn total(spread: &[(&str, usize)]) -> usize {
    spread.iter().map(|(_, count)| count).sum()
}

/// The zone without which the storage nodes have no majority, which elections and restarts need.
fn dominant_zone(layout: &Layout) -> Option<&str> {
    let storage = layout.members.iter().filter(|member| member.role.stores());
    let zones: BTreeMap<NodeId, &str> = storage.map(|member| (member.id, member.zone.as_str())).collect_tree();
    let nodes: Vec<NodeId> = zones.keys().copied().collect();
    let (zone, count) = *spread_of(&nodes, &zones).first()?;
    (nodes.len() - count < majority(nodes.len())).then_some(zone)
}

// The effect of relayed links on the tolerance. A relay may store nothing, but its failure can disconnect a running
// node from the replicas, and requests through that node then fail.

/// The nodes that fail together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Domain<'a> {
    Node(PeerId),
    Zone(&'a str),
}

type Outage<'a> = BTreeSet<Domain<'a>>;

/// The members of a cluster, and the links between them that need a relay.
struct Topology<'a> {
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
    fn restrict(&self, serving: &mut Failures, critical_zones: &mut BTreeSet<&'a str>) {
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
