#!/usr/bin/env python3
"""split_group() gives half of a group's shards to a new group on the same nodes, and copies no row.

Every acknowledged transaction is repeated on heap tables in a node-local database, and each node
must then give the answers of those tables.
"""
import itertools
import random
import threading
import time

from harness import PACE, Error, equal, fails, long_test, main, poll, setup, test
import manual
import replicas
from scenario import SECONDS, Session, local, make, release, stop_applier, stopped
import untidy

TENANTS = 40
SCHEMA = """CREATE TABLE tenant (id int PRIMARY KEY, total bigint NOT NULL) USING {0};
            CREATE TABLE sale (tenant int REFERENCES tenant, id int, amount int, note text,
                               PRIMARY KEY (tenant, id)) USING {0}"""
ROWS = """INSERT INTO tenant SELECT g, 0 FROM generate_series(1, %d) g;
          INSERT INTO sale SELECT id, -g, 0, repeat('x', 200) FROM tenant, generate_series(1, 5) g
       """ % TENANTS
QUERIES = ("SELECT * FROM tenant ORDER BY 1", "SELECT * FROM sale ORDER BY 1, 2")

setup(nodes=3, factor=2, init_options="data_groups => 2",
      conf=["nodedb.commit_timeout = 30000", "wal_level = logical"])

sale_ids = itertools.count(1)


def example(word):
    blocks = manual.blocks("docs/scale-out.md", "Split a data group")
    text, = [text for text in map("\n".join, blocks) if word in text]
    return text


def arrange(c, shards):
    """All shards are in group 2, on nodes 1 and 2."""
    c.wait_ready()
    replicas.wait_settled(c)
    replicas.place(c, 2, [1, 2])
    drop = "DROP TABLE IF EXISTS sale, tenant; "
    c.execute(1, drop + SCHEMA.format("heap") + ";" + ROWS, database=untidy.DATABASE)
    groups = "'{%s}'" % ",".join("2" * shards)
    make(c, drop + SCHEMA.format("nodedb") + ";" + ROWS,
         "CALL nodedb.shard_table('tenant', 'id', %s)" % groups,
         "CALL nodedb.shard_table('sale', 'tenant', %s)" % groups)


def check_answers(c):
    for query in QUERIES:
        wanted = c.execute(1, query, database=untidy.DATABASE)
        for node in c.running():
            equal(c.execute(node, query), wanted, "node %d: %s" % (node, query))


class Sales:
    """A client on each node. Half of the transactions lock the tables in the opposite order."""

    def __init__(self, c):
        self.c, self.over, self.done, self.errors = c, threading.Event(), [], []
        self.threads = [threading.Thread(target=self.run, args=(node,)) for node in c]

    def run(self, node):
        with self.c.connect(node) as session:
            while not self.over.is_set():
                tenant, amount = random.randint(1, TENANTS), random.randrange(100)
                statements = [
                    "UPDATE tenant SET total = total + %d WHERE id = %d" % (amount, tenant),
                    "INSERT INTO sale VALUES (%d, %d, %d)" % (tenant, next(sale_ids), amount)]
                random.shuffle(statements)
                try:
                    session.execute(";".join(statements))
                    self.done.append(";".join(statements))
                except Error as error:
                    self.errors.append(error)
                    return
                time.sleep(5 * PACE)

    def wait(self, more=10):
        goal = len(self.done) + more
        poll("more sales", lambda: self.errors or len(self.done) >= goal, SECONDS, 0.02)

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        self.wait()
        return self

    def __exit__(self, *_):
        self.over.set()
        for thread in self.threads:
            thread.join()
        equal([str(error) for error in self.errors], [])
        self.c.execute(1, ";".join(self.done), database=untidy.DATABASE)


def split(c, node, group=2):
    return int(c.value(node, example("split_group(").replace("(5)", "(%d)" % group)))


def shards_of(c, table, group):
    return c.execute(1, "SELECT shard FROM nodedb.shards"
                     " WHERE table_name = $1::regclass AND group_id = $2", table, group)


def files(c, node):
    return c.execute(node, "SELECT pg_relation_filenode(shard_name) FROM nodedb.shards")


@test
def a_group_is_split_under_load_from_a_node_that_lacks_it(c):
    arrange(c, 4)
    before = [files(c, node) for node in (1, 2)]
    with Sales(c) as load:
        new = split(c, 3)
        load.wait()
    equal(replicas.holders(c, new), [1, 2])
    equal(len(shards_of(c, "tenant", new)), 2)
    equal(shards_of(c, "sale", new), shards_of(c, "tenant", new))
    equal([files(c, node) for node in (1, 2)], before, "the files")
    check_answers(c)
    equal(len(c.execute(1, example("pg_size_pretty"))), 3, "the groups with rows")


@test
def what_cannot_be_split_is_refused(c):
    arrange(c, 1)
    groups = c.value(1, "SELECT count(*) FROM nodedb.groups")
    error = fails("55000", split, c, 1)
    equal("change_shard_count" in str(error), True, str(error))
    fails("22023", split, c, 1, 1)
    fails("42704", split, c, 1, 99)
    fails("25001", c.execute, 1, "SELECT 1; SELECT nodedb.split_group(2)")
    equal(c.value(1, "SELECT count(*) FROM nodedb.groups"), groups)


