#!/usr/bin/env python3
"""The examples of docs/scale-out.md turn a default cluster of four nodes into a sharded one."""
import os
import subprocess

from harness import equal, main, setup, test
from postgres import BIN
import manual
import replicas

setup(nodes=4, init_options="", scope="server", conf=["fsync = off"])


@test
def the_guide_runs_as_written(c):
    for lines, shown, _, tested_by in manual.examples("docs/scale-out.md"):
        if os.path.basename(tested_by) != os.path.basename(__file__):
            continue
        text = "\n".join(lines)
        if "move_replica(" in text:
            replicas.place(c, 5, [1, 2, 3])
        # The plan that the guide shows needs a node that lacks a shard.
        node = replicas.node_without(c, 2) if "EXPLAIN" in text else 1
        done = subprocess.run([os.path.join(BIN, "psql"), "-Xq", "-v", "ON_ERROR_STOP=1",
                               c.dsn(node)], input=text, capture_output=True, text=True)
        assert done.returncode == 0, "%s\nfailed with:\n%s" % (text, done.stderr)
        assert shown is None or manual.output_matches(shown, done.stdout), (
            "%s\nprinted:\n%s\ninstead of:\n%s" % (text, done.stdout, shown))
    replicas.wait_settled(c)
    equal(replicas.holders(c, 5), [2, 3, 4])


main()
