//! The routes of the admin API, with the types of their request and response bodies.

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value};
use trellis_cluster::bandwidth::limit::BandwidthLimits;
use trellis_cluster::events::{DroppedEvents, QueuedEvent, WebhookQueue};
use trellis_cluster::{LossReport, WorkerReport};
use trellis_identity::{
    ImportedRole, NewProvider, NewRole, ProviderChange, ProviderReport, Role, RoleChange, SignInChoice,
    SignInParameters, SignInRequest, SignInSession, TokenTest, TokenTestReport,
};
use trellis_s3api::bucket::Rate;
use trellis_s3api::settings::consistency::Consistency;
use trellis_s3api::settings::quota::Quota;
use trellis_store::access::identity::Attachments;
use trellis_store::{KeyReport, KeySummary, RestorePage, RestoreRequest, SecretSummary, ShardReport};

use super::PATH;
use crate::api::ME_PATH;
use crate::api::access::export::ExportedCredentials;
use crate::api::access::import::{ImportedBucketKey, KeyExpiry};
use crate::api::access::key_policies::{AccessCheck, AccessDecision, AttachmentChange};
use crate::api::access::me::Profile;
use crate::api::access::permissions::{BucketAccess, KeyPermission};
use crate::api::access::policies::{GroupChange, GroupReport, NewPolicy, PolicyReport};
use crate::api::buckets::exposure::NewPublicAccessBlock;
use crate::api::buckets::search::{SearchRequest, SearchResults};
use crate::api::operations::backups::{BackupReport, CompleteRun, MaintenanceResult, NewRun};
use crate::api::operations::clock::ConfirmedDate;
use crate::api::operations::cluster_secret::{
    ClusterSecretReport, ExportedSecret, PreviewRotation, RotateSecret, RotationPreview,
};
use crate::api::operations::import_block::{BlockImport, IMPORT_BLOCK_PATH, ImportOutcome};
use crate::api::operations::retained::FreedBlocks;
use crate::api::operations::traffic::Traffic;
use crate::layout::adopt::{Adopt, AdoptionReport};
use crate::layout::join::JoinProgress;
use crate::layout::{Applied, Apply, ChangeRequest, Force, ForceReport, History, LayoutReport, Preview, StagedReport};
use crate::notify::{DestinationReport, NewDestination};
use crate::status::peers::settings::NodeListeners;
use crate::{
    BandwidthChange, BandwidthReport, BucketDocuments, BucketReport, BucketSummary, ConfirmLifecycle, DiscardVersion,
    Documents, Exposure, ForgetNode, ForgottenNode, HealingReport, ImportCheck, ImportState, ImportedSecret,
    InvitationResponse, KeySecret, MergeShards, NewAlias, NewBucket, NewBucketKey, NewHealingPeriod, NewHold,
    NewImportedKey, NewInvitation, NewKeyEnd, NewKeyName, NewKeyRights, NewNode, NewRight, NewSecret, NewToken,
    NewVersioning, NodeStatus, ObjectLock, PurgePage, PurgeRequest, SplitShard, Status, TokenSecret, TokenSummary,
    VersioningReport,
};
use crate::{
    BucketConfiguration, DeleteItems, DeletedItems, Endpoints, KeyDetails, KeyRename, ListedBucket, NewRedundancy,
    RedundancyPreview,
};

type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

pub(super) struct Route {
    pub(super) method: &'static str,
    pub(super) path: &'static str,
    pub(super) summary: &'static str,
    /// `None` if the route ignores the request body.
    pub(super) request: Option<SchemaFn>,
    pub(super) requires_body: bool,
    pub(super) response: SchemaFn,
}

