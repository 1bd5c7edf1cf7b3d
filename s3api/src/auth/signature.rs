//! The computations of Signature Version 4: canonical requests, signing keys and chunk signatures.

use std::cell::RefCell;
use std::sync::Arc;

use aws_lc_rs::hmac::{self, HMAC_SHA256};
use hyper::http::request::Parts;
use memchr::{memchr, memchr2};

use crate::bucket::Secret;
use crate::checksum::sha256;
use crate::http::uri::{decode_bytes, encode, is_unreserved};
use crate::object::{hex, unhex};

/// The credential scope: the day, region and service for which a signing key is valid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Scope<'r> {
    /// The day, as `YYYYMMDD`.
    pub(crate) date: &'r str,
    pub(crate) region: &'r str,
    pub(crate) service: &'r str,
}

/// The key of one day, region and service, as a keyed HMAC. Keying costs two blocks of SHA-256, so it is done once.
#[derive(Clone)]
pub(crate) struct SigningKey(Arc<hmac::Key>);

/// Verifies the chunks of a body. Each signature covers the previous one.
#[derive(Clone)]
pub(in super::super) struct ChunkSigner {
    key: SigningKey,
    date: String,
    scope: String,
    previous: String,
}

impl Scope<'_> {
    fn text(&self) -> String {
        [self.date, self.region, self.service, "aws4_request"].join("/")
    }
}

impl SigningKey {
    /// Derives the key from the secret. Each thread caches its last key, because deriving takes longer than verifying a
    /// signature.
    pub(crate) fn derive(secret: &Secret, scope: &Scope<'_>) -> SigningKey {
        thread_local! {
            static LAST: RefCell<Option<(Secret, [String; 3], SigningKey)>> = const { RefCell::new(None) };
        }
        let fields = [scope.date, scope.region, scope.service];
        LAST.with_borrow_mut(|last| {
            last.take_if(|(cached_secret, cached_scope, _)| {
                !secrets_equal(cached_secret, secret) || *cached_scope != fields
            });
            let (.., key) =
                last.get_or_insert_with(|| (secret.clone(), fields.map(str::to_owned), Self::compute(secret, scope)));
            key.clone()
        })
    }

    fn compute(secret: &Secret, scope: &Scope<'_>) -> SigningKey {
        let mut key = hmac::Key::new(HMAC_SHA256, format!("AWS4{}", secret.0).as_bytes());
        for field in [scope.date, scope.region, scope.service, "aws4_request"] {
            key = hmac::Key::new(HMAC_SHA256, hmac::sign(&key, field.as_bytes()).as_ref());
        }
        SigningKey(Arc::new(key))
    }

    /// Whether `signature` is valid for `text`. The comparison takes constant time.
    pub(crate) fn matches(&self, text: &[u8], signature: &str) -> bool {
        let Some(signature) = unhex::<32>(signature) else {
            return false;
        };
        hmac::verify(&self.0, text, &signature).is_ok()
    }
}

impl ChunkSigner {
    pub(crate) fn new(key: SigningKey, date: &str, scope: &Scope<'_>, seed: &str) -> ChunkSigner {
        ChunkSigner { key, date: date.to_owned(), scope: scope.text(), previous: seed.to_owned() }
    }

    /// Verifies the signature of the next chunk, given the SHA-256 of its data.
    pub(in super::super) fn check_chunk(&mut self, hash: &[u8], signature: &str) -> bool {
        let ChunkSigner { date, scope, previous, .. } = &*self;
        let empty = hex(&sha256(b""));
        let hash = hex(hash);
        let text = format!("AWS4-HMAC-SHA256-PAYLOAD\n{date}\n{scope}\n{previous}\n{empty}\n{hash}");
        self.advance(&text, signature)
    }

    /// Verifies the signature of the trailers, given in canonical form: `name:value` and a line feed for each.
    pub(in super::super) fn check_trailer(&mut self, trailers: &str, signature: &str) -> bool {
        let ChunkSigner { date, scope, previous, .. } = &*self;
        let hash = hex(&sha256(trailers.as_bytes()));
        let text = format!("AWS4-HMAC-SHA256-TRAILER\n{date}\n{scope}\n{previous}\n{hash}");
        self.advance(&text, signature)
    }

    fn advance(&mut self, text: &str, signature: &str) -> bool {
        let is_valid = self.key.matches(text.as_bytes(), signature);
        signature.clone_into(&mut self.previous);
        is_valid
    }
}

