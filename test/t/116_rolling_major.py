#!/usr/bin/env python3
"""nodedb upgrade moves one node after the other to PostgreSQL 18 while clients write. No commit is
lost and the other nodes return no error, even if the command is killed or fails."""
import contextlib
import ctypes
import glob
import os
import shutil
import signal
import subprocess
import threading

from harness import Cluster, Error, equal, fails, long_program, main, need_mounts, poll
from harness import same_everywhere, setup, skip, test
from cli import Running, command_line, nodedb
from cluster import as_postgres, run
from postgres import BIN, MAJOR, PLACES
import manual

long_program()
if MAJOR != 18:
    skip("needs PG=18")
setup(nodes=0, initialize=False)

PG_CTL = "runuser -u postgres -- $NODEDB_BINDIR/pg_ctl"
CLONE_NEWNS = 0x20000
VALUES = """1.50::numeric|'é'::text|'a'::char(3)|'2020-01-01Z'::timestamptz|'2020-01-01'::date
'1 day'::interval|md5('')::uuid|1.5::float8|'{"a": [1, 2.0]}'::jsonb|'{1,2}'::int[]|true|1::int8
'[1,5)'::int4range|'{[1,5)}'::int4multirange|'10.0.0.1'::inet|'a b'::tsvector|'\\x00ff'::bytea
B'101'::varbit|'b'::mood|'(1,x)'::pair|'12:00+02'::timetz|1::money|'counter'::regclass|'7'::xid8
'int4'::regtype|'clerk'::regrole|'2020-01-01'::timestamp""".replace("\n", "|").split("|")
SCHEMA = """
CREATE TYPE mood AS ENUM ('a', 'b');
CREATE TYPE pair AS (a int, b text);
CREATE TYPE stay AS (length interval);
-- ANALYZE fails for this table since PostgreSQL 17, which restricts the search_path.
CREATE FUNCTION first_mood(int) RETURNS text IMMUTABLE LANGUAGE plpgsql
    AS 'BEGIN RETURN enum_first(NULL::mood); END';
CREATE TABLE awkward (n int);
CREATE INDEX ON awkward (first_mood(n));
INSERT INTO awkward VALUES (1);
CREATE TABLE counter (id text PRIMARY KEY, n int);
INSERT INTO counter VALUES ('hot', 0);
CREATE TABLE keys AS SELECT %s WITH NO DATA;
CREATE TABLE entry (id serial PRIMARY KEY, LIKE keys);
CREATE INDEX ON entry (c0);
CREATE TABLE novel (span interval, spans interval[], stay stay, path jsonpath, relation regclass,
                    role regrole, body text);
CREATE TABLE gone ();
INSERT INTO novel (relation) VALUES ('gone');
CREATE TABLE scratch (n int);
CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM scratch;
CREATE TABLE spread (id int PRIMARY KEY, n int);
INSERT INTO spread SELECT g, 0 FROM generate_series(1, 20) g;
CREATE EXTENSION btree_gist;
CREATE TABLE booking (id int PRIMARY KEY, room int, days int4range,
                      EXCLUDE USING gist (room WITH =, days WITH &&));
INSERT INTO booking VALUES (0, 1, '[1,3)');
ALTER TABLE booking ADD FOREIGN KEY (id) REFERENCES spread NOT VALID;
CREATE FUNCTION twice(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 2 * $1; END';
CREATE INDEX ON scratch (twice(n));
CREATE FOREIGN DATA WRAPPER wrapper;
CREATE SERVER far FOREIGN DATA WRAPPER wrapper;
SELECT lo_from_bytea(4711, 'Dear');
""" % ", ".join("%s AS c%d" % (value, n) for n, value in enumerate(VALUES)) + "".join(
    "CREATE UNIQUE INDEX ON keys (c%d);" % n for n in range(len(VALUES)))
