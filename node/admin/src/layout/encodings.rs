//! Property tests: arbitrary layout requests, responses and staged changes, including meaningless ones, survive a JSON
//! round trip.
//!
//! Each function generates a value from `Choices`, a sequence of random bytes. `one_of` lists the variants of an enum
//! as a chain: its closure maps each variant to the next, so the compiler checks that none is omitted.

use proptest::prelude::{any, proptest};
use trellis_cluster::folder::NodeName;
use trellis_config::Redundancy;
use trellis_env::choices::{Choices, assert_json_round_trip};
use trellis_spec::layout::assign::ZoneRedundancy;
use trellis_strategies::{any_value, from_choices};

use super::{
    Applied, Apply, CapacityCheck, CapacityShortfall, Change, ChangeRequest, CodeChoice, DiskCheck, Force, ForceReport,
    History, LayoutReport, LowDisk, NewRole, Preview, PreviewNode, Role, RoleReport, ShareChanges, Staged, StagedNode,
    StagedReport, Stuck, VersionReport,
};
use crate::encodings::node;

fn role(choices: &mut Choices) -> Role {
    choices.one_of(|previous, choices| match previous {
        None => Some(Role::Gateway),
        Some(Role::Gateway) => Some(Role::Storage { capacity_bytes: choices.any() }),
        Some(Role::Storage { .. }) => Some(Role::Absent { capacity_bytes: choices.any() }),
        Some(Role::Absent { .. }) => None,
    })
}

fn redundancy(choices: &mut Choices) -> Redundancy {
    Redundancy(choices.any::<ZoneRedundancy>())
}

/// Generates either a value or `None`.
fn optional<T>(choices: &mut Choices, generate: impl Fn(&mut Choices) -> T) -> Option<T> {
    choices.any::<bool>().then(|| generate(choices))
}

fn change(choices: &mut Choices) -> Change {
    choices.one_of(|previous, choices| match previous {
        None => Some(Change::Assign {
            node: choices.any(),
            zone: choices.any(),
            role: optional(choices, role),
            tags: choices.any(),
        }),
        Some(Change::Assign { .. }) => Some(Change::Remove { node: choices.any() }),
        Some(Change::Remove { .. }) => Some(Change::Replace { old: choices.any(), new: choices.any() }),
        Some(Change::Replace { .. }) => Some(Change::Config {
            offline: choices.any(),
            replication_factor: choices.any(),
            zone_redundancy: optional(choices, redundancy),
        }),
        Some(Change::Config { .. }) => None,
    })
}

fn shares(choices: &mut Choices) -> ShareChanges {
    ShareChanges {
        erasure_code: optional(choices, |choices| CodeChoice(choices.any())),
        allow_zone_loss: choices.any(),
        witnesses: choices.any(),
    }
}

fn staged(choices: &mut Choices) -> Staged {
    let node = |choices: &mut Choices| {
        choices.one_of(|previous, choices| match previous {
            None => Some(StagedNode::Remove),
            Some(StagedNode::Remove) => {
                Some(StagedNode::Assign { zone: choices.any(), role: role(choices), tags: choices.any() })
            }
            Some(StagedNode::Assign { .. }) => None,
        })
    };
    let nodes = choices.list_of(|choices| (NodeName::arbitrary(choices), node(choices)));
    Staged {
        shares: shares(choices),
        offline: choices.any(),
        nodes: nodes.into_iter().collect(),
        replication_factor: choices.any(),
        zone_redundancy: optional(choices, redundancy),
    }
}

fn staged_report(choices: &mut Choices) -> StagedReport {
    let new_role = |choices: &mut Choices| {
        choices.one_of(|previous, choices| match previous {
            None => Some(NewRole::Remove { id: choices.any() }),
            Some(NewRole::Remove { .. }) => Some(NewRole::Assign {
                id: choices.any(),
                zone: choices.any(),
                role: role(choices),
                tags: choices.any(),
            }),
            Some(NewRole::Assign { .. }) => None,
        })
    };
    StagedReport {
        shares: shares(choices),
        offline: choices.any(),
        nodes: choices.list_of(new_role),
        replication_factor: choices.any(),
        zone_redundancy: optional(choices, redundancy),
    }
}

pub(crate) fn layout(choices: &mut Choices) -> LayoutReport {
    let role = |choices: &mut Choices| RoleReport {
        id: choices.any(),
        zone: choices.any(),
        role: role(choices),
        tags: choices.any(),
        partitions: choices.any(),
        shares_synced: choices.any(),
        shares: choices.any(),
        is_connected: choices.any(),
    };
    LayoutReport {
        coding: choices.any(),
        version: choices.any(),
        hash: choices.any(),
        epoch: choices.any(),
        state: choices.any(),
        active: choices.any(),
        desired_replication_factor: choices.any(),
        tolerance: choices.any(),
        replication_factor: choices.any(),
        zone_redundancy: redundancy(choices),
        partitions: choices.any(),
        partition_bytes: choices.any(),
        usable_bytes: choices.any(),
        placement: choices.any(),
        shares_synced: choices.any(),
        shares: choices.any(),
        roles: choices.list_of(role),
        nodes: choices.list_of(node),
        staged: staged_report(choices),
        moving: choices.any(),
    }
}

