//! TLS with certificates from files, selected by server name (SNI) and reloaded when the files change.
//!
//! Renewal tools replace files without notifying the server. The files are therefore polled every few seconds,
//! following the symbolic links that certbot and Kubernetes create. New files are used once they have stopped changing
//! and the key matches the certificate. Until then, the previous certificates remain in use.

mod files;
mod validity;

pub use files::{CertificateFiles, UnusableCertificate};

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::verify_server_name;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::ServerName;
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ServerConfig, SignatureScheme};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy, sink};
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tracing::{debug, info, warn};
use trellis_locks::Mutex;

use crate::http::clock::WallTime;
use files::Fingerprint;
use validity::Validity;

/// The interval at which the files are checked for changes.
const POLL_INTERVAL_MS: u64 = 5_000;
// The names of the ALPN protocols.
const HTTP1: &[u8] = b"http/1.1";
const HTTP2: &[u8] = b"h2";
/// The first byte of every TLS connection: the content type of a handshake record.
pub(super) const HANDSHAKE_RECORD: u8 = 22;
/// The response to a client that does not start with a TLS handshake.
const TLS_REQUIRED_RESPONSE: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nContent-Length: 67\r\nConnection: close\r\n\r\n\
    This port speaks TLS. Write https:// in place of http:// to use it.";
/// How much input from such a client is discarded, and for how long, before the connection is closed.
const LINGER_MAX_BYTES: u64 = 64 << 10;
const LINGER_MAX_MS: u64 = 1_000;

/// The certificates of a server. Clones share the state.
#[derive(Clone)]
pub struct Certificates {
    shared: Arc<Shared>,
    config: Arc<ServerConfig>,
}

struct Shared {
    files: Vec<CertificateFiles>,
    keys: Arc<Keys>,
    /// Held while the files are read, so network threads must not take it.
    state: Mutex<WatchState>,
    reports: Mutex<Reports>,
}

/// The results of previous checks of the files.
struct WatchState {
    /// The metadata of the files when they were last loaded.
    loaded: Vec<Fingerprint>,
    /// The metadata of the files at the last check.
    last_polled: Vec<Fingerprint>,
}

/// The problems that have been reported.
struct Reports {
    /// The validity of each certificate at the last check, so that each warning is logged once.
    validities: Vec<Validity>,
    /// Why the latest reload failed.
    failure: Option<String>,
}

/// The certificates that are in use.
struct Keys(Mutex<Arc<Vec<Arc<CertifiedKey>>>>);

impl Certificates {
    /// Loads the files. The first certificate is the default for clients that send no server name or an unknown one.
    pub fn load(files: Vec<CertificateFiles>) -> Result<Certificates, UnusableCertificate> {
        // Take the metadata first, so that a file that changes while it is read is reloaded later.
        let fingerprints = fingerprints(&files);
        let keys = Arc::new(Keys(Mutex::new(Arc::new(read_all(&files)?))));
        let provider = aws_lc_rs::default_provider();
        let builder = ServerConfig::builder_with_provider(Arc::new(provider)).with_safe_default_protocol_versions();
        let mut config = builder
            .expect("the provider has suites for all versions")
            .with_no_client_auth()
            .with_cert_resolver(keys.clone());
        config.alpn_protocols = vec![HTTP2.to_vec(), HTTP1.to_vec()];
        if let Ok(ticketer) = aws_lc_rs::Ticketer::new() {
            config.ticketer = ticketer;
        }
        let shared = Shared {
            state: Mutex::new(WatchState { loaded: fingerprints.clone(), last_polled: fingerprints }),
            reports: Mutex::new(Reports { validities: vec![Validity::Valid; files.len()], failure: None }),
            files,
            keys,
        };
        Ok(Certificates { shared: Arc::new(shared), config: Arc::new(config) })
    }

    /// The same certificates, for a port that uses HTTP/2 only if the client does not offer HTTP/1.1.
    pub(crate) fn preferring_http1(&self) -> Certificates {
        Certificates { shared: Arc::clone(&self.shared), config: self.config_with(&[HTTP1, HTTP2]) }
    }

    /// The configuration with these ALPN protocols, in order of preference.
    fn config_with(&self, protocols: &[&[u8]]) -> Arc<ServerConfig> {
        let mut config = ServerConfig::clone(&self.config);
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        Arc::new(config)
    }

    /// Warnings about certificates that clients reject at the time `now`, or will reject soon.
    pub fn warnings(&self, now: WallTime) -> Vec<String> {
        let keys = self.shared.keys.get();
        let pairs = self.shared.files.iter().zip(keys.iter());
        let warnings = pairs.filter_map(|(files, key)| validity::at_time(key, now).warning(files));
        warnings.collect()
    }

    /// Whether one of the certificates is valid for this host name.
    pub fn covers(&self, host: &str) -> bool {
        self.shared.keys.get().iter().any(|key| is_valid_for_name(key, host))
    }

    /// The file of each certificate in use, and the last second in which it is valid.
    pub fn expiries(&self) -> Vec<(PathBuf, WallTime)> {
        let keys = self.shared.keys.get();
        let pairs = self.shared.files.iter().zip(keys.iter());
        let expiries = pairs.filter_map(|(files, key)| Some((files.certificate.clone(), validity::period(key)?.1)));
        expiries.collect()
    }

    /// Why the current files cannot be loaded, if the latest reload failed.
    pub fn reload_failure(&self) -> Option<String> {
        self.shared.reports.lock().failure.clone()
    }

