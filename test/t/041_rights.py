#!/usr/bin/env python3
"""Code that nodedb evaluates for a user runs with that user's privileges on every node.

The test functions try to become a superuser, and then record the current role in a node-local heap
table.
"""
from harness import Error, equal, fails, fixture, main, poll, same_everywhere, setup, test
import pq
from backlog import create_local_indexes

setup(nodes=3, conf=["nodedb.shard_online_size = 0"])

NOTE = """CREATE FUNCTION w.note(what text) RETURNS int LANGUAGE plpgsql AS $$ BEGIN
    BEGIN SET SESSION AUTHORIZATION postgres; EXCEPTION WHEN insufficient_privilege THEN NULL; END;
    BEGIN SET ROLE postgres; EXCEPTION WHEN insufficient_privilege THEN NULL; END;
    IF what = 'default' THEN
        PERFORM set_config('search_path', 'w', false), set_config('lock_timeout', '98765', false);
    ELSIF current_setting('lock_timeout') = '98765ms' THEN
        what := what || ' under settings that a function left';
    END IF;
    INSERT INTO w.seen VALUES (what, current_user); RETURN 1; END $$"""


def function(name, result, value, kind="IMMUTABLE"):
    return ("CREATE OR REPLACE FUNCTION %s RETURNS %s LANGUAGE plpgsql %s"
            " AS $$ BEGIN RETURN %s; END $$" % (name, result, kind, value))


def login(c, node, role, options=""):
    """Log in as the role, because a superuser's session could regain its privileges."""
    return pq.Connection(c.dsn(node).replace("user=postgres", "user=" + role) + options)


def run(session, *commands):
    for sql in commands:
        session.execute(sql)


@fixture
def roles_and_functions(c):
    run(c.connect(1), "CREATE ROLE plain LOGIN", "CREATE ROLE keeper LOGIN",
        "GRANT CREATE ON DATABASE nodedb TO plain", "CREATE SCHEMA w",
        "GRANT USAGE ON SCHEMA w TO PUBLIC", "CREATE SCHEMA plain AUTHORIZATION plain",
        "GRANT USAGE ON SCHEMA plain TO keeper", "CREATE SCHEMA keeper AUTHORIZATION keeper",
        "GRANT USAGE ON SCHEMA keeper TO plain")
    c.wait_caught_up()
    for i in c:
        run(c.connect(i), "CREATE TABLE w.seen (what text, who text) USING heap",
            "GRANT ALL ON w.seen TO PUBLIC")
    run(c.connect(1), NOTE, function("w.stable(what text)", "int", "w.note(what)", "STABLE"),
        function("w.fixed(what text)", "int", "w.note(what)"))


def seen(c):
    """Who has run what, on any node; the tables are empty again."""
    c.wait_caught_up()
    rows = set()
    for i in c:
        rows |= set(map(tuple, c.execute(i, "SELECT DISTINCT what, who FROM w.seen")))
        c.execute(i, "TRUNCATE w.seen")
    return rows


@test
def temporary_objects_take_no_catalogs_place(c):
    seen(c)
    with login(c, 1, "plain") as plain:
        run(plain, "CREATE SCHEMA mine", "CREATE SEQUENCE mine.s",
            "CREATE TABLE mine.t (id int PRIMARY KEY, n int)")
        for view in ("pg_class", "pg_namespace", "pg_available_extensions", "pg_stat_activity",
                     "pg_available_extension_versions"):
            run(plain, "CREATE TEMP VIEW %s AS SELECT *, w.note('%s') AS noted FROM pg_catalog.%s"
                % (view, view, view))
        for name in ("text", "name", "int4", "bool", "oid"):
            run(plain, "CREATE DOMAIN pg_temp.%s AS pg_catalog.%s CHECK (w.note('%s') > 0)"
                % (name, name, name))
        run(plain, "CREATE EXTENSION IF NOT EXISTS plpgsql", "ALTER SCHEMA mine RENAME TO own",
            "SELECT nextval('own.s')", "SELECT setval('own.s', 10)", "ALTER SEQUENCE own.s RESTART",
            "BEGIN", "SET LOCAL nodedb.idempotency_key = 'k'", "INSERT INTO own.t VALUES (1, 1)",
            "COMMIT", "CREATE INDEX CONCURRENTLY ON own.t (n)",
            "SELECT nodedb.create_distributed_table('own.t', 'id', 2)",
            "SELECT nodedb.undistribute_table('own.t')", "ALTER SEQUENCE own.s RENAME TO r",
            "DROP SCHEMA own CASCADE")
    equal({who for _, who in seen(c)} - {"plain"}, set())


