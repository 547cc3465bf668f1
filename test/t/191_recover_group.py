#!/usr/bin/env python3
"""recover_group() brings back a data group from its surviving replica. The lost node may return.

With a factor of 2, the loss of one of three nodes takes a group's majority, but not the cluster's.
"""
import concurrent.futures
import contextlib
import itertools
import os
import threading

from harness import Cluster, Error, equal, fails, long_test, main, poll, setup, test
import manual
import replicas
from scenario import SECONDS, local, make, metric, release, same_schema, stop_applier, stopped

setup(nodes=3, factor=2, init_options="data_groups => 3")

RECOVER, DISCARD = map("\n".join, manual.blocks("docs/recovery.md", "Recover a lost data group"))


def arrange(c):
    """Table two is in group 2 on nodes 2 and 3, and table three in group 3 on nodes 1 and 2."""
    c.wait_ready()
    if c.value(1, "SELECT to_regclass('two')") is None:
        for group, table in ((2, "two"), (3, "three")):
            make(c, "CREATE TABLE %s (id int PRIMARY KEY) USING nodedb" % table,
                 "SELECT nodedb.place_table('%s', %d)" % (table, group))
    replicas.wait_settled(c)
    replicas.place(c, 2, [2, 3])
    replicas.place(c, 3, [1, 2])
    c.lead(3, 2)
    c.lead(2, 3)  # the survivor then lacks the OUTCOMEs that the lost leader had yet to send
    c.execute(1, "DELETE FROM two; DELETE FROM three")


def recover(c):
    """Recover group 2 on node 1, which has no replica of it, and return the function's row."""
    poll("the group to count as lost", lambda: metric(c, 1, "nodedb_unavailable_groups"), SECONDS)
    with c.connect(1) as session:
        row, = session.execute(RECOVER.replace("(5)", "(2)"))
        equal(any("may have lost its last commits" in text for text in session.notices), True)
    equal(row[0], c.value(1, "SELECT nodedb.node_id('node2')"), "the survivor")
    return row


def keys_of(c, node, table):
    return {int(row[0]) for row in c.execute(node, "SELECT id FROM " + table)}


def bring_back(c):
    """The lost node returns, gives up its old rows, and gets a replica again."""
    c.start(3)
    c.wait_ready()
    poll("node 3 to catch up", lambda: replicas.states(c, 3) == replicas.states(c, 1), SECONDS)
    replicas.wait_settled(c)
    replicas.place(c, 2, [2, 3])
    equal(local(c, 3, "SELECT count(*) FROM two"), c.value(2, "SELECT count(*) FROM two"))
    equal(keys_of(c, 3, "two"), keys_of(c, 2, "two"))


@test
def it_refuses_a_group_that_is_not_lost(c):
    arrange(c)
    error = fails("55000", c.execute, 1, "SELECT nodedb.recover_group(2)")
    equal("has not lost its majority" in str(error), True, str(error))
    fails("55000", c.execute, 1, "SELECT nodedb.recover_group(1)")
    fails("42704", c.execute, 1, "SELECT nodedb.recover_group(4)")
    fails("25001", c.execute, 1, "SELECT 1; SELECT nodedb.recover_group(2)")
    fails("55000", c.execute, 2, "SELECT nodedb.discard_row('two', '(0,1)')")
    fails("42809", c.execute, 2, "SELECT nodedb.discard_row('pg_class', '(0,1)')")


@test
def the_survivor_continues_and_the_lost_node_returns(c):
    arrange(c)
    c.execute(1, "INSERT INTO two VALUES (1); INSERT INTO three VALUES (1)")
    c.execute(1, "INSERT INTO two VALUES (2)")
    c.kill(3)
    row = recover(c)
    with c.connect(2) as session:
        equal(session.execute("SELECT * FROM nodedb.recover_group(2)"), [row])
        equal(any("has changed nothing" in text for text in session.notices), True)
    for node in (1, 2):
        equal(keys_of(c, node, "two"), {1, 2})
        poll("the report", lambda: "recovered: group 2" in local(c, node, "SELECT nodedb.status()"),
             SECONDS)
    c.execute(2, "DELETE FROM two WHERE id = 1; DELETE FROM three")
    bring_back(c)
    equal(keys_of(c, 3, "two"), {2})


