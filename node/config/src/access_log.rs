//! The access log: one line per request on standard output, for journald, a container runtime or a redirect to collect.
//! The node's own log goes to standard error.

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::macros::format_description;
use tracing::warn;

use trellis_env::logging::{self, LineQueue, Priority};
use trellis_s3api::front::RequestRecord;

/// The format of the access log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AccessLog {
    /// The access log is disabled.
    #[default]
    Off,
    /// The combined log format of web servers, followed by S3 fields.
    Text,
    /// One JSON object per line.
    Json,
}

/// A callback that receives the record of every request.
pub(crate) type RequestLog = Arc<dyn Fn(RequestRecord) + Send + Sync>;

impl AccessLog {
    /// Starts the writer thread, unless the log is disabled.
    pub fn open(self) -> Option<RequestLog> {
        let format_line = match self {
            AccessLog::Off => return None,
            AccessLog::Text => text,
            AccessLog::Json => json,
        };
        let Some(queue) = logging::access_log() else {
            warn!("access log is disabled because its thread failed to start");
            return None;
        };
        let is_behind = AtomicBool::new(false);
        Some(Arc::new(move |record| {
            send(queue, format_line(&record), &is_behind);
        }))
    }
}

/// Queues a line, or drops it if the queue is full. Warns only about the first of consecutive drops.
fn send(queue: &LineQueue, line: String, is_behind: &AtomicBool) {
    let is_dropped = !queue.push(line.into_bytes(), Priority::Ordinary);
    if is_dropped != is_behind.swap(is_dropped, Ordering::Relaxed) && is_dropped {
        warn!("access log lines were dropped because standard output is not being read");
    }
}

/// Formats `ADDRESS - KEY [TIME] "METHOD PATH" STATUS BYTES "-" "USER AGENT"`, which log analysers for web servers
/// understand, followed by the S3 fields as `name=value`.
fn text(record: &RequestRecord) -> String {
    let or_none = |text: Option<&str>| text.filter(|text| !text.is_empty()).map_or("-".to_owned(), escape);
    let time = OffsetDateTime::from_unix_timestamp(record.began.seconds()).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let format = format_description!("[day]/[month repr:short]/[year]:[hour]:[minute]:[second] +0000");
    let address = record.address.map(|address| address.to_string());
    let mut line = format!(
        "{} - {} [{}] \"{} {} {}\" {} {} \"-\" \"{}\"",
        or_none(address.as_deref()),
        or_none(record.access_key.as_deref()).replace(' ', "\\x20"),
        time.format(format).unwrap_or_default(),
        escape(&record.method),
        escape(&record.path),
        record.protocol,
        record.status,
        record.sent_bytes,
        or_none(record.user_agent.as_deref()),
    );
    // Writing to a string cannot fail.
    let _ = write!(
        line,
        " operation={} error={} received={} seconds={:.3} id={} forwarded=\"{}\"",
        record.operation,
        record.error.unwrap_or("-"),
        record.received_bytes,
        record.took.as_secs_f64(),
        record.request_id,
        or_none(record.forwarded_for.as_deref()),
    );
    if let Some(key) = &record.signing_key {
        let _ = write!(line, " signing_key={}", escape(key));
    }
    if let Some(session) = &record.session {
        let name = or_none(Some(&session.name));
        let subject = or_none(session.subject());
        let _ = write!(line, " session_key={} session=\"{name}\" subject=\"{subject}\"", session.key);
    }
    line + "\n"
}

/// Escapes quotes, backslashes and all bytes other than printable ASCII as `\xHH`, like nginx, so that a client cannot
/// end a line or a quoted field.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for byte in text.bytes() {
        if matches!(byte, b' '..=b'~') && !b"\"\\".contains(&byte) {
            escaped.push(char::from(byte));
        } else {
            // Writing to a string cannot fail.
            let _ = write!(escaped, "\\x{byte:02X}");
        }
    }
    escaped
}

/// One line of the JSON format. Unknown values are `null`.
#[derive(Serialize)]
struct Line<'r> {
    time: String,
    address: Option<String>,
    forwarded_for: Option<&'r str>,
    access_key: Option<&'r str>,
    signing_key: Option<&'r str>,
    operation: &'r str,
    bucket: Option<&'r str>,
    key: Option<&'r str>,
    method: &'r str,
    path: &'r str,
    status: u16,
    error: Option<&'r str>,
    received_bytes: u64,
    sent_bytes: u64,
    took_ms: u64,
    request_id: &'r str,
    user_agent: Option<&'r str>,
    session: Option<SessionFields<'r>>,
}

/// The session of a request with temporary credentials. `access_key` is then its parent.
#[derive(Serialize)]
struct SessionFields<'r> {
    key: &'r str,
    name: &'r str,
    subject: Option<&'r str>,
}

