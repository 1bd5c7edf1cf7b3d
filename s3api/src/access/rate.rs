//! Rate limits of access keys, in requests and in bytes per second.
//!
//! Each server counts separately. A key may use one second's worth at once. Beyond that, its requests are delayed and
//! its bodies are paced. A request is rejected with `SlowDown` only if it would wait longer than [`DELAY_MAX`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::poll_fn;
use hyper::header::{CONTENT_LENGTH, HeaderMap};
use tokio::time::{Instant, sleep};
use trellis_locks::Mutex;

use crate::body::ByteStream;
use crate::bucket::{AccessKey, Caller, Credential};
use crate::http::connection::now;
use crate::http::error::{Code, S3Error};
use crate::http::raw_body::RawBody;
use crate::http::response::{Content, S3Response};
use crate::http::throttle::Throttle;

pub use crate::bucket::Rate;

/// The longest delay of a request, or of one chunk of an upload. SDKs wait 30 s or more for a response.
pub const DELAY_MAX: Duration = Duration::from_secs(10);
/// A body up to this size is counted at once instead of being paced.
const UNPACED_MAX_BYTES: u64 = 64 << 10;
/// An upload is delayed by at most this time in total, plus the time that it takes at [`UPLOAD_MIN_BYTES_PER_S`], so
/// that it stays within the default upload timeout of a store. Any remaining delay applies to the key's later requests.
const UPLOAD_DELAY_GRACE: Duration = Duration::from_secs(120);
const UPLOAD_MIN_BYTES_PER_S: u64 = 64 << 10;
/// A download is sent in this many chunks per second, so that concurrent downloads interleave.
const CHUNKS_PER_S: u64 = 50;
const CHUNK_MIN_BYTES: u64 = 1 << 10;
/// The number of tracked keys beyond which idle keys are evicted.
const KEYS_MAX: usize = 10_000;
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// One request, byte or second in the fixed-point unit of this module. Requests and bytes are counted in billionths,
/// because time is counted in nanoseconds.
const UNIT: u128 = 1_000_000_000;

/// The rate limits of this server, and the recent usage of each access key.
#[derive(Debug, Default)]
pub struct Rates {
    /// The limits of keys that have no limits of their own.
    default: Rate,
    usage: Mutex<BTreeMap<AccessKey, Usage>>,
}

/// An admitted request of a key with a limit on bytes.
#[derive(Clone)]
pub(crate) struct Metered {
    rates: Arc<Rates>,
    key: AccessKey,
    rate: Rate,
}

/// The recent usage of a key, as a leaky bucket that drains at the key's rate.
#[derive(Debug)]
struct Usage {
    requests: u128,
    bytes: u128,
    updated_at: Instant,
    rejected: u64,
}

impl Rates {
    /// Creates the rate limiter. Keys that have no limits of their own get `default`.
    pub fn new(default: Rate) -> Rates {
        Rates { default, usage: Mutex::default() }
    }

    /// How many requests of each key were rejected.
    pub fn rejections(&self) -> Vec<(AccessKey, u64)> {
        let usage = self.usage.lock();
        let rejected = usage.iter().filter(|(_, usage)| usage.rejected > 0);
        rejected.map(|(key, usage)| (key.clone(), usage.rejected)).collect()
    }

