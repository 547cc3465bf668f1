#!/usr/bin/env python3
"""A sharded table looks and behaves like the table that the application has created.

The sessions run on node 1, which holds half of the shards. A node-local database with the same
tables, unsharded, gives the right results, errors and catalog listings.
"""
import concurrent.futures
import contextlib
import itertools
import json
import os
import re
import subprocess
import tempfile
import threading

from harness import (Cluster, Error, equal, fails, fixture, long_test, main, poll, same_everywhere,
                     setup, skip, test)
from lock_sessions import Sessions
from scenario import Session, release, same_schema, stopped, wait_until_blocked
from cluster import BIN
from manual import ROOT
from postgres import MAJOR, has_assertions
import replicas
import untidy

setup(nodes=2, factor=1, init_options="data_groups => 3", conf=["nodedb.auto_rebalance = off"])
TENANTS = (1, 3)  # in different groups
HERE = "current_schema()::regnamespace"
LAYOUT = ("SELECT pg_get_expr(relpartbound, oid), nodedb.table_group(oid) FROM pg_inherits"
          " JOIN pg_class ON oid = inhrelid WHERE inhparent = $1::regclass ORDER BY 1")
DUMPED_AS_PARTITIONS = f"""
    SELECT DISTINCT inhparent::regclass FROM pg_seclabel JOIN pg_inherits ON inhrelid = objoid
        JOIN pg_depend ON objid = inhparent AND refobjid = {HERE}
    WHERE nodedb.shard_parent_name(objoid) IS NOT NULL
        AND inhparent NOT IN (SELECT relation FROM nodedb.whole_tables('{{}}'))"""
LISTINGS = (
    "SELECT tablename FROM pg_tables WHERE schemaname = current_schema()",
    "SELECT tablename, indexdef FROM pg_indexes WHERE schemaname = current_schema()",
    "SELECT table_name, table_type FROM information_schema.tables"
    " WHERE table_schema = current_schema()",
    "SELECT DISTINCT table_name FROM information_schema.table_privileges"
    " WHERE table_schema = current_schema()",
    "SELECT table_name, column_name FROM information_schema.columns"
    " WHERE table_schema = current_schema()",
    "SELECT table_name, constraint_name FROM information_schema.table_constraints"
    " WHERE table_schema = current_schema() AND constraint_type <> 'CHECK'",
    "SELECT constraint_name, unique_constraint_name FROM information_schema.referential_constraints"
    " WHERE constraint_schema = current_schema()",
    f"SELECT relname FROM pg_class WHERE relnamespace = {HERE} AND relkind = 'r'::char",
    f"SELECT relname FROM pg_class WHERE relnamespace = {HERE} AND relkind = 'r'"
    " AND NOT relispartition AND relispartition = 'f' AND relispartition IS FALSE",
    "SELECT relname FROM pg_namespace n LEFT JOIN pg_class ON relnamespace = n.oid"
    " AND relkind IN ('r', 'i') WHERE nspname = current_schema()",
    *(f"SELECT relname, relkind, reloptions FROM pg_class c LEFT JOIN pg_inherits ON inhrelid = oid"
      f" WHERE relnamespace = {HERE} AND {condition}" for condition in (
          "relkind = 'r' AND inhrelid IS NULL", "'r' = relkind AND NOT relhassubclass",
          "relkind = 'r' AND oid NOT IN (SELECT inhrelid FROM pg_inherits)",
          "relkind = 'r' AND NOT coalesce(relispartition, false)",
          "relkind NOT IN ('p', 'i')"
          " AND NOT EXISTS (SELECT FROM pg_inherits WHERE inhparent = oid)",
          "relkind IN ('r', 'p') AND oid NOT IN (SELECT partrelid FROM pg_partitioned_table)")),
    "SELECT tablename FROM pg_tables WHERE schemaname = current_schema()"
    " EXCEPT SELECT relname FROM pg_inherits JOIN pg_class ON oid = inhrelid",
    f"SELECT relkind::text, count(*) FROM pg_class WHERE relnamespace = {HERE} AND relkind <> 'v'"
    " GROUP BY ROLLUP (relkind)",
    "SELECT relname FROM pg_stat_user_tables WHERE schemaname = current_schema()",
    f"WITH c AS (SELECT * FROM pg_class WHERE relnamespace = {HERE} AND relkind = 'r')"
    " SELECT (SELECT array_agg(relname ORDER BY relname) FROM c)",
    "WITH c AS (TABLE pg_class) SELECT relname FROM c"
    f" WHERE relnamespace = {HERE} AND relkind = 'r'",
    f"SELECT * FROM (SELECT relname, relkind::text FROM pg_class WHERE relnamespace = {HERE}) c"
    " WHERE relkind = 'r'",
    "SELECT to_json(c) ->> 'relname' FROM pg_class c"
    f" WHERE relnamespace = {HERE} AND relkind = 'r'",
    "SELECT relname, amname FROM pg_class JOIN pg_am a ON a.oid = relam"
    f" WHERE relnamespace = {HERE} AND relkind = 'i'",
    "SELECT relname FROM pg_class c LEFT JOIN pg_description ON objoid = oid"
    f" AND classoid = c.tableoid WHERE relnamespace = {HERE} AND relkind IN ('r', 'p')",
    "SELECT relname, relkind FROM pg_namespace n, pg_class WHERE relnamespace = n.oid"
    " AND nspname LIKE current_schema() AND relname LIKE '%'",
    "SELECT relname FROM pg_index JOIN pg_class ON oid = indexrelid"
    f" WHERE relnamespace = ANY (ARRAY[{HERE}::oid])",
    "SELECT typname FROM pg_type FULL JOIN pg_class c ON c.oid = typrelid"
    f" WHERE typnamespace = {HERE} AND (c.oid IS NULL OR relkind <> 'S')",
    "SELECT conname FROM pg_constraint WHERE conrelid = 'item'::regclass",
    f"SELECT conname FROM pg_constraint WHERE connamespace = {HERE}",
    "SELECT conname, conrelid::regclass, confrelid::regclass FROM pg_constraint"
    f" WHERE contype = 'f' AND connamespace = {HERE}")


@fixture
def places(c):
    replicas.place(c, 2, [1])
    replicas.place(c, 3, [2])
    c.execute(1, "CREATE ROLE keeper; CREATE ROLE reader")


def outcome(session, sql):
    try:
        return sorted(session.execute(sql) or [], key=str)
    except Error as error:
        return (error.sqlstate, str(error).splitlines()[0], error.detail, error.schema, error.table,
                error.constraint)


class Pair:
    """A session on sharded tables, and one on plain tables."""

    def __init__(self, sharded, plain):
        self.sharded, self.plain = sharded, plain

    def run(self, *statements):
        for sql in statements:
            wanted = sorted(self.plain.execute(sql) or [], key=str)
            equal(outcome(self.sharded, sql), wanted, sql)

    def fail(self, sqlstate, *statements):
        for sql in statements:
            wanted = outcome(self.plain, sql)
            equal(wanted[:1], (sqlstate,), sql)
            equal(outcome(self.sharded, sql), wanted, sql)

    def shard(self, *tables):
        for table in tables:
            self.sharded.execute("SELECT nodedb.create_distributed_table($1, 't', 2)", table)

    def groups(self, table):
        """Return the number of groups in which the table has rows."""
        return int(self.sharded.value("SET LOCAL nodedb.show_shards = on;"
                                      " SELECT count(DISTINCT nodedb.table_group(oid))"
                                      f" FROM (SELECT DISTINCT tableoid AS oid FROM {table}) s"))


@contextlib.contextmanager
def schema(c, name, tables, changes_shards=False):
    with c.connect(1) as sharded, c.connect(1, database=untidy.DATABASE) as plain:
        pair = Pair(sharded, plain)
        pair.run(f"CREATE SCHEMA {name}; SET search_path = {name}; {tables}")
        yield pair
        if not changes_shards:
            equal(sharded.execute(DUMPED_AS_PARTITIONS), [])


def client(program, *arguments, text=None):
    return subprocess.run([f"{BIN}/{program}", *arguments], check=True, input=text, text=True,
                          stdout=subprocess.PIPE, env=dict(os.environ, PGAPPNAME="nightly")).stdout


def dump_and_restore(c, name):
    """Restore a dump of the shards, and then one of whole tables."""
    for options in " options=-cnodedb.show_shards=on", "":
        text = client("pg_dump", "-n", name, c.dsn(2) + options)
        equal("BY HASH" in text, bool(options), "partitions in the dump")
        c.execute(1, f"DROP SCHEMA {name} CASCADE")
        client("psql", "-Xq1", "-v", "ON_ERROR_STOP=1", "-f-", c.dsn(1), text=text)


SHOP = """
    CREATE TABLE firm (t int PRIMARY KEY, name text NOT NULL CHECK (name <> ''),
        size int GENERATED ALWAYS AS (length(name)) STORED);
    CREATE TABLE item (t int REFERENCES firm DEFERRABLE, gone int, id int, v int,
        PRIMARY KEY (t, id), CONSTRAINT late UNIQUE (t, v) INITIALLY DEFERRED);
    ALTER TABLE item DROP gone;
    INSERT INTO firm VALUES (1, 'one'), (3, 'three'); INSERT INTO item SELECT t, 1, 1 FROM firm"""


@test
def listings_show_tables_instead_of_shards(c):
    with schema(c, "listed", SHOP + """; CREATE TABLE own (t int) PARTITION BY HASH (t);
            CREATE TABLE own_0 PARTITION OF own FOR VALUES WITH (MODULUS 1, REMAINDER 0)""") as p:
        p.run("PREPARE tables AS " + LISTINGS[0], "EXECUTE tables")
        p.shard("firm", "item")
        equal(p.groups("firm"), 2)
        p.run("EXECUTE tables", *LISTINGS)
        equal("firm_0" in client("psql", "-Xc", r"\dt listed.*", c.dsn(2)), False)
        for sql in ("firm_0", "pg_class WHERE oid = 'firm_0'::regclass",
                    "pg_tables WHERE tablename = 'firm_0' AND schemaname = 'listed'",
                    "pg_class WHERE relkind = 'p' AND oid = 'firm'::regclass",
                    "pg_class JOIN pg_inherits ON inhrelid = oid"
                    " WHERE relkind = 'r' AND inhparent = 'firm'::regclass AND relname ~ '0'",
                    f"pg_class WHERE relnamespace = {HERE} AND relname ~ '^firm.0$'",
                    "firm_0, pg_locks JOIN pg_class ON oid = relation"
                    f" WHERE relnamespace = {HERE} AND pid = pg_backend_pid() GROUP BY relname"
                    " HAVING relname::text = 'firm_0'",
                    "pg_stat_user_tables WHERE relid = 'firm_0'::regclass",
                    "nodedb.shards WHERE shard_name = 'firm_0'::regclass"):
            equal(p.sharded.value("SELECT count(*) FROM " + sql), "1", sql)
        client("psql", "-Xq1", "-v", "ON_ERROR_STOP=1", "-f-", c.dsn(1),
               text=client("pg_dump", "--clean", "-n", "listed", c.dsn(2)))
        p.run("TABLE firm", "TABLE item", "EXECUTE tables", *LISTINGS)
        p.sharded.execute("SET nodedb.show_shards = on")
        equal(len(p.sharded.execute("EXECUTE tables")), 8)


@test
def queries_about_storage_show_shards(c):
    with schema(c, "stored", SHOP) as p:
        p.shard("item")
        p.sharded.execute("CREATE EXTENSION pg_prewarm; CREATE EXTENSION amcheck")
        tables = f"FROM pg_class c WHERE relkind = 'r' AND relnamespace = {HERE}"
        indexes = "FROM pg_stat_user_indexes WHERE schemaname = 'stored'"
        for rest in (f"pg_prewarm(indexrelid) {indexes}", f"bt_index_check(indexrelid) {indexes}",
                     f"to_jsonb(c) ->> 'relfrozenxid' {tables}",
                     f"(c).relfrozenxid FROM (SELECT relname, c {tables}) s"):
            equal({row[0] for row in p.sharded.execute("SELECT relname, " + rest)},
                  {"firm", "item_0", "item_1"}, rest)


@test
def a_dump_has_whole_tables(c):
    def dump(*options, other=""):
        text = client("pg_dump", *options, c.dsn(1) + other)
        return sorted(line for line in text.splitlines() if not line.startswith("\\"))

    with schema(c, "dumped", SHOP + """; CREATE INDEX ON item (v);
            ALTER TABLE firm ADD UNIQUE (name),
            ADD n serial, SET (fillfactor = 70, toast.autovacuum_enabled = off)""") as p, \
            tempfile.TemporaryDirectory() as archive:
        p.shard("firm", "item")
        layout = p.sharded.execute(LAYOUT, "firm")
        for options in (["-ndumped"], ["-tdumped.firm", "--inserts"],
                        ["-ndumped", "-a", "-T*.firm_?"],
                        ["-ndumped", "--exclude-table-data=dumped.firm"]):
            options += ["--no-security-labels", "--no-table-access-method"]
            equal(*([line for line in dump(*options, other=other) if "setval" not in line]
                    for other in ("", " dbname=" + untidy.DATABASE)), options)
        equal(dump("-tdumped.firm", "--extra-float-digits=2", other=" application_name=backup"),
              dump("-tdumped.firm"))
        client("pg_dump", "-ndumped", "-j2", "-Fd", "-f", archive, c.dsn(2))
        for damage, options in (("TRUNCATE firm CASCADE", ["-a", "-tfirm"]),
                                ("DROP TABLE firm CASCADE", ["-tfirm"]),
                                ("DROP SCHEMA dumped CASCADE", ["-j2"])):
            p.sharded.execute(damage)
            client("pg_restore", *options, "-d", c.dsn(1), archive)
            p.run("TABLE firm")
            equal(p.sharded.execute(LAYOUT, "firm"), layout)
        p.run("TABLE item", *LISTINGS)
        p.fail("23505", "INSERT INTO firm VALUES (3, 'x')", "UPDATE firm SET name = 'x'")
        equal("COPY dumped.firm_1" in str(dump("-tdumped.firm_1")), True)


