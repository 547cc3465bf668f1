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
def a_change_of_a_shard_by_ctid_skips_no_statement_trigger(c):
    """The updatable cursors of psqlODBC send such statements."""
    row = "WHERE ctid = (SELECT min(ctid) FROM item_0)"
    change = "UPDATE item_0 SET n = 1 " + row
    c.execute(1, "CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql"
              " AS 'BEGIN RETURN NULL; END';"
              "CREATE TRIGGER audit AFTER UPDATE ON item EXECUTE FUNCTION audit()")
    refuse(c, change)
    for sql in ("SET nodedb.show_shards = on;" + change, change.replace("item_0", "item"),
                "DELETE FROM item_0 " + row):
        equal(len(rolled_back(c, 1, sql + " RETURNING id")), 1, sql)
    c.execute(1, "DROP FUNCTION audit CASCADE")


@test
def the_tableoid_of_a_shard_is_not_compared_with_its_table(c):
    refuse(c, "DELETE FROM item WHERE tableoid <> 'item'::regclass",
           "DELETE FROM item WHERE tableoid::regclass NOT IN ('monday', 'item')",
           "SELECT FROM event WHERE tableoid = 'monday_0'::regclass")
    equal(c.value(1, "SELECT count(*) FROM item WHERE tableoid = 'item_0'::regclass"),
          c.value(1, "SELECT count(*) FROM item_0"))
    for groups in ("nodedb.table_group(tableoid)) FROM event",
                   "group_id) FROM event JOIN nodedb.shards ON shard_name = event.tableoid"):
        equal(c.value(1, "SELECT count(DISTINCT " + groups), "2")


@test
def tableoid_keeps_its_meaning_next_to_ctid(c):
    agree(c, "SELECT id, ctid IS NULL FROM event WHERE tableoid::regclass::text <> 'monday'",
          "DELETE FROM event WHERE (tableoid, ctid) IN (SELECT tableoid, ctid FROM event"
          " WHERE tableoid <> (SELECT to_regclass('monday'))) RETURNING *",
          "DELETE FROM event a USING event b WHERE a.tableoid = b.tableoid AND a.ctid < b.ctid"
          " RETURNING a.day",
          "SELECT min(ctid) IS NULL FROM event GROUP BY tableoid",
          """DO $$DECLARE r record; BEGIN FOR r IN SELECT tableoid AS part, ctid AS place, id
                 FROM event LOOP CONTINUE WHEN r.part = 'monday'::regclass OR r.id > 3;
                 EXECUTE format('DELETE FROM %s WHERE ctid = $1', r.part::regclass) USING r.place;
             END LOOP; END$$; TABLE event""")


@test
def a_ctid_identifies_one_row_of_all_shards(c):
    for table in "item", "monday":
        chosen = f"SELECT ctid FROM {table} WHERE id < 3"
        for plan in "", "SET enable_seqscan = off;", "SET enable_tidscan = off;":
            agree(c, *(f"{plan} DELETE FROM {table} WHERE {test} RETURNING *" for test in (
                f"ctid IN ({chosen} LIMIT 9 FOR UPDATE SKIP LOCKED)", f"ctid NOT IN ({chosen})",
                f"ctid = ANY (ARRAY({chosen}))", f"({chosen} AND id = 1 LIMIT 1) = ctid")))
            agree(c, *(f"{plan} SELECT (SELECT count(*) FROM {table} WHERE ctid {test} a.ctid)"
                       f" FROM {table} a" for test in ("<", "<=", ">", ">=", "=", "<>")))
        agree(c, f"CREATE TEMP TABLE kept AS SELECT ctid AS place FROM {table};"
              " SELECT count(DISTINCT place) FROM kept")
    agree(c, "DELETE FROM located WHERE place IN (SELECT place FROM located LIMIT 1) RETURNING n")
    equal(c.value(1, "SELECT count(*) FROM item a JOIN item_1 b ON a.ctid = b.ctid"),
          c.value(1, "SELECT count(*) FROM item_1"))


@test
def a_ctid_is_found_without_a_sequential_scan(c):
    for condition in ("= (SELECT ctid FROM item WHERE id = 1)", "< '(1,0)'",
                      "= ANY (ARRAY(SELECT ctid FROM item WHERE id < 3))",
                      "IN (SELECT ctid FROM item WHERE id < 3 LIMIT 2)"):
        plan = str(rolled_back(c, 1, "SET enable_seqscan = off;"
                               " EXPLAIN DELETE FROM item WHERE ctid " + condition))
        equal(plan.count("TID Cond"), 2, plan)


@test
def ctids_stay_unique_in_very_many_shards(c):
    c.execute(1, "CREATE TABLE wide (id int)")
    c.execute(1, "SELECT nodedb.create_distributed_table('wide', 'id', 120)")
    c.execute(1, "INSERT INTO wide SELECT generate_series(1, 600)")
    equal(c.value(1, "SELECT count(DISTINCT ctid) FROM wide"), "600")
    equal(c.value(1, "SELECT count(*) FROM wide WHERE ctid = ANY (ARRAY("
                  "SELECT ctid FROM wide WHERE id % 2 = 0))"), "300")
    refuse(c, "SELECT FROM wide WHERE ctid < '(1,0)'")
    c.execute(1, "DROP TABLE wide")


