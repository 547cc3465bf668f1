#!/usr/bin/env python3
"""Fragments with reference tables and subqueries take few requests, and give the right answers.

Node 1 holds no shard. The same statements run in a node-local database with plain tables. Each
planted bug must change an answer.
"""
import contextlib
import itertools
import os
import random
import signal

from harness import Error, equal, fails, fixture, long_test, main, setup, test
import replicas
import untidy
from workers import stop_when_idle

setup(nodes=3, factor=1, init_options="data_groups => 3", conf=["fsync = off", "jit = off"])
LEVELS = "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"
METHODS = "hashjoin mergejoin nestloop hashagg seqscan indexscan bitmapscan material".split()

SCHEMA = """
    CREATE TYPE mood AS ENUM ('sad', 'fine', 'glad');
    CREATE TABLE task (t int, id int, k int, n int, PRIMARY KEY (t, id));
    CREATE TABLE memo (gone int, id int, t bigint, k int, n int, PRIMARY KEY (t, id));
    ALTER TABLE memo DROP gone;
    CREATE TABLE kind (k int PRIMARY KEY, n int, m mood);
    CREATE INDEX ON memo (id, k);
    CREATE INDEX ON task (k);
    ALTER TABLE kind ENABLE ROW LEVEL SECURITY;
    ALTER TABLE task ENABLE ROW LEVEL SECURITY;
    CREATE POLICY chosen ON kind USING (n <> current_setting('app.hidden')::int);
    CREATE POLICY listed ON task USING (k IN (SELECT k FROM kind WHERE k > 1));
    CREATE FUNCTION bump() RETURNS int LANGUAGE sql AS 'UPDATE kind SET n = n + 1 RETURNING 0'"""
DISTRIBUTION = """
    SELECT nodedb.create_distributed_table('task', 't', shards => 4);
    SELECT nodedb.create_distributed_table('memo', 't', shards => 4);
    SELECT nodedb.create_reference_table('kind')"""
ROWS = """
    INSERT INTO kind SELECT i, nullif(i % 4, 3), (enum_range(NULL::mood))[i % 3 + 1]
        FROM generate_series(1, 12) i;
    INSERT INTO task SELECT i % 100, i, nullif(i % 11, 5), i % 7 FROM generate_series(1, 2000) i;
    INSERT INTO memo SELECT i, i % 100, i % 13, i % 5 FROM generate_series(500, 3000) i"""
TENANT_JOIN = "SELECT id, m, kind.n FROM task JOIN kind USING (k) WHERE t = 7 ORDER BY id"
TOTALS = ("SELECT m, count(*), avg(task.n + kind.n), max(id) FILTER (WHERE t < 9) FROM task"
          " JOIN kind USING (k) GROUP BY m HAVING min(id) > 0 ORDER BY m")
PROBES = ("SELECT g, (SELECT sum(t) FROM memo WHERE id = nullif(g, 540) AND k > 2 AND n % 2 = g % 3"
          " AND 9000 / (id - 2999) < 0) FROM generate_series(471, 550) g")


@fixture
def tables(c):
    for group in 2, 3:
        replicas.place(c, group, [group])
    with Pair(c) as pair:
        pair.run(SCHEMA)
        for statement in DISTRIBUTION.split(";"):
            pair.sharded.execute(statement)
        pair.run(ROWS, "ANALYZE task, memo, kind")
    c.execute(2, "ANALYZE task, memo, kind")


def outcome(session, statement):
    try:
        return session.execute(statement)
    except Error as error:
        return error.sqlstate


class Pair(contextlib.ExitStack):
    """A session on the sharded tables, and one on the plain ones."""

    def __init__(self, c, node=1):
        super().__init__()
        self.c = c
        self.sharded = self.enter_context(c.connect(node))
        self.plain = self.enter_context(c.connect(1, database=untidy.DATABASE))
        self.run("SET search_path = public")

    def run(self, *statements):
        for statement in statements:
            equal(self.sharded.execute(statement), self.plain.execute(statement), statement)

    def plan(self, query, options="ANALYZE, VERBOSE"):
        return "\n".join(line for line, in self.sharded.execute(f"EXPLAIN ({options}) {query}"))

    def count(self, metric, query):
        def total():
            return float(self.c.value(1, "SELECT value FROM nodedb.metrics WHERE name = $1",
                                      f"nodedb_{metric}_total", consistency="local"))
        counts = []
        for _ in range(2):  # a background worker's requests count too
            before = total()
            self.run(query)
            counts.append(total() - before)
        return min(counts)

    def detects(self, bug, query):
        self.run(query)
        self.sharded.execute("SET nodedb.debug_read_bug = " + bug)
        assert self.sharded.execute(query) != self.plain.execute(query), self.plan(query)
        self.sharded.execute("RESET nodedb.debug_read_bug")


