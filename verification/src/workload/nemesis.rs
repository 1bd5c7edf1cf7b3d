//! Injects faults into a cluster on a schedule, and leaves every process serving at the end.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use fastrand::Rng;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::oneshot::{self, Receiver};

use super::inject::Injection;
use super::operator::Operator;
use crate::cluster::{Cluster, ClusterError, Disks, Harness, Replaced, Shape, Wiring};

/// A fault in a process or its environment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Fault {
    /// `kill -9`, then a restart.
    Kill,
    /// `SIGSTOP`, then `SIGCONT`.
    Pause,
    /// `SIGSTOP`, then several layout changes, then `SIGCONT` (with `--layouts-every-ms`).
    Oversleep,
    /// All traffic between a node and one or all of its peers is blocked, without closing any connection.
    Cut,
    /// Traffic is blocked in one direction: a node can send but not receive, or receive but not send.
    CutOneWay,
    /// Traffic between a node and its peers is delayed by up to 300 ms, with a different delay in each direction.
    Delay,
    /// All connections between a node and its peers are reset.
    Reset,
    /// A restart with up to a minute of clock skew, which the node must detect if it is large, then a restart with a
    /// correct clock. Requires `trellis-seeded`.
    Skew,
    /// A node's disk fills up completely or almost, then space is freed. Requires permission to mount a tmpfs.
    FullDisk,
    /// A node restarts with an older copy of its data, and must stop serving and report why. Its data is then
    /// restored.
    OldCopy,
    /// A node fails permanently, and the operator replaces it with a new one (with `--layouts-every-ms`).
    Replace,
    /// A node is stopped and restarted with an older or newer version (`--other-binary`). If this is the only fault, it
    /// is a rolling upgrade and rollback, one node at a time, and clients must see no errors. They retry rejected or
    /// interrupted requests on another node, as SDKs behind a load balancer do.
    Exchange,
    /// All faults that are possible here. The others are listed.
    All,
}

impl Fault {
    /// All individual faults.
    pub const INDIVIDUAL: [Fault; 12] = [
        Fault::Kill,
        Fault::Pause,
        Fault::Oversleep,
        Fault::Cut,
        Fault::CutOneWay,
        Fault::Delay,
        Fault::Reset,
        Fault::Skew,
        Fault::FullDisk,
        Fault::OldCopy,
        Fault::Replace,
        Fault::Exchange,
    ];

    /// The fault's name on the command line.
    pub fn name(self) -> String {
        let value = clap::ValueEnum::to_possible_value(&self);
        value.map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

/// The properties of a run that determine which faults are possible.
#[derive(Clone, Copy, Debug)]
pub struct Capabilities {
    /// How the nodes are distributed over processes.
    pub shape: Shape,
    /// Whether the binary reads a clock error from its environment.
    pub can_skew: bool,
    /// Whether file systems can be mounted.
    pub can_mount: bool,
    /// Whether an operator changes the layout.
    pub has_operator: bool,
    /// Whether another version of the binary is available.
    pub has_other_binary: bool,
}

impl Capabilities {
    /// Why a fault cannot be injected in this run, or `None` if it can.
    pub fn unsupported_reason(&self, fault: Fault) -> Option<&'static str> {
        let requirement = match fault {
            Fault::Kill | Fault::Pause | Fault::All => return None,
            Fault::Cut | Fault::CutOneWay | Fault::Delay | Fault::Reset => (true, ""),
            Fault::Skew => (self.can_skew, "only trellis-seeded supports clock skew"),
            Fault::FullDisk => (self.can_mount, "neither root nor a user namespace can mount a tmpfs here"),
            Fault::OldCopy => (true, ""),
            Fault::Exchange => (self.has_other_binary, "there is no other version (--other-binary)"),
            Fault::Replace | Fault::Oversleep => (self.has_operator, "there is no operator (--layouts-every-ms)"),
        };
        match (self.shape, requirement) {
            (Shape::Dev, _) => Some("all nodes are in one process (--shape servers)"),
            (Shape::Servers, (true, _)) => None,
            (Shape::Servers, (false, reason)) => Some(reason),
        }
    }
}

/// Makes anti-entropy repair more frequent than by default, because a run waits for it at the end.
const REPAIR_SETTINGS: &str = "\n[limits]\nrepair_interval_ms = 10_000\n";

/// The links, disks and settings that a cluster needs for these faults.
pub fn harness(faults: &[Fault]) -> Harness {
    let link_faults = [Fault::Cut, Fault::CutOneWay, Fault::Delay, Fault::Reset];
    let links = if faults.iter().any(|fault| link_faults.contains(fault)) { Wiring::Proxied } else { Wiring::Direct };
    let disks = if faults.contains(&Fault::FullDisk) { Disks::Small } else { Disks::Shared };
    Harness { links, disks, settings: REPAIR_SETTINGS.to_owned(), ..Harness::default() }
}

/// Which faults are injected, and when.
#[derive(Clone, Debug)]
pub struct Schedule {
    /// The faults to choose from, one at a time. If this is empty, none is injected.
    pub faults: Vec<Fault>,
    /// The average pause between two faults.
    pub every: Duration,
    /// The longest time for which a process is down or paused.
    pub outage_max: Duration,
    /// Determines the faults, their targets and their timing.
    pub seed: u64,
    /// The operator that changes layouts, if any.
    pub operator: Option<Operator>,
}

impl Schedule {
    /// Whether the schedule consists only of planned maintenance, that is, a rolling upgrade.
    pub fn is_planned(&self) -> bool {
        !self.faults.is_empty() && self.faults.iter().all(|fault| *fault == Fault::Exchange)
    }
}

/// The faults that were injected, and their effects.
#[derive(Debug, Default)]
pub struct FaultLog {
    /// How often each fault was injected.
    pub(super) counts: BTreeMap<Fault, u32>,
    /// How often each effect was observed.
    pub(super) effects: BTreeMap<&'static str, u64>,
    /// Descriptions of incorrect reactions to the faults.
    pub violations: Vec<String>,
    /// The nodes that were replaced permanently.
    pub(super) replaced: Vec<Replaced>,
}

impl FaultLog {
    /// The total number of faults.
    fn count(&self) -> u32 {
        self.counts.values().sum()
    }

