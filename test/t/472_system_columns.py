#!/usr/bin/env python3
"""On a sharded table, system columns and WHERE CURRENT OF give PostgreSQL's result or an error."""
from harness import equal, fails, fixture, main, setup, test
import replicas
import untidy

setup(nodes=2, factor=1, init_options="data_groups => 3", conf=["nodedb.auto_rebalance = off"])
TABLES = """
    CREATE TABLE item (id int PRIMARY KEY, n int);
    CREATE TABLE event (id int, day int) PARTITION BY LIST (day);
    CREATE TABLE monday PARTITION OF event FOR VALUES IN (1);
    CREATE TABLE tuesday PARTITION OF event FOR VALUES IN (2);
    CREATE VIEW located AS SELECT tableoid::regclass AS part, ctid AS place, * FROM item;
    CREATE VIEW parts AS SELECT tableoid::regclass AS part, * FROM event;
    INSERT INTO item SELECT g, 0 FROM generate_series(1, 12) g;
    INSERT INTO event SELECT g / 4, 1 + g % 2 FROM generate_series(1, 40) g"""


@fixture
def tables(c):
    replicas.place(c, 2, [1])
    replicas.place(c, 3, [2])
    c.execute(1, TABLES)
    with c.connect(1, database=untidy.DATABASE) as plain:
        plain.execute(TABLES)
    for table in "item", "event":
        c.execute(1, "SELECT nodedb.create_distributed_table($1, 'id', 2)", table)


def rolled_back(c, node, sql, **options):
    with c.connect(node, **options) as session:
        return sorted(session.execute("BEGIN; " + sql))


def agree(c, *statements):
    for sql in statements:
        for node in c:
            equal(rolled_back(c, node, sql), rolled_back(c, 1, sql, database=untidy.DATABASE), sql)


def refuse(c, *statements):
    for sql in statements:
        for node in c:
            fails("0A000", rolled_back, c, node, sql)


@test
def tableoid_names_the_applications_partition(c):
    agree(c, "DELETE FROM event WHERE tableoid <> 'monday'::regclass RETURNING *",
          "SELECT tableoid::regclass, count(*) FROM event GROUP BY tableoid",
          "SELECT relname, id FROM event e JOIN pg_class c ON c.oid = e.tableoid",
          "SELECT (SELECT e.tableoid::regclass) FROM monday e WHERE id = 3",
          "INSERT INTO event VALUES (1, 2) RETURNING tableoid::regclass",
          "UPDATE parts SET day = 2 WHERE part::text = 'monday' RETURNING *")
    equal(c.value(1, "SET nodedb.show_shards = on; SELECT count(DISTINCT tableoid) FROM event"),
          "4")


@test
def functions_and_policies_see_the_partition_too(c):
    query = "SELECT * FROM event WHERE tableoid <> 'monday'::regclass"
    agree(c, *(f"CREATE FUNCTION f() RETURNS SETOF event STABLE LANGUAGE sql {body};"
               " SELECT * FROM f()" for body in (f"AS $${query}$$", f"BEGIN ATOMIC {query}; END")),
          query + " AND EXISTS (SELECT ctid FROM pg_am)",
          *(f"""ALTER TABLE event ENABLE ROW LEVEL SECURITY;
                CREATE POLICY late ON event USING (tableoid::regclass::text <> 'monday');
                SET ROLE pg_read_all_data; SET nodedb.show_shards = {shown};
                SELECT day, ctid IS NULL FROM event""" for shown in ("off", "on")))


@test
def the_partitions_are_the_leaves_of_the_tree(c):
    agree(c, "SELECT * FROM pg_partition_tree('event')", "SELECT pg_partition_tree('monday')",
          "SELECT * FROM pg_partition_tree('parts')",
          "CREATE INDEX days ON event (day); SELECT * FROM pg_partition_tree('days')")
    fails("42P07", c.execute, 1,
          "CREATE TABLE IF NOT EXISTS monday_1 PARTITION OF event FOR VALUES IN (8)")


