#!/usr/bin/env python3
"""A READ COMMITTED transaction continues on another replica when it loses its branch.

Nodes 1 to 3 hold groups 2 and 3, and the sessions run on node 4, which holds neither. The tests end
the branch's process. 188_remote_failures.py and 132_day_sharded.py stop whole nodes.
"""
import os
import signal

from harness import equal, fails, long_test, main, poll, setup, test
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
         " AS 'BEGIN RETURN $1 * public.factor(); END'",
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
def shards_never_share_a_ctid_after_a_failover(c):
    prepare(c)
    make(c, "CREATE TABLE dealt (id int PRIMARY KEY, n int)",
         "SELECT nodedb.create_distributed_table('dealt', 'id', shards => 8)",
         "INSERT INTO dealt SELECT generate_series(1, 400), 0",
         """CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS
            $$ BEGIN UPDATE dealt SET n = 2 WHERE ctid = NEW.ctid; RETURN NULL; END $$""",
         "CREATE TRIGGER mark AFTER INSERT ON dealt FOR EACH ROW EXECUTE FUNCTION mark()")
    with Sessions(c) as s:
        t = s.on(HERE)
        for before in "SELECT", "SELECT count(*) FROM dealt":  # the second causes the failover
            for statement in (
                    "DELETE FROM dealt WHERE ctid IN (SELECT ctid FROM dealt WHERE id <= 100)",
                    "SELECT count(DISTINCT ctid) FROM dealt",
                    "UPDATE dealt SET n = 1 WHERE id <= 100 RETURNING ctid",
                    "INSERT INTO dealt SELECT generate_series(1001, 1020), 0"):
                t.run("BEGIN; UPDATE dealt SET n = 9 WHERE id > 350")
                lose_branches(c, t)
                t.run(before)
                fails("40001", t.run, statement)
                t.run("ROLLBACK")


@test
def the_own_ctid_of_a_placed_table_asks_for_a_retry_after_a_failover(c):
    prepare(c)
    with Sessions(c) as s:
        t = s.on(HERE, "BEGIN; UPDATE item SET n = 9 WHERE id = 1")
        lose_branches(c, t)
        fails("40001", t.run, """DO $$ DECLARE found tid; BEGIN
            UPDATE item SET n = 3 WHERE id = 5 RETURNING ctid INTO found;
            DELETE FROM item WHERE ctid = found; END $$""")


@test
def a_tuple_id_never_names_another_row(c):
    prepare(c)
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
def a_tuple_id_of_a_remote_table_ends_with_its_transaction(c):
    prepare(c)
    with Sessions(c) as s:
        t = s.on(HERE, "SET plan_cache_mode = force_generic_plan;"
                 "PREPARE save(tid) AS UPDATE item SET n = 1 WHERE ctid = $1 RETURNING id")
        for row, read in ((1, "SELECT ctid FROM item WHERE id = 1"),
                          (2, "UPDATE item SET n = 2 WHERE id = 2 RETURNING ctid::text"),
                          (1000, "INSERT INTO item VALUES (1000) RETURNING ctid")):
            (tid,), = t.run("BEGIN;" + read)
            equal(t.run(f"EXECUTE save('{tid}')"), [(str(row),)])
            t.run("COMMIT")
            fails("55000", t.run, f"EXECUTE save('{tid}')")
        fails("55000", c.execute, 1, f"DELETE FROM item WHERE ctid = '{tid}'")
        fails("55000", t.run, "SELECT FROM item WHERE ctid >= '(0,0)' AND ctid < '(1,0)'")
        t.run(";".join(CLOSED))


