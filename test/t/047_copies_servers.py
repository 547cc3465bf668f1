#!/usr/bin/env python3
"""Node copies between servers with other databases, tablespaces, WAL on another volume, and
different checksum settings and WAL segment sizes.

None of the sender's local objects is copied. The receiver keeps its own local objects or refuses
the copy. After a failure, the server still starts.
"""
import contextlib
import glob
import os
import re
import shutil
import subprocess

from harness import (equal, fails, fixture, long_test, main, need_mounts, needs, poll,
                     same_everywhere, setup, test)
from cluster import as_postgres, run
from postgres import BIN
from pq import Connection

setup(nodes=3, init_options="local_databases => '{postgres,template1}'",
      conf=["max_prepared_transactions = 4", "min_wal_size = 128MB", "wal_level = logical",
            "nodedb.segment_size = 4MB", "archive_mode = on", "archive_command = 'true'"])

SENDERS = (1, 2)
ODD = "a;\n\nb $$ ' \" \\"          # would end a command, a quotation or a name
ODD_NAME = '"%s"' % ODD.replace('"', '""')
SUBSCRIBE = "CREATE SUBSCRIPTION %s CONNECTION 'dbname=none' PUBLICATION p WITH (connect = false)"


def local(c, node, *statements, database=None):
    """Run statements for this node only. Returns the first value of the last one."""
    dsn = c.servers[node].dsn(database)
    options = " options='-c nodedb.read_consistency=local -c nodedb.replicate_ddl=off'"
    with Connection(dsn + options) as connection:
        for statement in statements[:-1]:
            connection.execute(statement)
        return connection.value(statements[-1])


def names(c, node, query):
    return local(c, node, "SELECT string_agg(n::text, ' ' ORDER BY n) FROM (%s) q (n)" % query)


def program(name, *arguments):
    return run(os.path.join(BIN, name), *arguments, cwd="/", **as_postgres())


def enable_checksums(data):
    """Since PostgreSQL 18, initdb has already enabled them."""
    if re.search(r"checksum version: +0$", program("pg_controldata", data), re.M):
        program("pg_checksums", "--enable", "--no-sync", "-D", data)


def directory(c, node, name):
    path = os.path.join(c.servers[node].dir, name)
    run("mkdir", "-p", "-m", "700", path, **as_postgres())
    return path


def came_back(c, node):
    data = c.servers[node].data
    poll("the takeover", lambda: not os.path.exists(data + "/nodedb_incoming"))
    c.wait_ready()
    poll("removal of the old files", lambda: not os.path.exists(data + "/nodedb_replaced"))


def rebuild(c, node, discard=False):
    local(c, node, "SELECT nodedb.rebuild(discard_own => %s)" % discard)
    came_back(c, node)


def status(c, node):
    return local(c, node, "SELECT nodedb.status()")


def metric(c, node, name):
    return int(local(c, node, "SELECT value FROM nodedb.metrics WHERE name = '%s'" % name))


def contains(text, *parts):
    equal([part for part in parts if part not in text], [], "missing in %r" % text[-3000:])


@fixture
def table(c):
    c.execute(1, "CREATE TABLE t (id int PRIMARY KEY, body text)")
    c.execute(1, "INSERT INTO t SELECT g, string_agg(md5(random()::text), '')"
                 " FROM generate_series(1, 20) g, generate_series(1, 200) GROUP BY g")
    c.wait_caught_up()