@long_test
def a_lagging_replica_shows_no_older_reference_rows(c):
    with Pair(c) as pair, contextlib.ExitStack() as undo:
        pair.run(TENANT_JOIN)
        c.wait_caught_up()
        pair.sharded.execute("SET nodedb.read_consistency = local")
        undo.callback(c.execute, 1, "UPDATE kind SET n = n - 100")
        for node in 2, 3:
            applier = int(c.value(node, "SELECT pid FROM pg_stat_activity WHERE backend_type ="
                                  " 'nodedb applier' AND datname = current_database()"))
            stop_when_idle(applier)
            undo.callback(os.kill, applier, signal.SIGCONT)
        c.execute(1, "UPDATE kind SET n = n + 100")
        stale = pair.sharded.execute("SET LOCAL nodedb.debug_read_bug = no_wait;" + TENANT_JOIN)
        equal(stale, pair.plain.execute(TENANT_JOIN))
        pair.sharded.execute("SET statement_timeout = 300")
        fails(("57014", "57P03"), pair.sharded.execute, TENANT_JOIN)


@test
def a_query_of_one_tenant_takes_one_request(c):
    with Pair(c) as pair:
        for column in (
                "(SELECT count(*) FROM memo WHERE t = 7 AND id < a.id)",
                "(SELECT max(id) FROM memo WHERE t = 7)",
                "id NOT IN (SELECT id FROM memo WHERE t = 7)",
                "id > ALL (SELECT id - 2000 FROM memo WHERE t = 7)",
                "ARRAY(SELECT m FROM kind WHERE k < a.k ORDER BY k)",
                "(SELECT (SELECT m FROM kind WHERE k = b.k + a.n) FROM memo b WHERE t = 7"
                " AND id > a.id ORDER BY id LIMIT 1)",
                "CASE WHEN n > 9 THEN (SELECT id FROM memo WHERE t = 7"
                " AND (id + current_setting('app.missing')::int) IS NULL) END"):
            query = f"SELECT id, {column} FROM task a WHERE t = 7 ORDER BY id LIMIT 20"
            equal(pair.count("remote_requests", query), 1, pair.plan(query))
        equal(pair.count("remote_requests", TENANT_JOIN), 1)
        failing = "SELECT (SELECT k FROM kind WHERE k > a.k) FROM task a WHERE t = 7"
        equal(outcome(pair.sharded, failing), "21000")


@test
def a_join_of_one_tenant_takes_no_cluster_snapshot(c):
    with Pair(c) as pair:
        pair.sharded.execute("SET nodedb.stop_at = 'snapshot-taken'; SET statement_timeout = '30s'")
        pair.run(TENANT_JOIN)
        pair.sharded.execute("SET statement_timeout = '1s'")
        equal(outcome(pair.sharded, TOTALS), "57014")


@test
def joins_with_reference_tables_send_only_their_totals(c):
    with Pair(c) as pair:
        for setting in "SELECT", "SET enable_hashagg = off":
            pair.run(setting)
            assert pair.count("remote_rows", TOTALS) <= 12, pair.plan(TOTALS)
            assert "Partial" in pair.plan(TOTALS)
        pair.detects("any_slices", "SELECT count(*) FROM kind LEFT JOIN task USING (k)")


@test
def a_transaction_sees_its_changes_to_a_reference_table(c):
    subquery = "SELECT (SELECT n FROM kind WHERE k = a.k) FROM task a WHERE t = 7 ORDER BY id"
    queries = [TENANT_JOIN, TOTALS, subquery]
    with Pair(c) as pair:
        pair.run("SET enable_seqscan = off")
        for i, query in enumerate(queries[:]):
            pair.run(f"PREPARE q{i} AS {query}")
            queries.append(f"EXECUTE q{i}")
        for level, change in itertools.product(LEVELS, (
                "UPDATE kind SET n = k", "SELECT FROM kind FOR UPDATE", "LOCK kind",
                "INSERT INTO kind SELECT id * 99, kind.n FROM task JOIN kind USING (k) WHERE t = 7",
                "WITH d AS (DELETE FROM kind WHERE k < 4) " + TENANT_JOIN,
                f"SELECT *, bump() FROM ({TENANT_JOIN}) j", "TRUNCATE kind",
                "UPDATE task SET k = 1 WHERE t = 7",
                "ALTER TABLE kind ALTER m TYPE mood USING 'sad'")):
            pair.run(*queries[3:], "BEGIN ISOLATION LEVEL " + level, TOTALS, "SAVEPOINT s", change,
                     *queries)
            pair.plan("EXECUTE q2")
            pair.run("ROLLBACK TO s", TOTALS, "ROLLBACK")
        pair.run("BEGIN", "UPDATE kind SET n = k")
        pair.detects("changed_reference", TENANT_JOIN)
        pair.run("ROLLBACK", "BEGIN", TOTALS, "ALTER TABLE kind ADD extra int", "COMMIT", *queries)


