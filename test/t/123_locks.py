#!/usr/bin/env python3
"""Row locks, table locks and deadlocks across nodes, in a cluster with two data groups.

test/pg-suite/across-nodes and test/differential compare the details with a plain server. This file
has what they lack: nodedb.locks, load, several groups, large transactions and the settings.
"""
import itertools

from harness import LONG, equal, fails, main, poll, same_everywhere, setup, test
from lock_sessions import (SECONDS, Load, Sessions, check_bulk_removal, check_deferred_removal,
                           check_order_of_searched_values, check_range_removal,
                           check_upsert_of_replaced_row)
from scenario import release, stopped
from workers import paused

setup(nodes=3, init_options="data_groups => 2", conf=["deadlock_timeout = 100ms"])

EVERYWHERE = (1, 2, 3, 1, 2, 3)


def make_counters(c, name, rows=3, group=1):
    c.execute(1, f"""
        CREATE TABLE {name} (id int PRIMARY KEY, n int NOT NULL DEFAULT 0);
        SELECT nodedb.place_table('{name}', {group})""")
    c.execute(1, f"INSERT INTO {name} SELECT generate_series(1, {rows})")


def metric(c, name):
    return sum(int(c.value(i, "SELECT value FROM nodedb.metrics WHERE name = $1", name)) for i in c)


@test
def view_shows_who_waits_for_whom(c):
    make_counters(c, "shown", group=2)
    with Sessions(c) as s:
        holder = s.on(1, "BEGIN; UPDATE shown SET n = 1 WHERE id = 1; INSERT INTO shown VALUES (9)")
        row, value, table = s.on(2), s.on(3), s.on(3, "BEGIN")
        row.wait_for(holder, "UPDATE shown SET n = n + 1 WHERE id = 1 RETURNING n")
        value.wait_for(holder, "INSERT INTO shown VALUES (9)")
        equal(row.waits_shown(), [("row", "shown", "ForNoKeyUpdate", "1", holder.pid)])
        equal(value.waits_shown(), [("value", "shown", "Unique", "1", holder.pid)])
        table.wait_for(holder, "LOCK shown IN SHARE MODE")
        equal({wait[:3] for wait in table.waits_shown()}, {("table", "shown", "ShareLock")})
        holder.run("COMMIT")
        equal((row.result(), value.outcome(), table.outcome()), ([("2",)], "23505", "ok"))
        equal(c.execute(2, "SELECT * FROM nodedb.locks"), [])


@test
def waits_end_early(c):
    make_counters(c, "early")
    with Sessions(c) as s:
        holder = s.on(1, "BEGIN; SAVEPOINT a; SELECT FROM early WHERE id = 1 FOR UPDATE")
        other = s.on(2)
        fails("55P03", other.run, "SELECT FROM early WHERE id = 1 FOR SHARE NOWAIT")
        fails("55P03", other.run, "SET LOCAL lock_timeout = 20; DELETE FROM early")
        fails("55P03", other.run, "SET LOCAL lock_timeout = 20; TRUNCATE early")
        equal(other.run("SELECT id FROM early ORDER BY id FOR UPDATE SKIP LOCKED"),
              [("2",), ("3",)])
        other.wait_for(holder, "UPDATE early SET n = 1")
        other.connection.cancel()
        equal(other.outcome(), "57014")
        other.wait_for(holder, "UPDATE early SET n = 1")
        holder.run("ROLLBACK TO a")
        equal(other.outcome(), "ok")


@test
def weak_nowait_fails_only_while_the_holder_is_open(c):
    make_counters(c, "released")
    c.execute(1, "CREATE VIEW released_view AS SELECT * FROM released")
    c.wait_caught_up()
    with Sessions(c) as s:
        holder, other = s.on(1), s.on(2)
        activity = "SELECT wait_event_type = 'Extension' FROM pg_stat_activity WHERE pid = $1"
        for end, name in (("COMMIT", "released"), ("ROLLBACK", "released"),
                          ("COMMIT", "released_view")):
            request = f"LOCK {name} IN ROW EXCLUSIVE MODE NOWAIT"
            holder.run("BEGIN; LOCK released IN SHARE MODE")
            fails("55P03", other.run, "BEGIN; " + request)
            other.run("ROLLBACK; BEGIN")
            with paused(c, 2, "applier"):
                holder.run(end)
                other.connection.send(request)
                poll("the request to wait or end", lambda: not other.connection.waiting() or
                     c.value(2, activity, other.pid, consistency="local") == "t")
            equal(other.outcome(), "ok", f"{name} after {end}")
            other.run("COMMIT")


@test
def weak_nowait_does_not_pass_a_request_that_waits_for_a_strong_lock(c):
    make_counters(c, "lined")
    request = "LOCK lined IN ROW SHARE MODE NOWAIT"
    for node in 1, 2:
        with Sessions(c) as s:
            reader = s.on(3, "BEGIN; LOCK lined IN ROW SHARE MODE")
            holder = s.on(2, "BEGIN; LOCK lined IN SHARE ROW EXCLUSIVE MODE")
            waiter, other = s.on(2, "BEGIN"), s.on(node)
            waiter.wait_for(holder, "LOCK lined IN EXCLUSIVE MODE")
            fails("55P03", other.run, "BEGIN; " + request)
            other.run("ROLLBACK; BEGIN; LOCK lined IN ACCESS SHARE MODE NOWAIT; COMMIT")
            reader.run(request)
            waiter.connection.cancel()
            equal(waiter.outcome(), "57014")
            other.run("BEGIN; " + request)


@test
def hot_rows_in_two_groups_need_no_retry(c):
    make_counters(c, "left_side")
    make_counters(c, "right_side", group=2)
    with Load(c, EVERYWHERE, """
            UPDATE left_side SET n = n + 1 WHERE id = 1;
            INSERT INTO right_side VALUES (7, 1) ON CONFLICT (id) DO UPDATE SET n = right_side.n + 1
            """) as load:
        load.advance(30)
    equal(c.execute(3, "SELECT l.n, r.n FROM left_side l, right_side r"
                       " WHERE l.id = 1 AND r.id = 7"),
          [(str(sum(load.commits)),) * 2])


@test
def each_job_is_taken_once(c):
    make_counters(c, "jobs", rows=2000)
    with Load(c, EVERYWHERE, """
            UPDATE jobs SET n = n + 1 WHERE id = (
                SELECT id FROM jobs WHERE n = 0 ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED)
            """) as load:
        load.advance(30)
    equal(c.execute(1, "SELECT max(n), sum(n) FROM jobs"),
          [("1", str(min(2000, sum(load.commits))))])


