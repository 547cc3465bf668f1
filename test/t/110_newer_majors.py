#!/usr/bin/env python3
"""Features of PostgreSQL 16 to 18 work on replicated tables, or are refused with a hint."""
import subprocess

from harness import equal, fails, main, poll, same_everywhere, setup, skip, test
from scenario import Session, overtake, release, stopped, wait_until_blocked
import cluster
import content
import pq
import skips
from postgres import BIN, MAJOR

if MAJOR < 16:
    skip("needs PostgreSQL 16 or later")

setup(nodes=3, conf=["nodedb.schema_wait = 60000"])


def since(major):
    """A test of what that version brought."""
    if MAJOR >= major:
        return test
    return lambda function: skips.report(function.__name__, "needs PostgreSQL %d" % major)


def everywhere(c, query, wanted):
    c.wait_caught_up()
    for i in c:
        equal([tuple(row) for row in c.execute(i, query)], wanted, "node %d" % i)


@since(16)
def copy_draws_values_for_default_markers(c):
    c.execute(1, "CREATE TABLE marked (id bigserial PRIMARY KEY, note text)")
    for i in c:
        c.execute(i, r"COPY marked FROM PROGRAM 'printf \\D\\tx\\n\\D\\ty\\n'"
                     r" (DEFAULT '\D')")
    everywhere(c, "SELECT count(DISTINCT id), count(*) FROM marked", [("6", "6")])


@since(16)
def a_role_that_makes_roles_gets_the_same_rights_on_all_nodes(c):
    c.execute(1, "CREATE ROLE maker CREATEROLE LOGIN; GRANT CREATE ON DATABASE nodedb TO maker;"
                 "ALTER ROLE maker SET createrole_self_grant = 'set, inherit'")
    with c.connect(2) as connection:
        connection.execute("SET SESSION AUTHORIZATION maker")
        connection.execute("SET createrole_self_grant = 'set'")
        connection.execute("CREATE ROLE made")
    everywhere(c, """SELECT admin_option, inherit_option, set_option FROM pg_auth_members
                     WHERE roleid = 'made'::regrole AND member = 'maker'::regrole ORDER BY 1""",
               [("f", "f", "t"), ("t", "f", "f")])


@since(16)
def statements_with_new_random_functions_are_retried(c):
    calls = {16: "random_normal(), array_shuffle('{1,2}'::int[]), array_sample('{1,2}'::int[], 1)",
             17: "random(1, 9), random(1::bigint, 9), random(1.0, 9.0)",
             18: "uuidv4(), uuidv7(), uuidv7('1 day')"}
    c.execute(1, "CREATE TABLE drawn (id int PRIMARY KEY, n int, v text);"
                 "INSERT INTO drawn VALUES (1, 0)")
    c.wait_caught_up()
    with Session(c, 1, "SET nodedb.stop_at = 'before-propose'") as session:
        session.start("UPDATE drawn SET n = n + 1, v = concat(%s)"
                      % ", ".join(calls[major] for major in calls if major <= MAJOR))
        stopped(c, 1, "before-propose", session.pid)
        overtake(c, 2, "UPDATE drawn SET n = n + 10")
        poll("the end of its attempts",
             lambda: not session.busy() or (release(c, 1, "before-propose"), False)[1])
        equal(session.end(), "ok")
    everywhere(c, "SELECT n FROM drawn", [("11",)])


def run_on_all_nodes_in_turn(c, script):
    """Run each statement on the next node, and then compare the nodes' catalogs and rows."""
    for i, statement in enumerate(script.strip().split(";\n")):
        c.execute(i % 3 + 1, statement)
    content.same_everywhere(c)


