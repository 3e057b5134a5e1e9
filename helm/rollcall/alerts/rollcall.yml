# Alert rules for Prometheus. The chart puts them into a PrometheusRule, the compose file mounts them as they are. They
# expect the labels `job="rollcall"`, `cluster` and `node` on every series. Tests of them: tests/deploy/alerts_test.yml.
groups:
  - name: rollcall-answers
    rules:
      - alert: RollcallStatusUnavailable
        expr: |
          sum by (cluster, node) (rate(rollcall_status_queries_total{code="503"}[2m]))
            / sum by (cluster, node) (rate(rollcall_status_queries_total[2m])) > 0.01
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node }} refuses {{ $value | humanizePercentage }} of the status queries"
          description: Answers cannot be known there now; without a quorum 503 is the right answer. See which groups lack a leader, and which nodes are down.
      - alert: RollcallStatusSlow
        expr: |
          histogram_quantile(0.99, sum by (cluster, node, le) (rate(rollcall_status_query_seconds_bucket[5m]))) > 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "the slowest hundredth of status queries takes {{ $value | humanizeDuration }} on {{ $labels.node }}"
          description: A query needs a round between nodes. Compare the time of commits and the links between nodes.
      - alert: RollcallPresenceMismatch
        expr: rollcall_presence_mismatch > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} sockets and records of {{ $labels.node }} do not agree"
          description: The node repairs such differences within a lease. One that stays is a fault; keep its log.
      - alert: RollcallInvariantViolated
        expr: rollcall_invariant_violations_total > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node }} found {{ $labels.invariant }} violated"
          description: A promise does not hold on this node. Keep its log and its data directory, and report it.

  - name: rollcall-nodes
    rules:
      - alert: RollcallNodeDown
        expr: up{job="rollcall"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node }} does not answer"
          description: Its clients are offline once its lease is over. With more than half of a group's copies down, the group answers nothing.
      - alert: RollcallMemberMissing
        expr: max by (cluster) (rollcall_members{state="down"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} members of {{ $labels.cluster }} are down"
          description: They count in every quorum. Start them, or let them leave if they are not to come back. A node without an address raises no other alert.
      - alert: RollcallGroupWithoutLeader
        expr: sum by (cluster, group) (rollcall_raft_leader) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.group }} has no leader"
          description: Clients of a partition can neither connect nor be asked for; of an inbox group, persistent sessions and their publishers wait. Most of its copies are down, or cannot reach each other.
      - alert: RollcallLeaseLost
        expr: |
          increase(rollcall_leases_lost_total[10m]) > 0
            or (rollcall_leases_lost_total unless rollcall_leases_lost_total offset 10m) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }} lost its lease and closed its clients"
          description: It could not reach the cluster in time. Look at its links, its processor time and its disk.
      - alert: RollcallNodeFenced
        expr: increase(rollcall_fences_total[10m]) > 0
        labels:
          severity: info
        annotations:
          summary: "{{ $labels.node }} declared the clients of a dead node offline"
          description: A node went without a drain in the last ten minutes.
      - alert: RollcallPairRelayed
        expr: rollcall_mesh_relayed_pairs > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }} reaches {{ $value }} nodes only over a third"
          description: The direct way between nodes is cut. All goes on over a node that reaches both, until that one fails.

  - name: rollcall-storage
    rules:
      - alert: RollcallStorageFailing
        expr: increase(rollcall_storage_failures_total[10m]) > 0
        labels:
          severity: critical
        annotations:
          summary: "the disk of {{ $labels.node }} refuses writes"
          description: The node stops taking part. Mend the disk and start it again, or give it an empty directory and let it join again.
      - alert: RollcallSyncSlow
        expr: |
          histogram_quantile(0.99, sum by (cluster, node, le) (rate(rollcall_storage_sync_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "syncing takes {{ $value | humanizeDuration }} on {{ $labels.node }}"
          description: Every CONNECT waits for a sync on most nodes. Leases are lost when it takes seconds.

  - name: rollcall-limits
    rules:
      - alert: RollcallOverQuota
        expr: sum by (cluster, kind) (rate(rollcall_quota_limited_total[5m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "the limit {{ $labels.kind }} has been reached for ten minutes"
          description: What is above it is refused, slowed down or dropped. The page on limits says which.
      - alert: RollcallMessagesDropped
        expr: sum by (cluster, node, reason) (rate(rollcall_messages_dropped_total{reason=~"queue_full|peer_queue_full|peer_item_unreadable|no_member|retained_unavailable|retained_limit|events_full"}[5m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }} drops {{ $value | humanize }} messages a second: {{ $labels.reason }}"
          description: Somebody does not get what was sent.
      - alert: RollcallConnectsRefused
        expr: |
          sum by (cluster) (rate(rollcall_connects_total{result!="accepted"}[5m]))
            / sum by (cluster) (rate(rollcall_connects_total[5m])) > 0.2
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of the connects are refused"
          description: The label result says why; wrong credentials and reached limits are the common causes.
      - alert: RollcallCertificateRefused
        expr: |
          increase(rollcall_tls_reloads_total{result="refused"}[10m]) > 0
            or (rollcall_tls_reloads_total{result="refused"} unless rollcall_tls_reloads_total{result="refused"} offset 10m) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }} could not read a changed certificate"
          description: It goes on with the one it has, until that one expires. Its log names the file.
