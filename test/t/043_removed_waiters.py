#!/usr/bin/env python3
"""Statements that wait for other nodes end with an error when their own node is removed."""
import contextlib

from harness import equal, main, poll, setup, test
from scenario import SECONDS, Session, local, make

setup(nodes=3, init_options="data_groups => 2", conf=["nodedb.shard_online_size = 0"])

REMOVED = 3
TABLES = ("indexed", "sharded", "queued", "locked", "updated")
WAITERS = (
    "CREATE INDEX CONCURRENTLY by_v ON indexed (v)",
    "CREATE INDEX CONCURRENTLY by_v ON indexed (v)",
    "ALTER TABLE indexed ADD w int",
    "SELECT nodedb.create_distributed_table('sharded', 'id', 2)",
    "SELECT nodedb.create_distributed_table('queued', 'id', 2)",
    "BEGIN; LOCK TABLE locked",
    "UPDATE updated SET v = 2",
    "SELECT pg_advisory_lock(1)",
)


def is_waiting(c, session):
    return local(c, REMOVED, "SELECT wait_event_type IN ('Lock', 'Extension')"
                 " AND now() > query_start + '1 s' FROM pg_stat_activity WHERE pid = $1",
                 session.pid) == "t"


@test
def no_statement_waits_forever(c):
    for table in TABLES:
        make(c, "CREATE TABLE %s (id int PRIMARY KEY, v int)" % table,
             "INSERT INTO %s VALUES (1, 0)" % table)
    with c.connect(1) as blocker, contextlib.ExitStack() as stack:
        blocker.execute("SELECT pg_advisory_lock(1); BEGIN; "
                        + "; ".join("UPDATE %s SET v = 1" % table for table in TABLES))
        sessions = []
        for sql in WAITERS:
            sessions.append(stack.enter_context(Session(c, REMOVED)).start(sql))
            poll("a wait in " + sql, lambda: is_waiting(c, sessions[-1]), SECONDS)
        c.execute(2, "SELECT nodedb.remove_node($1)", REMOVED)
        equal([(sql, session.outcome) for sql, session in zip(WAITERS, sessions)
               if session.end() not in ("55000", "57P03", "40001")], [])
    c.stop(REMOVED)
    del c.servers[REMOVED]
    for table in TABLES:
        c.execute(2, "UPDATE %s SET v = 3" % table)
    poll("the end of the abandoned work", lambda: not c.execute(
        1, "SELECT FROM nodedb.index_builds UNION ALL SELECT FROM nodedb.shard_builds"), SECONDS)
    equal([c.value(node, "SELECT to_regclass('by_v')") for node in c], [None, None])


main()
