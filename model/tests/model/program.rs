//! The `trellis-model` binary, and the saved scenarios.
//!
//! The crate documentation of [`trellis_model`] defines claims, sizes, worlds and mutants. A failure's `counterexample`
//! is its counterexample.

use std::collections::HashSet;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;
use std::{fs, mem, thread};

use trellis_model::claim::Counterexample;
use trellis_model::claim::transcript::{ReplayError, for_nodes};
use trellis_model::claim::{self, Claim};
use trellis_model::program;
use trellis_model::search::check::{Engine, Search};
use trellis_model::workbench::trial;
use trellis_model::worlds::rows::{Action, Verdict};

use super::{model_command, run, scenario};

#[test]
fn a_claim_is_checked_and_listed() {
    let listed = run(&["list"]);
    let text = String::from_utf8_lossy(&listed.stdout);
    assert!(listed.status.success() && text.contains("C12: "));
    assert!(text.contains("2000 biased random walks, 1 s"), "{text}");
    let checked = run(&["check", "C1", "--size", "W|R (strict)"]);
    assert!(checked.status.success());
    assert!(String::from_utf8_lossy(&checked.stdout).contains("holds  W|R (strict)"));
    assert!(!run(&["check", "C99"]).status.success());
}

#[test]
fn check_skips_sizes_above_a_limit_and_those_never_completed() {
    let checked = run(&["check", "C1", "--skip-above", "128"]);
    let text = String::from_utf8_lossy(&checked.stdout);
    assert!(checked.status.success() && text.matches("holds ").count() == 1, "{text}");
    for (limit, is_walked) in [("149999", false), ("150000", true)] {
        let walked = run(&["check", "C5", "--size", "two retries, walks", "--skip-above", limit]);
        assert_eq!(walked.status.success(), is_walked, "3,000 walks within {limit} states");
    }
    // No large size of this claim has ever been completed.
    let skipped = run(&["check", "Q1", "--size", "large", "--skip-above", "999999999"]);
    let text = String::from_utf8_lossy(&skipped.stderr);
    assert!(!skipped.status.success() && text.contains("skips every"), "{text}");
}

#[test]
fn known_violation_is_printed_and_passes() {
    let checked = run(&["check", "quorums", "--size", "reads follow reads"]);
    assert!(checked.status.success());
    let text = String::from_utf8_lossy(&checked.stdout);
    let new = text.find("#1 returns: found #0's");
    let old = text.find("#2 returns: found nothing");
    assert!(text.contains("violated, as expected") && new.is_some() && new < old, "{text}");
}

#[test]
fn depth_first_failure_is_printed_with_a_short_counterexample() {
    let mut claim = claim::find("quorums").expect("the claim exists");
    claim.sizes.retain(|size| size.verdict() == trial::Verdict::Broken);
    claim.sizes.truncate(1);
    let steps = |claim: &Claim| {
        let mut out = Vec::new();
        program::check(&mut out, claim, |_| true, Engine::Stateright, None).unwrap();
        let text = String::from_utf8(out).expect("the output is UTF-8");
        let numbered = text.lines().filter_map(|line| line.split_once(". "));
        numbered.filter(|(number, _)| number.trim().parse::<u8>().is_ok()).count()
    };
    let shortest = steps(&claim);
    claim.sizes[0].search = Search::Exhaustive;
    let failure = claim.sizes[0].search().failure.expect("the size is known to be violated");
    assert!(matches!(failure.counterexample, Counterexample::Bench(steps_found) if steps_found.len() > shortest));
    assert_eq!(steps(&claim), shortest);
}

#[test]
fn a_mutant_is_caught_saved_and_replayed() {
    let file = std::env::temp_dir().join(format!("trellis-model-{}.json", std::process::id()));
    let name = file.to_str().unwrap();
    let caught = run(&["mutants", "no-write-back", "--save", name]);
    assert!(caught.status.success());
    assert!(String::from_utf8_lossy(&caught.stdout).ends_with("1 of 1 caught\n"));
    let replayed = run(&["replay", name]);
    fs::remove_file(&file).unwrap();
    assert!(replayed.status.success());
    assert!(String::from_utf8_lossy(&replayed.stdout).contains("older version than one before it"));
    assert!(!run(&["mutants", "no-such-mutant"]).status.success());
}

