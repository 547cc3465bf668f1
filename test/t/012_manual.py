#!/usr/bin/env python3
"""The reference pages match the catalog and the program's help, docs/errors.md explains every
SQLSTATE that the source raises, and the files for Prometheus use only metrics that exist."""
import difflib
import glob
import os
import re
import subprocess

from harness import equal, main, setup, test
from postgres import PG_CONFIG
import reference

ROOT = os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "..")

setup(nodes=1)


def read(*path):
    with open(os.path.join(ROOT, *path), encoding="utf-8") as file:
        return file.read()


@test
def every_setting_has_an_entry(c):
    there = c.execute(1, "SELECT name FROM pg_settings WHERE name LIKE 'nodedb.%'")
    defined = reference.defined_settings()
    equal(sorted(reference.listed_names("settings.md")), sorted(row[0] for row in defined))
    equal(sorted(row[0] for row in there),
          sorted("nodedb." + name for name, _, is_hidden in defined if not is_hidden))


@test
def every_command_has_an_entry(_):
    equal(sorted(reference.listed_names("cli.md")), sorted(reference.command_names()))


@test
def the_generated_references_are_current(c):
    for page in reference.PAGES:
        current = reference.generate(page, lambda sql: c.execute(1, sql))
        changes = difflib.unified_diff(reference.read(page).split("\n"), current.split("\n"), n=0)
        equal(list(changes), [], "docs/%s is out of date: run test/reference" % page)


@test
def no_role_may_change_the_tables_of_nodedb(c):
    more = c.execute(1, """
        SELECT relname, privilege_type FROM pg_class, aclexplode(relacl)
        WHERE relnamespace = 'nodedb'::regnamespace AND grantee <> relowner
              AND privilege_type <> 'SELECT'""")
    equal(more, [], "privileges to change tables")


def exporter_queries():
    """Return the name, query and declared columns of each entry in queries.yaml."""
    parts = re.findall(r"^(\w+):\n  query: \|\n((?: {4}.*\n)+)  metrics:\n((?: {4}.*\n)+)",
                       read("contrib", "prometheus", "queries.yaml"), re.M)
    return [(name, sql, set(re.findall(r"^    - (\w+):$", columns, re.M)))
            for name, sql, columns in parts]


@test
def what_is_shipped_for_prometheus_fits_the_metrics(c):
    metrics = {row[0] for row in c.execute(1, "SELECT name FROM nodedb.metrics")}
    exported = set()
    for name, sql, columns in exporter_queries():
        rows = c.execute(1, "SELECT DISTINCT json_object_keys(row_to_json(q)) FROM (%s) q" % sql)
        equal({row[0] for row in rows}, columns, name)
        exported |= {"%s_%s" % (name, column) for column in columns}
    equal({name for name in exported if not re.match("nodedb_(group|member)_", name)},
          metrics - {"nodedb_member_state"}, "nodedb.metrics and its query")
    for file in ("alerts.yaml", "grafana.json"):
        used = set(re.findall(r"\bnodedb_\w+", read("contrib", "prometheus", file)))
        # Only /metrics has histograms; 163_http.py checks their names.
        equal({name for name in used - exported if "_duration_seconds_" not in name}, set(), file)


@test
def every_sqlstate_is_explained(c):
    directory = subprocess.run([PG_CONFIG, "--includedir-server"], stdout=subprocess.PIPE,
                               text=True, check=True).stdout.strip()
    codes = {name: re.sub(r"\W", "", code) for name, code in re.findall(
        r"define (ERRCODE_\w+) MAKE_SQLSTATE\((.*?)\)",
        read(os.path.join(directory, "utils", "errcodes.h")) + read("src", "pg", "nodedb.h"))}
    source = "".join(read(path) for path in glob.glob(ROOT + "/src/pg/**/*.c", recursive=True))
    raised = {codes[name] for name in re.findall(r"errcode\((ERRCODE_\w+)\)", source)}
    explained = set(re.findall(r"\b[0-9A-Z]{5}\b", read("docs", "errors.md")))
    equal(raised - explained, set(), "raised and not explained")


@test
def quoted_messages_are_in_the_source(c):
    source = "".join(read(path) for path in glob.glob(ROOT + "/src/pg/**/*.c", recursive=True))
    source = re.sub(r'"\s+"', "", source).replace('\\"', '"')
    source += "cannot run inside a transaction block"  # PostgreSQL's PreventInTransactionBlock()
    cells = re.findall(r"^\| \w{5} \| (`.*?) \|", read("docs", "errors.md"), re.M)
    parts = [part.strip() for message in re.findall(r"`(.*?)`", " ".join(cells))
             for part in message.split("...")]
    equal([part for part in parts if part not in source], [])


@test
def every_setting_is_read_at_server_start(c):
    """PostgreSQL discards the configured value of a setting that is defined too late."""
    unset = ("SELECT name || ' = ' || quote_literal(setting) FROM pg_settings WHERE name LIKE"
             " 'nodedb.%' AND source = 'default' AND context <> 'internal'")
    for line, in c.execute(1, unset):
        c.servers[1].configure(line)
    c.restart(1)
    equal(c.execute(1, unset), [])


main()
