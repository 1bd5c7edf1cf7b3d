//! Tests of planning, which execute the plans on an in-memory cluster state.

use std::collections::BTreeMap;

use trellis_admin::layout::{
    Change, ChangeRequest, LayoutReport, LayoutState, Placement, Role, RoleReport, StagedReport,
};
use trellis_admin::{BucketSummary, BucketVersioning, RightSummary, Route, VersioningStatus, routes};
use trellis_config::Redundancy;
use trellis_s3api::settings::exposure::PublicThrough;
use trellis_store::{KeySummary, RightChange};

use super::edit::Edit;
use super::inputs::Inputs;
use super::plan::{CurrentState, PlanError};
use crate::declared::DeclaredState;

const FILE: &str = r#"
[[key]]
name = "backups"
operator = true

[[key]]
name = "gallery"
create_buckets = false

[[bucket]]
name = "photos"
owner = "backups"
write = ["gallery"]
read = []
public = true
quota = { bytes = "500GB" }
aliases = ["www.example.org"]

[layout]
replication_factor = 3

[[node]]
name = "0123"
zone = "home"
capacity = "2TB"
"#;

fn parse(text: &str) -> DeclaredState {
    toml::from_str(text).unwrap()
}

fn plan(declared: &DeclaredState, current: &CurrentState) -> Result<Vec<Edit>, PlanError> {
    super::plan::plan(declared, &Inputs::default(), current)
}

/// An empty cluster of one node.
fn empty_cluster() -> CurrentState {
    let role = RoleReport {
        id: "0123456789".to_owned(),
        zone: "attic".to_owned(),
        role: Role::Storage { capacity_bytes: 1_000_000 },
        tags: Vec::new(),
        partitions: 3,
        shares_synced: 6,
        shares: 6,
        is_connected: true,
    };
    let node = serde_json::json!({
        "id": role.id, "role": "storage", "no_role": null, "zone": role.zone, "capacity_bytes": 1_000_000, "tags": [],
        "host": "attic-pc", "address": null, "state": "this-node", "round_trip_ms": null, "last_heard_ms": null,
        "connections_lost": 0, "problem": null, "name": role.zone,
    });
    let layout = LayoutReport {
        coding: Default::default(),
        version: 1,
        hash: String::new(),
        epoch: 0,
        state: LayoutState::Settled,
        active: vec![1],
        replication_factor: 1,
        desired_replication_factor: 1,
        tolerance: Default::default(),
        zone_redundancy: Redundancy::default(),
        partitions: 3,
        partition_bytes: 1,
        usable_bytes: 1,
        placement: Placement::Proven,
        shares_synced: 6,
        shares: 6,
        roles: vec![role],
        nodes: vec![serde_json::from_value(node).unwrap()],
        staged: StagedReport::default(),
        moving: Vec::new(),
    };
    CurrentState {
        federation: Default::default(),
        policies: Default::default(),
        key_state: Default::default(),
        labels: Default::default(),
        keys: Vec::new(),
        role_ids: Default::default(),
        buckets: Vec::new(),
        coded_buckets: Default::default(),
        layout,
        exposure: BTreeMap::new(),
        blocks: BTreeMap::new(),
        versioning: BTreeMap::new(),
        documents: BTreeMap::new(),
        imports: BTreeMap::new(),
    }
}

fn id(current: &CurrentState, id_or_name: &str) -> String {
    let key = current.keys.iter().find(|key| key.id == id_or_name || key.name == id_or_name);
    key.map_or_else(|| id_or_name.to_owned(), |key| key.id.clone())
}

fn bucket<'c>(current: &'c mut CurrentState, name: &str) -> &'c mut BucketSummary {
    current.buckets.iter_mut().find(|bucket| bucket.name == name).unwrap()
}

