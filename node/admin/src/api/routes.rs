//! The table of all routes of the admin API.
//!
//! Each row generates the dispatch to its handler, its entry in the OpenAPI document, and a type for the
//! [`Client`](crate::Client):
//!
//! ```text
//! /// The summary in the OpenAPI document
//! Name { parameters }: METHOD "path" (Body) -> Response, Access [Flags] => handler(constant).await;
//! ```
//!
//! `api/rules.rs` defines the access rules, `api/dispatch.rs` the flags, and `api/arguments.rs` the arguments that a
//! handler can take. If several rows match a request, the first one applies.

use trellis_cluster::bandwidth::limit::BandwidthLimits;
use trellis_cluster::events::{DroppedEvents, QueuedEvent, WebhookQueue};
use trellis_cluster::{LossReport, WorkerReport};
use trellis_identity::{
    Identity, ImportedRole, NewProvider, NewRole, ProviderChange, ProviderReport, Role, RoleChange, SignInChoice,
    SignInParameters, SignInRequest, SignInSession, TokenTest, TokenTestReport,
};
use trellis_s3api::access::PublicAccessBlock;
use trellis_s3api::bucket::Rate;
use trellis_s3api::settings::consistency::Consistency;
use trellis_s3api::settings::quota::Quota;
use trellis_store::access::identity::Attachments;
use trellis_store::{KeyReport, KeySummary, RestorePage, RestoreRequest, SecretSummary, ShardReport};

use super::access::key_state::KeyState;
use super::access::permissions::ObjectAcls;
use super::access::{
    bucket_keys, export, import, key_names, key_policies, key_state, keys, labels, me, permissions, policies, tokens,
};
use super::buckets::{
    self, configuration, consistency, discard, documents, exposure, items, purge, redundancy, search, shards,
    versioning,
};
use super::macros::routes;
use super::openapi;
use super::operations::{
    backups, bandwidth, clock, cluster_secret, forget, healing, import_block, nodes, quantities, repair, reports,
    retained, secrets, traffic, webhooks,
};
use crate::layout::adopt::{Adopt, AdoptionReport};
use crate::layout::join::JoinProgress;
use crate::layout::{Applied, Apply, ChangeRequest, Force, ForceReport, History, LayoutReport, Preview, StagedReport};
use crate::notify::{DestinationReport, NewDestination, destinations};
use crate::status::peers::settings::NodeListeners;
use crate::{
    AccessCheck, AccessDecision, AttachmentChange, BackupReport, BandwidthChange, BandwidthReport, BlockImport,
    BucketAccess, BucketConfiguration, BucketDocuments, BucketReport, BucketSummary, ClusterSecretReport, CompleteRun,
    ConfirmLifecycle, ConfirmedDate, DeleteItems, DeletedItems, DiscardVersion, Documents, Endpoints,
    ExportedCredentials, ExportedLabels, ExportedSecret, Exposure, ForgetNode, ForgottenNode, FreedBlocks, GroupChange,
    GroupReport, HealingReport, ImportCheck, ImportOutcome, ImportState, ImportedBucketKey, ImportedSecret,
    InvitationResponse, KeyDetails, KeyExpiry, KeyPermission, KeyRename, KeySecret, LabelChange, ListedBucket,
    ListedWorker, MaintenanceResult, MergeShards, NewAlias, NewBucket, NewBucketKey, NewHealingPeriod, NewHold,
    NewImportedKey, NewInvitation, NewKeyEnd, NewKeyName, NewKeyRights, NewNode, NewPolicy, NewPublicAccessBlock,
    NewRedundancy, NewRight, NewRun, NewSecret, NewToken, NewVersioning, NodeStatus, ObjectLock, PolicyReport,
    PreviewRotation, Profile, PurgePage, PurgeRequest, Quantity, RedundancyPreview, RotateSecret, RotationPreview,
    SearchRequest, SearchResults, SplitShard, Status, TokenSecret, TokenSummary, VersioningReport, layout, sign_in,
};

