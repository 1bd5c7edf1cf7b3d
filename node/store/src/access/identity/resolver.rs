//! Reads and parses the policies of a caller.
//!
//! The policies of a key are read whenever its row is, and are cached with it. Reading them from a cache of their own
//! would add up the two cache periods.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};

use futures_util::future::try_join_all;
use trellis_cluster::Coordinator;
use trellis_env::boxed;
use trellis_locks::Mutex;
use trellis_s3api::access::identity::{Attached, Identity, IdentityPolicy};
use trellis_s3api::error::StoreError;
use trellis_spec::row::Blob;

use super::{GROUPS, Group, POLICIES};
use crate::ClusterStore;
use crate::access::keys::row::KeyRow;
use crate::api::entries;
use crate::common::cache::{Cache, Lookup};
use crate::common::support::CoordinatorExt;

/// The number of entries that are read at a time.
const CONCURRENT_READS: usize = 32;

/// All policies and groups, by kind and name.
type Catalogue = BTreeMap<&'static str, BTreeMap<String, Blob>>;

impl ClusterStore {
    /// The identity of every key and role by its ID, including those that cannot sign requests at present.
    #[boxed]
    pub async fn all_identities(&self) -> Result<BTreeMap<String, Identity>, StoreError> {
        let (rows, policies, groups) = tokio::try_join!(
            self.access_keys.key_rows(),
            entries::list(&self.coordinator, POLICIES),
            entries::list(&self.coordinator, GROUPS)
        )?;
        let catalogue =
            Catalogue::from([(POLICIES, BTreeMap::from_iter(policies)), (GROUPS, BTreeMap::from_iter(groups))]);
        let by_id: BTreeMap<&String, &KeyRow> = rows.iter().map(|row| (&row.key.id, row)).collect();
        let resolver = &self.access_keys.resolver;
        let mut identities = BTreeMap::new();
        for row in &rows {
            let parent = row.provenance.parent.as_ref().and_then(|id| by_id.get(id).copied());
            let source = parent.unwrap_or(row).attachments.inherits_from.as_ref();
            let source = source.and_then(|id| by_id.get(id).copied());
            let ancestors: Vec<KeyRow> = parent.into_iter().chain(source).cloned().collect();
            let identity = resolver.identity_from(row, &ancestors, Some(&catalogue)).await?;
            identities.insert(row.key.id.clone(), identity);
        }
        Ok(identities)
    }
}

/// Turns the names of policies and groups into parsed policies.
pub(crate) struct Resolver {
    coordinator: Arc<Coordinator>,
    /// The policies that are in use, by their documents, so that a refresh does not parse them again.
    parsed: Mutex<BTreeMap<String, Weak<IdentityPolicy>>>,
    /// The policies of the groups that sessions were mapped to.
    groups: Arc<Cache<String, Arc<[Attached]>>>,
    /// Whether the cluster is known to have entered the data format of roles and sessions.
    pub(super) has_format: AtomicBool,
}

impl Resolver {
    pub(crate) fn new(coordinator: Arc<Coordinator>) -> Self {
        Resolver {
            groups: Arc::new(Cache::new(&coordinator)),
            parsed: Mutex::default(),
            has_format: AtomicBool::new(false),
            coordinator,
        }
    }

    /// The identity of a key. `ancestors` are its parent, and then the parent of that key.
    pub(crate) async fn identity(&self, row: &KeyRow, ancestors: &[KeyRow]) -> Result<Identity, StoreError> {
        self.identity_from(row, ancestors, None).await
    }

    /// Without a `catalogue`, each policy and group is read from a quorum.
    async fn identity_from(
        &self,
        row: &KeyRow,
        ancestors: &[KeyRow],
        catalogue: Option<&Catalogue>,
    ) -> Result<Identity, StoreError> {
        let mut parent = None;
        for ancestor in ancestors.iter().rev() {
            parent = Some(Arc::new(self.identity_below(ancestor, parent, catalogue).await?));
        }
        self.identity_below(row, parent, catalogue).await
    }

    async fn identity_below(
        &self,
        row: &KeyRow,
        parent: Option<Arc<Identity>>,
        catalogue: Option<&Catalogue>,
    ) -> Result<Identity, StoreError> {
        let attachments = &row.attachments;
        let mut groups: Vec<String> = attachments.groups.iter().cloned().collect();
        let mut policies = if attachments.is_empty() {
            Vec::new()
        } else {
            self.read_policies(attachments.policies.clone(), &groups, catalogue).await?
        };
        for (name, text) in &attachments.inline {
            policies.push(self.attached(format!("the inline policy \"{name}\""), Some(text.as_bytes())));
        }
        let limit = attachments.limit.as_ref();
        let limit = limit.map(|text| self.attached(format!("the limit of {}", row.key.id), Some(text.as_bytes())));
        let inherits = attachments.inherits_from.is_some();
        let name = match parent.as_ref().filter(|_| inherits) {
            // On MinIO, a service account has the name and the groups of its user.
            Some(parent) => {
                groups.extend(parent.groups.iter().cloned());
                parent.name.clone()
            }
            // A name that the owner of a bucket has chosen must not select the prefix of another key.
            None if row.provenance.is_namespaced => String::new(),
            None => row.key.name.clone(),
        };
        Ok(Identity {
            id: row.key.id.clone(),
            name,
            is_role: row.role.is_some(),
            groups,
            policies,
            limit,
            parent,
            inherits,
            session: None,
        })
    }

