#!/usr/bin/env python3
"""A READ COMMITTED transaction continues on another replica when it loses its branch.

Nodes 1 to 3 hold groups 2 and 3, and the sessions run on node 4, which holds neither. The tests end
the branch's process. 188_remote_failures.py and 132_day_sharded.py stop whole nodes.
"""
import itertools
import os
import signal

from harness import equal, fails, main, poll, setup, test
from lock_sessions import Sessions
import replicas
from scenario import make
from session_order import check_no_gaps

setup(nodes=4, factor=3, init_options="data_groups => 3", conf=["nodedb.commit_timeout = 60000"])

HERE = 4
REPLICAS = (1, 2, 3)
ROWS = 200
CHANGED = "SELECT id, n FROM item WHERE n <> 0 ORDER BY id"
WIDE = "SELECT id, repeat(max(n)::text, 9000) FROM item GROUP BY id"  # a fragment of many batches
BRANCHES = "FROM pg_stat_activity WHERE application_name = $1"
SCHEMA_NUMBERS = itertools.count()


def prepare(c):
    if c.value(1, "SELECT to_regclass('item')") is None:
        for group in (2, 3):
            replicas.place(c, group, REPLICAS)
        make(c, "CREATE TABLE item (id int PRIMARY KEY, n int, pad text)",
             "CREATE TABLE other (LIKE item INCLUDING ALL)",
             "CREATE TABLE child (id int PRIMARY KEY, item int)",
             "SELECT nodedb.place_table('item', 2), nodedb.place_table('child', 2),"
             " nodedb.place_table('other', 3)",
             "ALTER TABLE child ADD FOREIGN KEY (item) REFERENCES item INITIALLY DEFERRED")
    c.execute(1, "DELETE FROM child; DELETE FROM item; DELETE FROM other;"
              "INSERT INTO item SELECT generate_series(1, %d), 0" % ROWS)


def prepare_for_tuple_ids(c):
    """The nodes remember by a table's name where its ctids have been read, so change that name."""
    prepare(c)
    schema = "ids_%d" % next(SCHEMA_NUMBERS)
    make(c, f"CREATE SCHEMA {schema}; ALTER TABLE item SET SCHEMA {schema}",
         f"ALTER DATABASE {c.database} SET search_path = public, {schema}")
    for server in c.servers.values():
        server.sessions.forget()


def lead_from(c, group, node):
    c.execute(node, "SELECT nodedb.transfer_leadership($1, $2)", group, node)
    poll("the new leader", lambda: c.value(
        HERE, "SELECT leader FROM nodedb.groups WHERE group_id = $1", group) == str(node))


def branch_name(session):
    return "node %d, pid %s" % (HERE, session.pid)


def lose_branches(c, session):
    name = branch_name(session)
    ended = [pid for node in REPLICAS for pid in c.execute(
        node, "SELECT pg_terminate_backend(pid, 60000) " + BRANCHES, name, consistency="local")]
    equal(bool(ended), True, "the session has a branch")


def rows(*pairs):
    return [tuple(map(str, pair)) for pair in pairs]


def check_changed(c, *pairs):
    for node in c:
        equal(c.execute(node, CHANGED), rows(*pairs))


@test
def changes_and_savepoints_are_repeated(c):
    prepare(c)
    with Sessions(c) as s:
        t = s.on(HERE, """
            BEGIN; UPDATE item SET n = 1 WHERE id = 1; UPDATE item SET n = n + 1 WHERE id = 1;
            DELETE FROM item WHERE id = 2; INSERT INTO item VALUES (1000, 5), (1001, 6);
            INSERT INTO item VALUES (3, 7), (1002, 7) ON CONFLICT (id) DO UPDATE SET n = 8;
            INSERT INTO child VALUES (1, 1000), (2, 9); INSERT INTO other VALUES (1, 1);
            SAVEPOINT undone; UPDATE item SET n = 9 WHERE id = 4; ROLLBACK TO undone;
            RELEASE undone""")
        changed = [(1, 2), (3, 8), (1000, 5), (1001, 6), (1002, 7)]
        lose_branches(c, t)
        equal(t.run(CHANGED), rows(*changed))
        equal(t.run("SELECT count(*) FROM item JOIN other USING (id)"), [("1",)])
        t.run("COMMIT")

        t.run("BEGIN; DELETE FROM item WHERE id = 1001; SAVEPOINT s;"
              "UPDATE item SET n = 9 WHERE id = 5")
        lose_branches(c, t)
        equal(t.run("SELECT n FROM item WHERE id = 5"), [("9",)])
        t.run("ROLLBACK TO s; UPDATE item SET n = n + 1 WHERE id = 1")
        lose_branches(c, t)
        equal(t.run("SELECT count(*) FROM item WHERE id IN (2, 1001)"), [("0",)])
        t.run("COMMIT")
    check_changed(c, (1, 3), (3, 8), (1000, 5), (1002, 7))


