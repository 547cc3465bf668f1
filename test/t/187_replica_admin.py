#!/usr/bin/env python3
"""What an administrator sees and calls in a cluster with a replication factor: the checks of the
functions, the views, status(), the comparison, logical decoding, and the removal of a node."""
import json
import os
import shutil
import subprocess

from harness import Cluster, equal, fails, long_test, main, poll, same_everywhere, setup, test
from damage import a_round, behind_its_back, wait_repaired
from postgres import BIN
import cluster
import pq
import replicas
from scenario import release, stop_applier, stopped

setup(nodes=4, init_options="data_groups => 3",
      conf=["wal_level = logical", "nodedb.compare_rate = 1GB"])

CREATE_SLOT = "SELECT pg_create_logical_replication_slot('feed', 'test_decoding')"


def refused(c, sqlstate, call, words, node=2):
    error = fails(sqlstate, c.execute, node, "SELECT nodedb." + call)
    equal(words in str(error), True, str(error))


def metric(c, node, name):
    return int(c.value(node, "SELECT value FROM nodedb.metrics WHERE name = $1", name,
                       consistency="local"))


def status(c, node):
    return c.value(node, "SELECT nodedb.status()", consistency="local")


def keep_all_data(c, node, value):
    c.execute(node, "ALTER SYSTEM SET nodedb.keep_all_data = " + value)
    c.execute(node, "SELECT pg_reload_conf()")


def arrange(c):
    """Group 2 with table two is on nodes 1 to 3, and group 3 with table three on nodes 2 to 4."""
    if c.value(1, "SELECT to_regclass('two')") is None:
        for group, table in ((2, "two"), (3, "three")):
            c.execute(1, "CREATE TABLE %s (id int PRIMARY KEY, v int)" % table)
            c.execute(1, "SELECT nodedb.place_table($1, $2)", table, group)
            c.execute(1, "INSERT INTO %s SELECT i, i FROM generate_series(1, 100) i" % table)
    replicas.set_factor(c, 3)
    replicas.place(c, 2, [1, 2, 3])
    replicas.place(c, 3, [2, 3, 4])


@test
def mistakes_are_named(c):
    equal(c.value(1, "SELECT nodedb.replication_factor()"), None)
    equal(set(replicas.states(c).values()), {"ready"})
    equal(len(replicas.states(c)), 12)
    refused(c, "22023", "set_replication_factor(0)", "must be between 1 and")
    refused(c, "22023", "set_replication_factor(5)", "number of data nodes")
    refused(c, "55000", "rebalance()", "no replication factor")
    refused(c, "55000", "move_replica(2, 1, 2)", "no replication factor")
    refused(c, "22023", "move_replica(1, 1, 2)", "replica of group 1")
    refused(c, "42704", "move_replica(4, 1, 2)", "no group 4")
    refused(c, "42704", "move_replica(2, 1, 9)", "no node 9")
    refused(c, "22004", "move_replica(2, NULL, 2)", "must not be null")
    fails("25001", c.execute, 1, "BEGIN; SELECT nodedb.set_replication_factor(3)")
    c.execute(1, "CREATE ROLE visitor")
    for call in ("set_replication_factor(3)", "move_replica(2, 1, 2)", "rebalance()"):
        fails("42501", c.execute, 1, "SET ROLE visitor; SELECT nodedb." + call)
    equal(c.value(1, "SET ROLE visitor; SELECT count(*) FROM nodedb.replicas"), "12")
    c.execute(2, CREATE_SLOT)
    refused(c, "55000", "set_replication_factor(3)", 'slot "feed"')
    refused(c, "55000", "set_replication_factor(3)", 'slot "feed" of node 2', node=3)
    c.execute(2, "SELECT pg_drop_replication_slot('feed')")


