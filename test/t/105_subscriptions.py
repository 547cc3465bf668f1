#!/usr/bin/env python3
"""Logical replication into and out of a cluster delivers each row exactly once, despite failures.
"""
import contextlib
import os
import signal
import threading

from harness import PACE, Cluster, equal, long_test, main, poll, setup, test
from postgres import MAJOR
from scenario import Session, at_event

# The second one subscribes to what the first one publishes. Its WAL is flushed late, so that a
# crash loses much of it.
setup(nodes=1, conf=["wal_level = logical", "logical_decoding_work_mem = 64kB"])
LATE = ["wal_writer_delay = 10s", "wal_retrieve_retry_interval = 500ms"]


class Writer:
    """Numbers from 1 on into a table, each in a transaction of its own."""

    def __init__(self, c, table):
        self.connection, self.table = c.connect(1, 60), table
        self.done, self.error, self.ended = 0, None, threading.Event()
        self.thread = threading.Thread(target=self._run)
        self.thread.start()

    def _run(self):
        try:
            while not self.ended.wait(PACE):
                self.connection.execute("INSERT INTO %s VALUES (%d)" % (self.table, self.done + 1))
                self.done += 1
        except Exception as error:      # pylint: disable=broad-except
            self.error = error

    def more(self, n=100):
        wanted = self.done + n
        poll("more rows", lambda: self.error or self.done >= wanted)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.ended.set()
        self.thread.join()
        self.connection.close()


def publish(c, table):
    """Tables without a key: nothing but our own care keeps a row from coming twice."""
    c.execute(1, "CREATE TABLE %s (n int)" % table)
    c.execute(1, "CREATE PUBLICATION %s FOR TABLE %s" % (table, table))


def subscribe(c, other, table, options=""):
    """The subscription is node-local. 108_subscription_failover.py tests those of the cluster."""
    with Session(other, 1, "SET nodedb.replicate_ddl = off") as session:
        session.execute("CREATE SUBSCRIPTION %s CONNECTION '%s' PUBLICATION %s %s"
                        % (table, c.dsn(1), table, options))


def is_copied(other, table):
    poll("the copy", lambda: other.value(
        1, "SELECT srsubstate FROM pg_subscription_rel WHERE srrelid = $1::regclass", table) == "r")


def each_once(other, table, last):
    poll("the last row", lambda: other.value(1, "SELECT max(n) FROM " + table) == str(last))
    equal(tuple(other.execute(1, "SELECT count(*), count(DISTINCT n) FROM " + table)[0]),
          (str(last), str(last)), "rows, and different ones")
    other.execute(1, "DROP SUBSCRIPTION " + table)


@contextlib.contextmanager
def workers_end_behind_the_verdict(other):
    """Their transactions are in the log by then: the applier finishes them."""
    other.execute(1, "ALTER DATABASE nodedb SET nodedb.stop_at = 'granted'")
    yield lambda: poll("a worker at its verdict", lambda: at_event(other, 1, "granted"))

    def is_reset():
        """The next worker may get there first, and the command waits behind it."""
        for pid in at_event(other, 1, "granted"):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
        return not s.busy()

    with Session(other, 1, "SET nodedb.stop_at = ''") as s:
        s.start("ALTER DATABASE nodedb RESET nodedb.stop_at")
        poll("the end of the setting", is_reset)
        equal(s.end(), "ok")
    # one may have begun meanwhile
    other.execute(1, "SELECT pg_terminate_backend(pid) FROM pg_stat_subscription")


def await_commit_of_copy(other, ended):
    """A table's worker commits once before it begins to copy."""
    def state():
        return other.value(1, "SELECT srsubstate FROM pg_subscription_rel", consistency="local")

    ended()
    if state() == "i":
        other.execute(1, "SELECT nodedb.continue_from('granted')", consistency="local")
        poll("the copy", lambda: state() == "d")
        ended()


@long_test
def a_crash_after_the_copy_loses_no_later_row(c):
    publish(c, "gap")
    c.execute(1, "INSERT INTO gap VALUES (1)")
    with Cluster(nodes=1, conf=LATE) as other:
        other.execute(1, "CREATE TABLE gap (n int)")
        with workers_end_behind_the_verdict(other) as ended:
            subscribe(c, other, "gap")
            await_commit_of_copy(other, ended)
            other.execute(1, "CHECKPOINT", consistency="local")
            other.kill(1)
            c.execute(1, "INSERT INTO gap VALUES (2)")
            other.start(1)
            other.wait_ready()
        other.restart(1)  # nodedb's own workers have started with the stop event too
        other.wait_ready()
        c.execute(1, "INSERT INTO gap VALUES (3)")
        each_once(other, "gap", 3)
    c.execute(1, "DROP TABLE gap")