@test
def exclusion_constraint(c):
    c.execute(1, "CREATE TABLE booking (id serial PRIMARY KEY, during int4range,"
                 " EXCLUDE USING gist (during WITH &&))")
    with Sessions(c) as s:
        first = s.on(1, "BEGIN; INSERT INTO booking (during) VALUES ('[-9,-5)')")
        second = s.on(2, "INSERT INTO booking (during) VALUES ('[-5,-3)')")
        second.wait_for(first, "INSERT INTO booking (during) VALUES ('[-7,-6)')")
        first.run("COMMIT")
        equal(second.outcome(), "23P01")
    c.execute(1, "CREATE SEQUENCE slot")
    with Load(c, EVERYWHERE, """
            INSERT INTO booking (during) SELECT int4range(n, n + 1)
            FROM CAST(nextval('slot') AS int) n""") as load:
        load.advance(10)
    same_everywhere(c, "booking")


@test
def keys_without_a_hash_function(c):
    c.execute(1, "CREATE TABLE flags (bits varbit PRIMARY KEY, n int);"
                 "INSERT INTO flags VALUES ('0', 0), ('1', 0)")
    with Sessions(c) as s:
        first = s.on(1, "BEGIN; UPDATE flags SET n = 1 WHERE bits = '0';"
                        "INSERT INTO flags VALUES ('00')")
        row = s.on(2, "UPDATE flags SET n = 1 WHERE bits = '1'; INSERT INTO flags VALUES ('11')")
        value = s.on(3)
        row.wait_for(first, "UPDATE flags SET n = n + 1 WHERE bits = '0' RETURNING n")
        value.wait_for(first, "INSERT INTO flags VALUES ('00')")
        first.run("COMMIT")
        equal((row.result(), value.outcome()), ([("2",)], "23505"))


@test
def large_objects_wait(c):
    c.execute(1, "SELECT lo_create(77)")
    with Sessions(c) as s:
        first, second = s.on(1, "BEGIN; SELECT lo_put(77, 0, 'aa')"), s.on(2)
        second.wait_for(first, "SELECT lo_put(77, 0, 'b')")
        first.run("COMMIT")
        equal(second.outcome(), "ok")
        equal(first.run("SELECT encode(lo_get(77), 'escape')"), [("ba",)])


@test
def schema_changes_abort_nobody(c):
    make_counters(c, "changing", group=2)
    kicked = metric(c, "nodedb_kicked_total")
    with Load(c, (1, 2, 3), "UPDATE changing SET n = n + 1 WHERE id = 1") as writers, \
            Load(c, (1, 2, 3), "SELECT id FROM changing; SELECT pg_sleep(0.01)") as readers:
        for i, command in enumerate((
                "ALTER TABLE changing ADD COLUMN note text",
                "CREATE INDEX ON changing (n)",
                "ALTER TABLE changing ALTER n TYPE bigint",
                "CREATE TABLE child (id int REFERENCES changing)",
                "CREATE INDEX CONCURRENTLY by_note ON changing (note)",
                "CREATE UNIQUE INDEX CONCURRENTLY by_both ON changing (id, note)",
                "DROP INDEX CONCURRENTLY by_note",
                "BEGIN; LOCK changing; COMMIT",
                "COMMENT ON TABLE changing IS 'busy'",
                "DROP TABLE child")):
            c.execute(1 + i % 3, command)
            writers.advance()
            readers.advance(1)
    equal(c.value(2, "SELECT n FROM changing WHERE id = 1"), str(sum(writers.commits)))
    equal(metric(c, "nodedb_kicked_total"), kicked)


@test
def dropping_waits_for_all_that_it_locks(c):
    c.execute(1, """
        CREATE FUNCTION twice(int) RETURNS int IMMUTABLE RETURN 2 * $1;
        CREATE TABLE whole (id int PRIMARY KEY, n int) PARTITION BY LIST (id);
        CREATE TABLE kept PARTITION OF whole FOR VALUES IN (1);
        CREATE TABLE expired PARTITION OF whole FOR VALUES IN (2);
        CREATE INDEX ON whole (twice(n));
        CREATE TABLE one (id int CONSTRAINT link REFERENCES whole);
        CREATE TABLE two (id int REFERENCES whole);
        CREATE TABLE three (id int REFERENCES whole);
        INSERT INTO whole VALUES (1, 0)""")
    for command in ("DROP FUNCTION twice CASCADE", "ALTER TABLE one DROP CONSTRAINT link",
                    "ALTER TABLE two DROP id", "DROP TABLE three", "DROP TABLE expired"):
        with Sessions(c) as s:
            writer, ddl = s.on(2, "BEGIN; UPDATE whole SET n = n + 1 WHERE id = 1"), s.on(3)
            ddl.wait_for(writer, command)
            writer.run("UPDATE whole SET n = n + 1 WHERE id = 1; COMMIT")
            equal(ddl.outcome(), "ok", command)


@test
def a_reader_of_the_default_partition_can_write_while_attach_waits(c):
    c.execute(1, """
        CREATE TABLE routed (id int, n int) PARTITION BY LIST (id);
        CREATE TABLE routed_0 PARTITION OF routed FOR VALUES IN (0);
        CREATE TABLE routed_rest PARTITION OF routed DEFAULT""")
    for i, (node, has_writer) in enumerate(itertools.product((1, 2), (False, True)), 1):
        c.execute(1, f"CREATE TABLE routed_{i} (LIKE routed)")
        with Sessions(c) as s:
            reader, ddl = s.on(node, "BEGIN; TABLE routed"), s.on(1)
            ddl.wait_for(reader,
                         f"ALTER TABLE routed ATTACH PARTITION routed_{i} FOR VALUES IN ({i})")
            reader.run("UPDATE routed SET n = 1")
            other = s.on(3, "BEGIN; SELECT FROM routed WHERE id = 0")
            if has_writer:
                other.run("INSERT INTO routed VALUES (0)")
            reader.run("COMMIT")
            if has_writer:
                other.run("UPDATE routed SET n = 2; COMMIT")
            equal(ddl.outcome(), "ok", f"case {i}")


@test
def concurrent_index_leaves_a_long_reader_alone(c):
    make_counters(c, "report")
    with Sessions(c) as s:
        reader = s.on(2, "BEGIN; SELECT FROM report")
        ddl = s.on(1, "CREATE INDEX CONCURRENTLY by_n ON report (n)")
        ddl.wait_for(reader, "DROP INDEX CONCURRENTLY by_n")
        for node in c:
            equal(s.on(node).run("SELECT count(*) FROM report"), [("3",)])
        reader.run("SELECT FROM report; COMMIT")
        equal(ddl.outcome(), "ok")


