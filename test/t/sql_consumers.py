"""Tests of the SQL functions that read a cluster-wide slot, for two nodes or more.

107_sql_consumers.py runs them with one data group. 192_sql_consumers.py runs them with two, where
the order of the stream is not that of the commits.
"""
import itertools
import json
import struct

from consumer import Stream, allow_wal2json, ids, new_slot, number, wait_until_idle
from harness import equal, fails, fixture, long_test, poll, test
from lock_sessions import Load
from workers import paused

CONF = ["wal_level = logical", "nodedb.stream_positions = log"]


@fixture
def tables(c):
    c.execute(1, "CREATE TABLE t (id serial PRIMARY KEY); CREATE TABLE u (LIKE t INCLUDING ALL)")
    c.execute(1, "SELECT nodedb.place_table('u', max(group_id)) FROM nodedb.groups"
              " WHERE kind = 'data'")


def insert(c, tables="uuutttuuu"):
    return [int(c.value(1, f"INSERT INTO {name} DEFAULT VALUES RETURNING id")) for name in tables]


def read(c, node, how, slot, upto=None, count=None, options=""):
    return c.execute(node, f"SELECT lsn, data FROM pg_logical_slot_{how}_changes($1, $2, $3"
                     f"{options})", slot, upto, count)


def rows_in(changes):
    return ids(text for _, text in changes)


def advance(c, node, slot, lsn):
    return c.value(node, "SELECT end_lsn FROM pg_replication_slot_advance($1, $2)", slot, lsn)


@test
def all_nodes_show_the_same_rows_at_rising_positions(c):
    with new_slot(c, "same") as slot:
        insert(c)
        c.execute(2, "INSERT INTO u SELECT FROM generate_series(1, 20)")
        first, *others = [read(c, node, "peek", slot, options=", 'include-xids', '0'")
                          for node in c]
        equal(others, [first] * len(others))
        equal([text.split()[0] for _, text in first],
              ["BEGIN", "table", "COMMIT"] * 9 + ["BEGIN"] + ["table"] * 20 + ["COMMIT"])
        positions = [number(lsn) for lsn, _ in first]
        equal(positions, sorted(set(positions)))
        assert positions[0] > number(c.value(1, "SELECT pg_current_wal_lsn()")), \
            "a consumer that has stored a plain LSN would drop these rows"


@test
def each_call_continues_where_the_last_one_on_any_node_ended(c):
    """The slot sync worker of node 1 publishes nothing."""
    with new_slot(c, "turns") as slot, paused(c, 1, "slots"):
        rows = insert(c)
        order = rows_in(read(c, 2, "peek", slot))
        equal(sorted(order), sorted(rows))
        equal([rows_in(read(c, node, "get", slot, count=1))
               for node, _ in zip(itertools.cycle(c), order)], [[row] for row in order])
        equal([read(c, node, "get", slot) for node in c], [[] for _ in c])


@test
def one_node_advances_to_what_another_has_shown(c):
    with new_slot(c, "peeked") as slot:
        insert(c)
        order = rows_in(read(c, 1, "peek", slot))
        shown = read(c, 1, "peek", slot, count=6)
        equal(advance(c, 2, slot, shown[-2][0]), shown[-2][0], "inside the second transaction")
        equal(rows_in(read(c, 1, "peek", slot)), order[1:])
        equal(rows_in(read(c, 2, "get", slot, shown[-1][0])), order[1:2])
        advance(c, 1, slot, shown[-1][0])
        equal(rows_in(read(c, 2, "peek", slot)), order[2:])
        advance(c, 2, slot, "FFFFFFFF/FFFFFFFF")
        rows = insert(c, "t")
        equal(rows_in(read(c, 1, "get", slot)), rows)


@test
def a_call_returns_all_earlier_commits_under_load(c):
    with new_slot(c, "fresh") as slot, Load(c, [2], "INSERT INTO t DEFAULT VALUES"):
        for node in list(c) * 5:
            row, = insert(c, "u")
            assert row in rows_in(read(c, node, "get", slot))


