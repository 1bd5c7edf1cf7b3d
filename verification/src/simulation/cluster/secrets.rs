//! The keychains of simulated nodes, which hold the generations of the cluster secret, and the start of a stolen machine.

use std::sync::Arc;
use std::time::Duration;

use trellis_cluster::ReplicaService;
use trellis_env::simulation::SimulatedNode;
use trellis_env::{Boxed, Env};
use trellis_link::{ClusterSecret, Keychain, KeychainState, KeychainStore, PeerId, SaveError};
use trellis_locks::Mutex;
use trellis_spec::secret::History;
use trellis_storage::{Flush, MemoryBlocks, MemoryRows};
use trellis_store::SecretWrapping;
use trellis_store::assembly::{AssembledNode, NodeBuilder, NodeParts};

use super::SimulatedCluster;
use super::stores::{BLOCK_WRITE_TIME, FLUSH_MIN};
use crate::simulation::slot::Machine;

const FIRST_SECRET: [u8; 32] = [7; 32];
/// The time before a write of a keychain is durable, and again until that is reported.
const SAVE_TIME: Duration = Duration::from_millis(10);

/// The configured secret of a machine, and its keychain file.
#[derive(Clone)]
pub(in crate::simulation) struct SecretFiles {
    configured: ClusterSecret,
    stored: Arc<Mutex<Option<KeychainState>>>,
}

struct SimulatedFile(Env, SecretFiles);

impl Default for SecretFiles {
    fn default() -> Self {
        SecretFiles::new(FIRST_SECRET)
    }
}

impl SecretFiles {
    fn new(configured: [u8; 32]) -> Self {
        SecretFiles { configured: ClusterSecret::new(configured), stored: Arc::default() }
    }

    /// An independent copy.
    pub(in crate::simulation) fn copy(&self) -> Self {
        SecretFiles { configured: self.configured.clone(), stored: Arc::new(Mutex::new(self.load())) }
    }

    fn load(&self) -> Option<KeychainState> {
        self.stored.lock().clone()
    }

    fn history(&self) -> History {
        let state = self.load().unwrap_or_else(|| KeychainState::new(&self.configured));
        state.history().clone()
    }
}

impl KeychainStore for SimulatedFile {
    fn save(&self, state: Arc<KeychainState>) -> Boxed<'static, Result<(), SaveError>> {
        let env = self.0.clone();
        let stored = self.1.stored.clone();
        Box::pin(async move {
            env.clock.sleep(SAVE_TIME).await;
            *stored.lock() = Some(KeychainState::clone(&state));
            env.clock.sleep(SAVE_TIME).await;
            Ok(())
        })
    }
}

impl SimulatedCluster {
    /// Opens the keychain of a starting node. The network checks secrets only in runs that rotate them.
    pub(super) fn open_keychain(&self, machine: &Machine, env: &Env) -> SecretWrapping {
        let files = &machine.secrets;
        let file = Box::new(SimulatedFile(env.clone(), files.clone()));
        let keychain = Keychain::durable(env, &files.configured, files.load(), file);
        if self.rotates_secret {
            self.network.set_keychain(PeerId(machine.member.key), keychain.clone());
        }
        SecretWrapping::with_keychain(keychain)
    }

    /// The secrets on the disk of a node.
    pub(crate) fn secret_history(&self, index: usize) -> History {
        self.slots[index].machine().secrets.history()
    }

    /// Configures a new machine with the newest secret of any node, as its operator would.
    pub(super) fn configure_newest_secret(&self, index: usize) {
        let histories = (0..self.len()).map(|node| self.secret_history(node));
        let newest = histories.max_by_key(History::generation);
        let secrets = SecretFiles::new(newest.map_or(FIRST_SECRET, |history| history.current().0));
        let slot = &self.slots[index];
        slot.install(Machine { secrets, ..slot.machine() });
    }

    /// Starts a machine that belongs to no slot, without its background workers. Returns `None` if its disk is corrupt.
    pub(in crate::simulation) fn start_outside(&self, machine: &Machine) -> Option<(SimulatedNode, AssembledNode)> {
        let node = self.simulation.node("thief");
        let env = node.env();
        let key = PeerId(machine.member.key);
        machine.rows.cut_power_or_kill(self.simulation.draw(u64::MAX));
        machine.rows.restore_flipped_bits();
        machine.rows.set_full(false);
        let flush = Flush::After { least: FLUSH_MIN, most: 2 * FLUSH_MIN };
        let (rows, opened) = MemoryRows::open(&machine.rows, env.clone(), flush).ok()?;
        let parts = NodeParts {
            id: machine.member.id,
            key,
            layout: self.layout.clone(),
            rows: Arc::new(rows),
            opened,
            blocks: Arc::new(MemoryBlocks::open(&machine.blocks, env.clone(), BLOCK_WRITE_TIME)),
            peer_logs: machine.peer_logs.clone(),
            limits: self.slots[0].limits.lock().clone(),
        };
        let attach = |service: ReplicaService| (self.network.attach(&node, key, Arc::new(service)), ());
        let builder = NodeBuilder::open(&env, parts).ok()?;
        let (assembled, ()) = builder.connect(self.open_keychain(machine, &env), attach).ok()?;
        let others: Vec<_> = (0..self.len()).map(|index| (self.id(index), self.peer(index))).collect();
        assembled.meet(&others);
        // Nodes serve only peers that they have greeted. A real node announces itself if it can connect.
        for slot in &self.slots {
            if let Some(running) = slot.process().running() {
                running.trust.add_peers([key]);
            }
        }
        Some((node, assembled))
    }
}
