//! What stands in the way of a start: each obstacle is named in one paragraph that says what to do, the process ends with
//! an error, and nothing on the disk is touched.

mod scene;

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use super::support::{Running, free_ports, ok, text, trellis};

/// Nobody: owns nothing, and is not root.
const STRANGER: u32 = 65_534;

/// A configured node that ran before, in a folder of its own.
struct Scene {
    home: tempfile::TempDir,
    s3: u16,
    /// Keeps something as it is: a listener, a running node.
    holds: Vec<Box<dyn std::any::Any>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Who {
    Anyone,
    /// Root may do everything, also what a test forbids.
    NotRoot,
}

struct Obstacle {
    what: &'static str,
    who: Who,
    put_up: fn(&mut Scene),
    /// What the error must contain.
    says: &'static [&'static str],
    /// `trellis config check` finds it too, and says the same.
    is_checked: bool,
}

impl Obstacle {
    /// Only a start finds it.
    fn unchecked(mut self) -> Self {
        self.is_checked = false;
        self
    }
}

fn obstacle(what: &'static str, put_up: fn(&mut Scene), says: &'static [&'static str]) -> Obstacle {
    Obstacle {
        what,
        who: Who::Anyone,
        put_up,
        says,
        is_checked: true,
    }
}

fn denied(what: &'static str, put_up: fn(&mut Scene), says: &'static [&'static str]) -> Obstacle {
    let who = Who::NotRoot;
    Obstacle {
        who,
        ..obstacle(what, put_up, says)
    }
}

/// Lets a stranger use everything.
fn give_away(scene: &Scene) {
    if rustix::process::getuid().is_root() {
        let given = Command::new("chown")
            .args(["-R", &format!("{STRANGER}:{STRANGER}")])
            .arg(scene.path(""))
            .status();
        assert!(given.unwrap().success());
    }
}

fn in_configuration() -> Vec<Obstacle> {
    vec![
        obstacle(
            "no configuration",
            |scene| fs::remove_file(scene.path("node-1.toml")).unwrap(),
            &["cannot read the configuration", "node-1.toml"],
        ),
        obstacle("no TOML", |scene| scene.edit("[s3]", "[s3"), &["node-1.toml", "line 6"]),
        obstacle(
            "an unknown key",
            |scene| scene.edit("region =", "regoin ="),
            &["line 8", "unknown field `regoin`", "`region`"],
        ),
        obstacle(
            "an unknown table",
            |scene| scene.edit("[links]", "[link]"),
            &["line 10", "unknown field `link`"],
        ),
        obstacle(
            "a value of the wrong kind",
            |scene| scene.edit("replication_factor = 1", "replication_factor = \"1\""),
            &["line 15", "invalid type"],
        ),
        obstacle(
            "a value out of range",
            |scene| scene.edit("[links]", "[limits]\nhedge_ms = 0\n[links]"),
            &["limits.hedge_ms", "is not between 1 and 60000"],
        ),
        obstacle(
            "no secret file",
            |scene| fs::remove_file(scene.path("cluster.secret")).unwrap(),
            &["cluster_secret_file refers to", "cluster.secret, which does not exist"],
        ),
        obstacle(
            "no secret",
            |scene| scene.edit("cluster_secret_file", "# cluster_secret_file"),
            &["cluster_secret_file", "TRELLIS_CLUSTER_SECRET", "trellis config secret"],
        ),
        obstacle(
            "a secret that others can read",
            |scene| scene.chmod("cluster.secret", 0o644),
            &[
                "cluster.secret is accessible to users other than its owner",
                "chmod 600",
            ],
        ),
        obstacle(
            "a secret that is none",
            |scene| fs::write(scene.path("cluster.secret"), "hush").unwrap(),
            &["cluster.secret does not contain 64 hexadecimal digits"],
        ),
        obstacle(
            "credentials that others can read",
            |scene| scene.chmod("credentials.env", 0o604),
            &[
                "credentials.env is accessible to users other than its owner",
                "chmod 600",
            ],
        ),
        denied(
            "a secret that cannot be read",
            |scene| {
                give_away(scene);
                scene.chmod("cluster.secret", 0);
            },
            &["cluster.secret", "Permission denied", "chown"],
        ),
    ]
}

fn in_surroundings() -> Vec<Obstacle> {
    vec![
        obstacle(
            "the S3 port is in use",
            |scene| {
                scene
                    .holds
                    .push(Box::new(TcpListener::bind(("127.0.0.1", scene.s3)).unwrap()))
            },
            &[
                "cannot listen on 127.0.0.1:",
                "for S3",
                "stop the process that uses this address, or choose another",
            ],
        ),
        obstacle(
            "the port for links is in use",
            |scene| {
                scene
                    .holds
                    .push(Box::new(TcpListener::bind(("127.0.0.1", scene.s3 + 1)).unwrap()))
            },
            &["cannot listen on 127.0.0.1:", "for peer connections", "choose another"],
        ),
        obstacle(
            "the port for Prometheus is in use",
            |scene| {
                let listener = TcpListener::bind("127.0.0.1:0").unwrap();
                scene.append(&format!("[metrics]\nlisten = \"{}\"\n", listener.local_addr().unwrap()));
                scene.holds.push(Box::new(listener));
            },
            &["cannot listen on 127.0.0.1:", "for Prometheus"],
        ),
        obstacle(
            "one port for two purposes",
            |scene| scene.append(&format!("[metrics]\nlisten = \"127.0.0.1:{}\"\n", scene.s3)),
            &["cannot listen on 127.0.0.1:", "for Prometheus"],
        ),
        obstacle(
            "another process has the folder",
            |scene| {
                let lock = fs::File::options().write(true).open(scene.path("node-1/lock")).unwrap();
                lock.try_lock().unwrap();
                scene.holds.push(Box::new(lock));
            },
            &[
                "node-1 is in use by another process",
                "stop that process, or choose another data directory",
            ],
        )
        .unchecked(),
    ]
}

fn in_folder() -> Vec<Obstacle> {
    vec![
        obstacle(
            "no data folder",
            |scene| fs::remove_dir_all(scene.path("node-1")).unwrap(),
            &[
                "node-1 is not the data directory of a node",
                "its disk is mounted",
                "trellis node init",
            ],
        ),
        obstacle(
            "an empty data folder",
            |scene| {
                fs::remove_dir_all(scene.path("node-1")).unwrap();
                fs::create_dir(scene.path("node-1")).unwrap();
            },
            &["is not the data directory of a node", "its disk is mounted"],
        ),
        obstacle(
            "somebody else's folder",
            |scene| {
                fs::remove_dir_all(scene.path("node-1")).unwrap();
                fs::create_dir(scene.path("node-1")).unwrap();
                fs::write(scene.path("node-1/notes"), "").unwrap();
            },
            &["contains other files, such as notes", "Check that the path is correct"],
        ),
        obstacle(
            "a file for a data folder",
            |scene| {
                fs::remove_dir_all(scene.path("node-1")).unwrap();
                fs::write(scene.path("node-1"), "").unwrap();
            },
            &["node-1", "expected a directory but found a file"],
        ),
        obstacle(
            "an empty folder under the key of a node",
            |scene| {
                let key = fs::read(scene.path("node-1/node.key")).unwrap();
                fs::remove_dir_all(scene.path("node-1")).unwrap();
                ok(&["node", "init", "--data", text(&scene.path("node-1"))]);
                fs::write(scene.path("node-1/node.key"), key).unwrap();
            },
            &[
                "this node's key with a different disk ID",
                "cannot resume its role",
                "trellis node init",
            ],
        ),
        obstacle(
            "another cluster's layout",
            |scene| scene.edit("zone-1", "zone-2"),
            &[
                "differs from the one that the node in",
                "first started with",
                "Undo the change",
            ],
        ),
        obstacle(
            "half of a node",
            |scene| fs::remove_file(scene.path("node-1/disk-id")).unwrap(),
            &[
                "node-1 contains the rows of a node",
                "disk-id is missing",
                "restore these two files",
            ],
        ),
        obstacle(
            "rows that are gone",
            |scene| fs::remove_dir_all(scene.path("node-1/rows")).unwrap(),
            &[
                "are missing",
                "node-1/rows/log",
                "trellis join LINE --replace NODE",
                "trellis salvage",
            ],
        ),
        obstacle(
            "a log that was emptied",
            |scene| {
                fs::remove_dir_all(scene.path("node-1/rows/log")).unwrap();
                fs::create_dir(scene.path("node-1/rows/log")).unwrap();
            },
            &["are missing", "no log segment", "trellis salvage"],
        ),
        obstacle(
            "a key that others can read",
            |scene| scene.chmod("node-1/node.key", 0o640),
            &["node.key is accessible to users other than its owner", "chmod 600"],
        ),
        obstacle(
            "a key that is none",
            |scene| fs::write(scene.path("node-1/node.key"), "key").unwrap(),
            &["node.key does not contain"],
        ),
        obstacle(
            "a disk id that is none",
            |scene| fs::write(scene.path("node-1/disk-id"), "id").unwrap(),
            &["disk-id does not contain 32 hexadecimal digits"],
        ),
        obstacle(
            "a newer format",
            |scene| fs::write(scene.path("node-1/format"), "trellis data folder, format 99\n").unwrap(),
            &[
                "node-1 has format 99",
                "this version supports formats up to",
                "run a newer version",
            ],
        ),
        obstacle(
            "no format",
            |scene| fs::write(scene.path("node-1/format"), "?").unwrap(),
            &["node-1 is damaged", "restore it"],
        ),
        obstacle(
            "a log that ends before it was closed",
            |scene| {
                let log = fs::File::options()
                    .write(true)
                    .open(scene.path("node-1/rows/log/00000001.log"))
                    .unwrap();
                log.set_len(150).unwrap();
            },
            &[
                "rows is damaged",
                "the log ends at commit",
                "was closed at",
                "trellis salvage",
            ],
        ),
        denied(
            "a folder that cannot be read",
            |scene| {
                give_away(scene);
                scene.chmod("node-1", 0);
            },
            &["node-1", "Permission denied", "must be owned by the user", "chown -R"],
        ),
        denied(
            "a folder that cannot be written",
            |scene| {
                give_away(scene);
                for name in ["node-1", "node-1/rows", "node-1/rows/log"] {
                    scene.chmod(name, 0o500);
                }
                scene.chmod("node-1/lock", 0o400);
            },
            &["node-1", "Permission denied", "must be owned by the user", "chown -R"],
        ),
    ]
}

fn is_refused(obstacle: &Obstacle) {
    let (what, mut scene) = (obstacle.what, Scene::new());
    (obstacle.put_up)(&mut scene);
    let before = scene.content();
    let output = scene.run_as(obstacle.who, &["server", "--config"]);
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    if obstacle.is_checked {
        let checked = scene.run_as(obstacle.who, &["config", "check"]);
        let found = String::from_utf8_lossy(&checked.stderr);
        assert_eq!((checked.status.code(), &*found), (Some(1), &*error), "{what}");
    }
    assert_eq!(output.status.code(), Some(1), "{what}: {error}");
    for said in obstacle.says {
        assert!(error.contains(said), "{what}: no {said:?} in: {error}");
    }
    let paragraph = error.trim_end();
    assert!(
        paragraph.starts_with("error: ") || paragraph.starts_with("trellis: "),
        "{what}: {error}"
    );
    assert!(
        !error.contains("panicked") && !paragraph.contains("\n\n"),
        "{what}: {error}"
    );
    let after = scene.content();
    let changed = before
        .iter()
        .filter(|(path, held)| after.get(*path) != Some(held))
        .map(|(path, _)| path);
    let new = after.keys().filter(|path| !before.contains_key(*path));
    assert_eq!(
        changed.chain(new).collect::<Vec<&PathBuf>>(),
        Vec::<&Path>::new(),
        "{what}"
    );
}

fn in_block_folders() -> Vec<Obstacle> {
    vec![
        obstacle(
            "a block folder that is not there",
            |scene| scene.append("[[block_folder]]\npath = \"disk\"\ncapacity = \"1GB\"\n"),
            &["disk does not exist", "its disk is mounted"],
        ),
        obstacle(
            "a new block folder for two bytes",
            |scene| {
                fs::create_dir(scene.path("disk")).unwrap();
                scene.append("[[block_folder]]\npath = \"disk\"\ncapacity = 2\n");
                scene.append("[[block_folder]]\npath = \"node-1/blocks\"\ncapacity = \"1GB\"\n");
            },
            &["disk is invalid", "2 bytes", "2TB"],
        ),
        obstacle(
            "a block folder that is not named any more",
            |scene| {
                let before = fs::read_to_string(scene.path("node-1.toml")).unwrap();
                fs::create_dir(scene.path("disk")).unwrap();
                for name in ["disk", "node-1/blocks"] {
                    scene.append(&format!("[[block_folder]]\npath = \"{name}\"\ncapacity = \"1GB\"\n"));
                }
                scene.run_once();
                fs::write(scene.path("node-1.toml"), before).unwrap();
            },
            &[
                "disk contains blocks of this node",
                "is not in the configuration",
                "replace-folder",
            ],
        ),
    ]
}

#[test]
fn what_is_wrong_with_block_folders_is_said() {
    in_block_folders().iter().for_each(is_refused);
}

#[test]
fn what_is_wrong_with_a_configuration_is_said() {
    in_configuration().iter().for_each(is_refused);
}

#[test]
fn what_is_in_the_way_around_a_node_is_said() {
    in_surroundings().iter().for_each(is_refused);
}

#[test]
fn what_is_wrong_with_a_data_folder_is_said() {
    in_folder().iter().for_each(is_refused);
}

#[test]
fn rows_that_a_crash_left_are_checked_without_a_change() {
    let scene = Scene::new();
    let check = || scene.run_as(Who::Anyone, &["config", "check"]);
    fs::remove_file(scene.path("node-1/rows/closed")).unwrap();
    assert!(check().status.success());
    let log = scene.path("node-1/rows/log/00000001.log");
    let mut bytes = fs::read(&log).unwrap();
    bytes.truncate(200);
    fs::write(log, bytes).unwrap();
    let before = scene.content();
    let checked = check();
    let error = String::from_utf8(checked.stderr).unwrap();
    assert!(!checked.status.success() && error.contains("was truncated"), "{error}");
    assert_eq!(scene.content(), before);
}
