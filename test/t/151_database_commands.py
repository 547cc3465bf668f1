#!/usr/bin/env python3
"""With scope server, commands on databases and roles work in any database of any node, and hold on
all nodes when they return."""
import concurrent.futures
import contextlib
import os
import signal

from harness import (equal, fails, fixture, long_test, main, needs, poll, same_everywhere, setup,
                     test)
import pq
from scenario import Session, at_event, release, stop_applier, stopped
from unprepared import unprepared

setup(nodes=3, conf=["nodedb.schema_wait = 60000"])

DATABASE = """
SELECT oid, datdba::regrole, datacl, encoding, datcollate, datistemplate, datallowconn,
       datconnlimit, shobj_description(oid, 'pg_database'),
       (SELECT array_agg(setconfig::text ORDER BY setconfig::text) FROM pg_db_role_setting
        WHERE setdatabase = d.oid),
       (SELECT replicated FROM nodedb.databases WHERE name = datname)
FROM pg_database d WHERE datname = $1"""
HERE_ONLY = "SET nodedb.replicate_ddl = off"


def connect(c, i, database="postgres", user="postgres"):
    return pq.Connection(c.dsn(i, database).replace("user=postgres", "user=" + user), 120)


def run(c, i, *commands, database="postgres", user="postgres"):
    """Run the commands in one session, and return its notices."""
    with connect(c, i, database, user) as connection:
        for command in commands:
            connection.execute(command)
        return "".join(connection.notices)


def described(c, name):
    """The database's properties, which every node must show without waiting. None if it is gone."""
    seen = [c.execute(i, DATABASE, name, consistency="local") for i in c.running()]
    equal(seen, [seen[0]] * len(seen), name)
    return seen[0][0] if seen[0] else None


def on_each(c, database, query):
    return [c.value(i, query, database=database) for i in c]


def wait_for_cleanup(c):
    """Each directory belongs to a database that is not hidden."""
    def is_clean(i):
        oids = c.execute(i, "SELECT oid FROM pg_database WHERE datname !~ '^nodedb_(new|dropped)_'")
        files = set(os.listdir(os.path.join(c.servers[i].data, "base"))) - {"pgsql_tmp"}
        return files <= {oid for oid, in oids}

    for i in c:
        poll("node %d to remove hidden databases" % i, lambda: is_clean(i))


@test
def new_database_is_replicated(c):
    run(c, 1, "CREATE ROLE app LOGIN CREATEDB")
    run(c, 2, "CREATE DATABASE shop", user="app")
    equal([described(c, "shop")[n] for n in (1, 10)], ["app", "t"])
    run(c, 3, "CREATE TABLE item (id serial PRIMARY KEY, name text)",
        "INSERT INTO item (name) VALUES ('a'), ('b')", database="shop", user="app")
    equal(on_each(c, "shop", "SELECT count(*) FROM item"), ["2"] * 3)
    equal(c.value(1, "SELECT active FROM nodedb.databases WHERE name = 'shop'"), "t")


@needs(new_database_is_replicated)
@test
def options_hold_on_every_node(c):
    name = 'Odd "name\\\''
    quoted = '"%s"' % name.replace('"', '""')
    run(c, 3, "CREATE DATABASE %s TEMPLATE template0 OWNER app ENCODING 'LATIN1' LOCALE 'C' "
        "CONNECTION LIMIT 7 IS_TEMPLATE true ALLOW_CONNECTIONS false TABLESPACE spare" % quoted,
        database="unrelated")
    equal(list(described(c, name)[1:8]), ["app", None, "8", "C", "t", "f", "7"])
    fails("42809", run, c, 1, "DROP DATABASE " + quoted)
    run(c, 1, "ALTER DATABASE %s IS_TEMPLATE false ALLOW_CONNECTIONS true" % quoted,
        "ALTER DATABASE %s RENAME TO latin" % quoted, database="nodedb")
    run(c, 2, "CREATE TABLE t AS SELECT chr(233) AS letter", database="latin")
    equal(on_each(c, "latin", "SELECT ascii(letter) FROM t"), ["233"] * 3)
    types = "SELECT sum(oid::bigint) FROM pg_type WHERE typnamespace = 'nodedb'::regnamespace"
    equal(len(set(on_each(c, "latin", types))), 1)
    run(c, 1, "DROP DATABASE latin", database="shop")
    equal(described(c, "latin"), None)


