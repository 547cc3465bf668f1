#!/usr/bin/env python3
"""TRUNCATE and REFRESH MATERIALIZED VIEW are data changes that lock only their own relations.

The long tests repeat the main cases with several data groups, and with a replication factor.
"""
import contextlib
import os
import subprocess

from harness import Cluster, Error, equal, long_test, main, poll, same_everywhere, setup, test
from harness import skip
from cluster import BIN
from large import applied
from postgres import MAJOR
from scenario import SECONDS, Session, local, make, release, stop_applier, stopped
from scenario import wait_until_blocked
import replicas
import untidy

CONF = ["wal_level = logical", "autovacuum = off", "nodedb.bulk_wait = 5min"]
setup(nodes=3, conf=CONF)

# Each line runs in the cluster and in a database that nodedb does not replicate.
SCRIPT = """
    CREATE TABLE a (id serial PRIMARY KEY, t text); CREATE TABLE b (id int REFERENCES a)
    CREATE TABLE p (id int, t text) PARTITION BY RANGE (id); CREATE TABLE seen (n int)
    CREATE TABLE p1 PARTITION OF p FOR VALUES FROM (0) TO (5)
    CREATE TABLE p2 PARTITION OF p DEFAULT
    CREATE TABLE top (id int); CREATE TABLE below () INHERITS (top); CREATE TEMP TABLE tmp (id int)
    SELECT nodedb.place_table('a', 2), nodedb.place_table('b', 3), nodedb.place_table('top', 2), \
        nodedb.place_table('p1', 2), nodedb.place_table('p2', 3)
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN \
        INSERT INTO seen SELECT count(*) FROM top; INSERT INTO top VALUES (TG_ARGV[0]::int); \
        RETURN NULL; END$$
    INSERT INTO a (t) VALUES ('x'), ('y'); INSERT INTO b VALUES (1); INSERT INTO p VALUES (1), (7)
    INSERT INTO top VALUES (1); INSERT INTO below VALUES (2); INSERT INTO tmp VALUES (1)
    TRUNCATE a
    TRUNCATE ONLY p
    TRUNCATE b, missing
    TRUNCATE ONLY top, tmp; SELECT * FROM top UNION ALL SELECT * FROM tmp
    INSERT INTO a (t) VALUES ('z'); TRUNCATE a RESTART IDENTITY CASCADE; \
        INSERT INTO a (t) VALUES ('1'), ('2'); \
        INSERT INTO b VALUES (2); SELECT * FROM a, b ORDER BY 1
    INSERT INTO a (t) VALUES ('3') RETURNING id
    INSERT INTO p VALUES (2), (8); TRUNCATE p; INSERT INTO p VALUES (3), (9); TRUNCATE p1
    TRUNCATE b; INSERT INTO b VALUES (1); TRUNCATE b; INSERT INTO b VALUES (2), (3); \
        DELETE FROM b WHERE id = 2
    BEGIN; INSERT INTO p VALUES (4); SAVEPOINT s; TRUNCATE p1; INSERT INTO p VALUES (0)
    ROLLBACK TO s; UPDATE p SET t = 'kept'; COMMIT; SELECT * FROM p ORDER BY 1
    BEGIN; TRUNCATE a, b; ROLLBACK
    BEGIN ISOLATION LEVEL SERIALIZABLE; TRUNCATE b; INSERT INTO b SELECT count(*) + 1 FROM b; COMMIT
    BEGIN; TRUNCATE p2; COPY p2 (id) FROM PROGRAM 'seq 10 12' (FREEZE); COMMIT
    CREATE TRIGGER early BEFORE TRUNCATE ON top EXECUTE FUNCTION note(10); \
        CREATE TRIGGER late AFTER TRUNCATE ON top EXECUTE FUNCTION note(20); \
        ALTER TABLE top ENABLE ALWAYS TRIGGER early
    TRUNCATE top
    TRUNCATE b; ALTER TABLE b RENAME TO b2; INSERT INTO b2 VALUES (1); ALTER TABLE b2 RENAME TO b
    CREATE MATERIALIZED VIEW v AS SELECT * FROM p WITH NO DATA; CREATE UNIQUE INDEX ON v (id)
    REFRESH MATERIALIZED VIEW CONCURRENTLY v
    REFRESH MATERIALIZED VIEW v
    REFRESH MATERIALIZED VIEW v WITH NO DATA
    SELECT * FROM v
    REFRESH MATERIALIZED VIEW v; DELETE FROM p WHERE id = 11; \
        REFRESH MATERIALIZED VIEW CONCURRENTLY v
    INSERT INTO p VALUES (13); REFRESH MATERIALIZED VIEW CONCURRENTLY v
    REFRESH MATERIALIZED VIEW a
"""
LOAD = "INSERT INTO {0} SELECT g, repeat(md5(g::text), 30) FROM generate_series(1, 4000) g"