@test
def indexes_get_the_values_of_the_session(c):
    """The functions fail on a branch, which lacks the setting."""
    prepare(c)
    make(c, "CREATE FUNCTION factor() RETURNS int IMMUTABLE LANGUAGE plpgsql"
         " AS $$BEGIN RETURN coalesce(current_setting('app.factor', true), ''); END$$",
         "CREATE FUNCTION label(int) RETURNS text IMMUTABLE LANGUAGE plpgsql"
         " AS 'BEGIN RETURN $1 * factor(); END'",
         "CREATE TABLE scaled (id int PRIMARY KEY, n int, pad text)",
         "SELECT nodedb.place_table('scaled', 2)")
    with Sessions(c) as s:
        t = s.on(HERE, "SET app.factor = 10; SET enable_seqscan = off")
        t.run("CREATE UNIQUE INDEX ON scaled (label(n)) WHERE id < factor()")
        t.run("INSERT INTO scaled VALUES (1, 1)")
        fails("23505", t.run, "INSERT INTO scaled VALUES (2, 1)")
        t.run("BEGIN; INSERT INTO scaled VALUES (2, 2), (3, NULL), (10, 1);"
              "UPDATE scaled SET n = 4 WHERE id = 2")
        find = "SELECT id FROM scaled WHERE label(n) IN ('10', '20', '40') AND id < 10 ORDER BY n"
        equal(t.run(find), [("1",), ("2",)])
        lose_branches(c, t)
        equal(t.run(find), [("1",), ("2",)])
        t.run("COMMIT")
        fails("23505", t.run, "INSERT INTO scaled VALUES (5, 5), (6, 4)")
        fails("23505", t.run, "UPDATE scaled SET n = 1 WHERE id = 2")
        t.run("DROP INDEX scaled_label_idx; CREATE INDEX ON scaled (label(n))")
        unset = s.on(HERE, "UPDATE scaled SET pad = 'a HOT update' WHERE id = 1")
        fails("22P02", unset.run, "UPDATE scaled SET n = 7 WHERE id = 1")
    make(c, "DROP TABLE scaled")


@test
def constraints_still_hold(c):
    prepare(c)
    with Sessions(c) as s:
        t = s.on(HERE, "BEGIN; INSERT INTO item VALUES (1000, 1)")
        lose_branches(c, t)
        fails("23505", t.run, "INSERT INTO item VALUES (1000, 2)")
        t.run("ROLLBACK; BEGIN; INSERT INTO other VALUES (1, 1), (2, 1)")  # in a batch
        lose_branches(c, t)
        equal(t.run("UPDATE other SET n = 2 WHERE id = 2 RETURNING id"), [("2",)])
        fails("23505", t.run, "INSERT INTO other VALUES (3, 1), (1, 1)")
        t.run("ROLLBACK; BEGIN; INSERT INTO child VALUES (1, 1000)")
        lose_branches(c, t)
        fails("23503", t.run, "COMMIT")


