#!/usr/bin/env python3
"""Index builds, sharding, comparison, repair, change streams, node copies and backups cover every
replicated database."""
import concurrent.futures
import os
import re
import shutil
import subprocess

from harness import (Cluster, equal, fails, fixture, long_test, main, poll, same_everywhere, setup,
                     test)
from cluster import Server, as_postgres, free_ports
from damage import behind_its_back, wait_repaired
from postgres import BIN
from scenario import at_event, release
import untidy

setup(nodes=3, conf=["wal_level = logical", "nodedb.stream_positions = log",
                     "nodedb.compare_rate = 1GB", "nodedb.shard_online_size = 0",
                     "wal_writer_delay = 10ms"])


class Database:
    """One database of a cluster, with the cluster's methods for queries."""

    def __init__(self, c, name):
        self.c, self.name = c, name

    def create(self, quoted=None):
        with self.c.connect(1) as session:
            session.execute("SET nodedb.scope = server")
            session.execute("CREATE DATABASE " + (quoted or self.name))
        self.execute(1, "CREATE TABLE item (id int PRIMARY KEY, label text) USING nodedb")
        self.execute(2, "INSERT INTO item SELECT i, $1 FROM generate_series(1, 100) i", self.name)

    def connect(self, node, **options):
        return self.c.connect(node, database=self.name, **options)

    def execute(self, node, *query, **options):
        return self.c.execute(node, *query, database=self.name, **options)

    def value(self, node, *query, **options):
        return self.c.value(node, *query, database=self.name, **options)


def set_stop_event(c, node, event):
    c.execute(node, "ALTER SYSTEM SET nodedb.stop_at = '%s'" % event)
    c.execute(node, "SELECT pg_reload_conf()")
    poll("the setting", lambda: c.value(node, "SHOW nodedb.stop_at") == event)


def continue_repairs(c, node):
    def has_continued():
        c.execute(node, "SELECT nodedb.continue_from('repair-begin')")
        return not c.value(node, "SELECT pid FROM nodedb.stop_events")
    set_stop_event(c, node, "")
    poll("the repair to continue", has_continued)


def restart(c, node):
    c.restart(node)
    c.wait_ready()


@fixture
def databases(c):
    Database(c, "shop").create()
    c.execute(1, "CREATE TABLE item (id int PRIMARY KEY, label text)")


@test
def indexes_are_built_concurrently(c):
    shop = Database(c, "shop")
    shop.execute(3, "CREATE INDEX CONCURRENTLY by_label ON item (label)")
    fails("23505", shop.execute, 2, "CREATE UNIQUE INDEX CONCURRENTLY one_label ON item (label)")
    indexes = ("SELECT string_agg(indexrelid::regclass || ' ' || indisvalid, ',') FROM pg_index"
               " WHERE indrelid = 'item'::regclass AND NOT indisprimary")
    for node in c:
        poll("one index", lambda node=node: shop.value(node, indexes) == "by_label true")
        equal(c.value(node, indexes), None)


@test
def shards_are_prepared_by_the_builder(c):
    shop = Database(c, "shop")
    shop.execute(1, "CREATE TABLE wide (id int PRIMARY KEY) USING nodedb;"
                    "INSERT INTO wide SELECT generate_series(1, 1000)")
    with shop.connect(2) as session:
        session.execute("SET nodedb.stop_at = 'shards-ready'")
        session.send("SELECT nodedb.create_distributed_table('wide', 'id', 2)")
        poll("the builders", lambda: c.value(2, "SELECT count(*) FROM nodedb.stop_events") == "1")
        equal(shop.value(1, "SELECT count(*) FROM nodedb.shard_builds WHERE state = 'ready'"), "3")
        c.execute(2, "SELECT nodedb.continue_from('shards-ready')")
        session.result()
    for node in c:
        equal(shop.execute(node, "SELECT count(*), count(DISTINCT tableoid) FROM wide"),
              [("1000", "2")])


@test
def extensions_are_created_in_another_database(c):
    shop = Database(c, "shop")
    shop.execute(2, "CREATE EXTENSION earthdistance CASCADE")
    equal(shop.value(3, "SELECT cube(1)"), "(1)")
    fails("22023", shop.execute, 2, "CREATE EXTENSION hstore VERSION '99'")


@test
def a_comparison_finds_damage_in_another_database(c):
    shop = Database(c, "shop")
    c.wait_caught_up()
    behind_its_back(shop, 3, "item", "UPDATE item SET label = 'wrong' WHERE id = 7")
    set_stop_event(c, 3, "repair-begin")
    c.execute(2, "SELECT nodedb.compare_tables()")
    poll("the repair", lambda: c.value(3, "SELECT pid FROM nodedb.stop_events"), 120)
    fails("XX001", shop.execute, 3, "SELECT * FROM item")
    equal(c.value(3, "SELECT count(*) FROM item"), "0")
    equal("tables in database shop" in c.value(3, "SELECT nodedb.status()"), True)
    continue_repairs(c, 3)
    wait_repaired(shop, 3, "item")
    same_everywhere(c, "item", database="shop")
    poll("an empty queue", lambda: not c.execute(1, "SELECT FROM nodedb.comparison_queue"), 120)


