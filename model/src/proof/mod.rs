//! The safety proof for any cluster size, and its link to the code.
//!
//! `trellis.sys` and `once.sys` in `verification/proof` describe abstract transition systems with inductive invariants.
//! [`logic`] reads these files. [`prover`] has SMT solvers check the invariants, and [`refinement`] checks that the
//! transitions of the real state machines are steps of the same systems.

pub mod logic;
pub mod prover;
pub mod refinement;

use std::path::{Path, PathBuf};

/// The path of a file in `verification/proof`. The files are read at run time, so that editing them rebuilds nothing.
pub fn file(name: &str) -> PathBuf {
    repository().join("verification/proof").join(name)
}

fn repository() -> &'static Path {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest.parent().unwrap_or(manifest)
}
