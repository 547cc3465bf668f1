#!/usr/bin/env python3
"""The files in contrib/prometheus work with a real Prometheus and postgres_exporter.

Every dashboard panel gets data from /metrics, and all but the histograms also from the exporter. A
healthy cluster raises no alert, and a cluster that has lost nodes raises the right ones. Only
`make test-long` runs this. It needs `test/deps monitoring`.
"""
import atexit
import json
import os
import re
import shutil
import subprocess
import urllib.parse
import urllib.request

from harness import equal, long_program, main, needs, poll, setup, skip, test
from cluster import free_ports
import endpoints

long_program()
if not all(map(shutil.which, ("prometheus", "promtool", "prometheus-postgres-exporter"))):
    skip("Prometheus or its exporter is not installed: run `test/deps monitoring`")

SHIPPED = os.path.join(os.path.dirname(os.path.realpath(__file__)),
                       "..", "..", "contrib", "prometheus")
PORT, EXPORTER_PORT = free_ports(2)
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))

# Release 0.6 has these names, so they keep their units.
NOT_IN_SECONDS = ["nodedb_catch_up_milliseconds", "nodedb_parallel_serial_microseconds_total",
                  "nodedb_throttled_milliseconds_total", "nodedb_turn_slept_microseconds_total",
                  "nodedb_turn_spun_microseconds_total"]

# A node that archives rightly alerts until it has a backup from after its join.
setup(nodes=3, conf=["archive_mode = off"])


def start(*command, **environment):
    process = subprocess.Popen(command, env=dict(os.environ, **environment),
                               stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    atexit.register(process.kill)


def ask(expression):
    """The labels of its series; None while Prometheus starts."""
    address = "http://127.0.0.1:%d/api/v1/query?%s" % (
        PORT, urllib.parse.urlencode({"query": expression}))
    try:
        with DIRECT.open(address) as answer:
            return [series["metric"] for series in json.load(answer)["data"]["result"]]
    except OSError:
        return None


def alerts():
    """Those whose condition holds, however long they wait before they fire."""
    return {series["alertname"] for series in ask("ALERTS")}


@test
def promtool_accepts_the_metrics_and_the_rules(c):
    endpoints.enable(c)
    c.execute(1, "SELECT nodedb.rename_node(3, $1)", 'a "b" \\ \u00e4')
    text = poll("the name", lambda: "\u00e4" in (t := endpoints.ask(c, 1, "/metrics").body) and t)
    c.execute(1, "SELECT nodedb.rename_node(3, 'node3')")
    check = subprocess.run(["promtool", "check", "metrics"], input=text, encoding="utf-8",
                           stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    equal([line.split(" use base unit ")[0] for line in check.stdout.splitlines()], NOT_IN_SECONDS)
    subprocess.run(["promtool", "check", "config", SHIPPED + "/prometheus.yml"], check=True)


@test
def every_panel_gets_data(c):
    endpoints.enable(c)
    c.execute(1, "CREATE ROLE monitor LOGIN IN ROLE pg_monitor")
    start("prometheus-postgres-exporter", "--web.listen-address=127.0.0.1:%d" % EXPORTER_PORT,
          "--extend.query-path=" + os.path.join(SHIPPED, "queries.yaml"),
          DATA_SOURCE_NAME=c.dsn(1).replace("user=postgres", "user=monitor")
          + " sslmode=disable options='-c nodedb.read_consistency=local'")
    with open(os.path.join(SHIPPED, "prometheus.yml"), encoding="utf-8") as file:
        text = file.read().replace("15s", "1s").replace("alerts.yaml", SHIPPED + "/alerts.yaml")
    for i in c:
        text = text.replace("10.0.0.%d:6580" % i, "%s:%d" % endpoints.address(c, i))
    configuration = os.path.join(c.dir, "prometheus.yml")
    with open(configuration, "w", encoding="utf-8") as file:
        file.write(text + "  - {job_name: exporter, static_configs: [targets: ['127.0.0.1:%d']]}\n"
                   % EXPORTER_PORT)
    start("prometheus", "--config.file=" + configuration, "--storage.tsdb.path=%s/tsdb" % c.dir,
          "--web.listen-address=127.0.0.1:%d" % PORT)
    poll("all nodes and the exporter", lambda: len(ask("nodedb_member_state == 2") or ()) == 4)
    with open(os.path.join(SHIPPED, "grafana.json"), encoding="utf-8") as file:
        expressions = [t["expr"] for panel in json.load(file)["panels"] for t in panel["targets"]]
    for expression in expressions:
        for job in ["nodedb"] + ["exporter"] * ("_duration_seconds_" not in expression):
            of_job = re.sub(r"nodedb_\w+", r'\g<0>{job="%s"}' % job, expression)
            poll(of_job, lambda: ask(of_job))
    equal(ask("pg_exporter_last_scrape_error == 1 or pg_exporter_user_queries_load_error == 1"), [])
    poll("no alert", lambda: not alerts())


@needs(every_panel_gets_data)
@test
def lost_nodes_set_off_alerts(c):
    c.kill(3)
    poll("one node",
         lambda: alerts() == {"NodedbMemberAway", "NodedbNoNodeMayStop", "NodedbMetricsMissing"})
    c.kill(2)
    poll("two nodes", lambda: {"NodedbNoLeader", "NodedbNodeNotReady"} <= alerts())
    for i in (2, 3):
        c.start(i)
    poll("all is well again", lambda: not alerts())


main()