@long_test
def a_node_copy_does_not_replace_the_survivors_rows(c):
    """Node 2 gets its copy from node 1, which has begun to load the recovered group."""
    arrange(c)
    c.execute(1, "INSERT INTO two VALUES (1)")
    c.drop_other_database(2)
    stop_applier(c, 1, "move-rows")
    stop_applier(c, 2, "copy-files")
    with c.connect(2, consistency="local") as session:
        session.send("SELECT nodedb.rebuild()")
        stopped(c, 2, "copy-files")
        c.kill(2)
    c.kill(3)
    c.start(2)
    recover(c)
    stopped(c, 1, "move-rows")
    stop_applier(c, 2, "")
    sealed = os.path.join(c.servers[2].data, "nodedb_incoming", "COMPLETE")

    def has_decided():
        release(c, 2, "copy-files")
        return os.path.exists(sealed) or "copy waits" in local(c, 2, "SELECT nodedb.status()")

    poll("the copy", has_decided, SECONDS)
    equal(os.path.exists(sealed), False, "the copy is sealed")
    stop_applier(c, 1, "")
    release(c, 1, "move-rows")
    poll("the copy to be sealed", lambda: os.path.exists(sealed), SECONDS)
    c.start(3)
    poll("the takeover", lambda: not os.path.exists(sealed), SECONDS)
    bring_back(c)
    equal(keys_of(c, 2, "two"), {1})


def kill_during(c, statements, acknowledged):
    """Kill node 3 while node 1 runs the (key, SQL) pairs of one iterator for each session."""
    def write(mine):
        with c.connect(1) as session:
            try:
                for key, sql in mine:
                    session.execute(sql)
                    acknowledged.add(key)
            except Error:
                pass

    goal = len(acknowledged) + 10
    writers = [threading.Thread(target=write, args=(mine,)) for mine in statements]
    for writer in writers:
        writer.start()
    try:
        poll("some commits", lambda: len(acknowledged) >= goal, SECONDS, 0.01)
    finally:
        c.kill(3)
        for writer in writers:
            writer.join()


def transfers(keys):
    for key in keys:
        yield key, "INSERT INTO two VALUES (%d); INSERT INTO three VALUES (%d)" % (key, key)


@long_test
def transactions_that_span_groups_are_finished(c):
    """Both replicas have every MARKER that was voted for, so nothing may be lost."""
    keys = itertools.count()
    for _ in range(12):
        arrange(c)
        acknowledged = set()
        kill_during(c, [transfers(keys) for _ in range(6)], acknowledged)
        row = recover(c)
        for node in (1, 2):
            equal(keys_of(c, node, "two"), keys_of(c, node, "three"))
            equal(acknowledged - keys_of(c, node, "two"), set())
        equal(row[4], "{}")
        bring_back(c)
        if int(row[3]) > 0:
            return
    raise AssertionError("no transaction had to be finished")


def detach_survivor(c, statements=None, attempts=12):
    """Kill node 3 so that node 2 stops using its rows of group 2. Returns the committed keys."""
    keys = itertools.count()
    for _ in range(attempts):
        arrange(c)
        acknowledged = set()
        kill_during(c, statements() if statements else [transfers(keys) for _ in range(6)],
                    acknowledged)
        try:
            poll("node 2 to stop using its rows",
                 lambda: replicas.states(c, 2).get((2, 2)) == "copying", 12)
            return acknowledged
        except TimeoutError:
            c.start(3)
    raise AssertionError("the survivor never stopped using its rows")