@since(16)
def commands_of_16_are_replicated(c):
    run_on_all_nodes_in_turn(c, """
        CREATE TABLE stored (id serial PRIMARY KEY, a text STORAGE EXTERNAL, b int DEFAULT 0x1_0,
                             j json DEFAULT JSON_OBJECT('a': 1) CHECK (j IS JSON OBJECT));
        INSERT INTO stored (a) VALUES (repeat('x', 9000));
        ALTER TABLE stored ALTER a SET STORAGE DEFAULT;
        CREATE STATISTICS ON id, b FROM stored;
        CREATE INDEX ON stored USING brin (b);
        UPDATE stored SET b = 1_000;
        CREATE TABLE stored_copy AS SELECT * FROM (SELECT id, JSON_ARRAY(b) AS j FROM stored);
        CREATE ROLE giver;
        CREATE ROLE taker;
        GRANT giver TO taker WITH INHERIT FALSE, SET TRUE;
        REVOKE SET OPTION FOR giver FROM taker;
        VACUUM (PROCESS_MAIN false, SKIP_DATABASE_STATS, BUFFER_USAGE_LIMIT '1MB') stored;
        REINDEX DATABASE;
        DELETE FROM stored WHERE b = 1000""")
    everywhere(c, "SELECT inherit_option, set_option FROM pg_auth_members"
                  " WHERE member = 'taker'::regrole", [("f", "f")])


@since(17)
def commands_of_17_are_replicated(c):
    run_on_all_nodes_in_turn(c, """
        CREATE TABLE split (id int GENERATED ALWAYS AS IDENTITY, k int, EXCLUDE (k WITH =))
            PARTITION BY LIST (k);
        CREATE TABLE split_rest PARTITION OF split DEFAULT;
        INSERT INTO split_rest (k) VALUES (1);
        INSERT INTO split_rest (k) VALUES (2);
        INSERT INTO split (k) VALUES (3);
        COPY split_rest (k) FROM PROGRAM 'echo 4; echo bad; echo 5' (ON_ERROR ignore);
        ALTER TABLE split ALTER k SET STATISTICS 5;
        ALTER TABLE split ALTER k SET STATISTICS DEFAULT;
        ALTER TABLE split_rest SET ACCESS METHOD DEFAULT;
        CREATE DOMAIN required AS int;
        ALTER DOMAIN required ADD CONSTRAINT is_there NOT NULL;
        CREATE OPERATOR === (FUNCTION = int4eq, LEFTARG = int, RIGHTARG = int);
        ALTER OPERATOR === (int, int) SET (COMMUTATOR = ===, HASHES);
        CREATE COLLATION simple_case (PROVIDER = builtin, LOCALE = 'C.UTF-8');
        CREATE VIEW split_view AS SELECT k FROM split;
        MERGE INTO split_view v USING JSON_TABLE('[6]', '$[*]' COLUMNS (k int PATH '$')) j
            ON v.k = j.k WHEN NOT MATCHED THEN INSERT VALUES (j.k);
        CREATE FUNCTION ignore_event() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
        CREATE EVENT TRIGGER at_reindex ON ddl_command_end WHEN TAG IN ('REINDEX')
            EXECUTE FUNCTION ignore_event();
        REINDEX TABLE split_rest;
        DROP EVENT TRIGGER at_reindex""")
    everywhere(c, "SELECT count(DISTINCT id), sum(k) FROM split", [("6", "21")])
    fails("23P01", c.execute, 2, "INSERT INTO split (k) VALUES (6)")


def methods(pattern):
    return ("SELECT relname, amname FROM pg_class LEFT JOIN pg_am a ON a.oid = relam"
            " WHERE relname ~ '%s' ORDER BY 1" % pattern)


