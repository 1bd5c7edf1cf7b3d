//! ListObjectsV2 with a [query](crate::query).
//!
//! A match reveals an attribute that a listing does not show, and so does the point at which a page ends. The store
//! therefore gets the filter only if the caller may read the queried attributes of every object under the prefix.
//! Otherwise it returns all objects, and they are filtered here, with the attributes that are denied treated as
//! missing.

use std::time::Duration;

use hyper::header::{CACHE_CONTROL, HeaderName};

use crate::access::identity::Identity;
use crate::bucket::{Action, BucketInfo, access};
use crate::encryption::{AttributeKey, DEFAULT_KEY};
use crate::error::StoreError;
use crate::http::connection::now;
use crate::http::error::S3Error;
use crate::http::response::S3Response;
use crate::object::{Etag, Metadata, ObjectInfo, ObjectKey, Timestamp};
use crate::query::{Filter, Protected, QUERY_MAX_BYTES};
use crate::routing::search::queries;
use crate::s3::authorizer::Authorizer;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::store::ObjectStore;
use crate::store::listing::{Entry, Listing, PAGE_MAX_ENTRIES};
use crate::store::scan::ListedObject;
use crate::store::search::{FoundObject, Search, SearchPage};

/// After this time, a request that filters objects itself returns its matches so far.
const FILTER_TIME: Duration = Duration::from_secs(1);
const GROUPS: [Protected; 2] = [Protected::Metadata, Protected::Tags];

/// The filter of a request, if it has a query. An empty query is an error, since it is usually an unset variable.
pub(super) fn filter(request: &S3Request) -> Result<Option<Filter>, S3Error> {
    let mut candidates = queries(&request.query, &request.headers);
    let Some((name, value)) = candidates.next() else {
        return Ok(None);
    };
    let excerpt = String::from_utf8_lossy(value.get(..QUERY_MAX_BYTES).unwrap_or(value));
    let invalid = |message: String| S3Error::argument(name, &excerpt, message);
    if let Some((other, _)) = candidates.find(|(_, other)| *other != value) {
        return Err(invalid(format!("The request has different queries in {name} and {other}.")));
    }
    if let Some(delimiter) = request.query.text("delimiter") {
        let message = "A search does not support a delimiter. Remove it, and restrict the search with a prefix.";
        return Err(S3Error::argument("delimiter", delimiter, message));
    }
    let text = std::str::from_utf8(value).map_err(|error| {
        let byte = error.valid_up_to() + 1;
        invalid(format!("Invalid query at byte {byte}: the query is not UTF-8."))
    })?;
    Filter::parse(text).map(Some).map_err(|error| {
        let message = format!("Invalid query at character {}: {}.", error.position, error.problem);
        invalid(message).field("Position", error.position.to_string())
    })
}

/// One page of matches, and the continuation token if there may be more.
pub(super) async fn page(
    server: &ServerState,
    request: &S3Request,
    bucket: &BucketInfo,
    filter: Filter,
    limit: usize,
) -> Result<(Listing<ListedObject>, Option<String>), S3Error> {
    let key = token_key(&*server.store, bucket).await?;
    let from = match (request.query.text("continuation-token"), request.query.text("start-after")) {
        (Some(token), _) => open_token(&key, token)?,
        (None, Some(after)) => format!("{after}\0"),
        (None, None) => String::new(),
    };
    let prefix = request.query.get("prefix").unwrap_or_default().to_owned();
    let is_readable = |group| !filter.uses(group) || may_read_all(request, bucket, group, &prefix);
    let is_unrestricted = GROUPS.into_iter().all(is_readable);
    let search = Search { prefix, from, limit, filter: is_unrestricted.then(|| filter.clone()) };
    let page = match limit {
        0 => SearchPage::default(),
        _ if is_unrestricted => server.store.search(bucket, search).await?,
        _ => filter_locally(server, request, bucket, search, &filter).await?,
    };
    let entries = page.objects.into_iter().map(|object| Entry::Item(object.listed));
    let listing = Listing { entries: entries.collect(), truncated: page.next.is_some() };
    let token = page.next.map(|next| key.seal(&*server.store, &[], next.as_bytes()));
    Ok((listing, token))
}

/// Confirms that the query was applied. A cache that ignores the query's header must not serve the result as a listing.
pub(super) fn with_applied_header(response: S3Response) -> S3Response {
    response.header(HeaderName::from_static("x-trellis-query-applied"), "true").header(CACHE_CONTROL, "no-store")
}

