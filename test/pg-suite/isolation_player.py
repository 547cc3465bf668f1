"""Play a permutation of an isolation spec on a plain server, and replay it on another site.

The plain server's run follows isolationtester and yields a trace: which step was sent, and which
steps then completed or waited. The replay checks each event of the trace in turn.

Invariants:
1. The replay requires a step to wait only if the wait cannot end by itself. That excludes the time
   during which a step marked (*) is active, and waits that a timer ends, as in a deadlock.
2. The replay stops at the first step that waits or fails on only one side, because the later steps
   would only repeat that difference. It continues after other differences.
3. A difference names its step but not its position in the trace, which can depend on timing.
"""
import dataclasses
import re
import time

import pq
from interleave import STEP_SECONDS, pause

# A step that should complete may wait for locks this much longer than it took on the plain server.
PATIENCE_SECONDS = 2
SEND, WAITS, MAY_WAIT, COMPLETES = "send", "waits", "may wait", "completes"


@dataclasses.dataclass
class Event:
    kind: str
    step: object
    output: list = None     # of COMPLETES
    seconds: float = 0      # of COMPLETES: the time since the latest SEND


def without_messages(lines):
    """Reduce errors to their SQLSTATEs, because their messages name nodes and processes."""
    return [re.sub(r"ERROR:  .* \((\w{5})\)$", r"ERROR \1", line) for line in lines]


def _errors(lines):
    return [line for line in without_messages(lines) if line.startswith("ERROR ")]


def _error_line(error):
    message = re.sub(r"^\w+: +| \(\w{5}\)$", "", str(error).splitlines()[0])
    return "ERROR:  %s (%s)" % (message, error.sqlstate)


def _output(session, step):
    """Describe a completed step. Row order counts only if the step asks for an order."""
    lines = [notice.splitlines()[0] for notice in session.connection.notices]
    for result in session.results:
        if isinstance(result, pq.Error):
            lines.append(_error_line(result))
            continue
        columns, rows, count = result
        rows = ["|".join("NULL" if value is None else value for value in row) for row in rows]
        lines += rows if "ORDER BY" in step.sql.upper() else sorted(rows)
        if columns or count:
            lines.append("(%d row%s)" % (count, "" if count == 1 else "s"))
    lines += ["NOTIFY %s %r" % pair for pair in session.connection.notifications()]
    lines = [re.sub(r"\b(pg_toast_|pg_temp_|OID )\d+", r"\1N", line) for line in lines]
    return [line.replace("\n", "\\n").rstrip() for line in lines]


class Player:
    """Plays the permutations of one spec on one site, and reuses its connections."""

    def __init__(self, site, name, spec):
        self.site, self.name, self.spec = site, name, spec
        self.control, self.sessions = None, {}

    def reset(self):
        """Clean up after a permutation that did not reach the end of its teardown."""
        self.control, self.sessions = None, {}
        self.site.reset()

    def _set_up(self):
        if not self.control:
            self.control = self.site.connect("setup", 1)
            for i, session in enumerate(self.spec.sessions):
                self.sessions[session.name] = self.site.connect(
                    session.name, self.site.node_of(i),
                    "application_name=isolation/%s/%s" % (self.name, session.name))
        for sql in self.spec.setups:
            self.control.run(sql)
        for session in self.spec.sessions:
            if session.setup:
                self.sessions[session.name].run(session.setup)

    def tear_down(self):
        """Leave no state behind, so that a result does not depend on the sample."""
        try:
            for session in self.spec.sessions:
                if session.teardown:
                    self.sessions[session.name].run(session.teardown)
            for session in self.sessions.values():
                if session.connection.in_transaction:
                    session.run("ROLLBACK")
            if self.spec.teardown:
                self.control.run(self.spec.teardown)
            for session in self.sessions.values():
                session.run("DISCARD ALL")
                session.connection.notifications()
        except (pq.Error, TimeoutError):
            self.reset()

    def record(self, steps):
        """Play the steps on a plain server and return the trace."""
        self._set_up()
        trace = _Recorder(self.site, self.sessions).play(steps)
        self.tear_down()
        return trace

    def replay(self, trace, never_waiting=()):
        """Follow the trace. Return the lines that describe the differences, if there are any.

        never_waiting names the steps that are known to wait on the plain server only. They are
        awaited, because a probe could mistake a short wait for other nodes for the missing one.
        """
        differences, position = {}, {e.step: i for i, e in enumerate(trace) if e.kind == SEND}
        try:
            self._set_up()
        except (pq.Error, TimeoutError) as error:
            self.reset()
            return [" setup", "+" + (_error_line(error) if isinstance(error, pq.Error)
                                     else str(error))]
        for event in trace:
            expected, found = self._check(event, never_waiting)
            if without_messages(expected) != without_messages(found):
                differences[event.step] = ([" step " + event.step.name]
                                           + ["-" + line for line in expected]
                                           + ["+" + line for line in found])
                if (event.kind != COMPLETES or self.sessions[event.step.session].running()
                        or _errors(expected) != _errors(found)):
                    self.reset()
                    break
        else:
            self.tear_down()
        return [line for step in sorted(differences, key=position.get)
                for line in differences[step]]

    def _check(self, event, never_waiting):
        """Return what the plain server did and what this site does, as lists of lines."""
        session = self.sessions[event.step.session]
        expected = {WAITS: ["<waiting>"], COMPLETES: event.output}.get(event.kind, [])
        try:
            if event.kind == SEND:
                session.start(event.step.sql)
            elif event.kind == MAY_WAIT:
                session.waits()
            elif (session.waits() if event.kind == WAITS and event.step.name not in never_waiting
                  else not session.completes(event.seconds + PATIENCE_SECONDS)):
                return expected, ["<waiting>"]
            else:
                return expected, _output(session, event.step)
        except TimeoutError:
            return expected, ["<neither completes nor waits for a lock>"]
        except pq.Error as error:
            return expected, [_error_line(error)]
        return [], []


