//! GetBucketEncryption, PutBucketEncryption, DeleteBucketEncryption, and the encryption headers of object requests.
//!
//! The *seal* of an object is its encryption method and its wrapped data key; see [`crate::encryption`].
//!
//! `Metadata::internal` is an object's internal metadata, such as its tags, ACL, lock and encryption parameters.

use hyper::StatusCode;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};

use crate::bucket::BucketInfo;
use crate::encryption::{
    ALGORITHM, BUCKET_KEY, BodyKey, CONTEXT, CUSTOMER_ALGORITHM, CUSTOMER_KEY_MD5, CustomerKey, DEFAULT_KEY, KEY_ID,
    Method, Scheme, Seal, UnsealError, response_headers,
};
use crate::error::StoreError;
use crate::http::error::{Code, S3Error};
use crate::http::headers;
use crate::http::response::S3Response;
use crate::object::{Metadata, ObjectInfo};
use crate::routing::headers::{CUSTOMER_ENCRYPTION, SOURCE_ENCRYPTION};
use crate::routing::operation::Operation;
use crate::s3::authorizer::Authorizer;
use crate::s3::consistency::ReadWithMode;
use crate::s3::ops::required_grant;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::settings::encryption::{DOCUMENT_MAX_BYTES, Defaults, KEY_ID_MAX_BYTES};
use crate::settings::{Setting, SettingsChange};
use crate::store::multipart::PartInfo;
use crate::store::{HeadObject, Reader};

/// The maximum length of an SSE-KMS encryption context.
const CONTEXT_MAX_BYTES: usize = 8 << 10;
/// Makes PutBucketEncryption fail if the key does not exist. S3 accepts any key, and then rejects every upload.
const VERIFY_KEY: &str = "x-trellis-verify-key";

pub(crate) async fn handle(
    server: &ServerState,
    operation: &'static Operation,
    request: S3Request,
) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, required_grant(operation)).await?;
    if operation.method == "GET" {
        let defaults = defaults(server, &request, &bucket);
        let defaults = defaults.ok_or(Code::ServerSideEncryptionConfigurationNotFoundError)?;
        return Ok(S3Response::xml(defaults.document()));
    }
    let origin = request.origin()?;
    let (text, status) = if operation.method == "PUT" {
        let body = request.body.document(&request.headers, DOCUMENT_MAX_BYTES).await?;
        let defaults = Defaults::parse(&body)?;
        if let Some(name) = defaults.key_name()
            && request.headers.get(VERIFY_KEY).is_some_and(|value| value == "true")
            && server.store.cluster_key(&name, None).await?.is_none()
        {
            return Err(no_such_key(&name));
        }
        (Some(defaults.to_text()), StatusCode::OK)
    } else {
        (None, StatusCode::NO_CONTENT)
    };
    let change = SettingsChange::from([(Setting::Encryption, text)]);
    server.store.change_settings(&origin, &bucket, change).await?;
    Ok(S3Response::empty(status))
}

/// The bucket's default encryption, or else the server's.
fn defaults(server: &ServerState, request: &S3Request, bucket: &BucketInfo) -> Option<Defaults> {
    let authorizer = Authorizer::for_authorized(request, bucket);
    let bucket_defaults = authorizer.settings.get(Setting::Encryption).and_then(Defaults::from_stored);
    bucket_defaults.or_else(|| server.config.default_encryption.clone())
}

/// Selects the encryption of a new object or upload, records it in the metadata, and returns the data key. A copy
/// reuses the data key of its `source` if both are encrypted in the same way.
pub(crate) async fn seal(
    server: &ServerState,
    request: &S3Request,
    bucket: &BucketInfo,
    metadata: &mut Metadata,
    source: Option<(Seal, BodyKey)>,
) -> Result<Option<BodyKey>, S3Error> {
    let customer = customer_key(server, request, "")?;
    let defaults = defaults(server, request, bucket).unwrap_or_default();
    if customer.is_some() && defaults.blocks_customer_keys() {
        let text = "The bucket blocks server-side encryption with customer-provided keys (SSE-C).";
        return Err(S3Error::with(Code::AccessDenied, text));
    }
    let requested = requested_method(&request.headers, customer.as_ref())?;
    let Some(method) = requested.or_else(|| defaults.method()) else {
        return Ok(None);
    };
    let wrapping_key = match (method.key_name(), customer) {
        (Some(name), _) => {
            let cluster_key = server.store.cluster_key(name, None).await?;
            cluster_key.ok_or_else(|| no_such_key(name))?
        }
        (None, Some(customer)) => customer.into_wrapping_key(),
        (None, None) => return Err(Code::InternalError.into()),
    };
    // A copy of an object in counter mode is encrypted again, because that mode does not authenticate.
    let reusable = source.filter(|(seal, _)| {
        (&seal.method, seal.version, seal.scheme()) == (&method, wrapping_key.version, Scheme::Gcm)
    });
    let (seal, key) = reusable.unwrap_or_else(|| Seal::new(&*server.store, Scheme::Gcm, method, &wrapping_key));
    metadata.internal.append(&mut seal.to_internal_metadata());
    Ok(Some(key))
}