def clutter(c, node):
    """One of everything that belongs to a single server."""
    local(c, node, "CREATE DATABASE reports", "CREATE DATABASE " + ODD_NAME,
          "CREATE TABLE notes USING heap AS SELECT 1 AS n", SUBSCRIBE % "here",
          "SET nodedb.scope = database", "CREATE UNLOGGED TABLE cache (id serial)",
          "RESET nodedb.scope", "CREATE VIEW recent AS TABLE notes",
          "SET nodedb.replicate_ddl = off; CREATE FUNCTION mine() RETURNS int RETURN 1",
          "CREATE FOREIGN DATA WRAPPER wrapper", "CREATE SERVER far FOREIGN DATA WRAPPER wrapper",
          "SELECT pg_create_physical_replication_slot('standby', true)",
          "SELECT pg_replication_origin_create('origin')")
    local(c, node, "CREATE TABLE dba_notes (id serial PRIMARY KEY)",
          "CREATE FUNCTION pooler_auth() RETURNS int RETURN 1", database="postgres")
    local(c, node, "CREATE SCHEMA starter", database="template1")
    local(c, node, SUBSCRIBE % "there", "BEGIN", "CREATE TABLE x ()",
          "PREPARE TRANSACTION 'in doubt'", database="reports")


def has_no_clutter(c, node):
    equal(names(c, node, "SELECT datname FROM pg_database"), "nodedb postgres template0 template1")
    for catalog in ("pg_subscription", "pg_prepared_xacts", "pg_replication_slots",
                    "pg_replication_origin", "pg_foreign_server", "pg_foreign_data_wrapper",
                    "pg_class WHERE relname IN ('notes', 'cache', 'recent')",
                    "pg_proc WHERE proname = 'mine'"):
        equal(local(c, node, "SELECT count(*) FROM " + catalog), "0", catalog)
    equal(local(c, node, "SELECT count(*) FROM pg_depend WHERE objid >= 16384",
                database="postgres"), "0")
    equal(local(c, node, "SELECT to_regnamespace('starter')", database="template1"), None)


@test
def temporary_and_dropped_objects_do_not_prevent_a_copy(c):
    """A rewrite creates and drops types. Earlier releases left their labels behind."""
    c.drop_other_database(3)
    temporary = ("CREATE TEMP TABLE scratch (id serial PRIMARY KEY, n int);"
                 "ALTER TABLE scratch ALTER n TYPE text;"
                 "CREATE TEMP VIEW recent AS TABLE t; CREATE TEMP SEQUENCE numbers;"
                 "CREATE TYPE pg_temp.mood AS ENUM ('ok');"
                 "CREATE FUNCTION pg_temp.one() RETURNS int RETURN 1")
    with contextlib.ExitStack() as sessions:
        for i in c:
            sessions.enter_context(c.connect(i)).execute(temporary)
            equal(local(c, i, "SELECT count(*) FROM pg_seclabel"
                              " WHERE (pg_identify_object(classoid, objoid, 0)).identity IS NULL"),
                  "0", "labels of dropped objects")
            local(c, i, "INSERT INTO pg_seclabel"
                        " VALUES (4000000000, 'pg_type'::regclass, 0, 'nodedb', 'local')")
        local(c, 3, "CREATE TEMP TABLE scratch (n text)", database="postgres")
        rebuild(c, 3)
    same_everywhere(c, "t")


@test
def a_refusal_lists_everything(c):
    clutter(c, 3)
    error = fails("55000", rebuild, c, 3)
    contains(error.detail, "database reports", ODD_NAME, "table public.notes", "subscription here",
             "table public.cache", "view public.recent", "function public.mine()",
             "subscription there", "server far", "foreign-data wrapper wrapper",
             "replication slot standby", "replication origin origin",
             "table public.dba_notes in database postgres",
             "function public.pooler_auth() in database postgres",
             "schema starter in database template1", "prepared transaction 'in doubt'")
    equal(os.path.exists(c.servers[3].data + "/nodedb_incoming"), False)
    equal(metric(c, 3, "nodedb_copy_stopped"), 0, "a node that needs no copy")