@contextlib.contextmanager
def waiting_clients(c):
    """Sessions of node 2 keep table two locked: one is idle, and the others retry a query."""
    def read(sql):
        with c.connect(2) as session:
            while not over.is_set():
                try:
                    session.execute(sql)
                except Error as error:
                    errors.add(error.sqlstate)
                over.wait(0.05)

    over, errors = threading.Event(), set()
    readers = [threading.Thread(target=read, args=(sql,))
               for sql in 2 * ["SELECT count(*) FROM two", "TABLE two EXCEPT TABLE three"]]
    with c.connect(2) as idle:
        idle.execute("BEGIN; PREPARE locks_the_table AS TABLE two")
        for reader in readers:
            reader.start()
        try:
            yield
        finally:
            over.set()
            for reader in readers:
                reader.join()
        fails(("57P01", "08006"), idle.execute, "SELECT 1")
    equal(errors - {"57P03", "40001"}, set())


@long_test
def waiting_clients_do_not_delay_a_recovery(c):
    acknowledged = detach_survivor(c)
    with waiting_clients(c):
        recover(c)
    equal(acknowledged - keys_of(c, 2, "two"), set())
    bring_back(c)


@long_test
def waiting_clients_do_not_delay_the_only_replica_that_can_serve_them(c):
    acknowledged = detach_survivor(c)
    with open(os.path.join(c.servers[3].data, "postgresql.auto.conf"), "a") as settings:
        settings.write("nodedb.max_branches = 0\n")
    with waiting_clients(c):
        c.start(3)
        poll("node 2 to use its rows", lambda: replicas.states(c, 2)[2, 2] == "ready", 30)
    equal(acknowledged - keys_of(c, 2, "two"), set())
    c.wait_ready()
    c.execute(3, "ALTER SYSTEM RESET nodedb.max_branches")
    c.restart(3)


@long_test
def a_survivor_that_stopped_using_its_rows_takes_them_back(c):
    """It also restarts while it waits, so it must tell its rows from an unfinished load."""
    acknowledged = detach_survivor(c)
    c.restart(2)
    poll("node 2 to be ready", lambda: local(c, 2, "SELECT ready FROM nodedb.ready()") == "t",
         SECONDS)
    recover(c)
    equal(keys_of(c, 2, "two"), keys_of(c, 1, "three"))
    equal(acknowledged - keys_of(c, 1, "two"), set())
    bring_back(c)


def wait_for_node_3(c):
    """recover_group() knows only of the replicas on connected nodes."""
    for node in (1, 2):
        poll("node 3 to connect", lambda node=node: local(
            c, node, "SELECT connected FROM nodedb.nodes WHERE node_id = 3") == "t", SECONDS)


@long_test
def a_lost_part_is_reported_on_every_node(_):
    """Node 3 misses a transfer, and is then the only replica of group 2."""
    with Cluster(5, init_options="data_groups => 3, replication_factor => 3") as c:
        for group, table in ((2, "two"), (3, "three")):
            make(c, "CREATE TABLE %s (id int PRIMARY KEY) USING nodedb" % table,
                 "SELECT nodedb.place_table('%s', %d)" % (table, group))
        replicas.wait_settled(c)
        replicas.place(c, 2, [3, 4, 5])
        replicas.place(c, 3, [1, 2, 4])
        c.lead(2, 4)
        c.stop(3)
        c.execute(4, "INSERT INTO two VALUES (1); INSERT INTO three VALUES (1)")
        for node in (4, 5):
            c.kill(node)
        c.start(3)
        poll("the group to count as lost", lambda: metric(c, 1, "nodedb_unavailable_groups"),
             SECONDS)
        wait_for_node_3(c)
        row, = c.execute(1, "SELECT * FROM nodedb.recover_group(2)", consistency="local")
        equal(row[4] != "{}" or row[5] == "t", True, repr(row))
        c.restart(2)
        for node in (1, 2, 3):
            poll("the report", lambda: "HALF APPLIED after the recovery of group 2"
                 in local(c, node, "SELECT nodedb.status()"), SECONDS)
            poll("the metric", lambda: metric(c, node, "nodedb_half_applied_groups") == 1, SECONDS)
        c.wait_ready()
        equal(c.execute(2, "SELECT * FROM nodedb.recover_group(2)"), [row])


