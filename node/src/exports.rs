//! The public items of the internal crates, at their released paths.
//!
//! Items are listed by name, so that an item which is public only for another internal crate does not become part of
//! the released API.

/// The admin API and its client, the console, and status reports.
pub mod admin {
    pub use trellis_admin::{
        AdminContext, AdminError, AdminServer, Assessment, BlockFolderStatus, BucketDetails, BucketSummary, Cause,
        Client, ClientError, ClusterSetting, DiskMonitor, DiskReportState, Disks, Exposure, ForgetNode, ForgottenNode,
        HealthReport, HealthState, HealthStatus, InvitationResponse, KeySecret, LayoutStatus, LegacyVerdict, LinkState,
        Me, MeasuredFolders, MyBucket, NamedKey, NewAlias, NewBucket, NewBucketKey, NewImportedKey, NewInvitation,
        NewKeyEnd, NewKeyName, NewKeyRights, NewNode, NewRight, NewSecret, NewToken, NoRole, NodeComponents, NodeDisks,
        NodeRole, NodeStatus, NodeWork, Problem, ProblemCode, ProblemKind, RedundancyReport, RedundancyState,
        RightSummary, SOCKET_FILE, Scope, SettingMismatch, Severity, SocketError, Status, StorageStatus, TokenSecret,
        TokenSummary, UploadsStatus, Verdict, describe_address_conflict, log_removal, log_warnings, serve,
    };
    #[doc(hidden)]
    pub use trellis_admin::{
        AdminContext as Observer, AdminError as Refused, ClusterSetting as Shared, DiskReportState as DisksTold,
        InvitationResponse as Printed, LegacyVerdict as Overall, NodeComponents as Seen, SettingMismatch as Odd,
        describe_address_conflict as elsewhere, log_removal as tell_removal, log_warnings as tell_warnings,
    };

    pub mod console {
        pub use trellis_admin::console::serve;
    }

    pub mod layout {
        pub use trellis_admin::layout::{
            Applied, Apply, BucketLoss, CapacityCheck, CapacityShortfall, Change, DiskCheck, Force, ForceReport,
            ForcedReport, History, LayoutReport, LayoutState, LossOutcome, Losses, LowDisk, MigrationSize, NewRole,
            NodeMigration, OfflinePolicy, Placement, Preview, PreviewNode, PreviewZone, Role, RoleReport, Staged,
            StagedError, StagedNode, StagedReport, Stuck, Transition, VersionReport, apply, check, draft, force,
            history, history_of, preview, preview_force, revert, show, stage,
        };
        #[doc(hidden)]
        pub use trellis_admin::layout::{
            CapacityCheck as Room, CapacityShortfall as TooSmall, LossOutcome as Fate, MigrationSize as Copies,
            NodeMigration as NodeMoving, OfflinePolicy as Away,
        };
    }

    pub mod status {
        pub use trellis_admin::status::{
            BlockFolderStatus, BucketSummary, DiskReportState, HealthState, HealthStatus, InvitationResponse,
            KeySecret, LayoutStatus, LegacyVerdict, LinkState, NewAlias, NewBucket, NewBucketKey, NewInvitation,
            NewKeyEnd, NewKeyName, NewKeyRights, NewNode, NewRight, NodeDisks, NodeRole, NodeStatus, NodeWork,
            ReclaimableSpace, RightSummary, Status, StorageStatus,
        };
        #[doc(hidden)]
        pub use trellis_admin::status::{
            DiskReportState as DisksTold, InvitationResponse as Printed, LegacyVerdict as Overall,
            ReclaimableSpace as ReturningSpace,
        };

        pub mod copies {
            pub use trellis_admin::status::redundancy::copies::{
                CopiesState, CopiesStatus, NodeCopies, NodeMissingData, PartitionCopies, PartitionKind, ReplicaCopies,
            };
            #[doc(hidden)]
            pub use trellis_admin::status::redundancy::copies::{
                NodeMissingData as LackStatus, PartitionKind as Holds,
            };
        }
    }
}

/// The command line.
pub mod cli {
    pub use trellis_cli::{run, run_with_commit};
}

