#!/usr/bin/env python3
"""Colocated tables are resharded in place while all nodes write, and the work survives crashes.

Each node lacks one of the groups 2 to 4. Results are compared with a database that nodedb does not
replicate.
"""
import re
import subprocess

from harness import equal, fails, fixture, long_test, main, setup, test
import replicas
from cluster import BIN, poll
from lock_sessions import Load, Sessions
from postgres import MAJOR
from scenario import (SECONDS, Session, local, make, release, same_schema, stop_applier, stopped,
                      wait_until_blocked)
import untidy

setup(nodes=3, factor=2, init_options="data_groups => 4",
      conf=["nodedb.shard_online_size = 0", "nodedb.commit_timeout = 20s",
            "nodedb.auto_rebalance = off"])

SCHEMA = """
    CREATE TABLE account (tenant int PRIMARY KEY, n int);
    CREATE TABLE entry (id bigserial PRIMARY KEY, owner int REFERENCES account, note text);
    CREATE INDEX ON entry (owner);
    CREATE TABLE receipt (entry bigint REFERENCES entry);
    CREATE VIEW balance AS SELECT tenant, n, count(id) FROM account
        LEFT JOIN entry ON owner = tenant GROUP BY tenant;
    INSERT INTO account SELECT g, 100 FROM generate_series(1, 60) g;
    INSERT INTO entry SELECT -g, 1 + g % 60, repeat(md5(g::text), 9) FROM generate_series(1, 6000) g
"""
# It changes old pages too, and keeps account.n equal to the number of entries.
WRITE = """DO $$DECLARE t int := 1 + floor(random() * 60); BEGIN
    UPDATE account SET n = n + 1 WHERE tenant = t;
    UPDATE entry SET note = note WHERE owner = t AND id = -(t + 59);
    INSERT INTO entry (owner) VALUES (t); END$$"""
QUERIES = ("SELECT tenant, n - count FROM balance ORDER BY 1",
           "SELECT tenant, count(*), max(note) FROM account JOIN entry ON owner = tenant"
           " WHERE id < 0 GROUP BY 1 ORDER BY 1",
           "SELECT g, (SELECT min(id) FROM entry WHERE owner = g) FROM generate_series(1, 60) g")


def count_shards(c, *tables):
    return [int(c.value(c.running()[0], "SELECT count(*) FROM pg_inherits"
                        " WHERE inhparent = $1::regclass", table)) for table in tables]


def groups_of_rows(c, table, column):
    return c.execute(1, "SET LOCAL nodedb.show_shards = on;"
                        " SELECT DISTINCT %s, nodedb.table_group(tableoid) FROM %s ORDER BY 1"
                     % (column, table))


def locked_copies(c):
    return [c.log(i).count("was copied under its lock") for i in c]


def await_end(c):
    for i in c.running():
        poll("the end of the plan", lambda: local(
            c, i, "SELECT count(*) FROM nodedb.shard_builds") == "0", 3 * SECONDS)


def check_rows(c):
    for query in QUERIES:
        wanted = c.execute(1, query, database=untidy.DATABASE)
        for node in c:
            equal(c.execute(node, query), wanted, "%s on node %d" % (query, node))
    equal(groups_of_rows(c, "account", "tenant"), groups_of_rows(c, "entry", "owner"))
    replicas.check_stored(c)


def next_count(c):
    return 6 if count_shards(c, "account") == [3] else 3


@fixture
def colocated_tables(c):
    replicas.wait_settled(c)
    c.execute(1, SCHEMA, database=untidy.DATABASE)
    make(c, SCHEMA, "SELECT nodedb.create_distributed_table('account', 'tenant', 3)",
         "SELECT nodedb.create_distributed_table('entry', 'owner', colocate_with => 'account')")


@test
def shards_split_and_merge_while_all_nodes_write(c):
    groups, copies = groups_of_rows(c, "account", "tenant"), locked_copies(c)
    rows = int(c.value(1, "SELECT count(*) FROM entry"))
    for node, count, level in ((2, 7, "read committed"), (3, 4, "serializable")):
        with Load(c, list(c), WRITE) as load, c.connect(node) as session:
            session.execute("SET default_transaction_isolation = '%s'" % level)
            session.execute("SET lock_timeout = '%s'" % ("1h" if node == 2 else "0"))
            load.advance()
            session.execute("SELECT nodedb.change_shard_count('account', %d)" % count)
            equal(session.value("SHOW transaction_isolation"), level)
            load.advance()
        rows += sum(load.commits)
        equal(count_shards(c, "account", "entry"), [count] * 2)
        equal(int(c.value(1, "SELECT count(*) FROM entry")), rows)
        check_rows(c)
    equal(groups_of_rows(c, "account", "tenant"), groups)
    equal(locked_copies(c), copies)
    fails("23503", c.execute, 1, "INSERT INTO entry (owner) VALUES (0)")
    fails("23503", c.execute, 2, "UPDATE account SET tenant = 0 WHERE tenant = 1")
    fails("23505", c.execute, 3, "INSERT INTO entry VALUES (-1, 1)")
    fails("23503", c.execute, 1, "INSERT INTO receipt VALUES (0)")
    c.execute(2, "INSERT INTO receipt SELECT generate_series(-20, -1)")
    fails("23503", c.execute, 3, "DELETE FROM entry WHERE id = -7")
    same_schema(c)


