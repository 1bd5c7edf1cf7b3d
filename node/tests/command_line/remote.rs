//! Commands with `--admin-url`: over HTTPS with a private authority, on a machine that also runs a node of another cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::Value;

use super::access::client::{Caller, Endpoint};
use super::support::{Process, arguments, free_ports, json, ok, spawn, start_dev, text, trellis};

const OPTIONS: &str = "--admin-token-file all --admin-ca-file ca.pem";

/// Two clusters of one node, each with a key `anna` and her bucket `photos`. Commands run in `home`, which has a token
/// file for each scope, and their variables select the local node.
struct Clusters {
    remote: Process,
    local: Process,
    home: tempfile::TempDir,
    s3_port: u16,
    url: String,
}

impl Clusters {
    fn start() -> Clusters {
        let home = tempfile::tempdir().unwrap();
        let path = |name: &str| home.path().join(name);
        let s3_port = free_ports(3);
        let admin_port = s3_port + 2;
        let s3 = format!("127.0.0.1:{s3_port}");
        ok(&["config", "generate", "--nodes", "1", "--folder", text(&path("remote")), "--s3", &s3]);
        issue_certificate(home.path());
        let config = path("remote/node-1.toml");
        let sections = format!(
            "\n[admin]\nlisten = '127.0.0.1:{admin_port}'\n[[certificate]]\nfile = {:?}\nkey = {:?}\n",
            path("node.pem"),
            path("node.key")
        );
        fs::write(&config, fs::read_to_string(&config).unwrap() + &sections).unwrap();
        let mut remote = spawn(&["server", "--config", text(&config)], &path("log"));
        let local = start_dev(&path("local"), &["--admin", "127.0.0.1:0"]);
        remote.wait_for_log("listening s3=");
        ok(&arguments(&path("remote"), "wait --timeout 2m"));
        for cluster in [path("remote"), path("local")] {
            ok(&arguments(&cluster, "key create anna"));
            ok(&arguments(&cluster, "bucket create photos --owner anna"));
        }
        for scope in ["read", "buckets", "all"] {
            let printed = ok(&arguments(&path("remote"), &format!("token create {scope} --scope {scope}")));
            // The whole output, as an editor on Windows saves it.
            fs::write(path(scope), format!("\u{feff}{}", printed.replace('\n', "\r\n"))).unwrap();
        }
        Clusters { remote, local, home, s3_port, url: format!("https://localhost:{admin_port}") }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn run(&self, line: &str) -> Output {
        let mut command = trellis(&Vec::from_iter(line.split(' ')));
        command.current_dir(self.home.path()).env("TRELLIS_DATA", self.path("local")).output().unwrap()
    }

    /// A command line for the remote cluster, with the token of the scope `all`.
    fn line(&self, command: &str) -> String {
        format!("{command} --admin-url {} {OPTIONS}", self.url)
    }

    fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn assert_fails(&self, line: &str, code: i32, expected: &str) {
        let output = self.run(line);
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(code) && error.contains(expected), "{line}: {}: {error}", output.status);
    }

    /// The configuration of the local cluster, and the number of entries in its audit trail.
    fn local_state(&self) -> (String, usize) {
        (self.ok("export --layout"), self.local.log().matches("trellis_node::audit").count())
    }
}

/// Writes the certificate of a new authority, and one that it has issued for `localhost`.
fn issue_certificate(directory: &Path) {
    let mut authority = CertificateParams::default();
    authority.distinguished_name.push(DnType::CommonName, "Test authority");
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new(["localhost".to_owned()]).unwrap().signed_by(&key, &authority).unwrap();
    fs::write(directory.join("ca.pem"), authority.pem()).unwrap();
    fs::write(directory.join("node.pem"), certificate.pem()).unwrap();
    fs::write(directory.join("node.key"), key.serialize_pem()).unwrap();
}

#[test]
fn commands_with_a_url_use_only_the_remote_cluster() {
    let mut clusters = Clusters::start();
    let local_state = clusters.local_state();
    apply_and_export(&clusters);
    other_commands_work(&clusters);
    commands_for_a_node_fail(&clusters);
    mistakes_are_explained(&clusters);
    suggested_purge_reaches_the_same_cluster(&clusters);
    clusters.remote.wait_for_log("actor=\"token all\"");

    let commands = ["bucket delete photos", "wait --timeout 1s"].map(|command| clusters.line(command));
    clusters.remote.signal(rustix::process::Signal::KILL).unwrap();
    clusters.remote.wait_for_exit();
    for line in commands {
        clusters.assert_fails(&line, 1, &format!("the node at {} did not return", clusters.url));
    }
    assert_eq!(clusters.local_state(), local_state);
}

fn apply_and_export(clusters: &Clusters) {
    let file = "[[key]]\nname = 'ben'\nid = 'BEN0123456789'\nsecret_file = 'ben.secret'\n\
                [[bucket]]\nname = 'site'\nowner = 'ben'\naliases = ['www.example.org']\n";
    let secret = "the-secret-of-ben-0123456789";
    fs::write(clusters.path("cluster.toml"), file).unwrap();
    fs::write(clusters.path("ben.secret"), secret).unwrap();
    let apply = clusters.line("apply cluster.toml");
    clusters.assert_fails(&apply.replace("-file all", "-file read"), 1, "scope of the token read");
    clusters.assert_fails(&format!("{apply} --diff"), 2, "");
    clusters.ok(&apply);
    clusters.ok(&format!("{apply} --diff"));
    let ben = Caller::Key { id: "BEN0123456789".to_owned(), secret: secret.to_owned() };
    let s3 = Endpoint::new(&format!("http://127.0.0.1:{}", clusters.s3_port));
    assert_eq!(s3.send(&ben, "PUT /site/index.html", "hello").status, 200);

    let exported = clusters.ok(&clusters.line("export --layout").replace("-file all", "-file read"));
    assert!(exported.contains("www.example.org") && !exported.contains(secret), "{exported}");
    assert_eq!(exported, clusters.ok("export --layout --data remote"));
}

