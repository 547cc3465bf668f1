"""Check the project's prose: no words of the old private vocabulary, and no broken links.

Prose is every page, every string in the product's source, and the comments of files that were added
after the first release. Older files get no wording pass, so their comments are exempt.
"""
import ast
import os
import re

INSTEAD = {
    r"mend(s|ed|ing)?": "repair or fix",
    r"anew": "again, restart or start over",
    r"shall": "should or must",
    r"he|his|him": "it, or the noun",
    r"whoever|somebody": "the subject: a session, a node, a role",
    r"struck": "voided",
    r"strangers?": "diverged node, or unknown peer",
    r"go(es)?\s+on(?!\s+(a|an|the|to)\b)": "continue",
    r"beside": "next to, concurrently with, or compared with",
}
C_TOKEN = re.compile(r"""/\*.*?\*/|//[^\n]*|"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])'""", re.S)
LINK = re.compile(r"\]\((?!\w+:)([^)#\s]+)[^)]*\)")


def _read(path):
    with open(path, encoding="utf-8", errors="replace") as file:
        return file.read()


def _line(text, offset):
    return text.count("\n", 0, offset) + 1


def _passages(path, is_new):
    """Yield the first line number and the text of each piece of prose in a file."""
    text = _read(path)
    if path.endswith(".md"):
        yield 1, re.sub(r"`[^`\n]+`", "", text)
    elif path.endswith((".c", ".h")):
        for token in C_TOKEN.finditer(text):
            if path.startswith("src/") if token[0][0] == '"' else is_new:
                yield _line(text, token.start()), token[0]
    elif is_new and (path.endswith(".py") or text.startswith("#!")):
        for comment in re.finditer(r"(?m)(^|\s)# .*", text):
            yield _line(text, comment.end()), comment[0].strip()
        if path.endswith(".py") or "python" in text.split("\n")[0]:
            for node in ast.walk(ast.parse(text)):
                if (isinstance(node, (ast.Module, ast.FunctionDef, ast.ClassDef))
                        and ast.get_docstring(node)):
                    yield node.body[0].lineno, ast.get_docstring(node, clean=False)


def private_words(paths, new_paths):
    for path in paths:
        if not os.path.isfile(path) or "/corpus/" in path:
            continue
        for first_line, passage in _passages(path, path in new_paths):
            for pattern, advice in INSTEAD.items():
                for word in re.finditer(r"(?i)(?<![\w/.-])(%s)(?![\w/-])" % pattern, passage):
                    yield '%s:%d has "%s"; write %s' % (
                        path, first_line + _line(passage, word.start()) - 1, word[0], advice)


def broken_links(paths):
    """Links to files. names.py checks the anchors."""
    for path in paths:
        if path.endswith(".md") and os.path.isfile(path):
            text = _read(path)
            for link in LINK.finditer(text):
                if not os.path.exists(os.path.join(os.path.dirname(path), link[1])):
                    yield "%s:%d links to %s, which does not exist" % (
                        path, _line(text, link.start()), link[1])
