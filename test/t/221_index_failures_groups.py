#!/usr/bin/env python3
"""Bulk appliers, parallel appliers, moves and remote scans cope with an index that fails."""
import re

from harness import equal, fails, long_program, main, poll, same_everywhere, setup, test
from postgres import MAJOR
import replicas
from scenario import SECONDS, Session, local, make, metric, release, stop_applier, stopped

long_program()
setup(nodes=3, factor=2, init_options="data_groups => 2",
      conf=["nodedb.appliers = 2"])

GROUP = 2
BY_INDEX = "SET enable_seqscan = off; SET jit = off; SELECT count(*) FROM %s WHERE n > 0"
SHIFTED = ("CREATE OR REPLACE FUNCTION shifted(int) RETURNS int IMMUTABLE LANGUAGE sql"
           " AS $$SELECT $1 + current_setting('app.tenant')::int$$")


def fail_insertion(c, node, number):
    c.servers[node].configure("nodedb.debug_fail_index_insertion = %d" % number)
    local(c, node, "SELECT pg_reload_conf()")
    poll("the reload", lambda: local(c, node, "SHOW nodedb.debug_fail_index_insertion")
         == str(number), SECONDS)


def create(c, table):
    replicas.wait_settled(c)
    make(c, "CREATE TABLE %s (id int PRIMARY KEY, n int, pad text)" % table,
         "CREATE INDEX %s_n ON %s (n)" % (table, table),
         "SELECT nodedb.place_table('%s', %d)" % (table, GROUP))


def expect_rebuilt(c, node, table, rows):
    c.wait_caught_up()
    assert "index public.%s_n is set aside" % table in c.log(node)
    fail_insertion(c, node, 0)
    poll("the rebuild", lambda: not c.execute(node, "TABLE nodedb.set_aside_indexes"), 60)
    same_everywhere(c, table)
    equal(c.value(node, BY_INDEX % table), str(rows))


@test
def large_transaction(c):
    create(c, "large")
    origin, node = replicas.holders(c, GROUP)
    fail_insertion(c, node, 3000)
    c.execute(origin, "INSERT INTO large SELECT g, g, repeat('x', 1500)"
                      " FROM generate_series(1, 4000) g")
    expect_rebuilt(c, node, "large", 4000)


@test
def backlog_of_parallel_appliers(c):
    create(c, "many")
    origin, node = replicas.holders(c, GROUP)
    fail_insertion(c, node, 2)
    stop_applier(c, node, "apply-read")
    c.execute(origin, "DELETE FROM large WHERE id = 1")
    stopped(c, node, "apply-read")
    for number in range(1, 21):
        c.execute(origin, "INSERT INTO many VALUES ($1, $1)", number)
    before = metric(c, node, "nodedb_parallel_fallbacks_total")
    stop_applier(c, node, "")
    release(c, node, "apply-read")
    c.wait_caught_up()
    assert metric(c, node, "nodedb_parallel_fallbacks_total") > before
    expect_rebuilt(c, node, "many", 20)
    make(c, "DROP TABLE large, many")


@test
def remote_scan_avoids_the_index(c):
    """An open transaction on the replica keeps the index from being rebuilt."""
    create(c, "far")
    origin, node = replicas.holders(c, GROUP)
    outside = replicas.node_without(c, GROUP)
    c.lead(GROUP, node)
    fail_insertion(c, node, 2)
    with c.connect(node) as old:
        old.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        c.execute(origin, "INSERT INTO far VALUES (1, 1), (2, 2)")
        c.wait_caught_up()
        for pushdown in ("on", "off"):
            equal(c.value(outside, "SET nodedb.pushdown = %s; %s" % (pushdown, BY_INDEX % "far")),
                  "2")
        equal(c.value(node, "SELECT index_name FROM nodedb.set_aside_indexes"), "far_n")
    expect_rebuilt(c, node, "far", 2)
    make(c, "DROP TABLE far")


