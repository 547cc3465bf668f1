#!/usr/bin/env python3
"""Other nodes replay a large transaction, or build its index, while the origin is still running it.

Whatever the transaction does next, all nodes end with the same rows, and no session meets a lock
that it would not meet on one server. See src/pg/session/commit_chunks.c.
"""

import re

from backlog import create_local_indexes
from harness import (equal, fails, fixture, long_test, main, needs, poll, same_everywhere, setup,
                     test)
from large import applied, given_up, idle, replayed
from scenario import (
    SECONDS,
    SKIP_LOCKS,
    Session,
    local,
    make,
    release,
    same_schema,
    stop_applier,
    stopped,
    wait_until_blocked,
)

setup(
    nodes=3,
    conf=[
        "shared_buffers = 16MB",
        "autovacuum = off",  # its table locks would make NOWAIT fail, or a bulk applier yield
        "nodedb.bulk_appliers = 1",
        "nodedb.bulk_wait = 10min",
        "nodedb.commit_timeout = 5min",
        "nodedb.log_keep = 16MB",
    ],
)

ROWS = 400  # of 10 kB each, so a statement on all of them sends early chunks
FOLLOWERS = (2, 3)
TABLE = """CREATE TABLE {0} (id int PRIMARY KEY, n int, pad text);
           ALTER TABLE {0} ALTER pad SET STORAGE EXTERNAL"""
INSERT = "INSERT INTO {0} SELECT g, 0, repeat('x', 10000) FROM generate_series(1, %d) g" % ROWS
UPDATE = "UPDATE {0} SET n = n + 1, pad = repeat(md5(n::text), 320)"
UPDATE_BIG = UPDATE.format("big")


def counters(c):
    return [(applied(c, i), given_up(c, i)) for i in FOLLOWERS]


def await_counters(c, before, commits, rollbacks):
    wanted = [(a + commits, g + rollbacks) for a, g in before]
    poll("the bulk appliers' counters to be %s" % wanted, lambda: counters(c) == wanted, SECONDS)


def expect(c, before, commits, rollbacks, table="big"):
    """Each follower's bulk applier has done this since `before`, and the nodes agree."""
    idle(c)
    same_everywhere(c, table)
    await_counters(c, before, commits, rollbacks)


def has_replayed(c, node):
    return re.match(r"([1-9]\d*) of \1 MB", replayed(c, node) or "")


def await_replay(c):
    for i in FOLLOWERS:
        poll("node %d to replay the early chunks" % i, lambda i=i: has_replayed(c, i), SECONDS)


def begin_large(c, session, *statements):
    """Leave the session idle in a transaction whose first rows the followers have replayed."""
    for sql in ("BEGIN",) + (statements or (UPDATE_BIG,)):
        session.execute(sql)
    await_replay(c)


def total(c, node=2):
    return int(c.value(node, "SELECT sum(n) FROM big"))


@fixture
def tables(c):
    c.lead(0, 3)  # a node that leads all groups would soon give one away
    c.lead(1, 1)
    make(c, TABLE.format("big"), "CREATE TABLE small (id bigint PRIMARY KEY, n int)")
    c.execute(1, INSERT.format("big"))
    expect(c, [(0, 0)] * 2, 1, 0)


@test
def replay_begins_before_the_commit(c):
    """A small rollback, VACUUM and a session that waits for a row do not disturb the replay."""
    before, old = counters(c), total(c)
    with Session(c, 1) as origin, Session(c, 2) as waiter:
        begin_large(c, origin)
        origin.execute("SAVEPOINT s; UPDATE big SET n = -1 WHERE id = 1; ROLLBACK TO s")
        # It would wait for a page that the bulk applier has pinned.
        waiter.execute("SET statement_timeout = '60s'")
        waiter.execute("VACUUM (FREEZE, INDEX_CLEANUP ON) big")
        waiter.execute("RESET statement_timeout")
        waiter.start("UPDATE big SET n = n + 1 WHERE id = 1")
        wait_until_blocked(c, waiter, origin)
        equal(total(c), old)
        origin.execute("COMMIT")
        equal(waiter.end(), "ok")
    equal(total(c), old + ROWS + 1)
    expect(c, before, 1, 0)


