//! Messages, units, alerts and comments name pages of the manual. Those pages and their headings must exist.

use std::path::Path;

use crate::tidy::{anchors, collect_text_files, root};

const DIRECTORY: &str = "docs/";

/// The pages that the binary of the previous release names, whether or not the current one does.
const RELEASED: [&str; 26] = [
    "deploy/containers.md",
    "deploy/install.md",
    "deploy/migrate.md",
    "deploy/move-configuration.md",
    "deploy/relays.md",
    "deploy/tls.md",
    "operate/backup-schedule.md",
    "operate/backup.md",
    "operate/corrupt-files.md",
    "operate/declarative-configuration.md",
    "operate/disaster-recovery.md",
    "operate/disks.md",
    "operate/erasure-coding.md",
    "operate/large-clusters.md",
    "operate/recovery.md",
    "operate/shared-settings.md",
    "operate/stolen-machine.md",
    "reference/admin-api.md",
    "reference/configuration.md",
    "reference/failures.md",
    "reference/memory.md",
    "reference/migration.md",
    "reference/mirror.md",
    "reference/s3-compatibility.md",
    "use/event-notifications.md",
    "use/tests.md",
];

/// The problems of the references in a text: `PAGE`, `PAGE#anchor` and `"Heading" in PAGE`.
fn dead_references(text: &str, root: &Path) -> Vec<String> {
    // A message can continue on the next line of its string literal.
    let text = text.split("\\\n").map(str::trim_start).collect::<String>();
    let is_in_path = |c: char| c.is_ascii_alphanumeric() || "/-_.#".contains(c);
    let problem = |(start, _): (usize, &str)| {
        let (before, rest) = text.split_at(start);
        let (name, suffix) = rest.split(|c| !is_in_path(c)).next()?.split_once(".md")?;
        let Ok(page) = std::fs::read_to_string(root.join(format!("{name}.md"))) else {
            return Some(format!("names {name}.md, which does not exist"));
        };
        let heading = before.strip_suffix("\" in ").and_then(|rest| rest.rsplit('"').next());
        let anchor = match heading {
            Some(heading) => anchors(&format!("# {heading}")).pop()?,
            None => suffix.strip_prefix('#')?.trim_end_matches('.').to_owned(),
        };
        (!anchors(&page).contains(&anchor)).then(|| format!("names {anchor} in {name}.md, which has no such heading"))
    };
    text.match_indices(DIRECTORY).filter_map(problem).collect()
}

fn text_files(directory: &str) -> Vec<(String, String)> {
    let mut files = Vec::new();
    collect_text_files(&root().join(directory), &root(), &mut files);
    files
}

#[test]
fn named_pages_and_headings_exist() {
    let mut problems = Vec::new();
    for (path, text) in text_files("").iter().filter(|(path, _)| !path.ends_with(".md")) {
        let dead = dead_references(text, &root());
        problems.extend(dead.iter().map(|problem| format!("{path}: {problem}")));
    }
    for page in RELEASED {
        problems.extend(dead_references(&format!("{DIRECTORY}{page}"), &root()));
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn missing_pages_and_headings_are_detected() {
    let page = format!("{DIRECTORY}operate/recovery.md");
    for (text, expected) in [
        (format!("see {page}."), 0),
        (format!("{page}#site-failure."), 0),
        (format!("see \\\"Site failure\\\" in \\\n    {page}"), 0),
        (format!("see {DIRECTORY}operate/missing.md."), 1),
        (format!("{page}#missing"), 1),
        (format!("see \\\"Missing\\\" in \\\n    {page}"), 1),
    ] {
        assert_eq!(dead_references(&text, &root()).len(), expected, "{text}");
    }
}

#[test]
fn the_table_of_contents_lists_every_page() {
    let contents = std::fs::read_to_string(root().join(DIRECTORY).join("SUMMARY.md")).unwrap();
    for (path, _) in text_files(DIRECTORY) {
        let page = path.strip_prefix(DIRECTORY).unwrap();
        let is_listed = page == "SUMMARY.md" || contents.contains(&format!("]({page})"));
        assert!(is_listed || !page.ends_with(".md"), "SUMMARY.md does not list {page}");
    }
}
