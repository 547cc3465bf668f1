#!/usr/bin/env python3
"""Sequence values stay unique during a rolling upgrade from 0.5, and are ordered after it.

Only `make test-long` runs this.
"""
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "lib"))
os.environ["NODEDB_RELEASED"] = "0.5"
import released  # noqa: E402
from harness import Error, equal, fails, long_program, main, poll, setup, test  # noqa: E402

long_program()
setup(nodes=3, programs=released.for_this_test(),
      conf=[released.PRELOAD, "nodedb.election_timeout = 3000"])


def draw(c, upgraded):
    """Draw two values on each node. Sessions on upgraded nodes ask for ordered values."""
    return [int(c.value(i, "SET nodedb.scope = server;" * (i in upgraded) + "SELECT nextval('s')"))
            for _ in range(2) for i in c]


def create_cycle(c):
    try:
        c.execute(1, "CREATE SEQUENCE round MAXVALUE 2 CYCLE")
    except Error as error:
        equal(error.sqlstate, "0A000")
        return False
    return True


@test
def values_are_unique_and_then_ordered(c):
    c.execute(1, "CREATE SEQUENCE s")
    c.wait_caught_up()
    values = draw(c, ())
    for node in c:
        c.stop(node)
        c.servers[node].programs = released.BIN
        c.start(node)
        c.wait_ready()
        values += draw(c, range(1, node + 1))
        if node < 3:
            fails("0A000", c.execute, node, "CREATE SEQUENCE round CYCLE")
    poll("all nodes support CYCLE", lambda: create_cycle(c))
    c.wait_caught_up()
    equal([c.value(i, "SELECT nextval('round')") for i in c], ["1", "2", "1"])
    ordered = draw(c, list(c))
    assert ordered[0] > max(values), (values, ordered)
    equal(ordered, list(range(ordered[0], ordered[0] + 6)))
    equal(len(set(values)), len(values))


main()