@since(17)
def partitions_inherit_the_access_method_and_the_scope(c):
    c.execute(1, "CREATE TABLE everyones (k int) PARTITION BY LIST (k)")
    error = fails("0A000", c.execute, 1, "ALTER TABLE everyones SET ACCESS METHOD heap")
    equal(bool(error.hint), True, "a hint")
    c.execute(2, "ALTER TABLE everyones SET ACCESS METHOD nodedb")
    with c.connect(3) as connection:
        connection.execute("SET default_table_access_method = heap")
        connection.execute("CREATE TABLE everyones_1 PARTITION OF everyones FOR VALUES IN (1)")
        connection.execute("INSERT INTO everyones VALUES (1)")
    c.execute(1, "ALTER TABLE everyones SET ACCESS METHOD DEFAULT")
    everywhere(c, methods("^everyones"), [("everyones", None), ("everyones_1", "nodedb")])
    everywhere(c, "TABLE everyones", [("1",)])

    c.execute(1, "CREATE TABLE mine (k int) PARTITION BY LIST (k) USING heap")
    c.execute(1, "CREATE TABLE mine_1 PARTITION OF mine FOR VALUES IN (1)")
    fails("0A000", c.execute, 1, "ALTER TABLE mine SET ACCESS METHOD nodedb")
    c.wait_caught_up()
    equal([[tuple(row) for row in c.execute(i, methods("^mine"))] for i in c],
          [[("mine", "heap"), ("mine_1", "heap")], [], []])
    c.execute(1, "DROP TABLE mine")


@since(17)
def dumps_of_partitioned_tables_with_an_access_method_are_restored(c):
    for method, database in (("heap", "postgres"), ("nodedb", "nodedb")):
        name, source = "dumped_" + method, c.servers[1].dsn(database)
        with pq.Connection(source, 60) as connection:
            connection.execute("CREATE TABLE {0} (k int) PARTITION BY LIST (k) USING {1};"
                               "CREATE TABLE {0}_1 PARTITION OF {0} FOR VALUES IN (1)"
                               .format(name, method))
            dump = subprocess.check_output([BIN + "/pg_dump", "-t", name + "*", source])
            connection.execute("DROP TABLE " + name)
        subprocess.run([BIN + "/psql", "-Xq", "-v", "ON_ERROR_STOP=1", c.dsn(1)], input=dump,
                       stdout=subprocess.DEVNULL, check=True)
        c.execute(2, "CREATE TABLE {0}_2 PARTITION OF {0} FOR VALUES IN (2)".format(name))
        c.execute(3, "INSERT INTO %s VALUES (1), (2)" % name)
        everywhere(c, "SELECT count(*) FROM " + name, [("2",)])


@since(17)
def waits_have_names(c):
    poll("the applier without work", lambda: c.value(
        2, "SELECT 1 FROM pg_stat_activity WHERE backend_type = 'nodedb applier' "
           "AND wait_event_type = 'Extension' AND wait_event = 'NodedbApplierMain'"))


@since(17)
def transaction_timeout_ends_no_worker(c):
    """It is armed in every process that begins a transaction."""
    c.execute(1, """CREATE TABLE slow (id int PRIMARY KEY);
                    CREATE FUNCTION slowly(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS
                    'BEGIN PERFORM pg_catalog.pg_sleep(1.5); RETURN $1; END';
                    INSERT INTO slow VALUES (1)""")
    c.servers[2].configure("transaction_timeout = '1s'")
    c.restart(2)
    with c.connect(1, 60) as connection:
        connection.execute("CREATE INDEX slow_index ON slow (slowly(id))")
    everywhere(c, "SELECT count(*) FROM pg_indexes WHERE indexname = 'slow_index'", [("1",)])
    equal("due to transaction timeout" in c.log(2), False, "a worker was ended")
    fails("25P04", c.execute, 2, "BEGIN; SELECT pg_sleep(10); COMMIT")
    c.servers[2].configure("transaction_timeout = 0")
    c.restart(2)
    c.wait_ready()


@since(17)
def transaction_timeout_ends_nothing_that_others_may_have(c):
    c.execute(1, "CREATE TABLE proposed (id int)")
    with Session(c, 2, "SET transaction_timeout = '500ms'",
                 "SET nodedb.stop_at = 'proposed'") as session:
        session.start("INSERT INTO proposed VALUES (1)")
        stopped(c, 2, "proposed", session.pid)
        poll("the end of its time", lambda: c.value(
            1, "SELECT clock_timestamp() > $1::timestamptz + interval '1 s'", c.value(
                2, "SELECT xact_start FROM pg_stat_activity WHERE pid = $1", session.pid)) == "t")
        release(c, 2, "proposed")
        equal(session.end(), "ok")
    everywhere(c, "SELECT id FROM proposed", [("1",)])