@needs(new_database_is_replicated)
@test
def template_gives_rows_and_sequences(c):
    """The session is connected to the template, as PostgreSQL allows."""
    run(c, 1, "CREATE DATABASE clone TEMPLATE shop", database="shop", user="app")
    for i in c:
        run(c, i, "INSERT INTO item (name) VALUES ('clone')", database="clone")
    run(c, 2, "INSERT INTO item (name) VALUES ('original')", database="shop")
    equal(on_each(c, "clone", "SELECT count(DISTINCT id) FROM item"), ["5"] * 3)
    equal(on_each(c, "shop", "SELECT count(*) FROM item"), ["3"] * 3)


@needs(template_gives_rows_and_sequences)
@test
def changes_hold_from_any_database(c):
    commands = ["ALTER DATABASE clone SET work_mem = '{n}MB'",
                "ALTER DATABASE clone CONNECTION LIMIT {n}",
                "COMMENT ON DATABASE clone IS '{n}'",
                "ALTER ROLE app IN DATABASE clone SET lock_timeout = '{n}min'"]
    origins = [(1, "nodedb"), (2, "clone"), (3, "unrelated")]
    cases = [(i, database, command) for i, database in origins for command in commands]
    cases += [(1, "shop", "GRANT CREATE ON DATABASE clone, shop TO PUBLIC"),
              (2, "unrelated", "ALTER DATABASE clone OWNER TO postgres"),
              (3, "clone", "ALTER DATABASE clone RESET ALL")]
    for i, database, command in cases:
        before = described(c, "clone")
        run(c, i, command.format(n=20 + i), database=database)
        assert described(c, "clone") != before, command
    assert "default_table_access_method=nodedb" in described(c, "clone")[9]

    before = described(c, "clone")
    run(c, 1, "BEGIN", "ALTER DATABASE clone RENAME TO other", "ROLLBACK", database="shop")
    run(c, 2, "ALTER DATABASE clone RENAME TO renamed", database="unrelated")
    equal([described(c, name) for name in ("clone", "other", "renamed")], [None, None, before])
    run(c, 3, "DELETE FROM item", database="renamed")
    equal(on_each(c, "renamed", "SELECT count(*) FROM item"), ["0"] * 3)


@needs(changes_hold_from_any_database)
@test
def catalog_update_holds_on_every_node(c):
    update = "UPDATE pg_database SET %s WHERE datname = 'renamed'"
    run(c, 1, update % "datistemplate = true, datallowconn = false, datconnlimit = 3")
    equal(list(described(c, "renamed")[5:8]), ["t", "f", "3"])
    run(c, 2, "BEGIN", update % "datconnlimit = 4", "ROLLBACK", database="shop")
    run(c, 3, update % "datistemplate = false, datallowconn = true", database="unrelated")
    equal(list(described(c, "renamed")[5:8]), ["f", "t", "3"])
    assert "this node only" in fails("0A000", run, c, 1, update % "datcollate = 'POSIX'").detail


@needs(changes_hold_from_any_database)
@test
def role_commands_commit_with_their_transaction(c):
    script = ("BEGIN", "CREATE ROLE clerk", "CREATE TABLE note (id int)",
              "ALTER TABLE note OWNER TO clerk", "INSERT INTO note VALUES (1)")
    run(c, 1, *script, "ROLLBACK", *script, "COMMIT", database="shop")
    equal(on_each(c, "shop", "SELECT tableowner FROM pg_tables, note WHERE tablename = 'note'"),
          ["clerk"] * 3)
    run(c, 2, "GRANT clerk TO app", database="nodedb")
    run(c, 3, "GRANT SELECT ON item TO clerk", database="renamed")
    run(c, 2, "REASSIGN OWNED BY clerk TO app", "DROP OWNED BY clerk", database="shop")
    fails("2BP01", run, c, 2, "DROP ROLE clerk")
    run(c, 3, "DROP DATABASE renamed", "DROP ROLE clerk", database="shop")
    equal(on_each(c, "shop", "SELECT to_regrole('clerk')"), [None] * 3)
    run(c, 1, "CREATE ROLE clerk", "DROP ROLE clerk", database="nodedb")


