//! Detects when the operator has changed a variable that sets something in the cluster, such as a secret.
//!
//! Such a variable takes effect only when it changes, so that a restart does not undo what was changed with the CLI since.
//! Nodes restart one at a time, and some still have the old value then. An [entry](trellis_store::StoredEntry) therefore
//! records the value that took effect last, the values before it, and the value with which each node last started.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trellis_s3api::error::StoreError;
use trellis_spec::row::Blob;
use trellis_store::{ClusterStore, StoredEntry};

/// The kind of the entries, which are named after the subject of a variable.
const KIND: &str = "variable";
/// The number of earlier values that are recognised.
const EARLIER_VALUES_MAX: usize = 32;
/// The length of the digests that identify values and nodes, in hexadecimal digits.
const DIGEST_DIGITS: usize = 20;

/// The value of a variable with which a node has started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Observation {
    /// What the variable sets, such as `cors/BUCKET`.
    subject: String,
    /// The value, which is stored as it is. It is empty if the variable is unset.
    value: String,
    digest: String,
    node: String,
    /// Whether the value takes effect.
    is_change: bool,
}

/// What a node has to do about a variable.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Nothing,
    /// The cluster has no record of the variable yet.
    FirstValue,
    /// The operator has changed the variable, which had this value.
    Changed(String),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct History {
    /// The value that took effect last.
    value: String,
    /// The digests of that value and of the earlier ones, newest first.
    digests: Vec<String>,
    /// The digest of the value with which each node last started.
    nodes: BTreeMap<String, String>,
}

fn digest(store: &ClusterStore, text: &str) -> String {
    store.secret_digest(text).chars().take(DIGEST_DIGITS).collect()
}

/// Whether a variable had a value, and the empty one took effect last.
pub(crate) async fn is_unset(store: &ClusterStore, subject: &str) -> Result<bool, StoreError> {
    let history = store.entry(KIND, subject).await?.as_ref().map(History::of);
    Ok(history.is_some_and(|history| history.value.is_empty() && !history.digests.is_empty()))
}

/// The subjects for which `node` has recorded a value, each with the value that took effect last.
pub(crate) async fn subjects_of(store: &ClusterStore, node: &str) -> Result<BTreeMap<String, String>, StoreError> {
    let entries = store.entries(KIND).await?;
    let node = digest(store, node);
    let subjects = entries.into_iter().filter_map(|(subject, text)| {
        let history: History = serde_json::from_slice(&text).ok()?;
        history.nodes.contains_key(&node).then_some((subject, history.value))
    });
    Ok(subjects.collect())
}

impl Observation {
    /// Compares the value on `node` with the cluster's record. The caller acts on the verdict, and then calls
    /// [`record`](Self::record), so that an interrupted change is repeated.
    pub(crate) async fn compare(
        store: &ClusterStore,
        node: &str,
        subject: String,
        value: String,
    ) -> Result<(Observation, Verdict), StoreError> {
        let history = store.entry(KIND, &subject).await?.as_ref().map(History::of);
        let mut observation =
            Observation { digest: digest(store, &value), node: digest(store, node), subject, value, is_change: false };
        let verdict = observation.verdict(history);
        observation.is_change = matches!(verdict, Verdict::Changed(_));
        Ok((observation, verdict))
    }

    /// The same observation, for a value that takes effect whatever the verdict was.
    pub(crate) fn into_change(self) -> Observation {
        Observation { is_change: true, ..self }
    }

    fn verdict(&self, history: Option<History>) -> Verdict {
        let Some(history) = history else {
            return Verdict::FirstValue;
        };
        let current = history.digests.first();
        // A node that is new, or has just been upgraded, cannot know whether its value is newer than the cluster's.
        let Some(previous) = history.nodes.get(&self.node) else {
            return Verdict::Nothing;
        };
        // An earlier value is a rollback if the node had the current one. Otherwise the node is behind the others.
        let is_behind = history.digests.contains(&self.digest) && Some(previous) != current;
        if *previous == self.digest || current == Some(&self.digest) || is_behind {
            Verdict::Nothing
        } else {
            Verdict::Changed(history.value)
        }
    }

    /// Records the value, unless the record would stay the same. It fails while the cluster cannot store entries.
    pub(crate) async fn record(&self, store: &ClusterStore) -> Result<(), StoreError> {
        loop {
            let entry = store.entry(KIND, &self.subject).await?;
            let history = entry.as_ref().map(History::of);
            let Some(next) = self.added_to(history.as_ref()) else {
                return Ok(());
            };
            let text = serde_json::to_vec(&next).map_err(|error| StoreError::Internal(error.to_string()))?;
            let expected = entry.map(|entry| entry.written_by);
            if store.change_entry(KIND, &self.subject, expected, Some(Blob::from(&text[..]))).await? {
                return Ok(());
            }
        }
    }

    /// The history with this observation; `None` if there is nothing to record.
    fn added_to(&self, history: Option<&History>) -> Option<History> {
        if history.is_none() && self.value.is_empty() {
            return None;
        }
        let mut next = history.cloned().unwrap_or_default();
        next.nodes.insert(self.node.clone(), self.digest.clone());
        if self.is_change || history.is_none() {
            next.value.clone_from(&self.value);
            next.digests.retain(|digest| *digest != self.digest);
            next.digests.insert(0, self.digest.clone());
            next.digests.truncate(1 + EARLIER_VALUES_MAX);
        }
        (Some(&next) != history).then_some(next)
    }
}

impl History {
    /// An unreadable entry is an empty history, with which no value takes effect until it changes.
    fn of(entry: &StoredEntry) -> History {
        serde_json::from_slice(&entry.text).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs starts such as `1a`, in which node 1 has the value `a`. Returns those whose value takes effect as a change.
    fn changes(starts: &str) -> String {
        let mut history = None;
        let mut changes = Vec::new();
        for start in starts.split(' ') {
            let (node, value) = start.split_at(1);
            let mut observation = Observation {
                subject: String::new(),
                value: value.to_owned(),
                digest: format!("#{value}"),
                node: node.to_owned(),
                is_change: false,
            };
            observation.is_change = matches!(observation.verdict(history.clone()), Verdict::Changed(_));
            changes.extend(observation.is_change.then_some(start));
            history = observation.added_to(history.as_ref()).or(history);
        }
        changes.join(" ")
    }

    #[test]
    fn each_change_of_a_variable_takes_effect_once() {
        for (scenario, starts, expected) in [
            ("restarts", "1a 1a 1a", ""),
            ("a rolling restart, during which a node crashes", "1a 2a 3a 1b 2a 2b 3b", "1b"),
            ("a rollback", "1a 2a 1b 2b 2a 1a", "1b 2a"),
            ("a rollback halfway through", "1a 2a 1b 1a 2a", "1b 1a"),
            ("a node that is one change behind", "1a 2a 1b 1c 2b 2c", "1b 1c"),
            ("a node that skips a value", "1a 2a 1b 2c 1c", "1b 2c"),
            ("a new node with an old or a new value", "1a 1b 2a 3c 2a 1c", "1b 1c"),
            ("a removed variable", "1 1a 2a 2 1", "2"),
        ] {
            assert_eq!(changes(starts), expected, "{scenario}");
        }
    }
}
