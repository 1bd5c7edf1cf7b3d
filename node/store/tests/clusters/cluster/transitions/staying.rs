//! What a new layout costs those who stay.

use std::time::Duration;

use bytes::Bytes;
use trellis_link::PeerId;
use trellis_spec::stamp::Stamp;
use trellis_storage::BlockName;

use crate::cluster::repairs::A_ROUND;
use crate::cluster::{INLINE_MAX_BYTES, Simulation, Sites};

/// Objects of each kind.
const OBJECTS: usize = 40;

#[test]
fn who_holds_what_its_sources_do_pulls_nothing_and_otherwise_what_differs() {
    Simulation::run(41, |simulation| async move {
        let sites = Sites::start(&simulation, 3, 3).await;
        let large = |number: usize| Bytes::from(vec![number as u8; INLINE_MAX_BYTES + 1 + number]);
        for number in 0..OBJECTS {
            let small = Bytes::from(format!("body {number}"));
            sites.put(number % 3, &format!("small {number}"), &small).await.unwrap();
            sites.put(0, &format!("large {number}"), &large(number)).await.unwrap();
            sites.put(1, &format!("gone {number}"), &small).await.unwrap();
            sites.delete(2, &format!("gone {number}")).await.unwrap();
        }
        simulation.sleep(A_ROUND).await;
        let before = sites.handed();
        sites.change(0, &[1, 2, 3]).await;
        sites.until_moved(&simulation, 0).await;
        assert_eq!(sites.handed(), before, "all hold the same");

        let written = sites.objects(1);
        let lost = &written[OBJECTS / 2];
        let cells = sites.sites[1].coordinator.replica.cells();
        let mut rows = cells.lock(lost.epoch.partition);
        rows.forget(lost.epoch, &[&lost.key], Stamp::ZERO).unwrap();
        drop(rows);
        assert!(sites.sites[2].left.blocks.lose(BlockName::of(&large(7))));
        sites.sites[2].coordinator.doubt_blocks();
        sites.change(1, &[1, 2, 3]).await;
        sites.until_moved(&simulation, 1).await;
        simulation.sleep(Duration::from_secs(1)).await;
        assert_eq!(sites.objects(1).len(), written.len());
        assert!(
            sites.sites[2].left.blocks.lose(BlockName::of(&large(7))),
            "it is there again"
        );
        let (rows, references) = sites.handed();
        let handed = (rows - before.0, references - before.1);
        assert!((1..20).contains(&handed.0) && (1..20).contains(&handed.1), "{handed:?}");
    });
}

#[test]
fn one_who_answers_late_does_not_hold_up_who_holds_less() {
    // Less than the deadline of requests: who answers none of them counts as away, and nobody waits for it anyway.
    const LATE: Duration = Duration::from_secs(4);
    Simulation::run(42, |simulation| async move {
        let sites = Sites::start(&simulation, 3, 3).await;
        for number in 0..OBJECTS {
            let body = Bytes::from(format!("body {number}"));
            sites.put(0, &format!("object {number}"), &body).await.unwrap();
        }
        simulation.sleep(A_ROUND).await;
        let lost = &sites.objects(1)[OBJECTS / 2];
        let cells = sites.sites[1].coordinator.replica.cells();
        let forgotten = cells
            .lock(lost.epoch.partition)
            .forget(lost.epoch, &[&lost.key], Stamp::ZERO);
        forgotten.unwrap();
        let [second, third] = [1, 2].map(|at: usize| PeerId(sites.sites[at].member.key));
        sites.world.network.lag(third, second, LATE);
        sites.change(1, &[1, 2, 3]).await;
        let began = simulation.now();
        while !sites.is_synced(1) {
            assert!(simulation.now() - began < LATE, "it waits for the late one");
            simulation.sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(sites.objects(1).len(), OBJECTS);
    });
}
