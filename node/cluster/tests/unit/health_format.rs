//! Tests of `health::format`.

use trellis_cluster::Condition;
use trellis_cluster::health::condition::ConditionReply;
use trellis_cluster::health::format::unready;
use trellis_link::PeerId;

fn condition(reads_format: u32, directory_format: u32) -> ConditionReply {
    ConditionReply::Condition(Condition {
        reads_format: Some(reads_format),
        folder_format: Some(directory_format),
        ..Condition::default()
    })
}

#[test]
fn new_format_waits_for_all_members_unless_one_already_uses_it() {
    let waits_for = |others: &[ConditionReply]| {
        let reports = others.iter().cloned().chain([condition(4, 3)]);
        let reports: Vec<(PeerId, ConditionReply)> = (1..).map(|node| PeerId([node; 32])).zip(reports).collect();
        let unready = unready(&reports, 4).into_iter();
        unready.map(|unready| unready.is_older).collect::<Vec<_>>()
    };
    assert!(waits_for(&[condition(4, 3)]).is_empty());
    assert_eq!(waits_for(&[ConditionReply::Unknown, condition(3, 3)]), [true, true]);
    assert_eq!(
        waits_for(&[ConditionReply::Condition(Condition::default())]),
        [true],
        "the node does not report its supported format"
    );
    assert_eq!(waits_for(&[ConditionReply::Nothing]), [false]);
    // One node already stores the new format, so all nodes could read it when its first row was written.
    assert!(waits_for(&[ConditionReply::Nothing, condition(4, 4)]).is_empty());
}
