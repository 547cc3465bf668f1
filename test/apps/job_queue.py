"""The driver that graphile-worker and pg-boss share. job_queue.js is its Node.js counterpart."""
import collections
import json
import os

import prerequisites
from deployment import error_kind

JOBS = 600
EXPECTED = {"jobs accepted": JOBS, "jobs run once": JOBS, "jobs run repeatedly": 0, "jobs left": 0}


def run_script(site, node_modules, script):
    """Run a workload script, and add its report to the outcome."""
    site.run("queue", ["node", os.path.join(prerequisites.HERE, script)],
             env={"NODE_PATH": node_modules, "DATABASE_URL": site.url, "JOBS": str(JOBS)})
    report = json.loads(site.read("report.json"))
    run_counts = collections.Counter(report["runs"]).values()
    site.outcome.operations += JOBS
    site.outcome.failures.update(map(error_kind, report["errors"]))
    site.outcome.invariants.update({
        "jobs accepted": report["accepted"],
        "jobs run once": sum(count == 1 for count in run_counts),
        "jobs run repeatedly": sum(count > 1 for count in run_counts),
        "jobs left": report["left"],
    })
