#!/usr/bin/env python3
"""A node that the majority contradicts takes the table out of service, sends no copies, repairs the
table from the other nodes and serves it again."""
import contextlib
import itertools
import os
import subprocess
import threading
import time

from harness import PACE, equal, fails, long_test, main, poll, same_everywhere, setup, test
from cluster import BIN, as_postgres
from damage import a_round, behind_its_back, rebuild, wait_repaired

setup(nodes=3, init_options="data_groups => 2",
      conf=["nodedb.compare_rate = 1GB", "wal_level = logical"])

ODD = 3
DATA_CORRUPTED = "XX001"
NODE_TOOL = os.path.join(os.path.dirname(os.path.realpath(__file__)), "../../src/tools/nodedb_node")


def metric(c, node, name):
    return int(c.value(node, "SELECT value FROM nodedb.metrics WHERE name = $1", name))


def is_ready(c, node):
    return subprocess.run([NODE_TOOL, "ready", "--", "-d", c.dsn(node)],
                          check=False).returncode == 0


def set_stop_event(c, event):
    c.execute(ODD, "ALTER SYSTEM SET nodedb.stop_at = '%s'" % event)
    c.execute(ODD, "SELECT pg_reload_conf()")
    poll("the setting", lambda: c.value(ODD, "SHOW nodedb.stop_at") == event)


def stopped_worker(c):
    return c.value(ODD, "SELECT pid FROM nodedb.stop_events", consistency="local")


@contextlib.contextmanager
def repair_stopped_at(c, event):
    """Compare the tables, and hold the repair at a stop event."""
    set_stop_event(c, event)
    try:
        a_round(c)
        poll("the repair to stop", lambda: stopped_worker(c))
        yield
    finally:
        set_stop_event(c, "")

        def has_left():
            c.execute(ODD, "SELECT nodedb.continue_from($1)", event)
            return not stopped_worker(c)
        poll("the repair to continue", has_left)


def overwrite_on_disk(c, relation, old, new):
    c.wait_caught_up()
    path = os.path.join(c.servers[ODD].data,
                        c.value(ODD, "SELECT pg_relation_filepath($1::regclass)", relation))
    has_checksums = c.value(ODD, "SHOW data_checksums") == "on"
    c.stop(ODD)
    with open(path, "r+b") as file:
        file.seek(file.read().index(old))
        file.write(new)
    if has_checksums:  # They would make the whole page unreadable, which needs a rebuild.
        subprocess.run([BIN + "/pg_checksums", "--disable", "--no-sync", "-D", c.servers[ODD].data],
                       check=True, **as_postgres())
    c.start(ODD)
    c.wait_ready()


@contextlib.contextmanager
def writes_are_lost(c, relation):
    """The relation's file on the odd node gets its earlier contents back after the block."""
    c.wait_caught_up()
    path = os.path.join(c.servers[ODD].data,
                        c.value(ODD, "SELECT pg_relation_filepath($1::regclass)", relation))
    c.execute(ODD, "CHECKPOINT")
    with open(path, "rb") as file:
        contents = file.read()
    yield
    c.wait_caught_up()
    c.stop(ODD)
    with open(path, "wb") as file:
        file.write(contents)
    c.start(ODD)
    c.wait_ready()


def check_indexes(c, table):
    c.execute(1, "CREATE EXTENSION IF NOT EXISTS amcheck")
    c.execute(ODD, "SELECT bt_index_check(indexrelid, true) FROM pg_index"
                   " WHERE indrelid = $1::regclass", table)


