//! Timeouts that measure the lack of progress, so that a slow link makes a transfer slower instead of failing it.

use std::time::Duration;

use trellis_env::Boxed;
use trellis_link::{Lane, Progress, Traffic};
use trellis_spec::quorum::NodeId;

use super::calls::Calls;

/// The number of times that progress is sampled within one timeout.
const SAMPLES: u32 = 8;

impl Calls {
    /// The bytes that this node's calls to a peer have transferred so far.
    pub fn progress(&self, node: NodeId, lane: Lane) -> Progress {
        let progress = self.peer_of(node).map(|peer| self.network.progress(peer, lane));
        progress.unwrap_or_default()
    }

    /// All traffic with a peer, and the measured rates.
    pub fn traffic(&self, node: NodeId) -> Traffic {
        let traffic = self.peer_of(node).map(|peer| self.network.traffic(peer));
        traffic.unwrap_or_default()
    }

    /// Completes once `measure` has returned the same value for `limit`.
    pub fn stalled(&self, limit: Duration, measure: impl Fn(&Calls) -> u64 + Send + 'static) -> Boxed<'static, ()> {
        let calls = self.clone();
        Box::pin(async move {
            let (mut last, mut unchanged) = (measure(&calls), 0);
            while unchanged < SAMPLES {
                calls.env.clock.sleep(limit / SAMPLES).await;
                let current = measure(&calls);
                unchanged = if current == last { unchanged + 1 } else { 0 };
                last = current;
            }
        })
    }
}
