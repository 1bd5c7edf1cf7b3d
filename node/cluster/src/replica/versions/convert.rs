//! Conversions between stored rows and the values of the versioning protocol.

use trellis_spec::row::{Object, Row};
use trellis_spec::version::{Body, Snapshot, Version};

use crate::replica::cells::summary::map_accepted;
use crate::wire::object_row;

/// The version in a row. An object that is not stored as a version is from before versioning was enabled.
pub fn version_of(row: Row) -> Option<Version<Object>> {
    row.into_version()
}

/// The inverse of [`version_of`].
pub(in crate::replica) fn row_of(version: Version<Object>) -> Row {
    Row::from_version(version, object_row)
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
        versions: versions.filter_map(|(id, accepted)| Some((id, map(accepted)?))).collect(),
        agrees: snapshot.agrees,
        bound: snapshot.bound,
    }
}
