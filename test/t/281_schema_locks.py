#!/usr/bin/env python3
"""Each database has its own schema lock, and commands on roles wait only for those they affect."""
import concurrent.futures
import time
from pathlib import Path

from harness import equal, fails, fixture, long_test, main, poll, setup, test
import pq
from scenario import (SECONDS, Session, local, make, release, stop_applier, stopped,
                      wait_until_blocked)

setup(nodes=3, scope="server", init_options="data_groups => 2",
      conf=["nodedb.default_data_group = 2"])

PATIENT = "SET lock_timeout = '40s'"
BRIEF = "SET lock_timeout = 100"


class Client(Session):
    """A session in any database. Its waits end, so that a fault cannot hang the test."""

    def __init__(self, c, node, database=None, user="postgres"):
        super().__init__(c, node)
        self.connection.close()
        self.connection = pq.Connection(
            c.dsn(node, database).replace("user=postgres", "user=" + user), 120)
        self.pid = self.connection.pid
        self.execute(PATIENT)


def on_each(c, query, database=None):
    seen = [c.value(i, query, database=database) for i in c.running()]
    equal(seen, [seen[0]] * len(seen), query)
    return seen[0]


@fixture
def databases(c):
    make(c, "CREATE ROLE app LOGIN CREATEROLE", "CREATE ROLE readers", "CREATE ROLE guest",
         "CREATE DATABASE shop OWNER app", "CREATE DATABASE blog OWNER app")


@test
def writers_survive_the_canceled_commit_of_a_schema_change(c):
    make(c, "CREATE TABLE awaited (id int)")
    for event, outcome in ("before-propose", "57014"), ("proposed", "ok"):
        with Client(c, 3) as changer, Client(c, 3) as near, Client(c, 2) as far:
            changer.execute("BEGIN; ALTER TABLE awaited ADD v int;"
                            f" SET nodedb.commit_timeout = '5min'; SET nodedb.stop_at = '{event}'")
            for writer in near, far:
                writer.execute("BEGIN; SELECT")
                writer.start("INSERT INTO awaited VALUES (1); COMMIT")
                wait_until_blocked(c, writer, changer)
            stopped(c, 3, event, changer.start("COMMIT").pid)
            changer.connection.cancel()
            if outcome == "ok":
                release(c, 3, event)
            equal([near.end(), far.end(), changer.end()], ["ok", "ok", outcome], event)


@test
def writers_survive_the_terminated_commit_of_a_schema_change(c):
    make(c, "CREATE TABLE ended (id int)", "CREATE TABLE ahead (id int)")
    activity = "SELECT 1 FROM pg_stat_activity WHERE pid = $1"
    with Client(c, 3) as changer, Client(c, 3) as near, Client(c, 3) as ahead:
        changer.execute("BEGIN; ALTER TABLE ended ADD v int; SET nodedb.commit_timeout = '5min';"
                        " SET nodedb.stop_at = 'before-propose,before-turn'")
        near.execute("BEGIN; SELECT")
        near.start("INSERT INTO ended VALUES (1); COMMIT")
        wait_until_blocked(c, near, changer)
        stopped(c, 3, "before-propose", changer.start("COMMIT").pid)
        ahead.start("SET nodedb.stop_at = 'in-turn'; INSERT INTO ahead VALUES (1)")
        stopped(c, 3, "in-turn", ahead.pid)
        release(c, 3, "before-propose")
        stopped(c, 3, "before-turn", changer.pid)
        release(c, 3, "before-turn")
        local(c, 3, "SELECT pg_terminate_backend($1)", changer.pid)
        release(c, 3, "in-turn")
        equal((near.end(), ahead.end(), changer.end()), ("ok", "ok", "ok"))
        poll("the session to end", lambda: not c.execute(3, activity, changer.pid), SECONDS)
    equal(on_each(c, "SELECT count(*) FROM ended WHERE v IS NULL"), "1")


