#!/usr/bin/env python3
"""What a session sees when a node that serves its remote rows fails, or has no branch left.

Nodes 1 to 3 hold groups 2 and 3, and the sessions run on node 4, which holds neither.
"""
import contextlib
import threading

from harness import Error, equal, fails, long_test, main, poll, setup
import replicas
from lock_sessions import Sessions
from scenario import SECONDS, Session, make, release, same_schema, stop_applier, stopped
from workers import paused

BRANCHES_MAX = 3
setup(nodes=4, factor=3, init_options="data_groups => 3",
      conf=["nodedb.max_branches = %d" % BRANCHES_MAX, "nodedb.commit_timeout = 20000",
            "nodedb.lease_clock = trusted"])

HERE = 4
GROUPS = (2, 3)
ROWS = 500
TOTAL = "SELECT (SELECT sum(n) FROM a) + (SELECT sum(n) FROM b)"
TRANSFER = "UPDATE a SET n = n + 1 WHERE id = 1; UPDATE b SET n = n - 1 WHERE id = 1"


def prepare(c):
    """Create the tables, and let node 1 lead both groups, so that it serves the branches."""
    if c.value(1, "SELECT to_regclass('a')") is None:
        for table, group in zip("ab", GROUPS):
            replicas.place(c, group, [1, 2, 3])
            make(c, "CREATE TABLE %s (id int PRIMARY KEY, n int)" % table,
                 "INSERT INTO %s SELECT g, 0 FROM generate_series(1, %d) g" % (table, ROWS),
                 "SELECT nodedb.place_table('%s', %d)" % (table, group))
    c.execute(2, "UPDATE a SET n = 0 WHERE n <> 0; UPDATE b SET n = 0 WHERE n <> 0")
    replicas.wait_settled(c)
    for group in GROUPS:
        c.lead(group, 1)
        poll("the leader", lambda: c.leader(group, of=HERE) == 1)


@contextlib.contextmanager
def without_node(c, node, how="kill"):
    getattr(c, how)(node)
    try:
        yield
    finally:
        (c.start if how == "kill" else c.resume)(node)
        c.wait_ready()


def has_branch_on(c, node, session):
    return c.value(node, "SELECT count(*) FROM pg_stat_activity WHERE application_name = $1",
                   "node %d, pid %s" % (HERE, session.pid), consistency="local") == "1"


def lose_branches_between_statements(c, how):
    prepare(c)
    with Sessions(c) as s:
        committed = s.on(HERE, "BEGIN; " + TOTAL)
        repeatable = s.on(HERE, "BEGIN ISOLATION LEVEL REPEATABLE READ; " + TOTAL)
        writer = s.on(HERE, "BEGIN; UPDATE a SET n = 7 WHERE id = 2")
        equal([has_branch_on(c, 1, session) for session in s.opened], [True] * 3)
        c.execute(2, TRANSFER)
        with without_node(c, 1, how):
            equal(committed.run(TOTAL), [("0",)])
            equal(committed.run("SELECT n FROM a WHERE id = 1"), [("1",)])
            equal(repeatable.run("SELECT a.n, b.n FROM a JOIN b USING (id) WHERE id = 1"),
                  [("0", "0")])
            equal(writer.run("UPDATE a SET n = n + 1 WHERE id = 2 RETURNING n"), [("8",)])
            writer.run("ROLLBACK")
            committed.run(TRANSFER + "; COMMIT")
    equal(c.execute(1, "SELECT id, n FROM a WHERE n <> 0"), [("1", "2")])


@long_test
def only_an_expensive_query_uses_a_node_for_each_group(c):
    prepare(c)
    query = "SELECT sum(n) FROM (TABLE a UNION ALL TABLE b) both_tables"
    for level in "READ COMMITTED", "REPEATABLE READ":
        for setup_cost, node_count in ("DEFAULT", 1), ("1", 2):
            with Sessions(c) as s:
                session = s.on(HERE, "BEGIN ISOLATION LEVEL %s; SET parallel_setup_cost = %s"
                               % (level, setup_cost))
                equal(session.run(query), [("0",)])
                equal(sum(has_branch_on(c, node, session) for node in (1, 2, 3)), node_count,
                      "nodes in %s with a cost of %s" % (level, setup_cost))


@long_test
def a_branchs_node_is_killed_between_statements(c):
    lose_branches_between_statements(c, "kill")


@long_test
def a_branchs_node_goes_silent_between_statements(c):
    lose_branches_between_statements(c, "pause")


