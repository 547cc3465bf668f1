#!/usr/bin/env python3
"""With several data groups, every node sends the same transactions in the same order and with the
same positions. A consumer can therefore fail over, and receives each change exactly once."""
import json
import os
import re
import signal
import subprocess
import threading

from consumer import allow_wal2json, several_hosts
from harness import PACE, Cluster, Error, equal, fails, long_test, main, poll, setup, test
from postgres import BIN
from pq import Connection
import replicas
from scenario import Session, release, stop_applier, stopped
import untidy

CONF = ["wal_level = logical", "nodedb.stream_positions = log", "wal_writer_delay = 10ms",
        "wal_retrieve_retry_interval = 200ms", "logical_decoding_work_mem = 64kB"]

setup(nodes=3, init_options="data_groups => 3", conf=CONF)


def plain(c, node):
    """A database that is not replicated, for a subscriber that does not use nodedb."""
    return Connection(c.servers[node].dsn(untidy.DATABASE), 60)


def wait_for_slots(c, name, count):
    """Wait until so many nodes can continue from the position that the consumer has confirmed."""
    poll("slot %s on %d nodes" % (name, count), lambda: c.value(
        c.running()[0], "SELECT count(*) FROM nodedb.slots JOIN nodedb.slot_nodes ON slot = name"
        " WHERE name = $1 AND begins <= confirmed", name) == str(count))


def serves(c, node, slot):
    return c.value(node, "SELECT count(*) FROM pg_replication_slots JOIN pg_stat_replication"
                         " ON pid = active_pid WHERE slot_name = $1", slot) == "1"


class Writers:
    """Transactions in one group or in several, on each of the nodes. The table has no key, so a
    change that arrives twice is visible on a subscriber."""

    def __init__(self, c, table, nodes):
        self.c, self.table, self.committed = c, table, 0
        self.ended = threading.Event()
        self.threads = [threading.Thread(target=self.write, args=(i,)) for i in nodes]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.ended.set()
        for thread in self.threads:
            thread.join()

    def write(self, node):
        n = 0
        while not self.ended.wait(0.1 if n else 0):
            try:
                with self.c.connect(node) as session:
                    while not self.ended.wait(max(PACE, 0.02)):
                        n += 1
                        session.execute(
                            "INSERT INTO %s SELECT $2::int + r, $1, $2 FROM generate_series(1,"
                            " CASE $2::int %% 4 WHEN 0 THEN 3 ELSE 1 END) r" % self.table, node, n)
                        self.committed += 1
            except Error:
                n += 1

    def wait_for(self, count):
        goal = self.committed + count
        poll("%d transactions" % count, lambda: self.committed >= goal)


def publish(c, table, subscriber):
    create = "CREATE TABLE %s (tenant int NOT NULL, node int, n int)" % table
    subscriber.execute(create)
    c.execute(1, create)
    c.execute(1, "SELECT nodedb.create_distributed_table($1, 'tenant', 4)", table)
    c.execute(1, "CREATE PUBLICATION %s FOR TABLE %s WITH (publish_via_partition_root)"
              % (table, table))


def subscribe(subscriber, table, hosts):
    subscriber.execute("CREATE SUBSCRIPTION %s CONNECTION '%s' PUBLICATION %s"
                       " WITH (streaming = on)" % (table, hosts, table))
    poll("the initial copy", lambda: subscriber.value(
        "SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel") == "t")


def check_subscriber(c, subscriber, table):
    c.wait_caught_up()
    query = "SELECT * FROM %s ORDER BY 1, 2, 3" % table
    wanted = c.execute(c.running()[0], query)
    poll("all rows", lambda: set(subscriber.execute(query)) >= set(wanted))
    equal(subscriber.execute(query) == wanted, True, "each row once")