@needs(new_database_is_replicated)
@test
def role_of_one_node_is_refused(c):
    poll("all nodes to publish their roles", lambda: c.value(
        1, "SELECT count(*) FROM nodedb.node_roles WHERE role = 'app'") == "3", 120)
    run(c, 1, HERE_ONLY, "CREATE ROLE visitor")
    for database in ("nodedb", "shop", "unrelated"):
        fails("42704", lambda: run(c, 1, "GRANT visitor TO app", database=database))
    run(c, 1, HERE_ONLY, "DROP ROLE visitor")


@needs(new_database_is_replicated)
@test
def administration_works_in_any_database(c):
    with connect(c, 2, "shop") as admin:
        equal(admin.value("SELECT count(*) FROM nodedb.nodes"), "3")
        assert "node2" in admin.value("SELECT nodedb.status()")
        admin.execute("SELECT nodedb.drain_node(3)")
        poll("node 3 to be drained",
             lambda: "drained" in c.value(3, "SELECT nodedb.status()", consistency="local").lower())
        admin.execute("SELECT nodedb.resume_node(3)")
        views = "SELECT viewname FROM pg_views WHERE schemaname = 'nodedb'"
        for view, in admin.execute(views):
            admin.execute("SELECT * FROM nodedb." + view)
    c.wait_ready()


@needs(new_database_is_replicated)
@test
def errors_are_those_of_postgresql(c):
    run(c, 1, "CREATE ROLE guest LOGIN")
    for sqlstate, command, options in [
            ("42P04", "CREATE DATABASE shop", {}),
            ("42P04", "ALTER DATABASE shop RENAME TO nodedb", {}),
            ("3D000", "CREATE DATABASE x TEMPLATE missing", {}),
            ("3D000", "DROP DATABASE missing", {}),
            ("3D000", "ALTER DATABASE missing SET work_mem = 100", {}),
            ("42809", "CREATE DATABASE x TEMPLATE template0 LOCALE 'missing'", {}),
            ("42601", "CREATE DATABASE x colour 'red'", {}),
            ("25001", "BEGIN; CREATE DATABASE x", {}),
            ("25001", "BEGIN; DROP DATABASE shop", {}),
            ("42501", "CREATE DATABASE x", {"user": "guest"}),
            ("42501", "DROP DATABASE shop", {"user": "guest"}),
            ("42501", "ALTER DATABASE shop RENAME TO x", {"user": "guest"}),
            ("42501", "CREATE DATABASE x OWNER guest", {"user": "app"}),
            ("55006", "DROP DATABASE shop", {"database": "shop"}),
            ("55006", "DROP DATABASE nodedb", {}),
            ("0A000", "ALTER DATABASE shop RENAME TO x", {"database": "shop"}),
            ("0A000", "CREATE DATABASE x TEMPLATE unrelated", {}),
            ("0A000", "CREATE DATABASE x TEMPLATE nodedb", {}),
            ("0A000", "CREATE DATABASE x OID 70000", {}),
            ("42939", "CREATE DATABASE nodedb_dropped_5", {})]:
        fails(sqlstate, lambda: run(c, 2, command, **options))
    fails("0A000", run, c, 2, HERE_ONLY, "DROP DATABASE shop")
    fails("0A000", run, c, 2, HERE_ONLY, "ALTER DATABASE shop RENAME TO x")
    assert "skipping" in run(c, 2, "DROP DATABASE IF EXISTS missing")
    equal(described(c, "x"), None)


@needs(new_database_is_replicated)
@test
def scope_database_stays_local_and_warns(c):
    notices = run(c, 2, "SET nodedb.scope = database", "CREATE DATABASE mine TEMPLATE shop")
    assert "WARNING" in notices and "nodedb.scope = server" in notices, notices
    equal(on_each(c, "nodedb", "SELECT replicated FROM nodedb.databases WHERE name = 'mine'"),
          [None, "f", None])