def migrate_together(c, suffix, user, *places):
    """One client has a migration open in each place, and commits them at the end."""
    clients = [Client(c, node, database, user) for node, database in places]
    for i, client in enumerate(clients):
        client.execute("BEGIN; CREATE TABLE old (id int PRIMARY KEY);"
                       " ALTER TABLE old RENAME TO t_{0}; CREATE ROLE r_{0}_{1};"
                       " GRANT r_{0}_{1} TO CURRENT_USER;"
                       " GRANT SELECT ON t_{0} TO r_{0}_{1}, guest".format(suffix, i))
    for client in clients:
        client.start("COMMIT")
    for client in clients:
        equal(client.end(), "ok", str(getattr(client, "error", "")))
        client.connection.close()
    for i, (_, database) in enumerate(places):
        equal(on_each(c, "SELECT has_table_privilege('r_{0}_{1}', 't_{0}', 'SELECT')"
                      .format(suffix, i), database), "t")


@test
def one_client_migrates_several_databases(c):
    migrate_together(c, "a", "postgres", (1, None), (1, "shop"), (2, "blog"))
    migrate_together(c, "b", "app", (2, "shop"), (3, "blog"))
    poll("the nodes to publish their roles",
         lambda: not c.execute(1, "SELECT * FROM nodedb.role_differences"), 2 * SECONDS)


@test
def commands_wait_if_they_could_change_a_replay(c):
    make(c, "CREATE ROLE named", "CREATE ROLE staff", "CREATE ROLE above", "GRANT staff TO app")
    with Client(c, 1, "shop", "app") as migration, Client(c, 2) as other:
        migration.execute("BEGIN; CREATE TABLE kept (id int); GRANT SELECT ON kept TO named;"
                          " CREATE ROLE taken")
        other.execute(BRIEF)
        for command in ("DROP ROLE named", "ALTER ROLE named RENAME TO renamed", "DROP ROLE staff",
                        "CREATE ROLE taken", "ALTER ROLE app NOCREATEROLE", "REVOKE staff FROM app",
                        "GRANT above TO staff", "ALTER DATABASE shop OWNER TO postgres",
                        "REVOKE CREATE ON DATABASE shop FROM app", "REASSIGN OWNED BY app TO staff",
                        "SELECT nodedb.add_data_groups(1)"):
            fails("55P03", other.execute, command)
        other.execute(PATIENT)
        for command in ("ALTER ROLE app PASSWORD 'new'", "GRANT above TO named", "DROP ROLE above",
                        "ALTER DATABASE shop SET work_mem = '5MB'",
                        "GRANT CONNECT ON DATABASE shop TO named"):
            other.execute(command)
        migration.execute("COMMIT")
        fails("2BP01", other.execute, "DROP ROLE named")


@test
def a_waiting_role_command_lets_migrations_pass(c):
    make(c, "CREATE ROLE later")
    with Client(c, 1, "shop", "app") as first, Client(c, 3, "blog", "app") as second, \
            Client(c, 2) as administrator:
        first.execute("BEGIN; CREATE TABLE passed (id int)")
        administrator.start("GRANT later TO app")
        wait_until_blocked(c, administrator, first)
        second.execute("CREATE TABLE passed (id int)")
        assert administrator.busy()
        first.execute("COMMIT")
        equal(administrator.end(), "ok")


@test
def pg_blocking_pids_shows_a_wait_in_the_lock_service(c):
    make(c, "CREATE TABLE watched (id int)")
    lock = "BEGIN; LOCK watched IN SHARE UPDATE EXCLUSIVE MODE"
    for node in c:
        with Client(c, node) as holder, Client(c, node) as waiter:
            holder.execute(lock)
            waiter.start(lock)
            poll("the blocker", lambda: local(c, node, "SELECT pg_blocking_pids($1)", waiter.pid)
                 == "{%d}" % holder.pid, SECONDS)
            holder.execute("COMMIT")
            equal(waiter.end(), "ok")
            equal(local(c, node, "SELECT pg_blocking_pids($1)", waiter.pid), "{}")


