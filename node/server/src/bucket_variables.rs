//! The variables that make buckets of the first access key public, and set their CORS rules.

use serde_json::json;
use trellis_admin::{bucket_name, public_access_blocked_message};
use trellis_config::ConfigError;
use trellis_config::variables::{BUCKETS, CORS_ORIGINS, PUBLIC_BUCKETS, Variables, invalid, items};
use trellis_env::audit;
use trellis_s3api::bucket::{AccessKey, BucketInfo, BucketName, EVERYONE};
use trellis_s3api::error::StoreError;
use trellis_s3api::front::document::Kind;
use trellis_s3api::settings::exposure::{PublicThrough, blocks_public_access, public_through};
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::{ObjectStore, Origin};
use trellis_store::{ClusterStore, RightChange, RightsError};

use crate::variable_history::{Observation, Verdict};

/// The response headers that scripts can read, besides those that browsers always expose.
const EXPOSED_HEADERS: [&str; 7] = [
    "ETag",
    "Accept-Ranges",
    "Content-Disposition",
    "Content-Encoding",
    "Content-Range",
    "x-amz-request-id",
    "x-amz-version-id",
];
const PREFLIGHT_CACHE_S: u32 = 3600;
/// The subject under which the list of public buckets is recorded.
const PUBLIC_SUBJECT: &str = "public";

/// The values of the variables. Each is empty if its variable is unset, and `None` if it is invalid and changes nothing.
pub(crate) struct BucketVariables {
    public: Option<Vec<BucketName>>,
    /// The origins, separated by commas.
    origins: Option<String>,
}

/// A node that applies the variables to the buckets of `owner`.
pub(crate) struct Applier<'a> {
    pub(crate) store: &'a ClusterStore,
    pub(crate) node: &'a str,
    pub(crate) owner: &'a AccessKey,
}

impl BucketVariables {
    /// Reads the variables, and returns the errors of those that are invalid.
    pub(crate) fn read(variables: &Variables) -> (BucketVariables, Vec<ConfigError>) {
        let mut errors = Vec::new();
        let public = public_buckets(variables).map_err(|error| errors.push(error)).ok();
        let origins = origins(variables).map_err(|error| errors.push(error)).ok();
        (BucketVariables { public, origins }, errors)
    }

    pub(crate) fn public_buckets(&self) -> &[BucketName] {
        self.public.as_deref().unwrap_or_default()
    }

    /// Applies the variables that have changed. `buckets` get the CORS rule. Adds what has to be recorded to
    /// `observations`.
    pub(crate) async fn apply(
        &self,
        applier: &Applier<'_>,
        buckets: &[BucketName],
        observations: &mut Vec<Observation>,
    ) -> Result<(), StoreError> {
        if let Some(public) = &self.public {
            observations.push(applier.apply_public(public).await?);
        }
        if let Some(origins) = &self.origins {
            for bucket in buckets {
                observations.push(applier.apply_cors(bucket, origins).await?);
            }
        }
        Ok(())
    }
}

