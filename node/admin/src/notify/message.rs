//! The request for each service, and its delivery. No error contains any part of a URL.

use std::cmp::Reverse;
use std::io::ErrorKind;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use hyper::{Method, Request, Uri};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::net::TcpStream;
use trellis_cluster::events::WebhookConfig;
use trellis_env::http::{Authorities, HttpClient, HttpError};
use trellis_env::{Env, blocking};

use super::schedule::{Notice, Sighting, Update};
use crate::Severity;

const TIMEOUT: Duration = Duration::from_secs(15);
const URL_MAX_BYTES: usize = 2048;
const RESPONSE_MAX_BYTES: usize = 1024;
/// ntfy turns a message of 4,096 bytes or more into an attachment.
const NTFY_MAX_BYTES: usize = 4000;
/// Discord has the lowest limit of the Slack-compatible services: 2,000 characters.
const SLACK_MAX_BYTES: usize = 2000;
const TRUNCATED: &str = "…\nRun `trellis status` to see all problems.";

/// The service that receives notifications.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum DestinationKind {
    /// A topic of an ntfy server.
    Ntfy,
    /// An incoming webhook of Slack, or of a compatible service such as Mattermost or Discord.
    Slack,
    /// Any URL that accepts a POST request with JSON.
    Json,
    /// A monitor that alerts when regular requests stop, such as Healthchecks or Uptime Kuma.
    Heartbeat,
}

impl DestinationKind {
    /// The name in JSON and on the command line.
    pub fn name(self) -> &'static str {
        match self {
            DestinationKind::Ntfy => "ntfy",
            DestinationKind::Slack => "slack",
            DestinationKind::Json => "json",
            DestinationKind::Heartbeat => "heartbeat",
        }
    }
}

/// Parses a URL like that of an event webhook, and returns it with the `Authorization` header for its credentials.
pub(super) fn parse_url(url: &str) -> Result<(Uri, Option<String>), String> {
    let webhook = WebhookConfig::parse(&format!("notify={url}")).ok();
    let parsed = webhook
        .and_then(|webhook| Some((without_credentials(webhook.check().ok()?)?, webhook.open().ok()?.authorization)));
    parsed.filter(|_| url.len() <= URL_MAX_BYTES).ok_or_else(|| {
        format!(
            "invalid URL: it must start with http:// or https:// and a host, have at most {URL_MAX_BYTES} bytes, and \
             percent-encode special characters"
        )
    })
}

/// The HTTP library logs the authority of a URL at the levels `debug` and `trace`.
fn without_credentials(uri: Uri) -> Option<Uri> {
    let address = uri.authority()?.as_str().rsplit('@').next()?.parse().ok()?;
    let mut parts = uri.into_parts();
    parts.authority = Some(address);
    Uri::from_parts(parts).ok()
}

/// Builds the request for an update. An empty update is a test.
pub(super) fn request(
    kind: DestinationKind,
    url: &str,
    sender: &str,
    update: &Update,
) -> Result<Request<Bytes>, String> {
    let (uri, authorization) = parse_url(url)?;
    let mut request = Request::post(uri).header(USER_AGENT, concat!("trellis/", env!("CARGO_PKG_VERSION")));
    if let Some(authorization) = authorization {
        request = request.header(AUTHORIZATION, authorization);
    }
    let title = title(update);
    let text = text(sender, update);
    let (request, body) = match kind {
        // Older versions of Uptime Kuma accept only GET.
        DestinationKind::Heartbeat => (request.method(Method::GET), String::new()),
        DestinationKind::Ntfy => {
            let open = update.started.iter().chain(&update.ongoing);
            let (priority, tag) = match open.map(|sighting| severity(&sighting.notice)).max() {
                Some(Severity::Critical) => ("5", "rotating_light"),
                Some(Severity::Error) => ("4", "rotating_light"),
                Some(Severity::Warning) => ("3", "warning"),
                None => ("3", "white_check_mark"),
            };
            let request = request.header(CONTENT_TYPE, "text/plain; charset=utf-8").header("x-title", title);
            (request.header("x-priority", priority).header("x-tags", tag), truncate(text, NTFY_MAX_BYTES))
        }
        DestinationKind::Slack => {
            let text = truncate(escape_for_slack(&format!("{title}\n{text}")), SLACK_MAX_BYTES);
            let body = json!({ "text": text, "mrkdwn": false });
            (request.header(CONTENT_TYPE, "application/json"), body.to_string())
        }
        DestinationKind::Json => {
            let body = json!({
                "title": title,
                "text": text,
                "sender": sender,
                "test": *update == Update::default(),
                "started": notices(&update.started),
                "ongoing": notices(&update.ongoing),
                "ended": notices(&update.ended),
            });
            (request.header(CONTENT_TYPE, "application/json"), body.to_string())
        }
    };
    request.body(body.into()).map_err(|error| error.to_string())
}