@test
def concurrent_index_obeys_lock_timeout(c):
    make_counters(c, "impatient")
    with Sessions(c) as s:
        writer = s.on(2, "BEGIN; UPDATE impatient SET n = 1")
        create = "CREATE INDEX CONCURRENTLY IF NOT EXISTS impatient_n ON impatient (n)"
        builder = s.on(1, "SET lock_timeout = 200")
        fails("55P03", builder.run, create)
        fails(("55006", "55P03"), builder.run, create)  # The failed index does not count.
        writer.run("COMMIT")
    poll("the index to be dropped",
         lambda: c.value(1, "SELECT count(*) FROM nodedb.index_builds") == "0", SECONDS)


@test
def maintenance_aborts_nobody(c):
    make_counters(c, "tidied")
    increment = "UPDATE tidied SET n = n + 1 WHERE id = 1 RETURNING n"
    with Sessions(c) as s:
        holder, waiter, vacuum = s.on(1, "BEGIN; " + increment), s.on(2), s.on(2)
        waiter.wait_for(holder, increment)
        vacuum.wait_for(waiter, "VACUUM FULL tidied")
        holder.run("COMMIT")
        equal((waiter.result(), vacuum.outcome()), ([("2",)], "ok"))
        holder.run("BEGIN; REINDEX TABLE tidied")
        waiter.wait_for(holder, increment)
        holder.run("SELECT FROM tidied; COMMIT")
        equal(waiter.result(), [("3",)])


@test
def a_full_lock_table_does_not_hold_up_other_nodes(c):
    make_counters(c, "crowded")
    with Sessions(c) as s:
        hog, other = s.on(3, "SET nodedb.advisory_locks = local"), s.on(1, "BEGIN")
        fails("53200", hog.run, "SELECT pg_advisory_lock(i) FROM generate_series(1, 10000000) i")
        other.run("LOCK crowded; COMMIT")


@test
def a_deadlock_has_one_victim(c):
    make_counters(c, "ring_a")
    make_counters(c, "ring_b", group=2)
    make_counters(c, "ring_c")
    locks = {
        "rows": [f"UPDATE ring_{name} SET n = 1 WHERE id = 1" for name in "abc"],
        "tables": [f"LOCK ring_{name}" for name in "abc"],
        "mixed": ["UPDATE ring_a SET n = 1 WHERE id = 1", "LOCK ring_b IN EXCLUSIVE MODE",
                  "SELECT pg_advisory_xact_lock(5)"],
        "schema": ["CREATE SCHEMA IF NOT EXISTS ring; CREATE TABLE ring.t ()",
                   "DELETE FROM ring_b WHERE id = 2", "INSERT INTO ring_c VALUES (8)"],
    }
    for kind, statements in locks.items():
        with Sessions(c) as s:
            ring = [s.on(i + 1, "BEGIN; " + statements[i]) for i in range(3)]
            for i in range(2):
                ring[i].wait_for(ring[i + 1], statements[i + 1] + "; ROLLBACK")
            ring[2].connection.send(statements[0] + "; ROLLBACK")
            equal(sorted(session.outcome() for session in ring), ["40P01", "ok", "ok"], kind)


@test
def a_cycle_through_the_queue_of_a_value_has_no_victim(c):
    """The neighbor has locked b = 2, but cannot insert it before the first session has ended."""
    c.execute(1, "CREATE TABLE two_keys (a int PRIMARY KEY, b int UNIQUE)")
    with Sessions(c) as s:
        first = s.on(1, "BEGIN; INSERT INTO two_keys VALUES (1, 1)")
        neighbor, remote = s.on(1), s.on(2)
        neighbor.wait_for(first, "INSERT INTO two_keys VALUES (1, 2)")
        remote.wait_for(neighbor, "INSERT INTO two_keys VALUES (3, 2)")
        first.connection.send("INSERT INTO two_keys VALUES (4, 2); COMMIT")
        equal([one.outcome() for one in (first, neighbor, remote)], ["ok", "23505", "23505"])


@test
def old_and_new_sessions_agree_on_the_keys_of_a_renamed_index(c):
    for n, rename in enumerate(("ALTER INDEX {0}_u RENAME TO {0}_v",
                                "ALTER TABLE {0}_u RENAME TO {0}_v",
                                "ALTER TABLE {0} ADD CONSTRAINT {0}_v UNIQUE USING INDEX {0}_u")):
        table = f"renamed{n}"
        c.execute(1, f"CREATE TABLE {table} (id int PRIMARY KEY, u int);"
                     f" CREATE UNIQUE INDEX {table}_u ON {table} (u)")
        with Sessions(c) as s:
            old = s.on(1, f"INSERT INTO {table} VALUES (1, 1)")
            c.execute(3, rename.format(table))
            old.run(f"BEGIN; INSERT INTO {table} VALUES (2, 7)")
            new = s.on(2, "BEGIN")
            new.wait_for(old, f"INSERT INTO {table} VALUES (3, 7)")
            old.run("COMMIT")
            equal(new.outcome(), "23505", rename)


@test
def old_and_new_sessions_agree_on_a_hash_function_that_an_extension_adds(c):
    c.execute(1, "CREATE EXTENSION citext VERSION '1.5'")
    c.execute(1, "CREATE TABLE mailbox (id int PRIMARY KEY, address citext UNIQUE)")
    with Sessions(c) as s:
        old = s.on(1, "INSERT INTO mailbox VALUES (1, 'first')")
        c.execute(3, "ALTER EXTENSION citext UPDATE")
        old.run("BEGIN; INSERT INTO mailbox VALUES (2, 'a@b')")
        new = s.on(2, "BEGIN")
        new.wait_for(old, "INSERT INTO mailbox VALUES (3, 'A@B')")
        old.run("COMMIT")
        equal(new.outcome(), "23505")
        new.run("ROLLBACK; SET lock_timeout = '10s'")
        old.run("BEGIN; INSERT INTO mailbox VALUES (4, 'open')")
        new.run("ALTER EXTENSION citext UPDATE")  # it has nothing to do
        old.run("COMMIT")


