//! The coordinator's use of the [date](trellis_spec::date): stamps, due dates, and rows with ballots from the future.
//!
//! A ballot is *from the future* if a clock that was far ahead issued it (`docs/design/dates.md`).

use std::time::Duration;

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_link::Lane;
use trellis_spec::date::{Trust, deadline_extension_us};
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::register::{Fetch, Purpose, Reply, Request};
use trellis_spec::row::Address;
use trellis_spec::stamp::{Issuer, Stamp};

use super::quorum::poll::Replies;
use super::rows::operations::ClusterError;
use super::{Coordinator, new_incarnation};

/// For this long after a replica has reported a ballot from the future, writes with a deadline first query their row.
const PROBE_PERIOD: Duration = Duration::from_secs(3600);

impl Coordinator {
    /// The current time, for deciding whether an irreversible action such as an expiry is due. Such a decision must
    /// never use the wall clock or a stamp.
    pub fn due_us(&self) -> u64 {
        self.replica.dates().due_us
    }

    /// The current time, erring on the late side. Until the peers have confirmed this node's clock, this is the time of
    /// the peer whose clock is furthest ahead, so new data takes its time from [`creation_ms`](Self::creation_ms)
    /// instead.
    pub fn creation_us(&self) -> u64 {
        self.replica.dates().creation_us
    }

    /// The creation time of new data, from which its age is counted. Fails like [`check_clock`](Self::check_clock). The
    /// time is read after that check, because the clock can be confirmed while the check waits.
    pub async fn creation_ms(&self) -> Result<u64, ClusterError> {
        let dates = self.replica.dates();
        if dates.trust.allows_writes() {
            return Ok(dates.creation_us / 1000);
        }
        self.check_clock().await?;
        Ok(self.creation_us() / 1000)
    }

    /// The latest time of a stamp that a correct clock may have issued.
    pub fn latest_us(&self) -> u64 {
        self.creation_us().saturating_add(self.lead_max_us())
    }

    /// How far a stamp may be ahead of this clock. It is half of the skew that replicas accept, so that they still
    /// accept the stamp when this clock is ahead of theirs.
    fn lead_max_us(&self) -> u64 {
        self.limits.clock_skew_max_ms.saturating_mul(1000) / 2
    }

    /// Whether a time is later than any deadline that a correct clock can have set.
    pub fn is_far_ahead(&self, time_us: u64) -> bool {
        let valid_us = self.limits.upload_timeout_max_s.saturating_mul(1_000_000);
        time_us.saturating_sub(self.latest_us()) > valid_us.saturating_add(self.lead_max_us().saturating_mul(4))
    }

    /// Issues a unique stamp above `above`. If clocks agree, it is also above every stamp that this node has accepted.
    ///
    /// If this node's stamps have advanced further than replicas accept, it starts again from its clock under a new
    /// issuer ID (*incarnation*), as after a restart. Otherwise, one row with a ballot from the future, or a clock that
    /// was corrected, would keep this node from writing all other rows.
    pub fn stamp(&self, above: Stamp) -> Stamp {
        let now_us = self.replica.dates().stamp_us;
        let lead_us = self.lead_max_us();
        let latest_us = now_us.saturating_add(lead_us);
        let mut issuer = self.issuer();
        let is_needed = above.time >= latest_us && above.time.saturating_add(lead_us) >= issuer.last_us();
        if issuer.last_us() >= latest_us && !is_needed {
            *issuer = Issuer::new(new_incarnation(&self.env));
        }
        issuer.issue(now_us.max(self.replica.greatest_us().min(latest_us)), above)
    }

