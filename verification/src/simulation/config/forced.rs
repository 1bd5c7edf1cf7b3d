//! Forces random choices of a run, so that a test gets the faults that it needs from nearly any seed.
//!
//! A [`Choice`] names one random decision. The run still draws a value for it, and then
//! [replaces](super::sim::SimHandle::choose) that value if the setup forces another.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::num::{NonZeroU8, NonZeroU16, NonZeroU32};

use clap::ValueEnum;
use serde::de::DeserializeOwned;
use serde_json::Value;
use trellis_cluster::Limits;
use trellis_spec::share::Code;

use super::params::ClockSkew;
use super::profile::{Damage, Pace};
use crate::simulation::attributes::{Attribute, BucketKind};
use crate::simulation::disasters::{Destruction, Disaster, Fate, Phase, Request};
use crate::simulation::faults::cuts::Change;
use crate::simulation::faults::decay::Target;
use crate::simulation::faults::inject::{DiskFault, LinkFault};
use crate::simulation::faults::moment::Moment;
use crate::simulation::faults::storm::Burst;
use crate::simulation::lasting::{Course, Kind, Loss, Remedy};
use crate::simulation::shares::scheme::Scheme;

/// The prefix of a name that refers to a field of the nodes' [`Limits`].
const LIMITS_PREFIX: &str = "limits.";

