"""leaks: the soak tests watch the memory and the open files of node 1's workers."""
import collections
import os

from harness import equal

WATCHED = ("raft worker", "applier", "guard", "leases")

Size = collections.namedtuple("Size", "pid megabytes files")


def size(c, process):
    """Private memory and open files of a process of node 1. Other databases' workers are brief."""
    pid = c.value(1, "SELECT pid FROM pg_stat_activity WHERE backend_type = $1"
                     " AND (datname IS NULL OR datname = current_database())", "nodedb " + process)
    with open("/proc/%s/status" % pid, encoding="utf-8") as file:
        memory = sum(int(line.split()[1]) for line in file if line.startswith("RssAnon"))
    return Size(pid, memory // 1024, len(os.listdir("/proc/%s/fd" % pid)))


def is_flat(process, sizes):
    """Caches fill in the first half: the last quarter is compared with the one before."""
    print("# %s: MB %s; files %s" % (process, [s.megabytes for s in sizes],
                                     [s.files for s in sizes]))
    equal(len({s.pid for s in sizes}), 1, "processes that were " + process)
    before, last = sizes[:len(sizes) * 3 // 4], sizes[len(sizes) * 3 // 4:]
    for what, more in (("megabytes", 2), ("files", 4)):
        most = max(getattr(s, what) for s in before)
        equal(min(getattr(s, what) for s in last) <= most + more, True, what + " of " + process)
