//! Runs: sequences of [index tables](super::table) with ascending, disjoint key ranges.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::entry::Slot;
use super::filter::KeyHash;
use super::table::{Table, TableWriter};
use super::{Index, IndexError};
use crate::files::OpenFor;

/// A run. In the manifest, `T` is the summary of a table.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Run<T = Arc<Table>> {
    pub(super) tables: Vec<T>,
    /// Keys below this one have been merged into another run, and are ignored here.
    pub(super) from: Vec<u8>,
    /// The number of following runs that are being merged into this one.
    pub(super) inputs: usize,
}

impl<T> Run<T> {
    /// The same run with its tables in another form.
    pub(super) fn with_tables<U>(&self, tables: Vec<U>) -> Run<U> {
        Run { tables, from: self.from.clone(), inputs: self.inputs }
    }
}

impl Run {
    pub(super) fn new(tables: Vec<Arc<Table>>, inputs: usize) -> Self {
        let from = Vec::new();
        Self { tables, from, inputs }
    }

    /// The tables that have this key or later ones.
    pub(super) fn tables_from(&self, key: &[u8]) -> &[Arc<Table>] {
        &self.tables[self.tables.partition_point(|table| *table.summary.last < *key)..]
    }

    pub(super) fn get(&self, key: &[u8], key_hash: KeyHash) -> Result<Option<Bytes>, IndexError> {
        match self.tables_from(key).first() {
            Some(table) if *table.summary.first <= *key && *self.from <= *key => table.get(key, key_hash),
            Some(_) | None => Ok(None),
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.tables.iter().map(|table| table.bytes()).sum()
    }

    pub(super) fn slots(&self) -> u64 {
        self.tables.iter().map(|table| table.summary.slots).sum()
    }
}

/// Writes tables from keys in ascending order. Dropping it removes them, unless [`Self::keep`] was called.
pub(super) struct RunWriter<'a> {
    index: &'a Index,
    unfinished: Option<TableWriter>,
    tables: Vec<Arc<Table>>,
    /// The numbers of the files that it has created.
    created: Vec<u64>,
}

impl<'a> RunWriter<'a> {
    pub(super) fn new(index: &'a Index) -> Self {
        Self { index, unfinished: None, tables: Vec::new(), created: Vec::new() }
    }

    pub(super) fn files_created(&self) -> u64 {
        self.created.len() as u64
    }

    pub(super) fn add(&mut self, key: &[u8], slot: Slot<'_>) -> io::Result<()> {
        let sizes = self.index.sizes;
        let table = self.unfinished.get_or_insert_with(|| TableWriter::new(sizes.page_bytes));
        table.add(key, slot);
        if table.bytes() >= sizes.table_bytes {
            self.finish_table()?;
        }
        Ok(())
    }

    /// Adds a table of another run without rewriting it.
    pub(super) fn add_table(&mut self, table: Arc<Table>) -> io::Result<()> {
        self.finish_table()?;
        self.tables.push(table);
        Ok(())
    }

    fn finish_table(&mut self) -> io::Result<()> {
        let Some(table) = self.unfinished.take() else {
            return Ok(());
        };
        let dir = &self.index.dir;
        let number = self.index.next_table.fetch_add(1, Ordering::Relaxed);
        let (summary, data) = table.finish(number);
        let file = dir.files.open(&dir.table(number), OpenFor::Create)?;
        self.created.push(number);
        file.write_at(0, &data)?;
        file.sync_data()?;
        // The handle has recorded the written pages, so network threads can read them at once.
        self.tables.push(Table::from_file(dir, summary, file)?);
        Ok(())
    }

    /// Makes all tables durable, and returns them.
    pub(super) fn finish(&mut self) -> io::Result<Vec<Arc<Table>>> {
        self.finish_table()?;
        self.index.dir.files.sync_dir(&self.index.dir.path)?;
        Ok(std::mem::take(&mut self.tables))
    }

    /// Keeps the files. Call this once the manifest lists them.
    pub(super) fn keep(mut self) {
        self.created.clear();
    }
}

impl Drop for RunWriter<'_> {
    fn drop(&mut self) {
        // These tables hold nothing that is not also in the memtable or in the inputs of a merge. If a manifest lists
        // them although its write has failed, the next start rebuilds the index.
        for number in &self.created {
            // If this fails, the next start removes the file.
            let _ = self.index.dir.files.remove(&self.index.dir.table(*number));
        }
    }
}
