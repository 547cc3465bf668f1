"""untidy: what real servers have and a freshly initialized one lacks.

Each node gets a second database with data, a tablespace, an archive command, other preloaded
libraries, and a time zone and an OID counter that differ from those of the other nodes.
"""
import glob
import os
import shutil

import pq

DATABASE = "unrelated"
TABLESPACE = "spare"
# Two of these have offsets that are not whole hours, and the dates differ for most of the day.
TIME_ZONES = ("America/St_Johns", "Asia/Kathmandu", "Pacific/Auckland", "Europe/Lisbon", "UTC")


def has_pgaudit(programs):
    """Return whether the server in this directory has pgaudit. Debian's builds have a package."""
    return bool(glob.glob(os.path.join(programs, "..", "lib", "pgaudit.so")))


def first_oid(node):
    """Even nodes count above 2^31, where an OID that is treated as signed turns negative."""
    return (3_000_000_000 if node % 2 == 0 else 0) + node * 100_000


def settings(node, programs):
    """Return lines for postgresql.conf. Odd and even nodes load the libraries in opposite order."""
    libraries = ["pgaudit"] * has_pgaudit(programs) + ["nodedb", "pg_stat_statements"]
    return ["shared_preload_libraries = '%s'" % ",".join(libraries[::1 if node % 2 else -1]),
            "pgaudit.log = 'ddl, role'",
            "timezone = '%s'" % TIME_ZONES[(node - 1) % len(TIME_ZONES)],
            "archive_mode = on",
            # Only the names are kept, so that the archive cannot fill the disk.
            "archive_command = 'echo %f >>{dir}/archived'"]


def add_tablespace(server):
    location = os.path.join(server.dir, TABLESPACE)
    os.mkdir(location, 0o700)
    owner = os.stat(server.data)
    shutil.chown(location, owner.st_uid, owner.st_gid)
    with pq.Connection(server.dsn("postgres")) as connection:
        connection.execute("CREATE TABLESPACE %s LOCATION '%s'" % (TABLESPACE, location))


def add_database(server):
    """The database is node-local, whatever the scope of the cluster is."""
    with pq.Connection(server.dsn("postgres")) as connection:
        connection.execute("SELECT set_config(name, 'database', false) FROM pg_settings "
                           "WHERE name = 'nodedb.scope'")
        connection.execute("CREATE DATABASE " + DATABASE)
    with pq.Connection(server.dsn(DATABASE)) as connection:
        connection.execute("SET search_path = public;"
                           "CREATE TABLE note (id serial PRIMARY KEY, body text) TABLESPACE %s;"
                           "INSERT INTO note (body) SELECT 'note ' || g || ' of node %d' "
                           "FROM generate_series(1, 100) g" % (TABLESPACE, server.number))


def skip_oids(server):
    """A node that has joined by a copy starts with the OID counter of its source."""
    with pq.Connection(server.dsn(DATABASE)) as connection:
        connection.execute("SELECT count(pg_nextoid('pg_class', 'oid', 'pg_class_oid_index'))"
                           " FROM generate_series(1, %d)" % (server.number * 333))


def drop_database(server):
    with pq.Connection(server.dsn("postgres")) as connection:
        connection.execute("DROP DATABASE IF EXISTS %s (FORCE)" % DATABASE)
