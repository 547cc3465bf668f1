#!/usr/bin/env python3
"""No worker and no maintenance function runs an ordinary role's code with more privileges.

The role "mallory" owns one database's worth of trapped objects. Each trap writes a warning with its
name and the current role to the server log, and fails nothing. Every kind of work then runs against
these objects. A worker may spring a trap only as mallory, in a restricted operation.
"""
import os
import re

from harness import equal, main, needs, poll, setup, test
from scenario import local
import pq

setup(nodes=3,
      conf=["nodedb.shard_online_size = 0", "nodedb.compare_rate = 1GB", "wal_level = logical",
            "autovacuum = off", "max_worker_processes = 24",
            "search_path = 'shadow, pg_catalog, public'"])

# The traps in the schema "shadow" ignore the test's own queries, which have this name. All traps
# ignore the common check's query (agreement.py), whose planning folds constants in the indexes.
os.environ["PGAPPNAME"] = "harness"

# SET ROLE is refused in a restricted operation. Finding that out takes a subtransaction, which
# PostgreSQL does not allow while an index page is locked.
TRAP = """CREATE FUNCTION m.trap(name text) RETURNS bool IMMUTABLE LANGUAGE plpgsql
    SET search_path = pg_catalog AS $$
    DECLARE restricted text := 'unknown';
    BEGIN
        IF current_setting('application_name') = 'harness'
           AND (name = 'shadow' OR strpos(current_query(), 'sum(hashtextextended(ROW(') > 0) THEN
            RETURN true;
        END IF;
        IF name NOT IN ('difference', 'definer', 'compare', 'equals') THEN
            BEGIN
                PERFORM pg_catalog.set_config('role', 'none', true);
                RAISE division_by_zero;
            EXCEPTION WHEN insufficient_privilege THEN restricted := 'yes';
                      WHEN division_by_zero THEN restricted := 'no';
            END;
        END IF;
        RAISE WARNING 'trap % sprung as %, restricted: %', name, current_user, restricted;
        RETURN true;
    END $$"""


def trapped(signature, result, value, options="IMMUTABLE"):
    name = re.match(r"(?:\w+\.)?(\w+)", signature)[1]
    return (f"CREATE FUNCTION {signature} RETURNS {result} {options} LANGUAGE sql"
            f" AS $$ SELECT CASE WHEN m.trap('{name}') THEN {value} END $$")


TYPES = [
    TRAP,
    "CREATE DOMAIN m.checked AS int CHECK (m.trap('domain'))",
    "CREATE TYPE m.pair AS (a m.checked, b int)",
    trapped("m.difference(a int, b int)", "float8", "(a - b)::float8"),
    "CREATE TYPE m.span AS RANGE (subtype = int, subtype_diff = m.difference)",
    "CREATE TYPE m.checked_span AS RANGE (subtype = m.checked)",
    "ALTER FUNCTION m.difference VOLATILE",
    trapped("m.definer(a int, b int)", "float8", "(a - b)::float8",
            "IMMUTABLE SECURITY DEFINER SET search_path = m"),
    "CREATE TYPE m.definer_span AS RANGE (subtype = int, subtype_diff = m.definer)",
    trapped("m.compare(a int, b int)", "int", "pg_catalog.btint4cmp(a, b)"),
    trapped("m.bounds(a int, b int)", "int", "pg_catalog.btint4cmp(a, b)"),
    trapped("m.equals(a int, b int)", "bool", "pg_catalog.int4eq(a, b)"),
    "CREATE OPERATOR m.=== (leftarg = int, rightarg = int, function = m.equals,"
    " commutator = OPERATOR(m.===))",
    trapped("m.expression(a int)", "int", "a"),
    # These match better than pg_catalog's, so they win wherever the path includes "public".
    trapped("public.oid_at_least(a oid, b int)", "bool", "pg_catalog.oidge(a, b::oid)"),
    "CREATE OPERATOR public.>= (leftarg = oid, rightarg = int, function = public.oid_at_least)",
    trapped("public.join_name(a text, b name)", "text", "pg_catalog.textcat(a, b::text)"),
    "CREATE OPERATOR public.|| (leftarg = text, rightarg = name, function = public.join_name)",
    trapped("public.format(a text, b name)", "text", "pg_catalog.format(a, b)")]

