//! The invitations that a node gave out, in a file that only the node can read. It has no secret of them, only their digests.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_cluster::Layouts;
use trellis_cluster::folder::NodeName;
use trellis_env::secret_file::{self, SecretFileError};
use trellis_env::{Boxed, Env};
use trellis_link::{ClusterSecret, Host, PeerId};
use trellis_s3api::object::hex;
use trellis_spec::row::BlockName;

use super::{Asked, Invitation, Newcomer, Told, Welcome};
use crate::kept_layout;

const FILE: &str = "invitations.json";
/// Invitations that are good at a time.
const INVITATIONS_MAX: usize = 16;

/// What a node tells its guests, and whom.
pub struct Invitations {
    env: Env,
    data: PathBuf,
    name: NodeName,
    secret: ClusterSecret,
    region: String,
    layouts: Arc<Layouts>,
    given: Mutex<Vec<Given>>,
}

/// An invitation that was given out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Given {
    /// BLAKE2b-256 of its secret, in hexadecimal digits.
    digest: String,
    /// Until when it is good: milliseconds since the Unix epoch.
    until_ms: u64,
    /// For how many more machines.
    left: u32,
    /// Who came with it.
    newcomers: Vec<Newcomer>,
}

impl Invitations {
    /// Those that the node in this data folder gave out.
    pub fn open(
        env: Env,
        data: PathBuf,
        name: NodeName,
        secret: ClusterSecret,
        region: String,
        layouts: Arc<Layouts>,
    ) -> Arc<Self> {
        // One that cannot be read lets nobody in; a new invitation replaces it.
        let given = std::fs::read_to_string(data.join(FILE)).ok();
        let given = given
            .and_then(|text| serde_json::from_str(&text).ok())
            .unwrap_or_default();
        Arc::new(Invitations {
            env,
            data,
            name,
            secret,
            region,
            layouts,
            given: Mutex::new(given),
        })
    }

    /// Gives out an invitation for so many machines and so long; they are to dial `address`.
    pub fn give(&self, address: String, machines: u32, valid_s: u64) -> Result<Invitation, SecretFileError> {
        let secret = self.env.random_id();
        let now_ms = self.now_ms();
        let mut given = self.given.lock().unwrap_or_else(PoisonError::into_inner);
        given.retain(|given| given.until_ms > now_ms && given.left > 0);
        let excess = (given.len() + 1).saturating_sub(INVITATIONS_MAX);
        given.drain(..excess);
        given.push(Given {
            digest: digest(&secret),
            until_ms: now_ms.saturating_add(valid_s.saturating_mul(1000)),
            left: machines,
            newcomers: Vec::new(),
        });
        self.write(&given)?;
        Ok(Invitation {
            secret,
            host: self.name.key,
            address,
        })
    }

    /// The cluster's initial layout, as a configuration file has it. It is unavailable while a node first starts.
    pub fn initial_layout(&self) -> Option<String> {
        kept_layout::text_of(&self.data)
    }

    fn admit(&self, guest: PeerId, asked: &[u8]) -> Result<Welcome, String> {
        let Asked { secret, newcomer } = serde_json::from_slice(asked).map_err(|_| {
            "the inviting node cannot parse the request: run the same version on both machines".to_owned()
        })?;
        if newcomer.id.key != guest {
            return Err("the node ID in the request does not match the key of the connection".to_owned());
        }
        let secret = trellis_s3api::object::unhex::<16>(&secret).unwrap_or_default();
        let (digest, now_ms) = (digest(&secret), self.now_ms());
        let initial_layout = self
            .initial_layout()
            .ok_or_else(|| "the inviting node is still starting; retry in a moment".to_owned())?;
        let mut given = self.given.lock().unwrap_or_else(PoisonError::into_inner);
        // What is compared is a digest: how long it takes tells nothing of the secret.
        let known = given.iter_mut().find(|given| given.digest == digest);
        let known = known.filter(|given| given.until_ms > now_ms);
        let known = known.ok_or_else(|| {
            "the invitation is invalid or has expired: `trellis invite` on a node of the cluster prints a new one"
                .to_owned()
        })?;
        // Who was cut off comes again.
        let is_new = known.newcomers.iter().all(|before| before.id != newcomer.id);
        if is_new && known.left == 0 {
            return Err(
                "the invitation has already admitted its maximum number of machines: `trellis invite` prints a new one"
                    .to_owned(),
            );
        }
        known.left -= u32::from(is_new);
        known.newcomers.retain(|before| before.id != newcomer.id);
        known.newcomers.push(newcomer.clone());
        let (newcomers, left) = (known.newcomers.clone(), known.left);
        self.write(&given).map_err(|error| {
            tracing::warn!(%error, "failed to record the use of an invitation");
            "the inviting node failed to record the new node; see its log for the cause".to_owned()
        })?;
        tracing::info!(id = %newcomer.id, zone = newcomer.zone, left, "machine admitted by invitation");
        Ok(Welcome {
            cluster_secret: hex(self.secret.bytes()),
            initial_layout,
            region: self.region.clone(),
            host: self.name,
            newcomers,
            left,
            layout_version: self.layouts.now().newest().0,
        })
    }

    fn write(&self, given: &[Given]) -> Result<(), SecretFileError> {
        let text = serde_json::to_vec(given).expect("invitations have only texts as keys");
        secret_file::write(&self.data.join(FILE), &text)
    }

    fn now_ms(&self) -> u64 {
        self.env.clock.wall_us() / 1000
    }
}

impl Host for Invitations {
    fn receive(&self, guest: PeerId, asked: Bytes) -> Boxed<'_, (Bytes, Option<String>)> {
        let (told, refusal) = match self.admit(guest, &asked) {
            Ok(welcome) => (Told::Welcome(welcome), None),
            Err(why) => (Told::Refused(why.clone()), Some(why)),
        };
        let told = serde_json::to_vec(&told).expect("what newcomers are told has only texts as keys");
        Box::pin(std::future::ready((told.into(), refusal)))
    }
}

fn digest(secret: &[u8; 16]) -> String {
    BlockName::of(secret).to_string()
}
