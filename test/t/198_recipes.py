#!/usr/bin/env python3
"""The recipes of the manual run as written on a sharded cluster, with their work on the replicas.

Each of the two nodes lacks half the shards. A recipe's examples take turns among the nodes, and an
example that only reads runs on both. It must print what the manual shows, and what a plain
server prints.
"""
import atexit
import collections
import contextlib
import functools
import json
import os
import re
import subprocess

from harness import equal, long_test, main, setup, skip, test
from postgres import BIN
import manual
import plain

# On a slow machine, the default schema_wait would add a notice to an example's output.
setup(nodes=2, factor=1, init_options="data_groups => 5",
      conf=["fsync = off", "nodedb.schema_wait = 60000"])

PAGE = "docs/recipes.md"
TENANTS, SERIES, TEXT, VECTORS, SPATIAL = RECIPES = (
    "Multi-tenant application", "Time series with retention", "Full-text search",
    "Vector search with pgvector", "Spatial queries with PostGIS")
WRITES = re.compile(r"\b(INSERT|UPDATE|DELETE|CREATE|ALTER|CALL)\b|\bnodedb\.create_")
# PostGIS refuses to install while pgaudit logs, and the recipes show times in the ISO style.
OPTIONS = "-c pgaudit.log=none -c datestyle=ISO"
# The tables of the examples are too small for the planner to choose an index.
PREFER_INDEXES = "SET enable_seqscan = off"

# These let the plain server run the same text.
STAND_INS = """
    CREATE SCHEMA nodedb;
    CREATE FUNCTION nodedb.create_distributed_table(regclass, text, shards int = 0,
        colocate_with text = '') RETURNS void LANGUAGE sql AS '';
    CREATE FUNCTION nodedb.create_array(regclass, text, text, int) RETURNS void LANGUAGE sql AS '';
    CREATE FUNCTION nodedb.create_reference_table(regclass) RETURNS void LANGUAGE sql AS '';
    CREATE FUNCTION nodedb.place_table(regclass, int) RETURNS void LANGUAGE sql AS '';
    CREATE FUNCTION nodedb.regrid(int, int) RETURNS int LANGUAGE sql RETURN $1 / $2 * $2"""

# What the replica of each remote shard does for a query on `tables`: it sends at most `rows_max`
# rows, and runs `work`, which is a set of index access methods, "aggregate", "join" and "nearest".
Pushed = collections.namedtuple("Pushed", "tables rows_max work")

resources = contextlib.ExitStack()
atexit.register(resources.close)


def psql(dsn, text):
    done = subprocess.run([os.path.join(BIN, "psql"), "-Xq", "-v", "ON_ERROR_STOP=1", dsn],
                          input=text, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                          env=dict(os.environ, PGOPTIONS=OPTIONS))
    assert done.returncode == 0, "%s\nfailed on %s with:\n%s" % (text, dsn, done.stdout)
    return done.stdout


@functools.cache
def plain_dsn(c):
    dsn = resources.enter_context(plain.server(c, ["fsync = off"])).dsn()
    psql(dsn, STAND_INS)
    return dsn


def need_extension(c, name):
    if not c.execute(1, "SELECT 1 FROM pg_available_extensions WHERE name = $1", name):
        skip("%s is not installed" % name)


def nodes_of(plan):
    yield plan
    for child in plan.get("Plans", []):
        yield from nodes_of(child)


def is_fragment(node):
    return node.get("Custom Plan Provider") == "Pushdown"


def work_of(session, fragment):
    """Yield what the replica has run, in the terms of Pushed."""
    for node in nodes_of(fragment):
        if node["Actual Loops"] == 0:
            continue
        if "Index Name" in node:
            yield session.value("SELECT amname FROM pg_class c JOIN pg_am a ON a.oid = relam"
                                " WHERE relname = $1", node["Index Name"])
        if "Order By" in node:
            yield "nearest"
        if "Join Type" in node:
            yield "join"
        if node["Node Type"] == "Aggregate":
            yield "aggregate"


def without_initplans(plan):
    return dict(plan, Plans=[without_initplans(child) for child in plan.get("Plans", [])
                             if child["Parent Relationship"] != "InitPlan"])


def check_pushdown(c, node, text, pushed):
    """The text's last statement is the query. Its answer must not depend on the index either."""
    *settings, query = filter(str.strip, text.split(";"))
    with c.connect(node) as session:
        # Autovacuum would gather the statistics too, but only after its naptime.
        session.execute("ANALYZE " + pushed.tables)
        session.execute(";".join(settings + ["SET datestyle = ISO; SET jit = off"]))
        answer = session.execute(query)
        if pushed.work - {"aggregate", "join"}:
            session.execute(PREFER_INDEXES)
            equal(session.execute(query), answer, query)
        remote = {name for name, in session.execute(
            "SELECT shard_name FROM nodedb.shards WHERE NOT is_local")}
        explained = session.value("EXPLAIN (ANALYZE, FORMAT JSON) " + query)
        plan = without_initplans(json.loads(explained)[0]["Plan"])
        shown = "node %d: %s\n%s" % (node, query, "\n".join(
            line for line, in session.execute("EXPLAIN ANALYZE " + query)))
        fragments = list(filter(is_fragment, nodes_of(plan)))
        assert fragments, shown
        inside = [one for fragment in fragments for one in nodes_of(fragment)]
        assert all(one in inside for one in nodes_of(plan)
                   if one.get("Relation Name") in remote), shown
        for fragment in fragments:
            assert fragment["Runs On"].startswith("node "), shown
            assert fragment["Rows Received"] <= pushed.rows_max, shown
            assert pushed.work <= set(work_of(session, fragment)), shown
        if "nearest" in pushed.work:
            assert any(one["Node Type"] == "Merge Append" and any(map(is_fragment, one["Plans"]))
                       for one in nodes_of(plan)), shown