/// Sends a request once.
pub(super) async fn deliver(env: &Env, request: Request<Bytes>) -> Result<(), String> {
    let authorities = match request.uri().scheme_str() {
        Some("https") => Authorities::System,
        Some(_) | None => Authorities::None,
    };
    let client = blocking::run(|| HttpClient::new(env, authorities)).map_err(describe)?;
    let response = env.timeout(TIMEOUT, client.send(request.map(Full::new))).await;
    let response = response.map_err(|_| format!("no response within {} s", TIMEOUT.as_secs()))?;
    let (head, body) = response.map_err(describe)?.into_parts();
    // The body is not quoted, because error pages often repeat the URL.
    if !head.status.is_success() {
        return Err(format!("the server returned {}", head.status));
    }
    let body = env.timeout(TIMEOUT, Limited::new(body, RESPONSE_MAX_BYTES).collect()).await;
    // Healthchecks responds to an unknown check with status 200.
    if body.ok().and_then(Result::ok).is_some_and(|body| body.to_bytes() == "OK (not found)") {
        Err("the server does not know this check".to_owned())
    } else {
        Ok(())
    }
}

/// Whether the network reaches the server of a URL. This opens a connection, and sends nothing.
pub(super) async fn is_routable(env: &Env, uri: &Uri) -> bool {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let default_port = if uri.scheme_str() == Some("https") { 443 } else { 80 };
    let port = uri.port_u16().unwrap_or(default_port);
    let connect = async {
        let addresses = tokio::net::lookup_host((host, port)).await.into_iter().flatten();
        // The attempts are concurrent, because a broken IPv6 route would otherwise use up the timeout.
        let mut attempts: FuturesUnordered<_> = addresses.map(TcpStream::connect).collect();
        while let Some(result) = attempts.next().await {
            // A refusal is a response from the server's machine, and is reported by the delivery.
            if result.err().is_none_or(|error| error.kind() == ErrorKind::ConnectionRefused) {
                return true;
            }
        }
        false
    };
    env.timeout(TIMEOUT, connect).await.unwrap_or(false)
}

/// Describes an error without the host, which is the secret part of the URL at some services.
fn describe(error: HttpError) -> String {
    match error {
        HttpError::Request { cause, .. } if cause.contains("not valid for name") => {
            "the server's certificate is for another host".to_owned()
        }
        HttpError::Request { cause, .. } => cause,
        HttpError::NoSystemAuthorities => {
            "the node has no certificate authorities (package ca-certificates)".to_owned()
        }
        HttpError::AuthoritiesFile { .. } | HttpError::AuthoritiesText | HttpError::Tls(_) => error.to_string(),
    }
}

fn severity(notice: &Notice) -> Severity {
    serde_json::from_value(json!(notice.severity)).unwrap_or(Severity::Error)
}

/// The problems, most severe first.
fn notices(sightings: &[Sighting]) -> Vec<&Notice> {
    let mut notices: Vec<&Notice> = sightings.iter().map(|sighting| &sighting.notice).collect();
    notices.sort_by_key(|notice| Reverse(severity(notice)));
    notices
}

/// The title is ASCII and contains no names, because ntfy receives it in a header.
fn title(update: &Update) -> String {
    let (count, state) = match (update.started.len(), update.ended.len(), update.ongoing.len()) {
        (0, 0, 0) => return "Trellis: test notification".to_owned(),
        (0, 0, count) => (count, "ongoing"),
        (0, count, _) => (count, "ended"),
        (count, _, _) => (count, "detected"),
    };
    format!("Trellis: {count} problem{} {state}", if count == 1 { "" } else { "s" })
}

