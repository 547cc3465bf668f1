#!/usr/bin/env python3
"""Roles, memberships, passwords and role settings are replicated from any database, and nodedb
shows a role no information about other roles' objects."""
import os
import subprocess

from harness import equal, fails, main, poll, setup, test
import cluster as cluster_module
import pq
from scenario import release, stop_applier, stopped
from unprepared import unprepared
import untidy

setup(nodes=3, conf=["nodedb.schema_wait = 60000", "nodedb.commit_timeout = 5000"])

ROLES = """
SELECT rolname, rolcanlogin, rolcreatedb, rolpassword, rolvaliduntil AT TIME ZONE 'UTC',
       shobj_description(oid, 'pg_authid'),
       (SELECT array_agg(roleid::regrole ORDER BY 1) FROM pg_auth_members WHERE member = a.oid),
       (SELECT array_agg(setconfig::text ORDER BY 1) FROM pg_db_role_setting WHERE setrole = a.oid)
FROM pg_authid a WHERE rolname !~ '^pg_' ORDER BY 1"""
DATABASE = """
SELECT datdba::regrole, datacl,
       (SELECT setconfig FROM pg_db_role_setting WHERE setdatabase = d.oid AND setrole = 0)
FROM pg_database d WHERE datname = 'nodedb'"""
HERE_ONLY = "SET nodedb.replicate_ddl = off; "


def connect(c, i, database=untidy.DATABASE, user="postgres"):
    """By default to a database that is not replicated."""
    return pq.Connection(c.servers[i].dsn(database).replace("user=postgres", "user=" + user), 60)


def give(c, i, *commands):
    with connect(c, i) as connection:
        for command in commands:
            connection.execute(command)


def program(c, i, name, *arguments, **options):
    command = [os.path.join(cluster_module.BIN, name), "-h", "127.0.0.1", "-p",
               str(c.servers[i].port), "-U", "postgres", *arguments]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          text=True, **options).stdout


def same_roles(c):
    c.wait_caught_up()
    for query in (ROLES, DATABASE):
        seen = {i: c.execute(i, query) for i in c}
        for i in c:
            equal(seen[i], seen[1], "node %d" % i)


def roles(c, pattern):
    """Names that fit, of each node."""
    return [[name for name, in c.execute(
        i, "SELECT rolname FROM pg_roles WHERE rolname ~ $1 ORDER BY 1", pattern)] for i in c]


@test
def each_command_is_for_all(c):
    """On alternating nodes, each in a transaction of its own."""
    commands = [
        "CREATE ROLE app LOGIN PASSWORD 'never' VALID UNTIL '2030-01-01'",
        "CREATE ROLE readers",
        "CREATE ROLE \"Odd \"\"name\"",
        "GRANT readers TO app, \"Odd \"\"name\"",
        "ALTER ROLE app CREATEDB PASSWORD E'ne\\x76er'",
        "COMMENT ON ROLE app IS 'the application'",
        "ALTER ROLE app SET work_mem = '9MB'",
        "ALTER ROLE app IN DATABASE nodedb SET search_path = a, \"B c\"",
        "ALTER ROLE ALL SET DateStyle = 'ISO'",
        "ALTER DATABASE nodedb SET lock_timeout = '90s'",
        "ALTER DATABASE nodedb OWNER TO app",
        "GRANT CREATE ON DATABASE nodedb TO readers",
        "ALTER ROLE readers RENAME TO lookers",
        "ALTER ROLE app RESET work_mem",
        "REVOKE lookers FROM app"]
    for n, command in enumerate(commands):
        give(c, n % 3 + 1, command)
        if n % 5 == 4:
            same_roles(c)
    equal(c.value(2, "SELECT datdba::regrole FROM pg_database WHERE datname = 'nodedb'"), "app")
    give(c, 2, "ALTER DATABASE nodedb OWNER TO postgres",
         "REVOKE ALL ON DATABASE nodedb FROM lookers", "DROP ROLE app",
         "DROP ROLE lookers, \"Odd \"\"name\"")
    same_roles(c)
    equal(roles(c, "^(app|lookers|readers|Odd)"), [[]] * 3)
    for i in c:
        equal("never" in c.log(i), False, "a password in the log of node %d" % i)


