#!/usr/bin/env python3
"""The work for a statement on sharded tables does not grow needlessly with the number of shards.

A tenant from a parameter or a setting is planned for one shard, a node gets one message for all its
shards, and a foreign key is validated in linear time. The sessions run on node 1, which holds a
third of the shards. A node-local database with plain tables gives the right answers.
"""
import contextlib
import re

from harness import Error, equal, fails, fixture, main, poll, setup, test
import replicas
import untidy

setup(nodes=3, factor=1, init_options="data_groups => 4", conf=["nodedb.auto_rebalance = off"])
HOLDERS = {2: 2, 3: 3, 4: 1}
SHARDS = 12
ROWS = 600
TENANTS = range(14)
SETTING = "current_setting('app.t')::int"

SCHEMA = f"""
    CREATE TABLE a (t int, id int, v int, PRIMARY KEY (t, id));
    CREATE TABLE b (t bigint, id int, v int, PRIMARY KEY (t, id));
    CREATE TABLE named (t varchar(20) PRIMARY KEY, v int);
    CREATE TABLE child (t int, id int, other int, PRIMARY KEY (t, id));
    INSERT INTO a SELECT i % 60, i, i FROM generate_series(1, {ROWS}) i;
    INSERT INTO b SELECT * FROM a;
    INSERT INTO child SELECT t, id, t FROM a;
    INSERT INTO named SELECT i, i FROM generate_series(0, 59) i UNION SELECT -1, -1;
    ALTER TABLE a ENABLE ROW LEVEL SECURITY;
    ALTER TABLE b ENABLE ROW LEVEL SECURITY;
    CREATE POLICY own ON a USING (t = {SETTING});
    CREATE POLICY own ON b USING (t = nullif(current_setting('app.t', true), '')::int);
    GRANT ALL ON a, b TO member;
    CREATE FUNCTION by_parameter(int) RETURNS bigint STABLE LANGUAGE sql
        AS 'SELECT sum(v) FROM a WHERE t = $1';
    CREATE FUNCTION inlined() RETURNS SETOF a STABLE LANGUAGE sql
        AS $$SELECT * FROM a WHERE t = {SETTING}$$;
    CREATE FUNCTION by_setting(int) RETURNS bigint LANGUAGE sql AS $$
        SELECT set_config('app.t', $1::text, true); SELECT sum(v) FROM a WHERE t = {SETTING} $$;
    CREATE FUNCTION nested(n int) RETURNS bigint LANGUAGE plpgsql AS $$
        DECLARE r record; total bigint := 0;
        BEGIN
            PERFORM set_config('app.t', n::text, true);
            FOR r IN SELECT * FROM a WHERE t = {SETTING} ORDER BY v LIMIT 1 LOOP
                total := (SELECT sum(v + CASE WHEN id = r.id THEN nested(n - 1) ELSE 0 END)
                          FROM b WHERE t = r.t);
            END LOOP;
            RETURN total;
        END $$"""


@fixture
def tables(c):
    for group, node in HOLDERS.items():
        replicas.place(c, group, [node])
    c.execute(1, "CREATE ROLE member")
    with sessions(c) as (sharded, plain):
        for session in sharded, plain:
            session.execute(SCHEMA)
        for table in "a", "b", "named", "child":
            how = "colocate_with => 'a'" if table == "child" else SHARDS
            sharded.execute(f"SELECT nodedb.create_distributed_table('{table}', 't', {how})")
        sharded.execute("ANALYZE a, b, named, child")


@contextlib.contextmanager
def sessions(c):
    with c.connect(1) as sharded, c.connect(1, database=untidy.DATABASE) as plain:
        for session in sharded, plain:
            session.execute("SET search_path = public; SET app.t = 1")
        yield sharded, plain


def outcome(session, statement):
    try:
        return session.execute(statement)
    except Error as error:
        return error.sqlstate


def compare(pair, *statements):
    for statement in statements:
        equal(pair[0].execute(statement), pair[1].execute(statement), statement)


def cost(c, session, statement):
    """Return the numbers of messages and of rows that the statement has needed."""
    def totals():
        return [float(value) for value, in c.execute(
            1, "SELECT value FROM nodedb.metrics WHERE name IN ('nodedb_remote_requests_total',"
            " 'nodedb_remote_rows_total') ORDER BY name")]
    before = totals()
    session.execute(statement)
    return [after - earlier for after, earlier in zip(totals(), before)]