@long_test
def slow_writers_do_not_starve_the_switch(c):
    slow = "UPDATE account SET n = n WHERE false; SELECT pg_sleep(0.6 + random() / 2)"
    count = next_count(c)
    with Load(c, list(c) * 6, slow) as load:
        load.advance()
        with c.connect(1) as admin:
            admin.execute("SET statement_timeout = '200s'")
            admin.execute("SELECT nodedb.change_shard_count('account', $1)", count)
        load.advance()
    equal(count_shards(c, "account", "entry"), [count] * 2)
    check_rows(c)


@test
def the_pass_under_the_lock_reads_only_changed_pages(c):
    make(c, "CREATE TABLE wide (id smallint PRIMARY KEY, pad text)"
         " WITH (fillfactor = 10, autovacuum_enabled = off)",
         "INSERT INTO wide SELECT g, repeat('x', 500) FROM generate_series(1, 500) g")
    with c.connect(1) as writer, Session(c, 1, "SET deadlock_timeout = '1h'") as session:
        writer.execute("BEGIN; DELETE FROM wide WHERE id = 1")
        session.start("SELECT nodedb.create_distributed_table('wide', 'id', 2)")
        poll("the switch's wait", lambda: local(c, 1, "SELECT count(*) FROM pg_locks WHERE"
                                                " relation = 'wide'::regclass AND NOT granted")
             != "0", SECONDS)
        writer.execute("DELETE FROM wide WHERE id = 250; COMMIT")
        equal(session.end(), "ok")
    for node in c:
        equal(c.value(node, "SELECT count(*) FROM wide"), "498")
        pages = re.search(r'"wide" examined (\d+) pages', c.log(node))
        equal(int(pages[1]) <= 2, True, pages[0])


@test
def the_first_statements_on_new_shards_get_good_plans(c):
    """They wait for the switch, so they are planned under a snapshot older than the indexes."""
    make(c, "CREATE TABLE task (gone int, id numeric PRIMARY KEY, state int)"
         " WITH (autovacuum_enabled = off); ALTER TABLE task DROP gone",
         "INSERT INTO task SELECT g, g % 2 FROM generate_series(1, 6000) g")
    for node in c:
        c.execute(node, "ANALYZE task")
    for count, call in ((3, "create_distributed_table('task', 'id', 3)"),
                        (6, "change_shard_count('task', 6)")):
        with c.connect(2) as reader, Session(c, 1) as session:
            stop_applier(c, 2, "shards-taken")
            session.start("SELECT nodedb." + call)
            stopped(c, 2, "shards-taken")
            reader.send("EXPLAIN SELECT * FROM task WHERE id BETWEEN 7 AND 8")
            poll("the reader's wait", lambda: local(
                c, 2, "SELECT count(*) FROM pg_stat_activity"
                " WHERE wait_event = 'relation' AND query LIKE 'EXPLAIN%'") == "1", SECONDS)
            stop_applier(c, 2, "")
            release(c, 2, "shards-taken")
            equal(session.end(), "ok")
            plan = str(reader.result(SECONDS))
            equal(plan.count("_pkey"), count, plan)
        for node in c:
            plan = str(c.execute(node, "EXPLAIN SELECT * FROM task WHERE state = 1"))
            # From PostgreSQL 16 on, a bulk load doubles a small file, as COPY does.
            most = 3300 if MAJOR < 16 else 6600
            equal(2700 < int(re.search(r"rows=(\d+)", plan)[1]) < most, True, plan)


@test
def a_reader_of_two_tables_does_not_deadlock_with_a_replicas_switch(c):
    """The caller's setting keeps the reader from postponing the switch. The reader's own deadlock
    check still comes after a second."""
    with c.connect(2) as reader, Session(c, 1, "SET deadlock_timeout = '1h'") as session:
        reader.execute("BEGIN; PREPARE a AS TABLE account")
        session.start("SELECT nodedb.change_shard_count('account', %d)" % next_count(c))
        poll("the switch's wait", lambda: local(c, 2, "SELECT count(*) FROM pg_locks WHERE"
                                                " relation = 'account'::regclass AND NOT granted"
                                                " AND mode = 'AccessExclusiveLock'") != "0",
             SECONDS)
        reader.execute("PREPARE e AS TABLE entry; COMMIT")
        equal(session.end(), "ok")