@test
def from_current_means_this_session(c):
    give(c, 1, "CREATE ROLE app")
    with connect(c, 2) as one, c.connect(3) as two:
        for connection, setting in ((one, "search_path"), (two, "work_mem")):
            connection.execute("SET search_path = x, \"Y z\"; SET work_mem = '7MB'")
            connection.execute("ALTER ROLE app SET %s FROM CURRENT" % setting)
    same_roles(c)
    equal(c.value(1, "SELECT setconfig FROM pg_db_role_setting WHERE setrole = 'app'::regrole"),
          '{"search_path=x, \\"Y z\\"",work_mem=7MB}')
    c.execute(2, "SELECT set_config('search_path', 'MyApp', false);"
              "ALTER ROLE app SET search_path FROM CURRENT")
    equal(c.value(1, "SELECT setconfig[1] FROM pg_db_role_setting WHERE setrole = 'app'::regrole"),
          "search_path=myapp")
    give(c, 3, "DROP ROLE app")


@test
def stored_settings_do_not_depend_on_the_libraries_that_a_node_has_loaded(c):
    """Node 2's appliers have loaded the libraries, and node 3's have not."""
    similar, warnings = "pg_trgm.similarity_threshold", "plpgsql.extra_warnings"
    holders = ("SELECT ARRAY(SELECT setrole <> 0 FROM pg_db_role_setting"
               " WHERE setconfig::text ~ 'trgm|plpgsql' ORDER BY 1)")
    targets = "FUNCTION tuned", "ROLE tuner", "DATABASE nodedb"
    as_tuner = "LOAD 'pg_trgm'; LOAD 'plpgsql'; SET ROLE tuner"

    def expect(is_role):
        c.wait_caught_up()
        for i in c:
            equal(c.value(i, holders), is_role, "node %d" % i)

    c.execute(2, "ALTER SYSTEM SET shared_preload_libraries = %s, pg_trgm, plpgsql"
              % c.value(2, "SHOW shared_preload_libraries"))
    c.restart(2)
    c.restart(3)
    c.wait_ready()
    c.execute(1, "CREATE ROLE tuner; ALTER DATABASE nodedb OWNER TO tuner")
    c.execute(1, "LOAD 'plpgsql'; CREATE FUNCTION tuned() RETURNS int SET %s = too_many_rows,"
              " shadowed_variables RETURN 1; ALTER FUNCTION tuned OWNER TO tuner" % warnings)
    for target in targets:
        c.execute(1, "%s; ALTER %s SET %s = too_many_rows, shadowed_variables; RESET ROLE;"
                  " ALTER %s RESET %s" % (as_tuner, target, warnings, target, warnings))
        c.execute(1, "ALTER %s SET %s = 0.5" % (target, similar))
        c.execute(1, "SET ROLE tuner; ALTER %s RESET ALL" % target)
    expect("{f,t}")
    give(c, 1, as_tuner, "ALTER ROLE CURRENT_USER RESET ALL")
    expect("{f}")
    c.execute(1, as_tuner + "; ALTER DATABASE nodedb RESET ALL")
    expect("{}")
    c.execute(1, "DROP FUNCTION tuned; ALTER DATABASE nodedb OWNER TO postgres; DROP ROLE tuner")
    c.execute(2, "ALTER SYSTEM RESET shared_preload_libraries")
    c.restart(2)


