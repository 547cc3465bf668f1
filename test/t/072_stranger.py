#!/usr/bin/env python3
"""A committed transaction stands until an administrator discards it.

Nodes that cannot apply it keep voting, retry, say why, and accept the command that repairs them.
Most tests rename a table on some nodes only.
"""
import contextlib
import pathlib
import re
import threading

from harness import (Cluster, Error, equal, fails, fixture, long_test, main, needs, poll,
                     same_everywhere, setup, test)
from damage import behind_its_back
from scenario import local, make, metric, release, stop_applier, stopped
from stuck import (SECONDS, alone, discard, mislay, of_clients, put_back, saved_changes, status,
                   wait_quarantined, wait_stuck)
from workers import paused

setup(nodes=3, conf=["nodedb.election_timeout = 400", "nodedb.mend_wait = 0",
                     "nodedb.auto_rebuild = on"])

PREVIEW = "SELECT * FROM nodedb.preview_discard()"


def rows(c, node, table, database=None):
    """Wait until the node serves strong reads."""
    def read():
        return [c.value(node, "SELECT string_agg(id::text, ' ' ORDER BY id) FROM " + table,
                        database=database)]
    return poll("a read on node %d" % node, read, SECONDS)[0]


def commit(c, node, *commands, database=None):
    """Return the transaction's ID."""
    with c.connect(node, database=database) as session:
        session.execute("BEGIN")
        transaction = session.value("SELECT nodedb.transaction_id()")
        for command in commands:
            session.execute(command)
        session.execute("COMMIT")
    return transaction


def wait_reported(c, node, *others):
    for other in others:
        poll("the health of node %d" % other, lambda other=other: local(
            c, node, "SELECT state FROM nodedb.health WHERE node_id = $1", other) == "not_applying")


def wait_for_retries(c, node, count):
    wanted = metric(c, node, "nodedb_apply_retries_total") + count
    poll("retries", lambda: metric(c, node, "nodedb_apply_retries_total") >= wanted, SECONDS)


def rebuild(c, node):
    poll("all connections", lambda:
         local(c, node, "SELECT bool_and(connected) FROM nodedb.nodes") == "t")
    copies = c.log(node).count("resuming from copied tables")
    local(c, node, "SELECT nodedb.rebuild(discard_own => true)")
    poll("the copy", lambda: c.log(node).count("resuming from copied tables") > copies, SECONDS)


@fixture
def tables(c):
    make(c, "CREATE TABLE most (id int PRIMARY KEY)", "CREATE TABLE other (id int PRIMARY KEY)",
         "CREATE ROLE app LOGIN")


@test
def what_most_nodes_cannot_apply_stands(c):
    fails("55000", c.execute, 2, PREVIEW)
    mislay(c, "most", 2, 3)
    transaction = commit(c, 1, "INSERT INTO most VALUES (1)")
    wait_stuck(c, 2, 3)
    wait_reported(c, 1, 2, 3)
    told = status(c, 2)
    assert re.search(r'entry \d+ of group 1, a transaction of node 1.*most', told), told
    assert "SET nodedb.replicate_ddl = off" in told and "nodedb.rebuild()" in told, told
    with c.connect(2, consistency="local") as session:
        session.execute("SET ROLE app")
        assert "most" not in session.value("SELECT nodedb.status()"), "the error can contain data"

    # An administrator can connect as usual, although the node has not caught up since its start.
    c.restart(3)
    wait_stuck(c, 3)
    with c.connect(3) as session:
        # Release 0.6 needed 4 election timeouts to void the entry.
        wait_for_retries(c, 3, 7)
        equal(rows(c, 1, "most"), "1")
        assert "has diverged" not in c.log(2) + c.log(3), "a majority is not rebuilt automatically"
        with paused(c, 3, "raft worker"):  # the preview must wait for this commit
            c.execute(1, "INSERT INTO other VALUES (1)")
            session.send(PREVIEW)
        equal([row[3:] for row in of_clients(session.result(SECONDS))],
              [("f", "t", "INSERT public.most ($1 = \\x01000000)"),
               ("t", "t", "INSERT public.other (id = '1')")])
        c.servers[2].configure("nodedb.auto_rebuild = off")
        local(c, 2, "SELECT pg_reload_conf()")
        session.execute("SET nodedb.replicate_ddl = off")
        session.execute("ALTER TABLE most_mislaid RENAME TO most")
    equal(rows(c, 3, "other"), "1")

    # Node 2 is now in the minority, so it cannot discard the entry.
    poll("the advice", lambda: "half of the nodes have applied it" in status(c, 2), SECONDS)
    error = fails("55000", discard, c, 2)
    assert "Nothing was discarded" in error.detail, error.detail
    put_back(c, "most", 2)
    equal(rows(c, 2, "most"), "1")
    equal(c.value(2, "SELECT nodedb.transaction_status($1)", transaction), "committed")
    same_everywhere(c, "most", "other")
    fails("0A000", alone, c, 2, "ALTER TABLE most RENAME TO refused")


