//! The [replica's step](super) for a request of the [versioning protocol](crate::version).

use super::loaded::{LoadedKey, stored_form};
use super::outcome::{Adoption, Change, Changes, Outcome, Rejection, Reply, Served, Transaction};
use super::request::{is_read, needed_part, proposed};
use super::store::{Clock, GateRef, RowRef, Store, Unreadable};
use crate::flaw::{Flaw, Rules};
use crate::gate::{Gate, GateState};
use crate::peer::rejection;
use crate::register::corrupt::{discards_version, promises_without_body, substitute};
use crate::register::stale::rejected_write_back;
use crate::register::{self, Cell, Fetch};
use crate::stamp::Stamp;
use crate::version::{Request, Response, RowId, Version, VersionId};

/// A response, and the changes that it depends on.
type Applied<S> = (Response<<S as Store>::Payload>, Option<Transaction<<S as Store>::Value>>);
type RowRequest<S> = register::Request<Version<<S as Store>::Payload>>;

pub(super) fn serve<S: Store, R: Rules>(
    store: &mut S,
    carried: GateState,
    request: &Request<S::Payload>,
) -> Outcome<S::Value, S::Payload> {
    let gate = store.gate(GateRef::Named)?;
    if let Some(adopted) = gate.adopted::<R>(carried) {
        return Err(Adoption::Gate(GateRef::Named, adopted).into());
    }
    let is_checked = !R::has_flaw(Flaw::UnversionedGateServesVersions) && !R::has_flaw(Flaw::VersionedGateNotAdopted);
    if !gate.gate.is_versioned() && is_checked {
        return Err(Rejection::UnversionedGate.into());
    }
    let (response, transaction) = match request {
        Request::Row(row, request) if gate.refuses_versioned::<_, R>(carried, request) => {
            (bare_response(*row, register::Reply::Gated, store.clock()), None)
        }
        Request::Row(..) | Request::Scan(_) => apply::<S, R>(store, gate.gate, request)?,
    };
    let reply = Reply::Key(response, gate.gate);
    Ok(Served { reply, transaction })
}

/// Applies the checks that are common to versioned requests and to register requests for a row of the key: corruption,
/// a gate that is closed for the bucket's deletion, the limit on clock skew, and the rule of the key.
pub(super) fn apply<S: Store, R: Rules>(
    store: &mut S,
    gate: Gate,
    request: &Request<S::Payload>,
) -> Result<Applied<S>, Rejection> {
    let (row, row_request) = match request {
        Request::Row(row, row_request) => (*row, row_request),
        Request::Scan(window) => {
            let snapshot = LoadedKey::load::<S, R>(store, None)?.snapshot::<S, R>(store, *window)?;
            return Ok((Response::Scan(snapshot), None));
        }
    };
    if row == RowId::Version(VersionId::Null)
        && let Some(reply) = rejected_write_back::<_, _, R>(gate, row_request)
    {
        return Ok((bare_response(row, reply, store.clock()), None));
    }
    if let RowId::Version(id) = row
        && let Some(discarded) = discard::<S, R>(store, id, gate, row_request)?
    {
        return Ok(discarded);
    }
    let (mut loaded, version) = load::<S, R>(store, row, row_request)?;
    let clock = store.clock();
    if is_read(row_request) {
        return Ok((loaded.rows.serve::<R>(Stamp::ZERO, clock.due_ms, request).response, None));
    }
    let watermark = store.watermark()?;
    // A new stamp must exceed the ballots in the key's other rows too. If one of those is ahead of the clock, the limit
    // on clock skew must therefore allow for it.
    let promised = loaded.cell(RowId::Version(VersionId::Null)).promised;
    let now_us = clock.now_us.max(promised.max(loaded.rows.current.promised).time);
    if let Some(reply) = rejection::<_, R>((loaded.cell(row), watermark), gate, now_us, clock.skew_us, row_request) {
        return Ok((bare_response(row, reply, clock), None));
    }
    // A request changes only the row that it addresses, and the row of the version that it carries.
    let carried_row = version.map(RowId::Version).filter(|carried| *carried != row);
    let previous = [Some(row), carried_row].map(|row| row.map(|row| (row, loaded.cell(row).clone())));
    let served = loaded.rows.serve::<R>(watermark, clock.due_ms, request);
    if served.transaction.is_empty() {
        return Ok((served.response, None));
    }
    let mark = loaded.changed_mark::<S, R>(store)?;
    let changed = previous.into_iter().flatten();
    let changes = changed.filter(|(row, _)| served.transaction.contains(row)).map(|(row, before)| Change {
        row: RowRef::OfKey(row),
        before: stored_form(store, before),
        after: stored_form(store, loaded.cell(row).clone()),
    });
    let transaction = Transaction {
        changes: Changes::Key(changes.collect()),
        mark: mark.filter(|_| !R::has_flaw(Flaw::ChangedKeyUnmarked)),
        replaces_corrupt_row: false,
    };
    Ok((served.response, Some(transaction)))
}