def locked_shards(session, statement):
    session.execute("BEGIN;" + statement)
    count = session.value("SELECT count(DISTINCT coalesce(indrelid, oid)) FROM pg_locks"
                          " JOIN pg_class ON oid = relation LEFT JOIN pg_index ON indexrelid = oid"
                          " WHERE pid = pg_backend_pid() AND relispartition")
    session.execute("ROLLBACK")
    return int(count)


@test
def a_tenant_from_a_setting_or_a_policy_needs_one_shard(c):
    join = "SELECT count(*) FROM a JOIN child USING (t, id) WHERE t = "
    with sessions(c) as (s, _):
        s.execute("PREPARE q AS " + join + SETTING)
        for tenant in range(5):
            s.execute(f"SET app.t = {tenant}")
            for query in (join + SETTING, "EXECUTE q", "SELECT FROM inlined() JOIN b USING (t)",
                          f"SELECT by_parameter({tenant}) FROM b WHERE t = {tenant}",
                          "SET LOCAL ROLE member; SELECT FROM a, b",
                          "SET LOCAL ROLE member; UPDATE a SET v = 0 FROM b WHERE a.id = b.id"):
                equal(locked_shards(s, query), 2, query)
            equal(cost(c, s, join + SETTING), cost(c, s, join + str(tenant)))


@test
def prepared_statements_follow_their_tenant(c):
    statements = [
        "SELECT * FROM a WHERE t = $1 ORDER BY id",
        "SELECT min(id), max(id) FROM b WHERE t = $1",
        "SELECT * FROM named WHERE t = current_setting('app.t')",
        f"SELECT count(*), sum(b.v) FROM a LEFT JOIN b USING (t, id) WHERE a.t = {SETTING}",
        f"SELECT sum(a.v), sum(b.v) FROM a, b WHERE a.t = $1 AND b.t = {SETTING} + 1",
        "SELECT count(*), count(b.v) FROM a LEFT JOIN b ON b.t = $1 AND a.id = b.id",
        "SELECT count(*) FROM a WHERE t = $1 OR id = 7",
        "SELECT count(*) FROM a WHERE t = $1 AND t IN (1, 2, 3)",
        "SELECT sum(v) FROM (TABLE a UNION ALL TABLE child) u WHERE t = $1",
        "SELECT id FROM a WHERE t = $1 ORDER BY id LIMIT 1 FOR UPDATE",
        "MERGE INTO a USING (SELECT) s ON t = $1 WHEN MATCHED THEN UPDATE SET v = v + 1",
        "UPDATE a SET v = v + 1 WHERE t = $1 AND id < 60 RETURNING *",
        "UPDATE b SET t = t + 100 WHERE t = $1 AND id < 60 RETURNING *",
        f"WITH d AS (DELETE FROM b WHERE t = {SETTING} + 100 RETURNING *) TABLE d"]
    with sessions(c) as pair:
        compare(pair, "SET plan_cache_mode = force_generic_plan")
        for statement in statements:
            compare(pair, "DEALLOCATE ALL; PREPARE q (int) AS " + statement)
            for tenant in 0, 1, 2, 3, 4, 5, 1, 0:
                compare(pair, f"SET app.t = {tenant}", f"EXECUTE q ({tenant})")
            compare(pair, "EXECUTE q (NULL)", "EXPLAIN (VERBOSE) EXECUTE q (1); SELECT")


@test
def policies_and_functions_follow_their_tenant(c):
    with sessions(c) as pair:
        compare(pair, "SELECT by_parameter(i) FROM generate_series(0, 30) i",
                "SELECT by_setting(i) FROM generate_series(0, 30) i",
                "SET work_mem = 64; SELECT nested(30)",
                "PREPARE qa AS SELECT sum(v) FROM a; PREPARE qb AS SELECT sum(v) FROM b")
        for tenant in range(5):
            compare(pair, f"SELECT set_config('app.t', '{tenant}', true),"
                    f" (SELECT sum(v) FROM a WHERE t = {SETTING})")
        compare(pair, "SET ROLE member")
        for value in "", *TENANTS, "", "nonsense", 3:
            compare(pair, f"SET app.t = '{value}'")
            for query in "EXECUTE qa", "EXECUTE qb":
                equal(outcome(pair[0], query), outcome(pair[1], query), value)
        compare(pair, "RESET ROLE; EXECUTE qa")


