"""Commits schema changes without running them on the other nodes first.

The other nodes then meet such a change as a node does that was down when it was prepared. Tests use
this to show what an applier does with a committed command that fails.
"""
import contextlib

from cluster import poll

SETTING = "nodedb.debug_apply_bug"


def _configure(c, node, value):
    c.execute(node, "ALTER SYSTEM SET %s = %s" % (SETTING, value), consistency="local")
    c.execute(node, "SELECT pg_reload_conf()", consistency="local")

    def is_loaded():
        with c.connect(node, consistency="local") as session:
            return session.value("SHOW " + SETTING) == value
    poll("the setting on node %d" % node, is_loaded, 30, 0.02)


@contextlib.contextmanager
def unprepared(c, *nodes):
    """Within this block, these nodes do not prepare their schema changes."""
    for node in nodes:
        _configure(c, node, "unprepared_schema_change")
    try:
        yield
    finally:
        for node in set(nodes) & set(c.running()):
            _configure(c, node, "none")
