//! Bearer tokens, for applications that use the admin API without an access key. The cluster stores the hash, scope and
//! expiry of each token, but not its secret.

use blake2::{Blake2s256, Digest};
use serde::{Deserialize, Serialize};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::hex;
use trellis_spec::row::Blob;
use trellis_spec::secret::History;

use crate::api::arguments::Verbatim;
use crate::api::operations::cluster_secret::OutdatedCredential;
use crate::api::to_json;
use crate::context::AdminContext;
use crate::error::AdminError;

/// The kind of the entries that store tokens. An entry is a small named record that is replicated like an access key.
const ENTRY_KIND: &str = "token";
/// The prefix of every token, by which secret scanners can recognise it.
const PREFIX: &str = "trellis";
const SECRET_BYTES: usize = 24;
const NAME_MAX_BYTES: usize = 64;
const LIFETIME_MAX_S: u64 = 10 * 366 * 86_400;

/// The permissions of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Scope {
    /// Read-only access to the admin API.
    Read,
    /// Read-only access, plus managing all buckets, their permissions and their keys.
    Buckets,
    /// Full access, like an operator.
    All,
}

/// A token, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Token"))]
pub struct TokenSummary {
    /// The name of the token.
    pub name: String,
    /// The permissions of the token.
    pub scope: Scope,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The expiry time, in milliseconds since the Unix epoch.
    pub ends_ms: u64,
}

/// A request to create a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    /// The name of the token: 1 to 64 letters, digits, `-` and `_`.
    pub name: String,
    /// The permissions of the token.
    pub scope: Scope,
    /// The lifetime of the token in seconds, at most ten years.
    pub valid_s: u64,
}

/// A token that was just created. Its secret is not shown again.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TokenSecret {
    /// The name of the token.
    pub name: String,
    /// The permissions of the token.
    pub scope: Scope,
    /// The expiry time, in milliseconds since the Unix epoch.
    pub ends_ms: u64,
    /// The value to send as `Authorization: Bearer …`.
    pub token: String,
}

/// The stored form of a token.
#[derive(Serialize, Deserialize)]
struct StoredToken {
    hash: String,
    scope: Scope,
    created_ms: u64,
    ends_ms: u64,
    /// The ID of the cluster secret when the token was created. A revoked node cannot forge that of a later secret.
    #[serde(default)]
    secret_id: String,
}

impl StoredToken {
    fn parse(text: &[u8]) -> Option<StoredToken> {
        serde_json::from_slice(text).ok()
    }

    /// The generation of the cluster secret under which the token was created.
    fn generation(&self, history: &History) -> u32 {
        let secret = history.secrets().find(|secret| hex(&secret.id().0) == self.secret_id);
        secret.and_then(|secret| history.generation_of(secret)).unwrap_or(0)
    }

    fn summary(self, name: String) -> TokenSummary {
        TokenSummary { name, scope: self.scope, created_ms: self.created_ms, ends_ms: self.ends_ms }
    }
}

/// Lists all tokens, including expired ones.
pub(crate) async fn list(context: &AdminContext) -> Result<Vec<TokenSummary>, AdminError> {
    let entries = context.store().entries(ENTRY_KIND).await?;
    let tokens = entries.into_iter().filter_map(|(name, text)| Some(StoredToken::parse(&text)?.summary(name)));
    Ok(tokens.collect())
}

/// The unexpired tokens that were created under an earlier cluster secret.
pub(crate) async fn outdated(context: &AdminContext) -> Result<Vec<OutdatedCredential>, StoreError> {
    let entries = context.store().entries(ENTRY_KIND).await?;
    let state = context.store().keychain().state();
    let outdated = entries.into_iter().filter_map(|(name, text)| {
        let stored = StoredToken::parse(&text).filter(|stored| context.now_ms() < stored.ends_ms)?;
        let generation = stored.generation(state.history());
        (generation < state.history().generation()).then(|| OutdatedCredential {
            id: name.clone(),
            name,
            operator: stored.scope == Scope::All,
            is_exposed: generation < state.history().last_revocation(),
        })
    });
    Ok(outdated.collect())
}

