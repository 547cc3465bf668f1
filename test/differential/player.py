"""Play a script on the plain server, replay it on the subject, and find the first difference.

The oracle makes any script deterministic, whether it was generated, shrunk or written by hand.

Invariants:
1. A step begins only after every earlier step has completed or waits for a lock.
2. No step can wake two sessions that then race. If a new waiter would make that possible, the
   player cancels its statement.
3. No deadlock timer expires by itself. If a new waiter closes a cycle, it alone gets a short
   deadlock_timeout in the replay and is therefore the victim.
4. If a step leads to a race or a cycle in any other way, the script ends before that step.
5. A script ends by committing all open transactions.
"""
import collections
import dataclasses
import itertools
import re

import pq
import script
from interleave import query
from script import SESSIONS, SETUP, Step

CONF = ["deadlock_timeout = 10min"]
CANCEL = "(cancel)"
WAITS = "waits"
DEADLOCK = "ERROR 40P01"
# A step that should complete may wait for locks this long. This allows for queue-reordering.
PATIENCE_SECONDS = 2


@dataclasses.dataclass
class Move:
    """A step, and then the outcome or WAITS for each session that was running a statement."""
    step: Step
    outcomes: dict
    # For some sessions: the name of an intended difference, and a pattern of the other outcomes
    # that it permits.
    permitted: dict = dataclasses.field(default_factory=dict)

    def allows(self, name, outcome):
        """Return the name of the intended difference that explains the outcome, or None."""
        reason, pattern = self.permitted.get(name, (None, None))
        return reason if reason and re.fullmatch(pattern, outcome) else None


@dataclasses.dataclass
class Trace:
    setup: list
    moves: list = dataclasses.field(default_factory=list)
    contents: dict = None
    counts: collections.Counter = dataclasses.field(default_factory=collections.Counter)

    def steps(self, move_count=None):
        return self.setup + [m.step for m in self.moves[:move_count] if m.step.sql != CANCEL]


@dataclasses.dataclass
class Difference:
    move_count: int     # the number of moves that had begun
    subject: str        # a session, the setup or a table
    expected: str
    found: str
    allowed_as: str = None

    def kind(self):
        """Return what shrinking must preserve."""
        return tuple(text[:len(DEADLOCK)] if text.startswith("ERROR") else text == WAITS
                     for text in (self.expected, self.found))


class _Race(Exception):
    pass


def _format_rows(rows):
    return " ".join(sorted("(%s)" % ",".join(value or "" for value in row) for row in rows))


def _outcome(session):
    if session.error():
        return "ERROR " + session.error().sqlstate
    columns, rows, count = session.results[-1]
    return (_format_rows(rows) or "no rows") if columns else "ok %d" % count if count else "ok"


class _Player:
    """Reuses its connections as long as scripts run to their end."""

    def __init__(self, site):
        self.site = site
        self.clean = False

    def _set_up(self, setup):
        if not self.clean:
            self.site.reset()
            self.sessions = {name: self.site.connect(name, self.site.node_of(i))
                             for i, name in enumerate(SESSIONS)}
            self.readers = {node: self.site.connect(SETUP, node) for node in self.site.servers}
        self.clean = False
        self.readers[1].run("; ".join(["DROP SCHEMA public CASCADE", "CREATE SCHEMA public"]
                                      + [step.sql for step in setup]))

    def _contents(self, node):
        reader, contents = self.readers[node], {}
        reader.run("SELECT relname FROM pg_class WHERE relkind = 'r' "
                   "AND relnamespace = 'public'::regnamespace")
        for table, in reader.results[0][1]:
            reader.run("SELECT * FROM " + table)
            contents[table] = _outcome(reader)
        return contents