/// All routes, grouped by OpenAPI tag.
pub(super) fn routes() -> [(&'static str, Vec<Route>); 4] {
    [("access", access()), ("buckets", buckets()), ("cluster", cluster()), ("webhooks", webhooks())]
}

fn access() -> Vec<Route> {
    vec![
        get::<Profile>(ME_PATH, "Get the identity and permissions of the caller"),
        get::<Map<String, Value>>(PATH, "Get this document"),
        get::<Vec<SignInChoice>>("/v1/sign-in", "List the providers that offer single sign-on"),
        get::<SignInParameters>("/v1/sign-in/{provider}", "Get the parameters that start a single sign-on"),
        post::<SignInSession>("/v1/sign-in", "Redeem an authorization code for temporary credentials")
            .body::<SignInRequest>(),
        get::<Vec<KeyReport>>("/v1/keys", "List access keys"),
        post::<KeySecret>("/v1/keys", "Create an access key").body::<NewKeyName>(),
        post::<String>("/v1/keys/import", "Import an access key and return its ID").body::<NewImportedKey>(),
        post::<String>("/v1/keys/import/bucket", "Import an access key for one bucket").body::<ImportedBucketKey>(),
        post::<Role>("/v1/keys/import/role", "Create a role with a given ID").body::<ImportedRole>(),
        post::<KeySummary>("/v1/keys/{key}/expiry", "Set the expiry of an access key to a time").body::<KeyExpiry>(),
        get::<Vec<KeyReport>>("/v1/export/keys", "List access keys without the limits that they inherit"),
        post::<ExportedCredentials>("/v1/export/secrets", "Export all secrets; only on the admin socket"),
        post::<ImportState>("/v1/keys/import/check", "Compare an ID and a secret with the existing access keys")
            .body::<ImportCheck>(),
        post::<KeySummary>("/v1/keys/{key}/import-secret", "Replace the secret of an access key with a given one")
            .body::<ImportedSecret>(),
        get::<KeyDetails>("/v1/keys/{key}", "Get an access key, its permissions and the keys that it created"),
        post::<KeyReport>("/v1/keys/{key}/disable", "Disable an access key and its child keys"),
        post::<KeyReport>(
            "/v1/keys/{key}/enable",
            "Enable an access key and the child keys that were disabled with it",
        ),
        delete::<()>("/v1/keys/{key}", "Delete an access key that owns no bucket"),
        post::<KeySecret>("/v1/keys/{key}/secret", "Rotate the secret of an access key"),
        post::<KeySummary>("/v1/keys/{key}/rights", "Change the permissions of a key").body::<NewKeyRights>(),
        post::<KeySummary>("/v1/keys/{key}/name", "Rename an access key; only on the admin socket").body::<KeyRename>(),
        post::<KeySummary>("/v1/keys/{key}/end", "Set the expiry of an access key").body::<NewKeyEnd>(),
        post::<KeySummary>("/v1/keys/{key}/detach", "Make a child key independent of the bucket owner that created it"),
        post::<KeySummary>("/v1/keys/{key}/rate", "Set the rate limits of an access key").body::<Rate>(),
        get::<Attachments>("/v1/keys/{key}/policies", "Get the policies and groups of a key"),
        post::<Attachments>("/v1/keys/{key}/policies", "Change the policies of a key").body::<AttachmentChange>(),
        post::<AccessDecision>("/v1/keys/{key}/check", "Explain an access decision").body::<AccessCheck>(),
        get::<Vec<PolicyReport>>("/v1/policies", "List the policies for keys, groups and roles"),
        get::<PolicyReport>("/v1/policies/{policy}", "Get a policy"),
        post::<PolicyReport>("/v1/policies/{policy}", "Create or replace a policy").body::<NewPolicy>(),
        delete::<()>("/v1/policies/{policy}", "Delete a policy that is not attached"),
        get::<Vec<GroupReport>>("/v1/groups", "List groups"),
        get::<GroupReport>("/v1/groups/{group}", "Get a group"),
        post::<GroupReport>("/v1/groups/{group}", "Create a group, or change its policies").body::<GroupChange>(),
        delete::<()>("/v1/groups/{group}", "Delete a group without members"),
        get::<Vec<KeyPermission>>("/v1/permissions", "List the buckets that each access key can use"),
        get::<Vec<Role>>("/v1/roles", "List roles"),
        post::<Role>("/v1/roles", "Create a role").body::<NewRole>(),
        get::<Role>("/v1/roles/{role}", "Get a role and its trust policy"),
        post::<Role>("/v1/roles/{role}", "Change a role").body::<RoleChange>(),
        delete::<()>("/v1/roles/{role}", "Delete a role that owns no bucket"),
        post::<Role>("/v1/roles/{role}/revoke", "End all sessions of a role"),
        get::<Vec<ProviderReport>>("/v1/providers", "List identity providers"),
        post::<ProviderReport>("/v1/providers", "Add an identity provider").body::<NewProvider>(),
        get::<ProviderReport>("/v1/providers/{provider}", "Get an identity provider"),
        post::<ProviderReport>("/v1/providers/{provider}", "Replace a provider's settings").body::<ProviderChange>(),
        delete::<()>("/v1/providers/{provider}", "Remove a provider and end its sessions"),
        post::<bool>(
            "/v1/providers/{provider}/check",
            "Return whether a provider already has these settings and secrets",
        )
        .body::<ProviderChange>(),
        post::<TokenTestReport>("/v1/providers/{provider}/test", "Fetch the keys of a provider and explain a token")
            .body::<TokenTest>(),
        get::<Vec<TokenSummary>>("/v1/tokens", "List tokens, including expired ones"),
        post::<TokenSecret>("/v1/tokens", "Create a token").body::<NewToken>(),
        delete::<()>("/v1/tokens/{token}", "Delete a token"),
        get::<Vec<SecretSummary>>("/v1/secrets", "List encryption keys"),
        post::<SecretSummary>("/v1/secrets", "Create an encryption key").body::<NewSecret>(),
        delete::<()>(
            "/v1/secrets/{secret}",
            "Delete an encryption key, which makes its objects permanently unreadable",
        ),
        post::<SecretSummary>("/v1/secrets/{secret}/rotate", "Rotate an encryption key for future writes"),
    ]
}

fn buckets() -> Vec<Route> {
    vec![
        get::<Vec<ListedBucket>>(
            "/v1/buckets",
            "List all buckets, or only the caller's if it is not an operator",
        ),
        post::<BucketSummary>("/v1/buckets", "Create a bucket").body::<NewBucket>(),
        get::<BucketReport>("/v1/buckets/{bucket}", "Get the permissions and settings of a bucket"),
        delete::<()>("/v1/buckets/{bucket}", "Delete an empty bucket"),
        post::<BucketReport>("/v1/buckets/{bucket}/quota", "Set the quota of a bucket").body::<Quota>(),
        post::<BucketReport>("/v1/buckets/{bucket}/consistency", "Replace the read modes of a bucket").body::<Consistency>(),
        post::<PurgePage>(
            "/v1/buckets/{bucket}/purge",
            "Delete one page of objects from a content-addressed bucket that does not allow deletion, and finally the bucket",
        )
        .body::<PurgeRequest>(),
        post::<DeletedItems>("/v1/buckets/{bucket}/delete-items", "Delete one page of the K2V items of a bucket").body::<DeleteItems>(),
        get::<BucketConfiguration>("/v1/buckets/{bucket}/configuration", "Get the content of the settings of a bucket"),
        get::<BucketDocuments>(
            "/v1/buckets/{bucket}/documents",
            "Get the policy and the CORS, lifecycle and website configurations",
        ),
        post::<BucketDocuments>(
            "/v1/buckets/{bucket}/documents",
            "Atomically set or remove the policy and the CORS, lifecycle and website configurations",
        )
        .body::<Documents>(),
        post::<BucketDocuments>(
            "/v1/buckets/{bucket}/confirm-lifecycle",
            "Resume the lifecycle rules that a forced layout has paused",
        )
        .body::<ConfirmLifecycle>(),
        post::<VersioningReport>("/v1/buckets/{bucket}/versioning", "Enable or suspend versioning")
            .body::<NewVersioning>(),
        post::<VersioningReport>(
            "/v1/buckets/{bucket}/object-lock",
            "Permanently enable Object Lock and versioning, and replace the default retention",
        )
        .body::<ObjectLock>(),
        post::<RestorePage>(
            "/v1/buckets/{bucket}/restore",
            "Restore one page of keys to an earlier time, or preview the changes",
        )
        .body::<RestoreRequest>(),
        post::<SearchResults>(
            "/v1/buckets/{bucket}/search",
            "Find one page of the objects that match a query",
        )
        .body::<SearchRequest>(),
        get::<ShardReport>(
            "/v1/buckets/{bucket}/shards",
            "List the shards of a bucket, and the move in progress",
        ),
        post::<ShardReport>("/v1/buckets/{bucket}/shards/split", "Start to split a shard").body::<SplitShard>(),
        post::<ShardReport>(
            "/v1/buckets/{bucket}/shards/merge",
            "Start to merge two adjacent shards",
        )
        .body::<MergeShards>(),
post::<RedundancyPreview>("/v1/buckets/{bucket}/redundancy", "Switch between copies and the erasure code").body::<NewRedundancy>(),
post::<RedundancyPreview>("/v1/buckets/{bucket}/redundancy/preview", "Preview a change of redundancy").body::<NewRedundancy>(),
        post::<BucketSummary>(
            "/v1/buckets/{bucket}/rights",
            "Change the permissions of an access key, or of everyone, in a bucket",
        )
        .body::<NewRight>(),
        get::<BucketAccess>("/v1/buckets/{bucket}/access", "List everyone who can use a bucket"),
        get::<BucketAccess>(
            "/v1/buckets/{bucket}/access/objects",
            "List everyone who can use a bucket, also through the ACLs of objects; scans objects for up to 30 seconds",
        ),
        get::<Exposure>(
            "/v1/buckets/{bucket}/exposure",
            "List what makes a bucket or its objects public; scans objects for up to 30 seconds",
        ),
        post::<BucketSummary>(
            "/v1/buckets/{bucket}/public-access-block",
            "Turn on all four settings of the public access block",
        ),
        delete::<BucketSummary>(
            "/v1/buckets/{bucket}/public-access-block",
            "Remove the public access block",
        ),
        post::<BucketSummary>(
            "/v1/buckets/{bucket}/public-access-block/settings",
            "Replace the public access block with the listed settings",
        )
        .body::<NewPublicAccessBlock>(),
        post::<KeySecret>("/v1/buckets/{bucket}/keys", "Create a key for one bucket").body::<NewBucketKey>(),
        delete::<()>(
            "/v1/buckets/{bucket}/keys/{key}",
            "Delete an access key that can use only this bucket",
        ),
        post::<KeyReport>("/v1/buckets/{bucket}/keys/{key}/disable", "Disable an access key that can use only this bucket"),
        post::<KeyReport>("/v1/buckets/{bucket}/keys/{key}/enable", "Enable an access key that can use only this bucket"),
        post::<NewAlias>("/v1/buckets/{bucket}/aliases", "Add an alias to a bucket").body::<NewAlias>(),
        delete::<()>("/v1/buckets/{bucket}/aliases/{alias}", "Remove an alias from a bucket"),
    ]
}

fn cluster() -> Vec<Route> {
    vec![
        get::<Status>("/v1/status", "Get the status of the node and the cluster (`trellis status --json`)"),
        get::<Status>(
            "/v1/status/brief",
            "Get a recent status without the details that cause most traffic (`trellis status --brief --json`)",
        ),
        get::<BandwidthReport>(
            "/v1/bandwidth",
            "Get the limits on background traffic, and the throughput of the links between nodes",
        ),
        post::<BandwidthLimits>("/v1/bandwidth", "Set or remove a limit on background traffic")
            .body::<BandwidthChange>(),
        get::<Traffic>("/v1/traffic", "Get the client traffic of the cluster during the last hour"),
        get::<Vec<WorkerReport>>("/v1/workers", "List the workers that maintain replicas and membership"),
        get::<Vec<crate::ListedWorker>>("/v1/workers/all", "List all background workers of the node"),
        get::<LossReport>(
            "/v1/lost",
            "List objects that have lost blocks, corrupt data without an intact copy, and the losses of forced layouts",
        ),
        get::<Endpoints>("/v1/endpoints", "Get the S3 and K2V addresses for clients on the machine of this node"),
        get::<Vec<NodeListeners>>("/v1/listeners", "List the last known listen addresses of the nodes"),
        get::<Vec<NodeStatus>>("/v1/nodes", "List known nodes, with or without a role"),
        post::<NewNode>("/v1/nodes", "Connect to a node at an address").body::<NewNode>(),
        post::<ForgottenNode>("/v1/nodes/forget", "Forget a node that is in no active layout").body::<ForgetNode>(),
        get::<ClusterSecretReport>(
            "/v1/cluster-secret",
            "Get the work that remains after a rotation of the cluster secret",
        ),
        post::<RotationPreview>("/v1/cluster-secret/preview", "List the nodes that a rotation would include")
            .body::<PreviewRotation>(),
        post::<ClusterSecretReport>(
            "/v1/cluster-secret/rotate",
            "Rotate the cluster secret, and optionally revoke nodes",
        )
        .body::<RotateSecret>(),
        post::<ExportedSecret>("/v1/cluster-secret/export", "Get the cluster secret (only on the admin socket)"),
        post::<ConfirmedDate>("/v1/clock/confirm", "Confirm the date of a single node after its clock has jumped")
            .body::<ConfirmedDate>(),
        post::<InvitationResponse>("/v1/invitations", "Create an invitation for new nodes").body::<NewInvitation>(),
        get::<LayoutReport>("/v1/layout", "Get the current layout (`trellis layout show --json`)"),
        get::<History>("/v1/layout/history", "List the known layouts (`trellis layout history --json`)"),
        post::<StagedReport>("/v1/layout/staged", "Stage a layout change").body::<ChangeRequest>(),
        delete::<StagedReport>("/v1/layout/staged", "Discard all staged changes"),
        get::<Preview>("/v1/layout/preview", "Preview the staged changes"),
        post::<Preview>("/v1/layout/check", "Preview changes without staging them; fails if applying them would fail")
            .body::<Vec<ChangeRequest>>(),
        post::<Applied>("/v1/layout/apply", "Apply the staged changes").body::<Apply>(),
        post::<AdoptionReport>("/v1/layout/adopt", "Adopt restored data directories").body::<Adopt>(),
        post::<ForceReport>("/v1/layout/force/preview", "Preview a forced layout").body::<Force>(),
        post::<ForceReport>("/v1/layout/force", "Force a layout that excludes lost nodes").body::<Force>(),
        post::<HealingReport>("/v1/layout/healing", "Turn automatic re-replication on or off")
            .body::<NewHealingPeriod>(),
        post::<HealingReport>("/v1/layout/hold", "Suspend automatic re-replication").body::<NewHold>(),
        get::<JoinProgress>("/v1/layout/join", "Get the progress of this node's join"),
        post::<JoinProgress>("/v1/layout/join", "Confirm this node's join, and apply its layout if possible"),
        get::<Vec<BackupReport>>("/v1/backups", "List the recorded backups"),
        post::<BackupReport>("/v1/backups/{backup}/start", "Record the start of a run of a backup")
            .optional_body::<NewRun>(),
        post::<BackupReport>("/v1/backups/{backup}/complete", "Record a complete run of a backup")
            .body::<CompleteRun>(),
        post::<()>("/v1/backups/{backup}/maintenance", "Record the result of a command on a repository")
            .body::<MaintenanceResult>(),
        delete::<()>("/v1/backups/{backup}", "Remove the record of a backup"),
        get::<Vec<DestinationReport>>("/v1/notifications", "List the destinations of notifications"),
        post::<DestinationReport>("/v1/notifications/{destination}", "Test and add a destination")
            .body::<NewDestination>(),
        post::<()>("/v1/notifications/{destination}/test", "Send a test notification"),
        delete::<()>("/v1/notifications/{destination}", "Remove a destination"),
        post::<()>("/v1/repair/compare", "Start anti-entropy repair on this node"),
        post::<()>("/v1/repair/discard", "Discard a version whose metadata is lost").body::<DiscardVersion>(),
        post::<FreedBlocks>(
            "/v1/repair/free-retained",
            "Delete the blocks that this node has retained since a forced layout; data may be lost",
        ),
        post::<ImportOutcome>(IMPORT_BLOCK_PATH, "Rebuild a lost block; only on the admin socket")
            .body::<BlockImport>(),
        post::<()>("/v1/repair/reconcile", "Repeat the reconciliation after a forced layout on this node"),
        post::<()>("/v1/repair/scrub", "Start a scrub of all blocks on this node"),
    ]
}

fn webhooks() -> Vec<Route> {
    vec![
        get::<Vec<WebhookQueue>>("/v1/webhooks", "List this node's webhooks and the buckets that have queued events"),
        get::<Vec<QueuedEvent>>(
            "/v1/webhooks/{webhook}/buckets/{bucket}/events",
            "List the oldest events of a bucket that are queued on this node, at most 256",
        ),
        delete::<DroppedEvents>(
            "/v1/webhooks/{webhook}/buckets/{bucket}/events",
            "Permanently drop all events of a bucket that are queued on this node",
        ),
        delete::<DroppedEvents>(
            "/v1/webhooks/{webhook}/buckets/{bucket}/events/{id}",
            "Permanently drop one event that is queued on this node",
        ),
    ]
}

pub(super) fn parameter_description(name: &str) -> &'static str {
    match name {
        "alias" => "An alias of the bucket.",
        "backup" => "The name of a backup.",
        "bucket" => "The name of a bucket.",
        "destination" => "The name of a destination of notifications.",
        "group" => "The name of a group.",
        "id" => "The ID of a queued event.",
        "key" => "The ID or unique name of an access key.",
        "policy" => "The name of a policy.",
        "provider" => "The name of an identity provider.",
        "role" => "The name of a role.",
        "secret" => "The name of an encryption key.",
        "token" => "The name of a token.",
        "webhook" => "The name of a webhook.",
        _ => panic!("the path parameter {name} has no description"),
    }
}

fn get<Response: JsonSchema>(path: &'static str, summary: &'static str) -> Route {
    Route::new::<Response>("get", path, summary)
}

fn post<Response: JsonSchema>(path: &'static str, summary: &'static str) -> Route {
    Route::new::<Response>("post", path, summary)
}

fn delete<Response: JsonSchema>(path: &'static str, summary: &'static str) -> Route {
    Route::new::<Response>("delete", path, summary)
}

impl Route {
    fn new<Response: JsonSchema>(method: &'static str, path: &'static str, summary: &'static str) -> Route {
        Route {
            method,
            path,
            summary,
            request: None,
            requires_body: true,
            response: SchemaGenerator::subschema_for::<Response>,
        }
    }

    fn optional_body<Request: JsonSchema>(mut self) -> Route {
        self.requires_body = false;
        self.body::<Request>()
    }

    fn body<Request: JsonSchema>(mut self) -> Route {
        self.request = Some(SchemaGenerator::subschema_for::<Request>);
        self
    }
}