@test
def a_dump_keeps_what_belongs_to_a_shard(c):
    whole = "SELECT count(*) FROM nodedb.whole_tables('{}') WHERE relation = 'item'::regclass"
    with schema(c, "custom", SHOP, changes_shards=True) as p:
        p.shard("item")
        p.sharded.execute("GRANT SELECT ON item TO keeper; GRANT SELECT ON item_0 TO keeper")
        p.sharded.execute("CREATE INDEX i ON item (v); COMMENT ON INDEX i IS 'copied';"
                          " ALTER TABLE item ALTER v TYPE bigint; COMMENT ON INDEX i IS 'new'")
        p.sharded.execute("SET LOCAL standard_conforming_strings = off;"
                          r" CREATE TEMP TABLE path_1 (root text DEFAULT '\')")
        equal((p.sharded.value(whole), "pg_dump" in str(p.sharded.notices)), ("1", False))
        for sql in ("CREATE INDEX ON item_0 (v)", "CREATE VIEW v AS SELECT '\"' FROM item_0",
                    "GRANT SELECT ON item_0 TO reader", "GRANT SELECT (v) ON item_0 TO reader",
                    "COMMENT ON TABLE item_0 IS 'x'", "CREATE POLICY p ON item_0",
                    "COMMENT ON INDEX item_0_pkey IS 'x'",
                    "COMMENT ON INDEX item_0_pkey IS 'x'; COMMENT ON INDEX item_1_pkey IS 'x'",
                    'ALTER TABLE item ALTER v SET DEFAULT 1; ALTER TABLE "custom"."item_0"'
                    ' ALTER v DROP DEFAULT; ALTER TABLE "item_1" ALTER v DROP DEFAULT',
                    "GRANT DELETE ON custom.item_0, custom.item_1 TO reader",
                    *("ALTER TABLE item_0 " + change for change in (
                        "ADD CHECK (v > 0)", "ALTER v SET DEFAULT 1", "SET (fillfactor = 50)",
                        "ALTER v SET NOT NULL"))):
            check_warns(p, "BEGIN;" + sql, "as a partitioned table")
            equal(p.sharded.value(whole), "0", sql)
            p.sharded.execute("ROLLBACK")
        p.sharded.execute("ALTER TABLE item_0 ADD CHECK (v > 0)")
        p.sharded.execute("REVOKE SELECT ON item_0 FROM keeper")
        dump = subprocess.run([BIN + "/pg_dump", "-cv", "-ncustom", c.dsn(2)], check=True,
                              text=True, capture_output=True)
        equal(("v > 0" in dump.stdout, "names of its shards" in dump.stderr), (True, True))
        client("psql", "-Xq", "-v", "ON_ERROR_STOP=1", c.dsn(1), text=dump.stdout)
        for node in c:
            equal([c.value(node, f"SELECT has_table_privilege('keeper', 'custom.{name}', 'SELECT')")
                   for name in ("item", "item_0", "item_1")], ["t", "f", "t"])
        p.run("TABLE item")
        for call in "change_shard_count('item', 4, false)", "undistribute_table('item')":
            p.sharded.execute("GRANT SELECT ON item_0 TO keeper")
            p.sharded.execute("SELECT nodedb." + call)
            p.run("TABLE item")


@test
def a_restore_keeps_the_access_to_each_shard(c):
    def access(node):
        return c.execute(node, """
            SELECT relrowsecurity, has_table_privilege('reader', oid, 'SELECT')
            FROM pg_class WHERE oid IN ('guarded.item_0'::regclass, 'guarded.item_1'::regclass)
            ORDER BY relname""")

    def restore(text, *expected):
        client("psql", "-Xq", "-v", "ON_ERROR_STOP=1", c.dsn(1), text=text)
        for node in c:
            equal(["".join(row) for row in access(node)], list(expected))

    enable = "ALTER TABLE guarded.item ENABLE ROW LEVEL SECURITY;"
    with schema(c, "guarded", "CREATE TABLE item (t int)", changes_shards=True) as p:
        p.shard("item")
        p.sharded.execute(enable + "GRANT SELECT ON item TO reader")
        for change, *expected in (("ALTER TABLE item_0 DISABLE ROW LEVEL SECURITY", "ft", "tt"),
                                  ("ALTER TABLE item_1 DISABLE ROW LEVEL SECURITY", "ft", "ft"),
                                  ("REVOKE ALL ON item_0, item_1 FROM reader", "ff", "ff")):
            check_warns(p, change, "as a partitioned table")
            dump = client("pg_dump", "-c", "-tguarded.item", c.dsn(2))
            restore(dump, *expected)
        migration = dump.split("DROP TABLE")[0] + enable
        restore(migration, "tf", "tf")
        of_release_0_6 = dump.replace("; own privileges and row security", "")
        restore(of_release_0_6, "tt", "tt")


@test
def placing_partitions_keeps_their_privileges(c):
    with schema(c, "placed", "", changes_shards=True) as p:
        p.run("CREATE TABLE h (t int) PARTITION BY HASH (t)")
        p.sharded.execute("SET nodedb.default_data_group = 1")
        p.run("CREATE TABLE h_0 PARTITION OF h FOR VALUES WITH (MODULUS 1, REMAINDER 0)",
              "INSERT INTO h VALUES (1)", "ALTER TABLE h ENABLE ROW LEVEL SECURITY",
              "GRANT SELECT (t) ON h_0 TO reader")
        check_warns(p, "SELECT nodedb.place_table('h', 2)", "keep their own privileges")
        p.sharded.execute("GRANT USAGE ON SCHEMA placed TO reader")
        for node in c:
            equal(c.value(node, "SET LOCAL ROLE reader; TABLE placed.h_0"), "1")
        p.run("ALTER TABLE h_0 ENABLE ROW LEVEL SECURITY",
              "CREATE POLICY wider ON h_0 USING (true)",
              "GRANT SELECT ON h TO keeper", "ALTER TABLE h DISABLE ROW LEVEL SECURITY",
              "GRANT SELECT ON h TO PUBLIC",
              "SELECT has_table_privilege('keeper', 'h_0', 'SELECT')")


@test
def resharding_spares_the_altered_shards_of_other_tables(c):
    tables = "named", "follows", "clustered", "old", "checked", "viewed", "granted"
    with schema(c, "spared", "", changes_shards=True) as p:
        for table in tables:
            p.run(f"CREATE TABLE {table} (t smallint)")
            p.shard(table)
        p.sharded.execute("ALTER TABLE checked_0 ADD CHECK (t > 0);"
                          "CREATE VIEW part AS TABLE viewed_0; GRANT SELECT ON granted_0 TO reader")
        p.run("CREATE INDEX sorted ON clustered (t)", "CLUSTER clustered USING sorted",
              "GRANT SELECT ON old TO PUBLIC", "ALTER TABLE old ENABLE ROW LEVEL SECURITY")
        for shard in "old_0", "old_1":  # as release 0.6 leaves them after commands on the table
            p.sharded.execute(f"ALTER TABLE {shard} OWNER TO reader;"
                              f"ALTER TABLE {shard} SET SCHEMA public")
        p.run("INSERT INTO old SELECT generate_series(1, 9)")
        text = client("pg_dump", "-c", "-tspared.old", "-tspared.clustered", c.dsn(1))
        equal("BY HASH" in text, False, "partitions in the dump")
        equal(text.split("COPY spared.old")[1].split("\\.")[0].count("\n"), 1 + 9, "its rows")
        check_warns(p, "SELECT nodedb.change_shard_count('named', 4)", "keeps its shards")
        equal([len(p.sharded.execute(LAYOUT, table)) for table in tables], [4, 4, 4, 4, 2, 2, 2])
        p.run("TABLE old")


@test
def a_former_schema_or_owner_takes_no_shards_with_it(c):
    with schema(c, "kept", SHOP + "; CREATE SCHEMA former") as p:
        p.shard("item")
        p.sharded.execute("CREATE ROLE former")
        fails("2BP01", c.execute, 1,  # an array table has such a key
              "CREATE TABLE kept.grid (x int, y int) PARTITION BY HASH ((x / 8), y);"
              "CREATE TABLE former.grid_0 PARTITION OF kept.grid"
              " FOR VALUES WITH (MODULUS 1, REMAINDER 0); DROP SCHEMA former CASCADE")
        for leftover, cure, drop in (("SET SCHEMA former", "SET SCHEMA kept", "SCHEMA"),
                                     ("OWNER TO former", "OWNER TO CURRENT_USER", "OWNED BY")):
            p.sharded.execute(f"ALTER TABLE item_0 {leftover}; ALTER TABLE item_1 {leftover}")
            for node in c:
                fails("2BP01", c.execute, node, f"DROP {drop} former CASCADE")
            fails("2BP01", c.execute, 1, "SET search_path = kept, former;"
                  "ALTER TABLE item_0 RENAME TO even; ALTER TABLE item_1 RENAME TO odd;"
                  f"DROP {drop} former CASCADE")
            p.sharded.execute(f"ALTER TABLE item {cure}; DROP {drop} former CASCADE")
            p.run("TABLE item")


@test
def commands_on_a_table_keep_its_dump_whole(c):
    with schema(c, "whole", SHOP + "; ALTER TABLE firm ALTER name SET COMPRESSION pglz") as p:
        p.shard("firm")
        p.sharded.execute("SET allow_in_place_tablespaces = on")
        p.sharded.execute("CREATE TABLESPACE fast LOCATION ''")
        for sql in ("ALTER name SET COMPRESSION default", "SET TABLESPACE fast",
                    "SET TABLESPACE pg_default", "ALTER name SET (n_distinct = 5)"):
            p.run("ALTER TABLE firm " + sql, "TABLE firm")
            equal(p.sharded.execute(DUMPED_AS_PARTITIONS), [], sql)
        p.run("ALTER TABLE firm ADD code int DEFAULT 1",
              "CREATE UNIQUE INDEX named ON firm (name, code)",
              "COMMENT ON INDEX named IS 'x'")
        p.fail("23505", "INSERT INTO firm SELECT 9, name FROM firm WHERE t = 1")
        p.run("ALTER TABLE firm ALTER code TYPE bigint")
        equal(c.execute(2, "SET search_path = whole;" + DUMPED_AS_PARTITIONS), [])
        p.run("SELECT obj_description('named'::regclass)", "DROP INDEX named")
        check_warns(p, "CREATE INDEX stepwise ON ONLY firm (code)", "leaves out the shards")
        for i in 0, 1:
            p.sharded.execute(f"CREATE INDEX part_{i} ON firm_{i} (code);"
                              f"ALTER INDEX stepwise ATTACH PARTITION part_{i}")
        p.sharded.execute("DROP INDEX stepwise")
        with c.connect(2) as reader, concurrent.futures.ThreadPoolExecutor() as pool:
            reader.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT")
            build = pool.submit(c.execute, 1, "CREATE INDEX CONCURRENTLY ON whole.firm (name)")
            try:
                poll("an index on a shard", lambda: p.sharded.execute(
                    "SELECT 1 FROM pg_index WHERE indrelid IN ('firm_0'::regclass,"
                    " 'firm_1'::regclass) AND indisvalid AND NOT indisprimary"))
                equal(p.sharded.execute(DUMPED_AS_PARTITIONS), [])
            finally:
                reader.execute("COMMIT")
            build.result()


@test
def set_tablespace_waits_for_writers_without_a_deadlock(c):
    waiting = ("SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock'"
               " AND query_start < now() - interval '0.3 s'")
    with schema(c, "space", SHOP) as p, concurrent.futures.ThreadPoolExecutor() as pool:
        p.shard("firm")
        for relation, (first, second) in itertools.product(
                ("TABLE space.firm", "INDEX space.firm_pkey"), (TENANTS, TENANTS[::-1])):
            p.sharded.execute(f"BEGIN; UPDATE firm SET name = name WHERE t = {first}")
            move = pool.submit(c.execute, 2,
                               f"BEGIN; ALTER {relation} SET TABLESPACE pg_default; COMMIT")
            poll("its wait", lambda: c.execute(2, waiting))
            p.sharded.execute(f"UPDATE firm SET name = name WHERE t = {second}; COMMIT")
            move.result()
        p.run("CREATE INDEX gone ON firm (name)")
        for kind, name in ("INDEX", "gone"), ("TABLE", "firm"):
            p.sharded.execute(f"BEGIN; DROP {kind} {name} CASCADE")
            move = pool.submit(c.execute, 2,
                               f"ALTER {kind} IF EXISTS space.{name} SET TABLESPACE pg_default")
            poll("its wait", lambda: c.execute(2, waiting))
            p.sharded.execute("COMMIT")
            move.result()


@test
def one_command_can_strip_a_column_and_drop_it(c):
    with schema(c, "stripped", "CREATE TABLE item (t int PRIMARY KEY, a int NOT NULL DEFAULT 1,"
                " b int GENERATED ALWAYS AS (t) STORED, k int NOT NULL DEFAULT 2)") as p:
        p.shard("item")
        p.fail("42703", "ALTER TABLE item DROP a, ALTER a DROP NOT NULL",
               "ALTER TABLE item ALTER absent DROP DEFAULT, DROP IF EXISTS absent")
        p.run("ALTER TABLE item ALTER a DROP NOT NULL, ALTER a DROP DEFAULT, DROP a,"
              " ALTER k DROP NOT NULL", "ALTER TABLE item ALTER b DROP EXPRESSION, DROP b",
              "INSERT INTO item VALUES (1, NULL), (2, DEFAULT)", "TABLE item")


@test
def one_command_can_add_a_column_and_require_it(c):
    with schema(c, "required", SHOP) as p:
        p.shard("firm", "item")
        p.fail("23502", "ALTER TABLE item ADD x int, ALTER x SET NOT NULL")
        for change in ("ADD x int DEFAULT 1, ALTER x SET NOT NULL",
                       "ALTER x DROP NOT NULL, ALTER x SET NOT NULL",
                       "ALTER x SET NOT NULL, DROP x, ADD x int DEFAULT 2"):
            p.run("ALTER TABLE item " + change)
            p.fail("23502", *(f"INSERT INTO item VALUES ({t}, 2, 2, NULL)" for t in TENANTS))
        p.run("ALTER TABLE item SET WITHOUT CLUSTER", "ALTER TABLE item ADD y int DEFAULT 1",
              "ALTER TABLE item ALTER y DROP DEFAULT; CREATE UNIQUE INDEX by_y ON item (t, id, y)",
              "ALTER TABLE item ADD IF NOT EXISTS y int, ALTER y SET NOT NULL,"
              " REPLICA IDENTITY USING INDEX by_y")
    same_schema(c)