@test
def the_views_show_what_lives_where(c):
    arrange(c)
    equal(c.value(4, "SELECT nodedb.replication_factor()"), "3")
    equal(c.execute(4, "SELECT shard_name, nodes, is_local, bytes > 0, leader = ANY (nodes)"
                       " FROM nodedb.shards ORDER BY group_id"),
          [("two", "{1,2,3}", "f", None, "t"), ("three", "{2,3,4}", "t", "t", "t")])
    poll("the log to go", lambda: c.execute(
        4, "SELECT role, term, lag, state, nodedb.applied_index(2) FROM nodedb.groups"
           " WHERE group_id = 2") == [("remote", None, None, "ok", None)])
    equal(c.execute(4, "SELECT group_id FROM nodedb.replicas WHERE bytes > 0"), [("1",), ("3",)])
    equal("replication factor: 3; this node holds 2 of 3 data groups" in status(c, 4), True)
    equal(metric(c, 4, "nodedb_replica_moves"), 0)
    replicas.check_stored(c)
    equal(replicas.stored_bytes(c, 1, "two") > 0, True)
    same_everywhere(c, "two", "three")
    equal(metric(c, 4, "nodedb_remote_requests_total") > 0, True)
    equal(metric(c, 4, "nodedb_remote_rows_total") >= 100, True)
    refused(c, "22023", "move_replica(2, 1, 1)", "different nodes")
    refused(c, "55000", "wait_applied(2, 1)", "no replica of group 2", node=4)


@test
def a_node_that_lacks_a_group_is_not_taken_for_a_whole_one(c):
    arrange(c)
    equal("group 2" in str(fails("0A000", c.execute, 4, CREATE_SLOT)), True)
    with pq.Connection(c.dsn(4) + " replication=database") as walsender:
        fails("0A000", walsender.execute, "CREATE_REPLICATION_SLOT feed LOGICAL pgoutput")
    equal(c.value(4, "SELECT count(*) FROM pg_replication_slots"), "0")
    fails("0A000", c.execute, 2, CREATE_SLOT)  # it has everything, but only for now
    refused(c, "55000", "leave_cluster()", "lacks data groups", node=4)
    c.execute(4, "SELECT nodedb.restore_point('partial')")


@long_test
def a_node_that_keeps_all_data_streams_all_changes(c):
    arrange(c)
    keep_all_data(c, 4, "on")
    poll("a slot", lambda: c.execute(4, CREATE_SLOT))
    c.execute(1, "UPDATE two SET v = -v WHERE id = 1; UPDATE three SET v = -v WHERE id = 1")
    poll("both changes", lambda: c.value(
        4, "SELECT count(*) FROM pg_logical_slot_peek_changes('feed', NULL, NULL)"
           " WHERE data LIKE 'table%'") == "2")
    keep_all_data(c, 4, "off")
    poll("the end of the extra replicas", lambda: len(replicas.states(c)) == 10)
    replicas.wait_settled(c)
    arrange(c)
    equal(c.value(4, "SELECT count(*) FROM pg_replication_slots"), "0", "a slot with a gap")


@long_test
def each_group_is_compared_and_repaired_among_its_replicas(c):
    arrange(c)
    a_round(c)
    equal(c.execute(1, "SELECT * FROM nodedb.differences"), [])
    # Node 2 is the coordinator for group 3, which node 1 lacks.
    behind_its_back(c, 3, "two", "UPDATE two SET v = 0 WHERE id = 7")
    behind_its_back(c, 2, "three", "DELETE FROM three WHERE id = 7")
    c.expect_log("XX001|is damaged")
    a_round(c)
    wait_repaired(c, 3, "two")
    wait_repaired(c, 2, "three")
    same_everywhere(c, "two", "three")
    equal(c.value(2, "SELECT count(*) FROM three"), "100")


@long_test
def a_backup_that_lacks_a_group_cannot_be_adopted(c):
    arrange(c)
    c.drop_other_database(4)
    restored = c.new_server()
    server = c.servers.pop(restored)
    try:
        server.stop()
        restore(c.servers[4], server)
        with pq.Connection(server.dsn()) as session:
            error = fails("55000", session.execute, "SELECT nodedb.adopt_cluster()")
            equal("group 2" in str(error), True, str(error))
            error = fails("55000", session.execute, "SELECT count(*) FROM two")
            equal("data group 2" in str(error), True, str(error))
            equal("LACKS DATA GROUPS" in session.value("SELECT nodedb.status()"), True)
    finally:
        server.discard()
        shutil.rmtree(server.dir)