@test
def a_tuple_id_does_not_survive_a_move(c):
    prepare(c)
    c.execute(1, "SELECT nodedb.reset_ctids('item')")
    with Sessions(c) as s:
        t = s.on(1)
        (tid,), = t.run("SELECT ctid FROM item WHERE id = 6")
        equal(t.run(f"SELECT id FROM item WHERE ctid = '{tid}'"), [("6",)])
        for source, target in (1, HERE), (HERE, 1):
            replicas.move(c, 2, source, target)
            fails("55000", t.run, f"DELETE FROM item WHERE ctid = '{tid}'")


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
def a_stored_tuple_id_alone_is_refused_across_shards(c):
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
            session.execute("SET nodedb.show_shards = on")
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
    make(c, "CREATE TABLE old_note (id int); INSERT INTO old_note VALUES (1), (2), (3), (4)")
    (tid,), = c.execute(1, "SET TRANSACTION READ ONLY; SELECT ctid FROM old_note WHERE id = 1")
    equal(c.execute(1, f"SELECT id FROM old_note WHERE ctid = '{tid}'"), [("1",)])
    make(c, "ALTER TABLE old_note RENAME TO note",
         "CREATE TABLE work AS SELECT ctid AS place FROM note WHERE id = 2")
    c.restart(2)
    c.wait_ready()
    read = "SELECT ctid FROM note WHERE id = %d"
    with Sessions(c) as s:
        t = s.on(2, "CREATE TEMP TABLE kept AS TABLE work")
        for before in ("", "SELECT ctid, id FROM note;",
                       "SELECT ctid::text FROM note ORDER BY id DESC LIMIT 1;",
                       "SELECT ctid FROM note LIMIT 0; SELECT ctid FROM work FOR UPDATE;"):
            for statement in (f"DELETE FROM note WHERE ctid = '{tid}'",
                              f"DELETE FROM note WHERE ctid::text = '{tid}'",
                              f"DELETE FROM note WHERE concat(ctid) = '{tid}'",
                              f"SELECT * FROM note WHERE ctid > '{tid}'",
                              "DELETE FROM note WHERE ctid IN (TABLE kept)",
                              "WITH d AS (DELETE FROM note WHERE ctid IN (TABLE work)) SELECT 1"):
                fails("55000", t.run, before + statement)
        fails("55000", t.run, "DO $$BEGIN PERFORM ctid FROM note; END$$;"
              f" DELETE FROM note WHERE ctid = '{tid}'")
        c.execute(1, "CREATE MATERIALIZED VIEW shown AS TABLE note; SELECT ctid FROM shown")
        fails("55000", t.run, f"SELECT FROM shown WHERE ctid = '{tid}'")
        (listed,), = t.run("BEGIN; SELECT array_agg(ctid) FROM note WHERE id > 2")
        equal(t.run(f"SELECT sum(id) FROM note WHERE ctid = ANY ('{listed}')"), [("7",)])
        (tid,), = t.run(read % 2)
        t.run(read % 1)
        t.run(f"DELETE FROM note WHERE ctid::text = '{tid}'; COMMIT")
        t.run(f"TRUNCATE kept; INSERT INTO kept {read % 3};"
              " DELETE FROM note WHERE ctid IN (TABLE kept)")
        t.run("DO $$DECLARE t tid; BEGIN FOR t IN SELECT ctid FROM note LOOP COMMIT;"
              " UPDATE note SET id = -id WHERE ctid = t; END LOOP; END$$")
    equal(c.execute(1, "SELECT * FROM note ORDER BY id"), [("-4",), ("-1",)])
    c.execute(1, "DROP TABLE note, work CASCADE")


@test
def a_trigger_can_use_the_tuple_id_of_its_row(c):
    make(c, "CREATE TABLE logged (id int, seen bool); CREATE TABLE log (place tid)",
         "CREATE FUNCTION see() RETURNS trigger LANGUAGE plpgsql AS"
         " 'BEGIN UPDATE logged SET seen = true WHERE ctid = NEW.ctid;"
         " INSERT INTO log VALUES (NEW.ctid); RETURN NULL; END'",
         "CREATE TRIGGER see AFTER INSERT ON logged FOR EACH ROW EXECUTE FUNCTION see()")
    c.execute(1, "INSERT INTO logged VALUES (1)")
    fails("55000", c.execute, 2, "SELECT FROM logged WHERE ctid IN (TABLE log)")
    c.execute(2, "INSERT INTO logged VALUES (2)")
    c.execute(1, "SELECT nodedb.place_table('logged', 2)")
    c.execute(HERE, "INSERT INTO logged VALUES (3)")
    equal(c.value(1, "SELECT count(*) FROM logged WHERE seen"), "3")
    c.execute(1, "DROP TABLE logged, log; DROP FUNCTION see")


