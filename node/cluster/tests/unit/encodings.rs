//! Values that nobody chose are read as they were written. Of some chosen ones `on_disk.txt` has the very bytes.

use std::sync::Arc;

use proptest::collection::vec as vectors;
use proptest::prelude::{ProptestConfig, any, prop_assert_eq, proptest};
use trellis_cluster::anti_entropy::scrub_log::ScrubLog;
use trellis_cluster::gossip::{Question, Response};
use trellis_cluster::is_kept;
use trellis_cluster::peers::logs::Greeting;
use trellis_cluster::peers::standing::Greeted;
use trellis_cluster::{Dates, Layouts, decode, encode};
use trellis_env::simulation::Simulation;
use trellis_env::tags::table::LAYOUTS;
use trellis_s3api::store::multipart::Completion;
use trellis_spec::block::Mark;
use trellis_spec::layout::{
    Announcement, Knowledge, Layout, LayoutVersion, Member, Partition, View, Wanted, initial, successor,
};
use trellis_spec::peer::{Answer, Envelope, Peer};
use trellis_spec::register::Cell;
use trellis_spec::row::{BlockReference, Row};
use trellis_spec::stamp::Stamp;
use trellis_storage::{CORRUPT_VALUE, Change, Flush, MemoryDisk, MemoryRows, Rows};
use trellis_strategies::any_value;

proptest! {
    #[test]
    fn what_is_stored_comes_back(
        row in any_value::<Cell<Row>>(),
        floor in any_value::<Stamp>(),
        reference in any_value::<BlockReference>(),
        mark in any_value::<Mark>(),
        scrub in any_value::<ScrubLog>(),
        cut in any::<usize>(),
    ) {
        is_kept(&row, cut);
        is_kept(&floor, cut);
        is_kept(&reference, cut);
        is_kept(&mark, cut);
        is_kept(&scrub, cut);
    }

    #[test]
    fn what_is_stored_of_layouts_comes_back(
        election in any_value::<Cell<Layout>>(),
        version in any_value::<LayoutVersion>(),
        dates in any_value::<Dates>(),
        cut in any::<usize>(),
    ) {
        is_kept(&election, cut);
        is_kept(&version, cut);
        is_kept(&dates, cut);
    }

    #[test]
    fn what_is_asked_and_answered_comes_back(
        question in any_value::<Envelope>(),
        answer in any_value::<Answer>(),
        cut in any::<usize>(),
    ) {
        is_kept(&question, cut);
        is_kept(&answer, cut);
    }

    #[test]
    fn what_nodes_say_of_layouts_and_of_their_copies_comes_back(
        question in any_value::<Question>(),
        response in any_value::<Response>(),
        cut in any::<usize>(),
    ) {
        is_kept(&question, cut);
        is_kept(&response, cut);
    }

    #[test]
    fn what_nodes_say_of_themselves_comes_back(
        greeting in any_value::<Greeting>(),
        greeted in any_value::<Greeted>(),
        cut in any::<usize>(),
    ) {
        is_kept(&greeting, cut);
        is_kept(&greeted, cut);
    }

    /// A repeat of a completion is known by a digest of these bytes: another one must have others.
    #[test]
    fn what_an_upload_is_to_be_made_of_comes_back(asked in any_value::<Completion>(), cut in any::<usize>()) {
        is_kept(&asked, cut);
    }
}

proptest! {
    // Each case tries every byte.
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// Links compare layouts by their hashes, and a number has one content forever.
    #[test]
    fn layouts_come_back_and_what_differs_anywhere_has_another_hash(
        layout in any_value::<Layout>(),
        cut in any::<usize>(),
        bit in 0..8_u32,
    ) {
        is_kept(&layout, cut);
        let (bytes, hash) = (encode(&layout), layout.hash());
        for at in 0..bytes.len() {
            let mut changed = bytes.to_vec();
            changed[at] ^= 1 << bit;
            if let Ok(other) = decode::<Layout>(&changed) {
                prop_assert_eq!(other.hash() == hash, other == layout, "byte {}", at);
            }
        }
    }
}

fn member(node: u8) -> Member {
    Member::storage([node; 32], [node; 16], format!("zone-{node}"), 1 << 40)
}

/// Three that follow each other.
fn layouts() -> Vec<Layout> {
    let mut layouts = vec![initial((0..4).map(member).collect(), 3, 8).unwrap()];
    for first in 1..3 {
        let last = layouts.last().unwrap();
        let wanted = Wanted {
            members: (first..first + 4).map(member).collect(),
            ..last.wanted()
        };
        layouts.push(successor(last, wanted, Default::default()).unwrap());
    }
    layouts
}

proptest! {
    // Each case is a simulation of its own.
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// Each of these facts is a row whose key tells whom it is about.
    #[test]
    fn what_a_node_knew_of_layouts_it_knows_after_a_restart(
        synced in vectors((0..6_u8, 0..8_u16, 1..4_u64), 0..60),
        views in vectors((0..8_u16, 1..4_u64), 0..4),
        decided_ms in any::<Option<u64>>(),
        corrupts in any::<bool>(),
    ) {
        Simulation::run(1, |simulation| async move {
            let env = simulation.node("node").env();
            let (rows, _) = MemoryRows::open(&MemoryDisk::default(), env.clone(), Flush::ByHand).unwrap();
            let (rows, all): (Arc<dyn Rows>, _) = (Arc::new(rows), layouts());
            let open = || {
                let knowledge = Knowledge::of(all[0].clone());
                let peer = Peer { me: member(1).id, knowledge };
                Layouts::open(env.clone(), rows.clone(), peer).unwrap()
            };
            let before = open();
            before.learn(&all, |_| decided_ms).unwrap();
            let said = synced.into_iter().map(|(node, partition, version)| Announcement {
                node: member(node).id,
                partition: Partition(partition),
                version: LayoutVersion(version),
            });
            before.hear_synced(&said.collect::<Vec<_>>()).unwrap();
            for (partition, lo) in views {
                let (lo, hi) = (LayoutVersion(lo), LayoutVersion(3));
                before.hear_view(Partition(partition), View { lo, hi }).unwrap();
            }
            // Corrupt records are rewritten from memory.
            for key in rows.keys(&[LAYOUTS], &[LAYOUTS + 1], usize::MAX).unwrap().value {
                if corrupts {
                    let lost = Change::Put(CORRUPT_VALUE.into());
                    rows.apply(vec![(key.clone(), lost)]).unwrap();
                    assert!(before.rewrite(&key).unwrap());
                }
            }
            let (before, after) = (before.now(), open().now());
            assert_eq!((&after.peer, after.heard()), (&before.peer, before.heard()));
            for layout in &all {
                assert_eq!(after.dates(layout.version), before.dates(layout.version));
            }
        });
    }
}