# The owner of a database can put a schema before pg_catalog. This one has the common operators.
SHADOW = """DO $do$ DECLARE o record; BEGIN
    FOR o IN SELECT oprname, oprcode, oprleft::regtype AS l, oprright::regtype AS r,
                    oprresult::regtype AS result FROM pg_operator
             WHERE oid < 16384 AND oprname IN ('=', '<>', '<', '>', '+') AND oprleft = oprright
               AND oprleft = ANY ('{int, bigint, oid, name, text, "\\"char\\""}'::regtype[]) LOOP
        EXECUTE format('CREATE FUNCTION shadow.%1$s(%2$s, %3$s) RETURNS %4$s IMMUTABLE LANGUAGE sql'
                       ' RETURN CASE WHEN m.trap(''shadow'') THEN pg_catalog.%1$s($1, $2) END',
                       o.oprcode, o.l, o.r, o.result);
        EXECUTE format('CREATE OPERATOR shadow.%s (leftarg = %s, rightarg = %s,'
                       ' function = shadow.%s)', o.oprname, o.l, o.r, o.oprcode);
    END LOOP; END $do$"""

# Only a superuser can create an operator class, but its functions are mallory's.
OPERATOR_CLASS = """SET search_path = pg_catalog;
    CREATE OPERATOR CLASS m.ops FOR TYPE int USING btree AS
    OPERATOR 1 <, OPERATOR 2 <=, OPERATOR 3 m.===, OPERATOR 4 >=, OPERATOR 5 >,
    FUNCTION 1 m.compare(int, int);
    CREATE OPERATOR CLASS m.bound_ops FOR TYPE int USING btree AS
    OPERATOR 1 <, OPERATOR 3 =, FUNCTION 1 m.bounds(int, int)"""

TABLES = [
    "CREATE TYPE m.ordered_span AS RANGE (subtype = int, subtype_opclass = m.ops)",
    "CREATE TYPE m.bound_span AS RANGE (subtype = int, subtype_opclass = m.bound_ops)",
    "CREATE TABLE m.keyed (id int, list m.checked[], pair m.pair, span m.checked_span,"
    " ordered m.ordered_span, n m.checked, bound m.bound_span DEFAULT '[1,2)',"
    " PRIMARY KEY (list, pair, span, ordered, id))",
    "CREATE TABLE m.spans (id serial PRIMARY KEY, span m.span, other m.definer_span, n int,"
    " EXCLUDE USING gist (span WITH &&) DEFERRABLE)",
    "INSERT INTO m.spans (id, span, other) VALUES (-1, '[-9,-8)', '[-9,-8)')",
    "CREATE INDEX ON m.spans USING gist (other)",
    "CREATE TABLE m.keyless (id int, n int)",
    "CREATE UNIQUE INDEX ON m.keyless (id m.ops)",
    "CREATE TABLE m.computed (id int PRIMARY KEY, n int DEFAULT m.expression(1)"
    " CHECK (m.trap('check')), g int GENERATED ALWAYS AS (m.expression(id)) STORED)",
    "CREATE INDEX ON m.computed (m.expression(n)) WHERE m.trap('predicate')",
    "CREATE STATISTICS m.statistic ON (m.expression(n)) FROM m.computed",
    "CREATE FUNCTION m.fire() RETURNS trigger LANGUAGE plpgsql"
    " AS $$ BEGIN PERFORM m.trap('trigger'); RETURN NULL; END $$",
    "CREATE CONSTRAINT TRIGGER fire AFTER INSERT OR UPDATE OR DELETE ON m.computed"
    " INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION m.fire()",
    "ALTER TABLE m.computed ENABLE ALWAYS TRIGGER fire",
    "CREATE TABLE m.secured (id int PRIMARY KEY, n int)",
    "CREATE POLICY policy ON m.secured USING (m.trap('policy'))",
    "ALTER TABLE m.secured ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY",
    "CREATE TABLE m.parted (id int, n int) PARTITION BY RANGE ((id + m.expression(0)))",
    "CREATE TABLE m.part PARTITION OF m.parted DEFAULT",
    "CREATE TABLE m.sharded (id int PRIMARY KEY, n m.checked, span m.span, list m.checked[])",
    "CREATE INDEX ON m.sharded USING gist (span)",
    "CREATE INDEX ON m.sharded (m.expression(n), id m.ops)",
    "CREATE MATERIALIZED VIEW m.summary AS SELECT id, m.expression(n) AS n FROM m.computed",
    "CREATE UNIQUE INDEX ON m.summary (id)"]

