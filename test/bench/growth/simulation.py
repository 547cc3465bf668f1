"""Get the simulator's counts of frames, for clusters that are too large to run on one machine."""
import json
import os
import subprocess

from suite.results import markdown_table

from . import HERE

LOADS = {"read": "Strong read", "write": "Write", "serial_write": "Write with nextval()"}

# For each load and number of nodes, the frames of the busiest node for one transaction.
Messages = dict[str, dict[int, float]]


def count_messages() -> Messages:
    """One client on each node is the worst case, because few transactions then share a frame."""
    output = subprocess.check_output(["make", "-s", "sim-capacity"], text=True,
                                     cwd=os.path.join(HERE, "..", "..", ".."))
    runs = [json.loads(line) for line in output.splitlines() if line.startswith("{")]
    return {title: {run["nodes"]: run["busiest"] for run in runs
                    if run["load"] == load and run["clients_per_node"] == 1}
            for load, title in LOADS.items()}


def table(messages: Messages) -> str:
    sizes = next(iter(messages.values()))
    return markdown_table(["Nodes", *map(str, sizes)],
                          [[title, *(f"{frames:.2f}" for frames in by_size.values())]
                           for title, by_size in messages.items()])
