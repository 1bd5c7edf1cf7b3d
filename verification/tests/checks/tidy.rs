//! Repository hygiene: file lengths, forbidden markers, machine-specific paths, glob imports and links in documents.

use std::path::{Path, PathBuf};

/// The maximum length of a Rust file. A longer file probably has more than one responsibility.
const LINES_MAX: usize = 500;

/// Files that are longer, each with the reason.
const LONG_FILES: [(&str, &str); 3] = [
    (
        "node/store/src/api/s3/mod.rs",
        "it is one implementation of `ObjectStore`, which Rust requires in one block",
    ),
    (
        "s3api/src/store/interface.rs",
        "it is one released trait, which cannot be split without breaking its implementations",
    ),
    ("spec/src/flaw.rs", "it is one enum, with a variant for each guard"),
];

/// Files with a field that serde skips, each with the reason. Round-trip tests generate their values by deserialising
/// (`node/src/testing/fuzzing/choices.rs`), so they cannot detect that such a field is lost.
const SKIPPED_FIELD_FILES: [(&str, &str); 6] = [
    ("model/src/worlds/shards/mod.rs", "the field is deprecated, and ignored"),
    ("node/admin/src/error.rs", "the status is in the HTTP response"),
    ("node/cluster/src/common/limits.rs", "the part size is not configurable"),
    (
        "node/src/cli/apply/file.rs",
        "the fields are derived after parsing, and nothing is serialised",
    ),
    (
        "s3api/src/store/multipart.rs",
        "a part's encryption is reported only in the response to its upload",
    ),
    (
        "s3api/src/store/scan.rs",
        "an upload's owner is derived from its headers, which are serialised",
    ),
];

/// Directories that are not checked.
const SKIPPED: [&str; 3] = ["target", ".git", "node_modules"];

/// Words split in two, so that this file does not contain them.
const FORBIDDEN_IN_CODE: [(&str, &str); 5] = [
    ("todo", "!("),
    ("unimplemented", "!("),
    ("#[ign", "ore"),
    ("// TO", "DO"),
    ("// FIX", "ME"),
];
const SKIPPED_FIELD: (&str, &str) = ("#[serde(sk", "ip");
const MACHINE_PATHS: [(&str, &str); 3] = [("/ro", "ot/"), ("/ho", "me/"), ("/wo", "rk/")];

/// All problems of one file. `path` is relative to the root of the repository.
fn problems_of(path: &str, text: &str, root: &Path) -> Vec<String> {
    let mut problems = Vec::new();
    if path.ends_with(".rs") {
        problems.extend(forbidden_words(text, &FORBIDDEN_IN_CODE));
        problems.extend(too_long(path, text));
        if !SKIPPED_FIELD_FILES.iter().any(|(name, _)| *name == path) {
            problems.extend(forbidden_words(text, &[SKIPPED_FIELD]));
        }
        problems.extend(glob_imports(path, text));
        problems.extend(ignored_tests(path, text));
    }
    problems.extend(forbidden_words(text, &MACHINE_PATHS));
    if path.ends_with(".md") {
        problems.extend(dead_links(path, text, root));
    }
    problems
        .into_iter()
        .map(|problem| format!("{path}: {problem}"))
        .collect()
}

fn forbidden_words(text: &str, words: &[(&str, &str)]) -> Vec<String> {
    let words = words.iter().map(|(start, end)| format!("{start}{end}"));
    words
        .filter(|word| text.contains(word))
        .map(|word| format!("contains {word}"))
        .collect()
}

fn too_long(path: &str, text: &str) -> Option<String> {
    let (lines, exemption) = (text.lines().count(), LONG_FILES.iter().find(|(name, _)| *name == path));
    match (lines > LINES_MAX, exemption) {
        (true, None) => Some(format!(
            "has {lines} lines, more than {LINES_MAX}, and no reason is given"
        )),
        (false, Some(_)) => Some("is now short enough; remove its exemption".to_owned()),
        (true, Some(_)) | (false, None) => None,
    }
}

/// Reports tests in the libraries that are not compiled for tests, where they would silently never run.
fn ignored_tests(path: &str, text: &str) -> Option<String> {
    let is_in_library = ["node/cluster/src/", "node/store/src/"]
        .iter()
        .any(|library| path.starts_with(library));
    let has_tests = ["#[test]", "#[tokio::test", "#[cfg(test)]"]
        .iter()
        .any(|marker| text.contains(marker));
    (is_in_library && has_tests)
        .then(|| "has tests that never run; move them to the crate's `tests` directory".to_owned())
}

/// Reports a glob import. They are allowed only in tests, for their parent module or a prelude.
fn glob_imports(path: &str, text: &str) -> Option<String> {
    let is_test_file = path.contains("/tests/") || path.ends_with("/tests.rs");
    let before_tests = text.split("#[cfg(test)]\nmod ").next().unwrap_or_default();
    let is_glob = |line: &&str| line.trim_start().starts_with("use ") && line.ends_with("::*;");
    let first = before_tests.lines().find(is_glob).filter(|_| !is_test_file)?;
    Some(format!("has a glob import: {first}"))
}