/// Loads the rows that a request for `row` needs. Also returns the version that it addresses or carries.
fn load<S: Store, R: Rules>(
    store: &mut S,
    row: RowId,
    request: &RowRequest<S>,
) -> Result<(LoadedKey<S::Payload>, Option<VersionId>), Rejection> {
    let body = (needed_part(request) == Fetch::Full).then_some(row);
    let mut loaded = match LoadedKey::load::<S, R>(store, body) {
        Err(Rejection::Unreadable(Unreadable::Corrupt))
            if promises_without_body::<_, R>(request, store.is_sole_replica()) =>
        {
            LoadedKey::load::<S, R>(store, None)?
        }
        loaded => loaded?,
    };
    let version = match row {
        RowId::Version(id) => Some(id),
        RowId::Current => {
            // The response states whether the current row agrees with the version rows, even if it rejects the new
            // value. This loads the rows that are needed for that.
            loaded.agrees::<S, R>(store)?;
            let carried = proposed(request).map(|new| new.content.live());
            if let Some(new) = carried {
                loaded.search_above(store, new.map_or(Stamp::ZERO, |new| new.stamp))?;
            }
            carried.flatten().map(|new| new.id)
        }
    };
    if let Some(id) = version {
        loaded.add(store, id, Fetch::Metadata)?;
    }
    Ok((loaded, version))
}

/// Serves a request that discards a version whose metadata is corrupt. Returns `None` for all other requests and rows.
fn discard<S: Store, R: Rules>(
    store: &mut S,
    id: VersionId,
    gate: Gate,
    request: &RowRequest<S>,
) -> Result<Option<Applied<S>>, Rejection> {
    if !matches!(request, register::Request::Write(_)) {
        return Ok(None);
    }
    let row = RowRef::OfKey(RowId::Version(id));
    let has_lost_head = matches!(store.row(row, Fetch::Metadata), Err(Unreadable::Corrupt));
    if !discards_version::<_, R>(request, has_lost_head, store.is_sole_replica()) {
        return Ok(None);
    }
    let cell = substitute::<_, R>(store.ceiling(row)?);
    let clock = store.clock();
    let served = match rejection::<_, R>((&cell, Stamp::ZERO), gate, clock.now_us, clock.skew_us, request) {
        Some(reply) => register::Served { reply, changed: None },
        None => cell.serve::<R>(Stamp::ZERO, request),
    };
    let transaction = served.changed.map(|after| Transaction {
        changes: Changes::Row(Change { row, before: Cell::default(), after: stored_form(store, after) }),
        mark: (!R::has_flaw(Flaw::CorruptKeyUnmarked)).then_some(true),
        replaces_corrupt_row: true,
    });
    let response = bare_response(RowId::Version(id), served.reply, clock);
    Ok(Some((response, transaction)))
}

/// The response to a request that the rule of the key has not evaluated.
fn bare_response<P>(row: RowId, reply: register::Reply<Version<P>>, clock: Clock) -> Response<P> {
    match row {
        RowId::Current => Response::Current { reply, agrees: true, null: None },
        RowId::Version(_) => Response::Version { reply, clock_ms: clock.due_ms },
    }
}
