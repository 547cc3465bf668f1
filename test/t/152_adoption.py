#!/usr/bin/env python3
"""init_cluster(scope => 'server') adopts a server that is in use, and leave_cluster() reverses it.

The tests run in order on two servers. The first has an application with most kinds of objects.
"""
import os
import re
import subprocess
import threading

from harness import (PACE, Cluster, Error, equal, fails, fixture, long_test, main, needs, poll,
                     same_everywhere, setup, test)
import cli
from cluster import BIN, USER, as_postgres
import initdb
import manual
from postgres import MAJOR
from scenario import Session, release, stopped

setup(nodes=2, initialize=False)

ADOPT = "SELECT nodedb.init_cluster(name => 'node1', scope => 'server', local_databases => %s)"
OTHER = "shop"
LOCAL = "'{private}'"
DATABASES = ["nodedb", OTHER]

OBJECTS = """
CREATE EXTENSION hstore;
CREATE TYPE state AS ENUM ('open', 'paid');
CREATE TABLE invoice (id serial PRIMARY KEY, s state, h hstore, body text, gone int);
CREATE INDEX ON invoice (s);
ALTER TABLE invoice OWNER TO app;
INSERT INTO invoice (s, body) SELECT 'open', (SELECT string_agg(md5(g || '.' || i), '')
    FROM generate_series(1, 300) i) FROM generate_series(1, 20) g;
ALTER TABLE invoice DROP gone, ADD late int DEFAULT 7;
CREATE TABLE line (id int GENERATED ALWAYS AS IDENTITY, invoice int REFERENCES invoice);
INSERT INTO line (invoice) VALUES (1), (2);
CREATE TABLE parted (id int PRIMARY KEY) PARTITION BY RANGE (id);
CREATE TABLE part0 PARTITION OF parted DEFAULT;
CREATE FUNCTION one() RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 1; END';
CREATE TABLE hashed (a int) PARTITION BY HASH ((a + public.one()));
CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM invoice;
CREATE SEQUENCE cached CACHE 20;
SELECT lo_from_bytea(4711, 'old');
CREATE TABLE extra (id int PRIMARY KEY);
ALTER EXTENSION hstore ADD TABLE extra;
CREATE EXTENSION postgres_fdw;
CREATE SERVER far FOREIGN DATA WRAPPER postgres_fdw;
CREATE FOREIGN TABLE remote (a int) SERVER far;
CREATE VIEW over_remote AS TABLE remote;
CREATE PUBLICATION everything FOR ALL TABLES;
CREATE SEQUENCE ring MAXVALUE 3 CYCLE;
CREATE SEQUENCE ticket;
CREATE TABLE debit (id serial PRIMARY KEY, ticket bigint UNIQUE);
CREATE TABLE credit (id int PRIMARY KEY REFERENCES debit)
"""
TABLES = ["invoice", "line", "part0", "total", "extra", "debit", "credit"]
USER_TABLES = "FROM pg_class c WHERE relnamespace = 'public'::regnamespace"


def adopt(c):
    c.token = c.value(1, ADOPT % LOCAL)


def methods(c, node, database):
    return c.execute(node, "SELECT DISTINCT (SELECT amname FROM pg_am WHERE oid = relam) "
                     + USER_TABLES + " AND relkind IN ('r', 'm')", database=database)


def files(c):
    return [c.execute(1, "SELECT oid, relfilenode %s AND relname !~ '^(cache|newer)' ORDER BY 1"
                      % USER_TABLES, database=database) for database in DATABASES]


def dump_all(c):
    text = subprocess.run([BIN + "/pg_dumpall", "-d", c.dsn(1)], check=True,
                          stdout=subprocess.PIPE, text=True).stdout
    return [line for line in text.splitlines() if not re.match(r"\\(un)?restrict ", line)]


