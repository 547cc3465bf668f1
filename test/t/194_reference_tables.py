#!/usr/bin/env python3
"""A foreign key to a reference table needs no part in group 1, and never leaves an orphan.

The first tests run while every node holds every group. They are repeated with a replication factor
of 1, where a child's shard is local on one node and remote on the others. PostgreSQL is the oracle:
the same steps also run on node-local heap tables. Without cluster locks the outcomes may differ
from PostgreSQL's, but the foreign keys must still hold.

Two tests cover VALIDATE CONSTRAINT of a key between ordinary tables of different groups.
"""
import itertools
import random
import subprocess
import threading
import time

from harness import Error, equal, fails, fixture, long_test, main, needs, poll, setup, test
import replicas
from cluster import BIN
from scenario import SKIP_LOCKS, Session, dump, make
from workers import paused

setup(nodes=3, init_options="data_groups => 4",
      conf=["nodedb.election_timeout = 30000", "nodedb.commit_timeout = 60000"])

CHILDREN = {"strict": "", "cascading": "ON DELETE CASCADE ON UPDATE CASCADE",
            "deferred": "DEFERRABLE INITIALLY DEFERRED",
            "nulling": "ON DELETE SET NULL ON UPDATE SET NULL"}
CHANGES = {"delete": "DELETE FROM kind WHERE id = {0}",
           "renumber": "UPDATE kind SET id = -id WHERE id = {0}",
           "rename": "UPDATE kind SET name = 'new' WHERE id = {0}",
           "lock": "UPDATE kind SET name = 'new' WHERE id IN"
                   " (SELECT id FROM kind WHERE id = {0} FOR UPDATE)",
           "lock table": "LOCK kind IN EXCLUSIVE MODE; UPDATE kind SET name = 'new' WHERE id = {0}",
           "truncate": "TRUNCATE kind CASCADE"}
LEVELS = ("READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE")
ORPHANS = " UNION ".join("SELECT '%s', kind FROM %s LEFT JOIN kind k ON id = kind WHERE id IS NULL"
                         " AND kind IS NOT NULL" % (child, child) for child in CHILDREN)
CHILD_GROUP = 2
keys = itertools.count(1)


def create_tables(method):
    return "CREATE TABLE kind (id int PRIMARY KEY, name text) USING %s;" % method + "".join(
        "CREATE TABLE %s (kind int REFERENCES kind %s) USING %s;" % (child, action, method)
        for child, action in CHILDREN.items())


def new_parent(c, node=1):
    key = next(keys)
    c.execute(node, "INSERT INTO kind VALUES ($1)", key)
    return key


def is_reference(c, table, node=1):
    return c.value(node, "SELECT is_reference FROM nodedb.shards WHERE shard_name = $1::regclass",
                   table) == "t"


def child_nodes(c):
    """Return a node that holds the children, and one that does not if there is one."""
    holder = replicas.holders(c, CHILD_GROUP)[0]
    return holder, holder % 3 + 1


def check_no_orphans(c):
    for node in c:
        equal(c.execute(node, ORPHANS), [], "orphans on node %d" % node)


@fixture
def tables(c):
    make(c, create_tables("nodedb"), "SELECT nodedb.place_table('kind', 3)",
         "INSERT INTO kind VALUES (0)",
         ";".join("SELECT nodedb.place_table('%s', %d)" % (t, CHILD_GROUP) for t in CHILDREN),
         "SELECT nodedb.create_reference_table('kind')", "CREATE SCHEMA plain")
    c.execute(1, "SET search_path = plain;" + create_tables("heap"))


@test
def a_table_with_rows_becomes_a_reference_table(c):
    equal(c.execute(2, "SELECT nodedb.table_group('kind'), id FROM kind"), [("1", "0")])
    equal([is_reference(c, "kind", 3), is_reference(c, "strict", 3)], [True, False])


