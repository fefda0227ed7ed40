# Alerts for one Shoal cluster. See docs/operate/observability.md.
groups:
  - name: shoal
    rules:
      - alert: ShoalNotScraped
        expr: absent(shoal_member_has_leader)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape any server."

      - alert: ShoalNoLeader
        expr: max(shoal_member_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Traffic continues, but no changes can be made: shoal member list"

      - alert: ShoalStoresWithoutLeader
        expr: max(shoal_store_has_leader) == 0 and count(shoal_store_leads) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Stores, Queues and Volumes are unavailable: shoal member list"

      - alert: ShoalNodeDown
        expr: max by (node) (shoal_node_state{state=~"silent|unreachable|crashing|disk-full|duplicated|isolated"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} cannot serve: shoal get nodes"

      - alert: ShoalNodesUnsteady
        # Only the leader exports shoal_nodes, so the series of all servers are combined before they are averaged.
        expr: avg_over_time((max(shoal_nodes{state=~"silent|unreachable"}) > bool 0)[15m:15s]) > 0.4
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Nodes are frequently unable to serve: shoal events"

      - alert: ShoalServerDown
        expr: up == 0 and on (job, instance) last_over_time(shoal_member_votes[7d])
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The server {{ $labels.instance }} does not answer: shoal member list"

      - alert: ShoalComponentDown
        expr: max by (namespace, app, component) (shoal_instances_ready == 0 and shoal_instances_wanted > 0)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.component }} has no ready instance: shoal why {{ $labels.app }} -n {{ $labels.namespace }}"

      - alert: ShoalComponentDegraded
        expr: max by (namespace, app, component) (shoal_instances_wanted - shoal_instances_ready) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.component }} lacks instances: shoal why {{ $labels.app }} -n {{ $labels.namespace }}"

      # A series appears with its first requests, which increase() does not count. So a series that is new in the window
      # counts in full, unless it was absent only because its node was not scraped, or is new to Prometheus.
      - record: code:shoal_gateway_requests:increase15m
        expr: >-
          sum by (namespace, app, component, code) (
            max_over_time(shoal_gateway_requests_total[15m])
              unless shoal_gateway_requests_total offset 15m
              unless (last_over_time(shoal_gateway_requests_total[1h] offset 15m) unless on (job, instance) up offset 15m == 1)
              unless on (job, instance) (up unless last_over_time(up[1h] offset 15m))
            or increase(shoal_gateway_requests_total[15m])
          )

      - record: cause:shoal_gateway_requests_failed:increase15m
        expr: >-
          sum by (namespace, app, component, cause) (
            max_over_time(shoal_gateway_requests_failed_total[15m])
              unless shoal_gateway_requests_failed_total offset 15m
              unless (last_over_time(shoal_gateway_requests_failed_total[1h] offset 15m) unless on (job, instance) up offset 15m == 1)
              unless on (job, instance) (up unless last_over_time(up[1h] offset 15m))
            or increase(shoal_gateway_requests_failed_total[15m])
          )

      # Clients without credentials or over a rate limit must not hide the failures of other clients.
      - alert: ShoalRequestsFail
        expr: >-
          sum by (namespace, app, component) (cause:shoal_gateway_requests_failed:increase15m)
          > clamp_min(0.05 * sum by (namespace, app, component) (code:shoal_gateway_requests:increase15m{code!~"401|403|429"}), 2.5)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.component }} fails over 5 % of its requests: shoal why {{ $labels.app }} -n {{ $labels.namespace }}"

      - alert: ShoalRequestsUnanswered
        expr: >-
          sum by (namespace, app, component) (code:shoal_gateway_requests:increase15m{code="499"}) > 2.5
          unless sum by (namespace, app, component) (code:shoal_gateway_requests:increase15m{code!="499"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Every client of {{ $labels.app }}/{{ $labels.component }} leaves without an answer: shoal why {{ $labels.app }} -n {{ $labels.namespace }}"

      - alert: ShoalRunFailed
        expr: max by (namespace, app, component) (shoal_last_run_failed) == 1
        labels: {severity: warning}
        annotations:
          summary: "The last run of {{ $labels.app }}/{{ $labels.component }} has failed: shoal why {{ $labels.app }} -n {{ $labels.namespace }}"

      - alert: ShoalDatabaseDown
        expr: min by (namespace, kind, name) (shoal_provider_up) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The database of {{ $labels.kind }} {{ $labels.name }} cannot be used: shoal events"

      - alert: ShoalDiskLow
        expr: min by (node) (shoal_node_disk_free_bytes) < 2^30
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} has less than 1 GiB of free disk space."

      - alert: ShoalNodeMemoryFull
        expr: rate(shoal_worker_node_memory_refusals_total[2m]) + rate(shoal_worker_node_memory_ended_total[2m]) > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} fails requests for lack of memory: shoal top apps -A"

      - alert: ShoalBackupOld
        expr: min(min_over_time(shoal_backup_age_seconds[1h])) > 25 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "There has been no backup for over a day: journalctl -u shoal-backup"

      - alert: ShoalServerWithoutLeader
        expr: shoal_member_has_leader == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no contact with a leader: shoal member list"

      - alert: ShoalNoFaultTolerance
        expr: max(shoal_members_tolerated_losses) == 0 and max(shoal_members_voting) > 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Losing another server will stop all writes: shoal member list"

      - alert: ShoalFrequentElections
        expr: increase(shoal_member_elections_total[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "A disk or the network is too slow for --profile: shoal doctor"

      - alert: ShoalServerLags
        expr: max by (member) (shoal_members_behind) > 10000 or max by (member) (shoal_store_members_behind) > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} has a large replication lag."

      - alert: ShoalVolumeFilling
        expr: max by (namespace, volume) (shoal_volume_bytes / shoal_volume_max_bytes) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The Volume {{ $labels.namespace }}/{{ $labels.volume }} is more than 80% full: raise its maxBytes, or delete files."

      - alert: ShoalMessagesFailed
        expr: max by (namespace, queue, topic) (shoal_queue_failed_messages) > 0
        labels: {severity: warning}
        annotations:
          summary: "Messages have failed: shoal queue peek {{ $labels.queue }}/{{ $labels.topic }} --failed -n {{ $labels.namespace }}"

      - alert: ShoalFailedMessagesExpiring
        expr: >-
          min by (namespace, queue, topic) (shoal_queue_failed_expiry_seconds) - time() < 3 * 86400
          or max by (namespace, queue, topic) (shoal_queue_failed_bytes / shoal_queue_max_bytes) > 0.8
          or max by (namespace, queue, topic) (shoal_queue_failed_bytes * (1 + 1 / shoal_queue_failed_messages) / shoal_queue_max_bytes) > 1
        labels: {severity: critical}
        annotations:
          summary: "Failed messages will soon be deleted: shoal queue retry {{ $labels.queue }}/{{ $labels.topic }} -n {{ $labels.namespace }}"

      - alert: ShoalNodeCertificateNotRenewed
        expr: >-
          shoal_server_certificate_not_after_seconds - time() < 6 * 3600
          or shoal_worker_certificate_not_after_seconds - time() < 6 * 3600
        labels: {severity: critical}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within six hours."

      - alert: ShoalSiteCertificateNotRenewed
        expr: time() > shoal_gateway_certificate_renew_by_seconds
        labels: {severity: warning}
        annotations:
          summary: "The certificate {{ $labels.name }} expires soon."

      - alert: ShoalCertificateMissing
        expr: max(shoal_acme_certificates_missing) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A certificate could not be issued: shoal why https://HOST"

      - alert: ShoalLogExportFailing
        expr: >-
          increase(shoal_worker_log_export_dropped_total[10m]) > 0
          or (shoal_worker_log_export_pending > 0 and increase(shoal_worker_log_export_sent_total[2m]) == 0)
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "Logs of {{ $labels.instance }} do not reach the collector: the node's own log has the cause."

      - alert: ShoalLacksNodes
        expr: max(shoal_capacity_nodes_wanted) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Instances wait for capacity, and `shoal node autoscale` does not run, fails, or is at --max."

      - alert: ShoalSnapshotFailing
        expr: shoal_log_snapshot_failing == 1 or shoal_store_snapshot_failing == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The Raft log of {{ $labels.instance }} is growing because snapshots fail: check its disk."
