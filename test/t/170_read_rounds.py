#!/usr/bin/env python3
"""Later statements of a transaction read without a ReadIndex round.

At level "strong" this happens on the leader, and a transaction that may have read stale rows cannot
commit. At level "transaction" it happens on every node, until the transaction waits for a lock.
Each safeguard is also switched off (nodedb.debug_read_bug), to show that the test then sees the
stale read.
"""
import contextlib

from harness import Error, equal, fails, fixture, long_test, main, poll, setup, test
from pq import Connection
from scenario import SKIP_LOCKS, local, make, metric, overtake
from workers import paused

# Sessions wait for as long as a test keeps a worker stopped.
setup(nodes=3, init_options="data_groups => 2",
      conf=["nodedb.commit_timeout = 120000", "max_prepared_transactions = 2"])

LEADER, FOLLOWER, OTHER = 1, 2, 3
READ = "SELECT v FROM item WHERE id = 1"
READ_FAR = "SELECT v FROM far WHERE id = 1"
READ_OBJECT = "SELECT lo_get(4711)"
AT_LEVEL = "SET nodedb.read_consistency = transaction"


def bug(name):
    return "SET nodedb.debug_read_bug = " + name


@contextlib.contextmanager
def deposed(c):
    """Another node leads group 1, and LEADER does not know it."""
    with paused(c, LEADER, "raft worker"):
        poll("another leader", lambda: c.leader(of=FOLLOWER) != LEADER)
        yield


def begin(c, stack, node, *settings):
    """A session in a transaction that has taken its round for both data groups."""
    session = stack.enter_context(c.connect(node))
    for sql in settings + ("BEGIN", "SELECT * FROM item, far"):
        session.execute(sql)
    return session


def increment(c, node, table="item"):
    """Commit a new value, and return it."""
    overtake(c, node, "UPDATE %s SET v = v + 1 WHERE id = 1" % table)
    return local(c, node, "SELECT v FROM %s WHERE id = 1" % table)


def wait_until_waiting(c, node, session, kind="Extension"):
    query = ("SELECT 1 FROM pg_stat_activity"
             " WHERE pid = $1 AND state = 'active' AND wait_event_type = $2")
    poll("the session to wait or answer",
         lambda: not session.waiting() or local(c, node, query, session.pid, kind), 60, 0.01)
    equal(session.waiting(), True, "the session waits")


def outcome(session):
    try:
        session.result()
    except Error as error:
        return error.sqlstate
    return "ok"


def restore_leader(c):
    """Balancing moves a group only from a node that leads all groups, so this placement lasts."""
    placement = {0: OTHER, 1: LEADER, 2: LEADER}

    def place():
        for group, node in placement.items():
            c.lead(group, node)
        # A node that was paused may not know yet that it has been replaced.
        return all(c.leader(group, of=observer) == node
                   for group, node in placement.items() for observer in c)

    c.wait_ready()
    poll("the placement of the leaders", place)
    c.wait_caught_up()


def read_and_confirm(c, session):
    value = session.value(READ)
    equal(c.value(LEADER, READ), value)  # this round confirms the read before it
    return value


@fixture
def tables(c):
    make(c, """
        CREATE TABLE item (id int PRIMARY KEY, v int);
        CREATE TABLE far (id int PRIMARY KEY, v int);
        CREATE TABLE note (id int REFERENCES item, what text);
        CREATE TABLE late_note (id int REFERENCES item DEFERRABLE INITIALLY DEFERRED);
        CREATE FUNCTION refuse() RETURNS int IMMUTABLE LANGUAGE plpgsql
            AS $$ BEGIN RAISE 'value %', (SELECT v FROM item WHERE id = 1); END $$;
        CREATE TABLE mutex (id int PRIMARY KEY);
        CREATE TABLE done (what text)""", "SELECT nodedb.place_table('far', 2)",
         "INSERT INTO item VALUES (1, 0); INSERT INTO far VALUES (1, 0)",
         "INSERT INTO mutex VALUES (1)", "SELECT lo_from_bytea(4711, 'text')")
    restore_leader(c)