@test
def a_deferred_constraint_can_be_violated_meanwhile(c):
    prepare(c)
    make(c, "CREATE TABLE seat (id int PRIMARY KEY, n int UNIQUE INITIALLY DEFERRED)",
         "SELECT nodedb.place_table('seat', 2)", "INSERT INTO seat VALUES (1, 1), (2, 2)")
    with Sessions(c) as s:
        t = s.on(HERE, "BEGIN; UPDATE seat SET n = 2 WHERE id = 1")
        lose_branches(c, t)
        fails("23505", t.run, "COMMIT")
        t.run("BEGIN; UPDATE seat SET n = 2 WHERE id = 1")
        lose_branches(c, t)
        t.run("UPDATE seat SET n = 1 WHERE id = 2; COMMIT")
    equal(c.execute(1, "SELECT * FROM seat ORDER BY id"), rows((1, 2), (2, 1)))


@test
def a_statement_that_waits_for_a_row_continues(c):
    prepare(c)
    for sql, end, changed in (
            ("UPDATE item SET n = n + 1 WHERE id <= 2", "COMMIT", [(1, 11), (2, 1)]),
            ("UPDATE item SET n = n + 1 WHERE id <= 2", "ROLLBACK", [(1, 12), (2, 2)]),
            ("DELETE FROM item WHERE id <= 2 AND n < 20", "COMMIT", [(1, 22)])):
        with Sessions(c) as s:
            holder = s.on(1, "BEGIN; UPDATE item SET n = n + 10 WHERE id = 1")
            t = s.on(HERE, "SET enable_seqscan = off; BEGIN")
            t.wait_for(holder, sql)
            lose_branches(c, t)
            holder.run(end)
            t.result()
            t.run("COMMIT")
        check_changed(c, *changed)


@test
def a_tuple_id_never_names_another_row(c):
    prepare_for_tuple_ids(c)
    with Sessions(c) as s:
        t = s.on(HERE)
        for level, read in (("READ COMMITTED", "SELECT ctid FROM item WHERE id = 6"),
                            ("REPEATABLE READ", "SELECT ctid FROM item WHERE id = 6"),
                            ("READ COMMITTED", "SELECT ctid FROM item WHERE id = 6 FOR UPDATE"),
                            ("READ COMMITTED", "INSERT INTO item VALUES (1000) RETURNING ctid")):
            (value,), = t.run(f"BEGIN ISOLATION LEVEL {level}; {read}")
            lose_branches(c, t)
            fails("40001", t.run, f"DELETE FROM item WHERE ctid::text = '{value}'")
            t.run("ROLLBACK")
        # Scope "server" refuses every comparison of xmin.
        (value,), = t.run("BEGIN; SET LOCAL nodedb.scope = database;"
                          " SELECT xmin FROM item WHERE id = 6")
        lose_branches(c, t)
        fails("40001", t.run, f"DELETE FROM item WHERE xmin::text = '{value}'")
        t.run("ROLLBACK")
        t.run("BEGIN; SELECT tableoid FROM item WHERE id = 6")
        lose_branches(c, t)
        equal(t.run("SELECT id FROM item WHERE id = 6"), [("6",)])


@test
def a_session_stays_with_the_replica_whose_tuple_ids_it_knows(c):
    prepare_for_tuple_ids(c)
    with Sessions(c) as s:
        t = s.on(HERE)
        for node in REPLICAS:  # dead rows make the replicas' tuple IDs differ
            c.execute(node, f"BEGIN; INSERT INTO item SELECT generate_series(1001, {1000 + node});"
                      " ROLLBACK")
        c.execute(1, "INSERT INTO item SELECT generate_series(2000, 2009), 0")
        (tid,), = t.run("SELECT ctid FROM item WHERE id = 2005")
        for node in REPLICAS:
            lead_from(c, 2, node)
            equal(t.run(f"SELECT id FROM item WHERE ctid = '{tid}'"), [("2005",)])


