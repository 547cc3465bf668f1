#!/usr/bin/env python3
"""A consumer that uses log positions can fail over to any node, and receives each change exactly
once and in order."""
import os
import signal
import subprocess
import threading

from consumer import Stream, several_hosts, wait_until_idle
from harness import LONG, PACE, Error, equal, fails, long_test, main, poll, setup, test
from postgres import BIN
from pq import Connection
import manual
import untidy
from workers import paused

CONF, SUBSCRIBE, CREATE_SLOT, END = map("\n".join, manual.blocks(
    "docs/change-stream.md", "Set up a consumer", "Resynchronize a consumer"))

setup(nodes=3, conf=[CONF, "wal_writer_delay = 10ms", "wal_sender_timeout = 0",
                     "wal_retrieve_retry_interval = 200ms"])


def plain(c, i):
    """A database that is not replicated, for subscribers that do not use nodedb."""
    return Connection(c.servers[i].dsn(untidy.DATABASE), 60)


def ids(subscriber, table):
    return subscriber.value("SELECT string_agg(id::text, ' ' ORDER BY id) FROM " + table)


def wait_for_slots(c, name):
    """Until each running node has the slot, from a place that the consumer has confirmed."""
    poll("slot %s on all nodes" % name, lambda: c.value(
        c.running()[0], "SELECT count(*) FROM nodedb.slots JOIN nodedb.slot_nodes ON slot = name"
        " WHERE name = $1 AND begins <= confirmed", name) == str(len(c.running())))


@test
def a_subscription_goes_from_node_to_node(c):
    c.execute(1, "CREATE TABLE a (id int); INSERT INTO a VALUES (1)")
    c.execute(1, "CREATE PUBLICATION a FOR TABLE a")
    with plain(c, 3) as subscriber:
        subscriber.execute("CREATE TABLE a (id int)")
        subscriber.execute("CREATE SUBSCRIPTION a CONNECTION '%s' PUBLICATION a" % c.dsn(1))
        for i in c:
            c.execute(i, "INSERT INTO a VALUES ($1)", i + 1)
        poll("rows of all nodes", lambda: ids(subscriber, "a") == "1 2 3 4")
        wait_for_slots(c, "a")
        seen = "1 2 3 4"
        for n in range(5, 11):
            subscriber.execute("ALTER SUBSCRIPTION a DISABLE")
            for i in c:
                c.execute(i, "INSERT INTO a VALUES ($1)", n * 10 + i)
                seen += " %d" % (n * 10 + i)
            subscriber.execute("ALTER SUBSCRIPTION a CONNECTION '%s'" % c.dsn(n % 3 + 1))
            subscriber.execute("ALTER SUBSCRIPTION a ENABLE")
            poll("rows by node %d" % (n % 3 + 1), lambda: ids(subscriber, "a") == seen)
        subscriber.execute("DROP SUBSCRIPTION a")
    for i in c:
        poll("no slot on node %d" % i, lambda: c.value(
            i, "SELECT count(*) FROM pg_replication_slots") == "0")
    equal(c.value(1, "SELECT count(*) FROM nodedb.slots"), "0")


def empty_load(c):
    c.execute(1, "CREATE TABLE IF NOT EXISTS load (node int, n int, r int); TRUNCATE load")


class Writers:
    """Transactions of one to five rows on all nodes that run."""

    def __init__(self, c):
        self.c, self.ended, self.committed = c, False, 0
        self.threads = [threading.Thread(target=self.write, args=(i,)) for i in c]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.ended = True
        for thread in self.threads:
            thread.join()

    def write(self, node):
        n, rest = 0, threading.Event()
        while not self.ended:
            try:
                with self.c.connect(node) as session:
                    while not self.ended:
                        n += 1
                        session.execute("INSERT INTO load SELECT $1, $2, r FROM"
                                        " generate_series(1, 1 + $2::int % 5) r", node, n)
                        self.committed += 1
                        rest.wait(PACE)
            except Error:
                rest.wait(0.1)


