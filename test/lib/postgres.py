"""postgres: find the PostgreSQL installation that the tests use.

PG=18 selects the major version, as in `make PG=18`. PG_CONFIG or NODEDB_PG_BIN names an
installation.
"""
import os
import re
import shlex
import subprocess

DEFAULT = 15
PLACES = ("/usr/lib/postgresql/%s/bin", "/opt/postgresql/%s/bin")   # of packages; of test/deps
# For code that includes nodedb's headers. The Makefile exports CC, which may have arguments.
CC = shlex.split(os.environ.get("CC", "gcc"))


def _bin():
    if os.environ.get("NODEDB_PG_BIN"):
        return os.environ["NODEDB_PG_BIN"]
    if os.environ.get("PG_CONFIG"):
        return os.path.dirname(os.environ["PG_CONFIG"])
    places = [place % os.environ.get("PG", DEFAULT) for place in PLACES]
    return next((place for place in places if os.path.exists(place + "/pg_config")), places[0])


def _said(option):
    return subprocess.run([PG_CONFIG, option], stdout=subprocess.PIPE, text=True,
                          check=True).stdout


def _major():
    return int(re.match(r"PostgreSQL (\d+)", _said("--version")).group(1))


def has_icu():
    """Collations of its kind: some builds have none."""
    return "--without-icu" not in _said("--configure")


def has_assertions():
    """Return whether this is the server of `make test-assert`."""
    return "--enable-cassert" in _said("--configure")


BIN = _bin()
PG_CONFIG = os.environ.get("PG_CONFIG", os.path.join(BIN, "pg_config"))
MAJOR = _major() if os.path.exists(PG_CONFIG) else int(os.environ.get("PG", DEFAULT))
BUILD = "build" if MAJOR == DEFAULT else "build/%d" % MAJOR     # as the Makefile has it
