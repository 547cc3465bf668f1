#!/usr/bin/env python3
"""With scope "database", objects that are older than the cluster never stop a node. A replicated
command may use them only if every node has them."""
import harness
from harness import Cluster, equal, fails, long_test, main, poll, same_everywhere, setup, test

ON_ALL = "CREATE EXTENSION citext; CREATE TYPE size AS ENUM ('s', 'm')"
ON_FIRST = """
CREATE TYPE state AS ENUM ('open', 'paid'); CREATE TYPE pair AS (a int); CREATE SCHEMA old;
CREATE EXTENSION hstore; CREATE SEQUENCE numbers; CREATE COLLATION plain FROM "C";
CREATE TABLE invoice (id serial PRIMARY KEY, s state); INSERT INTO invoice (s) VALUES ('open');
CREATE TABLE bill (s state);
CREATE VIEW unpaid AS TABLE invoice; CREATE VIEW answer AS SELECT 42 AS n;
CREATE TABLE split (id int) PARTITION BY LIST (id); CREATE DOMAIN doomed AS int;
CREATE FUNCTION twice(int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT 2 * $1';
SELECT lo_create(77)
"""


class UsedServers(harness.Cluster):
    def init_cluster(self):
        for i in self:
            self.execute(i, ON_ALL)
        self.execute(1, ON_FIRST)
        self.expect_difference(r"\b(state|pair|numbers|invoice\w*|bill|unpaid|split)\b")
        with self.connect(1) as session:
            self.token = session.value("SELECT nodedb.init_cluster(name => 'node1')")
            self.said = "".join(session.notices)


harness.Cluster = UsedServers
setup(nodes=3, scope="database")  # scope "server" would adopt the objects


def init_cluster_says_what_stays_local(c):
    equal("WARNING:  the existing objects of this database are not replicated" in c.said, True)
    equal("table public.invoice" in c.said and "scope => 'server'" in c.said, True, c.said)
    equal("large object 77" in c.said, True, c.said)


def objects_of_all_nodes_can_be_used(c):
    c.execute(2, "CREATE TABLE shirt (name citext PRIMARY KEY, s size)")
    c.execute(3, "ALTER TYPE size ADD VALUE 'l'; ALTER TYPE size RENAME TO fit")
    c.execute(1, "ALTER TABLE shirt ADD other fit; INSERT INTO shirt VALUES ('a', 'l')")
    same_everywhere(c, "shirt")


def objects_of_one_node_are_refused(c):
    c.execute(1, "CREATE TABLE new (id int); INSERT INTO new VALUES (1)")
    for command in ("CREATE TABLE bad AS TABLE invoice", "CREATE TABLE bad (s state[])",
                    "CREATE TABLE bad (h hstore)", "CREATE TABLE old.bad ()",
                    "CREATE TABLE bad (LIKE pair)", "CREATE TABLE bad (t text COLLATE plain)",
                    "CREATE TABLE bad PARTITION OF split DEFAULT", "TRUNCATE split",
                    "CREATE VIEW bad AS TABLE unpaid", "CREATE INDEX ON new (twice(id))",
                    "CREATE FUNCTION bad(state) RETURNS int LANGUAGE sql AS 'SELECT 1'",
                    "ALTER TABLE new ALTER id SET DEFAULT nextval('numbers')",
                    "ALTER TABLE new SET SCHEMA old", "ALTER TABLE bill SET ACCESS METHOD nodedb",
                    "ALTER TYPE state ADD VALUE 'late'", "ALTER TYPE state RENAME TO other",
                    "ALTER SEQUENCE numbers RESTART", "ALTER SCHEMA old RENAME TO other",
                    "COMMENT ON FUNCTION twice IS 'x'", "GRANT SELECT ON unpaid TO PUBLIC",
                    "GRANT SELECT ON ALL TABLES IN SCHEMA old TO PUBLIC",
                    "ALTER DEFAULT PRIVILEGES IN SCHEMA old GRANT SELECT ON TABLES TO PUBLIC",
                    "ALTER EXTENSION hstore ADD TABLE new", "CREATE EXTENSION ltree SCHEMA old"):
        try:
            error = fails("0A000", c.execute, 1, command)
            equal("scope => 'server'" in error.detail, True, str(error))
        except AssertionError as error:
            raise AssertionError("%s: %s" % (command, error)) from error
    for command in ("CREATE TYPE state AS ENUM ()", "CREATE TABLE state ()", "CREATE SCHEMA old",
                    "ALTER TYPE fit RENAME TO state"):
        equal('on node "node1"' in str(fails("42710", c.execute, 2, command)), True)
    # The other nodes receive the rewritten rows, so they do not need the function.
    c.execute(1, "ALTER TABLE new ALTER id TYPE bigint USING twice(id)")
    equal([c.value(i, "SELECT id FROM new") for i in c], ["2"] * 3)
    same_everywhere(c, "new")
    equal(c.value(1, "SELECT count(*) FROM unpaid"), "1")


