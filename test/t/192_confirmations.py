#!/usr/bin/env python3
"""How a cluster-wide slot treats plain LSNs, late confirmations, and SQL reads between streams."""
import contextlib
import ctypes
import json
import os
import re
import signal
import struct
import subprocess

from harness import equal, fails, fixture, main, poll, setup, skip, test
from lock_sessions import Load
from postgres import BIN
import pq

setup(nodes=2, init_options="data_groups => 2",
      conf=["wal_level = logical", "nodedb.stream_positions = log", "wal_writer_delay = 10ms"])

COPY_BOTH = 8
get_copy_data = pq._declare("PQgetCopyData", pq._I, pq._P, ctypes.POINTER(pq._P), pq._I)
put_copy_data = pq._declare("PQputCopyData", pq._I, pq._P, pq._S, pq._I)
flush = pq._declare("PQflush", pq._I, pq._P)


def number(lsn):
    high, low = lsn.split("/")
    return int(high, 16) << 32 | int(low, 16)


def ids(texts):
    found = (re.search(r'id\[integer\]:(\d+)|"columnvalues":\[(\d+)', text) for text in texts)
    return [int(match[1] or match[2]) for match in found if match]


class Stream(pq.Connection):
    def __init__(self, c, node):
        super().__init__(c.dsn(node) + " replication=database", 60)

    def start(self, slot, position=0, options=""):
        self.send("START_REPLICATION SLOT %s LOGICAL %X/%X %s"
                  % (slot, position >> 32, position % 2 ** 32, options))
        result = pq._get_result(self._conn)
        if pq._result_status(result) != COPY_BOTH:
            self._take(result)

    def read_until(self, last_id):
        """Return the position and text of each message, up to the commit of that row."""
        messages, buffer = [], pq._P()

        def is_complete():
            pq._consume(self._conn)
            while (size := get_copy_data(self._conn, ctypes.byref(buffer), 1)) > 0:
                data = ctypes.string_at(buffer, size)
                pq._freemem(buffer)
                if data[:1] == b"w":
                    messages.append((struct.unpack(">Q", data[1:9])[0], data[25:].decode()))
                    if (messages[-1][1].startswith(("COMMIT", "{"))
                            and last_id in ids(text for _, text in messages)):
                        return True
            return False
        poll("row %d" % last_id, is_complete, 20)
        return messages

    def confirm(self, position):
        reply = b"r" + struct.pack(">QQQQB", position, position, position, 0, 0)
        put_copy_data(self._conn, reply, len(reply))
        flush(self._conn)


def wait_until_idle(c):
    poll("idle slots", lambda: not any(
        c.execute(node, "SELECT FROM pg_replication_slots WHERE active") for node in c))


def insert(c, count):
    return [int(c.value(1, "INSERT INTO t DEFAULT VALUES RETURNING id")) for _ in range(count)]


def remaining(c, node, slot, position=0):
    """The rows that a new stream receives."""
    wait_until_idle(c)
    last, = insert(c, 1)
    with Stream(c, node) as stream:
        stream.start(slot, position)
        return ids(text for _, text in stream.read_until(last))[:-1]


@contextlib.contextmanager
def new_slot(c, name, plugin="test_decoding"):
    c.execute(1, "CALL nodedb.create_slot($1, $2)", name, plugin)
    yield name
    c.execute(1, "SELECT nodedb.drop_slot($1)", name)


@fixture
def table(c):
    c.execute(1, "CREATE TABLE t (id serial PRIMARY KEY)")


def need_wal2json(c):
    directory = subprocess.check_output([BIN + "/pg_config", "--pkglibdir"], text=True).strip()
    if not os.path.exists(directory + "/wal2json.so"):
        skip("wal2json is not installed")
    for node in c:
        if c.value(node, "SELECT current_setting('output_plugin_libraries', true)") is not None:
            c.execute(node, "ALTER SYSTEM SET output_plugin_libraries = test_decoding, wal2json")
            c.execute(node, "SELECT pg_reload_conf()")
            poll("the list", lambda: "wal2json" in c.value(node, "SHOW output_plugin_libraries"))


