#!/usr/bin/env python3
"""Sessions and ordered sequences work in both directions between nodes of 0.6 and 0.7.

Only `make test-long` runs this.
"""
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "lib"))
os.environ["NODEDB_RELEASED"] = "0.6"
import pq  # noqa: E402
import released  # noqa: E402
from harness import equal, fails, long_program, main, poll, setup, test  # noqa: E402

long_program()
setup(nodes=3, scope="server", programs=released.for_this_test(),
      conf=[released.PRELOAD, "nodedb.election_timeout = 3000",
            "track_activity_query_size = 50000"])


def check_sessions(c, caller, node):
    """The long queries need several replies."""
    sessions = [pq.Connection(c.dsn(node), 60) for _ in range(3)]
    for session in sessions:
        session.send("SELECT pg_sleep(600) /* %s */" % ("x" * 30000))
    poll("node %d sees the sessions of node %d" % (caller, node), lambda: c.value(
        caller, "SELECT count(*) FROM nodedb.sessions WHERE wait_event = 'PgSleep'") == "3")
    for session in sessions:
        equal(c.value(caller, "SELECT nodedb.cancel_backend($1, $2)", node, session.pid), "t")
        fails("57014", session.result)
        session.close()


def check_sequence(c, holder):
    c.execute(holder, "SELECT nodedb.transfer_leadership(1, $1)", holder)
    values = [int(c.value(node, "SELECT nextval('s')")) for _ in range(3) for node in c]
    equal(values, list(range(values[0], values[0] + 9)))


@test
def calls_work_at_each_step_of_an_upgrade(c):
    c.execute(1, "CREATE SEQUENCE s")
    c.wait_caught_up()
    for upgraded in c:
        c.stop(upgraded)
        c.servers[upgraded].programs = released.BIN
        c.start(upgraded)
        c.wait_ready()
        for node in c:
            check_sessions(c, node, node % 3 + 1)
        for holder in (1, 3):
            check_sequence(c, holder)


main()
