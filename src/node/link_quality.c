/*
 * link_quality.c: rates the link to one peer (link_quality.h).
 */
#include "link_quality.h"

#include <string.h>

#define POOR_LOSS_PERCENT 5
#define POOR_LOST_COUNT_MIN 3
#define POOR_QUEUE_US 200000
#define FLAWED_LOSS_PERCENT 1
#define FLAWED_QUEUE_US 100000 /* a delayed acknowledgment takes 40 ms */
#define FLAWED_MS 5000
#define SILENT_MS 1000
#define BUSY_BYTES (768U << 10) /* in all samples together */

static void rate_link(LinkQuality *q)
{
	int64_t sent_count = 0;
	int64_t lost_count = 0;
	uint64_t bytes = 0;
	/* The round trips of a long path vary more. */
	int64_t queue_us =
		(int64_t) q->traffic.round_trip_us - 2 * (int64_t) q->traffic.round_trip_us_min;

	for (const LinkSample *sample = q->samples; sample < q->samples + LINK_SAMPLES; sample++)
	{
		sent_count += sample->sent_count;
		lost_count += sample->lost_count;
		bytes += sample->acknowledged_bytes;
	}
	q->is_poor =
		bytes < BUSY_BYTES &&
		(queue_us >= POOR_QUEUE_US ||
		 (lost_count >= POOR_LOST_COUNT_MIN && 100 * lost_count >= POOR_LOSS_PERCENT * sent_count));
	if (queue_us >= FLAWED_QUEUE_US || 100 * lost_count > FLAWED_LOSS_PERCENT * sent_count)
		q->flawed_until_ms = q->sampled_ms + FLAWED_MS;
}

void link_quality_step(LinkQuality *q, const TransportTraffic *traffic, uint64_t now_ms)
{
	const TransportTraffic *before = &q->traffic;
	bool is_new_connection =
		before->acknowledged_bytes == 0 || traffic->acknowledged_bytes < before->acknowledged_bytes;

	if (now_ms < q->sampled_ms + LINK_SAMPLE_MS ||
		traffic->acknowledged_bytes == before->acknowledged_bytes)
		return;
	/* The old connection's last sample and the new one's attempts show an outage that is over. */
	if (is_new_connection)
		memset(q->samples, 0, sizeof q->samples);
	else
		q->samples[q->next_sample++ % LINK_SAMPLES] = (LinkSample){
			.sent_count = traffic->sent_count - before->sent_count,
			.lost_count = (int32_t) (traffic->lost_count - before->lost_count),
			.acknowledged_bytes = traffic->acknowledged_bytes - before->acknowledged_bytes};
	q->traffic = *traffic;
	q->sampled_ms = now_ms;
	rate_link(q);
}

bool link_quality_is_flawless(const LinkQuality *q, uint64_t now_ms)
{
	return q->sampled_ms != 0 && now_ms < q->sampled_ms + SILENT_MS && now_ms >= q->flawed_until_ms;
}
