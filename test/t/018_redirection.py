#!/usr/bin/env python3
"""A built-in function with a cluster-wide effect has it by every route, or the call is refused."""
import contextlib
import os
import subprocess
from typing import Callable, NamedTuple

from harness import Error, equal, fails, main, poll, setup, test
from scenario import make

import plain
import pq
from cluster import BIN

setup(nodes=3)

KEY = "current_setting('test.key')::int"


class Session(pq.Connection):
    def __init__(self, dsn):
        super().__init__(dsn)
        self.dsn = dsn


@contextlib.contextmanager
def draws_a_value(first, second, key):
    before = int(second.value("SELECT nextval('counter')"))
    yield key, lambda: int(second.value("SELECT nextval('counter')")) == before + 2


@contextlib.contextmanager
def takes_a_lock(first, second, key):
    yield key, lambda: second.value(f"SELECT pg_try_advisory_xact_lock({key})") == "f"
    first.execute("SELECT pg_advisory_unlock_all()")


@contextlib.contextmanager
def notifies(first, second, key):
    def has_arrived():
        """A later notification shows that no earlier one is still on its way."""
        received = []

        def is_complete():
            second.execute("SELECT")
            received.extend(payload for _, payload in second.notifications())
            return "last" in received

        first.execute("NOTIFY news, 'last'")
        poll("the notifications", is_complete)
        return received == [str(key), "last"]

    second.execute("LISTEN news")
    yield key, has_arrived


@contextlib.contextmanager
def creates_an_object(first, second, key):
    yield key, lambda: second.value(f"SELECT length(lo_get({key}))") == "0"
    first.execute(f"SELECT lo_unlink({key})")


@contextlib.contextmanager
def ends_a_session(first, second, key):
    def has_ended():
        try:
            victim.execute("SELECT")
        except Error:
            return True
        return False

    with pq.Connection(second.dsn) as victim:
        yield victim.pid, has_ended


class Kind(NamedTuple):
    """`effect` yields the value for KEY, and a check that the second session sees the call."""
    name: str
    symbol: str
    types: list[str]
    result: str
    arguments: list[str]
    effect: Callable


KINDS = [
    Kind("nextval", "nextval_oid", ["regclass"], "bigint", ["'public.counter'::regclass"],
         draws_a_value),
    Kind("pg_try_advisory_lock", "pg_try_advisory_lock_int8", ["bigint"], "bool",
         [f"{KEY}::bigint"], takes_a_lock),
    Kind("pg_notify", "pg_notify", ["text", "text"], "void", ["'news'::text", f"{KEY}::text"],
         notifies),
    Kind("lo_create", "be_lo_create", ["oid"], "oid", [f"{KEY}::oid"], creates_an_object),
    Kind("pg_terminate_backend", "pg_terminate_backend", ["int", "bigint"], "bool",
         [KEY, "30000::bigint"], ends_a_session),
]


