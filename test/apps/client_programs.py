"""pg_dump, pg_restore, vacuumdb and reindexdb, run by the owner of the database.

Only `pg_dump -j` uses the port with affinity. Without it, it must work or say what it needs.
"""
import os

import cluster
import deployment
import pq

TABLES = ["t%d" % number for number in range(4)]
ROWS = 2000
TABLE = """
CREATE TABLE {0} (id serial PRIMARY KEY, kind int, name text UNIQUE);
INSERT INTO {0} (kind, name) SELECT g % 7, md5(g::text) FROM generate_series(1, {1}) g;
CREATE INDEX ON {0} (lower(name));
ALTER TABLE {0} SET (autovacuum_enabled = off), ADD FOREIGN KEY (id) REFERENCES t0"""
RESTORES = (["-j4"], ["--clean", "--if-exists", "-j4"],
            ["--clean", "--if-exists", "--single-transaction"])
EXPECTED = {"restores that equal the original": len(RESTORES) + 1,
            "dumps without affinity that work or give the hint": 1,
            "servers without statistics": 0}


def install():
    pass


def run_program(site, program, *arguments, port=None, user=deployment.ROLE, check=True):
    site.outcome.operations += 1
    env = {"PGHOST": deployment.HOST, "PGPORT": str(port or site.port), "PGUSER": user,
           "PGPASSWORD": deployment.PASSWORD}
    return site.run(program, [os.path.join(cluster.BIN, program), *arguments], check, env=env)


def dump_as_text(site, database):
    """Return a dump without its lines for psql, which contain a random key."""
    lines = run_program(site, "pg_dump", database).splitlines()
    return sorted(line for line in lines if not line.startswith("\\"))


def dump_and_restore(site):
    original = dump_as_text(site, "shop")
    equal_count = 0
    run_program(site, "pg_dump", "-j4", "-Fd", "-f", "archive", "shop", port=site.affinity_port)
    for options in RESTORES:
        run_program(site, "pg_restore", *options, "-d", "copy", "archive")
        equal_count += dump_as_text(site, "copy") == original
    run_program(site, "pg_dump", "--clean", "--if-exists", "-f", "script", "shop")
    run_program(site, "psql", "-X", "-v", "ON_ERROR_STOP=1", "-f", "script", "copy")
    equal_count += dump_as_text(site, "copy") == original
    site.outcome.invariants["restores that equal the original"] = equal_count
    # A superuser's errors do not count as the application's.
    output = run_program(site, "pg_dump", "-j4", "-Fd", "-f", "spread", "shop", user="postgres",
                         check=False)
    site.outcome.invariants["dumps without affinity that work or give the hint"] = int(
        output == "" or "affinity by client address" in output)


def has_statistics(server):
    sql = "SELECT count(*) FROM pg_stats WHERE attname = 'kind' AND n_distinct = 7"
    with pq.Connection(server.dsn("shop")) as connection:
        try:
            cluster.poll("statistics", lambda: int(connection.value(sql)) == len(TABLES))
        except TimeoutError:
            return False
    return True


def maintain(site):
    run_program(site, "vacuumdb", "--analyze", "-j2", "shop")
    site.outcome.invariants["servers without statistics"] = sum(
        not has_statistics(server) for server in site.servers)
    run_program(site, "vacuumdb", "--analyze-in-stages", "shop")
    run_program(site, "vacuumdb", "--full", "-t", "t1", "shop")
    run_program(site, "reindexdb", "shop")
    run_program(site, "reindexdb", "--concurrently", "-j2", "-S", "public", "shop")


def run(site, _):
    for database in "shop", "copy":
        site.query("CREATE DATABASE %s OWNER %s" % (database, deployment.ROLE))
    for table in TABLES:
        run_program(site, "psql", "-X", "-c", TABLE.format(table, ROWS), "shop")
    dump_and_restore(site)
    maintain(site)
