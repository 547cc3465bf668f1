"""Source files, sections, rules and failure scenarios that a comment or page names are there."""
import os
import re
import subprocess

# Of PostgreSQL and libraries.
THEIRS = {"snapmgr.c", "utils/adt/ri_triggers.c", "xxhash.h"}
FILE = re.compile(r"(?<![\w/.*<{}%$\"-])(?:[\w-]+/)*[a-z][\w-]*\.(?:c|h|py|proto|pml)\b")
# PAGE, "Section"; PAGE, rule 8; scenario D7; [text](PAGE#section)
SECTION = re.compile(r"([\w./-]+\.md)`?, (?:\"([^\"]+)\"|rule (\d+))")
SCENARIO = re.compile(r"\bscenarios? ((?:[A-Z]\d+(?:, | and )?)+)")
LINK = re.compile(r"\]\(([\w./-]*)#([\w-]+)\)")


def _read(path):
    with open(path, encoding="utf-8") as file:
        return file.read()


def _prose(path):
    """What people read: pages, comments without their stars, and messages that name a page."""
    text = _read(path)
    if path.endswith(".md"):
        return text
    comments = re.findall(r"/\*.*?\*/|//[^\n]*", text, re.S)
    joined = re.sub(r'(?<!\\)"\s+"', "", text).replace('\\"', '"')
    messages = re.findall(r'docs/\S+, "[^"]+"', joined)
    return re.sub(r"\n[ \t]*\* ?", " ", "\n".join(comments + messages))


def _page(name, path):
    places = [os.path.join(folder, name) for folder in (os.path.dirname(path), ".", "src")]
    return next((place for place in places if os.path.exists(place)), None)


def _headings(page):
    return re.findall(r"^#+ (.*)$", _read(page), re.M) + re.findall(r"\*\*(.+?)\*\*", _read(page))


def _anchors(page):
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")
            for heading in re.findall(r"^#+ (.*)$", _read(page), re.M)}


def names_are_there(postgres_headers):
    tracked = subprocess.run(["git", "ls-files"], stdout=subprocess.PIPE, text=True,
                             check=False).stdout.split("\n")
    there = set(THEIRS)
    for path in tracked:
        parts = path.split("/")
        there.update("/".join(parts[i:]) for i in range(len(parts)))
    scenarios = set(re.findall(r"^\| ([A-Z]\d+) \|", _read("docs/internals/scenarios.md"), re.M))
    headers = {os.path.join(folder, name)[len(postgres_headers) + 1:]
               for folder, _, names in os.walk(postgres_headers) for name in names}
    there |= headers | {os.path.basename(header) for header in headers}
    for path in tracked:
        if not path.endswith(".md") and not re.match(r"src/.*\.[ch]$", path):
            continue
        if not os.path.isfile(path):
            continue
        text = _prose(path)
        for name in sorted(set(FILE.findall(text)) - there):
            if _page(name, path) is None:
                yield "%s names %s, which is not there" % (path, name)
        for name, heading, rule in SECTION.findall(text):
            page = _page(name, path)
            if page and heading and heading not in _headings(page):
                yield "%s names a section of %s that is not there: %s" % (path, name, heading)
            if page and rule and not re.search(r"^%s\. " % rule, _read(page), re.M):
                yield "%s names rule %s of %s, which is not there" % (path, rule, name)
        for names in SCENARIO.findall(text):
            for name in sorted(set(re.findall(r"[A-Z]\d+", names)) - scenarios):
                yield "%s names scenario %s, which is not there" % (path, name)
        for name, anchor in LINK.findall(text):
            page = _page(name, path) if name else path
            if page and anchor not in _anchors(page):
                yield "%s links to a section of %s that is not there: %s" % (path, page, anchor)
