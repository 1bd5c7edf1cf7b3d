//! PostObject: uploads by a form in a browser.
//!
//! A form says in its fields what a PutObject says in its headers, who signed it included. Once that was checked, the file
//! goes the way of every PutObject; only the answer is one for a browser.

use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_core::Stream;
use hyper::header::{CONTENT_LENGTH, ETAG, HOST, HeaderMap, HeaderName, HeaderValue, LOCATION, REFERER, USER_AGENT};
use hyper::{StatusCode, Uri};

use crate::auth::Payload;
use crate::auth::form::{authenticate, missing};
use crate::auth::source::Arrival;
use crate::body::ByteSource;
use crate::bucket::{AccessKey, BucketName, Caller};
use crate::error::BodyError;
use crate::http::answer::Answer;
use crate::http::fault::{Code, Fault};
use crate::http::form::{FIELDS_MAX_BYTES, Fields};
use crate::http::headers;
use crate::http::uri::{Query, Target, encode};
use crate::http::xml::Writer;
use crate::object::{InvalidKey, ObjectKey};
use crate::routing::operation::{Handler, Operation, Support};
use crate::routing::table::TABLE;
use crate::s3::call::Call;
use crate::s3::door::Door;
use crate::s3::scene::FORWARDED_SCHEME;
use crate::store::ObjectStore;

/// What a field stands for the name of the file in.
const FILE_NAME: &str = "${filename}";
/// Fields that are headers of a PutObject, besides those that begin with `x-amz-`.
const HEADERS: [&str; 7] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-md5",
    "content-type",
    "expires",
];
/// Fields that belong to the signature.
const SIGNATURE: [&str; 3] = ["x-amz-algorithm", "x-amz-credential", "x-amz-signature"];

pub(crate) async fn answer<S: ObjectStore>(
    door: &Door<S>,
    _: &'static Operation,
    mut call: Call,
) -> Result<Answer, Fault> {
    if call.caller != Caller::Anonymous {
        let text =
            "Only one auth mechanism allowed; sign a POST form with its fields, not with the Authorization header";
        return Err(Fault::with(Code::InvalidArgument, text));
    }
    let bucket = call.target.bucket().cloned().ok_or(Code::InvalidURI)?;
    let (intake, idle) = (call.body.intake.clone(), call.body.idle);
    let form = call.body.form(&call.headers).await?;
    let mut fields = form.fields;
    // Like S3, leave the variable as it is if the content comes from a plain field and not from a file input.
    if let Some(name) = &form.file_name {
        name_file(&mut fields, name)?;
    }
    // The policy is asked about the bucket that the form was sent to.
    fields.insert("bucket".to_owned(), bucket.to_string());
    let key = ObjectKey::parse(fields.get("key").cloned().unwrap_or_default());
    let key = key.map_err(|wrong| match wrong {
        InvalidKey::Empty if fields.contains_key("key") => {
            Fault::argument("key", "", "User key must have a length greater than 0.")
        }
        InvalidKey::Empty => missing("key"),
        InvalidKey::TooLong => Code::KeyTooLongError.into(),
    })?;
    let find = async |key: AccessKey| door.store.credential(&key).await.map_err(Fault::from);
    let signed = authenticate(&fields, &door.config.region, (door.config.clock)(), find).await?;
    let parent = door
        .rate_limit_parent(&signed.caller, signed.credential.as_ref())
        .await?;
    let (rates, charged) = (&door.config.rates, parent.as_ref().unwrap_or(&signed.caller));
    rates
        .admit(charged, signed.credential.as_ref(), &call.headers, &intake)
        .await?;

    let length = headers::text(&call.headers, CONTENT_LENGTH.as_str())?.and_then(|length| length.parse::<u64>().ok());
    let refusal = Arc::new(OnceLock::new());
    let file = File {
        content: form.file,
        sizes: signed.sizes,
        received: 0,
        announced: length.and_then(|length| length.checked_sub(form.around_bytes as u64)),
        refusal: Arc::clone(&refusal),
    };
    let scheme = scheme(&call.headers, intake.notes.peer.secure);
    let location = location(scheme, &call.headers, door.config.domain.as_deref(), &bucket, &key);
    call.headers = as_headers(&fields, &call.headers)?;
    call.query = Query::default();
    call.target = Target::Object(bucket.clone(), key.clone());
    call.caller = signed.caller;
    call.credential = signed.credential;
    intake.notes.request(&call.target, &call.caller);
    call.body = Arrival {
        intake,
        payload: Payload::File(Mutex::new(Box::pin(file))),
        idle,
    };
    let put = TABLE
        .iter()
        .find(|row| row.support == Support::Full(Handler::PutObject));
    let written = Box::pin(super::run(door, put.ok_or(Code::InternalError)?, call)).await;
    let answer = written.map_err(|fault| refusal.get().cloned().unwrap_or(fault))?;
    Ok(told(answer, &fields, &bucket, &key, location))
}

/// Writes the name of the file wherever a field asks for it. The fields are held to the length that they may arrive with, before
/// anything is written.
fn name_file(fields: &mut Fields, name: &str) -> Result<(), Fault> {
    let length = |value: &String| {
        let places = value.matches(FILE_NAME).count();
        value.len() - places * FILE_NAME.len() + places * name.len()
    };
    if fields.values().map(length).sum::<usize>() > FIELDS_MAX_BYTES {
        return Err(Code::MaxPostPreDataLengthExceededError.into());
    }
    for value in fields.values_mut() {
        *value = value.replace(FILE_NAME, name);
    }
    Ok(())
}

