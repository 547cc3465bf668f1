#!/usr/bin/env python3
"""Point-in-time recovery with the commands of docs/backup.md and docs/recovery.md.

Backups are taken from single nodes under load, and restored to a named restore point and to a time.
They become new clusters with the same rows, while the old cluster keeps running.
"""
import os
import re
import shutil
import subprocess
import tempfile
import threading
import time

from harness import (PACE, Cluster, Error, equal, fails, fixture, main, needs, poll,
                     same_everywhere, setup, test)
from cli import address, connection_options
from cluster import CONF, NODEDB_CONF, Server, as_postgres, free_ports
from postgres import BIN
import manual

FOLDER = tempfile.mkdtemp(prefix="nodedb-backup-")
if os.geteuid() == 0:
    shutil.chown(FOLDER, "postgres", "postgres")
BLOCKS = ["\n".join(example.lines) for page in ("docs/backup.md", "docs/recovery.md")
          for example in manual.examples(page) if example.tested_by == "test/t/048_backup.py"]
TYPED = set()
ARCHIVING = 2

setup(nodes=3, init_options="data_groups => 2", conf=[
    "archive_mode = on", "max_wal_size = 256MB", "nodedb.directory = '{dir}/raft'"],
    tidy="a backup on the same machine would share the tablespaces")


# ---- the manual's commands ----

def example(word, places):
    """The manual's example with this word, its places replaced by ours."""
    text, = [block for block in BLOCKS if word in block]
    TYPED.add(text)
    for place, ours in places.items():
        text = text.replace(place, ours)
    return text


def shell(text):
    options = as_postgres()
    options["env"] = dict(options.get("env", os.environ), PATH=BIN + ":" + os.environ["PATH"])
    done = subprocess.run(["bash", "-eo", "pipefail", "-c", text], cwd="/", text=True,
                          stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, **options)
    if done.returncode != 0:
        raise AssertionError("%s\nsaid:\n%s" % (text, done.stdout))


def folder(*names):
    path = os.path.join(FOLDER, *names)
    os.makedirs(path)
    if os.geteuid() == 0:
        shutil.chown(path, "postgres", "postgres")
    return path


def base_backup(c, node, name):
    server = c.servers[node]
    path = os.path.join(FOLDER, name)
    shell(example("pg_basebackup", {
        "-h 10.0.0.2": "-h %s -p %d -U postgres" % (server.host, server.port),
        "/backup/monday": path}))
    # As on Debian, the backup has no postgresql.conf, and the saved one names the node's directory.
    etc = folder(name + "-etc")
    shell("mv {0}/postgresql.conf {1} && echo \"data_directory = '{2}'\" >> {1}/postgresql.conf"
          .format(path, etc, server.data))
    shell(example("cp -R /etc", {"/etc/postgresql/15/main": etc, "/backup/monday": path}))
    return path


def archive(c, node):
    path = folder("wal%d" % node)
    for command in example("archive_command = 'test", {"/backup/wal": path}).split("\n"):
        c.execute(node, command)
    c.execute(node, "SELECT pg_reload_conf()")
    return path


def restore(c, backup, wal, target=None, log="", copy_log=None):
    """A server with the backup, recovered to the manual's target, or to another one. log:
    nodedb.directory; copy_log: of a node, as some tools do. A cluster with this server alone, which
    is in none yet."""
    new = Cluster(nodes=0, conf=["max_wal_size = 256MB"])
    taken = {port for s in c.servers.values() for port in (s.port, s.listen)}
    port, listen = free_ports(2, taken)
    server = new.servers[1] = Server(new.dir, 1, "127.0.0.1", port, listen)
    os.makedirs(server.dir)
    if os.geteuid() == 0:
        shutil.chown(server.dir, "postgres", "postgres")
    places = {
        "/backup/monday": backup, "/backup/wal": wal, "/srv/restored": server.data,
        "10.1.0.1:6543": "127.0.0.1:%d" % listen,
        "nodedb.directory = ''": "nodedb.directory = '%s'" % log}
    settings = example("recovery_target_name", places)
    if target:
        settings = re.sub("recovery_target_name = .*", target, settings)
    shell(example("chmod 700", places))
    shell(example("sed -i", places))
    shell(settings)
    if copy_log:
        shell("cp -R %s/raft %s/nodedb" % (c.servers[copy_log].dir, server.data))
    server.configure(CONF + NODEDB_CONF)
    shell(example("recovery.signal", places))
    poll("the raft worker, which starts at the end of recovery", lambda: local(
        new, "SELECT count(*) FROM pg_stat_activity WHERE backend_type LIKE '%raft worker'") == "1")
    return new