class Oracle(_Player):
    def record(self, setup, steps):
        """Play the steps and return their Trace. `steps` may be a generator that uses state_of."""
        try:
            return self._record(setup, steps)
        except _Race:
            steps = self.trace.steps(self.safe_move_count)[len(setup):]
        while True:
            try:
                trace = self._record(setup, steps)
                trace.counts["scripts cut before a race"] += 1
                return trace
            except _Race:       # one of the final COMMITs leads to a race
                steps = steps[:-1]

    def state_of(self, name):
        if name in self.running:
            return "waiting"
        session = self.sessions[name]
        if not session.connection.in_transaction:
            return "idle"
        return "failed" if session.error() else "open"

    def _record(self, setup, steps):
        self._set_up(setup)
        self.trace = Trace(setup)
        self.running = {}                                   # session name -> SQL
        self.history = {name: [] for name in SESSIONS}      # the SQL of its open transaction
        for step in itertools.chain(steps, self._final_commits()):
            self.safe_move_count = len(self.trace.moves)
            if step.session in self.running:
                continue
            if script.is_schema_change(step.sql) and any(
                    script.is_schema_change(sql) for name in SESSIONS if name != step.session
                    for sql in self.history[name]):
                self.trace.counts["steps skipped for serialized-ddl"] += 1
                continue
            if self._needs_snapshot(step.session) and not script.reads_rows(step.sql) \
                    and step.sql not in ("COMMIT", "ROLLBACK"):
                self.trace.counts["steps skipped for snapshot-later"] += 1
                continue
            self._play(step)
        self.trace.contents = self._contents(1)
        self.clean = True
        return self.trace

    def _final_commits(self):
        while names := [name for name in SESSIONS if self.state_of(name) in ("open", "failed")]:
            yield Step(names[0], "COMMIT")

    def _needs_snapshot(self, name):
        """Return whether the session's next statement is the first in REPEATABLE READ."""
        return len(self.history[name]) == 1 and "REPEATABLE READ" in self.history[name][0]

    def _play(self, step):
        session, takes_snapshot = self.sessions[step.session], self._needs_snapshot(step.session)
        self.running[step.session] = step.sql
        self.history[step.session].append(step.sql)
        session.start(step.sql)
        self.trace.counts["steps"] += 1
        waits = self._observe(step)
        if session in waits:
            self.trace.counts["waits"] += 1
            if session in _ancestors(session, waits):
                if not self._is_hard_cycle(waits):
                    raise _Race()
                # Canceling has the same effect on the transaction as the deadlock error.
                closing_move = self.trace.moves.pop()
                session.connection.cancel()
                session.completes()
                waits = self._observe(step)
                self.trace.moves[-1].outcomes[step.session] = DEADLOCK
                self.trace.moves[-1].permitted.update(closing_move.permitted)
                self.trace.counts["deadlocks"] += 1
            elif (self._may_race(waits) or self._waits_behind_second_strong_lock(session)
                  # snapshot-later:
                  or takes_snapshot and self._awaited_lock(session)[0] == "relation"):
                session.connection.cancel()
                session.completes()
                waits = self._observe(Step(step.session, CANCEL))
                self.trace.counts["canceled waits"] += 1
        if any(waiter in _ancestors(waiter, waits) for waiter in waits) or self._may_race(waits):
            raise _Race()

    def _observe(self, step):
        """Add a move to the trace, and return {waiter: its blockers}."""
        waits = self.site.settle([self.sessions[name] for name in self.running])
        move = Move(step, {})
        for name in sorted(self.running, key=lambda name: name != step.session):
            session = self.sessions[name]
            if session in waits:
                move.outcomes[name] = WAITS
                if self._may_wait_for_existing_key(session, waits[session]):
                    skipped = "|no rows" * ("DO NOTHING" in self.running[name])
                    move.permitted[name] = ("existing-key-at-once", "ERROR 23505" + skipped)
                if self._waits_behind_second_strong_lock(session):
                    move.permitted[name] = ("second-strong-lock", ".*")
            else:
                move.outcomes[name] = _outcome(session)
                if move.outcomes[name] == "ERROR 40001" and len(self.history[name]) == 1:
                    move.permitted[name] = ("statement-retry", ".*")
                if move.outcomes[name] == "ERROR 55P03" and self._nowait_meets_own_waiter(name):
                    move.permitted[name] = ("nowait-of-holder", "ok")
                del self.running[name]
                if not session.connection.in_transaction:
                    self.history[name] = []
        self.trace.moves.append(move)
        return waits

    def _awaited_lock(self, session):
        return query(self.site.monitors[1], "SELECT locktype, relation, transactionid "
                     "FROM pg_locks WHERE pid = $1 AND NOT granted", session.pid)[0]

    def _waits_behind_second_strong_lock(self, waiter):
        """Return whether it queues behind a request that itself waits for another strong lock."""
        return bool(query(self.site.monitors[1], """
            WITH strong AS (SELECT * FROM pg_locks WHERE locktype = 'relation' AND mode NOT IN
                            ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock'))
            SELECT 1 FROM pg_locks own JOIN strong first USING (relation)
                JOIN strong second USING (relation)
            WHERE own.pid = $1 AND NOT own.granted AND NOT second.granted
                AND second.pid = ANY (pg_blocking_pids($1))
                AND first.pid = ANY (pg_blocking_pids(second.pid))""", waiter.pid))

    def _nowait_meets_own_waiter(self, name):
        """Return whether LOCK NOWAIT may have met a session that waits for an earlier lock."""
        sql = self.running[name]
        waited = self.trace.moves[-1].outcomes if self.trace.moves else {}
        return (sql.startswith("LOCK") and WAITS in waited.values()
                and any(script.families(sql) & script.families(earlier)
                        for earlier in self.history[name][:-1]))

    def _may_wait_for_existing_key(self, waiter, blockers):
        """Return whether the waiter may be adding a key that a blocker's UPDATE has kept."""
        sql = self.running[waiter.name]
        return (script.may_add_key(sql) and self._awaited_lock(waiter)[0] == "transactionid"
                and any(script.may_update_and_keep_key(earlier)
                        and script.families(sql) & script.families(earlier)
                        for blocker in blockers for earlier in self.history[blocker.name]))

    def _is_hard_cycle(self, waits):
        """Return whether PostgreSQL can resolve the waiters' cycle only by an error.

        If no two sessions wait for the same lock, there is no queue that it could reorder.
        """
        locks = [self._awaited_lock(waiter) for waiter in waits]
        return len(set(locks)) == len(locks) and all(lock[0] != "tuple" for lock in locks)

    def _may_race(self, waits):
        """Return whether one step could wake two waiters whose order would affect the outcome."""
        for first, second in itertools.combinations(waits, 2):
            statements = self.running[first.name], self.running[second.name]
            if not (_ancestors(first, waits) & _ancestors(second, waits)
                    and script.may_interact(*statements)):
                continue
            # A tuple lock is only a place in a row's queue, and its holder gives it up on waking.
            in_sequence = any(ahead in waits[behind] and self._awaited_lock(behind)[0] != "tuple"
                              for ahead, behind in ((first, second), (second, first)))
            if not in_sequence and not all(map(script.is_passive, statements)):
                return True
        return False


