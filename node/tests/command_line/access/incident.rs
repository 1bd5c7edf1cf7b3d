//! The commands and routes with which operators and bucket owners respond to an incident.

use serde_json::{Value, json};

use super::Node;
use super::client::{Caller, Endpoint, Response};
use super::k2v::endpoints;

#[test]
fn disabled_owner_is_rejected_on_every_port_and_keeps_its_bucket() {
    let node = Node::start();
    let k2v = Endpoint::k2v(&endpoints(node.home.path())[0]);
    let child = node.bucket_key(&node.owner, "app");
    node.allow_public_acls("photos");
    node.as_owner("PUT /photos/public", &[("x-amz-acl", "public-read")], "content");
    let statuses = |caller: &Caller| {
        [
            node.s3.send(caller, "GET /photos", "").status,
            node.s3.post_form(caller, "photos", "form").status,
            k2v.send(caller, "GET /photos", "").status,
            node.admin.send(caller, "GET /v1/me", "").status,
        ]
    };
    let poll = "GET /photos/p?sort_key=s&causality_token=AAAAAAAAAAA";
    let polls = [&node.owner, &child].map(|caller| k2v.start(caller, poll, &[], ""));

    assert!(node.run("key disable owner").contains("is disabled"));
    assert_eq!([&node.owner, &child].map(statuses), [[403; 4]; 2]);
    assert_eq!(polls.map(|poll| Response::read(poll).status), [403, 403]);
    assert_eq!(node.s3.send(&Caller::Anonymous, "GET /photos/public", "").status, 200);
    let description = node.run("key show owner");
    for expected in ["disabled since", "photos: owner", "photos/app", "expires   never"] {
        assert!(description.contains(expected), "{expected}: {description}");
    }
    assert!(node.run("bucket show photos").contains("disabled  owner"));

    // A file can still name the key, and does not enable it.
    let statement = json!({ "Effect": "Allow", "Principal": { "AWS": child.id() }, "Action": "s3:*", "Resource": "arn:aws:s3:::photos" });
    let policy = json!({ "Statement": statement });
    let file = format!("[[key]]\nname = 'owner'\n[[bucket]]\nname = 'photos'\nowner = 'owner'\npolicy = '{policy}'");
    node.run(&node.apply_command(&file));
    assert_eq!(node.json("key show owner")["disabled"], true);

    node.run("key enable owner");
    assert_eq!([&node.owner, &child].map(statuses), [[200, 204, 200, 200]; 2]);
}

#[test]
fn owner_disables_only_keys_of_its_bucket_and_no_key_disables_itself() {
    let node = Node::start();
    let child = node.bucket_key(&node.owner, "app");
    let foreign = node.key("anna --no-buckets");
    let operator = node.key("operator --operator");
    node.run("bucket allow photos --key anna --read");
    let post = |caller: &Caller, path: &str| node.admin.send(caller, &format!("POST /v1/{path}"), "").status;
    assert_eq!(post(&node.owner, &format!("buckets/photos/keys/{}/disable", foreign.id())), 409);
    assert_eq!(post(&operator, "keys/operator/disable"), 409);
    assert_eq!(post(&node.owner, "buckets/photos/keys/app/disable"), 200);
    assert_eq!(node.s3.send(&child, "GET /photos", "").status, 403);
    assert_eq!(node.json("bucket show photos")["disabled_keys"], json!([child.id()]));
    assert_eq!(post(&node.owner, "buckets/photos/keys/app/enable"), 200);
    assert_eq!(node.s3.send(&child, "GET /photos", "").status, 200);

    // The owner cannot undo an operator's decision, even by disabling the key itself first.
    node.run("key disable photos/app");
    assert_eq!(post(&node.owner, "buckets/photos/keys/app/disable"), 200);
    assert_eq!(post(&node.owner, "buckets/photos/keys/app/enable"), 403);
    assert_eq!(node.s3.send(&child, "GET /photos", "").status, 403);
}

