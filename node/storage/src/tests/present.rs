//! The listing that replaces lookups in the check for missing blocks.

use std::fs;
use std::sync::atomic::Ordering;

use super::disks::{Fixture, block, put_all};
use crate::BlockName;
use crate::disks::Disks;

fn list_present(disks: &Disks) -> Vec<BlockName> {
    let mut names = Vec::new();
    let mut after = None;
    loop {
        let page = disks.list_present(after);
        let is_covered = |name: &BlockName| Some(*name) > after && page.last.is_none_or(|last| *name <= last);
        assert!(page.names.iter().all(is_covered));
        names.extend(page.names);
        after = page.last;
        if after.is_none() {
            return names;
        }
    }
}

#[test]
fn pages_have_the_blocks_of_all_online_disks_in_order() {
    let fixture = Fixture::new(3);
    let disks = fixture.open();
    put_all(&disks, 0..60);
    let mut names = Vec::from_iter((0..60).map(|number| block(number).name()));
    names.sort();
    assert_eq!(list_present(&disks), names);
    fixture.unmount("b");
    assert!(disks.poll());
    names.retain(|name| disks.has(*name) == Ok(true));
    assert!(names.len() < 60);
    assert_eq!(list_present(&disks), names);
}

#[test]
fn unreadable_and_misplaced_files_are_not_listed() {
    let fixture = Fixture::new(1);
    let disks = fixture.open();
    put_all(&disks, 0..3);
    let [unreadable, misplaced, intact] = [0, 1, 2].map(|number| block(number).name());
    fixture.faults.reads_fail.store(true, Ordering::Relaxed);
    assert!(disks.scrub(unreadable).is_err());
    let leaf = |name: BlockName| fixture.path("a").join(&name.to_string()[..2]).join(&name.to_string()[2..3]);
    let file = misplaced.to_string();
    fs::rename(leaf(misplaced).join(&file), leaf(intact).join(&file)).unwrap();
    assert_eq!(list_present(&disks), [intact]);
}
