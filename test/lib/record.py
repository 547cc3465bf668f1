"""record: the result and duration of every test program that has run, in build/test-record.jsonl.

Invariants:
1. A result is one line, which is appended when the program ends. An interrupted run therefore
   loses only the programs that were running.
2. A result names the source that it tested. Only a result of the present source lets a resumed run
   leave a program out.
"""
import dataclasses
import hashlib
import json
import os
import subprocess
import time

ROOT = os.path.normpath(os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", ".."))
PATH = os.environ.get("NODEDB_RECORD", os.path.join(ROOT, "build", "test-record.jsonl"))


@dataclasses.dataclass
class Result:
    configuration: str      # such as "PostgreSQL 16, long"
    name: str
    source: str
    passed: int
    failed: int
    skipped: list[str]
    seconds: float
    ended: str


def _git(*arguments: str) -> bytes:
    return subprocess.run(["git", "-C", ROOT, *arguments], stdout=subprocess.PIPE,
                          stderr=subprocess.DEVNULL).stdout


def present_source() -> str:
    """Return the commit and a hash of the uncommitted changes, or "" without a git history."""
    commit = _git("rev-parse", "--short=12", "HEAD").decode().strip()
    changes = _git("diff", "--binary", "HEAD")
    for name in _git("ls-files", "-z", "--others", "--exclude-standard").split(b"\0"):
        if name:
            changes += name + _git("hash-object", "--", os.fsdecode(name))
    return commit + ("+" + hashlib.sha256(changes).hexdigest()[:8] if changes else "")


def read() -> list[Result]:
    """Return all results, oldest first."""
    results = []
    if os.path.exists(PATH):
        with open(PATH, encoding="utf-8") as file:
            for line in file:
                try:
                    results.append(Result(**json.loads(line)))
                except ValueError:
                    pass        # a full disk or a crash has cut this line short
    return results


class Record:
    """The results of one configuration."""

    def __init__(self, configuration: str) -> None:
        self.configuration = configuration
        self.source = present_source()
        self.latest = {r.name: r for r in read() if r.configuration == configuration}

    def add(self, name: str, passed: int, failed: int, skipped: list[str], seconds: float) -> None:
        result = Result(self.configuration, name, self.source, passed, failed, skipped,
                        round(seconds, 1), time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()))
        self.latest[name] = result
        os.makedirs(os.path.dirname(PATH), exist_ok=True)
        with open(PATH, "a+b") as file:
            file.seek(max(0, file.tell() - 1))
            separator = b"" if file.read() in (b"", b"\n") else b"\n"
            file.write(separator + json.dumps(dataclasses.asdict(result)).encode() + b"\n")

    def has_passed(self, name: str) -> bool:
        """Return whether the program's last run passed, on whatever source."""
        return name in self.latest and not self.latest[name].failed

    def is_done(self, name: str) -> bool:
        """Return whether the program's last run passed on the present source."""
        return self.has_passed(name) and self.latest[name].source == self.source != ""
