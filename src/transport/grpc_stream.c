/*
 * grpc_stream.c: the calls on a link: dial or accept, greet, send, receive, end.
 *
 * Owns: all Call objects. Everything here runs in the network thread.
 *
 * A call is the stream between two nodes, or a request. A message of the stream is a row of frames, each behind its length; the row may be
 * empty. A request has one message each way. Every release uses these two methods. The driver decides whom to accept, and when to give up.
 *
 * Invariants:
 * 1. Only Link.call produces events and takes commands. A call that is answered, refused or cancelled leaves it and ends by itself.
 * 2. One send and one read at a time per call. A listener reads only after the driver has accepted the greeting.
 * 3. A message may be missing only at the end of a call.
 * 4. A Call is freed when it is not Link.call and gRPC has returned all of its batches.
 */
#include "grpc_internal.h"

#include <grpc/support/time.h>
#include <string.h>

#define STREAM_METHOD "/nodedb.Transport/Stream"
#define REQUEST_METHOD "/nodedb.Transport/Request"
#define BATCH_BYTES_MAX (256u << 10)	/* frames are put together up to this; a larger frame is a message of its own */

struct Call
{
	Link	   *link;
	grpc_call  *call;
	bool		request;
	bool		greeted;		/* our greeting was sent */
	bool		sending;
	bool		reading;
	bool		ended;			/* gRPC may report this before the read that holds the last message */
	unsigned	ops;			/* batches with gRPC */
	size_t		sending_bytes;
	Item	   *out_first;		/* messages that wait for the current send */
	Item	  **out_last;
	grpc_byte_buffer *in;
	grpc_call_details accepted;
	grpc_metadata_array initial;
	grpc_metadata_array trailing;
	grpc_status_code status;
	grpc_slice	details;
	int			cancelled;
	Tag			tag_open;
	Tag			tag_read;
	Tag			tag_sent;
	Tag			tag_end;
	Tag			tag_other;
};

static void start(Call *c, const grpc_op *ops, size_t count, Tag *tag)
{
	/* It fails only for a batch that breaks gRPC's rules (two reads at once ...), which the states here exclude. */
	if (grpc_call_start_batch(c->call, ops, count, tag, NULL) == GRPC_CALL_OK)
		c->ops++;
}

static bool is_current(const Call *c)
{
	return c->link->call == c;
}

/* Give the driver an event, to be filled in before the push. NULL: no memory, and the link is shut. */
static Item *event_new(Link *link, ItemKind kind, size_t len)
{
	Item	   *item = transport__item_new(kind, len);

	if (item != NULL)
		item->link = link;
	else
		transport__link_shut(link);
	return item;
}

static void report(Link *link, ItemKind kind, grpc_slice text)
{
	Item	   *item = event_new(link, kind, GRPC_SLICE_LENGTH(text));

	if (item == NULL)
		return;
	if (item->len > 0)
		memcpy(item->data, GRPC_SLICE_START_PTR(text), item->len);
	transport__queue_push(&link->net->events, item);
}

/* ---- the end of a call ---- */

static void free_if_done(Call *c)
{
	Link	   *link = c->link;

	if (c->ops > 0 || is_current(c))
		return;
	while (c->out_first != NULL)
	{
		Item	   *item = c->out_first;

		c->out_first = item->next;
		atomic_fetch_sub(&link->unsent, item->len);
		nd_free(item);
	}
	if (c->in != NULL)
		grpc_byte_buffer_destroy(c->in);
	grpc_call_details_destroy(&c->accepted);
	grpc_metadata_array_destroy(&c->initial);
	grpc_metadata_array_destroy(&c->trailing);
	grpc_slice_unref(c->details);
	if (c->call != NULL)
		grpc_call_unref(c->call);
	nd_free(c);
	transport__link_release(link);
}

void transport__call_cancel(Link *link)
{
	Call	   *c = link->call;

	if (c == NULL)
		return;
	link->call = NULL;
	grpc_call_cancel(c->call, NULL);
	free_if_done(c);
}

/* Every completion ends with this. Its batch still counts until here, so the call cannot be freed earlier. */
static void batch_done(void *object, bool ok)
{
	Call	   *c = object;

	(void) ok;
	if (is_current(c) && c->ended && !c->reading)
	{
		report(c->link, c->status == GRPC_STATUS_FAILED_PRECONDITION ? ITEM_REFUSAL : ITEM_END, c->details);
		transport__call_cancel(c->link);
	}
	c->ops--;
	free_if_done(c);
}

static void has_ended(void *object, bool ok)
{
	((Call *) object)->ended = true;
	batch_done(object, ok);
}