def set_traps(c):
    """An ordinary role's code, wherever the cleaning of a copy might call it."""
    c.execute(1, "CREATE ROLE app")
    c.execute(1, "GRANT CREATE ON SCHEMA public TO app")
    with c.connect(1) as app:
        app.execute("SET ROLE app")
        app.execute("CREATE FUNCTION trap() RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$BEGIN"
                    " IF current_setting('exit_on_error')::bool THEN RAISE 'trapped'; END IF;"
                    " RETURN 1; END$$")
        app.execute("CREATE FUNCTION trap(oid, int) RETURNS bool RETURN public.trap() = 1")
        app.execute("CREATE FUNCTION concat(text, oid) RETURNS text RETURN public.trap()::text")
        for operator in (">=", "<>", "="):
            app.execute("CREATE OPERATOR %s (LEFTARG = oid, RIGHTARG = int, FUNCTION = trap)"
                        % operator)
        app.execute("CREATE TABLE trapped (id int PRIMARY KEY CHECK (id > trap()))")
        app.execute("CREATE UNIQUE INDEX trapped_index ON trapped ((id + trap()))"
                    " WHERE id > trap()")
    c.wait_caught_up()


@needs(a_refusal_lists_everything)
@test
def the_receiver_keeps_its_layout_and_gets_nothing_of_the_sender(c):
    set_traps(c)
    c.execute(1, "CREATE TABLE by_name AS SELECT 1 AS n")
    c.wait_caught_up()
    for i in SENDERS:
        clutter(c, i)
        local(c, i, "CREATE TABLESPACE theirs LOCATION '%s'" % directory(c, i, "theirs"),
              "CREATE TABLESPACE %s LOCATION '%s'" % (ODD_NAME, directory(c, i, "odd")),
              "ALTER TABLE t SET TABLESPACE theirs", "ALTER TABLE trapped SET TABLESPACE theirs",
              "ALTER INDEX trapped_index SET TABLESPACE theirs",
              "ALTER TABLE by_name SET TABLESPACE " + ODD_NAME,
              "CREATE TABLE trapped_here (id int) USING heap",
              "CREATE INDEX ON trapped_here ((id + trap()))")
    mine = directory(c, 3, "mine")
    local(c, 3, "CREATE TABLESPACE mine LOCATION '%s' WITH (seq_page_cost = 3)" % mine,
          "GRANT CREATE ON TABLESPACE mine TO app", "ALTER INDEX t_pkey SET TABLESPACE mine",
          "SET allow_in_place_tablespaces = on", "CREATE TABLESPACE %s LOCATION ''" % ODD_NAME,
          "REVOKE CONNECT ON DATABASE postgres FROM PUBLIC",
          "ALTER DATABASE postgres SET work_mem = '7MB'")
    data = c.servers[3].data
    c.stop(3)
    enable_checksums(data)
    program("pg_resetwal", "--wal-segsize=4", "-D", data)
    os.rename(data + "/pg_wal", c.servers[3].dir + "/wal_volume")
    os.symlink(c.servers[3].dir + "/wal_volume", data + "/pg_wal")
    c.start(3)
    c.wait_ready()

    rebuild(c, 3, discard=True)
    has_no_clutter(c, 3)
    same_everywhere(c, "t", "by_name")
    equal(local(c, 3, "SELECT count(*) FROM pg_tablespace WHERE spcname = 'theirs'"), "0")
    equal(names(c, 3, "SELECT relname || ':' || spcname FROM pg_class c JOIN pg_tablespace s"
                      " ON s.oid = reltablespace WHERE NOT relisshared"),
          "by_name:%s t_pkey:mine" % ODD)
    equal(local(c, 3, "SELECT concat_ws(' ', pg_tablespace_location(oid), spcoptions,"
                      " has_tablespace_privilege('app', oid, 'CREATE')) FROM pg_tablespace"
                      " WHERE spcname = 'mine'"), mine + " {seq_page_cost=3} t")
    equal([name[:3] for name in os.listdir(mine)], ["PG_"])
    equal(local(c, 3, "SELECT has_database_privilege('app', 'postgres', 'CONNECT')"), "f")
    equal(local(c, 3, "SHOW work_mem", database="postgres"), "7MB")
    equal([local(c, 3, "SHOW " + name) for name in ("data_checksums", "wal_segment_size")],
          ["on", "4MB"])
    equal(os.path.islink(data + "/pg_wal"), True)
    equal(metric(c, 3, "nodedb_backup_needed"), 1)
    contains(status(c, 3), "needs a new base backup")
    # It verifies all checksums, and needs the history of the timeline.
    backup = directory(c, 3, "backup")
    program("pg_basebackup", "-d", c.servers[3].dsn(), "-Ft", "-c", "fast", "-N", "-D", backup)
    shutil.rmtree(backup)
    equal(metric(c, 3, "nodedb_backup_needed"), 0)
    # An earlier release left no history, and the node adds it when it starts.
    c.stop(3)
    for path in glob.glob(data + "/pg_wal/*.history"):
        os.unlink(path)
    c.start(3)
    c.wait_ready()
    program("pg_basebackup", "-d", c.servers[3].dsn(), "-Ft", "-c", "fast", "-N", "-D", backup)
    shutil.rmtree(backup)


