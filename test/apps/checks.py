"""Runs a client script that consists of named checks, and collects its report.

The script connects to DATABASE_URL and writes report.json, which maps the name of each check to its
error, or to null if the check passed. The Python scripts do that with write_report().
"""
import json
import os

HERE = os.path.dirname(os.path.realpath(__file__))
PYTHON = "/usr/bin/python3"     # the interpreter that sees Debian's packages


def run_script(site, command, script, **env):
    site.run("checks", [*command, os.path.join(HERE, script)], env=dict(env, DATABASE_URL=site.url))
    report = json.loads(site.read("report.json"))
    site.outcome.operations += len(report)
    site.outcome.failures.update("%s: %s" % item for item in report.items() if item[1])
    site.outcome.invariants["checks passed"] = sum(error is None for error in report.values())


def write_report(functions, call):
    """In a script: run call(function) for each of the functions, and write report.json."""
    report = {}
    for function in functions:
        try:
            call(function)
            report[function.__name__] = None
        except Exception as error:
            report[function.__name__] = repr(error)
    with open("report.json", "w") as file:
        json.dump(report, file)


def equal(got, wanted):
    if got != wanted:
        raise AssertionError("got %r, wanted %r" % (got, wanted))
