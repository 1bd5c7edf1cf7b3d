//! Tests of listings across keys.

use alloc::vec;
use alloc::vec::Vec;

use super::{Cluster, new_version};
use crate::flaw::Sound;
use crate::listing::unreadable::stand_in;
use crate::register::tests::Text;
use crate::register::{Accepted, Content};
use crate::stamp::Stamp;
use crate::version::page::{VersionsPage, list_unreadable, merge_versions};
use crate::version::{Command, Request, Response, Snapshot, Version, VersionId, Window};

#[test]
fn merge_lists_the_keys_on_which_the_pages_agree_up_to_the_smallest_bound() {
    let mut cluster = Cluster::new();
    cluster.write(Command::Put(new_version("a")));
    let Response::Scan(snapshot) = cluster.serve(0, Request::Scan(Window::newest(8))) else {
        panic!("a scan returns a snapshot")
    };
    let page = |keys: &[u8], bound| VersionsPage {
        keys: keys.iter().map(|key| (vec![*key], snapshot.clone())).collect(),
        bound,
    };
    let pages = vec![page(&[1, 2, 3], None), page(&[1], Some(vec![3]))];
    let (keys, bound) = merge_versions::<_, Sound>(pages, (&[], None), 8);
    let counts = (keys.iter()).map(|entry| (entry.key[0], entry.listed.as_ref().map(|listed| listed.versions.len())));
    assert!(counts.eq([(1, Some(1)), (2, None)]), "{keys:?}");
    assert_eq!(bound, Some(vec![3]));
}

type VersionRow = Accepted<Version<Text>>;

fn stamped(time: u64) -> VersionId {
    VersionId::Stamped(Stamp::new(time, 1))
}

fn row(id: VersionId, time: u64, text: Option<&'static str>) -> VersionRow {
    let stamp = Stamp::new(time, 1);
    let version = text.map(|text| Version { id, stamp, ..Version::legacy(Text(text)) });
    Accepted::anonymous(stamp, version.map_or(Content::Tombstone, Content::Value))
}

fn corrupt() -> VersionRow {
    stand_in::<_, Sound>().accepted.unwrap()
}

/// One row for each letter, from time 1: live, deleted, corrupt or missing.
fn snapshot_of(letters: &str) -> Snapshot<Text> {
    let rows = (1..).zip(letters.chars()).filter(|(_, letter)| *letter != '-');
    let rows = rows.map(|(time, letter)| match letter {
        'c' => (stamped(time), corrupt()),
        _ => (stamped(time), row(stamped(time), time, (letter == 'l').then_some("known"))),
    });
    Snapshot { current: None, versions: rows.collect(), agrees: true, bound: None }
}

/// The time and the payload of each listed version, and the time of the current one.
fn shown(snapshots: &[Snapshot<Text>], window: Window) -> (Vec<(u64, &'static str)>, Option<u64>) {
    let listed = list_unreadable::<_, Sound>(snapshots, window, &Text("?"));
    let entry = |version: &Version<Text>| (version.stamp.time, version.body.object().unwrap().0);
    (listed.versions.iter().map(entry).collect(), listed.current.map(|stamp| stamp.time))
}

#[test]
fn key_that_is_corrupt_in_all_pages_is_not_taken_for_deleted() {
    let page = VersionsPage { keys: vec![(vec![1], snapshot_of("c"))], bound: None };
    let (keys, _) = merge_versions::<_, Sound>(vec![page; 2], (&[], None), 8);
    assert_eq!(keys[0].listed, None);
}

#[test]
fn unreadable_key_shows_every_possible_version_but_only_confirmed_metadata() {
    let mut snapshots = [snapshot_of("lccldd"), snapshot_of("ll-dd-")];
    let all = vec![(4, "?"), (3, "?"), (2, "?"), (1, "known")];
    assert_eq!(shown(&snapshots, Window::newest(8)), (all, Some(4)));
    snapshots[1].bound = Some(Stamp::new(2, 1));
    let window = Window::at_or_below(Stamp::new(3, 1), 8);
    assert_eq!(shown(&snapshots, window), (vec![(3, "?")], None));
}

#[test]
fn corrupt_null_version_is_listed_at_the_position_of_its_copy() {
    let mut snapshots = [snapshot_of("l")];
    snapshots[0].versions.insert(VersionId::Null, corrupt());
    snapshots[0].current = Some(row(VersionId::Null, 2, Some("copy")));
    assert_eq!(shown(&snapshots, Window::newest(8)), (vec![(2, "?"), (1, "known")], Some(2)));
}
