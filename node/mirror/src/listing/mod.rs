//! The versions of a bucket or of one key.

mod hidden;
mod merge;
mod omitted;
mod sorter;

use hyper::Method;
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use trellis_s3api::object::import::{CHANGE_TOKEN, INSPECT};

use crate::bucket::Bucket;
use crate::client::{Call, Reply, bare_etag};
use crate::error::{Error, Result};
use crate::xml::{Element, parse_time};
pub(crate) use merge::{KeyVersions, Merge};
pub(crate) use sorter::Sorter;

pub(crate) const NULL_VERSION: &str = "null";
/// Stands for the ID of a hidden key's current version, which no listing shows.
pub(crate) const CURRENT_VERSION: &str = "current";
pub(crate) const VERSION_ROOTS: &[&str] = &["ListVersionsResult", "ListObjectVersionsResult"];
const PAGE_ENTRIES: usize = 1000;
/// The size of the first page of a lookup, which other keys with the same prefix may fill.
const LOOKUP_ENTRIES: usize = 16;

/// A version or a delete marker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) version: Box<str>,
    /// The ETag without quotes; `None` for a delete marker.
    pub(crate) etag: Option<Box<str>>,
    pub(crate) size: u64,
    pub(crate) modified_ms: u64,
    /// An opaque value that changes with the content or any attribute; `None` if it is unknown or was not requested.
    pub(crate) token: Option<Box<str>>,
}

impl Entry {
    pub(crate) fn is_marker(&self) -> bool {
        self.etag.is_none()
    }

    /// The number of parts that the ETag shows; `None` for a single-part object.
    pub(crate) fn parts(&self) -> Option<u64> {
        self.etag.as_ref()?.rsplit_once('-')?.1.parse().ok()
    }
}

