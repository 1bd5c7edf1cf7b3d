//! A cached copy of a small table, of which at most one scan is in flight.
//!
//! Anonymous requests look up providers and roles. However many of them arrive, they share one scan.

use std::sync::Arc;
use std::time::Duration;

use trellis_env::{Boxed, Env};
use trellis_locks::Mutex;
use trellis_s3api::error::StoreError;

/// The limit for waiting for other scans and for scanning. Without a quorum, a queue would otherwise grow.
const SCAN_TIMEOUT: Duration = Duration::from_secs(15);

/// The rows of a table.
pub(crate) type Rows<T> = Arc<[Arc<T>]>;

/// A scan that has not started yet.
pub(crate) type Scan<'s, T> = Boxed<'s, Result<Vec<T>, StoreError>>;

pub(crate) struct Snapshot<T> {
    env: Env,
    state: Mutex<State<T>>,
    scanning: tokio::sync::Mutex<()>,
}

struct State<T> {
    /// The number of scans that have started. It orders scans and calls without a clock.
    scans: u64,
    /// The scans up to this number may have missed a change that this node made.
    outdated_scans: u64,
    latest: Option<Completed<T>>,
}

struct Completed<T> {
    number: u64,
    started_at: Duration,
    rows: Rows<T>,
}

impl<T> Snapshot<T> {
    pub(crate) fn new(env: &Env) -> Self {
        Snapshot {
            env: env.clone(),
            state: Mutex::new(State { scans: 0, outdated_scans: 0, latest: None }),
            scanning: tokio::sync::Mutex::new(()),
        }
    }

    /// The rows from a scan that started less than `max_age` ago, or after this call.
    pub(crate) async fn get(&self, max_age: Duration, scan: Scan<'_, T>) -> Result<Rows<T>, StoreError> {
        let earlier_scans = self.state.lock().scans;
        let cached = || {
            let state = self.state.lock();
            let latest = state.latest.as_ref()?;
            let is_recent =
                self.now().saturating_sub(latest.started_at) < max_age && latest.number > state.outdated_scans;
            (is_recent || latest.number > earlier_scans).then(|| latest.rows.clone())
        };
        if let Some(rows) = cached() {
            return Ok(rows);
        }
        let refresh = async {
            let _scanning = self.scanning.lock().await;
            if let Some(rows) = cached() {
                return Ok(rows);
            }
            let number = self.count_scan();
            let started_at = self.now();
            let rows: Rows<T> = scan.await?.into_iter().map(Arc::new).collect();
            self.state.lock().latest = Some(Completed { number, started_at, rows: rows.clone() });
            Ok(rows)
        };
        let result = self.env.timeout(SCAN_TIMEOUT, refresh).await;
        result.unwrap_or_else(|_| Err(StoreError::Unavailable("too few replicas responded in time".to_owned())))
    }

    /// Makes later calls see a change that this node has made.
    pub(crate) fn invalidate(&self) {
        let mut state = self.state.lock();
        state.outdated_scans = state.scans;
    }

    fn count_scan(&self) -> u64 {
        let mut state = self.state.lock();
        state.scans += 1;
        state.scans
    }

    fn now(&self) -> Duration {
        self.env.clock.monotonic_with_suspend()
    }
}
