//! Roles, OpenID Connect providers, and the STS and IAM APIs. None of this is on the path of an S3 request.
//!
//! A *session* is a set of temporary credentials. A *role* is an access key whose secret signs nothing: it is used only
//! through sessions, and its *trust policy* determines who may start one. A *provider* is an issuer of signed tokens,
//! such as Kubernetes or a single sign-on server. A *web identity* is the holder of such a token.
//!
//! This crate is internal: its interface can change in any release.

pub mod arn;
mod assume_role;
mod diagnosis;
mod error;
mod iam;
mod jwt;
mod open_roles;
mod providers;
mod roles;
mod sign_in;
mod snapshot;
pub mod sts;
pub mod testing;
mod trust;
mod web_identity;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use trellis_env::Env;
use trellis_locks::{Mutex, MutexGuard};
use trellis_store::ClusterStore;
use trellis_store::common::support::CoordinatorExt;

pub use diagnosis::{TokenCheck, TokenTest, TokenTestReport};
pub use error::{Denial, IdentityError};
pub use jwt::Claims;
pub use open_roles::{OpenRole, RoleTrust};
use providers::ProviderState;
pub use providers::transport::{Connector, Fetched, Transport};
pub use providers::{
    Endpoints, NewProvider, Provider, ProviderChange, ProviderReport, ProviderSecret, ProviderSettings, parse_key_set,
};
pub use roles::{ImportedRole, NewRole, Role, RoleChange, check_role_name};
pub use sign_in::{SignInChoice, SignInParameters, SignInRequest, SignInSession};
use snapshot::Snapshot;
pub use trust::trusted_keys;
pub use web_identity::{SessionOptions, WebSession};

/// The roles and providers of a cluster, as one node serves them. Clones share their caches.
#[derive(Clone)]
pub struct Identity(Arc<Shared>);

/// The ID of a provider, and the number of its revision.
type Revision = (String, u64);

struct Shared {
    store: ClusterStore,
    connector: Connector,
    providers: Snapshot<Provider>,
    roles: Snapshot<Role>,
    states: Mutex<BTreeMap<Revision, Arc<ProviderState>>>,
    rejections: web_identity::RejectionLog,
    /// Serialises the IAM actions that attach policies or add members. OpenTofu sends ten at a time for one user, which
    /// would otherwise exhaust each other's attempts.
    iam_edits: tokio::sync::Mutex<()>,
}

impl Identity {
    /// Serves the roles and providers in a store.
    pub fn new(store: ClusterStore) -> Identity {
        let connector = providers::transport::http_connector(store.coordinator.env.clone());
        Identity::with_connector(store, connector)
    }

    /// Like [`Identity::new`], with another way to reach providers.
    pub fn with_connector(store: ClusterStore, connector: Connector) -> Identity {
        let env = store.coordinator.env.clone();
        Identity(Arc::new(Shared {
            store,
            connector,
            providers: Snapshot::new(&env),
            roles: Snapshot::new(&env),
            states: Mutex::default(),
            rejections: web_identity::RejectionLog::default(),
            iam_edits: tokio::sync::Mutex::new(()),
        }))
    }

    /// The node's store.
    pub fn store(&self) -> &ClusterStore {
        &self.0.store
    }

    fn env(&self) -> &Env {
        &self.0.store.coordinator.env
    }

    fn now_ms(&self) -> u64 {
        self.0.store.coordinator.now_ms()
    }

    fn cache_period(&self) -> Duration {
        Duration::from_millis(self.0.store.coordinator.limits.metadata_cache_ttl_ms)
    }

    fn states(&self) -> MutexGuard<'_, BTreeMap<Revision, Arc<ProviderState>>> {
        self.0.states.lock()
    }
}
