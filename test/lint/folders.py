"""Check that the folders below src/pg depend on each other in one direction only.

util/ is the lowest layer. The files in src/pg itself and state/ form the next one. Every other
folder may use both, and the folders that MAY_USE lists for it. A subfolder that MAY_USE does not
list is part of its parent.

Includes do not show every dependency, because a lower header can declare a higher function. The
second rule therefore reads the symbols of the compiled objects.
"""
import glob
import os
import re
import subprocess

import postgres

BASE = ""
TENANT = "scale/tenant"
KEYS = "scale/keys"
REMOTE, PUSHDOWN, BRANCH, MOVES = ("scale/" + name for name in ("remote", "pushdown", "branch",
                                                                "moves"))
COPY, COMPARE, REPAIR, ADOPTION = ("operate/" + name for name in ("copy", "compare", "repair",
                                                                  "adoption"))
SETTINGS = "operate/settings"
MAY_USE = {
    "util": set(),
    BASE: set(),
    "capture": set(),
    REMOTE: {"capture"},
    TENANT: set(),
    PUSHDOWN: {TENANT, REMOTE, "capture"},
    "locks": {REMOTE, "capture"},
    "session": {"locks", "capture", REMOTE, TENANT},
    KEYS: {"session", "locks", "capture", REMOTE, TENANT},
    "retry": {"session", "locks", "capture", REMOTE},
    "largeobject": {"session", "capture"},
    "sequence": {"session", "locks", "capture"},
    "advisory": {"session", "locks"},
    "notify": {"session", "capture"},
    "activity": set(),
    "redirect": {"activity", "advisory", "ddl", "largeobject", "notify", "sequence", "session",
                 "locks", "shards", "decoding", "jobs", KEYS, REMOTE, SETTINGS},
    SETTINGS: set(),
    "call": {"activity", "decoding", "sequence", SETTINGS},
    COMPARE: {"sequence", "session", "capture", REMOTE},
    "ddl": {COMPARE, "activity", "sequence", "session", "locks", "capture", REMOTE},
    "arrays": set(),
    "shards": {COMPARE, "arrays", "ddl", "sequence", "session", "locks", "capture", REMOTE},
    "jobs": {"ddl", "session", "capture"},
    "tableam": {KEYS, "ddl", "session", "locks", "capture", REMOTE},
    "apply": {REMOTE, COMPARE, "ddl", "largeobject", "sequence", "session", "locks", "capture",
              SETTINGS, "jobs"},
    MOVES: {"apply", COMPARE, "ddl", "session", REMOTE, "capture"},
    BRANCH: {KEYS, PUSHDOWN, MOVES, "apply", "ddl", "session", "locks", REMOTE, "capture"},
    REPAIR: {"apply", COMPARE, "tableam"},
    "operate/backup": {"session"},
    COPY: set(),
    "decoding": {"session", "capture", SETTINGS},
    "raft_worker": {"apply", "call", COPY, "locks", REMOTE, "sequence"},
    ADOPTION: {"jobs", "ddl", "sequence", "session", "locks", "capture", SETTINGS},
    "admin": {ADOPTION, COMPARE, COPY, "ddl", "session", "locks", "capture", REMOTE, MOVES,
              "apply", SETTINGS, "operate/backup", "shards"},
    "operate/http": {"admin"},
    "operate/check": set(),
}
# These files put the modules together. They may use any folder, and no folder may use them.
ABOVE_ALL = {"src/pg/%s" % name for name in ("init", "hooks", "transaction_end", "housekeeping",
                                             "worker_tasks")}
BELOW_ALL = {"src/pg/compat.h", "src/pg/nodedb.h", "src/pg/hooks.h", "src/pg/transaction_end.h"}


def part_of(path):
    """Return the key of MAY_USE that a file belongs to, or None."""
    names = path.split("/")[2:-1]
    if not names or names[0] == "state":
        return BASE
    return next((name for name in ("/".join(names[:2]), names[0]) if name in MAY_USE), None)


def is_above_all(path):
    return os.path.splitext(path)[0] in ABOVE_ALL


def may_use(path, target):
    if is_above_all(path) or is_above_all(target):
        return is_above_all(path)
    part = part_of(path)
    lower = set() if part == "util" else {"util", BASE}
    return part_of(target) in MAY_USE.get(part, set()) | lower | {part}


def has_a_cycle(uses):
    """May a folder use, through others, itself?"""
    reached = {folder: set(used) for folder, used in uses.items()}
    for _ in uses:
        for used in reached.values():
            used.update(*(reached[other] for other in used))
    return any(folder in used for folder, used in reached.items())


def folders_of_pg_point_down():
    if has_a_cycle(MAY_USE) or MAY_USE["util"] or MAY_USE[BASE]:
        yield "test/lint/folders.py lets folders use each other in a circle"
    for path in sorted(glob.glob("src/pg/**/*.[ch]", recursive=True)):
        if part_of(path) is None:
            yield "%s: say in test/lint/folders.py what this folder may use" % path
            continue
        with open(path, encoding="utf-8") as file:
            names = re.findall(r'^\s*#\s*include\s+"([^"]+)"', file.read(), re.M)
        for name in names:
            beside = os.path.join(os.path.dirname(path), name)
            found = beside if os.path.exists(beside) else os.path.join("src/pg", name)
            if ".." in name:
                yield "%s includes %s: name it from src/pg" % (path, name)
            elif os.path.exists(found) and found not in BELOW_ALL and not may_use(path, found):
                yield "%s includes %s" % (path, name)


def linked_symbols_point_down():
    """This rule needs a build."""
    objects = {"%s/pg/%s.o" % (postgres.BUILD, path[:-2]): path
               for path in sorted(glob.glob("src/pg/**/*.c", recursive=True))}
    missing = [name for name in objects if not os.path.exists(name)]
    if missing:
        yield "%s is missing: run make first" % missing[0]
        return
    symbols = subprocess.run(["nm", "-APg", *objects], stdout=subprocess.PIPE, text=True,
                             check=True).stdout
    rows = [(objects[name], symbol, kind in "Uvw")
            for name, symbol, kind in re.findall(r"^(\S+): (\S+) (\w)", symbols, re.M)]
    definitions = {symbol: path for path, symbol, is_use in rows if not is_use}
    for path, symbol, is_use in rows:
        if is_use and symbol in definitions and not may_use(path, definitions[symbol]):
            yield "%s uses %s of %s" % (path, symbol, definitions[symbol])