def strand_survivor(c):
    """Node 3 misses three schema changes and the commits that they rely on, and is then the only
    replica of groups 2 and 3."""
    for group, table in ((1, "plain"), (2, "account"), (3, "note")):
        make(c, "CREATE TABLE %s (id int PRIMARY KEY, code int, body text) USING nodedb" % table,
             "SELECT nodedb.place_table('%s', %d)" % (table, group))
    replicas.wait_settled(c)
    for group in (2, 3):
        replicas.place(c, group, [3, 4, 5])
        c.lead(group, 4)
    c.execute(4, "INSERT INTO account VALUES (1, 7), (2, NULL), (3, 8)")
    c.execute(4, "INSERT INTO plain VALUES (1)")
    c.execute(4, "INSERT INTO note SELECT 1, NULL, string_agg(md5(i::text), '')"
                 " FROM generate_series(1, 1000) i")
    c.wait_caught_up()
    c.stop(3)
    for sql in ("INSERT INTO account VALUES (4, 40), (5, 50), (6, 60)",
                "COMMENT ON TABLE account IS 'x'; SELECT FROM account WHERE id = 6 FOR UPDATE;"
                "DELETE FROM account WHERE id = 5; UPDATE account SET body = 'new' WHERE id < 5",
                "DELETE FROM account WHERE id = 2", "ALTER TABLE account ALTER code SET NOT NULL",
                "UPDATE note SET code = 0", "ALTER TABLE note ALTER code SET NOT NULL"):
        c.execute(4, sql)
    for node in (4, 5):
        c.kill(node)
    c.start(3)
    poll("the loss", lambda: metric(c, 1, "nodedb_unavailable_groups") == 2, SECONDS)
    wait_for_node_3(c)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(lambda node: local(c, node, "SELECT nodedb.recover_group(%d)" % (node + 1)),
                      (1, 2)))


def wait_for_advice(c, *texts):
    poll("the advice", lambda: all(text in local(c, 3, "SELECT nodedb.status()")
                                   for text in texts + ("discard_row",)), SECONDS)


@long_test
def rows_that_contradict_a_schema_change_can_be_discarded(_):
    with Cluster(5, init_options="data_groups => 3, replication_factor => 3") as c:
        strand_survivor(c)
        wait_for_advice(c, "APPLIES NOTHING", '"account" contains null', "recovery of groups 2, 3")
        fails("55000", local, c, 3, "SELECT nodedb.discard_row(tableoid, ctid) FROM plain")
        fails("55000", local, c, 1, "SELECT nodedb.discard_row('account', '(0,2)')")
        for tid in ("(0,0)", "(0,99)", "(9,1)", "(4294967295,1)"):
            equal(local(c, 3, "SELECT nodedb.discard_row('account', $1)", tid), "f")
        assert 'in database "nodedb": ALTER TABLE account ALTER code' in c.log(3)
        fails("25001", local, c, 3, "BEGIN;" + DISCARD)
        equal(c.execute(3, DISCARD, consistency="local"), [("2", None, "new", "t")])

        wait_for_advice(c, '"note" contains null')
        for node in (4, 5):  # most nodes have then applied the schema change
            c.start(node)
        wait_for_advice(c, "APPLIES NOTHING", "contains null values")
        (body, existed), = c.execute(3, "SELECT body, nodedb.discard_row(tableoid, ctid) FROM note",
                                     consistency="local")
        equal((len(body), existed), (32000, "t"))
        c.restart(3)

        c.wait_ready()
        replicas.wait_settled(c)
        c.execute(1, "INSERT INTO note VALUES (1, 0, $1)", body)
        fails("23502", c.execute, 2, "INSERT INTO account VALUES (2, NULL)")
        fails("55000", c.execute, 3, "SELECT nodedb.discard_row(tableoid, ctid) FROM account")
        for group in (2, 3):
            replicas.place(c, group, [1, 2, 3])
        for node in c:
            equal([keys_of(c, node, table) for table in ("account", "note")], [{1, 3}, {1}])


