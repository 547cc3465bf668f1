#!/usr/bin/env python3
"""Two data nodes and a witness survive the failure of any one of them.

The witness has another encoding than the data nodes, and never gets a table.
"""
import os
import subprocess

from harness import (Cluster, equal, fails, long_test, main, needs, poll, same_everywhere, setup,
                     test)
from damage import behind_its_back
import cluster
import pgbench
import pq

setup(nodes=2, conf=["wal_level = logical"])

DATA_NODES = (1, 2)
WITNESS = 3
REFUSAL = "this server is a witness"
SMALL_LOG = ["nodedb.log_keep = 16MB", "nodedb.segment_size = 4MB"]


def on_witness(c, sql, node=WITNESS):
    return c.execute(node, sql, consistency="local")


def refused(sqlstate, text, call, *arguments):
    error = fails(sqlstate, call, *arguments)
    assert text in str(error), error


def may_stop(c, node):
    return c.value(1, "SELECT may_stop FROM nodedb.health WHERE node_id = $1", node) == "t"


def restart(c, node):
    c.start(node)
    c.wait_ready()


@test
def joins_with_other_properties(c):
    c.execute(1, "CREATE TABLE t (id bigserial PRIMARY KEY, note text)")
    equal(c.new_server(), WITNESS)
    c.execute(WITNESS, "DROP DATABASE %s WITH (FORCE)" % c.database, database="postgres")
    c.execute(WITNESS, "CREATE DATABASE %s TEMPLATE template0 ENCODING 'LATIN1' LOCALE 'C'"
              % c.database, database="postgres")
    poll("a new session", lambda: c.execute(WITNESS, "CREATE EXTENSION nodedb") is not None)
    refused("55000", "encoding", c.join, WITNESS)
    c.join(WITNESS, witness=True)
    c.wait_ready()
    equal(c.execute(1, "SELECT node_id, role FROM nodedb.nodes WHERE witness"), [("3", "voter")])
    assert "DIFFERS" not in c.value(WITNESS, "SELECT nodedb.status()")
    for node in c:
        poll("node %d may stop" % node, lambda: may_stop(c, node))


@needs(joins_with_other_properties)
@test
def statements_on_replicated_data_are_refused(c):
    for level in ("local", "strong"):
        with c.connect(WITNESS, consistency="local") as session:
            session.execute("SET nodedb.read_consistency = " + level)
            for sql in ("SELECT * FROM t", "INSERT INTO t DEFAULT VALUES", "SELECT * FROM app.t",
                        "SELECT nextval('t_id_seq')", "SELECT app_function()",
                        "SELECT count(*) FROM pg_tables", "TABLE information_schema.tables",
                        "TABLE nodedb.restore_points",
                        "COPY nodedb.restore_points TO '%s/rows'" % c.servers[WITNESS].dir,
                        "CREATE TABLE u (id int)", "CREATE SCHEMA s", "DROP TABLE IF EXISTS t",
                        "TRUNCATE t", "CREATE ROLE r", "SELECT lo_create(0)",
                        "SELECT lo_get(4711)", "SELECT pg_advisory_lock(1)", "NOTIFY channel",
                        "LISTEN channel", "SELECT nodedb.rebuild()",
                        "SELECT nodedb.adopt_cluster()", "SELECT nodedb.restore_point('p')",
                        "SELECT nodedb.leave_cluster()", "SELECT nodedb.add_data_groups(1)"):
                try:
                    refused("55000", REFUSAL, session.execute, sql)
                except AssertionError as error:
                    raise AssertionError("%s (%s): %s" % (sql, level, error)) from error
    dump = subprocess.run([os.path.join(cluster.BIN, "pg_dump"), c.dsn(WITNESS)], text=True,
                          capture_output=True)
    assert dump.returncode != 0 and "witness" in dump.stderr, dump.stderr


@needs(joins_with_other_properties)
@test
def administration_works_on_the_witness(c):
    for view in ("nodes", "groups", "health", "metrics"):
        assert on_witness(c, "TABLE nodedb." + view), view
    equal(on_witness(c, "SELECT ready, reason FROM nodedb.ready()"), [("f", "witness")])
    with c.connect(WITNESS, consistency="local") as session:
        session.execute("SET nodedb.replicate_ddl = off")
        session.execute("CREATE ROLE visitor LOGIN")
    for login in ("user=visitor", "dbname=application"):
        error = fails(("57P03", "08006", "08001"), pq.Connection, c.dsn(WITNESS) + " " + login)
        assert "is a witness" in str(error), error
    poll("the witness's report", lambda: c.value(
        1, "SELECT reason FROM nodedb.nodes WHERE witness") == "witness")
    refused("22023", "is a witness", c.execute, 1, "SELECT nodedb.transfer_leadership(1, 3)")


