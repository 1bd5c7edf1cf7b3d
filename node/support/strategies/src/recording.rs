//! Checks the types of messages against a file of the messages that the previous release sends.
//!
//! A line `NAME: VALUE` holds a message, as JSON or in hexadecimal. It must decode, and encode to the same value again.
//! A changed line means that the two releases cannot run in one cluster. Delete a line only if neither sends it.
//!
//! Postcard sends positions instead of names, so that check cannot see that two fields or variants of the same shape
//! have changed places. A line `order TYPE: NAMES` therefore lists them. A name may be replaced, but may not move.
//!
//! For a message without lines, the failure prints those to add. To record a new release, empty the file.

use std::collections::BTreeSet;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::sampler::{Container, Sampler};

/// A file of recorded messages, and the results of checking it so far.
pub struct Recording {
    /// The name and the value of each line that has not been checked.
    unchecked: Vec<(String, String)>,
    sampler: Sampler,
    missing: Vec<String>,
    failures: Vec<String>,
}

impl Recording {
    /// Reads the file at `path`.
    pub fn read(path: &str) -> Self {
        let text = std::fs::read_to_string(path).expect("the file is in the repository");
        let lines = text.lines().map(|line| line.split_once(": ").expect("each line has a name"));
        Recording {
            unchecked: lines.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            sampler: Sampler::default(),
            missing: Vec::new(),
            failures: Vec::new(),
        }
    }

    /// Checks a message that is encoded with postcard. The lines omit its tag and the version of the encoding.
    pub fn postcard<T: Serialize + DeserializeOwned>(&mut self, name: &str) {
        self.postcard_after::<T>(name, "");
    }

    /// Like [`Self::postcard`], for only the lines that have the variant of an enum with this index, whose content is `T`.
    pub fn postcard_variant<T: Serialize + DeserializeOwned>(&mut self, name: &str, index: u8) {
        self.postcard_after::<T>(name, &const_hex::encode([index]));
    }

    fn postcard_after<T: Serialize + DeserializeOwned>(&mut self, name: &str, prefix: &str) {
        let encode = |value: &T| {
            let bytes = postcard::to_vec(value).expect("all lengths are known");
            format!("{prefix}{}", const_hex::encode(bytes))
        };
        self.sampler.is_json = false;
        let samples = self.sampler.samples().iter().map(encode).collect();
        self.check(name, prefix, samples, |recorded| {
            let bytes = const_hex::decode(&recorded[prefix.len()..]).expect("the value is hexadecimal");
            let value = postcard::from_bytes(&bytes).map_err(|error| error.to_string())?;
            Ok(encode(&value))
        });
    }

    /// Checks a message that is encoded as JSON. The order of its fields may change.
    pub fn json<T: Serialize + DeserializeOwned>(&mut self, name: &str) {
        self.json_between::<T>(name, "", "");
    }

    /// Like [`Self::json`], for only the lines that have the variant of an enum with this name, whose content is `T`. A
    /// unit struct stands for a variant without content.
    pub fn json_variant<T: Serialize + DeserializeOwned>(&mut self, name: &str, variant: &str) {
        let quoted = format!("\"{variant}\"");
        if size_of::<T>() == 0 {
            self.check(name, &quoted, vec![quoted.clone()], |_| Ok(quoted.clone()));
        } else {
            self.json_between::<T>(name, &format!("{{{quoted}:"), "}");
        }
    }

    fn json_between<T: Serialize + DeserializeOwned>(&mut self, name: &str, prefix: &str, suffix: &str) {
        let encode = |value: &T| {
            let content = serde_json::to_string(value).expect("all keys are strings or numbers");
            format!("{prefix}{content}{suffix}")
        };
        let parse = |text: &str| serde_json::from_str::<Value>(text).ok();
        self.sampler.is_json = true;
        let samples = self.sampler.samples().iter().map(encode).collect();
        self.check(name, prefix, samples, |recorded| {
            let content = &recorded[prefix.len()..recorded.len() - suffix.len()];
            let value = serde_json::from_str(content).map_err(|error| error.to_string())?;
            let encoded = encode(&value);
            let is_same = parse(&encoded) == parse(recorded);
            Ok(if is_same { recorded.to_owned() } else { encoded })
        });
    }

    /// Checks bytes that are not encoded with `serde`.
    pub fn bytes(&mut self, name: &str, bytes: &[u8]) {
        self.check(name, "", vec![const_hex::encode(bytes)], |_| Ok(const_hex::encode(bytes)));
    }

    /// Checks the order of fields and variants, and panics if any check has failed or any line was not checked.
    pub fn finish(mut self) {
        if self.unchecked.is_empty() {
            let ordered = self.sampler.containers.iter().filter(|(_, members)| members.len() > 1);
            let lines = ordered.map(|(name, members)| format!("order {name}: {}", members.join(" ")));
            self.missing.extend(lines);
        }
        for (name, value) in &self.unchecked {
            match name.strip_prefix("order ") {
                Some(container) if keeps_order(container, value, &self.sampler.containers) => {}
                Some(container) => self.failures.push(format!("{container} must keep the order {value}")),
                None => self.failures.push(format!("{name} is recorded, but not checked")),
            }
        }
        assert!(self.failures.is_empty(), "{}", self.failures.join("\n"));
        assert!(self.missing.is_empty(), "lines to add:\n{}\n", self.missing.join("\n"));
    }

    /// Checks the lines with this name whose value starts with `prefix`.
    fn check(
        &mut self,
        name: &str,
        prefix: &str,
        samples: Vec<String>,
        round_trip: impl Fn(&str) -> Result<String, String>,
    ) {
        let lines: Vec<_> =
            self.unchecked.extract_if(.., |(other, value)| other == name && value.starts_with(prefix)).collect();
        if lines.is_empty() {
            self.missing.extend(samples.iter().map(|sample| format!("{name}: {sample}")));
        }
        for (_, recorded) in lines {
            match round_trip(&recorded) {
                Ok(encoded) if encoded == recorded => {}
                Ok(encoded) => self.failures.push(format!("{name}: {recorded} became {encoded}")),
                Err(error) => self.failures.push(format!("{name}: cannot decode {recorded}: {error}")),
            }
        }
    }
}

/// Whether the recorded members of a type that still have their names also have their positions.
///
/// Types can be renamed, and their names are not unique, so the type is the one with the most names in common.
fn keeps_order(name: &str, members: &str, containers: &BTreeSet<Container>) -> bool {
    let recorded: Vec<&str> = members.split(' ').collect();
    let similarity = |(other, members): &Container| {
        let common = members.iter().filter(|member| recorded.contains(member));
        common.count() + usize::from(*other == name)
    };
    let best = containers.iter().map(similarity).max().unwrap_or_default();
    let mut candidates = containers.iter().filter(|container| similarity(container) == best);
    // A single common name does not identify a type.
    best < 2
        || candidates.any(|(_, members)| {
            let mut positions = members.iter().enumerate();
            positions.all(|(index, member)| !recorded.contains(member) || recorded.get(index) == Some(member))
        })
}
