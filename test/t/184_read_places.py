#!/usr/bin/env python3
"""A statement waits only for the groups that it needs, and reads remote groups under one snapshot.

The first tests run while every node holds every group. The others run with a replication factor
of 1, so that no two of the groups 2 to 4 share a node. PostgreSQL is the oracle: where the
order of events is fixed, the same steps also run on node-local heap tables.
"""
import contextlib
import os
import subprocess
import tempfile
import threading

from harness import Error, equal, fails, fixture, long_test, main, poll, setup, test
import replicas
from cluster import BIN
from scenario import make, metric
from unprepared import unprepared
from workers import paused

# A frozen leader is not replaced until its connections end (while_frozen()).
setup(nodes=3, init_options="data_groups => 4", conf=["nodedb.election_timeout = 30000"])

HERE = 1
LEADER = {2: 2, 3: 3, 4: HERE}
FROZEN_GROUP = 3
tenant = {}  # a tenant of each group
group_on = {}  # the group that each node holds, with a replication factor


def place_leaders(c):
    placement = {0: 2, 1: HERE, **LEADER}

    def place():
        for group, node in placement.items():
            c.lead(group, node)
        return all(c.leader(group, of=HERE) == node for group, node in placement.items())

    poll("the placement of the leaders", place)


@fixture
def sharded_tables(c):
    make(c, """
        CREATE TABLE account (tenant int PRIMARY KEY, balance int);
        CREATE TABLE entry (tenant int, id int, PRIMARY KEY (tenant, id));
        CREATE TABLE audit (tenant int, what text)""",
         "SELECT nodedb.create_distributed_table('account', 'tenant', shards => 4)",
         "SELECT nodedb.create_distributed_table('entry', 'tenant', colocate_with => 'account')",
         "SELECT nodedb.create_distributed_table('audit', 'tenant', colocate_with => 'account')",
         """ALTER TABLE entry ADD FOREIGN KEY (tenant) REFERENCES account ON DELETE CASCADE;
         CREATE FUNCTION record() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
             INSERT INTO audit SELECT OLD.tenant, count(*) FROM entry WHERE tenant = OLD.tenant;
             RETURN NULL;
         END $$;
         CREATE TRIGGER record AFTER UPDATE ON account FOR EACH ROW EXECUTE FUNCTION record()""",
         "INSERT INTO account SELECT i, 100 FROM generate_series(1, 40) i")
    for group, first in c.execute(HERE, "SELECT group_id, min(tenant) FROM account a JOIN"
                                  " nodedb.shards ON shard_name = a.tableoid GROUP BY 1"):
        tenant[int(group)] = int(first)
    equal(set(tenant) >= set(LEADER), True, "every group has a shard: %r" % tenant)
    place_leaders(c)


CHANGES = ("UPDATE account SET balance = balance + 0 WHERE tenant = $1",
           "DELETE FROM account WHERE tenant = $1",
           "INSERT INTO account VALUES ($1, 100) ON CONFLICT (tenant) DO UPDATE SET balance = 100",
           "INSERT INTO entry VALUES ($1, 1)",
           "MERGE INTO entry USING (SELECT) s ON tenant = $1 WHEN MATCHED THEN DELETE")


def while_frozen(c, check):
    """Run the check while the leader of FROZEN_GROUP is paused.

    After two seconds of silence, the other nodes close their connections and elect another leader.
    An attempt that has taken so long shows nothing, and is repeated."""
    def attempt():
        with paused(c, LEADER[FROZEN_GROUP], "raft worker"):
            try:
                check()
                return True
            except AssertionError:
                if c.leader(FROZEN_GROUP, of=HERE) == LEADER[FROZEN_GROUP]:
                    raise
        c.wait_ready()
        c.execute(HERE, CHANGES[2], tenant[FROZEN_GROUP])
        place_leaders(c)
        return False

    equal(any(attempt() for _ in range(5)), True, "an attempt within the two seconds")


