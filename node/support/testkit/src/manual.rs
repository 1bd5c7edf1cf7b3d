//! Keeps the generated tables of the manual up to date.
//!
//! A generated table stands between the lines `<!-- generated: NAME -->` and `<!-- end generated -->` of a page that is
//! otherwise written by hand. A test fails if the table is out of date, and rewrites it if `UPDATE_DOCS` is set.
//!
//! The tables of the configuration, the metrics, the problem codes and the claims come from the descriptions at their
//! definitions. These files are generated entirely, by tests of their own:
//!
//! - The CLI reference, from the help texts.
//! - The page on S3 compatibility, from `s3api/src/routing/surface.rs`.
//! - `deploy/openapi.json`, from the route table and the doc comments of its types.
//!   `node/admin/src/api/openapi/tests.rs` explains how to add a type.

use std::path::Path;

const START: &str = "<!-- generated: ";
const END: &str = "<!-- end generated -->";

/// A page of the manual with generated tables.
pub struct Page<'a> {
    /// The path of the page, relative to the root of the repository.
    pub path: &'a str,
    /// The arguments of `cargo test --workspace` that select the test of this page.
    pub test: &'a str,
    /// The header row of every table.
    pub header: &'a [&'a str],
    /// The name of each table, with the prefixes of its rows' names. A row belongs to the longest prefix that matches.
    pub tables: &'a [(&'a str, &'a [&'a str])],
    /// Links for descriptions that are plain text in the source: the name of a row, a phrase in it, and the target.
    pub links: &'a [(&'a str, &'a str, &'a str)],
}

/// A row of a generated table.
pub struct Row {
    /// The name that selects the row's table and links.
    pub name: String,
    /// The cells, as Markdown.
    pub cells: Vec<String>,
}

impl Page<'_> {
    /// Checks that the page has exactly these rows, or writes them if `UPDATE_DOCS` is set. Returns the page's text.
    pub fn check(&self, rows: &[Row]) -> String {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").join(self.path);
        let current = std::fs::read_to_string(&file).unwrap();
        let expected = self.fill(&current, rows);
        if current != expected {
            let command = format!("UPDATE_DOCS=1 cargo test --workspace {}", self.test);
            assert!(std::env::var_os("UPDATE_DOCS").is_some(), "{} is out of date; run\n{command}", self.path);
            std::fs::write(file, &expected).unwrap();
        }
        expected
    }

    /// Replaces the generated tables in `text`.
    fn fill(&self, text: &str, rows: &[Row]) -> String {
        let path = self.path;
        assert_eq!(text.matches(START).count(), self.tables.len(), "{path} has the wrong number of generated tables");
        for (name, ..) in self.links {
            assert!(rows.iter().any(|row| row.name == *name), "{name} has a link, but no row in {path}");
        }
        let mut text = text.to_owned();
        for (name, _) in self.tables {
            let marker = format!("{START}{name} -->\n");
            let start = text.find(&marker).unwrap_or_else(|| panic!("{path} has no line {marker}")) + marker.len();
            let length = text[start..].find(END).filter(|length| !text[start..][..*length].contains(START));
            let length = length.unwrap_or_else(|| panic!("the table {name} in {path} has no line {END}"));
            let header = format!("| {} |\n|{}\n", self.header.join(" | "), "---|".repeat(self.header.len()));
            let lines: String =
                rows.iter().filter(|row| self.table_of(row) == *name).map(|row| self.line(row)).collect();
            text.replace_range(start..start + length, &format!("\n{header}{lines}\n"));
        }
        text
    }

    fn table_of(&self, row: &Row) -> &str {
        let prefixes =
            self.tables.iter().flat_map(|(table, prefixes)| prefixes.iter().map(move |prefix| (table, prefix)));
        let longest =
            prefixes.filter(|(_, prefix)| row.name.starts_with(**prefix)).max_by_key(|(_, prefix)| prefix.len());
        longest.unwrap_or_else(|| panic!("{} belongs to no table of {}", row.name, self.path)).0
    }

    fn line(&self, row: &Row) -> String {
        let mut cells: Vec<String> = row.cells.iter().map(|cell| cell.replace('\n', " ").replace('|', "\\|")).collect();
        for (name, phrase, target) in self.links.iter().filter(|(name, ..)| *name == row.name) {
            let description = cells.last_mut().unwrap();
            assert!(description.contains(phrase), "the description of {name} has no {phrase:?} to link from");
            *description = description.replacen(phrase, &format!("[{phrase}]({target})"), 1);
        }
        format!("| {} |\n", cells.join(" | "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: Page<'static> = Page {
        path: "page.md",
        test: "",
        header: &["Key", "Text"],
        tables: &[("all", &["a"]), ("some", &["ab"])],
        links: &[("ab", "b", "b.md")],
    };

    fn text(all: &str, some: &str) -> String {
        format!("one\n{START}all -->\n{all}{END}\ntwo\n{START}some -->\n{some}{END}\nthree\n")
    }

    fn row(name: &str, description: &str) -> Row {
        Row { name: name.to_owned(), cells: vec![name.to_owned(), description.to_owned()] }
    }

    #[test]
    fn only_the_text_between_the_markers_is_replaced() {
        let filled = PAGE.fill(&text("stale\n", ""), &[row("ab", "b or b"), row("ac", "x |\ny")]);
        let table = |line: &str| format!("\n| Key | Text |\n|---|---|\n{line}\n\n");
        assert_eq!(filled, text(&table("| ac | x \\| y |"), &table("| ab | [b](b.md) or b |")));
    }

    #[test]
    #[should_panic(expected = "z belongs to no table")]
    fn row_without_a_table_is_not_dropped() {
        PAGE.fill(&text("", ""), &[row("ab", "b"), row("z", "")]);
    }

    #[test]
    #[should_panic(expected = "the table all in page.md has no line")]
    fn missing_end_marker_does_not_swallow_the_following_text() {
        PAGE.fill(&text("", "").replacen(END, "", 1), &[row("ab", "b")]);
    }
}