@long_test
def a_standby_that_lacks_a_group_says_so(c):
    arrange(c)
    server = c.servers.pop(c.new_server())
    try:
        server.stop()
        restore(c.servers[4], server, "--write-recovery-conf")
        with pq.Connection(server.dsn()) as session:
            report = session.value("SELECT nodedb.status()")
            equal("in recovery, that LACKS DATA GROUPS" in report, True, report)
            equal(session.value("SELECT count(*) FROM three"), "100")
            session.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT; SAVEPOINT s")
            for holders in [1, 2, 3], [2, 3, 4]:
                replicas.place(c, 3, holders)
                lsn = c.value(4, "SELECT pg_current_wal_lsn()")
                poll("the replay",
                     lambda: session.value("SELECT pg_last_wal_replay_lsn() >= $1", lsn) == "t")
                for read in ("TABLE three", "SELECT id FROM three WHERE id = 1",
                             "COPY three TO '/dev/null'"):
                    fails("55000", session.execute, read)
                    session.execute("ROLLBACK TO s")
            equal(session.value("COMMIT; SELECT count(*) FROM three"), "100")
    finally:
        server.discard()
        shutil.rmtree(server.dir)


def restore(source, server, *options):
    """Replace the server's data directory with a base backup of the source, and start it."""
    shutil.rmtree(server.data)
    mappings = ["-T%s=%s/restored%s" % (os.readlink(entry), server.dir, entry.name)
                for entry in os.scandir(os.path.join(source.data, "pg_tblspc"))]
    subprocess.run([os.path.join(BIN, "pg_basebackup"), "-d", source.dsn(), "-D", server.data,
                    "-c", "fast", "--no-sync", *mappings, *options], check=True, cwd="/",
                   **cluster.as_postgres())
    server.configure(cluster.CONF + cluster.NODEDB_CONF + "archive_mode = off\n"
                     "hot_standby_feedback = on\nwal_receiver_status_interval = 1")
    server.start()


@long_test
def a_canceled_call_leaves_the_moves_running(c):
    arrange(c)
    with c.connect(1) as reader, c.connect(2) as admin:
        reader.execute("BEGIN; SELECT count(*) FROM two")  # node 1 cannot drop the table's rows
        admin.execute("SET statement_timeout = '2 s'")
        error = fails("57014", admin.execute, "SELECT nodedb.move_replica(2, 1, 4)")
        equal("moves continue" in str(error), True, str(error))
        poll("the report", lambda: "group 2 away from node 1 is stuck" in status(c, 3))
        poll("the metric", lambda: metric(c, 3, "nodedb_replica_moves_stuck") == 1)
        poll("the cause", lambda: "waiting for transactions" in (c.value(
            3, "SELECT progress FROM nodedb.replicas WHERE (group_id, node_id) = (2, 1)") or ""))
    replicas.wait_settled(c)
    equal(replicas.holders(c, 2), [2, 3, 4])


@test
def a_group_serves_all_nodes_while_one_of_two_former_replicas_is_busy(c):
    arrange(c)
    with c.connect(1) as reader, c.connect(4) as admin:
        reader.execute("BEGIN; SELECT count(*) FROM two")
        admin.execute("SET statement_timeout = '2 s'")
        fails("57014", admin.execute, "SELECT nodedb.move_replica(2, 1, 4)")
        fails("57014", admin.execute, "SELECT nodedb.set_replication_factor(2)")
        poll("the second release", lambda: len(replicas.holders(c, 2)) == 2)
        for leader in 2, 3, 4:
            c.execute(1, "SELECT nodedb.transfer_leadership(-1, $1)", leader)
            for node in c:
                c.execute(node, "UPDATE two SET v = v + 1; UPDATE three SET v = v + 1")
    replicas.wait_settled(c)


@test
def a_returning_node_drops_its_old_rows_although_a_schema_change_has_locked_them(c):
    arrange(c)
    stop_applier(c, 2, "move-phase")
    c.stop(2)
    for group, target in (2, 4), (3, 1):
        replicas.move(c, group, 2, target)
    c.servers[2].start()
    stopped(c, 2, "move-phase")
    c.execute(1, "ALTER TABLE three ADD note text; ALTER TABLE three DROP note")
    with c.connect(2, consistency="local") as session:
        session.execute("ALTER SYSTEM RESET nodedb.stop_at")
        session.execute("SELECT pg_reload_conf()")
    poll("node 2 to be ready", lambda: release(c, 2, "move-phase") == 0 and c.value(
        2, "SELECT ready FROM nodedb.ready()", consistency="local") == "t", 30)
    equal(c.value(2, "SELECT count(*) FROM three"), "100")


