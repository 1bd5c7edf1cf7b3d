//! The public items of the internal crates, at their released paths.
//!
//! Items are listed by name, so that an item which is public only for another internal crate does not become part of the
//! released API.

/// The admin API and its client, the console, and status reports.
pub mod admin {
    pub use trellis_admin::{
        AdminServer, Assessment, BlockFolderStatus, BucketDetails, BucketSummary, Cause, Client, ClientError,
        DiskMonitor, Disks, DisksTold, Exposure, ForgetNode, ForgottenNode, HealthReport, HealthState, HealthStatus,
        KeySecret, LayoutStatus, LinkState, Me, MeasuredFolders, MyBucket, NamedKey, NewAlias, NewBucket, NewBucketKey,
        NewImportedKey, NewInvitation, NewKeyEnd, NewKeyName, NewKeyRights, NewNode, NewRight, NewSecret, NewToken,
        NoRole, NodeDisks, NodeRole, NodeStatus, NodeWork, Observer, Odd, Overall, Printed, Problem, ProblemKind,
        RedundancyReport, RedundancyState, Refused, RightSummary, SOCKET_FILE, Scope, Seen, Shared, SocketError,
        Status, StorageStatus, TokenSecret, TokenSummary, UploadsStatus, Verdict, elsewhere, serve, tell_removal,
        tell_warnings,
    };

    pub mod console {
        pub use trellis_admin::console::serve;
    }

    pub mod layout {
        pub use trellis_admin::layout::{
            Applied, Apply, Away, BucketLoss, Change, Copies, Fate, Force, ForceReport, ForcedReport, History,
            LayoutReport, LayoutState, Losses, NewRole, NodeMoving, Placement, Preview, PreviewNode, PreviewZone, Role,
            RoleReport, Room, Staged, StagedError, StagedNode, StagedReport, Stuck, TooSmall, Transition,
            VersionReport, apply, check, draft, force, history, history_of, preview, preview_force, revert, show,
            stage,
        };
    }

    pub mod status {
        pub use trellis_admin::status::{
            BlockFolderStatus, BucketSummary, DisksTold, HealthState, HealthStatus, KeySecret, LayoutStatus, LinkState,
            NewAlias, NewBucket, NewBucketKey, NewInvitation, NewKeyEnd, NewKeyName, NewKeyRights, NewNode, NewRight,
            NodeDisks, NodeRole, NodeStatus, NodeWork, Overall, Printed, ReturningSpace, RightSummary, Status,
            StorageStatus,
        };

        pub mod copies {
            pub use trellis_admin::status::copies::{
                CopiesState, CopiesStatus, Holds, LackStatus, NodeCopies, PartitionCopies, ReplicaCopies,
            };
        }
    }
}

/// Replicas, coordinators and background workers.
pub mod cluster {
    pub use trellis_cluster::{
        Absence, Amount, BlockError, Changes, ClusterError, Collected, Collector, Condition, Coordinator, CorruptRows,
        Count, Dates, DecodeError, DiskHolds, DiskSeen, DiskState, ElectError, Elected, Evidence, Fenced, Forgot,
        Found, Gatekeeper, Known, Layouts, LayoutsError, Life, LimitError, Limits, Listed, LookAtDisks, LostObject,
        LostObjects, Missing, MissingCopies, Movers, Moves, Overruled, PartitionWork, PeerLogs, Reason, Redundancy,
        Remains, Repairer, Repairs, Replica, ReplicaService, SINCE_ANNOTATIONS, SINCE_AUTHENTICATED_ENCRYPTION,
        SINCE_CONTENT_ADDRESSING, SINCE_ENTRIES, SINCE_EXTENDED_ROWS, SINCE_ITEMS, SINCE_SHARDS, SINCE_VERSIONING,
        Scrubber, Span, Standing, Swapped, Target, Told, TombstoneGc, UnderReplicated, Unready, Usage, WorkSeen,
        Worker, WorkerError, WorkerReport, WorkerState, Workers, asked_of_elector, decode, encode, forget_first_layout,
        is_untouched, said_by_elector, shard_map_in,
    };

    pub mod plan {
        pub use trellis_admin::plan::{
            BucketLoss, Copies, Draft, DraftError, Fate, Losses, NoRoom, Planned, Planner, Room, Stays, Stock,
            TooSmall, WhyStays, draft, draft_forced, losses,
        };
    }
}

