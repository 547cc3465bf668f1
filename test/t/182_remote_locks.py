#!/usr/bin/env python3
"""Locks on rows that a node does not store, and the branches through which it reaches them.

Nodes 1 and 2 hold the group, and node 3 does not. No statement is retried, so a lock that fails to
order two transactions shows as 40001.
"""
import itertools

from harness import equal, fails, long_test, main, poll, setup, test
import replicas
from lock_sessions import (Load, Sessions, check_bulk_removal, check_deferred_removal,
                           check_order_of_searched_values, check_range_removal,
                           check_upsert_of_replaced_row)
from scenario import release, stop_applier, stopped
from unprepared import unprepared

BRANCHES_MAX = 4
setup(nodes=3, factor=2, init_options="data_groups => 2",
      conf=["deadlock_timeout = 100ms", f"nodedb.max_branches = {BRANCHES_MAX}"])

GROUP = 2
REMOTE = 3
EVERYWHERE = (1, 2, REMOTE, REMOTE, REMOTE)


def lead_from(c, node):
    c.execute(node, "SELECT nodedb.transfer_leadership($1, $2)", GROUP, node)
    poll("the new leader", lambda: c.value(
        REMOTE, "SELECT leader FROM nodedb.groups WHERE group_id = $1", GROUP) == str(node))


def make_counters(c, name, rows=3):
    """Create a table whose rows node 3 reaches through a branch on node 1."""
    replicas.place(c, GROUP, [1, 2])
    lead_from(c, 1)
    c.execute(1, f"""
        CREATE TABLE {name} (id int PRIMARY KEY, n int NOT NULL DEFAULT 0);
        SELECT nodedb.place_table('{name}', {GROUP})""")
    c.execute(1, f"INSERT INTO {name} SELECT generate_series(1, {rows})")


def branches_of(c, session, node=1):
    return [row[0] for row in c.execute(
        node, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'nodedb branch'"
        " AND application_name = $1", f"node {REMOTE}, pid {session.pid}", consistency="local")]


def lock_requests(c):
    return int(c.value(REMOTE, "SELECT value FROM nodedb.metrics WHERE name = $1",
                       "nodedb_lock_requests_total"))


@test
def sessions_without_the_rows_wait_for_each_other(c):
    make_counters(c, "waits")
    with Sessions(c) as s:
        holder = s.on(REMOTE, "BEGIN; UPDATE waits SET n = 1 WHERE id = 1; SAVEPOINT a;"
                      " SELECT FROM waits WHERE id = 2 FOR UPDATE")
        other, replica = s.on(REMOTE), s.on(1)
        for session in (other, replica):
            fails("55P03", session.run, "SELECT FROM waits WHERE id = 1 FOR SHARE NOWAIT")
            fails("55P03", session.run, "SET LOCAL lock_timeout = 20; DELETE FROM waits")
            equal(session.run("SELECT id FROM waits FOR UPDATE SKIP LOCKED"), [("3",)])
        other.wait_for(holder, "UPDATE waits SET n = 5 WHERE id = 2")
        poll("pg_blocking_pids()", lambda: c.value(
            REMOTE, "SELECT pg_blocking_pids($1)", other.pid) == "{%s}" % holder.pid)
        holder.run("ROLLBACK TO a")
        equal(other.outcome(), "ok")
        other.wait_for(holder, "UPDATE waits SET n = n + 1 WHERE id = 1 RETURNING n")
        holder.run("COMMIT")
        equal(other.result(), [("2",)])
        for _ in range(10):
            for session in (holder, other, replica):
                session.run("SELECT FROM waits FOR UPDATE NOWAIT")


@test
def do_nothing_waits_for_a_deletion_under_an_exclusion_constraint(c):
    make_counters(c, "booked")
    for nodes in (2, REMOTE), (REMOTE, 2):
        check_range_removal(c, "booked", *nodes)


@test
def on_conflict_holds_no_deleted_row_while_it_waits(c):
    make_counters(c, "unread")
    check_upsert_of_replaced_row(c, "replaced", (1, REMOTE, 2),
                                 f"SELECT nodedb.place_table('%s', {GROUP})")


@test
def on_conflict_holds_no_later_value_while_it_waits(c):
    make_counters(c, "unsearched")
    check_order_of_searched_values(c, "searched", (1, REMOTE, 2),
                                   f"SELECT nodedb.place_table('%s', {GROUP})")


