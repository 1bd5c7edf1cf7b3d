//! The *bulletin* of a node: the problems that it sees, and those that operators have been notified of. The admin crate
//! defines its content.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Notify;
use trellis_env::Env;
use trellis_locks::Mutex;

/// The bulletin that this node offers to its peers.
#[derive(Debug, Default)]
pub struct BulletinBoard {
    /// The bulletin, and the monotonic time of its expiry.
    current: Mutex<(Bytes, Duration)>,
    /// Signals that an operator has changed the destinations of notifications.
    pub reload: Notify,
}

impl BulletinBoard {
    /// Replaces the bulletin. It expires, so that peers do not rely on a node whose worker is stuck.
    pub fn publish(&self, bulletin: Bytes, expires: Duration) {
        *self.current.lock() = (bulletin, expires);
    }

    /// The bulletin, which is empty if there is none or it has expired.
    pub fn read(&self, env: &Env) -> Bytes {
        let (bulletin, expires) = self.current.lock().clone();
        if env.clock.monotonic() < expires { bulletin } else { Bytes::new() }
    }
}