CLOSED = (
    "DELETE FROM item WHERE ctid IN (SELECT ctid FROM item WHERE id = 0 LIMIT 5 FOR UPDATE)",
    "DELETE FROM item WHERE ctid = ANY (ARRAY(SELECT ctid FROM item WHERE id = 0))",
    "DELETE FROM item a WHERE ctid > (SELECT min(ctid) FROM item WHERE id = a.id)",
    "DELETE FROM item a USING item b WHERE a.id = b.id AND a.ctid < b.ctid RETURNING a.id",
    "DELETE FROM item WHERE (tableoid, ctid) IN (SELECT tableoid, ctid FROM (SELECT tableoid, ctid,"
    " row_number() OVER (PARTITION BY id ORDER BY ctid) AS n FROM item) r WHERE n > 1)",
    "WITH x AS MATERIALIZED (SELECT unnest((array_agg(ctid))[2:]) AS tid FROM item GROUP BY id)"
    " UPDATE item SET n = 1 FROM x WHERE ctid = tid",
    "WITH d AS (DELETE FROM item WHERE ctid IN (SELECT ctid FROM item WHERE id = 0) RETURNING *)"
    " SELECT to_jsonb(d) FROM d",
    "DELETE FROM item USING (SELECT array_agg(ctid) AS a FROM item GROUP BY id) d, unnest(a[2:]) u"
    " WHERE ctid = u",
    "SELECT count(DISTINCT ctid), array_agg(id ORDER BY ctid) FROM item",
    "SELECT id FROM item ORDER BY ctid")


@test
def a_tuple_id_of_another_replica_is_refused_in_later_transactions(c):
    prepare_for_tuple_ids(c)
    read = "SELECT ctid FROM item WHERE id = 6"
    with Sessions(c) as s:
        lead_from(c, 2, 1)
        t = s.on(HERE, "CREATE TEMP TABLE kept AS SELECT ctid AS place FROM item WHERE id = 6")
        (tid,), = t.run("TABLE kept")
        as_text = "WITH x AS MATERIALIZED (SELECT id, ctid::text AS tid FROM item)"
        # Each pair lets a ctid leave a statement, and then compares it with new ones.
        rereads = [(s.on(HERE, first), again) for first, again in (
            (read, read),
            (f"{as_text} SELECT tid FROM x", f"{as_text} SELECT id FROM x WHERE tid = '{tid}'"),
            ("SELECT to_jsonb(r) FROM (SELECT ctid FROM item) r",
             "DO $$DECLARE r record; BEGIN FOR r IN SELECT ctid, id FROM item LOOP"
             f" DELETE FROM item WHERE id = r.id AND r.ctid = '{tid}'; END LOOP; END$$"),
            ("SELECT FROM item WHERE set_config('app.tid', ctid::text, false) = ''",
             "SELECT jsonb_object_agg(ctid, id) -> current_setting('app.tid') FROM item"))]
        by_text = ("DELETE FROM item WHERE ctid::text NOT IN"
                   " (SELECT min(ctid::text) FROM item GROUP BY id)")
        closed = s.on(HERE, ";".join(CLOSED + (by_text,)))
        replicas.move(c, 2, 1, HERE)
        for condition in (f"ctid = '{tid}'", f"ctid = ANY ('{{\"{tid}\"}}')",
                          f"ctid::text = '{tid}'", f"concat(ctid) = '{tid}'",
                          "ctid IN (TABLE kept)", f"""ROW(ctid)::text = '("{tid}")'""",
                          f"id IN ({as_text} SELECT id FROM x WHERE tid = '{tid}')"):
            fails("55000", t.run, "DELETE FROM item WHERE " + condition)
        t.run(";".join(CLOSED))
        closed.run(f"BEGIN; {read}; {by_text}; ROLLBACK")
        closed.run(f"DO $$DECLARE t tid := ({read}); BEGIN DELETE FROM item WHERE ctid = t; END$$")
        for session, again in rereads:
            fails("55000", session.run, again)
            poll("the end of the session that has read again", lambda: c.value(
                HERE, "SELECT count(*) FROM pg_stat_activity WHERE pid = $1", session.pid) == "0")
        (tid,), = closed.run("SELECT ctid FROM item WHERE id = 8")
        replicas.move(c, 2, HERE, 1)
        fails("55000", closed.run, f"DELETE FROM item WHERE ctid = '{tid}'")
        equal(t.run("SELECT count(*) FROM item"), [(str(ROWS - 1),)])


