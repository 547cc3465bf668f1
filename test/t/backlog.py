"""backlog: lets node 3 fall behind node 1 and catch up, for the tests of the parallel appliers.

Every ordinary transaction adds the next number to the table `journal`, so a snapshot is a prefix
of the log exactly if that table has no gap.
"""
import itertools
import random

from harness import equal, poll, same_everywhere
from scenario import SECONDS, at_event, local, make, metric, release, stop_applier, stopped

WORKER = "nodedb parallel applier"
FOLLOWER = 3
TABLES = ("journal", "account", "child", "keyless", "booking", "parted", "coded", "coded_child")
SCHEMA = """
CREATE TABLE tick (n int);
CREATE TABLE journal (id int PRIMARY KEY);
CREATE TABLE account (id int PRIMARY KEY, n bigint, name int UNIQUE);
CREATE TABLE child (id int PRIMARY KEY, account int REFERENCES account ON DELETE CASCADE);
CREATE TABLE keyless (a int, b int);
CREATE TABLE booking (id int PRIMARY KEY, during int4range, EXCLUDE USING gist (during WITH &&));
CREATE TABLE parted (id int, side int, PRIMARY KEY (id, side)) PARTITION BY LIST (side);
CREATE TABLE parted_0 PARTITION OF parted FOR VALUES IN (0);
CREATE TABLE parted_1 PARTITION OF parted FOR VALUES IN (1);
CREATE TABLE coded (code int UNIQUE, n int);
CREATE TABLE coded_child (id int PRIMARY KEY, code int REFERENCES coded (code) ON DELETE CASCADE);
INSERT INTO account SELECT g, 0, g FROM generate_series(1, 40) g;
INSERT INTO account SELECT g, 0, g FROM generate_series(1001, 1010) g;
INSERT INTO booking VALUES (1001, '[1000,1010)')
"""
CHANGES = (
    "UPDATE account SET n = (n * 31 + {id}) % 1000003 WHERE id = {a}",
    "UPDATE account SET name = NULL WHERE name = {a}",
    "UPDATE account SET name = {b} WHERE id = {a} AND NOT EXISTS "
    "(SELECT FROM account WHERE name = {b})",
    "DELETE FROM account WHERE id = {a}",
    "INSERT INTO account VALUES ({a}, {id}) ON CONFLICT DO NOTHING",
    "INSERT INTO child SELECT {id}, id FROM account WHERE id = {a} ON CONFLICT DO NOTHING",
    "SELECT FROM account WHERE id = {a} FOR SHARE",
    "INSERT INTO keyless VALUES ({a}, 0)",
    "UPDATE keyless SET b = (b * 31 + {id}) % 1000003 WHERE a = {a}",
    "DELETE FROM keyless WHERE a = {a}",
    "INSERT INTO booking VALUES ({id}, int4range({a}, {a} + 3)) ON CONFLICT DO NOTHING",
    "DELETE FROM booking WHERE during @> {a}",
    "INSERT INTO parted SELECT {a}, 0 WHERE NOT EXISTS (SELECT FROM parted WHERE id = {a})",
    "UPDATE parted SET side = 1 - side WHERE id = {a}",
    "INSERT INTO coded VALUES ({a}, 0) ON CONFLICT (code) DO UPDATE SET n = coded.n + 1",
    "INSERT INTO coded_child SELECT {id}, code FROM coded WHERE code = {a} ON CONFLICT DO NOTHING",
    "DELETE FROM coded WHERE code = {a}",
)
journal_ids = itertools.count(1)
generator = random.Random(172)


def random_changes(source, number):
    return [change.format(id=number, a=source.randint(1, 40), b=source.randint(1, 40))
            for change in source.choices(CHANGES, k=2)]


def write(c, count, changes=lambda number: random_changes(generator, number)):
    """Commit transactions on node 1, and return their numbers."""
    numbers = list(itertools.islice(journal_ids, count))
    with c.connect(1) as connection:
        for number in numbers:
            connection.execute(";".join([f"INSERT INTO journal VALUES ({number})",
                                         *changes(number)]))
    return numbers


def no_changes(_):
    return []


def activity(c, backend_type, column, condition="true"):
    return [row[0] for row in c.execute(
        FOLLOWER, f"SELECT {column} FROM pg_stat_activity WHERE backend_type = $1 AND {condition}",
        backend_type, consistency="local")]


def wait_for(what, condition):
    return poll(what, condition, SECONDS, 0.01)


def hold_applier(c):
    """Stop the follower's applier at a batch of its own. nodedb.stop_at must name apply-read."""
    wait_for("an idle applier", lambda: activity(c, "nodedb applier", "state") == ["idle"]
             or at_event(c, FOLLOWER, "apply-read"))
    c.execute(1, "INSERT INTO tick VALUES (1)")
    stopped(c, FOLLOWER, "apply-read")


def fall_behind(c):
    stop_applier(c, FOLLOWER, "apply-read")
    hold_applier(c)


def wait_for_backlog(c, count):
    """Wait until the follower has this many tickets after the one that holds its applier."""
    wait_for("the backlog", lambda: metric(c, FOLLOWER, "nodedb_tickets_open") > count)


def catch_up(c, backlog, stop_at=""):
    wait_for_backlog(c, backlog)
    stop_applier(c, FOLLOWER, stop_at)
    release(c, FOLLOWER, "apply-read")


def finish(c, *events):
    """Let the follower continue, and check that its snapshots are prefixes until it is equal."""
    if events:
        stop_applier(c, FOLLOWER, "")
    last = local(c, 1, "SELECT coalesce(max(id), 0) FROM journal")

    def is_complete():
        for event in events:
            release(c, FOLLOWER, event)
        count, highest = c.execute(FOLLOWER, "SELECT count(*), coalesce(max(id), 0) FROM journal",
                                   consistency="local")[0]
        equal(count, highest, "rows of the journal")
        return highest == last
    wait_for("the whole journal", is_complete)
    same_everywhere(c, *TABLES)


def counter(c, name):
    return metric(c, FOLLOWER, f"nodedb_parallel_{name}_total")


def set_on_follower(c, name, value):
    c.execute(FOLLOWER, f"ALTER SYSTEM SET {name} = {value}")
    c.execute(FOLLOWER, "SELECT pg_reload_conf()")


def create_local_indexes(c, table, definition):
    """Give each node an index of its own name, whose expressions its applier must evaluate."""
    c.expect_difference(r"\b%s_on_\d+\b" % table.split(".")[-1])
    c.wait_caught_up()
    for i in c:
        c.execute(i, "SET nodedb.replicate_ddl = off; CREATE INDEX %s_on_%d ON %s %s"
                  % (table.split(".")[-1], i, table, definition))


def create_index_that_reads_a_table(c):
    """A parallel applier gives up any run that inserts into the table `looked`."""
    make(c, "CREATE TABLE lookup (id int PRIMARY KEY, n int); CREATE TABLE looked (id int)",
         "CREATE FUNCTION look_up(int) RETURNS int IMMUTABLE LANGUAGE plpgsql "
         "AS 'BEGIN RETURN (SELECT n FROM public.lookup WHERE id = $1); END'")
    create_local_indexes(c, "looked", "(look_up(id))")
