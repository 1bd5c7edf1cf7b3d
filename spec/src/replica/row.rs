//! The [replica's step](super) for a register request.
//!
//! Repairs, syncs and the garbage collector address single rows of versioned keys in this way. The versioning protocol
//! serves their changes too, so that no path changes one row of a key without regard to the others.

use super::key;
use super::outcome::{Change, Changes, Rejection, Reply, Served, Transaction};
use super::request::{Target, is_read, needed_part, proposed};
use super::store::{GateRef, Loaded, RowRef, Store, Unreadable};
use crate::flaw::{Flaw, Rules};
use crate::gate::Gate;
use crate::layout::Admitted;
use crate::peer::{StoredRow, rejection, serve_row};
use crate::register::corrupt::{abstains, promises_without_body, substitute};
use crate::register::{self, Accepted, Cell, Fetch, Purpose, Request};
use crate::stamp::Stamp;
use crate::version::{self, Response, RowId, Version};

pub(super) fn serve<S: Store, R: Rules>(
    store: &mut S,
    admitted: &Admitted,
    target: Target,
    request: &Request<S::Value>,
) -> Result<Served<S::Value, S::Payload>, Rejection> {
    let gate = store.gate(GateRef::Named)?;
    let versioned_row = target.versioned_row::<R>(gate.gate).filter(|_| !is_read(request));
    if let Some(row) = versioned_row {
        match serve_in_key::<S, R>(store, row, gate.gate, request) {
            // Some row of the key is corrupt. The row is served alone, and its key is marked as having rows that may
            // disagree.
            Err(Rejection::Unreadable(Unreadable::Corrupt)) if is_served_alone::<S, R>(store, row, request)? => {}
            served => return served,
        }
    }
    let (cell, is_corrupt) = match load::<S, R>(store, request) {
        Err(Unreadable::Corrupt) if !abstains::<_, R>(request) => {
            let ceiling = if is_read(request) { Stamp::ZERO } else { store.ceiling(RowRef::Target)? };
            (substitute::<_, R>(ceiling), true)
        }
        loaded => (loaded?, false),
    };
    // The purge watermark stands in only for a missing value, and reads do not depend on it.
    let watermark = if cell.accepted.is_none() && !is_read(request) { store.watermark()? } else { Stamp::ZERO };
    let clock = store.clock();
    // This is the result of `serve_row`, without its copy of the value.
    if matches!(request, Request::Read(Fetch::Full))
        && rejection::<_, R>((&cell, watermark), gate.gate, clock.now_us, clock.skew_us, request).is_none()
    {
        let accepted = cell.accepted;
        return Ok(Served::unchanged(Reply::Row(register::Reply::Row { accepted }, gate.gate)));
    }
    let stored = StoredRow { cell, watermark, gate };
    let served = serve_row::<_, R>(admitted, &stored, clock.now_us, clock.skew_us, request);
    let transaction = served.changed.map(|after| Transaction {
        changes: Changes::Row(Change { row: RowRef::Target, before: stored.cell, after }),
        mark: (versioned_row.is_some() && !R::has_flaw(Flaw::CorruptKeyUnmarked)).then_some(true),
        replaces_corrupt_row: is_corrupt,
    });
    let reply = Reply::Row(served.reply, gate.gate);
    Ok(Served { reply, transaction })
}

/// Whether a request for one row is served without the other rows of its key, because some row is corrupt.
///
/// A value may repair the row, and a promise may repair it on another replica. Without those promises, two replicas on
/// which different rows of a key are corrupt would block each other's repair forever.
fn is_served_alone<S: Store, R: Rules>(store: &mut S, row: RowId, request: &Request<S::Value>) -> Loaded<bool> {
    let &Request::Prepare { ballot, purpose } = request else {
        return Ok(proposed(request).is_some());
    };
    if purpose != Purpose::Settle || R::has_flaw(Flaw::CorruptRowBlocksPromises) {
        return Ok(false);
    }
    // The promise of the current row depends on no other row, so that row can always be repaired first. The promise of
    // a version's row depends only on the current row's ballot, which it may have to exceed.
    Ok(row == RowId::Current
        || R::has_flaw(Flaw::LonePromiseBelowCurrent)
        || ballot > store.row(RowRef::OfKey(RowId::Current), Fetch::Metadata)?.ballot())
}

fn load<S: Store, R: Rules>(store: &mut S, request: &Request<S::Value>) -> Loaded<Cell<S::Value>> {
    match store.row(RowRef::Target, needed_part(request)) {
        Err(Unreadable::Corrupt) if promises_without_body::<_, R>(request, store.is_sole_replica()) => {
            store.row(RowRef::Target, Fetch::Metadata)
        }
        loaded => loaded,
    }
}

/// Serves a request that can change a row of a versioned key.
fn serve_in_key<S: Store, R: Rules>(
    store: &mut S,
    row: RowId,
    gate: Gate,
    request: &Request<S::Value>,
) -> Result<Served<S::Value, S::Payload>, Rejection> {
    let Some(request) = version_request(store, request).filter(|_| !gate.refuses_unversioned::<_, R>(request)) else {
        return Ok(Served::unchanged(Reply::Row(register::Reply::Gated, gate)));
    };
    let (response, transaction) = key::apply::<S, R>(store, gate, &version::Request::Row(row, request))?;
    let (Response::Current { reply, .. } | Response::Version { reply, .. }) = response else {
        unreachable!("only a scan returns a snapshot");
    };
    let reply = Reply::Row(row_reply(store, reply), gate);
    Ok(Served { reply, transaction })
}

/// The request as the versioning protocol expects it; `None` if it carries another kind of value.
fn version_request<S: Store>(store: &S, request: &Request<S::Value>) -> Option<Request<Version<S::Payload>>> {
    let convert = |new: &Accepted<S::Value>| new.clone().try_map(|value| store.version_of(value));
    Some(match request {
        Request::Read(fetch) => Request::Read(*fetch),
        &Request::Prepare { ballot, purpose } => Request::Prepare { ballot, purpose },
        Request::Write(new) => Request::Write(convert(new)?),
        Request::WriteBack(new) => Request::WriteBack(convert(new)?),
        Request::Accept(new) => Request::Accept(convert(new)?),
    })
}

fn row_reply<S: Store>(store: &S, reply: register::Reply<Version<S::Payload>>) -> register::Reply<S::Value> {
    let convert = |row: Option<Accepted<Version<S::Payload>>>| row?.try_map(|version| Some(store.value_of(version)));
    match reply {
        register::Reply::Row { accepted } => register::Reply::Row { accepted: convert(accepted) },
        register::Reply::Promise { accepted, watermark } => {
            register::Reply::Promise { accepted: convert(accepted), watermark }
        }
        register::Reply::Accept => register::Reply::Accept,
        register::Reply::Nack { seen } => register::Reply::Nack { seen },
        register::Reply::Gated => register::Reply::Gated,
        register::Reply::TooFarAhead => register::Reply::TooFarAhead,
    }
}