@needs(what_most_nodes_cannot_apply_stands)
@test
def a_node_is_not_ready_before_it_has_the_missed_schema_changes(c):
    """Until then, a strong read must not be told that the new objects do not exist."""
    def reason():
        return local(c, 2, "SELECT reason FROM nodedb.ready()")

    c.execute(1, "CREATE TYPE size AS ENUM ('small')")
    mislay(c, "most", 2)
    c.execute(1, "INSERT INTO most VALUES (2)")
    wait_reported(c, 1, 2)
    c.execute(1, "CREATE TYPE mood AS ENUM ('ok'); CREATE TABLE missed (id int);"
                 "ALTER TABLE other ADD note text; ALTER TYPE size ADD VALUE 'large'")
    missed = {"TABLE missed": "42P01", "SELECT note FROM other": "42703",
              "SELECT 'large'::size": "22P02",
              "SELECT 'ok'::mood": "42704", "INSERT INTO other VALUES (9, 'x')": "42601"}
    for sql, sqlstate in missed.items():
        fails(sqlstate, local, c, 2, sql)
        assert sqlstate in fails("57P03", c.execute, 2, sql).detail
    for sql in ("SELEC 1", "SELECT 1 LIMIT 1, 2"):
        fails("42601", c.execute, 2, sql)

    stop_applier(c, 2, "apply-commit")
    try:
        put_back(c, "most", 2)
        stopped(c, 2, "apply-commit")
        release(c, 2, "apply-commit")
        poll("the end of the failure", lambda: reason() != "not_applying")
        equal(reason(), "behind")
        fails("57P03", c.execute, 2, "TABLE missed")
    finally:
        stop_applier(c, 2, "")
        release(c, 2, "apply-commit")
    poll("readiness", lambda: local(c, 2, "SELECT ready FROM nodedb.ready()") == "t")
    equal(c.value(2, "SELECT 'ok'::mood"), "ok")
    fails("42P01", c.execute, 2, "TABLE never_created")


@needs(what_most_nodes_cannot_apply_stands)
@long_test
def a_stuck_node_accepts_repairs(c):
    """Each of them would make the nodes differ, so a working node refuses it."""
    make(c, "CREATE TABLE gone (id int PRIMARY KEY)",
         "CREATE TABLE odd (id int CONSTRAINT positive CHECK (id > 0), body text)",
         "CREATE UNIQUE INDEX odd_id ON odd (id)")
    mislay(c, "gone", 2)
    c.execute(1, "INSERT INTO gone VALUES (1)")
    wait_stuck(c, 2)
    with c.connect(2) as session:
        # A commit must not wait forever, because its locks would block the repair.
        session.execute("SET nodedb.commit_timeout = 1000; SET nodedb.row_locks = off")
        session.execute("SET nodedb.read_consistency = local")
        fails("40003", session.execute, "INSERT INTO odd VALUES (1)")
        session.execute("RESET nodedb.read_consistency; SET nodedb.replicate_ddl = off")
        session.execute("BEGIN")
        for command in ("ALTER TABLE odd DROP CONSTRAINT positive", "DROP INDEX odd_id",
                        "ALTER TABLE odd ALTER body SET STORAGE PLAIN", "DROP TABLE gone_mislaid",
                        "CREATE TABLE gone (id int PRIMARY KEY)", "SELECT pg_sleep(2)"):
            session.execute(command)
        session.execute("COMMIT")
    equal(rows(c, 2, "gone"), "1")
    c.execute(2, "INSERT INTO gone VALUES (2)")
    same_everywhere(c, "gone")
    equal(c.execute(2, "SELECT label FROM pg_seclabel WHERE classoid = 'pg_type'::regclass"
                       " AND objoid IN ('gone'::regtype, 'gone[]'::regtype)"), [], "local labels")
    c.expect_difference(r"public\.odd")


