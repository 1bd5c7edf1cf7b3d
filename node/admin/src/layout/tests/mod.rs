//! Tests of staging, of the layouts that are planned for staged changes, and of the error messages.

use std::collections::BTreeSet;

use trellis_cluster::{Amount, Count};
use trellis_env::seeded::NodeRules;
use trellis_spec::layout::assign::AssignError;
use trellis_spec::layout::{CandidateError, Certificate, Epoch, Forced, LayoutVersion, Partition, initial};
use trellis_spec::quorum::NodeId;

use super::messages::explain;
use super::*;
use crate::plan::{Draft, DraftError, PartitionSizes, draft_forced};

mod capacity;
mod duration;
mod growth;
mod joins;
mod relays;
mod shares;

const TIB: u64 = 1 << 40;
const STORAGE: Role = Role::Storage { capacity_bytes: TIB };

fn member(number: u8) -> Member {
    Member::storage([number; 32], [number; 16], format!("zone-{number}"), TIB)
}

fn name(number: u8) -> NodeName {
    NodeName::of(&member(number))
}

/// A unique prefix of a node's ID.
fn prefix(number: u8) -> String {
    format!("{number:02x}{number:02x}")
}

/// Nodes 1 to 3 each store a replica of every partition. Nodes 4 and 5 are known but have no role.
struct Fixture {
    knowledge: Knowledge,
    staged: Staged,
    offline: BTreeSet<NodeId>,
}

impl Fixture {
    fn new() -> Self {
        Fixture {
            knowledge: Knowledge::of(initial((1..=3).map(member).collect(), 3, 64).unwrap()),
            staged: Staged::default(),
            offline: BTreeSet::new(),
        }
    }

    fn stage(&mut self, change: Change) -> Result<(), StagedError> {
        let node_names: BTreeSet<NodeName> = (1..=5).map(name).collect();
        let newest = self.knowledge.newest().unwrap();
        let lost = self.knowledge.lost();
        self.staged.stage(newest, &node_names, lost, change)
    }

    fn assign(&mut self, node: &str, zone: Option<&str>, role: Option<Role>) -> Result<(), StagedError> {
        self.stage(Change::Assign { node: node.to_owned(), zone: zone.map(str::to_owned), role, tags: None })
    }

    fn remove(&mut self, number: u8) -> Result<(), StagedError> {
        self.stage(Change::Remove { node: prefix(number) })
    }

    fn draft(&self) -> Result<Draft, DraftError> {
        let requirements = self.staged.requirements(self.knowledge.newest().unwrap());
        draft(&self.knowledge, requirements, &self.offline)
    }

    fn apply(&mut self) {
        let next = self.draft().unwrap().next;
        self.knowledge.learn(next).unwrap();
        self.staged = Staged::default();
    }

    /// Completes the migration, as if every node had copied its newly assigned partitions.
    fn finish_migration(&mut self) {
        let newest = self.knowledge.newest().unwrap().clone();
        self.finish_migration_of(newest.partitions());
    }

    fn finish_migration_of(&mut self, partitions: impl Iterator<Item = Partition>) {
        let newest = self.knowledge.newest().unwrap().clone();
        for partition in partitions {
            let synced = |_| newest.version;
            let certificate =
                Certificate::of::<NodeRules>(&self.knowledge, newest.members[0].id, partition, newest.version, synced);
            self.knowledge.retire(&certificate.unwrap());
        }
    }
}

#[test]
fn offline_node_is_left_out_and_regains_partitions_when_it_returns() {
    let mut fixture = Fixture::new();
    let partition_count = |fixture: &Fixture| {
        let newest = fixture.knowledge.newest().unwrap();
        let count_for = |node| newest.row_partitions().filter(|partition| newest.holds(node, *partition)).count();
        [1, 2, 3, 4].map(|number| count_for(name(number).id()))
    };
    fixture.offline = BTreeSet::from([name(3).id()]);
    let too_few = matches!(fixture.draft(), Err(DraftError::Assign(AssignError::TooFewNodes { .. })));
    assert!(too_few, "no other node can take its partitions");
    fixture.assign(&prefix(4), Some("zone-4"), Some(STORAGE)).unwrap();
    assert_eq!(fixture.draft().unwrap().left_out().count(), 1);
    fixture.apply();
    fixture.finish_migration();
    assert_eq!(partition_count(&fixture), [64, 64, 0, 64]);
    assert_eq!(fixture.draft(), Err(DraftError::Unchanged), "the node is still offline");
    fixture.offline.clear();
    assert_eq!(fixture.draft().unwrap().left_out().count(), 0);
    fixture.apply();
    assert_eq!(partition_count(&fixture), [48; 4]);
}

