//! Enforces the dependencies between crates that `ARCHITECTURE.md` allows, and that `spec` stays pure.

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
    /// `dev`, `build`, or `None` for a normal dependency.
    kind: Option<String>,
}

/// The allowed dependencies of one crate.
struct Rule {
    from: &'static str,
    /// The workspace crates that it may depend on.
    own: &'static [&'static str],
    /// Further crates of the workspace that only its tests may depend on.
    for_tests: &'static [&'static str],
    /// If set, the only external crates that it may depend on outside tests.
    only: Option<&'static [&'static str]>,
    /// The crates that it must not depend on, even in tests.
    never: &'static [&'static str],
}

const RULES: [Rule; 14] = [
    Rule {
        from: "trellis-spec",
        own: &[],
        for_tests: &[],
        only: Some(&["serde", "blake2"]),
        never: &["tokio", "stateright", "tracing", "rand", "fastrand", "sled"],
    },
    Rule {
        from: "trellis-model",
        own: &["trellis-spec"],
        for_tests: &[],
        only: None,
        never: &["tokio", "sled", "hyper", "rustls"],
    },
    Rule {
        from: "trellis-s3api",
        own: &[],
        for_tests: &[],
        only: None,
        never: &["sled", "stateright"],
    },
    Rule {
        from: "trellis-env",
        own: &["trellis-spec"],
        for_tests: &[],
        only: None,
        never: &["stateright"],
    },
    Rule {
        from: "trellis-storage",
        own: &["trellis-spec", "trellis-env"],
        for_tests: &["trellis-strategies"],
        only: None,
        never: &["stateright"],
    },
    Rule {
        from: "trellis-link",
        own: &["trellis-spec", "trellis-env"],
        for_tests: &["trellis-strategies"],
        only: None,
        never: &["stateright"],
    },
    Rule {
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
    Rule {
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
    Rule {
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
    Rule {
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
    Rule {
        from: "trellis-strategies",
        own: &["trellis-env"],
        for_tests: &[],
        only: None,
        never: &["stateright"],
    },
    Rule {
        from: "trellis-commit",
        own: &[],
        for_tests: &[],
        only: Some(&[]),
        never: &[],
    },
    Rule {
        from: "trellis-node",
        own: &[
            "trellis-commit",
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
    Rule {
        from: "trellis-verification",
        own: &["trellis-spec", "trellis-model", "trellis-s3api", "trellis-node"],
        for_tests: &["trellis-env", "trellis-link", "trellis-strategies"],
        only: None,
        never: &[],
    },
];

/// A message for each forbidden dependency of a crate.
fn forbidden_dependencies(package: &Package) -> Vec<String> {
    let Some(rule) = RULES.iter().find(|rule| rule.from == package.name) else {
        return vec![format!("{} has no dependency rule", package.name)];
    };
    let is_wrong = |dependency: &&Dependency| {
        let name = dependency.name.as_str();
        let is_own = name.starts_with("trellis-");
        let is_beyond = rule.only.is_some_and(|only| !only.contains(&name));
        let is_for_tests = dependency.kind.as_deref() == Some("dev") && rule.for_tests.contains(&name);
        rule.never.contains(&name)
            || (is_own && !rule.own.contains(&name) && !is_for_tests)
            || (!is_own && is_beyond && dependency.kind.as_deref() != Some("dev"))
    };
    let wrong = package.dependencies.iter().filter(is_wrong);
    wrong
        .map(|dependency| format!("{} must not depend on {}", package.name, dependency.name))
        .collect()
}

/// The required attributes that are missing from the root file of `spec`.
fn missing_attributes(root_file: &str) -> Vec<&'static str> {
    let attributes = ["#![no_std]", "#![forbid(unsafe_code)]", "#![deny(missing_docs)]"];
    attributes
        .into_iter()
        .filter(|attribute| !root_file.lines().any(|line| line.trim() == *attribute))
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
fn crates_have_only_allowed_dependencies() {
    let packages = packages();
    assert_eq!(
        packages.len(),
        RULES.len(),
        "the rules and the workspace list different crates"
    );
    let wrong: Vec<String> = packages.iter().flat_map(forbidden_dependencies).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn spec_needs_no_operating_system() {
    let root_file = std::fs::read_to_string(workspace().join("spec/src/lib.rs")).unwrap();
    assert_eq!(missing_attributes(&root_file), Vec::<&str>::new());
}

#[test]
fn forbidden_dependencies_are_detected() {
    let is_forbidden = |from: &str, to: &str, kind: Option<&str>| {
        let dependency = Dependency {
            name: to.to_owned(),
            kind: kind.map(str::to_owned),
        };
        !forbidden_dependencies(&Package {
            name: from.to_owned(),
            dependencies: vec![dependency],
        })
        .is_empty()
    };
    assert!(is_forbidden("trellis-spec", "thiserror", None));
    assert!(!is_forbidden("trellis-spec", "proptest", Some("dev")));
    assert!(is_forbidden("trellis-spec", "tokio", Some("dev")));
    assert!(is_forbidden("trellis-model", "tokio", None));
    assert!(is_forbidden("trellis-s3api", "trellis-spec", Some("dev")));
    assert!(is_forbidden("trellis-node", "stateright", Some("dev")));
    assert!(is_forbidden("trellis-node", "trellis-verification", Some("dev")));
    assert!(!is_forbidden("trellis-node", "trellis-s3api", None));
    assert!(is_forbidden("trellis-link", "trellis-storage", None));
    assert!(is_forbidden("trellis-store", "trellis-admin", None));
    assert!(!is_forbidden("trellis-store", "trellis-admin", Some("dev")));
    assert!(is_forbidden("trellis-extra", "serde", None));
    assert_eq!(
        missing_attributes("#![no_std]\n// #![forbid(unsafe_code)]\n#![deny(missing_docs)]").len(),
        1
    );
}