LOCAL_OBJECTS = """SET nodedb.replicate_ddl = off;
CREATE TYPE own_pair AS (a int);
CREATE TABLE own (id serial PRIMARY KEY, up int REFERENCES own, body text DEFAULT '') USING heap;
CREATE VIEW own_view AS TABLE own;
CREATE FUNCTION own_test(int, own_pair) RETURNS bool RETURN true;
CREATE OPERATOR === (function = own_test, leftarg = int, rightarg = own_pair);
CREATE INDEX own_index ON scratch (n)"""
# What pg_upgrade alone would lose or change.
MARKS = """
SELECT concat_ws(' ', provider, label, CASE WHEN objoid <> 0 THEN
    pg_describe_object(classoid, objoid, 0) END) FROM pg_seclabel
    WHERE classoid <> 'pg_trigger'::regclass AND provider <> 'nodedb tokens in use'
    AND objoid NOT IN (SELECT oid FROM pg_namespace WHERE nspname ~ '^pg_.*temp')
UNION SELECT l::text FROM pg_shseclabel l WHERE provider = 'nodedb'
UNION SELECT s::text FROM pg_db_role_setting s
UNION SELECT objid::regclass || pg_describe_object(refclassid, refobjid, 0) FROM pg_depend
    JOIN pg_index ON indexrelid = objid WHERE classid = 'pg_class'::regclass AND deptype = 'n'
UNION SELECT (c.oid, amname, relrewrite)::text FROM pg_class c JOIN pg_am a ON a.oid = relam
    WHERE c.oid >= 16384"""


def sql(c, i, text):
    return c.execute(i, text, database="shop")


def old_programs(major):
    for programs in (place % major for place in PLACES):
        if os.path.exists(programs + "/nodedb"):
            return programs
    return skip("needs nodedb on PostgreSQL %d" % major)


@contextlib.contextmanager
def old_cluster(major, nodes=3, conf=()):
    with Cluster(nodes=nodes, programs=old_programs(major), scope="server",
                 init_options="data_groups => 2",
                 conf=["shared_preload_libraries = 'nodedb, pg_stat_statements'", *conf]) as c:
        c.execute(1, "CREATE ROLE clerk")
        c.execute(1, "CREATE DATABASE shop")
        sql(c, 1, SCHEMA)
        sql(c, 1, "DROP TABLE gone")
        sql(c, 1, "SELECT nodedb.create_distributed_table('spread', 'id', 2)")
        sql(c, 1, "SELECT nodedb.create_distributed_table('booking', 'room', 2)")
        for server in c.servers.values():
            os.chmod(server.log, 0o666)     # so that the command keeps using it
        yield c


class Load:
    """One client for each data node. Only the node `away` may return errors."""

    def __init__(self, c):
        self.c, self.away, self.acknowledged, self.errors = c, None, [], []
        self.ended = threading.Event()
        self.threads = [threading.Thread(target=self.write, args=(i,)) for i in c.data_nodes()]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def write(self, i):
        while not self.ended.wait(0.5):
            try:
                with self.c.connect(i, 60, database="shop") as session:
                    while not self.ended.wait(0.1):
                        self.acknowledged.append((i, session.value(
                            "UPDATE counter SET n = n + 1; UPDATE spread SET n = n + 1;"
                            "INSERT INTO entry VALUES (DEFAULT, %s) RETURNING id"
                            % ", ".join(VALUES))))
            except Error as error:
                if i != self.away:
                    self.errors.append((i, str(error)))

    @contextlib.contextmanager
    def without(self, i):
        self.away = i
        yield
        seen = len(self.acknowledged)
        poll("commits on all nodes", lambda: len(dict(self.acknowledged[seen:]))
             == len(self.threads))
        self.away = None

    def __exit__(self, failure, *_):
        self.ended.set()
        for thread in self.threads:
            thread.join()
        if failure:
            return
        equal(self.errors, [])
        same_everywhere(self.c, "entry", "counter", "spread", "scratch", database="shop")
        stored = {row[0] for row in sql(self.c, 1, "SELECT id FROM entry")}
        equal({number for _, number in self.acknowledged} - stored, set(), "lost")
        counts = sql(self.c, 1, "SELECT n FROM counter UNION SELECT n FROM spread")
        equal([row[0] for row in counts], [str(len(stored))])
        print("%d acknowledged commits" % len(self.acknowledged))