/// The parameters that continue a listing.
type Position = Vec<(&'static str, String)>;

/// A key, one of its versions, and whether the listing marks that version as the latest.
type Listed = (String, Entry, bool);

struct Page {
    /// The versions of each key are ordered from the newest to the oldest, except that the latest can be anywhere.
    entries: Vec<Listed>,
    next: Option<Position>,
}

impl Bucket {
    /// Lists all versions.
    pub(crate) async fn list(&self) -> Result<Sorter> {
        if self.is_trellis() || self.is_amazon() || !self.lists_versions {
            return self.list_all(self.lists_versions).await;
        }
        // In this order, an object that is written in between does not look omitted.
        let current = self.list_current().await?;
        Box::pin(self.add_omitted(self.list_all(true).await?, current)).await
    }

    /// Whether a listing shows any version or delete marker.
    pub(crate) async fn has_entries(&self) -> Result<bool> {
        Ok(self.exists && !self.page("", &Position::new(), LOOKUP_ENTRIES).await?.entries.is_empty())
    }

    /// Lists the objects that ListObjectsV2 shows.
    pub(crate) async fn list_current(&self) -> Result<Sorter> {
        self.list_all(false).await
    }

    async fn list_all(&self, with_versions: bool) -> Result<Sorter> {
        let mut sorter = Sorter::default();
        let mut position = self.exists.then(Position::new);
        while let Some(current) = position {
            let page = self.page_of(with_versions, "", &current, PAGE_ENTRIES).await?;
            self.client.session.progress().done += page.entries.len() as u64;
            for listed in page.entries {
                sorter.push(listed)?;
            }
            position = page.next;
        }
        Ok(sorter)
    }

    /// Lists the versions of one key, oldest first, and returns whether the store hides all but the current one. This
    /// also finds a key that MinIO omits from a full listing.
    pub(crate) async fn look_up(&self, key: &str) -> Result<(Vec<Entry>, bool)> {
        let entries = match self.list_key(key).await {
            Err(error) if error.is_invalid_key() => return Ok((Vec::new(), false)),
            entries => entries?,
        };
        if entries.is_empty() && self.hides(key).await? {
            return Ok((Vec::from_iter(self.hidden_version(key).await?), true));
        }
        Ok((entries, false))
    }

    /// The listed versions of one key, oldest first.
    async fn list_key(&self, key: &str) -> Result<Vec<Entry>> {
        let mut entries = Vec::new();
        let mut position = self.exists.then(Position::new);
        while let Some(current) = position {
            let limit = if current.is_empty() { LOOKUP_ENTRIES } else { PAGE_ENTRIES };
            let page = self.page(key, &current, limit).await?;
            let has_other_keys = page.entries.iter().any(|(listed, ..)| listed != key);
            let versions = page.entries.into_iter().filter(|(listed, ..)| listed == key);
            entries.extend(versions.map(|(_, entry, is_latest)| (entry, is_latest)));
            position = page.next.filter(|_| !has_other_keys);
        }
        Ok(oldest_first(entries))
    }

    /// The ID of the newest version or delete marker of a key.
    pub(crate) async fn newest_version(&self, key: &str) -> Result<Option<Box<str>>> {
        let newest = match self.newest_listed(key).await? {
            None if self.hides(key).await? => self.hidden_version(key).await?,
            newest => newest,
        };
        Ok(newest.map(|entry| entry.version))
    }

    async fn newest_listed(&self, key: &str) -> Result<Option<Entry>> {
        let page = self.page(key, &Position::new(), LOOKUP_ENTRIES).await?;
        let mut versions = page.entries.into_iter().filter(|(listed, ..)| listed == key);
        match versions.next() {
            Some((_, entry, is_latest)) if is_latest || !self.lists_versions => Ok(Some(entry)),
            Some(_) => Ok(self.list_key(key).await?.pop()),
            None => Ok(None),
        }
    }

    async fn page(&self, prefix: &str, position: &Position, limit: usize) -> Result<Page> {
        self.page_of(self.lists_versions, prefix, position, limit).await
    }

    async fn page_of(&self, with_versions: bool, prefix: &str, position: &Position, limit: usize) -> Result<Page> {
        let call = if with_versions {
            self.call("ListObjectVersions", Method::GET).query("versions", "")
        } else {
            self.call("ListObjectsV2", Method::GET).query("list-type", "2")
        };
        let call = call.query("encoding-type", "url").query("max-keys", &limit.to_string());
        let call = call.headers(self.lists_tokens.then_some((INSPECT, "true")));
        let call: Call = call.optional("prefix", Some(prefix).filter(|prefix| !prefix.is_empty()));
        let call = position.iter().fold(call, |call, (name, value)| call.query(name, value));
        let page = read_page(&self.client.send(call).await?, with_versions)?;
        if page.next.as_ref().is_some_and(|next| next.is_empty() || next == position) {
            let profile = &self.client.profile.name;
            return Err(Error::Other(format!("a listing of {profile} is truncated, but cannot be continued")));
        }
        Ok(page)
    }
}

/// Reverses the listed versions of a key, each of which states whether it is the latest.
fn oldest_first(mut entries: Vec<(Entry, bool)>) -> Vec<Entry> {
    // A page can repeat the last version of the previous one.
    entries.dedup_by(|later, earlier| later.0.version == earlier.0.version);
    // SeaweedFS lists a null version last, even if it is the latest.
    if let Some(latest) = entries.iter().position(|(_, is_latest)| *is_latest) {
        entries[..=latest].rotate_right(1);
    }
    entries.into_iter().rev().map(|(entry, _)| entry).collect()
}

fn read_page(reply: &Reply, has_versions: bool) -> Result<Page> {
    let root = reply.xml(if has_versions { VERSION_ROOTS } else { &["ListBucketResult"] })?;
    parse_page(&root).ok_or_else(|| reply.malformed())
}

fn parse_page(root: &Element) -> Option<Page> {
    let is_encoded = root.get("EncodingType") == Some("url");
    let decode = |text: &str| {
        if is_encoded {
            Some(percent_decode_str(&text.replace('+', " ")).decode_utf8().ok()?.into_owned())
        } else {
            Some(text.to_owned())
        }
    };
    let mut entries = Vec::new();
    for element in &root.children {
        let is_marker = match element.name.as_str() {
            "Version" | "Contents" => false,
            "DeleteMarker" => true,
            _ => continue,
        };
        let entry = Entry {
            version: element.get("VersionId").unwrap_or(NULL_VERSION).into(),
            etag: (!is_marker).then(|| bare_etag(element.get("ETag").unwrap_or_default()).into()),
            size: if is_marker { 0 } else { element.get("Size")?.parse().ok()? },
            modified_ms: parse_time(element.get("LastModified")?)?,
            token: element.get(CHANGE_TOKEN).map(Box::from),
        };
        entries.push((decode(element.get("Key")?)?, entry, element.get("IsLatest") == Some("true")));
    }
    // Some stores list all versions of a page before its delete markers. Only their times then show the order.
    let kind_changes = entries.windows(2).filter(|pair| pair[0].1.is_marker() != pair[1].1.is_marker());
    if kind_changes.count() == 1 {
        entries = interleave(entries);
    }
    let mut next = Position::new();
    if let Some(key) = root.get("NextKeyMarker") {
        next.push(("key-marker", decode(key)?));
    }
    for (element, parameter) in
        [("NextVersionIdMarker", "version-id-marker"), ("NextContinuationToken", "continuation-token")]
    {
        next.extend(root.get(element).map(|value| (parameter, value.to_owned())));
    }
    Some(Page { entries, next: (root.get("IsTruncated") == Some("true")).then_some(next) })
}

/// Merges the entries of two kinds. Each kind keeps its order within a key.
fn interleave(mut first: Vec<Listed>) -> Vec<Listed> {
    let boundary = first.partition_point(|(_, entry, _)| entry.is_marker() == first[0].1.is_marker());
    let second = first.split_off(boundary);
    let [first, mut second] = [first, second].map(|mut entries| {
        entries.sort_by(|a, b| a.0.cmp(&b.0));
        entries.into_iter().peekable()
    });
    let mut merged = Vec::new();
    for (key, entry, is_current) in first {
        let precedes = |other: &Listed| {
            other.0 < key || (other.0 == key && (other.2, other.1.modified_ms) > (is_current, entry.modified_ms))
        };
        while let Some(other) = second.next_if(precedes) {
            merged.push(other);
        }
        merged.push((key, entry, is_current));
    }
    merged.extend(second);
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a page from the element name, key, version ID and second of each entry.
    fn parse(entries: &[(&str, &str, &str, u32)], other_elements: &str) -> Page {
        let entry = |(name, key, id, second): &(&str, &str, &str, u32)| {
            format!(
                "<{name}><Key>{key}</Key><VersionId>{id}</VersionId><Size>1</Size><ETag>\"e\"</ETag>\
                 <LastModified>2025-01-01T00:00:0{second}Z</LastModified></{name}>"
            )
        };
        let entries: String = entries.iter().map(entry).collect();
        parse_page(&Element::parse(format!("<R>{other_elements}{entries}</R>").as_bytes()).unwrap()).unwrap()
    }

    #[test]
    fn keys_are_decoded_only_if_the_response_declares_an_encoding() {
        let entries = [("Version", "a+b%2B%01", "1", 1)];
        let truncated = "<IsTruncated>true</IsTruncated><NextKeyMarker>a%2F</NextKeyMarker>";
        let page = parse(&entries, &format!("<EncodingType>url</EncodingType>{truncated}"));
        assert_eq!(page.entries[0].0, "a b+\u{1}");
        assert_eq!(page.next, Some(vec![("key-marker", "a/".to_owned())]));
        assert_eq!(parse(&entries, "").entries[0].0, "a+b%2B%01");
    }

    #[test]
    fn version_that_is_marked_as_the_latest_is_current_even_if_it_is_listed_last() {
        let entries = [("Version", "a", "a2", 2), ("Version", "a", "a1", 1), ("Version", "a", "null", 3)];
        let mut sorter = Sorter::default();
        for (key, entry, _) in parse(&entries, "").entries {
            let is_latest = &*entry.version == NULL_VERSION;
            sorter.push((key, entry, is_latest)).unwrap();
        }
        let versions = sorter.finish().unwrap().take("a").unwrap();
        let ids: Vec<&str> = versions.iter().map(|entry| &*entry.version).collect();
        assert_eq!(ids, ["a1", "a2", "null"]);
    }

    #[test]
    fn delete_markers_that_follow_all_versions_are_ordered_by_time() {
        let entries = [
            ("Version", "a", "a3", 3),
            ("Version", "a", "a1", 1),
            ("Version", "b", "b1", 1),
            ("DeleteMarker", "a", "a2", 2),
            ("DeleteMarker", "b", "b2", 2),
        ];
        let page = parse(&entries, "");
        let ids: Vec<&str> = page.entries.iter().map(|(_, entry, _)| &*entry.version).collect();
        assert_eq!(ids, ["a3", "a2", "a1", "b2", "b1"]);
    }
}
