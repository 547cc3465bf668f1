#!/usr/bin/env python3
"""A statement that changes or locks rows asks for all its remote shards in one request.

The statements also run on a temporary table with the same rows, and must give the same results.
"""
from harness import equal, fixture, main, poll, setup, test
import replicas
from scenario import Session, local, metric, wait_until_blocked

setup(nodes=4, factor=3, init_options="data_groups => 3",
      conf=["nodedb.commit_timeout = 60000", "autovacuum = off"])

HERE = 4
SHARDS = 12
ROWS = 480  # more in each shard than its first batch holds
COLUMNS = "(id int PRIMARY KEY, owner int, rank int, n int)"
FILL = """INSERT INTO job SELECT i, i %% 120, i * 7 %% %d, 0 FROM generate_series(1, %d) i;
    CREATE INDEX ON job (owner); CREATE INDEX ON job (rank); ANALYZE job""" % (ROWS, ROWS)
BRANCH = "FROM pg_stat_activity WHERE application_name LIKE 'node %, pid ' || $1"
PLANS = ("SET LOCAL enable_indexscan = off", "SET LOCAL enable_seqscan = off")
WITHOUT_ROWS = (
    "DELETE FROM job WHERE owner = -1",
    "UPDATE job SET n = 1 WHERE owner = -pg_backend_pid()",
    "SELECT FROM job WHERE owner = -1 FOR KEY SHARE",
    "SELECT FROM job WHERE rank < 0 ORDER BY rank LIMIT 1 FOR UPDATE SKIP LOCKED")
WITH_ROWS = (
    "UPDATE job SET n = n + 1, owner = 7 WHERE owner IN (7, 8) RETURNING *",
    "UPDATE job SET id = id + 1000 WHERE owner = 9 RETURNING *",
    "DELETE FROM job WHERE owner = (SELECT min(owner) + 3 FROM job) RETURNING *",
    "UPDATE job SET n = 5 WHERE n + rank = (SELECT max(rank) FROM job) RETURNING *",
    "SELECT array(SELECT id FROM job ORDER BY rank DESC LIMIT 100 FOR UPDATE)",
    "SELECT i, array(SELECT id FROM job WHERE owner = i ORDER BY rank FOR UPDATE)"
    " FROM generate_series(5, 12) i",
    "DELETE FROM job WHERE id = (SELECT id FROM job ORDER BY rank LIMIT 1 FOR UPDATE SKIP LOCKED)"
    " RETURNING *",
    "WITH next AS (SELECT rank FROM job ORDER BY id LIMIT 2 FOR UPDATE SKIP LOCKED)"
    " UPDATE job SET n = 9 FROM next WHERE job.rank = next.rank RETURNING job.*",
    "UPDATE job SET n = (SELECT sum(id) FROM job j WHERE j.owner = job.rank) WHERE rank < 9"
    " RETURNING *",
    "UPDATE job SET n = n + 1 WHERE n * 0 = 0 RETURNING *",  # more rows than estimated
    "SELECT * FROM job")


@fixture
def tables(c):
    for group in (2, 3):
        replicas.place(c, group, (1, 2, 3))
        c.lead(group, 1)
    c.execute(HERE, "CREATE TABLE job " + COLUMNS)
    c.execute(HERE, f"SELECT nodedb.create_distributed_table('job', 'id', {SHARDS})")
    c.execute(HERE, FILL)


def count_requests(c, session, sql):
    before = metric(c, HERE, "nodedb_remote_requests_total")
    session.execute(sql)
    return metric(c, HERE, "nodedb_remote_requests_total") - before


@test
def one_request_serves_all_shards(c):
    for plan in PLANS:
        with c.connect(HERE) as session:
            session.execute("BEGIN;" + plan)
            for sql in WITHOUT_ROWS:
                session.execute(sql)  # the planner may ask for statistics
                equal(count_requests(c, session, sql), 1, sql)


@test
def one_request_serves_each_outer_row(c):
    with c.connect(HERE) as session:
        session.execute("BEGIN; SET LOCAL enable_hashjoin = off; SET LOCAL enable_mergejoin = off;"
                        "SET LOCAL enable_seqscan = off; SET LOCAL enable_material = off")
        sql = ("SELECT FROM generate_series(-5, -1) i"
               " WHERE EXISTS (SELECT FROM job WHERE rank = i FOR SHARE)")
        session.execute(sql)
        equal(count_requests(c, session, sql), 5)


@test
def a_limit_spares_the_later_shards(c):
    with c.connect(HERE) as session:
        before = metric(c, HERE, "nodedb_remote_rows_total")
        session.execute("SELECT FROM job LIMIT 1 FOR UPDATE")
        received = metric(c, HERE, "nodedb_remote_rows_total") - before
        equal(received < ROWS / 4, True, f"{received} rows")


@test
def the_results_are_those_of_a_plain_table(c):
    for plan in PLANS:
        for level in ("READ COMMITTED", "REPEATABLE READ"):
            with c.connect(HERE) as session, c.connect(HERE) as plain:
                plain.execute(f"CREATE TEMP TABLE job {COLUMNS}; {FILL}")
                session.execute(f"BEGIN ISOLATION LEVEL {level}; {plan}")
                for sql in WITH_ROWS:
                    equal(sorted(session.execute(sql)), sorted(plain.execute(sql)), sql)


def update_behind_a_lock(c, owner, meanwhile):
    """The update has read the rows of all shards when it waits for the first. Returns their n."""
    with Session(c, 2) as holder, Session(c, HERE) as waiter:
        holder.execute(f"BEGIN; SELECT FROM job WHERE owner = {owner} FOR UPDATE")
        waiter.start(f"BEGIN; UPDATE job SET n = n + 1 WHERE owner = {owner}")
        wait_until_blocked(c, waiter, holder)
        meanwhile(holder, waiter)
        holder.execute("COMMIT")
        equal(waiter.end(), "ok")
        waiter.execute("COMMIT")
    rows = c.execute(1, f"SELECT n FROM job WHERE id % 120 = {owner} ORDER BY id")
    return [int(n) for n, in rows]


@test
def rows_that_change_before_their_turn_are_checked_again(c):
    def change(holder, waiter):
        holder.execute("UPDATE job SET n = 10 WHERE id = 1; DELETE FROM job WHERE id = 121;"
                       "UPDATE job SET owner = 0 WHERE id = 241")
    equal(update_behind_a_lock(c, 1, change), [11, 0, 1])


@test
def the_statement_survives_the_loss_of_its_branch(c):
    def end_branch(holder, waiter):
        ended = [local(c, node, "SELECT count(pg_terminate_backend(pid)) " + BRANCH, waiter.pid)
                 for node in (1, 2, 3)]
        equal(sorted(ended), ["0", "0", "1"])
        poll("the branch to end", lambda: all(
            local(c, node, "SELECT count(*) " + BRANCH, waiter.pid) == "0" for node in (1, 2, 3)))
    equal(update_behind_a_lock(c, 2, end_branch), [1, 1, 1, 1])


main()