@long_test
def the_node_that_serves_it_is_killed(c):
    """Again and again, under load: nothing is missing, nothing comes twice, or in another order."""
    empty_load(c)
    c.execute(1, "CREATE PUBLICATION load FOR TABLE load")
    with plain(c, 3) as subscriber:
        subscriber.execute("CREATE TABLE load (node int, n int, r int, came bigserial)")
        subscriber.execute("CREATE SUBSCRIPTION load CONNECTION '%s' PUBLICATION load"
                           % several_hosts(c, 1, 2))
        wait_for_slots(c, "load")
        c.execute(3, "SELECT pg_create_logical_replication_slot('order', 'test_decoding')")
        with Writers(c) as writers:
            for i in [1, 2] * (10 if LONG else 2):
                poll("the stream is of node %d" % i, lambda: c.value(
                    i, "SELECT active FROM pg_replication_slots WHERE slot_name = 'load'") == "t")
                goal = writers.committed + 100
                poll("a hundred transactions", lambda: writers.committed > goal)
                c.kill(i)
                # The subscriber would return to node 1 if that were back before its next attempt.
                poll("the stream is of the other node", lambda: c.value(
                    3 - i, "SELECT active FROM pg_replication_slots"
                    " WHERE slot_name = 'load'") == "t")
                c.start(i)
                c.wait_ready()
        c.wait_caught_up()
        wanted = c.value(3, "SELECT count(*) FROM load")
        poll("all rows", lambda: subscriber.value("SELECT count(*) FROM load") >= wanted)
        came = subscriber.execute("SELECT node, n, r FROM load ORDER BY came")
        subscriber.execute("DROP SUBSCRIPTION load")
    order = rows_of(line for line, in c.execute(
        3, "SELECT data FROM pg_logical_slot_get_changes('order', NULL, NULL)"))
    equal(len(came), len(order), "rows")
    equal(came == order, True, "the order of the log")
    c.execute(3, "SELECT pg_drop_replication_slot('order')")


def rows_of(lines):
    """Those of table load, by test_decoding."""
    return [tuple(part.split(":")[1] for part in line.split()[3:])
            for line in lines if line.startswith("table public.load: INSERT:")]


class Receiver:
    """pg_recvlogical, which stores no position and therefore resumes at the slot's position."""

    def __init__(self, c, node, path, slot="changes"):
        self.path = path
        self.command = [
            os.path.join(BIN, "pg_recvlogical"), "-d", c.dsn(node), "--slot=" + slot, "--start",
            "--no-loop", "--status-interval=1", "--fsync-interval=1", "--file=" + path,
            "--option=include-xids=0", "--option=skip-empty-xacts=1"]
        self.start()

    def start(self):
        self.process = subprocess.Popen(self.command, stderr=subprocess.DEVNULL)

    def rows(self):
        if not os.path.exists(self.path) or os.path.getsize(self.path) == 0:
            if self.process.poll() is not None:     # the node was moving the slot just then
                self.start()
            return []
        with open(self.path, encoding="utf-8") as file:
            return rows_of(file.read().splitlines())

    def end(self):
        self.process.send_signal(signal.SIGINT)
        self.process.wait(60)


@test
def a_message_is_part_of_its_transaction_on_all_nodes(c):
    emit = "SELECT pg_logical_emit_message(true, 'p', '%s');"
    empty_load(c)
    c.execute(1, "CALL nodedb.create_slot('messages', 'test_decoding')")
    c.execute(2, emit % "alone")
    c.execute(2, "BEGIN; INSERT INTO load VALUES (1); SAVEPOINT s;" + emit % "undone"
              + "ROLLBACK TO s;" + emit % "between" + "INSERT INTO load VALUES (2); COMMIT")
    c.wait_caught_up()
    receiver = Receiver(c, 3, os.path.join(c.dir, "messages"), "messages")
    poll("the rows", lambda: len(receiver.rows()) == 2)
    receiver.end()
    with open(receiver.path, encoding="utf-8") as file:
        equal([line.split(":")[-1] for line in file.read().splitlines()
               if line.startswith(("message", "table public."))],
              ["alone", "null", "between", "null"])
    c.execute(1, "SELECT nodedb.drop_slot('messages')")