/// The encryption method that the headers request.
fn requested_method(request_headers: &HeaderMap, customer: Option<&CustomerKey>) -> Result<Option<Method>, S3Error> {
    let algorithm = headers::text(request_headers, ALGORITHM)?;
    let id = headers::text(request_headers, KEY_ID)?;
    let invalid = |name, value, text| Err(S3Error::argument(name, value, text));
    match (algorithm, customer) {
        (Some(algorithm), Some(_)) => invalid(
            ALGORITHM,
            algorithm,
            "Server Side Encryption with Customer provided key is incompatible with the encryption method specified",
        ),
        (Some("AES256"), None) if id.is_none() => Ok(Some(Method::Cluster)),
        (Some("aws:kms"), None) => {
            if id.is_some_and(|id| id.len() > KEY_ID_MAX_BYTES) {
                return invalid(KEY_ID, "", "The name of the key is too long");
            }
            Ok(Some(Method::Named {
                id: id.unwrap_or(DEFAULT_KEY).to_owned(),
                bucket_key: headers::text(request_headers, BUCKET_KEY)?
                    .is_some_and(|value| value.eq_ignore_ascii_case("true")),
                context: parse_context(request_headers)?,
            }))
        }
        (Some("aws:kms:dsse"), None) => Err(S3Error::not_implemented("Dual-layer encryption (aws:kms:dsse)")),
        (None | Some("AES256"), _) if id.is_some() => invalid(
            KEY_ID,
            id.unwrap_or_default(),
            "Server Side Encryption with AWS KMS managed key requires HTTP header x-amz-server-side-encryption : aws:kms",
        ),
        (Some(other), None) => invalid(ALGORITHM, other, "The encryption method specified is not supported"),
        (None, Some(customer)) => Ok(Some(Method::Customer { md5: customer.md5().to_owned() })),
        (None, None) => Ok(None),
    }
}

/// The encryption context, which must be a JSON object in Base64.
fn parse_context(request_headers: &HeaderMap) -> Result<Option<String>, S3Error> {
    let Some(text) = headers::text(request_headers, CONTEXT)? else {
        return Ok(None);
    };
    let json = base64_simd::STANDARD.decode_to_vec(text).ok();
    let is_object = json.is_some_and(|json| serde_json::from_slice::<serde_json::Map<_, _>>(&json).is_ok());
    if !is_object || text.len() > CONTEXT_MAX_BYTES {
        let message = "The header 'x-amz-server-side-encryption-context' shall be Base64-encoded UTF-8 string holding JSON \
                       which represents a string-string map";
        return Err(S3Error::argument(CONTEXT, text, message));
    }
    Ok(Some(text.to_owned()))
}

/// The request's SSE-C key, if it has one. `prefix` is `x-amz-copy-source-` for the source of a copy.
pub(crate) fn customer_key(
    server: &ServerState,
    request: &S3Request,
    prefix: &str,
) -> Result<Option<CustomerKey>, S3Error> {
    let names = match prefix {
        "" => CUSTOMER_ENCRYPTION,
        _ => SOURCE_ENCRYPTION,
    };
    let mut values = [None; 3];
    for (value, name) in values.iter_mut().zip(names) {
        *value = headers::text(&request.headers, name)?;
    }
    let [algorithm, key, md5] = values;
    if values == [None; 3] {
        return Ok(None);
    }
    if !server.config.customer_keys_over_http && !request.is_confidential() {
        let text = "Requests specifying Server Side Encryption with Customer provided keys must be made over a secure connection.";
        return Err(S3Error::with(Code::InvalidRequest, text));
    }
    let missing = |parameter: &str| {
        let text =
            format!("Requests specifying Server Side Encryption with Customer provided keys must provide {parameter}.");
        S3Error::with(Code::InvalidArgument, text)
    };
    match algorithm {
        Some("AES256") => {}
        Some(_) => return Err(Code::InvalidEncryptionAlgorithmError.into()),
        None => return Err(missing("a valid encryption algorithm")),
    }
    let key = key.ok_or_else(|| missing("an appropriate secret key"))?;
    let md5 = md5.ok_or_else(|| missing("the client calculated MD5 of the secret key"))?;
    let invalid = |text: &'static str| S3Error::with(Code::InvalidArgument, text);
    let bytes = base64_simd::STANDARD.decode_to_vec(key).ok();
    let bytes = bytes.and_then(|bytes| bytes.try_into().ok());
    let key =
        CustomerKey::new(bytes.ok_or_else(|| invalid("The secret key was invalid for the specified algorithm."))?);
    if key.md5() != md5 {
        return Err(invalid("The calculated MD5 hash of the key did not match the hash that was provided."));
    }
    Ok(Some(key))
}