@test
def the_distribution_column_can_be_given_its_own_type(c):
    """Migration tools repeat the type whenever they change another property of a column."""
    with schema(c, "retyped", SHOP + "; CREATE TABLE tag (t varchar(9), n int);"
                " INSERT INTO tag VALUES ('a', 1), ('b', 2), ('c', 3)") as p:
        p.shard("firm", "item", "tag")
        p.run("ALTER TABLE item ALTER t TYPE integer USING (t::integer)",
              "ALTER TABLE firm ALTER t TYPE int4, ALTER t SET DEFAULT 5",
              "ALTER TABLE tag ALTER t TYPE varchar(9) USING t, ALTER n TYPE text USING t || n",
              "TABLE tag", "TABLE item", *LISTINGS)
        p.run("CREATE TABLE log (t int, day int) PARTITION BY RANGE (day);"
              " CREATE TABLE log_old PARTITION OF log DEFAULT; INSERT INTO log VALUES (1, 1)")
        p.shard("log")
        p.run("ALTER TABLE log ALTER t TYPE int, ADD n int DEFAULT 2", "TABLE log")
        for table in "ONLY log", "log_old":
            fails("42P16", p.sharded.execute, f"ALTER TABLE {table} ALTER t TYPE int")
        p.fail("23503", "INSERT INTO item VALUES (7, 1, 1)")
        for change in ("varchar(8)", 'varchar(9) COLLATE "C"', "varchar(9) USING upper(t)",
                       "varchar(9) USING t::char(1)", "varchar(9) USING n"):
            error = fails("42P16", p.sharded.execute, "ALTER TABLE tag ALTER t TYPE " + change)
            assert "undistribute_table" in error.hint, change
        error = fails("42P16", p.sharded.execute, "ALTER TABLE tag DROP t")
        assert "undistribute_table" in error.hint
    same_schema(c)


@test
def retyping_the_distribution_column_respects_its_users_and_event_triggers(c):
    retype = "ALTER TABLE tag ALTER t TYPE int"
    with schema(c, "depended", """
            CREATE TABLE tag (t int DEFAULT 1, n int); CREATE TABLE seen (command text);
            CREATE FUNCTION note() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN
                INSERT INTO seen SELECT command_tag || object_identity
                FROM pg_event_trigger_ddl_commands(); END$$""") as p:
        p.shard("tag")
        for user in ("CREATE VIEW v AS SELECT t FROM tag", "CREATE POLICY p ON tag USING (t = 1)",
                     "CREATE FUNCTION f() RETURNS int RETURN (SELECT max(t) FROM tag)",
                     "CREATE TRIGGER g BEFORE UPDATE OF t ON tag FOR EACH ROW"
                     " EXECUTE FUNCTION suppress_redundant_updates_trigger()",
                     "ALTER TABLE tag ADD g int GENERATED ALWAYS AS (t + 1) STORED",
                     "CREATE TABLE nested (r tag)"):
            p.fail("0A000", f"{user}; {retype}")
        p.run("CREATE VIEW v AS TABLE tag",
              retype + ", DROP n CASCADE, ADD g int GENERATED ALWAYS AS (t + 1) STORED",
              "ALTER TABLE tag DROP g",
              "BEGIN; CREATE EVENT TRIGGER note ON ddl_command_end EXECUTE FUNCTION note()",
              retype, "ALTER TABLE tag SET (fillfactor = 50)", "TABLE seen", "ROLLBACK")


@test
def alter_table_refuses_a_table_whose_shards_are_in_use(c):
    with schema(c, "in_use", """
            CREATE TABLE firm (t int PRIMARY KEY); INSERT INTO firm VALUES (1), (3), (4);
            CREATE TABLE item (t int NOT NULL,
                CONSTRAINT owned FOREIGN KEY (t) REFERENCES firm INITIALLY DEFERRED)""") as p:
        p.shard("firm", "item")
        for t, change in itertools.product(TENANTS, (
                "ALTER t TYPE int", "ALTER t SET NOT NULL", "DISABLE TRIGGER ALL", "ADD n int",
                "ALTER CONSTRAINT owned NOT DEFERRABLE", "ADD UNIQUE (t)", "OWNER TO keeper")):
            p.fail("55006", f"INSERT INTO item VALUES ({t}); ALTER TABLE item {change}",
                   f"DECLARE k CURSOR FOR SELECT FROM item WHERE t = {t};"
                   f" ALTER TABLE item {change}")
        p.fail("55006", "DELETE FROM firm WHERE t = 4; ALTER TABLE item DROP CONSTRAINT owned")
        p.run("INSERT INTO item VALUES (1), (3); SET CONSTRAINTS ALL IMMEDIATE;"
              " ALTER TABLE item DISABLE TRIGGER ALL")


@test
def one_command_adds_a_column_with_not_null_and_an_identity(c):
    identity = "ALTER {0} ADD GENERATED ALWAYS AS IDENTITY"
    add = "ALTER TABLE item ADD {0} int {1}, ALTER {0} SET NOT NULL, " + identity
    with schema(c, "numbered", "CREATE TABLE item (t int)") as p:
        p.shard("item")
        p.fail("55000", "ALTER TABLE item ADD k int, " + identity.format("k"))
        p.run(add.format("k", ""), add.format("m", "NULL"),
              "INSERT INTO item VALUES (1), (3)", "TABLE item")
        p.fail("23502", add.format("n", ""),
               "INSERT INTO item OVERRIDING SYSTEM VALUE VALUES (3, NULL, 1)")
    same_schema(c)


@test
def cluster_remembers_the_index_of_a_sharded_table(c):
    with schema(c, "ordered", """
            CREATE TABLE item (t int, n int); CREATE INDEX rising ON item (n);
            CREATE INDEX partial ON item (n) WHERE n > 0""", changes_shards=True) as p:
        p.shard("item")
        p.fail("42704", "CLUSTER item")
        p.fail("0A000", "CLUSTER item USING partial")
        p.run("CLUSTER item USING rising",
              "INSERT INTO item VALUES (1, 3), (1, 1), (1, 2), (3, 3), (3, 1), (3, 2)",
              "CLUSTER item")
        orders = [p.sharded.value("SELECT array_agg(n) FROM item WHERE t = $1", t) for t in TENANTS]
        equal(sorted(orders), ["{1,2,3}", "{3,1,2}"], "only the local shard is sorted")
        p.run("ALTER TABLE item SET WITHOUT CLUSTER")
        p.fail("42704", "CLUSTER item")


@test
def a_select_waits_for_a_resharding_on_another_node(c):
    c.execute(1, "CREATE TABLE awaited AS SELECT g AS t FROM generate_series(1, 9) g")
    c.execute(1, "SELECT nodedb.create_distributed_table('awaited', 't', 2)")
    for count, level in (3, "READ COMMITTED"), (2, "REPEATABLE READ"):
        on_node_2 = c.value(1, "SET LOCAL nodedb.show_shards = on;"
                            " SELECT min(t) FROM awaited WHERE nodedb.table_group(tableoid) = 3")
        with Session(c, 1, "SET nodedb.stop_at = 'shards-taken'") as change, Session(
                c, 2, "SET lock_timeout = '20s'",
                f"SET default_transaction_isolation = '{level}'") as reader:
            change.start(f"BEGIN; SELECT nodedb.change_shard_count('awaited', {count}, false); END")
            stopped(c, 1, "shards-taken", change.pid)
            # A pipeline cannot release its locks, and need not do so for a local shard.
            reader.connection.pipeline(
                ("SELECT 1 / count(*) FROM awaited WHERE t = $1", on_node_2), "SELECT 1")
            wait_until_blocked(c, reader.start("SELECT count(*) FROM awaited"), change)
            release(c, 1, "shards-taken")
            equal((change.end(), reader.end()), ("ok", "ok"), level)
            equal(reader.rows, [("9",)])
    c.execute(1, "DROP TABLE awaited")


@test
def min_and_max_can_share_a_subquery(c):
    """If min() and max() choose different forms of a subquery, PostgreSQL discards both."""
    with schema(c, "lost", "CREATE TABLE item (t int, id int PRIMARY KEY, k int UNIQUE, v int);"
                " CREATE INDEX ON item (t)") as p:
        p.shard("item")
        query = ("SELECT min(t), max(k) FROM item"
                 " WHERE v > 3 OR EXISTS (SELECT FROM item i WHERE i.t = item.v)")
        for rows, gaps in itertools.product((20, 40, 80, 160), (2, 5, 9)):
            p.run(f"TRUNCATE item; INSERT INTO item SELECT g % 8, g, nullif(g, g - g % {gaps}),"
                  f" g % 7 FROM generate_series(1, {rows}) g; ANALYZE item")
            for cost in 0.0025, 0.01, 0.001:
                p.run(f"SET cpu_operator_cost = {cost}")
                equal(outcome(p.sharded, query), outcome(p.plain, query.replace("(k)", "(k + 0)")))


@test
def a_definition_can_qualify_its_columns(c):
    with schema(c, "qualified", "CREATE TABLE item (t int PRIMARY KEY, n int);"
                " INSERT INTO item SELECT g, g FROM generate_series(1, 9) g") as p:
        p.shard("item")
        p.run("CREATE FUNCTION is_fine(item) RETURNS bool IMMUTABLE RETURN true")
        for sql in ("CREATE INDEX ON item (is_fine(item))",
                    "CREATE INDEX CONCURRENTLY ON item (n) WHERE is_fine(item.*)",
                    "ALTER TABLE item ADD CHECK (is_fine(item))"):
            fails("0A000", p.sharded.execute, sql)
        p.run(*("ALTER TABLE item " + change for change in (
            'ADD CHECK ("item"."n" > 0)', 'ADD "order" int CHECK (qualified.item.order > 0)',
            "ADD CONSTRAINT late CHECK (item.n < 99) NOT VALID", "VALIDATE CONSTRAINT late",
            "ALTER n TYPE bigint USING item.n + 1", "ADD EXCLUDE (t WITH =) WHERE (item.n > 0)",
            "ADD twice int GENERATED ALWAYS AS (item.n * 2) STORED",
            "ADD item int CHECK (item > 0)", "ADD CHECK (item.item < 9 AND item <> 5)")))
        p.run("CREATE INDEX CONCURRENTLY ON item ((item.n + 1)) WHERE item.n > 0", "TABLE item",
              "SELECT pg_get_constraintdef(oid) FROM pg_constraint"
              " WHERE conrelid = 'item'::regclass", LISTINGS[1])
        p.fail("23514", *(f"UPDATE item SET n = 0 WHERE t = {t}" for t in TENANTS))
        p.fail("42P01", "ALTER TABLE item ADD CHECK (other.n > 0)")


@test
def hidden_foreign_keys_take_no_generated_names(c):
    keys = ("SELECT conname, pg_get_constraintdef(oid) FROM pg_constraint"
            " WHERE conrelid = 'item'::regclass")
    with schema(c, "unnamed", "CREATE TABLE firm (t int PRIMARY KEY)") as p:
        p.shard("firm")
        for is_sharded in False, True:
            p.run("CREATE TABLE item (t int, n int CONSTRAINT own REFERENCES firm)")
            if is_sharded:
                p.shard("item")
            p.fail("42704", "ALTER TABLE item VALIDATE CONSTRAINT item_n_fkey")
            for change in ("DROP CONSTRAINT IF EXISTS item_n_fkey",
                           "ADD FOREIGN KEY (n) REFERENCES firm",
                           "ADD FOREIGN KEY (n) REFERENCES firm ON DELETE CASCADE NOT VALID",
                           "VALIDATE CONSTRAINT item_n_fkey1", "RENAME n TO former",
                           "ALTER former TYPE bigint", "ADD m int REFERENCES firm REFERENCES firm",
                           "ADD n int REFERENCES firm", "DROP CONSTRAINT item_n_fkey2"):
                p.run("ALTER TABLE item " + change, keys)
            same_schema(c)
            p.run("DROP TABLE item")
        p.run("CREATE TABLE late (t int PRIMARY KEY)",
              "CREATE TABLE item (n int REFERENCES late, m int REFERENCES late)")
        p.shard("late")
        p.fail("42704", "ALTER TABLE item VALIDATE CONSTRAINT item_m_fkey1")
        p.run("ALTER TABLE item RENAME TO old", "CREATE TABLE item (n int REFERENCES late)", keys)


@test
def the_shards_of_a_new_partition_take_no_names_of_foreign_keys(c):
    with schema(c, "monthly", "CREATE TABLE log (t int, d int, PRIMARY KEY (t, d))"
                " PARTITION BY LIST (d); CREATE TABLE one PARTITION OF log FOR VALUES IN (1)") as p:
        p.shard("log")
        p.run("CREATE TABLE item (t int, d int, FOREIGN KEY (t, d) REFERENCES log)",
              "CREATE TABLE two PARTITION OF log FOR VALUES IN (2)",
              "CREATE TABLE three PARTITION OF log FOR VALUES IN (3)",
              "ALTER TABLE item ADD FOREIGN KEY (t, d) REFERENCES log",
              "SELECT conname FROM pg_constraint WHERE conrelid = 'item'::regclass"
              " AND conparentid = 0", "ALTER TABLE item ALTER t TYPE bigint")


@test
def an_index_can_name_the_default_tablespace(c):
    with schema(c, "spaced", "CREATE TABLE item (t int, n int)") as p:
        p.shard("item")
        p.run("CREATE INDEX ON item (n) TABLESPACE pg_default",
              "CREATE UNIQUE INDEX ON item (n) TABLESPACE pg_default",
              "CREATE INDEX CONCURRENTLY ON item (n) TABLESPACE pg_default",
              "ALTER TABLE item ADD PRIMARY KEY (t) USING INDEX TABLESPACE pg_default",
              "ALTER TABLE item ADD m int UNIQUE USING INDEX TABLESPACE pg_default",
              "SET default_tablespace = pg_default", "CREATE INDEX ON item (m)",
              "CREATE UNIQUE INDEX CONCURRENTLY ON item (m)", "ALTER TABLE item ADD UNIQUE (t, n)",
              "ALTER TABLE item ALTER n TYPE bigint", LISTINGS[1])


@test
def alter_index_reaches_the_shards(c):
    of_parts = ("SELECT DISTINCT reloptions, reltablespace <> 0"
                " FROM pg_partition_tree('retuned.by_n') JOIN pg_class ON oid = relid")
    with schema(c, "retuned", "CREATE TABLE item (t int, n int)") as p:
        p.shard("item")
        p.sharded.execute("SET allow_in_place_tablespaces = on")
        p.sharded.execute("CREATE TABLESPACE roomy LOCATION ''")
        for unique, kind in ("", "TABLE"), ("UNIQUE", "INDEX"):
            p.run(f"CREATE {unique} INDEX by_n ON item (n) WITH (deduplicate_items = off)",
                  f"ALTER {kind} by_n SET (fillfactor = 60), RESET (deduplicate_items)",
                  f"ALTER {kind} by_n SET TABLESPACE roomy", LISTINGS[1])
            p.fail("22023", "ALTER INDEX by_n SET (fillfactor = 1)")
            equal(sorted(c.execute(node, of_parts) for node in c),
                  [[("{fillfactor=60}", moved)] for moved in "ft"])
            equal(p.sharded.execute(DUMPED_AS_PARTITIONS), [])
            p.run("DROP INDEX by_n")
        p.sharded.execute("DROP TABLESPACE roomy")


