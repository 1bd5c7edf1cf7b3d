//! No input makes a parser panic or allocate an unreasonable amount of memory.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::Command;

use fastrand::Rng;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use trellis_verification::fuzz::mutate::mutated;
use trellis_verification::fuzz::{TARGETS, Target, corpus};

/// The number of mutated inputs for each target.
const MUTATED_INPUTS: usize = 2_000;
/// The additional address space that the process gets, so that an allocation sized by an untrusted length fails.
const MEMORY_MAX_BYTES: u64 = 512 << 20;
/// Set in the process that runs only the test with the memory limit.
const IS_ISOLATED: &str = "FUZZ_TEST_IS_ISOLATED";
/// The maximum size of the entire corpus.
const CORPUS_MAX_BYTES: u64 = 200 << 10;

#[test]
fn parsers_survive_mutated_inputs() {
    // The memory limit applies to the whole process, so it must not be shared with other tests.
    if std::env::var_os(IS_ISOLATED).is_none() {
        let mut isolated = Command::new(std::env::current_exe().unwrap());
        isolated.args(["--exact", "fuzz::parsers_survive_mutated_inputs", "--nocapture"]);
        let output = isolated.env(IS_ISOLATED, "1").output().unwrap();
        let has_passed = String::from_utf8_lossy(&output.stdout).contains(" 1 passed");
        assert!(has_passed, "{}", String::from_utf8_lossy(&output.stderr));
        return;
    }
    let limit = address_space_bytes() + MEMORY_MAX_BYTES;
    let maximum = getrlimit(Resource::As).maximum;
    let limit = Rlimit { current: Some(limit), maximum };
    // Generate the samples, which include simulated runs, before the memory limit applies.
    let targets = TARGETS.map(|target| (target, target.seeds().unwrap()));
    setrlimit(Resource::As, limit).unwrap();
    for (target, seeds) in targets {
        assert!(!seeds.is_empty(), "{} has no seed inputs", target.name);
        let mut rng = Rng::with_seed(1);
        let mutations = (0..MUTATED_INPUTS).map(|_| mutated(&seeds, &mut rng));
        let inputs: Vec<Vec<u8>> = seeds.iter().cloned().chain(mutations).collect();
        for input in &inputs {
            assert_survives(target, input);
        }
    }
}

/// Runs one input. It saves the input first, so that the file remains if the process aborts, for example on an
/// excessive allocation.
fn assert_survives(target: Target, input: &[u8]) {
    let saved_input = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("fuzz-{}", target.name));
    fs::write(&saved_input, input).unwrap();
    let result = catch_unwind(AssertUnwindSafe(|| (target.feed)(input)));
    assert!(result.is_ok(), "{} fails on {}", target.name, saved_input.display());
}

fn address_space_bytes() -> u64 {
    let pages = fs::read_to_string("/proc/self/statm").unwrap();
    let pages: u64 = pages.split(' ').next().unwrap().parse().unwrap();
    pages * rustix::param::page_size() as u64
}

#[test]
fn corpus_is_small_and_every_directory_has_a_target() {
    let mut bytes = 0;
    for target in TARGETS {
        for file in target.files().unwrap() {
            bytes += fs::metadata(file).unwrap().len();
        }
    }
    assert!(bytes <= CORPUS_MAX_BYTES, "{bytes} bytes");
    for directory in fs::read_dir(corpus()).unwrap() {
        let name = directory.unwrap().file_name();
        assert!(Target::find(name.to_str().unwrap()).is_some(), "no target is called {name:?}");
    }
}

#[test]
fn mutation_finds_a_panicking_parser() {
    let fragile: fn(&[u8]) = |data| assert!(!data.windows(2).any(|pair| pair == [0xff, 0xff]));
    let seeds = vec![b"a message".to_vec()];
    let mut rng = Rng::with_seed(1);
    let fails = (0..MUTATED_INPUTS).any(|_| {
        let input = mutated(&seeds, &mut rng);
        catch_unwind(AssertUnwindSafe(|| fragile(&input))).is_err()
    });
    assert!(fails);
}