# ---- clients ----

class Writers:
    """A client per node: adds a row to a table of each data group in one transaction, then one to a
    table of the second group alone."""

    def __init__(self, c):
        self.c, self.over, self.done, self.errors = c, threading.Event(), [], []
        self.threads = [threading.Thread(target=self.run, args=(i,), daemon=True) for i in c]

    def run(self, node):
        try:
            with self.c.connect(node) as session:
                while not self.over.is_set():
                    self.add(session, node)
                    time.sleep(PACE)
        except Exception as error:
            self.errors.append(error)

    def add(self, session, node):
        began = len(self.done)
        try:
            session.execute("BEGIN")
            number = session.value("INSERT INTO one (node) VALUES ($1::int) RETURNING id", node)
            session.execute("INSERT INTO two VALUES ($1::bigint)", number)
            session.execute("COMMIT")
            session.execute("INSERT INTO alone VALUES ($1::bigint)", number)
            self.done.append((began, int(number)))
        except Error as error:
            if error.sqlstate != "40001":
                raise
            session.execute("ROLLBACK")

    def wait(self, more):
        goal = len(self.done) + more
        poll("%d more transactions" % more, lambda: self.errors or len(self.done) >= goal)

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.over.set()
        for thread in self.threads:
            thread.join()
        equal(self.errors, [])


def numbers(c, node, table):
    with c.connect(node) as session:
        return {int(n) for n, in session.execute("SELECT * FROM " + table)}


def contents(new):
    """All rows of the restored server, which must be of whole transactions."""
    one = numbers(new, 1, "(SELECT id FROM one) t")
    equal(one, numbers(new, 1, "two"), "a transaction over two data groups is torn")
    return one


def end(*clusters):
    for cluster in clusters:
        cluster.down()


# ---- what there is to restore ----

made = {}


def set_point(c, writers):
    """While a node lags, whose entries of all groups come at once later: each group's come in its
    order there, and the groups in another one than on the others."""
    c.pause(3)
    writers.wait(30)
    with c.connect(1) as session:
        session.send(example("restore_point(", {}))
        writers.wait(30)
        c.resume(3)
        session.result()


@fixture
def backups_are_taken_under_load(c):
    c.execute(1, "CREATE TABLE one (id bigserial PRIMARY KEY, node int)")
    c.execute(1, "CREATE TABLE two (id bigint PRIMARY KEY)")
    c.execute(1, "CREATE TABLE alone (id bigint PRIMARY KEY)")
    c.execute(1, "SELECT nodedb.place_table('two', 2), nodedb.place_table('alone', 2)")
    c.execute(1, "CREATE TABLE spread (id int PRIMARY KEY, t text)")
    c.execute(1, "INSERT INTO spread SELECT i, repeat('x', i) FROM generate_series(1, 500) i")
    c.execute(1, "SELECT nodedb.create_distributed_table('spread', 'id', 4)")
    c.execute(1, "CREATE TABLE letter (body oid)")
    c.execute(1, "INSERT INTO letter VALUES (lo_from_bytea(0, 'Dear'))")
    with c.connect(1) as session:
        session.execute("SET nodedb.idempotency_key = 'paid'")
        session.execute("INSERT INTO spread VALUES (1000, 'paid')")
    with Writers(c) as writers:
        for node in (ARCHIVING, 3):
            made["wal%d" % node] = archive(c, node)
            made["backup%d" % node] = base_backup(c, node, "monday%d" % node)
        writers.wait(50)
        made["before"] = {n for _, n in writers.done}
        set_point(c, writers)
        count = len(writers.done)
        writers.wait(50)
        made["time"] = c.value(ARCHIVING, "SELECT clock_timestamp()")
        writers.wait(50)
    # begun behind the call's end
    made["behind"] = {n for began, n in writers.done if began > count + len(c.servers)}
    made["all"] = {n for _, n in writers.done}
    for node in (ARCHIVING, 3):
        last = c.value(node, "SELECT pg_walfile_name(pg_current_wal_lsn())")
        c.execute(node, example("pg_switch_wal", {}))
        poll("the archive of node %d" % node,
             lambda: os.path.exists(os.path.join(made["wal%d" % node], last)))


