//! `trellis backup ls`.

use std::io::{self, BufWriter, ErrorKind, Write};

use clap::Args;
use trellis_mirror::backup::{Contents, ListedObject, Selector};

use super::repository::RepositoryArgs;
use super::restore::parse_selector;
use crate::CliResult;
use crate::mirror::block_on;
use crate::terminal::output::{bytes, note, utc_time};

/// List the objects in a snapshot, or in all snapshots, with their modification times and sizes.
///
/// The command reads only the catalogue, and not the objects' data. The exit code is 1 if no object has the prefix or the name,
/// or if a part of the catalogue is unreadable.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis backup ls /mnt/usb/trellis photos/2026/
  trellis backup ls /mnt/usb/trellis documents/taxes.pdf --key-file backup.key --all
  trellis backup ls /mnt/usb/trellis --name taxes --all")]
pub(crate) struct Ls {
    #[command(flatten)]
    repository: RepositoryArgs,
    /// List only this bucket, or only its objects with this prefix.
    #[arg(value_name = "BUCKET[/PREFIX]")]
    path: Option<String>,
    /// List only the objects whose key contains this text, in upper or lower case.
    #[arg(long, value_name = "TEXT")]
    name: Option<String>,
    /// List the last snapshot up to this time, instead of the newest one. Takes the same values as in `trellis backup restore`.
    #[arg(long, value_name = "TIME", value_parser = parse_selector)]
    at: Option<Selector>,
    /// List all snapshots, to find deleted and replaced objects. Each object appears once, with the latest snapshot that has it.
    #[arg(long, conflicts_with = "at")]
    all: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl Ls {
    pub(super) fn run(self) -> CliResult {
        block_on(Box::pin(self.list()))
    }

    async fn list(&self) -> CliResult {
        let path = self.path.as_deref();
        let scope = path.map(|path| path.split_once('/').unwrap_or((path, "")));
        let (bucket, prefix) = scope.unzip();
        let selector = (!self.all).then(|| self.at.clone().unwrap_or(Selector::Newest));
        let repository = self.repository.open().await?;
        let mut contents = repository.contents(selector.as_ref(), bucket, prefix.unwrap_or_default()).await?;
        self.print_notes(&contents);

        // A listing can be larger than the memory, so each object is printed as soon as it is read.
        let mut out = BufWriter::new(io::stdout());
        let name = self.name.as_deref().map(fold_case);
        let mut is_empty = true;
        let mut written = Ok(());
        while written.is_ok()
            && let Some(object) = contents.next_object().await?
        {
            if name.as_ref().is_some_and(|name| !fold_case(&object.key).contains(name)) {
                continue;
            }
            written = self.write_object(&mut out, &object, is_empty);
            is_empty = false;
        }
        let end = match (self.json, is_empty) {
            (true, true) => "[]\n",
            (true, false) => "\n]\n",
            (false, _) => "",
        };
        written = written.and_then(|()| out.write_all(end.as_bytes()));
        match written.and_then(|()| out.flush()) {
            // The reader has seen enough, as in `trellis backup ls | head`.
            Err(cause) if cause.kind() == ErrorKind::BrokenPipe => return Ok(()),
            written => written.map_err(|cause| format!("cannot print the listing: {cause}"))?,
        }

        if !contents.problems.is_empty() {
            let problems = contents.problems.join("; ");
            return Err(format!("the listing is incomplete: {problems}; run `trellis backup check`").into());
        }
        let place = path.map(|path| format!(" in {path:?}"));
        let part = self.name.as_ref().map(|name| format!(" whose key contains {name:?}"));
        let criteria: String = place.into_iter().chain(part).collect();
        match self.all {
            _ if !is_empty || criteria.is_empty() => Ok(()),
            true => Err(format!("no snapshot has an object{criteria}; check the spelling").into()),
            false => Err(format!("the snapshot has no object{criteria}; --all also finds deleted objects").into()),
        }
    }

    fn print_notes(&self, contents: &Contents) {
        contents.notes.iter().for_each(note);
        if let Some(snapshot) = contents.snapshots.first().filter(|_| !self.all) {
            note(format!("Using snapshot {} of {}.", snapshot.id, utc_time(snapshot.time_ms)));
            if snapshot.failures > 0 {
                note("The snapshot is incomplete. --all also lists the objects that only other snapshots have.");
            }
        }
    }

    fn write_object(&self, out: &mut impl Write, object: &ListedObject, is_first: bool) -> io::Result<()> {
        if self.json {
            out.write_all(if is_first { b"[\n" } else { b",\n" })?;
            return Ok(serde_json::to_writer(out, object)?);
        }
        if is_first {
            self.write_row(out, ["MODIFIED", "SIZE", "LAST SNAPSHOT", "OBJECT"])?;
        }
        let name = escape_controls(&format!("{}/{}", object.bucket, object.key));
        let snapshot = object.snapshot.to_string();
        self.write_row(out, [&utc_time(object.modified_ms), &bytes(object.size), &snapshot, &name])
    }

    fn write_row(&self, out: &mut impl Write, [modified, size, snapshot, name]: [&str; 4]) -> io::Result<()> {
        if self.all {
            writeln!(out, "{modified:20}  {size:>10}  {snapshot:17}  {name}")
        } else {
            writeln!(out, "{modified:20}  {size:>10}  {name}")
        }
    }
}

/// Unlike the conversion to lower case, this does not depend on a letter's place in its word.
fn fold_case(text: &str) -> String {
    text.to_uppercase()
}

/// Keeps a key from adding lines or controlling the terminal. Other characters stay, so that it can be pasted into --only.
fn escape_controls(name: &str) -> String {
    let mut escaped = String::with_capacity(name.len());
    for character in name.chars() {
        if character.is_control() { escaped.extend(character.escape_debug()) } else { escaped.push(character) }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_control_characters_are_escaped() {
        assert_eq!(escape_controls("Anna's \"caf\u{e9}\"\n\u{1b}[2J"), "Anna's \"caf\u{e9}\"\\n\\u{1b}[2J");
    }
}