/// Reads all objects from the store, and keeps those that match on attributes that the caller may read.
async fn filter_locally(
    server: &ServerState,
    request: &S3Request,
    bucket: &BucketInfo,
    mut search: Search,
    filter: &Filter,
) -> Result<SearchPage, StoreError> {
    let limit = std::mem::replace(&mut search.limit, PAGE_MAX_ENTRIES);
    let deadline = now() + FILTER_TIME;
    let mut objects = Vec::new();
    loop {
        let page = server.store.search(bucket, search.clone()).await?;
        let mut candidates = page.objects.into_iter();
        while let Some(object) = candidates.next() {
            let next = Some(object.next_position());
            if matches_readable(request, bucket, filter, &object) {
                objects.push(object);
            }
            if candidates.len() > 0 && (objects.len() == limit || now() >= deadline) {
                return Ok(SearchPage { objects, next });
            }
            // Let other tasks run, because the evaluation of a large policy can take milliseconds.
            tokio::task::coop::consume_budget().await;
        }
        match page.next {
            Some(next) if objects.len() < limit && now() < deadline => search.from = next,
            next => return Ok(SearchPage { objects, next }),
        }
    }
}

fn matches_readable(request: &S3Request, bucket: &BucketInfo, filter: &Filter, object: &FoundObject) -> bool {
    // Each object gets its own evaluation budget, as it would in a request for that object.
    let authorizer = Authorizer::for_authorized(request, bucket);
    let info = placeholder_object(object.metadata.clone());
    let may_read = |group| filter.uses(group) && authorizer.may_read(action(group), &object.listed.key, &info);
    let [metadata, tags] = GROUPS.map(may_read);
    filter.matches_visible(object, &|group| match group {
        Protected::Metadata => metadata,
        Protected::Tags => tags,
    })
}

/// Whether the caller may read these attributes of every object under `prefix`, whatever its tags and ACL.
fn may_read_all(request: &S3Request, bucket: &BucketInfo, group: Protected, prefix: &str) -> bool {
    let authorizer = Authorizer::for_authorized(request, bucket);
    let has_grant = access(&request.caller, bucket).allows(Action::Read);
    let start = format!("{}/{prefix}", bucket.name);
    let policy = authorizer.rules().parsed_policy();
    let parent = authorizer.identity().and_then(Identity::inherits_from).map(Identity::caller);
    let is_uniform = policy.is_none_or(|policy| {
        policy.is_uniform(&request.caller, action(group), &start, has_grant)
            && parent.is_none_or(|parent| policy.is_uniform(&parent, action(group), &start, true))
    }) && (authorizer.identity()).is_none_or(|identity| identity.is_uniform(action(group), &start));
    // An ACL can only add permissions, so it suffices to check one sample object that has no ACL.
    let sample = ObjectKey::parse(format!("{prefix}a"));
    is_uniform
        && sample.is_ok_and(|key| authorizer.may_read(action(group), &key, &placeholder_object(Metadata::default())))
}

fn action(group: Protected) -> &'static str {
    match group {
        Protected::Metadata => "GetObject",
        Protected::Tags => "GetObjectTagging",
    }
}

/// An object with only its metadata, which is all that authorisation depends on.
fn placeholder_object(metadata: Metadata) -> ObjectInfo {
    ObjectInfo {
        size: 0,
        etag: Etag::parse(""),
        modified: Timestamp::from_ms(0),
        metadata,
        checksum: None,
        parts: Vec::new(),
    }
}

/// The key that encrypts continuation tokens. They are encrypted because a page can end at the key of a deleted object,
/// which no listing shows. The first version of the default key is the same on every node, and is never deleted.
async fn token_key(store: &dyn ObjectStore, bucket: &BucketInfo) -> Result<AttributeKey, StoreError> {
    let key = store.cluster_key(DEFAULT_KEY, Some(1)).await?;
    let key = key.ok_or_else(|| StoreError::Internal("the default encryption key is missing".to_owned()))?;
    Ok(AttributeKey::derive(&key.secret, &[&b"search token"[..], &bucket.id.0].concat()))
}

fn open_token(key: &AttributeKey, token: &str) -> Result<String, S3Error> {
    let position = key.open(&[], token).and_then(|bytes| String::from_utf8(bytes).ok());
    let message = "The continuation token does not belong to a search of this bucket.";
    position.ok_or_else(|| S3Error::argument("continuation-token", token, message))
}