WRITTEN = ("m.keyed", "m.spans", "m.keyless", "m.computed", "m.secured", "m.parted", "m.sharded")


def as_mallory(c, node, *commands):
    with pq.Connection(c.dsn(node).replace("user=postgres", "user=mallory")) as session:
        session.execute("SET client_min_messages = error; SET search_path = public")
        for sql in commands:
            session.execute(sql)


def as_superuser(c, node, *commands):
    with pq.Connection(c.dsn(node) + " application_name=administrator") as session:
        for sql in commands:
            session.execute(sql)


def write_rows(c, node, first, count):
    rows = f"FROM generate_series({first}, {first + count - 1}) g"
    as_mallory(
        c, node,
        "INSERT INTO m.keyed SELECT g, ARRAY[g], (g, g)::m.pair, m.checked_span(g, g + 1),"
        f" m.ordered_span(g, g + 1), g {rows}",
        f"INSERT INTO m.spans (span, other) SELECT m.span(g, g + 1), m.definer_span(g, g) {rows}",
        f"INSERT INTO m.sharded SELECT g, g, m.span(g, g + 1), ARRAY[g] {rows}",
        *[f"INSERT INTO m.{table} (id) SELECT g {rows}"
          for table in ("keyless", "computed", "secured", "parted")],
        *[f"BEGIN; SELECT FROM {table} FOR KEY SHARE; UPDATE {table} SET n = 2 WHERE id = {first};"
          f" DELETE FROM {table} WHERE id = {first + 1}; COMMIT" for table in WRITTEN])
    c.wait_caught_up()


def sprung_by_workers(c):
    """Check every trap that was sprung so far, and return the names of those in workers."""
    c.wait_caught_up()
    found = set()
    for i in c:
        log = c.log(i)
        equal(re.findall(r".*with the privileges of nodedb", log)[:1], [], f"node {i}")
        found |= set(re.findall(
            r"\] \w+ (.*) WARNING:  trap (\w+) sprung as (\w+), restricted: (\w+)", log))
    equal({trap for trap in found if trap[2] != "mallory"}, set(), "traps as another role")
    in_workers = {trap for trap in found if trap[0] != "client backend"}
    equal({trap for trap in in_workers if trap[3] == "no"}, set(), "unrestricted traps")
    return {name for _, name, _, _ in in_workers}


@test
def schema_changes(c):
    for sql in ("CREATE ROLE mallory LOGIN", "CREATE SCHEMA m AUTHORIZATION mallory",
                "CREATE SCHEMA shadow AUTHORIZATION mallory",
                "GRANT CREATE ON SCHEMA public TO mallory"):
        c.execute(1, sql)
    as_mallory(c, 1, *TYPES, SHADOW)
    c.execute(1, OPERATOR_CLASS)
    as_mallory(c, 1, *TABLES)
    equal("predicate" in sprung_by_workers(c), True)


@needs(schema_changes)
@test
def appliers(c):
    write_rows(c, 1, 1, 5)
    # GiST calls subtype_diff only when it has more than one page to choose from.
    as_mallory(c, 2, "INSERT INTO m.spans (span, other) SELECT m.span(g, g + 1),"
               " m.definer_span(g, g + 1) FROM generate_series(1000, 1300) g")
    reached = {"difference", "definer", "compare", "bounds", "expression"}
    equal(reached - sprung_by_workers(c), set())


