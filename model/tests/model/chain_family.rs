//! The causal+ checker, and the costs and counterexamples of FAWN-KV, Hibari, HyperDex and ChainReaction.
//!
//! The crate documentation of [`trellis_model`] defines claims, sizes, worlds and mutants.

use std::fs;

use trellis_model::operations::coordinator::Outcome;
use trellis_model::operations::script::{Kind, Script};
use trellis_model::operations::value::{Key, OpIndex};
use trellis_model::protocols::chain::CHAIN;
use trellis_model::protocols::chain_reaction::{CHAIN_REACTION, ChainReaction, SHORT_CHAINS};
use trellis_model::protocols::fawn::FAWN;
use trellis_model::protocols::hibari::HIBARI;
use trellis_model::protocols::hyperdex::HYPERDEX;
use trellis_model::workbench::measure::run::Run;
use trellis_model::workbench::measure::sheet::sheet;
use trellis_model::workbench::measure::zones::{ZONES, Zones};
use trellis_model::workbench::state::Progress;
use trellis_model::workbench::{State, causality};

use crate::run;

/// Checks a complete history. `reads` has the result of each read, in the order of the script.
fn is_causal(script: &str, reads: &[Option<u8>]) -> bool {
    let script = Script::parse(script).expect("the script is valid");
    let mut state = State::<ChainReaction>::new(1, 1, script.ops.len());
    let mut reads = reads.iter();
    for (progress, script_op) in state.ops.iter_mut().zip(&script.ops) {
        let outcome = if script_op.kind == Kind::Read {
            Outcome::Found(reads.next().expect("each read has a result").map(OpIndex))
        } else {
            Outcome::Wrote
        };
        *progress = Progress::Responded { outcome, after: 0 };
    }
    causality::holds(&script, &state)
}

#[test]
fn causal_checker_accepts_stale_reads_of_unrelated_writes() {
    assert!(is_causal("W|R", &[None]));
    assert!(is_causal("W;W@1|R@1;R", &[Some(1), Some(0)]));
    assert!(is_causal("W;R@1|W@1;R", &[None, None]));
    assert!(is_causal("W|W@1|R;R@1|R@1;R", &[Some(0), None, Some(1), None]));
    assert!(is_causal("W;R|W;R", &[Some(0), Some(2)]));
}

#[test]
fn causal_checker_rejects_a_read_that_misses_a_cause() {
    assert!(!is_causal("W;R", &[None]));
    assert!(!is_causal("W;W|RR", &[Some(1), Some(0)]));
    assert!(!is_causal("W;W@1|R@1;R", &[Some(1), None]));
    assert!(!is_causal("W|R;W@1|R@1;R", &[Some(0), Some(2), None]));
}

#[test]
fn causal_checker_rejects_clients_that_order_concurrent_writes_differently() {
    assert!(is_causal("W|W|RR|RR", &[Some(0), Some(1), Some(0), Some(1)]));
    assert!(!is_causal("W|W|RR|RR", &[Some(0), Some(1), Some(1), Some(0)]));
    assert!(!is_causal("W;R|W;R", &[Some(2), Some(0)]));
}

#[test]
fn causal_checker_rejects_values_from_the_future_or_from_another_key() {
    assert!(!is_causal("R;W", &[Some(1)]));
    assert!(!is_causal("W@1|R", &[Some(0)]));
}

#[test]
fn fawn_and_hibari_write_at_the_cost_of_a_plain_chain() {
    let zones = Zones::default();
    let chain = sheet(&CHAIN, &zones);
    let fawn = sheet(&FAWN, &zones);
    assert_eq!(sheet(&HIBARI, &zones), chain);
    assert_eq!(fawn.write, chain.write);
    // Client, front end, tail, client.
    assert_eq!(fawn.read.round_trips(), 1.5);
}

#[test]
fn chainreaction_responds_before_a_write_reaches_the_far_zone() {
    let zones = Zones::default();
    let local = sheet(&CHAIN_REACTION, &zones);
    let geo = sheet(&SHORT_CHAINS, &zones);
    assert_eq!(local.write.zones_us[0], ZONES[0][0] + 2 * ZONES[0][1]);
    assert_eq!([geo.write.zones_us[0], geo.write.zones_us[2]], [2 * ZONES[0][0]; 2]);
    assert_eq!(local.read.zones_us, [2 * ZONES[0][0]; 3]);
}

#[test]
fn hyperdex_search_finds_the_object_in_its_new_region_in_one_round_trip() {
    let mut run = Run::new(HYPERDEX, Zones::default());
    let mut perform = |kind| run.perform(kind, 0).expect("no node has failed");
    let (_, create) = perform(Kind::Write);
    let (_, moved) = perform(Kind::Write);
    assert_eq!((create.messages, moved.messages), (4, 6));
    let (found, search) = perform(Kind::List);
    assert_eq!(found, Outcome::Listed(vec![(Key(0), OpIndex(1))]));
    assert_eq!((search.messages, search.time_us), (4, 2 * ZONES[0][2]));
}

#[test]
fn counterexamples_of_the_chain_family_are_saved_replayed_and_drawn() {
    let file = std::env::temp_dir().join(format!("trellis-model-family-{}.json", std::process::id()));
    let drawing = file.with_extension("svg");
    let name = file.to_str().unwrap();
    let drawing_name = drawing.to_str().unwrap();
    for (command, expected) in [
        (&["mutants", "fawn-nothing-flushed"][..], "to node 3: flush nothing"),
        (&["check", "hibari", "--size", "every write is served"], "hops 3"),
        (&["check", "hyperdex", "--size", "moving object"], "#2 returns: []"),
        (&["mutants", "chainreaction-remote-write-does-not-wait"], "#1 starts to write key 1"),
    ] {
        assert!(run(&[command, &["--save", name]].concat()).status.success(), "{command:?}");
        let replayed = run(&["replay", name, "--svg", drawing_name]);
        let text = String::from_utf8_lossy(&replayed.stdout);
        assert!(text.contains(expected) && text.contains(": broken"), "{text}");
        assert!(fs::read_to_string(&drawing).unwrap().contains("<svg"));
        fs::remove_file(&file).unwrap();
        fs::remove_file(&drawing).unwrap();
    }
}
