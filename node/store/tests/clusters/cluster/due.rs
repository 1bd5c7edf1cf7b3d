//! The repair queue: the order of partitions, and exclusive access to each.

use trellis_cluster::inventory::due::{Due, Priority};
use trellis_spec::layout::Partition;

fn take(due: &Due) -> Option<u16> {
    due.take().map(|taken| taken.partition.0)
}

#[test]
fn urgent_partitions_come_first_and_each_priority_is_fifo() {
    let due = Due::default();
    due.add([Partition(5), Partition(6)], Priority::Routine);
    due.add([Partition(1), Partition(5)], Priority::Routine);
    due.add([Partition(7), Partition(6)], Priority::Urgent);
    due.add([Partition(6)], Priority::Routine);
    assert_eq!(due.len(), 4);
    let order: Vec<u16> = std::iter::from_fn(|| take(&due)).collect();
    assert_eq!(order, [6, 7, 5, 1]);
}

#[test]
fn partition_is_not_dequeued_while_it_is_being_checked() {
    let due = Due::default();
    due.add([Partition(1)], Priority::Routine);
    let first = due.take().unwrap();
    assert!(!first.has_urgent_request());
    due.add([Partition(1), Partition(2)], Priority::Urgent);
    assert!(first.has_urgent_request());
    assert_eq!((take(&due), take(&due)), (Some(2), None));
    drop(first);
    assert_eq!(take(&due), Some(1));
}
