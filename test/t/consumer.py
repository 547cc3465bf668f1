"""consumer: a client of logical replication, which can confirm any position."""
from __future__ import annotations

import contextlib
import ctypes
import os
import re
import struct
import subprocess
from typing import Any, Iterable, Iterator

from harness import poll, skip
from postgres import BIN
import pq

COPY_BOTH = 8
get_copy_data = pq._declare("PQgetCopyData", pq._I, pq._P, ctypes.POINTER(pq._P), pq._I)
put_copy_data = pq._declare("PQputCopyData", pq._I, pq._P, pq._S, pq._I)
put_copy_end = pq._declare("PQputCopyEnd", pq._I, pq._P, pq._S)
flush = pq._declare("PQflush", pq._I, pq._P)


def number(lsn: str) -> int:
    high, low = lsn.split("/")
    return int(high, 16) << 32 | int(low, 16)


def ids(texts: Iterable[str]) -> list[int]:
    """The column `id` in the output of test_decoding or wal2json."""
    found = (re.search(r'(?:id\[integer\]:|"columnvalues":\[|"value":)(\d+)', text)
             for text in texts)
    return [int(match[1]) for match in found if match]


class Stream(pq.Connection):
    def __init__(self, c: Any, node: int) -> None:
        super().__init__(c.dsn(node) + " replication=database", 60)

    def start(self, slot: str, position: int = 0, options: str = "") -> None:
        self.send("START_REPLICATION SLOT %s LOGICAL %X/%X %s"
                  % (slot, position >> 32, position % 2 ** 32, options))
        result = pq._get_result(self._conn)
        if pq._result_status(result) != COPY_BOTH:
            self._take(result)

    def read_until(self, last_id: int) -> list[tuple[int, str]]:
        """Return the position and text of each message, up to the commit of that row."""
        messages: list[tuple[int, str]] = []
        buffer = pq._P()

        def is_complete() -> bool:
            pq._consume(self._conn)
            while (size := get_copy_data(self._conn, ctypes.byref(buffer), 1)) > 0:
                data = ctypes.string_at(buffer, size)
                pq._freemem(buffer)
                if data[:1] == b"w":
                    messages.append((struct.unpack(">Q", data[1:9])[0], data[25:].decode()))
                    if (messages[-1][1].startswith(("COMMIT", "{"))
                            and last_id in ids(text for _, text in messages)):
                        return True
            return False
        poll("row %d" % last_id, is_complete, 20)
        return messages

    def confirm(self, position: int) -> None:
        reply = b"r" + struct.pack(">QQQQB", position, position, position, 0, 0)
        put_copy_data(self._conn, reply, len(reply))
        flush(self._conn)

    def stop(self) -> None:
        """End the stream by the protocol, so that the walsender has read every confirmation.

        If the connection is only closed, PostgreSQL's walsender can fail to send and exit first.
        """
        buffer = pq._P()
        put_copy_end(self._conn, None)
        flush(self._conn)
        while get_copy_data(self._conn, ctypes.byref(buffer), 0) > 0:
            pq._freemem(buffer)
        self.result(60)


def several_hosts(c: Any, *nodes: int) -> str:
    """A connection string that lists these nodes in order."""
    servers = [c.servers[i] for i in nodes]
    return "host=%s port=%s dbname=%s user=postgres" % (
        ",".join(s.host for s in servers), ",".join(str(s.port) for s in servers),
        servers[0].database)


def wait_until_idle(c: Any) -> None:
    poll("idle slots", lambda: not any(
        c.execute(node, "SELECT FROM pg_replication_slots WHERE active") for node in c))


@contextlib.contextmanager
def new_slot(c: Any, name: str, plugin: str = "test_decoding") -> Iterator[str]:
    c.execute(1, "CALL nodedb.create_slot($1, $2)", name, plugin)
    yield name
    c.execute(1, "SELECT nodedb.drop_slot($1)", name)


def allow_wal2json(c: Any) -> None:
    """Skips the test if the plugin is missing."""
    directory = subprocess.check_output([BIN + "/pg_config", "--pkglibdir"], text=True).strip()
    if not os.path.exists(directory + "/wal2json.so"):
        skip("wal2json is not installed")
    for node in c:
        if c.value(node, "SELECT current_setting('output_plugin_libraries', true)") is not None:
            c.execute(node, "ALTER SYSTEM SET output_plugin_libraries = pgoutput, test_decoding,"
                      " wal2json")
            c.execute(node, "SELECT pg_reload_conf()")
            poll("the list", lambda: "wal2json" in c.value(node, "SHOW output_plugin_libraries"))
