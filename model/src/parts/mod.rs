//! The components of a claim: the sizes at which it is checked, and the mutants that it must detect.
//!
//! A [`Size`] is a bounded configuration of one world. A [`Mutant`] is a size with one guard removed, so its search
//! must find a counterexample. This module builds the [world](crate::worlds) for either of them, and runs the search.

mod erased;
mod mutant;
pub(crate) mod size;

use stateright::Path;

use trellis_spec::flaw::Flaw;

pub(crate) use self::erased::AnyWorld;
use crate::operations::script::Script;
use crate::search::check::{self, Search};
use crate::workbench;
use crate::workbench::trial::{Case, Trial, Verdict};
use crate::worlds::annotations::AnnotationWorld;
use crate::worlds::attributes::AttributeWorld;
use crate::worlds::blocks::{self, BlockWorld, Plan};
use crate::worlds::causal::index::IndexWorld;
use crate::worlds::causal::{self, CausalWorld};
use crate::worlds::date::DateWorld;
use crate::worlds::decisions::{DecisionWorld, Topic};
use crate::worlds::derived_rows::DerivedRowWorld;
use crate::worlds::events::EventWorld;
use crate::worlds::exception::Exception;
use crate::worlds::holds::HoldWorld;
use crate::worlds::key_deletion::KeyWorld;
use crate::worlds::lifecycle_pause::LifecycleWorld;
use crate::worlds::recovery::{self, RecoveryWorld};
use crate::worlds::replica_step::ReplicaStepWorld;
use crate::worlds::reservations::ReservationWorld;
use crate::worlds::revocation::RevocationWorld;
use crate::worlds::rows::World;
use crate::worlds::rows::search::{self as rows, Trace};
use crate::worlds::shards::{self, ShardWorld};
use crate::worlds::shares::ShareWorld;
use crate::worlds::sole_replica::SoleReplicaWorld;
use crate::worlds::stale_copy::StaleCopyWorld;
use crate::worlds::usage::{Layouts, UsageWorld};
use crate::worlds::version_skips::SkipWorld;
use crate::worlds::versions::attempts::AttemptWorld;
use crate::worlds::versions::{Setup, VersionWorld};

/// A property that the model checker verifies.
pub struct Claim {
    /// The name: an identifier from the documentation, such as `C1`, or a word.
    pub name: &'static str,
    /// The statement of the property.
    pub sentence: &'static str,
    /// The document or paper that states the property.
    pub source: &'static str,
    /// The configurations in which the claim is checked.
    pub sizes: Vec<Size>,
    /// The mutants that the claim must detect.
    pub mutants: Vec<Mutant>,
}

/// A bounded configuration in which a claim is checked.
pub struct Size {
    /// The clients' operations, in the notation of the size's world.
    pub script: &'static str,
    /// A short description of the configuration, for its title.
    pub about: &'static str,
    /// The number of replicas.
    pub replicas: u8,
    /// The kind of world, and its parameters.
    pub particulars: WorldConfig,
    /// The search strategy.
    pub search: Search,
    /// The expected number of distinct states of an exhaustive search, if it has ever been completed.
    pub unique: Option<usize>,
    /// The duration of one earlier search, in seconds. It is informational.
    pub took_s: Option<u32>,
    /// Whether the size is small enough for the tests.
    pub effort: Effort,
    /// The documented exception that this size must show, by violating its claim.
    pub exception: Option<Exception>,
}