routes! {
    "access" {
        /// Get the identity and permissions of the caller
        GetMe: GET "/v1/me" () -> Profile, AnyCaller => me::show.await;
        /// Get this document
        GetOpenApi: GET "/v1/openapi.json" () -> openapi::Document, Anyone => openapi::show;
        /// List the providers that offer single sign-on
        ListSignInChoices: GET "/v1/sign-in" () -> Vec<SignInChoice>, Anyone => sign_in::choices.await;
        /// Get the parameters that start a single sign-on
        GetSignInParameters { provider }: GET "/v1/sign-in/{provider}" () -> SignInParameters,
            Anyone => sign_in::parameters.await;
        /// Redeem an authorization code for temporary credentials
        SignIn: POST "/v1/sign-in" (SignInRequest) -> SignInSession, Anyone => sign_in::redeem.await;
        /// List access keys
        ListKeys: GET "/v1/keys" () -> Vec<KeyReport>, ReadToken => keys::list.await;
        /// Create an access key
        CreateKey: POST "/v1/keys" (NewKeyName) -> KeySecret, Operator => keys::create.await;
        /// Import an access key and return its ID
        ImportKey: POST "/v1/keys/import" (NewImportedKey) -> String, Operator => import::import.await;
        /// Import an access key for one bucket
        ImportBucketKey: POST "/v1/keys/import/bucket" (ImportedBucketKey) -> String,
            Operator => import::import_for_bucket.await;
        /// Create a role with a given ID
        ImportRole: POST "/v1/keys/import/role" (ImportedRole) -> Role, Operator => Identity::import_role.await;
        /// Set the expiry of an access key to a time
        SetKeyExpiry { key }: POST "/v1/keys/{key}/expiry" (KeyExpiry) -> KeySummary,
            Operator [BodyFirst] => keys::set_expiry_time.await;
        /// List access keys without the limits that they inherit
        ExportKeys: GET "/v1/export/keys" () -> Vec<KeyReport>, ReadToken => export::keys.await;
        /// List all tags and descriptions
        ExportLabels: GET "/v1/export/labels" () -> ExportedLabels, ReadToken => labels::export.await;
        /// Replace the tags of an access key or a role, or the description of a role
        SetKeyLabels { key }: POST "/v1/keys/{key}/labels" (LabelChange) -> (), Operator => labels::set_for_key.await;
        /// Replace the tags or the description of a policy
        SetPolicyLabels { policy }: POST "/v1/policies/{policy}/labels" (LabelChange) -> (),
            Operator => labels::set_for_policy.await;
        /// Replace the tags of an identity provider
        SetProviderLabels { provider }: POST "/v1/providers/{provider}/labels" (LabelChange) -> (),
            Operator => labels::set_for_provider.await;
        /// Export all secrets; only on the admin socket
        ExportSecrets: POST "/v1/export/secrets" () -> ExportedCredentials,
            Socket("existing secrets are not sent over the network; run `trellis export FILE --secrets` on a node")
            => export::secrets.await;
        /// Compare an ID and a secret with the existing access keys
        CheckKeyImport: POST "/v1/keys/import/check" (ImportCheck) -> ImportState,
            Operator [Query] => import::check_import.await;
        /// Replace the secret of an access key with a given one
        ImportKeySecret { key }: POST "/v1/keys/{key}/import-secret" (ImportedSecret) -> KeySummary,
            Operator => import::import_secret.await;
        /// Get an access key, its permissions and the keys that it created
        GetKey { key }: GET "/v1/keys/{key}" () -> KeyDetails, ReadToken => key_state::show.await;
        /// Disable an access key and its child keys
        DisableKey { key }: POST "/v1/keys/{key}/disable" () -> KeyReport,
            Operator => key_state::set(KeyState::Disabled).await;
        /// Enable an access key and the child keys that were disabled with it
        EnableKey { key }: POST "/v1/keys/{key}/enable" () -> KeyReport,
            Operator => key_state::set(KeyState::Enabled).await;
        /// Delete an access key that owns no bucket
        DeleteKey { key }: DELETE "/v1/keys/{key}" () -> (), Operator => keys::delete.await;
        /// Rotate the secret of an access key
        RotateKey { key }: POST "/v1/keys/{key}/secret" () -> KeySecret, Operator => keys::rotate.await;
        /// Delete the secret of a user, which keeps its permissions and its other access keys
        DeleteKeySecret { key }: DELETE "/v1/keys/{key}/secret" () -> KeySummary, Operator => keys::delete_secret.await;
        /// Change the permissions of a key
        SetKeyRights { key }: POST "/v1/keys/{key}/rights" (NewKeyRights) -> KeySummary,
            Operator [BodyFirst] => keys::set_rights.await;
        /// Rename an access key; only on the admin socket
        RenameKey { key }: POST "/v1/keys/{key}/name" (KeyRename) -> KeySummary,
            Socket("an access key can be renamed only through the admin socket of a node") => key_names::rename.await;
        /// Set the expiry of an access key
        SetKeyEnd { key }: POST "/v1/keys/{key}/end" (NewKeyEnd) -> KeySummary,
            Operator [BodyFirst] => keys::set_expiry.await;
        /// Make a child key independent of the bucket owner that created it
        DetachKey { key }: POST "/v1/keys/{key}/detach" () -> KeySummary, Operator => keys::detach.await;
        /// Set the rate limits of an access key
        SetKeyRate { key }: POST "/v1/keys/{key}/rate" (Rate) -> KeySummary,
            Operator [BodyFirst] => keys::set_rate.await;
        /// Get the policies and groups of a key
        GetKeyPolicies { key }: GET "/v1/keys/{key}/policies" () -> Attachments, ReadToken => key_policies::show.await;
        /// Change the policies of a key
        ChangeKeyPolicies { key }: POST "/v1/keys/{key}/policies" (AttachmentChange) -> Attachments,
            Operator => key_policies::change.await;
        /// Explain an access decision
        CheckAccess { key }: POST "/v1/keys/{key}/check" (AccessCheck) -> AccessDecision,
            Operator => key_policies::check.await;
        /// List the policies for keys, groups and roles
        ListPolicies: GET "/v1/policies" () -> Vec<PolicyReport>, ReadToken => policies::list.await;
        /// Get a policy
        GetPolicy { policy }: GET "/v1/policies/{policy}" () -> PolicyReport, ReadToken => policies::show.await;
        /// Create or replace a policy
        SetPolicy { policy }: POST "/v1/policies/{policy}" (NewPolicy) -> PolicyReport, Operator => policies::set.await;
        /// Delete a policy that is not attached
        DeletePolicy { policy }: DELETE "/v1/policies/{policy}" () -> (), Operator => policies::delete.await;
        /// List groups
        ListGroups: GET "/v1/groups" () -> Vec<GroupReport>, ReadToken => policies::list_groups.await;
        /// Get a group
        GetGroup { group }: GET "/v1/groups/{group}" () -> GroupReport, ReadToken => policies::show_group.await;
        /// Create a group, or change its policies
        SetGroup { group }: POST "/v1/groups/{group}" (GroupChange) -> GroupReport,
            Operator => policies::set_group.await;
        /// Delete a group without members
        DeleteGroup { group }: DELETE "/v1/groups/{group}" () -> (), Operator => policies::delete_group.await;
        /// List the buckets that each access key can use
        ListPermissions: GET "/v1/permissions" () -> Vec<KeyPermission>, ReadToken => permissions::list.await;
        /// List roles
        ListRoles: GET "/v1/roles" () -> Vec<Role>, ReadToken => Identity::roles.await;
        /// Create a role
        CreateRole: POST "/v1/roles" (NewRole) -> Role, Operator => Identity::create_role.await;
        /// Get a role and its trust policy
        GetRole { role }: GET "/v1/roles/{role}" () -> Role, ReadToken => Identity::role.await;
        /// Change a role
        ChangeRole { role }: POST "/v1/roles/{role}" (RoleChange) -> Role, Operator => Identity::change_role.await;
        /// Delete a role that owns no bucket
        DeleteRole { role }: DELETE "/v1/roles/{role}" () -> (), Operator => Identity::delete_role.await;
        /// End all sessions of a role
        RevokeRole { role }: POST "/v1/roles/{role}/revoke" () -> Role, Operator => Identity::revoke_role.await;
        /// List identity providers
        ListProviders: GET "/v1/providers" () -> Vec<ProviderReport>, ReadToken => Identity::provider_reports.await;
        /// Add an identity provider
        AddProvider: POST "/v1/providers" (NewProvider) -> ProviderReport, Operator => Identity::add_provider.await;
        /// Get an identity provider
        GetProvider { provider }: GET "/v1/providers/{provider}" () -> ProviderReport,
            ReadToken => Identity::provider_report.await;
        /// Replace a provider's settings
        ChangeProvider { provider }: POST "/v1/providers/{provider}" (ProviderChange) -> ProviderReport,
            Operator => Identity::change_provider.await;
        /// Remove a provider and end its sessions
        RemoveProvider { provider }: DELETE "/v1/providers/{provider}" () -> (),
            Operator => Identity::remove_provider.await;
        /// Return whether a provider already has these settings and secrets
        CheckProvider { provider }: POST "/v1/providers/{provider}/check" (ProviderChange) -> bool,
            Operator [Query] => Identity::provider_matches.await;
        /// Fetch the keys of a provider and explain a token
        TestProvider { provider }: POST "/v1/providers/{provider}/test" (TokenTest) -> TokenTestReport,
            Operator => Identity::test_provider.await;
        /// List tokens, including expired ones
        ListTokens: GET "/v1/tokens" () -> Vec<TokenSummary>, ReadToken => tokens::list.await;
        /// Create a token
        CreateToken: POST "/v1/tokens" (NewToken) -> TokenSecret, Operator => tokens::create.await;
        /// Delete a token
        DeleteToken { token }: DELETE "/v1/tokens/{token}" () -> (), Operator => tokens::delete.await;
        /// List encryption keys
        ListEncryptionKeys: GET "/v1/secrets" () -> Vec<SecretSummary>, ReadToken => secrets::list.await;
        /// Create an encryption key
        CreateEncryptionKey: POST "/v1/secrets" (NewSecret) -> SecretSummary, Operator => secrets::create.await;
        /// Delete an encryption key, which makes its objects permanently unreadable
        DeleteEncryptionKey { secret }: DELETE "/v1/secrets/{secret}" () -> (), Operator => secrets::delete.await;
        /// Rotate an encryption key for future writes
        RotateEncryptionKey { secret }: POST "/v1/secrets/{secret}/rotate" () -> SecretSummary,
            Operator => secrets::rotate.await;
    }

    "buckets" {
        /// List all buckets, or only the caller's if it is not an operator
        ListBuckets: GET "/v1/buckets" () -> Vec<ListedBucket>, AnyCaller => buckets::list.await;
        /// Create a bucket
        CreateBucket: POST "/v1/buckets" (NewBucket) -> BucketSummary, BucketsToken => buckets::create.await;
        /// Get the permissions and settings of a bucket
        GetBucket { bucket }: GET "/v1/buckets/{bucket}" () -> BucketReport, BucketOwner => buckets::show.await;
        /// Delete an empty bucket
        DeleteBucket { bucket }: DELETE "/v1/buckets/{bucket}" () -> (), BucketsToken => buckets::delete.await;
        /// Set the quota of a bucket
        SetQuota { bucket }: POST "/v1/buckets/{bucket}/quota" (Quota) -> BucketReport,
            BucketsToken [BodyFirst] => buckets::set_quota.await;
        /// Replace the read modes of a bucket
        SetConsistency { bucket }: POST "/v1/buckets/{bucket}/consistency" (Consistency) -> BucketReport,
            BucketOwner => consistency::set.await;
        /// Delete one page of the objects and versions of a bucket without Object Lock, and finally the bucket
        PurgeBucket { bucket }: POST "/v1/buckets/{bucket}/purge" (PurgeRequest) -> PurgePage,
            OperatorAction("purging a bucket") => purge::purge.await;
        /// Delete one page of the K2V items of a bucket
        DeleteBucketItems { bucket }: POST "/v1/buckets/{bucket}/delete-items" (DeleteItems) -> DeletedItems,
            OperatorAction("deleting all K2V items") => items::delete.await;
        /// Get the content of the settings of a bucket
        GetConfiguration { bucket }: GET "/v1/buckets/{bucket}/configuration" () -> BucketConfiguration,
            BucketOwner => configuration::show.await;
        /// Get the policy and the CORS, lifecycle and website configurations
        GetDocuments { bucket }: GET "/v1/buckets/{bucket}/documents" () -> BucketDocuments,
            ReadToken => documents::show.await;
        /// Atomically set or remove the policy and the CORS, lifecycle and website configurations
        SetDocuments { bucket }: POST "/v1/buckets/{bucket}/documents" (Documents) -> BucketDocuments,
            BucketsToken => documents::set.await;
        /// Resume the lifecycle rules that a forced layout has paused
        ResumeLifecycle { bucket }: POST "/v1/buckets/{bucket}/confirm-lifecycle" (ConfirmLifecycle) -> BucketDocuments,
            BucketsToken => documents::confirm_lifecycle.await;
        /// Enable or suspend versioning
        SetVersioning { bucket }: POST "/v1/buckets/{bucket}/versioning" (NewVersioning) -> VersioningReport,
            BucketOwner => versioning::set.await;
        /// Permanently enable Object Lock and versioning, and replace the default retention
        SetObjectLock { bucket }: POST "/v1/buckets/{bucket}/object-lock" (ObjectLock) -> VersioningReport,
            BucketOwner => versioning::set_lock.await;
        /// Restore one page of keys to an earlier time, or preview the changes
        RestoreBucket { bucket }: POST "/v1/buckets/{bucket}/restore" (RestoreRequest) -> RestorePage,
            BucketOwner => versioning::restore.await;
        /// Find one page of the objects that match a query
        SearchBucket { bucket }: POST "/v1/buckets/{bucket}/search" (SearchRequest) -> SearchResults,
            BucketsToken [Query] => search::page.await;
        /// List the shards of a bucket, and the move in progress
        GetShards { bucket }: GET "/v1/buckets/{bucket}/shards" () -> ShardReport, ReadToken => shards::show.await;
        /// Start to split a shard
        StartSplit { bucket }: POST "/v1/buckets/{bucket}/shards/split" (SplitShard) -> ShardReport,
            OperatorAction("splitting or merging shards") => shards::split.await;
        /// Start to merge two adjacent shards
        StartMerge { bucket }: POST "/v1/buckets/{bucket}/shards/merge" (MergeShards) -> ShardReport,
            OperatorAction("splitting or merging shards") => shards::merge.await;
        /// Switch between copies and the erasure code
        SetRedundancy { bucket }: POST "/v1/buckets/{bucket}/redundancy" (NewRedundancy) -> RedundancyPreview,
            OperatorAction("changing the redundancy of a bucket") [BodyFirst] => redundancy::set.await;
        /// Preview a change of redundancy
        PreviewRedundancy { bucket }: POST "/v1/buckets/{bucket}/redundancy/preview"
            (NewRedundancy) -> RedundancyPreview,
            OperatorAction("changing the redundancy of a bucket") [BodyFirst, Query] => redundancy::preview.await;
        /// Change the permissions of an access key, or of everyone, in a bucket
        SetBucketRights { bucket }: POST "/v1/buckets/{bucket}/rights" (NewRight) -> BucketSummary,
            BucketOwner => bucket_keys::change_permission.await;
        /// List everyone who can use a bucket
        GetAccess { bucket }: GET "/v1/buckets/{bucket}/access" () -> BucketAccess,
            ReadToken => permissions::show(ObjectAcls::Omitted).await;
        /// List everyone who can use a bucket, also through the ACLs of objects; scans objects for up to 30 seconds
        GetAccessWithObjects { bucket }: GET "/v1/buckets/{bucket}/access/objects" () -> BucketAccess,
            ReadToken => permissions::show(ObjectAcls::Included).await;
        /// List what makes a bucket or its objects public; scans objects for up to 30 seconds
        GetExposure { bucket }: GET "/v1/buckets/{bucket}/exposure" () -> Exposure, BucketOwner => exposure::show.await;
        /// Turn on all four settings of the public access block
        BlockPublicAccess { bucket }: POST "/v1/buckets/{bucket}/public-access-block" () -> BucketSummary,
            BucketOwner => exposure::set_block(PublicAccessBlock::ALL).await;
        /// Remove the public access block
        UnblockPublicAccess { bucket }: DELETE "/v1/buckets/{bucket}/public-access-block" () -> BucketSummary,
            BucketOwner => exposure::set_block(PublicAccessBlock::NONE).await;
        /// Replace the public access block with the listed settings
        SetPublicAccessBlock { bucket }: POST "/v1/buckets/{bucket}/public-access-block/settings"
            (NewPublicAccessBlock) -> BucketSummary, BucketOwner => exposure::set_partial_block.await;
        /// Create a key for one bucket
        CreateBucketKey { bucket }: POST "/v1/buckets/{bucket}/keys" (NewBucketKey) -> KeySecret,
            BucketOwner => bucket_keys::create.await;
        /// Delete an access key that can use only this bucket
        DeleteBucketKey { bucket, key }: DELETE "/v1/buckets/{bucket}/keys/{key}" () -> (),
            BucketOwner => bucket_keys::delete.await;
        /// Disable an access key that can use only this bucket
        DisableBucketKey { bucket, key }: POST "/v1/buckets/{bucket}/keys/{key}/disable" () -> KeyReport,
            BucketOwner => bucket_keys::set_state(KeyState::Disabled).await;
        /// Enable an access key that can use only this bucket
        EnableBucketKey { bucket, key }: POST "/v1/buckets/{bucket}/keys/{key}/enable" () -> KeyReport,
            BucketOwner => bucket_keys::set_state(KeyState::Enabled).await;
        /// Add an alias to a bucket
        AddAlias { bucket }: POST "/v1/buckets/{bucket}/aliases" (NewAlias) -> NewAlias,
            BucketsToken [BodyFirst] => buckets::add_alias.await;
        /// Remove an alias from a bucket
        RemoveAlias { bucket, alias }: DELETE "/v1/buckets/{bucket}/aliases/{alias}" () -> (),
            BucketsToken => buckets::remove_alias.await;
    }

    "cluster" {
        /// Get the status of the node and the cluster (`trellis status --json`)
        GetStatus: GET "/v1/status" () -> Status, ReadToken [DuringOutage] => reports::status.await;
        /// Get a recent status without the details that cause most traffic (`trellis status --brief --json`)
        GetBriefStatus: GET "/v1/status/brief" () -> Status, ReadToken => reports::brief_status.await;
        /// Get the limits on background traffic, and the throughput of the links between nodes
        GetBandwidth: GET "/v1/bandwidth" () -> BandwidthReport, ReadToken => bandwidth::show.await;
        /// Set or remove a limit on background traffic
        ChangeBandwidth: POST "/v1/bandwidth" (BandwidthChange) -> BandwidthLimits, Operator => bandwidth::change.await;
        /// Convert a size to bytes, or a rate to bytes per second
        ParseQuantity: POST "/v1/quantities" (Quantity) -> u64, Operator [Query] => quantities::parse;
        /// Get the client traffic of the cluster during the last hour
        GetTraffic: GET "/v1/traffic" () -> traffic::Traffic, ReadToken [DuringOutage] => traffic::show.await;
        /// List the workers that maintain replicas and membership
        ListWorkers: GET "/v1/workers" () -> Vec<WorkerReport>, ReadToken => reports::workers;
        /// List all background workers of the node
        ListAllWorkers: GET "/v1/workers/all" () -> Vec<ListedWorker>, ReadToken => reports::all_workers;
        /// List objects that have lost blocks, corrupt data without an intact copy, and the losses of forced layouts
        GetLosses: GET "/v1/lost" () -> LossReport, ReadToken => reports::losses.await;
        /// Get the S3 and K2V addresses for clients on the machine of this node
        GetEndpoints: GET "/v1/endpoints" () -> Endpoints, ReadToken => reports::endpoints;
        /// List the last known listen addresses of the nodes
        ListListeners: GET "/v1/listeners" () -> Vec<NodeListeners>, ReadToken => reports::listeners;
        /// List known nodes, with or without a role
        ListNodes: GET "/v1/nodes" () -> Vec<NodeStatus>, ReadToken [DuringOutage] => nodes::list;
        /// Connect to a node at an address
        ConnectNode: POST "/v1/nodes" (NewNode) -> NewNode, Operator => nodes::connect;
        /// Forget a node that is in no active layout
        ForgetKnownNode: POST "/v1/nodes/forget" (ForgetNode) -> ForgottenNode, Operator => forget::forget.await;
        /// Get the work that remains after a rotation of the cluster secret
        GetClusterSecretReport: GET "/v1/cluster-secret" () -> ClusterSecretReport,
            ReadToken => cluster_secret::report.await;
        /// List the nodes that a rotation would include
        PreviewClusterSecret: POST "/v1/cluster-secret/preview" (PreviewRotation) -> RotationPreview,
            Operator [Query] => cluster_secret::preview;
        /// Rotate the cluster secret, and optionally revoke nodes
        RotateClusterSecret: POST "/v1/cluster-secret/rotate" (RotateSecret) -> ClusterSecretReport,
            Operator => cluster_secret::rotate.await;
        /// Get the cluster secret (only on the admin socket)
        ExportClusterSecret: POST "/v1/cluster-secret/export" () -> ExportedSecret,
            Socket("the cluster secret is not sent over the network; run `trellis cluster-secret export` on a node")
            => cluster_secret::export;
        /// Confirm the date of a single node after its clock has jumped
        ConfirmDate: POST "/v1/clock/confirm" (ConfirmedDate) -> ConfirmedDate, Operator => clock::confirm.await;
        /// Create an invitation for new nodes
        Invite: POST "/v1/invitations" (NewInvitation) -> InvitationResponse, Operator => nodes::invite;
        /// Get the current layout (`trellis layout show --json`)
        GetLayout: GET "/v1/layout" () -> LayoutReport, ReadToken [DuringOutage] => layout::show.await;
        /// List the known layouts (`trellis layout history --json`)
        GetLayoutHistory: GET "/v1/layout/history" () -> History, ReadToken => layout::history.await;
        /// Stage a layout change
        StageLayout: POST "/v1/layout/staged" (ChangeRequest) -> StagedReport, Operator => layout::stage;
        /// Discard all staged changes
        RevertLayout: DELETE "/v1/layout/staged" () -> StagedReport, Operator => layout::revert;
        /// Preview the staged changes
        PreviewLayout: GET "/v1/layout/preview" () -> Preview, ReadToken => layout::preview.await;
        /// Preview changes without staging them; fails if applying them would fail
        CheckLayout: POST "/v1/layout/check" (Vec<ChangeRequest>) -> Preview, Operator [Query] => layout::check.await;
        /// Apply the staged changes
        ApplyLayout: POST "/v1/layout/apply" (Apply) -> Applied, Operator => layout::apply.await;
        /// Adopt restored data directories
        AdoptLayout: POST "/v1/layout/adopt" (Adopt) -> AdoptionReport, Operator => layout::adopt::adopt.await;
        /// Preview a forced layout
        PreviewForcedLayout: POST "/v1/layout/force/preview" (Force) -> ForceReport,
            Operator [Query] => layout::preview_force.await;
        /// Force a layout that excludes lost nodes
        ForceLayout: POST "/v1/layout/force" (Force) -> ForceReport, Operator => layout::force.await;
        /// Turn automatic re-replication on or off
        SetHealing: POST "/v1/layout/healing" (NewHealingPeriod) -> HealingReport,
            Operator => healing::set_period.await;
        /// Suspend automatic re-replication
        HoldHealing: POST "/v1/layout/hold" (NewHold) -> HealingReport, Operator => healing::hold.await;
        /// Get the progress of this node's join
        GetJoin: GET "/v1/layout/join" () -> JoinProgress, ReadToken => layout::join::progress.await;
        /// Confirm this node's join, and apply its layout if possible
        ConfirmJoin: POST "/v1/layout/join" () -> JoinProgress, Operator => layout::join::confirm.await;
        /// List the recorded backups
        ListBackups: GET "/v1/backups" () -> Vec<BackupReport>, ReadToken => backups::list.await;
        /// Record the start of a run of a backup
        StartBackup { backup }: POST "/v1/backups/{backup}/start" (NewRun) -> BackupReport,
            Operator [OptionalBody] => backups::start.await;
        /// Record a complete run of a backup
        CompleteBackup { backup }: POST "/v1/backups/{backup}/complete" (CompleteRun) -> BackupReport,
            Operator => backups::complete.await;
        /// Record the result of a command on a repository
        RecordMaintenance { backup }: POST "/v1/backups/{backup}/maintenance" (MaintenanceResult) -> (),
            Operator => backups::maintain.await;
        /// Remove the record of a backup
        ForgetBackup { backup }: DELETE "/v1/backups/{backup}" () -> (), Operator => backups::forget.await;
        /// List the destinations of notifications
        ListDestinations: GET "/v1/notifications" () -> Vec<DestinationReport>, ReadToken => destinations::list.await;
        /// Test and add a destination
        AddDestination { destination }: POST "/v1/notifications/{destination}" (NewDestination) -> DestinationReport,
            Operator => destinations::add.await;
        /// Send a test notification
        TestDestination { destination }: POST "/v1/notifications/{destination}/test" () -> (),
            Operator => destinations::test.await;
        /// Remove a destination
        RemoveDestination { destination }: DELETE "/v1/notifications/{destination}" () -> (),
            Operator => destinations::remove.await;
        /// Start anti-entropy repair on this node
        StartCompare: POST "/v1/repair/compare" () -> (), Operator => repair::compare;
        /// Discard a version whose metadata is lost
        DiscardLostVersion: POST "/v1/repair/discard" (DiscardVersion) -> (), Operator => discard::discard.await;
        /// Delete the blocks that this node has retained since a forced layout; data may be lost
        FreeRetained: POST "/v1/repair/free-retained" () -> FreedBlocks, Operator => retained::free.await;
        /// Rebuild a lost block; only on the admin socket
        ImportBlock: POST "/v1/repair/import-block" (BlockImport) -> ImportOutcome,
            Socket("blocks are too large for the admin port; run `trellis repair import-blocks` on a node") [LargeBody]
            => import_block::import.await;
        /// Repeat the reconciliation after a forced layout on this node
        StartReconcile: POST "/v1/repair/reconcile" () -> (), Operator => repair::reconcile;
        /// Start a scrub of all blocks on this node
        StartScrub: POST "/v1/repair/scrub" () -> (), Operator => repair::scrub;
    }

    "webhooks" {
        /// List this node's webhooks and the buckets that have queued events
        ListWebhooks: GET "/v1/webhooks" () -> Vec<WebhookQueue>, ReadToken => webhooks::list;
        /// List the oldest events of a bucket that are queued on this node, at most 256
        ListEvents { webhook, bucket }: GET "/v1/webhooks/{webhook}/buckets/{bucket}/events" () -> Vec<QueuedEvent>,
            ReadToken => webhooks::events;
        /// Permanently drop all events of a bucket that are queued on this node
        DropEvents { webhook, bucket }: DELETE "/v1/webhooks/{webhook}/buckets/{bucket}/events" () -> DroppedEvents,
            Operator => webhooks::drop_events.await;
        /// Permanently drop one event that is queued on this node
        DropEvent { webhook, bucket, id }: DELETE "/v1/webhooks/{webhook}/buckets/{bucket}/events/{id}"
            () -> DroppedEvents, Operator => webhooks::drop_event.await;
    }
}