impl Applier<'_> {
    /// The observation of a value, and the previous value if this one takes effect.
    async fn compare(&self, subject: String, value: &str) -> Result<(Observation, Option<String>), StoreError> {
        let (observation, verdict) = Observation::compare(self.store, self.node, subject, value.to_owned()).await?;
        let previous = match verdict {
            Verdict::Nothing => None,
            Verdict::FirstValue => (!value.is_empty()).then(String::new),
            Verdict::Changed(previous) => Some(previous),
        };
        Ok((observation, previous))
    }

    async fn apply_public(&self, public: &[BucketName]) -> Result<Observation, StoreError> {
        let names: Vec<&str> = public.iter().map(BucketName::as_str).collect();
        let (observation, previous) = self.compare(PUBLIC_SUBJECT.to_owned(), &names.join(",")).await?;
        if let Some(previous) = previous {
            let previous: Vec<BucketName> = items(&previous).filter_map(|name| bucket_name(name).ok()).collect();
            for bucket in previous.iter().chain(public) {
                if previous.contains(bucket) != public.contains(bucket) {
                    self.set_public(bucket, public.contains(bucket)).await?;
                }
            }
        }
        Ok(observation)
    }

    async fn set_public(&self, name: &BucketName, is_public: bool) -> Result<(), StoreError> {
        let Some(bucket) = self.own_bucket(name, PUBLIC_BUCKETS).await? else {
            return Ok(());
        };
        let settings = self.store.buckets.settings_uncached(&bucket).await?;
        if is_public && blocks_public_access(&bucket, &settings) {
            tracing::warn!("{PUBLIC_BUCKETS}: {}", public_access_blocked_message(name.as_str()));
            return Ok(());
        }
        let (change, action) = if is_public {
            (RightChange::AllowRead, "make a bucket public")
        } else {
            (RightChange::DenyAll, "make a bucket private")
        };
        let everyone = AccessKey(EVERYONE.to_owned());
        let bucket = match self.store.buckets.change_permission(name, &everyone, change).await {
            Ok(bucket) => bucket,
            Err(RightsError::Store(error)) => return Err(error),
            Err(error) => {
                tracing::warn!(bucket = %name, %error, "{PUBLIC_BUCKETS} was not applied to a bucket");
                return Ok(());
            }
        };
        audit::automatic(PUBLIC_BUCKETS, action, json!({ "bucket": name.as_str() }));
        if !is_public && !public_through(&bucket, &settings).is_empty() {
            tracing::warn!(
                bucket = %name,
                "a bucket that was removed from {PUBLIC_BUCKETS} is still public; `trellis bucket show` gives the cause"
            );
        }
        Ok(())
    }

    async fn apply_cors(&self, name: &BucketName, origins: &str) -> Result<Observation, StoreError> {
        let (observation, previous) = self.compare(format!("cors/{name}"), origins).await?;
        let Some(previous) = previous else {
            return Ok(observation);
        };
        let Some(bucket) = self.own_bucket(name, CORS_ORIGINS).await? else {
            return Ok(observation);
        };
        let document = cors_document(origins).ok();
        // Removing the variable removes only the rule that it had set.
        let settings = self.store.buckets.settings_uncached(&bucket).await?;
        if document.is_some() || settings.get(Setting::Cors) == cors_document(&previous).ok().as_deref() {
            let origin = Origin::new(self.owner.clone());
            let change = SettingsChange::from([(Setting::Cors, document)]);
            self.store.change_settings(&origin, &bucket, change).await?;
            let details = json!({ "bucket": name.as_str(), "origins": origins });
            audit::automatic(CORS_ORIGINS, "set the CORS rules of a bucket", details);
        }
        Ok(observation)
    }

    /// The bucket, unless it was deleted or belongs to another key, whose data a variable must not expose.
    async fn own_bucket(&self, name: &BucketName, variable: &str) -> Result<Option<BucketInfo>, StoreError> {
        match self.store.bucket(name).await {
            Ok(bucket) if bucket.owner == *self.owner => Ok(Some(bucket)),
            Ok(_) | Err(StoreError::NoSuchBucket) => {
                tracing::warn!(bucket = %name, "{variable} was not applied, because the first access key owns no such bucket");
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

/// Warns about the buckets that were removed from the variable on a node without a usable first access key.
///
/// They stay public, because an operator may have removed all variables after the setup. Nothing is recorded, so every
/// start repeats the warning, and the change takes effect if the key is configured again.
pub(crate) async fn report_still_public(store: &ClusterStore, node: &str) -> Result<(), StoreError> {
    let listed = public_buckets(&Variables::from_environment()).unwrap_or_default();
    let (_, verdict) = Observation::compare(store, node, PUBLIC_SUBJECT.to_owned(), String::new()).await?;
    let Verdict::Changed(previous) = verdict else {
        return Ok(());
    };
    let mut removed: Vec<BucketName> = items(&previous).filter_map(|name| bucket_name(name).ok()).collect();
    removed.retain(|name| !listed.contains(name));
    for name in &removed {
        let Some(bucket) = store.buckets.bucket_uncached(name).await? else {
            continue;
        };
        let settings = store.buckets.settings_uncached(&bucket).await?;
        if public_through(&bucket, &settings).contains(&PublicThrough::Permission) {
            tracing::warn!(
                "the bucket {name} is still public, because a change of {PUBLIC_BUCKETS} requires a first access key; \
                 to make it private, run `trellis bucket deny {name} --everyone`"
            );
        }
    }
    Ok(())
}

fn public_buckets(variables: &Variables) -> Result<Vec<BucketName>, ConfigError> {
    let names = variables.value(PUBLIC_BUCKETS)?.unwrap_or_default();
    let buckets: Result<Vec<BucketName>, _> = items(&names).map(bucket_name).collect();
    buckets.map_err(|problem| invalid(PUBLIC_BUCKETS, problem))
}

fn origins(variables: &Variables) -> Result<String, ConfigError> {
    let Some(list) = variables.value(CORS_ORIGINS)? else {
        return Ok(String::new());
    };
    if !variables.is_set(BUCKETS) && !variables.is_set(PUBLIC_BUCKETS) {
        return Err(invalid(CORS_ORIGINS, format!("applies to no bucket; list the buckets in {BUCKETS}")));
    }
    let is_host = |host: &str| !host.is_empty() && !host.contains(['/', ' ', ';']);
    let is_origin = |origin: &str| origin == "*" || origin.split_once("://").is_some_and(|(_, host)| is_host(host));
    let origins: Vec<&str> = items(&list).map(|origin| origin.trim_end_matches('/')).collect();
    if let Some(origin) = origins.iter().find(|origin| !is_origin(origin)) {
        let problem =
            format!("{origin:?} is not an origin; write * or a URL without a path, such as https://example.org");
        return Err(invalid(CORS_ORIGINS, problem));
    }
    let origins = origins.join(",");
    cors_document(&origins).map_err(|problem| invalid(CORS_ORIGINS, problem))?;
    Ok(origins)
}

/// The stored CORS configuration that allows these origins every method and header. It fails if there are none.
fn cors_document(origins: &str) -> Result<String, String> {
    let rule = json!({
        "AllowedOrigins": items(origins).collect::<Vec<_>>(),
        "AllowedMethods": ["GET", "HEAD", "PUT", "POST", "DELETE"],
        "AllowedHeaders": ["*"],
        "ExposeHeaders": EXPOSED_HEADERS,
        "MaxAgeSeconds": PREFLIGHT_CACHE_S,
    });
    // Only a policy depends on the name of its bucket.
    let bucket = bucket_name("any-bucket").map_err(|problem| problem.to_string())?;
    let document = Kind::Cors.parse(&bucket, &json!({ "CORSRules": [rule] }).to_string());
    document.map(|document| document.text).map_err(|error| error.message)
}