@test
def unsuitable_tables_are_refused(c):
    with c.connect(1) as session:
        for create, sqlstate in (
                ("CREATE TABLE t (id int PRIMARY KEY) PARTITION BY HASH (id)", "42809"),
                ("CREATE TEMP TABLE t (id int PRIMARY KEY)", "42809"),
                ("CREATE VIEW t AS SELECT 1", "42809"),
                ("CREATE TABLE t (id int PRIMARY KEY); SET LOCAL ROLE pg_monitor", "42501")):
            session.execute("BEGIN;" + create)
            fails(sqlstate, session.execute, "SELECT nodedb.create_reference_table('t')")
            session.execute("ROLLBACK")
        fails("42P01", session.execute, "SELECT nodedb.create_reference_table(1)")


def count_entries(c, node, statements, table="kind"):
    """Return how many entries the statements add to the log of the table's group."""
    def last_index():
        c.execute(node, "SELECT FROM " + table)
        return int(c.value(node, "SELECT nodedb.applied_index(nodedb.table_group($1))", table))

    before = last_index()
    with c.connect(node) as session:
        for statement in statements:
            session.execute(statement)
    return last_index() - before


def children_avoid_group_1(c):
    """Background workers may add an entry, so this compares with the number of commits."""
    key = new_parent(c)
    inserts = ["BEGIN ISOLATION LEVEL %s; INSERT INTO %s VALUES (%d); COMMIT" % (level, child, key)
               for level in LEVELS for child in ("strict", "deferred")] * 2
    for node in child_nodes(c):
        equal(count_entries(c, node, inserts) < 4, True, "entries through node %d" % node)
    return inserts


@test
def children_have_one_part_until_the_table_is_ordinary_again(c):
    inserts = children_avoid_group_1(c)
    equal("SECURITY LABEL FOR nodedb ON TABLE public.kind IS 'reference';" in dump(c, 2), True)
    make(c, "SELECT nodedb.place_table('kind', 1)")
    equal(is_reference(c, "kind"), False)
    equal(count_entries(c, 2, inserts) >= len(inserts), True, "entries in group 1")
    make(c, "SECURITY LABEL FOR nodedb ON TABLE kind IS 'reference'")
    equal(is_reference(c, "kind"), True)


# ---- a child and a change of its parent ----

def run_until_blocked(observer, session, sql):
    session.start(sql)
    poll("the end of %r, or a lock wait" % sql, lambda: not session.busy() or observer.execute(
        "SELECT FROM pg_stat_activity WHERE pid = $1 AND (wait_event_type = 'Lock'"
        " OR CASE WHEN now() - query_start > '0.2 s' THEN"  # a wait in a branch
        " EXISTS (SELECT FROM nodedb.locks WHERE pid = $1) END)", session.pid), interval=0.005)


class Pair:
    """A session that adds children and one that changes parents."""

    def __init__(self, c, nodes, *settings):
        self.sessions = [Session(c, node, *settings) for node in nodes]
        self.observers = [c.connect(node) for node in nodes]
        self.cluster = c
        self.skips_locks = SKIP_LOCKS in settings

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for connection in self.sessions + self.observers:
            connection.__exit__()

    def race(self, level, child, change, child_is_first):
        """The second transaction tries to commit while the first is open. Returns the outcomes."""
        key = next(keys)
        work = ["INSERT INTO %s VALUES (%d)" % (child, key), CHANGES[change].format(key)]
        a, b = (0, 1) if child_is_first else (1, 0)
        first, second = self.sessions[a], self.sessions[b]
        begin = "BEGIN ISOLATION LEVEL %s;" % level
        second.execute("INSERT INTO kind VALUES ($1)", key)
        if self.skips_locks:  # An applier would abort a statement that has overtaken it.
            for session in self.sessions:
                session.execute("SELECT FROM kind, %s LIMIT 1" % child)
            if change in ("lock table", "truncate"):  # Branches on other nodes take the lock too.
                self.cluster.wait_caught_up()
        first.execute(begin + work[a])
        run_until_blocked(self.observers[b], second, begin + work[b] + "; COMMIT")
        outcomes = [first.start("COMMIT").end(), second.end()]
        for session in (first, second):
            if session.connection.in_transaction:
                session.execute("ROLLBACK")
        return outcomes + list(first.execute(
            "SELECT (SELECT sign(id) || coalesce(name, '') FROM kind WHERE abs(id) = $1),"
            " (SELECT sign(kind) FROM %s WHERE abs(kind) = $1)" % child, key)[0])


