//! Compares the settings that must agree between nodes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::json;

use trellis_spec::row::BlockName;

use super::SharedSettings;
use super::keys::MUST_AGREE;

/// The settings of one node that must agree, by name. Secrets are replaced by their hashes, which are never shown.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary(BTreeMap<String, Setting>);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Setting {
    Value(String),
    Hash(String),
}

/// A setting that does not have the same value on all nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference<N> {
    /// The configuration key, followed by the webhook if it is the key of one.
    pub name: String,
    /// Each value with the nodes that have it, the most common value first. A secret value is `None`.
    pub values: Vec<(Option<String>, Vec<N>)>,
}

impl SharedSettings {
    /// The part of these settings that must agree.
    pub fn summary(&self) -> Summary {
        let values = self.values.iter().filter(|(key, _)| MUST_AGREE.contains(&key.as_str()));
        let values = values.map(|(key, value)| (key.clone(), Setting::Value(value.to_string())));
        let mut settings: BTreeMap<String, Setting> = values.collect();
        let names: BTreeSet<&str> = self.webhooks.iter().map(|webhook| webhook.name.as_str()).collect();
        settings.insert("webhook.name".to_owned(), Setting::Value(json!(names).to_string()));
        for webhook in &self.webhooks {
            // Many services put a token in the path of the URL.
            let authorization = webhook.authorization.as_deref().unwrap_or_default();
            for (key, secret) in [("url", webhook.url.as_str()), ("authorization_file", authorization)] {
                let hash = BlockName::of(secret.as_bytes()).to_string();
                settings.insert(format!("webhook.{key} of {}", webhook.name), Setting::Hash(hash));
            }
        }
        Summary(settings)
    }
}

/// The settings in which these nodes differ. A setting is compared only among the nodes that report it, because the
/// others run a version without it, or lack its webhook.
pub fn differences<N: Clone>(nodes: &[(N, &Summary)]) -> Vec<Difference<N>> {
    let mut all: BTreeMap<&str, BTreeMap<&Setting, Vec<N>>> = BTreeMap::new();
    for (node, summary) in nodes {
        for (name, setting) in &summary.0 {
            let holders = all.entry(name).or_default().entry(setting).or_default();
            holders.push(node.clone());
        }
    }
    let mut differences = Vec::new();
    for (name, settings) in all.into_iter().filter(|(_, settings)| settings.len() > 1) {
        let values = settings.into_iter().map(|(setting, nodes)| match setting {
            Setting::Value(value) => (Some(value.clone()), nodes),
            Setting::Hash(_) => (None, nodes),
        });
        let mut values: Vec<(Option<String>, Vec<N>)> = values.collect();
        values.sort_by_key(|(_, nodes)| std::cmp::Reverse(nodes.len()));
        let name = name.to_owned();
        differences.push(Difference { name, values });
    }
    differences
}

impl<N> Difference<N> {
    /// A message with the next step. `label` names a node.
    pub fn describe(&self, label: impl Fn(&N) -> String) -> String {
        let summary = self.summary(label);
        format!("{summary}. Configure the same value on all nodes, and restart those that you change")
    }

    /// Names the setting, and the nodes that have each value.
    pub fn summary(&self, label: impl Fn(&N) -> String) -> String {
        const NODES_SHOWN: usize = 3;
        let describe = |(index, (value, nodes)): (usize, &(Option<String>, Vec<N>))| {
            let hidden = if index == 0 { "one value" } else { "another value" };
            let labels: Vec<String> = nodes.iter().take(NODES_SHOWN).map(&label).collect();
            let more = match nodes.len() - labels.len() {
                0 => String::new(),
                more => format!(" and {more} more"),
            };
            format!("{} on {}{more}", value.as_deref().unwrap_or(hidden), labels.join(", "))
        };
        let values: Vec<String> = self.values.iter().enumerate().map(describe).collect();
        format!("the setting {} differs between nodes: {}", self.name, values.join("; "))
    }
}