@test
def no_writer_is_open_while_its_type_gets_another_hash_function(c):
    c.execute(1, """
        CREATE TABLE price (id int PRIMARY KEY, amounts money[] UNIQUE);
        CREATE TABLE fee (id int PRIMARY KEY, cents int);
        CREATE FUNCTION as_money(bigint) RETURNS money IMMUTABLE LANGUAGE internal AS 'int8up';
        CREATE UNIQUE INDEX ON fee (as_money(cents));
        CREATE FUNCTION hash_money(money) RETURNS int IMMUTABLE LANGUAGE internal AS 'hashint8';
        CREATE FUNCTION hash_money(money, bigint) RETURNS bigint IMMUTABLE LANGUAGE internal
            AS 'hashint8extended';
        CREATE OPERATOR FAMILY loose USING hash""")
    family = "ALTER OPERATOR FAMILY loose USING hash"
    inserts = "INSERT INTO price VALUES (1, '{7}')", "INSERT INTO fee VALUES (1, 7)"
    for n, change in enumerate((
            f"{family} ADD OPERATOR 1 = (money, money), FUNCTION 1 hash_money(money)",
            f"{family} ADD FUNCTION 2 hash_money(money, bigint)",
            "DROP FUNCTION hash_money(money, bigint) CASCADE",
            "DROP OPERATOR FAMILY loose USING hash",
            "CREATE OPERATOR CLASS whole DEFAULT FOR TYPE money USING hash"
            " AS OPERATOR 1 =, FUNCTION 1 hash_money(money)",
            "DROP OPERATOR FAMILY whole USING hash")):
        with Sessions(c) as s:
            writer, admin = s.on(1, "BEGIN; " + inserts[n % 2]), s.on(2)
            admin.wait_for(writer, change)
            writer.run("ROLLBACK")
            equal(admin.outcome(), "ok", change)


@test
def no_writer_is_open_while_a_custom_equality_gets_another_hash_function(c):
    c.execute(1, """
        CREATE OPERATOR === (FUNCTION = int2eq, LEFTARG = smallint, RIGHTARG = smallint);
        CREATE OPERATOR CLASS same_tree FOR TYPE smallint USING btree AS OPERATOR 1 <,
            OPERATOR 2 <=, OPERATOR 3 ===, OPERATOR 4 >=, OPERATOR 5 >,
            FUNCTION 1 btint2cmp(smallint, smallint);
        CREATE OPERATOR CLASS same_hash FOR TYPE smallint USING hash
            AS OPERATOR 1 ===, FUNCTION 1 hashint2(smallint);
        CREATE TABLE custom (id int PRIMARY KEY, n smallint);
        CREATE UNIQUE INDEX ON custom (n same_tree)""")
    with Sessions(c) as s:
        writer, admin = s.on(1, "BEGIN; INSERT INTO custom VALUES (1, 1)"), s.on(2)
        admin.wait_for(writer, "ALTER OPERATOR FAMILY same_hash USING hash"
                               " ADD FUNCTION 2 hashint2extended(smallint, bigint)")
        writer.run("COMMIT")
        equal(admin.outcome(), "ok")


@test
def no_writer_keeps_a_hash_function_that_is_replaced(c):
    """A varchar column uses the operator classes of text."""
    define = ("CREATE OR REPLACE FUNCTION hash_word(text) RETURNS int IMMUTABLE LANGUAGE internal"
              " AS '{}'")
    c.execute(1, define.format("hashtext") + """;
        CREATE OPERATOR === (FUNCTION = texteq, LEFTARG = text, RIGHTARG = text);
        CREATE OPERATOR CLASS word_tree FOR TYPE text USING btree AS OPERATOR 1 <, OPERATOR 2 <=,
            OPERATOR 3 ===, OPERATOR 4 >=, OPERATOR 5 >, FUNCTION 1 bttextcmp(text, text);
        CREATE OPERATOR CLASS word_hash FOR TYPE text USING hash
            AS OPERATOR 1 ===, FUNCTION 1 hash_word(text);
        CREATE TABLE word (id int PRIMARY KEY, spelling varchar);
        CREATE UNIQUE INDEX ON word (spelling word_tree)""")
    with Sessions(c) as s:
        old, admin = s.on(1, "BEGIN; INSERT INTO word VALUES (1, 'a')"), s.on(2)
        admin.wait_for(old, define.format("textoctetlen"))
        old.run("COMMIT")
        equal(admin.outcome(), "ok")
        old.run("BEGIN; INSERT INTO word VALUES (2, 'b')")
        new = s.on(3)
        new.wait_for(old, "INSERT INTO word VALUES (3, 'b')")
        old.run("COMMIT")
        equal(new.outcome(), "23505")


@test
def operator_classes_that_change_no_key_wait_for_no_writer(c):
    make_counters(c, "unaffected")
    with Sessions(c) as s:
        s.on(1, "BEGIN; UPDATE unaffected SET n = 1")
        s.on(2, """SET lock_timeout = '10s'; CREATE EXTENSION btree_gin; CREATE EXTENSION isn;
                   CREATE OPERATOR CLASS other_ints FOR TYPE int USING hash
                       AS OPERATOR 1 =, FUNCTION 2 hashint4extended(int, bigint)""")


@test
def on_conflict_holds_no_later_value_while_it_waits(c):
    check_order_of_searched_values(c, "searched", (3, 1, 2))


@test
def on_conflict_holds_no_deleted_row_while_it_waits(c):
    check_upsert_of_replaced_row(c, "replaced", (1, 2, 3))


@test
def an_outdated_version_does_not_lock_its_successor_in_heap_alone(c):
    """Heap would do that after waiting for a foreign key check of the version."""
    make_counters(c, "parent")
    c.execute(1, "CREATE TABLE child (id int REFERENCES parent)")
    with Sessions(c) as s:
        gate, locker = s.on(1, "SELECT pg_advisory_lock(9)"), s.on(1, "BEGIN")
        near, far = (s.on(node, "BEGIN; INSERT INTO child VALUES (1)") for node in (1, 2))
        locker.wait_for(gate, "SELECT n FROM parent WHERE id = (SELECT 1"
                              " FROM pg_advisory_xact_lock(9)) FOR UPDATE")
        c.execute(1, "UPDATE parent SET n = 7 WHERE id = 1")
        gate.run("SELECT pg_advisory_unlock(9)")
        for holder in near, far:
            poll("the wait for the row", lambda holder=holder: locker.is_waiting_for(holder))
            holder.run("COMMIT")
        equal(locker.result(), [("7",)])
        locker.run("COMMIT")


@test
def a_retry_that_has_locked_the_table_gives_way(c):
    """One server would not have that lock, so the row's holder must not fail because of it."""
    make_counters(c, "contested")
    c.execute(1, """CREATE SEQUENCE attempts;
        CREATE FUNCTION fail_at_first(id int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN
            IF id = 2 AND nextval('attempts') <= 3 THEN RAISE serialization_failure; END IF;
            RETURN 1; END $$""")
    for node in 1, 2:
        c.execute(1, "SELECT setval('attempts', 1, false); UPDATE contested SET n = 0")
        with Sessions(c) as s:
            holder = s.on(node, "SET deadlock_timeout = '10s';"
                                " BEGIN; SELECT FROM contested WHERE id = 2 FOR UPDATE")
            retrier = s.on(1, "RESET nodedb.statement_retries; SET nodedb.reserve_after = 1;"
                              " SET deadlock_timeout = '1min'; SET enable_seqscan = off;"
                              " SET enable_bitmapscan = off")
            retrier.wait_for(holder, "UPDATE contested SET n = n + fail_at_first(id) WHERE id < 3")
            holder.run("UPDATE contested SET n = n + 10 WHERE id = 2; COMMIT")
            equal(retrier.outcome(), "ok")
        equal(c.value(3, "SELECT n FROM contested WHERE id = 2"), "11")