@since(17)
def indexes_are_built_with_the_same_search_path_everywhere(c):
    c.execute(1, """CREATE TABLE searched (id int PRIMARY KEY, n int);
                    INSERT INTO searched VALUES (1, 1);
                    CREATE FUNCTION inner_one(int) RETURNS int IMMUTABLE LANGUAGE sql
                    AS 'SELECT $1';
                    CREATE FUNCTION outer_one(int) RETURNS int IMMUTABLE LANGUAGE plpgsql
                    AS 'BEGIN RETURN inner_one($1); END'""")
    fails("42883", c.execute, 1, "CREATE INDEX ON searched (outer_one(n))")
    c.execute(2, "ALTER FUNCTION outer_one(int) SET search_path = public")
    c.execute(2, "CREATE INDEX found ON searched (outer_one(n))")
    c.execute(3, "INSERT INTO searched VALUES (2, 2)")
    everywhere(c, "SELECT count(*) FROM pg_index WHERE indrelid = 'searched'::regclass", [("2",)])
    same_everywhere(c, "searched")


@since(17)
def maintain_is_granted_everywhere(c):
    c.execute(1, """CREATE ROLE keeper LOGIN; CREATE TABLE kept (id int PRIMARY KEY);
                    INSERT INTO kept VALUES (1);
                    CREATE MATERIALIZED VIEW kept_view AS SELECT count(*) AS n FROM kept;
                    GRANT MAINTAIN ON kept, kept_view TO keeper; INSERT INTO kept VALUES (2)""")
    for i in c:
        c.wait_caught_up()
        with c.connect(i) as connection:
            connection.execute("SET SESSION AUTHORIZATION keeper")
            for command in ("VACUUM kept", "ANALYZE kept", "REINDEX TABLE kept",
                            "REFRESH MATERIALIZED VIEW kept_view"):
                connection.execute(command)
    everywhere(c, "SELECT n FROM kept_view", [("2",)])


@since(17)
def merge_returns_its_rows(c):
    c.execute(1, """CREATE TABLE merged (id int PRIMARY KEY, n int);
                    INSERT INTO merged VALUES (1, 1), (2, 2)""")
    c.wait_caught_up()
    equal(sorted(map(tuple, c.execute(2, """
        MERGE INTO merged m USING (VALUES (2), (3)) v (id) ON m.id = v.id
        WHEN MATCHED THEN UPDATE SET n = n + 10
        WHEN NOT MATCHED THEN INSERT VALUES (v.id, 0)
        WHEN NOT MATCHED BY SOURCE THEN DELETE RETURNING merge_action(), m.id, m.n"""))),
          [("DELETE", "1", "1"), ("INSERT", "3", "0"), ("UPDATE", "2", "12")])
    everywhere(c, "SELECT id, n FROM merged ORDER BY id", [("2", "12"), ("3", "0")])


@since(17)
def generated_columns_get_another_expression(c):
    c.execute(1, """CREATE TABLE twice (id int PRIMARY KEY,
                                        d int GENERATED ALWAYS AS (id * 2) STORED);
                    INSERT INTO twice VALUES (1), (2)""")
    c.execute(2, "ALTER TABLE twice ALTER d SET EXPRESSION AS (id * 3)")
    everywhere(c, "SELECT id, d FROM twice ORDER BY id", [("1", "3"), ("2", "6")])