/// A random decision that a setup can force. [`Choice::validate`] has the type of each value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Choice {
    /// The set of sizes and timings: varied, storm, plenty or uplinks.
    Pace,
    /// The replication factor of the first layout.
    Replicas,
    /// The number of partitions.
    Partitions,
    /// The number of clients.
    Clients,
    /// The number of keys in concurrent use.
    Keys,
    /// For how long one set of keys is in use.
    KeyPeriodMs,
    /// The longest pause between two requests of a client.
    ThinkTimeMs,
    /// The longest that a flush takes.
    FlushMs,
    /// The longest pause between two faults.
    FaultGapMs,
    /// The longest that a node is down.
    DowntimeMs,
    /// The errors of all clocks: none, small or large.
    ClockSkew,
    /// The kind of corruption: bit-rot or decay.
    Damage,
    /// Whether a client reads a key just before it writes with If-Match.
    ReadBeforeMatch,
    /// The sabotages lost-batches and old-copies affect one in this many operations.
    SabotageOneIn,
    /// Whether a crash affects all nodes.
    CrashAll,
    /// Whether a crash is delayed by a random number of polls.
    CrashAtPoll,
    /// The moment that a crash waits for: any, transition, node-down, move or relay.
    CrashMoment,
    /// A network fault: unreliable, slow, one-way or isolation.
    LinkFault,
    /// The duration of a network fault.
    LinkFaultMs,
    /// The moment that a network fault waits for.
    LinkFaultMoment,
    /// Whether nodes lose their connections during requests that change state.
    Cuts,
    /// The kind of request during which they do, such as put, complete-upload, tags, legal-hold or delete-bucket.
    CutRequest,
    /// A network fault of a storm: all-links, inbound, outbound, both-ways, one-way or isolation.
    Burst,
    /// The longest delay of a link in a storm.
    BurstDelayMs,
    /// A disk fault: corrupt-log, corrupt-block, full, failed-write or none.
    DiskFault,
    /// The free space on a full disk for rows, or null if only the disk for blocks is full.
    FreeBytes,
    /// The target of permanent damage: block, log-bit, log-sector, log-end, segment, index, segment-list or rows.
    DecayTarget,
    /// The longest pause between two layout changes.
    LayoutGapMs,
    /// The replication factor of a later layout.
    LayoutReplicas,
    /// The moment that the proposal of a layout waits for.
    LayoutMoment,
    /// Whether a rival layout is proposed concurrently.
    RivalLayout,
    /// Whether an operator requests repairs before a layout change, or before dead nodes return.
    OperatorRepairs,
    /// Whether the run has a progress phase.
    ProgressPhase,
    /// Whether the run ends with the check that all unused files disappear.
    Collection,
    /// The time allowed for that.
    CollectionTimeoutMs,
    /// Whether objects are renamed before that check, while a node is off.
    Renames,
    /// Whether a single node runs on older rows before that check.
    OlderRows,
    /// Whether Object Lock and K2V are set up before the faults.
    EarlySetup,
    /// Whether a request for a version names the null version.
    NullVersion,
    /// Whether a new version in a bucket with Object Lock is locked.
    LockedWrite,
    /// The length of a retention period.
    RetentionMs,
    /// The delay before a bucket is deleted in a race with the insertion of a K2V item.
    DeletionDelayMs,
    /// Whether a run with versions and local reads has the workload for versions.
    VersionsWorkload,
    /// Whether such a run also has the workload for local reads.
    ReadsWorkload,
    /// Whether clients change attributes and restore their earlier values.
    Attributes,
    /// Such an attribute: tags, acl, legal-hold, retention, annotation, bucket-tags, permission or key-name.
    Attribute,
    /// Its bucket: unversioned, locked or suspended.
    AttributeBucket,
    /// Whether a run with local reads starts by cutting off a node.
    Outage,
    /// The staleness bound of local reads.
    MaxStaleS,
    /// For how long a node may serve reads offline.
    OfflineS,
    /// The number of clocks that have a wrong date at once.
    WrongDates,
    /// The error of a wrong date.
    DateErrorYears,
    /// Whether other nodes are down while a date is wrong.
    PeersDown,
    /// Whether one particular node is among those.
    PeerDown,
    /// Whether a node restarts to get a wrong date.
    RestartWithDate,
    /// Whether all nodes restart before the data that wrong dates could delete is checked.
    RestartAfterDates,
    /// Whether clients run while a snapshot is restored.
    RestoreUnderLoad,
    /// Whether the node restarts between its snapshot and the restore.
    RestartAfterSnapshot,
    /// Whether some peers are unaware of the node's state after its snapshot.
    UnawarePeers,
    /// Whether the unaware peers accept writes together with the restored node.
    UnawareWrites,
    /// Whether the restored node restarts while no witness is up, before and after its rejection.
    WitnessesDown,
    /// The number of restarts before the restored node meets a witness.
    Restarts,
    /// Whether the writes to a busy key are conditional.
    BusyConditional,
    /// The number of the scenario in the profile healing-guards.
    HealingScenario,
    /// Whether nodes crash in a step of automatic re-replication.
    HealingCrash,
    /// Whether the coordinator of a secret rotation crashes.
    RotationCrash,
    /// Whether a stolen machine is used before the first attempt to revoke it.
    EarlyThief,
    /// Whether a stolen machine is started with its own key.
    ThiefKeepsKey,
    /// The uplink of a node, in bytes per second.
    Uplink,
    /// Whether a node is repaired over slow uplinks.
    UplinkRepair,
    /// Whether the layout changes over slow uplinks, before the faults.
    UplinkRebalance,
    /// The number of nodes that accept connections in the profile relays.
    Relays,
    /// The number of nodes with small disks in the profile lasting, at most two.
    SmallDisks,
    /// The operator's remedy for full disks: delete, grow, add-nodes or replace.
    Remedy,
    /// Whether a node stays dead.
    DeadNode,
    /// Whether a node misses the last writes, before a disaster or in a run without small disks.
    LaggingNode,
    /// The number of objects that lose every copy.
    LostRows,
    /// The part that such an object loses: body or metadata.
    Loss,
    /// The number of writes while disks fill up or a node lags.
    LastingWrites,
    /// The target of such a write: plain, versioned, locked, sharded or item.
    LastingTarget,
    /// Whether the nodes restart during the lasting faults.
    LastingRestart,
    /// The faults and remedies of the profile lasting with coding and without a witness: faults, code-full-cluster,
    /// replace-beside-full or force-coded.
    LastingCourse,
    /// Whether the traffic is measured while the cluster waits for its operator.
    LastingTraffic,
    /// The time allowed for each step of a recovery by the operator.
    LastingTimeoutMs,
    /// The erasure code of a layout, if the cluster is large enough: 2+1, 2+2, 3+2 or 4+2.
    Code,
    /// How a later layout stores blocks in a run with coding or a witness: copies, witness or a code.
    LayoutScheme,
    /// Whether the operator sets a bucket to coded, rather than to copies.
    BucketCoded,
    /// The number of disasters in a run.
    Disasters,
    /// A disaster: death, retirement, majority, interruption, expansion, restore, rebuild or unmount.
    Disaster,
    /// A client's request in a run with disasters: write, read, copy, rename, delete or delete-version.
    DisasterRequest,
    /// The approximate number of requests between a disaster and the operator's response.
    DisasterRequests,
    /// Whether garbage is collected within a few seconds in a run with disasters.
    PromptCollection,
    /// For how long a new node copies data before an interruption kills its sources.
    CopyTimeMs,
    /// Whether dead nodes return only after the deadlines of earlier uploads have passed.
    LateReturn,
    /// Whether a dead node that has returned gets a role again.
    Readmission,
    /// Whether a layout without shares is forced onto the survivors, and new nodes join only afterwards.
    GradualForce,
    /// What becomes of a node that dies in a disaster: returns-early, returns, stopped or destroyed.
    Fate,
    /// How many times a disaster destroys data.
    Destructions,
    /// The data that it destroys: blocks, block-disk, bodies, metadata or values.
    Destruction,
    /// When it destroys data, relative to the migration: before, during or after.
    DestructionPhase,
    /// The percentage of the copies of that data that survive.
    SparedPercent,
}

