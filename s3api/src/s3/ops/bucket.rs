//! Buckets: list, create, head, delete, and where they are.

use hyper::StatusCode;
use hyper::header::{HeaderMap, HeaderName, LOCATION};
use s3s::dto;
use s3s::xml::{DeResult, Deserialize, Deserializer};

use super::multipart::completion::{UNKNOWN_MAX_DEPTH, pass_over};
use super::{acl, dto as ours, tagging};
use crate::access::{Ownership, Rules};
use crate::bucket::{AccessKey, Action, BucketCreation, BucketInfo};
use crate::error::StoreError;
use crate::http::answer::Answer;
use crate::http::fault::{Code, Fault};
use crate::http::{headers, xml};
use crate::routing::headers::OWNERSHIP;
use crate::routing::operation::Scope;
use crate::s3::call::Call;
use crate::s3::door::Door;
use crate::settings::{Setting, SettingsChange};
use crate::store::ObjectStore;

/// The most buckets on a page.
const BUCKETS_MAX: u32 = 10_000;
/// The region where creating a bucket twice succeeds, for historical reasons.
const FIRST_REGION: &str = "us-east-1";

pub(crate) async fn list<S: ObjectStore>(door: &Door<S>, call: Call) -> Result<Answer, Fault> {
    let caller = call.key_pair()?;
    let limit = call.query.number("max-buckets", BUCKETS_MAX)?.unwrap_or(BUCKETS_MAX);
    let prefix = call.query.text("prefix");
    let token = call.query.text("continuation-token");
    let here = call
        .query
        .text("bucket-region")
        .is_none_or(|region| region == door.config.region);
    let mut buckets = door.store.list_buckets(caller).await?;
    buckets.retain(|bucket| {
        let name = bucket.name.as_str();
        here && prefix.is_none_or(|prefix| name.starts_with(prefix)) && token.is_none_or(|token| name > token)
    });
    let page: Vec<&BucketInfo> = buckets.iter().take(limit as usize).collect();
    let more = page.len() < buckets.len();
    let next = page.last().filter(|_| more).map(|last| last.name.as_str().to_owned());
    let line = |bucket: &&BucketInfo| dto::Bucket {
        bucket_region: Some(door.config.region.clone()),
        creation_date: xml::time(bucket.created),
        name: Some(bucket.name.as_str().to_owned()),
    };
    let document = dto::ListBucketsOutput {
        buckets: Some(page.iter().map(line).collect()),
        continuation_token: next,
        owner: ours::owner(caller.as_str()),
        prefix: prefix.map(str::to_owned),
    };
    Ok(Answer::xml(xml::write(&document)?))
}

pub(crate) async fn create<S: ObjectStore>(door: &Door<S>, mut call: Call) -> Result<Answer, Fault> {
    let origin = call.origin()?;
    let allowed = call
        .credential
        .as_ref()
        .is_some_and(|key| key.bucket_creation == BucketCreation::Allowed);
    if !allowed {
        return Err(Code::AccessDenied.into());
    }
    let name = call.target.bucket().ok_or(Code::InvalidURI)?.clone();
    let mut settings = settings(door, &call.headers, &origin.caller).await?;
    let document = call
        .take_body()
        .document(&call.headers, door.config.xml_max_bytes)
        .await?;
    if !document.is_empty() {
        let configuration: Configuration = xml::read(&document)?;
        configuration.check(&door.config.region)?;
        let tags = tagging::checked(configuration.tags, Scope::Bucket)?;
        if !tags.is_empty() {
            settings.insert(Setting::Tagging, Some(tags.encode()));
        }
    }
    let bucket = match door.store.create_bucket(&origin, &name).await {
        Err(StoreError::BucketAlreadyOwnedByYou) if door.config.region == FIRST_REGION => {
            Ok(again(door, &call, &settings).await?)
        }
        created => created,
    };
    let bucket = bucket.map_err(|error| Fault::from(error).field("BucketName", name.as_str()))?;
    if !settings.is_empty() {
        door.store.change_settings(&origin, &bucket, settings).await?;
    }
    Ok(Answer::empty(StatusCode::OK).header(LOCATION, format!("/{name}")))
}

