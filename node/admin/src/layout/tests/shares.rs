//! Tests of staging and planning layouts with an erasure code or a witness.

use serde_json::{Value, json};
use trellis_cluster::{Condition, ConditionReply, DiskContents, DiskReport, DiskState, Redundancy};
use trellis_spec::layout::{LayoutRequirements, first};
use trellis_spec::share::Code;

use super::capacity::sizes_of;
use super::*;
use crate::layout::messages::short_id;
use crate::layout::shares::{adoption, full_nodes, rules};
use crate::plan::UnrecoverableBlocks;

const GIB: u64 = 1 << 30;

fn code(code: &str) -> Value {
    json!({ "change": "shares", "erasure_code": code })
}

fn witness(number: u8) -> Value {
    json!({ "change": "shares", "witnesses": { prefix(number): true } })
}

fn in_zone(number: u8, zone: &str) -> Value {
    json!({ "change": "assign", "node": prefix(number), "zone": zone, "role": STORAGE })
}

fn replicas(factor: u8) -> Value {
    json!({ "change": "config", "replication_factor": factor })
}

fn tag(number: u8, tag: &str) -> Value {
    json!({ "change": "assign", "node": prefix(number), "tags": [tag] })
}

fn replace(old: u8, new: u8) -> Value {
    json!({ "change": "replace", "old": prefix(old), "new": prefix(new) })
}

fn disk(free_bytes: u64) -> DiskReport {
    DiskReport {
        directory: String::new(),
        holds: DiskContents::Data,
        size_bytes: Some(TIB),
        free_bytes: Some(free_bytes),
        state: DiskState::InUse,
        why: None,
    }
}

impl Fixture {
    /// A cluster with the code 2+1, in which only the rows have migrated to a layout with this change.
    fn stalled_after(request: Value) -> Self {
        let mut fixture = Fixture::after(&[code("2+1")]);
        let next = fixture.plan(&[request]).unwrap().next;
        fixture.apply();
        fixture.finish_migration_of(next.row_partitions());
        fixture
    }

    /// The cluster once it has migrated to a layout with these changes.
    fn after(requests: &[Value]) -> Self {
        let mut fixture = Fixture::new();
        fixture.plan(requests).unwrap();
        fixture.apply();
        fixture.finish_migration();
        fixture
    }

    /// Stages requests, and drafts a layout with the checks of a preview.
    fn plan(&mut self, requests: &[Value]) -> Result<Draft, String> {
        let newest = self.knowledge.newest().unwrap();
        let names = (1..=5).map(name).collect();
        for request in requests {
            let request = serde_json::from_value(request.clone()).map_err(|error| error.to_string())?;
            let staged = self.staged.stage_request(newest, &names, &BTreeSet::new(), request);
            staged.map_err(|error| error.to_string())?;
        }
        rules::check_staged(newest, &self.staged)?;
        let draft = self.draft().map_err(|error| explain(&error, &self.staged, &names))?;
        rules::check_zones(&draft, &self.staged).map(|()| draft)
    }
}

#[test]
fn impossible_and_unsafe_layouts_are_rejected_with_the_cause() {
    for (requests, cause) in [
        (vec![code("3+1")], "the supported erasure codes are"),
        (vec![code("4+2")], "needs 6 storage nodes"),
        (vec![code("2+1"), replicas(2)], "--erasure-code none"),
        (vec![code("2+1"), in_zone(3, "zone-1")], "the loss of zone zone-1"),
        (vec![code("2+1"), witness(3)], "cannot have both"),
        (vec![witness(2), witness(3)], "only one witness"),
        (vec![witness(3), json!({ "change": "remove", "node": prefix(2) })], "needs 2 other storage nodes"),
        (vec![witness(4)], "has no role yet"),
        (vec![witness(3), replicas(2)], "needs the replication factor 3"),
        (vec![witness(3), in_zone(3, "zone-1")], "shares zone zone-1"),
        (vec![witness(3), in_zone(2, "zone-1")], "both copies are in zone zone-1"),
        (vec![witness(3), in_zone(4, "zone-1")], "zone zone-1 has 2 of 3"),
        (vec![tag(3, "\0witness")], "without control characters"),
    ] {
        let error = Fixture::new().plan(&requests).err().unwrap_or_default();
        assert!(error.contains(cause), "{requests:?}: {error}");
    }
}