UNSAFE_TESTS = (
    "ctid BETWEEN '(0,1)' AND '(0,1)'", "ctid > '(0,5)'", "ctid < '(1,0)'",
    "same(ctid, '(0,1)')",
    "ctid = '(0,1)' AND 'spread'::regclass::oid = 'spread'::regclass::oid",
    "ctid > (SELECT min(ctid) FROM spread WHERE old = a.old)",
    "ctid NOT IN (SELECT min(ctid) FROM spread GROUP BY id)",
    "ctid IN (SELECT ctid FROM spread WHERE old OR id = a.id)",
    "id IN (SELECT id FROM spread) AND ctid IN (SELECT ctid FROM spread WHERE old)",
    "md5(ctid::text) = md5('(0,1)')")


@test
def a_tuple_id_alone_is_refused_across_shards(c):
    make(c, "CREATE TABLE spread (id int, old bool)",
         "SELECT nodedb.create_distributed_table('spread', 'id', 4)",
         "INSERT INTO spread SELECT g, g <= 2 FROM generate_series(1, 100) g",
         "CREATE FUNCTION same(tid, tid) RETURNS bool RETURN $1 = $2",
         "CREATE FUNCTION rows_at(tid) RETURNS SETOF int LANGUAGE sql STABLE"
         " AS 'SELECT id FROM spread WHERE ctid = $1'")
    batch = ("DELETE FROM spread WHERE {0} IN (SELECT {1} FROM spread WHERE old LIMIT 1)"
             " RETURNING old")
    for node in 1, HERE:
        with c.connect(node) as session:
            for refused in (batch.format("ctid", "ctid"), batch.format("ctid::text", "ctid::text"),
                            batch.format("ctid", "ctid") + ", tableoid",
                            "DELETE FROM spread WHERE ctid IS NOT DISTINCT FROM '(0,1)'",
                            "SELECT FROM (SELECT ctid AS c FROM spread) s WHERE c = '(0,1)'",
                            "SELECT * FROM spread WHERE ctid = '(0,1)'",
                            *(f"DELETE FROM spread a WHERE {test}" for test in UNSAFE_TESTS),
                            "SELECT count(DISTINCT ctid) FROM spread",
                            "SELECT count(*) FROM spread GROUP BY ctid",
                            "SELECT DISTINCT ctid::text FROM spread",
                            "SELECT ctid FROM spread UNION SELECT ctid FROM spread",
                            "SELECT * FROM rows_at('(0,1)')"):
                fails("0A000", session.execute, refused)
            equal(session.execute(batch.format("(tableoid, ctid)", "tableoid, ctid")), [("t",)])
            equal(session.execute("SELECT id FROM spread WHERE id = 50 AND ctid IN"
                                  " (SELECT ctid FROM spread WHERE id = 50)"), [("50",)])
            equal(session.execute("SELECT id FROM spread WHERE (id, ctid) IN"
                                  " (SELECT id, ctid FROM spread WHERE id % 51 = 0)"), [("51",)])
            equal(session.value("SELECT count(*) FROM spread a JOIN spread b ON a.ctid = b.ctid"
                                " WHERE a.tableoid = b.tableoid AND a.id > 2"), "98")
            for other in "NOT IN", "<> ALL", "IS DISTINCT FROM":
                session.execute(f"DELETE FROM spread a WHERE ctid {other}"
                                " (SELECT min(ctid) FROM spread b WHERE b.id = a.id)")
            equal(len(session.execute("SELECT ctid::text, ctid FROM spread ORDER BY id")), 99
                  if node == 1 else 98)
            session.execute("DELETE FROM spread a USING (SELECT id, min(ctid) FROM spread GROUP BY"
                            " id) kept WHERE a.id = kept.id AND a.ctid <> kept.min")
            session.execute("DELETE FROM spread a USING spread b"
                            " WHERE a.id = b.id AND a.ctid < b.ctid")
    equal(c.value(1, "SELECT count(*) FROM spread"), "98")
    c.execute(1, "DROP TABLE spread; DROP FUNCTION same, rows_at")


