//! Joins the listings of the source and the destination.

use super::sorter::Sorted;
use super::{Entry, Sorter};
use crate::error::Result;

/// A key with its versions in the source and in the destination, oldest first.
pub(crate) struct KeyVersions {
    pub(crate) key: String,
    pub(crate) source: Vec<Entry>,
    pub(crate) destination: Vec<Entry>,
    /// Whether the key is `PARENT/…` for another key `PARENT`. MinIO stores such a key, but omits it from listings.
    pub(crate) is_nested: bool,
}

/// All keys of both buckets, in byte order.
pub(crate) struct Merge {
    source: Sorted,
    destination: Sorted,
    /// Keys that are included even if no listing has them, in descending order.
    extra_keys: Vec<String>,
    /// The earlier keys that are prefixes of the last one, which is also included.
    prefixes: Vec<String>,
}

impl Merge {
    pub(crate) fn new(source: Sorter, destination: Sorter, mut extra_keys: Vec<String>) -> Result<Merge> {
        extra_keys.sort_by(|a, b| b.cmp(a));
        Ok(Merge { source: source.finish()?, destination: destination.finish()?, extra_keys, prefixes: Vec::new() })
    }

    pub(crate) fn next_key(&mut self) -> Result<Option<KeyVersions>> {
        let extra_key = self.extra_keys.last().map(String::as_str);
        let candidates = [self.source.peek(), self.destination.peek(), extra_key];
        let Some(key) = candidates.into_iter().flatten().min().map(str::to_owned) else {
            return Ok(None);
        };
        self.extra_keys.pop_if(|extra_key| *extra_key == key);
        self.prefixes.retain(|prefix| key.starts_with(prefix.as_str()));
        // The marker of a directory, `PARENT/`, is listed.
        let is_parent = |prefix: &String| key[prefix.len()..].starts_with('/') && key.len() > prefix.len() + 1;
        let is_nested = self.prefixes.iter().any(is_parent);
        self.prefixes.push(key.clone());
        Ok(Some(KeyVersions {
            source: self.source.take(&key)?,
            destination: self.destination.take(&key)?,
            key,
            is_nested,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_both_listings_and_extra_keys_are_merged_and_nested_keys_are_marked() {
        let [source, destination] = [["p/x-1", "p/x", "p/x/"], ["q", "p/x", "p/xy/z"]].map(|keys| {
            let mut sorter = Sorter::default();
            for key in keys {
                let entry = Entry { version: "null".into(), etag: None, size: 0, modified_ms: 0, token: None };
                sorter.push((key.to_owned(), entry, false)).unwrap();
            }
            sorter
        });
        let mut merge = Merge::new(source, destination, vec!["p/x/y".to_owned(), "q".to_owned()]).unwrap();
        let keys = std::iter::from_fn(|| merge.next_key().unwrap());
        let describe =
            |key: KeyVersions| format!("{} {} {} {}", key.key, key.source.len(), key.destination.len(), key.is_nested);
        let expected =
            ["p/x 1 1 false", "p/x-1 1 0 false", "p/x/ 1 0 false", "p/x/y 0 0 true", "p/xy/z 0 1 false", "q 0 1 false"];
        assert_eq!(keys.map(describe).collect::<Vec<_>>(), expected);
    }
}