@test
def a_replica_locks_no_shard_while_it_waits_for_the_table(c):
    """A reader of the table locks a shard next. In a transaction block, the rows are gathered."""
    make(c, "CREATE TABLE few (id smallint PRIMARY KEY)",
         "SELECT nodedb.create_distributed_table('few', 'id', 2)")
    locks = ("SELECT count(*) FROM pg_locks WHERE mode = 'AccessExclusiveLock'"
             " AND relation::regclass::text ~ '^few' AND granted = %s")
    with c.connect(2) as reader, Session(c, 1, "SET lock_timeout = '1h'") as session:
        reader.execute("BEGIN; PREPARE f AS TABLE few")
        session.start("BEGIN; SELECT nodedb.change_shard_count('few', 3); COMMIT")
        poll("the replica's wait", lambda: local(c, 2, locks % "false") != "0", SECONDS)
        equal(local(c, 2, locks % "true"), "0")
        reader.execute("COMMIT")
        equal(session.end(), "ok")
    make(c, "DROP TABLE few")


@test
def a_connected_table_is_locked_before_its_shards(c):
    """Its writer locks a shard next, and would deadlock with the command."""
    make(c, "CREATE TABLE memo (tenant smallint REFERENCES account)")
    locks = ("SELECT relation::regclass, granted FROM pg_locks"
             " WHERE mode = 'ExclusiveLock' AND relation::regclass::text ~ '^account'")
    with c.connect(1) as writer, Session(c, 1, "SET deadlock_timeout = '1h'") as session:
        writer.execute("BEGIN; UPDATE account SET n = n WHERE false")
        session.start("BEGIN; SELECT nodedb.create_distributed_table('memo', 'tenant', 2); COMMIT")
        poll("the command's wait", lambda: ("account", "f") in c.execute(1, locks), SECONDS)
        equal([name for name, _ in c.execute(1, locks) if name != "account"], [])
        writer.execute("UPDATE account SET n = n; COMMIT")
        equal(session.end(), "ok")
    make(c, "DROP TABLE memo")


@test
def older_snapshots_get_a_serialization_failure(c):
    make(c, "CREATE TABLE old (id int PRIMARY KEY, k bigserial)",
         "INSERT INTO old SELECT generate_series(1, 9)")
    for row, call in enumerate(("create_distributed_table('old', 'k', 1)",
                                "change_shard_count('old', 2)", "undistribute_table('old')",
                                "place_table('old', 3)", "place_table('old', 4)"), 1):
        if row == 4:
            make(c, "SELECT nodedb.place_table('old', 2)")
        readers = [c.connect(node) for node in c]
        for reader in readers:
            reader.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM account;"
                           " SET LOCAL enable_seqscan = off; SAVEPOINT s")
        c.execute(1, "DELETE FROM old WHERE id = $1", row)
        c.execute(replicas.node_without(c, 3), "SELECT nodedb." + call)
        c.wait_caught_up()
        for reader in readers:
            with reader:
                for sql in ("SELECT FROM old WHERE id = %d" % row, "DELETE FROM old",
                            "COPY %s TO '/dev/null'" % ("old" if row >= 3 else "old_0")):
                    fails("40001", reader.execute, sql)
                    reader.execute("ROLLBACK TO s")
                equal(reader.value("SELECT count(*) FROM account"), "60")


@test
def a_dump_fails_if_its_table_was_resharded_after_its_snapshot(c):
    def dump(*options):
        return subprocess.run([BIN + "/pg_dump", c.dsn(2, "dumped"), *options],
                              capture_output=True, text=True)

    c.execute(1, "CREATE DATABASE dumped")
    c.execute(1, "CREATE TABLE item AS SELECT 7 AS k; CREATE TABLE other AS TABLE item",
              database="dumped")
    for call in ("create_distributed_table('item', 'k', 2)", "change_shard_count('item', 3)",
                 "undistribute_table('item')"):
        with c.connect(2, database="dumped") as exporter:
            exporter.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
            snapshot = "--snapshot=" + exporter.value("SELECT pg_export_snapshot()")
            c.execute(1, "SELECT nodedb." + call, database="dumped")
            c.wait_caught_up()
            for part in "--data-only", "--schema-only":
                failed = dump(snapshot, part, "-t", "item")
                assert failed.returncode and "could not serialize" in failed.stderr, (call, failed)
            assert "\n7\n" in dump(snapshot, "-t", "other").stdout
        assert "\n7\n" in dump("-t", "item").stdout
    c.execute(1, "DROP DATABASE dumped")


@test
def rows_change_their_group_only_in_a_transaction_block(c):
    fails("0A000", c.execute, 1, "SELECT nodedb.change_shard_count('account', 2)")
    with c.connect(1) as session:
        session.execute("BEGIN; SELECT nodedb.change_shard_count('account', 2)")
        equal(session.value("SELECT count(DISTINCT tableoid) FROM entry"), "2")
        session.execute("ROLLBACK")