@long_test
def the_survivor_ends_with_the_current_schema(c):
    numbers = itertools.count()
    for _ in range(3):
        arrange(c)
        c.execute(1, "INSERT INTO two VALUES (1)")
        acknowledged = set()
        kill_during(c, [((n, "ALTER TABLE two ADD c%d int DEFAULT %d" % (n, n)) for n in numbers)],
                    acknowledged)
        recover(c)
        c.execute(2, "ALTER TABLE two ADD c%d int" % next(numbers))
        equal(c.value(1, "SELECT c%d FROM two" % max(acknowledged)), str(max(acknowledged)))
        equal(c.execute(1, "TABLE two"), c.execute(2, "TABLE two"))
        bring_back(c)
        same_schema(c)


@long_test
def a_survivor_with_a_pending_schema_change_is_not_ready_and_can_be_recovered(c):
    """Its bulk applier has prepared the change, and keeps its locks until the group is back."""
    numbers = itertools.count(1000)
    # A kill interrupts the commit of one session less often than those of six.
    detach_survivor(c, lambda: [((n, "ALTER TABLE two ADD c%d int" % n) for n in numbers)],
                    attempts=30)
    poll("node 2 to leave service",
         lambda: local(c, 2, "SELECT reason FROM nodedb.ready()") == "not_applying", SECONDS)
    equal("HALF APPLIED" in local(c, 2, "SELECT nodedb.status()"), True)
    recover(c)
    bring_back(c)
    same_schema(c)


@long_test
def a_group_without_a_replica_is_refused_and_returns_with_its_node(c):
    arrange(c)
    c.execute(1, "INSERT INTO two VALUES (1)")
    replicas.set_factor(c, 1)
    replicas.place(c, 2, [3])
    replicas.place(c, 3, [2])
    c.kill(3)
    poll("the group to count as lost", lambda: metric(c, 1, "nodedb_unavailable_groups"), SECONDS)
    error = fails("55000", c.execute, 1, "SELECT nodedb.recover_group(2)")
    equal("without a replica" in str(error), True, str(error))
    fails("57P03", keys_of, c, 1, "two")
    c.execute(1, "INSERT INTO three VALUES (1)")
    c.start(3)
    c.wait_ready()
    equal(poll("the rows", lambda: keys_of(c, 1, "two"), SECONDS), {1})
    replicas.set_factor(c, 2)


@long_test
def the_factor_is_restored_and_the_lost_node_is_removed(c):
    arrange(c)
    c.execute(1, "INSERT INTO two VALUES (1)")
    c.kill(3)
    recover(c)
    c.execute(1, "SELECT nodedb.remove_node(nodedb.node_id('node3'))")
    equal(replicas.holders(c, 2), [1, 2])
    for node in (1, 2):
        c.kill(node)
    for node in (1, 2):
        c.start(node)
    poll("a write", lambda: c.execute(1, "INSERT INTO two VALUES (2) ON CONFLICT DO NOTHING") == [],
         SECONDS)
    equal(keys_of(c, 2, "two"), {1, 2})


@long_test
def a_join_that_has_timed_out_is_not_admitted_after_the_recovery(_):
    with Cluster(nodes=3, factor=2, init_options="data_groups => 3") as c:
        arrange(c)
        c.kill(3)
        new = c.new_server()
        error = fails("57P03", c.execute, new,
                      "SELECT nodedb.join_cluster($1, $2, name => 'node3', replaces => 3)",
                      "127.0.0.1:%d" % c.servers[1].listen, c.token)
        equal("recover_group" in str(error), True, str(error))
        c.stop(new)
        recover(c)
        members = "SELECT array_agg(node_id ORDER BY node_id) FROM nodedb.nodes"
        poll("the removal", lambda: "3" not in c.value(1, members), SECONDS)
        c.execute(1, "SELECT nodedb.rotate_token()")    # follows any admission in group 0's log
        equal(c.value(1, members), "{1,2}")