@test
def rollback_waits_until_the_rows_are_free_everywhere(c):
    before = counters(c)
    with Session(c, 1) as origin, Session(c, 2) as other:
        begin_large(c, origin)
        origin.execute("ROLLBACK")
        equal(len(other.execute("SELECT id FROM big FOR UPDATE NOWAIT")), ROWS)
    expect(c, before, 0, 1)


def rolls_back_to_savepoint(c, first):
    before, old = counters(c), total(c)
    with Session(c, 1) as origin, Session(c, 2) as other:
        begin_large(c, origin, first, "SAVEPOINT s", UPDATE_BIG.replace("n + 1", "-1"))
        origin.execute("ROLLBACK TO s")
        equal(len(other.execute("SELECT id FROM big FOR UPDATE NOWAIT")), ROWS)
        origin.execute(UPDATE_BIG + "; COMMIT")
    equal(total(c), old + ROWS)
    expect(c, before, 1, 1)


@test
def savepoint_discards_rows_that_were_sent(c):
    rolls_back_to_savepoint(c, "SELECT 1")


@test
def savepoint_keeps_an_id_that_the_client_knows(c):
    rolls_back_to_savepoint(c, "SELECT set_config('test.id', nodedb.transaction_id(), false)")


@test
def bulk_applier_yields_and_starts_again_at_commit(c):
    """No deadlock detector would see that the bulk applier waits for the origin."""
    before = counters(c)
    with Session(c, 1) as origin, Session(c, 2, SKIP_LOCKS) as other:
        begin_large(c, origin)
        equal(other.start("SELECT id FROM big WHERE id = 1 FOR UPDATE").end(), "ok")
        origin.execute("LOCK TABLE big NOWAIT")  # node 3 still has the transaction's own rows
        await_counters(c, before, 0, 1)  # one that is still rolling back would not start again
        origin.execute("COMMIT")
    expect(c, before, 1, 1)


@test
def index_is_built_concurrently_with_the_origin(c):
    make(
        c,
        "CREATE TABLE wide (id int PRIMARY KEY, pad text) WITH (fillfactor = 10)",
        "INSERT INTO wide SELECT g, repeat('x', 900) FROM generate_series(1, 600) g",
        """CREATE FUNCTION slow(id int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
           IF current_setting('application_name') = 'slow' THEN PERFORM pg_sleep(600); END IF;
           RETURN id; END $$""",
    )
    before = counters(c)
    with Session(c, 1) as origin, Session(c, 2) as writer:
        origin.execute("SET application_name = slow")   # the other nodes do not receive it
        origin.start("CREATE INDEX slow_index ON wide (slow(id))")
        await_replay(c)
        origin.connection.cancel()
        equal(origin.end(), "57014")
        expect(c, before, 0, 1, "wide")
        equal(c.value(2, "SELECT to_regclass('slow_index')"), None)

        origin.execute("RESET application_name")
        begin_large(c, origin, "CREATE INDEX slow_index ON wide (slow(id))")
        writer.start("INSERT INTO wide VALUES (0)")
        wait_until_blocked(c, writer, origin)
        equal(c.value(2, "SELECT count(*) FROM wide"), "600")
        origin.execute("COMMIT")
        equal(writer.end(), "ok")
    expect(c, before, 1, 1, "wide")
    for i in c:
        with Session(c, i, "SET enable_seqscan = off") as reader:
            equal(reader.value("SELECT count(*) FROM wide WHERE slow(id) >= 0"), "601")


@needs(index_is_built_concurrently_with_the_origin)
@long_test
def failed_statements_leave_nothing(c):
    old = total(c)
    failing = UPDATE_BIG.replace("n + 1", "n + 1 / (%d - id)" % ROWS)
    fails("22012", c.execute, 1, failing)
    fails("23505", c.execute, 1, "CREATE UNIQUE INDEX ON wide (pad)")
    caught = "DO $$ BEGIN %s; EXCEPTION WHEN division_by_zero THEN %s; END $$"
    c.execute(1, caught % (failing, UPDATE_BIG))
    idle(c)
    equal(total(c), old + ROWS)
    same_everywhere(c, "big")
    same_schema(c)


