# Generated from deploy/monitoring/alerts.yaml by `make gen`.
# Alerts that need an operator immediately, and alerts that can wait until the morning. The annotation
# `runbook` names the page of the manual that says what to do; the Debian package installs the manual in
# /usr/share/doc/ottla. `make gen` writes docs/reference/alerts.md from this file, and alerts.test.yaml shows
# when the alerts fire. Metrics of a cluster are aggregated by `namespace`, each of which has one cluster.
# Without that label, as outside of Kubernetes, there is one cluster in total.
groups:
  - name: ottla-now
    rules:
      - alert: OttlaPartitionsWithoutLeader
        expr: max by (namespace) (ottla_cluster_partitions_leaderless) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "partitions that have no leader, and cannot be written or read: {{ $value }}"
          description: "A partition has no leader: all replicas that may lead are down, or the last in-sync one may have lost records and waits for an eligible one."
          runbook: docs/repair/no-leader.md
      - alert: OttlaNoBroker
        # Prometheus forgets deleted pods together with their `up`, so the last hour counts.
        expr: >-
          count by (namespace) (last_over_time(up{job=~"ottla.*"}[1h])) unless count by (namespace) (ottla_cluster_partitions_leaderless)
          or on () absent(ottla_cluster_partitions_leaderless)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "no broker serves: nobody can write or read"
          description: "No broker runs, or none can join the cluster. The alert keeps firing for an hour after you remove a cluster."
          runbook: docs/repair/node-down.md
      - alert: OttlaNoController
        expr: >-
          max by (namespace) (ottla_quorum_has_leader) == 0
          or count by (namespace) (last_over_time(up{job=~"ottla.*"}[1h])) unless count by (namespace) (ottla_quorum_has_leader)
          or on () absent(ottla_quorum_has_leader)
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "no coordinator hears a leader: nothing is decided, and no broker that fails is replaced"
          description: "The metadata quorum has no leader, because most coordinators are down or unreachable. Clients continue until a broker fails."
          runbook: docs/repair/lost-quorum.md
      - alert: OttlaPartitionsUnderMinIsr
        expr: sum by (namespace) (ottla_partitions_under_min_isr) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "partitions with too few in-sync replicas for acks=all: {{ $value }}"
          description: "A partition has too few in-sync replicas. It refuses `acks=all`, and consumers see no new records."
          runbook: docs/repair/under-replicated.md
      - alert: OttlaWritesStalled
        expr: ottla_partitions_stalled > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "partitions of {{ $labels.instance }} whose writes are waiting to be committed: {{ $value }}"
          description: "A partition accepts writes but commits nothing, because an in-sync replica does not receive or sync them."
          runbook: docs/repair/broken-link.md#writes-wait-or-are-refused
      - alert: OttlaLogDirectoryOffline
        expr: ottla_log_dirs_offline > 0
        labels: {severity: critical}
        annotations:
          summary: "failed log directories of {{ $labels.instance }}: {{ $value }}"
          description: "A log directory has failed."
          runbook: docs/repair/failed-disk.md
      - alert: OttlaDiskAlmostFull
        expr: ottla_log_dir_usable_bytes / ottla_log_dir_size_bytes < 0.1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of {{ $labels.path }} left"
          description: "Less than a tenth of a log directory's disk is free."
          runbook: docs/repair/full-disk.md
      - alert: OttlaDown
        expr: up{job=~"ottla.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Prometheus cannot reach a broker or a coordinator."
          runbook: docs/repair/node-down.md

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
          summary: "registered brokers that are offline: {{ $value }}"
          description: "A registered broker misses heartbeats or is recovering."
          runbook: docs/repair/node-down.md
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
          description: "The cluster routes around a slow broker, so its partitions have one in-sync replica less."
          runbook: docs/repair/slow-broker.md
      - alert: OttlaLinkBroken
        # Only while the peer is running: other alerts report a node that is down.
        expr: >-
          max by (namespace, node, peer, peer_role, address) (ottla_link_broken_seconds)
          and on (namespace, peer) label_replace(ottla_node_info, "peer", "$1", "node", "(.*)")
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            node {{ $labels.node }} cannot reach {{ $labels.peer_role }} {{ $labels.peer }} at {{ $labels.address }}
            (for {{ $value | humanizeDuration }})
          description: "A node cannot reach another node that is running. Another failure may stop writes."
          runbook: docs/repair/broken-link.md
      - alert: OttlaClockSuspect
        expr: ottla_clock_skew_seconds > 0 or ottla_clock_retention_paused > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "the system clock of {{ $labels.instance }} is wrong or unconfirmed"
          description: "A broker's clock has jumped, differs from that of other brokers, or cannot be compared. Time-based retention may be paused."
          runbook: docs/repair/wrong-clock.md
      - alert: OttlaCoordinatorMissing
        expr: sum by (namespace) (ottla_quorum_has_leader) < max by (namespace) (ottla_quorum_voters)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "a voter is missing; coordinators in contact with the quorum: {{ $value }}"
          description: "A coordinator is down or unreachable. Another failure may cost the quorum its majority."
          runbook: docs/repair/node-down.md
      - alert: OttlaPartitionsUnderReplicated
        expr: sum by (namespace) (ottla_partitions_under_replicated) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "under-replicated partitions: {{ $value }}"
          description: "A replica is out of sync."
          runbook: docs/repair/under-replicated.md
      - alert: OttlaPartitionsOffline
        expr: ottla_partitions_offline > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "partitions of {{ $labels.instance }} that are offline because their logs cannot be used: {{ $value }}"
          description: "A broker cannot use a partition's log, because the disk has failed or the log is damaged."
          runbook: docs/repair/damaged-log.md
      - alert: OttlaReplicasComeAndGo
        # Not the number of missing replicas: a planned restart removes one from every partition at once.
        expr: changes(ottla_isr_shrinks_total[15m]) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "followers of {{ $labels.instance }} have left the replicas in sync at {{ $value }} times in 15 minutes"
          description: "Followers have left the in-sync replicas on more than ten occasions in 15 minutes. A disk or the network is at its limit."
          runbook: docs/repair/under-replicated.md
      - alert: OttlaSlowDisk
        expr: >-
          histogram_quantile(0.99, sum by (namespace, instance, le) (rate(ottla_fdatasync_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "one fdatasync in a hundred takes {{ $value | humanizeDuration }} on {{ $labels.instance }}"
          description: "More than 1% of a broker's syncs take over half a second, which delays `acks=all`."
          runbook: docs/repair/slow-broker.md#a-slow-disk
      - alert: OttlaGroupFallsBehind
        # A group that commits rarely always has a lag, but no old unread records just after a commit.
        expr: >-
          sum by (namespace, group, topic) (ottla:group_lag_records{group!~"ottla-replay-.+"}) > 1000
          and sum by (namespace, group, topic) (delta(ottla:group_lag_records[30m])) > 0
          and sum by (namespace, group, topic) (clamp_min(
          max by (namespace, topic, partition) (ottla_partition_high_watermark offset 5m)
          - on (namespace, topic, partition) group_right ()
          max by (namespace, group, topic, partition) (ottla_group_committed_offset), 0)) > 1000
          and on (namespace, group) (sum by (namespace, group) (ottla_group_members) > 0
          or sum by (namespace, group) (changes(ottla_group_committed_offset[1h])) > 0)
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "group {{ $labels.group }} is {{ $value | humanize }} records behind in {{ $labels.topic }}, and falls back further"
          description: "An active group has over 1,000 unread records in a topic that are older than five minutes, and its lag has grown in the last 30 minutes."
          runbook: docs/develop/troubleshooting.md#the-lag-grows
      - alert: OttlaGroupsNotLoaded
        expr: ottla_group_shards_failed > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load {{ $value }} of the partitions of __consumer_offsets: the affected groups are blocked"
          description: "A partition of `__consumer_offsets` is unreadable, so its groups are unavailable."
          runbook: docs/repair/damaged-log.md#an-internal-topic-cannot-be-loaded
      - alert: OttlaShareGroupsNotLoaded
        expr: ottla_share_shards_failed > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load {{ $value }} of the partitions of __share_group_state: the affected share groups are blocked"
          description: "A partition of `__share_group_state` is unreadable, so its share groups are unavailable."
          runbook: docs/repair/damaged-log.md#an-internal-topic-cannot-be-loaded
      - alert: OttlaDeadLettersBlocked
        expr: rate(ottla_share_failed_dead_letters_total[3m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write the dead letters of a share group: its log names the group and the reason"
          description: "A broker cannot write dead letters, so a share group cannot finish its failed records and will stop."
          runbook: docs/develop/queues.md#when-dead-letters-cannot-be-written
      - alert: OttlaTransactionOpenTooLong
        # Five minutes more than `transaction.max.timeout.ms`. A leader also sees a transaction that no coordinator knows.
        expr: ottla_partition_transaction_oldest_open_seconds > 1200 or ottla_transaction_oldest_open_seconds > 1200
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a transaction on {{ $labels.instance }} has been open for {{ $value | humanizeDuration }}: read_committed consumers wait for it"
          description: "A transaction has blocked `read_committed` consumers for 20 minutes. Raise this threshold along with `transaction.max.timeout.ms`."
          runbook: docs/repair/open-transaction.md
      - alert: OttlaTransactionsNotLoaded
        expr: ottla_transaction_shards_failed > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load {{ $value }} of the partitions of __transaction_state: the affected producers are blocked"
          description: "A partition of `__transaction_state` is unreadable, so its transactional ids are unavailable."
          runbook: docs/repair/damaged-log.md#an-internal-topic-cannot-be-loaded
      - alert: OttlaLogsNotCompacted
        expr: ottla_cleaner_uncleanable_logs > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "logs of {{ $labels.instance }} that grow because they are no longer compacted: {{ $value }}"
          description: "The compaction of a log has failed or lacks disk space."
          runbook: docs/data/compaction.md#when-compaction-fails
      - alert: OttlaUploadsFallBehind
        # A lag that has never been worked off in half an hour, and has grown.
        expr: >-
          ottla_remote_upload_lag_bytes > ottla_remote_upload_lag_bytes offset 30m
          and min_over_time(ottla_remote_upload_lag_bytes[30m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize1024 }}B on {{ $labels.instance }} wait for their upload, and cannot leave the disk"
          description: "The backlog of uploads to tiered storage has grown in the last 30 minutes, and was never empty in that time."
          runbook: docs/repair/tiering.md#uploads-fall-behind
      - alert: OttlaUploadsHeldByTransaction
        expr: ottla_remote_partitions_held > 0 and ottla_partition_transaction_oldest_open_seconds > 1200
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "partitions of {{ $labels.instance }} that fill the disk because an open transaction blocks their uploads: {{ $value }}"
          description: "A transaction that has been open for 20 minutes blocks uploads to tiered storage."
          runbook: docs/repair/open-transaction.md
      - alert: OttlaTieringFails
        expr: >-
          max by (instance) (ottla_remote_partitions_failing) > 0
          or sum by (instance) (increase(ottla_remote_errors_total[5m])) > 0
          or sum by (instance) (increase(ottla_remote_read_failures_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps failing to use the bucket of tiered storage"
          description: "Requests to the bucket of tiered storage keep failing, or clients keep reading a file that is missing or damaged there."
          runbook: docs/repair/tiering.md#the-bucket-is-unavailable
      - alert: OttlaRelayBypassed
        expr: ottla_relay_fault_seconds > 900
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} sends the records of relayed topics directly between zones"
          description: "A fault has kept a broker from using the relay for 15 minutes. Nothing is lost, but traffic between zones is charged."
          runbook: docs/repair/relay.md
      - alert: OttlaBucketOwnershipInDoubt
        expr: ottla_remote_ownership_in_doubt > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot show that the bucket is its cluster's own, and holds back uploads or deletions"
          description: "A broker cannot verify that the bucket belongs to its cluster. It may be a clone, run on restored disks, or have the wrong location."
          runbook: docs/repair/bucket-ownership.md
      - alert: OttlaTieredRecordsUnreadable
        expr: ottla_remote_partitions_unreadable > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "partitions for which {{ $labels.instance }} has found missing or damaged files in the bucket: {{ $value }}"
          description: "A file in the bucket of tiered storage is missing or damaged."
          runbook: docs/repair/tiering.md#records-are-unreadable
      - alert: OttlaStandbyStale
        # `ottla health` warns from the same age on.
        expr: max by (namespace) (ottla_cluster_standby_age_seconds) > 300
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the standby's copy is {{ $value | humanizeDuration }} old: a promotion would lose what was written since"
          description: "The mirror has completed no round for a topic of this standby for five minutes."
          runbook: docs/repair/standby.md#the-copy-is-stale
      - alert: OttlaStandbyIncomplete
        # A first copy takes its time, and so do a migration and a restore, which complete no rounds.
        expr: max by (namespace) (ottla_cluster_standby_topics_incomplete) > 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "read-only topics that have no complete copy yet: {{ $value }}"
          description: "A read-only topic has no complete copy yet."
          runbook: docs/repair/standby.md#the-copy-is-incomplete
      - alert: OttlaStandbyProblems
        expr: max by (namespace) (ottla_cluster_standby_topics_with_problems) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "topics of the standby that differ from their source or are not being mirrored: {{ $value }}"
          description: "This standby's topics or access control differ from its source, something is not being mirrored, or the source has lost its data."
          runbook: docs/repair/standby.md#a-topic-has-a-problem
      - alert: OttlaStandbyMayLackTombstones
        expr: max by (namespace) (ottla_cluster_standby_topics_lacking_tombstones) > 0
        labels: {severity: warning}
        annotations:
          summary: "topics of the standby that may still have keys that the source has deleted: {{ $value }}"
          description: "The mirror has paused for so long that the source may have removed tombstones before they were copied."
          runbook: docs/repair/standby.md#the-copy-may-lack-tombstones
      - alert: OttlaRestarts
        expr: changes(process_start_time_seconds{job=~"ottla.*"}[15m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has started {{ $value }} times in 15 minutes"
          description: "A process has restarted more than twice in 15 minutes."
          runbook: docs/repair/node-down.md
      - alert: OttlaCertificateExpires
        expr: ottla_certificate_expires_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "the certificate in {{ $labels.keystore }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "A certificate expires in less than two weeks. Lower this threshold for short-lived certificates."
          runbook: docs/secure/tls.md#renew-a-certificate
      - alert: OttlaKeysUnusable
        expr: ottla_sasl_keys_unusable > 0 or ottla_tls_keys_unusable > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load the keys from {{ $labels.source }}"
          description: "A node cannot reload its keys. Any previous keys stay in use, but after a restart it would fail to start or to authenticate clients."
          runbook: docs/secure/authentication.md#keys-that-cannot-be-loaded
      - alert: OttlaScraperNotAuthenticated
        expr: ottla_hidden_series > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports no metrics of topics and groups, because Prometheus does not authenticate"
          description: "A broker with ACLs gives Prometheus only totals. Until it authenticates, the alerts about single topics and groups, such as consumer lag, cannot fire."
          runbook: docs/secure/metrics.md
      - alert: OttlaAuditEventsLost
        # A loss in a crash is counted before the first scrape of the new process, where increase() can miss it.
        expr: >-
          increase(ottla_audit_lost_events_total[1h]) > 0
          or (ottla_audit_lost_events_total > 0 and time() - process_start_time_seconds < 3600)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports that events are missing from the audit topic"
          description: "Audit events were lost in the last hour, because a node's queue was full or a broker crashed. Save the nodes' logs, which still have them."
          runbook: docs/secure/audit.md#gaps-in-the-trail
      - alert: OttlaConnectionsRefused
        # Not the number of open descriptors: logs and clients have limits of their own, which together never reach it.
        expr: increase(ottla_connections_refused_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} turns clients away: it has as many connections as it may"
          description: "A broker has refused connections in the last ten minutes, because it has reached a connection limit."
          runbook: docs/repair/limit-reached.md#connections-are-refused
      - alert: OttlaBudgetNearlyFull
        # `ottla health` warns from the same fullness on.
        expr: ottla_budget_fullness_ratio{when_full="refuses"} >= 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            the budget {{ $labels.budget }} of {{ $labels.instance }} is {{ $value | humanizePercentage }} full: at 100% a client gets no
            more{{ with $labels.setting }}, so raise {{ . }} or use less{{ end }}
          description: "A limit on clients is 80% of the way to its first refusal."
          runbook: docs/repair/limit-reached.md
      - alert: OttlaBudgetUsedUp
        expr: increase(ottla_budget_refusals_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses a client: the budget {{ $labels.budget }}, or the client's share of it, is used up"
          description: "A broker has refused a client in the last ten minutes, because a limit on clients was reached."
          runbook: docs/repair/limit-reached.md
      - alert: OttlaTransactionalIdsExpireEarly
        expr: increase(ottla_transactional_ids_expired_early_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} removes idle transactional ids before their time: their memory is short"
          description: "A broker has removed idle transactional ids early in the last hour, because a client has very many. That client's older savepoints may not restore."
          runbook: docs/repair/limit-reached.md#transactional-ids-expire-early