@needs(new_database_is_replicated)
@long_test
def local_copy_or_move_counts_the_sessions_of_other_nodes(c):
    with c.connect(3, database="shop"):
        fails("55006", run, c, 2, "SET nodedb.scope = database", "CREATE DATABASE y TEMPLATE shop")
        fails("55006", run, c, 2, "ALTER DATABASE shop SET TABLESPACE pg_default")


@needs(scope_database_stays_local_and_warns)
@test
def local_database_makes_room(c):
    local = c.value(2, "SELECT oid FROM pg_database WHERE datname = 'mine'")
    run(c, 1, "ALTER DATABASE shop RENAME TO mine", "ALTER DATABASE mine RENAME TO shop")
    equal(c.value(2, "SELECT datname FROM pg_database WHERE oid = $1", local), "mine_local")
    run(c, 2, "DROP DATABASE mine_local")


@needs(new_database_is_replicated)
@test
def later_schema_change_waits_for_the_origin(c):
    """If the applier locked the template ahead of its turn, the copy would wait forever."""
    stop_applier(c, 1, "database-begin")
    with unprepared(c, 1, 2), Session(c, 1) as session:
        session.start("CREATE DATABASE slow TEMPLATE shop")
        stopped(c, 1, "database-begin")
        run(c, 2, "SET nodedb.schema_wait = 0", "SET nodedb.commit_timeout = '1min'",
            "COMMENT ON DATABASE shop IS 'later'", database="nodedb")
        poll("the applier of node 1 to reach the comment", lambda: c.execute(
            1, "SELECT 1 FROM pg_stat_activity WHERE backend_type = 'nodedb applier' "
            "AND state = 'active' AND wait_event = 'Extension'", consistency="local"))
        c.execute(1, "ALTER SYSTEM RESET nodedb.stop_at", consistency="local")
        c.execute(1, "SELECT pg_reload_conf()", consistency="local")
        release(c, 1, "database-begin")
        equal(session.end(), "ok")
    run(c, 3, "DROP DATABASE slow")


@test
def node_that_publishes_its_roles_does_not_block(c):
    """That task locks pg_database, and could wait to commit after the command that needs it."""
    for node in (1, 2):
        stop_applier(c, node, "roles-read")
        run(c, 3, "CREATE ROLE late%d" % node)
        worker = stopped(c, node, "roles-read")
        stop_applier(c, node, "")
        with Session(c, 1) as session:
            session.start("CREATE DATABASE late%d" % node)
            poll("the command to wait or end", lambda: not session.busy() or c.execute(
                node, "SELECT 1 FROM pg_stat_activity WHERE $1 = ANY (pg_blocking_pids(pid))",
                str(worker), consistency="local"))
            release(c, node, "roles-read")
            equal(session.end(), "ok")
        assert described(c, "late%d" % node)


@needs(new_database_is_replicated)
@test
def session_on_another_node_counts(c):
    with connect(c, 3, "shop") as user:
        user.execute("BEGIN; INSERT INTO item (name) VALUES ('lost'); CREATE TABLE lost ()")
        fails("55006", run, c, 1, "DROP DATABASE shop")
        fails("42501", lambda: run(c, 1, "DROP DATABASE shop WITH (FORCE)", user="app"))
        run(c, 1, "DROP DATABASE shop WITH (FORCE)", "DROP ROLE app")
        fails(("57P01", None), user.execute, "COMMIT")
    equal(described(c, "shop"), None)
    wait_for_cleanup(c)


@test
def default_as_the_value_of_an_option(c):
    run(c, 1, "CREATE DATABASE plain TEMPLATE template0 LOCALE_PROVIDER DEFAULT OWNER DEFAULT")
    equal(described(c, "plain")[1], "postgres")


@needs(default_as_the_value_of_an_option)
@test
def replayed_function_cannot_rename_a_database(c):
    run(c, 1, "CREATE ROLE lowly LOGIN", "GRANT CREATE ON SCHEMA public TO lowly")
    run(c, 1, "CREATE TABLE renamer (id int)", "INSERT INTO renamer VALUES (1)",
        """CREATE FUNCTION try_rename() RETURNS int LANGUAGE plpgsql AS $$BEGIN
               ALTER DATABASE plain RENAME TO taken; RETURN 1;
           EXCEPTION WHEN insufficient_privilege THEN RETURN 0; END$$""",
        "CREATE FUNCTION wrapper() RETURNS int STABLE LANGUAGE plpgsql"
        " AS 'BEGIN RETURN public.try_rename(); END'",
        "ALTER TABLE renamer ADD renamed int DEFAULT wrapper()", user="lowly")
    equal(on_each(c, "postgres", "SELECT renamed FROM renamer"), ["0"] * 3)
    equal(described(c, "taken"), None)