/// The headers of a PutObject that does what the form says. What the request itself says of objects does not count, for no
/// policy covers it.
fn as_headers(fields: &Fields, request: &HeaderMap) -> Result<HeaderMap, Fault> {
    let kept = [HOST, REFERER, USER_AGENT, HeaderName::from_static(FORWARDED_SCHEME)].into_iter();
    let mut headers: HeaderMap = kept
        .filter_map(|name| Some((name.clone(), request.get(&name)?.clone())))
        .collect();
    for (name, value) in fields {
        let (header, value) = match name.as_str() {
            "acl" => ("x-amz-acl", value.clone()),
            "tagging" => ("x-amz-tagging", super::tagging::read(value.as_bytes())?.encode()),
            name if HEADERS.contains(&name) => (name, value.clone()),
            name if name.starts_with("x-amz-") && !SIGNATURE.contains(&name) => (name, value.clone()),
            _ => continue,
        };
        let wrong = || {
            Fault::argument(
                name,
                &value,
                "The form field contains characters that are not valid in an HTTP header.",
            )
        };
        let header = HeaderName::try_from(header).map_err(|_| wrong())?;
        headers.insert(header, HeaderValue::from_bytes(value.as_bytes()).map_err(|_| wrong())?);
    }
    Ok(headers)
}

/// How the client speaks to this server, or to the proxy in front of it.
fn scheme(request: &HeaderMap, is_secure: bool) -> &'static str {
    let is_https = |scheme: &HeaderValue| scheme.as_bytes().eq_ignore_ascii_case(b"https");
    match is_secure || request.get("x-forwarded-proto").is_some_and(is_https) {
        true => "https",
        false => "http",
    }
}

/// Where the object can be read, as the client called this server.
fn location(scheme: &str, request: &HeaderMap, domain: Option<&str>, bucket: &BucketName, key: &ObjectKey) -> String {
    let key = encode(key.as_str().as_bytes(), b"/");
    let Some(host) = request.get(HOST).and_then(|host| host.to_str().ok()) else {
        return format!("/{bucket}/{key}");
    };
    match Target::parse("/", host, domain) {
        Ok(Target::Bucket(_)) => format!("{scheme}://{host}/{key}"),
        Ok(Target::Service | Target::Object(..)) | Err(_) => format!("{scheme}://{host}/{bucket}/{key}"),
    }
}

/// What the form wants its sender to see.
fn told(put: Answer, fields: &Fields, bucket: &BucketName, key: &ObjectKey, location: String) -> Answer {
    let etag = put
        .headers
        .get(ETAG)
        .and_then(|tag| tag.to_str().ok())
        .unwrap_or_default()
        .to_owned();
    let redirect = fields.get("success_action_redirect").or(fields.get("redirect"));
    if let Some(page) = redirect.and_then(|page| with_result(page, bucket, key, &etag)) {
        let status = StatusCode::SEE_OTHER;
        return Answer { status, ..put }.header(LOCATION, page);
    }
    let answer = match fields.get("success_action_status").map(String::as_str) {
        Some("200") => put,
        Some("201") => {
            let mut writer = Writer::without_namespace("PostResponse");
            writer
                .text("Location", &location)
                .text("Bucket", bucket.as_str())
                .text("Key", key.as_str())
                .text("ETag", &etag);
            let mut headers = put.headers;
            let answer = Answer::xml(writer.finish());
            headers.extend(answer.headers);
            Answer {
                status: StatusCode::CREATED,
                headers,
                content: answer.content,
            }
        }
        _ => Answer {
            status: StatusCode::NO_CONTENT,
            ..put
        },
    };
    answer.header(LOCATION, location)
}

/// The address of a page, which is told what was stored. What is no address of a page counts as not given.
fn with_result(page: &str, bucket: &BucketName, key: &ObjectKey, etag: &str) -> Option<String> {
    let address: Uri = page.parse().ok()?;
    address
        .host()
        .filter(|_| ["http", "https"].contains(&address.scheme_str().unwrap_or_default()))?;
    let coded = |text: &str| encode(text.as_bytes(), b"");
    let (page, place) = page
        .split_once('#')
        .map_or((page, None), |(page, place)| (page, Some(place)));
    let separator = if address.query().is_some() { '&' } else { '?' };
    let result = format!("bucket={bucket}&key={}&etag={}", coded(key.as_str()), coded(etag));
    let place = place.map_or_else(String::new, |place| format!("#{place}"));
    Some(format!("{page}{separator}{result}{place}"))
}

/// The file of a form, which ends with an error as soon as it has another size than it may.
struct File {
    content: ByteSource,
    sizes: RangeInclusive<u64>,
    received: u64,
    /// How long it is, if nothing follows it in the form.
    announced: Option<u64>,
    /// What the client is told in place of the error.
    refusal: Arc<OnceLock<Fault>>,
}

impl File {
    fn refuse(&self, code: Code, limit: (&'static str, u64)) -> BodyError {
        let size = self.announced.unwrap_or(self.received).to_string();
        let fault = Fault::new(code)
            .field("ProposedSize", size)
            .field(limit.0, limit.1.to_string());
        // There is one refusal at most, as the body ends with it.
        let _ = self.refusal.set(fault);
        BodyError::TooLarge
    }
}

impl Stream for File {
    type Item = Result<Bytes, BodyError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let piece = ready!(self.content.as_mut().poll_next(cx));
        let (least, most) = (*self.sizes.start(), *self.sizes.end());
        self.received += piece
            .as_ref()
            .map_or(0, |piece| piece.as_ref().map_or(0, |piece| piece.len() as u64));
        Poll::Ready(match piece {
            Some(Ok(_)) if self.received > most => {
                Some(Err(self.refuse(Code::EntityTooLarge, ("MaxSizeAllowed", most))))
            }
            None if self.received < least => Some(Err(self.refuse(Code::EntityTooSmall, ("MinSizeAllowed", least)))),
            piece => piece,
        })
    }
}
