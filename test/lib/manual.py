"""Read the examples of the manual, so that tests can run them.

An example is a block of lines that are indented by four columns. A fenced block with the language
"output" directly after an example shows what the example prints. Other fenced blocks hold
configuration files, messages and code in other languages, and are ignored.

013_examples.py runs all examples, except in a section that names another test in a comment such as
`<!-- tested by test/t/048_backup.py -->`. A section begins with a heading of level two. A comment
before the first section applies to the whole page.
"""
import collections
import os
import re

ROOT = os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "..")

Example = collections.namedtuple("Example", "lines output section tested_by")

_BLOCK = re.compile(r"""
    ^[ ]*```.*\n (?:.*\n)*? [ ]*```$
  | (?<=\n\n) (?P<example> (?:[ ]{4}.*\S.*\n \n*)+ )
    (?: ```output\n (?P<output> (?:.*\n)*? ) ```$ )?""", re.M | re.X)
_TESTED_BY = re.compile(r"<!-- tested by (\S+) -->")


def examples(page, *sections):
    """Return the examples of these sections, or of the whole page, in order.

    The output is None if the page shows none.
    """
    with open(os.path.join(ROOT, page), encoding="utf-8") as file:
        opening, *parts = re.split(r"^## (.*)$", file.read(), flags=re.M)
    texts = {"": opening, **dict(zip(parts[::2], parts[1::2]))}
    found = []
    for section in sections or texts:
        tester = _TESTED_BY.search(texts[section]) or _TESTED_BY.search(opening)
        for match in _BLOCK.finditer(texts[section]):
            if match[0].startswith("```output"):
                raise AssertionError("%s: an output block must directly follow an example" % page)
            if match["example"]:
                found.append(Example(_without_margin(match["example"]), match["output"], section,
                                     tester and tester[1]))
    return found


def blocks(page, *sections):
    """Return the same examples, each as a list of lines."""
    return [example.lines for example in examples(page, *sections)]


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
