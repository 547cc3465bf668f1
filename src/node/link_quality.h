/*
 * link_quality.h: rates the link to one peer by the kernel's counters. There is no I/O and no clock
 * here.
 *
 * The kernel acknowledges data even for a busy or paused process, so only the network affects these
 * counters. The wide gap between a poor link and a flawless one keeps chance from singling out one
 * node when all links are alike.
 *
 * Invariants:
 * 1. Silence never makes a link poor, because the peer may be dead.
 * 2. Steady latency is no flaw.
 * 3. A link that carries much data is not poor, because its own load causes its loss and delay.
 */
#ifndef ND_LINK_QUALITY_H
#define ND_LINK_QUALITY_H

#include "../transport/transport.h"

/* They span less than PROGRESS_OUTPACED_MS, so one interruption does not make a node sick. */
#define LINK_SAMPLES 8
#define LINK_SAMPLE_MS 180

typedef struct LinkSample
{
	uint32_t sent_count;
	int32_t lost_count; /* negative if an earlier retransmission has proved needless */
	uint64_t acknowledged_bytes;
} LinkSample;

/* It starts zeroed. */
typedef struct LinkQuality
{
	bool is_poor; /* the result: the link loses many packets, or holds them in a long queue */

	TransportTraffic traffic; /* at the last sample */
	uint64_t sampled_ms;
	uint64_t flawed_until_ms;
	uint32_t next_sample;
	LinkSample samples[LINK_SAMPLES];
} LinkQuality;

/* Call this about five times per second while the link is up. Additional calls have no effect. */
void link_quality_step(LinkQuality *q, const TransportTraffic *traffic, uint64_t now_ms);

/* Does the link deliver, and has it shown next to no loss or queueing for several seconds? */
bool link_quality_is_flawless(const LinkQuality *q, uint64_t now_ms);

#endif
