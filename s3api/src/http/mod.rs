//! The HTTP layer: connections, request headers and bodies, responses and errors, ranges, and XML.
//!
//! It parses and formats messages, and enforces limits on time and memory. It never authorizes a request or calls a
//! store.

pub(crate) mod budget;
pub(crate) mod clock;
pub(crate) mod connection;
pub(crate) mod delayed;
pub(crate) mod error;
pub(crate) mod first_chunk;
pub(crate) mod form;
pub(crate) mod headers;
pub(crate) mod misconfiguration;
pub(crate) mod range;
pub(crate) mod raw_body;
pub(crate) mod rejected_tokens;
pub(crate) mod request_log;
pub(crate) mod response;
pub(crate) mod throttle;
pub(crate) mod uri;
pub(crate) mod xml;