#[test]
fn accepted_zone_risk_is_stated_and_does_not_block_a_replacement() {
    let accept = json!({ "change": "shares", "allow_zone_loss": true });
    for (shares, warning) in [(code("2+1"), "ZONE zone-1 DESTROYS"), (witness(3), "both copies are in zone")] {
        let mut fixture = Fixture::after(&[shares, in_zone(2, "zone-1"), accept.clone()]);
        let notes = CodingReport::of(&fixture.plan(&[replace(2, 4)]).unwrap().next).notes;
        assert!(notes.concat().contains(warning), "{notes:?}");
    }
}

#[test]
fn code_and_witness_survive_new_tags_and_replacements() {
    for (shares, expected) in [(code("2+1"), (Some(Code::TwoOne), None)), (witness(3), (None, Some(name(4).id())))] {
        let mut fixture = Fixture::after(&[shares]);
        let next = fixture.plan(&[tag(1, "a"), tag(2, "b"), replace(3, 4)]).unwrap().next;
        assert_eq!((next.code(), next.witness()), expected);
        let report = serde_json::to_string(&fixture.staged.report(fixture.knowledge.newest().unwrap())).unwrap();
        assert!(!report.contains("u0000"), "{report}");
    }
}

#[test]
fn witness_without_capacity_is_used_once_the_second_site_has_joined() {
    let mut small = in_zone(3, "cloud");
    small["role"] = json!(Role::Storage { capacity_bytes: 0 });
    let remove = json!({ "change": "remove", "node": prefix(2) });
    let mut fixture = Fixture::after(&[small, witness(3), remove, replicas(1)]);
    let newest = fixture.knowledge.newest().unwrap();
    assert_eq!(factor::raise(&newest.requirements(), 3, &BTreeSet::new()), None);
    assert_eq!(fixture.plan(&[in_zone(4, "zone-4")]).unwrap().next.witness(), Some(name(3).id()));
    fixture.apply();
    let draft = fixture.plan(&[replace(3, 5)]).unwrap();
    assert_eq!((draft.plan.usable_bytes_before, draft.plan.usable_bytes_after), (TIB, TIB));
    let sizes = sizes_of(draft.next.partitions().map(|partition| (partition, GIB)));
    assert_eq!(draft.fits(&sizes), Ok(()));
    assert_eq!(draft.preview(&sizes).copies.counted.bytes, 64 * GIB, "only the rows are copied");
}

#[test]
fn narrower_code_lowers_the_desired_factor() {
    let mut fixture = Fixture::after(&[in_zone(4, "zone-4"), code("2+2")]);
    assert_eq!(factor::upper_bound(&fixture.knowledge), 4);
    fixture.remove(4).unwrap();
    fixture.plan(&[code("2+1")]).unwrap();
    fixture.apply();
    assert_eq!(factor::upper_bound(&fixture.knowledge), 3);
}

#[test]
fn removing_the_code_needs_space_for_copies_of_the_coded_data() {
    let draft = Fixture::after(&[code("2+1")]).plan(&[code("none")]).unwrap();
    assert!(draft.fits(&PartitionSizes::default()).is_err(), "nothing is counted");
    // Each node stores 640 GiB. The copies are written before the fragments are deleted.
    let sizes = sizes_of(draft.next.block_partitions().map(|partition| (partition, 10 * GIB)));
    let mut sizes = sizes.with_disks([(member(1).id, vec![disk(384 * GIB)])].into());
    assert!(draft.fits(&sizes).is_err(), "all data may be coded");
    for (coded_gib, expected) in [(320, (true, true)), (640, (true, false)), (1280, (false, false))] {
        sizes.set_coded_bytes(coded_gib * GIB);
        assert_eq!(draft.migration_size(member(1).id, &sizes).counted.bytes, coded_gib * GIB);
        assert_eq!((draft.fits(&sizes).is_ok(), rules::check_disks(&draft, &sizes).is_ok()), expected);
    }
}

