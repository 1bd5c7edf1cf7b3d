//! Describes the keys and buckets of Garage.
//!
//! Garage's three permissions are independent of each other, and each allows less than its namesake in Trellis. For
//! example, a Trellis key with write permission can publish an object with an ACL. Each key therefore gets a policy that
//! lists its actions.

mod handover;
mod source_key;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::AUTHORIZATION;
use hyper::{Request, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use trellis_admin::{alias_name, bucket_name, check_key_id, check_key_name};
use trellis_env::http::{Authorities, HttpClient};
use trellis_env::{Env, secret_file};
use trellis_s3api::access::identity::IdentityPolicy;
use trellis_s3api::settings::compatibility::Dialect;

use super::description::Description;
use super::identity::{declare_policy, imported_key};
use crate::declared::{DeclaredBucket, DeclaredExpiry, DeclaredQuota, DeclaredState};
use handover::Handover;

const TIMEOUT: Duration = Duration::from_secs(60);
const RESPONSE_MAX_BYTES: usize = 64 << 20;

const READ_ACTIONS: &[&str] = &[
    "s3:GetObject",
    "s3:ListBucket",
    "s3:ListBucketMultipartUploads",
    "s3:ListMultipartUploadParts",
    "s3:GetBucketLocation",
    "s3:GetBucketVersioning",
    "s3:GetLifecycleConfiguration",
];
const WRITE_ACTIONS: &[&str] =
    &["s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload", "s3:PutLifecycleConfiguration"];
const OWNER_ACTIONS: &[&str] = &[
    "s3:DeleteBucket",
    "s3:GetBucketCORS",
    "s3:PutBucketCORS",
    "s3:GetBucketWebsite",
    "s3:PutBucketWebsite",
    "s3:DeleteBucketWebsite",
];

/// The routes of one version of the admin API. The responses have the same fields.
struct Routes {
    keys: &'static str,
    key: &'static str,
    buckets: &'static str,
    bucket: &'static str,
}

const V2: Routes = Routes {
    keys: "/v2/ListKeys",
    key: "/v2/GetKeyInfo?showSecretKey=true&id=",
    buckets: "/v2/ListBuckets",
    bucket: "/v2/GetBucketInfo?id=",
};
const V1: Routes = Routes {
    keys: "/v1/key?list",
    key: "/v1/key?showSecretKey=true&id=",
    buckets: "/v1/bucket?list",
    bucket: "/v1/bucket?id=",
};

#[derive(Deserialize)]
struct ListEntry {
    id: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Key {
    access_key_id: String,
    name: String,
    secret_access_key: Option<String>,
    expiration: Option<String>,
    permissions: KeyPermissions,
    buckets: Vec<KeyBucket>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct KeyPermissions {
    create_bucket: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct KeyBucket {
    id: String,
    global_aliases: Vec<String>,
    local_aliases: Vec<String>,
    permissions: BucketPermissions,
}

#[derive(Deserialize)]
struct BucketPermissions {
    read: bool,
    write: bool,
    owner: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Bucket {
    id: String,
    global_aliases: Vec<String>,
    quotas: Quotas,
    #[serde(default)]
    website_access: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Quotas {
    max_size: Option<u64>,
    max_objects: Option<u64>,
}

type Failure = Box<dyn Error + Send + Sync>;

struct AdminApi {
    env: Env,
    client: HttpClient,
    url: String,
    token: String,
}

/// Everything that the admin API lists.
pub(super) struct Inventory {
    keys: Vec<Key>,
    buckets: Vec<Bucket>,
}

/// The two files of an import.
pub(super) struct Conversion {
    /// The state for the mirror: all buckets are private, and belong to its key.
    pub(super) initial: Description,
    pub(super) handover: Handover,
    /// What the user must know or do before the mirror.
    pub(super) advice: String,
}

pub(super) fn read(url: &str, token_file: &Path, ca_file: Option<&Path>) -> Result<Inventory, Failure> {
    let authorities = match url.split_once("://") {
        Some(("http", _)) => Authorities::None,
        Some(("https", _)) => ca_file.map_or(Authorities::System, Authorities::File),
        Some(_) | None => return Err("the URL of the admin API must start with http:// or https://".into()),
    };
    let token = secret_file::read_provided(token_file)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let env = Env::real();
        let api = AdminApi {
            client: HttpClient::new(&env, authorities)?,
            url: url.trim_end_matches('/').to_owned(),
            env,
            token,
        };
        // Garage 1 rejects an unknown route with one of these codes.
        let routes = match api.send(V2.keys).await?.0 {
            StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND => V1,
            _ => V2,
        };
        let keys = api.get_all(routes.keys, routes.key).await?;
        let buckets = api.get_all(routes.buckets, routes.bucket).await?;
        Ok(Inventory { keys, buckets })
    })
}

impl Inventory {
    /// `source_key` is the ID of the mirror's key in Garage, and `earlier` the file of the previous import.
    pub(super) fn describe(
        mut self,
        owner: &str,
        source_key: Option<&str>,
        earlier: &DeclaredState,
    ) -> Result<Conversion, Failure> {
        self.keep_names(earlier);
        let mut initial = Description::default();
        let advice = match source_key {
            Some(id) => self.check_source_key(id, owner, &mut initial)?,
            None => {
                "`trellis mirror` sees only the buckets that its Garage key has been granted. Repeat the import with \
                     --source-key ID to get the commands that grant it every bucket."
                    .to_owned()
            }
        };
        for key in &self.keys {
            add_key(key, owner, &mut initial);
        }
        self.omit_names(&mut initial);
        let handover = Handover::new(initial.clone(), &self, owner);
        for declared in self.buckets.iter().filter_map(|bucket| declare_bucket(bucket, owner)) {
            initial.add(&declared);
        }
        Ok(Conversion { initial, handover, advice })
    }

    /// Gives keys their earlier names, and sorts the aliases of each bucket with its earlier name first. The cluster may
    /// already have these names, and can rename neither a key nor a bucket.
    fn keep_names(&mut self, earlier: &DeclaredState) {
        let bucket_names: BTreeSet<&String> = earlier.bucket.iter().map(|bucket| &bucket.name).collect();
        let key_names: BTreeMap<&String, &String> =
            earlier.key.iter().filter_map(|key| Some((key.id.as_ref()?, key.name_in_cluster()))).collect();
        let sort = |aliases: &mut [String]| aliases.sort_by_key(|alias| (!bucket_names.contains(alias), alias.clone()));
        for bucket in &mut self.buckets {
            sort(&mut bucket.global_aliases);
        }
        for key in &mut self.keys {
            if let Some(name) = key_names.get(&key.access_key_id) {
                key.name.clone_from(name);
            }
            for bucket in &mut key.buckets {
                sort(&mut bucket.global_aliases);
            }
        }
    }

    /// Reports the buckets that the mirror's key cannot copy, removes that key, and returns the advice.
    fn check_source_key(&mut self, id: &str, owner: &str, description: &mut Description) -> Result<String, Failure> {
        let index = self.keys.iter().position(|key| key.access_key_id == id);
        let index =
            index.ok_or_else(|| format!("Garage has no key with the ID {id:?}; `garage key list` shows the IDs"))?;
        let commands = source_key::check(&self.keys[index], &self.keys, &self.buckets, description);
        let mut advice = source_key::advice(id, &commands);
        // The key is about to own every bucket, which is no permission to carry over.
        if id != owner {
            self.keys.remove(index);
            advice.insert_str(0, &format!("The file omits the source key {id}.\n"));
        }
        Ok(advice)
    }

    /// Reports the aliases that Trellis cannot have, and the buckets that are left without a name.
    fn omit_names(&self, description: &mut Description) {
        let mut local = Vec::new();
        for key in &self.keys {
            for bucket in &key.buckets {
                let aliases = bucket.local_aliases.iter().filter(|alias| !bucket.global_aliases.contains(alias));
                local.extend(aliases.map(|alias| format!("{alias} of key {}", key.access_key_id)));
            }
        }
        if let Some(aliases) = enumerate("local alias", "local aliases", &local) {
            description.omit(format!("the file omits {aliases}; applications must use a global name of their bucket"));
        }
        let global = self.buckets.iter().flat_map(|bucket| &bucket.global_aliases);
        let invalid: Vec<&String> = global.filter(|alias| alias_name(alias).is_err()).collect();
        if let Some(aliases) = enumerate("alias", "aliases", &invalid) {
            description.omit(format!("the file omits {aliases}, because an alias must be a valid bucket name"));
        }
        let unnamed = self.buckets.iter().filter(|bucket| own_name(&bucket.global_aliases).is_none());
        let unnamed: Vec<&String> = unnamed.map(|bucket| &bucket.id).collect();
        if let Some(buckets) = enumerate("bucket", "buckets", &unnamed) {
            description.omit(format!(
                "the file omits {buckets} with all permissions, because a bucket needs a global alias that is a valid \
                 name; add one with `garage bucket alias`"
            ));
        }
    }
}

/// Formats the subjects of a message as "bucket a" or "2 buckets (a, b)", if there are any.
fn enumerate(singular: &str, plural: &str, names: &[impl AsRef<str>]) -> Option<String> {
    let mut names: Vec<&str> = names.iter().map(AsRef::as_ref).collect();
    names.sort_unstable();
    match names[..] {
        [] => None,
        [name] => Some(format!("{singular} {name}")),
        _ => Some(format!("{} {plural} ({})", names.len(), names.join(", "))),
    }
}

impl AdminApi {
    /// The details of each entry of a list, ordered by ID.
    async fn get_all<T: DeserializeOwned>(&self, list_route: &str, details_route: &str) -> Result<Vec<T>, Failure> {
        let mut entries: Vec<ListEntry> = self.get(list_route).await?;
        entries.sort_by(|a, b| a.id.cmp(&b.id));
        let mut details = Vec::new();
        for entry in entries {
            let route = format!("{details_route}{}", utf8_percent_encode(&entry.id, NON_ALPHANUMERIC));
            details.push(self.get(&route).await?);
        }
        Ok(details)
    }

    async fn get<T: DeserializeOwned>(&self, route: &str) -> Result<T, Failure> {
        let (status, body) = self.send(route).await?;
        let advice = "check that the URL is `api_bind_addr` in Garage's [admin] section, and that the token is valid";
        if !status.is_success() {
            let error: Value = serde_json::from_slice(&body).unwrap_or_default();
            let message = error["message"].as_str().unwrap_or_default();
            return Err(format!("GET {route} returned {status} {message:?}; {advice}").into());
        }
        // The parser's message can quote a secret.
        serde_json::from_slice(&body)
            .map_err(|_| format!("GET {route} returned an unexpected document; {advice}").into())
    }

    async fn send(&self, route: &str) -> Result<(StatusCode, Bytes), Failure> {
        let request = Request::get(format!("{}{route}", self.url))
            .header(AUTHORIZATION, format!("Bearer {}", self.token))
            .body(Full::default())
            .map_err(|error| format!("the URL or the token is invalid: {error}"))?;
        let exchange = async {
            let (head, body) = self.client.send(request).await?.into_parts();
            let body = Limited::new(body, RESPONSE_MAX_BYTES).collect().await?;
            Ok::<_, Failure>((head.status, body.to_bytes()))
        };
        let result = self.env.timeout(TIMEOUT, exchange).await;
        result.map_err(|_| format!("GET {route} timed out; check that Garage is running and has a quorum"))?
    }
}

/// A private bucket of `owner`, unless it has no usable name.
fn declare_bucket(bucket: &Bucket, owner: &str) -> Option<DeclaredBucket> {
    let name = own_name(&bucket.global_aliases)?;
    let quota = DeclaredQuota { objects: bucket.quotas.max_objects, bytes: bucket.quotas.max_size };
    Some(DeclaredBucket {
        name: name.to_owned(),
        owner: owner.to_owned(),
        read: None,
        write: None,
        public: None,
        block_public_access: None,
        quota: (quota != DeclaredQuota::default()).then_some(quota),
        aliases: valid_names(&bucket.global_aliases).filter(|alias| *alias != name).map(str::to_owned).collect(),
        versioning: None,
        object_lock: None,
        default_retention: None,
        content_addressed: None,
        allow_delete: None,
        consistency: None,
        redundancy: None,
        policy: None,
        cors: None,
        lifecycle: None,
        website: None,
    })
}

/// The usable global aliases of a bucket.
fn valid_names(aliases: &[String]) -> impl Iterator<Item = &str> {
    aliases.iter().map(String::as_str).filter(|name| alias_name(name).is_ok())
}

/// The global alias that becomes the name of a bucket, in the order of [`Inventory::keep_names`].
fn own_name(aliases: &[String]) -> Option<&str> {
    valid_names(aliases).find(|name| bucket_name(name).is_ok())
}

fn add_key(key: &Key, owner: &str, description: &mut Description) {
    let id = &key.access_key_id;
    if let Err(problem) = check_key_id(id) {
        return description.omit(format!("key {id} is omitted: {problem}"));
    }
    // With the name in `--owner`, this key would own all buckets.
    let has_name_of_owner = key.name == owner && id != owner;
    if has_name_of_owner {
        description.omit(format!(
            "key {id} is named after its ID, because {owner} is the owner's name; to make it the owner, pass --owner {id}"
        ));
    }
    let name = if check_key_name(&key.name).is_ok() && !has_name_of_owner { &key.name } else { id };
    let mut declared = imported_key(name, id, key.secret_access_key.as_deref().unwrap_or_default(), description);
    declared.create_buckets = Some(key.permissions.create_bucket);
    declared.expires = Some(DeclaredExpiry::imported(key.expiration.as_deref()));
    let mut policies = Vec::new();
    if let Some(document) = policy(key) {
        match IdentityPolicy::parse(&document) {
            Ok(_) => {
                let name = format!("garage-{id}");
                description.add(&declare_policy(&name, &document));
                policies.push(name);
            }
            Err(problem) => description.omit(format!(
                "the permissions of key {id} are omitted ({problem}); grant them with `trellis bucket allow` after you \
                 have applied the final file"
            )),
        }
    }
    declared.policies = Some(policies);
    description.add(&declared);
}

/// The policy that allows what a key's permissions allow, unless that is nothing.
fn policy(key: &Key) -> Option<String> {
    let statement = |actions: &[&str], is_granted: fn(&BucketPermissions) -> bool| {
        let granted = key.buckets.iter().filter(|bucket| is_granted(&bucket.permissions));
        let mut resources: Vec<String> = granted
            .filter_map(|bucket| own_name(&bucket.global_aliases))
            .flat_map(|name| [format!("arn:aws:s3:::{name}"), format!("arn:aws:s3:::{name}/*")])
            .collect();
        resources.sort();
        (!resources.is_empty()).then(|| json!({ "Effect": "Allow", "Action": actions, "Resource": resources }))
    };
    let statements = [
        statement(READ_ACTIONS, |permissions| permissions.read),
        statement(WRITE_ACTIONS, |permissions| permissions.write),
        statement(OWNER_ACTIONS, |permissions| permissions.owner),
    ];
    let mut statements: Vec<Value> = statements.into_iter().flatten().collect();
    // The key needs the policy's `Id` for its new buckets, and a policy needs a statement. Every key has this permission.
    if statements.is_empty() && key.permissions.create_bucket {
        statements.push(json!({ "Effect": "Allow", "Action": "sts:GetCallerIdentity", "Resource": "*" }));
    }
    let id = Dialect::Garage.policy_id();
    (!statements.is_empty()).then(|| json!({ "Version": "2012-10-17", "Id": id, "Statement": statements }).to_string())
}

#[cfg(test)]
mod tests;