@test
def a_cursor_never_reads_the_shard_of_an_earlier_tenant(c):
    query = f"SELECT * FROM a WHERE t = {SETTING} ORDER BY v"
    with sessions(c) as pair:
        for tenant in range(4):
            compare(pair, f"BEGIN; SET app.t = {tenant}; DECLARE k SCROLL CURSOR FOR {query}",
                    "FETCH 3 k", "SET app.t = 9", "FETCH ALL k", "FETCH BACKWARD 2 k",
                    f"DECLARE u CURSOR FOR {query} FOR UPDATE; FETCH u",
                    "UPDATE a SET v = 0 WHERE CURRENT OF u RETURNING *", "ROLLBACK")
        for kind, lock, read in (("", "", "FETCH k"), ("", "FOR UPDATE", "FETCH k"),
                                 ("WITH HOLD", "", "COMMIT")):
            opens = f"BEGIN; DECLARE k CURSOR {kind} FOR {query} {lock}; SET app.t = 2"
            pair[0].execute(opens)
            fails("55000", pair[0].execute, read)
            compare(pair, "ROLLBACK", "SET enable_partition_pruning = off", opens, "FETCH ALL k",
                    "ROLLBACK; RESET enable_partition_pruning")


@test
def where_current_of_accepts_a_cursor_on_one_shard(c):
    update = "UPDATE a SET v = -v WHERE CURRENT OF k"
    with sessions(c) as pair:
        for tenant, value in enumerate(["0", SETTING, SETTING, "3"]):
            for lock in "", "FOR UPDATE":
                query = f"SELECT * FROM a WHERE t = {value} AND id = {tenant + 60} {lock}"
                compare(pair, f"BEGIN; SET app.t = {tenant}; DECLARE k CURSOR FOR {query}",
                        "SAVEPOINT s")
                fails("24000", pair[0].execute, update)
                compare(pair, "ROLLBACK TO s; FETCH k")
                fails("24000", pair[0].execute, "DELETE FROM b WHERE CURRENT OF k")
                compare(pair, "ROLLBACK TO s", update + " RETURNING *",
                        "WITH d AS (DELETE FROM a WHERE CURRENT OF k RETURNING *) TABLE d",
                        f"CLOSE k; DO $$DECLARE k CURSOR FOR SELECT * FROM a WHERE t = {value}"
                        f" {lock}; BEGIN FOR r IN k LOOP {update}; END LOOP; END$$",
                        "SELECT * FROM a WHERE v < 0 ORDER BY id", "ROLLBACK")
        compare(pair, "BEGIN; SET plan_cache_mode = force_generic_plan",
                "DO $$DECLARE k CURSOR (x int) FOR SELECT * FROM a WHERE t = x AND id < 70; BEGIN"
                f" FOR i IN 0..9 LOOP FOR r IN k (i) LOOP {update}; END LOOP; END LOOP; END$$",
                "SELECT * FROM a WHERE v < 0 ORDER BY id", "ROLLBACK")


@test
def where_current_of_accepts_a_cursor_that_merges_shards(c):
    update = "UPDATE a SET v = -v WHERE CURRENT OF k RETURNING *"
    with sessions(c) as pair:
        for query in ("SELECT * FROM a ORDER BY t, id", "SELECT t FROM a ORDER BY t DESC, id DESC",
                      "SELECT v FROM a WHERE t IN (1, 2, 3) AND v > 9 ORDER BY t, id LIMIT 25"):
            compare(pair, f"BEGIN; SET LOCAL enable_sort = off; DECLARE k CURSOR FOR {query}",
                    "SAVEPOINT s")
            fails("24000", pair[0].execute, update)
            compare(pair, "ROLLBACK TO s; FETCH k")
            fails("24000", pair[0].execute, "DELETE FROM b WHERE CURRENT OF k")
            compare(pair, "ROLLBACK TO s", update, update, *["FETCH 7 k", update] * 3,
                    "DELETE FROM a USING generate_series(1, 2) WHERE CURRENT OF k RETURNING a.*",
                    "SELECT * FROM a WHERE v < 0 ORDER BY id", "MOVE ALL k")
            fails("24000", pair[0].execute, update)
            compare(pair, "ROLLBACK")


