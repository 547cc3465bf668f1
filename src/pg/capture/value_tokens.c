/*
 * value_tokens.c: maps tokens to this node's OIDs (value_tokens.h).
 *
 * A mapping is stored as two security labels on OID 0 of the object's catalog, one for each
 * direction. They are part of a node copy, and neither a dump nor pg_seclabels shows them. A number
 * that maps to itself needs no labels, unless it is far ahead of the OID counter.
 *
 * Invariants:
 * 1. While a row of this node holds an OID, that OID and its token map to each other. The labels
 *    commit with the DROP, or with the first row that holds a stand-in.
 * 2. Nodes never have to agree on a mapping, so each node removes unused ones at its own time.
 * 3. The OID counter skips a number that maps to itself, or the number is recorded. The creation of
 *    an object with a recorded OID fails, and makes the counter skip such OIDs.
 * 4. A stand-in depends only on the token, the database and the OIDs in use, so sessions that cannot
 *    record it still choose the same one.
 * 5. A transaction records its choices during its turn, because the lock that it needs for that is
 *    no certification key, and an earlier ticket may need it too. It checks them before it is
 *    proposed. If a contradiction arises later, the applier replays the transaction.
 */
#include "value_tokens.h"

#include "transaction_end.h"
#include "util/catalog_scan.h"

#include "access/transam.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/catalog.h"
#include "catalog/pg_class.h"
#include "catalog/pg_seclabel.h"
#include "commands/seclabel.h"
#include "miscadmin.h"
#include "storage/lwlock.h"
#include "utils/builtins.h"
#include "utils/hsearch.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

#define OID_PROVIDER "nodedb dropped OID "
#define TOKEN_PROVIDER "nodedb dropped token "
#define USED_COUNT_PROVIDER "nodedb tokens in use"
#define HASH_TOKEN_FLAG (UINT64CONST(1) << 63)

/* Far above the OID counter of most servers, and above the OIDs of replicated types. */
#define STAND_INS_START 0xC0000000U
/* Half of the OIDs below those of replicated types. */
#define SKIPPED_OIDS_END 0x20000000U
/* Above that, the counter skips at most so many OIDs at once, because it must not wrap around soon. */
#define NEAR_OIDS (1U << 20)

/* A mapping that this process has chosen and not recorded. The key is the catalog and the OID. */
typedef struct Choice
{
	RecordedToken mapping;
	bool is_pending;
} Choice;

static HTAB *choices = NULL; /* in TopMemoryContext, because a client may send the OID back later */
static List *pending = NIL;	 /* the choices that this transaction has used */

/* ---- labels ---- */

static char *provider_of(const char *prefix, uint64 number)
{
	return psprintf("%s" UINT64_FORMAT, prefix, number);
}

/* Returns 0 if there is no such label. */
static uint64 read_label(Oid catalog, const char *provider)
{
	char *label = GetSecurityLabel(&(ObjectAddress){.classId = catalog}, provider);

	return label == NULL ? 0 : strtou64(label, NULL, 10);
}

/* The number 0 removes the label. */
static void write_label(Oid catalog, const char *provider, uint64 number)
{
	SetSecurityLabel(&(ObjectAddress){.classId = catalog}, provider,
					 number == 0 ? NULL : psprintf(UINT64_FORMAT, number));
}

static uint64 recorded_token(Oid catalog, Oid object)
{
	return read_label(catalog, provider_of(OID_PROVIDER, object));
}

static Oid recorded_oid(Oid catalog, uint64 token)
{
	return (Oid) read_label(catalog, provider_of(TOKEN_PROVIDER, token));
}

static void record_mapping(Oid catalog, Oid object, uint64 token)
{
	write_label(catalog, provider_of(OID_PROVIDER, object), token);
	write_label(catalog, provider_of(TOKEN_PROVIDER, token), object);
}

/* ---- locks ---- */

LOCKTAG value_tokens_lock_tag(int partition)
{
	LOCKTAG tag;

	SET_LOCKTAG_OBJECT(tag, MyDatabaseId, SecLabelRelationId, InvalidOid, partition);
	return tag;
}

/* Returns true if the lock is new, so that labels which the caller has read may be outdated. */
static bool take_lock(LOCKTAG tag, LOCKMODE mode)
{
	if (LockAcquire(&tag, mode, false, false) != LOCKACQUIRE_OK)
		return false;
	AcceptInvalidationMessages();
	return true;
}

static bool exclude_sweep(Oid object)
{
	return take_lock(value_tokens_lock_tag(value_tokens_partition(object)), AccessShareLock);
}

/* Like recorded_oid(), but the mapping stays until the transaction ends. */
static Oid hold_recorded_oid(Oid catalog, uint64 token)
{
	Oid object;

	do
		object = recorded_oid(catalog, token);
	while (OidIsValid(object) && exclude_sweep(object));
	return object;
}

/* ---- choices ---- */

pg_noreturn static void raise_ambiguous(const RecordedToken *mapping)
{
	ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					errmsg("could not serialize access due to a concurrent update"),
					errdetail("Another transaction has stored the value %u under another number.",
							  mapping->object),
					errhint("Retry the transaction.")));
}

