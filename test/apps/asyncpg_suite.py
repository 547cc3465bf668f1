"""asyncpg: the modules of its own test suite that work with an existing server.

The other modules start servers or proxies of their own, or test the choice between hosts.
"""
import driver_suite

MODULES = ["cache_invalidation", "cancellation", "codecs", "copy", "cursor", "exceptions",
           "execute", "introspection", "listeners", "pool", "prepare", "record", "timeout",
           "transaction", "utils"]
LEFT_OUT = [
    "tests/test_listeners.py::TestConnectionTerminationListener",   # starts a proxy
    # This test depends on timing, and also fails on a busy plain server.
    "tests/test_execute.py::TestExecuteMany::test_executemany_server_failure_during_writes",
    # This test measures time. It also creates 1,000 children of one table, which takes many minutes
    # on a cluster, because each CREATE TABLE ... INHERITS locks all earlier children.
    "tests/test_introspection.py::TestIntrospection::test_introspection_on_large_db",
]
# The last two compare the process ID in a notification, which differs on another node.
ON_ONE_NODE = ("cancel or timeout or interrupted or no_acquire_deadlock or no_stmt_cache_seq"
               " or test_listen_02 or test_listen_notletters")

EXPECTED = driver_suite.EXPECTED


def install():
    return driver_suite.install("asyncpg", ["asyncpg", "pytest"])


def run(site, tests):
    files = ["tests/test_%s.py" % module for module in MODULES]
    options = ["--deselect=" + test for test in LEFT_OUT]
    driver_suite.run(site, tests, "postgres", options + files, ON_ONE_NODE)
