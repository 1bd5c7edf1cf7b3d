//! The *slot* for one node index of a simulated cluster: its current machine, which can be replaced, and the process
//! that runs on that machine.

use std::sync::Arc;

use trellis_cluster::{DiskReport, Limits, PeerLogs};
use trellis_env::simulation::SimulatedNode;
use trellis_link::Service;
use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::layout::Member;
use trellis_storage::{Blocks, MemoryBlockDisk, MemoryDisk, Rows};
use trellis_store::assembly::AssembledNode;

use super::backup::Backup;
use super::cluster::SecretFiles;

/// A node, and the state that survives its restarts.
pub(super) struct Slot {
    /// The limits for the next start.
    pub(super) limits: Mutex<Limits>,
    /// The disks that the node reports to its peers.
    pub(super) disk_reports: Arc<Mutex<Vec<DiskReport>>>,
    machine: Mutex<Machine>,
    process: Mutex<Process>,
    backup: Mutex<Option<Backup>>,
}

/// The identity and the disks of a node.
#[derive(Clone)]
pub(super) struct Machine {
    pub(super) member: Member,
    /// The disk of the row store, which holds the metadata.
    pub(super) rows: MemoryDisk,
    pub(super) blocks: MemoryBlockDisk,
    /// What the node has recorded about its peers' commit logs, by which it detects a peer that was restored from an
    /// old copy.
    pub(super) peer_logs: Arc<Mutex<PeerLogs>>,
    pub(super) secrets: SecretFiles,
}

/// One run of a node, from its start until it crashes. The optional parts are `None` before the first start.
#[derive(Clone)]
pub(super) struct Process {
    pub(super) node: SimulatedNode,
    pub(super) assembled: Option<AssembledNode>,
    /// The service that handles requests from peers.
    pub(super) service: Option<Arc<dyn Service>>,
    pub(super) row_store: Option<Arc<dyn Rows>>,
    /// The block store, from which fault injectors pick blocks to corrupt.
    pub(super) blocks: Option<Arc<dyn Blocks>>,
}

impl Slot {
    pub(super) fn new(member: Member, node: SimulatedNode, limits: Limits) -> Self {
        let process = Process { node, assembled: None, service: None, row_store: None, blocks: None };
        Slot {
            limits: Mutex::new(limits),
            disk_reports: Arc::default(),
            machine: Mutex::new(Machine::new(member)),
            process: Mutex::new(process),
            backup: Mutex::new(None),
        }
    }

    pub(super) fn machine(&self) -> Machine {
        self.machine.lock().clone()
    }

    /// Installs a machine with a new identity and empty disks.
    pub(super) fn replace_machine(&self) {
        let mut machine = self.machine.lock();
        let mut member = machine.member.clone();
        member.key[0] = member.key[0].wrapping_add(1);
        member.id = Member::derive_id(&member.key, &member.disk);
        *machine = Machine::new(member);
    }

    /// Installs another machine, or an earlier state of this one.
    pub(super) fn install(&self, machine: Machine) {
        *self.machine.lock() = machine;
    }

    /// The latest backup of the row store, if any.
    pub(super) fn backup(&self) -> MutexGuard<'_, Option<Backup>> {
        self.backup.lock()
    }

    pub(super) fn restart_node(&self) -> SimulatedNode {
        let node = self.process().node.clone();
        node.restart()
    }

    pub(super) fn process(&self) -> MutexGuard<'_, Process> {
        self.process.lock()
    }
}

impl Process {
    /// The node, unless it is down.
    pub(super) fn running(&self) -> Option<&AssembledNode> {
        self.assembled.as_ref().filter(|_| self.node.is_up())
    }
}

impl Machine {
    /// An independent copy of everything that is durable now.
    pub(super) fn snapshot(&self) -> Self {
        let peer_logs = self.peer_logs.lock().clone();
        Machine {
            member: self.member.clone(),
            rows: self.rows.copy(),
            blocks: self.blocks.copy(),
            peer_logs: Arc::new(Mutex::new(peer_logs)),
            secrets: self.secrets.copy(),
        }
    }

    pub(super) fn new(member: Member) -> Self {
        Machine {
            member,
            rows: MemoryDisk::new(),
            blocks: MemoryBlockDisk::new(),
            peer_logs: Arc::default(),
            secrets: SecretFiles::default(),
        }
    }
}