@test
def leader_takes_one_round_and_validates_at_commit(c):
    """Rounds of background workers count as well, so this waits for an undisturbed transaction."""
    def count_rounds(last):
        before = metric(c, LEADER, "nodedb_read_rounds_total")
        for sql in ("BEGIN", READ, READ, READ, READ, last, "COMMIT"):
            session.execute(sql)
        rounds = metric(c, LEADER, "nodedb_read_rounds_total") - before
        equal(rounds > 0, True, "the first read takes a round")
        return rounds

    with c.connect(LEADER) as session:
        poll("one round", lambda: count_rounds("INSERT INTO done VALUES ('counted')") == 1)
        poll("at most two rounds", lambda: count_rounds(READ) <= 2)


@test
def a_wait_for_the_schema_does_not_replace_the_first_round(c):
    """Schema changes are in group 1, so a lagging node asks for that group in order to read far."""
    with c.connect(FOLLOWER) as session:
        session.execute(AT_LEVEL + "; BEGIN")
        with paused(c, FOLLOWER, "applier") as resume:
            c.execute(LEADER, "COMMENT ON TABLE done IS 'changed'")
            session.send(READ_FAR)
            wait_until_waiting(c, FOLLOWER, session)
            resume()
            session.result()
        c.wait_ready()
        with paused(c, FOLLOWER, "applier") as resume:
            new = increment(c, LEADER)
            session.send(READ)
            wait_until_waiting(c, FOLLOWER, session)
            resume()
            equal(session.result(), [(new,)])


@test
def deferred_read_waits_for_the_applier(c):
    # Until the leader has committed the follower's entry, even the planted bug takes a round.
    attempt = "ROLLBACK TO s; SET LOCAL statement_timeout = 200; " + READ
    with contextlib.ExitStack() as stack:
        correct = begin(c, stack, LEADER)
        buggy = begin(c, stack, LEADER, bug("no_wait"))
        buggy.execute("SAVEPOINT s")
        with paused(c, LEADER, "applier") as resume:
            new = increment(c, FOLLOWER)
            equal(int(poll("the planted bug to show", lambda: buggy.value(attempt))), int(new) - 1)
            correct.send(READ)
            wait_until_waiting(c, LEADER, correct)
            resume()
            equal(correct.result(), [(new,)])
        correct.execute("COMMIT")


# What a transaction does after a stale read: (settings, statements, outcome of the statements).
ENDINGS = {
    "read only": ((), "COMMIT", "40001"),
    "entry": ((), "INSERT INTO done VALUES ('stale'); COMMIT", "40001"),
    "entry in another group": ((), "INSERT INTO far VALUES (2, 0); COMMIT", "40001"),
    "two groups": ((), "INSERT INTO done VALUES ('stale'); INSERT INTO far VALUES (3, 0); COMMIT",
                   "40001"),
    "savepoint": ((), "ROLLBACK TO s; INSERT INTO done VALUES ('stale'); COMMIT", "40001"),
    "local table": (("CREATE TEMP TABLE t (n int)",), "INSERT INTO t VALUES (1); COMMIT", "40001"),
    "notify": ((), "NOTIFY stale; COMMIT", "40001"),
    "error": ((), "SELECT v / 0 FROM item", "40001"),
    "foreign key": ((), "INSERT INTO note VALUES (77)", "40001"),
    "raise": ((), "DO $$ BEGIN RAISE 'no'; END $$", "40001"),
    "planning": ((), "SELECT refuse()", "40001"),
    "constraint checked early": (
        (), "INSERT INTO late_note VALUES (77); SET CONSTRAINTS ALL IMMEDIATE", "40001"),
    "caught error": ((), "DO $$ BEGIN PERFORM refuse(); EXCEPTION WHEN raise_exception THEN END $$;"
                     "COMMIT", "40001"),
    "exported snapshot": ((), "SELECT pg_export_snapshot()", "40001"),
    "planted, read only": ((bug("no_confirmation"),), "COMMIT", "ok"),
    "planted, error": ((bug("no_confirmation"),), "SELECT refuse()", "P0001"),
    "planted, entry": ((bug("any_term"),), "INSERT INTO done VALUES ('planted'); COMMIT", "ok"),
}


