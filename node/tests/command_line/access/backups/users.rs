//! IAM users, their access keys and their tags in a backup.

use super::{Caller, Machine, OLD_FIRST_KEY};
use crate::access::client::Response;
use crate::access::sessions::element;
use crate::support::{arguments, ok};

const RESTORE: &str = "restore ./repository --key-file saved.key --settings --yes";

impl Machine {
    /// Runs an IAM action with these parameters, as the node's first key.
    fn iam(&self, request: &str) -> Response {
        let headers = [("content-type", "application/x-www-form-urlencoded")];
        let body = format!("Version=2010-05-08&Action={request}");
        let response = self.s3.for_service("iam").send_with(&self.key_in("credentials.env"), "POST /", &headers, &body);
        assert_eq!(response.status, 200, "{request}: {}", response.body);
        response
    }

    fn create_access_key(&self, user: &str) -> Caller {
        let response = self.iam(&format!("CreateAccessKey&UserName={user}"));
        let [id, secret] = ["AccessKeyId", "SecretAccessKey"].map(|name| element(&response, name).to_owned());
        Caller::Key { id, secret }
    }

    fn delete_access_key(&self, user: &str, key: &Caller) {
        self.iam(&format!("DeleteAccessKey&UserName={user}&AccessKeyId={}", key.id()));
    }
}

#[test]
fn restore_reproduces_users_and_revives_no_deleted_secret() {
    let disk = tempfile::tempdir().unwrap();
    let old = Machine::start(&disk, &OLD_FIRST_KEY);
    old.iam("CreateUser&UserName=anna&Tags.member.1.Key=team&Tags.member.1.Value=web");
    old.iam("CreateUser&UserName=carl");
    let ben_own = Caller::of_key(&old.admin("key create ben"));
    let [anna, anna_former, ben, carl] = ["anna", "anna", "ben", "carl"].map(|user| old.create_access_key(user));
    old.admin("bucket create photos --owner anna");
    old.admin("bucket allow photos --key ben --read");
    old.admin("bucket allow photos --key carl --read");
    old.send(&anna, "PUT /photos/cat", "cat");
    old.back_up();
    let export = |node: &Machine| ok(&arguments(node.home.path(), "export"));
    let statuses = |node: &Machine| {
        [&anna, &ben, &anna_former, &ben_own, &carl].map(|key| node.s3.send(key, "GET /photos/cat", "").status)
    };

    let new = Machine::start(&disk, &OLD_FIRST_KEY);
    new.backup(0, RESTORE);
    assert_eq!(statuses(&new), [200; 5]);
    assert_eq!(export(&new), export(&old));
    assert!(new.iam("ListUserTags&UserName=anna").body.contains("<Value>web</Value>"));
    assert_eq!(new.iam("ListAccessKeys&UserName=anna").body.matches("<AccessKeyId>").count(), 2);

    old.delete_access_key("anna", &anna_former);
    old.delete_access_key("ben", &ben_own);
    old.admin("key delete carl");
    let output = old.backup(0, &format!("{RESTORE} --overwrite"));
    assert_eq!(statuses(&old), [200, 200, 403, 403, 403]);
    for note in [
        format!("{:?} and its grants are not restored", anna_former.id()),
        format!("{:?} and its grants are not restored", carl.id()),
        format!("{} is skipped, because its own secret was deleted", ben_own.id()),
    ] {
        assert!(output.contains(&note), "{note}: {output}");
    }

    // A new node is started with a secret that the snapshot's cluster had deleted.
    old.backup(0, "create cluster ./repository");
    let [(id_variable, _), (secret_variable, _)] = OLD_FIRST_KEY;
    let Caller::Key { id, secret } = &ben_own else { panic!() };
    let stale = Machine::start(&disk, &[(id_variable, id), (secret_variable, secret)]);
    let output = stale.backup(3, RESTORE);
    assert!(output.contains(&format!("not applied: - key {id} loses its own secret")), "{output}");
    stale.backup(0, &format!("{RESTORE} --overwrite"));
    assert_eq!(statuses(&stale), [200, 200, 403, 403, 403]);
}

#[test]
fn restore_with_a_users_access_key_exempts_the_user_from_a_denial() {
    let disk = tempfile::tempdir().unwrap();
    let node = Machine::start(&disk, &OLD_FIRST_KEY);
    node.admin("key create anna --operator");
    let anna = node.create_access_key("anna");
    let denial = r#"{"Statement": [
        {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::photos/*"}
    ]}"#;
    node.send(&anna, "PUT /photos", "");
    node.send(&anna, "PUT /photos/cat", "cat");
    node.send(&anna, "PUT /photos?policy", denial);
    node.back_up();
    node.send(&anna, "DELETE /photos/cat", "");
    node.send(&anna, "DELETE /photos", "");

    let Caller::Key { id, secret } = &anna else { unreachable!() };
    let profile = format!(
        "[profile anna]\nendpoint_url = {}\nregion = us-east-1\naws_access_key_id = {id}\naws_secret_access_key = {secret}\n",
        node.read("endpoints.txt").trim()
    );
    std::fs::write(node.path("backup.conf"), profile).unwrap();
    node.backup(0, "restore ./repository anna --only photos");
    assert_eq!(node.send(&anna, "GET /photos/cat", ""), "cat");
    assert_eq!(node.send(&anna, "GET /photos?policy", ""), denial);
}