@long_test
def a_branchs_node_is_killed_during_statements(c):
    """Each statement waits for a node-local advisory lock when it has read half of the rows."""
    prepare(c)
    midway = "(id <> %d OR pg_advisory_xact_lock_shared(1) IS NOT NULL)" % (ROWS // 2)
    local_locks = "SET nodedb.advisory_locks = local; "
    with Sessions(c) as s:
        gate = s.on(HERE, local_locks + "SELECT pg_advisory_lock(1)")
        reader, writer = (s.on(HERE, local_locks + "RESET nodedb.statement_retries")
                          for _ in range(2))
        in_block = s.on(HERE, local_locks + "BEGIN")
        reader.connection.send("SELECT count(*) FROM b WHERE " + midway)
        writer.connection.send("UPDATE a SET n = n + 1 WHERE " + midway)
        in_block.connection.send("UPDATE b SET n = n + 1 WHERE " + midway)
        poll("the statements to wait", lambda: gate.run(
            "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted")
            == [("3",)])
        with without_node(c, 1):
            gate.run("SELECT pg_advisory_unlock(1)")
            equal(in_block.outcome(), "40001")
            equal(writer.outcome(), "ok")
            equal(reader.result(), [(str(ROWS),)])
    equal(c.execute(1, "SELECT min(a.n), max(a.n), max(b.n) FROM a JOIN b USING (id)"),
          [("1", "1", "0")])


@long_test
def locks_outlive_their_leader(c):
    """The branches are on node 1, and the lock service fails on node 2."""
    prepare(c)
    add = "UPDATE a SET n = n + 1 WHERE id = 1 RETURNING n"
    with Sessions(c) as s:
        holder = s.on(HERE, "BEGIN; " + add)
        remote, on_replica = s.on(HERE, "BEGIN; SELECT FROM a"), s.on(3)
        c.lead(2, 2)
        remote.wait_for(holder, add + "; COMMIT")
        on_replica.wait_for(holder, add)
        with without_node(c, 2):
            holder.run("UPDATE a SET n = n + 1 WHERE id = 2")
            fails("55P03", s.on(3).run, "SELECT FROM a WHERE id = 1 FOR UPDATE NOWAIT")
            equal([remote.connection.waiting(), on_replica.connection.waiting()], [True, True])
            holder.run("COMMIT")
            equal([remote.outcome(), on_replica.outcome()], ["ok", "ok"])
    equal(c.execute(2, "SELECT n FROM a WHERE id <= 2 ORDER BY id"), [("3",), ("1",)])


@long_test
def leased_reads_are_current_and_local_ones_do_not_wait(c):
    prepare(c)
    read = "SELECT n FROM a WHERE id = 1"
    with c.connect(HERE, consistency="leased") as leased:
        for n in range(1, 21):
            c.execute(1 + n % 4, TRANSFER if n % 2 else "UPDATE a SET n = n + 1 WHERE id = 1")
            equal(leased.value(read), str(n))
        with c.connect(HERE, consistency="local") as local:
            c.wait_caught_up()
            # Any replica can serve the read, for example if the leader has no free branch.
            with paused(c, 1, "applier"), paused(c, 2, "applier"), paused(c, 3, "applier"):
                c.execute(HERE, "UPDATE a SET n = 21 WHERE id = 1")
                equal(local.value(read), "20")
                leased.send(read)
            equal(leased.result(), [("21",)])
            c.wait_caught_up()
            equal(local.value(read), "21")
        # The old leader's lease must not serve a read after a new leader's commit.
        with without_node(c, 1, "pause"):
            poll("a commit", lambda: c.execute(2, "UPDATE a SET n = 22 WHERE id = 1 RETURNING n"))
        equal(leased.value(read), "22")


@long_test
def local_reads_need_no_majority(c):
    """Nodes 2 and 3 are half of the cluster, so node 1 cannot confirm anything."""
    prepare(c)
    with c.connect(HERE, consistency="local") as local, c.connect(HERE) as strong:
        strong.execute("SET nodedb.commit_timeout = 1000")
        c.stop(2)
        with without_node(c, 3):
            try:
                fails("57P03", strong.execute, "SELECT count(*) FROM a")
                equal(local.value("SELECT count(*) FROM a"), str(ROWS))
            finally:
                c.start(2)


@long_test
def many_more_transactions_than_branches_all_finish(c):
    """Transactions wait for each other's row locks while others wait for a branch."""
    prepare(c)
    outcomes = []

    def work(number):
        steps = ["SELECT n FROM b WHERE id = 1"]
        if number % 3:
            steps = ["BEGIN", "UPDATE a SET n = n + 1 WHERE id = %d" % (1 + number % 2),
                     "UPDATE b SET n = n - 1 WHERE id = %d" % number, "COMMIT"]
        with c.connect(HERE) as session:
            try:
                for step in steps * 4:
                    session.execute(step)
                outcomes.append("ok")
            except Error as error:
                outcomes.append(str(error))

    threads = [threading.Thread(target=work, args=(i,)) for i in range(1, 8 * BRANCHES_MAX + 1)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    equal(set(outcomes), {"ok"})
    equal(c.execute(1, "SELECT sum(n), (%s) FROM a" % TOTAL), [(str(4 * 16), "0")])


@long_test
def idle_transactions_exhaust_the_branches_with_a_clear_error(c):
    prepare(c)
    with Sessions(c) as s:
        holders = [s.on(HERE, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM a")
                   for _ in range(3 * BRANCHES_MAX)]
        late = [s.on(HERE, "SET nodedb.commit_timeout = '1s'") for _ in range(4 * BRANCHES_MAX)]
        for session in late:
            session.connection.send("SELECT FROM a")
        equal({session.outcome() for session in late}, {"53300"})
        holders[0].run("COMMIT")
        for session in late:
            session.run("RESET nodedb.commit_timeout")
            session.connection.send("SELECT FROM a")
        equal({session.outcome() for session in late}, {"ok"})


@long_test
def schema_changes_check_the_rows_of_a_group_that_is_being_copied(c):
    """Node 4 runs the commands while it loads the second of three tables."""
    prepare(c)
    tables = ("a", "a_loading", "a_waiting")
    for table in tables[1:]:
        make(c, "CREATE TABLE %s AS TABLE a" % table, "SELECT nodedb.place_table('%s', 2)" % table)

    def is_loading_the_second():
        stopped(c, HERE, "move-loaded")
        return c.execute(HERE, "SELECT FROM pg_locks WHERE relation = 'a_loading'::regclass"
                         " AND mode = 'RowExclusiveLock'") or release(c, HERE, "move-loaded") < 0

    stop_applier(c, HERE, "move-loaded")
    with Session(c, 2) as mover, Session(c, HERE) as session:
        mover.start("SELECT nodedb.move_replica(2, nodedb.node_id('node3'),"
                    " nodedb.node_id('node4'))")
        try:
            poll("the second table", is_loading_the_second, SECONDS)
            for table in tables[::2]:
                c.execute(2, "UPDATE %s SET n = 999 WHERE id = 9" % table)
                for sql, outcome in (("ALTER TABLE %s ADD CHECK (n < 999)", "23514"),
                                     ("ALTER TABLE %s ADD FOREIGN KEY (n) REFERENCES b", "23503"),
                                     ("CREATE INDEX ON %s (n)", "ok"),
                                     ("ALTER TABLE %s ALTER n TYPE bigint", "ok")):
                    equal(session.start(sql % table).end(), outcome, sql % table)
                    c.execute(2, "UPDATE %s SET n = n + 1 WHERE id = 1" % table)
        finally:
            stop_applier(c, HERE, "")
            poll("the move", lambda: release(c, HERE, "move-loaded") >= 0 and not mover.busy(),
                 SECONDS)
        equal(mover.end(), "ok")
        session.execute("SET enable_seqscan = off")
        for table in tables[::2]:
            equal(session.execute("SELECT id, n FROM %s WHERE n > 0 ORDER BY n" % table),
                  [("1", "4"), ("9", "999")])
    same_schema(c)
    for table in tables:
        equal(len({c.digest(node, table) for node in (1, 2, HERE)}), 1, table)
    replicas.place(c, 2, [1, 2, 3])


@long_test
def a_load_of_many_groups_uses_several_nodes(c):
    """Each branch keeps a dead copy of its rows, which one node should not get for all groups."""
    prepare(c)
    c.execute(1, "SELECT nodedb.add_data_groups(1)")
    replicas.wait_settled(c)
    replicas.place(c, 4, [1, 2, 3])
    make(c, "CREATE TABLE loaded (id int)",
         "SELECT nodedb.create_distributed_table('loaded', 'id', 3)")
    with Sessions(c) as s:
        session = s.on(HERE, "BEGIN; INSERT INTO loaded SELECT generate_series(1, 100)")
        equal(sum(has_branch_on(c, node, session) for node in (1, 2, 3)), 2)


main()