def compare_races(c, nodes, cases):
    with Pair(c, nodes) as cluster, Pair(c, (1, 1), "SET search_path = plain") as plain:
        for case in cases:
            equal(cluster.race(*case), plain.race(*case), "%r on nodes %r" % (case, nodes))
    check_no_orphans(c)


def race_without_locks(c, nodes, cases):
    with Pair(c, nodes, SKIP_LOCKS) as cluster:
        for case in cases:
            *outcomes, parent, child = cluster.race(*case)
            what = "%r on nodes %r: %r" % (case, nodes, outcomes)
            equal("ok" in outcomes and set(outcomes) <= {"ok", "40001", "23503"}, True, what)
            equal(child is None or (parent or "").startswith(child), True, "a parent in " + what)
    check_no_orphans(c)


# The omitted cases are deadlocks in PostgreSQL too, and the victim depends on timing.
ALL_CASES = [case for case in itertools.product(LEVELS, CHILDREN, CHANGES, (True, False))
             if case[1:] != ("deferred", "truncate", True)]
SOME_CASES = [(level, child, change, child_is_first) for child_is_first in (True, False)
              for level, child, change in (("READ COMMITTED", "strict", "delete"),
                                           ("READ COMMITTED", "cascading", "renumber"),
                                           ("READ COMMITTED", "strict", "lock"),
                                           ("REPEATABLE READ", "cascading", "delete"),
                                           ("SERIALIZABLE", "deferred", "delete"))]


def some_races(c):
    holder, other = child_nodes(c)
    compare_races(c, (other, holder), SOME_CASES)
    race_without_locks(c, (holder, other), SOME_CASES)


def all_races(c):
    holder, other = child_nodes(c)
    for nodes in ((holder, other), (other, holder), (other, 6 - holder - other), (other, other)):
        compare_races(c, nodes, ALL_CASES)
        race_without_locks(c, nodes, ALL_CASES)


def lagging_node(c):
    """A node that has not applied a change neither misses a new parent nor uses a deleted one."""
    holder, other = child_nodes(c)
    doomed = new_parent(c)
    c.wait_caught_up()
    with Session(c, other, SKIP_LOCKS, "SET nodedb.commit_timeout = 200") as session:
        with paused(c, other, "applier"):
            with c.connect(holder) as changer:
                changer.execute(SKIP_LOCKS)
                changer.execute("DELETE FROM kind WHERE id = $1", doomed)
            fresh = new_parent(c, holder)
            equal(session.start("INSERT INTO strict VALUES (%d)" % fresh).end(), "57P03")
            session.start("BEGIN; INSERT INTO strict VALUES (%d); COMMIT" % doomed)
            equal(session.end() in ("40001", "40003", "57P03"), True, session.outcome)
    c.execute(other, "INSERT INTO strict VALUES ($1)", fresh)
    fails("23503", c.execute, other, "INSERT INTO strict VALUES ($1)", doomed)
    check_no_orphans(c)


def large_transactions(c):
    """Row keys become a table's key above nodedb.bulk_keys."""
    holder, other = child_nodes(c)
    low = 1000000 + next(keys) * 2000
    rows = "generate_series(%d, %d)" % (low, low + 1199)
    with Session(c, holder, SKIP_LOCKS, "SET nodedb.bulk_keys = 100") as large, \
            Session(c, other, SKIP_LOCKS) as small:
        large.execute("INSERT INTO kind SELECT " + rows)
        large.execute("INSERT INTO cascading SELECT " + rows)
        for key in (low, low + 1199):
            small.execute("DELETE FROM kind WHERE id = $1", key)
        small.execute("BEGIN; INSERT INTO strict VALUES (%d)" % (low + 1000))
        large.execute("DELETE FROM kind WHERE id >= $1", low)
        equal(small.start("COMMIT").end(), "40001")
    check_no_orphans(c)