#[test]
fn block_counterexample_is_saved_replayed_and_drawn() {
    let file = std::env::temp_dir().join(format!("trellis-model-blocks-{}.json", std::process::id()));
    let name = file.to_str().unwrap();
    let drawing = file.with_extension("svg");
    let caught = run(&["mutants", "data-before-reference", "--save", name]);
    let replayed = run(&["replay", name, "--svg", drawing.to_str().unwrap()]);
    let svg = fs::read_to_string(&drawing).unwrap();
    fs::remove_file(&file).unwrap();
    fs::remove_file(&drawing).unwrap();
    assert!(caught.status.success() && replayed.status.success());
    let text = String::from_utf8_lossy(&replayed.stdout);
    for expected in [
        "client 0 to A: store a reference of v0 and the data",
        "crashes after its first step, with references: none; data: verified",
        "initial state\nnode | object ",
        "(A has replied, B handled it, C has not handled it)",
        "violated invariant: no data without a reference or a mark",
    ] {
        assert!(text.contains(expected), "no {expected} in {text}");
    }
    assert!(svg.contains("client 0 (put v0)") && svg.contains(">references<"));
}

#[test]
fn workbench_counterexample_is_saved_replayed_and_drawn() {
    let directory = std::env::temp_dir().join(format!("trellis-model-bench-{}", std::process::id()));
    fs::create_dir_all(&directory).unwrap();
    let file = |name: &str| directory.join(name).to_str().unwrap().to_owned();
    let saved = file("scenario.json");
    let svg = file("scenario.svg");
    let mermaid = file("scenario.mmd");
    let caught = run(&["mutants", "chain-head-answers", "--save", &saved]);
    let replayed = run(&["replay", &saved, "--svg", &svg, "--mermaid", &mermaid]);
    let [svg, mermaid] = [svg, mermaid].map(|path| fs::read_to_string(path).unwrap_or_default());
    let checked = run(&["check", "quorums", "--size", "reads follow reads", "--save", &saved]);
    let replayed_again = run(&["replay", &saved]);
    fs::remove_dir_all(&directory).unwrap();
    assert!(caught.status.success() && replayed.status.success());
    let text = String::from_utf8_lossy(&replayed.stdout);
    for expected in [
        "#0 starts to write; #0 to node 0: request write by #0",
        "\nnode | value   | log | membership",
        "linearizable: broken",
    ] {
        assert!(text.contains(expected), "no {expected} in {text}");
    }
    assert!(svg.contains("client 0 (#0 write)") && svg.contains(">log<"), "{svg}");
    for expected in [
        "    participant node2 as node 2\n",
        "    client0->>node0: 1. #35;0 starts to write: request write by #35;0\n",
        "    node0-->>client0: response wrote\n    Note over client0: #35;0 returns: done\n",
        "    Note over client0,node2: broken, violated: linearizable\n",
    ] {
        assert!(mermaid.contains(expected), "no {expected} in {mermaid}");
    }
    assert!(checked.status.success() && replayed_again.status.success());
    assert!(String::from_utf8_lossy(&replayed_again.stdout).contains("reads follow reads: broken"));
}

#[test]
fn counterexample_of_every_kind_of_world_is_saved_replayed_and_drawn() {
    let directory = std::env::temp_dir().join(format!("trellis-model-worlds-{}", std::process::id()));
    fs::create_dir_all(&directory).unwrap();
    let file = |name: &str| directory.join(name).to_str().unwrap().to_owned();
    let saved = file("scenario.json");
    let svg = file("scenario.svg");
    let mermaid = file("scenario.mmd");
    let mut kinds = HashSet::new();
    for mutant in claim::all().into_iter().flat_map(|claim| claim.mutants) {
        if !kinds.insert(mem::discriminant(&mutant.size.subject(None))) {
            continue;
        }
        let caught = run(&["mutants", mutant.name, "--save", &saved]);
        let replayed = run(&["replay", &saved, "--svg", &svg, "--mermaid", &mermaid]);
        let text = String::from_utf8_lossy(&replayed.stdout);
        assert!(caught.status.success() && replayed.status.success(), "{}", mutant.name);
        assert!(text.contains("\nviolated: "), "{}: {text}", mutant.name);
        let [svg, mermaid] = [&svg, &mermaid].map(|path| fs::read_to_string(path).unwrap());
        assert!(svg.contains(">1. ") && svg.contains("violated:"), "{}: {svg}", mutant.name);
        assert!(mermaid.contains(": 1. "), "{}: {mermaid}", mutant.name);
    }
    fs::remove_dir_all(&directory).unwrap();
}

#[test]
fn workbench_scenario_is_rejected_for_nodes() {
    let empty = |claim: &str, world: &str| {
        let saved = format!("{{\"claim\": \"{claim}\", \"world\": \"{world}\", \"start\": 0, \"steps\": []}}");
        for_nodes(saved.as_bytes())
    };
    let error = empty("chain", "chain-head-answers").unwrap_err().to_string();
    assert!(error.contains("uses a workbench protocol"), "{error}");
    let error = empty("V5", "lock-uses-latest-clock").unwrap_err().to_string();
    assert!(error.contains("only scenarios of rows and blocks"), "{error}");
    let error = empty("C10", "relay-counted-as-vote").unwrap_err().to_string();
    assert!(error.contains("cannot be made to relay"), "{error}");
    let (title, block_scenario) = empty("C10", "data-before-reference").unwrap();
    assert_eq!((title.as_str(), block_scenario.block.is_some()), ("C10 data-before-reference", true));
}

