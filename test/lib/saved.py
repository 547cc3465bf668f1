"""saved: let test programs share the work of forming a cluster.

Forming a cluster with scope `server` copies a node for each one that joins. The first program that
needs a cluster of some shape forms it, stops it and saves its files in the directory NODEDB_INITDB.
Later programs start from a copy of those files, with their own settings. Unlike a cluster that
keeps running, a copy has no roles, settings or faults from another program. Tests may damage it.

Invariants:
1. A saved cluster never changes, and is used only with the installation that has formed it.
2. The members' addresses are part of the saved state, so only one program uses it at a time, and
   cluster.free_ports() gives its ports to nobody else.
3. A program sees the same cluster whether it has formed it or not: it has been restarted once,
   and node 1 leads all groups, which automatic balancing does not change.
"""
import concurrent.futures
import fcntl
import glob
import hashlib
import itertools
import os
import re
import shutil
import socket
from typing import Callable, Optional, TextIO

import cluster
import untidy

# These settings affect how a cluster forms, or how soon it has leaders after a restart.
_FORMING = re.compile(r"shared_preload_libraries|archive_|nodedb\.(directory|zone|segment_size"
                      r"|max_groups|listen|advertise|transport|tls_|election_timeout|leader_)")
_OWN_SETTINGS = "# The settings of the test program follow.\n"


def is_possible(c: cluster.Cluster) -> bool:
    return bool(c.count > 1 and c.initialize and c.scope == "server" and not c.network
                and not c.port and c.programs == cluster.BIN and not c.version
                and "replication_factor" not in c.init_options
                and not any(_FORMING.search(line) for line in c.conf))


def _each(c: cluster.Cluster, action: Callable[[cluster.Server], None]) -> None:
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(action, c.servers.values()))


def _copy(source: str, target: str) -> None:
    cluster.run("cp", "-a", "--sparse=always", source + "/.", target)
    # A node recognizes a copy of itself by this file's inode. It never changes the file in place.
    for path in glob.glob("node*/data/nodedb/identity", root_dir=source):
        os.unlink(os.path.join(target, path))
        os.link(os.path.join(source, path), os.path.join(target, path))


def _ports_are_free(folder: str) -> bool:
    try:
        for port in cluster.saved_ports(folder):
            socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        return False
    return True


def _reserve(c: cluster.Cluster) -> tuple[Optional[str], Optional[TextIO]]:
    """Return the folder for this shape, which may not exist yet, and the file that locks it."""
    pool = os.environ.get("NODEDB_INITDB")
    if not pool or os.stat(pool).st_dev != os.stat(c.dir).st_dev:
        return None, None
    libraries = sorted(glob.glob(os.path.join(c.programs, "..", "lib", "nodedb*.so")))
    shape = (c.count, c.init_options, c.database, c.untidy, c.programs,
             [os.stat(path).st_mtime_ns for path in libraries])
    for number in itertools.count():
        folder = "%s/cluster-%s-%d" % (pool, hashlib.md5(repr(shape).encode()).hexdigest(), number)
        lock = open(folder + ".lock", "w")
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if _ports_are_free(folder):
                return folder, lock
        except BlockingIOError:
            pass
        lock.close()
    raise AssertionError("not reached")


def _form(c: cluster.Cluster, common_conf: list[str]) -> None:
    """Form the cluster without the program's settings, and leave it stopped."""
    own = c.conf, c.factor
    c.conf, c.factor = [_OWN_SETTINGS] + common_conf, None
    try:
        cluster.Cluster.up(c)
    finally:
        c.conf, c.factor = own
    _each(c, cluster.Server.stop)
    if c.untidy:
        # A node that has joined by a copy has the OID counter of its source.
        for server in c.servers.values():
            cluster.run(os.path.join(c.programs, "pg_resetwal"), "-D", server.data, "--next-oid",
                        str(untidy.first_oid(server.number) + 50_000), cwd="/",
                        **cluster.as_postgres())
    with open(c.dir + "/formed_in", "w") as out:
        out.write(c.dir)


def _move_in(server: cluster.Server, old: str, new: str, conf: list[str]) -> None:
    for link in glob.glob(server.data + "/pg_tblspc/*"):
        target = os.readlink(link).replace(old, new)
        os.unlink(link)
        os.symlink(target, link)
    with open(server.data + "/postgresql.conf", "r+") as file:
        text = file.read().split(_OWN_SETTINGS)[0].replace(old, new)
        file.seek(0)
        file.truncate()
        file.write(text)
    server.configure("\n".join(conf))


def start(c: cluster.Cluster, common_conf: list[str]) -> Optional[TextIO]:
    """Start c from saved files, forming it first if there are none. Close the result, if any, when
    the servers have ended. common_conf are the settings with which every cluster may form."""
    folder, lock = _reserve(c)
    if folder and os.path.exists(folder):
        _copy(folder, c.dir)
        loaded = cluster.Cluster.load(c.dir)
        c.servers, c.token = loaded.servers, loaded.token
    else:
        _form(c, common_conf)
        if folder:
            shutil.rmtree(folder + ".new", ignore_errors=True)
            _copy(c.dir, folder + ".new")
            os.rename(folder + ".new", folder)
    c._save()
    with open(c.dir + "/formed_in") as file:
        old = file.read()
    for server in c.servers.values():
        _move_in(server, old, c.dir, c.conf)
    _each(c, cluster.Server.start)
    c.wait_ready()
    for group, in c.execute(1, "SELECT group_id FROM nodedb.groups"):
        c.lead(int(group), 1)
    return lock