@test
def snapshots_and_cursors_keep_their_reference_rows(c):
    with Pair(c) as pair, Pair(c, 3) as writer:
        for level in *LEVELS, "SERIALIZABLE READ ONLY":
            pair.run("BEGIN ISOLATION LEVEL " + level, f"DECLARE c CURSOR FOR {TENANT_JOIN}, n")
            writer.run("UPDATE kind SET n = (n + 1) % 3")
            pair.run(TENANT_JOIN, TOTALS, "FETCH ALL c", "ROLLBACK")


@test
def row_security_applies_on_the_replicas(c):
    with Pair(c) as pair:
        pair.run("SET ROLE pg_read_all_data", "PREPARE q AS " + TENANT_JOIN)
        for hidden in 0, 1:
            pair.run(f"SET app.hidden = {hidden}", TOTALS, "EXECUTE q",
                     "SELECT count(*) FROM task JOIN kind USING (k)"
                     f" WHERE 9 / (kind.n - {hidden}) > 0")
            equal(pair.count("remote_requests", TENANT_JOIN), 1, pair.plan(TENANT_JOIN))


@test
def the_coordinator_runs_a_join_that_a_replica_refuses(c):
    query = TENANT_JOIN.replace("t = 7", "t = 7 AND pg_temp.plus(task.n, kind.n) > 2")
    with Pair(c) as pair:
        pair.run("CREATE FUNCTION pg_temp.plus(int, int) RETURNS int IMMUTABLE STRICT"
                 " PARALLEL SAFE LANGUAGE internal AS 'int4pl'")
        pair.run(query)
        assert "Runs On: this node" in pair.plan(query)
        # A setting that the replica rejects is found only after the snapshot was left to it.
        pair.run("CREATE TEXT SEARCH CONFIGURATION pg_temp.mine (COPY = simple)",
                 "SET default_text_search_config = 'pg_temp.mine'")
        equal(outcome(pair.sharded, TENANT_JOIN), "40001")
        pair.run(TENANT_JOIN)


@test
def a_subquery_on_all_shards_stops_asking_for_each_row(c):
    with Pair(c) as pair:
        pair.run("SET enable_seqscan = off")
        for setting in "SELECT", "SET enable_indexscan = off":
            pair.run(setting)
            assert pair.count("remote_requests", PROBES) < 80, pair.plan(PROBES)
        assert "Hash Join" in pair.plan(PROBES)
        pair.detects("unfiltered_hash", PROBES)
        pair.run("RESET enable_indexscan", "SELECT (SELECT count(*) FROM memo WHERE id = g)"
                 " FROM generate_series(471::bigint, 550) g")
        pair.run("SET work_mem = '64kB'; SET hash_mem_multiplier = 1", PROBES)
        assert "Hash Join" not in pair.plan(PROBES)


def generate_subquery(rng, outer):
    """An integer expression. `outer` are the aliases that it may refer to."""
    own, value = f"q{len(outer)}", rng.choice([alias + ".k" for alias in outer] + ["3", "$1"])
    if len(outer) > 2 or (len(outer) > 1 and rng.random() < 0.5):
        return value
    table = rng.choice(["kind", "(SELECT * FROM memo WHERE t = 7 AND id < 1100)",
                        "(SELECT * FROM task WHERE t = 7 ORDER BY id LIMIT 4)"])
    inner = generate_subquery(rng, outer + [own])
    source = f"FROM {table} {own} WHERE {own}.k {rng.choice('<=>')} {inner}"
    return rng.choice([
        f"(SELECT max({own}.k) {source})", f"(EXISTS (SELECT {source}))::int",
        f"({value} IN (SELECT {own}.n {source}))::int",
        f"(({value}, 1) <= ALL (SELECT {own}.k, {own}.n {source}))::int",
        f"coalesce(nullif({value}, 3), (SELECT {own}.n {source} ORDER BY 1 LIMIT 1))",
        f"(WITH w AS MATERIALIZED (SELECT {own}.n {source}) SELECT min(n) FROM w)"])