static void refuse(Call *c, const Item *why)
{
	grpc_slice	details = grpc_slice_from_copied_buffer((const char *) why->data, why->len);
	grpc_op		ops[2] = {{.op = GRPC_OP_SEND_INITIAL_METADATA}, {.op = GRPC_OP_SEND_STATUS_FROM_SERVER}};

	ops[1].data.send_status_from_server.status = why->kind == ITEM_REFUSAL ? GRPC_STATUS_FAILED_PRECONDITION : GRPC_STATUS_UNAVAILABLE;
	ops[1].data.send_status_from_server.status_details = &details;
	start(c, ops, 2, &c->tag_other);
	grpc_slice_unref(details);
	c->link->call = NULL;
}

/* ---- sending ---- */

/* One slice of the oldest messages, up to BATCH_BYTES_MAX but at least one; takes them. */
static grpc_slice take_batch(Call *c)
{
	size_t		bytes = c->out_first->len;
	Item	   *end = c->out_first->next;
	grpc_slice	slice;

	for (; end != NULL && bytes + end->len <= BATCH_BYTES_MAX; end = end->next)
		bytes += end->len;
	slice = grpc_slice_malloc(bytes);
	for (size_t at = 0; c->out_first != end;)
	{
		Item	   *item = c->out_first;

		memcpy(GRPC_SLICE_START_PTR(slice) + at, item->data, item->len);
		at += item->len;
		c->out_first = item->next;
		nd_free(item);
	}
	if (end == NULL)
		c->out_last = &c->out_first;
	return slice;
}

static void send_next(Call *c)
{
	grpc_op		ops[2] = {{.op = GRPC_OP_SEND_MESSAGE},
	{.op = c->link->dialed ? GRPC_OP_SEND_CLOSE_FROM_CLIENT : GRPC_OP_SEND_STATUS_FROM_SERVER}};
	grpc_slice	slice;

	if (c->sending || c->out_first == NULL)
		return;
	slice = take_batch(c);
	c->sending = true;
	c->sending_bytes = GRPC_SLICE_LENGTH(slice);
	ops[0].data.send_message.send_message = grpc_raw_byte_buffer_create(&slice, 1);
	start(c, ops, c->request ? 2 : 1, &c->tag_sent);
	grpc_byte_buffer_destroy(ops[0].data.send_message.send_message);
	grpc_slice_unref(slice);
	if (c->request && !c->link->dialed)
		c->link->call = NULL;
}

static void has_sent(void *object, bool ok)
{
	Call	   *c = object;

	atomic_fetch_sub(&c->link->unsent, c->sending_bytes);
	c->sending = !ok;			/* nothing may follow a lost message */
	if (is_current(c))
		send_next(c);
	batch_done(c, ok);
}

/* ---- receiving ---- */

static void read_next(Call *c)
{
	grpc_op		op = {.op = GRPC_OP_RECV_MESSAGE, .data.recv_message.recv_message = &c->in};

	c->reading = true;
	start(c, &op, 1, &c->tag_read);
}

static void report_message(Link *link, grpc_byte_buffer *message)
{
	Item	   *item = event_new(link, ITEM_MESSAGE, grpc_byte_buffer_length(message));
	size_t		at = 0;
	grpc_byte_buffer_reader reader;
	grpc_slice	slice;

	if (item == NULL)
		return;
	/* Only a compressed message could fail here or change its length, and the driver relays none. */
	grpc_byte_buffer_reader_init(&reader, message);
	while (grpc_byte_buffer_reader_next(&reader, &slice))
	{
		memcpy(item->data + at, GRPC_SLICE_START_PTR(slice), GRPC_SLICE_LENGTH(slice));
		at += GRPC_SLICE_LENGTH(slice);
		grpc_slice_unref(slice);
	}
	grpc_byte_buffer_reader_destroy(&reader);
	transport__queue_push(&link->net->events, item);
}

static void has_read(void *object, bool ok)
{
	Call	   *c = object;

	c->reading = false;
	if (!ok || c->in == NULL)
		c->ended |= !c->link->dialed;	/* a dialed call gets its status next, with the reason in it */
	else if (is_current(c))
	{
		report_message(c->link, c->in);
		grpc_byte_buffer_destroy(c->in);
		c->in = NULL;
		if (is_current(c) && !c->request)
			read_next(c);
		else if (c->link->dialed)
			c->link->call = NULL;
	}
	batch_done(c, ok);
}

/* ---- the beginning of a call ---- */