def routes(kind):
    """Map each route to its schema, and to a statement that calls the function once."""
    name, types, arguments = kind.name, ", ".join(kind.types), ", ".join(kind.arguments)
    call = f"({name}({arguments})::text)"
    escaped = f'U&"\\{ord(name[0]):04x}{name[1:]}"({arguments})::text'
    first, rest = kind.types[0], kind.types[1:]
    operands = [*kind.arguments[:-1], "###", kind.arguments[-1]]
    jit = "SET LOCAL jit = on; SET LOCAL jit_above_cost = 0;"
    return {
        "query": ("", f"SELECT {call}"),
        "CHECK": (f"CREATE TABLE checked (n int CHECK ({call} IS NOT NULL))",
                  "INSERT INTO checked VALUES (1)"),
        "domain CHECK": (f"CREATE DOMAIN valid AS int CHECK ({call} IS NOT NULL)",
                         "SELECT 1::valid"),
        "trigger WHEN": ("CREATE TABLE watched (n int); CREATE TRIGGER t BEFORE UPDATE OR INSERT"
                         f" ON watched FOR EACH ROW WHEN ({call} IS NULL)"
                         " EXECUTE FUNCTION suppress_redundant_updates_trigger()",
                         "INSERT INTO watched VALUES (1)"),
        "CALL": ("CREATE PROCEDURE p(text) LANGUAGE sql AS ''", f"CALL p({call})"),
        "argument default": (f"CREATE FUNCTION f(t text = {call}) RETURNS text RETURN t",
                             "SELECT f()"),
        "EXECUTE": ("", f"PREPARE q(text) AS SELECT $1; EXECUTE q({call}); DEALLOCATE q"),
        "inlined function": (f"CREATE FUNCTION inlined() RETURNS text LANGUAGE sql"
                             f" AS $$ SELECT {escaped} $$", "SELECT inlined()"),
        "PL/pgSQL": ("", f"DO $$ DECLARE t text; BEGIN t := {call}; END $$"),
        "domain default": (f"CREATE DOMAIN filled AS text DEFAULT {call};"
                           " CREATE TABLE copied (n int, t filled)",
                           "INSERT INTO copied VALUES (1)"),
        "COPY default": ("", "COPY copied (n) FROM PROGRAM 'echo 1'"),
        "COPY WHERE": ("CREATE TABLE one (n int)",
                       f"COPY one FROM PROGRAM 'echo 1' WHERE {call} IS NOT NULL"),
        "ADD COLUMN": ("", "ALTER TABLE one ADD t filled"),
        "USING": ("", f"ALTER TABLE one ALTER n TYPE text USING {call}"),
        "operator": (f"CREATE OPERATOR ### (FUNCTION = {name}, RIGHTARG = {kind.types[-1]}"
                     + (f", LEFTARG = {first})" if rest else ")"), "SELECT " + " ".join(operands)),
        "aggregate": (f"CREATE FUNCTION step({first}, {first}) RETURNS {first} RETURN $2;"
                      f" CREATE AGGREGATE a({', '.join(rest)} ORDER BY {first})"
                      f" (SFUNC = step, STYPE = {first}, FINALFUNC = {name})",
                      f"SELECT a({', '.join(kind.arguments[1:])})"
                      f" WITHIN GROUP (ORDER BY {kind.arguments[0]})"),
        "alias": (f"CREATE FUNCTION alias({types}) RETURNS {kind.result} STRICT LANGUAGE internal"
                  f" AS '{kind.symbol}'", f"SELECT alias({arguments})"),
        "JIT": ("", f"{jit} SELECT {call}"),
        "JIT of an alias": ("", f"{jit} SELECT alias({arguments})"),
        "parallel plan": ("", "SELECT set_config(name, 'on', true) FROM pg_settings WHERE name IN"
                              f" ('force_parallel_mode', 'debug_parallel_query'); SELECT {call}"),
        "fast path": ("", None),
    }


def call_by_fast_path(session, kind):
    oid = session.value(f"SELECT '{kind.name}({', '.join(kind.types)})'::regprocedure::oid")
    senders = [session.value(f"SELECT typsend FROM pg_type WHERE oid = '{name}'::regtype")
               for name in kind.types]
    values = [session.value(f"SELECT encode({send}({argument}), 'hex')")
              for send, argument in zip(senders, kind.arguments)]
    session.call_binary(int(oid), *map(bytes.fromhex, values))


def effects(first_dsn, second_dsn):
    """For each kind and route, whether a call in one session has its effect on another."""
    seen = {}
    with Session(first_dsn) as first, Session(second_dsn) as second:
        first.execute("CREATE SEQUENCE counter")
        for kind in KINDS:
            first.execute(f"CREATE SCHEMA of_{kind.name}; SET search_path = of_{kind.name};"
                          + ";".join(schema for schema, _ in routes(kind).values()))
            for key, (route, (_, statement)) in enumerate(routes(kind).items(), 5000):
                with kind.effect(first, second, key) as (value, has_happened):
                    first.execute(f"SET test.key = {value}")
                    if statement:
                        first.execute(statement)
                    else:
                        call_by_fast_path(first, kind)
                    seen[kind.name, route] = has_happened()
    return seen