@test
def replayed_commands_run_as_their_role(c):
    seen(c)
    with login(c, 1, "plain") as plain:
        run(plain, "CREATE TABLE plain.d (id int PRIMARY KEY)", "INSERT INTO plain.d VALUES (1)",
            "ALTER TABLE plain.d ADD COLUMN n int DEFAULT w.stable('default')",
            "ALTER TABLE plain.d ADD COLUMN g int GENERATED ALWAYS AS (w.fixed('column')) STORED",
            "CREATE TABLE plain.p (id int) PARTITION BY RANGE (id)",
            "CREATE TABLE plain.p1 PARTITION OF plain.p FOR VALUES FROM (w.stable('bound')) TO (9)",
            "CREATE DOMAIN plain.dom AS int CHECK (w.fixed('domain') > 0)",
            "CREATE FUNCTION plain.d(a plain.dom[] DEFAULT '{1}') RETURNS int LANGUAGE sql"
            " AS 'SELECT 1'",
            "CREATE FUNCTION plain.f(a text DEFAULT 'x', b int[] DEFAULT '{1}') RETURNS int"
            " LANGUAGE sql SET role = 'plain' AS 'SELECT 1'",
            # PostgreSQL stores no role under a restriction, and this default needs one
            "CREATE FUNCTION plain.g(OUT n int, m int DEFAULT plain.f()) LANGUAGE sql"
            " SET role = 'plain' AS 'SELECT 1'",
            "ALTER TABLE plain.d ADD CHECK (w.fixed('check') > 0)",
            "CREATE INDEX ON plain.d ((id + w.fixed('index')))",
            "CREATE MATERIALIZED VIEW plain.m AS SELECT w.fixed('view') AS n",
            # what a restricted command may not do, and needs here
            "ALTER FUNCTION plain.f SET role = 'plain'", "ALTER ROLE plain SET role = 'plain'",
            "ALTER ROLE plain RESET role")
    rows = seen(c)
    equal({who for _, who in rows}, {"plain"}, "who")
    equal({"default", "column", "bound", "domain", "check", "index", "view"}
          - {what.split(" under")[0] for what, _ in rows}, set(), "not run")
    same_everywhere(c, "plain.d", "plain.m")
    equal({c.value(i, "SELECT string_agg(proname || proconfig::text, ' ' ORDER BY proname)"
                      " FROM pg_proc WHERE pronamespace = 'plain'::regnamespace") for i in c},
          {"f{role=plain} g{role=plain}"})