def run_example(c, turn, text, shown=None, pushed=None):
    wanted = psql(plain_dsn(c), text)
    writes = WRITES.search(text)
    for node in [1 + turn % c.count] if writes else c:
        printed = psql(c.dsn(node), text)
        assert shown is None or manual.output_matches(shown, printed), (
            "%s\nprinted on node %d:\n%s\ninstead of:\n%s" % (text, node, printed, shown))
        if shown is not None or not writes:
            equal(printed, wanted, text)
        if pushed:
            check_pushdown(c, node, text, pushed)


def run_recipe(c, recipe, expectations):
    """Each key of `expectations` is a part of the text of one example."""
    for turn, (lines, shown, *_) in enumerate(manual.examples(PAGE, recipe)):
        text = "\n".join(lines)
        key = next((key for key in expectations if key in text), None)
        run_example(c, turn, text, shown, expectations.pop(key, None))
    equal(expectations, {}, "examples that the page lacks")


@test
def every_recipe_has_a_test(_):
    equal({example.section for example in manual.examples(PAGE)}, set(RECIPES))


@test
def multi_tenant_application(c):
    run_recipe(c, TENANTS, {"open_tasks": Pushed("tenant, task", 2, {"join", "aggregate"})})


@test
def full_text_search(c):
    run_recipe(c, TEXT, {"ts_headline": Pushed("article", 2, {"gin"})})


@test
def time_series_with_retention(c):
    run_recipe(c, SERIES, {"date_bin": Pushed("reading", 2, {"brin", "aggregate"})})


@test
def slices_and_aggregates_of_arrays(c):
    run_example(c, 0, """
        CREATE TABLE scene (x int, y int, red int);
        CREATE INDEX ON scene USING brin (x, y) WITH (pages_per_range = 1);
        SELECT nodedb.create_array('scene', '{x,y}', '{8,8}', 4);
        INSERT INTO scene SELECT x, y, x * y FROM generate_series(0, 47) x, generate_series(0, 47) y
        """)
    window = "FROM scene WHERE x BETWEEN 4 AND 43 AND y BETWEEN 4 AND "
    for query, pushed in (
            ("SELECT * " + window + "4 ORDER BY x", Pushed("scene", 40, {"brin"})),
            ("SELECT count(*), avg(red) " + window + "43",
             Pushed("scene", 1, {"brin", "aggregate"})),
            ("SELECT nodedb.regrid(x, 24), nodedb.regrid(y, 24), avg(red) FROM scene"
             " GROUP BY 1, 2 ORDER BY 1, 2", Pushed("scene", 4, {"aggregate"}))):
        run_example(c, 0, query, pushed=pushed)


@long_test
def vector_search(c):
    """Debian 12 has no pgvector, so `make test-long` runs this on the later major versions."""
    need_extension(c, "vector")
    run_recipe(c, VECTORS, {"AS distance": Pushed("passage", 3, {"hnsw", "nearest"}),
                            "ef_search": Pushed("passage", 2, {"hnsw", "nearest"})})


@long_test
def spatial_queries(c):
    need_extension(c, "postgis")
    run_recipe(c, SPATIAL, {"ST_DWithin": Pushed("place", 3, {"gist"}),
                            "AS meters": Pushed("place", 2, {"gist", "nearest"}),
                            "ST_Intersects": Pushed("place, district", 90, {"gist"})})


@long_test
def postgis_sees_the_reference_systems_of_its_transaction(c):
    need_extension(c, "postgis")
    setup_text = """
        CREATE EXTENSION IF NOT EXISTS postgis;
        CREATE TABLE spot (id int PRIMARY KEY, at geometry);
        SELECT FROM nodedb.create_distributed_table('spot', 'id');
        INSERT INTO spot SELECT i, ST_Point(i, 52, 4326) FROM generate_series(1, 90) i;"""
    text = """
        BEGIN;
        INSERT INTO spatial_ref_sys VALUES (990005, 'x', 1, NULL, '+proj=merc +ellps=WGS84');
        SELECT round(sum(ST_X(ST_Transform(at, 990005)))) FROM spot;
        UPDATE spot SET at = NULL WHERE ST_X(ST_Transform(at, 990005)) < 2000000;
        SELECT count(at) FROM spot;
        ROLLBACK;"""
    for dsn in c.dsn(1), plain_dsn(c):
        psql(dsn, setup_text)
    for node in c:
        equal(psql(c.dsn(node), text), psql(plain_dsn(c), text))


main()
