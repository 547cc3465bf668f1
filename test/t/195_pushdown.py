#!/usr/bin/env python3
"""Parts of a query run on the replicas, send few rows, and give the answers of heap tables.

Node 1 holds no shard. Each statement runs there with and without pushdown, and in a node-local
database with plain tables. 196_queries.py does the same with generated queries.
"""
import json
import os
import re
import signal
import threading

from harness import Error, equal, fails, fixture, long_test, main, poll, setup, test
import replicas
import untidy

setup(nodes=3, factor=1, init_options="data_groups => 3")
HOLDERS = {2: 2, 3: 3}
SESSION = "SET timezone = 'Asia/Tokyo'; SET datestyle = 'German'"

SCHEMA = """
    CREATE EXTENSION pg_trgm;
    CREATE TYPE mood AS ENUM ('sad', 'fine', 'glad');
    CREATE TABLE customer (tenant int, id int, name text, m mood, spot point,
                           PRIMARY KEY (tenant, id));
    CREATE TABLE invoice (tenant int, gone int, id int, customer int, total numeric,
                          at timestamptz, tags text[], PRIMARY KEY (tenant, id));
    ALTER TABLE invoice DROP gone;
    CREATE TABLE kind (id int PRIMARY KEY, name text);
    CREATE INDEX ON customer USING gist (spot);
    CREATE INDEX ON customer USING gin (name gin_trgm_ops);
    CREATE INDEX ON invoice USING gin (tags);
    CREATE INDEX ON invoice USING brin (at);
    CREATE FUNCTION is_odd(int) RETURNS boolean IMMUTABLE LANGUAGE plpgsql
        AS 'BEGIN RETURN $1 % 2 = 1; END'"""
ROWS = """
    INSERT INTO kind SELECT i, 'kind ' || i FROM generate_series(0, 4) i;
    INSERT INTO customer SELECT i % 20, i, md5(i::text), (enum_range(NULL::mood))[i % 3 + 1],
        point(i * 37 % 401, i * 53 % 397) FROM generate_series(1, 400) i;
    INSERT INTO invoice SELECT i % 20, i, i % 400, i * 7 % 1000 / 10.0,
        '2020-01-01 UTC'::timestamptz + i * interval '17 min', ARRAY['t' || i % 500]
        FROM generate_series(1, 8000) i;
    ANALYZE"""


@fixture
def tables(c):
    for group, node in HOLDERS.items():
        replicas.place(c, group, [node])
    with c.connect(1) as sharded, c.connect(1, database=untidy.DATABASE) as plain:
        for session in sharded, plain:
            session.execute("SET search_path = public;" + SCHEMA)
        sharded.execute("SELECT nodedb.create_distributed_table('customer', 'tenant', shards => 4)")
        sharded.execute("SELECT nodedb.create_distributed_table('invoice', 'tenant',"
                        " colocate_with => 'customer')")
        for session in sharded, plain:
            session.execute(ROWS)


def connect(c, database=None):
    session = c.connect(1, database=database)
    session.execute("SET search_path = public;" + SESSION)
    return session


def outcome(session, statement):
    """An error can name a shard instead of its table."""
    try:
        return session.execute(statement)
    except Error as error:
        return error.sqlstate, re.sub(r'_[0-9]+"', '"', str(error).splitlines()[0])


def nodes_of(plan):
    yield plan
    for child in plan.get("Plans", []):
        yield from nodes_of(child)


def fragments(session, query, options="ANALYZE"):
    plan = json.loads(session.value("EXPLAIN (%s, FORMAT JSON) %s" % (options, query)))[0]["Plan"]
    return [node for node in nodes_of(plan) if node.get("Custom Plan Provider") == "Pushdown"]


def check(c, query, rows_max, *node_types, before="SELECT"):
    """The query sends at most this many rows, and the replicas run nodes of these types."""
    with connect(c) as sharded, connect(c, untidy.DATABASE) as plain:
        for session in sharded, plain:
            session.execute(before)
        wanted = plain.execute(query)
        assert wanted, "the query returns no rows: " + query
        equal(sharded.execute(query), wanted, query)
        found = fragments(sharded, query)
        plan = "\n".join(line for line, in sharded.execute("EXPLAIN (ANALYZE, VERBOSE) " + query))
        assert found and sum(one.get("Rows Received", 0) for one in found) <= rows_max, plan
        remote = {node["Node Type"] for one in found if one.get("Runs On", "").startswith("node ")
                  for node in nodes_of(one)}
        assert remote >= set(node_types), plan
        sharded.execute("SET nodedb.pushdown = off")
        equal(sharded.execute(query), wanted, query)
        equal(fragments(sharded, query, "COSTS"), [])