@test
def a_tablespace_need_not_exist_on_other_nodes(c):
    with schema(c, "lone", "CREATE TABLE item (t int, n int); CREATE TABLE flat (n int)") as p:
        p.shard("item")
        p.sharded.execute("SET allow_in_place_tablespaces = on")
        p.sharded.execute("CREATE TABLESPACE lone LOCATION ''")
        p.run("SET temp_tablespaces = lone",
              "INSERT INTO item SELECT g, g FROM generate_series(1, 9) g", "TABLE item",
              *(f"CREATE {unique} INDEX CONCURRENTLY ON {table} (n) TABLESPACE lone"
                for unique in ("", "UNIQUE") for table in ("item", "flat")),
              "SELECT indexname, tablespace FROM pg_indexes WHERE schemaname = 'lone'")
        equal(p.sharded.execute(DUMPED_AS_PARTITIONS), [])
        p.run("DROP TABLE item, flat", "RESET temp_tablespaces")
        p.sharded.execute("DROP TABLESPACE lone")


@test
def a_distribution_column_must_be_hashable_throughout(c):
    with schema(c, "hashed", "CREATE TYPE pair AS (a int, b point); CREATE TABLE one (t json[]);"
                " CREATE TABLE two (t pair)") as p:
        for table in "one", "two":
            fails("0A000", p.shard, table)


@test
def a_listing_without_system_schemas_omits_nodedb(c):
    def shows_nodedb(sql, *parameters):
        schemas = c.execute(2, sql, *parameters)
        assert ("pg_catalog",) in schemas, sql
        return ("nodedb",) in schemas

    for listing in ("SELECT table_schema FROM information_schema.tables",
                    "SELECT schemaname FROM pg_tables", "SELECT nspname FROM pg_namespace"):
        assert shows_nodedb(listing)
        for condition in ("{} <> 'information_schema'", "{} NOT IN ('x', 'information_schema')",
                          "NOT {} IN ('information_schema', 'x')",
                          "{}::text NOT LIKE 'information_schema'"):
            sql = listing + " WHERE " + condition.format(listing.split()[1])
            assert not shows_nodedb(sql), sql
    sql = "SELECT schemaname FROM pg_stat_all_tables WHERE schemaname <> 'information_schema'"
    assert shows_nodedb(sql + " AND schemaname IN ('nodedb', 'pg_catalog')")
    assert shows_nodedb(sql + " AND schemaname IN ($1, 'pg_catalog')", "nodedb")
    assert shows_nodedb(sql + " AND n_dead_tup >= 0")
    assert shows_nodedb("SET LOCAL search_path = nodedb;" + sql)
    assert shows_nodedb("SET LOCAL nodedb.show_shards = on;" + sql)
    c.execute(2, "CREATE TABLE noted AS SELECT nspname FROM pg_namespace")
    assert shows_nodedb("SELECT nspname FROM noted JOIN pg_namespace USING (nspname)"
                        " WHERE nspname <> 'information_schema'")
    c.execute(2, "DROP TABLE noted")


@test
def a_search_by_name_alone_omits_the_relations_of_nodedb(c):
    c.execute(1, "CREATE TABLE votes (n int UNIQUE)")
    for source, name, schema in (
            ("information_schema.tables", "table_name", "table_schema"),
            ("information_schema.columns", "table_name", "table_schema"),
            ("information_schema.table_constraints", "table_name", "table_schema"),
            ("information_schema.tables JOIN information_schema.columns"
             " USING (table_schema, table_name)", "table_name", "table_schema"),
            ("pg_tables", "tablename", "schemaname"),
            ("(SELECT * FROM pg_tables) t", "tablename", "schemaname"),
            ("pg_class JOIN pg_namespace n ON n.oid = relnamespace", "relname", "nspname")):
        query = f"SELECT {schema} FROM {source} WHERE "
        for condition in "{} = $1", "lower({}) LIKE $1", "{} IN ($1, 'sessions')":
            equal(c.execute(2, query + condition.format(name), "votes"), [("public",)], query)
        assert c.execute(2, query + f"{name} = $1 AND {schema} = $2", "votes", "nodedb"), query
    gnucash = "SELECT oid::regclass FROM pg_class WHERE relname !~ '^(pg|sql)_' AND relkind = 'r'"
    equal([name for name, in c.execute(2, gnucash) if "votes" in name], ["votes"])
    equal(c.value(2, "SELECT count(age(relfrozenxid)) FROM pg_class WHERE relname = 'votes'"), "2")
    for orphans in ("LEFT JOIN pg_class c ON c.oid = attrelid WHERE coalesce(relname, '') = ''",
                    "WHERE NOT EXISTS (SELECT FROM pg_class WHERE oid = attrelid AND relname > '')",
                    "WHERE attrelid NOT IN (SELECT oid FROM pg_class WHERE relname > '')"):
        equal(c.execute(2, "SELECT FROM pg_attribute " + orphans), [], orphans)
    equal(c.value(2, "SELECT EXISTS (SELECT FROM pg_class WHERE relname = 'sessions')"), "f")
    for query in ("pg_attribute WHERE attnum > 0"
                  " AND attrelid = (SELECT oid FROM pg_class WHERE relname = 'votes')",
                  "(VALUES ('votes')) v (n) LEFT JOIN pg_class ON relname = n",
                  "pg_class c FULL JOIN pg_index ON c.oid = indexrelid WHERE relname = 'votes'",
                  "pg_type WHERE typname IN ('votes', 'sessions')",
                  "pg_constraint WHERE conname IN ('votes_pkey', 'votes_n_key')"):
        equal(c.value(2, "SELECT count(*) FROM " + query), "1", query)
    equal(c.execute(2, "SELECT FROM pg_type LEFT JOIN pg_class c ON relname = typname"
                       " WHERE typrelid <> 0 AND c.oid IS NULL"), [])
    c.execute(1, """CREATE VIEW found AS SELECT FROM pg_tables WHERE tablename = 'votes';
                    CREATE MATERIALIZED VIEW kept AS SELECT FROM pg_class WHERE relname = 'votes';
                    REFRESH MATERIALIZED VIEW kept""")
    equal([c.value(2, "SELECT count(*) FROM " + view) for view in ("found", "kept")], ["1", "1"])
    c.execute(1, "DROP VIEW found; DROP MATERIALIZED VIEW kept")
    many = " OR ".join(f"relname = 'absent{i}'" for i in range(10000))
    equal(c.execute(2, "SELECT FROM pg_class WHERE " + many), [])
    plan = c.execute(2, "EXPLAIN SELECT relname FROM pg_class WHERE relname LIKE 'abc%'")
    assert "Index Cond" in str(plan), plan
    c.execute(1, "DROP TABLE votes")


@test
def a_cascade_does_not_drop_a_table_for_its_distribution_column(c):
    create = """CREATE SCHEMA kinds; CREATE SCHEMA app; CREATE DOMAIN kinds.region AS int;
                CREATE TABLE app.event (r kinds.region);
                CREATE TABLE app.timed (r kinds.region, day int) PARTITION BY LIST (day);
                CREATE TABLE app.today PARTITION OF app.timed DEFAULT"""
    for table in "event", "timed":
        c.execute(1, create)
        c.execute(1, "SELECT nodedb.create_distributed_table($1, 'r', 2)", "app." + table)
        for command in "DOMAIN kinds.region", "SCHEMA kinds":
            fails("2BP01", c.execute, 2, "DROP %s CASCADE" % command)
        c.execute(2, "DROP SCHEMA kinds, app CASCADE")
    c.execute(1, """CREATE TABLE base (a int); CREATE VIEW shape AS TABLE base;
                    CREATE TABLE by_row (r shape)""")
    c.execute(1, "SELECT nodedb.create_distributed_table('by_row', 'r', 2)")
    for command in "DROP TABLE base", "ALTER TABLE base DROP a":
        fails("2BP01", c.execute, 2, command + " CASCADE")
    c.execute(2, "DROP TABLE IF EXISTS absent, base, by_row CASCADE")


@test
def changes_that_would_miss_the_shards_or_stored_rows_are_refused(c):
    trigger = ("CREATE OR REPLACE TRIGGER once BEFORE UPDATE ON inner_one FOR EACH %s"
               " EXECUTE FUNCTION suppress_redundant_updates_trigger()")
    c.execute(1, "CREATE TABLE inner_one (k int); CREATE TABLE outer_one (r inner_one)")
    c.execute(1, "SELECT nodedb.create_distributed_table('inner_one', 'k', 2)")
    for level in "STATEMENT", "STATEMENT", "ROW", "ROW":
        c.execute(2, trigger % level)
    fails("0A000", c.execute, 2, trigger % "STATEMENT")
    c.execute(1, "CREATE DOMAIN five AS int DEFAULT 5")
    for column in "int DEFAULT 5", "five", "serial", "int GENERATED ALWAYS AS IDENTITY":
        fails("0A000", c.execute, 2, "ALTER TABLE inner_one ADD n " + column)
    c.execute(2, "ALTER TABLE inner_one ADD n int, ADD m int DEFAULT NULL")
    c.execute(2, "DROP TABLE outer_one, inner_one; DROP DOMAIN five")


@test
def grouping_by_a_cast_of_the_key_unites_the_shards(c):
    c.execute(1, """CREATE TABLE padded AS SELECT rpad('a', g % 8 + 1) AS k
                    FROM generate_series(1, 800) g""")
    c.execute(1, "SELECT nodedb.create_distributed_table('padded', 'k', 4)")
    for node in c:
        c.execute(node, "ANALYZE padded")
        equal(c.execute(node, "SELECT count(*) FROM padded GROUP BY k::bpchar"), [("800",)])
    c.execute(1, "DROP TABLE padded")


@test
def the_thresholds_of_jit_grow_with_the_number_of_shards(c):
    def explain():
        return json.loads(s.value("EXPLAIN (FORMAT JSON) SELECT * FROM compiled WHERE n > 0"))[0]

    def options(share):
        """With all three thresholds at this share of the plan's cost."""
        for name in "jit_above_cost", "jit_inline_above_cost", "jit_optimize_above_cost":
            s.execute(f"SET {name} = {cost * share}")
        return explain().get("JIT", {}).get("Options")

    with c.connect(1) as s:
        if s.value("SELECT pg_jit_available()") != "t":
            skip("this server has no JIT compiler")
        s.execute("CREATE TABLE compiled (id int, n int)")
        s.execute("SELECT nodedb.create_distributed_table('compiled', 'id', 8)")
        s.execute("SET nodedb.pushdown = off; SET seq_page_cost = 1e7")
        equal(explain()["JIT"]["Options"],
              {"Inlining": False, "Optimization": False, "Expressions": True, "Deforming": True})
        cost = explain()["Plan"]["Total Cost"]
        equal(options(1 / 7), None)
        equal(set(options(1 / 9).values()), {True})
        s.execute("DROP TABLE compiled")


@test
def shards_get_the_planner_hints_of_their_table(c):
    def hints():
        return c.execute(2, """SET LOCAL nodedb.show_shards = on; ANALYZE hinted;
            SELECT DISTINCT n_distinct, (SELECT min(attstattarget) FROM pg_attribute
                                         WHERE attrelid::regclass::text ~ '^hinted_.*_idx')
            FROM pg_stats WHERE tablename ~ '^hinted_[0-9]+$' AND attname = 'n'""")

    c.execute(1, """CREATE TABLE hinted AS SELECT g t, g n, g gone FROM generate_series(1, 99) g;
                    ALTER TABLE hinted ALTER gone SET (n_distinct = 3);
                    ALTER TABLE hinted DROP gone;
                    CREATE INDEX hinted_idx ON hinted ((n + 1));
                    ALTER TABLE hinted ALTER n SET (n_distinct = 7);
                    ALTER INDEX hinted_idx ALTER 1 SET STATISTICS 333""")
    for call in "create_distributed_table('hinted', 't', 2)", "change_shard_count('hinted', 4)":
        c.execute(1, "SELECT nodedb." + call)
        equal(hints(), [("7", "333")])
    c.execute(1, "ALTER TABLE hinted ALTER n RESET (n_distinct);"
                 " ALTER INDEX hinted_idx ALTER 1 SET STATISTICS 44")
    equal(hints(), [("-1", "44")])
    c.execute(1, "DROP TABLE hinted")


@test
def sharding_warns_about_a_trigger_in_c(c):
    c.execute(1, """CREATE EXTENSION tcn; CREATE TABLE watched (t int PRIMARY KEY);
                    CREATE TRIGGER tell AFTER INSERT ON watched
                        FOR EACH ROW EXECUTE FUNCTION triggered_change_notification()""")
    c.execute(1, "SELECT nodedb.create_distributed_table('watched', 't', 2)")
    assert 'trigger "tell" will see the shards of table "watched"' in c.log(1)
    c.execute(1, "DROP TABLE watched; DROP EXTENSION tcn")


@test
def indexes_with_long_names_are_built_in_parallel(c):
    def build(table):
        c.execute(1, f"CREATE INDEX ON parallel.{table} (t)")

    tables = [letter * 58 for letter in "abc"]
    with schema(c, "parallel", "") as p, concurrent.futures.ThreadPoolExecutor() as pool:
        for table in tables:
            p.run(f"CREATE TABLE {table} AS SELECT generate_series(1, 4) t")
            p.shard(table)
        for _ in range(4):
            list(pool.map(build, tables))


@test
def a_large_table_can_be_restored_in_batches(c):
    with open(os.path.join(ROOT, "docs/migrating.md")) as manual:
        program = re.search(r"awk '(.*?)'", manual.read(), re.S)[1].replace("100000", "100")
    insert = "INSERT INTO log VALUES ('\nCOPY this" + "\n" * 200 + "');\n"
    equal(subprocess.check_output(["awk", program], input=insert, text=True), insert)
    with schema(c, "large", "CREATE TABLE log AS SELECT 'COPY ' || repeat('x', 1500) line,"
                " generate_series(1, 2000) t") as p:
        p.shard("log")
        text = "SET nodedb.max_transaction_size = 1;\n" + client("pg_dump", "-anlarge", c.dsn(2))
        p.sharded.execute("TRUNCATE log")
        refused = subprocess.run([BIN + "/psql", "-X", c.dsn(1)], input=text, text=True,
                                 capture_output=True)
        assert "too much data" in refused.stderr, refused.stderr
        client("psql", "-Xq", "-v", "ON_ERROR_STOP=1", c.dsn(1),
               text=subprocess.check_output(["awk", program], input=text, text=True))
        p.run("TABLE log")
    for setting, limit in (("", "1TB"), ("SET ROLE keeper", "4GB"),
                           ("SET nodedb.max_transaction_size = '4GB'", "4GB")):
        with c.connect(1) as restore:
            restore.execute("SET check_function_bodies = off; SET row_security = off;" + setting)
            equal(restore.value("SHOW nodedb.max_transaction_size"), limit, setting)


