"""Build the container image, and run containers as a container engine or a kubelet would.

Each container is a chroot of buildah's, in a network namespace of its own. A hosts file stands in
for the engine's name service. As in Kubernetes, a name resolves only while its container runs, and
every start gets a new address.
"""
import contextlib
import dataclasses
import json
import os
import shlex
import shutil
import signal
import subprocess
import tempfile

import cluster
import manual
from cluster import poll, run
from fresh_system import lend_micromamba

WORK = os.path.join(os.path.realpath(manual.ROOT), "build", "containers")
BUILDAH = ["buildah", "--root", WORK + "/images", "--runroot", WORK + "/run",
           "--storage-driver", "vfs"]
ISOLATION = ["--isolation", "chroot"]
BASE, IMAGE = "localhost/debian-base", "localhost/nodedb"
DATA = "/var/lib/postgresql/data"
USER_ID = 999


def has_image(name):
    return subprocess.run([*BUILDAH, "inspect", "--type", "image", name],
                          capture_output=True).returncode == 0


def build_base():
    """Stand in for the images of Debian and micromamba, with this machine's way to the packages."""
    container = run(*BUILDAH, "from", "scratch").split()[-1]
    try:
        root = run(*BUILDAH, "mount", container).split()[-1]
        run("debootstrap", "--variant=minbase", "bookworm", root)
        with open(root + "/etc/apt/apt.conf.d/99host", "w", encoding="utf-8") as conf:
            conf.writelines(line + "\n" for line in run("apt-config", "dump").split("\n")
                            if line.startswith("Acquire::") and not line.endswith('"";'))
        with open(root + "/etc/apt/sources.list", "a", encoding="utf-8") as sources:
            sources.write("deb http://deb.debian.org/debian-security bookworm-security main\n")
        with open(root + "/etc/dpkg/dpkg.cfg.d/fast", "w", encoding="utf-8") as conf:
            conf.write("force-unsafe-io\n")
        with open(root + "/usr/sbin/policy-rc.d", "w", encoding="utf-8") as policy:
            policy.write("#!/bin/sh\nexit 101\n")
        os.chmod(root + "/usr/sbin/policy-rc.d", 0o755)
        shutil.rmtree(root + "/var/cache/apt/archives")
        lend_micromamba(root)
        run(*BUILDAH, "commit", container, BASE)
    finally:
        run(*BUILDAH, "rm", container)


def build_image(command):
    """Run the manual's command, but on the local base image."""
    if not has_image(BASE):
        build_base()
    if os.environ.get("NODEDB_KEEP_IMAGE") and has_image(IMAGE):
        return
    program, verb, *arguments = shlex.split(command)
    assert program == "buildah", command
    run(*BUILDAH, verb, *ISOLATION, "--pull-never", "--build-arg", "BASE=" + BASE,
        "--build-arg", "MICROMAMBA=" + BASE, "--build-arg",
        "MAKE_OPTIONS=" + os.environ.get("NODEDB_MAKE_OPTIONS", ""), *arguments, cwd=manual.ROOT)
    run(*BUILDAH, "rmi", "--prune")


def image_config():
    return json.loads(run(*BUILDAH, "inspect", "--type", "image", IMAGE))["OCIv1"]["config"]


@dataclasses.dataclass
class Spec:
    hostname: str
    address: str  # the name under which the other containers find it
    environment: dict[str, str]
    arguments: list[str]


class Hosts:
    """The network of the containers, and its name service."""

    def __init__(self, directory):
        self.path, self.switch = directory + "/hosts", directory + "/nsswitch.conf"
        self.network, self.count, self.addresses = cluster.Network.make(), 0, {}
        with open(self.switch, "w", encoding="ascii") as file:
            file.write("passwd: files\ngroup: files\nhosts: files\n")

    def _publish(self):
        # The containers have mounted this file, so it must be changed in place.
        with open(self.path, "w", encoding="ascii") as file:
            file.write("127.0.0.1 localhost\n")
            file.writelines("%s %s\n" % (address, name) for name, address in self.addresses.items())

    def add(self, name):
        """Return a new namespace and its address."""
        self.count += 1
        self.network.add(self.count)
        self.addresses[name] = self.network.address(self.count)
        self._publish()
        return self.network.namespace(self.count), self.addresses[name]

    def remove(self, name):
        self.network.isolate(int(self.addresses.pop(name).split(".")[-1]))
        self._publish()

    def close(self):
        self.network.remove(range(1, self.count + 1))


class Container:
    def __init__(self, spec, hosts, directory):
        self.spec, self.hosts = spec, hosts
        self.volume = os.path.join(directory, spec.hostname)
        self.log = self.volume + ".log"
        self.name = run(*BUILDAH, "from", "--pull-never", IMAGE).split()[-1]
        # Otherwise, buildah mounts a volume of its own over ours.
        run(*BUILDAH, "config", "--volume", DATA + "-", self.name)
        self.process = self.namespace = self.host = None

    def _command(self, *command):
        variables = ["--env=%s=%s" % pair for pair in self.spec.environment.items()]
        return ["nsenter", "--net=/run/netns/" + self.namespace, *BUILDAH, "run", *ISOLATION,
                "--hostname", self.spec.hostname, "--volume", self.volume + ":" + DATA,
                "--no-hosts", "--volume", self.hosts.path + ":/etc/hosts",
                "--volume", self.hosts.switch + ":/etc/nsswitch.conf",
                "--volume", self.volume + ".run:/run/postgresql",
                *variables, self.name, "--", *command]

    def start(self):
        self.namespace, self.host = self.hosts.add(self.spec.address)
        for path in (self.volume, self.volume + ".run"):
            os.makedirs(path, exist_ok=True)
            os.chown(path, USER_ID, USER_ID)
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                self._command(*image_config()["Entrypoint"], *self.spec.arguments),
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)

    def execute(self, *command):
        """Run a probe or a hook, and return its exit status."""
        with open(self.log, "ab") as log:
            return subprocess.call(self._command(*command), stdin=subprocess.DEVNULL, stdout=log,
                                   stderr=log)

    def check_running(self):
        if self.process.poll() is not None:
            raise AssertionError("%s has exited with status %d" % (
                self.spec.hostname, self.process.returncode))
        return True

    def stop(self, number=None):
        """Signal the entry point, by default as the image asks, and return its exit status."""
        process, self.process, image = self.process, None, image_config()
        for pid in run("ip", "netns", "pids", self.namespace).split():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                if os.path.basename(os.readlink("/proc/%s/exe" % pid)) == image["Entrypoint"][0]:
                    os.kill(int(pid), number or signal.Signals[image["StopSignal"]])
        poll("the end of " + self.spec.hostname, lambda: process.poll() is not None)
        self.hosts.remove(self.spec.address)
        return process.returncode

    def wipe(self):
        shutil.rmtree(self.volume + "/pgdata")


@contextlib.contextmanager
def containers(specs):
    """Start these containers, and yield them."""
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="nodedb-containers-"))
        hosts, started = stack.enter_context(contextlib.closing(Hosts(directory))), []
        try:
            for spec in specs:
                started.append(Container(spec, hosts, directory))
                stack.callback(_remove, started[-1])
                started[-1].start()
            yield started
        except Exception:
            for container in started:
                print(run("tail", "-v", "-n", "25", container.log))
            raise


def _remove(container):
    if container.process:
        container.stop(signal.SIGQUIT)
    run(*BUILDAH, "rm", container.name)
