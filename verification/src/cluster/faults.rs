//! Faults other than killing and pausing processes: network faults, full disks, clock skew, stale copies and
//! replacement.

use std::io;
use std::path::{Path, PathBuf};

use super::copies::{ReplicaComparison, compare};
use super::disks::{copy_directory, with_suffix};
use super::links::{Flow, ProxyStats};
use super::member::Member;
use super::{Cluster, ClusterError, command, configuration, health_of, io_error};

/// The environment variable that sets the clock skew of a test build.
pub const CLOCK_SKEW_VARIABLE: &str = "TRELLIS_CLOCK_SKEW_MS";
/// Suffixes of data directories: an earlier copy, and the current data while that copy is in use.
const COPY_SUFFIX: &str = ".earlier";
const SET_ASIDE_SUFFIX: &str = ".set-aside";

/// Whether a binary contains this string, such as the name of a variable that only test builds support.
pub fn binary_contains(binary: &Path, variable: &str) -> io::Result<bool> {
    let content = std::fs::read(binary)?;
    Ok(content.windows(variable.len()).any(|window| window == variable.as_bytes()))
}

/// Whether all of these binaries contain the string.
pub fn all_binaries_contain<'a>(binaries: impl IntoIterator<Item = &'a Path>, variable: &str) -> io::Result<bool> {
    let results = binaries.into_iter().map(|binary| binary_contains(binary, variable));
    results.collect::<io::Result<Vec<bool>>>().map(|results| !results.contains(&false))
}

impl Cluster {
    /// Sets the delivery of bytes from one node to another. Has no effect without proxies.
    pub fn set_flow(&self, from: usize, to: usize, flow: Flow) {
        if let Some(links) = &self.links {
            links.set(from, to, flow);
        }
    }

    /// Restores normal delivery on all connections.
    pub fn open_links(&self) {
        let all = || 0..self.len();
        all().for_each(|from| all().for_each(|to| self.set_flow(from, to, Flow::Open)));
    }

    /// Resets every connection between a node and its peers.
    pub fn reset_links(&self, member: usize) {
        if let Some(links) = &self.links {
            links.reset(member);
        }
    }

    /// The counters of the proxies.
    pub fn proxy_stats(&self) -> ProxyStats {
        self.links.as_ref().map(super::Links::proxy_stats).unwrap_or_default()
    }

    /// Fills a node's small disk until at most `free_bytes` remain.
    pub fn fill_disk(&self, member: usize, free_bytes: u64) -> Result<(), ClusterError> {
        let fill = |disk: &super::SmallDisk| disk.fill(free_bytes);
        self.disks.get(member).map_or(Ok(()), fill).map_err(io_error("filling a disk"))
    }

    /// Undoes [`Cluster::fill_disk`].
    pub fn empty_disk(&self, member: usize) -> Result<(), ClusterError> {
        let disk = self.disks.get(member);
        disk.map_or(Ok(()), super::SmallDisk::empty).map_err(io_error("emptying a disk"))
    }

    /// Sets the clock skew of a test build from its next start. A negative value puts the clock behind.
    pub fn set_clock(&mut self, member: usize, ahead_ms: i64) {
        let mut environment = self.launch.harness.environment.clone();
        environment.push((CLOCK_SKEW_VARIABLE.to_owned(), ahead_ms.to_string()));
        self.members[member].set_environment(environment);
    }

    /// The data directory of a server.
    pub fn data_directory(&self, member: usize) -> Result<PathBuf, ClusterError> {
        let to_error = io_error("reading a configuration");
        let config = std::fs::read_to_string(self.launch.config(member)).map_err(to_error)?;
        let directory =
            configuration::data_directory(&config).ok_or_else(|| to_error(io::ErrorKind::NotFound.into()))?;
        Ok(self.launch.directory.join(directory))
    }

    /// Saves a copy of the data directory of a stopped server. Returns whether there was enough space.
    pub fn save_copy(&self, member: usize) -> Result<bool, ClusterError> {
        let directory = self.data_directory(member)?;
        let copy = with_suffix(&directory, COPY_SUFFIX);
        let copied = remove(&copy).and_then(|()| copy_directory(&directory, &copy));
        let result = match copied {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => remove(&copy).map(|()| false),
            copied => copied.map(|()| true),
        };
        result.map_err(io_error("copying a data directory"))
    }

    /// Swaps the saved copy in for the data directory of a stopped server.
    pub fn swap_in_copy(&self, member: usize) -> Result<(), ClusterError> {
        let directory = self.data_directory(member)?;
        let renamed = std::fs::rename(&directory, with_suffix(&directory, SET_ASIDE_SUFFIX));
        renamed
            .and_then(|()| std::fs::rename(with_suffix(&directory, COPY_SUFFIX), &directory))
            .map_err(io_error("swapping a data directory"))
    }

    /// Restores the real data directory of a stopped server, and deletes the copy.
    pub fn restore_data(&self, member: usize) -> Result<(), ClusterError> {
        let directory = self.data_directory(member)?;
        let restored =
            remove(&directory).and_then(|()| std::fs::rename(with_suffix(&directory, SET_ASIDE_SUFFIX), &directory));
        restored.map_err(io_error("swapping a data directory back"))
    }

