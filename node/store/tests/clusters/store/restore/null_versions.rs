//! Restores to a time before versioning began.

use trellis_env::simulation::Simulation;
use trellis_s3api::settings::Setting;
use trellis_s3api::settings::versioning::Versioning;

use super::{Cluster, PAGE_VERSIONS, group};

#[test]
fn key_whose_oldest_version_is_a_later_null_version_is_left_alone() {
    check_null_versions(Versioning::Unversioned);
    check_null_versions(Versioning::Suspended);
}

/// `state` is the bucket's versioning state while the null versions are written.
fn check_null_versions(state: Versioning) {
    Simulation::run(1, move |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        if state == Versioning::Suspended {
            cluster.store_setting(Setting::Versioning, state.document()).await;
        }
        // The number of versions above the null version, which ends a page, starts one, or is alone.
        let keys = [("a", PAGE_VERSIONS - 1), ("b", PAGE_VERSIONS), ("c", 0), ("deleted", 0)];
        for (name, _) in keys {
            cluster.put(name, b"old").await.unwrap();
        }
        let request = cluster.restore_point().await;
        for (name, _) in keys {
            cluster.put(name, b"new").await.unwrap();
        }
        cluster.store_setting(Setting::Versioning, Versioning::Enabled.document()).await;
        for (name, later_versions) in keys {
            for _ in 0..later_versions {
                cluster.put(name, b"new").await.unwrap();
            }
        }
        cluster.delete("deleted").await.unwrap();
        cluster.put("versioned", b"new").await.unwrap();
        let before = cluster.every_version().await;

        let restored = cluster.restore_all(&request).await;
        assert_eq!(restored.totals.no_history, group(9, &["a", "b", "c", "deleted"]));
        assert_eq!(restored.totals.hide, group(3, &["versioned"]));
        assert_eq!(cluster.every_version().await.len(), before.len() + 1);
        for name in ["a", "b", "c"] {
            assert_eq!(cluster.get(name).await.unwrap(), b"new", "{name}");
        }
    });
}

#[test]
fn key_whose_null_version_was_replaced_during_a_suspension_is_left_alone() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        // The number of versions below the new null version. The second key's versions span two pages.
        let keys = [("a", 1), ("b", PAGE_VERSIONS)];
        for (name, _) in keys {
            cluster.put(name, b"old").await.unwrap();
        }
        let request = cluster.restore_point().await;
        let set = async |state: Versioning| cluster.store_setting(Setting::Versioning, state.document()).await;
        set(Versioning::Enabled).await;
        for (name, versions) in keys {
            for _ in 0..versions {
                cluster.put(name, b"versioned").await.unwrap();
            }
        }
        set(Versioning::Suspended).await;
        for (name, _) in keys {
            cluster.put(name, b"new").await.unwrap();
        }
        set(Versioning::Enabled).await;

        let restored = cluster.restore_all(&request).await;
        assert_eq!(restored.totals.no_history, group(6, &["a", "b"]));
        assert_eq!(restored.totals.changes(), 0);
    });
}