@test
def frozen_group_stops_only_its_own_statements(c):
    with contextlib.ExitStack() as stack:
        session = stack.enter_context(c.connect(HERE))
        # More sessions wait for the frozen group than there used to be room for rounds.
        waiters = [stack.enter_context(c.connect(HERE)) for _ in range(18)]
        read = "SELECT balance FROM account WHERE tenant = %d" % tenant[FROZEN_GROUP]
        sent = []

        def collect():
            while sent:
                equal(sent.pop().result(), [("100",)])

        def others_continue(statements):
            for waiter in set(waiters) - set(sent):
                waiter.send(read)
                sent.append(waiter)
            try:
                for statement, group in statements:
                    session.execute(statement, tenant[group])
                equal([waiter.waiting() for waiter in waiters], [True] * len(waiters))
            except AssertionError:
                if c.leader(FROZEN_GROUP, of=HERE) != LEADER[FROZEN_GROUP]:
                    collect()
                raise

        def fails_in_time(change):
            error = fails("57P03", session.execute, change, tenant[FROZEN_GROUP])
            equal("group %d " % FROZEN_GROUP in error.detail, True, str(error))

        def check(statements):
            while_frozen(c, lambda: others_continue(statements))
            collect()

        check([("SELECT FROM account WHERE tenant = $1", 4)] * len(waiters))
        for mode in ("force_custom_plan", "force_generic_plan"):
            session.execute("SET plan_cache_mode = " + mode)
            for group in (2, 4):
                check([(change, group) for change in CHANGES])
        session.execute("SET app.tenant = %d" % tenant[2])
        check([("UPDATE account SET balance = -$1::int"
                " WHERE tenant = current_setting('app.tenant')::int", 2)])
        equal(session.value("SELECT -balance FROM account WHERE tenant = $1", tenant[2]),
              str(tenant[2]))
        session.execute(CHANGES[2], tenant[2])

        session.execute("SET nodedb.commit_timeout = 200")
        for change in CHANGES[:3]:
            while_frozen(c, lambda: fails_in_time(change))


@fixture
def spread_groups(c):
    make(c, """
        CREATE TABLE a (id int PRIMARY KEY, v int);
        CREATE TABLE b (id int PRIMARY KEY, v int);
        CREATE TABLE here (id int PRIMARY KEY, v int);
        CREATE TABLE parent (id int PRIMARY KEY);
        CREATE TABLE far_child (id int REFERENCES parent);
        CREATE TABLE near_child (id int REFERENCES parent);
        CREATE TABLE cascading_child (id int REFERENCES parent ON DELETE CASCADE);
        CREATE FUNCTION total() RETURNS int STABLE LANGUAGE plpgsql AS $$
        DECLARE first int := (SELECT v FROM a WHERE id = 1);
        BEGIN
            PERFORM pg_advisory_lock_shared(1), pg_advisory_unlock_shared(1);
            RETURN first + (SELECT v FROM b WHERE id = 1) + (SELECT v FROM here WHERE id = 1);
        END $$""")
    replicas.set_factor(c, 1)
    for group in LEADER:
        group_on[replicas.holders(c, group)[0]] = group
    equal(sorted(group_on), [1, 2, 3], "the nodes that hold a group")
    nodes = {"a": 2, "b": 3, "here": HERE, "parent": 2, "far_child": 3, "near_child": HERE,
             "cascading_child": 3}
    make(c, *("SELECT nodedb.place_table('%s', %d)" % (table, group_on[node])
              for table, node in nodes.items()))
    make(c, "CREATE SCHEMA plain")
    for table in ("a", "b", "here"):
        c.execute(HERE, "CREATE TABLE plain.%s (id int PRIMARY KEY, v int) USING heap" % table)
        for schema in ("public", "plain"):
            c.execute(HERE, "INSERT INTO %s.%s SELECT i, 100 FROM generate_series(1, 300) i"
                      % (schema, table))


TRANSFER = ("BEGIN; UPDATE a SET v = v - 2 WHERE id IN (1, 300);"
            " UPDATE b SET v = v + 1 WHERE id IN (1, 300);"
            " UPDATE here SET v = v + 1 WHERE id IN (1, 300); COMMIT")
JOIN = "SELECT a.v, b.v, here.v FROM a JOIN b USING (id) JOIN here USING (id)"
ONE = "SELECT v FROM %s WHERE id = 1"


def like_postgresql(c, steps):
    """Run steps(reader, writer) on the replicated tables and on heap tables, and compare."""
    results = []
    for schema in ("public", "plain"):
        with c.connect(HERE) as reader, c.connect(HERE) as writer:
            for session in (reader, writer):
                session.execute("SET search_path = %s, public" % schema)
                session.execute("SET nodedb.advisory_locks = local")
            results.append(steps(reader, writer))
    equal(results[0], results[1], steps.__name__)