@test
def remote_scan_works_if_all_replicas_have_set_the_index_aside(c):
    create(c, "shut")
    outside = replicas.node_without(c, GROUP)
    holders = replicas.holders(c, GROUP)
    make(c, "CREATE INDEX shut_point ON shut USING gist (point(id, n))",
         "INSERT INTO shut SELECT g, nullif(g % 7, 3) FROM generate_series(3, 3000) g",
         "UPDATE shut SET pad = 'hot' WHERE id > 2990")
    queries = ("SELECT count(*) FROM shut WHERE n = 2", "SELECT count(*) FROM shut WHERE n IS NULL",
               "SELECT count(*) FROM shut WHERE n IN (1, 5)",
               "SELECT md5(array(SELECT n FROM shut ORDER BY n)::text)",
               "SELECT md5(array(SELECT n FROM shut WHERE n < 5 ORDER BY n DESC)::text)",
               "SET enable_indexscan = off; SELECT sum(id) FROM shut WHERE n = 1 OR n > 5",
               "SET enable_bitmapscan = off; SELECT count(pad) FROM shut WHERE n = 2",
               "SELECT id FROM shut ORDER BY point(id, n) <-> '(50.2, 1)' LIMIT 1",
               "SELECT count(*) FROM shut a JOIN shut b ON b.n = a.id WHERE a.id < 5")
    with c.connect(holders[0]) as first, c.connect(holders[1]) as second:
        for node, old in zip(holders, (first, second), strict=True):
            old.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        for number in (3, 2):
            for node in holders:
                fail_insertion(c, node, number)
            c.execute(outside, "INSERT INTO shut VALUES ($1, 1)", number - 1)
            c.wait_caught_up()
        for query in queries:
            for pushdown in ("on", "off"):
                equal(c.value(outside, "SET nodedb.pushdown = %s; SET enable_seqscan = off;"
                              " SET enable_sort = off; SET jit = off; %s" % (pushdown, query)),
                      c.value(holders[0], query), query)
        for node in holders:
            equal(c.value(node, "SELECT count(*) FROM nodedb.set_aside_indexes"), "2")
            fail_insertion(c, node, 0)
    make(c, "DROP TABLE shut")


@test
def builds_on_a_remote_table_compare_their_keys(c):
    create(c, "apart")
    outside = replicas.node_without(c, GROUP)
    port = ("CREATE OR REPLACE FUNCTION port(int) RETURNS int IMMUTABLE LANGUAGE sql"
            " AS $$SELECT %s$$")
    make(c, port % "current_setting('port')::int", "INSERT INTO apart VALUES (1, 1)")
    for how in ("", "CONCURRENTLY"):
        fails("42P17", c.execute, outside, "CREATE INDEX %s ON apart (port(n))" % how)
    make(c, port % "$1")
    c.execute(outside, "CREATE INDEX CONCURRENTLY apart_port ON apart (port(n))")
    make(c, port % "current_setting('port')::int")
    fails("42P17", c.execute, outside, "REINDEX INDEX CONCURRENTLY apart_port")
    make(c, "CREATE OR REPLACE FUNCTION port(int) RETURNS int IMMUTABLE LANGUAGE plpgsql"
         " AS 'BEGIN RETURN -$1; END'")
    c.execute(outside, "REINDEX INDEX CONCURRENTLY apart_port")
    c.wait_caught_up()
    for node in c:
        equal(c.value(node, "SET enable_seqscan = off; SET jit = off;"
                            " SELECT count(*) FROM apart WHERE port(n) = -1"), "1")
    make(c, "DROP TABLE apart")