@since(17)
def login_triggers_run_on_every_node(c):
    c.execute(1, """CREATE TABLE logins (node text, at timestamptz DEFAULT clock_timestamp());
                    CREATE FUNCTION note_login() RETURNS event_trigger LANGUAGE plpgsql AS
                    'BEGIN IF session_user = ''visitor'' THEN
                     INSERT INTO logins VALUES (''one''); END IF; END';
                    CREATE ROLE visitor LOGIN; GRANT INSERT ON logins TO visitor;
                    CREATE EVENT TRIGGER at_login ON login EXECUTE FUNCTION note_login();
                    ALTER EVENT TRIGGER at_login ENABLE ALWAYS""")
    c.wait_caught_up()
    for i in c:
        pq.Connection(c.dsn(i).replace("user=postgres", "user=visitor"), 30).close()
    everywhere(c, "SELECT count(*) FROM logins", [("3",)])
    c.execute(2, "DROP EVENT TRIGGER at_login")


@since(18)
def virtual_columns_are_computed_where_they_are_read(c):
    c.execute(1, """CREATE TABLE shown (id int PRIMARY KEY, a int,
                                        double int GENERATED ALWAYS AS (a * 2));
                    INSERT INTO shown (id, a) SELECT g, g FROM generate_series(1, 5) g""")
    c.wait_caught_up()
    c.execute(2, "UPDATE shown SET a = 7 WHERE double = 4; DELETE FROM shown WHERE double = 6")
    c.execute(3, "ALTER TABLE shown ADD half int GENERATED ALWAYS AS (a / 2) VIRTUAL")
    everywhere(c, "SELECT id, double, half FROM shown ORDER BY id",
               [("1", "2", "0"), ("2", "14", "3"), ("4", "8", "2"), ("5", "10", "2")])
    same_everywhere(c, "shown")
    c.execute(1, """CREATE TABLE bare (a int, v int GENERATED ALWAYS AS (a + 1));
                    INSERT INTO bare VALUES (1), (1), (2)""")
    c.wait_caught_up()
    c.execute(2, "DELETE FROM bare WHERE v = 3; UPDATE bare SET a = 5 WHERE v = 2")
    everywhere(c, "SELECT a, v FROM bare", [("5", "6"), ("5", "6")])


@since(18)
def not_null_constraints_are_the_same_everywhere(c):
    c.execute(1, """CREATE TABLE filled (id int PRIMARY KEY, a int CONSTRAINT has_a NOT NULL,
                                         b int);
                    INSERT INTO filled VALUES (1, 1, NULL)""")
    c.execute(2, "ALTER TABLE filled ADD CONSTRAINT has_b NOT NULL b NOT VALID")
    fails("23502", c.execute, 3, "INSERT INTO filled VALUES (2, 2, NULL)")
    fails("23502", c.execute, 3, "ALTER TABLE filled VALIDATE CONSTRAINT has_b")
    c.execute(3, "UPDATE filled SET b = 1")
    c.execute(1, "ALTER TABLE filled VALIDATE CONSTRAINT has_b")
    c.execute(1, """CREATE TABLE parted (id int, n int) PARTITION BY LIST (id);
                    CREATE TABLE part (n int CONSTRAINT own NOT NULL, id int);
                    ALTER TABLE parted ADD CONSTRAINT filled_n NOT NULL n NOT VALID;
                    ALTER TABLE parted ATTACH PARTITION part FOR VALUES IN (1)""")
    c.execute(2, "ALTER TABLE parted VALIDATE CONSTRAINT filled_n")
    everywhere(c, """SELECT conname, convalidated FROM pg_constraint WHERE contype = 'n'
                     AND conrelid IN ('parted'::regclass, 'part'::regclass) ORDER BY 1""",
               [("filled_n", "t"), ("own", "t")])
    everywhere(c, """SELECT conname, contype, convalidated, connoinherit FROM pg_constraint
                     WHERE conrelid = 'filled'::regclass ORDER BY 1""",
               [("filled_id_not_null", "n", "t", "f"), ("filled_pkey", "p", "t", "t"),
                ("has_a", "n", "t", "f"), ("has_b", "n", "t", "f")])


