#!/usr/bin/env python3
"""Widely used extensions work on three nodes. Node 2 loads nodedb after them, and the other nodes
load it before them. pgaudit logs everything throughout."""
import json
import os
import subprocess

from harness import equal, fails, long_test, main, poll, same_everywhere, setup, skip, test
from postgres import BIN
from pq import Connection
from scenario import SECONDS, local, make, same_schema
from takeover import failed, runner


def pg_config(option):
    return subprocess.check_output([os.path.join(BIN, "pg_config"), option], text=True).strip()


def has_library(name):
    return any(file == name + ".so" for file in os.listdir(pg_config("--pkglibdir")))


def need(library):
    if not has_library(library):
        skip("%s is not installed" % library)


LIBRARIES = [name for name in ("pgaudit", "pg_stat_statements", "auto_explain", "pg_cron",
                               "pg_partman_bgw") if has_library(name)]

setup(nodes=3, conf=["shared_preload_libraries = '%s'" % ",".join(["nodedb"] + LIBRARIES),
                     "wal_level = logical", "pgaudit.log = 'all'", "pgaudit.log_parameter = on",
                     "cron.database_name = 'nodedb'", "cron.host = '127.0.0.1'",
                     "pg_partman_bgw.interval = 1", "pg_partman_bgw.role = 'postgres'"])


def load_nodedb_last(c):
    libraries = ",".join(LIBRARIES + ["nodedb"])
    if local(c, 2, "SHOW shared_preload_libraries") != libraries:
        c.servers[2].configure("shared_preload_libraries = '%s'" % libraries)
        c.restart(2)
        c.wait_ready()


def prepare(c, library):
    need(library)
    load_nodedb_last(c)


def reload_with(c, command):
    for i in c:
        c.execute(i, "ALTER SYSTEM " + command)
        c.execute(i, "SELECT pg_reload_conf()")


def psql(dsn, *commands, stdin=""):
    arguments = [word for command in commands for word in ("-c", command)]
    return subprocess.run([os.path.join(BIN, "psql"), "-XAtq", "-v", "ON_ERROR_STOP=1", dsn,
                           *arguments], input=stdin, text=True, check=True,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT).stdout


def audited(c, i, text):
    return [line for line in c.log(i).splitlines() if "AUDIT: " in line and text in line]


@test
def pgaudit_logs_statements_on_the_node_that_received_them(c):
    prepare(c, "pgaudit")
    make(c, "CREATE EXTENSION pgaudit")
    for i in (1, 2):
        table = "sale%d" % i
        statements = ["CREATE TABLE %s (id serial PRIMARY KEY, v int)" % table,
                      "INSERT INTO %s (v) VALUES (1)" % table,
                      "UPDATE %s SET v = v + 1" % table, "SELECT sum(v) FROM " + table]
        for statement in statements:
            c.execute(i, statement)
        copy = "COPY %s (v) FROM STDIN" % table
        psql(c.dsn(i), copy, stdin="3\n4\n")
        c.execute(i, "CREATE INDEX CONCURRENTLY %s_v ON %s (v)" % (table, table))
        psql(c.servers[i].dsn("postgres"), "CREATE ROLE clerk%d" % i)
        same_everywhere(c, table)
        equal(c.value(3, "SELECT max(v) FROM " + table), "4")
        for text in statements + [copy, "%s_v ON " % table, "CREATE ROLE clerk%d" % i]:
            equal(bool(audited(c, i, text)), True, "node %d logs %s" % (i, text))
        for text in statements[1:] + [copy]:
            equal(audited(c, 3, text), [], "node 3")
    same_schema(c)


@test
def copy_checks_privileges_with_pgaudit(c):
    prepare(c, "pgaudit")
    make(c, "CREATE TABLE locked (id serial, v int)", "CREATE ROLE outsider")
    for i in (1, 2):
        fails("42501", c.execute, i, "SET ROLE outsider; COPY locked (v) FROM STDIN")


@test
def replicas_validate_foreign_keys_with_pgaudit(c):
    prepare(c, "pgaudit")
    make(c, "CREATE TABLE parent (id int PRIMARY KEY)", "INSERT INTO parent VALUES (1)",
         "CREATE TABLE child (id int REFERENCES parent) PARTITION BY LIST (id)",
         "CREATE TABLE child_1 (id int)", "INSERT INTO child_1 VALUES (1)",
         "ALTER TABLE child ATTACH PARTITION child_1 FOR VALUES IN (1)")
    fails("23503", c.execute, 2, "DELETE FROM parent")
    same_schema(c)


