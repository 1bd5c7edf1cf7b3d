//! Determines the commit that the `trellis` binary is built from.
//!
//! This is a macro rather than a build script, because a build script that reruns after each commit would recompile
//! `trellis-node` and all its dependents. With a macro, a new commit recompiles only `main.rs`.
//!
//! This crate is internal: its interface can change in any release.
//!
//! The result is the commit that is checked out, without regard to uncommitted changes.

mod repository;

use std::path::Path;

use proc_macro::TokenStream;

/// `git archive` replaces this with the hash of the commit (see `.gitattributes`).
const ARCHIVED_COMMIT: &str = "$Format:%H$";

/// Expands to the hash of the workspace's commit, as an `Option<&str>`. It is `None` if the source is neither a Git
/// checkout nor an archive that Git created. The calling package must be directly below the root of the workspace.
#[proc_macro]
pub fn commit(_: TokenStream) -> TokenStream {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default();
    let head = repository::head(&Path::new(&package).join(".."), ARCHIVED_COMMIT);
    // Cargo recompiles the caller when an included file changes. Unused constants are not part of the binary.
    let files = head.files.iter().filter_map(|file| file.to_str());
    let includes: String = files.map(|file| format!("const _: &[u8] = include_bytes!({file:?});")).collect();
    let expansion = format!("{{ {includes} {:?} }}", head.commit);
    expansion.parse().expect("the expansion is valid Rust")
}