@test
def a_change_of_a_deleted_row_does_not_wait_for_its_values(c):
    """It would hold the row's lock, which the transaction that has inserted the key again needs."""
    make_counters(c, "reborn")
    for change in "DELETE FROM reborn", "UPDATE reborn SET id = 9":
        with Sessions(c) as s:
            remover, waiter, inserter = s.on(1, "BEGIN"), s.on(REMOTE), s.on(2, "BEGIN")
            remover.run("DELETE FROM reborn WHERE id = 1")
            waiter.wait_for(remover, change + " WHERE id + 0 = 1 RETURNING id")
            inserter.wait_for(remover, "INSERT INTO reborn VALUES (1, 0)")
            remover.run("COMMIT")
            inserter.result()
            equal(waiter.result(), [])
            inserter.run("UPDATE reborn SET n = 1 WHERE id = 1; COMMIT")


@test
def a_refused_duplicate_blocks_no_writer_of_its_row(c):
    """The update writes index entries, which would wait for a stored duplicate."""
    make_counters(c, "existing")
    c.execute(1, "CREATE INDEX ON existing (n)")
    for statement in ("INSERT INTO existing VALUES (1, 0)",
                      "INSERT INTO existing VALUES (101, 0), (1, 0), (102, 0)",
                      "COPY existing FROM PROGRAM 'echo 101,0; echo 1,0' (FORMAT csv)",
                      "UPDATE existing SET id = 1 WHERE id = 2",
                      "INSERT INTO existing VALUES (2, 0) ON CONFLICT (id) DO UPDATE SET id = 1"):
        with Sessions(c) as s:
            inserter = s.on(REMOTE, "BEGIN; SET nodedb.stop_at = 'remote-duplicate'")
            inserter.connection.send(statement)
            stopped(c, REMOTE, "remote-duplicate")
            for node in 1, 2:
                s.on(node, "SET lock_timeout = '10s'; UPDATE existing SET n = n + 1 WHERE id = 1")
            release(c, REMOTE, "remote-duplicate")
            equal(inserter.outcome(), "23505", statement)


@test
def a_change_between_the_rows_of_a_copy_does_not_hide_a_duplicate(c):
    make_counters(c, "copied")
    make_counters(c, "noted", rows=0)
    c.execute(1, """
        CREATE FUNCTION note(id int) RETURNS boolean LANGUAGE sql
            AS 'INSERT INTO noted VALUES (id, 0) RETURNING true';
        CREATE FUNCTION ignore() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
        CREATE TRIGGER note AFTER INSERT ON copied FOR EACH ROW WHEN (note(NEW.id))
            EXECUTE FUNCTION ignore()""")
    copy = "COPY copied FROM PROGRAM 'echo 101,0; echo %d,0' (FORMAT csv)"
    with Sessions(c) as s:
        session = s.on(REMOTE, "BEGIN; SAVEPOINT before")
        fails("23505", session.run, copy % 1)
        session.run("ROLLBACK TO before; " + copy % 102 + "; COMMIT")
    equal(c.value(1, "SELECT array_agg(id ORDER BY id) FROM noted"), "{101,102}")


@test
def a_queued_change_that_names_a_renamed_table_asks_for_a_retry(c):
    make_counters(c, "described")
    c.execute(1, "CREATE TABLE subject (); ALTER TABLE described ADD about regclass")
    with Sessions(c) as s:
        writer = s.on(REMOTE, "BEGIN; UPDATE described SET about = 'subject' WHERE id = 1")
        c.execute(1, "ALTER TABLE subject RENAME TO topic")
        fails("40001", writer.run, "UPDATE described SET n = 1; COMMIT")


@test
def do_nothing_finds_a_row_that_is_updated_during_its_search(c):
    make_counters(c, "sought")
    c.execute(1, "CREATE INDEX ON sought (n)")
    with Sessions(c) as s:
        updater, inserter = s.on(1, "SET nodedb.stop_at = ''"), s.on(REMOTE, "BEGIN")
        stop_applier(c, 1, "dirty-fetch")
        try:
            inserter.connection.send("INSERT INTO sought VALUES (1), (9) ON CONFLICT DO NOTHING")
            stopped(c, 1, "dirty-fetch")
            updater.run("UPDATE sought SET n = 1 WHERE id = 1")
        finally:
            stop_applier(c, 1, "")
        poll("the INSERT",
             lambda: release(c, 1, "dirty-fetch") == 0 and not inserter.connection.waiting())
        equal(inserter.outcome(), "ok")


