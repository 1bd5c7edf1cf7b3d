//! The tracker of the rejections and acknowledgements that an attempt receives.

use trellis_cluster::coordinator::{ReplyTracker, RoundReply};
use trellis_spec::gate::Gate;
use trellis_spec::peer::CallReply;
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::register::Reply;
use trellis_spec::row::Row;

fn sets() -> ReplicaSets {
    ReplicaSets::new(vec![(1..=3).map(NodeId).collect()])
}

fn row_reply(reply: Reply<Row>) -> CallReply {
    let gate = Gate::Open;
    CallReply::Row { reply, gate }
}

/// A tracker in round 2, after two of three replicas have sent this reply to `round`.
fn after_replies(round: u32, is_proposal: bool, reply: &CallReply) -> ReplyTracker {
    let mut tracker = ReplyTracker::default();
    tracker.next_round(1, false);
    tracker.next_round(2, is_proposal);
    for node in [1, 2] {
        tracker.record(&RoundReply::new(round, NodeId(node), reply.clone(), None));
    }
    tracker
}

#[test]
fn replies_count_only_in_their_own_round() {
    for (round, counts) in [(1, false), (2, true)] {
        let acknowledged = after_replies(round, true, &row_reply(Reply::Accept)).acknowledged(&sets());
        assert_eq!(acknowledged.is_some(), counts);
        assert_eq!(after_replies(round, false, &row_reply(Reply::Gated)).is_gated, counts);
        let failed = after_replies(round, false, &CallReply::Failed);
        assert_eq!(failed.is_quorum_impossible(&sets()), counts);
    }
}

#[test]
fn full_disk_in_an_earlier_round_does_not_explain_a_later_failure() {
    let mut tracker = after_replies(2, true, &CallReply::Failed);
    for node in [1, 2] {
        tracker.record(&RoundReply::new(1, NodeId(node), CallReply::Full, None));
    }
    assert!(tracker.should_give_up(&sets()));
    assert!(!after_replies(2, true, &CallReply::Full).should_give_up(&sets()));
}
