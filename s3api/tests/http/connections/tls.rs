//! TLS on the ports of the S3 server.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde_json::json;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use trellis_s3api::front::S3ServerConfig;
use trellis_s3api::port::Port;
use trellis_s3api::tls::{CertificateFiles, Certificates};

use crate::common::{Request, Response, Server};
use crate::permissions::condition_keys::set_policy;

struct TlsServer {
    server: Server,
    address: SocketAddr,
    connector: TlsConnector,
    _dir: TempDir,
}

impl TlsServer {
    /// Starts a server with TLS on a second port, and a client that offers `protocols` by ALPN.
    async fn start(config: S3ServerConfig, protocols: &[&[u8]]) -> TlsServer {
        let dir = tempfile::tempdir().unwrap();
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = CertificateParams::new(vec!["s3.example".to_owned()]).unwrap();
        let certificate = certificate.self_signed(&key).unwrap().pem();
        let files =
            CertificateFiles { certificate: dir.path().join("certificate.pem"), key: dir.path().join("key.pem") };
        std::fs::write(&files.certificate, &certificate).unwrap();
        std::fs::write(&files.key, key.serialize_pem()).unwrap();
        let server = Server::start_with(config).await;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let port = Port::new(listener, Some(Certificates::load(vec![files]).unwrap()));
        let api = server.api.clone();
        #[expect(clippy::disallowed_methods, reason = "this test runs on the real runtime")]
        tokio::spawn(async move { api.serve_ports(vec![port], std::future::pending()).await });
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let client = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let mut client = client.unwrap().with_root_certificates(roots).with_no_client_auth();
        client.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        TlsServer { server, address, connector: TlsConnector::from(Arc::new(client)), _dir: dir }
    }

    async fn connect(&self) -> TlsStream<TcpStream> {
        let stream = TcpStream::connect(self.address).await.unwrap();
        let name = ServerName::try_from("s3.example").unwrap();
        self.connector.connect(name, stream).await.unwrap()
    }

    async fn send(&self, request: Request) -> Response {
        let mut stream = self.connect().await;
        let request = request.unsigned("connection", "close");
        stream.write_all(&request.bytes("s3.example")).await.unwrap();
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).await.unwrap();
        Response::parse(&bytes)
    }
}

#[tokio::test]
async fn objects_are_written_and_read_over_tls() {
    let tls = TlsServer::start(S3ServerConfig::default(), &[]).await;
    tls.send(Request::new("PUT", "/bucket")).await.expect(200, "");
    let large = "0123456789".repeat(300_000);
    let put = Request::new("PUT", "/bucket/key").body(large.clone());
    tls.send(put).await.expect(200, "");
    assert_eq!(tls.send(Request::new("GET", "/bucket/key")).await.text(), large);
    // The plain HTTP port serves the same object.
    assert_eq!(tls.server.head("/bucket/key").await.header("content-length"), Some("3000000"));
}

#[tokio::test]
async fn client_that_offers_only_http2_can_use_it() {
    let tls = TlsServer::start(S3ServerConfig::default(), &[b"h2"]).await;
    let mut stream = tls.connect().await;
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
    // The server responds to the preface and an empty `SETTINGS` frame with its own `SETTINGS` frame (type 4).
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    let mut frame = [0; 9];
    stream.read_exact(&mut frame).await.unwrap();
    assert_eq!(frame[3], 4);
}

#[tokio::test]
async fn client_that_prefers_http2_gets_http1_and_its_continue() {
    let tls = TlsServer::start(S3ServerConfig::default(), &[b"h2", b"http/1.1"]).await;
    tls.server.put("/bucket", "").await.expect(200, "");
    let mut stream = tls.connect().await;
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"http/1.1"[..]));
    let upload = Request::new("PUT", "/bucket/key").body("x");
    let bytes = upload.unsigned("expect", "100-continue").bytes("s3.example");
    let (_, headers) = bytes.split_last().unwrap();
    stream.write_all(headers).await.unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 100");
}

#[tokio::test]
async fn plain_http_on_a_tls_port_gets_an_error_that_suggests_https() {
    let tls = TlsServer::start(S3ServerConfig::default(), &[]).await;
    let mut stream = TcpStream::connect(tls.address).await.unwrap();
    let request = Request::new("PUT", "/bucket/key").body(vec![0; 10_000]);
    stream.write_all(&request.bytes("s3.example")).await.unwrap();
    let response = Response::read(&mut stream).await;
    assert_eq!(response.status, 400);
    let length = response.header("content-length").unwrap().parse().ok();
    assert!(Some(response.body.len()) == length && response.text().contains("https://"), "{response:?}");
}

#[tokio::test]
async fn stalled_handshakes_time_out_and_do_not_block_other_clients() {
    let config = S3ServerConfig { connections_max: 2, header_read_timeout_ms: 2_000, ..S3ServerConfig::default() };
    let tls = TlsServer::start(config, &[]).await;
    let mut silent = Vec::new();
    for prefix in [&b""[..], b"\x16", b"\x16\x03\x01\x02\x00\x01"] {
        let mut stream = TcpStream::connect(tls.address).await.unwrap();
        stream.write_all(prefix).await.unwrap();
        silent.push(stream);
    }
    let health = Request::new("GET", "/health").anonymous();
    let response = timeout(Duration::from_secs(20), tls.send(health)).await.unwrap();
    assert_eq!(response.status, 200);
    for mut stream in silent {
        let mut received = Vec::new();
        let end = stream.read_to_end(&mut received);
        // Either a clean close or a reset is acceptable.
        let _ = timeout(Duration::from_secs(20), end).await.unwrap();
    }
}

#[tokio::test]
async fn policies_compare_the_tls_version() {
    let tls = TlsServer::start(S3ServerConfig::default(), &[]).await;
    tls.server.put("/bucket", "").await.expect(200, "");
    for (effect, version, status) in [("Allow", 1.2, 200), ("Allow", 1.3, 403), ("Deny", 1.2, 403), ("Deny", 1.3, 200)]
    {
        let statement = json!({"Effect": effect, "Principal": "*", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::bucket",
            "Condition": {"NumericGreaterThan": {"s3:TlsVersion": version}}});
        set_policy(&tls.server, statement).await;
        let request = Request::new("GET", "/bucket").with(|request| request.anonymous = effect == "Allow");
        let mut stream = tls.connect().await;
        let mut response = Vec::new();
        let request = request.unsigned("connection", "close").bytes("s3.example");
        stream.write_all(&request).await.unwrap();
        stream.read_to_end(&mut response).await.unwrap();
        assert_eq!(Response::parse(&response).status, status, "{effect} {version}");
    }
}