fn stuck(choices: &mut Choices) -> Stuck {
    Stuck { partitions: choices.any(), of: choices.any(), offline: choices.list_of(NodeName::arbitrary) }
}

fn preview(choices: &mut Choices) -> Preview {
    let shortfall =
        |choices: &mut Choices| CapacityShortfall { id: NodeName::arbitrary(choices), lacking_bytes: choices.any() };
    let node = |choices: &mut Choices| PreviewNode {
        id: choices.any(),
        zone: choices.any(),
        role: optional(choices, role),
        usable_bytes: choices.any(),
        before: choices.any(),
        after: choices.any(),
        gains: choices.any(),
        loses: choices.any(),
        copies: choices.any(),
    };
    Preview {
        coding: choices.any(),
        hash: choices.any(),
        stays: choices.any(),
        version: choices.any(),
        replication_factor: choices.any(),
        replication_factor_before: choices.any(),
        desired_replication_factor: choices.any(),
        replication_warning: choices.any(),
        tolerance: choices.any(),
        zone_redundancy: redundancy(choices),
        usable_bytes_before: choices.any(),
        usable_bytes_after: choices.any(),
        moves: choices.any(),
        copies: choices.any(),
        seconds_while_serving: choices.any(),
        bytes_to_move_at_most: choices.any(),
        disk_space: DiskCheck {
            low: choices.list_of(|choices: &mut Choices| LowDisk {
                id: NodeName::arbitrary(choices),
                holds: trellis_cluster::DiskContents::Blocks,
                needed_bytes: choices.any(),
                free_bytes: choices.any(),
            }),
            unknown: choices.list_of(NodeName::arbitrary),
        },
        capacity_check: CapacityCheck {
            too_small: choices.list_of(shortfall),
            lacking_bytes_now: choices.any(),
            uncounted: choices.any(),
            is_known: choices.any(),
        },
        left: choices.any(),
        nodes: choices.list_of(node),
        zones: choices.any(),
        follows: choices.any(),
        partitions_warning: choices.any(),
        not_connected: choices.any(),
        left_out: choices.any(),
        stuck: optional(choices, stuck),
    }
}

fn force_report(choices: &mut Choices) -> ForceReport {
    ForceReport {
        forced: choices.any(),
        partitions: choices.any(),
        electors: choices.any(),
        electors_left: choices.any(),
        preview: preview(choices),
        losses: choices.any(),
    }
}

fn history(choices: &mut Choices) -> History {
    let version = |choices: &mut Choices| VersionReport {
        version: choices.any(),
        hash: choices.any(),
        decided_ms: choices.any(),
        retired_ms: choices.any(),
        forced: choices.any(),
        nodes: choices.any(),
        replication_factor: choices.any(),
        zone_redundancy: redundancy(choices),
        partitions_active: choices.any(),
        partitions: choices.any(),
        shares_synced: choices.any(),
        shares: choices.any(),
    };
    History { versions: choices.list_of(version), moving: choices.any(), stuck: optional(choices, stuck) }
}

proptest! {
    #[test]
    fn layout_responses_round_trip(
        layout in from_choices(layout),
        history in from_choices(history),
        preview in from_choices(preview),
        force in from_choices(force_report),
        applied in any_value::<Applied>(),
        prefix_len in any::<usize>(),
    ) {
        assert_json_round_trip(&layout, prefix_len);
        assert_json_round_trip(&history, prefix_len);
        assert_json_round_trip(&preview, prefix_len);
        assert_json_round_trip(&force, prefix_len);
        assert_json_round_trip(&applied, prefix_len);
    }

    #[test]
    fn layout_requests_round_trip(
        change in from_choices(change),
        staged in from_choices(staged),
        apply in any_value::<Apply>(),
        force in any_value::<Force>(),
        prefix_len in any::<usize>(),
    ) {
        assert_json_round_trip(&change, prefix_len);
        assert_json_round_trip(&ChangeRequest::Replicas(change), prefix_len);
        assert_json_round_trip(&ChangeRequest::Shares(staged.shares.clone()), prefix_len);
        assert_json_round_trip(&staged, prefix_len);
        assert_json_round_trip(&apply, prefix_len);
        assert_json_round_trip(&force, prefix_len);
    }
}
