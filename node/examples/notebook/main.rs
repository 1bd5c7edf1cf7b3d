//! A notebook that several devices share, encrypted end to end. `docs/use/k2v-applications.md` explains the design.
//!
//! Read `notes` (the data model) and `sync` (the protocol) first. They use `device` for local storage and `server` for
//! K2V and S3, which in turn uses `crypto` and `client`. This file is the command line.
//!
//! A real application should lift these limits:
//!
//! - The notebook is held in memory, and is rewritten for each edit.
//! - A text has up to 128 KiB, and an attachment 32 MiB.
//! - Each edit leaves a 16-byte ID, and an interrupted compaction can leave an object.
//! - The notebook's key cannot be rotated, so only revoking the access key locks a device out.
//! - A device's directory is unencrypted, and can lose data in a power failure. `join` again to recover what was
//!   synced.

#![expect(clippy::print_stderr, reason = "a command-line application")]

mod client;
mod crypto;
mod device;
mod notes;
mod server;
mod sync;

use std::fs::File;
use std::io::{IsTerminal, Read, Write, stdin, stdout};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};

use crate::crypto::{Id, Key};
use crate::device::{Account, Device};
use crate::notes::{Content, Notes, Part};
use crate::server::Server;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Limits that keep an operation, and its retries, within one K2V item. A rejected operation would block the outbox.
const TITLE_MAX_BYTES: usize = 200;
const TEXT_MAX_BYTES: u64 = 128 << 10;
/// An attachment is encrypted in memory.
const ATTACHMENT_MAX_BYTES: u64 = 32 << 20;
/// The length of the log at which `sync` compacts it.
const COMPACT_AT_ENTRIES: usize = 100;
const WATCH_RETRY_DELAY: Duration = Duration::from_secs(5);