@test
def a_cycle_through_the_queue_of_a_table_has_no_victim(c):
    make_counters(c, "wanted")
    make_counters(c, "chain")
    update = "UPDATE chain SET n = n + 1 WHERE id = %d"
    for nodes in itertools.product((1, 2), repeat=3):
        with Sessions(c) as s:
            strong = s.on(1, "BEGIN")
            holder = s.on(nodes[0], "BEGIN; SELECT FROM wanted")
            middle = s.on(nodes[1], "BEGIN; " + update % 1)
            queued = s.on(nodes[2], "BEGIN; " + update % 2)
            strong.wait_for(holder, "LOCK wanted; COMMIT")
            holder.wait_for(middle, update % 1 + "; COMMIT")
            middle.wait_for(queued, update % 2 + "; COMMIT")
            queued.connection.send("SELECT FROM wanted; COMMIT")
            equal([one.outcome() for one in (queued, middle, holder, strong)], ["ok"] * 4,
                  f"nodes {nodes}")


@test
def a_request_can_restart_after_a_long_wait(c):
    make_counters(c, "patient")
    with Sessions(c) as s:
        holder = s.on(2, "BEGIN; TABLE patient")
        waiter = s.on(1, "SET nodedb.commit_timeout = '2s'; BEGIN")
        waiter.wait_for(holder, "LOCK patient; ROLLBACK")
        poll("the wait to outlast the timeout", lambda: c.value(
            1, "SELECT true FROM pg_locks WHERE pid = $1 AND waitstart < now() - interval '2s'",
            waiter.pid))
        holder.run("LOCK patient; ROLLBACK")
        equal(waiter.outcome(), "ok")


@test
def a_writer_passes_the_share_request_that_waits_for_it(c):
    make_counters(c, "indexed")
    requests = ("LOCK indexed IN SHARE MODE", "CREATE INDEX ON indexed (n)")
    for node, first, second in itertools.product((1, 2), requests, requests):
        with Sessions(c) as s:
            writer, other = s.on(1, "BEGIN; UPDATE indexed SET n = n + 1"), s.on(node, "BEGIN")
            other.wait_for(writer, first + "; COMMIT")
            writer.run(second + "; COMMIT")
            equal(other.outcome(), "ok", f"{first} on node {node}, then {second}")


@test
def an_upgrade_keeps_the_order_of_the_waiters(c):
    """If the last writer went first, it would deadlock with the upgrade."""
    make_counters(c, "upgraded")
    for first, last in ((1, 1), (1, 2), (2, 1), (2, 2), (2, 3)):
        with Sessions(c) as s:
            holder, locker = s.on(1, "BEGIN; UPDATE upgraded SET n = 1"), s.on(first, "BEGIN")
            writer = s.on(last)
            locker.wait_for(holder, "LOCK upgraded; COMMIT")
            poll("the request to block writers", lambda: c.value(
                last, "SELECT true FROM pg_locks WHERE relation = 'upgraded'::regclass"
                      " AND mode = 'AccessExclusiveLock'"))
            writer.wait_for(locker, "UPDATE upgraded SET n = 2")
            holder.run("LOCK upgraded IN EXCLUSIVE MODE; LOCK upgraded; COMMIT")
            equal((locker.outcome(), writer.outcome()), ("ok", "ok"), f"nodes {first} and {last}")


@test
def a_passed_request_locks_the_table_that_has_the_name_afterwards(c):
    make_counters(c, "swapped")
    for node in (1, 2):
        with Sessions(c) as s:
            holder, locker = s.on(1, "BEGIN; TABLE swapped"), s.on(node, "BEGIN")
            locker.wait_for(holder, "LOCK swapped")
            holder.run(f"ALTER TABLE swapped RENAME TO old{node}; CREATE TABLE swapped (); COMMIT")
            equal(locker.outcome(), "ok")
            fails("55P03", s.on(3, "BEGIN").run, "LOCK swapped IN ACCESS SHARE MODE NOWAIT")


@test
def a_duplicate_fails_without_waiting_for_the_other_values(c):
    c.execute(1, """
        CREATE TABLE logins (id int PRIMARY KEY, name text, mail text);
        CREATE UNIQUE INDEX ON logins (lower(name)); CREATE UNIQUE INDEX ON logins (mail);
        INSERT INTO logins VALUES (1, 'a', 'a'), (2, 'b', 'b'), (3, 'c', 'c')""")
    with Sessions(c) as s:
        holder, user = s.on(1, "BEGIN; INSERT INTO logins VALUES (9, 'z', 'z')"), s.on(2)
        for sql in ("INSERT INTO logins VALUES (1, 'y', 'z')",
                    "INSERT INTO logins VALUES (8, 'A', 'z')"):
            fails("23505", user.run, sql)
        deleter = s.on(2, "BEGIN; DELETE FROM logins WHERE id = 3")
        user.wait_for(holder, "INSERT INTO logins VALUES (3, 'y', 'z')")
        deleter.run("COMMIT")
        holder.run("ROLLBACK")
        equal(user.outcome(), "ok")


@test
def an_insert_waits_for_an_update_of_its_key_that_waits_for_the_new_key(c):
    make_counters(c, "rekeyed")
    for node, end, expected in ((2, "COMMIT", ("23505", "23505")), (2, "ROLLBACK", ("ok", "ok")),
                                (1, "ROLLBACK", ("ok", "ok"))):
        c.execute(1, "DELETE FROM rekeyed WHERE id > 3")
        with Sessions(c) as s:
            holder = s.on(3, "BEGIN; INSERT INTO rekeyed VALUES (9)")
            updater, inserter = s.on(2), s.on(node)
            updater.wait_for(holder, "UPDATE rekeyed SET id = 9 WHERE id = 1")
            inserter.wait_for(updater, "INSERT INTO rekeyed VALUES (1)")
            holder.run(end)
            equal((updater.outcome(), inserter.outcome()), expected, f"node {node}, {end}")


@test
def a_deferred_duplicate_can_be_removed_on_another_node(c):
    check_deferred_removal(c, "seats", 1, 2)
    check_deferred_removal(c, "keyless_seats", 2, 3, "ALTER TABLE %s DROP CONSTRAINT"
                           " keyless_seats_pkey")


@test
def a_deferred_duplicate_of_a_global_key_can_be_removed_on_another_node(c):
    check_deferred_removal(c, "shared_seats", 1, 2,
                           "SELECT nodedb.create_distributed_table('%s', 'id', 4)")


