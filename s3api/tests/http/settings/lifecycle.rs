//! Setting and reading the lifecycle configuration of a bucket.

use crate::common::{GUEST, Request, Server};

const MINIMUM_SIZE: &str = "x-amz-transition-default-minimum-object-size";

fn configuration(rule: &str) -> String {
    format!(
        "<LifecycleConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Rule>{rule}</Rule></LifecycleConfiguration>"
    )
}

#[tokio::test]
async fn lifecycle_rules_are_returned_as_they_were_set() {
    let server = Server::start().await;
    let missing = (404, "NoSuchLifecycleConfiguration".to_owned());
    assert_eq!(server.get("/bucket?lifecycle").await.error(), missing);
    let rule = "<ID>old logs</ID><Status>Enabled</Status><Filter><And><Prefix>logs/</Prefix><Tag><Key>keep</Key><Value>no</Value></Tag>\
                </And></Filter><Expiration><Days>30</Days></Expiration>";
    let request = Request::new("PUT", "/bucket?lifecycle").header(MINIMUM_SIZE, "all_storage_classes_128K");
    let response = request.body(configuration(rule)).send(&server).await;
    response.expect(200, "");
    let stored = server.get("/bucket?lifecycle").await;
    for (name, value) in
        [("ID", "old logs"), ("Prefix", "logs/"), ("Key", "keep"), ("Days", "30"), ("Status", "Enabled")]
    {
        assert_eq!(stored.element(name).as_deref(), Some(value));
    }
    assert_eq!(
        (response.header(MINIMUM_SIZE), stored.header(MINIMUM_SIZE)),
        (Some("all_storage_classes_128K"), Some("all_storage_classes_128K"))
    );

    let invalid = server.put("/bucket?lifecycle", configuration("<Status>Enabled</Status><Prefix/>")).await;
    invalid.expect(400, "InvalidRequest");
    assert_eq!(server.get("/bucket?lifecycle").await.text(), stored.text());
    for _ in 0..2 {
        server.delete("/bucket?lifecycle").await.expect(204, "");
        assert_eq!(server.get("/bucket?lifecycle").await.error(), missing);
    }
}

#[tokio::test]
async fn only_the_owner_sets_rules() {
    let server = Server::start().await;
    let rule = configuration("<Status>Enabled</Status><Prefix/><Expiration><Days>1</Days></Expiration>");
    for method in ["GET", "PUT", "DELETE"] {
        let guest = Request::new(method, "/bucket?lifecycle").with(|request| request.key = GUEST.to_owned());
        guest.body(rule.clone()).send(&server).await.expect(403, "AccessDenied");
    }
}

#[tokio::test]
async fn matching_objects_have_an_expiration_header() {
    let server = Server::start().await;
    let rule = "<ID>a b</ID><Status>Enabled</Status><Prefix>logs/</Prefix><Expiration><Date>2100-01-01T00:00:00Z</Date></Expiration>";
    server.put("/bucket?lifecycle", configuration(rule)).await.expect(200, "");
    let expiration = "expiry-date=\"Fri, 01 Jan 2100 00:00:00 GMT\", rule-id=\"a%20b\"";
    for response in [server.put("/bucket/logs/1", "x").await, server.head("/bucket/logs/1").await] {
        assert_eq!(response.header("x-amz-expiration"), Some(expiration));
    }
    assert_eq!(server.put("/bucket/other", "x").await.header("x-amz-expiration"), None);
}

#[tokio::test]
async fn the_minimum_size_default_is_read_back_and_replaced_with_the_rules() {
    let server = Server::start().await;
    let rule = configuration("<ID>a</ID><Status>Enabled</Status><Filter/><Expiration><Days>3</Days></Expiration>");
    let put = |size| Request::new("PUT", "/bucket?lifecycle").header(MINIMUM_SIZE, size).body(rule.clone());
    let response = put("varies_by_storage_class").send(&server).await;
    assert_eq!((response.status, response.header(MINIMUM_SIZE)), (200, Some("varies_by_storage_class")));
    put("128K").send(&server).await.expect(400, "InvalidRequest");
    let varying = server.get("/bucket?lifecycle").await;
    assert_eq!(varying.header(MINIMUM_SIZE), Some("varies_by_storage_class"));
    assert!(server.put("/bucket/key", "x").await.header("x-amz-expiration").is_some());

    server.put("/bucket?lifecycle", rule.clone()).await.expect(200, "");
    let default = server.get("/bucket?lifecycle").await;
    assert_eq!(default.header(MINIMUM_SIZE), Some("all_storage_classes_128K"));
    assert_eq!(default.text(), varying.text());
}

#[tokio::test]
async fn mistakes_in_a_rule_are_rejected_with_their_cause() {
    let server = Server::start().await;
    let expiring = |content: &str| format!("<Filter/><Expiration>{content}</Expiration>");
    let day = "<Expiration><Days>1</Days></Expiration>";
    let tag = "<Tag><Key>k</Key><Value>v</Value></Tag>";
    for (rule, cause) in [
        (expiring("<Days>1,095</Days>"), "Rule[1]/Expiration/Days (line 1): expected an integer"),
        (expiring("<Days>1y</Days>"), "found '1y'"),
        (expiring("<Date>2040-01-01</Date>"), "Date (line 1): expected a date with a time"),
        (
            expiring("<Days>1</Days><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker>"),
            "found Days and ExpiredObjectDeleteMarker",
        ),
        (format!("<filter/>{day}"), "unexpected element filter"),
        (format!("<Filter><Prefix>a</Prefix>{tag}</Filter>{day}"), "found Prefix and Tag"),
        (format!("<Filter>logs/</Filter>{day}"), "unexpected text 'logs/'"),
        (format!("<Filter Prefix='logs/'/>{day}"), "unexpected attribute Prefix"),
        (format!("<Filter><ObjectSizeGreaterThan>5GB</ObjectSizeGreaterThan></Filter>{day}"), "found '5GB'"),
        (format!("<Filter/>{day}</Rule><rule/><Rule>"), "unexpected element rule"),
    ] {
        let response = server.put("/bucket?lifecycle", configuration(&format!("<Status>Enabled</Status>{rule}"))).await;
        response.expect(400, "MalformedXML");
        assert!(response.text().contains(cause), "{}", response.text());
    }
    server.get("/bucket?lifecycle").await.expect(404, "NoSuchLifecycleConfiguration");
}