/// The bucket that the caller has already, if its rules let the caller change these settings of it.
async fn again<S: ObjectStore>(door: &Door<S>, call: &Call, settings: &SettingsChange) -> Result<BucketInfo, Fault> {
    let gate = call.gate(door).await?;
    for (setting, action) in [
        (Setting::Acl, "PutBucketAcl"),
        (Setting::Ownership, "PutBucketOwnershipControls"),
        (Setting::Tagging, "PutBucketTagging"),
    ] {
        if settings.contains_key(&setting) {
            gate.require(door, action, Action::Administer, None).await?;
        }
    }
    if let Some(list) = acl::named(&call.headers)? {
        acl::check(door, gate.rules(), &gate.bucket.owner, &list).await?;
    }
    Ok(gate.bucket)
}

/// What the headers set for a new bucket: its access control list, and whether lists count.
async fn settings<S: ObjectStore>(
    door: &Door<S>,
    headers: &HeaderMap,
    owner: &AccessKey,
) -> Result<SettingsChange, Fault> {
    let ownership = match headers::text(headers, OWNERSHIP)? {
        Some(name) => {
            Some(Ownership::parse(name).ok_or_else(|| Fault::argument(OWNERSHIP, name, "Invalid ownership"))?)
        }
        None => None,
    };
    let list = acl::named(headers)?;
    if let Some(list) = &list {
        if ownership == Some(Ownership::BucketOwnerEnforced) && !list.is_private(owner) {
            return Err(Code::InvalidBucketAclWithObjectOwnership.into());
        }
        acl::check(door, &Rules::default(), owner, list).await?;
    }
    let list = list.as_ref().and_then(acl::text).map(|text| (Setting::Acl, Some(text)));
    let ownership = ownership.map(|ownership| (Setting::Ownership, Some(ownership.name().to_owned())));
    Ok(list.into_iter().chain(ownership).collect())
}

/// The document of a new bucket. It is read here because the wire library knows no tags in it.
#[derive(Default)]
struct Configuration {
    /// Where the bucket is to be; empty means here.
    region: String,
    /// Whether it is to be a directory bucket.
    is_directory: bool,
    tags: Vec<dto::Tag>,
}

impl Configuration {
    fn check(&self, region: &str) -> Result<(), Fault> {
        if self.is_directory {
            return Err(Fault::not_implemented("A directory bucket"));
        }
        let wanted = &self.region;
        if wanted.is_empty() || wanted == region {
            return Ok(());
        }
        let text = format!(
            "The {wanted} location constraint is incompatible for the region specific endpoint this request was sent to."
        );
        Err(Fault::with(Code::IllegalLocationConstraintException, text))
    }
}

impl<'xml> Deserialize<'xml> for Configuration {
    fn deserialize(reader: &mut Deserializer<'xml>) -> DeResult<Configuration> {
        let mut read = Configuration::default();
        reader.named_element("CreateBucketConfiguration", |reader| {
            reader.for_each_element(|reader, name| {
                match name {
                    b"LocationConstraint" => read.region = reader.content()?,
                    b"Tags" => read.tags = reader.list_content("Tag")?,
                    _ => {
                        read.is_directory |= [b"Bucket".as_slice(), b"Location"].contains(&name);
                        pass_over(reader, UNKNOWN_MAX_DEPTH)?;
                    }
                }
                Ok(())
            })
        })?;
        Ok(read)
    }
}

pub(crate) async fn head<S: ObjectStore>(door: &Door<S>, call: Call) -> Result<Answer, Fault> {
    call.bucket(door, Action::Read).await?;
    let region = HeaderName::from_static("x-amz-bucket-region");
    Ok(Answer::empty(StatusCode::OK).header(region, &door.config.region))
}

pub(crate) async fn delete<S: ObjectStore>(door: &Door<S>, call: Call) -> Result<Answer, Fault> {
    let bucket = call.bucket(door, Action::Administer).await?;
    door.store.delete_bucket(&call.origin()?, &bucket).await?;
    Ok(Answer::empty(StatusCode::NO_CONTENT))
}

pub(crate) async fn location<S: ObjectStore>(door: &Door<S>, call: Call) -> Result<Answer, Fault> {
    call.bucket(door, Action::Read).await?;
    // The first region has no name here.
    let region = if door.config.region == FIRST_REGION {
        ""
    } else {
        &door.config.region
    };
    let text = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
         <LocationConstraint xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{}</LocationConstraint>",
        xml::escape(region)
    );
    Ok(Answer::xml(text))
}
