//! Requests before they are signed, and their responses.

use bytes::Bytes;
use hyper::Method;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use trellis_s3api::checksum::{Algorithm, Checksum};

use super::sign::encode;
use crate::error::{Error, Result};
use crate::xml::Element;

/// The largest response that is read into memory, unless a request sets another limit.
pub(crate) const DOCUMENT_MAX_BYTES: usize = 16 << 20;

/// A request.
#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) operation: &'static str,
    pub(crate) method: Method,
    /// Empty for a request to the service.
    pub(super) bucket: String,
    /// Empty for a request to the bucket.
    pub(crate) key: String,
    /// The encoded parameters.
    pub(crate) parameters: Vec<(&'static str, String)>,
    pub(crate) headers: HeaderMap,
    pub(super) body: Bytes,
    pub(super) response_max_bytes: usize,
    /// Whether the store may take minutes to respond.
    pub(super) is_slow: bool,
    /// Whether header values are signed without collapsing their white space, as Garage expects.
    pub(crate) keeps_spaces: bool,
    /// Whether a header could not be represented.
    pub(super) has_invalid_header: bool,
}

impl Call {
    pub(crate) fn new(operation: &'static str, method: Method, bucket: &str) -> Call {
        Call {
            operation,
            method,
            bucket: bucket.to_owned(),
            key: String::new(),
            parameters: Vec::new(),
            headers: HeaderMap::new(),
            body: Bytes::new(),
            response_max_bytes: DOCUMENT_MAX_BYTES,
            is_slow: false,
            keeps_spaces: false,
            has_invalid_header: false,
        }
    }

    /// The same request as another operation.
    pub(crate) fn with_method(mut self, operation: &'static str, method: Method) -> Call {
        (self.operation, self.method) = (operation, method);
        self
    }

    pub(crate) fn key(mut self, key: &str) -> Call {
        key.clone_into(&mut self.key);
        self
    }

    pub(crate) fn query(mut self, name: &'static str, value: &str) -> Call {
        self.parameters.push((name, encode(value)));
        self.parameters.sort_unstable();
        self
    }

    /// Adds a parameter if it has a value.
    pub(crate) fn optional(self, name: &'static str, value: Option<&str>) -> Call {
        match value {
            Some(value) => self.query(name, value),
            None => self,
        }
    }

    pub(crate) fn header(mut self, name: &str, value: impl AsRef<[u8]>) -> Call {
        match (HeaderName::try_from(name), HeaderValue::from_bytes(value.as_ref())) {
            (Ok(name), Ok(value)) => drop(self.headers.insert(name, value)),
            _ => self.has_invalid_header = true,
        }
        self
    }

    pub(crate) fn headers<N: AsRef<str>, V: AsRef<[u8]>>(self, headers: impl IntoIterator<Item = (N, V)>) -> Call {
        headers.into_iter().fold(self, |call, (name, value)| call.header(name.as_ref(), value))
    }

    pub(crate) fn body(mut self, body: impl Into<Bytes>) -> Call {
        self.body = body.into();
        self
    }

    /// Sets the body and its `Content-MD5`, which S3 requires for most settings.
    pub(crate) fn document(self, body: impl Into<Bytes>) -> Call {
        let body = body.into();
        self.header("content-md5", Checksum::of(Algorithm::Md5, &body).to_base64()).body(body)
    }

    pub(crate) fn response_max_bytes(mut self, limit: usize) -> Call {
        self.response_max_bytes = limit;
        self
    }

    pub(crate) fn slow(mut self) -> Call {
        self.is_slow = true;
        self
    }

    /// The query as it is signed, and as it is sent.
    pub(super) fn queries(&self) -> (String, String) {
        let pairs: Vec<String> = self.parameters.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let sent: Vec<&str> = pairs.iter().map(|pair| pair.trim_end_matches('=')).collect();
        (pairs.join("&"), sent.join("&"))
    }
}

/// A complete response.
pub(crate) struct Reply {
    pub(crate) operation: &'static str,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Reply {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        header(&self.headers, name)
    }

    /// The XML document in the body, whose root must have one of these names.
    pub(crate) fn xml(&self, roots: &[&str]) -> Result<Element> {
        let root = Element::parse(&self.body).filter(|root| roots.contains(&root.name.as_str()));
        root.ok_or_else(|| self.malformed())
    }

    pub(crate) fn malformed(&self) -> Error {
        Error::Other(format!(
            "the response to {} is not valid; check that the profile's endpoint is the port of that API",
            self.operation
        ))
    }
}

pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok().filter(|text| !text.is_empty())
}

/// An ETag without its quotes. Proxies that compress responses mark ETags as weak.
pub(crate) fn bare_etag(text: &str) -> &str {
    text.trim().trim_start_matches("W/").trim_matches('"')
}
