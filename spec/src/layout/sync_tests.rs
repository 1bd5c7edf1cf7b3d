//! Scripted [syncs](Sync) of node 4, in a transition from nodes 1, 2 and 3 to nodes 2, 3 and 4.

use alloc::vec;
use alloc::vec::Vec;

use super::{
    Announcement, Certificate, Health, Knowledge, Layout, LayoutVersion, Partition, Pulled, Sources, Sync, SyncInput,
    SyncStep, needs_settling, row_digest,
};
use crate::digest::comparison::Summary;
use crate::digest::leaves::{Leaf, LeafSet, Tree};
use crate::flaw::Sound;
use crate::machine::Machine;
use crate::quorum::NodeId;
use crate::register::tests::Text;
use crate::register::{Accepted, Cell, Content, OpId, Reply, Request};
use crate::stamp::Stamp;

const P: Partition = Partition(0);
const ME: NodeId = NodeId(4);

fn in_transition() -> Knowledge {
    let layout1 = Layout::test(4, 1, &[0, 1, 2]);
    let layout2 = layout1.followed_by(&[1, 2, 3]);
    let mut knowledge = Knowledge::of(layout1);
    knowledge.learn(layout2).unwrap();
    knowledge
}

fn stamp(time: u64) -> Stamp {
    Stamp::new(time, 1)
}

fn value(time: u64, text: &'static str) -> Accepted<Text> {
    Accepted { ballot: stamp(time), op: OpId([time as u8; 16]), base: None, content: Content::Value(Text(text)) }
}

fn cell(promised: u64, accepted: Option<Accepted<Text>>) -> Cell<Text> {
    Cell { promised: stamp(promised), accepted }
}

fn pulled_page(rows: Vec<(u8, Cell<Text>)>, bound: Option<u8>) -> Pulled<u8, Text> {
    Pulled { rows, bound, watermark: stamp(3) }
}

fn started_sync(knowledge: &Knowledge, health: Health) -> Sync<u8, Text, Sound> {
    let mut sync = Sync::new(Sources::of::<Sound>(knowledge, ME, P, health));
    assert_eq!(sync.start(), SyncStep::Pull { round: 1, from: None });
    sync
}

#[test]
fn settled_rows_are_copied_page_by_page() {
    let mut sync = started_sync(&in_transition(), Health::Whole);
    assert_eq!(sync.sources().pull_nodes(), [1, 2, 3].map(NodeId).to_vec());
    let accepted_value = value(5, "a");
    let page = |bound| pulled_page(vec![(7, cell(5, Some(accepted_value.clone())))], bound);
    assert_eq!(sync.on_pulled(1, NodeId(1), page(Some(9))), SyncStep::Wait);
    assert_eq!(sync.on_pulled(1, ME, page(None)), SyncStep::Wait, "node 4 is not an owner in layout 1");
    assert_eq!(sync.on_pulled(1, NodeId(3), page(None)), SyncStep::Raise(stamp(3)));
    assert_eq!(sync.on_raised(), SyncStep::Copy(vec![(7, accepted_value)]));
    let next = SyncStep::Pull { round: 2, from: Some(9) };
    assert_eq!(sync.on_copied(Vec::new()), next);
    sync.on_pulled(2, NodeId(2), pulled_page(Vec::new(), None));
    let SyncStep::Done(synced) = sync.on_pulled(2, NodeId(3), pulled_page(Vec::new(), None)) else {
        panic!("the sync should have finished")
    };
    let announcement = Announcement { node: ME, partition: P, version: LayoutVersion(2) };
    assert_eq!(synced.announcement(), announcement);
}