def run_across_transfer(reader, writer, sql):
    """The statement takes advisory lock 1 midway, and a transfer commits while it waits."""
    writer.execute("SELECT pg_advisory_lock(1)")
    reader.send(sql)
    poll("the reader to wait", lambda: not reader.waiting() or writer.value(
        "SELECT 1 FROM pg_locks WHERE pid = $1 AND NOT granted", reader.pid), interval=0.01)
    writer.execute(TRANSFER)
    writer.execute("SELECT pg_advisory_unlock(1)")
    return reader.result()


@test
def statement_reads_under_one_snapshot(c):
    def cursors(reader, writer):
        queries = ("SELECT v FROM a", "SELECT v FROM here", JOIN + " ORDER BY id")
        reader.execute("BEGIN")
        for i, query in enumerate(queries):
            reader.execute("DECLARE c%d CURSOR WITH HOLD FOR %s" % (i, query))
        writer.execute(TRANSFER)
        rows = [reader.execute("FETCH 2 c%d" % i) for i in range(3)]
        rows.append(reader.execute(JOIN + " WHERE id = 1"))
        reader.execute("COMMIT")
        return rows + [reader.execute("FETCH ALL c%d" % i) for i in range(3)]

    def rescans(reader, writer):
        return run_across_transfer(reader, writer, """
            SELECT (SELECT v FROM a WHERE id = i),
                   CASE WHEN i = 1 THEN pg_advisory_xact_lock_shared(1) END
            FROM (VALUES (1), (300)) v (i)""")

    def stable_function(reader, writer):
        return run_across_transfer(reader, writer, "SELECT total(), (%s)" % (ONE % "b"))

    def stable_function_in_an_assignment(reader, writer):
        run_across_transfer(reader, writer, """DO $$ DECLARE n int; BEGIN
            n := total(); PERFORM set_config('app.total', n::text, false); END $$""")
        return reader.value("SHOW app.total")

    def sql_functions_in_an_assignment(reader, writer):
        run_across_transfer(reader, writer, """DO $$ DECLARE n int; BEGIN
            n := in_a() + length(pg_advisory_xact_lock_shared(1)::text) + in_b();
            PERFORM set_config('app.total', n::text, false); END $$""")
        return int(reader.value("SHOW app.total")) - int(reader.value("SELECT in_a() + in_b()"))

    def difference(reader, writer, sql):
        run_across_transfer(reader, writer, sql % "length(pg_advisory_xact_lock_shared(1)::text)")
        return int(reader.value("SHOW app.total")) - int(reader.value("SELECT in_a() + in_b()"))

    def nested_and_failing_functions(reader, writer):
        return [difference(reader, writer, f"""DO $$ DECLARE n int; BEGIN
            n := {first} + %s + {between} + in_b();
            PERFORM set_config('app.total', n::text, false); END $$""")
                for first, between in (("in_a()", "nested()"), ("caught()", "0"))]

    def arguments_of_execute(reader, writer):
        reader.execute("PREPARE note(int) AS"
                       " SELECT set_config('app.total', ($1 + v)::text, false) FROM b WHERE id = 1")
        return [difference(reader, writer, sql) for sql in (
            "EXECUTE note(in_a() + %s)", "DO $$BEGIN EXECUTE 'EXECUTE note(in_a() + %s)'; END$$")]

    def functions_that_begin_without_a_table(reader, writer):
        pause = "PERFORM pg_advisory_xact_lock_shared(1)"
        results = []
        for body in ("SELECT in_a() INTO n; %s; RETURN n + in_b()",
                     "FOR i IN SELECT 1 LOOP n := in_a(); %s; RETURN n + in_b(); END LOOP",
                     "FOR i IN SELECT 1 LOOP n := in_a(); END LOOP; %s; RETURN n + in_b()",
                     "FOR n IN " + ONE % "here" + " LOOP %s; RETURN in_a() + in_b(); END LOOP"):
            writer.execute("CREATE OR REPLACE FUNCTION public.both_tables() RETURNS int STABLE"
                           " LANGUAGE plpgsql AS 'DECLARE n int; i int; BEGIN %s; END'"
                           % (body % pause))
            for before in "", "COMMIT; SET TRANSACTION ISOLATION LEVEL REPEATABLE READ;":
                run_across_transfer(reader, writer, f"""DO $$ DECLARE n int; BEGIN {before}
                    n := both_tables(); PERFORM set_config('app.total', n::text, false); END $$""")
                results.append(int(reader.value("SHOW app.total"))
                               - int(reader.value("SELECT in_a() + in_b()")))
        return results

    def copy_in_a_later_transaction_of_a_procedure(reader, writer):
        return difference(reader, writer, """DO $$ DECLARE n int; BEGIN
            COMMIT; SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; COPY a TO '/dev/null';
            n := %s; PERFORM set_config('app.total', (in_a() + in_b())::text, false); END $$""")

    c.execute(HERE, """CREATE FUNCTION nested() RETURNS int LANGUAGE plpgsql
        AS 'BEGIN RETURN in_a() * 0; END';
        CREATE FUNCTION caught() RETURNS int STABLE LANGUAGE plpgsql AS 'DECLARE n int; BEGIN
        n := in_a(); n := n / 0; EXCEPTION WHEN division_by_zero THEN RETURN n; END'""")
    for table in "a", "b":
        c.execute(HERE, "CREATE FUNCTION in_%s() RETURNS int STABLE LANGUAGE sql AS '%s'"
                  % (table, ONE % table))
    for steps in (cursors, rescans, stable_function, stable_function_in_an_assignment,
                  sql_functions_in_an_assignment, arguments_of_execute,
                  nested_and_failing_functions, functions_that_begin_without_a_table,
                  copy_in_a_later_transaction_of_a_procedure):
        like_postgresql(c, steps)


