//! Which record belongs to which destination. Each pair of a destination and a node has its own, so that the success of one
//! backup cannot hide the failure of another.

use std::time::Duration;

use trellis_admin::{BackupReport, Client, LinkState, NewRun, NodeStatus, routes};

use super::keys::unused_name;
use crate::mirror::Failure;
use crate::terminal::output::note;

/// How long a command that removes a node waits for the records, which need a quorum.
const RECORDS_TIMEOUT: Duration = Duration::from_secs(5);

/// The records of a cluster's backups, as the node on this machine reports them.
pub(super) struct Records {
    pub(super) backups: Vec<BackupReport>,
    /// The nodes of the cluster. It is empty if the command does not run on one of them.
    pub(super) nodes: Vec<NodeStatus>,
}

impl Records {
    pub(super) async fn read(node: &mut Client) -> Result<Records, Failure> {
        Ok(Records { backups: node.send(routes::ListBackups).await?, nodes: node.send(routes::ListNodes).await? })
    }

    fn this_node(&self) -> Option<&str> {
        let this_node = self.nodes.iter().find(|node| node.state == LinkState::ThisNode);
        this_node.map(|node| node.id.as_str())
    }

    pub(super) fn get(&self, name: &str) -> Option<&BackupReport> {
        self.backups.iter().find(|backup| backup.name == name)
    }

    /// The records of the backups that this machine runs.
    pub(super) fn own(&self) -> impl Iterator<Item = &BackupReport> {
        let is_own =
            |backup: &&BackupReport| backup.destination.is_some() && backup.node.as_deref() == self.this_node();
        self.backups.iter().filter(is_own)
    }

    /// The record `STEM` or `STEM-N` that this node has for a destination, or that it inherits from a node that has left.
    pub(super) fn find(&self, stem: &str, destination: &str) -> Option<&BackupReport> {
        let is_match = |backup: &&BackupReport| has_stem(&backup.name, stem) && backup.writes_to(destination);
        let is_orphan = |backup: &&BackupReport| !self.nodes.is_empty() && backup.departed_node(&self.nodes).is_some();
        let orphans = self.backups.iter().filter(is_orphan);
        self.own().chain(orphans).find(is_match)
    }

    /// The name under which a run with `--record STEM` is recorded.
    pub(super) fn name_for(&self, stem: &str, destination: &str) -> String {
        // A record without a destination is from 0.5.0 or from another tool. The first run that names it continues it.
        let is_taken = |name: &str| self.get(name).is_some_and(|backup| name != stem || backup.destination.is_some());
        match self.find(stem, destination) {
            Some(backup) => backup.name.clone(),
            None => unused_name(stem, is_taken),
        }
    }

    /// The request that records the start of a run on this machine.
    pub(super) fn new_run(&self, destination: &str, max_age_s: Option<u64>) -> NewRun {
        NewRun { max_age_s, destination: Some(destination.to_owned()), node: self.this_node().map(str::to_owned) }
    }
}

/// Whether [`unused_name`] can derive a name from a stem.
pub(super) fn has_stem(name: &str, stem: &str) -> bool {
    let number = name.strip_prefix(stem).and_then(|rest| rest.strip_prefix('-'));
    name == stem || number.is_some_and(|number| number.parse::<u32>().is_ok())
}

/// Names the backups that stop with the node whose ID starts with `id`. This must be the last use of the connection.
pub(crate) async fn warn_of_stopping_backups(node: &mut Client, id: &str) {
    let records = tokio::time::timeout(RECORDS_TIMEOUT, node.send(routes::ListBackups));
    // The status reports these backups too, once it can read their records.
    let Ok(Ok(backups)) = records.await else { return };
    for backup in backups {
        if let (Some(node), Some(destination)) = (&backup.node, &backup.destination)
            && node.starts_with(id)
        {
            note(format!(
                "warning: the backup {name} to {destination} stops with the old node. Set it up on another node with \
                 `trellis backup init REPOSITORY --key-file FILE --nightly`, or retire it with `trellis backup forget {name}`",
                name = backup.name
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The records, as name, destination and node, that the node `home` reads. The other member is `office`.
    fn records(backups: &[(&str, Option<&str>, Option<&str>)]) -> Records {
        let node = |(id, state)| {
            let node = json!({
                "id": id, "role": "storage", "zone": id, "capacity_bytes": 1, "tags": [], "state": state,
                "connections_lost": 0, "name": id,
            });
            serde_json::from_value(node).unwrap()
        };
        let backup = |&(name, destination, node): &(&str, Option<&str>, Option<&str>)| BackupReport {
            name: name.to_owned(),
            destination: destination.map(str::to_owned),
            node: node.map(str::to_owned),
            ..BackupReport::default()
        };
        Records {
            backups: backups.iter().map(backup).collect(),
            nodes: [("home", LinkState::ThisNode), ("office", LinkState::Lost)].map(node).into(),
        }
    }

    #[test]
    fn each_destination_of_each_node_has_its_own_record() {
        let records = records(&[
            ("a", Some("/usb"), Some("office")),
            ("a-2", Some("/disk"), Some("home")),
            ("a-3", Some("/old"), Some("forgotten")),
            ("a-4", None, None),
            ("ab", Some("/other"), Some("home")),
        ]);
        let names = ["/usb", "/disk", "/old", "/other"].map(|destination| records.name_for("a", destination));
        assert_eq!(names, ["a-5", "a-2", "a-3", "a-5"]);
    }

    #[test]
    fn record_without_a_destination_is_continued_unless_the_run_has_its_own() {
        let records = records(&[("a", None, None), ("a-2", Some("/disk"), Some("home"))]);
        assert_eq!(records.name_for("a", "/usb"), "a");
        assert_eq!(records.name_for("a", "/disk"), "a-2");
    }
}
