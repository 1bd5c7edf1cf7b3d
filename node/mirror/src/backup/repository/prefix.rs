//! A repository under a prefix of a bucket. It needs only PutObject, GetObject, ListObjectsV2 and DeleteObject.

use std::ops::Range;

use bytes::Bytes;
use hyper::Method;

use super::destination::FULL_ADVICE;
use super::format::FILE_MAX_BYTES;
use super::names::HEADER;
use crate::bucket::VERSIONING;
use crate::client::{Call, Client, Reply};
use crate::error::{Error, Result};
use crate::profile::DEFAULT_REGION;
use crate::xml::Element;

const VERSIONING_NOTE: &str = "the bucket has versioning, so pruning frees no space without a lifecycle rule that expires all \
                               noncurrent versions, whatever their number, size and tags (docs/operate/backup-schedule.md)";

pub(super) struct Prefix {
    pub(super) client: Client,
    pub(super) bucket: String,
    /// Empty, or ends with a slash.
    pub(super) prefix: String,
}

/// Whether a lifecycle rule removes every file below a prefix after its deletion.
///
/// Such a file has no tags, and exactly one noncurrent version, which a rule that retains any newer versions never removes.
fn frees_files(rule: &Element, prefix: &str) -> bool {
    let Some(expiration) = rule.child("NoncurrentVersionExpiration") else {
        return false;
    };
    let is_met = |condition: &Element| match condition.name.as_str() {
        "Prefix" => prefix.starts_with(&condition.text),
        "ObjectSizeGreaterThan" => condition.text == "0",
        _ => false,
    };
    let filters = rule.all("Filter").chain(rule.all("Prefix"));
    rule.get("Status") == Some("Enabled")
        && expiration.get("NoncurrentDays").is_some()
        && matches!(expiration.get("NewerNoncurrentVersions"), None | Some("" | "0"))
        && filters.flat_map(Element::leaves).all(is_met)
}

impl Prefix {
    fn call(&self, operation: &'static str, method: Method, name: &str) -> Call {
        Call::new(operation, method, &self.bucket).key(&format!("{}{name}", self.prefix))
    }

    async fn send(&self, call: Call) -> Result<Reply> {
        Box::pin(self.client.send(call)).await
    }

    /// Whether the bucket has versioning, even if suspended; `None` if the key may not read that.
    ///
    /// A version ID in a response is no evidence, because Garage and Cloudflare R2 send one without having versions.
    async fn is_versioned(&self) -> Option<bool> {
        let call = Call::new(VERSIONING.operations[0], Method::GET, &self.bucket).query(VERSIONING.query, "");
        let reply = Box::pin(self.client.send_once(&call)).await;
        match reply.and_then(|reply| reply.xml(VERSIONING.roots)) {
            Ok(document) => Some(matches!(document.get("Status"), Some("Enabled" | "Suspended"))),
            Err(error) if error.has_status(&[403]) => None,
            Err(_) => Some(false),
        }
    }

    /// The warning for a bucket with versioning, unless a lifecycle rule is known to remove the deleted files.
    pub(super) async fn versioning_note(&self) -> Option<String> {
        if self.is_versioned().await != Some(true) {
            return None;
        }
        let call = Call::new("GetBucketLifecycleConfiguration", Method::GET, &self.bucket).query("lifecycle", "");
        let reply = self.client.send_once(&call).await;
        let rules = reply.and_then(|reply| reply.xml(&["LifecycleConfiguration"]));
        let has_rule = rules.is_ok_and(|rules| rules.all("Rule").any(|rule| frees_files(rule, &self.prefix)));
        (!has_rule).then(|| VERSIONING_NOTE.to_owned())
    }

    /// Adds the next step to an error. The result is no rejection, so callers cannot mistake it for one by the source.
    fn explain(&self, error: Error) -> Error {
        let region = error.rejection().and_then(|rejection| rejection.region.as_ref());
        let text =
            error.rejection().map(|rejection| format!("{} {}", rejection.code, rejection.message).to_lowercase());
        // Backblaze B2 calls its quota a cap.
        let is_full =
            error.has_status(&[507]) || text.is_some_and(|text| text.contains("quota") || text.contains("storage cap"));
        let advice = if is_full {
            format!("; {FULL_ADVICE}")
        } else if error.has_code(&["NoSuchBucket"]) {
            "; check the name, or create the repository with `trellis backup init`".to_owned()
        } else if error.has_code(&["InvalidObjectState"]) {
            "; restore the repository from the provider's archive tier first".to_owned()
        } else if let Some(region) = region.filter(|_| error.has_status(&[301, 307])) {
            format!("; set `region = {region}` in the profile")
        } else {
            String::new()
        };
        let message = format!("cannot use the repository in the bucket {}: {error}{advice}", self.bucket);
        if is_full { Error::Full(message) } else { Error::Other(message) }
    }