@test
def a_call_that_waits_for_a_move_does_not_block_a_concurrent_reindex(c):
    arrange(c)
    with c.connect(1) as reader, c.connect(1) as admin, c.connect(1) as builder:
        reader.execute("BEGIN; SELECT count(*) FROM two")
        admin.send("SELECT nodedb.move_replica(2, 1, 4)")
        poll("the move", lambda: "tables (process %d)" % reader.pid in (c.value(
            3, "SELECT progress FROM nodedb.replicas WHERE (group_id, node_id) = (2, 1)") or ""))
        c.execute(1, "CREATE TABLE indexed (id int PRIMARY KEY)")
        builder.execute("SET lock_timeout = '20s'")
        builder.execute("REINDEX TABLE CONCURRENTLY indexed")
        reader.execute("COMMIT")
        admin.result()


@test
def a_move_lets_a_reindex_pass_that_was_already_waiting_for_the_caller(c):
    arrange(c)
    with c.connect(1) as gate, c.connect(1) as admin, c.connect(1) as builder:
        gate.execute("SELECT pg_advisory_lock(7)")
        admin.send("SELECT nodedb.move_replica(2, 1, 4) FROM pg_advisory_xact_lock(7)")
        poll("the call", lambda: c.execute(1, "TABLE nodedb.locks"))
        builder.send("REINDEX TABLE CONCURRENTLY two")
        poll("the wait for its snapshot", lambda: c.execute(
            1, "SELECT FROM pg_locks WHERE locktype = 'virtualxid' AND NOT granted"))
        gate.execute("SELECT pg_advisory_unlock(7)")
        builder.result(60)
        admin.result(60)


@test
def the_views_do_not_wait_for_a_schema_change(c):
    arrange(c)
    c.execute(1, "CREATE TABLE wide (id int PRIMARY KEY, body text)")
    c.execute(1, "SELECT nodedb.create_distributed_table('wide', 'id', 4)")
    c.execute(1, "ALTER TABLE wide ALTER body SET STORAGE EXTERNAL")
    c.execute(1, "INSERT INTO wide SELECT i, repeat('x', 9000) FROM generate_series(1, 40) i")
    c.execute(2, "VACUUM wide")
    equal(c.value(2, "SELECT bool_and(bytes = pg_total_relation_size(shard_name))"
                     " FROM nodedb.shards WHERE table_name = 'wide'::regclass"), "t")
    with c.connect(1) as migration:
        migration.execute("BEGIN; ALTER TABLE wide ADD note text; TRUNCATE two")
        for node in c:
            with c.connect(node) as admin:
                admin.execute("SET lock_timeout = '1ms'")
                equal(len(admin.execute("SELECT * FROM nodedb.replicas")), len(replicas.states(c)))
                equal([row[1] for row in admin.execute("SELECT * FROM nodedb.shards")
                       if row[0] == "wide"], ["0", "1", "2", "3"])
    c.execute(1, "DROP TABLE wide")


@test
def no_view_is_compiled_with_jit(c):
    arrange(c)
    limit = float(c.value(2, "SHOW jit_above_cost"))
    views = c.execute(2, "SELECT viewname FROM pg_views WHERE schemaname = 'nodedb'")
    plans = {view: json.loads(c.value(2, "EXPLAIN (FORMAT json) TABLE nodedb." + view))
             for view, in views}
    equal([view for view in plans if plans[view][0]["Plan"]["Total Cost"] > limit], [])


@test
def status_does_not_wait_for_the_applier(c):
    arrange(c)
    c.execute(1, "CREATE TABLE lagging (id int)")
    c.wait_caught_up()
    stop_applier(c, 2, "apply-commit")
    try:
        c.execute(1, "INSERT INTO lagging VALUES (1)")
        stopped(c, 2, "apply-commit")
        equal("replication factor" in status(c, 2), True)
    finally:
        stop_applier(c, 2, "")
        release(c, 2, "apply-commit")
    c.execute(1, "DROP TABLE lagging")


