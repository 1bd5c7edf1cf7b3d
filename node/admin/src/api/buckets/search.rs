//! Searching a bucket's objects by their attributes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trellis_env::CollectTree;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::query::Filter;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::listing::PAGE_MAX_ENTRIES;
use trellis_s3api::store::search::{FoundObject, Search};
use trellis_s3api::tags::Tags;

use crate::context::AdminContext;
use crate::error::AdminError;

/// A request for one page of a search.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SearchRequest {
    /// The filter, in the language of the `x-trellis-query` header.
    pub query: String,
    /// Only keys that start with this prefix are searched.
    #[serde(default)]
    pub prefix: String,
    /// The maximum number of objects. The default and the largest page size is 1000.
    pub limit: Option<usize>,
    /// The cursor of the previous page. Null for the first page.
    pub cursor: Option<String>,
}

/// One page of a search.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SearchResults {
    /// The matching objects in key order. A page can be empty although more follow.
    pub objects: Vec<SearchMatch>,
    /// The cursor for the next page. Null if the search is complete.
    pub cursor: Option<String>,
}

/// The current version of an object that matches a query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SearchMatch {
    /// The object key.
    pub key: String,
    /// The size in bytes.
    pub size: u64,
    /// The modification time, in milliseconds since the Unix epoch.
    pub modified_ms: u64,
    /// The ETag, without quotes.
    pub(crate) etag: String,
    /// The object's tags.
    pub tags: BTreeMap<String, String>,
}

pub(crate) async fn page(
    context: &AdminContext,
    bucket: &BucketInfo,
    request: SearchRequest,
) -> Result<SearchResults, AdminError> {
    let filter = Filter::parse(&request.query).map_err(|error| AdminError::invalid(error.to_string()))?;
    if request.limit == Some(0) {
        return Err(AdminError::invalid("the limit must be at least 1"));
    }
    let search = Search {
        prefix: request.prefix,
        from: request.cursor.unwrap_or_default(),
        limit: request.limit.map_or(PAGE_MAX_ENTRIES, |limit| limit.min(PAGE_MAX_ENTRIES)),
        filter: Some(filter),
    };
    let page = context.store().search(bucket, search).await?;
    Ok(SearchResults { objects: page.objects.into_iter().map(SearchMatch::from).collect(), cursor: page.next })
}

impl From<FoundObject> for SearchMatch {
    fn from(FoundObject { listed, metadata }: FoundObject) -> Self {
        let tags = Tags::from_metadata(&metadata);
        SearchMatch {
            key: listed.key.to_string(),
            size: listed.size,
            modified_ms: listed.modified.ms(),
            etag: listed.etag.as_str().to_owned(),
            tags: tags.iter().map(|tag| (tag.key.clone(), tag.value.clone())).collect_tree(),
        }
    }
}