@test
def a_queued_schema_change_gives_way_before_a_writer_passes_a_bulk_change(c):
    """The writer would change a row that the bulk change has changed, and one would fail."""
    for n, (first, second, third) in enumerate(((1, 2, 3), (3, 2, 1), (2, 1, 1), (1, 3, 1))):
        make_counters(c, f"altered{n}")
        make_counters(c, f"swept{n}", rows=300)
        with Sessions(c) as s:
            holder = s.on(first, f"BEGIN; UPDATE altered{n} SET n = 1 WHERE id = 1")
            bulk = s.on(second, f"SET nodedb.bulk_keys = 100; BEGIN; UPDATE swept{n} SET n = 1")
            changer = s.on(third)
            changer.wait_for(holder, f"ALTER TABLE altered{n} ADD extra int")
            holder.wait_for(bulk, f"UPDATE swept{n} SET n = n + 1 WHERE id = 290; COMMIT")
            bulk.connection.send(f"UPDATE altered{n} SET n = 2 WHERE id = 2; COMMIT")
            equal((bulk.outcome(), holder.outcome(), changer.outcome()), ("ok",) * 3, str(n))
        equal(c.value(2, f"SELECT n FROM swept{n} WHERE id = 290"), "2")


@test
def a_schema_change_that_allows_writes_allows_those_that_are_certified_by_table(c):
    make_counters(c, "loaded", rows=300)
    c.execute(1, "CREATE TABLE rented (id int PRIMARY KEY, n int, during int4range,"
                 " EXCLUDE USING gist (during WITH &&));"
                 "INSERT INTO rented VALUES (1, 0, '[1,2)')")
    for table in "loaded", "rented":
        c.execute(1, f"ALTER TABLE {table} ADD CONSTRAINT positive CHECK (n >= 0) NOT VALID")
        for n, change in enumerate((f"ALTER TABLE {table} VALIDATE CONSTRAINT positive",
                                    f"COMMENT ON TABLE {table} IS 'busy'",
                                    f"ALTER TABLE {table} SET (fillfactor = 90)"), 1):
            with Sessions(c) as s:
                changer = s.on(n, "BEGIN; " + change)
                writer = s.on(2, "SET nodedb.bulk_keys = 100; SET lock_timeout = '10s'")
                writer.run(f"UPDATE {table} SET n = {n * 10}")
                writer.run(f"BEGIN; UPDATE {table} SET n = n + 1")
                changer.wait_for(writer, f"UPDATE {table} SET n = n + 1 WHERE id = 1; COMMIT")
                writer.run("COMMIT")
                equal(changer.outcome(), "ok", change)
            equal(c.value(3, f"SELECT n FROM {table} WHERE id = 1"), str(n * 10 + 2))


@test
def attaching_a_partition_admits_writers_of_the_other_partitions(c):
    make_counters(c, "payer")
    c.execute(1, """
        CREATE TABLE payment (payer int REFERENCES payer, day int) PARTITION BY RANGE (day);
        CREATE TABLE month0 PARTITION OF payment FOR VALUES FROM (0) TO (30)
            PARTITION BY LIST (day);
        CREATE TABLE day0 PARTITION OF month0 FOR VALUES IN (0)""")
    attach = "ALTER TABLE month0 ATTACH PARTITION day{0} FOR VALUES IN ({0})"
    insert = "INSERT INTO payment VALUES (1, %d)"
    for day, (has_default, node) in enumerate(itertools.product((False, True), (1, 2)), 1):
        c.execute(1, f"CREATE TABLE day{day} AS SELECT 1 payer, {day} AS day")
        if has_default:
            c.execute(1, "CREATE TABLE IF NOT EXISTS other_days PARTITION OF month0 DEFAULT")
        with Sessions(c) as s:
            early = s.on(node, "BEGIN; " + insert % 0)
            payer, admin = s.on(node, "BEGIN; UPDATE payer SET n = 1"), s.on(1, "BEGIN")
            admin.wait_for(payer, attach.format(day))
            payer.run(insert % 0 + "; COMMIT")
            equal(admin.outcome(), "ok")
            for other in c:
                s.on(other, "SET lock_timeout = '10s'; " + insert % 0)
            admin.run("COMMIT")
            early.run(f"SELECT FROM payer; UPDATE payment SET payer = 2; {insert % day}; COMMIT")
        same_everywhere(c, "payment")
        equal(c.execute(3, f"SELECT payer FROM day{day} ORDER BY 1"), [("1",), ("2",)])


def make_two_levels(c, name, constraint=""):
    c.execute(1, f"""
        CREATE TABLE {name} (id int PRIMARY KEY, up int {constraint}) PARTITION BY RANGE (id);
        CREATE TABLE {name}_low PARTITION OF {name} FOR VALUES FROM (0) TO (100)
            PARTITION BY RANGE (id);
        CREATE TABLE {name}_0 PARTITION OF {name}_low FOR VALUES FROM (0) TO (10);
        CREATE TABLE {name}_1 (LIKE {name})""")
    return f"ALTER TABLE {name}_low ATTACH PARTITION {name}_1 FOR VALUES FROM (10) TO (20)"


@test
def attaching_to_a_tree_that_references_itself_locks_it_from_the_top(c):
    attach = make_two_levels(c, "tree", "REFERENCES tree")
    with Sessions(c) as s:
        writer, admin = s.on(2, "BEGIN; LOCK ONLY tree IN ROW EXCLUSIVE MODE"), s.on(1)
        admin.wait_for(writer, attach)
        equal(c.value(2, "SELECT count(*) FROM pg_locks WHERE relation = 'tree_low'::regclass"
                         " AND mode = 'ShareRowExclusiveLock'"), "0")
        writer.run("INSERT INTO tree VALUES (1); COMMIT")
        equal(admin.outcome(), "ok")


@test
def lock_table_covers_a_partition_that_was_attached_during_its_wait(c):
    attach = make_two_levels(c, "grown")
    with Sessions(c) as s:
        admin, locker, writer = s.on(1, "BEGIN; " + attach), s.on(2, "BEGIN"), s.on(3)
        locker.wait_for(admin, "LOCK grown IN SHARE MODE")
        admin.run("COMMIT")
        equal(locker.outcome(), "ok")
        writer.wait_for(locker, "INSERT INTO grown_1 VALUES (10)")
        equal(locker.run("TABLE grown"), [])
        locker.run("COMMIT")
        equal(writer.outcome(), "ok")