def stream(c, node, slot, start, until):
    """The inserted rows that pg_recvlogical receives, up to the line with `until`."""
    path = os.path.join(c.dir, "%s%d" % (slot, node))
    command = [os.path.join(BIN, "pg_recvlogical"), "-d", c.dsn(node, "shop"), "--slot=" + slot,
               "--start", "--startpos=" + start, "--file=" + path]

    def inserted():
        with open(path, "a+", encoding="utf-8") as file:
            file.seek(0)
            return [line.split("INSERT: ")[1].strip() for line in file
                    if line.startswith("table public.") and line.endswith("\n")]
    with subprocess.Popen(command) as receiver:
        try:
            poll("the changes", lambda: until in inserted())
        finally:
            receiver.kill()
    return inserted()


def has_slot(c, node, name):
    return c.value(node, "SELECT database FROM pg_replication_slots WHERE slot_name = $1", name)


@test
def a_slot_exists_on_all_nodes(c):
    shop = Database(c, "shop")
    shop.execute(1, "CREATE TABLE event (id int) USING nodedb")
    start = shop.value(1, "CALL nodedb.create_slot('audit', 'test_decoding')")
    equal([has_slot(c, node, "audit") for node in c], ["shop"] * 3)
    fails("42710", c.execute, 1, "CALL nodedb.create_slot('audit', 'test_decoding')")
    for node in c:
        c.execute(node, "INSERT INTO item VALUES ($1, 'home')", node)
        shop.execute(node, "INSERT INTO event VALUES ($1)", node)
    rows = ["id[integer]:%d" % node for node in c]
    equal(stream(c, 3, "audit", start, rows[-1]), rows)
    shop.execute(2, "SELECT nodedb.drop_slot('audit')")
    poll("no slot", lambda: not any(has_slot(c, node, "audit") for node in c))


@test
def restore_points_have_one_list(c):
    Database(c, "shop").execute(2, "SELECT nodedb.restore_point('before')")
    fails("42710", c.execute, 1, "SELECT nodedb.restore_point('before')")


@long_test
def damage_survives_a_restart_and_follows_a_template(c):
    idle = Database(c, "idle")
    idle.create()
    c.wait_caught_up()
    behind_its_back(idle, 3, "item", "UPDATE item SET label = 'wrong' WHERE id = 7")
    set_stop_event(c, 3, "repair-begin")
    idle.execute(1, "SELECT nodedb.compare_tables()")
    poll("the repair", lambda: c.value(3, "SELECT pid FROM nodedb.stop_events"), 120)
    restart(c, 3)
    poll("the repair", lambda: c.value(3, "SELECT pid FROM nodedb.stop_events"), 120)
    fails("XX001", idle.execute, 3, "SELECT * FROM item")
    with c.connect(2) as session:
        session.execute("SET nodedb.scope = server")
        session.execute("CREATE DATABASE twin TEMPLATE idle")
        session.execute("DROP DATABASE idle (FORCE)")
    fails("XX001", Database(c, "twin").execute, 3, "SELECT * FROM item")
    continue_repairs(c, 3)
    poll("a healthy node", lambda: "DAMAGED" not in c.value(3, "SELECT nodedb.status()"), 180)
    same_everywhere(c, "item", database="twin")


@long_test
def an_update_of_the_extension_covers_all_databases(_):
    version = "SELECT extversion FROM pg_extension WHERE extname = 'nodedb'"
    with Cluster(nodes=2, version="0.5", scope="database") as old:
        databases = [Database(old, name) for name in ("nodedb", "one", "two")]
        for database in databases[1:]:
            database.create()

        def versions():
            return {database.value(node, version) for database in databases for node in old}
        fails("25001", old.execute, 1, "BEGIN; ALTER EXTENSION nodedb UPDATE")
        equal(versions(), {"0.5"})
        databases[1].execute(2, "ALTER EXTENSION nodedb UPDATE")
        equal(versions(), {old.value(1, "SELECT default_version FROM pg_available_extensions"
                                        " WHERE name = 'nodedb'")})
        old.execute(1, "ALTER EXTENSION nodedb UPDATE")


def rebuild(c, node):
    data = c.servers[node].data
    c.execute(node, "SELECT nodedb.rebuild()", consistency="local")
    poll("the takeover", lambda: not os.path.exists(data + "/nodedb_incoming"))
    c.wait_ready()
    poll("the cleanup", lambda: not os.path.exists(data + "/nodedb_replaced"), 120)


