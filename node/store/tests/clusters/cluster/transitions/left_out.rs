//! Nodes that are away for long when a layout is made: what they stored goes to others.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::{Limits, Reason};

use crate::cluster::{INLINE_MAX_BYTES, Simulation, Sites};

/// A node that is away for ten seconds is left out.
fn absent_soon() -> Limits {
    Limits {
        absent_after_s: 10,
        ..Limits::default()
    }
}

#[test]
fn with_one_of_five_dead_for_good_another_comes_and_all_is_full_before_the_dead_one_is_removed() {
    Simulation::run(12, |simulation| async move {
        let sites = Sites::start_within(&simulation, 6, 3, absent_soon()).await;
        sites.change_members(0, &[1, 2, 3, 4, 5]).await;
        sites.until_moved(&simulation, 0).await;
        let body = |number: u8| Bytes::from(vec![number; INLINE_MAX_BYTES + 1]);
        for number in 0..20 {
            sites.put(0, &format!("object {number}"), &body(number)).await.unwrap();
        }
        let dead = sites.sites[4].member.id;
        sites.sites[4].node.crash();
        simulation.sleep(Duration::from_secs(20)).await;
        let told = sites.sites[0].coordinator.redundancy().await;
        assert!(
            told.lacks
                .iter()
                .any(|lack| (lack.node, lack.why) == (dead, Reason::Away))
        );
        for members in [&[1, 2, 3, 4, 5, 6][..], &[1, 2, 3, 4, 6]] {
            sites.change_members(1, members).await;
            sites.until_moved(&simulation, 1).await;
            simulation.sleep(Duration::from_secs(100)).await;
            let told = sites.sites[5].coordinator.redundancy().await;
            assert!(
                told.lacks.is_empty() && told.full_until_us.is_some(),
                "{:?}",
                told.lacks
            );
        }
        for number in 0..20 {
            let read = sites.get(5, &format!("object {number}")).await;
            assert_eq!(read.unwrap(), body(number));
        }
    });
}

#[test]
fn who_was_left_out_serves_clients_when_it_is_back_and_stores_again_after_the_next_layout() {
    Simulation::run(14, |simulation| async move {
        let mut sites = Sites::start_within(&simulation, 4, 3, absent_soon()).await;
        sites.change_members(0, &[1, 2, 3, 4]).await;
        sites.until_moved(&simulation, 0).await;
        let body = |number: u8| Bytes::from(vec![number; INLINE_MAX_BYTES + 1]);
        sites.put(0, "before", &body(1)).await.unwrap();
        sites.sites[3].node.crash();
        simulation.sleep(Duration::from_secs(20)).await;
        sites.change_members(0, &[1, 2, 3, 4]).await;
        sites.until_moved(&simulation, 0).await;
        sites.put(0, "before", &body(2)).await.unwrap();
        let rows = sites.sites[3].left.rows.clone();
        sites.restart(3, rows);
        assert_eq!(sites.get(3, "before").await.unwrap(), body(2));
        sites.until_moved(&simulation, 0).await;
        simulation.sleep(Duration::from_secs(10)).await;
        assert!(sites.sites[0].coordinator.long_away().is_empty());
        sites.change_members(0, &[1, 2, 3, 4]).await;
        sites.until_moved(&simulation, 0).await;
        let known = sites.sites[3].coordinator.layouts().now();
        let newest = known.peer.knowledge.newest().unwrap();
        let held = newest
            .partitions()
            .filter(|partition| newest.holds(sites.sites[3].member.id, *partition));
        assert!(held.count() > 0);
        sites.sites[0].node.crash();
        assert_eq!(sites.get(3, "before").await.unwrap(), body(2));
    });
}