def rolled_back_deletion(c):
    """A deletion that fails in a subtransaction delays no child."""
    holder, other = child_nodes(c)
    key = new_parent(c)
    c.execute(holder, "INSERT INTO strict VALUES ($1)", key)
    with c.connect(other) as changer:
        changer.execute("BEGIN; SAVEPOINT s")
        fails("23503", changer.execute, "DELETE FROM kind WHERE id = $1", key)
        changer.execute("ROLLBACK TO s")
        c.execute(holder, "INSERT INTO deferred VALUES ($1)", key)
        changer.execute("DELETE FROM strict WHERE kind = $1", key)
        changer.execute("DELETE FROM kind WHERE id = $1", key)
        fails("23503", changer.execute, "COMMIT")


def random_load(c, seconds=15):
    """No snapshot of any node has an orphan, while a third of the cluster locks are lost."""
    deadline = time.monotonic() + seconds
    errors, commits = [], [0, 0]

    def work(node, changes):
        with c.connect(node) as session:
            session.execute("SET nodedb.debug_skip_locks = 30; SET deadlock_timeout = 100")
            while time.monotonic() < deadline and not errors:
                key, child = 500000 + random.randrange(6), random.choice(list(CHILDREN))
                sql = random.choice(
                    ["INSERT INTO kind VALUES ({0}) ON CONFLICT DO NOTHING", CHANGES["delete"],
                     "DELETE FROM {1} WHERE kind = {0}"] if changes else
                    ["INSERT INTO {1} VALUES ({0})", "DELETE FROM {1} WHERE kind = {0}"])
                try:
                    session.execute("BEGIN ISOLATION LEVEL %s; %s; COMMIT"
                                    % (random.choice(LEVELS), sql.format(key, child)))
                    commits[changes] += 1
                    errors.extend(session.execute(ORPHANS))
                except Error as error:
                    if error.sqlstate not in ("23503", "23505", "40001", "40P01"):
                        errors.append(error)
                    if session.in_transaction:
                        session.execute("ROLLBACK")

    threads = [threading.Thread(target=work, args=pair) for pair in itertools.product(c, (0, 1))]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    equal(errors, [])
    equal(min(commits) > 10, True, "commits of children and of changes: %r" % commits)
    check_no_orphans(c)


@test
def races_end_as_in_postgresql(c):
    some_races(c)
    lagging_node(c)
    rolled_back_deletion(c)


@long_test
def all_races_end_as_in_postgresql(c):
    all_races(c)


@long_test
def loads_leave_no_orphan(c):
    large_transactions(c)
    random_load(c)


# ---- VALIDATE CONSTRAINT ----

@test
def deleted_parent_follows_its_children(c):
    make(c, "CREATE TABLE author (id int PRIMARY KEY); CREATE TABLE book (author int);"
         "SELECT nodedb.place_table('author', 3), nodedb.place_table('book', 4);"
         "ALTER TABLE book ADD CONSTRAINT by FOREIGN KEY (author) REFERENCES author NOT VALID",
         "INSERT INTO author SELECT generate_series(1, 20)")
    deletions = ["DELETE FROM author WHERE id = %d" % i for i in range(1, 21)]
    equal(count_entries(c, 2, deletions[:10], "book") >= 10, True, "entries while it is not valid")
    make(c, "ALTER TABLE book VALIDATE CONSTRAINT by")
    equal(count_entries(c, 2, deletions[10:], "book") >= 10, True, "entries afterwards")


@needs(deleted_parent_follows_its_children)
@long_test
def validation_finds_no_orphan_while_its_node_catches_up(c):
    """Node 3 gets the backlog of the parents' group first. Its session never waits for a group."""
    make(c, "ALTER TABLE book DROP CONSTRAINT by,"
         " ADD CONSTRAINT by FOREIGN KEY (author) REFERENCES author NOT VALID")
    for group in (0, 1, 3, 4):
        c.lead(group, 1)
    validate = "ALTER TABLE book VALIDATE CONSTRAINT by; ROLLBACK TO s"
    with c.connect(1) as writer, c.connect(3, consistency="local") as session:
        session.execute("BEGIN; ALTER TABLE book ALTER author SET STATISTICS 10; SAVEPOINT s")
        for key in range(100, 110):
            writer.execute("INSERT INTO author VALUES (%d); INSERT INTO book VALUES (%d)"
                           % (key, key))
            poll("the child", lambda: session.execute("SELECT FROM book"))
            with paused(c, 3, "raft worker"):
                writer.execute("DELETE FROM book")
                writer.execute("DELETE FROM author WHERE id = $1", key)
                for i in range(300):
                    writer.execute("INSERT INTO author VALUES ($1)", key * 1000 + i)
            while session.execute("SELECT FROM book"):
                session.execute(validate)
            session.execute(validate)


