//! Disables and enables access keys.
//!
//! A disabled key is stored as one that expired at time 0, so that it is rejected whatever a clock shows. Another field of
//! its row keeps the real expiry. In stored rows, only the expiry of 0 shows that a key is disabled.
//!
//! A *child* key is one that the owner of a bucket, its *parent*, has created for that bucket. It is suspended as soon as
//! its parent is disabled. The row of each child records that as well, as it does in the data of every release.

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_s3api::error::StoreError;
use trellis_spec::row::Blob;

use super::row::{DISABLED, KeyRow};
use super::{AccessKeys, KeyError, KeySummary, summary};
use crate::common::support::CoordinatorExt;

/// The number of child keys that are changed at a time.
const CONCURRENT_CHILDREN: usize = 16;

/// An access key without its secret, and whether it is disabled.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KeyReport {
    #[serde(flatten)]
    pub key: KeySummary,
    /// Whether the key is rejected until it is enabled again.
    #[serde(default)]
    pub disabled: bool,
    /// When the key was disabled, in milliseconds since the Unix epoch. Omitted if it is enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disabled_ms: Option<u64>,
    /// Whether this is a role, which only temporary credentials can use. Omitted for an access key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub role: bool,
    /// The names of the attached policies. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub policies: Vec<String>,
    /// The names of the key's groups. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// The ID of the key whose policies this key inherits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inherits_from: Option<String>,
}

/// Who disables or enables a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Authority {
    /// An operator.
    Operator,
    /// The owner of the key's bucket, or a token that only manages buckets. It cannot override an operator.
    Owner,
}

/// The content of the field [`DISABLED`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Disabled {
    since_ms: u64,
    /// The expiry that applies once the key is enabled.
    expires_ms: Option<u64>,
    cause: Cause,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Cause {
    /// An operator's request named this key.
    Request,
    /// The request of a bucket's owner named this key. Unlike an operator's, the owner can undo it.
    Owner,
    /// The key's parent was disabled. Enabling the parent also enables this key.
    Parent,
}

impl KeyRow {
    fn disabled(&self) -> Option<Disabled> {
        let json = self.fields.get(&DISABLED).filter(|_| self.expires_ms == Some(0))?;
        serde_json::from_slice(json).ok()
    }

    fn disabled_cause(&self) -> Option<Cause> {
        self.disabled().map(|disabled| disabled.cause)
    }

    pub(super) fn is_disabled(&self) -> bool {
        self.disabled().is_some()
    }

    /// The expiry that applies while the key is enabled.
    pub(super) fn configured_expiry(&self) -> Option<u64> {
        self.disabled().map_or(self.expires_ms, |disabled| disabled.expires_ms)
    }

    /// Sets the expiry. A disabled key stays disabled.
    pub(super) fn configure_expiry(&mut self, expires_ms: Option<u64>) {
        match self.disabled() {
            Some(disabled) => self.store_disabled(Disabled { expires_ms, ..disabled }),
            None => self.expires_ms = expires_ms,
        }
    }

    /// Disables the key for this cause, or enables it if there is none.
    fn set_disabled(&mut self, cause: Option<Cause>, now_ms: u64) {
        let since_ms = self.disabled().map_or(now_ms, |disabled| disabled.since_ms);
        let expires_ms = self.configured_expiry();
        match cause {
            Some(cause) => self.store_disabled(Disabled { since_ms, expires_ms, cause }),
            None => {
                self.fields.remove(&DISABLED);
                self.expires_ms = expires_ms;
            }
        }
    }

    fn store_disabled(&mut self, disabled: Disabled) {
        let json = serde_json::to_vec(&disabled).expect("all of its keys are strings");
        self.fields.insert(DISABLED, Blob::from(&json[..]));
        self.expires_ms = Some(0);
    }
}

pub(super) fn report(row: KeyRow) -> KeyReport {
    let disabled_ms = row.disabled().map(|disabled| disabled.since_ms);
    KeyReport {
        role: row.role.is_some(),
        policies: row.attachments.policies.iter().cloned().collect(),
        groups: row.attachments.groups.iter().cloned().collect(),
        inherits_from: row.attachments.inherits_from.clone(),
        key: summary(row),
        disabled: disabled_ms.is_some(),
        disabled_ms,
    }
}

impl AccessKeys {
    /// All access keys, without the limits that children inherit from their parents.
    pub async fn list_key_reports(&self) -> Result<Vec<KeyReport>, StoreError> {
        Ok(self.key_rows().await?.into_iter().map(report).collect())
    }

    /// Disables a key and its children. After a failure, the call can be repeated.
    #[boxed]
    pub(crate) async fn disable_key(&self, id: &str, authority: Authority) -> Result<(), KeyError> {
        let cause = match authority {
            Authority::Operator => Cause::Request,
            Authority::Owner => Cause::Owner,
        };
        self.change_cause_as(authority, id, Some(cause)).await?;
        self.change_children(id, None, Some(Cause::Parent)).await
    }

    /// Enables a key, and the children that were disabled with it. A child stays disabled until its parent is enabled.
    /// Returns whether the authority suffices. After a failure, the call can be repeated.
    #[boxed]
    pub(crate) async fn enable_key(&self, id: &str, authority: Authority) -> Result<bool, KeyError> {
        let parent = match self.key_row(id).await?.and_then(|row| row.provenance.parent) {
            Some(parent) => self.key_row(&parent).await?,
            None => None,
        };
        let cause = parent.filter(KeyRow::is_disabled).map(|_| Cause::Parent);
        let is_permitted = self.change_cause_as(authority, id, cause).await?;
        if is_permitted {
            self.change_children(id, Some(Cause::Parent), None).await?;
        }
        Ok(is_permitted)
    }

    /// Sets the cause, unless an owner would override an operator. Returns whether it was set.
    async fn change_cause_as(&self, authority: Authority, id: &str, cause: Option<Cause>) -> Result<bool, KeyError> {
        let mut is_permitted = true;
        let new_cause = |current: Option<Cause>| {
            is_permitted = authority == Authority::Operator || current != Some(Cause::Request);
            if is_permitted { cause } else { current }
        };
        self.change_cause(id, new_cause).await?;
        Ok(is_permitted)
    }

    async fn change_cause(
        &self,
        id: &str,
        new_cause: impl FnOnce(Option<Cause>) -> Option<Cause>,
    ) -> Result<(), KeyError> {
        let now_ms = self.coordinator.now_ms();
        let change = |row: &mut KeyRow| row.set_disabled(new_cause(row.disabled_cause()), now_ms);
        self.change_key(id, change, KeyError::Store).await.map(drop)
    }

    /// Changes the cause of each child of `parent` that has the cause `from`.
    async fn change_children(&self, parent: &str, from: Option<Cause>, to: Option<Cause>) -> Result<(), KeyError> {
        let mut children = self.key_rows().await?;
        children.retain(|row| row.provenance.parent.as_deref() == Some(parent) && row.disabled_cause() == from);
        let change = |child: KeyRow| async move {
            let new_cause = move |cause| if cause == from { to } else { cause };
            match self.change_cause(&child.key.id, new_cause).await {
                Err(KeyError::NoSuchKey(_)) => Ok(()),
                result => result,
            }
        };
        let changes = stream::iter(children).map(change).buffer_unordered(CONCURRENT_CHILDREN);
        changes.try_collect().await
    }
}
