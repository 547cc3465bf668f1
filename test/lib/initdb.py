"""Create data directories.

initdb takes a second of CPU time, and a full test run needs about 200 data directories. If
NODEDB_INITDB names a directory, initdb runs once and the other data directories are copies. Each
copy gets its own system identifier, because nodedb uses it to distinguish servers.
"""
import fcntl
import os
import random
import subprocess

OPTIONS = ("-A", "trust", "-E", "UTF8", "--locale=C.UTF-8", "--no-sync")


def _crc32c(data):
    crc = 0xffffffff
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82f63b78 if crc & 1 else 0)
    return crc ^ 0xffffffff


def _new_identifier(path):
    """pg_control begins with the identifier; its checksum stands behind what it covers."""
    with open(path, "r+b") as file:
        data = file.read(512)
        end = next(n for n in range(128, 508, 4)
                   if data[n:n + 4] == _crc32c(data[:n]).to_bytes(4, "little"))
        data = random.getrandbits(63).to_bytes(8, "little") + data[8:end]
        file.seek(0)
        file.write(data + _crc32c(data).to_bytes(4, "little"))


def make(programs, superuser, data, first_oid=None, **options):
    """What initdb would make; options: how to run a program as the user who owns the server.
    first_oid: where the OID counter starts."""
    def run(program, *arguments):
        subprocess.run([program, *arguments], check=True, cwd="/", stdout=subprocess.DEVNULL,
                       **options)

    folder = os.environ.get("NODEDB_INITDB")
    initdb = os.path.join(programs, "initdb")
    reset = [os.path.join(programs, "pg_resetwal"), "-D", data]
    if first_oid:
        reset += ["--next-oid", str(first_oid)]
    if not folder:
        run(initdb, "-D", data, "-U", superuser, *OPTIONS)
        if first_oid:
            run(*reset)
        return
    first = os.path.join(folder, programs.replace("/", "_"))
    with open(first + ".lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not os.path.exists(first + ".made"):
            run(initdb, "-D", first, "-U", superuser, *OPTIONS)
            with open(first + ".made", "w"):
                pass
    run("cp", "-a", first, data)
    _new_identifier(os.path.join(data, "global/pg_control"))
    run(*reset)      # the log names the identifier, too
