#!/usr/bin/env python3
"""Tables that release 0.6 has sharded are dumped whole, although its commands missed the shards."""
import os
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "lib"))
os.environ["NODEDB_RELEASED"] = "0.6"
import released  # noqa: E402
from harness import equal, long_program, main, setup, test  # noqa: E402

long_program()
setup(nodes=1, programs=released.for_this_test(), conf=[released.PRELOAD],
      init_options="data_groups => 2")

ON_THE_TABLE = {
    "alone": "ALTER TABLE ONLY @ ALTER n SET DEFAULT 1, ALTER n SET STATISTICS 5,"
             " ALTER v SET STORAGE MAIN",
    "identified": "ALTER TABLE @ REPLICA IDENTITY USING INDEX @_pkey;"
                  " SELECT nodedb.change_shard_count('@', 4); ALTER TABLE @ REPLICA IDENTITY FULL",
    "indexed": "ALTER INDEX @_pkey SET TABLESPACE fast",
    "revoked": "GRANT ALL ON ALL TABLES IN SCHEMA public TO clerk; REVOKE DELETE ON @ FROM clerk",
    "defaulted": "REVOKE ALL ON @ FROM auditor",
    "retyped": "CREATE INDEX i ON @ (n); COMMENT ON INDEX i IS 'x';"
               " ALTER TABLE @ ALTER n TYPE bigint; COMMENT ON INDEX i IS 'y'",
    "moved": "ALTER TABLE @ SET TABLESPACE fast",
    "compressed": "ALTER TABLE @ ALTER v SET COMPRESSION pglz",
    "secured": "ALTER TABLE @ ENABLE ROW LEVEL SECURITY, OWNER TO clerk, REPLICA IDENTITY FULL",
    "unplaced": "SELECT nodedb.place_table('@', 1)",
}
ON_SHARDS = {
    "tuned": "ALTER INDEX @_0_pkey SET TABLESPACE fast",
    "granted": "GRANT SELECT ON @_0 TO PUBLIC",
    "stored": "ALTER TABLE @_0 SET TABLESPACE fast; ALTER TABLE @_1 SET TABLESPACE fast",
}


@test
def pg_restore_finds_the_rows_by_the_name_of_their_table(c):
    with c.connect(1) as old:
        old.execute("CREATE ROLE clerk; CREATE ROLE auditor; SET allow_in_place_tablespaces = on;"
                    " ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO auditor")
        old.execute("CREATE TABLESPACE fast LOCATION ''")
        for table, command in {**ON_THE_TABLE, **ON_SHARDS}.items():
            old.execute(f"CREATE TABLE {table} (t int PRIMARY KEY, n int, v text COMPRESSION lz4)")
            old.execute(f"INSERT INTO {table} SELECT generate_series(1, 9)")
            old.execute(f"SELECT nodedb.create_distributed_table('{table}', 't', 2)")
            old.execute(command.replace("@", table))
    c.stop(1)
    c.servers[1].programs = released.BIN
    c.start(1)
    c.wait_ready()
    c.execute(1, "ALTER EXTENSION nodedb UPDATE")
    c.execute(1, "SELECT nodedb.place_table('unplaced', 1)")
    archive = subprocess.check_output([released.BIN + "/pg_dump", "-Fc", c.dsn(1)])
    for table in *ON_THE_TABLE, *ON_SHARDS:
        names = [table] if table in ON_THE_TABLE else [table + "_0", table + "_1"]
        c.execute(1, "TRUNCATE " + table)
        subprocess.run([released.BIN + "/pg_restore", "-ad", c.dsn(1), *("-t" + n for n in names)],
                       input=archive, check=True)
        equal(c.value(1, "SELECT count(*) FROM " + table), "9", table)


main()
