//! Fuzz targets for every parser of external or stored data.
//!
//! A [`Target`] accepts any bytes, and panics if its parser panics or violates a property, such as that a value
//! survives a round trip. The inputs are the files in `verification/fuzz/corpus`, valid messages that are generated at
//! run time so that they stay current, and [mutations](mutate) of both.
//!
//! `tests/checks/fuzz.rs` runs a bounded number of inputs with a fixed seed, `trellis-fuzz` runs any number, and
//! `verification/fuzz` provides coverage-guided runs with `cargo fuzz`.
//!
//! For a new parser, write a function that takes `&[u8]` and panics on a violation. Add it to [`TARGETS`], and add a
//! directory of inputs to the corpus.

mod http;
pub mod mutate;
mod readers;
mod samples;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use trellis_identity::testing::fuzzing as identity;

/// A parser, or several parsers of the same kind of input.
#[derive(Clone, Copy)]
pub struct Target {
    /// Its name, which is also that of its directory in the corpus.
    pub name: &'static str,
    /// Runs one input, and panics if the parser misbehaves.
    pub feed: fn(&[u8]),
    /// Generates valid inputs.
    samples: fn() -> Vec<Vec<u8>>,
}

const fn target(name: &'static str, feed: fn(&[u8]), samples: fn() -> Vec<Vec<u8>>) -> Target {
    Target { name, feed, samples }
}

/// All fuzz targets.
///
/// The names select corpus directories and appear on command lines. `hellos` are peer handshakes, `questions` and
/// `answers` are requests and replies between nodes, `notes` are the small files of a data directory, `documents` are
/// XML bodies, `targets` and `heads` are the URIs and headers of HTTP requests, `orders` are requests to the admin API,
/// and `contacts` are entries of the address book.
pub const TARGETS: [Target; 27] = [
    target("hellos", trellis_node::fuzzing::handshakes, Vec::new),
    target("frames", trellis_node::fuzzing::frames, samples::frames),
    target("questions", trellis_node::fuzzing::peer_requests, samples::peer_requests),
    target("answers", trellis_node::fuzzing::peer_replies, samples::peer_replies),
    target("log", trellis_node::fuzzing::log, samples::log),
    target("notes", trellis_node::fuzzing::auxiliary_files, Vec::new),
    target("config", trellis_node::fuzzing::config, samples::configs),
    target("arguments", trellis_node::fuzzing::arguments, Vec::new),
    target("chunked", trellis_s3api::front::fuzzing::chunked, Vec::new),
    target("documents", trellis_s3api::front::fuzzing::documents, Vec::new),
    target("targets", trellis_s3api::front::fuzzing::targets, Vec::new),
    target("heads", trellis_s3api::front::fuzzing::heads, Vec::new),
    target("session-tokens", trellis_node::fuzzing::session_tokens, trellis_node::fuzzing::sample_tokens),
    target("sts-requests", trellis_node::fuzzing::sts_requests, Vec::new),
    target("requests", http::requests, Vec::new),
    target("connections", http::connections, Vec::new),
    target("rows", readers::rows, samples::rows),
    target("layouts", readers::layouts, samples::layouts),
    target("orders", readers::admin_requests, samples::admin_requests),
    target("contacts", readers::contacts, samples::contacts),
    target("web-tokens", identity::token, identity::token_samples),
    target("key-sets", identity::key_set, identity::key_set_samples),
    target("trust-policies", identity::trust_policy, identity::trust_policy_samples),
    target("traces", readers::traces, samples::traces),
    target("scenarios", readers::scenarios, samples::scenarios),
    target("histories", readers::histories, Vec::new),
    target("backups", trellis_mirror::backup::fuzz, Vec::new),
];

impl Target {
    /// The target with this name.
    pub fn find(name: &str) -> Option<Target> {
        TARGETS.into_iter().find(|target| target.name == name)
    }

    /// The initial inputs: the generated samples and the corpus files.
    pub fn seeds(&self) -> io::Result<Vec<Vec<u8>>> {
        let mut seeds = (self.samples)();
        for file in self.files()? {
            seeds.push(fs::read(file)?);
        }
        Ok(seeds)
    }

    /// The files of its corpus, in order.
    pub fn files(&self) -> io::Result<Vec<PathBuf>> {
        let entries = fs::read_dir(corpus().join(self.name))?;
        let mut files = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<PathBuf>>>()?;
        files.sort();
        Ok(files)
    }
}

/// The corpus, which has a subdirectory for each target.
pub fn corpus() -> PathBuf {
    repository().join("verification/fuzz/corpus")
}

fn repository() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}
