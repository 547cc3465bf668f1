"""The results file, and the tables that are made from it."""
import dataclasses
import json
import math
import os
import statistics
from typing import Optional

COLUMNS = {"nodedb": "nodedb", "streaming": "Streaming replication", "galera": "Galera",
           "plain": "One server", "nodedb-no-tls": "nodedb without TLS"}
MEMORY_LIMIT_MB = 256


@dataclasses.dataclass
class Figure:
    """One row of a table. samples holds one value for each round, by column."""
    section: str
    title: str
    unit: str
    baseline: str = "streaming"  # the column by which the others are divided, or empty
    computed: bool = False  # derived from measurements, rather than observed
    chart: bool = False
    samples: dict[str, list[float]] = dataclasses.field(default_factory=dict)

    def median(self, column: str) -> float:
        return statistics.median(self.samples[column])

    def ratio(self, column: str) -> Optional[float]:
        if column == self.baseline or not {column, self.baseline} <= set(self.samples):
            return None
        return self.median(column) / self.median(self.baseline)

    def cell(self, column: str) -> str:
        if column not in self.samples:
            return ""
        text, ratio = f"{format_number(self.median(column))} {self.unit}", self.ratio(column)
        return text if ratio is None else f"{text} ({ratio:.2f})"

    def spread(self) -> str:
        ours = self.samples.get("nodedb", [])
        return f"{format_number(min(ours))} to {format_number(max(ours))}" if ours[1:] else ""


@dataclasses.dataclass
class Measured:
    """What one measurement produced."""
    conditions: str
    figures: list[Figure] = dataclasses.field(default_factory=list)
    failures: list[str] = dataclasses.field(default_factory=list)
    # For each column, the most private memory of any server process in MB, and the process title.
    peak_memory: dict[str, tuple[float, str]] = dataclasses.field(default_factory=dict)


def format_number(value: float) -> str:
    """Round to three significant digits, but keep all digits before the decimal point."""
    decimals = 2 - math.floor(math.log10(abs(value))) if value % 1 else 0
    return f"{value:,.{min(max(decimals, 0), 3)}f}"


def _row(cells: list[str]) -> str:
    return "| " + " | ".join(cells) + " |"


def markdown_table(header: list[str], rows: list[list[str]]) -> str:
    return "\n".join([_row(header), "|---" * len(header) + "|", *map(_row, rows)])


def _table(figures: list[Figure]) -> str:
    columns = [column for column in COLUMNS if any(column in f.samples for f in figures)]
    header = ["Measurement", *(COLUMNS[column] for column in columns), "Range of nodedb's rounds"]
    return markdown_table(header, [
        [figure.title + " (computed)" * figure.computed, *map(figure.cell, columns),
         figure.spread()] for figure in figures])


class Results:
    def __init__(self, path: str) -> None:
        self.path = path
        self.measurements: dict[str, Measured] = {}

    def load(self) -> "Results":
        with open(self.path, encoding="utf-8") as file:
            for name, fields in json.load(file).items():
                fields["figures"] = [Figure(**figure) for figure in fields["figures"]]
                self.measurements[name] = Measured(**fields)
        return self

    def save(self) -> None:
        os.makedirs(os.path.dirname(self.path) or ".", exist_ok=True)
        with open(self.path + ".new", "w", encoding="utf-8") as file:
            json.dump({name: dataclasses.asdict(measured)
                       for name, measured in self.measurements.items()}, file, indent=1)
        os.replace(file.name, self.path)

    def sections(self) -> dict[str, list[Figure]]:
        sections: dict[str, list[Figure]] = {}
        for measured in self.measurements.values():
            for figure in measured.figures:
                if figure.samples:
                    sections.setdefault(figure.section, []).append(figure)
        return sections

    def failures(self) -> list[str]:
        return [f"{name}: {failure}" for name, measured in self.measurements.items()
                for failure in measured.failures]

    def _memory_table(self) -> str:
        lines = ["| System | Most private memory of one process | Process | Measurement |",
                 "|---|---|---|---|"]
        for column, label in COLUMNS.items():
            peaks = [(*measured.peak_memory[column], name)
                     for name, measured in self.measurements.items()
                     if column in measured.peak_memory]
            if peaks:
                mb, process, name = max(peaks)
                lines.append(_row([label, f"{mb:.0f} MB", process, f"`{name}`"]))
        return "\n".join(lines)

    def conditions(self) -> str:
        names: dict[str, list[str]] = {}
        for name, measured in self.measurements.items():
            names.setdefault(measured.conditions, []).append(f"`{name}`")
        most_common = max(names, key=lambda conditions: len(names[conditions]), default="")
        return "\n\n".join([f"Conditions: {most_common}."] + [
            f"Conditions for {', '.join(names[conditions])}: {conditions}."
            for conditions in names if conditions != most_common])

    def markdown(self) -> str:
        parts = [self.conditions()]
        for section, figures in self.sections().items():
            parts += [f"### {section}", _table(figures)]
        parts += ["### Memory", self._memory_table()]
        if self.failures():
            parts += ["### Failures", "\n".join(
                "* " + failure.splitlines()[0] for failure in self.failures())]
        return "\n\n".join(parts) + "\n"
