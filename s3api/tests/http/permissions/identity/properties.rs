//! Properties of the access decision that hold for all policies.

use std::sync::Arc;

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::{ProptestConfig, Strategy, any, prop_assert, prop_assert_eq, proptest};
use proptest::sample::{Index, select};
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};
use trellis_s3api::access::identity::{
    AdminAccess, Context, Identity, IdentityPolicy, Session, authorize_admin, from_minio,
};
use trellis_s3api::bucket::{Access, AccessKey, BucketCreation, BucketInfo, BucketName};
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::check::explain;
use trellis_s3api::store::{ObjectStore, Origin};
use trellis_s3api_testing::memory::MemoryStore;

use super::{attached, document, parsed, statement, when, with_policies};
use crate::common::{GUEST, KEY, SECRET};

/// Actions, each with a resource.
const REQUESTS: [(&str, &str); 9] = [
    ("GetObject", "bucket/a"),
    ("GetObject", "bucket/anna/b"),
    ("PutObject", "bucket/a"),
    ("DeleteObjectVersion", "bucket/anna/b"),
    ("AbortMultipartUpload", "bucket/a"),
    ("ListBucket", "bucket"),
    ("PutBucketPolicy", "bucket"),
    ("CreateBucket", "new"),
    ("ListAllMyBuckets", "*"),
];

/// A store with the bucket `bucket`, which belongs to [`KEY`].
pub(super) struct World {
    runtime: Runtime,
    store: MemoryStore,
    bucket: BucketInfo,
}

fn origin() -> Origin {
    Origin::new(AccessKey(KEY.to_owned()))
}

impl World {
    pub(super) fn new() -> World {
        let runtime = Builder::new_current_thread().build().unwrap();
        let store = MemoryStore::new().with_key(KEY, SECRET);
        store.add_key(GUEST, SECRET, BucketCreation::Denied);
        let name = BucketName::parse("bucket").unwrap();
        let bucket = runtime.block_on(store.create_bucket(&origin(), &name, None)).unwrap();
        World { runtime, store, bucket }
    }

    /// A world in which the guest has this grant, and the bucket's policy has these statements for everyone.
    pub(super) fn with_rules(grant: Access, mut statements: Vec<Value>) -> World {
        let world = World::new();
        let store = &world.store;
        let bucket = &world.bucket;
        store.grant(&bucket.name, &AccessKey(GUEST.to_owned()), grant).unwrap();
        for statement in &mut statements {
            statement["Principal"] = json!("*");
        }
        let policy = (!statements.is_empty()).then(|| document(&statements));
        let change = SettingsChange::from([(Setting::Policy, policy)]);
        world.runtime.block_on(store.change_settings(&origin(), bucket, change)).unwrap();
        world
    }

    pub(super) fn enable_versioning(&self) {
        let document = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        let change = SettingsChange::from([(Setting::Versioning, Some(document.to_owned()))]);
        self.runtime.block_on(self.store.change_settings(&origin(), &self.bucket, change)).unwrap();
    }

    pub(super) fn allows(&self, identity: &Identity, (action, resource): (&str, &str)) -> bool {
        let key = AccessKey(identity.id.clone());
        let context = Context::default();
        self.store.set_identity(&key, identity.clone());
        let explanation = self.runtime.block_on(explain(&self.store, &key, None, action, resource, &context));
        explanation.unwrap().is_allowed
    }
}

/// Statements with few distinct actions, resources and conditions, so that they often overlap.
fn statements(count: std::ops::Range<usize>) -> impl Strategy<Value = Vec<Value>> {
    let effect = select(vec!["Allow", "Allow", "Allow", "Deny"]);
    let scope = select(vec![
        ("*", "*"),
        ("*", "bucket bucket/*"),
        ("Get* List*", "*"),
        ("PutObject", "bucket/a*"),
        ("AbortMultipartUpload", "bucket/*"),
        ("*Object*", "bucket/${aws:username}/*"),
        ("CreateBucket PutBucketPolicy", "*"),
    ]);
    let condition = select(vec![
        json!({}),
        json!({}),
        json!({"StringEquals": {"aws:userid": GUEST}}),
        json!({"Null": {"aws:SourceIp": "false"}}),
    ]);
    let negated = select(vec!["", "", "", "Action", "Resource"]);
    let build = |(effect, (actions, resources), condition, negated): (&str, (&str, &str), Value, &str)| {
        let mut statement = when(statement(effect, actions, resources), condition);
        if let Some(items) = statement.as_object_mut().unwrap().remove(negated) {
            statement[format!("Not{negated}")] = items;
        }
        statement
    };
    vec((effect, scope, condition, negated).prop_map(build), count)
}

