#!/usr/bin/env python3
"""A command that validates rows ignores a row whose deletion was already acknowledged.

The command runs on a node whose applier is paused, so its replica still contains the row. The table
is outside group 1, where waiting for the schema does not imply waiting for the table's rows.
"""
from harness import equal, main, poll, setup, test
from scenario import SECONDS, Session, local, make, release, stopped
from workers import paused

setup(nodes=3, init_options="data_groups => 2", conf=["nodedb.commit_timeout = 60000"])

WAITING = ("SELECT 1 FROM pg_stat_activity WHERE pid = $1 AND state = 'active'"
           " AND wait_event_type IN ('Extension', 'Lock')"
           " AND pid NOT IN (SELECT pid FROM nodedb.stop_events)")


def create_table_with_bad_row(c):
    make(c, "DROP TABLE IF EXISTS t", "CREATE TABLE t (id int PRIMARY KEY, a int, b int)",
         "SELECT nodedb.place_table('t', 2)", "INSERT INTO t VALUES (1, 1, 1), (2, 1, NULL)")


def outcome_while_lagging(c, session, proceed):
    """Delete the bad row on node 2, and call proceed() before node 1 has applied that."""
    with paused(c, 1, "applier"):
        c.execute(2, "DELETE FROM t WHERE id = 2")
        proceed()
        poll("the command to wait or end",
             lambda: not session.busy() or local(c, 1, WAITING, session.pid), SECONDS, 0.02)
    return session.end()


@test
def early_duplicate_check_of_a_concurrent_index(c):
    create_table_with_bad_row(c)
    with Session(c, 1, "SET nodedb.stop_at = 'index-built'") as session:
        session.start("CREATE UNIQUE INDEX CONCURRENTLY ON t (a)")
        stopped(c, 1, "index-built", session.pid)
        equal(outcome_while_lagging(c, session, lambda: release(c, 1, "index-built")), "ok")


@test
def other_validating_commands(c):
    for command in ("CREATE UNIQUE INDEX ON t (a)",
                    "ALTER TABLE t ADD EXCLUDE (a WITH =)",
                    "ALTER TABLE t ALTER b SET NOT NULL",
                    "ALTER TABLE t ADD CHECK (id < 2)",
                    "ALTER TABLE t VALIDATE CONSTRAINT small"):
        create_table_with_bad_row(c)
        make(c, "ALTER TABLE t ADD CONSTRAINT small CHECK (id < 2) NOT VALID")
        with Session(c, 1) as session:
            equal(outcome_while_lagging(c, session, lambda: session.start(command)), "ok", command)


main()
