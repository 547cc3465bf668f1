#!/usr/bin/env python3
"""Every example in the manual runs as written and prints the output that the manual shows.

SQL runs in `psql -q` on node 1, and anything else in bash. An example may fail only if the output
that it shows contains "ERROR:". test/lib/manual.py describes the format. To run single pages:

    PAGES="locks sharding" test/t/013_examples.py docs
"""
import glob
import os
import re
import shutil
import subprocess
import tempfile

from harness import Cluster, equal, main, setup, test
from postgres import BIN
import manual

# On a slow machine, the default schema_wait would add a notice to an example's output.
CONF = ["nodedb.schema_wait = 60000"]

setup(nodes=3, init_options="data_groups => 3", conf=CONF)

SQL = re.compile(r"(SELECT|SET|CREATE|ALTER|UPDATE|VACUUM|INSERT|DELETE|BEGIN|DROP|GRANT|WITH|SHOW"
                 r"|LISTEN|NOTIFY|CALL|DO|EXPLAIN)\b|\\\w")

# Lines that are skipped: the harness builds, starts and stops the cluster itself, and 046_operators
# covers the others.
SKIPPED_LINES = ("make ", "test/cluster up", "test/cluster down", "nodedb_node drain",
                 "until nodedb_node")

# The objects that the examples assume.
FIXTURES = """
    CREATE ROLE monitor LOGIN;
    CREATE EXTENSION citext;
    CREATE TABLE countries (code text PRIMARY KEY);
    CREATE TABLE customer (tenant int, id int, PRIMARY KEY (tenant, id));
    CREATE TABLE invoice (tenant int, id int, PRIMARY KEY (tenant, id));
    CREATE TABLE letter (body oid);
    INSERT INTO letter VALUES (lo_from_bytea(0, 'Dear'));
    CREATE TABLE job (id int PRIMARY KEY);
    CREATE TABLE stock (item int PRIMARY KEY);
    CREATE TABLE account (id int PRIMARY KEY, balance int);
    INSERT INTO account VALUES (1, 500), (2, 0);
    CREATE FUNCTION transfer(a int, b int, amount int) RETURNS void LANGUAGE sql AS
        'UPDATE account SET balance = balance + CASE id WHEN a THEN -amount ELSE amount END
         WHERE id IN (a, b)'"""

FOLDER = tempfile.mkdtemp(prefix="nodedb-examples-")
founders = []  # the servers on which an example has created another cluster


def host_options(c, i):
    return "-h %s -p %d" % (c.servers[i].host, c.servers[i].port)


def node_for(c, text):
    """Return the node on which the reader types this example."""
    if SQL.match(text) and ("join_cluster(" in text or "init_cluster(" in text):
        node = c.new_server()
        if "init_cluster(" in text:
            founders.append(node)
        return node
    return 1


def run(c, i, text, may_fail=False):
    server = c.servers[i]
    environment = dict(os.environ, PATH=BIN + ":" + os.environ["PATH"], NODEDB_DIR=c.dir,
                       PGHOST=server.host, PGPORT=str(server.port), PGUSER="postgres",
                       PGDATABASE="nodedb", PSQLRC=os.devnull)
    if SQL.match(text):
        command = ["psql", "-q", "-v", "ON_ERROR_STOP=%d" % (not may_fail), "-f"]
    else:
        command = ["bash", "-eo", "pipefail"]
    with open(os.path.join(FOLDER, "example"), "w", encoding="utf-8") as file:
        file.write(text)
    done = subprocess.run([*command, file.name], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, text=True, env=environment,
                          cwd=manual.ROOT if "test/cluster" in text else FOLDER)
    if done.returncode != 0 and not may_fail:
        raise AssertionError("%s\nfailed with:\n%s" % (text, done.stdout))
    return done.stdout


def run_page(c, page, replacements):
    """Run all examples of a page, and return a description of each wrong output."""
    wrong = []
    for lines, shown, _, tested_by in manual.examples(page):
        text = "\n".join(line for line in lines if not line.startswith(SKIPPED_LINES))
        if tested_by or not text.strip() or text.startswith(("ERROR:", "LOG:")):
            continue
        node = node_for(c, text)
        for placeholder, value in replacements.items():
            text = text.replace(placeholder, value)
        printed = run(c, node, text, may_fail="ERROR:" in (shown or ""))
        if shown is not None and not manual.output_matches(shown, printed):
            wrong.append("%s:\n%s\nprinted:\n%s\ninstead of:\n%s" % (page, text, printed, shown))
    return wrong


def run_pages(c, pages, replacements):
    wrong = [problem for page in pages for problem in run_page(c, page, replacements)]
    if wrong:
        raise AssertionError("\n".join(wrong))


@test
def readme(c):
    run_pages(c, ["README.md"], {})


@test
def tutorial(_):
    """The tutorial kills and replaces nodes, so it gets its own cluster with default options."""
    with Cluster(nodes=3, init_options="", conf=CONF, initialize=False) as cluster:
        replacements = {"127.0.0.1:560%d" % i: "127.0.0.1:%d" % cluster.servers[i].listen
                        for i in cluster}
        run_pages(cluster, ["docs/tutorial.md"], {"/tmp/nodedb-demo": cluster.dir, **replacements})


@test
def docs(c):
    c.execute(1, FIXTURES)
    plain = c.new_server()
    for database in ("shop", "away"):
        run(c, plain, "createdb " + database)
    run(c, plain, "psql shop -c 'CREATE TABLE bought (id int); INSERT INTO bought VALUES (1)'")
    first = c.servers[1]
    replacements = {
        "10.0.0.1:6543": "%s:%d" % (first.host, first.listen),
        "<token>": c.token,
        "host=10.0.0.1": "host=" + first.host,
        "host=...": "host=" + first.host,
        "-h old": host_options(c, plain),
        "-h new": host_options(c, 1),
        "-h plain shop": host_options(c, plain) + " away",
        "-h one": host_options(c, 1),
        "-h three": host_options(c, 2),
        "pg_cron": "hstore",
        "'south'": "'node1'",
    }
    chosen = [f"docs/{name}.md" for name in os.environ.get("PAGES", "").split()]
    pages = sorted(set(glob.glob("docs/*.md", root_dir=manual.ROOT)) - {"docs/tutorial.md"})
    run_pages(c, chosen or pages, replacements)
    while founders:
        c.servers.pop(founders.pop()).discard()
    if chosen:
        return
    count = "SELECT count(*) FROM "
    equal(c.value(1, count + "bought"), "1", "from the old server into the cluster")
    equal(run(c, plain, "psql away -Atc '%s account'" % count), "2\n", "out of the cluster")
    equal(c.value(1, "SELECT balance FROM account WHERE id = 2"), "100", "after submit()")


try:
    main()
finally:
    shutil.rmtree(FOLDER)
