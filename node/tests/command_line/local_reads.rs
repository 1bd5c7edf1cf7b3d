//! A website and S3 clients at a site that loses its quorum, and serves reads from its own replica
//! (`docs/use/read-modes.md`).

use std::fs;

use super::access::client::{Caller, Endpoint, Response};
use super::generated::Servers;
use super::support::{Process, free_ports, get, json, ok};

const WEBSITE: &str = "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument>\
    <ErrorDocument><Key>404.html</Key></ErrorDocument></WebsiteConfiguration>";
const CORS: &str = "<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod>\
    </CORSRule></CORSConfiguration>";
const MODE: &str = "x-trellis-consistency";
const SESSION: &str = "x-trellis-session";

fn outcome(response: &Response) -> (u16, &str) {
    (response.status, &response.body)
}

#[test]
fn a_bounded_website_keeps_serving_without_a_quorum() {
    let servers = Servers::generate(3, 6);
    let website = format!("127.0.0.1:{}", free_ports(1));
    let config = servers.config(1);
    let text = fs::read_to_string(&config).unwrap();
    fs::write(&config, format!("{text}\n[website]\nlisten = \"{website}\"\n")).unwrap();
    let mut nodes: Vec<Process> = (1..=3).map(|number| servers.spawn(number)).collect();
    for (node, endpoint) in nodes.iter_mut().zip(&servers.endpoints) {
        node.wait_until_healthy(endpoint);
    }
    let run = |command: &str| ok(&command.split(' ').chain(["--config", &config]).collect::<Vec<_>>());
    let owner = Caller::of_key(&json(&["key", "create", "owner", "--json", "--config", &config]));
    let s3 = Endpoint::new(&servers.endpoints[0]);
    let website = Endpoint::new(&format!("http://{website}"));
    let visit = |path: &str| {
        let headers = [("host", "blog.localhost")];
        website.send_with(&Caller::Anonymous, &format!("GET {path}"), &headers, "")
    };
    let anonymous = |request: &str, headers: &[(&str, &str)]| s3.send_with(&Caller::Anonymous, request, headers, "");

    for bucket in ["blog", "strict"] {
        run(&format!("bucket create {bucket} --owner owner"));
        run(&format!("bucket allow {bucket} --everyone --read"));
        assert_eq!(s3.send(&owner, &format!("PUT /{bucket}/index.html"), "home").status, 200);
    }
    run("bucket consistency blog --mode bounded --offline 1h");
    for (target, body) in [("?website", WEBSITE), ("?cors", CORS), ("/404.html", "lost")] {
        assert_eq!(s3.send(&owner, &format!("PUT /blog{target}"), body).status, 200);
    }
    let encrypted = [("x-amz-server-side-encryption", "AES256")];
    let put_response = s3.send_with(&owner, "PUT /blog/docs/index.html", &encrypted, "docs");
    let token = put_response.header(SESSION).unwrap();
    // Wait until anti-entropy repair has compared the replicas of every partition, including the partition that stores
    // the buckets.
    run("wait --timeout 10m");
    for key in ["index.html", "404.html", "docs/index.html"] {
        nodes[0].wait_until("the read is local", || {
            anonymous(&format!("GET /blog/{key}"), &[]).header(MODE) == Some("bounded")
        });
    }
    let in_session = s3.send_with(&owner, "GET /blog/docs/index.html", &[(SESSION, token)], "");
    assert_eq!(outcome(&in_session), (200, "docs"));

    nodes.drain(1..).for_each(Process::kill);
    // A signed request fails once the cached bucket and key have expired.
    nodes[0].wait_until("signed requests fail", || s3.send(&owner, "GET /blog/index.html", "").status == 503);

    let probe = |path| get(&servers.endpoints[0], path).unwrap().0;
    assert_eq!((probe("/health/ready"), probe("/health/serving")), (503, 200));
    assert_eq!(outcome(&visit("/")), (200, "home"));
    assert_eq!(outcome(&visit("/docs/")), (200, "docs"));
    assert_eq!(visit("/docs").header("location"), Some("/docs/"));
    assert_eq!(outcome(&visit("/missing")), (404, "lost"));
    let page = anonymous("GET /blog/index.html", &[("origin", "https://example.org")]);
    assert_eq!(outcome(&page), (200, "home"));
    assert_eq!(page.header("access-control-allow-origin"), Some("*"));
    assert!(page.header("x-trellis-stale-s").is_some());
    let explicit_mode = anonymous("GET /blog/index.html?x-trellis-consistency=bounded", &[]);
    assert_eq!(outcome(&explicit_mode), (200, "home"));

    // These requests need a quorum, so each fails only at its deadline.
    let linearizable = [(MODE, "linearizable")];
    let quorum_requests = [
        ("GET /blog/index.html", &linearizable[..]),
        ("GET /blog/index.html?x-trellis-consistency=linearizable", &[]),
        ("GET /blog/index.html?x-trellis-session=quorum", &[]),
        ("GET /blog/index.html?tagging", &[]),
        ("GET /blog?list-type=2", &[]),
        ("GET /strict/index.html", &[(MODE, "bounded")]),
    ];
    std::thread::scope(|scope| {
        for (request, headers) in quorum_requests {
            scope.spawn(move || assert_eq!(anonymous(request, headers).status, 503, "{request}"));
        }
    });
}
