#!/usr/bin/env python3
"""Every example of the manual runs as it stands there, page by page. The machines, names and tables
that it takes for granted are this test's."""
import glob
import os
import re
import shutil
import subprocess
import tempfile

from harness import equal, main, setup, test
from postgres import BIN
import manual

setup(nodes=3, init_options="data_groups => 3")

SQL = re.compile(r"(SELECT|SET|CREATE|ALTER|UPDATE|VACUUM)\b")

# What has run before this test does, and the end of the cluster; 047_copies, 048_clone and
# 046_operators.
NOT_AGAIN = ("make ", "test/cluster up", "test/cluster down", "SELECT nodedb.rebuild(",
             "nodedb_clone ", "nodedb_node drain", "until nodedb_node")
ANSWERS = ("ERROR:",)
# test/packages/run, 048_backup.py, 107_log_positions.py, 115_next_major.py,
# 036_other_extensions.py
ELSEWHERE = ("docs/install.md", "docs/backup.md", "docs/change-stream.md", "docs/next-major.md",
             "docs/extensions.md")

TAKEN_FOR_GRANTED = """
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


def reach(c, i):
    return "-h %s -p %d" % (c.servers[i].host, c.servers[i].port)


def where(c, text):
    """The node where the reader is when he types it."""
    if "join_cluster(" in text or "init_cluster(" in text:
        return c.new_server()
    return 1


def run(c, i, text):
    server = c.servers[i]
    environment = dict(os.environ, PATH=BIN + ":" + os.environ["PATH"], NODEDB_DIR=c.dir,
                       PGHOST=server.host, PGPORT=str(server.port), PGUSER="postgres",
                       PGDATABASE="nodedb")
    command = ["psql", "-XAtq", "-v", "ON_ERROR_STOP=1"] if SQL.match(text) else \
        ["bash", "-eo", "pipefail"]
    with open(os.path.join(FOLDER, "example"), "w", encoding="utf-8") as file:
        file.write(text)
    done = subprocess.run([*command, *(["-f"] if SQL.match(text) else []), file.name],
                          stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, text=True, env=environment,
                          cwd=manual.ROOT if "test/cluster" in text else FOLDER)
    if done.returncode != 0:
        raise AssertionError("%s\nsaid:\n%s" % (text, done.stdout))
    return done.stdout


def read_page(c, page, words):
    """Type all examples of a page; what they say."""
    said = ""
    for block in manual.blocks(page):
        text = "\n".join(line for line in block if not line.startswith(NOT_AGAIN))
        if text.strip() and not text.startswith(ANSWERS):
            node = where(c, text)
            for word, here in words.items():
                text = text.replace(word, here)
            said += run(c, node, text)
    return said


@test
def readme(c):
    said = read_page(c, "README.md", {})
    equal((said.count("hello from node 2"), said.count("still here")), (2, 1))


@test
def docs(c):
    c.execute(1, TAKEN_FOR_GRANTED)
    plain = c.new_server()
    for database in ("shop", "away"):
        run(c, plain, "createdb " + database)
    run(c, plain, "psql shop -c 'CREATE TABLE bought (id int); INSERT INTO bought VALUES (1)'")
    first = c.servers[1]
    words = {"10.0.0.1:6543": "%s:%d" % (first.host, first.listen), "<token>": c.token,
             "host=10.0.0.1": "host=" + first.host, "host=...": "host=" + first.host,
             "-h old": reach(c, plain), "-h new": reach(c, 1), "-h plain shop":
             reach(c, plain) + " away", "-h one": reach(c, 1), "-h three": reach(c, 2),
             "pg_cron": "hstore", "'south'": "'node1'"}
    for path in sorted(glob.glob(os.path.join(manual.ROOT, "docs", "*.md"))):
        page = "docs/" + os.path.basename(path)
        if page not in ELSEWHERE:
            read_page(c, page, words)
    there = "SELECT count(*) FROM "
    equal(c.value(1, there + "bought"), "1", "from the old server into the cluster")
    equal(run(c, plain, "psql away -Atc '%s account'" % there), "2\n", "out of the cluster")
    equal(c.value(1, "SELECT balance FROM account WHERE id = 2"), "100", "what submit() did")


try:
    main()
finally:
    shutil.rmtree(FOLDER)
