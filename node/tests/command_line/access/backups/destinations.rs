//! Nightly backups to several destinations, and the checks of their setup.

use std::fs::{self, File};
use std::process::Command;

use rustix::fs::{FlockOperation, flock};
use serde_json::{Value, json};

use super::{Machine, OLD_FIRST_KEY};
use crate::support::{status, text};

impl Machine {
    /// Sets up a nightly backup, and returns the command of its line for cron.
    pub(super) fn schedule(&self, repository: &str) -> String {
        let output = self.backup(0, &format!("init {repository} --nightly --yes"));
        let line = output.lines().find_map(|line| line.strip_prefix("0 2 * * * "));
        line.unwrap().to_owned()
    }

    /// The values of a field of the backups in the status.
    pub(super) fn backups(&self, field: &str) -> Vec<Value> {
        let status = self.admin("status");
        let backups = status["backups"].as_array().unwrap();
        backups.iter().map(|backup| backup[field].clone()).collect()
    }

    pub(super) fn problem_subjects(&self) -> Vec<Value> {
        let status = self.admin("status");
        let problems = status["overall"]["problems"].as_array().unwrap().iter();
        let problems = problems.filter(|problem| problem["code"] == "backup-failing");
        problems.map(|problem| problem["subject"].clone()).collect()
    }
}

fn succeeds(line: &str) -> bool {
    let output = Command::new("/bin/sh").args(["-c", line]).env_clear().output();
    output.unwrap().status.success()
}

#[test]
fn each_destination_has_its_own_record_and_lock_until_it_is_stopped() {
    let disk = tempfile::tempdir().unwrap();
    let node = Machine::start(&disk, &OLD_FIRST_KEY);
    let [usb, nas] = ["./usb", "./nas"].map(|repository| node.schedule(repository));
    let paths = ["usb", "nas"].map(|name| disk.path().canonicalize().unwrap().join(name));
    assert_eq!(node.backups("name"), ["snapshots", "snapshots-2"]);
    assert_eq!(node.backups("destination"), paths.each_ref().map(|path| text(path)));
    assert_eq!(node.backups("node")[1], node.admin("status")["id"]);
    assert_eq!(node.backups("complete_as_of_ms"), [Value::Null, Value::Null]);

    let lock = File::open(node.path("backup-snapshots.lock")).unwrap();
    flock(&lock, FlockOperation::LockExclusive).unwrap();
    assert_eq!((succeeds(&usb), succeeds(&nas)), (false, true));
    flock(&lock, FlockOperation::Unlock).unwrap();

    fs::rename(&paths[0], disk.path().join("unplugged")).unwrap();
    assert_eq!((succeeds(&usb), succeeds(&nas)), (false, true));
    assert_eq!(node.problem_subjects(), ["snapshots.create"]);
    let errors = node.backups("errors");
    assert_eq!(errors[1], json!([]));
    let cause = errors[0][0]["cause"].as_str().unwrap();
    let output = status(&["--data", text(node.home.path())]);
    assert!(cause.contains(text(&paths[0])) && output.contains(cause), "{output}");
    let line = output.lines().find(|line| line.starts_with("backup   snapshots to /"));
    assert!(line.unwrap().contains("last complete: never"), "{output}");

    // Another disk at the same path is the same destination.
    assert_eq!(node.schedule("./usb"), usb);
    assert!(succeeds(&usb) && node.problem_subjects().is_empty());

    node.backup(0, "stop ./usb/");
    assert!(node.backup(1, "stop ./usb").contains("no nightly backup"));
    assert_eq!(node.backups("name"), ["snapshots-2"]);
    // The old repository still names the record that the next destination gets.
    node.schedule("./new");
    node.backup(0, "check ./usb");
    assert_eq!(node.backups("name"), ["snapshots", "snapshots-2"]);
    assert_eq!(node.backups("checked_ms")[0], Value::Null);
}

