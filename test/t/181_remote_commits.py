#!/usr/bin/env python3
"""A node commits transactions whose data groups are stored on other nodes.

Most tests use a replication factor of 1, so that no two of the groups 2 to 4 share a node.
The last two change it to 3, and kill processes at each step of a commit to a remote group.
"""
import os
import signal
import time

from harness import equal, fails, fixture, long_test, main, poll, setup, test
import replicas
from scenario import (SKIP_LOCKS, Session, at_event, local, make, metric, overtake, release,
                      wait_until_blocked)

COMMIT_TIMEOUT_SECONDS = 30
setup(nodes=4, factor=1, init_options="data_groups => 4",
      conf=["nodedb.commit_timeout = %d" % (COMMIT_TIMEOUT_SECONDS * 1000)])

HERE = 1
BYSTANDER = 4
HOLDER = {2: 2, 3: 3, 4: HERE}


def add(group, key, amount=1):
    return "UPDATE t%d SET n = n + %d WHERE id = %d" % (group, amount, key)


def read(group, key):
    return "SELECT n FROM t%d WHERE id = %d" % (group, key)


def stored(c, group, key):
    return int(c.value(HOLDER[group], read(group, key)))


def await_event(session, event):
    poll(event, lambda: at_event(session.cluster, HERE, event, session.pid) or not session.busy())
    equal(session.busy(), True, "%s: %s" % (event, getattr(session, "error", "no error")))


@fixture
def tables(c):
    for group, node in HOLDER.items():
        replicas.place(c, group, [node])
        make(c, "CREATE TABLE t%d (id int PRIMARY KEY, n int, filler text)" % group,
             "SELECT nodedb.place_table('t%d', %d)" % (group, group))
        c.execute(node, "INSERT INTO t%d SELECT i, 0 FROM generate_series(1, 20) i" % group)


@test
def remote_commit_leaves_no_ledger_row(c):
    ledger = "SELECT count(*) FROM nodedb.ledger WHERE group_id = 2"
    before = int(local(c, HERE, ledger))
    c.execute(HERE, add(2, 1))
    equal(stored(c, 2, 1), 1)
    equal(int(local(c, HERE, ledger)) <= before, True, "no new ledger row")


@test
def session_reads_its_own_commits_at_every_level(c):
    for key, level in enumerate(("local", "session", "strong"), 2):
        with c.connect(HERE, consistency=level) as session:
            for step, groups in enumerate(((2,), (2, 3), (2, 4), (2, 3, 4)), 1):
                session.execute("; ".join(add(group, key) for group in groups))
                equal(session.value(read(2, key)), str(step), level)
            equal([session.value(read(group, key)) for group in (3, 4)], ["2", "2"], level)


@long_test
def token_covers_remote_parts(c):
    with c.connect(HERE) as session:
        before = {g: int(c.value(HOLDER[g], "SELECT nodedb.applied_index($1)", g)) for g in (2, 3)}
        session.execute(add(2, 5) + ";" + add(3, 5))
        token = session.value("SELECT nodedb.session_token()")
    indexes = dict(map(int, part.split(":")) for part in token.split("/")[1].split(","))
    for group in (2, 3):
        equal(indexes[group] >= before[group] + 2, True, "%s has the MARKER and OUTCOME" % token)


@test
def notification_reaches_a_node_without_the_group(c):
    with c.connect(BYSTANDER) as listener:
        listener.execute("LISTEN changes")
        c.execute(HERE, add(2, 6) + "; NOTIFY changes, 'six'")

        def receive():
            listener.execute("SELECT")
            return listener.notifications()

        equal(poll("the notification", receive), [("changes", "six")])


@test
def conflict_names_the_table_and_aborts_every_part(c):
    for key, others in ((7, ()), (8, (3,)), (9, (4,))):
        with Session(c, HERE, SKIP_LOCKS, "SET nodedb.stop_at = 'before-propose'") as loser:
            loser.start("BEGIN; %s; COMMIT" % ";".join(add(g, key) for g in (2, *others)))
            await_event(loser, "before-propose")
            overtake(c, HOLDER[2], add(2, key, 10))
            release(c, HERE, "before-propose")
            equal(loser.end(), "40001")
            equal(loser.error.table, "t2", loser.error.detail)
        equal([stored(c, g, key) for g in (2, 3, 4)], [10, 0, 0])


@test
def single_statement_is_retried(c):
    retried = metric(c, HERE, "nodedb_statements_retried_total")
    with Session(c, HERE, SKIP_LOCKS, "SET nodedb.stop_at = 'before-propose'",
                 "SET nodedb.read_consistency = local") as session:
        session.start(add(2, 10))
        await_event(session, "before-propose")
        overtake(c, HOLDER[2], add(2, 10, 10))

        def finish():
            release(c, HERE, "before-propose")
            return not session.busy()

        poll("the second attempt", finish)
        equal(session.end(), "ok")
    equal(stored(c, 2, 10), 11)
    equal(metric(c, HERE, "nodedb_statements_retried_total"), retried + 1)


