//! When layouts were elected and retired, for operators. Only the repair of a rolled-back shard map also uses these
//! dates.
//!
//! The node that runs an election records its time, which then spreads with the layout. Each node records for itself
//! when it found that a layout had retired.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trellis_spec::layout::LayoutVersion;
use trellis_spec::peer::Peer;

/// The dates of a layout, in milliseconds since the Unix epoch; `None` if unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dates {
    /// When the layout was decided, by the clock of a node that ran the election.
    pub decided_ms: Option<u64>,
    /// When this node found that the layout was no longer active for any partition.
    pub retired_ms: Option<u64>,
}

/// The retired layouts that have no retirement date yet, with their dates after setting it to `now_ms`.
pub(super) fn retired(peer: &Peer, dates: &BTreeMap<LayoutVersion, Dates>, now_ms: u64) -> Vec<(LayoutVersion, Dates)> {
    let Some(newest) = peer.knowledge.newest() else {
        return Vec::new();
    };
    let oldest = newest.partitions().map(|partition| peer.knowledge.view(partition).lo);
    let oldest = oldest.min().unwrap_or_default();
    let retired_versions = peer.knowledge.newest_first().map(|layout| layout.version);
    let retired_versions = retired_versions.filter(|version| *version < oldest);
    let dated = retired_versions.filter_map(|version| {
        let old_dates = dates.get(&version).copied().unwrap_or_default();
        let retired_ms = Some(now_ms);
        old_dates.retired_ms.is_none().then_some((version, Dates { retired_ms, ..old_dates }))
    });
    dated.collect()
}