def compare_subqueries(c, seeds):
    with Pair(c) as pair:
        pair.run("SET plan_cache_mode = force_generic_plan")
        for seed in seeds:
            rng = random.Random(seed)
            column, bound = (generate_subquery(rng, ["a"]) for _ in range(2))
            rows = rng.choice(["t = 7 AND id < 600", "t = $1 AND id < 600", "id < 6"])
            query = f"SELECT id, {column} FROM task a WHERE {rows} AND k >= {bound} ORDER BY 2, 1"
            execute = "EXECUTE q (7) -- " + query
            pair.run("DEALLOCATE ALL; PREPARE q (int) AS " + query, execute)
            pair.plan(execute)
            pair.run("BEGIN; DELETE FROM kind WHERE k = 2", execute, "ROLLBACK")


@test
def generated_subqueries_match_plain_tables(c):
    compare_subqueries(c, range(40))


@long_test
def many_generated_subqueries_match_plain_tables(c):
    compare_subqueries(c, range(40, 400))


@test
def a_subquery_follows_its_outer_row_at_the_coordinator(c):
    with Pair(c) as pair:
        pair.run("PREPARE q AS SELECT (SELECT id FROM memo WHERE t = 7 AND id ="
                 " (SELECT 507 + k * 100 FROM kind WHERE k = g)) FROM generate_series(1, 4) g",
                 "EXECUTE q", "BEGIN; DELETE FROM kind WHERE k = 2", "EXECUTE q", "ROLLBACK")


@test
def a_replica_rebuilds_the_hash_table_of_each_shard(c):
    with Pair(c) as pair:
        pair.run("SET enable_sort = off")
        for other in range(8, 16):
            query = (f"SELECT ARRAY(SELECT id FROM memo WHERE t IN (7, {other}) AND (id < 600"
                     " OR k IN (SELECT k FROM kind WHERE n = a.n)) ORDER BY t, id)"
                     " FROM task a WHERE t = 7 ORDER BY id")
            pair.run(query)
            pair.plan(query)


def generate_join(rng):
    """Two sharded tables and two reference tables, joined in any order and manner."""
    def condition(new, old):
        are_sharded = {new, old} == {"a", "b"}
        columns = rng.choice([["t", "id"], ["t", "k"], ["id"]]) if are_sharded else ["k"]
        return " AND ".join(f"{new}.{column} = {old}.{column}" for column in columns)
    names = {"a": "task", "b": "memo", "r": "kind", "s": "kind"}
    first, *others = rng.sample(sorted(names), rng.randint(2, 4))
    source, joined, filters = f"{names[first]} {first}", [first], ["true"]
    for new in others:
        partner = {"a": "b", "b": "a"}.get(new)
        on = condition(new, partner if partner in joined else rng.choice(joined))
        on += rng.choice(["", f" AND {new}.n = 1", f" AND {new}.n < (SELECT 2)"])
        kind = rng.choice(["INNER"] * 4 + ["LEFT", "RIGHT", "FULL", "EXISTS", "NOT EXISTS"])
        if "EXISTS" in kind:
            filters.append(f"{kind} (SELECT FROM {names[new]} {new} WHERE {on})")
        else:
            source += f" {kind} JOIN {names[new]} {new} ON {on}"
            joined.append(new)
    x, y = rng.choice(joined), rng.choice(joined)
    source = f"FROM {source} WHERE " + " AND ".join(filters)
    return rng.choice([
        f"SELECT count(*), sum({x}.n), avg({y}.k) {source}",
        f"SELECT {x}.n + 1, count({y}.k), sum({y}.n::numeric) {source} GROUP BY 1 ORDER BY 1",
        f"SELECT {x}.k, count(DISTINCT {y}.n) {source} GROUP BY 1 ORDER BY 1",
        f"SELECT {x}.k, {y}.n {source} ORDER BY 1, 2 LIMIT 300"])


def compare_joins(c, seeds):
    divided = 0
    with Pair(c) as remote, Pair(c, 2) as mixed:
        for seed in seeds:
            rng, pair = random.Random(seed), remote if seed % 3 else mixed
            pair.sharded.execute(";".join(f"SET enable_{method} = {rng.random() < 0.8}"
                                          for method in METHODS))
            query = generate_join(rng)
            plan = pair.plan(query, "VERBOSE")
            equal(pair.sharded.execute(query), pair.plain.execute(query), f"{query}\n{plan}")
            divided += plan.count("on public.kind") > query.count("kind")
    assert divided > len(seeds) / 5, f"only {divided} joins were divided"


@test
def generated_joins_match_plain_tables(c):
    compare_joins(c, range(60))


@long_test
def many_generated_joins_match_plain_tables(c):
    compare_joins(c, range(60, 400))


main()
