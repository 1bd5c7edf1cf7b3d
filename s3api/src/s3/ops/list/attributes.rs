//! MinIO's `metadata=true`, with which ListObjectsV2 also returns the metadata and tags of each object.
//!
//! `mc find`, `mc diff` and `mc mirror --preserve` rely on it, and would otherwise see objects without attributes.

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};

use crate::bucket::BucketInfo;
use crate::encryption::CUSTOMER_ALGORITHM;
use crate::http::budget::meter;
use crate::http::error::S3Error;
use crate::http::xml::Writer;
use crate::object::{Metadata, ObjectInfo, ObjectKey};
use crate::s3::authorizer::{Authorizer, is_missing};
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::settings::events::capitalized;
use crate::store::HeadObject;
use crate::store::listing::{Entry, Listing};
use crate::store::scan::ListedObject;
use crate::tags;

/// The number of objects that are read concurrently.
const PARALLELISM: usize = 16;

/// The attributes of one object that the caller may read.
pub(super) struct ObjectAttributes {
    headers: Vec<(String, String)>,
    tags: Option<String>,
}

/// Reads the attributes of the listed objects. An object that has been deleted since has none.
pub(super) async fn read(
    server: &ServerState,
    request: &S3Request,
    bucket: &BucketInfo,
    listing: &Listing<ListedObject>,
) -> Result<BTreeMap<String, ObjectAttributes>, S3Error> {
    let objects = listing.entries.iter().filter_map(Entry::item);
    let keys: Vec<ObjectKey> = objects.map(|object| object.key.clone()).collect();
    let head =
        |key: ObjectKey| async move { (server.store.head_object(HeadObject::current(bucket, &key)).await.result, key) };
    let mut results = stream::iter(keys).map(head).buffer_unordered(PARALLELISM);
    let mut attributes = BTreeMap::new();
    while let Some((result, key)) = results.next().await {
        match result {
            Ok(info) => {
                let readable = ObjectAttributes::readable(&Authorizer::for_authorized(request, bucket), &key, info);
                // The attributes are in memory twice: here, and in the response.
                meter::charge(2 * readable.bytes());
                attributes.insert(key.as_str().to_owned(), readable);
            }
            Err(error) if is_missing(&error) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(attributes)
}

impl ObjectAttributes {
    /// The attributes that HeadObject without a customer's key, and GetObjectTagging, would return to the caller.
    fn readable(authorizer: &Authorizer<'_>, key: &ObjectKey, mut info: ObjectInfo) -> ObjectAttributes {
        let may_read_tags = authorizer.may_read("GetObjectTagging", key, &info);
        let may_read_headers =
            authorizer.may_read("GetObject", key, &info) && !info.metadata.internal.contains_key(CUSTOMER_ALGORITHM);
        let tags = info.metadata.internal.remove(tags::HEADER).filter(|_| may_read_tags);
        let headers = if may_read_headers { headers(info.metadata) } else { Vec::new() };
        ObjectAttributes { headers, tags }
    }

    fn bytes(&self) -> usize {
        let headers = self.headers.iter().map(|(name, value)| 2 * name.len() + value.len());
        headers.sum::<usize>() + self.tags.as_ref().map_or(0, String::len)
    }

    pub(super) fn write(&self, writer: &mut Writer) {
        if !self.headers.is_empty() {
            writer.group("UserMetadata", |writer| {
                for (name, value) in &self.headers {
                    writer.text(name, value);
                }
            });
        }
        writer.optional("UserTags", self.tags.as_ref());
    }
}

/// The headers in MinIO's spelling. Each becomes an element, so a name that XML does not allow is omitted.
fn headers(metadata: Metadata) -> Vec<(String, String)> {
    let standard = [
        ("content-type", metadata.content_type),
        ("cache-control", metadata.cache_control),
        ("content-disposition", metadata.content_disposition),
        ("content-encoding", metadata.content_encoding),
        ("content-language", metadata.content_language),
        ("expires", metadata.expires),
    ];
    let standard = standard.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
    let is_xml_name = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    let user = metadata.user.into_iter().filter(|(name, _)| is_xml_name(name));
    let user = user.map(|(name, value)| (format!("X-Amz-Meta-{}", capitalized(&name)), value));
    standard.chain(user).collect()
}
