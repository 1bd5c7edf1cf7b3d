//! Applies the rules of [reservations](trellis_spec::reservation) around the step.

use std::borrow::Cow;

use trellis_env::seeded::NodeRules;
use trellis_spec::hold;
use trellis_spec::register::{self, WriteKind};
use trellis_spec::replica::{Operation, Reply};
use trellis_spec::reservation::Effect;
use trellis_spec::row::{Object, Row};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{self, Response, VersionId};
use trellis_storage::WriteAdmission;

use super::{Location, StepRequest};
use crate::replica::Replica;
use crate::replica::fencing::ReplicaError;

impl<'a> StepRequest<'a> {
    /// What the request means for the reservations of its key.
    pub(super) fn effect(&self) -> Option<Effect> {
        match self.operation {
            Operation::Row(request) => Effect::of::<_, NodeRules>(request),
            Operation::Key(_, version::Request::Row(_, request)) => Effect::of::<_, NodeRules>(request),
            Operation::Key(_, version::Request::Scan(_))
            | Operation::Enter
            | Operation::Report(_)
            | Operation::Copy { .. } => None,
        }
    }

    /// The kind of write for which the request reserves a stamp, if it does.
    pub(super) fn reserved_kind(&self) -> Option<WriteKind> {
        match self.operation {
            Operation::Row(request) => request.reserved_kind(),
            Operation::Key(_, version::Request::Row(_, request)) => request.reserved_kind(),
            Operation::Key(_, version::Request::Scan(_))
            | Operation::Enter
            | Operation::Report(_)
            | Operation::Copy { .. } => None,
        }
    }

    /// The key under which the request's row is held and reserved.
    pub(super) fn hold_key(&self) -> Cow<'a, [u8]> {
        match self.location {
            Location::Row(row) => hold::key_of_row(row),
            Location::Key(key) => Cow::Owned(key.version(VersionId::Null).key),
        }
    }
}

impl Replica {
    /// The request's ballot, if it must wait for a reservation. The caller holds the partition's lock.
    pub(super) fn blocked_ballot(&self, request: &StepRequest<'_>) -> Option<Stamp> {
        let (Effect::Raises(ballot) | Effect::Writes(ballot)) = request.effect()? else {
            return None;
        };
        let is_blocked = self.held_keys.has_reservations() && self.held_keys.is_blocked(&request.hold_key(), ballot);
        is_blocked.then_some(ballot)
    }

    /// Places the reservation to which the step has agreed in `reply`, or withdraws that agreement. The caller still
    /// holds the partition's lock.
    pub(super) fn reserve(
        &self,
        request: &StepRequest<'_>,
        reply: &mut Reply<Row, Object>,
    ) -> Result<(), ReplicaError> {
        if let Reply::Row(vote, _) = reply {
            self.reserve_if_agreed(request, vote)?;
        } else if let Reply::Key(Response::Current { reply: vote, .. }, _) = reply {
            self.reserve_if_agreed(request, vote)?;
        }
        Ok(())
    }

    fn reserve_if_agreed<V>(
        &self,
        request: &StepRequest<'_>,
        vote: &mut register::Reply<V>,
    ) -> Result<(), ReplicaError> {
        let (Some(Effect::Reserves { stamp, .. }), register::Reply::Accept) = (request.effect(), &*vote) else {
            return Ok(());
        };
        let has_space = match self.cells.rows.write_admission() {
            WriteAdmission::Everything => true,
            // Deletes may use the reserve of a full disk.
            WriteAdmission::Upkeep => request.reserved_kind() != Some(WriteKind::Data),
            WriteAdmission::Nothing => false,
        };
        if !has_space {
            return Err(ReplicaError::NoSpace);
        }
        if let Err(seen) = self.held_keys.reserve(&request.hold_key(), stamp) {
            *vote = register::Reply::Nack { seen };
        }
        Ok(())
    }
}
