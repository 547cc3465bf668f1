#!/usr/bin/env python3
"""The files in contrib/prometheus work with a real postgres_exporter and Prometheus.

Every dashboard panel gets data. A healthy cluster raises no alert, and a cluster that has lost
nodes raises the right ones. Only `make test-long` runs this. It needs `test/deps monitoring`.
"""
import atexit
import json
import os
import shutil
import subprocess
import urllib.parse
import urllib.request

from harness import equal, long_program, main, poll, setup, skip, test
from cluster import free_ports

long_program()
if not all(map(shutil.which, ("prometheus", "prometheus-postgres-exporter"))):
    skip("Prometheus or its exporter is not installed: run `test/deps monitoring`")

SHIPPED = os.path.join(os.path.dirname(os.path.realpath(__file__)),
                       "..", "..", "contrib", "prometheus")
PORT, *EXPORTERS = free_ports(4)
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))

setup(nodes=3)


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
def every_panel_gets_data(c):
    c.execute(1, "CREATE ROLE monitor LOGIN IN ROLE pg_monitor")
    for i, port in zip(c, EXPORTERS):
        start("prometheus-postgres-exporter", "--web.listen-address=127.0.0.1:%d" % port,
              "--extend.query-path=" + os.path.join(SHIPPED, "queries.yaml"),
              DATA_SOURCE_NAME=c.dsn(i).replace("user=postgres", "user=monitor")
              + " sslmode=disable options='-c nodedb.read_consistency=local'")
    configuration = os.path.join(c.dir, "prometheus.yml")
    with open(configuration, "w", encoding="utf-8") as file:
        json.dump({"global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
                   "rule_files": [os.path.join(SHIPPED, "alerts.yaml")],
                   "scrape_configs": [{"job_name": "nodedb", "static_configs": [
                       {"targets": ["127.0.0.1:%d" % port for port in EXPORTERS]}]}]}, file)
    start("prometheus", "--config.file=" + configuration, "--storage.tsdb.path=%s/tsdb" % c.dir,
          "--web.listen-address=127.0.0.1:%d" % PORT)
    poll("all nodes", lambda: len(ask("nodedb_member_state == 2") or ()) == 3)
    with open(os.path.join(SHIPPED, "grafana.json"), encoding="utf-8") as file:
        for panel in json.load(file)["panels"]:
            for target in panel["targets"]:
                poll(target["expr"], lambda: ask(target["expr"]))
    equal(ask("pg_exporter_last_scrape_error == 1 or pg_exporter_user_queries_load_error == 1"), [])
    poll("no alert", lambda: not alerts())


@test
def lost_nodes_set_off_alerts(c):
    c.kill(3)
    poll("one node", lambda: alerts() == {"NodedbMemberAway", "NodedbNoNodeMayStop"})
    c.kill(2)
    poll("two nodes", lambda: "NodedbNoLeader" in alerts())
    for i in (2, 3):
        c.start(i)
    poll("all is well again", lambda: not alerts())


main()
