# Alert rules for Prometheus: list this file under `rule_files`. The rules assume a job named `trellis`, as in
# docs/reference/metrics.md. Each `runbook` gives the first step and the page of the manual that has the procedure.
groups:
  - name: trellis
    rules:
      - alert: TrellisDown
        expr: up{job="trellis"} == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not respond to Prometheus"
          runbook: "Run `systemctl status trellis` on that node; a failed start logs its cause: docs/operate/recovery.md"

      - alert: TrellisNotServing
        expr: trellis_serving == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is not serving clients"
          runbook: "Run `trellis status` on that node for the cause: docs/operate/recovery.md"

      - alert: TrellisUnavailable
        expr: trellis_health_state{state="unavailable"} == 1 unless on (instance) trellis_serving == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is connected to a quorum, but cannot serve some requests"
          runbook: "Run `trellis status` on that node to list the problems: docs/operate/monitoring.md"

      - alert: TrellisDegraded
        expr: max(trellis_health_state{state="degraded"}) == 1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The cluster is degraded"
          runbook: "Run `trellis status` to list the problems and the next steps: docs/operate/monitoring.md"

      - alert: TrellisRequestsFail
        expr: >-
          sum by (instance) (rate(trellis_s3_requests_total{code=~"5.."}[5m]))
          / sum by (instance) (rate(trellis_s3_requests_total[5m])) > 0.01
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} fails {{ $value | humanizePercentage }} of requests with a server error"
          runbook: "Check `trellis status` and the access log: docs/operate/monitoring.md"

      - alert: TrellisCertificateEnds
        expr: trellis_certificates_ending > 0
        labels: { severity: warning }
        annotations:
          summary: "A certificate of {{ $labels.instance }} is invalid or overdue for renewal"
          runbook: "Find the certificate with `trellis status` on that node, and renew it: docs/deploy/tls.md"

      - alert: TrellisCertificateExpired
        expr: trellis_certificate_expiry_timestamp_seconds < time()
        labels: { severity: critical }
        annotations:
          summary: "The certificate {{ $labels.file }} of {{ $labels.instance }} has expired, so clients cannot connect"
          runbook: "Renew the certificate; the node reloads it automatically: docs/deploy/tls.md"

      - alert: TrellisNodeAway
        expr: min by (node, zone) (trellis_node_connected) == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.node }} in zone {{ $labels.zone }} is unreachable from at least one other node"
          runbook: "Start the node or check its network; if it has failed permanently, replace it: docs/operate/replace-a-node.md"

      - alert: TrellisLinkUnstable
        expr: increase(trellis_node_connections_lost_total[1h]) > 10
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} repeatedly lost its connection to {{ $labels.node }} in zone {{ $labels.zone }}"
          runbook: "Check the network between the nodes; `trellis status --full` shows latency and connection errors: docs/operate/monitoring.md"

      - alert: TrellisCopiesMissing
        expr: min(trellis_copies_full) == 0
        for: 2h
        labels: { severity: warning }
        annotations:
          summary: "Some replicas are not in sync"
          runbook: "Run `trellis status` for the cause and the next step: docs/operate/monitoring.md"

      - alert: TrellisBlocksLost
        expr: max(trellis_lost_blocks) > 0
        labels: { severity: critical }
        annotations:
          summary: "No replica remains of {{ $value }} referenced blocks"
          runbook: "`trellis repair lost` lists the affected objects; offline nodes and disks may still have the blocks: docs/operate/repair-and-scrub.md"

      - alert: TrellisDiskFull
        expr: trellis_takes_new_data == 0 unless on (instance) max by (instance) (trellis_disk_full) == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no free space for new data"
          runbook: "Delete data or add capacity: docs/operate/disks.md"

      - alert: TrellisBlockDiskFull
        expr: trellis_disk_full == 1 unless on (instance) trellis_takes_new_data == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.folder }} on {{ $labels.instance }} has no free space for new blocks"
          runbook: "Delete data or add capacity: docs/operate/disks.md"

      - alert: TrellisDiskNearlyFull
        expr: trellis_disk_free_bytes / trellis_disk_size_bytes < 0.1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.folder }} on {{ $labels.instance }} has {{ $value | humanizePercentage }} free space"
          runbook: "Add a disk or a node before it is full: docs/operate/disks.md"

      - alert: TrellisInodesLow
        expr: trellis_disk_free_inodes > 0 and trellis_disk_free_inodes / trellis_disk_inodes < 0.1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.folder }} on {{ $labels.instance }} has only {{ $value | humanize }} free inodes"
          runbook: "Delete files or add a disk before the inodes run out: docs/operate/disks.md"

      - alert: TrellisInodesExhausted
        expr: trellis_disk_free_inodes == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.folder }} on {{ $labels.instance }} is out of inodes, and stores no new blocks"
          runbook: "Delete files or add a disk; `df -i` shows the inodes: docs/operate/disks.md"

      - alert: TrellisDescriptorsLow
        expr: process_open_fds{job="trellis"} / process_max_fds{job="trellis"} > 0.8
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors"
          runbook: "Check for clients that leak connections, or raise `LimitNOFILE=`: docs/reference/deployment.md"

      - alert: TrellisDiskAway
        expr: trellis_disk_in_use == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.folder }} on {{ $labels.instance }} is missing or read-only"
          runbook: "Mount the disk for writing, or replace it: docs/operate/disks.md"

      - alert: TrellisDiskStalled
        expr: trellis_disk_stalled == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Writes to {{ $labels.folder }} on {{ $labels.instance }} do not complete"
          runbook: "Check the kernel log and whether the file system is frozen: docs/operate/disks.md"

      - alert: TrellisDiskDamagesData
        expr: increase(trellis_damaged_blocks_total[1d]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} found corrupt blocks, which are being repaired from other replicas"
          runbook: "Check the kernel log and the disk's SMART data (smartctl), and replace the disk: docs/operate/disks.md"

      - alert: TrellisBlocksNotRead
        expr: time() - trellis_blocks_read_since_timestamp_seconds > 60 * 86400
        labels: { severity: warning }
        annotations:
          summary: "Some blocks have not been scrubbed for more than 60 days"
          runbook: "Run `trellis worker list` on each node for the progress of the scrub: docs/operate/monitoring.md"

      - alert: TrellisLayoutStuck
        expr: trellis_layouts_active > 1 and changes(trellis_layout_shares_synced[2h]) == 0
        for: 2h
        labels: { severity: warning }
        annotations:
          summary: "A data migration is not making progress"
          runbook: "Run `trellis layout history` to see what it is waiting for: docs/operate/add-and-remove-nodes.md"

      - alert: TrellisHealingPending
        expr: min by (node) (trellis_healing_countdown_seconds{change="leave-out"})
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The data of node {{ $labels.node }} will be re-replicated in {{ $value | humanizeDuration }}"
          runbook: "Start the node, or run `trellis layout hold 3d` if it will return later: docs/operate/automatic-re-replication.md"

      - alert: TrellisHealingBlocked
        expr: max by (node, change, guard) (trellis_healing_blocked{guard!~"hold|migration"}) == 1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.guard }} guard blocks the automatic change ({{ $labels.change }}) of node {{ $labels.node }}"
          runbook: "Run `trellis status --full` for the cause and the next step: docs/operate/automatic-re-replication.md"

      - alert: TrellisLayoutForgotten
        expr: trellis_layout_staged_changes > 0
        for: 1d
        labels: { severity: info }
        annotations:
          summary: "Layout changes are staged on {{ $labels.instance }} but have not been applied"
          runbook: "Run `trellis layout preview`, then `trellis layout apply` or `revert`: docs/operate/add-and-remove-nodes.md"

      - alert: TrellisWorkerPaused
        expr: trellis_worker_paused == 1
        for: 12h
        labels: { severity: warning }
        annotations:
          summary: "Background worker {{ $labels.worker }} on {{ $labels.instance }} is blocked"
          runbook: "Run `trellis worker list` on that node for the cause: docs/operate/monitoring.md"

      - alert: TrellisRestarts
        expr: increase(trellis_starts_total[1h]) > 3
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} started {{ $value | humanize }} times within an hour"
          runbook: "Run `journalctl -u trellis` to see why the node exited: docs/operate/recovery.md"

      - alert: TrellisWebhookEventsLost
        expr: increase(trellis_webhook_events_lost_total[1h]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} discarded events for webhook {{ $labels.webhook }} because the queue was full"
          runbook: "Run `trellis webhook list` on that node, then fix the webhook or drop the stuck events: docs/use/event-notifications.md"

      - alert: TrellisWebhookFailing
        expr: trellis_webhook_failing_buckets > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot deliver events to webhook {{ $labels.webhook }}"
          runbook: "`trellis webhook list` on that node shows the affected buckets and the error: docs/use/event-notifications.md"

      # A limit of zero closes a bucket on purpose.
      - alert: TrellisQuotaNearlyFull
        expr: >-
          max by (bucket) (
            label_replace(trellis_bucket_bytes / (trellis_bucket_quota_bytes > 0), "limit", "bytes", "", "")
            or trellis_bucket_objects / (trellis_bucket_quota_objects > 0)
          ) >= 0.9
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Bucket {{ $labels.bucket }} uses {{ $value | humanizePercentage }} of its quota"
          runbook: "Ask its owner to delete objects, or raise the limit with `trellis bucket quota`: docs/use/quotas.md"

      # The threshold is the backup's --max-age.
      - alert: TrellisBackupOld
        expr: >-
          max by (backup) (trellis_backup_age_seconds and trellis_backup_completed == 1)
          > max by (backup) (trellis_backup_max_age_seconds)
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: "The last complete run of backup {{ $labels.backup }} started {{ $value | humanizeDuration }} ago"
          runbook: "Read the report in `journalctl -u 'trellis-snapshot*'`, or in the log of the job that runs the backup: docs/operate/backup.md"

      - alert: TrellisBackupNeverCompleted
        expr: max by (backup) (trellis_backup_age_seconds and trellis_backup_completed == 0) > 24 * 3600
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "No run of backup {{ $labels.backup }} has completed in {{ $value | humanizeDuration }}"
          runbook: "Check whether the first run is still in progress, or read its report: docs/operate/backup.md"

      # This also covers a schedule that never starts. Remove the rule if the cluster needs no backup.
      - alert: TrellisNoBackup
        expr: max(trellis_backups) == 0
        for: 2d
        labels: { severity: warning }
        annotations:
          summary: "No run of any backup has been recorded"
          runbook: "Run `trellis backup init REPOSITORY --nightly`, or check why trellis-snapshot.timer does not start: docs/operate/backup.md"