fn text(sender: &str, update: &Update) -> String {
    let open = |state: &str, notice: &Notice| {
        let action = notice.action.as_ref().map(|action| format!(". Next step: {action}"));
        format!("{state} ({}): {}{}", notice.severity, notice.summary, action.unwrap_or_default())
    };
    let mut lines: Vec<String> = notices(&update.started).into_iter().map(|notice| open("New", notice)).collect();
    lines.extend(notices(&update.ended).into_iter().map(|notice| format!("Ended: {}", notice.summary)));
    lines.extend(notices(&update.ongoing).into_iter().map(|notice| open("Ongoing", notice)));
    if lines.is_empty() {
        lines.push("The cluster will report its problems here.".to_owned());
    }
    lines.push(format!("Sent by node {sender}."));
    let lines: Vec<String> = lines.iter().map(|line| line.replace(char::is_control, " ")).collect();
    lines.join("\n")
}

/// Keeps names, such as object keys, from becoming mentions or labelled links. Mattermost and Discord ignore `mrkdwn`, so
/// a zero-width space breaks up their syntax. The `@` in `ID@HOST` is no mention, and stays as it is.
fn escape_for_slack(text: &str) -> String {
    let mut escaped = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    for group in ["all", "channel", "everyone", "here"] {
        escaped = escaped.replace(&format!("@{group}"), &format!("@\u{200b}{group}"));
    }
    escaped.replace("](", "]\u{200b}(")
}

fn truncate(mut text: String, max_bytes: usize) -> String {
    if text.len() > max_bytes {
        text.truncate(text.floor_char_boundary(max_bytes - TRUNCATED.len()));
        text.push_str(TRUNCATED);
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn request_about(kind: DestinationKind, summary: &str) -> Request<Bytes> {
        let notice = Notice {
            severity: "critical".to_owned(),
            summary: summary.to_owned(),
            action: Some("replace it".to_owned()),
            ..Notice::default()
        };
        let witnesses = Vec::new();
        let update = Update { started: vec![Sighting { notice, witnesses }], ..Update::default() };
        request(kind, "https://:tk_1@example.org/topic?a=b", "home", &update).unwrap()
    }

    fn slack_text(summary: &str) -> String {
        let body: Value = serde_json::from_slice(request_about(DestinationKind::Slack, summary).body()).unwrap();
        body["text"].as_str().unwrap().to_owned()
    }

    #[test]
    fn ntfy_receives_text_with_the_title_priority_and_token_in_headers() {
        let request = request_about(DestinationKind::Ntfy, "disk\nü failed");
        let headers = ["x-title", "x-priority", "authorization"].map(|name| request.headers()[name].to_str().unwrap());
        assert_eq!(request.uri().to_string(), "https://example.org/topic?a=b");
        assert_eq!(parse_url("http://a:b@[::1]:8").unwrap().0.to_string(), "http://[::1]:8/");
        assert_eq!(headers, ["Trellis: 1 problem detected", "5", "Basic OnRrXzE="]);
        assert_eq!(request.body(), "New (critical): disk ü failed. Next step: replace it\nSent by node home.");
    }

    #[test]
    fn names_do_not_become_mentions_or_links_in_slack() {
        let text = slack_text("<!here> & @everyone [a](b) ID@HOST");
        assert!(text.contains("&lt;!here&gt; &amp; @\u{200b}everyone [a]\u{200b}(b) ID@HOST"), "{text}");
    }

    #[test]
    fn long_messages_are_truncated_to_the_limits_of_the_services() {
        for padding in ["", "a", "aa"] {
            let summary = format!("{padding}{}", "日<".repeat(2000));
            assert!(request_about(DestinationKind::Ntfy, &summary).body().len() < 4096);
            let text = slack_text(&summary);
            assert!(text.len() <= 2000 && text.ends_with(TRUNCATED));
        }
    }

    #[test]
    fn server_is_routable_whether_it_accepts_or_refuses_connections() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(async {
            let env = Env::real();
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            let uri = format!("http://{}/", listener.local_addr().unwrap()).parse().unwrap();
            assert!(is_routable(&env, &uri).await);
            drop(listener);
            assert!(is_routable(&env, &uri).await);
        });
    }

    #[test]
    fn invalid_urls_are_rejected_without_being_quoted() {
        let long = format!("https://example.org/{}", "secret".repeat(400));
        for url in ["example.org/secret", "ftp://secret", "https://a:secret/x@b", "http://a/ secret", &long] {
            assert!(!parse_url(url).unwrap_err().contains("secret"));
        }
    }
}
