//! A problem, and the catalogue of its codes. Codes are a released interface: never rename or reuse one.

use serde::{Deserialize, Serialize};

/// One reason why the cluster is not healthy. Its code, node and subject identify it over time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Problem {
    /// The stable code. Later versions may add codes.
    pub code: ProblemCode,
    /// The severity, which follows from the code and the subject.
    pub severity: Severity,
    /// The category, which is coarser than the code.
    pub kind: ProblemKind,
    /// The ID of the affected node, if there is exactly one.
    pub node: Option<String>,
    /// The affected directory, backup, setting, webhook or destination, if there is one.
    pub subject: Option<String>,
    /// A description of the problem.
    pub summary: String,
    /// The next step for the operator.
    pub action: String,
}

/// How urgent a problem is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// An operator should act before requests or replicas are affected.
    Warning,
    /// A node, a disk or some replicas are out of service.
    Error,
    /// Requests fail, or data is lost.
    Critical,
}

/// The category of a problem, most severe first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum ProblemKind {
    /// This node cannot serve some or all requests.
    NotServing,
    /// No node has a replica of some blocks.
    DataLost,
    /// A node of the layout is not connected.
    NodeUnreachable,
    /// A disk does not complete writes.
    DiskStalled,
    /// A disk is missing or read-only.
    DiskFailed,
    /// A disk has no space for new data.
    DiskFull,
    /// A node's replicas are incomplete.
    UnderReplicated,
    /// A node that was left out of the layout is connected again and has no partitions.
    NodeLeftOut,
    /// An entry of the `warnings` field of the status, or a category that this version does not know.
    #[serde(other)]
    Warning,
}