class Writers:
    """A client in each database. It writes two tables in a transaction, and never retries."""

    def __init__(self, c):
        self.done = False
        self.errors = []
        self.commits = dict.fromkeys(DATABASES, 0)
        self.threads = [threading.Thread(target=self._write, args=(c, database))
                        for database in DATABASES]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        self.more()
        return self

    def __exit__(self, *_):
        self.done = True
        for thread in self.threads:
            thread.join()

    def _write(self, c, database):
        try:
            with c.connect(1, database=database) as session:
                session.execute("PREPARE draw AS SELECT nextval('ticket');"
                                "PREPARE add AS INSERT INTO debit (ticket) VALUES ($1)")
                while not self.done:
                    ticket = session.value("EXECUTE draw")
                    session.execute("SELECT pg_advisory_xact_lock(1), pg_notify('c', '');"
                                    "EXECUTE add(%s); INSERT INTO credit VALUES (lastval())"
                                    % ticket)
                    self.commits[database] += 1
                    threading.Event().wait(PACE)
        except Error as error:
            self.errors.append(error)

    def more(self):
        before = dict(self.commits)
        poll("more commits", lambda: self.errors or all(
            self.commits[database] > before[database] + 3 for database in DATABASES), interval=0.01)
        equal(self.errors, [])


def rows(c, node, database):
    """Return the number of the writers' transactions. Each must be complete."""
    debits, credits = c.execute(node, "SELECT (SELECT count(*) FROM debit), count(*) FROM credit",
                                database=database)[0]
    equal(debits, credits, "rows of the two tables that each transaction writes")
    return int(debits)


@fixture
def application(c):
    c.execute(1, "CREATE ROLE app LOGIN")
    for database in (OTHER, "private"):
        c.execute(1, "CREATE DATABASE " + database)
    for database in DATABASES:
        c.execute(1, OBJECTS, database=database)
    c.execute(1, "CREATE TABLE mine (a int)", database="private")


@test
def pg_upgrade_fails_its_check_until_the_server_has_left(_):
    def upgrade(*options):
        return subprocess.run(
            [BIN + "/pg_upgrade", "-b", BIN, "-B", BIN, "-d", server.data, "-D", new, "-U", USER,
             "-p", str(server.port), "-P", str(server.port), "-N",
             "-O", "-c shared_preload_libraries=nodedb", *options], cwd=server.dir,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, **as_postgres())
    with Cluster(nodes=1, tidy="pg_upgrade cannot share a tablespace within a version") as c:
        server = c.servers[1]
        new = os.path.join(server.dir, "upgraded")
        initdb.make(BIN, USER, new, None, **as_postgres())
        c.stop(1)
        done = upgrade("--check")
        assert done.returncode != 0 and "cannot use pg_upgrade" in done.stdout, done.stdout
        permit = os.path.join(server.data, "nodedb.upgrading")
        open(permit, "wb").close()
        done = upgrade("--check", "-o", "-c nodedb.read_consistency=local")
        equal(done.returncode, 0, done.stdout)
        os.remove(permit)
        c.start(1)
        c.wait_ready()
        c.execute(1, "SELECT nodedb.leave_cluster()")
        c.stop(1)
        done = upgrade("--check")
        equal(done.returncode, 0, done.stdout)
        c.leave_broken("the server has left the cluster")


@test
def a_session_keeps_its_advisory_lock_when_the_server_leaves(_):
    with Cluster(nodes=1, scope="server") as c, c.connect(1) as session:
        session.execute("CREATE TABLE t (id int); SELECT pg_advisory_lock(7)")
        c.execute(1, "SELECT nodedb.leave_cluster()")
        session.execute("BEGIN; INSERT INTO t VALUES (1); COMMIT")
        equal(c.value(1, "SELECT pg_try_advisory_lock(7)"), "f")
        equal(session.value("SELECT pg_advisory_unlock(7)"), "t")
        equal(c.value(1, "SELECT pg_try_advisory_lock(7)"), "t")
        session.execute("DISCARD ALL")
        c.leave_broken("the server has left the cluster")


