//! The tags of access keys, roles, policies and providers, and the descriptions of policies. No access decision reads them.
//!
//! The labels of each *holder* are a separate entry, because earlier releases reject a holder with an unknown
//! member. An interrupted deletion can therefore leave them behind, so creating a policy or a provider first removes the
//! labels of its name. The ID of an access key is never reused.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trellis_cluster::Coordinator;
use trellis_env::boxed;
use trellis_s3api::error::StoreError;
use trellis_spec::register::Fetch;
use trellis_spec::row::{Address, Blob};

use super::{ATTEMPTS_MAX, IdentityError, POLICIES, PROVIDERS, concurrent_change};
use crate::ClusterStore;
use crate::api::entries;
use crate::buckets::control::read_control;

/// The kind of the entries, each of which holds [`Labels`] as JSON.
const LABELS: &str = "labels";

// These limits are those of AWS.
const TAGS_MAX: usize = 50;
const TAG_KEY_MAX_CHARS: usize = 128;
const TAG_VALUE_MAX_CHARS: usize = 256;
const DESCRIPTION_MAX_CHARS: usize = 1000;

/// The values of tags, by their keys.
pub type Tags = BTreeMap<String, String>;

/// Text that describes an access key, a role, a policy or a provider, and has no effect on access.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Labels {
    /// Up to 50 tags. Omitted if there are none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: Tags,
    /// The description of a policy. Omitted if it is empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
}

/// The object that [`Labels`] describe.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    /// The user, access key or role with this ID.
    Key(String),
    /// The policy with this name.
    Policy(String),
    /// The provider with this name.
    Provider(String),
}

impl Labels {
    /// Whether there are no tags and no description.
    pub fn is_empty(&self) -> bool {
        *self == Labels::default()
    }

    /// Checks the limits and the characters.
    pub fn validate(&self) -> Result<(), String> {
        if self.tags.len() > TAGS_MAX {
            return Err(format!("there are {} tags, but the limit is {TAGS_MAX}", self.tags.len()));
        }
        for (key, value) in &self.tags {
            if key.is_empty() || !is_tag_text(key, TAG_KEY_MAX_CHARS) || !is_tag_text(value, TAG_VALUE_MAX_CHARS) {
                return Err(format!(
                    "the tag \"{:.64}\" is invalid; its key must have 1 to {TAG_KEY_MAX_CHARS}, and its value at most \
                     {TAG_VALUE_MAX_CHARS} letters, digits, spaces and `_.:/=+-@`",
                    key.escape_debug().to_string()
                ));
            }
        }
        check_description(&self.description)
    }

    /// Labels that cannot be parsed count as absent, which is safe because they restrict nothing.
    fn parse(text: &Blob) -> Labels {
        serde_json::from_slice(text).unwrap_or_default()
    }
}

/// Validates the description of a policy or a role.
pub fn check_description(text: &str) -> Result<(), String> {
    let is_unprintable = |character: char| character.is_control() && !"\t\n\r".contains(character);
    if text.chars().count() > DESCRIPTION_MAX_CHARS || text.contains(is_unprintable) {
        return Err(format!("a description must consist of at most {DESCRIPTION_MAX_CHARS} printable characters"));
    }
    Ok(())
}

fn is_tag_text(text: &str, max_chars: usize) -> bool {
    let is_space = |character: char| character.is_whitespace() && !character.is_control();
    let is_allowed =
        |character: char| character.is_alphanumeric() || is_space(character) || "_.:/=+-@".contains(character);
    text.chars().count() <= max_chars && text.chars().all(is_allowed)
}

impl Holder {
    fn kind_and_name(&self) -> (&'static str, &str) {
        match self {
            Holder::Key(id) => ("key", id),
            Holder::Policy(name) => ("policy", name),
            Holder::Provider(name) => ("provider", name),
        }
    }

    fn entry_name(&self) -> String {
        let (kind, name) = self.kind_and_name();
        format!("{kind}/{name}")
    }

    fn from_entry_name(text: &str) -> Option<Holder> {
        match text.split_once('/')? {
            ("key", id) => Some(Holder::Key(id.to_owned())),
            ("policy", name) => Some(Holder::Policy(name.to_owned())),
            ("provider", name) => Some(Holder::Provider(name.to_owned())),
            _ => None,
        }
    }