/* If a recorded mapping contradicts this choice, forgets the choice and raises an error. */
static bool is_recorded(RecordedToken mapping)
{
	Oid object = recorded_oid(mapping.catalog, mapping.token);

	if (object == mapping.object)
		return true;
	if (!OidIsValid(object) && recorded_token(mapping.catalog, mapping.object) == 0)
		return false;
	pending = list_delete_ptr(pending, hash_search(choices, &mapping, HASH_REMOVE, NULL));
	raise_ambiguous(&mapping);
}

/* Any transaction that writes may have stored the stand-ins that it has read. */
static bool must_record(XactEvent event)
{
	return event == XACT_EVENT_PRE_COMMIT && pending != NIL &&
		   TransactionIdIsValid(GetTopTransactionIdIfAny());
}

static void record_pending(void)
{
	LOCKTAG writers;

	SET_LOCKTAG_OBJECT(writers, InvalidOid, SecLabelRelationId, InvalidOid, 0);
	(void) take_lock(writers, ExclusiveLock);
	/* The last statement's snapshot is gone, and writing to a table with TOAST needs one. */
	PushActiveSnapshot(GetCatalogSnapshot(SecLabelRelationId));
	while (pending != NIL)
	{
		RecordedToken mapping = ((Choice *) llast(pending))->mapping;

		pending = list_delete_last(pending);
		(void) hash_search(choices, &mapping, HASH_REMOVE, NULL);
		if (!is_recorded(mapping))
			record_mapping(mapping.catalog, mapping.object, mapping.token);
	}
	PopActiveSnapshot();
}

void value_tokens_check_at_xact(XactEvent event)
{
	ListCell *cell;

	if (!must_record(event))
		return;
	foreach (cell, pending)
		(void) is_recorded(((Choice *) lfirst(cell))->mapping);
}

void value_tokens_at_xact(XactEvent event)
{
	ListCell *cell;

	if (must_record(event))
		record_pending();
	foreach (cell, pending)
		((Choice *) lfirst(cell))->is_pending = false;
	pending = NIL;
}

static Choice *find_choice(Oid catalog, Oid object)
{
	return choices == NULL
			   ? NULL
			   : hash_search(choices, &(RecordedToken){catalog, object}, HASH_FIND, NULL);
}

static void choose(Oid catalog, Oid object, uint64 token)
{
	HASHCTL options = {.keysize = offsetof(RecordedToken, token), .entrysize = sizeof(Choice)};
	RecordedToken mapping = {catalog, object, token};
	MemoryContext caller;
	Choice *choice;
	bool found;

	if (choices == NULL)
		choices = hash_create("nodedb stand-in OIDs", 8, &options, HASH_ELEM | HASH_BLOBS);
	(void) exclude_sweep(object);
	choice = hash_search(choices, &mapping, HASH_ENTER, &found);
	if (found && choice->is_pending)
		return;
	*choice = (Choice){mapping};
	caller = MemoryContextSwitchTo(TopTransactionContext);
	pending = lappend(pending, choice);
	MemoryContextSwitchTo(caller);
	choice->is_pending = true;
}

/* ---- the mapping ---- */

uint64 value_tokens_find(const NameCatalog *catalog, Oid object)
{
	uint64 token = recorded_token(catalog->relation, object);
	Choice *choice = token == 0 ? find_choice(catalog->relation, object) : NULL;

	return choice != NULL ? choice->mapping.token : token;
}

/*
 * The token of an OID whose number has a stand-in, or 0 if it has none. The token ends with the OID,
 * and depends only on recorded mappings, so a row's keys and its value agree before it is chosen.
 */
static uint64 displaced_token(Oid catalog, Oid object)
{
	uint64 token = object;

	while (OidIsValid(hold_recorded_oid(catalog, token)))
		token = (token + (UINT64CONST(1) << 32)) | HASH_TOKEN_FLAG;
	return token == object ? 0 : token;
}

uint64 value_tokens_of_missing(const NameCatalog *catalog, Oid object)
{
	uint64 token = value_tokens_find(catalog, object);

	return token != 0 ? token : displaced_token(catalog->relation, object);
}

static bool is_available(const NameCatalog *catalog, Oid object, uint64 token)
{
	uint64 assigned = value_tokens_find(catalog, object);

	return assigned != 0 ? assigned == token
						 : !SearchSysCacheExists1(catalog->oid_cache, ObjectIdGetDatum(object));
}

/* Returns false if the number is too far ahead. */
static bool skip_oid(Oid number)
{
	bool is_ahead;
	bool skips;

	LWLockAcquire(OidGenLock, LW_EXCLUSIVE);
	is_ahead = TransamVariables->nextOid <= number;
	skips =
		is_ahead && (number < SKIPPED_OIDS_END || number - TransamVariables->nextOid < NEAR_OIDS);
	if (skips)
	{
		TransamVariables->nextOid = number;
		TransamVariables->oidCount = 0;
	}
	LWLockRelease(OidGenLock);
	/* This consumes the number and writes the counter to the WAL, ahead of the commit record. */
	if (skips)
		(void) GetNewObjectId();
	return skips || !is_ahead;
}

