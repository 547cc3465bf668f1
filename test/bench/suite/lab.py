"""What a measurement works with: the systems, their data, interleaved rounds and the results.

A system is created, restarted and loaded only when a measurement needs that. A failed measurement
is recorded, and its systems are killed and restarted for the next one.
"""
import dataclasses
import glob
import os
import re
import shutil
import time
import traceback
from typing import Callable, Iterator, Sequence, TypeVar

from . import processes
from .clients import ClientError, Dataset
from .galera import Galera
from .hardware import Hardware
from .results import MEMORY_LIMIT_MB, Figure, Measured, Results, format_number
from .systems import Nodedb, NodedbPair, NodedbWithoutTls, Plain, Postgres, Streaming, System

KINDS: Sequence[type[System]] = (Nodedb, Streaming, Galera, Plain, NodedbPair, NodedbWithoutTls)
MEMORY_SETTINGS = ("shared_buffers = 512MB",)
MEMORY_SAMPLE_INTERVAL_S = 0.2
SystemT = TypeVar("SystemT", bound=System)


@dataclasses.dataclass(frozen=True)
class Options:
    seconds: int
    rounds: int
    scale: int
    rows: int
    without: Sequence[str]  # names of systems
    settings: Sequence[str]  # for all PostgreSQL servers
    prepare_only: bool


@dataclasses.dataclass(frozen=True)
class Measurement:
    name: str
    description: str
    run: Callable[["Lab"], None]


def _column(system: System) -> str:
    return Nodedb.name if isinstance(system, NodedbPair) else system.name


class Lab:
    def __init__(self, directory: str, hardware: Hardware, options: Options, results: Results,
                 conditions: str) -> None:
        self.hardware, self.options, self.results = hardware, options, results
        self.conditions = conditions
        self.all_systems = {kind: kind(os.path.join(directory, kind.name), hardware)
                            for kind in KINDS}
        self.in_use: list[System] = []
        self.current = Measured(conditions)
        self.began = time.monotonic()

    def say(self, text: str) -> None:
        minutes, seconds = divmod(int(time.monotonic() - self.began), 60)
        print(f"{minutes:2}:{seconds:02}  {text}", flush=True)

    def systems(self, kinds: Sequence[type[SystemT]], dataset: Dataset, *,
                settings: Sequence[str] = (), distant: bool = False,
                prewarm: bool = True) -> list[SystemT]:
        """Return those of the systems that the user has not excluded, running and loaded."""
        ready = []
        for kind in kinds:
            system = self.all_systems[kind]
            assert isinstance(system, kind)
            if not {system.name, _column(system)} & set(self.options.without):
                self.in_use.append(system)
                self._prepare(system, dataset, settings, distant)
                if prewarm and not self.options.prepare_only:
                    system.prewarm(dataset.schema)
                ready.append(system)
        return [] if self.options.prepare_only else ready

    def _prepare(self, system: System, dataset: Dataset, settings: Sequence[str],
                 distant: bool) -> None:
        usual = (*MEMORY_SETTINGS, *self.options.settings)
        if not system.exists():
            self.say(f"  creating {system.name}")
            # The new servers must not choose the ports of stopped ones.
            for other in self.all_systems.values():
                if other.exists() and other.configuration is None:
                    other.use(usual)
        if not self.options.prepare_only or system.configuration is None:
            system.use((*usual, *settings), distant and not self.options.prepare_only)
        if system.state["datasets"].get(dataset.schema) != dataset.size:
            self.say(f"  loading {dataset.schema} into {system.name}")
            system.reset_schema(dataset.schema)
            dataset.load(system)
            system.finish_loading(dataset.schema)
            system.state["datasets"][dataset.schema] = dataset.size
            system.save_state()

    def figure(self, section: str, title: str, unit: str, *, baseline: str = Streaming.name,
               computed: bool = False, chart: bool = False) -> Figure:
        self.current.figures.append(Figure(section, title, unit, baseline, computed, chart))
        return self.current.figures[-1]

    def record(self, figure: Figure, system: System, value: float) -> None:
        figure.samples.setdefault(_column(system), []).append(value)
        self.results.save()
        self.say(f"  {system.name:<13}{format_number(value):>9} {figure.unit:<5} {figure.title}")

    def turns(self, systems: Sequence[SystemT], rounds: int = 0) -> Iterator[SystemT]:
        """Yield each system once in every round. A system has settled before and after its turn."""
        for _ in range(rounds or self.options.rounds):
            for system in systems:
                system.settle()
                yield system
                system.settle()

    def attempt(self, case: Callable[[], None]) -> None:
        """Run one case of a measurement. If its clients fail, continue with the other cases."""
        try:
            case()
        except ClientError as error:
            self._fail(str(error))

    def _fail(self, message: str) -> None:
        self.current.failures.append(message)
        self.say(f"  FAILED: {message}")

    def _sample_memory(self) -> None:
        for system in self.in_use:
            for server in system.servers if isinstance(system, Postgres) else []:
                for pid in processes.of_server(server):
                    mb = processes.private_mb(pid)
                    if mb > self.current.peak_memory.get(_column(system), (0, ""))[0]:
                        name = re.sub(r".*127\.0\.0\.1\(\d+\)", "backend", processes.title(pid))
                        self.current.peak_memory[_column(system)] = (mb, name)

    def measure(self, measurement: Measurement) -> None:
        self.current, self.in_use = Measured(self.conditions), []
        self.results.measurements[measurement.name] = self.current
        try:
            with processes.sampling(self._sample_memory, MEMORY_SAMPLE_INTERVAL_S):
                measurement.run(self)
        except Exception as error:
            traceback.print_exc()
            self._fail(f"{type(error).__name__}: {error}")
            for system in self.in_use:
                system.stop(kill=True)
        mb, process = self.current.peak_memory.get(Nodedb.name, (0, ""))
        if mb > MEMORY_LIMIT_MB:
            self._fail(f"{process} used {mb:.0f} MB of private memory")
        if self.current.failures:
            self._keep_logs(measurement.name)
        if not self.options.prepare_only:
            self.results.save()

    def _keep_logs(self, name: str) -> None:
        target = os.path.join(os.path.splitext(self.results.path)[0] + "-logs", name)
        os.makedirs(target, exist_ok=True)
        for system in self.in_use:
            for path in glob.glob(f"{system.dir}/node*/log") + glob.glob(f"{system.dir}/*.log"):
                file_name = os.path.relpath(path, system.dir).replace("/", ".")
                shutil.copy(path, os.path.join(target, f"{system.name}.{file_name}"))
        self.say(f"  the server logs are in {target}")

    def stop(self, kill: bool) -> None:
        for system in self.all_systems.values():
            system.stop(kill)
