//! An OpenID Connect provider on the loopback interface.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

use serde_json::{Value, json};
use trellis_identity::testing::Issuer;
use trellis_locks::Mutex;

use super::{ACCESS_TOKEN, merged};

pub(crate) struct MockProvider {
    pub(crate) url: String,
    pub(crate) issuer: Issuer,
    script: Arc<Mutex<Script>>,
}

/// The responses of the provider and the last request, by path. A path without a response closes the connection.
#[derive(Default)]
struct Script {
    responses: BTreeMap<String, (u16, String)>,
    requests: BTreeMap<String, String>,
}

impl MockProvider {
    pub(crate) fn start() -> MockProvider {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let script = Arc::<Mutex<Script>>::default();
        let server_script = script.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                serve(&stream.unwrap(), &server_script);
            }
        });
        let provider = MockProvider { issuer: Issuer::new(&url), url, script };
        provider.publish(&["client_secret_post", "client_secret_basic"]);
        provider
    }

    pub(crate) fn stop(&self) {
        self.script.lock().responses.clear();
    }

    pub(crate) fn publish(&self, auth_methods: &[&str]) {
        let url = &self.url;
        let document = json!({
            "issuer": url, "jwks_uri": format!("{url}/keys"), "authorization_endpoint": format!("{url}/authorize"),
            "token_endpoint": format!("{url}/token"), "userinfo_endpoint": format!("{url}/userinfo"),
            "token_endpoint_auth_methods_supported": auth_methods, "authorization_response_iss_parameter_supported": true,
        });
        self.respond("/.well-known/openid-configuration", 200, &document);
        self.respond("/keys", 200, &self.issuer.key_set());
    }

    pub(crate) fn respond(&self, path: &str, status: u16, body: &Value) {
        let mut script = self.script.lock();
        script.responses.insert(path.to_owned(), (status, body.to_string()));
    }

    /// The request for this path that the provider has received since the last call, if any.
    pub(crate) fn take_request(&self, path: &str) -> Option<String> {
        self.script.lock().requests.remove(path)
    }

    pub(crate) fn id_token(&self, changes: &Value) -> String {
        let claims = json!({
            "iss": self.url, "sub": "anna", "aud": "console", "exp": 4_000_000_000_u64, "nonce": "expected", "groups": [],
        });
        self.issuer.sign(&merged(claims, changes))
    }

    /// Has the provider respond with this ID token.
    pub(crate) fn offer(&self, id_token: &str) {
        self.respond("/token", 200, &json!({ "id_token": id_token, "access_token": ACCESS_TOKEN }));
    }
}

fn serve(stream: &TcpStream, script: &Mutex<Script>) {
    let mut reader = BufReader::new(stream);
    let mut request = String::new();
    while reader.read_line(&mut request).unwrap() > "\r\n".len() {}
    let length = request.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = reader.take(length.map_or(0, |length| length.parse().unwrap()));
    body.read_to_string(&mut request).unwrap();
    let path = request.split(' ').nth(1).unwrap_or_default().to_owned();
    let mut script = script.lock();
    script.requests.insert(path.clone(), request);
    if let Some((status, body)) = script.responses.get(&path) {
        let mut stream = stream;
        let length = body.len();
        let response = format!("HTTP/1.1 {status} -\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{body}");
        // The node disconnects from a response that is too large.
        let _ = stream.write_all(response.as_bytes());
    }
}
