//! Tests of the log with which a replica finds the K2V items that have writes that are missing from a [`Marker`], the
//! set of writes that a polling client has received.

use super::*;

fn write(node: &mut Node, log: &mut ChangeLog<Key>, key: Key, value: Value<Bytes>) {
    let (_, batch) = (node.replica).serve::<_, Sound>(
        &key,
        &node.rows(key),
        Gate::Open,
        &Request::Write(value),
        &ContentDigests::new(),
    );
    log.record(&batch);
    node.commit(batch);
}

fn keys_since(log: &ChangeLog<Key>, numbers: &[u64]) -> Option<Vec<Key>> {
    let marker = Marker(numbers.iter().map(|number| dot(1, *number)).collect());
    Some(log.keys_since::<Sound>(&marker)?.into_iter().copied().collect())
}

#[test]
fn log_serves_only_markers_that_cover_the_writes_before_it() {
    let mut node = Node::default();
    node.write(1, &value(1, &[]));
    let mut log = ChangeLog::new(node.replica.vector());
    write(&mut node, &mut log, 2, value(2, &[]));
    log.rotate::<Sound>();
    (3..=5).for_each(|key| write(&mut node, &mut log, key, value(key.into(), &[])));
    assert_eq!(keys_since(&log, &[2, 3, 4, 5]), None);
    assert_eq!(keys_since(&log, &[1, 3, 4]), Some(vec![2, 5]));
    assert_eq!(keys_since(&log, &[1, 2, 3, 4, 5]), Some(vec![]));
    log.rotate::<Sound>();
    assert_eq!(keys_since(&log, &[1, 3, 4]), None);
    assert_eq!(keys_since(&log, &[1, 2, 4]), Some(vec![3, 5]));
}

#[test]
fn replaced_values_leave_the_log() {
    let mut node = Node::default();
    let mut log = ChangeLog::new(node.replica.vector());
    write(&mut node, &mut log, KEY, value(1, &[]));
    log.rotate::<Sound>();
    assert_eq!(log.lengths(), (1, 0));
    (2..100).for_each(|number| write(&mut node, &mut log, KEY, value(number, &[number - 1])));
    assert_eq!((log.lengths(), keys_since(&log, &[])), ((0, 1), Some(vec![KEY])));
}
