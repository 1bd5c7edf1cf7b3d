//! Clusters grow and shrink by random steps of the manual. After each step, the replication factor must be the one that
//! the manual promises, and the stated tolerance must equal the one found by trying every set of failures.

use fastrand::Rng;
use trellis_spec::layout::View;
use trellis_spec::quorum::{Verdict, Vote};

use super::*;

const ZONES: [&str; 4] = ["attic", "barn", "cellar", "dock"];
const NODES_MAX: usize = 7;
const STEPS: u8 = 20;

struct Cluster {
    knowledge: Knowledge,
    recorded: BTreeSet<String>,
    /// The factor that the operator wants, which the test tracks independently.
    wanted: u8,
}

impl Cluster {
    fn newest(&self) -> &Layout {
        self.knowledge.newest().unwrap()
    }

    /// Stages and commits changes, with a forced layout if nodes are `lost`. Returns false if they were rejected.
    fn change(&mut self, changes: Vec<Change>, lost: BTreeSet<NodeId>) -> bool {
        let knowledge = &self.knowledge;
        let none = BTreeSet::new();
        let mut staged = Staged::default();
        let names = (0..=STEPS).map(name).collect();
        for change in changes {
            staged.stage(self.newest(), &names, knowledge.lost(), change).unwrap();
        }
        let requirements = staged.requirements(self.newest());
        let is_recorded = lost.is_empty() && staged.needs_record(knowledge);
        let result = if lost.is_empty() {
            let raised = factor::raise(&requirements, factor::desired(knowledge, &self.recorded), &none);
            let raised = raised.filter(|_| staged.replication_factor.is_none());
            draft(knowledge, raised.unwrap_or(requirements), &none)
        } else {
            let forced = Forced::assess(knowledge, Epoch(knowledge.epoch().0 + 1), lost);
            draft_forced(knowledge, requirements, &none, forced)
        };
        let draft = match result {
            Ok(draft) => draft,
            Err(DraftError::Unchanged) if is_recorded => Draft::unchanged(knowledge).unwrap(),
            Err(DraftError::Unchanged | DraftError::Unfit(_) | DraftError::Assign(AssignError::Stuck(_))) => {
                return false;
            }
            Err(error) => panic!("{error:?}"),
        };
        let stated = draft.preview(&PartitionSizes::default()).tolerance;
        assert_is_real(&stated, &Knowledge::of(draft.next.clone()), &none);
        if draft.next.barred.is_empty() {
            assert_eq!(avoidable_zone_risk(&draft.next), None);
        }
        self.recorded.extend(is_recorded.then(|| factor::record_name(&draft.next)));
        self.knowledge.learn(draft.next).unwrap();
        true
    }

    /// Takes one step, in which the node `new` can join.
    fn step(&mut self, rng: &mut Rng, new: u8) {
        let mut members = self.newest().members.clone();
        rng.shuffle(&mut members);
        let count = members.len() as u8;
        let before = self.newest().replication_factor;
        let old = NodeName::of(&members[0]).to_string();
        let zone = ZONES[rng.usize(..7) / 2];
        let capacity_bytes = TIB * rng.u64(1..4);
        let assign = |node: String| Change::Assign {
            node,
            zone: Some(zone.to_owned()),
            role: Some(Role::Storage { capacity_bytes }),
            tags: None,
        };
        let config =
            |factor: u8| Change::Config { replication_factor: Some(factor), zone_redundancy: None, offline: None };
        let lower_to = |nodes: u8| (nodes < before).then(|| config(nodes));
        let mut lost = BTreeSet::new();
        let mut wanted = self.wanted;
        let changes: Vec<Change> = match rng.u8(..12) {
            0..=4 if members.len() < NODES_MAX => vec![assign(prefix(new))],
            5 => vec![Change::Replace { old, new: prefix(new) }],
            6 if count > 1 => lower_to(count - 1).into_iter().chain([Change::Remove { node: old }]).collect(),
            7 if count > 1 => {
                lost.extend(members.iter().skip(members.len() / 2).map(|member| member.id));
                lower_to(count / 2).into_iter().collect()
            }
            8 | 9 => {
                self.migrate(|| true);
                wanted = rng.u8(1..=6).min(count);
                vec![config(wanted)]
            }
            _ => vec![assign(old)],
        };
        if self.change(changes, lost) {
            self.wanted = wanted;
        }
    }

