//! Chooses the snapshot to restore.

use crate::backup::repository::{RunId, SnapshotList, Summary};
use crate::xml::format_time;

/// Selects a snapshot.
#[derive(Debug, Clone)]
pub enum Selector {
    Newest,
    /// The newest snapshot that started in this second since the Unix epoch, or earlier.
    Time(u64),
    Id(String),
}

/// Whether the time of each snapshot is at least that of all earlier ones. Otherwise a clock was wrong.
///
/// An earlier time that is after both the present and the newest snapshot is wrong itself, and so is ignored.
fn are_in_order(snapshots: &[Summary], now_ms: u64) -> Vec<bool> {
    let limit_ms = snapshots.last().map_or(now_ms, |newest| newest.time_ms.max(now_ms));
    let mut latest_ms = 0;
    let is_in_order = |snapshot: &Summary| {
        let is_in_order = (latest_ms..=limit_ms).contains(&snapshot.time_ms);
        latest_ms = if is_in_order { snapshot.time_ms } else { latest_ms };
        is_in_order
    };
    snapshots.iter().map(is_in_order).collect()
}

/// Returns a snapshot, and a note if a later one was skipped.
///
/// It never substitutes an older snapshot for one that is unreadable, because that could overwrite newer data.
pub(crate) fn choose(list: &SnapshotList, selector: &Selector, now_ms: u64) -> Result<(RunId, Option<String>), String> {
    let is_match = |summary: &Summary| match selector {
        Selector::Newest => true,
        Selector::Time(time_s) => summary.time_ms / 1000 <= *time_s,
        Selector::Id(id) => summary.id.to_string() == *id,
    };
    let in_order = are_in_order(&list.snapshots, now_ms);
    let is_eligible = |index: &usize| in_order[*index] || !matches!(selector, Selector::Time(_));
    let matches = (0..list.snapshots.len()).filter(|index| is_match(&list.snapshots[*index]));
    let index = matches.clone().rfind(is_eligible);
    let skipped = matches.max().filter(|last| Some(*last) != index).map(|last| {
        let id = list.snapshots[last].id;
        format!("The time of snapshot {id} is out of order, because a clock was wrong. --at selects it only by its ID.")
    });
    let chosen = index.map(|index| list.snapshots[index].id);
    let next = list.snapshots.get(index.map_or(0, |index| index + 1));
    let unreadable = list.unreadable.iter().find(|(id, _)| match selector {
        Selector::Id(wanted) => id.to_string() == *wanted,
        Selector::Newest | Selector::Time(_) => Some(*id) > chosen && next.is_none_or(|next| *id < next.id),
    });
    match (unreadable, chosen, next) {
        (Some((id, cause)), ..) => Err(format!(
            "snapshot {id} is unreadable; pass another ID from `trellis backup snapshots` with --at: {cause}"
        )),
        (None, Some(id), _) => Ok((id, skipped)),
        (None, None, Some(oldest)) => Err(format!(
            "no snapshot matches --at; the oldest is from {}, and `trellis backup snapshots` lists all{}",
            format_time(oldest.time_ms),
            skipped.map(|note| format!(". {note}")).unwrap_or_default()
        )),
        (None, None, None) => Err("the repository has no snapshot; `trellis backup create` adds one".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_never_selects_a_snapshot_that_is_out_of_order() {
        let chosen = |times_s: &[u64], at_s: u64| {
            let summary = |(index, time_s): (usize, &u64)| Summary {
                id: format!("{index}-0").try_into().unwrap(),
                time_ms: time_s * 1000,
                ..Summary::default()
            };
            let list = SnapshotList {
                snapshots: times_s.iter().enumerate().map(summary).collect(),
                ..SnapshotList::default()
            };
            let (id, note) = choose(&list, &Selector::Time(at_s), 100_000).ok()?;
            Some((list.snapshots.iter().position(|summary| summary.id == id)?, note.is_some()))
        };
        assert_eq!(chosen(&[50, 1, 2, 60], 55), Some((0, true)));
        assert_eq!(chosen(&[50, 1, 2, 60], 60), Some((3, false)));
        assert_eq!(chosen(&[50, 1, 2, 60], 40), None);
        assert_eq!(chosen(&[50, 900, 60, 70], 65), Some((2, false)));
    }
}
