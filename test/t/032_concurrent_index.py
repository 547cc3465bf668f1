#!/usr/bin/env python3
"""CREATE INDEX CONCURRENTLY on distributed tables: every node builds beside its writers, and the log makes it a part of the schema. Unique ones: duplicates
before, meanwhile and at the end, from any node, and what is left when a node dies at each step."""
import os
import signal
import threading
import time

from harness import *
from scenario import *
from stuck import mislay, put_back, wait_stuck

setup(nodes=3)


def is_valid(c, i, name):
	return local(c, i, "SELECT indisvalid FROM pg_index WHERE indexrelid = to_regclass($1)", name) == "t"


def valid_everywhere(c, name):
	c.wait_caught_up()
	for i in c.running():
		equal(is_valid(c, i, name), True, "index %s on node %d" % (name, i))
	poll("no rows are left", lambda: c.value(1, "SELECT count(*) FROM nodedb.index_builds") == "0", SECONDS)


def nowhere(c, name):
	poll("no rows are left", lambda: c.value(1, "SELECT count(*) FROM nodedb.index_builds") == "0", SECONDS)
	c.wait_caught_up()
	for i in c.running():
		equal(local(c, i, "SELECT to_regclass($1)", name), None, "index %s on node %d" % (name, i))


def used(c, name, sql):
	for i in c:
		with c.connect(i) as connection:
			connection.execute("SET enable_seqscan = off")
			equal(name in str(connection.execute("EXPLAIN " + sql)), True, "node %d uses %s" % (i, name))


@fixture
def table_is_made(c):
	make(c, "CREATE TABLE t (id int PRIMARY KEY, a int, b text)", "CREATE TABLE unrelated (id int PRIMARY KEY)")
	c.execute(1, "INSERT INTO t SELECT g, g % 100, 'b' || g FROM generate_series(1, 20000) g")
	c.wait_caught_up()


@test
def materialized_view(c):
	make(c, "CREATE MATERIALIZED VIEW m AS SELECT g AS id, g % 2 AS a FROM generate_series(1, 10) g")
	c.execute(1, "CREATE INDEX CONCURRENTLY ON m (a, abs(id))")
	valid_everywhere(c, "m_a_abs_idx")
	fails("23505", c.execute, 2, "CREATE UNIQUE INDEX CONCURRENTLY m_a ON m (a)")
	nowhere(c, "m_a")
	c.execute(2, "CREATE UNIQUE INDEX CONCURRENTLY m_id ON m (id)")
	c.execute(3, "REFRESH MATERIALIZED VIEW CONCURRENTLY m")
	used(c, "m_id", "SELECT * FROM m WHERE id = 1")
	c.execute(3, "REFRESH MATERIALIZED VIEW m WITH NO DATA")
	c.execute(1, "CREATE UNIQUE INDEX CONCURRENTLY m_a ON m (a)")
	fails("23505", c.execute, 2, "REFRESH MATERIALIZED VIEW m")
	same_schema(c)
	c.execute(1, "DROP MATERIALIZED VIEW m")


@test
def built_on_every_node(c):
	for n, i in enumerate(c):
		name = "t_by_%d" % i
		c.execute(i, "CREATE INDEX CONCURRENTLY %s ON t (a, (lower(b))) WHERE a > %d" % (name, n))
		valid_everywhere(c, name)
	with c.connect(2) as two:
		two.execute("CREATE INDEX CONCURRENTLY ON t (b)")
		equal(two.notices, [])
	valid_everywhere(c, "t_b_idx")
	used(c, "t_b_idx", "SELECT * FROM t WHERE b = 'b77'")
	c.execute(3, "CREATE INDEX CONCURRENTLY IF NOT EXISTS t_b_idx ON t (b)")
	fails("42P07", c.execute, 1, "CREATE INDEX CONCURRENTLY t_b_idx ON t (b)")


@needs(built_on_every_node)
@test
def dropped_on_every_node(c):
	c.execute(3, "DROP INDEX CONCURRENTLY t_b_idx")
	nowhere(c, "t_b_idx")
	fails("25001", c.execute, 1, "BEGIN; DROP INDEX CONCURRENTLY t_by_1")


@test
def writers_go_on(c):
	"""Not one of them fails, on any node, while indexes are built and dropped."""
	ended, errors, counts = threading.Event(), [], [0]

	def write(i):
		n = 0
		with c.connect(i) as connection:
			while not ended.wait(PACE):
				try:
					connection.execute("UPDATE t SET a = a + 1 WHERE id = $1", i * 100 + n % 50)
					connection.execute("INSERT INTO t VALUES ($1, 1, 'new')", 1000000 * i + n)
					counts[0] += 1
					n += 1
				except Error as error:
					errors.append(error)
					return
	threads = [threading.Thread(target=write, args=(i,), daemon=True) for i in c]
	for thread in threads:
		thread.start()
	poll("writers", lambda: counts[0] > 20, SECONDS)
	# only the last step, through the log, takes the table for a moment: writers of other nodes may meet it (40001)
	c.execute(1, "CREATE INDEX CONCURRENTLY t_while ON t (b, a)")
	before = counts[0]
	alive = [thread for thread in threads if thread.is_alive()]
	equal(all(error.sqlstate == "40001" for error in errors), True, str(errors))
	if alive:
		poll("more writes", lambda: counts[0] > before or not any(thread.is_alive() for thread in threads), SECONDS)
	ended.set()
	for thread in threads:
		thread.join(SECONDS)
	valid_everywhere(c, "t_while")
	same_everywhere(c, "t")
	for i in c:
		with c.connect(i) as connection:
			connection.execute("SET enable_seqscan = off; SET enable_bitmapscan = off")
			by_index = connection.value("SELECT count(*) FROM t WHERE b = 'new'")
			connection.execute("SET enable_seqscan = on; SET enable_indexscan = off; SET enable_indexonlyscan = off")
			equal(connection.value("SELECT count(*) FROM t WHERE b = 'new'"), by_index, "node %d" % i)


@test
def what_cannot_be_is_refused(c):
	fails("0A000", c.execute, 1, "CREATE UNIQUE INDEX CONCURRENTLY ON t USING hash (b)")
	fails("25001", c.execute, 1, "BEGIN; CREATE INDEX CONCURRENTLY ON t (b)")
	fails("25001", c.execute, 1, "DO $$ BEGIN EXECUTE 'CREATE INDEX CONCURRENTLY ON t (b)'; END $$")
	make(c, "CREATE ROLE stranger")
	with c.connect(1) as connection:
		connection.execute("SET ROLE stranger")
		fails("42501", connection.execute, "CREATE INDEX CONCURRENTLY ON t (b)")
	equal(c.value(1, "SELECT count(*) FROM nodedb.index_builds"), "0")


