#!/usr/bin/env python3
"""An entry that is replayed early, or together with others, has the effect that it has in order."""
from harness import equal, main, poll, setup, test
from scenario import local, make, release, stopped

setup(nodes=3)
FIVE_MEGABYTES = "SELECT repeat('x', 1000) FROM generate_series(1, 5000)"


def overtake(c, command, change):
    """Let a change reach node 1's applier before that node has committed its own command."""
    with c.connect(1) as session, c.connect(1, consistency="local") as observer:
        session.execute("SET nodedb.stop_at = 'in-turn'")
        session.send(command)
        stopped(c, 1, "in-turn")
        try:
            c.execute(2, change)
            poll("the applier's wait", lambda: observer.execute(
                "SELECT 1 FROM pg_stat_activity WHERE backend_type = 'nodedb applier'"
                " AND state = 'active' AND wait_event IS NOT NULL"))
        finally:
            release(c, 1, "in-turn")
        session.result()


@test
def changes_reach_the_table_that_has_taken_over_a_name(c):
    make(c, "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE new (LIKE t INCLUDING ALL)",
         "INSERT INTO t VALUES (1), (2); INSERT INTO new TABLE t")
    overtake(c, "ALTER TABLE t RENAME TO old; ALTER TABLE new RENAME TO t",
             "DELETE FROM t WHERE id = 1; UPDATE t SET id = 3; INSERT INTO t VALUES (4)")
    equal(c.execute(1, "TABLE t ORDER BY 1"), [("3",), ("4",)])
    equal(c.execute(1, "TABLE old ORDER BY 1"), [("1",), ("2",)])


@test
def a_value_names_the_table_that_has_taken_over_a_name(c):
    make(c, "CREATE TABLE named (); CREATE TABLE names (name regclass)")
    overtake(c, "ALTER TABLE named RENAME TO former; CREATE TABLE named ()",
             "INSERT INTO names VALUES ('named')")
    equal(c.value(1, "TABLE names"), "named")


@test
def a_large_transaction_notifies_a_late_listener(c):
    make(c, "CREATE TABLE imported (v text)")
    with c.connect(1) as writer, c.connect(2) as listener:
        writer.execute("BEGIN; NOTIFY work; INSERT INTO imported " + FIVE_MEGABYTES)
        poll("the early replay", lambda: local(c, 2, "SELECT pg_relation_size('imported')") != "0")
        listener.execute("LISTEN work")
        writer.execute("COMMIT")
        poll("the notification", lambda: listener.execute("SELECT 1") and listener.notifications())


@test
def a_concurrent_refresh_after_a_plain_one_is_hidden_from_older_snapshots(c):
    make(c, "CREATE TABLE base AS SELECT 1 AS id, 1 AS v; CREATE MATERIALIZED VIEW m AS TABLE base",
         "CREATE UNIQUE INDEX ON m (id)")
    with c.connect(2) as reader:
        reader.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE base")
        make(c, "REFRESH MATERIALIZED VIEW m; UPDATE base SET v = 2;"
             "REFRESH MATERIALIZED VIEW CONCURRENTLY m")
        equal(reader.execute("TABLE m"), [("1", "1")])


@test
def changes_do_not_count_toward_temp_file_limit(c):
    make(c, "CREATE TABLE large (v text)")
    c.execute(1, "SET temp_file_limit = '1MB'; SET nodedb.writeset_memory = '1MB';"
              "INSERT INTO large " + FIVE_MEGABYTES)
    equal(c.value(2, "SELECT count(*) FROM large"), "5000")


main()
