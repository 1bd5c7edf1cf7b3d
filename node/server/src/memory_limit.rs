//! Detects a memory limit of a container or service that is too low. The kernel enforces the limit with SIGKILL, so the
//! node can report it only in advance.

use std::fs::read_to_string;
use std::path::Path;

use procfs_core::{FromBufRead, ProcessCGroup, ProcessCGroups};

/// The memory that `docs/reference/memory.md` requires. It is decimal, so that a limit of 512 MB is accepted too.
const REQUIRED_BYTES: u64 = 512_000_000;

/// The warning for this process, if its limit is too low.
pub(crate) fn warning() -> Option<String> {
    warning_for(&read_to_string("/proc/self/cgroup").ok()?, Path::new("/sys/fs/cgroup"))
}

fn warning_for(memberships: &str, root: &Path) -> Option<String> {
    let cgroups = ProcessCGroups::from_buf_read(memberships.as_bytes()).ok()?;
    let limit = cgroups.0.iter().filter_map(|cgroup| limit_bytes(cgroup, root)).min()?;
    (limit < REQUIRED_BYTES).then(|| {
        format!(
            "the memory limit of this node's cgroup is {} MiB, so the kernel may kill the node under load. Raise it to \
             at least 512 MiB (`--memory` of a container, `MemoryMax=` of a service); see docs/reference/memory.md",
            limit >> 20
        )
    })
}

/// The lowest limit of a cgroup and of its ancestors. These include the root, which is where a container sees its own
/// cgroup.
fn limit_bytes(cgroup: &ProcessCGroup, root: &Path) -> Option<u64> {
    let controllers = cgroup.controllers.join(",");
    let file = match controllers.as_str() {
        "" => "memory.max",
        "memory" => "memory.limit_in_bytes",
        _ => return None,
    };
    let texts = Path::new(cgroup.pathname.strip_prefix('/')?)
        .ancestors()
        .filter_map(|cgroup| read_to_string(root.join(&controllers).join(cgroup).join(file)).ok());
    texts.filter_map(|text| text.trim().parse::<u64>().ok()).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn low_limit_of_a_cgroup_or_its_ancestor_is_reported() {
        for (memberships, file, limit, is_reported) in [
            ("0::/\n", "memory.max", "134217728\n", true),
            ("0::/\n", "memory.max", "536870912\n", false),
            ("0::/\n", "memory.max", "max\n", false),
            ("0::/a/b\n", "a/memory.max", "134217728\n", true),
            ("0::/a/b\n", "a/c/memory.max", "134217728\n", false),
            ("5:cpu:/\n4:memory:/docker/1\n0::/\n", "memory/memory.limit_in_bytes", "134217728\n", true),
        ] {
            let root = tempfile::tempdir().unwrap();
            let file = root.path().join(file);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(&file, limit).unwrap();
            let names_limit = warning_for(memberships, root.path()).map(|text| text.contains("is 128 MiB"));
            assert_eq!(names_limit, is_reported.then_some(true), "{file:?}: {limit}");
        }
    }
}