@test
def failure_on_one_node_is_named_and_undone(c):
	"""An index of that name is there already on node 3, on another table."""
	c.execute(3, "SET nodedb.replicate_ddl = off; CREATE TABLE mine (a int) USING heap; CREATE INDEX t_taken ON mine (a)")
	error = fails("42P07", c.execute, 1, "CREATE INDEX CONCURRENTLY t_taken ON t (b)")
	equal("node3" in error.detail, True, str(error))
	poll("no rows are left", lambda: c.value(1, "SELECT count(*) FROM nodedb.index_builds") == "0", SECONDS)
	for i in (1, 2):
		equal(local(c, i, "SELECT to_regclass('t_taken')"), None, "node %d" % i)
	equal(local(c, 3, "SELECT indrelid::regclass FROM pg_index WHERE indexrelid = 't_taken'::regclass"), "mine")
	c.execute(3, "SET nodedb.replicate_ddl = off; DROP TABLE mine")
	c.execute(1, "CREATE INDEX CONCURRENTLY t_taken ON t (b)")
	valid_everywhere(c, "t_taken")


def waiting_for(c, reader_node, run):
	"""An open snapshot of a reader keeps the builder of that node from its end; run() meanwhile."""
	with c.connect(reader_node) as reader:
		reader.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SET LOCAL nodedb.read_consistency = local")
		reader.execute("SELECT count(*) FROM t")
		run()
		reader.execute("COMMIT")


def builds(c, i, name):
	poll("node %d builds" % i, lambda: local(c, i, "SELECT count(*) FROM pg_stat_progress_create_index WHERE index_relid = to_regclass($1)", name) == "1", SECONDS)


@test
def cancelled_one_leaves_nothing(c):
	session = Session(c, 1)
	def run():
		session.start("CREATE INDEX CONCURRENTLY t_cancelled ON t (a)")
		builds(c, 2, "t_cancelled")
		c.execute(1, "SELECT pg_cancel_backend($1)", session.pid)
		equal(session.end(), "57014")
		equal(session.value("SELECT 1"), "1")
	waiting_for(c, 2, run)
	nowhere(c, "t_cancelled")


@long_test
def session_that_dies_leaves_nothing(c):
	session = Session(c, 1)
	def run():
		session.start("CREATE INDEX CONCURRENTLY t_dead ON t (a)")
		builds(c, 2, "t_dead")
		c.execute(1, "SELECT pg_terminate_backend($1)", session.pid)
		session.end()
	waiting_for(c, 2, run)
	nowhere(c, "t_dead")


@long_test
def server_that_dies_goes_on_building(c):
	"""A node whose server is killed is waited for no longer; it makes the index when it comes back."""
	session = Session(c, 1)
	victim = next(i for i in (2, 3))
	def run():
		session.start("CREATE INDEX CONCURRENTLY t_killed ON t (a)")
		builds(c, victim, "t_killed")
	try:
		waiting_for(c, victim, lambda: (run(), c.kill(victim)))
	except Error:
		pass					# the reader went with its server
	equal(session.end(), "ok")
	c.start(victim)
	c.wait_ready()
	valid_everywhere(c, "t_killed")


@test
def schema_change_in_the_middle(c):
	"""The table is dropped without a cluster lock while its index is built: the drop has its way, the index's session hears of it."""
	make(c, "CREATE TABLE short (id int PRIMARY KEY, a int)")
	session = Session(c, 1)
	def run():
		session.start("CREATE INDEX CONCURRENTLY short_a ON short (a)")
		builds(c, 2, "short_a")
		try:
			overtake(c, 3, "DROP TABLE short")
		except Error as error:		# as in PostgreSQL: the builder there may wait for this very snapshot
			equal(error.sqlstate, "40P01")
			overtake(c, 3, "DROP TABLE short")
	waiting_for(c, 2, run)
	equal(session.end() in ("55000", "42P01"), True, session.outcome)
	nowhere(c, "short_a")
	for i in c:
		c.execute(i, "INSERT INTO unrelated VALUES ($1)", i)
	same_everywhere(c, "unrelated")


@test
def schema_change_waits_for_the_builder(c):
	make(c, "CREATE TABLE brief (id int PRIMARY KEY, a int)")
	with Session(c, 1) as session, Session(c, 3) as drop:
		def run():
			session.start("CREATE INDEX CONCURRENTLY brief_a ON brief (a)")
			builds(c, 2, "brief_a")
			# A builder on the drop's own node would wait for its snapshot and deadlock with it, as on one server.
			poll("the other builders to finish", lambda: c.value(3, "SELECT count(*) FROM nodedb.index_builds WHERE state = 'valid'") == "2", SECONDS)
			drop.start("DROP TABLE brief")
			poll("the drop to wait", lambda: local(c, 3, "SELECT 1 FROM nodedb.locks WHERE pid = $1", drop.pid), SECONDS)
		waiting_for(c, 2, run)
		equal(drop.end(), "ok")
		equal(session.end(), "ok")
	nowhere(c, "brief_a")


@test
def waiting_commands_run_after_the_whole_build(c):
	make(c, "CREATE TABLE awaited (a int)")
	definition = "SELECT pg_get_indexdef(to_regclass('awaited_a'), 1, true)"
	for node, command, column in ((2, "DROP INDEX CONCURRENTLY awaited_a", None), (2, "DROP INDEX awaited_a", None),
								  (3, "BEGIN; ALTER TABLE awaited RENAME a TO b; ALTER TABLE awaited ADD a int; COMMIT", "b")):
		with Session(c, 1) as session, Session(c, node) as other:
			def run():
				session.start("CREATE UNIQUE INDEX CONCURRENTLY awaited_a ON awaited (a)")
				poll("the builders", lambda: all(local(c, i, definition) for i in c), SECONDS)
				fails("55P03", c.execute, 3, "SET lock_timeout = 50; DROP TABLE awaited")
				other.start(command)
				poll("its wait", lambda: local(c, node, "SELECT 1 FROM nodedb.locks WHERE pid = $1", other.pid), SECONDS)
			waiting_for(c, 2, run)
			equal([session.end(), other.end()], ["ok", "ok"], command)
		equal([c.value(i, definition) for i in c], [column] * 3, command)


@test
def a_deadlock_through_the_sessions_advisory_lock_is_detected(c):
	"""Migration tools hold such a lock. PostgreSQL fails the build too."""
	make(c, "CREATE TABLE migrated (a int)")
	for node, before in (1, ""), (2, "INSERT INTO migrated VALUES (1);"):
		with c.connect(1) as migrator, c.connect(node) as other:
			migrator.execute("SELECT pg_advisory_lock(7)")
			other.send(before + "SELECT pg_advisory_xact_lock(7)")
			poll("the wait", lambda: c.execute(1, "TABLE nodedb.locks"))
			fails("40P01", migrator.execute, "CREATE INDEX CONCURRENTLY migrated_a ON migrated (a)")
			migrator.execute("SELECT pg_advisory_unlock(7)")
			other.result(SECONDS)
		nowhere(c, "migrated_a")
	make(c, "DROP TABLE migrated")


@test
def drop_that_overtakes_a_builder_is_refused(c):
	make(c, "CREATE TABLE overtaken (a int)")
	with Session(c, 1) as session:
		def run():
			session.start("CREATE INDEX CONCURRENTLY overtaken_a ON overtaken (a)")
			poll("the other builders", lambda: c.value(3, "SELECT count(*) FROM nodedb.index_builds WHERE state = 'valid'") == "2", SECONDS)
			fails("55006", overtake, c, 3, "DROP INDEX overtaken_a")
		waiting_for(c, 1, run)
		equal(session.end(), "ok")
	valid_everywhere(c, "overtaken_a")


