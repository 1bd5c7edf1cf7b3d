//! Generates the problem codes in `docs/reference/status-and-health.md` from their doc comments.

use schemars::schema_for;
use trellis_testkit::manual::{Page, Row};

use super::{Problem, ProblemCode};

const PAGE: Page<'static> = Page {
    path: "docs/reference/status-and-health.md",
    test: "--lib manual",
    header: &["Code", "Severity", "Meaning"],
    tables: &[("problem-codes", &[""])],
    links: &[
        ("cannot-vote", "count towards quorums", "#nodes-that-cannot-vote"),
        ("under-replicated", "need an unreachable node", "../operate/repair-and-scrub.md#unreadable-objects"),
        ("blocks-retained", "retains blocks", "failures.md#retained-blocks"),
        ("events-lost", "webhook", "../use/event-notifications.md#monitor-delivery"),
        ("role-open", "Every user of a provider", "identity.md#open-roles"),
        ("node-too-old", "too old", "../operate/upgrade.md#compatibility"),
    ],
};

#[test]
fn problem_codes_match_the_source() {
    let schema = schema_for!(ProblemCode).to_value();
    let variants = schema["oneOf"].as_array().unwrap();
    let row = |code: &ProblemCode| {
        let name = code.name();
        let severity = Problem::new(*code, "", "").severity.name();
        let variant = variants.iter().find(|variant| variant["const"] == name).unwrap();
        let meaning = variant["description"].as_str().unwrap();
        Row { name: name.to_owned(), cells: vec![format!("`{name}`"), severity.to_owned(), meaning.to_owned()] }
    };
    PAGE.check(&Vec::from_iter(ProblemCode::ALL.iter().map(row)));
}