@test
def batches_of_pages_stay_on_one_node(c):
    prepare(c)
    batch = "SELECT id FROM item WHERE ctid >= format('(%%s,0)', %d)::tid AND ctid < '(%d,0)'"
    listed = ("SELECT id FROM item WHERE ctid IN"
              " (SELECT format('(0,%s)', i)::tid FROM generate_series(1, 291) i)")
    for node, other in REPLICAS[:2], REPLICAS[1:]:
        c.execute(other, "SELECT nodedb.reset_ctids('item')")
        with c.connect(node) as session:
            session.execute("SET nodedb.check_page_ranges = off")
            equal(len(session.execute(batch % (0, 1)) + session.execute(batch % (1, 999))), ROWS)
            for statement in batch % (0, 1), batch % (1, 999), listed:
                fails("55000", c.execute, other, statement)
            session.execute(listed)
    fails("42501", c.execute, 1, "SET LOCAL ROLE pg_monitor; SELECT nodedb.reset_ctids('item')")


SIZE = "SELECT pg_relation_size('paged') / 8192"
RELPAGES = "SELECT relpages FROM pg_class WHERE relname = 'paged'"
UNTRACKED = "SET LOCAL nodedb.check_page_ranges = off;"
RESET = "SELECT nodedb.reset_ctids('paged')"
FORGET = "DELETE FROM nodedb.page_marks"
BATCH = "SELECT id FROM paged WHERE ctid >= '(%d,0)' AND ctid < '(%d,0)'"


def create_uneven_table(c):
    """The copy on node 2 begins with pages of dead rows."""
    make(c, "DROP TABLE IF EXISTS paged",
         "CREATE TABLE paged (id int, pad text) WITH (autovacuum_enabled = off)",
         "SELECT nodedb.place_table('paged', 2)")
    fill = "INSERT INTO paged SELECT generate_series(1, 40), repeat('x', 900)"
    with c.connect(2) as session:
        session.execute(f"BEGIN; {fill}; ROLLBACK; {fill}")
    c.wait_caught_up()


def count_by_pages(session, pages):
    return sum(len(session.execute(BATCH % (page, page + 1))) for page in range(int(pages)))


@test
def a_loop_over_pages_finds_every_row_or_fails(c):
    prepare(c)
    create_uneven_table(c)
    with c.connect(2) as session:
        pages = c.value(1, SIZE)
        fails("55000", count_by_pages, session, pages)
        session.execute("CREATE TEMP TABLE guessed AS"
                        " SELECT format('(0,%s)', i)::tid FROM generate_series(1, 291) i")
        for batch in ("ctid BETWEEN '(0,1)' AND '(0,200)'", "(ctid::text::point)[0] = 0",
                      "NOT ctid >= '(1,0)'", "ctid IN (TABLE guessed)",
                      "ctid IN (SELECT format('(0,%s)', i)::tid FROM generate_series(1, 9) i)"):
            fails("55000", session.execute, "SELECT FROM paged WHERE " + batch)
        tid = session.value("SELECT ctid FROM paged WHERE id = 1")
        equal(session.value(f"SELECT id FROM paged WHERE ctid = '{tid}'"), "1")
        create_uneven_table(c)
        c.execute(1, UNTRACKED + SIZE)
        for own in SIZE, "SELECT (max(ctid)::text::point)[0] + 1 FROM paged":
            pages = session.value(own)
            equal(count_by_pages(session, pages), 40)
        if c.value(HERE, SIZE) == session.value(SIZE):
            equal(count_by_pages(session, pages), 40)
        else:
            fails("55000", session.execute, BATCH % (0, 1))