@test
def drop_before_the_last_step_is_no_internal_error(c):
	make(c, "CREATE TABLE raced (a int)")
	for unique, mode in (("UNIQUE", "ACCESS"), ("", "ROW")):
		with Session(c, 1, "SET nodedb.stop_at = 'index-built'") as session, Session(c, 1) as drop:
			session.start("CREATE %s INDEX CONCURRENTLY raced_a ON raced (a)" % unique)
			stopped(c, 1, "index-built", session.pid)
			drop.execute("BEGIN; LOCK raced IN %s EXCLUSIVE MODE" % mode)
			release(c, 1, "index-built")
			poll("its wait", lambda: local(c, 1, "SELECT 1 FROM pg_stat_activity WHERE pid = $1 AND wait_event_type = 'Lock'", session.pid), SECONDS)
			drop.execute("DROP INDEX raced_a; COMMIT")
			equal(session.end(), "55000", unique)
		nowhere(c, "raced_a")


@long_test
def node_that_applies_nothing_is_not_waited_for(c):
	"""Stuck, and connected: the session is warned of it, and it makes the index when it is mended."""
	make(c, "CREATE TABLE damaged (id int PRIMARY KEY)")
	rename = "SET nodedb.replicate_ddl = off; UPDATE pg_class SET relname = '%s' WHERE relname = '%s'"
	c.execute(3, rename % ("mislaid", "damaged"))
	c.execute(1, "INSERT INTO damaged VALUES (1)")
	wait_stuck(c, 3)
	equal(c.value(1, "SELECT connected FROM nodedb.nodes WHERE name = 'node3'"), "t")
	for name, unique in (("t_without_3", ""), ("t_unique_without_3", "UNIQUE")):
		with c.connect(1) as connection:
			connection.execute("SET nodedb.commit_timeout = 8000")
			connection.execute("CREATE %s INDEX CONCURRENTLY %s ON t (b, id)" % (unique, name))
			equal(["node3" in notice for notice in connection.notices if notice.startswith("WARNING")], [True], str(connection.notices))
		for i in (1, 2):
			equal(is_valid(c, i, name), True, "node %d" % i)
	c.execute(3, rename % ("damaged", "mislaid"))
	c.restart(3)
	c.wait_ready()
	valid_everywhere(c, "t_without_3")
	unique_everywhere(c, "t_unique_without_3", "t", "b, id")


@test
def builder_of_a_stuck_node_backs_off(c):
	"""Its update of its row conflicts with a change that the node cannot apply, and each attempt adds an entry to the log."""
	make(c, "CREATE TABLE blocker (id int PRIMARY KEY)")
	session = Session(c, 1)
	def conflicts():
		return metric(c, 3, "nodedb_conflicts_total")
	def run():
		session.start("CREATE INDEX CONCURRENTLY t_backoff ON t (a)")
		builds(c, 3, "t_backoff")
		mislay(c, "blocker", 3)
		c.execute(1, "INSERT INTO blocker VALUES (1)")
		wait_stuck(c, 3)
		c.execute(1, "SELECT pg_cancel_backend($1)", session.pid)
		equal(session.end(), "57014")
	with session:
		before = conflicts()
		waiting_for(c, 3, run)
	try:
		poll("the longest pause", lambda: conflicts() >= before + 10, SECONDS)
		began, before = time.monotonic(), conflicts()
		poll("more attempts", lambda: conflicts() >= before + 5, SECONDS)
		elapsed = time.monotonic() - began
		assert elapsed > 1, "five attempts in %.2f s" % elapsed
	finally:
		put_back(c, "blocker", 3)
	c.wait_ready()
	nowhere(c, "t_backoff")


# ---- unique ones ----

def unique_everywhere(c, name, table, columns, nodes=None):
	"""It is valid and unique on every node, no two rows have one value there, and each node refuses one that is there already."""
	valid_everywhere(c, name)
	for i in nodes or c.running():
		equal(local(c, i, "SELECT indisunique FROM pg_index WHERE indexrelid = to_regclass($1)", name), "t", "node %d" % i)
		with c.connect(i) as connection:
			connection.execute("SET enable_indexscan = off; SET enable_bitmapscan = off; SET enable_indexonlyscan = off")
			equal(connection.value("SELECT count(*) FROM (SELECT FROM %s GROUP BY %s HAVING count(*) > 1) x" % (table, columns)), "0", "node %d" % i)
	same_everywhere(c, table)


def built(c, sql, node=1):
	"""A session that stands where every node has built the index, and it is no part of the schema yet."""
	session = Session(c, node, "SET nodedb.stop_at = 'index-built'")
	session.start(sql)
	stopped(c, node, "index-built", session.pid)
	return session


def in_last_step(c, sql, event, built=lambda: None, settings=()):
	"""A session of node 1 that stands at this event of the last step; built(): before that step begins."""
	session = Session(c, 1, "SET nodedb.stop_at = 'index-built, %s'" % event, *settings)
	session.start(sql)
	met = None
	while met != "index-built":
		met = poll("a stop", lambda: local(c, 1, "SELECT event FROM nodedb.stop_events WHERE pid = $1", session.pid), SECONDS)
		if met == "index-built":
			built()
		release(c, 1, met)
	stopped(c, 1, event, session.pid)
	return session


@test
def unique_one_of_every_shape(c):
	make(c, "CREATE TABLE u (id int PRIMARY KEY, a int, b text, n numeric)")
	c.execute(1, "INSERT INTO u SELECT g, g, 'b' || g, g FROM generate_series(1, 3000) g")
	c.execute(2, "UPDATE u SET b = b WHERE id % 3 = 0")				# old versions are no duplicates
	c.execute(3, "INSERT INTO u VALUES (9001, NULL, 'x1', NULL), (9002, NULL, 'x2', NULL)")
	for n, (name, what) in enumerate((("u_a", "(a)"), ("u_ab", "(b, a) INCLUDE (n)"), ("u_lower", "(lower(b), (id % 2))"), ("u_part", "(n DESC) WHERE a > 7"))):
		i = n % 3 + 1
		c.execute(i, "CREATE UNIQUE INDEX CONCURRENTLY %s ON u %s" % (name, what))
		unique_everywhere(c, name, "u", "id")
	error = fails("23505", c.execute, 1, "CREATE UNIQUE INDEX CONCURRENTLY u_null ON u (n) NULLS NOT DISTINCT")
	equal(error.detail, "Key (n)=(null) is duplicated.")
	nowhere(c, "u_null")
	c.execute(2, "DELETE FROM u WHERE id = 9002")
	c.execute(3, "CREATE UNIQUE INDEX CONCURRENTLY u_null ON u (n) NULLS NOT DISTINCT")
	for i in c:
		for values in ("(10000, 5, 'new', 0.5)", "(10000, 7000, 'B77', 0.5)", "(10000, 7000, 'new', 77.00)", "(10000, 7000, 'new', NULL)"):
			fails("23505", c.execute, i, "INSERT INTO u VALUES " + values if "B77" not in values else "INSERT INTO u VALUES (10001, 7000, 'B77', 0.5)")
		c.execute(i, "INSERT INTO u VALUES ($1, NULL, 'seen', $2) ON CONFLICT (n) DO NOTHING", 20000 + i, i)
	same_schema(c)
	c.execute(2, "ALTER TABLE u ADD CONSTRAINT a_once UNIQUE USING INDEX u_a")
	same_schema(c)
	fails("23505", c.execute, 3, "INSERT INTO u VALUES (10001, 5, 'new', 0.5)")
	c.execute(1, "DROP INDEX CONCURRENTLY u_null")
	same_schema(c)


