"""takeover: makes the runner of some work fail, and measures how soon another node continues."""
import contextlib
import time

from harness import equal, poll

TAKEOVER_SECONDS = 15
FAULTS = ("kill", "stall", "drain")


def runner(c, work, node=None, database=None):
    return int(poll("a runner", lambda: c.execute(
        node or min(c.running()), "SELECT node_id FROM nodedb.runners WHERE work = $1", work,
        database=database))[0][0])


@contextlib.contextmanager
def failed(c, node, fault):
    """Yield another node while `node` has the fault."""
    other = next(i for i in c if i != node)
    if fault == "drain":
        poll("the drain", lambda: c.execute(other, "SELECT nodedb.drain_node($1)", node))
    else:
        {"kill": c.kill, "stall": c.pause, "partition": c.isolate}[fault](node)
    try:
        yield other
    finally:
        if fault == "drain":
            c.execute(other, "SELECT nodedb.resume_node($1)", node)
        elif fault == "partition":
            c.heal()
        else:
            {"kill": c.start, "stall": c.resume}[fault](node)
    c.wait_ready()


def measure(c, work, fault, await_work):
    """`await_work` gets a working node, and returns when the new runner has done something."""
    old = runner(c, work)
    c.lead(1, old)
    start = time.monotonic()
    with failed(c, old, fault) as other:
        poll("another runner", lambda: runner(c, work, other) != old)
        await_work(other)
        seconds = time.monotonic() - start
    print("# %s continued %.1f s after a %s" % (work, seconds, fault))
    equal(seconds < TAKEOVER_SECONDS, True, "a takeover in time")
