# promtool test rules: each case is the course of a cluster's metrics, with the alerts that must fire.
# Run it with scripts/check/monitoring.py, which adds the constant annotations `description` and `runbook`.
rule_files: [alerts.yaml]
evaluation_interval: 15s
tests:
  - name: a healthy cluster is quiet
    interval: 15s
    input_series:
      - {series: 'up{job="ottla-broker", instance="b1"}', values: "1x200"}
      - {series: 'ottla_cluster_partitions_leaderless{instance="b1"}', values: "0x200"}
      - {series: 'ottla_partitions_under_replicated{instance="b1"}', values: "0x200"}
      - {series: 'ottla_log_dir_size_bytes{instance="b1", path="/d"}', values: "100x200"}
      - {series: 'ottla_log_dir_usable_bytes{instance="b1", path="/d"}', values: "50x200"}
    alert_rule_test:
      - {eval_time: 40m, alertname: OttlaPartitionsWithoutLeader}
      - {eval_time: 40m, alertname: OttlaPartitionsUnderReplicated}
      - {eval_time: 40m, alertname: OttlaDiskAlmostFull}
      - {eval_time: 40m, alertname: OttlaDown}

  - name: two brokers tell of the same leaderless partitions
    interval: 15s
    input_series:
      - {series: 'ottla_cluster_partitions_leaderless{instance="b1"}', values: "0 3x20"}
      - {series: 'ottla_cluster_partitions_leaderless{instance="b2"}', values: "0 3x20"}
    alert_rule_test:
      - {eval_time: 30s, alertname: OttlaPartitionsWithoutLeader}
      - eval_time: 1m
        alertname: OttlaPartitionsWithoutLeader
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "partitions that have no leader, and cannot be written or read: 3"

  - name: the last broker is gone, and its target with it
    interval: 15s
    input_series:
      - {series: 'ottla_cluster_partitions_leaderless{instance="b1"}', values: "0x4 stale"}
    alert_rule_test:
      - {eval_time: 1m, alertname: OttlaNoBroker}
      - eval_time: 3m
        alertname: OttlaNoBroker
        exp_alerts:
          - {exp_labels: {severity: critical}, exp_annotations: {summary: "no broker serves: nobody can write or read"}}

  - name: one coordinator of three is down
    interval: 15s
    input_series:
      - {series: 'ottla_quorum_has_leader{instance="c1"}', values: "1x20"}
      - {series: 'ottla_quorum_has_leader{instance="c2"}', values: "1x20"}
      - {series: 'ottla_quorum_voters{instance="c1"}', values: "3x20"}
    alert_rule_test:
      - {eval_time: 4m, alertname: OttlaNoController}
      - eval_time: 4m
        alertname: OttlaCoordinatorMissing
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "a voter is missing; coordinators in contact with the quorum: 2"

  - name: all coordinators are down
    interval: 15s
    input_series:
      - {series: 'up{job="ottla-coordinator", instance="c1"}', values: "1x4 0x20"}
      - {series: 'ottla_quorum_has_leader{instance="c1"}', values: "1x4 stale"}
    alert_rule_test:
      - {eval_time: 1m, alertname: OttlaNoController}
      - eval_time: 2m
        alertname: OttlaNoController
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "no coordinator hears a leader: nothing is decided, and no broker that fails is replaced"

  - name: of two clusters one has no coordinators that agree, so that its brokers cannot join, and the other does not hide it
    interval: 15s
    input_series:
      - {series: 'up{job="ottla", namespace="production", instance="broker-1"}', values: "1x20"}
      - {series: 'up{job="ottla", namespace="staging", instance="broker-1"}', values: "1x20"}
      - {series: 'ottla_cluster_partitions_leaderless{namespace="staging", instance="broker-1"}', values: "0x20"}
      - {series: 'ottla_quorum_has_leader{namespace="production", instance="coordinator-101"}', values: "0x20"}
      - {series: 'ottla_quorum_has_leader{namespace="staging", instance="coordinator-101"}', values: "1x20"}
      - {series: 'ottla_partition_high_watermark{namespace="production", topic="t", partition="0"}', values: "100x20"}
      - {series: 'ottla_partition_high_watermark{namespace="staging", topic="t", partition="0"}', values: "900x20"}
      - {series: 'ottla_group_committed_offset{namespace="production", group="g", topic="t", partition="0"}', values: "70x20"}
    promql_expr_test:
      - expr: ottla:group_lag_records
        eval_time: 2m
        exp_samples:
          - {labels: 'ottla:group_lag_records{namespace="production", group="g", topic="t", partition="0"}', value: 30}
    alert_rule_test:
      - eval_time: 2m
        alertname: OttlaNoBroker
        exp_alerts:
          - exp_labels: {severity: critical, namespace: production}
            exp_annotations: {summary: "no broker serves: nobody can write or read"}
      - eval_time: 2m
        alertname: OttlaNoController
        exp_alerts:
          - exp_labels: {severity: critical, namespace: production}
            exp_annotations:
              summary: "no coordinator hears a leader: nothing is decided, and no broker that fails is replaced"

  - name: of two clusters one is gone, and its targets with it
    interval: 15s
    input_series:
      - {series: 'up{job="ottla", namespace="production", instance="broker-1"}', values: "1x4 stale"}
      - {series: 'up{job="ottla", namespace="staging", instance="broker-1"}', values: "1x20"}
      - {series: 'ottla_cluster_partitions_leaderless{namespace="production", instance="broker-1"}', values: "0x4 stale"}
      - {series: 'ottla_cluster_partitions_leaderless{namespace="staging", instance="broker-1"}', values: "0x20"}
    alert_rule_test:
      - {eval_time: 1m, alertname: OttlaNoBroker}
      - eval_time: 3m
        alertname: OttlaNoBroker
        exp_alerts:
          - exp_labels: {severity: critical, namespace: production}
            exp_annotations: {summary: "no broker serves: nobody can write or read"}

  - name: a restart by plan is no reason to wake anybody
    interval: 15s
    input_series:
      - {series: 'up{job="ottla-broker", instance="b1"}', values: "1x4 0x1 1x20"}
      - {series: 'ottla_cluster_brokers_fenced{instance="b2"}', values: "0x4 1x2 0x20"}
      - {series: 'ottla_partitions_under_replicated{instance="b2"}', values: "0x4 9x3 0x20"}
      # All three are restarted, one after the other, in a cluster of 900 partitions.
      - {series: 'ottla_isr_shrinks_total{instance="b1"}', values: "0x8 150 300x7 600x60"}
      - {series: 'ottla_isr_shrinks_total{instance="b2"}', values: "0x4 300x3 0x7 300x60"}
      - {series: 'ottla_isr_shrinks_total{instance="b3"}', values: "0x4 300x3 600x7 0x60"}
    alert_rule_test:
      - {eval_time: 12m, alertname: OttlaReplicasComeAndGo}
      - {eval_time: 2m, alertname: OttlaDown}
      - {eval_time: 2m, alertname: OttlaBrokerFenced}
      - {eval_time: 2m, alertname: OttlaPartitionsUnderReplicated}

  - name: all that can be wrong with one broker
    interval: 15s
    input_series:
      - {series: 'up{job="ottla-broker", instance="b1"}', values: "0x100"}
      - {series: 'process_start_time_seconds{job="ottla-broker", instance="b1"}', values: "0 1 2 3x100"}
      - {series: 'ottla_cluster_brokers_fenced{instance="b1"}', values: "1x100"}
      - {series: 'ottla_partitions_under_min_isr{instance="b1"}', values: "2x100"}
      - {series: 'ottla_partitions_under_replicated{instance="b1"}', values: "7x100"}
      - {series: 'ottla_partitions_offline{instance="b1"}', values: "4x100"}
      - {series: 'ottla_log_dirs_offline{instance="b1"}', values: "1x100"}
      - {series: 'ottla_log_dir_size_bytes{instance="b1", path="/d"}', values: "100x100"}
      - {series: 'ottla_log_dir_usable_bytes{instance="b1", path="/d"}', values: "5x100"}
      - {series: 'ottla_fdatasync_duration_seconds_bucket{instance="b1", le="0.5"}', values: "0x100"}
      - {series: 'ottla_fdatasync_duration_seconds_bucket{instance="b1", le="1"}', values: "0+10x100"}
      - {series: 'ottla_fdatasync_duration_seconds_bucket{instance="b1", le="+Inf"}', values: "0+10x100"}
      - {series: 'ottla_group_shards_failed{instance="b1"}', values: "1x100"}
      - {series: 'ottla_cleaner_uncleanable_logs{instance="b1"}', values: "3x100"}
      - {series: 'ottla_connections_refused_total{instance="b1"}', values: "0x40 8x60"}
    alert_rule_test:
      - eval_time: 20m
        alertname: OttlaDown
        exp_alerts:
          - exp_labels: {severity: critical, job: ottla-broker, instance: b1}
            exp_annotations: {summary: "b1 does not answer"}
      - eval_time: 10m
        alertname: OttlaRestarts
        exp_alerts:
          - exp_labels: {severity: warning, job: ottla-broker, instance: b1}
            exp_annotations: {summary: "b1 has started 3 times in 15 minutes"}
      - eval_time: 20m
        alertname: OttlaBrokerFenced
        exp_alerts:
          - {exp_labels: {severity: warning}, exp_annotations: {summary: "registered brokers that are offline: 1"}}
      - eval_time: 20m
        alertname: OttlaPartitionsUnderMinIsr
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "partitions with too few in-sync replicas for acks=all: 2"}
      - eval_time: 20m
        alertname: OttlaPartitionsUnderReplicated
        exp_alerts:
          - {exp_labels: {severity: warning}, exp_annotations: {summary: "under-replicated partitions: 7"}}
      - eval_time: 20m
        alertname: OttlaPartitionsOffline
        exp_alerts:
          - exp_labels: {severity: warning, instance: b1}
            exp_annotations: {summary: "partitions of b1 that are offline because their logs cannot be used: 4"}
      - eval_time: 20m
        alertname: OttlaLogDirectoryOffline
        exp_alerts:
          - exp_labels: {severity: critical, instance: b1}
            exp_annotations: {summary: "failed log directories of b1: 1"}
      - eval_time: 20m
        alertname: OttlaDiskAlmostFull
        exp_alerts:
          - exp_labels: {severity: critical, instance: b1, path: /d}
            exp_annotations: {summary: "b1 has 5% of /d left"}
      - eval_time: 20m
        alertname: OttlaSlowDisk
        exp_alerts:
          - exp_labels: {severity: warning, instance: b1}
            exp_annotations: {summary: "one fdatasync in a hundred takes 995ms on b1"}
      - eval_time: 20m
        alertname: OttlaGroupsNotLoaded
        exp_alerts:
          - exp_labels: {severity: warning, instance: b1}
            exp_annotations: {summary: "b1 cannot load 1 of the partitions of __consumer_offsets: the affected groups are blocked"}
      - eval_time: 20m
        alertname: OttlaLogsNotCompacted
        exp_alerts:
          - exp_labels: {severity: warning, instance: b1}
            exp_annotations: {summary: "logs of b1 that grow because they are no longer compacted: 3"}
      - {eval_time: 10m, alertname: OttlaConnectionsRefused}
      - eval_time: 15m
        alertname: OttlaConnectionsRefused
        exp_alerts:
          - exp_labels: {severity: warning, instance: b1}
            exp_annotations: {summary: "b1 turns clients away: it has as many connections as it may"}

  - name: uploads fall behind on one broker, catch up on another, and keep up on a third
    interval: 1m
    input_series:
      - {series: 'ottla_remote_upload_lag_bytes{instance="b1"}', values: "0+1048576x70"}
      - {series: 'ottla_remote_upload_lag_bytes{instance="b2"}', values: "9000-100x70"}
      - {series: 'ottla_remote_upload_lag_bytes{instance="b3"}', values: "1+1x19 0 21+1x19 0 41+1x19 0 61+1x9"}
    alert_rule_test:
      - {eval_time: 40m, alertname: OttlaUploadsFallBehind}
      - eval_time: 60m
        alertname: OttlaUploadsFallBehind
        exp_alerts:
          - exp_labels: {severity: warning, instance: b1}
            exp_annotations: {summary: "60MiB on b1 wait for their upload, and cannot leave the disk"}

  - name: a bucket is in doubt, briefly and for long, and files in it are lost
    interval: 1m
    input_series:
      - {series: 'ottla_remote_ownership_in_doubt{instance="b1"}', values: "1x10"}
      - {series: 'ottla_remote_ownership_in_doubt{instance="b2"}', values: "0x4 1x2 0x3"}
      - {series: 'ottla_remote_partitions_unreadable{instance="b1"}', values: "0x10"}
      - {series: 'ottla_remote_partitions_unreadable{instance="b2"}', values: "2x10"}
    alert_rule_test:
      - eval_time: 6m
        alertname: OttlaBucketOwnershipInDoubt
        exp_alerts:
          - exp_labels: {severity: warning, instance: b1}
            exp_annotations: {summary: "b1 cannot show that the bucket is its cluster's own, and holds back uploads or deletions"}
      - eval_time: 6m
        alertname: OttlaTieredRecordsUnreadable
        exp_alerts:
          - exp_labels: {severity: warning, instance: b2}
            exp_annotations: {summary: "partitions for which b2 has found missing or damaged files in the bucket: 2"}

  - name: the relay is bypassed, briefly and for long
    interval: 1m
    input_series:
      - {series: 'ottla_relay_fault_seconds{instance="b1"}', values: "0+60x30"}
      - {series: 'ottla_relay_fault_seconds{instance="b2"}', values: "0+60x10 0x20"}
    alert_rule_test:
      - {eval_time: 14m, alertname: OttlaRelayBypassed}
      - eval_time: 18m
        alertname: OttlaRelayBypassed
        exp_alerts:
          - exp_labels: {severity: warning, instance: b1}
            exp_annotations: {summary: "b1 sends the records of relayed topics directly between zones"}

  - name: a bucket fails, once and for long, and transactions hold uploads back, briefly and for long
    interval: 1m
    input_series:
      - {series: 'ottla_remote_errors_total{instance="b1", operation="read"}', values: "0+3x30"}
      - {series: 'ottla_remote_errors_total{instance="b2", operation="write"}', values: "0x10 1x20"}
      - {series: 'ottla_remote_partitions_failing{instance="b3"}', values: "1x30"}
      - {series: 'ottla_remote_read_failures_total{instance="b2", cause="missing"}', values: "0x10 1x20"}
      - {series: 'ottla_remote_read_failures_total{instance="b4", cause="damaged"}', values: "0+30x30"}
      - {series: 'ottla_remote_partitions_held{instance="b1"}', values: "2x30"}
      - {series: 'ottla_partition_transaction_oldest_open_seconds{instance="b1"}', values: "0+60x30"}
      - {series: 'ottla_remote_partitions_held{instance="b2"}', values: "1x30"}
      - {series: 'ottla_partition_transaction_oldest_open_seconds{instance="b2"}', values: "5x30"}
    alert_rule_test:
      - {eval_time: 9m, alertname: OttlaTieringFails}
      - eval_time: 15m
        alertname: OttlaTieringFails
        exp_alerts:
          - exp_labels: {severity: warning, instance: b1}
            exp_annotations: {summary: "b1 keeps failing to use the bucket of tiered storage"}
          - exp_labels: {severity: warning, instance: b3}
            exp_annotations: {summary: "b3 keeps failing to use the bucket of tiered storage"}
          - exp_labels: {severity: warning, instance: b4}
            exp_annotations: {summary: "b4 keeps failing to use the bucket of tiered storage"}
      - eval_time: 25m
        alertname: OttlaUploadsHeldByTransaction
        exp_alerts:
          - exp_labels: {severity: warning, instance: b1}
            exp_annotations: {summary: "partitions of b1 that fill the disk because an open transaction blocks their uploads: 2"}

  - name: a broker gives only totals for longer than its start takes
    interval: 1m
    input_series:
      - {series: 'ottla_hidden_series{instance="b1"}', values: "12x15"}
      - {series: 'ottla_hidden_series{instance="b2"}', values: "12 12 0x13"}
    alert_rule_test:
      - {eval_time: 1m, alertname: OttlaScraperNotAuthenticated}
      - eval_time: 12m
        alertname: OttlaScraperNotAuthenticated
        exp_alerts:
          - exp_labels: {severity: warning, instance: b1}
            exp_annotations:
              summary: "b1 reports no metrics of topics and groups, because Prometheus does not authenticate"

  - name: keys cannot be loaded for more than a moment
    interval: 1m
    input_series:
      - {series: 'ottla_sasl_keys_unusable{instance="b1", source="/etc/ottla/kafka.keytab"}', values: "1x10"}
      - {series: 'ottla_tls_keys_unusable{instance="c1", source="/etc/ottla/c1.pem"}', values: "1x10"}
    alert_rule_test:
      - {eval_time: 2m, alertname: OttlaKeysUnusable}
      - eval_time: 8m
        alertname: OttlaKeysUnusable
        exp_alerts:
          - exp_labels: {severity: warning, instance: b1, source: /etc/ottla/kafka.keytab}
            exp_annotations:
              summary: "b1 cannot load the keys from /etc/ottla/kafka.keytab"
          - exp_labels: {severity: warning, instance: c1, source: /etc/ottla/c1.pem}
            exp_annotations:
              summary: "c1 cannot load the keys from /etc/ottla/c1.pem"

  - name: a certificate has two weeks left, and then less
    interval: 1m
    input_series:
      - {series: 'ottla_certificate_expires_timestamp_seconds{instance="b1", keystore="/etc/ottla/b1.pem"}', values: "1213200x130"}
    alert_rule_test:
      - {eval_time: 30m, alertname: OttlaCertificateExpires}
      - eval_time: 2h
        alertname: OttlaCertificateExpires
        exp_alerts:
          - exp_labels: {severity: warning, instance: b1, keystore: /etc/ottla/b1.pem}
            exp_annotations:
              summary: "the certificate in /etc/ottla/b1.pem of b1 expires in 13d 23h 0m 0s"

  - name: a follower that cannot keep up comes and goes
    interval: 15s
    input_series:
      - {series: 'ottla_isr_shrinks_total{instance="b1"}', values: "0 0 1 1 2 2 3 3 4 4 5 5 6 6 7 7 8 8 9 9 10 10 11x40"}
    alert_rule_test:
      - eval_time: 11m
        alertname: OttlaReplicasComeAndGo
        exp_alerts:
          - exp_labels: {severity: warning, instance: b1}
            exp_annotations:
              summary: "followers of b1 have left the replicas in sync at 11 times in 15 minutes"

  - name: the lag of a group is what it has not committed, whoever leads and whoever coordinates
    interval: 1m
    input_series:
      - {series: 'ottla_partition_high_watermark{instance="b1", topic="t", partition="0"}', values: "0+100x90"}
      - {series: 'ottla_partition_high_watermark{instance="b2", topic="t", partition="1"}', values: "50x90"}
      - {series: 'ottla_group_committed_offset{instance="b3", group="g", topic="t", partition="0"}', values: "0+10x90"}
      - {series: 'ottla_group_committed_offset{instance="b3", group="g", topic="t", partition="1"}', values: "50x90"}
    promql_expr_test:
      - expr: ottla:group_lag_records
        eval_time: 10m
        exp_samples:
          - {labels: 'ottla:group_lag_records{group="g", topic="t", partition="0"}', value: 900}
          - {labels: 'ottla:group_lag_records{group="g", topic="t", partition="1"}', value: 0}
    alert_rule_test:
      - {eval_time: 20m, alertname: OttlaGroupFallsBehind}
      - eval_time: 80m
        alertname: OttlaGroupFallsBehind
        exp_alerts:
          - exp_labels: {severity: warning, group: g, topic: t}
            exp_annotations:
              summary: "group g is 7.2k records behind in t, and falls back further"

  - name: a group that commits every ten minutes does not fall behind while its traffic grows
    interval: 1m
    input_series:
      - series: 'ottla_partition_high_watermark{instance="b1", topic="t", partition="0"}'
        values: "2000+2000x29 62000+3000x29 152000+4000x29"
      - series: 'ottla_group_committed_offset{instance="b1", group="flink", topic="t", partition="0"}'
        values: "0x9 20000x9 40000x9 59000x9 89000x9 119000x9 148000x9 188000x9 228000x9"
    alert_rule_test:
      - {eval_time: 79m, alertname: OttlaGroupFallsBehind}

  - name: a group that nobody uses any more may fall behind, one that has members or commits without them may not
    interval: 1m
    input_series:
      - {series: 'ottla_partition_high_watermark{instance="b1", topic="t", partition="0"}', values: "0+100x90"}
      - {series: 'ottla_group_committed_offset{instance="b1", group="gone", topic="t", partition="0"}', values: "7x90"}
      - {series: 'ottla_group_members{instance="b1", group="gone"}', values: "0x90"}
      - {series: 'ottla_group_committed_offset{instance="b1", group="stuck", topic="t", partition="0"}', values: "7x90"}
      - {series: 'ottla_group_members{instance="b1", group="stuck"}', values: "1x90"}
      - {series: 'ottla_group_committed_offset{instance="b1", group="alone", topic="t", partition="0"}', values: "0+10x90"}
      - {series: 'ottla_group_committed_offset{instance="b1", group="ottla-replay-t-1", topic="t", partition="0"}', values: "0+10x90"}
      - {series: 'ottla_group_members{instance="b1", group="alone"}', values: "0x90"}
    alert_rule_test:
      - eval_time: 80m
        alertname: OttlaGroupFallsBehind
        exp_alerts:
          - exp_labels: {severity: warning, group: stuck, topic: t}
            exp_annotations:
              summary: "group stuck is 7.993k records behind in t, and falls back further"
          - exp_labels: {severity: warning, group: alone, topic: t}
            exp_annotations:
              summary: "group alone is 7.2k records behind in t, and falls back further"

  - name: a transaction may take its longest timeout, but neither a leader nor a coordinator may see an older one
    interval: 1m
    input_series:
      - {series: 'ottla_partition_transaction_oldest_open_seconds{instance="b1"}', values: "0+60x15 0x30"}
      - {series: 'ottla_transaction_oldest_open_seconds{instance="b1"}', values: "0+60x15 0x30"}
      - {series: 'ottla_partition_transaction_oldest_open_seconds{instance="b2"}', values: "0+60x45"}
      - {series: 'ottla_transaction_oldest_open_seconds{instance="b2"}', values: "0x45"}
      - {series: 'ottla_partition_transaction_oldest_open_seconds{instance="b3"}', values: "0x45"}
      - {series: 'ottla_transaction_oldest_open_seconds{instance="b3"}', values: "0+60x45"}
      - {series: 'ottla_transaction_shards_failed{instance="b3"}', values: "0x20 2x25"}
    alert_rule_test:
      - {eval_time: 15m, alertname: OttlaTransactionOpenTooLong}
      - {eval_time: 15m, alertname: OttlaTransactionsNotLoaded}
      - eval_time: 30m
        alertname: OttlaTransactionOpenTooLong
        exp_alerts:
          - exp_labels: {severity: warning, instance: b2}
            exp_annotations: {summary: "a transaction on b2 has been open for 30m 0s: read_committed consumers wait for it"}
          - exp_labels: {severity: warning, instance: b3}
            exp_annotations: {summary: "a transaction on b3 has been open for 30m 0s: read_committed consumers wait for it"}
      - eval_time: 30m
        alertname: OttlaTransactionsNotLoaded
        exp_alerts:
          - exp_labels: {severity: warning, instance: b3}
            exp_annotations: {summary: "b3 cannot load 2 of the partitions of __transaction_state: the affected producers are blocked"}

  - name: the state of share groups cannot be loaded
    interval: 1m
    input_series:
      - {series: 'ottla_share_shards_failed{instance="b1"}', values: "0x5 2x5"}
    alert_rule_test:
      - {eval_time: 4m, alertname: OttlaShareGroupsNotLoaded}
      - eval_time: 8m
        alertname: OttlaShareGroupsNotLoaded
        exp_alerts:
          - exp_labels: {severity: warning, instance: b1}
            exp_annotations: {summary: "b1 cannot load 2 of the partitions of __share_group_state: the affected share groups are blocked"}

  - name: dead letters cannot be written for a moment on one broker, and for long on another
    interval: 1m
    input_series:
      - {series: 'ottla_share_failed_dead_letters_total{instance="b1"}', values: "0x5 4x15"}
      - {series: 'ottla_share_failed_dead_letters_total{instance="b2"}', values: "0x5 12+12x15"}
    alert_rule_test:
      - {eval_time: 8m, alertname: OttlaDeadLettersBlocked}
      - eval_time: 12m
        alertname: OttlaDeadLettersBlocked
        exp_alerts:
          - exp_labels: {severity: warning, instance: b2}
            exp_annotations: {summary: "b2 cannot write the dead letters of a share group: its log names the group and the reason"}

  - name: transactional ids expire early, and later new ones are refused for a while
    interval: 1m
    input_series:
      - {series: 'ottla_transactional_ids_expired_early_total{instance="b1"}', values: "0x10 500x90"}
      - {series: 'ottla_budget_refusals_total{instance="b1", budget="transactional_ids"}', values: "0x20 7x80"}
      - {series: 'ottla_budget_refusals_total{instance="b1", budget="groups"}', values: "3x100"}
    alert_rule_test:
      - {eval_time: 10m, alertname: OttlaTransactionalIdsExpireEarly}
      - {eval_time: 20m, alertname: OttlaBudgetUsedUp}
      - eval_time: 25m
        alertname: OttlaTransactionalIdsExpireEarly
        exp_alerts:
          - exp_labels: {severity: warning, instance: b1}
            exp_annotations: {summary: "b1 removes idle transactional ids before their time: their memory is short"}
      - eval_time: 25m
        alertname: OttlaBudgetUsedUp
        exp_alerts:
          - exp_labels: {severity: warning, instance: b1, budget: transactional_ids}
            exp_annotations: {summary: "b1 refuses a client: the budget transactional_ids, or the client's share of it, is used up"}
      - {eval_time: 40m, alertname: OttlaBudgetUsedUp}
      - {eval_time: 90m, alertname: OttlaTransactionalIdsExpireEarly}

  - name: budgets fill up, for good or for a moment, and one that only forgets is always full
    interval: 1m
    input_series:
      - series: 'ottla_budget_fullness_ratio{instance="b1", budget="groups", setting="ottla.groups.bytes.max", when_full="refuses"}'
        values: "0.79x9 0.85x20 0.4x10"
      - {series: 'ottla_budget_fullness_ratio{instance="b2", budget="quotas", when_full="refuses"}', values: "0.1x9 0.8x20 0.1x10"}
      - {series: 'ottla_budget_fullness_ratio{instance="b1", budget="handshakes", when_full="refuses"}', values: "0x4 1 0x35"}
      - {series: 'ottla_budget_fullness_ratio{instance="b1", budget="observed_closed_connections", when_full="forgets"}', values: "1x40"}
    alert_rule_test:
      - {eval_time: 5m, alertname: OttlaBudgetNearlyFull}
      - {eval_time: 6m, alertname: OttlaBudgetNearlyFull}
      - eval_time: 12m
        alertname: OttlaBudgetNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning, instance: b1, budget: groups, setting: ottla.groups.bytes.max, when_full: refuses}
            exp_annotations:
              summary: "the budget groups of b1 is 85% full: at 100% a client gets no more, so raise ottla.groups.bytes.max or use less"
          - exp_labels: {severity: warning, instance: b2, budget: quotas, when_full: refuses}
            exp_annotations: {summary: "the budget quotas of b2 is 80% full: at 100% a client gets no more"}
      - {eval_time: 35m, alertname: OttlaBudgetNearlyFull}

  - name: a mirror pauses for so long that it misses tombstones, and another one never completes a topic
    interval: 1m
    input_series:
      - {series: 'ottla_cluster_standby_age_seconds{instance="b1", namespace="dr"}', values: "1x9 60+60x19 1x10"}
      - {series: 'ottla_cluster_standby_age_seconds{instance="b2", namespace="dr"}', values: "1x9 59+60x19 1x10"}
      - {series: 'ottla_cluster_standby_age_seconds{instance="b3", namespace="primary"}', values: "0x40"}
      - {series: 'ottla_cluster_standby_topics_lacking_tombstones{instance="b1", namespace="dr"}', values: "0x29 2x5 0x5"}
      - {series: 'ottla_cluster_standby_topics_incomplete{instance="b4", namespace="new"}', values: "9x60 1x340"}
      - {series: 'ottla_cluster_standby_topics_with_problems{instance="b1", namespace="dr"}', values: "0x9 3x19 0x10"}
    alert_rule_test:
      - {eval_time: 14m, alertname: OttlaStandbyProblems}
      - eval_time: 16m
        alertname: OttlaStandbyProblems
        exp_alerts:
          - exp_labels: {severity: warning, namespace: dr}
            exp_annotations: {summary: "topics of the standby that differ from their source or are not being mirrored: 3"}
      - {eval_time: 15m, alertname: OttlaStandbyStale}
      - eval_time: 19m
        alertname: OttlaStandbyStale
        exp_alerts:
          - exp_labels: {severity: warning, namespace: dr}
            exp_annotations: {summary: "the standby's copy is 10m 0s old: a promotion would lose what was written since"}
      - {eval_time: 31m, alertname: OttlaStandbyStale}
      - eval_time: 31m
        alertname: OttlaStandbyMayLackTombstones
        exp_alerts:
          - exp_labels: {severity: warning, namespace: dr}
            exp_annotations: {summary: "topics of the standby that may still have keys that the source has deleted: 2"}
      - {eval_time: 38m, alertname: OttlaStandbyMayLackTombstones}
      - {eval_time: 5h, alertname: OttlaStandbyIncomplete}
      - eval_time: 6h1m
        alertname: OttlaStandbyIncomplete
        exp_alerts:
          - exp_labels: {severity: warning, namespace: new}
            exp_annotations: {summary: "read-only topics that have no complete copy yet: 1"}
  - name: a slow broker is named once, with its figures
    interval: 1m
    input_series:
      - {series: 'ottla_cluster_degraded_latency_seconds{instance="b1", broker="3", cause="syncs"}', values: "_ 0.204x2 stale"}
      - {series: 'ottla_cluster_degraded_latency_seconds{instance="b2", broker="3", cause="syncs"}', values: "_ 0.204x2 stale"}
      - {series: 'ottla_cluster_degraded_peer_latency_seconds{instance="b1", broker="3", cause="syncs"}', values: "_ 0.0011x2 stale"}
      - {series: 'ottla_cluster_degraded_since_seconds{instance="b1", broker="3", cause="syncs"}', values: "_ 60x2 stale"}
    alert_rule_test:
      - eval_time: 2m
        alertname: OttlaBrokerDegraded
        exp_alerts:
          - exp_labels: {severity: warning, broker: "3", cause: syncs}
            exp_annotations: {summary: "broker 3 is degraded since 1970-01-01 00:01:00 +0000 UTC: syncs take 204ms, 1.1ms on the others"}
      - {eval_time: 5m, alertname: OttlaBrokerDegraded}
  - name: a broken link is named, but not a link to a node that is down
    interval: 1m
    input_series:
      - {series: 'ottla_node_info{instance="b1", node="1"}', values: "1x6"}
      - {series: 'ottla_node_info{instance="b3", node="3"}', values: "1 stale"}
      - {series: 'ottla_node_info{namespace="other", node="3"}', values: "1x6"}
      - {series: 'ottla_link_broken_seconds{node="2", peer="1", peer_role="broker", address="n1:9092"}', values: "_ 12+60x2 stale"}
      - {series: 'ottla_link_broken_seconds{node="2", peer="3", peer_role="coordinator", address="n3:9093"}', values: "_ 12+60x5"}
    alert_rule_test:
      - {eval_time: 1m, alertname: OttlaLinkBroken}
      - eval_time: 2m
        alertname: OttlaLinkBroken
        exp_alerts:
          - exp_labels: {severity: warning, node: "2", peer: "1", peer_role: broker, address: "n1:9092"}
            exp_annotations: {summary: "node 2 cannot reach broker 1 at n1:9092 (for 1m 12s)"}
      - {eval_time: 5m, alertname: OttlaLinkBroken}
  - name: a wrong clock is reported once, but not the short pause after a start
    interval: 1m
    input_series:
      - {series: 'ottla_clock_skew_seconds{instance="b1"}', values: "0 86400x3 0"}
      - {series: 'ottla_clock_retention_paused{instance="b1"}', values: "0 1x3 0"}
      - {series: 'ottla_clock_retention_paused{instance="b2"}', values: "0 0 0 1 0 0"}
    alert_rule_test:
      - eval_time: 3m
        alertname: OttlaClockSuspect
        exp_alerts:
          - exp_labels: {severity: warning, instance: b1}
            exp_annotations: {summary: "the system clock of b1 is wrong or unconfirmed"}
      - {eval_time: 5m, alertname: OttlaClockSuspect}
  - name: stalled writes are reported unless a failover ends them
    interval: 15s
    input_series:
      - {series: 'ottla_partitions_stalled{instance="b1"}', values: "0 4x8"}
      - {series: 'ottla_partitions_stalled{instance="b2"}', values: "0x7 4"}
    alert_rule_test:
      - eval_time: 2m
        alertname: OttlaWritesStalled
        exp_alerts:
          - exp_labels: {severity: critical, instance: b1}
            exp_annotations: {summary: "partitions of b1 whose writes are waiting to be committed: 4"}
  - name: lost audit events are reported for an hour, also those of a crash
    interval: 1m
    input_series:
      - {series: 'ottla_audit_lost_events_total{instance="b1"}', values: "0 0 7x70"}
      - {series: 'ottla_audit_lost_events_total{instance="b2"}', values: "1x72"}
      - {series: 'ottla_audit_lost_events_total{instance="b3"}', values: "0x72"}
      - {series: 'process_start_time_seconds{instance="b2"}', values: "0x72"}
      - {series: 'process_start_time_seconds{instance="b3"}', values: "0x72"}
    alert_rule_test:
      - eval_time: 5m
        alertname: OttlaAuditEventsLost
        exp_alerts:
          - exp_labels: {severity: warning, instance: b1}
            exp_annotations: {summary: "b1 reports that events are missing from the audit topic"}
          - exp_labels: {severity: warning, instance: b2}
            exp_annotations: {summary: "b2 reports that events are missing from the audit topic"}
      - {eval_time: 70m, alertname: OttlaAuditEventsLost}