#[test]
fn row_with_a_higher_promise_is_settled_on_a_quorum_with_the_syncing_node() {
    let mut sync = started_sync(&in_transition(), Health::Whole);
    let accepted_value = value(5, "a");
    sync.on_pulled(1, NodeId(1), pulled_page(vec![(7, cell(5, Some(accepted_value.clone())))], None));
    sync.on_pulled(1, NodeId(2), pulled_page(vec![(7, cell(8, Some(accepted_value.clone())))], None));
    let step = sync.on_raised();
    assert_eq!(step, SyncStep::Again { above: stamp(8) });
    let SyncStep::Ask(7, prepare) = sync.again(stamp(9)) else { panic!("expected a prepare request") };
    for node in [1, 2, 3] {
        let promise = Reply::Promise { accepted: Some(accepted_value.clone()), watermark: Stamp::ZERO };
        assert_eq!(sync.on_reply(prepare.round, NodeId(node), promise), SyncStep::Wait);
    }
    let SyncStep::Ask(7, accept) =
        sync.on_reply(prepare.round, ME, Reply::Promise { accepted: None, watermark: Stamp::ZERO })
    else {
        panic!("expected an accept request after a quorum of promises")
    };
    let settled = Accepted { base: Some(stamp(5)), ..accepted_value.with_ballot(stamp(9)) };
    assert_eq!(accept.request, Request::Accept(settled));
    for node in [1, 2, 3] {
        assert_eq!(sync.on_reply(accept.round, NodeId(node), Reply::Accept), SyncStep::Wait);
    }
    assert!(matches!(sync.on_reply(accept.round, ME, Reply::Accept), SyncStep::Done(_)));
}

#[test]
fn gate_is_copied_even_if_sources_disagree() {
    let mut sync = started_sync(&in_transition(), Health::Whole);
    let gate = value(5, "gate");
    sync.on_pulled(1, NodeId(1), pulled_page(vec![(7, cell(5, Some(gate.clone())))], None));
    sync.on_pulled(1, NodeId(2), pulled_page(Vec::new(), None));
    let step = sync.on_raised();
    assert_eq!(step, SyncStep::Copy(vec![(7, gate)]));
}

#[test]
fn newer_view_discards_the_pulled_pages() {
    let mut knowledge = in_transition();
    let mut sync = started_sync(&knowledge, Health::Whole);
    sync.on_pulled(1, NodeId(2), pulled_page(Vec::new(), None));
    let certificate = Certificate::of::<Sound>(&knowledge, ME, P, LayoutVersion(2), |_| LayoutVersion(2));
    knowledge.retire(&certificate.unwrap());
    let restart = sync.on_view(Sources::of::<Sound>(&knowledge, ME, P, Health::Whole));
    assert_eq!(restart, SyncStep::Pull { round: 2, from: None });
    assert_eq!(sync.sources().pull_nodes(), [2, 3, 4].map(NodeId).to_vec());
    assert_eq!(sync.on_pulled(2, NodeId(3), pulled_page(Vec::new(), None)), SyncStep::Wait);
}

#[test]
fn damaged_node_is_excluded_from_all_quorums() {
    let sync = started_sync(&in_transition(), Health::Damaged);
    assert_eq!(sync.sources().pull_nodes(), [1, 2, 3].map(NodeId).to_vec());
    assert_eq!(sync.sources().settle_nodes(), [1, 2, 3].map(NodeId).to_vec());
}

/// A row with its key.
type KeyedRow = (u8, Cell<Text>);

/// The summary that a node with these rows reports.
fn summary(node: u64, rows: &[KeyedRow]) -> Summary {
    let mut tree = Tree::default();
    let mut unsettled = Tree::default();
    for (key, cell) in rows {
        if let Some(accepted_value) = &cell.accepted {
            tree.add(&[*key], &[&row_digest(accepted_value)]);
        }
        if needs_settling::<Text, Sound>(cell) {
            unsettled.add(&[*key], &[]);
        }
    }
    tree.salt_leaves(&unsettled, NodeId(node));
    Summary { tree, watermark: stamp(node) }
}

