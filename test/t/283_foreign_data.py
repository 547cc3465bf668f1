#!/usr/bin/env python3
"""Foreign servers and tables work on all nodes, and only a client's node contacts the server.

The foreign server is a node-local database of node 1.
"""
import os
import subprocess

from harness import Cluster, Error, equal, fails, fixture, long_test, main, poll, setup, test
from cluster import BIN
from scenario import dump, make, same_schema
import replicas

setup(nodes=3)

FAR = "unrelated"
REMOTE = """DROP SCHEMA IF EXISTS far CASCADE; CREATE SCHEMA far;
    CREATE TABLE far.old (id int, t text); CREATE TABLE far.other (id int, t text);
    CREATE TABLE far."Odd.""name" (a int DEFAULT 5, b int GENERATED ALWAYS AS (a * 2) STORED)"""
SERVER = "FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '%s', port '%s', dbname 'unrelated')"
OLD = "OPTIONS (schema_name 'far', table_name 'old')"

# Each line runs on the next node, and in a database that nodedb does not replicate.
# A line that starts with "!" must fail.
SCRIPT = """
    CREATE EXTENSION postgres_fdw; CREATE EXTENSION file_fdw; CREATE EXTENSION dblink
    CREATE SERVER s {server}
    CREATE SERVER IF NOT EXISTS s FOREIGN DATA WRAPPER file_fdw
    !CREATE SERVER bad FOREIGN DATA WRAPPER postgres_fdw OPTIONS (nonsense '1')
    CREATE USER MAPPING FOR CURRENT_USER SERVER s; CREATE USER MAPPING FOR PUBLIC SERVER s
    ALTER USER MAPPING FOR postgres SERVER s OPTIONS (user 'postgres')
    DROP USER MAPPING FOR PUBLIC SERVER s; DROP USER MAPPING IF EXISTS FOR missing SERVER s
    SELECT usename, umoptions FROM pg_user_mappings
    CREATE TABLE seen (what text); CREATE FUNCTION see() RETURNS event_trigger LANGUAGE plpgsql AS \
        'BEGIN INSERT INTO seen SELECT command_tag || object_identity \
        FROM pg_event_trigger_ddl_commands(); END'
    CREATE SCHEMA "In"; CREATE EVENT TRIGGER see ON ddl_command_end EXECUTE FUNCTION see()
    IMPORT FOREIGN SCHEMA far EXCEPT (old) FROM SERVER s INTO "In" OPTIONS (import_default 'true')
    !IMPORT FOREIGN SCHEMA far FROM SERVER s INTO "In"
    DROP EVENT TRIGGER see; TABLE seen ORDER BY 1
    INSERT INTO "In"."Odd.""name" DEFAULT VALUES RETURNING *
    SELECT * FROM dblink('s', 'SELECT 1') t (a int)
    CREATE TABLE p (id serial, t text) PARTITION BY RANGE (id)
    CREATE FOREIGN TABLE old PARTITION OF p FOR VALUES FROM (0) TO (10) SERVER s {old}
    INSERT INTO p (t) VALUES ('a'), ('b')
    TRUNCATE p RESTART IDENTITY; INSERT INTO p (t) VALUES ('c')
    INSERT INTO p (t) VALUES ('d'); TABLE p ORDER BY 1
    CREATE TABLE new PARTITION OF p FOR VALUES FROM (10) TO (20); CREATE INDEX ON p (t)
    ALTER TABLE "In".other ALTER id SET NOT NULL
    ALTER TABLE p ATTACH PARTITION "In".other DEFAULT
    INSERT INTO p VALUES (11, 'e'), (21, 'f')
    TRUNCATE p; INSERT INTO p SELECT i, i FROM generate_series(1, 25) i
    UPDATE p SET t = 'x' WHERE id % 2 = 0; DELETE FROM p WHERE id % 5 = 0
    UPDATE p SET id = 5 WHERE id = 11
    COPY p (id) FROM PROGRAM 'seq 8 12'
    CREATE VIEW v AS TABLE p; CREATE MATERIALIZED VIEW m AS TABLE old; CREATE TABLE c AS TABLE p
    TRUNCATE old; INSERT INTO v VALUES (3, 'g')
    SELECT * FROM m JOIN c USING (id) ORDER BY 1, 2, 3
    REFRESH MATERIALIZED VIEW m; CREATE TABLE alike (LIKE old INCLUDING ALL)
    SELECT t, count(*) FROM (TABLE v UNION ALL TABLE m) u GROUP BY 1 ORDER BY 1
    SELECT count(*), sum(p.id) FROM p JOIN c USING (id)
    SELECT * FROM p ORDER BY 1, 2 FOR UPDATE
    ANALYZE p
    ALTER TABLE p ADD r float8 DEFAULT random(), ADD CHECK (id >= 0)
    ALTER TABLE p DROP r; ALTER TABLE p DETACH PARTITION "In".other
    CREATE TABLE child () INHERITS ("In".other); INSERT INTO child VALUES (1)
    ALTER FOREIGN TABLE "In".other ADD r float8 DEFAULT random(), ADD CHECK (id < 99)
    CREATE TABLE q (a float8) PARTITION BY LIST (a)
    CREATE FOREIGN TABLE q1 PARTITION OF q FOR VALUES IN (random()) SERVER s
    GRANT USAGE ON FOREIGN DATA WRAPPER file_fdw TO app; GRANT CREATE ON SCHEMA public TO app
    SET ROLE app; CREATE SERVER files FOREIGN DATA WRAPPER file_fdw
    !SET ROLE app; CREATE FOREIGN TABLE f (a int) SERVER files OPTIONS (program 'echo 1')
    !SET ROLE app; DROP SERVER s CASCADE
    CREATE FOREIGN TABLE f (a int) SERVER files OPTIONS (program 'echo 1')
    ALTER FOREIGN TABLE f OPTIONS (SET program 'echo 2'); ALTER FOREIGN TABLE f RENAME TO g
    ALTER SERVER files RENAME TO texts; COMMENT ON SERVER texts IS 'x'; TABLE g
    CREATE FOREIGN TABLE pg_temp.mine (id int) SERVER s {old}; TABLE mine
    DROP OWNED BY app CASCADE
    !TABLE g
"""


