//! The recipes for access keys, grants, policies and temporary credentials.

use super::{Recipe, check_page};
use crate::access::client::Caller::{self, Anonymous};
use crate::access::roles::session_of;
use crate::access::sessions::{element, policy};

const NOTES: &str = "home/anna/notes.txt";
const READ: &str = "GET /photos/cat.jpg";
const WRITE: &str = "PUT /photos/cat.jpg";

#[test]
fn sharing() {
    check_page(
        "use/sharing.md",
        &[
            ("Create and delete buckets", |recipe| {
                let [backups, anna] = ["backups", "anna"].map(|name| recipe.create_key(name));
                recipe.node.run("bucket delete photos");
                recipe.run(3);
                recipe.separates(&backups, &anna, "GET /photos");
                recipe.run_all();
            }),
            ("Share a bucket with another key", |recipe| {
                let owner = recipe.node.owner.clone();
                let anna = recipe.key("anna");
                let other = recipe.key("backups");
                recipe.node.run("bucket create photos --owner owner");
                for (allowed, denied, request) in [
                    (&anna, &other, "GET /photos"),
                    (&anna, &other, WRITE),
                    (&owner, &anna, WRITE),
                    (&owner, &anna, READ),
                    (&anna, &owner, "DELETE /photos?policy"),
                ] {
                    recipe.run(1);
                    recipe.separates(allowed, denied, request);
                }
            }),
            ("See who has access", |recipe| {
                let laptop = recipe.create_key("laptop");
                let file = recipe.node.input_file("uploads.json", &policy("Allow", "s3:PutObject", "photos/inbox/*"));
                recipe.node.run(&format!("policy set uploads {file}"));
                recipe.node.run("group create family --policy uploads");
                recipe.node.run("group add family laptop");
                let output = recipe.run_all();
                assert!(recipe.block("text", 0).lines().all(|line| output.contains(line)), "{output}");
                recipe.separates(&laptop, &recipe.key("backups"), "PUT /photos/inbox/a");
            }),
            ("Make a bucket public", |recipe| {
                recipe.run(1);
                recipe.take("curl http://127.0.0.1:3900/photos/cat.jpg");
                assert_eq!(recipe.node.s3.send(&Anonymous, READ, "").status, 200);
                recipe.separates(&recipe.key("anna"), &Anonymous, "GET /photos");
            }),
            ("Make a bucket private", |recipe| {
                recipe.run_all();
                recipe.separates(&recipe.key("anna"), &Anonymous, READ);
            }),
            ("Make individual objects public", |recipe| {
                let owner = recipe.node.owner.clone();
                let public = [("x-amz-acl", "public-read")];
                assert_eq!(recipe.node.s3.send_with(&owner, WRITE, &public, "").status, 403);
                put_block(recipe);
                recipe.node.as_owner(WRITE, &public, "");
                recipe.separates(&recipe.key("anna"), &Anonymous, READ);
                recipe.take("aws s3api delete-public-access-block --bucket photos");
                let removal = recipe.node.s3.send(&recipe.key("anna"), "DELETE /photos?publicAccessBlock", "");
                assert_eq!(removal.status, 204);
                recipe.node.as_owner(WRITE, &public, "");
                assert_eq!(recipe.node.s3.send(&Anonymous, READ, "").status, 200);
                recipe.separates(&recipe.key("anna"), &Anonymous, "GET /photos/inbox/a");
            }),
            ("Block public access", block_public_access),
            ("Give a friend a bucket", |recipe| {
                let first = recipe.create_key("first");
                recipe.run(4);
                recipe.take("export AWS_ACCESS_KEY_ID=");
                recipe.take("aws --endpoint-url");
                let friend = recipe.key("friend");
                recipe.separates(&friend, &recipe.key("anna"), "PUT /friend-files/notes.txt");
                recipe.separates(&first, &friend, "PUT /another");
                recipe.separates(&first, &friend, "DELETE /friend-files?policy");
            }),
        ],
        &[],
    );
}

