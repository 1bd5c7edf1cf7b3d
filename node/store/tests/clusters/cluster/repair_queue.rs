//! The repair queue: the order of partitions, and exclusive access to each.

use trellis_cluster::inventory::due::{Due, Priority};
use trellis_spec::layout::Partition;

fn dequeue(queue: &Due) -> Option<u16> {
    queue.take().map(|entry| entry.partition.0)
}

#[test]
fn urgent_partitions_come_first_and_each_priority_is_fifo() {
    let queue = Due::default();
    queue.add([Partition(5), Partition(6)], Priority::Routine);
    queue.add([Partition(1), Partition(5)], Priority::Routine);
    queue.add([Partition(7), Partition(6)], Priority::Urgent);
    queue.add([Partition(6)], Priority::Routine);
    assert_eq!(queue.len(), 4);
    let order: Vec<u16> = std::iter::from_fn(|| dequeue(&queue)).collect();
    assert_eq!(order, [6, 7, 5, 1]);
}

#[test]
fn partition_is_not_dequeued_while_it_is_being_checked() {
    let queue = Due::default();
    queue.add([Partition(1)], Priority::Routine);
    let first = queue.take().unwrap();
    assert!(!first.has_urgent_request());
    queue.add([Partition(1), Partition(2)], Priority::Urgent);
    assert!(first.has_urgent_request());
    assert_eq!((dequeue(&queue), dequeue(&queue)), (Some(2), None));
    drop(first);
    assert_eq!(dequeue(&queue), Some(1));
}