#[test]
fn invalid_arguments_fail_with_a_message() {
    for (arguments, expected) in [
        (&["check", "all", "--size", "typo"][..], "`small`, `large`"),
        (&["check", "typo"], "expected one of C1, C2"),
        (&["mutants", "typo"], "no-write-back"),
        (&["compare", "--delays", "typo.json"], "typo.json: "),
        (&["explore", "C1", "--address", "typo"], "typo: "),
        (&["replay", "Cargo.toml"], "Cargo.toml: not a scenario"),
    ] {
        let output = run(arguments);
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && text.contains(expected), "{arguments:?}: {text}");
    }
}

#[test]
fn bucket_deletion_loses_an_object_only_if_suspects_are_read_again() {
    let walk = scenario("suspects-read-again.json").replay().unwrap();
    assert_eq!(walk.verdict, Verdict::NotLinearizable);
    let mut sound = scenario("suspects-read-again.json");
    sound.world = "W|DROP (strict, clocks in order)".to_owned();
    let replayed = sound.replay();
    assert!(replayed.is_err() || replayed.is_ok_and(|walk| walk.verdict == Verdict::ResponsesValid));
}

#[test]
fn bucket_gate_cannot_be_reopened_after_a_new_replica_settles_it() {
    let walk = scenario("gate-settled.json").replay().unwrap();
    let last = walk.text.lines().rev().find(|line| line.contains("write gate Open"));
    assert!(last.is_some_and(|line| line.contains("rejected for") && line.contains("returns: no result")));
    let mut sound = scenario("gate-settled.json");
    sound.world = "W|DROP (AB, then BC)".to_owned();
    assert!(matches!(sound.replay(), Err(ReplayError::Impossible(_))));
}

/// The retirement of the oldest layout allows a new layout to be elected. The only node that knew of the retirement
/// then loses that knowledge in a crash, so the oldest layout appears active again. A node that is in both layouts has
/// dropped its rows by then. Results stay valid, because the replicas of the layout in between have the rows.
#[test]
fn retirement_lost_in_a_crash_leaves_results_valid() {
    let walk = scenario("forgotten-retirement.json").replay().unwrap();
    assert_eq!(walk.verdict, Verdict::ResponsesValid);
    assert!(walk.text.contains("A now holds nothing; A is in layouts 1..3"), "{}", walk.text);
}

#[test]
fn purge_scenarios_are_violations_only_with_their_flaws() {
    for (name, size) in [
        ("forgets-while-pulling.json", "W;DEL;R (A, then A again)"),
        ("forgotten-taken-for-never.json", "INM|R;DEL;R (strict, clocks in order)"),
        ("newer-taken-for-tombstone.json", "W;DEL;IM|W (strict, object present)"),
        ("floor-is-a-report.json", "W;DEL;R (AB, then ABC, other rows too)"),
        ("base-ignores-floor.json", "INM|R;DEL;INM (strict, clocks in order)"),
    ] {
        let walk = scenario(name).replay().unwrap();
        assert_eq!(walk.verdict, Verdict::NotLinearizable, "{name}");
        let mut sound = scenario(name);
        sound.world = size.to_owned();
        let replayed = sound.replay();
        let is_valid = match replayed {
            Ok(walk) => walk.verdict == Verdict::ResponsesValid,
            Err(error) => matches!(error, ReplayError::Impossible(_)),
        };
        assert!(is_valid, "{name}");
    }
}

#[test]
fn impossible_step_fails_the_replay() {
    let mut forged = scenario("suspects-read-again.json");
    forged.steps.insert(0, Action::Crash { column: 2 });
    assert_eq!(forged.replay().map(|walk| walk.verdict), Err(ReplayError::Impossible(0)));
}

#[test]
fn directory_is_replayed_as_traces() {
    let directory = std::env::temp_dir().join(format!("trellis-model-traces-{}", std::process::id()));
    fs::create_dir_all(&directory).unwrap();
    let empty = run(&["replay", directory.to_str().unwrap()]);
    fs::write(directory.join("0-1.trace"), "no trace").unwrap();
    let malformed = run(&["replay", directory.to_str().unwrap()]);
    fs::remove_dir_all(&directory).unwrap();
    assert!(!empty.status.success() && !malformed.status.success());
    assert!(String::from_utf8_lossy(&empty.stdout).contains("nothing to check"));
    assert!(String::from_utf8_lossy(&malformed.stdout).contains("0-1.trace, record 0"));
}