/// Defines each code with its name, severity, kind and scope. Its doc comment appears in the manual and in the OpenAPI
/// document.
macro_rules! codes {
    ($($(#[$attribute:meta])* $code:ident = $name:literal, $severity:ident, $kind:ident, $scope:ident;)*) => {
        /// The stable code of a problem.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[cfg_attr(test, derive(schemars::JsonSchema))]
        pub enum ProblemCode {
            $($(#[$attribute])* #[serde(rename = $name)] $code,)*
            /// A code that this version does not know, from a node that runs a later one.
            #[serde(rename = "other", other)]
            Other,
        }

        impl ProblemCode {
            /// The codes that this version reports.
            pub const ALL: &[Self] = &[$(Self::$code),*];

            fn definition(self) -> (&'static str, Severity, ProblemKind, Scope) {
                match self {
                    $(Self::$code => ($name, Severity::$severity, ProblemKind::$kind, Scope::$scope),)*
                    Self::Other => ("other", Severity::Warning, ProblemKind::Warning, Scope::Local),
                }
            }
        }
    };
}

/// The nodes that report a problem.
#[derive(PartialEq, Eq)]
enum Scope {
    Local,
    Cluster,
}

codes! {
    /// This node is starting or stopping, or has a fault that keeps it from serving.
    NotServing = "not-serving", Critical, NotServing, Local;
    /// Too few replicas of some partitions can vote. If a lost relay is the cause, this is the only problem.
    NoQuorum = "no-quorum", Critical, NotServing, Local;
    /// Too few replicas of some partitions can store new data.
    NoWriteQuorum = "no-write-quorum", Critical, NotServing, Cluster;
    /// Too many nodes were restored from older copies.
    AdoptionNeeded = "adoption-needed", Critical, NotServing, Local;
    /// No node has a replica of some blocks.
    DataLost = "data-lost", Critical, DataLost, Cluster;
    /// A node of the layout is offline or revoked. The nodes behind a lost relay are not listed separately.
    NodeUnreachable = "node-unreachable", Error, NodeUnreachable, Cluster;
    /// A disk does not complete writes.
    DiskStalled = "disk-stalled", Error, DiskStalled, Cluster;
    /// A disk is missing or read-only.
    DiskFailed = "disk-failed", Error, DiskFailed, Cluster;
    /// A disk has no space for new data.
    DiskFull = "disk-full", Error, DiskFull, Cluster;
    /// A storage node is connected, but does not count towards quorums.
    CannotVote = "cannot-vote", Error, UnderReplicated, Cluster;
    /// A node's replicas are incomplete. With the subject `unreadable-objects`, and the severity `critical`, some
    /// objects need an unreachable node or a missing disk.
    UnderReplicated = "under-replicated", Error, UnderReplicated, Cluster;
    /// A node does not yet have the data that the latest layout assigns to it. With the subject `layout`, the node
    /// stalls the migration to a layout with an erasure code or a witness.
    Migrating = "migrating", Error, UnderReplicated, Cluster;
    /// The other nodes reject this node's data directory.
    DirectoryRejected = "directory-rejected", Error, Warning, Local;
    /// Another process runs with a copy of this node's data directory.
    DuplicateNode = "duplicate-node", Error, Warning, Local;
    /// This container has an invitation, but its volume belongs to another cluster.
    JoinIgnored = "join-ignored", Error, Warning, Local;
    /// This node has corrupt rows.
    CorruptRows = "corrupt-rows", Error, Warning, Local;
    /// Objects are missing after a forced layout.
    ObjectsMissing = "objects-missing", Error, Warning, Local;
    /// So many nodes are revoked that a quorum is impossible.
    QuorumRevoked = "quorum-revoked", Error, Warning, Cluster;
    /// A node that was left out of the layout is connected again, and has no partitions.
    NodeLeftOut = "node-left-out", Warning, NodeLeftOut, Cluster;
    /// The layout has fewer replicas than desired, although it has the nodes for more.
    TooFewReplicas = "too-few-replicas", Warning, Warning, Cluster;
    /// A zone holds a majority of some partitions, which a new layout would avoid.
    ZoneRisk = "zone-risk", Warning, Warning, Cluster;
    /// Less than 10% of a disk is free for new data, and that is less than 1 GiB or than the node's data.
    DiskFilling = "disk-filling", Warning, Warning, Cluster;
    /// A node stores more than the capacity that it offers, as of its last anti-entropy repair. Writes continue.
    CapacityExceeded = "capacity-exceeded", Warning, Warning, Cluster;
    /// A node retains blocks after a forced layout, or will once objects are deleted. It deletes no block in the
    /// partitions that may have lost objects.
    BlocksRetained = "blocks-retained", Warning, Warning, Cluster;
    /// No run of a recorded backup has completed within 24 hours of the first one, its node has left the cluster, or
    /// its last `trellis backup create`, `prune` or `check` has failed.
    BackupFailing = "backup-failing", Warning, Warning, Cluster;
    /// The last complete run of a recorded backup is older than its `--max-age`, by default 60 hours.
    BackupOld = "backup-old", Warning, Warning, Cluster;
    /// The full queue of a webhook has discarded events in the last 24 hours. A restart does not end this problem.
    EventsLost = "events-lost", Warning, Warning, Cluster;
    /// A node's deliveries of some bucket's events to a webhook have failed for at least a minute.
    WebhookFailing = "webhook-failing", Warning, Warning, Cluster;
    /// Deliveries to a destination of notifications keep failing.
    NotificationFailing = "notification-failing", Warning, Warning, Cluster;
    /// Every user of a provider can assume an operator role, or a role that is mapped to a group.
    RoleOpen = "role-open", Warning, Warning, Cluster;
    /// The clock of another node is too far ahead of this node's.
    ClockAhead = "clock-ahead", Warning, Warning, Cluster;
    /// The clock of this node has jumped, or no majority confirms it.
    ClockUnconfirmed = "clock-unconfirmed", Warning, Warning, Local;
    /// A certificate of this node is invalid, or is about to expire.
    CertificateInvalid = "certificate-invalid", Warning, Warning, Local;
    /// This node cannot reload its certificates.
    CertificateUnreadable = "certificate-unreadable", Warning, Warning, Local;
    /// Two running nodes cannot connect to each other.
    ConnectionMissing = "connection-missing", Warning, Warning, Local;
    /// A shared setting differs between nodes.
    SettingDiffers = "setting-differs", Warning, Warning, Cluster;
    /// The zone or address in a variable of this container is not that of its node.
    VariableIgnored = "variable-ignored", Warning, Warning, Local;
    /// A node runs a release that is too old to connect to this one.
    NodeTooOld = "node-too-old", Warning, Warning, Local;
    /// A node that was removed from the layout has connected again.
    RemovedNodeConnected = "removed-node-connected", Warning, Warning, Local;
    /// This node is checking the buckets after a forced layout.
    Reconciling = "reconciling", Warning, Warning, Local;
    /// A forced layout has paused lifecycle rules.
    LifecyclePaused = "lifecycle-paused", Warning, Warning, Local;
    /// The host has unmounted the disk of this node's data directory.
    MountDetached = "mount-detached", Warning, Warning, Local;
    /// This node is running out of file descriptors.
    DescriptorsLow = "descriptors-low", Warning, Warning, Local;
    /// A rotation of the cluster secret has not finished.
    RotationUnfinished = "rotation-unfinished", Warning, Warning, Cluster;
    /// This node is configured with an earlier cluster secret.
    SecretOutdated = "secret-outdated", Warning, Warning, Local;
    /// A node may still accept an earlier cluster secret.
    SecretNotSwitched = "secret-not-switched", Warning, Warning, Cluster;
    /// A revoked node is still in the layout.
    RevokedNodeHasRole = "revoked-node-has-role", Warning, Warning, Cluster;
    /// A revoked node may know valid access keys or tokens.
    CredentialsExposed = "credentials-exposed", Warning, Warning, Cluster;
}

impl ProblemCode {
    /// The name in JSON and in metrics.
    pub fn name(self) -> &'static str {
        self.definition().0
    }

    /// Whether other nodes may be unable to see the problem.
    pub fn is_local(self) -> bool {
        self.definition().3 == Scope::Local
    }
}

impl Severity {
    /// The name in JSON and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Severity::Warning => "warning",
            Severity::Error => "error",
            Severity::Critical => "critical",
        }
    }
}

impl Problem {
    /// A problem of the entire cluster.
    pub fn new(code: ProblemCode, summary: impl Into<String>, action: impl Into<String>) -> Self {
        let (_, severity, kind, _) = code.definition();
        Problem { code, severity, kind, node: None, subject: None, summary: summary.into(), action: action.into() }
    }

    /// Sets the affected node.
    #[must_use]
    pub fn on(mut self, node: impl Into<String>) -> Self {
        self.node = Some(node.into());
        self
    }

    /// Sets the subject.
    #[must_use]
    pub fn about(mut self, subject: impl Into<String>) -> Self {
        self.subject = Some(subject.into());
        self
    }

    /// The summary and the next step as one message, for the log and the `warnings` field of the status.
    pub(crate) fn message(&self) -> String {
        let mut chars = self.action.chars();
        let initial = chars.next().map(|initial| initial.to_ascii_uppercase());
        format!("{}. {}{}", self.summary, String::from_iter(initial), chars.as_str())
    }
}