fn rules() -> impl Strategy<Value = (Access, Vec<Value>)> {
    (select(vec![Access::None, Access::Read, Access::ReadWrite]), statements(0..3))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn session_never_exceeds_its_parent_with_its_mapped_groups(
        (grant, bucket_policy) in rules(),
        key in select(vec![KEY, GUEST]),
        own in statements(0..3),
        mapped in statements(0..3),
        session_policy in option::of(statements(1..3)),
    ) {
        let world = World::with_rules(grant, bucket_policy);
        let session = with_policies(key, &own).with_session(Session {
            policy: session_policy.as_deref().map(parsed),
            groups: mapped.chunks(1).map(attached).collect(),
            ..Session::default()
        });
        let parent = with_policies(key, &[own.clone(), mapped].concat());
        let unrestricted = World::new();
        let alone = session_policy.map(|policy| with_policies(GUEST, &policy));
        for request in REQUESTS.into_iter().filter(|request| world.allows(&session, *request)) {
            prop_assert!(world.allows(&parent, request), "{request:?} exceeds the parent");
            // All sessions of a role share its buckets, so only its own policies can allow creating one.
            prop_assert!(request.0 != "CreateBucket" || world.allows(&with_policies(key, &own), request));
            if let Some(alone) = alone.as_ref().filter(|_| key == GUEST && request.0 != "AbortMultipartUpload") {
                prop_assert!(unrestricted.allows(alone, request), "{request:?} exceeds the session policy");
            }
        }
    }

    #[test]
    fn dependent_key_gains_nothing_that_is_denied_to_its_parent(
        parent_policies in statements(0..4),
        limit in option::of(statements(1..3)),
    ) {
        let world = World::with_rules(Access::None, Vec::new());
        let parent = Arc::new(with_policies(GUEST, &parent_policies));
        let heir = Identity {
            parent: Some(parent.clone()),
            inherits: true,
            limit: limit.as_deref().map(attached),
            ..with_policies(GUEST, &[])
        };
        let child = Identity { inherits: false, limit: None, ..heir.clone() };
        let with_grant = World::with_rules(Access::ReadWrite, Vec::new());
        for request in REQUESTS {
            let parent_is_allowed = world.allows(&parent, request);
            let heir_is_allowed = world.allows(&heir, request);
            prop_assert!(parent_is_allowed == heir_is_allowed || (limit.is_some() && parent_is_allowed), "{request:?}");
            prop_assert!(!with_grant.allows(&child, request) || with_grant.allows(&parent, request), "{request:?}");
            prop_assert!(!world.allows(&child, request) || request.0 == "ListAllMyBuckets", "{request:?}");
        }
    }

    /// A new key has no policies and outlasts a session, and the admin API can create one.
    #[test]
    fn only_a_caller_that_lacks_nothing_can_change_anything_in_the_admin_api(
        own in statements(0..3),
        session in option::of((statements(0..2), option::of(statements(1..2)))),
        is_role in any::<bool>(),
        is_operator in any::<bool>(),
    ) {
        let mut identity = Identity { is_role, ..with_policies(KEY, &own) };
        identity.session = session.map(|(mapped, policy)| Session {
            policy: policy.as_deref().map(parsed),
            groups: mapped.chunks(1).map(attached).collect(),
            ..Session::default()
        });
        prop_assert_eq!(authorize_admin(Some(&identity), AdminAccess::OwnIdentity, is_operator), Ok(()));
        if authorize_admin(Some(&identity), AdminAccess::Change, is_operator).is_ok() {
            let world = World::new();
            prop_assert!(REQUESTS.into_iter().all(|request| world.allows(&identity, request)));
            prop_assert!(identity.session.is_none_or(|session| is_role && is_operator && session.policy.is_none()));
        }
    }

    #[test]
    fn no_edit_of_a_policy_makes_a_parser_panic(
        policy in statements(1..3),
        edits in vec((any::<Index>(), select(b"\"*?$/:,{}[]\\ \0\xc3\xffa".to_vec())), 1..4),
    ) {
        let mut bytes = document(&policy).into_bytes();
        for (position, byte) in edits {
            *position.get_mut(&mut bytes) = byte;
        }
        if let Ok(text) = String::from_utf8(bytes) {
            let _ = (IdentityPolicy::parse(&text), from_minio(&text));
        }
    }
}