/// Replicas, coordinators and background workers.
pub mod cluster {
    pub use trellis_cluster::ReleasedError as ClusterError;
    pub use trellis_cluster::{
        Absence, Amount, BlockError, Changes, CollectionCounts, Collector, Comparison as Repairer, Condition,
        ConditionReply, Coordinator, CopyCounter, CorruptRows, Count, Dates, DecodeError, DiskContents, DiskProbe,
        DiskReport, DiskState, ElectError, ElectionResult, Fenced, Found, Gatekeeper, IncarnationState, LayoutSnapshot,
        Layouts, LayoutsError, LimitError, Limits, Listed, LostObject, LostObjects, Migration as Migrator, Missing,
        MissingCopies, Overruled, PartitionWork, PeerLogs, PeerTrust, PurgeCounts, Reason, Redundancy, RepairState,
        Replica, ReplicaReport, ReplicaService, SINCE_ANNOTATIONS, SINCE_AUTHENTICATED_ENCRYPTION,
        SINCE_CONTENT_ADDRESSING, SINCE_ENTRIES, SINCE_EXTENDED_ROWS, SINCE_ITEMS, SINCE_SHARDS, SINCE_SHARES,
        SINCE_VERSIONING, Scrub as Scrubber, Span, SurvivingRows, Swapped, Target, TombstoneGc, UnderReplicated, Usage,
        WorkProgress, Worker, WorkerError, WorkerReport, WorkerState, Workers, decode, elector_reply, elector_request,
        encode, forget_first_layout, is_untouched, shard_map_in,
    };
    #[doc(hidden)]
    pub use trellis_cluster::{
        CollectionCounts as Collected, ConditionReply as Told, CopyCounter as Moves, DiskContents as DiskHolds,
        DiskProbe as LookAtDisks, DiskReport as DiskSeen, ElectionResult as Elected, IncarnationState as Life,
        LayoutSnapshot as Known, Migration as Movers, PeerTrust as Standing, PurgeCounts as Forgot,
    };
    #[doc(hidden)]
    pub use trellis_cluster::{
        RepairState as Repairs, ReplicaReport as Evidence, SurvivingRows as Remains, WorkProgress as WorkSeen,
        elector_reply as said_by_elector, elector_request as asked_of_elector,
    };

    pub mod plan {
        pub use trellis_admin::plan::{
            BucketLoss, CapacityCheck, CapacityError, CapacityShortfall, Draft, DraftError, LossOutcome, Losses,
            MigrationSize, PartitionSizes, Planned, Planner, RetainedNode, RetainedNodeReason, draft, draft_forced,
            losses,
        };
        #[doc(hidden)]
        pub use trellis_admin::plan::{
            CapacityCheck as Room, CapacityError as NoRoom, CapacityShortfall as TooSmall, LossOutcome as Fate,
            MigrationSize as Copies, PartitionSizes as Stock, RetainedNode as Stays, RetainedNodeReason as WhyStays,
        };
    }
}

/// The configuration file.
pub mod config {
    pub use trellis_config::{
        ADMIN_PORT, AdminConfig, AdminListen, BandwidthConfig, CertificateConfig, Config, ConfigError, ConfigFile,
        DefaultEncryption, EncryptionConfig, GenerateError, Generated, Generation, HostsGeneration, HttpsConfig,
        InitialLayout, K2vConfig, LayoutNode, LinksConfig, LogConfig, MetricsConfig, NotARedundancy, NotAnAddress,
        Redundancy, S3Config, SECRET_VARIABLE, WebsiteConfig, generate, generate_for_hosts, parse_admin_listen,
        parse_listen, write_cluster_secret,
    };