@contextlib.contextmanager
def cluster_with_slots():
    """Nodes 1 to 3 vote in groups 2 and 3. Nodes 4 and 5 keep all data, and have a slot."""
    conf = ["wal_level = logical", "nodedb.stream_positions = log"]
    with Cluster(5, init_options="data_groups => 3", conf=conf) as c:
        for node in (4, 5):
            c.execute(node, "ALTER SYSTEM SET nodedb.keep_all_data = on")
            c.execute(node, "SELECT pg_reload_conf()")
        poll("the factor", lambda: c.execute(4, "SELECT nodedb.set_replication_factor(3)"), SECONDS)
        replicas.wait_settled(c)
        make(c, "CREATE TABLE two (id int PRIMARY KEY) USING nodedb",
             "SELECT nodedb.place_table('two', 2)")
        c.execute(4, "CALL nodedb.create_slot('audit', 'test_decoding')")
        for group in (2, 3):
            c.lead(group, 2)
        yield c


def streamed_keys(c, node):
    rows = c.execute(node, "SELECT data FROM pg_logical_slot_peek_changes('audit', NULL, NULL)")
    return [int(data.split(":")[-1]) for data, in rows if "INSERT" in data]


def lose_nodes_2_and_3(c, *equal_nodes):
    """Kill the nodes once the logs of `equal_nodes` end at the same entries."""
    ends = "SELECT group_id, last_index FROM nodedb.groups WHERE group_id > 1 ORDER BY 1"
    poll("equal logs", lambda: len({repr(c.execute(node, ends, consistency="local"))
                                    for node in (2, 3, *equal_nodes)}) == 1, SECONDS)
    for node in (2, 3):
        c.kill(node)
    poll("the groups to count as lost", lambda: metric(c, 1, "nodedb_unavailable_groups") == 2,
         SECONDS)


def recover_with_slots(c, group):
    """Return the survivor, and the nodes that the warnings about slots name."""
    with c.connect(1, consistency="local") as session:
        row, = session.execute("SELECT * FROM nodedb.recover_group(%d)" % group)
        return int(row[0]), [node for node in range(1, 6) if any(
            'node "node%d" loses its logical replication slots' % node in text
            for text in session.notices)]


@long_test
def a_node_that_keeps_all_data_survives_with_its_slots(_):
    with cluster_with_slots() as c:
        c.execute(1, "INSERT INTO two VALUES (1)")
        for node in (4, 5):
            poll("the change", lambda node=node: streamed_keys(c, node) == [1], SECONDS)
        lose_nodes_2_and_3(c, 1, 4, 5)
        for group in (2, 3):
            equal(recover_with_slots(c, group), (4, [5]))
        replicas.wait_settled(c)
        c.execute(1, "INSERT INTO two VALUES (2)")
        poll("both changes", lambda: streamed_keys(c, 4) == [1, 2], SECONDS)
        c.restart(4)
        poll("both changes after a restart", lambda: streamed_keys(c, 4) == [1, 2], SECONDS)


@long_test
def lost_nodes_are_removed_one_at_a_time(_):
    with cluster_with_slots() as c:
        c.execute(1, "INSERT INTO two VALUES (1)")
        lose_nodes_2_and_3(c)
        for group in (2, 3):
            recover_with_slots(c, group)
        with c.connect(1) as session:
            session.execute("SET statement_timeout = '30 s'")
            for node in (2, 3):
                session.execute("SELECT nodedb.remove_node(%d)" % node)
        replicas.wait_settled(c)
        equal(replicas.holders(c, 2), [1, 4, 5])
        equal(keys_of(c, 5, "two"), {1})


@long_test
def the_same_node_keeps_its_slots_if_another_lags_in_one_lost_group(_):
    with cluster_with_slots() as c:
        poll("the slot", lambda: streamed_keys(c, 5) == [], SECONDS)
        for group, leader in (1, 5), (3, 3):  # so that no leader changes while node 4 is down
            c.lead(group, leader)
        c.wait_caught_up()
        c.stop(4)
        c.execute(1, "INSERT INTO two VALUES (1)")
        lose_nodes_2_and_3(c, 1, 5)
        c.start(4)
        poll("node 4 to return", lambda: metric(c, 4, "nodedb_unavailable_groups") == 2, SECONDS)
        for group in (3, 2):
            equal(recover_with_slots(c, group), (5, [4]))
        poll("the change", lambda: streamed_keys(c, 5) == [1], SECONDS)


main()
