//! The [replica's step](super) for a [local read](crate::local).

use super::loaded::{LoadedKey, stored_form};
use super::outcome::{Rejection, Reply, Served};
use super::request::Target;
use super::store::{GateRef, RowRef, Store};
use crate::flaw::Rules;
use crate::local::{Ledger, Report};
use crate::register::{Cell, Fetch};
use crate::shard::Fence;
use crate::stamp::Stamp;
use crate::version::{RowId, VersionId};

const NULL_ROW: RowId = RowId::Version(VersionId::Null);

/// The row that a report describes.
struct Subject<V> {
    row: RowRef,
    cell: Cell<V>,
    /// The row and the ballot of the version that a current row refers to.
    version: Option<(RowRef, Stamp)>,
    agrees: Option<bool>,
}

/// Builds the report. `fence` is the replica's version of the shard map for the row. If the request addresses the
/// current row of a versioned key, the report describes that key as a whole.
pub(super) fn serve<S: Store, R: Rules>(
    store: &mut S,
    target: Target,
    fetch: Fetch,
    fence: Option<&Fence>,
) -> Result<Served<S::Value, S::Payload>, Rejection> {
    let gate = store.gate(GateRef::Named)?.gate;
    let subject = if target.row == Some(RowId::Current) {
        versioned_subject::<S, R>(store, fetch)?
    } else {
        Subject { row: RowRef::Target, cell: store.row(RowRef::Target, fetch)?, version: None, agrees: None }
    };
    let now_ms = store.ledger_ms();
    let empty = Ledger::default();
    let ledger = store.ledger().unwrap_or(&empty);
    let key = store.row_key(subject.row);
    let is_confirmed = match (&subject.cell.accepted, subject.version) {
        (Some(current), Some((version, ballot))) => {
            ledger.is_version_confirmed::<R>((&key, current.ballot), (&store.row_key(version), ballot))
        }
        (Some(row), None) => ledger.is_confirmed::<_, R>(&key, row),
        (None, _) => ledger.is_absence_confirmed(&key),
    };
    let report = Report {
        accepted: subject.cell.accepted,
        is_confirmed,
        staleness_ms: ledger.staleness_ms::<R>(&key, fence, now_ms),
        gate,
        agrees: subject.agrees,
    };
    let is_legacy = subject.row == RowRef::OfKey(NULL_ROW);
    Ok(Served::unchanged(Reply::Report { report, is_legacy }))
}

/// The current row of a versioned key or, if it has none, the row of its null version.
fn versioned_subject<S: Store, R: Rules>(store: &mut S, fetch: Fetch) -> Result<Subject<S::Value>, Rejection> {
    let mut loaded = LoadedKey::load::<S, R>(store, (fetch == Fetch::Full).then_some(RowId::Current))?;
    let agrees = Some(loaded.agrees::<S, R>(store)?);
    let row = match loaded.rows.current.accepted {
        Some(_) => RowId::Current,
        None => NULL_ROW,
    };
    let version = loaded.current().map(|version| RowId::Version(version.id));
    Ok(Subject {
        row: RowRef::OfKey(row),
        cell: stored_form(store, loaded.cell(row).clone()),
        version: version.map(|version| (RowRef::OfKey(version), loaded.cell(version).ballot())),
        agrees,
    })
}
