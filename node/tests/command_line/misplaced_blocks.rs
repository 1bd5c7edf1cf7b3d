//! Block files that are corrupt, unreadable, or under the wrong name, as after damage to a directory.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use rustix::fs::{XattrFlags, getxattr, setxattr};

use super::access::client::{Caller, Endpoint};
use super::support::{arguments, fails, json, ok, start_dev, trellis};

const OBJECTS: usize = 6;
const OBJECT_BYTES: usize = 300_000;
const ATTRIBUTE: &str = "user.sums";

fn endpoints(home: &Path) -> Vec<Endpoint> {
    let endpoints = fs::read_to_string(home.join("endpoints.txt")).unwrap();
    endpoints.lines().map(Endpoint::new).collect()
}

fn content(number: usize) -> String {
    number.to_string().repeat(OBJECT_BYTES)
}

/// Creates the bucket `photos`, and returns its owner.
fn create_bucket(home: &Path) -> Caller {
    let owner = Caller::of_key(&json(&arguments(home, "key create owner --json")));
    ok(&arguments(home, "bucket create photos --owner owner"));
    owner
}

fn put(home: &Path, owner: &Caller, number: usize) {
    let response = endpoints(home)[0].send(owner, &format!("PUT /photos/{number}"), &content(number));
    assert_eq!(response.status, 200);
}

/// The block directory of the first node.
fn block_directory(home: &Path) -> PathBuf {
    let status = trellis(&arguments(home, "status --json")).output().unwrap();
    let status: serde_json::Value = serde_json::from_slice(&status.stdout).unwrap();
    Path::new(status["data_folder"].as_str().unwrap()).join("blocks")
}

/// The paths and contents of the files that are two levels below a block directory.
fn block_files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let entries = |path: PathBuf| fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
    let files = entries(directory.to_owned()).flat_map(entries).flat_map(entries);
    files.filter_map(|path| Some((path.clone(), fs::read(path).ok()?))).collect()
}

fn assert_swapped_files_are_not_served_and_are_repaired(is_coded: bool) {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path();
    let start = || start_dev(home, &["--nodes", "3", "--partitions", "4"]);
    let run = |command| ok(&arguments(home, command));
    let mut dev = start();
    run("wait");
    let owner = create_bucket(home);
    if is_coded {
        run("layout config --erasure-code 2+1");
        run("layout apply --wait");
        run("bucket redundancy photos coded --yes");
    }
    (0..OBJECTS).for_each(|number| put(home, &owner, number));
    let blocks = block_directory(home);
    dev.wait_until("the node has one file of each block", || {
        let files = block_files(&blocks);
        files.len() == OBJECTS && files.values().all(|file| (file.len() < OBJECT_BYTES) == is_coded)
    });
    // A restart empties the checksum cache, which would reveal the wrong files too.
    dev.kill();

    let intact = block_files(&blocks);
    let paths: Vec<_> = intact.keys().collect();
    let temporary = blocks.join("swapped");
    for pair in paths.chunks(2) {
        for (from, to) in [(pair[0], &temporary), (pair[1], pair[0]), (&temporary, pair[1])] {
            fs::rename(from, to).unwrap();
        }
    }
    let mut dev = start();
    run("wait");
    for s3 in endpoints(home) {
        for number in 0..OBJECTS {
            let response = s3.send(&owner, &format!("GET /photos/{number}"), "");
            assert_eq!(response.status, 200);
            assert!(response.body == content(number), "object {number} has the wrong content");
        }
    }
    if is_coded {
        // Downloads need no parity fragments.
        run("repair scrub");
    }
    dev.wait_until("all files are repaired", || block_files(&blocks) == intact);
}

#[test]
fn swapped_copies_are_not_served_and_are_repaired() {
    assert_swapped_files_are_not_served_and_are_repaired(false);
}

#[test]
fn swapped_fragments_are_not_served_and_are_repaired() {
    assert_swapped_files_are_not_served_and_are_repaired(true);
}

#[test]
fn scrub_binds_the_file_of_an_earlier_release_to_its_name() {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path();
    let mut dev = start_dev(home, &["--partitions", "4"]);
    put(home, &create_bucket(home), 1);
    let (path, _) = block_files(&block_directory(home)).pop_first().unwrap();
    let attribute = || {
        let mut value = [0; 64];
        let length = getxattr(&path, ATTRIBUTE, &mut value[..]).unwrap();
        value[..length].to_vec()
    };
    let bound = attribute();
    let (checksums, _tag) = bound.split_last_chunk::<3>().unwrap();
    setxattr(&path, ATTRIBUTE, checksums, XattrFlags::REPLACE).unwrap();
    ok(&arguments(home, "repair scrub"));
    dev.wait_until("the attribute has its tag again", || attribute() == bound);
}

#[test]
fn scrub_succeeds_only_once_a_corrupt_block_is_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path();
    let mut dev = start_dev(home, &["--nodes", "3", "--partitions", "4"]);
    put(home, &create_bucket(home), 1);
    let blocks = [1, 2, 3].map(|node| home.join(format!("node-{node}/blocks")));
    dev.wait_until("all nodes have the block", || blocks.iter().all(|blocks| block_files(blocks).len() == 1));
    ok(&arguments(home, "wait"));
    let intact = block_files(&blocks[0]);
    fs::write(intact.keys().next().unwrap(), content(2)).unwrap();
    let output = trellis(&arguments(&home.join("node-1"), "repair scrub --wait")).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(block_files(&blocks[0]) == intact);
}

#[test]
fn no_command_calls_a_single_node_with_a_corrupt_block_intact() {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path();
    let dev = start_dev(home, &["--partitions", "4"]);
    put(home, &create_bucket(home), 1);
    ok(&arguments(home, "repair scrub --wait"));
    let (path, _) = block_files(&block_directory(home)).pop_first().unwrap();
    fs::write(path, content(2)).unwrap();
    assert!(ok(&arguments(home, "repair lost")).contains("reads no data"));
    // The first scrub sets the file aside, so the second one reads nothing that is corrupt.
    for _ in 0..2 {
        let error = fails(1, &arguments(home, "repair scrub --wait"));
        assert!(error.contains("not in sync for 1 partition"), "{error}");
    }
    dev.kill();
    let report = ok(&arguments(home, "salvage"));
    assert!(report.contains("Block files were not read"), "{report}");
}

#[test]
fn scrub_fails_if_it_cannot_read_a_directory() {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path();
    let _dev = start_dev(home, &["--partitions", "4"]);
    ok(&arguments(home, "repair scrub --wait"));
    let subdirectory = block_directory(home).join("00/0");
    fs::create_dir_all(&subdirectory).unwrap();
    fs::remove_dir(&subdirectory).unwrap();
    fs::write(&subdirectory, "not a directory").unwrap();
    let error = fails(1, &arguments(home, "repair scrub --wait"));
    assert!(error.contains("could not read all data"), "{error}");
}