@test
def every_kind_of_wrong_row_is_repaired(c):
    """The repair fires no trigger, and neither the other nodes nor the change stream see it."""
    c.execute(1, """
        CREATE TYPE mood AS ENUM ('sad', 'ok');
        CREATE TABLE keyed (id int PRIMARY KEY, gone int, code text UNIQUE, m mood, long text);
        ALTER TABLE keyed DROP gone;
        ALTER TABLE keyed ALTER long SET STORAGE external;
        CREATE INDEX ON keyed (lower(code)) WHERE id > 0;
        CREATE TABLE keyless (i int, t text);
        CREATE TABLE parted (id int PRIMARY KEY, n numeric) PARTITION BY HASH (id);
        CREATE TABLE part0 PARTITION OF parted FOR VALUES WITH (MODULUS 2, REMAINDER 0);
        CREATE TABLE part1 PARTITION OF parted FOR VALUES WITH (MODULUS 2, REMAINDER 1)""")
    c.execute(1, """
        INSERT INTO keyed SELECT i, 'c' || i, 'ok', repeat(md5(i::text), 100)
        FROM generate_series(1, 300) i;
        INSERT INTO keyless SELECT i % 10, NULL FROM generate_series(1, 100) i;
        INSERT INTO parted SELECT i, 1.0 FROM generate_series(1, 100) i""")
    c.execute(1, "SELECT nodedb.place_table('keyless', 2)")
    c.wait_caught_up()
    behind_its_back(c, ODD, "keyed", """
        UPDATE keyed SET m = 'sad' WHERE id = 5;
        UPDATE keyed SET long = repeat('wrong', 1000) WHERE id = 6;
        DELETE FROM keyed WHERE id BETWEEN 100 AND 220;
        INSERT INTO keyed VALUES (-1, 'extra'), (1000, 'c150');
        UPDATE keyed SET code = 'swap' WHERE id = 1;
        UPDATE keyed SET code = 'c1' WHERE id = 299;
        UPDATE keyed SET code = 'c299' WHERE id = 1""")
    behind_its_back(c, ODD, "keyless", """
        DELETE FROM keyless WHERE ctid IN (SELECT ctid FROM keyless WHERE i = 1 LIMIT 3);
        INSERT INTO keyless VALUES (2, NULL), (2, NULL), (77, 'extra')""")
    behind_its_back(c, ODD, "part1", "UPDATE part1 SET n = 1.00")
    c.execute(1, """
        CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''fired''; END';
        CREATE TRIGGER refuse BEFORE INSERT OR DELETE OR UPDATE ON keyed
            FOR EACH ROW EXECUTE FUNCTION refuse();
        ALTER TABLE keyed ENABLE ALWAYS TRIGGER refuse;
        CREATE PUBLICATION changes FOR TABLE keyed, parted""")
    c.execute(ODD, "SELECT pg_create_logical_replication_slot('changes', 'pgoutput')")
    tables = ("keyed", "keyless", "part1")
    before = [c.digest(1, table) for table in tables]

    a_round(c)
    wait_repaired(c, ODD, *tables)
    same_everywhere(c, *tables)
    equal([c.digest(ODD, table) for table in tables], before)
    check_indexes(c, "keyed")
    equal(c.value(ODD, """
        SELECT count(*) FROM pg_logical_slot_get_binary_changes('changes', NULL, NULL,
            'proto_version', '1', 'publication_names', 'changes')
        WHERE chr(get_byte(data, 0)) IN ('I', 'U', 'D')"""), "0")
    for text in ("public.keyed: removed a wrong row with key (id=5)",
                 "Values: id=5, code=c5, m=sad,", "Values: i=77, t=extra"):
        equal(text in c.log(ODD), True, text)
    equal([metric(c, i, "nodedb_repaired_rows_total") > 0 for i in c], [False, False, True])
    equal(c.execute(1, "SELECT FROM nodedb.vote_answers WHERE list IS NOT NULL"), [])
    c.execute(ODD, "SELECT pg_drop_replication_slot('changes')")
    c.execute(1, "DROP TABLE keyed, keyless, parted")


@test
def a_damaged_table_is_out_of_service_until_it_is_repaired(c):
    """The damaged node leads the comparison, so only the other nodes report a difference."""
    c.execute(1, """CREATE TABLE account (id int PRIMARY KEY, owner text, n int);
                    CREATE TABLE sound (id int PRIMARY KEY)""")
    c.execute(1, "INSERT INTO account SELECT i, 'good', 0 FROM generate_series(1, 100) i")
    c.wait_caught_up()
    behind_its_back(c, ODD, "account", "UPDATE account SET owner = 'bad' WHERE id = 7")
    c.lead(1, ODD)
    with c.connect(ODD) as early:
        early.execute("BEGIN")
        early.execute("UPDATE account SET n = n + 1 WHERE id = 7")
        with repair_stopped_at(c, "repair-begin"):
            fails(DATA_CORRUPTED, early.execute, "COMMIT")
            for statement in ("SELECT * FROM account",
                              "SELECT * FROM account WHERE id = 7",
                              "SELECT * FROM account WHERE ctid = '(0,1)'",
                              "SET enable_seqscan = off; SELECT count(id) FROM account",
                              "INSERT INTO account VALUES (1000)",
                              "UPDATE account SET n = 1",
                              "DELETE FROM account WHERE id = 1"):
                fails(DATA_CORRUPTED, c.execute, ODD, statement)
            c.execute(ODD, "INSERT INTO sound VALUES (1)")
            equal([metric(c, i, "nodedb_tables_out_of_service") for i in c], [0, 0, 1])
            poll("the gauge", lambda: [metric(c, i, "nodedb_differing_tables") for i in c]
                 == [0, 0, 1])
            equal([is_ready(c, i) for i in c], [True, True, False])
            equal("DAMAGED" in c.value(ODD, "SELECT nodedb.status()").splitlines()[0], True)

            # Only the node's own file can tell it about the damage after this.
            c.execute(1, "DELETE FROM nodedb.differences WHERE table_name = 'account'")
            c.kill(ODD)
            c.start(ODD)
            c.wait_ready()
            fails(DATA_CORRUPTED, c.execute, ODD, "SELECT * FROM account")
            poll("the repair to stop again", lambda: stopped_worker(c))
    poll("the repair", lambda: metric(c, ODD, "nodedb_differing_tables") == 0)
    for i in c:
        equal(c.execute(i, "SELECT owner, n FROM account WHERE id = 7"), [("good", "0")])
    equal([c.log(i).count("is out of service") > 0 for i in c], [False, False, True])
    c.execute(1, "DROP TABLE account, sound")