def requests(c):
    return float(c.value(1, "SELECT value FROM nodedb.metrics"
                         " WHERE name = 'nodedb_remote_requests_total'"))


def compare(c, script):
    with connect(c) as sharded, connect(c, untidy.DATABASE) as plain:
        for statement in filter(None, map(str.strip, script.split(";\n"))):
            equal((statement, outcome(sharded, statement)), (statement, outcome(plain, statement)))


@test
def filters_aggregates_sorts_and_limits_run_on_the_replicas(c):
    check(c, "SELECT id, total * 2 FROM invoice WHERE total = 70.7 ORDER BY id", 8, "Seq Scan")
    check(c, "SELECT count(*), avg(total), min(at), max(tags) FROM invoice", 4, "Aggregate")
    check(c, "SELECT m, count(*) FROM customer WHERE m > 'sad' GROUP BY m ORDER BY m", 8,
          "Aggregate")
    check(c, "SELECT id FROM invoice ORDER BY total DESC, id LIMIT 5 OFFSET 2", 28, "Sort")
    check(c, "SELECT tenant, count(DISTINCT customer) FROM invoice GROUP BY 1 ORDER BY 1", 20,
          "Aggregate")


@test
def a_parallel_unsafe_function_runs_in_the_session(c):
    compare(c, """
        CREATE FUNCTION session_pid(int) RETURNS int IMMUTABLE LANGUAGE internal
            AS 'pg_backend_pid';
        SELECT count(*) FROM customer WHERE session_pid(id) = pg_backend_pid()""")


@test
def a_prepared_aggregate_follows_its_transition_function(c):
    function = "CREATE OR REPLACE FUNCTION step(int, int) RETURNS int IMMUTABLE STRICT LANGUAGE "
    with connect(c) as session:
        session.execute(f"""
            {function} internal PARALLEL SAFE AS 'int4pl';
            CREATE AGGREGATE total(int) (SFUNC = step, STYPE = int);
            CREATE TABLE summed AS SELECT generate_series(1, 300) AS n""")
        session.execute("SELECT nodedb.place_table('summed', 2); ANALYZE summed")
        session.execute("PREPARE total AS SELECT total(n) FROM summed")

        def runs_there():
            return any(node["Node Type"] == "Aggregate"
                       for one in fragments(session, "EXECUTE total") for node in nodes_of(one))

        equal(runs_there(), True, "the aggregate runs on the replica")
        session.execute(f"{function} plpgsql AS 'BEGIN RETURN $1 + $2; END'")
        equal(runs_there(), False, "the aggregate runs on the replica")


@test
def a_statement_sees_its_own_changes_of_settings(c):
    scan = "SELECT id FROM customer WHERE id + 0 = current_setting('app.id')::int"
    for setter in "set_config('app.id', %s::text, true)", "choose(%s)":
        compare(c, f"""
            CREATE OR REPLACE FUNCTION choose(int) RETURNS text LANGUAGE plpgsql
                AS $$BEGIN RETURN set_config('app.id', $1::text, true); END$$;
            SET app.id = 1;
            {scan} UNION ALL SELECT length({setter % 7}) UNION ALL {scan};
            WITH s AS (SELECT {setter % "i"} v FROM generate_series(1, 4) i)
                SELECT v, ({scan} AND v > '' FOR UPDATE) FROM s""")


@test
def built_in_functions_see_a_setting_that_a_function_changes(c):
    for setting, value, condition in (
            ("timezone", "America/Lima", "extract(hour FROM at) > 8"),
            ("timezone", "America/Lima", "id::text || to_char(now(), 'TZ') ~ 'JST'"),
            ("timezone", "America/Lima", "id::text || current_time::text ~ '[+]09'"),
            ("datestyle", "ISO", "at::text ~ '^01'"),
            ("datestyle", "ISO", "at || '!' ~ '^01'"),
            ("extra_float_digits", "-9", "length((id / 11::float8)::text) > 12")):
        scan = f"FROM invoice WHERE tenant = 1 AND id < 30 AND {condition} ORDER BY id"
        compare(c, f"""
            CREATE OR REPLACE FUNCTION adjust() RETURNS text LANGUAGE plpgsql
                AS $$BEGIN RETURN set_config('{setting}', '{value}', true); END$$;
            SELECT id, adjust() {scan};
            SELECT id, ({condition})::text, adjust() FROM invoice WHERE tenant = 1 AND id < 30
                ORDER BY id;
            SELECT (SELECT count(*) FROM invoice WHERE id < 30 AND id > n AND {condition}), adjust()
                FROM generate_series(1, 2) n""")
    check(c, "SELECT adjust(), id FROM invoice WHERE at < now() AND total = 70.7 ORDER BY id", 8)