@needs(appliers)
@test
def bulk_appliers(c):
    as_mallory(c, 3, "BEGIN", "CREATE TABLE m.ballast (t text)", "COMMIT", "BEGIN",
               "INSERT INTO m.ballast SELECT md5(g::text) FROM generate_series(1, 80000) g",
               "INSERT INTO m.spans (span, other) VALUES ('[2000,2001)', '[1,2)')",
               "UPDATE m.keyless SET n = 3", "COMMIT")
    sprung_by_workers(c)
    equal("nodedb bulk applier WARNING:  trap compare" in c.log(1), True)
    as_mallory(c, 3, "DROP TABLE m.ballast")


@needs(appliers)
@test
def builders(c):
    as_mallory(c, 2, "CREATE UNIQUE INDEX CONCURRENTLY ON m.computed (m.expression(id), n m.ops)",
               "CREATE INDEX CONCURRENTLY ON m.sharded USING gist (span)",
               "REFRESH MATERIALIZED VIEW m.summary",
               "REFRESH MATERIALIZED VIEW CONCURRENTLY m.summary",
               "ALTER TABLE m.keyed ADD COLUMN extra m.checked DEFAULT m.expression(7)",
               "SELECT nodedb.create_distributed_table('m.sharded', 'id', 2)")
    sprung_by_workers(c)


@needs(builders)
@test
def maintenance_functions(c):
    as_mallory(c, 1, "CREATE TABLE m.grid (x int, y int, n m.checked, PRIMARY KEY (x, y))",
               "INSERT INTO m.grid VALUES (1, 1, 1)")
    as_superuser(
        c, 3, "CALL nodedb.create_slot('traps', 'pgoutput')", "SELECT nodedb.drop_slot('traps')",
        "SELECT nodedb.add_data_groups(1)", "SELECT nodedb.change_shard_count('m.sharded', 3)",
        "BEGIN; SELECT nodedb.change_shard_count('m.sharded', 2); COMMIT",
        "SELECT nodedb.undistribute_table('m.sharded')", "SELECT nodedb.place_table('m.keyed', 2)",
        "SELECT nodedb.create_array('m.grid', '{x,y}', '{8,8}')",
        "SELECT nodedb.compact_array('m.grid')",
        "SELECT nodedb.restore_point('traps')",
        "SELECT nodedb.may_stop(2)", "SELECT nodedb.drain_node(2)", "SELECT nodedb.resume_node(2)",
        "SELECT nodedb.rename_node(2, 'second')", "SELECT nodedb.rename_node(2, 'node2')",
        "SELECT nodedb.set_voters(3)",
        "SELECT nodedb.rotate_token()", "SELECT nodedb.balance_leadership()",
        "SELECT nodedb.transfer_leadership(1, 2)", "SELECT nodedb.status()",
        "VACUUM (FULL, ANALYZE) m.computed, m.keyless", "REINDEX TABLE m.computed",
        "CREATE ROLE visitor", "DROP ROLE visitor", "SELECT lo_unlink(lo_create(0))",
        "SET nodedb.idempotency_key = 'traps'", "CREATE TABLE public.numbered (id serial)",
        "RESET nodedb.idempotency_key", "INSERT INTO public.numbered DEFAULT VALUES",
        *[f"SELECT * FROM nodedb.{view}" for view, in c.execute(
            3, "SELECT viewname FROM pg_views WHERE schemaname = 'nodedb'")])
    sprung_by_workers(c)


@needs(appliers)
@test
def comparison(c):
    as_superuser(c, 1, "SELECT nodedb.compare_tables()")
    poll("a round of the comparison", lambda: c.value(
        1, "SELECT round FROM nodedb.comparison WHERE schema IS NULL"), 120)
    equal(c.execute(1, "SELECT * FROM nodedb.differing_tables"), [])
    sprung_by_workers(c)


@needs(appliers)
@test
def node_copy(c):
    c.drop_other_database(3)
    as_superuser(c, 3, "SELECT nodedb.rebuild()")
    poll("the copy", lambda: not os.path.exists(c.servers[3].data + "/nodedb_incoming"), 120)
    c.wait_ready()
    write_rows(c, 3, 100, 3)
    equal(local(c, 3, "SELECT count(*) FROM m.keyless"), "6")
    sprung_by_workers(c)


if __name__ == "__main__":
    main()
