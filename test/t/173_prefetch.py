#!/usr/bin/env python3
"""With slow reads and a backlog, a prefetcher requests the applier's pages before they are needed.

Node 2 runs with slow_reads.c, and its shared buffers are much smaller than the table.
"""
import contextlib
import itertools
import os
import signal

from harness import equal, fixture, long_test, main, poll, same_everywhere, setup, test
from cluster import run
from scenario import SECONDS, at_event, local, metric, release, stop_applier, stopped

# The tests compare the requests with the reads of a single applier.
setup(nodes=2, conf=["shared_buffers = 2MB", "autovacuum = off", "nodedb.appliers = 1"])

NODE = 2
ROWS = 6000
BACKLOG = 80
PREFETCHER = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'nodedb prefetcher'"
numbers = itertools.count(1)


def log_path(c):
    return os.path.join(c.servers[NODE].dir, "slow_reads.log")


def make_reads_slow(c):
    library = os.path.join(c.servers[NODE].dir, "slow_reads.so")
    if os.path.exists(library):
        return
    run("gcc", "-shared", "-fPIC", "-D_GNU_SOURCE", "-o", library,
        os.path.join(os.path.dirname(os.path.realpath(__file__)), "slow_reads.c"), "-ldl")
    open(log_path(c), "w").close()
    os.chmod(log_path(c), 0o666)
    c.stop(NODE)
    preload = os.environ.get("LD_PRELOAD", "")
    os.environ.update(SLOW_READS_LOG=log_path(c), LD_PRELOAD=preload + " " + library)
    try:
        c.start(NODE)
    finally:
        os.environ["LD_PRELOAD"] = preload
    c.wait_ready()


def create_table(c, database=None):
    """The heap and both indexes have several hundred pages. The key follows a dropped column."""
    with c.connect(1, timeout=SECONDS, database=database) as session:
        session.execute("""
            CREATE TABLE IF NOT EXISTS item (gone int, kind numeric, id int, name text, n int,
                PRIMARY KEY (id, kind) WITH (fillfactor = 10),
                UNIQUE (name) WITH (fillfactor = 10)) WITH (fillfactor = 10);
            ALTER TABLE item DROP COLUMN IF EXISTS gone;
            CREATE TABLE IF NOT EXISTS note (id int)""")
        if session.value("SELECT count(*) FROM item") == "0":
            session.execute("INSERT INTO item SELECT 1.5, i, md5(i::text) || repeat('x', 50), 0 "
                            "FROM generate_series(1, %d) i" % ROWS)
    c.wait_caught_up()
    with c.connect(NODE, timeout=SECONDS, database=database) as session:
        session.execute("REINDEX TABLE item")


@contextlib.contextmanager
def backlog(c, database=None):
    """A session on node 1, whose commits node 2 begins to apply only at the end of the block."""
    c.wait_caught_up()
    events = local(c, NODE, "SHOW nodedb.stop_at")
    stop_applier(c, NODE, events + ",apply-read" if events else "apply-read")
    try:
        c.execute(1, "INSERT INTO note VALUES (0)")
        stopped(c, NODE, "apply-read")
        with c.connect(1, timeout=SECONDS, database=database) as session:
            yield session
    finally:
        stop_applier(c, NODE, events)
        release(c, NODE, "apply-read")


def change_rows(session, statement):
    """Run a transaction for each of many rows that are far apart and have not been used before."""
    for number in itertools.islice(numbers, BACKLOG):
        session.execute(statement.format(id=number * 1237 % ROWS + 1, number=number))


def unrequested_reads(c, statement, relation):
    """How many pages of the relation the applier reads that the prefetcher has not requested."""
    path = local(c, NODE, "SELECT pg_relation_filepath($1)", relation)
    inode = str(os.stat(os.path.join(c.servers[NODE].data, path)).st_ino)
    with backlog(c) as session:
        os.truncate(log_path(c), 0)
        change_rows(session, statement)
    c.wait_caught_up()
    requested, missed = set(), 0
    with open(log_path(c)) as log:
        for event, file, block in map(str.split, log):
            if file == inode and event == "request":
                requested.add(block)
            elif file == inode:
                missed += block not in requested
    return missed, len(requested)


def expect_prefetching(c, statement, relation):
    """The first backlog may be applied before the worker has started, so this tries several."""
    def is_prefetched():
        missed, requested = unrequested_reads(c, statement, relation)
        return missed < requested / 4 and requested > BACKLOG / 4
    poll("prefetched pages of %s for %s" % (relation, statement), is_prefetched, 60, 0)


def start_prefetcher(c, database=None):
    def find_prefetcher():
        with backlog(c, database) as session:
            change_rows(session, "UPDATE item SET n = n + 1 WHERE id = {id}")
        c.wait_caught_up()
        return local(c, NODE, PREFETCHER + " AND datname = coalesce($1, current_database())",
                     database)
    return int(poll("a prefetcher", find_prefetcher, 60, 0))


@fixture
def small_table(c):
    c.execute(1, "CREATE TABLE note (id int)")
    c.execute(1, "INSERT INTO note VALUES (0)")