def outcome(session, sql):
    try:
        return session.execute(sql)
    except Error as error:
        return error.sqlstate


def same_rows(c, query, wanted):
    for node in c.running():
        equal(c.execute(node, query), wanted, "%s on node %d" % (query, node))


def changes(c, node):
    return [row[0] for row in c.execute(
        node, "SELECT data FROM pg_logical_slot_get_changes('seen', NULL, NULL)"
        " WHERE data ~ '^table public'")]


def run_script(c, has_groups=True):
    with c.connect(1, SECONDS) as ours, c.connect(1, database=untidy.DATABASE) as plain:
        for line in SCRIPT.strip().splitlines():
            if "nodedb." not in line:
                equal(outcome(ours, line), outcome(plain, line), line)
            elif has_groups:
                ours.execute(line)
        for table in "a", "b", "p", "top", "seen", "v":
            query = "SELECT t::text FROM %s t ORDER BY 1" % table
            same_rows(c, query, plain.execute(query))


def load_four_tables(c, groups=(1, 1, 1, 1)):
    """As pg_restore -j 4 does. Bulk appliers replay each load on the replicas of its table."""
    names = ["load%d" % i for i in range(4)]
    make(c, ";".join("CREATE TABLE %s (id int PRIMARY KEY, pad text);"
                     " SELECT nodedb.place_table('%s', %d)" % (name, name, group)
                     for name, group in zip(names, groups)))
    before = {node: applied(c, node) for node in (2, 3)}
    with contextlib.ExitStack() as stack:
        sessions = [stack.enter_context(Session(c, 1)) for _ in names]
        for session, name in zip(sessions, names):
            session.execute("BEGIN; TRUNCATE ONLY " + name)
        for session, name in zip(sessions, names):
            session.start(LOAD.format(name) + "; COMMIT")
        equal([session.end(120) for session in sessions], ["ok"] * 4)
    for node in 2, 3:
        held = sum(not c.factor or group == 1 or node in replicas.holders(c, group)
                   for group in groups)
        poll("%d loads on node %d" % (held, node),
             lambda node=node, held=held: applied(c, node) == before[node] + held, SECONDS)
    for name in names:
        same_rows(c, "SELECT count(*) FROM " + name, [("4000",)])


def decode_on_all_nodes(c):
    """One TRUNCATE stays one message, between the same rows."""
    for node in c:
        c.execute(node, "SELECT pg_create_logical_replication_slot('seen', 'test_decoding')")
    c.execute(2, "INSERT INTO p VALUES (1), (20); TRUNCATE a, p RESTART IDENTITY CASCADE;"
                 "INSERT INTO p VALUES (21), (2); TRUNCATE p1; TRUNCATE b")
    c.execute(2, "TRUNCATE p2")
    c.wait_caught_up()
    wanted = changes(c, 2)
    equal(wanted[2], "table public.a, public.p, public.p1, public.p2, public.b: TRUNCATE:"
                     " restart_seqs cascade")
    equal(len(wanted), 8)
    for node in 1, 3:
        equal(changes(c, node), wanted, "node %d" % node)
    for node in c:
        c.execute(node, "SELECT pg_drop_replication_slot('seen')")


@test
def results_are_those_of_postgresql(c):
    run_script(c, has_groups=False)
    decode_on_all_nodes(c)