@test
def an_earlier_search_of_the_statement_does_not_hide_a_duplicate(c):
    make_counters(c, "rekeyed")
    fails("23505", c.execute, REMOTE, """
        WITH first AS (INSERT INTO rekeyed VALUES (1, 0) ON CONFLICT (id) DO UPDATE SET id = 9
                       RETURNING 2 AS id)
        INSERT INTO rekeyed VALUES ((SELECT id FROM first), 0)""")


@long_test
def a_duplicate_is_found_while_its_row_moves_to_an_earlier_page(c):
    """A scan that meets the new version before the commit, and the old one after, sees neither."""
    make_counters(c, "wandering", rows=0)
    c.execute(1, "ALTER TABLE wandering ADD pad text, ALTER pad SET STORAGE PLAIN,"
                 " SET (autovacuum_enabled = off)")
    large = "repeat('x', 8050)"
    with Sessions(c) as s:
        updater, inserter = s.on(1), s.on(REMOTE)
        updater.run(f"BEGIN; INSERT INTO wandering SELECT -i, 0, {large}"
                    " FROM generate_series(1, 100) i; ROLLBACK")
        updater.run(f"INSERT INTO wandering VALUES (1, 0, {large})")
        updater.run("VACUUM wandering")
        s.on(1, "BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE wandering")  # prevents pruning
        for attempt in range(1500):
            updater.run("BEGIN; UPDATE wandering SET pad = repeat('x', 100)")
            inserter.run("BEGIN")
            inserter.connection.send("INSERT INTO wandering VALUES (1), (2)")
            updater.run(f"SELECT count(*) FROM generate_series(1, {attempt * 10})")
            updater.run("COMMIT")
            equal(inserter.outcome(), "23505")
            inserter.run("ROLLBACK")
            updater.run(f"UPDATE wandering SET pad = {large}")


@test
def a_deferred_duplicate_can_be_removed_on_any_node(c):
    make_counters(c, "unused")
    for remover, inserter in (2, REMOTE), (REMOTE, 1), (REMOTE, REMOTE):
        check_deferred_removal(c, f"seats{remover}{inserter}", remover, inserter,
                               f"SELECT nodedb.place_table('%s', {GROUP})")


@test
def an_insert_waits_for_the_bulk_removal_of_its_key(c):
    make_counters(c, "purged")
    for nodes in (2, REMOTE), (REMOTE, 2), (REMOTE, REMOTE):
        check_bulk_removal(c, "purged", *nodes)


@test
def hot_rows_upserts_and_jobs_need_no_retry(c):
    make_counters(c, "hot")
    make_counters(c, "jobs", rows=1000)
    with Load(c, EVERYWHERE, "UPDATE hot SET n = n + 1 WHERE id = 1") as updates:
        updates.advance(10)
    with Load(c, EVERYWHERE, "INSERT INTO hot VALUES (7, 1)"
              " ON CONFLICT (id) DO UPDATE SET n = hot.n + 1") as upserts:
        upserts.advance(10)
    with Load(c, EVERYWHERE, """
            UPDATE jobs SET n = n + 1 WHERE id = (
                SELECT id FROM jobs WHERE n = 0 ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED)
            """) as jobs:
        jobs.advance(10)
    equal(c.execute(REMOTE, "SELECT n FROM hot WHERE id IN (1, 7) ORDER BY id"),
          [(str(sum(updates.commits)),), (str(sum(upserts.commits)),)])
    equal(c.execute(REMOTE, "SELECT max(n), sum(n) FROM jobs"),
          [("1", str(min(1000, sum(jobs.commits))))])


@test
def a_table_lock_does_not_block_its_own_branch(c):
    make_counters(c, "own")
    update = "UPDATE own SET n = n + 1 WHERE id = 1"
    with Sessions(c) as s:
        holder, other = s.on(REMOTE), s.on(1)
        for first, second in (("LOCK own", update), (update, "LOCK own NOWAIT"),
                              ("LOCK own IN SHARE MODE", update + "; LOCK own")):
            holder.run(f"BEGIN; {first}; {second}")
            other.wait_for(holder, "SELECT n FROM own WHERE id = 1")
            wanted = holder.run(update + " RETURNING n")
            holder.run("COMMIT")
            equal(other.outcome(), "ok")
            equal(other.run("SELECT n FROM own WHERE id = 1"), wanted)