@test
def the_plan_resumes_after_a_crash(c):
    count = next_count(c)
    with Session(c, 1, "SET nodedb.stop_at = 'shards-step'") as session:
        session.start("SELECT nodedb.change_shard_count('account', %d)" % count)
        stopped(c, 1, "shards-step", session.pid)
        equal(c.execute(2, "SELECT table_name FROM nodedb.shard_builds WHERE state = 'queued'"),
              [("account",)])
        check_rows(c)
        c.kill(1)
        session.end()
    c.start(1)
    c.wait_ready()
    await_end(c)
    equal(count_shards(c, "account", "entry"), [count] * 2)
    check_rows(c)


@long_test
def the_switch_waits_for_a_long_reader_without_blocking_writers(c):
    with c.connect(2) as reader, Session(c, 1) as session, Load(c, [1, 3], WRITE) as load:
        reader.execute("BEGIN; SELECT count(*) FROM balance; SELECT pg_sleep(0.5)")
        with c.connect(1) as hurried:
            hurried.execute("SET lock_timeout = '1s'")
            error = fails("55P03", hurried.execute,
                          "SELECT nodedb.change_shard_count('account', %d)" % next_count(c))
            assert "another transaction" in error.detail, "it must not queue for the table"
        await_end(c)
        session.execute("SET lock_timeout = '1h'")
        session.start("SELECT nodedb.change_shard_count('account', %d)" % next_count(c))
        poll("the report of the reader", lambda: c.value(
            1, "SELECT bool_and(state = 'ready') AND count(message) > 0"
            " FROM nodedb.shard_builds WHERE node_id > 0") == "t", SECONDS)
        load.advance(10)
        reader.execute("COMMIT")
        equal(session.end(2 * SECONDS), "ok")
    check_rows(c)


def outcomes_of_a_cycle(c, sql, meanwhile=None):
    """A reader postpones the switch and runs `sql`. It or the other command waits for the call.
    Returns the outcomes of the call, the reader and the other command."""
    count = next_count(c)
    with Session(c, 2, "BEGIN; TABLE balance; SELECT pg_sleep(0.5)") as reader, \
            Session(c, 1, "SELECT pg_advisory_lock(7)") as caller, Session(c, 3) as other:
        caller.start("SELECT nodedb.change_shard_count('account', %d)" % count)
        poll("the report of the reader", lambda: c.value(
            1, "SELECT bool_and(state = 'ready') AND count(message) > 0"
            " FROM nodedb.shard_builds WHERE node_id > 0") == "t", SECONDS)
        if meanwhile:
            other.start(meanwhile.format(table=c.value(
                1, "SELECT table_name FROM nodedb.shard_builds WHERE node_id = 1")))
            poll("the other command's wait", lambda: c.execute(
                3, "SELECT FROM nodedb.locks WHERE relation IS NOT NULL OR pid = $1", other.pid))
        else:
            other.start("SELECT")
        reader.start(sql + "; COMMIT")
        outcome = caller.end(2 * SECONDS)
        caller.start("SELECT pg_advisory_unlock_all()")
        equal(caller.end(), "ok")
        outcomes = [outcome, reader.end(), other.end()]
    await_end(c)
    c.execute(1, "SELECT nodedb.change_shard_count('account', $1)", count)
    check_rows(c)
    return outcomes


@test
def a_read_only_transaction_cannot_reshard(c):
    for call in "change_shard_count('account', 9)", "undistribute_table('account')":
        fails("25006", c.execute, 1, "BEGIN READ ONLY; SELECT nodedb." + call)
    with c.connect(1) as session:
        session.execute("SET default_transaction_read_only = on")
        error = fails("25006", session.execute, "CREATE INDEX CONCURRENTLY ON account (n)")
        assert "cannot execute CREATE INDEX" in str(error), error


@test
def concurrent_index_builds_ignore_the_default_isolation_level(c):
    with c.connect(2) as session, Load(c, [1, 3], WRITE):
        session.execute("SET default_transaction_isolation = 'repeatable read'")
        for _ in range(4):
            session.execute("CREATE INDEX CONCURRENTLY passing ON account (n)")
            c.execute(2, "DROP INDEX passing")


@test
def a_reader_that_waits_for_the_caller_does_not_postpone_the_switch_for_ever(c):
    equal(outcomes_of_a_cycle(c, "SELECT pg_advisory_xact_lock(7)"), ["40P01", "ok", "ok"])


