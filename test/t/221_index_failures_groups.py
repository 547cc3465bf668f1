#!/usr/bin/env python3
"""Bulk appliers, parallel appliers, moves and remote scans cope with an index that fails."""
from harness import equal, fails, long_program, main, poll, same_everywhere, setup, test
import replicas
from scenario import SECONDS, local, make, metric, release, stop_applier, stopped

long_program()
setup(nodes=3, factor=2, init_options="data_groups => 2", scope="server",
      conf=["nodedb.appliers = 2"])

GROUP = 2
BY_INDEX = "SET enable_seqscan = off; SET jit = off; SELECT count(*) FROM %s WHERE n > 0"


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
def a_build_reads_a_remote_table(c):
    create(c, "lookup")
    origin = replicas.holders(c, GROUP)[0]
    for command in ("INSERT INTO lookup VALUES (1, 3), (2, 6)",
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
    fails("0A000", c.execute, origin, "SET app.tenant = 1; CREATE INDEX ON coded (look_up(code))")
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


main()
