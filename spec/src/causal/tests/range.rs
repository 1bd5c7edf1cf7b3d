//! Tests of reading and polling a range of K2V items. A *suspect* is an item on which no quorum agrees, and a
//! [`Marker`] records the writes that a polling client has already received.

use core::cell::Cell;

use super::*;
use crate::causal::range::{Changes, Page, RangeOutcome, RangeReport, Scanned};

/// Scans on the reachable nodes, each of which returns at most two items.
fn scan(cluster: &Cluster, start: Key, reachable: &[usize]) -> Option<Page<Key, Bytes>> {
    let mut scan = Scan::<_, _, Sound>::new(sets(ALL));
    scan.on(Input::Start);
    let response = |index: &usize| {
        let node = &cluster.nodes[*index];
        let mut items = node.rows.range(start..).map(|(key, rows)| (*key, rows.to_values()));
        let scanned = Scanned {
            vector: node.replica.vector().clone(),
            items: items.by_ref().take(2).collect(),
            bound: items.next().map(|(key, _)| key),
        };
        Input::Response(1, id(*index), scanned)
    };
    for input in reachable.iter().map(response).chain([Input::Timeout, Input::Deadline]) {
        if let Step::Done(page) = scan.on(input) {
            return page;
        }
    }
    panic!("the scan outlived its deadline")
}

/// Returns the keys that are new for the marker, and the next marker.
fn changes(cluster: &mut Cluster, marker: &Marker, reachable: &[usize]) -> (Vec<Key>, Marker) {
    let mut changes = Changes::since(marker.clone());
    let mut keys = Vec::new();
    let mut next = Some(0);
    while let Some(start) = next {
        let mut page = scan(cluster, start, reachable).unwrap();
        changes.add_page::<_, _, Sound>(&page);
        for (key, values) in page.suspects {
            let Outcome::Found(siblings) = cluster.run(key, Command::Resolve(values), reachable) else {
                panic!("a quorum is reachable")
            };
            page.items.insert(key, siblings);
        }
        keys.extend(page.items.iter().filter(|(_, item)| changes.add_item(item)).map(|(key, _)| *key));
        next = page.bound;
    }
    (keys, changes.finish())
}

#[test]
fn page_ends_at_the_smallest_bound_and_separates_suspects() {
    let mut cluster = Cluster::default();
    cluster.put(0, &value(1, &[]), &[0]);
    cluster.put(1, &value(2, &[]), ALL);
    cluster.put(2, &value(3, &[]), ALL);
    let page = scan(&cluster, 0, &[0, 1]).unwrap();
    assert!(page.items.keys().eq(&[1]) && page.suspects.keys().eq(&[0]));
    assert_eq!(page.bound, Some(2));
    assert!(scan(&cluster, 0, ALL).unwrap().suspects.is_empty());
    assert_eq!(scan(&cluster, 0, &[0]), None);
}

#[test]
fn marker_selects_each_change_once() {
    let mut cluster = Cluster::default();
    for key in 0..5 {
        cluster.put(key, &value(u64::from(key) + 1, &[]), &[usize::from(key % 2), 2]);
    }
    let (keys, marker) = changes(&mut cluster, &Marker::default(), &[0, 1]);
    assert_eq!(keys, [0, 1, 2, 3, 4]);
    assert_eq!(changes(&mut cluster, &marker, &[1, 2]), (vec![], marker.clone()));
    cluster.put(3, &value(6, &[4]), &[1, 2]);
    let (keys, marker) = changes(&mut cluster, &marker, &[0, 1]);
    assert_eq!((keys, marker.0.runs().len()), (vec![3], 1));
}

#[test]
fn compaction_forgets_only_returned_dots_that_the_pages_cover() {
    let mut cluster = Cluster::default();
    cluster.put(0, &value(1, &[]), ALL);
    cluster.put(1, &value(2, &[]), &[0, 1]);
    let page = scan(&cluster, 0, &[2, 0]).unwrap();
    let empty_page = scan(&Cluster::default(), 0, ALL).unwrap();
    let covered_after = |dots_max| {
        let mut changes = Changes::since(Marker::default());
        changes.add_page::<_, _, Sound>(&page);
        changes.add_item(&Siblings::new(vec![value(1, &[]), value(2, &[])]));
        changes.compact(dots_max);
        changes.add_page::<_, _, Sound>(&empty_page);
        let marker = changes.finish();
        [1, 2].map(|number| !marker.is_outdated_by([dot(1, number)]))
    };
    assert_eq!([covered_after(2), covered_after(1)], [[true, true], [false, true]]);
}

#[test]
fn range_watch_counts_only_replicas_of_the_current_round() {
    let mut watch = RangeWatch::<Sound>::new(Marker::default(), sets(ALL));
    let mut feed = |input: Input<RangeReport<Key, Bytes>>| watch.on(input);
    feed(Input::Start);
    feed(Input::Response(1, id(0), RangeReport::Watching));
    assert!(matches!(feed(Input::View(sets(ALL))), Step::Send { round: 2, .. }));
    feed(Input::Response(1, id(1), RangeReport::Watching));
    feed(Input::Response(2, id(2), RangeReport::Watching));
    let at_deadline = |mut watch: RangeWatch<Sound>| watch.on(Input::<RangeReport<Key, Bytes>>::Deadline);
    assert_eq!(at_deadline(watch.clone()), Step::Done(RangeOutcome::Unavailable));
    watch.on(Input::Response(2, id(0), RangeReport::<Key, Bytes>::Watching));
    assert_eq!(at_deadline(watch), Step::Done(RangeOutcome::Unchanged));
}

#[test]
fn marker_covers_exactly_the_unreturned_writes_that_every_responding_replica_had() {
    let mut cluster = Cluster::default();
    cluster.put(0, &value(1, &[]), ALL);
    cluster.put(0, &value(2, &[]), &[0]);
    let mut changes = Changes::since(Marker::default());
    changes.add_page::<_, _, Sound>(&scan(&cluster, 5, &[0, 1]).unwrap());
    let marker = changes.finish();
    assert!(!marker.is_outdated_by([dot(1, 1)]) && marker.is_outdated_by([dot(1, 2)]));
}

/// Content that counts its copies.
struct CountedCopies<'a>(&'a Cell<usize>);

impl Clone for CountedCopies<'_> {
    fn clone(&self) -> Self {
        self.0.set(self.0.get() + 1);
        CountedCopies(self.0)
    }
}

#[test]
fn agreed_value_is_copied_once_and_is_a_suspect_if_no_replica_sent_its_content() {
    for has_content in [[true, true], [true, false], [false, true], [false, false]] {
        let copies = Cell::new(0);
        let mut scan = Scan::<Key, _, Sound>::new(sets(&[0, 1]));
        let mut step = scan.on(Input::Start);
        for (node, has_content) in has_content.into_iter().enumerate() {
            let item = |key: Key| {
                let Value { dot, entry, .. } = value(u64::from(key) + 1, &[]);
                let bytes = has_content.then_some(CountedCopies(&copies));
                (key, vec![Value { dot, entry, bytes }])
            };
            let vector = VersionVector::default();
            let items = (0..100).map(item).collect();
            let bound = None;
            step = scan.on(Input::Response(1, id(node), Scanned { vector, items, bound }));
        }
        let Step::Done(Some(page)) = step else { panic!("all replicas have responded") };
        let expected = if has_content.contains(&true) { [100, 100, 0] } else { [0, 0, 100] };
        assert_eq!([copies.get(), page.items.len(), page.suspects.len()], expected);
    }
}