    /// Waits until a request is within the limits of its key, and paces its body. Rejects it if the wait would be long.
    pub(crate) async fn admit(
        self: &Arc<Self>,
        caller: &Caller,
        credential: Option<&Credential>,
        headers: &HeaderMap,
        raw_body: &RawBody,
    ) -> Result<Option<Metered>, S3Error> {
        let (Caller::Key(key), Some(credential)) = (caller, credential) else {
            return Ok(None);
        };
        let rate = credential.rate.or(self.default);
        if rate.is_unset() {
            return Ok(None);
        }
        let declared = headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok());
        let declared = declared.and_then(|length| length.parse().ok());
        let unpaced = declared.filter(|bytes| *bytes <= UNPACED_MAX_BYTES);
        let delay = self.reserve(key, rate, unpaced.unwrap_or(0), now()).map_err(|wait| {
            let wait_s = wait.as_nanos().div_ceil(UNIT);
            S3Error::new(Code::SlowDown).header("retry-after", wait_s.to_string())
        })?;
        if !delay.is_zero() {
            Box::pin(sleep(delay)).await;
        }
        let metered = rate.bytes.map(|_| Metered { rates: Arc::clone(self), key: key.clone(), rate });
        if let Some(metered) = metered.as_ref().filter(|_| unpaced.is_none()) {
            raw_body.set_throttle(metered.clone().upload_pacer());
        }
        Ok(metered)
    }

    /// Counts a request and returns its delay. If the wait is too long, returns it as an error and counts nothing.
    fn reserve(&self, key: &AccessKey, rate: Rate, bytes: u64, now: Instant) -> Result<Duration, Duration> {
        self.update(key, rate, now, |usage| {
            let wait = time_until_within_burst(usage.requests + UNIT, rate.requests)
                .max(time_until_within_burst(usage.bytes, rate.bytes));
            if wait > DELAY_MAX {
                usage.rejected += 1;
                return Err(wait);
            }
            usage.requests += UNIT;
            usage.bytes += u128::from(bytes) * UNIT;
            Ok(wait)
        })
    }

    fn update<T>(&self, key: &AccessKey, rate: Rate, now: Instant, change: impl FnOnce(&mut Usage) -> T) -> T {
        let mut usage_by_key = self.usage.lock();
        if usage_by_key.len() >= KEYS_MAX && !usage_by_key.contains_key(key) {
            usage_by_key.retain(|_, usage| now.saturating_duration_since(usage.updated_at) < IDLE_TIMEOUT);
        }
        let usage =
            usage_by_key.entry(key.clone()).or_insert(Usage { requests: 0, bytes: 0, updated_at: now, rejected: 0 });
        usage.decay(rate, now);
        change(usage)
    }
}

impl Metered {
    /// Counts the body of a response, and paces it if it is large.
    pub(crate) fn pace(self, mut response: S3Response) -> S3Response {
        let length = response.body_bytes();
        match response.content {
            Content::Stream(stream, _) if length > UNPACED_MAX_BYTES => {
                response.content = Content::Stream(self.paced(stream), length);
            }
            Content::Chunked(stream) => response.content = Content::Chunked(self.paced(stream)),
            Content::Stream(..) | Content::Short(_) => _ = self.charge(length),
            Content::Empty | Content::Absent(_) | Content::Delayed(_) => {}
        }
        response
    }

    /// Counts bytes, and returns how long the key must wait before it transfers more.
    fn charge(&self, bytes: u64) -> Duration {
        self.rates.update(&self.key, self.rate, now(), |usage| {
            usage.bytes += u128::from(bytes) * UNIT;
            time_until_within_burst(usage.bytes, self.rate.bytes)
        })
    }

    fn upload_pacer(self) -> Throttle {
        let mut allowance = UPLOAD_DELAY_GRACE;
        Throttle::new(move |bytes| {
            allowance += Duration::from_micros(bytes * 1_000_000 / UPLOAD_MIN_BYTES_PER_S);
            let wait = self.charge(bytes).min(allowance).min(DELAY_MAX);
            allowance -= wait;
            wait
        })
    }

    fn paced(self, mut stream: ByteStream) -> ByteStream {
        let chunk_bytes = (self.rate.bytes.unwrap_or(u64::MAX) / CHUNKS_PER_S).max(CHUNK_MIN_BYTES);
        let chunk_bytes = usize::try_from(chunk_bytes).unwrap_or(usize::MAX);
        let mut pacer = Throttle::new(move |bytes| self.charge(bytes));
        let mut rest = Bytes::new();
        Box::pin(poll_fn(move |cx| {
            if rest.is_empty() {
                match ready!(stream.as_mut().poll_next(cx)) {
                    Some(Ok(bytes)) => rest = bytes,
                    end => return Poll::Ready(end),
                }
            }
            ready!(pacer.poll_ready(cx));
            let chunk = rest.split_to(rest.len().min(chunk_bytes));
            pacer.record(chunk.len());
            Poll::Ready(Some(Ok(chunk)))
        }))
    }
}

impl Usage {
    /// Drains the usage for the time that has elapsed. Usage without a limit is not counted.
    fn decay(&mut self, rate: Rate, now: Instant) {
        let elapsed_ns = now.saturating_duration_since(self.updated_at).as_nanos();
        let drained = |usage: u128, limit: Option<u64>| {
            limit.map_or(0, |limit| usage.saturating_sub(elapsed_ns * u128::from(limit)))
        };
        self.requests = drained(self.requests, rate.requests);
        self.bytes = drained(self.bytes, rate.bytes);
        self.updated_at = self.updated_at.max(now);
    }
}

