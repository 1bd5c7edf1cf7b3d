//! Tests of operations that delegate their repairs and skips to the driver.

use alloc::vec;

use super::{Cluster, new_version};
use crate::register::{self, Purpose};
use crate::stamp::Stamp;
use crate::version::{Command, Request, RowId, VersionId};

impl Cluster {
    fn delegating() -> Self {
        Cluster { delegates: true, ..Cluster::new() }
    }

    /// Adds a version that one replica has missed, and whose write-back it rejects.
    fn add_version_without(&mut self, replica: usize, name: &'static str) -> VersionId {
        self.reachable = (0..3).filter(|index| *index != replica).collect();
        let id = self.write(Command::Put(new_version(name)));
        let ballot = Stamp::new(self.clock_us + 50, 1);
        let purpose = Purpose::Propose;
        for row in [RowId::Current, RowId::Version(id)] {
            self.serve(replica, Request::Row(row, register::Request::Prepare { ballot, purpose }));
        }
        self.reachable = vec![0, 1, 2];
        id
    }
}

#[test]
fn listing_uses_the_quorum_that_is_consistent() {
    let mut cluster = Cluster::delegating();
    cluster.add_version_without(0, "a");
    assert_eq!((cluster.list(), cluster.rounds), (vec!["a"], 1));
}

#[test]
fn row_that_a_read_does_not_repair_is_settled() {
    let mut cluster = Cluster::delegating();
    let ids = [(0, "a"), (1, "b"), (2, "c")].map(|(replica, name)| cluster.add_version_without(replica, name));
    assert_eq!(cluster.list(), ["c", "b", "a"]);
    assert!(cluster.replicas[0].versions[&ids[0]].accepted.is_some());
}

#[test]
fn rows_are_repaired_in_one_batch() {
    let mut cluster = Cluster::delegating();
    for number in 0..90 {
        cluster.reachable = vec![number % 3, (number + 1) % 3];
        cluster.write(Command::Put(new_version("a")));
    }
    cluster.reachable = vec![0, 1];
    // One batch repairs the version rows, and a second one the current row.
    assert_eq!((cluster.list().len(), cluster.rounds), (90, 3));
}

#[test]
fn search_skips_any_number_of_tombstones_and_recovers_from_a_wrong_skip() {
    for (is_wrong, rounds_max) in [(false, 6), (true, 9)] {
        let mut cluster = Cluster::delegating();
        cluster.write(Command::Put(new_version("a")));
        let newest = cluster.write(Command::Put(new_version("b"))).stamp().unwrap();
        cluster.add_tombstones(if is_wrong { 20 } else { 600 });
        cluster.skip_to = Some(Stamp::new(if is_wrong { newest.time } else { newest.time + 1 }, 0));
        assert_eq!(cluster.get(), Some("b"));
        assert!(cluster.rounds <= rounds_max, "{} rounds", cluster.rounds);
    }
}
