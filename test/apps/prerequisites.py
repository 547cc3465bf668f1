"""Download the applications and HAProxy into build/apps.

Debian packages that contain a service are unpacked instead of installed, so that no service is
registered or started. test/deps installs the interpreters and libraries that they need.

Invariants:
1. A directory in build/apps is complete, because it gets its name only after a successful download.
2. The network is used only when a directory is missing.
"""
import contextlib
import glob
import hashlib
import os
import shutil
import subprocess
import tempfile

HERE = os.path.dirname(os.path.realpath(__file__))
CACHE = os.path.realpath(os.path.join(HERE, "../../build/apps"))
DEBIAN_KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"


class Unavailable(Exception):
    """A prerequisite could not be obtained. The message names the prerequisite."""


def require(what, *command, **options):
    """Run a command that obtains or checks `what`, and return its output or raise Unavailable."""
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True,
                              **options)
    except FileNotFoundError:
        raise Unavailable("%s is not available: %s was not found" % (what, command[0])) from None
    if done.returncode != 0:
        reason = " ".join((done.stderr or done.stdout).split())[-300:]
        raise Unavailable("%s is not available: %s" % (what, reason))
    return done.stdout


@contextlib.contextmanager
def _staging(target):
    """Yield a scratch directory. On success, its subdirectory "result" is renamed to `target`."""
    print("# downloading " + os.path.basename(target), flush=True)
    os.makedirs(CACHE, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=CACHE) as scratch:
        yield scratch
        os.rename(os.path.join(scratch, "result"), target)


def debian_packages(*names):
    """Unpack binary packages into one directory, and return it."""
    target = os.path.join(CACHE, names[0])
    if not os.path.exists(target):
        what = "Debian package " + names[0]
        with _staging(target) as scratch:
            require(what, "apt-get", "download", "-q", *names, cwd=scratch)
            for archive in glob.glob(scratch + "/*.deb"):
                require(what, "dpkg-deb", "--extract", archive, "result", cwd=scratch)
            # Absolute links lead to the configuration and data of a system-wide installation.
            require(what, "find", "result", "-lname", "/*", "-delete", cwd=scratch)
    return target


def debian_source(name, subdirectory):
    """Unpack one subdirectory of a source package's upstream archive, and return it."""
    target = os.path.join(CACHE, name + "-source")
    if not os.path.exists(target):
        what = "Debian source package " + name
        sources = require(what, "apt-get", "indextargets", "--format",
                          "deb-src [signed-by=%s] $(REPO_URI) $(RELEASE) main" % DEBIAN_KEYRING,
                          "Origin: Debian", "Created-By: Packages")
        with _staging(target) as scratch:
            # Private package lists leave the system's APT configuration unchanged.
            for directory in ("lists/partial", "parts", "result"):
                os.makedirs(os.path.join(scratch, directory))
            with open(scratch + "/sources.list", "w") as file:
                file.writelines(sorted(set(sources.splitlines(keepends=True))))
            apt = ["apt-get", "-q", "-oDir::Etc::sourcelist=%s/sources.list" % scratch,
                   "-oDir::Etc::sourceparts=%s/parts" % scratch,
                   "-oDir::State::lists=%s/lists" % scratch, "-oDir::Cache=" + scratch]
            require(what, *apt, "update")
            require(what, *apt, "source", "--download-only", "--tar-only", name, cwd=scratch)
            archive, = glob.glob(scratch + "/*.orig.tar.?z")
            require(what, "tar", "--no-same-owner", "-xf", archive, "-C", scratch + "/result",
                    "--strip-components=1", "--wildcards", "--no-wildcards-match-slash",
                    "*/" + subdirectory)
    return os.path.join(target, subdirectory)


def conda_program(name, version):
    """Download a self-contained program from conda-forge, and return its path."""
    target = os.path.join(CACHE, "%s-%s" % (name, version))
    if not os.path.exists(target):
        with _staging(target) as scratch:
            # micromamba registers each environment below HOME.
            require("conda-forge package " + name, "micromamba", "create", "--quiet", "--yes",
                    "--root-prefix", scratch + "/cache", "--prefix", scratch + "/result",
                    "--override-channels", "--channel", "conda-forge", "--no-deps",
                    "%s=%s" % (name, version), env=dict(os.environ, HOME=scratch))
    return os.path.join(target, "bin", name)


def node_modules():
    """Install the versions in package-lock.json, and return the node_modules directory."""
    require("Node.js 26", "node", "--version")
    with open(os.path.join(HERE, "package-lock.json"), "rb") as file:
        target = os.path.join(CACHE, "npm-" + hashlib.sha256(file.read()).hexdigest()[:12])
    if not os.path.exists(target):
        with _staging(target) as scratch:
            os.mkdir(scratch + "/result")
            for name in ("package.json", "package-lock.json"):
                shutil.copy(os.path.join(HERE, name), scratch + "/result")
            require("a package in package-lock.json", "npm", "ci", "--ignore-scripts",
                    "--engine-strict",
                    "--no-fund", "--no-audit", "--no-update-notifier",
                    "--cache", scratch + "/cache", cwd=scratch + "/result")
    return os.path.join(target, "node_modules")


def haproxy():
    """Return the path of a working HAProxy."""
    program = os.path.join(debian_packages("haproxy"), "usr/sbin/haproxy")
    require("HAProxy", program, "-v")
    return program
