"""Runs a driver's own test suite with pytest. asyncpg_suite.py and psycopg_suite.py use this.

A cancel request must reach the node of its session, so the tests that send one use HAProxy with
session affinity, as docs/connecting.md recommends. All other tests use round robin.
"""
import os
import shutil
from xml.etree import ElementTree

import prerequisites
from checks import PYTHON
from deployment import HOST, PASSWORD, ROLE

# A test that fails on the plain server too is not held against the cluster.
MOSTLY_PASSED = "at least 90% of the tests passed"
EXPECTED = {MOSTLY_PASSED: True}


def install(source_package, modules):
    """Return the suite's directory. NODEDB_APP_SOURCES may name a directory of unpacked sources."""
    for module in modules:
        prerequisites.require("Python module " + module, PYTHON, "-I", "-c", "import " + module)
    sources = os.environ.get("NODEDB_APP_SOURCES")
    if sources and os.path.isdir(os.path.join(sources, source_package, "tests")):
        return os.path.join(sources, source_package, "tests")
    return prerequisites.debian_source(source_package, "tests")


def run(site, tests, database, arguments, on_one_node):
    """arguments: for pytest. on_one_node: a -k expression for the tests that need affinity."""
    shutil.copytree(tests, os.path.join(site.dir, "tests"))
    site.query("ALTER ROLE %s SUPERUSER" % ROLE)
    cases = []
    for name, port, selection in (("round-robin", site.port, "not (%s)" % on_one_node),
                                  ("affinity", site.affinity_port, on_one_node)):
        # With these variables, a test that relies on connection defaults also reaches HAProxy.
        env = {"PGHOST": HOST, "PGPORT": str(port), "PGDATABASE": database, "PGUSER": ROLE,
               "PGPASSWORD": PASSWORD, "PSYCOPG_TEST_DSN": "dbname=" + database}
        output = site.run(name, [PYTHON, "-B", "-m", "pytest", "-q", "--junit-xml=%s.xml" % name,
                                 "-k", selection, *arguments], check=False, env=env)
        found = ElementTree.fromstring(site.read(name + ".xml") or "<none/>").findall(".//testcase")
        if not found:
            raise RuntimeError("pytest ran no tests:\n" + output[-2000:])
        cases += found

    def having(*tags):
        return ["%s.%s" % (case.get("classname"), case.get("name")) for case in cases
                if any(child.tag in tags for child in case)]
    site.outcome.operations += len(cases)
    site.outcome.failures.update(having("failure", "error"))
    site.outcome.invariants.update({
        "tests run": len(cases), "tests skipped": len(having("skipped")),
        MOSTLY_PASSED: len(having("failure", "error")) <= len(cases) / 10})