@test
def a_lost_table_lock_loses_no_update(c):
    """The holder takes no cluster locks, as if its node had stalled."""
    make_counters(c, "lost")
    c.execute(1, f"""
        CREATE TABLE mutex (); CREATE VIEW lost_view AS TABLE lost; CREATE TABLE near (n int);
        SELECT nodedb.place_table('mutex', {GROUP})""")
    deposit = "UPDATE lost SET n = n + 10 WHERE id = 1"
    with Sessions(c) as s:
        holder, other = s.on(REMOTE, "SET nodedb.debug_skip_locks = 100"), s.on(2)
        for mine, theirs, write in (
                ("lost IN EXCLUSIVE MODE", deposit, "UPDATE lost SET n = -1 WHERE id = 1"),
                ("lost_view IN SHARE MODE", deposit, "UPDATE lost SET n = -1 WHERE id = 1"),
                ("lost IN SHARE MODE", deposit, "INSERT INTO near VALUES (-1)"),
                ("mutex", "SET nodedb.debug_skip_locks = 100; BEGIN; LOCK mutex;"
                 f" {deposit}; COMMIT", "UPDATE lost SET n = -1 WHERE id = 1")):
            holder.run(f"BEGIN; LOCK {mine}; SELECT n FROM lost WHERE id = 1")
            other.run(theirs)
            c.wait_caught_up()
            fails("40001", holder.run, write + "; COMMIT")
            holder.run("ROLLBACK")
        holder.run("BEGIN; SAVEPOINT s; LOCK lost; ROLLBACK TO s")
        other.run(deposit)
        holder.run(deposit + "; COMMIT")
    equal(c.execute(1, "SELECT n FROM lost WHERE id = 1 UNION ALL TABLE near"), [("60",)])


@test
def an_index_keeps_its_name_while_a_transaction_uses_it(c):
    make_counters(c, "renamed")
    with Sessions(c) as s:
        reader = s.on(REMOTE, "SET enable_seqscan = off; BEGIN;"
                      " DECLARE a CURSOR FOR SELECT id FROM renamed WHERE id = 2")
        other = s.on(1)
        other.wait_for(reader, "ALTER INDEX renamed_pkey RENAME TO renamed_id")
        equal(reader.run("FETCH a"), [("2",)])
        reader.run("COMMIT")
        equal(other.outcome(), "ok")


@long_test
def a_query_outlives_the_concurrent_rebuild_of_its_index(c):
    make_counters(c, "rebuilt")
    with Sessions(c) as s:
        older = s.on(REMOTE, "BEGIN; DECLARE a CURSOR FOR SELECT FROM pg_class")
        rebuild = s.on(REMOTE)
        rebuild.wait_for(older, "REINDEX INDEX CONCURRENTLY rebuilt_pkey")
        reader = s.on(REMOTE, "SET enable_seqscan = off; BEGIN;"
                      " DECLARE a CURSOR FOR SELECT id FROM rebuilt WHERE id = 2")
        older.run("COMMIT")
        poll("the new index", lambda: reader.run(
            "SELECT 1 FROM pg_class WHERE relname = 'rebuilt_pkey_ccold'"))
        equal(reader.run("FETCH a"), [("2",)])
        reader.run("COMMIT")
        equal(rebuild.outcome(), "ok")


@long_test
def a_table_lock_on_a_replica_follows_the_commits_of_a_node_without_the_rows(c):
    make_counters(c, "migrated")
    with Load(c, (REMOTE,) * 2, "UPDATE migrated SET n = n + 1 WHERE id = 1") as load:
        for i in range(20):
            load.advance(1)
            c.execute(2, "BEGIN; LOCK migrated; SELECT n FROM migrated; COMMIT")
            c.execute(2, f"ALTER TABLE migrated ADD c{i} int")