#[test]
fn node_that_returns_during_a_migration_regains_all_partitions_afterwards() {
    let mut fixture = Fixture::new();
    fixture.assign(&prefix(4), Some("zone-4"), Some(STORAGE)).unwrap();
    fixture.offline = BTreeSet::from([name(3).id()]);
    fixture.apply();
    fixture.offline.clear();
    let partition_count = |fixture: &Fixture| {
        let newest = fixture.knowledge.newest().unwrap();
        let partitions = newest.row_partitions().filter(|partition| newest.holds(name(3).id(), *partition));
        partitions.count()
    };
    fixture.apply();
    assert!(partition_count(&fixture) < 48, "the node cannot rejoin a partition that it is still leaving");
    fixture.finish_migration();
    fixture.apply();
    assert_eq!(partition_count(&fixture), 48);
    fixture.finish_migration();
    assert_eq!(fixture.draft(), Err(DraftError::Unchanged));
}

#[test]
fn replacement_inherits_the_role_and_partitions_of_the_old_node() {
    let mut fixture = Fixture::new();
    let replace = |old: &str, new: &str| Change::Replace { old: old.to_owned(), new: new.to_owned() };
    for (old, new, error) in [
        (4, 5, StagedError::NotAMember(name(4))),
        (1, 2, StagedError::HasRole(name(2))),
        (1, 1, StagedError::HasRole(name(1))),
    ] {
        assert_eq!(fixture.stage(replace(&prefix(old), &prefix(new))), Err(error));
    }
    assert!(fixture.staged.is_empty());
    fixture.assign(&prefix(2), Some("attic"), None).unwrap();
    fixture.stage(replace(&prefix(2), &prefix(4))).unwrap();
    let requirements = fixture.staged.requirements(fixture.knowledge.newest().unwrap());
    let new = requirements.members.iter().find(|member| member.id == name(4).id()).unwrap();
    assert_eq!((&*new.zone, Role::of(new.role)), ("attic", STORAGE), "the staged zone of the old node is inherited");
    assert!(requirements.members.iter().all(|member| member.id != name(2).id()));
    // A replacement node can itself be replaced before anything is applied.
    fixture.stage(replace(&prefix(4), &prefix(5))).unwrap();
    let preview = fixture.draft().unwrap().preview(&PartitionSizes::default());
    let changes: Vec<(u64, u64)> = preview.nodes.iter().map(|node| (node.gains, node.loses)).collect();
    assert_eq!((preview.moves, changes.iter().filter(|change| **change == (64, 0)).count()), (64, 1));
}

#[test]
fn successor_of_a_layout_with_an_invalid_proof_has_a_valid_one() {
    let mut fixture = Fixture::new();
    let newest = fixture.knowledge.newest().unwrap().clone();
    // All replicas are on two nodes, although three have capacity.
    let forged = Layout {
        version: newest.version.next(),
        previous: newest.hash(),
        replication_factor: 2,
        assignment: vec![vec![0, 1]; newest.assignment.len()],
        ..newest.clone()
    };
    assert!(forged.check(Some(&newest)).is_err());
    fixture.knowledge.learn(forged.clone()).unwrap();
    fixture.finish_migration();
    fixture.assign(&prefix(4), Some("attic"), Some(STORAGE)).unwrap();
    let draft = fixture.draft().unwrap();
    assert_eq!(draft.newest, forged);
    assert_eq!(draft.next.check(Some(&forged)), Ok(()));
}

