/*
 * preparation.c: the shared memory and the messages of preparation.h.
 */
#include "preparation.h"

#include "miscadmin.h"
#include "storage/shmem.h"

Preparations *preparations;

Size preparation_shmem_size(void)
{
	return add_size(offsetof(Preparations, slots), mul_size(MaxBackends, sizeof(Preparation)));
}

void preparation_shmem_init(void *at, bool found)
{
	preparations = at;
	if (found)
		return;
	pg_atomic_init_u32(&preparations->inbox_state, PREPARE_INBOX_EMPTY);
	preparations->question.number = 0;
	for (int i = 0; i < MaxBackends; i++)
	{
		pg_atomic_init_u64(&preparations->slots[i].asked, 0);
		pg_atomic_init_u64(&preparations->slots[i].decided, 0);
	}
}

void preparation_begin_message(NdBuf *message, PrepareMessage kind, uint64 counter)
{
	nd_buf_init(message);
	nd_buf_u64(message, 0);
	nd_buf_u8(message, (uint8) kind);
	nd_buf_u64(message, counter);
}

void preparation_put_answer(NdBuf *message, const PrepareAnswer *answer)
{
	nd_buf_u8(message, answer->result);
	nd_buf_u8(message, answer->wait);
	nd_buf_u8(message, answer->ready);
	nd_buf_u64(message, answer->digest);
	nd_buf_u32(message, answer->item);
	nd_buf_u32(message, (uint32) answer->sqlerrcode);
	nd_buf_text(message, answer->message);
	nd_buf_text(message, answer->detail);
	nd_buf_text(message, answer->hint);
}

bool preparation_read_answer(NdReader *message, PrepareAnswer *answer)
{
	answer->result = nd_read_u8(message);
	answer->wait = nd_read_u8(message);
	answer->ready = nd_read_u8(message) != 0;
	answer->digest = nd_read_u64(message);
	answer->item = nd_read_u32(message);
	answer->sqlerrcode = (int32) nd_read_u32(message);
	(void) nd_read_text(message, answer->message, sizeof(answer->message));
	(void) nd_read_text(message, answer->detail, sizeof(answer->detail));
	(void) nd_read_text(message, answer->hint, sizeof(answer->hint));
	return !message->failed && answer->result <= PREPARE_AT_TURN &&
		   answer->wait <= PREPARE_WAITS_FOR_LOCK;
}
