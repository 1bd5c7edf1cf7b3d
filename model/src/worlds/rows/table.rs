//! A state as a table, with one line per node and one column per row, followed by the messages and operations.
//!
//! [`rows`](crate::worlds::rows) defines *seat* and *late request*.

use trellis_spec::stamp::Stamp;

use super::show::{show_cell, show_request, show_stamp, show_view};
use super::{State, World};
use crate::story::elements::{Names, Table};

impl World {
    /// The state as a table, with these node names.
    pub fn table(&self, state: &State, names: &Names) -> Table {
        let rows = state.columns.iter().map(|column| column.rows.len()).max();
        let mut head = vec!["node".to_owned()];
        head.extend((0..rows.unwrap_or(0)).map(|row| format!("row {row}")));
        let has_view_column = self.has_transitions();
        if has_view_column {
            head.push("view".to_owned());
        }
        let by_name = names.by_name();
        let lines = by_name.iter().map(|index| {
            let column = &state.columns[usize::from(*index)];
            let is_dirty = !column.durable.is_empty() && column.durable != column.rows;
            let notes = [(column.dead, " (failed)"), (is_dirty, " (not durable)")];
            let mut notes: String = notes.iter().filter(|(applies, _)| *applies).map(|(_, note)| *note).collect();
            if column.watermark != Stamp::ZERO {
                notes += &format!(" (purge watermark {})", show_stamp(column.watermark));
            }
            let mut line = vec![format!("{}{notes}", names.of(*index))];
            line.extend(column.rows.iter().map(show_cell));
            line.resize(head.len() - usize::from(has_view_column), String::new());
            if has_view_column {
                let synced = column.layout_state.synced.0;
                line.push(format!("{}, synced for {synced}", show_view(column.layout_state.view)));
            }
            line
        });
        Table { rows: lines.collect(), below: lines_below(state, names, &by_name), head }
    }
}

fn lines_below(state: &State, names: &Names, by_name: &[u8]) -> Vec<String> {
    let mut lines = Vec::new();
    for index in by_name {
        let late = state.columns[usize::from(*index)].late.iter();
        let name = names.of(*index);
        lines.extend(late.map(|(_, key, request)| format!("in flight to {name}: {}", show_request(*key, request))));
    }
    let ops = state.ops.iter().enumerate();
    let columns: Vec<char> = (0..state.columns.len() as u8).map(|index| names.of(index)).collect();
    lines.extend(ops.map(|(index, op)| format!("#{index}: {}", state.show_progress(index, op, &columns))));
    lines.push(state.verdict.to_string());
    lines
}