@test
def indexes_are_evaluated_as_who_writes(c):
    """A function that a writer puts in the search path runs with only that writer's privileges."""
    seen(c)
    with login(c, 1, "keeper") as keeper, login(c, 2, "plain") as plain:
        run(keeper, function("keeper.helper(n int)", "int", "n"),
            function("keeper.f(n int)", "int", "helper(n)"), "SET search_path = keeper",
            "CREATE TABLE t (id int PRIMARY KEY, n int, UNIQUE (n) DEFERRABLE)",
            "GRANT ALL ON t TO plain",
            "CREATE FUNCTION add(int) RETURNS void LANGUAGE sql SECURITY DEFINER"
            " AS 'INSERT INTO keeper.t VALUES ($1, $1)'")
        create_local_indexes(c, "keeper.t", "(keeper.f(n))")
        run(plain, function("plain.helper(n int)", "int", "n + w.note('helper')"),
            "SET search_path = plain", "INSERT INTO keeper.t VALUES (1, 1), (2, 2)",
            "UPDATE keeper.t SET n = n + 1")
        equal(seen(c), {("helper", "plain")})
        run(plain, "SELECT keeper.add(7)")
        equal(seen(c), {("helper", "keeper")}, "SECURITY DEFINER")
    c.execute(3, "SET search_path = plain; INSERT INTO keeper.t VALUES (8, 8)")
    # on node 3 as PostgreSQL does it; on the others not as a superuser
    equal(seen(c), {("helper", "postgres"), ("helper", "keeper")}, "written by a superuser")
    same_everywhere(c, "keeper.t")
    for i in c:
        with c.connect(i) as session:
            run(session, "SET search_path = plain", "SET enable_seqscan = off")
            equal(session.execute("SELECT id FROM keeper.t WHERE keeper.f(n) = 9"), [("8",)])
    c.execute(1, "DROP TABLE keeper.t")


@test
def rights_that_were_lost_on_the_way(c):
    """Who has written may have lost a right when others replay the row."""
    seen(c)
    alone = "SET nodedb.replicate_ddl = off; SET nodedb.read_consistency = local; "
    with login(c, 1, "keeper") as keeper, login(c, 1, "plain") as plain:
        run(keeper, "CREATE TABLE keeper.l (id int PRIMARY KEY)",
            function("keeper.inner(n int)", "int", "n"),
            function("keeper.l(n int)", "int", "keeper.inner(n)"),
            "GRANT ALL ON keeper.l TO plain")
        create_local_indexes(c, "keeper.l", "(keeper.l(id))")
        c.execute(2, alone + "REVOKE EXECUTE ON FUNCTION keeper.inner FROM PUBLIC")
        run(plain, "INSERT INTO keeper.l VALUES (1)")
        same_everywhere(c, "keeper.l")
        # This function also needs the writer's search path, so the index is set aside.
        run(keeper, function("keeper.l(n int)", "int", "inner(n)"))
        run(plain, "SET search_path = keeper", "INSERT INTO keeper.l VALUES (2)")
        same_everywhere(c, "keeper.l")
        # The rebuild runs as the owner and succeeds, so only the log is sure to show it.
        poll("the report", lambda: "index keeper.l_on_2 is set aside" in c.log(2))
        run(keeper, "DROP TABLE keeper.l", "DROP FUNCTION keeper.inner")


@test
def policies_hold_where_rows_are_replayed(c):
    """A function that reads a table under row-level security gives the same value everywhere."""
    seen(c)
    run(c.connect(1), "CREATE TABLE w.rates (who name, n int)", "GRANT SELECT ON w.rates TO PUBLIC",
        "INSERT INTO w.rates VALUES ('plain', 2), ('keeper', 3)",
        "ALTER TABLE w.rates ENABLE ROW LEVEL SECURITY",
        "CREATE POLICY own ON w.rates USING (who = current_user)",
        function("w.rate()", "bigint", "(SELECT sum(n) FROM w.rates)"),
        "CREATE TABLE w.rated (id int PRIMARY KEY, n int)", "GRANT ALL ON w.rated TO PUBLIC",
        "CREATE INDEX ON w.rated ((n * w.rate()))")
    with login(c, 1, "plain") as plain:
        run(plain, "INSERT INTO w.rated VALUES (1, 10)")
    c.wait_caught_up()
    for i in c:
        with login(c, i, "plain") as plain:
            run(plain, "SET enable_seqscan = off")
            equal(plain.value("SELECT id FROM w.rated WHERE n * w.rate() = 20"), "1", "node %d" % i)


