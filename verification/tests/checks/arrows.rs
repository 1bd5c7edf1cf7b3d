//! The directions of dependencies: the crates may know only what the architecture says, and `spec` only mathematics.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Clone, Deserialize)]
struct Package {
    name: String,
    dependencies: Vec<Dependency>,
}

#[derive(Clone, Deserialize)]
struct Dependency {
    name: String,
    /// `dev`, `build`, or none for what the crate itself is built from.
    kind: Option<String>,
}

/// What one crate may know.
struct Arrow {
    from: &'static str,
    /// The crates of the workspace it may depend on.
    own: &'static [&'static str],
    /// Further crates of the workspace that only its tests may depend on.
    for_tests: &'static [&'static str],
    /// When named: all others it may be built from.
    only: Option<&'static [&'static str]>,
    /// What it must not even test with.
    never: &'static [&'static str],
}

const ARROWS: [Arrow; 13] = [
    Arrow {
        from: "trellis-spec",
        own: &[],
        for_tests: &[],
        only: Some(&["serde", "blake2"]),
        never: &["tokio", "stateright", "tracing", "rand", "fastrand", "sled"],
    },
    Arrow {
        from: "trellis-model",
        own: &["trellis-spec"],
        for_tests: &[],
        only: None,
        never: &["tokio", "sled", "hyper", "rustls"],
    },
    Arrow {
        from: "trellis-s3api",
        own: &[],
        for_tests: &[],
        only: None,
        never: &["sled", "stateright"],
    },
    Arrow {
        from: "trellis-env",
        own: &["trellis-spec"],
        for_tests: &[],
        only: None,
        never: &["stateright"],
    },
    Arrow {
        from: "trellis-storage",
        own: &["trellis-spec", "trellis-env"],
        for_tests: &["trellis-strategies"],
        only: None,
        never: &["stateright"],
    },
    Arrow {
        from: "trellis-link",
        own: &["trellis-spec", "trellis-env"],
        for_tests: &["trellis-strategies"],
        only: None,
        never: &["stateright"],
    },
    Arrow {
        from: "trellis-cluster",
        own: &[
            "trellis-spec",
            "trellis-s3api",
            "trellis-env",
            "trellis-storage",
            "trellis-link",
        ],
        for_tests: &["trellis-strategies"],
        only: None,
        never: &["stateright"],
    },
    Arrow {
        from: "trellis-store",
        own: &[
            "trellis-spec",
            "trellis-s3api",
            "trellis-env",
            "trellis-storage",
            "trellis-link",
            "trellis-cluster",
        ],
        for_tests: &["trellis-strategies", "trellis-admin"],
        only: None,
        never: &["stateright"],
    },
    Arrow {
        from: "trellis-config",
        own: &[
            "trellis-spec",
            "trellis-s3api",
            "trellis-env",
            "trellis-storage",
            "trellis-link",
            "trellis-cluster",
            "trellis-store",
        ],
        for_tests: &["trellis-strategies"],
        only: None,
        never: &["stateright"],
    },
    Arrow {
        from: "trellis-admin",
        own: &[
            "trellis-spec",
            "trellis-s3api",
            "trellis-env",
            "trellis-storage",
            "trellis-link",
            "trellis-cluster",
            "trellis-store",
            "trellis-config",
        ],
        for_tests: &["trellis-strategies"],
        only: None,
        never: &["stateright"],
    },
    Arrow {
        from: "trellis-strategies",
        own: &["trellis-env"],
        for_tests: &[],
        only: None,
        never: &["stateright"],
    },
    Arrow {
        from: "trellis-node",
        own: &[
            "trellis-spec",
            "trellis-s3api",
            "trellis-env",
            "trellis-storage",
            "trellis-link",
            "trellis-cluster",
            "trellis-store",
            "trellis-config",
            "trellis-admin",
        ],
        for_tests: &[],
        only: None,
        never: &["stateright"],
    },
    Arrow {
        from: "trellis-verification",
        own: &["trellis-spec", "trellis-model", "trellis-s3api", "trellis-node"],
        for_tests: &["trellis-env", "trellis-link", "trellis-strategies"],
        only: None,
        never: &[],
    },
];

/// Everything that is wrong with the dependencies of one crate.
fn wrong_arrows(package: &Package) -> Vec<String> {
    let Some(arrow) = ARROWS.iter().find(|arrow| arrow.from == package.name) else {
        return vec![format!("{} is not on the plan", package.name)];
    };
    let is_wrong = |dependency: &&Dependency| {
        let name = dependency.name.as_str();
        let is_own = name.starts_with("trellis-");
        let is_beyond = arrow.only.is_some_and(|only| !only.contains(&name));
        let is_for_tests = dependency.kind.as_deref() == Some("dev") && arrow.for_tests.contains(&name);
        arrow.never.contains(&name)
            || (is_own && !arrow.own.contains(&name) && !is_for_tests)
            || (!is_own && is_beyond && dependency.kind.as_deref() != Some("dev"))
    };
    let wrong = package.dependencies.iter().filter(is_wrong);
    wrong
        .map(|dependency| format!("{} must not know {}", package.name, dependency.name))
        .collect()
}

/// What the root file of `spec` must say about itself.
fn missing_promises(root_file: &str) -> Vec<&'static str> {
    let promises = ["#![no_std]", "#![forbid(unsafe_code)]", "#![deny(missing_docs)]"];
    promises
        .into_iter()
        .filter(|promise| !root_file.lines().any(|line| line.trim() == *promise))
        .collect()
}

fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn packages() -> Vec<Package> {
    let arguments = ["metadata", "--offline", "--no-deps", "--format-version", "1"];
    let output = Command::new(env!("CARGO"))
        .args(arguments)
        .current_dir(workspace())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice::<Metadata>(&output.stdout).unwrap().packages
}

#[test]
fn every_arrow_points_the_right_way() {
    let packages = packages();
    assert_eq!(
        packages.len(),
        ARROWS.len(),
        "the plan and the workspace name different crates"
    );
    let wrong: Vec<String> = packages.iter().flat_map(wrong_arrows).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn spec_needs_no_operating_system() {
    let root_file = std::fs::read_to_string(workspace().join("spec/src/lib.rs")).unwrap();
    assert_eq!(missing_promises(&root_file), Vec::<&str>::new());
}

#[test]
fn wrong_arrows_are_found() {
    let refused = |from: &str, to: &str, kind: Option<&str>| {
        let dependency = Dependency {
            name: to.to_owned(),
            kind: kind.map(str::to_owned),
        };
        !wrong_arrows(&Package {
            name: from.to_owned(),
            dependencies: vec![dependency],
        })
        .is_empty()
    };
    assert!(refused("trellis-spec", "thiserror", None));
    assert!(!refused("trellis-spec", "proptest", Some("dev")));
    assert!(refused("trellis-spec", "tokio", Some("dev")));
    assert!(refused("trellis-model", "tokio", None));
    assert!(refused("trellis-s3api", "trellis-spec", Some("dev")));
    assert!(refused("trellis-node", "stateright", Some("dev")));
    assert!(refused("trellis-node", "trellis-verification", Some("dev")));
    assert!(!refused("trellis-node", "trellis-s3api", None));
    assert!(refused("trellis-link", "trellis-storage", None));
    assert!(refused("trellis-store", "trellis-admin", None));
    assert!(!refused("trellis-store", "trellis-admin", Some("dev")));
    assert!(refused("trellis-extra", "serde", None));
    assert_eq!(
        missing_promises("#![no_std]\n// #![forbid(unsafe_code)]\n#![deny(missing_docs)]").len(),
        1
    );
}
