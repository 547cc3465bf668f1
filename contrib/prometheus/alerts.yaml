# Alert rules for Prometheus on what contrib/prometheus/queries.yaml gives. What to do about each:
# docs/monitoring.md, "Alerts". $labels.instance is the node that was asked.
groups:
  - name: nodedb
    rules:
      - alert: NodedbNodeStopped
        expr: nodedb_member_state >= 3
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has stopped applying the log; nodedb.status() there says why"
      - alert: NodedbNodeWaitsToStart
        expr: nodedb_member_state == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} waits to start: a port, a name, a disk; nodedb.status() there says for what"
      - alert: NodedbNoLeader
        expr: nodedb_group_has_leader == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows no leader of group {{ $labels.group_id }}: writes fail there"
      - alert: NodedbGroupNeedsALook
        expr: nodedb_group_ok == 0 and on (instance) nodedb_member_state == 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "group {{ $labels.group_id }} has stopped on {{ $labels.instance }}, or needs a look"
      - alert: NodedbMemberAway
        expr: nodedb_member_connected == 0 and nodedb_member_drained == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not reach {{ $labels.name }}"
      - alert: NodedbMemberFlaps
        expr: nodedb_member_flapping == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the connection of {{ $labels.instance }} with {{ $labels.name }} breaks again and again"
      - alert: NodedbNoNodeMayStop
        expr: max by (instance) (nodedb_member_may_stop * nodedb_member_connected) == 0 and on (instance) count by (instance) (nodedb_member_may_stop) > 2
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the next failure stops writes, says {{ $labels.instance }}"
      - alert: NodedbLagGrows
        expr: nodedb_group_lag > 10000 and deriv(nodedb_group_lag[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} applies more slowly than others write"
      - alert: NodedbClocksDiffer
        expr: abs(nodedb_member_clock_difference_seconds) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the clocks of {{ $labels.instance }} and {{ $labels.name }} differ: now() is another one on each"
      - alert: NodedbLogDiskFills
        expr: nodedb_log_disk_free_bytes < 0.1 * nodedb_log_disk_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the disk of the log of {{ $labels.instance }} fills"
      - alert: NodedbSlotKeepsWal
        expr: nodedb_slot_wal_bytes > 0.5 * nodedb_slot_keep_bytes and nodedb_slot_keep_bytes > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a consumer of {{ $labels.instance }} is far behind, and will lose its replication slot"
      - alert: NodedbCertificateEnds
        expr: nodedb_certificate_end_seconds > 0 and nodedb_certificate_end_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "the certificate of {{ $labels.instance }} ends within 30 days"
      - alert: NodedbAuthorityEnds
        expr: nodedb_certificate_authority_end_seconds > 0 and nodedb_certificate_authority_end_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "the certificate authority of {{ $labels.instance }} ends within 30 days"
      - alert: NodedbLogDamaged
        expr: increase(nodedb_log_damages_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "the disk of the log of {{ $labels.instance }} returns wrong data: replace the disk, and the node"
      - alert: NodedbTablesDiffer
        expr: nodedb_differing_tables > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has other rows than another node: nodedb.status() names the table"
      - alert: NodedbCopyStopped
        expr: nodedb_copy_stopped == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has stopped trying to get a copy; nodedb.status() there says why"
      - alert: NodedbBackupNeeded
        expr: nodedb_backup_needed == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has received a copy and needs a new full base backup"
      - alert: NodedbRowsRepaired
        expr: increase(nodedb_repaired_rows_total[1d]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has repaired damaged rows: check its disk"
      - alert: NodedbWorkersMissing
        expr: nodedb_workers_missing == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} lacks background workers: raise max_worker_processes"