@test
def a_constructed_or_ambiguous_ctid_is_refused(c):
    refuse(c, "SELECT FROM item WHERE ctid = '(0,1)'", "SELECT FROM item_0 WHERE ctid < '(0,291)'",
           "SELECT FROM item WHERE ctid <= '(0,32768)'",
           "SELECT (ctid::text::point)[0] * 1000 + (ctid::text::point)[1] FROM item",
           *("SET nodedb.show_shards = on;"
             f" DELETE FROM {table} WHERE {column} IN (SELECT {column} FROM {table} LIMIT 1)"
             for table, column in (("monday", "ctid"), ("event", "ctid"), ("located", "place"))))


@test
def a_trigger_sees_the_same_system_columns_as_a_query(c):
    agree(c, """
        CREATE TABLE seen (part text, ids int[]);
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$
            BEGIN INSERT INTO seen VALUES (OLD.tableoid::regclass);
            IF TG_WHEN = 'AFTER' THEN INSERT INTO seen SELECT NULL, array_agg(id) FROM event
                WHERE tableoid = NEW.tableoid AND ctid = NEW.ctid; END IF; RETURN NEW; END$$;
        CREATE TRIGGER early BEFORE UPDATE ON event FOR EACH ROW EXECUTE FUNCTION note();
        CREATE TRIGGER late AFTER UPDATE ON event FOR EACH ROW EXECUTE FUNCTION note();
        UPDATE event SET day = day WHERE id < 5; SELECT seen::text FROM seen""")


@test
def a_row_that_changes_shards_keeps_its_identity_in_a_trigger(c):
    agree(c, *("""
        CREATE FUNCTION tidy() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
            DELETE FROM item WHERE id = NEW.id AND (tableoid, ctid) <> (NEW.tableoid, NEW.ctid);
            RETURN NEW; END$$;
        CREATE CONSTRAINT TRIGGER tidy AFTER UPDATE ON item INITIALLY %s
            FOR EACH ROW EXECUTE FUNCTION tidy();
        UPDATE item SET id = id + 100; SET CONSTRAINTS ALL IMMEDIATE; TABLE item""" % time
               for time in ("IMMEDIATE", "DEFERRED")))


@test
def a_function_gets_the_same_columns_from_a_view(c):
    agree(c, *(f"CREATE FUNCTION f(low int = 0) RETURNS SETOF bigint STABLE LANGUAGE sql AS"
               f" '{query} WHERE id > low'; CREATE FUNCTION g() RETURNS SETOF bigint STABLE"
               " LANGUAGE sql AS 'SELECT * FROM f()'; SELECT * FROM g(), item, f(low => id)"
               for query in ("SELECT count(DISTINCT place) FROM located",
                             "SELECT count(DISTINCT part) FROM parts")))


@test
def a_ctid_does_not_survive_resharding(c):
    replicas.place(c, 3, [1])
    c.execute(1, "CREATE TABLE job (id int); INSERT INTO job SELECT generate_series(1, 30)")
    c.execute(1, "CREATE FUNCTION fourth() RETURNS SETOF tid STABLE LANGUAGE sql"
              " AS 'SELECT ctid FROM job WHERE id = 4'")
    for change in ("create_distributed_table('job', 'id', 2)",
                   "change_shard_count('job', 4, false)", "undistribute_table('job')"):
        with c.connect(1) as session:
            session.execute("SELECT nodedb.reset_ctids('job')")
            lookup = "SELECT id FROM job WHERE ctid = '%s'" % session.value(
                "SELECT ctid FROM job WHERE id = 4")
            equal(session.value(lookup), "4")
            equal(session.execute("SELECT id FROM job, fourth() f WHERE ctid = f"), [("4",)])
            session.execute("SELECT nodedb." + change)
            fails("0A000" if "create" in change else "55000", session.execute, lookup)
    replicas.place(c, 3, [2])


@test
def a_tables_own_expressions_cannot_use_system_columns(c):
    trigger = ("CREATE TRIGGER t AFTER UPDATE ON {0} FOR EACH ROW WHEN (%s)"
               " EXECUTE FUNCTION suppress_redundant_updates_trigger()")
    for command in ("ALTER TABLE {0} ADD CHECK (tableoid <> 0)", trigger % "OLD.tableoid <> 0",
                    trigger % "OLD.ctid <> NEW.ctid"):
        plain = "CREATE TABLE later (id int);" + command.format("later")
        agree(c, plain)
        refuse(c, command.format("item"), command.format("event"),
               plain + "; SELECT nodedb.create_distributed_table('later', 'id', 2)")


@test
def a_trigger_sees_the_xmin_of_a_moved_row(c):
    c.execute(1, "CREATE TABLE moved AS SELECT generate_series(1, 8) id;"
              "SELECT nodedb.create_distributed_table('moved', 'id', 4)")
    c.execute(1, """
        CREATE FUNCTION check_xmin() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN
            ASSERT NEW.xmin = (SELECT xmin FROM moved WHERE id = NEW.id); RETURN NULL; END';
        CREATE TRIGGER t AFTER UPDATE ON moved FOR EACH ROW EXECUTE FUNCTION check_xmin()""")
    for node in c:
        equal(len(c.execute(node, "SET nodedb.scope = database;"  # allows comparisons of xmin
                            "UPDATE moved SET id = id + 100 RETURNING id")), 8)


@test
def a_fixed_number_of_rows_is_not_sampled_from_each_shard(c):
    sample = "SELECT * FROM item TABLESAMPLE system_rows(1)"
    refuse(c, "CREATE EXTENSION tsm_system_rows;" + sample,
           "CREATE EXTENSION tsm_system_rows; CREATE FUNCTION f() RETURNS SETOF item STABLE"
           f" LANGUAGE sql AS '{sample}'; SELECT * FROM f()")
    agree(c, "SELECT * FROM item TABLESAMPLE SYSTEM (100)")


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
