//! The profiles in the node's `backup.conf`.

use std::collections::BTreeSet;
use std::path::Path;

use trellis_admin::{Client, Endpoints, KeySecret, routes};
use trellis_mirror::Profile;
use trellis_mirror::backup::Address;

use super::SOURCE;
use crate::backup::keys;
use crate::backup::local::{self, FILES};
use crate::backup::private_file::{self, PrivateFile};
use crate::joining::drop_in;
use crate::joining::service::{User, resolve};
use crate::mirror::Failure;
use crate::terminal::output::quoted;

/// The name of the first access key that the setup creates. Later ones get a number.
const KEY_NAME: &str = "backup";

/// The file, and the profiles that the schedule needs. Profiles are only ever appended to it.
pub(super) struct Profiles {
    file: Option<PrivateFile>,
    /// The profile of the cluster, if the file has it.
    source: Option<Profile>,
    /// The profile of a repository in a bucket.
    pub(super) provider: Option<Profile>,
    /// Whether that profile is from the files of the AWS CLI, which the schedule does not read.
    needs_provider: bool,
}

impl Profiles {
    /// Reads the file, and fails if it has a profile for the cluster that does not work, or another one for the provider
    /// than the caller has.
    pub(super) async fn read(address: &Address) -> Result<Profiles, Failure> {
        let path = FILES.profiles();
        let file = PrivateFile::open(&path)?;
        let parse = |name: &str| Profile::parse(name, file.as_ref().map_or("", |file| file.text.as_str()), &path);
        let source = parse(SOURCE)?;
        if let Some(source) = &source
            && !keys::is_usable(&mut local::connect().await?, &source.access_key, source.secret()).await?
        {
            return Err(format!(
                "the profile {SOURCE} in {} has the access key {id}, which this cluster does not accept with that secret; if \
                 the key is disabled, run `trellis key enable {id}`; otherwise correct the profile, or remove it to get a new key",
                quoted(&path),
                id = source.access_key
            )
            .into());
        }
        let (provider, needs_provider) = match address.profile() {
            None => (None, false),
            Some(SOURCE) => {
                return Err(format!("the profile {SOURCE} is the source; give the provider another name").into());
            }
            Some(name) => match parse(name)? {
                Some(stored) => {
                    require_same(&local::load_profile(name)?, &stored, &path)?;
                    (Some(stored), false)
                }
                None => (Some(Profile::load(name)?), true),
            },
        };
        Ok(Profiles { file, source, provider, needs_provider })
    }

    /// Whether the profile of the cluster has this access key.
    pub(super) fn has_source_key(&self, id: &str) -> bool {
        self.source.as_ref().is_some_and(|source| source.access_key == id)
    }

    /// Fails if the repository is in the cluster itself, which every run would reject.
    pub(super) fn check_provider(&self, endpoints: &Endpoints) -> Result<(), Failure> {
        let Some(provider) = &self.provider else { return Ok(()) };
        let source = match &self.source {
            Some(source) => source.clone(),
            // The access key does not exist yet.
            None => local::profile(SOURCE, endpoints, "unused", "unused")?,
        };
        if provider.has_endpoint_of(&source) {
            let name = &provider.name;
            return Err(format!(
                "the profile {name} has the endpoint of this node; back up to a disk or another store"
            )
            .into());
        }
        Ok(())
    }

    /// Fails if the schedule, which runs as `user`, could not read a file that a profile names.
    pub(super) fn check_files(&self, user: User, is_sandboxed: bool) -> Result<(), Failure> {
        for (profile, is_new) in [(&self.source, false), (&self.provider, self.needs_provider)] {
            let Some(profile) = profile else { continue };
            let Some(file) = profile.ca_file() else { continue };
            // A new profile is stored with the absolute path.
            let file = if is_new { std::path::absolute(file)? } else { file.to_owned() };
            if let Some(reason) = why_unreadable(&file, user, is_sandboxed) {
                let place = if is_new { String::new() } else { format!(" in {}", quoted(&FILES.profiles())) };
                return Err(format!(
                    "the nightly backup cannot read {}, because {reason}; copy the file to {} with mode 644, and name the \
                     copy as ca_bundle of the profile {}{place}",
                    quoted(&file),
                    quoted(&FILES.directory),
                    profile.name
                )
                .into());
            }
        }
        Ok(())
    }

