//! `trellis repair lost` with a corrupt object.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::access::client::{Caller, Endpoint};
use super::support::{fails, json, ok, start_dev, text};

/// Overwrites one byte of `body` in the commit log.
fn corrupt(log: &Path, body: &str) {
    for entry in fs::read_dir(log).unwrap() {
        let path = entry.unwrap().path();
        let segment = fs::read(&path).unwrap();
        if let Some(offset) = segment.windows(body.len()).position(|window| window == body.as_bytes()) {
            let file = fs::File::options().write(true).open(path).unwrap();
            return file.write_all_at(b"!", offset as u64).unwrap();
        }
    }
    panic!("the body is not in the log");
}

#[test]
fn corrupt_object_is_listed_until_it_is_overwritten() {
    let home = tempfile::tempdir().unwrap();
    let mut dev = start_dev(home.path(), &["--nodes", "1", "--partitions", "16"]);
    let arguments = |command: &'static str| Vec::from_iter(command.split(' ').chain(["--data", text(home.path())]));
    let owner = Caller::of_key(&json(&arguments("key create owner --json")));
    ok(&arguments("bucket create photos --owner owner"));
    let endpoints = fs::read_to_string(home.path().join("endpoints.txt")).unwrap();
    let s3 = Endpoint::new(endpoints.lines().next().unwrap());
    let body = "whiskers".repeat(2000);
    assert_eq!(s3.send(&owner, "PUT /photos/cat.jpg", &body).status, 200);
    corrupt(&home.path().join("node-1/rows/log"), &body);

    let first_row = || json(&arguments("repair lost --json"))["corrupt"][0].clone();
    let error = fails(1, &arguments("repair scrub --wait"));
    assert!(error.contains("not in sync for 1 partition"), "{error}");
    dev.wait_until("the object is listed", || first_row()["key"] == "cat.jpg");
    fails(1, &arguments("repair compare --wait"));
    assert_eq!(first_row()["bucket"], "photos");
    let output = ok(&arguments("repair lost"));
    let expected = "Corrupt, without an intact copy:\n  s3://photos/cat.jpg\n";
    assert!(output.starts_with(expected), "{output}");

    assert_eq!(s3.send(&owner, "PUT /photos/cat.jpg", "restored").status, 200);
    dev.wait_until("the object is no longer listed", || first_row().is_null());
    ok(&arguments("repair scrub --wait"));
}