    /// Finishes the migration of the selected partitions.
    fn migrate(&mut self, mut is_selected: impl FnMut() -> bool) {
        let version = self.newest().version;
        for partition in self.newest().partitions().filter(|_| is_selected()) {
            self.knowledge.adopt_view(partition, View { lo: version, hi: version });
        }
    }
}

fn subsets<T: Copy>(items: &[T]) -> Vec<Vec<T>> {
    let subset =
        |bits: usize| (0..items.len()).filter(|index| bits >> index & 1 == 1).map(|index| items[index]).collect();
    (0..1_usize << items.len()).map(subset).collect()
}

/// Tries every set of nodes and of zones on every partition, with the quorum rule that requests use.
fn assert_is_real(stated: &Tolerance, knowledge: &Knowledge, unavailable: &BTreeSet<NodeId>) {
    let zone_of = |node: NodeId| knowledge.newest_first().find_map(|layout| layout.member(node)).unwrap().zone.as_str();
    let vote = |is_yes: bool| if is_yes { Vote::Yes } else { Vote::No };
    // The sizes of the smallest sets of nodes and of zones that stop requests, and that destroy data.
    let mut smallest = [[usize::MAX; 2]; 2];
    let mut critical = BTreeSet::new();
    for partition in knowledge.newest().unwrap().partitions() {
        let view = knowledge.view(partition);
        let sets = knowledge.replica_sets::<NodeRules>(partition, view);
        // The quorums that acknowledged writes while the oldest active layout was the only one.
        let earlier = Knowledge::of(knowledge.layout(view.lo).unwrap().clone());
        let earlier = earlier.replica_sets::<NodeRules>(partition, earlier.view(partition));
        for failed in subsets(&sets.members()) {
            let is_down = |node: NodeId| {
                failed.contains(&node) || unavailable.contains(&node) || knowledge.lost().contains(&node)
            };
            let stops = sets.verdict(|node| vote(!is_down(node))) != Verdict::Reached;
            let destroys =
                [&sets, &earlier].iter().any(|sets| sets.verdict(|node| vote(is_down(node))) == Verdict::Reached);
            let zones: BTreeSet<&str> = failed.iter().copied().map(zone_of).collect();
            for (sizes, is_fatal) in smallest.iter_mut().zip([stops, destroys || knowledge.accepts_loss_in(partition)])
            {
                if is_fatal {
                    *sizes = [sizes[0].min(failed.len()), sizes[1].min(zones.len())];
                }
            }
            if stops && zones.len() == 1 {
                critical.extend(zones);
            }
        }
    }
    let real =
        smallest.map(|[nodes, zones]| Failures { nodes: nodes.saturating_sub(1), zones: zones.saturating_sub(1) });
    assert_eq!([stated.without_stopping, stated.without_data_loss], real);
    assert_eq!(stated.has_quorums, smallest[0][0] > 0);
    if stated.has_quorums {
        assert_eq!(stated.critical_zones, Vec::from_iter(critical));
    }
}

