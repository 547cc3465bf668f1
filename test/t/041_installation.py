#!/usr/bin/env python3
"""A new installation runs one script, which the build joins from the released ones."""
from harness import equal, main, setup, test

setup(nodes=1, initialize=False, tidy="the test installs the extension itself")

CONTENTS = """
    SELECT pg_describe_object(classid, objid, 0) FROM pg_depend
        WHERE refobjid = (SELECT oid FROM pg_extension WHERE extname = 'nodedb') AND deptype = 'e'
    UNION ALL SELECT concat(pg_get_functiondef(oid), proacl, proowner) FROM pg_proc
        WHERE pronamespace = 'nodedb'::regnamespace AND prokind <> 'a'
    UNION ALL SELECT concat_ws(' ', c.relname, c.relacl, c.relowner, pg_get_viewdef(c.oid),
                               c.relrewrite = c.oid, toast.relrewrite = toast.oid)
        FROM pg_class c LEFT JOIN pg_class toast ON toast.oid = c.reltoastrelid
        WHERE c.relnamespace = 'nodedb'::regnamespace
    ORDER BY 1"""
REMOVE = "DROP EXTENSION nodedb; DROP SCHEMA nodedb"


@test
def it_creates_what_the_updates_create(c):
    with c.connect(1) as s:
        s.execute(REMOVE)
        s.execute("CREATE EXTENSION nodedb VERSION '0.1'; ALTER EXTENSION nodedb UPDATE")
        updated = s.execute(CONTENTS)
        s.execute(REMOVE)
        s.execute("CREATE EXTENSION nodedb")
        equal(s.execute(CONTENTS), updated)


@test
def it_does_not_scan_pg_class_for_each_table(c):
    table_count = 500
    scans = "SELECT pg_stat_get_xact_numscans('pg_class'::regclass)"
    with c.connect(1) as s:
        s.execute(REMOVE)
        s.execute(";".join(f"CREATE TABLE t{n} ()" for n in range(table_count)))
        s.execute("BEGIN")
        before = int(s.value(scans))
        s.execute("CREATE EXTENSION nodedb")
        count = int(s.value(scans)) - before
        s.execute("COMMIT")
    equal(count < table_count, True, f"{count} scans")


main()
