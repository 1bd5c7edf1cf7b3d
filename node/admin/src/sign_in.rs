//! The routes of single sign-on, which need no credentials, and the limits that protect providers from their callers.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use tokio::sync::Semaphore;
use trellis_identity::{IdentityError, SignInChoice, SignInParameters, SignInRequest, SignInSession};
use trellis_locks::Mutex;

use crate::context::AdminContext;
use crate::error::AdminError;
use crate::port::PortCall;

pub(crate) const BODY_MAX_BYTES: u64 = 8 << 10;

/// Each sign-in in progress holds a connection to its provider.
const CONCURRENT_MAX: usize = 16;
const WINDOW: Duration = Duration::from_secs(60);
const FAILURES_PER_CLIENT: u32 = 20;
/// The limit for all clients together, which also bounds the memory of the counters.
const FAILURES_PER_NODE: u32 = 600;

/// The sign-in routes of one node. Clones share the limits.
#[derive(Clone)]
pub(crate) struct SignIn {
    context: AdminContext,
    permits: Arc<Semaphore>,
    attempts: Arc<Mutex<Attempts>>,
}

/// The sign-ins of the current window that have not succeeded. An attempt counts from its start, so that a client cannot
/// evade the limit by disconnecting.
#[derive(Default)]
struct Attempts {
    window_start: Duration,
    by_client: BTreeMap<Option<IpAddr>, u32>,
}

impl SignIn {
    pub(crate) fn new(context: AdminContext) -> Self {
        SignIn { context, permits: Arc::new(Semaphore::new(CONCURRENT_MAX)), attempts: Arc::default() }
    }
}

pub(crate) async fn choices(port: &PortCall<'_>) -> Result<Vec<SignInChoice>, AdminError> {
    port.sign_in.context.identity().sign_in_choices().await.map_err(public_error)
}

pub(crate) async fn parameters(port: &PortCall<'_>, provider: &str) -> Result<SignInParameters, AdminError> {
    port.sign_in.context.identity().sign_in_parameters(provider).await.map_err(public_error)
}

pub(crate) async fn redeem(port: &PortCall<'_>, request: SignInRequest) -> Result<SignInSession, AdminError> {
    let SignIn { context, permits, attempts } = port.sign_in;
    let too_many = |message: &str| AdminError::new(StatusCode::TOO_MANY_REQUESTS, message);
    let _permit =
        permits.try_acquire().map_err(|_| too_many("too many sign-ins are in progress; retry in a moment"))?;
    let client = port.head.and_then(|head| head.address).map(network_of);
    if !attempts.lock().admit(client, context.uptime()) {
        return Err(too_many("too many sign-ins have failed; retry in a minute, or use an access key"));
    }
    let session = context.identity().sign_in(&request, port.facts(context.now_ms())).await.map_err(public_error)?;
    attempts.lock().discount(client);
    if let Some(audit) = port.audit.lock().as_mut() {
        audit.set_actor(format!("subject {} of provider {}", session.subject, request.provider));
        audit.set_result("role", &session.role);
        audit.set_result("name", &session.name);
    }
    Ok(session)
}

impl Attempts {
    /// Counts an attempt, unless that would exceed a limit.
    fn admit(&mut self, client: Option<IpAddr>, now: Duration) -> bool {
        if now >= self.window_start + WINDOW {
            self.window_start = now;
            self.by_client.clear();
        }
        let count = self.by_client.get(&client).copied().unwrap_or(0);
        let is_admitted = count < FAILURES_PER_CLIENT && self.by_client.values().sum::<u32>() < FAILURES_PER_NODE;
        if is_admitted {
            self.by_client.insert(client, count + 1);
        }
        is_admitted
    }

    /// Removes an attempt that has succeeded, so that many users can share an address.
    fn discount(&mut self, client: Option<IpAddr>) {
        if let Some(count @ 2..) = self.by_client.remove(&client) {
            self.by_client.insert(client, count - 1);
        }
    }
}

/// The address that stands for a client. One with IPv6 usually has a /64 network to itself.
fn network_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

/// An anonymous caller does not learn which nodes are offline.
fn public_error(error: IdentityError) -> AdminError {
    if let IdentityError::Store(error) = &error {
        tracing::debug!(%error, "sign-in is unavailable");
        let message = "single sign-on is unavailable; retry later. An operator can sign in with an access key, and check \
                       the status of the cluster";
        return AdminError::unavailable(message);
    }
    error.into()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn failures_are_limited_for_each_client_and_in_total_until_the_next_window() {
        let mut attempts = Attempts::default();
        let mut admitted = |client: u32, now| {
            let client = Some(Ipv4Addr::from_bits(client).into());
            (0..100).filter(|_| attempts.admit(client, now)).count()
        };
        let counts: Vec<usize> = (0..32).map(|client| admitted(client, Duration::ZERO)).collect();
        assert_eq!(counts, [&[20; 30][..], &[0; 2]].concat());
        assert_eq!([admitted(0, WINDOW), admitted(31, WINDOW)], [20, 20]);
    }

    #[test]
    fn successful_attempts_do_not_count() {
        let mut attempts = Attempts::default();
        for _ in 0..1000 {
            assert!(attempts.admit(None, Duration::ZERO));
            attempts.discount(None);
        }
        assert!(attempts.by_client.is_empty());
    }

    #[test]
    fn ipv6_clients_are_counted_by_network() {
        let network = |address: &str| network_of(address.parse().unwrap());
        assert_eq!(network("2001:db8::1"), network("2001:db8::2:3"));
        assert_ne!(network("2001:db8::1"), network("2001:db8:0:1::1"));
        assert_ne!(network("::ffff:192.0.2.1"), network("::ffff:192.0.2.2"));
    }
}