@test
def an_administrator_discards_it_and_its_changes_are_saved(c):
    """The tables are in another database than the administrator's session."""
    c.servers[1].configure("nodedb.auto_rebuild = off")
    c.execute(1, "SELECT pg_reload_conf()")
    c.execute(1, "CREATE DATABASE shop")
    commit(c, 1, "CREATE TYPE size AS ENUM ('small', 'large')", "CREATE TABLE lost (id int)",
           "CREATE TABLE item (id int PRIMARY KEY, price numeric, size size, note text)",
           "INSERT INTO item VALUES (1, 1, 'small', NULL), (2, 2, 'small', NULL)", database="shop")
    mislay(c, "lost", 2, 3, database="shop")
    first = commit(c, 1, "INSERT INTO lost VALUES (258)", database="shop")
    second = commit(c, 1, "INSERT INTO item VALUES (3, 9.50, 'large', 'it''s')",
                    "UPDATE item SET note = repeat('long ', 1000) WHERE id = 1",
                    "DELETE FROM item WHERE id = 2", database="shop")
    wait_stuck(c, 2, 3)
    with c.connect(2, consistency="local") as session:
        fails("22023", session.execute, "SELECT nodedb.discard_transaction('1.1.999')")
        name = session.value(PREVIEW)
        call = "SELECT nodedb.discard_transaction('%s')" % name
        fails("25001", session.execute, "BEGIN; " + call)
        session.execute("ROLLBACK; SET ROLE pg_monitor")
        fails("42501", session.execute, call)
        session.execute("RESET ROLE")
        # Nothing is discarded unless the file can be written.
        blocker = c.servers[2].data + "/nodedb_discarded"
        pathlib.Path(blocker).touch()
        fails("42809", session.execute, call)
        pathlib.Path(blocker).unlink()
    equal(rows(c, 1, "lost", "shop"), "258")

    result = discard(c, 2)
    equal([row[3] for row in result], ["f", "t"])
    wait_quarantined(c, 1)
    fails("55000", c.execute, 1, "SELECT * FROM most")
    for node in (2, 3):
        equal(rows(c, node, "item", "shop"), "1 2")
        for transaction in (first, second):
            equal(c.value(node, "SELECT nodedb.transaction_status($1)", transaction), "aborted")
        saved = saved_changes(c, node, result[0][6])
        for line in ("database shop\nINSERT public.lost ($1 = \\x02010000)\n",
                     "public.item (id = '3', price = '9.50', size = 'large', note = 'it''s')",
                     "note = '%s')\n" % ("long " * 1000), "DELETE public.item old (id = '2')"):
            equal(saved.count(line), 1, "%r in %s" % (line, saved))
    c.execute(3, "INSERT INTO other VALUES (2)")
    c.leave_broken("node 1 has applied the discarded transactions, and is quarantined")


@needs(an_administrator_discards_it_and_its_changes_are_saved)
@long_test
def the_decision_survives_restarts_joins_and_copies(c):
    """A node that comes later skips the entry, although it could apply it."""
    c.restart(1)
    wait_quarantined(c, 1)
    c.restart(2)
    rebuild(c, 1)
    node = c.add()
    c.execute(2, "INSERT INTO item (id) VALUES (4)", database="shop")
    for i in (1, 2, 3, node):
        equal(rows(c, i, "item", "shop"), "1 2 4", "node %d" % i)


def new_cluster():
    return Cluster(nodes=3, conf=["nodedb.election_timeout = 400"])


@long_test
def a_majority_is_rebuilt_from_the_origin(_):
    with new_cluster() as c:
        make(c, "CREATE TABLE t (id int PRIMARY KEY)")
        mislay(c, "t", 2, 3)
        c.execute(1, "INSERT INTO t VALUES (1)")
        wait_stuck(c, 2, 3)
        for node in (2, 3):
            rebuild(c, node)
            equal(rows(c, node, "t"), "1")


def commit_many(c, table, count):
    c.execute(1, "DO $$ BEGIN FOR n IN 1..%d LOOP INSERT INTO %s VALUES (n); COMMIT; "
                 "END LOOP; END $$" % (count, table))


