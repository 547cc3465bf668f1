#!/usr/bin/env python3
"""Transactions are forwarded between nodes of two versions, both ways. The older one is built
first, so this runs with NODEDB_RELEASED=0.5 alone (make test-long).
"""
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "lib"))
import released  # noqa: E402
from harness import equal, fails, main, poll, same_everywhere, setup, test  # noqa: E402
from scenario import Session, local, make  # noqa: E402

NEW, OLD = 1, 2

if released.VERSION != "0.5":
    released.skip("NODEDB_RELEASED is not 0.5")
setup(nodes=3, programs=released.for_this_test(), init_options="data_groups => 2",
      conf=["nodedb.max_branches = 8", "nodedb.forward = on"])


def in_branches(c, node):
    return local(c, node, "SELECT count(*) FROM pg_stat_activity WHERE xact_start IS NOT NULL "
                          "AND backend_type = 'nodedb branch'")


@test
def one_node_is_new(c):
    make(c, "CREATE TABLE t (id serial PRIMARY KEY, n int)", "INSERT INTO t (n) VALUES (0)",
         "SET nodedb.default_data_group = 2; CREATE TABLE far (id int PRIMARY KEY, n int)",
         "INSERT INTO far VALUES (1, 0)")
    c.stop(NEW)
    c.servers[NEW].programs = released.BIN
    c.start(NEW)
    c.wait_ready()
    fails("55000", c.execute, NEW, "ALTER DATABASE nodedb SET nodedb.forward_tables = t")


@test
def either_runs_the_others_transaction(c):
    for client, leader in (NEW, OLD), (OLD, NEW):
        c.lead(1, leader)
        c.lead(2, 3)
        with c.connect(client) as s:
            s.execute("BEGIN")
            drawn = s.value("INSERT INTO t (n) VALUES (1) RETURNING id")
            equal(in_branches(c, leader), "1")
            s.execute("UPDATE t SET n = n + 1 WHERE id = 1; UPDATE far SET n = n + 1 WHERE id = 1")
            s.execute("COMMIT")
            equal(s.value("SELECT lastval()"), drawn)
            s.execute("BEGIN; DELETE FROM t WHERE id = 0; ANALYZE t; COMMIT")
        with c.connect(client) as s:
            fails("40001", s.execute, "BEGIN; UPDATE t SET n = 0; ANALYZE t")
    equal(c.value(3, "SELECT t.n + far.n FROM t JOIN far USING (id)"), "4")
    same_everywhere(c, "t", "far")


@test
def new_node_keeps_rows_for_an_old_one(c):
    c.lead(1, 3)
    c.lead(2, NEW)
    with Session(c, OLD) as one, Session(c, NEW) as two:
        one.execute("BEGIN; UPDATE t SET n = 0 WHERE id = 1; UPDATE far SET n = 10 WHERE id = 1")
        two.start("BEGIN; UPDATE far SET n = n + 1; COMMIT")
        poll("the second one waits", lambda: local(
            c, NEW, "SELECT count(*) FROM pg_locks WHERE NOT granted") == "1")
        one.execute("COMMIT")
        equal(two.end(), "ok")
    equal(c.value(3, "SELECT n FROM far"), "11")


main()