@test
def a_table_gains_and_loses_children_beside_its_writers(c):
    """Partitioning by triggers creates a child while others insert through the parent."""
    make_counters(c, "elder")
    c.execute(1, "CREATE TABLE adopted (LIKE elder); INSERT INTO adopted VALUES (7, 0)")
    for command, rows in (("CREATE TABLE born () INHERITS (elder); INSERT INTO born VALUES (8)", 4),
                          ("CREATE SCHEMA young CREATE TABLE born () INHERITS (elder)", 4),
                          ("ALTER TABLE adopted INHERIT elder", 5)):
        with Sessions(c) as s:
            writers = [s.on(node, f"BEGIN; UPDATE ONLY elder SET n = 1 WHERE id = {node}")
                       for node in c]
            s.on(2, "SET lock_timeout = '10s'; BEGIN; INSERT INTO elder VALUES (9);"
                    f" {command}; DELETE FROM elder WHERE id = 9; COMMIT")
            for writer in writers:
                writer.run("UPDATE elder SET n = n + 1 WHERE id > 3; COMMIT")
        equal(c.value(3, "SELECT count(*) FROM elder"), str(rows))
    equal(c.execute(1, "SELECT id, n FROM elder WHERE id > 3 ORDER BY 1"), [("7", "3"), ("8", "9")])
    with Sessions(c) as s:
        writer, admin = s.on(1, "BEGIN; UPDATE ONLY elder SET n = 2"), s.on(2)
        admin.run("SET lock_timeout = '10s'; ALTER TABLE adopted NO INHERIT elder")
        admin.wait_for(writer, "CREATE TABLE bound (up int REFERENCES elder) INHERITS (elder)")
        writer.run("DELETE FROM elder; COMMIT")
        equal(admin.outcome(), "ok")
    equal(c.execute(3, "TABLE adopted"), [("7", "3")])
    same_everywhere(c, "elder", "born", "adopted")


@test
def a_row_cannot_enter_the_default_partition_while_its_own_partition_is_attached(c):
    c.execute(1, """
        CREATE TABLE sorted (id int) PARTITION BY LIST (id);
        CREATE TABLE sorted_rest PARTITION OF sorted DEFAULT""")
    for node in c:
        c.execute(1, f"CREATE TABLE sorted_{node} (id int)")
        attach = f"ALTER TABLE sorted ATTACH PARTITION sorted_{node} FOR VALUES IN ({node})"
        with Sessions(c) as s:
            writer, admin = s.on(node, f"BEGIN; INSERT INTO sorted VALUES ({node})"), s.on(1)
            admin.wait_for(writer, attach)
            writer.run("COMMIT")
            equal(admin.outcome(), "23514")
            admin.run("DELETE FROM sorted_rest; BEGIN; " + attach)
            writer.wait_for(admin, f"INSERT INTO sorted VALUES ({node})")
            admin.run("COMMIT")
            equal(writer.outcome(), "23514", "as in PostgreSQL")
        equal(c.execute(2, "TABLE sorted_rest"), [])


@test
def a_writer_passes_several_share_requests(c):
    make_counters(c, "popular")
    share = "LOCK popular IN SHARE MODE; COMMIT"
    with Sessions(c) as s:
        writer = s.on(2, "BEGIN; INSERT INTO popular VALUES (9)")
        first, second, last = s.on(3, "BEGIN"), s.on(1, "BEGIN"), s.on(1)
        first.wait_for(writer, share)
        second.wait_for(writer, share)
        last.wait_for(first, "UPDATE popular SET n = 1")
        writer.run(share)
        equal([one.outcome() for one in (first, second, last)], ["ok"] * 3)


@test
def a_migration_passes_the_maintenance_that_waits_for_it(c):
    make_counters(c, "migrated")
    for waiting, second in (("VACUUM migrated", "COMMENT ON TABLE migrated IS 'done'"),
                            ("ANALYZE migrated", "ALTER TABLE migrated ALTER n SET STATISTICS 9")):
        with Sessions(c) as s:
            migration, other = s.on(1, "BEGIN; CREATE INDEX ON migrated (n)"), s.on(2)
            other.wait_for(migration, waiting)
            migration.run(second + "; COMMIT")
            equal(other.outcome(), "ok", waiting)


@test
def a_reader_in_a_cycle_passes_vacuum_full(c):
    make_counters(c, "bloated")
    make_counters(c, "beside")
    with Sessions(c) as s:
        writer, vacuum = s.on(2, "BEGIN; DELETE FROM bloated"), s.on(3)
        reader = s.on(3, "BEGIN; UPDATE beside SET n = 1")
        vacuum.wait_for(writer, "VACUUM FULL bloated")
        poll("its place in the queue", lambda: c.value(
            3, "SELECT true FROM pg_locks WHERE pid = $1 AND NOT granted", vacuum.pid))
        reader.wait_for(vacuum, "TABLE bloated; COMMIT")
        writer.run("UPDATE beside SET n = 2; COMMIT")
        equal((reader.outcome(), vacuum.outcome()), ("ok", "ok"))


@test
def a_share_request_in_a_cycle_passes_the_waiters(c):
    make_counters(c, "shared")
    make_counters(c, "taken")
    for node, waiting in itertools.product((1, 2), ("DELETE FROM shared",
                                                    "LOCK shared IN EXCLUSIVE MODE")):
        with Sessions(c) as s:
            first = s.on(1, "BEGIN; LOCK shared IN SHARE MODE")
            queued, second = s.on(node, "BEGIN"), s.on(2, "BEGIN; LOCK taken")
            queued.wait_for(first, waiting + "; COMMIT")
            first.wait_for(second, "SELECT FROM taken; COMMIT")
            second.run("LOCK shared IN SHARE MODE; COMMIT")
            equal((first.outcome(), queued.outcome()), ("ok", "ok"), f"{waiting} on node {node}")


@test
def a_lock_on_a_view_waits_for_the_users_of_its_table(c):
    make_counters(c, "viewed")
    c.execute(1, "CREATE VIEW near AS TABLE viewed; CREATE VIEW far AS SELECT EXISTS (TABLE near)")
    for first, second in (("UPDATE viewed SET n = 1", ""), ("TABLE viewed", "TRUNCATE viewed"),
                          ("LOCK viewed IN SHARE ROW EXCLUSIVE MODE", "LOCK viewed")):
        with Sessions(c) as s:
            user, locker = s.on(1, "BEGIN; " + first), s.on(2, "BEGIN")
            locker.wait_for(user, "LOCK far; COMMIT")
            user.run(second + "; COMMIT")
            equal(locker.outcome(), "ok", first)