#[test]
fn comparison_page_matches_the_output_of_compare() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/design/protocol-comparison.md");
    let page = fs::read_to_string(file).expect("the documentation page exists");
    let (_, rest) = page.split_once("<!-- compare -->\n").expect("the page has the opening marker");
    let (tables, _) = rest.split_once("<!-- /compare -->\n").expect("the page has the closing marker");
    let compared = run(&["compare"]);
    assert!(compared.status.success());
    let printed = String::from_utf8_lossy(&compared.stdout);
    assert!(tables.contains("| trellis |"), "the page has the table of costs");
    assert!(printed.contains(tables.trim()), "paste the costs that `cargo model compare` prints between the markers");
}

#[test]
fn compare_accepts_the_documented_zones_example() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/design/protocol-comparison.md");
    let page = fs::read_to_string(file).expect("the documentation page exists");
    let (_, rest) = page.split_once("```json\n").expect("the page has a JSON example");
    let (zones, _) = rest.split_once("```").expect("the example ends");
    let file = std::env::temp_dir().join(format!("trellis-model-zones-{}.json", std::process::id()));
    fs::write(&file, zones).unwrap();
    let compared = run(&["compare", "--delays", file.to_str().unwrap()]);
    fs::remove_file(&file).unwrap();
    assert!(compared.status.success());
    let printed = String::from_utf8_lossy(&compared.stdout);
    for expected in [
        "| protocol | write from Frankfurt | from Dublin | from Ohio | from Lima | read from Frankfurt |",
        // A write passes through Dublin, Frankfurt and Ohio, and a read goes to Ohio. Both return to the client.
        "| chain | 118.0 | 99.3 | 99.3 | 195.0 | 98.0 | 80.0 | 0.6 | 106.0 |",
        "Nodes: 0 in Dublin, 1 in Frankfurt, 2 in Ohio.",
    ] {
        assert!(printed.contains(expected), "no {expected} in {printed}");
    }
}

/// An explorer process, which is killed on drop.
struct Explorer(Child, SocketAddr);

impl Explorer {
    /// Starts an explorer. If another process takes the port first, the explorer exits and a different port is tried.
    fn start(claim: &str) -> Self {
        let wait_until_listening = |explorer: &mut Self| {
            while explorer.get("/").is_err() {
                if explorer.0.try_wait().expect("the child process can be polled").is_some() {
                    return false;
                }
                thread::sleep(Duration::from_millis(10));
            }
            true
        };
        let mut started = (0..10).map(|_| Explorer::try_start(claim));
        started
            .find_map(|mut explorer| wait_until_listening(&mut explorer).then_some(explorer))
            .expect("the explorer listens")
    }

    fn try_start(claim: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("there is a free port");
        let address = listener.local_addr().expect("the listener has an address");
        drop(listener);
        let mut command = model_command();
        command.args(["explore", claim, "--address", &address.to_string()]);
        Explorer(command.stdout(Stdio::null()).spawn().expect("the binary starts"), address)
    }

    fn get(&self, path: &str) -> io::Result<String> {
        let mut stream = TcpStream::connect(self.1)?;
        write!(stream, "GET {path} HTTP/1.0\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    }
}

impl Drop for Explorer {
    fn drop(&mut self) {
        // It is not an error if the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn explorer_serves_diagrams_for_rows_and_workbench() {
    let rows = Explorer::start("C1").get("/.states/").unwrap();
    assert!(rows.contains("200 OK") && rows.contains("<svg"), "{rows}");
    let chain = Explorer::start("chain").get("/.states/0").unwrap();
    for expected in ["<svg", "#0: queued", "#0 starts to write: request write by #0"] {
        assert!(chain.contains(expected), "no {expected} in {chain}");
    }
}

#[test]
fn explorer_shows_short_states_and_named_steps_on_a_white_diagram() {
    for (claim, expected_step) in [
        ("V1", "to replica A: #1 "),
        ("K1", "to replica A: #0 "),
        ("S1", "#0 starts with map 0"),
        ("fence-not-adopted", "#0 starts with map 0"),
    ] {
        let response = Explorer::start(claim).get("/.states/0").unwrap();
        assert!(response.contains(expected_step), "{claim}: {response}");
        assert!(response.contains(r##"height=\"100%\" fill=\"#fff\""##), "{claim}: {response}");
        let states = response.split("\"state\":\"").skip(1);
        let lines = states.map(|rest| rest.split('"').next().unwrap().matches("\\n").count());
        assert!(lines.max().is_some_and(|lines| (3..15).contains(&lines)), "{claim}: {response}");
    }
}