/* Invariant 3. */
static void keep_from_objects(const NameCatalog *catalog, Oid number)
{
	if (!skip_oid(number))
		choose(catalog->relation, number, number);
}

static Oid choose_stand_in(const NameCatalog *catalog, uint64 token)
{
	/* A dump of another database may contain that database's stand-ins as plain numbers. */
	uint64 seed = GetSystemIdentifier() + (IsSharedRelation(catalog->relation) ? 0 : MyDatabaseId);
	Oid object = STAND_INS_START | (Oid) nd_checksum(&token, sizeof(token), seed);

	if (value_tokens_find(catalog, (Oid) token) == token) /* from displaced_token() */
		object = (Oid) token;
	while (!is_available(catalog, object, token))
		object = STAND_INS_START | (object + 1);
	choose(catalog->relation, object, token);
	return object;
}

Oid value_tokens_resolve(const NameCatalog *catalog, uint64 token, bool keeps_number)
{
	Oid object;

	if (token < FirstNormalObjectId)
		return (Oid) token;
	object = hold_recorded_oid(catalog->relation, token);
	if (OidIsValid(object))
		return object;
	if (!value_token_is_number(token) ||
		(!keeps_number && !is_available(catalog, (Oid) token, token)))
		return choose_stand_in(catalog, token);
	if (!keeps_number)
		keep_from_objects(catalog, (Oid) token);
	return (Oid) token;
}

uint64 value_tokens_store(const NameCatalog *catalog, Oid object)
{
	uint64 token;

	(void) exclude_sweep(object);
	token = recorded_token(catalog->relation, object);
	if (token != 0)
		return token;
	token = value_tokens_of_missing(catalog, object);
	if (token != 0)
	{
		choose(catalog->relation, object, token);
		return token;
	}
	keep_from_objects(catalog, object);
	return object;
}

void value_tokens_claim(const NameCatalog *catalog, Oid object)
{
	if (value_tokens_store(catalog, object) == object)
		choose(catalog->relation, object, object);
}

uint64 value_tokens_record_drop(const NameCatalog *catalog, Oid object, uint64 hash)
{
	uint64 token = hash | HASH_TOKEN_FLAG;

	/* One statement can drop several objects of the same name, one after the other. */
	while (OidIsValid(recorded_oid(catalog->relation, token)))
		token = (token + 1) | HASH_TOKEN_FLAG;
	record_mapping(catalog->relation, object, token);
	return token;
}

void value_tokens_check_new_object(const NameCatalog *catalog, Oid object)
{
	Oid last = object;
	ListCell *cell;

	if (recorded_token(catalog->relation, object) == 0)
		return;
	foreach (cell, value_tokens_list())
	{
		Oid recorded = ((RecordedToken *) lfirst(cell))->object;

		if (recorded > last && recorded - object < NEAR_OIDS)
			last = recorded;
	}
	(void) skip_oid(last);
	ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					errmsg("could not create a %s with OID %u", catalog->noun, object),
					errdetail("A replicated value may refer to a missing object by that number."),
					errhint("Retry the transaction.")));
}

/* ---- the sweep ---- */

List *value_tokens_list(void)
{
	SysScanDesc scan = catalog_scan_all(SecLabelRelationId);
	List *tokens = NIL;
	HeapTuple row;

	while (HeapTupleIsValid(row = systable_getnext(scan)))
	{
		Datum values[Natts_pg_seclabel];
		bool nulls[Natts_pg_seclabel];
		RecordedToken *recorded;
		char *provider;

		heap_deform_tuple(row, RelationGetDescr(scan->heap_rel), values, nulls);
		provider = TextDatumGetCString(values[Anum_pg_seclabel_provider - 1]);
		if (strncmp(provider, TOKEN_PROVIDER, strlen(TOKEN_PROVIDER)) == 0)
		{
			recorded = palloc(sizeof(RecordedToken));
			*recorded =
				(RecordedToken){DatumGetObjectId(values[Anum_pg_seclabel_classoid - 1]),
								atooid(TextDatumGetCString(values[Anum_pg_seclabel_label - 1])),
								strtou64(provider + strlen(TOKEN_PROVIDER), NULL, 10)};
			tokens = lappend(tokens, recorded);
		}
		pfree(provider);
	}
	catalog_scan_end(scan);
	return tokens;
}

void value_tokens_remove(const RecordedToken *recorded)
{
	/* After a wraparound, a later object with the same OID may have replaced this label. */
	if (recorded_token(recorded->catalog, recorded->object) == recorded->token)
		write_label(recorded->catalog, provider_of(OID_PROVIDER, recorded->object), 0);
	write_label(recorded->catalog, provider_of(TOKEN_PROVIDER, recorded->token), 0);
}

uint64 value_tokens_used_count(void)
{
	return read_label(RelationRelationId, USED_COUNT_PROVIDER);
}

void value_tokens_set_used_count(uint64 count)
{
	write_label(RelationRelationId, USED_COUNT_PROVIDER, count);
}
