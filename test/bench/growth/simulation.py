"""Get the simulator's counts of frames, for clusters that are too large to run on one machine."""
import json
import os
import subprocess

from suite.results import markdown_table

from . import HERE

# By the simulator's load and its number of clients on each node.
LOADS = {("read", 1): "Strong read", ("write", 1): "Write",
         ("serial_write", 1): "Write with nextval()", ("serial_write", 32): "The same, 32 clients"}

# For each load and number of nodes, the frames of the busiest node for one transaction.
Messages = dict[str, dict[int, float]]


def count_messages() -> Messages:
    """One client on each node is the worst case, because few transactions then share a frame."""
    output = subprocess.check_output(["make", "-s", "sim-capacity"], text=True,
                                     cwd=os.path.join(HERE, "..", "..", ".."))
    runs = [json.loads(line) for line in output.splitlines() if line.startswith("{")]
    return {title: {run["nodes"]: run["busiest"] for run in runs
                    if (run["load"], run["clients_per_node"]) == load}
            for load, title in LOADS.items()}


def table(messages: Messages) -> str:
    sizes = next(iter(messages.values()))
    return markdown_table(["Nodes", *map(str, sizes)],
                          [[title, *(f"{frames:.2f}" for frames in by_size.values())]
                           for title, by_size in messages.items()])