@test
def a_restore_point_is_one_moment_on_all_nodes(c):
    second = restore(c, made["backup3"], made["wal3"])
    first = restore(c, made["backup2"], made["wal2"])
    found = contents(first)
    equal(contents(second), found, "the same name in the WAL of two nodes")
    equal(numbers(second, 1, "alone"), numbers(first, 1, "alone"), "the same for the second group")
    equal(made["before"] - found, set(), "acknowledged before the point")
    equal(made["behind"] & found, set(), "begun behind the point")
    end(second)
    made["new"], made["found"] = first, found


@needs(a_restore_point_is_one_moment_on_all_nodes)
@test
def a_restored_server_waits_to_be_told(c):
    new = made["new"]
    status = new.value(1, "SELECT nodedb.status()")
    if "nodedb.adopt_cluster()" not in status:
        raise AssertionError(status)
    fails("55000", new.execute, 1, "INSERT INTO two VALUES (-1)")
    fails("55000", new.execute, 1, "SELECT nodedb.join_cluster('127.0.0.1:%d', $1)"
          % c.servers[1].listen, c.token)
    fails("55000", new.execute, 1, "SELECT nodedb.init_cluster()")
    error = fails("55000", c.execute, 1, "SELECT nodedb.adopt_cluster()")
    if "node 1 of a cluster" not in str(error):
        raise AssertionError(error)


@needs(a_restore_point_is_one_moment_on_all_nodes)
@test
def it_founds_a_cluster_that_others_join(c):
    new = made["new"]
    before = c.execute(1, "SELECT node_id, address, connected FROM nodedb.nodes")
    with Writers(c):
        new.token = new.value(1, example("adopt_cluster", {"'one'": "'node1'"}))
        new.wait_ready()
        equal(contents(new), made["found"])
        keys = "SELECT key_fingerprint FROM nodedb.nodes"
        equal(set(new.execute(1, keys)) & set(c.execute(1, keys)), set(), "the original's key")
        equal(".tls" in new.token, True, "a token that requires TLS")
        new.execute(1, "INSERT INTO two VALUES (-1)")
        new.token = new.value(1, "SELECT nodedb.rotate_token()", database="postgres")
        joining = new.servers[new.new_server()]
        shell("echo %s | " % new.token + example("nodedb join", {
            "10.1.0.1": address(new.servers[1]), "10.1.0.2": address(joining), "two": "node2",
            "--token-file token": " ".join(["--token-file -", *connection_options(joining)])}))
        new.wait_ready()
    same_everywhere(new, "one", "two", "spread", "nodedb.sequences")
    for node in new:
        equal(new.groups(node), [1, 2])
        equal(new.value(node, "SELECT nodedb.table_group('two')"), "2")
        equal(new.value(node, "SELECT convert_from(lo_get(body), 'UTF8') FROM letter"), "Dear")
        number = int(new.value(node, "INSERT INTO one (node) VALUES (0) RETURNING id"))
        if number in made["found"]:
            raise AssertionError("the sequence gave %d again" % number)
        with new.connect(node) as session:
            session.execute("SET nodedb.idempotency_key = 'paid'")
            fails("ND001", session.execute, "INSERT INTO spread VALUES (2000, 'paid twice')")
    equal(new.value(1, "SELECT count(*) FROM nodedb.shards WHERE table_name = 'spread'::regclass"),
          "4")
    equal(c.execute(1, "SELECT node_id, address, connected FROM nodedb.nodes"), before)
    same_everywhere(c, "one", "two")
    equal(made["all"] - numbers(c, 1, "two"), set())
    new.restart(1)
    new.wait_ready()
    same_everywhere(new, "one", "two")
    end(new)


