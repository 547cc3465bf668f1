#!/usr/bin/env python3
"""Searches for a foreign key's children on several nodes share a cluster snapshot.

The results must be those of PostgreSQL, where each search has a snapshot of its own.
"""
from harness import equal, fails, fixture, main, poll, setup, test
import replicas
from scenario import SECONDS, Session, release, stopped, wait_until_blocked

setup(nodes=4, factor=3, init_options="data_groups => 3",
      conf=["nodedb.commit_timeout = 60000", "autovacuum = off"])

HERE = 4
PARENTS = 40


@fixture
def groups(c):
    replicas.place(c, 2, (1, 2, 3))
    replicas.place(c, 3, (2, 3, 4))


def create(c, name, action):
    """Make the tables NAME and NAME_parent. Child i has parent i, for i from 1 to PARENTS."""
    with c.connect(HERE) as s:
        s.execute(f"CREATE TABLE {name}_parent (id int PRIMARY KEY);"
                  f"CREATE TABLE {name} (id int PRIMARY KEY, parent int)")
        for table in (name, name + "_parent"):
            s.execute(f"SELECT nodedb.create_distributed_table('{table}', 'id', 4)")
        s.execute(f"ALTER TABLE {name} ADD FOREIGN KEY (parent) REFERENCES {name}_parent {action};"
                  f"INSERT INTO {name}_parent SELECT generate_series(0, {PARENTS});"
                  f"INSERT INTO {name} SELECT id, id FROM {name}_parent WHERE id > 0")


def release_snapshots(c, session):
    """Let the statement continue from each of its cluster snapshots. Returns their number."""
    releases = []

    def has_ended():
        releases.append(release(c, HERE, "snapshot-taken"))
        return not session.busy()

    poll("the statement to end", has_ended, SECONDS, 0.02)
    equal(session.end(), "ok")
    return sum(releases)


def change_behind_snapshot(c, sql, change, earlier_snapshots=0):
    """Commit `change` just after the first search of `sql` has taken its snapshot."""
    with Session(c, HERE, "SET nodedb.stop_at = 'snapshot-taken'") as session:
        session.start(sql)
        for _ in range(earlier_snapshots):
            stopped(c, HERE, "snapshot-taken", session.pid)
            release(c, HERE, "snapshot-taken")
        stopped(c, HERE, "snapshot-taken", session.pid)
        c.execute(1, change)
        release_snapshots(c, session)


def first_deleted(c, parents):
    return c.value(HERE, f"SELECT id FROM {parents} WHERE id > 0 LIMIT 1 FOR UPDATE")


@test
def many_parents_need_few_snapshots(c):
    for name, action, left in (("removed", "ON DELETE CASCADE", "0"),
                               ("nulled", "ON DELETE SET NULL", str(PARENTS)),
                               ("checked", "DEFERRABLE INITIALLY DEFERRED", "0")):
        create(c, name, action)
        sql = f"DELETE FROM {name}_parent" + ("; DELETE FROM checked" if name == "checked" else "")
        with Session(c, HERE, "SET nodedb.stop_at = 'snapshot-taken'") as session:
            session.start(sql)
            count = release_snapshots(c, session)
        equal(0 < count < PARENTS / 4, True, f"{count} snapshots for {action}")
        equal(c.execute(1, f"SELECT count(*), count(parent) FROM {name}"), [(left, "0")])


@test
def a_cascade_spares_children_that_have_a_new_parent(c):
    create(c, "adopted", "ON DELETE CASCADE")
    change_behind_snapshot(c, "DELETE FROM adopted_parent WHERE id > 0",
                           "UPDATE adopted SET parent = 0", earlier_snapshots=1)
    equal(c.value(1, "SELECT count(*) FROM adopted"), str(PARENTS))


@test
def a_check_ignores_children_that_have_a_new_parent(c):
    create(c, "moved", "")
    c.execute(HERE, "DELETE FROM moved WHERE parent = " + first_deleted(c, "moved_parent"))
    change_behind_snapshot(c, "DELETE FROM moved_parent WHERE id > 0",
                           "UPDATE moved SET parent = 0", earlier_snapshots=1)
    equal(c.execute(1, "SELECT id FROM moved_parent"), [("0",)])


@test
def a_search_sees_a_table_that_was_rewritten_after_the_first_snapshot(c):
    """The rewritten rows are invisible to older snapshots. The search does not wait for a lock."""
    create(c, "early", "ON DELETE CASCADE")
    create(c, "late", "")
    c.execute(HERE, "ALTER TABLE late ADD FOREIGN KEY (parent) REFERENCES early_parent"
              " ON DELETE CASCADE, ADD v int")
    change_behind_snapshot(c, "DELETE FROM early_parent WHERE id = 1",
                           "ALTER TABLE late ALTER v TYPE bigint")
    equal(c.value(1, "SELECT count(*) FROM late WHERE parent = 1"), "0")


@test
def a_search_after_a_lock_wait_ignores_former_children(c):
    """They have moved to other shards, which would fail a search that tried to lock them."""
    create(c, "gone", "ON DELETE CASCADE")
    first = first_deleted(c, "gone_parent")
    with Session(c, 2) as holder, Session(c, HERE, "SET nodedb.statement_retries = 0") as waiter:
        holder.execute(f"BEGIN; DELETE FROM gone WHERE parent = {first};"
                       "UPDATE gone SET parent = 0, id = -id")
        waiter.start("DELETE FROM gone_parent WHERE id > 0")
        wait_until_blocked(c, waiter, holder)
        holder.execute("COMMIT")
        equal(waiter.end(), "ok")
    equal(c.value(1, "SELECT count(*) FROM gone"), str(PARENTS - 1))


@test
def a_check_finds_the_child_of_any_parent(c):
    create(c, "kept", "")
    with c.connect(HERE) as s:
        for key in (1, 2, 3, PARENTS):
            sql = f"DELETE FROM kept WHERE id <> {key}; DELETE FROM kept_parent"
            fails("23503", lambda: s.execute(sql))
    equal(c.value(1, "SELECT count(*) FROM kept_parent"), str(PARENTS + 1))


@test
def a_cascade_finds_a_child_that_is_newer_than_its_first_snapshot(c):
    with c.connect(HERE) as s:
        s.execute("CREATE TABLE tree (id int PRIMARY KEY, parent int)")
        s.execute("SELECT nodedb.create_distributed_table('tree', 'id', 4)")
        s.execute("ALTER TABLE tree ADD FOREIGN KEY (parent) REFERENCES tree ON DELETE CASCADE;"
                  "INSERT INTO tree VALUES (1, NULL), (2, 1)")
    change_behind_snapshot(c, "DELETE FROM tree WHERE id = 1",
                           "INSERT INTO tree SELECT generate_series(3, 20), 2")
    equal(c.value(1, "SELECT count(*) FROM tree"), "0")


main()
