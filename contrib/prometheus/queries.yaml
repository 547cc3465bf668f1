# Queries for the Prometheus postgres exporter (--extend.query-path). Connect it to every node, with the
# option that lets monitoring in to a node that is drained or has no majority:
#   DATA_SOURCE_NAME="host=10.0.0.1 dbname=nodedb user=monitor options='-c nodedb.read_consistency=local'"
#
# nodedb_...: the rows of nodedb.metrics under their names. nodedb_group_..., nodedb_member_...: views
# nodedb.groups and nodedb.health, as the node that is asked sees them.

nodedb:
  query: |
    SELECT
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
      max(value) FILTER (WHERE name = 'nodedb_backup_needed') AS backup_needed,
      max(value) FILTER (WHERE name = 'nodedb_removed') AS removed,
      max(value) FILTER (WHERE name = 'nodedb_differing_tables') AS differing_tables,
      max(value) FILTER (WHERE name = 'nodedb_tables_out_of_service') AS tables_out_of_service,
      max(value) FILTER (WHERE name = 'nodedb_repaired_rows_total') AS repaired_rows_total,
      max(value) FILTER (WHERE name = 'nodedb_workers_missing') AS workers_missing
    FROM nodedb.metrics
  metrics:
    - read_rounds_total:
        usage: "COUNTER"
        description: "times that this node has asked for read indexes, each for all sessions that waited"
    - member_state:
        usage: "GAUGE"
        description: "0 no cluster, 1 starting, 2 running, 3 quarantined, 4 failed"
    - commits_local_total:
        usage: "COUNTER"
        description: "transactions of this node's clients that went through the log and committed"
    - entries_applied_total:
        usage: "COUNTER"
        description: "entries that the applier brought into local tables"
    - conflicts_total:
        usage: "COUNTER"
        description: "transactions of this node's clients that the log refused (40001)"
    - statement_retries_total:
        usage: "COUNTER"
        description: "times that the server ran a statement of this node's clients again after a conflict"
    - statements_retried_total:
        usage: "COUNTER"
        description: "statements that committed after that"
    - retry_reservations_total:
        usage: "COUNTER"
        description: "reservations that such statements made"
    - handed_over_total:
        usage: "COUNTER"
        description: "certified transactions whose backend failed and that the applier applied"
    - kicked_total:
        usage: "COUNTER"
        description: "local transactions told to give way to the applier (40001)"
    - lost_early_total:
        usage: "COUNTER"
        description: "proposed local transactions that were told of a lost conflict before the log came to them (40001)"
    - demoted_total:
        usage: "COUNTER"
        description: "proposed local transactions that gave way to the applier (40003)"
    - apply_retries_total:
        usage: "COUNTER"
        description: "batches that the applier rolled back and tried again"
    - bulk_applied_total:
        usage: "COUNTER"
        description: "large transactions of other nodes that were replayed ahead of their turn"
    - bulk_given_up_total:
        usage: "COUNTER"
        description: "large transactions that were begun ahead of their turn and did not commit, or gave way"
    - scrub_rounds_total:
        usage: "COUNTER"
        description: "times that the whole log was read again and verified"
    - scrub_bytes_total:
        usage: "COUNTER"
        description: "bytes of the log that were read again and verified"
    - log_damages_total:
        usage: "COUNTER"
        description: "damaged places found in the log; the server log names file and offset"
    - compared_ranges_total:
        usage: "COUNTER"
        description: "ranges of tables that were read to compare them with other nodes"
    - compare_missed_total:
        usage: "COUNTER"
        description: "ranges that this node had no time to read at the right moment, or gave up for a schema change"
    - compare_differences_total:
        usage: "COUNTER"
        description: "ranges that this node has otherwise than the one that it was compared with"
    - sequencer_ordered:
        usage: "GAUGE"
        description: "transactions over several groups that the cluster has ordered, as far as this node knows"
    - sequencer_decided:
        usage: "GAUGE"
        description: "transactions over several groups that the cluster has decided, as far as this node knows"
    - sequencer_unfinished:
        usage: "GAUGE"
        description: "transactions over several groups whose outcome is not in the logs of all their groups"
    - tickets_open:
        usage: "GAUGE"
        description: "committed entries not yet applied here"
    - slot_wal_bytes:
        usage: "GAUGE"
        description: "WAL that is kept for the replication slot whose consumer is furthest behind"
    - slot_keep_bytes:
        usage: "GAUGE"
        description: "so much is kept for one of the cluster's slots at most; 0: no limit"
    - log_bytes:
        usage: "GAUGE"
        description: "size of the replicated log on this node's disk"
    - log_disk_free_bytes:
        usage: "GAUGE"
        description: "free space on the disk of the log"
    - log_disk_bytes:
        usage: "GAUGE"
        description: "size of the disk of the log"
    - log_disk_full:
        usage: "GAUGE"
        description: "1: the log takes no entries for want of space"
    - log_held_by_node:
        usage: "GAUGE"
        description: "the node that the log is kept for, since it is behind; 0: none"
    - certificate_end_seconds:
        usage: "GAUGE"
        description: "when this node's certificate ends, in seconds since 1970; 0: no TLS"
    - certificate_authority_end_seconds:
        usage: "GAUGE"
        description: "when the certificate of the authority ends, likewise"
    - copy_failures_total:
        usage: "COUNTER"
        description: "copies to this node that ended with an error"
    - copy_stopped:
        usage: "GAUGE"
        description: "1: this node has stopped trying to get a copy"
    - backup_needed:
        usage: "GAUGE"
        description: "1: this node archives its WAL, and has received a copy since its last base backup"
    - removed:
        usage: "GAUGE"
        description: "1: this node was removed from its cluster"
    - differing_tables:
        usage: "GAUGE"
        description: "tables that differ on this node from the other nodes and are not repaired yet"
    - tables_out_of_service:
        usage: "GAUGE"
        description: "damaged tables that this node refuses to read or write"
    - repaired_rows_total:
        usage: "COUNTER"
        description: "rows that repairs have removed or inserted on this node"
    - workers_missing:
        usage: "GAUGE"
        description: "1: applier or guard wait for a free background worker"