@test
def a_remote_write_works_during_a_concurrent_build(c):
    create(c, "busy")
    holder, writer = replicas.holders(c, GROUP)[0], replicas.node_without(c, GROUP)
    make(c, SHIFTED)
    with Session(c, holder, "SET app.tenant = 100", "SET nodedb.stop_at = 'index-built'") as build:
        build.start("CREATE INDEX CONCURRENTLY ON busy (shifted(n)) WHERE shifted(id) > 0")
        stopped(c, holder, "index-built", build.pid)
        c.execute(writer, "SET app.tenant = 100; INSERT INTO busy VALUES (1, 1);"
                          " UPDATE busy SET n = 2")
        release(c, holder, "index-built")
        equal(build.end(), "ok")
    for node in c:
        equal(c.value(node, "SET app.tenant = 100; SET enable_seqscan = off; SET jit = off;"
                            " SELECT count(*) FROM busy WHERE shifted(n) = 102"
                            " AND shifted(id) > 0"), "1")
    make(c, "DROP TABLE busy")


@test
def a_build_reads_a_remote_table(c):
    create(c, "lookup")
    origin = replicas.holders(c, GROUP)[0]
    for command in ("INSERT INTO lookup VALUES (1, 3), (2, 6)", SHIFTED,
                    "CREATE FUNCTION look_up(int) RETURNS int IMMUTABLE LANGUAGE sql"
                    " AS 'SELECT n FROM public.lookup WHERE id = $1'",
                    "CREATE TABLE coded AS SELECT generate_series(1, 2) AS code",
                    "CREATE INDEX ON coded (look_up(code))"):
        c.execute(origin, command)
    for command, key in (("SELECT", 6),
                         ("CREATE OR REPLACE FUNCTION look_up(int) RETURNS int IMMUTABLE"
                          " LANGUAGE sql AS 'SELECT -n FROM public.lookup WHERE id = $1';"
                          " REINDEX TABLE coded", -6)):
        c.execute(origin, command)
        c.wait_caught_up()
        for node in c:
            poll("the rebuild",
                 lambda node=node: not c.execute(node, "TABLE nodedb.set_aside_indexes"), 30)
            equal(c.value(node, "SET enable_seqscan = off; SET jit = off;"
                                " SELECT code FROM coded WHERE look_up(code) = %d" % key), "2")
    c.execute(origin, "SET app.tenant = 100; CREATE INDEX coded_sum ON coded"
                      " (shifted(look_up(code)))")
    c.wait_caught_up()
    for node in c:
        poll("the rebuild",
             lambda node=node: not c.execute(node, "TABLE nodedb.set_aside_indexes"), 30)
        equal(c.value(node, "SET enable_seqscan = off; SET jit = off;"
                            " SELECT code FROM coded WHERE shifted(look_up(code)) = 94"), "2")
    make(c, "DROP TABLE coded, lookup")


@test
def remote_reads_avoid_keys_that_come_from_oids(c):
    create(c, "named")
    make(c, "ALTER TABLE named ADD target regclass", "CREATE INDEX ON named ((target::oid))",
         "INSERT INTO named (id, target) VALUES (1, 'named')")
    for node in c:
        equal(c.value(node, "SET enable_seqscan = off; SET jit = off;"
                            " SELECT count(*) FROM named WHERE target = 'named'::regclass"), "1")


@test
def move(c):
    create(c, "moved")
    source, target = replicas.holders(c, GROUP)[0], replicas.node_without(c, GROUP)
    c.execute(source, "INSERT INTO moved SELECT g, g FROM generate_series(1, 100) g")
    fail_insertion(c, target, 50)
    replicas.move(c, GROUP, source, target)
    expect_rebuilt(c, target, "moved", 100)


@test
def a_rebuild_does_not_block_the_move_that_it_waits_for(c):
    """The call has a snapshot on the target, where the move sets an index aside."""
    create(c, "second")
    source, target = replicas.holders(c, GROUP)[0], replicas.node_without(c, GROUP)
    c.execute(source, "INSERT INTO second VALUES (1, 1)")
    fail_insertion(c, target, 2)
    c.execute(target, "SELECT nodedb.move_replica($1, nodedb.node_id($2), nodedb.node_id($3))",
              GROUP, "node%d" % source, "node%d" % target)
    expect_rebuilt(c, target, "second", 1)


