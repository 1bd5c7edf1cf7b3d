//! `trellis bucket redundancy` and `trellis repair import-blocks`.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use trellis_spec::row::BlockName;

use super::access::client::{Caller, Endpoint};
use super::support::{arguments, fails, json, ok, start_dev, status, text};

#[test]
fn coding_needs_a_code_and_confirmation_and_excludes_offline_reads() {
    let home = tempfile::tempdir().unwrap();
    let _dev = start_dev(home.path(), &["--nodes", "3", "--partitions", "4"]);
    let run = |command: &str| ok(&arguments(home.path(), command));
    let query = |command: &str| json(&arguments(home.path(), &format!("{command} --json")));
    let assert_fails = |command: &str, expected: &str| {
        let error = fails(1, &arguments(home.path(), command));
        assert!(error.contains(expected), "{command}: {error}");
    };
    run("wait");
    run("key create owner");
    run("bucket create photos --owner owner");
    assert_fails("bucket redundancy photos coded --yes", "the layout has no erasure code");
    assert_eq!(query("status")["shares"], Value::Null);

    run("layout config --erasure-code 2+1");
    run("layout apply --wait");
    assert_fails("bucket redundancy photos coded", "2 of its 3 nodes instead of 1");
    let allow_offline_reads = "bucket consistency photos --mode bounded --offline 1h";
    let files = tempfile::tempdir().unwrap();
    let assert_diff_states = |bucket: &str, expected: &str| {
        let file = files.path().join("cluster.toml");
        fs::write(&file, format!("[[bucket]]\nowner = 'owner'\n{bucket}")).unwrap();
        let effects = fails(2, &arguments(home.path(), &format!("apply {} --diff --json", text(&file))));
        assert!(effects.contains(expected), "{bucket}: {effects}");
    };
    assert_diff_states("name = 'photos'\nredundancy = 'coded'", "2 of its 3 nodes instead of 1");
    assert_diff_states("name = 'new'\nredundancy = 'coded'", "the loss of any 1 node");
    run(allow_offline_reads);
    assert_fails("bucket redundancy photos coded --yes", "offline reads");
    assert_diff_states("name = 'photos'\nredundancy = 'coded'\nconsistency = {}", "the loss of any 1 node");
    assert_eq!(query("bucket redundancy photos")["redundancy"], "copies");
    run("bucket consistency photos --offline none");
    run("bucket redundancy photos coded --yes");
    assert_fails(allow_offline_reads, "cannot be coded");
    assert_diff_states("name = 'photos'\nredundancy = 'copies'", "1 of its 3 nodes instead of 2");

    // Other changes to the bucket's row keep the setting.
    run("bucket consistency photos --mode linearizable");
    run("bucket allow photos --everyone --read");
    assert_eq!(query("bucket list")[0]["redundancy"], "coded");
    assert!(run("bucket show photos").contains("erasure code 2+1"));
    let output = status(&["--data", text(home.path())]);
    assert!(output.contains("coding   2+1:"), "{output}");

    // The setting outlasts the code, so the preview of the next code names the bucket.
    let is_exported_as_coded = |name: &str| {
        let file = files.path().join(name);
        run(&format!("export {}", text(&file)));
        fs::read_to_string(file).unwrap().contains("redundancy = \"coded\"")
    };
    assert!(is_exported_as_coded("with-code.toml"));
    run("layout config --erasure-code none");
    run("layout apply --wait");
    assert!(!is_exported_as_coded("without-code.toml"));
    assert_diff_states("name = 'photos'\n[layout]\nerasure_code = '2+1'", "CODED AGAIN: photos.");
    run("layout config --erasure-code 2+1");
    assert!(run("layout preview").contains("CODED AGAIN: photos."));

    run("bucket redundancy photos copies --yes");
    assert!(!run("layout preview").contains("CODED AGAIN"));
    run(allow_offline_reads);
}

