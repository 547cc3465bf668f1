"""asyncpg: a pool whose connections reach different nodes exchanges values in binary format."""
import checks
import prerequisites
from deployment import ROLE

EXPECTED = {"checks passed": 7}


def install():
    prerequisites.require("Python module asyncpg", checks.PYTHON, "-I", "-c", "import asyncpg")


def run(site, _):
    site.query("ALTER ROLE %s CREATEDB" % ROLE)
    checks.run_script(site, [checks.PYTHON, "-B"], "asyncpg_checks.py")
