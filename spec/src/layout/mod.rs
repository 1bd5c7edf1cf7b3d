//! Layouts: the assignment of partitions to nodes, and the transition from one layout to the next.
//!
//! A layout is an immutable, versioned table ([`Layout`]). A node's [`Knowledge`] of layouts only grows
//! ([`apply_update`]). [`FencingState::admit`] implements epoch fencing: it compares a request's [`View`] with the
//! node's own, and returns the proof [`Admitted`], which is required to access any row.
//!
//! A transition has these steps (model-checked as claims C6 to C8):
//!
//! 1. The nodes of the newest layout elect the next one ([`election`]). Once any node knows it, operations need
//!    majorities of both.
//! 2. Each new *owner* of a partition, a node to which the layout assigns it, pulls its rows, settles those on which
//!    the replicas disagree ([`Sync`]), and announces that it is synced.
//! 3. Announcements from a majority form the [`Certificate`] that retires the older layouts.
//! 4. Announcements from all new owners allow the old owners to drop their rows ([`Droppable`]).
//!
//! If too many nodes are lost for this, an operator forces the next layout ([`Forced`]).

mod announcements;
pub mod assign;
mod create;
mod elect;
mod fencing;
mod force;
mod place;
mod retire;
mod shares;
mod succession;
mod survivors;
mod sync;
mod sync_digests;
mod sync_pages;
mod sync_sources;
mod table;
mod update;
mod view;

#[cfg(test)]
mod place_tests;
#[cfg(test)]
mod sync_tests;

pub(crate) use announcements::retains_since;
pub use announcements::{AnnouncementSet, retains_permanently};
pub use create::{LayoutRequirements, barred, first, initial, successor};
pub use elect::{
    ACTIVE_LAYOUTS_MAX, CandidateError, Election, Nomination, check_candidate, election, electors, serve_elector,
};
pub use fencing::{FencingState, Tenure};
pub use force::{Decree, Epoch, Forced};
pub use retire::{Announcement, Certificate, Droppable, may_enter};
pub use succession::{check_next_layout, next_layout};
pub use survivors::{SurvivingData, SurvivingReplica};
pub use sync::{GatedRow, PageSettling, SettledRow, Sync, SyncInput, SyncStep, Synced, is_open};
pub use sync_digests::{DigestComparison, needs_settling, row_digest};
pub use sync_pages::{Pulled, pulled_rows};
pub use sync_sources::{Health, Sources};
pub use table::{Layout, LayoutHash, LayoutMark, LayoutVersion, Member, Partition};
pub use update::{Contradiction, LayoutDelta, LayoutUpdate, apply_update};
pub use view::{Admitted, Knowledge, LearnError, Learned, Refusal, View};
