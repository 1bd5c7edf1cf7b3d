//! One replica of the key.
//!
//! [`versions`](crate::worlds::versions) defines *version row*, *current row*, *gate*, *floor* and *legacy*.

use std::sync::Arc;

use trellis_spec::gate::GateState;
use trellis_spec::register::{self, Accepted, Cell, Content, OpId};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{KeyRows, Request, Response, RowId, Version, VersionId, Window};

use super::Setup;
use super::gate::Sender;
use super::script::{NOW_MS, Object, RETAIN_UNTIL_MS};
use crate::worlds::rules::MutantRules;

/// The rows, the gate and the clock of one replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Replica {
    pub(super) rows: KeyRows<Object>,
    pub(super) floor: Stamp,
    pub(super) gate: GateState,
    clock_ms: u64,
    /// Whether it returns only one stamped row per scan.
    cuts_scans: bool,
}

impl Replica {
    pub(super) fn new(index: usize, setup: Setup) -> Self {
        let is_fast = setup.has_fast_clock && index == 0;
        Replica {
            rows: initial_rows(index < setup.legacy_replicas),
            floor: Stamp::ZERO,
            gate: GateState::default(),
            clock_ms: if is_fast { RETAIN_UNTIL_MS } else { NOW_MS },
            cuts_scans: setup.cuts_scans && index == 1,
        }
    }

    pub(super) fn cell(&self, row: RowId) -> Option<&Cell<Version<Object>>> {
        match row {
            RowId::Current => Some(&self.rows.current),
            RowId::Version(id) => self.rows.versions.get(&id),
        }
    }

    pub(super) fn set(&mut self, row: RowId, cell: Option<Cell<Version<Object>>>) {
        match (row, cell) {
            (RowId::Current, cell) => self.rows.current = cell.unwrap_or_default(),
            (RowId::Version(id), Some(cell)) => _ = self.rows.versions.insert(id, cell),
            (RowId::Version(id), None) => _ = self.rows.versions.remove(&id),
        }
    }

    pub(super) fn row_ids(&self) -> impl Iterator<Item = RowId> {
        let versions = self.rows.versions.keys().copied().map(RowId::Version);
        versions.chain([RowId::Current])
    }

    /// Whether a request can change this replica, now or later. Promises and floors never fall.
    pub(super) fn can_be_changed_by(&self, request: &Request<Object>) -> bool {
        let Request::Row(row, request) = request else {
            return false;
        };
        let (promised, stored) = (self.cell(*row)).map_or_else(Default::default, |cell| (cell.promised, cell.ballot()));
        match request {
            register::Request::Read(_) => false,
            register::Request::Prepare { ballot, .. } => *ballot > promised,
            register::Request::Write(new) | register::Request::WriteBack(new) | register::Request::Accept(new) => {
                // The activation of a null version changes that version's row, although it addresses the current row.
                let is_activation = matches!(request, register::Request::Write(_))
                    && new.content.live().is_some_and(|version| !version.is_live());
                is_activation || (new.ballot >= promised && new.ballot > stored)
            }
        }
    }
}

pub(crate) fn initial_rows(has_legacy_object: bool) -> KeyRows<Object> {
    let mut rows = KeyRows::default();
    if has_legacy_object {
        let promised = Stamp::new(1, 0);
        let accepted = Some(Accepted {
            ballot: promised,
            op: OpId::default(),
            base: None,
            content: Content::Value(Version::legacy(Object::LEGACY)),
        });
        rows.versions.insert(VersionId::Null, Cell { promised, accepted });
    }
    rows
}

/// Serves a request. If the replica crashes after responding, it keeps only the rows of the transaction.
pub(super) fn serve(
    replica: &mut Arc<Replica>,
    sender: Sender,
    request: &Request<Object>,
    crashes: bool,
) -> Response<Object> {
    let before = crashes.then(|| Replica::clone(replica));
    let replica = Arc::make_mut(replica);
    if let Some(response) = sender.intercept(&mut replica.gate, &mut replica.rows, replica.floor, request) {
        return response;
    }
    if let (Request::Scan(window), true) = (request, replica.cuts_scans) {
        return Response::Scan(
            replica
                .rows
                .snapshot::<MutantRules>(Window { limit: 1, ..*window }, None),
        );
    }
    let served = replica
        .rows
        .serve::<MutantRules>(replica.floor, replica.clock_ms, request);
    if let Some(mut durable) = before {
        for row in served.transaction {
            durable.set(row, replica.cell(row).cloned());
        }
        *replica = durable;
    }
    served.response
}
