/*
 * claim_log.c: keeps a transaction's claims in memory and in a temporary file (claim_log.h).
 *
 * Invariant: each claim is either wholly in the file or wholly in memory.
 */
#include "claim_log.h"

#include "access/xact.h"
#include "util/spill_file.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "storage/fd.h"
#include "utils/memutils.h"
#include "utils/resowner.h"
#include "utils/wait_event.h"

#define BATCH_BYTES (256 * 1024)
#define MEMORY_KILOBYTES_MAX (64 * 1024)

/* Where the claims of a subtransaction and of all later ones begin. */
typedef struct Mark
{
	struct Mark *earlier;
	SubTransactionId subtransaction;
	uint64 position;
} Mark;

/* The pointers are into TopTransactionContext. */
static struct
{
	File file; /* 0: none */
	uint64 spilled_bytes;
	StringInfoData tail;
	Mark *marks;
} claims;

uint64 claim_log_end(void)
{
	return claims.spilled_bytes + claims.tail.len;
}

static void spill_tail(void)
{
	if (claims.file == 0)
		claims.file = spill_file_open();
	spill_file_write(claims.file, claims.tail.data, claims.tail.len, claims.spilled_bytes);
	claims.spilled_bytes += claims.tail.len;
	resetStringInfo(&claims.tail);
}

void claim_log_append(const Claim *claim, const char *value)
{
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);

	if (claims.tail.data == NULL)
		initStringInfo(&claims.tail);
	if (claims.marks == NULL || claims.marks->subtransaction < GetCurrentSubTransactionId())
	{
		Mark *mark = palloc(sizeof(Mark));

		*mark = (Mark){claims.marks, GetCurrentSubTransactionId(), claim_log_end()};
		claims.marks = mark;
	}
	MemoryContextSwitchTo(caller);
	appendBinaryStringInfo(&claims.tail, (const char *) claim, sizeof(Claim));
	appendBinaryStringInfo(&claims.tail, value, claim->value_bytes);
	if (claims.tail.len / 1024 >= Min(work_mem, MEMORY_KILOBYTES_MAX))
		spill_tail();
}

static void read_bytes(uint64 position, char *to, int count)
{
	if (position >= claims.spilled_bytes)
		memcpy(to, claims.tail.data + (position - claims.spilled_bytes), count);
	else if (FileRead(claims.file, to, count, (off_t) position, WAIT_EVENT_BUFFILE_READ) != count)
		ereport(ERROR, (errcode_for_file_access(),
						errmsg("could not read unique values from a temporary file: %m")));
}

StringInfo claim_log_read(uint64 *position)
{
	uint64 end = *position < claims.spilled_bytes ? claims.spilled_bytes : claim_log_end();
	StringInfo batch = makeStringInfo();
	Claim claim;
	int count;

	read_bytes(*position, (char *) &claim, sizeof(Claim));
	count = (int) Min(end - *position, (uint64) BATCH_BYTES + claim.value_bytes);
	enlargeStringInfo(batch, count);
	read_bytes(*position, batch->data, count);
	while (batch->len + (int) sizeof(Claim) <= count)
	{
		memcpy(&claim, batch->data + batch->len, sizeof(Claim));
		if (batch->len + (int) sizeof(Claim) + claim.value_bytes > count)
			break;
		batch->len += (int) sizeof(Claim) + claim.value_bytes;
	}
	*position += batch->len;
	return batch;
}

const char *claim_log_next(StringInfo batch, Claim *claim)
{
	if (batch->cursor == batch->len)
		return NULL;
	pq_copymsgbytes(batch, (char *) claim, sizeof(Claim));
	return pq_getmsgbytes(batch, claim->value_bytes);
}

void claim_log_roll_back(SubTransactionId subtransaction)
{
	while (claims.marks != NULL && claims.marks->subtransaction >= subtransaction)
	{
		Mark *mark = claims.marks;

		claims.spilled_bytes = Min(claims.spilled_bytes, mark->position);
		claims.tail.len = (int) (mark->position - claims.spilled_bytes);
		claims.marks = mark->earlier;
		pfree(mark);
	}
}

void claim_log_forget(void)
{
	if (claims.file != 0)
		FileClose(claims.file);
	memset(&claims, 0, sizeof(claims));
}
