"""psycopg 3: types that were registered through one connection are used on the other nodes."""
import checks
import prerequisites

EXPECTED = {"checks passed": 6}


def install():
    prerequisites.require("Python module psycopg", checks.PYTHON, "-I", "-c", "import psycopg")


def run(site, _):
    checks.run_script(site, [checks.PYTHON, "-B"], "psycopg_checks.py")