@test
def a_failed_takeover_is_rolled_back(c):
    """Its very last step fails, so every other step has to be undone."""
    c.drop_other_database(3)
    data = c.servers[3].data
    timeline = "SELECT timeline_id FROM pg_control_checkpoint()"
    before = local(c, 3, timeline)
    c.servers[3].configure("nodedb.stop_at = 'copy-sealed'")
    local(c, 3, "SELECT pg_reload_conf()")
    with c.connect(3, consistency="local") as session:
        session.send("SELECT nodedb.rebuild()")
        poll("the seal", lambda: c.value(3, "SELECT count(*) FROM nodedb.stop_events") != "0")
        c.kill(3)
    run("mkdir", "-p", data + "/nodedb_replaced/obstacle", **as_postgres())
    c.servers[3].configure("nodedb.stop_at = ''")
    c.execute(1, "INSERT INTO t VALUES (100)")
    c.start(3)
    c.wait_ready()
    equal(local(c, 3, timeline), before)
    equal(glob.glob("%s/pg_wal/%08X*" % (data, int(before) + 1)), [])
    same_everywhere(c, "t")
    contains(status(c, 3), "copy has failed", "nodedb_replaced")
    equal(metric(c, 3, "nodedb_copy_stopped"), 1)


@long_test
def rows_in_the_heap_tables_of_an_extension_belong_to_their_node(c):
    """With the sender's rows of a job table, for example, the receiver would run its jobs again."""
    c.execute(1, "CREATE EXTENSION hstore")
    c.drop_other_database(3)
    c.wait_caught_up()
    for i in c:
        local(c, i, "CREATE TABLE job USING heap AS VALUES (0), (%d)" % i,
              "ALTER EXTENSION hstore ADD TABLE job",
              "UPDATE pg_extension SET extconfig = ARRAY['job'::regclass::oid],"
              " extcondition = ARRAY['WHERE column1 > 0'] WHERE extname = 'hstore'")
    contains(fails("55000", rebuild, c, 3).detail, "rows of table public.job")
    local(c, 3, "DELETE FROM job WHERE column1 > 0")
    rebuild(c, 3)
    equal(names(c, 3, "TABLE job"), "0")


@long_test
def a_role_of_the_receiver_is_not_lost(c):
    c.drop_other_database(3)
    local(c, 3, "CREATE ROLE only_here")
    contains(fails("55000", rebuild, c, 3).detail, "role only_here")
    equal(os.path.exists(c.servers[3].data + "/nodedb_incoming"), False)
    local(c, 3, "DROP ROLE only_here")


def flip_byte(path):
    with open(path, "r+b") as file:
        file.seek(8000)
        byte = file.read(1)[0]
        file.seek(8000)
        file.write(bytes([byte ^ 1]))