@test
def duplicates_in_the_data(c):
	make(c, "CREATE TABLE dup (id int PRIMARY KEY, a int)", "INSERT INTO dup SELECT g, g FROM generate_series(1, 100) g", "INSERT INTO dup VALUES (0, 50)")
	for i in c:
		error = fails("23505", c.execute, i, "CREATE UNIQUE INDEX CONCURRENTLY dup_a ON dup (a)")	# and the name is free again
		equal(error.detail, "Key (a)=(50) is duplicated.")
	nowhere(c, "dup_a")
	same_schema(c)
	c.execute(2, "DELETE FROM dup WHERE id = 0")
	c.execute(3, "CREATE UNIQUE INDEX CONCURRENTLY dup_a ON dup (a)")
	unique_everywhere(c, "dup_a", "dup", "a")


@test
def duplicates_while_it_is_built(c):
	"""From two nodes, when every node has the index: both rows are taken, for nothing is unique yet, and the command fails."""
	make(c, "CREATE TABLE dupb (id int PRIMARY KEY, a int)", "INSERT INTO dupb SELECT g, g FROM generate_series(1, 100) g")
	with built(c, "CREATE UNIQUE INDEX CONCURRENTLY dupb_a ON dupb (a)") as session:
		c.execute(3, "UPDATE dupb SET id = id + 2000")		# two entries of the index for each value, one of a dead row
		release(c, 1, "index-built")
		equal(session.end(), "ok")
	unique_everywhere(c, "dupb_a", "dupb", "a")
	c.execute(2, "DROP INDEX dupb_a")
	with built(c, "CREATE UNIQUE INDEX CONCURRENTLY dupb_a ON dupb (a)") as session:
		c.execute(2, "INSERT INTO dupb VALUES (1001, 1000)")
		c.execute(3, "INSERT INTO dupb VALUES (1002, 1000)")
		c.wait_caught_up()
		release(c, 1, "index-built")
		equal(session.end(), "23505")
	nowhere(c, "dupb_a")
	same_everywhere(c, "dupb")
	equal(c.value(2, "SELECT count(*) FROM dupb WHERE a = 1000"), "2")


@test
def duplicates_after_it_was_looked_at(c):
	"""The early look has passed; what comes before the reservation is seen by the second, what is open then loses, if no locks make them wait."""
	make(c, "CREATE TABLE dupr (id int PRIMARY KEY, a int)", "INSERT INTO dupr SELECT g, g FROM generate_series(1, 100) g")
	with Session(c, 1, "SET nodedb.stop_at = 'index-looked'") as session:
		session.start("CREATE UNIQUE INDEX CONCURRENTLY dupr_a ON dupr (a)")
		stopped(c, 1, "index-looked", session.pid)
		c.execute(2, "INSERT INTO dupr VALUES (1001, 1000)")
		c.execute(3, "INSERT INTO dupr VALUES (1002, 1000)")
		release(c, 1, "index-looked")
		equal(session.end(), "23505")
	nowhere(c, "dupr_a")
	c.execute(2, "DELETE FROM dupr WHERE id = 1002")
	with Session(c, 2, SKIP_LOCKS) as two, Session(c, 3, SKIP_LOCKS) as three:
		# a builder would wait for them
		def write():
			two.execute("BEGIN; INSERT INTO dupr VALUES (2001, 2000)")
			three.execute("BEGIN; INSERT INTO dupr VALUES (2002, 2000)")
		with in_last_step(c, "CREATE UNIQUE INDEX CONCURRENTLY dupr_a ON dupr (a)", "before-propose", write, [SKIP_LOCKS]) as session:
			fails("40001", two.execute, "COMMIT")
			fails("40001", overtake, c, 2, "SET nodedb.statement_retries = 0; INSERT INTO dupr VALUES (2003, 2000)")
			fails("40001", overtake, c, 3, "SET nodedb.statement_retries = 0; INSERT INTO dupr VALUES (2004, 1000)")
			release(c, 1, "before-propose")
			equal(session.end(), "ok")
		fails("40001", three.execute, "COMMIT")
	unique_everywhere(c, "dupr_a", "dupr", "a")
	for i in c:
		fails("23505", c.execute, i, "INSERT INTO dupr VALUES (2005, 1000)")


@needs(duplicates_after_it_was_looked_at)
@test
def enforced_between_nodes_afterwards(c):
	with Session(c, 2) as two, Session(c, 3) as three:
		two.execute("BEGIN; INSERT INTO dupr VALUES (3003, 3003)")
		three.start("INSERT INTO dupr VALUES (3004, 3003)")
		wait_until_blocked(c, three, two)
		two.execute("COMMIT")
		equal(three.end(), "23505")
		three.execute(SKIP_LOCKS)
		two.execute("BEGIN; INSERT INTO dupr VALUES (3001, 3000)")
		three.execute("BEGIN; INSERT INTO dupr VALUES (3002, 3000)")
		two.execute("COMMIT")
		fails(("40001", "23505"), three.execute, "COMMIT")
	unique_everywhere(c, "dupr_a", "dupr", "a")


@long_test
def writers_of_duplicates_on_every_node(c):
	"""Values from a small range, from all nodes, while the index is made again and again: it comes to be only where there is no duplicate, and then none ever comes."""
	make(c, "CREATE TABLE race (id bigserial PRIMARY KEY, a int)")
	ended, odd = threading.Event(), []

	def write(i):
		n = 0
		with c.connect(i) as connection:
			while not ended.is_set():
				n += 1
				try:
					connection.execute("INSERT INTO race (a) VALUES ($1)", (n * 7 + i * 3) % 40)
					connection.execute("DELETE FROM race WHERE a = $1", (n * 11 + i) % 40)
				except Error as error:
					if error.sqlstate not in ("40001", "23505"):
						odd.append(error)
						return
	threads = [threading.Thread(target=write, args=(i,), daemon=True) for i in c]
	for thread in threads:
		thread.start()
	outcomes = []
	try:
		for n in range(12):
			try:
				c.execute(n % 3 + 1, "CREATE UNIQUE INDEX CONCURRENTLY race_a ON race (a)")
				outcomes.append("ok")
				unique_now = [c.value(i, "SELECT count(*) FROM (SELECT FROM race GROUP BY a HAVING count(*) > 1) x") for i in c]
				equal(unique_now, ["0"] * 3)
				c.execute(n % 3 + 1, "DROP INDEX race_a")
			except Error as error:
				if error.sqlstate not in ("23505", "40001"):
					raise
				outcomes.append(error.sqlstate)
				poll("no rows are left", lambda: c.value(1, "SELECT count(*) FROM nodedb.index_builds") == "0", SECONDS)
			if n % 3 == 2:
				poll("the duplicates to be gone", lambda: c.execute(1, "DELETE FROM race") or True, SECONDS)
	finally:
		ended.set()
		for thread in threads:
			thread.join(SECONDS)
	equal(odd, [])
	poll("no rows are left", lambda: c.value(1, "SELECT count(*) FROM nodedb.index_builds") == "0", SECONDS)
	c.execute(2, "DELETE FROM race WHERE id NOT IN (SELECT min(id) FROM race GROUP BY a)")
	c.execute(3, "CREATE UNIQUE INDEX CONCURRENTLY race_a ON race (a)")
	unique_everywhere(c, "race_a", "race", "a")


