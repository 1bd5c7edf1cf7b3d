//! Runs this node's [`Calendar`]: supplies it with clock readings, and persists the last date that it accepted.
//!
//! Peers report their clocks in the replies to periodic *greetings* (`peers::trust`). `docs/design/dates.md` describes
//! the rules.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use trellis_env::Env;
use trellis_env::seeded::NodeRules;
use trellis_env::tags::table;
use trellis_link::PeerId;
use trellis_locks::Mutex;
use trellis_spec::date::{Calendar, Dates, Now, Reading, Record, Trust};
use trellis_storage::{Change, Position, Rows, RowsError, SpaceClass};

use crate::changes::Signal;
use crate::wire::{decode, encode};

/// The key of the record in the row store.
pub(crate) const RECORD_KEY: &[u8] = &[table::CLOCK];
/// The delay before the record is first stored, during which the node finds out whether it is alone.
const FIRST_CHECK_DELAY: Duration = Duration::from_millis(100);
/// The interval at which the record is compared with the stored one.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// An idle node updates its record only at multiples of this time, so that its disk can spin down. All nodes then write
/// at the same times, which matters because each commit also makes the peers write.
const IDLE_PERIOD_US: u64 = 12 * 3_600_000_000;
/// How long a disputed clock waits for the replies of the other peers.
const DISPUTE_TIMEOUT: Duration = Duration::from_secs(2);

/// This node's clock, checked against the clocks of its peers.
pub struct CheckedClock {
    env: Env,
    calendar: Mutex<Calendar<PeerId>>,
    /// Signals that the trust in the clock may have changed.
    changes: Signal,
    is_exempt: AtomicBool,
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

fn now(env: &Env) -> Now {
    Now { monotonic_us: micros(env.clock.monotonic()), wall_us: env.clock.wall_us() }
}

impl CheckedClock {
    pub(super) fn new(env: Env, skew_us: u64, peers: Vec<PeerId>) -> Arc<Self> {
        Arc::new(CheckedClock {
            calendar: Mutex::new(Calendar::new(skew_us, vec![peers], now(&env))),
            env,
            changes: Signal::default(),
            is_exempt: AtomicBool::new(false),
        })
    }

    /// Runs `call` on the calendar. The clocks are read under the lock, so that the calendar receives them in order.
    fn with_calendar<T>(&self, call: impl FnOnce(&mut Calendar<PeerId>, Now) -> T) -> T {
        let mut calendar = self.calendar.lock();
        call(&mut calendar, now(&self.env))
    }

    pub fn dates(&self) -> Dates {
        if self.is_exempt.load(Ordering::Relaxed) {
            Dates::exact(self.env.clock.wall_us())
        } else {
            self.with_calendar(|calendar, now| calendar.dates::<NodeRules>(now))
        }
    }

    /// See [`Calendar::collection_us`].
    pub(crate) fn collection_us(&self, grace_us: u64) -> u64 {
        if self.is_exempt.load(Ordering::Relaxed) {
            self.env.clock.wall_us()
        } else {
            self.with_calendar(|calendar, now| calendar.collection_us::<NodeRules>(now, grace_us))
        }
    }

    /// Disables the check, in simulations only.
    pub fn exempt(&self) {
        self.is_exempt.store(true, Ordering::Relaxed);
    }

    /// Sets the other storage nodes of each active layout.
    pub(super) fn set_voters(&self, voters: Vec<Vec<PeerId>>) {
        self.with_calendar(|calendar, now| calendar.set_voters::<NodeRules>(voters, now));
        self.changes.changed();
    }

    /// Records the result of a greeting that was sent at the monotonic time `sent_at`.
    pub(super) fn on_reply(&self, peer: PeerId, sent_at: Duration, wall_us: Option<u64>) {
        let sent_us = micros(sent_at);
        let reading = wall_us.map(|wall_us| Reading { wall_us, sent_us });
        let (before, after) = self.with_calendar(|calendar, now| {
            let before = calendar.dates::<NodeRules>(now).trust;
            calendar.on_reading::<NodeRules>(peer, reading, now);
            (before, calendar.dates::<NodeRules>(now).trust)
        });
        match (before, after) {
            (Trust::Outvoted(_), Trust::Outvoted(_)) => {}
            (_, Trust::Outvoted(by_us)) => tracing::error!(
                by_ms = by_us / 1000,
                "clock skew detected: most peers are ahead of this node by `by_ms` (behind if negative); this node \
                 coordinates no writes until its clock is corrected"
            ),
            (Trust::Outvoted(_) | Trust::Disputed | Trust::Unknown, Trust::Confirmed) => {
                tracing::info!("this node's clock is in sync with its peers");
            }
            _ => {}
        }
        if before != after {
            self.changes.changed();
        }
    }