@test
def a_tuple_id_from_another_node_is_refused(c):
    make(c, "CREATE TABLE note (id int, seen bool); INSERT INTO note VALUES (1), (2), (3)",
         "CREATE FUNCTION see() RETURNS trigger LANGUAGE plpgsql AS"
         " 'BEGIN UPDATE note SET seen = true WHERE ctid = NEW.ctid; RETURN NULL; END'",
         "CREATE TRIGGER see AFTER INSERT ON note FOR EACH ROW EXECUTE FUNCTION see()")
    read = "SELECT ctid FROM note WHERE id = %d"
    with Sessions(c) as s:
        (tid,), = s.on(1).run(read % 1)
        equal(s.on(1).run(f"DELETE FROM note WHERE ctid = '{tid}' RETURNING id"), [("1",)])
        make(c, "CREATE TABLE work AS SELECT ctid AS place FROM note WHERE id = 2")
        t = s.on(2)
        for _ in range(2):  # before and after this session has read a ctid itself
            for statement in (f"DELETE FROM note WHERE ctid = '{tid}'",
                              f"DELETE FROM note WHERE ctid::text = '{tid}'",
                              f"SELECT * FROM note WHERE ctid > '{tid}'",
                              "WITH d AS (DELETE FROM note WHERE ctid IN (TABLE work)) SELECT 1"):
                fails("55000", t.run, statement)
            t.run(read % 2)
        t.run("INSERT INTO note VALUES (4)")
        (tid,), = t.run("BEGIN;" + read % 2)
        t.run(f"DELETE FROM note WHERE ctid = '{tid}'; COMMIT")
    equal(c.execute(1, "SELECT * FROM note ORDER BY id"), [("3", None), ("4", "t")])
    c.execute(1, "DROP TABLE note, work; DROP FUNCTION see")


@test
def batches_of_pages_stay_on_one_node(c):
    prepare_for_tuple_ids(c)
    batch = "SELECT id FROM item WHERE ctid >= format('(%%s,0)', %d)::tid AND ctid < '(%d,0)'"
    first, other = REPLICAS[:2]
    fails("0A000", c.execute, HERE, batch % (0, 1))
    with Sessions(c) as s:
        fails("55000", s.on(HERE).run, "SELECT id FROM item WHERE ctid IN"
              " (SELECT format('(0,%s)', i)::tid FROM generate_series(1, 291) i)")
    equal(len(c.execute(first, batch % (0, 1)) + c.execute(first, batch % (1, 999))), ROWS)
    fails("55000", c.execute, other, batch % (1, 999))
    poll("a new series", lambda: c.execute(other, batch % (0, 999)))
    c.execute(other, batch % (1, 999))
    fails("55000", c.execute, first, batch % (1, 999))


@test
def a_change_by_tuple_id_spares_the_identical_rows(c):
    prepare_for_tuple_ids(c)
    make(c, "CREATE TABLE twin (n int); SELECT nodedb.place_table('twin', 2)",
         "INSERT INTO twin SELECT 1 FROM generate_series(1, 6)")
    with Sessions(c) as s:
        t = s.on(HERE)
        tids = t.run("SELECT ctid FROM twin ORDER BY ctid")
        for change in "DELETE FROM twin", "UPDATE twin SET n = 2", "DELETE FROM twin":
            (tid,) = tids.pop()
            equal(t.run(f"{change} WHERE ctid = '{tid}' RETURNING true"), [("t",)])
            equal(t.run("SELECT ctid FROM twin WHERE n = 1 ORDER BY ctid"), tids)


