//! `trellis dev -- COMMAND`, and `trellis dev` on a small disk.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use rustix::process::Signal;

use super::support::{Process, text};

const BINARY: &str = env!("CARGO_BIN_EXE_trellis");

/// Defines `s3 PATH [CURL-ARGUMENT...]`, which sends a request with the variables of the command.
const S3_FUNCTION: &str = r#"s3() {
    path=$1; shift
    curl -fsS --noproxy '*' --aws-sigv4 "aws:amz:$AWS_REGION:s3" -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" \
        -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "$@" "$AWS_ENDPOINT_URL/$path"
}"#;

/// A directory that is the home, the working directory and, in `tmp`, the temporary directory of the commands.
struct Fixture(tempfile::TempDir);

impl Fixture {
    fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        fs::create_dir(home.path().join("tmp")).unwrap();
        Fixture(home)
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    /// A command with none of the test's own variables except `PATH`.
    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env_clear().current_dir(self.path());
        command.env("PATH", std::env::var_os("PATH").unwrap());
        command.env("HOME", self.path()).env("TMPDIR", self.path().join("tmp"));
        command.env("BINARY", BINARY).env("TRELLIS_BUCKETS", "media");
        command
    }

    /// `trellis dev OPTIONS -- sh -ec SCRIPT`
    fn dev(&self, options: &[&str], script: &str) -> Command {
        let mut command = self.command(BINARY);
        command.arg("dev").args(options);
        command.args(["--", "sh", "-ec", &format!("{S3_FUNCTION}\n{script}")]);
        command
    }

    /// Runs a script for which `tmp` is a tmpfs of 64 MiB.
    fn on_small_disk(&self, script: &str) -> Command {
        let mut command = self.command("unshare");
        let script = format!("mount -t tmpfs -o size=64m test tmp\n{script}");
        command.args(["--map-root-user", "--mount", "sh", "-ec", &script]);
        command
    }

    #[track_caller]
    fn assert_cleaned_up(&self) {
        let left: Vec<_> = fs::read_dir(self.path().join("tmp")).unwrap().collect();
        assert!(left.is_empty(), "{left:?}");
        assert!(!self.path().join(".local").exists());
    }
}

/// The exit code, the standard output and the standard error.
fn run(command: &mut Command) -> (Option<i32>, String, String) {
    let Output { status, stdout, stderr } = command.output().unwrap();
    let to_text = |bytes| String::from_utf8(bytes).unwrap();
    (status.code(), to_text(stdout), to_text(stderr))
}

#[test]
fn command_keeps_its_streams_and_its_exit_status() {
    let fixture = Fixture::new();
    let input = fixture.path().join("input");
    fs::write(&input, "content").unwrap();
    let script = "s3 media/a -X PUT --data-binary @-; s3 media/a; echo problem >&2; exit 7";
    let mut command = fixture.dev(&["--nodes", "3"], script);
    let result = run(command.stdin(fs::File::open(&input).unwrap()));
    assert_eq!(result, (Some(7), "content".to_owned(), "problem\n".to_owned()));
    assert_eq!(run(&mut fixture.dev(&[], "true")), (Some(0), String::new(), String::new()));
    assert_eq!(run(&mut fixture.dev(&[], "kill -KILL $$")).0, Some(137));
    for (program, expected) in [("./missing", 127), ("./input", 126)] {
        let (code, _, errors) = run(fixture.command(BINARY).args(["dev", "--", program]));
        assert_eq!(code, Some(expected), "{errors}");
        assert!(errors.contains(&format!("cannot run {program}")), "{errors}");
    }
    for argument in ["true", "--"] {
        let mut command = fixture.command(BINARY);
        command.args(["dev", "--s3", "127.0.0.1:0", argument]);
        let mut process = Process::spawn(&mut command, &fixture.path().join("log"));
        assert_eq!(process.wait_for_exit().code(), Some(2), "{argument}");
    }
    fixture.assert_cleaned_up();
}