@test
def a_backlog_without_reads_starts_no_prefetcher(c):
    with backlog(c) as session:
        change_rows(session, "INSERT INTO note VALUES ({number})")
    c.wait_caught_up()
    equal(local(c, NODE, PREFETCHER), None)
    equal(metric(c, NODE, "nodedb_prefetched_pages_total"), 0)


@test
def heap_pages_and_index_leaves_are_requested_ahead(c):
    create_table(c)
    make_reads_slow(c)
    expect_prefetching(c, "UPDATE item SET n = n + 1 WHERE id = {id}", "item")
    expect_prefetching(c, "INSERT INTO item VALUES ({number}, {id}, md5('x{number}'), 0)",
                       "item_name_key")
    assert metric(c, NODE, "nodedb_prefetched_pages_total") > BACKLOG / 2
    same_everywhere(c, "item")


@long_test
def row_locks_deletions_and_changed_keys_are_prefetched(c):
    create_table(c)
    make_reads_slow(c)
    expect_prefetching(c, "INSERT INTO note SELECT id FROM item WHERE id = {id} FOR SHARE", "item")
    expect_prefetching(c, "UPDATE item SET name = md5('y{number}' || kind) WHERE id = {id}",
                       "item_name_key")
    expect_prefetching(c, "DELETE FROM item WHERE id = {id}", "item")
    same_everywhere(c, "item")


@long_test
def index_expressions_are_not_evaluated_and_schema_changes_pass(c):
    create_table(c)
    make_reads_slow(c)
    c.execute(1, """
        CREATE FUNCTION noisy(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$
        BEGIN
            RAISE LOG 'evaluated by %', (SELECT backend_type FROM pg_stat_get_activity(
                pg_backend_pid()));
            RETURN n;
        END $$;
        CREATE TABLE odd (id text PRIMARY KEY, n int);
        CREATE INDEX ON odd (noisy(n)) WHERE noisy(n) > 0;
        CREATE INDEX ON odd USING hash (n);
        INSERT INTO odd VALUES ('0', 0)""")
    start_prefetcher(c)
    with backlog(c) as session:
        change_rows(session, "UPDATE item SET n = n + 1 WHERE id = {id};"
                    "INSERT INTO odd VALUES ({number}, {id})")
    with c.connect(1, timeout=SECONDS) as session:
        session.execute("ALTER TABLE odd ALTER id TYPE numeric USING id::numeric")
        change_rows(session, "INSERT INTO odd VALUES ({number}, {id})")
    same_everywhere(c, "item", "odd")
    assert "evaluated by nodedb" in c.log(NODE)
    assert "evaluated by nodedb prefetcher" not in c.log(NODE)


@long_test
def the_applier_does_not_depend_on_the_prefetcher(c):
    create_table(c)
    make_reads_slow(c)
    stop_applier(c, NODE, "prefetch-round")
    poll("a stopped prefetcher",
         lambda: start_prefetcher(c) in at_event(c, NODE, "prefetch-round"), 60, 0)
    pid = start_prefetcher(c)
    equal(local(c, NODE, "SELECT string_agg(DISTINCT mode, ',') FROM pg_locks "
                "WHERE pid = $1 AND locktype <> 'virtualxid'", pid) or "AccessShareLock",
          "AccessShareLock")
    stop_applier(c, NODE, "")
    os.kill(pid, signal.SIGINT)     # an error in the middle of a round
    poll("the end of the round", lambda: release(c, NODE, "prefetch-round") == 0)
    expect_prefetching(c, "UPDATE item SET n = n + 1 WHERE id = {id}", "item")
    pid = start_prefetcher(c)
    os.kill(pid, signal.SIGTERM)
    poll("a new prefetcher", lambda: start_prefetcher(c) != pid, 60, 0)
    poll("the exit of the idle prefetcher", lambda: local(c, NODE, PREFETCHER) is None, SECONDS)
    same_everywhere(c, "item")


@long_test
def parallel_appliers_start_a_prefetcher_too(c):
    def has_prefetched():
        with backlog(c) as session:
            change_rows(session, "UPDATE item SET n = n + 1 WHERE id = {id}")
        c.wait_caught_up()
        return metric(c, NODE, "nodedb_prefetched_pages_total") > before
    create_table(c)
    make_reads_slow(c)
    poll("no prefetcher", lambda: local(c, NODE, PREFETCHER) is None, SECONDS)
    before = metric(c, NODE, "nodedb_prefetched_pages_total")
    c.execute(NODE, "ALTER SYSTEM SET nodedb.appliers = 4")
    poll("prefetched pages", has_prefetched, 60, 0)
    assert metric(c, NODE, "nodedb_parallel_applied_total") > 0
    c.execute(NODE, "ALTER SYSTEM RESET nodedb.appliers")
    same_everywhere(c, "item")


@long_test
def a_database_with_a_prefetcher_can_be_dropped(c):
    create_table(c)
    make_reads_slow(c)
    with c.connect(1, timeout=SECONDS) as session:
        session.execute("CREATE DATABASE shop TEMPLATE template0")
        create_table(c, "shop")
        start_prefetcher(c, "shop")
        session.execute("DROP DATABASE shop")
    c.wait_caught_up()
    equal(local(c, NODE, "SELECT count(*) FROM pg_database WHERE datname = 'shop'"), "0")


main()
