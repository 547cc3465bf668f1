#!/usr/bin/env python3
"""A role that is older than the cluster, and on one node only, cannot own a replicated object."""
import harness
from harness import equal, fails, main, poll, setup, test


class ServerWithRole(harness.Cluster):
    def init_cluster(self):
        self.execute(1, "CREATE ROLE older")
        self.expect_difference("'role', 'older'")
        super().init_cluster()


harness.Cluster = ServerWithRole
# With scope "server", the joining node would receive the role with its copy.
setup(nodes=2, scope="database")


def create_database(c, options):
    with c.connect(1) as session:
        session.execute("SET nodedb.scope = server")
        session.execute("CREATE DATABASE " + options)


@test
def the_role_is_refused_before_and_after_the_second_database(c):
    def all_have_published():
        if c.value(1, "SELECT count(DISTINCT node_id) FROM nodedb.node_roles") == "2":
            return True
        for i in c:     # the worker publishes the roles when it starts
            c.execute(i, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity"
                         " WHERE backend_type = 'nodedb leases'")
        return False

    poll("the roles of both nodes", all_have_published, interval=2)
    fails("42704", create_database, c, "first OWNER older")
    create_database(c, "first")
    fails("42704", create_database, c, "second OWNER older")
    fails("42704", c.execute, 1, "CREATE SCHEMA s AUTHORIZATION older")
    equal(c.value(2, "SELECT array_agg(name) FROM nodedb.databases"
                     " WHERE replicated AND name <> 'nodedb'"), "{first}")


main()
