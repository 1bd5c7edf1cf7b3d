//! Requests to change the erasure code or the witness.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::{Map, Value};
use trellis_cluster::folder::NodeName;
use trellis_env::CollectTree;
use trellis_spec::layout::assign::Role;
use trellis_spec::layout::{Layout, LayoutRequirements, Member};
use trellis_spec::share::Code;

use super::rules::{WITNESS_FACTOR, can_use_witness};
use crate::layout::Change;

/// An erasure code, or `none`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct CodeChoice(pub Option<Code>);

/// Changes of the erasure code and of the witness. Omitted fields keep their values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct ShareChanges {
    /// The code of coded buckets: `2+1`, `2+2`, `3+2`, `4+2` or `none`. A code k+m sets the replication factor to k+m.
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub erasure_code: Option<CodeChoice>,
    /// Accepts a next layout whose code or witness does not protect against the loss of a zone.
    pub allow_zone_loss: bool,
    /// Whether each of these nodes is a witness, by ID or by a unique prefix of it. A witness needs a storage role, whose
    /// capacity is ignored.
    pub witnesses: BTreeMap<String, bool>,
}

/// A layout change of any kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", tag = "change")]
pub enum ChangeRequest {
    /// Changes the erasure code or the witness.
    Shares(ShareChanges),
    /// Changes a role or the replication settings.
    #[serde(untagged)]
    Replicas(Change),
}

/// A derived implementation would report only that no variant matches, instead of the field that is wrong.
impl<'de> Deserialize<'de> for ChangeRequest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut fields = Map::<String, Value>::deserialize(deserializer)?;
        let request = if fields.get("change").is_some_and(|kind| kind == "shares") {
            fields.remove("change");
            serde_json::from_value(fields.into()).map(ChangeRequest::Shares)
        } else {
            serde_json::from_value(fields.into()).map(ChangeRequest::Replicas)
        };
        request.map_err(de::Error::custom)
    }
}

impl ChangeRequest {
    /// Replaces each reference to a node.
    pub(in crate::layout) fn resolve_nodes(&mut self, resolve: impl Fn(&str) -> String) {
        match self {
            ChangeRequest::Replicas(change) => change.nodes_mut().into_iter().for_each(|node| *node = resolve(node)),
            ChangeRequest::Shares(ShareChanges { witnesses, .. }) => {
                *witnesses = witnesses.iter().map(|(node, is_witness)| (resolve(node), *is_witness)).collect_tree();
            }
        }
    }
}

impl ShareChanges {
    /// The change that makes a node a witness, or an ordinary storage node.
    pub fn witness(node: String, is_witness: bool) -> Self {
        ShareChanges { witnesses: BTreeMap::from([(node, is_witness)]), ..ShareChanges::default() }
    }

    /// Whether nothing changes.
    pub fn is_empty(&self) -> bool {
        *self == ShareChanges::default()
    }

    /// Whether the node is a witness after these changes, which must have full IDs.
    pub(in crate::layout) fn is_witness(&self, newest: &Layout, node: NodeName) -> bool {
        let staged = self.witnesses.get(&node.to_string()).copied();
        staged.unwrap_or_else(|| newest.member(node.id()).is_some_and(Member::is_witness))
    }

    /// Gives the requirements the code and the witness that result from these changes. Returns the replication factor
    /// that either of them needs.
    pub(in crate::layout) fn apply(&self, newest: &Layout, requirements: &mut LayoutRequirements) -> Option<u8> {
        for member in &mut requirements.members {
            member.set_witness(member.role != Role::Gateway && self.is_witness(newest, NodeName::of(member)));
        }
        let code = self.erasure_code.map_or(newest.code(), |choice| choice.0);
        requirements.set_code(code);
        code.map(Code::width).or(can_use_witness(&requirements.members).then_some(WITNESS_FACTOR))
    }

    /// The changes that differ from the newest layout.
    pub(in crate::layout) fn differences(&self, newest: &Layout) -> Self {
        let is_witness_now = |id: &str| {
            let mut witnesses = newest.members.iter().filter(|member| member.is_witness());
            witnesses.any(|member| NodeName::of(member).to_string() == id)
        };
        let mut changes = self.clone();
        changes.erasure_code.take_if(|choice| choice.0 == newest.code());
        changes.witnesses.retain(|id, is_witness| *is_witness != is_witness_now(id));
        changes
    }
}

impl FromStr for CodeChoice {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let code = (text != "none").then(|| text.parse::<Code>()).transpose();
        code.map(CodeChoice).map_err(|error| format!("{error}; `none` removes the code"))
    }
}

impl fmt::Display for CodeChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(code) => write!(f, "{code}"),
            None => f.write_str("none"),
        }
    }
}

impl TryFrom<String> for CodeChoice {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<CodeChoice> for String {
    fn from(choice: CodeChoice) -> String {
        choice.to_string()
    }
}
