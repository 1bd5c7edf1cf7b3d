//! Schedules the backup with a systemd timer.

use trellis_env::secret_file::{self, io_error};
use trellis_mirror::backup::Address;

use super::RECORD;
use super::unit::{self, DROP_IN_HEADER, Unit};
use crate::CliResult;
use crate::joining::drop_in;
use crate::joining::service::{User, create_parents, run};
use crate::terminal::output::{note, quoted};

/// The timer of a machine on which it can back up to the repository.
pub(super) struct Timer {
    unit: Unit,
    /// The text of the drop-in to write; `None` if the service already has the repository.
    drop_in: Option<String>,
    /// Whether the timer already prunes the repository.
    pub(super) is_scheduled: bool,
}

impl Timer {
    /// Returns `None` if no service could back up this node. A further destination gets the instance named `record`.
    pub(super) fn find(address: &Address, user: User, record: &str) -> Result<Option<Timer>, String> {
        let first = Unit::First;
        if !unit::is_managed()? {
            return Ok(None);
        } else if let Err(missing) = first.check_installed() {
            note(format!("warning: {missing}"));
            return Ok(None);
        } else if User::of_unit(&first.service())?.id != user.id {
            note(format!("warning: {} is not used, because the node runs as another user", first.service()));
            return Ok(None);
        }
        if let Some(unit) = Unit::find(address)? {
            return Ok(Some(Timer { is_scheduled: unit.state() != "disabled", drop_in: None, unit }));
        }
        let unit = match first.repository()? {
            None => first,
            Some(_) => Unit::Instance(record.to_owned()),
        };
        unit.check_installed()?;
        if User::of_unit(&unit.service())?.id != user.id {
            let service = unit.service();
            return Err(format!(
                "{service} runs as another user than the node; set User= with `sudo systemctl edit {service}`"
            ));
        }
        let path = unit.drop_in();
        if path.symlink_metadata().is_ok() {
            return Err(format!("{} does not name this repository, and is not replaced; rename it", quoted(&path)));
        }
        Ok(Some(Timer { is_scheduled: false, drop_in: Some(drop_in_text(&unit, address)?), unit }))
    }

    /// The service's value of `--record`, if an earlier setup has given it the repository.
    pub(super) fn earlier_record(&self) -> Option<String> {
        self.drop_in.is_none().then(|| match &self.unit {
            Unit::First => RECORD.to_owned(),
            Unit::Instance(name) => name.clone(),
        })
    }

    /// Enables the timer and, if `starts_now`, starts the first run in the background.
    pub(super) fn enable(&self, starts_now: bool, steps: &mut Vec<String>) -> CliResult {
        if let Some(text) = &self.drop_in {
            let path = self.unit.drop_in();
            create_parents(&path).map_err(io_error(&path))?;
            secret_file::write_public(&path, text)?;
        }
        let timer = self.unit.timer();
        run("systemctl", &["daemon-reload"])?;
        run("systemctl", &["enable", "--now", &timer])?;
        steps.push(format!("Enabled {timer}, which adds a snapshot every night, and prunes old ones."));
        if starts_now {
            steps.push(match run("systemctl", &["start", "--no-block", &self.unit.service()]) {
                Ok(_) => "Started the first run. `sudo trellis backup list` shows when it is complete.".to_owned(),
                Err(error) => format!("The first run is left to the timer, because {error}"),
            });
        } else {
            steps.push("No snapshot was taken now; the timer takes the next one.".to_owned());
        }
        Ok(())
    }
}

fn drop_in_text(unit: &Unit, address: &Address) -> Result<String, String> {
    let sections = match address {
        Address::Directory(path) => {
            let unusable = |reason| format!("{} cannot use {}: {reason}", unit.service(), quoted(path));
            drop_in::check_path(path).map_err(unusable)?;
            let [mounted, fstab] = drop_in::mount_tables();
            // The service also starts without the disk, so that it records the failure.
            drop_in::sections(path, &drop_in::mounted_disk(path, &mounted, &fstab).map_err(unusable)?, path)
        }
        Address::Bucket { .. } => "[Service]\n".to_owned(),
    };
    let repository = drop_in::escape(&address.to_string());
    Ok(format!("{DROP_IN_HEADER}{sections}Environment=\"{}={repository}\"\n", unit.variable()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drop_in_keeps_special_characters_in_one_value() {
        let repository = r#"offsite/backups/a "5%" $HOME 'x' \ ExecStart=b"#;
        let text = drop_in_text(&Unit::First, &Address::parse(repository).unwrap()).unwrap();
        assert!(
            text.ends_with("Environment=\"REPOSITORY=offsite/backups/a \\\"5%%\\\" $HOME 'x' \\\\ ExecStart=b\"\n")
        );
        assert_eq!(unit::last_value(&text, "REPOSITORY").as_deref(), Some(repository));
    }
}
