/*
 * index_notes.h: records how the keys of an index that calls user code were computed.
 *
 * A function that is declared IMMUTABLE can still read a setting, a table or the clock. Each build of
 * such an index therefore leaves *notes* next to the mark of index_aside.h: the session's settings, and
 * a digest of the keys (ddl/index_digest.c). A background process that must compute keys uses those
 * settings. Every build watches the functions. Unless all that they use is known to be
 * immutable, the index is *unverified* until its keys have been compared with those of the other nodes.
 *
 * Invariants:
 * 1. The notes belong to the index's file, and are not transactional.
 * 2. The settings survive a TRUNCATE, a move and a background rebuild. Any other build replaces them.
 * 3. No SQL function returns the settings, because they may hold secrets.
 * 4. Only a comparison of all rows or a new file ends that state.
 * 5. An unverified index stays in use, like one that was rebuilt in another session on one server.
 */
#ifndef NODEDB_INDEX_NOTES_H
#define NODEDB_INDEX_NOTES_H

#include "compat.h"
#include "util/rights.h"

#include "nodes/pg_list.h"
#include "utils/relcache.h"

#define DIGEST_CELLS 256

/* Sums of hashes over the rows that belong to the cell. */
typedef struct DigestCell
{
	uint32 inputs;
	uint32 keys;
} DigestCell;

/* The numbers are stored. */
typedef enum KeyState
{
	KEYS_TRUSTED = 0,
	KEYS_UNVERIFIED = 1,
	KEYS_AWAIT_COMPARISON = 2 /* unverified, but the digest still describes all keys */
} KeyState;

/* This is stored. */
typedef struct IndexNotes
{
	uint32 magic;
	bool has_digest;
	uint8 key_state; /* KeyState */
	uint16 settings_size;
	DigestCell digest[DIGEST_CELLS];
	/* Names and values, each ending with a zero byte. An empty pair precedes the custom ones. */
	char settings[6000];
} IndexNotes;

/* Returns empty notes if the index has none. */
extern IndexNotes *index_notes_read(Relation index);
/* After a build by this release, this is true if the index calls user code. */
extern bool index_notes_exist(Relation index);
extern void index_notes_write(Relation index, IndexNotes *notes);
/* Notes with these names and values. A setting that does not fit is left out. */
extern IndexNotes *index_notes_make(const List *standard, const List *custom);

/* The index is about to be rebuilt in the background, in this transaction. */
extern void index_notes_keep(Relation index);
/* The table is about to be emptied, so its indexes get new files in this transaction. */
extern void index_notes_keep_settings(Relation table);
/* For a build: the notes that one of the two functions above has kept, or NULL. */
extern IndexNotes *index_notes_take_kept(Relation index);

/*
 * Use the settings until the current GUC nest level ends. As in a replay, a custom one needs the
 * privileges of the table's owner. The recorded search path goes in front of the current one.
 */
extern void index_notes_use_settings(const IndexNotes *notes, Oid owner);
/* Until rights_back(), act as the table's owner in a new session that uses the index's settings. */
extern Rights index_notes_become_owner(Relation table, Relation index);

/* The list of the index's expressions, and its predicate. Either may be NULL. Nothing is folded. */
extern List *index_notes_expressions(Relation index);

/*
 * Begin to watch the functions that this process calls. The first call for an index must be
 * index_notes_watch_anew(), because cached plans and folded constants would hide calls.
 * `with_backslashes` also counts the strings that depend on standard_conforming_strings.
 */
extern void index_notes_watch_anew(Relation index, bool with_backslashes);
extern void index_notes_watch(void);
/*
 * Make the next watch raise an error at its first objection. Code that depends on the session may
 * never return here, although it did for the writer. Call index_notes_end_watch() after any error.
 */
extern void index_notes_stop_at_objection(void);
/* Whether a built-in operation in the folded expressions depends on a setting. */
extern bool index_notes_keys_follow_setting(Relation index);
/* A tree walker that finds a part which is not known to be immutable. */
extern bool index_notes_find_mutable(Node *node, void *context);
/* Stop watching. Returns true if a function has used something that is not immutable, or may have. */
extern bool index_notes_end_watch(void);

extern KeyState index_notes_key_state(Relation index);
extern void index_notes_set_key_state(Relation index, KeyState state);
/* Mark the index as unverified, and log a warning unless it is so marked already. */
extern void index_notes_report(Relation index);

#endif