class _Recorder:
    """Runs one permutation on a plain server, by the rules of isolationtester."""

    def __init__(self, site, sessions):
        self.site, self.sessions = site, sessions
        self.trace = []
        self.running = []       # steps that the server has not completed
        self.active = []        # steps that are running, or that a marker holds back
        self.notice_goals = {}
        self.earlier_notices = dict.fromkeys(sessions, 0)
        self.sent_at = 0

    def play(self, steps):
        for step in steps:
            self._await(lambda other: other.session == step.session)
            self.notice_goals[step] = [(name, self._notice_count(name) + count)
                                       for name, count in step.notices]
            self.earlier_notices[step.session] = self._notice_count(step.session)
            self.sessions[step.session].start(step.sql)
            self.sent_at = time.monotonic()
            self.trace.append(Event(SEND, step))
            self.running.append(step)
            self.active.append(step)
            self._observe()
            kind = MAY_WAIT if any(other.at_once for other in self.active + [step]) else WAITS
            self.trace += [Event(kind, other) for other in self.running]
        self._await(lambda other: True)
        return self.trace

    def _notice_count(self, name):
        return self.earlier_notices[name] + len(self.sessions[name].connection.notices)

    def _is_held_back(self, step):
        return (any(other.name in step.after for other in self.active)
                or any(self._notice_count(name) < goal for name, goal in self.notice_goals[step]))

    def _observe(self):
        """Add the steps that complete to the trace, and return them."""
        waits = self.site.settle([self.sessions[step.session] for step in self.running])
        completed = [step for step in self.running if self.sessions[step.session] not in waits]
        # The newest step comes first, because it is the cause of what happens to the others.
        for step in completed[-1:] + completed[:-1]:
            self.running.remove(step)
            self.trace.append(Event(COMPLETES, step, _output(self.sessions[step.session], step),
                                    time.monotonic() - self.sent_at))
        for _ in list(self.active):
            self.active = [s for s in self.active if s in self.running or self._is_held_back(s)]
        return completed

    def _await(self, is_wanted):
        """Wait for active steps without sending another one, so only a timer can end them."""
        began = time.monotonic()
        while any(map(is_wanted, self.active)):
            if time.monotonic() - began > STEP_SECONDS:
                raise TimeoutError("the permutation does not end on the plain server")
            pause([self.sessions[step.session] for step in self.running], began)
            completed = self._observe()
            for event in reversed(self.trace):
                if event.kind == SEND:
                    break
                if event.kind == WAITS and event.step in completed:
                    event.kind = MAY_WAIT
