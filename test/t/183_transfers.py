#!/usr/bin/env python3
"""Transfers on six nodes with three replicas of each group, while replicas move and nodes are
killed, paused and partitioned: nothing is torn, stale or lost.

HISTORY_SEED and HISTORY_SECONDS set the seed and the length of each run.
"""
import os
import random
import sys

from harness import equal, long_test, main, setup
import replicas

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "../history"))
import transfers  # noqa: E402

SEED = int(os.environ.get("HISTORY_SEED", random.randrange(1 << 30)))
SECONDS = int(os.environ.get("HISTORY_SECONDS", 30))
GROUPS = (2, 3, 4)
NETNS = os.geteuid() == 0
setup(nodes=6, factor=3, netns=NETNS, init_options="data_groups => 4")


def run(c, *fault_lists):
    """Run the workload on new tables, with one thread for each list of faults."""
    print("HISTORY_SEED=%d" % SEED, flush=True)
    c.execute(1, "DROP TABLE IF EXISTS account, entry")
    replicas.place(c, 2, [1, 2, 3])
    replicas.place(c, 3, [4, 5, 6])
    transfers.make(c, GROUPS)
    workload = transfers.Transfers(c, GROUPS, SEED)
    threads = [transfers.ScaleFaults(c, SEED + i, kinds, gap=(1, 3)).start()
               for i, kinds in enumerate(fault_lists)]
    try:
        workload.run(SECONDS)
    finally:
        for thread in threads:
            thread.over.set()
        for thread in threads:
            thread.stop()
    print(workload.summary(), [thread.done for thread in threads], flush=True)
    replicas.wait_settled(c)
    equal(workload.check()[:10], [])
    replicas.check_stored(c)
    return threads


@long_test
def while_replicas_move(c):
    mover, = run(c, ["move"])
    equal(mover.count("moved") > 0, True, "some replica has moved")


@long_test
def while_replicas_move_and_nodes_fail(c):
    faults, _ = run(c, ["kill", "pause", "terminate"] + ["isolate"] * NETNS, ["move"])
    equal(len(faults.done) > 0, True, "some node has failed")


main()
