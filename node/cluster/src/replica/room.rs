//! What may use the reserve of a disk that is nearly full.

use trellis_spec::register::{Accepted, Cell, Request};
use trellis_spec::row::Row;
use trellis_storage::Room;

use super::writer::RowChange;

/// On a disk that is nearly full, new objects, parts and manifests are refused. These may use the reserve: promises and
/// what readers write back, so that rows can still be read; and what [`needed`] allows.
pub(crate) fn asked(request: &Request<Row>, before: &Cell<Row>) -> Room {
    match request {
        Request::Read(_) | Request::Prepare { .. } | Request::WriteBack(_) => Room::Upkeep,
        Request::Write(new) | Request::Accept(new) => needed(new, before),
    }
}

/// Deletes, gates and the small rows of buckets, uploads and keys may use the reserve, so that the disk can be emptied; and
/// so may the same value under a higher ballot. A copy of new data may not, no matter who brings it: the reserve would
/// be gone before anybody could delete something.
pub(crate) fn needed(new: &Accepted<Row>, before: &Cell<Row>) -> Room {
    // Sealing an annotation stores the same text under another operation, and reads depend on it.
    let text = |row: &Accepted<Row>| Some(row.content.live()?.annotation()?.text.version);
    let is_same = |held: &Accepted<Row>| held.op == new.op || (text(held).is_some() && text(held) == text(new));
    let is_held = before.accepted.as_ref().is_some_and(is_same);
    let is_data = |row: &Row| {
        let is_page = matches!(row, Row::Manifest(_) | Row::Page(_));
        is_page || row.object().is_some() || row.part().is_some() || row.annotation().is_some()
    };
    if !is_held && new.content.live().is_some_and(is_data) {
        Room::New
    } else {
        Room::Upkeep
    }
}

/// Whether a change creates the row of an object version. Copies in the current row and changes to existing versions may use the
/// reserve, because reads and deletions depend on them.
pub(super) fn adds_version(change: &RowChange) -> bool {
    let object = |cell: &Cell<Row>| Some(cell.accepted.as_ref()?.content.live()?.object()?.version);
    let after = object(&change.after);
    !change.key.starts_with(b"c") && after.is_some() && after != object(&change.before)
}