/// The configuration file.
pub mod config {
    pub use trellis_config::{
        ADMIN_PORT, AdminConfig, AdminListen, CertificateConfig, Config, ConfigError, ConfigFile, DefaultEncryption,
        EncryptionConfig, GenerateError, Generated, Generation, HostsGeneration, InitialLayout, K2vConfig, LayoutNode,
        LinksConfig, LogConfig, MetricsConfig, NotARedundancy, NotAnAddress, Redundancy, S3Config, SECRET_VARIABLE,
        WebsiteConfig, generate, generate_for_hosts, parse_admin_listen, parse_listen, write_cluster_secret,
    };

    pub mod credentials {
        pub use trellis_config::credentials::{read, write, write_trusting};
    }

    pub mod settings {
        pub use trellis_config::settings::Settings;
    }
}

/// Clocks, randomness, tasks and logging.
pub mod env {
    pub use trellis_env::{Boxed, Clock, Elapsed, Env, Random, Spawn};

    pub mod logging {
        pub use trellis_env::logging::{BadFilter, DEFAULT_FILTER, LogFormat, check, start};
    }

    pub mod secret_file {
        pub use trellis_env::secret_file::{SecretFileError, failed, malformed, read, read_text, write, write_public};
    }

    #[doc(hidden)]
    pub mod seeded {
        pub use trellis_env::seeded::{Bug, Defects, NodeFlaw, SelectError, select};
    }
}

/// Event notifications to webhooks.
pub mod events {
    pub use trellis_cluster::events::{
        BadWebhook, BucketQueue, DroppedEvents, EventsError, QueuedEvent, Webhook, WebhookConfig, WebhookQueue,
        WebhookStatus,
    };
}

/// The data directory of a node.
pub mod folder {
    pub use trellis_cluster::folder::{
        FolderError, NodeFolder, NodeName, NotANodeName, check_no_node, check_rows, read_name,
    };
}

/// Connections between nodes.
pub mod link {
    pub use trellis_link::{
        ClusterSecret, HandshakeError, Host, Identity, Lane, LaneState, LaneStatus, LinkError, Mesh, MeshConfig,
        Message, Network, NotAPeerId, PeerId, PeerStatus, Service, Taken, Timing, VERSION,
    };
}

/// Node addresses, joining and discovery.
pub mod membership {
    pub use trellis_config::membership::{
        Book, CONTACTS_MAX, Contact, ForgetError, Hint, IntroduceError, Known, Membership, Start, Written, host,
        is_address,
    };

    pub mod joining {
        pub use trellis_config::membership::joining::{
            Asked, CREDENTIALS_FILE, Installation, Invitation, Invitations, Newcomer, NotAnInvitation, SetupError,
            Told, Welcome, begin_cluster, begin_node, node_of, own_address,
        };
    }
}

/// Rows and blocks on disk and in memory.
pub mod storage {
    pub use trellis_storage::{
        BATCH_MAX_BYTES, BLOCK_MAX_BYTES, Batch, Block, BlockFiles, BlockFolderConfig, BlockFolderError, BlockName,
        BlockNames, BlockSetup, Blocks, BlocksConfig, BlocksError, COMPRESSION_LEVEL_MAX, CachedBlock, Change,
        Compression, DataFolder, DiskRows, DiskWatch, FOLDER_FORMAT, FileDamage, Flush, FolderId, FolderSeen,
        FolderState, IndexStart, Losing, MemoryBlockDisk, MemoryBlocks, MemoryDisk, MemoryRows, OpenError, Opened,
        Position, Room, Rows, RowsConfig, RowsError, StorageFault, StoreFile, Taking, Urgency, Verification, Versioned,
        give_up,
    };
}

/// The object store on top of a cluster.
pub mod store {
    pub use trellis_store::{
        BucketMove, ClusterStore, Imported, KeyError, KeyRights, KeySummary, LockedVersion, MoveStage, NewKey,
        OpenObject, RightChange, RightsError, SecretError, SecretSummary, SecretWrapping, ShardError, ShardMove,
        Stored, UnfinishedUploads,
    };

    #[doc(hidden)]
    pub mod assembly {
        pub use trellis_store::assembly::{AssembledNode, GcRound, NodeBuilder, NodeParts};
    }
}

/// Traces for `trellis-model replay`.
pub mod trace {
    pub use trellis_cluster::trace::{Recorder, TRACE_MAX_BYTES, TRACE_PERCENT, TraceFiles, TraceSettings};
}

/// Sizes as operators write them.
pub mod size {
    pub use trellis_env::size::{CAPACITY_MIN_BYTES, Capacity, NotASize, NotMeant, parse_bytes, written};
}