@test
def the_tuple_id_of_a_new_row_ends_with_its_transaction(c):
    prepare_for_tuple_ids(c)
    with Sessions(c) as s:
        t = s.on(HERE)
        for row in "1000", "1001":
            (tid,), = t.run(f"BEGIN; INSERT INTO item VALUES ({row}) RETURNING ctid")
            equal(t.run(f"SELECT id FROM item WHERE ctid = '{tid}'"), [(row,)])
            t.run("COMMIT")
        t.run("SELECT ctid FROM item")
        fails("55000", t.run, f"DELETE FROM item WHERE ctid = '{tid}'")

        t = s.on(HERE)
        for _ in range(3):
            t.run("BEGIN; INSERT INTO item VALUES (2000); CREATE TEMP TABLE kept ON COMMIT DROP"
                  " AS SELECT ctid AS place FROM item WHERE id = 2000")
            equal(t.run("DELETE FROM item WHERE ctid IN (TABLE kept) RETURNING id"), [("2000",)])
            t.run("COMMIT")
        (old,), (new,) = t.run("BEGIN; UPDATE item SET n = 1 WHERE id = 2;"
                               "SELECT ctid::text FROM item WHERE id <= 2 ORDER BY id")
        t.run("COMMIT")
        equal(t.run(f"SELECT id FROM item WHERE ctid = '{old}'"), [("1",)])
        fails("55000", t.run, f"SELECT id FROM item WHERE ctid = '{new}'")


@test
def returning_a_tuple_id_leaves_the_earlier_ones_valid(c):
    """A table editor reads the ctids once, and saves each row in its own transaction."""
    prepare_for_tuple_ids(c)
    read = "SELECT ctid, id FROM item WHERE id <= 5 ORDER BY id"
    with Sessions(c) as s:
        t = s.on(HERE)
        t.run("SET plan_cache_mode = force_generic_plan;"
              "PREPARE save(tid) AS UPDATE item SET n = 1 WHERE ctid = $1 RETURNING ctid, id")
        *edited, (deleted, _), (kept, _) = t.run(read)
        ended = []
        for (tid, row), save in zip(edited, (
                "UPDATE item SET n = 1 WHERE ctid = '%s' RETURNING ctid, id", "EXECUTE save('%s')",
                "UPDATE item SET n = 1 WHERE ctid IN ('%s', '(999,1)') RETURNING ctid, id")):
            (new_tid, saved), = t.run(save % tid)
            equal(saved, row)
            ended.append(new_tid)
        equal(t.run(f"DELETE FROM item WHERE ctid = '{deleted}' RETURNING ctid"), [(deleted,)])
        equal(t.run(f"SELECT id FROM item WHERE ctid = '{kept}'"), [("5",)])
        for tid in ended:
            for condition in (f"ctid = '{tid}'", f"ctid IN ('{kept}', '{tid}')",
                              f"ctid = '{tid}'::varchar::tid"):
                fails("55000", t.run, "DELETE FROM item WHERE " + condition)
            fails("55000", t.run, f"EXECUTE save('{tid}')")
        t.run(f"BEGIN; EXECUTE save('{kept}')")
        fails("55000", t.run, f"EXECUTE save('{ended[0]}')")
        t.run("ROLLBACK")
        equal(t.run(CHANGED), [("1", "1"), ("2", "1"), ("3", "1")])
        for _ in range(2):  # An editor that recovers by reading again keeps its connection.
            (tid, _), *_ = t.run(read)
            (tid, _), = t.run(f"EXECUTE save('{tid}')")
            fails("55000", t.run, f"EXECUTE save('{tid}')")
        (tid, _), *_ = t.run(read)
        equal(t.run(f"SELECT id FROM item WHERE ctid = '{tid}'::varchar::tid"), [("1",)])
        fails("55000", t.run, f"DELETE FROM item WHERE ctid::text = '{tid}'")
        (tid, _), *_ = t.run(read)
        equal(t.run(f"SELECT id FROM item WHERE ctid::text = '{tid}'"), [("1",)])
        for change in ("UPDATE item SET n = 2 WHERE id = 1 RETURNING ctid::text",
                       "INSERT INTO item SELECT generate_series(1000, 2000) RETURNING ctid"):
            t = s.on(HERE)
            (tid,) = t.run(change)[-1]
            fails("55000", t.run, f"DELETE FROM item WHERE ctid = '{tid}'")


@test
def a_cluster_snapshot_contains_the_earlier_commits_of_a_session(c):
    prepare(c)
    lead_from(c, 2, 2)
    lead_from(c, 3, 2)
    check_no_gaps(c, (1, 2, 3), writer_node=2, late_node=3, reader_node=HERE)


