//! A device's offline state. Its copy of the notebook and its outbox are in `sled`. Attachments are separate files, because
//! `sled` rewrites a large value whenever a neighbouring key changes.

use std::fs::{self, DirBuilder, File};
use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sled::{Batch, IVec};

use crate::Result;
use crate::crypto::{Id, Key};
use crate::notes::Notes;

const LOCK_RETRY_DELAY: Duration = Duration::from_millis(20);
/// The number of retries after which the user is told why the command is waiting.
const LOCK_QUIET_RETRIES: u64 = 100;

#[derive(Serialize, Deserialize)]
pub(crate) struct Account {
    pub(crate) bucket: String,
    pub(crate) key: Key,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) notes: Notes,
    /// The checkpoints that `notes` already includes, so that they are not downloaded again.
    pub(crate) checkpoints: Vec<Id>,
}

/// A request in the outbox. Each is safe to repeat.
#[derive(Serialize, Deserialize)]
pub(crate) enum Task {
    Upload(Id),
    Append(Id, Notes),
    Delete(Id),
}

/// The open database. Only one process can have it open, so do not hold it while waiting for a poll or an editor.
pub(crate) struct Device {
    database: sled::Db,
    attachments: PathBuf,
}

impl Device {
    /// Opens a device that has a notebook.
    pub(crate) fn open(directory: &Path) -> Result<Device> {
        let device = directory.join("sled").exists().then(|| Device::lock(directory));
        match device.transpose()? {
            Some(device) if device.database.contains_key("account")? => Ok(device),
            _ => Err(format!("{directory:?} has no notebook; run `notebook init` or `notebook join`").into()),
        }
    }

    /// Opens a device that has no notebook yet.
    pub(crate) fn create(directory: &Path) -> Result<Device> {
        for name in ["sled", "attachments"] {
            // These directories contain the key and the plaintext.
            let created = DirBuilder::new().recursive(true).mode(0o700).create(directory.join(name));
            created.map_err(|error| format!("cannot create {directory:?}: {error}"))?;
        }
        let device = Device::lock(directory)?;
        if device.database.contains_key("account")? {
            return Err(format!("{directory:?} already has a notebook; choose another directory with --device").into());
        }
        Ok(device)
    }

    fn lock(directory: &Path) -> Result<Device> {
        let attachments = directory.join("attachments");
        let mut retries = 0;
        let database = loop {
            match sled::open(directory.join("sled")) {
                // sled has no error kind for this.
                Err(error) if error.to_string().contains("could not acquire lock") => retries += 1,
                result => break result?,
            }
            if retries == LOCK_QUIET_RETRIES {
                eprintln!("waiting for another command that is using {directory:?}");
            }
            std::thread::sleep(LOCK_RETRY_DELAY);
        };
        Ok(Device { database, attachments })
    }

    pub(crate) fn account(&self) -> Result<Account> {
        let bytes = self.database.get("account")?.ok_or("the device has no notebook")?;
        Ok(postcard::from_bytes(&bytes)?)
    }

    pub(crate) fn set_account(&self, account: &Account) -> Result<()> {
        self.database.insert("account", postcard::to_vec(account)?)?;
        Ok(self.database.flush().map(drop)?)
    }

    pub(crate) fn state(&self) -> Result<State> {
        let state = self.database.get("state")?.map(|bytes| postcard::from_bytes(&bytes));
        Ok(state.transpose()?.unwrap_or_default())
    }

    /// Saves the state and queues the tasks in one atomic batch, so that a crash cannot leave an edit that is never sent.
    pub(crate) fn save(&self, state: &State, tasks: &[Task]) -> Result<()> {
        let before = self.state()?;
        let mut batch = Batch::default();
        batch.insert("state", postcard::to_vec(state)?);
        for task in tasks {
            let position = format!("outbox/{:020}", self.database.generate_id()?);
            batch.insert(position.as_str(), postcard::to_vec(task)?);
        }
        self.database.apply_batch(batch)?;
        self.database.flush()?;
        for id in before.notes.attachments_removed_by(&state.notes) {
            // The file exists only if this device attached or extracted it.
            let _ = fs::remove_file(self.attachments.join(id.to_string()));
        }
        Ok(())
    }

    /// Applies a local operation and queues it.
    pub(crate) fn record(&self, operation: Notes, attachment: Option<Id>) -> Result<()> {
        let mut state = self.state()?;
        // An object is uploaded before the operation that refers to it, and deleted after the one that removes it.
        let mut tasks = Vec::from_iter(attachment.map(Task::Upload));
        tasks.push(Task::Append(Id::random()?, operation.clone()));
        tasks.extend(state.notes.attachments_removed_by(&operation).map(Task::Delete));
        state.notes.merge(operation);
        self.save(&state, &tasks)
    }

    /// The oldest task in the outbox, and its position.
    pub(crate) fn next_task(&self) -> Result<Option<(IVec, Task)>> {
        match self.database.scan_prefix("outbox/").next().transpose()? {
            Some((position, task)) => Ok(Some((position, postcard::from_bytes(&task)?))),
            None => Ok(None),
        }
    }

    pub(crate) fn finish_task(&self, position: IVec) -> Result<()> {
        self.database.remove(position)?;
        Ok(self.database.flush().map(drop)?)
    }

    pub(crate) fn attachment(&self, id: Id) -> Result<Option<Vec<u8>>> {
        let path = self.attachments.join(id.to_string());
        Ok(fs::exists(&path)?.then(|| fs::read(path)).transpose()?)
    }

    /// Writes the file under a temporary name first, so that a crash cannot leave half an attachment.
    pub(crate) fn store_attachment(&self, id: Id, bytes: &[u8]) -> Result<()> {
        let temporary = self.attachments.join("incomplete");
        let mut file = File::create(&temporary)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(temporary, self.attachments.join(id.to_string()))?;
        Ok(File::open(&self.attachments)?.sync_all()?)
    }
}