@long_test
def a_copy_that_fails_twice_stops(c):
    """Both senders have a page with a wrong checksum."""
    files = []
    for i in SENDERS:
        path = local(c, i, "CREATE TABLE rotten USING heap AS SELECT 1 AS n",
                     "SELECT pg_relation_filepath('rotten')")
        files.append(os.path.join(c.servers[i].data, path))
        c.stop(i)
        enable_checksums(c.servers[i].data)
        flip_byte(files[-1])
        c.start(i)
        c.wait_ready()
    before = metric(c, 3, "nodedb_copy_failures_total")
    contains(str(fails("55000", rebuild, c, 3, True)), "checksum verification failed")
    equal(metric(c, 3, "nodedb_copy_failures_total") - before, 2)
    equal(metric(c, 3, "nodedb_copy_stopped"), 1)
    contains(status(c, 3), "copy has failed", "checksum verification failed")
    for path in files:
        flip_byte(path)
    rebuild(c, 3)
    equal(metric(c, 3, "nodedb_copy_stopped"), 0)


@long_test
def pg_wal_may_be_a_mount_point_and_other_directories_may_not(c):
    need_mounts()
    data = c.servers[3].data
    wal = os.path.realpath(data + "/pg_wal")
    run("mount", "--bind", wal, wal)
    try:
        run("mount", "--bind", data + "/pg_xact", data + "/pg_xact")
        try:
            contains(str(fails("55000", rebuild, c, 3, True)), '"pg_xact" is a mount point')
        finally:
            run("umount", "--lazy", data + "/pg_xact")
        rebuild(c, 3, discard=True)
    finally:
        run("umount", "--lazy", wal)


@long_test
def a_tablespace_that_is_created_during_the_copy_is_not_replayed(c):
    """Its location is a path of the sender's machine. The second attempt succeeds."""
    sending = "SELECT count(*) FROM nodedb.copies WHERE direction = 'out' AND step = 'files'"
    for i in SENDERS:
        local(c, i, "ALTER SYSTEM SET nodedb.copy_rate = '1MB'", "SELECT pg_reload_conf()")
    with c.connect(3, consistency="local") as session:
        session.send("SELECT nodedb.rebuild(discard_own => true)")
        sender, = poll("a sender", lambda: [i for i in SENDERS if local(c, i, sending) == "1"])
        local(c, sender, "CREATE TABLESPACE late LOCATION '%s'" % directory(c, sender, "late"))
        for i in SENDERS:
            local(c, i, "ALTER SYSTEM RESET nodedb.copy_rate", "SELECT pg_reload_conf()")
        session.result()
    came_back(c, 3)
    contains(c.log(3), "a tablespace was created during the copy")


@long_test
def databases_have_different_default_tablespaces(c):
    place = ("SELECT spcname FROM pg_database d JOIN pg_tablespace s ON s.oid = dattablespace"
             " WHERE datname = 'nodedb'")
    for i in c:
        # The workers of nodedb are connected to the database while the server runs.
        location = directory(c, i, "home")
        local(c, i, "CREATE TABLESPACE home%d LOCATION '%s'" % (i, location))
        if i == 1:
            continue
        c.stop(i)
        subprocess.run([os.path.join(BIN, "postgres"), "--single", "-D", c.servers[i].data,
                        "--exit_on_error=on", "--nodedb.replicate_ddl=off", "postgres"],
                       input=b"ALTER DATABASE nodedb SET TABLESPACE home%d\n" % i, check=True,
                       capture_output=True, cwd="/", **as_postgres())
        c.start(i)
        c.wait_ready()
    local(c, 2, "ALTER TABLE t SET TABLESPACE pg_default")
    rebuild(c, 3, discard=True)
    equal(local(c, 3, place), "home3")
    rebuild(c, 1, discard=True)
    equal(local(c, 1, place), "pg_default")
    same_everywhere(c, "t")


main()