@test
def other_nodes_keep_writing_the_damaged_rows(c):
    """The applier meets missing, extra and changed rows, and the first patch is out of date."""
    c.execute(1, """CREATE TABLE hot (id int PRIMARY KEY, code int UNIQUE, n int, long text);
                    ALTER TABLE hot ALTER long SET STORAGE external;
                    CREATE TABLE hot_keyless (id int, n int)""")
    c.execute(1, """
        INSERT INTO hot SELECT i, i, 0, repeat(md5(i::text), 100) FROM generate_series(1, 200) i;
        INSERT INTO hot_keyless SELECT i, 0 FROM generate_series(1, 20) i""")
    c.wait_caught_up()
    behind_its_back(c, ODD, "hot", """
        DELETE FROM hot WHERE id IN (1, 2, 3, 4);
        UPDATE hot SET long = repeat('wrong', 1000) WHERE id = 5;
        INSERT INTO hot VALUES (-1, -1), (-2, -2), (-3, -3)""")
    behind_its_back(c, ODD, "hot_keyless", """
        DELETE FROM hot_keyless WHERE id = 1;
        UPDATE hot_keyless SET n = -1 WHERE id = 2""")
    over = threading.Event()
    errors = []

    def write():
        try:
            with c.connect(2) as session:
                for i in itertools.takewhile(lambda _: not over.is_set(), itertools.count(1000)):
                    session.execute("UPDATE hot SET n = n + 1 WHERE id IN (1, 5, 150)")
                    session.execute("UPDATE hot_keyless SET n = n + 1 WHERE id <= 3")
                    session.execute("INSERT INTO hot VALUES ($1, $1)", i)
                    session.execute("DELETE FROM hot WHERE id = $1", i - 5)
                    time.sleep(PACE)
        except Exception as error:
            errors.append(error)
    writer = threading.Thread(target=write, daemon=True)
    try:
        with repair_stopped_at(c, "repair-patch"):
            # The second table may have been found after the worker stopped at the first one.
            while metric(c, ODD, "nodedb_tables_out_of_service") < 2:
                worker = stopped_worker(c)
                c.execute(ODD, "SELECT pg_terminate_backend($1, 10000)", worker)
                poll("the next worker", lambda old=worker: stopped_worker(c) not in (None, old))
            c.execute(1, "DELETE FROM hot WHERE id = 2")
            c.execute(1, "UPDATE hot SET id = 900 WHERE id = 3")
            c.execute(1, "SELECT FROM hot WHERE id = 4 FOR SHARE; DELETE FROM hot WHERE id = 9")
            c.execute(1, "INSERT INTO hot VALUES (-1, 901), (902, -2)")
            c.execute(1, "UPDATE hot SET code = -3 WHERE id = 10")
            c.wait_caught_up()
            writer.start()
        wait_repaired(c, ODD, "hot", "hot_keyless")
    finally:
        over.set()
    writer.join()
    equal(errors, [])
    same_everywhere(c, "hot", "hot_keyless")
    check_indexes(c, "hot")
    c.execute(1, "DROP TABLE hot, hot_keyless")


