//! The `/v1/me` route: the identity and permissions of the caller.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use trellis_cluster::Usage;
use trellis_env::CollectTree;
use trellis_s3api::access::identity::{Context, Identity};
use trellis_s3api::bucket::{Access, AccessKey, BucketInfo, Caller, access};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::hex;
use trellis_s3api::session::Session;
use trellis_s3api::settings::quota::Quota;
use trellis_store::KeySummary;

use super::tokens::{Scope, TokenSummary};
use crate::api::actor::Actor;
use crate::api::dispatch::Call;
use crate::api::rules::unauthenticated_error;
use crate::context::AdminContext;
use crate::error::AdminError;

/// The caller's permissions in a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MyBucket {
    /// The name of the bucket.
    pub name: String,
    /// The creation time of the bucket, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// Whether the caller owns the bucket.
    pub owns: bool,
    /// Whether the caller may list and read objects.
    pub reads: bool,
    /// Whether the caller may write and delete objects.
    pub writes: bool,
}

/// The identity and permissions of the caller, including those from its policies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Profile {
    /// The access key ID. Null if the caller uses a token or the local socket.
    pub id: Option<String>,
    /// The name of the access key or token.
    pub name: String,
    /// Whether the caller has full access to the admin API.
    pub operator: bool,
    /// The scope of the token, if the caller uses one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<Scope>,
    /// Whether the caller may create buckets.
    pub creates_buckets: bool,
    /// The expiry time of the key, session or token, in milliseconds since the Unix epoch. Omitted if it never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ends_ms: Option<u64>,
    /// The URL of the S3 endpoint: the configured one, or else the address on which the node listens.
    pub s3: String,
    /// The buckets that the access key may use.
    pub buckets: Vec<MyBucket>,
    /// Whether a policy restricts the caller, which can then use no other route. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restricted: bool,
    /// The key prefixes that the caller's policies open, where they do not open the whole bucket. Omitted if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub folders: Vec<MyFolder>,
    /// The session, if the caller uses temporary credentials. `id` and `name` are then those of its key or role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<MySession>,
    /// The usage and the quota of the buckets that are shared with the caller. Omitted if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub storage: Vec<MyStorage>,
}

/// The usage and the quota of a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MyStorage {
    /// The name of the bucket.
    pub bucket: String,
    /// The usage of the whole bucket. Null if no replica can report it.
    #[cfg_attr(test, schemars(with = "Option<crate::schemas::Usage>"))]
    pub usage: Option<Usage>,
    /// The quota of the bucket.
    pub quota: Quota,
}

/// The caller's session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MySession {
    /// The name of the session.
    pub name: String,
    /// The subject at the identity provider, or the ID of the key that assumed the role. Null for a key's own session.
    pub subject: Option<String>,
    /// The expiry time, in milliseconds since the Unix epoch.
    pub expires_ms: u64,
}

/// The caller's permissions under a key prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MyFolder {
    /// The name of the bucket.
    pub bucket: String,
    /// The start of the object keys.
    pub prefix: String,
    /// Whether the caller may read objects.
    pub reads: bool,
    /// Whether the caller may write objects.
    pub writes: bool,
}

pub(crate) async fn show(call: &Call<'_>) -> Result<Profile, AdminError> {
    let context = call.context;
    match (&call.actor, &call.port) {
        (Actor::Socket, _) => Ok(Profile { operator: true, ..Profile::default() }),
        (Actor::Token(token), _) => Ok(Profile::of_token(context, token.clone())),
        (Actor::Operator(key) | Actor::Owner(key), Some(port)) => {
            let identity = port.head.and_then(|head| head.identity).map(Arc::as_ref);
            let session = port.head.and_then(|head| head.session).map(Arc::as_ref);
            let profile = Profile::of_key(context, key.clone(), identity, &port.facts(context.now_ms())).await?;
            Ok(profile.with_session(session))
        }
        (Actor::Operator(_) | Actor::Owner(_), None) | (Actor::Anonymous, _) => Err(unauthenticated_error()),
    }
}

