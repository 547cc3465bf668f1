/*
 * preparation.c: the shared memory and the messages of preparation.h.
 */
#include "preparation.h"

Preparation *preparation;

Size preparation_shmem_size(void)
{
	return sizeof(Preparation);
}

void preparation_shmem_init(void *at, bool found)
{
	preparation = at;
	if (found)
		return;
	pg_atomic_init_u32(&preparation->pid, 0);
	pg_atomic_init_u64(&preparation->asked, 0);
	pg_atomic_init_u64(&preparation->decided, 0);
}

void preparation_begin_message(NdBuf *message, PrepareMessage kind, uint64 counter)
{
	nd_buf_init(message);
	nd_buf_u64(message, 0);
	nd_buf_u8(message, (uint8) kind);
	nd_buf_u64(message, counter);
}

static void put_string(NdBuf *message, const char *text)
{
	nd_buf_bytes(message, text, strlen(text) + 1);
}

void preparation_put_answer(NdBuf *message, const PrepareAnswer *answer)
{
	nd_buf_u8(message, answer->result);
	nd_buf_u8(message, answer->ready);
	nd_buf_u64(message, answer->digest);
	nd_buf_u32(message, answer->item);
	nd_buf_u32(message, (uint32) answer->sqlerrcode);
	put_string(message, answer->message);
	put_string(message, answer->detail);
	put_string(message, answer->hint);
}

static void read_string(NdReader *message, char *text, Size size)
{
	for (Size i = 0; i < size; i++)
		if ((text[i] = (char) nd_read_u8(message)) == '\0')
			return;
	message->failed = true;
}

bool preparation_read_answer(NdReader *message, PrepareAnswer *answer)
{
	answer->result = nd_read_u8(message);
	answer->ready = nd_read_u8(message) != 0;
	answer->digest = nd_read_u64(message);
	answer->item = nd_read_u32(message);
	answer->sqlerrcode = (int32) nd_read_u32(message);
	read_string(message, answer->message, sizeof(answer->message));
	read_string(message, answer->detail, sizeof(answer->detail));
	read_string(message, answer->hint, sizeof(answer->hint));
	return !message->failed && answer->result <= PREPARE_AT_TURN;
}
