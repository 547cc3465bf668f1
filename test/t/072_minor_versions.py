#!/usr/bin/env python3
"""A schema change that a newer minor version of PostgreSQL refuses, and that was committed without
the newer nodes, stops them until they are repaired or it is discarded (docs/upgrading.md).

Only one minor version is installed. On the "newer" nodes, the function of a new index is volatile
instead, so the applier sees the same thing: PostgreSQL refuses a replayed command. A function that
raises an error would not do, because the node would only set the index aside.
"""
from harness import Cluster, equal, fails, long_program, main, poll, same_everywhere, setup, test
from scenario import local
from stuck import discard
from unprepared import unprepared

FUNCTION = ("CREATE OR REPLACE FUNCTION %s(int) RETURNS int %s LANGUAGE plpgsql"
            " AS 'BEGIN RETURN $1; END'")
ACCEPTS = "IMMUTABLE"
REFUSES = "VOLATILE"

long_program()
setup(nodes=3)


def define_locally(c: Cluster, node: int, function: str, volatility: str) -> None:
    with c.connect(node, consistency="local") as session:
        session.execute("SET nodedb.replicate_ddl = off")
        session.execute(FUNCTION % (function, volatility))


def change_schema_on_older_node(c: Cluster, table: str, newer: list[int]) -> None:
    function = table + "_key"
    c.execute(1, FUNCTION % (function, ACCEPTS))
    c.execute(1, "CREATE TABLE %s (id int PRIMARY KEY)" % table)
    c.execute(1, "INSERT INTO %s VALUES (1)" % table)
    c.wait_caught_up()
    for node in newer:
        define_locally(c, node, function, REFUSES)
    with unprepared(c, 1):
        c.execute(1, "CREATE INDEX %s_index ON %s (%s(id))" % (table, table, function))


def expect_stopped(c: Cluster, node: int, table: str, state: str) -> None:
    """The node names the cause and answers no strong read, and the others continue."""
    poll(state, lambda: state in local(c, node, "SELECT nodedb.status()"))
    status = local(c, node, "SELECT nodedb.status()")
    equal("must be marked IMMUTABLE" in status, True, status)
    c.execute(2, "INSERT INTO %s VALUES (2)" % table)
    with c.connect(node) as session:
        session.execute("SET nodedb.commit_timeout = 500")
        fails(("55000", "57P03"), session.execute, "SELECT * FROM " + table)


def rebuild(c: Cluster, node: int, table: str) -> None:
    c.drop_other_database(node)
    local(c, node, "SELECT nodedb.rebuild(discard_own => true)")
    poll("the rebuilt node", lambda: c.value(node, "SELECT count(*) FROM " + table) == "2")
    c.wait_ready()
    same_everywhere(c, table)


def has_index(c: Cluster, table: str) -> list[str]:
    return [c.value(node, "SELECT to_regclass($1) IS NOT NULL", table + "_index") for node in c]


@test
def a_newer_minority_continues_with_the_older_version(c: Cluster) -> None:
    change_schema_on_older_node(c, "undone", newer=[3])
    expect_stopped(c, 3, "undone", "APPLIES NOTHING")
    define_locally(c, 3, "undone_key", ACCEPTS)
    same_everywhere(c, "undone")
    equal(has_index(c, "undone"), ["t", "t", "t"])


@test
def a_newer_minority_can_be_rebuilt(c: Cluster) -> None:
    change_schema_on_older_node(c, "early", newer=[3])
    expect_stopped(c, 3, "early", "APPLIES NOTHING")
    rebuild(c, 3, "early")
    equal(has_index(c, "early"), ["t", "t", "t"])


@test
def a_newer_majority_can_discard_the_change(c: Cluster) -> None:
    change_schema_on_older_node(c, "late", newer=[2, 3])
    discard(c, 2)
    expect_stopped(c, 1, "late", "QUARANTINED")
    rebuild(c, 1, "late")
    equal(has_index(c, "late"), ["f", "f", "f"])


main()
