#!/usr/bin/env python3
"""A foreign key's query does not trust a replica that the parent's deletion has left.

Node 6 queues the deletion for node 1, but a failover makes it on another. That node lacks the
children, so they are read on node 1, which has not applied the newest one.
"""
from harness import equal, fails, long_test, main, poll, setup, skip
import replicas
from scenario import Session, local, make, release, stop_applier, stopped

setup(nodes=6, factor=3, init_options="data_groups => 3")
BRANCH = "FROM pg_stat_activity WHERE application_name LIKE 'node %, pid ' || $1"


def has_branch(c, node, session):
    return local(c, node, "SELECT count(*) " + BRANCH, session.pid) != "0"


def delete_during_failover(c):
    c.execute(2, "INSERT INTO parent VALUES (1)")
    c.wait_caught_up()
    with Session(c, 6) as session, Session(c, 3) as other:
        other.execute("SET nodedb.debug_skip_locks = 100")
        session.execute("SET nodedb.read_consistency = local; SET nodedb.commit_timeout = 2000")
        session.execute("BEGIN; DELETE FROM parent WHERE id = 1")
        other.execute("BEGIN; INSERT INTO child VALUES (1)")
        equal(has_branch(c, 1, session), True)
        local(c, 1, "SELECT pg_terminate_backend(pid) " + BRANCH, session.pid)
        poll("the branch to end", lambda: not has_branch(c, 1, session))
        stop_applier(c, 1, "apply-commit")
        try:
            other.execute("COMMIT")
            stopped(c, 1, "apply-commit")
            fails(("23503", "57P03"), session.execute, "COMMIT")
        finally:
            stop_applier(c, 1, "")
            release(c, 1, "apply-commit")


@long_test
def a_lagging_replica_cannot_hide_a_child(c):
    if c.value(1, "SHOW nodedb.planted_bugs") != "on":
        skip("this build has no planted bugs")
    for group, nodes in (2, [1, 2, 3]), (3, [1, 4, 5]):
        replicas.place(c, group, nodes)
        c.lead(group, 1)
    make(c, "CREATE TABLE parent (id int PRIMARY KEY); SELECT nodedb.place_table('parent', 2)",
         "CREATE TABLE child (id int); SELECT nodedb.place_table('child', 3)",
         "ALTER TABLE child ADD FOREIGN KEY (id) REFERENCES parent INITIALLY DEFERRED")
    delete_during_failover(c)


main()
