//! Loads as few rows of a versioned key as a request needs, with the help of its [mark](super#marks). A key has a mark
//! while its *current row*, the copy of its current version, disagrees with its version rows. A *stamped row* holds a
//! version other than the null version.

use alloc::collections::btree_map::Entry;

use super::outcome::Rejection;
use super::store::{RowRef, Store, Unreadable};
use crate::flaw::{Flaw, Rules};
use crate::register::{Cell, Fetch, Value};
use crate::stamp::Stamp;
use crate::version::{KeyRows, RowId, Snapshot, Version, VersionId, Window};

/// Some rows of one key.
pub(super) struct LoadedKey<P> {
    pub(super) rows: KeyRows<P>,
    is_marked: bool,
    /// Whether the newest version may be one that has not been loaded.
    needs_search: bool,
}

/// Whether the current row of the key in `store` [agrees](KeyRows::agrees) with its version rows.
pub fn key_agrees<S: Store, R: Rules>(store: &mut S) -> Result<bool, Rejection> {
    LoadedKey::load::<S, R>(store, None)?.agrees::<S, R>(store)
}

/// A row of a versioned key as it is stored.
pub(super) fn stored_form<S: Store>(store: &S, cell: Cell<Version<S::Payload>>) -> Cell<S::Value> {
    let cell = cell.try_map(|version| Some(store.value_of(version)));
    cell.unwrap_or_default()
}

fn version_form<S: Store>(store: &S, cell: Cell<S::Value>) -> Result<Cell<Version<S::Payload>>, Rejection> {
    let cell = cell.try_map(|value| store.version_of(value));
    cell.ok_or(Rejection::NotAVersion)
}

fn read<S: Store>(store: &mut S, row: RowId, fetch: Fetch) -> Result<Cell<Version<S::Payload>>, Rejection> {
    let cell = store.row(RowRef::OfKey(row), fetch)?;
    version_form(store, cell)
}

impl<P: Value> LoadedKey<P> {
    /// Loads the current row, the row that it refers to, and the null version's row. `body` is the row whose inline
    /// body is needed; for a missing current row, that of the null version is loaded instead.
    pub(super) fn load<S: Store<Payload = P>, R: Rules>(store: &mut S, body: Option<RowId>) -> Result<Self, Rejection> {
        let is_marked = match store.mark() {
            Err(Unreadable::Corrupt) => true,
            mark => mark?,
        };
        let mut loaded = LoadedKey {
            rows: KeyRows::default(),
            is_marked,
            needs_search: is_marked && !R::has_flaw(Flaw::MarkIgnored),
        };
        let fetch = if body == Some(RowId::Current) { Fetch::Full } else { Fetch::Metadata };
        loaded.rows.current = read(store, RowId::Current, fetch)?;
        match body {
            Some(RowId::Version(id)) => loaded.add(store, id, Fetch::Full)?,
            Some(RowId::Current) if loaded.rows.current.accepted.is_none() => {
                loaded.add(store, VersionId::Null, Fetch::Full)?;
            }
            Some(RowId::Current) | None => {}
        }
        loaded.add(store, VersionId::Null, Fetch::Metadata)?;
        loaded.add_referenced(store)?;
        // An unmarked key can still disagree, because writes from before versioning change the null version's row
        // without setting a mark.
        loaded.needs_search |= !loaded.rows.agrees::<R>() && !R::has_flaw(Flaw::UnmarkedKeyNotSearched);
        Ok(loaded)
    }

    /// Loads a version's row, unless it has been loaded.
    pub(super) fn add<S: Store<Payload = P>>(
        &mut self,
        store: &mut S,
        id: VersionId,
        fetch: Fetch,
    ) -> Result<(), Rejection> {
        if let Entry::Vacant(entry) = self.rows.versions.entry(id) {
            entry.insert(read(store, RowId::Version(id), fetch)?);
        }
        Ok(())
    }

    fn add_referenced<S: Store<Payload = P>>(&mut self, store: &mut S) -> Result<(), Rejection> {
        match self.current() {
            Some(current) => self.add(store, current.id, Fetch::Metadata),
            None => Ok(()),
        }
    }

    /// The version in the current row.
    pub(super) fn current(&self) -> Option<&Version<P>> {
        self.rows.current.accepted.as_ref()?.content.live()
    }

    /// A row that has been loaded.
    pub(super) fn cell(&self, row: RowId) -> &Cell<Version<P>> {
        match row {
            RowId::Current => &self.rows.current,
            RowId::Version(id) => &self.rows.versions[&id],
        }
    }

    /// Replaces a row with one that is about to be stored.
    pub(super) fn set<S: Store<Payload = P>>(
        &mut self,
        store: &S,
        row: RowId,
        cell: Cell<S::Value>,
    ) -> Result<(), Rejection> {
        let cell = version_form(store, cell)?;
        match row {
            RowId::Current => self.rows.current = cell,
            RowId::Version(id) => drop(self.rows.versions.insert(id, cell)),
        }
        Ok(())
    }

    /// Loads the newest row that holds a version with a stamp above `above`, unless it is known to be loaded.
    pub(super) fn search_above<S: Store<Payload = P>>(&mut self, store: &mut S, above: Stamp) -> Result<(), Rejection> {
        let mut below = None;
        while self.needs_search
            && let Some((stamp, cell)) = store.newest_version(above, below)?
        {
            let row = self.insert(store, stamp, cell)?.accepted.as_ref();
            if row.is_some_and(|row| row.content.live().is_some()) {
                break;
            }
            below = Some(stamp);
        }
        Ok(())
    }

    /// Adds a stamped row. A row that is loaded already may have been changed, and takes precedence.
    fn insert<S: Store<Payload = P>>(
        &mut self,
        store: &S,
        stamp: Stamp,
        cell: Cell<S::Value>,
    ) -> Result<&Cell<Version<P>>, Rejection> {
        let cell = version_form(store, cell)?;
        Ok(self.rows.versions.entry(VersionId::Stamped(stamp)).or_insert(cell))
    }

    /// Whether the current row agrees with the version rows, including changes to the loaded rows.
    pub(super) fn agrees<S: Store<Payload = P>, R: Rules>(&mut self, store: &mut S) -> Result<bool, Rejection> {
        self.add_referenced(store)?;
        if !self.rows.agrees::<R>() {
            return Ok(false);
        }
        self.search_above(store, self.current().map_or(Stamp::ZERO, |current| current.stamp))?;
        Ok(!self.needs_search || self.rows.agrees::<R>())
    }

    /// Whether the key needs a mark after the changes to the loaded rows; `None` if its mark is already correct.
    pub(super) fn changed_mark<S: Store<Payload = P>, R: Rules>(
        &mut self,
        store: &mut S,
    ) -> Result<Option<bool>, Rejection> {
        let disagrees = !self.agrees::<S, R>(store)?;
        Ok((disagrees != self.is_marked).then_some(disagrees))
    }

    /// The response to a scan of `window`.
    pub(super) fn snapshot<S: Store<Payload = P>, R: Rules>(
        mut self,
        store: &mut S,
        window: Window,
    ) -> Result<Snapshot<P>, Rejection> {
        // This loads the rows on which the snapshot's agreement depends.
        self.agrees::<S, R>(store)?;
        let page = store.window(window)?;
        for (stamp, cell) in page.rows {
            self.insert(store, stamp, cell)?;
        }
        Ok(self.rows.snapshot::<R>(window, page.bound))
    }
}