@test
def aggregates_are_partial_whatever_the_estimate(c):
    check(c, "SELECT date_trunc('month', at), count(*) FROM invoice GROUP BY 1"
          " HAVING count(*) > 9 ORDER BY 1 LIMIT 3", 16, "Aggregate")
    check(c, "SELECT id / 4000 FROM invoice GROUP BY 1 ORDER BY 1", 12)
    check(c, "SELECT avg(total) FROM invoice WHERE id + 0 = id AND id * 1 = id", 4, "Aggregate")
    # This reads one row of each shard's index.
    check(c, "SELECT min(tenant) FROM invoice", 4, "Index Only Scan")


@test
def colocated_joins_run_on_the_replicas(c):
    check(c, "SELECT m, sum(total) FROM customer c JOIN invoice i"
          " ON (i.tenant, i.customer) = (c.tenant, c.id) GROUP BY m ORDER BY m", 12, "Aggregate")
    check(c, "SELECT count(*) FROM customer c WHERE NOT EXISTS (SELECT FROM invoice i"
          " WHERE (i.tenant, i.customer) = (c.tenant, c.id) AND total > 99)", 4, "Aggregate")


@test
def a_join_across_groups_does_not_send_a_request_for_each_row(c):
    query = ("SELECT count(*) FROM customer c JOIN invoice i"
             " ON (i.tenant, i.id) = (c.id % 20, c.id) WHERE c.m = 'sad'")
    with connect(c) as session:
        session.execute("SET random_page_cost = 1")
        before = requests(c)
        equal(session.value(query), "133")
        assert requests(c) - before < 30, session.execute("EXPLAIN ANALYZE " + query)


@test
def index_scans_of_every_kind_run_on_the_replicas(c):
    indexes = "SET enable_seqscan = off"
    check(c, "SELECT id FROM invoice WHERE tags @> '{t7}' ORDER BY id", 16, "Bitmap Index Scan",
          before=indexes)
    check(c, "SELECT count(*) FROM invoice WHERE at < '2020-01-03'", 4, "Bitmap Index Scan",
          before=indexes + "; SET enable_indexscan = off")
    check(c, "SELECT id FROM customer ORDER BY spot <-> '(100.1,200.3)' LIMIT 3", 12, "Index Scan",
          before=indexes)
    check(c, "SELECT id FROM customer WHERE name % left(md5('7'), 8) ORDER BY id", 10,
          "Bitmap Index Scan", before=indexes + "; SET pg_trgm.similarity_threshold = 0.1")


@test
def replicas_use_the_settings_and_values_of_the_session(c):
    check(c, "SELECT at::date, count(*) FROM invoice WHERE at < '2020-01-04'::date"
          " GROUP BY 1 ORDER BY 1", 300)
    check(c, "SELECT to_char(max(at), 'DD HH24 TZ') FROM invoice WHERE extract(hour FROM at) = 3",
          4, "Aggregate")
    check(c, "SELECT count(*) FROM invoice WHERE at < now() AND customer"
          " = current_setting('app.customer')::int", 4, before="SET app.customer = 7")
    check(c, "SELECT count(*) FROM invoice WHERE total > (SELECT avg(total) FROM invoice)", 8)
    compare(c, """
        SET plan_cache_mode = force_generic_plan;
        PREPARE q (int, numeric, int) AS SELECT id FROM invoice
            WHERE tenant <> $1 AND total > $2 ORDER BY total, id LIMIT $3;
        EXECUTE q (1, 50, 3);
        EXECUTE q (2, 99.8, NULL);
        EXECUTE q (2, NULL, 3);
        EXECUTE q (2, 1, -1);
        PREPARE r (int) AS SELECT sum(total) FROM invoice WHERE tenant = $1;
        EXECUTE r (3);
        EXECUTE r (4);
        SELECT k.id, (SELECT sum(total) FROM invoice WHERE tenant = k.id) FROM kind k ORDER BY 1;
        SELECT k.id, x.id FROM kind k, LATERAL (SELECT id FROM invoice WHERE customer = k.id
            ORDER BY total, id LIMIT 2) x ORDER BY 1, 2;
        SELECT count(*) FROM invoice WHERE 1 / (id - 77) > 0;
    """)