@test
def a_call_that_waits_for_another_plan_takes_part_in_deadlock_detection(c):
    make(c, "CREATE TABLE second AS SELECT 1 AS k")
    count = next_count(c)
    for call in "create_distributed_table('second', 'k', 2)", "split_group(2)":
        with Session(c, 2, "BEGIN; TABLE balance; SELECT pg_sleep(0.5)") as reader, \
                Session(c, 1) as first, Session(c, 3, "SELECT pg_advisory_lock(7)") as second:
            first.start("SELECT nodedb.change_shard_count('account', %d)" % count)
            poll("the plan", lambda: c.execute(3, "TABLE nodedb.shard_builds"), SECONDS)
            second.start("SELECT nodedb." + call)
            wait_until_blocked(c, second, first)
            reader.start("SELECT pg_advisory_xact_lock(7); COMMIT")
            outcome = second.end(2 * SECONDS)
            second.execute("SELECT pg_advisory_unlock_all()")
            equal(reader.end(), "ok")
            assert "40P01" in (outcome, first.end(2 * SECONDS)), call
        await_end(c)
        count = next_count(c)
    check_rows(c)


@long_test
def a_concurrent_index_build_gives_way_to_a_reader_that_postpones_the_switch(c):
    make(c, "CREATE TABLE apart (n int)")
    equal(outcomes_of_a_cycle(c, "LOCK apart IN SHARE MODE",
                              "CREATE INDEX CONCURRENTLY ON apart (n)"), ["ok"] * 3)
    make(c, "DROP TABLE apart")


@long_test
def a_concurrent_reindex_that_waits_for_the_builder_lets_both_finish(c):
    equal(outcomes_of_a_cycle(c, "SELECT", "REINDEX TABLE CONCURRENTLY {table}"), ["ok"] * 3)


@long_test
def a_canceled_call_stops_and_can_be_repeated(c):
    before = count_shards(c, "account")
    with Session(c, 1, "SET nodedb.stop_at = 'shards-step'") as session:
        session.start("SELECT nodedb.change_shard_count('account', 5)")
        stopped(c, 1, "shards-step", session.pid)
        c.execute(1, "SELECT pg_cancel_backend($1)", session.pid)
        equal(session.end(), "57014")
    await_end(c)
    equal(count_shards(c, "account", "entry"), before + [5])
    with c.connect(2) as session:
        session.execute("SET nodedb.shard_online_size = '1GB'")
        session.execute("DO $$BEGIN PERFORM nodedb.change_shard_count('account', 5);"
                        " ASSERT (SELECT count(*) FROM account) = 60; END$$")
    check_rows(c)


@long_test
def a_replica_moves_during_the_copy(c):
    source, target = replicas.holders(c, 2)[0], replicas.node_without(c, 2)
    third, copies = replicas.holders(c, 2)[1], locked_copies(c)
    stop_applier(c, third, "shards-copied")
    with Session(c, target) as session:
        session.start("SELECT nodedb.change_shard_count('account', %d)" % next_count(c))
        stopped(c, third, "shards-copied")
        replicas.move(c, 2, source, target)
        stop_applier(c, third, "")
        release(c, third, "shards-copied")
        equal(session.end(2 * SECONDS), "ok")
    check_rows(c)
    equal(locked_copies(c), copies)
    replicas.move(c, 2, target, source)


@long_test
def small_tables_are_spread_and_keep_their_owners_rights(c):
    make(c, "CREATE ROLE tenant_owner")
    for table in ("one", "two", "alien"):
        make(c, "CREATE TABLE {0} (k text PRIMARY KEY); ALTER TABLE {0} OWNER TO {1};"
             " SELECT nodedb.create_distributed_table('{0}', 'k', 2)"
             .format(table, "CURRENT_USER" if table == "alien" else "tenant_owner"))
    with c.connect(1) as session, Load(c, list(c), "INSERT INTO two VALUES (random())") as load:
        session.execute("SET nodedb.shard_online_size = '1GB'; SET ROLE tenant_owner")
        load.advance()
        session.execute("SELECT nodedb.change_shard_count('one', 3)")
        equal(sum('"alien"' in notice for notice in session.notices), 1)
        session.execute("SELECT nodedb.change_shard_count('one', 6, colocated => false)")
    equal(count_shards(c, "one", "two", "alien"), [6, 3, 2])
    equal(c.value(2, "SELECT nodedb.table_group('two_2')"), "4")
    equal(int(c.value(3, "SELECT count(*) FROM two")), sum(load.commits))