@since(18)
def not_null_constraints_go_to_the_shards(c):
    c.execute(1, """CREATE TABLE spread (id int PRIMARY KEY, a int CONSTRAINT a_there NOT NULL);
                    INSERT INTO spread SELECT g, g FROM generate_series(1, 40) g""")
    c.execute(1, "SELECT nodedb.create_distributed_table('spread', 'id', 4)")
    everywhere(c, """SELECT DISTINCT c.conname, c.conislocal, c.coninhcount, c.convalidated
                     FROM pg_constraint c JOIN pg_inherits i ON i.inhrelid = c.conrelid
                     WHERE i.inhparent = 'spread'::regclass AND c.contype = 'n' ORDER BY 1""",
               [("a_there", "f", "1", "t"), ("spread_id_not_null", "f", "1", "t")])
    fails("23502", c.execute, 2, "INSERT INTO spread VALUES (100, NULL)")
    c.execute(2, "ALTER TABLE spread ALTER a DROP NOT NULL")
    c.execute(3, "INSERT INTO spread VALUES (100, NULL)")
    everywhere(c, "SELECT count(*) FROM spread", [("41",)])


@since(18)
def constraints_that_are_not_enforced(c):
    c.execute(1, """CREATE TABLE loose (id int PRIMARY KEY, n int,
                                        CONSTRAINT positive CHECK (n > 0) NOT ENFORCED);
                    INSERT INTO loose VALUES (1, -1)""")
    c.execute(2, "ALTER TABLE loose ADD CONSTRAINT small CHECK (n < 0) NOT ENFORCED")
    c.execute(2, """CREATE TABLE hanging (id int PRIMARY KEY,
                                          up int CONSTRAINT hangs REFERENCES loose NOT ENFORCED)""")
    c.execute(3, "INSERT INTO hanging VALUES (1, 77)")
    fails("23503", c.execute, 1, "ALTER TABLE hanging ALTER CONSTRAINT hangs ENFORCED")
    c.execute(1, "UPDATE hanging SET up = 1")
    c.execute(2, "ALTER TABLE hanging ALTER CONSTRAINT hangs ENFORCED")
    fails("23503", c.execute, 3, "INSERT INTO hanging VALUES (2, 78)")
    everywhere(c, """SELECT conname, conenforced, convalidated FROM pg_constraint
                     WHERE conname IN ('positive', 'small', 'hangs') ORDER BY 1""",
               [("hangs", "t", "t"), ("positive", "f", "f"), ("small", "f", "f")])


@since(18)
def keys_without_overlaps(c):
    c.execute(1, """CREATE EXTENSION IF NOT EXISTS btree_gist;
                    CREATE TABLE booked (room int, during int4range, who text,
                                         PRIMARY KEY (room, during WITHOUT OVERLAPS));
                    INSERT INTO booked VALUES (1, '[1,5)', 'a'), (1, '[5,9)', 'b'),
                                              (2, '[1,9)', 'c')""")
    fails("23P01", c.execute, 2, "INSERT INTO booked VALUES (1, '[8,10)', 'd')")
    c.execute(2, "UPDATE booked SET who = 'B' WHERE room = 1 AND during = '[5,9)'")
    c.execute(3, """UPDATE booked SET during = '[9,12)' WHERE who = 'B';
                    DELETE FROM booked WHERE who = 'c'""")
    everywhere(c, "SELECT room, during, who FROM booked ORDER BY 2",
               [("1", "[1,5)", "a"), ("1", "[9,12)", "B")])
    with Session(c, 1) as one, Session(c, 2) as two:
        one.execute("BEGIN; INSERT INTO booked VALUES (3, '[1,5)', 'one')")
        two.start("BEGIN; INSERT INTO booked VALUES (3, '[4,9)', 'two')")
        wait_until_blocked(c, two, one)
        one.execute("COMMIT")
        equal(two.end(), "23P01")
    everywhere(c, "SELECT who FROM booked WHERE room = 3", [("one",)])
    error = fails("0A000", c.execute, 1, """
        CREATE TABLE guest (room int, during int4range,
                            FOREIGN KEY (room, PERIOD during)
                            REFERENCES booked (room, PERIOD during))""")
    equal(bool(error.hint), True, "a hint")