class Receiver:
    """pg_recvlogical. It confirms nothing unless `confirms` is set."""

    def __init__(self, c, node, slot, *options, confirms=False, database=None):
        self.path = os.path.join(c.dir, "%s-%d-%d" % (slot, node, len(os.listdir(c.dir))))
        dsn = c.dsn(node) if database is None else c.servers[node].dsn(database)
        self.command = [os.path.join(BIN, "pg_recvlogical"), "-d", dsn, "--slot=" + slot,
                        "--start", "--no-loop", "--file=" + self.path, "--status-interval=1",
                        "--fsync-interval=%d" % confirms, *options]
        self.start()

    def start(self):
        self.process = subprocess.Popen(self.command, stderr=subprocess.DEVNULL)

    def lines(self):
        if not os.path.exists(self.path) or os.path.getsize(self.path) == 0:
            if self.process.poll() is not None:     # the node was advancing the slot just then
                self.start()
            return []
        with open(self.path, encoding="utf-8") as file:
            return file.read().split("\n")[:-1]

    def until(self, text):
        """Return the lines up to the first one that has the text, and end the program."""
        poll(text, lambda: any(text in line for line in self.lines()))
        self.process.send_signal(signal.SIGKILL)
        self.process.wait(60)
        lines = self.lines()
        return lines[:next(i for i, line in enumerate(lines) if text in line) + 1]


TEXT = ("--option=include-xids=0", "--option=skip-empty-xacts=1")


@test
def a_message_follows_the_earlier_rows_of_all_groups(c):
    c.execute(1, "CREATE TABLE near (); CREATE TABLE far (); SELECT nodedb.place_table('far', 3)")
    emit = "SELECT pg_logical_emit_message(true, 'p', 'm');"
    with c.connect(2) as reader:
        reader.execute("SELECT pg_create_logical_replication_slot('m', 'test_decoding')")
        c.execute(1, emit + "INSERT INTO far SELECT; INSERT INTO near SELECT;" + emit)
        c.wait_caught_up()
        reader.execute("CHECKPOINT")  # only flushed WAL is decoded
        equal(reader.value("SELECT string_agg(left(data, 1), '')"
                           " FROM pg_logical_slot_get_changes('m', NULL, NULL)"
                           " WHERE data ~ '^(message|table public)'"), "mttm")
        reader.execute("SELECT pg_drop_replication_slot('m')")


@test
def a_subscription_copies_its_table_and_changes_nodes_under_load(c):
    with plain(c, 3) as subscriber:
        publish(c, "orders", subscriber)
        with Writers(c, "orders", c) as writers:
            writers.wait_for(10)
            subscribe(subscriber, "orders", c.dsn(1))
            wait_for_slots(c, "orders", 3)
            for node in (2, 3):
                subscriber.execute("ALTER SUBSCRIPTION orders CONNECTION '%s'" % c.dsn(node))
                poll("node %d to serve" % node, lambda: serves(c, node, "orders"))
                writers.wait_for(30)
        check_subscriber(c, subscriber, "orders")
        subscriber.execute("DROP SUBSCRIPTION orders")


@test
def held_transactions_are_sorted_and_survive_local_maintenance(c):
    """No consumer is connected, so all these transactions wait for the same barrier."""
    for group in (2, 3):
        c.execute(1, "CREATE TABLE in%d (id int, v text);"
                     " ALTER TABLE in%d ALTER v SET STORAGE EXTERNAL" % (group, group))
        c.execute(1, "SELECT nodedb.place_table($1, $2)", "in%d" % group, group)
    c.execute(1, "CALL nodedb.create_slot('sorted', 'test_decoding')")
    c.execute(1, "INSERT INTO in3 VALUES (1, repeat('a', 3000))")
    c.execute(1, "INSERT INTO in2 VALUES (2, repeat('b', 100000))")  # spills to disk
    c.execute(1, "VACUUM FULL in3")
    c.execute(1, "CHECKPOINT")  # logs the running transactions
    c.execute(1, "INSERT INTO in3 VALUES (3, repeat('c', 3000))")
    c.execute(1, "BEGIN; INSERT INTO in2 VALUES (4); SAVEPOINT s; INSERT INTO in3 VALUES (5);"
                 " COMMIT")
    c.execute(1, "INSERT INTO in3 VALUES (7)")
    c.execute(1, "INSERT INTO in2 VALUES (6)")
    streams = [Receiver(c, node, "sorted", *TEXT).until("id[integer]:7") for node in (1, 2)]
    equal([line.split(":")[3].split()[0] if line.startswith("table") else line[0]
           for line in streams[0]], list("B2CB1CB3CB45CB6CB7"))
    equal(streams[0] == streams[1], True, "the same stream on both nodes")
    equal(sum("c" * 3000 in line for line in streams[0]), 1)
    c.execute(1, "SELECT nodedb.drop_slot('sorted')")