@test
def a_row_that_the_applier_misses_is_repaired_without_a_quarantine(c):
    """No comparison runs. The index calls a function that must not run as the superuser."""
    c.execute(1, """
        CREATE ROLE app; CREATE SCHEMA app AUTHORIZATION app; SET ROLE app;
        CREATE FUNCTION app.same(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
            ASSERT NOT has_table_privilege('pg_authid', 'SELECT'); RETURN $1; END $$;
        CREATE TABLE app.gap (id int PRIMARY KEY, n int, long text);
        CREATE UNIQUE INDEX ON app.gap (app.same(id));
        INSERT INTO app.gap SELECT i, 0, repeat('x', 500) FROM generate_series(1, 10) i;
        RESET ROLE""")
    c.wait_caught_up()
    behind_its_back(c, ODD, "app.gap", "DELETE FROM app.gap WHERE id IN (1, 2)")
    c.execute(1, "SET ROLE app; UPDATE app.gap SET n = 1 WHERE id = 1")
    poll("the repair", lambda: c.value(
        1, "SELECT repaired_at FROM nodedb.repairs WHERE table_name = 'gap'"))
    same_everywhere(c, "app.gap")
    c.execute(1, "DROP SCHEMA app CASCADE")


@long_test
def damage_does_not_escape_into_shards(c):
    c.execute(1, "CREATE TABLE spread (id int PRIMARY KEY, n int)")
    c.execute(1, "INSERT INTO spread SELECT i, i FROM generate_series(1, 100) i")
    c.wait_caught_up()
    behind_its_back(c, ODD, "spread", "UPDATE spread SET n = 0 WHERE id = 7")
    with repair_stopped_at(c, "repair-begin"):
        c.execute(1, "SELECT nodedb.create_distributed_table('spread', 'id', 4)")
        fails(DATA_CORRUPTED, c.execute, ODD, "SELECT n FROM spread WHERE id = 7")
    poll("the repair", lambda: metric(c, ODD, "nodedb_differing_tables") == 0)
    equal(c.value(ODD, "SELECT n FROM spread WHERE id = 7"), "7")
    c.execute(1, "DROP TABLE spread")


@long_test
def an_unreadable_value_is_repaired(c):
    c.execute(1, "CREATE TABLE packed (id int PRIMARY KEY, body text COMPRESSION pglz)")
    c.execute(1, "INSERT INTO packed VALUES (1, 'zqxjkvwy' || repeat('a', 9000)), (2, 'short')")
    overwrite_on_disk(c, "packed", b"\x00zqxjkvwy", b"\xff" * 9)
    fails(DATA_CORRUPTED, c.execute, ODD, "SELECT md5(body) FROM packed")
    a_round(c)
    wait_repaired(c, ODD, "packed")
    same_everywhere(c, "packed")
    equal("id=1, body=(unreadable)" in c.log(ODD), True)
    c.execute(1, "DROP TABLE packed")


@test
def index_entries_of_lost_rows_do_not_outlive_the_repair(c):
    c.execute(1, "CREATE TABLE stale (id int PRIMARY KEY, n int); CREATE INDEX ON stale (n);"
                 " INSERT INTO stale VALUES (0, 0)")
    with writes_are_lost(c, "stale"):
        c.execute(1, "INSERT INTO stale VALUES (2, 20), (1, 10)")
    c.execute(ODD, "REINDEX INDEX stale_pkey")
    a_round(c)
    wait_repaired(c, ODD, "stale")
    query = "SET enable_seqscan = off; %s SELECT id FROM stale WHERE n = 10"
    equal(c.execute(ODD, query % ""), [("1",)])
    assert "stale_n_idx" in str(c.execute(ODD, query % "EXPLAIN"))
    c.execute(1, "DROP TABLE stale")


@long_test
def a_waiting_rebuild_keeps_no_other_table_in_service(c):
    tables = "first", "second"
    for table in tables:
        c.execute(1, f"CREATE TABLE {table} (id int PRIMARY KEY, n int UNIQUE);"
                     f" INSERT INTO {table} VALUES (1, 1)")
    c.wait_caught_up()
    with c.connect(ODD) as reader:
        reader.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT")
        for count, table in enumerate(tables, 1):
            behind_its_back(c, ODD, table, f"UPDATE {table} SET n = 2")
            a_round(c)
            poll(table, lambda: metric(c, ODD, "nodedb_tables_out_of_service") == count)
            poll("the rebuild", lambda: "first_n_key is set aside" in c.log(ODD))
    for table in tables:
        wait_repaired(c, ODD, table)
    c.execute(1, "DROP TABLE first, second")