/// Gives `reader` the key to decrypt its object. Also returns the key, so that a copy can reuse it.
pub(crate) async fn unlock(
    server: &ServerState,
    request: &S3Request,
    prefix: &str,
    reader: &mut Reader,
) -> Result<Option<(Seal, BodyKey)>, S3Error> {
    let customer = customer_key(server, request, prefix)?;
    let Some(mut seal) = find_seal(&reader.info().metadata, customer.as_ref())? else {
        return Ok(None);
    };
    let key = Box::pin(seal.open(&*server.store, customer.as_ref())).await.map_err(decryption_error)?;
    reader.unlock(key.clone())?;
    if let Some(customer) = customer {
        // The MD5 is not always stored, and `seal` compares it.
        let md5 = customer.md5().to_owned();
        seal.method = Method::Customer { md5 };
    }
    Ok(Some((seal, key)))
}

/// Returns the metadata of an object, with its checksums if the request can decrypt them. Call [`verify_customer_key`]
/// once the caller is authorised: it reports a customer key that is invalid, wrong or missing.
pub(crate) async fn head(
    server: &ServerState,
    request: &S3Request,
    head: HeadObject<'_>,
    read_with_mode: Option<&ReadWithMode>,
) -> Result<ObjectInfo, StoreError> {
    let customer = customer_key(server, request, "").ok().flatten();
    let head = head.with_guarantee(ReadWithMode::guarantee_of(read_with_mode)).with_checksums(customer.as_ref());
    ReadWithMode::record(read_with_mode, server.store.head_object(head).await)
}

/// Rejects a request for the metadata of an SSE-C object unless it has the right key, and a request that has a key for
/// any other object.
pub(crate) async fn verify_customer_key(
    server: &ServerState,
    request: &S3Request,
    info: &ObjectInfo,
) -> Result<(), S3Error> {
    let customer = customer_key(server, request, "")?;
    match find_seal(&info.metadata, customer.as_ref())? {
        Some(seal) if seal.method.key_name().is_none() => {
            Box::pin(seal.open(&*server.store, customer.as_ref())).await.map_err(decryption_error)?;
        }
        Some(_) | None => {}
    }
    Ok(())
}

fn find_seal(metadata: &Metadata, customer: Option<&CustomerKey>) -> Result<Option<Seal>, S3Error> {
    match (Seal::from_metadata(metadata).map_err(decryption_error)?, customer) {
        (None, Some(_)) => Err(decryption_error(UnsealError::NotApplicable)),
        (seal, _) => Ok(seal),
    }
}

/// Rejects `x-amz-server-side-encryption` in a read request.
pub(crate) fn check_read(request: &S3Request) -> Result<(), S3Error> {
    match headers::text(&request.headers, ALGORITHM)? {
        Some(value) => {
            let text = "x-amz-server-side-encryption header is not supported for this operation.";
            Err(S3Error::argument(ALGORITHM, value, text))
        }
        None => Ok(()),
    }
}

/// Adds the headers that describe an object's encryption.
pub(crate) fn with_encryption(response: S3Response, metadata: &Metadata) -> S3Response {
    response_headers(metadata)
        .fold(response, |response, (name, value)| response.header(HeaderName::from_static(name), value))
}

/// Adds the MD5 of the request's customer key to a response about an SSE-C object, because the MD5 is not always
/// stored.
pub(crate) fn echo_key_md5(response: &mut S3Response, md5: HeaderValue) {
    if response.headers.contains_key(CUSTOMER_ALGORITHM) {
        response.headers.entry(CUSTOMER_KEY_MD5).or_insert(md5);
    }
}

/// Adds the headers that describe the encryption of an uploaded part.
pub(crate) fn with_part_encryption(response: S3Response, part: &PartInfo) -> S3Response {
    part.encryption
        .iter()
        .fold(response, |response, (name, value)| response.header(HeaderName::from_static(name), value))
}

fn no_such_key(name: &str) -> S3Error {
    S3Error::with(Code::KmsNotFoundException, format!("The key '{name}' does not exist"))
}

fn decryption_error(error: UnsealError) -> S3Error {
    match error {
        UnsealError::NeedsKey | UnsealError::NotApplicable => S3Error::with(Code::InvalidRequest, error.to_string()),
        UnsealError::OtherKey => Code::AccessDenied.into(),
        UnsealError::NoSuchKey(name) => no_such_key(&name),
        UnsealError::Broken => S3Error { detail: Some(error.to_string()), ..S3Error::new(Code::InternalError) },
        UnsealError::Store(error) => error.into(),
    }
}
