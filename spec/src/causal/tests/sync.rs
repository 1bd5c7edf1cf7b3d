//! Tests of copying K2V items between replicas. An *early dot* identifies a write that was replaced before it arrived.

use super::*;

#[test]
fn page_of_an_abandoned_request_is_ignored() {
    let mut source = Node::default();
    let mut node = Node::default();
    let step = node.start_repair();
    let old_request = node.pull(&source, step);
    let old_source = source.clone();
    source.write(KEY, &value(1, &[]));
    let step = node.start_repair();
    let step = node.pull(&source, step);
    assert_eq!(node.pull(&old_source, old_request), SyncStep::Wait);
    node.finish_repair(&source, step);
    assert_eq!(node.numbers(KEY), [1]);
}

#[test]
fn early_dot_that_arrives_during_a_sync_stays_replaced() {
    for prunes in [false, true] {
        let mut source = Node::default();
        let mut node = Node::default();
        source.write(KEY, &value(2, &[1]));
        source.write(KEY, &value(3, &[2]));
        let step = node.start_repair();
        let step = node.pull(&source, step);
        source.write(KEY, &value(1, &[]));
        if prunes {
            source.prune();
            assert!(source.rows(KEY).item.early.is_empty());
        }
        node.finish_repair(&source, step);
        node.write(KEY, &value(1, &[]));
        assert_eq!(node.numbers(KEY), [3]);
    }
}

#[test]
fn lost_rows_are_repaired_rather_than_spread() {
    let corruptions: [fn(&mut ItemRows<Bytes>); 4] = [
        |rows| rows.item = Item::default(),
        |rows| rows.values.clear(),
        |rows| _ = rows.values.insert(dot(1, 1), ValueRow::Corrupt),
        |rows| (rows.item, rows.values) = (Item::default(), BTreeMap::from([(dot(1, 1), ValueRow::Corrupt)])),
    ];
    for corrupt in corruptions {
        let mut healthy = Node::default();
        healthy.write(KEY, &value(1, &[]));
        let mut corrupted = healthy.clone();
        let mut empty = Node::default();
        let expected = healthy.rows.clone();
        corrupt(corrupted.rows.get_mut(&KEY).unwrap());
        healthy.repair(&corrupted);
        empty.repair(&corrupted);
        empty.repair(&healthy);
        corrupted.repair(&healthy);
        assert_eq!([&healthy.rows, &empty.rows, &corrupted.rows], [&expected; 3]);
    }
}

#[test]
fn sync_removes_a_value_whose_deletion_was_purged() {
    let mut cluster = Cluster::default();
    cluster.put(KEY, &value(1, &[]), ALL);
    cluster.put(KEY, &Value::new(dot(1, 2), &token([1]), None, 2), &[0, 1]);
    assert_eq!(cluster.run(KEY, Command::Purge(3), &[0, 1]), Outcome::Purged);
    let [source, _, mut stale] = cluster.nodes;
    stale.repair(&source);
    assert!(stale.rows.is_empty());
}
