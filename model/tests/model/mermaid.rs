//! Scenarios as sequence diagrams.
//!
//! The crate documentation of [`trellis_model`] defines claims, sizes, worlds and mutants. A failure's `counterexample`
//! is its counterexample.

use std::collections::BTreeSet;
use std::fs;

use trellis_model::claim::transcript::Scenario;
use trellis_model::claim::{self, Mutant};
use trellis_model::worlds::rows::search::search;
use trellis_model::worlds::rows::{Action, Fusion};

use super::{run, scenario, scenario_path};

const SUSPECTS_PREFIX: &str = "sequenceDiagram
    title C12 suspects-read-again
    participant client0 as client 0 (#35;0 write)
    participant client1 as client 1 (#35;1 delete the bucket)
    participant A as replica A
    participant B as replica B
    participant C as replica C
    client0->>A: 1. #35;0 starts to write: write #35;0's @100.1
    A-->>client0: to #35;0: accepted
    client1->>B: 2. #35;1 starts to delete the bucket: prepare 200.2 (row 2)
    B-->>client1: to #35;1: promised, holds nothing
";

const GATE_PREFIX: &str = "sequenceDiagram
    title C12 gate-settled
    participant client0 as client 0 (#35;0 write)
    participant client1 as client 1 (#35;1 delete the bucket)
    participant A as replica A
    participant B as replica B (#35;2 sync)
    participant C as replica C (#35;3 sync)
    client0->>B: 1. #35;0 starts to write: write #35;0's @100.1
    B-->>client0: to #35;0: accepted
";

fn render(scenario: &Scenario) -> String {
    scenario.replay().expect("the scenario replays").diagram.to_string()
}

/// Splits an event line of a diagram into its participants, its arrow and its text.
fn parse_event(line: &str) -> (Vec<&str>, Option<&str>, &str) {
    let (head, text) = line.trim_start().split_once(": ").expect("every event has a text");
    if let Some(over) = head.strip_prefix("Note over ") {
        return (over.split(',').collect(), None, text);
    }
    let arrow = ["-->>", "->>", "--x"].into_iter().find(|arrow| head.contains(arrow));
    let arrow = arrow.expect("every event is a note or a message");
    let (from, to) = head.split_once(arrow).expect("the line contains the arrow");
    (vec![from, to], Some(arrow), text)
}

/// Returns whether every `#` and `;` is part of an entity, and no other character is special to Mermaid.
fn is_escaped(text: &str) -> bool {
    let mut fragments = text.split('#');
    let is_plain = |text: &str| !text.contains([';', '%', '$', '&', '<', '>', '"', '\\']);
    let is_entity = |fragment: &str| {
        let (code, rest) = fragment.split_once(';').unwrap_or(("", fragment));
        code.parse::<u32>().is_ok() && is_plain(rest)
    };
    fragments.next().is_some_and(is_plain) && fragments.all(is_entity)
}

/// Asserts that a diagram is escaped and declares exactly the participants that it uses. Returns its arrows in order.
fn assert_well_formed(diagram: &str) -> Vec<&str> {
    let mut lines = diagram.lines();
    assert_eq!(lines.next(), Some("sequenceDiagram"));
    let title = lines.next().and_then(|line| line.strip_prefix("    title "));
    assert!(title.is_some_and(is_escaped), "{title:?}");
    let mut declared = BTreeSet::new();
    let mut used = BTreeSet::new();
    let mut arrows = Vec::new();
    for line in lines {
        if let Some(participant) = line.strip_prefix("    participant ") {
            let (id, name) = participant.split_once(" as ").expect("the participant has a label");
            assert!(used.is_empty() && declared.insert(id) && is_escaped(name), "{line}");
            continue;
        }
        let (parties, arrow, text) = parse_event(line);
        assert!(is_escaped(text), "{line}");
        used.extend(parties);
        arrows.extend(arrow);
    }
    assert_eq!(declared, used);
    arrows
}

fn count(arrows: &[&str], expected: &str) -> usize {
    arrows.iter().filter(|arrow| **arrow == expected).count()
}

fn count_steps(scenario: &Scenario, matches: impl Fn(&Action) -> bool) -> usize {
    scenario.steps.iter().filter(|step| matches(step)).count()
}

#[test]
fn saved_scenarios_render_as_mermaid() {
    for (name, prefix, end) in [
        (
            "suspects-read-again.json",
            SUSPECTS_PREFIX,
            "no order of effects explains the client results, violated: the consistency guarantee",
        ),
        ("gate-settled.json", GATE_PREFIX, "all client results are valid, violated: an open bucket's gate is open"),
    ] {
        let scenario = scenario(name);
        let diagram = render(&scenario);
        assert!(diagram.starts_with(prefix), "{diagram}");
        assert!(diagram.ends_with(&format!("    Note over client0,C: {end}\n")), "{diagram}");
        let arrows = assert_well_formed(&diagram);
        let delivered = count_steps(&scenario, |step| matches!(step, Action::Deliver { .. }));
        let lost = count_steps(&scenario, |step| matches!(step, Action::Serve { .. }));
        let late = count_steps(&scenario, |step| matches!(step, Action::Late { .. }));
        assert_eq!(count(&arrows, "->>"), delivered + lost + late, "{name}");
        assert_eq!((count(&arrows, "-->>"), count(&arrows, "--x")), (delivered, lost), "{name}");
    }
}

#[test]
fn notes_show_views_and_client_results() {
    let gate = render(&scenario("gate-settled.json"));
    for note in [
        "    Note over C: 4. C learns of the next layout\n    Note over C: C is in layouts 1..2\n",
        "    Note over client0: #35;0 returns: outcome unknown\n",
        "    B->>B: 18. #35;2 prepare 101.3\n    B--xB: to #35;2: promised, holds #35;0's @100.1\n",
    ] {
        assert!(gate.contains(note), "{note}{gate}");
    }
    let goes_back = render(&scenario("goes-back.json"));
    assert!(goes_back.contains("    underway->>C: 6. write #35;0's @100.1\n"), "{goes_back}");
}

/// Returns the counterexample of a mutant, and its diagram.
fn mutant(claim: &str, is_selected: impl Fn(&Mutant) -> bool, fusion: Fusion) -> (Scenario, String) {
    let claim = claim::find(claim).expect("the claim exists");
    let mutant = claim.mutants.iter().find(|mutant| is_selected(mutant)).expect("the claim or mutant exists");
    let mut world = mutant.world().expect("the world is a world of rows");
    world.fusion = fusion;
    let failure = search(&world, mutant.size.search).failure.expect("the mutant is detected");
    let trace = failure.counterexample.expect("a counterexample in the world of rows has a trace");
    let scenario = Scenario::of(claim.name, mutant.name, &world, trace);
    let diagram = scenario.replay_in(&world).expect("the scenario replays").diagram.to_string();
    (scenario, diagram)
}

#[test]
fn each_crash_has_a_note() {
    let crashes = |action: &Action| matches!(action, Action::Crash { .. });
    let (scenario, diagram) = mutant("durable", |_| true, Fusion::Fused);
    assert_well_formed(&diagram);
    let notes = diagram.matches(" crashes and restarts\n").count();
    assert_eq!(notes, count_steps(&scenario, crashes));
    assert!(notes > 0, "{diagram}");
}

#[test]
fn delayed_replies_are_drawn_when_they_arrive() {
    let (scenario, diagram) = mutant("C2", |mutant| mutant.name == "no-write-back", Fusion::Apart);
    let arrows = assert_well_formed(&diagram);
    let received = count_steps(&scenario, |step| matches!(step, Action::Receive { .. }));
    let served = count_steps(&scenario, |step| matches!(step, Action::Serve { .. }));
    let late = count_steps(&scenario, |step| matches!(step, Action::Late { .. }));
    assert!(0 < received && received <= served);
    assert_eq!((count(&arrows, "->>"), count(&arrows, "-->>")), (served + late, received), "{diagram}");
}

#[test]
fn mermaid_option_accepts_a_scenario_and_rejects_traces() {
    let directory = std::env::temp_dir().join(format!("trellis-model-mermaid-{}", std::process::id()));
    fs::create_dir_all(&directory).unwrap();
    let file = directory.join("gate.mmd");
    let path = file.to_str().unwrap();
    let scenario_path = scenario_path("gate-settled.json");
    let replayed = run(&["replay", scenario_path.to_str().unwrap(), "--mermaid", path]);
    let written = fs::read_to_string(&file).unwrap();
    let traces = run(&["replay", directory.to_str().unwrap(), "--mermaid", path]);
    fs::remove_dir_all(&directory).unwrap();
    assert!(replayed.status.success() && !traces.status.success());
    assert!(String::from_utf8_lossy(&replayed.stdout).ends_with(&format!("drawn as {path}\n")));
    assert_eq!(written, render(&scenario("gate-settled.json")));
}
