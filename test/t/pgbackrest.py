"""Skips a program on a machine without a suitable pgBackRest."""
import shutil

from harness import skip
from cluster import BIN, as_postgres, run
import initdb


def knows_this_version():
    """Debian 12's pgBackRest refuses the data directories of PostgreSQL 16 and later."""
    folder = run("mktemp", "-d", **as_postgres()).strip()
    try:
        initdb.make(BIN, "postgres", folder + "/data", **as_postgres())
        run("pgbackrest", "--no-online", "--stanza=probe", "--log-level-file=off",
            "--repo1-path=" + folder, "--lock-path=" + folder, "--pg1-path=%s/data" % folder,
            "stanza-create", cwd="/", **as_postgres())
    except RuntimeError as error:
        if "unexpected control version" not in str(error):
            raise
        return False
    finally:
        shutil.rmtree(folder)
    return True


def require():
    if not shutil.which("pgbackrest"):
        skip("pgbackrest is not installed")
    if not knows_this_version():
        skip("the installed pgbackrest does not support this PostgreSQL version")