@test
def a_migration_commits_after_it_has_skipped_a_stalled_node(c):
    make_counters(c, "skipped")
    for group in 1, 2:
        c.lead(group, 1)
    with Sessions(c) as s:
        reader = s.on(3, "BEGIN; TABLE skipped")
        migration = s.on(2, "BEGIN; UPDATE skipped SET n = 2")
        migration.wait_for(reader, "ALTER TABLE skipped ADD m int")
        with paused(c, 3, "raft worker"):
            migration.result()
        c.wait_ready()
        migration.connection.send("COMMIT")
        poll("the preparation to wait or end", lambda: not migration.connection.waiting() or
             c.value(3, "SELECT true FROM pg_stat_activity WHERE wait_event = 'relation'"
                     " AND backend_type = 'nodedb bulk applier'"), SECONDS)
        reader.connection.close()
        equal(migration.outcome(), "ok")


@test
def a_deadlock_can_lead_through_the_queue_of_an_advisory_lock(c):
    make_counters(c, "queued")
    with Sessions(c) as s:
        holder = s.on(1, "BEGIN; SELECT pg_advisory_xact_lock_shared(6)")
        first, second = s.on(2), s.on(3, "BEGIN; UPDATE queued SET n = 1 WHERE id = 1")
        first.wait_for(holder, "SELECT pg_advisory_xact_lock(6)")
        second.wait_for(first, "SELECT pg_advisory_xact_lock_shared(6); ROLLBACK")
        holder.connection.send("UPDATE queued SET n = 2 WHERE id = 1; ROLLBACK")
        equal(sorted(one.outcome() for one in (holder, first, second)), ["40P01", "ok", "ok"])


@test
def a_slow_table_lock_request_restarts_only_once(c):
    make_counters(c, "requeued")
    make_counters(c, "in_cycle")
    queue = "SELECT granted FROM pg_locks WHERE relation = 'requeued'::regclass ORDER BY 1"
    with Sessions(c) as s:
        reader = s.on(3, "BEGIN; TABLE requeued")
        writer = s.on(1, "BEGIN; UPDATE in_cycle SET n = 1")
        locker = s.on(2, "SET nodedb.stop_at = 'lock-again'; BEGIN")
        locker.wait_for(reader, "LOCK requeued")
        poll("the lock and the pin", lambda: c.execute(1, queue) and c.value(2, queue) == "f")
        writer.wait_for(locker, "TABLE requeued; COMMIT")
        reader.run("UPDATE in_cycle SET n = 2")
        stopped(c, 2, "lock-again")
        poll("the end of the pin", lambda: not c.execute(2, queue))
        release(c, 2, "lock-again")
        reader.run("COMMIT")
        equal((writer.outcome(), locker.outcome()), ("ok", "ok"))


@test
def large_update_waits_and_is_waited_for(c):
    rows = 10_000_000 if LONG else 60_000
    make_counters(c, "large", rows=rows)
    with Sessions(c) as s:
        holder = s.on(2, f"BEGIN; UPDATE large SET n = 10 WHERE id = {rows}")
        bulk = s.on(1, "BEGIN" if LONG else "BEGIN; SET nodedb.bulk_keys = 1000")
        bulk.connection.send("UPDATE large SET n = n + 1")
        size = "SELECT pg_relation_size('large') >> 24"
        while not bulk.is_waiting_for(holder):
            before = c.value(1, size)
            poll("the update to advance", lambda: c.value(1, size) != before
                 or bulk.is_waiting_for(holder), 3 * SECONDS, 0.5)
        holder.run("COMMIT")
        bulk.connection.result(20 * SECONDS)
        lock_bytes = int(bulk.run("SELECT total_bytes FROM pg_backend_memory_contexts"
                                  " WHERE name = 'TopTransactionContext'")[0][0])
        assert lock_bytes < 64 << 20, lock_bytes
        holder.wait_for(bulk, f"UPDATE large SET n = n * 2 WHERE id = {rows - 1} RETURNING n")
        with Load(c, (3,), "INSERT INTO large SELECT min(id) - 1 FROM large") as inserts:
            inserts.advance()
            bulk.connection.execute("COMMIT")
        equal(holder.result(), [("2",)])
    equal(c.value(3, f"SELECT n FROM large WHERE id = {rows}"), "11")


@test
def do_nothing_waits_for_a_deletion_under_an_exclusion_constraint(c):
    make_counters(c, "booked", group=2)
    check_range_removal(c, "booked", 1, 2)


@test
def an_insert_waits_for_the_bulk_removal_of_its_key(c):
    make_counters(c, "purged", group=2)
    check_bulk_removal(c, "purged", 1, 2)


@test
def an_insert_waits_for_the_bulk_removal_of_a_global_key(c):
    c.execute(1, "CREATE TABLE spread (id int PRIMARY KEY, n int NOT NULL)")
    c.execute(1, "SELECT nodedb.create_distributed_table('spread', 'n', 4)")
    for node in 2, 3:
        check_bulk_removal(c, "spread", 2, node)


@test
def large_transaction_under_a_table_lock_is_replayed_ahead(c):
    c.execute(1, "CREATE TABLE reloaded (id int PRIMARY KEY, filler text)")
    applied = metric(c, "nodedb_bulk_applied_total")
    c.execute(1, "BEGIN; LOCK reloaded; INSERT INTO reloaded"
                 " SELECT g, repeat('x', 1000) FROM generate_series(1, 5000) g; COMMIT")
    same_everywhere(c, "reloaded")
    equal(metric(c, "nodedb_bulk_applied_total"), applied + 2)


@test
def without_row_locks_nothing_waits(c):
    make_counters(c, "eager")
    for setting in ("row_locks", "forward"):
        with Sessions(c) as s:
            holder = s.on(1, "BEGIN; UPDATE eager SET n = n + 1 WHERE id = 1")
            eager = s.on(2, f"SET nodedb.{setting} = off")
            eager.run("BEGIN; UPDATE eager SET n = 100 WHERE id = 1")
            fails("40001", eager.run, "COMMIT")
            holder.run("COMMIT")
            eager.run("UPDATE eager SET n = n + 1 WHERE id = 1")
    equal(c.value(3, "SELECT n FROM eager WHERE id = 1"), "4")


@test
def a_user_without_the_privilege_locks_nothing(c):
    make_counters(c, "guarded")
    c.execute(1, """
        CREATE ROLE stranger; CREATE TABLE busy (); GRANT ALL ON busy TO stranger;
        CREATE VIEW joined AS SELECT FROM guarded, busy; ALTER VIEW joined OWNER TO stranger""")
    with Sessions(c) as s:
        s.on(1, "BEGIN; SELECT FROM guarded, busy")
        for command in ("TRUNCATE guarded", "LOCK guarded", "ALTER TABLE guarded ADD x int",
                        "DROP TABLE guarded", "CREATE INDEX ON guarded (n)", "LOCK joined"):
            fails("42501", s.on(2, "BEGIN; SET ROLE stranger").run, command)


main()
