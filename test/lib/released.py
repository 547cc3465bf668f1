"""released: build an earlier release from the git history, for the upgrade tests.

The release gets its own PostgreSQL installation. PostgreSQL finds its libraries and extension files
relative to its executable. The installation is therefore a copy of the executable in another
directory, with links to everything except nodedb's files.
"""
import atexit
import fcntl
import glob
import os
import shutil
import subprocess
import tempfile

from cluster import BIN, run
from postgres import DEFAULT, MAJOR, has_assertions
from skips import skip_program

COMMITS = {"0.1": "e3d79c4", "0.3": "761b338", "0.5": "b54cad2", "0.6": "d54317d8"}
VERSION = os.environ.get("NODEDB_RELEASED", "0.1")
COMMIT = COMMITS[VERSION]
# The released versions crash with pgaudit, so their clusters do not load it.
PRELOAD = "shared_preload_libraries = 'nodedb,pg_stat_statements'"
ROOT = os.path.normpath(os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", ".."))
BUILT = os.path.join(ROOT, "build", "released-" + VERSION)


def in_history():
    """Does this clone know the released commit? A tarball or a shallow clone does not."""
    return subprocess.run(["git", "-C", ROOT, "cat-file", "-e", COMMIT + "^{commit}"],
                          stderr=subprocess.DEVNULL).returncode == 0


def build():
    """Once: the folder stays until `make clean`."""
    os.makedirs(os.path.dirname(BUILT), exist_ok=True)
    with open(BUILT + ".lock", "w") as lock:        # two tests may need it at the same time
        fcntl.flock(lock, fcntl.LOCK_EX)
        _build()


def _build():
    if os.path.exists(os.path.join(BUILT, "built")):
        return
    shutil.rmtree(BUILT, ignore_errors=True)
    os.makedirs(BUILT)
    archive = subprocess.run(["git", "-C", ROOT, "archive", COMMIT], stdout=subprocess.PIPE,
                             check=True).stdout
    subprocess.run(["tar", "-x", "-C", BUILT], input=archive, check=True)
    # Without optimization, the extension's files compile several times faster.
    run("make", "-C", BUILT, "-j%d" % (os.cpu_count() or 1), "COPT=-O0 -g0 -U_FORTIFY_SOURCE",
        "all")
    with open(os.path.join(BUILT, "built"), "w") as done:
        done.write(COMMIT)


def installed(folder):
    """Install it below a new folder; returns the folder of its programs."""
    build()
    programs, libraries = (os.path.join(folder, "lib/postgresql/15", name)
                           for name in ("bin", "lib"))
    share = os.path.join(folder, "share/postgresql/15")
    for made in (programs, libraries, os.path.join(share, "extension")):
        os.makedirs(made)
    shutil.copy(os.path.join(BIN, "postgres"), programs)
    shutil.copy(os.path.join(BIN, "pg_resetwal"), programs)     # a node copy runs it
    there = os.path.dirname(BIN)
    _link(os.path.join(there, "lib"), libraries)
    _link(there.replace("/lib/", "/share/"), share)
    _link(there.replace("/lib/", "/share/") + "/extension", os.path.join(share, "extension"))
    for path in glob.glob(BUILT + "/build/nodedb*.so"):
        shutil.copy(path, libraries)
    for path in [BUILT + "/nodedb.control"] + glob.glob(BUILT + "/sql/nodedb--*.sql"):
        shutil.copy(path, os.path.join(share, "extension"))
    return programs


def _link(source, target):
    for name in os.listdir(source):
        if not name.startswith("nodedb") and not os.path.exists(os.path.join(target, name)):
            os.symlink(os.path.join(source, name), os.path.join(target, name))


def for_this_test():
    """Its programs, until the test is over. Where it cannot be had, the test is over at once."""
    if MAJOR != DEFAULT:
        skip_program("released versions are built for PostgreSQL %d alone" % DEFAULT)
    if has_assertions():
        skip_program("the released versions were never run with assertions and cannot be fixed")
    if not in_history():
        skip_program("version %s is not in the history of this clone" % VERSION)
    folder = tempfile.mkdtemp(prefix="nodedb-released-")
    os.chmod(folder, 0o755)
    atexit.register(shutil.rmtree, folder, True)
    return installed(folder)
