#!/usr/bin/env python3
"""No transaction commits with a name that a concurrent schema change has ended."""
from harness import Cluster, equal, fails, main, poll, setup, test
from scenario import local, make

setup(nodes=3)


@test
def a_command_that_changes_the_keys_of_row_locks_waits_for_them(c):
    make(c, "CREATE TYPE e AS ENUM ('a'); CREATE TABLE keyless (id int, labels e[]);"
         "INSERT INTO keyless VALUES (1, '{a}')")
    with c.connect(2) as worker, c.connect(1) as migration:
        worker.execute("BEGIN; TABLE keyless FOR UPDATE")
        migration.execute("SET lock_timeout = 200")
        for command in ("CREATE UNIQUE INDEX ON keyless (id)",
                        "ALTER TYPE e RENAME VALUE 'a' TO 'b'",
                        "CREATE UNIQUE INDEX CONCURRENTLY ON keyless (id)"):
            fails("55P03", migration.execute, command)
        equal(c.execute(3, "TABLE keyless FOR UPDATE SKIP LOCKED"), [])


@test
def a_change_of_a_nested_type_waits_for_row_locks(c):
    make(c, "CREATE TYPE label AS ENUM ('a'); CREATE SCHEMA far; CREATE TYPE far.spare AS ENUM ();"
         "CREATE TABLE source (); CREATE VIEW shown AS TABLE source;"
         "CREATE TYPE core AS (l label, s far.spare, w shown);"
         "CREATE TYPE shell AS (c core[]);"
         "CREATE TABLE nested (v shell); INSERT INTO nested VALUES (ROW(ARRAY['(a,,)'::core]))")
    with c.connect(2) as worker, c.connect(1) as migration:
        worker.execute("BEGIN; TABLE nested FOR UPDATE")
        migration.execute("SET lock_timeout = 200")
        for command in ("ALTER TYPE label RENAME VALUE 'a' TO 'b'", "DROP TYPE far.spare CASCADE",
                        "DROP SCHEMA far CASCADE", "DROP TABLE source CASCADE",
                        "ALTER TYPE core ADD ATTRIBUTE n int"):
            fails("55P03", migration.execute, command)
        migration.execute("RESET lock_timeout; ALTER TYPE label ADD VALUE 'c'")
        equal(c.execute(3, "TABLE nested FOR UPDATE SKIP LOCKED"), [])


@test
def a_change_of_a_stored_row_type_waits_only_for_locks_that_it_would_void(c):
    make(c, "CREATE ROLE leaver; CREATE TYPE gone AS ENUM (); ALTER TYPE gone OWNER TO leaver;"
         "CREATE ROLE owner; CREATE TYPE lost AS ENUM (); ALTER TYPE lost OWNER TO owner;"
         "CREATE TABLE root (); CREATE TABLE base (a int, b int, g gone) INHERITS (root);"
         "CREATE VIEW base_view AS SELECT 1 AS a; CREATE TYPE wrapper AS (v base_view[], l lost);"
         "CREATE TABLE history (old base, w wrapper);"
         "INSERT INTO history VALUES ('(1,2,)', ROW(ARRAY['(1)'::base_view], NULL));"
         "CREATE TABLE keyed (id int PRIMARY KEY, old base);"
         "INSERT INTO keyed VALUES (1, '(1,2,)');"
         "CREATE TABLE spot (x int); CREATE TABLE mapped (at spot PRIMARY KEY);"
         "INSERT INTO mapped VALUES ('(1)')")
    commands = ("ALTER TABLE base ADD c int", "ALTER TABLE base DROP b",
                "ALTER TABLE root ADD r int", "ALTER TABLE spot ADD y int",
                "CREATE OR REPLACE VIEW base_view AS SELECT 1 AS a, 2 AS b")
    with c.connect(2) as worker, c.connect(1) as migration:
        worker.execute("BEGIN; TABLE history FOR UPDATE; TABLE mapped FOR UPDATE")
        migration.execute("SET lock_timeout = 200")
        for command in *commands, "DROP OWNED BY leaver CASCADE", "DROP OWNED BY owner CASCADE":
            fails("55P03", migration.execute, command)
        for table in "history", "mapped":
            equal(c.execute(3, f"TABLE {table} FOR UPDATE SKIP LOCKED"), [])
        worker.execute("COMMIT; BEGIN; TABLE keyed FOR UPDATE; TABLE history;"
                       "INSERT INTO history VALUES (NULL)")
        migration.execute("SET lock_timeout = '20s'")
        for command in commands:
            migration.execute(command)
        equal(c.execute(3, "TABLE keyed FOR UPDATE SKIP LOCKED"), [])
        worker.execute("COMMIT")


@test
def a_row_lock_that_waited_for_a_new_column_has_the_new_key(c):
    make(c, "CREATE TABLE audited (a int); CREATE TABLE audit (old audited);"
         "INSERT INTO audit VALUES ('(1)')")
    with c.connect(2) as worker, c.connect(1) as migration:
        worker.execute("TABLE audit FOR UPDATE")
        migration.execute("BEGIN; ALTER TABLE audited ADD b int")
        worker.send("BEGIN; SELECT 1 FROM audit FOR UPDATE")
        poll("its wait", lambda: local(c, 2, "SELECT (SELECT 1 FROM pg_locks WHERE NOT granted"
                                       " AND relation = 'audited'::regclass)"))
        migration.execute("COMMIT")
        worker.result()
        equal(c.execute(3, "TABLE audit FOR UPDATE SKIP LOCKED"), [])


