//! The configuration of webhooks.

use std::path::{Path, PathBuf};

use hyper::Uri;
use hyper::header::HeaderValue;
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use trellis_env::secret_file;

/// The default limit of queued events. Each takes several hundred bytes, plus the user metadata of its object.
const QUEUE_MAX: u64 = 100_000;
const NAME_MAX_BYTES: usize = 64;

/// A target for event notifications.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WebhookConfig {
    /// Name by which buckets refer to the webhook, as in `arn:minio:sqs::NAME:webhook`.
    ///
    /// Values: letters, digits, `-`, `_`, `.`
    pub name: String,
    /// Endpoint that receives the events. `user:password@` is sent as Basic authentication, and cannot be combined with
    /// `webhook.authorization_file`.
    ///
    /// Values: `http://` or `https://` URL
    pub url: String,
    /// File, readable only by the node's user, that contains a token (sent as `Authorization: Bearer TOKEN`) or the
    /// complete header value.
    #[serde(default)]
    pub authorization_file: Option<PathBuf>,
    /// CA certificates to trust instead of the system's. Without this key, `SSL_CERT_FILE` and `SSL_CERT_DIR` apply.
    #[serde(default)]
    pub ca_file: Option<PathBuf>,
    /// Maximum number of queued events per bucket. All buckets together hold at most twice as many.
    #[serde(default = "queue_max")]
    pub queue_max: u64,
}

/// A validated webhook whose credentials have been loaded.
#[derive(Debug, Clone)]
pub struct Webhook {
    /// Its name.
    pub name: String,
    pub(super) url: Uri,
    pub authorization: Option<String>,
    pub(super) ca_file: Option<PathBuf>,
    pub(super) queue_max: u64,
}

/// The error for a webhook that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("webhook {name}: {problem}")]
pub struct BadWebhook {
    name: String,
    problem: String,
}

fn queue_max() -> u64 {
    QUEUE_MAX
}

impl WebhookConfig {
    /// Parses `NAME=URL`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (name, url) = text.split_once('=').ok_or("expected NAME=URL")?;
        let webhook = WebhookConfig {
            name: name.to_owned(),
            url: url.to_owned(),
            authorization_file: None,
            ca_file: None,
            queue_max: QUEUE_MAX,
        };
        webhook.check().map(|_| webhook)
    }

    /// Resolves relative paths against the directory of the configuration file.
    pub fn resolve_paths(&mut self, directory: &Path) {
        for file in [&mut self.authorization_file, &mut self.ca_file].into_iter().flatten() {
            *file = directory.join(&*file);
        }
    }

    /// Validates the configuration without reading its files, and returns the parsed URL.
    pub fn check(&self) -> Result<Uri, String> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if self.name.is_empty() || self.name.len() > NAME_MAX_BYTES || !self.name.bytes().all(is_plain) {
            return Err("the name must consist of 1 to 64 letters, digits, hyphens, underscores and dots".to_owned());
        }
        let invalid = |rule: &str| format!("invalid URL {:?}: {rule}", redacted(&self.url));
        let encoding_hint =
            "check the host and port, and percent-encode special characters in the user name and password";
        let url: Uri = self.url.parse().map_err(|_| invalid(encoding_hint))?;
        let is_http = matches!(url.scheme_str(), Some("http" | "https"));
        let Some(authority) = url.authority().filter(|authority| is_http && !authority.host().is_empty()) else {
            return Err(invalid("it must start with http:// or https:// and a host"));
        };
        let (credentials, address) = split_credentials(authority.as_str());
        // A `/`, `?` or `#` in a password ends the authority early, and the start of the password then looks like a
        // port.
        if address.trim_end_matches(':') != authority.host() && authority.port().is_none() {
            return Err(invalid(encoding_hint));
        }
        if credentials.is_some() && self.authorization_file.is_some() {
            return Err("the URL contains credentials and authorization_file is set; remove one of them".to_owned());
        }
        Ok(url)
    }

    /// Validates the configuration and loads the credentials.
    pub fn open(&self) -> Result<Webhook, BadWebhook> {
        let error_for = |problem: String| BadWebhook { name: self.name.clone(), problem };
        let url = self.check().map_err(error_for)?;
        let authorization = match &self.authorization_file {
            None => basic_authorization(&url),
            Some(file) => {
                let text = secret_file::read_text(file).map_err(|error| error_for(error.to_string()))?;
                let text = text.ok_or_else(|| error_for(format!("{} does not exist", file.display())))?;
                let value = header(text.trim());
                if HeaderValue::from_str(&value).is_err() {
                    let rule = "must contain a single line without control characters";
                    return Err(error_for(format!("{} {rule}", file.display())));
                }
                Some(value)
            }
        };
        Ok(Webhook {
            name: self.name.clone(),
            url,
            authorization,
            ca_file: self.ca_file.clone(),
            queue_max: self.queue_max,
        })
    }
}

/// Splits `user:password@host:port` at the `@`.
pub(super) fn split_credentials(authority: &str) -> (Option<&str>, &str) {
    match authority.rsplit_once('@') {
        Some((credentials, address)) => (Some(credentials), address),
        None => (None, authority),
    }
}

/// The `Authorization` header for the credentials in a URL (RFC 7617).
fn basic_authorization(url: &Uri) -> Option<String> {
    let credentials = split_credentials(url.authority()?.as_str()).0?;
    let mut decoded: Vec<u8> = percent_decode_str(credentials).collect();
    if !credentials.contains(':') {
        decoded.push(b':');
    }
    Some(format!("Basic {}", base64_simd::STANDARD.encode_to_string(decoded)))
}

/// A possibly malformed URL without its credentials, for error messages.
fn redacted(url: &str) -> String {
    let (Some(start), rest) = split_credentials(url) else {
        return url.to_owned();
    };
    let scheme = start.find("://").map_or("", |end| &start[..end + 3]);
    format!("{scheme}***@{rest}")
}

/// The `Authorization` header for the contents of an authorization file. A single word is a bearer token.
pub fn header(text: &str) -> String {
    if text.contains(' ') { text.to_owned() } else { format!("Bearer {text}") }
}