@test
def programs_that_connect_to_postgres(c):
    program(c, 1, "createuser", "--createdb", "made_by_program")
    equal(roles(c, "^made"), [["made_by_program"]] * 3)
    dumped = program(c, 2, "pg_dumpall", "--roles-only")
    program(c, 3, "dropuser", "made_by_program")
    equal(roles(c, "^made"), [[]] * 3)
    program(c, 2, "psql", "-X", "postgres", input=dumped)
    equal(roles(c, "^made"), [["made_by_program"]] * 3)
    program(c, 2, "psql", "-X", untidy.DATABASE, "--single-transaction", "-v", "ON_ERROR_STOP=1",
            input="DROP ROLE made_by_program;\nCREATE ROLE in_one;\nDROP ROLE in_one;\n")
    same_roles(c)


@test
def it_ends_as_its_transaction_does(c):
    with connect(c, 1) as connection:
        connection.execute("BEGIN; CREATE ROLE t_a; CREATE TABLE local_here (a int)")
        connection.execute("SAVEPOINT x; CREATE ROLE t_b; SAVEPOINT y; CREATE ROLE t_c; RELEASE y;"
                           "CREATE ROLE t_d; ROLLBACK TO x; CREATE ROLE t_e; SAVEPOINT z")
        fails("42710", connection.execute, "CREATE ROLE t_a")
        connection.execute("ROLLBACK TO z; CREATE ROLE t_b")
        equal(roles(c, "^t_"), [[]] * 3, "before the commit")
        connection.execute("COMMIT")
        equal(roles(c, "^t_"), [["t_a", "t_b", "t_e"]] * 3)
        connection.execute("BEGIN; CREATE ROLE t_f; ROLLBACK; CREATE ROLE t_g; DROP ROLE t_a")
        connection.execute("DO $$ BEGIN CREATE ROLE t_b;"
                           " EXCEPTION WHEN duplicate_object THEN CREATE ROLE t_h; END $$")
        connection.execute("BEGIN; CREATE ROLE t_i")
        fails("42704", connection.execute, "DROP ROLE t_none")
        connection.execute("COMMIT; DROP TABLE local_here")
        fails("25006", connection.execute, "BEGIN READ ONLY; CREATE ROLE t_i")
    equal(roles(c, "^t_"), [["t_b", "t_e", "t_g", "t_h"]] * 3)
    give(c, 2, "DROP ROLE t_b, t_e, t_g, t_h")
    same_roles(c)


@test
def rights_are_those_of_the_session(c):
    give(c, 1, "CREATE ROLE plain LOGIN", "CREATE ROLE maker LOGIN CREATEROLE")
    with connect(c, 2, user="plain") as connection:
        fails("42501", connection.execute, "CREATE ROLE forbidden")
        connection.execute("ALTER ROLE plain SET work_mem = '5MB'")
    with connect(c, 3, user="maker") as connection:
        connection.execute("CREATE ROLE allowed")
        fails("42501", connection.execute, "CREATE ROLE forbidden SUPERUSER")
    with connect(c, 1) as connection:
        connection.execute("SET ROLE plain")
        fails("42501", connection.execute, "CREATE ROLE forbidden")
    same_roles(c)
    equal(roles(c, "^(forbidden|allowed)"), [["allowed"]] * 3)
    give(c, 1, "DROP ROLE plain, maker, allowed")


@test
def a_transaction_sees_its_own_commands(c):
    with connect(c, 1) as connection:
        connection.execute("BEGIN; CREATE ROLE boss CREATEROLE; CREATE TABLE owned (a int);"
                           " ALTER TABLE owned OWNER TO boss; SET LOCAL ROLE boss;"
                           " CREATE ROLE clerk; GRANT SELECT ON owned TO clerk; SAVEPOINT s")
        fails("2BP01", connection.execute, "DROP ROLE clerk")
        connection.execute("ROLLBACK TO s; ALTER ROLE clerk RENAME TO typist; COMMIT")
        equal(roles(c, "^(boss|clerk|typist)"), [["boss", "typist"]] * 3)
        same_roles(c)
        equal(c.execute(2, "SELECT * FROM nodedb.role_differences"), [])
        c.execute(3, "GRANT typist TO boss")
        connection.execute("BEGIN; DROP TABLE owned; DROP ROLE typist, boss; COMMIT")
    equal(roles(c, "^(boss|clerk|typist)"), [[]] * 3)