@test
def reads_are_certified_if_read_only_comes_after_the_snapshot(c):
    """The snapshot was not taken at one place of the groups' order, as for READ ONLY."""
    for late in "", "SET TRANSACTION READ ONLY":
        with c.connect(HERE) as reader:
            reader.execute("BEGIN ISOLATION LEVEL SERIALIZABLE; TABLE a; TABLE b; " + late)
            c.execute(HERE, "UPDATE a SET v = v WHERE id = 1")
            fails("40001", reader.execute, "COMMIT")


@test
def transaction_reads_under_one_snapshot(c):
    for mode in ("REPEATABLE READ", "SERIALIZABLE READ ONLY DEFERRABLE"):
        def late_reads(reader, writer, mode=mode):
            reader.execute("BEGIN ISOLATION LEVEL " + mode)
            rows = [reader.value(ONE % "a")]
            writer.execute(TRANSFER)
            rows += [reader.value(ONE % table) for table in ("a", "b", "here")]
            reader.execute("SET LOCAL max_parallel_workers_per_gather = 1;"
                           " SET LOCAL min_parallel_table_scan_size = 0;"
                           " SET LOCAL parallel_setup_cost = 0; SET LOCAL parallel_tuple_cost = 0")
            equal("Gather" in str(reader.execute("EXPLAIN SELECT sum(v) FROM here")), True)
            return rows + [reader.value("SELECT sum(v) FROM here")]

        like_postgresql(c, late_reads)

    def late_update(reader, writer):
        reader.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; " + ONE % "a")
        writer.execute(TRANSFER)
        return fails("40001", reader.execute, "UPDATE b SET v = 0 WHERE id = 1").sqlstate

    def write_skew(reader, writer):
        reader.execute("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT v FROM a WHERE id = 2")
        writer.execute("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT v FROM b WHERE id = 2;"
                       " UPDATE a SET v = v WHERE id = 2; COMMIT")
        fails("40001", reader.execute, "UPDATE b SET v = v WHERE id = 2; COMMIT")
        reader.execute("ROLLBACK")
        reader.execute("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT v FROM a WHERE id = 2;"
                       " UPDATE b SET v = v WHERE id = 2; COMMIT")

    def imported(reader, writer):
        rows = []
        for mode in ("READ COMMITTED", "REPEATABLE READ"):
            with c.connect(HERE) as exporter:
                exporter.execute("BEGIN ISOLATION LEVEL " + mode)
                name = exporter.value("SELECT pg_export_snapshot()")
                writer.execute(TRANSFER)
                reader.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
                reader.execute("SET TRANSACTION SNAPSHOT '%s'" % name)
            writer.execute(TRANSFER)
            rows.append(reader.execute(JOIN + " WHERE id = 1"))
            reader.execute("COMMIT")
        return rows

    for steps in (late_update, write_skew, imported):
        like_postgresql(c, steps)