    /// The stamp that a retry must exceed, after an attempt that took `elapsed` has lost to the stamp `seen`.
    ///
    /// The other writers' clocks have advanced since, and will advance until the retry arrives. Without this lead, a
    /// coordinator that is far from the replicas, or whose clock is behind, would lose every time.
    pub fn with_lead(&self, seen: Stamp, elapsed: Duration, until_us: u64) -> Stamp {
        let lead_us = u64::try_from(elapsed.as_micros() * 2).unwrap_or(u64::MAX);
        // The retry's own stamp is one microsecond later.
        let limit_us = self.latest_us().min(until_us).saturating_sub(1);
        seen.max(Stamp::new(seen.time.saturating_add(lead_us).min(limit_us), 0))
    }

    /// Fails unless this node's clock may be used for a write.
    pub async fn check_clock(&self) -> Result<(), ClusterError> {
        if self.replica.dates().trust.allows_writes() {
            return Ok(());
        }
        match self.await_trust().await {
            Trust::Confirmed | Trust::Retained | Trust::Jumped { .. } => Ok(()),
            Trust::Unknown => Err(ClusterError::NoQuorum),
            Trust::Disputed | Trust::Outvoted(_) | Trust::StartedBehind { .. } => Err(ClusterError::Clock),
        }
    }

    #[boxed]
    pub(crate) async fn await_trust(&self) -> Trust {
        let timeout = Duration::from_millis(self.limits.request_deadline_ms);
        match self.replica.peer_trust().filter(|peer_trust| !peer_trust.is_refused()) {
            Some(peer_trust) => peer_trust.clock().await_trust(timeout).await,
            None => self.replica.dates().trust,
        }
    }

    /// How much later than usual the deadline for writing this row must be. It is zero unless the row has a ballot from
    /// the future. The other replicas are queried only if this node has seen such a ballot, so most writes need no
    /// round trip.
    pub async fn deadline_extension_us(&self, row: &Address) -> u64 {
        let local_bound = self.replica.serve_read(|| Ok(self.local_bound(row))).await;
        let local_us = deadline_extension_us::<NodeRules>(self.latest_us(), local_bound.unwrap_or_default().time);
        if local_us > 0 || self.last_future_ballot.was_within(PROBE_PERIOD, self.env.clock.monotonic()) {
            self.probe_extension_us(row).await.max(local_us)
        } else {
            0
        }
    }

    /// The greatest stamp that this node's replica of a row rejects.
    fn local_bound(&self, row: &Address) -> Stamp {
        let Ok(Some(cell)) = self.local_row(row, Fetch::Metadata) else {
            return Stamp::ZERO;
        };
        let epoch = self.replica.epoch(self.place_at(row).partition);
        let watermark = epoch.and_then(|epoch| self.replica.cells().watermark(epoch).ok()?.value);
        cell.promised.max(cell.ballot_or_watermark(watermark.unwrap_or_default()))
    }

    /// Like [`Self::deadline_extension_us`], but always queries a quorum. A request to prepare the zero ballot changes
    /// nothing, and its rejection reports the promise and the purge watermark, which a read omits.
    #[boxed]
    pub async fn probe_extension_us<'a>(&'a self, row: &'a Address) -> u64 {
        let place = self.place_at(row);
        let probe = || Call::Row {
            key: row.key.clone(),
            gate: None,
            request: Request::Prepare { ballot: Stamp::ZERO, purpose: Purpose::Settle },
        };
        let bound_in = |call_reply: CallReply| {
            let CallReply::Row { reply, .. } = call_reply else {
                return None;
            };
            self.observe(&reply);
            let Reply::Nack { seen: highest_stamp } = reply else {
                return Some(0);
            };
            Some(highest_stamp.time)
        };
        let is_quorum = |replies: &Replies<u64>| place.sets.has_quorum(|node| replies.contains_key(&node));
        let calls = place.sets.members().into_iter().map(|node| (node, probe()));
        let timeout = Duration::from_millis(self.limits.request_deadline_ms);
        let bounds = self.poll(&place, Lane::Control, calls, timeout, bound_in, is_quorum).await;
        deadline_extension_us::<NodeRules>(self.latest_us(), bounds.into_values().max().unwrap_or(0))
    }
}
