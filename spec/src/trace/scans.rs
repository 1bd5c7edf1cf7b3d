//! [Trace](super) records of the pages of rows that a replica returns to a listing or a sync.
//!
//! They contain keys, ballots, promises and operation IDs, but no values.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::fencing::FencingInput;
use super::pages::{Omitted, Shape};
use super::values::cell;
use crate::digest::leaves::Extent;
use crate::gate::GateState;
use crate::layout::{Admitted, LayoutVersion, Partition, View};
use crate::register::Cell;
use crate::row::RowKey;
use crate::stamp::Stamp;

/// The record of a replica returning one page of rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageStep {
    /// The partition of the rows.
    pub partition: Partition,
    /// The layout at which the node entered the partition.
    pub entered: LayoutVersion,
    /// The view under which the request was admitted, after the rows had been read.
    pub view: View,
    /// The inputs of epoch fencing at that time.
    pub shown: FencingInput,
    /// The position up to which the node's log had reported all changes as durable before the rows were read.
    pub durable: u64,
    /// The first key.
    pub from: RowKey,
    /// The maximum number of rows.
    pub limit: u32,
    /// The kind of request, and the rest of the reply.
    pub of: PageOf,
    /// The rows that were read.
    pub cells: Vec<(RowKey, Cell<Omitted>)>,
    /// The first key that was not scanned; `None` at the end of the range.
    pub bound: Option<RowKey>,
}

/// The kind of request for which a page was read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PageOf {
    /// A scan for a listing.
    Scan {
        /// The end, exclusive.
        to: RowKey,
        /// The [gate](crate::gate) that the request named.
        gate_key: Option<RowKey>,
        /// The gate as it was stored.
        gate: GateState,
        /// The ballots of the returned rows, in order.
        told: Vec<Stamp>,
    },
    /// A pull for a sync, which receives every row that was read.
    Pull {
        /// The requested part of the partition.
        extent: Extent,
        /// The partition's [purge watermark](crate::tombstone).
        watermark: Stamp,
    },
}

/// The context in which a replica read a page.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    /// The log position up to which all changes were durable before the read.
    pub durable: u64,
    /// The result of epoch fencing after the read.
    pub admitted: Admitted,
    /// The inputs of epoch fencing.
    pub shown: FencingInput,
}

impl PageStep {
    /// Records a page that the replica has just read.
    pub fn from_cells<'a, V: Shape + 'a>(
        context: Reading,
        from: RowKey,
        limit: usize,
        cells: impl IntoIterator<Item = &'a (RowKey, Cell<V>)>,
        bound: Option<RowKey>,
        kind: PageOf,
    ) -> Self {
        let row = |(key, stored): &'a (RowKey, Cell<V>)| (key.clone(), cell(stored, &mut V::shape));
        PageStep {
            partition: context.admitted.partition(),
            entered: context.admitted.entered(),
            view: context.admitted.view(),
            shown: context.shown,
            durable: context.durable,
            from,
            limit: u32::try_from(limit).unwrap_or(u32::MAX),
            of: kind,
            cells: cells.into_iter().map(row).collect(),
            bound,
        }
    }
}
