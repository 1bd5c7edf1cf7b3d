//! Property tests: arbitrary admin requests and responses, including meaningless ones, survive a JSON round trip.
//! `layout/encodings.rs` covers the layout types.
//!
//! Each function generates a value from `Choices`, a sequence of random bytes. `one_of` lists the variants of an enum
//! as a chain: its closure maps each variant to the next, so the compiler checks that none is omitted.

use proptest::prelude::{any, prop_assert, proptest};
use trellis_cluster::WorkerReport;
use trellis_cluster::folder::NodeName;
use trellis_env::choices::{Choices, assert_json_round_trip};
use trellis_storage::DirectoryState;
use trellis_store::{KeySummary, ShardReport};
use trellis_strategies::{any_value, from_choices};

use crate::layout::Transition;
use crate::status::LayoutStatus;
use crate::status::redundancy::copies::CopiesStatus;
use crate::{
    AdminError, BlockDirectoryStatus, BucketSummary, ForgetNode, ForgottenNode, HealthReport, KeySecret, LinkStatus,
    NewBucket, NewKeyName, NewKeyRights, NewNode, NewRight, NodeStatus, Status, StorageStatus,
};

pub(crate) fn node(choices: &mut Choices) -> NodeStatus {
    NodeStatus {
        id: choices.any(),
        role: choices.any(),
        no_role: choices.any(),
        zone: choices.any(),
        former_zone: choices.any(),
        capacity_bytes: choices.any(),
        tags: choices.any(),
        host: choices.any(),
        name: choices.any(),
        address: choices.any(),
        state: choices.any(),
        // Round-trip times are measured in whole microseconds.
        round_trip_ms: choices.any::<Option<u32>>().map(|us| f64::from(us) / 1e3),
        last_seen_ms: choices.any(),
        connections_lost: choices.any(),
        problem: choices.any(),
        differs: choices.any(),
        replied_by: choices.any(),
    }
}

fn storage(choices: &mut Choices) -> StorageStatus {
    let state = |choices: &mut Choices| {
        choices.one_of(|previous, choices| match previous {
            None => Some(DirectoryState::InUse),
            Some(DirectoryState::InUse) => Some(DirectoryState::ReadOnly(choices.any())),
            Some(DirectoryState::ReadOnly(_)) => Some(DirectoryState::Offline(choices.any())),
            Some(DirectoryState::Offline(_)) => Some(DirectoryState::Emptied(choices.any())),
            Some(DirectoryState::Emptied(_)) => None,
        })
    };
    let directory = |choices: &mut Choices| BlockDirectoryStatus {
        path: choices.any(),
        capacity_bytes: choices.any(),
        used_bytes: choices.any(),
        free_bytes: choices.any(),
        how: state(choices),
    };
    StorageStatus {
        start_counter: choices.any(),
        commit_counter: choices.any(),
        log_bytes: choices.any(),
        index_bytes: choices.any(),
        blocks_bytes: choices.any(),
        block_dirs: choices.list_of(directory),
        free_bytes: choices.any(),
        min_free_bytes: choices.any(),
        write_admission: choices.any(),
        reclaimable: choices.any(),
    }
}

fn layout(choices: &mut Choices) -> LayoutStatus {
    LayoutStatus {
        version: choices.any(),
        oldest_active: choices.any(),
        hash: choices.any(),
        replication_factor: choices.any(),
        partitions: choices.any(),
        partitions_warning: choices.any(),
        transition: choices.one_of(|previous, choices| match previous {
            None => Some(Transition::Done),
            Some(Transition::Done) => Some(Transition::Waiting { nodes: choices.any() }),
            Some(Transition::Waiting { .. }) => Some(Transition::Copying { shares: choices.any() }),
            Some(Transition::Copying { .. }) => Some(Transition::Moving),
            Some(Transition::Moving) => None,
        }),
    }
}

pub(crate) fn status(choices: &mut Choices) -> Status {
    let nodes = choices.list_of(node);
    let link = |node: &NodeStatus| LinkStatus { id: node.id.clone(), throughput: choices.any() };
    let links = nodes.iter().map(link).collect();
    Status {
        version: choices.any(),
        id: choices.any(),
        data_dir: choices.any(),
        uptime_seconds: choices.any(),
        health: choices.any(),
        layout: layout(choices),
        nodes,
        storage: storage(choices),
        copies: choices.any(),
        overall: choices.any(),
        odd: choices.any(),
        disks: choices.any(),
        work: choices.any(),
        moves: choices.any(),
        warnings: choices.any(),
        older_nodes: choices.any(),
        uploads: choices.any(),
        quotas: choices.any(),
        webhooks: choices.any(),
        lost: choices.any(),
        console: choices.any(),
        links,
        background_limit_bytes_per_s: choices.any(),
        serving: choices.any(),
        healing: choices.any(),
        protection: choices.any(),
        relayed_links: choices.any(),
        shares: choices.any(),
        former_owners: choices.any(),
        retained: choices.any(),
        joining: choices.any(),
        staged_on: choices.any(),
        backups: choices.any(),
    }
}

fn new_node(choices: &mut Choices) -> NewNode {
    NewNode { id: NodeName::arbitrary(choices), address: choices.any() }
}

proptest! {
    #[test]
    fn status_responses_round_trip(
        status in from_choices(status),
        copies in any_value::<CopiesStatus>(),
        health in any_value::<HealthReport>(),
        workers in any_value::<Vec<WorkerReport>>(),
        prefix_len in any::<usize>(),
    ) {
        assert_json_round_trip(&status, prefix_len);
        assert_json_round_trip(&copies, prefix_len);
        assert_json_round_trip(&health, prefix_len);
        assert_json_round_trip(&workers, prefix_len);
    }

    #[test]
    fn key_and_bucket_responses_round_trip(
        keys in any_value::<Vec<KeySummary>>(),
        buckets in any_value::<Vec<BucketSummary>>(),
        shards in any_value::<ShardReport>(),
        message in any_value::<String>(),
        prefix_len in any::<usize>(),
    ) {
        assert_json_round_trip(&keys, prefix_len);
        assert_json_round_trip(&buckets, prefix_len);
        assert_json_round_trip(&shards, prefix_len);
        // The status is sent as the HTTP status, not in the body.
        assert_json_round_trip(&AdminError { status: 0, message }, prefix_len);
    }

    /// `KeySecret` does not implement `Debug`, so the shared round-trip helper cannot check it.
    #[test]
    fn key_secret_round_trips((id, name, secret) in any_value::<(String, String, String)>()) {
        let key = KeySecret { id, name, secret };
        let json = serde_json::to_string(&key).unwrap();
        prop_assert!(serde_json::from_str::<KeySecret>(&json).unwrap() == key);
    }

    #[test]
    fn admin_requests_round_trip(
        node in from_choices(new_node),
        forget in any_value::<ForgetNode>(),
        forgotten in any_value::<ForgottenNode>(),
        key in any_value::<NewKeyName>(),
        bucket in any_value::<NewBucket>(),
        permission in any_value::<NewRight>(),
        key_permissions in any_value::<NewKeyRights>(),
        prefix_len in any::<usize>(),
    ) {
        assert_json_round_trip(&node, prefix_len);
        assert_json_round_trip(&forget, prefix_len);
        assert_json_round_trip(&forgotten, prefix_len);
        assert_json_round_trip(&key, prefix_len);
        assert_json_round_trip(&bucket, prefix_len);
        assert_json_round_trip(&permission, prefix_len);
        assert_json_round_trip(&key_permissions, prefix_len);
    }
}
