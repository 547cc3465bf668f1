#!/usr/bin/env python3
"""After an upgrade from 0.6, a sharded table is dumped whole unless a command has named a shard."""
import os
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "lib"))
os.environ["NODEDB_RELEASED"] = "0.6"
import released  # noqa: E402
from harness import equal, fails, long_program, main, setup, test  # noqa: E402

long_program()
setup(nodes=2, scope="server", programs=released.for_this_test(), conf=[released.PRELOAD],
      init_options="data_groups => 2")

WHOLE = {
    "indexed": "ALTER INDEX @_pkey SET TABLESPACE fast",
    "moved": "ALTER TABLE @ SET TABLESPACE fast",
    "retyped": "CREATE INDEX i ON @ (n); COMMENT ON INDEX i IS 'x';"
               " ALTER TABLE @ ALTER n TYPE bigint",
    "logged": "ALTER TABLE @ REPLICA IDENTITY FULL",
    "alone": "ALTER TABLE ONLY @ ALTER n SET STATISTICS 7",
    "compressed": "ALTER TABLE @ ALTER v SET COMPRESSION pglz",
    "reset": "ALTER TABLE @ ALTER v SET COMPRESSION default",
    "dropped": "ALTER TABLE @ ALTER v SET COMPRESSION default; ALTER TABLE @ DROP v",
    "captured": "ALTER TABLE @_0 REPLICA IDENTITY FULL; ALTER TABLE @_1 REPLICA IDENTITY FULL",
}
MISSED_THE_SHARDS = {
    "secured": "ALTER TABLE @ ENABLE ROW LEVEL SECURITY",
    "revoked": "GRANT ALL ON ALL TABLES IN SCHEMA public TO clerk; REVOKE DELETE ON @ FROM clerk",
    "optioned": "GRANT SELECT ON @, @_0, @_1 TO clerk WITH GRANT OPTION;"
                " REVOKE GRANT OPTION FOR SELECT ON @ FROM clerk",
    "granted": "GRANT SELECT ON @_0, @_1 TO PUBLIC",  # as by former default privileges
    "delegated": "CREATE ROLE chief; GRANT ALL ON @, @_0, @_1 TO chief WITH GRANT OPTION;"
                 " SET ROLE chief; GRANT ALL ON @, @_0, @_1 TO clerk; REVOKE ALL ON @ FROM clerk;"
                 " RESET ROLE",
    "columned": "GRANT ALL (n) ON @, @_0, @_1 TO clerk; REVOKE UPDATE (n) ON @ FROM clerk",
    "hollow": "CREATE INDEX ON ONLY @ (n)",
    "commented": "CREATE INDEX j ON @ (n);"
                 " COMMENT ON INDEX j IS 'x'; ALTER TABLE @ ALTER n TYPE bigint;"
                 " COMMENT ON INDEX j IS 'y'",
    "lacking": "ALTER TABLE ONLY @ ALTER n SET DEFAULT 1",
    "stale": "ALTER TABLE @ ALTER n SET DEFAULT 1; ALTER TABLE ONLY @ ALTER n SET DEFAULT 2",
    "stored": "ALTER TABLE ONLY @ ALTER v SET STORAGE MAIN",
    "keyed": "ALTER TABLE ONLY @ ADD UNIQUE (t, n) WITH (fillfactor = 60)",
    "disabled": "CREATE TRIGGER g BEFORE UPDATE ON @ FOR EACH ROW EXECUTE FUNCTION"
                " suppress_redundant_updates_trigger(); ALTER TABLE ONLY @ DISABLE TRIGGER g",
    "identified": WHOLE["captured"] + "; ALTER TABLE @ REPLICA IDENTITY USING INDEX @_pkey",
}
ON_SHARDS = {
    "tuned": "ALTER INDEX @_0_pkey SET TABLESPACE fast",
    "intended": "GRANT SELECT ON @ TO clerk; GRANT ALL ON @_0, @_1 TO clerk;"
                " COMMENT ON TABLE @_0 IS 'The clerk loads each shard.'",
    "narrowed": "GRANT SELECT ON @, @_0 TO clerk",
    "uneven": "ALTER TABLE @_0 ALTER v SET COMPRESSION default",
}
ALL = {**WHOLE, **MISSED_THE_SHARDS, **ON_SHARDS, "private": MISSED_THE_SHARDS["secured"],
       "sold": "ALTER TABLE @ OWNER TO clerk"}