    async fn exists(&self, coordinator: &Coordinator) -> Result<bool, StoreError> {
        let address = match self {
            Holder::Key(id) => Address::access_key(id),
            Holder::Policy(name) => Address::entry(POLICIES, name),
            Holder::Provider(name) => Address::entry(PROVIDERS, name),
        };
        Ok(read_control(coordinator, address, Fetch::Metadata).await?.live().is_some())
    }
}

impl ClusterStore {
    /// The labels of an existing holder, read from a quorum.
    #[boxed]
    pub async fn labels(&self, holder: &Holder) -> Result<Labels, StoreError> {
        let stored = entries::get(&self.coordinator, LABELS, &holder.entry_name()).await?;
        Ok(stored.map(|entry| Labels::parse(&entry.text)).unwrap_or_default())
    }

    /// The labels of all holders that have any. They can include those of a deleted holder.
    #[boxed]
    pub async fn all_labels(&self) -> Result<BTreeMap<Holder, Labels>, StoreError> {
        let stored = entries::list(&self.coordinator, LABELS).await?;
        let parse = |(name, text): (String, Blob)| Some((Holder::from_entry_name(&name)?, Labels::parse(&text)));
        Ok(stored.into_iter().filter_map(parse).collect())
    }

    /// Changes the labels of a holder atomically, and returns the result.
    #[boxed]
    pub async fn change_labels<'a>(
        &'a self,
        holder: &'a Holder,
        change: &'a (dyn Fn(&mut Labels) + Sync),
    ) -> Result<Labels, IdentityError> {
        let (kind, name) = holder.kind_and_name();
        let entry_name = holder.entry_name();
        for _ in 0..ATTEMPTS_MAX {
            let stored = entries::get(&self.coordinator, LABELS, &entry_name).await?;
            if !holder.exists(&self.coordinator).await? {
                return Err(IdentityError::not_found(kind, name));
            }
            let previous = stored.as_ref().map(|entry| Labels::parse(&entry.text)).unwrap_or_default();
            let mut labels = previous.clone();
            change(&mut labels);
            if labels == previous {
                return Ok(labels);
            }
            labels.validate().map_err(IdentityError::Invalid)?;
            let json = serde_json::to_vec(&labels).expect("all of its keys are strings");
            let text = (!labels.is_empty()).then(|| Blob::from(&json[..]));
            let expected_op = stored.map(|entry| entry.written_by);
            if entries::swap(&self.coordinator, LABELS, &entry_name, expected_op, text).await? {
                // A concurrent deletion of the holder may have looked for the labels before they were written.
                remove_after_holder(&self.coordinator, holder).await;
                return Ok(labels);
            }
        }
        Err(concurrent_change(kind, name))
    }

    /// Removes the labels that a deleted holder has left behind. Call this before a holder with its name is created.
    pub async fn remove_stale_labels(&self, holder: &Holder) -> Result<(), StoreError> {
        remove_stale(&self.coordinator, holder).await
    }

    /// Removes the labels of a holder that was just deleted. A failure is only logged.
    pub async fn remove_labels_after(&self, holder: &Holder) {
        remove_after_holder(&self.coordinator, holder).await;
    }
}

/// Removes the labels of a holder that was just deleted. A failure is only logged, because the deletion has taken effect.
pub(crate) async fn remove_after_holder(coordinator: &Coordinator, holder: &Holder) {
    if let Err(error) = remove_stale(coordinator, holder).await {
        tracing::warn!(holder = holder.entry_name(), %error, "cannot check for tags that a deletion has left behind");
    }
}

/// Removes the labels unless their holder exists. The labels are read first, and the removal is conditional, so it cannot
/// affect those of a holder that is created concurrently.
#[boxed]
async fn remove_stale(coordinator: &Coordinator, holder: &Holder) -> Result<(), StoreError> {
    let name = holder.entry_name();
    if let Some(stored) = entries::get(coordinator, LABELS, &name).await?
        && !holder.exists(coordinator).await?
    {
        entries::swap(coordinator, LABELS, &name, Some(stored.written_by), None).await?;
    }
    Ok(())
}