@long_test
def origin_dies_before_it_is_in_the_log(c):
	make(c, "CREATE TABLE dies (id int PRIMARY KEY, a int)", "INSERT INTO dies SELECT g, g FROM generate_series(1, 100) g")
	for event in ("index-built", "index-looked", "reserved"):
		with Session(c, 1, "SET nodedb.stop_at = '%s'" % event) as session:
			session.start("CREATE UNIQUE INDEX CONCURRENTLY dies_a ON dies (a)")
			stopped(c, 1, event, session.pid)
			c.kill(1)
			poll("a row on node 2", lambda: c.execute(2, "INSERT INTO dies SELECT max(id) + 1, 5 FROM dies") or True, SECONDS)
			session.end()
		c.start(1)
		c.wait_ready()
		nowhere(c, "dies_a")
		c.execute(3, "DELETE FROM dies WHERE id > 100")
	same_schema(c)
	same_everywhere(c, "dies")


@needs(origin_dies_before_it_is_in_the_log)
@long_test
def origin_dies_when_it_is_in_the_log(c):
	"""It finds its own entry in the log, as the others do."""
	for n, event in enumerate(("granted", "in-turn", "before-advance")):
		with in_last_step(c, "CREATE UNIQUE INDEX CONCURRENTLY dies_%d ON dies ((a + %d))" % (n, n), event) as session:
			c.kill(1)
			session.end()
		poll("a value is refused", lambda: fails(("23505", "40001", "40003", "57P03"), c.execute, 2, "INSERT INTO dies VALUES (200, 5)").sqlstate == "23505", SECONDS)
		c.start(1)
		c.wait_ready()
		unique_everywhere(c, "dies_%d" % n, "dies", "a")
		fails("23505", c.execute, 1, "INSERT INTO dies VALUES (200, 5)")


@long_test
def a_node_is_away(c):
	"""It makes the index at that place of the log, behind rows that came before it and in front of those that came after."""
	make(c, "CREATE TABLE away (id int PRIMARY KEY, a int)", "INSERT INTO away SELECT g, g FROM generate_series(1, 1000) g")
	c.kill(3)
	with built(c, "CREATE UNIQUE INDEX CONCURRENTLY away_a ON away (a)") as session:
		c.execute(2, "INSERT INTO away VALUES (2000, 5)")
		c.execute(2, "DELETE FROM away WHERE id = 5")
		release(c, 1, "index-built")
		equal(session.end(), "ok")
	c.execute(2, "INSERT INTO away VALUES (5, 2000)")
	c.start(3)
	c.wait_ready()
	unique_everywhere(c, "away_a", "away", "a")
	fails("23505", c.execute, 3, "INSERT INTO away VALUES (5000, 5)")


@needs(a_node_is_away)
@long_test
def another_index_of_that_name_is_not_marked(c):
	"""On node 3 somebody has put another one in its place meanwhile: it is made anew there. And IF NOT EXISTS by itself makes nothing unique."""
	with built(c, "CREATE UNIQUE INDEX CONCURRENTLY away_b ON away ((a + 1))") as session:
		c.execute(3, "SET nodedb.replicate_ddl = off; DROP INDEX away_b; CREATE INDEX away_b ON away ((a %% 2))".replace("%%", "%"))
		release(c, 1, "index-built")
		equal(session.end(), "ok")
	unique_everywhere(c, "away_b", "away", "a")
	same_schema(c)
	c.execute(1, "CREATE INDEX away_c ON away ((id / 100))")
	c.execute(1, "CREATE UNIQUE INDEX IF NOT EXISTS away_c ON away ((id / 100))")
	same_schema(c)
	for i in c:
		equal(local(c, i, "SELECT indisunique FROM pg_index WHERE indexrelid = 'away_c'::regclass"), "f", "node %d" % i)


@needs(built_on_every_node, writers_go_on, server_that_dies_goes_on_building, duplicates_in_the_data, a_node_is_away)
@long_test
def node_that_joins_later_has_it(c):
	i = c.add()
	c.wait_caught_up()
	for name in ("t_by_1", "t_while", "t_killed", "dup_a", "away_a"):
		equal(is_valid(c, i, name), True, name)
	unique_everywhere(c, "dup_a", "dup", "a")
	same_schema(c)


UNUSUAL_SETTINGS = ("SET timezone = 'Pacific/Chatham'; SET datestyle = 'SQL, DMY'; SET intervalstyle = sql_standard; SET extra_float_digits = -10;"
					"SET bytea_output = escape; SET quote_all_identifiers = on; SET standard_conforming_strings = off; SET array_nulls = off")
CONSTANTS = r"at > '02/01/2020 03:00' AND span > '-1 2:00' AND f > 0.1234567890123::float8 AND b > E'\\001' AND t > E'a\\b' AND a <> E'{1}'"


@test
def the_sessions_settings_do_not_change_a_definition(c):
	"""Nodes compare an index by its printed definition. With the settings of their appliers, they found it different and stopped."""
	make(c, "CREATE TABLE printed (id int PRIMARY KEY, v int, at timestamptz, span interval, f float8, b bytea, t text, a int[])")
	kinds = ("INDEX", "UNIQUE INDEX", "INDEX CONCURRENTLY", "UNIQUE INDEX CONCURRENTLY")
	with c.connect(2) as session:
		session.execute(UNUSUAL_SETTINGS)
		for n, kind in enumerate(kinds):
			session.execute("CREATE %s printed_%d ON printed (v, id) WHERE %s" % (kind, n, CONSTANTS))
	for n in range(len(kinds)):
		valid_everywhere(c, "printed_%d" % n)
	predicates = "SELECT pg_get_expr(indpred, indrelid), count(*), sum(indisunique::int) FROM pg_index WHERE indrelid = 'printed'::regclass AND indpred IS NOT NULL GROUP BY 1"
	found = [c.execute(i, "SET timezone = UTC; " + predicates) for i in c]
	equal(found, [[(found[1][0][0], "4", "2")]] * len(found))


