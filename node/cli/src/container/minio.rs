//! Recognises a service that was written for MinIO.
//!
//! Trellis cannot read MinIO's data, and has neither its flags nor its tools for health checks. A new container therefore
//! stops before it writes anything, and prints every line to change. An existing node only warns about variables.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use trellis_config::variables::{
    ACCESS_KEY_ID, BUCKETS, CORS_ORIGINS, PUBLIC_BUCKETS, REGION, SECRET_ACCESS_KEY, is_service_link,
};

use super::volume::Volume;
use super::{entries, variable};

/// The commands that only MinIO's image has.
pub(super) const COMMANDS: [&str; 2] = ["minio", "gateway"];
const S3_LISTEN: &str = "TRELLIS_S3_LISTEN";
const ADMIN_LISTEN: &str = "TRELLIS_ADMIN_LISTEN";
const ENCRYPTION: &str = "TRELLIS_ENCRYPTION_DEFAULT";

/// The parts of the container's command and environment that are meant for MinIO.
struct Service {
    has_command: bool,
    drives: Vec<PathBuf>,
    s3_address: Option<String>,
    console_address: Option<String>,
    variables: BTreeMap<String, String>,
}

/// Returns the warnings, or the lines to change if the container must not start.
pub(super) fn check(command: &[OsString], volume: Option<&Volume>) -> Result<Vec<String>, String> {
    let service = Service::read(command);
    let is_new = volume.is_some_and(|volume| !volume.has_node());
    if service.has_command || is_new {
        let data = service.find_data(volume);
        let mut replacements = service.variables.iter().filter_map(|(name, value)| replacement(name, value));
        if service.has_command || data.is_some() || replacements.any(|name| !is_set(name)) {
            return Err(service.changes(data.as_deref()));
        }
    }
    let warnings = service.variables.iter().map(|(name, value)| {
        let advice = replacement(name, value).map(|name| format!("; Trellis uses {name}"));
        format!("{name} is a variable of MinIO, and has no effect{}", advice.unwrap_or_default())
    });
    Ok(warnings.collect())
}

impl Service {
    fn read(command: &[OsString]) -> Service {
        let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
        let variables = names
            .filter(|name| name.starts_with("MINIO_"))
            .filter_map(|name| variable(&name).map(|value| (name, value)))
            .filter(|(name, value)| !is_service_link(name, value));
        let drives = variable("MINIO_VOLUMES").unwrap_or_default();
        let mut service = Service {
            has_command: false,
            drives: drives.split_whitespace().map(PathBuf::from).collect(),
            s3_address: variable("MINIO_ADDRESS").or_else(|| variable("MINIO_API_PORT_NUMBER")),
            console_address: variable("MINIO_CONSOLE_ADDRESS").or_else(|| variable("MINIO_CONSOLE_PORT_NUMBER")),
            variables: variables.collect(),
        };
        let mut words = command.iter().map(|word| word.to_string_lossy().into_owned());
        while let Some(word) = words.next() {
            let option = word.split_once('=');
            let mut value = || option.map(|(_, value)| value.to_owned()).or_else(|| words.next());
            match option.map_or(word.as_str(), |(name, _)| name) {
                "server" | "--help" | "-h" => continue,
                "--config" | "--log" | "--log-format" => {
                    value();
                    continue;
                }
                "--address" => service.s3_address = value(),
                "--console-address" => service.console_address = value(),
                _ if word.starts_with(['/', '.']) => service.drives.push(PathBuf::from(&word)),
                _ => {}
            }
            service.has_command = true;
        }
        service
    }

    /// The first directory with MinIO's data, among those that Trellis would use and those that MinIO usually does.
    fn find_data(&self, volume: Option<&Volume>) -> Option<PathBuf> {
        let mut directories = Vec::new();
        if let Some(volume) = volume {
            directories.extend([volume.data.clone(), volume.directory.clone()]);
            directories.extend(entries(&volume.directory));
        }
        directories.extend_from_slice(&self.drives);
        directories.extend(["/data", "/bitnami/minio/data"].map(PathBuf::from));
        directories.extend(entries(Path::new("/data")));
        directories.into_iter().find(|directory| directory.join(".minio.sys").exists())
    }

    /// The changes to the service's Compose file.
    fn changes(&self, data: Option<&Path>) -> String {
        let mut text =
            "this service is configured for MinIO. Nothing was written. Change these lines, and start it again:\n\n"
                .to_owned();
        if self.has_command {
            text += "-   command: ...    # and any entrypoint\n";
        }
        text += &format!("    environment:\n{}    volumes:\n", self.variable_changes());
        let drive = data.or(self.drives.first().map(PathBuf::as_path));
        text += &format!("-     - VOLUME:{}\n", drive.unwrap_or(Path::new("/data")).display());
        text += "+     - trellis:/var/lib/trellis    # a new, empty volume; also add it to the top-level volumes\n";
        text += "-   healthcheck: ...    # the image has its own, and contains neither curl nor mc\n";
        if let Some(data) = data {
            text += &format!(
                "\n{} holds the data of MinIO, which Trellis cannot read. Keep that volume, run MinIO next to Trellis, \
                 and copy the buckets with `trellis mirror` (docs/deploy/migrate.md).",
                data.display()
            );
        }
        text
    }

