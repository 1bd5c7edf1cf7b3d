//! Checks that the slow tests, and no others, are excluded from `cargo test`, and that `.ci/step` runs them.

use super::tidy::{collect_text_files, root};

/// The file whose tests are ignored because they need a file system that can evict pages.
const RESIDENCY_TESTS: &str = "node/storage/src/tests/residency.rs";

fn repository_files(suffix: &str) -> Vec<(String, String)> {
    let root = root();
    let mut files = Vec::new();
    collect_text_files(&root, &root, &mut files);
    files.retain(|(path, _)| path.ends_with(suffix));
    files
}

/// The numbers of the lines at which a test's `ignore` attribute is missing or wrong. It must follow the `test` attribute,
/// and name the tier: that of the enclosing module `extended` or `deep`, or else `file_tier`.
fn misplaced_tests(text: &str, file_tier: Option<&str>) -> Vec<usize> {
    let mut misplaced = Vec::new();
    // The tier of the current module, and the line that ends the module.
    let mut module: Option<(&str, String)> = None;
    let mut follows_test = false;
    for (line, number) in text.lines().zip(1..) {
        let code = line.trim_start();
        let tier = module.as_ref().map(|(tier, _)| *tier).or(file_tier);
        let expected = tier.filter(|_| follows_test).map(|tier| format!("#[ignore = {tier:?}]"));
        let found = code.starts_with("#[ignore").then_some(code);
        if found != expected.as_deref() {
            misplaced.push(number);
        }
        follows_test = code == "#[test]" || code.starts_with("#[tokio::test");
        let name = code.strip_prefix("mod ").and_then(|rest| rest.strip_suffix(" {"));
        if let Some(tier @ ("extended" | "deep")) = name {
            let indentation = &line[..line.len() - code.len()];
            module = Some((tier, format!("{indentation}}}")));
        }
        module.take_if(|(_, end)| end == line);
    }
    misplaced
}

#[test]
fn only_the_tests_of_slower_tiers_are_ignored() {
    for (path, text) in repository_files(".rs") {
        let file_tier = (path == RESIDENCY_TESTS).then_some("system");
        let lines = misplaced_tests(&text, file_tier);
        assert!(lines.is_empty(), "{path}: wrong or missing `ignore` at lines {lines:?}");
    }
}

#[test]
fn misplaced_tests_are_detected() {
    let in_module = |attribute: &str| format!("mod deep {{\n    #[test]\n    {attribute}\n}}\n#[test]\nfn fast() {{}}");
    assert!(misplaced_tests(&in_module("#[ignore = \"deep\"]"), None).is_empty());
    assert_eq!(misplaced_tests(&in_module("#[ignore = \"extended\"]"), None), [3]);
    assert_eq!(misplaced_tests(&in_module("fn slow() {}"), None), [3]);
    assert_eq!(misplaced_tests("#[test]\n#[ignore]", None), [2]);
}

#[test]
fn continuous_integration_runs_the_omitted_test_binaries() {
    let steps = std::fs::read_to_string(root().join(".ci/step")).unwrap();
    let manifests = repository_files("Cargo.toml");
    let targets = manifests.iter().flat_map(|(_, text)| text.split("[[test]]\nname = \"").skip(1));
    let names: Vec<&str> = targets.filter_map(|target| target.split('"').next()).collect();
    assert!(names.contains(&"simulation"), "{names:?}");
    for name in names {
        assert!(steps.contains(&format!("--test {name}")), "no step runs {name}");
    }
}
