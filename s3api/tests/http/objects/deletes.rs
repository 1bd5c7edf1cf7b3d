//! Batch deletes, and deletes that are conditional on the size or modification time.

use super::send;
use crate::common::Server;

#[tokio::test]
async fn batch_delete_reports_a_result_for_each_key() {
    let server = Server::start().await;
    for key in ["a", "b", "c%01d"] {
        server.put(&format!("/bucket/{key}"), key).await.expect(200, "");
    }
    let long = "x".repeat(1025);
    let document = format!(
        "<Delete><Object><Key>a</Key></Object><Object><Key>none</Key></Object><Object><Key>c&#x1;d</Key></Object>\
         <Object><Key>b</Key><ETag>\"other\"</ETag></Object><Object><Key>{long}</Key></Object>\
         <Object><Key>b</Key><VersionId>7</VersionId></Object></Delete>"
    );
    let response = server.post("/bucket?delete", document).await;
    assert_eq!(response.status, 200);
    assert_eq!(response.elements("Code"), ["PreconditionFailed", "KeyTooLongError", "InvalidArgument"]);
    assert_eq!(response.text().matches("<Deleted>").count(), 3);
    assert_eq!(server.get("/bucket?list-type=2").await.elements("Key"), ["b"]);
    let quiet = "<Delete><Quiet>true</Quiet><Object><Key>b</Key></Object></Delete>";
    let response = server.post("/bucket?delete", quiet).await;
    assert_eq!((response.status, response.text().contains("Deleted>")), (200, false));
    let too_many = format!("<Delete>{}</Delete>", "<Object><Key>a</Key></Object>".repeat(1001));
    server.post("/bucket?delete", too_many).await.expect(400, "MalformedXML");
}

#[tokio::test]
async fn delete_can_be_conditional_on_size_and_modification_time() {
    let server = Server::start().await;
    const SIZE: &str = "x-amz-if-match-size";
    const TIME: &str = "x-amz-if-match-last-modified-time";
    let delete = async |headers: &[(&str, &str)]| send(&server, "DELETE", "/bucket/a", headers).await;
    server.put("/bucket/a", "hello").await.expect(200, "");
    let head = server.head("/bucket/a").await;
    let modified = head.header("last-modified").unwrap();
    let other_time = "Fri, 24 May 2013 00:00:00 GMT";
    delete(&[(SIZE, "4")]).await.expect(412, "PreconditionFailed");
    delete(&[(TIME, other_time)]).await.expect(412, "PreconditionFailed");
    delete(&[(SIZE, "5"), (TIME, other_time)]).await.expect(412, "PreconditionFailed");
    delete(&[(SIZE, "5"), ("if-match", "\"b\"")]).await.expect(412, "PreconditionFailed");
    delete(&[(SIZE, "five")]).await.expect(400, "InvalidArgument");
    delete(&[(TIME, "now")]).await.expect(400, "InvalidArgument");
    assert_eq!(server.head("/bucket/a").await.status, 200);
    delete(&[(SIZE, "5"), (TIME, modified)]).await.expect(204, "");
    assert_eq!(server.head("/bucket/a").await.status, 404);
    delete(&[(SIZE, "5")]).await.expect(204, "");
    delete(&[(SIZE, "5"), ("if-match", "*")]).await.expect(404, "NoSuchKey");

    server.put("/bucket/a", "hello").await.expect(200, "");
    let batch_delete = async |fields: &str| {
        let document = format!("<Delete><Object><Key>a</Key>{fields}</Object></Delete>");
        server.post("/bucket?delete", document).await.elements("Code")
    };
    assert_eq!(batch_delete("<Size>4</Size>").await, ["PreconditionFailed"]);
    let time = format!("<LastModifiedTime>{other_time}</LastModifiedTime>");
    assert_eq!(batch_delete(&time).await, ["PreconditionFailed"]);
    assert!(batch_delete("<Size>5</Size>").await.is_empty());
    assert_eq!(server.head("/bucket/a").await.status, 404);
}
