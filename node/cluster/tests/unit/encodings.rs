//! Round trips of randomly generated values. `on_disk.txt` pins the exact bytes of selected values.

use std::sync::Arc;

use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, any, prop_assert_eq, proptest};
use trellis_cluster::gossip::{LayoutRequest, LayoutResponse};
use trellis_cluster::jobs::scrub::log::ScrubLog;
use trellis_cluster::peers::logs::Greeting;
use trellis_cluster::peers::trust::GreetingReply;
use trellis_cluster::{Dates, Layouts, assert_encoding_round_trip, decode, encode};
use trellis_env::simulation::Simulation;
use trellis_env::tags::table::LAYOUTS;
use trellis_s3api::store::multipart::Completion;
use trellis_spec::block::Mark;
use trellis_spec::layout::{
    Announcement, Knowledge, Layout, LayoutRequirements, LayoutVersion, Member, Partition, View, initial, successor,
};
use trellis_spec::peer::{CallReply, Envelope, Peer};
use trellis_spec::register::Cell;
use trellis_spec::row::{BlockReference, Row};
use trellis_spec::stamp::Stamp;
use trellis_storage::{CORRUPT_VALUE, Change, Flush, MemoryDisk, MemoryRows, Rows};
use trellis_strategies::any_value;

proptest! {
    #[test]
    fn stored_records_round_trip(
        row in any_value::<Cell<Row>>(),
        watermark in any_value::<Stamp>(),
        reference in any_value::<BlockReference>(),
        mark in any_value::<Mark>(),
        scrub in any_value::<ScrubLog>(),
        cut in any::<usize>(),
    ) {
        assert_encoding_round_trip(&row, cut);
        assert_encoding_round_trip(&watermark, cut);
        assert_encoding_round_trip(&reference, cut);
        assert_encoding_round_trip(&mark, cut);
        assert_encoding_round_trip(&scrub, cut);
    }

    #[test]
    fn stored_layout_records_round_trip(
        election in any_value::<Cell<Layout>>(),
        version in any_value::<LayoutVersion>(),
        dates in any_value::<Dates>(),
        cut in any::<usize>(),
    ) {
        assert_encoding_round_trip(&election, cut);
        assert_encoding_round_trip(&version, cut);
        assert_encoding_round_trip(&dates, cut);
    }

    #[test]
    fn requests_and_replies_round_trip(
        request in any_value::<Envelope>(),
        reply in any_value::<CallReply>(),
        cut in any::<usize>(),
    ) {
        assert_encoding_round_trip(&request, cut);
        assert_encoding_round_trip(&reply, cut);
    }

    #[test]
    fn gossip_messages_round_trip(
        request in any_value::<LayoutRequest>(),
        response in any_value::<LayoutResponse>(),
        cut in any::<usize>(),
    ) {
        assert_encoding_round_trip(&request, cut);
        assert_encoding_round_trip(&response, cut);
    }

    #[test]
    fn status_messages_round_trip(
        greeting in any_value::<Greeting>(),
        reply in any_value::<GreetingReply>(),
        cut in any::<usize>(),
    ) {
        assert_encoding_round_trip(&greeting, cut);
        assert_encoding_round_trip(&reply, cut);
    }

    /// A retried completion is recognised by a digest of these bytes, so different completions must have different
    /// encodings.
    #[test]
    fn upload_completion_round_trips(completion in any_value::<Completion>(), cut in any::<usize>()) {
        assert_encoding_round_trip(&completion, cut);
    }
}

proptest! {
    // Each case tries every byte.
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// Peers compare layouts by their hashes, and a layout version must always have the same content.
    #[test]
    fn layouts_round_trip_and_any_difference_changes_the_hash(
        layout in any_value::<Layout>(),
        cut in any::<usize>(),
        bit in 0..8_u32,
    ) {
        assert_encoding_round_trip(&layout, cut);
        let bytes = encode(&layout);
        let hash = layout.hash();
        for index in 0..bytes.len() {
            let mut changed = bytes.to_vec();
            changed[index] ^= 1 << bit;
            if let Ok(other) = decode::<Layout>(&changed) {
                prop_assert_eq!(other.hash() == hash, other == layout, "byte {}", index);
            }
        }
    }
}

fn member(node: u8) -> Member {
    Member::storage([node; 32], [node; 16], format!("zone-{node}"), 1 << 40)
}

/// Three consecutive layouts.
fn layouts() -> Vec<Layout> {
    let mut layouts = vec![initial((0..4).map(member).collect(), 3, 8).unwrap()];
    for first in 1..3 {
        let last = layouts.last().unwrap();
        let requirements =
            LayoutRequirements { members: (first..first + 4).map(member).collect(), ..last.requirements() };
        layouts.push(successor(last, requirements, Default::default()).unwrap());
    }
    layouts
}

proptest! {
    // Each case runs a separate simulation.
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// Each of these facts is stored in a row whose key identifies its subject.
    #[test]
    fn layout_knowledge_survives_a_restart(
        synced in vec((0..6_u8, 0..8_u16, 1..4_u64), 0..60),
        views in vec((0..8_u16, 1..4_u64), 0..4),
        decided_ms in any::<Option<u64>>(),
        corrupts in any::<bool>(),
    ) {
        Simulation::run(1, |simulation| async move {
            let env = simulation.node("node").env();
            let (rows, _) = MemoryRows::open(&MemoryDisk::default(), env.clone(), Flush::ByHand).unwrap();
            let rows: Arc<dyn Rows> = Arc::new(rows);
            let all_layouts = layouts();
            let open = || {
                let knowledge = Knowledge::of(all_layouts[0].clone());
                let peer = Peer { me: member(1).id, knowledge };
                Layouts::open(env.clone(), rows.clone(), peer).unwrap()
            };
            let before = open();
            before.learn(&all_layouts, |_| decided_ms).unwrap();
            let announcements = synced.into_iter().map(|(node, partition, version)| Announcement {
                node: member(node).id,
                partition: Partition(partition),
                version: LayoutVersion(version),
            });
            before.record_announcements(&announcements.collect::<Vec<_>>()).unwrap();
            for (partition, lo) in views {
                let lo = LayoutVersion(lo);
                let hi = LayoutVersion(3);
                before.adopt_view(Partition(partition), View { lo, hi }).unwrap();
            }
            // Corrupt records are rewritten from memory.
            for key in rows.keys(&[LAYOUTS], &[LAYOUTS + 1], usize::MAX).unwrap().value {
                if corrupts {
                    let lost = Change::Put(CORRUPT_VALUE.into());
                    rows.apply(vec![(key.clone(), lost)]).unwrap();
                    assert!(before.rewrite(&key).unwrap());
                }
            }
            let before = before.now();
            let after = open().now();
            assert_eq!((&after.peer, after.announcements()), (&before.peer, before.announcements()));
            for layout in &all_layouts {
                assert_eq!(after.dates(layout.version), before.dates(layout.version));
            }
        });
    }
}