@test
def a_deadlock_with_the_reservation_of_a_node_without_the_group_has_a_victim(c):
    """Many row locks are certified by their table's key, which the index build has reserved."""
    make_counters(c, "reserved", rows=300)
    make_counters(c, "written")
    with Sessions(c) as s:
        bulk = s.on(1, "SET nodedb.bulk_keys = 100; SET nodedb.commit_timeout = '10min'; BEGIN;"
                       " SELECT pg_advisory_xact_lock(8); SELECT FROM reserved FOR UPDATE;"
                       " UPDATE written SET n = 1")
        changer = s.on(REMOTE, "BEGIN; CREATE INDEX ON reserved (n)")
        changer.wait_for(bulk, "SELECT pg_advisory_xact_lock(8)")
        bulk.connection.send("COMMIT")
        outcomes = sorted((changer.outcome(), bulk.outcome()))
        equal(outcomes in (["40001", "ok"], ["40P01", "ok"]), True, str(outcomes))


@test
def a_queued_schema_change_gives_way_to_a_bulk_change_that_its_blocker_waits_for(c):
    make_counters(c, "altered")
    make_counters(c, "swept", rows=300)
    with Sessions(c) as s:
        holder = s.on(1, "BEGIN; UPDATE altered SET n = 1 WHERE id = 1")
        bulk = s.on(REMOTE, "SET nodedb.bulk_keys = 100; BEGIN; UPDATE swept SET n = 1")
        changer = s.on(2)
        changer.wait_for(holder, "ALTER TABLE altered ADD extra int")
        holder.wait_for(bulk, "UPDATE swept SET n = n + 1 WHERE id = 290; COMMIT")
        bulk.connection.send("UPDATE altered SET n = 2 WHERE id = 2; COMMIT")
        equal((bulk.outcome(), holder.outcome(), changer.outcome()), ("ok", "ok", "ok"))
    equal(c.value(2, "SELECT n FROM swept WHERE id = 290"), "2")


@test
def a_deadlock_across_a_branch_has_one_victim(c):
    """Without cluster locks, a transaction waits in its branch's heap."""
    make_counters(c, "crossed")
    c.execute(1, "CREATE TABLE everywhere (id int PRIMARY KEY); INSERT INTO everywhere VALUES (1)")
    row, other_row = "SELECT FROM crossed WHERE id = 1 FOR UPDATE", "DELETE FROM everywhere"
    with Sessions(c) as s:
        replica = s.on(1, "BEGIN; " + row)
        remote = s.on(REMOTE, "BEGIN; " + other_row + "; SET nodedb.row_locks = off; SAVEPOINT a")
        fails("55P03", remote.run, "SET LOCAL lock_timeout = 20; " + row)
        remote.run("ROLLBACK TO a; RELEASE a")
        remote.wait_for(replica, row)
        replica.connection.send(other_row)
        equal(sorted((remote.outcome(), replica.outcome())), ["40P01", "ok"])


@long_test
def a_table_lock_that_waits_for_a_coordinator_makes_no_deadlock(c):
    """The applier on node 1 gets the table before the branch asks for it."""
    make_counters(c, "passed")
    with Sessions(c) as s:
        remote = s.on(REMOTE, "BEGIN; LOCK passed IN ACCESS SHARE MODE")
        for pid in branches_of(c, remote):
            c.execute(1, "SELECT pg_terminate_backend($1, 5000)", pid)
        locker = s.on(2, "BEGIN")
        locker.wait_for(remote, "LOCK passed")
        equal(remote.run("UPDATE passed SET n = 1 WHERE id = 1 RETURNING n"), [("1",)])
        remote.run("COMMIT")
        equal(locker.outcome(), "ok")


@test
def a_branch_passes_a_table_lock_that_waits_for_its_coordinator(c):
    """The request keeps its place, so a later reader cannot get ahead of it and starve it."""
    make_counters(c, "awaited")
    for origin in c:
        with Sessions(c) as s:
            holder = s.on(REMOTE, "BEGIN; LOCK awaited IN ACCESS SHARE MODE")
            locker, later = s.on(origin, "BEGIN"), s.on(REMOTE, "BEGIN")
            locker.wait_for(holder, "LOCK awaited")
            later.wait_for(locker, "LOCK awaited IN ACCESS SHARE MODE")
            equal(holder.run("SELECT count(*) FROM awaited"), [("3",)])
            holder.run("UPDATE awaited SET n = n + 1 WHERE id = 1")
            equal(later.connection.waiting(), True, "the later reader waits")
            holder.run("COMMIT")
            equal(locker.outcome(), "ok")
            equal(locker.run("SELECT sum(n) FROM awaited"), [(str(origin),)])
            locker.run("COMMIT")
            equal(later.outcome(), "ok")


