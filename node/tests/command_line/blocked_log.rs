//! A node whose standard error is not being read.

use std::io::{BufRead as _, BufReader};

use rustix::process::Signal;

use crate::support::{Process, get, text, trellis};

#[test]
fn node_keeps_serving_and_later_reports_the_dropped_lines() {
    let directory = tempfile::tempdir().unwrap();
    let (reader, writer) = std::io::pipe().unwrap();
    let data = directory.path();
    let mut command = trellis(&["dev", "--s3", "127.0.0.1:0", "--data", text(data)]);
    command.args(["--log", "warn,trellis_s3api=debug,trellis_node::cli=info"]);
    let log = data.join("dev.log");
    let mut node = Process::try_spawn(&mut command, &log, Some(writer.into())).unwrap();
    drop(command);
    node.wait_for_log("is ready");
    let endpoint = std::fs::read_to_string(data.join("endpoints.txt")).unwrap();

    // Each rejection is logged with its path.
    let path = format!("/bucket/{}", "k".repeat(40_000));
    for _ in 0..100 {
        let (status, _) = get(endpoint.trim(), &path).unwrap();
        assert!((400..500).contains(&status), "{status}");
    }
    let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.contains("log lines were dropped")));
    assert_eq!(node.stop_by(Signal::TERM).code(), Some(0));
    assert!(lines.any(|line| line.contains("shutting down")));
}
