//! Finds the lifecycle rules that would delete the objects of a snapshot as soon as they are restored.

use std::collections::BTreeSet;

use trellis_s3api::object::Timestamp;
use trellis_s3api::settings::lifecycle::{Action, Lifecycle, Position, VersionSubject};
use trellis_s3api::tags::{Tag, Tags};

use super::Restore;
use crate::backup::entry::{StoredVersion, is_in_path, ranges_with};
use crate::error::{Error, Result};
use crate::job::Job;
use crate::xml::Element;

/// The time by which the destination evaluates rules.
#[derive(Clone, Copy)]
struct Calendar {
    now_ms: u64,
    day_ms: u64,
    /// Whether the objects have the modification times of the snapshot.
    keeps_times: bool,
}

impl Restore {
    /// The indices of the rules that are due for a version at or below the path `prefix`.
    pub(super) async fn due_rules(
        &self,
        job: &Job,
        prefix: &str,
        rules: &Element,
        keeps_times: bool,
    ) -> Result<BTreeSet<usize>> {
        let calendar = Calendar { now_ms: job.session.now_ms(), day_ms: job.destination.day_ms, keeps_times };
        let mut due = BTreeSet::new();
        let mut open = Vec::new();
        for (index, rule) in rules.all("Rule").enumerate().filter(|(_, rule)| may_delete(rule)) {
            let document = Element::group(&rules.name, vec![rule.clone()]).to_document();
            match Lifecycle::parse(&document) {
                Some(lifecycle) => open.push((index, lifecycle)),
                // A rule of another store may mean anything.
                None => drop(due.insert(index)),
            }
        }
        for range in ranges_with::<StoredVersion>(&self.segments, &job.destination.name, prefix) {
            if open.is_empty() {
                break;
            }
            let mut versions: Vec<StoredVersion> = Vec::new();
            for segment in range {
                match self.context.repository.entries(segment).await {
                    Ok(entries) => versions.extend(entries),
                    // The restore of the objects reports this.
                    Err(Error::Corrupt(_)) => {}
                    Err(error) => return Err(self.context.halt(&error)),
                }
            }
            versions.retain(|version| is_in_path(&version.key, prefix) && version.error.is_none());
            for history in versions.chunk_by(|a, b| a.key == b.key) {
                let deleting = open.extract_if(.., |(_, lifecycle)| deletes_any(lifecycle, history, calendar));
                due.extend(deleting.map(|(index, _)| index));
            }
        }
        Ok(due)
    }
}

fn may_delete(rule: &Element) -> bool {
    let expiration = rule.child("Expiration").or(rule.child("NoncurrentVersionExpiration"));
    rule.get("Status") == Some("Enabled") && expiration.is_some()
}

/// Whether a rule is due to delete or hide one of the versions of a key, which are ordered oldest first.
fn deletes_any(lifecycle: &Lifecycle, history: &[StoredVersion], calendar: Calendar) -> bool {
    let mut position = Position::Current { is_only_version: history.len() == 1 };
    // A delete marker gets the time of its restore, unless a version follows it.
    let mut time = Timestamp::from_ms(calendar.now_ms);
    let mut noncurrent = 0;
    for version in history.iter().rev() {
        if version.etag.is_some() {
            if calendar.keeps_times {
                time = Timestamp::from_ms(version.modified_ms);
            }
            let tags = if lifecycle.needs_tags() { tags_of(version) } else { Tags::default() };
            let subject = VersionSubject {
                key: &version.key,
                modified: time,
                object: Some((version.size, &tags, None)),
                position,
            };
            let action = lifecycle.action(subject, Timestamp::from_ms(calendar.now_ms), calendar.day_ms);
            if matches!(action, Some((Action::Expire | Action::DeleteVersion, _))) {
                return true;
            }
            noncurrent += usize::from(matches!(position, Position::Noncurrent { .. }));
        }
        position = Position::Noncurrent { since: time, newer_noncurrent: noncurrent };
    }
    false
}

fn tags_of(version: &StoredVersion) -> Tags {
    let document = version.documents.get("tagging");
    let root = document.and_then(|document| Element::parse(document.body.as_bytes()));
    let tag = |element: &Element| Tag {
        key: element.get("Key").unwrap_or_default().to_owned(),
        value: element.get("Value").unwrap_or_default().to_owned(),
    };
    root.iter().flat_map(|root| root.list("TagSet", "Tag")).map(tag).collect()
}

/// The rules, of which those with these indices are disabled.
pub(super) fn disable(rules: &Element, indices: &BTreeSet<usize>) -> Element {
    let mut disabled = rules.clone();
    let all = disabled.children.iter_mut().filter(|child| child.name == "Rule");
    for (_, rule) in all.enumerate().filter(|(index, _)| indices.contains(index)) {
        rule.set("Status", "Disabled");
    }
    disabled
}

/// The quoted IDs of the rules with these indices.
pub(super) fn names(rules: &Element, indices: &BTreeSet<usize>) -> Vec<String> {
    let selected = rules.all("Rule").enumerate().filter(|(index, _)| indices.contains(index));
    selected.map(|(_, rule)| format!("{:?}", rule.get("ID").unwrap_or_default())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn noncurrent_version_ages_from_its_successor_unless_that_is_a_restored_marker() {
        let rule = "<LifecycleConfiguration><Rule><ID>old</ID><Status>Enabled</Status><Filter/><NoncurrentVersionExpiration>\
                    <NoncurrentDays>5</NoncurrentDays></NoncurrentVersionExpiration></Rule></LifecycleConfiguration>";
        let lifecycle = Lifecycle::parse(rule).unwrap();
        let is_due = |successor_day: u64, is_marker: bool, keeps_times: bool| {
            let version = |day: u64, is_marker: bool| StoredVersion {
                etag: (!is_marker).then(|| "etag".into()),
                modified_ms: day * 10,
                ..StoredVersion::default()
            };
            let calendar = Calendar { now_ms: 1000, day_ms: 10, keeps_times };
            deletes_any(&lifecycle, &[version(1, false), version(successor_day, is_marker)], calendar)
        };
        assert!(is_due(2, false, true));
        assert!(!is_due(99, false, true) && !is_due(2, true, true) && !is_due(2, false, false));
    }
}