@test
def triggers_see_the_restart_where_postgresql_makes_it(c):
    make(c, """CREATE TABLE seeded (id serial PRIMARY KEY); CREATE TABLE seed_values (id bigint);
        CREATE FUNCTION seed() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
            BEGIN
                IF TG_NARGS > 0 THEN INSERT INTO seeded DEFAULT VALUES; RAISE 'undo'; END IF;
            EXCEPTION WHEN raise_exception THEN RETURN NULL; END;
            INSERT INTO seeded DEFAULT VALUES; INSERT INTO seed_values VALUES (lastval());
            RETURN NULL; END$$;
        CREATE TRIGGER early BEFORE TRUNCATE ON seeded EXECUTE FUNCTION seed();
        CREATE TRIGGER late AFTER TRUNCATE ON seeded EXECUTE FUNCTION seed()""",
         "INSERT INTO seeded SELECT FROM generate_series(1, 50)")
    c.execute(2, "TRUNCATE seeded RESTART IDENTITY")
    equal(c.value(3, "INSERT INTO seeded DEFAULT VALUES RETURNING id"), "2")
    same_rows(c, "SELECT id FROM seed_values ORDER BY 1", [("1",), ("51",)])
    make(c, "DROP TRIGGER early ON seeded",
         "CREATE OR REPLACE TRIGGER late AFTER TRUNCATE ON seeded EXECUTE FUNCTION seed('undo')")
    c.execute(2, "TRUNCATE seeded RESTART IDENTITY")
    assert int(c.value(3, "INSERT INTO seeded DEFAULT VALUES RETURNING id")) <= 2


@test
def a_transaction_draws_from_a_sequence_that_it_has_only_locked(c):
    for number, command in enumerate(("ALTER SEQUENCE {}_id_seq OWNER TO CURRENT_USER",
                                      "ALTER TABLE {} SET SCHEMA public")):
        table = "locked%d" % number
        make(c, "CREATE TABLE %s (id serial)" % table)
        c.execute(2, "%s; INSERT INTO %s DEFAULT VALUES" % (command.format(table), table))
        equal(c.value(3, "INSERT INTO %s DEFAULT VALUES RETURNING id" % table), "2")
    draw = "SELECT nextval('locked0_id_seq')"
    with c.connect(1) as session:
        session.execute("BEGIN; SAVEPOINT s; ALTER SEQUENCE locked0_id_seq OWNER TO CURRENT_USER")
        session.execute(draw + "; ROLLBACK TO s")
        first = int(session.value(draw))
        assert int(session.value("ROLLBACK TO s;" + draw)) > first


@test
def a_truncation_ends_the_rechecks_of_a_deferrable_key(c):
    make(c, "CREATE TABLE shifted (id int PRIMARY KEY, place int UNIQUE DEFERRABLE)")
    c.execute(1, """CREATE TABLE nearby (); TRUNCATE shifted;
                    INSERT INTO shifted SELECT g, g FROM generate_series(1, 3) g;
                    UPDATE shifted SET place = place + 1; TRUNCATE shifted""")
    same_rows(c, "TABLE shifted", [])


@test
def only_users_of_the_relations_wait(c):
    make(c, "CREATE TABLE held (id int); CREATE TABLE free (id int); CREATE TABLE swapped (id int);"
            "CREATE MATERIALIZED VIEW report AS SELECT 1; INSERT INTO swapped VALUES (1)")
    with Session(c, 1) as holder, Session(c, 2) as waiter, Session(c, 3) as other:
        other.execute("SET lock_timeout = '20s'; BEGIN; CREATE TABLE migrated (id int)")
        holder.execute("SET lock_timeout = '20s'; BEGIN; TRUNCATE held;"
                       "REFRESH MATERIALIZED VIEW report; INSERT INTO held VALUES (7)")
        other.execute("COMMIT")
        waiter.start("COMMENT ON TABLE held IS 'waits without the schema lock'")
        wait_until_blocked(c, waiter, holder)
        other.execute("TRUNCATE free; ALTER TABLE free ADD n int")
        holder.execute("COMMIT")
        equal(waiter.end(), "ok")

        holder.execute("BEGIN; ALTER TABLE held RENAME TO old; ALTER TABLE swapped RENAME TO held")
        waiter.start("TRUNCATE held")
        wait_until_blocked(c, waiter, holder)
        holder.execute("COMMIT")
        equal(waiter.end(), "ok")
    same_rows(c, "SELECT (SELECT count(*) FROM held), (SELECT id FROM old)", [("0", "7")])


