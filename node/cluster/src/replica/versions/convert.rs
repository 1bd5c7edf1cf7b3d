//! Conversions between stored rows and the values of the versioning protocol.

use trellis_spec::register::{Accepted, Cell, Reply, Request};
use trellis_spec::row::{Object, Row};
use trellis_spec::version::{Body, Snapshot, Version};

use crate::replica::cells::summary::map_accepted;
use crate::wire::object_row;

/// The version in a row. An object that is not stored as a version is from before versioning was enabled.
pub fn version_of(row: Row) -> Option<Version<Object>> {
    if let Row::Version(version) = row {
        Some(version)
    } else if let Row::Object(object) = row {
        Some(Version::legacy(object))
    } else {
        row.object().cloned().map(Version::legacy)
    }
}

/// The inverse of [`version_of`]. A legacy object keeps its encoding until it is changed, so that a repair does not
/// alter it.
pub(super) fn row_of(version: Version<Object>) -> Row {
    let is_plain = version.is_legacy() && version.is_live() && version.revision == 0;
    match version.body {
        Body::Object(object) if is_plain => object_row(object),
        Body::Object(_) | Body::DeleteMarker => Row::Version(version),
    }
}

/// Converts the value in a cell. Returns `None` if `convert` does.
pub(super) fn map_cell<V, W>(cell: Cell<V>, convert: impl FnOnce(V) -> Option<W>) -> Option<Cell<W>> {
    let accepted = match cell.accepted {
        Some(accepted) => Some(map_accepted(accepted, convert)?),
        None => None,
    };
    let promised = cell.promised;
    Some(Cell { promised, accepted })
}

/// A request for a single row, as the versioning protocol expects it. Returns `None` if it carries another kind of row.
pub(super) fn version_request(request: &Request<Row>) -> Option<Request<Version<Object>>> {
    let convert = |new: &Accepted<Row>| map_accepted(new.clone(), version_of);
    Some(match request {
        Request::Read(fetch) => Request::Read(*fetch),
        &Request::Prepare { ballot, purpose } => Request::Prepare { ballot, purpose },
        Request::Write(new) => Request::Write(convert(new)?),
        Request::WriteBack(new) => Request::WriteBack(convert(new)?),
        Request::Accept(new) => Request::Accept(convert(new)?),
    })
}

/// The reply to a request for a single row.
pub(super) fn row_reply(reply: Reply<Version<Object>>) -> Reply<Row> {
    let convert = |value: Option<Accepted<Version<Object>>>| map_accepted(value?, |version| Some(row_of(version)));
    match reply {
        Reply::Row { accepted } => Reply::Row {
            accepted: convert(accepted),
        },
        Reply::Promise { accepted, floor } => Reply::Promise {
            accepted: convert(accepted),
            floor,
        },
        Reply::Accept => Reply::Accept,
        Reply::Nack { seen } => Reply::Nack { seen },
        Reply::Gated => Reply::Gated,
        Reply::TooFarAhead => Reply::TooFarAhead,
    }
}

/// Converts the payload of a version.
pub(crate) fn map_version<P, Q>(version: Version<P>, convert: impl FnOnce(P) -> Q) -> Version<Q> {
    let body = match version.body {
        Body::Object(payload) => Body::Object(convert(payload)),
        Body::DeleteMarker => Body::DeleteMarker,
    };
    Version {
        id: version.id,
        stamp: version.stamp,
        state: version.state,
        lock: version.lock,
        revision: version.revision,
        body,
    }
}

/// Converts the payloads in a snapshot.
pub(super) fn map_snapshot<P, Q>(snapshot: Snapshot<P>, convert: impl Fn(P) -> Q) -> Snapshot<Q> {
    let map = |accepted| map_accepted(accepted, |version| Some(map_version(version, &convert)));
    let versions = snapshot.versions.into_iter();
    Snapshot {
        current: snapshot.current.and_then(map),
        versions: versions
            .filter_map(|(id, accepted)| Some((id, map(accepted)?)))
            .collect(),
        agrees: snapshot.agrees,
        bound: snapshot.bound,
    }
}