@test
def a_position_inside_a_transaction_names_the_same_change_on_all_nodes(c):
    """Otherwise a consumer that skips the changes up to its position loses rows at a failover."""
    for table, group in ("low", 1), ("middle", 2), ("high", 3):
        c.execute(1, f"CREATE TABLE {table} (n int PRIMARY KEY, v text, w int);"
                     f" SELECT nodedb.place_table('{table}', {group})")
    c.execute(1, "INSERT INTO high VALUES (0)")
    c.execute(1, "CALL nodedb.create_slot('inside', 'test_decoding')")
    emit = "SELECT pg_logical_emit_message(true, 'p', '%s');"
    large = "(SELECT string_agg(md5(i::text), '') FROM generate_series(1, 500) i)"
    c.execute(1, "TABLE high FOR SHARE;" + emit % "first" + "INSERT INTO middle VALUES (1);"
              + emit % "second" + f"INSERT INTO high VALUES (2, {large}); UPDATE high SET n = 3"
              " WHERE n = 2; DELETE FROM high WHERE n = 0; INSERT INTO low VALUES (4);"
              + emit % "third" + "INSERT INTO middle VALUES (5)")
    c.execute(2, "".join(
        f"INSERT INTO {table} SELECT i, repeat(md5(i::text), 40) FROM generate_series(11, 1500) i;"
        for table in ("high", "low", "middle")))
    c.execute(3, "INSERT INTO high VALUES (6); ALTER TABLE high DROP w; INSERT INTO low VALUES (7)")
    streams = [c.execute(node, "SET work_mem = 64; SELECT lsn, data FROM"
                         " pg_logical_slot_peek_changes('inside', NULL, NULL)"
                         " WHERE data ~ '^(message|table public)'") for node in c]
    equal(streams[0] == streams[1] == streams[2], True, "the same changes at the same positions")
    changes = [data for _, data in streams[0]]
    equal([data.split(":")[-1] if data.startswith("message") else
           data.split("n[integer]:")[1].split()[0] for data in changes[:9] + changes[-2:]],
          ["first", "4", "1", "second", "5", "2", "2", "0", "third", "6", "7"])
    equal((len(changes), c.value(1, "SELECT " + large) in changes[5]), (11 + 3 * 1490, True))
    streamed = Receiver(c, 1, "inside", *TEXT).until("low: INSERT: n[integer]:7 ")
    equal([line for line in streamed if line.startswith(("message", "table"))] == changes, True)
    c.execute(1, "SELECT nodedb.drop_slot('inside')")


def peek_everywhere(c, slot):
    """Return the changes, which must have the same positions on all nodes."""
    streams = [c.execute(node, "SELECT lsn, data FROM pg_logical_slot_peek_changes($1, NULL, NULL)"
                               " WHERE data ~ '^(message|table public)'", slot) for node in c]
    equal(streams[1], streams[0])
    equal(streams[2], streams[0])
    return [data.removeprefix("table public.") for _, data in streams[0]]


def create_in_groups(c, prefix, columns):
    for group in 1, 2, 3:
        c.execute(1, f"CREATE TABLE {prefix}{group} ({columns});"
                     f" SELECT nodedb.place_table('{prefix}{group}', {group})")


@test
def postponed_rows_keep_the_schema_of_their_commit(c):
    """The later schema changes are in the same batch, because no consumer asks for a barrier."""
    c.execute(1, "CREATE TYPE state AS ENUM ('old')")
    create_in_groups(c, "later", "a text, b state")
    c.execute(1, "CALL nodedb.create_slot('later', 'test_decoding')")
    c.execute(1, "".join(f"INSERT INTO later{group} VALUES ('1', 'old');" for group in (3, 2, 1)))
    c.execute(2, "ALTER TYPE state RENAME VALUE 'old' TO 'new'")
    c.execute(2, "ALTER TABLE later2 ALTER a TYPE int USING 7; DROP TABLE later3")
    c.execute(3, "INSERT INTO later2 VALUES (2, 'new'); INSERT INTO later1 VALUES ('2', 'new')")
    equal(peek_everywhere(c, "later"),
          [f"later{group}: INSERT: a[text]:'1' b[state]:'old'" for group in (1, 2, 3)]
          + ["later1: INSERT: a[text]:'2' b[state]:'new'",
             "later2: INSERT: a[integer]:2 b[state]:'new'"])
    c.execute(1, "SELECT nodedb.drop_slot('later')")