@test
def a_move_fails_if_it_waits_for_a_transaction_that_waits_for_the_caller(c):
    arrange(c)
    with c.connect(2) as admin, c.connect(1) as reader:
        admin.execute("SELECT pg_advisory_lock(7)")
        reader.execute("BEGIN; TABLE two")
        reader.send("SELECT pg_advisory_xact_lock(7); COMMIT")
        admin.send("SELECT nodedb.move_replica(2, 1, 4)")
        fails("40P01", admin.result, 120)
        admin.execute("SELECT pg_advisory_unlock(7)")
        reader.result(60)
    replicas.wait_settled(c)
    equal(replicas.holders(c, 2), [2, 3, 4])


@long_test
def databases_can_be_dropped_during_a_rebalance(c):
    arrange(c)
    with c.connect(2) as other:
        for _ in range(10):
            other.execute("CREATE DATABASE passing")
            other.send("DROP DATABASE passing")
            while other.waiting():
                c.execute(1, "SELECT nodedb.rebalance()")
            other.result()


@long_test
def removing_a_node_restores_the_factor(c):
    arrange(c)
    c.execute(1, "SELECT nodedb.decommission_node(3)")
    c.servers.pop(3).discard()
    replicas.wait_settled(c)
    equal([replicas.holders(c, group) for group in (2, 3)], [[1, 2, 4], [1, 2, 4]])
    same_everywhere(c, "two", "three")
    equal(c.value(1, "SELECT count(*) FROM three"), "100")


@long_test
def a_node_that_removes_itself_waits_for_its_replacements(_):
    with Cluster(3, init_options="data_groups => 2, replication_factor => 1") as c:
        c.execute(1, "CREATE TABLE two AS SELECT generate_series(1, 100) AS id")
        c.execute(1, "SELECT nodedb.place_table('two', 2)")
        replicas.wait_settled(c)
        replicas.place(c, 2, [3])
        c.execute(3, "SELECT nodedb.remove_node(3)")
        error = fails("55000", lambda: c.execute(3, "TABLE two", consistency="local"))
        equal("was removed" in str(error), True, str(error))
        c.kill(3)
        c.servers.pop(3).discard()
        poll("the rows", lambda: c.value(1, "SELECT count(*) FROM two") == "100", 30)


@long_test
def the_only_replica_of_a_group_can_be_drained_and_removed(_):
    with Cluster(3, init_options="data_groups => 2, replication_factor => 1") as c:
        c.execute(1, "CREATE TABLE two AS SELECT generate_series(1, 100) AS id")
        c.execute(1, "SELECT nodedb.place_table('two', 2)")
        replicas.wait_settled(c)
        replicas.place(c, 2, [3])
        c.execute(1, "SET statement_timeout = '30 s'; SELECT nodedb.drain_node(3)")
        equal(c.value(1, "SELECT may_stop FROM nodedb.may_stop(3)"), "f")
        equal(c.value(1, "SELECT count(*) FROM two"), "100")
        c.execute(1, "SELECT nodedb.decommission_node(3)")
        c.servers.pop(3).discard()
        equal(c.value(1, "SELECT count(*) FROM two"), "100")


@long_test
def a_lost_group_is_named_and_its_last_replica_is_kept(_):
    with Cluster(3, init_options="data_groups => 2, replication_factor => 1") as c:
        replicas.wait_settled(c)
        replicas.place(c, 2, [3])
        refused(c, "55000", "rebuild()", "last replica of group 2", node=3)
        c.stop(3)
        poll("the report", lambda: "NO MAJORITY IN GROUP 2" in status(c, 1))
        poll("the metric", lambda: metric(c, 1, "nodedb_unavailable_groups") == 1)
        equal(c.value(1, "SELECT state FROM nodedb.groups WHERE group_id = 2"), "no majority")
        poll("node 1 to be ready", lambda: c.value(1, "SELECT ready FROM nodedb.ready()") == "t")
        refused(c, "55000", "remove_node(3)", "last replica of group 2", node=1)
        refused(c, "55000", "decommission_node(3)", "last replica of group 2", node=1)
        c.start(3)
        poll("the group to return", lambda: metric(c, 1, "nodedb_unavailable_groups") == 0)


main()