@test
def a_waiter_gets_its_advisory_lock_while_the_server_leaves(_):
    with Cluster(nodes=1, scope="server") as c, c.connect(1) as holder, c.connect(1) as waiter, \
            Session(c, 1, "SET nodedb.stop_at = 'leaving-converted'") as admin:
        holder.execute("SELECT pg_advisory_lock(7)")
        waiter.send("SELECT pg_advisory_lock(7)")
        poll("the wait", lambda: c.execute(
            1, "SELECT FROM nodedb.advisory_locks WHERE NOT granted"))
        admin.start("SELECT nodedb.leave_cluster()")
        stopped(c, 1, "leaving-converted")
        release(c, 1, "leaving-converted")
        poll("the wait for transactions", lambda: "node1" not in c.value(
            1, "SELECT nodedb.status()"))
        holder.execute("SELECT pg_advisory_unlock(7)")
        waiter.result(60)
        equal(admin.end(), "ok")
        equal(holder.value("SELECT pg_try_advisory_lock(7)"), "f")
        c.leave_broken("the server has left the cluster")


@test
def writers_pass_a_conversion_that_waits_for_a_long_transaction(_):
    with Cluster(nodes=1, initialize=False) as c, c.connect(1) as holder, c.connect(1) as admin:
        holder.execute("CREATE TABLE t (id int)")
        holder.execute("BEGIN; DELETE FROM t")
        admin.send(ADOPT % "NULL")
        poll("the conversion", lambda: c.execute(
            1, "SELECT FROM pg_locks WHERE relation = 't'::regclass AND NOT granted"))
        c.execute(1, "SET lock_timeout = '30s'; INSERT INTO t VALUES (1)")
        holder.execute("COMMIT")
        admin.result(60)


@test
def an_adopted_invalid_index_does_not_become_valid_on_one_node(_):
    with Cluster(nodes=1, initialize=False) as c:
        c.execute(1, "CREATE TABLE t AS SELECT 1 AS n FROM generate_series(1, 2)")
        fails("23505", c.execute, 1, "CREATE UNIQUE INDEX CONCURRENTLY once ON t (n)")
        assert "once" in str(vars(fails("0A000", c.execute, 1, ADOPT % "NULL")))
        c.execute(1, "DROP INDEX once")
        fails("22012", c.execute, 1, "CREATE INDEX CONCURRENTLY once ON t ((1 / (n - 1)))")
        c.execute(1, ADOPT % "NULL")
        c.execute(1, "DELETE FROM t")
        fails("55006", c.execute, 1, "REINDEX INDEX once")
        for command in "REINDEX TABLE t", "VACUUM FULL t", "TRUNCATE t":
            c.execute(1, command)
            equal(c.value(1, "SELECT indisvalid FROM pg_index WHERE indrelid = 't'::regclass"), "f")
        c.execute(1, "DROP INDEX once; CREATE UNIQUE INDEX once ON t (n)")


@test
def adopting_and_leaving_fail_if_they_wait_for_a_transaction_that_waits_for_the_caller(_):
    """They first wait for writers, then for the table's lock, and at last for readers."""
    insert = "INSERT INTO t VALUES (1)"
    for before_adopting, before_leaving in (insert, "TABLE t"), ("DELETE FROM t", insert):
        with Cluster(nodes=1, initialize=False) as c, c.connect(1) as holder, \
                c.connect(1) as admin:
            holder.execute("CREATE TABLE t (id int)")
            for call, first in ((ADOPT % "NULL", before_adopting),
                                ("SELECT nodedb.leave_cluster()", before_leaving)):
                admin.execute("SELECT pg_advisory_lock(7)")
                holder.execute("BEGIN; " + first)
                holder.send("SELECT pg_advisory_xact_lock(7); COMMIT")
                admin.send(call)
                fails("40P01", admin.result, 60)
                admin.execute("SELECT pg_advisory_unlock(7)")
                holder.result(60)
                admin.execute(call)
            equal(c.value(1, "TABLE t"), "1")
            c.leave_broken("the server has left the cluster")