/// How long it takes until the usage is down to one second's worth.
fn time_until_within_burst(usage: u128, limit: Option<u64>) -> Duration {
    let nanos = limit.map_or(0, |limit| usage.div_ceil(u128::from(limit)).saturating_sub(UNIT));
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use futures_util::{StreamExt as _, stream};

    use super::*;

    fn rate(requests: u64, bytes: u64) -> Rate {
        Rate { requests: Some(requests), bytes: Some(bytes) }
    }

    fn metered(bytes_per_s: u64) -> Metered {
        Metered { rates: Arc::default(), key: AccessKey("anna".into()), rate: rate(0, bytes_per_s).or(Rate::default()) }
    }

    async fn upload(metered: &Metered, chunks: usize) {
        let mut pacer = metered.clone().upload_pacer();
        for _ in 0..chunks {
            std::future::poll_fn(|cx| pacer.poll_ready(cx)).await;
            pacer.record(64 << 10);
        }
    }

    #[test]
    fn limits_of_a_key_override_the_defaults() {
        let key_rate = Rate { requests: Some(0), bytes: None };
        let effective = key_rate.or(rate(5, 7));
        assert_eq!((effective.requests, effective.bytes), (None, Some(7)));
        assert_eq!(Rate::default().or(rate(0, 0)), Rate::default());
    }

    #[test]
    fn requests_beyond_the_burst_are_spaced_and_long_waits_are_rejected() {
        let rates = Rates::default();
        let anna = AccessKey("anna".into());
        let other = AccessKey("other".into());
        let mut now = now();
        let limit = rate(10, 0).or(Rate::default());
        for index in 0..110_u64 {
            let delay = Duration::from_millis(100 * index.saturating_sub(9));
            assert_eq!(rates.reserve(&anna, limit, 0, now), Ok(delay));
        }
        assert_eq!(rates.reserve(&anna, limit, 0, now), Err(Duration::from_millis(10_100)));
        assert_eq!(rates.reserve(&other, limit, 0, now), Ok(Duration::ZERO));
        // Rejected requests cost nothing.
        let mut admitted = 0;
        for _ in 0..1000 {
            now += Duration::from_millis(1);
            admitted += (0..100).filter(|_| rates.reserve(&anna, limit, 0, now).is_ok()).count();
        }
        assert_eq!(admitted, 10);
        now += Duration::from_secs(3600);
        let immediate = (0..100).filter(|_| rates.reserve(&anna, limit, 0, now) == Ok(Duration::ZERO));
        assert_eq!(immediate.count(), 10);
        assert_eq!(rates.rejections().len(), 1);
    }

    #[test]
    fn an_unpaced_body_delays_the_next_request() {
        let rates = Rates::default();
        let anna = AccessKey("anna".into());
        let now = now();
        let limit = rate(0, 1000).or(Rate::default());
        assert_eq!(rates.reserve(&anna, limit, 15_000, now), Ok(Duration::ZERO));
        assert_eq!(rates.reserve(&anna, limit, 0, now), Err(Duration::from_secs(14)));
        let later = now + Duration::from_secs(4);
        assert_eq!(rates.reserve(&anna, limit, 0, later), Ok(DELAY_MAX));
        // Lifting the limit ends the wait.
        assert_eq!(rates.reserve(&anna, Rate::default(), 0, later), Ok(Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_uploads_and_downloads_share_the_limit() {
        let metered = metered(1 << 20);
        let started = now();
        let download = async |_| {
            let source = stream::iter((0..4).map(|byte| Ok(Bytes::from(vec![byte; 256 << 10]))));
            let chunks: Vec<Bytes> = metered.clone().paced(Box::pin(source)).map(Result::unwrap).collect().await;
            let expected: Vec<u8> = (0..4).flat_map(|byte| vec![byte; 256 << 10]).collect();
            assert!(chunks.concat() == expected);
            // Transfers in progress must not use up the capacity for further requests.
            assert!(metered.charge(0) < Duration::from_secs(1));
        };
        let uploads = join_all((0..10).map(|_| upload(&metered, 16)));
        tokio::join!(uploads, join_all((0..10).map(download)));
        // 20 MiB, less the burst and the last chunks.
        assert_eq!(now().duration_since(started).as_secs(), 18);
    }

    #[tokio::test(start_paused = true)]
    async fn an_upload_is_not_slowed_until_it_times_out() {
        let metered = metered(1000);
        let started = now();
        upload(&metered, 100).await;
        assert_eq!(now().duration_since(started).as_secs(), UPLOAD_DELAY_GRACE.as_secs() + 99);
        assert!(metered.charge(0) > Duration::from_secs(6000), "the excess is still counted");
    }
}