@test
def pruning_does_not_evaluate_a_guarded_cast(c):
    total = "SELECT sum(v) FROM a WHERE "
    guarded = "{0} ~ '^[0-9]+$' AND t = {0}::int"
    with sessions(c) as pair:
        compare(pair, "SET plan_cache_mode = force_generic_plan")
        for query in (total + guarded.format("$1"), total + "$1 = 'all' OR t = $1::int",
                      total + guarded.format("current_setting('app.t')"),
                      "SELECT count(*) FROM a JOIN b USING (t) WHERE " + guarded.format("$1"),
                      f"SELECT CASE WHEN $1 <> 'all' THEN ({total} t = $1::int) END",
                      f"SELECT ({total} {guarded.format('x')}) FROM unnest(ARRAY[$1, '2']) x"):
            compare(pair, f"DEALLOCATE ALL; PREPARE q (text) AS {query}")
            for tenant in "1", "all", "3":
                compare(pair, f"SET app.t = '{tenant}'", f"EXECUTE q ('{tenant}')")
        compare(pair, f"PREPARE pruned (text) AS {total} {guarded.format('$1')}",
                f"PREPARE unguarded (text) AS {total} t = $1::int")
        compare(pair, f"PREPARE nested (text) AS SELECT ({total} t = $1::int)")
        for name in "pruned", "nested":
            plan = str(pair[0].execute(f"EXPLAIN EXECUTE {name} ('1')"))
            assert f"Subplans Removed: {SHARDS - 1}" in plan, plan
        fails("22P02", pair[0].execute, "EXECUTE unguarded ('all')")


@test
def a_function_that_sets_the_tenant_loses_no_rows(c):
    total = f"(SELECT sum(v) FROM a WHERE t = {SETTING} AND id > i)"
    hidden = f"SELECT pg_temp.indirect(i), {total} FROM generate_series(2, 2) i"
    with sessions(c) as pair:
        compare(pair, f"SELECT by_setting(i), {total} FROM generate_series(6, 1, -1) i",
                "CREATE FUNCTION pg_temp.indirect(int) RETURNS bigint LANGUAGE plpgsql"
                " AS 'BEGIN RETURN by_setting($1); END'", hidden,
                f"SELECT pg_temp.indirect(i), {total} FROM unnest(ARRAY[2, 3, 4, 1]) i",
                "SET app.t = 1; ALTER FUNCTION pg_temp.indirect STABLE")
        fails("55000", pair[0].execute, hidden)
        compare(pair, "ALTER FUNCTION pg_temp.indirect VOLATILE")
        compare(pair, "CREATE FUNCTION pg_temp.tenant() RETURNS int STABLE LANGUAGE plpgsql"
                f" AS $$BEGIN RETURN {SETTING}; END$$")
        for change in "by_setting(2)", "pg_temp.indirect(2)", "set_config('app.t', '2', true)":
            for value in "pg_temp.tenant()", f"ANY (ARRAY[{SETTING}, 1])":
                compare(pair, f"SELECT {change}, (SELECT sum(v) FROM a WHERE t = {value})")
        compare(pair, "ALTER FUNCTION pg_temp.indirect STABLE")
        for value in "pg_temp.tenant()", f"ANY (ARRAY[{SETTING}, 1])":
            query = f"SELECT sum(v) FROM a WHERE t = {value}"
            compare(pair, f"SELECT pg_temp.indirect(1), ({query})")
            fails("55000", pair[0].execute, f"SELECT pg_temp.indirect(2), ({query})")
            pair[0].execute(f"BEGIN; DECLARE k CURSOR FOR {query}; SET app.t = 2")
            fails("55000", pair[0].execute, "FETCH k")
            pair[0].execute("ROLLBACK")
        compare(pair, "SET enable_partition_pruning = off", hidden)


@test
def an_exhausted_empty_cursor_ignores_a_new_tenant(c):
    with sessions(c) as pair:
        for value in SETTING, f"ANY (ARRAY[{SETTING}, 1])":
            compare(pair, "BEGIN",
                    f"DECLARE k SCROLL CURSOR FOR SELECT * FROM a WHERE t = {value} AND id = 2",
                    "FETCH k", "SET app.t = 2", "FETCH k", "FETCH PRIOR k")
            fails("55000", pair[0].execute, "FETCH FIRST k")
            compare(pair, "ROLLBACK")


def sums(session):
    return [outcome(session, f"EXECUTE q ({tenant})") for tenant in TENANTS]