    /// Reads the files now and logs the result. If they are unusable, the previous certificates remain in use. Blocks.
    pub fn reload(&self) {
        let mut state = self.shared.state.lock();
        state.last_polled = fingerprints(&self.shared.files);
        self.shared.reports.lock().failure = None;
        self.replace_keys(&mut state);
    }

    /// Polls the files forever, reloads them when they change, and logs expiry warnings. `clock` returns the current
    /// time.
    pub async fn watch(self, clock: impl Fn() -> WallTime) {
        loop {
            self.log_warnings(clock());
            sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
            let certificates = self.clone();
            // The runtime has already reported a panic.
            let _ = spawn_blocking(move || certificates.reload_if_changed()).await;
        }
    }

    /// Reloads changed files once they are the same in two consecutive checks, because a pair is not replaced
    /// atomically.
    fn reload_if_changed(&self) {
        let mut state = self.shared.state.lock();
        let current = fingerprints(&self.shared.files);
        let is_stable = current == state.last_polled;
        state.last_polled.clone_from(&current);
        // A failure is retried, because its cause may be outside the files, such as a shortage of file descriptors.
        if is_stable && (current != state.loaded || self.reload_failure().is_some()) {
            self.replace_keys(&mut state);
        }
    }

    fn replace_keys(&self, state: &mut WatchState) {
        state.loaded.clone_from(&state.last_polled);
        let result = read_all(&self.shared.files);
        let mut reports = self.shared.reports.lock();
        match result {
            Ok(keys) => {
                self.shared.keys.set(keys);
                reports.validities.fill(Validity::Valid);
                reports.failure = None;
                info!("certificates reloaded");
            }
            Err(error) => {
                let previous = reports.failure.replace(error.to_string());
                if previous != reports.failure {
                    warn!(%error, "cannot load the changed certificates; the previous ones remain in use");
                }
            }
        }
    }

    /// Logs a warning for each certificate that is expiring or invalid, once per change of its validity.
    fn log_warnings(&self, now: WallTime) {
        let keys = self.shared.keys.get();
        let mut reports = self.shared.reports.lock();
        for ((files, key), reported) in self.shared.files.iter().zip(keys.iter()).zip(&mut reports.validities) {
            let validity = validity::at_time(key, now);
            if let Some(warning) = validity.warning(files).filter(|_| validity != *reported) {
                warn!("{warning}");
            }
            *reported = validity;
        }
    }

    /// Performs the TLS handshake. Returns `None` if it fails, which affects only this client.
    pub async fn accept(&self, stream: TcpStream) -> Option<TlsStream<TcpStream>> {
        self.handshake(stream, self.config.clone()).await
    }

    /// Like [`accept`](Self::accept), for a server that supports only HTTP/1.1.
    pub async fn accept_http1(&self, stream: TcpStream) -> Option<TlsStream<TcpStream>> {
        self.handshake(stream, self.config_with(&[HTTP1])).await
    }

    async fn handshake(&self, stream: TcpStream, config: Arc<ServerConfig>) -> Option<TlsStream<TcpStream>> {
        let mut first = [0];
        stream.peek(&mut first).await.ok().filter(|&length| length > 0)?;
        if first != [HANDSHAKE_RECORD] {
            // Best effort: a client that has not read the response by the timeout is not going to.
            let _ = timeout(Duration::from_millis(LINGER_MAX_MS), reject_plain_http(stream)).await;
            return None;
        }
        let accepted = TlsAcceptor::from(config).accept(stream).await;
        accepted.inspect_err(|error| debug!(%error, "a TLS handshake failed")).ok()
    }
}

fn fingerprints(files: &[CertificateFiles]) -> Vec<Fingerprint> {
    files.iter().map(CertificateFiles::fingerprint).collect()
}

fn read_all(files: &[CertificateFiles]) -> Result<Vec<Arc<CertifiedKey>>, UnusableCertificate> {
    files.iter().map(|files| files.read().map(Arc::new)).collect()
}

async fn reject_plain_http(mut stream: TcpStream) -> std::io::Result<()> {
    stream.write_all(TLS_REQUIRED_RESPONSE).await?;
    stream.shutdown().await?;
    // Closing a socket with unread input causes a reset, which would discard the response.
    copy(&mut stream.take(LINGER_MAX_BYTES), &mut sink()).await.map(|_| ())
}

impl Keys {
    fn get(&self) -> Arc<Vec<Arc<CertifiedKey>>> {
        self.0.lock().clone()
    }

    fn set(&self, keys: Vec<Arc<CertifiedKey>>) {
        *self.0.lock() = Arc::new(keys);
    }

    /// Selects among the certificates whose signature scheme the client supports: the one for `name`, or else the
    /// first.
    fn choose(&self, name: Option<&str>, schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let keys = self.get();
        let usable = || keys.iter().filter(|key| key.key.choose_scheme(schemes).is_some());
        let named = name.and_then(|name| usable().find(|key| is_valid_for_name(key, name)));
        named.or_else(|| usable().next()).cloned()
    }
}

impl ResolvesServerCert for Keys {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.choose(hello.server_name(), hello.signature_schemes())
    }
}

fn is_valid_for_name(key: &CertifiedKey, name: &str) -> bool {
    let certificate = key.end_entity_cert().and_then(ParsedCertificate::try_from);
    let (Ok(certificate), Ok(name)) = (certificate, ServerName::try_from(name)) else {
        return false;
    };
    verify_server_name(&certificate, &name).is_ok()
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Certificates").field(&self.shared.files).finish()
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keys({})", self.get().len())
    }
}

#[cfg(test)]
mod tests;