@test
def adopting_and_leaving_let_a_concurrent_index_build_finish(_):
    """The build has the table's lock, and then waits for the snapshot of the call."""
    with Cluster(nodes=1, initialize=False) as c, c.connect(1) as writer, \
            c.connect(1) as builder, c.connect(1) as admin:
        writer.execute("CREATE TABLE t (id int)")
        for call in ADOPT % "NULL", "SELECT nodedb.leave_cluster()":
            writer.execute("BEGIN; INSERT INTO t VALUES (1)")
            builder.send("CREATE INDEX CONCURRENTLY ON t (id)")
            poll("the build", lambda: c.execute(1, "TABLE pg_stat_progress_create_index"))
            admin.send(call)
            poll("the call", lambda: c.execute(
                1, "SELECT FROM pg_stat_activity WHERE query = $1 AND state = 'active'", call))
            writer.execute("COMMIT")
            admin.result(60)
            builder.result(60)
        c.leave_broken("the server has left the cluster")


if MAJOR < 16:  # later versions refuse the rule
    @test
    def a_view_that_was_a_table_does_not_keep_the_extension(_):
        with Cluster(nodes=1, scope="server") as c:
            c.execute(1, "CREATE TABLE shell (id int);"
                      'CREATE RULE "_RETURN" AS ON SELECT TO shell DO INSTEAD SELECT 7 AS id')
            c.execute(1, "SELECT nodedb.leave_cluster()")
            c.execute(1, "DROP EXTENSION nodedb")
            equal(c.value(1, "TABLE shell"), "7")
            c.leave_broken("the server has left the cluster")


@long_test
def sessions_keep_their_last_sequence_values(_):
    last = "SELECT lastval(), currval('t_id_seq')"
    with Cluster(nodes=1, initialize=False) as c:
        c.execute(1, "CREATE DATABASE shop")
        with c.connect(1, timeout=120) as admin, c.connect(1, database="shop") as session:
            def insert():
                return session.execute("INSERT INTO t DEFAULT VALUES RETURNING id, id")
            session.execute("CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY, n int)")
            drawn = insert()
            admin.execute("SELECT nodedb.init_cluster(scope => 'server')")
            equal(session.execute(last), drawn)
            drawn = insert()
            admin.execute("SELECT nodedb.leave_cluster()")
            equal(session.execute(last), drawn)
            admin.execute("DROP EXTENSION nodedb")
            equal(session.execute("SELECT setval('t_id_seq', 5000); " + last), [("5000", "5000")])
            session.execute("COPY t (n) FROM PROGRAM 'echo 1'")
            equal(session.execute(last), [("5001", "5001")])
            drawn = insert()
            equal(session.execute(last), drawn)
        c.leave_broken("the server has left the cluster and dropped the extension")


@long_test
def node_without_a_cluster_leaves_by_force(_):
    with Cluster(nodes=2, conf=["nodedb.schema_wait = 60000"]) as c:
        c.execute(1, "CREATE TABLE t (id serial PRIMARY KEY); INSERT INTO t DEFAULT VALUES")
        c.wait_caught_up()
        fails("55000", c.execute, 2, "SELECT nodedb.leave_cluster(force => true)")
        c.stop(1)
        poll("the lost connection", lambda: c.value(
            2, "SELECT NOT connected FROM nodedb.nodes WHERE NOT is_self",
            consistency="local") == "t")
        with c.connect(2, consistency="local") as session:
            session.execute("SET nodedb.commit_timeout = '1s'")
            assert "force" in fails("55000", session.execute, "SELECT nodedb.leave_cluster()").hint
            session.execute("SELECT nodedb.leave_cluster(force => true)")
        c.execute(2, "DROP EXTENSION nodedb; INSERT INTO t DEFAULT VALUES")
        equal(c.value(2, "SELECT count(*) FROM t"), "2")