#[test]
fn staged_changes_accumulate_and_survive_a_restart() {
    let mut fixture = Fixture::new();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("staged");
    assert_eq!(Staged::load(&file).unwrap(), Staged::default());
    fixture.assign(&prefix(4), Some("attic"), Some(STORAGE)).unwrap();
    fixture.assign(&prefix(4), Some("garden"), None).unwrap();
    fixture.assign(&prefix(1), None, Some(Role::Gateway)).unwrap();
    fixture.remove(2).unwrap();
    let config =
        |replication_factor, zone_redundancy| Change::Config { replication_factor, zone_redundancy, offline: None };
    fixture.stage(config(Some(2), None)).unwrap();
    fixture.stage(config(None, Some("1".parse().unwrap()))).unwrap();
    fixture.staged.save(&file).unwrap();
    assert_eq!(Staged::load(&file).unwrap(), fixture.staged);
    let requirements = fixture.staged.requirements(fixture.knowledge.newest().unwrap());
    let zones = requirements.members.iter().map(|member| (member.key[0], &*member.zone, Role::of(member.role)));
    let zones: BTreeSet<(u8, &str, bool)> = zones.map(|(key, zone, role)| (key, zone, role == STORAGE)).collect();
    let expected = [(1, "zone-1", false), (3, "zone-3", true), (4, "garden", true)];
    assert_eq!(zones, BTreeSet::from(expected));
    assert_eq!((requirements.replication_factor, Redundancy(requirements.redundancy)), (2, "1".parse().unwrap()));
    let report = fixture.staged.report(fixture.knowledge.newest().unwrap());
    assert!(report.nodes.contains(&NewRole::Remove { id: name(2).to_string() }));
    assert_eq!(report.nodes.len(), 3);
    std::fs::write(&file, "{}x").unwrap();
    assert!(Staged::load(&file).unwrap_err().to_string().contains("stage them again"));
}

#[test]
fn invalid_changes_are_rejected_with_the_next_step() {
    let mut fixture = Fixture::new();
    let message = |result: Result<(), StagedError>| result.unwrap_err().to_string();
    let unknown = message(fixture.assign("99", Some("zone"), Some(STORAGE)));
    assert!(unknown.contains("trellis node connect ID@HOST:PORT"), "{unknown}");
    let ambiguous = message(fixture.assign("0", Some("zone"), Some(STORAGE)));
    assert!(ambiguous.contains("0101010101010101, 0202020202020202"), "{ambiguous}");
    let incomplete = message(fixture.assign(&prefix(4), Some("zone"), None));
    assert!(incomplete.contains("--capacity SIZE"), "{incomplete}");
    let no_member = message(fixture.remove(4));
    assert!(no_member.contains("nothing to remove"), "{no_member}");
    let empty_change = Change::Config { replication_factor: None, zone_redundancy: None, offline: None };
    assert_eq!(fixture.stage(empty_change), Err(StagedError::Nothing));
    let invalid_zone = fixture.assign(&prefix(4), Some("a\nb"), Some(STORAGE));
    assert_eq!(invalid_zone, Err(StagedError::Name("a\nb".to_owned())));
    let same_key_name = NodeName { disk: [9; 16], ..name(1) };
    let change = Change::Assign {
        node: same_key_name.to_string(),
        zone: Some("zone".to_owned()),
        role: Some(STORAGE),
        tags: None,
    };
    let same_key = fixture.staged.stage(
        fixture.knowledge.newest().unwrap(),
        &BTreeSet::from([same_key_name]),
        &BTreeSet::new(),
        change,
    );
    assert!(message(same_key).contains("the key of node 0101010101010101"));
    assert!(fixture.staged.is_empty(), "rejected changes are not staged");
    assert_eq!(fixture.draft(), Err(DraftError::Unchanged));
}

#[test]
fn lost_node_cannot_be_assigned_a_role() {
    let mut fixture = Fixture::new();
    fixture.assign(&prefix(4), Some("attic"), Some(STORAGE)).unwrap();
    let lost = BTreeSet::from([name(3).id(), name(4).id()]);
    let forced = Forced::assess(&fixture.knowledge, Epoch(1), lost);
    let fewer_replicas = Staged { replication_factor: Some(2), ..Staged::default() };
    let requirements = fewer_replicas.requirements(fixture.knowledge.newest().unwrap());
    let next = draft_forced(&fixture.knowledge, requirements, &fixture.offline, forced).unwrap().next;
    fixture.knowledge.learn(next).unwrap();
    let error = fixture.assign(&prefix(3), Some("attic"), Some(STORAGE));
    assert_eq!(error, Err(StagedError::Lost(name(3))));
    let message = error.unwrap_err().to_string();
    assert!(message.contains("declared lost") && message.contains("trellis node init"), "{message}");
    let replace = Change::Replace { old: prefix(1), new: prefix(3) };
    assert_eq!(fixture.stage(replace), Err(StagedError::Lost(name(3))));
    fixture.remove(4).unwrap();
    assert!(fixture.staged.is_empty(), "an assignment that was staged before the force can be cancelled");
}

