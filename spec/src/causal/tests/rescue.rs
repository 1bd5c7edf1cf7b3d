//! Tests of values whose content is lost on some replicas.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;

use super::{Bytes, KEY, Key, dot, id, token, value};
use crate::causal::rescue::{Rescue, rebuilt_values};
use crate::causal::{ItemRows, Replica, Value, ValueRow, VersionVector};
use crate::flaw::Sound;
use crate::quorum::{NodeId, ReplicaSets};

fn without_content() -> Value<Bytes> {
    Value { bytes: None, ..value(1, &[]) }
}

/// One reply per letter: the intact value, only its entry, an empty item, or none.
fn replies(letters: &str) -> BTreeMap<NodeId, Vec<Value<Bytes>>> {
    let reply = |(node, letter)| match letter {
        'i' => Some((id(node), vec![value(1, &[])])),
        'c' => Some((id(node), vec![without_content()])),
        'e' => Some((id(node), Vec::new())),
        _ => None,
    };
    letters.chars().enumerate().filter_map(reply).collect()
}

fn adopted(values: &[Value<Bytes>]) -> (VersionVector, ItemRows<Bytes>) {
    let mut replica = Replica::<Key>::default();
    let mut rows = ItemRows::default();
    let batch = replica.adopt::<_, Sound>(&KEY, &rows, values);
    replica.commit::<_, Sound>(&batch);
    batch.items.into_iter().for_each(|(_, change)| rows.commit(change));
    (replica.vector().clone(), rows)
}

#[test]
fn rescue_waits_for_the_remaining_replicas_unless_the_value_is_intact_or_unacknowledged() {
    let decide = |letters| {
        let replies = replies(letters);
        let rescue = Rescue {
            sources: ReplicaSets::new(vec![[0, 1, 2].map(id).to_vec()]),
            vectors: replies.iter().map(|(node, values)| (*node, adopted(values).0)).collect(),
            remaining: vec![id(1), id(2)],
        };
        rescue.decide::<_, Sound>(&BTreeMap::from([(dot(1, 1), id(0))]), &replies)
    };
    assert_eq!(decide("ci-"), Ok(vec![value(1, &[])]));
    assert_eq!(decide("cce"), Ok(vec![without_content()]));
    assert_eq!(decide("cee"), Ok(Vec::new()));
    assert_eq!(decide("ce-"), Err(BTreeSet::from([id(2)])));
    assert_eq!(decide("-ce"), Err(BTreeSet::from([id(0)])));
}

#[test]
fn rebuilt_item_gets_a_placeholder_only_if_no_replica_has_the_entry() {
    let rebuild = |letters| rebuilt_values::<_, Sound>(id(0), [dot(1, 1)], vec![id(1), id(2)], replies(letters));
    assert_eq!(rebuild("-e-"), None);
    assert_eq!(rebuild("-i-"), Some(vec![value(1, &[])]));
    assert_eq!(rebuild("-ec"), Some(vec![without_content()]));
    let values = rebuild("-ee").unwrap();
    assert!(values.iter().map(|value| (value.dot, value.is_complete())).eq([(dot(1, 1), false)]));
}

#[test]
fn value_without_content_is_stored_as_corrupt_and_exported_as_lost() {
    let (_, rows) = adopted(&[without_content(), Value::new(dot(1, 2), &token([]), None, 2)]);
    assert!(rows.values.values().eq(&[ValueRow::Corrupt, ValueRow::Present]));
    assert_eq!(*rows.export::<Sound>().lost(), BTreeSet::from([dot(1, 1)]));
}

#[test]
fn only_tombstones_and_stored_values_add_no_content() {
    let (_, stored) = adopted(&[value(1, &[])]);
    let mut only_entry = stored.clone();
    only_entry.values.clear();
    let fits = |value| {
        let row = adopted(&[value]).1.export::<Sound>();
        [&stored, &only_entry, &ItemRows::default()].map(|rows| row.adds_no_content(rows))
    };
    assert_eq!([value(1, &[]), without_content()].map(fits), [[true, false, false]; 2]);
    assert_eq!(fits(Value::new(dot(1, 2), &token([1]), None, 2)), [true; 3]);
}