def run_example(server, example, addresses, token):
    """Run an example of docs/install.md on this server, and return what it printed."""
    text, shown = "\n".join(example.lines), example.output or "..."
    for documented, real in addresses.items():
        text, shown = text.replace(documented, real), shown.replace(documented + ":6543", real)
    command = [BIN + "/psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-f", "-", "nodedb"]
    if text.startswith("sudo"):
        command, text = ["bash", "-e"], text.replace("sudo -u postgres ", "")
    done = subprocess.run(
        command, input=text, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        env=cli.environment(PATH=BIN + ":" + os.environ["PATH"], PGHOST=server.host,
                            PGPORT=str(server.port), PGUSER="postgres", NODEDB_TOKEN=token))
    assert done.returncode == 0 and manual.output_matches(shown, done.stdout), done.stdout
    return done.stdout


@long_test
def examples_of_the_manual(_):
    """A plain server with data becomes three nodes, and then a plain server again."""
    page = "docs/install.md"
    with Cluster(nodes=0, initialize=False, tidy="as the page shows them") as c:
        first, *others = servers = [cli.plain_server(c) for _ in range(3)]
        addresses = {"10.0.0.%d" % server.number: cli.address(server) for server in servers}
        c.execute(1, "CREATE DATABASE shop", database="postgres")
        c.execute(1, "CREATE UNLOGGED TABLE cache AS SELECT 1; ANALYZE cache", database="shop")

        (setting,), (check, _restart) = manual.blocks(page, "Load the library")
        for server in servers:
            server.configure(setting)
            cli.nodedb(server, check.split()[-1], status=1, says="Restart the server")
            c.restart(server.number)
        for example in manual.examples(page, "Prepare a server that has data",
                                       "Create the cluster"):
            printed = run_example(first, example, addresses, "")
        token, = re.findall(r"ndb1\S+", printed)
        for server, example in zip(others, manual.examples(page, "Join the other servers"),
                                   strict=True):
            run_example(server, example, addresses, token)
        c.execute(3, "INSERT INTO cache VALUES (2)", database="shop")
        poll("three working nodes", lambda: cli.nodedb(first, "status").stdout.count(
            " working ") == 3)
        for example in manual.examples(page, "Check the cluster", "Leave a cluster"):
            run_example(first, example, addresses, token)
        equal(methods(c, 1, "shop"), [("heap",)])
        equal(c.value(1, "SELECT count(*) FROM cache", database="shop"), "2")


@test
def report_and_refusals(c):
    c.execute(1, """
        CREATE UNLOGGED TABLE cache AS SELECT 1;
        ALTER DATABASE shop SET default_table_access_method = heap;
        CREATE TABLE by_enum (s state) PARTITION BY HASH (s);
        CREATE TABLE mixed (a int) PARTITION BY LIST (a);
        CREATE FOREIGN TABLE mixed0 PARTITION OF mixed DEFAULT SERVER far""", database=OTHER)
    report = c.execute(1, "SELECT outcome, object FROM nodedb.adoption_report(%s) "
                       "WHERE database IS DISTINCT FROM 'nodedb'" % LOCAL)
    equal(report, [("local", "tablespace spare"),
                   ("refused", "table public.by_enum"),
                   ("rewritten", "table public.cache (8192 bytes)"),
                   ("limited", "server far"),
                   ("limited", "setting default_table_access_method"), ("local", "database")])
    before = dump_all(c)
    assert "table public.by_enum" in fails("0A000", adopt, c).detail
    equal(dump_all(c), before, "dump after the refusal")
    c.execute(1, "DROP TABLE by_enum, mixed, cache; ALTER DATABASE shop RESET ALL", database=OTHER)