    pub mod credentials {
        #[doc(hidden)]
        pub use trellis_config::credentials::write_with_ca_bundle as write_trusting;
        pub use trellis_config::credentials::{read, write, write_with_ca_bundle};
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
        #[doc(hidden)]
        pub use trellis_env::secret_file::io_error as failed;
        pub use trellis_env::secret_file::{
            SecretFileError, io_error, malformed, read, read_text, write, write_public,
        };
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
    #[doc(hidden)]
    pub use trellis_link::AddressConflict as Taken;
    pub use trellis_link::{
        AddressConflict, ClusterSecret, Flow, HandshakeError, Host, Identity, Lane, LaneState, LaneStatus, LinkError,
        Mesh, MeshConfig, Message, Network, NotAPeerId, PeerId, PeerStatus, Progress, Service, Timing, Traffic,
        VERSION,
    };
}

/// Node addresses, joining and discovery.
pub mod membership {
    pub use trellis_config::membership::{
        AddressBook, CONTACTS_MAX, Contact, ForgetError, Hint, IntroduceError, KnownPeer, Membership, MembershipConfig,
        StoredContacts, host, is_address,
    };
    #[doc(hidden)]
    pub use trellis_config::membership::{
        AddressBook as Book, KnownPeer as Known, MembershipConfig as Start, StoredContacts as Written,
    };

    pub mod joining {
        pub use trellis_config::membership::joining::{
            CREDENTIALS_FILE, Installation, Invitation, Invitations, JoinReply, JoinRequest, Newcomer, NotAnInvitation,
            SetupError, Welcome, create_cluster, create_node, open_or_create_node, own_address,
        };
        #[doc(hidden)]
        pub use trellis_config::membership::joining::{
            JoinReply as Told, JoinRequest as Asked, create_cluster as begin_cluster, create_node as begin_node,
            open_or_create_node as node_of,
        };
    }
}

/// Rows and blocks on disk and in memory.
pub mod storage {
    pub use trellis_storage::{
        AllowedLoss, BATCH_MAX_BYTES, BLOCK_MAX_BYTES, Batch, Block, BlockDirectoryInfo, BlockFiles, BlockFolderConfig,
        BlockFolderError, BlockName, BlockNames, BlockSetup, Blocks, BlocksConfig, BlocksError, COMPRESSION_LEVEL_MAX,
        CachedBlock, Change, Compression, DataFolder, DiskRows, DiskWatch, FIRST_FORMAT, FOLDER_FORMAT, FileDamage,
        Flush, FolderId, FolderState, IndexStart, MemoryBlockDisk, MemoryBlocks, MemoryDisk, MemoryRows, OpenError,
        OpenReport, Position, Rows, RowsConfig, RowsError, SpaceClass, StorageFault, StoreFile, Urgency, Verification,
        Versioned, WriteAdmission, declare_block_directory_lost,
    };
    #[doc(hidden)]
    pub use trellis_storage::{
        AllowedLoss as Losing, BlockDirectoryInfo as FolderSeen, OpenReport as Opened, SpaceClass as Room,
        WriteAdmission as Taking, declare_block_directory_lost as give_up,
    };
}

/// The object store on top of a cluster.
pub mod store {
    pub use trellis_store::{
        BucketMove, ClusterStore, ImportOutcome, KeyError, KeyRights, KeySummary, LockedVersion, MoveStage, NewKey,
        OpenObject, RightChange, RightsError, SecretError, SecretSummary, SecretWrapping, ShardError, ShardMove,
        StoredEntry, UnfinishedUploads,
    };
    #[doc(hidden)]
    pub use trellis_store::{ImportOutcome as Imported, StoredEntry as Stored};

    #[doc(hidden)]
    pub mod assembly {
        pub use trellis_store::assembly::{AssembledNode, GcRound, NodeBuilder, NodeParts, s3_server};
    }

    #[doc(hidden)]
    pub mod identity {
        pub use trellis_store::access::identity::{Attachments, Group};
    }
}

/// Traces for `trellis-model replay`.
pub mod trace {
    pub use trellis_cluster::trace::{Recorder, TRACE_MAX_BYTES, TRACE_PERCENT, TraceFiles, TraceSettings};
}

/// Sizes as operators write them.
pub mod size {
    pub use trellis_env::size::{CAPACITY_MIN_BYTES, Capacity, NotASize, SizeTooSmall, format_bytes, parse_bytes};
    #[doc(hidden)]
    pub use trellis_env::size::{SizeTooSmall as NotMeant, format_bytes as written};
}
