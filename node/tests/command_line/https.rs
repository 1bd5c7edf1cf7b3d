//! A node that gets a certificate as the manual describes. `deploy/debian/try` tests port 443 and other machines.

use std::fs;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};

use rcgen::{CertificateParams, KeyPair};

use super::support::{Process, fails, free_ports, ok, spawn, text, trellis};

const MANUAL: &str = include_str!("../../../docs/deploy/tls.md");

struct Node {
    _process: Process,
    home: tempfile::TempDir,
    s3: u16,
    https: u16,
    k2v: u16,
    admin: u16,
}

impl Node {
    /// Runs `trellis up`, appends the manual's snippet to its configuration, and starts the node.
    fn start() -> Node {
        let home = tempfile::tempdir().unwrap();
        let first = free_ports(5);
        let [s3, https, k2v, admin, links] = [0, 1, 2, 3, 4].map(|offset| first + offset);
        let path = |name: &str| home.path().join(name);
        let directory = text(home.path());
        let up = format!(
            "up --prepare --zone home --capacity 1GB --s3 127.0.0.1:{s3} --k2v 127.0.0.1:{k2v} --admin 127.0.0.1:{admin} \
             --links 127.0.0.1:{links} --data"
        );
        ok(&Vec::from_iter(up.split(' ').chain([text(&path("data"))])));
        // Like a real certificate, this one is not valid for the address in `credentials.env`.
        let params = CertificateParams::new(["localhost", "*.web.example.org"].map(str::to_owned));
        let pair = KeyPair::generate().unwrap();
        fs::write(path("fullchain.pem"), params.unwrap().self_signed(&pair).unwrap().pem()).unwrap();
        fs::write(path("privkey.pem"), pair.serialize_pem()).unwrap();

        let snippet = MANUAL.split("```toml\n").nth(1).unwrap().split("```").next().unwrap();
        let snippet = snippet.replace("0.0.0.0:443", &format!("127.0.0.1:{https}"));
        let config = path("trellis.toml");
        let content = fs::read_to_string(&config).unwrap() + &snippet.replace("/etc/trellis", directory);
        fs::write(&config, content).unwrap();
        ok(&["config", "check", text(&config)]);
        let mut process = spawn(&["server", "--config", text(&config)], &path("log"));
        process.wait_until("the node serves its first key", || {
            get_health(s3, "HTTP/1.1\r\nHost: 127.0.0.1").is_some_and(|response| response.contains(" 200 "))
        });
        Node { _process: process, home, s3, https, k2v, admin }
    }
}

/// Sends a plain request. `head` is its version and its headers.
fn get_health(port: u16, head: &str) -> Option<String> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()?;
    let mut response = String::new();
    let request = format!("GET /health {head}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).ok()?;
    stream.read_to_string(&mut response).ok()?;
    Some(response)
}

#[test]
fn backup_keeps_its_endpoints_while_both_s3_ports_serve_tls() {
    let node = Node::start();
    let path = |name: &str| node.home.path().join(name);
    let credentials = fs::read_to_string(path("credentials.env")).unwrap();
    let settings = credentials.lines().map(|line| line.split_once('=').unwrap());
    let settings = settings.map(|(name, value)| format!("{} = {value}\n", name.to_lowercase()));
    let local = String::from_iter(settings).replace("aws_endpoint", "endpoint");
    let mut config = format!("[profile cluster]\n{local}k2v_endpoint_url = http://127.0.0.1:{}\n", node.k2v);
    for (name, port) in [("s3", node.s3), ("https", node.https)] {
        let profile = local.replace(&format!("http://127.0.0.1:{}", node.s3), &format!("https://localhost:{port}"));
        assert_ne!(profile, local);
        config += &format!("[profile {name}]\n{profile}ca_bundle = {}\n", text(&path("fullchain.pem")));
    }
    fs::write(path("backup.conf"), config).unwrap();
    let run = |arguments: &str| {
        let mut command = trellis(&Vec::from_iter(arguments.split(' ')));
        command.current_dir(node.home.path()).env("AWS_CONFIG_FILE", "backup.conf");
        let output = command.env("AWS_SHARED_CREDENTIALS_FILE", "/dev/null").output().unwrap();
        assert!(output.status.success(), "{arguments}: {output:?}");
    };
    let owner = credentials.lines().find_map(|line| line.strip_prefix("AWS_ACCESS_KEY_ID="));
    run(&format!("bucket create photos --data data --owner {}", owner.unwrap()));
    for profile in ["cluster", "s3", "https"] {
        let repository = format!("./{profile}-snapshots --key-file {profile}.key");
        run(&format!("backup init {repository}"));
        run(&format!("backup create {profile} {repository}"));
    }
}

