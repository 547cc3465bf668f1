#!/usr/bin/env python3
"""No change stream shows two rows with one value of a global key."""
import re

from harness import equal, fails, main, setup, test

setup(nodes=2, init_options="data_groups => 3", conf=["wal_level = logical"])


@test
def a_value_changes_groups_only_between_transactions(c):
    c.execute(1, "CREATE TABLE person (id int PRIMARY KEY, t int)")
    c.execute(1, "SELECT nodedb.create_distributed_table('person', 't', 2)")
    c.execute(1, "SELECT pg_create_logical_replication_slot('people', 'test_decoding')")
    c.execute(2, "INSERT INTO person VALUES (1, 1), (3, 3)")
    for sql in ("UPDATE person SET t = 3 WHERE id = 1", "UPDATE person SET t = 1 WHERE id = 3",
                "UPDATE person SET id = 9 WHERE id = 3; UPDATE person SET id = 3 WHERE id = 1",
                "DELETE FROM person; INSERT INTO person VALUES (3, 1)"):
        fails("0A000", c.execute, 2, sql)
    with c.connect(2) as session:
        for sql in ("DELETE FROM person; INSERT INTO person VALUES (1, 1), (3, 3), (4, 1)",
                    "DELETE FROM person WHERE id = 3", "INSERT INTO person VALUES (3, 1)"):
            session.execute(sql)
    equal(c.value(1, "SELECT count(*) FROM person WHERE t = 1"), "3")
    c.execute(1, "CHECKPOINT")
    stream = str(c.execute(1, "SELECT data FROM pg_logical_slot_get_changes('people', NULL, NULL)"))
    equal(re.findall(r"person_\d: (\w+): id\[integer\]:3", stream),
          ["INSERT", "DELETE", "INSERT", "DELETE", "INSERT"])


@test
def no_stream_shows_a_value_in_two_rows(c):
    """Whichever shard is updated first, one of the two shifts would add a value too early."""
    with c.connect(1) as s:
        s.execute("CREATE TABLE queue (place int, t int);"
                  "CREATE UNIQUE INDEX ON queue (abs(place))")
        s.execute("SELECT nodedb.create_distributed_table('queue', 't', 4)")
        s.execute("INSERT INTO queue VALUES (1, 1), (2, 2)")
        for step in (1, -1):
            fails(("23505", "0A000"), s.execute, f"UPDATE queue SET place = place + {step}")
        s.execute("INSERT INTO queue SELECT i, i FROM generate_series(3, 500) i;"
                  "UPDATE queue SET place = -place")
        s.execute("DROP TABLE queue")


main()
