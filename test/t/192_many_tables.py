#!/usr/bin/env python3
"""Background work does not keep filling the lock table when a group has more tables than fit."""
from harness import equal, fixture, long_program, main, poll, setup, test
import replicas
from scenario import Session

long_program()
setup(nodes=4, init_options="data_groups => 2, replication_factor => 3",
      conf=["max_locks_per_transaction = 10", "max_connections = 30", "autovacuum = off",
            "nodedb.compare_rate = 1GB"])

TABLES = 4000
BATCH = 50


def for_all_tables(c, command):
    with c.connect(2) as s:
        s.execute("SET nodedb.default_data_group = 2")
        for first in range(0, TABLES, BATCH):
            s.execute(";".join(command % f"t{first + n}" for n in range(BATCH)))


def count_overflows(c):
    return sum(c.log(node).count("out of shared memory") for node in c)


@fixture
def tables(c):
    replicas.place(c, 2, (2, 3, 4))
    for_all_tables(c, "CREATE TABLE %s (n int)")


@test
def a_comparison_does_not_lock_the_tables_of_other_passes(c):
    c.execute(1, "SELECT nodedb.compare_tables()")
    poll("the first pass to end", lambda: count_overflows(c) > 0 or c.value(
        1, "SELECT 1 FROM nodedb.comparison WHERE asked_by = 2 AND table_name LIKE 't%'"), 300)
    equal(count_overflows(c), 0)


@test
def a_move_names_the_setting_and_stops_filling_the_table(c):
    def refusals():
        return sum(c.log(node).count("raise max_locks_per_transaction") for node in c)

    earlier = count_overflows(c)
    with Session(c, 1) as session:
        session.start("SELECT nodedb.set_replication_factor(2)")
        poll("repeated attempts", lambda: refusals() >= 3 or count_overflows(c) > earlier + 1, 300)
        equal(count_overflows(c), earlier + 1)
        equal(c.value(1, "SELECT count(*) FROM nodedb.replicas"
                      " WHERE progress LIKE '%max_locks_per_transaction%'"), "1")
        for_all_tables(c, "DROP TABLE %s")
        equal(session.end(), "ok")


main()
