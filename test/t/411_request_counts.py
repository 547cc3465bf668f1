#!/usr/bin/env python3
"""Typical transactions on remote shards stay within their numbers of requests.

A count is the sum of the requests to branches and to lock leaders. It is the least of a few runs,
because the first ones earn table grants, and a slow COMMIT asks for a new base.
"""
from harness import equal, fixture, main, setup, test
import replicas

setup(nodes=4, factor=3, init_options="data_groups => 3", conf=["nodedb.commit_timeout = 60000"])

HERE = 4
TABLES = {"member": "n int", "project": "n int", "supply": "n int", "counter": "n int",
          "task": "project int, owner int, state int", "remark": "task int, author int",
          "line": "task int, state int"}
FOREIGN_KEYS = (("task", "state", "state"), ("task", "t, project", "project"),
                ("task", "t, owner", "member"), ("remark", "t, task", "task"),
                ("remark", "t, author", "member"), ("line", "t, task", "task"),
                ("line", "state", "state"))


@fixture
def tables(c):
    for group in (2, 3):
        replicas.place(c, group, (1, 2, 3))
    with c.connect(HERE) as s:
        s.execute("CREATE TABLE state (id int PRIMARY KEY); INSERT INTO state VALUES (1)")
        s.execute("SELECT nodedb.create_reference_table('state')")
        for name, columns in TABLES.items():
            how = "4" if name == "member" else "colocate_with => 'member'"
            s.execute(f"CREATE TABLE {name} (t int, id int, {columns}, PRIMARY KEY (t, id))")
            s.execute(f"SELECT nodedb.create_distributed_table('{name}', 't', {how})")
        s.execute(";".join("ALTER TABLE %s ADD FOREIGN KEY (%s) REFERENCES %s" % key
                           for key in FOREIGN_KEYS))
        for name in ("member", "project", "supply", "task"):
            s.execute(f"INSERT INTO {name} SELECT i / 50, i % 50, 0 FROM generate_series(0, 999) i")


def request_count(c):
    return int(c.value(HERE, "SELECT sum(value) FROM nodedb.metrics WHERE name IN"
                       " ('nodedb_remote_requests_total', 'nodedb_lock_requests_total')",
                       consistency="local"))


def check_requests(c, limit, statements, runs=12):
    """`statements` is a function of the run's number."""
    counts = []
    with c.connect(HERE) as s:
        for run in range(1, runs + 1):
            before = request_count(c)
            for statement in statements(run):
                s.execute(statement)
            counts.append(request_count(c) - before)
    print("# requests:", *counts)
    equal(min(counts) <= limit, True, f"at most {limit} requests in one of {counts}")


@test
def an_insert_takes_one_request_besides_its_lock(c):
    check_requests(c, 2, lambda run: [
        "BEGIN", "INSERT INTO task VALUES (1, -1, 1, 1, 1)", "ROLLBACK"])


@test
def an_orm_transaction(c):
    check_requests(c, 8, lambda run: [
        "BEGIN", "SELECT * FROM member WHERE t = 1 AND id = 2 LIMIT 1",
        "SELECT * FROM project WHERE t = 1 AND id = 3 LIMIT 1",
        "UPDATE project SET n = n + 1 WHERE t = 1 AND id = 3 RETURNING n",
        f"INSERT INTO task VALUES (1, {100 + run}, 3, 2, 1) RETURNING id",
        f"INSERT INTO remark VALUES (1, {run}, {100 + run}, 2) RETURNING id", "COMMIT"])


@test
def a_new_order(c):
    """It has the statements of TPC-C's transaction, with a task as the order."""
    def statements(run):
        yield "BEGIN"
        yield "SELECT * FROM member JOIN project USING (t, id) WHERE t = 1 AND id = 2"
        yield "UPDATE project SET n = n + 1 WHERE t = 1 AND id = 3 RETURNING n"
        yield f"INSERT INTO task VALUES (1, {200 + run}, NULL, 2)"
        yield f"INSERT INTO remark VALUES (1, {200 + run}, {200 + run})"
        for item in range(10):
            yield "SELECT * FROM state WHERE id = 1"
            yield f"SELECT n FROM supply WHERE t = 1 AND id = {item} FOR UPDATE"
            yield f"UPDATE supply SET n = n - 5 WHERE t = 1 AND id = {item}"
            yield f"INSERT INTO line VALUES (1, {run * 10 + item}, {200 + run}, 1)"
        yield "COMMIT"
    check_requests(c, 46, statements, runs=6)


@test
def an_upsert_of_100_rows_of_which_half_exist(c):
    c.execute(HERE, "INSERT INTO counter SELECT 1, generate_series(50, 99), 0")
    check_requests(c, 4, lambda run: [
        "INSERT INTO counter VALUES " + ", ".join(f"(1, {run * 50 + i}, 1)" for i in range(100))
        + " ON CONFLICT (t, id) DO UPDATE SET n = counter.n + excluded.n"], runs=6)


@test
def a_copy_and_an_insert_of_5000_rows_with_two_foreign_keys(c):
    rows = "SELECT i % 20, i, i / 20 % 50, i % 7 FROM generate_series(1001, 6000) i"
    path = c.value(HERE, "SHOW data_directory") + "/remarks"
    c.execute(HERE, f"COPY ({rows}) TO '{path}'")
    check_requests(c, 200, lambda run: [
        "BEGIN", "SET LOCAL work_mem = '1MB'", f"INSERT INTO remark {rows}", "ROLLBACK"], runs=1)
    check_requests(c, 100, lambda run: [f"COPY remark FROM '{path}'"], runs=1)


main()
