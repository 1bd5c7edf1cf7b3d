//! Property tests for the algebraic laws of joins, merges and rows: results must not depend on the order or the
//! repetition of inputs. A single recorded trace cannot show this.
//!
//! The modules of `trellis_spec` define the types under test, and `docs/concepts/glossary.md` defines terms such as
//! layout, view and stamp.

mod abridged_versions;
mod healing;
mod secrets;
mod stale_replies;

use std::fmt::Debug;

use proptest::collection::{btree_map, btree_set, vec as vectors};
use proptest::prelude::{Just, Strategy, TestCaseError, any, prop_assert, prop_assert_eq, prop_oneof, proptest};
use trellis_spec::block::{Data, PulledReference, Pulling};
use trellis_spec::flaw::Sound;
use trellis_spec::gate::GateState;
use trellis_spec::layout::{
    Announcement, AnnouncementSet, Knowledge, Layout, LayoutRequirements, LayoutUpdate, LayoutVersion, Member,
    Partition, View, apply_update, initial, successor,
};
use trellis_spec::listing::{Listing, ListingStep, Page, ReplyFilter, Scanned};
use trellis_spec::machine::Machine;
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::register::{Accepted, Content, OpId};
use trellis_spec::row::{Address, BlockName, BlockReference, BucketId, BucketName, Row, VersionId};
use trellis_spec::stamp::{Incarnation, Issuer, Stamp};
use trellis_spec::tombstone::Reports;

/// Generates a list and a permutation of it.
fn in_two_orders<T: Clone + Debug>(element: impl Strategy<Value = T>) -> impl Strategy<Value = (Vec<T>, Vec<T>)> {
    vectors(element, 0..12).prop_flat_map(|inputs| (Just(inputs.clone()), Just(inputs).prop_shuffle()))
}

fn views() -> impl Strategy<Value = View> {
    (0..5_u64, 0..5_u64).prop_map(|(lo, hi)| View { lo: LayoutVersion(lo), hi: LayoutVersion(hi) })
}

/// The value with the ballot of this time. The ballot determines the value, because ballots are never reused.
fn value_at(time: u64) -> Accepted<Row> {
    let bucket = BucketId([time as u8; 16]);
    let content =
        if time.is_multiple_of(4) { Content::Tombstone } else { Content::Value(Row::Name(BucketName { bucket })) };
    Accepted { ballot: Stamp::new(time, 1), op: OpId([time as u8; 16]), base: None, content }
}

/// The knowledge of a node that has learned four layouts.
fn knowledge() -> Knowledge {
    let members = |nodes: std::ops::Range<u8>| {
        let member = |node: u8| Member::storage([node; 32], [node; 16], format!("zone {node}"), 1 << 40);
        nodes.map(member).collect::<Vec<_>>()
    };
    let mut newest = initial(members(0..3), 3, 2).expect("three nodes hold three replicas");
    let mut knowledge = Knowledge::of(newest.clone());
    for first in 1..4 {
        let requirements = LayoutRequirements { members: members(first..first + 3), ..newest.requirements() };
        newest = successor(&newest, requirements, Default::default()).expect("three nodes hold three replicas");
        knowledge.learn(newest.clone()).expect("the layout succeeds the newest one");
    }
    knowledge
}

/// Generates announcements, some of which are from nodes outside the layout, or for layouts that do not exist.
fn announcements() -> impl Strategy<Value = Announcement> {
    (0..7_u8, 0..4_u16, 0..6_u64).prop_map(|(node, partition, version)| Announcement {
        node: Member::derive_id(&[node; 32], &[node; 16]),
        partition: Partition(partition),
        version: LayoutVersion(version),
    })
}

fn updates() -> impl Strategy<Value = LayoutUpdate> {
    let layouts: Vec<Layout> = knowledge().since(LayoutVersion(1)).cloned().collect();
    let elected = (0..4_usize, 1..5_usize).prop_map(move |(first, count)| {
        let selected = layouts.iter().skip(first).take(count);
        LayoutUpdate::Elected(selected.cloned().collect())
    });
    prop_oneof![
        elected,
        (0..4_u16, views()).prop_map(|(partition, view)| LayoutUpdate::Viewed(Partition(partition), view)),
        vectors(announcements(), 0..6).prop_map(LayoutUpdate::Synced),
    ]
}

/// Applies the updates to a node that has only the first layout, repeatedly until nothing changes. An update whose
/// predecessor is missing takes effect in a later pass.
fn apply_all(updates: &[LayoutUpdate]) -> Result<(Knowledge, AnnouncementSet), TestCaseError> {
    let first = knowledge().layout(LayoutVersion(1)).cloned();
    let mut node_knowledge = Knowledge::of(first.expect("the first layout is known"));
    let mut announced = AnnouncementSet::default();
    let mut is_stable = false;
    while !is_stable {
        is_stable = true;
        for update in updates {
            let before = (node_knowledge.clone(), announced.clone());
            let delta = apply_update::<Sound>(NodeId(9), &mut node_knowledge, &mut announced, update);
            let is_unchanged = (&before.0, &before.1) == (&node_knowledge, &announced);
            prop_assert_eq!(delta.map(|delta| delta.is_empty()), Ok(is_unchanged));
            is_stable &= is_unchanged;
        }
    }
    Ok((node_knowledge, announced))
}

