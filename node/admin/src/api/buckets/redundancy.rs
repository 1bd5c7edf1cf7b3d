//! The routes that switch a bucket between full copies and the layout's erasure code
//! (`docs/operate/erasure-coding.md`). Only operators may use them, so that no client can weaken a locked object.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};
use trellis_cluster::folder::NodeName;
use trellis_cluster::{ConversionReport, Redundancy, survey_redundancy};
use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_spec::layout::Layout;
use trellis_spec::share::Code;
use trellis_store::buckets::redundancy::check_codable;

use crate::api::arguments::Verbatim;
use crate::api::buckets;
use crate::context::AdminContext;
use crate::error::AdminError;
use crate::size::binary_size;
use crate::status::NodeStatus;
use crate::status::redundancy::writes::free_for_blocks;
use crate::status::verdict::node_label;

/// How the objects of a bucket are stored. Metadata and objects of up to 64 KiB are always stored as full copies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum BucketRedundancy {
    /// Each replica stores a full copy.
    #[default]
    Copies,
    /// Each replica stores one fragment of the layout's erasure code.
    Coded,
}

/// A change to the redundancy of a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewRedundancy {
    /// The new setting.
    pub redundancy: BucketRedundancy,
    /// Other buckets that will also return to copies. The space check includes them, but they are not changed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub together_with: BTreeSet<String>,
}

/// The effects of changing the redundancy of a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RedundancyPreview {
    /// The setting before the change.
    pub previous: BucketRedundancy,
    /// The setting after the change.
    pub redundancy: BucketRedundancy,
    /// The erasure code of the layout, such as `2+1`. Null if it has none.
    pub erasure_code: Option<String>,
    /// The effects on space, durability and downloads, as sentences. Empty if no data has to be converted.
    pub effects: Vec<String>,
}

impl BucketRedundancy {
    pub(super) fn of(is_coded: bool) -> Self {
        if is_coded { BucketRedundancy::Coded } else { BucketRedundancy::Copies }
    }
}

impl From<BucketRedundancy> for NewRedundancy {
    fn from(redundancy: BucketRedundancy) -> Self {
        NewRedundancy { redundancy, together_with: BTreeSet::new() }
    }
}

impl fmt::Display for BucketRedundancy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            BucketRedundancy::Copies => "copies",
            BucketRedundancy::Coded => "coded",
        })
    }
}

/// The erasure code of the newest layout.
pub(super) fn erasure_code(context: &AdminContext) -> Option<String> {
    Some(context.layouts().peer.knowledge.newest()?.code()?.to_string())
}

#[boxed]
pub(crate) async fn set(
    context: &AdminContext,
    Verbatim(name): Verbatim<'_>,
    request: NewRedundancy,
) -> Result<RedundancyPreview, AdminError> {
    let preview = preview(context, Verbatim(name), request).await?;
    let is_coded = preview.redundancy == BucketRedundancy::Coded;
    context.buckets().set_coded(name, is_coded).await?;
    Ok(preview)
}

/// Describes a change, or fails with the reason why it is not possible.
#[boxed]
pub(crate) async fn preview(
    context: &AdminContext,
    Verbatim(name): Verbatim<'_>,
    request: NewRedundancy,
) -> Result<RedundancyPreview, AdminError> {
    let NewRedundancy { redundancy, together_with } = request;
    let store = context.store();
    let bucket = buckets::find(context, name).await?;
    let previous = BucketRedundancy::of(store.buckets.is_coded(&bucket).await?);
    let snapshot = context.layouts();
    let newest = snapshot.newest_layout();
    let effects = match (redundancy, newest.zip(newest.and_then(Layout::code))) {
        _ if redundancy == previous => Vec::new(),
        (BucketRedundancy::Copies, None) => Vec::new(),
        (BucketRedundancy::Coded, None) => {
            let message = "the layout has no erasure code; choose one with `trellis layout config --erasure-code` and \
                           `trellis layout apply` (see docs/operate/erasure-coding.md)";
            return Err(AdminError::conflict(message));
        }
        (BucketRedundancy::Coded, Some((layout, code))) => {
            check_codable(&*store.buckets.settings_uncached(&bucket).await?)?;
            let bytes = total_size(context, &[bucket]).await?;
            Conversion { layout, code, bytes }.effects_of_coding(context.coordinator().uplink.compresses())
        }
        (BucketRedundancy::Copies, Some((layout, code))) => {
            let bytes = total_size(context, &[bucket]).await?;
            let mut planned = Vec::new();
            for other in together_with.iter().filter(|other| *other != name) {
                planned.push(buckets::find(context, other).await?);
            }
            let others = OtherBuckets {
                planned_bytes: total_size(context, &planned).await?,
                switched_bytes: total_size(context, &store.buckets.formerly_coded_buckets().await?).await?,
            };
            let survey = survey_redundancy(context.coordinator()).await;
            Conversion { layout, code, bytes }.effects_of_copies(others, &survey, &context.nodes())?
        }
    };
    Ok(RedundancyPreview { previous, redundancy, erasure_code: erasure_code(context), effects })
}