@test
def a_partition_is_restored_while_its_parent_gets_a_key(c):
    """These are the steps of two jobs of pg_restore."""
    waiting = ("SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock'"
               " AND query ~ '^ALTER' AND query_start < now() - interval '0.3 s'")
    with schema(c, "jobs", "CREATE TABLE log (t int NOT NULL) PARTITION BY LIST (t);"
                " CREATE TABLE one PARTITION OF log FOR VALUES IN (1)"):
        preamble = re.findall(r"(?m)^(?:SET|SELECT) .*", client("pg_dump", "-anjobs", c.dsn(1)))
        for node, key in (1, "PRIMARY KEY"), (2, "UNIQUE"):
            with c.connect(1) as loader, c.connect(node) as indexer, \
                    concurrent.futures.ThreadPoolExecutor() as pool:
                for sql in *preamble, "BEGIN", "TRUNCATE ONLY jobs.one":
                    loader.execute(sql)
                adding = pool.submit(indexer.execute, f"ALTER TABLE ONLY jobs.log ADD {key} (t)")
                poll("its wait", lambda: c.execute(node, waiting))
                loader.execute("COPY jobs.one FROM PROGRAM 'echo 1'; COMMIT")
                adding.result()
            equal(c.execute(2, "TABLE jobs.log"), [("1",)])
        c.execute(1, "DROP TABLE jobs.log")


@test
def a_writer_of_a_partition_does_not_deadlock_with_a_change_of_its_parent(c):
    waiting = ("SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query = $1"
               " AND query_start < now() - interval '0.3 s'")

    def interleave(node, command, earlier="SELECT"):
        with c.connect(1) as writer, c.connect(node) as changer, \
                concurrent.futures.ThreadPoolExecutor() as pool:
            writer.execute("BEGIN; DELETE FROM yields.one")
            changer.execute("SET search_path = yields; BEGIN; " + earlier)
            command += "; COMMIT"
            change = pool.submit(changer.execute, command)
            poll("its wait", lambda: change.done() or c.execute(node, waiting, command))
            writer.execute("INSERT INTO yields.log VALUES (1); COMMIT")
            change.result()

    with schema(c, "yields", "CREATE TABLE log (t int) PARTITION BY LIST (t);"
                " CREATE TABLE one PARTITION OF log FOR VALUES IN (1)"):
        for node in 1, 2:
            for command in ("CREATE TABLE two PARTITION OF log FOR VALUES IN (2)",
                            "ALTER TABLE log DETACH PARTITION two",
                            "ALTER TABLE log ATTACH PARTITION two FOR VALUES IN (2)",
                            "DROP TABLE two", "ALTER TABLE ONLY log ALTER t SET DEFAULT 1"):
                interleave(node, command)
            fails("40P01", interleave, node, "ALTER TABLE log ADD n int", "LOCK ONLY log")
        c.execute(1, "DROP TABLE yields.log")


@test
def dropping_a_foreign_key_locks_the_referenced_table_before_its_shards(c):
    c.execute(1, """
        CREATE SCHEMA freed; SET search_path = freed;
        CREATE TABLE owner (id int PRIMARY KEY, n int); INSERT INTO owner VALUES (1, 0);
        CREATE TABLE log (owner int REFERENCES owner, d int) PARTITION BY LIST (d);
        CREATE TABLE old PARTITION OF log FOR VALUES IN (1);
        CREATE TABLE note (owner int REFERENCES owner)""")
    c.execute(1, "SELECT nodedb.create_distributed_table('freed.owner', 'id', 8)")
    for shard_count in 16, 4, 16:
        c.execute(1, "VACUUM pg_depend, pg_constraint")  # later rows fill the gaps
        c.execute(1, "SELECT nodedb.change_shard_count('freed.owner', $1)", shard_count)
        for command in "DROP TABLE note", "ALTER TABLE log DETACH PARTITION old":
            with Sessions(c) as s:
                writer = s.on(2, "BEGIN; UPDATE freed.owner SET n = 1 WHERE id = 1")
                changer = s.on(1, "BEGIN; SET search_path = freed")
                changer.wait_for(writer, command)
                equal([wait[1] for wait in changer.waits_shown()], ["freed.owner"], command)
                equal(c.execute(1, "SELECT relation::regclass FROM pg_locks WHERE pid = $1 AND"
                                " relation::regclass::text ~ 'owner_[0-9]+$'", changer.pid), [])
                writer.run("UPDATE freed.owner SET n = 2; COMMIT")
                equal(changer.outcome(), "ok", command)
    c.execute(1, "DROP SCHEMA freed CASCADE")


@test
def partitions_come_and_go_beside_a_writer_of_another_one(c):
    with schema(c, "beside", "CREATE TABLE log (t int, d int) PARTITION BY LIST (d);"
                " CREATE TABLE one PARTITION OF log FOR VALUES IN (1);"
                " CREATE TABLE rest PARTITION OF log DEFAULT"):
        for node in 1, 2:
            with c.connect(1) as writer:
                writer.execute("INSERT INTO beside.one VALUES (1, 1)")  # caches the bounds
                writer.execute("BEGIN; INSERT INTO beside.one VALUES (2, 1)")
                c.execute(node, "SET search_path = beside; SET lock_timeout = '10 s';"
                          " CREATE TABLE two PARTITION OF log FOR VALUES IN (2);"
                          " ALTER TABLE log DETACH PARTITION two;"
                          " ALTER TABLE log ATTACH PARTITION two FOR VALUES IN (2); DROP TABLE two")
                writer.execute("INSERT INTO beside.log VALUES (3, 2); DELETE FROM beside.rest;"
                               " COMMIT")
        equal(c.value(2, "SELECT sum(t) FROM beside.log"), "6")
        c.execute(1, "DROP TABLE beside.log")


@test
def an_incompletely_restored_key_stops_writers(c):
    with schema(c, "mixed", SHOP + """; DROP TABLE item; CREATE TABLE city (id int PRIMARY KEY);
            ALTER TABLE firm ADD city int REFERENCES city""") as p:
        p.shard("firm")
        sections = [client("pg_dump", "-nmixed", "--section", section, c.dsn(2) + options)
                    for section, options in (("pre-data", " options=-cnodedb.show_shards=on"),
                                             ("data", ""), ("post-data", ""))]
        client("psql", "-Xq", "-v", "ON_ERROR_STOP=1", c.dsn(1),
               text="DROP SCHEMA mixed CASCADE;" + "".join(sections))
        for sql in ("INSERT INTO firm VALUES (3, 'again')", "UPDATE firm SET t = 3",
                    "COPY firm FROM '/dev/null'"):
            fails("55000", p.sharded.execute, sql)
        p.run("TABLE firm", "ALTER TABLE firm DROP CONSTRAINT firm_pkey, ADD PRIMARY KEY (t)")
        p.fail("23505", "INSERT INTO firm VALUES (3, 'again')")
        p.fail("23503", "UPDATE firm SET city = 1")


@test
def rows_that_violate_an_unvalidated_check_stay(c):
    with schema(c, "unchecked", "CREATE TABLE old AS SELECT generate_series(1, 4) t, -1 v;"
                "ALTER TABLE old ADD CONSTRAINT positive CHECK (v > 0) NOT VALID") as p:
        p.shard("old")
        p.run("SELECT * FROM old WHERE v < 0")
        p.sharded.execute("SET nodedb.shard_online_size = 0")
        p.sharded.execute("SELECT nodedb.change_shard_count('old', 4, false)")
        p.run("SELECT * FROM old WHERE v < 0")
        p.fail("23514", "ALTER TABLE old VALIDATE CONSTRAINT positive")
        dump_and_restore(c, "unchecked")
        p.run("TABLE old")


@long_test
def hidden_objects_take_no_names_from_a_dump(c):
    log, day = "log" * 11, "day" * 11
    with schema(c, "crowded", f"""CREATE TABLE firm (t int PRIMARY KEY);
            CREATE TABLE item (t int REFERENCES firm REFERENCES firm ON DELETE CASCADE);
            CREATE TABLE {log} (t int, {day} int, UNIQUE (t, {day})) PARTITION BY LIST ({day});
            CREATE TABLE {log}_a PARTITION OF {log} FOR VALUES IN (1);
            CREATE TABLE {log}_b PARTITION OF {log} DEFAULT""") as p:
        p.shard("firm", log)
        client("psql", "-Xq", "-v", "ON_ERROR_STOP=1", c.dsn(1),
               text="DROP SCHEMA crowded CASCADE;" + client("pg_dump", "-ncrowded", c.dsn(2)))
        p.run("ALTER TABLE item RENAME CONSTRAINT item_t_fkey TO item_t_fkey2",
              LISTINGS[1], LISTINGS[-1])
    same_schema(c)


@test
def a_dump_that_is_older_than_the_shards_fails(c):
    with schema(c, "stale", SHOP) as p, c.connect(1) as old:
        p.shard("item")
        snapshot = old.value("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_export_snapshot()")
        p.sharded.execute("SELECT nodedb.change_shard_count('item', 4, false)")
        dump = subprocess.run([BIN + "/pg_dump", "-snstale", "--snapshot", snapshot, c.dsn(1)],
                              text=True, capture_output=True)
        equal((dump.returncode, "could not serialize" in dump.stderr), (1, True), dump.stderr)


@test
def a_renamed_table_makes_room_for_another(c):
    with schema(c, "renamed", "CREATE TABLE log AS SELECT generate_series(1, 4) t") as p:
        p.shard("log")
        p.run("ALTER TABLE log RENAME TO old", "CREATE TABLE log AS SELECT t + 1 AS t FROM old")
        p.shard("log")
        dump_and_restore(c, "renamed")
        p.run("TABLE log", "TABLE old", LISTINGS[0])
        equal(c.execute(2, "SELECT pg_partition_root('renamed.log_0'),"
                        " pg_partition_root('renamed.log_v2_0')"), [("renamed.old", "renamed.log")])


@test
def grants_on_shards_and_functions_keep_their_meaning(c):
    with schema(c, "direct", SHOP + "; GRANT USAGE ON SCHEMA direct TO PUBLIC;"
                "ALTER TABLE item ENABLE ROW LEVEL SECURITY", changes_shards=True) as p:
        p.shard("item")
        p.sharded.execute("ALTER TABLE item_0 DISABLE ROW LEVEL SECURITY;"  # as in release 0.6
                          "GRANT SELECT ON item_0 TO keeper; GRANT ALL ON item TO reader;"
                          "REVOKE INSERT ON item FROM reader;"
                          "CREATE POLICY p ON item_1 USING (false)")
        equal(len(c.execute(2, "SET ROLE keeper; TABLE direct.item_0")), 1)
        fails("42501", c.execute, 2, "SET ROLE reader; TABLE direct.item_0")
        p.run("ALTER TABLE item DISABLE ROW LEVEL SECURITY")
        equal(c.execute(2, "SET ROLE reader; TABLE direct.item_1"), [])
        functions = ("ALL ON ROUTINE"
                     " nodedb.create_distributed_table(regclass, name, int, regclass),"
                     " nodedb.change_shard_count, nodedb.shard_table")
        p.sharded.execute(f"REVOKE {functions} FROM PUBLIC")
        for call in ("change_shard_count('item', 3, false)",
                     "create_distributed_table('firm', 't', shard_count => 2)"):
            error = outcome(p.sharded, "SET ROLE keeper; SELECT nodedb." + call)
            equal("denied for function" in error[1], True)
        p.sharded.execute(f"GRANT {functions} TO PUBLIC")
    same_schema(c)


@test
def a_load_can_ask_for_frozen_rows(c):
    with schema(c, "frozen", "CREATE TABLE loaded (t int)") as p:
        p.shard("loaded")
        p.run("TRUNCATE loaded; COPY loaded FROM PROGRAM 'seq 9' (FREEZE)",
              "SELECT sum(t) FROM loaded")


@test
def errors_name_the_table_and_its_constraints(c):
    with schema(c, "failing", SHOP + """;
            CREATE FUNCTION caught(sql text, OUT c text, OUT t text) LANGUAGE plpgsql AS $$ BEGIN
                EXECUTE sql;
            EXCEPTION WHEN OTHERS THEN GET STACKED DIAGNOSTICS c = CONSTRAINT_NAME, t = TABLE_NAME;
            END $$""") as p:
        p.shard("firm", "item")
        for t in TENANTS:
            p.fail("23505", f"INSERT INTO firm VALUES ({t}, 'x')",
                   f"INSERT INTO item VALUES ({t}, 2, 1)",
                   f"COPY firm FROM PROGRAM 'echo {t},x' CSV")
            p.fail("23502", f"UPDATE firm SET name = NULL WHERE t = {t}")
            p.fail("23514", f"UPDATE firm SET name = '' WHERE t = {t}",
                   f"ALTER TABLE firm ADD CHECK (t <> {t})")
            p.fail("23503", f"INSERT INTO item VALUES ({t + 1}, 1)",
                   f"DELETE FROM firm WHERE t = {t}",
                   f"SET CONSTRAINTS item_t_fkey DEFERRED; DELETE FROM firm WHERE t = {t}")
            p.run(f"SELECT caught('INSERT INTO item VALUES ({t}, 1)'),"
                  f" caught('DELETE FROM firm WHERE t = {t}')", f"INSERT INTO item VALUES ({t}, 2)")
            p.fail("23505", "CREATE UNIQUE INDEX once ON item (t)",
                   f"CREATE UNIQUE INDEX CONCURRENTLY once{t} ON item (t)")
            p.run("DELETE FROM item WHERE id = 2")


@test
def a_renamed_constraint_gives_up_its_old_name(c):
    with schema(c, "relabeled", SHOP + """;
            CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''no''; END';
            CREATE CONSTRAINT TRIGGER audit AFTER DELETE ON item DEFERRABLE
                FOR EACH ROW EXECUTE FUNCTION refuse()""") as p:
        p.shard("firm", "item")
        p.run("ALTER TABLE item RENAME CONSTRAINT item_t_fkey TO owned",
              "ALTER TABLE item RENAME CONSTRAINT audit TO review",
              "BEGIN; SET CONSTRAINTS owned, review DEFERRED; DELETE FROM item;"
              "INSERT INTO item VALUES (2, 1)", "ROLLBACK")
        p.fail("42704", "SET CONSTRAINTS item_t_fkey DEFERRED", "SET CONSTRAINTS audit DEFERRED")
        p.run("ALTER TABLE item ADD CONSTRAINT audit CHECK (v > 0),"
              " ADD FOREIGN KEY (t) REFERENCES firm", *LISTINGS[-3:])
        p.fail("23503", "INSERT INTO item VALUES (2, 1)")
        p.run("ALTER TABLE item RENAME CONSTRAINT owned TO item_0_pkey")
    same_schema(c)