/// Generates one block reference as a source reports it.
fn pulled() -> impl Strategy<Value = PulledReference> {
    (0..4_u8, 0..3_u8, any::<bool>()).prop_map(|(block, version, has_data)| PulledReference {
        reference: BlockReference {
            block: BlockName([block; 32]),
            owner: Address::access_key("owner"),
            version: VersionId([version; 16]),
            until: 1,
        },
        data: if has_data { Data::Verified } else { Data::Absent },
    })
}

fn scanned() -> impl Strategy<Value = Scanned<u8, Row>> {
    let bounds = proptest::option::of(0..8_u8);
    (btree_map(0..8_u8, 1..9_u64, 0..8), bounds).prop_map(|(rows, bound)| {
        let below_bound = rows.into_iter().filter(|(key, _)| bound.is_none_or(|bound| *key < bound));
        Scanned {
            rows: below_bound.map(|(key, time)| (key, value_at(time))).collect(),
            bound,
            gate: GateState::default(),
        }
    })
}

fn page(replies: &[(u64, &Scanned<u8, Row>)]) -> Page<u8, Row> {
    let sets = ReplicaSets::new(vec![vec![NodeId(1), NodeId(2), NodeId(3)]]);
    let mut listing: Listing<u8, Row, Sound> = Listing::new(sets, ReplyFilter::All);
    let mut last = ListingStep::Wait;
    for (node, reply) in replies {
        last = listing.on_scanned(NodeId(*node), (*reply).clone());
    }
    match last {
        ListingStep::Done(page) => page,
        ListingStep::Wait | ListingStep::Overtaken => panic!("a majority has replied, so the page should be done"),
    }
}