#[test]
fn bucket_show_prints_the_content_of_every_setting() {
    let node = Node::start();
    let settings = [
        ("tagging", "<Tagging><TagSet><Tag><Key>team</Key><Value>red</Value></Tag></TagSet></Tagging>", "team=red"),
        (
            "encryption",
            "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>\
             </ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>",
            "AES256",
        ),
        (
            "lifecycle",
            "<LifecycleConfiguration><Rule><ID>ransom</ID><Filter/><Status>Enabled</Status><Expiration><Days>1</Days></Expiration>\
             </Rule></LifecycleConfiguration>",
            "\n      <Days>1</Days>\n",
        ),
        (
            "cors",
            "<CORSConfiguration><CORSRule><AllowedOrigin>https://example.org</AllowedOrigin><AllowedMethod>GET</AllowedMethod>\
             </CORSRule></CORSConfiguration>",
            "https://example.org",
        ),
        (
            "website",
            "<WebsiteConfiguration><IndexDocument><Suffix>start.html</Suffix></IndexDocument></WebsiteConfiguration>",
            "start.html",
        ),
        (
            "policy",
            r#"{"Statement":{"Effect":"Deny","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::photos/secret/*"}}"#,
            "photos/secret/*",
        ),
        (
            "ownershipControls",
            "<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></OwnershipControls>",
            "ObjectWriter",
        ),
        (
            "publicAccessBlock",
            "<PublicAccessBlockConfiguration><BlockPublicPolicy>true</BlockPublicPolicy></PublicAccessBlockConfiguration>",
            "BlockPublicPolicy",
        ),
    ];
    for (name, document, _) in settings {
        node.as_owner(&format!("PUT /photos?{name}"), &[], document);
    }
    node.as_owner("PUT /photos?acl", &[("x-amz-acl", "public-read")], "");
    let description = node.run("bucket show photos");
    for expected in settings.map(|(.., expected)| expected).into_iter().chain(["AllUsers: READ"]) {
        assert!(description.contains(expected), "{expected}: {description}");
    }
    assert_eq!(node.json("bucket show photos")["configuration"]["tags"], json!({ "team": "red" }));
}

#[test]
fn operator_deletes_all_items_and_keeps_the_objects() {
    let node = Node::start();
    let k2v = Endpoint::k2v(&endpoints(node.home.path())[0]);
    node.as_owner("PUT /photos/object", &[], "content");
    // Both the items of one partition key and the partition keys fill more than one page.
    let in_one_partition = (0..1010).map(|number| json!({ "pk": "large", "sk": number.to_string(), "v": "YQ==" }));
    let in_many_partitions =
        (0..140).map(|number| json!({ "pk": format!("small-{number}"), "sk": "only", "v": "YQ==" }));
    let items: Vec<Value> = in_one_partition.chain(in_many_partitions).collect();
    for batch in items.chunks(1000) {
        let response = k2v.send(&node.owner, "POST /photos", &json!(batch).to_string());
        assert_eq!(response.status, 204, "{}", response.body);
    }
    assert!(node.error("bucket delete-items photos").contains("--yes"));
    let other_bucket = json!({ "id": "00" }).to_string();
    let request = "POST /v1/buckets/photos/delete-items";
    assert_eq!(node.admin.send(&node.token("all"), request, &other_bucket).status, 409);

    assert_eq!(node.json("bucket delete-items photos --yes")["items"], items.len());
    assert_eq!(node.json("bucket delete-items photos --yes")["items"], 0);
    assert_eq!(node.as_owner("GET /photos/object", &[], ""), "content");
    node.as_owner("DELETE /photos/object", &[], "");
    node.run("bucket delete photos");
}

#[test]
fn public_grant_of_an_object_is_marked_only_if_the_bucket_implies_it() {
    let node = Node::start();
    node.as_owner("PUT /photos/private", &[], "");
    node.allow_public_acls("photos");
    node.as_owner("PUT /photos/public", &[("x-amz-acl", "public-read")], "");
    node.run("bucket allow photos --everyone --read");
    for (key, expected) in [("private", Some("true")), ("public", None)] {
        let response = node.s3.send(&node.owner, &format!("GET /photos/{key}?acl"), "");
        assert!(response.body.contains("AllUsers"));
        assert_eq!(response.header("x-trellis-implied-public-read"), expected);
    }
}