@test
def deposed_leader_commits_no_stale_read(c):
    """The raft worker is stopped, so a read that succeeds has taken no round."""
    with contextlib.ExitStack() as stack:
        earlier = begin(c, stack, LEADER)
        read_and_confirm(c, earlier)
        c.lead(1, FOLLOWER)  # the term that is lost below is a later one
        restore_leader(c)
        sessions = {name: begin(c, stack, LEADER, SKIP_LOCKS, *ending[0])
                    for name, ending in ENDINGS.items()}
        late, confirmed = begin(c, stack, LEADER), begin(c, stack, LEADER)
        old = read_and_confirm(c, confirmed)
        first, first_buggy = (stack.enter_context(c.connect(LEADER)) for _ in range(2))
        first_buggy.execute(bug("no_first_round"))
        with deposed(c):
            new = increment(c, FOLLOWER)
            equal((late.value(READ), first_buggy.value("BEGIN; " + READ)), (old, old))
            first.send("BEGIN; " + READ)
            wait_until_waiting(c, LEADER, first)
            for name, session in sessions.items():
                equal(session.value("SAVEPOINT s; " + READ), old)
                session.send(ENDINGS[name][1])
            for name, session in sessions.items():
                if bug("no_confirmation") not in ENDINGS[name][0]:
                    wait_until_waiting(c, LEADER, session)
        equal({name: outcome(session) for name, session in sessions.items()},
              {name: ending[2] for name, ending in ENDINGS.items()})
        equal(first.result(), [(new,)])
        equal(late.value(READ), new)
        fails("40001", late.execute, "INSERT INTO done VALUES ('stale'); COMMIT")
        confirmed.execute("INSERT INTO done VALUES ('confirmed'); COMMIT")
        earlier.execute("COMMIT")
    equal(c.execute(OTHER, "SELECT what FROM done WHERE what <> 'counted' ORDER BY 1"),
          [("confirmed",), ("planted",)])
    equal(c.value(OTHER, "SELECT count(*) FROM far"), "1")
    restore_leader(c)


@test
def errors_are_unchanged_while_the_leader_stays(c):
    with c.connect(LEADER) as session:
        for sqlstate, sql in (("P0001", "SELECT refuse()"),
                              ("23503", "INSERT INTO late_note VALUES (77); COMMIT")):
            session.execute("BEGIN; " + READ)
            session.execute(READ)
            fails(sqlstate, session.execute, sql)
            session.execute("ROLLBACK")


@long_test
def error_is_withheld_if_its_reads_stay_unconfirmed(c):
    with contextlib.ExitStack() as stack:
        session = begin(c, stack, LEADER)
        with paused(c, LEADER, "raft worker"):
            session.execute("SET nodedb.commit_timeout = 100")
            error = fails("57P03", session.execute, "INSERT INTO note VALUES (77)")
            equal((error.table, error.constraint), (None, None))
    restore_leader(c)


@long_test
def outcome_of_a_read_survives_later_lost_terms(c):
    """A node remembers eight lost terms. It then treats all older reads as lost."""
    with contextlib.ExitStack() as stack:
        confirmed, lost, forgotten = (begin(c, stack, LEADER) for _ in range(3))
        read_and_confirm(c, confirmed)
        with deposed(c):
            lost.execute(READ)
            forgotten.execute(READ)
        for number in range(8):
            restore_leader(c)
            if number == 7:
                confirmed.execute("COMMIT")
                fails("40001", lost.execute, "COMMIT")
            session = begin(c, stack, LEADER)
            with deposed(c):
                session.execute(READ)
            fails("40001", session.execute, "COMMIT")
        fails("40001", forgotten.execute, "COMMIT")
    restore_leader(c)