@test
def a_list_of_the_tuple_ids_of_a_page_is_a_batch(c):
    prepare(c)
    create_uneven_table(c)
    c.execute(1, SIZE)
    page = [f"(0,{offset})" for offset in range(1, 10)]
    array = '{"%s"}' % '","'.join(page)
    find = "SELECT FROM paged WHERE ctid "
    with c.connect(2) as session:
        fails("55000", session.execute, find + "IN ('%s')" % "', '".join(page))
        fails("55000", session.execute, find + f"= ANY ('{array}')")
        for parameter in "$1", "$1::text::tid[]", "$1::text[]::tid[]":
            fails("55000", session.execute, find + f"= ANY ({parameter})", array)
        for tid in page[:2]:
            session.execute(find + "= $1", tid)
        # A loop over single tuple IDs reaches the end of a page.
        fails("55000", session.execute, find + "= $1", "(0,9)")
        session.execute("BEGIN")
        own = session.value("SELECT array_agg(ctid) FROM paged")
        equal(len(session.execute(find + "= ANY ($1)", own)), 40)


def check_refused(c, cause):
    error = fails("55000", c.execute, 2, BATCH % (0, 1))
    equal(cause in error.detail, True, error.detail)


def check_accepted(c):
    equal(len(c.execute(2, BATCH % (0, 99))), 40)


@test
def no_later_size_replaces_a_smaller_one(c):
    prepare(c)
    create_uneven_table(c)
    with c.connect(2) as session, c.connect(1) as far:
        pages = far.value(SIZE)
        for progress in SIZE, "ANALYZE paged", RELPAGES:
            session.execute(progress)
            fails("55000", count_by_pages, session, pages)
        # The copy on node 1 outgrows the one on node 2.
        far.execute("BEGIN; INSERT INTO paged SELECT p.* FROM paged p, generate_series(1, 3);"
                    " ROLLBACK")
        equal(int(far.value(SIZE)) > int(session.value(SIZE)), True)
        fails("55000", count_by_pages, session, pages)


@test
def a_size_counts_for_all_roles_unless_it_is_untracked(c):
    prepare(c)
    create_uneven_table(c)
    c.execute(2, SIZE)
    c.execute(1, UNTRACKED + SIZE + ";" + RELPAGES)
    check_accepted(c)
    c.execute(1, f"SET LOCAL SESSION AUTHORIZATION pg_monitor; {SIZE}")
    check_refused(c, "on node 1, which gave")


@test
def a_size_of_a_remote_table_does_not_cover_a_replica_that_arrives(c):
    prepare(c)
    create_uneven_table(c)
    c.execute(HERE, RELPAGES)
    replicas.move(c, 2, 1, HERE)
    try:
        c.execute(HERE, SIZE)
        error = fails("55000", c.execute, HERE, BATCH % (0, 1))
        equal(f"on node {HERE}, which gave" in error.detail, True, error.detail)
        create_uneven_table(c)
        with c.connect(HERE) as session:
            pages = session.value(SIZE)
            session.execute("INSERT INTO paged SELECT -id, pad FROM paged")
            equal(count_by_pages(session, pages) >= 40, True)
    finally:
        replicas.move(c, 2, HERE, 1)


@test
def a_sufficient_size_from_another_node_outlasts_growth(c):
    prepare(c)
    create_uneven_table(c)
    pages = c.value(2, SIZE)
    with c.connect(1) as session:
        equal(count_by_pages(session, pages), 40)
        session.execute("INSERT INTO paged SELECT -id, pad FROM paged, generate_series(1, 3)")
        count_by_pages(session, pages)


@test
def an_update_refuses_a_larger_size_from_another_node(c):
    prepare(c)
    create_uneven_table(c)
    c.execute(2, SIZE)
    fails("55000", c.execute, 1, "UPDATE paged SET id = id + 1 WHERE ctid < '(1,0)'")


@test
def only_the_setting_exempts_a_batch(c):
    prepare(c)
    create_uneven_table(c)
    c.execute(1, SIZE)
    with c.connect(2) as session:
        equal(len(session.execute(UNTRACKED + BATCH % (0, 99))), 40)
        fails("55000", session.execute, f"DO $$BEGIN RAISE LOG 'page 0 of %', ({SIZE});"
              " DELETE FROM paged WHERE ctid < '(1,0)'; END$$")


