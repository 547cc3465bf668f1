"""psycopg 3: the modules of its own test suite that run SQL, in their synchronous form.

The modules about connecting are left out, because they try other hosts and ports. So are the tests
that psycopg marks as slow, as dependent on timing or as starting a process.
"""
import driver_suite
from deployment import DATABASE

MODULES = ["adapt", "client_cursor", "copy", "cursor", "errors", "pipeline", "prepared", "rows",
           "server_cursor", "sql", "transaction", "typeinfo"]
OPTIONS = ["--asyncio-mode=auto", "-m", "not timing and not subprocess and not slow"]
ON_ONE_NODE = "cancel or stream or copy_out_error"

EXPECTED = driver_suite.EXPECTED


def install():
    return driver_suite.install("psycopg3", ["psycopg", "pytest", "pytest_asyncio"])


def run(site, tests):
    # Some tests send malformed binary multiranges, which gives this error on a plain server too.
    site.expect_log("XX000 ERROR:  invalid memory alloc request size")
    files = ["tests/test_%s.py" % module for module in MODULES]
    driver_suite.run(site, tests, DATABASE, [*OPTIONS, "tests/types", *files], ON_ONE_NODE)