def rounds_of(c, session, node, sql):
    """The fewest rounds that a node takes for the statement. Background workers take some, too."""
    counts = []
    for _ in range(3):
        before = metric(c, node, "nodedb_read_rounds_total")
        session.execute(sql)
        counts.append(metric(c, node, "nodedb_read_rounds_total") - before)
    return min(counts)


@test
def remote_reads_take_only_the_rounds_of_their_level(c):
    loop = "DO $$ BEGIN FOR i IN 1..20 LOOP PERFORM FROM a WHERE id = i; END LOOP; END $$"
    with c.connect(HERE) as session:
        equal(rounds_of(c, session, 2, "SELECT * FROM a, parent WHERE a.id = 1"), 1)
        equal(rounds_of(c, session, 2, loop), 1)
        session.execute("SET nodedb.read_consistency = transaction; BEGIN; " + ONE % "a")
        equal(rounds_of(c, session, 2, ONE % "a"), 0)
        session.execute("COMMIT")
        for level in ("bounded", "session", "local"):
            session.execute("SET nodedb.read_consistency = " + level)
            equal(rounds_of(c, session, 2, ONE % "a"), 0, level)


def waits_for_applier(c, node, before, session, sql):
    """Run `before` while the node cannot apply. The session's statement must wait for it."""
    with paused(c, node, "applier"):
        before()
        session.send(sql)
        poll("the statement to wait or answer", lambda: not session.waiting() or c.value(
            node, "SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Extension' AND"
            " (backend_type LIKE '%branch%' AND xact_start IS NOT NULL OR pid = $1)"
            " AND xact_start < now() - '50 ms'::interval", session.pid, consistency="local"),
            interval=0.02)
        equal(session.waiting(), True, "%s waits" % sql)
    return session.result()


@test
def every_level_sees_what_it_promises(c):
    bump = "UPDATE a SET v = v + 1 WHERE id = 3"
    read = "SELECT v FROM a WHERE id = 3"
    value = 100
    with c.connect(HERE) as writer:
        for level in ("strong", "transaction", "fenced"):
            with c.connect(HERE, consistency=level) as session:
                value += 1
                equal(waits_for_applier(c, 2, lambda: writer.execute(bump), session, read),
                      [(str(value),)], level)
        for level in ("bounded", "session", "local"):
            with c.connect(HERE, consistency=level) as session:
                value += 1
                equal(waits_for_applier(c, 2, lambda: session.execute(bump), session, read),
                      [(str(value),)], "own commit at " + level)
        with c.connect(3, consistency="session") as session:
            def pass_token():
                writer.execute(bump)
                token = writer.value("SELECT nodedb.session_token()")
                session.execute("SELECT nodedb.use_session_token($1)", token)

            equal(waits_for_applier(c, 2, pass_token, session, read), [(str(value + 1),)])
        with c.connect(HERE, consistency="session") as session:
            def see_transfer_here():
                writer.execute(TRANSFER)
                session.execute(ONE % "here")

            equal(waits_for_applier(c, 3, see_transfer_here, session, ONE % "b"),
                  writer.execute(ONE % "b"))
        with c.connect(HERE, consistency="fenced") as session:
            equal(session.value("SELECT total()"), "300")
            # Neither statement reads group 1, and the second one reads no group of this node.
            for sql in (JOIN, "SELECT a.v, b.v FROM a JOIN b USING (id)"):
                equal(session.execute(sql + " WHERE id = 1"), writer.execute(sql + " WHERE id = 1"))
        writer.execute("SET search_path = plain; " + TRANSFER)


@test
def deleted_row_is_no_duplicate(c):
    with c.connect(HERE) as session, c.connect(HERE) as writer:
        session.execute("SET nodedb.row_locks = off")
        for sql in ("INSERT INTO a VALUES (4, 1)",
                    "INSERT INTO a VALUES (4, 1) ON CONFLICT DO NOTHING"):
            waits_for_applier(c, 2, lambda: writer.execute("DELETE FROM a WHERE id = 4"),
                              session, sql)
            equal(writer.value("SELECT v FROM a WHERE id = 4"), "1")
        fails("23505", session.execute, "INSERT INTO a VALUES (4, 2)")