@since(18)
def old_and_new_values_are_returned(c):
    c.execute(1, "CREATE TABLE told (id int PRIMARY KEY, n int); INSERT INTO told VALUES (1, 1)")
    c.wait_caught_up()
    equal([tuple(row) for row in c.execute(
        2, "UPDATE told SET n = n + 1 RETURNING old.n, new.n")], [("1", "2")])
    equal([tuple(row) for row in c.execute(3, """INSERT INTO told VALUES (1, 5) ON CONFLICT (id)
          DO UPDATE SET n = excluded.n RETURNING old.n, new.n""")], [("2", "5")])
    with c.connect(1) as one, c.connect(2) as two:  # who runs again sees the new value
        one.execute("BEGIN; UPDATE told SET n = 50")
        one.execute("COMMIT")
        equal([tuple(row) for row in two.execute(
            "UPDATE told SET n = n + 1 RETURNING old.n, new.n")], [("50", "51")])


@since(18)
def nodes_read_and_guard_their_disks_each_in_its_way(c):
    """Asynchronous I/O and checksums are of the server."""
    for i in (2, 3):
        c.servers[i].stop()
    c.servers[2].configure("io_method = sync")
    subprocess.run([BIN + "/pg_checksums", "--disable", "--no-sync", "-D", c.servers[3].data],
                   check=True, cwd="/", stdout=subprocess.DEVNULL, **cluster.as_postgres())
    for i in (2, 3):
        c.start(i)
    c.wait_ready()
    equal([(c.value(i, "SHOW io_method"), c.value(i, "SHOW data_checksums")) for i in c],
          [("worker", "on"), ("sync", "on"), ("worker", "off")])
    c.execute(1, """CREATE TABLE wide (id int PRIMARY KEY, v text);
                    INSERT INTO wide SELECT g, repeat('x', 900) FROM generate_series(1, 5000) g""")
    c.execute(3, "DELETE FROM wide WHERE id % 3 = 0")
    c.execute(3, "VACUUM wide")
    same_everywhere(c, "wide")


@since(18)
def the_scans_of_a_serializable_cascade_keep_their_filters(c):
    """Version 18 has separate functions for scans with and without a filter."""
    c.execute(1, """CREATE TABLE shelf (id int PRIMARY KEY); CREATE TABLE reader (name text);
        CREATE TABLE book (id int, shelf int REFERENCES shelf ON DELETE CASCADE);
        CREATE TABLE notice (book int, reader text);
        CREATE RULE tell AS ON DELETE TO book
            DO ALSO INSERT INTO notice VALUES (OLD.id, (SELECT name || OLD.id FROM reader));
        INSERT INTO shelf VALUES (1), (2); INSERT INTO book VALUES (1, 1), (2, 2);
        INSERT INTO reader VALUES ('ann')""")
    c.execute(1, "BEGIN ISOLATION LEVEL SERIALIZABLE; DELETE FROM shelf WHERE id = 1; COMMIT")
    everywhere(c, "TABLE notice", [("1", "ann1")])


@since(17)
def a_node_with_another_locale_provider_is_told(c):
    i = c.new_server()
    try:
        with pq.Connection(c.servers[i].dsn("postgres")) as connection:
            connection.execute("DROP DATABASE nodedb")
            connection.execute("CREATE DATABASE nodedb TEMPLATE template0 LOCALE_PROVIDER builtin"
                               " BUILTIN_LOCALE 'C.UTF-8'")
        c.execute(i, "CREATE EXTENSION nodedb")
        error = fails(("22023", "55000", "0A000"), c.join, i)
        equal("locale provider" in str(error), True, str(error))
    finally:
        c.servers.pop(i).kill()


if __name__ == "__main__":
    main()