@long_test
def a_copy_succeeds_while_databases_are_dropped(c):
    """Each pass of the receiver over the databases finds the later half of them gone."""
    event = "database-may-be-dropped"
    c.drop_other_database(3)
    with c.connect(1) as session:
        session.execute("SET nodedb.scope = server")
        names = ["passing%d" % i for i in range(16)]
        for name in names:
            session.execute("CREATE DATABASE " + name)
    c.wait_caught_up()
    set_stop_event(c, 3, event)

    def has_ended():
        if at_event(c, 3, event):
            if names:
                c.execute(1, "DROP DATABASE " + names.pop())
                c.wait_caught_up()
            release(c, 3, event)
        return copy.done()

    with concurrent.futures.ThreadPoolExecutor() as pool:
        copy = pool.submit(rebuild, c, 3)
        poll("the end of the copy", has_ended, 120)
        copy.result()
    set_stop_event(c, 3, "")
    assert "does not exist" not in "".join(re.findall("could not get a copy.*", c.log(3)))


@long_test
def a_copy_contains_every_replicated_database(c):
    stock, odd = Database(c, "stock"), Database(c, "-Odd;name")
    stock.create()
    odd.create('"-Odd;name"')
    stock.execute(1, "CALL nodedb.create_slot('copied', 'test_decoding')")
    for node in c:
        stock.execute(node, "CREATE TABLE own (id int) USING heap")
    c.drop_other_database(3)
    error = fails("55000", rebuild, c, 3)
    equal(error.detail, "These objects would be lost: table public.own in database stock.")
    stock.execute(3, "DROP TABLE own")
    with stock.connect(3) as session:
        session.execute("SET nodedb.replicate_ddl = off")
        session.execute("ALTER TABLE item SET TABLESPACE " + untidy.TABLESPACE)
    with c.connect(3) as session:
        session.execute("SET nodedb.replicate_ddl = off")
        poll("an idle database", lambda: not session.execute(
            "SELECT FROM pg_stat_activity WHERE datname = $1", odd.name), 120)
        session.execute('ALTER DATABASE "-Odd;name" SET TABLESPACE ' + untidy.TABLESPACE)
    odd.execute(1, "UPDATE item SET label = 'last'")
    rebuild(c, 3)
    equal(odd.value(3, "SELECT pg_relation_filepath('item')").split("/")[0], "pg_tblspc")
    equal(stock.value(3, "SELECT to_regclass('own')"), None)
    equal(stock.value(3, "SELECT tablespace FROM pg_tables WHERE tablename = 'item'"),
          untidy.TABLESPACE)
    for database in stock, odd:
        database.execute(3, "INSERT INTO item VALUES (0, 'after')")
        same_everywhere(c, "item", database=database.name)
    poll("the slot", lambda: has_slot(c, 3, "copied") == "stock")
    stock.execute(1, "SELECT nodedb.drop_slot('copied')")


@long_test
def a_clone_receives_the_standard_databases(_):
    with Cluster(nodes=1) as source:
        seed = source.servers[1]
        for name in "postgres", "template1":
            source.execute(1, "CREATE TABLE note AS SELECT current_database()", database=name)
        server = Server(source.dir, 2, "127.0.0.1", *free_ports(2, {seed.port, seed.listen}))
        os.makedirs(server.dir)
        os.chmod(server.dir, 0o777)
        subprocess.run([os.path.join(BIN, "nodedb_clone"), "-D", server.data, "--token-file=-",
                        "--seed=%s:%d" % (seed.host, seed.listen),
                        "--listen=127.0.0.1:%d" % server.listen, "--name=node2"],
                       input=source.token, text=True, timeout=300, check=True, **as_postgres())
        server.configure("port = {port}\nunix_socket_directories = '{dir}'")
        with open(server.data + "/pg_hba.conf", "w", encoding="ascii") as hba:
            hba.write("host all all 127.0.0.1/32 trust\n")
        source.servers[2] = server
        source.start(2)
        source.wait_ready()
        for name in "postgres", "template1":
            source.execute(2, "INSERT INTO note VALUES ('new')", database=name)
            equal(source.execute(1, "TABLE note ORDER BY 1", database=name), [("new",), (name,)])


@long_test
def a_new_cluster_continues_after_all_ledgers(c):
    """This ends the cluster, so it comes last."""
    last = Database(c, "last")
    last.create()
    for i in range(101, 151):
        last.execute(1, "INSERT INTO item VALUES ($1)", i)
    applied = int(last.value(1, "SELECT max(index) FROM nodedb.ledger"))
    c.stop_all()
    data = c.servers[1].data
    shutil.rmtree(data + "/nodedb")
    with open(data + "/nodedb.restored", "w", encoding="utf-8"):
        pass
    for node in 2, 3:
        shutil.rmtree(c.servers.pop(node).dir)
    c.start(1)
    poll("the raft worker", lambda: "restored backup" in c.value(
        1, "SELECT nodedb.status()", consistency="local"))
    c.token = c.value(1, "SELECT nodedb.adopt_cluster('node1')", consistency="local")
    c.wait_ready()
    first = int(c.value(1, "SELECT first_index FROM nodedb.groups WHERE group_id = 1"))
    equal(first > applied, True, "the log begins at %d, after %d" % (first, applied))
    last.execute(1, "INSERT INTO item VALUES (0)")
    c.add()
    equal(last.value(2, "SELECT count(*) FROM item"), "151")


main()
