//! The state that all requests to an S3 server share.

use std::collections::HashMap;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use trellis_locks::Mutex;

use super::changes::ChangeLog;
use super::config::{HealthFuture, S3ServerConfig};
use super::query_handler::QueryHandler;
use super::unsupported_log::UnsupportedLog;
use crate::auth::Verifier;
use crate::bucket::{AccessKey, BucketCreation, BucketId, BucketInfo, Caller, Credential, Delegation};
use crate::error::StoreError;
use crate::http::error::S3Error;
use crate::object::hex;
use crate::settings::Setting;
use crate::settings::cors::Rules;
use crate::store::{ObjectStore, SessionSigner};

/// The store, the configuration and the caches of a server.
pub(crate) struct ServerState {
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) config: S3ServerConfig,
    /// Supplies the result of `GET /health/serving`, if that differs from readiness.
    pub(crate) serving_check: OnceLock<Arc<dyn Fn() -> HealthFuture + Send + Sync>>,
    /// Supplies the result of `GET /health/strict`, if that differs from readiness.
    pub(crate) strict_check: OnceLock<Arc<dyn Fn() -> HealthFuture + Send + Sync>>,
    /// The callback for requests that change a bucket.
    pub(crate) change_log: OnceLock<ChangeLog>,
    /// The actions of STS and IAM, if they are served.
    pub(crate) query_handler: OnceLock<Arc<dyn QueryHandler>>,
    /// A random offset that makes the request IDs of this process differ from those of other processes.
    seed: u64,
    requests: AtomicU64,
    pub(crate) unsupported_log: UnsupportedLog,
    cors_cache: CorsCache,
}

impl ServerState {
    pub(crate) fn new(store: Arc<dyn ObjectStore>, config: S3ServerConfig) -> ServerState {
        ServerState {
            store,
            config,
            serving_check: OnceLock::new(),
            strict_check: OnceLock::new(),
            change_log: OnceLock::new(),
            query_handler: OnceLock::new(),
            seed: RandomState::new().hash_one("request ids"),
            requests: AtomicU64::new(0),
            unsupported_log: UnsupportedLog::default(),
            cors_cache: CorsCache::default(),
        }
    }

    pub(crate) fn request_id(&self) -> String {
        let number = self.requests.fetch_add(1, Ordering::Relaxed);
        // Multiplying by an odd number is a permutation, so IDs look random but never repeat within a process.
        let id = self.seed.wrapping_add(number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let mut text = hex(&id.to_be_bytes());
        text.make_ascii_uppercase();
        text
    }

    /// Looks up the credentials of a request: an access key, which is temporary if it comes with a session token.
    pub(crate) async fn verifier(&self, key: AccessKey, token: Option<&str>) -> Result<Option<Verifier>, S3Error> {
        let Some(token) = token else {
            let signer = self.store.signer(&key).await?;
            return Ok(signer.map(|signer| Verifier { signer, session: None }));
        };
        let SessionSigner { signer, session } = self.store.session_signer(&key, token).await?;
        let session = Some(session);
        Ok(Some(Verifier { signer, session }))
    }

    /// The restrictions of the caller's access key, if a bucket owner created that key for use in one bucket.
    pub(crate) async fn delegation(
        &self,
        caller: &Caller,
        credential: Option<&Credential>,
    ) -> Result<Option<Delegation>, StoreError> {
        match (caller, credential.map(|credential| credential.bucket_creation)) {
            (Caller::Key(key), Some(BucketCreation::Denied)) => self.store.delegation(key).await,
            (_, Some(BucketCreation::Allowed) | None) | (Caller::Anonymous, _) => Ok(None),
        }
    }

    /// The access key whose rate limit the caller's requests count against, if it is not the caller's own.
    pub(crate) async fn rate_limit_parent(
        &self,
        caller: &Caller,
        credential: Option<&Credential>,
    ) -> Result<Option<Caller>, StoreError> {
        let delegation = self.delegation(caller, credential).await?;
        Ok(delegation.map(|delegation| Caller::Key(delegation.parent)))
    }

    /// The CORS rules of a bucket, if it has any.
    pub(crate) async fn cors_rules(&self, bucket: &BucketInfo) -> Result<Option<Arc<Rules>>, StoreError> {
        let settings = self.store.settings(bucket).await?;
        let document = settings.get(Setting::Cors);
        Ok(document.and_then(|document| self.cors_cache.get_or_parse(bucket.id, document)))
    }
}

/// The maximum number of buckets whose CORS rules are cached.
const BUCKETS_MAX: usize = 1000;

/// Parsed CORS rules with their source documents, so that a document is parsed again only after it changes.
#[derive(Default)]
struct CorsCache(Mutex<HashMap<BucketId, (String, Arc<Rules>)>>);

impl CorsCache {
    fn get_or_parse(&self, bucket: BucketId, document: &str) -> Option<Arc<Rules>> {
        let mut cache = self.0.lock();
        if let Some((_, rules)) = cache.get(&bucket).filter(|(text, _)| text == document) {
            return Some(Arc::clone(rules));
        }
        // The document was validated when it was set. If a newer release accepted one that this release cannot parse,
        // no cross-origin request is allowed.
        let rules = Arc::new(Rules::parse(document.as_bytes()).ok()?.0);
        if cache.len() >= BUCKETS_MAX {
            cache.clear();
        }
        cache.insert(bucket, (document.to_owned(), Arc::clone(&rules)));
        Some(rules)
    }
}
