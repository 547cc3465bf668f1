/*
 * bench_detour.c: what the detour layer adds to each frame on a healthy link.
 *
 * Two nodes send frames in turn over a link that only copies them, once with the layer and once
 * without it. Each frame acknowledges the previous one, as an APPEND and its answer do.
 *
 *     bench_detour                      the added time, for several frame sizes
 *     bench_detour detour|plain BYTES   one run, for counting instructions
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "../../src/transport/detour.h"

#define FRAMES 100000
#define FRAME_BYTES_MAX 65536
#define HEADER_BYTES_MAX 64
#define RUNS 5

typedef struct End
{
	Transport link;
	TransportCallbacks callbacks; /* of the link */
	Transport *top;
} End;

static End ends[2];
static uint8_t wire[FRAME_BYTES_MAX + HEADER_BYTES_MAX];
static size_t wire_len;
static uint64_t received_count;

static NdStatus set_peer(Transport *t, NdNodeId peer, const char *address)
{
	(void) t, (void) peer, (void) address;
	return ND_OK;
}

static NdStatus send_frame(Transport *t, NdNodeId peer, const uint8_t *data, size_t len)
{
	(void) t, (void) peer;
	memcpy(wire, data, len);
	wire_len = len;
	return ND_OK;
}

static void destroy_link(Transport *t)
{
	(void) t;
}

static NdStatus create_link(const TransportConfig *config, const TransportCallbacks *callbacks,
							Transport **out, char *error, size_t error_len)
{
	static const TransportOps ops = {
		.set_peer = set_peer, .send = send_frame, .destroy = destroy_link};
	End *end = &ends[config->self - 1];

	(void) error, (void) error_len;
	*end = (End){.link.ops = &ops, .callbacks = *callbacks};
	*out = &end->link;
	return ND_OK;
}

static void on_frame(void *ctx, NdNodeId from, const uint8_t *data, size_t len)
{
	(void) ctx, (void) from, (void) data, (void) len;
	received_count++;
}

static void on_peer_up(void *ctx, NdNodeId peer, uint32_t incarnation)
{
	(void) ctx, (void) peer, (void) incarnation;
}

static void connect_end(NdNodeId self, bool has_detour)
{
	DetourConfig detour = {.stall_ticks = 15,
						   .silence_ticks = 100,
						   .create_links = create_link,
						   .instance = UINT32_MAX - self};
	TransportConfig config = {.self = self, .incarnation = 1};
	TransportCallbacks callbacks = {.frame = on_frame, .peer_up = on_peer_up};
	End *end = &ends[self - 1];
	Transport *top;
	char error[64];

	if ((has_detour ? detour_create(&detour, &config, &callbacks, &top, error, sizeof(error))
					: create_link(&config, &callbacks, &top, error, sizeof(error))) != ND_OK)
		exit(1);
	end->top = top;
	(void) top->ops->set_peer(top, 3 - self, "");
	end->callbacks.peer_up(end->callbacks.ctx, 3 - self, 1);
}

static double now_ns(void)
{
	struct timespec t;

	clock_gettime(CLOCK_THREAD_CPUTIME_ID, &t);
	return (double) t.tv_sec * 1e9 + (double) t.tv_nsec;
}

/* Returns the nanoseconds for sending and receiving one frame. */
static double run_frames(bool has_detour, size_t len)
{
	static const uint8_t frame[FRAME_BYTES_MAX];
	double began;
	double ns;

	connect_end(1, has_detour);
	connect_end(2, has_detour);
	received_count = 0;
	began = now_ns();
	for (uint32_t i = 0; i < FRAMES; i++)
	{
		NdNodeId from = 1 + i % 2;
		Transport *sender = ends[from - 1].top;
		const TransportCallbacks *receiver = &ends[2 - from].callbacks;

		(void) sender->ops->send(sender, 3 - from, frame, len);
		receiver->frame(receiver->ctx, from, wire, wire_len);
	}
	ns = (now_ns() - began) / FRAMES;
	for (int i = 0; i < 2; i++)
		ends[i].top->ops->destroy(ends[i].top);
	if (received_count != FRAMES)
		exit(1);
	return ns;
}

static double best_run(bool has_detour, size_t len)
{
	double best = run_frames(has_detour, len);

	for (int i = 1; i < RUNS; i++)
	{
		double ns = run_frames(has_detour, len);

		best = ns < best ? ns : best;
	}
	return best;
}

int main(int argc, char **argv)
{
	static const size_t sizes[] = {200, 4096, FRAME_BYTES_MAX};

	if (argc == 3)
	{
		size_t len = strtoul(argv[2], NULL, 10);

		if (len == 0 || len > FRAME_BYTES_MAX)
			return 2;
		printf("%d frames, %.0f ns each\n", FRAMES,
			   run_frames(strcmp(argv[1], "detour") == 0, len));
		return 0;
	}
	for (size_t i = 0; i < sizeof(sizes) / sizeof(sizes[0]); i++)
	{
		double plain_ns = best_run(false, sizes[i]);
		double added_ns = best_run(true, sizes[i]) - plain_ns;

		printf("detour layer, frames of %zu bytes: %.0f ns and %zu bytes more per frame\n",
			   sizes[i], added_ns, wire_len - sizes[i]);
	}
	return 0;
}