/// Simulates the effect of a step in the admin API.
fn execute(current: &mut CurrentState, step: Edit) {
    if let Edit::CreateKey(new) = step {
        current.keys.push(KeySummary {
            id: format!("TK{}", current.keys.len()),
            name: new.name,
            creates_buckets: new.creates_buckets,
            operator: new.operator,
            ..KeySummary::default()
        });
    } else if let (Edit::Call(call), Some(permissions)) = (&step, step.body::<routes::SetKeyRights<'_>>()) {
        let is_target = |key: &&mut KeySummary| routes::SetKeyRights { key: &key.id }.path() == call.request.path;
        let key = current.keys.iter_mut().find(is_target).unwrap();
        key.creates_buckets = permissions.creates_buckets.unwrap_or(key.creates_buckets);
        key.operator = permissions.operator.unwrap_or(key.operator);
    } else if let Some(new) = step.body::<routes::CreateBucket>() {
        let owner = id(current, &new.owner);
        current.buckets.push(BucketSummary { owner, id: new.name.clone(), name: new.name, ..BucketSummary::default() });
    } else if let Some((name, permission)) = step.bucket_and_body::<routes::SetBucketRights<'_>>() {
        let key = id(current, &permission.key);
        change_permission(bucket(current, name), key, permission.change);
    } else if let Some((name, quota)) = step.bucket_and_body::<routes::SetQuota<'_>>() {
        bucket(current, name).quota = quota;
    } else if let Some((name, new)) = step.bucket_and_body::<routes::AddAlias<'_>>() {
        bucket(current, name).aliases.push(new.alias);
    } else if let Some((name, new)) = step.bucket_and_body::<routes::SetVersioning<'_>>() {
        current.versioning.entry(name.clone()).or_default().versioning = Some(new.versioning);
    } else if let Some((name, lock)) = step.bucket_and_body::<routes::SetObjectLock<'_>>() {
        let state = BucketVersioning { versioning: Some(VersioningStatus::Enabled), object_lock: Some(lock) };
        current.versioning.insert(name.clone(), state);
    } else if let Edit::Stage(ChangeRequest::Replicas(Change::Config { replication_factor, .. })) = step {
        current.layout.replication_factor = replication_factor.unwrap();
    } else if let Edit::Stage(ChangeRequest::Replicas(Change::Assign { node, zone, role, .. })) = step {
        let current_role = current.layout.roles.iter_mut().find(|current_role| current_role.id == node).unwrap();
        current_role.zone = zone.unwrap_or(current_role.zone.clone());
        current_role.role = role.unwrap_or(current_role.role);
    } else {
        panic!("{step:?} is not planned in these tests");
    }
}

fn change_permission(bucket: &mut BucketSummary, key: String, change: RightChange) {
    if key == "*" {
        bucket.is_public = change == RightChange::AllowRead;
        bucket.public_through = Vec::from_iter(bucket.is_public.then_some(PublicThrough::Permission));
        return;
    }
    let previous = bucket.rights.iter().position(|permission| permission.key == key);
    let previous = previous.map(|index| bucket.rights.remove(index));
    let writes = match change {
        RightChange::DenyAll => return,
        RightChange::Own => {
            let key = std::mem::replace(&mut bucket.owner, key);
            return bucket.rights.push(permission_of(key, true));
        }
        RightChange::AllowRead => previous.is_some_and(|previous| previous.writes),
        RightChange::AllowWrite => true,
        RightChange::DenyWrite => false,
    };
    bucket.rights.push(permission_of(key, writes));
}

fn permission_of(key: String, writes: bool) -> RightSummary {
    let name = String::new();
    RightSummary { key, name, writes, deleted: false }
}

/// Plans and executes a file, checks that a second run changes nothing, and returns the diff.
fn apply(text: &str, current: &mut CurrentState) -> Vec<String> {
    let steps = plan(&parse(text), current).unwrap();
    let diff = steps.iter().map(ToString::to_string).collect();
    steps.into_iter().for_each(|step| execute(current, step));
    assert_eq!(plan(&parse(text), current), Ok(Vec::new()), "the second run has nothing to do");
    diff
}

#[test]
fn missing_resources_are_created_and_a_second_run_changes_nothing() {
    let mut current = empty_cluster();
    let diff = apply(FILE, &mut current);
    let expected = [
        "+ key backups",
        "+ key gallery",
        "+ bucket photos, owned by backups",
        "+ bucket photos: gallery can read and write",
        "~ bucket photos: quota 500GB",
        "+ bucket photos: alias www.example.org",
        "+ bucket photos: everyone can read",
        "~ layout, 3 replicas",
        "~ node 0123456789, zone home, capacity 2TB",
    ];
    assert_eq!(diff, expected);
}

#[test]
fn settings_that_the_file_omits_are_unchanged() {
    let mut current = empty_cluster();
    apply(FILE, &mut current);
    let other = "[[bucket]]\nname = \"photos\"\nowner = \"gallery\"\n";
    assert_eq!(apply(other, &mut current), ["~ bucket photos: TK1 becomes the owner"]);
    assert_eq!(current.buckets[0].quota.bytes, Some(500_000_000_000));
    assert!(current.buckets[0].is_public && current.buckets[0].rights == [permission_of("TK0".to_owned(), true)]);
    let readers = format!("{other}read = [\"TK0\"]\nwrite = []\npublic = false\n");
    let diff = apply(&readers, &mut current);
    assert_eq!(diff, ["- bucket photos: TK0 can only read", "- bucket photos: everyone loses access"]);
    let private = format!("{other}read = []\nquota = {{}}\n");
    assert_eq!(
        apply(&private, &mut current),
        ["- bucket photos: TK0 loses access", "~ bucket photos: quota unlimited"]
    );
}