@test
def a_prepared_statement_is_planned_once_for_each_shard(c):
    with sessions(c) as pair:
        s = pair[0]
        compare(pair, "CREATE FUNCTION planned() RETURNS int IMMUTABLE LANGUAGE plpgsql"
                " AS $$BEGIN RAISE WARNING 'planned'; RETURN 0; END$$",
                "PREPARE q (int) AS SELECT sum(v) + planned() FROM a WHERE t = $1")
        wanted = sums(pair[1])
        plan_counts = []
        for _ in range(5):  # new statistics can arrive at any time
            s.notices.clear()
            equal(sums(s), wanted)
            plan_counts.append(len(s.notices))
        assert plan_counts[0] > 0 and min(plan_counts) == 0, plan_counts
        equal(locked_shards(s, "EXECUTE q (3)"), 1)
        s.execute("SET nodedb.debug_read_bug = any_shard_plan")
        assert sums(s) != wanted
        memory = ("SELECT coalesce(sum(total_bytes), 0) FROM pg_backend_memory_contexts"
                  " WHERE name IN ('nodedb shard plan', 'nodedb running plan')")
        s.execute("RESET nodedb.debug_read_bug; SET work_mem = 64; DISCARD PLANS")
        equal(sums(s), wanted)
        assert 0 < int(s.value(memory)) <= 64 * 1024
        s.execute("DEALLOCATE q")
        equal(s.value(memory), "0")


@test
def a_shard_plan_does_not_outlast_a_change_of_its_shard(c):
    with sessions(c) as (s, _):
        s.execute("SET plan_cache_mode = force_generic_plan; SET constraint_exclusion = on;"
                  f"PREPARE q AS SELECT count(*) FROM child WHERE t = {SETTING} AND other < 0")
        shard = s.value("SELECT tableoid::regclass FROM child WHERE t = 2 LIMIT 1")
        for bug, wanted in ("none", "1"), ("outdated_shard_plan", "0"):
            s.execute(f"BEGIN; ALTER TABLE {shard} ADD CONSTRAINT sign CHECK (other >= 0);"
                      "DISCARD PLANS; EXECUTE q; SET app.t = 2; EXECUTE q;"
                      f"SET nodedb.debug_read_bug = {bug};"
                      f"ALTER TABLE {shard} DROP CONSTRAINT sign;"
                      "INSERT INTO child VALUES (2, 0, -1)")
            equal(s.value("EXECUTE q"), wanted, bug)
            s.execute("ROLLBACK")


@test
def a_statement_that_waits_for_its_shard_sees_the_new_rows(c):
    with sessions(c) as (reader, _), c.connect(1) as writer:
        reader.execute("SET plan_cache_mode = force_generic_plan")
        reader.prepare("q", "SELECT count(*) FROM named WHERE t = $1")
        pid = reader.value("SELECT pg_backend_pid()")
        for shard, tenant in writer.execute(
                "SELECT DISTINCT ON (nodedb.table_group(tableoid)) tableoid::regclass, t"
                " FROM public.named"):
            reader.send_prepared("q", tenant)
            equal(reader.result(), [("1",)])
            writer.execute(f"BEGIN; TRUNCATE {shard}; INSERT INTO {shard} VALUES ('{tenant}')")
            reader.send_prepared("q", tenant)
            poll("the reader to wait", lambda: c.execute(
                1, "SELECT FROM pg_locks WHERE pid = $1 AND NOT granted", pid, consistency="local"))
            writer.execute("COMMIT")
            equal(reader.result(), [("1",)], shard)


@test
def a_node_gets_one_message_for_all_its_shards(c):
    with sessions(c) as pair:
        s = pair[0]
        equal(cost(c, s, "SELECT * FROM a WHERE v = -1")[0], 2)
        assert cost(c, s, "SELECT * FROM a WHERE v = -1 LIMIT 1")[0] <= 6
        assert cost(c, s, "SELECT * FROM a WHERE v > 0 LIMIT 1")[0] <= 1
        wide = "SELECT id, repeat(v::text, 500) FROM a ORDER BY id"
        compare(pair, "SET work_mem = 64", wide,
                "SELECT count(*) FROM (SELECT FROM a WHERE v % 2 = 0 LIMIT 290) s",
                "SELECT (SELECT id FROM a WHERE v = i LIMIT 1) FROM generate_series(100, 105) i",
                "BEGIN; SAVEPOINT p")
        fails("22012", s.execute, "SELECT sum(1 / (v % 2)) FROM a")
        compare(pair, "ROLLBACK TO p", "SELECT sum(v) FROM a", "COMMIT")
        assert cost(c, s, wide)[0] > 2