#[test]
fn apply_adds_up_the_space_of_the_buckets_that_return_to_copies() {
    let [home, files] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut dev = start_dev(home.path(), &["--nodes", "3", "--partitions", "4"]);
    let run = |command: &str| ok(&arguments(home.path(), command));
    for command in ["wait", "layout config --erasure-code 2+1", "layout apply --wait"] {
        run(command);
    }
    let owner = Caller::of_key(&json(&arguments(home.path(), "key create owner --json")));
    let endpoints = fs::read_to_string(home.path().join("endpoints.txt")).unwrap();
    let s3 = Endpoint::new(endpoints.split_whitespace().next().unwrap());
    let declarations = ["photos", "videos"].map(|name| {
        run(&format!("bucket create {name} --owner owner"));
        run(&format!("bucket redundancy {name} coded --yes"));
        let response = s3.send(&owner, &format!("PUT /{name}/cat"), &"x".repeat(1 << 20));
        assert_eq!(response.status, 200);
        format!("[[bucket]]\nname = '{name}'\nowner = 'owner'\nredundancy = 'copies'\n")
    });
    let file = files.path().join("cluster.toml");
    fs::write(&file, declarations.concat()).unwrap();
    let diff = format!("apply {} --diff --json", text(&file));
    dev.wait_until("the preview includes both objects", || {
        fails(2, &arguments(home.path(), &diff)).contains("about 3.0 MiB more together with")
    });
}

/// The file of a block in a data directory. Its parent is created.
fn block_file(data_dir: &Path, content: &str) -> PathBuf {
    let name = BlockName::of(content.as_bytes()).to_string();
    let directory = data_dir.join("blocks").join(&name[..2]).join(&name[2..3]);
    fs::create_dir_all(&directory).unwrap();
    directory.join(name)
}

#[test]
fn import_restores_a_lost_block_and_skips_other_files() {
    let [home, empty, disk] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let _dev = start_dev(home.path(), &["--partitions", "4"]);
    let query = |command: &str| json(&arguments(home.path(), &format!("{command} --json")));
    let owner = Caller::of_key(&query("key create owner"));
    let s3 = Endpoint::new(fs::read_to_string(home.path().join("endpoints.txt")).unwrap().trim());
    // The block exceeds the size limit of other admin requests.
    let content = "x".repeat(300_000);
    for (request, body) in [("PUT /photos", ""), ("PUT /photos/cat", content.as_str())] {
        assert_eq!(s3.send(&owner, request, body).status, 200);
    }
    let import = format!("repair import-blocks {} {}", text(empty.path()), text(disk.path()));
    assert!(fails(1, &arguments(home.path(), &import)).contains("contains no blocks"));

    let data_dir = PathBuf::from(query("status")["data_folder"].as_str().unwrap());
    fs::rename(block_file(&data_dir, &content), block_file(disk.path(), &content)).unwrap();
    fs::write(block_file(disk.path(), "unreferenced"), "unreferenced").unwrap();
    fs::write(block_file(disk.path(), "intact"), "corrupt").unwrap();
    let expected = json!({
        "restored": 1, "not_needed": 1, "unrecoverable": 0, "skipped_files": 1, "has_read_error": false,
    });
    assert_eq!(query(&import), expected);
    assert!(s3.send(&owner, "GET /photos/cat", "").body == content);
    assert_eq!(query(&import)["not_needed"], 2);

    let misplaced = disk.path().join(format!("blocks/damaged/{}-0", BlockName::of(b"another block")));
    fs::create_dir(misplaced.parent().unwrap()).unwrap();
    fs::rename(block_file(disk.path(), &content), misplaced).unwrap();
    fs::remove_file(block_file(&data_dir, &content)).unwrap();
    assert_eq!(query(&import), expected);
    assert!(s3.send(&owner, "GET /photos/cat", "").body == content);

    // Unlike permissions, a loop of links also stops root.
    for unreadable in [disk.path().join("blocks/damaged"), empty.path().join("blocks")] {
        _ = fs::remove_dir_all(&unreadable);
        std::os::unix::fs::symlink(&unreadable, &unreadable).unwrap();
        let error = fails(1, &arguments(home.path(), &import));
        assert!(error.contains(&format!("skipping {}", text(&unreadable))), "{error}");
        assert!(error.contains("keep these disks"), "{error}");
        fs::remove_file(unreadable).unwrap();
    }
}