#[test]
fn config_check_warns_if_the_endpoint_in_the_credentials_requires_tls() {
    let node = Node::start();
    let [config, credentials] = ["trellis.toml", "credentials.env"].map(|name| node.home.path().join(name));
    let original = fs::read_to_string(&credentials).unwrap();
    for (host, is_rejected) in [("127.0.0.1", false), ("localhost", false), ("nas.example.org", true)] {
        fs::write(&credentials, original.replace("127.0.0.1", host)).unwrap();
        let output = trellis(&["config", "check", text(&config)]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        let advice = format!("Change it to http://127.0.0.1:{}", node.s3);
        assert_eq!(printed.contains(&advice), is_rejected, "{host}: {printed}");
    }
}

#[test]
fn config_check_warns_if_the_certificate_may_break_the_websites() {
    let node = Node::start();
    let config = node.home.path().join("trellis.toml");
    let original = fs::read_to_string(&config).unwrap();
    for (listen, domain, warning) in [
        ("off", "", None),
        ("0.0.0.0:3902", "web.example.org", None),
        ("0.0.0.0:3902", "example.net", Some("No certificate covers *.example.net")),
        ("0.0.0.0:3902", "", Some("covers the host name of each website")),
        ("127.0.0.1:3902", "web.example.org", Some("from a reverse proxy")),
    ] {
        let website = format!("[website]\nlisten = {listen:?}\ndomain = {domain:?}\n");
        fs::write(&config, original.clone() + &website).unwrap();
        let output = trellis(&["config", "check", text(&config)]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(printed.contains("the website port"), warning.is_some(), "{website}{printed}");
        assert!(printed.contains(warning.unwrap_or_default()), "{website}{printed}");
    }
}

#[test]
fn plain_http_is_rejected_if_the_request_may_come_through_a_proxy() {
    let node = Node::start();
    let is_rejected = |port, head: &str| {
        let response = get_health(port, head).unwrap();
        response.contains(" 400 ") && response.contains("use https://")
    };
    for port in [node.s3, node.https, node.k2v, node.admin] {
        for host in ["127.0.0.1:3900", "[::1]:3900", "[::1]", "localhost", "photos.LocalHost:9000"] {
            assert!(!is_rejected(port, &format!("HTTP/1.1\r\nHost: {host}")), "{host}");
        }
        for head in [
            "HTTP/1.1",
            "HTTP/1.1\r\nHost: s3.example.org",
            "HTTP/1.1\r\nHost: localhost.example.org:3900",
            "HTTP/1.1\r\nHost: 192.0.2.1:3900",
            "HTTP/1.0\r\nHost: 127.0.0.1:3900",
        ] {
            assert!(is_rejected(port, head), "{head}");
        }
        for header in ["X-Forwarded-For", "X-Forwarded-Proto", "X-Forwarded-Host", "X-Real-IP", "Forwarded", "Via"] {
            assert!(is_rejected(port, &format!("HTTP/1.1\r\nHost: 127.0.0.1\r\n{header}: a")), "{header}");
        }
    }

    // A proxy reuses its connection, so every request is checked.
    let head = "HTTP/1.1\r\nHost: localhost\r\n\r\nGET /health HTTP/1.1\r\nHost: s3.example.org";
    let responses = get_health(node.s3, head).unwrap();
    assert!(responses.contains(" 200 ") && responses.contains("use https://"), "{responses}");
}

#[test]
fn https_listener_needs_a_certificate_and_its_own_address() {
    let home = tempfile::tempdir().unwrap();
    let data = home.path().join("data");
    let config = home.path().join("trellis.toml");
    ok(&["up", "--prepare", "--zone", "home", "--address", "127.0.0.1", "--data", text(&data)]);
    let mut content = fs::read_to_string(&config).unwrap();
    for (addition, problem) in [
        ("[https]\nlisten = \"127.0.0.1:3900\"\n", "requires a [[certificate]]"),
        ("[[certificate]]\nfile = \"a\"\nkey = \"b\"\n", "also the address of s3.listen"),
    ] {
        content += addition;
        fs::write(&config, &content).unwrap();
        let error = fails(1, &["config", "check", text(&config)]);
        assert!(error.contains("https.listen") && error.contains(problem), "{error}");
    }
}
