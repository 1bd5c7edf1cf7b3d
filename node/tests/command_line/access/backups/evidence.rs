//! What the commands and the status report about a backup if their evidence is withheld.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::{Caller, Machine, OLD_FIRST_KEY};

const NIGHT: &str = "create cluster ./usb --record snapshots";
const FULL_CHECK: &str = "check ./usb --read-data 100";

/// A node with three snapshots that each add a pack, and those packs. Only the last one is due at the next run.
fn three_packs(disk: &TempDir) -> (Machine, Vec<PathBuf>) {
    let [id, secret] = OLD_FIRST_KEY;
    let node = Machine::start(disk, &[id, secret, ("TRELLIS_BUCKETS", "photos")]);
    node.schedule("./usb");
    for name in ["a", "b", "c"] {
        let request = format!("PUT /photos/{name}");
        node.send(&node.key_in("credentials.env"), &request, &name.repeat(100));
        node.backup(0, NIGHT);
    }
    let runs = disk.path().join("usb/packs").read_dir().unwrap();
    let mut packs = Vec::from_iter(runs.map(|run| run.unwrap().path().join("0")));
    packs.sort();
    (node, packs)
}

fn corrupt(pack: &Path) {
    fs::write(pack, vec![0; pack.metadata().unwrap().len() as usize]).unwrap();
}

/// The last word of each row that `trellis backup snapshots` prints.
fn states(node: &Machine, repository: &str) -> Vec<String> {
    let table = node.backup(0, &format!("snapshots {repository}"));
    let rows = table.lines().filter(|line| line.starts_with('0'));
    Vec::from_iter(rows.map(|row| row.split_whitespace().last().unwrap().to_owned()))
}

#[test]
fn nightly_run_replaces_the_damage_outside_its_sample() {
    let disk = tempfile::tempdir().unwrap();
    let (node, packs) = three_packs(&disk);
    for pack in &packs {
        corrupt(pack);
    }
    // Neither command reads the packs, and both must state that.
    for command in ["check ./usb", "create cluster ./usb --record other --check-limit 0"] {
        let output = node.backup(0, command);
        assert!(output.contains("--read-data 100") && !output.contains("intact"), "{output}");
    }
    node.send(&node.key_in("credentials.env"), "PUT /photos/d", "d");
    node.backup(0, "create cluster ./usb");
    let runs = disk.path().join("usb/packs").read_dir().unwrap();
    corrupt(&runs.map(|run| run.unwrap().path().join("0")).max().unwrap());

    let output = node.backup(0, NIGHT);
    assert!(output.contains("that this run has verified or copied"), "{output}");
    assert!(node.problem_subjects().is_empty());
    assert_eq!(states(&node, "./usb")[4..], ["damaged", "complete"]);
    let output = node.backup(0, "restore ./usb ./files");
    assert!(output.contains("restore of the current objects is complete"), "{output}");
    assert_eq!(disk.path().join("files/photos").read_dir().unwrap().count(), 4);
}

#[test]
fn warning_stays_until_a_check_has_read_the_entire_newest_snapshot() {
    let disk = tempfile::tempdir().unwrap();
    let (node, packs) = three_packs(&disk);
    let limited_night = format!("{NIGHT} --check-limit 0");
    let warns_after = |code, command: &str| {
        node.backup(code, command);
        let problems = node.admin("status")["overall"]["problems"].clone();
        let mut actions = problems.as_array().unwrap().iter().map(|problem| &problem["action"]);
        actions.any(|action| action.as_str().unwrap().contains("--read-data 100"))
    };
    let warns_after_an_error = || {
        let link = disk.path().join("usb/packs/loop");
        symlink(&link, &link).unwrap();
        let warns = warns_after(1, FULL_CHECK);
        fs::remove_file(link).unwrap();
        warns
    };
    corrupt(&packs[0]);
    fs::remove_file(&packs[2]).unwrap();
    assert!(warns_after(0, &limited_night));
    // The known damage disappears with its snapshot, but the corrupt pack remains.
    assert!(warns_after(0, "prune ./usb --keep-daily 1"));
    assert!(warns_after(0, "check ./usb"));
    assert!(warns_after_an_error());
    let output = node.backup(0, &limited_night);
    assert!(output.contains("The newest snapshot may be affected"), "{output}");
    assert!(warns_after(1, FULL_CHECK));
    assert!(warns_after(0, &limited_night));

    assert!(!warns_after(1, FULL_CHECK));
    // Neither old damage nor an error requires another download of everything.
    assert!(!warns_after_an_error());
    assert!(!warns_after(0, &limited_night));
    assert!(node.problem_subjects().is_empty() && node.backups("old_damage")[0].is_string());
}

#[test]
fn backup_that_misses_a_hidden_bucket_is_not_called_complete() {
    let disk = tempfile::tempdir().unwrap();
    let [id, secret] = OLD_FIRST_KEY;
    let node = Machine::start(&disk, &[id, secret, ("TRELLIS_BUCKETS", "photos")]);
    let ben = Caller::of_key(&node.admin("key create ben"));
    node.send(&ben, "PUT /hidden", "");
    let profile = format!(
        "[profile app]\nendpoint_url = {}\nregion = us-east-1\naws_access_key_id = {}\naws_secret_access_key = {}\n",
        node.read("endpoints.txt").trim(),
        id.1,
        secret.1
    );
    fs::write(node.path("backup.conf"), profile).unwrap();
    let without_node = |arguments: &str| {
        let mut command = node.command(&format!("create app {arguments}"));
        command.env("TRELLIS_DATA", disk.path().join("no-node"));
        command.env("AWS_CONFIG_FILE", node.path("backup.conf"));
        let output = command.env("TRELLIS_BACKUP_KEY_FILE", node.path("backup.key")).output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    let key_file = node.path("backup.key");
    for repository in ["./usb", "./nas"] {
        node.backup(0, &format!("init {repository} --key-file {}", key_file.display()));
    }

    let output = without_node("./usb");
    assert!(output.contains("that the profile's key can list is complete"), "{output}");
    assert!(node.backup(1, "create app ./usb").contains("hidden"));
    // Now the previous snapshot shows that the bucket exists.
    assert!(without_node("./usb").contains("is incomplete"));
    without_node("./usb --exclude hidden");
    let expected = ["complete", "incomplete", "incomplete", "complete"];
    assert_eq!(states(&node, "./usb"), expected);

    let admin_url = node.admin("status")["console"].as_str().unwrap().to_owned();
    let output = without_node(&format!("./nas --record nas --admin-url {admin_url}"));
    assert!(output.contains("hidden") && output.contains("is incomplete"), "{output}");
    assert_eq!(node.problem_subjects(), ["nas.create"]);
    node.send(&ben, "DELETE /hidden", "");
    without_node("./nas");
    assert_eq!(states(&node, "./nas"), ["incomplete", "complete"]);
}