/// Sends the request of the next command, which sets the public access block of `photos`.
fn put_block(recipe: &mut Recipe) {
    let command = recipe.take("aws s3api put-public-access-block --bucket photos");
    let mut settings = String::new();
    for setting in command.rsplit(' ').next().unwrap().split(',') {
        let (name, value) = setting.split_once('=').unwrap();
        settings += &format!("<{name}>{value}</{name}>");
    }
    let document = format!("<PublicAccessBlockConfiguration>{settings}</PublicAccessBlockConfiguration>");
    let response = recipe.node.s3.send(&recipe.key("anna"), "PUT /photos?publicAccessBlock", &document);
    assert_eq!(response.status, 200, "{}", response.body);
}

fn block_public_access(recipe: &mut Recipe) {
    let anna = recipe.key("anna");
    recipe.run(1);
    recipe.separates(&anna, &Anonymous, READ);
    recipe.run(1);
    assert_eq!(recipe.node.s3.send(&Anonymous, READ, "").status, 200);
    put_block(recipe);
    recipe.separates(&anna, &Anonymous, READ);
    recipe.take("aws s3api delete-public-access-block --bucket photos");
    recipe.separates(&anna, &recipe.key("laptop"), "DELETE /photos?publicAccessBlock");
    assert_eq!(recipe.node.s3.send(&Anonymous, READ, "").status, 200);
}

#[test]
fn bucket_policies() {
    check_page(
        "use/policies.md",
        &[
            ("Examples", bucket_policy_examples),
            ("", |recipe| {
                let document = recipe.node.as_owner("GET /photos?policy", &[], "");
                for (method, body) in [("PUT", document.as_str()), ("GET", ""), ("DELETE", "")] {
                    recipe.take(&format!("aws s3api {}-bucket-policy --bucket photos", method.to_lowercase()));
                    let send = |caller: &Caller| recipe.node.s3.send(caller, &format!("{method} /photos?policy"), body);
                    let denied = send(&recipe.key("anna"));
                    let allowed = send(&recipe.node.owner);
                    recipe.compare(&allowed, &denied);
                }
            }),
        ],
        &[],
    );
}

fn bucket_policy_examples(recipe: &mut Recipe) {
    let owner = recipe.node.owner.clone();
    let [anna, ben] = ["anna", "ben"].map(|name| recipe.create_key(name));
    assert_eq!(recipe.blocks.len(), 3);
    recipe.node.as_owner("PUT /photos?policy", &[], &recipe.block("json", 0));
    for request in ["PUT /photos/public/a", WRITE, READ] {
        recipe.separates(&owner, &Anonymous, request);
    }
    assert_eq!(recipe.node.s3.send(&Anonymous, "GET /photos/public/a", "").status, 200);

    recipe.node.as_owner("PUT /photos?policy", &[], &recipe.block("json", 1));
    let add = |caller| recipe.node.s3.send_with(caller, "PUT /photos/inbox/a", &[("if-none-match", "*")], "");
    let [denied, allowed] = [&ben, &anna].map(add);
    recipe.compare(&allowed, &denied);
    recipe.separates(&owner, &anna, "PUT /photos/inbox/a");
    recipe.separates(&owner, &anna, "GET /photos/inbox/a");

    let [inside, outside] = ["127.0.0.0", "192.0.2.0"].map(|network| {
        let document = recipe.block("json", 2).replace("192.0.2.0", network);
        recipe.node.as_owner("PUT /photos?policy", &[], &document);
        recipe.node.s3.send(&owner, READ, "")
    });
    recipe.compare(&inside, &outside);
}

#[test]
fn key_policies() {
    check_page(
        "use/key-policies.md",
        &[
            ("Give each person a folder", |recipe| {
                recipe.node.run("bucket create home --owner owner");
                recipe.save("home.json", &recipe.block("json", 0));
                recipe.run_all();
                let anna = recipe.key("anna");
                let ben = recipe.create_key("ben");
                recipe.node.run("group add staff ben");
                for method in ["DELETE", "PUT", "GET"] {
                    recipe.separates(&anna, &ben, &format!("{method} /{NOTES}"));
                }
            }),
            ("Check a decision", |recipe| {
                let output = recipe.run(1) + &recipe.run_with_code(3);
                assert_eq!(output.trim(), recipe.block("text", 0));
                recipe.separates(&recipe.key("ben"), &recipe.key("anna"), "GET /home?prefix=ben%2F");
            }),
            ("Service accounts", |recipe| {
                recipe.save("read-only.json", &policy("Allow", "s3:GetObject", "*"));
                recipe.run_all();
                let [anna, ben, laptop] = ["anna", "ben", "laptop"].map(|name| recipe.key(name));
                recipe.separates(&laptop, &ben, &format!("GET /{NOTES}"));
                recipe.separates(&anna, &laptop, &format!("PUT /{NOTES}"));
            }),
        ],
        &[],
    );
}