@test
def rows_are_sorted_beside_truncations_and_local_commands(c):
    create_in_groups(c, "t", "n int")
    c.execute(1, "CALL nodedb.create_slot('beside', 'test_decoding')")
    rows = "INSERT INTO t3 VALUES ({0}); INSERT INTO t1 VALUES ({0}); INSERT INTO t2 VALUES ({0});"
    for command in ("CREATE TEMP TABLE scratch (n int) ON COMMIT DROP", "ANALYZE t3", "TRUNCATE t2",
                    "TRUNCATE t2, t3", "SAVEPOINT s; ALTER TABLE t3 ADD m int; ROLLBACK TO s"):
        c.execute(1, f"BEGIN; {rows.format(1)} {command}; {rows.format(2)} COMMIT")
    changes = [re.sub(r"\D", "", change) for change in peek_everywhere(c, "beside")]
    by_group = "11 12 21 22 31 32 "  # the table and the value, or the truncated tables
    equal(changes, (by_group * 2 + "11 12 21 2 22 31 32 11 21 31 23 12 22 32 " + by_group).split())
    c.execute(1, "SELECT nodedb.drop_slot('beside')")


@test
def a_message_at_the_end_of_a_subtransaction_keeps_its_place(c):
    c.execute(1, "CREATE TABLE told (n int)")
    c.execute(1, "CALL nodedb.create_slot('told', 'test_decoding')")
    c.execute(1, "BEGIN; INSERT INTO told VALUES (1); SAVEPOINT s;"
                 " SELECT pg_logical_emit_message(true, 'p', '2'); RELEASE s;"
                 " INSERT INTO told VALUES (3), (4); COMMIT")
    equal([change[-1] for change in peek_everywhere(c, "told")], list("1234"))
    c.execute(1, "SELECT nodedb.drop_slot('told')")


@long_test
def a_barrier_waits_for_that_of_another_node(c):
    """All nodes commit a barrier for a new slot, often at the same moment."""
    with c.connect(1) as holder, Session(c, 2) as creator:
        holder.execute("BEGIN; INSERT INTO nodedb.stream_barrier AS b VALUES (true, 1)"
                       " ON CONFLICT (id) DO UPDATE SET count = b.count + 1")
        creator.start("CALL nodedb.create_slot('queued', 'test_decoding')")
        poll("two waiting barriers", lambda: c.value(
            3, "SELECT count(DISTINCT node) FROM nodedb.locks WHERE node <> $1",
            c.value(1, "SELECT nodedb.node_id('node1')")) == "2", 30)
        holder.execute("COMMIT")
        equal(creator.end(), "ok")
    wait_for_slots(c, "queued", 3)
    c.execute(1, "SELECT nodedb.drop_slot('queued')")