proptest! {
    #[test]
    fn views_are_joined_in_any_order(a in views(), b in views(), c in views()) {
        prop_assert_eq!(a.join(b), b.join(a));
        prop_assert_eq!(a.join(b).join(c), a.join(b.join(c)));
        prop_assert_eq!(a.join(a), a);
        prop_assert_eq!(a.is_behind(b), a.join(b) != a);
        prop_assert!(!a.join(b).is_behind(a) && !a.join(b).is_behind(b));
    }

    #[test]
    fn received_views_converge_in_any_order((inputs, shuffled) in in_two_orders((0..4_u16, views()))) {
        let mut in_order = knowledge();
        let mut reordered = knowledge();
        for (partition, view) in inputs {
            let before = in_order.view(Partition(partition));
            in_order.adopt_view(Partition(partition), view);
            prop_assert!(!in_order.view(Partition(partition)).is_behind(before), "a view went backwards");
        }
        for (partition, view) in shuffled.iter().chain(&shuffled) {
            reordered.adopt_view(Partition(*partition), *view);
        }
        prop_assert_eq!(in_order, reordered);
    }

    #[test]
    fn sync_announcements_converge_in_any_order((inputs, shuffled) in in_two_orders(announcements())) {
        let knowledge = knowledge();
        let mut in_order = AnnouncementSet::default();
        let mut reordered = AnnouncementSet::default();
        for input in &inputs {
            let before = in_order.synced(input.partition, input.node);
            let is_new = in_order.record(&knowledge, input);
            let after = in_order.synced(input.partition, input.node);
            prop_assert!(after >= before && is_new == (after != before));
            prop_assert!(!in_order.record(&knowledge, input), "a repeated announcement counted as new");
        }
        for input in shuffled.iter().chain(&shuffled) {
            reordered.record(&knowledge, input);
        }
        prop_assert_eq!(&in_order, &reordered);
        prop_assert_eq!(in_order.announcements().collect::<AnnouncementSet>(), reordered, "stored announcements must round-trip");
    }

    #[test]
    fn layout_updates_converge_in_any_order((inputs, shuffled) in in_two_orders(updates())) {
        prop_assert_eq!(apply_all(&inputs)?, apply_all(&shuffled)?);
    }

    #[test]
    fn tombstone_reports_converge_in_any_order(
        (inputs, shuffled) in in_two_orders((1..5_u64, 1..9_u64)),
        tombstone in 1..9_u64,
    ) {
        let sets = ReplicaSets::new(vec![[1, 2].map(NodeId).to_vec(), [2, 3].map(NodeId).to_vec()]);
        let mut in_order = Reports::new(sets.clone());
        let mut reordered = Reports::new(sets);
        for (node, time) in &inputs {
            in_order.insert(NodeId(*node), Stamp::new(*time, 1));
        }
        for (node, time) in shuffled.iter().chain(&shuffled) {
            reordered.insert(NodeId(*node), Stamp::new(*time, 1));
        }
        prop_assert_eq!(&in_order, &reordered);
        let newest = |node: NodeId| inputs.iter().filter(|(from, _)| NodeId(*from) == node).map(|(_, time)| *time).max();
        let holds = |node: NodeId| newest(node) == Some(tombstone);
        prop_assert_eq!(in_order.allow::<Sound>(Stamp::new(tombstone, 1)), in_order.reporters().into_iter().all(holds));
    }

    #[test]
    fn references_of_blocks_are_pulled_in_any_order(
        (inputs, shuffled) in btree_map(1..5_u64, vectors(pulled(), 0..4), 0..5)
            .prop_flat_map(|inputs| (Just(inputs.clone()), Just(Vec::from_iter(inputs)).prop_shuffle())),
        local_blocks in btree_set(0..4_u8, 0..5),
    ) {
        let sets = ReplicaSets::new(vec![[1, 2, 3].map(NodeId).to_vec(), [2, 3, 4].map(NodeId).to_vec()]);
        let mut in_order = Pulling::<Sound>::new(sets.clone());
        let mut reordered = Pulling::new(sets);
        for (node, references) in &inputs {
            in_order.on_pulled(NodeId(*node), references.clone());
        }
        for (node, references) in shuffled.iter().chain(&shuffled) {
            let is_complete = reordered.on((NodeId(*node), references.clone()));
            prop_assert_eq!(is_complete, reordered.is_complete());
        }
        prop_assert_eq!(&in_order, &reordered);
        let has_majority = |set: &[u64]| set.iter().filter(|node| inputs.contains_key(node)).count() > 1;
        prop_assert_eq!(in_order.is_complete(), has_majority(&[1, 2, 3]) && has_majority(&[2, 3, 4]));
        let data = |reference: &BlockReference| if local_blocks.contains(&reference.block.0[0]) {
            Data::Verified
        } else {
            Data::Absent
        };
        let mut all_rows = inputs.values().flatten();
        let is_missing_data = all_rows.any(|pulled| pulled.data == Data::Verified && data(&pulled.reference) == Data::Absent);
        prop_assert_eq!(in_order.is_synced(data), in_order.is_complete() && !is_missing_data);
    }

    #[test]
    fn page_does_not_depend_on_the_order_of_replies(a in scanned(), b in scanned()) {
        let merged = page(&[(1, &a), (2, &b)]);
        prop_assert_eq!(&merged, &page(&[(2, &b), (1, &a)]));
        prop_assert_eq!(&merged, &page(&[(1, &a), (1, &b), (2, &b)]), "only a replica's first reply counts");
        let common_bound = [a.bound, b.bound].into_iter().flatten().min();
        prop_assert_eq!(merged.bound, common_bound);
        let within = |key: &u8| common_bound.is_none_or(|end| *key < end);
        for (key, newest) in &merged.rows {
            prop_assert!(within(key));
            let scanned_row = |reply: &Scanned<u8, Row>| reply.rows.iter().find(|(row_key, _)| row_key == key).cloned();
            let left = scanned_row(&a);
            let right = scanned_row(&b);
            let is_agreed = left == right;
            let best = left.into_iter().chain(right).map(|(_, value)| value).max_by_key(|value| value.ballot);
            prop_assert_eq!(best.as_ref(), Some(newest));
            prop_assert_eq!(merged.suspects.contains(key), !is_agreed);
        }
        let all_rows = a.rows.iter().chain(&b.rows).filter(|(key, _)| within(key));
        for (key, _) in all_rows {
            prop_assert!(merged.rows.contains_key(key), "{} is missing", key);
        }
    }

    #[test]
    fn issued_stamps_exceed_all_earlier_and_observed_stamps(steps in vectors((any::<u32>(), any::<u32>()), 1..20)) {
        let mut issuer = Issuer::new(Incarnation(7));
        let mut last = Stamp::ZERO;
        for (clock, observed) in steps {
            let above = Stamp::new(observed.into(), 9);
            let stamp = issuer.issue(clock.into(), above);
            prop_assert!(stamp > last && stamp > above);
            last = stamp;
        }
    }
}

/// A peer can send any layout, so a table with more entries than there are partition numbers must not cause a panic.
#[test]
fn layout_table_of_any_length_does_not_panic() {
    let knowledge = knowledge();
    let mut layout = knowledge.newest().expect("the node knows a layout").clone();
    for entries in [0, 1, 32_768, 32_769, 70_000] {
        layout.assignment.resize(entries, vec![0, 1, 2]);
        assert_eq!(layout.partitions().count(), 2 * entries.min(32_768));
        let rows = layout.partition_of(b"a placement");
        let blocks = layout.block_partition_of(&[0xff; 32]);
        assert!(entries == 0 || layout.replicas(rows) == layout.replicas(blocks));
    }
}
