//! How much an access key may ask for in a second.
//!
//! Each server counts for itself. A key may ask for a second's worth at once; beyond that its requests are refused until
//! time has made up for them. Bytes are counted as soon as it is known how many there will be. A body of more than a
//! second's worth is let through, and the key waits afterwards.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hyper::header::{CONTENT_LENGTH, HeaderMap};
use tokio::time::Instant;

use crate::bucket::{AccessKey, Caller, Credential};
use crate::http::connection::now;
use crate::http::fault::{Code, Fault};

pub use crate::bucket::Rate;

/// Keys of which it is known what they used. When there are more, those that ask for nothing now are forgotten.
const KEYS_MAX: usize = 10_000;
const IDLE: Duration = Duration::from_secs(60);
/// Requests and bytes are counted in billionths, for time passes in nanoseconds.
const ONE: u128 = 1_000_000_000;

/// What access keys may ask of this server, and what they did.
#[derive(Debug, Default)]
pub struct Rates {
    /// For keys of which nothing else is said.
    default: Rate,
    used: Mutex<BTreeMap<AccessKey, Used>>,
}

/// A request of a key whose bytes are counted.
pub(crate) struct Metered {
    key: AccessKey,
    rate: Rate,
}

/// What a key used and time has not made up for yet.
#[derive(Debug)]
struct Used {
    requests: u128,
    bytes: u128,
    at: Instant,
    refused: u64,
}

impl Rates {
    /// Keys of which nothing else is said may ask for this much.
    pub fn new(default: Rate) -> Rates {
        Rates {
            default,
            used: Mutex::default(),
        }
    }

    /// How many requests of which keys were refused.
    pub fn refused(&self) -> Vec<(AccessKey, u64)> {
        let used = self.used();
        let refused = used.iter().filter(|(_, used)| used.refused > 0);
        refused.map(|(key, used)| (key.clone(), used.refused)).collect()
    }

    /// Counts a request and its body, or refuses it.
    pub(crate) fn admit(
        &self,
        caller: &Caller,
        credential: Option<&Credential>,
        headers: &HeaderMap,
    ) -> Result<Option<Metered>, Fault> {
        let (Caller::Key(key), Some(credential)) = (caller, credential) else {
            return Ok(None);
        };
        let rate = credential.rate.or(self.default);
        if rate.is_unset() {
            return Ok(None);
        }
        let announced = headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok());
        let bytes = announced.and_then(|length| length.parse().ok()).unwrap_or_default();
        self.take(key, rate, bytes, now())
            .map_err(|wait_s| Fault::new(Code::SlowDown).header("retry-after", wait_s.to_string()))?;
        let key = key.clone();
        Ok(rate.bytes.map(|_| Metered { key, rate }))
    }

    /// Counts the body of the answer.
    pub(crate) fn answered(&self, request: &Metered, bytes: u64) {
        let mut used = self.used();
        if let Some(used) = used.get_mut(&request.key) {
            used.settle(request.rate, now());
            used.bytes += u128::from(bytes) * ONE;
        }
    }

    /// Counts a request, or says after how many seconds it may come again.
    fn take(&self, key: &AccessKey, rate: Rate, bytes: u64, now: Instant) -> Result<(), u64> {
        let mut all = self.used();
        if all.len() >= KEYS_MAX && !all.contains_key(key) {
            all.retain(|_, used| now.saturating_duration_since(used.at) < IDLE);
        }
        let used = all.entry(key.clone()).or_insert(Used {
            requests: 0,
            bytes: 0,
            at: now,
            refused: 0,
        });
        used.settle(rate, now);
        let over = |used: u128, limit: Option<u64>| {
            let limit = u128::from(limit?) * ONE;
            let over = used.checked_sub(limit).filter(|over| *over > 0)?;
            Some(over.div_ceil(limit))
        };
        // A body may use more than there is, but not after another one that did.
        let wait_s = over(used.requests + ONE, rate.requests).max(over(used.bytes + 1, rate.bytes));
        if let Some(wait_s) = wait_s {
            used.refused += 1;
            return Err(u64::try_from(wait_s).unwrap_or(u64::MAX));
        }
        used.requests += ONE;
        used.bytes += u128::from(bytes) * ONE;
        Ok(())
    }

    fn used(&self) -> MutexGuard<'_, BTreeMap<AccessKey, Used>> {
        self.used.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Used {
    /// Time passed. What has no limit is not counted.
    fn settle(&mut self, rate: Rate, now: Instant) {
        let passed = now.saturating_duration_since(self.at).as_nanos();
        let left =
            |used: u128, limit: Option<u64>| limit.map_or(0, |limit| used.saturating_sub(passed * u128::from(limit)));
        self.requests = left(self.requests, rate.requests);
        self.bytes = left(self.bytes, rate.bytes);
        self.at = self.at.max(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rate(requests: u64, bytes: u64) -> Rate {
        Rate {
            requests: Some(requests),
            bytes: Some(bytes),
        }
    }

    #[test]
    fn what_is_set_for_a_key_counts_before_what_is_set_for_all() {
        let own = Rate {
            requests: Some(0),
            bytes: None,
        };
        let both = own.or(rate(5, 7));
        assert_eq!((both.requests, both.bytes), (None, Some(7)));
        assert_eq!(Rate::default().or(rate(0, 0)), Rate::default());
    }

    #[test]
    fn a_key_has_a_second_s_worth_and_then_what_time_gives() {
        let (rates, anna, other) = (Rates::default(), AccessKey("anna".into()), AccessKey("other".into()));
        let (mut now, limit) = (now(), rate(10, 0).or(Rate::default()));
        let served = |now| (0..100).filter(|_| rates.take(&anna, limit, 0, now).is_ok()).count();
        assert_eq!(served(now), 10);
        assert_eq!(rates.take(&anna, limit, 0, now), Err(1));
        assert_eq!(rates.take(&other, limit, 0, now), Ok(()));
        // Often asked in vain, it loses nothing.
        let mut more = 0;
        for _ in 0..1000 {
            now += Duration::from_millis(1);
            more += served(now);
        }
        assert_eq!(more, 10);
        now += Duration::from_secs(3600);
        assert_eq!(served(now), 10);
        assert_eq!(rates.refused().len(), 1);
    }

    #[test]
    fn a_large_body_is_paid_off_before_the_next_request() {
        let (rates, anna) = (Rates::default(), AccessKey("anna".into()));
        let (now, limit) = (now(), rate(0, 1000).or(Rate::default()));
        assert_eq!(rates.take(&anna, limit, 5000, now), Ok(()));
        assert_eq!(rates.take(&anna, limit, 0, now), Err(5));
        let later = now + Duration::from_secs(4);
        assert_eq!(rates.take(&anna, limit, 0, later), Err(1));
        assert_eq!(rates.take(&anna, limit, 0, later + Duration::from_millis(1)), Ok(()));
        // Who is given more waits no longer.
        assert_eq!(rates.take(&anna, rate(0, 0).or(Rate::default()), 0, now), Ok(()));
    }
}
