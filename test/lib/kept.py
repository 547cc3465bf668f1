"""kept: reuse sessions for simple read-only queries, because connecting costs much more than these
queries do. The code calls such a query a question.

Invariants:
1. Each thread has its own sessions, which end with the thread.
2. A session is not reused if the server has closed it or is paused.
3. A query whose result may depend on the session's state is not a question.
"""
import re
import select
import threading

import pq

_QUESTION = re.compile(r"\s*(SELECT|WITH)\b[^;]*\bFROM\b[^;]*;?\s*$", re.I)
_OF_THE_SESSION = re.compile(
    r"nextval|currval|lastval|setval|set_config|current_setting|pg_settings|advisory|backend_pid"
    r"|temp|random|INSERT|UPDATE|DELETE|nodedb\.\w+\(", re.I)
_HARMLESS = re.compile(r"nodedb\.(applied_index|continue_from|shard_of|table_group)\(", re.I)


def is_question(sql):
    """Does any session of the same settings give the same answer?"""
    return bool(_QUESTION.match(sql)) and not _OF_THE_SESSION.search(_HARMLESS.sub("(", sql))


class Kept(threading.local):
    """The sessions of each thread, by what they were asked for with."""

    def __init__(self):
        self.sessions = {}

    def get(self, key, connect):
        session = self.sessions.pop(key, None)
        # An idle session hears nothing but its end, or settings that changed.
        if session and select.select([session.fileno()], [], [], 0)[0]:
            session.close()
            session = None
        session = session or connect()
        self.sessions[key] = session
        return session

    def ask(self, key, connect, sql, *params):
        session = self.get(key, connect)
        try:
            return session.execute(sql, *params)
        except BaseException as error:
            if not isinstance(error, pq.Error) or error.sqlstate[:2] in ("08", "57"):
                self.sessions.pop(key).close()
            raise

    def forget(self, *keys):
        for key in keys or list(self.sessions):
            if key in self.sessions:
                self.sessions.pop(key).close()
