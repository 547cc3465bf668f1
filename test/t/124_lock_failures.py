#!/usr/bin/env python3
"""Locks across nodes while leaders change and nodes fail.

Needs root: each node lives in a network namespace of its own.
"""
from harness import equal, long_test, main, poll, same_everywhere, setup, test
from lock_sessions import SECONDS, Load, Sessions

setup(nodes=3, netns=True, init_options="data_groups => 2")


def make_counter(c, name):
    c.wait_ready()
    c.execute(1, f"CREATE TABLE {name} (id int PRIMARY KEY, n int);"
                 f"INSERT INTO {name} VALUES (1, 0)")
    return f"UPDATE {name} SET n = n + 1 WHERE id = 1 RETURNING n"


def lead_all(c, node):
    for group in (1, 2):
        c.lead(group, node)


@test
def transfer_and_drain_fail_no_transaction(c):
    increment = make_counter(c, "moving")
    with Load(c, (1, 2, 1, 2), f"BEGIN; {increment}; SELECT pg_sleep(0.002); COMMIT") as load:
        for node in (2, 3, 1, 3):
            lead_all(c, node)
            load.advance()
        c.execute(1, "SELECT nodedb.drain_node(3)")
        load.advance()
        c.execute(1, "SELECT nodedb.resume_node(3)")
    equal(c.value(1, "SELECT n FROM moving"), str(sum(load.commits)))


@test
def locks_survive_the_death_of_the_leader(c):
    increment = make_counter(c, "kept")
    make_counter(c, "kept_table")
    lead_all(c, 3)
    with Sessions(c) as s:
        holder = s.on(1, f"BEGIN; {increment}; LOCK kept_table")
        waiter, reader = s.on(2), s.on(2)
        waiter.wait_for(holder, increment)
        reader.wait_for(holder, "SELECT n FROM kept_table")
        c.kill(3)
        holder.run("UPDATE kept_table SET n = 5")
        poll("the wait at the new leader", lambda: waiter.is_waiting_for(holder), SECONDS)
        holder.run("COMMIT")
        equal((waiter.result(), reader.result()), ([("2",)], [("5",)]))


@test
def locks_of_a_killed_node_are_freed(c):
    increment = make_counter(c, "freed")
    make_counter(c, "freed_table")
    with Sessions(c) as s:
        holder = s.on(3, f"BEGIN; {increment}; LOCK freed_table")
        waiter, reader = s.on(1), s.on(2)
        waiter.wait_for(holder, increment)
        reader.wait_for(holder, "SELECT n FROM freed_table")
        c.kill(3)
        equal((waiter.result(), reader.result()), ([("1",)], [("0",)]))


@test
def an_applier_that_exits_leaves_no_table_lock(c):
    make_counter(c, "outlived")
    applier = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'nodedb applier'"
    with c.connect(1) as holder:
        holder.execute("BEGIN; LOCK outlived")
        c.execute(2, f"SELECT pg_terminate_backend(({applier}), 60000)", consistency="local")
        poll("a new applier", lambda: c.value(2, applier, consistency="local"))
        holder.execute("COMMIT")
    poll("the lock's release", lambda: c.value(
        2, "SELECT count(*) FROM pg_locks WHERE relation = 'outlived'::regclass") == "0", 30)
    equal(c.value(2, "SET lock_timeout = '30s'; SELECT n FROM outlived"), "0")


@long_test
def a_vanished_holder_loses_its_lock_and_commits_nothing(c):
    for leader in (1, 3):
        increment = make_counter(c, f"vanishing{leader}")
        lead_all(c, leader)
        with Sessions(c) as s:
            holder, waiter = s.on(3, f"BEGIN; {increment}; {increment}"), s.on(2)
            waiter.wait_for(holder, increment)
            c.isolate(3)
            try:
                equal(waiter.result(), [("1",)])
                waiter.run(f"BEGIN; LOCK vanishing{leader}; COMMIT")
            finally:
                c.heal()
            holder.connection.send("COMMIT")
            equal(holder.outcome(), "40001")
        c.wait_ready()
        same_everywhere(c, f"vanishing{leader}")
        equal(c.value(3, f"SELECT n FROM vanishing{leader}"), "1")


@long_test
def a_restarted_node_honours_a_table_lock(c):
    increment = make_counter(c, "restarted")
    lead_all(c, 1)
    with Sessions(c) as s:
        holder = s.on(1, "BEGIN; LOCK restarted IN EXCLUSIVE MODE")
        c.restart(3)
        c.wait_ready()
        poll("node 3 to lock the table", lambda: c.value(3, """
            SELECT count(*) FROM pg_locks WHERE relation = 'restarted'::regclass
            AND mode = 'ExclusiveLock' AND granted""") == "1", SECONDS)
        waiter = s.on(3)
        waiter.wait_for(holder, increment)
        holder.run(f"{increment}; COMMIT")
        equal(waiter.result(), [("2",)])


main()
