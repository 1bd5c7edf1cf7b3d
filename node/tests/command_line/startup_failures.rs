//! Failures at startup. For each one, the process prints one paragraph with the cause and the next step, exits with an
//! error, and changes nothing on disk.

mod fixture;

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::support::{ok, text};

/// The unprivileged user and group `nobody`.
const NOBODY_ID: u32 = 65_534;

/// A configured node that has run once, in a temporary directory.
struct Fixture {
    home: tempfile::TempDir,
    s3: u16,
    /// Resources that must stay open during the test, such as a listener or a lock.
    resources: Vec<Box<dyn std::any::Any>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum User {
    Anyone,
    /// An unprivileged user, because root ignores file permissions.
    NotRoot,
}

struct FailureCase {
    name: &'static str,
    user: User,
    setup: fn(&mut Fixture),
    /// The strings that the error must contain.
    expected: &'static [&'static str],
    /// Whether `trellis config check` reports the same error.
    is_checked: bool,
}

impl FailureCase {
    /// Marks a failure that `trellis config check` does not detect.
    fn unchecked(mut self) -> Self {
        self.is_checked = false;
        self
    }
}

fn case(name: &'static str, setup: fn(&mut Fixture), expected: &'static [&'static str]) -> FailureCase {
    FailureCase { name, user: User::Anyone, setup, expected, is_checked: true }
}

fn unprivileged_case(name: &'static str, setup: fn(&mut Fixture), expected: &'static [&'static str]) -> FailureCase {
    let user = User::NotRoot;
    FailureCase { user, ..case(name, setup, expected) }
}

/// Transfers all files to the unprivileged user, if the test runs as root.
fn chown_to_nobody(fixture: &Fixture) {
    if rustix::process::getuid().is_root() {
        let chown_status =
            Command::new("chown").args(["-R", &format!("{NOBODY_ID}:{NOBODY_ID}")]).arg(fixture.path("")).status();
        assert!(chown_status.unwrap().success());
    }
}

fn configuration_cases() -> Vec<FailureCase> {
    vec![
        case(
            "no configuration",
            |fixture| fs::remove_file(fixture.path("node-1.toml")).unwrap(),
            &["cannot read the configuration", "node-1.toml"],
        ),
        case("no TOML", |fixture| fixture.edit("[s3]", "[s3"), &["node-1.toml", "line 6"]),
        case(
            "an unknown key",
            |fixture| fixture.edit("# region =", "regoin ="),
            &["line 8", "unknown field `regoin`", "`region`"],
        ),
        case("an unknown table", |fixture| fixture.edit("[links]", "[link]"), &["line 10", "unknown field `link`"]),
        case(
            "a value of the wrong kind",
            |fixture| fixture.edit("replication_factor = 1", "replication_factor = \"1\""),
            &["line 15", "invalid type"],
        ),
        case(
            "a value out of range",
            |fixture| fixture.edit("[links]", "[limits]\nhedge_ms = 0\n[links]"),
            &["limits.hedge_ms", "is not between 1 and 60000"],
        ),
        case(
            "no disk time for background work",
            |fixture| fixture.edit("[links]", "[bandwidth]\nbackground_disk_percent = 0\n[links]"),
            &["bandwidth.background_disk_percent", "is not between 1 and 100"],
        ),
        case(
            "no secret file",
            |fixture| fs::remove_file(fixture.path("cluster.secret")).unwrap(),
            &["cluster_secret_file refers to", "cluster.secret, which does not exist"],
        ),
        case(
            "no secret",
            |fixture| fixture.edit("cluster_secret_file", "# cluster_secret_file"),
            &["cluster_secret_file", "TRELLIS_CLUSTER_SECRET", "trellis config secret"],
        ),
        case(
            "a secret that others can read",
            |fixture| fixture.chmod("cluster.secret", 0o644),
            &[
                "cluster.secret is accessible to users other than its owner",
                "Keep the file",
                "trellis cluster-secret rotate",
                "chmod 600",
            ],
        ),
        case(
            "a malformed secret",
            |fixture| fs::write(fixture.path("cluster.secret"), "hush").unwrap(),
            &["cluster.secret does not contain 64 hexadecimal digits"],
        ),
        case(
            "credentials that others can read",
            |fixture| fixture.chmod("credentials.env", 0o604),
            &["credentials.env is accessible to users other than its owner", "chmod 600"],
        ),
        unprivileged_case(
            "a secret that cannot be read",
            |fixture| {
                chown_to_nobody(fixture);
                fixture.chmod("cluster.secret", 0);
            },
            &["cluster.secret", "Permission denied", "chown"],
        ),
    ]
}

fn conflict_cases() -> Vec<FailureCase> {
    vec![
        case(
            "the S3 port is in use",
            |fixture| fixture.resources.push(Box::new(TcpListener::bind(("127.0.0.1", fixture.s3)).unwrap())),
            &["cannot listen on 127.0.0.1:", "for S3", "stop the process that uses this address, or choose another"],
        ),
        case(
            "the peer port is in use",
            |fixture| fixture.resources.push(Box::new(TcpListener::bind(("127.0.0.1", fixture.s3 + 1)).unwrap())),
            &["cannot listen on 127.0.0.1:", "for peer connections", "choose another"],
        ),
        case(
            "the port for Prometheus is in use",
            |fixture| {
                let listener = TcpListener::bind("127.0.0.1:0").unwrap();
                fixture.append(&format!("[metrics]\nlisten = \"{}\"\n", listener.local_addr().unwrap()));
                fixture.resources.push(Box::new(listener));
            },
            &["cannot listen on 127.0.0.1:", "for Prometheus"],
        ),
        case(
            "the machine lacks the listen address",
            |fixture| fixture.append("[metrics]\nlisten = \"192.0.2.1:3903\"\n"),
            &["cannot listen on 192.0.2.1:3903", "this machine does not have that IP address"],
        ),
        case(
            "one port for two purposes",
            |fixture| fixture.append(&format!("[metrics]\nlisten = \"127.0.0.1:{}\"\n", fixture.s3)),
            &["cannot listen on 127.0.0.1:", "for Prometheus"],
        ),
        case(
            "another process holds the lock",
            |fixture| {
                let lock = fs::File::options().write(true).open(fixture.path("node-1/lock")).unwrap();
                lock.try_lock().unwrap();
                fixture.resources.push(Box::new(lock));
            },
            &["node-1 is in use by another process", "stop that process, or choose another data directory"],
        )
        .unchecked(),
    ]
}

fn data_directory_cases() -> Vec<FailureCase> {
    vec![
        case(
            "no data directory",
            |fixture| fs::remove_dir_all(fixture.path("node-1")).unwrap(),
            &["node-1 is not the data directory of a node", "its disk is mounted", "trellis node init"],
        ),
        case(
            "an empty data directory",
            |fixture| {
                fs::remove_dir_all(fixture.path("node-1")).unwrap();
                fs::create_dir(fixture.path("node-1")).unwrap();
            },
            &["is not the data directory of a node", "its disk is mounted"],
        ),
        case(
            "a directory with other files",
            |fixture| {
                fs::remove_dir_all(fixture.path("node-1")).unwrap();
                fs::create_dir(fixture.path("node-1")).unwrap();
                fs::write(fixture.path("node-1/notes"), "").unwrap();
            },
            &["contains other files, such as notes", "Check that the path is correct"],
        ),
        case(
            "a file in place of the data directory",
            |fixture| {
                fs::remove_dir_all(fixture.path("node-1")).unwrap();
                fs::write(fixture.path("node-1"), "").unwrap();
            },
            &["node-1", "expected a directory but found a file"],
        ),
        case(
            "an empty directory with a node's key",
            |fixture| {
                let key = fs::read(fixture.path("node-1/node.key")).unwrap();
                fs::remove_dir_all(fixture.path("node-1")).unwrap();
                ok(&["node", "init", "--data", text(&fixture.path("node-1"))]);
                fs::write(fixture.path("node-1/node.key"), key).unwrap();
            },
            &["this node's key with a different disk ID", "cannot resume its role", "trellis node init"],
        ),
        case(
            "another cluster's layout",
            |fixture| fixture.edit("zone-1", "zone-2"),
            &["differs from the one that the node in", "first started with", "Undo the change"],
        ),
        case(
            "a missing disk ID",
            |fixture| fs::remove_file(fixture.path("node-1/disk-id")).unwrap(),
            &["node-1 contains the rows of a node", "disk-id is missing", "restore these two files"],
        ),
        case(
            "a missing row store",
            |fixture| fs::remove_dir_all(fixture.path("node-1/rows")).unwrap(),
            &["are missing", "node-1/rows/log", "trellis join LINE --replace NODE", "trellis salvage"],
        ),
        case(
            "a log that was emptied",
            |fixture| {
                fs::remove_dir_all(fixture.path("node-1/rows/log")).unwrap();
                fs::create_dir(fixture.path("node-1/rows/log")).unwrap();
            },
            &["are missing", "no log segment", "trellis salvage"],
        ),
        case(
            "a key that others can read",
            |fixture| fixture.chmod("node-1/node.key", 0o640),
            &["node.key is accessible to users other than its owner", "chmod 600"],
        ),
        case(
            "a malformed key",
            |fixture| fs::write(fixture.path("node-1/node.key"), "key").unwrap(),
            &["node.key does not contain"],
        ),
        case(
            "a malformed disk ID",
            |fixture| fs::write(fixture.path("node-1/disk-id"), "id").unwrap(),
            &["disk-id does not contain 32 hexadecimal digits"],
        ),
        case(
            "a newer format",
            |fixture| fs::write(fixture.path("node-1/format"), "trellis data folder, format 99\n").unwrap(),
            &["node-1 has format 99", "this version supports formats up to", "run a newer version"],
        ),
        case(
            "no format",
            |fixture| fs::write(fixture.path("node-1/format"), "?").unwrap(),
            &["node-1 is damaged", "restore it"],
        ),
        case(
            "a truncated log",
            |fixture| {
                let log = fs::File::options().write(true).open(fixture.path("node-1/rows/log/00000001.log")).unwrap();
                log.set_len(150).unwrap();
            },
            &["rows is damaged", "the log ends at commit", "was closed at", "trellis salvage"],
        ),
        unprivileged_case(
            "an unreadable directory",
            |fixture| {
                chown_to_nobody(fixture);
                fixture.chmod("node-1", 0);
            },
            &["node-1", "Permission denied", "must be owned by the user", "chown -R"],
        ),
        unprivileged_case(
            "a read-only directory",
            |fixture| {
                chown_to_nobody(fixture);
                for name in ["node-1", "node-1/rows", "node-1/rows/log"] {
                    fixture.chmod(name, 0o500);
                }
                fixture.chmod("node-1/lock", 0o400);
            },
            &["node-1", "Permission denied", "must be owned by the user", "chown -R"],
        ),
    ]
}

fn assert_start_fails(case: &FailureCase) {
    let name = case.name;
    let mut fixture = Fixture::new();
    (case.setup)(&mut fixture);
    let before = fixture.content();
    let output = fixture.run_as(case.user, &["server", "--config"]);
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    if case.is_checked {
        let check_output = fixture.run_as(case.user, &["config", "check"]);
        let check_error = String::from_utf8_lossy(&check_output.stderr);
        assert_eq!((check_output.status.code(), &*check_error), (Some(1), &*error), "{name}");
    }
    assert_eq!(output.status.code(), Some(1), "{name}: {error}");
    for part in case.expected {
        assert!(error.contains(part), "{name}: no {part:?} in: {error}");
    }
    let paragraph = error.trim_end();
    assert!(paragraph.starts_with("error: ") || paragraph.starts_with("trellis: "), "{name}: {error}");
    assert!(!error.contains("panicked") && !paragraph.contains("\n\n"), "{name}: {error}");
    let after = fixture.content();
    let modified_paths = before.iter().filter(|(path, state)| after.get(*path) != Some(state)).map(|(path, _)| path);
    let new_paths = after.keys().filter(|path| !before.contains_key(*path));
    assert_eq!(modified_paths.chain(new_paths).collect::<Vec<&PathBuf>>(), Vec::<&Path>::new(), "{name}");
}

fn block_directory_cases() -> Vec<FailureCase> {
    vec![
        case(
            "a missing block directory",
            |fixture| fixture.append("[[block_dir]]\npath = \"disk\"\ncapacity = \"1GB\"\n"),
            &["disk does not exist", "its disk is mounted"],
        ),
        case(
            "a new block directory with a capacity of two bytes",
            |fixture| {
                fs::create_dir(fixture.path("disk")).unwrap();
                fixture.append("[[block_dir]]\npath = \"disk\"\ncapacity = 2\n");
                fixture.append("[[block_dir]]\npath = \"node-1/blocks\"\ncapacity = \"1GB\"\n");
            },
            &["disk is invalid", "2 bytes", "2TB"],
        ),
        case(
            "a block directory that is no longer configured",
            |fixture| {
                let before = fs::read_to_string(fixture.path("node-1.toml")).unwrap();
                fs::create_dir(fixture.path("disk")).unwrap();
                for name in ["disk", "node-1/blocks"] {
                    fixture.append(&format!("[[block_dir]]\npath = \"{name}\"\ncapacity = \"1GB\"\n"));
                }
                fixture.run_once();
                fs::write(fixture.path("node-1.toml"), before).unwrap();
            },
            &["disk contains blocks of this node", "is not in the configuration", "replace-folder"],
        ),
    ]
}

#[test]
fn block_directory_errors_are_explained() {
    block_directory_cases().iter().for_each(assert_start_fails);
}

#[test]
fn configuration_errors_are_explained() {
    configuration_cases().iter().for_each(assert_start_fails);
}

#[test]
fn port_and_lock_conflicts_are_explained() {
    conflict_cases().iter().for_each(assert_start_fails);
}

#[test]
fn data_directory_errors_are_explained() {
    data_directory_cases().iter().for_each(assert_start_fails);
}

#[test]
fn config_check_verifies_the_log_after_a_crash_without_changing_it() {
    let fixture = Fixture::new();
    let check = || fixture.run_as(User::Anyone, &["config", "check"]);
    fs::remove_file(fixture.path("node-1/rows/closed")).unwrap();
    assert!(check().status.success());
    let log = fixture.path("node-1/rows/log/00000001.log");
    let mut bytes = fs::read(&log).unwrap();
    bytes.truncate(200);
    fs::write(log, bytes).unwrap();
    let before = fixture.content();
    let check_output = check();
    let error = String::from_utf8(check_output.stderr).unwrap();
    assert!(!check_output.status.success() && error.contains("was truncated"), "{error}");
    assert_eq!(fixture.content(), before);
}