@long_test
def savepoint_keeps_a_reservation(c):
    rolls_back_to_savepoint(c, "CREATE TABLE reserved (id int)")
    same_schema(c)


@long_test
def savepoint_ends_a_reservation_and_its_id(c):
    before = counters(c)
    with Session(c, 1) as origin:
        begin_large(c, origin)
        origin.execute("SAVEPOINT s; CREATE TABLE undone (id int); ROLLBACK TO s")
        origin.execute("COMMIT")
    expect(c, before, 1, 1)


@long_test
def rows_of_a_new_table_are_replayed_early(c):
    before = counters(c)
    with Session(c, 1) as origin:
        begin_large(c, origin, TABLE.format("fresh"), INSERT.format("fresh"))
        origin.execute("CREATE INDEX ON fresh (n); COMMIT")
    expect(c, before, 1, 0, "fresh")
    same_schema(c)


@needs(rows_of_a_new_table_are_replayed_early)
@long_test
def later_chunk_waits_for_a_commit_that_it_depends_on(c):
    before = counters(c)
    with Session(c, 1) as origin:
        begin_large(c, origin, UPDATE.format("fresh"))
        stop_applier(c, 2, "apply-read")
        c.execute(1, "UPDATE big SET n = 1000, pad = 'seen' WHERE id = 1")
        stopped(c, 2, "apply-read")
        origin.execute("UPDATE big SET n = n + 1, pad = pad || 'x'")
        origin.start("COMMIT")
        poll("node 2 to have all chunks", lambda: " of 8 MB" in replayed(c, 2), SECONDS)
        stop_applier(c, 2, "")
        release(c, 2, "apply-read")
        equal(origin.end(), "ok")
    expect(c, before, 1, 0)
    equal(c.value(2, "SELECT n || pad FROM big WHERE id = 1"), "1001seenx")


@needs(rows_of_a_new_table_are_replayed_early)
@long_test
def idle_transaction_gives_its_bulk_applier_to_a_commit(c):
    before = counters(c)
    with Session(c, 1) as origin:
        begin_large(c, origin)
        c.execute(1, UPDATE.format("fresh"))
        expect(c, before, 1, 1, "fresh")
        origin.execute("COMMIT")
    expect(c, before, 2, 1)


def await_queue(c, node, origin, log_start):
    text = "a commit of node %d is waiting for a bulk applier" % origin
    poll(text, lambda: text in c.log(node)[log_start:], SECONDS, 0.05)


@test
def a_commit_waits_for_a_free_bulk_applier(c):
    make(c, TABLE.format("holds"), TABLE.format("waits"))
    before, log_start = counters(c), len(c.log(2))
    with Session(c, 1, "SET nodedb.stop_at = 'before-propose'") as holder:
        holder.start(INSERT.format("holds"))
        stopped(c, 1, "before-propose", holder.pid)
        with Session(c, 1, "SET nodedb.bulk_wait = 900") as waiter:
            waiter.start(INSERT.format("waits"))
            await_queue(c, 2, 1, log_start)
            c.execute(2, "COMMENT ON SCHEMA public IS 'needs none of them'")
            equal(waiter.busy(), True)
            release(c, 1, "before-propose")
            equal([holder.end(), waiter.end()], ["ok", "ok"])
    expect(c, before, 2, 0, "waits")


@long_test
def commits_that_hold_each_others_bulk_appliers_finish(c):
    """Each of three transactions would get one node's bulk applier, and wait for another's."""
    make(c, *(TABLE.format("ring_%d" % i) for i in range(4)))
    before = [applied(c, i) for i in c]
    starts = {i: len(c.log(i)) for i in c}
    with Session(c, 3, "SET nodedb.stop_at = 'before-propose'") as holder, \
            Session(c, 2, "SET nodedb.stop_at = 'before-ask'") as youngest, \
            Session(c, 1) as oldest, Session(c, 3) as middle:
        holder.start(INSERT.format("ring_0"))
        stopped(c, 3, "before-propose", holder.pid)
        youngest.start(INSERT.format("ring_2"))
        stopped(c, 2, "before-ask", youngest.pid)
        oldest.start(INSERT.format("ring_1"))
        await_queue(c, 2, 1, starts[2])
        middle.start(INSERT.format("ring_3"))
        await_queue(c, 1, 3, starts[1])
        release(c, 2, "before-ask")
        release(c, 3, "before-propose")
        equal([one.end() for one in (holder, oldest, middle, youngest)], ["ok"] * 4)
    equal("node 2 gives up its bulk applier to one of node 1" in c.log(3)[starts[3]:], True)
    idle(c)
    equal([applied(c, i) - old for i, old in zip(c, before)], [3, 3, 2], "none at its turn")
    for i in range(4):
        same_everywhere(c, "ring_%d" % i)


