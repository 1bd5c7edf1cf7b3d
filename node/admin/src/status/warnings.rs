//! What an operator should look at on a node, whether it serves or not: in the status as long as it is so, and in the log when
//! it is news.

use std::path::Path;
use std::time::Duration;

use trellis_cluster::{CorruptRows, LossRecords, OlderNode};
use trellis_config::membership::Contact;
use trellis_s3api::bucket::BucketName;
use trellis_storage::is_where_the_machine_has_it;

use super::observer::Observer;

/// How often it is looked what is new.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Whether the machine had the data folder where the node sees it, when the node started.
#[derive(Debug, Clone, Copy)]
pub(super) struct Mounted(bool);

impl Mounted {
    pub fn look(data: &Path) -> Self {
        Mounted(is_where_the_machine_has_it(data) == Some(true))
    }

    /// What to say when that is over.
    pub(super) fn warning(self, data: &Path) -> Option<String> {
        let is_detached = self.0 && is_where_the_machine_has_it(data) == Some(false);
        is_detached.then(|| {
            format!(
                "the disk of {} was unmounted or replaced on the host, but this service still writes to it through \
                 its own mount. Stop the node before you remove the disk, and list the disk's mount point, not a \
                 directory on it, in the service's `ReadWritePaths=`",
                data.display()
            )
        })
    }
}

/// Logs what is new until the node stops.
pub async fn tell_warnings(observer: Observer) {
    let mut told = Vec::new();
    loop {
        let now = observer.warnings().await;
        let news = now.iter().filter(|warning| !told.contains(*warning));
        news.for_each(|warning| tracing::warn!("{warning}"));
        told = now;
        observer.pause(LOOK_EVERY).await;
    }
}

/// Names the corrupt rows of this node, if there are any.
pub(super) fn corrupt_rows(rows: &CorruptRows) -> Option<String> {
    let more = match rows.count.saturating_sub(rows.first.len() as u64) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    (rows.count > 0).then(|| {
        format!(
            "corrupt on this node: {}{more}. The repair is automatic while other nodes have intact replicas; otherwise \
             overwrite or delete these objects, or see docs/operate/corrupt-files.md. Check the disk",
            rows.first.join(", ")
        )
    })
}

/// Names the buckets whose lifecycle rules are paused, if there are any.
pub(super) fn paused_lifecycles(buckets: &[BucketName]) -> Option<String> {
    const NAMES_MAX: usize = 20;
    let names: Vec<&str> = buckets.iter().take(NAMES_MAX).map(BucketName::as_str).collect();
    let more = match buckets.len() - names.len() {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    (!names.is_empty()).then(|| {
        format!(
            "a forced layout may have restored lifecycle rules that had been removed, so the rules of these buckets are \
             paused: {}{more}. Review and resume them with `trellis bucket confirm-lifecycle BUCKET`, or write or delete \
             them with an S3 client",
            names.join(", ")
        )
    })
}

/// Reports that this node has blocks of objects whose rows are lost.
pub(super) fn missing_objects(losses: LossRecords<'_>) -> Option<String> {
    let warning = "objects are missing after a forced layout; `trellis repair lost` lists them. Restore them from a backup, \
                   or delete their keys to accept the loss";
    (!losses.missing_keys(None, 1).is_empty()).then(|| warning.to_owned())
}

/// Names an older node if this node rejects its requests.
pub(super) fn rejected_node(older: &OlderNode) -> Option<String> {
    older.is_rejected.then(|| {
        format!(
            "{older}, which cannot read data formats above {}. This node stores newer data, and rejects its requests. \
             Upgrade or stop that node",
            older.readable
        )
    })
}

/// What to say of a process that speaks in the name of this node.
pub(super) fn doubled(other: &Contact, own: &Contact) -> String {
    let at = |contact: &Contact, not: &Contact| {
        let mut addresses = contact
            .addresses
            .iter()
            .filter(|address| !not.addresses.contains(address));
        let at = addresses.next().map(|address| format!(" at {address}"));
        format!("{}{}", contact.host, at.unwrap_or_default())
    };
    format!(
        "duplicate node: another process runs with a copy of this data directory, on {}; this one is on {}. The \
         other nodes alternate between the two. Stop the wrong one, and never start it on that directory again",
        at(other, own),
        at(own, other)
    )
}

#[cfg(test)]
mod tests {
    use trellis_cluster::folder::NodeName;
    use trellis_link::PeerId;

    use super::*;

    #[test]
    fn two_of_a_node_are_told_apart_by_what_they_do_not_share() {
        let contact = |addresses: &[&str]| Contact {
            name: NodeName {
                key: PeerId([1; 32]),
                disk: [1; 16],
            },
            number: 1,
            addresses: addresses.iter().map(|address| (*address).to_owned()).collect(),
            host: "garden".to_owned(),
        };
        let said = doubled(&contact(&["home:1", "10.0.0.2:1"]), &contact(&["home:1", "10.0.0.1:1"]));
        assert!(
            said.contains("directory, on garden at 10.0.0.2:1; this one is on garden at 10.0.0.1:1."),
            "{said}"
        );
    }
}