@test
def every_route_reaches_the_other_nodes(c):
    with plain.server(c) as server:
        expected = effects(server.dsn(), server.dsn())
    equal([route for route, seen in expected.items() if not seen], [], "on a plain server")
    equal(effects(c.dsn(1), c.dsn(2)).items() - expected.items(), set())


@test
def the_privilege_on_the_original_decides(c):
    calls = {"nextval(regclass)": "'s'", "currval(regclass)": "'s'", "lastval()": "",
             "setval(regclass, bigint)": "'s', 5", "setval(regclass, bigint, bool)": "'s', 5, true",
             "pg_sequence_last_value(regclass)": "'s'", "pg_advisory_lock(bigint)": "1",
             "pg_notify(text, text)": "'a', 'b'", "lo_create(oid)": "0",
             "pg_cancel_backend(int)": "0"}
    make(c, "CREATE ROLE tenant; CREATE SEQUENCE s; GRANT ALL ON s TO tenant;"
         " CREATE TABLE numbered (n int GENERATED ALWAYS AS IDENTITY);"
         " GRANT ALL ON numbered TO tenant;"
         " CREATE FUNCTION draw(regclass) RETURNS bigint STRICT LANGUAGE internal AS 'nextval_oid'")
    with c.connect(1) as session:
        session.execute(f"BEGIN; REVOKE EXECUTE ON FUNCTION {', '.join(calls)} FROM PUBLIC;"
                        " SET LOCAL ROLE tenant; SAVEPOINT revoked")
        for function, arguments in calls.items():
            for schema in ("pg_catalog", "nodedb"):
                name = function.split("(")[0]
                error = fails("42501", session.execute, f"SELECT {schema}.{name}({arguments})")
                equal(f"permission denied for function {name}" in str(error), True, str(error))
                session.execute("ROLLBACK TO revoked")
        equal(session.value("INSERT INTO numbered DEFAULT VALUES RETURNING n"), "1")
        equal(session.value("SELECT draw('s')"), "1")
        session.execute("ROLLBACK")


@test
def a_new_serial_column_continues_after_its_rows(c):
    with c.connect(1) as session:
        for table, kind in (("replicated", ""), ("on_this_node", "USING heap")):
            session.execute(f"CREATE TABLE {table} (n int) {kind}")
            session.execute(f"INSERT INTO {table} VALUES (1), (2)")
            session.execute(f"ALTER TABLE {table} ADD id serial")
            equal(session.value("SELECT lastval()"), "2")
            equal(session.value(f"SELECT currval('{table}_id_seq')"), "2")
            equal(session.value(f"INSERT INTO {table} VALUES (3) RETURNING id"), "3")
        session.execute("DROP TABLE on_this_node")
    equal(c.value(2, "INSERT INTO replicated VALUES (4) RETURNING id"), "4")


def build_library(c):
    library = os.path.join(c.servers[1].dir, "direct_calls.so")
    if not os.path.exists(library):
        headers = subprocess.check_output([os.path.join(BIN, "pg_config"), "--includedir-server"],
                                          text=True).strip()
        source = os.path.join(os.path.dirname(os.path.realpath(__file__)), "direct_calls.c")
        subprocess.run(["gcc", "-shared", "-fPIC", "-I", headers, "-o", library, source],
                       check=True)
    return library


def connect_with_c_functions(c, node=1):
    """Connect, and create the functions of direct_calls.c in pg_temp."""
    library = build_library(c)
    session = c.connect(node)
    for function in ("c_nextval(regclass) RETURNS bigint", "c_lo_create(oid) RETURNS oid",
                     "c_lo_open(oid, int) RETURNS int", "c_advisory_lock(bigint) RETURNS void",
                     "c_notify(text, text) RETURNS void", "c_cancel(int) RETURNS bool",
                     "c_before_commit(cstring) RETURNS void",
                     "c_lo_put(oid, bigint, bytea) RETURNS void"):
        session.execute(f"CREATE FUNCTION pg_temp.{function} LANGUAGE c AS '{library}'")
    return session