@long_test
def the_halves_have_similar_sizes_and_foreign_keys_stay_together(c):
    arrange(c, 1)
    make(c, "DROP TABLE sale, tenant")
    fails("55000", split, c, 1)
    for table, rows, key in (("large", 9000, ""), ("parent", 2000, ""),
                             ("child", 2000, "REFERENCES parent"), ("small", 3000, "")):
        make(c, "CREATE TABLE %s (id int PRIMARY KEY %s) USING nodedb" % (table, key),
             "INSERT INTO %s SELECT generate_series(1, %d)" % (table, rows),
             "SELECT nodedb.place_table('%s', 2)" % table)
    new = split(c, 3)
    equal(c.value(1, "SELECT string_agg(table_name::text, ' ') FROM nodedb.shards"
                     " WHERE group_id = $1", new), "parent child small")
    last = split(c, 1, new)
    equal(c.value(1, "SELECT nodedb.table_group('small')"), str(last))
    fails("55000", split, c, 1, new)
    fails("23503", c.execute, 3, "INSERT INTO child VALUES (-1)")
    make(c, "DROP TABLE large, child, parent, small")


@long_test
def groups_are_split_again_and_again_under_load_and_then_move(c):
    arrange(c, 8)
    with Sales(c) as load:
        groups = [2]
        for node in (1, 2, 3, 1):
            groups.append(split(c, node, max(groups, key=lambda g: len(shards_of(c, "sale", g)))))
            load.wait()
    with Sales(c):
        c.execute(1, "SELECT nodedb.rebalance()")
    replicas.wait_settled(c)
    check_answers(c)
    replicas.check_stored(c)


@long_test
def it_waits_for_a_transaction_without_blocking_it_and_changes_nothing_if_canceled(c):
    arrange(c, 4)
    groups = c.value(1, "SELECT count(*) FROM nodedb.groups")
    with Session(c, 2, "BEGIN", "SELECT count(*) FROM sale") as reader:
        for sqlstate, setting in (("55P03", "lock_timeout"), ("57014", "statement_timeout")):
            with Session(c, 1, "SET %s = 1000" % setting) as caller:
                fails(sqlstate, caller.execute, "SELECT nodedb.split_group(2)")
        equal(c.value(1, "SELECT count(*) FROM nodedb.groups"), groups)
        with Session(c, 3) as caller:
            caller.start("SELECT nodedb.split_group(2)")
            reader.execute("SELECT count(*) FROM tenant; CREATE VIEW v AS SELECT; DROP VIEW v")
            reader.execute("COMMIT")
            equal(caller.end(), "ok")
    check_answers(c)


@test
def the_shards_can_be_replaced_before_it_has_locked_them(c):
    arrange(c, 4)
    with Session(c, 3, "SET nodedb.stop_at = 'split-planned'") as caller:
        stopped(c, 3, "split-planned", caller.start("SELECT nodedb.split_group(2)").pid)
        make(c, "DROP TABLE sale, tenant; " + SCHEMA.format("nodedb") + ";" + ROWS,
             "CALL nodedb.shard_table('tenant', 'id', '{2,2}')")
        poll("the split", lambda: not release(c, 3, "split-planned") and not caller.busy(), SECONDS)
        equal(caller.end(), "ok")
    equal(len(shards_of(c, "tenant", 2)), 1)
    check_answers(c)


@long_test
def an_older_snapshot_sees_its_rows_or_fails(c):
    arrange(c, 4)
    wanted = c.execute(1, QUERIES[0])
    make(c, "CREATE TABLE other () USING nodedb")
    readers = [Session(c, node, "BEGIN ISOLATION LEVEL REPEATABLE READ", "TABLE other")
               for node in c]
    c.execute(1, "UPDATE tenant SET total = total + 1")
    split(c, 1)
    c.execute(1, "UPDATE tenant SET total = total + 1")
    for reader in readers:
        with reader:
            try:
                equal(reader.execute(QUERIES[0]), wanted)
            except Error as error:
                equal(error.sqlstate, "40001", str(error))


def begin_move(session, group, source, target):
    session.start("SELECT nodedb.move_replica(%d, nodedb.node_id('node%d'),"
                  " nodedb.node_id('node%d'))" % (group, source, target))


def newest_group(c):
    return int(local(c, 2, "SELECT max(group_id) FROM nodedb.groups"))


@long_test
def a_node_that_gets_the_new_group_early_loads_the_tables(c):
    """Node 3 has a ready replica of the empty group, but lacks the tables that it then gets."""
    arrange(c, 4)
    with Session(c, 1, "SET nodedb.stop_at = 'split-added'") as caller, Session(c, 2) as mover:
        caller.start("SELECT nodedb.split_group(2)")
        stopped(c, 1, "split-added")
        new = newest_group(c)
        begin_move(mover, new, 1, 3)
        poll("node 3 to be ready", lambda: replicas.states(c, 3).get((new, 3)) == "ready", SECONDS)
        release(c, 1, "split-added")
        equal(caller.end(), "ok")
        check_answers(c)
        equal(mover.end(), "ok")
    replicas.wait_settled(c)
    equal(replicas.holders(c, new), [2, 3])
    check_answers(c)
    replicas.check_stored(c)


