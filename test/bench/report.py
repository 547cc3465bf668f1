#!/usr/bin/python3
"""Put the results of run.py into docs/performance.md, as tables and a chart (`make bench-report`).

The interpreter is the system's, because that one finds Debian's matplotlib.
"""
import argparse
import io
import os
import sys

import matplotlib
import matplotlib.figure

sys.dont_write_bytecode = True
from suite.results import COLUMNS, Figure, Results, format_number  # noqa: E402
import postgres  # noqa: E402

BEGIN = "<!-- begin of the results; `make bench-report` writes them -->\n"
END = "<!-- end of the results -->\n"
COLORS = {"nodedb": "#0072b2", "streaming": "#999999", "galera": "#e69f00"}
BAR_HEIGHT = 0.27
TITLE = "Speed relative to synchronous streaming replication (longer is faster)"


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


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--results", default=f"{postgres.BUILD}/bench.json", metavar="FILE")
    parser.add_argument("--page", default="docs/performance.md", metavar="FILE",
                        help="the chart is written next to it")
    arguments = parser.parse_args()
    if not os.path.exists(arguments.results):
        parser.error(f"{arguments.results} does not exist; run `make bench-all` first")
    results = Results(arguments.results).load()
    with open(arguments.page, encoding="utf-8") as file:
        page = file.read()
    if BEGIN not in page or END not in page:
        parser.error(f"{arguments.page} has no block of results")

    text = results.markdown()
    charted = [figure for figures in results.sections().values() for figure in figures
               if figure.chart and figure.ratio("nodedb")]
    if charted:
        chart_path = os.path.splitext(arguments.page)[0] + ".svg"
        svg = draw_chart(charted)
        with open(chart_path, "w", encoding="utf-8") as file:
            file.write(svg)
        text = f"![{TITLE}]({os.path.basename(chart_path)})\n\n{text}"
    with open(arguments.page, "w", encoding="utf-8") as file:
        file.write(page[:page.index(BEGIN)] + f"{BEGIN}\n{text}\n" + page[page.index(END):])
    for failure in results.failures():
        print("warning: failed measurement", failure, file=sys.stderr)


if __name__ == "__main__":
    main()
