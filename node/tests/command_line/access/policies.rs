//! Policies and groups of access keys, through the CLI, `trellis apply` and the admin API.

use serde_json::{Value, json};

use super::Node;
use super::client::Caller;
use super::matrix::{routes, with_arguments};
use crate::support::{text, trellis};

const HOME: &str = r#"{
  "Version": "2012-10-17",
  "Statement": [
    {"Sid": "Home", "Effect": "Allow", "Action": "s3:*Object", "Resource": "arn:aws:s3:::photos/${aws:username}/*"}
  ]
}
"#;
const NO_SECRETS: &str =
    r#"{"Statement": {"Effect": "Deny", "Action": "s3:*Object*", "Resource": "arn:aws:s3:::*/secret*"}}"#;
const ONLY_READS: &str = r#"{"Statement": {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}}"#;

impl Node {
    /// Saves a policy as Windows PowerShell does, and returns the path.
    fn save_as_utf16(&self, name: &str, document: &str) -> String {
        let path = self.home.path().join(name);
        let content = document.replace('\n', "\r\n");
        let units = "\u{feff}".encode_utf16().chain(content.encode_utf16());
        std::fs::write(&path, units.flat_map(u16::to_le_bytes).collect::<Vec<u8>>()).unwrap();
        text(&path).to_owned()
    }

    fn create_identity_policy(&self, name: &str, document: &str) {
        self.run(&format!("policy set {name} {}", self.save_as_utf16(name, document)));
    }

    /// The output of `trellis key check`, whose exit code must match it.
    fn explain(&self, arguments: &str) -> String {
        let output = trellis(&self.arguments(&format!("key check {arguments}"))).output().unwrap();
        let line = String::from_utf8(output.stdout).unwrap().trim().to_owned();
        assert_eq!(output.status.code(), Some(if line.starts_with("allowed") { 0 } else { 3 }), "{line}");
        line
    }

    fn s3_status(&self, caller: &Caller, request: &str) -> u16 {
        self.s3.send(caller, request, "").status
    }
}

#[test]
fn group_gives_each_key_its_folder_and_a_dependent_key_no_more() {
    let node = Node::start();
    let anna = node.key("anna --no-buckets");
    let laptop = node.key("laptop --no-buckets");
    node.create_identity_policy("home", HOME);
    assert!(node.error("group create staff --policy hme").contains("there is no policy hme"));
    node.run("group create staff --policy home");
    node.run("group add staff anna");
    assert_eq!(node.s3_status(&anna, "PUT /photos/anna/a"), 200);
    assert_eq!(node.s3_status(&anna, "PUT /photos/ben/a"), 403);
    assert_eq!(
        node.explain("anna s3:GetObject photos/anna/a"),
        r#"allowed: Statement 1 ("Home") of the policy "home" of the group "staff" allows the request"#
    );
    assert!(node.explain("anna s3:GetObject arn:aws:s3:::photos/ben/a").starts_with("denied: no grant"));
    assert!(node.error("key check anna s3:GetObject photos").contains("BUCKET/KEY"));
    let me: Value = serde_json::from_str(&node.admin.send(&anna, "GET /v1/me", "").body).unwrap();
    let folder = json!({"bucket": "photos", "prefix": "anna/", "reads": true, "writes": true});
    assert_eq!((&me["folders"], &me["buckets"][0]["reads"]), (&json!([folder]), &json!(false)));

    node.run("key inherit laptop --from anna");
    assert_eq!(node.s3_status(&laptop, "PUT /photos/anna/b"), 200);
    assert!(node.error("key inherit anna --from laptop").contains("cannot inherit"));
    node.run(&format!("key restrict laptop {}", node.save_as_utf16("limit", ONLY_READS)));
    assert_eq!(node.s3_status(&laptop, "GET /photos/anna/b"), 200);
    assert_eq!(node.s3_status(&laptop, "PUT /photos/anna/b"), 403);
    assert_eq!(node.s3_status(&laptop, "GET /photos/ben/a"), 403);

    node.run("bucket alias photos pictures");
    node.create_identity_policy("home", &HOME.replace("photos", "pictures"));
    assert!(node.json("policy show home")["warnings"].to_string().contains("pictures is an alias"));
    node.create_identity_policy("home", HOME);

    assert!(node.error("policy delete home").contains("--group staff"));
    assert!(node.error("group delete staff").contains("still has members"));
    assert!(node.error("policy detach home --key anna").contains("not attached"));
    node.run("group remove staff anna");
    assert_eq!(node.s3_status(&laptop, "GET /photos/anna/b"), 403);
    node.run("group delete staff");
    node.run("policy delete home");
    assert_eq!(node.json("policy list"), json!([]));
}

