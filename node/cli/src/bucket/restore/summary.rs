//! The accumulated result of a preview or a restore, and its text.

use serde::Serialize;
use trellis_store::{RestoreFailure, RestoreGroup, RestorePage, RestoreTotals};

use crate::terminal::output::{bytes, counted, table};

/// The maximum number of failures in the JSON output. Standard error has all of them.
const FAILURES_MAX: usize = 1000;

#[derive(Debug, Default, Serialize)]
pub(super) struct Summary {
    #[serde(flatten)]
    pub(super) totals: RestoreTotals,
    /// The number of keys that failed.
    pub(super) failed: u64,
    failures: Vec<RestoreFailure>,
    /// Whether the last page was reached.
    complete: bool,
}

impl Summary {
    pub(super) fn add(&mut self, page: RestorePage) {
        self.totals.add(page.totals);
        self.failed += page.failures.len() as u64;
        self.failures.extend(page.failures);
        self.failures.truncate(FAILURES_MAX);
        self.complete = page.cursor.is_none();
    }

    /// The number of objects that were examined.
    pub(super) fn examined(&self) -> u64 {
        self.totals.objects() + self.failed
    }

    /// A table of the planned changes, with sample keys. Keys are escaped because clients choose them.
    pub(super) fn preview(&self) -> String {
        let totals = &self.totals;
        let groups = [
            ("roll back", &totals.roll_back, "overwritten since then"),
            ("undelete", &totals.undelete, "deleted since then"),
            ("hide", &totals.hide, "no version from that time; gets a delete marker"),
            ("skip", &totals.no_history, "no history: written later, without versioning"),
            ("keep", &totals.keep, "no version from that time"),
            ("unchanged", &totals.unchanged, "same as the version from that time"),
        ];
        let row = |(action, group, reason): &(&str, &RestoreGroup, &str)| {
            let objects = group.objects.to_string();
            let size = bytes(group.bytes);
            [(*action).to_owned(), objects, size, (*reason).to_owned()]
        };
        let rows = groups.iter().filter(|(_, group, _)| group.objects > 0).map(row);
        let mut text = table(["ACTION", "OBJECTS", "SIZE", "REASON"], rows);
        for (action, group, _) in groups.iter().take(4).filter(|(_, group, _)| group.objects > 0) {
            text += &format!("\n\nTo {action}:");
            text.extend(group.sample.iter().map(|key| format!("\n  {key:?}")));
            let more = group.objects.saturating_sub(group.sample.len() as u64);
            if more > 0 {
                text += &format!("\n  and {more} more");
            }
        }
        text
    }

    /// One line with the changes that were made.
    pub(super) fn result(&self) -> String {
        let totals = &self.totals;
        let changed = format!(
            "Changed {}: {} rolled back, {} undeleted, {} hidden.",
            counted(totals.changes(), "object", "objects"),
            totals.roll_back.objects,
            totals.undelete.objects,
            totals.hide.objects
        );
        match totals.no_history.objects {
            0 => changed,
            skipped => format!("{changed} Skipped {} without history.", counted(skipped, "key", "keys")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preview_escapes_keys_and_counts_the_rest() {
        let mut summary = Summary::default();
        summary.totals.undelete =
            RestoreGroup { objects: 3, bytes: 2048, sample: vec!["a\u{1b}[2J\n\u{202e}é".to_owned()] };
        let expected = r#"ACTION    OBJECTS  SIZE     REASON
undelete  3        2.0 KiB  deleted since then

To undelete:
  "a\u{1b}[2J\n\u{202e}é"
  and 2 more"#;
        assert_eq!(summary.preview(), expected);
    }
}