@test
def pg_relpages_is_a_size(c):
    prepare(c)
    create_uneven_table(c)
    c.execute(1, "CREATE EXTENSION pgstattuple")
    pages = c.value(1, "SELECT pg_relpages('paged')")
    check_refused(c, "on node 1, which gave")
    equal(pages, c.value(1, SIZE))
    equal(c.value(HERE, f"SELECT pg_relpages('paged'::regclass) = ({SIZE})"), "t")


@test
def a_function_in_a_parallel_worker_gets_no_page_range(c):
    prepare(c)
    create_uneven_table(c)
    make(c, "SELECT nodedb.place_table('paged', 1)",
         "CREATE FUNCTION batch() RETURNS bool PARALLEL SAFE LANGUAGE plpgsql AS"
         f" $$BEGIN RETURN EXISTS ({BATCH % (0, 1)}); END$$")
    force = ("SELECT set_config(name, 'on', true) FROM pg_settings"
             " WHERE name IN ('force_parallel_mode', 'debug_parallel_query');")
    equal(len(c.execute(1, force + BATCH % (0, 99))), 40)
    c.execute(2, SIZE + "; SELECT ctid FROM paged")
    fails(("0A000", "55000"), c.execute, 1, force + "SELECT batch()")


@test
def the_rows_per_page_survive_growth(c):
    prepare(c)
    create_uneven_table(c)
    c.execute(1, "ANALYZE paged")
    c.execute(1, "INSERT INTO paged SELECT p.* FROM paged p, generate_series(1, 9)")
    equal(c.value(1, f"SELECT reltuples / relpages * ({SIZE}) FROM pg_class"
                  " WHERE relname = 'paged'"), "400")


@test
def relpages_from_another_node_is_refused(c):
    prepare(c)
    create_uneven_table(c)
    c.execute(1, "ANALYZE paged; SELECT * FROM pg_class WHERE relname = 'item'")
    check_accepted(c)
    parallel = ("SET LOCAL parallel_setup_cost = 0; SET LOCAL min_parallel_table_scan_size = 0;"
                " SET LOCAL parallel_tuple_cost = 0; SET LOCAL parallel_leader_participation = off;"
                " SELECT relpages FROM pg_class WHERE relname || '' = 'paged'")
    for read in (RELPAGES, "SELECT to_json(c) FROM pg_class c", parallel,
                 "COPY pg_class TO '/dev/null'"):
        c.execute(1, read)
        check_refused(c, "relpages on node 1")
        create_uneven_table(c)
    c.execute(1, "ANALYZE paged")
    with c.connect(2) as session:
        poll("the repeated ANALYZE", lambda: c.value(
            2, "SELECT reltuples FROM pg_class WHERE relname = 'paged'") == "40")
        equal(count_by_pages(session, session.value(RELPAGES)), 40)


@test
def relpages_covers_the_copy_without_a_local_vacuum(c):
    prepare(c)
    create_uneven_table(c)
    pages = c.value(2, SIZE)
    row = "FROM pg_class c WHERE relname = 'paged'"
    c.execute(1, "VACUUM paged")
    with c.connect(2) as session, c.connect(2) as blocker:
        equal(count_by_pages(session, session.value(RELPAGES)), 40)
        session.execute("UPDATE pg_class SET relpages = 1 WHERE relname = 'paged'")
        blocker.execute("BEGIN; LOCK paged")
        for read in (RELPAGES, f"SELECT to_json(c) ->> 'relpages' {row}",
                     f"SELECT {pages} {row} AND relpages = {pages} AND ctid <> '(0,0)'",
                     f"WITH r AS MATERIALIZED (SELECT * {row}) SELECT relpages FROM r"):
            equal(session.value(read), pages, read)
        path = c.servers[2].data + "/relpages.txt"
        session.execute(f"COPY pg_class (relname, relpages) TO '{path}'")
        equal(f"paged\t{pages}" in session.value("SELECT pg_read_file($1)", path).split("\n"), True)
    # This node stores no rows, and a bound of 0 would run no batch that could be refused.
    with c.connect(HERE) as session:
        fails("55000", count_by_pages, session, session.value(RELPAGES))