/// The kind of world that a size uses, and the parameters of that world.
#[derive(Clone, Copy)]
pub enum WorldConfig {
    /// Rows. The function configures the world that is built from the script.
    Rows(fn(&mut World)),
    /// Blocks, with this plan of operations and faults.
    Blocks(Plan),
    /// Event notifications for the changes of one row.
    Events,
    /// A usage query, under these layouts.
    Usage(Layouts),
    /// The deletion of an encryption key.
    Keys,
    /// Clocks that are set to wrong dates.
    Date,
    /// A versioned key, with these faults.
    Versions(Setup),
    /// The log of the attempts to write a versioned object.
    Attempts,
    /// K2V items, with these layouts and faults.
    Causal(causal::Setup),
    /// The index or the emptiness check of K2V items.
    ItemIndex,
    /// Keys that move between shards.
    Shards(shards::Setup),
    /// An experimental protocol of the `workbench` module, with the guarantee to check and the faults.
    Bench(Trial),
    /// A corrupt version.
    SoleReplica,
    /// An annotation and the lock of its version.
    Annotations,
    /// The tags and the ACL of an object.
    Attributes,
    /// A corrupt row that is derived again.
    DerivedRow,
    /// A bucket that a forced layout rolls back.
    Recovery(recovery::Setup),
    /// A data directory that is restored from a snapshot.
    StaleCopy,
    /// A lifecycle rule that a forced layout rolls back.
    Lifecycle,
    /// The requests about one key on one replica.
    ReplicaStep,
    /// A read that is concurrent with writers that never stop.
    Holds,
    /// Racing operations on replicas that enforce holds and reservations.
    Reservations,
    /// A listing that skips deleted versions.
    VersionSkips,
    /// Decisions that are built on linearizable rows.
    Decision(Topic),
    /// Rotations of the cluster secret, and a stolen node.
    Revocation,
    /// A block under an erasure code or with a witness.
    Shares,
}

/// The world of a size or of a mutant.
pub enum Subject {
    /// Rows.
    Rows(Box<World>),
    /// Blocks.
    Blocks(BlockWorld),
    /// Event notifications for the changes of one row.
    Events(EventWorld),
    /// A usage query.
    Usage(UsageWorld),
    /// The deletion of an encryption key.
    Keys(KeyWorld),
    /// Clocks that are set to wrong dates.
    Date(DateWorld),
    /// A versioned key.
    Versions(VersionWorld),
    /// The attempt log of a versioned object.
    Attempts(AttemptWorld),
    /// K2V items.
    Causal(CausalWorld),
    /// The index or the emptiness check of K2V items.
    ItemIndex(IndexWorld),
    /// Keys that move between shards.
    Shards(ShardWorld),
    /// A workbench protocol.
    Bench(Case),
    /// A corrupt version.
    SoleReplica(SoleReplicaWorld),
    /// An annotation and the lock of its version.
    Annotations(AnnotationWorld),
    /// The tags and the ACL of an object.
    Attributes(AttributeWorld),
    /// A corrupt row that is derived again.
    DerivedRow(DerivedRowWorld),
    /// A bucket that a forced layout rolls back.
    Recovery(RecoveryWorld),
    /// A data directory that is restored from a snapshot.
    StaleCopy(StaleCopyWorld),
    /// A lifecycle rule that a forced layout rolls back.
    Lifecycle(LifecycleWorld),
    /// The requests about one key on one replica.
    ReplicaStep(ReplicaStepWorld),
    /// A read beside writers that never stop.
    Holds(HoldWorld),
    /// Racing operations on replicas that enforce holds and reservations.
    Reservations(ReservationWorld),
    /// A listing that skips deleted versions.
    VersionSkips(SkipWorld),
    /// Decisions that are built on linearizable rows.
    Decision(DecisionWorld),
    /// Rotations of the cluster secret, and a stolen node.
    Revocation(RevocationWorld),
    /// A block under an erasure code or with a witness.
    Shares(ShareWorld),
}

/// The cost of searching a size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effort {
    /// The search takes seconds, and is part of the tests. Its number of states determines whether it is in the default
    /// or the extended tier.
    Small,
    /// The search takes minutes, and is run manually.
    Large,
}

/// A protocol with one guard removed, which a claim must detect.
pub struct Mutant {
    /// The name that selects the mutant on the command line.
    pub name: &'static str,
    /// A description of the removed guard.
    pub guard: &'static str,
    /// The flaw that disables the guard, if the guard is in `trellis-spec`.
    pub flaw: Option<Flaw>,
    /// The size in which the search finds a counterexample.
    pub size: Size,
}

/// The result of a search.
pub type Report = check::Report<Counterexample>;

/// A path to a state that violates a claim.
#[derive(Debug)]
pub enum Counterexample {
    /// A path in a world of rows, which can be saved and replayed.
    Walked(Trace),
    /// A path in a world of blocks, which can be saved and replayed.
    Blocks(Path<blocks::State, blocks::Action>),
    /// The actions from the only initial state of a workbench world.
    Bench(Vec<workbench::world::Action>),
    /// The transcript of a path in any other world. [`crate::program`] saves and replays such paths too.
    Transcript(String),
}