#[test]
fn access_keys() {
    check_page(
        "use/access-keys.md",
        &[
            ("Create and delete keys", |recipe| {
                recipe.save("secret.txt", "an imported secret");
                recipe.replace("import minioadmin", "import minioadmin <secret.txt");
                recipe.run_all();
                recipe.separates(&recipe.key("backups"), &recipe.key("anna"), "PUT /first");
            }),
            ("Change a key's permissions", |recipe| {
                let owner = recipe.node.owner.clone();
                let backups = recipe.key("backups");
                let anna = recipe.key("anna");
                recipe.run(1);
                recipe.separates(&owner, &backups, "PUT /second");
                recipe.run(1);
                recipe.separates(&backups, &anna, "PUT /third");
                recipe.run(1);
                let [allowed, denied] = [anna, backups].map(|key| recipe.node.admin.send(&key, "GET /v1/keys", ""));
                recipe.compare(&allowed, &denied);
            }),
            ("Rotate a secret", |recipe| {
                let former = recipe.key("backups");
                recipe.run_all();
                recipe.separates(&recipe.key("backups"), &former, "GET /first");
            }),
            ("Rotate without downtime", |recipe| {
                let operator = recipe.key("anna");
                let old = recipe.key("backups");
                recipe.take("aws iam create-access-key --user-name backups");
                let created = recipe.node.call("iam", &operator, "CreateAccessKey", &[("UserName", "backups")]);
                let [id, secret] = ["AccessKeyId", "SecretAccessKey"].map(|name| element(&created, name).to_owned());
                recipe.keys.insert("backups".to_owned(), Caller::Key { id, secret });
                recipe.take("aws iam delete-access-key --user-name backups --access-key-id");
                let parameters = [("UserName", "backups"), ("AccessKeyId", old.id())];
                recipe.node.call("iam", &operator, "DeleteAccessKey", &parameters);
                recipe.separates(&recipe.key("backups"), &old, "GET /first");
            }),
            ("Disable a key", |recipe| {
                recipe.run(1);
                recipe.separates(&recipe.key("anna"), &recipe.key("backups"), "GET /");
                recipe.run(1);
                recipe.separates(&recipe.key("backups"), &Anonymous, "GET /first");
            }),
            ("Keys created by bucket owners", |recipe| {
                let [gallery, other] =
                    ["gallery", "other"].map(|name| recipe.node.bucket_key(&recipe.node.owner, name));
                recipe.run_all();
                recipe.node.run("bucket allow photos --key backups --owner");
                recipe.separates(&gallery, &other, WRITE);
            }),
        ],
        &["Provision the first key", "Rate limits"],
    );
}

#[test]
fn temporary_credentials() {
    check_page(
        "use/temporary-credentials.md",
        &[("Get credentials", |recipe| {
            recipe.take("export AWS_ENDPOINT_URL=");
            let command = recipe.take("aws sts assume-role --role-arn");
            let role = command.split(' ').nth(4).unwrap();
            let policy = command.split('\'').nth(1).unwrap();
            let owner = recipe.node.owner.clone();
            let parameters = [("RoleArn", role), ("Policy", policy)];
            let keys = [owner.clone(), recipe.create_key("ben")];
            let [session, other] =
                keys.map(|key| session_of(&recipe.node.call("sts", &key, "AssumeRole", &parameters)));
            for request in ["PUT /photos/2026/a", WRITE, READ] {
                recipe.separates(&owner, &session, request);
            }
            recipe.separates(&session, &other, "GET /photos/2026/a");
        })],
        &[],
    );
}