@test
def an_idle_migration_is_waited_for_visibly(c):
    """The waiter has keys already, and waits for longer than nodedb.commit_timeout."""
    with Client(c, 1, "shop", "app") as idle, Client(c, 1, "shop") as near, \
            Client(c, 2, "shop") as far:
        idle.execute("BEGIN; CREATE TABLE first_come (id int)")
        fails("55P03", near.execute, BRIEF + "; CREATE TABLE near (id int)")
        near.start("CREATE TABLE near (id int)")
        poll("pg_blocking_pids() to show the wait", lambda: local(
            c, 1, "SELECT 1 WHERE $1 = ANY (pg_blocking_pids($2))", idle.pid, near.pid), SECONDS)
        far.execute("BEGIN; CREATE ROLE has_keys; SET LOCAL nodedb.commit_timeout = '1s'")
        far.start("CREATE TABLE far (id int); RESET nodedb.commit_timeout; COMMIT")
        wait_until_blocked(c, far, idle)
        poll("the wait to outlast the timeout", lambda: local(
            c, 2, "SELECT 1 FROM nodedb.locks WHERE pid = $1 AND wait_start < now() - '1.2s'"
            "::interval", far.pid), SECONDS)
        idle.execute("COMMIT")
        equal((near.end(), far.end()), ("ok", "ok"))


@test
def a_migration_passes_an_older_one_that_waits_for_it(c):
    with Client(c, 1, "shop") as older, Client(c, 2, "shop") as holder:
        for number, more in enumerate(("", "CREATE SCHEMA more; DROP SCHEMA more;")):
            older.execute("BEGIN; CREATE ROLE older%d" % number)
            holder.execute("BEGIN; CREATE TABLE held%d (id int)" % number)
            older.start("GRANT USAGE ON SCHEMA public TO guest; COMMIT" if more else
                        "CREATE TABLE waited (id int); COMMIT")
            wait_until_blocked(c, older, holder)
            holder.execute(more + "COMMIT")
            equal(older.end(), "ok")


@test
def a_wait_that_times_out_in_a_savepoint_leaves_the_queue(c):
    with Client(c, 1, "shop") as holder, Client(c, 2, "shop") as waiter:
        waiter.execute("BEGIN; CREATE ROLE gives_up; SAVEPOINT s")
        holder.execute("BEGIN; CREATE TABLE in_the_way (id int)")
        fails("55P03", waiter.execute, BRIEF + "; CREATE TABLE never (id int)")
        waiter.execute("ROLLBACK TO s")
        holder.execute("COMMIT")
        holder.execute("SET lock_timeout = '10s'; CREATE TABLE afterward (id int)")
        waiter.execute("CREATE TABLE at_last (id int); COMMIT")
    equal(on_each(c, "SELECT count(*) FROM pg_roles WHERE rolname = 'gives_up'"), "1")


@test
def an_extensions_script_keeps_the_roles_that_it_uses(c):
    directory = Path(c.value(1, "SELECT setting FROM pg_config WHERE name = 'SHAREDIR'"),
                     "extension")
    control, script = directory / "nodedb_asks.control", directory / "nodedb_asks--1.sql"
    make(c, "CREATE ROLE asked")
    try:
        control.write_text("default_version = '1'")
        with Client(c, 1, "shop") as migration, Client(c, 2) as other:
            for text in ("GRANT USAGE ON SCHEMA public TO asked",
                         "SELECT FROM pg_roles WHERE rolname = 'asked'",
                         "DO $$BEGIN IF to_regrole('asked') IS NULL THEN RETURN; END IF; END$$"):
                script.write_text(text)
                migration.execute("BEGIN; CREATE EXTENSION nodedb_asks")
                equal(other.start(BRIEF + "; DROP ROLE asked").end(), "55P03", text)
                migration.execute("ROLLBACK")
            script.write_text("SELECT count(*) FROM pg_class")
            migration.execute("BEGIN; CREATE EXTENSION nodedb_asks")
            other.execute(PATIENT + "; DROP ROLE asked")
            migration.execute("ROLLBACK")
    finally:
        control.unlink(missing_ok=True)
        script.unlink(missing_ok=True)