@test
def statements_work_as_on_a_plain_table(c):
    with schema(c, "used", SHOP + "; CREATE TABLE tag (name text UNIQUE);"
                "ALTER TABLE item DROP CONSTRAINT late, ADD tag text REFERENCES tag (name)") as p:
        p.shard("firm", "item")
        p.sharded.execute("SELECT nodedb.create_reference_table('tag')")
        upsert = ("INSERT INTO firm SELECT generate_series(1, %d), 'x' ON CONFLICT (t)"
                  " DO UPDATE SET name = firm.name || 'y' RETURNING *, xmax = 0")
        p.run(upsert % 6, f"WITH u AS ({upsert % 9}) TABLE u",
              "INSERT INTO firm VALUES (20, 'x') RETURNING age(xmin)")
        for t in TENANTS * 2:
            p.run(f"INSERT INTO item VALUES ({t}, 7) ON CONFLICT (t, id) DO UPDATE SET v = 5"
                  " RETURNING xmax = 0")
        p.run("INSERT INTO tag VALUES ('a')", "UPDATE ONLY item SET tag = 'a' RETURNING *",
              "SELECT (SELECT count(*) FROM ONLY firm)",
              "SELECT * FROM item JOIN tag ON name = tag")
        p.run("CREATE FUNCTION firms() RETURNS SETOF firm STABLE LANGUAGE sql AS 'TABLE ONLY firm'",
              "SELECT * FROM firms() JOIN item USING (t)", "SELECT * FROM firms() WHERE t = 3",
              "SELECT t FROM firms() UNION ALL SELECT count(*) FROM firms()")
        p.run("CREATE AGGREGATE total(int) (sfunc = int4pl, stype = int, combinefunc = int4pl,"
              " initcond = 100)", "SELECT total(t) FROM firm")
        p.fail("23503", "DELETE FROM tag", "UPDATE item SET tag = 'b'")
        for copy in "used.firm TO STDOUT", "used.item (v, t) TO STDOUT CSV HEADER FORCE QUOTE v":
            equal(*(sorted(client("psql", "-Xc", "COPY " + copy, c.dsn(1) + other).splitlines())
                    for other in ("", " dbname=" + untidy.DATABASE)))


@test
def readers_of_a_table_may_read_its_shards(c):
    with schema(c, "granted", SHOP + """; GRANT USAGE ON SCHEMA granted TO reader;
            GRANT ALL ON firm TO reader; GRANT INSERT, SELECT (t, id) ON item TO reader;
            ALTER DEFAULT PRIVILEGES IN SCHEMA granted GRANT SELECT ON TABLES TO reader""") as p:
        p.shard("firm", "item")
        reader = "SET LOCAL ROLE reader; "
        for t in TENANTS:
            p.fail("23505", f"{reader} INSERT INTO firm VALUES ({t}, 'x')",
                   f"{reader} INSERT INTO item VALUES ({t}, 1)")
        p.fail("23503", reader + "INSERT INTO item VALUES (9, 1)")
        equal("3\tthree" in client("pg_dump", "--role=reader", "-tgranted.firm", c.dsn(2)), True)
        for sql in "DELETE FROM firm_0", "TABLE item_0":
            fails("42501", p.sharded.execute, reader + sql)
        p.run("REVOKE SELECT ON firm FROM reader; GRANT SELECT ON item TO reader",
              "ALTER TABLE item ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON item USING (t = 3)")
        for is_restored in False, True:
            if is_restored:
                p.sharded.execute("SELECT nodedb.change_shard_count('item', 3, false)")
                dump_and_restore(c, "granted")
            p.run(reader + "TABLE item")
            p.fail("23505", reader + "INSERT INTO item VALUES (3, 1)")
            for shard in "firm_0", "item_0":
                fails("42501", c.execute, 2, f"{reader} TABLE granted.{shard}")
        p.run("ALTER TABLE item DISABLE ROW LEVEL SECURITY")
        equal(c.execute(2, reader + "TABLE granted.item_1"), p.sharded.execute("TABLE item_1"))
    same_schema(c)


def check_warns(p, sql, text):
    p.sharded.notices.clear()
    p.sharded.execute(sql)
    equal(text in str(p.sharded.notices), True, f"a warning in {p.sharded.notices}")


@test
def a_row_that_changes_shards_fires_its_update_triggers(c):
    each = "FOR EACH ROW %s EXECUTE FUNCTION note()"
    with schema(c, "moving", """
            CREATE TABLE item (gone int, t int, id int PRIMARY KEY, up int REFERENCES item,
                               twice int GENERATED ALWAYS AS (2 * t) STORED);
            ALTER TABLE item DROP gone; CREATE TABLE firm (t int, id int, up int);
            CREATE TABLE audit (what text);
            CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO audit
                VALUES ((TG_NAME, TG_OP, TG_TABLE_NAME, OLD, NEW)); RETURN NULL; END'""") as p:
        p.run(f"CREATE TRIGGER derived AFTER UPDATE OF twice ON item {each % ''}")
        for table in "item", "firm":
            p.run(f"""INSERT INTO {table} SELECT g, g, 1 FROM generate_series(1, 12) g;
                CREATE TRIGGER every AFTER INSERT OR UPDATE OR DELETE ON {table} {each % ""};
                CREATE TRIGGER high AFTER UPDATE ON {table} {each % "WHEN (new.t > old.id + 1)"};
                CREATE TRIGGER one AFTER UPDATE OF up ON {table} {each % ""};
                CREATE CONSTRAINT TRIGGER late AFTER UPDATE ON {table} INITIALLY DEFERRED
                    {each % ""}""")
            p.shard(table)
            merge = (f"MERGE INTO {table} USING (SELECT) s ON true"
                     " WHEN MATCHED AND id < 9 THEN UPDATE SET t = t + 1")
            for sql in (f"UPDATE {table} SET t = t + id % 3", merge,
                        f"UPDATE {table} SET t = t + 1, up = 2; UPDATE {table} SET t = -t",
                        f"WITH m AS (UPDATE {table} SET t = 5 RETURNING *) TABLE m"):
                p.run(sql, "DELETE FROM audit RETURNING *")
            p.run(f"UPDATE {table} SET t = id")
            fails("0A000", p.sharded.execute, merge + " WHEN MATCHED THEN DELETE")
        p.run("SELECT event_object_table, trigger_name FROM information_schema.triggers"
              " WHERE trigger_schema = 'moving'",
              """ALTER TABLE firm DISABLE TRIGGER USER; CREATE TRIGGER whole AFTER UPDATE ON firm
                 REFERENCING NEW TABLE changed EXECUTE FUNCTION note()""",
              merge.replace("t + 1", "t"))
        fails("0A000", p.sharded.execute, merge)


@test
def cascades_precede_the_checks_of_rows_that_change_shards(c):
    with schema(c, "cascading", """
            CREATE TABLE firm (t int PRIMARY KEY); CREATE TABLE kind (id int PRIMARY KEY);
            CREATE TABLE part (t int PRIMARY KEY REFERENCES firm ON UPDATE CASCADE,
                whole int REFERENCES part ON UPDATE CASCADE ON DELETE CASCADE,
                kind int REFERENCES kind);
            INSERT INTO firm SELECT generate_series(1, 60);
            INSERT INTO part SELECT i, greatest(i / 2, 1) FROM generate_series(1, 20) i""") as p:
        p.shard("part")
        for t in range(1, 9):
            for new in 41, 42, 43:
                move = f"UPDATE part SET t = {new}, whole = {t}%s WHERE t = {t}"
                p.run(f"BEGIN; {move % ''}; TABLE part", "ROLLBACK")
                p.fail("23503", move % ", kind = 1")
        p.run("UPDATE part SET t = t + 21", "TABLE part", "UPDATE firm SET t = t + 101",
              "TABLE part", "DELETE FROM part WHERE t = 124", "TABLE part")
        p.run("""CREATE TABLE twice (t int REFERENCES kind ON UPDATE CASCADE, other int);
            CREATE TABLE detour (id int PRIMARY KEY REFERENCES kind ON UPDATE CASCADE);
            ALTER TABLE twice ADD FOREIGN KEY (other) REFERENCES detour ON UPDATE CASCADE;
            INSERT INTO kind VALUES (1); INSERT INTO detour VALUES (1);
            INSERT INTO twice VALUES (1, 1)""")
        p.shard("twice")
        p.run(*(f"UPDATE kind SET id = {t}" for t in (*TENANTS, 9)), "TABLE twice")
        # Without a cascade, the check still precedes the application's trigger.
        p.run("""CREATE TABLE sorted (t int, kind int REFERENCES kind);
            INSERT INTO sorted VALUES (1); CREATE FUNCTION add_kind() RETURNS trigger
                LANGUAGE plpgsql AS 'BEGIN INSERT INTO kind VALUES (NEW.kind); RETURN NULL; END';
            CREATE TRIGGER z AFTER UPDATE ON sorted FOR EACH ROW EXECUTE FUNCTION add_kind()""")
        p.shard("sorted")
        p.fail("23503", *(f"UPDATE sorted SET t = {t}, kind = 2" for t in TENANTS))


@test
def triggers_see_the_table_and_no_false_events(c):
    with schema(c, "audited", f"""
            CREATE TABLE log (t int, id int, day date) PARTITION BY RANGE (day);
            CREATE TABLE jan (gone int, LIKE log); ALTER TABLE jan DROP gone;
            ALTER TABLE log ATTACH PARTITION jan {month(1)};
            CREATE TABLE feb PARTITION OF log {month(2)}; CREATE TABLE audit (what text);
            CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO audit
                VALUES ((TG_WHEN, TG_OP, TG_TABLE_NAME, TG_RELID::regclass, OLD, NEW));
                RETURN coalesce(NEW, OLD); END';
            CREATE TRIGGER early BEFORE UPDATE ON log FOR EACH ROW EXECUTE FUNCTION note();
            CREATE TRIGGER late AFTER INSERT OR UPDATE OR DELETE ON log
                FOR EACH ROW EXECUTE FUNCTION note()""") as p:
        p.run(fill("log", 1))
        p.shard("log")
        p.run(fill("log", 1), "UPDATE log SET id = 7, t = t",
              "UPDATE log SET day = day + 31, t = 4 - t")
        move = "UPDATE log SET t = 4 - t"
        for sql in (move, f"WITH m AS ({move}) SELECT",
                    "MERGE INTO log USING (SELECT) s ON true WHEN MATCHED THEN UPDATE SET t = 1"):
            fails("0A000", p.sharded.execute, sql)
        p.sharded.execute(f"BEGIN; SET nodedb.shard_triggers = on; {move}; ROLLBACK")
        p.run("ALTER TABLE log DISABLE TRIGGER late", move, "TABLE log", "TABLE audit")
        for when in "BEFORE", "AFTER":
            p.run(f"CREATE TRIGGER t_{when} {when} INSERT OR DELETE ON log"
                  " FOR EACH ROW EXECUTE FUNCTION note()")
        p.run(fill("log", 1), "UPDATE jan SET t = 4 - t", "UPDATE jan SET t = 1 WHERE t = 3",
              "UPDATE feb SET t = 3 WHERE t = 1", "DELETE FROM jan", "TABLE log", "TABLE audit")
        fails("0A000", p.sharded.execute, move)


LINES = """
    CREATE TABLE line (t int, gone int, id int PRIMARY KEY,
                       total int GENERATED ALWAYS AS (id * 10) STORED);
    ALTER TABLE line DROP gone; CREATE TABLE log (n serial, note text)"""
COPY_LINES = "COPY line (t, id) FROM PROGRAM 'echo 1,1; echo 3,2; echo 1,3' CSV"


def add_line_trigger(p, when, body):
    p.run(f"CREATE FUNCTION fire() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN {body}; RETURN NEW;"
          f" END$$; CREATE TRIGGER fire {when} EXECUTE FUNCTION fire()")


@test
def a_transition_table_has_the_generated_values(c):
    with schema(c, "totals", LINES) as p:
        p.shard("line")
        add_line_trigger(p, "AFTER INSERT ON line REFERENCING NEW TABLE added",
                         "INSERT INTO log (note) SELECT sum(total) FROM added")
        p.run(COPY_LINES, "INSERT INTO line VALUES (1, 4), (3, 5)",
              "WITH i AS (INSERT INTO line VALUES (1, 6), (3, 7) ON CONFLICT DO NOTHING) SELECT 1",
              "MERGE INTO line USING (SELECT) s ON false"
              " WHEN NOT MATCHED THEN INSERT VALUES (3, 8)", "TABLE log")


@test
def merge_with_a_subquery_inserts_into_a_pruned_shard(c):
    with schema(c, "merged", "CREATE TABLE stock (t int, n int); CREATE TABLE extra (t int)") as p:
        p.shard("stock")
        p.run("INSERT INTO stock VALUES (1, 0); INSERT INTO extra VALUES (1), (1)",
              "MERGE INTO stock USING generate_series(1, 8) i ON t = i AND t = 1"
              " WHEN MATCHED THEN UPDATE SET n = (SELECT count(*) FROM extra WHERE t = stock.t)"
              " WHEN NOT MATCHED THEN INSERT VALUES (i, -1)", "TABLE stock")


@test
def copy_fires_row_triggers_in_the_order_of_its_input(c):
    with schema(c, "copy_order", LINES) as p:
        p.shard("line")
        add_line_trigger(p, "AFTER INSERT ON line FOR EACH ROW",
                         "INSERT INTO log (note) VALUES (NEW.id)")
        p.run(COPY_LINES, "DELETE FROM line", COPY_LINES + " WHERE id > 1", "TABLE log")


@test
def the_rows_of_a_trigger_have_the_type_of_the_table(c):
    for name, tables in ("mapped", LINES), ("unmapped", re.sub(r"gone int,|ALTER.*?;", "", LINES)):
        with schema(c, name, tables) as p:
            p.shard("line")
            add_line_trigger(p, "BEFORE INSERT OR UPDATE ON line FOR EACH ROW",
                             "INSERT INTO log (note) VALUES (concat(pg_typeof(NEW), OLD, NEW));"
                             " IF NEW.id % 2 = 1 THEN NEW.id = NEW.id + 10; END IF")
            p.run(COPY_LINES, "ALTER TABLE line ADD late text DEFAULT 'x'",
                  "UPDATE line SET id = id + 2 WHERE id <> 11",
                  "SELECT note FROM log", "TABLE line")


@test
def a_function_cannot_use_a_plan_or_snapshot_from_before_sharding(c):
    with schema(c, "outdated", LINES + """; INSERT INTO line VALUES (1, 1);
            CREATE FUNCTION lines() RETURNS bigint STABLE LANGUAGE sql
                AS 'SELECT count(*) FROM line'""") as p:
        for call in "create_distributed_table('line', 't', 2)", "undistribute_table('line')":
            fails("0A000", p.sharded.execute, f"SELECT nodedb.{call}, lines()")
            if MAJOR < 18:  # later versions plan such a function again
                fails("0A000", p.sharded.execute,
                      "DO $$DECLARE n int; BEGIN FOR i IN 1..2 LOOP n = lines();"
                      f" IF i = 1 THEN PERFORM nodedb.{call}; END IF; END LOOP; END$$")
            equal(p.sharded.value(f"SELECT nodedb.{call}; INSERT INTO line VALUES (1, 1)"
                                  " ON CONFLICT (id) DO UPDATE SET t = 1; SELECT lines()"), "1")


