//! The notation of the proof, and the refinement check (see `docs/development/verification/proof.md`).
//! `verification/proof/test_prove.py` has the tests that need solvers.
//!
//! The crate documentation of [`trellis_model`] defines claims, sizes, worlds and mutants.

use std::collections::BTreeSet;
use std::fs;
use std::process::Output;

use trellis_model::claim;
use trellis_model::proof::file;
use trellis_model::proof::logic::System;
use trellis_model::proof::refinement::{self, Limits, Premises, Report, mutants};
use trellis_spec::flaw::Flaw;

use super::run;

fn text() -> String {
    fs::read_to_string(file("trellis.sys")).expect("the proof is in the repository")
}

fn system() -> System {
    refinement::read(&file("trellis.sys")).expect("the proof is valid")
}

fn once_system() -> System {
    refinement::read(&file("once.sys")).expect("the proof is valid")
}

/// Checks one size against the proved system after an edit.
fn check_edited(title: &str, (old, new): (&str, &str), limits: Limits) -> Report {
    assert!(text().contains(old), "{old}");
    let system = System::parse(&text().replacen(old, new, 1)).expect("the edit is valid");
    let mut worlds = refinement::worlds(&system).into_iter();
    let (_, world) = worlds.find(|(name, _)| name == title).expect("the size exists");
    refinement::check(&system, title, &world, limits, &mut Premises::default())
}

/// Runs the binary with a temporary file in place of the argument `FILE`.
fn run_with(name: &str, contents: &str, arguments: &[&str]) -> Output {
    let path = std::env::temp_dir().join(format!("trellis-model-{}-{name}.sys", std::process::id()));
    fs::write(&path, contents).expect("the file can be written");
    let file = path.to_str().expect("the path is text");
    let arguments: Vec<&str> =
        arguments.iter().map(|argument| if *argument == "FILE" { file } else { argument }).collect();
    let output = run(&arguments);
    fs::remove_file(&path).expect("the file exists");
    output
}

/// Like [`run_with`], for a command that is rejected. Returns its error message.
fn error_with(name: &str, contents: &str, arguments: &[&str]) -> String {
    let output = run_with(name, contents, arguments);
    assert_eq!(output.status.code(), Some(2));
    String::from_utf8_lossy(&output.stderr).into_owned()
}

const NEAREST: Limits = Limits { states: 2_000, walks: 0, audits: 0 };

#[test]
fn every_size_in_scope_refines_the_proved_system_and_every_action_and_premise_occurs() {
    check_every_size(system());
}

#[test]
fn every_write_of_a_client_refines_once_sys_and_every_action_and_premise_occurs() {
    check_every_size(once_system());
}

fn check_every_size(system: System) {
    let mut executed = BTreeSet::new();
    let mut premises = Premises::of(&system);
    let limits = Limits { states: 60, walks: 20, audits: 0 };
    for (title, world) in refinement::worlds(&system) {
        let report = refinement::check(&system, &title, &world, limits, &mut premises);
        if let Some(counterexample) = report.counterexample {
            panic!("{title} violates {}\n{}", counterexample.violation, counterexample.walk.text);
        }
        executed.extend(report.actions);
    }
    let all: BTreeSet<String> = system.actions.iter().map(|action| action.name.clone()).collect();
    assert_eq!(executed, all);
    assert_eq!(premises.unreached(), [""; 0]);
}

#[test]
fn refine_fails_if_the_premise_of_a_theorem_never_becomes_true() {
    let update = "  set before(P, r) := confirmed(P)\n";
    assert!(text().contains(update));
    let arguments = ["refine", "--system", "FILE", "--states", "0", "--walks", "1"];
    let output = run_with("vacuous", &text().replace(update, ""), &arguments);
    let printed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{printed}");
    assert!(printed.contains("FAILED: the premise of C1_C2"), "{printed}");
}

#[test]
fn premises_are_those_of_all_nested_and_conjoined_implications() {
    let formula = |text: &str| {
        let system = System::parse(&format!("fixed aa(N)\nfixed bb\nfixed cc\ntheorem it: {text}")).unwrap();
        system.theorems[0].formula.clone()
    };
    assert_eq!(formula("aa(N) -> bb").premises(), [formula("exists N. aa(N)")]);
    assert_eq!(formula("bb -> cc -> false").premises(), [formula("bb & cc")]);
    assert_eq!(formula("(bb -> cc) & (cc -> bb)").premises(), ["bb", "cc"].map(formula));
    assert_eq!(formula("bb | cc").premises(), []);
}

