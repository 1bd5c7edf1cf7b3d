//! A node without peers compares its clock with the date that it recorded.

use std::time::Duration;

use trellis_cluster::Job;
use trellis_cluster::inventory::reclaimable::WaitReason;
use trellis_env::simulation::Simulation;
use trellis_s3api::error::StoreError;
use trellis_spec::date::Trust;

use super::{COLLECTION_TIME, DAY, SETTLE_TIME, SMALL, YEAR_US, large, start};

#[test]
fn single_node_pauses_expiry_after_a_jump_until_the_date_is_confirmed() {
    Simulation::run(9, |simulation| async move {
        let mut cluster = start(&simulation, 1).await;
        cluster.expire_after_days(365).await;
        let request = cluster.put_locked("locked").await;
        let upload = cluster.initiate_upload("upload").await;
        cluster.nodes[0].process.jump_clock(YEAR_US);
        for _ in 0..2 {
            simulation.sleep(2 * COLLECTION_TIME).await;
            assert!(matches!(cluster.clock_trust(0), Trust::Jumped { .. }));
            assert_eq!(cluster.get(0, "locked").await, Ok(SMALL));
            let deleted = cluster.delete_through(0, "locked", request.clone()).await;
            assert_eq!(deleted, Err(StoreError::ObjectLocked));
            cluster.restart_with_clock(0, 0);
        }
        cluster.finish_upload("upload", upload, &large(1)).await;

        assert!(cluster.nodes[0].coordinator.replica.confirm_date().await.unwrap());
        cluster.restart_with_clock(0, 0);
        simulation.sleep(COLLECTION_TIME).await;
        assert!(cluster.get(0, "locked").await.is_err());
        cluster.delete_through(0, "locked", request).await.unwrap();
        assert_eq!(cluster.get(0, "upload").await, Ok(large(1)));
    });
}

const WEEK_US: i64 = YEAR_US / 52;

#[test]
fn single_node_that_is_often_off_frees_deleted_objects_but_expires_none() {
    for is_suspended in [false, true] {
        Simulation::run(13, |simulation| async move {
            let mut cluster = start(&simulation, 1).await;
            cluster.expire_after_days(1).await;
            cluster.put(0, "kept", &large(0)).await.unwrap();
            let kept = cluster.stored_blocks();
            cluster.put(0, "week 0", &large(1)).await.unwrap();
            for week in 1..3_u8 {
                if is_suspended {
                    cluster.nodes[0].process.jump_clock(WEEK_US)
                } else {
                    cluster.restart_with_clock(0, WEEK_US)
                }
                let upload = cluster.initiate_upload("parts").await;
                cluster.finish_upload("parts", upload, &large(10 + week)).await;
                cluster.delete(0, "parts").await.unwrap();
                cluster.delete(0, &format!("week {}", week - 1)).await.unwrap();
                simulation.sleep(COLLECTION_TIME).await;
                assert!(matches!(cluster.clock_trust(0), Trust::Jumped { .. }));
                assert_eq!(cluster.stored_blocks(), kept);
                cluster.put(0, &format!("week {week}"), &large(1 + week)).await.unwrap();
            }
            assert_eq!(cluster.get(0, "kept").await, Ok(large(0)));
        });
    }
}

#[test]
fn single_node_that_is_often_off_frees_a_failed_upload() {
    Simulation::run(16, |simulation| async move {
        let mut cluster = start(&simulation, 1).await;
        let block_bytes = cluster.world.limits.block_bytes;
        let blocks = |count: u8| -> Vec<u8> { (0..count).flat_map(|seed| vec![seed; block_bytes]).collect() };
        cluster.nodes[0].durable.blocks.set_capacity(5 * block_bytes as u64 / 2);
        cluster.restart_with_clock(0, WEEK_US);
        assert!(cluster.put(0, "too large", &blocks(4).into()).await.is_err());
        assert!(!cluster.stored_blocks().is_empty());
        simulation.sleep(COLLECTION_TIME).await;
        assert!(matches!(cluster.clock_trust(0), Trust::Jumped { .. }));
        assert!(cluster.stored_blocks().is_empty());
        cluster.put(0, "smaller", &blocks(2).into()).await.unwrap();
    });
}