@test
def pg_stat_statements_counts_on_each_node(c):
    prepare(c, "pg_stat_statements")
    make(c, "CREATE EXTENSION pg_stat_statements", "CREATE TABLE counted (id serial, v int)")
    for i in c:
        for _ in range(i):
            c.execute(i, "INSERT INTO counted (v) VALUES (1), (2)")
        equal(c.value(i, "SELECT count(*) FROM counted"), str(i * (i + 1)))
    same_everywhere(c, "counted")
    for i in c:
        equal(c.execute(i, "SELECT calls, rows FROM pg_stat_statements WHERE query IN ("
                           "'INSERT INTO counted (v) VALUES ($1), ($2)', 'SELECT count(*) FROM"
                           " counted') ORDER BY query"), [(str(i), str(2 * i)), ("1", "1")])


@test
def auto_explain_logs_plans(c):
    prepare(c, "auto_explain")
    make(c, "CREATE TABLE explained (id serial PRIMARY KEY, v int)")
    settings = ["SET auto_explain.%s" % setting for setting in (
        "log_min_duration = 0", "log_analyze = on", "log_nested_statements = on",
        "log_level = notice")]
    for i in (1, 2):
        said = psql(c.dsn(i), *settings, "INSERT INTO explained (v) VALUES (1)",
                    "COPY explained (v) FROM STDIN", "UPDATE explained SET v = v + 1",
                    "SELECT sum(v) FROM explained", stdin="2\n")
        for plan in ("Insert on explained", "Update on explained", "Seq Scan on explained"):
            equal(any(plan in line and "actual" in line for line in said.splitlines()), True, plan)
    same_everywhere(c, "explained")


@test
def wal2json_decodes_the_changes_of_all_nodes(c):
    prepare(c, "wal2json")
    if c.value(1, "SELECT current_setting('output_plugin_libraries', true)") is not None:
        fails("42501", c.execute, 1, "CALL nodedb.create_slot('json', 'wal2json')")
        reload_with(c, "SET output_plugin_libraries = pgoutput, wal2json")
        poll("the setting", lambda: all(
            "wal2json" in c.value(i, "SHOW output_plugin_libraries") for i in c), SECONDS)
    make(c, "CREATE TABLE decoded (id int PRIMARY KEY)")
    c.execute(2, "CALL nodedb.create_slot('json', 'wal2json')")
    poll("the slot on all nodes", lambda: c.value(
        1, "SELECT count(begins) FROM nodedb.slot_nodes WHERE slot = 'json'") == "3", SECONDS)
    for i in c:
        c.execute(i, "INSERT INTO decoded VALUES ($1)", i)

    def changes(i):
        rows = c.execute(i, """
            SELECT data FROM pg_logical_slot_peek_changes('json', NULL, NULL, 'format-version', '2',
                'add-tables', 'public.decoded', 'include-transaction', 'false')""")
        return [json.loads(data)["columns"][0]["value"] for data, in rows]

    for i in c:
        poll("the changes on node %d" % i, lambda: changes(i) == [1, 2, 3], SECONDS)
    c.execute(1, "SELECT nodedb.drop_slot('json')")


@test
def pg_partman_workers_create_and_drop_partitions(c):
    prepare(c, "pg_partman_bgw")
    make(c, "CREATE SCHEMA partman", "CREATE EXTENSION pg_partman SCHEMA partman",
         "CREATE TABLE reading (id int NOT NULL) PARTITION BY RANGE (id)")
    c.execute(2, "SELECT partman.create_parent('public.reading', 'id', 'native', '10',"
                 " p_premake => 2)")
    c.execute(3, "UPDATE partman.part_config SET retention = '10', retention_keep_table = false")
    c.execute(1, "INSERT INTO reading SELECT generate_series(0, 29)")
    reload_with(c, "SET pg_partman_bgw.dbname = 'nodedb'")
    partitions = """SELECT string_agg(relid::text, ' ' ORDER BY relid::text)
                    FROM pg_partition_tree('reading') WHERE isleaf"""
    try:
        poll("maintenance", lambda: c.value(3, partitions) == " ".join(
            "reading_" + name for name in ("default", "p10", "p20", "p30", "p40")), SECONDS)
        poll("a run on each node", lambda: all(
            "run_maintenance" in line for i in c
            for line in audited(c, i, ".run_maintenance(p_analyze")[:1] or [""]) or
            not has_library("pgaudit"), SECONDS)
    finally:
        reload_with(c, "RESET pg_partman_bgw.dbname")
    same_everywhere(c, "reading", "partman.part_config")
    same_schema(c)


