#!/usr/bin/env python3
"""A server keeps the libraries with which it started, even if it recovers from a crash after a
package has replaced or removed their files."""
import glob
import os
import shutil
import signal

from harness import Cluster, equal, main, poll, setup, skip, test
from cluster import BIN, run
import endpoints

setup(nodes=1, conf=["nodedb.transport = grpc"])


def copy_installation(c: Cluster) -> tuple[str, str]:
    """Return the directories of the programs and of the libraries, whose files may be replaced."""
    libraries, share = run(BIN + "/pg_config", "--pkglibdir", "--sharedir").split()
    root = os.path.join(c.dir, "installation")
    os.makedirs(root + BIN)
    shutil.copy(BIN + "/postgres", root + BIN)
    if not run(shutil.copy(BIN + "/pg_config", root + BIN), "--pkglibdir").startswith(root):
        skip("this installation of PostgreSQL cannot be moved")
    for directory in (libraries, share):
        os.makedirs(root + directory, exist_ok=True)
        for name in os.listdir(directory):
            source, target = os.path.join(directory, name), os.path.join(root + directory, name)
            if not os.path.exists(target):
                (shutil.copy if name.startswith("nodedb") else os.symlink)(source, target)
    return root + BIN, root + libraries


def crash_and_recover(c: Cluster) -> None:
    restarts = c.log(1).count("reinitializing")
    with c.connect(1) as session:
        os.kill(session.pid, signal.SIGKILL)
        poll("the restart", lambda: c.log(1).count("reinitializing") > restarts)
    endpoints.await_code(c, 1, "ready")
    c.execute(1, "INSERT INTO t DEFAULT VALUES")


@test
def a_crash_after_an_upgrade_of_the_package_is_harmless(c: Cluster) -> None:
    c.servers[1].programs, libraries = copy_installation(c)
    endpoints.enable(c)
    c.execute(1, "CREATE TABLE t (id int)")
    for path in glob.glob(libraries + "/nodedb*.so"):
        with open(path + ".new", "w", encoding="ascii") as file:
            file.write("a library that does not fit the running server")
        os.replace(path + ".new", path)
    crash_and_recover(c)
    assert "Restart the server to use the installed version" in c.log(1)
    for path in glob.glob(libraries + "/nodedb_*.so"):
        os.unlink(path)
    crash_and_recover(c)
    equal(c.value(1, "SELECT count(*) FROM t"), "2")
    c.servers[1].programs = BIN


main()
