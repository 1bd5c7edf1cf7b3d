//! Describes the users, service accounts, groups and policies in the zip file of `mc admin cluster iam export`.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use rawzip::{CompressionMethod, ZipArchive};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use trellis_admin::check_key_id;

use super::description::Description;
use super::identity::{declare_policy, imported_key};
use super::minio_policy::{self, ALLOW_ALL, DENY_ALL};
use crate::declared::{DeclaredExpiry, DeclaredGroup, DeclaredKey, DocumentSource};

/// The limit on the size of the archive, and on the total size of its files.
const MAX_BYTES: usize = 64 << 20;
/// The policy of the root user's service accounts.
const ROOT_POLICY: &str = "minio-root";
const POLICIES: &str = "policies.json";
const USERS: &str = "users.json";
/// The order of the fields of a service account, whose expiry follows the source of its permissions.
const SERVICE_ACCOUNT_ORDER: &str = "name id generate_secret create_buckets operator disabled inherits_from policies";

/// The files of an export, by name.
type Files = BTreeMap<String, Vec<u8>>;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct User {
    secret_key: String,
    status: String,
}

#[derive(Deserialize)]
struct Group {
    status: String,
    members: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Mapping {
    /// Names, separated by commas.
    policy: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ServiceAccount {
    parent: String,
    secret_key: String,
    status: String,
    #[serde(default)]
    claims: Value,
    #[serde(default)]
    session_policy: Value,
    expiration: Option<String>,
}

struct Export {
    policies: BTreeMap<String, Value>,
    users: BTreeMap<String, User>,
    groups: BTreeMap<String, Group>,
    service_accounts: BTreeMap<String, ServiceAccount>,
    user_mappings: BTreeMap<String, Mapping>,
    group_mappings: BTreeMap<String, Mapping>,
    /// The files that describe something else, such as the policies of LDAP users.
    other_files: Vec<String>,
}

pub(super) fn describe(archive: &Path, root_user: Option<&str>) -> Result<Description, String> {
    let error = |problem: String| {
        format!("cannot read {}: {problem}; create the file with `mc admin cluster iam export`", archive.display())
    };
    let files = unzip(archive).map_err(|problem| error(problem.to_string()))?;
    Ok(Export::parse(files).map_err(error)?.convert(root_user))
}

fn unzip(path: &Path) -> Result<Files, Box<dyn Error>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > MAX_BYTES {
        return Err("it is larger than 64 MiB".into());
    }
    let archive = ZipArchive::from_slice(&bytes)?;
    let mut files = Files::new();
    let mut remaining_bytes = MAX_BYTES;
    for header in archive.entries() {
        let header = header?;
        let entry = archive.get_entry(header.wayfinder())?;
        let content = match header.compression_method() {
            CompressionMethod::STORE => Some(entry.data().to_vec()),
            _ => miniz_oxide::inflate::decompress_to_vec_with_limit(entry.data(), remaining_bytes).ok(),
        };
        let content = content.filter(|content| content.len() <= remaining_bytes);
        let content = content.ok_or("its content is corrupt, or larger than 64 MiB")?;
        remaining_bytes -= content.len();
        io::copy(&mut entry.verifying_reader(&content[..]), &mut io::sink())?;
        let path = String::from_utf8_lossy(header.file_path().as_ref()).into_owned();
        if let Some(name) = path.strip_prefix("iam-assets/").filter(|name| !name.is_empty()) {
            files.insert(name.to_owned(), content);
        }
    }
    Ok(files)
}

/// Removes a file and parses it. Every export has all files, and a missing one might have restricted a user.
fn take<T: DeserializeOwned>(files: &mut Files, name: &str) -> Result<BTreeMap<String, T>, String> {
    let bytes = files.remove(name).ok_or_else(|| format!("it has no iam-assets/{name}"))?;
    // The parser's message can quote a secret.
    let entries: Option<_> = serde_json::from_slice(&bytes)
        .map_err(|error| format!("{name} has unexpected content at column {}", error.column()))?;
    Ok(entries.unwrap_or_default())
}

fn is_enabled(status: &str) -> bool {
    ["enabled", "on"].contains(&status)
}

/// The name of a policy or group in Trellis, which cannot contain a slash.
fn local_name(name: &str) -> String {
    name.replace('/', "%2F")
}

fn declare_account(id: &str, secret: &str, is_active: bool, description: &mut Description) -> Option<DeclaredKey> {
    if let Err(problem) = check_key_id(id) {
        description.omit(format!("key {id} is omitted: {problem}"));
        return None;
    }
    // The name is the value of `${aws:username}`.
    let mut key = imported_key(id, id, secret, description);
    key.disabled = (!is_active).then_some(true);
    Some(key)
}

impl Mapping {
    fn names(&self) -> impl Iterator<Item = &str> {
        self.policy.split(',').map(str::trim)
    }
}

impl Export {
    fn parse(mut files: Files) -> Result<Export, String> {
        Ok(Export {
            policies: take(&mut files, POLICIES)?,
            users: take(&mut files, USERS)?,
            groups: take(&mut files, "groups.json")?,
            service_accounts: take(&mut files, "svcaccts.json")?,
            user_mappings: take(&mut files, "user_mappings.json")?,
            group_mappings: take(&mut files, "group_mappings.json")?,
            other_files: files
                .into_iter()
                .filter(|(_, content)| !matches!(content.trim_ascii(), b"" | b"{}" | b"null"))
                .map(|(name, _)| name)
                .collect(),
        })
    }

