//! Search: `ListObjectsV2` with a query that filters objects by their attributes (`docs/use/search.md`).

use serde_json::{Value, json};
use trellis_s3api::bucket::Access;

use crate::common::{GUEST, Request, Response, Server};
use crate::permissions::condition_keys::set_policy;
use crate::permissions::grant;
use crate::permissions::policies::by_guest;

const LIST: &str = "/bucket?list-type=2";
const QUERY: &str = "x-trellis-query";
const MOON: &str = "tags.project = 'moon'";

async fn put(server: &Server, key: &str, project: &str, headers: &[(&str, &str)]) {
    let request = Request::new("PUT", &format!("/bucket/{key}"))
        .header("x-amz-tagging", format!("project={project}"))
        .header("x-amz-meta-project", project);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(name, *value));
    request.body(key).send(server).await.expect(200, "");
}

async fn with_objects() -> Server {
    let server = Server::start().await;
    for (key, project) in [("a", "moon"), ("open/b", "mars"), ("open/c", "moon"), ("secret/d", "moon")] {
        put(&server, key, project, &[]).await;
    }
    server
}

fn search(parameters: &str, query: &str) -> Request {
    Request::new("GET", &format!("{LIST}{parameters}")).header(QUERY, query)
}

#[track_caller]
fn keys(response: &Response) -> Vec<String> {
    response.expect(200, "");
    assert_eq!(response.header("x-trellis-query-applied"), Some("true"));
    let keys = response.elements("Key");
    assert_eq!(response.element("KeyCount"), Some(keys.len().to_string()));
    keys
}

fn continuation(response: &Response) -> Option<String> {
    let token = response.element("NextContinuationToken")?;
    let token = token.replace('+', "%2B").replace('/', "%2F").replace('=', "%3D");
    Some(format!("&continuation-token={token}"))
}

/// The keys of each page of a search by the guest, with one key per page.
async fn guest_pages(server: &Server, query: &str) -> Vec<Vec<String>> {
    let mut pages = Vec::new();
    let mut token = Some(String::new());
    while let Some(parameter) = token {
        let response = by_guest(search(&format!("&max-keys=1{parameter}"), query)).send(server).await;
        pages.push(keys(&response));
        token = continuation(&response);
    }
    pages
}

fn statement(effect: &str, action: &str, resource: &str) -> Value {
    json!({"Effect": effect, "Principal": {"AWS": GUEST}, "Action": format!("s3:{action}"),
        "Resource": format!("arn:aws:s3:::bucket{resource}")})
}

#[tokio::test]
async fn a_search_returns_the_matches_under_every_name_of_the_query() {
    let server = with_objects().await;
    let in_url = |name: &str| Request::new("GET", &format!("{LIST}&{name}=tags.project%3D%27moon%27"));
    for request in [
        search("", MOON),
        Request::new("GET", LIST).header("x-tigris-query", "WHERE `x-amz-meta-project` = \"moon\""),
        in_url("search").presigned(&server, 60),
        in_url(QUERY),
    ] {
        assert_eq!(keys(&request.send(&server).await), ["a", "open/c", "secret/d"]);
    }
    assert_eq!(keys(&search("&prefix=open%2F", MOON).send(&server).await), ["open/c"]);
    assert_eq!(keys(&search("&start-after=open%2Fc", MOON).send(&server).await), ["secret/d"]);
    assert!(keys(&search("&max-keys=0", MOON).send(&server).await).is_empty());
    assert_eq!(server.get(LIST).await.header("x-trellis-query-applied"), None);
}

#[tokio::test]
async fn a_token_continues_a_search_and_no_plain_listing() {
    let server = with_objects().await;
    grant(&server, GUEST, Access::Read);
    assert_eq!(guest_pages(&server, MOON).await, [["a"], ["open/c"], ["secret/d"]]);
    let token = continuation(&search("&max-keys=1", MOON).send(&server).await).unwrap();
    server.get(&format!("{LIST}{token}")).await.expect(400, "InvalidArgument");
    let token = continuation(&server.get(&format!("{LIST}&max-keys=1")).await).unwrap();
    search(&token, MOON).send(&server).await.expect(400, "InvalidArgument");
}

