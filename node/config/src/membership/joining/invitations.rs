//! The invitations that a node has issued. They are stored in a file that only the node can read, and that contains
//! digests instead of their secrets.
//!
//! The [parent module](super) describes invitations.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_locks::Mutex;

use trellis_cluster::Layouts;
use trellis_cluster::folder::NodeName;
use trellis_env::audit::{Entry, Via};
use trellis_env::secret_file::{self, SecretFileError};
use trellis_env::{Boxed, Env, blocking};
use trellis_link::{Host, Keychain, PeerId};
use trellis_s3api::object::hex;
use trellis_spec::row::BlockName;

use super::{Invitation, JoinReply, JoinRequest, Newcomer, Welcome};
use crate::stored_layout;

const FILE: &str = "invitations.json";
/// The maximum number of concurrently valid invitations. A further one revokes the oldest.
const INVITATIONS_MAX: usize = 16;

/// Issues invitations, and serves the join requests that present them.
pub struct Invitations {
    env: Env,
    data: PathBuf,
    name: NodeName,
    /// Invitations deliver its current secret, and expire when that is rotated.
    keychain: Arc<Keychain>,
    region: String,
    layouts: Arc<Layouts>,
    issued: Mutex<Vec<IssuedInvitation>>,
}

/// The stored record of an invitation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct IssuedInvitation {
    /// The BLAKE2b-256 hash of the secret, in hexadecimal.
    digest: String,
    /// The expiry time, in milliseconds since the Unix epoch.
    until_ms: u64,
    /// The number of machines that can still join.
    left: u32,
    /// The machines that have joined with this invitation.
    newcomers: Vec<Newcomer>,
    /// The generation of the cluster secret when the invitation was issued. A rotation cancels the invitation.
    #[serde(default)]
    generation: u32,
}

impl Invitations {
    /// Loads the invitations from the data directory `data`.
    pub fn open(
        env: Env,
        data: PathBuf,
        name: NodeName,
        keychain: Arc<Keychain>,
        region: String,
        layouts: Arc<Layouts>,
    ) -> Arc<Self> {
        // An unreadable file admits no machine, and the next invitation overwrites it.
        let issued = std::fs::read_to_string(data.join(FILE)).ok();
        let issued = issued.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default();
        Arc::new(Invitations { env, data, name, keychain, region, layouts, issued: Mutex::new(issued) })
    }

    /// The current cluster secret, and its generation.
    fn cluster_secret(&self) -> ([u8; 32], u32) {
        let state = self.keychain.state();
        (state.history().current().0, state.history().generation())
    }

    /// Issues an invitation to dial `address`, which admits `machines` machines within `valid_s` seconds.
    pub fn issue(&self, address: String, machines: u32, valid_s: u64) -> Result<Invitation, SecretFileError> {
        // The lock is held while the file is written, so even acquiring it can wait for the disk.
        blocking::run(|| self.record_invitation(address, machines, valid_s))
    }

    fn record_invitation(&self, address: String, machines: u32, valid_s: u64) -> Result<Invitation, SecretFileError> {
        let secret = self.env.random_id();
        let now_ms = self.now_ms();
        let mut issued = self.issued.lock();
        issued.retain(|issued| issued.until_ms > now_ms && issued.left > 0);
        let excess = (issued.len() + 1).saturating_sub(INVITATIONS_MAX);
        issued.drain(..excess);
        issued.push(IssuedInvitation {
            digest: digest(&secret),
            until_ms: now_ms.saturating_add(valid_s.saturating_mul(1000)),
            left: machines,
            newcomers: Vec::new(),
            generation: self.cluster_secret().1,
        });
        self.write(&issued)?;
        Ok(Invitation { secret, host: self.name.key, address })
    }

    /// The cluster's initial layout, as a configuration file has it. It is unavailable while a node first starts.
    pub fn initial_layout(&self) -> Option<String> {
        stored_layout::read_text(&self.data)
    }

    fn admit(&self, guest: PeerId, request: &[u8]) -> Result<Welcome, String> {
        let JoinRequest { secret, newcomer } = serde_json::from_slice(request).map_err(|_| {
            "the inviting node cannot parse the request: run the same version on both machines".to_owned()
        })?;
        if newcomer.id.key != guest {
            return Err("the node ID in the request does not match the key of the connection".to_owned());
        }
        let secret = trellis_s3api::object::unhex::<16>(&secret).unwrap_or_default();
        let digest = digest(&secret);
        let now_ms = self.now_ms();
        let initial_layout =
            self.initial_layout().ok_or_else(|| "the inviting node is still starting; retry in a moment".to_owned())?;
        let mut issued = self.issued.lock();
        // The comparison is of digests, so its timing reveals nothing about the secret.
        let invitation = issued.iter_mut().find(|issued| issued.digest == digest);
        let (cluster_secret, generation) = self.cluster_secret();
        let invitation = invitation.filter(|issued| issued.until_ms > now_ms && issued.generation == generation);
        let invitation = invitation.ok_or_else(|| {
            "the invitation is invalid or has expired: `trellis invite` on a node of the cluster prints a new one"
                .to_owned()
        })?;
        // A machine that was interrupted may retry without being counted twice.
        let is_new = invitation.newcomers.iter().all(|earlier| earlier.id != newcomer.id);
        if is_new && invitation.left == 0 {
            return Err(
                "the invitation has already admitted its maximum number of machines: `trellis invite` prints a new one"
                    .to_owned(),
            );
        }
        invitation.left -= u32::from(is_new);
        invitation.newcomers.retain(|earlier| earlier.id != newcomer.id);
        invitation.newcomers.push(newcomer.clone());
        let newcomers = invitation.newcomers.clone();
        let left = invitation.left;
        self.write(&issued).map_err(|error| {
            tracing::warn!(%error, "failed to record the use of an invitation");
            "the inviting node failed to record the new node; see its log for the cause".to_owned()
        })?;
        let mut entry = Entry::new(format!("node {}", newcomer.id), Via::Peer, "join by invitation".to_owned());
        entry.details = serde_json::json!({ "zone": newcomer.zone_name(), "machines_left": left });
        entry.log();
        Ok(Welcome {
            cluster_secret: hex(&cluster_secret),
            initial_layout,
            region: self.region.clone(),
            host: self.name,
            newcomers,
            left,
            layout_version: self.layouts.now().newest().0,
        })
    }

    fn write(&self, issued: &[IssuedInvitation]) -> Result<(), SecretFileError> {
        let text = serde_json::to_vec(issued).expect("invitations have only strings as keys");
        secret_file::write(&self.data.join(FILE), &text)
    }

    fn now_ms(&self) -> u64 {
        self.env.clock.wall_us() / 1000
    }
}

impl Host for Invitations {
    fn receive(&self, guest: PeerId, request: Bytes) -> Boxed<'_, (Bytes, Option<String>)> {
        let (reply, rejection) = match blocking::run(|| self.admit(guest, &request)) {
            Ok(welcome) => (JoinReply::Welcome(welcome), None),
            Err(reason) => (JoinReply::Refused(reason.clone()), Some(reason)),
        };
        let reply = serde_json::to_vec(&reply).expect("a reply has only strings as keys");
        Box::pin(std::future::ready((reply.into(), rejection)))
    }
}

fn digest(secret: &[u8; 16]) -> String {
    BlockName::of(secret).to_string()
}