#[test]
fn complete_check_visits_the_same_states_as_the_model_checker() {
    let system = system();
    for (name, title) in [("C9", "W;DEL;R (strict, clocks in order)"), ("C9", "W;DEL;R (A, then A again)")] {
        let claim = claim::find(name).unwrap();
        let size = claim.sizes.iter().find(|size| size.title() == title).unwrap();
        let report = refinement::check(&system, title, &size.world().unwrap(), NEAREST, &mut Premises::default());
        assert!(report.complete && report.counterexample.is_none(), "{report:?}");
        assert_eq!(Some(report.states), size.unique);
    }
}

#[test]
fn each_covered_mutant_violates_its_guard() {
    let output = run(&["refine", "--mutants"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    let systems = [system(), once_system()];
    for (mutant, rule) in mutants::COVERED {
        let is_defined = systems.iter().any(|system| refinement::has_guard(system, rule));
        assert!(is_defined, "{mutant}: {rule}");
    }
}

#[test]
fn each_safety_rule_of_a_clients_write_is_a_guard_of_once_sys() {
    let system = once_system();
    let claim = claim::find("C3").unwrap();
    let size = claim.sizes.iter().find(|size| size.title() == "W|W (once AB)").unwrap();
    for (flaw, rule) in [
        (Flaw::OffersUnreserved, "send.completes_quorum"),
        (Flaw::ExposedWriteRetries, "abandon.all_rejected"),
        (Flaw::SilentRecipientIgnored, "abandon.all_rejected"),
        (Flaw::WriteBelowQuorum, "acknowledge.quorum"),
    ] {
        let world = size.subject(Some(flaw)).rows().unwrap();
        let report = refinement::check(&system, "W|W", &world, NEAREST, &mut Premises::default());
        let violated = report.counterexample.map(|found| found.violation.rule);
        assert_eq!(violated.as_deref(), Some(rule), "{flaw:?}");
    }
}

#[test]
fn violations_of_mutants_are_caused_by_their_flaws() {
    let systems = [system(), once_system()];
    let limits = Limits { states: 50, walks: 10, audits: 0 };
    for mutant in claim::all().into_iter().flat_map(|claim| claim.mutants) {
        let covered = mutants::COVERED.iter().find(|(name, _)| *name == mutant.name);
        if let (Some(_), Some((_, rule))) = (mutant.flaw, covered) {
            let system = systems.iter().find(|system| refinement::has_guard(system, rule));
            let report = refinement::check(
                system.unwrap(),
                mutant.name,
                &mutant.size.world().unwrap(),
                limits,
                &mut Premises::default(),
            );
            assert!(report.counterexample.is_none(), "{report:?}");
        }
    }
}

#[test]
fn sync_that_is_its_own_only_source_settles_its_promises() {
    let claim = claim::find("C6").unwrap();
    let title = "INM (A, then AB, syncs compare first)";
    let world = claim.subject(title).unwrap().rows().unwrap();
    assert!(refinement::is_in_scope(&system(), &world));
    let report = refinement::check(&system(), title, &world, NEAREST, &mut Premises::default());
    assert!(report.counterexample.is_none(), "{report:?}");
}

#[test]
fn every_mutant_of_the_proved_claims_is_classified() {
    let claims = mutants::CLAIMS.map(|name| claim::find(name).unwrap());
    let mut all: Vec<&str> = claims.iter().flat_map(|item| &item.mutants).map(|item| item.name).collect();
    let mut listed: Vec<&str> = mutants::COVERED.iter().chain(mutants::NOT_COVERED).map(|item| item.0).collect();
    all.sort_unstable();
    listed.sort_unstable();
    assert_eq!(listed, all);
}

#[test]
fn guard_that_the_code_does_not_enforce_is_reported() {
    let edit = ("  guard is_open:", "  guard only_once: empty(n)\n  guard is_open:");
    let report = check_edited("C9 W;DEL;R (strict, clocks in order)", edit, NEAREST);
    assert_eq!(report.counterexample.unwrap().violation.rule, "take.only_once");
}

#[test]
fn update_that_differs_from_the_code_is_reported() {
    let edit = ("  set floor(n, S) |= S <= result(p)\n", "");
    let report = check_edited("C9 W;DEL;R (strict, clocks in order)", edit, NEAREST);
    let violation = report.counterexample.unwrap().violation;
    assert!(violation.detail.starts_with("floor("), "{violation}");
}

#[test]
fn evaluator_accepts_the_proved_invariants_and_rejects_a_false_one() {
    let limits = Limits { states: 0, walks: 2, audits: 2 };
    let title = "C9 W|R;DEL;R (AB, A, AB)";
    let proved = check_edited(title, ("", ""), limits);
    assert!(proved.counterexample.is_none(), "{proved:?}");
    let falsified = check_edited(title, ("invariant ", "invariant idle: !confirmed(R)\ninvariant "), limits);
    assert_eq!(falsified.counterexample.unwrap().violation.rule, "idle");
}

#[test]
fn byte_order_mark_and_crlf_do_not_change_a_system() {
    let saved = format!("\u{feff}{}\r\n", text().replace('\n', "\r\n"));
    let file = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("system-from-windows");
    fs::write(&file, saved).unwrap();
    assert_eq!(format!("{:?}", System::read(&file).unwrap()), format!("{:?}", system()));
}

#[test]
fn operators_have_the_documented_precedence() {
    let formula = |text: &str| {
        let system = System::parse(&format!("fixed aa\nfixed bb\nfixed cc\ntheorem it: {text}")).unwrap();
        system.theorems[0].formula.clone()
    };
    assert_eq!(formula("!aa & bb | cc -> aa -> bb <-> cc"), formula("((((!aa) & bb) | cc) -> (aa -> bb)) <-> cc"));
    assert_eq!(formula("S < T <= B"), formula("forall B, S, T. !(T <= S) & (T <= B)"));
}

#[test]
fn invalid_declarations_are_rejected_with_their_line() {
    let prefix = "state has(N, S)\nghost seen(N)\ndefine any(s): exists T. s < T\ntheorem done: true\naction act(n)\n";
    for (declaration, error) in [
        ("invariant it: hsa(N, S)", "`hsa` is not declared"),
        ("invariant it: has(S, N)", "`has` takes (node, stamp), not (stamp, node)"),
        ("invariant it: has(N, S", "expected `)`"),
        ("invariant it: N < M", "compares stamps or layouts"),
        ("invariant it: has(n, S)", "`n` is not a parameter"),
        ("invariant it: any(T)", "binds the variable `T`"),
        ("invariant it: true ∧ true", "but found `∧`"),
        ("invariant done: true", "`done` is declared twice"),
        ("axiom it: has(N, S)", "only fixed symbols"),
        ("  guard it: seen(n)", "reads ghost state"),
        ("  set seen(n) := exists S. has(n, S)", "cannot contain a quantifier"),
        ("  set seen(m) := true", "`m` is not a parameter"),
        ("using done: done", "not a fact that is proved before"),
        ("using act missing:", "`missing` is not an invariant"),
        ("invarient it: true", "not a keyword"),
    ] {
        let message = System::parse(&format!("{prefix}{declaration}")).unwrap_err();
        assert!(message.starts_with("line 6: ") && message.contains(error), "{message}");
    }
    assert!(System::parse("# empty\n").unwrap_err().contains("no theorem"));
}

#[test]
fn prove_rejects_a_system_outside_the_decidable_fragment() {
    let cyclic = text() + "invariant cyclic: exists Q. in(N, Q)\n";
    let message = error_with("cyclic", &cyclic, &["prove", "FILE"]);
    assert!(message.contains("undecidable") && message.contains("node to set"), "{message}");
}

#[test]
fn prove_explains_how_to_install_the_solvers() {
    let message = error_with("python", &text(), &["prove", "FILE", "--python", "missing-python"]);
    assert!(message.contains("missing-python") && message.contains("pip install -r"), "{message}");
}

#[test]
fn refine_rejects_a_fixed_symbol_that_the_model_does_not_interpret() {
    let message = error_with("fixed", &(text() + "fixed spare(Q)\n"), &["refine", "--system", "FILE"]);
    assert!(message.contains("does not interpret the fixed symbol `spare`"), "{message}");
}