@test
def a_commit_under_an_advisory_lock_from_c_is_refused(c):
    with connect_with_c_functions(c) as session:
        session.execute("SELECT pg_advisory_lock(-1), pg_advisory_xact_lock_shared(-1, -2)")
        session.execute("SELECT pg_temp.c_advisory_lock(-1)")
        fails("0A000", session.execute, "SELECT pg_temp.c_advisory_lock(2)")
        session.execute("SET nodedb.advisory_locks = local; SELECT pg_temp.c_advisory_lock(2)")
        session.execute("SELECT pg_advisory_lock(3); RESET nodedb.advisory_locks")


@test
def notifications_from_c_reach_the_other_nodes(c):
    make(c, "CREATE EXTENSION tcn; CREATE TABLE watched (id int PRIMARY KEY)",
         "CREATE TRIGGER tell AFTER INSERT ON watched FOR EACH ROW"
         " EXECUTE FUNCTION triggered_change_notification('news')")
    # Node 3 loads the libraries before nodedb.
    libraries = c.value(3, "SHOW shared_preload_libraries")
    c.execute(3, f"ALTER SYSTEM SET shared_preload_libraries = tcn, '{build_library(c)}', "
              + libraries)
    c.restart(3)
    c.wait_ready()
    with (connect_with_c_functions(c) as late, connect_with_c_functions(c, 3) as early,
          c.connect(2) as listener):
        for sender, row in (late, 1), (early, 2):
            with notifies(sender, listener, f""""watched",I,"id"='{row}'""") as (_, has_arrived):
                sender.execute("BEGIN; SAVEPOINT s; INSERT INTO watched VALUES (0); ROLLBACK TO s;"
                               f" INSERT INTO watched VALUES ({row}); COMMIT")
                equal(has_arrived(), True)
        with notifies(late, listener, "direct") as (_, has_arrived):
            late.execute("SELECT pg_temp.c_notify('news', 'direct')")
            equal(has_arrived(), True)
        equal(late.value("SELECT pg_temp.c_cancel(pg_backend_pid() + 4194304)"), "f")
        for statement in "NOTIFY news", "INSERT INTO watched VALUES (3)":
            call = f"SELECT pg_temp.c_before_commit('{statement}')"
            fails("0A000", early.execute, call)
            fails("40003", early.execute, "NOTIFY other;" + call)
            late.execute(call)


@test
def nextval_from_c_is_detected_exactly(c):
    make(c, "CREATE SEQUENCE drawn; CREATE TABLE written (n int)")
    draw = "SELECT pg_temp.c_nextval('drawn')"
    harmless = ("DO $$ BEGIN PERFORM currval('drawn'); EXCEPTION WHEN SQLSTATE '55000' THEN END $$",
                "SELECT * FROM pg_sequences", "CREATE TABLE made (); DROP TABLE made")
    with connect_with_c_functions(c) as session:
        session.execute("".join(f"CREATE TEMP TABLE t{i} ();" for i in range(300)))
        many_locks = f"LOCK {', '.join(f't{i}' for i in range(300))} IN ROW EXCLUSIVE MODE"
        session.execute("BEGIN; SAVEPOINT s; ALTER SEQUENCE drawn RESTART; ROLLBACK TO s; COMMIT")
        for other in (*harmless, many_locks):
            session.execute(f"BEGIN; {other}; INSERT INTO written VALUES (1); COMMIT")
            for script in (f"{other}; {draw}", f"{draw}; {other}"):
                fails("0A000", session.execute, f"BEGIN; {script}; COMMIT")
            session.execute(f"BEGIN; {other}; COMMIT")
    equal(c.value(2, "SELECT count(*) FROM written"), "4")