def end_in_both_cases(c, prepare):
    """
    Outcomes of a transaction with a deferred read: at a leader that stays, at a deposed leader, and
    there with the planted bug. prepare(session, name) reads and returns the last statement.
    """
    outcomes = {}
    with contextlib.ExitStack() as stack:
        sessions = {name: stack.enter_context(c.connect(LEADER))
                    for name in ("healthy", "stale", "planted")}
        sessions["planted"].execute(bug("no_confirmation"))
        for session in sessions.values():
            session.execute("BEGIN; " + READ_OBJECT)
        sessions["healthy"].send(prepare(sessions["healthy"], "healthy"))
        outcomes["healthy"] = outcome(sessions["healthy"])
        with deposed(c):
            for name in ("stale", "planted"):
                sessions[name].send(prepare(sessions[name], name))
            outcomes["planted"] = outcome(sessions["planted"])
            wait_until_waiting(c, LEADER, sessions["stale"])
        outcomes["stale"] = outcome(sessions["stale"])
    restore_leader(c)
    return outcomes


@long_test
def deposed_leader_prepares_no_stale_read(c):
    """A transaction that has read a replicated table cannot prepare, so read a large object."""
    def prepare(session, name):
        session.execute(READ_OBJECT)
        return "PREPARE TRANSACTION '%s'" % name

    equal(end_in_both_cases(c, prepare), {"healthy": "ok", "stale": "40001", "planted": "ok"})
    prepared = c.execute(LEADER, "SELECT gid FROM pg_prepared_xacts ORDER BY 1")
    for name, in prepared:
        c.execute(LEADER, "ROLLBACK PREPARED '%s'" % name)
    equal(prepared, [("healthy",), ("planted",)])


@long_test
def foreign_server_commits_no_stale_read(c):
    """The foreign server is a node-local database of another node. It commits before this node."""
    def prepare(session, name):
        session.execute("INSERT INTO bill SELECT '%s' FROM item WHERE id = 1" % name)
        return "COMMIT"

    with Connection(c.dsn(OTHER).replace("dbname=nodedb", "dbname=unrelated")) as other:
        other.execute("CREATE TABLE bill (what text)")
        address = other.execute("SELECT host(inet_server_addr()), inet_server_port()")[0]
        make(c, "CREATE EXTENSION postgres_fdw",
             "CREATE SERVER other FOREIGN DATA WRAPPER postgres_fdw"
             " OPTIONS (host '%s', port '%s', dbname 'unrelated')" % address,
             "CREATE USER MAPPING FOR CURRENT_USER SERVER other OPTIONS (user 'postgres')",
             "CREATE FOREIGN TABLE bill (what text) SERVER other")
        equal(end_in_both_cases(c, prepare), {"healthy": "ok", "stale": "40001", "planted": "ok"})
        equal(other.execute("SELECT what FROM bill ORDER BY 1"), [("healthy",), ("planted",)])


@test
def leadership_transfer_fails_no_transaction(c):
    """The sessions read again and again until the leader changes, so their last reads are open."""
    transfer = ("SELECT nodedb.transfer_leadership(1, node_id) FROM nodedb.nodes"
                " WHERE name = 'node%d'" % FOLLOWER)
    with contextlib.ExitStack() as stack:
        reader, writer = begin(c, stack, LEADER), begin(c, stack, LEADER)
        admin = stack.enter_context(c.connect(LEADER))
        admin.send(transfer)
        while admin.waiting():
            reader.execute(READ)
            writer.execute(READ)
        admin.result()
        restore_leader(c)
        reader.execute("COMMIT")
        writer.execute("INSERT INTO done VALUES ('counted'); COMMIT")