@test
def a_slot_that_is_created_again_confirms_for_a_read_only_role(c):
    empty_load(c)
    for names in ["again"], ["other", "again"]:
        poll("no slots", lambda: not any(c.execute(i, "TABLE pg_replication_slots") for i in c))
        for name in names:
            c.execute(1, "CALL nodedb.create_slot($1, 'test_decoding')", name)
        confirmed = "SELECT confirmed FROM nodedb.slots WHERE name = 'again'"
        before = c.value(1, confirmed)
        c.execute(1, "INSERT INTO load VALUES (1)")
        receiver = Receiver(c, 1, os.path.join(c.dir, names[0]), "again")
        poll("a confirmation", lambda: receiver.rows() and c.value(1, confirmed) != before)
        receiver.end()
        with Connection(c.dsn(1) + " replication=database", 60) as consumer:
            consumer.execute("SET default_transaction_read_only = on")
            for name in names:
                consumer.execute("DROP_REPLICATION_SLOT %s WAIT" % name)
    equal(c.execute(1, "TABLE nodedb.slots"), [])


@test
def pg_recvlogical_goes_on_elsewhere(c):
    """What it has not confirmed comes again, in the same order; nothing is missing."""
    empty_load(c)
    begins = c.value(2, "CALL nodedb.create_slot('changes', 'test_decoding')")
    for i in c:
        equal(c.value(i, "SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'changes'"),
              "1")
    equal(begins is not None, True, "a position")
    c.execute(3, "SELECT pg_create_logical_replication_slot('order', 'test_decoding')")
    receivers = []
    with Writers(c):
        for i in (1, 2):
            receivers.append(Receiver(c, i, os.path.join(c.dir, "changes%d" % i)))
            poll("rows of node %d" % i, lambda: len(receivers[-1].rows()) > 200)
            c.kill(i)
            receivers[-1].process.wait(60)
            c.start(i)
            c.wait_ready()
    c.wait_caught_up()
    order = rows_of(line for line, in c.execute(
        3, "SELECT data FROM pg_logical_slot_get_changes('order', NULL, NULL)"))
    receivers.append(Receiver(c, 3, os.path.join(c.dir, "changes3")))
    poll("the last row", lambda: receivers[-1].rows()[-1:] == order[-1:])
    receivers[-1].end()
    came = []
    for receiver in receivers:
        rows = receiver.rows()
        came = came[:came.index(rows[0])] + rows if rows[0] in came else came + rows
    equal(len(came), len(order), "rows")
    equal(came == order, True, "the order of the log")
    c.execute(3, "SELECT pg_drop_replication_slot('order')")
    c.execute(1, "SELECT nodedb.drop_slot('changes')")


def asks(c, node, slot, position, options=""):
    """START_REPLICATION, which has to fail."""
    with Connection(c.dsn(node) + " replication=database" + options) as session:
        session.execute("START_REPLICATION SLOT %s LOGICAL %s"
                        " (proto_version '1', publication_names 'load')" % (slot, position))


@test
def the_examples_of_the_manual(c):
    c.execute(1, "CREATE TABLE orders (id int); CREATE PUBLICATION orders FOR TABLE orders")
    c.execute(2, CREATE_SLOT)
    c.execute(1, "SELECT nodedb.drop_slot('audit')")
    with plain(c, 3) as subscriber:
        subscriber.execute("CREATE TABLE orders (id int)")
        hosts = "host=10.0.0.1,10.0.0.2,10.0.0.3 dbname=nodedb user=replicator"
        equal(hosts in SUBSCRIBE, True, SUBSCRIBE)
        subscriber.execute(SUBSCRIBE.replace(hosts, several_hosts(c, 1, 2, 3)))
        c.execute(2, "INSERT INTO orders VALUES (1)")
        poll("the order", lambda: ids(subscriber, "orders") == "1")
        c.execute(1, "SELECT nodedb.drop_slot('orders')")
        subscriber.execute(END)


@test
def positions_of_another_kind_are_refused(c):
    c.execute(1, "CALL nodedb.create_slot('kind')")
    of_node = " options='-c nodedb.stream_positions=node'"
    c.execute(1, "SELECT pg_create_logical_replication_slot('own', 'pgoutput')")
    fails("55000", asks, c, 1, "kind", "0/0", of_node)
    fails("55000", asks, c, 1, "own", "0/FF", of_node)
    fails("55000", asks, c, 1, "own", "0/FF")
    fails("55000", asks, c, 1, "kind", "0/1A00001")
    fails("25001", c.execute, 1, "BEGIN; CALL nodedb.create_slot('late')")
    fails("42704", c.execute, 1, "SELECT nodedb.drop_slot('own')")
    fails("23505", c.execute, 2, "CALL nodedb.create_slot('kind')")
    c.execute(1, "SELECT pg_drop_replication_slot('own'); SELECT nodedb.drop_slot('kind')")


