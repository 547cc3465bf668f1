#!/usr/bin/env python3
"""The backups of several nodes restore to one restore point, with the commands of the manual.

Transfers run between two groups that share no node, and a third group moves after the base backups.
One of the groups is also split before the restore point.
"""
import os
import random
import shutil
import subprocess
import tempfile
import threading
import time

from harness import PACE, Cluster, Error, equal, fails, long_program, main, needs, poll, setup, test
from cluster import CONF, NODEDB_CONF, Server, as_postgres, free_ports
from postgres import BIN
import manual
import replicas
from scenario import SECONDS, Session, local, make, release, stopped

long_program()

FOLDER = tempfile.mkdtemp(prefix="nodedb-backup-")
ACCOUNTS = 20
SERVER_CONF = ["max_wal_size = 256MB"]

setup(nodes=4, factor=2, init_options="data_groups => 4", conf=SERVER_CONF + ["archive_mode = on"],
      tidy="a backup on the same machine would share the tablespaces")


def example(word, places=None):
    """The manual's example that has this word, with its places replaced by ours."""
    text, = [text for text in map("\n".join, manual.blocks("docs/backup.md")) if word in text]
    for place, ours in (places or {}).items():
        text = text.replace(place, ours)
    return text


def shell(text):
    options = as_postgres()
    options["env"] = dict(options.get("env", os.environ), PATH=BIN + ":" + os.environ["PATH"])
    done = subprocess.run(["bash", "-eo", "pipefail", "-c", text], cwd="/", text=True,
                          stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, **options)
    equal(done.returncode, 0, "%s\nsaid:\n%s" % (text, done.stdout))


def own_folder(path):
    os.makedirs(path, exist_ok=True)
    if os.geteuid() == 0:
        shutil.chown(path, "postgres", "postgres")
    return path


def places_of(node):
    return {"/backup/wal": "%s/wal%d" % (FOLDER, node),
            "/backup/monday": "%s/base%d" % (FOLDER, node)}


def back_up(c, node):
    server, places = c.servers[node], places_of(node)
    own_folder(places["/backup/wal"])
    for command in example("archive_command = 'test", places).split("\n"):
        c.execute(node, command)
    c.execute(node, "SELECT pg_reload_conf()")
    places["-h 10.0.0.2"] = "-h %s -p %d -U postgres" % (server.host, server.port)
    shell(example("pg_basebackup -h", places))


def finish_archive(c, node):
    last = c.value(node, example("pg_switch_wal"))
    poll("the archive", lambda: os.path.exists(places_of(node)["/backup/wal"] + "/" + last))


def restore(c, new, node, point):
    """Add a server to `new` that has the node's backup, recovered to the point or to the end."""
    number = len(new.servers) + 1
    taken = {port for s in (*c.servers.values(), *new.servers.values())
             for port in (s.port, s.listen)}
    server = new.servers[number] = Server(new.dir, number, "127.0.0.1", *free_ports(2, taken))
    own_folder(server.dir)
    target = "recovery_target_name = '%s'" % point if point else ""
    places = dict(places_of(node), **{
        "/srv/restored": server.data, "10.1.0.1:6543": "127.0.0.1:%d" % server.listen,
        "recovery_target_name = 'before-42'": target})
    shell(example("cp -R /backup/monday /srv", places))
    shell(example("recovery_target_name", places))
    server.configure(CONF + NODEDB_CONF)
    shell(example("touch /srv/restored/recovery.signal", places))
    poll("the end of recovery", lambda: local(
        new, number, "SELECT 1 FROM pg_stat_activity WHERE backend_type LIKE '%raft worker'"))
    return number


def join(new, number):
    """Returns the notices."""
    with new.connect(number) as session:
        session.execute(example("join_cluster", {
            "10.1.0.1:6543": "127.0.0.1:%d" % new.servers[1].listen, "<token>": new.token,
            "'two'": "'node%d'" % number}))
        return "".join(session.notices)