impl Claim {
    /// The world of the size with this title, or of the mutant with this name.
    pub fn subject(&self, name: &str) -> Option<Subject> {
        let size = self.sizes.iter().find(|size| size.title() == name);
        let mutant = self.mutants.iter().find(|mutant| mutant.name == name);
        let unmutated = size.map(|size| size.subject(None));
        unmutated.or_else(|| mutant.map(|mutant| mutant.size.subject(mutant.flaw)))
    }
}

impl Subject {
    /// The world of rows, or `None` for any other kind of world.
    pub fn rows(self) -> Option<World> {
        match self {
            Subject::Rows(world) => Some(*world),
            Subject::Blocks(_)
            | Subject::Events(_)
            | Subject::Usage(_)
            | Subject::Date(_)
            | Subject::Keys(_)
            | Subject::Revocation(_)
            | Subject::Shares(_)
            | Subject::SoleReplica(_)
            | Subject::StaleCopy(_)
            | Subject::Annotations(_)
            | Subject::Attributes(_)
            | Subject::DerivedRow(_)
            | Subject::ReplicaStep(_)
            | Subject::Lifecycle(_)
            | Subject::Holds(_)
            | Subject::Reservations(_)
            | Subject::VersionSkips(_)
            | Subject::Decision(_)
            | Subject::Versions(_)
            | Subject::Attempts(_)
            | Subject::Causal(_)
            | Subject::ItemIndex(_)
            | Subject::Shards(_)
            | Subject::Recovery(_)
            | Subject::Bench(_) => None,
        }
    }
}

impl Size {
    /// The size's world with all guards enabled, or `None` if it is not a world of rows.
    pub fn world(&self) -> Option<World> {
        self.subject(None).rows()
    }

    /// Builds the size's world, with the guard of `flaw` disabled if one is given.
    pub fn subject(&self, flaw: Option<Flaw>) -> Subject {
        match self.particulars {
            WorldConfig::Rows(configure) => {
                let mut world = self.build_row_world(configure).expecting(self.exception);
                if let Some(flaw) = flaw {
                    world.protocol = world.protocol.without_guard(flaw);
                }
                Subject::Rows(Box::new(world))
            }
            WorldConfig::Blocks(plan) => Subject::Blocks(BlockWorld::new(plan, flaw)),
            WorldConfig::Events => Subject::Events(EventWorld::new(self.script, flaw)),
            WorldConfig::Date => Subject::Date(DateWorld::new(self.script, flaw)),
            WorldConfig::Keys => Subject::Keys(KeyWorld::new(self.script, flaw)),
            WorldConfig::Revocation => Subject::Revocation(RevocationWorld::new(self.script, flaw)),
            WorldConfig::Shares => Subject::Shares(ShareWorld::new(self.script, flaw)),
            WorldConfig::SoleReplica => Subject::SoleReplica(SoleReplicaWorld::new(self.script, flaw)),
            WorldConfig::StaleCopy => Subject::StaleCopy(StaleCopyWorld::new(self.script, flaw, self.exception)),
            WorldConfig::Annotations => Subject::Annotations(AnnotationWorld::new(self.script, flaw)),
            WorldConfig::Attributes => Subject::Attributes(AttributeWorld::new(self.script, flaw)),
            WorldConfig::ReplicaStep => Subject::ReplicaStep(ReplicaStepWorld::new(self.script, flaw)),
            WorldConfig::DerivedRow => Subject::DerivedRow(DerivedRowWorld::new(self.script, flaw)),
            WorldConfig::Lifecycle => Subject::Lifecycle(LifecycleWorld::new(self.script, flaw)),
            WorldConfig::Holds => Subject::Holds(HoldWorld::new(self.script, flaw)),
            WorldConfig::Reservations => Subject::Reservations(ReservationWorld::new(self.script, flaw)),
            WorldConfig::VersionSkips => Subject::VersionSkips(SkipWorld::new(self.script, flaw)),
            WorldConfig::Decision(topic) => Subject::Decision(DecisionWorld::new(topic, self.script, flaw)),
            WorldConfig::Attempts => Subject::Attempts(AttemptWorld::new(self.script, flaw)),
            WorldConfig::Versions(setup) => {
                Subject::Versions(VersionWorld::new(self.script, setup, flaw).expecting(self.exception))
            }
            WorldConfig::Causal(setup) => {
                Subject::Causal(CausalWorld::new(self.script, setup, flaw).expecting(self.exception))
            }
            WorldConfig::ItemIndex => Subject::ItemIndex(IndexWorld::new(self.script, flaw)),
            WorldConfig::Shards(setup) => Subject::Shards(ShardWorld::new(self.script, setup, flaw)),
            WorldConfig::Recovery(setup) => Subject::Recovery(RecoveryWorld::new(self.script, setup, flaw)),
            WorldConfig::Usage(layouts) => Subject::Usage(UsageWorld::new(self.script, layouts, flaw)),
            WorldConfig::Bench(trial) => Subject::Bench(Case { trial, script: self.script, nodes: self.replicas }),
        }
    }

