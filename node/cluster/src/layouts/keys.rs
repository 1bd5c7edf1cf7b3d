//! The keys of layout records in the row store.

use bytes::Bytes;
use trellis_spec::layout::{LayoutVersion, Partition};
use trellis_spec::quorum::NodeId;

use super::{CONTENTS, DATES, ELECTIONS, OLDEST, SYNCED};

pub(super) fn contents_key(version: LayoutVersion) -> Bytes {
    [CONTENTS, &version.0.to_be_bytes()].concat().into()
}

pub(super) fn oldest_key(partition: Partition) -> Bytes {
    [OLDEST, &partition.0.to_be_bytes()].concat().into()
}

pub(super) fn synced_key(partition: Partition, node: NodeId) -> Bytes {
    [SYNCED, &partition.0.to_be_bytes(), &node.0.to_be_bytes()].concat().into()
}

pub(super) fn dates_key(version: LayoutVersion) -> Bytes {
    [DATES, &version.0.to_be_bytes()].concat().into()
}

pub(super) fn election_key(version: LayoutVersion) -> Bytes {
    [ELECTIONS, &version.0.to_be_bytes()].concat().into()
}