    fn convert(&self, root_user: Option<&str>) -> Description {
        let mut description = Description::default();
        let policies = self.add_policies(&mut description);
        // MinIO ignores a mapping to a policy that does not exist.
        let attached = |mapping: Option<&Mapping>| -> Vec<String> {
            let names = mapping.into_iter().flat_map(Mapping::names);
            names.filter(|name| policies.contains(name)).map(local_name).collect()
        };
        for (name, group) in &self.groups {
            let mut policies = attached(self.group_mappings.get(name));
            if !is_enabled(&group.status) {
                let names = std::mem::take(&mut policies);
                description.omit(format!(
                    "group {name} is disabled, so its members are disabled, and its policies {names:?} are not attached"
                ));
            }
            description.add(&DeclaredGroup { name: local_name(name), policies: Some(policies) });
        }
        for (id, user) in &self.users {
            let is_member = |group: &Group| group.members.iter().flatten().any(|member| member == id);
            let groups = self.groups.iter().filter(|(_, group)| is_member(group));
            // MinIO denies everything to a member of a disabled group, regardless of the member's other policies.
            let is_active = is_enabled(&user.status) && groups.clone().all(|(_, group)| is_enabled(&group.status));
            let Some(mut key) = declare_account(id, &user.secret_key, is_active, &mut description) else {
                continue;
            };
            key.policies = Some(attached(self.user_mappings.get(id)));
            key.groups = Some(groups.map(|(name, _)| local_name(name)).collect());
            description.add(&key);
        }
        self.add_service_accounts(root_user, &mut description);

        let users = self.user_mappings.keys().filter(|name| !self.users.contains_key(*name));
        let groups = self.group_mappings.keys().filter(|name| !self.groups.contains_key(*name));
        let external = users.chain(groups).map(|name| format!("the policies of {name} are"));
        for subject in external.chain(self.other_files.iter().map(|name| format!("the file {name} is"))) {
            description.omit(format!("{subject} omitted; users of an identity provider need a role in Trellis"));
        }
        description
    }

    /// Adds the policies that have an effect, and returns their names in MinIO.
    fn add_policies(&self, description: &mut Description) -> BTreeSet<&str> {
        let mappings = self.user_mappings.values().chain(self.group_mappings.values());
        let used: BTreeSet<&str> = mappings.flat_map(Mapping::names).collect();
        let mut names = BTreeSet::new();
        for (name, policy) in &self.policies {
            let conversion = minio_policy::convert(policy);
            // MinIO has two built-in policies with admin actions. Omitting them matters only if they are attached.
            let warnings = conversion.warnings.iter().filter(|_| used.contains(name.as_str()));
            for loss in conversion.losses.iter().chain(warnings) {
                description.omit(format!("policy {name}: {loss}"));
            }
            if let Some(document) = conversion.document {
                description.add(&declare_policy(&local_name(name), &document));
                names.insert(name.as_str());
            }
        }
        names
    }