# ---- with a replication factor ----

@fixture
def replication_factor(c):
    replicas.set_factor(c, 1)


@test
def remote_children_avoid_group_1(c):
    children_avoid_group_1(c)


@test
def races_with_remote_shards_end_as_in_postgresql(c):
    some_races(c)
    lagging_node(c)
    rolled_back_deletion(c)


@test
def serializable_child_commits_on_a_replica_that_is_behind_its_snapshot(c):
    holder, other = child_nodes(c)
    key = new_parent(c)
    insert = "INSERT INTO strict VALUES (%d)" % key
    c.wait_caught_up()
    with c.connect(other) as earlier, c.connect(other) as session:
        with paused(c, holder, "applier"):
            earlier.execute(insert)
            session.execute("BEGIN ISOLATION LEVEL SERIALIZABLE; %s; COMMIT" % insert)
    equal(c.value(holder, "SELECT count(*) FROM strict WHERE kind = $1", key), "2")


@long_test
def all_races_with_remote_shards_end_as_in_postgresql(c):
    all_races(c)


@long_test
def loads_with_remote_shards_leave_no_orphan(c):
    large_transactions(c)
    random_load(c)


@test
def reference_table_can_be_a_child(c):
    """The search for children is a strong read at every level, as for any other table."""
    holder, other = child_nodes(c)
    make(c, "CREATE TABLE region (id int PRIMARY KEY); INSERT INTO region VALUES (1);"
         "CREATE TABLE city (id int PRIMARY KEY, region int REFERENCES region)",
         "SELECT nodedb.place_table('region', %d), nodedb.create_reference_table('city')"
         % CHILD_GROUP, "INSERT INTO city VALUES (1, NULL)")
    with c.connect(other, consistency="local") as session:
        session.execute("SET nodedb.commit_timeout = 200")
        with paused(c, other, "applier"):
            c.execute(holder, "UPDATE city SET region = 1")
            fails("57P03", session.execute, "DELETE FROM region")
    fails("23503", c.execute, other, "DELETE FROM region")


@long_test
def change_covers_a_group_that_was_added_while_it_ran(c):
    key = new_parent(c)
    with Session(c, 1, SKIP_LOCKS) as changer, Session(c, 2, SKIP_LOCKS) as adder:
        make(c, "CREATE TABLE late (kind int REFERENCES kind DEFERRABLE INITIALLY DEFERRED)")
        changer.execute("BEGIN; DELETE FROM kind WHERE id = %d" % key)
        c.execute(2, "SELECT nodedb.add_data_groups(1)")
        replicas.wait_settled(c)
        c.execute(2, "SELECT nodedb.place_table('late', 5)")
        adder.execute("BEGIN; INSERT INTO late VALUES (%d); SET CONSTRAINTS ALL IMMEDIATE" % key)
        changer.execute("COMMIT")
        equal(adder.start("COMMIT").end(), "40001")
    equal(c.execute(3, "SELECT kind FROM late"), [])
    make(c, "DROP TABLE late")


@long_test
def dump_is_restored(c):
    key = new_parent(c)
    c.execute(1, "INSERT INTO strict VALUES ($1)", key)
    tables = ["kind", *CHILDREN]
    script = subprocess.run([BIN + "/pg_dump", *("-tpublic." + t for t in tables), c.dsn(2)],
                            check=True, stdout=subprocess.PIPE).stdout
    make(c, "DROP TABLE " + ", ".join(tables))
    subprocess.run([BIN + "/psql", "-Xq", "-v", "ON_ERROR_STOP=1", c.dsn(3)], input=script,
                   check=True, stdout=subprocess.DEVNULL)
    equal(is_reference(c, "kind"), True)
    fails("23503", c.execute, 2, "DELETE FROM kind WHERE id = $1", key)
    children_avoid_group_1(c)


main()