@test
def a_conflict_between_the_two_branches_is_detected(c):
    """The other session takes no cluster locks, as if this one had lost its own."""
    for mine, theirs in (("DELETE FROM item WHERE id = 1; SET CONSTRAINTS ALL IMMEDIATE",
                          "INSERT INTO child VALUES (1, 1)"),
                         ("INSERT INTO item VALUES (1000, 1)", "INSERT INTO item VALUES (1000, 0)"),
                         ("UPDATE item SET n = 1 WHERE id = 1",
                          "UPDATE item SET pad = 'x' WHERE id = 1")):
        prepare(c)
        with Sessions(c) as s:
            t = s.on(HERE, "SET nodedb.row_locks = off; BEGIN; " + mine)
            lose_branches(c, t)
            s.on(1, "SET nodedb.row_locks = off; " + theirs)
            c.wait_caught_up()
            fails("40001", t.run, "UPDATE item SET n = 2 WHERE id = 2; COMMIT")
        check_changed(c)


@test
def a_transaction_does_not_see_the_effect_of_its_lost_locks(c):
    for mine, theirs in (("SELECT FROM item WHERE id = 1 FOR UPDATE",
                          "UPDATE item SET n = 1 WHERE id = 1"),
                         ("INSERT INTO item VALUES (1000, 1)",
                          "INSERT INTO item VALUES (1000, 2)")):
        prepare(c)
        with Sessions(c) as s:
            t = s.on(HERE, "SET nodedb.row_locks = off; BEGIN; " + mine)
            lose_branches(c, t)
            s.on(1, "SET nodedb.row_locks = off; " + theirs)
            c.wait_caught_up()
            fails("40001", t.run, CHANGED)


@test
def a_pushed_down_query_continues(c):
    prepare(c)
    total = "SELECT count(*), sum(n) FROM (SELECT n FROM item UNION ALL SELECT n FROM other) rows"
    with Sessions(c) as s:
        t = s.on(HERE, "BEGIN; UPDATE item SET n = 1 WHERE id = 1; INSERT INTO other VALUES (1, 2)")
        equal(sum("Pushdown" in line for line, in t.run("EXPLAIN " + total)), 2, "fragments")
        lose_branches(c, t)
        equal(t.run(total), rows((ROWS + 1, 3)))
        t.run("COMMIT")

        # The loss shows only after the statement has been sent.
        t = s.on(HERE, "BEGIN; UPDATE item SET n = 5 WHERE id = 2")
        (pid,) = [int(pid) for node in REPLICAS for pid, in c.execute(
            node, "SELECT pid " + BRANCHES, branch_name(t), consistency="local")]
        os.kill(pid, signal.SIGSTOP)
        try:
            t.connection.send(total)
            poll("the request", lambda: c.value(
                HERE, "SELECT wait_event_type = 'Extension' FROM pg_stat_activity WHERE pid = $1",
                t.pid) == "t")
            os.kill(pid, signal.SIGTERM)
        finally:
            os.kill(pid, signal.SIGCONT)
        equal(t.result(), rows((ROWS + 1, 8)))
        t.run("COMMIT")
    check_changed(c, (1, 1), (2, 5))


@test
def what_cannot_be_repeated_fails(c):
    prepare(c)
    update = "UPDATE item SET n = 1 WHERE id = 1"
    for before, after in (
            ("BEGIN ISOLATION LEVEL REPEATABLE READ; " + update, update),
            ("BEGIN; UPDATE item SET pad = repeat('x', 2000000) WHERE id = 2", update),
            ("BEGIN; DECLARE open CURSOR FOR SELECT * FROM item; FETCH open", "FETCH ALL open"),
            ("BEGIN; DECLARE open NO SCROLL CURSOR FOR %s; FETCH open" % WIDE, "FETCH ALL open")):
        with Sessions(c) as s:
            t = s.on(HERE, before)
            lose_branches(c, t)
            fails("40001", t.run, after)
    check_changed(c)


main()