nodedb_group:
  query: |
    SELECT group_id::text AS group_id, kind, (leader IS NOT NULL)::int AS has_leader, (role = 'leader')::int AS leads,
      (state = 'ok')::int AS ok, term, commit_index, lag
    FROM nodedb.groups
  metrics:
    - group_id:
        usage: "LABEL"
        description: "number of the Raft group"
    - kind:
        usage: "LABEL"
        description: "metadata, data or sequencer"
    - has_leader:
        usage: "GAUGE"
        description: "1: this node knows who leads the group"
    - leads:
        usage: "GAUGE"
        description: "1: this node leads it"
    - ok:
        usage: "GAUGE"
        description: "0: the group has stopped here, or needs a look: see nodedb.status()"
    - term:
        usage: "COUNTER"
        description: "grows with each election"
    - commit_index:
        usage: "COUNTER"
        description: "entries that a majority has"
    - lag:
        usage: "GAUGE"
        description: "of these, entries that the tables here lack"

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
        description: "of the member that the asked node sees so"
    - connected:
        usage: "GAUGE"
        description: "1: the node that is asked reaches it"
    - flapping:
        usage: "GAUGE"
        description: "1: the connection was lost three times within five minutes"
    - drained:
        usage: "GAUGE"
        description: "1: an administrator lets its clients go to other nodes"
    - may_stop:
        usage: "GAUGE"
        description: "1: the cluster goes on without it as before"
    - leads:
        usage: "GAUGE"
        description: "groups that it leads"
    - clients:
        usage: "GAUGE"
        description: "its sessions; on a drained node those that have yet to end"
    - lag:
        usage: "GAUGE"
        description: "committed changes that its tables lack"
    - latency_seconds:
        usage: "GAUGE"
        description: "of a message there and back"
    - clock_difference_seconds:
        usage: "GAUGE"
        description: "its clock minus that of the node that is asked"
    - disk_latency_seconds:
        usage: "GAUGE"
        description: "of a flush of its log"
    - connections_lost_total:
        usage: "COUNTER"
        description: "since the start of the node that is asked"