def local(new, query):
    """As long as a server looks for its log it lets nobody else in."""
    with new.connect(1, consistency="local") as session:
        return session.value(query)


def status(new):
    return local(new, "SELECT nodedb.status()")


@needs(a_restore_point_is_one_moment_on_all_nodes)
@test
def a_time_tears_nothing(c):
    """With the log's directory where the node had it, too, and the disk not there."""
    new = restore(c, made["backup2"], made["wal2"], "recovery_target_time = '%s'" % made["time"],
                  os.path.join(FOLDER, "disk"))
    equal("a restored backup" in status(new), True)
    found = contents(new)
    if not made["found"] < found < made["all"]:
        raise AssertionError("%d rows, %d at the point before, %d in all"
                             % (len(found), len(made["found"]), len(made["all"])))
    new.token = new.value(1, "SELECT nodedb.adopt_cluster('node1')")
    new.wait_ready()
    new.execute(1, "INSERT INTO two VALUES (-1)")
    end(new)


@needs(a_restore_point_is_one_moment_on_all_nodes)
@test
def a_log_is_never_taken_from_its_node(c):
    """Restore a backup next to a node, first with the node's log directory, then with a copy."""
    log = os.path.join(c.servers[3].dir, "raft")
    new = restore(c, made["backup3"], made["wal3"], log=log)
    poll("the log's owner", lambda: "in use by another server" in status(new))
    fails("55000", local, new, "SELECT nodedb.adopt_cluster('node1')")
    same_everywhere(c, "one", "two")
    end(new)
    new = restore(c, made["backup3"], made["wal3"], copy_log=3)
    equal("a restored backup" in status(new), True)
    equal(contents(new), made["found"])
    for advertised in (address(c.servers[3]), ""):
        new.execute(1, "ALTER SYSTEM SET nodedb.advertise = '%s'" % advertised)
        new.execute(1, "SELECT pg_reload_conf()")
        poll("the reload", lambda: new.value(1, "SHOW nodedb.advertise") == advertised)
        if advertised:
            fails("22023", new.value, 1, "SELECT nodedb.adopt_cluster('node1')")
    new.value(1, "SELECT nodedb.adopt_cluster('node1')")
    new.wait_ready()
    equal(contents(new), made["found"])
    end(new)


@test
def bad_restore_points_are_refused(c):
    point = "SELECT nodedb.restore_point($1)"
    fails("42710", c.execute, 3, point, "before-42")
    fails("22023", c.execute, 1, point, "")
    fails("22023", c.execute, 1, point, "x" * 64)
    with c.connect(1) as session:
        session.execute("BEGIN")
        fails("25001", session.execute, point, "inside")
    equal(c.execute(2, "SELECT name FROM nodedb.restore_points"), [("before-42",)])


@test
def what_is_left_founds_a_cluster(c):
    """The majority is lost for good."""
    rows = numbers(c, 1, "two")
    for node in (2, 3):
        c.servers.pop(node).discard()
    equal(len(c.execute(1, example("last_index", {}), consistency="local")), 2)
    c.execute(1, example("abandon_cluster", {}), consistency="local")
    c.restart(1)
    with c.connect(1, consistency="local") as session:
        session.execute("SELECT nodedb.adopt_cluster('node1')")
    poll("the new cluster", lambda: c.value(1, "SELECT count(*) FROM nodedb.nodes") == "1")
    equal(numbers(c, 1, "two"), rows)
    c.execute(1, "INSERT INTO two VALUES (-2)")


@needs(it_founds_a_cluster_that_others_join, what_is_left_founds_a_cluster)
@test
def every_command_of_the_manual_was_typed(_):
    equal([block for block in BLOCKS if block not in TYPED], [])


try:
    main()
finally:
    if "new" in made:
        made["new"].down()
    shutil.rmtree(FOLDER)