/// The text that a signature covers.
pub(super) fn string_to_sign(date: &str, scope: &Scope<'_>, canonical_request: &str) -> String {
    let hash = hex(&sha256(canonical_request.as_bytes()));
    ["AWS4-HMAC-SHA256", date, &scope.text(), &hash].join("\n")
}

/// The canonical paths that an S3 client may have signed: encoded as specified, or exactly as sent.
pub(super) fn s3_paths(raw_path: &str) -> Vec<String> {
    if raw_path.bytes().all(|byte| byte == b'/' || is_unreserved(byte)) {
        return vec![raw_path.to_owned()];
    }
    let mut paths = vec![encode(&decode_bytes(raw_path), b"/")];
    if paths[0] != raw_path {
        paths.push(raw_path.to_owned());
    }
    paths
}

/// The canonical paths that a K2V client may have signed. As for all services but S3, the path is encoded a second
/// time. SDKs also remove its dot segments before they sign it, although they send them.
pub(super) fn k2v_paths(raw_path: &str, may_be_normalized: bool) -> Vec<String> {
    let mut paths = vec![encode(raw_path.as_bytes(), b"/")];
    if may_be_normalized && raw_path.split('/').any(is_dot_segment) {
        paths.push(encode(without_dot_segments(raw_path).as_bytes(), b"/"));
    }
    paths
}

fn is_dot_segment(segment: &str) -> bool {
    matches!(segment, "." | "..")
}

/// Removes the `.` and `..` segments from a path, as in RFC 3986, section 5.2.4.
fn without_dot_segments(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => _ = segments.pop(),
            _ => segments.push(segment),
        }
    }
    if path.rsplit('/').next().is_some_and(is_dot_segment) {
        segments.push("");
    }
    format!("/{}", segments.join("/"))
}

/// The canonical forms of a request that a client may have signed: with each of `paths`, and with tabs as white space
/// or as they are.
pub(super) fn canonical_requests(parts: &Parts, paths: &[String], signed_headers: &str, payload: &str) -> Vec<String> {
    const BLANKS: [&[char]; 2] = [&[' ', '\t'], &[' ']];
    let query = parts.uri.query().map(canonical_query).unwrap_or_default();
    // Most SDKs collapse all white space, but the SDK for Go collapses only spaces.
    let has_tabs = parts.headers.values().any(|value| memchr(b'\t', value.as_bytes()).is_some());
    let request = |path: &str, blanks: &[char]| {
        let mut text = String::with_capacity(512);
        text.extend([parts.method.as_str(), "\n", path, "\n", &query, "\n"]);
        for name in signed_headers.split(';') {
            text.extend([name, ":"]);
            push_header(&mut text, parts, name, blanks);
            text.push('\n');
        }
        text.extend(["\n", signed_headers, "\n", payload]);
        text
    };
    BLANKS[..if has_tabs { 2 } else { 1 }]
        .iter()
        .flat_map(|blanks| paths.iter().map(|path| request(path, blanks)))
        .collect()
}

fn canonical_query(query: &str) -> String {
    let recode = |text: &str| encode(&decode_bytes(&text.replace('+', " ")), b"");
    let pair = |pair: &str| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        (recode(name), recode(value))
    };
    let mut pairs: Vec<(String, String)> = query.split('&').filter(|pair| !pair.is_empty()).map(pair).collect();
    pairs.retain(|(name, _)| name != "X-Amz-Signature");
    pairs.sort();
    let pairs: Vec<String> = pairs.into_iter().map(|(name, value)| format!("{name}={value}")).collect();
    pairs.join("&")
}

/// Appends the values of a header, trimmed and joined by commas, with each run of blanks collapsed to one space.
fn push_header(lines: &mut String, parts: &Parts, name: &str, blanks: &[char]) {
    let values = parts.headers.get_all(name);
    match (name, values.iter().next()) {
        // HTTP/2 carries the host in the target.
        ("host", None) => lines.extend(parts.uri.authority().map(|host| host.as_str())),
        // Proxies handle and remove this header. It has only one possible value, so it can be restored.
        ("expect", None) => lines.push_str("100-continue"),
        (_, _) => {}
    }
    for (index, value) in values.iter().enumerate() {
        lines.extend((index > 0).then_some(','));
        match value.to_str() {
            Ok(word) if memchr2(b' ', b'\t', word.as_bytes()).is_none() => lines.push_str(word),
            Ok(_) | Err(_) => {
                let text = String::from_utf8_lossy(value.as_bytes());
                let words: Vec<&str> = text.split(blanks).filter(|word| !word.is_empty()).collect();
                lines.push_str(&words.join(" "));
            }
        }
    }
}