@test
def every_clause_of_an_index_with_expressions_reaches_the_builders(c):
	make(c, 'CREATE TABLE "Clauses" (id int PRIMARY KEY, "A b" text, at timestamptz, words tsvector)')
	clauses = ("""(lower("A b") COLLATE "C" text_pattern_ops DESC NULLS LAST, (id + 1) NULLS FIRST, "A b" ASC) INCLUDE (at) NULLS NOT DISTINCT"""
			   " WITH (fillfactor = 70, deduplicate_items) WHERE at > '2020-01-02'", "USING gist (words tsvector_ops (siglen = 40)) WHERE id IN (1, 2)")
	for n, text in enumerate(clauses):
		unique = "UNIQUE" if n == 0 else ""
		with c.connect(3) as session:
			session.execute("SET timezone = 'Pacific/Chatham'")
			session.execute('CREATE %s INDEX plain_%d ON "Clauses" %s' % (unique, n, text))
			session.execute('CREATE %s INDEX CONCURRENTLY built_%d ON "Clauses" %s' % (unique, n, text))
		valid_everywhere(c, "built_%d" % n)
		for i in c:
			built, plain = c.execute(i, "SELECT pg_get_indexdef('built_%d'::regclass), pg_get_indexdef('plain_%d'::regclass)" % (n, n))[0]
			equal(built.replace("built_", "plain_"), plain)
	c.execute(2, """CREATE INDEX CONCURRENTLY recent ON "Clauses" (id, at) WHERE at > 'now'""")
	valid_everywhere(c, "recent")


@test
def node_that_was_down_builds_an_index_whose_text_changes_when_it_is_parsed(c):
	"""The parser moves the cast of an ARRAY constructor to its elements, one cast each time."""
	make(c, "CREATE TABLE casts (id int, v varchar, w varchar(5))", "INSERT INTO casts VALUES (1, 'a', 'b')")
	clauses = ("(id) WHERE v IN ('a', 'b')", "(id) WHERE v::text = ANY (ARRAY['a', 'b']::varchar[]::text[])",
			   "(id) WHERE v = ANY (ARRAY['a', 'b']::name[]::varchar[]::text[])", "((ARRAY[id]::int2[]::int8[]::numeric[]))",
			   "(id) WHERE w = ANY (ARRAY['a', 'b']::text[]::varchar[])",
			   "(v DESC, (w IN ('a', 'b')), lower(v) COLLATE \"C\") INCLUDE (id) WITH (fillfactor = 70) WHERE ARRAY[w, w]::varchar(5)[]::text[] <> '{}'",
			   "(id) WHERE id BETWEEN 1 AND 2 AND w NOT IN ('c', 'd')")
	c.stop(3)
	for n, text in enumerate(clauses):
		c.execute(1, "CREATE %s INDEX CONCURRENTLY casts_%d ON casts %s" % ("UNIQUE" * (n % 2), n, text))
		c.execute(1, "CREATE %s INDEX casts_plain_%d ON casts %s" % ("UNIQUE" * (n % 2), n, text))
	c.start(3)
	for n in range(len(clauses)):
		valid_everywhere(c, "casts_%d" % n)
	same_schema(c)
	for n in range(len(clauses) - 1):	# the last one is flattened
		built, plain = c.execute(3, "SELECT pg_get_indexdef('casts_%d'::regclass), pg_get_indexdef('casts_plain_%d'::regclass)" % (n, n))[0]
		equal(built, plain.replace("plain_", ""))


@test
def unnamed_index_is_named_as_by_postgresql(c):
	make(c, "CREATE TABLE unnamed (id int PRIMARY KEY, a text, b text)")
	names = []
	for how in ("", "CONCURRENTLY"):
		c.execute(1, "CREATE INDEX %s ON unnamed (lower(a), lower(b), (id + 1), a)" % how)
		names.append(c.value(1, "SELECT indexrelid::regclass FROM pg_index WHERE indrelid = 'unnamed'::regclass AND NOT indisprimary"))
		c.execute(1, "DROP INDEX " + names[-1])
	equal(names[1], names[0])


# ---- indexes that only some nodes have ----

def indexes(c, i, prefix):
	return local(c, i, "SELECT string_agg(indexrelid::regclass::text, ' ' ORDER BY indexrelid::regclass::text COLLATE \"C\")"
				 " FROM pg_index WHERE starts_with(indrelid::regclass::text, $1)", prefix)


def partitioned(c, name):
	make(c, "CREATE TABLE {0} (id int NOT NULL, v int NOT NULL) PARTITION BY LIST (id); CREATE TABLE {0}1 PARTITION OF {0} FOR VALUES IN (1)".format(name))


def cancel_reindex(c, node, index):
	with Session(c, node) as session:
		def run():
			session.start("REINDEX INDEX CONCURRENTLY " + index)
			poll("the new index", lambda: local(c, node, "SELECT to_regclass($1)", index + "_ccnew"), SECONDS)
			c.execute(node, "SELECT pg_cancel_backend($1)", session.pid)
			equal(session.end(), "57014")
		waiting_for(c, node, run)


@test
def index_is_not_used_until_its_build_has_ended(c):
	partitioned(c, "ub")
	make(c, "CREATE INDEX ub_only ON ONLY ub (v, id)")
	with built(c, "CREATE INDEX CONCURRENTLY ub_new ON ub1 (v)") as session:
		for sql in ("COMMENT ON INDEX ub_new IS 'x'", "ALTER INDEX ub_new RENAME TO ub_final", "ALTER INDEX ub_new SET (fillfactor = 50)",
					"ALTER INDEX ub_only ATTACH PARTITION ub_new", "CREATE INDEX ON ub (v)", "ALTER TABLE ub1 CLUSTER ON ub_new",
					"ALTER TABLE ub1 ADD UNIQUE USING INDEX ub_new", "ALTER TABLE ub1 REPLICA IDENTITY USING INDEX ub_new",
					"CREATE TABLE ub_copy (LIKE ub1 INCLUDING ALL)", "CREATE INDEX IF NOT EXISTS ub_new ON ub1 (v)",
					"CREATE VIEW ub_view AS SELECT pg_relation_size('ub_new')"):
			fails("55006", c.execute, 2, sql)
		c.execute(2, "ALTER TABLE ub ALTER v TYPE bigint")
		fails("55006", c.execute, 3, "COMMENT ON INDEX ub_new IS 'x'")
		release(c, 1, "index-built")
		equal(session.end(), "ok")
	for i in c:
		c.execute(i, "COMMENT ON INDEX ub_new IS 'x'")
	make(c, "CREATE INDEX ON ub (v)")
	for i in c:
		equal(local(c, i, "SELECT relispartition FROM pg_class WHERE relname = 'ub_new'"), "t")


@test
def local_index_is_neither_attached_nor_copied(c):
	partitioned(c, "ul")
	make(c, "CREATE INDEX ul_v ON ul1 (v)", "REINDEX INDEX CONCURRENTLY ul_v", "COMMENT ON INDEX ul_v IS 'x'")
	make(c, "DROP INDEX ul_v")
	c.execute(3, "SET nodedb.replicate_ddl = off; CREATE INDEX ul_v_ccnew ON ul1 (v)")
	make(c, "TRUNCATE ul", "ALTER TABLE ul ALTER v TYPE bigint")
	fails("55006", c.execute, 3, "CREATE INDEX ON ul (v)")
	make(c, "CREATE INDEX ON ul (v)", "CREATE TABLE ul2 (LIKE ul1 INCLUDING INDEXES)", "INSERT INTO ul VALUES (1, 7)")
	equal(indexes(c, 3, "ul"), "ul1_v_idx ul2_v_idx ul_v_ccnew ul_v_idx")
	equal(local(c, 3, "SELECT pg_relation_size('ul_v_ccnew') = pg_relation_size('ul1_v_idx')"), "t")
	c.execute(3, "DROP INDEX ul_v_ccnew")
	c.wait_caught_up()
	for i in c:
		equal(indexes(c, i, "ul"), "ul1_v_idx ul2_v_idx ul_v_idx")