@test
def a_schema_change_gives_up_its_reservation_for_a_truncate(c):
    """The TRUNCATE gets its locks after the COMMENT has found the table free."""
    names = ["raced%d" % i for i in range(9)]
    make(c, ";".join("CREATE TABLE %s (id int PRIMARY KEY)" % name for name in names))
    for tables in names[0], ", ".join(names):
        with Session(c, 1) as holder, Session(c, 2, "SET nodedb.stop_at = 'reserved'") as other:
            other.start("COMMENT ON INDEX raced0_pkey IS 'late'")
            stopped(c, 2, "reserved", other.pid)
            holder.execute("BEGIN; TRUNCATE %s; INSERT INTO raced0 VALUES (1)" % tables)
            holder.start("COMMIT")
            poll("the commit to wait for the reservation", lambda: local(
                c, 1, "SELECT 1 FROM pg_stat_activity WHERE pid = $1 AND wait_event = 'object'",
                holder.pid), SECONDS)
            poll("the end of the COMMENT",
                 lambda: release(c, 2, "reserved") < 0 or not other.busy(), SECONDS)
            equal((holder.end(), other.end()), ("ok", "ok"))
    same_rows(c, "TABLE raced0", [("1",)])


@test
def a_weak_schema_change_passes_a_command_that_waits_for_it(c):
    make(c, "CREATE TABLE passed (id int)")
    for node in 1, 2:
        with Session(c, 1) as first, Session(c, node) as second:
            first.execute("SET statement_timeout = '30s'; BEGIN; TABLE passed")
            second.start("ALTER TABLE passed ADD n%d int" % node)
            wait_until_blocked(c, second, first)
            first.execute("COMMENT ON TABLE passed IS 'first'; COMMIT")
            equal(second.end(), "ok")


# Each command only reads the table, or refers to it.
READERS = [
    "CREATE VIEW {0}_v AS SELECT * FROM {0}",
    "CREATE TABLE {0}_t (LIKE {0})",
    "CREATE FUNCTION {0}_f() RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM {0}_view'",
    "CREATE FUNCTION {0}_g() RETURNS bigint RETURN (SELECT count(*) FROM {0})",
    "CREATE TABLE {0}_as AS TABLE {0}_view",
    "CREATE OR REPLACE VIEW {0}_old AS SELECT id FROM {0}",
    "CREATE POLICY one ON {0}_other USING (id IN (SELECT id FROM {0}))",
    "CREATE RULE one AS ON DELETE TO {0}_other DO ALSO DELETE FROM {0}",
    "CREATE SEQUENCE {0}_s OWNED BY {0}.id",
    "CREATE PUBLICATION {0} FOR TABLE {0}",
]


def wait_until_queued(c, session, table):
    query = ("SELECT 1 FROM pg_locks WHERE pid = $1 AND relation::regclass::text = $2"
             " AND NOT granted")
    poll("a wait for " + table, lambda: local(c, session.node, query, session.pid, table), SECONDS)


def migrate_beside_readers(c, table, locks, readers):
    make(c, ("CREATE TABLE {0} (id int); CREATE VIEW {0}_view AS TABLE {0};"
             "CREATE TABLE {0}_other (id int);"
             "CREATE VIEW {0}_old AS SELECT 1 AS id").format(table))
    with Session(c, 1) as holder, Session(c, 2) as waiter:
        for number, reader in enumerate(readers):
            holder.execute("BEGIN; %s %s" % (locks[number % len(locks)], table))
            waiter.start(reader.format(table))
            wait_until_queued(c, waiter, table)
            holder.start("ALTER TABLE %s ADD n%d int; COMMIT" % (table, number))
            equal((holder.end(), waiter.end()), ("ok", "ok"), reader)


@test
def a_command_that_reads_a_table_waits_without_the_schema_lock(c):
    migrate_beside_readers(c, "source", ["TRUNCATE", "LOCK TABLE"], READERS[:3])