def arguments(server, *more):
    return ("upgrade", "--yes", "-t", "90", "-D", server.data, "-B", BIN, *more)


def upgrade(c, i, *more, **expected):
    return nodedb(c.servers[i], *arguments(c.servers[i], *more), **expected)


def upgrade_and_compare(c, i):
    server = c.servers[i]
    before = {row[0] for row in sql(c, i, MARKS)}
    ctid = sql(c, i, "SELECT ctid FROM pinned%d" % i)[0][0]
    upgrade(c, i, says="runs PostgreSQL 18")
    server.programs = BIN
    assert sql(c, i, "SELECT 1 FROM pg_stats WHERE tablename = 'pinned%d'" % i)
    equal(len(sql(c, i, "DELETE FROM pinned%d WHERE ctid = '%s' RETURNING 1" % (i, ctid))), 1)
    equal({row[0] for row in sql(c, i, MARKS)} ^ before, set())
    for sqlstate, row in ("23505", "0, 3"), ("23P01", "1, 1"), ("23503", "99, 3"):
        fails(sqlstate, sql, c, i, "INSERT INTO booking VALUES (%s, '[2,4)')" % row)
    equal(c.value(i, "SELECT count(*) FROM note", database="unrelated"), "100")
    equal([name[:5] for name in os.listdir(server.dir + "/spare")], ["PG_18"])
    equal(glob.glob(server.data + "/*upgrad*"), [])


def check_commands_while_mixed(c):
    for i in 1, 3:
        for command in ("CREATE TABLE later ()", "CREATE ROLE later", "CREATE DATABASE later",
                        "CREATE INDEX CONCURRENTLY ON scratch (n)", "GRANT ALL ON scratch TO clerk",
                        "CREATE SUBSCRIPTION s CONNECTION '' PUBLICATION p WITH (connect = off)",
                        "SELECT nodedb.create_distributed_table('counter', 'id', 2)"):
            assert "major upgrade" in str(fails("55000", sql, c, i, command)), command
        fails("55000", lambda: c.execute(i, "CREATE ROLE later", database="unrelated"))
        for command in ("TRUNCATE scratch", "INSERT INTO scratch VALUES (1)", "VACUUM FULL scratch",
                        "REFRESH MATERIALIZED VIEW total", "SELECT lo_from_bytea(0, 'x')",
                        "DROP TABLE IF EXISTS mine; CREATE TEMP TABLE mine (n int PRIMARY KEY)",
                        "UPDATE novel SET relation = relation, body = repeat(random()::text, 9999)",
                        "ALTER SYSTEM SET work_mem = '%dMB'" % (10 + i), "SELECT pg_reload_conf()"):
            sql(c, i, command)
        poll("the setting", lambda: sql(c, 4 - i, "SHOW work_mem")[0][0] == "%dMB" % (10 + i))
        statistics = "SELECT 1 FROM pg_stats WHERE tablename = 'pinned%d' AND null_frac > 0" % i
        sql(c, i, "INSERT INTO pinned%d VALUES (NULL)" % i)
        sql(c, i, "ANALYZE pinned%d" % i)
        poll("the other version's statistics", lambda: sql(c, 4 - i, statistics))
        nodedb(c.servers[i], "status", says="upgrading from PostgreSQL")
        upgrade(c, i, "--cancel", status=1, says="cannot cancel")
    fails("22023", c.execute, 3, "ALTER SYSTEM SET enable_self_join_elimination = off")