    /// Adds the missing profiles, and gives the file to `user`. Returns the ID of the cluster's key.
    pub(super) async fn write(
        &self,
        endpoints: &Endpoints,
        user: User,
        steps: &mut Vec<String>,
        notes: &mut Vec<String>,
    ) -> Result<String, Failure> {
        let path = quoted(&FILES.profiles());
        let mut sections = Vec::new();
        if let Some(provider) = self.provider.as_ref().filter(|_| self.needs_provider) {
            sections.push(provider.to_section());
            steps.push(format!("Copied the profile {} to {path}.", provider.name));
        }
        if let Some(source) = &self.source {
            self.append(&sections, user)?;
            steps.push(format!("The profile {SOURCE} in {path} keeps its access key."));
            if let Some(url) = endpoints.k2v.as_ref().filter(|_| !source.has_k2v()) {
                notes.push(format!("To back up K2V items, add `k2v_endpoint_url = {url}` to that profile."));
            }
            return Ok(source.access_key.clone());
        }
        // A key that merely has the right name could be anyone's, and must not get access to all buckets.
        let mut node = local::connect().await?;
        let existing = keys::list_keys(&mut node).await?;
        let key = keys::create(&mut node, KEY_NAME).await?;
        if let Err(error) = self.add_source(&mut node, &key, endpoints, sections, user).await {
            // No file has its secret, so the key is of no use.
            let _ = node.send(routes::DeleteKey { key: &key.id }).await;
            return Err(error);
        }
        steps.push(format!("Created the read-only access key {}, and the profile {SOURCE} in {path}.", key.name));
        for old in existing.iter().filter(|old| is_backup_name(&old.name)) {
            notes.push(format!(
                "A key named {} already exists, but this backup does not use it. Any bucket policy that exempts its ID {id} needs \
                 the new key's ID {}, or the backup of that bucket fails. If nothing else uses the old key, delete it with \
                 `trellis key delete {id}`.",
                old.name,
                key.id,
                id = old.id
            ));
        }
        Ok(key.id)
    }

    async fn add_source(
        &self,
        node: &mut Client,
        key: &KeySecret,
        endpoints: &Endpoints,
        mut sections: Vec<String>,
        user: User,
    ) -> Result<(), Failure> {
        keys::allow(node, &key.id, "read-all", &["s3:Get*", "s3:List*"]).await?;
        sections.push(local::profile(SOURCE, endpoints, &key.id, &key.secret)?.to_section());
        Ok(self.append(&sections, user)?)
    }

    fn append(&self, sections: &[String], user: User) -> Result<(), String> {
        let addition = sections.join("\n");
        match &self.file {
            Some(file) if sections.is_empty() => file.give_to(user),
            Some(file) => private_file::replace(&FILES.profiles(), &format!("{}\n{addition}", file.text), user),
            None => private_file::create(&FILES.profiles(), &addition, user),
        }
    }
}

/// Fails if the schedule would use another store or key than the caller expects. The message contains no secret.
fn require_same(given: &Profile, stored: &Profile, path: &Path) -> Result<(), String> {
    let sections = [given, stored].map(Profile::to_section);
    let [given_lines, stored_lines] = sections.each_ref().map(|text| BTreeSet::from_iter(text.lines()));
    let differing = given_lines.symmetric_difference(&stored_lines);
    let settings = BTreeSet::from_iter(differing.filter_map(|line| line.split_whitespace().next()));
    if settings.is_empty() {
        return Ok(());
    }
    Err(format!(
        "the nightly backup uses the profile {name} in {}, which differs from yours in {}; to change it for all of this \
         node's backups, remove the section [profile {name}] from that file, and repeat this command; to add a destination, \
         give your profile another name",
        quoted(path),
        Vec::from_iter(settings).join(", "),
        name = stored.name
    ))
}

fn why_unreadable(file: &Path, user: User, is_sandboxed: bool) -> Option<&'static str> {
    let is_hidden = |path: &Path| drop_in::check_path(path).is_err() || drop_in::is_temporary(path);
    if file.is_relative() {
        Some("the path is relative")
    } else if is_sandboxed && (is_hidden(file) || is_hidden(&resolve(file))) {
        Some("the service's sandbox hides home and temporary directories, and the path must not contain `..`")
    } else if user.can_read(file) == Some(false) {
        Some("it is missing, or the node's user has no permission")
    } else {
        None
    }
}

/// Whether an earlier setup could have given a key this name.
fn is_backup_name(name: &str) -> bool {
    match name.split_once('-') {
        Some((stem, number)) => stem == KEY_NAME && number.parse::<u32>().is_ok(),
        None => name == KEY_NAME,
    }
}