@long_test
def all_such_commands_do(c):
    migrate_beside_readers(c, "origin", ["TRUNCATE"], READERS)
    with Session(c, 1) as holder, Session(c, 2, "SET lock_timeout = '5s'") as other:
        holder.execute("BEGIN; TRUNCATE origin")
        other.execute("CREATE VIEW above AS TABLE origin_view;"
                      "CREATE VIEW shadowed AS WITH origin AS (SELECT 1) TABLE origin")
        other.execute("SET lock_timeout = '100ms'")
        equal(outcome(other, "CREATE VIEW impatient AS TABLE origin"), "55P03")
        equal(outcome(other, "CREATE FUNCTION bad() RETURNS int LANGUAGE sql AS 'SELEC'"), "42601")
        holder.execute("COMMIT")


@long_test
def a_table_is_locked_while_a_command_waits_for_the_schema_lock(c):
    make(c, "CREATE TABLE taken (id int)")
    for command in "ALTER TABLE taken ADD n int", "CREATE VIEW of_taken AS TABLE taken":
        with Session(c, 1) as holder, Session(c, 2) as waiter, Session(c, 2) as first:
            first.execute("BEGIN; CREATE TABLE first%d ()" % len(command))
            waiter.start(command)
            poll("the wait for the schema lock", lambda: local(
                c, 2, "SELECT 1 FROM pg_locks WHERE pid = $1 AND locktype = 'advisory'"
                " AND NOT granted", waiter.pid), SECONDS)
            holder.execute("BEGIN; TRUNCATE taken")
            first.execute("COMMIT")
            wait_until_queued(c, waiter, "taken")
            holder.start("ALTER TABLE taken ALTER id SET DEFAULT 1; COMMIT")
            equal((holder.end(), waiter.end()), ("ok", "ok"), command)


@test
def a_restarted_sequence_is_locked_on_all_nodes(c):
    make(c, "CREATE TABLE numbered (id serial)")
    with Session(c, 1) as holder, Session(c, 3) as waiter:
        for call, wanted in (("nextval('numbered_id_seq')", "2"),
                             ("setval('numbered_id_seq', 9)", "9")):
            holder.execute("BEGIN; TRUNCATE numbered RESTART IDENTITY")
            equal(holder.value("INSERT INTO numbered DEFAULT VALUES RETURNING id"), "1")
            waiter.start("SELECT " + call)
            wait_until_queued(c, waiter, "numbered_id_seq")
            holder.execute("COMMIT")
            equal((waiter.end(), waiter.rows), ("ok", [(wanted,)]))


@test
def a_refresh_commits_while_indexes_are_being_renamed(c):
    make(c, "CREATE TABLE base (id int PRIMARY KEY); CREATE MATERIALIZED VIEW copied AS TABLE base;"
            "CREATE UNIQUE INDEX copied_id ON copied (id); INSERT INTO base VALUES (1)")
    with Session(c, 1) as holder, Session(c, 3) as waiter:
        holder.execute("BEGIN; REFRESH MATERIALIZED VIEW copied")
        waiter.start("ALTER INDEX base_pkey RENAME TO base_key;"
                     "ALTER INDEX copied_id RENAME TO copied_key")
        wait_until_queued(c, waiter, "copied")
        holder.start("COMMIT")
        equal((holder.end(), waiter.end()), ("ok", "ok"))
    same_rows(c, "TABLE copied", [("1",)])


def grant_beside(c, change, relation, grant):
    """Each waits for the other, in both orders. One server fails the second with XX000."""
    with Session(c, 1) as changer, Session(c, 2) as granter:
        changer.execute("BEGIN; " + change)
        granter.start(grant)
        wait_until_queued(c, granter, relation)
        changer.start("DROP TABLE IF EXISTS acl.passing; CREATE TABLE acl.passing (); COMMIT")
        equal((changer.end(), granter.end()), ("ok", "ok"), grant)

        granter.execute("GRANT SELECT ON acl.t, acl.m TO grantee")
        granter.execute("BEGIN; " + grant)
        changer.start(change)
        wait_until_blocked(c, changer, granter)
        granter.start("COMMIT")
        equal((granter.end(), changer.end()), ("ok", "ok"), grant)


def make_acl_schema(c):
    make(c, "DROP SCHEMA IF EXISTS acl CASCADE; DROP ROLE IF EXISTS grantee; CREATE ROLE grantee;"
            "CREATE SCHEMA acl; CREATE TABLE acl.t (id serial);"
            "CREATE MATERIALIZED VIEW acl.m AS SELECT 1 AS id; CREATE UNIQUE INDEX ON acl.m (id)")