def swap_behind_sessions(c, origin):
    """Node 2 lags, so its logins still find the database that has lost the name."""
    for name in ("live", "next"):
        run(c, 1, "CREATE DATABASE " + name)
        run(c, 1, "CREATE TABLE t (v int)", database=name)
    stop_applier(c, 2, "apply-read,run-read")
    with unprepared(c, 1):
        run(c, 1, "SET nodedb.schema_wait = 0", "ALTER DATABASE live RENAME TO former",
            "ALTER DATABASE next RENAME TO live", database=origin)
    with connect(c, 2, "live") as writer, connect(c, 2, "live") as reader, \
            concurrent.futures.ThreadPoolExecutor() as pool:
        writer.execute("SET nodedb.read_consistency = local; SET nodedb.stop_at = 'proposed'")
        insert = pool.submit(writer.execute, "INSERT INTO t VALUES (1)")
        stopped(c, 2, "proposed", writer.pid)
        c.execute(2, "ALTER SYSTEM RESET nodedb.stop_at", consistency="local")
        c.execute(2, "SELECT pg_reload_conf()", consistency="local")

        def has_caught_up():
            for event in ("apply-read", "run-read", "proposed"):
                release(c, 2, event)
            return insert.done() and not c.execute(2, DATABASE, "next", consistency="local")
        poll("node 2 to catch up", has_caught_up)
        fails(("57P01", "40001"), insert.result)
        fails("57P01", reader.execute, "BEGIN; TABLE t")
    run(c, 2, "INSERT INTO t VALUES (2)", database="live")
    equal(on_each(c, "former", "SELECT count(*) FROM t"), ["0"] * 3)
    equal(on_each(c, "live", "SELECT sum(v) FROM t"), ["2"] * 3)
    run(c, 1, "DROP DATABASE former", "DROP DATABASE live")


@test
def rename_ends_the_sessions_that_it_has_missed(c):
    for origin in ("postgres", "unrelated"):
        swap_behind_sessions(c, origin)


def late_copies(c):
    """How often the nodes have copied a template while their other commits waited."""
    return sum(c.log(i).count("copying the template of new database") for i in c)


@contextlib.contextmanager
def copying(c, event, command, nodes=(1, 2, 3)):
    """Node 1 runs the command. Within the block, the builders of these nodes stand at the event."""
    for i in nodes:
        stop_applier(c, i, event)
    with Session(c, 1) as session:
        session.start(command)
        builders = {i: stopped(c, i, event) for i in nodes}
        for i in nodes:
            stop_applier(c, i, "")
        try:
            yield session, builders
        finally:
            for i in set(nodes) & set(c.running()):
                release(c, i, event)
        session.end()


def login_waits(c, i):
    return c.execute(i, "SELECT 1 FROM pg_locks WHERE NOT granted AND mode = 'RowExclusiveLock'"
                     " AND classid = 'pg_database'::regclass")


@fixture
def template(c):
    run(c, 1, "CREATE DATABASE pattern", "CREATE TABLE beside (id int)")
    run(c, 1, "CREATE TABLE t AS SELECT 1 AS id", database="pattern")


@test
def copy_delays_only_the_users_of_its_template(c):
    before = late_copies(c)
    with concurrent.futures.ThreadPoolExecutor() as pool, \
            copying(c, "database-copying", "CREATE DATABASE big TEMPLATE pattern") as (session, _):
        for i in c:
            run(c, i, "INSERT INTO beside VALUES (1)")
        run(c, 2, "CREATE INDEX CONCURRENTLY ON beside (id)", "CREATE ROLE meanwhile",
            "CREATE DATABASE parallel TEMPLATE pattern OWNER meanwhile")
        writer = pool.submit(run, c, 3, "INSERT INTO t VALUES (2)", database="pattern")
        poll("the login to wait", lambda: login_waits(c, 3))
        assert session.busy()
    writer.result()
    equal(session.outcome, "ok")
    equal(on_each(c, "big", "SELECT count(*) FROM t"), ["1"] * 3)
    equal(late_copies(c), before)
    fails("2BP01", run, c, 3, "DROP ROLE meanwhile")