def objects(c):
    """Return the OIDs of the large objects, after checking that all nodes agree on them."""
    c.wait_caught_up()
    found = [c.execute(i, "SELECT oid, lo_get(oid) FROM pg_largeobject_metadata ORDER BY oid")
             for i in c]
    equal(found[1:], found[:-1], "large objects of the nodes")
    oids = [(oid,) for oid, _ in found[0]]
    for i in c:
        equal(c.execute(i, "SELECT * FROM nodedb.large_objects ORDER BY 1"), oids)
    return [int(oid) for oid, in oids]


@test
def lo_manage_removes_an_object_everywhere(c):
    make(c, "CREATE EXTENSION lo", "CREATE TABLE image (id int PRIMARY KEY, raster lo)",
         "CREATE TRIGGER tidy BEFORE UPDATE OR DELETE ON image FOR EACH ROW"
         " EXECUTE FUNCTION lo_manage(raster)",
         "INSERT INTO image VALUES (1, lo_from_bytea(4711, 'a')), (2, lo_from_bytea(4712, 'b'))")
    c.execute(2, "BEGIN; DELETE FROM image; ROLLBACK")
    equal(objects(c), [4711, 4712])
    c.execute(2, "UPDATE image SET raster = lo_from_bytea(4713, 'c') WHERE id = 1")
    equal(objects(c), [4712, 4713])
    c.execute(3, "DELETE FROM image")
    equal(objects(c), [])


@test
def drop_owned_frees_the_oid(c):
    make(c, "CREATE ROLE leaver", "SET ROLE leaver; SELECT lo_from_bytea(4720, 'a')")
    c.execute(2, "DROP OWNED BY leaver")
    equal(objects(c), [])
    c.execute(3, "SELECT lo_create(4720)")
    equal(objects(c), [4720])


@test
def writes_that_are_not_captured_are_refused(c):
    c.execute(1, "SELECT lo_from_bytea(4730, 'a')")
    before = objects(c)
    with connect_with_c_functions(c) as session:
        undone = "SAVEPOINT s; SELECT lo_from_bytea(0, repeat('x', 9000)::bytea); ROLLBACK TO s; "
        for write in ("SELECT pg_temp.c_lo_create(4731)", "SELECT pg_temp.c_lo_put(4730, 0, 'x')",
                      "SELECT lowrite(pg_temp.c_lo_open(4730, x'20000'::int), 'x')"):
            for script in (write, f"BEGIN; {undone}{write}; COMMIT",
                           f"BEGIN; {write}; SELECT lo_create(0); COMMIT",
                           f"BEGIN; SELECT lo_create(0); SAVEPOINT s; {write}; COMMIT"):
                fails("0A000", session.execute, script)
                session.execute("ROLLBACK")
            session.execute(f"BEGIN; SAVEPOINT s; {write}; ROLLBACK TO s;"
                            " SELECT lo_put(4730, 1, 'b'); COMMIT")
    equal(objects(c), before)
    equal(c.value(2, "SELECT convert_from(lo_get(4730), 'UTF8')"), "ab")


@test
def a_grant_without_the_privilege_blocks_no_writer(c):
    make(c, "CREATE ROLE reader", "CREATE ROLE other", "SELECT lo_from_bytea(4740, 'a')",
         "GRANT SELECT ON LARGE OBJECT 4740 TO reader")
    with c.connect(2) as reader:
        reader.execute("BEGIN; SET LOCAL ROLE reader; GRANT SELECT ON LARGE OBJECT 4740 TO other")
        c.execute(1, "SET lock_timeout = '20s'; SELECT lo_put(4740, 0, 'b')")
        reader.execute("COMMIT")
    make(c, "GRANT SELECT ON LARGE OBJECT 4740 TO reader WITH GRANT OPTION")
    c.execute(2, "SET ROLE reader; GRANT SELECT ON LARGE OBJECT 4740 TO other")
    c.wait_caught_up()
    equal(c.value(3, "SET ROLE other; SELECT convert_from(lo_get(4740), 'UTF8')"), "b")


if __name__ == "__main__":
    main()