@test
def a_move_uses_the_settings_of_the_build(c):
    create(c, "there")
    source, target = replicas.holders(c, GROUP)[0], replicas.node_without(c, GROUP)
    make(c, SHIFTED, "INSERT INTO there VALUES (1, 1)")
    c.execute(source, "SET app.tenant = 100; CREATE INDEX there_sum ON there (shifted(n))")
    for leaving, joining in ((source, target), (target, source)):
        replicas.move(c, GROUP, leaving, joining)
        replicas.wait_settled(c)
        equal(c.value(joining, "SET enable_seqscan = off; SET jit = off;"
                               " SELECT count(*) FROM there WHERE shifted(n) = 101"), "1")
        assert "there_sum may have other keys" in c.value(joining, "SELECT nodedb.status()")
        assert "there_sum is set aside" not in c.log(joining)


@test
def a_move_uses_the_search_path_of_the_build(c):
    """app.abs() must not take the place of the built-in function."""
    create(c, "pathed")
    source, target = replicas.holders(c, GROUP)[0], replicas.node_without(c, GROUP)
    path = "SET search_path = public, app; SET enable_seqscan = off; SET jit = off;"
    lookup = path + "SELECT count(*) FROM pathed WHERE outer_key(n) = 2"
    schema = "app." if MAJOR >= 17 else ""  # Since 17, a build ignores the search_path.
    function = "CREATE FUNCTION %s(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT %s';"
    c.execute(source, "CREATE SCHEMA app;" + path + function % ("app.abs", "0")
              + function % ("app.inner_key", "abs($1) + 1")
              + function % ("outer_key", schema + "inner_key($1)")
              + "CREATE INDEX pathed_key ON pathed (outer_key(n));"
              "ALTER TABLE pathed ADD EXCLUDE (outer_key(id) WITH =) DEFERRABLE;"
              "INSERT INTO pathed VALUES (1, 1)")
    c.wait_caught_up()
    replicas.move(c, GROUP, source, target)
    equal(c.value(target, lookup), "1")
    for node in (source, target):
        assert not re.search("inner_key.* does not exist", c.log(node))

    # No path helps now. The old replica is dropped, and the new one sets the indexes aside.
    make(c, "ALTER FUNCTION app.inner_key RENAME TO hidden")
    replicas.move(c, GROUP, target, source)
    assert "index public.pathed_key is set aside" in c.log(source)
    poll("the drop", lambda: replicas.stored_bytes(c, target, "pathed") == 0, SECONDS)
    make(c, "ALTER FUNCTION app.hidden RENAME TO inner_key")
    poll("the rebuild", lambda: not c.execute(source, "TABLE nodedb.set_aside_indexes"), 60)
    equal(c.value(source, lookup), "1")
    make(c, "DROP TABLE pathed")


@test
def sharding_uses_the_settings_of_the_build(c):
    make(c, SHIFTED, "CREATE TABLE spread (id int PRIMARY KEY, n int)",
         "SELECT nodedb.place_table('spread', 1)",
         "INSERT INTO spread SELECT g, 1 FROM generate_series(1, 20) g")
    c.execute(1, "SET app.tenant = 100; CREATE INDEX ON spread (shifted(n))")
    with Session(c, 1, "SET app.tenant = 100", "SET nodedb.shard_online_size = 0") as session:
        session.execute("SELECT nodedb.create_distributed_table('spread', 'id', shards => 2)")
    c.wait_caught_up()
    for node in c:
        equal(c.value(node, "SET app.tenant = 100; SET enable_seqscan = off; SET jit = off;"
                            " SELECT count(*) FROM spread WHERE shifted(n) = 101"), "20")
    status = c.value(replicas.holders(c, GROUP)[0], "SELECT nodedb.status()")
    assert "_shifted_idx may have other keys" in status and "pkey may" not in status, status


main()
