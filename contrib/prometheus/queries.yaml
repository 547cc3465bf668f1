# Queries for the Prometheus postgres exporter (--extend.query-path), for nodes without nodedb.http_listen.
# They give the same series as /metrics, except for the commit latency histograms. Connect an exporter to
# every node, with the option that lets monitoring connect to a node that cannot serve clients:
#   DATA_SOURCE_NAME="host=10.0.0.1 dbname=nodedb user=monitor options='-c nodedb.read_consistency=local'"
#
# nodedb_...: the rows of nodedb.metrics under their names. nodedb_group_..., nodedb_member_...: views
# nodedb.groups and nodedb.health, as the queried node sees them.

nodedb:
  query: |
    SELECT
      max(value) FILTER (WHERE name = 'nodedb_ready') AS ready,
      max(value) FILTER (WHERE name = 'nodedb_not_ready_reason') AS not_ready_reason,
      max(value) FILTER (WHERE name = 'nodedb_throttled_by_node') AS throttled_by_node,
      max(value) FILTER (WHERE name = 'nodedb_throttled_commits_total') AS throttled_commits_total,
      max(value) FILTER (WHERE name = 'nodedb_throttled_milliseconds_total') AS throttled_milliseconds_total,
      max(value) FILTER (WHERE name = 'nodedb_catch_up_milliseconds') AS catch_up_milliseconds,
      max(value) FILTER (WHERE name = 'nodedb_copy_receiving') AS copy_receiving,
      max(value) FILTER (WHERE name = 'nodedb_copy_received_bytes') AS copy_received_bytes,
      max(value) FILTER (WHERE name = 'nodedb_copy_expected_bytes') AS copy_expected_bytes,
      max(value) FILTER (WHERE name = 'nodedb_copy_sending') AS copy_sending,
      max(value) FILTER (WHERE name = 'nodedb_copy_sent_bytes') AS copy_sent_bytes,
      max(value) FILTER (WHERE name = 'nodedb_read_rounds_total') AS read_rounds_total,
      max(value) FILTER (WHERE name = 'nodedb_member_state') AS member_state,
      max(value) FILTER (WHERE name = 'nodedb_commits_local_total') AS commits_local_total,
      max(value) FILTER (WHERE name = 'nodedb_entries_applied_total') AS entries_applied_total,
      max(value) FILTER (WHERE name = 'nodedb_conflicts_total') AS conflicts_total,
      max(value) FILTER (WHERE name = 'nodedb_statement_retries_total') AS statement_retries_total,
      max(value) FILTER (WHERE name = 'nodedb_statements_retried_total') AS statements_retried_total,
      max(value) FILTER (WHERE name = 'nodedb_retry_reservations_total') AS retry_reservations_total,
      max(value) FILTER (WHERE name = 'nodedb_handed_over_total') AS handed_over_total,
      max(value) FILTER (WHERE name = 'nodedb_kicked_total') AS kicked_total,
      max(value) FILTER (WHERE name = 'nodedb_lost_early_total') AS lost_early_total,
      max(value) FILTER (WHERE name = 'nodedb_demoted_total') AS demoted_total,
      max(value) FILTER (WHERE name = 'nodedb_apply_retries_total') AS apply_retries_total,
      max(value) FILTER (WHERE name = 'nodedb_parallel_applied_total') AS parallel_applied_total,
      max(value) FILTER (WHERE name = 'nodedb_parallel_fallbacks_total') AS parallel_fallbacks_total,
      max(value) FILTER (WHERE name = 'nodedb_parallel_serial_microseconds_total') AS parallel_serial_microseconds_total,
      max(value) FILTER (WHERE name = 'nodedb_prefetched_pages_total') AS prefetched_pages_total,
      max(value) FILTER (WHERE name = 'nodedb_bulk_applied_total') AS bulk_applied_total,
      max(value) FILTER (WHERE name = 'nodedb_bulk_given_up_total') AS bulk_given_up_total,
      max(value) FILTER (WHERE name = 'nodedb_scrub_rounds_total') AS scrub_rounds_total,
      max(value) FILTER (WHERE name = 'nodedb_scrub_bytes_total') AS scrub_bytes_total,
      max(value) FILTER (WHERE name = 'nodedb_log_damages_total') AS log_damages_total,
      max(value) FILTER (WHERE name = 'nodedb_compared_ranges_total') AS compared_ranges_total,
      max(value) FILTER (WHERE name = 'nodedb_compare_missed_total') AS compare_missed_total,
      max(value) FILTER (WHERE name = 'nodedb_compare_differences_total') AS compare_differences_total,
      max(value) FILTER (WHERE name = 'nodedb_sequencer_ordered') AS sequencer_ordered,
      max(value) FILTER (WHERE name = 'nodedb_sequencer_decided') AS sequencer_decided,
      max(value) FILTER (WHERE name = 'nodedb_sequencer_unfinished') AS sequencer_unfinished,
      max(value) FILTER (WHERE name = 'nodedb_lock_requests_total') AS lock_requests_total,
      max(value) FILTER (WHERE name = 'nodedb_turn_spun_total') AS turn_spun_total,
      max(value) FILTER (WHERE name = 'nodedb_turn_spun_microseconds_total') AS turn_spun_microseconds_total,
      max(value) FILTER (WHERE name = 'nodedb_turn_slept_total') AS turn_slept_total,
      max(value) FILTER (WHERE name = 'nodedb_turn_slept_microseconds_total') AS turn_slept_microseconds_total,
      max(value) FILTER (WHERE name = 'nodedb_tickets_open') AS tickets_open,
      max(value) FILTER (WHERE name = 'nodedb_slot_wal_bytes') AS slot_wal_bytes,
      max(value) FILTER (WHERE name = 'nodedb_slot_keep_bytes') AS slot_keep_bytes,
      max(value) FILTER (WHERE name = 'nodedb_log_bytes') AS log_bytes,
      max(value) FILTER (WHERE name = 'nodedb_log_disk_free_bytes') AS log_disk_free_bytes,
      max(value) FILTER (WHERE name = 'nodedb_log_disk_bytes') AS log_disk_bytes,
      max(value) FILTER (WHERE name = 'nodedb_log_disk_full') AS log_disk_full,
      max(value) FILTER (WHERE name = 'nodedb_log_held_by_node') AS log_held_by_node,
      max(value) FILTER (WHERE name = 'nodedb_certificate_end_seconds') AS certificate_end_seconds,
      max(value) FILTER (WHERE name = 'nodedb_certificate_authority_end_seconds') AS certificate_authority_end_seconds,
      max(value) FILTER (WHERE name = 'nodedb_copy_failures_total') AS copy_failures_total,
      max(value) FILTER (WHERE name = 'nodedb_copy_stopped') AS copy_stopped,
      max(value) FILTER (WHERE name = 'nodedb_backup_age_seconds') AS backup_age_seconds,
      max(value) FILTER (WHERE name = 'nodedb_backup_interval_seconds') AS backup_interval_seconds,
      max(value) FILTER (WHERE name = 'nodedb_backup_failing') AS backup_failing,
      max(value) FILTER (WHERE name = 'nodedb_backup_needed') AS backup_needed,
      max(value) FILTER (WHERE name = 'nodedb_removed') AS removed,
      max(value) FILTER (WHERE name = 'nodedb_differing_tables') AS differing_tables,
      max(value) FILTER (WHERE name = 'nodedb_tables_out_of_service') AS tables_out_of_service,
      max(value) FILTER (WHERE name = 'nodedb_repaired_rows_total') AS repaired_rows_total,
      max(value) FILTER (WHERE name = 'nodedb_indexes_set_aside') AS indexes_set_aside,
      max(value) FILTER (WHERE name = 'nodedb_indexes_set_aside_total') AS indexes_set_aside_total,
      max(value) FILTER (WHERE name = 'nodedb_replication_factor') AS replication_factor,
      max(value) FILTER (WHERE name = 'nodedb_replica_moves') AS replica_moves,
      max(value) FILTER (WHERE name = 'nodedb_replica_moves_stuck') AS replica_moves_stuck,
      max(value) FILTER (WHERE name = 'nodedb_unavailable_groups') AS unavailable_groups,
      max(value) FILTER (WHERE name = 'nodedb_groups_under_replicated') AS groups_under_replicated,
      max(value) FILTER (WHERE name = 'nodedb_remote_requests_total') AS remote_requests_total,
      max(value) FILTER (WHERE name = 'nodedb_relayed_requests_total') AS relayed_requests_total,
      max(value) FILTER (WHERE name = 'nodedb_half_applied_groups') AS half_applied_groups,
      max(value) FILTER (WHERE name = 'nodedb_remote_rows_total') AS remote_rows_total,
      max(value) FILTER (WHERE name = 'nodedb_workers_missing') AS workers_missing
    FROM nodedb.metrics
  metrics:
    - ready:
        usage: "GAUGE"
        description: "1 if this node can serve clients"
    - not_ready_reason:
        usage: "GAUGE"
        description: "code of the reason why this node cannot serve clients; 0 if it can"
    - throttled_by_node:
        usage: "GAUGE"
        description: "ID of the node for which this node throttles its commits; 0 if it does not"
    - throttled_commits_total:
        usage: "COUNTER"
        description: "commits whose result was delayed so that other nodes could catch up"
    - throttled_milliseconds_total:
        usage: "COUNTER"
        description: "total delay of throttled commits"
    - catch_up_milliseconds:
        usage: "GAUGE"
        description: "estimated time that this node needs to apply the committed entries"
    - copy_receiving:
        usage: "GAUGE"
        description: "1 if this node is getting a copy of another node"
    - copy_received_bytes:
        usage: "GAUGE"
        description: "bytes received in the current or last attempt to get a copy"
    - copy_expected_bytes:
        usage: "GAUGE"
        description: "expected size of the copy that this node receives; 0 if unknown"
    - copy_sending:
        usage: "GAUGE"
        description: "1 if this node is sending a copy to another node"
    - copy_sent_bytes:
        usage: "GAUGE"
        description: "bytes sent of the current or last copy for another node"
    - read_rounds_total:
        usage: "COUNTER"
        description: "ReadIndex rounds that this node has started, each shared by all waiting sessions"
    - member_state:
        usage: "GAUGE"
        description: "0 no cluster, 1 starting, 2 running, 3 quarantined, 4 failed"
    - commits_local_total:
        usage: "COUNTER"
        description: "transactions of this node's clients that committed through the replicated log"
    - entries_applied_total:
        usage: "COUNTER"
        description: "log entries that the applier has applied to this node's tables"
    - conflicts_total:
        usage: "COUNTER"
        description: "transactions of this node's clients that failed certification (40001)"
    - statement_retries_total:
        usage: "COUNTER"
        description: "automatic statement retries after a conflict"
    - statements_retried_total:
        usage: "COUNTER"
        description: "statements that committed after an automatic retry"
    - retry_reservations_total:
        usage: "COUNTER"
        description: "reservations that such statements made"
    - handed_over_total:
        usage: "COUNTER"
        description: "certified transactions that the applier applied because their backend failed"
    - kicked_total:
        usage: "COUNTER"
        description: "local transactions aborted in favor of a replicated transaction (40001)"
    - lost_early_total:
        usage: "COUNTER"
        description: "proposed local transactions that failed early because they were certain to lose a conflict (40001)"
    - demoted_total:
        usage: "COUNTER"
        description: "proposed local transactions that were rolled back locally in favor of a replicated transaction (40003)"
    - apply_retries_total:
        usage: "COUNTER"
        description: "batches that the applier rolled back and retried"
    - parallel_applied_total:
        usage: "COUNTER"
        description: "transactions that parallel appliers have committed"
    - parallel_fallbacks_total:
        usage: "COUNTER"
        description: "times that the applier took over from the parallel appliers after a failure"
    - parallel_serial_microseconds_total:
        usage: "COUNTER"
        description: "CPU time of the parallel appliers that could not overlap"
    - prefetched_pages_total:
        usage: "COUNTER"
        description: "pages that were requested from the disk ahead of the applier"
    - bulk_applied_total:
        usage: "COUNTER"
        description: "large transactions from other nodes that were applied speculatively"
    - bulk_given_up_total:
        usage: "COUNTER"
        description: "speculatively applied large transactions that did not commit or were rolled back to release their locks"
    - scrub_rounds_total:
        usage: "COUNTER"
        description: "completed verification passes over the whole log"
    - scrub_bytes_total:
        usage: "COUNTER"
        description: "bytes of the log that were reread and verified"
    - log_damages_total:
        usage: "COUNTER"
        description: "damaged locations found in the log; the server log has the file and offset"
    - compared_ranges_total:
        usage: "COUNTER"
        description: "table ranges that were read for comparison with other nodes"
    - compare_missed_total:
        usage: "COUNTER"
        description: "table ranges that were skipped because this node could not read them in time or the schema changed"
    - compare_differences_total:
        usage: "COUNTER"
        description: "table ranges that differed between this node and the node that it was compared with"
    - sequencer_ordered:
        usage: "GAUGE"
        description: "multi-group transactions that the cluster has ordered, as far as this node knows"
    - sequencer_decided:
        usage: "GAUGE"
        description: "multi-group transactions that the cluster has decided, as far as this node knows"
    - sequencer_unfinished:
        usage: "GAUGE"
        description: "multi-group transactions whose outcome is not yet in the logs of all their groups"
    - lock_requests_total:
        usage: "COUNTER"
        description: "cluster-wide row and table locks that were requested from a leader"
    - turn_spun_total:
        usage: "COUNTER"
        description: "commits that waited for the previous commit on an idle core"
    - turn_spun_microseconds_total:
        usage: "COUNTER"
        description: "time in which commits that waited on an idle core kept later ones waiting"
    - turn_slept_total:
        usage: "COUNTER"
        description: "commits that the previous commit had to wake"
    - turn_slept_microseconds_total:
        usage: "COUNTER"
        description: "time in which commits that had to be woken kept later ones waiting"
    - tickets_open:
        usage: "GAUGE"
        description: "committed entries not yet applied on this node"
    - slot_wal_bytes:
        usage: "GAUGE"
        description: "WAL retained for the replication slot whose consumer lags the most"
    - slot_keep_bytes:
        usage: "GAUGE"
        description: "maximum WAL retained for a cluster-wide slot; 0 means no limit"
    - log_bytes:
        usage: "GAUGE"
        description: "size of the replicated log on this node's disk"
    - log_disk_free_bytes:
        usage: "GAUGE"
        description: "free space on the log disk"
    - log_disk_bytes:
        usage: "GAUGE"
        description: "size of the log disk"
    - log_disk_full:
        usage: "GAUGE"
        description: "1 if the log refuses new entries because its disk is full"
    - log_held_by_node:
        usage: "GAUGE"
        description: "ID of the lagging node for which the log is retained; 0 if there is none"
    - certificate_end_seconds:
        usage: "GAUGE"
        description: "expiry time of this node's certificate, in seconds since 1970; 0 without TLS"
    - certificate_authority_end_seconds:
        usage: "GAUGE"
        description: "expiry time of the CA certificate, in seconds since 1970; 0 without TLS"
    - copy_failures_total:
        usage: "COUNTER"
        description: "copies to this node that ended with an error"
    - copy_stopped:
        usage: "GAUGE"
        description: "1 if this node has stopped trying to get a copy"
    - backup_age_seconds:
        usage: "GAUGE"
        description: "age of the cluster's last scheduled backup; 0 if they are off"
    - backup_interval_seconds:
        usage: "GAUGE"
        description: "value of nodedb.backup_interval"
    - backup_failing:
        usage: "GAUGE"
        description: "1 if scheduled backups or their WAL archiving fail"
    - backup_needed:
        usage: "GAUGE"
        description: "1 if this node archives its WAL and has received a copy since its last base backup"
    - removed:
        usage: "GAUGE"
        description: "1 if this node was removed from its cluster"
    - differing_tables:
        usage: "GAUGE"
        description: "tables that differ on this node from the other nodes and are not repaired yet"
    - tables_out_of_service:
        usage: "GAUGE"
        description: "damaged tables that this node refuses to read or write"
    - indexes_set_aside:
        usage: "GAUGE"
        description: "indexes that this node does not use until it has rebuilt them"
    - indexes_set_aside_total:
        usage: "COUNTER"
        description: "indexes that this node has set aside because they failed during replay"
    - repaired_rows_total:
        usage: "COUNTER"
        description: "rows that repairs have removed or inserted on this node"
    - replication_factor:
        usage: "GAUGE"
        description: "replicas of each data group; 0 if every node holds all groups"
    - replica_moves:
        usage: "GAUGE"
        description: "replicas that have yet to be copied or dropped"
    - replica_moves_stuck:
        usage: "GAUGE"
        description: "moves that cannot proceed; see nodedb.status()"
    - unavailable_groups:
        usage: "GAUGE"
        description: "data groups of which this node reaches no majority, if there is a replication factor"
    - groups_under_replicated:
        usage: "GAUGE"
        description: "data groups of which this node reaches fewer ready replicas than the replication factor"
    - remote_requests_total:
        usage: "COUNTER"
        description: "requests that this node's sessions have sent to the replicas of remote shards"
    - relayed_requests_total:
        usage: "COUNTER"
        description: "requests to remote shards that have passed through this node's raft worker"
    - half_applied_groups:
        usage: "GAUGE"
        description: "data groups that are overdue in applying their part of a committed transaction"
    - remote_rows_total:
        usage: "COUNTER"
        description: "rows of remote shards that this node's sessions have read or written"
    - workers_missing:
        usage: "GAUGE"
        description: "1 if the applier or the guard is waiting for a free background worker"

