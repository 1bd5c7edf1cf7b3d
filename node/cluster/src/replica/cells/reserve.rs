//! Decides which changes may use the reserve of a disk that is nearly full.

use trellis_spec::register::{Accepted, Cell, Request};
use trellis_spec::replica::{Change, RowRef};
use trellis_spec::row::Row;
use trellis_spec::version::RowId;
use trellis_storage::SpaceClass;

/// The class of space that a request may use. A nearly full disk rejects new objects, parts and manifests. Promises and
/// write-backs may use the reserve, so that rows stay readable; for other values, [`for_value`] decides.
pub(crate) fn for_request(request: &Request<Row>, before: &Cell<Row>) -> SpaceClass {
    match request {
        Request::Read(_) | Request::Prepare { .. } | Request::WriteBack(_) => SpaceClass::Upkeep,
        Request::Write(new) | Request::Accept(new) => for_value(new, before),
    }
}

/// Whether a request can carry new data, rather than a promise or a value that is written back.
pub(in crate::replica) fn proposes_new_value<V>(request: &Request<V>) -> bool {
    matches!(request, Request::Write(_) | Request::Accept(_))
}

/// The class of space that a value may use.
///
/// Deletes, gates and the small rows of buckets, uploads and access keys may use the reserve, so that the disk can be
/// emptied. So may the same value under a higher ballot. New data may not, even if a repair copies it, because it would
/// exhaust the reserve before anything could be deleted.
pub(crate) fn for_value(new: &Accepted<Row>, before: &Cell<Row>) -> SpaceClass {
    // A read of an annotation can have to store the same text again under another operation ID (*sealing*).
    let text = |row: &Accepted<Row>| Some(row.content.live()?.annotation()?.text.version);
    let is_same =
        |accepted: &Accepted<Row>| accepted.op == new.op || (text(accepted).is_some() && text(accepted) == text(new));
    let is_already_stored = before.accepted.as_ref().is_some_and(is_same);
    let is_data = |row: &Row| {
        let is_page = matches!(row, Row::Manifest(_) | Row::Page(_));
        is_page || row.object().is_some() || row.part().is_some() || row.annotation().is_some()
    };
    if !is_already_stored && new.content.live().is_some_and(is_data) {
        SpaceClass::New
    } else {
        SpaceClass::Upkeep
    }
}

/// Whether a change creates the row of an object version. Changes to existing versions, and to the row that holds a
/// copy of the key's current version, may use the reserve, because reads and deletions depend on them.
pub(in crate::replica) fn adds_version(change: &Change<Row>) -> bool {
    let object = |cell: &Cell<Row>| Some(cell.accepted.as_ref()?.content.live()?.object()?.version);
    let after = object(&change.after);
    change.row != RowRef::OfKey(RowId::Current) && after.is_some() && after != object(&change.before)
}