@test
def error_of_a_parallel_worker_is_reported_after_confirmation(c):
    """The worker exits while the session waits for the round. That must not replace its error."""
    with contextlib.ExitStack() as stack:
        session = begin(c, stack, LEADER, "SET parallel_setup_cost = 0",
                        "SET parallel_tuple_cost = 0", "SET min_parallel_table_scan_size = 0",
                        "SET parallel_leader_participation = off")
        query = "SELECT v FROM item WHERE v / 0 = 1"
        equal("Gather" in str(session.execute("EXPLAIN " + query)), True, "a parallel plan")
        with paused(c, LEADER, "raft worker"):
            session.send(query)
            wait_until_waiting(c, LEADER, session)
            poll("the workers to exit", lambda: not local(
                c, LEADER, "SELECT 1 FROM pg_stat_activity WHERE leader_pid = $1", session.pid))
        # The pause may have cost the node its leadership.
        result = outcome(session)
        equal(result in ("22012", "40001"), True, result)
    restore_leader(c)


@long_test
def idle_transaction_is_confirmed_in_the_background(c):
    with contextlib.ExitStack() as stack:
        session = begin(c, stack, LEADER)
        session.execute(READ)
        session.execute("SELECT pg_sleep(2)")  # no other session takes a round meanwhile
        with deposed(c):
            session.execute("COMMIT")
    restore_leader(c)


@test
def level_transaction_takes_one_round_for_each_group(c):
    with contextlib.ExitStack() as stack:
        both = begin(c, stack, FOLLOWER, AT_LEVEL)
        old = both.value(READ)
        one, fresh = (stack.enter_context(c.connect(FOLLOWER)) for _ in range(2))
        one.execute(AT_LEVEL + "; BEGIN; " + READ)
        fresh.execute(AT_LEVEL + "; BEGIN")
        with paused(c, FOLLOWER, "applier") as resume:
            new, new_far = increment(c, LEADER), increment(c, LEADER, "far")
            equal((both.value(READ), one.value(READ)), (old, old))
            for session, sql in ((fresh, READ), (one, READ_FAR)):
                session.send(sql)
                wait_until_waiting(c, FOLLOWER, session)
            resume()
            equal((fresh.result(), one.result()), ([(new,)], [(new_far,)]))
        equal(both.value(READ), new, "what the node has applied meanwhile")


def wait_for_row_lock(c, holder, session):
    session.send("SELECT 1 FROM mutex FOR UPDATE")
    wait_until_waiting(c, FOLLOWER, session, "Lock")
    holder.execute("COMMIT")
    session.result()


@test
def level_transaction_takes_a_new_round_after_a_lock(c):
    """The locks are in group 1 and the change is in group 2, so no lock's index covers it."""
    token = c.value(FOLLOWER, "SELECT nodedb.session_token()")
    cases = {"advisory lock": "SELECT pg_advisory_xact_lock(1)",
             "token": "SELECT nodedb.use_session_token('%s')" % token,
             "row lock of another node": LEADER, "row lock of this node": FOLLOWER}
    for name, case in cases.items():
        for planted in (False, True):
            with contextlib.ExitStack() as stack:
                settings = [AT_LEVEL, bug("no_expiry" if planted else "none")]
                session = begin(c, stack, FOLLOWER, *settings)
                if case in (LEADER, FOLLOWER):
                    # Without cluster locks, the wait is in heap, as it is under a table grant.
                    holder = begin(c, stack, case, *[SKIP_LOCKS] * (case == FOLLOWER))
                    holder.execute("SELECT 1 FROM mutex FOR UPDATE")
                resume = stack.enter_context(paused(c, FOLLOWER, "applier"))
                new = int(increment(c, LEADER, "far"))
                if case in (LEADER, FOLLOWER):
                    wait_for_row_lock(c, holder, session)
                else:
                    session.execute(case)
                session.send(READ_FAR)
                if not planted:
                    wait_until_waiting(c, FOLLOWER, session)
                    resume()
                equal(int(session.result()[0][0]), new - planted, name)
                resume()
                session.execute("COMMIT")