@test
def a_partition_can_be_added_while_its_table_is_read(c):
    with schema(c, "on_demand", """
            CREATE TABLE line (t int, id int) PARTITION BY LIST (id);
            CREATE TABLE early PARTITION OF line FOR VALUES IN (0);
            CREATE TABLE log (n serial, note text);
            CREATE FUNCTION lines() RETURNS bigint STABLE RETURN (SELECT count(*) FROM line);
            CREATE FUNCTION extend() RETURNS void LANGUAGE plpgsql
                AS 'BEGIN CREATE TABLE late PARTITION OF line DEFAULT; END'""") as p:
        p.shard("line")
        p.run("SELECT extend(), lines()")
        add_line_trigger(p, "AFTER INSERT ON late FOR EACH ROW",
                         "INSERT INTO log (note) VALUES (NEW.id)")
        p.run(COPY_LINES, "TABLE log")


@test
def a_publication_keeps_the_name_of_its_table(c):
    with schema(c, "sent", SHOP + "; CREATE PUBLICATION firms FOR TABLE firm") as p:
        check_warns(p, "BEGIN; SELECT nodedb.create_distributed_table('firm', 't'); ROLLBACK",
                    "under the names of its shards")
        p.run("ALTER PUBLICATION firms SET (publish_via_partition_root)")
        p.shard("firm")
        p.run("SELECT tablename FROM pg_publication_tables WHERE pubname = 'firms'")


@test
def migrations_reach_the_shards(c):
    of_shards = "SELECT DISTINCT %s FROM pg_partition_tree('%s') JOIN pg_class ON oid = relid" \
                " WHERE isleaf"
    with schema(c, "migrated", SHOP + "; ALTER TABLE item REPLICA IDENTITY FULL") as p:
        p.shard("firm", "item")
        p.run("ALTER TABLE ONLY firm ADD CONSTRAINT sized UNIQUE (t, size)",
              "ALTER TABLE firm REPLICA IDENTITY USING INDEX firm_pkey",
              "INSERT INTO firm VALUES (3, 'seven') ON CONFLICT (t, size) DO NOTHING",
              "TRUNCATE ONLY item; INSERT INTO item SELECT t, 1, 1 FROM firm")
        fails("0A000", p.sharded.execute, "TRUNCATE ONLY -- only\n item")
        equal([c.execute(2, of_shards % ("relreplident", "migrated." + table))
               for table in ("firm", "item")], [[("i",)], [("f",)]])
        p.run("ALTER TABLE item SET (fillfactor = 70, autovacuum_enabled = off), ADD note text",
              "ALTER TABLE item RESET (autovacuum_enabled)",
              "CREATE UNIQUE INDEX CONCURRENTLY wide ON item (t, id, v)",
              "ALTER TABLE item DROP CONSTRAINT item_pkey,"
              " ADD CONSTRAINT item_pkey PRIMARY KEY USING INDEX wide",
              "CREATE UNIQUE INDEX CONCURRENTLY named ON firm (t, name)",
              "ALTER TABLE firm ADD UNIQUE USING INDEX named",
              "INSERT INTO firm VALUES (3, 'three') ON CONFLICT ON CONSTRAINT named DO NOTHING",
              "CREATE INDEX CONCURRENTLY noted ON item (note)", "REINDEX INDEX CONCURRENTLY noted",
              *LISTINGS, "DROP INDEX CONCURRENTLY noted", "ALTER TABLE firm DROP CONSTRAINT named")
        p.fail("22023", "ALTER TABLE item SET (fillfactor = 1)")
        p.fail("23505", "INSERT INTO item VALUES (3, 1, 1)")
        p.fail("23502", "INSERT INTO item VALUES (3, 2)")
        p.run("GRANT ALL ON SCHEMA migrated TO keeper")
        p.fail("42501", "SET ROLE keeper; ALTER TABLE item SET (fillfactor = 50)")
        p.run("ALTER TABLE item OWNER TO keeper; UPDATE item SET v = 2;"
              "SET CONSTRAINTS ALL IMMEDIATE; CREATE SCHEMA moved;"
              "ALTER TABLE item SET SCHEMA moved;"
              "UPDATE moved.item SET v = v + 1", "DROP SCHEMA migrated CASCADE", "TABLE moved.item")
        equal(c.execute(2, of_shards % ("reloptions, relowner::regrole", "moved.item")),
              [("{fillfactor=70}", "keeper")])
    same_schema(c)


@test
def exclusion_constraints_contain_the_distribution_column(c):
    with schema(c, "booked", """CREATE EXTENSION btree_gist SCHEMA public;
            CREATE TABLE stay (t int, days int4range, n int,
                EXCLUDE USING gist (t WITH =, days WITH &&));
            INSERT INTO stay VALUES (1, '[1,5)', 1), (3, '[1,5)', 1), (3, '[5,6)', 2)""") as p:
        p.sharded.execute("SET nodedb.shard_online_size = 0")
        p.shard("stay")
        fails("0A000", p.sharded.execute, "ALTER TABLE stay ADD EXCLUDE (n WITH =)")
        p.fail("23P01", "ALTER TABLE stay ADD EXCLUDE (t WITH =)")
        p.run("ALTER TABLE stay ADD EXCLUDE (t WITH =, abs(n) WITH =) WHERE (n <> 0) DEFERRABLE")
        dump_and_restore(c, "booked")
        for call in None, "change_shard_count('stay', 3, false)", "undistribute_table('stay')":
            if call:
                p.sharded.execute("SELECT nodedb." + call)
            for t in TENANTS:
                p.fail("23P01", f"INSERT INTO stay VALUES ({t}, '[2,3)')",
                       f"INSERT INTO stay VALUES ({t}, '[8,9)', -1)")
            p.run("INSERT INTO stay TABLE stay ON CONFLICT ON CONSTRAINT stay_t_days_excl"
                  " DO NOTHING", "TABLE stay", LISTINGS[1])


@test
def an_enum_can_be_the_distribution_column(c):
    with schema(c, "labeled", """CREATE TYPE region AS ENUM ('a', 'b', 'c', 'd', 'e', 'f');
            CREATE TABLE site (t region PRIMARY KEY, n int);
            INSERT INTO site SELECT unnest(enum_range(NULL::region)), 0""") as p:
        p.shard("site")
        equal(p.groups("site"), 2)
        p.run("ALTER TYPE region ADD VALUE 'g' BEFORE 'a'", "INSERT INTO site VALUES ('g', 0)")
        fails("0A000", p.sharded.execute, "ALTER TYPE region RENAME VALUE 'a' TO 'z'")
        dump_and_restore(c, "labeled")
        for label in "abcdefg":
            p.run(f"UPDATE site SET n = n + 1 WHERE t = '{label}' RETURNING *")
            p.fail("23505", f"INSERT INTO site VALUES ('{label}')")
            equal(c.value(2, "SELECT n FROM labeled.site WHERE t = $1", label), "1")
        p.run("SELECT t, count(*) FROM site a JOIN site b USING (t) GROUP BY 1")


def month(number):
    return f"FOR VALUES FROM ('2026-{number}-01') TO ('2026-{number + 1}-01')"


def fill(table, number):
    return (f"INSERT INTO {table} (t, id, day)"
            f" SELECT t, t, '2026-{number}-02' FROM unnest(ARRAY{list(TENANTS)}) t")


@test
def time_partitions_are_sharded_now_and_later(c):
    with schema(c, "timed", f"""
            CREATE TABLE firm (t int PRIMARY KEY); INSERT INTO firm VALUES (1), (3);
            CREATE TABLE log (t int REFERENCES firm, id int, day date, n int,
                PRIMARY KEY (t, id, day)) PARTITION BY RANGE (day);
            CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql
                AS 'BEGIN NEW.n := coalesce(NEW.n, 0) + 1; RETURN NEW; END';
            CREATE TRIGGER stamp BEFORE INSERT ON log FOR EACH ROW EXECUTE FUNCTION stamp();
            CREATE TABLE jan PARTITION OF log {month(1)};
            CREATE TABLE rest PARTITION OF log DEFAULT;
            CREATE TABLE note (t int, id int, day date, FOREIGN KEY (t, id, day) REFERENCES log);
            {fill('log', 1)}; {fill('log', 9)}; {fill('note', 1)}""") as p:
        p.sharded.execute("SET nodedb.shard_online_size = 0")
        p.shard("log")
        p.sharded.execute("RESET nodedb.shard_online_size")
        p.sharded.execute("SELECT nodedb.create_distributed_table('firm', 't', NULL, 'log')")
        p.run(f"{fill('log', 8)}; CREATE TABLE feb PARTITION OF log {month(2)}; {fill('log', 2)}",
              "CREATE TABLE mar (n int, day date NOT NULL, id int NOT NULL, t int NOT NULL)",
              fill("mar", 3), f"ALTER TABLE log ATTACH PARTITION mar {month(3)}",
              "CREATE INDEX counted ON ONLY log (n)", "CREATE INDEX CONCURRENTLY part ON jan (n)",
              "ALTER INDEX counted ATTACH PARTITION part", "DROP INDEX counted",
              "DELETE FROM ONLY rest WHERE t = 1 RETURNING *", *LISTINGS[:2],
              "SELECT relname FROM pg_inherits JOIN pg_class ON oid = inhrelid"
              " WHERE inhparent = 'log'::regclass AND relkind = 'r'")
        p.fail("23514", f"CREATE TABLE sep PARTITION OF log {month(9)}")
        dump_and_restore(c, "timed")
        p.run(f"CREATE TABLE apr PARTITION OF log {month(4)}",
              "UPDATE log SET day = '2026-04-02' WHERE day = '2026-02-02'", fill("log", 2))
        equal([p.groups(table) for table in ("jan", "feb", "mar", "apr")], [2] * 4)
        p.run("ALTER TABLE log DETACH PARTITION feb", "TABLE feb", "DROP TABLE feb")
        p.sharded.execute("SET nodedb.shard_online_size = 0")
        for number, call in ((6, "change_shard_count('log', 3, false)"),
                             (7, "undistribute_table('log')")):
            p.sharded.execute("SELECT nodedb." + call)
            p.run(f"CREATE TABLE m{number} PARTITION OF log {month(number)}")
            equal(*(p.sharded.execute(LAYOUT, table) for table in ("jan", f"m{number}")))
            p.run("TABLE log", "SELECT * FROM log JOIN firm USING (t) WHERE t = 3")
            p.fail("23505", "INSERT INTO log VALUES (3, 3, '2026-03-02')")
            p.fail("23503", "INSERT INTO log VALUES (2, 2, '2026-01-02')", fill("note", 5),
                   "DELETE FROM firm WHERE t = 3")
            fails("23503", p.sharded.execute, "DELETE FROM jan")
        p.run("SELECT * FROM pg_partition_tree('log')")
    same_schema(c)


@test
def a_hidden_shard_is_not_taken_for_another_object(c):
    with schema(c, "namesake", "CREATE TABLE log AS SELECT t FROM generate_series(1, 30) t") as p:
        p.shard("log")
        for sqlstate, command in (("2BP01", "DROP TABLE IF EXISTS missing, log_1"),
                                  ("2BP01", "DO 'BEGIN DROP TABLE log_1; END'"),
                                  ("42P07", "CREATE TABLE IF NOT EXISTS log_1 (LIKE log)"),
                                  ("42P07", "CREATE TABLE IF NOT EXISTS log_1 AS TABLE log"),
                                  ("42P07", "CREATE UNIQUE INDEX IF NOT EXISTS log_1 ON log (t)"),
                                  ("42P07", "CREATE SEQUENCE IF NOT EXISTS log_1"),
                                  ("42809", "ALTER TABLE IF EXISTS log_1 SET SCHEMA public"),
                                  ("42809", "ALTER TABLE IF EXISTS log_1 RENAME TO older")):
            fails(sqlstate, p.sharded.execute, command)
        p.sharded.execute("BEGIN; SET nodedb.show_shards = on; DROP TABLE log_1; ROLLBACK")
        p.run("CREATE TEMP TABLE IF NOT EXISTS log_1 ()", "DROP TABLE log_1", "TABLE log",
              "DROP TABLE IF EXISTS log_1, log")


@test
def a_hidden_shard_does_not_shadow_a_table(c):
    rows = "CREATE TABLE doc AS SELECT t FROM generate_series(1, 30) t"
    with schema(c, "front", rows) as p, schema(c, "middle", rows) as tenant:
        p.shard("doc")
        tenant.shard("doc")
        p.run("CREATE SCHEMA back CREATE TABLE doc_1 (t int)",
              "SET search_path = front, middle, back")
        for command in ("TABLE doc_1", "TRUNCATE DOC_1", 'DELETE FROM "doc_1"', "LOCK doc_1",
                        "INSERT INTO doc_1 TABLE back.doc_1", "COPY doc_1 TO STDOUT",
                        "WITH d AS (UPDATE doc_1 SET t = t) SELECT", "SELECT EXISTS (TABLE doc_1)",
                        "DO 'BEGIN DELETE FROM doc_1; END'", "EXPLAIN ANALYZE DELETE FROM doc_1",
                        "CREATE VIEW v AS TABLE doc_1", "CREATE TABLE v AS TABLE doc_1",
                        "CREATE TABLE v (LIKE doc_1)", "CREATE INDEX ON doc_1 (t)",
                        "ALTER TABLE doc_1 ADD CHECK (t > 0)", "ALTER TABLE doc_1 RENAME TO v",
                        "GRANT ALL ON doc, doc_1 TO reader", "COMMENT ON COLUMN doc_1.t IS 'x'",
                        "CREATE POLICY v ON doc USING (t IN (TABLE doc_1))",
                        "ANALYZE doc_1", "SELECT 'doc_1'::regclass", "DROP TABLE doc, doc_1",
                        "CREATE FUNCTION f() RETURNS void BEGIN ATOMIC DELETE FROM doc_1; END"):
            fails("42P09", p.sharded.execute, command)
        p.sharded.execute("TABLE doc_0; SELECT doc_1.t FROM front.doc_1; ANALYZE front.doc_1;"
                          " SET LOCAL nodedb.show_shards = on; TABLE doc_1")
        p.run("TRUNCATE back.doc_1", "SELECT t AS doc_1 FROM doc", "CREATE INDEX ON doc (t)",
              "CREATE UNIQUE INDEX CONCURRENTLY ON doc (t)", "ANALYZE doc",
              "CREATE TABLE v (doc_1 int REFERENCES doc (t))", "DROP SCHEMA back CASCADE")
        tenant.sharded.execute("DO 'BEGIN CREATE TABLE doc_1 (t int);"
                               " EXCEPTION WHEN duplicate_table THEN END'")
        for command in "TRUNCATE doc_1", "DELETE FROM middle.doc_1":
            fails("42809", tenant.sharded.execute, command)
        tenant.run("CREATE INDEX CONCURRENTLY ON doc (t)", "TABLE doc", "TRUNCATE doc")


