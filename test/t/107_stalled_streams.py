#!/usr/bin/env python3
"""A subscriber leaves a node that is running but gets no more changes.

The settings keep the servers quiet, so that no message or WAL record wakes an idle walsender.
"""
from contextlib import contextmanager

from consumer import several_hosts
from harness import Error, equal, long_test, main, poll, setup, test
from pq import Connection
from scenario import SECONDS, local
import untidy
from workers import paused

setup(nodes=3, conf=["wal_level = logical", "nodedb.stream_positions = log",
                     "autovacuum = off", "bgwriter_delay = 10s",
                     "wal_sender_timeout = 0", "wal_receiver_timeout = 0",
                     "wal_receiver_status_interval = 0", "wal_retrieve_retry_interval = 200ms"])


def accepts_consumer(c, node, options=""):
    try:
        Connection(c.dsn(node) + " replication=database" + options).close()
    except Error as error:
        if "does not accept new clients" not in str(error):
            raise
        return False
    return True


@contextmanager
def subscription(c, name):
    """Subscribe with node 1 as the first host. Yield a function that awaits the rows."""
    def await_rows(expected):
        poll("the rows", lambda: subscriber.value(
            f"SELECT array_agg(id ORDER BY id) FROM {name}") == expected, SECONDS)

    c.execute(1, f"CREATE TABLE {name} AS SELECT 1 AS id")
    c.execute(1, f"CREATE PUBLICATION {name} FOR TABLE {name}")
    with Connection(c.servers[3].dsn(untidy.DATABASE), 60) as subscriber:
        subscriber.execute(f"CREATE TABLE {name} (id int)")
        subscriber.execute(f"CREATE SUBSCRIPTION {name} CONNECTION '{several_hosts(c, 1, 2)}'"
                           f" PUBLICATION {name}")
        poll("the first copy", lambda: subscriber.value(
            "SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel") == "t", SECONDS)
        c.execute(1, f"INSERT INTO {name} VALUES (2)")
        await_rows("{1,2}")
        equal(local(c, 1, "SELECT active FROM pg_replication_slots WHERE slot_name = $1", name),
              "t")
        yield await_rows
        subscriber.execute(f"DROP SUBSCRIPTION {name}")


@long_test
def a_subscriber_leaves_a_node_that_applies_nothing(c):
    with subscription(c, "stalled") as await_rows, paused(c, 1, "applier"):
        c.execute(2, "INSERT INTO stalled VALUES (3)")
        await_rows("{1,2,3}")
    c.wait_ready()
    poll("node 1 to accept consumers", lambda: accepts_consumer(c, 1))


@test
def a_subscriber_leaves_a_removed_node(c):
    with subscription(c, "removed") as await_rows:
        c.execute(2, "SELECT nodedb.remove_node(1)")
        c.execute(2, "INSERT INTO removed VALUES (3)")
        await_rows("{1,2,3}")
    equal(accepts_consumer(c, 1), False)
    for setting in "read_consistency=local", "stream_positions=node":
        equal(accepts_consumer(c, 1, " options=-cnodedb." + setting), True, setting)
    c.stop(1)


main()