@test
def a_search_for_children_takes_a_new_round_after_a_lock_wait(c):
    """The child is in group 2, so the lock's index does not cover its change."""
    make(c, "CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE child (id int)",
         "SELECT nodedb.place_table('child', 2)",
         "ALTER TABLE child ADD FOREIGN KEY (id) REFERENCES parent",
         "INSERT INTO parent VALUES (1); INSERT INTO child VALUES (1)")
    with c.connect(LEADER) as holder, c.connect(FOLLOWER) as session:
        holder.execute("BEGIN; SELECT FROM parent FOR KEY SHARE")
        session.send("DO 'BEGIN PERFORM FROM child; DELETE FROM parent; END'")
        wait_until_waiting(c, FOLLOWER, session, "Lock")
        with paused(c, FOLLOWER, "applier"):
            overtake(c, LEADER, "UPDATE child SET id = NULL")
            holder.execute("ROLLBACK")
            wait_until_waiting(c, FOLLOWER, session)
        equal(outcome(session), "ok")


@test
def a_function_takes_a_new_round_after_a_lock(c):
    """Its STABLE caller keeps the statement's snapshot."""
    make(c, """
        CREATE FUNCTION far_after(locking text) RETURNS int LANGUAGE plpgsql AS $$ BEGIN
            PERFORM FROM far; EXECUTE locking; RETURN (SELECT v FROM far WHERE id = 1); END $$;
        CREATE FUNCTION far_before() RETURNS int STABLE LANGUAGE plpgsql AS $$ BEGIN
            RETURN (SELECT v FROM far WHERE id = 1); END $$""")
    for locking in "SELECT FROM mutex FOR UPDATE", "SELECT pg_advisory_xact_lock(1)":
        with c.connect(LEADER) as holder, c.connect(FOLLOWER) as session:
            holder.execute("BEGIN;" + locking)
            session.send(f"SELECT far_after('{locking}'), far_before()")
            wait_until_waiting(c, FOLLOWER, session, "Lock")
            with paused(c, FOLLOWER, "applier"):
                new = int(increment(c, LEADER, "far"))
                holder.execute("ROLLBACK")
                wait_until_waiting(c, FOLLOWER, session)
            equal(session.result(), [(str(new), str(new - 1))], locking)


@test
def a_stable_function_keeps_its_snapshot_after_a_wait_for_a_table(c):
    make(c, """CREATE FUNCTION change() RETURNS int STABLE LANGUAGE plpgsql AS $$
        DECLARE old int := (SELECT v FROM item WHERE id = 1);
        BEGIN PERFORM FROM mutex; RETURN (SELECT v FROM item WHERE id = 1) - old; END $$""")
    with c.connect(LEADER) as holder, c.connect(FOLLOWER) as session:
        holder.execute("BEGIN; LOCK mutex; UPDATE item SET v = v + 1")
        session.send("DO 'BEGIN ASSERT change() = 0; END'")
        wait_until_waiting(c, FOLLOWER, session, "Lock")
        holder.execute("COMMIT")
        equal(outcome(session), "ok")