@test
def inputs_that_can_fail_stay_behind_their_guards(c):
    compare(c, """
        SET plan_cache_mode = force_generic_plan;
        PREPARE p (text) AS SELECT count(*) FROM customer WHERE $1 = '' OR m = $1::mood;
        EXECUTE p ('');
        EXECUTE p ('sad');
        PREPARE q (text) AS SELECT count(*) FROM invoice WHERE $1 <> '' AND at < $1::date;
        EXECUTE q ('');
        EXECUTE q ('2020-01-03');
        SELECT sum(CASE WHEN id < 0 THEN (SELECT id FROM kind) END) FROM customer;
        SELECT sum(coalesce(id, (SELECT id FROM kind))) FROM customer;
        SELECT count(*) FROM customer WHERE id > 0 OR id = (SELECT id FROM kind);
        SELECT max(name || current_setting('app.none')) FILTER (WHERE id < 0) FROM customer;
    """)
    check(c, "SELECT sum(CASE WHEN total > (SELECT 50) THEN 1 WHEN at > now() - interval '1 day'"
          " THEN 2 END) FROM invoice WHERE id = 7 OR customer = current_setting('app.id')::int", 4,
          "Aggregate", before="SET app.id = 7")
    check(c, "SELECT id FROM invoice WHERE tags @> (SELECT ARRAY['t7'])"
          " OR tags @> (SELECT ARRAY['t8']) ORDER BY id", 32, "BitmapOr",
          before="SET enable_seqscan = off")


@test
def results_do_not_depend_on_the_replica(c):
    compare(c, """
        SELECT count(*) FROM customer WHERE hashenum(m) = (SELECT hashenum('sad'::mood));
        SELECT count(*) FROM customer WHERE hash_array(ARRAY[m]) = hash_array('{sad}'::mood[]);
        SELECT set_config('timezone', id::text, true),
            (SELECT max(at::text) || k.id FROM invoice) FROM kind k ORDER BY id;
        SET quote_all_identifiers = on;
        SELECT max(quote_ident('a' || id)), min(quote_ident('a' || id)) FROM customer;
    """)


@test
def an_input_is_evaluated_only_if_a_row_needs_it(c):
    compare(c, """
        CREATE TEMP TABLE calls (n int);
        CREATE FUNCTION pg_temp.call() RETURNS int LANGUAGE sql
            AS 'INSERT INTO calls VALUES (1) RETURNING 7';
        SELECT (SELECT pg_temp.call()), id FROM invoice WHERE total < 0;
        SELECT count(*) FROM invoice WHERE total < 0 AND id + 1 > (SELECT pg_temp.call());
        SELECT count(*) FROM calls;
        SELECT sum(id + (SELECT pg_temp.call())) FROM invoice;
        SELECT count(*) FROM calls;
        SELECT id, (SELECT id FROM kind) FROM invoice WHERE total < 0;
        SELECT id, (SELECT id FROM kind) FROM invoice WHERE total = 70.7;
        SELECT id, current_setting('app.none') FROM invoice WHERE total < 0;
        SELECT id FROM invoice WHERE total = 70.7 AND id > (SELECT 1) AND id < (SELECT 5000)
            ORDER BY id;
        SELECT k.id, (SELECT max(id + (SELECT 10 / k.id)) FROM invoice WHERE id < 2 * k.id)
            FROM kind k ORDER BY 1;
        SET plan_cache_mode = force_generic_plan;
        PREPARE p (text, int) AS SELECT id, $1::date FROM invoice WHERE id + 0 = $2;
        EXECUTE p ('never', -1);
        EXECUTE p ('never', 1);
        EXECUTE p ('2020-01-03', 1);
        PREPARE d (text) AS DELETE FROM invoice WHERE id < 0 AND at + '1 day' < $1::date;
        EXECUTE d ('never');
        BEGIN;
        UPDATE invoice SET total = -1 WHERE tenant = 1 AND id = 1;
        SELECT id, (SELECT 1) FROM invoice WHERE total < 0;
        ROLLBACK;
    """)