@test
def a_plain_lsn_must_be_of_the_same_node(c):
    with new_slot(c, "plain") as slot:
        early = insert(c, "tu")
        lsn = c.value(1, "SELECT pg_current_wal_insert_lsn()")
        late = insert(c, "ut")
        for distance in -8, 2 ** 32, 2 ** 32 - 1:
            other = c.value(1, "SELECT $1::pg_lsn + $2::numeric", lsn, distance)
            if number(other) % 8192 not in (0, 24):
                fails("55000", advance, c, 1, slot, other)
                fails("55000", read, c, 1, "peek", slot, other)
        shown = rows_in(read(c, 1, "peek", slot, lsn))
        assert early[0] in shown and set(shown) <= set(early), shown
        equal(advance(c, 1, slot, lsn), lsn)
        equal(sorted(shown + rows_in(read(c, 2, "peek", slot))), sorted(early + late))
        for limit in "pg_current_wal_lsn()", "pg_current_wal_flush_lsn() + 1", "'FFFF/FFFFFFFF'":
            insert(c, "tu")
            c.execute(1, f"SELECT pg_replication_slot_advance($1, {limit})", slot)
            equal(read(c, 2, "peek", slot), [], limit)


@test
def a_published_confirmation_hides_no_commit_before_a_plain_lsn(c):
    """The slot's row is in the first data group, which comes first in the order of a batch."""
    published = "SELECT confirmed FROM nodedb.slots WHERE name = $1"
    with new_slot(c, "published") as slot:
        with paused(c, 1, "slots"):
            insert(c, "t")
            read(c, 1, "get", slot)
            before = c.value(1, published, slot)
            rows = insert(c, "tu")
            lsn = c.value(1, "SELECT pg_current_wal_lsn()")
        poll("the published confirmation", lambda: c.value(1, published, slot) != before)
        equal(rows_in(read(c, 1, "get", slot, lsn)), rows)


@test
def sql_functions_and_streams_take_turns(c):
    """This is also how an administrator skips the transaction at which a consumer fails."""
    with new_slot(c, "mixed") as slot:
        insert(c)
        order = rows_in(read(c, 1, "peek", slot))
        shown = read(c, 1, "get", slot, count=1)
        with Stream(c, 1) as stream:
            assert "advance" in fails("55000", stream.start, slot, number(shown[-1][0])).hint
        with Stream(c, 1) as stream:
            stream.start(slot)
            messages = stream.read_until(order[2])
            stream.confirm(messages[-1][0])
            stream.stop()
        equal(rows_in(messages), order[1:3])
        wait_until_idle(c)
        shown = read(c, 2, "peek", slot, count=1)
        equal(rows_in(shown), order[3:4])
        advance(c, 2, slot, shown[-1][0])
        with Stream(c, 2) as stream:
            stream.start(slot)
            equal(rows_in(stream.read_until(order[-1])), order[4:])


@test
def plugins_print_positions_that_any_node_accepts(c):
    allow_wal2json(c)
    c.execute(1, "CREATE PUBLICATION printed FOR TABLE t, u")
    with new_slot(c, "json", "wal2json") as slot:
        insert(c, "ut")
        changes = read(c, 1, "peek", slot, options=", 'format-version', '2', 'include-lsn', '1'")
        equal([json.loads(text)["lsn"] for _, text in changes[1::3]],
              [lsn for lsn, _ in changes[1::3]])
        advance(c, 2, slot, json.loads(changes[2][1])["nextlsn"])
        equal(rows_in(read(c, 1, "get", slot)), rows_in(changes[3:]))
    with new_slot(c, "binary_output", "pgoutput") as slot:
        options = ", 'proto_version', '1', 'publication_names', 'printed'"
        insert(c, "ut")
        fails("0A000", read, c, 1, "get", slot, None, None, options)
        commits = [(lsn, bytes.fromhex(data[2:])) for lsn, data in read(
            c, 1, "peek_binary", slot, options=options) if data.startswith("\\x43")]
        equal([struct.unpack(">Q", data[10:18])[0] for _, data in commits],
              [number(lsn) for lsn, _ in commits], "the ends of the commits")
        advance(c, 2, slot, commits[0][0])
        equal(read(c, 1, "get_binary", slot, options=options)[-1][0], commits[1][0])
    c.execute(1, "DROP PUBLICATION printed")


