//! The example application `notebook`, with each device in separate processes, against a development cluster.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::LazyLock;

use rustix::process::Signal;

use crate::access::client::{Caller, Endpoint};
use crate::support::{Process, start_dev, text};

const BUCKET: &str = "notebook-bucket";
/// Part of every title, text, file name, attachment and device name.
const SECRET: &str = "confidential";

/// `cargo test` builds the examples, unless `--test` selects the targets.
static EXAMPLE: LazyLock<PathBuf> = LazyLock::new(|| {
    let path = Path::new(env!("CARGO_BIN_EXE_trellis")).with_file_name("examples/notebook");
    if !path.exists() {
        let status = Command::new(env!("CARGO")).args(["build", "--profile", "test", "--example", "notebook"]).status();
        assert!(status.unwrap().success());
    }
    path
});

#[derive(Clone)]
struct Device {
    directory: PathBuf,
    environment: BTreeMap<String, String>,
}

impl Device {
    /// A device that uses one node of the cluster in `data`.
    fn new(data: &Path, name: &str, node: usize) -> Device {
        let read = |file: &str| std::fs::read_to_string(data.join(file)).unwrap();
        let credentials = read("credentials.env");
        let variables = credentials.lines().filter_map(|line| line.split_once('='));
        let device = Device {
            directory: data.with_file_name(format!("{SECRET}-{name}")),
            environment: variables.map(|(name, value)| (name.into(), value.into())).collect(),
        };
        let url = |file: &str| read(file).lines().nth(node).unwrap().to_owned();
        let device = device.with("AWS_ENDPOINT_URL", &url("endpoints.txt"));
        device.with("K2V_ENDPOINT_URL", &url("k2v-endpoints.txt"))
    }

    fn with(&self, variable: &str, value: &str) -> Device {
        let mut device = self.clone();
        device.environment.insert(variable.to_owned(), value.to_owned());
        device
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&*EXAMPLE);
        command.env_clear().envs(self.environment.clone());
        command.arg("--device").arg(&self.directory).args(arguments);
        command
    }

    fn output(&self, arguments: &[&str], input: &str) -> Output {
        let mut command = self.command(arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        child.wait_with_output().unwrap()
    }

    fn run(&self, arguments: &[&str]) -> String {
        String::from_utf8(succeeded(self.output(arguments, ""))).unwrap()
    }

    fn join(&self, other: &Device) {
        succeeded(self.output(&["join", BUCKET], &other.run(&["key"])));
    }

    /// Runs a command that must fail, and returns its error.
    fn fails(&self, arguments: &[&str], input: &str) -> String {
        let output = self.output(arguments, input);
        assert_eq!(output.status.code(), Some(1), "{arguments:?}: {output:?}");
        String::from_utf8(output.stderr).unwrap()
    }

    /// Sends an S3 request with this device's access key.
    fn s3(&self, request: &str, headers: &[(&str, &str)]) -> String {
        let [url, id, secret] = ["AWS_ENDPOINT_URL", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]
            .map(|name| self.environment[name].clone());
        let response = Endpoint::new(&url).send_with(&Caller::Key { id, secret }, request, headers, "");
        assert_eq!(response.status, 200, "{}", response.body);
        response.body
    }

    /// The paths of all objects in the bucket.
    fn objects(&self) -> Vec<String> {
        let listing = self.s3(&format!("GET /{BUCKET}"), &[]);
        let keys = listing.split("<Key>").filter_map(|rest| rest.split_once("</Key>"));
        keys.map(|(key, _)| format!("/{BUCKET}/{key}")).collect()
    }

    fn write(&self, note: &str, text: &str) {
        self.run(&["write", &title(note), &format!("{SECRET} {text}")]);
    }

    /// The versions of a note's text, sorted.
    fn versions(&self, note: &str) -> Vec<String> {
        let output = self.run(&["show", &title(note)]);
        let texts = output.lines().filter_map(|line| line.strip_prefix(SECRET));
        let mut texts: Vec<String> = texts.map(|text| text.trim().to_owned()).collect();
        texts.sort();
        texts
    }
}

