# Prometheus alert rules. The chart wraps them in a PrometheusRule, and the compose file mounts them unchanged. They expect
# the labels `job="rollcall"`, `cluster` and `node`, the node's name, on every series.
#
# The labels `cluster`, `namespace` and `service` together identify a cluster, so every `by` and `on` lists all three.
# The Prometheus operator adds the last two. Elsewhere they may be missing.
#
# The nodes decide what is wrong, and the rules turn their alarms into alerts. A new alarm needs no rule.
# The tests are in tests/deploy: test_alarm_rules.py, test_two_clusters.py and alerts_test.yml.
groups:
  - name: rollcall-alarms
    rules:
      # The alarms that have no alert of their own in the groups below. Every node reports an alarm about the cluster,
      # so that one loses its node.
      - record: rollcall:other_alarms
        expr: |
          (
            max by (cluster, namespace, service, node, name, subject, severity) (rollcall_alarm_active{scope="node"})
              or max by (cluster, namespace, service, name, subject, severity) (rollcall_alarm_active{scope="cluster"})
          )
          unless on (cluster, namespace, service, name, subject) (
            rollcall_alarm_active{name=~"node_down|link_relayed|queries_failing|presence_mismatch|invariant_violated"}
              or rollcall_alarm_active{name=~"storage_failed|disk_slow|file_unusable|certificate_expiring"}
              or rollcall_alarm_active{name=~"limit_reached|queue_dropping|messages_dropping|messages_lost|connects_rejected"}
              or rollcall_alarm_active{name=~"sink_(lagging|filling|full|dead_letters|failing)|event_export_stalled"}
              or rollcall_alarm_active{name=~"source_(failing|dropping|dead_letters)|rule_failing"}
              or rollcall_alarm_active{name="retained_filling", subject=""}
          )
      # One fault pages once: an alarm is left out while an alarm or an alert reports its cause.
      - record: rollcall:critical_alarms
        expr: |
          rollcall:other_alarms{severity="critical"}
            unless (
              rollcall:other_alarms{name=~"no_lease|no_leader|no_quota_share|replica_behind"}
                and on (cluster, namespace, service, node) rollcall_alarm_active{name=~"no_quorum|replica_failed|storage_failed|invariant_violated"}
            )
            unless (
              rollcall:other_alarms{name="replica_failed"}
                and on (cluster, namespace, service, node) rollcall_alarm_active{name="storage_failed"}
            )
            unless (
              rollcall:other_alarms{name=~"no_lease|no_leader|no_quota_share|replica_behind|no_quorum|group_unavailable"}
                and on (cluster, namespace, service) ALERTS{alertname="RollcallGroupWithoutLeader", alertstate="firing"}
            )
      # `max_over_time` keeps an alarm that flaps pending. A restarted node may need long to catch up, so `replica_behind`
      # counts only after twelve minutes.
      - alert: RollcallCriticalAlarm
        expr: |
          max_over_time(rollcall:critical_alarms{name!="replica_behind"}[1m])
            or (
              max_over_time(rollcall:critical_alarms{name="replica_behind"}[1m])
                and max_over_time(rollcall:critical_alarms[1m] offset 6m)
                and max_over_time(rollcall:critical_alarms[1m] offset 12m)
            )
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "{{ or $labels.node $labels.cluster }} has the alarm {{ $labels.name }} {{ $labels.subject }}"
          description: Run `rollcall alarms` for the cause and the remedy.
      - alert: RollcallWarningAlarm
        expr: max_over_time(rollcall:other_alarms{severity="warning"}[1m])
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ or $labels.node $labels.cluster }} has the alarm {{ $labels.name }} {{ $labels.subject }}"
          description: Run `rollcall alarms` for the cause and the remedy.
      - alert: RollcallIncident
        expr: max by (cluster, namespace, service, node, name, subject) (rollcall_alarm_recent{name!~"lease_lost|node_lost"})
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }} reported {{ $labels.name }} in the last ten minutes"
          description: Run `rollcall alarms --history` for the time and the number of clients affected.

  # What only an outside observer can see.
  - name: rollcall-outside
    rules:
      # The delay covers the restart of a pod.
      - alert: RollcallNodeDown
        expr: up{job="rollcall"} == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node }} is not responding"
          description: Its clients are reported offline once its lease expires. A Raft group is unavailable while a majority of its replicas is down.
      # The delay covers a change of leader between the scrapes of two nodes.
      - alert: RollcallGroupWithoutLeader
        expr: sum by (cluster, namespace, service, group) (rollcall_raft_leader) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.group }} has no leader"
          description: For a partition, its clients cannot connect and their status cannot be queried. For an inbox group, persistent sessions and their publishers are blocked. A majority of the group's replicas are down or cannot reach each other.
      - alert: RollcallStatusSlow
        expr: |
          histogram_quantile(0.99, sum by (cluster, namespace, service, node, le) (rate(rollcall_status_query_seconds_bucket[5m]))) > 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "p99 status query latency on {{ $labels.node }} is {{ $value | humanizeDuration }}"
          description: Each query needs a round trip between nodes. Check the commit latency and the network between nodes.

  # The remaining groups give alarms the names and labels on which receivers route.
  - name: rollcall-answers
    rules:
      - alert: RollcallStatusUnavailable
        expr: max by (cluster, namespace, service, node) (rollcall_alarm_active{name="queries_failing"})
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node }} returns 503 for more than 1 % of status queries"
          description: The node cannot determine client status. 503 is expected without a quorum. Check which groups have no leader and which nodes are down.
      - alert: RollcallPresenceMismatch
        expr: rollcall_alarm_active{name="presence_mismatch"}
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node }} has mismatches between open sockets and presence records"
          description: The node normally repairs mismatches within one lease. A lasting mismatch is a bug; keep the node's log.
      - alert: RollcallInvariantViolated
        expr: rollcall_invariant_violations_total > 0 or on (cluster, namespace, service, node) rollcall_alarm_active{name="invariant_violated"}
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node }} detected a violation of the invariant {{ $labels.invariant }}"
          description: A guarantee was violated on this node. Keep its log and its data directory, and report a bug.

  - name: rollcall-nodes
    rules:
      # It is left out while another alert, such as RollcallNodeDown, pages for the same node.
      - alert: RollcallMemberMissing
        expr: |
          label_replace(max by (cluster, namespace, service, subject) (rollcall_alarm_active{name="node_down"}), "node", "$1", "subject", "(.*)")
            unless on (cluster, namespace, service, node)
              ALERTS{alertname=~"Rollcall(NodeDown|CriticalAlarm|StorageFailing|InvariantViolated)", alertstate="firing"}
        for: 4m
        labels:
          severity: critical
        annotations:
          summary: "The member {{ $labels.node }} of {{ $labels.cluster }} is down"
          description: Members that are down still count towards every quorum. Restart them, or remove them if they will not return.
      - alert: RollcallNodeStarting
        expr: rollcall_alarm_active{name="starting"}
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }} has been starting for 15 minutes"
          description: Its `/readyz` and its log show what it waits for.
      - alert: RollcallLeaseLost
        expr: rollcall_alarm_recent{name="lease_lost"}
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }} lost its lease and disconnected its clients"
          description: The node could not renew its lease in time. Check its network, CPU and disk. `rollcall alarms --history` shows the number of clients.
      - alert: RollcallNodeFenced
        expr: rollcall_alarm_recent{name="node_lost"}
        labels:
          severity: info
        annotations:
          summary: "{{ $labels.node }} marked the clients of the failed node {{ $labels.subject }} offline"
          description: A node stopped without draining in the last ten minutes.
      - alert: RollcallPairRelayed
        expr: rollcall_alarm_active{name="link_relayed"}
        for: 4m
        labels:
          severity: warning
          peer: "{{ $labels.subject }}"
        annotations:
          summary: "{{ $labels.node }} reaches {{ $labels.subject }} only through a relay"
          description: The direct link between two nodes is down. A third node that reaches both relays their traffic, which stops if the relay fails too.

  - name: rollcall-storage
    rules:
      - alert: RollcallStorageFailing
        expr: rollcall_alarm_active{name="storage_failed"}
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "Disk writes are failing on {{ $labels.node }}"
          description: The node has stopped serving and replicating. Repair the disk and restart the node, or give it an empty data directory so that it rejoins.
      - alert: RollcallSyncSlow
        expr: max by (cluster, namespace, service, node) (rollcall_alarm_active{name="disk_slow"})
        labels:
          severity: warning
        annotations:
          summary: "p99 disk sync latency on {{ $labels.node }} is above 250 ms"
          description: Every CONNECT waits for a disk sync on a majority of replicas. Nodes lose their leases if a sync takes seconds.

  - name: rollcall-limits
    rules:
      - alert: RollcallOverQuota
        expr: max by (cluster, namespace, service, subject) (max_over_time(rollcall_alarm_active{name="limit_reached", subject!="spool_full"}[1m]))
        for: 9m
        labels:
          severity: warning
          kind: "{{ $labels.subject }}"
        annotations:
          summary: "The limit {{ $labels.subject }} has been exceeded for ten minutes"
          description: Traffic above the limit is rejected, throttled or dropped. See the limits in the configuration reference.
      - alert: RollcallMessagesDropped
        expr: |
          max by (cluster, namespace, service, node, reason) (
            label_replace(max_over_time(rollcall_alarm_active{name="messages_dropping"}[5m]), "reason", "$1", "subject", "(.*)")
              or label_replace(max_over_time(rollcall_alarm_active{name="queue_dropping"}[5m]), "reason", "queue_full", "", "")
              or label_replace(max_over_time(rollcall_alarm_active{name="retained_filling", subject=""}[5m]), "reason", "retained_limit", "", "")
          )
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }} keeps dropping messages: {{ $labels.reason }}"
          description: Subscribers are missing published messages. The reason label gives the cause.
      - alert: RollcallMessagesLost
        expr: max by (cluster, namespace, service, node) (max_over_time(rollcall_alarms{name="messages_lost"}[5m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }} has lost acknowledged messages, or has suspended subscriptions"
          description: Run `rollcall alarms --history` for the reason and an affected client or sink.
      - alert: RollcallConnectsRefused
        expr: max by (cluster, namespace, service) (rollcall_alarm_active{name="connects_rejected"})
        labels:
          severity: warning
        annotations:
          summary: "A node of {{ $labels.cluster }} rejects more than 20 % of connection attempts"
          description: Run `rollcall rejections` for the cause. Common causes are wrong credentials and exceeded limits.
      - alert: RollcallCertificateRefused
        expr: max by (cluster, namespace, service, node) (rollcall_alarms{name="file_unusable"}) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }} has an unusable certificate, key or password file"
          description: The node keeps the previous content, if any, until it restarts. Run `rollcall alarms` for the file and the cause.
      - alert: RollcallCertificateExpiring
        expr: max by (cluster, namespace, service, node) (rollcall_alarms{name="certificate_expiring"}) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }} uses a certificate whose renewal is overdue"
          description: Less than a sixth of its lifetime, and at most 14 days, is left. Run `rollcall alarms` for the certificate.

  # `max_over_time` keeps an alert firing through a failed scrape or a failover.
  - name: rollcall-integration
    rules:
      - alert: RollcallSinkLagging
        expr: max by (cluster, namespace, service, subject) (max_over_time(rollcall_alarm_active{name="sink_lagging"}[1m]))
        for: 6m
        labels:
          severity: warning
          sink: "{{ $labels.subject }}"
        annotations:
          summary: "The sink {{ $labels.subject }} has been more than a minute behind for six minutes"
          description: The sink is disabled, or its target is unreachable or too slow. Records wait in the spool until it is full. `rollcall sinks list` shows the last error.
      - alert: RollcallSpoolNearlyFull
        expr: max by (cluster, namespace, service, subject) (max_over_time(rollcall_alarm_active{name=~"sink_filling|sink_full"}[1m]))
        for: 2m
        labels:
          severity: warning
          sink: "{{ $labels.subject }}"
        annotations:
          summary: "The spool of the sink {{ $labels.subject }} is more than 80 % full"
          description: Once it is full, publishes are rejected or records are dropped. Repair the target, retry or delete dead letters, or raise the limit. See `rollcall sinks list`.
      # The next two tell apart the effects of the alarm `sink_full`. A counter may first appear with a value above 0,
      # which `increase` misses; the `unless` clauses cover that.
      - alert: RollcallSpoolRejectsPublishes
        expr: |
          sum by (cluster, namespace, service) (
            increase(rollcall_quota_limited_total{kind="spool_full"}[10m]) > 0
              or (rollcall_quota_limited_total{kind="spool_full"} unless rollcall_quota_limited_total{kind="spool_full"} offset 10m) > 0
          )
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.cluster }} rejects publishes because a spool is full"
          description: Subscribers do not receive the rejected messages either. `rollcall sinks list` shows which spools are full. Repair the target, or raise the limit.
      - alert: RollcallSinkDropsRecords
        expr: |
          sum by (cluster, namespace, service, sink) (
            increase(rollcall_sink_records_total{result="dropped"}[10m]) > 0
              or (rollcall_sink_records_total{result="dropped"} unless rollcall_sink_records_total{result="dropped"} offset 10m) > 0
          )
        labels:
          severity: critical
        annotations:
          summary: "The sink {{ $labels.sink }} drops records because its spool is full"
          description: Dropped records never reach the target. Repair the target, or raise the limit. See `rollcall sinks list`.
      - alert: RollcallSinkDeadLetters
        expr: max by (cluster, namespace, service, subject) (max_over_time(rollcall_alarm_active{name="sink_dead_letters"}[1m]))
        labels:
          severity: warning
          sink: "{{ $labels.subject }}"
        annotations:
          summary: "The sink {{ $labels.subject }} has dead letters"
          description: The target rejected these records permanently. They use spool space until you retry or delete them. `rollcall sinks dead-letters {{ $labels.subject }}` lists them.
      - alert: RollcallSinkFailing
        expr: max by (cluster, namespace, service, subject) (max_over_time(rollcall_alarm_active{name="sink_failing"}[1m]))
        for: 5m
        labels:
          severity: warning
          sink: "{{ $labels.subject }}"
        annotations:
          summary: "The sink {{ $labels.subject }} cannot deliver"
          description: The sink keeps retrying. `rollcall sinks list` shows the last error, and `rollcall sinks blocking {{ $labels.subject }}` the records that fail.
      - alert: RollcallEventExportStalled
        expr: max by (cluster, namespace, service, subject) (max_over_time(rollcall_alarm_active{name="event_export_stalled"}[1m]))
        for: 2m
        labels:
          severity: critical
          partition: "{{ $labels.subject }}"
        annotations:
          summary: "The wills and events of partition {{ $labels.subject }} do not reach rules or the history"
          description: Exported device statuses are out of date, and events are lost once they expire. `rollcall alarms` names the node; read its log.
      - alert: RollcallSourceFailing
        expr: max by (cluster, namespace, service, subject) (max_over_time(rollcall_alarm_active{name="source_failing"}[1m]))
        for: 5m
        labels:
          severity: warning
          source: "{{ $labels.subject }}"
        annotations:
          summary: "The source {{ $labels.subject }} cannot consume or publish"
          description: The source keeps retrying. `rollcall sources list` shows the last error.
      - alert: RollcallSourceDropsRecords
        expr: max by (cluster, namespace, service, subject) (max_over_time(rollcall_alarm_active{name="source_dropping"}[10m]))
        labels:
          severity: warning
          source: "{{ $labels.subject }}"
        annotations:
          summary: "The source {{ $labels.subject }} drops records that it cannot publish"
          description: The node that runs the source logs the reason, such as an invalid topic or an oversized payload.
      - alert: RollcallSourceDeadLetters
        expr: max by (cluster, namespace, service, subject) (max_over_time(rollcall_alarm_active{name="source_dead_letters"}[1m]))
        labels:
          severity: warning
          source: "{{ $labels.subject }}"
        annotations:
          summary: "The source {{ $labels.subject }} has dead letters"
          description: The source could not publish these records. `rollcall sources dead-letters {{ $labels.subject }}` lists them.
      - alert: RollcallRuleSkipsMessages
        expr: max by (cluster, namespace, service, subject) (max_over_time(rollcall_alarm_active{name="rule_failing"}[10m]))
        labels:
          severity: warning
          rule: "{{ $labels.subject }}"
        annotations:
          summary: "The rule {{ $labels.subject }} skips messages because of errors or its work limit"
          description: The skipped messages do not reach the rule's sinks. Simplify the rule.