@test
def an_error_consumes_nothing_and_a_readers_rollback_restores_nothing(c):
    with new_slot(c, "errors") as slot, c.connect(1) as session:
        rows = insert(c, "t")
        session.execute("DO $$ BEGIN PERFORM pg_logical_slot_get_changes('errors', NULL, NULL,"
                        " 'unknown', '1'); EXCEPTION WHEN invalid_parameter_value THEN END $$")
        fails("0A000", read, c, 2, "get", slot, None, None, ", 'no value'")
        session.execute("BEGIN READ ONLY")
        equal(rows_in(session.execute(
            "SELECT lsn, data FROM pg_logical_slot_get_changes($1, NULL, NULL)", slot)), rows)
        session.execute("ROLLBACK")
        equal(read(c, 2, "get", slot), [])


@test
def changes_that_a_failed_transaction_was_to_store_come_again(c):
    store = ("INSERT INTO sink SELECT data FROM pg_logical_slot_get_changes('stored', NULL, NULL)"
             " WHERE data ~ '^table public.[tu]:'")
    c.execute(1, "CREATE TABLE sink (data text)")
    with new_slot(c, "stored") as slot, c.connect(1) as session:
        rows = insert(c, "tu")
        session.execute("BEGIN;" + store)
        session.execute(store)
        equal(session.value("SELECT count(*) FROM sink"), "2")
        equal(read(c, 2, "peek", slot), [])
        fails("22012", session.execute, "SELECT 1 / 0")
        session.execute("ROLLBACK")
        for node in reversed(list(c)):
            c.execute(node, store)
        equal(sorted(ids(text for text, in c.execute(1, "TABLE sink"))), rows)


@test
def no_other_consumer_passes_a_transaction_that_stores_changes(c):
    source = "FROM pg_logical_slot_get_changes('kept', NULL, NULL) WHERE data ~ '^table public.t:'"
    c.execute(1, "CREATE TABLE store (n int)")
    with new_slot(c, "kept") as slot, c.connect(1) as session:
        rows = insert(c, "t")
        fails("22P02", c.execute, 1, "INSERT INTO store SELECT data::int " + source)
        session.execute("BEGIN; INSERT INTO store SELECT 1 " + source)
        for node in c:
            fails("55006", read, c, node, "get", slot)
        session.execute("ROLLBACK; BEGIN")
        equal(rows_in(session.execute("SELECT lsn, data " + source)), rows)
        rows = insert(c, "t")
        c.execute(1, f"BEGIN; INSERT INTO store SELECT 1 {source}; ROLLBACK")
        equal(rows_in(read(c, 2, "get", slot)), rows, "after those of the open reader")


@test
def a_dropped_slot_repeats_nothing(c):
    c.execute(1, "CALL nodedb.create_slot('leftover', 'test_decoding')")
    with paused(c, 2, "slots"):
        insert(c, "t")
        read(c, 1, "get", "leftover")
        c.execute(1, "BEGIN; SELECT nodedb.drop_slot('leftover'); COMMIT")
        fails("42704", read, c, 2, "get", "leftover")
        with Stream(c, 2) as stream:
            fails("42704", stream.start, "leftover")