@test
def rows_that_the_statement_never_reaches_have_no_effect(c):
    check(c, "SELECT id FROM invoice WHERE tenant = 1 AND tags @> '{t1}'", 16, "Bitmap Heap Scan",
          before="SET enable_seqscan = off; SET enable_indexscan = off")
    # The rows of tenant 1 have the IDs 1, 21, 41 and so on, and one tag belongs to 1, 501, 1001 ...
    compare(c, """
        CREATE TEMP SEQUENCE calls;
        SET enable_seqscan = off;
        SET enable_indexscan = off;
        BEGIN;
        DECLARE lazy NO SCROLL CURSOR FOR SELECT id FROM invoice WHERE tenant = 1
            AND tags @> '{t1}' AND (id + 0 < 1500 OR id > (SELECT nextval('calls')));
        FETCH 3 FROM lazy;
        SELECT is_called FROM calls;
        FETCH ALL FROM lazy;
        SELECT last_value, is_called FROM calls;
        DECLARE failing NO SCROLL CURSOR FOR
            SELECT 1000 / (id - 1001) FROM invoice WHERE tenant = 1 AND tags @> '{t1}';
        FETCH 2 FROM failing;
        FETCH failing;
        ROLLBACK;
        SELECT EXISTS (SELECT FROM invoice WHERE tenant = 1 AND 1 / (id - 41) < 9);
        SELECT id FROM invoice WHERE tenant = 1 AND 1 / (id - 41) < 9 AND is_odd(id) LIMIT 2;
        SELECT id FROM invoice WHERE tenant = 1 AND 1 / (id - 41) < 9 AND is_odd(id) LIMIT 3;
        RESET ALL;
        SET search_path = public;
        SELECT id FROM invoice WHERE tenant = 1 AND 1 / (id - 41) < 9 LIMIT 2 FOR UPDATE;
        SELECT id FROM invoice WHERE tenant = 1 AND 1 / (id - 41) < 9 LIMIT 3 FOR UPDATE;
        DO 'DECLARE i int; BEGIN SELECT 1 / (id - 41) INTO i FROM invoice WHERE tenant = 1; END';
        SELECT count(*), sum(id) FROM (SELECT id FROM invoice
            WHERE id + 0 < 7000 OR id > (SELECT 7500) LIMIT 9999) s;
    """)


@test
def a_replica_does_not_compare_the_oids_of_text_search_configurations(c):
    with connect(c) as sharded, connect(c, untidy.DATABASE) as plain:
        for node in HOLDERS.values():  # the nodes give different OIDs to the next objects
            c.execute(node, "CREATE TEMP TABLE t (a text); DROP TABLE t;" * node)
        for session in sharded, plain:
            session.execute("""
                CREATE TEXT SEARCH CONFIGURATION one (COPY = english);
                CREATE TEXT SEARCH CONFIGURATION two (COPY = simple);
                CREATE TABLE doc (id int PRIMARY KEY, lang regconfig, body text)""")
        sharded.execute("SELECT nodedb.create_distributed_table('doc', 'id', shards => 4)")
    compare(c, """
        INSERT INTO doc SELECT i, (ARRAY['one', 'two'])[i % 2 + 1]::regconfig, 'cats'
            FROM generate_series(1, 60) i;
        SELECT count(*) FROM doc WHERE lang = 'one'::regconfig;
        SELECT count(*) FROM doc WHERE lang IN ('one'::regconfig, 'simple'::regconfig);
        SELECT count(*) FROM doc WHERE lang::bigint = 'two'::regconfig::bigint;
        SELECT count(*) FROM doc WHERE lang = (SELECT oid FROM pg_ts_config WHERE cfgname = 'one');
        SELECT sum(CASE lang WHEN 'one'::regconfig THEN 1 END), max(lang)::regconfig FROM doc;
        SELECT lang, id FROM doc ORDER BY lang DESC, id LIMIT 3;
        WITH d AS (DELETE FROM doc WHERE lang <> 'one'::regconfig RETURNING 1)
            SELECT count(*) FROM d;
    """)
    check(c, "SELECT count(*) FROM doc WHERE to_tsvector(lang, body) @@ 'cat'", 4, "Aggregate")