async fn total_size(context: &AdminContext, buckets: &[BucketInfo]) -> Result<u64, AdminError> {
    let usage = context.buckets().usage(buckets).await;
    buckets.iter().try_fold(0_u64, |total, bucket| {
        let usage = usage.get(&bucket.id).ok_or_else(|| {
            let name = bucket.name.as_str();
            let message = format!("no replica can report the size of bucket {name}; check `trellis status`, and retry");
            AdminError::unavailable(message)
        })?;
        Ok(total.saturating_add(usage.bytes))
    })
}

/// The size of a node's conversion backlog. `None` until it has been counted and sampled.
fn backlog_bytes(report: ConversionReport) -> Option<u64> {
    let is_sampled = report.waiting_blocks == 0 || report.waiting_bytes > 0;
    (report.counted_for.is_some() && is_sampled).then_some(report.waiting_bytes)
}

/// The sizes of the other buckets whose copies need the same free space.
#[derive(Clone, Copy, Default)]
struct OtherBuckets {
    /// Those that are about to be switched to copies.
    planned_bytes: u64,
    /// Those that have been switched, and whose conversion may be unfinished.
    switched_bytes: u64,
}

/// The conversion of a bucket in either direction. Its estimates ignore small objects, compression and deduplication.
struct Conversion<'a> {
    layout: &'a Layout,
    code: Code,
    /// The total size of the objects.
    bytes: u64,
}

