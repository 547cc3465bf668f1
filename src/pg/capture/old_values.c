/*
 * old_values.c: evaluates a unique index for a version that is deleted or replaced (old_values.h).
 */
#include "old_values.h"

#include "state/applier/index_aside.h"
#include "index_values.h"
#include "util/rights.h"
#include "util/subtransaction.h"

#include "access/genam.h"
#include "access/sysattr.h"

typedef struct Attempt
{
	Relation rel;
	KeyIndex *key;
	Datum *values;
	bool *nulls;
	uint64 *hash;
	bool has_value;
	bool was_denied;
} Attempt;

static void attempt_hash(void *arg)
{
	Attempt *attempt = arg;

	attempt->has_value =
		keys_unique(attempt->rel, attempt->key, attempt->values, attempt->nulls, attempt->hash);
}

/* As in ANALYZE, but the session's search path must not choose what the owner runs. */
static void attempt_as_owner(void *arg)
{
	Rights caller = rights_of_role(((Attempt *) arg)->rel->rd_rel->relowner, RIGHTS_OWN_PATH);

	attempt_hash(arg);
	rights_back(&caller);
}

static bool note_error(void *arg, const ErrorData *error)
{
	((Attempt *) arg)->was_denied = error->sqlerrcode == ERRCODE_INSUFFICIENT_PRIVILEGE;
	return index_values_error_is_own(arg, error);
}

/* Compiled functions have accepted every row of a complete index, once they may be executed. */
static bool may_fail(const KeyIndex *key)
{
	Relation index;
	bool result;

	if (key->info == NULL || key->info_serial != writeset_serial() ||
		(key->info->ii_Expressions != NIL && key->info->ii_ExpressionsState == NIL))
		return true;
	index = index_open(key->indexoid, AccessShareLock);
	result = !index->rd_index->indisvalid || index_values_call_user_code(index) ||
			 index_is_set_aside(index);
	index_close(index, NoLock);
	return result;
}

OldValue old_values_hash(Relation rel, KeyIndex *key, Datum *values, bool *nulls, uint64 *hash)
{
	Attempt attempt = {rel, key, values, nulls, hash};

	if (!key->evaluated || !may_fail(key))
		attempt_hash(&attempt);
	else if (!subtransaction_try(attempt_hash, note_error, &attempt) &&
			 (!attempt.was_denied || !subtransaction_try(attempt_as_owner, note_error, &attempt)))
		return OLD_VALUE_UNKNOWN;
	return attempt.has_value ? OLD_VALUE_HASHED : OLD_VALUE_NONE;
}

bool old_values_differ(Relation rel, Bitmapset *columns, Datum *old_values, bool *old_nulls,
					   Datum *values, bool *nulls)
{
	TupleDesc desc = RelationGetDescr(rel);

	for (int member = -1; (member = bms_next_member(columns, member)) >= 0;)
	{
		int at = member + FirstLowInvalidHeapAttributeNumber - 1;

		if (at < 0) /* the whole row */
			return true;
		if (old_nulls[at] != nulls[at] ||
			(!nulls[at] && !value_same_image(TupleDescAttr(desc, at), old_values[at], values[at])))
			return true;
	}
	return false;
}