/// Creates a token. The name of an expired token can be reused.
pub(crate) async fn create(context: &AdminContext, request: NewToken) -> Result<TokenSecret, AdminError> {
    let NewToken { name, scope, valid_s } = request;
    if !is_valid_name(&name) {
        let message = format!("the name of a token must have 1 to {NAME_MAX_BYTES} letters, digits, `-` and `_`");
        return Err(AdminError::invalid(message));
    }
    if !(1..=LIFETIME_MAX_S).contains(&valid_s) {
        return Err(AdminError::invalid("the lifetime of a token must be between one second and ten years"));
    }
    let store = context.store();
    let now_ms = context.now_ms();
    let old_entry = store.entry(ENTRY_KIND, &name).await?;
    let is_in_use = old_entry
        .as_ref()
        .and_then(|entry| StoredToken::parse(&entry.text))
        .is_some_and(|stored| now_ms < stored.ends_ms);
    let name_in_use_error =
        || AdminError::conflict(format!("the token {name} already exists; delete it first, or choose another name"));
    if is_in_use {
        return Err(name_in_use_error());
    }
    let secret = context.random_hex::<SECRET_BYTES>();
    let ends_ms = now_ms + valid_s * 1000;
    let stored = StoredToken {
        hash: hash(&secret),
        scope,
        created_ms: now_ms,
        ends_ms,
        secret_id: hex(&store.keychain().state().history().current().id().0),
    };
    let text = Blob::from(&to_json(&stored)[..]);
    let last_write = old_entry.map(|entry| entry.written_by);
    if !store.change_entry(ENTRY_KIND, &name, last_write, Some(text)).await? {
        return Err(name_in_use_error());
    }
    Ok(TokenSecret { token: format!("{PREFIX}.{name}.{secret}"), name, scope, ends_ms })
}

/// Deletes a token. All nodes reject it from then on.
pub(crate) async fn delete(context: &AdminContext, Verbatim(name): Verbatim<'_>) -> Result<(), AdminError> {
    let store = context.store();
    let not_found_error = || {
        AdminError::not_found(format!("there is no token {name}; run `trellis token list` to see the existing tokens"))
    };
    let old_entry = store.entry(ENTRY_KIND, name).await?.ok_or_else(not_found_error)?;
    if !store.change_entry(ENTRY_KIND, name, Some(old_entry.written_by), None).await? {
        let message = "the token was modified concurrently, so nothing was changed; retry the command";
        return Err(AdminError::conflict(message));
    }
    Ok(())
}

/// Verifies a bearer token. Returns `None` if it is unknown, has the wrong secret or has expired.
///
/// A token that a revoked node may know is limited to reading, so that it cannot be used to invite that node again.
pub(crate) async fn find(context: &AdminContext, token: &str) -> Result<Option<TokenSummary>, StoreError> {
    let parts: Vec<&str> = token.split('.').collect();
    let [PREFIX, name, secret] = parts[..] else {
        return Ok(None);
    };
    if !is_valid_name(name) {
        return Ok(None);
    }
    let entry = context.store().entry(ENTRY_KIND, name).await?;
    let stored = entry.and_then(|entry| StoredToken::parse(&entry.text));
    let valid = stored.filter(|stored| stored.hash == hash(secret) && context.now_ms() < stored.ends_ms);
    let state = context.store().keychain().state();
    Ok(valid.map(|mut stored| {
        if stored.generation(state.history()) < state.history().last_revocation() {
            stored.scope = Scope::Read;
        }
        stored.summary(name.to_owned())
    }))
}

/// The text without its secret if it is a token, which an operator can pass by mistake instead of the token's name.
pub(crate) fn without_token_secret(text: &str) -> &str {
    match text.rsplit_once('.') {
        Some((start, secret)) if start.starts_with(PREFIX) && secret.len() == 2 * SECRET_BYTES => start,
        Some(_) | None => text,
    }
}

fn is_valid_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    (1..=NAME_MAX_BYTES).contains(&name.len()) && name.chars().all(is_allowed)
}

/// Hashes a secret. The comparison of hashes need not take constant time, because its timing reveals nothing about the
/// random secret.
fn hash(secret: &str) -> String {
    hex(&Blake2s256::digest(secret))
}
