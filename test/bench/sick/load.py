"""Clients that run short READ COMMITTED transactions on shared rows, through HAProxy.

Each client is a host with one connection, which it replaces every few seconds and after an error,
as a pool does. It never retries a transaction. If a transaction stalls, the client continues on a
new connection, but the stalled transaction still counts when it ends.
"""
import dataclasses
import itertools
import random
import threading
import time
from typing import Any, Optional

import documented
import pq

from .site import ACCOUNTS

INTERVAL_SECONDS = 1 / 15
CONNECTION_SECONDS = 3
PATIENCE_SECONDS = 2
ANSWER_SECONDS = 30
FAILURES = (pq.Error, TimeoutError)

_ids = itertools.count(1)


def transact(session: pq.Connection) -> int:
    """Commit one transaction, and return the ID of its row in the journal."""
    account, row = random.randint(1, ACCOUNTS), next(_ids)
    for statement in ("BEGIN",
                      f"SELECT balance FROM account WHERE id = {random.randint(1, ACCOUNTS)}",
                      f"UPDATE account SET balance = balance + 1 WHERE id = {account}",
                      f"INSERT INTO journal VALUES ({account}, {row}, repeat('x', 1000))",
                      "COMMIT"):
        session.send(statement)
        session.result(ANSWER_SECONDS)
    return row


@dataclasses.dataclass
class Client:
    dsn: str
    node: int = 0   # of the latest connection, to which HAProxy also sends the next one
    thread: Optional[threading.Thread] = None
    busy_since: Optional[float] = None


class Load:
    """The clients run inside the `with` block. Its exit waits for their last transactions."""

    def __init__(self, hosts: list[str], port: int) -> None:
        self.commits: list[tuple[float, int]] = []      # the time and the row
        self.errors: list[tuple[int, str]] = []         # the node and the message
        self.clients = [Client(f"host={host} port={port} dbname=nodedb user=app") for host in hosts]
        self._threads: list[threading.Thread] = []
        self._stop = threading.Event()
        self._supervisor = threading.Thread(target=self._replace_stalled, daemon=True)

    def __enter__(self) -> "Load":
        for client in self.clients:
            self._start(client)
        self._supervisor.start()
        return self

    def __exit__(self, *_: Any) -> None:
        self._stop.set()
        self._supervisor.join()
        for thread in self._threads:
            thread.join()

    def rate(self, begin: float, end: float) -> float:
        return sum(begin <= at < end for at, _ in self.commits) / (end - begin)

    def _start(self, client: Client) -> None:
        client.busy_since = None
        client.thread = threading.Thread(target=self._run, args=(client,), daemon=True)
        self._threads.append(client.thread)
        client.thread.start()

    def _replace_stalled(self) -> None:
        while not self._stop.wait(0.05):
            for client in self.clients:
                since = client.busy_since
                if since is not None and time.monotonic() - since > PATIENCE_SECONDS:
                    self._start(client)

    def _is_current(self, client: Client) -> bool:
        return not self._stop.is_set() and client.thread is threading.current_thread()

    def _run(self, client: Client) -> None:
        while self._is_current(client):
            node = client.node
            client.busy_since = time.monotonic()
            try:
                with pq.Connection(client.dsn, ANSWER_SECONDS) as session:
                    session.send("SELECT host(inet_server_addr())")
                    node = documented.node_number(session.result(ANSWER_SECONDS)[0][0])
                    if self._is_current(client):
                        client.node = node
                    self._use_connection(client, session)
            except FAILURES as error:
                self.errors.append((node, str(error)))
                time.sleep(INTERVAL_SECONDS)

    def _use_connection(self, client: Client, session: pq.Connection) -> None:
        end = time.monotonic() + CONNECTION_SECONDS * random.uniform(0.75, 1.25)
        while self._is_current(client) and time.monotonic() < end:
            client.busy_since = began = time.monotonic()
            row = transact(session)
            self.commits.append((time.monotonic(), row))
            time.sleep(max(0, began + INTERVAL_SECONDS - time.monotonic()))