/// A notebook that several devices share, encrypted end to end. Edits are local until you run `sync`.
#[derive(Parser)]
#[command(
    term_width = 0,
    name = "notebook",
    after_help = "Commands that use the server need these environment variables: AWS_ACCESS_KEY_ID, \
                  AWS_SECRET_ACCESS_KEY,\nAWS_REGION, AWS_ENDPOINT_URL (S3) and K2V_ENDPOINT_URL. AWS_CA_BUNDLE is optional."
)]
struct Arguments {
    /// The directory with this device's copy of the notebook
    #[arg(short, long, global = true, env = "NOTEBOOK_DEVICE", default_value = ".notebook")]
    device: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Create a notebook in a bucket, and the bucket if it does not exist
    Init { bucket: String },
    /// Print the notebook's secret key, for `join` on another device
    Key,
    /// Add this device to a notebook. The key is read from standard input
    Join { bucket: String },
    /// List the notes
    List,
    /// Print a note
    Show { title: String },
    /// Create a note or replace its text
    Write {
        title: String,
        /// The text [default: standard input]
        text: Option<String>,
        /// Replace all conflicting versions
        #[arg(long)]
        resolve: bool,
    },
    /// Attach a file to a note
    Attach { title: String, file: PathBuf },
    /// Write an attachment to standard output, and keep it for offline use
    Extract {
        title: String,
        name: String,
        /// Which of several attachments with this name, in the order of `show`
        #[arg(long, default_value_t = 1)]
        number: usize,
    },
    /// Delete a note and its attachments
    Delete { title: String },
    /// Send this device's changes and receive those of other devices
    Sync,
    /// Sync, then receive the changes of other devices as they happen
    Watch,
    /// Sync, then replace the log with a checkpoint
    Compact,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Arguments { device, command } = Arguments::parse();
    if let Err(error) = run(&device, command).await {
        eprintln!("error: {}", describe(&*error));
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

async fn run(directory: &Path, command: Command) -> Result<()> {
    let open = || Device::open(directory);
    match command {
        Command::Init { bucket } => init(directory, bucket).await,
        Command::Key => print(&format!("{}\n", open()?.account()?.key.export())),
        Command::Join { bucket } => join(directory, bucket).await,
        Command::List => list(&open()?.state()?.notes),
        Command::Show { title } => show(&open()?.state()?.notes, &title),
        Command::Write { title, text, resolve } => write(directory, title, text, resolve),
        Command::Attach { title, file } => attach(&open()?, title, &file),
        Command::Extract { title, name, number } => extract(&open()?, &title, &name, number).await,
        Command::Delete { title } => delete(&open()?, &title),
        Command::Sync => synchronise(&open()?, COMPACT_AT_ENTRIES).await,
        Command::Compact => synchronise(&open()?, 0).await,
        Command::Watch => watch(directory).await,
    }
}

async fn init(directory: &Path, bucket: String) -> Result<()> {
    let device = Device::create(directory)?;
    let key = Key::random()?;
    let account = Account { bucket, key };
    let server = Server::new(&account)?;
    server.create_bucket_if_missing().await?;
    server.publish_checkpoint(&Notes::default(), None).await?;
    device.set_account(&account)?;
    print("Created a notebook. Keep a copy of `notebook key`: the notes cannot be recovered without it.\n")
}

async fn join(directory: &Path, bucket: String) -> Result<()> {
    let device = Device::create(directory)?;
    let mut line = String::new();
    if stdin().is_terminal() {
        eprint!("Notebook key: ");
    }
    stdin().read_line(&mut line)?;
    let key = Key::parse(&line)?;
    let account = Account { bucket, key };
    // Reject a wrong key before it is saved.
    Server::new(&account)?.checkpoints().await?;
    device.set_account(&account)?;
    synchronise(&device, COMPACT_AT_ENTRIES).await
}

fn list(notes: &Notes) -> Result<()> {
    for title in notes.titles() {
        match notes.texts(title).len() {
            0 | 1 => print(&format!("{title}\n"))?,
            versions => print(&format!("{title} ({versions} conflicting versions)\n"))?,
        }
    }
    Ok(())
}

fn show(notes: &Notes, title: &str) -> Result<()> {
    let parts = existing_parts(notes, title)?;
    let texts = notes.texts(title);
    for (number, (_, text)) in (1..).zip(&texts) {
        if texts.len() > 1 {
            print(&format!("--- version {number} of {} ---\n", texts.len()))?;
        }
        print(&format!("{}\n", text.strip_suffix('\n').unwrap_or(text)))?;
    }
    for id in parts {
        if let Content::Attachment { name, bytes } = &notes.parts[&id].content {
            print(&format!("[attachment {name:?}, {bytes} bytes]\n"))?;
        }
    }
    Ok(())
}

fn write(directory: &Path, title: String, text: Option<String>, resolve: bool) -> Result<()> {
    // The versions to replace are determined before the user types, so that a version that `watch` receives in the
    // meantime is not replaced.
    let notes = Device::open(directory)?.state()?.notes;
    let replaced = Vec::from_iter(notes.texts(&title).into_iter().map(|(id, _)| id));
    if replaced.len() > 1 && !resolve {
        return Err(format!("{title:?} has conflicting versions; `show` them, then `write --resolve`").into());
    }
    let bytes = match text {
        Some(text) => read_at_most(text.as_bytes(), TEXT_MAX_BYTES)?,
        None => read_at_most(stdin(), TEXT_MAX_BYTES)?,
    };
    let text = String::from_utf8(bytes).map_err(|_| "the text is not UTF-8; use `attach` for other files")?;
    let added = new_part(title, Content::Text(text))?;
    Device::open(directory)?.record(Notes::operation(replaced, Some(added)), None)
}

fn attach(device: &Device, title: String, path: &Path) -> Result<()> {
    let read = || read_at_most(File::open(path)?, ATTACHMENT_MAX_BYTES);
    let data = read().map_err(|error| format!("cannot attach {path:?}: {error}"))?;
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let replaced = device.state()?.notes.attachments(&title, &name);
    let bytes = data.len();
    let (id, part) = new_part(title, Content::Attachment { name, bytes })?;
    device.store_attachment(id, &data)?;
    device.record(Notes::operation(replaced, Some((id, part))), Some(id))
}

async fn extract(device: &Device, title: &str, name: &str, number: usize) -> Result<()> {
    let ids = device.state()?.notes.attachments(title, name);
    let id = ids.get(number.wrapping_sub(1));
    let id = *id.ok_or(format!("{title:?} has no such attachment; `show` lists its attachments"))?;
    if let Some(bytes) = device.attachment(id)? {
        return Ok(stdout().write_all(&bytes)?);
    }
    let bytes = Server::new(&device.account()?)?.get_object(id).await?;
    let bytes = bytes.ok_or("another device has deleted this attachment; run `notebook sync`")?;
    device.store_attachment(id, &bytes)?;
    Ok(stdout().write_all(&bytes)?)
}

fn delete(device: &Device, title: &str) -> Result<()> {
    let parts = existing_parts(&device.state()?.notes, title)?;
    device.record(Notes::operation(parts, None), None)
}

/// Sends and receives all changes, and compacts a log of at least `compact_at` entries.
async fn synchronise(device: &Device, compact_at: usize) -> Result<()> {
    let server = Server::new(&device.account()?)?;
    let sent = sync::push(device, &server).await?;
    let pulled = sync::pull(device, &server, server.log().await?).await?;
    let changed = pulled.titles.len();
    let entries = pulled.log.len();
    print(&format!("Operations sent: {sent}. Notes changed: {changed}. Log entries: {entries}.\n"))?;
    if entries >= compact_at {
        sync::compact(device, &server, &pulled).await?;
        print("Replaced the log with a checkpoint.\n")?;
    }
    Ok(())
}

async fn watch(directory: &Path) -> Result<()> {
    let server = Server::new(&Device::open(directory)?.account()?)?;
    synchronise(&Device::open(directory)?, COMPACT_AT_ENTRIES).await?;
    let mut marker = None;
    loop {
        // The marker tells the server which changes this device has seen. An error discards the marker, because the
        // server may have rejected it. The next poll then reads the whole log.
        let is_first = marker.is_none();
        let receive = async {
            let (log, next) = server.poll(marker.take()).await?;
            Result::Ok((sync::pull(&Device::open(directory)?, &server, log).await?, next))
        };
        match receive.await {
            Ok((pulled, next)) => {
                marker = Some(next);
                for title in pulled.titles {
                    print(&format!("changed: {title}\n"))?;
                }
                if is_first {
                    print("Waiting for changes.\n")?;
                }
            }
            Err(error) => {
                eprintln!("{}; retrying in {WATCH_RETRY_DELAY:?}", describe(&*error));
                tokio::time::sleep(WATCH_RETRY_DELAY).await;
            }
        }
    }
}

/// The IDs of a note's parts, or an error if there is no such note.
fn existing_parts(notes: &Notes, title: &str) -> Result<Vec<Id>> {
    let ids = Vec::from_iter(notes.note(title).map(|(id, _)| id));
    if ids.is_empty() {
        return Err(format!("there is no note {title:?}; `notebook list` shows the titles").into());
    }
    Ok(ids)
}

fn new_part(title: String, content: Content) -> Result<(Id, Part)> {
    if title.is_empty() || title.len() > TITLE_MAX_BYTES || title.contains(char::is_control) {
        return Err(format!("a title must be one line of 1 to {TITLE_MAX_BYTES} bytes").into());
    }
    Ok((Id::random()?, Part { title, content }))
}

fn read_at_most(input: impl Read, max_bytes: u64) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if input.take(max_bytes + 1).read_to_end(&mut bytes)? as u64 > max_bytes {
        return Err(format!("the input exceeds the limit of {} KiB; split it", max_bytes >> 10).into());
    }
    Ok(bytes)
}

/// Unlike `print!`, this does not panic when standard output is a closed pipe.
fn print(text: &str) -> Result<()> {
    Ok(stdout().write_all(text.as_bytes())?)
}

/// An error and its causes.
fn describe(error: &dyn std::error::Error) -> String {
    match error.source() {
        Some(cause) => format!("{error}: {}", describe(cause)),
        None => error.to_string(),
    }
}