@test
def commands_run_once_if_the_commit_is_interrupted(c):
    """The entry is in the log. Then the session, its worker or its server ends."""
    def end_session(pid):
        c.execute(2, "SELECT pg_terminate_backend($1)", pid, consistency="local")

    def end_worker(_):
        c.execute(2, "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity"
                  " WHERE backend_type = 'nodedb role commands'", consistency="local")

    def end_server(_):
        c.kill(2)
        c.start(2)
        c.wait_ready()

    for event, end in (("roles-in-turn", end_session), ("roles-in-turn", end_worker),
                       ("roles-committed", end_worker), ("roles-committed", end_server)):
        with connect(c, 2) as connection:
            connection.execute(f"SET nodedb.stop_at = '{event}'")
            connection.send("CREATE ROLE once; ALTER ROLE once RENAME TO once_renamed")
            end(stopped(c, 2, event, connection.pid))
            release(c, 2, event)
        same_roles(c)
        equal(roles(c, "^once"), [["once_renamed"]] * 3, f"{event}, {end.__name__}")
        give(c, 1, "DROP ROLE once_renamed")


@test
def what_is_of_this_node_says_so(c):
    give(c, 1, "CREATE ROLE app")
    for database in (untidy.DATABASE, "nodedb"):
        out = program(c, 1, "psql", "-X", database, "-c",
                      "ALTER ROLE app IN DATABASE %s SET work_mem = '6MB'" % untidy.DATABASE)
        equal("on this node only" in out, True, out)
    equal(c.value(2, "SELECT count(*) FROM pg_db_role_setting WHERE setrole = 'app'::regrole"), "0")
    give(c, 1, "DROP ROLE app", HERE_ONLY + "CREATE ROLE here_only; DROP ROLE here_only")
    same_roles(c)


@test
def replicated_privileges_never_change_on_one_node(c):
    give(c, 1, "CREATE ROLE tuner", "GRANT SET ON PARAMETER log_statement TO tuner")
    mixed = "GRANT CREATE ON DATABASE %s, nodedb TO tuner" % untidy.DATABASE
    fails("0A000", give, c, 1, mixed)
    fails("0A000", c.execute, 1, mixed)
    fails("55000", give, c, 2, "DROP OWNED BY tuner")
    c.execute(2, "DROP OWNED BY tuner")
    give(c, 2, "DROP OWNED BY tuner", "DROP ROLE tuner")
    equal(roles(c, "^tuner"), [[]] * 3)


@test
def what_others_depend_on(c):
    """Objects of one node, and the replicated database, that a command would leave behind."""
    give(c, 1, "CREATE ROLE owner", "CREATE ROLE member", "GRANT member TO owner",
         "ALTER ROLE owner LOGIN CREATEDB", "ALTER DATABASE nodedb OWNER TO owner")
    fails("55000", give, c, 2, "REASSIGN OWNED BY owner TO postgres")
    fails("55000", give, c, 2, "DROP OWNED BY owner")
    c.execute(3, "REASSIGN OWNED BY owner TO postgres")
    give(c, 2, "REASSIGN OWNED BY owner TO postgres", "CREATE TABLE of_two (a int)",
         "ALTER TABLE of_two OWNER TO owner")
    give(c, 1, "DROP ROLE owner")
    c.wait_caught_up()
    equal(roles(c, "^owner"), [[], ["owner"], []])
    equal(c.execute(2, "SELECT rolcanlogin, rolcreatedb,"
                       " (SELECT count(*) FROM pg_auth_members WHERE member = a.oid)"
                       " FROM pg_authid a WHERE rolname = 'owner'"), [("f", "f", "0")])
    give(c, 2, "DROP TABLE of_two", HERE_ONLY + "DROP ROLE owner")
    give(c, 2, "DROP ROLE member")
    same_roles(c)