/* NULL: no memory, and the link is shut. */
static Call *call_new(Link *link, void (*opened)(void *, bool))
{
	Call	   *c = nd_zalloc(sizeof *c);

	if (c == NULL)
	{
		transport__link_shut(link);
		return NULL;
	}
	link->users++;
	c->link = link;
	c->out_last = &c->out_first;
	c->details = grpc_empty_slice();
	grpc_call_details_init(&c->accepted);
	grpc_metadata_array_init(&c->initial);
	grpc_metadata_array_init(&c->trailing);
	c->tag_open = (Tag) {opened, c};
	c->tag_read = (Tag) {has_read, c};
	c->tag_sent = (Tag) {has_sent, c};
	c->tag_end = (Tag) {has_ended, c};
	c->tag_other = (Tag) {batch_done, c};
	return c;
}

static void greet(Call *c, const Item *hello)
{
	grpc_metadata md = transport__hello_metadata(hello);
	grpc_op		op = {.op = GRPC_OP_SEND_INITIAL_METADATA, .data.send_initial_metadata = {.count = 1, .metadata = &md}};

	c->greeted = true;
	start(c, &op, 1, &c->tag_other);
	grpc_slice_unref(md.value);
	read_next(c);
}

/* The listener has answered. Without a greeting it has refused the call, and the status has the reason. */
static void was_answered(void *object, bool ok)
{
	Call	   *c = object;
	grpc_slice	hello = transport__hello_read(&c->initial);

	if (ok && is_current(c) && !c->request && GRPC_SLICE_LENGTH(hello) > 0)
		report(c->link, ITEM_STREAM_HELLO, hello);
	batch_done(c, ok);
}

static void dial(Link *link, const Item *hello)
{
	Call	   *c = call_new(link, was_answered);
	grpc_op		op = {.op = GRPC_OP_RECV_INITIAL_METADATA};

	if (c == NULL)
		return;
	link->call = c;
	c->request = hello->kind == ITEM_REQUEST_HELLO;
	c->call = grpc_channel_create_call(link->channel, NULL, GRPC_PROPAGATE_DEFAULTS, link->net->cq,
									   grpc_slice_from_static_string(c->request ? REQUEST_METHOD : STREAM_METHOD), NULL,
									   gpr_inf_future(GPR_CLOCK_MONOTONIC), NULL);
	op.data.recv_initial_metadata.recv_initial_metadata = &c->initial;
	start(c, &op, 1, &c->tag_open);
	greet(c, hello);
	op = (grpc_op) {.op = GRPC_OP_RECV_STATUS_ON_CLIENT,
		.data.recv_status_on_client = {.trailing_metadata = &c->trailing, .status = &c->status, .status_details = &c->details}};
	start(c, &op, 1, &c->tag_end);
}

static void was_called(void *object, bool ok)
{
	Call	   *c = object;
	Link	   *link = c->link;
	grpc_op		op = {.op = GRPC_OP_RECV_CLOSE_ON_SERVER, .data.recv_close_on_server.cancelled = &c->cancelled};

	c->request = ok && grpc_slice_str_cmp(c->accepted.method, REQUEST_METHOD) == 0;
	if (!ok || link->shut || link->call != NULL || (!c->request && grpc_slice_str_cmp(c->accepted.method, STREAM_METHOD) != 0))
		transport__link_shut(link);
	else
	{
		link->call = c;
		start(c, &op, 1, &c->tag_end);
		report(link, c->request ? ITEM_REQUEST_HELLO : ITEM_STREAM_HELLO, transport__hello_read(&c->initial));
		transport__call_accept_next(link);
	}
	batch_done(c, ok);
}

void transport__call_accept_next(Link *link)
{
	Call	   *c = link->shut ? NULL : call_new(link, was_called);

	if (c == NULL)
		return;
	c->ops = grpc_server_request_call(link->server, &c->call, &c->accepted, &c->initial, link->net->cq, link->net->cq,
									  &c->tag_open) == GRPC_CALL_OK;
	free_if_done(c);
}

/* A command that does not fit the call is dropped. It was meant for a call whose end the driver has yet to see. */
void transport__call_command(Link *link, Item *item)
{
	Call	   *c = link->call;
	bool		hello = item->kind == ITEM_STREAM_HELLO || item->kind == ITEM_REQUEST_HELLO;

	if (item->kind == ITEM_MESSAGE && c != NULL && c->greeted)
	{
		item->next = NULL;
		*c->out_last = item;
		c->out_last = &item->next;
		send_next(c);
		return;
	}
	if (item->kind == ITEM_MESSAGE)
		atomic_fetch_sub(&link->unsent, item->len);
	else if (hello && link->dialed && c == NULL && !link->shut)
		dial(link, item);
	else if (c != NULL && !c->greeted && hello)
		greet(c, item);
	else if (c != NULL && !c->greeted)
		refuse(c, item);
	nd_free(item);
}
