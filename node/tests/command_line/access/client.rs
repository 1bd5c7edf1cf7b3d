//! A minimal HTTP client with Signature Version 4, for S3, K2V and the admin API.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;

use aws_lc_rs::digest;
use serde_json::{Value, json};
use time::OffsetDateTime;
use trellis_testkit::sign::{ALGORITHM, Message, Signer, sha256_hex, timestamp};

#[derive(Debug, Clone)]
pub(crate) enum Caller {
    Anonymous,
    Key { id: String, secret: String },
    Session { id: String, secret: String, token: String },
    Token(String),
}

#[derive(Clone)]
pub(crate) struct Endpoint {
    host: String,
    service: &'static str,
    /// The time that all requests are signed with. Signatures are valid for 15 minutes.
    date: String,
    /// Whether signed requests have the header `x-amz-content-sha256`.
    sends_payload_hash: bool,
}

pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) body: String,
    header_lines: String,
}

impl Response {
    pub(super) fn read(mut stream: TcpStream) -> Response {
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        let (header_lines, body) = response.split_once("\r\n\r\n").unwrap();
        Response {
            status: header_lines.split(' ').nth(1).unwrap().parse().unwrap(),
            body: body.to_owned(),
            header_lines: header_lines.to_owned(),
        }
    }

    /// The value of a header, whose name is in lower case.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.header_lines.lines().filter_map(|line| line.split_once(": "));
        Some(headers.find(|(header, _)| header.eq_ignore_ascii_case(name))?.1)
    }
}

impl Caller {
    pub(crate) fn of_key(key: &Value) -> Caller {
        let field = |name: &str| key[name].as_str().unwrap().to_owned();
        Caller::Key { id: field("id"), secret: field("secret") }
    }

    pub(super) fn id(&self) -> &str {
        let Caller::Key { id, .. } = self else {
            panic!("{self:?} is not an access key");
        };
        id
    }
}

impl Endpoint {
    pub(crate) fn new(url: &str) -> Endpoint {
        Endpoint {
            host: url.strip_prefix("http://").unwrap().to_owned(),
            service: "s3",
            date: timestamp(OffsetDateTime::now_utc()),
            sends_payload_hash: true,
        }
    }

    /// The same endpoint, with signatures for another service.
    pub(super) fn for_service(&self, service: &'static str) -> Endpoint {
        Endpoint { service, ..self.clone() }
    }

    /// The same endpoint, with requests as curl and the SDKs sign them for services other than S3.
    pub(crate) fn without_payload_hash(mut self) -> Endpoint {
        self.sends_payload_hash = false;
        self
    }

    pub(crate) fn k2v(url: &str) -> Endpoint {
        Endpoint::new(url).for_service("k2v")
    }

    /// Sends a request such as `GET /photos?acl`, whose target needs no percent-encoding.
    pub(crate) fn send(&self, caller: &Caller, request: &str, body: &str) -> Response {
        self.send_with(caller, request, &[], body)
    }

    pub(crate) fn send_with(&self, caller: &Caller, request: &str, headers: &[(&str, &str)], body: &str) -> Response {
        Response::read(self.start(caller, request, headers, body))
    }

    /// Sends a request, and returns the connection without reading from it.
    pub(super) fn start(&self, caller: &Caller, request: &str, headers: &[(&str, &str)], body: &str) -> TcpStream {
        let hash = sha256_hex(body);
        let mut all_headers = BTreeMap::from_iter(headers.iter().copied());
        all_headers.entry("host").or_insert(&self.host);
        if let Caller::Session { token, .. } = caller {
            all_headers.insert("x-amz-security-token", token);
        }
        let authorization = match caller {
            Caller::Anonymous => String::new(),
            Caller::Token(token) => format!("authorization: Bearer {token}\r\n"),
            Caller::Key { id, secret } | Caller::Session { id, secret, .. } => {
                all_headers.insert("x-amz-date", &self.date);
                all_headers.extend(self.sends_payload_hash.then_some(("x-amz-content-sha256", hash.as_str())));
                let (method, target) = request.split_once(' ').unwrap();
                let (path, query) = target.split_once('?').unwrap_or((target, ""));
                let headers = all_headers.iter().map(|(&name, &value)| (name.into(), value.into()));
                let message = Message { method, path, query, headers: &Vec::from_iter(headers), payload_hash: &hash };
                format!("authorization: {}\r\n", self.signer(id, secret).authorization(&message))
            }
        };
        let headers: String = all_headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let length = body.len();
        let message = format!(
            "{request} HTTP/1.1\r\n{headers}{authorization}content-length: {length}\r\nconnection: close\r\n\r\n{body}"
        );
        let mut stream = TcpStream::connect(&self.host).unwrap();
        stream.write_all(message.as_bytes()).unwrap();
        stream
    }

    /// Uploads an object with a browser form, which carries its signature in its fields.
    pub(super) fn post_form(&self, caller: &Caller, bucket: &str, key: &str) -> Response {
        let mut fields = vec![("key", key.to_owned())];
        if let Caller::Session { token, .. } = caller {
            fields.push(("x-amz-security-token", token.clone()));
        }
        if let Caller::Key { id, secret } | Caller::Session { id, secret, .. } = caller {
            let signer = self.signer(id, secret);
            fields.extend([
                ("x-amz-algorithm", ALGORITHM.to_owned()),
                ("x-amz-credential", signer.credential()),
                ("x-amz-date", self.date.clone()),
            ]);
            let conditions = fields.iter().map(|(name, value)| json!({ *name: value }));
            let conditions: Vec<Value> = conditions.chain([json!({ "bucket": bucket })]).collect();
            let policy = json!({ "expiration": "2999-01-01T00:00:00Z", "conditions": conditions });
            let policy = base64(policy.to_string().as_bytes());
            fields.extend([("x-amz-signature", signer.sign_text(&policy)), ("policy", policy)]);
        }
        fields.push(("file", "content".to_owned()));
        let part = |(name, value): &(&str, String)| {
            format!("--BOUNDARY\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
        };
        let body = fields.iter().map(part).collect::<String>() + "--BOUNDARY--\r\n";
        let headers = [("content-type", "multipart/form-data; boundary=BOUNDARY")];
        self.send_with(&Caller::Anonymous, &format!("POST /{bucket}"), &headers, &body)
    }

    fn signer<'a>(&'a self, key_id: &'a str, secret: &'a str) -> Signer<'a> {
        Signer { key_id, secret, region: "us-east-1", service: self.service, time: &self.date }
    }
}

pub(super) fn sha256(text: &str) -> Vec<u8> {
    digest::digest(&digest::SHA256, text.as_bytes()).as_ref().to_vec()
}

pub(super) fn base64(bytes: &[u8]) -> String {
    base64_simd::STANDARD.encode_to_string(bytes)
}
