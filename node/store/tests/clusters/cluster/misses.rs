//! Writes that a majority took and one replica did not: nobody calls the copies full before it has them.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::{Reason, Redundancy};
use trellis_link::PeerId;

use super::repairs::A_ROUND;
use super::{INLINE_MAX_BYTES, Simulation, Sites};

/// Long enough for a majority, and for who answers last.
const A_MOMENT: Duration = Duration::from_millis(100);
/// A node that missed something is told, compares its copies and copies what it lacks within this time.
const SOON: Duration = Duration::from_secs(10);

impl Sites {
    pub(super) async fn told(&self, at: usize) -> Redundancy {
        self.sites[at].coordinator.redundancy().await
    }

    async fn lacks(&self, at: usize) -> Vec<(usize, Reason)> {
        let told = self.told(at).await;
        assert_eq!(told.full_until_us.is_some(), told.lacks.is_empty());
        let at = |node| self.sites.iter().position(|site| site.member.id == node).unwrap();
        told.lacks.iter().map(|lack| (at(lack.node), lack.why)).collect()
    }
}

#[test]
fn a_replica_without_room_is_named_at_once_and_everywhere_until_it_has_its_copies() {
    Simulation::run(41, |simulation| async move {
        let sites = Sites::three(&simulation).await;
        simulation.sleep(A_ROUND).await;
        let set_full = |full| {
            sites.sites[2].left.blocks.set_full(full);
            sites.sites[2].left.rows.set_full(full);
        };
        let (small, large) = (Bytes::from_static(b"small"), Bytes::from(vec![7; INLINE_MAX_BYTES + 1]));
        set_full(true);
        sites.put(0, "seen", &small).await.unwrap();
        for (name, body) in [("small", &small), ("large", &large)] {
            sites.put(0, name, body).await.unwrap();
            simulation.sleep(A_MOMENT).await;
            assert_eq!(
                sites.lacks(0).await,
                [(2, Reason::DiskFull)],
                "who coordinated it knows at once: {name}"
            );
        }
        simulation.sleep(SOON).await;
        for at in 0..3 {
            assert_eq!(sites.lacks(at).await, [(2, Reason::DiskFull)], "node {at}");
            let missing = sites.told(at).await.missing().at_least;
            assert_eq!((missing.rows, missing.blocks), (2, 1), "node {at}: {missing:?}");
        }
        simulation.sleep(A_ROUND).await;
        assert_eq!(sites.lacks(1).await, [(2, Reason::DiskFull)], "nothing has changed");

        set_full(false);
        simulation.sleep(SOON).await;
        for at in 0..3 {
            assert_eq!(sites.lacks(at).await, [], "node {at}");
        }
        sites.sites[0].node.crash();
        assert_eq!(sites.get(2, "large").await.unwrap(), large);
    });
}

#[test]
fn who_was_out_of_reach_for_a_moment_gets_what_it_missed_at_once() {
    Simulation::run(42, |simulation| async move {
        let sites = Sites::three(&simulation).await;
        simulation.sleep(A_ROUND).await;
        let (one, three) = (PeerId([1; 32]), PeerId([3; 32]));
        sites.world.network.cut(one, three);
        let body = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        sites.put(0, "missed", &body).await.unwrap();
        simulation.sleep(SOON).await;
        assert!(sites.lacks(0).await.iter().any(|(at, _)| *at == 2));
        sites.world.network.heal();
        simulation.sleep(SOON).await;
        assert_eq!(sites.evidence(2).repaired.blocks, 1);
        assert!(!sites.lacks(0).await.contains(&(2, Reason::Missed)));
        simulation.sleep(SOON).await;
        assert_eq!(sites.lacks(0).await, []);
    });
}

#[test]
fn nothing_is_missed_where_nothing_is_wrong() {
    Simulation::run(43, |simulation| async move {
        let sites = Sites::three(&simulation).await;
        simulation.sleep(A_ROUND).await;
        for number in 0..100_u8 {
            let body = Bytes::from(vec![number; INLINE_MAX_BYTES + usize::from(number % 2)]);
            sites
                .put(usize::from(number % 3), &format!("object {number}"), &body)
                .await
                .unwrap();
            assert_eq!(sites.lacks(usize::from(number % 3)).await, []);
        }
        simulation.sleep(SOON).await;
        assert_eq!(sites.lacks(0).await, []);
    });
}
