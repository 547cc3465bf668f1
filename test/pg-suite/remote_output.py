"""Removes from a regression test's output what depends only on the plans for remote tables.

A remote table has no bitmap, index-only or parallel scans, and its rows lie in the order in which
an applier stored them. So plans are not compared, and neither is the order of rows unless the
statement has an ORDER BY. No other difference is left out.
"""
import itertools
import re
import zlib
from typing import Iterator

# The BRIN tests examine EXPLAIN themselves. Their plans depend on when the statistics arrive.
PLAN_WARNING = "WARNING:  did not get bitmap indexscan plan"
RULE = re.compile(r"-+(\+-+)*")
COUNT = re.compile(r"\(\d+ rows?\)")
PLAN_HEADING = re.compile(r" *(QUERY PLAN|explain_\w+) *")
RUN_LINES_MAX = 40
RUN_LINES_KEPT = 5
LINE_CHARACTERS_MAX = 400


def result_tables(lines: list[str]) -> Iterator[tuple[int, int, str]]:
    """Yield the first and last line of each result table, and the text since the previous one."""
    previous = 0
    heading = None
    for number, line in enumerate(lines):
        if RULE.fullmatch(line) and number > 0 and len(lines[number - 1]) == len(line):
            heading = number - 1
        elif line == "":    # the end of a table without a count, such as that of \d
            heading = None
        elif heading is not None and COUNT.fullmatch(line):
            yield heading, number, "\n".join(lines[previous:heading])
            previous, heading = number + 1, None


def without_plans(lines: list[str]) -> list[str]:
    kept = []
    done = 0
    for first, last, _ in result_tables(lines):
        if PLAN_HEADING.fullmatch(lines[first]):
            kept += lines[done:first] + ["(plan)"]
            done = last + 1
    return kept + lines[done:]


def is_ordered(text: str) -> bool:
    statement = text.rstrip().removesuffix(";").rsplit(";\n", 1)[-1]
    return re.search(r"order\s+by", statement, re.I) is not None


def without_plan_effects(old: list[str], new: list[str]) -> tuple[list[str], list[str]]:
    old, new = without_plans(old), without_plans(new)
    new = [line for line in new if not line.startswith(PLAN_WARNING)]
    orders: dict[tuple[str, ...], list[list[str]]] = {}
    for first, last, _ in result_tables(old):
        orders.setdefault(tuple(sorted(old[first:last])), []).append(old[first:last])
    for first, last, text in list(result_tables(new)):
        same_rows = orders.get(tuple(sorted(new[first:last])))
        if same_rows:
            expected = same_rows.pop(0)
            if not is_ordered(text):
                new[first:last] = expected
    return old, new


def abridged_line(line: str) -> str:
    if len(line) <= LINE_CHARACTERS_MAX:
        return line
    return "%s... (checksum %08x)" % (line[:LINE_CHARACTERS_MAX // 4], zlib.crc32(line.encode()))


def abridged(hunk: str) -> str:
    """Replace most of a long line, or of a long run of added or removed lines, by a checksum."""
    kept = []
    for sign, group in itertools.groupby(hunk.split("\n"), lambda line: line[:1]):
        lines = list(group)
        if len(lines) > RUN_LINES_MAX:
            rest = lines[RUN_LINES_KEPT:]
            lines[RUN_LINES_KEPT:] = ["%s(%d more lines, checksum %08x)"
                                      % (sign, len(rest), zlib.crc32("\n".join(rest).encode()))]
        kept += map(abridged_line, lines)
    return "\n".join(kept)