@test
def relpages_waits_for_the_rows_of_earlier_commits(c):
    prepare(c)
    create_uneven_table(c)
    before = int(c.value(2, RELPAGES))
    with c.connect(1) as far, c.connect(2) as session:
        far.execute("INSERT INTO paged SELECT p.* FROM paged p, generate_series(1, 50)")
        pages = session.value(RELPAGES)
        equal(int(pages) > before, True)
        equal(pages, session.value(SIZE))


def count_as_pinned_tool(c):
    pages = c.value(2, SIZE)
    with c.connect(2) as session:
        return count_by_pages(session, pages)


@test
def a_size_from_a_failed_node_is_refused(c):
    prepare(c)
    create_uneven_table(c)
    with c.connect(2) as running:
        running.execute(SIZE)
        running.execute(BATCH % (0, 1))
        c.execute(1, SIZE)
        c.kill(1)
        try:
            fails("55000", running.execute, BATCH % (1, 2))
            check_refused(c, "Node 1 does not answer")
        finally:
            c.start(1)
    c.wait_caught_up()
    check_refused(c, "Node 1 no longer knows")
    create_uneven_table(c)
    check_accepted(c)


@long_test
def a_restarted_node_may_have_measured_another_replica(c):
    prepare(c)
    create_uneven_table(c)
    equal(count_as_pinned_tool(c), 40)
    c.restart(2)
    c.wait_caught_up()
    check_refused(c, "Node 2 no longer knows")


@test
def a_node_is_marked_once_and_also_later(c):
    prepare(c)
    create_uneven_table(c)
    marks = "SELECT string_agg(epoch::text, ' ' ORDER BY epoch) FROM nodedb.page_marks"
    c.execute(2, "SET TRANSACTION READ ONLY;" + SIZE)
    before = c.value(2, marks)
    c.execute(2, "SELECT pg_table_size(oid) FROM pg_class WHERE relname IN ('item', 'paged')")
    equal(c.value(2, marks), before)
    with c.connect(1) as blocker:
        blocker.execute("BEGIN; LOCK nodedb.page_marks IN SHARE MODE")
        error = fails("57P03", c.execute, 1, "SET LOCAL nodedb.commit_timeout = 1000;" + SIZE)
        equal("check_page_ranges" in error.hint, True, error.hint)
        c.execute(1, SIZE, consistency="local")
        equal(c.value(2, marks), before)
        check_refused(c, "on node 1, which gave")
    poll("the mark", lambda: c.value(2, marks) != before)


@test
def a_schema_change_does_not_block_its_own_mark(c):
    prepare(c)
    for change in ("SELECT nodedb.place_table('fresh', 2)", "ALTER TABLE item ADD extra int",
                   "SELECT nodedb.create_distributed_table('fresh', 'id', shards => 2)",
                   "CREATE ROLE fresh", "CREATE TABLE copied AS SELECT relpages FROM pg_class"):
        c.execute(1, "BEGIN; SET LOCAL nodedb.commit_timeout = 10000;"
                  f" CREATE TABLE fresh (id int PRIMARY KEY); {change};"
                  " SELECT pg_relation_size('fresh'), sum(relpages) FROM pg_class; ROLLBACK")


@test
def a_reset_does_not_release_the_loop_of_another_job(c):
    prepare(c)
    for start in SIZE, BATCH % (0, 1), "SELECT max(ctid) FROM paged":
        create_uneven_table(c)
        c.execute(1, start)
        c.execute(2, RESET)
        check_refused(c, "on node 1")


@test
def the_files_and_views_of_a_node_give_sizes(c):
    prepare(c)
    for size in ("SELECT size FROM pg_stat_file(pg_relation_filepath('paged'))",
                 "SELECT bytes FROM nodedb.shards WHERE shard_name = 'paged'::regclass"):
        create_uneven_table(c)
        equal(c.value(HERE, size), None)
        c.execute(2, size)
        check_accepted(c)
        c.execute(1, size)
        fails("55000", c.execute, 2, "UPDATE paged SET id = 0 WHERE ctid < '(1,0)'")