#[test]
fn check_evaluates_the_actions_of_the_real_request_and_rejects_impossible_input() {
    let node = Node::start();
    let anna = node.key("anna --no-buckets");
    node.run("bucket allow photos --key anna --write");
    assert_eq!(node.s3_status(&anna, "PUT /photos/a"), 200);
    let requests = [
        ("s3:GetObjectVersion", "GET /photos/a?versionId=null"),
        ("s3:GetObjectAttributes", "GET /photos/a?attributes="),
        ("s3:GetObjectVersionAttributes", "GET /photos/a?attributes=&versionId=null"),
        ("s3:DeleteObjectVersion", "DELETE /photos/a?versionId=null"),
    ];
    for (action, _) in requests {
        assert!(node.explain(&format!("anna {action} photos/a")).starts_with("allowed"), "{action}");
    }
    let denial = json!({"Effect": "Deny", "Action": ["s3:GetObject", "s3:DeleteObject", "sts:*"], "Resource": "*"});
    node.create_identity_policy("blind", &json!({"Statement": denial}).to_string());
    node.run("policy attach blind --key anna");
    for (action, request) in requests {
        let selection = request.contains("attributes").then_some(("x-amz-object-attributes", "ETag"));
        assert_eq!(node.s3.send_with(&anna, request, selection.as_slice(), "").status, 403, "{request}");
        assert!(node.explain(&format!("anna {action} photos/a")).starts_with("denied"), "{action}");
    }
    assert!(node.explain("anna sts:GetCallerIdentity job").starts_with("allowed"));
    assert!(node.error("key check anna sts:Nonsense job").contains("sts:AssumeRole"));
    let error = node.error("key check anna s3:PutObject photos/a --context aws:SecureTransport=no");
    assert!(error.contains("true or false"), "{error}");
}

#[test]
fn key_under_a_deny_cannot_obtain_a_wider_credential() {
    let node = Node::start();
    let operator = node.key("operator --operator");
    let child = node.bucket_key(&node.owner, "app");
    node.create_identity_policy("no-secrets", NO_SECRETS);
    for key in ["owner", "operator"] {
        node.run(&format!("policy attach no-secrets --key {key}"));
    }
    for caller in [&node.owner, &child] {
        assert_eq!(node.s3_status(caller, "PUT /photos/open"), 200);
        assert_eq!(node.s3_status(caller, "PUT /photos/secret"), 403);
    }
    assert!(node.explain("photos/app s3:PutObject photos/secret").contains("no-secrets"));
    assert!(node.explain("operator admin:*").starts_with("denied"));
    for route in routes(&node) {
        let is_public = node.admin.send(&Caller::Anonymous, &with_arguments(&route), "").status != 401;
        if is_public || route == "GET /v1/me" {
            continue;
        }
        for caller in [&node.owner, &child, &operator] {
            let response = node.admin.send(caller, &with_arguments(&route), "");
            assert!(response.status == 403 && response.body.contains("no-secrets"), "{route}: {}", response.body);
        }
    }
    node.run("policy detach no-secrets --key operator");
    assert_eq!(node.admin.send(&operator, "GET /v1/policies", "").status, 200);
}

#[test]
fn apply_converges_on_policies_groups_and_attachments() {
    let node = Node::start();
    node.save_as_utf16("home.json", HOME);
    let file = format!(
        "[[key]]\nname = 'laptop'\ninherits_from = 'anna'\nlimit = '{ONLY_READS}'\n\
         [[key]]\nname = 'anna'\ngroups = ['staff']\ninline.secrets = '{NO_SECRETS}'\n\
         [[group]]\nname = 'staff'\npolicies = ['home']\n\
         [[policy]]\nname = 'home'\ndocument = 'home.json'\n"
    );
    let converge = |file: &str| {
        let output = node.run(&node.apply_command(file));
        node.run(&format!("{} --diff", node.apply_command(file)));
        output
    };
    let error = node.error(&node.apply_command(&file.replace("['home']", "['hme']")));
    assert!(error.contains("add a [[policy]]"), "{error}");
    assert_eq!(node.json("policy list"), json!([]), "nothing was changed");
    assert!(converge(&file).starts_with("+ policy home\n+ group staff: policies home\n"));
    assert!(node.explain("laptop s3:GetObject photos/anna/a").starts_with("allowed"));
    assert!(node.explain("laptop s3:PutObject photos/anna/a").contains("the limit of"));
    assert!(node.explain("laptop s3:GetObject photos/anna/secret").contains("inline policy"));

    let output = converge("[[key]]\nname = 'laptop'\ninherits_from = ''\nlimit = {}\n");
    assert_eq!(output.trim(), "~ key laptop: inherits from no key; no limit");
    assert!(node.explain("laptop s3:GetObject photos/anna/a").starts_with("denied"));
}
