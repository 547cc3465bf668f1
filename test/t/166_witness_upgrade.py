#!/usr/bin/env python3
"""A cluster refuses a witness until all its nodes are upgraded from version 0.5."""
import os

os.environ["NODEDB_RELEASED"] = "0.5"

from harness import equal, fails, long_program, main, needs, poll, setup, test  # noqa: E402
from postgres import BIN  # noqa: E402
import released  # noqa: E402

long_program()
setup(nodes=2, programs=released.for_this_test(), conf=[released.PRELOAD])

WITNESS = 3


def upgrade(c, node):
    c.stop(node)
    c.servers[node].programs = BIN
    c.start(node)
    poll("node %d to serve" % node, lambda: c.value(node, "SELECT count(*) FROM t"))


def join_is_refused(c, sqlstate):
    error = fails(sqlstate, lambda: c.join(WITNESS, witness=True))
    assert "too old for a witness" in str(error), error
    assert not c.servers[WITNESS].is_witness()
    return error


@test
def old_leader_adds_a_data_node_that_never_starts(c):
    c.execute(1, "CREATE TABLE t (id int PRIMARY KEY)")
    c.programs = BIN
    equal(c.new_server(), WITNESS)
    assert "remove_node(3)" in str(join_is_refused(c, "0A000"))
    c.execute(1, "INSERT INTO t VALUES (1)")
    c.execute(1, "SELECT nodedb.remove_node(3)")
    poll("the removal", lambda: c.value(1, "SELECT count(*) FROM nodedb.nodes") == "2")


@needs(old_leader_adds_a_data_node_that_never_starts)
@test
def new_leader_refuses(c):
    upgrade(c, 1)
    c.lead(0, 1)
    join_is_refused(c, "28000")
    equal(c.value(1, "SELECT count(*) FROM nodedb.nodes"), "2")


@needs(new_leader_refuses)
@test
def witness_joins_before_the_extension_is_updated(c):
    upgrade(c, 2)
    poll("the join", lambda: c.join(WITNESS, witness=True) is None)
    c.wait_ready()
    c.execute(1, "CREATE INDEX CONCURRENTLY ON t (id)")
    c.execute(1, "ALTER EXTENSION nodedb UPDATE")
    equal(c.value(2, "SELECT name FROM nodedb.nodes WHERE witness"), "node3")


main()