#[test]
fn schedules_that_name_the_same_record_do_not_hide_each_other() {
    let disk = tempfile::tempdir().unwrap();
    let node = Machine::start(&disk, &OLD_FIRST_KEY);
    node.back_up();
    for _ in 0..2 {
        node.backup(1, "create cluster ./unplugged --record snapshots");
        node.backup(0, "create cluster ./repository --record snapshots");
        assert_eq!(node.problem_subjects(), ["snapshots-2.create"]);
    }
    assert_eq!(node.backups("name"), ["snapshots", "snapshots-2"]);
}

#[test]
fn damage_is_a_warning_until_the_newest_snapshot_is_intact() {
    let disk = tempfile::tempdir().unwrap();
    let [id, secret] = OLD_FIRST_KEY;
    let node = Machine::start(&disk, &[id, secret, ("TRELLIS_BUCKETS", "photos")]);
    node.send(&node.key_in("credentials.env"), "PUT /photos/cat", &"x".repeat(300_000));
    let night = node.schedule("./usb");
    assert!(succeeds(&night));
    fs::remove_dir_all(disk.path().join("usb/packs")).unwrap();
    node.backup(1, "check ./usb");
    assert_eq!(node.problem_subjects(), ["snapshots.check"]);
    assert!(node.backups("errors")[0][0]["cause"].is_string() && node.backups("checked_ms")[0].is_u64());

    node.backup(0, "create cluster ./usb --record snapshots");
    assert!(node.problem_subjects().is_empty() && node.backups("old_damage")[0].is_string());
    node.backup(0, "prune ./usb --keep-daily 1");
    assert!(succeeds(&night));
    assert_eq!(node.backups("old_damage"), [Value::Null]);

    fs::remove_dir_all(disk.path().join("usb/snapshots")).unwrap();
    node.backup(1, "check ./usb");
    assert_eq!(node.problem_subjects(), ["snapshots.check"]);
}

#[test]
fn setup_does_not_replace_the_missing_key_of_another_destination() {
    let disk = tempfile::tempdir().unwrap();
    let node = Machine::start(&disk, &OLD_FIRST_KEY);
    let night = node.schedule("./usb");
    node.backup(0, "init ./other --key-file other.key");
    fs::rename(node.path("backup.key"), disk.path().join("moved.key")).unwrap();
    for arguments in ["./other --key-file other.key", "./new"] {
        assert!(node.backup(1, &format!("init {arguments} --nightly")).contains("usb needs it"));
    }
    node.backup(0, "init ./usb --key-file moved.key --nightly");
    assert!(succeeds(&night));
}

#[test]
fn setup_rejects_a_profile_that_the_schedule_would_not_use_as_given() {
    let disk = tempfile::tempdir().unwrap();
    let node = Machine::start(&disk, &OLD_FIRST_KEY);
    let profile = |secret: &str, more: &str| {
        let url = node.read("endpoints.txt").replace("http:", "https:");
        let settings =
            format!("endpoint_url = {}\naws_access_key_id = a\naws_secret_access_key = {secret}", url.trim());
        format!("[profile offsite]\n{settings}\n{more}")
    };
    let stored = profile("old-secret", "ca_bundle = ca.pem");
    fs::write(node.path("backup.conf"), &stored).unwrap();
    let init = "init offsite/backups --nightly";
    assert!(node.backup(1, init).contains("the path is relative"));

    fs::create_dir(node.path(".aws")).unwrap();
    fs::write(node.path(".aws/config"), profile("new-secret", "")).unwrap();
    let error = node.backup(1, init);
    assert!(error.contains("in aws_secret_access_key, ca_bundle;") && error.contains("backup.conf"), "{error}");
    assert!(!error.contains("old-secret") && !error.contains("new-secret"), "{error}");
    assert_eq!(node.read("backup.conf"), stored);

    fs::remove_file(node.path("backup.conf")).unwrap();
    fs::write(node.path(".aws/config"), profile("secret", "").replace("https:", "http:")).unwrap();
    assert!(node.backup(1, init).contains("has the endpoint of this node"));
    assert!(node.backups("name").is_empty() && !node.path("backup.key").exists());
}