def check_values_while_mixed(c, major):
    novel = [("relation", "pg_aios"), ("role", "pg_signal_autovacuum_worker")]
    since_17 = [("span", "infinity"), ("spans", "{1 day,-infinity}"), ("stay", "(infinity)"),
                ("path", "$.a.bigint()")]
    for value in novel + since_17:
        insert = "INSERT INTO novel (%s) VALUES ('%s')" % value
        if value in novel or major < 17:
            fails("55000", sql, c, 3, insert)
        else:
            sql(c, 3, insert)
    with c.connect(1, 60, database="shop") as old, c.connect(3, 60, database="shop") as new:
        new.execute("SET lock_timeout = '300ms'")
        for value in enumerate(VALUES):
            insert = "BEGIN; INSERT INTO keys (c%d) VALUES (%s)" % value
            old.execute(insert)
            fails("55P03", new.execute, insert)
            new.execute("ROLLBACK")
            old.execute("ROLLBACK")


def check_upgraded(c):
    sql(c, 1, "ALTER TABLE entry ADD note text NOT NULL DEFAULT '';"
              "INSERT INTO novel (span) VALUES ('infinity'); CREATE PUBLICATION later")
    equal(sql(c, 2, "SELECT pubname FROM pg_publication")[0][0], "later")
    equal(sql(c, 2, "SELECT encode(lo_get(4711), 'escape')")[0][0], "Dear")
    c.execute(2, "CREATE DATABASE later")
    c.execute(1, "CREATE TABLE later ()", database="later")
    c.expect_difference("own|novel|===")    # a dropped table's OID differs
    c.check_nodes()


def upgrade_all(major):
    with old_cluster(major) as c:
        sql(c, 3, LOCAL_OBJECTS)
        sql(c, 1, "".join("CREATE TABLE pinned%d AS SELECT 1 AS n;" % i for i in c))
        with Load(c) as load:
            for i in 3, 1, 2:
                with load.without(i):
                    upgrade_and_compare(c, i)
                if i == 3:
                    check_commands_while_mixed(c)
                    check_values_while_mixed(c, major)
        upgrade(c, 1, says="has version 18 already")
        c.programs = BIN
        c.add()
        check_upgraded(c)


@test
def from_15(_):
    upgrade_all(15)


@test
def from_16(_):
    upgrade_all(16)


@test
def from_17(_):
    upgrade_all(17)


@test
def refusals_change_nothing(_):
    with old_cluster(15) as c:
        pid = c.servers[3].pid()
        obstacles = [
            ("SELECT pg_create_physical_replication_slot('s')", "replication slots: s",
             "SELECT pg_drop_replication_slot('s')"),
            ("ALTER ROLE clerk SET force_parallel_mode = on", "lacks: force_parallel_mode",
             "ALTER ROLE clerk RESET ALL"),
            ("ALTER SYSTEM SET old_snapshot_threshold = 60", "lacks: old_snapshot_threshold",
             "ALTER SYSTEM RESET old_snapshot_threshold"),
            ("ALTER SYSTEM SET promote_trigger_file = 'x'", "promote_trigger_file",
             "ALTER SYSTEM RESET promote_trigger_file"),
            ("CREATE TABLE odd (f regproc)", "public.odd.f", "DROP TABLE odd")]
        if len({run("sh", "-c", "ldd $0/postgres | grep -o 'libicuuc.so.[0-9]*'", programs)
                for programs in (BIN, c.programs)}) > 1:
            obstacles.append(('CREATE TABLE odd (t text COLLATE "de-x-icu")', "ICU collations",
                              "DROP TABLE odd"))
        for create, message, drop in obstacles:
            sql(c, 3, create)
            assert "draining" not in upgrade(c, 3, status=1, says=message).stderr
            sql(c, 3, drop)
        nodedb(c.servers[1], *arguments(c.servers[3]), status=1, says="does not run in")
        upgrade(c, 3, "--check", says="can be upgraded")
        c.execute(3, "ALTER SYSTEM SET nodedb.backup_interval = '1d'")
        c.execute(3, "SELECT pg_reload_conf()")
        poll("the setting", lambda: sql(c, 3, "SHOW nodedb.backup_interval")[0][0] == "1d")
        os.symlink("/bin/false", c.dir + "/pgbackrest")
        upgrade(c, 3, status=1, says="backups would fail", PATH=c.dir + ":" + os.environ["PATH"])
        c.stop(2)
        upgrade(c, 3, "-t", "2", status=1, says="not safe to stop")
        c.start(2)
        c.wait_ready()
        c.execute(1, "SELECT nodedb.set_replication_factor(3)")
        upgrade(c, 3, status=1, says="replication factor")
        equal((c.servers[3].pid(), glob.glob(c.servers[3].data + "/*upgrad*")), (pid, []))