    /// The policies of these groups, through the cache.
    #[boxed]
    pub(crate) async fn group_policies<'a>(
        self: &'a Arc<Self>,
        groups: &'a [String],
    ) -> Result<Vec<Attached>, StoreError> {
        let mut policies = Vec::new();
        let mut lookups = Vec::new();
        for name in groups {
            self.groups.prefetch(name);
        }
        for name in groups {
            match self.groups.get(name).await {
                Lookup::Fresh(cached) => policies.extend_from_slice(&cached),
                Lookup::NeedsRefresh(cached) => {
                    policies.extend_from_slice(&cached);
                    let this = Arc::clone(self);
                    let name = name.clone();
                    let refresh = async move { this.look_up_group(&name).await.map(drop) };
                    self.coordinator.spawn_refresh("group-renewal", refresh);
                }
                Lookup::Miss => lookups.push(self.look_up_group(name)),
            }
        }
        if !lookups.is_empty() {
            for found in try_join_all(lookups).await? {
                policies.extend_from_slice(&found);
            }
        }
        // The order must not depend on which groups were cached.
        policies.sort_by(|first, second| first.source.cmp(&second.source));
        Ok(policies)
    }

    pub(crate) fn evict_groups(&self) {
        self.groups.remove_where(|_| true);
    }

    #[boxed]
    async fn look_up_group(&self, name: &str) -> Result<Arc<[Attached]>, StoreError> {
        let groups = [name.to_owned()];
        let (policies, reading) = self.groups.read(self.read_policies(BTreeSet::new(), &groups, None)).await?;
        let policies: Arc<[Attached]> = policies.into();
        self.groups.insert(name.to_owned(), Arc::clone(&policies), reading);
        Ok(policies)
    }

    /// Reads the policies with these names, and those of these groups.
    #[boxed]
    async fn read_policies(
        &self,
        names: BTreeSet<String>,
        groups: &[String],
        catalogue: Option<&Catalogue>,
    ) -> Result<Vec<Attached>, StoreError> {
        let mut names = names;
        let mut policies = Vec::new();
        let mut origins = BTreeMap::new();
        let texts = self.read_entries(GROUPS, groups, catalogue).await?;
        for (name, text) in groups.iter().zip(texts) {
            match text.and_then(|text| serde_json::from_slice::<Group>(&text).ok()) {
                Some(group) => {
                    for policy in group.policies {
                        if names.insert(policy.clone()) {
                            origins.insert(policy, format!(" of the group \"{name}\""));
                        }
                    }
                }
                None => policies.push(self.attached(format!("the group \"{name}\""), None)),
            }
        }
        let names = Vec::from_iter(names);
        let texts = self.read_entries(POLICIES, &names, catalogue).await?;
        for (name, text) in names.iter().zip(texts) {
            let source = format!("the policy \"{name}\"{}", origins.remove(name).unwrap_or_default());
            policies.push(self.attached(source, text.as_ref().map(|text| &text[..])));
        }
        Ok(policies)
    }

    async fn read_entries(
        &self,
        kind: &str,
        names: &[String],
        catalogue: Option<&Catalogue>,
    ) -> Result<Vec<Option<Blob>>, StoreError> {
        if let Some(entries) = catalogue.and_then(|catalogue| catalogue.get(kind)) {
            return Ok(names.iter().map(|name| entries.get(name).cloned()).collect());
        }
        let mut texts = Vec::with_capacity(names.len());
        for chunk in names.chunks(CONCURRENT_READS) {
            let reads: Vec<_> = chunk.iter().map(|name| entries::get(&self.coordinator, kind, name)).collect();
            let found = try_join_all(reads).await?;
            texts.extend(found.into_iter().map(|entry| entry.map(|entry| entry.text)));
        }
        Ok(texts)
    }

    fn attached(&self, source: String, text: Option<&[u8]>) -> Attached {
        let policy = text.and_then(|text| self.parse(std::str::from_utf8(text).ok()?));
        Attached { source, policy }
    }

    fn parse(&self, text: &str) -> Option<Arc<IdentityPolicy>> {
        let parsed = || self.parsed.lock();
        if let Some(policy) = parsed().get(text).and_then(Weak::upgrade) {
            return Some(policy);
        }
        let policy = Arc::new(IdentityPolicy::parse(text).ok()?);
        let mut parsed = parsed();
        parsed.retain(|_, policy| policy.strong_count() > 0);
        parsed.insert(text.to_owned(), Arc::downgrade(&policy));
        Some(policy)
    }
}