@long_test
def single_statement_is_retried_after_losing_its_branch(c):
    """A new branch can continue the statement, unless that has used a row's address."""
    retried = metric(c, HERE, "nodedb_statements_retried_total")
    for retries, condition in enumerate(("", " AND ctid IS NOT NULL")):
        with Session(c, HERE) as session, Session(c, HOLDER[2]) as blocker:
            blocker.execute("BEGIN;" + add(2, 18, 10))
            session.start("UPDATE t2 SET n = n + 1 WHERE id IN (17, 18)" + condition)
            wait_until_blocked(c, session, blocker)
            assert c.execute(HOLDER[2], "SELECT pg_terminate_backend(pid, 30000)"
                             " FROM pg_stat_activity"
                             " WHERE backend_type = 'nodedb branch' AND xact_start IS NOT NULL")
            blocker.execute("COMMIT")
            equal(session.end(), "ok")
        equal(metric(c, HERE, "nodedb_statements_retried_total"), retried + retries)
    equal([stored(c, 2, 17), stored(c, 2, 18)], [2, 22])


@test
def status_is_known_on_a_node_without_the_group(c):
    for ending, status in (("COMMIT", "committed"), ("ROLLBACK", "aborted")):
        with c.connect(HERE) as session:
            session.execute("BEGIN;" + add(3, 11))
            transaction = session.value("SELECT nodedb.transaction_id()")
            session.execute(ending)
        equal(c.value(BYSTANDER, "SELECT nodedb.transaction_status($1)", transaction), status)


@long_test
def large_transactions_commit(c):
    load = ("INSERT INTO t%d SELECT i, 0, repeat(md5(i::text), 2000)"
            " FROM generate_series(%d, %d + 49) i")
    c.execute(HERE, load % (2, 100, 100))
    c.execute(HERE, load % (2, 200, 200) + ";" + load % (3, 200, 200))
    size = "SELECT count(*), sum(length(filler)) FROM t%d WHERE id >= 100"
    equal(list(c.execute(HOLDER[2], size % 2)[0]), ["100", "6400000"])
    equal(list(c.execute(HOLDER[3], size % 3)[0]), ["50", "3200000"])


@long_test
def schema_change_has_a_part_in_every_remote_group(c):
    for column in ("a", "b"):
        c.execute(HOLDER[2], add(2, 12))
        c.execute(BYSTANDER, "ALTER TABLE t2 ADD COLUMN %s int" % column)
    c.execute(BYSTANDER, "BEGIN; LOCK TABLE t2; %s; COMMIT" % add(3, 12))
    equal(list(c.execute(HOLDER[2], "SELECT n, a, b FROM t2 WHERE id = 12")[0]), ["2", None, None])
    equal(stored(c, 3, 12), 1)


@test
def lost_group_fails_only_its_own_transactions(c):
    with c.connect(HERE) as session:
        session.execute("BEGIN;" + add(2, 13) + ";" + add(3, 13))
        c.stop(HOLDER[3])
        began = time.monotonic()
        error = fails("57P03", c.execute, HERE, "CREATE TABLE refused (id int)")
        equal("data group 3" in str(error), True, str(error))
        error = fails("57P03", session.execute, "COMMIT")
        equal("data group 3" in str(error), True, str(error))
        equal(time.monotonic() - began < COMMIT_TIMEOUT_SECONDS, True, "no wait for the timeout")
        session.execute(add(2, 13) + ";" + add(4, 13))
    c.start(HOLDER[3])
    c.wait_ready()
    equal([poll("group %d" % g, lambda: c.value(HERE, read(g, 13))) for g in (2, 3, 4)],
          ["1", "0", "1"])


def use_three_replicas(c):
    replicas.set_factor(c, 3)
    for group in (2, 3):
        replicas.place(c, group, [2, 3, 4])


STEPS = ("branches-released", "before-propose", "proposed", "granted", "in-turn")


@long_test
def commit_survives_the_leader_at_each_step(c):
    use_three_replicas(c)
    for key, groups in ((14, (2,)), (15, (2, 3))):
        for done, step in enumerate(STEPS, 1):
            victim = poll("a leader", lambda: c.leader(2, of=2))
            with Session(c, HERE, "SET nodedb.stop_at = '%s'" % step) as session:
                session.start("BEGIN; %s; COMMIT" % ";".join(add(g, key) for g in groups))
                await_event(session, step)
                c.kill(victim)
                release(c, HERE, step)
                equal(session.end(), "ok", step)
            equal([c.value(HERE, read(g, key)) for g in groups], [str(done)] * len(groups), step)
            c.start(victim)
            c.wait_ready()
            replicas.wait_settled(c)


@long_test
def coordinator_ends_at_each_step(c):
    use_three_replicas(c)
    for step in STEPS:
        before = stored(c, 2, 16)
        with Session(c, HERE, "SET nodedb.stop_at = '%s'" % step) as session:
            session.execute("BEGIN;" + add(2, 16) + ";" + add(3, 16))
            transaction = session.value("SELECT nodedb.transaction_id()")
            session.start("COMMIT")
            await_event(session, step)
            os.kill(session.pid, signal.SIGTERM)
            equal(session.end() == "ok", False, step)
        status = c.value(BYSTANDER, "SELECT nodedb.transaction_status($1)", transaction)
        if step != "proposed":
            equal(status, "committed" if step in ("granted", "in-turn") else "aborted", step)
        after = before + (status == "committed")
        equal([stored(c, 2, 16), stored(c, 3, 16)], [after, after], step)


main()