@test
def a_grant_and_a_truncate_wait_for_each_other(c):
    make_acl_schema(c)
    grant_beside(c, "TRUNCATE acl.t", "acl.t", "GRANT ALL ON ALL TABLES IN SCHEMA acl TO grantee")


@long_test
def so_do_all_changes_of_privileges(c):
    make_acl_schema(c)
    for case in (
            ("TRUNCATE acl.t", "acl.t", "GRANT INSERT ON acl.t TO grantee"),
            ("TRUNCATE acl.t", "acl.t", "DROP OWNED BY grantee"),
            ("REFRESH MATERIALIZED VIEW acl.m", "acl.m", "REVOKE ALL ON acl.m FROM grantee"),
            ("REFRESH MATERIALIZED VIEW CONCURRENTLY acl.m", "acl.m",
             "GRANT SELECT ON ALL TABLES IN SCHEMA acl TO grantee"),
            ("TRUNCATE acl.t RESTART IDENTITY", "acl.t_id_seq",
             "GRANT USAGE ON ALL SEQUENCES IN SCHEMA acl TO grantee")):
        grant_beside(c, *case)
    with Session(c, 1) as holder, Session(c, 2, "SET lock_timeout = '5s'") as other:
        holder.execute("BEGIN; TRUNCATE acl.t")
        if MAJOR < 18:  # Since 18, PostgreSQL's own GRANT waits for the table.
            other.execute("GRANT UPDATE (id) ON acl.t TO grantee")
        other.execute("ANALYZE acl.m;"
                      "ALTER DEFAULT PRIVILEGES IN SCHEMA acl GRANT ALL ON TABLES TO grantee")
        holder.execute("COMMIT")
        for command in ("ALTER TABLE acl.t OWNER TO grantee",
                        "REASSIGN OWNED BY grantee TO SESSION_USER"):
            holder.execute("BEGIN; TRUNCATE acl.t RESTART IDENTITY")
            other.start(command)
            wait_until_blocked(c, other, holder)
            holder.start("COMMIT")
            equal((holder.end(), other.end()), ("ok", "ok"), command)


@long_test
def a_grant_with_too_many_locks_is_certified_against_a_truncate(c):
    """The GRANT's node has not applied the TRUNCATE when the GRANT is proposed."""
    if MAJOR >= 18:
        skip("since PostgreSQL 18, GRANT itself keeps a lock on each table that it names")
    make_acl_schema(c)
    count = int(c.value(2, "SELECT current_setting('max_locks_per_transaction')::int"
                           " * (current_setting('max_connections')::int"
                           " + current_setting('max_worker_processes')::int + 50) / 4"))
    with Session(c, 2) as granter:
        granter.execute("BEGIN; GRANT SELECT ON %s TO grantee" % ", ".join(["acl.t"] * count))
        equal(local(c, 2, "SELECT count(*) FROM pg_locks WHERE relation = 'acl.t'::regclass"), "0")
        stop_applier(c, 2, "apply-read")
        try:
            c.execute(1, "TRUNCATE acl.t")
            granter.start("COMMIT")
            poll("the verdict", lambda: local(
                c, 2, "SELECT count(*) FROM nodedb.reservations") == "0", SECONDS)
        finally:
            stop_applier(c, 2, "")
            release(c, 2, "apply-read")
        equal(granter.end(), "40001")


def cross_with_migration(c, node, table, command, first=""):
    """The migration holds the schema lock and waits for the table. Returns both sessions."""
    with Session(c, 1) as loader, Session(c, node) as migration:
        loader.execute("BEGIN; TRUNCATE " + table)
        migration.start("BEGIN; %s CREATE TABLE %s_new (); CREATE VIEW %s_v AS TABLE %s;"
                        "SELECT count(*) FROM %s; COMMIT" % (first, table, table, table, table))
        wait_until_queued(c, migration, table)
        loader.start(command + "; COMMIT")
        loader.end()
        migration.end()
        return loader, migration