fn other_commands_work(clusters: &Clusters) {
    let status: Value = serde_json::from_str(&clusters.ok(&clusters.line("status --json"))).unwrap();
    assert_eq!(status["id"], json(&arguments(&clusters.path("remote"), "status --json"))["id"]);
    for command in [
        "wait",
        "key create carla",
        "key rotate carla",
        "key disable anna",
        "group create members",
        "policy list",
        "role list",
        "provider list",
        "token list",
        "encryption-key create archive",
        "bucket quota photos --bytes 1GB",
        "bucket show site",
        "node list",
        "layout show",
        "layout history",
        "cluster-secret status",
        "repair scrub",
        "repair lost",
        "worker list",
        "bandwidth show",
        "webhook list",
        "notify list",
        "backup list",
    ] {
        clusters.ok(&clusters.line(command));
    }
    let advice = String::from_utf8(clusters.run(&clusters.line("invite")).stderr).unwrap();
    assert!(advice.contains(&clusters.line("--machines 1")), "{advice}");
    assert!(clusters.ok("key list --data remote").contains("carla"));
}

fn commands_for_a_node_fail(clusters: &Clusters) {
    let exported = clusters.ok("export --layout --data remote");
    let id = json(&arguments(&clusters.path("remote"), "status --json"))["id"].as_str().unwrap().to_owned();
    let file = format!("[[key]]\nname = 'dora'\n[[node]]\nname = '{id}'\nzone = 'barn'\ncapacity = '5GB'\n");
    fs::write(clusters.path("layout.toml"), file).unwrap();
    let layout = "the layout cannot be changed with --admin-url";
    for (command, expected) in [
        ("apply layout.toml", layout),
        (&format!("layout assign {id} --zone barn"), layout),
        (&format!("layout force --lost {id} --epoch 1 --version 2 --yes-lose-data"), layout),
        ("layout apply", layout),
        ("layout revert", layout),
        ("layout adopt", layout),
        ("repair free-retained --yes-lose-data", "run this command on the node"),
        ("repair scrub --wait", "--wait does not work with --admin-url"),
        ("repair replace-folder blocks", "needs the files of a node"),
        ("repair import-blocks local", "run the command on the node"),
        ("salvage", "needs the files of a node"),
        ("export all.toml --secrets", "run `trellis export FILE --secrets` on a node"),
        ("cluster-secret export", "not sent over the network"),
    ] {
        clusters.assert_fails(&clusters.line(command), 1, expected);
    }
    assert!(!clusters.path("all.toml").exists() && !clusters.path("all.secrets").exists());
    assert_eq!(clusters.ok("export --layout --data remote"), exported);
}

fn mistakes_are_explained(clusters: &Clusters) {
    fs::write(clusters.path("unknown"), "trellis.other.0123").unwrap();
    let url = clusters.url.as_str();
    let line = clusters.line("bucket delete photos");
    for (part, mistake, code, expected) in [
        (url, "", 2, "not a valid URL"),
        // This address would reach this machine, but is not one of the loopback interface.
        ("https://localhost", "http://0.0.0.0", 2, "must start with https://"),
        ("localhost", "127.0.0.1", 1, "host name of the certificate"),
        (url, &format!("https://localhost:{}", clusters.s3_port), 1, "names the admin port"),
        ("ca.pem", "node.key", 1, "not a certificate in PEM format"),
        ("ca.pem", "missing.pem", 1, "missing.pem"),
        (" --admin-ca-file ca.pem", "", 1, "--admin-ca-file"),
        (" --admin-token-file all", "", 2, "--admin-token-file"),
        (&format!(" --admin-url {url}"), "", 2, "--admin-url"),
        (&format!("--admin-url {url}"), "--data local", 2, "cannot be used with"),
        ("photos", "photos --data local", 2, "cannot be used with"),
        ("-file all", "-file missing", 1, "cannot read missing"),
        ("-file all", "-file node.key", 1, "does not start with a token"),
        ("-file all", "-file unknown", 1, "the token is unknown"),
    ] {
        clusters.assert_fails(&line.replace(part, mistake), code, expected);
    }
    let authority = fs::read_to_string(clusters.path("ca.pem")).unwrap();
    fs::write(clusters.path("marked.pem"), format!("\u{feff}{}", authority.replace('\n', "\r\n"))).unwrap();
    assert!(clusters.ok(&clusters.line("bucket list").replace("ca.pem", "marked.pem")).contains("www.example.org"));
    let plain = clusters.line("bucket list").replace("https://localhost", "http://127.0.0.1");
    assert!(clusters.ok(&plain).contains("www.example.org"));
}

fn suggested_purge_reaches_the_same_cluster(clusters: &Clusters) {
    let error = String::from_utf8(clusters.run(&clusters.line("bucket delete site")).stderr).unwrap();
    let suggested = error.rsplit('`').nth(1).and_then(|command| command.strip_prefix("trellis ")).unwrap();
    let purge = format!("{suggested} --yes");
    clusters.assert_fails(&purge.replace("-file all", "-file buckets"), 1, "the scope `all`");
    assert_eq!(clusters.ok(&purge), "deleted bucket site and 1 object\n");
}
