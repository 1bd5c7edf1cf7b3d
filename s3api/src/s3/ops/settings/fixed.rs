//! Questions about what cannot be set here: they are answered truthfully, as many clients ask before they start.

use crate::http::answer::Answer;
use crate::http::fault::{Code, Fault};
use crate::http::xml::document;
use crate::routing::operation::Operation;
use crate::s3::call::Call;
use crate::s3::door::Door;
use crate::s3::ops::action;
use crate::store::ObjectStore;

/// Answers for a bucket that exists.
pub(crate) async fn answer<S: ObjectStore>(
    door: &Door<S>,
    operation: &'static Operation,
    call: Call,
) -> Result<Answer, Fault> {
    call.bucket(door, action(operation)).await?;
    fixed(operation.name).map(Answer::xml)
}

/// The answer of each operation.
fn fixed(operation: &str) -> Result<String, Fault> {
    let (root, content) = match operation {
        "GetBucketAbac" => ("AbacStatus", "<Status>Disabled</Status>".to_owned()),
        "GetBucketAccelerateConfiguration" => ("AccelerateConfiguration", String::new()),
        "GetBucketLogging" => ("BucketLoggingStatus", String::new()),
        "GetBucketRequestPayment" => ("RequestPaymentConfiguration", "<Payer>BucketOwner</Payer>".to_owned()),
        "ListBucketAnalyticsConfigurations" => ("ListBucketAnalyticsConfigurationsResult", whole()),
        "ListBucketIntelligentTieringConfigurations" => ("ListIntelligentTieringConfigurationsResult", whole()),
        "ListBucketInventoryConfigurations" => ("ListInventoryConfigurationsResult", whole()),
        "ListBucketMetricsConfigurations" => ("ListMetricsConfigurationsResult", whole()),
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
        other => return Err(Fault::not_implemented(other)),
    };
    Ok(document(root, &content))
}

/// The end of a list without entries.
fn whole() -> String {
    "<IsTruncated>false</IsTruncated>".to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routing::operation::Support;
    use crate::routing::table::TABLE;

    #[test]
    fn every_fixed_operation_has_its_answer() {
        for row in TABLE.iter().filter(|row| row.support == Support::Fixed) {
            let code = fixed(row.name).err().map(|fault| fault.code);
            assert_ne!(code, Some(Code::NotImplemented), "{}", row.name);
        }
    }
}