@long_test
def migrations_that_want_each_others_roles_deadlock(c):
    with Client(c, 1, "shop") as one, Client(c, 2, "blog") as two:
        one.execute("BEGIN; CREATE ROLE left_role")
        two.execute("BEGIN; CREATE ROLE right_role")
        one.start("CREATE ROLE right_role; ROLLBACK")
        two.start("CREATE ROLE left_role; ROLLBACK")
        equal(sorted((one.end(), two.end())), ["40P01", "ok"])


@long_test
def node_local_databases_change_roles_together(c):
    with Client(c, 1, "template1") as one, Client(c, 2, "template1") as two:
        one.execute("BEGIN; CREATE ROLE relayed_1")
        two.execute("BEGIN; CREATE ROLE relayed_2; SAVEPOINT s; " + BRIEF)
        fails("55P03", two.execute, "CREATE ROLE relayed_1")
        two.execute("ROLLBACK TO s")
        one.start("COMMIT")
        two.start("COMMIT")
        equal((one.end(), two.end()), ("ok", "ok"))
    equal(on_each(c, "SELECT count(*) FROM pg_roles WHERE rolname ~ '^relayed_'"), "2")


@long_test
def an_absent_node_replays_concurrent_migrations(c):
    c.stop(3)
    migrate_together(c, "c", "app", (1, "shop"), (2, "blog"))
    c.start(3)
    c.wait_ready()
    equal(on_each(c, "SELECT has_table_privilege('r_c_1', 't_c', 'SELECT')", "blog"), "t")


@long_test
def locks_of_a_killed_node_pass_on(c):
    """The limit leaves room for a busy machine. Without a waiter, they last for ten seconds."""
    make(c, "CREATE TABLE item (id int PRIMARY KEY)")
    with Client(c, 3) as doomed, Client(c, 1) as writer, Client(c, 2) as poller:
        doomed.execute("SELECT pg_advisory_lock(1)")
        doomed.execute("BEGIN; ALTER TABLE item ADD note text")
        c.kill(3)
        began = time.monotonic()
        writer.start("INSERT INTO item VALUES (1)")
        poll("the advisory lock",
             lambda: poller.value("SELECT pg_try_advisory_lock(1)") == "t", SECONDS, 0.05)
        equal(writer.end(), "ok")
        assert time.monotonic() - began < 7
    c.start(3)
    c.wait_ready()


def has_privilege(c, node, table, privilege):
    return local(c, node, "SELECT has_table_privilege('guest', $1, $2)", table, privilege) == "t"


@test
def a_node_prepares_on_its_own_change_whose_client_still_waits(c):
    make(c, "CREATE TABLE shared (id int)")
    c.execute(2, "GRANT SELECT ON shared TO guest")
    c.execute(2, "ALTER TABLE shared ALTER id SET STATISTICS 5")  # node 1 has cached the row
    check = "SELECT has_table_privilege('guest', 'shared', 'INSERT')"
    with Session(c, 1, "SET nodedb.schema_wait = '60s'") as first, Session(c, 1) as reader, \
            Session(c, 2) as second:
        equal(reader.value(check), "f")
        stop_applier(c, 3, "bulk-commit")
        try:
            first.start("GRANT INSERT ON shared TO guest")
            stopped(c, 3, "bulk-commit")
            poll("the grant", lambda: all(has_privilege(c, i, "shared", "INSERT") for i in (1, 2)),
                 SECONDS)
            seen = reader.value(check)
            second.start("REVOKE SELECT ON shared FROM guest")
            poll("the preparation on node 1", lambda: not second.busy() or local(
                c, 1, "SELECT 1 FROM pg_stat_activity WHERE backend_xid IS NOT NULL"
                " AND query = 'preparing a schema change of node 2'"), SECONDS)
        finally:
            stop_applier(c, 3, "")
            release(c, 3, "bulk-commit")
        equal((seen, first.end(), second.end()), ("t", "ok", "ok"))


