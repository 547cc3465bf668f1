"""Django: the modules of its own test suite for transactions, row locks and contrib.postgres.

The test runner creates and drops its own databases. Tests that open another connection reach a
different node through HAProxy, and use the type OIDs that Django has looked up on the first one.
"""
import os
import re

import prerequisites
from deployment import DATABASE, HOST, PASSWORD, ROLE

PYTHON = "/usr/bin/python3"     # the interpreter that sees Debian's packages
MODULES = ["transactions", "transaction_hooks", "select_for_update", "get_or_create", "update",
           "force_insert_update", "delete_regress", "postgres_tests"]

EXPECTED = {"tests failed": 0, "test databases left": 0}


def install():
    for module in ("django", "psycopg2"):
        prerequisites.require("Python module " + module, PYTHON, "-I", "-c", "import " + module)
    return prerequisites.debian_source("python-django", "tests")


def run(site, tests):
    databases = {
        alias: {"ENGINE": "django.db.backends.postgresql", "HOST": HOST, "PORT": site.port,
                "NAME": DATABASE, "USER": ROLE, "PASSWORD": PASSWORD,
                "TEST": {"NAME": "test_" + alias}} for alias in ("default", "other")}
    site.write("apps_settings.py", "DATABASES = %r\nSECRET_KEY = 'test'\n"
               "DEFAULT_AUTO_FIELD = 'django.db.models.AutoField'\n" % databases)
    site.query("ALTER ROLE %s SUPERUSER" % ROLE)
    output = site.run("runtests", [
        PYTHON, "-B", os.path.join(tests, "runtests.py"), "--settings=apps_settings",
        "--noinput", "--parallel=1", "--verbosity=2", *MODULES],
        check=False, env={"PYTHONPATH": site.dir})

    summary = re.search(r"^Ran ([1-9]\d*) tests? in .*\n\n(?:OK|FAILED)(.*)", output, re.M)
    if not summary:
        raise RuntimeError("Django's tests did not finish:\n" + output[-2000:])
    counts = {name: int(count) for name, count in re.findall(r"(\w[\w ]*)=(\d+)", summary[2])}
    site.outcome.operations += int(summary[1])
    site.outcome.failures.update(re.findall(r"^={70}\n((?:FAIL|ERROR): .*)", output, re.M))
    site.outcome.invariants.update({
        "tests run": int(summary[1]),
        "tests skipped": counts.get("skipped", 0),
        "tests failed": counts.get("failures", 0) + counts.get("errors", 0),
    })
    site.measure({"test databases left":
                  "SELECT count(*) FROM pg_database WHERE datname ~ '^test_'"})