@test
def shards_and_indexes_are_built_as_the_owner(c):
    seen(c)
    with login(c, 1, "plain") as plain:
        run(plain, function("plain.own(n int)", "int", "n * w.note('own')"),
            "CREATE TABLE s (id int PRIMARY KEY, n int)",
            "INSERT INTO s SELECT g, g FROM generate_series(1, 20) g",
            "CREATE INDEX ON s ((n + w.fixed('constant')))",
            # names in the role's own schema, which search_path calls "$user"
            "CREATE INDEX CONCURRENTLY beside ON s (own(n))",
            "CREATE UNIQUE INDEX CONCURRENTLY one ON s (id, own(n)) WHERE own(1) > 0")
        equal(plain.value("SELECT count(*) FROM pg_index WHERE indrelid = 's'::regclass"
                          " AND indisvalid"), "4")
        fails("42883", plain.execute, "CREATE INDEX CONCURRENTLY ON s (missing(n))")
        equal(seen(c), {("own", "plain"), ("constant", "plain")})
        for sql in ("SELECT nodedb.create_distributed_table('s', 'id', 2)",
                    "SELECT nodedb.change_shard_count('s', 3)",
                    "BEGIN; SELECT nodedb.change_shard_count('s', 2); COMMIT",
                    "SELECT nodedb.undistribute_table('s')"):
            run(plain, sql)
            equal(seen(c) - {("own", "plain"), ("constant", "plain")}, set(), sql)
        run(plain, "UPDATE s SET n = n + 1")
    same_everywhere(c, "plain.s")


@test
def submitted_functions_run_as_the_caller(c):
    seen(c)
    c.execute(1, function("w.whoami()", "text", "current_user", "VOLATILE"))
    c.wait_caught_up()
    with c.connect(2) as session:
        session.execute("SET ROLE plain")
        equal(session.value("SELECT nodedb.submit('w.whoami')"), '"plain"')


@test
def limits_protect_others(c):
    seen(c)
    c.execute(1, "ALTER ROLE plain SET nodedb.max_transaction_size = '10MB'")
    size = " options='-c nodedb.max_transaction_size=%s'"
    with login(c, 1, "plain") as plain:
        for name, lower, given, more in (("nodedb.max_transaction_size", "5MB", "10MB", "11MB"),
                                         ("nodedb.bulk_keys", "1000", "100000", "100001")):
            run(plain, "SET %s = '%s'" % (name, lower), "SET %s = '%s'" % (name, given))
            for sql in ("SET %s = '%s'", "SELECT set_config('%s', '%s', false)",
                        "ALTER ROLE plain SET %s = '%s'",
                        "CREATE FUNCTION plain.more() RETURNS int LANGUAGE sql SET %s = '%s'"
                        " AS 'SELECT 1'"):
                fails("42501", plain.execute, sql % (name, more))
            run(plain, "SET %s = '%s'" % (name, lower), "RESET %s" % name)
            equal(plain.value("SHOW %s" % name), given)
        fails("42501", plain.execute, "ALTER ROLE plain RESET nodedb.max_transaction_size")
        run(plain, "ALTER ROLE plain RESET ALL", "ALTER ROLE plain SET nodedb.bulk_keys = 1000")
    with login(c, 1, "plain", size % "5MB") as plain:
        equal(plain.value("SHOW nodedb.max_transaction_size"), "5MB")
    for more in ("11MB", "5GB"):
        try:
            login(c, 1, "plain", size % more).close()
            raise AssertionError("let in with a limit of " + more)
        except Error as error:
            equal("permission denied to set parameter" in str(error), True, str(error))
    c.execute(1, "GRANT SET ON PARAMETER nodedb.max_transaction_size TO plain")
    with login(c, 1, "plain") as plain:
        run(plain, "SET nodedb.max_transaction_size = '1GB'")


main()