    pub(super) fn count_effect(&mut self, effect: &'static str, count: u64) {
        *self.effects.entry(effect).or_default() += count;
    }
}

impl Display for FaultLog {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} faults", self.count())?;
        for (number, (fault, count)) in self.counts.iter().enumerate() {
            let separator = if number == 0 { ": " } else { ", " };
            write!(f, "{separator}{} {count}", fault.name())?;
        }
        for (effect, count) in self.effects.iter().filter(|(_, count)| **count > 0) {
            write!(f, "; {count} {effect}")?;
        }
        Ok(())
    }
}

/// Runs a workload while faults are injected. Afterwards every process serves again.
pub async fn run_with_faults<T>(
    cluster: &mut Cluster,
    schedule: &Schedule,
    workload: impl Future<Output = T>,
) -> Result<(T, FaultLog), ClusterError> {
    let (done_sender, done_receiver) = oneshot::channel();
    let signalling_workload = async {
        let result = workload.await;
        // Stop the injection. Sending fails only if the injection has already ended.
        let _ = done_sender.send(());
        Ok(result)
    };
    tokio::try_join!(signalling_workload, inject_faults(cluster, schedule, done_receiver))
}

/// Injects faults until `done_receiver` is signalled, and returns a report of them.
async fn inject_faults(
    cluster: &mut Cluster,
    schedule: &Schedule,
    mut done_receiver: Receiver<()>,
) -> Result<FaultLog, ClusterError> {
    let mut rng = Rng::with_seed(schedule.seed);
    let mut injected = FaultLog::default();
    let mut remaining = Vec::new();
    while !schedule.faults.is_empty() {
        let pause = schedule.every.mul_f64(0.5 + rng.f64());
        if tokio::time::timeout(pause, &mut done_receiver).await.is_ok() {
            break;
        }
        let member =
            if schedule.is_planned() { injected.count() as usize % cluster.len() } else { rng.usize(0..cluster.len()) };
        // No fault repeats until all have occurred, so that a short run also covers each of them.
        if remaining.is_empty() {
            remaining.clone_from(&schedule.faults);
        }
        let fault = remaining.swap_remove(rng.usize(0..remaining.len()));
        let outage = schedule.outage_max.mul_f64(rng.f64());
        *injected.counts.entry(fault).or_default() += 1;
        let operator = schedule.operator.as_ref();
        let mut injection = Injection { cluster, member, outage, operator, rng: &mut rng, injected: &mut injected };
        if let Err(source) = injection.run(fault).await {
            return Err(ClusterError::DuringFaults {
                last_fault: fault.name(),
                node: member + 1,
                all_faults: injected.to_string(),
                source: Box::new(source),
            });
        }
        if !matches!(done_receiver.try_recv(), Err(TryRecvError::Empty)) {
            break;
        }
    }
    let stats = cluster.proxy_stats();
    injected.count_effect("chunks delayed between nodes", stats.delayed);
    injected.count_effect("connections reset", stats.reset);
    Ok(injected)
}