impl Conversion<'_> {
    /// The space on all disks, with copies and coded.
    fn space(&self) -> [String; 2] {
        let width = self.code.width();
        let data = self.code.data();
        [1, data].map(|divisor| match self.bytes {
            0 => format!("{:.1} times its size", f32::from(width) / f32::from(divisor)),
            bytes => binary_size((bytes / u64::from(divisor)).saturating_mul(width.into())),
        })
    }

    fn effects_of_coding(&self, compresses: bool) -> Vec<String> {
        let [copies, coded] = self.space();
        let code = self.code;

        let mut effects = vec![
            format!("With {code}, the bucket will use about {coded} instead of {copies}."),
            format!("Recovering a block will need {} of its {} nodes instead of 1.", code.data(), code.width()),
        ];
        if compresses {
            let warning = "These sizes ignore compression. Parity does not compress, so data that compresses well, such as \
                           logs, CAN USE MORE SPACE when it is coded.";
            effects.insert(1, warning.to_owned());
        }
        if code.parity() == 1 {
            effects.push(format!(
                "During a rebuild, one unreadable sector destroys an object: use {code} only for data that also exists elsewhere."
            ));
        }
        let zones = Vec::from_iter(self.layout.zones_beyond_parity());
        if !zones.is_empty() {
            effects.push(format!("The loss of zone {} will destroy its objects.", zones.join(" or ")));
        }
        effects.push(format!("Every download will read from {} nodes, which may be at other sites.", code.data()));
        effects
    }

    /// Fails if a node has too little free space to replace its fragments with copies.
    fn effects_of_copies(
        &self,
        others: OtherBuckets,
        survey: &Redundancy,
        nodes: &[NodeStatus],
    ) -> Result<Vec<String>, AdminError> {
        let [copies, coded] = self.space();
        let Conversion { layout, code, bytes } = self;
        let growth_per_replica = |bytes: u64| bytes - bytes / u64::from(code.data());
        let mut effects = vec![
            format!("The bucket will use about {copies} instead of {coded}."),
            format!(
                "Once its copies are rebuilt, recovering a block will need 1 of its {} nodes instead of {}.",
                code.width(),
                code.data()
            ),
            format!(
                "The nodes will download about {} from each other.",
                binary_size(growth_per_replica(*bytes).saturating_mul(code.width().into()))
            ),
        ];
        let total_growth = growth_per_replica(bytes.saturating_add(others.planned_bytes));
        let mut scope = "";
        if others.planned_bytes > 0 {
            scope = " together with those of the other buckets";
            let total = binary_size(total_growth.saturating_mul(code.width().into()));
            effects.push(format!("Its copies need about {total} more{scope}."));
        }
        for member in layout.members.iter().filter(|member| member.role.stores()) {
            let partitions = layout.block_partitions().filter(|partition| layout.holds(member.id, *partition)).count();
            let on_node = |bytes: u64| bytes / layout.assignment.len() as u64 * partitions as u64;
            let needed = on_node(total_growth);
            let label = node_label(nodes, &NodeName::of(member).to_string());
            let condition = survey.conditions.get(&member.id).and_then(|reply| reply.condition());
            let Some(free) = condition.and_then(|condition| free_for_blocks(&condition.disks)) else {
                let needed = binary_size(needed);
                effects.push(format!("The free space of {label} is unknown; it needs about {needed}."));
                continue;
            };
            // Both are upper bounds: the backlog includes blocks that will not grow, and the switched buckets include
            // blocks that already have.
            let backlog = condition.and_then(|condition| backlog_bytes(condition.conversion?));
            let pending = growth_per_replica(on_node(others.switched_bytes).min(backlog.unwrap_or(u64::MAX)));
            if needed.saturating_add(pending) <= free {
                continue;
            }
            let space = format!("{label} needs about {} more, and has {} free", binary_size(needed), binary_size(free));
            let message = if needed > free {
                format!(
                    "full copies would not fit{scope}: {space}; add a disk or a node, or delete data and wait until its \
                     space is free"
                )
            } else {
                format!(
                    "full copies may not fit{scope}: {space}, but an earlier return to copies needs up to {}; retry when \
                     `trellis status` shows nothing waiting for conversion",
                    binary_size(pending)
                )
            };
            return Err(AdminError::conflict(message));
        }
        Ok(effects)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use trellis_spec::layout::{Member, initial};

    use super::*;

    const GIB: u64 = 1 << 30;

    fn layout(zones: [&str; 3]) -> Layout {
        let members = (1..).zip(zones).map(|(id, zone)| Member::storage([id; 32], [id; 16], zone, 1 << 40));
        let mut layout = initial(members.collect(), 3, 8).unwrap();
        layout.members[0].tags.push("\0code=2+1".to_owned());
        layout
    }

    fn conversion(layout: &Layout) -> Conversion<'_> {
        Conversion { layout, code: Code::TwoOne, bytes: 2 * GIB }
    }

    #[test]
    fn preview_of_coding_states_the_space_and_the_risks() {
        let text = |zones| conversion(&layout(zones)).effects_of_coding(false).join(" ");
        let spread = text(["a", "b", "c"]);
        for expected in ["3.0 GiB instead of 6.0 GiB", "2 of its 3 nodes instead of 1", "also exists elsewhere"] {
            assert!(spread.contains(expected), "{spread}");
        }
        assert!(!spread.contains("zone") && !spread.contains("compress"), "{spread}");
        let compressed = conversion(&layout(["a", "b", "c"])).effects_of_coding(true);
        assert!(compressed[1].contains("MORE SPACE"), "{compressed:?}");
        assert!(text(["a", "a", "c"]).contains("loss of zone a will"));
    }

    /// Previews a return to copies, for which one node has replied with this free space and conversion report.
    fn preview_copies(others: OtherBuckets, free_bytes: u64, report: Value) -> Result<String, String> {
        let layout = layout(["a", "b", "c"]);
        let disks = json!([
            {"folder": "/data", "holds": "data", "state": "in-use", "free_bytes": 9 * GIB},
            {"folder": "/blocks", "holds": "blocks", "state": "in-use", "free_bytes": free_bytes},
        ]);
        let reply = serde_json::from_value(json!({"condition": {"disks": disks, "conversion": report}})).unwrap();
        let survey = Redundancy { conditions: [(layout.members[1].id, reply)].into(), ..Redundancy::default() };
        let effects = conversion(&layout).effects_of_copies(others, &survey, &[]);
        effects.map(|effects| effects.join(" ")).map_err(|error| error.message)
    }

    #[test]
    fn return_to_copies_is_rejected_if_one_node_has_too_little_space() {
        let effects = preview_copies(OtherBuckets::default(), GIB, Value::Null).unwrap();
        assert_eq!(effects.matches("is unknown").count(), 2);
        for (planned_bytes, free_bytes, expected) in [
            (0, GIB / 2, "needs about 1.0 GiB more, and has 512.0 MiB free"),
            (GIB, GIB, "needs about 1.5 GiB more, and has 1.0 GiB free"),
        ] {
            let others = OtherBuckets { planned_bytes, switched_bytes: 0 };
            let error = preview_copies(others, free_bytes, Value::Null).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn return_to_copies_is_rejected_while_an_earlier_one_may_need_the_same_space() {
        for (switched_gib, blocks, backlog_gib, counted_for, fits) in [
            (9, 0, 0, Some(1), true),
            (9, 1, 2, Some(1), true),
            (9, 1, 3, Some(1), false),
            (9, 1, 0, Some(1), false),
            (9, 0, 0, None, false),
            (2, 1, 9, Some(1), true),
            (0, 0, 0, None, true),
        ] {
            let report =
                json!({"waiting_blocks": blocks, "waiting_bytes": backlog_gib * GIB, "counted_for": counted_for});
            let others = OtherBuckets { planned_bytes: 0, switched_bytes: switched_gib * GIB };
            let error = preview_copies(others, 2 * GIB, report.clone()).err();
            assert_eq!(error.is_none(), fits, "{switched_gib} GiB, {report}");
            assert!(error.is_none_or(|error| error.contains("retry when")));
        }
    }
}
