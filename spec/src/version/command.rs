//! The interface between an [`Operation`](super::Operation) and its driver. The [parent module](super) defines the
//! *current row*, the *creation stamp* and *reconciliation*.

use serde::{Deserialize, Serialize};

use super::lock::{Bypass, LockChange};
use super::message::{Request, Response};
use super::row::{NewVersion, Version, VersionId};
use super::window::{Listed, Window};
use crate::quorum::{NodeId, ReplicaSets};
use crate::register::{Audience, Fetch, Route};
use crate::stamp::Stamp;

/// The precondition of a conditional write. It must give the same result with and without the inline body.
pub trait Condition<P>: Clone {
    /// Evaluates the condition. `current` is `None` if the key has no version or its current version is a delete
    /// marker.
    fn holds(&self, current: Option<&P>) -> bool;

    /// Returns the payload with which [`Command::Amend`] replaces `payload`, or `None` to reject the change. The result
    /// must keep the inline body.
    fn amend(&self, _payload: &P) -> Option<P> {
        None
    }
}

/// An operation on one key, with the outcomes that are specific to it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Command<P, C> {
    /// Adds an object or a delete marker while versioning is enabled: [`Outcome::Written`].
    Put(NewVersion<P>),
    /// Replaces the null version while versioning is suspended: [`Outcome::Written`].
    PutNull(NewVersion<P>),
    /// Adds a version if the condition holds, while versioning is enabled: [`Outcome::Written`] or
    /// [`Outcome::PreconditionFailed`].
    PutIf(NewVersion<P>, C),
    /// Replaces the null version if the condition holds, while versioning is suspended: [`Outcome::Written`] or
    /// [`Outcome::PreconditionFailed`].
    PutNullIf(NewVersion<P>, C),
    /// Reads the current version: [`Outcome::Found`].
    Get(Fetch),
    /// Reads one version: [`Outcome::Found`].
    GetVersion(VersionId, Fetch),
    /// Deletes one version permanently: [`Outcome::Deleted`] or [`Outcome::Denied`].
    DeleteVersion(VersionId, Bypass),
    /// As `DeleteVersion`, but finishes with [`Outcome::PreconditionFailed`] if the version exists and the condition
    /// does not hold for it. The condition is evaluated before the lock.
    DeleteVersionIf(VersionId, Bypass, C),
    /// Changes the lock of one version: [`Outcome::Completed`], [`Outcome::Denied`] or [`Outcome::NoSuchVersion`].
    ChangeLock(VersionId, LockChange),
    /// Replaces the payload of one object with the result of [`Condition::amend`]: [`Outcome::Amended`],
    /// [`Outcome::NoSuchVersion`], or [`Outcome::PreconditionFailed`] for a rejected change or a delete marker.
    Amend(VersionId, C),
    /// Lists the versions in a window: [`Outcome::Listed`].
    List(Window),
    /// Repairs the current row, which spares the next reader that work after a deletion or a change:
    /// [`Outcome::Completed`].
    Reconcile,
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Outcome<P> {
    /// The version with this creation stamp is live on a quorum.
    Written(Stamp),
    /// The condition failed on this version, which is the current one in the case of a PUT. Nothing changed.
    PreconditionFailed(Option<Version<P>>),
    /// The requested version, which can be a delete marker.
    Found(Option<Version<P>>),
    /// The versions in the window.
    Listed(Listed<P>),
    /// The version does not exist any more. If this operation removed it, this is the version without its inline body.
    Deleted(Option<Version<P>>),
    /// The version after the change, without its inline body.
    Amended(Version<P>),
    /// The operation took effect.
    Completed,
    /// The lock of this version forbids the request, or the request tried to lock a delete marker. Nothing changed.
    Denied(Version<P>),
    /// The version does not exist. Nothing changed.
    NoSuchVersion,
    /// The bucket's [gate](crate::gate) is closed on too many replicas. A minority may have accepted a write, unless
    /// it is an unconditional PUT.
    Gated,
    /// The operation may have taken effect, may do so later, or never will.
    Unknown,
    /// The deadline passed, and the operation has no effect that clients can observe.
    Unavailable,
}

/// An event that the driver reports to an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Input<P> {
    /// Starts the operation with a fresh stamp.
    Start(Stamp),
    /// The fresh stamp that [`Step::NeedStamp`] requested.
    Stamp(Stamp),
    /// A replica's response to the request of this round.
    Response(u32, NodeId, Response<P>),
    /// Some replicas have not responded within the straggler timeout.
    Timeout,
    /// The coordinator's view changed to one with these replicas. Earlier responses no longer count.
    View(ReplicaSets),
    /// The deadline passed. The operation finishes with the outcome that is known so far.
    Deadline,
    /// A replica has certainly not applied the request of this round. Only an unconditional PUT uses this input and the
    /// following ones.
    Declined(u32, NodeId),
    /// A replica will not agree to the request of this round, but may have applied it. This includes a rejection that
    /// is not [conclusive](crate::register::ReplyKind::is_conclusive).
    Inconclusive(u32, NodeId),
    /// The near replica or the silent replicas have changed.
    Route(Route),
}

/// The next action of the driver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step<P> {
    /// Wait for the next event.
    Wait,
    /// Send a request. Requests of earlier rounds need not be retransmitted, but those of the same round must be.
    Send {
        /// The number to report with each response.
        round: u32,
        /// The recipients.
        audience: Audience,
        /// The request.
        request: Request<P>,
    },
    /// Issue a stamp. The next input must be [`Input::Stamp`] or [`Input::Deadline`].
    NeedStamp {
        /// The stamp must be greater than this one.
        above: Stamp,
        /// Whether the previous stamp was rejected, in which case the driver should back off first.
        is_retry: bool,
        /// Whether the stamp may become the creation stamp of the command's version. So may the stamp of
        /// [`Input::Start`].
        is_creation: bool,
    },
    /// The operation has finished, and accepts no further input.
    Done(Outcome<P>),
}