#[test]
fn returning_owner_needs_no_space_for_the_fragments_that_it_still_has() {
    let mut fixture = Fixture::stalled_after(in_zone(4, "zone-4"));
    fixture.remove(4).unwrap();
    for (copied_bytes, fits) in [(0, true), (480 * GIB, false)] {
        let draft = fixture.plan(&[]).unwrap();
        let sizes = sizes_of(draft.next.block_partitions().map(|partition| (partition, 10 * GIB)))
            .with_disks([(member(1).id, vec![disk(GIB)])].into())
            .with_retained(&fixture.knowledge, &draft);
        assert_eq!(draft.preview(&sizes).copies.counted.bytes, copied_bytes);
        assert_eq!(rules::check_disks(&draft, &sizes).is_ok(), fits);
        fixture.finish_migration_of(draft.next.block_partitions().filter(|_| fits));
    }
}

#[test]
fn returning_owner_needs_space_for_the_fragments_of_another_slot() {
    let mut fixture = Fixture::stalled_after(replace(3, 4));
    let draft = fixture.plan(&[replace(2, 3)]).unwrap();
    let sizes = sizes_of(draft.next.block_partitions().map(|partition| (partition, GIB)));
    let sizes = sizes.with_retained(&fixture.knowledge, &draft);
    assert_eq!(draft.migration_size(member(3).id, &sizes).counted.bytes, 64 * GIB);
}

#[test]
fn rejected_removal_names_the_former_owner_while_it_has_its_data() {
    let mut fixture = Fixture::stalled_after(replace(3, 4));
    let advice = |fixture: &Fixture| rules::reversal_advice(&fixture.knowledge, &fixture.staged);
    assert_eq!(advice(&fixture), None);
    fixture.remove(4).unwrap();
    let command = format!("trellis node replace {} {}", short_id(&name(4)), short_id(&name(3)));
    assert!(advice(&fixture).unwrap().contains(&command));
    let newest = fixture.knowledge.newest().unwrap().clone();
    fixture.finish_migration_of(newest.block_partitions());
    assert_eq!(advice(&fixture), None);
}

#[test]
fn last_active_layout_is_reserved_for_the_replacement_of_an_offline_owner() {
    let mut fixture = Fixture::after(&[code("2+1")]);
    for (request, is_accepted) in [(tag(1, "a"), true), (tag(1, "b"), false), (replace(3, 4), true)] {
        let next = fixture.plan(&[request]).unwrap().next;
        assert_eq!(rules::check_offline_owners(&fixture.knowledge, &next, &[name(3)]).is_ok(), is_accepted);
        if is_accepted {
            fixture.apply();
        }
    }
}

#[test]
fn code_is_rejected_if_it_cannot_free_the_space_of_a_full_node() {
    let check = |requests: &[Value], stored_gib: u64| {
        let mut fixture = Fixture::new();
        let draft = fixture.plan(requests).unwrap();
        let sizes = sizes_of(draft.next.partitions().map(|partition| (partition, GIB)));
        let condition = Condition {
            without_capacity: draft.next.block_partitions().collect(),
            disks: vec![disk(0)],
            stored_bytes: Some(stored_gib * GIB),
            ..Condition::default()
        };
        let survey = Redundancy {
            conditions: [(member(3).id, ConditionReply::Condition(condition))].into(),
            ..Redundancy::default()
        };
        full_nodes::check(&fixture.knowledge, &draft, draft.next.code().unwrap(), &sizes, &survey)
    };
    // The node needs 64 GiB for rows, and 32 GiB for fragments.
    assert_eq!(check(&[code("2+1")], 100), Ok(()));
    assert!(check(&[code("2+1")], 90).unwrap_err().contains("would need 6.4"));
    let error = check(&[in_zone(4, "zone-4"), code("2+2")], 100).unwrap_err();
    assert!(error.contains("this layout moves data"), "{error}");
}

