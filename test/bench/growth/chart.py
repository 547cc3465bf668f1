"""Draw the capacity of a cluster against its number of nodes."""
import io
import statistics

import matplotlib
import matplotlib.axes
import matplotlib.figure

from .simulation import Messages

COLORS = ("#0072b2", "#e69f00", "#009e73", "#cc79a7")
MARKERS = "os^v"

# For each load and number of nodes, the plain servers that the cluster equaled in each round.
Capacity = dict[str, dict[int, list[float]]]


def plot_capacity(axes: matplotlib.axes.Axes, capacity: Capacity) -> None:
    for (load, by_size), color, marker in zip(capacity.items(), COLORS, MARKERS):
        sizes, rounds = list(by_size), by_size.values()
        axes.plot(sizes, list(map(statistics.median, rounds)), color=color, marker=marker,
                  label=load.capitalize() + "s")
        axes.vlines(sizes, list(map(min, rounds)), list(map(max, rounds)), color=color)
        axes.set_xticks(sizes)
    axes.axhline(1, color="#999999", linestyle="--", label="One plain server")
    axes.set(title="Capacity, estimated from CPU time", ylabel="Plain servers equaled",
             xlabel="Nodes (sharded above three)")


def plot_messages(axes: matplotlib.axes.Axes, messages: Messages) -> None:
    for (load, by_size), color, marker in zip(messages.items(), COLORS, MARKERS):
        axes.plot(list(by_size), list(by_size.values()), color=color, marker=marker, label=load)
    axes.set(title="Messages of the busiest node, simulated", xlabel="Nodes",
             ylabel="Messages per transaction (fewer is better)")


def draw(capacity: Capacity, messages: Messages, path: str) -> None:
    matplotlib.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "nodedb", "font.size": 9,
                                "axes.spines.top": False, "axes.spines.right": False})
    figure = matplotlib.figure.Figure(figsize=(9, 3.4), layout="constrained")
    left, right = figure.subplots(1, 2)
    plot_capacity(left, capacity)
    plot_messages(right, messages)
    for axes in left, right:
        axes.set_ylim(bottom=0)
        axes.legend(frameon=False)
    svg = io.StringIO()
    figure.savefig(svg, format="svg", metadata={"Date": None})
    with open(path, "w", encoding="utf-8") as file:
        file.writelines(line.rstrip() + "\n" for line in svg.getvalue().splitlines())
