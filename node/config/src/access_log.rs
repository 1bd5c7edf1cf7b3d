//! The log of requests: a line for each on the standard output, where journald, a container or `>>` take it from. What the
//! program has to say of itself goes to the standard error.

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::macros::format_description;
use tracing::warn;
use trellis_s3api::front::RequestRecord;

/// Lines that may wait until the output is taken. No client waits for that.
const LINES_MAX: usize = 10_000;

/// How the lines look.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AccessLog {
    /// There is no log of requests.
    #[default]
    Off,
    /// The combined format of web servers, and what S3 adds.
    Text,
    /// One JSON object in each line.
    Json,
}

/// What is told of every request.
pub(crate) type RequestLog = Arc<dyn Fn(RequestRecord) + Send + Sync>;

impl AccessLog {
    /// Begins to write, if there is to be a log.
    pub fn open(self) -> Option<RequestLog> {
        let line = match self {
            AccessLog::Off => return None,
            AccessLog::Text => text,
            AccessLog::Json => json,
        };
        let (sender, lines) = sync_channel(LINES_MAX);
        let writer = std::thread::Builder::new().name("access-log".to_owned());
        if let Err(error) = writer.spawn(move || write(&lines)) {
            warn!(%error, "access log is disabled because its thread failed to start");
            return None;
        }
        let is_behind = AtomicBool::new(false);
        Some(Arc::new(move |record| send(&sender, line(&record), &is_behind)))
    }
}

/// Hands a line on. It is lost if the output is not taken; that is said once until it is taken again.
fn send(sender: &SyncSender<String>, line: String, is_behind: &AtomicBool) {
    let lost = matches!(sender.try_send(line), Err(TrySendError::Full(_)));
    if lost != is_behind.swap(lost, Ordering::Relaxed) && lost {
        warn!("access log lines were dropped because standard output is not being read");
    }
}

fn write(lines: &Receiver<String>) {
    let mut output = io::BufWriter::new(io::stdout());
    while let Ok(line) = lines.recv() {
        let mut written = output.write_all(line.as_bytes());
        while let Ok(line) = lines.try_recv() {
            written = written.and_then(|()| output.write_all(line.as_bytes()));
        }
        if let Err(error) = written.and_then(|()| output.flush()) {
            warn!(%error, "access log stopped because writing to standard output failed");
            return;
        }
    }
}

/// `ADDRESS - KEY [TIME] "METHOD PATH" STATUS BYTES "-" "PROGRAM"`, as programs know it that read logs of web servers, and
/// what S3 adds as `name=value`.
fn text(record: &RequestRecord) -> String {
    let or_none = |text: Option<&str>| text.filter(|text| !text.is_empty()).map_or("-".to_owned(), plain);
    let time = OffsetDateTime::from_unix_timestamp(record.began.seconds()).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let format = format_description!("[day]/[month repr:short]/[year]:[hour]:[minute]:[second] +0000");
    let address = record.address.map(|address| address.to_string());
    let mut line = format!(
        "{} - {} [{}] \"{} {} {}\" {} {} \"-\" \"{}\"",
        or_none(address.as_deref()),
        or_none(record.access_key.as_deref()).replace(' ', "\\x20"),
        time.format(format).unwrap_or_default(),
        plain(&record.method),
        plain(&record.path),
        record.protocol,
        record.status,
        record.sent_bytes,
        or_none(record.user_agent.as_deref()),
    );
    // Writing to a string cannot fail.
    let _ = writeln!(
        line,
        " operation={} error={} received={} seconds={:.3} id={} forwarded=\"{}\"",
        record.operation,
        record.error.unwrap_or("-"),
        record.received_bytes,
        record.took.as_secs_f64(),
        record.request_id,
        or_none(record.forwarded_for.as_deref()),
    );
    line
}

/// The text with all but plain characters as `\xHH`, like nginx writes it: none ends a line or a pair of quotes.
fn plain(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    for byte in text.bytes() {
        if matches!(byte, b' '..=b'~') && !b"\"\\".contains(&byte) {
            plain.push(char::from(byte));
        } else {
            // Writing to a string cannot fail.
            let _ = write!(plain, "\\x{byte:02X}");
        }
    }
    plain
}

/// A line of JSON. What is not known is left out.
#[derive(Serialize)]
struct Line<'r> {
    time: String,
    address: Option<String>,
    forwarded_for: Option<&'r str>,
    access_key: Option<&'r str>,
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
}

fn json(record: &RequestRecord) -> String {
    let time = OffsetDateTime::from_unix_timestamp(record.began.seconds()).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let format = format_description!("[year]-[month]-[day]T[hour]:[minute]:[second]Z");
    let line = Line {
        time: time.format(format).unwrap_or_default(),
        address: record.address.map(|address| address.to_string()),
        forwarded_for: record.forwarded_for.as_deref(),
        access_key: record.access_key.as_deref(),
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
    };
    let mut text = serde_json::to_string(&line).unwrap_or_default();
    text.push('\n');
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use trellis_s3api::front::WallTime;

    fn record() -> RequestRecord {
        RequestRecord {
            began: WallTime::from_seconds(1_369_353_600),
            took: Duration::from_millis(12),
            address: Some([192, 0, 2, 1].into()),
            forwarded_for: None,
            access_key: Some("KEY".to_owned()),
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
    fn a_line_is_what_programs_read_that_know_web_servers() {
        let expected = "192.0.2.1 - KEY [24/May/2013:00:00:00 +0000] \"GET /bucket/a%0Ab HTTP/1.1\" 404 300 \"-\" \
                        \"x\\x22 200\\x0D\\x0A\\x1B[2J\" operation=GetObject error=NoSuchKey received=0 seconds=0.012 id=00FF \
                        forwarded=\"-\"\n";
        assert_eq!(text(&record()), expected);
    }

    #[test]
    fn what_a_client_sends_stays_text_on_its_line() {
        let line = json(&record());
        assert_eq!(line.matches('\n').count(), 1);
        let read: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!(
            (read["key"].as_str(), read["took_ms"].as_u64()),
            (Some("a\nb"), Some(12))
        );
        assert_eq!(read["time"], "2013-05-24T00:00:00Z");
    }

    #[test]
    fn nobody_waits_for_the_reader_of_the_log() {
        let (sender, lines) = sync_channel(1);
        let is_behind = AtomicBool::new(false);
        for line in ["a", "b", "c"] {
            send(&sender, line.to_owned(), &is_behind);
        }
        assert!(is_behind.load(Ordering::Relaxed));
        assert_eq!(lines.try_iter().collect::<Vec<String>>(), ["a"]);
        send(&sender, "d".to_owned(), &is_behind);
        assert!(!is_behind.load(Ordering::Relaxed));
    }
}