@test
def leftover_of_reindex_goes_with_the_next_exclusive_command(c):
	make(c, "CREATE TABLE ux (v int); CREATE UNIQUE INDEX ux_v ON ux (v); CREATE SCHEMA uy; CREATE TABLE uy.ux_v_ccnew ()")
	for node, sql in ((1, "ALTER TABLE ux ALTER v TYPE bigint"), (3, "ALTER TABLE ux ALTER v TYPE int"),
					  (1, "ALTER TABLE ux SET SCHEMA uy; ALTER TABLE uy.ux SET SCHEMA public"), (1, "TRUNCATE ux; DROP INDEX ux_v")):
		cancel_reindex(c, 3, "ux_v")
		c.execute(node, sql)
		c.wait_caught_up()
		equal(indexes(c, 3, "ux"), indexes(c, 1, "ux"), sql)
	for node in 1, 3:
		make(c, "CREATE UNIQUE INDEX ux_v ON ux (v)")
		cancel_reindex(c, 3, "ux_v")
		c.execute(node, "DROP INDEX CONCURRENTLY ux_v")
		c.wait_caught_up()
		equal(indexes(c, 3, "ux"), None, "dropped through node %d" % node)


@test
def leftover_of_reindex_never_becomes_valid(c):
	make(c, "CREATE TABLE uv (id int PRIMARY KEY, v int); CREATE INDEX uv_v ON uv (v)",
		 "CREATE MATERIALIZED VIEW uvm AS SELECT * FROM uv; CREATE INDEX uvm_v ON uvm (v)", "INSERT INTO uv VALUES (1, 1)")
	leftovers = "uv_pkey_ccnew", "uv_v_ccnew", "uvm_v_ccnew"
	for name in leftovers:
		cancel_reindex(c, 3, name[:-len("_ccnew")])
	for node, sql in ((1, "TRUNCATE uv"), (3, "TRUNCATE uv; INSERT INTO uv VALUES (1, 1)"), (3, "REINDEX TABLE uv"), (3, "VACUUM FULL uv"),
					  (3, "CLUSTER uv USING uv_pkey"), (1, "REFRESH MATERIALIZED VIEW uvm"), (3, "REFRESH MATERIALIZED VIEW uvm"),
					  (3, "BEGIN; SAVEPOINT s; TRUNCATE uv; ROLLBACK TO s; COMMIT")):
		c.execute(node, sql)
		c.wait_caught_up()
		equal(local(c, 3, "SELECT string_agg(indexrelid::regclass::text, ' ' ORDER BY indexrelid) FROM pg_index WHERE NOT indisvalid"),
			  " ".join(leftovers), sql)
	for sql in "REINDEX INDEX uv_v_ccnew", "REINDEX INDEX CONCURRENTLY uv_v_ccnew":
		fails("55006", c.execute, 3, sql)
	for name, command in zip(leftovers, ("DROP INDEX", "DROP INDEX CONCURRENTLY", "DROP INDEX CONCURRENTLY IF EXISTS")):
		c.execute(1, "DROP INDEX IF EXISTS " + name)
		c.execute(3, command + " " + name)
		nowhere(c, name)


@test
def parallel_builds_choose_different_names(c):
	tables = ["long" * 15 + str(n) for n in range(4)]
	make(c, ";".join("CREATE TABLE %s (v int)" % table for table in tables))
	with Session(c, 1) as one, Session(c, 1) as two, Session(c, 2) as three, Session(c, 3) as four:
		for session, table in zip((one, two, three, four), tables):
			session.start("CREATE INDEX CONCURRENTLY ON %s (v)" % table)
		equal([session.end() for session in (one, two, three, four)], ["ok"] * 4)
	for table in tables:
		valid_everywhere(c, c.value(1, "SELECT indexname FROM pg_indexes WHERE tablename = $1", table))


@long_test
def the_signal_for_a_lost_attempt_does_not_cancel_the_next(c):
	tables = ["same" * 15 + str(n) for n in range(2)]
	make(c, ";".join("CREATE TABLE %s (v int)" % table for table in tables))
	kicks = "SELECT value FROM nodedb.metrics WHERE name = 'nodedb_kicked_total'"
	with Session(c, 1, SKIP_LOCKS, "SET nodedb.stop_at = 'index-announced'") as one, Session(c, 2, SKIP_LOCKS) as two, \
			c.connect(1, consistency="local") as monitor:
		before = monitor.value(kicks)
		one.start("CREATE INDEX CONCURRENTLY ON %s (v)" % tables[0])
		stopped(c, 1, "index-announced", one.pid)
		two.start("CREATE INDEX CONCURRENTLY ON %s (v)" % tables[1])
		poll("the guard's signal", lambda: monitor.value(kicks) != before, SECONDS)

		def has_ended():
			monitor.execute("SELECT nodedb.continue_from('index-announced')")
			return not monitor.execute("SELECT FROM pg_stat_get_activity($1) WHERE state = 'active'", one.pid)
		poll("the end of the first build", has_ended, SECONDS)
		equal([one.end(), two.end()], ["ok", "ok"])


@long_test
def build_follows_a_rename_while_a_node_is_down(c):
	make(c, "CREATE TABLE uw (v int)")
	with built(c, "CREATE INDEX CONCURRENTLY uw_v ON uw (v)") as session:
		c.stop(3)
		c.execute(2, "ALTER TABLE uw RENAME TO uw_new")
		release(c, 1, "index-built")
		poll("the next build", lambda: c.value(1, "SELECT count(*) FROM nodedb.index_builds WHERE state = 'valid' AND table_name = 'uw_new'") == str(len(c.servers) - 1), SECONDS)
		stopped(c, 1, "index-built")
		release(c, 1, "index-built")
		equal(session.end(), "ok")
	c.start(3)
	c.wait_ready()
	valid_everywhere(c, "uw_v")
	equal(indexes(c, 3, "uw"), "uw_v")


@test
def build_follows_a_renamed_table_or_schema(c):
	make(c, "CREATE SCHEMA ur; CREATE TABLE ur.t (v int)")
	with built(c, "CREATE INDEX CONCURRENTLY ON ur.t (v)") as session:
		for rename in "ALTER TABLE ur.t RENAME TO old; CREATE TABLE ur.t (v int)", "ALTER SCHEMA ur RENAME TO us":
			c.execute(2, rename)
			release(c, 1, "index-built")
			poll("the next build", lambda: c.value(1, "SELECT count(*) FROM nodedb.index_builds WHERE state = 'valid'"
												   " AND to_regclass(schema || '.' || table_name) = coalesce(to_regclass('ur.old'), to_regclass('us.old'))") == str(len(c.servers)), SECONDS)
			stopped(c, 1, "index-built")
		release(c, 1, "index-built")
		equal(session.end(), "ok")
	valid_everywhere(c, "us.t_v_idx")
	for i in c:
		equal((indexes(c, i, "us.old"), c.value(i, "SELECT count(*) FROM pg_indexes WHERE schemaname = 'us'")), ("us.t_v_idx", "1"))