@test
def temporary_tables_of_another_database_keep_their_owner(c):
    c.execute(1, "CREATE DATABASE elsewhere")
    for database in "elsewhere", untidy.DATABASE:
        c.execute(1, "CREATE ROLE visitor LOGIN")
        with connect(c, 2, database, "visitor") as visitor:
            visitor.execute("CREATE TEMP TABLE notes (n int)")
            fails("2BP01", c.execute, 1, "DROP ROLE visitor")
            fails("2BP01", give, c, 3, "DROP ROLE visitor")
            visitor.execute("DROP TABLE notes")
            c.execute(1, "DROP ROLE visitor")
        equal(roles(c, "^visitor"), [[], [], []])
    c.execute(1, "DROP DATABASE elsewhere")


def told(c, what, condition):
    """The lease workers tell at their start, and each minute; of roles when the cluster has agreed
    on its version."""
    def tell_and_look():
        if condition():
            return True
        for i in c:
            c.execute(i, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity"
                         " WHERE backend_type = 'nodedb leases'")
        return False
    poll(what, tell_and_look, interval=5)


@test
def role_dropped_while_a_node_publishes_it(c):
    c.execute(1, "CREATE ROLE fleeting")
    told(c, "all nodes have published", lambda: c.value(
        1, "SELECT count(*) FROM nodedb.node_roles WHERE role = 'fleeting'") == "3")
    stop_applier(c, 2, "roles-read")
    c.execute(1, "DELETE FROM nodedb.node_roles WHERE role = 'fleeting' AND node_id = 2")
    c.wait_caught_up()
    c.execute(2, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity"
                 " WHERE backend_type = 'nodedb leases'")
    worker = stopped(c, 2, "roles-read")
    c.execute(1, "DROP ROLE fleeting")
    stop_applier(c, 2, "")
    release(c, 2, "roles-read")
    poll("the worker is idle", lambda: c.value(
        2, "SELECT state FROM pg_stat_activity WHERE pid = $1", str(worker)) == "idle")
    c.execute(1, "CREATE ROLE fleeting; DROP ROLE fleeting")


@test
def busy_worker_reloads_its_settings(c):
    """The worker publishes extensions and then roles, and does not sleep in between."""
    worker = "backend_type = 'nodedb leases' AND datname = current_database()"
    restart = "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE " + worker
    stop_applier(c, 2, "before-propose")
    try:
        # A transaction that began without the setting would put the deleted rows back unstopped.
        c.execute(2, restart)
        c.execute(1, "DELETE FROM nodedb.available_extensions"
                     " WHERE node_id = 2 AND name = 'plpgsql';"
                     "DELETE FROM nodedb.node_roles WHERE node_id = 2 AND role = 'postgres'")
        c.wait_caught_up()
        c.execute(2, restart)
        poll("this worker, and not only another one, stops", lambda: c.execute(
            2, "SELECT FROM nodedb.stop_events JOIN pg_stat_activity USING (pid) WHERE " + worker))
        stop_applier(c, 2, "roles-read")
        release(c, 2, "before-propose")
        stopped(c, 2, "roles-read")
    finally:
        stop_applier(c, 2, "")
        release(c, 2, "before-propose")
        release(c, 2, "roles-read")


