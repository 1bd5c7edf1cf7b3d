//! Which partition comes first, and that one looks at it at a time.

use trellis_cluster::inventory::due::{Due, Occasion};
use trellis_spec::layout::Partition;

fn take(due: &Due) -> Option<u16> {
    due.take().map(|taken| taken.partition.0)
}

#[test]
fn trouble_comes_first_and_then_who_waits_longest() {
    let due = Due::default();
    due.add([Partition(5), Partition(6)], Occasion::Turn);
    due.add([Partition(1), Partition(5)], Occasion::Turn);
    due.add([Partition(7), Partition(6)], Occasion::Trouble);
    due.add([Partition(6)], Occasion::Turn);
    assert_eq!(due.len(), 4);
    let order: Vec<u16> = std::iter::from_fn(|| take(&due)).collect();
    assert_eq!(order, [6, 7, 5, 1]);
}

#[test]
fn one_looks_at_a_partition_at_a_time() {
    let due = Due::default();
    due.add([Partition(1)], Occasion::Turn);
    let first = due.take().unwrap();
    assert!(!first.is_troubled());
    due.add([Partition(1), Partition(2)], Occasion::Trouble);
    assert!(first.is_troubled());
    assert_eq!((take(&due), take(&due)), (Some(2), None));
    drop(first);
    assert_eq!(take(&due), Some(1));
}
