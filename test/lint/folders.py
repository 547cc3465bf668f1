"""Check the direction of includes below src/pg.

The three lowest layers are util/, the files in src/pg itself, and shared/. Every other folder may
use all three, and the folders that MAY_USE lists for it.
"""
import glob
import os
import re

BASE_LAYERS = ["util", "", "shared"]
MAY_USE = {
    "util": set(),
    "": set(),
    "shared": set(),
    "capture": set(),
    "remote": {"capture"},
    "pushdown": {"remote", "capture"},
    "locks": {"remote", "capture"},
    "session": {"locks", "capture", "remote"},
    "retry": {"session", "locks", "capture", "remote"},
    "largeobject": {"session", "capture"},
    "sequence": {"session", "capture"},
    "advisory": {"session", "locks"},
    "notify": {"session", "capture"},
    "compare": {"sequence", "session", "capture", "remote"},
    "backends": set(),
    "ddl": {"backends", "sequence", "session", "locks", "capture", "remote"},
    "arrays": set(),
    "shards": {"arrays", "ddl", "sequence", "session", "locks", "capture", "remote"},
    "tableam": {"ddl", "session", "locks", "capture", "remote"},
    "apply": {"remote", "compare", "ddl", "largeobject", "sequence", "session", "locks", "capture"},
    "moves": {"apply", "ddl", "session", "remote", "capture"},
    "branch": {"pushdown", "moves", "apply", "ddl", "session", "locks", "remote", "capture"},
    "repair": {"apply", "compare", "tableam"},
    "copy": set(),
    "decoding": {"session", "capture"},
    "raft_worker": {"backends", "copy", "locks", "remote"},
    "adoption": {"ddl", "sequence", "capture"},
    "admin": {"adoption", "compare", "copy", "ddl", "session", "locks", "capture", "remote",
              "moves"},
    "http": {"admin"},
    "check": set(),
}
# What puts the modules together.
ABOVE_ALL = {"src/pg/init.c", "src/pg/housekeeping.c", "src/pg/worker_tasks.c"}
BELOW_ALL = {"src/pg/compat.h", "src/pg/nodedb.h"}


def layers_below(folder):
    return set(BASE_LAYERS[:BASE_LAYERS.index(folder)] if folder in BASE_LAYERS else BASE_LAYERS)


def has_a_cycle(may_use):
    """May a folder use, through others, itself?"""
    reached = {folder: set(used) for folder, used in may_use.items()}
    for _ in may_use:
        for folder, used in reached.items():
            used.update(*(reached[other] for other in used))
    return any(folder in used for folder, used in reached.items())


def folders_of_pg_point_down():
    if has_a_cycle(MAY_USE):
        yield "test/lint/folders.py lets folders use each other in a circle"
    for path in sorted(glob.glob("src/pg/**/*.[ch]", recursive=True)):
        folder = os.path.dirname(path)[len("src/pg/"):]
        if folder not in MAY_USE:
            yield "%s: say in test/lint/folders.py what this folder may use" % path
            continue
        with open(path, encoding="utf-8") as file:
            names = re.findall(r'^\s*#\s*include\s+"([^"]+)"', file.read(), re.M)
        for name in names:
            beside = os.path.join(os.path.dirname(path), name)
            found = beside if os.path.exists(beside) else os.path.join("src/pg", name)
            target = os.path.dirname(found)[len("src/pg/"):]
            if ".." in name:
                yield "%s includes %s: name it from src/pg" % (path, name)
            elif (os.path.exists(found) and path not in ABOVE_ALL
                  and target not in MAY_USE[folder] | layers_below(folder) | {folder}
                  and found not in BELOW_ALL):
                yield "%s includes %s" % (path, name)
