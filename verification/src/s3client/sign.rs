//! Credentials, and the headers that sign a request with them.

use std::io;
use std::path::Path;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use time::OffsetDateTime;
use trellis_testkit::sign::{Message, Signer, sha256_hex, timestamp};

use super::transport::{Endpoint, Payload};

/// The characters that are escaped in a query name or value.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// The characters that are escaped in a path.
const RESERVED_IN_PATH: &AsciiSet = &RESERVED.remove(b'/');

/// An access key and its region.
#[derive(Clone, Debug)]
pub struct Credentials {
    /// The access key ID.
    pub access_key_id: String,
    /// The secret access key.
    pub secret_access_key: String,
    /// The region for which requests are signed.
    pub region: String,
}

/// Why credentials could not be read.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// The file cannot be read.
    #[error("cannot read credentials: {0}")]
    Io(#[from] io::Error),
    /// The file does not set a variable.
    #[error("the credentials file has no {0}")]
    Missing(&'static str),
}

impl Credentials {
    /// Reads credentials from lines such as `AWS_REGION=us-east-1`, with or without `export` and quotes.
    pub fn read(path: &Path) -> Result<Self, CredentialsError> {
        let text = std::fs::read_to_string(path)?;
        Ok(Credentials {
            access_key_id: variable(&text, "AWS_ACCESS_KEY_ID")?,
            secret_access_key: variable(&text, "AWS_SECRET_ACCESS_KEY")?,
            region: variable(&text, "AWS_REGION")?,
        })
    }

    /// Reads the comma-separated endpoints from the same kind of file.
    pub fn endpoints(path: &Path) -> Result<Vec<Endpoint>, CredentialsError> {
        let text = std::fs::read_to_string(path)?;
        let urls = variable(&text, "AWS_ENDPOINT_URL")?;
        let endpoints: Option<Vec<Endpoint>> = urls.split(',').map(Endpoint::from_url).collect();
        endpoints.ok_or(CredentialsError::Missing("plain http URL in AWS_ENDPOINT_URL"))
    }
}

/// One variable of an environment file.
pub(super) fn variable(text: &str, name: &'static str) -> Result<String, CredentialsError> {
    let lines = text.lines().map(|line| line.trim().trim_start_matches("export "));
    let mut values = lines.filter_map(|line| line.strip_prefix(name)?.strip_prefix('='));
    values.next_back().map(|value| value.trim_matches(['"', '\'']).to_owned()).ok_or(CredentialsError::Missing(name))
}

/// The parts of a request that a signature covers.
pub(crate) struct Unsigned<'a> {
    pub(crate) method: &'a str,
    pub(crate) path: &'a str,
    pub(crate) query: &'a [(String, String)],
    pub(crate) headers: &'a [(String, String)],
    pub(crate) body: &'a [u8],
    pub(crate) payload: Payload,
}

/// Escapes a path.
pub(super) fn escape_path(path: &str) -> String {
    utf8_percent_encode(path, RESERVED_IN_PATH).to_string()
}

/// Escapes and sorts a query.
pub(super) fn escape_query(query: &[(String, String)]) -> String {
    let escape = |text: &String| utf8_percent_encode(text, RESERVED).to_string();
    let mut pairs: Vec<String> =
        query.iter().map(|(name, value)| format!("{}={}", escape(name), escape(value))).collect();
    pairs.sort();
    pairs.join("&")
}

/// The API for which a request is signed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Service {
    S3,
    K2v,
}

/// The headers that sign a request: the date, the hash of the body, and a signature that covers all headers.
pub(crate) fn sign(request: &Unsigned<'_>, credentials: &Credentials, time: OffsetDateTime) -> Vec<(String, String)> {
    sign_for(Service::S3, request, credentials, time)
}

/// Like [`sign`], for any service.
pub(super) fn sign_for(
    service: Service,
    request: &Unsigned<'_>,
    credentials: &Credentials,
    time: OffsetDateTime,
) -> Vec<(String, String)> {
    let time = timestamp(time);
    let hash = match request.payload {
        Payload::Signed => sha256_hex(request.body),
        Payload::Unsigned => "UNSIGNED-PAYLOAD".to_owned(),
        Payload::UnsignedChunks => "STREAMING-UNSIGNED-PAYLOAD-TRAILER".to_owned(),
    };
    let mut signature_headers =
        vec![("x-amz-content-sha256".to_owned(), hash.clone()), ("x-amz-date".to_owned(), time.clone())];
    let (service, path) = match service {
        Service::S3 => ("s3", escape_path(request.path)),
        // Every service except S3 encodes the path twice.
        Service::K2v => ("k2v", escape_path(&escape_path(request.path))),
    };
    let signer = Signer {
        key_id: &credentials.access_key_id,
        secret: &credentials.secret_access_key,
        region: &credentials.region,
        service,
        time: &time,
    };
    let authorization = signer.authorization(&Message {
        method: request.method,
        path: &path,
        query: &escape_query(request.query),
        headers: &[request.headers, &signature_headers].concat(),
        payload_hash: &hash,
    });
    signature_headers.push(("authorization".to_owned(), authorization));
    signature_headers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_environment_files() {
        let text = "# made by dev\nexport AWS_REGION=\"eu-1\"\nAWS_ACCESS_KEY_ID='a'\n";
        assert_eq!(variable(text, "AWS_REGION").unwrap(), "eu-1");
        assert_eq!(variable(text, "AWS_ACCESS_KEY_ID").unwrap(), "a");
        assert!(matches!(variable(text, "AWS_SECRET_ACCESS_KEY"), Err(CredentialsError::Missing(_))));
    }
}