@test
def a_plugin_prints_the_positions_of_the_protocol(c):
    need_wal2json(c)
    with new_slot(c, "json", "wal2json") as slot:
        insert(c, 1)
        lsn = poll("a change", lambda: c.value(
            1, "SELECT max(data::json ->> 'nextlsn')"
            " FROM pg_logical_slot_peek_changes($1, NULL, NULL, 'include-lsn', '1')", slot))
        assert "another node" in str(fails(
            "55000", c.execute, 2, "SELECT pg_replication_slot_advance($1, $2)", slot, lsn))
    with new_slot(c, "json", "wal2json") as slot:
        rows = insert(c, 6)
        with Stream(c, 1) as stream:
            stream.start(slot, options="(\"include-lsn\" '1')")
            messages = [message for message in stream.read_until(rows[-1]) if ids(message[1:])]
            printed = [number(json.loads(text)["nextlsn"]) for _, text in messages]
            stream.confirm(printed[1])
        equal(printed, [position | 63 for position, _ in messages], "the ends of the entries")
        equal(remaining(c, 2, slot, printed[1]), rows[2:])


@test
def a_plain_lsn_confirms_nothing(c):
    for disconnects in False, True:
        with new_slot(c, "plain_%d" % disconnects) as slot:
            rows = insert(c, 3)
            with Stream(c, 2) as stream:
                stream.start(slot)
                stream.read_until(rows[-1])
                stream.confirm(number(c.value(2, "SELECT pg_current_wal_lsn()")) // 64 * 64
                               + 2 ** 30 + 8)
                if not disconnects:
                    rows += insert(c, 1)
                    stream.read_until(rows[-1])
            equal(remaining(c, 2, slot), rows)