@test
def settings_reach_the_replicas_before_a_library_is_loaded_and_after_set_role(c):
    check(c, "SELECT count(*) FROM customer WHERE name % md5(tenant::text)", 400,
          before="SET pg_trgm.similarity_threshold = 0.02")
    check(c, "SELECT count(*) FROM customer", 4, "Aggregate", before="""
        CREATE SCHEMA hidden; CREATE TEXT SEARCH CONFIGURATION hidden.mine (COPY = english);
        GRANT SELECT ON customer TO pg_monitor;
        SET default_text_search_config = 'hidden.mine'; SET ROLE pg_monitor""")


@test
def a_session_outlives_its_role_with_the_rights_of_public(c):
    c.execute(1, """
        CREATE ROLE expiring SUPERUSER; CREATE TABLE notice (id int PRIMARY KEY);
        SELECT nodedb.place_table('notice', 2); GRANT ALL ON notice TO PUBLIC""")
    with connect(c) as session:
        session.execute("SET SESSION AUTHORIZATION expiring; INSERT INTO notice VALUES (1)")
        c.execute(2, "DROP ROLE expiring")
        session.execute("INSERT INTO notice VALUES (2); UPDATE notice SET id = 3 WHERE id = 1")
        equal(session.value("SELECT sum(id) FROM notice"), "5")
        fails("42501", session.execute, "SELECT count(*) FROM invoice")


@test
def a_tenant_that_is_known_at_run_time_uses_one_shard(c):
    with connect(c) as session:
        session.execute("SET app.tenant = 3; SET plan_cache_mode = force_generic_plan;"
                        "PREPARE q (int) AS SELECT count(*) FROM invoice WHERE tenant = $1")
        for query in ("EXECUTE q (3)", "SELECT count(*) FROM invoice"
                      " WHERE tenant = current_setting('app.tenant')::int"):
            equal(session.value(query), "400")
            equal(len(fragments(session, query)), 1, query)


@test
def other_functions_run_at_the_coordinator(c):
    check(c, "SELECT id FROM invoice WHERE total = 70.7 AND is_odd(id) ORDER BY id", 8)
    check(c, "SELECT id, tableoid::regclass::text ~ '^invoice', random() < 2 FROM invoice"
          " WHERE total = 70.7 ORDER BY 1", 8)


@test
def an_insert_can_fill_dropped_and_generated_columns(c):
    compare(c, """
        BEGIN;
        CREATE TEMP TABLE copy (id int, gone int, twice int GENERATED ALWAYS AS (id * 2) STORED);
        ALTER TABLE copy DROP gone;
        INSERT INTO copy SELECT id FROM invoice WHERE tenant = 1;
        INSERT INTO copy SELECT id FROM invoice WHERE tenant = 2 AND is_odd(id / 20);
        INSERT INTO copy SELECT count(*) FROM invoice WHERE tenant = 3;
        INSERT INTO copy SELECT id FROM invoice WHERE total > 99;
        INSERT INTO copy SELECT id FROM invoice ORDER BY total, id LIMIT 9;
        INSERT INTO copy SELECT id FROM invoice WHERE total > 99 ORDER BY id;
        SELECT count(*), sum(twice) FROM copy;
        ROLLBACK;
    """)


@test
def fragments_see_the_changes_of_their_transaction(c):
    compare(c, """
        BEGIN;
        DECLARE early SCROLL CURSOR FOR SELECT tenant, count(*) FROM invoice GROUP BY 1 ORDER BY 1;
        DELETE FROM invoice WHERE id % 700 = 0;
        SAVEPOINT s;
        INSERT INTO invoice SELECT tenant, -id, customer, total FROM invoice WHERE total = 70.7;
        SELECT count(*), sum(id) FROM invoice;
        FETCH 2 FROM early;
        SELECT sum(1 / (id - 77)) FROM invoice;
        ROLLBACK TO s;
        SELECT count(*), sum(id) FROM invoice;
        FETCH PRIOR FROM early;
        SAVEPOINT s;
        ALTER TABLE invoice ADD extra int;
        ROLLBACK TO s;
        CLOSE early;
        ALTER TABLE invoice ADD extra int DEFAULT 3;
        CREATE TYPE level AS ENUM ('low', 'high');
        SELECT sum(extra) FROM invoice;
        SELECT count(*) FROM invoice WHERE (CASE WHEN id > 9 THEN 'low' END)::level IS NULL;
        ROLLBACK;
    """)


