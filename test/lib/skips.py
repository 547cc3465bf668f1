"""skips: how a test program reports what it could not run.

A test that lacks a prerequisite prints `skipped NAME: REASON` and counts as neither passed nor
failed. test/run lists these lines in its summary. A test that only `make test-long` runs is not
skipped, because nothing is missing: it prints `long NAME`.
"""
import os
import sys

# `make test-long` sets this. The long tests then run, and some others do more of the same.
LONG = os.environ.get("NODEDB_LONG", "0") not in ("", "0")


def report(name, reason):
    print("skipped %s: %s" % (name, " ".join(reason.split())), flush=True)


def _end_program():
    print("0 passed, 0 failed", flush=True)
    sys.exit(0)


def skip_program(reason):
    """Report the whole program as skipped and exit."""
    report(os.path.basename(sys.argv[0]), reason)
    _end_program()


def long_program():
    """Exit unless `make test-long` is running."""
    if not LONG:
        print("long %s" % os.path.basename(sys.argv[0]))
        _end_program()
