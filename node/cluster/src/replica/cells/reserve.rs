//! Decides how much of the reserve of a nearly full disk a change may use.
//!
//! The other replicas keep accepting writes, so there is no limit to the rows that a full replica is missing. Changes
//! that add such rows get only a part of the reserve, and leave the rest to those that remove data.

use trellis_env::seeded::{NodeFlaw, has_flaw};
use trellis_spec::register::{Accepted, Cell, Purpose, Request};
use trellis_spec::replica::{Change, Changes, Operation, RowRef, Transaction};
use trellis_spec::row::{Object, Row, bucket_of, is_purgeable};
use trellis_spec::version::{self, RowId};
use trellis_storage::SpaceClass;

/// The class of space for the changes of an operation on the row `key`, which is `None` for a versioned key.
/// `is_syncing` returns whether a layout change is copying the partition to this node.
pub(in crate::replica) fn space_class(
    operation: Operation<'_, Row, Object>,
    key: Option<&[u8]>,
    transaction: &Transaction<Row>,
    is_syncing: impl Fn() -> bool,
) -> SpaceClass {
    let is_migrated =
        || matches!(operation, Operation::Copy { .. } | Operation::Row(Request::Accept(_))) && is_syncing();
    let has_new_data = match &transaction.changes {
        Changes::Row(change) => adds_data(change),
        Changes::Key(changes) => changes.iter().any(adds_version),
    };
    if has_new_data {
        let is_write_back = matches!(
            operation,
            Operation::Row(Request::WriteBack(_)) | Operation::Key(_, version::Request::Row(_, Request::WriteBack(_)))
        );
        return match is_write_back {
            true if has_flaw(NodeFlaw::WriteBacksUseReserve) => SpaceClass::Upkeep,
            true => SpaceClass::WriteBack,
            false if is_migrated() => SpaceClass::Migration,
            false => SpaceClass::New,
        };
    }
    // Buckets, access keys, gates and fences are few, and deletions depend on them.
    let is_numerous = key.is_none_or(|key| is_purgeable(key) || bucket_of(key).is_some());
    let changes = transaction.changes.as_slice();
    // A corrupt row has no known value, but occupies space, and can block a layout change until it is deleted.
    let is_stored = transaction.replaces_corrupt_row || changes.iter().any(|change| change.before.accepted.is_some());
    if !is_numerous || is_stored {
        return SpaceClass::Upkeep;
    }
    let precedes_data = matches!(operation, Operation::Row(Request::Prepare { purpose: Purpose::Propose, .. }))
        || changes.iter().any(|change| live(&change.after).and_then(Row::upload).is_some());
    // The garbage collector proposes entries of attempt logs.
    let is_attempt_log = key.is_some_and(|key| key.starts_with(b"l"));
    if precedes_data && !is_attempt_log && !is_migrated() { SpaceClass::WriteBack } else { SpaceClass::Deletion }
}

fn live(cell: &Cell<Row>) -> Option<&Row> {
    cell.accepted.as_ref()?.content.live()
}

/// Whether a change stores an object, a part, a manifest or an annotation that the row did not have.
fn adds_data(Change { before, after, .. }: &Change<Row>) -> bool {
    // A read of an annotation can have to store the same text again under another operation ID (*sealing*).
    let text = |row: &Accepted<Row>| Some(row.content.live()?.annotation()?.text.version);
    let is_already_stored = (before.accepted.as_ref().zip(after.accepted.as_ref()))
        .is_some_and(|(old, new)| old.op == new.op || (text(old).is_some() && text(old) == text(new)));
    let is_data = |row: &Row| {
        let is_page = matches!(row, Row::Manifest(_) | Row::Page(_));
        is_page || row.object().is_some() || row.part().is_some() || row.annotation().is_some()
    };
    !is_already_stored && live(after).is_some_and(is_data)
}

/// Whether a change creates the row of an object version. Changes to existing versions, and to the row that holds a
/// copy of the key's current version, do not count, because reads and deletions depend on them.
fn adds_version(change: &Change<Row>) -> bool {
    let object = |cell: &Cell<Row>| Some(live(cell)?.object()?.version);
    let after = object(&change.after);
    change.row != RowRef::OfKey(RowId::Current) && after.is_some() && after != object(&change.before)
}
