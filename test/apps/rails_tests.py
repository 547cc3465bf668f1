"""Rails: the database tasks and the parallel test runner, on the small application in rails_app.

The tasks create, migrate and drop the test database. Each of the runner's three workers creates a
database of its own, and loads the schema and the fixtures into it.
"""
import json
import os
import re
import shutil

import prerequisites
from deployment import HOST, PASSWORD, ROLE

WORKERS = 3

EXPECTED = {"tests run": 12, "tests failed": 0, "databases of workers": WORKERS,
            "test databases after db:drop": 0}


def install():
    prerequisites.require("Rails", "ruby", "-e",
                          "%w[rails active_record pg minitest rake].each { |name| require name }")
    return os.path.join(prerequisites.HERE, "rails_app")


def run(site, application):
    root = shutil.copytree(application, os.path.join(site.dir, "rails"))
    # JSON is valid YAML.
    site.write("rails/config/database.yml", json.dumps({"test": {
        "adapter": "postgresql", "host": HOST, "port": site.port, "database": "rails_test",
        "username": ROLE, "password": PASSWORD}}))
    site.query("ALTER ROLE %s SUPERUSER" % ROLE)    # Rails disables triggers to load fixtures

    def rails(name, *arguments, check=True):
        return site.run(name, ["ruby", "bin/rails", *arguments], check=check, cwd=root,
                        env={"RAILS_ENV": "test", "PARALLEL_WORKERS": str(WORKERS)})

    rails("migrate", "db:create", "db:migrate")
    output = rails("test", "test", check=False)
    summary = re.search(r"^(\d+) runs, \d+ assertions, (\d+) failures, (\d+) errors", output, re.M)
    if not summary:
        raise RuntimeError("Rails' tests did not finish:\n" + output[-2000:])
    site.outcome.operations += int(summary[1])
    site.outcome.failures.update(re.findall(r"^(?:Failure|Error):\n(\S+)", output, re.M))
    site.outcome.invariants.update({"tests run": int(summary[1]),
                                    "tests failed": int(summary[2]) + int(summary[3])})
    rails("drop", "db:drop")
    site.measure({
        "databases of workers": "SELECT count(*) FROM pg_database WHERE datname ~ '^rails_test-'",
        "test databases after db:drop":
            "SELECT count(*) FROM pg_database WHERE datname = 'rails_test'"})