@test
def parent_is_not_deleted_next_to_a_new_child(c):
    """The child's node has not applied the child when the parent's deletion is checked."""
    key = 0
    for mode, level in (("READ COMMITTED", "local"), ("READ COMMITTED", "transaction"),
                        ("REPEATABLE READ", "strong")):
        for child, node in (("far_child", 3), ("near_child", HERE), ("cascading_child", 3)):
            key += 1
            c.execute(HERE, "INSERT INTO parent VALUES ($1)", key)
            with c.connect(HERE, consistency=level) as session, c.connect(2) as writer:
                session.execute("BEGIN ISOLATION LEVEL " + mode)
                session.execute("SELECT FROM " + child)
                insert = "INSERT INTO %s VALUES (%d)" % (child, key)
                try:
                    waits_for_applier(c, node, lambda: writer.execute(insert), session,
                                      "DELETE FROM parent WHERE id = %d" % key)
                    session.execute("COMMIT")
                    outcome = "ok"
                except Error as error:
                    outcome = error.sqlstate
            wanted = ("23503" if child != "cascading_child"
                      else "ok" if mode == "READ COMMITTED" else "40001")
            equal(outcome, wanted, "%s, %s, %s" % (mode, level, child))
            equal(c.value(HERE, "SELECT count(*) FROM %s WHERE id NOT IN (SELECT id FROM parent)"
                          % child), "0")


@long_test
def reader_gives_way_to_a_schema_change(c):
    """A SELECT on several nodes waits for a TRUNCATE that its own lock blocks."""
    make(c, "CREATE TABLE emptied (id int)", "INSERT INTO emptied VALUES (1)")
    with unprepared(c, 2), c.connect(HERE) as session, c.connect(2) as writer:
        writer.execute("SET nodedb.schema_wait = 0; SET nodedb.row_locks = off")
        for mode in ("read committed", "repeatable read"):
            session.execute("SET default_transaction_isolation = '%s'" % mode)
            equal(waits_for_applier(c, HERE, lambda: writer.execute("TRUNCATE emptied"), session,
                                    "SELECT count(*) FROM emptied, a"), [("0",)])


@long_test
def long_loop_needs_bounded_memory(c):
    def branch_kilobytes():
        pids = c.execute(2, "SELECT pid FROM pg_stat_activity WHERE backend_type LIKE '%branch%'"
                         " AND xact_start IS NOT NULL", consistency="local")
        equal(len(pids), 1)
        with open("/proc/%s/status" % pids[0][0]) as status:
            return next(int(line.split()[1]) for line in status if line.startswith("RssAnon"))

    loop = "DO $$ BEGIN FOR i IN 1..%d LOOP PERFORM FROM a WHERE id = 1; END LOOP; END $$"
    own = "SELECT sum(used_bytes)::bigint / 1024 FROM pg_backend_memory_contexts"
    with c.connect(HERE) as session:
        session.execute("BEGIN; " + loop % 200)
        session.execute(own)
        before = branch_kilobytes(), int(session.value(own))
        session.execute(loop % 5000)
        growth = branch_kilobytes() - before[0], int(session.value(own)) - before[1]
        equal(max(growth) < 100, True, "kB more in the branch and here: %d, %d" % growth)


@long_test
def parallel_dump_is_consistent_under_load(c):
    stop = threading.Event()
    commits = []

    def transfer():
        with c.connect(2) as session:
            while not stop.is_set():
                commits.append(session.execute(TRANSFER))

    thread = threading.Thread(target=transfer)
    thread.start()
    try:
        for node in c:
            with tempfile.TemporaryDirectory() as directory:
                target = os.path.join(directory, "dump")
                before = len(commits)
                subprocess.run([BIN + "/pg_dump", "-j2", "-Fd", "-Z0", "-f", target, "-t", "a",
                                "-t", "b", "-t", "here", c.dsn(node)], check=True)
                equal(len(commits) > before, True, "transfers ran during the dump")
                text = subprocess.run([BIN + "/pg_restore", "-f", "-", target], check=True,
                                      stdout=subprocess.PIPE, text=True).stdout
            values = [int(line[2:]) for line in text.splitlines() if line.startswith("1\t")]
            equal((len(values), sum(values)), (3, 300), "node %d" % node)
    finally:
        stop.set()
        thread.join()


@long_test
def snapshot_from_before_a_move_is_refused(c):
    with c.connect(HERE) as session:
        session.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; " + ONE % "here")
        replicas.move(c, group_on[3], 3, HERE)
        fails("40001", session.execute, ONE % "b")
        session.execute("ROLLBACK")
        equal(session.value("SELECT total()"), "300")


main()
