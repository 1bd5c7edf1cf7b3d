//! Every S3 operation, IAM action and admin route, for every kind of caller. The test fails if one is missing from its
//! tables.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use trellis_identity::testing::iam_actions;
use trellis_s3api::front::{Operation, Scope, Support, TABLE};

use super::Node;
use super::client::{Caller, Response, base64, sha256};
use Role::{AllToken, Anonymous, BucketsToken, Child, NewUser, Operator, OtherKey, Owner, ReadToken, Reader, Writer};

/// A caller, in relation to the private bucket `photos`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Anonymous,
    /// A user from CreateUser, whose only policy allows `iam:*` and `admin:*`.
    NewUser,
    /// The owner of another bucket.
    OtherKey,
    /// A key with read permission that may not create buckets.
    Reader,
    /// A key with write permission that may not create buckets.
    Writer,
    /// A key with write permission that the owner created.
    Child,
    Owner,
    /// An operator's key without a permission for the bucket.
    Operator,
    ReadToken,
    BucketsToken,
    AllToken,
}

/// The roles that may send these requests. All other roles must be denied.
pub(super) type Rule = (&'static [Role], &'static [&'static str]);

#[rustfmt::skip]
pub(super) const S3_OPERATIONS: &[Rule] = &[
    (&[NewUser, OtherKey, Reader, Writer, Child, Owner, Operator], &[
        "ListBuckets",
    ]),
    (&[OtherKey, Owner, Operator], &[
        "CreateBucket",
    ]),
    (&[Reader, Writer, Child, Owner], &[
        "GetBucketAbac", "GetBucketAccelerateConfiguration", "GetBucketAcl", "GetBucketAnalyticsConfiguration",
        "ListBucketAnalyticsConfigurations", "GetBucketCors", "GetBucketEncryption",
        "GetBucketIntelligentTieringConfiguration", "ListBucketIntelligentTieringConfigurations",
        "GetBucketInventoryConfiguration", "ListBucketInventoryConfigurations", "GetBucketLifecycleConfiguration",
        "GetBucketLocation", "GetBucketLogging", "GetBucketMetadataConfiguration", "GetBucketMetricsConfiguration",
        "ListBucketMetricsConfigurations", "GetBucketNotificationConfiguration", "GetBucketOwnershipControls",
        "GetBucketPolicy", "GetBucketPolicyStatus", "GetBucketReplication", "GetBucketRequestPayment",
        "GetBucketTagging", "GetBucketVersioning", "GetBucketWebsite", "GetObjectLockConfiguration",
        "GetPublicAccessBlock", "ListObjectVersions", "ListMultipartUploads", "ListObjectsV2", "ListObjects",
        "HeadBucket", "GetObjectAcl", "GetObjectAnnotation", "ListObjectAnnotations", "GetObjectAttributes",
        "GetObjectLegalHold", "GetObjectRetention", "GetObjectTagging", "ListParts", "GetObject", "HeadObject",
    ]),
    (&[Writer, Child, Owner], &[
        "DeleteObjects", "PostObject", "PutObjectAcl", "PutObjectAnnotation", "PutObjectTagging", "UploadPartCopy",
        "UploadPart", "CopyObject", "PutObject", "AbortMultipartUpload", "DeleteObjectAnnotation",
        "DeleteObjectTagging", "DeleteObject", "CreateMultipartUpload", "CompleteMultipartUpload",
        "PutObjectLegalHold", "PutObjectRetention",
    ]),
    (&[Owner], &[
        "PutBucketAccelerateConfiguration", "PutBucketAcl", "PutBucketCors", "PutBucketEncryption",
        "PutBucketLifecycleConfiguration", "PutBucketLogging", "PutBucketNotificationConfiguration",
        "PutBucketOwnershipControls", "PutBucketPolicy", "PutBucketRequestPayment", "PutBucketTagging",
        "PutBucketVersioning", "PutBucketWebsite", "PutPublicAccessBlock", "DeleteBucketAnalyticsConfiguration",
        "DeleteBucketCors", "DeleteBucketEncryption", "DeleteBucketIntelligentTieringConfiguration",
        "DeleteBucketInventoryConfiguration", "DeleteBucketLifecycle", "DeleteBucketMetricsConfiguration",
        "DeleteBucketOwnershipControls", "DeleteBucketPolicy", "DeleteBucketReplication", "DeleteBucketTagging",
        "DeleteBucketWebsite", "DeletePublicAccessBlock", "DeleteBucket", "PutObjectLockConfiguration",
    ]),
    // Not implemented.
    (&[], &[
        "GetBucketMetadataTableConfiguration", "CreateSession", "PutBucketAbac", "PutBucketAnalyticsConfiguration",
        "PutBucketIntelligentTieringConfiguration", "PutBucketInventoryConfiguration",
        "PutBucketMetricsConfiguration", "PutBucketReplication",
        "UpdateBucketMetadataAnnotationTableConfiguration", "UpdateBucketMetadataInventoryTableConfiguration",
        "UpdateBucketMetadataJournalTableConfiguration", "DeleteBucketMetadataConfiguration",
        "DeleteBucketMetadataTableConfiguration", "CreateBucketMetadataConfiguration",
        "CreateBucketMetadataTableConfiguration", "GetObjectTorrent", "GetPart",
        "GetBucketDefaultStorageClass", "PutBucketDefaultStorageClass",
        "RenameObject", "UpdateObjectEncryption", "RestoreObject", "SelectObjectContent",
    ]),
];

/// The IAM actions that change nothing. Only operators may call them.
#[rustfmt::skip]
pub(super) const IAM_READS: &[&str] = &[
    "GetGroup", "GetOpenIDConnectProvider", "GetPolicy", "GetPolicyVersion", "GetRole", "GetRolePolicy", "GetUser",
    "GetUserPolicy", "ListAccessKeys", "ListAttachedGroupPolicies", "ListAttachedRolePolicies",
    "ListAttachedUserPolicies", "ListEntitiesForPolicy", "ListGroups", "ListGroupsForUser",
    "ListInstanceProfilesForRole", "ListMFADevices", "ListOpenIDConnectProviders", "ListOpenIDConnectProviderTags",
    "ListPolicies", "ListPolicyTags", "ListPolicyVersions", "ListRolePolicies", "ListRoles", "ListRoleTags",
    "ListServiceSpecificCredentials", "ListSigningCertificates", "ListSSHPublicKeys", "ListUserPolicies", "ListUsers",
    "ListUserTags", "ListVirtualMFADevices",
];

/// The other IAM actions. Only operators may call them.
#[rustfmt::skip]
pub(super) const IAM_CHANGES: &[&str] = &[
    "AddClientIDToOpenIDConnectProvider", "AddUserToGroup", "AttachGroupPolicy", "AttachRolePolicy",
    "AttachUserPolicy", "CreateAccessKey", "CreateGroup", "CreateOpenIDConnectProvider", "CreatePolicy",
    "CreatePolicyVersion", "CreateRole", "CreateUser", "DeleteAccessKey", "DeleteGroup", "DeleteLoginProfile",
    "DeleteOpenIDConnectProvider", "DeletePolicy", "DeleteRole", "DeleteRolePolicy", "DeleteUser", "DeleteUserPolicy",
    "DetachGroupPolicy", "DetachRolePolicy", "DetachUserPolicy", "PutRolePolicy", "PutUserPolicy",
    "RemoveClientIDFromOpenIDConnectProvider", "RemoveUserFromGroup", "TagOpenIDConnectProvider", "TagPolicy",
    "TagRole", "TagUser", "UntagOpenIDConnectProvider", "UntagPolicy", "UntagRole", "UntagUser", "UpdateAccessKey",
    "UpdateAssumeRolePolicy", "UpdateOpenIDConnectProviderThumbprint", "UpdateRole", "UpdateRoleDescription",
];

const IAM_ACTIONS: &[Rule] = &[(&[Operator], IAM_READS), (&[Operator], IAM_CHANGES)];

#[rustfmt::skip]
pub(super) const ADMIN_ROUTES: &[Rule] = &[
    (&[Anonymous, NewUser, OtherKey, Reader, Writer, Child, Owner, Operator, ReadToken, BucketsToken, AllToken], &[
        "GET /v1/openapi.json",
        "GET /v1/sign-in",
        "GET /v1/sign-in/{provider}",
        "POST /v1/sign-in",
    ]),
    // These routes show an access key only its own identity and its own buckets.
    (&[NewUser, OtherKey, Reader, Writer, Child, Owner, Operator, ReadToken, BucketsToken, AllToken], &[
        "GET /v1/me",
        "GET /v1/buckets",
    ]),
    (&[Owner, Operator, ReadToken, BucketsToken, AllToken], &[
        "GET /v1/buckets/{bucket}",
        "GET /v1/buckets/{bucket}/configuration",
        "GET /v1/buckets/{bucket}/exposure",
    ]),
    (&[Owner, Operator, BucketsToken, AllToken], &[
        "POST /v1/buckets/{bucket}/rights",
        "POST /v1/buckets/{bucket}/keys",
        "DELETE /v1/buckets/{bucket}/keys/{key}",
        "POST /v1/buckets/{bucket}/keys/{key}/disable",
        "POST /v1/buckets/{bucket}/keys/{key}/enable",
        "POST /v1/buckets/{bucket}/public-access-block",
        "DELETE /v1/buckets/{bucket}/public-access-block",
        "POST /v1/buckets/{bucket}/public-access-block/settings",
        "POST /v1/buckets/{bucket}/consistency",
        "POST /v1/buckets/{bucket}/versioning",
        "POST /v1/buckets/{bucket}/object-lock",
        "POST /v1/buckets/{bucket}/restore",
    ]),
    (&[Operator, BucketsToken, AllToken], &[
        "POST /v1/buckets",
        "DELETE /v1/buckets/{bucket}",
        "POST /v1/buckets/{bucket}/quota",
        "POST /v1/buckets/{bucket}/documents",
        "POST /v1/buckets/{bucket}/confirm-lifecycle",
        "POST /v1/buckets/{bucket}/search",
        "POST /v1/buckets/{bucket}/aliases",
        "DELETE /v1/buckets/{bucket}/aliases/{alias}",
    ]),
    (&[Operator, ReadToken, BucketsToken, AllToken], &[
        "GET /v1/buckets/{bucket}/access",
        "GET /v1/buckets/{bucket}/access/objects",
        "GET /v1/buckets/{bucket}/shards",
        "GET /v1/buckets/{bucket}/documents",
        "GET /v1/keys",
        "GET /v1/keys/{key}",
        "GET /v1/keys/{key}/policies",
        "GET /v1/policies",
        "GET /v1/policies/{policy}",
        "GET /v1/groups",
        "GET /v1/groups/{group}",
        "GET /v1/permissions",
        "GET /v1/roles",
        "GET /v1/roles/{role}",
        "GET /v1/providers",
        "GET /v1/providers/{provider}",
        "GET /v1/tokens",
        "GET /v1/secrets",
        "GET /v1/cluster-secret",
        "GET /v1/status",
        "GET /v1/status/brief",
        "GET /v1/traffic",
        "GET /v1/bandwidth",
        "GET /v1/backups",
        "GET /v1/notifications",
        "GET /v1/export/keys",
        "GET /v1/export/labels",
        "GET /v1/workers",
        "GET /v1/workers/all",
        "GET /v1/webhooks",
        "GET /v1/webhooks/{webhook}/buckets/{bucket}/events",
        "GET /v1/lost",
        "GET /v1/listeners",
        "GET /v1/endpoints",
        "GET /v1/nodes",
        "GET /v1/layout",
        "GET /v1/layout/history",
        "GET /v1/layout/join",
        "GET /v1/layout/preview",
    ]),
    (&[], &[
        "POST /v1/cluster-secret/export",
        "POST /v1/export/secrets",
        "POST /v1/keys/{key}/name",
        "POST /v1/repair/import-block",
    ]),
    (&[Operator, AllToken], &[
        "POST /v1/buckets/{bucket}/purge",
        "POST /v1/buckets/{bucket}/delete-items",
        "POST /v1/buckets/{bucket}/shards/split",
        "POST /v1/buckets/{bucket}/shards/merge",
        "POST /v1/buckets/{bucket}/redundancy",
        "POST /v1/buckets/{bucket}/redundancy/preview",
        "POST /v1/keys",
        "POST /v1/keys/import",
        "POST /v1/keys/import/check",
        "POST /v1/keys/import/bucket",
        "POST /v1/keys/import/role",
        "POST /v1/keys/{key}/expiry",
        "POST /v1/keys/{key}/import-secret",
        "DELETE /v1/keys/{key}",
        "POST /v1/keys/{key}/secret",
        "DELETE /v1/keys/{key}/secret",
        "POST /v1/keys/{key}/labels",
        "POST /v1/keys/{key}/rights",
        "POST /v1/keys/{key}/end",
        "POST /v1/keys/{key}/rate",
        "POST /v1/keys/{key}/detach",
        "POST /v1/keys/{key}/disable",
        "POST /v1/keys/{key}/enable",
        "POST /v1/keys/{key}/policies",
        "POST /v1/keys/{key}/check",
        "POST /v1/policies/{policy}",
        "POST /v1/policies/{policy}/labels",
        "DELETE /v1/policies/{policy}",
        "POST /v1/groups/{group}",
        "DELETE /v1/groups/{group}",
        "POST /v1/roles",
        "POST /v1/roles/{role}",
        "POST /v1/roles/{role}/revoke",
        "DELETE /v1/roles/{role}",
        "POST /v1/providers",
        "POST /v1/providers/{provider}",
        "POST /v1/providers/{provider}/check",
        "POST /v1/providers/{provider}/test",
        "POST /v1/providers/{provider}/labels",
        "DELETE /v1/providers/{provider}",
        "POST /v1/tokens",
        "DELETE /v1/tokens/{token}",
        "POST /v1/secrets",
        "DELETE /v1/secrets/{secret}",
        "POST /v1/secrets/{secret}/rotate",
        "POST /v1/nodes",
        "POST /v1/nodes/forget",
        "POST /v1/cluster-secret/preview",
        "POST /v1/cluster-secret/rotate",
        "POST /v1/clock/confirm",
        "POST /v1/bandwidth",
        "POST /v1/quantities",
        "POST /v1/backups/{backup}/start",
        "POST /v1/backups/{backup}/complete",
        "POST /v1/backups/{backup}/maintenance",
        "DELETE /v1/backups/{backup}",
        "POST /v1/notifications/{destination}",
        "POST /v1/notifications/{destination}/test",
        "DELETE /v1/notifications/{destination}",
        "POST /v1/invitations",
        "POST /v1/layout/staged",
        "DELETE /v1/layout/staged",
        "POST /v1/layout/check",
        "POST /v1/layout/apply",
        "POST /v1/layout/join",
        "POST /v1/layout/adopt",
        "POST /v1/layout/force/preview",
        "POST /v1/layout/force",
        "POST /v1/layout/healing",
        "POST /v1/layout/hold",
        "POST /v1/repair/compare",
        "POST /v1/repair/discard",
        "POST /v1/repair/free-retained",
        "POST /v1/repair/reconcile",
        "POST /v1/repair/scrub",
        "DELETE /v1/webhooks/{webhook}/buckets/{bucket}/events",
        "DELETE /v1/webhooks/{webhook}/buckets/{bucket}/events/{id}",
    ]),
];

#[test]
fn each_role_can_use_exactly_its_operations_and_routes() {
    let node = Node::start();
    let callers = callers(&node);
    let routes = routes(&node);
    assert_lists_exactly(S3_OPERATIONS, TABLE.iter().map(|operation| operation.name));
    assert_lists_exactly(IAM_ACTIONS, iam_actions());
    assert_lists_exactly(ADMIN_ROUTES, routes.iter().map(String::as_str));

    // This object keeps DeleteBucket from succeeding, and is the source of copies.
    node.as_owner("PUT /photos/source", &[], "content");
    let mut mismatches = Vec::new();
    let mut check = |name: &str, role: Role, is_expected: bool, Response { status, body, .. }: Response| {
        if !is_expected {
            mismatches.push(format!("{name} as {role:?}: {status} {body}"));
        }
    };
    for action in iam_actions() {
        // Only a signature selects the service IAM.
        for (role, caller) in callers.iter().filter(|(_, caller)| matches!(caller, Caller::Key { .. })) {
            let response = send_iam_action(&node, action, caller);
            let is_expected = is_denied(&response) != allows(IAM_ACTIONS, action, *role) && response.status != 500;
            check(action, *role, is_expected, response);
        }
    }
    for operation in TABLE {
        for (role, caller) in callers.iter().filter(|(_, caller)| !matches!(caller, Caller::Token(_))) {
            let response = send_operation(&node, operation, caller);
            let is_expected = match allows(S3_OPERATIONS, operation.name, *role) {
                true => !is_denied(&response) && response.status != 500,
                false if operation.support == Support::Refused && *role != Anonymous => response.status == 501,
                false => is_denied(&response),
            };
            check(operation.name, *role, is_expected, response);
        }
    }
    for route in &routes {
        for (role, caller) in &callers {
            let response = node.admin.send(caller, &with_arguments(route), "");
            let is_expected = if allows(ADMIN_ROUTES, route, *role) {
                !is_denied(&response) && response.status != 500
            } else {
                response.status == if *role == Anonymous { 401 } else { 403 }
            };
            check(route, *role, is_expected, response);
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

fn callers(node: &Node) -> [(Role, Caller); 14] {
    let operator = node.key("operator --operator");
    node.user(&operator, "new");
    node.user(&operator, "reading");
    let statement = json!({ "Effect": "Allow", "Action": ["iam:*", "admin:*"], "Resource": "*" });
    let document = json!({ "Statement": statement }).to_string();
    let inline = [("UserName", "new"), ("PolicyName", "manage"), ("PolicyDocument", &document)];
    assert_eq!(node.call("iam", &operator, "PutUserPolicy", &inline).status, 200);
    let callers = [
        // An access key of a user has exactly the access of that user.
        (NewUser, node.user_key(&operator, "new")),
        (Reader, node.user_key(&operator, "reading")),
        (Owner, node.user_key(&operator, "owner")),
        (Operator, node.user_key(&operator, "operator")),
        (Anonymous, Caller::Anonymous),
        (OtherKey, node.key("other")),
        (Reader, node.key("reader --no-buckets")),
        (Writer, node.key("writer --no-buckets")),
        (Child, node.bucket_key(&node.owner, "child")),
        (Owner, node.owner.clone()),
        (Operator, operator),
        (ReadToken, node.token("read")),
        (BucketsToken, node.token("buckets")),
        (AllToken, node.token("all")),
    ];
    node.run("bucket create others --owner other");
    node.run("bucket allow photos --key reader --read");
    node.run("bucket allow photos --key reading --read");
    node.run("bucket allow photos --key writer --write");
    callers
}

/// The routes in the OpenAPI document, which a unit test compares with the router.
pub(super) fn routes(node: &Node) -> Vec<String> {
    let document = node.admin.send(&Caller::Anonymous, "GET /v1/openapi.json", "").body;
    let document: Value = serde_json::from_str(&document).unwrap();
    let mut routes = Vec::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        let methods = item.as_object().unwrap().keys().filter(|key| *key != "parameters");
        routes.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    routes
}

fn assert_lists_exactly<'a>(table: &[Rule], existing: impl Iterator<Item = &'a str>) {
    let names: Vec<&str> = table.iter().flat_map(|(_, names)| names.iter().copied()).collect();
    let in_table = BTreeSet::from_iter(names.iter().copied());
    let existing = BTreeSet::from_iter(existing);
    assert_eq!(names.len(), in_table.len(), "the table has a duplicate");
    let differences: Vec<_> = existing.symmetric_difference(&in_table).collect();
    assert!(differences.is_empty(), "add these to the table, or remove them: {differences:?}");
}

pub(super) fn allows(table: &[Rule], name: &str, role: Role) -> bool {
    table.iter().any(|(roles, names)| names.contains(&name) && roles.contains(&role))
}

/// Whether a response denies access. DeleteObjects reports a denial for each key, with status 200.
pub(super) fn is_denied(response: &Response) -> bool {
    [401, 403].contains(&response.status) || response.body.contains("<Code>AccessDenied</Code>")
}

/// Fills in the parameters of a route. It names the real bucket, and otherwise resources that do not exist, so that
/// permitted requests destroy nothing.
pub(super) fn with_arguments(route: &str) -> String {
    let parts = route.split('/').map(|part| match part {
        "{bucket}" => "photos",
        _ if part.starts_with('{') => "missing",
        _ => part,
    });
    parts.collect::<Vec<_>>().join("/")
}

/// Sends an IAM action for a user whose name is invalid, so that permitted requests change nothing.
pub(super) fn send_iam_action(node: &Node, action: &str, caller: &Caller) -> Response {
    node.call("iam", caller, action, &[("UserName", "no one")])
}

/// Sends an operation on an object and an upload that exist. Most documents are empty: authorization precedes parsing.
pub(super) fn send_operation(node: &Node, operation: &Operation, caller: &Caller) -> Response {
    if operation.name == "PostObject" {
        return node.s3.post_form(caller, "photos", "object");
    }
    let path = match operation.scope {
        Scope::Service => "/",
        Scope::Bucket if operation.name == "CreateBucket" => &format!("/new-{}", unique_name(caller)),
        Scope::Bucket => "/photos",
        Scope::Object => {
            node.as_owner("PUT /photos/object", &[], "content");
            "/photos/object"
        }
    };
    let mut query = Vec::new();
    let mut headers = Vec::new();
    for selector in operation.selectors {
        match *selector {
            "@x-amz-copy-source" => headers.push(("x-amz-copy-source", "photos/source")),
            "uploadId" => query.push(format!("uploadId={}", create_upload(node))),
            "id" | "partNumber" | "annotationName" => query.push(format!("{selector}=1")),
            _ => query.push((*selector).to_owned()),
        }
    }
    let mut body = "";
    match operation.name {
        "GetObjectAttributes" => headers.push(("x-amz-object-attributes", "ETag")),
        "PutObjectAnnotation" | "DeleteObjectAnnotation" => query.push("annotationName=1".to_owned()),
        "DeleteObjects" => body = "<Delete><Object><Key>object</Key></Object></Delete>",
        _ => {}
    }
    let checksum = base64(&sha256(body));
    if !body.is_empty() {
        headers.push(("x-amz-checksum-sha256", &checksum));
    }
    let request = format!("{} {path}?{}", operation.method, query.join("&"));
    node.s3.send_with(caller, request.trim_end_matches('?'), &headers, body)
}

fn unique_name(caller: &Caller) -> String {
    match caller {
        Caller::Key { id, .. } | Caller::Session { id, .. } => id.to_lowercase(),
        Caller::Anonymous | Caller::Token(_) => "anonymous".to_owned(),
    }
}

fn create_upload(node: &Node) -> String {
    let document = node.as_owner("POST /photos/object?uploads", &[], "");
    let (_, rest) = document.split_once("<UploadId>").unwrap();
    rest.split_once('<').unwrap().0.to_owned()
}
