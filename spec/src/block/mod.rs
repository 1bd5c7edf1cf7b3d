//! Blocks: when a replica may store, reference and delete the data that rows refer to.
//!
//! A block is immutable, addressed by its hash, and shared by all object versions with the same content. Each such
//! version has a *reference* on the block's replicas ([`BlockReference`](crate::row::BlockReference)), and the data is
//! deleted after the last reference is dropped. Acknowledged data is destroyed only here and when a node drops a
//! partition that it has left ([`Droppable`](crate::layout::Droppable)). The safety property is claim C10.
//!
//! - *Storing.* Under the block's lock, a replica persists the reference, then the data, and then replies
//!   ([`Storing`]). A reference without data is valid but does not count as a replica. Data never exists without a
//!   reference or a [`Mark`], which schedules its deletion. The row that refers to the block is written after a
//!   majority of every active set has replied ([`Placing`], [`Stored`]). A replica can fetch the data from another one
//!   ([`relay_steps`]).
//! - *Dropping a reference.* A superseded row proves nothing, because the newer value may never be chosen, and a paused
//!   coordinator may still write the old version above it. A reference therefore carries a deadline for proposing its
//!   version. The version is *dead*, or unable ever to be current again, once its row has been read with a different
//!   value, under a chosen ballot after that deadline: every later value is either new or was found by a majority that
//!   has this ballot ([`Inquiry`], [`Dead`]). A dead version stays dead, so a node may drop the reference however late
//!   it learns of it.
//! - *Deleting the data.* Unreferenced data is deleted after a grace period, under the same lock that adds references
//!   ([`removable`]), if a quorum has listed no reference that may be live ([`ReferenceQuery`], [`Unused`]).
//!
//! Each replica queries the owning row itself and drops its own references. Proofs are never transmitted, so a lost
//! message has no effect.
//!
//! The parts of a multipart upload belong to its object. Their references are dead when the upload's row is final, and
//! the object's row holds a different value under a ballot later than every stamp that the upload's row recorded
//! ([`DeadOwner`]).
//!
//! A forced layout can lose references. [`usage`] restores them, and removes the files that no row uses. A former
//! owner keeps its files after one ([`retains_blocks`]).

mod dead_owner;
mod grace;
mod inquiry;
mod relay;
mod removal;
mod retention;
mod storing;
mod sync;
mod unreadable;
mod unused;
pub mod usage;

pub use dead_owner::DeadOwner;
pub use grace::{GracePeriods, is_dependent_due};
pub use inquiry::{Dead, Finding, Inquiry, InquirySubject, RefersToBlocks};
pub use relay::{RelayStep, relay_steps};
pub use removal::{
    DropOutcome, Mark, ReferenceState, UploadVerdict, drop_if_covered, drop_if_dead, drop_reference, removable,
    upload_verdict,
};
pub use retention::{BlockRecords, cleared_by_handover, retains_blocks};
pub use storing::{Data, Placing, PlacingStatus, StoreEvent, StorePayload, StoreReply, StoreStep, Stored, Storing};
pub use sync::{PulledReference, Pulling};
pub use unreadable::UnreadableSince;
pub use unused::{MarkedBlock, ReferenceQuery, Unused};