def kill_at(server, step, pattern=""):
    """Kill only the command, after it has printed the step and a file matches the pattern."""
    with Running(server, *arguments(server)) as command:
        command.expect(step)
        poll(pattern, lambda: glob.glob(server.data + "/" + pattern), 300, 0.005)
    print("killed at", step, pattern, flush=True)


def kill_at_rename(server, *filters):
    done = subprocess.run(["strace", "-o", "/dev/null", "-e", "trace=/^rename", *filters,
                           *command_line(server, arguments(server))], capture_output=True)
    equal(done.returncode, -signal.SIGKILL, done.stderr.decode())


@test
def killed_at_every_step(_):
    if not shutil.which("strace"):
        skip("needs strace")
    with old_cluster(15) as c, Load(c) as load, load.without(3):
        server = c.servers[3]
        for step in (("checking", "nodedb_upgrade/new/postmaster.opts"), ("draining",),
                     ("suspending",), ("stopping", "nodedb.upgrading"), ("starting",),
                     ("running pg_upgrade", "nodedb_upgrade/new/pg_tblspc/*"),
                     ("running pg_upgrade", "global/pg_control.old")):
            kill_at(server, *step)
        fails("55000", sql, c, 1, "CREATE TABLE later ()")
        upgrade(c, 1, "--cancel", status=1, says="cannot cancel")
        upgrade(c, 3, "--cancel", says="is ready")
        sql(c, 1, "CREATE TABLE later ()")
        kill_at(server, "restoring")
        kill_at_rename(server, "-P", "PG_VERSION", "-e", "inject=/^rename:signal=KILL")
        upgrade(c, 3, "--cancel", status=1, says="too late")
        while os.path.exists(server.data + "/nodedb_upgrade/new/pg_xact"):
            kill_at_rename(server, "-e", "inject=/^rename:signal=KILL:when=2")
        early = subprocess.run([BIN + "/postgres", "-D", server.data], capture_output=True,
                               text=True, timeout=60, cwd="/", **as_postgres())
        assert "upgrade is unfinished" in early.stderr, early.stderr
        for count in 2, 3, 4:   # the second identity file, and two phases
            kill_at_rename(server, "-e", "inject=/^rename:signal=KILL:when=%d" % count)
        kill_at(server, "starting")
        kill_at(server, "collecting")
        upgrade(c, 3, says="runs PostgreSQL 18")


@test
def failures_return_to_the_old_version(_):
    with old_cluster(15) as c, Load(c) as load, load.without(3):
        with Running(c.servers[3], *arguments(c.servers[3])) as command:
            command.expect("running pg_upgrade")
            upgrade(c, 3, status=1, says="another command")
            command.press_ctrl_c()
            command.finish(130)
        upgrade(c, 3, "--stop-command", "false", status=1, says="is ready")
        # PostgreSQL 17 has removed this column, which pg_upgrade's check does not notice.
        sql(c, 3, "CREATE VIEW odd AS SELECT buffers_backend FROM pg_stat_bgwriter")
        upgrade(c, 3, status=1, says="buffers_backend does not exist")
        sql(c, 3, "DROP VIEW odd")


@test
def copies_come_from_the_same_version(_):
    with old_cluster(15) as c:
        for i in 1, 3:
            upgrade(c, i)
        nodedb(c.servers[3], "rebuild", "--yes", "--discard-own")
        fails("55000", sql, c, c.add(), "CREATE TABLE later ()")
        assert "files are incompatible" not in c.log(3) + c.log(4)
        same_everywhere(c, "spread", database="shop")