@long_test
def time_partitions_are_sharded_online_and_resumed(c):
    partition = ("CREATE TABLE log_m{0} PARTITION OF log FOR VALUES IN ({0});"
                 " INSERT INTO log SELECT g, {0} FROM generate_series(1, 60) g")
    make(c, "CREATE TABLE log (tenant int REFERENCES account, month int) PARTITION BY LIST (month)",
         partition.format(1), partition.format(2))
    copies = locked_copies(c)
    with Session(c, 1, "SET nodedb.stop_at = 'shards-step'") as session:
        session.start("SELECT nodedb.create_distributed_table('log', 'tenant',"
                      " colocate_with => 'account')")
        stopped(c, 1, "shards-step", session.pid)
        c.execute(1, "CHECKPOINT")
        c.kill(1)
        session.end()
    c.start(1)
    c.wait_ready()
    await_end(c)
    with Load(c, list(c), "INSERT INTO log VALUES (1 + floor(random() * 60), 2)") as load:
        c.execute(2, "SELECT nodedb.change_shard_count('log', 4)")
    equal(locked_copies(c), copies)
    make(c, partition.format(3))
    equal(count_shards(c, "account", "log_m1", "log_m2", "log_m3"), [4] * 4)
    equal(groups_of_rows(c, "log", "tenant"), groups_of_rows(c, "account", "tenant"))
    equal(int(c.value(3, "SELECT count(*) FROM log JOIN account USING (tenant)")),
          180 + sum(load.commits))
    make(c, "DROP TABLE log")


UNDER_LOCK = "SET nodedb.shard_online_size = '1MB'; SET statement_timeout = '30s'"


def create_monthly(c, name):
    make(c, f"CREATE TABLE {name} (id int, month int, PRIMARY KEY (id, month))"
         f" PARTITION BY LIST (month); CREATE TABLE {name}_a PARTITION OF {name} FOR VALUES IN (0)",
         f"SELECT nodedb.create_distributed_table('{name}', 'id', 3)")


@test
def a_move_does_not_show_its_transaction_newer_rows(c):
    create_monthly(c, "kept")
    make(c, "CREATE TABLE staged (LIKE kept); INSERT INTO staged SELECT generate_series(1, 9), 1")
    for command in ("SELECT nodedb.create_distributed_table('staged', 'id', 3)",
                    "SELECT nodedb.change_shard_count('staged', 2)",
                    "SELECT nodedb.undistribute_table('staged');"
                    "SELECT nodedb.place_table('staged', 2)",
                    "SELECT nodedb.place_table('staged', 3)",
                    "ALTER TABLE kept ATTACH PARTITION staged FOR VALUES IN (1)"):
        for node, level, change in ((1, "REPEATABLE READ", "INSERT INTO staged VALUES (0, 1)"),
                                    (2, "SERIALIZABLE", "UPDATE staged SET id = 0 WHERE id = 0"),
                                    (3, "REPEATABLE READ", "DELETE FROM staged WHERE id = 0")):
            with Session(c, node, UNDER_LOCK) as session:
                begin = f"BEGIN ISOLATION LEVEL {level}; TABLE staged"
                session.execute(begin)
                c.execute(1, change)
                fails("40001", session.execute, command)
                session.execute("ROLLBACK")
                session.execute(begin + "; UPDATE staged SET month = 1 WHERE id > 5")
                session.execute(command)
                session.execute("COMMIT" if node == 3 else "ROLLBACK")
    equal(c.value(2, "SELECT count(*) FROM kept"), "9")
    make(c, "DROP TABLE kept")


@test
def attaching_a_partition_admits_readers_and_writers(c):
    create_monthly(c, "report")
    count = "SELECT count(*) FROM report"
    for month in 1, 2:
        make(c, f"CREATE TABLE added{month} (LIKE report);"
             f"INSERT INTO added{month} SELECT generate_series(1, 9), {month};"
             f"SELECT nodedb.place_table('added{month}', {month})")
        with Session(c, 1, UNDER_LOCK) as session, \
                Session(c, 1) as near, Session(c, 2) as far:
            for reader in near, far:
                reader.execute("BEGIN; DELETE FROM report WHERE id < 0;" + count)
            session.execute(
                f"BEGIN; ALTER TABLE report ATTACH PARTITION added{month} FOR VALUES IN ({month})")
            equal([int(c.value(i, count)) for i in c], [9 * (month - 1)] * 3)
            session.execute("COMMIT")
            equal([int(c.value(i, count)) for i in c], [9 * month] * 3)
            for reader in near, far:
                reader.execute(count + "; COMMIT")
        equal(count_shards(c, f"added{month}"), [3])
    make(c, "DROP TABLE report")


@test
def attaching_waits_for_the_readers_of_the_default_partition(c):
    create_monthly(c, "rotated")
    make(c, "CREATE TABLE rest PARTITION OF rotated DEFAULT", "CREATE TABLE fresh (LIKE rotated)")
    for node in c:
        with Sessions(c) as s:
            reader, admin = s.on(node, "BEGIN; DECLARE c CURSOR FOR TABLE rotated"), s.on(1)
            admin.wait_for(reader, f"BEGIN; {UNDER_LOCK}; ALTER TABLE rotated"
                                   " ATTACH PARTITION fresh FOR VALUES IN (1); ROLLBACK")
            reader.run("FETCH ALL c; COMMIT")
            equal(admin.outcome(), "ok")
    make(c, "DROP TABLE rotated, fresh")


