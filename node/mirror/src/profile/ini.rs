//! The syntax of the AWS configuration files.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use crate::error::{Error, Result};

/// The settings of one section by their lower-case names. A nested setting is named `PARENT.NAME`.
pub(super) type Section = BTreeMap<String, String>;

/// Reads a text file. Returns `None` if it does not exist.
pub(crate) fn read_text(path: &Path) -> Result<Option<String>> {
    let error = |cause: String| Error::Other(format!("cannot read {}: {cause}", path.display()));
    let bytes = match std::fs::read(path) {
        Err(cause) if cause.kind() == ErrorKind::NotFound => return Ok(None),
        read => read.map_err(|cause| error(cause.to_string()))?,
    };
    let text = trellis_text::decode(&bytes).map_err(|cause| error(cause.to_string()))?;
    // Files that were concatenated have further byte order marks.
    Ok(Some(text.replace("\n\u{feff}", "\n")))
}

/// Parses a file into its sections, whose names have single spaces. An error never repeats a line, which may contain a
/// secret.
pub(super) fn parse(text: &str, path: &Path) -> Result<BTreeMap<String, Section>> {
    let mut sections = BTreeMap::<String, Section>::new();
    let mut section_name = None;
    // The last setting without a value, and its indentation.
    let mut parent: Option<(String, usize)> = None;
    for (index, raw_line) in text.replace("\r\n", "\n").split(['\n', '\r']).enumerate() {
        let error = |cause: &str| Error::Other(format!("{}, line {}: {cause}", path.display(), index + 1));
        let line = without_comment(raw_line).trim_matches(|c: char| c.is_whitespace() || c == '\u{1a}');
        if line.is_empty() {
            continue;
        }
        if let Some(header) = line.strip_prefix('[') {
            let (name, _) = header.split_once(']').ok_or_else(|| error("the section name has no closing ]"))?;
            let name = name.replace(['"', '\''], " ").split_whitespace().collect::<Vec<_>>().join(" ");
            sections.entry(name.clone()).or_default();
            (section_name, parent) = (Some(name), None);
            continue;
        }
        let (name, value) = line.split_once(['=', ':']).ok_or_else(|| error("expected NAME = VALUE"))?;
        let section = section_name.as_ref().and_then(|name| sections.get_mut(name));
        let section = section.ok_or_else(|| error("a setting must follow a line such as [profile NAME]"))?;
        let name = name.trim().to_ascii_lowercase();
        let value = unquote(value.trim());
        let indentation = raw_line.chars().take_while(|c| c.is_whitespace()).count();
        parent = parent.filter(|(_, outer)| indentation > *outer);
        match &parent {
            _ if value.is_empty() && parent.is_none() => parent = Some((name, indentation)),
            _ if value.is_empty() => {}
            Some((outer, _)) => drop(section.insert(format!("{outer}.{name}"), value.to_owned())),
            None => drop(section.insert(name, value.to_owned())),
        }
    }
    Ok(sections)
}

/// Removes a comment, which starts with `#` or `;` at the start of the line or after white space.
fn without_comment(line: &str) -> &str {
    let mut follows_space = true;
    for (index, character) in line.char_indices() {
        if follows_space && matches!(character, '#' | ';') {
            return &line[..index];
        }
        follows_space = character.is_whitespace();
    }
    line
}

fn unquote(value: &str) -> &str {
    let quotes = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];
    let inner = quotes.iter().find_map(|(open, close)| value.strip_prefix(*open)?.strip_suffix(*close));
    inner.unwrap_or(value)
}
