//! Tests of the timeouts of a connection, and of its priority for eviction.

use std::time::Duration;

use hyper::Version;
use tokio::time::Instant;

use super::{Limits, State, now};

const LIMITS: Limits = Limits { headers: Duration::from_secs(30), idle: Duration::from_secs(180) };

/// Returns a new connection, and a function that converts seconds since its start to an instant.
fn connection() -> (State, impl Fn(u64) -> Instant) {
    let start = now();
    (State::new(start), move |seconds| start + Duration::from_secs(seconds))
}

#[test]
fn first_request_must_arrive_within_the_header_timeout() {
    let (mut state, at) = connection();
    assert_eq!(state.deadline(LIMITS), at(30));
    state.record_received(at(29));
    assert_eq!(state.deadline(LIMITS), at(30), "received bytes do not extend the deadline");
}

#[test]
fn header_timeout_of_a_later_request_starts_at_its_first_byte() {
    let (mut state, at) = connection();
    state.record_received(at(1));
    state.open(Version::HTTP_11);
    state.record_received(at(2));
    state.close(at(10));
    assert_eq!(state.deadline(LIMITS), at(190));
    state.record_received(at(100));
    state.record_received(at(120));
    assert_eq!(state.deadline(LIMITS), at(130));
}

#[test]
fn http2_frames_do_not_start_the_header_timeout() {
    let (mut state, at) = connection();
    state.open(Version::HTTP_2);
    state.close(at(10));
    state.record_received(at(100));
    assert_eq!(state.deadline(LIMITS), at(190));
}

#[test]
fn response_does_not_time_out_while_bytes_are_transferred() {
    let (mut state, at) = connection();
    state.open(Version::HTTP_11);
    state.last_transfer = at(1000);
    assert_eq!(state.deadline(LIMITS), at(1000 + 24 * 3600));
    state.close(at(1000));
    // The response is complete, but the client has not read all of it.
    state.blocked = true;
    assert_eq!(state.deadline(LIMITS), at(1000 + 24 * 3600));
}

#[test]
fn eviction_prefers_idle_connections_then_the_longest_silence() {
    let (fresh, at) = connection();
    let mut idle = State::new(at(0));
    let mut busy = State::new(at(0));
    let mut evicted = State::new(at(0));
    assert_eq!(fresh.eviction_priority(at(0)), None);
    idle.record_received(at(50));
    busy.open(Version::HTTP_11);
    assert!(fresh.eviction_priority(at(59)) > idle.eviction_priority(at(59)));
    assert_eq!(busy.eviction_priority(at(59)), None);
    assert!(
        busy.eviction_priority(at(60)).is_some() && busy.eviction_priority(at(60)) < idle.eviction_priority(at(60))
    );
    evicted.evicted = true;
    assert_eq!(evicted.eviction_priority(at(60)), None);
}