#[test]
fn code_that_a_force_has_removed_returns_with_its_replication_factor() {
    let mut fixture = Fixture::after(&[in_zone(4, "zone-4"), code("2+2")]);
    let mut requirements = fixture.knowledge.newest().unwrap().requirements();
    requirements.set_code(None);
    requirements.replication_factor = 2;
    let forced = Forced::assess(&fixture.knowledge, Epoch(1), [3, 4].map(|node| member(node).id).into());
    let draft = draft_forced(&fixture.knowledge, requirements, &BTreeSet::new(), forced).unwrap();
    assert_eq!(factor::suspended_code(&fixture.knowledge), None);
    fixture.knowledge.learn(draft.next.clone()).unwrap();
    let suspended = factor::suspended_code(&fixture.knowledge);
    assert_eq!(suspended, Some(Code::TwoTwo));

    // One new node would use up the last layout that can be active, without bringing the code back.
    let too_small = fixture.plan(&[in_zone(5, "zone-5")]).unwrap().next;
    let check = |next| rules::check_code_can_return(&fixture.knowledge, next, Code::TwoTwo, None);
    assert!(check(&too_small).unwrap_err().contains("4 storage nodes"));

    let mut requirements = draft.next.requirements();
    requirements.members.extend([5, 6].map(member));
    let raised = factor::raise(&requirements, 4, &BTreeSet::new()).unwrap();
    let restored = super::draft(&fixture.knowledge, factor::with_code(raised, suspended), &BTreeSet::new());
    let restored = restored.unwrap().next;
    assert_eq!((restored.code(), check(&restored)), (suspended, Ok(())));
    fixture.knowledge.learn(restored).unwrap();
    assert_eq!(factor::suspended_code(&fixture.knowledge), None);
}

fn unrecoverable(knowledge: &Knowledge, lost: impl Iterator<Item = u8>) -> UnrecoverableBlocks {
    let lost = lost.map(|number| name(number).id()).collect();
    UnrecoverableBlocks::of(knowledge, &Forced::assess(knowledge, Epoch(1), lost))
}

#[test]
fn stated_tolerance_is_the_most_nodes_that_a_forced_layout_can_lose_harmlessly() {
    for code in Code::ALL {
        let mut requirements = LayoutRequirements {
            members: (1..=code.width()).map(member).collect(),
            replication_factor: code.width(),
            redundancy: ZoneRedundancy::Maximum,
        };
        requirements.set_code(Some(code));
        let knowledge = Knowledge::of(first(requirements, 4).unwrap());
        let stated = Tolerance::of(&knowledge, &BTreeSet::new()).without_data_loss.nodes as u8;
        let lost = [stated, stated + 1].map(|nodes| unrecoverable(&knowledge, 1..=nodes).too_few_fragments.len());
        assert_eq!((stated, lost), (code.parity(), [0, 4]), "{code}");
    }
    let knowledge = Fixture::after(&[witness(3)]).knowledge;
    assert_eq!([2..=3, 1..=2].map(|lost| unrecoverable(&knowledge, lost).only_witness.len()), [0, 64]);
}

#[test]
fn adoption_warning_counts_the_partitions_whose_newer_blocks_are_missing() {
    let warning = |changes: &[Value], rejected: &[u8]| {
        let rejected = rejected.iter().map(|number| name(*number).id()).collect();
        adoption::warnings(&Fixture::after(changes).knowledge, &rejected, false).join("\n")
    };
    assert_eq!(warning(&[tag(1, "copies")], &[1, 2]), "");
    assert!(warning(&[code("2+1")], &[1, 3]).contains("too few in 64 of 64 partitions"));
    assert!(warning(&[witness(3)], &[1, 2]).contains("too few in 64 of 64 partitions"));
    assert!(warning(&[witness(3)], &[1, 3]).contains("suffice"));
}
