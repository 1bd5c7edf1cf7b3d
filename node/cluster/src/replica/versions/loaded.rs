//! Loads as few rows of a versioned key as a request needs.
//!
//! Whether the current row [agrees](KeyRows::agrees) with the version rows depends on the newest version, and finding
//! that takes a range scan. The replica therefore keeps a *mark* for each key that disagrees, in the batch that changes
//! the key's rows. For an unmarked key, the newest version is the one in the current row, and point lookups suffice.
//! Listings read the marks of a range instead of the versions of each key. Marks are local, and a superfluous one only
//! costs time.
//!
//! In a versioned bucket, each key has one row per version, and a *current row* that points to the newest one
//! (`docs/design/versioning.md`).
//!
//! A partition's *epoch* is the layout in which this node last became its replica. A *stamp* is a unique version number
//! that is derived from a clock, and also serves as a Paxos ballot. A *cell* is a replica's state for one row: its
//! promise and its accepted value.

use std::collections::BTreeMap;

use trellis_env::seeded::NodeRules;
use trellis_env::tags::table::DISAGREEMENTS;
use trellis_spec::register::{Cell, Fetch};
use trellis_spec::row::{Object, Row, VersionedKey, successor};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{KeyRows, RowId, Version, VersionId, Window};
use trellis_storage::{Position, RowsError};

use super::convert::{map_cell, row_of, version_of};
use crate::common::keyspace::{CellsError, PartitionEpoch, physical};
use crate::replica::cells::Cells;
use crate::replica::cells::writer::RowChange;
use crate::wire::DecodeError;

/// The sizes of the first and of later steps of the search for the newest version.
const SEARCH_ROWS: [usize; 2] = [4, 512];

/// Some rows of one key.
pub(in crate::replica) struct LoadedKey<'a> {
    cells: &'a Cells,
    epoch: PartitionEpoch,
    key: &'a VersionedKey,
    pub(in crate::replica) rows: KeyRows<Object>,
    /// Whether the key has a mark.
    pub(super) is_marked: bool,
    /// Whether the newest version may be one that has not been loaded.
    needs_search: bool,
    /// How far the log must be durable before any of these rows is reported.
    pub(in crate::replica) written_at: Position,
}

/// The key of a mark within its epoch.
pub(crate) fn mark_of(key: &VersionedKey) -> Vec<u8> {
    [&key.bucket.0[..], &key.key].concat()
}

impl<'a> LoadedKey<'a> {
    /// Loads the current row, the row that it refers to, and the null version's row. `body` is the row whose inline
    /// body is needed; for a missing current row, that of the null version is loaded instead.
    pub(in crate::replica) fn load(
        cells: &'a Cells,
        epoch: PartitionEpoch,
        key: &'a VersionedKey,
        body: Option<RowId>,
    ) -> Result<Self, CellsError> {
        let (is_marked, written_at) = match cells.rows.get(&physical(DISAGREEMENTS, epoch, &mark_of(key))) {
            Ok(mark) => (mark.value.is_some(), mark.written_at),
            Err(RowsError::Corrupt) => (true, Position::default()),
            Err(error) => return Err(error.into()),
        };
        let mut loaded = LoadedKey {
            cells,
            epoch,
            key,
            rows: KeyRows::default(),
            is_marked,
            needs_search: is_marked,
            written_at,
        };
        let fetch = |is_needed| if is_needed { Fetch::Full } else { Fetch::Head };
        loaded.rows.current = loaded.read(RowId::Current, fetch(body == Some(RowId::Current)))?;
        match body {
            Some(RowId::Version(id)) => loaded.add(id, Fetch::Full)?,
            Some(RowId::Current) if loaded.rows.current.accepted.is_none() => {
                loaded.add(VersionId::Null, Fetch::Full)?
            }
            Some(RowId::Current) | None => {}
        }
        loaded.add(VersionId::Null, Fetch::Head)?;
        loaded.add_referenced()?;
        loaded.needs_search |= !loaded.rows.agrees::<NodeRules>();
        Ok(loaded)
    }

    fn read(&mut self, row: RowId, fetch: Fetch) -> Result<Cell<Version<Object>>, CellsError> {
        let stored = self.cells.load(self.epoch, &self.key.row(row).key, fetch)?;
        self.written_at = self.written_at.max(stored.written_at);
        Ok(map_cell(stored.value, version_of).ok_or(DecodeError::NoObject)?)
    }

    /// Loads a version's row, unless it has been loaded.
    pub(super) fn add(&mut self, id: VersionId, fetch: Fetch) -> Result<(), CellsError> {
        if !self.rows.versions.contains_key(&id) {
            let cell = self.read(RowId::Version(id), fetch)?;
            self.rows.versions.insert(id, cell);
        }
        Ok(())
    }

    fn add_referenced(&mut self) -> Result<(), CellsError> {
        match self.current() {
            Some(current) => self.add(current.id, Fetch::Head),
            None => Ok(()),
        }
    }

    /// The version in the current row.
    pub(in crate::replica) fn current(&self) -> Option<&Version<Object>> {
        self.rows.current.accepted.as_ref()?.content.live()
    }