@test
def restoring_a_namesake_leaves_a_shard_alone(c):
    with schema(c, "clash", "CREATE TABLE doc AS SELECT t FROM generate_series(1, 30) t") as p:
        p.shard("doc")
        row = p.sharded.value("SELECT min(t) FROM doc_1")
        p.plain.execute(f"CREATE TABLE doc_1 AS SELECT {row} AS t; CREATE INDEX ON doc_1 (t);"
                        " GRANT ALL ON doc_1 TO reader; ALTER TABLE doc_1 OWNER TO keeper")
        for options in ["--clean", "--if-exists"], ["--clean", "--inserts"], []:
            text = client("pg_dump", "-tclash.doc_1", *options, c.dsn(1, untidy.DATABASE))
            client("psql", "-Xqf-", c.dsn(1), text=text)
            p.run("TABLE doc")
        equal(p.sharded.execute(DUMPED_AS_PARTITIONS), [])
        text = client("pg_dump", "-cnclash", c.dsn(1) + " options=-cnodedb.show_shards=on")
        client("psql", "-Xqf-", "-vON_ERROR_STOP=1", c.dsn(1), text=text)
        p.run("TABLE doc")


@test
def a_command_on_a_shard_needs_no_new_snapshot(c):
    with schema(c, "rebuilt", SHOP) as p, c.connect(1) as holder:
        p.shard("item")
        for level, options in (("serializable", ""), ("serializable", "(VERBOSE)"),
                               ("repeatable read", "(VERBOSE)"),
                               ("serializable", "(CONCURRENTLY)")):
            p.sharded.execute(f"SET default_transaction_isolation = '{level}'")
            holder.execute("BEGIN; LOCK rebuilt.item_1 IN ROW EXCLUSIVE MODE")
            p.sharded.send(f"REINDEX {options} TABLE item_1")
            poll("REINDEX to wait",
                 lambda: c.value(1, "SELECT count(*) FROM pg_stat_activity WHERE state = 'active'"
                                    " AND wait_event IS NOT NULL AND query ^@ 'REINDEX'") == "1")
            c.execute(2, "UPDATE rebuilt.firm SET name = name || 'x'")
            holder.execute("COMMIT")
            p.sharded.result()


@test
def a_table_without_partitions_remembers_its_layout(c):
    with schema(c, "early", "GRANT ALL ON SCHEMA early TO keeper; SET ROLE keeper;"
                "CREATE TABLE log (t int, id int, day date) PARTITION BY RANGE (day)") as p:
        p.shard("log")
        fails("42809", p.shard, "log")
        p.run("CREATE TABLE jan_1 ()", f"CREATE TABLE jan PARTITION OF log {month(1)}",
              fill("log", 1), "DROP TABLE jan_1")
        equal((p.groups("jan"), "is not sharded" in p.sharded.notices[-1]), (1, True))
        p.shard("log")
        equal(p.groups("jan"), 2)
        p.run("DROP TABLE jan", "ALTER TABLE log RENAME t TO tenant",
              f"DO $$BEGIN CREATE TABLE feb PARTITION OF log {month(2)}; END$$",
              "ALTER TABLE log RENAME tenant TO t", fill("log", 2))
        equal(p.groups("feb"), 2)


@test
def time_partitions_have_keys_without_the_distribution_column(c):
    with schema(c, "keyed", f"""
            CREATE TABLE log (t int, id int, day date, n int, PRIMARY KEY (id, day))
                PARTITION BY RANGE (day);
            CREATE TABLE jan PARTITION OF log {month(1)}; {fill('log', 1)};
            CREATE TABLE note (id int, day date,
                FOREIGN KEY (id, day) REFERENCES log ON DELETE CASCADE)""") as p:
        p.shard("log")
        p.run(f"CREATE TABLE feb PARTITION OF log {month(2)}; {fill('log', 2)}",
              "UPDATE log SET n = 0 WHERE day = '2026-02-02'")
        fails("23505", p.sharded.execute, "ALTER TABLE log ADD UNIQUE (n, day)")
        p.run("UPDATE log SET n = id", "CREATE UNIQUE INDEX CONCURRENTLY once ON feb (n)",
              "ALTER TABLE feb ADD UNIQUE USING INDEX once", "ALTER TABLE log ADD UNIQUE (n, day)")
        dump_and_restore(c, "keyed")
        p.fail("23505", "INSERT INTO log VALUES (1, 3, '2026-02-02')",
               "INSERT INTO feb VALUES (3, 9, '2026-02-09', 1)",
               "UPDATE jan SET id = 1 WHERE t = 3")
        p.run("INSERT INTO log VALUES (1, 3, '2026-02-02'), (3, 1, '2026-01-02'),"
              " (1, 5, '2026-02-02') ON CONFLICT (id, day) DO UPDATE SET n = -log.n"
              " RETURNING *",
              "INSERT INTO feb VALUES (1, 3, '2026-02-02'), (3, 1, '2026-02-02'),"
              " (3, 6, '2026-02-02') ON CONFLICT (id, day) DO UPDATE SET n = -feb.n"
              " RETURNING *, xmax = 0",
              "INSERT INTO note SELECT id, day FROM log", "DELETE FROM log WHERE id = 3",
              "TABLE note", "SELECT * FROM log WHERE id = 1")


@long_test
def time_partitions_are_sharded_under_writes_while_a_node_is_down(_):
    done, written = threading.Event(), []

    def write(c):
        with c.connect(2) as session:
            while not done.is_set():
                n = len(written)
                session.execute(f"INSERT INTO log VALUES ({n}, {n}, '2026-{1 + n % 2}-02')")
                written.append(n)

    with Cluster(nodes=3, init_options="data_groups => 2", conf=["nodedb.shard_online_size = 0"]) \
            as c, concurrent.futures.ThreadPoolExecutor() as pool:
        c.execute(1, f"""
            CREATE TABLE log (t int, id int, day date, PRIMARY KEY (id, day))
                PARTITION BY RANGE (day);
            CREATE TABLE jan PARTITION OF log {month(1)};
            CREATE TABLE feb PARTITION OF log {month(2)}""")
        c.kill(3)
        writer = pool.submit(write, c)
        try:
            for sql in ("SELECT nodedb.create_distributed_table('log', 't', 2)",
                        "SELECT nodedb.change_shard_count('log', 3)",
                        f"CREATE TABLE mar PARTITION OF log {month(3)}",
                        "ALTER TABLE jan SET (fillfactor = 80), ADD EXCLUDE (t WITH =)"):
                wanted = len(written) + 3
                poll("writes", lambda: writer.done() or len(written) > wanted)
                c.execute(1, sql)
        finally:
            done.set()
        writer.result()
        equal(c.log(2).count("switched to the prepared files"), 4)
        c.start(3)
        same_everywhere(c, "log", "jan_0", "feb_2", "mar_2")
        same_schema(c)
        equal(c.value(3, "SELECT count(*) FROM log"), str(len(written)))


@test
def a_retyped_key_stays_the_replica_identity(c):
    with schema(c, "identified", """CREATE TABLE k (t int NOT NULL, id int NOT NULL,
            CONSTRAINT i UNIQUE (t, id)); ALTER TABLE k REPLICA IDENTITY USING INDEX i;
            INSERT INTO k VALUES (1, 1), (3, 3);
            CREATE PUBLICATION k FOR TABLE k WHERE (t > 0)""") as p:
        fails("0A000", p.shard, "k")  # the shards would have no row filter
        p.run("ALTER PUBLICATION k SET (publish_via_partition_root)")
        p.shard("k")
        p.run("ALTER TABLE k ALTER id TYPE bigint", "UPDATE k SET id = 5 RETURNING t",
              "CREATE TABLE root (t int, d int) PARTITION BY LIST (d);"
              "CREATE TABLE leaf PARTITION OF root DEFAULT;"
              "CREATE PUBLICATION leaf FOR TABLE leaf (t)")
        fails("0A000", p.shard, "root")
        p.run("DROP PUBLICATION k, leaf")


@test
def disabled_foreign_keys_stay_disabled(c):
    with schema(c, "disabled_keys", """CREATE TABLE a (t int PRIMARY KEY);
            CREATE TABLE b (t int REFERENCES a ON DELETE CASCADE);
            CREATE TABLE heir () INHERITS (b); DROP TABLE heir;
            INSERT INTO a VALUES (1), (3); INSERT INTO b TABLE a;
            ALTER TABLE a DISABLE TRIGGER ALL; ALTER TABLE b DISABLE TRIGGER ALL""") as p:
        p.shard("a", "b")
        p.run("DELETE FROM a WHERE t = 1", "INSERT INTO b VALUES (9)",
              "ALTER TABLE a ENABLE TRIGGER ALL; ALTER TABLE b ENABLE TRIGGER ALL",
              "DELETE FROM a", "TABLE b")
        p.fail("23503", "INSERT INTO b VALUES (8)")
        p.run("DROP TABLE a, b")


@test
def disabled_triggers_do_not_check_deferrable_keys(c):
    with schema(c, "untested", """CREATE TABLE a (t int, n int, PRIMARY KEY (t, n) DEFERRABLE);
            CREATE TABLE b (t int, n int UNIQUE DEFERRABLE INITIALLY DEFERRED);
            ALTER TABLE a DISABLE TRIGGER ALL; ALTER TABLE b DISABLE TRIGGER ALL""") as p:
        p.shard("a", "b")
        for table in "a", "b":
            insert = f"INSERT INTO {table} VALUES (1, %d), (3, %d), (3, %d)"
            p.run(insert % (1, 1, 1), f"ALTER TABLE {table} ENABLE TRIGGER ALL")
            p.fail("23505", insert % (0, 2, 2), f"INSERT INTO {table} VALUES (1, 1)")
            p.run("SET session_replication_role = replica", insert % (3, 3, 3),
                  "RESET session_replication_role", f"ALTER TABLE {table} DISABLE TRIGGER USER")
            p.fail("23505", insert % (0, 2, 2))
            p.run(f"ALTER TABLE ONLY {table} DISABLE TRIGGER ALL", insert % (4, 4, 4),
                  f"TABLE {table}", f"SELECT * FROM {table} WHERE n = 4")
            c.execute(2, f"INSERT INTO untested.{table} VALUES (1, 4), (3, 4)")
        p.run("DROP TABLE a, b")


@test
def resharding_keeps_an_indexs_search_path_and_reports_dropped_checks(c):
    function = ("CREATE FUNCTION %s(int) RETURNS int IMMUTABLE LANGUAGE plpgsql"
                " AS 'BEGIN RETURN %s($1); END';")
    with schema(c, "pathed", function % ("g", "") + function % ("f", "g")
                + "CREATE TABLE k AS SELECT generate_series(1, 20) t") as p:
        if MAJOR < 17:  # later versions build indexes with a fixed path
            p.run("CREATE INDEX ON k (f(t))")
        p.shard("k")
        p.sharded.execute("SET nodedb.shard_online_size = 0; ALTER TABLE k_0 ADD CHECK (t > 0)")
        p.sharded.execute("SELECT nodedb.change_shard_count('k', 4, false)")
        assert "k_0_t_check" in "".join(p.sharded.notices)
        p.run("SELECT t FROM k WHERE f(t) = 3", "DROP TABLE k")


@test
def a_migration_fails_before_its_shards_exhaust_the_memory(c):
    additions = ["ADD c%d text DEFAULT '%s'" % (i, "x" * 20000) for i in range(40)]
    c.execute(1, "CREATE TABLE widened (t int); SELECT nodedb.create_distributed_table("
                 "'widened', 't', 16)")
    with c.connect(1) as session:
        fails("54000", session.execute, "ALTER TABLE widened " + ", ".join(additions))
        fails("54000", session.execute, "; ".join("ALTER TABLE widened " + a for a in additions))
        session.execute("ALTER TABLE widened " + ", ".join(additions[:2]))
    equal(c.value(2, "INSERT INTO widened VALUES (1) RETURNING length(c0 || c1)"), "40000")
    c.execute(1, "DROP TABLE widened")


@test
def dropping_a_table_needs_no_memory_for_each_pair_of_columns(c):
    if has_assertions():
        skip("sanitizers keep freed memory")
    peak = "SELECT substring(pg_read_file('/proc/self/status') FROM 'VmHWM:\\s*(\\d+)')"
    c.execute(1, "CREATE TABLE widest (t int, %s)"
              % ", ".join("c%d text DEFAULT 'unset'" % i for i in range(600)))
    c.execute(1, "SELECT nodedb.create_distributed_table('widest', 't', 4)")
    with c.connect(1) as session:
        before = int(session.value(peak))
        session.execute("DROP TABLE widest")
        growth_kb = int(session.value(peak)) - before
    assert growth_kb < 60000, growth_kb


@test
def the_shards_of_a_default_partition_follow_the_other_partitions(c):
    c.execute(1, """
        CREATE TABLE spill (k int, day int, PRIMARY KEY (k, day)) PARTITION BY RANGE (day);
        CREATE TABLE spill_rest PARTITION OF spill DEFAULT;
        CREATE TABLE spill_0 PARTITION OF spill FOR VALUES FROM (0) TO (10)""")
    c.execute(1, "SELECT nodedb.create_distributed_table('spill', 'k', shards => 4)")
    bounds = "FOR VALUES FROM (100) TO (110)"
    with c.connect(1) as near, c.connect(2) as far:
        for change, count in ((f"CREATE TABLE spill_1 PARTITION OF spill {bounds}", "0"),
                              ("ALTER TABLE spill DETACH PARTITION spill_1", "8"),
                              (f"ALTER TABLE spill ATTACH PARTITION spill_1 {bounds}", "0"),
                              ("DROP TABLE spill_1", "8")):
            near.execute("DELETE FROM spill; INSERT INTO spill SELECT generate_series(1, 8), 50")
            for session in near, far:
                session.execute("UPDATE spill SET day = day + 1")  # caches the constraints
            c.execute(1, change)
            table = "spill" if count == "0" else "spill_rest"
            near.execute(f"UPDATE {table} SET day = 105 WHERE k <= 4")
            far.execute(f"UPDATE {table} SET day = 105 WHERE k > 4")
            equal(c.value(1, "SELECT count(*) FROM spill_rest"), count, change)


main()
