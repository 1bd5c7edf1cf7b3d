//! Sampling of rows, and gaps in a trace.

use trellis_cluster::trace::recorder::{Recorder, frame};
use trellis_spec::quorum::NodeId;
use trellis_spec::trace::Record;

fn framed(record: &Record) -> Vec<u8> {
    frame(Vec::new(), record)
}

#[test]
fn records_that_do_not_fit_are_counted_as_lost() {
    let frame_bytes = framed(&Record::Lost(1)).len();
    let capacity = 100;
    let recorder = Recorder::new(NodeId(1), 7, capacity * frame_bytes, 100);
    for _ in 0..=capacity + 5 {
        recorder.record(&Record::Lost(1));
    }
    let fitting = framed(&Record::Lost(1)).repeat(capacity + 1);
    assert_eq!(recorder.take(), [fitting, framed(&Record::Lost(5))].concat());
    recorder.close();
    recorder.record(&Record::Lost(1));
    assert_eq!(recorder.take(), framed(&Record::Closed));
}

#[test]
fn preamble_follows_a_gap() {
    let recorder = Recorder::new(NodeId(1), 7, 0, 100);
    assert_eq!(recorder.append_preamble(vec![9], 0), vec![9]);
    recorder.set_preamble(|| Some(Record::Closed));
    assert_eq!(recorder.append_preamble(vec![9], 0), [vec![9], framed(&Record::Closed)].concat());
    let both = [framed(&Record::Lost(3)), framed(&Record::Closed)].concat();
    assert_eq!(recorder.append_preamble(Vec::new(), 3), both);
}

#[test]
fn share_of_traced_rows_matches_the_percentage() {
    let traced_count = |percent| {
        let recorder = Recorder::new(NodeId(1), 7, 0, percent);
        (0..10_000_u32).filter(|key| recorder.is_traced(&key.to_be_bytes())).count()
    };
    assert!((1_800..2_200).contains(&traced_count(20)), "{}", traced_count(20));
    assert_eq!(traced_count(100), 10_000);
}