/// The forced choices of a run, and the forced limits of its nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Forced {
    /// The values that each choice takes in turn. No list is empty.
    choices: BTreeMap<Choice, Vec<String>>,
    limits: BTreeMap<String, String>,
}

impl Choice {
    /// Checks that `text` is a value of this choice.
    fn validate(self, text: &str) -> serde_json::Result<()> {
        match self {
            Choice::Pace => parse::<Pace>(text).map(drop),
            Choice::ClockSkew => parse::<ClockSkew>(text).map(drop),
            Choice::Damage => parse::<Damage>(text).map(drop),
            Choice::LinkFault => parse::<LinkFault>(text).map(drop),
            Choice::Burst => parse::<Burst>(text).map(drop),
            Choice::CutRequest => parse::<Change>(text).map(drop),
            Choice::Attribute => parse::<Attribute>(text).map(drop),
            Choice::AttributeBucket => parse::<BucketKind>(text).map(drop),
            Choice::DiskFault => parse::<DiskFault>(text).map(drop),
            Choice::DecayTarget => parse::<Target>(text).map(drop),
            Choice::CrashMoment | Choice::LinkFaultMoment | Choice::LayoutMoment => parse::<Moment>(text).map(drop),
            Choice::FreeBytes => parse::<Option<u64>>(text).map(drop),
            Choice::Remedy => parse::<Remedy>(text).map(drop),
            Choice::Code => parse::<Code>(text).map(drop),
            Choice::LayoutScheme => parse::<Scheme>(text).map(drop),
            Choice::Loss => parse::<Loss>(text).map(drop),
            Choice::LastingCourse => parse::<Course>(text).map(drop),
            Choice::LastingTarget => parse::<Kind>(text).map(drop),
            Choice::HealingScenario | Choice::Restarts | Choice::SmallDisks | Choice::LostRows => {
                parse::<u8>(text).map(drop)
            }
            Choice::Disaster => parse::<Disaster>(text).map(drop),
            Choice::DisasterRequest => parse::<Request>(text).map(drop),
            Choice::Fate => parse::<Fate>(text).map(drop),
            Choice::Destruction => parse::<Destruction>(text).map(drop),
            Choice::DestructionPhase => parse::<Phase>(text).map(drop),
            Choice::Disasters | Choice::DisasterRequests | Choice::Destructions | Choice::SparedPercent => {
                parse::<u8>(text).map(drop)
            }
            Choice::DateErrorYears => parse::<i8>(text).map(drop),
            Choice::Keys | Choice::LastingWrites => parse::<NonZeroU16>(text).map(drop),
            Choice::Replicas
            | Choice::Partitions
            | Choice::Clients
            | Choice::LayoutReplicas
            | Choice::MaxStaleS
            | Choice::OfflineS
            | Choice::WrongDates
            | Choice::Relays
            | Choice::SabotageOneIn => parse::<NonZeroU8>(text).map(drop),
            Choice::KeyPeriodMs
            | Choice::ThinkTimeMs
            | Choice::FlushMs
            | Choice::FaultGapMs
            | Choice::DowntimeMs
            | Choice::DeletionDelayMs
            | Choice::RetentionMs
            | Choice::LinkFaultMs
            | Choice::BurstDelayMs
            | Choice::LayoutGapMs
            | Choice::LastingTimeoutMs
            | Choice::CollectionTimeoutMs
            | Choice::CopyTimeMs
            | Choice::Uplink => parse::<NonZeroU32>(text).map(drop),
            Choice::CrashAll
            | Choice::CrashAtPoll
            | Choice::Cuts
            | Choice::Attributes
            | Choice::NullVersion
            | Choice::LockedWrite
            | Choice::ReadBeforeMatch
            | Choice::RestartAfterDates
            | Choice::RivalLayout
            | Choice::OperatorRepairs
            | Choice::ProgressPhase
            | Choice::Collection
            | Choice::Renames
            | Choice::OlderRows
            | Choice::EarlySetup
            | Choice::VersionsWorkload
            | Choice::ReadsWorkload
            | Choice::Outage
            | Choice::PeersDown
            | Choice::PeerDown
            | Choice::RestartWithDate
            | Choice::RestoreUnderLoad
            | Choice::RestartAfterSnapshot
            | Choice::UnawarePeers
            | Choice::UnawareWrites
            | Choice::WitnessesDown
            | Choice::BusyConditional
            | Choice::HealingCrash
            | Choice::RotationCrash
            | Choice::EarlyThief
            | Choice::ThiefKeepsKey
            | Choice::DeadNode
            | Choice::PromptCollection
            | Choice::LateReturn
            | Choice::GradualForce
            | Choice::Readmission
            | Choice::BucketCoded
            | Choice::LaggingNode
            | Choice::LastingRestart
            | Choice::LastingTraffic
            | Choice::UplinkRepair
            | Choice::UplinkRebalance => parse::<bool>(text).map(drop),
        }
    }
}

