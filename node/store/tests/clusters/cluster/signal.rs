//! What is said of how whole the copies are.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::{MissingCopies, Reason};
use trellis_link::PeerId;
use trellis_storage::BlockName;

use super::repairs::{A_ROUND, is_whole};
use super::{INLINE_MAX_BYTES, Simulation, Sites};

#[test]
fn a_new_cluster_lacks_nothing_but_a_first_comparison() {
    Simulation::run(27, |simulation| async move {
        let sites = Sites::three(&simulation).await;
        for at in 0..3 {
            while let told = sites.told(at).await
                && told.full_until_us.is_none()
            {
                let is_new = told.lacks.iter().all(|lack| lack.why == Reason::Starting);
                assert!(is_new, "node {at}: {:?}", told.lacks);
                simulation.sleep(Duration::from_millis(50)).await;
            }
        }
    });
}

#[test]
fn what_is_lost_a_second_time_shows_at_once_again() {
    Simulation::run(28, |simulation| async move {
        let sites = Sites::three(&simulation).await;
        let body = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        sites.put(0, "object", &body).await.unwrap();
        simulation.sleep(A_ROUND).await;
        for times in 1..=3 {
            assert!(sites.sites[1].left.blocks.lose(BlockName::of(&body)));
            let told = sites.sites[0].coordinator.redundancy().await;
            assert_eq!(told.full_until_us, None, "lost {times} times");
            simulation.sleep(Duration::from_secs(5)).await;
            let evidence = sites.evidence(1);
            assert!(is_whole(&evidence) && evidence.repaired.blocks == times, "{evidence:?}");
        }
    });
}

#[test]
fn what_is_being_stored_is_not_called_lost() {
    Simulation::run(32, |simulation| async move {
        let sites = Sites::three(&simulation).await;
        simulation.sleep(A_ROUND).await;
        let put = async {
            for number in 0..100_u8 {
                let body = Bytes::from(vec![number; INLINE_MAX_BYTES + 1]);
                sites.put(0, &format!("object {number}"), &body).await.unwrap();
            }
        };
        let ask = async {
            for _ in 0..1_000 {
                let told = sites.sites[0].coordinator.redundancy().await;
                assert!(told.full_until_us.is_some(), "{:?}", told.lacks);
                simulation.sleep(Duration::from_micros(700)).await;
            }
        };
        tokio::join!(put, ask);
    });
}

#[test]
fn a_disk_that_is_away_is_named_as_the_cause() {
    Simulation::run(31, |simulation| async move {
        let sites = Sites::three(&simulation).await;
        let body = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        sites.put(0, "object", &body).await.unwrap();
        simulation.sleep(A_ROUND).await;
        for (is_away, causes) in [(true, vec![Reason::DiskAway]), (false, vec![])] {
            // The node's own look at its disks tells the coordinator.
            sites.sites[1].left.blocks.set_away(is_away);
            sites.sites[1].coordinator.doubt_blocks();
            simulation.sleep(Duration::from_secs(10)).await;
            let told = sites.sites[0].coordinator.redundancy().await;
            assert_eq!(told.lacks.iter().map(|lack| lack.why).collect::<Vec<_>>(), causes);
        }
    });
}

#[test]
fn who_was_cut_off_is_not_called_whole_before_it_has_compared_again() {
    Simulation::run(23, |simulation| async move {
        let sites = Sites::three(&simulation).await;
        simulation.sleep(A_ROUND).await;
        let outdated = |at: usize| sites.evidence(at).outdated.len();
        assert!((0..3).all(|at| is_whole(&sites.evidence(at)) && outdated(at) == 0));
        let (two, three) = (PeerId([2; 32]), PeerId([3; 32]));
        sites.world.network.cut(two, three);
        sites.world.network.cut(three, two);
        simulation.sleep(Duration::from_secs(5)).await;
        sites.put(0, "meanwhile", &Bytes::from_static(b"small")).await.unwrap();
        let told = sites.sites[0].coordinator.redundancy().await;
        assert!(
            told.lacks.iter().any(|lack| lack.why == Reason::Outdated),
            "{:?}",
            told.lacks
        );
        assert_eq!(told.full_until_us, None);
        sites.world.network.heal();
        simulation.sleep(Duration::from_secs(5)).await;
        assert!(outdated(1) > 0 && outdated(2) > 0, "contact alone proves nothing");
        simulation.sleep(Duration::from_secs(30)).await;
        let told = sites.sites[0].coordinator.redundancy().await;
        assert!(told.full_until_us.is_some(), "{:?}", told.lacks);
        let rows = |at: usize| {
            sites
                .evidence(at)
                .held
                .values()
                .map(|held| held.amount.rows)
                .sum::<u64>()
        };
        assert!(rows(0) > 0 && rows(0) == rows(1) && rows(1) == rows(2));
    });
}

#[test]
fn nothing_is_called_full_by_what_was_seen_before_the_layout_changed() {
    Simulation::run(24, |simulation| async move {
        let sites = Sites::start(&simulation, 4, 3).await;
        for number in 0..20 {
            let body = Bytes::from(vec![number; INLINE_MAX_BYTES + 1]);
            sites.put(0, &format!("object {number}"), &body).await.unwrap();
        }
        simulation.sleep(A_ROUND).await;
        let told = sites.sites[0].coordinator.redundancy().await;
        assert!(told.full_until_us.is_some(), "{:?}", told.lacks);
        sites.change(0, &[1, 2, 4]).await;
        let told = sites.sites[0].coordinator.redundancy().await;
        let new = sites.sites[3].member.id;
        let is_new = |lack: &MissingCopies| lack.node == new;
        assert!(
            told.full_until_us.is_none() && told.lacks.iter().any(is_new),
            "{:?}",
            told.lacks
        );
        let mut told = told;
        for _ in 0..120 {
            simulation.sleep(Duration::from_secs(1)).await;
            told = sites.sites[0].coordinator.redundancy().await;
            if told.full_until_us.is_some() {
                break;
            }
            assert!(!told.lacks.is_empty(), "whatever is not full has a reason");
        }
        assert!(told.full_until_us.is_some(), "{:?}", told.lacks);
        let held = |at: usize| {
            sites
                .evidence(at)
                .held
                .values()
                .map(|held| held.amount.bytes)
                .sum::<u64>()
        };
        assert!(
            held(3) >= 20 * INLINE_MAX_BYTES as u64 && held(3) == held(0),
            "{} {}",
            held(3),
            held(0)
        );
    });
}
