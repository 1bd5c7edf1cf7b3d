//! Tags and descriptions on a cluster.

use trellis_store::access::identity::{Holder, IdentityError, Labels, Precondition};

use super::{Cluster, Simulation};

const DOCUMENT: &str = r#"{"Statement": {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}}"#;

#[test]
fn recreated_policy_has_no_earlier_labels_and_one_creation_wins() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let [first, second] = [0, 1].map(|node| &cluster.nodes[node].store);
        let holder = Holder::Policy("read".to_owned());
        let describe = |labels: &mut Labels| "old".clone_into(&mut labels.description);
        let result = first.change_labels(&holder, &describe).await;
        assert!(matches!(result, Err(IdentityError::NotFound(_))), "{result:?}");
        first.put_policy("read", DOCUMENT).await.unwrap();
        first.change_labels(&holder, &describe).await.unwrap();
        first.remove_stale_labels(&holder).await.unwrap();

        // An interrupted deletion leaves the labels behind, as does one by an earlier release.
        let written_by = first.entry("policy", "read").await.unwrap().map(|entry| entry.written_by);
        assert_eq!(first.change_entry("policy", "read", written_by, None).await, Ok(true));
        assert_eq!(second.labels(&holder).await.unwrap().description, "old");

        let results = tokio::join!(
            first.put_policy_if(Precondition::Absent, "read", DOCUMENT),
            second.put_policy_if(Precondition::Absent, "read", DOCUMENT)
        );
        let is_exclusive =
            matches!(results, (Ok(_), Err(IdentityError::Exists(_))) | (Err(IdentityError::Exists(_)), Ok(_)));
        assert!(is_exclusive, "{results:?}");
        assert!(first.all_labels().await.unwrap().is_empty());
    });
}
