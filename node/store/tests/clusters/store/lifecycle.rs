//! Lifecycle rules expire matching objects when they are due, and spare objects that were overwritten since.

use std::time::Duration;

use trellis_env::simulation::Simulation;
use trellis_s3api::error::StoreError;
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::ObjectStore;

use super::collection::{Cluster, block_hashes, bytes};
use super::incomplete_uploads::default_upload_limits;

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

impl Cluster {
    pub(super) async fn set_rules(&self, rules: Option<&str>) {
        let document = rules.map(|rules| format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>"));
        let change = SettingsChange::from([(Setting::Lifecycle, document)]);
        let request = self.stores[0].change_settings(&self.origin, &self.bucket, change);
        request.await.unwrap();
    }

    pub(super) async fn has_object(&self, name: &str) -> bool {
        match self.get(name).await {
            Ok(_) => true,
            Err(StoreError::NoSuchKey) => false,
            Err(error) => panic!("{error}"),
        }
    }
}

#[test]
fn due_objects_and_uploads_expire_and_an_overwrite_resets_the_age() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start_with(simulation, default_upload_limits()).await;
        let action = "<Status>Enabled</Status><Filter><Prefix>logs/</Prefix></Filter>";
        cluster
            .set_rules(Some(&format!(
                "<Rule><ID>1</ID>{action}<Expiration><Days>2</Days></Expiration></Rule>\
                 <Rule><ID>2</ID>{action}<AbortIncompleteMultipartUpload><DaysAfterInitiation>2</DaysAfterInitiation>\
                 </AbortIncompleteMultipartUpload></Rule>"
            )))
            .await;
        let (old, surviving) = (bytes(1, 2), bytes(2, 2));
        for (name, content) in [("logs/old", &old), ("logs/new", &surviving), ("else", &surviving)] {
            cluster.put(name, content).await.unwrap();
        }
        let upload = cluster.start_upload("logs/upload").await;
        cluster.upload_part("logs/upload", &upload, 1, &bytes(3, 1)).await;
        cluster.sleep(DAY + DAY / 2).await;
        assert!(cluster.has_object("logs/old").await && cluster.has_object("logs/new").await);
        // Overwriting an object with the same content resets its age.
        cluster.put("logs/new", &surviving).await.unwrap();

        cluster.sleep(DAY + DAY / 2 + 2 * HOUR).await;
        assert!(!cluster.has_object("logs/old").await && cluster.has_object("logs/new").await);
        cluster.sleep(2 * DAY).await;
        assert!(!cluster.has_object("logs/new").await && cluster.has_object("else").await);
        assert_eq!(
            cluster.stored_blocks(&[0, 1, 2]),
            block_hashes(&surviving),
            "the upload must be aborted too"
        );
    });
}

#[test]
fn removed_rules_expire_nothing() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::start_with(simulation, default_upload_limits()).await;
        let rule = "<Rule><Status>Enabled</Status><Filter/><Expiration><Days>1</Days></Expiration></Rule>";
        cluster.set_rules(Some(rule)).await;
        cluster.put("a", &bytes(1, 1)).await.unwrap();
        cluster.sleep(DAY / 2).await;
        cluster.set_rules(None).await;
        cluster.sleep(3 * DAY).await;
        assert!(cluster.has_object("a").await);
        cluster.set_rules(Some(rule)).await;
        cluster.sleep(2 * HOUR).await;
        assert!(!cluster.has_object("a").await);
    });
}