impl Profile {
    /// The profile of a caller with an access key or a session. `facts` describes its request.
    async fn of_key(
        context: &AdminContext,
        key: KeySummary,
        identity: Option<&Identity>,
        facts: &Context,
    ) -> Result<Profile, StoreError> {
        let Some(identity) = identity else {
            let id = AccessKey(key.id.clone());
            let buckets = context.buckets().buckets_of(&id).await?;
            let caller = Caller::Key(id);
            let mut profile = Profile::without_buckets(context, key);
            profile.buckets = buckets.iter().map(|bucket| permissions_in(&caller, bucket)).collect();
            return profile.with_storage(context).await;
        };
        let mut buckets = context.buckets().all_buckets().await?;
        let is_reachable = |bucket: &BucketInfo| key.parent.is_none() || key.is_for_bucket(&hex(&bucket.id.0));
        buckets.retain(|bucket| is_reachable(bucket) && identity.sees(bucket, facts));
        let mut profile = Profile::without_buckets(context, key);
        profile.restricted = identity.is_restricted();
        profile.operator &= !profile.restricted;
        for bucket in &buckets {
            profile.add_bucket(bucket, identity, facts);
        }
        profile.with_storage(context).await
    }

    /// Adds the usage of the buckets that the caller can use as a whole, but that `GET /v1/buckets` does not show to it.
    async fn with_storage(mut self, context: &AdminContext) -> Result<Profile, StoreError> {
        let shared: BTreeSet<String> = (self.buckets.iter())
            .filter(|bucket| (bucket.reads || bucket.writes) && (self.restricted || !bucket.owns))
            .map(|bucket| bucket.name.clone())
            .collect_tree();
        if self.operator || shared.is_empty() {
            return Ok(self);
        }
        let is_shared = |bucket: &BucketInfo| shared.contains(bucket.name.as_str());
        let buckets = context.buckets().buckets_with_settings(is_shared).await?;
        let usage = context.buckets().usage_with_counts(&buckets).await;
        self.storage.extend(buckets.iter().map(|(bucket, settings)| MyStorage {
            bucket: bucket.name.to_string(),
            usage: usage.get(&bucket.id).map(|(usage, _)| *usage),
            quota: Quota::from_settings(settings),
        }));
        Ok(self)
    }

    /// Adds the caller's session, if it has one.
    fn with_session(mut self, session: Option<&Session>) -> Profile {
        let Some(session) = session else { return self };
        self.operator &= session.is_of_role();
        self.ends_ms = Some(self.ends_ms.unwrap_or(u64::MAX).min(session.expires_ms));
        self.session = Some(MySession {
            name: session.name.clone(),
            subject: session.subject().map(str::to_owned),
            expires_ms: session.expires_ms,
        });
        self
    }

    fn add_bucket(&mut self, bucket: &BucketInfo, identity: &Identity, facts: &Context) {
        let folders = identity.folders(bucket, facts);
        let root = folders.iter().find(|folder| folder.prefix.is_empty());
        let (reads, writes) = root.map_or((false, false), |root| (root.reads, root.writes));
        self.buckets.push(MyBucket {
            name: bucket.name.to_string(),
            created_ms: bucket.created.ms(),
            owns: bucket.owner.as_str() == identity.id,
            reads,
            writes,
        });
        let wider = folders.into_iter().filter(|folder| (folder.reads && !reads) || (folder.writes && !writes));
        self.folders.extend(wider.map(|folder| MyFolder {
            bucket: bucket.name.to_string(),
            prefix: folder.prefix,
            reads: folder.reads,
            writes: folder.writes,
        }));
    }

    /// The identity of a caller with a token.
    fn of_token(context: &AdminContext, token: TokenSummary) -> Profile {
        Profile {
            s3: context.s3().to_owned(),
            name: token.name,
            operator: token.scope == Scope::All,
            creates_buckets: token.scope != Scope::Read,
            scope: Some(token.scope),
            ends_ms: Some(token.ends_ms),
            ..Profile::default()
        }
    }

    /// The identity of a caller with an access key, without its buckets.
    fn without_buckets(context: &AdminContext, key: KeySummary) -> Profile {
        Profile {
            id: Some(key.id),
            name: key.name,
            operator: key.operator,
            creates_buckets: key.creates_buckets,
            ends_ms: key.ends_ms,
            s3: context.s3().to_owned(),
            ..Profile::default()
        }
    }
}

fn permissions_in(caller: &Caller, bucket: &BucketInfo) -> MyBucket {
    let access = access(caller, bucket);
    MyBucket {
        name: bucket.name.to_string(),
        created_ms: bucket.created.ms(),
        owns: access == Access::Full,
        reads: matches!(access, Access::Read | Access::ReadWrite | Access::Full),
        writes: matches!(access, Access::Write | Access::ReadWrite | Access::Full),
    }
}