/// Relative links of a Markdown document whose file, or whose heading in a Markdown file, does not exist.
fn dead_links(path: &str, text: &str, root: &Path) -> Vec<String> {
    let directory = root.join(path).parent().map(Path::to_owned).unwrap_or_default();
    let problem = |target: &str| {
        let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
        if !file.is_empty() && !directory.join(file).exists() {
            return Some(format!("links to {file}, which does not exist"));
        }
        let page = match file {
            _ if anchor.is_empty() => return None,
            "" => text.to_owned(),
            _ if file.ends_with(".md") => std::fs::read_to_string(directory.join(file)).unwrap(),
            _ => return None,
        };
        let is_found = anchors(&page).iter().any(|heading| heading == anchor);
        (!is_found).then(|| format!("links to {target}, but there is no such heading"))
    };
    text.split("](")
        .skip(1)
        .filter_map(|rest| rest.split([')', ' ']).next())
        .filter(|target| !target.contains("://") && !target.starts_with("mailto:"))
        .filter_map(problem)
        .collect()
}

/// The anchors that GitHub generates for the headings of a page. A repeated heading gets a numeric suffix.
fn anchors(page: &str) -> Vec<String> {
    let (mut slugs, mut anchors, mut is_code) = (Vec::new(), Vec::new(), false);
    for line in page.lines() {
        is_code ^= line.trim_start().starts_with("```");
        let title = line.trim_start_matches('#').strip_prefix(' ');
        let Some(title) = title.filter(|_| !is_code && line.starts_with('#')) else {
            continue;
        };
        let mut slug = title.trim().to_lowercase().replace(' ', "-");
        slug.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
        anchors.push(match slugs.iter().filter(|earlier| **earlier == slug).count() {
            0 => slug.clone(),
            retries => format!("{slug}-{retries}"),
        });
        slugs.push(slug);
    }
    anchors
}

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

/// Collects every text file below a directory, with its path relative to the root.
pub(crate) fn collect_text_files(directory: &Path, root: &Path, text_files: &mut Vec<(String, String)>) {
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if path.is_symlink() || SKIPPED.contains(&name.as_str()) {
            continue;
        }
        if path.is_dir() {
            collect_text_files(&path, root, text_files);
        } else if let Ok(text) = std::fs::read_to_string(&path) {
            text_files.push((path.strip_prefix(root).unwrap().to_string_lossy().into_owned(), text));
        }
    }
}

#[test]
fn the_repository_is_tidy() {
    let (root, mut text_files) = (root(), Vec::new());
    collect_text_files(&root, &root, &mut text_files);
    assert!(
        text_files
            .iter()
            .any(|(path, _)| path == "verification/tests/checks/tidy.rs"),
        "the walk misses files"
    );
    let problems: Vec<String> = text_files
        .iter()
        .flat_map(|(path, text)| problems_of(path, text, &root))
        .collect();
    assert!(problems.is_empty(), "{}", problems.join("\n"));
    for (path, reason) in LONG_FILES.into_iter().chain(SKIPPED_FIELD_FILES) {
        assert!(
            root.join(path).exists() && !reason.is_empty(),
            "{path} is exempt but does not exist"
        );
    }
}

#[test]
fn each_kind_of_problem_is_detected() {
    let (root, word) = (root(), |(start, end): (&str, &str)| format!("{start}{end}"));
    for forbidden in FORBIDDEN_IN_CODE.map(word) {
        assert_eq!(problems_of("x/src/a.rs", &forbidden, &root).len(), 1);
    }
    assert_eq!(problems_of("x/src/a.rs", &word(SKIPPED_FIELD), &root).len(), 1);
    for path in MACHINE_PATHS.map(word) {
        assert_eq!(problems_of("README.md", &path, &root).len(), 1);
    }
    assert_eq!(problems_of("x/src/a.rs", &"\n".repeat(LINES_MAX + 1), &root).len(), 1);
    assert_eq!(problems_of("x/src/a.rs", "use crate::b::*;\n", &root).len(), 1);
    assert_eq!(
        problems_of("x/src/a.rs", "#[cfg(test)]\nmod tests {\n    use super::*;\n}", &root).len(),
        0
    );
    assert_eq!(
        problems_of("README.md", "[a](deny.toml) [b](https://example.org/x)", &root).len(),
        0
    );
    assert_eq!(
        problems_of("verification/x.md", "[a](deny.toml#licences)", &root).len(),
        1
    );
    assert_eq!(
        problems_of("verification/x.md", "[a](../deny.toml#licences)", &root).len(),
        0
    );
}

#[test]
fn links_to_missing_headings_are_found() {
    let page = "# Title\n## The `/health` endpoint?\n## Title\n```sh\n# comment\n```\n";
    assert_eq!(anchors(page), ["title", "the-health-endpoint", "title-1"]);
    let problems = |link: &str| problems_of("x.md", &format!("{page}[a]({link})"), &root()).len();
    for valid in ["#title-1", "README.md#trellis", "deny.toml#L3"] {
        assert_eq!(problems(valid), 0, "{valid}");
    }
    for invalid in ["#comment", "#Title", "README.md#title", "missing.md#title"] {
        assert_eq!(problems(invalid), 1, "{invalid}");
    }
}