@long_test
def a_conflict_does_not_delay_a_new_slot(c):
    """Other errors make the slot sync worker pause for 10 seconds."""
    poll("no slots", lambda: c.value(2, "SELECT count(*) FROM nodedb.slot_nodes") == "0")
    with Session(c, 1) as creator:
        stop_applier(c, 2, "before-propose")
        creator.start("CALL nodedb.create_slot('retried', 'test_decoding')")
        stopped(c, 2, "before-propose", int(c.value(
            2, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'nodedb slots'")))
        stop_applier(c, 2, "")
        c.execute(1, "INSERT INTO nodedb.slot_nodes VALUES ('retried', nodedb.node_id('node2'), 0);"
                     " DELETE FROM nodedb.slot_nodes WHERE made = 0")

        def has_slot():
            release(c, 2, "before-propose")
            return c.value(2, "SELECT count(*) FROM pg_replication_slots") == "1"
        poll("the slot on node 2", has_slot, 8)
        equal(creator.end(), "ok")
    c.execute(1, "SELECT nodedb.drop_slot('retried')")


def json_rows(lines, table):
    """The committed transactions in wal2json's format 2, as lists of the table's new rows."""
    transactions, rows = [], []
    for change in map(json.loads, lines):
        if change["action"] == "C" and rows:
            transactions.append(sorted(rows))
        if change["action"] in "BC":
            rows = []
        else:
            equal((change["action"], change["table"].startswith(table)), ("I", True), str(change))
            rows.append(tuple(str(column["value"]) for column in change["columns"]))
    return transactions


class JsonConsumer:
    """pg_recvlogical with wal2json, which resumes at the slot's position on each node."""

    def __init__(self, c, table):
        self.c, self.table, self.receivers = c, table, []
        c.execute(1, "CALL nodedb.create_slot('json', 'wal2json')")

    def connect(self, node):
        receiver = Receiver(self.c, node, "json", "--option=format-version=2", confirms=True)
        self.receivers.append(receiver)
        poll("changes from node %d" % node, lambda: json_rows(receiver.lines(), self.table))

    def check(self):
        """What comes again comes in the same order, and nothing is missing."""
        self.c.execute(self.c.running()[0], "INSERT INTO %s VALUES (0, 0, 0)" % self.table)
        last = self.receivers[-1]
        poll("the last row", lambda: [("0", "0", "0")] in json_rows(last.lines(), self.table))
        last.process.send_signal(signal.SIGINT)
        came = []
        for receiver in self.receivers:
            receiver.process.wait(60)
            more = json_rows(receiver.lines(), self.table)
            start = came.index(more[0]) if more[0] in came else len(came)
            overlap = min(len(came) - start, len(more))
            equal(came[start:start + overlap] == more[:overlap], True, "the same order again")
            came += more[overlap:]
        wanted = self.c.execute(self.c.running()[0], "SELECT * FROM " + self.table)
        equal(sorted(row for rows in came for row in rows) == sorted(wanted), True, "each row once")
        equal(len(came), len({row[1:] for row in wanted}), "transactions")


@long_test
def consumers_survive_crashes_and_shutdowns_of_their_node(c):
    allow_wal2json(c)
    with plain(c, 3) as subscriber:
        publish(c, "load", subscriber)
        consumer = JsonConsumer(c, "load")
        with Writers(c, "load", c) as writers:
            subscribe(subscriber, "load", several_hosts(c, 1, 2))
            wait_for_slots(c, "load", 3)
            for node, end in [(1, c.kill), (2, c.kill), (1, c.stop), (2, c.kill)]:
                consumer.connect(node)
                poll("node %d to serve" % node, lambda: serves(c, node, "load"))
                writers.wait_for(100)
                end(node)
                poll("the failover", lambda: serves(c, 3 - node, "load"))
                c.start(node)
                c.wait_ready()
            consumer.connect(3)
        consumer.check()
        check_subscriber(c, subscriber, "load")
        subscriber.execute("DROP SUBSCRIPTION load")
    c.execute(1, "SELECT nodedb.drop_slot('json')")


@long_test
def all_nodes_release_the_wal_that_the_consumer_has_confirmed(c):
    c.execute(1, "CREATE TABLE small (id int)")
    c.execute(1, "CALL nodedb.create_slot('release', 'test_decoding')")
    receiver = Receiver(c, 1, "release", *TEXT, confirms=True)
    ends = {}
    for i in c:
        c.execute(i, "SELECT pg_switch_wal()")
        c.execute(i, "INSERT INTO small VALUES (0)")
        ends[i] = c.value(i, "SELECT pg_switch_wal()")

    def is_released(node):
        c.execute(1, "INSERT INTO small VALUES (1)")
        receiver.lines()
        return c.value(node, "SELECT confirmed_flush_lsn > $1 FROM pg_replication_slots"
                             " WHERE slot_name = 'release'", ends[node]) == "t"
    for i in c:
        poll("the slot on node %d to advance" % i, lambda: is_released(i))
    receiver.until("small")
    c.execute(1, "SELECT nodedb.drop_slot('release')")


def keep_all_data(c, node, value):
    c.execute(node, "ALTER SYSTEM SET nodedb.keep_all_data = " + value)
    c.execute(node, "SELECT pg_reload_conf()")


@long_test
def with_a_factor_consumers_follow_the_nodes_that_keep_all_data(_):
    """Replicas move, a node loads all groups and takes over, groups and shards are added, and a
    group is split. None of the copied or dropped rows is sent."""
    with Cluster(4, init_options="data_groups => 3, replication_factor => 2", conf=CONF) as c:
        replicas.wait_settled(c)
        allow_wal2json(c)
        fails("0A000", c.execute, 1, "CALL nodedb.create_slot('early')")
        keep_all_data(c, 1, "on")
        poll("all groups on node 1", lambda: all(
            1 in replicas.holders(c, group) and len(replicas.holders(c, group)) == 3
            for group in (2, 3)))
        with c.connect(3) as session:  # this node needs no free slot
            session.execute("SELECT pg_create_physical_replication_slot('full' || i, false, true)"
                            " FROM generate_series(1,"
                            " current_setting('max_replication_slots')::int) i")
            c.execute(3, "CALL nodedb.create_slot('elsewhere', 'test_decoding')")
            c.execute(3, "SELECT nodedb.drop_slot('elsewhere')")
        with plain(c, 4) as subscriber:
            publish(c, "moved", subscriber)
            consumer = JsonConsumer(c, "moved")
            with Writers(c, "moved", (2, 3)) as writers:
                subscribe(subscriber, "moved", several_hosts(c, 1, 2))
                consumer.connect(1)
                replicas.place(c, 2, [1, 3, 4])
                replicas.place(c, 3, [1, 2, 3])
                replicas.place(c, 3, [1, 3, 4])
                equal(c.value(2, "SELECT count(*) FROM pg_replication_slots"), "0")
                keep_all_data(c, 2, "on")
                for slot in ("moved", "json"):
                    wait_for_slots(c, slot, 2)
                c.kill(1)
                consumer.connect(2)
                poll("the failover", lambda: serves(c, 2, "moved"))
                c.start(1)
                c.wait_ready()
                c.execute(3, "SELECT nodedb.add_data_groups(1)")
                replicas.wait_settled(c)
                poll("more shards", lambda: c.execute(
                    3, "SELECT nodedb.change_shard_count('moved', 6)"))
                writers.wait_for(50)
                poll("a split", lambda: c.execute(3, "SELECT nodedb.split_group(2)"))
                writers.wait_for(50)
                keep_all_data(c, 2, "off")
                replicas.wait_settled(c)
                poll("node 2 to give up its extra replicas", lambda: all(
                    len(replicas.holders(c, group)) == 3 for group in (2, 3, 4, 5)))
                if 2 in replicas.holders(c, 2):
                    replicas.place(c, 2, [1, 3, 4])
                poll("the rows of its slots to go", lambda: c.value(
                    1, "SELECT count(*) FROM nodedb.slot_nodes WHERE node = 2") == "0")
                consumer.connect(1)
                writers.wait_for(50)
            consumer.check()
            check_subscriber(c, subscriber, "moved")


@long_test
def the_stream_pauses_while_a_group_has_no_majority(_):
    """The other groups continue to commit meanwhile, and the consumer keeps its slot."""
    with Cluster(3, init_options="data_groups => 3, replication_factor => 1", conf=CONF) as c:
        replicas.wait_settled(c)
        replicas.place(c, 2, [2])
        replicas.place(c, 3, [3])
        keep_all_data(c, 1, "on")
        poll("all groups on node 1", lambda: [replicas.holders(c, group) for group in (2, 3)]
             == [[1, 2], [1, 3]])
        c.execute(1, "CREATE TABLE alive (id int)")
        c.execute(1, "SELECT nodedb.place_table('alive', 2)")
        c.execute(1, "CALL nodedb.create_slot('paused', 'test_decoding')")
        c.stop(3)
        receiver = Receiver(c, 1, "paused", *TEXT)
        c.execute(2, "INSERT INTO alive VALUES (1)")
        poll("a barrier to fail", lambda: not receiver.lines() and any(
            "stream barriers" in line and "57P03" in line for line in c.log(1).split("\n")))
        c.execute(2, "INSERT INTO alive VALUES (2)")
        equal(c.value(1, "SELECT count(*) FROM alive"), "2")
        equal(receiver.lines(), [])
        c.start(3)
        equal([line[-1] for line in receiver.until("id[integer]:2") if "alive" in line], ["1", "2"])


@long_test
def another_database_has_its_own_barriers(_):
    with Cluster(2, init_options="data_groups => 2", conf=CONF) as c:
        c.execute(1, "CREATE DATABASE shop")
        with c.connect(1, database="shop") as shop:
            shop.execute("CREATE TABLE first (id int); CREATE TABLE second (id int)")
            shop.execute("SELECT nodedb.place_table('second', 2)")
            shop.execute("CALL nodedb.create_slot('shop', 'test_decoding')")
            shop.execute("INSERT INTO second VALUES (2)")
            c.execute(1, "CREATE TABLE home (id int); INSERT INTO home VALUES (0)")
            shop.execute("INSERT INTO second VALUES (3)")
            shop.execute("INSERT INTO first VALUES (1)")
        for node in (2, 1):
            lines = Receiver(c, node, "shop", *TEXT, database="shop").until("id[integer]:3")
            equal([line[-1] for line in lines if line.startswith("table")], ["1", "2", "3"])


main()
