#!/usr/bin/env python3
"""Comparisons, node copies and leave_cluster() neither cause damage nor hide it."""
from harness import Cluster, equal, fails, main, poll, setup, test
from cli import nodedb
from damage import a_round, behind_its_back
from scenario import local, make, rebuild_from_copy, release, stop_applier, stopped

setup(nodes=3, conf=["nodedb.compare_rate = 1GB"])
BY_HAND = "SET nodedb.replicate_ddl = off;"


@test
def a_key_with_node_local_oids_is_no_difference(c):
    c.execute(2, "CREATE TEMP TABLE uses_oids ()")
    make(c, "CREATE TABLE gone (); CREATE TABLE audit (t regclass, id int, note text,"
         " PRIMARY KEY (t, id))",
         "INSERT INTO audit SELECT 'gone', generate_series(1, 1500), repeat('x', 500)",
         "DROP TABLE gone")
    a_round(c)
    equal(c.execute(1, "TABLE nodedb.differences"), [])
    make(c, "DROP TABLE audit")


@test
def a_round_outlasts_a_change_of_the_primary_key(c):
    make(c, "CREATE TABLE changed (tenant int, id int, PRIMARY KEY (tenant, id))")
    a_round(c)
    for outdated_bound in "{5}", "{5,text}":
        c.execute(1, "UPDATE nodedb.comparison SET schema = 'public', table_name = 'changed',"
                  " up_to = $1", outdated_bound)
        c.execute(1, "SELECT nodedb.compare_tables()")
        poll("the round's end", lambda: not c.value(1, "SELECT schema FROM nodedb.comparison"))


@test
def a_copy_keeps_what_was_repaired_by_hand(c):
    replace = "CREATE OR REPLACE FUNCTION %s(int) RETURNS bool RETURN $1 > 0;"
    make(c, replace % "replaced", replace % "needed",
         "CREATE TABLE checked (id int CHECK (needed(id)))")
    for node in c:
        c.execute(node, BY_HAND + replace % "replaced" + replace % "own"
                  + "CREATE POLICY own ON checked USING (own(id));"
                  "CREATE RULE own AS ON INSERT TO checked DO INSTEAD NOTHING")
        # Earlier releases left this label after a replacement.
        c.execute(node, BY_HAND + "SET allow_system_table_mods = on; INSERT INTO pg_seclabel"
                  " VALUES ('needed'::regproc, 'pg_proc'::regclass, 0, 'nodedb', 'local')")
    rule = "CREATE OR REPLACE RULE %s AS ON DELETE TO checked DO INSTEAD NOTHING;"
    make(c, rule % "corrected")
    for node in c:
        c.execute(node, BY_HAND + rule % "corrected" + rule % "promoted")
    make(c, rule % "promoted")
    rebuild_from_copy(c, 1)
    equal(c.execute(1, "SELECT rulename FROM pg_rules WHERE tablename = 'checked' ORDER BY 1"),
          [("corrected",), ("promoted",)])
    fails("23514", c.execute, 1, "INSERT INTO checked VALUES (-1)")
    equal(c.value(1, "SELECT replaced(1)"), "t")
    fails("42883", c.execute, 1, "SELECT own(1)")
    for node in 2, 3:
        c.execute(node, BY_HAND + "SET allow_system_table_mods = on;"
                  "DELETE FROM pg_seclabel WHERE objoid = 'needed'::regproc")
    make(c, "DROP TABLE checked")


@test
def an_incomplete_index_does_not_leave_the_cluster(_):
    with Cluster(nodes=2) as c:
        make(c, "CREATE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE plpgsql"
             " AS $$BEGIN RETURN $1 + current_setting('app.n')::int; END$$",
             "CREATE TABLE t (id int); CREATE INDEX i ON t (f(id))")
        c.servers[2].configure("nodedb.debug_fail_index_insertion = 1")
        c.restart(2)
        c.wait_ready()
        c.execute(1, "SET app.n = 1; INSERT INTO t VALUES (1)")
        poll("the mark", lambda: c.execute(2, "TABLE nodedb.set_aside_indexes"))
        c.execute(2, "SELECT nodedb.decommission_node(1)")
        assert "set aside" in str(fails("55000", c.execute, 2, "SELECT nodedb.leave_cluster()"))
        c.execute(2, "SELECT nodedb.leave_cluster(force => true)")
        equal(c.value(2, "SELECT indexrelid::regclass FROM pg_index WHERE NOT indisvalid"), "i")