nodedb_group:
  query: |
    SELECT group_id::text AS group_id, kind, (leader IS NOT NULL)::int AS has_leader, (role = 'leader')::int AS leads,
      (state IN ('ok', 'no majority'))::int AS ok, term, commit_index, lag
    FROM nodedb.groups WHERE role <> 'remote'
  metrics:
    - group_id:
        usage: "LABEL"
        description: "number of the Raft group"
    - kind:
        usage: "LABEL"
        description: "metadata, data or sequencer"
    - has_leader:
        usage: "GAUGE"
        description: "1 if this node knows the group's leader"
    - leads:
        usage: "GAUGE"
        description: "1 if this node is the group's leader"
    - ok:
        usage: "GAUGE"
        description: "0 if the group is frozen on this node or has raised an alarm; see nodedb.status()"
    - term:
        usage: "COUNTER"
        description: "Raft term, which increases with each election"
    - commit_index:
        usage: "COUNTER"
        description: "entries that a majority has stored"
    - lag:
        usage: "GAUGE"
        description: "committed entries not yet applied on this node"

nodedb_member:
  query: |
    SELECT name, (state <> 'away' AND state <> 'drained, away')::int AS connected, (state = 'flapping')::int AS flapping,
      (state LIKE 'drain%')::int AS drained, may_stop::int AS may_stop, leads, clients, lag, latency_ms / 1000 AS latency_seconds,
      clock_difference_ms / 1000 AS clock_difference_seconds, disk_latency_ms / 1000 AS disk_latency_seconds,
      connections_lost AS connections_lost_total
    FROM nodedb.health
  metrics:
    - name:
        usage: "LABEL"
        description: "name of the member, as seen by the queried node"
    - connected:
        usage: "GAUGE"
        description: "1 if the queried node is connected to the member"
    - flapping:
        usage: "GAUGE"
        description: "1 if the connection was lost three times within five minutes"
    - drained:
        usage: "GAUGE"
        description: "1 if an administrator has drained the member"
    - may_stop:
        usage: "GAUGE"
        description: "1 if the cluster stays available without the member"
    - leads:
        usage: "GAUGE"
        description: "groups that the member leads"
    - clients:
        usage: "GAUGE"
        description: "sessions on the member; on a drained node, the sessions that must still end"
    - lag:
        usage: "GAUGE"
        description: "committed changes that the member has not yet applied"
    - latency_seconds:
        usage: "GAUGE"
        description: "round-trip time to the member"
    - clock_difference_seconds:
        usage: "GAUGE"
        description: "the member's clock minus the queried node's clock"
    - disk_latency_seconds:
        usage: "GAUGE"
        description: "time that the member takes to flush its log"
    - connections_lost_total:
        usage: "COUNTER"
        description: "connections to the member lost since the queried node started"
