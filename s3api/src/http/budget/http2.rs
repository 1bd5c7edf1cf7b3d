//! The limit on concurrent HTTP/2 requests.
//!
//! In HTTP/1, the limit on connections also limits the open requests. An HTTP/2 connection carries hundreds of
//! requests, so those beyond its first are limited here, to the same number.

use std::net::IpAddr;

use http_body_util::{BodyExt as _, Empty};
use hyper::{Response, StatusCode};

use super::account::Account;
use super::pool::{Pool, Reservation};
use crate::error::StoreError;
use crate::http::response::ResponseBody;

/// The size of the pool, in arbitrary units. A request uses the same fraction of it as a connection does of its port.
const TOTAL_UNITS: usize = 1 << 28;

static REQUESTS: Pool = Pool::new(TOTAL_UNITS);

/// Admits a request on a connection that already has one in progress. Returns `None` if there are too many.
pub(crate) fn admit(address: Option<IpAddr>, connections_max: usize) -> Option<Reservation> {
    admit_to(&REQUESTS, address, connections_max)
}

/// The response to a request that was not admitted. It has no body, which its client could keep in memory by not reading.
pub(crate) fn rejection() -> Response<ResponseBody> {
    let mut response = Response::new(Empty::new().map_err(|never| match never {}).boxed_unsync());
    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    response
}

/// Keeps the slot of a request, if it has one, until its response has been sent.
pub(crate) fn hold(response: Response<ResponseBody>, slot: Option<Reservation>) -> Response<ResponseBody> {
    let Some(slot) = slot else { return response };
    let keep_slot = move |error: StoreError| {
        let _ = &slot;
        error
    };
    response.map(|body| body.map_err(keep_slot).boxed_unsync())
}

fn admit_to(pool: &'static Pool, address: Option<IpAddr>, connections_max: usize) -> Option<Reservation> {
    // A low limit on connections must not prevent multiplexing, which a proxy uses instead of connections.
    const REQUESTS_MIN: usize = 1024;
    let mut reservation = Reservation::default();
    let units = TOTAL_UNITS / connections_max.max(REQUESTS_MIN);
    let is_admitted = pool.try_resize(&mut reservation, Account::anonymous(address), units, 0);
    is_admitted.then_some(reservation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_limited_and_one_address_leaves_some_for_another() {
        let pool: &'static Pool = Box::leak(Box::new(Pool::new(TOTAL_UNITS)));
        let fill = |host: u8| -> Vec<_> {
            std::iter::from_fn(|| admit_to(pool, Some([192, 0, 2, host].into()), 4096)).collect()
        };
        let first = fill(1);
        let second = fill(2);
        assert!(first.len() > 3900 && second.len() > 50 && first.len() + second.len() <= 4096);
        drop(first);
        assert!(!fill(1).is_empty());
    }
}
