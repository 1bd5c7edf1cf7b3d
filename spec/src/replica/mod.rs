//! The replica's step: one pure function, [`serve`], for every request about a row or an object key (model-checked as
//! claim `replica-step`, and by every claim about rows, versions, shards and local reads).
//!
//! A request's *header* carries the sender's copies of the [gate](crate::gate) and the [fence](crate::shard::Fence).
//! The protocols define their rules separately. The step applies them in this order, and stops at the first that
//! interrupts the request:
//!
//! | Stage | Rule | Interruption |
//! |---|---|---|
//! | View | [Epoch fencing](crate::layout::FencingState::admit) | The replica rejects an older view, and adopts a newer one. |
//! | Openness | [`is_open`] | A new owner rejects requests until it has its gates, fences and purge watermark. |
//! | Header | [`Header`] | The replica adopts a newer gate, purge watermark and fence, in that order. |
//! | Fence | [`Fence::rejects`] | The replica rejects an older shard map. |
//! | Gate | [`gate`](crate::gate) | The replica adopts the gate of a versioned request. The gate can then reject a change. |
//! | Corruption | [`corrupt`](crate::register::corrupt) | The replica abstains, or serves from the row's substitute. |
//! | Rule | [`serve_row`](crate::peer::serve_row) or [`KeyRows::serve`](crate::version::KeyRows::serve) | None. |
//! | Loss | [`destroys_last_copy`] | The replica abstains. |
//!
//! The step reads the replica's state through a [`Store`], and changes nothing. Its caller holds the partition's lock,
//! and then does one of three things:
//!
//! - For a result that is [`Served`], it commits the [`Transaction`], and replies once that transaction and everything
//!   that the step has loaded are durable.
//! - For an [`Adoption`], it stores that state and calls the step again.
//! - For a [`Rejection`], it changes nothing.
//!
//! # Marks
//!
//! Whether the current row of a versioned key [agrees](crate::version::KeyRows::agrees) with its version rows depends
//! on the newest version, and finding that takes a range scan. The replica therefore keeps a *mark* for each key that
//! disagrees, in the transaction that changes the key's rows. For an unmarked key, point lookups suffice, and listings
//! read the marks of a range instead of the versions of each key. Marks are local, and a superfluous one only costs
//! time.

mod copy;
mod key;
mod loaded;
mod outcome;
mod report;
mod request;
mod row;
mod store;
#[cfg(test)]
mod tests;

pub use loaded::key_agrees;
pub use outcome::{
    Adoption, Change, Changes, CopyOutcome, Interruption, Outcome, Rejection, Reply, Served, Transaction,
};
pub use request::{Fencing, Operation, Request, Target};
pub use store::{Clock, GateRef, Loaded, Openness, RowRef, Store, Unreadable, VersionPage};

use alloc::boxed::Box;

use crate::flaw::{Flaw, Rules};
use crate::layout::{Admitted, Refusal, is_open};
use crate::register::loss::destroys_last_copy;
use crate::shard::{Fence, Header};
use crate::stamp::Stamp;

/// Serves a request on the state in `store`.
pub fn serve<S: Store, R: Rules>(
    store: &mut S,
    request: &Request<'_, S::Value, S::Payload>,
) -> Outcome<S::Value, S::Payload> {
    let admitted = admit::<R>(&request.fencing, || store.openness())?;
    let header_fence = match request.header {
        Some(header) => Some((header.fence.shard, check_header::<S, R>(store, header)?)),
        None => None,
    };
    let fence = match (request.target.shard, header_fence) {
        (None, _) => None,
        (Some(shard), Some((header_shard, fence))) if shard == header_shard => fence,
        (Some(shard), _) => store.fence(shard)?,
    };
    if let Some((fence, version)) = fence.as_ref().zip(request.fence_version())
        && fence.rejects::<R>(version)
    {
        return Err(Rejection::Resharded(Box::new(fence.clone())).into());
    }
    let target = request.target;
    let fence = fence.as_ref();
    let served = match request.operation {
        Operation::Enter => Served::unchanged(Reply::Entered),
        Operation::Row(request) => row::serve::<S, R>(store, &admitted, target, request)?,
        Operation::Key(carried, request) => key::serve::<S, R>(store, carried, request)?,
        Operation::Report(fetch) => report::serve::<S, R>(store, target, fetch, fence)?,
        Operation::Copy { value, mover } => {
            let mover = mover.map(|(_, version)| version);
            copy::serve::<S, R>(store, &admitted, target, (value, mover), fence)?
        }
    };
    let mut changes = (served.transaction.iter()).flat_map(|transaction| transaction.changes.as_slice());
    if changes.any(|change| destroys_last_copy::<_, R>(request.fencing.state, &change.before, &change.after)) {
        return Err(Rejection::CORRUPT.into());
    }
    Ok(served)
}

/// The first two stages of [`serve`], which also apply to requests about ranges, digests and blocks. `openness` is
/// called only if the request needs the purge watermark.
pub fn admit<R: Rules>(
    fencing: &Fencing,
    openness: impl FnOnce() -> Loaded<Openness>,
) -> Result<Admitted, Interruption> {
    let Fencing { state, view, .. } = *fencing;
    if state.is_contradicted(fencing.local_newest, view, fencing.sender_newest) && !R::has_flaw(Flaw::OtherLayoutServed)
    {
        return Err(Rejection::OtherLayouts.into());
    }
    let admitted = state.admit::<R>(fencing.partition, view).map_err(Rejection::Refused)?;
    if admitted.raises_view() {
        return Err(Adoption::View(admitted.view()).into());
    }
    if fencing.needs_watermark {
        let Openness { synced, raised } = openness()?;
        if !is_open::<R>(admitted.entered(), synced, raised) {
            return Err(Rejection::Refused(Refusal::Entering).into());
        }
    }
    Ok(admitted)
}

/// Returns the replica's fence for the header's shard, once the replica has stored everything in the header.
fn check_header<S: Store, R: Rules>(store: &mut S, header: &Header) -> Result<Option<Fence>, Interruption> {
    let Header { fence, watermark, gate } = header;
    // A missing gate is open, so only a versioned one has to be stored.
    if gate.gate.is_versioned()
        && let Some(adopted) = store.gate(GateRef::OfShard(fence.shard))?.adopted::<R>(*gate)
    {
        return Err(Adoption::Gate(GateRef::OfShard(fence.shard), adopted).into());
    }
    if *watermark > Stamp::ZERO && store.watermark()? < *watermark && !R::has_flaw(Flaw::HeaderFloorNotAdopted) {
        return Err(Adoption::Watermark(*watermark).into());
    }
    let stored = store.fence(fence.shard)?;
    // A missing fence has version 0.
    if fence.version > 0 && fence.replaces::<R>(stored.as_ref()) {
        return Err(Adoption::Fence(Box::new(fence.clone())).into());
    }
    Ok(stored)
}
