//! The errors of requests and of the configuration.

use std::fmt;

use trellis_s3api::object::import::CORRUPT_ITEM;

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// Why an operation failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A store responded with an error.
    #[error("{0}")]
    Rejected(Box<Rejection>),
    /// A request got no complete response, and may have been executed.
    #[error("{0}")]
    Network(String),
    /// A temporary error persisted through all retries.
    #[error("{0}")]
    Unavailable(String),
    /// Transferred content does not match its digest.
    #[error("{0}")]
    Corrupt(String),
    /// The destination of a backup has no space.
    #[error("{0}")]
    Full(String),
    /// A key no longer has the versions that were listed.
    #[error("the object changed repeatedly while it was being copied; run the command again")]
    Changed,
    /// A response exceeds the size that the caller can hold.
    #[error("a response is larger than {0} bytes")]
    TooLarge(usize),
    /// Any other error, which a retry would not resolve.
    #[error("{0}")]
    Other(String),
}

/// An error response.
#[derive(Debug)]
pub struct Rejection {
    /// The profile of the store.
    pub(crate) profile: String,
    /// The name of the S3 or K2V operation.
    pub(crate) operation: &'static str,
    pub(crate) status: u16,
    /// The error code; empty if the response has no body.
    pub(crate) code: String,
    pub(crate) message: String,
    /// The region that the store expects, if it names one.
    pub(crate) region: Option<String>,
}

/// A K2V item that cannot be read.
pub(crate) struct CorruptItem {
    pub(crate) sort_key: String,
    /// The causality token with which a write replaces its values.
    pub(crate) token: String,
}

/// Reverses [`str::escape_debug`].
fn unescape(text: &str) -> Option<String> {
    let mut characters = text.chars();
    let mut result = String::new();
    while let Some(character) = characters.next() {
        if character != '\\' {
            result.push(character);
            continue;
        }
        result.push(match characters.next()? {
            '0' => '\0',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'u' => {
                let digits: String = characters.by_ref().skip(1).take_while(|digit| *digit != '}').collect();
                char::from_u32(u32::from_str_radix(&digits, 16).ok()?)?
            }
            literal => literal,
        });
    }
    Some(result)
}

impl Error {
    pub(crate) fn rejection(&self) -> Option<&Rejection> {
        if let Error::Rejected(rejection) = self { Some(rejection) } else { None }
    }

    pub(crate) fn has_status(&self, statuses: &[u16]) -> bool {
        self.rejection().is_some_and(|rejection| statuses.contains(&rejection.status))
    }

    pub(crate) fn has_code(&self, codes: &[&str]) -> bool {
        self.rejection().is_some_and(|rejection| codes.contains(&rejection.code.as_str()))
    }

    /// Whether the same request may succeed later.
    pub(crate) fn is_temporary(&self) -> bool {
        if self.is_invalid_key() || self.corrupt_item().is_some() {
            return false;
        }
        // Cloudflare responds with these statuses if it cannot reach the store behind it.
        let is_proxy_error = |rejection: &Rejection| (520..=530).contains(&rejection.status);
        matches!(self, Error::Network(_))
            || self.rejection().is_some_and(is_proxy_error)
            || self.has_status(&[408, 429, 500, 502, 503, 504])
            || self.has_code(&[
                "RequestTimeout",
                "IncompleteBody",
                "OperationAborted",
                "InternalError",
                "SlowDown",
                "ServiceUnavailable",
            ])
    }

    /// Whether a body did not match the digest that was sent with it.
    pub(crate) fn is_digest_mismatch(&self) -> bool {
        self.has_code(&["BadDigest", "InvalidDigest", "XAmzContentChecksumMismatch"])
    }

    /// The K2V item that has made a read fail, if Trellis reports that one of its values is corrupt on every replica.
    pub(crate) fn corrupt_item(&self) -> Option<CorruptItem> {
        let [item, is_corrupt, with_token] = CORRUPT_ITEM;
        let (_, rest) = self.rejection()?.message.split_once(item)?;
        let (quoted, advice) = rest.rsplit_once(is_corrupt)?;
        let (_, token) = advice.split_once(with_token)?;
        Some(CorruptItem {
            sort_key: unescape(quoted.strip_prefix('"')?.strip_suffix('"')?)?,
            token: token.split([' ', '.']).next()?.to_owned(),
        })
    }