#[test]
fn leaves_that_match_a_majority_are_not_pulled() {
    let sources = Sources::of::<Sound>(&in_transition(), ME, P, Health::Whole);
    let shared_rows = [(1, cell(5, Some(value(5, "a")))), (2, cell(7, Some(value(7, "b"))))];
    let local = summary(4, &shared_rows).tree;
    let compare = |summaries: &[(u64, &[KeyedRow])]| {
        let summaries = summaries.iter().map(|(node, rows)| (NodeId(*node), summary(*node, rows)));
        sources.compare::<Sound>(&local, &summaries.collect())
    };
    assert_eq!(compare(&[(2, &shared_rows)]), None, "one source is not a majority");
    // The rows of a source outside the majority do not matter.
    for others in [&shared_rows[..], &[]] {
        let comparison = compare(&[(1, others), (2, &shared_rows), (3, &shared_rows)]).unwrap();
        assert_eq!(comparison.watermark(), stamp(3));
        assert_eq!(comparison.on_raised().map(|synced| synced.announcement()), Some(sources.announcement()));
    }
    let leaves_of = |keys: &[u8]| keys.iter().map(|key| Leaf::of(&[*key])).collect::<LeafSet>();
    let newer = [shared_rows[0].clone(), (2, cell(8, Some(value(8, "c"))))];
    let promised = [shared_rows[0].clone(), (2, cell(8, Some(value(7, "b"))))];
    for differing in [&newer[..], &promised, &shared_rows[..1]] {
        let comparison = compare(&[(2, &shared_rows), (3, differing)]).unwrap();
        assert_eq!((comparison.on_raised(), *comparison.remaining_leaves()), (None, leaves_of(&[2])));
    }
    // All replicas hold the same value with the same promise above it, so the row must still be settled.
    let local = summary(4, &promised).tree;
    let summaries = [1, 2, 3].map(|node| (NodeId(node), summary(node, &promised)));
    let comparison = sources.compare::<Sound>(&local, &summaries.into()).unwrap();
    assert_eq!((comparison.on_raised(), *comparison.remaining_leaves()), (None, leaves_of(&[2])));
}

#[test]
fn node_that_is_its_own_only_source_skips_references_but_no_rows() {
    let layout1 = Layout::test(4, 1, &[3]);
    let layout2 = layout1.followed_by(&[2, 3]);
    let mut knowledge = Knowledge::of(layout1);
    knowledge.learn(layout2).unwrap();
    let sources = Sources::of::<Sound>(&knowledge, ME, P, Health::Whole);
    let local = summary(4, &[(2, cell(8, Some(value(7, "b"))))]);
    let summaries = [(ME, local.clone())].into();
    let rows = sources.compare::<Sound>(&local.tree, &summaries).unwrap();
    assert_eq!((rows.on_raised(), *rows.remaining_leaves()), (None, Leaf::all().collect()));
    let references = sources.compare_references::<Sound>(&local.tree, &summaries).unwrap();
    assert!(references.on_raised().is_some());
}

/// A sync of a node that is new to the partition, and must copy the bucket gates before it serves requests. Gates have
/// the keys from 10 to 19.
fn entering_sync() -> Sync<u8, Text, Sound> {
    let mut sync = Sync::entering(Sources::of::<Sound>(&in_transition(), ME, P, Health::Whole), 10..20);
    assert_eq!(sync.start(), pull(1, Some(10)));
    sync
}

fn pull(round: u32, from: Option<u8>) -> SyncStep<u8, Text> {
    SyncStep::Pull { round, from }
}

fn gate(key: u8, time: u64) -> KeyedRow {
    (key, cell(time, Some(value(time, "gate"))))
}