@test
def a_node_that_joins_serves_who_has_what_came_before(c):
    with plain(c, 3) as subscriber:
        subscriber.execute("CREATE TABLE b (id int)")
        c.execute(1, "CREATE TABLE b (id int); CREATE PUBLICATION b FOR TABLE b")
        subscriber.execute("CREATE SUBSCRIPTION b CONNECTION '%s' PUBLICATION b" % c.dsn(1))
        c.execute(1, "INSERT INTO b VALUES (1)")
        poll("the first row", lambda: ids(subscriber, "b") == "1")
        wait_for_slots(c, "b")
        subscriber.execute("ALTER SUBSCRIPTION b DISABLE")
        c.execute(1, "INSERT INTO b VALUES (2)")
        new = c.add()
        poll("the slot on the new node", lambda: c.value(
            new, "SELECT begins > confirmed FROM nodedb.slots JOIN nodedb.slot_nodes ON slot = name"
            " JOIN nodedb.nodes ON node = node_id WHERE is_self AND slots.name = 'b'") == "t")
        error = fails("55000", asks, c, new, "b", "0/0")
        equal("cannot stream changes after" in str(error), True, str(error))
        for function in "get", "peek", "get_binary", "peek_binary":
            assert "lacks changes" in str(fails(
                "55000", c.execute, new,
                f"SELECT pg_logical_slot_{function}_changes('b', NULL, NULL)"))
        subscriber.execute("ALTER SUBSCRIPTION b ENABLE")
        poll("the second row", lambda: ids(subscriber, "b") == "1 2")
        wait_for_slots(c, "b")
        subscriber.execute("ALTER SUBSCRIPTION b CONNECTION '%s'" % c.dsn(new))
        c.execute(2, "INSERT INTO b VALUES (3)")
        poll("the third row", lambda: ids(subscriber, "b") == "1 2 3")
        subscriber.execute("DROP SUBSCRIPTION b")


@test
def a_slot_that_was_dropped_on_one_node_is_refused_there_in_any_snapshot(c):
    read = "SELECT data FROM pg_logical_slot_peek_changes('gap', NULL, NULL)"
    c.execute(1, "CREATE TABLE gap (id int)")
    c.execute(1, "CALL nodedb.create_slot('gap', 'test_decoding')")
    c.execute(1, "INSERT INTO gap VALUES (1)")
    with c.connect(2) as old:
        old.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM gap")
        c.execute(2, "SELECT pg_drop_replication_slot('gap')")
        poll("the new slot", lambda: c.value(
            2, "SELECT bool_or(begins > confirmed) FROM nodedb.slots"
            " JOIN nodedb.slot_nodes ON slot = name WHERE name = 'gap'") == "t")
        fails("55000", old.execute, read)
    # This is the state between the worker's creation of the slot and its next commit.
    with paused(c, 2, "slots"):
        c.execute(2, "UPDATE nodedb.slot_nodes SET begins = NULL"
                  " WHERE slot = 'gap' AND node = nodedb.node_id('node2')")
        fails("55000", c.execute, 2, read)
    assert any("INSERT" in line for line, in c.execute(1, read))
    c.execute(1, "SELECT nodedb.drop_slot('gap')")


@test
def a_slot_is_cluster_wide_before_its_first_stream(c):
    """With a snapshot, the walsender is in a transaction that cannot write."""
    empty_load(c)
    for name, option in ("bare", "NOEXPORT_SNAPSHOT"), ("exported", "EXPORT_SNAPSHOT"):
        create = f"CREATE_REPLICATION_SLOT {name} LOGICAL test_decoding {option}"
        with Connection(c.dsn(1) + " replication=database", 60) as consumer:
            consumer.execute("SET default_transaction_read_only = on")
            consumer.execute(create)
        c.execute(3, "INSERT INTO load VALUES (1)")
        with Connection(c.dsn(2) + " replication=database", 60) as consumer:
            fails("42710", consumer.execute, create)
        fails("23505", c.execute, 3, "CALL nodedb.create_slot($1, 'test_decoding')", name)
        for node in 1, 2:
            receiver = Receiver(c, node, os.path.join(c.dir, name + str(node)), name)
            poll("a row", lambda: (node == 1 or c.execute(3, "INSERT INTO load VALUES (2)") == [])
                 and receiver.rows())
            wait_for_slots(c, name)
            receiver.end()
        c.execute(1, "SELECT nodedb.drop_slot($1)", name)


