//! The [replica's step](super) for a settled value from a sync, a repair or the mover of a [shard](crate::shard).
//!
//! A *settled* value is one that a quorum holds with no promise above it. The *mover* is the node that copies a key
//! range to another shard.

use super::loaded::LoadedKey;
use super::outcome::{Change, Changes, CopyOutcome, Rejection, Reply, Served, Transaction};
use super::request::Target;
use super::store::{GateRef, Openness, RowRef, Store, Unreadable};
use crate::flaw::{Flaw, Rules};
use crate::layout::Admitted;
use crate::register::{Accepted, Cell, Copied, Fetch, Value};
use crate::shard::{Fence, accepts_copies, is_frozen_version, object_key_of};
use crate::version::RowId;

/// `mover` is the fence version of the mover that sends the value, and `fence` is the replica's fence for the row.
pub(super) fn serve<S: Store, R: Rules>(
    store: &mut S,
    admitted: &Admitted,
    target: Target,
    (value, mover): (&Accepted<S::Value>, Option<u64>),
    fence: Option<&Fence>,
) -> Result<Served<S::Value, S::Payload>, Rejection> {
    let unchanged = |outcome| Ok(Served::unchanged(Reply::Copied(outcome)));
    let is_frozen = mover.is_some_and(is_frozen_version) && !R::has_flaw(Flaw::FrozenCopyBlocked);
    if mover.is_some() && !is_frozen {
        let Openness { synced, .. } = store.openness()?;
        if !accepts_copies::<R>(admitted.entered(), synced) {
            return Err(Rejection::NotSynced);
        }
    }
    let departed = fence.and_then(Fence::removable_keys::<R>);
    let has_departed = departed.is_some_and(|keys| keys.contains(&object_key_of(&store.row_key(RowRef::Target))));
    if has_departed && !R::has_flaw(Flaw::DepartedRowCopied) {
        return unchanged(CopyOutcome::AlreadyStored);
    }
    let before = store.row(RowRef::Target, Fetch::Metadata)?;
    // Promises are ignored in two cases. No operation that holds one can complete in a shard that is frozen for a
    // rebuild of its map, and gates and fences do not use consensus.
    let copied = if is_frozen || value.content.live().is_some_and(Value::keeps_stamp) {
        before.merge(value)
    } else {
        before.copy::<R>(value)
    };
    let after = match copied {
        Copied::Held => return unchanged(CopyOutcome::AlreadyStored),
        Copied::Promised(above) => return unchanged(CopyOutcome::Promised(above)),
        Copied::Taken(_) if !value.content.is_whole() && !R::has_flaw(Flaw::HeadCopied) => {
            return unchanged(CopyOutcome::NeedsBody);
        }
        Copied::Taken(after) => after,
    };
    let mark = match target.versioned_row::<R>(store.gate(GateRef::Named)?.gate) {
        Some(row) if !R::has_flaw(Flaw::CopiedKeyUnmarked) => changed_mark::<S, R>(store, row, &after)?,
        Some(_) | None => None,
    };
    let row = RowRef::Target;
    Ok(Served {
        reply: Reply::Copied(CopyOutcome::Stored),
        transaction: Some(Transaction {
            changes: Changes::Row(Change { row, before, after }),
            mark,
            replaces_corrupt_row: false,
        }),
    })
}

/// The change of a key's mark once `row` is replaced with `after`. A key with a corrupt row counts as disagreeing.
fn changed_mark<S: Store, R: Rules>(
    store: &mut S,
    row: RowId,
    after: &Cell<S::Value>,
) -> Result<Option<bool>, Rejection> {
    let mark = LoadedKey::load::<S, R>(store, None).and_then(|mut loaded| {
        loaded.set(store, row, after.clone())?;
        loaded.changed_mark::<S, R>(store)
    });
    match mark {
        Err(Rejection::Unreadable(Unreadable::Corrupt)) => Ok((!R::has_flaw(Flaw::CorruptKeyUnmarked)).then_some(true)),
        mark => mark,
    }
}
