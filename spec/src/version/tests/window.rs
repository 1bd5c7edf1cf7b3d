//! Tests of scans that examine only a [`Window`] of a key's versions.

use alloc::vec;
use alloc::vec::Vec;

use super::{Cluster, name, new_version};
use crate::flaw::Sound;
use crate::version::{Command, Outcome, VersionId, Window};

impl Cluster {
    /// Adds versions and deletes them again, without repairing the current row.
    pub(super) fn add_tombstones(&mut self, count: usize) {
        let ids: Vec<_> = (0..count).map(|_| self.write(Command::Put(new_version("deleted")))).collect();
        for id in ids {
            self.delete(id);
        }
    }

    fn pages(&mut self, limit: u32) -> Vec<Vec<&'static str>> {
        let mut pages = Vec::new();
        let mut next = Some(Window::newest(limit));
        while let Some(window) = next {
            let Outcome::Listed(listed) = self.run(Command::List(window)) else {
                panic!("the listing failed");
            };
            pages.push(listed.versions.iter().map(name).collect());
            next = listed.bound.map(|bound| Window::at_or_below(bound, limit));
        }
        pages
    }
}

#[test]
fn pages_list_every_version_once_with_the_null_version_in_its_position() {
    let mut cluster = Cluster::with_legacy_object();
    for name in ["a", "b"] {
        cluster.write(Command::Put(new_version(name)));
    }
    assert_eq!(cluster.pages(1), [vec!["b"], vec!["a", "legacy"]]);
    cluster.write(Command::PutNull(new_version("null")));
    cluster.write(Command::Put(new_version("c")));
    cluster.add_tombstones(1);
    assert_eq!(cluster.pages(1), [vec![], vec!["c", "null"], vec!["b"], vec!["a"]]);
    cluster.scan_rows_max = 2;
    assert_eq!(cluster.pages(100), [vec!["c", "null"], vec!["b", "a"]]);
}

#[test]
fn older_window_repairs_and_reports_the_current_version() {
    let mut cluster = Cluster::new();
    let ids = ["a", "b"].map(|name| cluster.write(Command::Put(new_version(name))));
    cluster.add_tombstones(20);
    let below = ids[1].stamp();
    let Outcome::Listed(listed) = cluster.run(Command::List(Window { below, limit: 5 })) else {
        panic!("the listing failed");
    };
    assert_eq!(listed.versions.iter().map(name).collect::<Vec<_>>(), ["a"]);
    assert_eq!((listed.current, listed.bound), (below, None));
}

#[test]
fn get_finds_the_newest_version_below_many_tombstones() {
    for (scan_rows_max, tombstones, rounds) in [(u32::MAX, 600, 10), (1, 20, 27)] {
        let mut cluster = Cluster::with_legacy_object();
        cluster.write(Command::Put(new_version("a")));
        cluster.add_tombstones(tombstones);
        cluster.scan_rows_max = scan_rows_max;
        assert_eq!(cluster.get(), Some("a"));
        assert_eq!(cluster.rounds, rounds);
    }
}

#[test]
fn get_does_not_repair_rows_below_the_newest_live_version() {
    let mut cluster = Cluster::new();
    cluster.reachable = vec![1, 2];
    let missed = cluster.write(Command::Put(new_version("a")));
    cluster.reachable = vec![0, 1, 2];
    cluster.write(Command::Put(new_version("b")));
    cluster.add_tombstones(1);
    assert_eq!(cluster.get(), Some("b"));
    assert!(!cluster.replicas[0].versions.contains_key(&missed));
}

#[test]
fn snapshot_omits_loaded_rows_at_or_below_the_bound() {
    let mut cluster = Cluster::with_legacy_object();
    let ids = ["a", "b", "c"].map(|name| cluster.write(Command::Put(new_version(name))));
    let below = ids[2].stamp();
    let bound = ids[0].stamp();
    let snapshot = cluster.replicas[0].snapshot::<Sound>(Window { below, limit: 5 }, bound);
    assert!(snapshot.versions.keys().eq(&[VersionId::Null, ids[1]]));
    assert!(snapshot.agrees && snapshot.bound == bound);
}
