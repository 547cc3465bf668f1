#!/usr/bin/env python3
"""A large object that changes outside a query changes on all nodes, or the change is refused."""
from harness import equal, fails, main, setup, test
from scenario import make

setup(nodes=3)


def objects(c):
    """Return the OIDs of the large objects, after checking that all nodes agree on them."""
    c.wait_caught_up()
    found = [c.execute(i, "SELECT oid, lo_get(oid) FROM pg_largeobject_metadata ORDER BY oid")
             for i in c]
    equal(found[1:], found[:-1], "large objects of the nodes")
    oids = [(oid,) for oid, _ in found[0]]
    for i in c:
        equal(c.execute(i, "SELECT * FROM nodedb.large_objects ORDER BY 1"), oids)
    return [int(oid) for oid, in oids]


@test
def lo_manage_removes_an_object_everywhere(c):
    make(c, "CREATE EXTENSION lo", "CREATE TABLE image (id int PRIMARY KEY, raster lo)",
         "CREATE TRIGGER tidy BEFORE UPDATE OR DELETE ON image FOR EACH ROW"
         " EXECUTE FUNCTION lo_manage(raster)",
         "INSERT INTO image VALUES (1, lo_from_bytea(4711, 'a')), (2, lo_from_bytea(4712, 'b'))")
    c.execute(2, "BEGIN; DELETE FROM image; ROLLBACK")
    equal(objects(c), [4711, 4712])
    c.execute(2, "UPDATE image SET raster = lo_from_bytea(4713, 'c') WHERE id = 1")
    equal(objects(c), [4712, 4713])
    c.execute(3, "DELETE FROM image")
    equal(objects(c), [])


@test
def drop_owned_frees_the_oid(c):
    make(c, "CREATE ROLE leaver", "SET ROLE leaver; SELECT lo_from_bytea(4720, 'a')")
    c.execute(2, "DROP OWNED BY leaver")
    equal(objects(c), [])
    c.execute(3, "SELECT lo_create(4720)")
    equal(objects(c), [4720])


@test
def writes_that_are_not_captured_are_refused(c):
    c.execute(1, "SELECT lo_from_bytea(4730, 'a')")
    before = objects(c)
    with c.connect(1) as session:
        session.execute("CREATE TEMP TABLE made (n oid CHECK (lo_from_bytea(n, '') > 0))")
        session.execute("CREATE TEMP TABLE put (n oid CHECK (lo_put(n, 0, 'x')::text = ''))")
        undone = "SAVEPOINT s; SELECT lo_from_bytea(0, repeat('x', 9000)::bytea); ROLLBACK TO s; "
        for write in ("INSERT INTO made VALUES (4731)", "INSERT INTO put VALUES (4730)"):
            for script in (write, f"BEGIN; {undone}{write}; COMMIT",
                           f"BEGIN; {write}; SELECT lo_create(0); COMMIT",
                           f"BEGIN; SELECT lo_create(0); SAVEPOINT s; {write}; COMMIT"):
                fails("0A000", session.execute, script)
                session.execute("ROLLBACK")
            session.execute(f"BEGIN; SAVEPOINT s; {write}; ROLLBACK TO s;"
                            " SELECT lo_put(4730, 1, 'b'); COMMIT")
    equal(objects(c), before)
    equal(c.value(2, "SELECT convert_from(lo_get(4730), 'UTF8')"), "ab")


@test
def a_grant_without_the_privilege_blocks_no_writer(c):
    make(c, "CREATE ROLE reader", "CREATE ROLE other", "SELECT lo_from_bytea(4740, 'a')",
         "GRANT SELECT ON LARGE OBJECT 4740 TO reader")
    with c.connect(2) as reader:
        reader.execute("BEGIN; SET LOCAL ROLE reader; GRANT SELECT ON LARGE OBJECT 4740 TO other")
        c.execute(1, "SET lock_timeout = '20s'; SELECT lo_put(4740, 0, 'b')")
        reader.execute("COMMIT")
    make(c, "GRANT SELECT ON LARGE OBJECT 4740 TO reader WITH GRANT OPTION")
    c.execute(2, "SET ROLE reader; GRANT SELECT ON LARGE OBJECT 4740 TO other")
    c.wait_caught_up()
    equal(c.value(3, "SET ROLE other; SELECT convert_from(lo_get(4740), 'UTF8')"), "b")


if __name__ == "__main__":
    main()
