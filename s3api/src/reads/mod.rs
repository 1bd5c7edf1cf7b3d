//! Read modes, as the S3 server and a store exchange them. A bucket can allow *local reads*, which one replica serves
//! without a quorum and which may be stale; see `docs/use/read-modes.md`.
//!
//! A store that has only one kind of read can ignore this module: a linearizable read meets every mode.

pub mod offline;
pub mod tentative;
mod token;

use std::time::Duration;

pub use token::SessionToken;

use crate::error::StoreError;

/// The header with which a request chooses its mode, and a response reports it.
pub const CONSISTENCY: &str = "x-trellis-consistency";
/// The header that carries a [`SessionToken`].
pub const SESSION: &str = "x-trellis-session";
/// The header with an upper bound on the staleness of a local read, in seconds.
pub const STALE_S: &str = "x-trellis-stale-s";

/// The guarantee that a read of an object's current version must meet. The bounds are those of the bucket's
/// [`Consistency`](crate::settings::consistency::Consistency).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guarantee {
    /// The read sees every acknowledged write.
    Linearizable,
    /// The read is within the staleness bound, and no older than the state that the client's session token records.
    Session(Option<SessionToken>),
    /// The read is within the staleness bound or, if no quorum responds, within the bucket's longer limit for outages.
    Bounded,
    /// A read in a content-addressed bucket. Only a quorum can report that the object is missing.
    ContentAddressed,
}

/// The result of a read, and how it was obtained.
#[derive(Debug)]
pub struct Observed<T> {
    /// The result.
    pub result: Result<T, StoreError>,
    /// The token for the session's next read of the key. It also accompanies a missing object.
    pub token: SessionToken,
    /// An upper bound on the staleness if a single replica served the read; `None` if the read was linearizable.
    pub staleness: Option<Duration>,
}

impl<T> Observed<T> {
    /// The result of a linearizable read for which the store cannot report a [position](SessionToken::Position) in the
    /// key's history.
    pub fn linearizable(result: Result<T, StoreError>) -> Self {
        Observed { result, token: SessionToken::Quorum, staleness: None }
    }

    /// Converts a successful result.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Observed<U> {
        Observed { result: self.result.map(convert), token: self.token, staleness: self.staleness }
    }
}
