#!/usr/bin/env python3
"""With several data groups and a replication factor, the nodes copy a template before CREATE
DATABASE commits, and get the same rows despite a move, a node copy or a stalled node."""
import contextlib

from harness import equal, fixture, long_program, main, poll, setup, test
import replicas
from scenario import SECONDS, Session, local, rebuild_from_copy, release, stop_applier, stopped

GROUP = 2

long_program()
setup(nodes=3, factor=2, init_options="data_groups => 3", conf=["nodedb.schema_wait = 60000"])


@fixture
def template(c):
    c.execute(1, "CREATE DATABASE pattern")
    for database in ("pattern", "postgres"):
        for sql in ("CREATE TABLE t (id int PRIMARY KEY)",
                    "SELECT nodedb.place_table('t', %d)" % GROUP,
                    "INSERT INTO t SELECT generate_series(1, 100)"):
            c.execute(1, sql, database=database)


def late_copies(c, node):
    return c.log(node).count("copying the template of new database")


@contextlib.contextmanager
def copying(c, name, source="pattern"):
    """Within the block, node 1 has not finished its copy. The others can finish theirs."""
    stop_applier(c, 1, "database-copied")
    with Session(c, 1) as session:
        session.start("CREATE DATABASE %s TEMPLATE %s" % (name, source))
        stopped(c, 1, "database-copied")
        stop_applier(c, 1, "")
        for i in c:
            poll("the copy on node %d" % i, lambda: c.execute(
                i, "SELECT 1 FROM pg_database WHERE datname ~ '^nodedb_new_'"), SECONDS)
        try:
            yield session
        finally:
            release(c, 1, "database-copied")
        equal(session.end(), "ok")


def check_rows(c, name):
    for i in c:
        c.execute(i, "UPDATE t SET id = -id", database=name)
        equal(c.value(i, "SELECT count(*) FROM t", database=name), "100")


@test
def all_groups_commit_during_the_copy(c):
    before = [late_copies(c, i) for i in c]
    with copying(c, "plain"):
        check_rows(c, "postgres")
        c.execute(2, "CREATE TABLE meanwhile ()")
    check_rows(c, "plain")
    equal([late_copies(c, i) for i in c], before)


@test
def replica_moves_after_the_copy(c):
    leaving, target = replicas.holders(c, GROUP)[0], replicas.node_without(c, GROUP)
    before = [late_copies(c, i) for i in c]
    with Session(c, 2) as mover:
        with copying(c, "moved"):
            mover.start("SELECT nodedb.move_replica(%d, nodedb.node_id('node%d'),"
                        " nodedb.node_id('node%d'))" % (GROUP, leaving, target))
            poll("the mover to wait for the template", lambda: c.execute(
                target, "SELECT 1 FROM pg_locks WHERE locktype = 'object' AND NOT granted"),
                SECONDS, 0.02)
            check_rows(c, "postgres")
        equal(mover.end(), "ok")
    replicas.wait_settled(c)
    equal(target in replicas.holders(c, GROUP), True)
    check_rows(c, "moved")
    equal([late_copies(c, i) for i in c], before)


@test
def the_mover_skips_no_database_when_others_come_and_go(c):
    def has_reached_kept():
        database = local(c, leaving, "SELECT min(datname) FROM nodedb.stop_events"
                         " JOIN pg_stat_activity USING (pid)")
        if database not in (None, "kept"):
            release(c, leaving, "move-emptied")
        return database == "kept"

    leaving, target = replicas.holders(c, GROUP)[0], replicas.node_without(c, GROUP)
    c.execute(1, "CREATE DATABASE earlier")
    c.execute(1, "CREATE DATABASE kept TEMPLATE pattern")
    for sql in ("CREATE TABLE u AS TABLE t", "SELECT nodedb.place_table('u', %d)" % GROUP):
        c.execute(1, sql, database="kept")
    stop_applier(c, leaving, "move-emptied")
    with Session(c, target) as mover:
        mover.start("SELECT nodedb.move_replica(%d, nodedb.node_id('node%d'),"
                    " nodedb.node_id('node%d'))" % (GROUP, leaving, target))
        poll("the mover to empty the first table", has_reached_kept, SECONDS)
        stop_applier(c, leaving, "")
        c.execute(1, "DROP DATABASE earlier")
        c.execute(1, "CREATE DATABASE later")
        release(c, leaving, "move-emptied")
        equal(mover.end(), "ok")
    replicas.wait_settled(c)
    replicas.check_stored(c, "kept")


@test
def a_new_group_does_not_wait_for_the_copy(c):
    """A node without a replica of it must visit all databases before it applies more."""
    with copying(c, "grown"):
        c.execute(2, "SELECT nodedb.add_data_groups(2)")
        c.execute(2, "CREATE TABLE after_growth ()")
        for i in c:
            poll("the table on node %d" % i,
                 lambda: local(c, i, "SELECT to_regclass('after_growth')"), SECONDS)
    check_rows(c, "grown")


@test
def node_copy_is_taken_while_hidden_copies_exist(c):
    # A node restarts on a copy only if its groups keep their majorities.
    for group in {group for group, _ in replicas.states(c)} - {1}:
        replicas.place(c, group, [1, 2])
    # The receiver inspects its own databases first, so it would wait for a replicated template.
    with copying(c, "rebuilt", "template0"):
        rebuild_from_copy(c, 3)
    replicas.wait_settled(c)
    c.execute(3, "CREATE TABLE t AS SELECT generate_series(1, 100) AS id", database="rebuilt")
    check_rows(c, "rebuilt")


main()
