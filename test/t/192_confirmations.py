#!/usr/bin/env python3
"""How a cluster-wide slot treats plain LSNs, late confirmations and a second consumer."""
import json
import os
import signal

from consumer import Stream, allow_wal2json, ids, new_slot, number, wait_until_idle
from harness import equal, fails, fixture, main, poll, setup, test
from lock_sessions import Load
from workers import paused

setup(nodes=2, init_options="data_groups => 2",
      conf=["wal_level = logical", "nodedb.stream_positions = log", "wal_writer_delay = 10ms"])


def insert(c, count):
    return [int(c.value(1, "INSERT INTO t DEFAULT VALUES RETURNING id")) for _ in range(count)]


def remaining(c, node, slot, position=0):
    """The rows that a new stream receives."""
    wait_until_idle(c)
    last, = insert(c, 1)
    with Stream(c, node) as stream:
        stream.start(slot, position)
        return ids(text for _, text in stream.read_until(last))[:-1]


@fixture
def table(c):
    c.execute(1, "CREATE TABLE t (id serial PRIMARY KEY)")


@test
def a_plugin_prints_the_positions_of_the_protocol(c):
    allow_wal2json(c)
    with new_slot(c, "json", "wal2json") as slot:
        rows = insert(c, 6)
        with Stream(c, 1) as stream:
            stream.start(slot, options="(\"include-lsn\" '1')")
            messages = [message for message in stream.read_until(rows[-1]) if ids(message[1:])]
            printed = [number(json.loads(text)["nextlsn"]) for _, text in messages]
            stream.confirm(printed[1])
            stream.stop()
        equal(printed, [position | 63 for position, _ in messages], "the ends of the entries")
        equal(remaining(c, 2, slot, printed[1]), rows[2:])
        wait_until_idle(c)
        with Stream(c, 1) as stream:
            stream.start(slot, options="(\"include-lsn\" '1', \"format-version\" '2')")
            changes = [(position, json.loads(text))
                       for position, text in stream.read_until(insert(c, 1)[0]) if ids([text])]
        equal([number(change["lsn"]) for _, change in changes], [at for at, _ in changes])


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
def a_stream_can_start_one_byte_after_a_commit(c):
    """The second case is what pg_replication_origin_advance() gets to skip a transaction."""
    for distance in 0, 8:
        with new_slot(c, "start_%d" % distance) as slot:
            rows = insert(c, 4)
            with Stream(c, 1) as stream:
                stream.start(slot)
                position = stream.read_until(rows[1])[-1][0]
            equal(remaining(c, 2, slot, position - distance + 1), rows[2:])


@test
def a_reply_cannot_confirm_entries_that_were_not_sent(c):
    with new_slot(c, "ahead") as slot:
        rows = insert(c, 1)
        with Stream(c, 1) as stream:
            stream.start(slot)
            stream.confirm(stream.read_until(rows[0])[-1][0] + 64 * 1000)
        wait_until_idle(c)
        rows += insert(c, 2)
        equal(remaining(c, 1, slot)[-2:], rows[-2:])


@test
def a_slot_has_one_consumer_and_the_next_continues_after_it(c):
    with new_slot(c, "single") as slot, paused(c, 1, "slots"):
        rows = insert(c, 4)
        with Stream(c, 1) as first, Stream(c, 2) as second:
            first.start(slot)
            first.confirm(first.read_until(rows[1])[-1][0])
            assert "node 1" in fails("55006", second.start, slot).detail
            for node in c:
                fails("55006", c.execute, node,
                      "SELECT pg_logical_slot_peek_changes($1, NULL, NULL)", slot)
            first.stop()
        equal(remaining(c, 2, slot), rows[2:])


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