@test
def the_byte_after_a_position_confirms_that_position(c):
    with new_slot(c, "next_byte") as slot:
        rows = insert(c, 4)
        with Stream(c, 1) as stream:
            stream.start(slot)
            position = stream.read_until(rows[1])[-1][0]
            stream.confirm(position + 1)
            poll("the confirmation", lambda: int(c.value(
                2, "SELECT confirmed FROM nodedb.slots WHERE name = $1", slot)) >= position // 64)
        equal(remaining(c, 2, slot), rows[2:])


@test
def sql_functions_refuse_the_lsn_of_another_node(c):
    with new_slot(c, "peeked") as slot:
        def peek():
            return c.execute(1, "SELECT lsn, data FROM pg_logical_slot_peek_changes($1, NULL, NULL,"
                             " 'skip-empty-xacts', '1')", slot)
        rows = insert(c, 3)
        poll("all rows", lambda: ids(text for _, text in peek()) == rows)
        lsn = [lsn for lsn, text in peek() if text.startswith("COMMIT")][0]
        for call in "pg_replication_slot_advance($1, $2)", \
                "pg_logical_slot_get_changes($1, $2, NULL)":
            assert "another node" in str(fails("55000", c.execute, 2, "SELECT " + call, slot, lsn))
        c.execute(1, "SELECT pg_replication_slot_advance($1, $2)", slot, lsn)
        equal(ids(text for _, text in peek()), rows[1:])


@test
def a_confirmation_counts_although_the_connection_ends_with_it(c):
    with new_slot(c, "last_word") as slot:
        row, = insert(c, 1)
        with Stream(c, 1) as stream:
            stream.start(slot)
            position = stream.read_until(row)[-1][0]
            pid = int(c.value(1, "SELECT active_pid FROM pg_replication_slots"
                              " WHERE slot_name = $1", slot))
            os.kill(pid, signal.SIGSTOP)
            stream.confirm(position)
        os.kill(pid, signal.SIGCONT)
        poll("the confirmation", lambda: int(c.value(
            2, "SELECT confirmed FROM nodedb.slots WHERE name = $1", slot)) >= position // 64, 20)


@test
def a_stream_that_follows_sql_reads_can_fail_over(c):
    """The SQL function stops inside a batch, whose order is not that of the commits."""
    c.execute(1, "CREATE TABLE second (LIKE t INCLUDING ALL)")
    c.execute(1, "SELECT nodedb.place_table('second', 2)")
    with new_slot(c, "mixed") as slot:
        rows = [int(c.value(1, f"INSERT INTO {name} DEFAULT VALUES RETURNING id"))
                for name in ["second"] * 3 + ["t"] * 3 + ["second"] * 3]
        received = []

        def read_one():
            received.extend(ids(text for text, in c.execute(
                1, "SELECT data FROM pg_logical_slot_get_changes($1, NULL, 1)", slot)))
            return len(received) == 3
        poll("three rows", read_one)
        with Stream(c, 1) as stream:
            stream.start(slot)
            messages = stream.read_until(rows[3])
        received += ids(text for _, text in messages)
        equal(set(received + remaining(c, 2, slot, messages[-1][0])), set(rows))


@test
def sql_functions_cannot_skip_part_of_a_stream(c):
    """They show the transactions in another order, so the skipped part would be another one."""
    with new_slot(c, "streamed") as slot:
        rows = insert(c, 2)
        equal(remaining(c, 1, slot), rows)
        wait_until_idle(c)
        lsn = c.value(1, "SELECT min(lsn) FROM pg_logical_slot_peek_changes($1, NULL, NULL)"
                      " WHERE data LIKE 'COMMIT%'", slot)
        for call in (f"pg_replication_slot_advance($1, '{lsn}')",
                     f"pg_logical_slot_get_changes($1, '{lsn}', NULL)",
                     "pg_logical_slot_get_changes($1, NULL, 1)"):
            assert "SKIP" in fails("55000", c.execute, 1, "SELECT " + call, slot).hint
        c.execute(1, "SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())", slot)
        rows = insert(c, 2)
        equal(remaining(c, 1, slot), rows)


@test
def other_nodes_know_that_a_consumers_own_slot_has_streamed(c):
    with Stream(c, 1) as stream:
        stream.execute("CREATE_REPLICATION_SLOT own LOGICAL test_decoding NOEXPORT_SNAPSHOT")
        poll("the slot on both nodes", lambda: c.value(
            2, "SELECT count(begins) FROM nodedb.slot_nodes WHERE slot = 'own'") == "2")
        stream.start("own")
        stream.confirm(stream.read_until(insert(c, 1)[0])[-1][0])
        poll("the confirmation", lambda: c.value(
            2, "SELECT bool_and(begins <= confirmed) FROM nodedb.slots"
            " JOIN nodedb.slot_nodes ON slot = name WHERE name = 'own'") == "t")
    assert "SKIP" in fails(
        "55000", c.execute, 2, "SELECT pg_logical_slot_get_changes('own', NULL, 1)").hint
    c.execute(1, "SELECT nodedb.drop_slot('own')")


@test
def a_stream_begins_after_the_snapshot_of_its_slot(c):
    for kind in "", "TEMPORARY":
        with Stream(c, 1) as stream:
            with Load(c, [1, 2], "INSERT INTO t DEFAULT VALUES") as load:
                load.advance()
                stream.execute("BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ")
                stream.execute(f"CREATE_REPLICATION_SLOT copied{kind} {kind}"
                               " LOGICAL test_decoding USE_SNAPSHOT")
                rows = [int(row) for row, in stream.execute("SELECT id FROM t")]
                stream.execute("COMMIT")
                load.advance()
            last, = insert(c, 1)
            stream.start("copied" + kind)
            rows += ids(text for _, text in stream.read_until(last))
        equal(sorted(rows), [int(row) for row, in c.execute(1, "SELECT id FROM t ORDER BY id")])
    c.execute(1, "SELECT nodedb.drop_slot('copied')")


main()