    /// The loaded cell of a row.
    pub(in crate::replica) fn cell(&self, row: RowId) -> Option<&Cell<Version<Object>>> {
        match row {
            RowId::Current => Some(&self.rows.current),
            RowId::Version(id) => self.rows.versions.get(&id),
        }
    }

    /// Loads the newest row that holds a version with a stamp above `stamp`, unless it is known to be loaded.
    pub(super) fn search_above(&mut self, stamp: Stamp) -> Result<(), CellsError> {
        if !self.needs_search {
            return Ok(());
        }
        let (mut from, mut limit) = (self.key.versions(), SEARCH_ROWS[0]);
        let to = self.key.version(VersionId::Stamped(stamp)).key;
        loop {
            let page = self.cells.scan(self.epoch, &from, Some(&to), limit, usize::MAX)?;
            self.written_at = self.written_at.max(page.written_at);
            for (row, cell) in page.value.cells {
                if holds_value(&cell) && holds_value(self.insert(&row, cell)?) {
                    return Ok(());
                }
            }
            match page.value.bound {
                Some(bound) => (from, limit) = (bound, SEARCH_ROWS[1]),
                None => return Ok(()),
            }
        }
    }

    /// Adds a version row that a scan returned. A row that is loaded already may have been changed, and takes
    /// precedence.
    fn insert(&mut self, row: &[u8], cell: Cell<Row>) -> Result<&Cell<Version<Object>>, CellsError> {
        let id = stamped_id(row).ok_or(DecodeError::NoObject)?;
        let cell = map_cell(cell, version_of).ok_or(DecodeError::NoObject)?;
        Ok(self.rows.versions.entry(id).or_insert(cell))
    }

    /// Whether the current row agrees with the version rows, including changes to the loaded rows.
    pub(in crate::replica) fn agrees(&mut self) -> Result<bool, CellsError> {
        self.add_referenced()?;
        if !self.rows.agrees::<NodeRules>() {
            return Ok(false);
        }
        self.search_above(self.current().map_or(Stamp::ZERO, |current| current.stamp))?;
        Ok(!self.needs_search || self.rows.agrees::<NodeRules>())
    }

    /// Loads the rows of a window, up to `max_bytes`. Returns the stamp of the first row that was not loaded.
    pub(super) fn add_window(&mut self, window: Window, max_bytes: usize) -> Result<Option<Stamp>, CellsError> {
        let prefix = self.key.versions();
        let to = successor(&prefix).expect("a table tag is below 0xff");
        let from = window.below.map_or(prefix, |below| after_version(self.key, below));
        let limit = window.limit.max(1) as usize;
        let page = self.cells.scan(self.epoch, &from, Some(&to), limit, max_bytes)?;
        self.written_at = self.written_at.max(page.written_at);
        for (row, cell) in page.value.cells {
            self.insert(&row, cell)?;
        }
        Ok(page.value.bound.and_then(|bound| stamped_id(&bound)?.stamp()))
    }

    /// Copies the loaded rows, so that [`LoadedKey::changes`] can report their previous values.
    pub(super) fn save(&self, rows: impl IntoIterator<Item = RowId>) -> BTreeMap<RowId, Cell<Row>> {
        rows.into_iter().map(|row| (row, self.stored_form(row))).collect()
    }

    /// The changes that store the rows of a transaction.
    pub(super) fn changes(&self, transaction: &[RowId], mut saved: BTreeMap<RowId, Cell<Row>>) -> Vec<RowChange> {
        let change = |row: &RowId| RowChange {
            key: self.key.row(*row).key,
            before: saved
                .remove(row)
                .expect("a request changes only the rows that it addresses or carries"),
            after: self.stored_form(*row),
        };
        transaction.iter().map(change).collect()
    }

    /// A loaded row as it is stored.
    pub(in crate::replica) fn stored_form(&self, row: RowId) -> Cell<Row> {
        let cell = self.cell(row).cloned();
        let cell = cell.and_then(|cell| map_cell(cell, |version| Some(row_of(version))));
        cell.unwrap_or_default()
    }

    /// Replaces a loaded row with one that is about to be stored.
    pub(super) fn set(&mut self, row: RowId, cell: Cell<Row>) -> Result<(), CellsError> {
        let cell = map_cell(cell, version_of).ok_or(DecodeError::NoObject)?;
        match row {
            RowId::Current => self.rows.current = cell,
            RowId::Version(id) => drop(self.rows.versions.insert(id, cell)),
        }
        Ok(())
    }
}

fn holds_value<V: trellis_spec::register::Value>(cell: &Cell<V>) -> bool {
    (cell.accepted.as_ref()).is_some_and(|accepted| accepted.content.live().is_some())
}

fn stamped_id(row: &[u8]) -> Option<VersionId> {
    match VersionedKey::of_row(row, 0)? {
        (_, RowId::Version(id)) => Some(id),
        (_, RowId::Current) => None,
    }
}

/// The lowest row key of the versions that are older than `stamp`.
pub(crate) fn after_version(key: &VersionedKey, stamp: Stamp) -> Vec<u8> {
    let mut row = key.version(VersionId::Stamped(stamp)).key;
    row.push(0);
    row
}