    /// Whether a store has definitely rejected the request.
    pub(crate) fn is_final_rejection(&self) -> bool {
        self.rejection().is_some() && !self.is_temporary() && !self.is_unauthenticated()
    }

    /// Whether a store has rejected the credentials, and so has not evaluated the request.
    pub(crate) fn is_unauthenticated(&self) -> bool {
        self.has_code(&[
            "ExpiredToken",
            "InvalidToken",
            "InvalidTokenId",
            "TokenRefreshRequired",
            "InvalidAccessKeyId",
            "RequestTimeTooSkewed",
        ])
    }

    /// Whether a store lacks the requested feature, at least for this bucket or object.
    pub(crate) fn is_unsupported(&self) -> bool {
        self.has_status(&[405, 501])
            || self.has_code(&[
                "NotImplemented",
                "XNotImplemented",
                "NotSupported",
                "UnsupportedOperation",
                "UnsupportedArgument",
                "MethodNotAllowed",
                "AccessControlListNotSupported",
                "InvalidRequest",
                "InvalidArgument",
                "BadRequest",
            ])
    }

    /// Whether a store cannot hold an object with this key.
    pub(crate) fn is_invalid_key(&self) -> bool {
        // Garage responds with 503 to a key that is too long for its database.
        let is_too_long = |rejection: &Rejection| rejection.message.contains("MDB_BAD_VALSIZE");
        self.rejection().is_some_and(is_too_long)
            || self.has_code(&[
                "KeyTooLongError",
                "InvalidObjectName",
                "InvalidURI",
                "XMinioInvalidObjectName",
                "XMinioInvalidResourceName",
                "XMinioParentIsObject",
                "XMinioObjectExistsAsDirectory",
                "ExistingObjectIsDirectory",
                "ExistingObjectIsFile",
            ])
    }

    /// Converts the error for a version that was listed but no longer exists to [`Error::Changed`].
    pub(crate) fn or_changed(self) -> Error {
        if self.has_status(&[404, 412]) && !self.has_code(&["NoSuchBucket"]) { Error::Changed } else { self }
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {} returned {}", self.operation, self.profile, self.status)?;
        if !self.code.is_empty() {
            write!(f, " {}", self.code)?;
        }
        if !self.message.is_empty() {
            write!(f, ": {}", self.message.trim_end_matches('.'))?;
        }
        match (self.code.as_str(), &self.region) {
            ("AuthorizationHeaderMalformed" | "InvalidRegion", Some(region)) => {
                write!(f, "; set `region = {region}` in the profile")
            }
            ("InvalidAccessKeyId" | "SignatureDoesNotMatch", _) => write!(f, "; check the credentials of the profile"),
            ("RequestTimeTooSkewed", _) => write!(f, "; check the clocks of this machine and of the store"),
            ("ExpiredToken", _) => write!(f, "; renew the credentials of the profile, and run the command again"),
            ("InvalidObjectState", _) => write!(f, "; retrieve it with `aws s3api restore-object` first"),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corrupt_item_is_found_in_the_message_of_a_node() {
        let error = Error::Rejected(Box::new(Rejection {
            profile: "node".to_owned(),
            operation: "ReadBatch",
            status: 503,
            code: "ServiceUnavailable".to_owned(),
            message:
                "a value of the item with sort key \"a b\" is corrupt on every replica; overwrite or delete the item \
                      with the causality token AAEC."
                    .to_owned(),
            region: None,
        }));
        let item = error.corrupt_item().unwrap();
        assert_eq!([item.sort_key, item.token], ["a b", "AAEC"]);
    }

    #[test]
    fn escaped_sort_key_is_recovered() {
        let key = "a\"b\\n\n\t\r\0\u{1}\u{301}\u{e9}'";
        let quoted = format!("{key:?}");
        assert_eq!(unescape(&quoted[1..quoted.len() - 1]).as_deref(), Some(key));
    }
}