@test
def failed_copy_names_its_node_and_leaves_nothing(c):
    base = os.path.join(c.servers[3].data, "base")
    os.chmod(base, 0o500)
    try:
        error = fails("42501", run, c, 1, "CREATE DATABASE refused")
    finally:
        os.chmod(base, 0o700)
    assert 'on node "node3"' in str(error), error
    equal(described(c, "refused"), None)
    wait_for_cleanup(c)


@long_test
def canceled_copy_is_removed(c):
    run(c, 1, "CREATE ROLE almost")
    with copying(c, "database-copied", "CREATE DATABASE canceled TEMPLATE pattern OWNER almost") \
            as (session, _):
        run(c, 2, "DROP ROLE almost")
        run(c, 1, "SELECT pg_cancel_backend(%d)" % session.pid)
        equal(session.end(), "57014")
        wait_for_cleanup(c)
    equal(on_each(c, "pattern", "SELECT min(id) FROM t"), ["1"] * 3)


@long_test
def checks_are_repeated_after_the_copy(c):
    run(c, 1, "CREATE ROLE leaving")
    for sqlstate, options, other in [("42704", "OWNER leaving", "DROP ROLE leaving"),
                                     ("42P04", "", "CREATE DATABASE contested")]:
        with copying(c, "database-copied", "CREATE DATABASE contested " + options) as (session, _):
            run(c, 2, other)
        equal(session.outcome, sqlstate)
    wait_for_cleanup(c)


@long_test
def copy_gives_way_to_a_change_of_its_template(c):
    """A node without a builder lets a writer in. The other nodes must apply that write."""
    before = late_copies(c)
    with copying(c, "database-copied", "CREATE DATABASE written TEMPLATE pattern") \
            as (session, builders):
        os.kill(session.pid, signal.SIGSTOP)
        try:
            os.kill(builders[3], signal.SIGTERM)
            run(c, 3, "INSERT INTO t VALUES (77)", database="pattern")
            for i in c:
                run(c, i, "INSERT INTO beside VALUES (2)")
        finally:
            os.kill(session.pid, signal.SIGCONT)
    equal(session.outcome, "ok")
    equal(on_each(c, "written", "SELECT max(id) FROM t"), ["77"] * 3)
    with copying(c, "database-copying", "CREATE DATABASE commented TEMPLATE pattern") \
            as (session, _):
        run(c, 2, "COMMENT ON DATABASE pattern IS 'changed'")
    equal(session.outcome, "ok")
    equal(late_copies(c), before)
    wait_for_cleanup(c)


@test
def owner_can_be_dropped_before_the_cleanup(c):
    rows = "SELECT count(*) FROM pg_shdepend WHERE dbid = $1"
    run(c, 1, "CREATE ROLE tenant LOGIN", "CREATE DATABASE rented OWNER tenant")
    run(c, 1, "CREATE TABLE t (id int)", database="rented", user="tenant")
    oid = described(c, "rented")[0]
    for i in c:
        stop_applier(c, i, "database-cleanup")
    try:
        run(c, 2, "DROP DATABASE rented")
        equal("0" in [c.value(i, rows, oid) for i in c], False, "the commit has left the rows")
        run(c, 3, "DROP ROLE tenant")
        equal(on_each(c, "postgres", "SELECT to_regrole('tenant')"), [None] * 3)
    finally:
        for i in c:
            stop_applier(c, i, "")
            release(c, i, "database-cleanup")
    wait_for_cleanup(c)
    equal([c.value(i, rows, oid) for i in c], ["0"] * 3)