@long_test
def a_new_slot_waits_for_long_transactions_on_all_nodes(c):
    writers = [c.connect(node) for node in c]
    with c.connect(1) as creator:
        for writer in writers:
            writer.execute("BEGIN; INSERT INTO t DEFAULT VALUES")
        creator.send("CALL nodedb.create_slot('patient', 'test_decoding')")
        poll("the warning", lambda: "does not have the slot yet" in c.log(1))
        for writer in writers:
            writer.execute("COMMIT")
            writer.close()
        creator.result(60)
    rows = insert(c, "t")
    equal([rows_in(read(c, node, "peek", "patient")) for node in c], [rows for _ in c])
    c.execute(1, "SELECT nodedb.drop_slot('patient')")


@test
def the_name_of_a_dropped_slot_is_free_at_once(c):
    for node in c:
        with Stream(c, node) as stream:
            stream.execute("CREATE_REPLICATION_SLOT again LOGICAL test_decoding")
        c.execute(1, "SELECT nodedb.drop_slot('again')")


@test
def any_node_continues_after_the_snapshot_of_a_new_slot(c):
    for option in "EXPORT_SNAPSHOT", "USE_SNAPSHOT":
        with Load(c, list(c), "INSERT INTO t DEFAULT VALUES; INSERT INTO u DEFAULT VALUES") as load:
            with Stream(c, 1) as creator, c.connect(1) as importer:
                reader = creator if option == "USE_SNAPSHOT" else importer
                creator.execute("SET default_transaction_isolation = serializable")
                reader.execute("BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ")
                (_, _, snapshot, _), = creator.execute(
                    "CREATE_REPLICATION_SLOT copied LOGICAL test_decoding " + option)
                load.advance()
                if reader is importer:
                    importer.execute(f"SET TRANSACTION SNAPSHOT '{snapshot}'")
                rows = [int(row) for row, in reader.execute("TABLE t UNION ALL TABLE u")]
        rows += rows_in(read(c, 2, "get", "copied"))
        equal(sorted(rows), sorted(int(row) for row, in c.execute(1, "TABLE t UNION ALL TABLE u")))
        with Stream(c, 2) as stream:
            stream.execute("DROP_REPLICATION_SLOT copied")


@test
def a_session_that_never_commits_still_frees_wal(c):
    with new_slot(c, "open") as slot, c.connect(1) as session:
        confirmed = "SELECT confirmed FROM nodedb.slots WHERE name = 'open'"
        before = c.value(2, confirmed)
        insert(c, "t")
        lsn = c.value(1, "SELECT pg_current_wal_lsn()")
        session.execute("BEGIN")
        for _ in range(2):
            session.execute("SELECT FROM pg_logical_slot_get_changes($1, NULL, NULL)", slot)
            insert(c, "t")
        equal(c.value(1, "SELECT confirmed_flush_lsn >= $1 FROM pg_replication_slots"
                      " WHERE slot_name = $2", lsn, slot), "t")
        poll("the confirmation", lambda: c.value(2, confirmed) != before)


@long_test
def a_consumer_survives_its_node_and_all_nodes_free_their_wal(c):
    with new_slot(c, "survivor") as slot:
        first, = insert(c, "t")
        received = []
        with Load(c, [1], "INSERT INTO t DEFAULT VALUES; INSERT INTO u DEFAULT VALUES") as load:
            for node in list(c) * 10:
                load.advance()
                received += rows_in(read(c, node, "get", slot, count=7))
        equal(len(received), len(set(received)), "different rows")
        c.kill(2)
        c.start(2)
        c.wait_ready()
        received += rows_in(read(c, 1, "get", slot))
        equal(set(received), {int(row) for row, in c.execute(
            1, "SELECT id FROM t WHERE id >= $1 UNION SELECT id FROM u WHERE id >= $1", first)})
        lsn = c.value(2, "SELECT pg_switch_wal()")

        def has_advanced():
            insert(c, "t")
            read(c, 1, "get", slot)
            return c.value(2, "SELECT confirmed_flush_lsn >= $1 FROM pg_replication_slots"
                           " WHERE slot_name = $2", lsn, slot) == "t"
        poll("the slot of the other node", has_advanced, 90)