fn grow_and_shrink(seeds: std::ops::Range<u64>) {
    let mut seen = BTreeSet::new();
    for seed in seeds {
        println!("seed {seed}");
        let mut rng = Rng::with_seed(seed);
        let mut cluster = Cluster {
            knowledge: Knowledge::of(initial(vec![member(0)], 1, 4).unwrap()),
            recorded: BTreeSet::new(),
            wanted: 3,
        };
        for step in 1..=STEPS {
            cluster.step(&mut rng, step);
            let newest = cluster.newest().clone();
            assert_eq!(factor::desired(&cluster.knowledge, &cluster.recorded), cluster.wanted);
            assert_eq!(newest.replication_factor, cluster.wanted.min(newest.members.len() as u8));
            let ids = newest.members.iter().map(|member| member.id);
            let unavailable = ids.filter(|_| rng.u8(..10) == 0).collect();
            let stated = Tolerance::of(&cluster.knowledge, &unavailable);
            assert_is_real(&stated, &cluster.knowledge, &unavailable);
            seen.insert((stated.without_stopping.nodes, stated.without_stopping.zones));
            let waits = rng.u8(..4) > 0;
            cluster.migrate(|| waits || rng.bool());
        }
    }
    assert!(seen.is_superset(&BTreeSet::from([(0, 0), (1, 0), (1, 1), (2, 1)])), "{seen:?}");
}

#[test]
fn stated_tolerance_is_real_while_clusters_grow_and_shrink() {
    grow_and_shrink(0..60);
}

mod extended {
    #[test]
    #[ignore = "extended"]
    fn stated_tolerance_is_real_while_clusters_grow_and_shrink() {
        super::grow_and_shrink(60..1_000);
    }
}

/// The initial layout of equal nodes, each of which is given as the letter of its zone.
fn configured(zones: &str, factor: u8) -> Layout {
    let members = (1..).zip(zones.chars()).map(|(number, zone)| Member { zone: zone.to_string(), ..member(number) });
    initial(members.collect(), factor, 16).unwrap()
}

#[test]
fn configured_factor_is_a_choice_unless_the_nodes_allow_no_more() {
    for (zones, configured_factor, desired) in [("a", 1, 3), ("ab", 2, 3), ("ab", 1, 1), ("abc", 2, 2), ("abcde", 5, 5)]
    {
        assert_eq!(factor::upper_bound(&Knowledge::of(configured(zones, configured_factor))), desired, "{zones}");
    }
}

#[test]
fn incomplete_replica_lowers_the_tolerance_but_keeps_its_vote() {
    let layout = configured("abc", 3);
    let incomplete = (layout.members[0].id, layout.block_partitions().next().unwrap());
    let is_complete = |node, partition| (node, partition) != incomplete;
    let stated = Tolerance::observed(&Knowledge::of(layout), &BTreeSet::new(), &[], &is_complete);
    assert_eq!([stated.without_stopping, stated.without_data_loss], [Failures::default(); 2]);
    assert!(stated.has_quorums && stated.summary.contains("verified to be complete"));
}

#[test]
fn layout_can_change_although_a_dead_node_and_its_replacement_are_down() {
    let first = configured("abc", 3);
    let mut requirements = first.requirements();
    let dead = requirements.members.remove(0).id;
    requirements.members.push(member(4));
    let second = trellis_spec::layout::successor(&first, requirements, Default::default()).unwrap();
    let mut knowledge = Knowledge::of(first);
    knowledge.learn(second).unwrap();
    let stated = Tolerance::of(&knowledge, &[dead, member(4).id].into());
    assert!(stated.has_quorums && !stated.summary.contains("cannot change"), "{}", stated.summary);
}

#[test]
fn summary_states_each_weakness() {
    for (zones, factor, expected) in [
        ("a", 1, "A single node stores the only replica"),
        ("ab", 2, "Two nodes stop when either fails. Keeps all data"),
        ("abc", 1, "depends on all 3 nodes"),
        ("abc", 3, "Keeps serving after the failure of any 1 node or any 1 zone."),
        ("aab", 3, "but not of a whole zone. The failure of zone a stops requests."),
        ("aabc", 3, "Zone a has at least half of the storage nodes"),
        ("aaaabbc", 5, "The failure of zone a stops requests."),
    ] {
        let layout = configured(zones, factor);
        let summary = Tolerance::after_migration(&layout, &BTreeSet::new(), &[]).summary;
        assert!(summary.contains(expected), "{zones}: {summary}");
        assert_eq!(avoidable_zone_risk(&layout).is_some(), factor == 5, "{zones}");
    }
}