@test
def a_new_slot_without_a_snapshot_can_be_used_on_any_node_at_once(c):
    with Stream(c, 1) as creator:
        creator.execute("CREATE_REPLICATION_SLOT anywhere LOGICAL test_decoding NOEXPORT_SNAPSHOT")
    c.execute(3, "CREATE TABLE anywhere (id int); INSERT INTO anywhere VALUES (7)")
    with Stream(c, 2) as stream:
        stream.start("anywhere")
        stream.read_until(7)
    wait_until_idle(c)
    with Stream(c, 3) as stream:
        stream.execute("DROP_REPLICATION_SLOT anywhere")


@test
def a_local_slot_cannot_take_the_place_of_a_cluster_wide_one(c):
    c.execute(1, "CALL nodedb.create_slot('reset', 'test_decoding')")
    with paused(c, 2, "slots"):
        c.execute(2, "SELECT pg_drop_replication_slot('reset')")
        fails("42710", c.execute, 2,
              "SELECT pg_create_logical_replication_slot('reset', 'test_decoding')")
    c.execute(1, "SELECT nodedb.drop_slot('reset')")


@test
def a_canceled_creation_can_be_repeated(c):
    create = "CALL nodedb.create_slot('twice', 'test_decoding')"
    inserted = ("SELECT data FROM pg_logical_slot_peek_changes('twice', NULL, NULL)"
                " WHERE data LIKE 'table public.twice:%'")
    c.execute(1, "CREATE TABLE twice (id int)")
    with c.connect(2) as blocker, c.connect(1) as session:
        blocker.execute("BEGIN; SELECT pg_current_xact_id()")
        session.send(create)
        poll("its row", lambda: c.execute(1, "SELECT FROM nodedb.slots WHERE name = 'twice'"))
        session.cancel()
        fails("57014", session.result)
    c.execute(1, "INSERT INTO twice VALUES (0)")
    c.execute(3, create)
    c.execute(1, "INSERT INTO twice VALUES (1)")
    for node in c:
        poll("the row", lambda: c.execute(node, inserted))
    equal(c.execute(3, inserted), [("table public.twice: INSERT: id[integer]:1",)])
    fails("23505", c.execute, 3, create)
    c.execute(1, "SELECT nodedb.drop_slot('twice')")


@test
def a_slot_is_refused_if_all_are_in_use(c):
    with c.connect(1) as session:
        session.execute("SELECT pg_create_physical_replication_slot('full' || i, false, true)"
                        " FROM generate_series(1, current_setting('max_replication_slots')::int"
                        " - (SELECT count(*) FROM pg_replication_slots)) i")
        fails("53400", c.execute, 1, "CALL nodedb.create_slot('late', 'test_decoding')")
    poll("free slots", lambda: not c.execute(1, "SELECT FROM pg_replication_slots WHERE temporary"))


@test
def a_slot_must_fit_the_pending_settings(c):
    for name, value in ("wal_level", "replica"), ("max_replication_slots", 0):
        c.execute(1, f"ALTER SYSTEM SET {name} = {value}")
        try:
            error = fails("55000", c.execute, 1, "CALL nodedb.create_slot('late', 'test_decoding')")
            assert name in error.detail, error
        finally:
            c.execute(1, f"ALTER SYSTEM RESET {name}")


@test
def a_node_creates_no_slot_that_its_own_pending_settings_forbid(c):
    c.execute(2, "ALTER SYSTEM SET wal_level = replica")
    try:
        with c.connect(1) as session:
            session.execute("SET nodedb.commit_timeout = '4s'")
            session.execute("CALL nodedb.create_slot('pending', 'test_decoding')")
        poll("the refusal", lambda: "would prevent a restart" in c.log(2))
        equal(slot_count(c, 2, "pending"), "0")
    finally:
        c.execute(2, "ALTER SYSTEM RESET wal_level")
    c.execute(1, "SELECT nodedb.drop_slot('pending')")


