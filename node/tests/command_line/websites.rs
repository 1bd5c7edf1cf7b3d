//! The host names of a website (`docs/use/websites.md`).

use std::fs;

use super::access::client::{Caller, Endpoint};
use super::generated::Servers;
use super::support::{fails, free_ports, json, ok, text};

const WEBSITE: &str = "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument>\
    </WebsiteConfiguration>";
const DOMAIN: &str = "xn--mller-kva.example";

#[test]
fn international_domain_name_can_be_an_alias_but_not_a_bucket() {
    let servers = Servers::generate(1, 2);
    let address = format!("127.0.0.1:{}", free_ports(1));
    let config = servers.config(1);
    let settings = format!("\n[admin]\nlisten = \"off\"\n[website]\nlisten = \"{address}\"\n");
    fs::write(&config, fs::read_to_string(&config).unwrap() + &settings).unwrap();
    let mut node = servers.spawn(1);
    node.wait_until_healthy(&servers.endpoints[0]);
    let run = |command: &str| ok(&Vec::from_iter(command.split(' ').chain(["--config", &config])));
    let error_of = |command: &str| fails(1, &Vec::from_iter(command.split(' ').chain(["--config", &config])));
    let owner = Caller::of_key(&json(&["key", "create", "owner", "--json", "--config", &config]));
    let s3 = Endpoint::new(&servers.endpoints[0]);
    let website = Endpoint::new(&format!("http://{address}"));
    let visit = || website.send_with(&Caller::Anonymous, "GET /", &[("host", DOMAIN)], "");
    for (target, body) in [("", ""), ("?website", WEBSITE), ("/index.html", "home")] {
        assert_eq!(s3.send(&owner, &format!("PUT /blog{target}"), body).status, 200);
    }

    assert_eq!(s3.send(&owner, &format!("PUT /{DOMAIN}"), "").status, 400);
    let error = error_of(&format!("bucket create {DOMAIN} --owner owner"));
    assert!(error.contains("trellis bucket alias"), "{error}");
    let error = error_of("bucket alias blog müller.example");
    assert!(error.contains("Punycode"), "{error}");

    run(&format!("bucket alias blog {DOMAIN}"));
    assert_eq!(visit().status, 403);
    run("bucket allow blog --everyone --read");
    assert_eq!(visit().body, "home");
    let directory = tempfile::tempdir().unwrap();
    let exported = directory.path().join("cluster.toml");
    run(&format!("export {}", text(&exported)));
    run(&format!("bucket alias blog {DOMAIN} --remove"));
    assert_eq!(visit().status, 404);
    run(&format!("apply {}", text(&exported)));
    assert_eq!(visit().body, "home");
}