def transfer(session):
    account, amount = random.randrange(ACCOUNTS), random.randrange(1, 100)
    return int(session.value(
        "WITH a AS (UPDATE east SET balance = balance - %d WHERE id = %d),"
        " b AS (UPDATE west SET balance = balance + %d WHERE id = %d)"
        " INSERT INTO transfer (amount) VALUES (%d) RETURNING id"
        % (amount, account, amount, account, amount)))


class Transfers:
    """A client on each node. Each transfer is followed by a receipt that references it."""

    def __init__(self, c):
        self.c, self.over, self.done, self.errors = c, threading.Event(), [], []
        self.threads = [threading.Thread(target=self.run, args=(node,)) for node in c]

    def run(self, node):
        with self.c.connect(node) as session:
            while not self.over.is_set():
                try:
                    self.done.append(number := transfer(session))
                    session.execute("INSERT INTO receipt VALUES (%d)" % number)
                except Error as error:
                    if error.sqlstate not in ("40001", "40P01"):
                        self.errors.append(error)
                        return
                time.sleep(PACE)

    def wait(self, more=20):
        goal = len(self.done) + more
        poll("more transfers", lambda: self.errors or len(self.done) >= goal, SECONDS)

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.over.set()
        for thread in self.threads:
            thread.join()
        equal(self.errors, [])


def arrange(c):
    for table, group, columns in (("east", 2, "id int PRIMARY KEY, balance int"),
                                  ("west", 3, "id int PRIMARY KEY, balance int"),
                                  ("transfer", 4, "id bigserial PRIMARY KEY, amount int"),
                                  ("receipt", 3, "id bigint PRIMARY KEY REFERENCES transfer")):
        make(c, "CREATE TABLE %s (%s) USING nodedb" % (table, columns),
             "SELECT nodedb.place_table('%s', %d)" % (table, group))
    for table in ("east", "west"):
        c.execute(1, "INSERT INTO %s SELECT generate_series(0, %d), 0" % (table, ACCOUNTS - 1))
    replicas.wait_settled(c)
    for group, nodes in ((2, [1, 2]), (3, [3, 4]), (4, [1, 2])):
        replicas.place(c, group, nodes)


def check_whole(new, node):
    """Returns the IDs of the transfers."""
    equal(new.value(node, "SELECT count(*) FROM east JOIN west USING (id)"
                          " WHERE east.balance + west.balance = 0"), str(ACCOUNTS))
    equal(new.value(node, "SELECT sum(balance) FROM west"),
          new.value(node, "SELECT sum(amount) FROM transfer"))
    equal(new.execute(node, "SELECT id FROM receipt EXCEPT SELECT id FROM transfer"), [])
    return {int(row[0]) for row in new.execute(node, "SELECT id FROM transfer")}


def notices_of(c, node, sql):
    with c.connect(node) as session:
        session.execute(sql)
        return "".join(session.notices)


made = {}


@test
def backups_are_taken_under_load(c):
    own_folder(FOLDER)
    arrange(c)
    equal([list(row) for row in c.execute(2, example("backup_nodes"))],
          [["node1", "{1,2,4}"], ["node3", "{1,3}"]])
    lacking = example("bool_or", {"'one', 'two'": "'node1', 'node3'"})
    with Transfers(c) as load:
        for node in (1, 3):
            back_up(c, node)
            load.wait()
        replicas.move(c, 4, 1, 3)
        load.wait()
        equal(c.value(2, "SELECT nodedb.split_group(3)"), "5")
        load.wait()
        c.execute(1, "SELECT nodedb.add_data_groups(3)")  # no ledger mentions these
        replicas.wait_settled(c)
        made["missing"] = [str(g) for g in c.groups(1)[1:] if 1 not in replicas.holders(c, g)]
        equal(made["missing"][:3], ["3", "4", "5"])
        made["before"] = set(load.done)
        equal(notices_of(c, 2, example("restore_point('hourly")), "")
        equal(c.execute(1, lacking), [])
        load.wait()
        replicas.move(c, 4, 3, 4)
        c.execute(2, "SELECT nodedb.restore_point('later')")
        equal([row[0] for row in c.execute(1, lacking)], ["4"])
    made["last"] = max(load.done)
    for node in (1, 3):
        finish_archive(c, node)


