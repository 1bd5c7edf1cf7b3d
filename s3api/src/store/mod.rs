//! The interface between the S3 server and the store that holds the objects.
//!
//! # What a store must guarantee
//!
//! - **Each key has one history.** Its writes, deletes and reads appear to happen one after another, in an order that
//!   respects real time. A read that starts after a write was acknowledged returns that write or a later one, and
//!   listings agree with reads.
//! - **Conditions are atomic.** A [`WriteCondition`](crate::object::condition::WriteCondition) is evaluated in the same
//!   step as its write, so exactly one of several concurrent creations of a key succeeds.
//! - **Writes are all or nothing.** A write takes effect only after [`BodyItem::End`](crate::body::BodyItem::End), and
//!   then completely.
//! - **Success is durable.** `Ok` means that the write is on as many disks as the store guarantees. A write that may or
//!   may not have happened fails with [`OutcomeUnknown`](crate::error::StoreError::OutcomeUnknown), never with
//!   [`PreconditionFailed`](crate::error::StoreError::PreconditionFailed).
//! - **Every call has a deadline.** A store that cannot reach enough replicas returns an error instead of hanging.
//! - **A retry is the same operation.** If a response is lost, SDKs retry with the same [`Origin::invocation`]. A store
//!   that records conditional writes returns the result of the first attempt.
//!
//! The conformance suite in `trellis-s3api-testing` tests the guarantees that are observable through the interface.

pub mod annotations;
pub mod check;
mod interface;
pub mod items;
pub mod listing;
pub mod multipart;
mod origin;
mod reader;
mod requests;
pub mod reservation;
pub mod scan;
pub mod search;
mod sessions;
pub mod versions;

pub use crate::body::ByteStream;
pub use interface::ObjectStore;
pub use origin::{Origin, OriginRequest};
pub use reader::{ObjectReader, Reader, read_as_body};
pub use requests::{
    CompleteUpload, CopyObject, GetObject, HeadObject, NewUpload, ObjectAddress, PartPage, PartTarget, PutObject, Rest,
    Written,
};
pub use sessions::{SessionError, SessionSigner};