def the_remedies_work(c):
    c.execute(1, "CREATE EXTENSION IF NOT EXISTS hstore; CREATE SCHEMA IF NOT EXISTS old;"
                 " CREATE OR REPLACE VIEW answer AS SELECT 42 AS n;"
                 " CREATE OR REPLACE FUNCTION twice(int) RETURNS int LANGUAGE sql IMMUTABLE"
                 " AS 'SELECT 2 * $1'; DROP DOMAIN doomed")
    c.execute(2, "CREATE DOMAIN doomed AS text")
    with c.connect(1) as session:
        session.execute("SET default_transaction_isolation = serializable")
        session.execute("DROP COLLATION plain")
    c.execute(1, "CREATE TABLE old.fine AS"
                 " SELECT 'a=>b'::hstore, 'x'::doomed, n FROM answer;"
                 " CREATE INDEX ON old.fine (twice(n)); COMMENT ON VIEW answer IS 'x'")
    c.execute(1, "SECURITY LABEL FOR nodedb ON TYPE state IS 'local';"
                 " ALTER TYPE state ADD VALUE 'late'")
    same_everywhere(c, "old.fine")


@test
def older_objects_are_reported_refused_and_repaired(c):
    """These are steps of one test, because the nodes' catalogs agree only after the last."""
    for step in (init_cluster_says_what_stays_local, objects_of_all_nodes_can_be_used,
                 objects_of_one_node_are_refused):
        step(c)
        c.check_nodes(complete=False)
    the_remedies_work(c)


@long_test
def the_hint_of_init_cluster_works(_):
    with UsedServers(nodes=1, scope="database") as c:
        c.execute(1, "SELECT nodedb.leave_cluster()")
        c.restart(1)
        with c.connect(1, timeout=120) as session:
            session.execute("SELECT nodedb.init_cluster(scope => 'server')")
        equal(c.value(1, "SELECT nodedb.table_group('invoice')"), "1")
        equal(c.value(1, "SELECT count(*) FROM nodedb.preexisting_objects"), "0")


@long_test
def new_nodes_do_not_void_what_the_first_node_committed_alone(_):
    """Both new nodes lack a type that the log needs. They wait for it, although they are a
    majority."""
    with Cluster(nodes=1, scope="database") as c:
        c.execute(1, "SET nodedb.replicate_ddl = off; CREATE EXTENSION hstore")
        c.execute(1, "CREATE TABLE payment (h hstore); INSERT INTO payment VALUES ('a=>b')")
        for _ in range(2):
            c.join(c.new_server())
        for i in (2, 3):
            poll("node %d waits" % i, lambda i=i: "APPLIES NOTHING" in
                 c.value(i, "SELECT nodedb.status()", consistency="local"))
            # A node stays ready for the first seconds, so the last poll could end too early.
            poll("node %d not to be ready" % i, lambda i=i:
                 c.value(i, "SELECT ready FROM nodedb.ready()", consistency="local") == "f")
        for i in (2, 3):
            c.execute(i, "SET nodedb.replicate_ddl = off; CREATE EXTENSION hstore",
                      consistency="local")
        for i in (2, 3):  # wait_ready() is not enough, because a stuck node admits a superuser
            poll("node %d to be ready" % i, lambda i=i:
                 c.value(i, "SELECT ready FROM nodedb.ready()", consistency="local") == "t")
        equal([c.value(i, "SELECT count(*) FROM payment") for i in c], ["1"] * 3)


main()