@test
def role_that_a_node_lacks(c):
    """It is found and named; and it never becomes another one."""
    for i in (1, 2):
        give(c, i, HERE_ONLY + "CREATE ROLE half LOGIN; GRANT pg_monitor TO half")
    told(c, "two nodes have it", lambda: c.execute(
        3, "SELECT count(DISTINCT node_id), count(*) FILTER (WHERE role = 'half')"
           " FROM nodedb.node_roles") == [("3", "2")])
    c.execute(1, "CREATE SCHEMA half; GRANT ALL ON SCHEMA half TO PUBLIC")
    create = ("CREATE FUNCTION half.who() RETURNS text LANGUAGE sql SECURITY DEFINER"
              " AS 'SELECT current_user::text'")
    with connect(c, 1, "nodedb", "half") as connection:
        equal("node3" in str(fails("42704", connection.execute, create)), True)
        connection.execute("SET nodedb.schema_wait = 0")    # node 3 cannot apply it yet
        with unprepared(c, 1):
            connection.execute(create)
        poll("node 2 has it", lambda: c.value(2, "SELECT to_regproc('half.who')"))
        poll("node 3 says what it waits for",
             lambda: 'role "half" does not exist on this node' in c.log(3))
        equal([c.value(i, "SELECT half.who()") for i in (1, 2)], ["half"] * 2)
        with c.connect(3, consistency="local") as other:
            fails("42883", other.execute, "SELECT half.who()")
        give(c, 3, HERE_ONLY + "CREATE ROLE half LOGIN")
        c.wait_caught_up()
        equal(c.value(3, "SELECT half.who()"), "half")
        give(c, 3, HERE_ONLY + "CREATE ROLE third")
        told(c, "the difference", lambda: c.execute(
            2, "SELECT role, node_id, exists, member_of FROM nodedb.role_differences") == [
                ("half", "1", "t", "pg_monitor"), ("half", "2", "t", "pg_monitor"),
                ("half", "3", "t", None),
                ("third", "1", "f", None), ("third", "2", "f", None), ("third", "3", "t", None)])
        for command in ("CREATE ROLE third", "ALTER ROLE half RENAME TO third"):
            equal("node3" in str(fails("42710", give, c, 1, command)), True)
        error = fails("42704", c.execute, 3, "GRANT USAGE ON SCHEMA half TO third")
        equal("node1" in str(error) or "node2" in str(error), True)
        c.execute(2, "GRANT pg_monitor TO half")
        give(c, 3, HERE_ONLY + "DROP ROLE third")
        told(c, "nothing differs",
             lambda: c.execute(2, "SELECT * FROM nodedb.role_differences") == [])
        connection.execute("CREATE FUNCTION half.again() RETURNS int LANGUAGE sql AS 'SELECT 1'")
    c.execute(2, "DROP SCHEMA half CASCADE")
    give(c, 1, "DROP ROLE half")
    same_roles(c)


@test
def others_objects_are_not_shown(c):
    c.execute(1, "CREATE ROLE plain; CREATE SEQUENCE invoices START 4711; CREATE SEQUENCE own;"
                 "GRANT USAGE ON SEQUENCE own TO plain")
    c.execute(1, "SELECT nextval('invoices'), nextval('own')")
    equal(c.execute(2, "SET ROLE plain; SELECT name FROM nodedb.sequences"), [("own",)])
    c.execute(1, "INSERT INTO nodedb.index_builds SELECT 'public', 'i', 1, 'secret',"
                 " 'CREATE INDEX', '', '9.9.9', 'failed'; CREATE TABLE secret (a int)")
    equal(c.execute(1, "SET ROLE plain; SELECT * FROM nodedb.index_builds"), [])
    c.execute(1, "DROP TABLE secret; DROP SEQUENCE invoices, own; DROP ROLE plain")


@test
def without_a_majority_nothing_is_done(c):
    c.stop(2)
    c.stop(3)
    fails("57P03", give, c, 1, "CREATE ROLE too_early")
    c.start(2)
    c.start(3)
    c.wait_ready()
    equal(roles(c, "^too_early"), [[]] * 3)
    give(c, 1, "CREATE ROLE too_early", "DROP ROLE too_early")
    same_roles(c)


main()