@long_test
def the_only_working_node_serves_while_stuck_nodes_lead(_):
    """It also commits more transactions than the stuck nodes have tickets."""
    with Cluster(nodes=3, init_options="data_groups => 2") as c:
        make(c, "CREATE TABLE t (id int)", "CREATE TABLE later (id int)",
             "CREATE TABLE one (id serial PRIMARY KEY, n int)",
             "CREATE TABLE two (id serial PRIMARY KEY, n int)",
             "SELECT nodedb.place_table('two', 2)")
        c.lead(1, 2)
        c.lead(2, 3)
        mislay(c, "t", 2, 3)
        c.execute(1, "INSERT INTO t VALUES (1)")
        for total in (300, 600, 900):
            for table in ("one", "two"):
                c.execute(1, "INSERT INTO %s (n) SELECT 0 FROM generate_series(1, 300)" % table)
            for level in ("READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"):
                c.execute(1, "BEGIN ISOLATION LEVEL %s; SELECT pg_advisory_xact_lock(1);"
                             "UPDATE one SET n = n + 1; UPDATE two SET n = n + 1; COMMIT" % level)
            equal(c.value(1, "SELECT count(*) FROM one JOIN two USING (n) WHERE n = 3"), "90000")
            equal(c.value(1, "SELECT count(*) FROM two"), str(total))
            if total < 900:
                commit_many(c, "later", 4500)
        wait_stuck(c, 2, 3)
        for node in (2, 3):
            put_back(c, "t", node)
            rows(c, node, "t")
        same_everywhere(c, "one", "two", "later")


@long_test
def a_missing_row_is_repaired_behind_a_long_backlog(_):
    """The applier is paused until more transactions wait than the node has tickets."""
    with new_cluster() as c:
        make(c, "CREATE TABLE t (id int PRIMARY KEY, n int)", "CREATE TABLE later (id int)",
             "INSERT INTO t VALUES (1, 0)")
        c.wait_caught_up()
        behind_its_back(c, 3, "t", "DELETE FROM t")
        stop_applier(c, 3, "apply-read")
        c.execute(1, "UPDATE t SET n = 1")
        commit_many(c, "later", 9000)
        stop_applier(c, 3, "")
        release(c, 3, "apply-read")
        poll("the repair", lambda: c.value(1, "SELECT repaired_at FROM nodedb.repairs"), SECONDS)
        same_everywhere(c, "t", "later")


@long_test
def a_long_backlog_is_listed_and_saved_without_the_origin(_):
    """The origin commits more transactions than a stuck node has tickets, and a large one."""
    count = 9000
    with new_cluster() as c:
        make(c, "CREATE TABLE t (id int)", "CREATE TABLE later (id int, body text)")
        c.lead(1, 2)
        mislay(c, "t", 2, 3)
        c.execute(1, "INSERT INTO t VALUES (1)")
        c.execute(1, "INSERT INTO later SELECT 0, md5(n::text) FROM generate_series(1, 70000) n")
        commit_many(c, "later", count)
        c.kill(1)
        poll("the whole list", lambda: local(
            c, 2, "SELECT count(*) FROM nodedb.preview_discard() WHERE changes LIKE '%public.%'")
            == str(count + 2), SECONDS)
        result = discard(c, 2)
        assert any(row[4] == "f" for row in result), "some are not certified"
        for node in (2, 3):
            equal(rows(c, node, "later"), None)
            lines = set(saved_changes(c, node, result[0][6]).splitlines())
            equal(sum(line.startswith("INSERT public.later") for line in lines), count + 70000)


@long_test
def what_the_origin_commits_during_the_call_is_saved_too(_):
    with new_cluster() as c:
        make(c, "CREATE TABLE t (id int)", "CREATE TABLE later (id int)")
        mislay(c, "t", 2, 3)
        c.execute(1, "INSERT INTO t VALUES (1)")
        acknowledged = []

        def write():
            with c.connect(1) as session, contextlib.suppress(Error):
                while True:
                    session.execute("INSERT INTO later VALUES (%d)" % len(acknowledged))
                    acknowledged.append(len(acknowledged))

        writer = threading.Thread(target=write)
        writer.start()
        file = discard(c, 2)[0][6]
        writer.join()
        for node in (2, 3):
            equal(rows(c, node, "later"), None)
            saved = set(re.findall(r"later \(id = '(\d+)'\)", saved_changes(c, node, file)))
            equal([n for n in acknowledged if str(n) not in saved], [])


main()