@test
def a_truncated_table_gets_an_index_while_a_migration_waits_for_it(c):
    make(c, "CREATE TABLE reloaded (id int)")
    sessions = cross_with_migration(c, 2, "reloaded", "CREATE INDEX ON reloaded (id)")
    equal([session.outcome for session in sessions], ["ok", "ok"])


@long_test
def other_schema_changes_deadlock_with_that_migration_unless_it_locks_first(c):
    for node in 1, 2:
        table = "crossed%d" % node
        make(c, "CREATE TABLE {0} (id int); CREATE TABLE {0}_too (id int)".format(table))
        sessions = cross_with_migration(c, node, table, "ALTER TABLE %s ADD n int" % table)
        victim, winner = sorted(sessions, key=lambda session: session.outcome)
        equal((victim.outcome, winner.outcome), ("40P01", "ok"))
        equal("Schema changes of one database" in str(victim.error), True, str(victim.error))
        table += "_too"
        sessions = cross_with_migration(c, node, table, "ALTER TABLE %s ADD n int" % table,
                                        "LOCK TABLE %s IN ACCESS SHARE MODE;" % table)
        equal([session.outcome for session in sessions], ["ok", "ok"])


@test
def an_older_snapshot_sees_the_refreshed_rows(c):
    make(c, "CREATE MATERIALIZED VIEW drawn AS SELECT random() FROM generate_series(1, 3)")
    with Session(c, 2) as reader:
        reader.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        c.execute(1, "REFRESH MATERIALIZED VIEW drawn")
        equal(reader.execute("TABLE drawn"), c.execute(1, "TABLE drawn"))


@test
def a_repeated_truncation_reuses_its_files(c):
    make(c, "CREATE TABLE staging (id int PRIMARY KEY, body text)",
         "ALTER TABLE staging ALTER body SET STORAGE EXTERNAL", "INSERT INTO staging VALUES (0)")

    def files():
        return [int(c.value(node, "SELECT pg_relation_filenode('staging')")) for node in c]

    before = files()
    c.execute(1, "DO $$BEGIN FOR i IN 1..100 LOOP TRUNCATE staging;"
              " INSERT INTO staging VALUES (i % 2, repeat(i::text, 1500)); END LOOP; END$$")
    same_rows(c, "SELECT id, length(body) FROM staging WHERE id >= 0", [("0", "4500")])
    equal([new - old < 100 for old, new in zip(before, files())], [True] * 3)


@test
def many_tables_are_emptied_before_the_commit(c):
    names = ["many%d" % i for i in range(12)]
    make(c, ";".join("CREATE TABLE %s AS SELECT 1 AS id" % name for name in names),
         "CREATE TABLE beside (id int)")
    stop_applier(c, 2, "bulk-read")
    with Session(c, 1) as session:
        session.start("TRUNCATE " + ", ".join(names))
        stopped(c, 2, "bulk-read")
        for node in c:
            c.execute(node, "INSERT INTO beside VALUES (1)")
        equal(session.busy(), True)
        stop_applier(c, 2, "")
        release(c, 2, "bulk-read")
        equal(session.end(), "ok")
    same_rows(c, "SELECT count(*) FROM many11", [("0",)])


@long_test
def four_tables_are_loaded_at_once(c):
    load_four_tables(c)
    c.execute(1, "ALTER TABLE load0 ADD n serial")
    before = applied(c, 2)
    c.execute(1, "TRUNCATE load0 RESTART IDENTITY;" + LOAD.format("load0"))
    poll("the bulk applier's commit", lambda: applied(c, 2) == before + 1, SECONDS)
    same_everywhere(c, "load0")


@long_test
def a_later_replay_needs_no_privilege(c):
    make(c, "CREATE ROLE loader; CREATE TABLE late (id int); INSERT INTO late VALUES (1);"
            "GRANT TRUNCATE ON late TO loader")
    c.execute(3, "SET nodedb.replicate_ddl = off; REVOKE TRUNCATE ON late FROM loader")
    c.stop(3)
    c.execute(1, "SET ROLE loader; TRUNCATE late")
    c.execute(1, "INSERT INTO late VALUES (2)")
    c.start(3)
    c.wait_ready()
    same_rows(c, "TABLE late", [("2",)])
    c.execute(3, "SET nodedb.replicate_ddl = off; GRANT TRUNCATE ON late TO loader")
    directory = os.path.join(c.servers[1].data, "nodedb")
    text = subprocess.run([os.path.join(BIN, "nodedb_logdump"), "--rows", directory],
                          check=False, stdout=subprocess.PIPE, text=True).stdout
    equal("EMPTY public.late: by TRUNCATE" in text, True)


