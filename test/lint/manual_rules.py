"""The manual stays short, and tests run its examples. docs/internals is not part of the manual."""
import glob
import os
import re
from typing import Iterator

import manual

PAGES_MAX = 32
WORDS_MAX = 52000


def _read(path: str) -> str:
    with open(path, encoding="utf-8") as file:
        return file.read()


def _pages() -> list[str]:
    return sorted(page for page in glob.glob("docs/**/*.md", recursive=True)
                  if not page.startswith("docs/internals/"))


def manual_is_within_its_budget() -> Iterator[str]:
    """Words are counted as by `wc -w`."""
    pages = _pages()
    words = sum(len(_read(page).split()) for page in pages)
    if len(pages) > PAGES_MAX:
        yield "the manual has %d pages, but its budget is %d" % (len(pages), PAGES_MAX)
    if words > WORDS_MAX:
        yield "the manual has %d words, but its budget is %d" % (words, WORDS_MAX)


def manual_lists_its_pages() -> Iterator[str]:
    index = _read("docs/README.md")
    for page in _pages():
        if page != "docs/README.md" and "](%s)" % os.path.relpath(page, "docs") not in index:
            yield "docs/README.md does not list %s" % page


def examples_are_tested() -> Iterator[str]:
    for page in _pages():
        for language in re.findall(r"^ *```(sql|sh|bash|shell|console)$", _read(page), re.M):
            yield "%s has a fenced %s block, which no test runs; indent it" % (page, language)
        for test in sorted({example.tested_by for example in manual.examples(page)} - {None}):
            if not os.path.isfile(test) or os.path.basename(page) not in _read(test):
                yield "%s says that %s runs its examples, which it does not" % (page, test)