@test
def a_change_of_a_type_gives_way_to_a_writer_of_two_tables(c):
    make(c, "CREATE TYPE tone AS ENUM ('a'); CREATE TYPE chord AS (t tone);"
         "CREATE TABLE bass (v chord); CREATE TABLE treble (v chord)")
    for change in "tone RENAME VALUE 'a' TO 'b'", "chord ADD ATTRIBUTE n int":
        with c.connect(2) as writer, c.connect(1) as migration:
            writer.execute("BEGIN; INSERT INTO treble VALUES (NULL)")
            migration.send("ALTER TYPE " + change)
            poll("its wait", lambda: local(c, 2, "SELECT (SELECT 1 FROM pg_locks WHERE NOT granted"
                                           " AND relation = 'treble'::regclass)"))
            writer.execute("INSERT INTO bass VALUES (NULL); COMMIT")
            migration.result()


@test
def only_an_index_that_changes_their_keys_excludes_row_locks(c):
    make(c, "CREATE TABLE parent (code int NOT NULL UNIQUE, name text);"
         "INSERT INTO parent VALUES (1);"
         "CREATE TABLE child (code int REFERENCES parent (code))")
    with c.connect(1) as migration:
        migration.execute("BEGIN; CREATE UNIQUE INDEX ON parent (name)")
        c.execute(2, "SET LOCAL lock_timeout = '5s'; INSERT INTO child VALUES (1)")
        migration.execute("CREATE INDEX ON child (code); COMMIT")
        with c.connect(2) as worker:
            worker.execute("BEGIN; TABLE parent FOR UPDATE")
            migration.execute("SET lock_timeout = 200")
            fails("55P03", migration.execute, "CREATE UNIQUE INDEX a_first ON parent (name)")


@test
def a_key_without_a_hash_function_does_not_keep_row_locks(c):
    for constraint in "NOT NULL UNIQUE", "PRIMARY KEY":
        make(c, f"CREATE TABLE price (amount money {constraint}, name text);"
             "INSERT INTO price VALUES (1, 'one')")
        with c.connect(2) as worker:
            worker.execute("BEGIN; TABLE price FOR UPDATE")
            fails("55P03", c.execute, 1,
                  "SET lock_timeout = 200; CREATE UNIQUE INDEX z_last ON price (name)")
        make(c, "DROP TABLE price")


@test
def no_lease_is_taken_under_the_old_name_of_a_schema(c):
    make(c, "CREATE SCHEMA s0 CREATE SEQUENCE s CACHE 20",
         "CREATE VIEW draws AS SELECT nextval('s0.s') FROM generate_series(1, 30000)")
    drawn = c.execute(3, "TABLE draws")
    for node in 1, 2:
        with c.connect(1) as migration, c.connect(node) as user:
            migration.execute(f"BEGIN; ALTER SCHEMA s{node - 1} RENAME TO s{node}")
            user.send("TABLE draws")
            poll("the wait", lambda: local(c, node, "SELECT min(pid) FROM pg_locks"
                                           " WHERE NOT granted"), interval=0.002)
            migration.execute("COMMIT")
            drawn += user.result()
        equal(c.execute(1, "SELECT schema FROM nodedb.sequences WHERE name = 's'"), [(f"s{node}",)])
    equal(len(set(drawn)), 90000)


@test
def an_index_rename_waits_for_locks_that_contain_its_name(c):
    make(c, "CREATE TABLE job (id int UNIQUE); INSERT INTO job VALUES (1)")
    with c.connect(2) as worker:
        worker.execute("BEGIN; TABLE job FOR UPDATE")
        fails("55P03", c.execute, 1, "SET lock_timeout = 200; ALTER INDEX job_id_key RENAME TO k")
        equal(c.execute(3, "TABLE job FOR UPDATE SKIP LOCKED"), [])


@test
def a_migration_with_an_old_snapshot_finds_new_leases(c):
    make(c, "CREATE TABLE seen (); CREATE SEQUENCE renamed; CREATE SEQUENCE replaced")
    with c.connect(1) as migration:
        migration.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; INSERT INTO seen SELECT")
        c.execute(2, "SELECT nextval('renamed'), nextval('replaced')")
        migration.execute("DROP SEQUENCE replaced; CREATE SEQUENCE replaced START 5000;"
                          "ALTER SEQUENCE renamed RENAME TO new; COMMIT")
    equal(c.execute(3, "SELECT nextval('new'), nextval('replaced')"), [("2", "5000")])


@test
def a_node_that_has_missed_the_locks_aborts_the_users_of_old_names(_):
    with Cluster(nodes=3, netns=True) as c, c.connect(3) as first, c.connect(3) as second:
        make(c, "CREATE SCHEMA blue CREATE TABLE t (id int); CREATE TABLE u (id int UNIQUE)")
        first.execute("BEGIN; INSERT INTO blue.t VALUES (1)")
        second.execute("BEGIN; INSERT INTO u VALUES (1)")
        c.isolate(3)
        poll("the renames", lambda: c.execute(
            1, "ALTER INDEX u_id_key RENAME TO k; ALTER SCHEMA blue RENAME TO green; SELECT 1"))
        c.heal()
        poll("their replay", lambda: local(c, 3, "SELECT to_regnamespace('green')"))
        for session in first, second:
            fails("40001", session.execute, "COMMIT")


main()
