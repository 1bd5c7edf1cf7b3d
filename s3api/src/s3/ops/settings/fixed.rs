//! Reads of bucket settings that are not supported. They report the feature as disabled or absent instead of failing,
//! because many clients query them at startup.

use crate::http::error::{Code, S3Error};
use crate::http::response::S3Response;
use crate::http::xml::document;
use crate::routing::operation::Operation;
use crate::s3::ops::required_grant;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;

/// Authorises the request, and returns the constant response of its operation.
pub(crate) async fn handle(
    server: &ServerState,
    operation: &'static Operation,
    request: S3Request,
) -> Result<S3Response, S3Error> {
    request.authorize(server, required_grant(operation)).await?;
    constant_document(operation.name).map(S3Response::xml)
}

/// The constant document or error of an operation.
fn constant_document(operation: &str) -> Result<String, S3Error> {
    let (root, content) = match operation {
        "GetBucketAbac" => ("AbacStatus", "<Status>Disabled</Status>".to_owned()),
        "GetBucketAccelerateConfiguration" => ("AccelerateConfiguration", String::new()),
        "GetBucketLogging" => ("BucketLoggingStatus", String::new()),
        "GetBucketRequestPayment" => ("RequestPaymentConfiguration", "<Payer>BucketOwner</Payer>".to_owned()),
        "ListBucketAnalyticsConfigurations" => ("ListBucketAnalyticsConfigurationsResult", empty_listing()),
        "ListBucketIntelligentTieringConfigurations" => ("ListIntelligentTieringConfigurationsResult", empty_listing()),
        "ListBucketInventoryConfigurations" => ("ListInventoryConfigurationsResult", empty_listing()),
        "ListBucketMetricsConfigurations" => ("ListMetricsConfigurationsResult", empty_listing()),
        "GetObjectTagging" => ("Tagging", "<TagSet></TagSet>".to_owned()),
        "GetBucketCors" => return Err(Code::NoSuchCORSConfiguration.into()),
        "GetBucketLifecycleConfiguration" => return Err(Code::NoSuchLifecycleConfiguration.into()),
        "GetBucketMetadataConfiguration" => return Err(Code::MetadataConfigurationNotFound.into()),
        "GetBucketReplication" => return Err(Code::ReplicationConfigurationNotFoundError.into()),
        "GetBucketTagging" => return Err(Code::NoSuchTagSet.into()),
        "GetBucketWebsite" => return Err(Code::NoSuchWebsiteConfiguration.into()),
        "GetBucketAnalyticsConfiguration"
        | "GetBucketIntelligentTieringConfiguration"
        | "GetBucketInventoryConfiguration"
        | "GetBucketMetricsConfiguration"
        | "DeleteBucketAnalyticsConfiguration"
        | "DeleteBucketIntelligentTieringConfiguration"
        | "DeleteBucketInventoryConfiguration"
        | "DeleteBucketMetricsConfiguration" => return Err(Code::NoSuchConfiguration.into()),
        other => return Err(S3Error::not_implemented(other)),
    };
    Ok(document(root, &content))
}

/// The content of an empty listing.
fn empty_listing() -> String {
    "<IsTruncated>false</IsTruncated>".to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routing::operation::Support;
    use crate::routing::table::TABLE;

    #[test]
    fn every_fixed_operation_has_a_response() {
        for row in TABLE.iter().filter(|row| row.support == Support::Fixed) {
            let code = constant_document(row.name).err().map(|error| error.code);
            assert_ne!(code, Some(Code::NotImplemented), "{}", row.name);
        }
    }
}