@needs(joins_with_other_properties)
@test
def nothing_waits_for_the_witness(c):
    """Each of these statements waits until every connected data node has done its share."""
    c.execute(1, "CREATE EXTENSION citext")
    c.execute(1, "CREATE INDEX CONCURRENTLY t_note ON t (note)")
    c.execute(2, "BEGIN; LOCK TABLE t; COMMIT")
    c.execute(1, "CALL nodedb.create_slot('s')")
    c.execute(1, "SELECT nodedb.drop_slot('s')")
    c.execute(1, "SELECT nodedb.add_data_groups(1)")
    c.execute(1, "CREATE TABLE sharded (id int PRIMARY KEY)")
    with c.connect(1) as session:
        session.execute("SET nodedb.shard_online_size = 0")
        session.execute("SELECT nodedb.create_distributed_table('sharded', 'id')")
    before = c.value(1, "SELECT coalesce(max(round), 0) FROM nodedb.comparison")
    c.execute(1, "SELECT nodedb.compare_tables()")
    poll("the end of the comparison", lambda: c.value(
        1, "SELECT round > $1::bigint AND schema IS NULL FROM nodedb.comparison", before) == "t")
    equal(c.execute(1, "TABLE nodedb.differing_tables"), [])
    equal(c.value(1, "SELECT count(*) FROM nodedb.sessions WHERE node_id = 3"), "0")


@needs(joins_with_other_properties)
@test
def witness_alone_has_the_newest_entries(c):
    handed_over = "this node is a witness: transferring leadership of group 1"
    c.kill(2)
    c.execute(1, "CREATE TABLE added (id int PRIMARY KEY)")
    c.execute(1, "INSERT INTO added SELECT generate_series(1, 100)")
    last = int(c.value(1, "INSERT INTO t (note) VALUES ('last') RETURNING id"))
    poll("node 1 to be needed", lambda: not may_stop(c, 1))
    c.kill(1)
    poll("the witness to be cut off", lambda: on_witness(
        c, "SELECT reason FROM nodedb.ready()") != [("witness",)])
    error = fails(("57P03", "08006", "08001"), pq.Connection, c.dsn(WITNESS, "application"))
    assert "does not exist" not in str(error), error
    before = c.log(WITNESS).count(handed_over)
    restart(c, 2)
    equal(c.value(2, "SELECT count(*) FROM added"), "100")
    equal(c.value(2, "SELECT note FROM t WHERE id = $1", last), "last")
    poll("node 2 to lead all groups",
         lambda: c.value(2, "SELECT bool_and(leader = 2) FROM nodedb.groups") == "t")
    assert c.log(WITNESS).count(handed_over) > before
    assert int(c.value(2, "INSERT INTO t DEFAULT VALUES RETURNING id")) > last
    restart(c, 1)
    same_everywhere(c, "t", "added")


@needs(joins_with_other_properties)
@test
def data_nodes_continue_without_the_witness(c):
    c.kill(WITNESS)
    for node in DATA_NODES:
        c.execute(node, "INSERT INTO t (note) VALUES ('without the witness')")
    restart(c, WITNESS)
    same_everywhere(c, "t")
    refused("55000", REFUSAL, on_witness, c, "TABLE t")


def wait_for_commits(c, node):
    def count():
        return int(c.value(node, "SELECT count(*) FROM pgbench_history"))
    before = poll("a read on node %d" % node, lambda: (count(),), 120)[0]
    poll("more commits on node %d" % node, lambda: count() > before + 50, 120)


@needs(joins_with_other_properties)
@long_test
def each_node_is_killed_under_load(c):
    pgbench.initialize(c, 1)
    for victim in c:
        c.execute(1, "DELETE FROM pgbench_history; UPDATE pgbench_branches SET bbalance = 0;"
                     " UPDATE pgbench_accounts SET abalance = 0 WHERE abalance <> 0;"
                     " UPDATE pgbench_tellers SET tbalance = 0")
        survivor = next(node for node in DATA_NODES if node != victim)
        loads = [pgbench.Load(c.dsn(node), 2, 600, c.dir, node, 1) for node in DATA_NODES]
        try:
            wait_for_commits(c, survivor)
            c.kill(victim)
            wait_for_commits(c, survivor)
            restart(c, victim)
            wait_for_commits(c, survivor)
        finally:
            for load in [load.end() for load in loads]:
                load.wait()
        for load in loads:
            assert load.node == victim or not load.aborted_clients, load.text
        equal(pgbench.check(c, loads)[:10], [])