@test
def the_tableoid_of_a_shard_is_not_compared_with_its_table(c):
    refuse(c, "DELETE FROM item WHERE tableoid <> 'item'::regclass",
           "DELETE FROM item WHERE tableoid::regclass NOT IN ('monday', 'item')",
           "SELECT ctid FROM event WHERE to_regclass('monday') = tableoid")
    refuse(c, "SELECT ctid FROM event WHERE tableoid::regclass::text <> 'monday'",
           "SELECT e.ctid FROM event e JOIN pg_class c ON c.oid = e.tableoid",
           "SELECT FROM (SELECT tableoid AS o, ctid FROM event) e WHERE o = 'monday'::regclass",
           "DELETE FROM event WHERE (tableoid, ctid) IN (SELECT tableoid, ctid FROM event"
           " WHERE tableoid <> (SELECT to_regclass('monday')))",
           "DELETE FROM event a USING event b WHERE a.tableoid = b.tableoid AND a.ctid < b.ctid",
           "SELECT ctid FROM event WHERE pg_table_is_visible(tableoid)",
           "SELECT DISTINCT ON (tableoid) ctid FROM event",
           "SELECT ctid, row_number() OVER (PARTITION BY tableoid) FROM event",
           "SELECT min(ctid) FROM event GROUP BY tableoid",
           "SELECT FROM event WHERE tableoid = 'monday_0'::regclass")
    equal(c.value(1, "SELECT count(*) FROM item WHERE tableoid = 'item_0'::regclass"),
          c.value(1, "SELECT count(*) FROM item_0"))


@test
def a_ctid_alone_is_refused_in_a_sharded_partition(c):
    batch = ("DELETE FROM {0} WHERE day = 1 AND ({1}) IN"
             " (SELECT {1} FROM {0} WHERE day = 1 LIMIT 1) RETURNING day")
    for table in "monday", "event":
        refuse(c, batch.format(table, "ctid"))
        agree(c, batch.format(table, "tableoid, ctid"),
              f"DELETE FROM {table} a USING {table} b"
              " WHERE (a.id, a.day) = (b.id, b.day) AND a.ctid < b.ctid RETURNING a.*")


@test
def an_unused_tableoid_does_not_identify_the_shard(c):
    batch = "DELETE FROM located WHERE ({0}) IN (SELECT {0} FROM located LIMIT 1) RETURNING n"
    refuse(c, batch.format("place"))
    agree(c, batch.format("part, place"))


@test
def a_cursor_does_not_miss_a_row_that_has_changed_shards(c):
    script = """
        DECLARE c CURSOR FOR SELECT FROM item WHERE id = 1 FOR UPDATE; FETCH c;
        UPDATE item SET n = 1 WHERE CURRENT OF c; DELETE FROM item WHERE id IN (2, 3);
        %s; UPDATE item SET n = 2 WHERE CURRENT OF c RETURNING *"""
    move = "UPDATE item SET id = 3 WHERE CURRENT OF c"
    refuse(c, script % move)
    agree(c, script % "UPDATE item SET id = 2 WHERE CURRENT OF c",
          script % f"SAVEPOINT s; {move}; ROLLBACK TO s",
          script % f"SAVEPOINT s; {move}; ROLLBACK TO s; DELETE FROM item WHERE CURRENT OF c")


@test
def the_xmin_of_a_remote_row_has_no_age(c):
    refuse(c, "SELECT age(xmin) FROM item", "SELECT id FROM item ORDER BY xmin::text::bigint",
           "DELETE FROM event WHERE age(xmin) > 100",
           "CREATE FUNCTION f() RETURNS SETOF int STABLE LANGUAGE sql"
           " AS 'SELECT age(xmin) FROM item'; SELECT * FROM f()")
    agree(c, "UPDATE item SET n = 1 RETURNING age(xmin)")


main()