    fn variable_changes(&self) -> String {
        let mut text = String::new();
        for (name, value) in &self.variables {
            let Some(new) = replacement(name, value) else {
                text += &format!("-     {name}    # has no effect; see docs/deploy/containers.md\n");
                continue;
            };
            text += &format!("-     {name}\n");
            text += &match new {
                _ if name.ends_with("_FILE") => addition(&format!("{new}_FILE"), value, ""),
                SECRET_ACCESS_KEY => addition(new, "...", &format!("the value of {name}")),
                S3_LISTEN | ADMIN_LISTEN | BUCKETS => String::new(),
                ENCRYPTION => addition(new, "AES256", ""),
                _ => addition(new, value, ""),
            };
        }
        if !is_set("MINIO_ROOT_USER") && !is_set("MINIO_ACCESS_KEY") {
            text += &addition(ACCESS_KEY_ID, "minioadmin", "");
            text += &addition(SECRET_ACCESS_KEY, "...", "the secret that your clients use");
        }
        for (name, address, default) in
            [(S3_LISTEN, &self.s3_address, "9000"), (ADMIN_LISTEN, &self.console_address, "9001")]
        {
            let mut numbers = address.as_deref().unwrap_or_default().rsplit(|c: char| !c.is_ascii_digit());
            let port = numbers.find(|number| !number.is_empty()).unwrap_or(default);
            text += &addition(name, &format!("0.0.0.0:{port}"), "");
        }
        let buckets = default_buckets(|_| true).unwrap_or_else(|| "uploads".to_owned());
        text += &addition(BUCKETS, &buckets, "the buckets to create, instead of a service that runs mc mb");
        if let Some(public) = default_buckets(|policy| matches!(policy, "download" | "public")) {
            text += &addition(PUBLIC_BUCKETS, &public, "everyone can read them, but not write");
        }
        if !is_set("MINIO_API_CORS_ALLOW_ORIGIN") {
            text += &addition(CORS_ORIGINS, "*", "as in MinIO; only browsers need it");
        }
        text
    }
}

/// The variable of Trellis that replaces one of MinIO.
fn replacement(name: &str, value: &str) -> Option<&'static str> {
    Some(match name.strip_suffix("_FILE").unwrap_or(name) {
        "MINIO_ROOT_USER" | "MINIO_ACCESS_KEY" => ACCESS_KEY_ID,
        "MINIO_ROOT_PASSWORD" | "MINIO_SECRET_KEY" => SECRET_ACCESS_KEY,
        "MINIO_DEFAULT_BUCKETS" => BUCKETS,
        "MINIO_REGION" | "MINIO_REGION_NAME" | "MINIO_SITE_REGION" => REGION,
        "MINIO_DOMAIN" => "TRELLIS_S3_DOMAIN",
        "MINIO_SERVER_URL" => "TRELLIS_S3_PUBLIC_URL",
        "MINIO_API_CORS_ALLOW_ORIGIN" => CORS_ORIGINS,
        "MINIO_ADDRESS" | "MINIO_API_PORT_NUMBER" => S3_LISTEN,
        "MINIO_CONSOLE_ADDRESS" | "MINIO_CONSOLE_PORT_NUMBER" => ADMIN_LISTEN,
        "MINIO_KMS_AUTO_ENCRYPTION" if value == "on" => ENCRYPTION,
        _ => return None,
    })
}

fn is_set(name: &str) -> bool {
    variable(name).is_some() || variable(&format!("{name}_FILE")).is_some()
}

/// The line that adds a variable. It is empty if the variable is set.
fn addition(name: &str, value: &str, comment: &str) -> String {
    match (is_set(name), comment) {
        (true, _) => String::new(),
        (false, "") => format!("+     {name}: {value:?}\n"),
        (false, _) => format!("+     {name}: {value:?}    # {comment}\n"),
    }
}

/// The buckets with a matching policy in `MINIO_DEFAULT_BUCKETS`, which is a list of `NAME` or `NAME:POLICY`.
fn default_buckets(matches: fn(&str) -> bool) -> Option<String> {
    let list = variable("MINIO_DEFAULT_BUCKETS")?;
    let buckets = list.split([',', ';', ' ']).map(|entry| entry.split_once(':').unwrap_or((entry, "")));
    let buckets = buckets.filter(|(name, policy)| !name.is_empty() && matches(policy));
    let names: Vec<&str> = buckets.map(|(name, _)| name).collect();
    (!names.is_empty()).then(|| names.join(","))
}