def subscribe_to_truncations(c, group):
    """The second TRUNCATE of a transaction keeps the file, which takes another path."""
    table = "CREATE TABLE fed (id int PRIMARY KEY)"
    make(c, table, "SELECT nodedb.place_table('fed', %d)" % group)
    with c.connect(1, database=untidy.DATABASE) as source:
        source.execute(table + "; INSERT INTO fed VALUES (1); CREATE PUBLICATION fed FOR TABLE fed")
        source.execute("SELECT pg_create_logical_replication_slot('fed', 'pgoutput')")
        c.execute(1, "CREATE SUBSCRIPTION fed CONNECTION '%s' PUBLICATION fed"
                     " WITH (create_slot = off)" % c.dsn(1, untidy.DATABASE))
        poll("the copy", lambda: local(c, 1, "SELECT srsubstate FROM pg_subscription_rel") == "r")
        source.execute("TRUNCATE fed; INSERT INTO fed VALUES (2);"
                       "TRUNCATE fed; INSERT INTO fed VALUES (3)")
        poll("the last row", lambda: c.value(1, "SELECT max(id) FROM fed") == "3", SECONDS)
        c.execute(1, "DROP SUBSCRIPTION fed")
    same_rows(c, "TABLE fed", [("3",)])


@long_test
def a_subscription_truncates(c):
    subscribe_to_truncations(c, 1)


@long_test
def a_subscription_truncates_a_parent_and_then_a_partition(c):
    make(c, "CREATE TABLE tree (id int) PARTITION BY LIST (id);"
            "CREATE TABLE leaf PARTITION OF tree FOR VALUES IN (1);"
            "CREATE TABLE rest PARTITION OF tree DEFAULT")
    with c.connect(1, database=untidy.DATABASE) as source:
        source.execute("CREATE TABLE tree (id int); CREATE TABLE leaf (id int);"
                       "CREATE PUBLICATION tree FOR TABLE tree, leaf")
        source.execute("SELECT pg_create_logical_replication_slot('tree', 'pgoutput')")
        c.execute(1, "CREATE SUBSCRIPTION tree CONNECTION '%s' PUBLICATION tree"
                     " WITH (create_slot = off, copy_data = off)" % c.dsn(1, untidy.DATABASE))
        c.execute(2, "SELECT pg_create_logical_replication_slot('seen', 'test_decoding')")
        source.execute("TRUNCATE tree; INSERT INTO tree VALUES (2); TRUNCATE leaf")
        poll("the row", lambda: c.value(2, "SELECT max(id) FROM tree") == "2", SECONDS)
        c.execute(1, "DROP SUBSCRIPTION tree")
    c.execute(2, "CHECKPOINT")
    equal(changes(c, 2), ["table public.tree, public.leaf, public.rest: TRUNCATE: (no-flags)",
                          "table public.rest: INSERT: id[integer]:2",
                          "table public.leaf: TRUNCATE: (no-flags)"])
    c.execute(2, "SELECT pg_drop_replication_slot('seen')")


@long_test
def several_data_groups(_):
    with Cluster(conf=CONF, init_options="data_groups => 3") as c:
        run_script(c)
        decode_on_all_nodes(c)
        load_four_tables(c, (1, 2, 3, 3))


@long_test
def a_replication_factor(_):
    with Cluster(conf=CONF, factor=2, init_options="data_groups => 3") as c:
        replicas.wait_settled(c)
        replicas.place(c, 2, [2, 3])
        replicas.place(c, 3, [1, 3])
        run_script(c)
        load_four_tables(c, (1, 2, 2, 3))
        subscribe_to_truncations(c, 2)
        for table in "a", "p1", "top", "load1", "fed":
            equal(local(c, 1, "SELECT " + replicas.STORED_BYTES.format("$1"), table), "0")


if __name__ == "__main__":
    main()