@test
def a_branch_does_not_pass_a_table_lock_that_has_ended_on_its_coordinator(c):
    """The replica has yet to apply the owner's transaction, which the branch would block."""
    make_counters(c, "emptied")
    with Load(c, [REMOTE] * 3, "BEGIN; SELECT count(*) FROM emptied; COMMIT") as load:
        for _ in range(40):
            c.execute(2, "TRUNCATE emptied; INSERT INTO emptied VALUES (1)")
            load.advance(1)


@test
def a_command_on_two_tables_gives_way_to_a_reader_of_both(c):
    """It locks the referencing table first, and the reader begins with the other one."""
    make_counters(c, "referenced")
    make_counters(c, "referencing")
    c.execute(1, "DELETE FROM referencing")
    commands = "ALTER TABLE referencing DROP CONSTRAINT parent", "TRUNCATE referencing, referenced"
    for origin, command in itertools.product(c, commands):
        c.execute(1, "ALTER TABLE referencing DROP CONSTRAINT IF EXISTS parent,"
                  " ADD CONSTRAINT parent FOREIGN KEY (id) REFERENCES referenced")
        with Sessions(c) as s:
            reader, migration = s.on(2, "BEGIN; TABLE referenced"), s.on(origin)
            migration.wait_for(reader, "BEGIN; " + command)
            equal(reader.run("SELECT count(*) FROM referencing"), [("0",)])
            reader.run("COMMIT")
            equal(migration.outcome(), "ok")
            migration.run("COMMIT")


@long_test
def a_bulk_change_needs_few_lock_requests(c):
    make_counters(c, "bulk", rows=500)
    with Sessions(c) as s:
        before = lock_requests(c)
        holder = s.on(REMOTE, "BEGIN; UPDATE bulk SET n = 1;"
                      " INSERT INTO bulk SELECT generate_series(501, 1000)")
        equal(lock_requests(c) - before < 100, True, "fewer than 100 requests for 1000 rows")
        row, value = s.on(REMOTE), s.on(REMOTE)
        row.wait_for(holder, "UPDATE bulk SET n = n + 1 WHERE id = 400 RETURNING n")
        value.wait_for(holder, "INSERT INTO bulk VALUES (900)")
        holder.run("COMMIT")
        equal((row.result(), value.outcome()), ([("2",)], "23505"))


@long_test
def transactions_over_two_groups_need_no_retry_while_the_leader_changes(c):
    make_counters(c, "far")
    c.execute(1, "CREATE TABLE nearby (n int); INSERT INTO nearby VALUES (0)")
    with Load(c, EVERYWHERE, "UPDATE far SET n = n + 1 WHERE id = 1;"
              " UPDATE nearby SET n = n + 1") as load:
        for leader in (2, 1, 2):
            load.advance(5)
            lead_from(c, leader)
        load.advance(5)
    equal(c.execute(REMOTE, "SELECT far.n, nearby.n FROM far, nearby WHERE id = 1"),
          [(str(sum(load.commits)),) * 2])


@long_test
def a_value_can_be_larger_than_every_window(c):
    make_counters(c, "large")
    c.execute(1, "ALTER TABLE large ADD body text, ALTER body SET STORAGE EXTERNAL")
    body = "(SELECT string_agg(md5(i::text), '') FROM generate_series(1, 100000) i)"
    c.execute(REMOTE, f"INSERT INTO large VALUES (9, 0, {body})")
    equal(c.value(REMOTE, f"SELECT body = {body} FROM large WHERE id = 9"), "t")