    /// Creates the bucket unless it exists.
    pub(super) async fn create(&self) -> Result<()> {
        let probe = self.send(self.call("GetObject", Method::GET, HEADER)).await;
        match probe {
            Err(error) if error.has_code(&["NoSuchBucket"]) => {}
            Err(error) if !error.has_status(&[404]) => return Err(self.explain(error)),
            Ok(_) | Err(_) => return Ok(()),
        }
        let mut call = Call::new("CreateBucket", Method::PUT, &self.bucket);
        if self.client.profile.region != DEFAULT_REGION {
            let location = Element::value("LocationConstraint", self.client.profile.region.as_str());
            call = call.body(Element::group("CreateBucketConfiguration", vec![location]).to_document());
        }
        match self.send(call).await {
            Err(error) if !error.has_code(&["BucketAlreadyOwnedByYou"]) => Err(self.explain(error)),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    pub(super) async fn put(&self, name: &str, content: Bytes) -> Result<()> {
        // A bucket with default retention requires the MD5.
        let call = self.call("PutObject", Method::PUT, name).document(content);
        let result = self.send(call.header("content-type", "application/octet-stream")).await;
        match result.map(drop).map_err(|error| self.explain(error)) {
            Err(Error::Full(message)) => Err(Error::Full(match self.is_versioned().await {
                Some(true) => format!("{message}; {VERSIONING_NOTE}"),
                Some(false) => message,
                None => format!("{message}; if the bucket keeps deleted versions, those also use its space"),
            })),
            result => result,
        }
    }

    pub(super) async fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
        let call = self.call("GetObject", Method::GET, name).response_max_bytes(FILE_MAX_BYTES);
        let header = range.clone().map(|range| ("range", format!("bytes={}-{}", range.start, range.end - 1)));
        let error = match (self.send(call.headers(header)).await, range) {
            // A proxy may ignore the range.
            (Ok(reply), Some(range)) if reply.header("content-range").is_none() => {
                let [start, end] = [range.start, range.end].map(|offset| reply.body.len().min(offset as usize));
                return Ok(Some(Bytes::copy_from_slice(&reply.body[start..end])));
            }
            (Ok(reply), _) => return Ok(Some(reply.body)),
            (Err(error), _) if error.has_status(&[416]) => return Ok(Some(Bytes::new())),
            (Err(error), _) if error.has_status(&[404]) && !error.has_code(&["NoSuchBucket"]) => return Ok(None),
            (Err(error), _) => error,
        };
        // A store that has lost the data of one file still serves the others.
        let probe = self.call("GetObject", Method::GET, HEADER);
        if matches!(error, Error::Unavailable(_) | Error::TooLarge(_)) && self.client.send_once(&probe).await.is_ok() {
            return Err(Error::Corrupt(format!("{name} in the repository is unreadable: {error}")));
        }
        Err(self.explain(error))
    }

    pub(super) async fn list(&self, area: &str) -> Result<Vec<(String, u64)>> {
        let call = Call::new("ListObjectsV2", Method::GET, &self.bucket).query("list-type", "2");
        let call = call.query("prefix", &format!("{}{area}/", self.prefix));
        let mut files = Vec::new();
        let mut token = None::<String>;
        loop {
            let reply = self.send(call.clone().optional("continuation-token", token.as_deref())).await;
            let reply = reply.map_err(|error| self.explain(error))?;
            let page = reply.xml(&["ListBucketResult"])?;
            for object in page.all("Contents") {
                let name = object.get("Key").and_then(|key| key.strip_prefix(&self.prefix));
                let size = object.get("Size").and_then(|size| size.parse::<u64>().ok());
                files.push(name.map(str::to_owned).zip(size).ok_or_else(|| reply.malformed())?);
            }
            if page.get("IsTruncated") != Some("true") {
                return Ok(files);
            }
            let next = page.get("NextContinuationToken").filter(|next| Some(*next) != token.as_deref());
            token = Some(next.ok_or_else(|| reply.malformed())?.to_owned());
        }
    }

    /// Fails with [`Error::Unavailable`] if the retries were exhausted.
    pub(super) async fn delete(&self, name: &str) -> Result<()> {
        match self.send(self.call("DeleteObject", Method::DELETE, name)).await {
            Err(Error::Unavailable(cause)) => Err(Error::Unavailable(format!("cannot delete {name}: {cause}"))),
            Err(error) if !error.has_code(&["NoSuchKey"]) => {
                Err(Error::Other(format!("cannot delete {name}: {}", self.explain(error))))
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rule_for_all_noncurrent_versions_of_the_repository_frees_its_files() {
        let frees = |filter: &str, expiration: &str| {
            let rule = format!(
                "<Rule><Status>Enabled</Status>{filter}<NoncurrentVersionExpiration>{expiration}\
                 </NoncurrentVersionExpiration></Rule>"
            );
            frees_files(&Element::parse(rule.as_bytes()).unwrap(), "backup/")
        };
        let days = "<NoncurrentDays>30</NoncurrentDays>";
        for (filter, expected) in [
            ("<Filter/>", true),
            ("<Prefix>back</Prefix>", true),
            ("<Filter><And><Prefix>backup/</Prefix></And></Filter>", true),
            ("<Filter><Prefix>backup/catalogue/</Prefix></Filter>", false),
            ("<Filter><Tag><Key>old</Key><Value/></Tag></Filter>", false),
            ("<Filter><ObjectSizeLessThan>9</ObjectSizeLessThan></Filter>", false),
            ("<Filter><ObjectSizeGreaterThan>9</ObjectSizeGreaterThan></Filter>", false),
        ] {
            assert_eq!(frees(filter, days), expected, "{filter}");
        }
        let retaining = format!("{days}<NewerNoncurrentVersions>1</NewerNoncurrentVersions>");
        assert!(!frees("<Filter/>", &retaining) && !frees("<Filter/>", ""));
    }
}