    /// Kills a server permanently, and starts a node with a new identity and an empty directory at its address. The old
    /// data directory is kept.
    pub async fn replace(&mut self, member: usize) -> Result<Replaced, ClusterError> {
        self.kill(member).await?;
        let old = self.data_directory(member)?;
        let config = self.launch.config(member);
        self.replacements[member] += 1;
        let new = with_suffix(
            &self.launch.directory.join(self.members[member].name()),
            &format!("-{}", self.replacements[member]),
        );
        let to_error = io_error("changing a configuration");
        let text = std::fs::read_to_string(&config).map_err(to_error)?;
        let address = configuration::peer_address(&text).ok_or_else(|| to_error(io::ErrorKind::NotFound.into()))?;
        let replaced = Replaced {
            address: address.to_owned(),
            old_id: self.node_id(&old)?,
            new_id: self.run_trellis(&["node", "init", "--data"], &new)?,
            old,
        };
        let text = configuration::with_data_directory(&text, &new.to_string_lossy());
        std::fs::write(&config, text).map_err(to_error)?;
        self.restart_process(member)?;
        Ok(replaced)
    }

    fn node_id(&self, directory: &Path) -> Result<String, ClusterError> {
        self.run_trellis(&["node", "id", "--data"], directory)
    }

    /// Runs `trellis` with a data directory as its last argument, and returns its output.
    fn run_trellis(&self, arguments: &[&str], directory: &Path) -> Result<String, ClusterError> {
        command::run_on_path(&self.launch.binary, arguments, directory)
            .map_err(io_error("running trellis on a data directory"))
    }
}

/// A node that was lost permanently, and its replacement.
#[derive(Clone, Debug)]
pub struct Replaced {
    /// The ID of the old node.
    pub old_id: String,
    /// The data directory of the old node.
    pub old: PathBuf,
    /// The ID of the new node.
    pub new_id: String,
    /// The peer address, which is the same for both.
    pub address: String,
}

fn remove(directory: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// A replaced node that has been started again while the cluster runs. Dropping it kills its process.
#[derive(Debug)]
pub struct DepartedNode {
    member: Member,
    config: PathBuf,
}

impl DepartedNode {
    /// Its configuration file, with which it can be queried.
    pub fn config(&self) -> &Path {
        &self.config
    }

    /// Whether it reports that it is serving, and the body of its `/health` response.
    pub async fn health(&self) -> Option<(bool, String)> {
        health_of(&self.member).await
    }

    /// Its log.
    pub fn log(&self) -> String {
        self.member.read_log()
    }

    /// Sends SIGKILL, and waits for the process to exit.
    pub async fn kill(&mut self) -> Result<(), ClusterError> {
        self.member.kill().await
    }
}

impl Cluster {
    /// Starts a replaced node with its last data directory, or with an older copy of it.
    pub fn start_departed(&self, departed: &Replaced, with_older_copy: bool) -> Result<DepartedNode, ClusterError> {
        let to_error = io_error("starting a departed node");
        let directory = if with_older_copy { with_suffix(&departed.old, COPY_SUFFIX) } else { departed.old.clone() };
        let text = std::fs::read_to_string(self.launch.config(0)).map_err(to_error)?;
        let port = super::launch::free_ports(2)?;
        let text = configuration::with_data_directory(&text, &directory.to_string_lossy());
        let text = configuration::listening_at(&text, port);
        let config = self.launch.directory.join("departed.toml");
        std::fs::write(&config, text).map_err(to_error)?;
        let mut member = self.launch.departed_node(&config, port);
        member.start()?;
        if let Some(links) = &self.links {
            links.set_departed_process(member.process_id());
        }
        Ok(DepartedNode { member, config })
    }

    /// Compares the stored data of all nodes, from a snapshot taken while all are paused.
    pub async fn compare_copies(&self) -> Result<ReplicaComparison, ClusterError> {
        let to_error = io_error("comparing data directories");
        let temporary = tempfile::tempdir_in(&self.launch.directory).map_err(to_error)?;
        for member in 0..self.len() {
            self.pause(member)?;
        }
        let copies = self.copy_data_directories(temporary.path());
        for member in 0..self.len() {
            self.resume(member)?;
        }
        let copies = copies?;
        let copies: Vec<&Path> = copies.iter().map(PathBuf::as_path).collect();
        compare(&copies).await.map_err(to_error)
    }

    fn copy_data_directories(&self, temporary: &Path) -> Result<Vec<PathBuf>, ClusterError> {
        let copy = |member| {
            let to = temporary.join(format!("copy-{member}"));
            copy_directory(&self.data_directory(member)?, &to).map_err(io_error("copying a data directory"))?;
            Ok(to)
        };
        (0..self.len()).map(copy).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn feature_is_usable_only_if_every_binary_has_it() {
        let temporary = tempfile::tempdir().unwrap();
        let [skewed, plain] = [("skewed", CLOCK_SKEW_VARIABLE), ("plain", "")].map(|(name, content)| {
            let path = temporary.path().join(name);
            std::fs::write(&path, format!("a binary {content} and more")).unwrap();
            path
        });
        let all_support_skew =
            |binaries: &[&Path]| all_binaries_contain(binaries.iter().copied(), CLOCK_SKEW_VARIABLE).unwrap();
        assert!(all_support_skew(&[&skewed]) && all_support_skew(&[&skewed, &skewed]));
        assert!(!all_support_skew(&[&skewed, &plain]) && !all_support_skew(&[&plain, &skewed]));
    }
}