@test
def new_node_does_not_keep_replayed_schema_changes(_):
    """In scope database a node joins by the log, whose commands now give other constraint names."""
    with Cluster(programs=old_programs(15), scope="database", tidy="node 4 needs a copy") as c:
        c.execute(1, "CREATE TABLE draft (n int NOT NULL); ALTER TABLE draft RENAME TO final")
        for i in c:
            os.chmod(c.servers[i].log, 0o666)
            upgrade(c, i)
        c.programs = BIN
        c.add()
        c.check_nodes()


def register_with_debian(c, server):
    """Give the server the layout of postgresql-common, and its WAL a directory of its own."""
    server.stop()
    data, config = server.dir + "/lib/15/main", server.dir + "/etc/15/main"
    run("sh", "-ec", "mkdir -p lib/15 etc/15/main; mv data/pg_wal wal; ln -s $PWD/wal data/pg_wal;"
        "mv data/postgresql.conf data/pg_*.conf etc/15/main; mv data lib/15/main;"
        "ln -s $PWD/log etc/15/main/log; ln -s lib/15/main data", cwd=server.dir, **as_postgres())
    with open(config + "/postgresql.conf", "a", encoding="utf-8") as file:
        file.write("data_directory = '%s'\nhba_file = '%s/pg_hba.conf'\ncluster_name = '15/main'\n"
                   "external_pid_file = '%s/15-main.pid'\n" % (data, config, server.dir))
    run("env", "PG_CLUSTER_CONF_ROOT=%s/etc" % server.dir, "pg_ctlcluster", "15", "main", "start")
    c.wait_ready()
    server.data = data


def show_programs_to_debian(directory):
    """Only this process and its children see the mounts."""
    equal(ctypes.CDLL(None).unshare(CLONE_NEWNS), 0)
    run("sh", "-ec", "mount --make-rprivate /; mount -t tmpfs programs $1; mkdir $1/15;"
        "mount --bind /usr/lib/postgresql/15 $1/15; ln -s $0 $1/18;"
        "mount --move $1 /usr/lib/postgresql", os.path.dirname(BIN), directory)


@test
def debian_cluster_and_witness(_):
    need_mounts()
    (example,), = manual.blocks("docs/upgrading.md", "PostgreSQL major versions")
    with old_cluster(15, nodes=2, conf=["nodedb.directory = '{dir}/raft'"]) as c:
        c.add(witness=True)
        if BIN != PLACES[0] % 18:
            os.mkdir(c.dir + "/programs")
            show_programs_to_debian(c.dir + "/programs")
        server = c.servers[2]
        root = server.dir + "/etc"
        register_with_debian(c, server)
        with Load(c) as load:
            upgrade(c, 3, says="runs PostgreSQL 18")
            with load.without(2):
                try:
                    with Running(server, *arguments(server), PG_CLUSTER_CONF_ROOT=root) as command:
                        command.expect("the data directory is now")
                    nodedb(server, *example.replace("/var/lib/postgresql", server.dir + "/lib")
                           .split()[1:], says="runs PostgreSQL 18", PG_CLUSTER_CONF_ROOT=root)
                finally:
                    server.data, = glob.glob(server.dir + "/lib/*/main")
            with load.without(1):
                upgrade(c, 1, "--stop-command", PG_CTL + " stop", "--start-command",
                        PG_CTL + " start -l " + c.servers[1].log, says="schema changes work again")
        equal(run("env", "PG_CLUSTER_CONF_ROOT=" + root, "pg_lsclusters", "-h").split()[:-1],
              ["18", "main", str(server.port), "online", "postgres", server.dir + "/lib/18/main"])
        equal(c.value(2, "SHOW cluster_name"), "18/main")
        assert os.path.islink(server.data + "/pg_wal")
        check_upgraded(c)


if __name__ == "__main__":
    main()