@test
def foreign_keys_are_validated_in_linear_time(c):
    with sessions(c) as (s, _):
        for column in "t", "other":
            add = f"ALTER TABLE child ADD CONSTRAINT k FOREIGN KEY ({column}, id) REFERENCES a"
            validate = "ALTER TABLE child VALIDATE CONSTRAINT k"
            commands = [("", add)]
            if column == "t":
                commands.append((add, "ALTER TABLE child ALTER id TYPE bigint"))
            if column == "t" or int(s.value("SHOW server_version_num")) < 180000:
                commands.append((add + " NOT VALID", validate))
            for before, command in commands:
                s.execute("BEGIN;" + before)
                messages, rows = cost(c, s, command)
                assert messages <= 4 * SHARDS and rows <= 2 * ROWS, (command, messages, rows)
                s.execute("ROLLBACK")
            for tenant, command in enumerate((add, add, add, f"{add} NOT VALID; {validate}")):
                fails("23503", s.execute, f"INSERT INTO child VALUES ({tenant}, 0, 1); {command}")
        # Row security on the referenced table forces a check of each row.
        as_member = ("DELETE FROM child WHERE id > 9; ALTER TABLE child OWNER TO member;"
                     f"SET LOCAL ROLE member; {add}")
        s.execute(f"BEGIN; {as_member}; ROLLBACK")
        fails("23503", s.execute, "INSERT INTO child VALUES (5, 0, 1);" + as_member)


@test
def a_join_with_one_shard_reads_only_the_matching_shard(c):
    with sessions(c) as (s, _):
        shard = s.value("SELECT tableoid::regclass FROM child WHERE t = 2 LIMIT 1")
        for column, shard_count in ("t", 1), ("id", SHARDS):
            query = f"SELECT count(*), sum(v) FROM {shard} s LEFT JOIN b ON b.t = s.{column}"
            plan = str(s.execute("EXPLAIN " + query))
            equal(len(set(re.findall(r" on b_\d+ ", plan))), shard_count, plan)
            equal(s.execute(query), s.execute(query + " + 0"))


@test
def shard_plans_survive_moves_and_resharding(c):
    with sessions(c) as pair:
        compare(pair, "SET plan_cache_mode = force_generic_plan; SET enable_seqscan = off;"
                "PREPARE q (int) AS SELECT sum(id) FROM b WHERE t = $1")
        wanted = sums(pair[1])
        equal(sums(pair[0]), wanted)
        for node in 2, HOLDERS[4]:
            replicas.place(c, 4, [node])
            equal(sums(pair[0]), wanted)
        c.execute(2, "SELECT nodedb.change_shard_count('public.b', 5)")
        c.wait_caught_up()
        equal(sums(pair[0]), wanted)


@test
def the_shards_share_one_copy_of_a_large_constant(c):
    peak = r"SELECT substring(pg_read_file('/proc/self/status') FROM 'VmHWM:\s*(\d+)')"
    listed = "SELECT sum(v) FROM a WHERE %%s IN (%s)" % ",".join(map(str, range(0, 9000, 7)))
    with sessions(c) as (sharded, plain):
        for sql in listed % "v", listed % "t", listed % "id NOT", listed % "t = 7 AND id":
            equal(sharded.value(sql), plain.value(sql))
        before = int(sharded.value(peak))
        sql = "SELECT count(*) FROM a WHERE v::text < repeat('5', 1000000)"
        equal(sharded.value(sql), plain.value(sql))
        for sql, value in (("SELECT count(*) FROM a WHERE v::text < $1", "5" * 1000000),
                           ("SELECT count(*) FROM (SELECT FROM a WHERE v::text > $1 FOR SHARE) s",
                            "9" * 1000000),
                           ("SELECT sum(v) FROM a WHERE id = ANY ($1)", set(range(0, 9000, 7)))):
            equal(sharded.value(sql, str(value)), plain.value(sql, str(value)))
        megabytes = (int(sharded.value(peak)) - before) / 1024
    equal(megabytes < 20, True, f"{megabytes:.0f} MB for a constant of 1 MB")


main()
