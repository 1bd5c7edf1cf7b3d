//! Enforces the dependencies between crates that `ARCHITECTURE.md` allows, and that `spec` stays pure.

use std::process::Command;

use serde::Deserialize;

use crate::tidy::root;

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
    package: &'static str,
    /// The workspace crates that it may depend on.
    internal: &'static [&'static str],
    /// Further crates of the workspace that only its tests may depend on.
    test_only: &'static [&'static str],
    /// If set, the only external crates that it may depend on outside tests.
    external_only: Option<&'static [&'static str]>,
    /// The crates that it must not depend on, even in tests.
    forbidden: &'static [&'static str],
}

/// The values of the fields that a rule omits.
const DEFAULT: Rule =
    Rule { package: "", internal: &[], test_only: &[], external_only: None, forbidden: &["stateright"] };

impl Rule {
    /// The rule of a support crate, which may depend only on these external crates.
    const fn leaf(package: &'static str, external: &'static [&'static str]) -> Rule {
        Rule { package, external_only: Some(external), forbidden: &[], ..DEFAULT }
    }
}

/// Any crate may depend on this one, unless its rule forbids that.
const LOCKS: &str = "trellis-locks";

const RULES: [Rule; 27] = [
    Rule {
        package: "trellis-spec",
        external_only: Some(&["serde", "blake2"]),
        forbidden: &[LOCKS, "tokio", "stateright", "tracing", "rand", "fastrand", "sled"],
        ..DEFAULT
    },
    Rule {
        package: "trellis-model",
        internal: &["trellis-spec", "trellis-text"],
        test_only: &["trellis-testkit"],
        forbidden: &["tokio", "sled", "hyper", "rustls"],
        ..DEFAULT
    },
    Rule {
        package: "trellis-s3api",
        internal: &["trellis-md5", "trellis-units"],
        test_only: &["trellis-testkit", "trellis-s3api-testing"],
        forbidden: &["sled", "stateright"],
        ..DEFAULT
    },
    Rule {
        package: "trellis-s3api-testing",
        internal: &["trellis-s3api"],
        forbidden: &["sled", "stateright"],
        ..DEFAULT
    },
    Rule::leaf("trellis-md5", &["fearless_simd"]),
    Rule {
        package: "trellis-env",
        internal: &["trellis-spec", "trellis-boxed", "trellis-units", "trellis-text"],
        ..DEFAULT
    },
    Rule {
        package: "trellis-storage",
        internal: &["trellis-spec", "trellis-env", "trellis-mincore"],
        test_only: &["trellis-strategies"],
        ..DEFAULT
    },
    Rule {
        package: "trellis-link",
        internal: &["trellis-spec", "trellis-env"],
        test_only: &["trellis-strategies"],
        ..DEFAULT
    },
    Rule {
        package: "trellis-cluster",
        internal: &["trellis-spec", "trellis-s3api", "trellis-env", "trellis-storage", "trellis-link"],
        test_only: &["trellis-strategies"],
        ..DEFAULT
    },
    Rule {
        package: "trellis-store",
        internal: &[
            "trellis-spec",
            "trellis-s3api",
            "trellis-env",
            "trellis-storage",
            "trellis-link",
            "trellis-cluster",
        ],
        test_only: &["trellis-strategies", "trellis-admin", "trellis-identity", "trellis-s3api-testing"],
        ..DEFAULT
    },
    Rule {
        package: "trellis-config",
        internal: &[
            "trellis-spec",
            "trellis-s3api",
            "trellis-env",
            "trellis-storage",
            "trellis-link",
            "trellis-cluster",
            "trellis-store",
            "trellis-text",
        ],
        test_only: &["trellis-strategies", "trellis-testkit"],
        ..DEFAULT
    },
    Rule { package: "trellis-identity", internal: &["trellis-s3api", "trellis-env", "trellis-store"], ..DEFAULT },
    Rule {
        package: "trellis-admin",
        internal: &[
            "trellis-spec",
            "trellis-s3api",
            "trellis-env",
            "trellis-storage",
            "trellis-link",
            "trellis-cluster",
            "trellis-store",
            "trellis-config",
            "trellis-identity",
        ],
        test_only: &["trellis-strategies", "trellis-testkit"],
        ..DEFAULT
    },
    Rule {
        package: "trellis-mirror",
        internal: &["trellis-spec", "trellis-s3api", "trellis-env", "trellis-text"],
        test_only: &["trellis-s3api-testing"],
        ..DEFAULT
    },
    Rule { package: "trellis-strategies", internal: &["trellis-env"], ..DEFAULT },
    Rule {
        package: "trellis-testkit",
        // Its signer tests the server's verification, so it must not share code with the server.
        internal: &[],
        ..DEFAULT
    },
    Rule::leaf("trellis-text", &["encoding_rs", "thiserror"]),
    Rule::leaf("trellis-units", &["thiserror"]),
    Rule::leaf(LOCKS, &[]),
    Rule::leaf("trellis-mincore", &["libc", "memmap2", "rustix"]),
    Rule::leaf("trellis-boxed", &["quote", "syn"]),
    Rule::leaf("trellis-commit", &[]),
    Rule::leaf("trellis-repository", &[]),
    Rule {
        package: "trellis-server",
        internal: &[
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
        ..DEFAULT
    },
    Rule {
        package: "trellis-cli",
        internal: &[
            "trellis-server",
            "trellis-mirror",
            "trellis-spec",
            "trellis-s3api",
            "trellis-env",
            "trellis-storage",
            "trellis-link",
            "trellis-cluster",
            "trellis-store",
            "trellis-config",
            "trellis-identity",
            "trellis-admin",
            "trellis-text",
        ],
        ..DEFAULT
    },
    Rule {
        package: "trellis-node",
        internal: &[
            "trellis-cli",
            "trellis-commit",
            "trellis-spec",
            "trellis-s3api",
            "trellis-env",
            "trellis-storage",
            "trellis-link",
            "trellis-cluster",
            "trellis-store",
            "trellis-config",
            "trellis-identity",
        ],
        test_only: &["trellis-admin", "trellis-server", "trellis-testkit"],
        ..DEFAULT
    },
    Rule {
        package: "trellis-verification",
        internal: &[
            "trellis-spec",
            "trellis-model",
            "trellis-s3api",
            "trellis-s3api-testing",
            "trellis-env",
            "trellis-storage",
            "trellis-link",
            "trellis-cluster",
            "trellis-store",
            "trellis-config",
            "trellis-identity",
            "trellis-admin",
            "trellis-mirror",
            "trellis-cli",
            "trellis-node",
            "trellis-testkit",
        ],
        test_only: &["trellis-mincore", "trellis-strategies"],
        forbidden: &[],
        ..DEFAULT
    },
];

/// A message for each forbidden dependency of a crate.
fn forbidden_dependencies(package: &Package) -> Vec<String> {
    let Some(rule) = RULES.iter().find(|rule| rule.package == package.name) else {
        return vec![format!("{} has no dependency rule", package.name)];
    };
    let is_forbidden = |dependency: &&Dependency| {
        let name = dependency.name.as_str();
        let is_internal = name.starts_with("trellis-");
        let is_unlisted = rule.external_only.is_some_and(|external_only| !external_only.contains(&name));
        let is_test_only = dependency.kind.as_deref() == Some("dev") && rule.test_only.contains(&name);
        rule.forbidden.contains(&name)
            || (is_internal && name != LOCKS && !rule.internal.contains(&name) && !is_test_only)
            || (!is_internal && is_unlisted && dependency.kind.as_deref() != Some("dev"))
    };
    let violations = package.dependencies.iter().filter(is_forbidden);
    violations.map(|dependency| format!("{} must not depend on {}", package.name, dependency.name)).collect()
}

/// The required attributes that are missing from the root file of `spec`.
fn missing_attributes(root_file: &str) -> Vec<&'static str> {
    let attributes = ["#![no_std]", "#![forbid(unsafe_code)]", "#![deny(missing_docs)]"];
    attributes.into_iter().filter(|attribute| !root_file.lines().any(|line| line.trim() == *attribute)).collect()
}

fn packages() -> Vec<Package> {
    let arguments = ["metadata", "--offline", "--no-deps", "--format-version", "1"];
    let output = Command::new(env!("CARGO")).args(arguments).current_dir(root()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice::<Metadata>(&output.stdout).unwrap().packages
}

#[test]
fn crates_have_only_allowed_dependencies() {
    let packages = packages();
    assert_eq!(packages.len(), RULES.len(), "the rules and the workspace list different crates");
    let violations: Vec<String> = packages.iter().flat_map(forbidden_dependencies).collect();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn spec_needs_no_operating_system() {
    let root_file = std::fs::read_to_string(root().join("spec/src/lib.rs")).unwrap();
    assert_eq!(missing_attributes(&root_file), Vec::<&str>::new());
}

#[test]
fn forbidden_dependencies_are_detected() {
    let is_forbidden = |package: &str, dependency_name: &str, kind: Option<&str>| {
        let dependency = Dependency { name: dependency_name.to_owned(), kind: kind.map(str::to_owned) };
        !forbidden_dependencies(&Package { name: package.to_owned(), dependencies: vec![dependency] }).is_empty()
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
    assert_eq!(missing_attributes("#![no_std]\n// #![forbid(unsafe_code)]\n#![deny(missing_docs)]").len(), 1);
}
