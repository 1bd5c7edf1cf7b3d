//! Credentials and bucket documents that are declared for `trellis apply`, and its report of what a file omits.

use std::process::Command;

use serde_json::json;

use super::Node;
use super::client::Caller;
use crate::support::trellis;

const FILE: &str = r#"
[[key]]
name = "app"
id = "APPKEY"
secret_file = "app.secret"

[[key]]
name = "auditor"

[[bucket]]
name = "site"
owner = "APPKEY"
policy = "policy.json"
website = "website.json"
cors.CORSRules = [{ AllowedOrigins = ["https://a.example.org"], AllowedMethods = ["GET", "PUT"], MaxAgeSeconds = 60 }]
lifecycle.Rules = [
  { Status = "Enabled", Filter.Prefix = "a&b<", Expiration.Days = 7 },
  { Status = "Enabled", Filter.And.Tags = [{ Key = "old", Value = "" }], Expiration.Date = 2999-01-01 },
]
"#;

const POLICY: &str = r#"{"Version": "2012-10-17", "Statement": [
  {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::site/public/*"},
  {"Effect": "Allow", "Principal": {"AWS": "auditor"}, "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::site"}]}
"#;

const WEBSITE: &str = r#"{"IndexDocument": {"Suffix": "index.html"},
  "RoutingRules": [{"Condition": {"KeyPrefixEquals": "old/"}, "Redirect": {"ReplaceKeyPrefixWith": "new/"}}]}
"#;

fn app(secret: &str) -> Caller {
    Caller::Key { id: "APPKEY".to_owned(), secret: secret.to_owned() }
}

impl Node {
    /// Writes a file as a Windows editor saves it.
    fn save(&self, name: &str, text: &str) {
        let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        std::fs::write(self.home.path().join(name), text).unwrap();
    }

    fn with_input_files() -> Node {
        let node = Node::start();
        node.save("app.secret", "first-secret\n");
        node.save("policy.json", POLICY);
        node.save("website.json", WEBSITE);
        node
    }

    /// Applies a file, checks that a second run would change nothing, and returns the output of the first.
    fn converge(&self, file: &str) -> String {
        let output = self.run(&self.apply_command(file));
        self.run(&format!("{} --diff", self.apply_command(file)));
        output
    }
}

#[test]
fn apply_sets_updates_and_removes_credentials_and_documents() {
    let node = Node::with_input_files();
    let output = node.converge(FILE);
    assert!(output.contains("set policy, set cors, set lifecycle, set website"), "{output}");
    let generated = std::fs::read_to_string(node.home.path().join("cluster.credentials")).unwrap();
    assert!(!output.contains("first-secret") && !generated.contains("first-secret"));
    let send = |secret: &str, request: &str| node.s3.send(&app(secret), request, "");
    for (setting, expected) in [
        ("cors", "<AllowedMethod>GET</AllowedMethod><AllowedMethod>PUT</AllowedMethod>"),
        ("lifecycle", "<Prefix>a&amp;b&lt;</Prefix>"),
        ("lifecycle", "<Date>2999-01-01T00:00:00"),
        ("website", "<RoutingRules><RoutingRule><Condition><KeyPrefixEquals>old/"),
    ] {
        let document = send("first-secret", &format!("GET /site?{setting}")).body;
        assert!(document.contains(expected), "{document}");
    }
    assert_eq!(send("first-secret", "PUT /site/public/page").status, 200);
    let anonymous_read = || node.s3.send(&Caller::Anonymous, "GET /site/public/page", "").status;
    assert_eq!(anonymous_read(), 200);

    // The policy must follow the name to a new key.
    node.run("key delete auditor");
    let auditor = node.key("auditor");
    assert_eq!(node.s3.send(&auditor, "GET /site", "").status, 403);
    node.save("app.secret", "second-secret");
    assert_eq!(node.converge(FILE), "~ key APPKEY, new secret\n~ bucket site: set policy\n");
    assert_eq!(node.s3.send(&auditor, "GET /site", "").status, 200);
    assert_eq!(send("first-secret", "GET /site").status, 403);

    let private = "[[bucket]]\nname = \"site\"\nowner = \"app\"\npublic = false\npolicy = {}\n";
    assert_eq!(node.converge(private), "~ bucket site: remove policy\n");
    let output = node.converge(&format!("{private}website = {{}}\n"));
    assert_eq!(output, "~ bucket site: remove website\n");
    assert_eq!(anonymous_read(), 403);
    assert_eq!(send("second-secret", "GET /site?cors").status, 200);
}

#[test]
fn apply_rejects_invalid_credentials_and_documents_before_any_change() {
    let node = Node::with_input_files();
    node.save("short.secret", "hidden");
    node.save("private.json", &POLICY.replace("site", "photos").replace("auditor", "owner"));
    let deleted = node.key("deleted");
    node.run("key delete deleted");
    node.run("bucket deny photos --everyone --block-public-access");
    let state = || (node.json("key list"), node.json("bucket list"));
    let before = state();
    let blocked = "[[bucket]]\nname = \"photos\"\nowner = \"owner\"\npolicy = \"private.json\"\n[[bucket]]";
    for (from, to, expected) in [
        ("secret_file", "# secret_file", "both `id` and `secret_file`"),
        ("app.secret", "short.secret", "short.secret: a secret must have 8"),
        ("app.secret", "missing.secret", "cannot read"),
        ("APPKEY", deleted.id(), "deleted"),
        ("APPKEY", node.owner.id(), "belongs to the access key \"owner\""),
        ("\"app\"", "\"owner\"", "cannot be changed"),
        ("\"auditor\"", "\"other\"", "the policy names the access key auditor"),
        ("\"site\"", "\"blog\"", "policy.json: "),
        ("\"PUT\"", "\"PATCH\"", "cors: Found unsupported HTTP method"),
        ("MaxAgeSeconds", "\"<a>\"", "Unknown field"),
        ("Days = 7", "Weeks = 1", "Weeks"),
        ("\"website.json\"", "true", "a file name or a table"),
        ("policy =", "public = false\npolicy =", "its policy allows anonymous access"),
        ("[[bucket]]", blocked, "blocks public policies"),
    ] {
        let error = node.error(&node.apply_command(&FILE.replace(from, to)));
        assert!(error.contains(expected) && !error.contains("hidden"), "{to}: {error}");
    }
    assert_eq!(state(), before);
}

#[test]
fn apply_skips_a_rotated_secret_but_not_one_that_a_file_has_replaced() {
    let node = Node::start();
    let declare = |id: &str| format!("[[key]]\nname = '{id}'\nid = '{id}'\nsecret_file = 'app.secret'\n");
    let file = declare("APPKEY");
    let status = |caller: &Caller| node.s3.send(caller, "GET /", "").status;
    for secret in ["leaked-secret", "second-secret", "leaked-secret"] {
        node.save("app.secret", secret);
        node.converge(&file);
        assert_eq!(status(&app(secret)), 200);
    }

    let rotated = Caller::of_key(&node.json("key rotate APPKEY"));
    node.run("cluster-secret rotate --yes");
    let larger_file = format!("{file}{}[[bucket]]\nname = 'site'\nowner = 'APPKEY'", declare("OTHER"));
    let command = node.apply_command(&larger_file);
    let output = trellis(&node.arguments(&command)).output().unwrap();
    let notes = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{notes}");
    assert_eq!(notes.matches("is skipped").count(), 2, "{notes}");
    assert_eq!(node.s3.send(&rotated, "GET /site", "").status, 200);
    let other = Caller::Key { id: "OTHER".to_owned(), secret: "leaked-secret".to_owned() };
    assert_eq!([&app("leaked-secret"), &other].map(status), [403, 403]);
    let generated = std::fs::read_to_string(node.home.path().join("cluster.credentials")).unwrap();
    assert!(generated.contains("[OTHER]"), "{generated}");

    let operator = node.key("operator --operator");
    for (path, body) in [
        ("APPKEY/import-secret", r#"{"secret": "leaked-secret"}"#),
        ("import", r#"{"id": "NEW", "secret": "leaked-secret", "key": {"name": "new"}}"#),
        ("import/bucket", r#"{"id": "NEW", "secret": "leaked-secret", "name": "new", "bucket": "site"}"#),
    ] {
        let response = node.admin.send(&operator, &format!("POST /v1/keys/{path}"), body);
        assert!(response.status == 400 && response.body.contains("has replaced"), "{path}: {}", response.body);
    }

    node.save("app.secret", "second-secret");
    node.converge(&file);
    assert_eq!([&app("second-secret"), &rotated].map(status), [200, 403]);
}

#[test]
fn apply_names_what_the_file_omits_with_commands_that_remove_only_that() {
    const KEPT: &str =
        "[[key]]\nname = 'dev'\n[[bucket]]\nname = 'photos'\nowner = 'owner'\naliases = ['kept.example.org']";
    let node = Node::start();
    node.bucket_key(&node.owner, "child");
    node.run("role create helper --trust-key owner");
    node.run(&node.apply_command(&format!(
        "{}\n[[key]]\nname = \"it's $(id)\"\nid = \"-$HOME'\"\ngenerate_secret = true\n\
         [[key]]\nuser = 'owner'\nid = 'OWNER-2'\ngenerate_secret = true\n\
         [[bucket]]\nname = 'drafts'\nowner = 'owner'",
        KEPT.replace("['kept", "['former.example.org', 'kept")
    )));
    node.as_owner("PUT /drafts/page", &[], "draft");
    let notes = || {
        let output = trellis(&node.arguments(&node.apply_command(KEPT))).output().unwrap();
        assert!(output.status.success() && output.stdout == b"No changes.\n", "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    let omitted = || node.json(&format!("{} --diff", node.apply_command(KEPT)))["omitted"].take();

    let first_notes = notes();
    let expected = json!({
        "aliases": [{ "name": "former.example.org", "bucket": "photos" }],
        "buckets": ["drafts"],
        "keys": [{ "name": "it's $(id)", "id": "-$HOME'", "operator": false }],
    });
    assert_eq!(omitted(), expected);
    for (_, arguments) in first_notes.lines().filter_map(|line| line.split_once(":  trellis ")) {
        let script = format!("\"$0\" {}", arguments.replace("--purge", "--purge --yes"));
        let shell = Command::new("/bin/sh").args(["-c", &script, env!("CARGO_BIN_EXE_trellis")]).env_clear().output();
        let output = shell.unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
    }
    assert_eq!(notes(), "");
    assert_eq!(node.json("bucket show photos")["aliases"], json!(["kept.example.org"]));

    // A file that declares one key of a user is expected to declare all.
    let rotated = format!("{KEPT}\n[[key]]\nuser = 'owner'\nid = 'OWNER-3'\ngenerate_secret = true");
    let omitted_keys = node.json(&node.apply_command(&rotated))["omitted"]["keys"].take();
    assert_eq!(omitted_keys, json!([{ "name": "", "id": "OWNER-2", "operator": false }]));

    let many: String = (10..22).map(|number| format!("[[key]]\nname = 'member-{number}'\n")).collect();
    node.run(&node.apply_command(&many));
    node.key("admin --operator");
    let notes = notes();
    assert!(notes.contains("operator key admin:  trellis key show"), "{notes}");
    assert!(notes.matches("trellis key delete").count() == 9 && notes.contains("and 3 more keys"), "{notes}");
    assert_eq!(omitted()["keys"].as_array().unwrap().len(), 13);
}

#[test]
fn recreated_key_does_not_repeat_a_profile() {
    let node = Node::start();
    let apply = node.apply_command("[[key]]\nname = 'anna'");
    node.run(&apply);
    node.run("key delete anna");
    node.run(&apply);

    let saved = std::fs::read_to_string(node.home.path().join("cluster.credentials")).unwrap();
    let profiles: Vec<&str> = saved.lines().filter(|line| line.starts_with('[')).collect();
    assert_eq!(profiles, ["[anna]", "[anna-2]"]);
}