/// Compares secrets in a time that does not depend on where they differ.
fn secrets_equal(left: &Secret, right: &Secret) -> bool {
    let pairs = left.0.bytes().zip(right.0.bytes());
    left.0.len() == right.0.len() && pairs.fold(0, |differs, (left, right)| differs | (left ^ right)) == 0
}

#[cfg(test)]
mod tests {
    use hyper::Request;

    use super::*;

    const SECRET: &str = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";

    fn scope() -> Scope<'static> {
        Scope { date: "20130524", region: "us-east-1", service: "s3" }
    }

    impl SigningKey {
        fn sign(&self, text: &[u8]) -> [u8; 32] {
            hmac::sign(&self.0, text).as_ref().try_into().unwrap()
        }
    }

    // The worked examples of the S3 documentation, "Authenticating Requests: Using the Authorization Header".
    #[test]
    fn aws_get_object_example_verifies() {
        let empty = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        let request = Request::get("/test.txt")
            .header("host", "examplebucket.s3.amazonaws.com")
            .header("range", "bytes=0-9")
            .header("x-amz-content-sha256", empty)
            .header("x-amz-date", "20130524T000000Z");
        let (parts, ()) = request.body(()).unwrap().into_parts();
        let signed_headers = "host;range;x-amz-content-sha256;x-amz-date";
        let requests = canonical_requests(&parts, &s3_paths(parts.uri.path()), signed_headers, empty);
        let to_sign = string_to_sign("20130524T000000Z", &scope(), &requests[0]);
        let key = SigningKey::derive(&Secret(SECRET.to_owned()), &scope());
        let signature = "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41";
        assert!(key.matches(to_sign.as_bytes(), signature));
        assert!(!key.matches(to_sign.as_bytes(), &signature.replace('f', "e")));
        assert!(!key.matches(to_sign.as_bytes(), "f0"));
    }

    #[test]
    fn aws_list_objects_example_verifies() {
        let empty = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        let request = Request::get("/?prefix=J&max-keys=2")
            .header("host", "examplebucket.s3.amazonaws.com")
            .header("x-amz-content-sha256", empty)
            .header("x-amz-date", "20130524T000000Z");
        let (parts, ()) = request.body(()).unwrap().into_parts();
        let signed_headers = "host;x-amz-content-sha256;x-amz-date";
        let requests = canonical_requests(&parts, &s3_paths(parts.uri.path()), signed_headers, empty);
        let to_sign = string_to_sign("20130524T000000Z", &scope(), &requests[0]);
        let key = SigningKey::derive(&Secret(SECRET.to_owned()), &scope());
        let signature = "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7";
        assert!(key.matches(to_sign.as_bytes(), signature));
    }

    // The chunks of "Signature Calculations for the Authorization Header: Transferring Payload in Multiple Chunks".
    #[test]
    fn aws_chunked_upload_example_verifies() {
        let key = SigningKey::derive(&Secret(SECRET.to_owned()), &scope());
        let seed = "4f232c4386841ef735655705268965c44a0e4690baa4adea153f7db9fa80a0a9";
        let mut signer = ChunkSigner::new(key, "20130524T000000Z", &scope(), seed);
        let hash = |len: usize| sha256(&vec![b'a'; len]);
        let signatures = [
            (65_536, "ad80c730a21e5b8d04586a2213dd63b9a0e99e0e2307b0ade35a65485a288648"),
            (1024, "0055627c9e194cb4542bae2aa5492e3c1575bbb81b612b7d234b86a503ef5497"),
            (0, "b6c6ea8a5354eaf15b3cb7646744f4275b71ea724fed81ceb9323e279d449df9"),
        ];
        for (len, signature) in signatures {
            assert!(signer.check_chunk(&hash(len), signature), "chunk of {len}");
        }
        assert!(!signer.check_chunk(&hash(0), signatures[0].1));
    }

    #[test]
    fn cached_signing_key_is_not_reused_for_another_secret_or_day() {
        for (secret, date) in
            [("ab", "20300101"), ("ab", "20300101"), ("ac", "20300101"), ("a", "20300101"), ("a", "20300102")]
        {
            let secret = Secret(secret.to_owned());
            let scope = Scope { date, ..scope() };
            assert_eq!(
                SigningKey::derive(&secret, &scope).sign(b"text"),
                SigningKey::compute(&secret, &scope).sign(b"text")
            );
        }
    }
}
