"""Read the examples of the manual, so that tests can run them.

An example is a block of lines that are indented by four columns. A fenced block with the language
"output" directly after an example shows what the example prints. Other fenced blocks are ignored.
"""
import collections
import os
import re

ROOT = os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "..")

Example = collections.namedtuple("Example", "lines output")

_BLOCK = re.compile(r"""
    ^[ ]*```.*\n (?:.*\n)*? [ ]*```$
  | (?<=\n\n) (?P<example> (?:[ ]{4}.*\S.*\n \n*)+ )
    (?: ```output\n (?P<output> (?:.*\n)*? ) ```$ )?""", re.M | re.X)


def examples(page):
    """Return the page's examples in order. The output is None if the page shows none."""
    with open(os.path.join(ROOT, page), encoding="utf-8") as file:
        found = list(_BLOCK.finditer(file.read()))
    if any(match[0].startswith("```output") for match in found):
        raise AssertionError("%s: an output block must directly follow an example" % page)
    return [Example(_without_margin(match["example"]), match["output"])
            for match in found if match["example"]]


def blocks(page):
    """Return the page's examples in order, each as a list of lines."""
    return [example.lines for example in examples(page)]


def output_matches(shown, printed):
    """Compare the output that a page shows with the real one. "..." matches any text.

    Whitespace, psql's table rules and row counts, and its "psql:file:line:" prefix are ignored.
    """
    pattern = ".*".join(re.escape(part) for part in _essence(shown).split("..."))
    return re.fullmatch(pattern, _essence(printed)) is not None


def _essence(output):
    return re.sub(r"^[-+]+$|^\(\d+ rows?\)$|^psql:\S+:\d+:|\+$|\s", "", output, flags=re.M)


def _without_margin(block):
    lines = [line.rstrip() for line in block.split("\n") if line.strip()]
    margin = min(len(line) - len(line.lstrip()) for line in lines)
    return [line[margin:] for line in lines]