    fn add_service_accounts(&self, root_user: Option<&str>, description: &mut Description) {
        let is_of_root = |account: &ServiceAccount| Some(account.parent.as_str()) == root_user;
        if self.service_accounts.values().any(is_of_root) {
            description.add(&declare_policy(ROOT_POLICY, ALLOW_ALL));
        }
        for (id, account) in &self.service_accounts {
            let parent = &account.parent;
            let has_parent = self.users.contains_key(parent) && check_key_id(parent).is_ok();
            if !has_parent && !is_of_root(account) {
                description.omit(format!(
                    "service account {id} is omitted, because its user {parent} is not imported; if that is MinIO's root \
                     user, specify it with --root-user"
                ));
                continue;
            }
            let Some(mut key) = declare_account(id, &account.secret_key, is_enabled(&account.status), description)
            else {
                continue;
            };
            if has_parent {
                key.inherits_from = Some(parent.clone());
            } else {
                key.policies = Some(vec![ROOT_POLICY.to_owned()]);
            }
            // MinIO writes the Unix epoch, or the zero time of Go, for an account that never expires.
            let is_set = |time: &&str| !time.starts_with("1970-01-01") && !time.starts_with("0001-");
            key.expires = Some(DeclaredExpiry::imported(account.expiration.as_deref().filter(is_set)));
            key.limit = account.limit(id, description).map(DocumentSource::Text);
            description.add_in_order(&key, SERVICE_ACCOUNT_ORDER);
        }
    }
}

impl ServiceAccount {
    /// The policy that narrows the permissions of the account's user, if there is one.
    fn limit(&self, id: &str, description: &mut Description) -> Option<String> {
        if self.session_policy["Statement"].is_null() && self.claims["sa-policy"] == "inherited-policy" {
            return None;
        }
        let conversion = minio_policy::convert(&minio_policy::for_user(&self.session_policy, &self.parent));
        for loss in conversion.losses.iter().chain(&conversion.warnings) {
            description.omit(format!("the policy of service account {id}: {loss}"));
        }
        if conversion.document.is_none() {
            description
                .omit(format!("service account {id} has no access, because its policy allows nothing in Trellis"));
        }
        Some(conversion.document.unwrap_or_else(|| DENY_ALL.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn files(service_accounts: &Value) -> Files {
        let files = [
            (POLICIES, json!({ "all": serde_json::from_str::<Value>(ALLOW_ALL).unwrap() })),
            (USERS, json!({ "anna": { "secretKey": " hidden secret", "status": "unknown" } })),
            ("groups.json", json!({})),
            ("svcaccts.json", service_accounts.clone()),
            ("user_mappings.json", json!({ "anna": { "policy": "deleted, all" } })),
            ("group_mappings.json", json!(null)),
            ("stsuser_mappings.json", json!({ "cn=bob": { "policy": "all" } })),
        ];
        files.map(|(name, value)| (name.to_owned(), value.to_string().into_bytes())).into()
    }

    #[test]
    fn doubtful_accounts_get_no_access_and_are_reported() {
        let account = |parent: &str| json!({ "parent": parent, "secretKey": "hidden secret", "status": "on" });
        let files = files(&json!({ "ldap": account("cn=bob"), "no-policy": account("anna") }));
        let description = Export::parse(files).unwrap().convert(Some("root"));
        let file = description.parsed();
        let [user, account] = &file["key"].as_array().unwrap()[..] else {
            panic!("{file}");
        };
        assert!(user["disabled"] == true && user["generate_secret"] == true && user["policies"] == json!(["all"]));
        assert_eq!(account["limit"], DENY_ALL);
        let report = description.omissions().join("\n");
        for subject in ["key anna gets a new secret", "account ldap", "account no-policy", "stsuser_mappings"] {
            assert!(report.contains(subject) && !report.contains("hidden"), "{report}");
        }
    }

    #[test]
    fn incomplete_or_malformed_export_is_rejected_without_showing_a_secret() {
        let mut incomplete = files(&json!({}));
        incomplete.remove("group_mappings.json");
        for files in [incomplete, files(&json!({ "app": "hidden secret" }))] {
            assert!(!Export::parse(files).err().unwrap().contains("hidden"));
        }
    }
}