impl Display for Choice {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no choice is hidden").get_name())
    }
}

/// Parses JSON in which a string needs no quotes.
fn to_json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|_| text.into())
}

fn parse<T: DeserializeOwned>(text: &str) -> serde_json::Result<T> {
    serde_json::from_value(to_json(text))
}

impl Forced {
    /// Adds `CHOICE=VALUE,...` or `limits.KEY=VALUE`, which replaces any earlier assignment to that name.
    pub(super) fn add(&mut self, assignment: &str) -> Result<(), String> {
        let invalid = |problem: &dyn Display| format!("cannot force {assignment}: {problem}");
        let (name, values) = (assignment.split_once('=')).ok_or_else(|| invalid(&"expected CHOICE=VALUE"))?;
        if let Some(key) = name.strip_prefix(LIMITS_PREFIX) {
            self.limits.insert(key.to_owned(), values.to_owned());
            let limits = self.override_limits(&Limits::default());
            return limits.map(drop).map_err(|error| invalid(&error));
        }
        let choice = Choice::from_str(name, false).map_err(|_| invalid(&"no such choice; --help lists them"))?;
        let is_valid = values.split(',').try_for_each(|value| choice.validate(value));
        is_valid.map_err(|error| invalid(&error))?;
        self.choices.insert(choice, values.split(',').map(str::to_owned).collect());
        Ok(())
    }

    /// The forced value for one occurrence of a choice, counted from zero.
    pub(super) fn value<T: DeserializeOwned>(&self, choice: Choice, occurrence: usize) -> Option<T> {
        let values = self.choices.get(&choice)?;
        Some(parse(&values[occurrence % values.len()]).expect("the value was validated for this choice"))
    }

    /// A copy of `limits` with the forced fields replaced.
    pub(super) fn override_limits(&self, limits: &Limits) -> serde_json::Result<Limits> {
        let mut fields = serde_json::to_value(limits)?;
        for (key, value) in &self.limits {
            fields[key] = to_json(value);
        }
        Ok(Limits {
            // This field is not serialised.
            part_min_bytes: limits.part_min_bytes,
            ..serde_json::from_value(fields)?
        })
    }

    /// The long help text of `--force`.
    pub(super) fn help() -> String {
        let mut help = format!(
            "Force random choices, each as CHOICE=VALUE. A choice that is made repeatedly takes a comma-separated list \
             of values in turn. {LIMITS_PREFIX}KEY=VALUE sets a limit of the nodes.\n\nChoices:"
        );
        for choice in Choice::value_variants().iter().filter_map(Choice::to_possible_value) {
            let description = choice.get_help().map(ToString::to_string).unwrap_or_default();
            help += &format!("\n- {}: {description}", choice.get_name());
        }
        help
    }
}

impl Display for Forced {
    /// Formats the option of `simulate`, after a space, or nothing if nothing is forced.
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if *self != Forced::default() {
            f.write_str(" --force")?;
        }
        for (choice, values) in &self.choices {
            write!(f, " {choice}={}", values.join(","))?;
        }
        (self.limits.iter()).try_for_each(|(key, value)| write!(f, " {LIMITS_PREFIX}{key}={value}"))
    }
}