@test
def a_new_partition_allows_row_locks_in_the_tables_that_it_references(c):
    create_monthly(c, "posted")
    make(c, "CREATE TABLE journal (id int PRIMARY KEY, n int); INSERT INTO journal VALUES (1, 0)",
         "SELECT nodedb.create_distributed_table('journal', 'id', 3)",
         "ALTER TABLE posted ADD FOREIGN KEY (id) REFERENCES journal")
    for node in c:
        for name, command in (
                ("made", "CREATE TABLE made PARTITION OF posted FOR VALUES IN (1)"),
                ("joined", "CREATE TABLE joined (LIKE posted);"
                           " ALTER TABLE posted ATTACH PARTITION joined FOR VALUES IN (1)")):
            with Sessions(c) as s:
                writer = s.on(node, "BEGIN; SELECT FROM journal FOR UPDATE")
                admin = s.on(1, f"{UNDER_LOCK}; BEGIN; {command}")
                writer.wait_for(admin, "UPDATE journal SET n = n + 1")
                admin.run("COMMIT")
                equal(writer.outcome(), "ok")
                writer.run("INSERT INTO posted VALUES (1, 1); COMMIT")
            equal(count_shards(c, name), [3])
            fails("23503", c.execute, node, "DELETE FROM journal")
            make(c, f"DROP TABLE {name}")
    equal(c.value(2, "SELECT n FROM journal"), "6")
    make(c, "DROP TABLE posted, journal")


@test
def a_new_empty_partition_fails_no_older_snapshot(c):
    create_monthly(c, "daily")
    make(c, "INSERT INTO daily VALUES (1, 0)")
    other = "SELECT FROM account LIMIT 1"
    with Sessions(c) as s:
        readers = [s.on(node, f"BEGIN ISOLATION LEVEL REPEATABLE READ; {other}") for node in c]
        make(c, "CREATE TABLE today PARTITION OF daily FOR VALUES IN (1)",
             "INSERT INTO daily SELECT generate_series(1, 9), 1")
        equal([reader.run("SELECT count(*) FROM daily") for reader in readers], [[("1",)]] * 3)
    equal(count_shards(c, "today"), [3])
    make(c, "DROP TABLE daily")


@test
def a_partition_that_is_added_during_sharding_fails_no_writer(c):
    make(c, "CREATE TABLE head (id int PRIMARY KEY);"
            "CREATE TABLE line (id int REFERENCES head, month int) PARTITION BY LIST (month);"
            "CREATE TABLE early PARTITION OF line FOR VALUES IN (1)")
    with Sessions(c) as s:
        admin = s.on(1, "SET nodedb.stop_at = 'shards-step'")
        admin.connection.send("SELECT nodedb.create_distributed_table('line', 'id', 3)")
        stopped(c, 1, "shards-step")
        c.execute(2, "CREATE TABLE late PARTITION OF line FOR VALUES IN (2)")
        writer = s.on(2, "BEGIN; INSERT INTO head VALUES (1)")
        release(c, 1, "shards-step")
        poll("a wait for the writer", lambda: c.execute(
            2, "SELECT FROM nodedb.locks WHERE blocker_node = 2 AND blocker_pid = $1", writer.pid))
        writer.run("INSERT INTO line VALUES (1, 2); COMMIT")
        stopped(c, 1, "shards-step")
        release(c, 1, "shards-step")
        equal(admin.outcome(), "ok")
    equal(count_shards(c, "early", "late"), [3, 3])
    equal(c.value(3, "SELECT count(*) FROM late"), "1")
    make(c, "DROP TABLE line, head")


@test
def sharding_ends_a_cycle_through_the_earlier_locks_of_its_transaction(c):
    make(c, "CREATE TABLE outside (id int PRIMARY KEY); INSERT INTO outside VALUES (1), (2);"
            "CREATE TABLE held (id int PRIMARY KEY REFERENCES outside, n int);"
            "INSERT INTO held VALUES (1, 0)")
    for node in c:
        for write in "UPDATE held SET n = 1", "SELECT pg_advisory_xact_lock(5)":
            with Sessions(c) as s:
                writer = s.on(node, "BEGIN; SET deadlock_timeout = '1ms';"
                                    " SELECT FROM held FOR UPDATE")
                admin = s.on(1, f"BEGIN; {UNDER_LOCK}; SET deadlock_timeout = '100ms';"
                                " SELECT pg_advisory_xact_lock(5); LOCK held IN SHARE MODE")
                writer.wait_for(admin, write)
                admin.connection.send("SELECT nodedb.create_distributed_table('held', 'id', 3)")
                postgres_decides = node == 1 and "advisory" in write
                equal((admin.outcome(), writer.outcome()),
                      ("40P01", "ok") if postgres_decides else ("ok", "40001"), f"{write}, {node}")
    make(c, "DROP TABLE held, outside")


