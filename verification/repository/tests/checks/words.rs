//! Limits the handwritten words in each part of the manual, so that it cannot grow unnoticed.

use crate::tidy::{collect_text_files, root};

const DIRECTORY: &str = "docs/";

/// The directory of each part, and its budget in words. A page belongs to the first part that contains it, so the last
/// part is the rest of the manual.
const BUDGETS: [(&str, usize); 4] =
    [("design/", 23_370), ("development/", 13_710), ("reference/", 37_450), ("", 39_170)];

/// The pages and directories that are generated entirely.
const GENERATED: [&str; 3] = ["reference/cli.md", "reference/cli/", "reference/s3-compatibility.md"];

/// The lines around generated text in any other page. The first continues with a name.
const START_MARKER: &str = "<!-- generated: ";
const END_MARKER: &str = "<!-- end generated -->";

/// Counts words as `wc -w` does, without the generated text and its markers. Returns `None` if the markers are not in
/// pairs, because a missing end would hide the rest of the page.
fn handwritten_words(page: &str) -> Option<usize> {
    let mut words = 0;
    let mut is_generated = false;
    for line in page.lines() {
        let is_start = line.starts_with(START_MARKER);
        if is_start || line == END_MARKER {
            if is_start == is_generated {
                return None;
            }
            is_generated = is_start;
        } else if !is_generated {
            words += line.split_whitespace().count();
        }
    }
    (!is_generated).then_some(words)
}

/// The directory of the part to which a file of the manual counts, unless it is generated or is not a page.
fn part_of(page: &str) -> Option<&'static str> {
    let is_handwritten = page.ends_with(".md") && !GENERATED.iter().any(|prefix| page.starts_with(prefix));
    BUDGETS.iter().map(|(part, _)| *part).find(|part| is_handwritten && page.starts_with(part))
}

#[test]
fn each_part_of_the_manual_is_within_its_word_budget() {
    let manual = root().join(DIRECTORY);
    let mut files = Vec::new();
    collect_text_files(&manual, &manual, &mut files);

    let mut problems = Vec::new();
    for (part, budget) in BUDGETS {
        let name = if part.is_empty() { "the rest of the manual".to_owned() } else { format!("{DIRECTORY}{part}") };
        let mut words = 0;
        for (page, text) in files.iter().filter(|(page, _)| part_of(page) == Some(part)) {
            match handwritten_words(text) {
                Some(count) => words += count,
                None => problems.push(format!("{DIRECTORY}{page}: end each generated text with one line {END_MARKER}")),
            }
        }
        assert!(words > 0, "{name} has no pages");
        if words > budget {
            problems.push(format!(
                "{name} has {words} handwritten words, but its budget is {budget}. Remove a topic, or move it into the \
                 code; see \"What belongs on a page\" in docs/development/writing.md. If a new feature needs the \
                 words, raise the budget in {}.",
                file!()
            ));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn generated_text_is_not_counted() {
    let start = format!("{START_MARKER}metrics -->");
    for (page, expected) in [
        ("# Two  words\n\n| a | b |\n|---|---|".to_owned(), Some(9)),
        (format!("one\n{start}\nnot counted\n{END_MARKER}\ntwo three"), Some(3)),
        (format!("one\n{start}\nnever ended"), None),
        (format!("{start}\n{start}\n{END_MARKER}"), None),
        (format!("one\n{END_MARKER}"), None),
    ] {
        assert_eq!(handwritten_words(&page), expected, "{page}");
    }
}

#[test]
fn only_handwritten_pages_belong_to_a_part() {
    for (page, expected) in [
        ("design/blocks.md", Some("design/")),
        ("reference/configuration.md", Some("reference/")),
        ("use/sharing.md", Some("")),
        ("reference/cli.md", None),
        ("reference/cli/bucket.md", None),
        ("images/features.svg", None),
    ] {
        assert_eq!(part_of(page), expected, "{page}");
    }
}