#[tokio::test]
async fn a_query_that_cannot_be_applied_is_rejected() {
    let server = with_objects().await;
    let response = search("", "size > big").send(&server).await;
    response.expect(400, "InvalidArgument");
    assert_eq!(response.element("Position").as_deref(), Some("8"));
    assert!(response.text().contains("at character 8: expected a size"));
    for request in [
        search("", ""),
        search("", &format!("key = '{}'", "a".repeat(2048))),
        search("&delimiter=%2F", MOON),
        search("&search=size%3E1", MOON),
        Request::new("GET", &format!("{LIST}&search=")),
        Request::new("GET", "/bucket?search=size%3E1"),
    ] {
        request.send(&server).await.expect(400, "InvalidArgument");
    }
    for path in ["/", "/bucket", "/bucket?versions", "/bucket?uploads"] {
        let response = Request::new("GET", path).header(QUERY, MOON).send(&server).await;
        response.expect(400, "InvalidArgument");
    }
    server.get("/bucket/a?search=anything").await.expect(200, "");
}

#[tokio::test]
async fn a_query_must_be_covered_by_the_signature() {
    let server = with_objects().await;
    for name in [QUERY, "x-tigris-query"] {
        for request in [Request::new("GET", LIST), Request::new("GET", LIST).presigned(&server, 60)] {
            request.unsigned(name, MOON).send(&server).await.expect(403, "AccessDenied");
        }
    }
    let version_2 = format!("{LIST}&AWSAccessKeyId={GUEST}&Signature=a&Expires=1369440000");
    for request in [
        Request::new("GET", &format!("{version_2}&search=size%3E1")),
        Request::new("GET", &version_2).unsigned(QUERY, MOON),
    ] {
        let response = request.anonymous().send(&server).await;
        response.expect(400, "InvalidArgument");
        assert!(response.text().contains("Signature Version 2"));
    }
}

#[tokio::test]
async fn each_attribute_requires_its_own_permission() {
    let server = with_objects().await;
    let matching_keys = async |query: &str| guest_pages(&server, query).await.concat();
    by_guest(search("", MOON)).send(&server).await.expect(403, "AccessDenied");
    let list = statement("Allow", "ListBucket", "");
    set_policy(&server, json!([list, statement("Allow", "GetObject", "/open/*")])).await;
    assert!(matching_keys("tags.project = 'moon' OR tags.project != 'moon'").await.is_empty());
    assert_eq!(matching_keys("x-amz-meta-project = 'moon'").await, ["open/c"]);
    assert_eq!(matching_keys("x-amz-meta-project != 'mars' OR size = 1").await, ["a", "open/c"]);

    put(&server, "shared", "moon", &[("x-amz-acl", "public-read")]).await;
    assert_eq!(matching_keys("x-amz-meta-project = 'moon'").await, ["open/c", "shared"]);

    let mut by_tag = statement("Allow", "GetObjectTagging", "/*");
    by_tag["Condition"] = json!({"StringEquals": {"s3:ExistingObjectTag/project": "mars"}});
    set_policy(&server, json!([list, by_tag])).await;
    assert_eq!(matching_keys("tags.project >= ''").await, ["open/b"]);
}

#[tokio::test]
async fn pages_do_not_depend_on_tags_that_are_denied() {
    let server = with_objects().await;
    grant(&server, GUEST, Access::Read);
    let mut all_but_open = statement("Deny", "GetObjectTagging", "");
    all_but_open.as_object_mut().unwrap().remove("Resource");
    all_but_open["NotResource"] = json!(["arn:aws:s3:::bucket/open/*", "arn:aws:s3:::bucket/a"]);
    for denial in [statement("Deny", "GetObjectTagging", "/secret/*"), all_but_open] {
        set_policy(&server, denial).await;
        for project in ["moon", "mars"] {
            put(&server, "secret/d", project, &[]).await;
            assert_eq!(guest_pages(&server, MOON).await, [&["a"][..], &["open/c"], &[]]);
            for prefix in ["&prefix=sec", "&prefix=secret%2Fd"] {
                let response = by_guest(search(prefix, MOON)).send(&server).await;
                assert_eq!((keys(&response), continuation(&response)), (Vec::new(), None));
            }
        }
    }
}

#[tokio::test]
async fn the_metadata_of_an_sse_c_object_never_matches() {
    let server = Server::start().await;
    let key = "A".repeat(43) + "=";
    let md5 = "cLyPS3KoaSFGi/joRB3OUQ==";
    let headers = [
        ("x-amz-server-side-encryption-customer-algorithm", "AES256"),
        ("x-amz-server-side-encryption-customer-key", key.as_str()),
        ("x-amz-server-side-encryption-customer-key-md5", md5),
    ];
    put(&server, "customer", "moon", &headers).await;
    put(&server, "managed", "moon", &[("x-amz-server-side-encryption", "AES256")]).await;
    assert_eq!(keys(&search("", "x-amz-meta-project = 'moon'").send(&server).await), ["managed"]);
    assert_eq!(keys(&search("", MOON).send(&server).await), ["customer", "managed"]);
}
