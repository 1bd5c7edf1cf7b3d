//! Names the aliases, buckets and access keys that a cluster has and a file omits. `trellis apply` deletes none of them,
//! because another member could claim a freed name.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::Serialize;
use trellis_store::KeySummary;

use super::inputs::Inputs;
use super::plan::CurrentState;
use crate::backup::is_temporary_key;
use crate::declared::{DeclaredBucket, DeclaredState};
use crate::terminal::output::{counted, quoted};

/// How many of each kind the text names.
const NAMED_MAX: usize = 10;

/// Everything that the file omits, ordered by name.
#[derive(Serialize)]
pub(super) struct Undeclared<'c> {
    aliases: Vec<Alias<'c>>,
    buckets: Vec<&'c str>,
    keys: Vec<Key<'c>>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Alias<'c> {
    name: &'c str,
    bucket: &'c str,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Key<'c> {
    name: &'c str,
    id: &'c str,
    operator: bool,
}

impl<'c> Undeclared<'c> {
    pub(super) fn find(declared: &DeclaredState, inputs: &Inputs, current: &'c CurrentState) -> Undeclared<'c> {
        let declarations: BTreeMap<&String, &DeclaredBucket> =
            declared.bucket.iter().map(|bucket| (&bucket.name, bucket)).collect();
        let mut aliases = Vec::new();
        let mut buckets = Vec::new();
        for bucket in &current.buckets {
            let declaration = declarations.get(&bucket.name);
            let is_omitted = |alias: &&String| declaration.is_none_or(|declared| !declared.aliases.contains(alias));
            aliases.extend(bucket.aliases.iter().filter(is_omitted).map(|name| Alias { name, bucket: &bucket.name }));
            if declaration.is_none() {
                buckets.push(bucket.name.as_str());
            }
        }
        let mut keys = undeclared_keys(declared, inputs, current);
        aliases.sort();
        buckets.sort_unstable();
        keys.sort();
        Undeclared { aliases, buckets, keys }
    }

    /// The names, each with the command that removes it. `options` select the node. `None` if the file omits nothing.
    pub(super) fn describe(&self, options: &str) -> Option<String> {
        let aliases = self.aliases.iter().map(|Alias { name, bucket }| {
            format!("alias {name}:  trellis bucket alias {} {} --remove{options}", word(bucket), word(name))
        });
        // A purge shows the owner and the size of the bucket, and asks for confirmation.
        let buckets = self
            .buckets
            .iter()
            .map(|name| format!("bucket {name}:  trellis bucket delete {} --purge{options}", word(name)));
        let keys = self.keys.iter().map(|Key { name, id, operator }| {
            let label = if name.is_empty() { id } else { name };
            let separator = if id.starts_with('-') { " --" } else { "" };
            // Few files declare the cluster's first key, and its deletion must not be pasted along with those of members.
            let (kind, action) = if *operator { ("operator key", "show") } else { ("key", "delete") };
            format!("{kind} {label}:  trellis key {action}{options}{separator} {}", word(id))
        });
        let lines = [
            first_lines(aliases, "more alias", "more aliases"),
            first_lines(buckets, "more bucket", "more buckets"),
            first_lines(keys, "more key", "more keys"),
        ]
        .concat();
        let heading =
            "The file omits the following, which stay in the cluster. The commands remove them, except operator keys:";
        (!lines.is_empty()).then(|| format!("{heading}\n  {}", lines.join("\n  ")))
    }
}

/// The keys that the file neither declares nor needs, apart from roles, child keys, and the keys of users that are managed
/// elsewhere.
fn undeclared_keys<'c>(declared: &DeclaredState, inputs: &Inputs, current: &'c CurrentState) -> Vec<Key<'c>> {
    let mut mentioned: BTreeSet<String> = inputs.key_references(declared);
    mentioned.extend(declared.key.iter().map(|key| key.id.as_ref().unwrap_or(&key.name).clone()));
    let users = managed_users(declared, current);
    let is_named = |key: &&KeySummary| {
        let is_managed = key.user.as_deref().is_none_or(|user| users.contains(user));
        is_managed && key.parent.is_none() && !current.role_ids.contains(&key.id) && !is_temporary_key(&key.id)
    };
    let keys = current.keys.iter().filter(is_named);
    keys.map(|key| Key { name: key.qualified_name.as_ref().unwrap_or(&key.name), id: &key.id, operator: key.operator })
        .filter(|key| !mentioned.contains(key.id) && !mentioned.contains(key.name))
        .collect()
}

/// The IDs of the users whose access keys the file manages: it declares one of them, or that the user has no secret.
fn managed_users<'c>(declared: &DeclaredState, current: &'c CurrentState) -> BTreeSet<&'c str> {
    let without_secret = declared.key.iter().filter(|key| key.has_secret == Some(false));
    let mut references: BTreeSet<&String> = without_secret.map(|key| key.id.as_ref().unwrap_or(&key.name)).collect();
    references.extend(declared.key.iter().filter_map(|key| key.user.as_ref()));
    let users = current.keys.iter().filter(|key| references.contains(&key.id) || references.contains(&key.name));
    users.map(|user| user.id.as_str()).collect()
}

fn first_lines(lines: impl ExactSizeIterator<Item = String>, singular: &str, plural: &str) -> Vec<String> {
    let rest = lines.len().saturating_sub(NAMED_MAX) as u64;
    let summary = (rest > 0).then(|| format!("and {}, which --json lists", counted(rest, singular, plural)));
    lines.take(NAMED_MAX).chain(summary).collect()
}

/// Quotes an argument for a shell, if necessary.
fn word(text: &str) -> String {
    quoted(Path::new(text))
}