@long_test
def idle_transaction_does_not_retain_the_log(c):
    make(c, TABLE.format("filler"))
    before, old = counters(c), total(c)
    with Session(c, 1) as origin, Session(c, 1) as filler:
        begin_large(c, origin, "SELECT nodedb.transaction_id()", UPDATE_BIG)
        for key in range(36):  # nodedb.log_keep, and four times the transaction's size
            filler.execute("INSERT INTO filler VALUES (%d, 0, repeat('x', 1000000))" % key)
        expect(c, before, 0, 1)
        origin.execute("COMMIT")
    equal(total(c), old + ROWS)
    expect(c, before, 1, 1)


@long_test
def leader_changes_between_chunks(c):
    before = counters(c)
    with Session(c, 1) as origin:
        begin_large(c, origin)
        for leader in (2, 3, 1):
            origin.start(UPDATE_BIG)
            c.lead(1, leader)
            equal(origin.end(), "ok")
        origin.execute("COMMIT")
    expect(c, before, 1, 0)


@long_test
def commit_waits_for_a_node_that_advances_through_early_chunks(c):
    """Node 2 needs longer than nodedb.bulk_wait even for one chunk."""
    make(
        c,
        TABLE.format("lagging"),
        """CREATE FUNCTION lags(id int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
           IF current_setting('test.lags', true) IS NULL THEN PERFORM
               pg_sleep(CASE id WHEN 1950 THEN 6 ELSE 0.001 END); END IF;
           RETURN id; END $$""",
    )
    create_local_indexes(c, "lagging", "(lags(id))")
    settings = ("SET test.lags = off", "SET nodedb.bulk_wait = '3s'")
    with Session(c, 1, *settings, "SET nodedb.stop_at = 'before-propose'") as origin:
        origin.execute("BEGIN")
        for first in range(0, 2000, 100):
            rows = "generate_series(%d, %d)" % (first, first + 99)
            origin.execute("INSERT INTO lagging SELECT %s, 0, repeat('x', 10000)" % rows)
        origin.start("COMMIT")
        stopped(c, 1, "before-propose", origin.pid)
        equal(bool(has_replayed(c, 2)), True, replayed(c, 2))
        release(c, 1, "before-propose")
        equal(origin.end(), "ok")
    idle(c)
    same_everywhere(c, "lagging")


@long_test
def transaction_survives_the_cancellation_of_its_id(c):
    """The leader cancels the open chunks of a node that it cannot reach."""
    c.lead(1, 2)
    old = total(c)
    with Session(c, 1) as origin:
        begin_large(c, origin)
        c.pause(1)
        try:
            idle(c, *FOLLOWERS)
        finally:
            c.resume(1)
        origin.execute("COMMIT")
    equal(total(c), old + ROWS)
    same_everywhere(c, "big")


@long_test
def several_data_groups(c):
    """Early chunks go to one group's log, so a write to a second group discards them."""
    c.execute(1, "SELECT nodedb.add_data_groups(2)")
    make(c, "SELECT nodedb.place_table('big', 2)")
    for rollbacks, last in ((0, "SELECT 1"), (1, "INSERT INTO small VALUES (-1)")):
        before = counters(c)
        with Session(c, 1) as origin:
            begin_large(c, origin, "SELECT nodedb.transaction_id()", UPDATE_BIG)
            origin.execute(last + "; COMMIT")
        expect(c, before, 1, rollbacks)
    equal(local(c, 2, "SELECT count(*) FROM small WHERE id = -1"), "1")


main()