@test
def a_function_must_not_depend_on_a_hiding_temporary_table(c):
	make(c, "CREATE TABLE hidden_step AS SELECT 1 AS n; CREATE TABLE stepped AS SELECT 1 AS v; CREATE FUNCTION add_step(int) RETURNS int"
			" IMMUTABLE LANGUAGE plpgsql SET search_path = public AS 'BEGIN RETURN $1 + n FROM hidden_step; END'")
	with c.connect(1) as session:
		session.execute("CREATE TEMP TABLE hidden_step AS SELECT 2 AS n")
		fails("0A000", session.execute, "CREATE INDEX CONCURRENTLY ON stepped (add_step(v))")
		session.execute("CREATE INDEX CONCURRENTLY ON stepped (abs(v))")
		session.execute("ALTER TABLE hidden_step RENAME TO hides_nothing")
		session.execute("CREATE INDEX CONCURRENTLY ON stepped (add_step(v))")
	make(c, "DROP TABLE stepped")


@test
def comment_waits_for_the_builders_without_the_schema_lock(c):
	"""The builder of node 3 waits for a transaction that goes on to change the schema."""
	make(c, "CREATE TABLE uc (v int)")
	with Session(c, 3) as old, Session(c, 1) as build, Session(c, 2) as comment:
		old.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
		build.start("CREATE INDEX CONCURRENTLY uc_v ON uc (v)")
		waits = "SELECT 1 FROM nodedb.locks WHERE blocker_pid = $1 OR pid = $1"
		poll("the builder's wait", lambda: local(c, 3, waits, old.pid), SECONDS)
		poll("the other builders", lambda: c.value(1, "SELECT count(*) FROM nodedb.index_builds WHERE state = 'valid'") == str(len(c.servers) - 1), SECONDS)
		comment.start("COMMENT ON TABLE uc IS 'waits'")
		poll("the comment's wait", lambda: local(c, 2, waits, comment.pid), SECONDS)
		old.execute("CREATE TABLE uc_other (); COMMIT")
		equal((build.end(), comment.end()), ("ok", "ok"))


@long_test
def node_that_was_down_ignores_its_own_indexes(c):
	partitioned(c, "ud")
	make(c, "CREATE INDEX ud_v ON ud1 (v)", "CREATE TABLE ud2 (LIKE ud)", "CREATE TABLE ud3 (LIKE ud)")
	cancel_reindex(c, 3, "ud_v")
	c.execute(3, "SET nodedb.replicate_ddl = off; CREATE INDEX ud_mine ON ud2 (v); CREATE INDEX ud_taken ON ud3 (id)")
	c.stop(3)
	for sql in ("DROP INDEX ud_v", "CREATE INDEX ON ud (v)", "ALTER TABLE ud ATTACH PARTITION ud2 FOR VALUES IN (2)",
				"CREATE INDEX IF NOT EXISTS ud_taken ON ud3 (v)", "SELECT nodedb.create_distributed_table('ud3', 'id', shards => 2)"):
		c.execute(1, sql)
	with built(c, "CREATE INDEX CONCURRENTLY ud_new ON ud1 (v, id)") as session:
		c.execute(2, "ALTER TABLE ud ALTER v TYPE bigint")
		release(c, 1, "index-built")
		equal(session.end(), "ok")
	c.start(3)
	c.wait_ready()
	c.wait_caught_up()
	equal(set(indexes(c, 3, "ud").split()) ^ set(indexes(c, 1, "ud").split()), {"ud_mine"})
	c.execute(3, "DROP INDEX ud_mine")
	same_schema(c)


@long_test
def node_that_was_down_makes_room_for_concurrent_builds(c):
	make(c, "CREATE TABLE um (v int, w int)", "CREATE TABLE um_other (v int)", "INSERT INTO um VALUES (1, 1)")
	obstacles = {"um_a": "um_other (v)", "um_b": "um_heap (v)", "um_c": "um (w)", "um_d": "um USING brin (w)", "um_e": "um_heap (v)",
				 "um_live": "um USING brin (w)"}
	c.execute(3, "SET nodedb.replicate_ddl = off; CREATE TABLE um_heap (v int) USING heap;"
			  + "".join("CREATE INDEX %s ON %s;" % pair for pair in obstacles.items()))
	c.execute(1, "CREATE INDEX CONCURRENTLY um_live ON um USING brin (v)")
	with built(c, "CREATE INDEX CONCURRENTLY um_f ON um (w)") as session:
		c.stop(3)
		c.execute(1, "SELECT pg_cancel_backend($1)", session.pid)
		release(c, 1, "index-built")
		equal(session.end(), "57014")
	poll("node 3 alone has the failed build", lambda: c.value(1, "SELECT string_agg(node_id::text, ' ') FROM nodedb.index_builds") == "3", SECONDS)
	c.execute(1, "DELETE FROM nodedb.index_builds")
	for sql in ("UNIQUE INDEX CONCURRENTLY um_a ON um (v)", "UNIQUE INDEX CONCURRENTLY um_b ON um (v)", "INDEX CONCURRENTLY um_c ON um (v)",
				"INDEX CONCURRENTLY um_d ON um USING brin (v)", "INDEX CONCURRENTLY um_e ON um USING brin (v)", "INDEX CONCURRENTLY um_f ON um (v)"):
		c.execute(1, "CREATE " + sql)
	c.start(3)
	c.wait_ready()
	c.wait_caught_up()
	renamed = [name + "_local" for name in obstacles]
	equal(set(indexes(c, 3, "um").split()) ^ set(indexes(c, 1, "um").split()), set(renamed))
	c.execute(3, "SET nodedb.replicate_ddl = off;" + "".join("DROP INDEX %s;" % name for name in renamed) + "DROP TABLE um_heap")
	same_schema(c)


@test
def a_build_does_not_adopt_the_index_that_takes_its_name(c):
	def race(table, other_name, name):
		with c.connect(2) as other, Session(c, 1) as own:
			other.execute("BEGIN; CREATE INDEX %s ON %s (k) WHERE k < 0" % (other_name, table))
			own.start("CREATE UNIQUE INDEX CONCURRENTLY %s ON %s (k)" % (name, table))
			poll("the announcement", lambda: c.execute(
				3, "SELECT FROM nodedb.index_builds WHERE starts_with(table_name, $1)", table))
			other.execute("COMMIT")
			return own.end()

	make(c, "CREATE TABLE rival_a (k int); CREATE TABLE rival_b (k int); CREATE TABLE rival_c (k int)",
		 "SELECT nodedb.create_distributed_table('rival_c', 'k', 2)")
	equal(race("rival_b", "contested", "contested"), "42P07")
	for table, other_name, name in ("rival_a", "", ""), ("rival_c", "rival_partial", "rival_whole"):
		equal(race(table, other_name, name), "ok")
		for node in c:
			fails("23505", c.execute, node, "INSERT INTO %s VALUES (1), (1)" % table)
	same_schema(c)


main()
