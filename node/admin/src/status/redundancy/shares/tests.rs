//! Tests of the status of erasure coding and of the witness.

use trellis_cluster::{ConditionReply, Missing, ReplicaReport, UnderReplicated};
use trellis_spec::layout::assign::Role;
use trellis_spec::layout::{Knowledge, Member, initial};
use trellis_spec::peer::Peer;
use trellis_spec::share::Code;

use super::*;

/// A layout in which the nodes 1 to `width` replicate one partition.
fn plain(width: u8) -> Layout {
    let member =
        |id: u8| Member { id: NodeId(id.into()), ..Member::storage([id; 32], [id; 16], format!("zone-{id}"), 1 << 40) };
    initial((1..=width).map(member).collect(), width, 1).unwrap()
}

fn coded(code: Code) -> Layout {
    let mut layout = plain(code.width());
    layout.members[0].tags.push(format!("\0code={code}"));
    layout
}

/// The status if the first nodes have these faults, and every node that replies has queued 10 blocks.
fn status(layout: &Layout, faults: &[Reason]) -> Option<SharesStatus> {
    status_with(layout, faults, |_| ConversionReport {
        waiting_blocks: 10,
        waiting_bytes: 5_000,
        paused: faults.first().map(|_| ConversionPause::Offline(NodeId(1))),
        counted_for: Some(0),
    })
}

fn status_with(
    layout: &Layout,
    faults: &[Reason],
    report: impl Fn(NodeId) -> ConversionReport,
) -> Option<SharesStatus> {
    let replicas: Vec<_> = (1..).zip(faults).map(|(id, reason)| (NodeId(id), *reason, Missing::default())).collect();
    let is_online = |member: &&Member| faults.get(member.id.0 as usize - 1) != Some(&Reason::Offline);
    let online = layout.members.iter().filter(is_online);
    let reply = |node| ConditionReply::Condition(Condition { conversion: Some(report(node)), ..Condition::default() });
    let survey = ShareSurvey {
        snapshot: &LayoutSnapshot::begin(Peer { me: NodeId(3), knowledge: Knowledge::of(layout.clone()) }),
        redundancy: &Redundancy {
            below: vec![UnderReplicated { partition: Partition(1), replicas }],
            conditions: online.clone().map(|member| (member.id, reply(member.id))).collect(),
            nodes: (online.clone().map(|member| (member.id, ReplicaReport::default()))).collect(),
            ..Redundancy::default()
        },
        nodes: &[],
        readers: &online.map(|member| PeerId(member.key)).collect(),
    };
    survey.status()
}

#[test]
fn offline_and_incomplete_replicas_reduce_the_tolerated_losses() {
    use Reason::{Comparing, Offline, Outdated, Starting};
    let losses = |faults: &[Reason]| status(&coded(Code::FourTwo), faults).unwrap().tolerated_losses;
    assert_eq!(losses(&[Outdated]), Some(2));
    assert_eq!(losses(&[Starting]), Some(1));
    assert_eq!(losses(&[Offline]), Some(1));
    assert_eq!(losses(&[Offline, Comparing, Comparing]), Some(0));
    assert_eq!(losses(&[Offline, Offline, Offline]), None);
    assert_eq!(status(&plain(3), &[]), None);
}

#[test]
fn blocks_and_pauses_that_several_owners_report_are_counted_once() {
    for faults in [&[][..], &[Reason::Offline]] {
        let status = status(&coded(Code::TwoOne), faults).unwrap();
        assert_eq!((status.waiting_blocks, status.paused.len()), (10, faults.len()));
    }
}

#[test]
fn witness_does_not_count_as_a_copy() {
    let mut layout = plain(3);
    layout.members[2].set_witness(true);
    assert_eq!(status(&layout, &[]).unwrap().tolerated_losses, Some(1));
    let text = status(&layout, &[Reason::Offline]).unwrap().summary.join("; ");
    for expected in ["holds 10 blocks (about 4.8 KiB)", "is offline", "only one storage node"] {
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn nothing_is_waiting_only_if_all_owners_have_counted_under_the_same_settings() {
    let is_finished = |faults: &[Reason], hashes: [Option<u64>; 3]| {
        let report =
            |node: NodeId| ConversionReport { counted_for: hashes[node.0 as usize - 1], ..ConversionReport::default() };
        let status = status_with(&coded(Code::TwoOne), faults, report).unwrap();
        assert_eq!(status.summary[0].contains("nothing is waiting"), status.is_counted);
        assert_eq!(status.known_backlog(), status.is_counted.then_some(0));
        status.is_counted
    };
    assert!(is_finished(&[], [Some(1); 3]));
    assert!(!is_finished(&[Reason::Offline], [Some(1); 3]));
    assert!(!is_finished(&[], [Some(1), Some(1), Some(2)]));
    assert!(!is_finished(&[], [Some(1), None, Some(1)]));
    assert!(!is_finished(&[], [None; 3]));
}

#[test]
fn owners_that_missed_a_change_through_a_gateway_have_not_counted() {
    let mut layout = coded(Code::TwoOne);
    let gateway = NodeId(4);
    layout.members.push(Member { id: gateway, role: Role::Gateway, ..Member::storage([4; 32], [4; 16], "zone-4", 0) });
    let is_counted = |gateway_hash| {
        let report = |node| ConversionReport {
            counted_for: Some(if node == gateway { gateway_hash } else { 1 }),
            ..ConversionReport::default()
        };
        status_with(&layout, &[], report).unwrap().is_counted
    };
    assert!(is_counted(1));
    assert!(!is_counted(2));
}