@long_test
def the_local_half_of_an_interrupted_commit_is_applied_again(c):
    publish(c, "half")
    c.execute(1, "CREATE TABLE own (n int); ALTER PUBLICATION half ADD TABLE own")
    insert = "INSERT INTO own VALUES ({0}); INSERT INTO half VALUES ({0})".format
    with Cluster(nodes=1, conf=LATE) as other:
        other.execute(1, "CREATE TABLE half (n int)")
        other.execute(1, "CREATE TABLE own (n int) USING heap")
        subscribe(c, other, "half", "WITH (copy_data = off, enabled = off)")
        with workers_end_behind_the_verdict(other) as ended:
            other.execute(1, "ALTER SUBSCRIPTION half ENABLE")
            c.execute(1, insert(1))
            ended()
        c.execute(1, insert(2))
        each_once(other, "half", 2)
        equal(other.execute(1, "TABLE own ORDER BY n"), [("1",), ("2",)])
    c.execute(1, "DROP TABLE half, own")


@long_test
def a_trigger_cannot_connect_local_and_replicated_tables(c):
    """After a crash, the publisher could not supply the local half of such a commit alone."""
    with Cluster(nodes=1, conf=LATE) as other:
        for table, local in (("outward", "outward_log"), ("inward", "inward")):
            publish(c, table)
            for name in (table, table + "_log"):
                other.execute(1, "CREATE TABLE %s (n int) USING %s"
                              % (name, "heap" if name == local else "nodedb"))
            for sql in ("CREATE FUNCTION {0}() RETURNS trigger LANGUAGE plpgsql AS"
                        " 'BEGIN INSERT INTO public.{0}_log VALUES (NEW.n); RETURN NEW; END'",
                        "CREATE TRIGGER t AFTER INSERT ON {0} FOR EACH ROW EXECUTE FUNCTION {0}()",
                        "ALTER TABLE {0} ENABLE REPLICA TRIGGER t"):
                other.execute(1, sql.format(table))
            subscribe(c, other, table, "WITH (copy_data = off, disable_on_error)")
            c.execute(1, "INSERT INTO %s VALUES (1)" % table)
            poll("the error",
                 lambda: other.value(1, "SELECT subenabled FROM pg_subscription") == "f")
            equal('cannot change local table "%s"' % local in other.log(1), True)
            other.execute(1, "ALTER TABLE %s_log SET ACCESS METHOD %s"
                          % (table, "heap" if table == local else "nodedb"))
            other.execute(1, "ALTER SUBSCRIPTION %s ENABLE" % table)
            each_once(other, table, 1)
            equal(other.execute(1, "TABLE %s_log" % table), [("1",)])
            c.execute(1, "DROP TABLE " + table)


@long_test
def a_copy_beside_writers_has_what_the_slot_does_not_bring(c):
    publish(c, "copied")
    with Cluster(nodes=1) as other, Writer(c, "copied") as writer:
        other.execute(1, "CREATE TABLE copied (n int)")
        for last in (False, False, True):
            writer.more()
            subscribe(c, other, "copied")
            is_copied(other, "copied")
            if not last:
                other.execute(1, "DROP SUBSCRIPTION copied")
                other.execute(1, "TRUNCATE copied")
        writer.__exit__()
        each_once(other, "copied", writer.done)


@test
def a_crash_of_the_subscriber_brings_nothing_twice(c):
    publish(c, "crashed")
    with Cluster(nodes=1, conf=LATE) as other, Writer(c, "crashed") as writer:
        other.execute(1, "CREATE TABLE crashed (n int)")
        subscribe(c, other, "crashed")
        is_copied(other, "crashed")
        for _ in range(3):
            writer.more()
            poll("rows", lambda: int(other.value(1, "SELECT max(n) FROM crashed"))
                 > writer.done - 50)
            other.kill(1)
            other.start(1)
            other.wait_ready()
        writer.__exit__()
        each_once(other, "crashed", writer.done)