@test
def lock_timeout_ends_a_replicas_wait_for_connected_tables(c):
    make(c, "CREATE TABLE head (id int PRIMARY KEY); CREATE TABLE tail (id int REFERENCES head)")
    with Session(c, 1, UNDER_LOCK) as session, Session(c, 2) as reader:
        reader.execute("BEGIN; TABLE tail")
        fails("55P03", session.execute, "BEGIN; SET LOCAL lock_timeout = '1s';"
              "SELECT nodedb.create_distributed_table('tail', 'id', 2); COMMIT")
    make(c, "DROP TABLE tail, head")


@test
def only_includes_the_shards_in_a_global_key_and_a_rename(c):
    make(c, "CREATE TABLE whole (id int, a int CONSTRAINT low CHECK (a < 9))",
         "SELECT nodedb.create_distributed_table('whole', 'id', 2)",
         "CREATE UNIQUE INDEX ON ONLY whole (a)", "INSERT INTO whole VALUES (1, 1)")
    for node in c:
        fails("23505", c.execute, node, "INSERT INTO whole VALUES ($1, 1)", node)
    make(c, "ALTER TABLE ONLY whole RENAME a TO b",
         "ALTER TABLE ONLY whole RENAME CONSTRAINT low TO small",
         "CREATE UNIQUE INDEX stepwise ON ONLY whole (id, b)",
         *(f"CREATE UNIQUE INDEX step{i} ON whole_{i} (id, b);"
           f"ALTER INDEX stepwise ATTACH PARTITION step{i}" for i in (0, 1)))
    same_schema(c)
    make(c, "DROP TABLE whole")


@test
def reindex_uses_the_new_body_of_an_inlined_function(c):
    define = "CREATE OR REPLACE FUNCTION shift(int) RETURNS int IMMUTABLE RETURN $1 + %d"
    make(c, define % 0, "CREATE TABLE shifted (id int PRIMARY KEY, a int)",
         "SELECT nodedb.create_distributed_table('shifted', 'id', 3)",
         "CREATE UNIQUE INDEX ON shifted (shift(a))")
    with Session(c, 2, "SET enable_seqscan = off") as old:
        old.execute("INSERT INTO shifted SELECT g, g FROM generate_series(1, 9) g")
        for by in 100, 200:
            old.execute("UPDATE shifted SET a = a")
            c.execute(1, define % by)
            with Session(c, 1) as fresh:
                (fresh if by == 100 else old).execute("REINDEX TABLE shifted")
            equal(old.execute("SELECT count(*) FROM shifted WHERE shift(a) > $1", by), [("9",)])
            for a in range(1, 10):
                fails("23505", old.execute, "INSERT INTO shifted VALUES (0, $1)", a)
    make(c, "DROP TABLE shifted")


@test
def a_rewrite_gives_all_nodes_the_keys_of_a_replaced_function(c):
    define = "CREATE OR REPLACE FUNCTION lift(int) RETURNS int IMMUTABLE RETURN $1 + %d"
    make(c, define % 0, "CREATE ROLE outsider", "CREATE TABLE lifted (id int PRIMARY KEY, a int)",
         "CREATE UNIQUE INDEX ON lifted (lift(a))",
         "INSERT INTO lifted SELECT g, g FROM generate_series(1, 9) g")
    shifts = iter(range(100, 10000, 100))

    def check_rewrite(command, found="9", role="NONE"):
        by = next(shifts)
        c.execute(1, define % by)
        with Session(c, 2, "SET ROLE " + role) as session:
            session.execute(command)
        for node in c:
            equal(c.value(node, "SET LOCAL enable_seqscan = off;"
                          f" SELECT count(*) FROM lifted WHERE lift(a) > {by}"), found)

    for command in ("VACUUM FULL lifted", "CLUSTER lifted USING lifted_pkey", "CLUSTER",
                    "BEGIN; CLUSTER lifted; COMMIT"):
        check_rewrite(command)
    check_rewrite("VACUUM FULL lifted", found="0", role="outsider")
    make(c, "SELECT nodedb.create_distributed_table('lifted', 'id', 3)", "REINDEX TABLE lifted")
    check_rewrite("VACUUM FULL lifted")
    check_rewrite("CLUSTER lifted USING lifted_pkey")
    make(c, "DROP TABLE lifted", "DROP ROLE outsider")


@long_test
def another_node_finishes_the_plan_of_a_lost_one(c):
    """The lost node later splits its own rows when it replays the changes."""
    replicas.set_factor(c, 3)
    stop_applier(c, 2, "shards-copied")
    with Session(c, 1) as session:
        session.start("SELECT nodedb.change_shard_count('account', 8)")
        stopped(c, 2, "shards-copied")
        c.kill(1)
        session.end()
    stop_applier(c, 2, "")
    release(c, 2, "shards-copied")
    await_end(c)
    equal(count_shards(c, "account", "entry"), [8] * 2)
    c.start(1)
    c.wait_ready()
    check_rows(c)
    replicas.set_factor(c, 2)


main()