@long_test
def a_late_replay_follows_the_nodes_own_earlier_change(c):
    make(c, "CREATE SCHEMA late")
    with Session(c, 1, "SET nodedb.stop_at = 'before-turn'") as first:
        first.start("CREATE TABLE late.new (id int)")
        stopped(c, 1, "before-turn", first.pid)
        c.execute(2, "GRANT SELECT ON ALL TABLES IN SCHEMA late TO guest")  # without node 1
        release(c, 1, "before-turn")
        equal(first.end(), "ok")
    c.wait_caught_up()
    equal([has_privilege(c, i, "late.new", "SELECT") for i in c], [True] * 3)


@test
def a_deadlock_names_the_schema_lock_only_if_it_is_in_the_cycle(c):
    make(c, "CREATE TABLE pair (id int PRIMARY KEY)", "INSERT INTO pair VALUES (1), (2)")
    row = "UPDATE pair SET id = id WHERE id = %d"
    for node in 1, 2:
        for closing, is_named in (row % 1, False), ("CREATE TABLE closing ()", True):
            with Session(c, 1, "SET deadlock_timeout = 100") as migration, \
                    Session(c, node, "SET deadlock_timeout = '60s'") as other, \
                    Session(c, 3, "SET deadlock_timeout = '60s'") as queued:
                migration.execute("BEGIN; CREATE TABLE opening (); " + row % 1)
                other.execute("BEGIN; " + row % 2)
                other.start(closing)
                wait_until_blocked(c, other, migration)
                queued.start("BEGIN; CREATE TABLE queued (); ROLLBACK")
                wait_until_blocked(c, queued, migration)
                equal(migration.start(row % 2).end(), "40P01")
                equal("Schema changes of one database" in str(migration.error), is_named,
                      "%s on node %d" % (closing, node))
                equal(other.end(), "ok")
                other.execute("ROLLBACK")
                equal(queued.end(), "ok")


@test
def drop_owned_waits_for_the_writers_of_the_tables_that_it_reaches(c):
    for objects in ("CREATE TABLE reached (id int, mood lodger.mood)",
                    "CREATE TABLE lodger.reached (id int)",
                    "CREATE TABLE reached (id int, room int REFERENCES lodger.room)",
                    "CREATE TABLE reached (id int); CREATE POLICY p ON reached TO lodger"):
        make(c, "CREATE ROLE lodger; CREATE SCHEMA AUTHORIZATION lodger; SET ROLE lodger;"
             " CREATE TYPE mood AS ENUM (); CREATE TABLE room (id int PRIMARY KEY); RESET ROLE",
             objects)
        with Client(c, 1) as dropper, Client(c, 2) as writer:
            writer.execute("SET search_path = lodger, public")
            writer.execute("BEGIN; INSERT INTO reached VALUES (1)")
            dropper.start("DROP OWNED BY lodger CASCADE")
            wait_until_blocked(c, dropper, writer)
            writer.execute("COMMIT")
            equal(dropper.end(), "ok", objects)
        make(c, "DROP TABLE IF EXISTS reached; DROP ROLE lodger")


@test
def drop_owned_does_not_lock_a_table_whose_policy_stays(c):
    make(c, "CREATE ROLE caller; CREATE TABLE guarded ();"
         " CREATE POLICY p ON guarded TO caller, postgres")
    with c.connect(1) as dropper, c.connect(1) as reader:
        reader.execute("BEGIN; TABLE guarded")
        dropper.execute("SET lock_timeout = '5s'; DROP OWNED BY caller")
    make(c, "DROP TABLE guarded; DROP ROLE caller")


@long_test
def a_queue_of_schema_changes_aborts_no_writer(c):
    """An applier tries the next table lock while it waits for the commit under the previous one."""
    def work(number):
        with c.connect(1 + number % 3) as session:
            for i in range(4000):
                session.execute("ALTER TABLE contended ALTER n SET DEFAULT 1" if i % 7 == number
                                else "UPDATE contended SET n = n + 1 WHERE id = %d" % (i % 4))

    c.execute(1, "CREATE TABLE contended (id int PRIMARY KEY, n int);"
                 " INSERT INTO contended SELECT generate_series(0, 3), 0")
    with concurrent.futures.ThreadPoolExecutor(7) as pool:
        list(pool.map(work, range(7)))
    equal(c.value(2, "SELECT sum(n) FROM contended"), str(6 * 4000))


main()