def _ancestors(waiter, waits):
    """Return the sessions that the waiter waits for, directly or through other waiters."""
    found, queue = set(), [waiter]
    while queue:
        new = waits.get(queue.pop(), set()) - found
        found |= new
        queue += new
    return found


class Subject(_Player):
    def replay(self, trace, patience=PATIENCE_SECONDS):
        """Follow the trace. Return the first Difference, or None."""
        try:
            self._set_up(trace.setup)
        except (pq.Error, TimeoutError) as error:
            return Difference(0, SETUP, "ok", _describe(error))
        for count, move in enumerate(trace.moves, 1):
            name = move.step.session
            try:
                self._start(move)
                # Completions come first, because they decide who still waits.
                for name in sorted(move.outcomes, key=lambda name: move.outcomes[name] == WAITS):
                    session, expected = self.sessions[name], move.outcomes[name]
                    waits = (session.waits() if expected == WAITS
                             else not session.completes(patience))
                    found = WAITS if waits else _outcome(session)
                    if found != expected:
                        allowed_as = move.allows(name, found)
                        if not waits and session.error():
                            found = _describe(session.error())
                        return Difference(count, name, expected, found, allowed_as)
            except (pq.Error, TimeoutError) as error:
                return Difference(count, name, move.outcomes[name], _describe(error))
        for node in self.readers:
            try:
                contents = self._contents(node)
            except (pq.Error, TimeoutError) as error:
                return Difference(len(trace.moves), "node %d" % node, "ok", _describe(error))
            for table in sorted({*contents, *trace.contents}):
                if contents.get(table) != trace.contents.get(table):
                    return Difference(len(trace.moves), "table %s on node %d" % (table, node),
                                      trace.contents.get(table, "missing"),
                                      contents.get(table, "missing"))
        self.clean = True
        return None

    def _start(self, move):
        session = self.sessions[move.step.session]
        if move.step.sql == CANCEL:
            session.connection.cancel()
            return
        if move.outcomes[session.name] == DEADLOCK:
            session.run("SET LOCAL deadlock_timeout = 20")
        session.start(move.step.sql)


def _describe(error):
    if isinstance(error, pq.Error):
        return "ERROR %s: %s" % (error.sqlstate, str(error).splitlines()[0].split(":  ", 1)[-1])
    return "TIMEOUT: %s" % error