@test
def a_stable_function_keeps_its_snapshot_after_a_lock_wait(c):
    """Each of the two lock waits ends with a change of the row that the function reads."""
    make(c, """
        CREATE TABLE grown (v int);
        CREATE TABLE looked_at (v int);
        CREATE FUNCTION pass(gate int) RETURNS void LANGUAGE plpgsql AS $$ BEGIN
            PERFORM pg_advisory_xact_lock(gate); INSERT INTO looked_at VALUES (0); END $$;
        CREATE FUNCTION look() RETURNS trigger STABLE LANGUAGE plpgsql AS $$ BEGIN
            PERFORM FROM item; RETURN NEW; END $$;
        CREATE FUNCTION growth() RETURNS int STABLE LANGUAGE plpgsql AS $$
            DECLARE old int; passed text;
            BEGIN
                passed := pass(1); old := (SELECT v FROM item WHERE id = 1);
                passed := pass(2); RETURN (SELECT v FROM item WHERE id = 1) - old;
            END $$;
        CREATE FUNCTION check_growth() RETURNS trigger STABLE LANGUAGE plpgsql AS $$ BEGIN
            ASSERT growth() = 0; RETURN NEW; END $$;
        CREATE TRIGGER look BEFORE INSERT ON looked_at FOR EACH ROW EXECUTE FUNCTION look();
        CREATE TRIGGER growth BEFORE INSERT ON grown FOR EACH ROW
            EXECUTE FUNCTION check_growth()""")
    blocked = "SELECT 1 FROM pg_locks WHERE pid = $1 AND objid = $2 AND NOT granted"
    outcomes = {}
    for level in "strong", "transaction", "fenced":
        for caller in "DO 'BEGIN ASSERT growth() = 0; END'", "INSERT INTO grown VALUES (1)":
            with c.connect(FOLLOWER) as holder, c.connect(FOLLOWER) as session:
                holder.execute("SELECT pg_advisory_lock(1), pg_advisory_lock(2)")
                session.execute("SET nodedb.read_consistency = " + level)
                session.send(caller)
                for gate in 1, 2:
                    poll("the lock wait", lambda: local(c, FOLLOWER, blocked, session.pid, gate))
                    holder.execute("UPDATE item SET v = v + 1")
                    holder.execute("SELECT pg_advisory_unlock($1)", gate)
                outcomes[level, caller] = outcome(session)
    equal({case: error for case, error in outcomes.items() if error != "ok"}, {})


@test
def level_transaction_takes_a_new_round_after_lock_table(c):
    """None of these statements waits. The change is in another group than the locked tables."""
    locks = ("mutex IN ACCESS SHARE MODE", "mutex IN ROW SHARE MODE", "mutex IN ROW EXCLUSIVE MODE",
             "done IN SHARE MODE NOWAIT")
    with contextlib.ExitStack() as stack:
        sessions = [begin(c, stack, FOLLOWER, AT_LEVEL) for _ in locks]
        buggy = begin(c, stack, FOLLOWER, AT_LEVEL, bug("no_expiry"))
        for session, lock in zip(sessions + [buggy], locks + locks[:1]):
            session.execute("LOCK TABLE " + lock)
        with paused(c, FOLLOWER, "applier"):
            new = increment(c, LEADER, "far")
            equal(int(buggy.value(READ_FAR)), int(new) - 1)
            for session in sessions:
                session.send(READ_FAR)
                wait_until_waiting(c, FOLLOWER, session)
        equal([session.result() for session in sessions], [[(new,)]] * len(locks))


@test
def level_transaction_confirms_a_missing_parent_and_a_duplicate(c):
    c.execute(LEADER, "INSERT INTO item VALUES (3, 0)")
    with contextlib.ExitStack() as stack:
        child, duplicate, buggy = (begin(c, stack, FOLLOWER, AT_LEVEL, SKIP_LOCKS, bug(name))
                                   for name in ("none", "none", "no_expiry"))
        with paused(c, FOLLOWER, "applier") as resume:
            overtake(c, LEADER, "INSERT INTO item VALUES (2, 0); DELETE FROM item WHERE id = 3")
            fails("23503", buggy.execute, "INSERT INTO note VALUES (2)")
            child.send("INSERT INTO note VALUES (2)")
            duplicate.send("SELECT * FROM item; INSERT INTO item VALUES (3, 0)")
            for session in (child, duplicate):
                wait_until_waiting(c, FOLLOWER, session)
            resume()
            equal((outcome(child), outcome(duplicate)), ("ok", "40001"))
        child.execute("COMMIT; BEGIN; " + READ)
        fails("23503", child.execute, "INSERT INTO note VALUES (77)")
    equal(c.value(OTHER, "SELECT id FROM note"), "2")


main()
