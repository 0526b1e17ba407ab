# Prometheus rules for Quorate: one alert per cause, with the thresholds of `quorate doctor`.
#
# - The label `finding` is the doctor's ID for the cause, and the alert's section in the runbook.
# - A job may hold several clusters, which `cluster_id` tells apart. All nodes of a cluster must be in the same job.
# - Keep the rules in one group and in this order. Later rules read the results of earlier ones, and a symptom stays
#   silent while the alert for its cause is pending or firing.
groups:
  - name: quorate
    interval: 5s
    rules:
      # The IDs of each target. It keeps its last IDs while it cannot be scraped, and while it starts and reports none.
      - record: quorate:node:info
        expr: |
          topk by (job, instance) (1, group by (job, instance, cluster_id, node_id) (quorate_node_info))
          or on (job, instance) (quorate:node:info and on (job, instance) (up == 0 or quorate_ready))
          or on (job, instance) group by (job, instance) (quorate_ready)

      # Voters that a cluster can reach beyond half of all voters, in the best view of any node. Positive: a quorum.
      - record: quorate:cluster:quorum_margin
        expr: |
          max by (job, cluster_id) (
            (quorate_voters_reachable - quorate_voters / 2 and quorate_voters > 0)
            * on (job, instance) group_left (cluster_id) quorate:node:info
          )

      # Recent latencies, over 30 s. A scrape interval above 15 s leaves too few samples, so 3 min is the fallback.
      - record: quorate:fsync_seconds:mean
        expr: |
          rate(quorate_fsync_duration_seconds_sum[30s]) / rate(quorate_fsync_duration_seconds_count[30s])
          or rate(quorate_fsync_duration_seconds_sum[3m]) / rate(quorate_fsync_duration_seconds_count[3m])
      - record: quorate:fsync_seconds:median
        expr: |
          histogram_quantile(0.5,
            rate(quorate_fsync_duration_seconds_bucket[30s]) or rate(quorate_fsync_duration_seconds_bucket[3m])
          )
      - record: quorate:round_trip_seconds:mean
        expr: |
          rate(quorate_peer_round_trip_seconds_sum[30s]) / rate(quorate_peer_round_trip_seconds_count[30s])
          or rate(quorate_peer_round_trip_seconds_sum[3m]) / rate(quorate_peer_round_trip_seconds_count[3m])
      - record: quorate:round_trip_seconds:median
        expr: |
          histogram_quantile(0.5,
            rate(quorate_peer_round_trip_seconds_bucket[30s]) or rate(quorate_peer_round_trip_seconds_bucket[3m])
          )

      # The lower of mean / (election / 5) and median / (election / 10). Above 1 is slow, and above 5 is critical.
      # The median keeps a single stall from counting.
      - record: quorate:fsync:slowness
        expr: |
          (5 * quorate:fsync_seconds:mean < 10 * quorate:fsync_seconds:median or 10 * quorate:fsync_seconds:median > 0)
          / quorate_election_timeout_seconds
          * on (job, instance) group_left (cluster_id, node_id) quorate:node:info
      - record: quorate:round_trip:slowness
        expr: |
          max by (job, cluster_id, node_id, peer) (
            (
              5 * quorate:round_trip_seconds:mean < 10 * quorate:round_trip_seconds:median
              or 10 * quorate:round_trip_seconds:median > 0
            )
            / on (job, instance) group_left () quorate_election_timeout_seconds
            * on (job, instance) group_left (cluster_id, node_id) quorate:node:info
          )
      # A link is as slow as its faster direction, because a busy node measures long round trips over a fast link.
      - record: quorate:link:slowness
        expr: |
          min by (job, cluster_id, node_id, peer) (
            quorate:round_trip:slowness
            or label_replace(label_replace(label_replace(quorate:round_trip:slowness,
              "origin", "$1", "node_id", "(.*)"), "node_id", "$1", "peer", "(.*)"), "peer", "$1", "origin", "(.*)")
          )
      # The fastest link of each node that has at least two. No node is at fault if all links of its cluster are slow.
      - record: quorate:node_links:slowness
        expr: |
          min without (peer) (quorate:link:slowness) and count without (peer) (quorate:link:slowness) >= 2
          unless on (job, cluster_id) min by (job, cluster_id) (quorate:link:slowness) > 1

      # A volatile- policy may find no key to evict, so it counts only once it has evicted one.
      - record: quorate:node:cache
        expr: quorate_all_keys_evictable == 1 or quorate_evicted_keys_total > 0

      # The share of each memory limit that is in use. A cache is meant to fill its limit.
      # used_memory, which maxmemory limits, is the data plus 1 MiB.
      - record: quorate:node_memory:ratio
        expr: |
          quorate_memory_used_bytes / quorate_memory_limit_bytes
          * on (job, instance) group_left (cluster_id, node_id) quorate:node:info
      - record: quorate:cluster_data:ratio
        expr: |
          max by (job, cluster_id) (
            (
              label_replace(
                quorate_data_bytes / quorate_memory_ceiling_bytes unless quorate:node:cache,
                "limit", "ceiling", "", ""
              )
              or ((quorate_data_bytes + 2^20) / quorate_maxmemory_bytes unless quorate:node:cache)
            )
            * on (job, instance) group_left (cluster_id) quorate:node:info
          )

      - alert: QuorateNoQuorum
        expr: quorate:cluster:quorum_margin <= 0
        for: 10s
        labels: { severity: critical, finding: no-quorum }
        annotations:
          summary: A majority of the voters of cluster {{ $labels.cluster_id }} is unreachable.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#no-quorum

      - alert: QuorateNoLeader
        expr: |
          max by (job, cluster_id) ((quorate_leader + quorate_ready) * on (job, instance) group_left (cluster_id) quorate:node:info) == 0
          and quorate:cluster:quorum_margin > 0
        for: 15s
        labels: { severity: critical, finding: no-leader }
        annotations:
          summary: Cluster {{ $labels.cluster_id }} has a quorum but no leader.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#no-leader

      # The leader of a quorum cannot reach the node, or no node can. An isolated node's view of the others is ignored.
      - alert: QuorateNodeUnreachable
        expr: |
          max by (job, cluster_id, node_id) (label_replace(
            (quorate_peer_up == 0 and on (job, instance) (quorate_leader == 1 and quorate_voters_reachable > quorate_voters / 2))
              * on (job, instance) group_left (cluster_id) quorate:node:info
            or max by (job, cluster_id, peer) (
              quorate_peer_up * on (job, instance) group_left (cluster_id) quorate:node:info
            ) == 0,
            "node_id", "$1", "peer", "(.*)"
          ))
        for: 15s
        labels: { severity: warning, finding: node-unreachable }
        annotations:
          summary: Node {{ $labels.node_id }} of cluster {{ $labels.cluster_id }} is unreachable.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#node-unreachable

      - alert: QuorateNoFaultTolerance
        expr: |
          max by (job, cluster_id) (
            (quorate_failures_tolerated and quorate_voters >= 2) * on (job, instance) group_left (cluster_id) quorate:node:info
          ) == 0
          and quorate:cluster:quorum_margin > 0
          unless on (job, cluster_id) ALERTS{alertname="QuorateNoLeader"}
        for: 30s
        labels: { severity: warning, finding: no-fault-tolerance }
        annotations:
          summary: One more node failure stops cluster {{ $labels.cluster_id }}.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#no-fault-tolerance

      - alert: QuorateLearnerNotPromoted
        expr: |
          (quorate_voter == 0 and quorate_voters > 0 and quorate_voters < 3)
          * on (job, instance) group_left (cluster_id, node_id) quorate:node:info
        for: 10m
        labels: { severity: warning, finding: learner-not-promoted }
        annotations:
          summary: Node {{ $labels.node_id }} ({{ $labels.instance }}) is a learner in a cluster with fewer than three voters.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#learner-not-promoted

      - alert: QuorateStandbyBehind
        expr: |
          max by (job, cluster_id, node_id) (label_replace(
            (quorate_peer_copy_age_seconds > 30 and quorate_peer_standby == 1)
            * on (job, instance) group_left (cluster_id) quorate:node:info,
            "node_id", "$1", "peer", "(.*)"
          ))
        for: 30s
        labels: { severity: warning, finding: standby-behind }
        annotations:
          summary: The copy on standby node {{ $labels.node_id }} of cluster {{ $labels.cluster_id }} is {{ $value | humanizeDuration }} old.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#standby-behind

      - alert: QuorateNodeFenced
        expr: quorate_fenced == 1
        labels: { severity: critical, finding: node-fenced }
        annotations:
          summary: "{{ $labels.instance }} is fenced, because another cluster has taken over."
          runbook_url: file:///usr/share/doc/quorate/runbook.md#node-fenced

      - alert: QuorateRivalCluster
        expr: |
          max by (job, cluster_id) (
            (quorate_rival_clusters > 0)
            * on (job, instance) group_left (cluster_id) quorate:node:info{cluster_id!=""}
          )
        labels: { severity: critical, finding: rival-cluster }
        annotations:
          summary: A second cluster serves a copy of the data of cluster {{ $labels.cluster_id }}.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#rival-cluster

      # increase() extrapolates, so three elections can count as slightly more than 3.
      - alert: QuorateFrequentElections
        expr: |
          sum by (job, cluster_id) (
            increase(quorate_elections_won_total{cause=~"timeout|leader_exited"}[15m])
            * on (job, instance) group_left (cluster_id) quorate:node:info
          ) > 3.5
        labels: { severity: warning, finding: frequent-elections }
        annotations:
          summary: Cluster {{ $labels.cluster_id }} has lost its leader more than three times in 15 minutes.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#frequent-elections

      - alert: QuorateSlowFsync
        expr: quorate:fsync:slowness > 1
        for: 10s
        labels: { severity: warning, finding: slow-fsync }
        annotations:
          summary: The fsync latency of node {{ $labels.node_id }} ({{ $labels.instance }}) is high for its election timeout.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#slow-fsync
      - alert: QuorateSlowFsync
        expr: |
          quorate:fsync:slowness > 5
          or (quorate_fsync_pending_seconds > 5) * on (job, instance) group_left (cluster_id, node_id) quorate:node:info
        for: 10s
        labels: { severity: critical, finding: slow-fsync }
        annotations:
          summary: The disk of node {{ $labels.node_id }} ({{ $labels.instance }}) is extremely slow or hangs.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#slow-fsync

      # A node whose links are all slow, or else the cluster.
      - alert: QuorateSlowLink
        expr: |
          quorate:node_links:slowness > 1
          or max by (job, cluster_id) (
            quorate:link:slowness > 1
            unless on (job, cluster_id, node_id) quorate:node_links:slowness > 1
            unless on (job, cluster_id, peer) label_replace(quorate:node_links:slowness > 1, "peer", "$1", "node_id", "(.*)")
          )
        for: 10s
        labels: { severity: warning, finding: slow-link }
        annotations:
          summary: >-
            Round trips {{ with $labels.node_id }}to node {{ . }}{{ else }}between the nodes{{ end }}
            of cluster {{ $labels.cluster_id }} are slow.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#slow-link
      - alert: QuorateSlowLink
        expr: |
          quorate:node_links:slowness > 5
          or max by (job, cluster_id) (
            quorate:link:slowness > 5
            unless on (job, cluster_id, node_id) quorate:node_links:slowness > 5
            unless on (job, cluster_id, peer) label_replace(quorate:node_links:slowness > 5, "peer", "$1", "node_id", "(.*)")
          )
        for: 10s
        labels: { severity: critical, finding: slow-link }
        annotations:
          summary: >-
            Round trips {{ with $labels.node_id }}to node {{ . }}{{ else }}between two nodes{{ end }}
            of cluster {{ $labels.cluster_id }} are extremely slow.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#slow-link

      - alert: QuorateDiskFull
        expr: (quorate_disk_full == 1) * on (job, instance) group_left (cluster_id, node_id) quorate:node:info
        for: 10s
        labels: { severity: critical, finding: disk-full }
        annotations:
          summary: Node {{ $labels.node_id }} ({{ $labels.instance }}) rejects writes because its disk is full.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#disk-full

      - alert: QuorateDiskSpaceLow
        expr: |
          (
            (
              quorate_disk_free_bytes < clamp_max(quorate_disk_size_bytes / 10, 10 * 2^30)
              or quorate_disk_free_bytes < quorate_disk_reserved_bytes
            )
            unless quorate_disk_full == 1
          )
          * on (job, instance) group_left (cluster_id, node_id) quorate:node:info
        for: 15s
        labels: { severity: warning, finding: disk-space-low }
        annotations:
          summary: Node {{ $labels.node_id }} ({{ $labels.instance }}) has {{ $value | humanize1024 }}B of disk space left.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#disk-space-low

      - alert: QuorateMemoryHigh
        expr: |
          (quorate:node_memory:ratio >= 0.8 unless on (job, instance) quorate:node:cache)
          or quorate:node_memory:ratio >= 0.9 or quorate:cluster_data:ratio >= 0.9
        for: 15s
        labels: { severity: warning, finding: memory-high }
        annotations:
          summary: >-
            {{ if $labels.instance }}Node {{ $labels.node_id }} ({{ $labels.instance }}){{ else }}The data of
            cluster {{ $labels.cluster_id }}{{ end }} uses {{ $value | humanizePercentage }} of its memory limit.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#memory-high
      - alert: QuorateMemoryHigh
        expr: |
          (quorate:node_memory:ratio >= 0.9 unless on (job, instance) quorate:node:cache)
          or quorate:node_memory:ratio >= 0.95 or quorate:cluster_data:ratio >= 1
        for: 15s
        labels: { severity: critical, finding: memory-high }
        annotations:
          summary: >-
            {{ if $labels.instance }}Node {{ $labels.node_id }} ({{ $labels.instance }}){{ else }}The data of
            cluster {{ $labels.cluster_id }}{{ end }} uses {{ $value | humanizePercentage }} of its memory limit.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#memory-high

      # The median of all nodes' views. If the target has a label `node`, Prometheus renames ours to `exported_node`.
      - alert: QuorateClockSkew
        expr: |
          abs(quantile by (job, cluster_id, node_id) (0.5,
            label_replace(label_replace(
              quorate_clock_ahead_seconds * on (job, instance) group_left (cluster_id) quorate:node:info,
              "node_id", "$1", "node", "(.+)"), "node_id", "$1", "exported_node", "(.+)"
            )
          )) > 1
        for: 15s
        labels: { severity: warning, finding: clock-skew }
        annotations:
          summary: >-
            The clock of node {{ $labels.node_id }} of cluster {{ $labels.cluster_id }} is off by
            {{ $value | humanizeDuration }}.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#clock-skew

      - alert: QuorateCertificateExpiring
        expr: |
          (min without (of, certificate) (quorate_tls_certificate_expires_in_seconds) < 30 * 86400)
          * on (job, instance) group_left (cluster_id, node_id) quorate:node:info
        labels: { severity: warning, finding: certificate-expiring }
        annotations:
          summary: A certificate of node {{ $labels.node_id }} ({{ $labels.instance }}) expires within 30 days.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#certificate-expiring
      - alert: QuorateCertificateExpiring
        expr: |
          (min without (of, certificate) (quorate_tls_certificate_expires_in_seconds) < 7 * 86400)
          * on (job, instance) group_left (cluster_id, node_id) quorate:node:info
        labels: { severity: critical, finding: certificate-expiring }
        annotations:
          summary: A certificate of node {{ $labels.node_id }} ({{ $labels.instance }}) expires within 7 days or has expired.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#certificate-expiring

      # Followers repeat the leader's view of the archive, so a partitioned follower's series are out of date.
      - alert: QuorateArchiveFailing
        expr: |
          max by (job, cluster_id) (
            (quorate_archive_failing and quorate_leader == 1) * on (job, instance) group_left (cluster_id) quorate:node:info
          ) == 1
        for: 1m
        labels: { severity: warning, finding: archive-failing }
        annotations:
          summary: The leader of cluster {{ $labels.cluster_id }} cannot update the archive.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#archive-failing

      - alert: QuorateArchiveBehind
        expr: |
          (
            max by (job, cluster_id) (
              (quorate_archive_lag_seconds and quorate_leader == 1) * on (job, instance) group_left (cluster_id) quorate:node:info
            )
            or min by (job, cluster_id) (quorate_archive_lag_seconds * on (job, instance) group_left (cluster_id) quorate:node:info)
          ) > 60
          unless on (job, cluster_id) ALERTS{alertname=~"Quorate(ArchiveFailing|NoQuorum|NoLeader)"}
        for: 15s
        labels: { severity: warning, finding: archive-behind }
        annotations:
          summary: The archive of cluster {{ $labels.cluster_id }} is {{ $value | humanizeDuration }} behind.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#archive-behind

      - alert: QuorateArchiveGap
        expr: |
          time() - max by (job, cluster_id) (
            (quorate_archive_last_gap_timestamp_seconds > 0) * on (job, instance) group_left (cluster_id) quorate:node:info
          ) < 3600
        labels: { severity: warning, finding: archive-gap }
        annotations:
          summary: Cluster {{ $labels.cluster_id }} has lost log entries before they were archived.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#archive-gap

      # This alert and QuorateLostWritesFound fire just after a start, when the recorded IDs can be one scrape behind.
      - alert: QuorateArchiveAhead
        expr: |
          max by (job, cluster_id) (
            (quorate_archive_ahead and quorate_leader == 1)
            * on (job, instance) group_left (cluster_id) quorate:node:info{cluster_id!=""}
          ) == 1
        labels: { severity: critical, finding: archive-ahead }
        annotations:
          summary: Cluster {{ $labels.cluster_id }} was rolled back, and only its archive has the lost writes.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#archive-ahead

      - alert: QuorateArchiveRestoreBlocked
        expr: |
          max by (job, cluster_id) (
            (quorate_archive_restore_blocked and quorate_leader == 1) * on (job, instance) group_left (cluster_id) quorate:node:info
          ) == 1
          unless on (job, cluster_id) ALERTS{alertname=~"QuorateArchive(Failing|Ahead)"}
        for: 5m
        labels: { severity: warning, finding: archive-restore-blocked }
        annotations:
          summary: Cluster {{ $labels.cluster_id }} would not restore itself after the loss of all disks.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#archive-restore-blocked

      - alert: QuorateWriteLoss
        expr: |
          time() - max by (job, cluster_id) (
            (quorate_loss_reported_timestamp_seconds > 0) * on (job, instance) group_left (cluster_id) quorate:node:info
          ) < 86400
        labels: { severity: warning, finding: write-loss }
        annotations:
          summary: All voters of cluster {{ $labels.cluster_id }} crashed, and acknowledged writes may be missing.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#write-loss

      - alert: QuorateLostWritesFound
        expr: |
          max by (job, cluster_id) (
            (quorate_members_with_lost_writes > 0)
            * on (job, instance) group_left (cluster_id) quorate:node:info{cluster_id!=""}
          )
        labels: { severity: critical, finding: lost-writes-found }
        annotations:
          summary: Cluster {{ $labels.cluster_id }} has lost writes, and a stopped node may have the only copy.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#lost-writes-found

      - alert: QuorateDataFilesMissing
        expr: (quorate_data_files_missing == 1) * on (job, instance) group_left (cluster_id, node_id) quorate:node:info
        labels: { severity: critical, finding: data-files-missing }
        annotations:
          summary: Data files of node {{ $labels.node_id }} ({{ $labels.instance }}) were deleted. Do not stop it.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#data-files-missing

      - alert: QuorateNodeLagging
        expr: |
          max by (job, cluster_id, node_id) (label_replace(
            (quorate_peer_lag_seconds > 5 and quorate_peer_up == 1) * on (job, instance) group_left (cluster_id) quorate:node:info,
            "node_id", "$1", "peer", "(.*)"
          ))
          unless on (job, cluster_id, node_id)
            ALERTS{alertname=~"Quorate(NodeUnreachable|SlowFsync|SlowLink|DiskFull)"}
        for: 30s
        labels: { severity: warning, finding: node-lagging }
        annotations:
          summary: Node {{ $labels.node_id }} of cluster {{ $labels.cluster_id }} is {{ $value | humanizeDuration }} behind.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#node-lagging

      - alert: QuorateNodeNotReady
        expr: |
          (quorate_ready == 0 and quorate_draining == 0) * on (job, instance) group_left (cluster_id, node_id) quorate:node:info
          unless on (job, cluster_id) ALERTS{alertname=~"Quorate(NoQuorum|NoLeader)"}
          unless on (job, cluster_id, node_id)
            ALERTS{alertname=~"Quorate(NodeUnreachable|SlowFsync|SlowLink|DiskFull|NodeLagging)"}
        for: 1m
        labels: { severity: warning, finding: node-not-ready }
        annotations:
          summary: The node at {{ $labels.instance }} is not ready.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#node-not-ready

      # The next two are normal during a rolling restart.
      - alert: QuorateMixedVersions
        expr: |
          count by (job, cluster_id) (group by (job, cluster_id, version) (
            quorate_build_info * on (job, instance) group_left (cluster_id) quorate:node:info
          )) > 1
        for: 1h
        labels: { severity: warning, finding: mixed-versions }
        annotations:
          summary: The nodes of cluster {{ $labels.cluster_id }} have run different versions for an hour.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#mixed-versions

      - alert: QuorateSettingsDiffer
        expr: |
          count by (job, cluster_id) (count_values by (job, cluster_id) ("election",
            quorate_election_timeout_seconds * on (job, instance) group_left (cluster_id) quorate:node:info
          )) > 1
        for: 1h
        labels: { severity: warning, finding: settings-differ }
        annotations:
          summary: The nodes of cluster {{ $labels.cluster_id }} have had different election timeouts for an hour.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#settings-differ

      # Unknown while a ready node runs a version without the metric.
      - record: quorate:cluster_successes:increase
        expr: |
          sum by (job, cluster_id) (
            increase(quorate_request_outcomes_total{outcome="succeeded"}[1m])
            * on (job, instance) group_left (cluster_id) quorate:node:info
          )
          unless on (job, cluster_id) (
            quorate:node:info and on (job, instance) (quorate_ready == 1 unless on (job, instance) quorate_request_outcomes_total)
          )
      - record: quorate:cluster_failures:increase
        expr: |
          sum by (job, cluster_id) (
            (increase(quorate_request_outcomes_total{outcome="failed"}[1m]) and on (job, instance) quorate_ready == 1)
            * on (job, instance) group_left (cluster_id) quorate:node:info
          )

      # A single burst leaves the range of one minute before these alerts fire.
      - alert: QuorateRequestsFailing
        expr: |
          sum by (job, cluster_id) (
            (increase(quorate_client_incidents_total{kind="request-failed"}[1m]) and on (job, instance) quorate_ready == 1)
            * on (job, instance) group_left (cluster_id) quorate:node:info
          ) > 0
          or (quorate:cluster_failures:increase >= 12) >= 20 * quorate:cluster_successes:increase
        for: 75s
        labels: { severity: critical, finding: requests-failing }
        annotations:
          summary: Requests to cluster {{ $labels.cluster_id }} are failing.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#requests-failing

      - alert: QuorateConnectionsRejected
        expr: |
          sum by (job, cluster_id) (
            (increase(quorate_client_incidents_total{kind="connection-rejected"}[1m]) and on (job, instance) quorate_ready == 1)
            * on (job, instance) group_left (cluster_id) quorate:node:info
          ) > 0
        for: 75s
        labels: { severity: critical, finding: connections-rejected }
        annotations:
          summary: New connections to cluster {{ $labels.cluster_id }} are rejected.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#connections-rejected

      - alert: QuorateClientsDisconnected
        expr: |
          sum by (job, cluster_id) (
            (increase(quorate_client_incidents_total{kind="client-disconnected"}[1m]) and on (job, instance) quorate_ready == 1)
            * on (job, instance) group_left (cluster_id) quorate:node:info
          ) > 0
        for: 75s
        labels: { severity: warning, finding: clients-disconnected }
        annotations:
          summary: Clients of cluster {{ $labels.cluster_id }} are disconnected at a buffer limit.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#clients-disconnected

      - record: quorate:command_seconds:median
        expr: histogram_quantile(0.5, rate(quorate_command_duration_seconds_bucket[1m]))

      - alert: QuorateHighLatency
        expr: |
          max by (job, cluster_id) (
            (
              quorate:command_seconds:median >= 0.25
              unless quorate:command_seconds:median < 20 *
                histogram_quantile(0.5, rate(quorate_command_duration_seconds_bucket[1h] offset 2m))
            ) * on (job, instance) group_left (cluster_id) quorate:node:info
          )
          unless on (job, cluster_id) ALERTS{alertname=~"Quorate(NoQuorum|NoLeader|SlowFsync|SlowLink)"}
        for: 75s
        labels: { severity: warning, finding: high-latency }
        annotations:
          summary: The median request to cluster {{ $labels.cluster_id }} takes {{ $value | humanizeDuration }}.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#high-latency

      - alert: QuorateUnsupportedCommands
        expr: |
          sum by (job, cluster_id) (
            increase(quorate_unsupported_commands_total[5m]) * on (job, instance) group_left (cluster_id) quorate:node:info
          ) > 0
        labels: { severity: info, finding: unsupported-commands }
        annotations:
          summary: Applications send unsupported commands to cluster {{ $labels.cluster_id }}.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#unsupported-commands

      # The kubelet takes up to 90 s to give all nodes a changed file.
      - alert: QuorateDeclaredFileNotApplied
        expr: |
          (quorate_declared_file_in_sync == 0)
          * on (job, instance) group_left (cluster_id, node_id) quorate:node:info
          and on (job, instance) quorate_ready == 1
        for: 5m
        labels: { severity: warning, finding: declared-file-not-applied }
        annotations:
          summary: The {{ $labels.setting }} of the node at {{ $labels.instance }} is invalid or not applied.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#declared-file-not-applied

      - alert: QuorateLogLinesDropped
        expr: |
          (increase(quorate_log_lines_dropped_total[5m]) > 0)
          * on (job, instance) group_left (cluster_id, node_id) quorate:node:info
        labels: { severity: warning, finding: log-lines-dropped }
        annotations:
          summary: The node at {{ $labels.instance }} has dropped log lines, which may include audit records.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#log-lines-dropped

      # A target that has never been scraped is recognised by the name of its job.
      - alert: QuorateScrapeFailing
        expr: |
          (quorate:node:info and on (job, instance) up == 0 or on (job, instance) up{job=~".*quorate.*"} == 0)
          unless on (job, cluster_id, node_id) ALERTS{alertname="QuorateNodeUnreachable"}
        for: 1m
        labels: { severity: warning, finding: scrape-failing }
        annotations:
          summary: Prometheus cannot scrape the node at {{ $labels.instance }}.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#scrape-failing
      - alert: QuorateScrapeFailing
        expr: |
          max by (job, cluster_id) (up * on (job, instance) group_left (cluster_id) quorate:node:info{cluster_id!=""}) == 0
        for: 30s
        labels: { severity: critical, finding: scrape-failing }
        annotations:
          summary: Prometheus cannot scrape any node of cluster {{ $labels.cluster_id }}, which may be down.
          runbook_url: file:///usr/share/doc/quorate/runbook.md#scrape-failing