#[test]
fn entering_node_stores_the_newest_gates_of_every_page_before_it_opens() {
    let mut sync = entering_sync();
    let page = pulled_page(vec![gate(10, 4), gate(11, 6)], Some(12));
    assert_eq!(sync.on_pulled(1, NodeId(1), page), SyncStep::Wait);
    let step = sync.on_pulled(1, NodeId(2), pulled_page(vec![gate(10, 5), gate(13, 7)], Some(25)));
    assert_eq!(step, SyncStep::Copy(vec![(10, value(5, "gate")), (11, value(6, "gate"))]));
    assert_eq!(sync.on_copied(Vec::new()), pull(2, Some(12)));

    let page = || pulled_page(vec![gate(13, 7), (25, cell(8, Some(value(8, "object"))))], Some(26));
    assert_eq!(sync.on_pulled(2, NodeId(2), page()), SyncStep::Wait);
    let step = sync.on_pulled(2, NodeId(3), page());
    assert_eq!(step, SyncStep::Copy(vec![(13, value(7, "gate"))]));
    assert_eq!(sync.on_copied(Vec::new()), SyncStep::Raise(stamp(3)));
    assert_eq!(sync.on_raised(), pull(3, None));
}

#[test]
fn entering_node_opens_after_one_round_if_there_are_no_gates() {
    let mut sync = entering_sync();
    assert_eq!(sync.on_pulled(1, NodeId(1), pulled_page(Vec::new(), Some(20))), SyncStep::Wait);
    let step = sync.on_pulled(1, NodeId(2), pulled_page(Vec::new(), None));
    assert_eq!(step, SyncStep::Raise(stamp(3)));
}

#[test]
fn entering_node_pulls_all_gates_again_when_its_view_rises() {
    let mut sync = entering_sync();
    let [_, step] = [1, 2].map(|node| sync.on_pulled(1, NodeId(node), pulled_page(Vec::new(), Some(15))));
    assert_eq!(step, pull(2, Some(15)));
    assert_eq!(sync.on_view(sync.sources().clone()), pull(3, Some(10)));
}

/// A sync that has requested promises for its only row, and the round of that request.
fn settling_sync() -> (Sync<u8, Text, Sound>, u32) {
    let mut sync = started_sync(&in_transition(), Health::Whole);
    assert_eq!((sync.on(SyncInput::SetAside), sync.settling_sets()), (SyncStep::Wait, None));
    sync.on_pulled(1, NodeId(1), pulled_page(vec![(7, cell(5, Some(value(5, "a"))))], None));
    sync.on_pulled(1, NodeId(2), pulled_page(Vec::new(), None));
    sync.on_raised();
    let SyncStep::Ask(7, prepare) = sync.again(stamp(9)) else { panic!("expected a prepare request") };
    assert_eq!(sync.settling_sets().unwrap().members(), [1, 2, 3, 4].map(NodeId));
    (sync, prepare.round)
}

#[test]
fn unstored_vote_counts_only_in_the_older_layout() {
    let has_quorum = |full, rounds_ago, others: &[u64]| {
        let (mut sync, round) = settling_sync();
        let promise = || Reply::Promise { accepted: None, watermark: Stamp::ZERO };
        sync.on(SyncInput::Unstored(round - rounds_ago, NodeId(full), promise()));
        (others.iter()).any(|node| matches!(sync.on_reply(round, NodeId(*node), promise()), SyncStep::Ask(..)))
    };
    assert!(has_quorum(2, 0, &[3, 4]));
    assert!(!has_quorum(2, 0, &[1, 4]) && !has_quorum(4, 0, &[2, 3]));
    assert!(has_quorum(2, 1, &[1, 2, 4]), "a vote of an earlier round has no effect");
}

#[test]
fn sync_that_has_set_a_row_aside_finishes_only_after_another_pass() {
    let (mut sync, _) = settling_sync();
    let SyncStep::Pull { round, from: None } = sync.on(SyncInput::SetAside) else {
        panic!("the sync should start again")
    };
    sync.on_pulled(round, NodeId(1), pulled_page(Vec::new(), None));
    let step = sync.on_pulled(round, NodeId(2), pulled_page(Vec::new(), None));
    assert!(matches!(step, SyncStep::Done(_)), "{step:?}");
}