@long_test
def a_transaction_waits_for_a_free_branch(c):
    make_counters(c, "scarce")
    with Sessions(c) as s:
        holders = [s.on(REMOTE, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM scarce")
                   for _ in range(2 * (BRANCHES_MAX - 1))]  # each replica reserves one
        late = s.on(REMOTE, "SET nodedb.commit_timeout = '1s'")
        fails("53300", late.run, "SELECT FROM scarce")
        late.run("RESET nodedb.commit_timeout")
        late.connection.send("SELECT FROM scarce")
        holders[0].run("COMMIT")
        equal(late.outcome(), "ok")


@long_test
def locks_follow_a_group_that_turns_local_and_back(c):
    make_counters(c, "moved")
    commits = 0
    for nodes in ([1, 2], [1, REMOTE], [1, 2]):
        replicas.place(c, GROUP, nodes)
        with Load(c, (REMOTE,) * 3, "UPDATE moved SET n = n + 1 WHERE id = 1") as load:
            load.advance(10)
        commits += sum(load.commits)
    equal(c.value(2, "SELECT n FROM moved WHERE id = 1"), str(commits))


@long_test
def idle_branches_give_way_to_another_database_and_to_its_drop(c):
    make_counters(c, "home")
    c.execute(1, "CREATE DATABASE other TEMPLATE template0")
    c.execute(1, f"CREATE TABLE t AS SELECT 1 n; SELECT nodedb.place_table('t', {GROUP})",
              database="other")
    with Sessions(c) as s:
        for session in [s.on(REMOTE, "BEGIN; SELECT FROM home") for _ in range(BRANCHES_MAX)]:
            session.run("COMMIT")
    equal(c.value(REMOTE, "UPDATE t SET n = n + 1 RETURNING n", database="other"), "2")
    c.execute(1, "DROP DATABASE other")
    equal(c.value(REMOTE, "SELECT count(*) FROM home"), "3")


@test
def a_commit_finds_a_rename_that_only_its_replica_has_applied(c):
    replicas.place(c, GROUP, [1, 2])
    lead_from(c, 1)
    c.execute(1, "CREATE DATABASE live TEMPLATE template0")
    c.execute(1, f"CREATE TABLE t (n int); SELECT nodedb.place_table('t', {GROUP})",
              database="live")

    def has_applied_rename(node):
        for event in "apply-read", "run-read":
            release(c, node, event)
        return c.execute(node, "SELECT FROM pg_database WHERE datname = 'former'",
                         consistency="local")

    with unprepared(c, 1), c.connect(1) as renamer:
        renamer.execute("SET nodedb.schema_wait = 0; BEGIN; ALTER DATABASE live RENAME TO former")
        with c.connect(REMOTE, database="live") as writer:
            writer.execute("INSERT INTO t VALUES (1)")
            writer.execute("BEGIN; INSERT INTO t VALUES (2); TABLE t")
            stop_applier(c, REMOTE, "apply-read,run-read")
            try:
                renamer.execute("COMMIT")
                poll("the other replica", lambda: has_applied_rename(2))
                poll("a base that COMMIT renews", lambda: c.execute(
                    REMOTE, "SELECT FROM pg_stat_get_activity($1)"
                    " WHERE state_change < now() - interval '100ms'", writer.pid,
                    consistency="local"))
                fails("57P03", writer.execute, "SET nodedb.commit_timeout = 1000; COMMIT")
            finally:
                c.execute(REMOTE, "ALTER SYSTEM RESET nodedb.stop_at", consistency="local")
                c.execute(REMOTE, "SELECT pg_reload_conf()", consistency="local")
                poll("the client's node", lambda: has_applied_rename(REMOTE))
            fails("57P01", writer.execute, "INSERT INTO t VALUES (2)")
    equal(c.value(1, "SELECT sum(n) FROM t", database="former"), "1")
    c.execute(1, "DROP DATABASE former")


@long_test
def the_end_of_either_process_ends_the_link(c):
    make_counters(c, "ended")
    update = "UPDATE ended SET n = n + 1 WHERE id = 1"
    with Sessions(c) as s:
        remote = s.on(REMOTE, "BEGIN; " + update)
        c.execute(1, "SELECT pg_terminate_backend($1, 5000)", *branches_of(c, remote))
        # Another branch repeats the first change.
        equal(remote.connection.value(update + " RETURNING n"), "2")
        for end in (lambda: c.execute(REMOTE, "SELECT pg_terminate_backend($1)", remote.pid),
                    lambda: c.pause(REMOTE)):
            remote.connection.close()
            remote = s.on(REMOTE, "BEGIN; " + update)
            equal(len(branches_of(c, remote)), 1)
            end()
            poll("the rollback", lambda: branches_of(c, remote) == [])
        equal(c.value(1, update + " RETURNING n"), "1")
        c.resume(REMOTE)
        fails("40001", remote.run, update)
    c.wait_ready()
    equal(c.value(1, update + " RETURNING n"), "2")


main()
