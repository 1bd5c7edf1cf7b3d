//! Tests of the model checker itself: its engines, reductions, output and command line.

mod available_mode;
mod chain_family;
mod crosscheck;
mod engine;
mod exceptions;
mod formatting;
mod history;
mod manual;
mod mermaid;
mod program;
mod proof;
mod reductions;
mod shards;
mod strides;
mod svg;
mod sweep;
mod versions;
mod witnesses;
mod workbench;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use trellis_model::claim::transcript::Scenario;

/// Searches are faster with this allocator than with glibc's.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn scenario_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios").join(name)
}

fn scenario(name: &str) -> Scenario {
    let bytes = fs::read(scenario_path(name)).expect("the scenario file exists");
    serde_json::from_slice(&bytes).expect("the file contains a scenario")
}

/// The binary `trellis-model`. Cargo's variable for its path contains a hyphen, so a shell in `.cargo/rustc-wrapper` can
/// drop it.
fn model_command() -> Command {
    let test_binary = std::env::current_exe().expect("the test has a path");
    let mut candidates = test_binary.ancestors().map(|directory| directory.join("trellis-model"));
    Command::new(candidates.find(|path| path.is_file()).expect("the binary is built"))
}

fn run(arguments: &[&str]) -> Output {
    model_command().args(arguments).output().expect("the binary starts")
}