fn succeeded(output: Output) -> Vec<u8> {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

fn title(note: &str) -> String {
    format!("{SECRET} {note}")
}

/// Whether any file below the directory contains the text.
fn contains(directory: &Path, text: &str) -> bool {
    let mut paths = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.any(|path| {
        if path.is_dir() {
            contains(&path, text)
        } else {
            // A running node has sockets, and can delete a file at any time.
            std::fs::read(path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(text))
        }
    })
}

#[test]
fn devices_lose_no_edit_and_the_server_stores_no_plaintext() {
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join("cluster");
    let mut cluster = start_dev(&data, &["--nodes", "3"]);
    cluster.wait_until("the K2V URLs are written", || data.join("k2v-endpoints.txt").exists());
    let [laptop, phone, tablet] =
        [("laptop", 0), ("phone", 1), ("tablet", 2)].map(|(name, node)| Device::new(&data, name, node));

    laptop.run(&["init", BUCKET]);
    for note in ["both", "edited", "deleted"] {
        laptop.write(note, "original");
    }
    laptop.run(&["sync"]);
    let wrong_key = format!("{}=\n", "A".repeat(43));
    assert!(phone.fails(&["join", BUCKET], &wrong_key).contains("no notebook for this key"));
    phone.join(&laptop);

    offline_edits_merge(&laptop, &phone);
    attachment_is_shared_and_deleted(&laptop, &phone, &data);
    concurrent_compactions_keep_all_notes(&laptop, &phone);
    tablet.join(&phone);
    assert_eq!(tablet.run(&["list"]), laptop.run(&["list"]));
    poll_delivers_changes(&laptop, &tablet);

    assert!(cluster.stop_by(Signal::TERM).success());
    assert!(contains(&data.join("node-1"), BUCKET), "the search finds plaintext");
    assert!(!contains(&data, SECRET));
}

/// The laptop compacts the log while the phone is offline, so the phone never sees the laptop's operations in the log.
fn offline_edits_merge(laptop: &Device, phone: &Device) {
    phone.write("both", "phone");
    phone.write("edited", "phone");
    let outage = TcpListener::bind("127.0.0.1:0").unwrap();
    let offline = phone.with("K2V_ENDPOINT_URL", &format!("http://{}", outage.local_addr().unwrap()));
    std::thread::spawn(move || drop(outage.accept()));
    offline.fails(&["sync"], "");

    laptop.write("both", "laptop");
    laptop.run(&["delete", &title("edited")]);
    laptop.run(&["delete", &title("deleted")]);
    laptop.run(&["compact"]);
    assert_eq!(phone.run(&["sync"]), "Operations sent: 2. Notes changed: 2. Log entries: 2.\n");
    laptop.run(&["sync"]);
    for device in [laptop, phone] {
        assert_eq!(device.versions("both"), ["laptop", "phone"]);
        let expected = format!("{} (2 conflicting versions)\n{}\n", title("both"), title("edited"));
        assert_eq!(device.run(&["list"]), expected);
    }
    assert!(phone.fails(&["write", &title("both"), "unseen"], "").contains("--resolve"));
    phone.run(&["write", "--resolve", &title("both"), &title("resolved")]);
    phone.run(&["sync"]);
    laptop.run(&["sync"]);
    assert_eq!(laptop.versions("both"), ["resolved"]);
}

fn attachment_is_shared_and_deleted(laptop: &Device, phone: &Device, data: &Path) {
    // Incompressible, so that compression on the server could not hide plaintext.
    let mut content: Vec<u8> = std::iter::repeat_with(|| fastrand::u8(..)).take(100_000).collect();
    content.splice(50_000..50_000, SECRET.bytes());
    let note = title("scan");
    let name = format!("{SECRET}.bin");
    let file = data.with_file_name(&name);
    std::fs::write(&file, &content).unwrap();
    let [checkpoint] = laptop.objects().try_into().unwrap();
    laptop.run(&["attach", &note, text(&file)]);
    laptop.run(&["sync"]);
    phone.run(&["sync"]);
    assert!(!contains(data, SECRET));

    // A valid ciphertext is rejected at another location.
    let attachment = laptop.objects().into_iter().find(|path| *path != checkpoint).unwrap();
    laptop.s3(&format!("PUT {attachment}"), &[("x-amz-copy-source", &checkpoint)]);
    assert!(phone.fails(&["extract", &note, &name], "").contains("cannot decrypt"));

    laptop.run(&["attach", &note, text(&file)]);
    laptop.run(&["sync"]);
    phone.run(&["sync"]);
    assert!(succeeded(phone.output(&["extract", &note, &name], "")) == content);
    laptop.run(&["delete", &note]);
    laptop.run(&["sync"]);
    assert_eq!(laptop.objects(), [checkpoint]);
}

fn concurrent_compactions_keep_all_notes(laptop: &Device, phone: &Device) {
    const ROUNDS: usize = 3;
    let devices = [("laptop", laptop), ("phone", phone)];
    std::thread::scope(|scope| {
        for (name, device) in devices {
            scope.spawn(move || {
                for round in 0..ROUNDS {
                    device.write(&format!("round {round} {name}"), name);
                    device.run(&["compact"]);
                }
            });
        }
    });
    for (_, device) in devices {
        assert!(device.run(&["sync"]).ends_with("Log entries: 0.\n"));
        assert_eq!(device.run(&["list"]).matches("round").count(), 2 * ROUNDS);
    }
}

fn poll_delivers_changes(laptop: &Device, tablet: &Device) {
    let log = tablet.directory.with_extension("log");
    let mut watch = Process::spawn(&mut tablet.command(&["watch"]), &log);
    let printed = |text: &str| std::fs::read_to_string(&log).unwrap().contains(text);
    watch.wait_until("the tablet has a marker", || printed("Waiting for changes"));
    laptop.write("news", "fresh");
    laptop.run(&["sync"]);
    watch.wait_until("the poll returns", || printed(&format!("changed: {}\n", title("news"))));
    assert_eq!(tablet.versions("news"), ["fresh"]);
    assert!(!printed("retrying"), "{}", watch.log());
}