    /// Waits for the peers to confirm or contradict the clock, which takes a moment after a start or a jump. If the
    /// clock jumps meanwhile, the result is `Disputed`, because the caller may already have used it.
    pub(crate) async fn await_trust(&self, timeout: Duration) -> Trust {
        let state =
            || self.with_calendar(|calendar, now| (calendar.dates::<NodeRules>(now).trust, calendar.jumped_us()));
        let (_, jumped_us) = state();
        let unknown = [Trust::Unknown];
        let undecided = [Trust::Unknown, Trust::Disputed];
        let _ = self.env.timeout(timeout, self.wait_while(&unknown)).await;
        if state().0 == Trust::Disputed {
            let _ = self.env.timeout(DISPUTE_TIMEOUT, self.wait_while(&undecided)).await;
        }
        match state() {
            (trust, jumped) if jumped == jumped_us => trust,
            _ => Trust::Disputed,
        }
    }

    async fn wait_while(&self, states: &[Trust]) {
        let mut changes = self.changes.subscribe();
        while states.contains(&self.dates().trust) {
            changes.changed().await;
        }
    }

    /// Accepts the clock of a single node. Returns false, and changes nothing, in a cluster.
    pub async fn confirm(&self, rows: &dyn Rows) -> Result<bool, RowsError> {
        let record = self.with_calendar(|calendar, now| {
            if calendar.is_alone() {
                calendar.confirm(now);
            }
            calendar.record()
        });
        match record {
            Some(record) => store(rows, &record).await.map(|()| true),
            None => Ok(false),
        }
    }

    /// The record that should be stored now, if there is one.
    fn current_record(&self) -> Option<Record> {
        self.with_calendar(|calendar, now| {
            // A member of a cluster needs a record too, because a forced layout can leave it alone.
            let is_confirmed = calendar.dates::<NodeRules>(now).trust == Trust::Confirmed;
            calendar.record().or(is_confirmed.then(|| Record::at(now.wall_us)))
        })
    }

    /// Updates the record before the row store is closed, because that of an idle node can be hours old. This blocks.
    pub fn record_at_shutdown(&self, rows: &dyn Rows) {
        if let (Some(record), Some(stored)) = (self.current_record(), load(rows))
            && record.supersedes(&stored)
            && let Err(error) = apply(rows, &record)
        {
            tracing::debug!(%error, "cannot record the date");
        }
    }

    /// Loads the record, and keeps it up to date for as long as the row store is open.
    pub(crate) fn persist_in(self: &Arc<Self>, rows: &Arc<dyn Rows>) {
        if let Some(record) = load(rows.as_ref()) {
            self.with_calendar(|calendar, now| calendar.restore(record, now));
        }
        let task = keep_record(self.env.clone(), Arc::downgrade(self), Arc::downgrade(rows));
        self.env.spawner.spawn("record the date", Box::pin(task));
    }
}

/// Loads the record. A corrupt one counts as missing, and is replaced.
fn load(rows: &dyn Rows) -> Option<Record> {
    decode(&rows.get(RECORD_KEY).ok()?.value?).ok()
}

fn apply(rows: &dyn Rows, record: &Record) -> Result<Position, RowsError> {
    let batch = vec![(Bytes::from_static(RECORD_KEY), Change::Put(encode(record)))];
    rows.apply_within(batch, SpaceClass::Upkeep)
}

async fn store(rows: &dyn Rows, record: &Record) -> Result<(), RowsError> {
    rows.durable(apply(rows, record)?).await
}

async fn keep_record(env: Env, clock: Weak<CheckedClock>, rows: Weak<dyn Rows>) {
    env.clock.sleep(FIRST_CHECK_DELAY).await;
    // The last commit and the idle period at the previous check, unless the next check is due regardless.
    let mut checked_at = None;
    while let (Some(clock), Some(rows)) = (clock.upgrade(), rows.upgrade()) {
        let mut changes = clock.changes.subscribe();
        let state = (rows.durable_so_far(), env.clock.wall_us() / IDLE_PERIOD_US);
        // The grace period after a jump counts running time, of which a crash must not lose much.
        let has_jumped = matches!(clock.dates().trust, Trust::Jumped { .. } | Trust::StartedBehind { .. });
        if let Some(record) = clock.current_record().filter(|_| has_jumped || checked_at != Some(state)) {
            checked_at = (!has_jumped).then_some(state);
            if load(rows.as_ref()).is_none_or(|stored| record.supersedes(&stored))
                && let Err(error) = store(rows.as_ref(), &record).await
            {
                tracing::debug!(%error, "cannot record the date; retrying");
                checked_at = None;
            }
        }
        drop((clock, rows));
        let _ = env.timeout(CHECK_INTERVAL, changes.changed()).await;
    }
}
