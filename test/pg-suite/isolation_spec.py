"""Parse the spec files of PostgreSQL's isolationtester (src/test/isolation/README).

test/isolation/spec.py reads nodedb's dialect of this language, which names a node for each session
and has neither implicit permutations nor `notices` markers.
"""
import dataclasses
import re

_TOKEN = re.compile(r'\s+|#[^\n]*|\{(?P<sql>.*?)\}|"(?P<name>[^"]*)"|(?P<word>\w+|[(),*])', re.S)


@dataclasses.dataclass
class SessionSpec:
    name: str
    setup: str = ""
    teardown: str = ""


@dataclasses.dataclass(eq=False)
class Step:
    """One occurrence of a step in a permutation, with its markers."""
    name: str
    session: str
    sql: str
    at_once: bool = False                                       # (*)
    after: list = dataclasses.field(default_factory=list)       # (step)
    notices: list = dataclasses.field(default_factory=list)     # (step notices count)


class Spec:
    """`permutations` maps the step names of each permutation, joined by spaces, to its steps."""

    def __init__(self, text):
        self.setups, self.teardown, self.sessions = [], "", []
        self.steps, self.permutations = {}, {}
        self._tokens = [(m.lastgroup, m[m.lastgroup]) for m in _TOKEN.finditer(text) if m.lastgroup]
        self._tokens.reverse()
        while self._accept("setup"):
            self.setups.append(self._next())
        if self._accept("teardown"):
            self.teardown = self._next()
        while self._accept("session"):
            self._read_session()
        permutations = []
        while self._accept("permutation"):
            permutations.append([])
            while self._tokens and self._tokens[-1] != ("word", "permutation"):
                permutations[-1].append(self._read_marked_step())
        if self._tokens:
            raise ValueError("unexpected %r in a spec" % self._next())
        for steps in permutations or _interleavings(
                [[step for step in self.steps.values() if step.session == session.name]
                 for session in self.sessions]):
            self.permutations[" ".join(step.name for step in steps)] = steps

    def _next(self):
        return self._tokens.pop()[1]

    def _accept(self, word):
        return self._tokens[-1:] == [("word", word)] and self._next()

    def _read_session(self):
        session = SessionSpec(self._next())
        self.sessions.append(session)
        if self._accept("setup"):
            session.setup = self._next()
        while self._accept("step"):
            name = self._next()
            self.steps[name] = Step(name, session.name, self._next())
        if self._accept("teardown"):
            session.teardown = self._next()

    def _read_marked_step(self):
        step = dataclasses.replace(self.steps[self._next()], after=[], notices=[])
        if self._accept("("):
            while not self._accept(")"):
                name = self._next()
                if name == "*":
                    step.at_once = True
                elif self._accept("notices"):
                    step.notices.append((self.steps[name].session, int(self._next())))
                else:
                    step.after.append(name)
                self._accept(",")
        return step


def _interleavings(sequences):
    if not any(sequences):
        yield []
    for i, steps in enumerate(sequences):
        if steps:
            for rest in _interleavings(sequences[:i] + [steps[1:]] + sequences[i + 1:]):
                yield [steps[0]] + rest
