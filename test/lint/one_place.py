"""Check that each mechanism that all of src/pg shares is set up in one place."""
import glob
import re
from collections.abc import Iterator

# A pattern, and the files below src/pg that may contain it. New code belongs in the first file.
RULES: list[tuple[str, list[str]]] = [
    # An assignment to a hook of PostgreSQL or another library, or a variable for chaining one.
    (r"(?<![\w.>])(?!ExecutorCheckPerms_|replicas_locality_)\w+_hook(_str)?\s*=(?!=)", ["hooks.c"]),
    (r"\b(?!ExecutorCheckPerms_)\w+_hook_type\b", ["hooks.c"]),
    (r"\bExecutorCheckPerms_hook\b", ["util/permission_hook.c"]),
    (r"\bRegisterXactCallback\b", ["transaction_end.c", "session/foreign.c"]),
    (r"\bRegister(SubXact|ResourceRelease)Callback\b", ["transaction_end.c"]),
    (r"\bCacheRegisterRelcacheCallback\b", ["util/relcache_callbacks.c"]),
    (r"\bDefineCustom\w+Variable\b", ["guc.c"]),
    # A new worker gets a row in state/worker/worker_list.h.
    (r"\bRegister(Dynamic)?BackgroundWorker\b", ["state/worker/workers.c"]),
    (r"\bBackgroundWorkerUnblockSignals\b", ["state/worker/workers.c"]),
]
COMMENT_OR_STRING = re.compile(r'//[^\n]*|/\*.*?\*/|"(?:\\.|[^"\\\n])*"', re.S)


def rules_have_one_place() -> Iterator[str]:
    for path in sorted(glob.glob("src/pg/**/*.[ch]", recursive=True)):
        with open(path, encoding="utf-8") as file:
            code = COMMENT_OR_STRING.sub(lambda m: "\n" * m.group().count("\n"), file.read())
        for pattern, places in RULES:
            if path.removeprefix("src/pg/") in places:
                continue
            for found in re.finditer(pattern, code):
                line = code.count("\n", 0, found.start()) + 1
                yield f"{path}:{line}: \"{found.group()}\" belongs in src/pg/{places[0]}"
