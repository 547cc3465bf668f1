#!/usr/bin/env python3
"""What is acknowledged on one node is seen by every kind of strong read on another, however far that node's applier lags; never by accident:
the same read with consistency "local" sees the older state. Reads that need no majority do not wait for one. The tables are in several data groups: a read
waits for those that it reads from, and no more; a fenced one sees all of them at one place of their common order.
"""
import contextlib
import os
import signal
import threading
import time

from harness import *
from postgres import has_icu
from scenario import SKIP_LOCKS, Session, overtake, release, stopped
from workers import stop_when_idle

GROUPS = 4
setup(nodes=3, init_options="data_groups => %d" % GROUPS)

WRITER, READER = 1, 2
_counter = [0]
# A paused raft worker stands for a leader that has not noticed its isolation. Sessions would notice the pause, and wait before they change a row.
UNAWARE = "SET nodedb.debug_read_bug = no_schema_wait"


def prepare(c, sql):
	"""Make an object, and wait until the reader's node has it."""
	c.execute(WRITER, sql)
	c.wait_caught_up()


@contextlib.contextmanager
def lagging(c, node=READER):
	"""Nothing of other nodes is applied there meanwhile; yields what ends that early."""
	pid = int(c.value(node, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'nodedb applier' AND datname = current_database()"))
	resume = lambda: os.kill(pid, signal.SIGCONT)
	stop_when_idle(pid)
	try:
		yield resume
	finally:
		resume()


@contextlib.contextmanager
def deposed(c, leader):
	"""Meanwhile another node leads, and this one has not heard of it."""
	raft = int(c.value(leader, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'nodedb raft worker'"))
	stop_when_idle(raft)
	try:
		poll("another leader", lambda: c.leader(of=leader % 3 + 1) != leader)
		yield
	finally:
		os.kill(raft, signal.SIGCONT)


def sleeps(c, node, session):
	"""The session waits inside nodedb, not for a lock."""
	poll("a session that waits", lambda: c.value(node, "SELECT 1 FROM pg_stat_activity WHERE pid = %d AND state = 'active' AND "
												 "wait_event_type = 'Extension'" % session.pid), 60)
	if not session.waiting():
		raise AssertionError("the session has answered")


def write(c):
	"""A new value of row 1, acknowledged by the writer's node."""
	_counter[0] += 1
	value = "v%d" % _counter[0]
	c.execute(WRITER, "UPDATE r SET v = $1 WHERE id = 1", value)
	return value


SELECT = "SELECT v FROM r WHERE id = 1"
SETTING = "SELECT current_setting('reads.v')"
RR = "BEGIN ISOLATION LEVEL REPEATABLE READ"


def out(c):
	return os.path.join(c.servers[READER].dir, "copied")


# name: (statements before, the statement that must wait, statements after; the last one's value counts), parameters or a file for COPY
PATHS = {
	"simple": ([], SELECT, []),
	"extended": ([], "SELECT v FROM r WHERE id = $1", [], 1),
	"prepared": (["PREPARE p AS " + SELECT], "EXECUTE p", []),
	"prepared_rr": (["PREPARE p AS " + SELECT, RR], "EXECUTE p", []),
	"block": (["BEGIN", "SELECT 1"], SELECT, []),
	"savepoint": (["BEGIN", "SAVEPOINT s"], SELECT, []),
	"many_in_one_message": ([], "SELECT 1; SELECT 2; " + SELECT, []),
	"with": ([], "WITH w AS MATERIALIZED (%s) SELECT v FROM w" % SELECT, []),
	"view": ([], "SELECT v FROM r_view WHERE id = 1", []),
	"partitioned": ([], "SELECT v FROM r_parts WHERE id = 1", []),
	"two_groups": ([], "SELECT r.v FROM parent RIGHT JOIN r USING (id) WHERE r.id = 1", []),
	"function_of_another_group": ([], "SELECT read_both() FROM generate_series(1, 1) LEFT JOIN parent ON true LIMIT 1", []),
	"block_of_another_group": (["BEGIN", "SELECT count(*) FROM parent"], SELECT, []),
	"message_of_another_group": ([], "SELECT count(*) FROM parent; " + SELECT, []),
	"cursor": (["BEGIN"], "DECLARE c CURSOR FOR " + SELECT, ["FETCH c"]),
	"cursor_rr": ([RR], "DECLARE c CURSOR FOR " + SELECT, ["FETCH c"]),
	"cursor_in_sql_function": (["BEGIN"], "SELECT read_declares()", ["FETCH c"]),
	"cursor_with_hold": ([], "DECLARE c CURSOR WITH HOLD FOR " + SELECT, ["FETCH c"]),
	"create_table_as": ([], "CREATE TEMP TABLE copied AS " + SELECT, ["SELECT v FROM copied"]),
	"create_table_as_rr": ([RR], "CREATE TEMP TABLE copied AS " + SELECT, ["SELECT v FROM copied"]),
	"explain_analyze": ([], "EXPLAIN (ANALYZE) CREATE TEMP TABLE copied AS " + SELECT, ["SELECT v FROM copied"]),
	"do": ([], "DO $$ BEGIN PERFORM set_config('reads.v', (%s), false); END $$" % SELECT, [SETTING]),
	"do_rr": ([RR], "DO $$ BEGIN PERFORM set_config('reads.v', (%s), false); END $$" % SELECT, [SETTING]),
	"call": ([], "CALL read_procedure()", [SETTING]),
	"volatile_function": ([], "SELECT read_volatile()", []),
	"stable_function": ([], "SELECT read_stable()", []),
	"stable_function_extended": ([], "SELECT read_stable() || $1", [], ""),
	"sql_function": ([], "SELECT read_sql()", []),
	"volatile_function_rr": ([RR], "SELECT read_volatile()", []),
	"stable_function_rr": ([RR], "SELECT read_stable()", []),
	"function_in_block_rr": ([RR, "SELECT 1"], "SELECT read_stable()", []),
	"builtin_reader": ([], "SELECT substring(query_to_xml('%s', false, true, '')::text from '<v>(.*)</v>')" % SELECT, []),
	"repeatable_read": ([RR], SELECT, []),
	"repeatable_read_later": ([RR, "SELECT 1", "SELECT version()"], SELECT, []),
	"repeatable_read_by_default": (["SET default_transaction_isolation = 'repeatable read'"], SELECT, []),
	"repeatable_read_set": (["BEGIN", "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ"], SELECT, []),
	"repeatable_read_extended": ([RR], "SELECT v FROM r WHERE id = $1", [], 1),
	"for_update": ([], SELECT + " FOR UPDATE", []),
	"update_returning": ([], "UPDATE r SET n = n + 1 WHERE id = 1 RETURNING v", []),
	"insert_select": ([], "INSERT INTO loc %s RETURNING v" % SELECT, []),
	"trigger": ([], "INSERT INTO loc_triggered VALUES (1) RETURNING v", []),
	"generated": ([], "INSERT INTO loc_generated VALUES (1) RETURNING v", []),
	"generated_rr": (["SET default_transaction_isolation = 'repeatable read'"], "INSERT INTO loc_generated VALUES (1) RETURNING v", []),
	"generated_serializable": (["SET default_transaction_isolation = serializable"], "INSERT INTO loc_generated VALUES (1) RETURNING v", []),
	"generated_in_old_block": (["BEGIN", "SELECT count(*) FROM parent"], "INSERT INTO loc_generated VALUES (1) RETURNING v", []),
	"immutable_in_trigger": ([], "INSERT INTO loc_immutable VALUES (1) RETURNING v", []),
	"immutable_behind_a_reader": ([], "INSERT INTO loc_both VALUES (1) RETURNING v", []),
	"copy_table": ([], "COPY r TO '{out}'", [None]),
	"copy_table_in_function": ([], "DO $$ BEGIN COPY r TO '{out}'; END $$", [None]),
	"copy_table_in_function_in_block": (["BEGIN"], "DO $$ BEGIN COPY r TO '{out}'; END $$", [None]),
	"copy_query": ([], "COPY (SELECT * FROM r) TO '{out}'", [None]),
	"copy_table_rr": ([RR], "COPY r TO '{out}'", [None]),
	"copy_table_in_block": (["BEGIN", "SELECT 1"], "COPY r TO '{out}'", [None]),
}

def read(c, session, path, before_result):
	before, sql, after, *params = PATHS[path]
	for statement in before:
		session.execute(statement)
	session.send(sql.format(out=out(c)) if "{out}" in sql else sql, *params)
	before_result()
	rows = session.result()
	for statement in after:
		if statement is None:
			with open(out(c)) as file:
				rows = [(line.rstrip("\n").split("\t")[1],) for line in file if line.startswith("1\t")]
		else:
			rows = session.execute(statement)
	return rows[0][0]


@fixture
def objects_are_made(c):
	for sql in (
		"CREATE TABLE r (id int PRIMARY KEY, v text, n int DEFAULT 0)",
		"INSERT INTO r VALUES (1, 'v0')",
		"CREATE TABLE r_parts (id int PRIMARY KEY, v text) PARTITION BY RANGE (id)",
		"CREATE TABLE r_part PARTITION OF r_parts FOR VALUES FROM (0) TO (10)",
		"INSERT INTO r_parts VALUES (1, 'v0')",
		"CREATE VIEW r_view AS SELECT * FROM r",
		"CREATE FUNCTION read_volatile() RETURNS text LANGUAGE plpgsql VOLATILE AS $$ BEGIN RETURN (%s); END $$" % SELECT,
		"CREATE FUNCTION read_stable() RETURNS text LANGUAGE plpgsql STABLE AS $$ BEGIN RETURN (%s); END $$" % SELECT,
		"CREATE FUNCTION read_sql() RETURNS text LANGUAGE sql STABLE AS $$ %s $$" % SELECT,
		"CREATE FUNCTION read_declares() RETURNS void LANGUAGE sql AS $$ DECLARE c CURSOR FOR %s $$" % SELECT,
		"CREATE FUNCTION read_nothing() RETURNS int LANGUAGE plpgsql VOLATILE AS $$ BEGIN RETURN 1; END $$",
		"CREATE PROCEDURE read_procedure() LANGUAGE plpgsql AS $$ BEGIN PERFORM set_config('reads.v', (%s), false); END $$" % SELECT,
		"CREATE FUNCTION read_trigger() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.v := (%s); RETURN NEW; END $$" % SELECT,
		"CREATE FUNCTION read_immutable(int) RETURNS text LANGUAGE sql IMMUTABLE AS $$ SELECT v FROM r WHERE id = $1 $$",
		"CREATE FUNCTION immutable_trigger() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.v := read_immutable(NEW.id); RETURN NEW; END $$",
		"CREATE FUNCTION volatile_trigger() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM v FROM r; RETURN NEW; END $$",
		"CREATE TABLE parent (id int PRIMARY KEY)",
		"CREATE TABLE child (id int PRIMARY KEY, parent int REFERENCES parent)",
		"SELECT nodedb.place_table('r', 2)",
		"SELECT nodedb.place_table('r_part', 3)",
		"SELECT nodedb.place_table('child', 4)",
		"CREATE FUNCTION read_both() RETURNS text LANGUAGE sql STABLE AS $$ SELECT v FROM r WHERE id = 1 $$",
	):
		prepare(c, sql)
	for sql in (						# heap tables are of one node
		"CREATE TABLE loc (v text) USING heap",
		"CREATE TABLE loc_triggered (id int, v text) USING heap",
		"CREATE TRIGGER t BEFORE INSERT ON loc_triggered FOR EACH ROW EXECUTE FUNCTION read_trigger()",
		"CREATE TABLE loc_generated (id int, v text GENERATED ALWAYS AS (read_immutable(id)) STORED) USING heap",
		"CREATE TABLE loc_immutable (id int, v text) USING heap",
		"CREATE TRIGGER t BEFORE INSERT ON loc_immutable FOR EACH ROW EXECUTE FUNCTION immutable_trigger()",
		"CREATE TABLE loc_both (id int, v text) USING heap",
		"CREATE TRIGGER a BEFORE INSERT ON loc_both FOR EACH ROW EXECUTE FUNCTION volatile_trigger()",
		"CREATE TRIGGER b BEFORE INSERT ON loc_both FOR EACH ROW EXECUTE FUNCTION immutable_trigger()",
	):
		c.execute(READER, sql)


@test
def no_strong_read_is_stale(c):
	no_read_is_stale(c, "strong")


@test
def no_fenced_read_is_stale(c):
	no_read_is_stale(c, "fenced")


def no_read_is_stale(c, level):
	stale, missed = [], []
	for path in PATHS:
		with lagging(c) as resume:
			old = c.execute(READER, "SET nodedb.read_consistency = local; " + SELECT)[0][0]
			new = write(c)
			c.execute(WRITER, "UPDATE r_parts SET v = $1 WHERE id = 1", new)
			with c.connect(READER) as session:
				session.execute("SET nodedb.read_consistency = local")
				if path not in ("for_update", "update_returning"):		# these would wait for nothing, and conflict
					if read(c, session, path, lambda: None) != old:
						missed.append(path)
			with c.connect(READER) as session:
				session.execute("SET nodedb.read_consistency = %s" % level)
				def check():
					sleeps(c, READER, session)
					resume()
				try:
					seen = read(c, session, path, check)
				except (Error, TimeoutError) as error:
					seen = str(error)
				if seen != new:
					stale.append((path, seen, new))
		c.wait_caught_up()
	equal(stale, [], "strong reads that were stale or failed")
	equal(missed, [], "local reads that were not older: this test shows nothing for them")


@test
def functions_of_a_table_cause_no_conflict(c):
	"""Indexes, checks, defaults, triggers and rules call functions; other nodes change other rows. PostgreSQL knows no 40001 there, and the server need not run anything again."""
	for sql in (
		"CREATE FUNCTION plain(text) RETURNS text LANGUAGE sql IMMUTABLE AS $$ SELECT lower(max($1)) $$",
		"CREATE FUNCTION looks(int) RETURNS bool LANGUAGE sql IMMUTABLE AS $$ SELECT count(*) >= 0 FROM public.r WHERE id = $1 $$",
		"CREATE FUNCTION value() RETURNS text LANGUAGE sql STABLE AS $$ SELECT max(v) FROM r $$",
		"CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.v := plain(NEW.v); PERFORM looks(NEW.id); RETURN NEW; END $$",
		"CREATE TABLE f_index (id serial, v text)", "CREATE INDEX ON f_index (plain(v)) WHERE looks(id)",
		"CREATE TABLE f_check (id serial CHECK (looks(id)), v text CHECK (plain(v) <> ''))",
		"CREATE TABLE f_default (id serial, v text DEFAULT value())",
		"CREATE TABLE f_trigger (id serial, v text)", "CREATE TRIGGER note BEFORE INSERT ON f_trigger FOR EACH ROW EXECUTE FUNCTION note()",
		"CREATE TABLE f_parts (id serial, v text) PARTITION BY HASH (id)",
		"CREATE TABLE f_part PARTITION OF f_parts (CHECK (looks(id))) FOR VALUES WITH (MODULUS 1, REMAINDER 0)",
		"CREATE TABLE f_rule (id serial, v text)", "CREATE RULE also AS ON INSERT TO f_rule DO ALSO INSERT INTO f_index (v) SELECT v FROM r",
	):
		prepare(c, sql)
	tables = ("f_index", "f_check", "f_default", "f_trigger", "f_parts", "f_rule")
	with open(out(c), "w") as file:
		file.write("1\tx\n2\ty\n")
	for level in ("read committed", "repeatable read", "serializable"):
		with c.connect(READER) as session:
			session.execute("SET nodedb.statement_retries = 0")
			session.execute("SET default_transaction_isolation = '%s'" % level)
			for table in tables:
				insert = "INSERT INTO %s %s" % (table, "DEFAULT VALUES" if table == "f_default" else "(v) VALUES ('Ab'), ('C')")
				for sql in (insert, "BEGIN; %s; COMMIT" % insert, "COPY %s FROM '%s'" % (table, out(c))):
					write(c)
					session.execute(sql)
				write(c)
				session.pipeline(insert, SELECT)
	for table in tables:
		same_everywhere(c, table)


@test
def foreign_key_sees_a_parent_of_another_node(c):
	with lagging(c) as resume, c.connect(READER) as session:
		c.execute(WRITER, "INSERT INTO parent VALUES (1)")
		session.send("INSERT INTO child VALUES (1, 1)")
		sleeps(c, READER, session)
		resume()
		session.result()
	same_everywhere(c, "child")


@test
def materialized_view_shows_the_refresh_of_another_node(c):
	prepare(c, "CREATE MATERIALIZED VIEW report AS SELECT * FROM r")
	for isolation in ("read committed", "repeatable read"):
		with lagging(c) as resume, c.connect(READER) as session:
			new = write(c)
			c.execute(WRITER, SKIP_LOCKS + "; SET nodedb.schema_wait = 0; REFRESH MATERIALIZED VIEW report")
			session.execute("SET default_transaction_isolation = '%s'" % isolation)
			session.send("SELECT v FROM report WHERE id = 1")
			sleeps(c, READER, session)
			resume()
			equal(session.result(), [(new,)])


@test
def the_size_of_a_table_covers_the_rows_of_another_node(c):
	"""A backfill by page range takes its bound from the size."""
	prepare(c, "CREATE TABLE measured (id int)")
	with lagging(c) as resume, c.connect(READER) as session:
		c.execute(WRITER, "INSERT INTO measured VALUES (1)")
		session.send("SELECT pg_relation_size('measured')")
		sleeps(c, READER, session)
		resume()
		equal(session.result(), [("8192",)])


@test
def update_finds_a_row_of_another_node(c):
	with lagging(c) as resume, c.connect(READER) as session:
		c.execute(WRITER, "INSERT INTO r VALUES (2, 'new')")
		session.send("UPDATE r SET v = 'found' WHERE id = 2 RETURNING id")
		sleeps(c, READER, session)
		resume()
		equal(session.result(), [("2",)])
	same_everywhere(c, "r")


def changes(session, sql):
	"""How many rows."""
	session.execute(sql)
	return session.affected


@fixture
def table_named(c):
	prepare(c, "CREATE TABLE named (id int PRIMARY KEY, v int, w text DEFAULT 'a')")
	c.execute(1, "INSERT INTO named (id, v) SELECT g, 0 FROM generate_series(1, 100) g")
	c.wait_caught_up()


@test
def change_of_a_named_row_asks_nobody_where_its_group_leads(c):
	def rounds(i):
		return int(c.value(i, "SELECT value FROM nodedb.metrics WHERE name = 'nodedb_read_rounds_total'"))

	leader = c.leader()
	asked = {}
	for i in (leader, leader % 3 + 1):
		with c.connect(i) as s:
			before = rounds(i)
			for _ in range(200):
				equal(changes(s, "UPDATE named SET v = v + 1 WHERE id = 1"), 1)
			asked[i] = rounds(i) - before
	equal(c.value(leader, "SELECT v FROM named WHERE id = 1"), "400")
	if asked[leader] > 50 or asked[leader % 3 + 1] < 200:
		raise AssertionError("node %d leads; rounds by node: %s" % (leader, asked))


@test
def change_of_a_named_row_calls_a_volatile_function_once(c):
	prepare(c, "CREATE TABLE replaced (id int PRIMARY KEY, n bigint); INSERT INTO replaced VALUES (1, 0); CREATE SEQUENCE calls")
	leader = c.leader(1)
	with c.connect(leader % 3 + 1) as holder, Session(c, leader) as session:
		holder.execute("BEGIN; SELECT FROM replaced FOR UPDATE")
		c.wait_caught_up()
		session.start("UPDATE replaced SET n = nextval('calls') WHERE id = 1")
		poll("the wait", lambda: c.execute(leader, "SELECT FROM nodedb.locks"))
		holder.execute("DELETE FROM replaced; INSERT INTO replaced VALUES (1, 0); COMMIT")
		equal(session.end(), "ok")
		equal(session.execute("SELECT currval('calls'), n FROM replaced"), [("1", "0")])


@test
def change_of_a_named_row_misses_nothing_that_was_acknowledged(c):
	leader = c.leader()
	with c.connect(leader) as here, c.connect(leader % 3 + 1) as there:
		# one after the other, in blocks, which nobody runs again
		for n in range(100):
			there.execute("UPDATE named SET w = 'b%d' WHERE id = 2" % n)
			there.execute("INSERT INTO named VALUES (%d, 0)" % (1000 + n))
			here.execute("BEGIN")
			equal(changes(here, "UPDATE named SET v = v + 1 WHERE id = 2 AND w = 'b%d'" % n), 1)
			equal(changes(here, "DELETE FROM named WHERE id = %d" % (1000 + n)), 1)
			equal(changes(here, "UPDATE named SET v = 1 WHERE id = 2 AND w = 'a'"), 0)
			here.execute("COMMIT")
		# what is still to be applied is waited for
		for change in ("UPDATE named SET v = 7 WHERE id = 3 AND w = 'new'", "DELETE FROM named WHERE id = 3"):
			with lagging(c, leader) as resume:
				there.execute("INSERT INTO named VALUES (3, 0, 'new') ON CONFLICT (id) DO UPDATE SET w = 'new'")
				here.send(change)
				sleeps(c, leader, here)
				resume()
				here.result()
				equal(here.affected, 1, change)
	same_everywhere(c, "named")


@test
def duplicate_stays_one_where_another_node_has_updated_the_row(c):
	"""The update writes new index entries, so the version that the INSERT has found is gone."""
	prepare(c, "CREATE TABLE kept (id int PRIMARY KEY, n int UNIQUE); INSERT INTO kept VALUES (1, 0)")
	with c.connect(READER) as s:
		s.execute(SKIP_LOCKS)
		for change, error in ("n = 1", "23505"), ("id = 2", "40001"):
			c.wait_caught_up()
			s.execute("BEGIN")
			with lagging(c) as resume:
				c.execute(WRITER, "UPDATE kept SET " + change)
				s.send("INSERT INTO kept VALUES (1)")
				sleeps(c, READER, s)
				resume()
				fails(error, s.result)
			s.execute("ROLLBACK")


@test
def duplicate_stays_one_where_an_update_keeps_a_computed_value(c):
	"""The function's exception block must not disturb the error that is being confirmed."""
	prepare(c, """
		CREATE FUNCTION is_open(state text) RETURNS boolean IMMUTABLE LANGUAGE plpgsql
			AS $$ BEGIN RETURN state::int < 0; EXCEPTION WHEN others THEN RETURN state <> 'done'; END $$;
		CREATE TABLE job (id int PRIMARY KEY, name text, state text);
		CREATE UNIQUE INDEX ON job (lower(name)) WHERE is_open(state)""")
	with c.connect(READER) as s:
		s.execute(SKIP_LOCKS)
		for change, error in ("state = 'running'", "23505"), ("name = 'A'", "23505"), ("name = 'b'", "40001"), ("state = 'done'", "40001"):
			c.execute(WRITER, "DELETE FROM job; INSERT INTO job VALUES (1, 'a', 'new')")
			c.wait_caught_up()
			s.execute("BEGIN")
			with lagging(c) as resume:
				c.execute(WRITER, "UPDATE job SET " + change)
				s.send("INSERT INTO job VALUES (2, 'a', 'new')")
				sleeps(c, READER, s)
				resume()
				fails(error, s.result)
			s.execute("ROLLBACK")


@test
def duplicate_is_none_where_another_node_has_deleted_the_row(c):
	"""INSERT and COPY wait for nothing. What they are told of a duplicate is true all the same."""
	prepare(c, "CREATE TABLE freed (id int PRIMARY KEY)")
	with c.connect(READER) as s:
		for insert in ("INSERT INTO freed VALUES (1)", "WITH i AS (INSERT INTO freed VALUES (1) RETURNING id) SELECT count(*) FROM i"):
			s.execute("INSERT INTO freed VALUES (1)")
			c.wait_caught_up()
			with lagging(c) as resume:
				c.execute(WRITER, "DELETE FROM freed")
				s.send(insert)
				sleeps(c, READER, s)
				resume()
				s.result()
			c.execute(READER, "DELETE FROM freed")
		# In a block, the lock on the value makes the statement wait for the deletion.
		s.execute("INSERT INTO freed VALUES (1)")
		c.wait_caught_up()
		s.execute("BEGIN")
		with lagging(c) as resume:
			c.execute(WRITER, "DELETE FROM freed")
			s.send("INSERT INTO freed VALUES (1)")
			sleeps(c, READER, s)
			resume()
			s.result()
		s.execute("COMMIT")
		# Without the lock it fails, because the server does not retry a statement in a block.
		c.wait_caught_up()
		s.execute(SKIP_LOCKS)
		s.execute("BEGIN")
		with lagging(c) as resume:
			c.execute(WRITER, "DELETE FROM freed")
			s.send("INSERT INTO freed VALUES (1)")
			sleeps(c, READER, s)
			resume()
			fails("40001", s.result)
		s.execute("ROLLBACK; INSERT INTO freed VALUES (1)")
		fails("23505", s.execute, "INSERT INTO freed VALUES (1)")


@test
def error_of_a_change_is_none_of_an_old_row(c):
	"""A leader that has a successor and has not heard of it."""
	prepare(c, "CREATE TABLE accounts (id int PRIMARY KEY, balance int CHECK (balance >= 0))")
	c.execute(1, "INSERT INTO accounts VALUES (1, 0)")
	c.wait_caught_up()
	leader = c.leader()
	other = leader % 3 + 1
	with c.connect(leader) as lone, c.connect(leader) as block:
		for session in (lone, block):
			session.execute(UNAWARE)
		fails("23514", lone.execute, "UPDATE accounts SET balance = balance - 1 WHERE id = 1")
		block.execute("BEGIN")
		with deposed(c, leader):
			c.execute(other, "UPDATE accounts SET balance = 10 WHERE id = 1")
			for session in (lone, block):
				session.send("UPDATE accounts SET balance = balance - 1 WHERE id = 1")
			for session in (lone, block):
				sleeps(c, leader, session)
		lone.result()						# run again by the server
		fails("40001", block.result)
	equal(c.value(other, "SELECT balance FROM accounts"), "9")


@test
def change_of_a_named_row_sees_what_another_node_has_shown(c):
	"""The deposit is committed in the log, but its session on the leader's node has not finished."""
	prepare(c, "CREATE TABLE account (id int PRIMARY KEY, balance int CHECK (balance >= 0))")
	c.lead(int(c.value(1, "SELECT nodedb.table_group('account')")), 1)
	variants = [(locks, plan, change) for locks in ("RESET nodedb.debug_skip_locks", SKIP_LOCKS) for plan in ("SET enable_seqscan = off", "SET enable_indexscan = off")
				for change in ("balance - 10", "9000 / balance")]
	for key, (locks, plan, change) in enumerate(variants):
		c.execute(1, "INSERT INTO account VALUES (%d, 0)" % key)
		with Session(c, 1, locks, "SET nodedb.stop_at = 'granted'") as deposit, Session(c, 1, locks, plan) as withdrawal:
			deposit.start("UPDATE account SET balance = 100 WHERE id = %d" % key)
			stopped(c, 1, "granted", deposit.pid)
			poll("the deposit on node 2", lambda: c.value(2, "SELECT balance FROM account WHERE id = %d" % key) == "100")
			withdrawal.start("UPDATE account SET balance = %s WHERE id = %d" % (change, key))
			poll("the withdrawal to wait or end", lambda: not withdrawal.thread.is_alive() or c.value(
				1, "SELECT 1 FROM pg_stat_activity WHERE pid = %d AND state = 'active' AND wait_event_type IN ('Extension', 'Lock')" % withdrawal.pid))
			release(c, 1, "granted")
			equal((deposit.end(), withdrawal.end()), ("ok", "ok"), str((locks, plan, change)))
		equal(c.value(3, "SELECT balance FROM account WHERE id = %d" % key), "90")


@test
def the_row_that_was_just_changed_is_read_without_waiting(c):
	"""No other one is. The keys 1 and 2^32 have the same hash."""
	prepare(c, "CREATE TABLE mine (id bigint PRIMARY KEY, v int);"
			   "INSERT INTO mine VALUES (1, 0), (4294967296, 0)")
	c.lead(1, WRITER)
	change, own = "UPDATE mine SET v = -1 WHERE id = 1::bigint", "SELECT v FROM mine WHERE id = %d::bigint"
	with c.connect(READER) as s:
		for before, read, waits in (
				(change, own % 1, False), (change, own % 1 + " LIMIT 1", False),
				(change, own % 2 ** 32, True), (change, "SELECT v FROM mine", True),
				(change, own % 1 + " AND v < (SELECT max(v) FROM mine)", True),
				(change + " AND v = 77", own % 1, True),
				("SAVEPOINT a;" + change + "; ROLLBACK TO a", own % 1, True),
				(change + "; ROLLBACK; BEGIN", own % 1, True),
				("SET nodedb.read_consistency = local;" + change + "; RESET ALL", own % 1, True)):
			s.execute("BEGIN")
			s.execute(before)
			with lagging(c) as resume:
				overtake(c, WRITER, "UPDATE mine SET v = v + 1 WHERE id = 4294967296")
				s.send(read)
				if waits:
					sleeps(c, READER, s)
					resume()
					s.result()
				else:
					equal(s.result(), [("-1",)])
			s.execute("ROLLBACK")


@test
def a_key_under_another_collation_names_no_row(c):
	if not has_icu():
		skip("this PostgreSQL was built without ICU")
	prepare(c, "CREATE COLLATION blind (provider = icu, locale = 'und-u-ks-level2', deterministic = false);"
			   "CREATE TABLE word (id text PRIMARY KEY, v int); INSERT INTO word VALUES ('a', 0)")
	with c.connect(READER) as s:
		s.execute("BEGIN")
		s.execute("UPDATE word SET v = 1 WHERE id = 'a'")
		with lagging(c) as resume:
			c.execute(WRITER, "INSERT INTO word VALUES ('A', 0)")
			s.send("SELECT id FROM word WHERE id = 'a' COLLATE blind")
			sleeps(c, READER, s)
			resume()
			equal(sorted(s.result()), [("A",), ("a",)])


@test
def own_change_of_an_old_row_is_never_read(c):
	"""On a leader that has a successor and has not heard of it. One session asks ahead, one does not."""
	prepare(c, "CREATE TABLE stale (id int PRIMARY KEY, v int); INSERT INTO stale VALUES (1, 0), (2, 0)")
	leader = c.leader()
	other = leader % 3 + 1
	change, own = "UPDATE stale SET v = v + 1 WHERE id = %d", "SELECT v FROM stale WHERE id = %d"
	with c.connect(leader) as first, c.connect(leader) as second:
		for session in (first, second):
			session.execute(SKIP_LOCKS)		# a lock request would wait for the new leader
			session.execute(UNAWARE)
		first.execute("BEGIN")
		first.execute(change % 1)
		equal(first.value(own % 1), "1")
		first.execute("ROLLBACK")
		with deposed(c, leader):
			c.execute(other, "UPDATE stale SET v = 10")
			for row, session in enumerate((first, second), 1):
				session.execute("BEGIN")
				equal(changes(session, change % row), 1)
				session.send(own % row)
				sleeps(c, leader, session)
		for session in (first, second):
			fails("40001", session.result)


@test
def repeatable_read_stays_where_it_began(c):
	with c.connect(READER) as session:
		session.execute(RR)
		first = session.value(SELECT)
		write(c)
		c.wait_caught_up()
		equal(session.value(SELECT), first)
		session.execute("SET LOCAL nodedb.read_consistency = local")
		equal(session.value(SELECT), first)
		session.execute("SET LOCAL nodedb.read_consistency = strong")
		equal(session.value(SELECT), first)
		session.execute("COMMIT")
		new = session.value(SELECT)
		if new == first:
			raise AssertionError("the next transaction sees nothing new")


@test
def level_raised_in_repeatable_read_does_not_move_the_snapshot(c):
	with c.connect(READER) as session:
		session.execute("SET nodedb.read_consistency = local")
		session.execute(RR)
		first = session.value(SELECT)
		write(c)
		c.wait_caught_up()
		session.execute("SET nodedb.read_consistency = strong")
		equal(session.value(SELECT), first)


@test
def what_reads_nothing_distributed_does_not_wait(c):
	with lagging(c), c.connect(READER) as session:
		write(c)
		for sql in ("SELECT 1", "SELECT count(*) FROM pg_class", "SELECT * FROM loc", "INSERT INTO loc VALUES ('x')", "SELECT nodedb.status()",
					"SELECT * FROM nodedb.groups", "DO $$ BEGIN PERFORM 1; END $$", "EXPLAIN SELECT * FROM r", "SELECT version(), read_nothing()"):
			session.execute(sql)
		# Its commit stands behind what the applier does not apply, but the statement itself reads nothing.
		session.execute("BEGIN")
		session.execute("INSERT INTO r_parts VALUES (2, 'x') RETURNING id")
		session.execute("ROLLBACK")


@test
def session_token_carries_what_was_written(c):
	with lagging(c) as resume, c.connect(WRITER) as writer, c.connect(READER) as session:
		session.execute("SET nodedb.read_consistency = session")
		old = session.value(SELECT)
		_counter[0] += 1
		new = "v%d" % _counter[0]
		writer.execute("UPDATE r SET v = $1 WHERE id = 1", new)
		token = writer.value("SELECT nodedb.session_token()")
		equal(session.value(SELECT), old, "without the token")
		session.execute("SELECT nodedb.use_session_token($1)", token)
		session.send(SELECT)
		sleeps(c, READER, session)
		resume()
		equal(session.result(), [(new,)])
		equal(session.value(SELECT), new)


@test
def a_statement_waits_for_its_groups_only(c):
	"""In the log of r's group stands what is not applied here; in those of parent and child nothing."""
	with lagging(c), c.connect(READER) as session:
		write(c)
		session.execute("SELECT * FROM parent")
		session.execute("SELECT * FROM child JOIN parent ON parent.id = child.parent")
		session.execute("BEGIN")
		session.execute("UPDATE child SET parent = parent")
		session.execute("DELETE FROM child WHERE id = 77")
		session.execute("ROLLBACK")
		session.execute("SET statement_timeout = 300")
		fails("57014", session.execute, "SELECT * FROM parent, r")
		fails("57014", session.execute, RR + "; SELECT * FROM parent")


@test
def bad_session_tokens_are_refused(c):
	with c.connect(READER) as session:
		token = session.value("SELECT nodedb.session_token()")
		cluster = token.split("/")[0]
		for bad in ("", "x", "/", cluster, cluster + "/1", cluster + "/1:", cluster + "/1:x", cluster + "/0:5", cluster + "/99:5", cluster + "/1:5;",
					cluster + "/1:99999999999999999999999", "-1/1:5", "1/1:5", cluster + "/1:5,,", " " + token):
			fails("22023", session.execute, "SELECT nodedb.use_session_token($1)", bad)
		session.execute("SELECT nodedb.use_session_token($1)", token)


@test
def waiting_reader_lets_the_applier_pass(c):
	"""TRUNCATE stands in the log before what the reader waits for: applier and reader must not wait for each other."""
	for before, sql in (([], "SELECT count(*) FROM r_parts"), (["BEGIN", "SELECT count(*) FROM r_parts"], "SELECT count(*) FROM r_parts")):
		with c.connect(READER) as session:
			for statement in before:
				session.execute(statement)
			with lagging(c) as resume:
				overtake(c, WRITER, "SET nodedb.schema_wait = 0; TRUNCATE r_parts")
				session.send(sql)
				sleeps(c, READER, session)
				resume()
				try:
					equal(session.result(), [("0",)])
				except Error as error:
					equal(error.sqlstate, "40001")
					equal(bool(before), True, "a lone SELECT is not to be retried by its client: %s" % error)
		equal(c.value(READER, sql), "0")
		c.execute(WRITER, "INSERT INTO r_parts VALUES (1, 'again')")
	same_everywhere(c, "r_parts")


@test
def waiting_reader_sees_the_new_schema(c):
	for sql, params, wanted in (("SELECT * FROM r WHERE id = 1", (), "columns"), ("SELECT * FROM r WHERE id = $1", (1,), "40001"),
								("SELECT id FROM r WHERE id = $1", (1,), "id")):
		column = "c%d" % len(c.execute(READER, "SELECT * FROM r LIMIT 1")[0])
		with lagging(c) as resume, c.connect(READER) as session:
			overtake(c, WRITER, "SET nodedb.schema_wait = 0; ALTER TABLE r ADD COLUMN %s int DEFAULT 7" % column)
			session.send(sql, *params)
			sleeps(c, READER, session)
			resume()
			if wanted == "40001":
				fails("40001", session.result)
			elif wanted == "columns":
				equal(session.result()[0][-1], "7")
			else:
				equal(session.result(), [("1",)])
			equal(session.value("SELECT %s FROM r WHERE id = 1" % column), "7")


PAIR = "SELECT x.n, y.n FROM fence_x x, fence_y y WHERE x.id = 1 AND y.id = 1"


def pairs(c, level, done):
	"""What readers on all nodes see of two rows of different groups, each changed by a client of its own on another node, until done(pairs)."""
	stop = threading.Event()
	failures, seen = [], set()
	lock = threading.Lock()

	def loop(node, work):
		try:
			with c.connect(node) as session:
				while not stop.is_set():
					work(session)
		except Exception as error:
			failures.append(error)
			stop.set()

	def read(session):
		rows = session.execute(PAIR)
		with lock:
			seen.add(tuple(int(x) for x in rows[0]))
			if done(seen):
				stop.set()

	def reader(session):
		session.execute("SET nodedb.read_consistency = %s" % level)
		while not stop.is_set():
			read(session)

	threads = [threading.Thread(target=loop, args=(node, lambda s, t=table: s.execute("UPDATE %s SET n = n + 1 WHERE id = 1" % t)), daemon=True)
			   for node, table in ((1, "fence_x"), (2, "fence_y"))]
	threads += [threading.Thread(target=loop, args=(node, reader), daemon=True) for node in c for _ in range(2)]
	for thread in threads:
		thread.start()
	ended = stop.wait(300)
	stop.set()
	for thread in threads:
		thread.join(120)
	if failures:
		raise failures[0]
	equal(ended, True, "%d pairs seen with %s" % (len(seen), level))
	return seen


def fork(seen):
	"""Two pairs of which neither is before the other: no order of the changes explains both."""
	highest = (-1, -1)
	for pair in sorted(seen):
		if pair[1] < highest[1]:
			return highest, pair
		highest = max(highest, pair, key=lambda p: p[1])
	return None


@fixture
def fence_tables(c):
	prepare(c, "CREATE TABLE fence_x (id int PRIMARY KEY, n int)")
	prepare(c, "CREATE TABLE fence_y (id int PRIMARY KEY, n int)")
	prepare(c, "SELECT nodedb.place_table('fence_x', 2)")
	prepare(c, "SELECT nodedb.place_table('fence_y', 3)")
	for table in ("fence_x", "fence_y"):
		c.execute(1, "INSERT INTO %s VALUES (1, 0)" % table)


@test
def fenced_reads_see_one_order(c):
	for node, group in ((1, 2), (2, 3)):
		c.lead(group, node)
	c.wait_caught_up()
	# Were there no such thing as a fork on this machine, the other half would show nothing.
	pairs(c, "local", fork)
	equal(fork(pairs(c, "fenced", lambda seen: len(seen) >= 400)), None, "pairs without an order")
	same_everywhere(c, "fence_x", "fence_y")


@test
def serializable_reads_of_several_groups_are_judged(c):
	def begun(mode):
		session = c.connect(READER)
		session.execute("BEGIN ISOLATION LEVEL SERIALIZABLE" + mode)
		session.execute("SELECT n FROM fence_x WHERE id = 1")
		session.execute("SELECT n FROM fence_y WHERE id = 1")
		c.execute(WRITER, "UPDATE fence_x SET n = n + 1 WHERE id = 1")
		return session
	with begun("") as session:
		fails("40001", session.execute, "COMMIT")
	with begun(" READ ONLY") as session:
		session.execute("COMMIT")
	with c.connect(READER) as session:			# of one group: its place is in that group's order
		session.execute("BEGIN ISOLATION LEVEL SERIALIZABLE")
		session.execute("SELECT n FROM fence_x WHERE id = 1")
		c.execute(WRITER, "UPDATE fence_x SET n = n + 1 WHERE id = 1")
		session.execute("COMMIT")
	with c.connect(READER) as session:			# nothing of it was changed
		session.execute("BEGIN ISOLATION LEVEL SERIALIZABLE")
		session.execute("SELECT n FROM fence_x WHERE id = 1")
		session.execute("SELECT n FROM fence_y WHERE id = 1")
		session.execute("COMMIT")
	same_everywhere(c, "fence_x", "fence_y")


@test
def leased_reads_ask_nobody_and_miss_nothing(c):
	with open("/proc/cpuinfo") as file:
		virtual = " hypervisor" in file.read()
	if virtual:
		error = fails("22023", c.execute, READER, "SET nodedb.read_consistency = leased")
		equal("virtual machine" in error.detail and "nodedb.lease_clock" in error.hint, True, str(error))
	for i in c:
		c.execute(i, "ALTER SYSTEM SET nodedb.lease_clock = trusted")
		c.execute(i, "SELECT pg_reload_conf()")
	c.lead(2, READER)		# of table r

	def rounds():
		return int(c.value(READER, "SELECT value FROM nodedb.metrics WHERE name = 'nodedb_read_rounds_total'"))

	with c.connect(READER) as session:
		def rounds_of_50_reads():
			before = rounds()
			for _ in range(50):
				session.execute(SELECT)
			return rounds() - before

		equal(rounds_of_50_reads() >= 50, True, "strong reads have a round each")
		poll("a session that knows the new setting", lambda: session.execute("SET nodedb.read_consistency = leased") is not None)
		poll("reads that ask nobody", lambda: rounds_of_50_reads() < 5)
		c.pause(READER)
		try:
			poll("another leader", lambda: c.leader(2, of=WRITER) != READER)
			new = write(c)
		finally:
			c.resume(READER)
		equal(session.value(SELECT), new)


@test
def bounded_reads_are_no_older_than_that(c):
	with c.connect(READER) as session:
		session.execute("SET nodedb.read_consistency = bounded")
		session.execute("SET nodedb.max_staleness = '1min'")
		session.execute(SELECT)
		with lagging(c) as resume:
			old = session.value(SELECT)
			new = write(c)
			equal(session.value(SELECT), old, "it was the newest a moment ago")
			session.execute("SET nodedb.max_staleness = 1")
			session.execute("SELECT pg_sleep(0.01)")		# now it is older
			session.send(SELECT)
			sleeps(c, READER, session)
			poll("the wait behind the round", lambda: c.value(READER, "SELECT step FROM nodedb.waits WHERE pid = $1", session.pid, consistency="local")
				 == "changes that were committed before a read are applied on this node")
			resume()
			equal(session.result(), [(new,)])


@long_test
def bounded_reads_share_few_rounds(c):
	def rounds():
		return int(c.value(READER, "SELECT value FROM nodedb.metrics WHERE name = 'nodedb_read_rounds_total'"))

	with c.connect(READER) as session:
		session.execute("SET nodedb.read_consistency = bounded")
		session.execute(SELECT)
		before = rounds()
		for _ in range(200):
			session.execute(SELECT)
		equal(rounds() - before < 20, True, "rounds of 200 reads: %d" % (rounds() - before))


@long_test
def without_majority_bounded_reads_go_on_for_their_time(c):
	others = [i for i in c if i != READER]
	with c.connect(READER) as session:
		session.execute("SET nodedb.read_consistency = bounded")
		session.execute("SET nodedb.staleness_wait = 200")
		session.execute(SELECT)
		for i in others:
			c.pause(i)
		cut = time.monotonic()

		def too_old():
			sent = time.monotonic()
			try:
				session.execute(SELECT)
			except Error as error:
				return error
			equal(sent < cut + 5, True, "nodedb.max_staleness is 5 s; a read %.1f s behind the cut" % (sent - cut))
			return None

		try:
			equal(too_old(), None)
			error = poll("a read that finds the data too old", too_old)
			equal((error.sqlstate, "max_staleness" in error.detail), ("57P03", True), str(error))
		finally:
			for i in others:
				c.resume(i)
		poll("a bounded read once the others are back", lambda: session.execute(SELECT))


@test
def without_majority_only_strong_reads_fail(c):
	others = [i for i in c if i != READER]
	with c.connect(READER) as session:
		session.execute("SET nodedb.commit_timeout = 1000")
		for i in others:
			c.pause(i)
		try:
			error = fails("57P03", session.execute, SELECT)
			equal("read_consistency" in (error.hint or ""), True, "the hint names the setting")
			fails("57P03", session.execute, "COPY r TO '%s'" % out(c))
			session.execute("SELECT 1")
			session.execute("SELECT count(*) FROM pg_class")
			session.execute("SELECT nodedb.status()")
			session.execute("SET nodedb.read_consistency = session")
			session.execute(SELECT)
			session.execute("SET nodedb.read_consistency = local")
			session.execute(SELECT)
			session.execute("SET nodedb.read_consistency = strong")
			session.send(SELECT)
		finally:
			for i in others:
				c.resume(i)
		try:
			session.result()
		except Error as late:
			equal(late.sqlstate, "57P03")
		poll("a strong read once the others are back", lambda: session.execute(SELECT))


main()
