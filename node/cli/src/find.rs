//! `trellis find`.

use std::io::{self, BufWriter, Write};
use std::num::NonZeroUsize;

use clap::Args;
use trellis_admin::{SearchMatch, SearchRequest, routes};
use trellis_s3api::query::{Filter, InvalidQuery};

use super::CliResult;
use super::bucket::path_segment;
use super::terminal::admin::AdminArgs;
use super::terminal::output::{bytes, utc_time};

/// Find objects by tags, user metadata, content type, size and modification time.
///
/// The command prints the matching keys in order, one per line. It sees every write that was acknowledged before it started,
/// and searches the current versions of a versioned bucket. With --json, it prints one JSON object per line.
///
/// A query compares fields with values, using =, !=, <, <=, > and >=, and combines comparisons with AND, OR and parentheses.
/// The fields are `key`, `size`, `Last-Modified`, `Content-Type`, `x-amz-meta-NAME` and `tags.NAME`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis find photos 'tags.project = \"moon\"'
  trellis find photos/2026/ 'Content-Type = \"image/png\" AND size > 65536' --long
  trellis find logs 'Last-Modified < \"2026-01-01\"' --json

Exit codes:
  0  the search finished, with or without matches
  1  the search failed, so the output may be incomplete
  2  invalid command line or query")]
pub(super) struct Find {
    /// The bucket, optionally followed by a slash and a key prefix.
    #[arg(value_name = "BUCKET[/PREFIX]")]
    target: String,
    /// The query. Enclose it in single quotes, so that the shell does not interpret it.
    #[arg(value_parser = parse_query)]
    query: Filter,
    /// Stop after this many objects.
    #[arg(long, value_name = "N")]
    limit: Option<NonZeroUsize>,
    /// Also print the modification time and the size.
    #[arg(long, short, conflicts_with = "json")]
    long: bool,
    /// Print each key unchanged and follow it with a NUL byte, for `xargs -0`.
    ///
    /// Without this option, a key that has control characters or starts with a double quote is printed as a JSON string.
    #[arg(long, conflicts_with_all = ["json", "long"])]
    print0: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

impl Find {
    pub(super) fn run(self) -> CliResult {
        let target = self.target.strip_prefix("s3://").unwrap_or(&self.target);
        let (bucket, prefix) = target.split_once('/').unwrap_or((target, ""));
        let route = routes::SearchBucket { bucket: path_segment(bucket)? };
        let mut request = SearchRequest {
            query: self.query.as_str().to_owned(),
            prefix: prefix.to_owned(),
            limit: self.limit.map(NonZeroUsize::get),
            cursor: None,
        };
        self.admin.with_node(async |mut node| {
            loop {
                let page = node.call(route, &request).await?;
                match self.print(&page.objects) {
                    Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
                    printed => printed?,
                }
                request.limit = request.limit.map(|limit| limit.saturating_sub(page.objects.len()));
                request.cursor = page.cursor;
                if request.cursor.is_none() || request.limit == Some(0) {
                    return Ok(());
                }
            }
        })
    }

    fn print(&self, objects: &[SearchMatch]) -> io::Result<()> {
        let mut out = BufWriter::new(io::stdout().lock());
        for object in objects {
            if self.admin.is_json() {
                writeln!(out, "{}", serde_json::to_string(object)?)?;
            } else if self.print0 && object.key.contains('\0') {
                let message = format!("the key {:?} contains a NUL byte; use --json instead of --print0", object.key);
                return Err(io::Error::other(message));
            } else if self.print0 {
                write!(out, "{}\0", object.key)?;
            } else if self.long {
                let modified = utc_time(object.modified_ms);
                let size = bytes(object.size);
                writeln!(out, "{modified}  {size:>10}  {}", printable(&object.key))?;
            } else {
                writeln!(out, "{}", printable(&object.key))?;
            }
        }
        out.flush()
    }
}

/// Parses a query. The error shows it with a caret under the position.
fn parse_query(text: &str) -> Result<Filter, String> {
    Filter::parse(text).map_err(|InvalidQuery { position, problem }| {
        let line = text.replace(char::is_control, " ");
        format!("{problem} (at character {position})\n\n  {line}\n  {:>position$}", "^")
    })
}

/// A key that cannot be mistaken for several lines or for terminal commands.
fn printable(key: &str) -> String {
    if !key.starts_with('"') && !key.contains(char::is_control) {
        return key.to_owned();
    }
    // JSON does not require DEL and the C1 controls to be escaped.
    let escape = |character: char| {
        if character.is_control() { format!("\\u{:04x}", u32::from(character)) } else { character.to_string() }
    };
    serde_json::Value::from(key).to_string().chars().map(escape).collect()
}