#[test]
fn removing_a_staged_node_cancels_its_assignment() {
    let mut fixture = Fixture::new();
    fixture.assign(&prefix(4), Some("attic"), Some(STORAGE)).unwrap();
    fixture.remove(4).unwrap();
    assert!(fixture.staged.is_empty());
    fixture.assign(&prefix(1), Some("zone-1"), None).unwrap();
    assert_eq!(fixture.draft(), Err(DraftError::Unchanged));
}

#[test]
fn preview_reports_assignments_and_migration_size() {
    let mut fixture = Fixture::new();
    fixture.assign(&prefix(4), Some("zone-4"), Some(STORAGE)).unwrap();
    let draft = fixture.draft().unwrap();
    assert_eq!(draft.next.check(Some(&draft.newest)), Ok(()));
    // Every row partition has one row. The blocks have not been counted yet.
    let row = Count { amount: Amount { rows: 1, blocks: 0, bytes: 10 }, at_us: 5_000_000, layout: LayoutVersion(1) };
    let counted = draft.newest.row_partitions().map(|partition| (partition, row));
    let preview = draft.preview(&PartitionSizes::of(counted.collect(), 65_000_000));
    assert_eq!((preview.version, preview.moves, preview.left), (2, 48, 0));
    assert_eq!((preview.copies.counted.rows, preview.copies.counted.bytes), (48, 480));
    assert_eq!((preview.copies.uncounted, preview.copies.counted_seconds_ago), (48, 60));
    assert_eq!((preview.usable_bytes_before, preview.usable_bytes_after), (TIB, TIB / 48 * 64));
    assert_eq!(preview.bytes_to_move_at_most, 48 * TIB / 64);
    let new = preview.nodes.iter().find(|node| node.id == name(4).to_string()).unwrap();
    assert_eq!((new.before, new.after, new.gains, new.loses), (0, 48, 48, 0));
    assert_eq!(new.copies, preview.copies, "the others gain nothing");
    assert_eq!(new.role, Some(STORAGE));
    let mut fixture = Fixture::new();
    fixture.remove(3).unwrap();
    let message = explain(&fixture.draft().unwrap_err(), &fixture.staged, &BTreeSet::new());
    assert!(message.contains("3 replicas cannot be stored on 2 storage nodes: add nodes"), "{message}");
    fixture.assign(&prefix(5), Some("zone-5"), Some(STORAGE)).unwrap();
    let preview = fixture.draft().unwrap().preview(&PartitionSizes::default());
    let removed = preview.nodes.iter().find(|node| node.id == name(3).to_string()).unwrap();
    assert_eq!((removed.role, removed.loses, preview.moves), (None, 64, 64));
}

#[test]
fn removed_node_regains_partitions_only_after_the_transition() {
    let mut fixture = Fixture::new();
    fixture.assign(&prefix(4), Some("zone-4"), Some(STORAGE)).unwrap();
    fixture.remove(3).unwrap();
    fixture.apply();
    fixture.assign(&prefix(3), Some("zone-3"), Some(STORAGE)).unwrap();
    let during_migration = fixture.draft().unwrap();
    let partition_count = |draft: &Draft| {
        let partitions = draft.next.row_partitions();
        partitions.filter(|partition| draft.next.holds(name(3).id(), *partition)).count()
    };
    assert_eq!(partition_count(&during_migration), 0, "the node is still leaving every partition");
    fixture.finish_migration();
    let after_migration = fixture.draft().unwrap();
    assert_eq!(partition_count(&after_migration), 48);
    assert_eq!(after_migration.next.check(Some(&after_migration.newest)), Ok(()));
}

#[test]
fn number_of_active_layouts_is_limited() {
    let mut fixture = Fixture::new();
    for zone in ["a", "b"] {
        fixture.assign(&prefix(1), Some(zone), None).unwrap();
        fixture.apply();
    }
    fixture.assign(&prefix(1), Some("c"), None).unwrap();
    let error = fixture.draft().unwrap_err();
    assert_eq!(error, DraftError::Unfit(CandidateError::TooManyActive(Partition(0))));
    let message = explain(&error, &fixture.staged, &BTreeSet::new());
    assert!(message.contains("trellis layout history") && message.contains("remain staged"), "{message}");
    fixture.finish_migration();
    assert_eq!(fixture.draft().unwrap().next.version, LayoutVersion(4));
}