@test
def a_renamed_table_without_a_shared_type_is_refused(c):
    def run_locally(command):
        for node in 1, 2:
            c.execute(node, "SET LOCAL nodedb.replicate_ddl = off;" + command)

    batch = "SELECT FROM second_name WHERE ctid < '(1,0)'"
    run_locally("CREATE MATERIALIZED VIEW first_name AS SELECT 1")
    c.execute(1, "SELECT pg_relation_size('first_name')")
    run_locally("ALTER MATERIALIZED VIEW first_name RENAME TO second_name")
    error = fails("55000", c.execute, 2, batch)
    equal("another name" in error.detail, True, error.detail)
    c.execute(2, UNTRACKED + batch)
    run_locally("DROP MATERIALIZED VIEW second_name")


@long_test
def a_mark_from_a_slow_clock_covers_an_earlier_table(c):
    prepare(c)
    create_uneven_table(c)
    c.execute(1, SIZE)
    c.execute(1, "UPDATE nodedb.page_marks SET epoch = epoch - 3600000000 WHERE node_id = 1"
              " AND epoch = (SELECT max(epoch) FROM nodedb.page_marks WHERE node_id = 1)")
    c.restart(1)
    c.wait_caught_up()
    check_refused(c, "Node 1 no longer knows")


@long_test
def a_pinned_reader_of_relpages_survives_restarts(c):
    prepare(c)
    create_uneven_table(c)
    c.execute(1, "SELECT nodedb.place_table('paged', 1)")
    c.execute(1, "VACUUM paged")
    c.execute(2, FORGET)  # a restarted node 2 no longer knows that the table is new
    c.execute(2, RELPAGES)
    for node in 1, 2:
        c.restart(node)
        c.wait_caught_up()
        with c.connect(2) as session:
            equal(count_by_pages(session, session.value(RELPAGES)), 40)


@long_test
def sizes_are_readable_without_a_majority(c):
    prepare(c)
    create_uneven_table(c)
    c.execute(2, FORGET)  # a restarted node 2 no longer knows that the table is new
    marks = "SELECT max(epoch) FROM nodedb.page_marks WHERE node_id = 1"
    before = c.value(1, marks)
    with c.connect(1, consistency="local") as session:
        for node in 2, 3:
            c.stop(node)
        try:
            session.execute(f"SET statement_timeout = '10s'; {SIZE}; SELECT * FROM pg_class")
        finally:
            for node in 2, 3:
                c.start(node)
    poll("the mark", lambda: c.value(2, marks) != before)
    c.restart(1)
    c.wait_caught_up()
    check_refused(c, "Node 1 no longer knows")


@long_test
def a_displaced_size_is_refused(c):
    prepare(c)
    create_uneven_table(c)
    c.execute(1, SIZE)
    tables = "".join(f"CREATE TABLE flood{i} ();" for i in range(150))
    for _ in range(50):
        c.execute(1, f"BEGIN; {tables} SELECT pg_relation_size(oid) FROM pg_class"
                  " WHERE relname LIKE 'flood%'; ROLLBACK")
    check_refused(c, "Node 1 no longer knows")


@test
def a_change_by_tuple_id_spares_the_identical_rows(c):
    prepare(c)
    make(c, "CREATE TABLE twin (n int); SELECT nodedb.place_table('twin', 2)",
         "INSERT INTO twin SELECT 1 FROM generate_series(1, 6)")
    with Sessions(c) as s:
        t = s.on(HERE)
        tids = t.run("BEGIN; SELECT ctid FROM twin ORDER BY ctid FOR UPDATE")
        for change in "DELETE FROM twin", "UPDATE twin SET n = 2", "DELETE FROM twin":
            (tid,) = tids.pop()
            equal(t.run(f"{change} WHERE ctid = '{tid}' RETURNING true"), [("t",)])
            equal(t.run("SELECT ctid FROM twin WHERE n = 1 ORDER BY ctid"), tids)
        t.run("COMMIT")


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
