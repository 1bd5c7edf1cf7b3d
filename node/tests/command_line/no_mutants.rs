//! Checks that the binary contains no mutant of the protocols.
//!
//! A *mutant* is a protocol with one *guard*, a condition that its safety depends on, disabled; the code calls that a
//! *flaw*. The protocol rules take their disabled guards as a type parameter, so the symbol names in a binary reveal
//! which variants were instantiated. (`trellis-model`, which runs the mutants, has hundreds of symbols with `MutantRules`.)

use std::collections::BTreeSet;
use std::process::Command;

/// The type of the node's rules, as it appears in mangled symbol names.
const NODE_RULES: &str = "9NodeRules";

/// The names of the guards that `spec` can disable.
fn flaws() -> BTreeSet<&'static str> {
    let source = include_str!("../../../spec/src/flaw.rs");
    let variants = source.split("flaws! {\n").nth(1).unwrap().split('}').next().unwrap();
    let names = variants.lines().map(str::trim).filter_map(|line| line.strip_suffix(','));
    names.filter(|name| !name.is_empty() && name.chars().all(char::is_alphanumeric)).collect()
}

/// The names that occur in the binary. `grep` searches for all of them at once; unoptimised code would take minutes.
fn in_binary<'a>(names: impl IntoIterator<Item = &'a str>) -> BTreeSet<String> {
    let output = Command::new("grep")
        .env("LC_ALL", "C")
        .args(["--text", "--only-matching", "--fixed-strings"])
        .args(names.into_iter().flat_map(|name| ["--regexp", name]))
        .arg(env!("CARGO_BIN_EXE_trellis"))
        .output()
        .unwrap();
    assert!(matches!(output.status.code(), Some(0 | 1)), "{output:?}");
    let matches = String::from_utf8(output.stdout).unwrap();
    matches.lines().map(str::to_owned).collect()
}

#[test]
fn binary_contains_no_mutants_or_seeded_bugs() {
    let rules = if cfg!(debug_assertions) { NODE_RULES } else { "5Sound" };
    assert!(!in_binary([rules]).is_empty(), "the binary has no symbols, so this test cannot check it");
    // Deliberately seeded bugs and clock skew belong only in the builds that check whether the test suite detects them.
    let variables = ["TRELLIS_SEEDED_BUG", "TRELLIS_CLOCK_SKEW_MS", "promises-forgotten"];
    assert_eq!(in_binary(variables), BTreeSet::new());
    // The linker omits `seeded::select`, because nothing in the binary calls it.
    let symbols = ["trellis_model", "11MutantRules", "6seeded6select"];
    assert_eq!(in_binary(symbols), BTreeSet::new());
    let flaws = flaws();
    assert!(flaws.len() >= 25, "{flaws:?}");
    assert_eq!(in_binary(flaws), BTreeSet::new());
}

/// Guards that have no function in `spec`, because they concern how a replica combines the rules. The model and the
/// node's driver each implement them.
const DRIVER_GUARDS: [(&str, &str); 9] = [
    ("PullDoesNotWedge", "a replica adopts the view of the node that pulls before it responds"),
    ("FloorTakenForReport", "a replica reports the rows that it has on disk"),
    ("BatchNotDurable", "a replica syncs the changes of items before it responds"),
    ("VectorCommittedAlone", "a replica commits its vector and the items in one batch"),
    ("CutUnsynced", "a replica syncs its share before it confirms it"),
    ("TrimUnlocked", "a trim holds the lock of its block"),
    ("SyncUnlocked", "a sync looks for a block's files under its lock"),
    ("InSyncTrustsMark", "a collector queries the owners even if in sync"),
    ("LiveReferenceNotAdopted", "a collector stores a listed live reference"),
];

#[test]
fn the_node_runs_the_guards_that_the_model_checks() {
    let spec = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../spec/src");
    let mut dirs = vec![spec];
    let mut rules = String::new();
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                dirs.push(path);
            } else if !path.ends_with("flaw.rs") {
                rules.push_str(&std::fs::read_to_string(path).unwrap());
            }
        }
    }
    rules.retain(|character| !character.is_whitespace());
    let is_in_spec = |flaw: &str| {
        let uses = [format!("Flaw::{flaw})"), format!("=>Flaw::{flaw},"), format!("guard(Flaw::{flaw},")];
        uses.iter().any(|text| rules.contains(text))
    };
    let outside_spec: Vec<&str> = flaws().into_iter().filter(|flaw| !is_in_spec(flaw)).collect();
    let expected = DRIVER_GUARDS.map(|(flaw, _)| flaw);
    assert_eq!(BTreeSet::from_iter(outside_spec), BTreeSet::from(expected), "guards that only the model has");
}