@long_test
def a_crash_of_the_caller_leaves_an_empty_group_that_can_move(c):
    arrange(c, 4)
    with Session(c, 3, "SET nodedb.stop_at = 'split-added'") as caller:
        caller.start("SELECT nodedb.split_group(2)")
        stopped(c, 3, "split-added")
        new = newest_group(c)
        c.kill(3)
    c.start(3)
    c.wait_ready()
    equal(shards_of(c, "sale", new), [])
    replicas.place(c, new, [2, 3])
    replicas.place(c, 2, [1, 3])
    check_answers(c)


@long_test
def a_replica_that_crashes_before_it_commits_the_split_repeats_it(c):
    arrange(c, 4)
    c.wait_caught_up()
    stop_applier(c, 2, "bulk-commit")
    with Session(c, 1) as caller:
        caller.start("SELECT nodedb.split_group(2)")
        stopped(c, 2, "bulk-commit")
        c.execute(2, "ALTER SYSTEM RESET nodedb.stop_at", consistency="local")
        c.kill(2)
        c.start(2)
        equal(caller.end(), "ok")
    c.wait_ready()
    with Sales(c):
        pass
    check_answers(c)


@long_test
def prepared_statements_and_reference_tables_follow_the_split(c):
    arrange(c, 4)
    make(c, "CREATE TABLE kind (id int PRIMARY KEY) USING nodedb",
         "SELECT nodedb.create_reference_table('kind')", "INSERT INTO kind VALUES (0), (1)",
         "ALTER TABLE sale ADD FOREIGN KEY (amount) REFERENCES kind ON DELETE CASCADE")
    sessions = [Session(c, node, "SET plan_cache_mode = force_generic_plan",
                        "PREPARE sell AS INSERT INTO sale SELECT id, $1, 1 FROM tenant",
                        "EXECUTE sell(%d)" % next(sale_ids)) for node in c]
    split(c, 2)
    for session in sessions:
        with session:
            session.execute("EXECUTE sell(%d)" % next(sale_ids))
    for node in c:
        equal(c.value(node, "SELECT sum(amount) FROM sale"), str(6 * TENANTS))
    c.execute(3, "DELETE FROM kind WHERE id = 1")
    check_answers(c)
    make(c, "DROP TABLE kind CASCADE")


@long_test
def only_the_tables_of_the_current_database_move(c):
    arrange(c, 4)
    c.execute(1, "CREATE DATABASE shop TEMPLATE template0")
    for table in ("one", "two"):
        c.execute(1, "SET nodedb.default_data_group = 2; CREATE TABLE %s AS"
                  " SELECT generate_series(1, 50) AS id" % table, database="shop")
    new = c.value(3, "SELECT nodedb.split_group(2)", database="shop")
    equal(shards_of(c, "sale", new), [])
    equal(c.value(1, "SELECT nodedb.table_group('two')", database="shop"), new)
    c.execute(3, "DELETE FROM two WHERE id > 40", database="shop")
    replicas.place(c, int(new), [2, 3])
    for node in c:
        equal(c.value(node, "SELECT count(*) FROM one, two", database="shop"), "2000")
    check_answers(c)
    c.execute(1, "DROP DATABASE shop")


def keep_all_data(c, node, setting):
    c.execute(node, "ALTER SYSTEM SET nodedb.keep_all_data = " + setting)
    c.execute(node, "SELECT pg_reload_conf()")


@long_test
def a_logical_slot_gets_every_change_once(c):
    arrange(c, 4)
    keep_all_data(c, 3, "on")
    poll("a slot", lambda: c.execute(
        3, "SELECT pg_create_logical_replication_slot('feed', 'test_decoding')"), SECONDS)
    with Sales(c) as load:
        new = split(c, 1)
        load.wait()
    equal(3 in replicas.holders(c, new), True)
    c.wait_caught_up()
    poll("the changes", lambda: c.value(
        3, "SELECT count(*) FROM pg_logical_slot_peek_changes('feed', NULL, NULL)"
           " WHERE data LIKE 'table %sale%: INSERT%'") == str(len(load.done)), SECONDS)
    c.execute(3, "SELECT pg_drop_replication_slot('feed')")
    keep_all_data(c, 3, "off")
    poll("two replicas", lambda: len(replicas.holders(c, new)) == 2, SECONDS)
    check_answers(c)


@long_test
def a_cluster_without_a_factor_can_split_a_group(c):
    arrange(c, 4)
    replicas.set_factor(c, None)
    with Sales(c) as load:
        new = split(c, 2)
        load.wait()
    equal(len(shards_of(c, "tenant", new)), 2)
    check_answers(c)
    replicas.set_factor(c, 2)


main()