@test
def bad_calls(c):
    for sqlstate, arguments in (
            ("22023", "scope => 'world'"), ("22023", "local_databases => '{private}'"),
            ("22023", "scope => 'server', default_table_access_method => false"),
            ("22023", "scope => 'server', local_databases => '{nodedb}'"),
            ("3D000", "scope => 'server', local_databases => '{missing}'"),
            ("22004", "scope => 'server', local_databases => '{NULL}'")):
        fails(sqlstate, c.execute, 1, "SELECT nodedb.init_cluster(%s)" % arguments)
    fails("25001", c.execute, 1, "BEGIN; " + ADOPT % LOCAL)
    for function in ("adoption_report()", "leave_cluster()"):
        fails("42501", c.execute, 1, "SET ROLE app; SELECT nodedb." + function)
    assert "not in a cluster" in c.value(1, "SELECT nodedb.status()")


@test
def serializable_transactions_work_before_adoption(c):
    for database in DATABASES:
        c.execute(1, "BEGIN ISOLATION LEVEL SERIALIZABLE; UPDATE invoice SET late = 8; COMMIT",
                  database=database)


@test
def dumps_are_equal_before_adoption_and_after_leaving(c):
    server = c.servers[1]
    c.execute(1, "DROP EXTENSION nodedb; DROP SCHEMA nodedb")
    before = dump_all(c)
    c.execute(1, "CREATE EXTENSION nodedb")
    adopt(c)
    equal(methods(c, 1, OTHER), [("nodedb",)])
    c.execute(1, "SELECT nodedb.leave_cluster()")
    c.execute(1, "DROP EXTENSION nodedb; DROP SCHEMA nodedb")
    equal(os.listdir(server.data + "/nodedb"), [])
    server.configure("shared_preload_libraries = ''")
    c.restart(1)
    after = dump_all(c)
    equal([line for line in after if line not in before], [])
    equal(after, before)
    equal(c.execute(1, "TABLE pg_db_role_setting") + c.execute(1, "TABLE pg_shseclabel"), [])

    with open(server.data + "/postgresql.conf", "r+") as file:
        lines = file.readlines()
        file.seek(0)
        file.truncate()
        file.writelines(lines[:-1])
    c.restart(1)
    c.execute(1, "CREATE EXTENSION nodedb")


@test
def clients_keep_writing_during_adoption(c):
    c.execute(1, "CREATE SCHEMA nodedb AUTHORIZATION app", database="postgres")
    c.execute(1, "CREATE UNLOGGED TABLE cache (id serial PRIMARY KEY);"
                 "CREATE UNLOGGED TABLE cache_user (id int REFERENCES cache);"
                 "INSERT INTO cache DEFAULT VALUES")
    if int(c.value(1, "SHOW server_version_num")) < 180000:
        c.execute(1, "CREATE UNLOGGED TABLE cache_parts (id serial UNIQUE) PARTITION BY LIST (id);"
                     "CREATE UNLOGGED TABLE cache_part PARTITION OF cache_parts DEFAULT")
    before = files(c)
    with c.connect(1, database=OTHER) as old, c.connect(1) as reader, Writers(c) as writers, \
            Session(c, 1, "SET nodedb.stop_at = 'adoption-converted'") as admin:
        old.execute("LISTEN c")
        reader.execute("BEGIN; DECLARE scan CURSOR FOR SELECT id FROM invoice; FETCH 1 FROM scan")
        admin.start(ADOPT % LOCAL)
        stopped(c, 1, "adoption-converted")
        writers.more()
        assert "adoption of this server has not finished" in c.value(1, "SELECT nodedb.status()")
        fails("55006", adopt, c)
        early_token = c.value(1, "SELECT nodedb.rotate_token()")
        assert "has not finished" in str(fails("28000", c.join, 2, early_token))
        release(c, 1, "adoption-converted")
        equal(admin.end(), "ok")
        c.token = admin.rows[0][0]
        writers.more()
        notices = "".join(admin.connection.notices)
        assert 'adopted database "%s"' % OTHER in notices, notices
        assert 'session %d in database "%s" should reconnect' % (old.pid, OTHER) in notices, notices
        equal(len(reader.execute("FETCH ALL FROM scan")), 19)
        reader.execute("COMMIT")
        equal(old.value("SHOW nodedb.scope"), "server")
        old.execute("CREATE TABLE newer (a int)")
        poll("the old sessions to count as clients, so that a drain waits for them",
             lambda: old.value("SELECT clients = (SELECT count(*) FROM pg_stat_activity WHERE"
                               " backend_type = 'client backend') FROM nodedb.health") == "t")
    equal(writers.errors, [])
    equal(files(c), before, "files of the tables")
    equal(c.execute(1, "SELECT relname FROM pg_class WHERE relpersistence = 'u'"), [])
    for database in DATABASES:
        equal(methods(c, 1, database), [("nodedb",)])
        equal(rows(c, 1, database), writers.commits[database])
    equal(methods(c, 1, "private"), [("heap",)])
    fails("55000", adopt, c)


