#!/usr/bin/env python3
"""An error of COPY FROM names the line that one server names, so that a loader rejects that row.

Node 1 stores all shards, and node 3 none.
"""
import os
import re

from harness import Error, equal, main, setup, test
from scenario import make
import replicas

setup(nodes=3, factor=1, init_options="data_groups => 2")

COLUMNS = "(tenant int, id int, divisor int, note text)"
INDEXES = ("UNIQUE INDEX ON {} (id)", "UNIQUE INDEX ON {} (tenant, (id::numeric / divisor))",
           "INDEX ON {} ((1 / (divisor - 2)))", "INDEX ON {} (note)")
TOO_LONG = "".join("%x" % (n * 2654435761 % 2 ** 32) for n in range(900))
# Each replaces line 50. The table has tenant 5 with id 5, and line 10 has tenant 10 with id 110.
BAD_LINES = ("5,5,1,a", "6,5,1,a", "10,110,1,a", "11,110,1,a", "1,1,0,a", "1,1,2,a",
             "1,1,1," + TOO_LONG)


def failure(session, table, path):
    try:
        session.execute(f"COPY {table} FROM '{path}' CSV")
    except Error as error:
        return error.sqlstate, re.findall(rf"COPY {table}, line (\d+)", str(error))
    raise AssertionError("COPY has succeeded")


def create(table):
    return ";".join([f"CREATE TABLE {table} {COLUMNS}",
                     *("CREATE " + index.format(table) for index in INDEXES),
                     f"INSERT INTO {table} VALUES (5, 5, 1)"])


@test
def errors_name_their_line(c):
    replicas.place(c, 2, (1,))
    make(c, create("whole"), create("sharded"),
         "SELECT nodedb.create_distributed_table('sharded', 'tenant', 4)")
    path = os.path.join(c.dir, "rows.csv")
    for node in 1, 3:
        with c.connect(node) as session:
            session.execute(create("pg_temp.plain"))
            for bad in BAD_LINES:
                with open(path, "w") as file:
                    file.writelines((bad if n == 50 else f"{n % 20},{100 + n},1,a") + "\n"
                                    for n in range(1, 300))
                expected = failure(session, "plain", path)
                equal(expected[1], ["50"])
                for table in "whole", "sharded":
                    equal(failure(session, table, path), expected, f"{node}, {table}, {bad[:12]}")


main()