#[test]
fn command_sees_only_the_fresh_store() {
    let fixture = Fixture::new();
    let real_data = fixture.path().join("real");
    let mut command = fixture.dev(&[], r#""$BINARY" bucket list | grep -q media; env"#);
    command.envs([
        ("AWS_PROFILE", "production"),
        ("AWS_SESSION_TOKEN", "real"),
        ("AWS_ACCESS_KEY_ID", "real"),
        ("AWS_ENDPOINT_URL_S3", "real"),
        ("AWS_CONFIG_FILE", "real"),
        ("TRELLIS_CONFIG", "real.toml"),
        ("TRELLIS_DATA", text(&real_data)),
        ("TRELLIS_DATA_DIR", text(&real_data)),
        ("TRELLIS_ACCESS_KEY_ID", "chosen"),
        ("TRELLIS_SECRET_ACCESS_KEY", "a secret with 'quotes' #1"),
        ("OTHER", "kept"),
        ("NO_PROXY", "intranet"),
    ]);
    let (code, output, errors) = run(&mut command);
    assert_eq!(code, Some(0), "{errors}");
    let mut variables: BTreeMap<&str, &str> = output.lines().filter_map(|line| line.split_once('=')).collect();
    assert_eq!(variables["OTHER"], "kept");
    assert_eq!([variables["no_proxy"], variables["NO_PROXY"]], ["intranet,127.0.0.1"; 2]);
    assert!(Path::new(variables["TRELLIS_DATA"]).starts_with(fixture.path().join("tmp")));
    assert!(!variables.contains_key("TRELLIS_CONFIG") && !variables.contains_key("TRELLIS_DATA_DIR"));
    let endpoint = variables.remove("AWS_ENDPOINT_URL").unwrap();
    assert!(endpoint.starts_with("http://127.0.0.1:"), "{endpoint}");
    variables.retain(|name, _| name.starts_with("AWS_"));
    let expected = [
        ("AWS_ACCESS_KEY_ID", "chosen"),
        ("AWS_CONFIG_FILE", "/dev/null"),
        ("AWS_DEFAULT_REGION", "us-east-1"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_REGION", "us-east-1"),
        ("AWS_SECRET_ACCESS_KEY", "a secret with 'quotes' #1"),
        ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
    ];
    assert_eq!(variables, BTreeMap::from(expected));
    assert!(!real_data.exists());
    fixture.assert_cleaned_up();
}

#[test]
fn concurrent_runs_have_separate_stores() {
    let fixture = Fixture::new();
    let script = r#"s3 media/outer -X PUT -d 1
        "$BINARY" dev -- sh -c '"$BINARY" bucket create inner --owner dev'
        s3 ''"#;
    let (code, output, errors) = run(&mut fixture.dev(&[], script));
    assert_eq!(code, Some(0), "{errors}");
    assert!(output.contains("<Name>media<") && !output.contains("<Name>inner<"), "{output}");
    fixture.assert_cleaned_up();
}

#[test]
fn directory_that_an_option_names_is_kept() {
    let fixture = Fixture::new();
    let options = ["--data", "kept", "--tls"];
    let (code, _, errors) = run(&mut fixture.dev(&options, r#"s3 media/a --cacert "$AWS_CA_BUNDLE" -X PUT -d old"#));
    assert_eq!(code, Some(0), "{errors}");
    let (_, output, errors) = run(&mut fixture.dev(&options, r#"s3 media/a --cacert "$AWS_CA_BUNDLE""#));
    assert_eq!(output, "old", "{errors}");
}

#[test]
fn signals_reach_the_command_while_the_store_still_serves() {
    for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
        let fixture = Fixture::new();
        let script = format!(
            "{S3_FUNCTION}\ntrap 's3 media/a -X PUT -d 1; exit 9' {}; echo started; while :; do sleep 0.1; done",
            signal.as_raw()
        );
        // The tests may have inherited ignored signals.
        let mut command = fixture.command("env");
        command.args(["--default-signal", BINARY, "dev", "--", "sh", "-ec", &script]);
        let mut process = Process::spawn(&mut command, &fixture.path().join("log"));
        process.wait_for_log("started");
        assert_eq!(process.stop_by(signal).code(), Some(9), "{signal:?}");
        fixture.assert_cleaned_up();
    }
}

#[test]
fn trellis_dies_of_sigint_only_if_the_command_has() {
    let fixture = Fixture::new();
    for (script, signal, code) in [("kill -INT $$", Some(Signal::INT.as_raw()), None), ("exit 130", None, Some(130))] {
        let mut command = fixture.command("env");
        command.args(["--default-signal", BINARY, "dev", "--", "sh", "-c", script]);
        let status = command.status().unwrap();
        assert_eq!((status.signal(), status.code()), (signal, code));
        fixture.assert_cleaned_up();
    }
}

#[test]
fn signal_that_the_caller_ignores_stays_ignored() {
    let fixture = Fixture::new();
    let mut command = fixture.command("nohup");
    command.args([BINARY, "dev", "--", "sh", "-c", "kill -HUP $PPID $$; exit 5"]);
    assert_eq!(run(&mut command).0, Some(5));
}

#[test]
fn ctrl_c_reaches_the_command_once_and_the_store_outlives_it() {
    let fixture = Fixture::new();
    // Trellis handles signals in order, so a forwarded SIGINT would arrive before the forwarded SIGTERM.
    let script = format!(
        r#"{S3_FUNCTION}
        trap 'echo interrupted; kill -TERM $PPID' INT
        trap 's3 media/a -X PUT -d 1 && exit 9' TERM
        test -t 0 && test -t 1 && echo started
        while :; do sleep 0.1; done"#
    );
    fs::write(fixture.path().join("command"), script).unwrap();
    let mut command = fixture.command("script");
    let line = r#"exec env --default-signal "$BINARY" dev -- sh command"#;
    command.args(["--quiet", "--return", "--command", line, "/dev/null"]);
    let mut terminal = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut screen = BufReader::new(terminal.stdout.take().unwrap());
    let mut output = String::new();
    screen.read_line(&mut output).unwrap();
    terminal.stdin.as_mut().unwrap().write_all(b"\x03").unwrap();
    screen.read_to_string(&mut output).unwrap();
    assert_eq!(terminal.wait().unwrap().code(), Some(9), "{output}");
    assert!(output.starts_with("started"), "{output}");
    assert_eq!(output.matches("interrupted").count(), 1, "{output}");
    fixture.assert_cleaned_up();
}

#[test]
fn objects_are_stored_on_a_tmpfs_of_64_mib() {
    let fixture = Fixture::new();
    let script = format!("{S3_FUNCTION}\ns3 media/a -T object; s3 media/a | cmp - object");
    fs::write(fixture.path().join("command"), script).unwrap();
    let script = r#"head -c 8M /dev/urandom >object
        for nodes in 1 3; do "$BINARY" dev --nodes $nodes -- sh -e command; done"#;
    let (code, _, errors) = run(&mut fixture.on_small_disk(script));
    assert_eq!(code, Some(0), "{errors}");
}

#[test]
fn store_without_space_for_an_object_is_never_ready() {
    const FILL: &str = "fallocate -l 50M tmp/other";
    const CREATE: &str = r#""$BINARY" dev --data tmp/data -- true"#;
    const SERVE: &str = r#"exec "$BINARY" dev --data tmp/data --s3 127.0.0.1:0"#;
    let fixture = Fixture::new();
    for script in [
        format!(r#"{FILL}; "$BINARY" dev -- echo started"#),
        format!("{FILL}; {SERVE}"),
        format!("{CREATE}; {FILL}; {SERVE} -- echo started"),
    ] {
        let (code, output, errors) = run(&mut fixture.on_small_disk(&script));
        assert_eq!((code, output.as_str()), (Some(1), ""), "{script}: {errors}");
        assert!(errors.contains("storing objects needs 17 MiB"), "{script}: {errors}");
    }

    // An existing store still starts, so that its objects can be read and deleted.
    let mut command = fixture.on_small_disk(&format!("{CREATE}; {FILL}; {SERVE}"));
    let mut process = Process::spawn(&mut command, &fixture.path().join("log"));
    process.wait_for_log("Press Ctrl-C");
    let log = process.log();
    assert!(log.contains("cannot store objects") && !log.contains("is ready"), "{log}");
}