def check_restores(c, session, partitioned):
    dsn = c.dsn(1) + " dbname=shop"
    archive = subprocess.check_output([released.BIN + "/pg_dump", "-Fc", dsn])
    for table in *ALL, "unlabeled":
        names = [table + "_0", table + "_1"] if table in partitioned else [table]
        session.execute("TRUNCATE " + table)
        subprocess.run([released.BIN + "/pg_restore", "-ad", dsn, *("-t" + n for n in names)],
                       input=archive, check=True)
        equal(session.value("SELECT count(*) FROM " + table), "9", table)


@test
def the_update_hides_no_shard_that_a_command_has_missed(c):
    c.execute(1, "CREATE DATABASE shop")
    with c.connect(1, database="shop") as old:
        old.execute("CREATE ROLE clerk; SET allow_in_place_tablespaces = on")
        old.execute("CREATE TABLESPACE fast LOCATION ''")
        for table, command in ALL.items():
            old.execute(f"CREATE TABLE {table} (t int PRIMARY KEY, n int, v text COMPRESSION lz4)")
            old.execute(f"INSERT INTO {table} SELECT generate_series(1, 9)")
            old.execute(f"SELECT nodedb.create_distributed_table('{table}', 't', 2)")
            old.execute(command.replace("@", table))
        old.execute("CREATE SCHEMA former; "
                    "CREATE TABLE former.unlabeled AS SELECT generate_series(1, 9) t")
        old.execute("SELECT nodedb.create_distributed_table('former.unlabeled', 't', 1)")
        old.execute("ALTER TABLE former.unlabeled SET SCHEMA public")
        old.execute("ALTER TABLE unlabeled ENABLE ROW LEVEL SECURITY")
        old.execute("CREATE SCHEMA renamed; CREATE TABLE renamed.free AS SELECT 1 t")
        old.execute("SELECT nodedb.create_distributed_table('renamed.free', 't', 1)")
        old.execute("ALTER TABLE renamed.free SET SCHEMA public;"
                    "ALTER TABLE renamed.free_0 RENAME TO part")
    for node in c:
        c.stop(node)
        c.servers[node].programs = released.BIN
        c.start(node)
        c.wait_ready()
    with c.connect(1) as home, c.connect(2, database="shop") as shop:
        fails("2BP01", shop.execute, "DROP SCHEMA renamed CASCADE")
        shop.execute("SET session_replication_role = replica")
        fails("55000", shop.execute, "ALTER EXTENSION nodedb UPDATE")
        shop.execute("RESET session_replication_role")
        error = str(fails("55000", home.execute, "ALTER EXTENSION nodedb UPDATE"))
        equal([table for table in ALL if "public." + table in error], [*MISSED_THE_SHARDS])
        shop.execute(error.split("their tables:")[1].split("HINT:")[0])
        equal(shop.value("SELECT reloptions FROM pg_class WHERE relname = 'keyed_t_n_key'"),
              "{fillfactor=60}")
        fails("42501", shop.execute, "SET ROLE clerk; DELETE FROM revoked_0")
        home.execute("ALTER EXTENSION nodedb UPDATE")
        fails("42501", shop.execute, "SET ROLE clerk; TABLE secured_0")
        fails("42501", shop.execute, "SET ROLE pg_read_all_data; TABLE private_0")
        named = [table for table in ALL if "public." + table in str(home.notices)]
        equal(named, [*ON_SHARDS, "sold"])
        fails("2BP01", shop.execute, "DROP SCHEMA renamed CASCADE")
        shop.execute("ALTER TABLE free DETACH PARTITION renamed.part; DROP SCHEMA renamed CASCADE")
        equal(str(home.notices).count("public.unlabeled"), 2, "its schema, and its label")
        fails("2BP01", shop.execute, "DROP SCHEMA former CASCADE")
        shop.execute(home.notices[-1].split("yourself:")[1].split("HINT:")[0])
        shop.execute("ALTER TABLE unlabeled SET SCHEMA public; DROP SCHEMA former CASCADE")
        equal(shop.value("SELECT count(*) FROM unlabeled"), "9")
        fails("42501", shop.execute, "SET ROLE pg_read_all_data; TABLE unlabeled_0")
        check_restores(c, shop, ON_SHARDS)


main()
