"""fresh_system: lets a new Debian system in a directory install GCC 16 with `test/deps gcc`."""
import os
import shutil

CERTIFICATES = "/usr/local/share/ca-certificates"


def lend_micromamba(root):
    """Copy this machine's micromamba there, and the certificates that its network may need."""
    program = shutil.which("micromamba")
    if program is None:
        raise RuntimeError("micromamba is missing, and Debian 12 has no other source of GCC 16")
    shutil.copy(program, os.path.join(root, "bin"))
    if os.path.isdir(CERTIFICATES):
        shutil.copytree(CERTIFICATES, root + CERTIFICATES, dirs_exist_ok=True)