@long_test
def a_row_that_its_index_has_lost_is_not_duplicated(c):
    c.execute(1, "CREATE TABLE lost (id int PRIMARY KEY); INSERT INTO lost VALUES (1)")
    with writes_are_lost(c, "lost_pkey"):
        c.execute(1, "INSERT INTO lost VALUES (2)")
    a_round(c)
    wait_repaired(c, ODD, "lost")
    poll("the rebuild", lambda: not c.execute(ODD, "TABLE nodedb.set_aside_indexes"))
    equal(c.value(ODD, "SELECT id FROM lost WHERE id = 2"), "2")
    same_everywhere(c, "lost")
    c.execute(1, "DROP TABLE lost")


def lose_change_and_repair(c, table, change, needs_reindex=False):
    c.execute(1, f"CREATE TABLE {table} (id int PRIMARY KEY, n int UNIQUE);"
                 f" INSERT INTO {table} SELECT i, i FROM generate_series(1, 100) i")
    with writes_are_lost(c, table):
        c.execute(1, change)
        c.wait_caught_up()
        c.execute(ODD, "REINDEX TABLE " + table)
    a_round(c)
    if needs_reindex:
        poll("the report", lambda: "REINDEX" in c.value(ODD, "SELECT nodedb.status()"))
        poll("the report in other databases", lambda: "in another database" in c.value(
            ODD, "SELECT nodedb.status()", database="postgres"))
        equal(is_ready(c, ODD), True)
        c.execute(ODD, "REINDEX TABLE " + table)
    wait_repaired(c, ODD, table)
    same_everywhere(c, table)
    check_indexes(c, table)
    c.execute(1, "DROP TABLE " + table)


@test
def a_deleted_row_that_returns_without_an_index_entry_is_found(c):
    lose_change_and_repair(c, "returned", "DELETE FROM returned WHERE id = 7", needs_reindex=True)


@long_test
def a_primary_key_that_points_beyond_its_table_is_rebuilt(c):
    lose_change_and_repair(c, "short",
                           "INSERT INTO short SELECT i, i FROM generate_series(101, 900) i")


@long_test
def without_a_majority_nothing_changes(c):
    c.execute(1, "CREATE TABLE split (id int PRIMARY KEY, n int); INSERT INTO split VALUES (1, 1)")
    c.wait_caught_up()
    for i in (2, 3):
        behind_its_back(c, i, "split", "UPDATE split SET n = %d" % i)
    a_round(c)
    poll("both repairs to fail", lambda: c.value(1, """
        SELECT count(*) FROM nodedb.differing_tables
        WHERE table_name = 'split' AND repair_error LIKE 'no majority%'""") == "2")
    equal([c.value(i, "SELECT n FROM split") for i in c], ["1", "2", "3"])
    equal("rebuild()" in c.value(1, "SELECT nodedb.status()"), True)
    c.execute(1, "DROP TABLE split")


@test
def a_difference_that_only_the_right_node_has_reported_is_repaired(c):
    """The coordinator is wrong, and the third node misses the comparison."""
    c.execute(1, "CREATE TABLE unseen (id int PRIMARY KEY, n int)")
    c.execute(1, "INSERT INTO unseen VALUES (1, 1)")
    c.wait_caught_up()
    for group in (0, 1, 2):
        c.lead(group, 1)
    c.kill(3)
    behind_its_back(c, 1, "unseen", "UPDATE unseen SET n = 0")
    c.execute(1, "SELECT nodedb.compare_tables()")
    poll("the failed repair", lambda: c.execute(
        1, "SELECT FROM nodedb.differing_tables WHERE table_name = 'unseen'"
           " AND node_id = 2 AND repair_error IS NOT NULL"), 120)
    c.start(3)
    wait_repaired(c, 1, "unseen")
    equal([c.value(node, "SELECT n FROM unseen") for node in c], ["1"] * 3)


@long_test
def a_damaged_node_sends_no_copy(c):
    c.execute(1, "CREATE TABLE kept (id int PRIMARY KEY, n int); INSERT INTO kept VALUES (1, 1)")
    c.wait_caught_up()
    behind_its_back(c, ODD, "kept", "UPDATE kept SET n = 0")
    with repair_stopped_at(c, "repair-begin"):
        # A node that leads no group is the first choice as a sender.
        for group in (0, 1, 2):
            c.lead(group, 1)
        rebuild(c, 2)
        c.wait_ready()
        equal(c.value(2, "SELECT n FROM kept"), "1")
    wait_repaired(c, ODD, "kept")
    same_everywhere(c, "kept")


main()
