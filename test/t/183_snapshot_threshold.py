#!/usr/bin/env python3
"""With old_snapshot_threshold, a replica that is asked late refuses a snapshot whose rows are gone.

PostgreSQL 17 has removed the setting.
"""
from harness import Error, equal, fails, main, poll, setup, skip, test
import replicas
from scenario import make

setup(nodes=2, factor=1, init_options="data_groups => 2")

BEGIN = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM unrelated"
READ = "SELECT count(*), sum(v) FROM t"


@test
def an_old_snapshot_fails_instead_of_missing_rows(c):
    if not c.execute(1, "SELECT FROM pg_settings WHERE name = 'old_snapshot_threshold'"):
        skip("needs PostgreSQL 15 or 16")
    c.servers[2].configure("old_snapshot_threshold = 0")  # five seconds
    c.restart(2)
    c.wait_ready()
    replicas.place(c, 2, [2])
    make(c, "CREATE TABLE unrelated (a int)", "CREATE TABLE t (id int PRIMARY KEY, v int)",
         "INSERT INTO t SELECT generate_series(1, 100), 1", "SELECT nodedb.place_table('t', 2)")

    def is_too_old(session):
        c.execute(2, "UPDATE t SET v = v + 1")
        c.execute(2, "VACUUM t")
        try:
            session.execute(READ)
        except Error as error:
            equal(error.sqlstate, "72000")
            return True
        return False

    with c.connect(1) as remote, c.connect(2) as later:
        remote.execute(BEGIN)
        c.execute(2, "UPDATE t SET v = v + 1")
        later.execute(BEGIN + "; " + READ)
        poll("a later snapshot to expire", lambda: is_too_old(later))
        fails("72000", remote.execute, READ)
        remote.execute("ROLLBACK; " + BEGIN)
        expected = c.execute(2, READ)
        c.execute(2, "UPDATE t SET v = v + 1")
        equal(remote.execute(READ), expected, "a young snapshot")


main()