@needs(clients_keep_writing_during_adoption)
@test
def an_existing_schema_is_not_used_for_the_extension(c):
    equal(c.value(1, "SELECT nspowner::regrole FROM pg_namespace WHERE nspname = 'nodedb'",
                  database="postgres"), "postgres")


@needs(clients_keep_writing_during_adoption)
@test
def joining_server_gets_everything(c):
    c.join(2)
    c.wait_ready()
    for database in DATABASES:
        c.execute(2, """
            SET ROLE app; UPDATE invoice SET body = body || 'x', s = 'paid' WHERE id = 2;
            INSERT INTO invoice (h) VALUES ('a=>b'); ALTER TABLE invoice ADD note state; RESET ROLE;
            INSERT INTO line (invoice) VALUES (3); INSERT INTO parted VALUES (1);
            INSERT INTO extra VALUES (nextval('cached')); REFRESH MATERIALIZED VIEW total;
            SELECT lo_put(4711, 0, 'new')""", database=database)
        tickets = "SELECT nextval('ticket') > max(ticket), nextval('ticket') FROM debit"
        first, second = (c.execute(node, tickets, database=database)[0] for node in c)
        assert first[0] == second[0] == "t" and first[1] != second[1], (first, second)
        same_everywhere(c, *TABLES, database=database)
        equal(c.execute(1, "SELECT count, encode(lo_get(4711), 'escape') FROM total",
                        database=database), [("21", "new")])
        c.execute(1, "CREATE VIEW later AS TABLE over_remote UNION ALL TABLE remote;"
                     " ALTER SERVER far VERSION '2'", database=database)
        equal(c.value(2, "SELECT srvversion FROM pg_foreign_server", database=database), "2")
    same_everywhere(c, "cache")
    equal([c.value(node, "SELECT nextval('ring')") for node in (1, 2, 1, 2)], list("1231"))
    for database in ("postgres", "template1"):
        c.execute(2, "CREATE TABLE t AS SELECT 1", database=database)
        equal(c.value(1, "TABLE t", database=database), "1")
    equal(c.value(2, "SELECT count(*) FROM pg_database WHERE datname = 'private'"), "0")


@needs(joining_server_gets_everything)
@test
def tables_never_become_local_silently(c):
    settings = "SELECT setdatabase, setconfig FROM pg_db_role_setting ORDER BY 1"
    before = c.execute(1, settings)
    for target in ("ROLE ALL", "DATABASE nodedb", "DATABASE shop", "ROLE ALL IN DATABASE shop"):
        c.execute(2, "ALTER %s SET work_mem = '5MB'; ALTER %s RESET ALL" % (target, target))
    c.wait_caught_up()
    equal([c.execute(node, settings) for node in c], [before] * 2)
    c.execute(1, "ALTER DATABASE postgres RESET default_table_access_method")
    with c.connect(1, database="postgres") as session:
        session.execute("CREATE TABLE deliberate () USING heap; CREATE TABLE accidental ()")
        equal([notice.split("\n")[0] for notice in session.notices],
              ['WARNING:  table "accidental" exists on this node only'])


