//! Racing writes succeed between distant sites, with a node offline, and on full disks.

use trellis_env::simulation::Simulation;
use trellis_s3api::error::StoreError;
use trellis_s3api::settings::versioning::Versioning;

use super::{KEY, LAN, Sites, VERSIONING_STATES, WAN, assert_few_errors, errors};

#[test]
fn no_racing_put_or_delete_fails_while_all_nodes_are_up() {
    for versioning in VERSIONING_STATES {
        for (seed, nodes, writers) in [(1, 3, 2), (2, 3, 8), (3, 3, 32), (4, 6, 32)] {
            Simulation::run(seed, |simulation| async move {
                let sites = Sites::start(simulation, nodes, WAN, versioning).await;
                let write = async |writer, round| sites.put_or_delete(writer % usize::from(nodes), writer, round).await;
                let responses = sites.race(writers, 8, write).await;
                let errors = errors(&responses);
                assert!(errors.is_empty(), "{writers} writers, {nodes} nodes, {versioning:?}: {errors:?}");
                if versioning == Versioning::Enabled {
                    sites.assert_one_version_each(0, &responses).await;
                }
            });
        }
    }
}

#[test]
fn under_one_percent_of_racing_writes_fail_while_a_node_is_offline() {
    for versioning in VERSIONING_STATES {
        for offline in 0..3 {
            Simulation::run(offline as u64, |simulation| async move {
                let sites = Sites::start(simulation, 3, WAN, versioning).await;
                sites.cluster.nodes[offline].process.crash();
                // The others have lost their connections to it.
                sites.simulation.sleep(super::SETTLE_TIME).await;
                let online = [(offline + 1) % 3, (offline + 2) % 3];
                let write = async |writer: usize, round| sites.put_or_delete(online[writer % 2], writer, round).await;
                let responses = sites.race(32, 8, write).await;
                assert_few_errors(&responses);
                if versioning == Versioning::Enabled {
                    sites.assert_one_version_each(online[0], &responses).await;
                }
            });
        }
    }
}

#[test]
fn under_one_percent_of_racing_completions_fail() {
    for versioning in [Versioning::Unversioned, Versioning::Enabled] {
        for (seed, round_trip) in [(1, LAN), (2, WAN)] {
            Simulation::run(seed, |simulation| async move {
                let sites = Sites::start(simulation, 3, round_trip, versioning).await;
                let upload = async |writer: usize, round| sites.upload(writer % 3, format!("{writer} {round}")).await;
                let responses = sites.race(9, 12, upload).await;
                assert_few_errors(&responses);
                if versioning == Versioning::Enabled {
                    sites.assert_one_version_each(0, &responses).await;
                }
            });
        }
    }
}

#[test]
fn racing_deletes_succeed_while_all_disks_are_full() {
    for versioning in VERSIONING_STATES {
        Simulation::run(1, |simulation| async move {
            let sites = Sites::start(simulation, 3, WAN, versioning).await;
            for node in &sites.cluster.nodes {
                node.durable.rows.set_full(true);
                node.durable.blocks.set_full(true);
            }
            // The row store checks its free space after each commit, so it accepts one more.
            let mut responses = vec![sites.put(0, "last".to_owned()).await];
            for node in 0..3 {
                let response = sites.put(node, "rejected".to_owned()).await;
                assert_eq!(response, Err(StoreError::StorageFull), "{versioning:?}");
            }
            responses.extend(sites.race(6, 2, async |writer, _| sites.delete(writer % 3).await).await);
            let errors = errors(&responses);
            assert!(errors.is_empty(), "{versioning:?}: {errors:?}");
            let read = sites.cluster.get(0, KEY).await;
            let is_deleted = matches!(read, Err(StoreError::NoSuchKey | StoreError::DeleteMarker { .. }));
            assert!(is_deleted, "{versioning:?}: {read:?}");
            if versioning == Versioning::Enabled {
                sites.assert_one_version_each(0, &responses).await;
            }
        });
    }
}
