//! The levels in a log filter.
//!
//! `tracing` reads any word that is not one of its levels as the name of a module, which turns off all other logging.

use tracing::level_filters::LevelFilter;

use crate::text::unquote;

/// The levels of `tracing`, each with the names that syslog, Python, Java and Go have for it.
const SYNONYMS: [(&str, &[&str]); 5] = [
    ("off", &["none", "silent"]),
    ("error", &["err", "crit", "critical", "fatal", "severe", "alert", "emerg", "panic"]),
    ("warn", &["warning"]),
    ("info", &["notice", "information", "informational"]),
    ("debug", &["verbose"]),
];

/// The filter without quotes and spaces, and with the level names of `tracing`.
pub(super) fn normalize(filter: &str) -> String {
    let directive = |directive: &str| match directive.trim().rsplit_once('=') {
        Some((target, name)) => format!("{}={}", target.trim(), level(name.trim())),
        None => level(directive.trim()).to_owned(),
    };
    let directives: Vec<String> = unquote(filter.trim()).split(',').map(directive).collect();
    directives.join(",")
}

fn level(name: &str) -> &str {
    let is_synonym = |synonyms: &[&str]| synonyms.iter().any(|synonym| synonym.eq_ignore_ascii_case(name));
    let found = SYNONYMS.into_iter().find(|(_, synonyms)| is_synonym(synonyms));
    found.map_or(name, |(level, _)| level)
}

/// Describes a word in the filter that is probably a misspelt level, because it is not a module of Trellis either.
pub fn misspelt_level(filter: &str) -> Option<String> {
    let filter = normalize(filter);
    let is_unknown = |word: &&str| {
        !word.is_empty()
            && !word.contains(['=', ':', '['])
            && !word.starts_with("trellis")
            && word.parse::<LevelFilter>().is_err()
    };
    let word = filter.split(',').find(is_unknown)?;
    Some(format!(
        "{word:?} is not a log level, so it selects only a module of that name; use error, warn, info, debug or trace, or \
         write {word}=trace for a module"
    ))
}
