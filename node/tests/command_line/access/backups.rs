//! The keys and files with which `trellis backup` uses the node on its machine. `verification/guide` covers systemd.

mod destinations;
mod evidence;
mod users;

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::PathBuf;
use std::process::Command;

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::client::{Caller, Endpoint};
use crate::support::{Process, json, ok, text, trellis};

const OLD_FIRST_KEY: [(&str, &str); 2] =
    [("TRELLIS_ACCESS_KEY_ID", "app"), ("TRELLIS_SECRET_ACCESS_KEY", "secret-of-the-app")];

/// A development node, whose commands run in the directory of a backup disk.
struct Machine {
    _process: Process,
    home: TempDir,
    disk: PathBuf,
    s3: Endpoint,
}

impl Machine {
    fn start(disk: &TempDir, variables: &[(&str, &str)]) -> Machine {
        let home = tempfile::tempdir().unwrap();
        let mut command = trellis(&["dev", "--s3", "127.0.0.1:0", "--data", text(home.path())]);
        let mut process = Process::spawn(command.envs(variables.iter().copied()), &home.path().join("dev.log"));
        let endpoints = home.path().join("endpoints.txt");
        process.wait_until("dev has written its endpoints", || endpoints.exists());
        let url = fs::read_to_string(endpoints).unwrap();
        process.wait_until_healthy(url.trim());
        Machine { _process: process, home, disk: disk.path().to_owned(), s3: Endpoint::new(url.trim()) }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    /// The key in a file of profiles or variables.
    fn key_in(&self, name: &str) -> Caller {
        let content = self.read(name);
        let value = |name: &str| {
            let mut settings = content.lines().filter_map(|line| line.split_once('='));
            let (_, value) = settings.find(|(key, _)| key.trim().eq_ignore_ascii_case(name)).unwrap();
            value.trim().to_owned()
        };
        Caller::Key { id: value("aws_access_key_id"), secret: value("aws_secret_access_key") }
    }

    fn admin(&self, command: &str) -> Value {
        let options = ["--json", "--data", text(self.home.path())];
        json(&command.split(' ').chain(options).collect::<Vec<_>>())
    }

    /// The values of a field in the list of keys, in order.
    fn keys(&self, field: &str) -> Vec<String> {
        let keys = self.admin("key list");
        let values = keys.as_array().unwrap().iter().map(|key| key[field].as_str().unwrap());
        let mut values: Vec<String> = values.map(str::to_owned).collect();
        values.sort();
        values
    }

    fn send(&self, caller: &Caller, request: &str, body: &str) -> String {
        let response = self.s3.send(caller, request, body);
        assert!(response.status < 300, "{request}: {}", response.body);
        response.body
    }

    fn command(&self, arguments: &str) -> Command {
        let mut command = trellis(&["backup"]);
        command.args(arguments.split(' ')).current_dir(&self.disk).env_clear();
        command.envs(["HOME", "TRELLIS_DATA"].map(|name| (name, self.home.path())));
        command
    }

    /// Runs `trellis backup`, which must exit with this code. Returns its errors, followed by its output.
    fn backup(&self, code: i32, arguments: &str) -> String {
        let output = self.command(arguments).output().unwrap();
        let printed = String::from_utf8([output.stderr, output.stdout].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{arguments}: {printed}");
        printed
    }

    /// Sets up a backup, takes a snapshot, and copies the key file to the disk.
    fn back_up(&self) {
        self.backup(0, "init ./repository --nightly");
        self.backup(0, "create cluster ./repository");
        fs::copy(self.path("backup.key"), self.disk.join("saved.key")).unwrap();
    }
}

#[test]
fn nightly_setup_creates_a_read_only_key_and_replaces_nothing() {
    let disk = tempfile::tempdir().unwrap();
    let node = Machine::start(&disk, &[("TRELLIS_BUCKETS", "photos"), OLD_FIRST_KEY[0], OLD_FIRST_KEY[1]]);
    node.send(&node.key_in("credentials.env"), "PUT /photos/cat", "cat");
    let namesake = Caller::of_key(&node.admin("key create backup"));
    assert!(node.backup(2, "snapshots ./repository").contains("--key-file"));

    let repository = r"./a'5%$b\%";
    let init = format!("init {repository} --nightly");
    let output = node.backup(0, &init);
    let key = node.key_in("backup.conf");
    let Caller::Key { secret, .. } = &key else { panic!() };
    assert!(!output.contains(secret) && !output.contains(node.read("backup.key").trim()));
    assert!(output.lines().last().unwrap().starts_with("Keep a copy of"), "{output}");
    let deletion = format!("trellis key delete {}", namesake.id());
    for part in ["No snapshot was taken", "prunes old ones", &deletion, key.id()] {
        assert!(output.contains(part), "{part}: {output}");
    }
    assert!(node.read("backup.conf").contains(node.read("k2v-endpoints.txt").trim()));
    for name in ["backup.conf", "backup.key"] {
        assert_eq!(node.path(name).metadata().unwrap().mode() & 0o777, 0o600);
    }
    assert_eq!(node.send(&key, "GET /photos/cat", ""), "cat");
    for (caller, request) in [(&key, "DELETE /photos/cat"), (&key, "PUT /other"), (&namesake, "GET /photos/cat")] {
        assert_eq!(node.s3.send(caller, request, "").status, 403, "{request}");
    }

    node.backup(0, &format!("create cluster {repository}"));
    assert_eq!(node.admin("backup list")[0]["complete_as_of_ms"], Value::Null);
    let line = output.lines().find_map(|line| line.strip_prefix("0 2 * * * ")).unwrap();
    let mut cron = Command::new("/bin/sh");
    let run = cron.args(["-c", &line.replace(r"\%", "%")]).env_clear().output().unwrap();
    assert!(run.status.success(), "{run:?}");
    let record = &node.admin("backup list")[0];
    assert!(record["complete_as_of_ms"].is_u64() && record["max_age_s"] == 60 * 3600);
    node.backup(0, &format!("create cluster {repository} --record snapshots --max-age 8d"));
    assert_eq!(node.admin("backup list")[0]["max_age_s"], 8 * 86_400);

    let files = || ["backup.conf", "backup.key"].map(|name| node.read(name));
    let before = files();
    // The key file and the profile exist, but do not show that this repository has been pruned before.
    let error = node.backup(1, &init);
    assert!(error.contains("would prune") && !error.contains("0 2 * * *"), "{error}");
    node.backup(0, &format!("{init} --yes"));
    node.backup(0, "init ./other --key-file other.key");
    let error = node.backup(1, "init ./other --key-file other.key --nightly");
    assert!(error.contains("is not replaced"), "{error}");
    assert_eq!(node.keys("name"), ["backup", "backup-2", "first"]);
    ok(&["key", "delete", key.id(), "--data", text(node.home.path())]);
    assert!(node.backup(1, &init).contains("does not accept"));
    assert_eq!(files(), before);

    let elsewhere = disk.path().join("profiles");
    fs::rename(node.path("backup.conf"), &elsewhere).unwrap();
    symlink(&elsewhere, node.path("backup.conf")).unwrap();
    assert!(node.backup(1, &init).contains("is a link"));
    fs::write(&elsewhere, "[profile offsite]\nregion = far").unwrap();
    fs::rename(&elsewhere, node.path("backup.conf")).unwrap();
    assert!(node.backup(1, &init).contains("would prune"));
    assert_eq!(node.keys("name"), ["backup", "first"]);
    node.backup(0, &format!("{init} --yes"));
    assert!(node.read("backup.conf").starts_with("[profile offsite]\nregion = far\n[profile cluster]\n"));
}

#[test]
fn restore_without_a_target_keeps_its_key_until_it_is_complete() {
    let disk = tempfile::tempdir().unwrap();
    let node = Machine::start(&disk, &OLD_FIRST_KEY);
    let [anna, ben] = ["anna", "ben"].map(|name| Caller::of_key(&node.admin(&format!("key create {name}"))));
    let denial =
        json!({"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::photos/*"});
    let large = "x".repeat(300_000);
    node.send(&anna, "PUT /photos", "");
    node.send(&anna, "PUT /photos/large", &large);
    node.send(&anna, "PUT /photos?policy", &json!({ "Statement": [denial] }).to_string());
    node.send(&ben, "PUT /notes", "");
    node.send(&ben, "PUT /notes/a", "a");
    node.back_up();
    let keys = node.keys("id");

    let error = node.backup(1, "restore ./repository --only notes/a");
    assert!(error.contains("The target is this node") && error.contains("--yes"), "{error}");
    node.backup(0, "restore ./repository --only notes/a --dry-run");
    node.backup(1, "restore ./repository --only notes/mistyped --yes");
    assert_eq!(node.keys("id"), keys);

    node.send(&anna, "DELETE /photos/large", "");
    node.send(&anna, "DELETE /photos", "");
    let mut slow = node.command("restore ./repository --only photos --yes --rate-limit 1kB/s");
    let mut slow = Process::spawn(&mut slow, &disk.path().join("log"));
    let policy = || node.s3.send(&anna, "GET /photos?policy", "").body;
    slow.wait_until("the policy exempts the key", || policy().contains("aws:userid"));
    let key = node.admin("key show temporary-restore");
    let id = key["id"].as_str().unwrap();
    assert!(key["ends_ms"].is_u64() && policy().contains(id), "{key}");
    assert!(!ok(&["export", "--data", text(node.home.path())]).contains("temporary-restore"));
    assert_eq!(slow.stop_by(Signal::TERM).code(), Some(1));
    assert!(node.admin(&format!("key show {id}"))["ends_ms"].as_u64() < key["ends_ms"].as_u64());
    // Any other key would be denied by the policy, so a restore with another scope also uses this one, and leaves it.
    let output = node.backup(0, "restore ./repository --only photos/large --yes");
    assert!(output.contains(&format!("{id} has expired")), "{output}");
    node.backup(0, "restore ./repository --only photos --yes");
    assert_eq!(node.send(&anna, "GET /photos/large", ""), large);
    assert!(!policy().contains(id));
    assert_eq!(node.keys("id"), keys);

    // A later key with the name of the deleted owner gets nothing, with or without the configuration.
    let mut owner = ben;
    node.admin("key create ben");
    for options in ["--only notes", "--settings --overwrite"] {
        node.send(&owner, "DELETE /notes/a", "");
        node.send(&owner, "DELETE /notes", "");
        node.admin(&format!("key delete {}", owner.id()));
        let output = node.backup(0, &format!("restore ./repository --yes {options}"));
        assert!(output.contains("belongs to the new key notes-owner"), "{output}");
        owner = Caller::of_key(&node.admin("key rotate notes-owner"));
        assert_eq!(node.admin("bucket show notes")["owner"], owner.id());
    }
    assert_eq!(node.keys("name"), ["anna", "backup", "ben", "first", "notes-owner"]);
}

#[test]
fn denied_restore_advises_a_remedy_that_keeps_newer_objects() {
    let disk = tempfile::tempdir().unwrap();
    let [id, secret] = OLD_FIRST_KEY;
    let node = Machine::start(&disk, &[id, secret, ("TRELLIS_BUCKETS", "photos")]);
    let app = node.key_in("credentials.env");
    node.send(&app, "PUT /photos/missing", "old");
    node.send(&app, "PUT /photos/changed", "old");
    node.back_up();
    node.send(&app, "DELETE /photos/missing", "");
    node.send(&app, "PUT /photos/changed", "newer");
    let denial = json!({
        "Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": ["arn:aws:s3:::photos", "arn:aws:s3:::photos/*"],
        "Condition": {"Bool": {"aws:SecureTransport": "false"}, "StringNotEquals": {"aws:userid": app.id()}},
    });
    node.send(&app, "PUT /photos?policy", &json!({ "Statement": [denial] }).to_string());

    let error = node.backup(1, "restore ./repository --only photos --yes");
    assert!(error.contains("https://") && error.contains("aws:userid") && !error.contains("--overwrite"), "{error}");
    let profile = format!(
        "[profile admitted]\nendpoint_url = {}\nregion = us-east-1\naws_access_key_id = {}\naws_secret_access_key = {}\n",
        node.read("endpoints.txt").trim(),
        id.1,
        secret.1
    );
    fs::write(node.path("backup.conf"), profile).unwrap();
    node.backup(3, "restore ./repository admitted --only photos");
    assert_eq!(node.send(&app, "GET /photos/missing", ""), "old");
    assert_eq!(node.send(&app, "GET /photos/changed", ""), "newer");
}

#[test]
fn new_node_gets_the_old_first_key_whichever_key_it_was_started_with() {
    const RESTORE: &str = "restore ./repository --key-file saved.key --settings";
    let disk = tempfile::tempdir().unwrap();
    let [id, secret] = OLD_FIRST_KEY;
    let variables = [id, secret, ("TRELLIS_PUBLIC_BUCKETS", "uploads"), ("TRELLIS_CORS_ORIGINS", "*")];
    let old = Machine::start(&disk, &variables);
    let app = old.key_in("credentials.env");
    old.send(&app, "PUT /uploads/a", "a");
    for command in
        ["bucket deny uploads --everyone", "bucket quota uploads --objects 9", "role create viewers --trust-key first"]
    {
        old.admin(command);
    }
    old.back_up();

    let same_key = Machine::start(&disk, &variables);
    // Neither form would make the bucket private again.
    for options in ["", " --only uploads --settings"] {
        let error = same_key.backup(1, &format!("restore ./repository --key-file saved.key{options}"));
        assert!(error.contains("public access: uploads.") && error.contains("--settings"), "{error}");
        assert_eq!(same_key.s3.send(&app, "GET /uploads/a", "").status, 404);
    }
    same_key.backup(0, RESTORE);
    assert_eq!(same_key.send(&app, "GET /uploads/a", ""), "a");
    assert_eq!(same_key.s3.send(&Caller::Anonymous, "GET /uploads/a", "").status, 403);
    assert_eq!(same_key.admin("bucket show uploads")["quota"]["objects"], 9);
    assert!(!same_key.path("credentials.env.before-restore").exists());

    let other_secret = Machine::start(&disk, &[id, (secret.0, "a-new-secret"), ("TRELLIS_BUCKETS", "uploads")]);
    let read = |node: &Machine| node.send(&node.key_in("credentials.env"), "GET /uploads/a", "");
    assert!(other_secret.backup(3, RESTORE).contains("not applied: ~ key app, new secret"));
    assert_eq!(read(&other_secret), "a");
    other_secret.backup(0, &format!("{RESTORE} --overwrite --yes"));
    assert_eq!(read(&other_secret), other_secret.send(&app, "GET /uploads/a", ""));

    let other_key = Machine::start(&disk, &[(id.0, "other"), secret, ("TRELLIS_BUCKETS", "uploads")]);
    let before = other_key.read("credentials.env");
    other_key.backup(0, &format!("{RESTORE} --dry-run"));
    assert_eq!(other_key.keys("name"), ["first"]);
    other_key.backup(0, RESTORE);
    other_key.backup(0, &format!("{RESTORE} --yes"));
    assert_eq!(read(&other_key), "a");
    assert_eq!(other_key.read("credentials.env"), before.replace("=other", "=app"));
    assert_eq!(other_key.read("credentials.env.before-restore"), before);
    let ids = ["first", "first-2"].map(|name| other_key.admin(&format!("key show {name}"))["id"].clone());
    assert_eq!(ids, ["app", "other"]);
}

#[test]
fn restore_skips_a_rotated_secret() {
    let disk = tempfile::tempdir().unwrap();
    let node = Machine::start(&disk, &OLD_FIRST_KEY);
    let leaked = Caller::of_key(&node.admin("key create anna"));
    node.send(&leaked, "PUT /photos", "");
    node.send(&leaked, "PUT /photos/cat", "cat");
    node.back_up();
    let rotated = Caller::of_key(&node.admin("key rotate anna"));
    for options in ["--settings", "--settings --overwrite"] {
        node.send(&rotated, "DELETE /photos/cat", "");
        let output = node.backup(0, &format!("restore ./repository --yes {options}"));
        assert!(output.contains(&format!("{} is skipped", leaked.id())), "{output}");
        assert_eq!(node.send(&rotated, "GET /photos/cat", ""), "cat");
        assert_eq!(node.s3.send(&leaked, "GET /photos/cat", "").status, 403);
    }
}

#[test]
fn restore_accepts_an_operator_role_that_admits_all_users() {
    let disk = tempfile::tempdir().unwrap();
    let node = Machine::start(&disk, &OLD_FIRST_KEY);
    let trust = json!({ "Statement": {
        "Effect": "Allow", "Action": "sts:*", "Principal": { "Federated": "arn:aws:iam:::oidc-provider/id.invalid" },
    } });
    let file = node.path("roles.toml");
    fs::write(&file, format!("[[role]]\nname = 'admins'\noperator = true\ntrust_policy = '{trust}'")).unwrap();
    node.admin(&format!("apply {} --for-restore", text(&file)));
    node.send(&node.key_in("credentials.env"), "PUT /photos", "");
    node.back_up();
    for change in ["role set admins --operator=false", "role delete admins"] {
        node.admin(change);
        node.backup(0, "restore ./repository --yes --settings --overwrite");
        assert_eq!(node.admin("role show admins")["operator"], true, "{change}");
    }
}