@needs(joins_with_other_properties)
@long_test
def backup_of_a_witness_cannot_be_adopted(c):
    backup = cluster.Server(c.dir, 9, "127.0.0.1", *cluster.free_ports(2))
    cluster.run("mkdir", "-m", "777", backup.dir)
    spare = os.path.join(c.servers[WITNESS].dir, "spare")
    cluster.run(os.path.join(cluster.BIN, "pg_basebackup"), "-d", c.dsn(WITNESS), "-c", "fast",
                "-N", "-D", backup.data, "-T", "%s=%s/spare" % (spare, backup.dir),
                **cluster.as_postgres())
    backup.configure("port = {port}\nunix_socket_directories = '{dir}'")
    backup.start()
    try:
        with pq.Connection(backup.dsn()) as session:
            refused("55000", REFUSAL, session.execute, "TABLE t")
            refused("55000", REFUSAL, session.execute, "SELECT nodedb.adopt_cluster()")
    finally:
        backup.discard()


@long_test
def adopted_server_gets_a_witness_and_a_second_data_node(_):
    """An adopted cluster's log has no beginning, so the witness joins from snapshots."""
    with Cluster(nodes=1) as c:
        c.execute(1, "CREATE TABLE t AS SELECT 1 AS id")
        witness = c.add(witness=True)
        assert "installed a snapshot" in c.log(witness) and "needs a copy" not in c.log(witness)
        for function in ("remove_node", "drain_node", "decommission_node"):
            refused("22023", "last data node", on_witness, c, "SELECT nodedb.%s(1)" % function,
                    witness)
        poll("node 1 to be needed", lambda: not may_stop(c, 1))
        second = c.new_server()
        refused("28000", "already has a witness, node 2", lambda: c.join(second, witness=True))
        c.join(second)
        c.wait_ready()
        c.kill(1)
        poll("a write", lambda: c.execute(second, "UPDATE t SET id = 2") is not None)
        equal(c.execute(second, "TABLE t"), [("2",)])


@long_test
def witness_is_replaced_after_truncation(_):
    first_index = "SELECT first_index FROM nodedb.groups WHERE group_id = 1"
    with Cluster(nodes=2, conf=SMALL_LOG) as c:
        old = c.add(witness=True)
        c.execute(1, "CREATE TABLE t (id int PRIMARY KEY, filler text)")
        c.execute(1, "ALTER TABLE t ALTER filler SET STORAGE external")
        c.execute(1, "INSERT INTO t VALUES (1)")

        def all_have_truncated():
            c.execute(1, "UPDATE t SET filler = repeat(md5(random()::text), 16000)")
            return all(int(c.value(node, first_index)) > 1 for node in c)
        poll("truncation on all nodes", all_have_truncated, 300, 0)
        c.kill(old)
        new = c.new_server()
        c.execute(new,
                  "SELECT nodedb.join_cluster($1, $2, 'node4', replaces => 3, witness => true)",
                  "127.0.0.1:%d" % c.servers[1].listen, c.token)
        poll("the old witness to leave", lambda: c.execute(
            1, "SELECT node_id FROM nodedb.nodes WHERE witness") == [("4",)])
        c.wait_ready()
        assert "installed a snapshot" in c.log(new)
        poll("node 1 may stop", lambda: may_stop(c, 1))
        c.execute(2, "SELECT nodedb.drain_node(1)")
        equal(c.value(2, "SELECT bool_and(leader = 2) FROM nodedb.groups"), "t")
        c.kill(1)
        c.execute(2, "INSERT INTO t VALUES (2)")


def truncate_without_node_2(c):
    """Add a witness, and write until node 1 has truncated entries that node 2 lacks."""
    c.add(witness=True)
    c.execute(1, "CREATE TABLE t (id int PRIMARY KEY, filler text)")
    c.execute(1, "ALTER TABLE t ALTER filler SET STORAGE external")
    c.kill(2)
    missed = int(c.value(1, "SELECT last_index + 1 FROM nodedb.groups WHERE group_id = 1"))
    for row in range(64):
        c.execute(1, "INSERT INTO t VALUES ($1, repeat('x', 500000))", row)
    poll("node 1 to truncate its log", lambda: int(c.value(
        1, "SELECT first_index FROM nodedb.groups WHERE group_id = 1")) > missed, 600)


def pause_copies_of_node_2(c):
    """Call this after the join, which needs a copy too."""
    c.servers[2].configure("nodedb.stop_at = 'copy-ready'")
    c.restart(2)
    c.wait_ready()


def fail_while_node_2_has_a_ready_copy(c, victim):
    poll("the copy to be ready", lambda: c.value(
        2, "SELECT pid FROM nodedb.stop_events", consistency="local"), 300)
    c.kill(victim)
    c.execute(2, "SELECT nodedb.continue_from('copy-ready')", consistency="local")
    poll("the restart with the copy", lambda: "resuming from copied tables" in c.log(2))