fn json(record: &RequestRecord) -> String {
    let time = OffsetDateTime::from_unix_timestamp(record.began.seconds()).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let format = format_description!("[year]-[month]-[day]T[hour]:[minute]:[second]Z");
    let line = Line {
        time: time.format(format).unwrap_or_default(),
        address: record.address.map(|address| address.to_string()),
        forwarded_for: record.forwarded_for.as_deref(),
        access_key: record.access_key.as_deref(),
        signing_key: record.signing_key.as_deref(),
        operation: record.operation,
        bucket: record.bucket.as_deref(),
        key: record.key.as_deref(),
        method: &record.method,
        path: &record.path,
        status: record.status,
        error: record.error,
        received_bytes: record.received_bytes,
        sent_bytes: record.sent_bytes,
        took_ms: u64::try_from(record.took.as_millis()).unwrap_or(u64::MAX),
        request_id: &record.request_id,
        user_agent: record.user_agent.as_deref(),
        session: record.session.as_deref().map(|session| SessionFields {
            key: session.key.as_str(),
            name: &session.name,
            subject: session.subject(),
        }),
    };
    let mut text = serde_json::to_string(&line).unwrap_or_default();
    text.push('\n');
    text
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use trellis_s3api::bucket::AccessKey;
    use trellis_s3api::front::WallTime;
    use trellis_s3api::session::{Session, Source};

    use super::*;

    fn record() -> RequestRecord {
        RequestRecord {
            began: WallTime::from_seconds(1_369_353_600),
            took: Duration::from_millis(12),
            address: Some([192, 0, 2, 1].into()),
            forwarded_for: None,
            access_key: Some("KEY".to_owned()),
            signing_key: None,
            session: None,
            method: "GET".to_owned(),
            path: "/bucket/a%0Ab".to_owned(),
            protocol: "HTTP/1.1".to_owned(),
            operation: "GetObject",
            bucket: Some("bucket".to_owned()),
            key: Some("a\nb".to_owned()),
            status: 404,
            error: Some("NoSuchKey"),
            received_bytes: 0,
            sent_bytes: 300,
            request_id: "00FF".to_owned(),
            user_agent: Some("x\" 200\r\n\u{1b}[2J".to_owned()),
        }
    }

    #[test]
    fn text_line_uses_the_combined_log_format() {
        let expected = "192.0.2.1 - KEY [24/May/2013:00:00:00 +0000] \"GET /bucket/a%0Ab HTTP/1.1\" 404 300 \"-\" \
                        \"x\\x22 200\\x0D\\x0A\\x1B[2J\" operation=GetObject error=NoSuchKey received=0 seconds=0.012 id=00FF \
                        forwarded=\"-\"\n";
        assert_eq!(text(&record()), expected);
    }

    #[test]
    fn json_line_escapes_client_input() {
        let line = json(&record());
        assert_eq!(line.matches('\n').count(), 1);
        let parsed: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!((parsed["key"].as_str(), parsed["took_ms"].as_u64()), (Some("a\nb"), Some(12)));
        assert_eq!(parsed["time"], "2013-05-24T00:00:00Z");
    }

    #[test]
    fn both_formats_name_the_session_and_escape_its_subject() {
        let [name, id, subject] = ["ci", "id", "a\"b"].map(str::to_owned);
        let source = Source::Provider { name, id, subject };
        let mut session = Session::new(AccessKey("KEY".to_owned()), "job".to_owned(), source);
        session.key = AccessKey("TS1".to_owned());
        let record = RequestRecord { session: Some(Arc::new(session)), ..record() };
        let line = text(&record);
        assert!(line.ends_with(" session_key=TS1 session=\"job\" subject=\"a\\x22b\"\n"), "{line}");
        let line = json(&record);
        assert!(line.contains(r#""session":{"key":"TS1","name":"job","subject":"a\"b"}"#), "{line}");
    }

    #[test]
    fn both_formats_name_the_key_that_signs_as_a_user() {
        let record = RequestRecord { signing_key: Some("SECOND".to_owned()), ..record() };
        let line = text(&record);
        assert!(line.starts_with("192.0.2.1 - KEY ") && line.ends_with(" signing_key=SECOND\n"), "{line}");
        let line = json(&record);
        assert!(line.contains(r#""access_key":"KEY","signing_key":"SECOND""#), "{line}");
    }

    #[test]
    fn full_queue_drops_lines_instead_of_blocking() {
        let (_reader, writer) = std::io::pipe().unwrap();
        let queue = LineQueue::start("test", writer, drop).unwrap();
        let is_behind = AtomicBool::new(false);
        let mut states = Vec::new();
        for _ in 0..3 {
            send(&queue, "x".repeat(1 << 20), &is_behind);
            states.push(is_behind.load(Ordering::Relaxed));
        }
        assert_eq!((states, queue.dropped_lines()), (vec![false, false, true], 1));
    }
}
