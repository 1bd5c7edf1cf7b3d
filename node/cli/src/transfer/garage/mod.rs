//! Describes the keys and buckets of Garage.
//!
//! Garage's three permissions are independent of each other, and each allows less than its namesake in Trellis. For
//! example, a Trellis key with write permission can publish an object with an ACL. Each key therefore gets a policy that
//! lists its actions.

mod source_key;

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
use crate::declared::{DeclaredBucket, DeclaredExpiry, DeclaredQuota};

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
    /// Returns the description, and what the user must know or do before a mirror with the key `source_key`.
    pub(super) fn describe(mut self, owner: &str, source_key: Option<&str>) -> Result<(Description, String), Failure> {
        let Some(id) = source_key else {
            let advice = "`trellis mirror` sees only the buckets that its Garage key has been granted. Repeat the import with \
                          --source-key ID to get the commands that grant it every bucket.";
            return Ok((convert(&self.keys, &self.buckets, owner), advice.to_owned()));
        };
        let index = self.keys.iter().position(|key| key.access_key_id == id);
        let index =
            index.ok_or_else(|| format!("Garage has no key with the ID {id:?}; `garage key list` shows the IDs"))?;
        let obstacles = source_key::obstacles(&self.keys[index], &self.keys, &self.buckets);
        let mut advice = source_key::advice(id, &obstacles);
        // The key is about to own every bucket, which is no permission to carry over.
        if id != owner {
            self.keys.remove(index);
            advice.insert_str(0, &format!("The file omits the source key {id}.\n"));
        }
        let mut description = convert(&self.keys, &self.buckets, owner);
        for obstacle in obstacles {
            description.omit(obstacle.warning);
        }
        Ok((description, advice))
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

fn convert(keys: &[Key], buckets: &[Bucket], owner: &str) -> Description {
    let mut description = Description::default();
    for key in keys {
        add_key(key, owner, &mut description);
    }
    for bucket in buckets {
        let names = valid_names(&bucket.global_aliases);
        for alias in bucket.global_aliases.iter().filter(|alias| !names.contains(&alias.as_str())) {
            description.omit(format!("the alias {alias} is omitted, because it is not a valid bucket name"));
        }
        let Some(name) = own_name(&bucket.global_aliases) else {
            description.omit(format!(
                "bucket {} and its permissions are omitted, because it has no global alias that is a valid bucket name; add \
                 one with `garage bucket alias`",
                bucket.id
            ));
            continue;
        };
        if bucket.website_access {
            description.omit(format!(
                "bucket {name} stays private, so its website will serve nothing; to publish all its objects, as Garage \
                 does, run `trellis bucket allow {name} --everyone --read` on the new cluster"
            ));
        }
        let quota = DeclaredQuota { objects: bucket.quotas.max_objects, bytes: bucket.quotas.max_size };
        description.add(&DeclaredBucket {
            name: name.to_owned(),
            owner: owner.to_owned(),
            read: None,
            write: None,
            public: None,
            block_public_access: None,
            quota: (quota != DeclaredQuota::default()).then_some(quota),
            aliases: names.into_iter().filter(|alias| *alias != name).map(str::to_owned).collect(),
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
        });
    }
    description
}

/// The usable global aliases of a bucket, in order.
fn valid_names(aliases: &[String]) -> Vec<&str> {
    let mut names: Vec<&str> = aliases.iter().map(String::as_str).collect();
    names.retain(|name| alias_name(name).is_ok());
    names.sort_unstable();
    names
}

/// The global alias that becomes the name of a bucket.
fn own_name(aliases: &[String]) -> Option<&str> {
    valid_names(aliases).into_iter().find(|name| bucket_name(name).is_ok())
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
    for bucket in &key.buckets {
        for alias in bucket.local_aliases.iter().filter(|alias| !bucket.global_aliases.contains(alias)) {
            description.omit(format!(
                "the local alias {alias} of key {id} is omitted; its application must use a global name of the bucket"
            ));
        }
    }
    let mut policies = Vec::new();
    if let Some(document) = policy(key) {
        match IdentityPolicy::parse(&document) {
            Ok(_) => {
                let name = format!("garage-{id}");
                description.add(&declare_policy(&name, &document));
                policies.push(name);
            }
            Err(problem) => description.omit(format!(
                "the permissions of key {id} are omitted ({problem}); grant them with `trellis bucket allow`"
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
mod tests {
    use super::*;

    #[test]
    fn international_domain_name_stays_an_alias() {
        let bucket = json!({ "id": "1", "globalAliases": ["zoo", "xn--mller-kva.example"], "quotas": {} });
        let description = convert(&[], &[serde_json::from_value(bucket).unwrap()], "admin");
        let parsed = description.parsed();
        assert_eq!(parsed["bucket"][0]["name"], "zoo");
        assert_eq!(parsed["bucket"][0]["aliases"][0], "xn--mller-kva.example");
    }

    #[test]
    fn website_is_named_but_not_published() {
        let buckets = json!([
            { "id": "1", "globalAliases": ["blog"], "quotas": {}, "websiteAccess": true },
            { "id": "2", "globalAliases": ["photos"], "quotas": {}, "websiteAccess": false },
        ]);
        let buckets: Vec<Bucket> = serde_json::from_value(buckets).unwrap();
        let description = convert(&[], &buckets, "admin");
        assert!(description.parsed()["bucket"][0].get("public").is_none());
        assert_eq!(description.omissions().len(), 1);
        assert!(description.omissions()[0].contains("trellis bucket allow blog --everyone --read"));
    }

    #[test]
    fn key_with_the_name_of_the_owner_does_not_become_the_owner() {
        let key = json!({
            "accessKeyId": "GK1", "name": "admin", "secretAccessKey": "hidden secret",
            "permissions": { "createBucket": false }, "buckets": [],
        });
        let description = convert(&[serde_json::from_value(key).unwrap()], &[], "admin");
        assert_eq!(description.parsed()["key"][0]["name"], "GK1");
        assert_eq!(description.omissions().len(), 1);
    }
}