#[test]
fn grace_period_starts_with_the_first_round_after_a_long_shutdown() {
    Simulation::run(15, |simulation| async move {
        let mut cluster = start(&simulation, 1).await;
        cluster.put(0, "object", &large(1)).await.unwrap();
        cluster.delete(0, "object").await.unwrap();
        cluster.restart_with_clock(0, WEEK_US);
        // The first round is after 2 s, and the grace period lasts for 5 s.
        simulation.sleep(Duration::from_secs(4)).await;
        let reclaimable = &cluster.nodes[0].coordinator.replica.repairs().reclaimable;
        assert!(reclaimable.waiting_for(WaitReason::Grace) > 0);
        assert!(!cluster.stored_blocks().is_empty());
        simulation.sleep(Duration::from_secs(6)).await;
        assert!(cluster.stored_blocks().is_empty());
    });
}

#[test]
fn scrub_that_is_due_starts_within_a_minute_of_waking() {
    Simulation::run(14, |simulation| async move {
        let cluster = start(&simulation, 1).await;
        let node = &cluster.nodes[0];
        for (suspended_us, passes) in [(0, 1), (WEEK_US, 1), (4 * WEEK_US, 2)] {
            node.process.jump_clock(suspended_us);
            simulation.sleep(Duration::from_secs(60)).await;
            let report = node.coordinator.replica.repairs().workers.of(&node.process.env(), Job::Scrub);
            assert_eq!(report.unwrap().runs, passes);
        }
    });
}

#[test]
fn node_that_is_left_alone_compares_its_clock_with_the_last_confirmed_date() {
    Simulation::run(11, |simulation| async move {
        let mut cluster = start(&simulation, 3).await;
        cluster.nodes[1..].iter().for_each(|node| node.process.crash());
        cluster.restart_with_clock(0, 5 * YEAR_US);
        simulation.sleep(SETTLE_TIME).await;
        // A forced layout removes the other nodes.
        let replica = &cluster.nodes[0].coordinator.replica;
        cluster.nodes[0].trust.depend_on(vec![Vec::new()]);
        assert!(matches!(cluster.clock_trust(0), Trust::Jumped { .. }));
        assert!(replica.dates().creation_us - replica.dates().due_us > 4 * YEAR_US.unsigned_abs());
    });
}

#[test]
fn object_written_while_a_single_node_was_behind_expires_on_time() {
    Simulation::run(10, |simulation| async move {
        let cluster = start(&simulation, 1).await;
        cluster.expire_after_days(1).await;
        cluster.nodes[0].process.jump_clock(-3 * YEAR_US);
        cluster.put(0, "object", &large(1)).await.unwrap();
        cluster.nodes[0].process.jump_clock(3 * YEAR_US);
        simulation.sleep(DAY / 2).await;
        assert_eq!(cluster.get(0, "object").await, Ok(large(1)));
        simulation.sleep(2 * DAY).await;
        assert_eq!(cluster.get(0, "object").await, Err(StoreError::NoSuchKey));
    });
}

#[test]
fn single_node_that_starts_with_a_clock_behind_its_record_rejects_writes_until_it_is_corrected() {
    Simulation::run(12, |simulation| async move {
        let mut cluster = start(&simulation, 1).await;
        cluster.put(0, "old", &large(1)).await.unwrap();
        cluster.nodes[0].process.crash();
        simulation.sleep(30 * DAY).await;
        cluster.restart_with_clock(0, -3 * YEAR_US);
        let skewed = StoreError::Unavailable("this node's clock is skewed".to_owned());
        assert_eq!(cluster.put(0, "new", &large(2)).await.err(), Some(skewed));
        assert_eq!(cluster.get(0, "old").await, Ok(large(1)));

        cluster.nodes[0].process.jump_clock(3 * YEAR_US);
        cluster.put(0, "new", &large(2)).await.unwrap();
    });
}