@test
def privileges_and_row_security_apply(c):
    c.execute(1, "CREATE ROLE reader")
    compare(c, """
        GRANT SELECT (tenant, id, total) ON invoice TO reader;
        CREATE POLICY own ON invoice USING (customer = current_setting('app.customer')::int);
        CREATE POLICY odd ON invoice AS RESTRICTIVE USING (is_odd(id / 400));
        ALTER TABLE invoice ENABLE ROW LEVEL SECURITY;
        SET app.customer = 7;
        SET ROLE reader;
        SELECT count(*), sum(total) FROM invoice;
        SELECT id FROM invoice WHERE 1 / (id - 7) = 0 ORDER BY id;
        SELECT max(at) FROM invoice;
        SELECT count(*) FROM customer;
        RESET ROLE;
        ALTER TABLE invoice DISABLE ROW LEVEL SECURITY;
    """)


@test
def explain_shows_what_runs_where(c):
    query = "SELECT count(*) FROM invoice WHERE total > 50"
    with connect(c) as session:
        ids = {group: session.value("SELECT nodedb.node_id('node%d')" % node)
               for group, node in HOLDERS.items()}
        planned = fragments(session, query, "COSTS")
        equal({(one["Data Group"], *one["Runs On One of Nodes"]) for one in planned},
              set(ids.items()))
        scans = [node for one in fragments(session, query) for node in nodes_of(one)
                 if node["Node Type"] == "Seq Scan"]
        equal(sum(scan["Actual Rows"] + scan["Rows Removed by Filter"] for scan in scans), 8000)


SLOW = ("SELECT count(*) FROM invoice a JOIN invoice b ON a.tenant = b.tenant"
        " JOIN invoice d ON d.tenant = a.tenant WHERE a.total + b.total + d.total < 0")


def busy_branches(c, node):
    return [int(pid) for pid, in c.execute(
        node, "SELECT pid FROM pg_locks WHERE relation::regclass::text ~ '^invoice_[0-9]+$'")]


@test
def replicas_work_in_parallel_until_the_deadline(c):
    with connect(c) as session:
        pid = int(session.value("SELECT pg_backend_pid()"))
        errors = []
        runner = threading.Thread(target=lambda: errors.append(outcome(session, SLOW)))
        runner.start()
        poll("both replicas at work", lambda: busy_branches(c, 2) and busy_branches(c, 3))
        c.execute(1, "SELECT pg_cancel_backend(%d)" % pid)
        runner.join()
        equal(errors[0][0], "57014")
        poll("idle replicas", lambda: not busy_branches(c, 2) and not busy_branches(c, 3))
        session.execute("SET statement_timeout = '200 ms'")
        fails("57014", session.execute, SLOW)
        session.execute("RESET statement_timeout")
        equal(session.value("SELECT count(*) FROM invoice"), "8000")


@long_test
def the_deadline_holds_while_the_coordinator_is_stopped(c):
    with connect(c) as session:
        pid = int(session.value("SELECT pg_backend_pid()"))
        session.execute("SET statement_timeout = '5 s'")
        runner = threading.Thread(target=outcome, args=(session, SLOW))
        runner.start()
        poll("a replica at work", lambda: busy_branches(c, 2))
        branch, = set(busy_branches(c, 2))
        os.kill(pid, signal.SIGSTOP)
        try:
            poll("an idle branch", lambda: c.value(
                2, "SELECT wait_event IS NOT NULL FROM pg_stat_activity WHERE pid = %d" % branch)
                == "t", 15)
        finally:
            os.kill(pid, signal.SIGCONT)
            runner.join()


@test
def serializable_transactions_conflict_through_fragments(c):
    with connect(c) as first, connect(c) as second:
        for session in first, second:
            session.execute("BEGIN ISOLATION LEVEL SERIALIZABLE")
            equal(session.value("SELECT count(*) FROM invoice WHERE total < 0"), "0")
        first.execute("INSERT INTO invoice (tenant, id, total) VALUES (1, -1, -1); COMMIT")
        fails("40001", second.execute,
              "INSERT INTO invoice (tenant, id, total) VALUES (2, -2, -1); COMMIT")
        first.execute("DELETE FROM invoice WHERE id < 0")


main()