#[test]
fn unknown_and_ambiguous_names_are_rejected() {
    let mut current = empty_cluster();
    let plan_error = |text: &str, current: &CurrentState| plan(&parse(text), current).unwrap_err();
    let bucket = "[[bucket]]\nname = \"photos\"\nowner = \"anna\"\n";
    assert!(matches!(plan_error(bucket, &current), PlanError::NoKey { .. }));
    let key = "[[key]]\nname = \"anna\"\n";
    assert!(matches!(plan_error(&key.repeat(2), &current), PlanError::Duplicate(_)));
    apply(key, &mut current);
    let same_name = current.keys[0].clone();
    current.keys.push(KeySummary { id: "TWIN".to_owned(), ..same_name });
    assert_eq!(plan_error(bucket, &current), PlanError::SeveralKeys("anna".to_owned()));
    assert_eq!(plan_error("[[node]]\nname = \"cellar\"\n", &current), PlanError::NoNode("cellar".to_owned()));
    assert_eq!(plan(&parse("[[node]]\nname = \"attic-pc\"\n"), &current), Ok(Vec::new()));
    assert!(toml::from_str::<DeclaredState>("[[bucket]]\nname = \"a\"\nowner = \"b\"\nquota = 1\n").is_err());
}

#[test]
fn file_is_read_however_it_was_saved() {
    let with_bom = format!("\u{feff}{FILE}");
    for saved in [
        with_bom.clone().into_bytes(),
        with_bom.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        FILE.replace('\n', "\r\n").into_bytes(),
        FILE.replace("\"2TB\"", "2_000_000_000_000").into_bytes(),
    ] {
        assert_eq!(DeclaredState::parse(&saved), Ok(parse(FILE)));
    }
    for (saved, cause) in [
        (FILE.chars().flat_map(|character| [character, '\0']).collect(), "as UTF-8"),
        (FILE.replacen("= ", "=\u{a0}", 1), "U+00A0"),
        (FILE.replace("\"home\"", "“home”"), "typographic"),
        (FILE.replace("\"2TB\"", "2"), "such as 2TB"),
    ] {
        let error = DeclaredState::parse(saved.as_bytes()).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn plan_rejects_names_that_the_admin_api_would_reject() {
    let mut current = empty_cluster();
    apply(FILE, &mut current);
    let bucket = |name: &str, aliases: &str| {
        format!("[[bucket]]\nname = {name:?}\nowner = \"backups\"\naliases = [{aliases}]\n")
    };
    for (text, cause) in [
        (bucket("Photos", ""), "not a valid bucket name"),
        (bucket("other", "\"https://example.org\""), "not a valid bucket name"),
        (bucket("other", "\"photos\""), "already a name of bucket photos"),
        (bucket("www.example.org", ""), "already a name of bucket photos"),
        (bucket("one", "\"shared\"") + &bucket("two", "\"shared\""), "already a name of bucket one"),
        (bucket("other", "\"other\""), "twice"),
        (format!("[[key]]\nname = \"{}\"", "x".repeat(257)), "256 bytes"),
        ("[[node]]\nname = \"0123\"\n[[node]]\nname = \"attic-pc\"".to_owned(), "twice"),
    ] {
        let error = plan(&parse(&text), &current).unwrap_err().to_string();
        assert!(error.contains(cause), "{text}: {error}");
    }
}

#[test]
fn key_that_a_bucket_owner_created_is_not_adopted() {
    let mut current = empty_cluster();
    apply(FILE, &mut current);
    current.keys.push(KeySummary {
        id: "CHILD".to_owned(),
        name: "admin".to_owned(),
        bucket_id: Some("photos".to_owned()),
        qualified_name: Some("photos/admin".to_owned()),
        parent: Some("TK0".to_owned()),
        ..KeySummary::default()
    });
    let reader =
        |bucket: &str, key: &str| format!("[[bucket]]\nname = {bucket:?}\nowner = \"backups\"\nread = [{key:?}]\n");
    let planned = |text: &str| plan(&parse(text), &current).map(|steps| steps[0].to_string());
    assert_eq!(planned("[[key]]\nname = \"admin\"\noperator = true\n").unwrap(), "+ key admin");
    assert_eq!(planned(&reader("photos", "admin")).unwrap(), "+ bucket photos: CHILD can read");
    assert!(matches!(planned(&reader("other", "admin")), Err(PlanError::NoKey { .. })));
    assert!(matches!(planned(&reader("other", "photos/admin")), Err(PlanError::Rejected(_))));
}

#[test]
fn public_bucket_gets_the_permission_even_if_it_has_a_public_policy() {
    let mut current = empty_cluster();
    apply(FILE, &mut current);
    current.buckets[0].public_through = vec![PublicThrough::Policy];
    assert_eq!(apply(FILE, &mut current).len(), 1);
    current.buckets[0].blocks_public_access = true;
    assert!(matches!(plan(&parse(FILE), &current), Err(PlanError::Rejected(_))));
}

fn photos_with(settings: &str) -> String {
    format!("[[key]]\nname = 'anna'\n[[bucket]]\nname = 'photos'\nowner = 'anna'\n{settings}")
}

#[test]
fn versioning_and_object_lock_follow_the_file() {
    let mut current = empty_cluster();
    let created = apply(&photos_with("versioning = false\nobject_lock = false"), &mut current);
    assert_eq!(created, ["+ key anna", "+ bucket photos, owned by anna"]);
    for (settings, change) in [
        ("versioning = true", "~ bucket photos: versioning enabled"),
        ("versioning = false", "~ bucket photos: versioning suspended"),
        (
            "versioning = true\nobject_lock = true\ndefault_retention = { mode = 'governance', days = 30 }",
            "+ bucket photos: Object Lock and versioning (permanent), default retention 30 days in governance mode",
        ),
        ("object_lock = true", ""),
        (
            "default_retention = { mode = 'COMPLIANCE', years = 1 }",
            "~ bucket photos: default retention 1 year in compliance mode",
        ),
        ("default_retention = {}", "~ bucket photos: no default retention"),
    ] {
        assert_eq!(apply(&photos_with(settings), &mut current).join("\n"), change);
    }
}

#[test]
fn impossible_versioning_settings_are_rejected_before_any_change() {
    let unlocked = empty_cluster();
    let mut locked = empty_cluster();
    apply(&photos_with("object_lock = true"), &mut locked);
    for (current, settings, problem) in [
        (&locked, "object_lock = false", "cannot be disabled"),
        (&locked, "versioning = false", "requires versioning"),
        (&unlocked, "object_lock = true\nversioning = false", "requires versioning"),
        (&unlocked, "default_retention = { mode = 'governance', days = 1 }", "add `object_lock = true`"),
        (&locked, "default_retention = { days = 1 }", "needs `mode"),
        (&locked, "default_retention = { mode = 'governance' }", "1 to 36500 days"),
        (&locked, "default_retention = { mode = 'governance', years = 101 }", "1 to 100 years"),
        (&locked, "default_retention = { mode = 'governance', days = 1, years = 1 }", "either"),
    ] {
        let error = plan(&parse(&photos_with(settings)), current).unwrap_err().to_string();
        assert!(error.contains(problem) && error.contains("photos"), "{settings}: {error}");
    }
}

#[test]
fn inline_secret_is_rejected_without_being_quoted() {
    let error = DeclaredState::parse(b"[[key]]\nname = 'app'\nsecret = 'hidden'\n").unwrap_err();
    assert!(error.contains("secret_file") && !error.contains("hidden"), "{error}");
}

#[test]
fn bucket_becomes_coded_after_the_layout_and_returns_to_copies_before_it() {
    let mut current = empty_cluster();
    let bucket = "[[key]]\nname = 'k'\n[[bucket]]\nname = 'photos'\nowner = 'k'\n";
    apply(bucket, &mut current);
    let diff = |settings: &str, current: &CurrentState| match plan(&parse(&format!("{bucket}{settings}")), current) {
        Ok(steps) => steps.iter().map(|step| format!("{step};")).collect(),
        Err(error) => error.to_string(),
    };
    assert!(diff("redundancy = 'coded'", &current).contains("has no erasure code"));
    let coded = "redundancy = 'coded'\n[layout]\nerasure_code = '2+1'";
    assert_eq!(diff(coded, &current), "~ layout, erasure code 2+1;~ bucket photos: redundancy coded;");
    current.layout.coding.erasure_code = "2+1".parse().ok();
    current.coded_buckets.insert("photos".to_owned());
    assert_eq!(diff(&format!("{coded}\nallow_zone_loss = true"), &current), "");
    assert_eq!(
        diff("redundancy = 'copies'\n[layout]\nerasure_code = 'none'", &current),
        "~ bucket photos: redundancy copies;~ layout, erasure code none;"
    );
}