@test
def a_slot_of_the_same_name_is_another_one(c):
    """Dropped by one node, and made again at once by another."""
    c.execute(1, "CREATE TABLE again (id int); CREATE PUBLICATION again FOR TABLE again")
    with plain(c, 3) as subscriber:
        subscriber.execute("CREATE TABLE again (id int)")
        for n in range(1, 6):
            subscriber.execute("CREATE SUBSCRIPTION again CONNECTION '%s' PUBLICATION again"
                               " WITH (copy_data = false)" % c.dsn(n % 2 + 1))
            c.execute(3, "INSERT INTO again VALUES ($1)", n)
            poll("row %d" % n, lambda: ids(subscriber, "again")
                 == " ".join(str(i) for i in range(1, n + 1)))
            subscriber.execute("DROP SUBSCRIPTION again")
    c.execute(1, "CALL nodedb.create_slot('again', 'test_decoding')")
    with Connection(c.dsn(2) + " replication=database") as session:
        fails(("42710",), session.execute, "CREATE_REPLICATION_SLOT again LOGICAL pgoutput")
    c.execute(1, "SELECT nodedb.drop_slot('again')")


def slot_count(c, node, name):
    return c.value(node, "SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1", name)


@test
def a_slot_that_is_recreated_during_its_drop_disappears(c):
    """DROP_REPLICATION_SLOT drops the local slot before it deletes the slot's row."""
    def drop():
        with Connection(c.dsn(2) + " replication=database") as session:
            session.execute("DROP_REPLICATION_SLOT raced")

    def begins():
        return c.value(2, "SELECT begins FROM nodedb.slot_nodes WHERE slot = 'raced' AND node = 2")
    c.execute(1, "CALL nodedb.create_slot('raced')")
    first = begins()
    with c.connect(1) as holder:
        holder.execute("BEGIN; SELECT FROM nodedb.slots WHERE name = 'raced' FOR UPDATE")
        dropper = threading.Thread(target=drop)
        dropper.start()
        poll("the recreated slot", lambda: begins() not in (None, first))
        holder.execute("ROLLBACK")
    dropper.join()
    for i in c:
        poll("no slot on node %d" % i, lambda: slot_count(c, i, "raced") == "0")


@long_test
def who_is_gone_keeps_no_more_than_the_bound(c):
    """Half of it is a warning; then the slot goes, on each node by itself, at last everywhere."""
    def write(nodes, mb):
        for _ in range(mb // 16):
            c.execute(1, "CREATE TABLE w (id int); DROP TABLE w")
            for i in nodes:
                c.execute(i, "SELECT pg_switch_wal()")

    def has(i):
        return c.value(i, "SELECT 1 FROM pg_replication_slots WHERE slot_name = 'gone'") == "1"
    c.execute(1, "SELECT pg_switch_wal()")      # so that the first write counts as a whole segment
    c.execute(1, "CALL nodedb.create_slot('gone', 'test_decoding')")
    for i in c:
        c.execute(i, "ALTER SYSTEM SET nodedb.slot_keep = '200MB'")
        c.execute(i, "SELECT pg_reload_conf()")
    write([1], 112)
    poll("a warning", lambda: "replication slot \"gone\"" in c.value(1, "SELECT nodedb.status()"))
    equal(has(1), True)
    write([1], 112)
    poll("node 1 to give up", lambda: not has(1))
    equal(has(2), True)
    receiver = Receiver(c, 2, os.path.join(c.dir, "gone"), "gone")
    empty_load(c)
    c.execute(3, "INSERT INTO load VALUES (1, 1, 1)")
    poll("the row", lambda: receiver.rows() == [("1", "1", "1")])
    poll("node 1 to make it again", lambda: has(1))
    receiver.end()
    write(list(c), 224)
    for i in c:
        poll("node %d to give up" % i, lambda: not has(i))
    poll("the slot to go", lambda: c.value(2, "SELECT count(*) FROM nodedb.slots") == "0")
    for i in c:
        c.execute(i, "ALTER SYSTEM RESET nodedb.slot_keep")
        c.execute(i, "SELECT pg_reload_conf()")


@test
def a_slot_of_one_group_is_refused_after_groups_are_added(c):
    """The consumer gets an error before a change of another group could be missing."""
    c.execute(1, "CALL nodedb.create_slot('one')")
    c.execute(1, "SELECT nodedb.add_data_groups(1)")
    fails("0A000", asks, c, 1, "one", "0/0")
    c.execute(1, "SELECT nodedb.drop_slot('one')")
    for i in c:
        poll("no slot on node %d" % i, lambda: c.value(
            i, "SELECT count(*) FROM pg_replication_slots") == "0")


main()