    /// The expected verdict: whether the claim holds at this size, or is known to be violated.
    pub fn verdict(&self) -> Verdict {
        match self.particulars {
            _ if self.exception.is_some() => Verdict::Broken,
            WorldConfig::Rows(_)
            | WorldConfig::Blocks(_)
            | WorldConfig::Events
            | WorldConfig::Usage(_)
            | WorldConfig::Date
            | WorldConfig::Keys
            | WorldConfig::Revocation
            | WorldConfig::Shares
            | WorldConfig::SoleReplica
            | WorldConfig::StaleCopy
            | WorldConfig::Annotations
            | WorldConfig::Attributes
            | WorldConfig::DerivedRow
            | WorldConfig::ReplicaStep
            | WorldConfig::Lifecycle
            | WorldConfig::Holds
            | WorldConfig::Reservations
            | WorldConfig::VersionSkips
            | WorldConfig::Decision(_)
            | WorldConfig::Attempts
            | WorldConfig::ItemIndex
            | WorldConfig::Shards(_)
            | WorldConfig::Recovery(_)
            | WorldConfig::Versions(_)
            | WorldConfig::Causal(_) => Verdict::Kept,
            WorldConfig::Bench(trial) => trial.verdict,
        }
    }

    fn build_row_world(&self, configure: fn(&mut World)) -> World {
        let script = Script::parse(self.script).expect("a claim's script is valid");
        let mut world = World::new(script, self.replicas);
        configure(&mut world);
        if self.search == Search::Strides { world.with_separate_replies() } else { world }
    }

    /// Searches the size with all guards enabled.
    pub fn search(&self) -> Report {
        self.search_as(self.search)
    }

    /// Searches the size with all guards enabled, using another strategy.
    pub fn search_as(&self, search: Search) -> Report {
        self.search_without(None, search)
    }

    fn search_without(&self, flaw: Option<Flaw>, strategy: Search) -> Report {
        let subject = self.subject(flaw);
        if let Subject::Rows(world) = &subject {
            let convert =
                |path: rows::FailureTrace| path.map_or_else(Counterexample::Transcript, Counterexample::Walked);
            rows::search(world, strategy).map(convert)
        } else if let Subject::Blocks(world) = &subject {
            blocks::search(*world, strategy).map(Counterexample::Blocks)
        } else if let Subject::Bench(case) = &subject {
            case.search(strategy).map(Counterexample::Bench)
        } else {
            let world = subject.erased();
            (world.search(strategy)).map(|trail| Counterexample::Transcript(trail.transcript(&*world)))
        }
    }

    /// The title that identifies the size in output and on the command line.
    pub fn title(&self) -> String {
        if let WorldConfig::Bench(trial) = self.particulars {
            return format!("{} ({}; {})", self.script, trial.guarantee.name(), self.about);
        }
        if let WorldConfig::Versions(setup) = self.particulars {
            return format!("{} ({}, {setup})", self.script, self.about);
        }
        if let WorldConfig::Causal(setup) = self.particulars {
            return format!("{} ({}, {setup})", self.script, self.about);
        }
        if let WorldConfig::Shards(setup) = self.particulars {
            return format!("{} ({}, {setup})", self.script, self.about);
        }
        if let WorldConfig::Recovery(setup) = self.particulars {
            return format!("{} ({}, {setup})", self.script, self.about);
        }
        let suffix = if self.replicas == 3 { String::new() } else { format!(", {} replicas", self.replicas) };
        format!("{} ({}{suffix})", self.script, self.about)
    }
}