@long_test
def copy_is_installed_although_the_witness_fails(_):
    with Cluster(nodes=2, conf=SMALL_LOG) as c:
        pause_copies_of_node_2(c)
        c.drop_other_database(2)
        truncate_without_node_2(c)
        c.start(2)
        fail_while_node_2_has_a_ready_copy(c, WITNESS)
        poll("node 2 to catch up", lambda: c.value(2, "SELECT count(*) FROM t") == "64")
        c.execute(1, "INSERT INTO t VALUES (64)")


@long_test
def copy_is_installed_although_its_donor_fails(_):
    with Cluster(nodes=2) as c:
        pause_copies_of_node_2(c)
        c.add(witness=True)
        c.drop_other_database(2)
        c.execute(1, "CREATE TABLE t AS SELECT 1 AS id")
        with c.connect(2) as session:
            session.send("SELECT nodedb.rebuild()")
            fail_while_node_2_has_a_ready_copy(c, 1)
        poll("a write", lambda: c.execute(2, "UPDATE t SET id = 2 RETURNING id") == [("2",)])


@long_test
def damage_is_judged_by_the_data_nodes(_):
    """Three data nodes name the damaged one. With two, it is rebuilt."""
    with Cluster(nodes=3, conf=["nodedb.compare_rate = 1GB", "nodedb.auto_rebuild = on"]) as c:
        c.add(witness=True)
        c.execute(1, "CREATE TABLE t (id int PRIMARY KEY, n int)")
        c.execute(1, "INSERT INTO t SELECT generate_series(1, 10), 0")
        c.wait_caught_up()
        # Nodes 1 and 2 have reported the same digest, which differs from that of node 3.
        with c.connect(1) as session:
            session.execute("BEGIN")
            session.execute("INSERT INTO nodedb.differences (node_id, other_node, number, digest,"
                            " round, rows, other_rows, schema, table_name, found_at)"
                            " SELECT n, 3, 1, 7, 1, 1, 1, 'public', 't', now()"
                            " FROM generate_series(1, 2) n")
            equal(session.execute("SELECT node_id FROM nodedb.differing_tables"), [("3",)])
            session.execute("ROLLBACK")
        c.execute(1, "SELECT nodedb.decommission_node(3)")
        c.kill(3)
        c.drop_other_database(2)
        joined = len(c.log(2))
        behind_its_back(c, 2, "t", "DELETE FROM t WHERE id = 5")
        c.execute(1, "UPDATE t SET n = 1")
        poll("the rebuild", lambda: "resuming from copied tables" in c.log(2)[joined:], 300)
        assert "has diverged" in c.log(2)
        poll("node 2 to serve", lambda: c.value(2, "SELECT sum(n) FROM t") == "10")


@long_test
def extension_is_updated_on_the_witness(_):
    """Version 0.5's script has no argument for a witness, so the test declares the function."""
    with Cluster(nodes=1) as c:
        node = c.new_server()
        c.execute(node, "DROP EXTENSION nodedb; CREATE EXTENSION nodedb VERSION '0.5'")
        c.execute(node, "CREATE FUNCTION public.join_cluster(text, text, text, bool, int, bool)"
                        " RETURNS int AS 'nodedb', 'nodedb_join_cluster' LANGUAGE C")
        c.execute(node, "SELECT public.join_cluster($1, $2, 'node2', true, NULL, true)",
                  "127.0.0.1:%d" % c.servers[1].listen, c.token)
        with c.connect(node, consistency="local") as session:
            refused("55000", REFUSAL, session.execute, "ALTER EXTENSION nodedb UPDATE")
            session.execute("SET nodedb.replicate_ddl = off")
            session.execute("ALTER EXTENSION nodedb UPDATE")
            equal(session.execute("SELECT name FROM nodedb.nodes WHERE witness"), [("node2",)])


@long_test
def data_node_that_waits_for_a_copy_catches_up_from_the_witness(_):
    """Node 1 truncates its log while node 2 is absent, and is lost before node 2 has a copy."""
    with Cluster(nodes=2, conf=SMALL_LOG) as c:
        truncate_without_node_2(c)
        # Node 2 refuses every copy, because it would lose its second database.
        joined = len(c.log(2))
        c.start(2)
        poll("node 2 to need a copy", lambda: "needs a copy of another" in c.log(2)[joined:])
        c.kill(1)
        poll("node 2 to catch up", lambda: c.value(2, "SELECT count(*) FROM t") == "64")
        poll("node 2 to stop waiting", lambda: "no longer needs a copy" in c.log(2))
        c.execute(2, "SELECT nodedb.remove_node(1)")
        c.execute(2, "INSERT INTO t VALUES (64)")
        poll("node 2 to truncate its log", lambda: int(c.value(
            2, "SELECT first_index FROM nodedb.groups WHERE group_id = 1")) > 1)
        new = c.add()
        equal(c.value(new, "SELECT count(*) FROM t"), "65")
        assert "has sent a copy" in c.log(2)


main()
