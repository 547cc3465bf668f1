#!/usr/bin/env python3
"""The manual lists exactly the settings (with defaults and contexts), functions, views and
SQLSTATEs that exist. The Prometheus files match the metrics in the same way."""
import glob
import os
import re
import subprocess

from harness import equal, main, setup, test
from postgres import PG_CONFIG

ROOT = os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "..")
TAKES_EFFECT = {"postmaster": "restart", "sighup": "reload", "user": "session",
                "superuser": "superuser"}

setup(nodes=1)


def read(*path):
    with open(os.path.join(ROOT, *path), encoding="utf-8") as file:
        return file.read()


def cells(page):
    """The cells of each row of the page's tables."""
    rows = re.findall(r"^\|(.*)\|$", read("docs", page), re.M)
    return [[cell.strip() for cell in row.split("|")] for row in rows]


@test
def every_setting_has_a_row(c):
    documented = {row[0].strip("`"): row[1:3] for row in cells("settings.md")
                  if row[0].startswith("`")}
    there = c.execute(1, """SELECT name, concat_ws(' ', boot_val, unit), context
                            FROM pg_settings WHERE name LIKE 'nodedb.%'""")
    equal(documented, {name: [value, TAKES_EFFECT[context]] for name, value, context in there})


@test
def every_function_and_view_is_named(c):
    there = {row[0] for row in c.execute(1, """
        SELECT proname FROM pg_proc
        WHERE pronamespace = 'nodedb'::regnamespace AND proname NOT LIKE 'show\\_%'
        UNION ALL SELECT relname FROM pg_class
        WHERE relnamespace = 'nodedb'::regnamespace AND relkind IN ('r', 'v')""")}
    named = set(re.findall(r"`(\w+)(?:\(.*?\))?`", read("docs", "sql.md")))
    equal(named - {"nodedb", "seed"}, there)


@test
def every_right_has_a_row(c):
    """Who may call, read or set it, as the catalog has it."""
    documented = {name: row[1] for row in cells("security.md") + cells("large-objects.md")
                  for name in re.findall(r"`([\w.]+)`", row[0])}
    there = dict(c.execute(1, """
        SELECT DISTINCT proname, CASE
            WHEN EXISTS (SELECT FROM aclexplode(coalesce(proacl, acldefault('f', proowner)))
                         WHERE grantee = 0) THEN 'everyone'
            ELSE coalesce((SELECT string_agg(grantee::regrole::text, ', ')
                           FROM aclexplode(proacl) WHERE grantee <> proowner), 'superusers') END
        FROM pg_proc WHERE pronamespace = 'nodedb'::regnamespace
        UNION ALL SELECT relname, CASE
            WHEN EXISTS (SELECT FROM aclexplode(relacl) WHERE grantee = 0)
            THEN 'everyone' || CASE WHEN relrowsecurity THEN ', own rows' ELSE '' END
            ELSE coalesce((SELECT string_agg(grantee::regrole::text, ', ')
                           FROM aclexplode(relacl) WHERE grantee <> relowner), 'superusers') END
        FROM pg_class WHERE relnamespace = 'nodedb'::regnamespace AND relkind IN ('r', 'v')
        UNION ALL SELECT name, CASE context WHEN 'user' THEN 'everyone'
            WHEN 'superuser' THEN 'superusers' ELSE 'configuration' END
        FROM pg_settings WHERE name LIKE 'nodedb.%'"""))
    equal(documented, there)
    more = c.execute(1, """
        SELECT relname, privilege_type FROM pg_class, aclexplode(relacl)
        WHERE relnamespace = 'nodedb'::regnamespace AND grantee <> relowner
              AND privilege_type <> 'SELECT'""")
    equal(more, [], "rights to change tables")


def exporter_queries():
    """Name, query, and the columns that are said of it, of contrib/prometheus/queries.yaml."""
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
        equal(used - exported, set(), file)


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


main()
