#!/usr/bin/env python3
"""A node throttles its commits while no other voter keeps up, and a node that is far behind takes
no clients and leads no group. The pace itself is tested in test/unit/test_flow.c."""
import contextlib
import threading

from backlog import create_local_indexes
from harness import PACE, Cluster, equal, fails, long_test, main, poll, same_everywhere, setup, test
import pq
import replicas
from scenario import SECONDS, local, make, metric, release, stop_applier, stopped

CONF = ["nodedb.apply_batch = 2", "test.row_seconds = 0"]

setup(nodes=3, conf=CONF)


def create_table(c):
    """The index expression makes each row take test.row_seconds."""
    if local(c, 1, "SELECT to_regclass('slow')") is None:
        make(c, "CREATE FUNCTION delayed(id uuid) RETURNS uuid IMMUTABLE LANGUAGE plpgsql AS $$ "
             "BEGIN PERFORM pg_sleep(current_setting('test.row_seconds')::float); "
             "RETURN id; END $$",
             "CREATE TABLE slow (id uuid PRIMARY KEY DEFAULT gen_random_uuid())",
             "CREATE ROLE app LOGIN")
        create_local_indexes(c, "slow", "(delayed(id))")


def set_row_seconds(c, node, seconds):
    c.servers[node].configure("test.row_seconds = %g" % seconds)
    local(c, node, "SELECT pg_reload_conf()")
    poll("the setting", lambda: local(c, node, "SHOW test.row_seconds") == "%g" % seconds, SECONDS)


@contextlib.contextmanager
def load_with_slow_nodes(c, *nodes):
    """Clients insert on node 1, and none of them may get an error. Yields a list of commits."""
    done, commits, errors = threading.Event(), [], []

    def insert():
        try:
            with c.connect(1, timeout=SECONDS) as session:
                while not done.wait(4 * PACE):
                    commits.append(session.execute("INSERT INTO slow DEFAULT VALUES"))
        except pq.Error as error:
            errors.append(error)

    create_table(c)
    c.execute(1, "TRUNCATE slow")
    c.wait_caught_up()
    for node in nodes:
        set_row_seconds(c, node, 0.2)
    threads = [threading.Thread(target=insert) for _ in range(3)]
    for thread in threads:
        thread.start()
    try:
        yield commits
    finally:
        done.set()
        for node in nodes:
            set_row_seconds(c, node, 0)
        for thread in threads:
            thread.join()
    equal(errors, [])
    same_everywhere(c, "slow")
    equal(int(c.value(2, "SELECT count(*) FROM slow")), len(commits))


def await_throttling(c, *by):
    poll("node 1 to be throttled by one of %r" % (by,),
         lambda: metric(c, 1, "nodedb_throttled_by_node") in by, SECONDS)


def await_undelayed_commits(c, commits):
    def commits_are_undelayed():
        delayed, wanted = metric(c, 1, "nodedb_throttled_commits_total"), len(commits) + 20
        poll("commits", lambda: len(commits) >= wanted, SECONDS)
        return metric(c, 1, "nodedb_throttled_commits_total") == delayed
    await_throttling(c, 0)
    poll("commits without a delay", commits_are_undelayed, SECONDS)


@test
def commits_are_throttled_until_one_other_voter_keeps_up(c):
    with load_with_slow_nodes(c, 2, 3) as commits:
        await_throttling(c, 2, 3)
        poll("the status", lambda: "running, but commits are throttled by node "
             in local(c, 1, "SELECT nodedb.status()"), SECONDS)
        poll("the counters", lambda: metric(c, 1, "nodedb_throttled_milliseconds_total") > 0
             and metric(c, 3, "nodedb_catch_up_milliseconds") > 500, SECONDS)
        # A throttled session is active, but has already committed and released its locks.
        poll("a throttled session", lambda: local(
            c, 1, "SELECT 1 FROM pg_stat_activity a WHERE query LIKE 'INSERT%' "
            "AND state = 'active' AND wait_event_type = 'Extension' AND NOT EXISTS "
            "(SELECT FROM pg_locks l WHERE l.pid = a.pid)"), SECONDS)
        set_row_seconds(c, 2, 0)
        await_undelayed_commits(c, commits)


@long_test
def stuck_appliers_end_the_throttling(c):
    with load_with_slow_nodes(c, 2, 3) as commits:
        await_throttling(c, 2, 3)
        try:
            for node in (2, 3):
                stop_applier(c, node, "apply-commit")
                stopped(c, node, "apply-commit")
            await_undelayed_commits(c, commits)
        finally:
            for node in (2, 3):
                stop_applier(c, node, "")
                release(c, node, "apply-commit")


@long_test
def a_node_that_is_far_behind_takes_no_clients_and_stops_leading(c):
    def reason():
        return local(c, 3, "SELECT reason FROM nodedb.ready()")

    c.lead(1, 3)
    with load_with_slow_nodes(c, 3):
        poll("node 3 to be behind", lambda: reason() == "behind", SECONDS)
        equal("FAR BEHIND" in local(c, 3, "SELECT nodedb.status()"), True)
        error = fails("08006", pq.Connection, c.dsn(3) + " user=app", SECONDS)
        equal("is far behind" in str(error), True, str(error))
        poll("another leader", lambda: c.leader(1, of=1) in (1, 2), SECONDS)
    poll("node 3 to be ready", lambda: reason() is None, SECONDS)


@long_test
def with_a_factor_only_a_real_backlog_throttles_commits(_):
    """Node 1 alone has both busy groups, so the sum of its indexes exceeds that of the others."""
    with Cluster(3, init_options="data_groups => 3, replication_factor => 2", conf=CONF) as c:
        replicas.wait_settled(c)
        for group in (2, 3):
            replicas.place(c, group, [1, group])
            make(c, "CREATE TABLE in%d (id int)" % group,
                 "SELECT nodedb.place_table('in%d', %d)" % (group, group))
            c.execute(1, "DO $$ BEGIN FOR i IN 1..500 LOOP INSERT INTO in%d VALUES (i); COMMIT;"
                         " END LOOP; END $$" % group)
        with load_with_slow_nodes(c) as commits:
            poll("commits", lambda: len(commits) >= 600, SECONDS)
            equal(metric(c, 1, "nodedb_throttled_commits_total"), 0)
        with load_with_slow_nodes(c, 2, 3) as commits:
            await_throttling(c, 2, 3)
            set_row_seconds(c, 2, 0)
            await_undelayed_commits(c, commits)


main()
