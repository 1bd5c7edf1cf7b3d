//! AWS request signatures. This module shares no code with the server, so that one mistake cannot affect both sides.

use hmac::{Hmac, KeyInit, Mac};
use sha1::Sha1;
use sha2::{Digest, Sha256};
use time::OffsetDateTime;
use time::macros::format_description;

/// The name of Signature Version 4 in requests.
pub const ALGORITHM: &str = "AWS4-HMAC-SHA256";

/// Computes Signature Version 4 for one access key, scope and time.
pub struct Signer<'a> {
    pub key_id: &'a str,
    pub secret: &'a str,
    pub region: &'a str,
    pub service: &'a str,
    /// The value of `x-amz-date`; see [`timestamp`].
    pub time: &'a str,
}

/// The parts of a request that a signature covers. The path and the query must have their canonical percent-encoding.
pub struct Message<'a> {
    pub method: &'a str,
    pub path: &'a str,
    /// The parameters in any order, without the question mark.
    pub query: &'a str,
    /// The headers to sign in any order, with names in lower case.
    pub headers: &'a [(String, String)],
    pub payload_hash: &'a str,
}

impl Signer<'_> {
    /// The value of the `authorization` header.
    pub fn authorization(&self, message: &Message<'_>) -> String {
        let credential = self.credential();
        let names = message.header_names();
        let signature = self.signature(message);
        format!("{ALGORITHM} Credential={credential}, SignedHeaders={names}, Signature={signature}")
    }

    /// The signature of a request, for its `authorization` header or its presigned URL.
    pub fn signature(&self, message: &Message<'_>) -> String {
        self.sign_lines("", &[&sha256_hex(message.canonical())])
    }

    /// The signature of a chunk. `previous` is the signature of the preceding chunk, or else of the request.
    pub fn chunk_signature(&self, previous: &str, chunk: &[u8]) -> String {
        self.sign_lines("-PAYLOAD", &[previous, &sha256_hex(""), &sha256_hex(chunk)])
    }

    /// The signature of a trailer such as `name:value`. `previous` is the signature of the final, empty chunk.
    pub fn trailer_signature(&self, previous: &str, trailer: &str) -> String {
        self.sign_lines("-TRAILER", &[previous, &sha256_hex(format!("{trailer}\n"))])
    }

    /// The signature of any text, such as the encoded policy of a browser form.
    pub fn sign_text(&self, text: &str) -> String {
        let mac = |key: Vec<u8>, text: &str| {
            let mac = Hmac::<Sha256>::new_from_slice(&key).unwrap();
            mac.chain_update(text).finalize().into_bytes().to_vec()
        };
        let secret = format!("AWS4{}", self.secret).into_bytes();
        const_hex::encode(mac(self.scope().into_iter().fold(secret, mac), text))
    }

    /// The access key ID, followed by the scope.
    pub fn credential(&self) -> String {
        format!("{}/{}", self.key_id, self.scope().join("/"))
    }

    fn scope(&self) -> [&str; 4] {
        [&self.time[..8], self.region, self.service, "aws4_request"]
    }

    fn sign_lines(&self, algorithm_suffix: &str, lines: &[&str]) -> String {
        let time = self.time;
        let scope = self.scope().join("/");
        let lines = lines.join("\n");
        self.sign_text(&format!("{ALGORITHM}{algorithm_suffix}\n{time}\n{scope}\n{lines}"))
    }
}

impl Message<'_> {
    fn header_names(&self) -> String {
        let mut names = Vec::from_iter(self.headers.iter().map(|(name, _)| name.as_str()));
        names.sort_unstable();
        names.join(";")
    }

    fn canonical(&self) -> String {
        let pairs = self.query.split('&').filter(|pair| !pair.is_empty());
        let mut pairs = Vec::from_iter(pairs.map(|pair| pair.split_once('=').unwrap_or((pair, ""))));
        pairs.sort_unstable();
        let query = Vec::from_iter(pairs.iter().map(|(name, value)| format!("{name}={value}"))).join("&");
        let mut headers = Vec::from_iter(self.headers);
        headers.sort_unstable();
        let line = |(name, value): &(String, String)| format!("{name}:{}\n", value.trim());
        let lines = String::from_iter(headers.into_iter().map(line));
        let names = self.header_names();
        [self.method, self.path, &query, &lines, &names, self.payload_hash].join("\n")
    }
}

/// The Signature Version 2 of a string to sign, in Base64.
pub fn sign_version_2(secret: &str, text: &str) -> String {
    let mac = Hmac::<Sha1>::new_from_slice(secret.as_bytes()).unwrap();
    base64_simd::STANDARD.encode_to_string(mac.chain_update(text).finalize().into_bytes())
}

/// Formats a UTC time for `x-amz-date`.
pub fn timestamp(time: OffsetDateTime) -> String {
    let format = format_description!("[year][month][day]T[hour][minute][second]Z");
    time.format(format).unwrap()
}

/// The SHA-256 hash in hexadecimal, which is the payload hash of a signed body.
pub fn sha256_hex(bytes: impl AsRef<[u8]>) -> String {
    const_hex::encode(Sha256::digest(bytes))
}

/// The expected signatures are the examples in the S3 API reference, "Authenticating Requests".
#[cfg(test)]
mod tests {
    use super::*;

    const SIGNER: Signer<'_> = Signer {
        key_id: "AKIAIOSFODNN7EXAMPLE",
        secret: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY",
        region: "us-east-1",
        service: "s3",
        time: "20130524T000000Z",
    };

    #[test]
    fn chunk_and_trailer_signatures_match_the_aws_example() {
        let seed = "106e2a8a18243abcf37539882f36619c00e2dfc72633413f02d3b74544bfeb8e".to_owned();
        let sign = |previous: String, length| SIGNER.chunk_signature(&previous, &vec![b'a'; length]);
        let last_chunk = [65_536, 1024, 0].into_iter().fold(seed, sign);
        let signature = SIGNER.trailer_signature(&last_chunk, "x-amz-checksum-crc32c:sOO8/Q==");
        let expected = "d81f82fc3505edab99d459891051a732e8730629a2e4a59689829ca17fe2e435";
        assert_eq!(signature, expected);
    }

    #[test]
    fn request_signatures_match_the_aws_examples() {
        let signature = |path, query, extra_headers: &[(&str, &str)]| {
            let hash = sha256_hex("");
            let headers = [
                ("x-amz-date", SIGNER.time),
                ("x-amz-content-sha256", &hash),
                ("host", "examplebucket.s3.amazonaws.com"),
            ];
            let headers = headers.iter().chain(extra_headers);
            SIGNER.signature(&Message {
                method: "GET",
                path,
                query,
                headers: &Vec::from_iter(headers.map(|&(name, value)| (name.to_owned(), value.to_owned()))),
                payload_hash: &hash,
            })
        };
        let expected = "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41";
        assert_eq!(signature("/test.txt", "", &[("range", "bytes=0-9")]), expected);
        let expected = "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7";
        assert_eq!(signature("/", "prefix=J&max-keys=2", &[]), expected);
    }
}
