//! Conditions that need an operator's attention, whether or not the node serves requests. A warning stays in the status
//! while its condition holds, and is logged when it first appears.

use std::path::Path;
use std::time::Duration;

use futures_util::future::join3;
use trellis_cluster::{CorruptRows, LossRecords};
use trellis_config::membership::Contact;
use trellis_link::PeerId;
use trellis_s3api::bucket::BucketName;
use trellis_storage::matches_host_mount;

use crate::context::AdminContext;
use crate::status::verdict::problem::{Problem, ProblemCode};

/// The interval between checks for new warnings.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Whether the path of the data directory led to the same mount on the host as in the node's own mount namespace, when
/// the node started.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HostMount(bool);

impl HostMount {
    pub(crate) fn detect(data_dir: &Path) -> Self {
        HostMount(matches_host_mount(data_dir) == Some(true))
    }

    /// The warning, if the host has since unmounted or replaced the disk.
    pub(crate) fn warning(self, data_dir: &Path) -> Option<Problem> {
        let is_detached = self.0 && matches_host_mount(data_dir) == Some(false);
        is_detached.then(|| {
            let summary = format!(
                "the disk of {} was unmounted or replaced on the host, but this service still writes to it through \
                 its own mount",
                data_dir.display()
            );
            let action = "stop the node before you remove the disk, and list the disk's mount point, not a directory on \
                          it, in the service's `ReadWritePaths=`";
            Problem::new(ProblemCode::MountDetached, summary, action)
        })
    }
}

/// Logs each new warning until the node stops.
pub async fn log_warnings(context: AdminContext) {
    join3(context.track_removed_nodes(), context.track_routes(), log_new_warnings(&context)).await;
}

async fn log_new_warnings(context: &AdminContext) {
    let mut logged = Vec::new();
    loop {
        let current = context.warnings().await;
        let new_warnings = current.iter().filter(|warning| !logged.contains(*warning));
        new_warnings.for_each(|warning| tracing::warn!("{warning}"));
        logged = current;
        context.sleep(CHECK_INTERVAL).await;
    }
}

/// Names the corrupt rows of this node, if there are any.
pub(crate) fn corrupt_rows(rows: &CorruptRows) -> Option<Problem> {
    let more = match rows.count.saturating_sub(rows.first.len() as u64) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    (rows.count > 0).then(|| {
        let summary = format!("corrupt on this node: {}{more}", rows.first.join(", "));
        let action = "the repair is automatic while other nodes have intact replicas; if this persists, run `trellis \
                      repair lost`, and see docs/operate/corrupt-files.md";
        Problem::new(ProblemCode::CorruptRows, summary, action)
    })
}

/// Names the buckets whose lifecycle rules are paused, if there are any.
pub(crate) fn paused_lifecycles(buckets: &[BucketName]) -> Option<Problem> {
    const NAMES_MAX: usize = 20;
    let names: Vec<&str> = buckets.iter().take(NAMES_MAX).map(BucketName::as_str).collect();
    let more = match buckets.len() - names.len() {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    (!names.is_empty()).then(|| {
        let summary = format!(
            "a forced layout may have restored lifecycle rules that had been removed, so the rules of these buckets are \
             paused: {}{more}",
            names.join(", ")
        );
        let action = "review and resume them with `trellis bucket confirm-lifecycle BUCKET`, or write or delete them \
                      with an S3 client";
        Problem::new(ProblemCode::LifecyclePaused, summary, action)
    })
}

/// Reports that this node has blocks of objects whose rows are lost.
pub(crate) fn missing_objects(losses: LossRecords<'_>) -> Option<Problem> {
    let summary = "objects are missing after a forced layout; `trellis repair lost` lists them";
    let action = "restore them from a backup, or delete their keys to accept the loss";
    (!losses.missing_keys(None, 1).is_empty()).then(|| Problem::new(ProblemCode::ObjectsMissing, summary, action))
}

/// The warning about a peer that shares no link version with this node.
pub(crate) fn older_node(peer: PeerId) -> Problem {
    let summary = format!("node {peer:.16} runs a version that is too old, so this node rejects its connections");
    Problem::new(ProblemCode::NodeTooOld, summary, "upgrade that node to 0.6.0 or to this version")
}

/// The warning about another process that uses this node's identity.
pub(crate) fn duplicate_node_warning(other: &Contact, own: &Contact) -> Problem {
    let location = |contact: &Contact, except: &Contact| {
        let mut addresses = contact.addresses.iter().filter(|address| !except.addresses.contains(address));
        let location = addresses.next().map(|address| format!(" at {address}"));
        format!("{}{}", contact.host, location.unwrap_or_default())
    };
    let summary = format!(
        "duplicate node: another process runs with a copy of this data directory, on {}; this one is on {}",
        location(other, own),
        location(own, other)
    );
    let action = "stop the wrong one, and never start it on that directory again";
    Problem::new(ProblemCode::DuplicateNode, summary, action)
}

#[cfg(test)]
mod tests {
    use trellis_cluster::folder::NodeName;
    use trellis_link::PeerId;

    use super::*;

    #[test]
    fn duplicate_nodes_are_identified_by_their_distinct_addresses() {
        let contact = |addresses: &[&str]| Contact {
            name: NodeName { key: PeerId([1; 32]), disk: [1; 16] },
            number: 1,
            addresses: addresses.iter().map(|address| (*address).to_owned()).collect(),
            host: "garden".to_owned(),
        };
        let warning = duplicate_node_warning(&contact(&["home:1", "10.0.0.2:1"]), &contact(&["home:1", "10.0.0.1:1"]));
        let warning = warning.message();
        assert!(
            warning.contains("directory, on garden at 10.0.0.2:1; this one is on garden at 10.0.0.1:1."),
            "{warning}"
        );
    }
}