def server_options(c):
    return SERVER % c.execute(1, "SELECT host(inet_server_addr()), inet_server_port()")[0]


def play(c, nodes, database, settings):
    c.execute(1, REMOTE, database=FAR)
    script = SCRIPT.format(server=server_options(c), old=OLD)
    for number, line in enumerate(map(str.strip, script.strip().splitlines())):
        with c.connect(nodes[number % len(nodes)], database=database) as session:
            session.execute(settings)
            try:
                yield line, session.execute(line.lstrip("!"))
                assert line[0] != "!", line
            except Error as error:
                assert line[0] == "!", "%s: %s" % (line, error)
                yield line, error.sqlstate


def compare_with_one_server(c, nodes, group):
    make(c, "CREATE ROLE app")
    expected = list(play(c, [1], FAR, "SET nodedb.replicate_ddl = off"))
    got = play(c, nodes, None, "SET nodedb.default_data_group = %d" % group)
    for pair in zip(got, expected, strict=True):
        equal(*pair)
    same_schema(c)


@fixture
def commands_work_as_on_one_server(c):
    compare_with_one_server(c, [1, 2, 3], 1)


@test
def analyze_reaches_all_nodes(c):
    c.execute(2, "ANALYZE old")
    for node in c:
        poll("statistics", lambda node=node: c.execute(
            node, "SELECT 1 FROM pg_stats WHERE tablename = 'old'"))


@test
def a_late_replay_needs_no_foreign_server(c):
    c.execute(3, "SET nodedb.replicate_ddl = off; CREATE SERVER late FOREIGN DATA WRAPPER file_fdw")
    c.stop(3)
    for sql in ("CREATE SERVER IF NOT EXISTS late " + server_options(c),
                "CREATE USER MAPPING FOR PUBLIC SERVER late; CREATE SCHEMA late",
                "IMPORT FOREIGN SCHEMA far FROM SERVER late INTO late",
                "TRUNCATE p", "TRUNCATE late.old", "INSERT INTO p VALUES (4), (14)",
                "CREATE MATERIALIZED VIEW late.m AS TABLE late.old",
                "CREATE FUNCTION probe(text[], oid) RETURNS void LANGUAGE plpgsql"
                " AS $$BEGIN IF $1 <> '{}' THEN PERFORM FROM late.old; END IF; END$$",
                "CREATE FOREIGN DATA WRAPPER probing VALIDATOR probe",
                "CREATE SERVER probed FOREIGN DATA WRAPPER probing OPTIONS (a 'b')"):
        c.execute(2, sql)
    c.execute(1, "ALTER SCHEMA far RENAME TO hidden", database=FAR)
    c.start(3)
    c.wait_ready()
    equal(c.value(3, "TABLE late.m"), "4")
    c.execute(1, "ALTER SCHEMA hidden RENAME TO far", database=FAR)
    equal(c.value(3, "SELECT sum(id) FROM (TABLE p UNION ALL TABLE late.old) u"), "22")
    c.execute(3, "DROP SERVER late_local")
    c.execute(3, "DROP FUNCTION probe CASCADE")
    same_schema(c)


@test
def schema_changes_wait_for_readers_on_other_nodes(c):
    with c.connect(2) as reader:
        reader.execute("BEGIN; TABLE old")
        for sql in "ALTER FOREIGN TABLE old RENAME TO x", "DROP SERVER s CASCADE":
            fails("55P03", c.execute, 3, "SET lock_timeout = 200; " + sql)
        reader.execute("COMMIT")


@test
def a_dump_restores_on_all_nodes(c):
    make(c, "CREATE DATABASE restored", "REFRESH MATERIALIZED VIEW m")
    script = subprocess.check_output([BIN + "/pg_dump", c.dsn(2)])
    subprocess.run([BIN + "/psql", "-Xq", "-vON_ERROR_STOP=1", c.dsn(2, "restored")], input=script,
                   stdout=subprocess.DEVNULL, check=True)
    query = "TABLE v UNION ALL TABLE m ORDER BY 1, 2"
    equal(c.execute(3, query, database="restored"), c.execute(1, query))
    make(c, "DROP DATABASE restored")


@long_test
def a_node_copy_has_only_the_replicated_objects(c):
    before = dump(c, 3)
    for node in 1, 2:
        c.execute(node, "SET nodedb.replicate_ddl = off; CREATE FOREIGN TABLE own () SERVER s;"
                        " CREATE SERVER own FOREIGN DATA WRAPPER postgres_fdw")
        c.execute(node, "CREATE FOREIGN TABLE of_own () SERVER own")
    c.drop_other_database(3)
    c.execute(3, "SELECT nodedb.rebuild()")
    poll("the takeover", lambda: not os.path.exists(c.servers[3].data + "/nodedb_incoming"))
    c.wait_ready()
    equal(dump(c, 3), before)
    c.execute(3, "ALTER SERVER s VERSION '3'")
    for node in 1, 2:
        c.execute(node, "DROP FOREIGN TABLE own; DROP SERVER own CASCADE")
    same_schema(c)


@long_test
def a_replication_factor(_):
    with Cluster(factor=2, init_options="data_groups => 2") as c:
        replicas.wait_settled(c)
        compare_with_one_server(c, [replicas.node_without(c, 2)], 2)


main()