def adopt(new):
    with new.connect(1) as session:
        new.token = session.value(example("adopt_cluster", {"'one'": "'node1'"}))
        return "".join(session.notices)


def says(text, words):
    equal(words in str(text), True, str(text))


@needs(backups_are_taken_under_load)
@test
def they_restore_to_one_point(c):
    new = Cluster(nodes=0, conf=SERVER_CONF)
    try:
        restore(c, new, 1, "hourly-14")
        restore(c, new, 3, "hourly-14")
        says(adopt(new), "These groups are missing: %s." % ", ".join(made["missing"]))
        status = new.value(1, "SELECT nodedb.status()")
        says(status, "LACKS DATA GROUPS 3, 4")
        says(status, "group 3: MISSING")
        equal([word for word in ("2147483647", "stuck") if word in status], [], status)
        equal(new.execute(1, "SELECT * FROM nodedb.replicas WHERE group_id = 3"), [])
        says(fails("55000", new.execute, 2, "SELECT nodedb.join_cluster('127.0.0.1:%d', $1)"
                   % new.servers[1].listen, new.token), "adopt => true")
        equal(new.value(1, "SELECT count(*) FROM east"), str(ACCOUNTS))
        says(fails("57P03", new.execute, 1, "SELECT count(*) FROM west"), "adopt => true")
        new.restart(1)
        says(join(new, 2), "has all its data groups")
        new.wait_ready()
        found = check_whole(new, 1)
        equal(check_whole(new, 2), found)
        equal(made["before"] - found, set(), "acknowledged before the point")
        equal(made["last"] in found, False, "committed after the point")
        for node in (1, 2):
            with new.connect(node) as session:
                equal(transfer(session) in found, False, "a repeated value of the sequence")
        fails("23503", new.execute, 1, "INSERT INTO receipt VALUES (-1)")
        joining = new.new_server()
        new.execute(joining, "SELECT nodedb.join_cluster('127.0.0.1:%d', $1, 'node3')"
                    % new.servers[1].listen, new.token)
        new.wait_ready()
        new.execute(1, example("set_replication_factor"))
        replicas.wait_settled(new)
        for node in new:
            equal(len(check_whole(new, node)), len(found) + 2)
    finally:
        new.down()


@needs(backups_are_taken_under_load)
@test
def other_points_and_incomplete_sets_are_refused(c):
    new = Cluster(nodes=0, conf=SERVER_CONF)
    try:
        restore(c, new, 1, "later")
        adopt(new)
        earlier = restore(c, new, 3, "hourly-14")
        for _ in range(2):
            error = fails("28000", join, new, earlier)
            says(error, 'is at restore point "hourly-14"')
            says(error, 'began at "later"')
        new.stop(earlier)
        latest = restore(c, new, 3, None)
        says(fails("55000", join, new, latest), "without a restore point")
        says(fails("55000", new.execute, latest, "SELECT nodedb.adopt_cluster()"), "group 2")
        new.stop(latest)
        says(join(new, restore(c, new, 3, "later")), "These groups are missing: 4.")
        fails("57P03", new.execute, 1, "SELECT count(*) FROM transfer")
        says(fails("55000", new.execute, 1, "SELECT nodedb.recover_group(4)"), "without a replica")
    finally:
        new.down()


