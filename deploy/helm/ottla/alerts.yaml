# Generated from deploy/monitoring/alerts.yaml by `make gen`.
# Alerts that need an operator immediately, and alerts that can wait until the morning. docs/reference/alerts.md explains each
# one and what to do; alerts.test.yaml shows when they fire. Metrics of a cluster are aggregated by `namespace`, each of
# which has one cluster. Without that label, as outside of Kubernetes, there is one cluster in total.
groups:
  - name: ottla-now
    rules:
      - alert: OttlaPartitionsWithoutLeader
        expr: max by (namespace) (ottla_cluster_partitions_leaderless) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader: nobody can write to them or read them"
      - alert: OttlaNoBroker
        # Prometheus forgets deleted pods together with their `up`, so the last hour counts.
        expr: >-
          count by (namespace) (last_over_time(up{job=~"ottla.*"}[1h])) unless count by (namespace) (ottla_cluster_partitions_leaderless)
          or on () absent(ottla_cluster_partitions_leaderless)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "no broker serves: nobody can write or read"
      - alert: OttlaNoController
        expr: >-
          max by (namespace) (ottla_quorum_has_leader) == 0
          or count by (namespace) (last_over_time(up{job=~"ottla.*"}[1h])) unless count by (namespace) (ottla_quorum_has_leader)
          or on () absent(ottla_quorum_has_leader)
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "no coordinator hears a leader: nothing is decided, and no broker that fails is replaced"
      - alert: OttlaPartitionsUnderMinIsr
        expr: sum by (namespace) (ottla_partitions_under_min_isr) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions refuse acks=all for want of replicas in sync"
      - alert: OttlaLogDirectoryOffline
        expr: ottla_log_dirs_offline > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} log directories of {{ $labels.instance }} have failed"
      - alert: OttlaDiskAlmostFull
        expr: ottla_log_dir_usable_bytes / ottla_log_dir_size_bytes < 0.1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of {{ $labels.path }} left"
      - alert: OttlaDown
        expr: up{job=~"ottla.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"

  - name: ottla-soon
    rules:
      # In the group of the alert that uses it: rules of one group are evaluated in order, groups are not.
      - record: ottla:group_lag_records
        expr: >-
          clamp_min(max by (namespace, topic, partition) (ottla_partition_high_watermark)
          - on (namespace, topic, partition) group_right ()
          max by (namespace, group, topic, partition) (ottla_group_committed_offset), 0)
      - alert: OttlaBrokerFenced
        expr: max by (namespace) (ottla_cluster_brokers_fenced) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} registered brokers do not serve"
      - alert: OttlaBrokerDegraded
        expr: max by (namespace, broker, cause) (ottla_cluster_degraded_latency_seconds)
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $of := printf "{namespace='%s',broker='%s'}" $labels.namespace $labels.broker -}}
            broker {{ $labels.broker }} is degraded
            {{- with print "ottla_cluster_degraded_since_seconds" $of | query }} since {{ . | first | value | humanizeTimestamp }}{{ end }}:
            {{ $labels.cause }} take {{ $value | humanizeDuration }}
            {{- with print "ottla_cluster_degraded_peer_latency_seconds" $of | query }}, {{ . | first | value | humanizeDuration }} on the others{{ end }}
      - alert: OttlaCoordinatorMissing
        expr: sum by (namespace) (ottla_quorum_has_leader) < max by (namespace) (ottla_quorum_voters)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} coordinators are in touch with the quorum, fewer than vote"
      - alert: OttlaPartitionsUnderReplicated
        expr: sum by (namespace) (ottla_partitions_under_replicated) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions lack a replica in sync"
      - alert: OttlaPartitionsOffline
        expr: ottla_partitions_offline > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.instance }} are offline: their logs cannot be used"
      - alert: OttlaReplicasComeAndGo
        # Not the number of missing replicas: a planned restart removes one from every partition at once.
        expr: changes(ottla_isr_shrinks_total[15m]) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "followers of {{ $labels.instance }} have left the replicas in sync at {{ $value }} times in 15 minutes"
      - alert: OttlaSlowDisk
        expr: >-
          histogram_quantile(0.99, sum by (namespace, instance, le) (rate(ottla_fdatasync_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "one fdatasync in a hundred takes {{ $value | humanizeDuration }} on {{ $labels.instance }}"
      - alert: OttlaGroupFallsBehind
        expr: >-
          sum by (namespace, group, topic) (ottla:group_lag_records) > 1000
          and sum by (namespace, group, topic) (delta(ottla:group_lag_records[30m])) > 0
          and on (namespace, group) (sum by (namespace, group) (ottla_group_members) > 0
          or sum by (namespace, group) (changes(ottla_group_committed_offset[1h])) > 0)
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "group {{ $labels.group }} is {{ $value | humanize }} records behind in {{ $labels.topic }}, and falls back further"
      - alert: OttlaGroupsNotLoaded
        expr: ottla_group_shards_failed > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load {{ $value }} partitions of __consumer_offsets: their groups stand still"
      - alert: OttlaShareGroupsNotLoaded
        expr: ottla_share_shards_failed > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load {{ $value }} partitions of __share_group_state: their share groups stand still"
      - alert: OttlaTransactionOpenTooLong
        # Five minutes more than `transaction.max.timeout.ms`. A leader also sees a transaction that no coordinator knows.
        expr: ottla_partition_transaction_oldest_open_seconds > 1200 or ottla_transaction_oldest_open_seconds > 1200
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a transaction on {{ $labels.instance }} has been open for {{ $value | humanizeDuration }}: read_committed consumers wait for it"
      - alert: OttlaTransactionsNotLoaded
        expr: ottla_transaction_shards_failed > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load {{ $value }} partitions of __transaction_state: their producers stand still"
      - alert: OttlaLogsNotCompacted
        expr: ottla_cleaner_uncleanable_logs > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} logs of {{ $labels.instance }} are not compacted any more, and grow"
      - alert: OttlaUploadsFallBehind
        # A lag that has never been worked off in half an hour, and has grown.
        expr: >-
          ottla_remote_upload_lag_bytes > ottla_remote_upload_lag_bytes offset 30m
          and min_over_time(ottla_remote_upload_lag_bytes[30m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize1024 }}B on {{ $labels.instance }} wait for their upload, and cannot leave the disk"
      - alert: OttlaUploadsHeldByTransaction
        expr: ottla_remote_partitions_held > 0 and ottla_partition_transaction_oldest_open_seconds > 1200
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "an open transaction keeps {{ $value }} partitions of {{ $labels.instance }} from uploading: they fill the disk"
      - alert: OttlaTieringFails
        expr: >-
          max by (instance) (ottla_remote_partitions_failing) > 0
          or sum by (instance) (increase(ottla_remote_errors_total[5m])) > 0
          or sum by (instance) (increase(ottla_remote_read_failures_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps failing to use the bucket of tiered storage"
      - alert: OttlaBucketOwnershipInDoubt
        expr: ottla_remote_ownership_in_doubt > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot show that the bucket is its cluster's own, and holds back uploads or deletions"
      - alert: OttlaTieredRecordsUnreadable
        expr: ottla_remote_partitions_unreadable > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found missing or damaged files of {{ $value }} partitions in the bucket"
      - alert: OttlaStandbyStale
        # `ottla health` warns from the same age on.
        expr: max by (namespace) (ottla_cluster_standby_age_seconds) > 300
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the standby's copy is {{ $value | humanizeDuration }} old: a promotion would lose what was written since"
      - alert: OttlaStandbyIncomplete
        # A first copy takes its time, and so do a migration and a restore, which complete no rounds.
        expr: max by (namespace) (ottla_cluster_standby_topics_incomplete) > 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} read-only topics have no complete copy yet"
      - alert: OttlaStandbyProblems
        expr: max by (namespace) (ottla_cluster_standby_topics_with_problems) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} topics of the standby differ from their source or are not being mirrored"
      - alert: OttlaStandbyMayLackTombstones
        expr: max by (namespace) (ottla_cluster_standby_topics_lacking_tombstones) > 0
        labels: {severity: warning}
        annotations:
          summary: "in {{ $value }} topics of the standby, keys may live on that the source has deleted"
      - alert: OttlaRestarts
        expr: changes(process_start_time_seconds{job=~"ottla.*"}[15m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has started {{ $value }} times in 15 minutes"
      - alert: OttlaCertificateExpires
        expr: ottla_certificate_expires_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "the certificate in {{ $labels.keystore }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
      - alert: OttlaConnectionsRefused
        # Not the number of open descriptors: logs and clients have limits of their own, which together never reach it.
        expr: increase(ottla_connections_refused_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} turns clients away: it has as many connections as it may"
      - alert: OttlaBudgetNearlyFull
        # `ottla health` warns from the same fullness on.
        expr: ottla_budget_fullness_ratio{when_full="refuses"} >= 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            the budget {{ $labels.budget }} of {{ $labels.instance }} is {{ $value | humanizePercentage }} full: at 100% a client gets no
            more{{ with $labels.setting }}, so raise {{ . }} or use less{{ end }}
      - alert: OttlaBudgetUsedUp
        expr: increase(ottla_budget_refusals_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses a client: the budget {{ $labels.budget }}, or the client's share of it, is used up"
      - alert: OttlaTransactionalIdsExpireEarly
        expr: increase(ottla_transactional_ids_expired_early_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} removes idle transactional ids before their time: their memory is short"