@long_test
def the_applier_finishes_for_a_worker(c):
    """The copy of a table, and a transaction behind it."""
    publish(c, "finished")
    c.execute(1, "INSERT INTO finished SELECT generate_series(1, 10)")
    with Cluster(nodes=1, conf=LATE) as other:
        other.execute(1, "CREATE TABLE finished (n int)")
        with workers_end_behind_the_verdict(other) as ended:
            subscribe(c, other, "finished")
            await_commit_of_copy(other, ended)
        is_copied(other, "finished")
        other.execute(1, "ALTER SUBSCRIPTION finished DISABLE")
        poll("the end of its worker", lambda: other.value(
            1, "SELECT count(pid) FROM pg_stat_subscription") == "0")
        with workers_end_behind_the_verdict(other) as ended:
            other.execute(1, "ALTER SUBSCRIPTION finished ENABLE")
            c.execute(1, "INSERT INTO finished VALUES (11)")
            ended()
        c.execute(1, "INSERT INTO finished VALUES (12)")
        each_once(other, "finished", 12)


@long_test
def large_transactions_are_sent_before_they_end(c):
    """From 16 on workers of their own replay them."""
    publish(c, "streamed")
    with Cluster(nodes=1, conf=LATE) as other:
        other.execute(1, "CREATE TABLE streamed (n int)")
        subscribe(c, other, "streamed",
                  "WITH (streaming = %s)" % ("parallel" if MAJOR >= 16 else "on"))
        is_copied(other, "streamed")
        for last in (10000, 20000, 30000):
            c.execute(1, "INSERT INTO streamed SELECT generate_series($1::int - 9999, $1)", last)
            poll("rows", lambda: other.value(1, "SELECT max(n) FROM streamed") == str(last))
            other.kill(1)
            other.start(1)
            other.wait_ready()
        c.execute(1, "INSERT INTO streamed VALUES (30001)")
        each_once(other, "streamed", 30001)


@long_test
def a_streamed_transaction_does_not_outlive_earlier_local_rows(c):
    """The apply worker and its parallel worker take turns."""
    publish(c, "mixed")
    c.execute(1, "CREATE TABLE own (n int); ALTER PUBLICATION mixed ADD TABLE own")
    with Cluster(nodes=1, conf=LATE) as other:
        other.execute(1, "CREATE TABLE mixed (n int)")
        other.execute(1, "CREATE TABLE own (n int) USING heap")
        subscribe(c, other, "mixed",
                  "WITH (streaming = %s)" % ("parallel" if MAJOR >= 16 else "on"))
        for table in "mixed", "own":
            is_copied(other, table)
        other.execute(1, "CHECKPOINT")
        counts = "SELECT (SELECT count(*) FROM own), (SELECT count(*) FROM mixed)"
        for local, replicated in [(1, 1000), (1000, 1)] * 2:
            for table, rows in ("mixed", replicated), ("own", local), ("mixed", replicated):
                c.execute(1, f"INSERT INTO {table} SELECT generate_series(1, {rows})")
            poll("the rows", lambda: other.execute(1, counts) == c.execute(1, counts))
            other.kill(1)
            other.start(1)
            other.wait_ready()
            equal(other.execute(1, counts), c.execute(1, counts))
        other.execute(1, "DROP SUBSCRIPTION mixed")
    c.execute(1, "DROP TABLE mixed, own")


@long_test
def a_whole_cluster_is_published(c):
    """All tables but those that nodedb keeps for itself; and one that is copied a second time."""
    c.execute(1, "DROP TABLE IF EXISTS copied, crashed, finished, streamed;"
                 "CREATE TABLE wanted (n int); INSERT INTO wanted VALUES (1), (2);"
                 "CREATE TABLE besides (n int); CREATE PUBLICATION whole FOR ALL TABLES")
    with Cluster(nodes=1, conf=LATE) as other:
        other.execute(1, "CREATE TABLE wanted (n int); CREATE TABLE besides (n int)")
        other.execute(1, "CREATE SUBSCRIPTION whole CONNECTION '%s' PUBLICATION whole" % c.dsn(1))
        is_copied(other, "wanted")
        taken = "SELECT count(*) FROM pg_subscription_rel JOIN pg_class c ON c.oid = srrelid" \
                " WHERE relnamespace = 'nodedb'::regnamespace"
        equal(other.value(1, taken), "0", "nodedb's own tables")
        c.execute(1, "DROP PUBLICATION whole; CREATE PUBLICATION whole FOR TABLE besides")
        other.execute(1, "ALTER SUBSCRIPTION whole REFRESH PUBLICATION")
        other.execute(1, "TRUNCATE wanted")
        c.execute(1, "ALTER PUBLICATION whole ADD TABLE wanted")
        other.execute(1, "ALTER SUBSCRIPTION whole REFRESH PUBLICATION")
        is_copied(other, "wanted")
        other.execute(1, "ALTER SUBSCRIPTION whole RENAME TO wanted")
        each_once(other, "wanted", 2)


if __name__ == "__main__":
    main()
