# promtool test rules deploy/monitoring/alerts.test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  - name: a healthy cluster raises no alert
    interval: 1m
    input_series:
      - { series: 'up{job="trellis", instance="a"}', values: "1x300" }
      - { series: 'trellis_serving{instance="a"}', values: "1x300" }
      - { series: 'trellis_health_state{instance="a", state="healthy"}', values: "1x300" }
      - { series: 'trellis_health_state{instance="a", state="degraded"}', values: "0x300" }
      - { series: 'trellis_health_state{instance="a", state="unavailable"}', values: "0x300" }
      - { series: 'trellis_disk_full{instance="a", folder="/data"}', values: "0x300" }
      - { series: 'trellis_disk_stalled{instance="a", folder="/data"}', values: "0x300" }
      - { series: 'trellis_copies_full{instance="a"}', values: "1x300" }
      - { series: 'trellis_node_connected{instance="a", node="2", zone="office"}', values: "1x300" }
      - { series: 'trellis_s3_requests_total{instance="a", operation="GetObject", code="200"}', values: "0+600x300" }
      - { series: 'trellis_s3_requests_total{instance="a", operation="GetObject", code="503"}', values: "0+1x300" }
      - { series: 'trellis_disk_free_bytes{instance="a", folder="/data"}', values: "500x300" }
      - { series: 'trellis_disk_size_bytes{instance="a", folder="/data"}', values: "1000x300" }
      - { series: 'trellis_disk_in_use{instance="a", folder="/data"}', values: "1x300" }
      - { series: 'trellis_layouts_active{instance="a"}', values: "1x300" }
      - { series: 'trellis_layout_shares_synced{instance="a"}', values: "1536x300" }
      - { series: 'trellis_starts_total{instance="a"}', values: "7x300" }
    promql_expr_test:
      - { expr: 'count(ALERTS) or vector(0)', eval_time: 5h, exp_samples: [{ labels: "{}", value: 0 }] }

  - name: a node that one other does not reach
    interval: 1m
    input_series:
      - { series: 'trellis_node_connected{instance="a", node="2", zone="office"}', values: "1x300" }
      - { series: 'trellis_node_connected{instance="c", node="2", zone="office"}', values: "0x300" }
    alert_rule_test:
      - eval_time: 10m
        alertname: TrellisNodeAway
        exp_alerts: []
      - eval_time: 16m
        alertname: TrellisNodeAway
        exp_alerts:
          - exp_labels: { severity: warning, node: "2", zone: office }
            exp_annotations:
              summary: Node 2 in zone office is unreachable from at least one other node
              runbook: "Start the node or check its network; if it has failed permanently, replace it: docs/operate/replace-a-node.md"

  - name: a change of the layout that goes on, and one that does not
    interval: 1m
    input_series:
      - { series: 'trellis_layouts_active{instance="a"}', values: "2x600" }
      - { series: 'trellis_layout_shares_synced{instance="a"}', values: "0+1x120 120x480" }
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="TrellisLayoutStuck"}) or vector(0)', eval_time: 3h, exp_samples: [{ labels: "{}", value: 0 }] }
      - { expr: 'count(ALERTS{alertname="TrellisLayoutStuck", alertstate="firing"})', eval_time: 7h, exp_samples: [{ labels: "{}", value: 1 }] }

  - name: re-replication counts down for one node, is blocked for another, and is on hold for a third
    interval: 1m
    input_series:
      - { series: 'trellis_healing_countdown_seconds{instance="a", node="1", change="leave-out"}', values: "86400-60x100" }
      - { series: 'trellis_healing_blocked{instance="a", node="2", change="leave-out", guard="zones"}', values: "1x100" }
      - { series: 'trellis_healing_blocked{instance="a", node="3", change="leave-out", guard="hold"}', values: "1x100" }
    promql_expr_test:
      - expr: 'count by (alertname, node) (ALERTS{alertstate="firing"})'
        eval_time: 1h
        exp_samples:
          - { labels: '{alertname="TrellisHealingPending", node="1"}', value: 1 }
          - { labels: '{alertname="TrellisHealingBlocked", node="2"}', value: 1 }

  - name: one disk is nearly full, and another is away
    interval: 1m
    input_series:
      - { series: 'trellis_disk_free_bytes{instance="a", folder="/mnt/a"}', values: "50x100" }
      - { series: 'trellis_disk_size_bytes{instance="a", folder="/mnt/a"}', values: "1000x100" }
      - { series: 'trellis_disk_in_use{instance="a", folder="/mnt/b"}', values: "0x100" }
    promql_expr_test:
      - expr: 'count by (alertname, folder) (ALERTS{alertstate="firing"})'
        eval_time: 90m
        exp_samples:
          - { labels: '{alertname="TrellisDiskNearlyFull", folder="/mnt/a"}', value: 1 }
          - { labels: '{alertname="TrellisDiskAway", folder="/mnt/b"}', value: 1 }

  - name: a node that crashes again and again
    interval: 1m
    input_series:
      - { series: 'trellis_starts_total{instance="a"}', values: "7x59 8+1x60" }
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="TrellisRestarts"})', eval_time: 70m, exp_samples: [{ labels: "{}", value: 1 }] }

  - name: a degraded cluster raises one alert, but not during a short restart
    interval: 1m
    input_series:
      - { series: 'trellis_health_state{instance="a", state="degraded"}', values: "1x10 0x19 1x60" }
      - { series: 'trellis_health_state{instance="b", state="degraded"}', values: "1x10 0x19 1x60" }
    promql_expr_test:
      - { expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 50m, exp_samples: [{ labels: "{}", value: 0 }] }
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 70m
        exp_samples: [{ labels: '{alertname="TrellisDegraded"}', value: 1 }]

  - name: an unavailable node raises one alert for its cause
    interval: 1m
    input_series:
      - { series: 'trellis_health_state{instance="no-quorum", state="unavailable"}', values: "1x20" }
      - { series: 'trellis_serving{instance="no-quorum"}', values: "0x20" }
      - { series: 'trellis_health_state{instance="stalled", state="unavailable"}', values: "1x20" }
      - { series: 'trellis_serving{instance="stalled"}', values: "1x20" }
    promql_expr_test:
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="TrellisNotServing", instance="no-quorum"}', value: 1 }
          - { labels: '{alertname="TrellisUnavailable", instance="stalled"}', value: 1 }

  - name: stalled and full disks are named
    interval: 1m
    input_series:
      - { series: 'trellis_disk_stalled{instance="a", folder="/mnt/a"}', values: "1x20" }
      - { series: 'trellis_disk_full{instance="a", folder="/mnt/b"}', values: "1x20" }
      - { series: 'trellis_takes_new_data{instance="a"}', values: "1x20" }
      - { series: 'trellis_disk_full{instance="b", folder="/data"}', values: "1x20" }
      - { series: 'trellis_takes_new_data{instance="b"}', values: "0x20" }
    promql_expr_test:
      - expr: 'count by (alertname, instance, folder) (ALERTS{alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="TrellisDiskStalled", instance="a", folder="/mnt/a"}', value: 1 }
          - { labels: '{alertname="TrellisBlockDiskFull", instance="a", folder="/mnt/b"}', value: 1 }
          - { labels: '{alertname="TrellisDiskFull", instance="b"}', value: 1 }

  - name: a read-only data directory is not reported as full
    interval: 1m
    input_series:
      - { series: 'trellis_takes_new_data{instance="a"}', values: "0x20" }
      - { series: 'trellis_disk_full{instance="a", folder="/data"}', values: "0x20" }
      - { series: 'trellis_disk_in_use{instance="a", folder="/data"}', values: "0x20" }
    promql_expr_test:
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="TrellisDiskAway", instance="a"}', value: 1 }

  - name: a webhook that fails until its queue is full, and one that fails briefly
    interval: 1m
    input_series:
      - { series: 'trellis_webhook_failing_buckets{instance="a", webhook="audit"}', values: "1x60 0x120" }
      - { series: 'trellis_webhook_events_lost_total{instance="a", webhook="audit"}', values: "0x50 5x130" }
      - { series: 'trellis_webhook_failing_buckets{instance="a", webhook="index"}', values: "1x10 0x170" }
      - { series: 'trellis_webhook_events_lost_total{instance="a", webhook="index"}', values: "0x180" }
    promql_expr_test:
      - expr: 'count by (alertname, webhook) (ALERTS{alertstate="firing"})'
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="TrellisWebhookFailing", webhook="audit"}', value: 1 }
      - expr: 'count by (alertname, webhook) (ALERTS{alertstate="firing"})'
        eval_time: 70m
        exp_samples:
          - { labels: '{alertname="TrellisWebhookEventsLost", webhook="audit"}', value: 1 }
      - { expr: 'count(ALERTS) or vector(0)', eval_time: 150m, exp_samples: [{ labels: "{}", value: 0 }] }

  - name: inodes and file descriptors run out, and a certificate expires
    interval: 1m
    input_series:
      - { series: 'trellis_disk_inodes{instance="ample", folder="/mnt/a"}', values: "10000x100" }
      - { series: 'trellis_disk_free_inodes{instance="ample", folder="/mnt/a"}', values: "5000x100" }
      - { series: 'trellis_disk_inodes{instance="low", folder="/mnt/a"}', values: "10000x100" }
      - { series: 'trellis_disk_free_inodes{instance="low", folder="/mnt/a"}', values: "500x100" }
      - { series: 'trellis_disk_inodes{instance="none", folder="/mnt/a"}', values: "10000x100" }
      - { series: 'trellis_disk_free_inodes{instance="none", folder="/mnt/a"}', values: "0x100" }
      - { series: 'process_open_fds{job="trellis", instance="crowded"}', values: "900x100" }
      - { series: 'process_max_fds{job="trellis", instance="crowded"}', values: "1024x100" }
      - { series: 'trellis_certificate_expiry_timestamp_seconds{instance="expired", file="a.pem"}', values: "3600x100" }
      - { series: 'trellis_certificate_expiry_timestamp_seconds{instance="valid", file="a.pem"}', values: "9000000x100" }
    promql_expr_test:
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 90m
        exp_samples:
          - { labels: '{alertname="TrellisInodesLow", instance="low"}', value: 1 }
          - { labels: '{alertname="TrellisInodesExhausted", instance="none"}', value: 1 }
          - { labels: '{alertname="TrellisDescriptorsLow", instance="crowded"}', value: 1 }
          - { labels: '{alertname="TrellisCertificateExpired", instance="expired"}', value: 1 }

  - name: one backup is current, one is old and one has never completed
    interval: 1m
    input_series:
      - { series: 'trellis_backups{instance="a"}', values: "3x100" }
      - { series: 'trellis_backup_age_seconds{instance="a", backup="current"}', values: "180000+60x100" }
      - { series: 'trellis_backup_completed{instance="a", backup="current"}', values: "1x100" }
      - { series: 'trellis_backup_max_age_seconds{instance="a", backup="current"}', values: "216000x100" }
      - { series: 'trellis_backup_age_seconds{instance="a", backup="old"}', values: "216000+60x100" }
      - { series: 'trellis_backup_completed{instance="a", backup="old"}', values: "1x100" }
      - { series: 'trellis_backup_max_age_seconds{instance="a", backup="old"}', values: "216000x100" }
      - { series: 'trellis_backup_age_seconds{instance="b", backup="old"}', values: "216000+60x100" }
      - { series: 'trellis_backup_completed{instance="b", backup="old"}', values: "1x100" }
      - { series: 'trellis_backup_max_age_seconds{instance="b", backup="old"}', values: "216000x100" }
      - { series: 'trellis_backup_age_seconds{instance="a", backup="failing"}', values: "86400+60x100" }
      - { series: 'trellis_backup_completed{instance="a", backup="failing"}', values: "0x100" }
      - { series: 'trellis_backup_max_age_seconds{instance="a", backup="failing"}', values: "216000x100" }
      - { series: 'trellis_backup_age_seconds{instance="a", backup="new"}', values: "0+60x100" }
      - { series: 'trellis_backup_completed{instance="a", backup="new"}', values: "0x100" }
      - { series: 'trellis_backup_max_age_seconds{instance="a", backup="new"}', values: "216000x100" }
    promql_expr_test:
      - expr: 'count by (alertname, backup) (ALERTS{alertstate="firing"})'
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="TrellisBackupOld", backup="old"}', value: 1 }
          - { labels: '{alertname="TrellisBackupNeverCompleted", backup="failing"}', value: 1 }

  - name: a weekly backup is old only after its own limit
    interval: 1m
    input_series:
      - { series: 'trellis_backup_age_seconds{instance="a", backup="weekly"}', values: "600000+60x100" }
      - { series: 'trellis_backup_completed{instance="a", backup="weekly"}', values: "1x100" }
      - { series: 'trellis_backup_max_age_seconds{instance="a", backup="weekly"}', values: "691200x100" }
      - { series: 'trellis_backup_age_seconds{instance="a", backup="missed"}', values: "691200+60x100" }
      - { series: 'trellis_backup_completed{instance="a", backup="missed"}', values: "1x100" }
      - { series: 'trellis_backup_max_age_seconds{instance="a", backup="missed"}', values: "691200x100" }
    promql_expr_test:
      - expr: 'count by (alertname, backup) (ALERTS{alertstate="firing"})'
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="TrellisBackupOld", backup="missed"}', value: 1 }

  - name: a bucket has one alert from 90% of either limit, unless the limit is zero
    interval: 1m
    input_series:
      - { series: 'trellis_bucket_bytes{instance="a", bucket="large"}', values: "90x30" }
      - { series: 'trellis_bucket_quota_bytes{instance="a", bucket="large"}', values: "100x30" }
      - { series: 'trellis_bucket_objects{instance="a", bucket="large"}', values: "1x30" }
      - { series: 'trellis_bucket_quota_objects{instance="a", bucket="large"}', values: "10x30" }
      - { series: 'trellis_bucket_bytes{instance="a", bucket="many"}', values: "10x30" }
      - { series: 'trellis_bucket_quota_bytes{instance="a", bucket="many"}', values: "100x30" }
      - { series: 'trellis_bucket_objects{instance="a", bucket="many"}', values: "10x30" }
      - { series: 'trellis_bucket_quota_objects{instance="a", bucket="many"}', values: "10x30" }
      - { series: 'trellis_bucket_bytes{instance="a", bucket="roomy"}', values: "89x30" }
      - { series: 'trellis_bucket_quota_bytes{instance="a", bucket="roomy"}', values: "100x30" }
      - { series: 'trellis_bucket_objects{instance="a", bucket="roomy"}', values: "8x30" }
      - { series: 'trellis_bucket_quota_objects{instance="a", bucket="roomy"}', values: "10x30" }
      - { series: 'trellis_bucket_bytes{instance="a", bucket="closed"}', values: "5x30" }
      - { series: 'trellis_bucket_quota_bytes{instance="a", bucket="closed"}', values: "0x30" }
      - { series: 'trellis_bucket_objects{instance="a", bucket="closed"}', values: "5x30" }
      - { series: 'trellis_bucket_quota_objects{instance="a", bucket="closed"}', values: "0x30" }
      - { series: 'trellis_bucket_bytes{instance="b", bucket="large"}', values: "90x30" }
      - { series: 'trellis_bucket_quota_bytes{instance="b", bucket="large"}', values: "100x30" }
      - { series: 'trellis_bucket_bytes{instance="a", bucket="unlimited"}', values: "1000x30" }
    promql_expr_test:
      - expr: 'count by (alertname, bucket) (ALERTS{alertstate="firing"})'
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="TrellisQuotaNearlyFull", bucket="large"}', value: 1 }
          - { labels: '{alertname="TrellisQuotaNearlyFull", bucket="many"}', value: 1 }
