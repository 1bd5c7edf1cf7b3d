use super::{Endpoint, Profile};
use crate::error::Result;

const CONFIG: &str = "\
[profile home]
region = garage
services = local
aws_access_key_id = GK1
aws_secret_access_key = a#b;c=
s3 =
  addressing_style = virtual

[services local]
s3 =
  endpoint_url = http://127.0.0.1:3900
k2v =
  endpoint_url = https://localhost:443/k2v/
";

fn load(name: &str, config: &[u8], credentials: &str, variables: &[(&str, &str)]) -> Result<Profile> {
    let home = tempfile::tempdir().unwrap();
    let directory = home.path().join(".aws");
    std::fs::create_dir(&directory).unwrap();
    std::fs::write(directory.join("config"), config).unwrap();
    std::fs::write(directory.join("credentials"), credentials).unwrap();
    Profile::load_with(name, &|name| match name {
        "HOME" => Some(home.path().display().to_string()),
        _ => variables.iter().find(|(variable, _)| *variable == name).map(|(_, value)| (*value).to_owned()),
    })
}

fn error(config: &str) -> String {
    load("home", config.as_bytes(), "", &[]).err().unwrap().to_string()
}

#[test]
fn written_section_defines_the_same_profile() {
    let original = load("home", CONFIG.as_bytes(), "", &[]).unwrap();
    let section = original.to_section();
    let parse = |name| Profile::parse(name, &section, "backup.conf".as_ref()).unwrap();
    let copy = parse("home").unwrap();
    assert_eq!((copy.endpoint, copy.k2v_endpoint), (original.endpoint, original.k2v_endpoint));
    assert_eq!((copy.region, copy.secret), (original.region, original.secret));
    assert!(copy.is_virtual_hosted && parse("other").is_none());
}

#[test]
fn settings_for_other_endpoints_are_not_taken_for_misspellings() {
    for setting in ["sts_regional_endpoints", "endpoint_discovery_enabled", "account_id_endpoint_mode"] {
        let config = format!("[profile home]\naws_access_key_id = a\naws_secret_access_key = b\n{setting} = x\n");
        assert!(load("home", config.as_bytes(), "", &[]).is_ok(), "{setting}");
    }
}

#[test]
fn files_are_read_as_editors_and_people_write_them() {
    let utf16 = format!("\u{feff}{CONFIG}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let indented: String = CONFIG.lines().map(|line| format!("\t{line}  \n")).collect();
    let texts = [
        CONFIG.to_owned(),
        format!("\u{feff}{}", CONFIG.replace('\n', "\r\n")),
        CONFIG.replace('\n', "\r"),
        CONFIG.replace('\n', " # comment\n; comment\n"),
        CONFIG.replace(" = ", "=").replace("[profile home]", "[ home ]"),
        CONFIG.replace("GK1", "\"GK1\"").replace("garage", "“garage”").replace(" = ", "\u{a0}=\u{a0}"),
        CONFIG.replace("aws_access_key_id =", "AWS_ACCESS_KEY_ID:").replace(":3900", ":3900/"),
        indented,
        format!("\u{feff}[other]\n\u{feff}{CONFIG}"),
    ];
    for bytes in texts.map(String::into_bytes).into_iter().chain([utf16]) {
        let profile = load("home", &bytes, "", &[]).unwrap();
        let texts = [&profile.region, &profile.access_key, &profile.secret];
        assert_eq!(texts, ["garage", "GK1", "a#b;c="], "{}", String::from_utf8_lossy(&bytes));
        assert_eq!(profile.endpoint, Endpoint::parse("http://127.0.0.1:3900"));
        assert_eq!(profile.k2v_endpoint, Endpoint::parse("https://localhost/k2v"));
        assert!(profile.is_virtual_hosted);
    }
}

#[test]
fn undecodable_file_is_rejected_with_its_name_and_the_next_step() {
    let unmarked = CONFIG.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let latin1 = [b"# B\xfcro\n".as_slice(), CONFIG.as_bytes()].concat();
    for bytes in [unmarked, latin1] {
        let error = load("home", &bytes, "", &[]).err().unwrap().to_string();
        let expected = ".aws/config: line 1 is not valid text; save the file as UTF-8";
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn credentials_file_replaces_the_key_as_a_whole() {
    let config = CONFIG.replace("region", "aws_session_token = old\nregion");
    let credentials = "[home]\naws_access_key_id = GK2\naws_secret_access_key = s\n";
    let profile = load("home", config.as_bytes(), credentials, &[]).unwrap();
    assert_eq!((profile.access_key.as_str(), profile.session_token), ("GK2", None));
}

#[test]
fn variables_apply_only_to_the_default_profile() {
    let variables =
        [("AWS_ACCESS_KEY_ID", "ENV"), ("AWS_SECRET_ACCESS_KEY", "s"), ("AWS_ENDPOINT_URL", "http://127.0.0.1:1")];
    let [home, default] = ["home", "default"].map(|name| load(name, CONFIG.as_bytes(), "", &variables).unwrap());
    assert_eq!([home.access_key.as_str(), &home.s3_endpoint().authority], ["GK1", "127.0.0.1:3900"]);
    assert_eq!([default.access_key.as_str(), &default.s3_endpoint().authority], ["ENV", "127.0.0.1:1"]);
}

#[test]
fn errors_name_the_cause_but_no_secret() {
    let misspelt = CONFIG.replace("services = local", "endpoint-url = http://127.0.0.1:1");
    for (config, expected) in [
        (CONFIG.replace("profile home", "profile office"), "the profiles are office"),
        (CONFIG.replace("services local", "services other"), "[services local]"),
        (CONFIG.replace("http://127", "127"), "invalid endpoint_url"),
        (CONFIG.replace("aws_access_key_id", "access_key"), "has no aws_access_key_id"),
        (CONFIG.replace("region =", "credential_process ="), "uses credential_process"),
        (CONFIG.replace("aws_secret_access_key = a#b;c=", "a#b"), "line 5: expected NAME = VALUE"),
        (CONFIG.replace("GK1", "GK\u{200b}1"), "invisible character"),
        (misspelt, "has endpoint-url, but no endpoint for S3"),
    ] {
        let message = error(&config);
        assert!(message.contains(expected) && !message.contains("a#b"), "{message}");
    }
}
