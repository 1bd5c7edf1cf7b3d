//! Logs each unsupported feature that clients request, once per process.

use std::collections::BTreeSet;

use hyper::header::HeaderValue;
use tracing::warn;
use trellis_locks::Mutex;

/// The maximum number of distinct messages. S3 has fewer features, but a message can contain a name that the client
/// chose.
const MESSAGES_MAX: usize = 1000;
/// Text from a client is truncated to this length before it is stored or logged.
const TEXT_MAX_CHARACTERS: usize = 200;

/// The messages that have been logged.
#[derive(Debug, Default)]
pub(crate) struct UnsupportedLog(Mutex<BTreeSet<String>>);

impl UnsupportedLog {
    /// Logs the message of a `NotImplemented` error with the client's user agent, unless it has been logged before.
    pub(crate) fn log(&self, message: &str, user_agent: Option<&HeaderValue>) {
        let message = truncate(message);
        if self.is_new(&message) {
            let user_agent =
                user_agent.map_or_else(String::new, |name| String::from_utf8_lossy(name.as_bytes()).into_owned());
            // Fields are quoted and escaped, so a client cannot forge a log line.
            warn!(
                program = truncate(&user_agent),
                refusal = message,
                "a client requested a feature that is not implemented and received 501 (logged once; docs/reference/s3-compatibility.md lists the supported features)"
            );
        }
    }

    fn is_new(&self, message: &str) -> bool {
        let mut logged = self.0.lock();
        logged.len() < MESSAGES_MAX && logged.insert(message.to_owned())
    }
}

fn truncate(text: &str) -> String {
    text.chars().take(TEXT_MAX_CHARACTERS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_message_is_new_once_and_memory_is_bounded() {
        let unsupported_log = UnsupportedLog::default();
        assert!(unsupported_log.is_new("tags"));
        assert!(!unsupported_log.is_new("tags"));
        let new = (0..2 * MESSAGES_MAX).filter(|number| unsupported_log.is_new(&number.to_string()));
        assert_eq!(new.count(), MESSAGES_MAX - 1);
    }
}
