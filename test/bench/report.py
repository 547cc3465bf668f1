#!/usr/bin/python3
"""Put the results of run.py into the documentation (`make bench-report`).

docs/performance.md gets the headline figures and a chart, and test/bench/README.md all figures.

The interpreter is the system's, because that one finds Debian's matplotlib.
"""
import argparse
import io
import os
import re
import sys

import matplotlib
import matplotlib.figure

sys.dont_write_bytecode = True
from suite.results import COLUMNS, Figure, Results, format_number, markdown_table  # noqa: E402
import postgres  # noqa: E402

BEGIN = "<!-- begin of the results; `make bench-report` writes them -->\n"
END = "<!-- end of the results -->\n"
COLORS = {"nodedb": "#0072b2", "streaming": "#999999", "galera": "#e69f00"}
BAR_HEIGHT = 0.27
TITLE = "Speed relative to synchronous streaming replication (longer is faster)"
# For each table of the manual, the measurement and a pattern for the title of each row.
HEADLINES = {
    "Clients on all nodes": (
        ("tpcc", ".* over three nodes"), ("sysbench", ".* over three nodes"),
        ("pgbench-nodes", ".* over three nodes")),
    "Clients on the leader": (
        ("tpcc", ".* at the leader"), ("sysbench", ".* at the leader"), ("pgbench-16", ".*"),
        ("slow-fsync-16", ".*"), ("reads", ".* clients")),
    "Nodes 20 ms apart": (("orm", "ORM .*"),),
    "Reads on a follower and large statements": (
        ("read-levels", ".* at a follower"), ("bulk-three", ".* until COMMIT returns")),
}


def relative_speed(figure: Figure, column: str) -> float:
    ratio = figure.ratio(column) or 1
    return ratio if figure.unit == "tps" else 1 / ratio


def draw_chart(figures: list[Figure]) -> str:
    """Return an SVG with a group of bars for each figure, labeled with the absolute values."""
    matplotlib.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "nodedb", "font.size": 9,
                                "axes.spines.top": False, "axes.spines.right": False})
    chart = matplotlib.figure.Figure(figsize=(9, 1.2 + 0.52 * len(figures)), layout="constrained")
    axes = chart.subplots()
    for offset, (column, color) in enumerate(COLORS.items(), -1):
        rows = [(row, figure) for row, figure in enumerate(figures) if column in figure.samples]
        if rows:
            bars = axes.barh([row + offset * BAR_HEIGHT for row, _ in rows],
                             [relative_speed(figure, column) for _, figure in rows], BAR_HEIGHT,
                             color=color, label=COLUMNS[column])
            labels = [f"{format_number(f.median(column))} {f.unit}" for _, f in rows]
            axes.bar_label(bars, labels, padding=3, fontsize=8,
                           bbox={"color": "white", "pad": 0})
    axes.axvline(1, color=COLORS["streaming"], linewidth=0.8, zorder=0)
    axes.set_yticks(range(len(figures)), [figure.title.replace("`", "") for figure in figures])
    axes.set_ylim(len(figures) - 0.5, -0.5)
    axes.margins(x=0.15)
    axes.set_xlabel(TITLE)
    axes.legend(loc="lower center", bbox_to_anchor=(0.5, 1), ncol=len(COLORS), frameon=False)
    svg = io.StringIO()
    chart.savefig(svg, format="svg", metadata={"Date": None})
    return "".join(line.rstrip() + "\n" for line in svg.getvalue().splitlines())


def headline_tables(results: Results) -> str:
    """Return the conditions and the tables of HEADLINES. Warn about rows that have no result."""
    parts = [results.conditions()]
    header = ["Workload", *(COLUMNS[column] for column in COLORS), "Benchmark"]
    for heading, wanted in HEADLINES.items():
        rows = []
        for name, pattern in wanted:
            measured = results.measurements.get(name)
            found = [figure for figure in (measured.figures if measured else [])
                     if figure.samples and re.fullmatch(pattern, figure.title)]
            if not found:
                print(f'warning: no result of {name} for "{heading}"', file=sys.stderr)
            rows += [[figure.title, *map(figure.cell, COLORS), f"`{name}`"] for figure in found]
        if rows:
            parts += [f"### {heading}", markdown_table(header, rows)]
    return "\n\n".join(parts) + "\n"


def read_around_results(path: str) -> tuple[str, str]:
    """Return the text before and after the block of results."""
    with open(path, encoding="utf-8") as file:
        page = file.read()
    if BEGIN not in page or END not in page:
        sys.exit(f"{path} has no block of results")
    return page[:page.index(BEGIN)], page[page.index(END):]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--results", default=f"{postgres.BUILD}/bench.json", metavar="FILE")
    parser.add_argument("--page", default="docs/performance.md", metavar="FILE",
                        help="the chart is written next to it")
    parser.add_argument("--details", default="test/bench/README.md", metavar="FILE",
                        help="the page for all figures")
    arguments = parser.parse_args()
    if not os.path.exists(arguments.results):
        parser.error(f"{arguments.results} does not exist; run `make bench-all` first")
    results = Results(arguments.results).load()
    pages = {path: read_around_results(path) for path in (arguments.page, arguments.details)}

    text = headline_tables(results)
    charted = [figure for figures in results.sections().values() for figure in figures
               if figure.chart and figure.ratio("nodedb")]
    if charted:
        chart_path = os.path.splitext(arguments.page)[0] + ".svg"
        svg = draw_chart(charted)
        with open(chart_path, "w", encoding="utf-8") as file:
            file.write(svg)
        text = f"![{TITLE}]({os.path.basename(chart_path)})\n\n{text}"
    for path, block in ((arguments.page, text), (arguments.details, results.markdown())):
        before, after = pages[path]
        with open(path, "w", encoding="utf-8") as file:
            file.write(f"{before}{BEGIN}\n{block}\n{after}")
    for failure in results.failures():
        print("warning: failed measurement", failure, file=sys.stderr)


if __name__ == "__main__":
    main()