@test
def a_pg_cron_job_runs_on_another_node_after_a_failure(c):
    prepare(c, "pg_cron")
    make(c, "CREATE EXTENSION pg_cron", "CREATE TABLE ran (job text)")
    old = runner(c, "pg_cron")
    c.execute(2, "SELECT cron.schedule('once', '@reboot', $$INSERT INTO ran VALUES ('once')$$)")
    with failed(c, old, "kill") as other:
        poll("the job", lambda: c.execute(other, "TABLE ran"), SECONDS)
    c.execute(3, "SELECT cron.unschedule('once')")


def by_index(c, i, query, index):
    with Connection(c.dsn(i), 60) as session:
        session.execute("SET enable_seqscan = off")
        equal(index in str(session.execute("EXPLAIN " + query)), True, "the plan uses " + index)
        return session.execute(query)


@long_test
def pgvector_finds_rows_of_all_nodes(c):
    prepare(c, "vector")
    make(c, "CREATE EXTENSION vector", "CREATE TABLE item (id int PRIMARY KEY, v vector(3))",
         "CREATE INDEX item_l2 ON item USING hnsw (v vector_l2_ops)")
    for i in c:
        c.execute(i, "INSERT INTO item SELECT n, ARRAY[n, n %% 7, 1] FROM"
                     " generate_series(%d, 300, 3) n" % i)
    c.execute(2, "CREATE INDEX CONCURRENTLY item_ip ON item USING ivfflat (v vector_ip_ops)"
                 " WITH (lists = 1)")
    c.execute(3, "UPDATE item SET v = '[1000, 0, 1]' WHERE id = 5")
    c.execute(1, "DELETE FROM item WHERE id = 300")
    for i in c:
        for operator, index in (("<->", "item_l2"), ("<#>", "item_ip")):
            query = "SELECT id FROM item ORDER BY v %s '[900, 0, 1]' LIMIT 2" % operator
            equal(by_index(c, i, query, index), [("5",), ("299",)])
    same_everywhere(c, "item")
    same_schema(c)


@long_test
def postgis_finds_rows_of_all_nodes(c):
    prepare(c, "postgis-3")
    # PostGIS refuses to install while pgaudit logs.
    psql(c.dsn(1), "SET pgaudit.log = 'none'", "CREATE EXTENSION postgis",
         "CREATE EXTENSION postgis_raster", "CREATE EXTENSION postgis_topology")
    make(c, "CREATE TABLE place (id int PRIMARY KEY, area geography, tile raster)")
    c.execute(2, "SELECT AddGeometryColumn('place', 'at', 4326, 'POINT', 2)")
    c.execute(3, "CREATE INDEX CONCURRENTLY place_at ON place USING gist (at)")
    for i in c:
        c.execute(i, """
            INSERT INTO place SELECT n, ST_Buffer(ST_Point(n, 0, 4326)::geography, 100),
                ST_AddBand(ST_MakeEmptyRaster(2, 2, n, 0, 1), '8BUI'::text, n), ST_Point(n, 0, 4326)
            FROM generate_series(%d, 90, 3) n""" % i)
    c.execute(2, "INSERT INTO spatial_ref_sys SELECT 990000, 'own', 1, srtext, proj4text"
                 " FROM spatial_ref_sys WHERE srid = 3857")
    c.execute(2, "SELECT topology.CreateTopology('roads', 4326)")
    for i in c:
        c.execute(i, "SELECT topology.TopoGeo_AddLineString('roads', ST_GeomFromText($1, 4326))",
                  "LINESTRING(%d 0, %d 5)" % (i, 4 - i))
    query = """SELECT id, round(ST_X(ST_Transform(at, 990000))), ST_Value(tile, 1, 1) FROM place
               WHERE at && ST_MakeEnvelope(0.5, -1, 3.5, 1, 4326) ORDER BY id + 0"""
    for i in c:
        equal(by_index(c, i, query, "place_at"),
              [("1", "111319", "1"), ("2", "222639", "2"), ("3", "333958", "3")])
        equal(c.value(i, "SELECT count(*) FROM roads.edge_data"), "6")
    same_everywhere(c, "place", "spatial_ref_sys", "roads.edge_data", "topology.topology")
    same_schema(c)


main()