@needs(backups_are_taken_under_load)
@test
def a_restore_point_that_a_node_misses_is_reported(c):
    lacking = example("bool_or", {"'one', 'two'": "'node1', 'node3'"})
    replicas.set_factor(c, 3)
    replicas.place(c, 3, [2, 3, 4])
    equal(c.execute(1, lacking), [])
    c.pause(3)
    try:
        says(notices_of(c, 2, "SELECT nodedb.restore_point('missed')"),
             'These nodes have not confirmed it: "node3".')
        poll("the check", lambda: "3" in [row[0] for row in c.execute(1, lacking)], SECONDS)
    finally:
        c.resume(3)


def hold_mover(new, node, event):
    """Unlike stop_applier(), this works on a node that is starting."""
    for sql in "ALTER SYSTEM SET nodedb.stop_at = '%s'" % event, "SELECT pg_reload_conf()":
        new.execute(node, sql, consistency="local")
    poll("the setting", lambda: local(new, node, "SHOW nodedb.stop_at") == event)


@test
def a_resharding_resumes_only_after_the_restored_node_has_caught_up(c):
    """Node 2 drives the plan, and must empty groups 2 and 3 when it joins the new cluster."""
    own_folder(FOLDER)
    replicas.set_factor(c, 2)
    for group, in c.execute(1, "SELECT DISTINCT group_id FROM nodedb.replicas WHERE group_id > 1"):
        replicas.place(c, int(group), [2, 3] if group == "4" else [1, 2])
    for table in "left_half", "right_half":
        make(c, "CREATE TABLE %s (k int PRIMARY KEY)" % table,
             "INSERT INTO %s SELECT generate_series(1, 600)" % table,
             "SELECT nodedb.create_distributed_table('%s', 'k', 3)" % table)
    for node in 1, 2:
        shutil.rmtree(places_of(node)["/backup/monday"], ignore_errors=True)
        back_up(c, node)
    with Session(c, 2, "SET nodedb.shard_online_size = 0;"
                       " SET nodedb.stop_at = 'shards-step'") as session:
        session.start("SELECT nodedb.change_shard_count('left_half', 6)")
        stopped(c, 2, "shards-step", session.pid)
        c.execute(1, "SELECT nodedb.restore_point('resharding')")
        c.execute(2, "SELECT pg_cancel_backend($1)", session.pid)
        equal(session.end(), "57014")
    for node in 1, 2:
        finish_archive(c, node)
    new = Cluster(nodes=0, conf=SERVER_CONF)
    try:
        for node in 1, 2:
            restore(c, new, node, "resharding")
        adopt(new)
        hold_mover(new, 2, "move-phase")
        join(new, 2)
        stopped(new, 2, "move-phase")
        # Nothing marks the decision not to resume, so wait for several rounds of the lease worker.
        rounds = set()

        def has_had_its_chance():
            rounds.add(local(new, 2, "SELECT max(state_change) FROM pg_stat_activity"
                                     " WHERE backend_type = 'nodedb leases'"))
            return len(rounds) > 3

        poll("the lease worker", has_had_its_chance, SECONDS)
        equal(local(new, 2, "SELECT count(*) FROM nodedb.shard_builds"
                            " WHERE session LIKE '%resumed%'"), "0", "rows of a resumed plan")
        hold_mover(new, 2, "")

        def is_ready():
            release(new, 2, "move-phase")
            return new.value(2, "SELECT 1")

        poll("the start of node 2", is_ready, SECONDS)
        poll("the plan's end", lambda: not new.execute(1, "TABLE nodedb.shard_builds"), SECONDS)
        for node in new:
            for table in "left_half", "right_half":
                equal(new.execute(node, "SELECT count(*), sum(k), (SELECT count(*) FROM pg_inherits"
                                  " WHERE inhparent = '{0}'::regclass) FROM {0}".format(table)),
                      [("600", "180300", "6")])
    finally:
        new.down()


try:
    main()
finally:
    shutil.rmtree(FOLDER, ignore_errors=True)