@contextlib.contextmanager
def moving(c):
    """Within the block, node 1 is moving the database "moving". It is dropped afterwards."""
    run(c, 1, "CREATE DATABASE moving")
    run(c, 1, "CREATE TABLE t (id int)", database="moving")
    run(c, 1, HERE_ONLY, "SET allow_in_place_tablespaces = on", "CREATE TABLESPACE far LOCATION ''")
    checkpointer = int(c.value(
        1, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'"))
    with Session(c, 1) as session, concurrent.futures.ThreadPoolExecutor() as pool:
        os.kill(checkpointer, signal.SIGSTOP)
        try:
            session.start("ALTER DATABASE moving SET TABLESPACE far")
            poll("the move to begin", lambda: c.execute(
                1, "SELECT 1 FROM pg_stat_activity WHERE wait_event ~ '^Checkpoint(Start|Done)'"))
            write = pool.submit(run, c, 2, "INSERT INTO t VALUES (1)", database="moving")
            poll("the login to wait", lambda: login_waits(c, 2), 10)
            run(c, 1, "SET statement_timeout = '4s'", "SELECT FROM nodedb.sequences")
            yield session, write
        finally:
            os.kill(checkpointer, signal.SIGCONT)
        session.end()
        write.result()
    equal(on_each(c, "moving", "SELECT count(*) FROM t"), ["1"] * 3)
    run(c, 1, "DROP DATABASE moving")
    wait_for_cleanup(c)
    poll("the hidden database to go", lambda: not c.execute(
        1, "SELECT 1 FROM pg_database WHERE datname ~ '^nodedb_dropped_'"))
    run(c, 1, HERE_ONLY, "DROP TABLESPACE far")


@long_test
def logins_on_other_nodes_wait_for_a_move(c):
    with moving(c) as (session, write):
        # Longer than a builder of CREATE DATABASE waits for a silent origin.
        equal(concurrent.futures.wait([write], 12).done, set())
    equal(session.outcome, "ok")


@long_test
def logins_continue_when_the_moving_session_is_gone(c):
    with moving(c) as (session, write):
        os.kill(session.pid, signal.SIGTERM)
        write.result(10)


@long_test
def move_gives_way_to_a_node_without_a_hold(c):
    with moving(c) as (session, write):
        run(c, 2, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity"
            " WHERE backend_type = 'nodedb database builder'")
        write.result(10)
        run(c, 1, "SET statement_timeout = '4s'", "SELECT FROM nodedb.sequences")
        equal(session.end(), "55006")


@long_test
def drop_does_not_wait_for_a_session_that_is_slow_to_exit(c):
    run(c, 1, "CREATE DATABASE clinging")
    with connect(c, 3, "clinging") as user:
        os.kill(user.pid, signal.SIGSTOP)
        try:
            run(c, 1, "SET nodedb.schema_wait = 0", "DROP DATABASE clinging WITH (FORCE)")
            run(c, 3, "SET statement_timeout = '3s'", "SELECT FROM beside")
        finally:
            os.kill(user.pid, signal.SIGCONT)
    wait_for_cleanup(c)


@long_test
def session_on_another_node_blocks_rename_and_template(c):
    run(c, 1, "CREATE DATABASE busy")
    with connect(c, 3, "busy"):
        fails("55006", run, c, 1, "ALTER DATABASE busy RENAME TO x")
        fails("55006", run, c, 2, "CREATE DATABASE x TEMPLATE busy")
    run(c, 1, "DROP DATABASE busy")


def crash_during(c, node, event, command):
    """Node 1 runs the command, and `node` is killed at the event."""
    stop_applier(c, node, event)
    with Session(c, 1) as session:
        session.start(command)
        stopped(c, node, event)
        c.execute(node, "ALTER SYSTEM RESET nodedb.stop_at", consistency="local")
        if event != "database-copying":
            c.execute(node, "CHECKPOINT", consistency="local")
        c.kill(node)
        outcome = session.end()
        assert node == 1 or outcome == "ok", outcome
    c.start(node)
    c.wait_ready()
    c.wait_caught_up()


@long_test
def crash_at_each_step(c):
    run(c, 1, "CREATE DATABASE source")
    run(c, 1, "CREATE TABLE t AS SELECT generate_series(1, 100) AS id", database="source")
    for node in (3, 1):
        for event in ("database-copying", "database-copied", "database-named"):
            crash_during(c, node, event, "CREATE DATABASE survivor TEMPLATE source")
            if node == 1 and event != "database-named":  # The command was not committed.
                equal(described(c, "survivor"), None)
                run(c, 1, "CREATE DATABASE survivor TEMPLATE source")
            run(c, node, "INSERT INTO t VALUES (0)", database="survivor")
            equal(on_each(c, "survivor", "SELECT count(*) FROM t"), ["101"] * 3, event)
            if event == "database-named":
                crash_during(c, node, "database-hidden", "DROP DATABASE survivor")
            else:
                run(c, 2, "DROP DATABASE survivor")
            equal(described(c, "survivor"), None)
    wait_for_cleanup(c)


@test
def commands_complete_while_a_session_notifies(c):
    """Their lock must not be PostgreSQL's NOTIFY lock, which a commit takes during its turn."""
    def commands():
        run(c, 1, "CREATE ROLE notified", "CREATE DATABASE notified", "DROP DATABASE notified",
            "DROP ROLE notified")

    with concurrent.futures.ThreadPoolExecutor() as pool, c.connect(1) as session:
        running = pool.submit(commands)
        while not running.done():
            session.execute("NOTIFY channel")
        running.result()


@long_test
def absent_node_copies_the_template_as_it_was(c):
    c.kill(3)
    run(c, 1, "CREATE DATABASE first TEMPLATE template0")
    run(c, 2, "CREATE TABLE t AS SELECT 1 AS id", database="first")
    run(c, 1, "CREATE DATABASE second TEMPLATE first")
    run(c, 2, "INSERT INTO t VALUES (2)", database="first")
    run(c, 1, "DROP DATABASE first", "CREATE DATABASE first TEMPLATE second")
    c.start(3)
    c.wait_ready()
    same_everywhere(c, "t", database="first")
    equal(on_each(c, "second", "SELECT count(*) FROM t"), ["1"] * 3)
    assert described(c, "first") and described(c, "second")


@long_test
def all_nodes_create_and_drop_concurrently(c):
    """As a parallel test runner does, while another database takes writes."""
    run(c, 1, "CREATE DATABASE model", "CREATE DATABASE live")
    for database in ("model", "live"):
        run(c, 1, "CREATE TABLE t (id serial PRIMARY KEY)", "INSERT INTO t DEFAULT VALUES",
            database=database)

    def work(i):
        name = "worker%d" % i
        for _ in range(4):
            run(c, i, "DROP DATABASE IF EXISTS " + name, "CREATE DATABASE %s TEMPLATE model" % name)
            run(c, i % 3 + 1, "INSERT INTO t DEFAULT VALUES", database=name)
            run(c, i, "INSERT INTO t DEFAULT VALUES", database="live")
            equal(on_each(c, name, "SELECT count(*) FROM t"), ["2"] * 3)
        run(c, i, "DROP DATABASE " + name)

    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(work, c))
    equal(on_each(c, "live", "SELECT count(*) FROM t"), ["13"] * 3)
    wait_for_cleanup(c)


@long_test
def local_database_with_the_same_oid_is_kept(c):
    stop_applier(c, 3, "database-begin")
    with unprepared(c, 1), Session(c, 1) as session, c.connect(3, consistency="local") as local:
        local.execute(HERE_ONLY)
        session.start("CREATE DATABASE twin")
        stopped(c, 3, "database-begin")
        oid = poll("the database on node 2", lambda: c.value(
            2, "SELECT oid FROM pg_database WHERE datname = 'twin'", consistency="local"))
        local.execute("CREATE DATABASE twin TEMPLATE template0 OID " + oid)
        local.execute("ALTER SYSTEM RESET nodedb.stop_at")
        local.execute("SELECT pg_reload_conf()")

        def node_reports_it():
            if at_event(c, 3, "database-begin"):
                release(c, 3, "database-begin")
            return "has the OID of a new" in local.value("SELECT nodedb.status()")

        poll("node 3 to report the conflict", node_reports_it)
        local.execute("CREATE DATABASE saved TEMPLATE twin")
        local.execute("DROP DATABASE twin")
        equal(session.end(), "ok")
    c.wait_caught_up()
    equal(described(c, "twin")[0], oid)


main()
