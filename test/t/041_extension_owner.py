#!/usr/bin/env python3
"""The superuser who has installed or updated nodedb can be retired like any other role."""
from harness import equal, fails, fixture, main, setup, test
from cluster import BIN, run
import pq

setup(nodes=2, initialize=False, tidy="the test installs the extension itself")

OWNED = "SELECT count(*) FROM pg_shdepend WHERE refobjid = $1::regrole AND deptype = 'o'"


def log_in(c, node, role):
    return pq.Connection(c.dsn(node) + " user=" + role, 60)


@fixture
def a_cluster_that_alice_has_installed_and_updated(c):
    for node in c:
        c.execute(node, "DROP EXTENSION nodedb; DROP SCHEMA nodedb")
        c.execute(node, "CREATE ROLE alice SUPERUSER LOGIN")
        with log_in(c, node, "alice") as alice:
            alice.execute("CREATE EXTENSION nodedb VERSION '0.6'")
    c.token = c.value(1, "SELECT nodedb.init_cluster(name => 'node1')")  # scope server needs 0.7
    c.join(2)
    c.wait_ready()
    with log_in(c, 2, "alice") as alice:
        alice.execute("ALTER EXTENSION nodedb UPDATE")
        equal(alice.value("SELECT current_user"), "alice")


@test
def the_installing_role_owns_nothing_and_can_be_dropped(c):
    c.wait_caught_up()
    equal([c.value(node, OWNED, "alice") for node in c], ["0", "0"])
    with log_in(c, 1, "alice") as alice:
        alice.execute("CREATE TABLE t (id int PRIMARY KEY)")
        alice.execute("SELECT nodedb.create_distributed_table('t', 'id', 2)")
    for sql in ("ALTER ROLE alice NOSUPERUSER", "CREATE ROLE bob", "REASSIGN OWNED BY alice TO bob",
                "DROP OWNED BY alice", "DROP ROLE alice"):
        c.execute(1, sql)
    for node in c:
        assert "ALTER TABLE public.t OWNER TO bob" in run(BIN + "/pg_dump", c.dsn(node))


@test
def the_bootstrap_superuser_keeps_its_attribute(c):
    fails(("0A000", "42501"), c.execute, 1, "ALTER ROLE postgres NOSUPERUSER")


@test
def an_owner_from_an_earlier_release_stays_a_superuser(c):
    c.execute(1, "CREATE ROLE carol SUPERUSER; CREATE ROLE dave; CREATE ROLE erin SUPERUSER")
    c.wait_caught_up()
    for node in c:  # REASSIGN OWNED finds objects through pg_shdepend
        c.execute(node, """SET nodedb.replicate_ddl = off;
            UPDATE pg_extension SET extowner = 'carol'::regrole WHERE extname = 'nodedb';
            INSERT INTO pg_shdepend
            SELECT d.oid, e.tableoid, e.oid, 0, 'pg_authid'::regclass, e.extowner, 'o'
            FROM pg_database d, pg_extension e
            WHERE datname = current_database() AND extname = 'nodedb'""")
    for sql in "ALTER ROLE carol NOSUPERUSER", "REASSIGN OWNED BY carol TO dave":
        fails("55006", c.execute, 1, sql)
    c.execute(1, "REASSIGN OWNED BY carol TO erin")
    c.execute(1, "DROP ROLE carol")


main()