@needs(joining_server_gets_everything)
@test
def nodes_leave_with_all_their_data(c):
    assert "decommission_node" in fails("55000", c.execute, 2, "SELECT nodedb.leave_cluster()").hint
    c.execute(1, "SELECT nodedb.decommission_node(2)")
    c.execute(2, "SELECT nodedb.leave_cluster()", consistency="local")
    c.execute(2, "DROP EXTENSION nodedb")
    before = {database: rows(c, 1, database) for database in DATABASES}
    with Writers(c) as writers:
        c.execute(1, "SELECT nodedb.leave_cluster()")
        writers.more()
        c.execute(1, "DROP EXTENSION nodedb")
        writers.more()
    equal(writers.errors, [])
    for database in DATABASES:
        equal(rows(c, 1, database), before[database] + writers.commits[database])
        equal(rows(c, 2, database), before[database])
        c.execute(2, "INSERT INTO debit (ticket) VALUES (nextval('ticket'));"
                     "CREATE TABLE last (a int)", database=database)
        equal([methods(c, node, database) for node in c], [[("heap",)]] * 2)
    c.leave_broken("the servers have left the cluster and dropped the extension")


def kill_at(c, event, sql):
    """Kill the server during the call, while clients write. No transaction is lost or torn."""
    before = {database: rows(c, 1, database) for database in DATABASES}
    c.execute(1, "ALTER SYSTEM SET nodedb.stop_at = '%s'" % event)
    c.restart(1)
    c.execute(1, "ALTER SYSTEM RESET nodedb.stop_at")
    with Writers(c) as writers, Session(c, 1) as admin:
        admin.start(sql)
        stopped(c, 1, event)
        # Stop between the two tables that each transaction writes.
        while event == "adoption-relation" and c.value(
                1, "SELECT count(DISTINCT relam) FROM pg_class "
                   "WHERE relname IN ('debit', 'credit')") == "1":
            release(c, 1, event)
            stopped(c, 1, event)
        writers.more()
        c.kill(1)
    c.start(1)
    for database in DATABASES:
        added = rows(c, 1, database) - before[database]
        assert 0 <= added - writers.commits[database] <= 1, (event, added, writers.commits)
    with Writers(c):
        pass


@needs(nodes_leave_with_all_their_data)
@long_test
def each_step_resumes_after_a_kill(c):
    c.execute(1, "CREATE EXTENSION nodedb")
    for event in ("prepared", "ledger", "founded", "relation", "converted"):
        # A call that resumes the adoption need not name the local databases again.
        kill_at(c, "adoption-" + event, ADOPT % (LOCAL if event == "prepared" else "NULL"))
        assert "has not finished" in c.value(1, "SELECT nodedb.status()")
        fails("55000", c.execute, 1, "SELECT nodedb.init_cluster()")
    c.token = c.value(1, ADOPT % "NULL")
    equal(methods(c, 1, "private"), [("heap",)])
    c.stop(2)
    node = c.add()
    for database in DATABASES:
        same_everywhere(c, *TABLES, database=database)
    c.execute(1, "SELECT nodedb.decommission_node(2)")
    c.stop(node)

    for event in ("adoption-relation", "leaving-converted", "leaving-forgotten"):
        kill_at(c, event, "SELECT nodedb.leave_cluster()")
        assert "has not finished leaving" in c.value(1, "SELECT nodedb.status()")
    c.execute(1, "SELECT nodedb.leave_cluster()")
    c.execute(1, "DROP EXTENSION nodedb")
    with Writers(c):
        equal([methods(c, 1, database) for database in DATABASES], [[("heap",)]] * 2)
    c.leave_broken("the servers have left the cluster and dropped the extension")


main()