@test
def a_damaged_table_leaves_the_cluster_only_by_force(_):
    with Cluster(nodes=3, conf=["nodedb.stop_at = 'repair-patch'"]) as c:
        make(c, "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
        behind_its_back(c, 3, "t", "DELETE FROM t")
        a_round(c)
        with c.connect(3, consistency="local") as session:
            poll("the damage", lambda: "DAMAGED" in session.value("SELECT nodedb.status()"))
            assert "damaged" in str(
                fails("55000", session.execute, "SELECT nodedb.set_replication_factor(1)"))
            session.execute("SELECT nodedb.decommission_node(2)")
            fails("55000", session.execute, "SELECT nodedb.remove_node(1)")
        c.restart(3)
        with c.connect(3, consistency="local") as session:
            fails("55000", session.execute, "SELECT nodedb.remove_node(1)")
        c.stop(1)
        c.stop(2)
        with c.connect(3, consistency="local") as session:
            poll("the departure",
                 lambda: session.execute("SELECT nodedb.leave_cluster(force => true)"))
            assert "damaged tables" in "".join(session.notices)


@test
def a_damaged_table_starts_a_new_cluster_only_by_force(_):
    with Cluster(nodes=3, conf=["nodedb.stop_at = 'repair-patch'"]) as c:
        make(c, "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2)")
        behind_its_back(c, 3, "t", "DELETE FROM t WHERE id = 1")
        a_round(c)
        poll("the damage", lambda: "DAMAGED" in local(c, 3, "SELECT nodedb.status()"))
        for node in 1, 2:
            c.servers.pop(node).discard()
        with c.connect(3, consistency="local") as session:
            assert "damaged tables" in str(
                fails("55000", session.execute, "SELECT nodedb.abandon_cluster()"))
            session.execute("SELECT nodedb.abandon_cluster(force => true)")
            assert "damaged tables" in "".join(session.notices)
        c.restart(3)
        c.servers[1] = c.servers.pop(3)
        local(c, 1, "SELECT nodedb.adopt_cluster('node1')")
        c.wait_ready()
        poll("the warning", lambda: "no other node could verify" in c.log(1))
        equal(c.execute(1, "TABLE t"), [("2",)])
        assert "is repaired" not in c.log(1)


@test
def the_last_node_applies_its_backlog_before_it_leaves(_):
    with Cluster(nodes=2) as c:
        make(c, "CREATE TABLE t (id int)")
        stop_applier(c, 1, "apply-read")
        c.execute(2, "INSERT INTO t VALUES (1)")
        stopped(c, 1, "apply-read")
        with c.connect(1, consistency="local") as session:
            session.execute("SELECT nodedb.decommission_node(2)")
            session.execute("SET nodedb.commit_timeout = '1s'")
            fails("57P03", session.execute, "SELECT nodedb.leave_cluster()")
            session.execute("ALTER SYSTEM RESET nodedb.stop_at")
            session.execute("RESET nodedb.commit_timeout; SELECT pg_reload_conf()")
            session.send("SELECT nodedb.leave_cluster()")
            while session.waiting():
                release(c, 1, "apply-read")
            session.result()
        equal(c.value(1, "TABLE t"), "1")


@test
def a_dead_node_does_not_replace_the_last_good_one(_):
    with Cluster(nodes=3, conf=["nodedb.stop_at = 'repair-patch'"]) as c:
        make(c, "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
        behind_its_back(c, 3, "t", "DELETE FROM t")
        a_round(c)
        poll("the damage", lambda: "DAMAGED" in local(c, 3, "SELECT nodedb.status()"))
        c.stop(2)
        poll("the loss", lambda: local(
            c, 3, "SELECT connected FROM nodedb.nodes WHERE node_id = 2") == "f")
        with c.connect(1) as client:
            nodedb(c.servers[3], "remove", "node1", "--yes", status=1, says="current tables")
            equal(poll("a read", lambda: client.value("TABLE t")), "1")


@test
def a_constraint_that_a_partitioned_table_cannot_have_does_not_leave(_):
    with Cluster(nodes=1) as c:
        make(c, "CREATE TABLE p (id int PRIMARY KEY); CREATE TABLE t (id int)",
             "SELECT nodedb.create_distributed_table('t', 'id', 2)",
             "ALTER TABLE t ADD FOREIGN KEY (id) REFERENCES p NOT VALID")
        if int(c.value(1, "SHOW server_version_num")) < 180000:
            assert "t_id_fkey" in fails("55000", c.execute, 1,
                                        "SELECT nodedb.leave_cluster()").detail
            c.execute(1, "SELECT nodedb.undistribute_table('t')")
        c.execute(1, "SELECT nodedb.leave_cluster()")
        fails("23503", c.execute, 1, "INSERT INTO t VALUES (1)")


@test
def nothing_needs_the_library_after_leaving(_):
    with Cluster(nodes=1) as c:
        c.execute(1, "CREATE DATABASE original")
        with c.connect(1, database="original") as session:
            session.execute("CREATE TABLE t (id serial); INSERT INTO t DEFAULT VALUES")
        with c.connect(1) as session:
            session.execute("SET nodedb.replicate_ddl = off")
            session.execute("CREATE DATABASE copy TEMPLATE original ALLOW_CONNECTIONS false")
            c.execute(1, "CREATE TYPE region AS ENUM ('eu'); CREATE TABLE e (r region);"
                      "SELECT nodedb.create_distributed_table('e', 'r', 2)", database="original")
            session.execute("CREATE DATABASE sharded TEMPLATE original")
        assert "hash" in fails("55000", c.execute, 1, "SELECT nodedb.leave_cluster()").detail
        c.execute(1, "SELECT nodedb.undistribute_table('e')", database="original")
        assert "Dump" in fails("55000", c.execute, 1, "SELECT nodedb.leave_cluster()").hint
        c.execute(1, "DROP DATABASE sharded")
        c.execute(1, "SELECT nodedb.leave_cluster()")
        c.execute(1, "DROP EXTENSION nodedb; ALTER DATABASE copy ALLOW_CONNECTIONS true")
        with c.connect(1, database="copy") as session:
            equal(session.execute("SELECT FROM pg_extension WHERE extname = 'nodedb'"), [])
            session.execute("INSERT INTO t DEFAULT VALUES")
            equal(session.value("SELECT count(DISTINCT id) FROM t"), "2")


@test
def row_triggers_still_see_their_table_after_leaving(_):
    with Cluster(nodes=2, init_options="data_groups => 2") as c:
        make(c, "CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql"
             " AS $$BEGIN NEW.origin = TG_TABLE_NAME; RETURN NEW; END$$",
             "CREATE TABLE t (id int, origin text)",
             "CREATE TABLE p (id int, origin text, day int DEFAULT 1) PARTITION BY LIST (day);"
             "CREATE TABLE monday PARTITION OF p FOR VALUES IN (1)")
        for table in "t", "p":
            make(c, f"CREATE TRIGGER stamp BEFORE INSERT ON {table}"
                 " FOR ROW EXECUTE FUNCTION stamp()",
                 f"SELECT nodedb.create_distributed_table('{table}', 'id', 2)",
                 f"INSERT INTO {table} VALUES (1)")
        c.execute(1, "SELECT nodedb.decommission_node(2)")
        assert "stamp" in fails("55000", c.execute, 1, "SELECT nodedb.leave_cluster()").detail
        for table in "t", "p":
            c.execute(1, f"SELECT nodedb.undistribute_table('{table}')")
        c.execute(1, "CREATE TABLE stays (id int)")
        c.execute(1, "SELECT nodedb.create_distributed_table('stays', 'id', 2)")
        for node in c:
            c.execute(node, "SELECT nodedb.leave_cluster(force => true)", consistency="local")
            assert node == 2 or "1 sharded table becomes a partitioned table" in c.log(1)
            for table, origin in ("t", "t"), ("p", "monday"):
                c.execute(node, f"INSERT INTO {table} VALUES (2)")
                equal(c.execute(node, f"SELECT origin FROM {table}"), [(origin,)] * 2)


main()
